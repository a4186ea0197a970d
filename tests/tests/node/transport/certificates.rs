//! Certificates, and the flags of nodes and tools that use them.

use larder_client::connection::{Connection, Error, Options};
use larder_config::{Config, ConnectOptions};
use larder_testing::certificates::{Authority, CertificateFiles};
use larder_tests::{Node, TestClient, WAIT_MAX, free_address, programs};
use larder_tls::{blocking, context};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

/// The certificates of a test, in a folder that is removed with this.
pub struct Certificates {
    pub folder: PathBuf,
    pub authority: Authority,
    pub node: CertificateFiles,
}

impl Certificates {
    pub fn new(name: &str) -> Certificates {
        let folder = std::env::temp_dir().join(format!("larder-{name}-{}", std::process::id()));
        let authority = Authority::new(&folder, "authority");
        Certificates { node: authority.issue("node", 90), authority, folder }
    }

    /// The flags of a node that listens on `port` with TLS.
    pub fn flags<'a>(&'a self, port: &'a str, more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let flags = [
            ("--tls-port", port),
            ("--tls-cert-file", text(&self.node.certificate)),
            ("--tls-key-file", text(&self.node.key)),
            ("--tls-ca-cert-file", text(&self.authority.certificate)),
        ];
        flags.into_iter().chain(more.iter().copied()).collect()
    }

    /// The URL for a client with a certificate. `server` may begin with a login.
    pub fn url(&self, server: &str, own: &CertificateFiles) -> String {
        let [ca, cert, key] = [&self.authority.certificate, &own.certificate, &own.key].map(|path| text(path));
        format!("rediss://{server}?ca={ca}&cert={cert}&key={key}&timeout=60s&connect-timeout=60s")
    }

    /// Opens a blocking connection with TLS.
    pub fn open(&self, port: &str, own: Option<&CertificateFiles>) -> Result<Connection, Error> {
        let (cert, key) = own.map(|own| (own.certificate.clone(), own.key.clone())).unzip();
        let files = ConnectOptions {
            tls: true,
            cacert: Some(self.authority.certificate.clone()),
            cert,
            key,
            ..ConnectOptions::default()
        };
        let tls = context::tool_config(&files, &Config::default()).unwrap();
        let options = Options { read_timeout: Some(WAIT_MAX), ..Options::default() };
        Connection::open_with(format!("127.0.0.1:{port}"), options)?
            .with_layer(|socket| blocking::connect(tls, "localhost", socket))
    }

    /// A client of a node, on its port with TLS.
    #[track_caller]
    pub fn client(&self, node: &Node, port: &str, own: Option<&CertificateFiles>) -> TestClient {
        let mut client = node.connect();
        *client.connection() = self.open(port, own).unwrap_or_else(|error| panic!("{error}\n{}", node.log()));
        client
    }

    /// Runs redis-cli over TLS.
    pub fn redis_cli(&self, port: &str, own: Option<&CertificateFiles>, words: &[&str]) -> Output {
        let mut command = programs::REDIS_CLI.command();
        command.args(["-p", port, "--tls", "--cacert"]).arg(&self.authority.certificate);
        if let Some(own) = own {
            command.arg("--cert").arg(&own.certificate).arg("--key").arg(&own.key);
        }
        command.args(words).output().expect("redis-cli can be started")
    }
}

impl Drop for Certificates {
    fn drop(&mut self) {
        // Nothing depends on it.
        let _ = fs::remove_dir_all(&self.folder);
    }
}

pub fn text(path: &Path) -> &str {
    path.to_str().expect("temporary folders have plain names")
}

pub fn free_port() -> String {
    free_address().port().to_string()
}
