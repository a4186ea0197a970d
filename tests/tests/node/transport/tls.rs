//! TLS for clients and replicas, with certificates that the test generates.

use crate::transport::certificates::{Certificates, free_port, text};
use larder_client::{Client, cmd};
use larder_testing::certificates::{Authority, CertificateFiles};
use larder_tests::{Node, http, poll, programs, runtime, wait_until};
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

async fn connect(port: &str, certificates: &Certificates) -> Client {
    let url = format!(
        "rediss://127.0.0.1:{port}?ca={}&timeout=60s&connect-timeout=60s",
        text(&certificates.authority.certificate)
    );
    Client::connect(&url).await.expect("the node speaks TLS")
}

#[test]
fn clients_with_tls_are_like_others() {
    let (certificates, port) = (Certificates::new("like-others"), free_port());
    let mut node = Node::start_with(&certificates.flags(&port, &[("--tls-auth-clients", "no"), ("--workers", "2")]));
    runtime::run(async {
        let client = connect(&port, &certificates).await;
        for len in [0, 1, 4096, 20_000, 5_000_000] {
            let value = "x".repeat(len);
            client.run::<()>(cmd("SET").key("a").arg(&value)).await.unwrap();
            assert_eq!(client.run(cmd("GET").key("a")).await, Ok(value));
        }
        let requests: Vec<_> = (0..3000)
            .map(|number| {
                let client = client.clone();
                tokio::spawn(async move { client.run::<u64>(cmd("INCRBY").key("sum").arg(number)).await })
            })
            .collect();
        for request in requests {
            request.await.unwrap().unwrap();
        }
        assert_eq!(client.run::<u64>(cmd("GET").key("sum")).await, Ok(2999 * 3000 / 2));
        let line: String = client.run(cmd("CLIENT").arg("INFO")).await.unwrap();
        assert!(line.contains(&format!(" laddr=127.0.0.1:{port} ")), "{line}");
    });
    let days: u64 = node.info("tls_server_cert_expires_in_seconds").unwrap().parse::<u64>().unwrap() / 86_400;
    assert!((88..=90).contains(&days), "{days}");
    assert_eq!(node.info("listener2").unwrap(), format!("name=tls,bind=127.0.0.1,port={port}"));
}

#[test]
#[cfg_attr(missing = "redis-cli", ignore = "needs redis-cli")]
fn clients_need_a_certificate_by_default() {
    let (certificates, port) = (Certificates::new("needed"), free_port());
    let mut node = Node::start_with(&certificates.flags(&port, &[]));
    let own = certificates.authority.issue("client", 2);
    let untrusted = Authority::new(&certificates.folder, "other").issue("strange", 2);
    let ping = |own: Option<&CertificateFiles>| certificates.redis_cli(&port, own, &["PING"]).stdout == b"PONG\n";
    assert!(ping(Some(&own)));
    assert_eq!((ping(None), ping(Some(&untrusted))), (false, false));
    node.check("CONFIG SET tls-auth-clients optional", "OK");
    assert_eq!((ping(None), ping(Some(&untrusted)), ping(Some(&own))), (true, false, true));
    node.check("CONFIG SET tls-auth-clients no", "OK");
    assert_eq!((ping(None), ping(Some(&untrusted))), (true, true));
}

#[test]
fn a_running_node_moves_from_plain_text_to_tls_and_back() {
    for workers in [1, 2] {
        let (certificates, port) = (Certificates::new("live-ports"), free_port());
        let mut node = Node::with_workers(workers);
        let plain = node.address();
        let is_open = |port: &str| TcpStream::connect(format!("127.0.0.1:{port}")).is_ok();
        node.check_matches("CONFIG SET port 0", "ERR CONFIG SET failed*no client could connect*");
        node.check_matches(&format!("CONFIG SET tls-port {port}"), "ERR CONFIG SET failed*tls-cert-file*");
        assert!(!is_open(&port), "a refused change leaves no port open");

        let flags = certificates.flags(&port, &[("--tls-auth-clients", "no")]);
        let settings: Vec<_> = flags.iter().map(|(flag, value)| format!("{} {value}", &flag[2..])).collect();
        node.check(&format!("CONFIG SET {}", settings.join(" ")), "OK");
        let mut client = certificates.client(&node, &port, None);
        client.check("CONFIG SET port 0", "OK");
        wait_until("the plain port is closed", || TcpStream::connect(plain).is_err());
        assert_eq!((node.info("tcp_port"), node.info("listener0")), (Some(port.clone()), None));

        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let change = format!("CONFIG SET tls-port 0 port {}", taken.local_addr().unwrap().port());
        node.check_matches(&change, "ERR CONFIG SET failed*Unable to listen on this port*taken*");
        node.check_matches(
            &format!("CONFIG SET tls-port 0 port {port}"),
            "ERR CONFIG SET failed*tls-port has this port*",
        );
        assert!(is_open(&port), "a refused change closes no port");

        node.check(&format!("CONFIG SET tls-port 0 port {}", plain.port()), "OK");
        node.connect().check("PING", "PONG");
        wait_until("the TLS port is closed", || !is_open(&port));
        client.check("PING", "PONG");
        assert_eq!(node.info_number("tcp_port"), i64::from(plain.port()));
    }
}

#[test]
fn the_client_shows_its_certificate_and_logs_in() {
    let (certificates, port) = (Certificates::new("own"), free_port());
    let mut node = Node::start_with(&certificates.flags(&port, &[]));
    node.check("ACL SETUSER app on >pw +@all", "OK");
    let (own, server) = (certificates.authority.issue("client", 2), format!("app:pw@127.0.0.1:{port}"));
    runtime::run(async {
        let client = Client::connect(&certificates.url(&server, &own)).await.unwrap();
        assert_eq!(client.run::<String>(cmd("ACL WHOAMI")).await.unwrap(), "app");
        let mixed = CertificateFiles { key: certificates.node.key.clone(), ..own.clone() };
        let error = Client::connect(&certificates.url(&server, &mixed)).await.unwrap_err().to_string();
        assert!(error.contains("are not a certificate and its key"), "{error}");
    });
}

#[test]
fn a_certificate_names_the_user() {
    check_certificate_users(&Certificates::new("named"), Node::start_with);
}

/// Versions before 9.1 lack parts of this.
#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn a_certificate_names_the_user_on_valkey() {
    check_certificate_users(&Certificates::new("named-valkey"), Node::valkey);
}

fn check_certificate_users(certificates: &Certificates, start: StartServer) {
    let [app, unknown, disabled] = ["app", "unknown", "disabled"].map(|name| certificates.authority.issue(name, 2));
    let port = free_port();
    let mut node = start(&certificates.flags(&port, &[("--tls-auth-clients", "optional")]));
    let client = |node: &Node, own| certificates.client(node, &port, own);
    node.check_all(&["ACL SETUSER app on ~a* +@all", "ACL SETUSER disabled off +@all"], "OK");
    client(&node, Some(&app)).check("ACL WHOAMI", "default");
    node.check("CONFIG SET tls-auth-clients-user cn", "OK");
    client(&node, Some(&app)).check_matches("GET b", "NOPERM *");
    node.check("CONFIG SET requirepass pw", "OK");
    let mut named = client(&node, Some(&app));
    // Too long for a client that has not logged in.
    named.check(&format!("SET a {}", "x".repeat(2_000_000)), "OK");
    named.check("ACL WHOAMI", "app");
    named.check("RESET", "RESET");
    named.check_matches("GET a", "NOAUTH *");
    for own in [None, Some(&disabled), Some(&unknown)] {
        client(&node, own).check_matches("GET a", "NOAUTH *");
    }
    node.check_matches("ACL LOG 1", r#"*"reason", "tls-cert", *"username", "unknown"*"#);
    assert_eq!(node.info_number("acl_access_denied_tls_cert"), 2);
    node.check_all(&["ACL SETUSER spiffe://test/app on +@all", "CONFIG SET tls-auth-clients-user URI"], "OK");
    let mut named = client(&node, Some(&app));
    named.check("ACL WHOAMI", "spiffe://test/app");
    node.check("ACL DELUSER spiffe://test/app", "1");
    named.expect_closed();
}

#[test]
fn metrics_and_the_log_say_when_certificates_expire() {
    let (certificates, port) = (Certificates::new("expiry"), free_port());
    certificates.authority.issue("node", 10);
    let (node, admin) = http::start_with_admin_port(&certificates.flags(&port, &[]));
    let metrics = http::get(admin, "/metrics").body;
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    for (setting, days) in [("tls-cert-file", 10), ("tls-ca-cert-file", 365)] {
        let name = format!("larder_tls_certificate_expiry_timestamp_seconds{{setting=\"{setting}\"}} ");
        let expires: u64 = metrics.lines().find_map(|line| line.strip_prefix(&name)).expect(&name).parse().unwrap();
        assert_eq!((expires - now).div_ceil(86_400), days);
    }
    wait_until("the log warns", || node.log().contains("the certificate of tls-cert-file expires in 9 days"));
}

#[test]
fn certificates_are_renewed_under_load() {
    let (certificates, port) = (Certificates::new("renewed"), free_port());
    let mut node = Node::start_with(&certificates.flags(&port, &[("--tls-auth-clients", "no")]));
    let serial = |node: &mut Node| node.info("tls_server_cert_serial").unwrap();
    let first = serial(&mut node);
    runtime::run(async {
        let old = connect(&port, &certificates).await;
        certificates.authority.issue("node", 60);
        let mut connections = 0;
        while serial(&mut node) == first {
            let client = connect(&port, &certificates).await;
            assert_eq!(client.run::<String>(cmd("PING")).await.unwrap(), "PONG");
            assert_eq!(old.run::<String>(cmd("PING")).await.unwrap(), "PONG");
            connections += 1;
            assert!(connections < 10_000, "the new certificate is not used");
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        let second = serial(&mut node);
        fs::write(&certificates.node.certificate, "nonsense").unwrap();
        wait_until("the broken file is reported", || {
            node.log().contains("cannot be used, so the old ones remain in use")
        });
        assert_eq!(serial(&mut node), second);
        assert_eq!(connect(&port, &certificates).await.run::<String>(cmd("PING")).await.unwrap(), "PONG");
        assert_eq!(old.run::<String>(cmd("PING")).await.unwrap(), "PONG");
    });
    node.check_matches(
        "CONFIG SET tls-cert-file /nowhere.crt",
        "ERR CONFIG SET failed (possibly related to argument 'tls-cert-file') - Unable to update TLS configuration. *",
    );
    node.check(
        "CONFIG GET tls-cert-file",
        &format!(r#"["tls-cert-file", "{}"]"#, text(&certificates.node.certificate)),
    );
}

/// Permissions do not stop root, so the key is at first also the old one, with the same length and time as the new one.
#[test]
#[cfg(unix)]
fn a_renewed_key_is_loaded_once_it_can_be_read() {
    use std::os::unix::fs::PermissionsExt;
    let (certificates, port) = (Certificates::new("unreadable"), free_port());
    let mut node = Node::start_with(&certificates.flags(&port, &[]));
    let first = node.info("tls_server_cert_serial");
    let key = &certificates.node.key;
    let renewed = certificates.authority.issue("renewed", 60);
    let old_time = fs::metadata(key).unwrap().modified().unwrap();
    fs::File::options().write(true).open(&renewed.key).unwrap().set_modified(old_time).unwrap();
    fs::set_permissions(key, fs::Permissions::from_mode(0o000)).unwrap();
    fs::rename(&renewed.certificate, &certificates.node.certificate).unwrap();
    wait_until("the key is reported", || node.log().contains("so the old ones remain in use: tls-key-file"));
    fs::rename(&renewed.key, key).unwrap();
    wait_until("the new certificate is used", || node.info("tls_server_cert_serial") != first);
}

#[test]
#[cfg_attr(missing = "redis-cli", ignore = "needs redis-cli")]
fn connecting_to_the_wrong_port_is_diagnosed() {
    let (certificates, port) = (Certificates::new("wrong-port"), free_port());
    let node = Node::start_with(&certificates.flags(&port, &[("--tls-auth-clients", "no")]));
    let mut plain = TcpStream::connect(format!("127.0.0.1:{port}")).unwrap();
    plain.write_all(b"PING\r\n").unwrap();
    let mut reply = String::new();
    plain.read_to_string(&mut reply).unwrap();
    assert!(reply.starts_with("-ERR this port expects TLS"), "{reply}");
    let own_port = node.address().port().to_string();
    let output = certificates.redis_cli(&own_port, None, &["PING"]);
    assert!(!output.status.success());
    for part in [format!("port {own_port} is for such clients"), format!("a plaintext port; tls-port is {port}")] {
        wait_until("the log names the port", || node.log().contains(&part));
    }
}

#[test]
#[cfg_attr(missing = "openssl", ignore = "needs openssl")]
fn old_protocol_versions_get_an_alert() {
    let (certificates, port) = (Certificates::new("old"), free_port());
    let _node = Node::start_with(&certificates.flags(&port, &[("--tls-auth-clients", "no")]));
    for (flag, is_accepted) in [("-tls1_1", false), ("-tls1_2", true), ("-tls1_3", true)] {
        let mut command = programs::OPENSSL.command();
        command.args(["s_client", "-connect", &format!("127.0.0.1:{port}"), flag, "-cipher", "ALL:@SECLEVEL=0"]);
        let output = command.stdin(std::process::Stdio::null()).output().expect("openssl can be started");
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.success(), is_accepted, "{flag}: {text}");
        assert!(is_accepted || text.contains("SSL alert number"), "{flag}: {text}");
    }
}

/// Starts a server with these flags.
type StartServer = fn(&[(&str, &str)]) -> Node;

/// Lets a server replicate another one, each with TLS.
fn replicate(certificates: &Certificates, start: [StartServer; 2]) {
    let ports = [free_port(), free_port()];
    let flags = |port| certificates.flags(port, &[("--tls-replication", "yes")]);
    let mut primary = start[0](&flags(&ports[0]));
    let mut replica = start[1](&flags(&ports[1]));
    primary.check("SET before sync", "OK");
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", ports[0]), "OK");
    wait_until("the replica is connected", || replica.info("master_link_status").unwrap() == "up");
    replica.check("GET before", "sync");
    primary.check_matches("INFO replication", &format!("*slave0:ip=127.0.0.1,port={},*", ports[1]));
    let long = "x".repeat(1_000_000);
    primary.check(&format!("SET after {long}"), "OK");
    assert!(poll(|| (replica.int("STRLEN after") == 1_000_000).then_some(())).is_some());
}

#[test]
fn replicas_use_tls() {
    replicate(&Certificates::new("replicas"), [Node::start_with, Node::start_with]);
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn redis_and_larder_replicate_over_tls() {
    let certificates = Certificates::new("replicas-redis");
    replicate(&certificates, [Node::reference, Node::start_with]);
    replicate(&certificates, [Node::start_with, Node::reference]);
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn redis_8_and_larder_replicate_over_tls() {
    let certificates = Certificates::new("replicas-redis-8");
    replicate(&certificates, [Node::redis_8, Node::start_with]);
    replicate(&certificates, [Node::start_with, Node::redis_8]);
}
