//! Two sessions that talk to each other in memory.

use super::*;
use crate::context::TlsContext;
use larder_config::{Config, NodeConfig};
use larder_testing::Random;
use larder_testing::certificates::Authority;
use std::path::PathBuf;

fn folder(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("larder-tls-{}-{name}", std::process::id()))
}

/// The settings of a node that uses TLS for clients and other nodes.
fn config(name: &str, more: &[(&str, &str)]) -> Config {
    let authority = Authority::new(&folder(name), "authority");
    let files = authority.issue("node", 90);
    let path = |path: &std::path::Path| path.to_str().unwrap().to_owned();
    let (certificate, key, authority) = (path(&files.certificate), path(&files.key), path(&authority.certificate));
    let settings = [
        ("tls-port", "6380"),
        ("tls-replication", "yes"),
        ("tls-cert-file", &certificate),
        ("tls-key-file", &key),
        ("tls-ca-cert-file", &authority),
    ];
    NodeConfig::embedded(settings.into_iter().chain(more.iter().copied())).unwrap().config
}

/// Both ends of a connection.
fn pair(config: &Config) -> (TlsSession, TlsSession) {
    let context = TlsContext::load(config).unwrap();
    let server = TlsSession::accept(context.server.unwrap()).unwrap();
    (TlsSession::connect(context.client.unwrap(), "10.0.0.1").unwrap(), server)
}

/// Passes bytes to a session, as a socket with these buffers does. Returns the plaintext, and the answer.
fn receive(session: &mut TlsSession, bytes: &[u8], room: usize) -> Result<(Vec<u8>, Vec<u8>), TlsError> {
    let (mut plain, mut out, mut buffer) = (Vec::new(), Vec::new(), vec![0; room]);
    let mut input = [session.pending(), bytes].concat();
    loop {
        let len = session.receive(&mut input, &mut buffer, &mut out)?;
        plain.extend_from_slice(&buffer[..len]);
        loop {
            let len = session.take_plaintext(&mut buffer);
            if len == 0 {
                break;
            }
            plain.extend_from_slice(&buffer[..len]);
        }
        if !session.has_records() {
            return Ok((plain, out));
        }
        input = session.pending().to_vec();
    }
}

/// Completes the handshake, with the messages cut into pieces of this size.
fn complete_handshake(client: &mut TlsSession, server: &mut TlsSession, piece: usize) {
    let (_, mut for_server) = receive(client, &[], 1).unwrap();
    let mut for_client = Vec::new();
    while !(for_server.is_empty() && for_client.is_empty()) {
        for part in std::mem::take(&mut for_server).chunks(piece) {
            for_client.extend(receive(server, part, 1).unwrap().1);
        }
        for part in std::mem::take(&mut for_client).chunks(piece) {
            for_server.extend(receive(client, part, 1).unwrap().1);
        }
    }
    assert!(client.is_established() && server.is_established());
}

#[test]
fn bytes_arrive_unchanged_however_they_are_cut() {
    for (protocols, seed) in [("TLSv1.3", 1), ("TLSv1.2", 2)] {
        let config = config(&format!("cut-{seed}"), &[("tls-protocols", protocols)]);
        let mut random = Random::new(seed);
        for _ in 0..20 {
            let (mut client, mut server) = pair(&config);
            complete_handshake(&mut client, &mut server, 1 + random.below(3000));
            assert_eq!(server.peer_certificate().unwrap().common_name.as_deref(), Some("node"));
            for _ in 0..5 {
                let text: Vec<u8> = (0..random.below(70_000)).map(|at| at as u8).collect();
                let mut encrypted = Vec::new();
                client.encrypt(&text, &mut encrypted).unwrap();
                let mut received = Vec::new();
                let mut rest = &encrypted[..];
                while !rest.is_empty() {
                    let (part, left) = rest.split_at(rest.len().min(1 + random.below(40_000)));
                    received.extend(receive(&mut server, part, 1 + random.below(20_000)).unwrap().0);
                    // A write may come at any time.
                    server.encrypt(b"reply", &mut Vec::new()).unwrap();
                    let mut buffer = [0; 4096];
                    while let len @ 1.. = server.take_plaintext(&mut buffer) {
                        received.extend_from_slice(&buffer[..len]);
                    }
                    rest = left;
                }
                assert_eq!(received, text);
                assert!(server.pending().is_empty() && !server.has_plaintext());
            }
            let mut end = Vec::new();
            client.close(&mut end);
            receive(&mut server, &end, 16).unwrap();
            assert!(server.is_closed());
        }
    }
}

#[test]
fn damaged_handshakes_end_with_an_error() {
    let config = config("damaged", &[]);
    let mut random = Random::new(3);
    let (mut client, _) = pair(&config);
    let greeting = receive(&mut client, &[], 1).unwrap().1;
    for at in 0..greeting.len() {
        let (_, mut server) = pair(&config);
        assert!(receive(&mut server, &greeting[..at], 1).unwrap().1.is_empty(), "the greeting is incomplete");
        let mut damaged = greeting.clone();
        damaged[at] ^= 1 << random.below(8);
        let (_, mut server) = pair(&config);
        // Many bytes are random numbers, so that only the next message shows the damage.
        let _ = receive(&mut server, &damaged, 1);
        assert!(!server.is_established());
    }
}

#[test]
fn the_handshake_is_complete_before_the_first_plaintext() {
    let (mut client, mut server) = pair(&config("first", &[]));
    let greeting = receive(&mut client, &[], 1).unwrap().1;
    let mut last = receive(&mut client, &receive(&mut server, &greeting, 1).unwrap().1, 1).unwrap().1;
    client.encrypt(&[7; 3 * RECORD_BYTES], &mut last).unwrap();
    assert_eq!(server.receive(&mut last, &mut [0; 100], &mut Vec::new()).unwrap(), 100);
    assert!(server.is_established());
}

#[test]
fn nothing_is_sent_after_both_sides_have_closed() {
    let (mut client, mut server) = pair(&config("closed", &[]));
    complete_handshake(&mut client, &mut server, 1000);
    let mut out = Vec::new();
    client.close(&mut out);
    receive(&mut server, &out, 1).unwrap();
    server.encrypt(b"last reply", &mut out).unwrap();
    server.close(&mut out);
    assert!(server.encrypt(b"too late", &mut out).is_err());
}

#[test]
fn other_protocols_are_recognized() {
    let config = config("other", &[]);
    let (_, mut server) = pair(&config);
    assert!(matches!(receive(&mut server, b"PING\r\n", 16), Err(TlsError::NotTls)));
}

#[test]
fn links_to_sites_use_tls_only_with_their_setting() {
    let mut config = config("sites", &[]);
    assert!(TlsContext::load(&config).unwrap().sites.is_none());
    config.tls_replication = false;
    config.tls_sites = true;
    assert!(TlsContext::load(&config).unwrap().sites.is_some());
    config.tls_ca_cert_file = None;
    let error = TlsContext::load(&config).unwrap_err().to_string();
    assert!(error.contains("tls-ca-cert-file: tls-sites needs it"), "{error}");
}

#[test]
fn settings_that_do_not_fit_are_refused() {
    let good = config("settings", &[]);
    let error = |change: &dyn Fn(&mut Config)| {
        let mut config = good.clone();
        change(&mut config);
        TlsContext::load(&config).expect_err("the settings do not fit").to_string()
    };
    let other = Authority::new(&folder("settings"), "other").issue("other", 1);
    for (seen, expected) in [
        (error(&|config| config.tls_cert_file = None), "tls-cert-file: tls-port needs it, and it is not set"),
        (error(&|config| config.tls_cert_file = Some("/none.crt".into())), "tls-cert-file: cannot read /none.crt: No"),
        (error(&|config| config.tls_key_file = Some(other.key.clone())), "the private key belongs to another"),
        (
            error(&|config| config.tls_key_file = config.tls_cert_file.clone()),
            "tls-key-file: there is no private key in",
        ),
        (error(&|config| config.tls_ca_cert_file = None), "tls-ca-cert-file: tls-replication needs it"),
        (error(&|config| config.tls_ciphersuites = "RC4".into()), "tls-ciphersuites: found 'RC4', none of which"),
    ] {
        assert!(seen.contains(expected), "{seen}");
    }
}
