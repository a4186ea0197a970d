//! The certificates and keys that people have, as those of servers, clients and replicas, beside Redis.
//!
//! `tests/long` adds RSA with 8192 bits, which takes up to a minute to generate.

use crate::transport::certificates::free_port;
use crate::transport::openssl_files::{ACCEPTED, KindFiles, PASSWORD, REFUSED, Workshop};
use larder_client::connection::{Connection, Options};
use larder_config::{Config, ConnectOptions, NodeConfig};
use larder_tests::{Node, programs, wait_long, wait_until};
use larder_tls::blocking;
use larder_tls::context::{self, ClientConfig, ServerConfig, TlsContext};
use larder_tls::session::TlsSession;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

const PROTOCOLS: [&str; 2] = ["TLSv1.2", "TLSv1.3"];

/// The longest wait for a server.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The settings of an end that presents one kind, and trusts the CA file of another.
fn settings(own: &KindFiles, trusted: &KindFiles) -> Vec<(&'static str, String)> {
    vec![
        ("tls-cert-file", own.path("own.crt")),
        ("tls-key-file", own.path("own.key")),
        ("tls-key-file-pass", PASSWORD.to_owned()),
        ("tls-ca-cert-file", trusted.path("ca.crt")),
    ]
}

fn config(own: &KindFiles, trusted: &KindFiles, protocol: &str) -> Config {
    let files = settings(own, trusted);
    let others = [("tls-port", "6380"), ("tls-replication", "yes"), ("tls-protocols", protocol)];
    NodeConfig::embedded(files.iter().map(|(name, value)| (*name, value.as_str())).chain(others)).unwrap().config
}

/// Both ends for one version of TLS. Each trusts the other's CA file.
fn ends(client: &KindFiles, server: &KindFiles, protocol: &str) -> (Arc<ClientConfig>, Arc<ServerConfig>) {
    let load = |own: &KindFiles, peer: &KindFiles| TlsContext::load(&config(own, peer, protocol)).unwrap();
    (load(client, server).client.unwrap(), load(server, client).server.unwrap())
}

/// Shakes hands in memory. Returns the first error of either end.
fn refusal((client, server): (Arc<ClientConfig>, Arc<ServerConfig>), host: &str) -> Option<String> {
    let mut sessions = [TlsSession::connect(client, host).unwrap(), TlsSession::accept(server).unwrap()];
    let mut flight = Vec::new();
    for turn in 0..6 {
        let mut answer = Vec::new();
        if let Err(error) = sessions[turn % 2].receive(&mut flight, &mut [0; 16], &mut answer) {
            return Some(error.to_string());
        }
        flight = answer;
    }
    assert!(sessions.iter().all(TlsSession::is_established));
    None
}

/// A process whose certificates change from kind to kind.
struct Server {
    node: Node,
    port: String,
}

impl Server {
    fn start(start: fn(&[(&str, &str)]) -> Node, files: &KindFiles) -> Server {
        let port = free_port();
        let own: Vec<_> =
            settings(files, files).into_iter().map(|(name, value)| (format!("--{name}"), value)).collect();
        let mut flags: Vec<_> = own.iter().map(|(flag, value)| (flag.as_str(), value.as_str())).collect();
        flags.extend([("--tls-port", port.as_str()), ("--tls-replication", "yes"), ("--repl-diskless-sync", "no")]);
        Server { node: start(&flags), port }
    }

    fn configure(&mut self, own: &KindFiles, trusted: &KindFiles) {
        let pairs: Vec<_> = settings(own, trusted).iter().map(|(name, value)| format!("{name} {value}")).collect();
        self.node.check(&format!("CONFIG SET {}", pairs.join(" ")), "OK");
    }

    /// Whether it answers Larder's commands when they have these files.
    fn answers(&self, own: &KindFiles, trusted: &KindFiles) -> bool {
        let tls = context::tool_config(&ConnectOptions::default(), &config(own, trusted, "TLSv1.3")).unwrap();
        let options = Options { read_timeout: Some(WAIT_MAX), ..Options::default() };
        let plain = Connection::open_with(format!("127.0.0.1:{}", self.port), options).unwrap();
        let encrypted = plain.with_layer(|socket| blocking::connect(tls, "localhost", socket));
        encrypted.is_ok_and(|mut connection| connection.call(&["PING"]).is_ok())
    }

    fn answers_redis_cli(&self, own: &KindFiles, trusted: &KindFiles) -> bool {
        let mut command = programs::REDIS_CLI.command();
        command.args(["-p", &self.port, "--tls", "--cacert", &trusted.path("ca.crt")]);
        command.args(["--cert", &own.path("own.crt"), "--key", &own.path("own.key"), "PING"]);
        command.output().expect("redis-cli can be started").stdout == b"PONG\n"
    }

    fn replicate(&mut self, primary: &Server, kind: &str) {
        self.node.check(&format!("REPLICAOF 127.0.0.1 {}", primary.port), "OK");
        wait_long(WAIT_MAX, kind, || (self.node.info("master_link_status").unwrap() == "up", self.node.log()));
        self.node.check("REPLICAOF NO ONE", "OK");
    }
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn common_kinds_work_as_server_client_and_replica() {
    let workshop = Workshop::new("accepted");
    let usual = workshop.make("usual", "own");
    let mut larder = Server::start(Node::start_with, &usual);
    let mut redis = Server::start(Node::redis_8, &usual);
    for &(kind, script) in ACCEPTED {
        let files = workshop.make(kind, script);
        for protocol in PROTOCOLS {
            assert_eq!(refusal(ends(&files, &files, protocol), "localhost"), None, "{kind}, {protocol}");
        }
        for server in [&mut larder, &mut redis] {
            server.configure(&files, &files);
            assert!(server.answers(&files, &files), "{kind}: {}", server.node.log());
            // redis-cli would ask for the password.
            assert!(kind.starts_with("encrypted") || server.answers_redis_cli(&files, &files), "{kind}");
        }
        larder.replicate(&redis, kind);
        redis.replicate(&larder, kind);
    }
}

#[test]
#[cfg_attr(any(missing = "openssl", missing = "redis-8", missing = "redis-cli"), ignore = "needs openssl and redis-8")]
fn every_check_applies_to_every_kind() {
    let workshop = Workshop::new("refused");
    let usual = workshop.make("usual", "own");
    let mut servers = [Server::start(Node::start_with, &usual), Server::start(Node::redis_8, &usual)];
    for &(kind, script, reason) in REFUSED {
        let files = workshop.make(kind, script);
        for protocol in PROTOCOLS {
            for (client, server) in [(&files, &usual), (&usual, &files)] {
                let error = refusal(ends(client, server, protocol), "localhost").unwrap_or_default();
                assert!(error.contains(reason), "{kind}, {protocol}: {error}");
            }
        }
        for server in &mut servers {
            server.configure(&usual, &files);
            assert!(!server.answers(&files, &usual) && !server.answers_redis_cli(&files, &usual), "{kind}");
            server.configure(&files, &usual);
            assert!(!server.answers(&usual, &files) && !server.answers_redis_cli(&usual, &files), "{kind}");
        }
    }
    for server in &mut servers {
        server.configure(&usual, &usual);
        assert!(server.answers(&usual, &usual) && server.answers_redis_cli(&usual, &usual));
    }
}

#[test]
#[cfg_attr(missing = "openssl", ignore = "needs openssl")]
fn a_certificate_is_useless_without_its_key() {
    let workshop = Workshop::new("proof");
    for (kind, script) in [("version 1", "v1 own ca"), ("its own CA", "root own; cp own.crt ca.crt")] {
        let files = workshop.make(kind, &format!("{script}; key other"));
        let key = PrivateKeyDer::from_pem_file(files.path("other.key")).unwrap();
        let key = rustls::crypto::ring::sign::any_supported_type(&key).unwrap();
        let certificate = CertificateDer::from_pem_file(files.path("own.crt")).unwrap();
        let mixed = Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![certificate], key)));
        for protocol in PROTOCOLS {
            let (client, server) = ends(&files, &files, protocol);
            let mut mixed_client = ClientConfig::clone(&client);
            mixed_client.client_auth_cert_resolver = mixed.clone();
            let mut mixed_server = ServerConfig::clone(&server);
            mixed_server.cert_resolver = mixed.clone();
            for pair in [(Arc::new(mixed_client), server), (client, Arc::new(mixed_server))] {
                let error = refusal(pair, "localhost").unwrap_or_default();
                assert!(error.contains("lacks the private key"), "{kind}, {protocol}: {error}");
            }
        }
    }
}

#[test]
#[cfg_attr(missing = "openssl", ignore = "needs openssl")]
fn the_common_name_is_a_host_only_without_alternative_names() {
    let workshop = Workshop::new("hosts");
    for (kind, script, good, bad) in
        [("version 1", "v1 own ca", "own", "localhost"), ("usual", "own", "localhost", "own")]
    {
        let files = workshop.make(kind, script);
        let config = config(&files, &files, "TLSv1.3");
        let options = ConnectOptions { verify_host: true, ..ConnectOptions::default() };
        let pair = || (context::tool_config(&options, &config).unwrap(), ends(&files, &files, "TLSv1.3").1);
        assert_eq!(refusal(pair(), good), None, "{kind}");
        assert!(refusal(pair(), bad).unwrap().contains("is not valid for the host"), "{kind}");
    }
}

#[test]
#[cfg_attr(missing = "openssl", ignore = "needs openssl")]
fn intermediates_in_the_ca_file_are_sent_along() {
    let workshop = Workshop::new("intermediates");
    let files = workshop.make("peer", "key middle; v3 middle ca basicConstraints=CA:TRUE; v1 own middle");
    let bundle = workshop.make("bundle", "cat ../peer/ca.crt ../peer/middle.crt > ca.crt");
    let mut knows_the_root = config(&files, &files, "TLSv1.3");
    knows_the_root.tls_cert_file = None;
    let client = context::tool_config(&ConnectOptions::default(), &knows_the_root).unwrap();
    let mut server = config(&files, &bundle, "TLSv1.3");
    server.tls_auth_clients = larder_config::choices::TlsClientAuth::No;
    assert_eq!(refusal((client, TlsContext::load(&server).unwrap().server.unwrap()), "localhost"), None);
}

#[test]
#[cfg_attr(missing = "openssl", ignore = "needs openssl")]
fn a_replica_logs_why_it_refuses_its_primary() {
    let workshop = Workshop::new("replica");
    let primary = Server::start(Node::start_with, &workshop.make("unknown", "root own"));
    let mut replica = Server::start(Node::start_with, &workshop.make("usual", "own"));
    replica.node.check(&format!("REPLICAOF 127.0.0.1 {}", primary.port), "OK");
    wait_until("the replica gives the reason", || replica.node.log().contains("is not signed by a trusted CA"));
    wait_until("the primary gives the reason", || {
        primary.node.log().contains("does not trust the CA of our certificate")
    });
}

/// Why a kind does not work.
fn failure(files: &KindFiles) -> Option<String> {
    match TlsContext::load(&config(files, files, "TLSv1.3")) {
        Ok(context) => refusal((context.client.unwrap(), context.server.unwrap()), "localhost"),
        Err(error) => Some(error.to_string()),
    }
}

#[test]
#[cfg_attr(missing = "openssl", ignore = "needs openssl")]
fn the_command_in_an_error_mends_the_files() {
    const NEW_KEY: &str = " -subj /CN=own; mv NEW own.key; own";
    // A script, the cause, the command that applies, and what completes that command.
    let mut cases = vec![
        ("own -outform DER", "own.crt is binary", "openssl x509", "; mv NEW own.crt"),
        ("own; convert pkey -outform DER", "own.key is binary", "openssl pkey", "; mv NEW own.key"),
        (
            "own; openssl pkcs12 -export -in own.crt -inkey own.key -passout pass:hush -out both; mv both own.crt",
            "own.crt is binary",
            "openssl pkcs12",
            " -passin pass:hush; mv NEW own.crt",
        ),
        (
            "own; convert pkcs8 -topk8 -v2 camellia128",
            "own.key is encrypted with an unsupported cipher",
            "openssl pkey",
            " -passin pass:hush -passout pass:hush; mv NEW own.key",
        ),
        ("key own secp256k1; own", "own.key is not supported", "openssl req", NEW_KEY),
        ("openssl genpkey -algorithm ed448 -out own.key; own", "own.key is not supported", "openssl req", NEW_KEY),
        ("openssl genrsa -out own.key 1024; own", "RSA key of 1024 bits", "openssl req", NEW_KEY),
        (
            "own -sha1; cp own.csr REQUEST; cp ca.crt CA_CERT; cp ca.key CA_KEY",
            "such as SHA-1",
            "openssl x509",
            "; mv NEW own.crt",
        ),
    ];
    if larder_tests::is_long() {
        cases.push(("openssl genrsa -out own.key 8192; own", "RSA key of 8192 bits", "openssl req", NEW_KEY));
    }
    let workshop = Workshop::new("remedies");
    for (number, (script, cause, program, rest)) in cases.into_iter().enumerate() {
        let files = workshop.make(&number.to_string(), script);
        let error = failure(&files).unwrap_or_default();
        assert!(error.contains(cause), "{script}: {error}");
        let command = error.split('`').find(|part| part.starts_with(program)).expect(&error);
        files.run(&format!("{command}{rest}"));
        assert_eq!(failure(&files), None, "{script}");
    }
}

#[test]
#[cfg_attr(missing = "openssl", ignore = "needs openssl")]
fn only_a_wrong_password_is_called_wrong() {
    let workshop = Workshop::new("passwords");
    for &(kind, script) in ACCEPTED.iter().filter(|(kind, _)| kind.starts_with("encrypted") && !kind.ends_with("AES")) {
        let files = workshop.make(kind, script);
        let mut config = config(&files, &files, "TLSv1.3");
        for (password, expected) in [("other", "does not decrypt"), ("", "set tls-key-file-pass")] {
            config.tls_key_file_pass = password.into();
            let error = TlsContext::load(&config).unwrap_err().to_string();
            assert!(error.contains(expected), "{kind}: {error}");
        }
    }
}

/// The scripts of the chains on which Larder and `openssl verify` disagree, for clients or for servers.
fn disagreements<'a>(scripts: impl Iterator<Item = &'a str>, level: &str) -> Vec<String> {
    let workshop = Workshop::new(&format!("chains-{level}"));
    let usual = workshop.make("usual", "own");
    let mut found = Vec::new();
    for (number, script) in scripts.enumerate() {
        let files = workshop.make(&number.to_string(), script);
        let peer = TlsContext::load(&config(&files, &usual, "TLSv1.3")).expect(script);
        let mut own = config(&usual, &files, "TLSv1.3");
        own.tls_ciphers = format!("ALL:@SECLEVEL={level}");
        let own = TlsContext::load(&own).expect(script);
        for (purpose, client, server) in
            [("sslclient", peer.client, own.server), ("sslserver", own.client, peer.server)]
        {
            let mut oracle = Command::new("openssl");
            oracle.current_dir(files.path("")).args(["verify", "-auth_level", level, "-purpose", purpose]);
            let verdict = oracle.args(["-trusted", "ca.crt", "-untrusted", "own.crt", "own.crt"]).output().unwrap();
            let error = refusal((client.unwrap(), server.unwrap()), "localhost");
            if error.is_none() != verdict.status.success() {
                found.push(format!("{script}, as {purpose}: {error:?}; {}", String::from_utf8_lossy(&verdict.stderr)));
            }
        }
    }
    found
}

#[test]
#[cfg_attr(missing = "openssl", ignore = "needs openssl")]
fn a_chain_is_valid_exactly_if_openssl_says_so() {
    let scripts = include_str!("chains.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let found = disagreements(scripts, "2");
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
#[cfg_attr(missing = "openssl", ignore = "needs openssl")]
fn the_security_level_applies_to_certificates() {
    let scripts = [
        "key ca secp384r1; root ca; key own secp384r1; own -sha384",
        "key ca secp384r1; root ca; key own secp384r1; own -sha256",
        "key ca secp384r1; root ca; own -sha384",
        "key own secp384r1; own -sha384",
    ];
    let found = disagreements(scripts.into_iter(), "4");
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
#[cfg_attr(missing = "openssl", ignore = "needs openssl")]
fn a_client_may_send_any_server_name() {
    let workshop = Workshop::new("names");
    let files = workshop.make("usual", "own");
    let server = Server::start(Node::start_with, &files);
    let client = format!("openssl s_client -ign_eof -connect 127.0.0.1:{} -cert own.crt -key own.key", server.port);
    for name in ["cache.example:6379", "redis.1", "[::1]", "localhost"] {
        // The node lacks X448, so it asks for a second hello.
        for flags in ["-tls1_2", "-tls1_3", "-tls1_3 -groups X448:P-256"] {
            let ping = format!(r"printf 'PING\r\nQUIT\r\n' | {client} -servername '{name}' {flags}");
            files.run(&format!("{ping} -sess_out session | grep +PONG; {ping} -sess_in session | grep +PONG"));
        }
    }
}
