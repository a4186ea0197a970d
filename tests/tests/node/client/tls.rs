//! TLS, with certificates that the test generates.

use larder_client::{Client, Error, cmd};
use larder_tests::{Node, free_address, programs, runtime};
use std::path::Path;

/// The `openssl` calls, in order: they create a CA, the server's signing request, and its certificate.
const STEPS: &[&str] = &[
    "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=authority -keyout ca.key -out ca.crt",
    "req -newkey rsa:2048 -nodes -subj /CN=server -keyout server.key -out server.csr",
    "x509 -req -days 2 -in server.csr -CA ca.crt -CAkey ca.key -CAcreateserial -extfile names -out server.crt",
];

/// Creates certificates in a folder.
fn certify(folder: &Path) {
    std::fs::create_dir_all(folder).unwrap();
    std::fs::write(folder.join("names"), "basicConstraints=CA:FALSE\nsubjectAltName=IP:127.0.0.1\n").unwrap();
    for step in STEPS {
        let output = programs::OPENSSL.command().args(step.split(' ')).current_dir(folder).output().unwrap();
        assert!(output.status.success(), "openssl {step}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
#[cfg_attr(any(missing = "redis-server", missing = "openssl"), ignore = "needs redis-server and openssl")]
fn the_server_certificate_is_verified() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("client-tls");
    certify(&folder);
    let file = |name: &str| folder.join(name).to_str().unwrap().to_owned();
    let port = free_address().port().to_string();
    let (certificate, key, authority) = (file("server.crt"), file("server.key"), file("ca.crt"));
    let flags = [
        ("--tls-port", port.as_str()),
        ("--tls-cert-file", &certificate),
        ("--tls-key-file", &key),
        ("--tls-ca-cert-file", &authority),
        ("--tls-auth-clients", "no"),
    ];
    let _node = Node::reference(&flags);
    runtime::run(async {
        let client =
            Client::connect(&format!("rediss://127.0.0.1:{port}?ca={authority}&timeout=60s&connect-timeout=60s"))
                .await
                .unwrap();
        let long = "x".repeat(1_000_000);
        client.run::<()>(cmd("SET").key("a").arg(&long)).await.unwrap();
        assert_eq!(client.run(cmd("GET").key("a")).await, Ok(long));
        let untrusted =
            Client::connect(&format!("rediss://127.0.0.1:{port}?timeout=60s&connect-timeout=60s")).await.unwrap_err();
        assert!(matches!(&untrusted, Error::Unreachable { .. } | Error::Config(_)), "{untrusted:?}");
        let elsewhere =
            Client::connect(&format!("rediss://localhost:{port}?ca={authority}&timeout=60s&connect-timeout=60s"))
                .await
                .unwrap_err();
        assert!(elsewhere.to_string().contains("does not have this host"), "{elsewhere}");
    });
}
