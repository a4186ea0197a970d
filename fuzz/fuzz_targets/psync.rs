//! Fuzzes the replica's side of replication: handshake, snapshot and stream, valid, damaged or arbitrary, in
//! pieces of any size.
//!
//! Nothing may panic or hang. Rejected data must not change existing data. The memory count must match the
//! content of the stripes.

#![no_main]

#[expect(dead_code, reason = "only the session target uses all of it")]
mod node;
#[expect(dead_code, reason = "only the session target uses all of it")]
mod words;

use larder::internals::{Engine, SnapshotReceiver, StreamApplier, writes, roles};
use larder_replication::handshake::{HandshakeAction, HandshakeOptions, SyncHandshake};
use larder_persist::rdb::push_string;
use larder_wire::resp::encode_request;
use libfuzzer_sys::arbitrary::{Result, Unstructured};
use libfuzzer_sys::fuzz_target;
use std::net::SocketAddr;
use std::sync::Arc;
use words::Request;

const ID: &str = "00112233445566778899aabbccddeeff00112233";
const ENTRIES_MAX: usize = 8;
const REQUESTS_MAX: usize = 32;

fuzz_target!(|input: &[u8]| {
    let node = Arc::new(node::start());
    writes::listen(&node);
    // The input may end early, which is not an error.
    let _ = run(&node, Unstructured::new(input));
    assert_eq!(node.store.totals().used_bytes as u64, node.store.used_bytes(), "the memory count matches the stripes");
    assert!(!node.loading.is_on(), "clients are not left blocked by loading");
});

fn run(node: &Arc<Engine>, mut input: Unstructured<'_>) -> Result<()> {
    node.barrier.run_exclusive(|| roles::set_upstream(node, Some(("primary".to_owned(), 1))));
    let generation = node.replication.goal().generation;
    let bytes = primary_output(&mut input)?;
    let piece = 1 + usize::from(input.arbitrary::<u16>()?);
    let mut pieces = bytes.chunks(piece);
    let mut handshake =
        SyncHandshake::new(HandshakeOptions { position: Some((ID.to_owned(), 0)), ..HandshakeOptions::default() });
    let rest = loop {
        match handshake.advance() {
            Ok(HandshakeAction::Send(_)) => {}
            Ok(HandshakeAction::Read) => match pieces.next() {
                Some(piece) => handshake.feed(piece),
                None => return Ok(()),
            },
            Ok(HandshakeAction::Continue { .. }) => break handshake.take_rest(),
            Ok(HandshakeAction::FullResync { id, offset, ancestry, snapshot }) => {
                let started = SnapshotReceiver::start(node, generation, (id, offset, ancestry), snapshot);
                let mut receiver = started.expect("an empty node needs no file");
                let mut next = Some(handshake.take_rest());
                loop {
                    let Some(bytes) = next else {
                        receiver.abort(node);
                        return Ok(());
                    };
                    match receiver.feed(node, &bytes) {
                        Ok(true) => break,
                        Ok(false) => next = pieces.next().map(<[u8]>::to_vec),
                        Err(_) => {
                            receiver.abort(node);
                            return Ok(());
                        }
                    }
                }
                break receiver.finish(node, &mut || ()).expect("the node's primary has not changed");
            }
            Err(_) => return Ok(()),
        }
    };
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let mut applier = StreamApplier::new(node, generation, 0, (address, address));
    let mut offset = 0;
    for piece in std::iter::once(&rest[..]).chain(pieces) {
        match applier.apply(piece) {
            Ok(next) => {
                assert!(next >= offset, "offsets never decrease");
                offset = next;
            }
            Err(_) => break,
        }
    }
    Ok(())
}

/// Everything that the primary sends.
fn primary_output(input: &mut Unstructured<'_>) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for reply in ["+PONG", "+OK", "+OK", "+OK"] {
        push_line(&mut bytes, reply.as_bytes(), input)?;
    }
    if input.ratio(1, 2)? {
        let ancestry = if input.ratio(1, 2)? { format!(" {ID}:5") } else { String::new() };
        push_line(&mut bytes, format!("+FULLRESYNC {ID} 17{ancestry}").as_bytes(), input)?;
        let snapshot = snapshot(input)?;
        if input.ratio(1, 2)? {
            push_line(&mut bytes, format!("$EOF:{ID}").as_bytes(), input)?;
            bytes.extend_from_slice(&snapshot);
            bytes.extend_from_slice(ID.as_bytes());
        } else {
            push_line(&mut bytes, format!("${}", snapshot.len()).as_bytes(), input)?;
            bytes.extend_from_slice(&snapshot);
        }
    } else {
        push_line(&mut bytes, b"+CONTINUE", input)?;
    }
    for _ in 0..REQUESTS_MAX {
        if input.is_empty() {
            break;
        }
        match words::request(input)? {
            Request::Words(words) => encode_request(&words, &mut bytes),
            Request::Line(line) => bytes.extend_from_slice(&line),
            Request::Raw(raw) => bytes.extend_from_slice(&raw),
        }
    }
    Ok(bytes)
}

/// Writes a line, sometimes after unexpected bytes.
fn push_line(bytes: &mut Vec<u8>, line: &[u8], input: &mut Unstructured<'_>) -> Result<()> {
    match input.int_in_range(0..=15)? {
        0 => bytes.extend_from_slice(input.arbitrary()?),
        1 => bytes.extend_from_slice(b"\n\n"),
        _ => {}
    }
    bytes.extend_from_slice(line);
    bytes.extend_from_slice(b"\r\n");
    Ok(())
}

/// A snapshot of strings, possibly damaged.
fn snapshot(input: &mut Unstructured<'_>) -> Result<Vec<u8>> {
    let mut file = b"REDIS0010".to_vec();
    for _ in 0..input.int_in_range(0..=ENTRIES_MAX)? {
        file.push(if input.ratio(1, 8)? { input.arbitrary()? } else { 0 });
        push_string(&mut file, input.arbitrary()?, false);
        push_string(&mut file, input.arbitrary()?, true);
    }
    file.push(255);
    file.extend_from_slice(&[0; 8]);
    Ok(file)
}
