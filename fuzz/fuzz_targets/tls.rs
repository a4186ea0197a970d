//! Fuzzes both ends of a handshake of TLS 1.2 or 1.3. One of its flights is cut and changed at any byte, and all arrive in
//! pieces of any size.
//!
//! Nothing may panic. An intact handshake succeeds, and one that lacks a byte from the client never does.

#![no_main]

use larder_config::NodeConfig;
use larder_testing::certificates::Authority;
use larder_tls::context::TlsContext;
use larder_tls::session::{TlsError, TlsSession};
use libfuzzer_sys::arbitrary::{Result, Unstructured};
use libfuzzer_sys::fuzz_target;
use std::sync::LazyLock;

/// The maximum number of bytes that are changed in a flight, and that are appended to it.
const CHANGES_MAX: usize = 8;
const EXTRA_BYTES_MAX: usize = 4096;

/// The maximum number of flights in a handshake. The client sends the even ones.
const FLIGHTS: usize = 4;

static CONTEXTS: LazyLock<[TlsContext; 2]> = LazyLock::new(|| ["TLSv1.2", "TLSv1.3"].map(context));

fn context(protocol: &str) -> TlsContext {
    let folder = std::env::temp_dir().join(format!("larder-fuzz-tls-{}", std::process::id()));
    let authority = Authority::new(&folder, "authority");
    let files = authority.issue("node", 30);
    let text = |path: &std::path::Path| path.to_str().expect("temporary folders have plain names").to_owned();
    let (certificate, key, authority) = (text(&files.certificate), text(&files.key), text(&authority.certificate));
    let run = NodeConfig::embedded([
        ("tls-port", "6380"),
        ("tls-replication", "yes"),
        ("tls-protocols", protocol),
        // Otherwise a run would depend on earlier ones.
        ("tls-session-caching", "no"),
        ("tls-cert-file", &certificate),
        ("tls-key-file", &key),
        ("tls-ca-cert-file", &authority),
    ]);
    let context =
        TlsContext::load(&run.expect("the settings are valid").config).expect("the certificate and the key match");
    // The context has read them.
    let _ = std::fs::remove_dir_all(folder);
    context
}

fuzz_target!(|input: &[u8]| {
    // The input may end early, which is not an error.
    let _ = run(Unstructured::new(input));
});

fn run(mut input: Unstructured<'_>) -> Result<()> {
    let context = input.choose(&*CONTEXTS)?;
    let mut client = TlsSession::connect(context.client.clone().expect("TLS is enabled"), "node")
        .expect("a random source is available");
    let mut server =
        TlsSession::accept(context.server.clone().expect("TLS is enabled")).expect("a random source is available");
    let (damaged, piece) = (input.int_in_range(0..=FLIGHTS)?, input.int_in_range(1..=2000)?);
    let mut flight = Vec::new();
    client.receive(&mut [], &mut [], &mut flight).expect("nothing was received");
    let mut is_incomplete = false;
    for number in 0..FLIGHTS {
        let is_from_client = number % 2 == 0;
        if number == damaged {
            let whole = flight.clone();
            damage(&mut flight, &mut input)?;
            is_incomplete = is_from_client && flight.len() < whole.len() && whole.starts_with(&flight);
        }
        flight = deliver(if is_from_client { &mut server } else { &mut client }, &flight, piece);
    }
    assert!(!(is_incomplete && server.is_established()));
    assert!(damaged < FLIGHTS || client.is_established() && server.is_established());
    server.close(&mut flight);
    client.close(&mut flight);
    Ok(())
}

fn damage(flight: &mut Vec<u8>, input: &mut Unstructured<'_>) -> Result<()> {
    flight.truncate(flight.len() - input.int_in_range(0..=flight.len())?);
    for _ in 0..input.int_in_range(0..=CHANGES_MAX)? {
        if !flight.is_empty() {
            let at = input.int_in_range(0..=flight.len() - 1)?;
            flight[at] = input.arbitrary()?;
        }
    }
    let extra = input.int_in_range(0..=EXTRA_BYTES_MAX)?.min(input.len());
    flight.extend_from_slice(input.bytes(extra)?);
    Ok(())
}

/// Passes a flight to a session in pieces. Returns its response.
fn deliver(session: &mut TlsSession, flight: &[u8], piece: usize) -> Vec<u8> {
    let (mut plaintext, mut out) = ([0; 64], Vec::new());
    for piece in flight.chunks(piece) {
        let mut ciphertext = [session.pending(), piece].concat();
        match session.receive(&mut ciphertext, &mut plaintext, &mut out) {
            Ok(len) => assert_eq!(len, 0, "no plaintext was sent"),
            Err(_) => {
                let again = session.receive(&mut [], &mut plaintext, &mut out);
                assert!(matches!(again, Err(TlsError::Failed)), "an error is final");
                break;
            }
        }
    }
    out
}
