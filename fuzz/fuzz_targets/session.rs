//! Fuzzes whole sessions: two connections to one node, without sockets, send random commands in pieces of any
//! size.
//!
//! Nothing may panic or hang, all replies must be valid RESP, and each request must get exactly one reply.
//! Commands that are meant to wait or to take long, such as `DEBUG SLEEP`, are excluded.

#![no_main]

mod node;
mod words;

use larder::internals::{Connection, Engine, NextAction, WorkerScratch, maintenance};
use larder_wire::resp::{Decoder, Reply, encode_request};
use libfuzzer_sys::arbitrary::{Result, Unstructured};
use libfuzzer_sys::fuzz_target;
use words::Request;

const REQUESTS_MAX: usize = 64;

fuzz_target!(|input: &[u8]| {
    let node = node::start();
    let mut peers = [Peer::new(&node), Peer::new(&node)];
    let mut scratch = WorkerScratch::default();
    // The input may end early, which is not an error.
    let _ = run(&mut Unstructured::new(input), &node, &mut peers, &mut scratch);
    peers.iter_mut().for_each(Peer::check_count);
    for stripe in 0..256 {
        node.store.expire(stripe, node.store.context(node.clock.now_ms()), 1000);
    }
    assert_eq!(node.store.totals().used_bytes as u64, node.store.used_bytes(), "the memory count matches the stripes");
    // A node does this in the background. It frees the prefixes that `CACHE.CLEAR` has noted.
    node.store.sweep_some(&mut 0, usize::MAX, node.store.context(node.clock.now_ms()));
    node.store.flush_all();
    assert_eq!(node.store.used_bytes(), 0, "an empty store takes no memory");
    peers.into_iter().for_each(|peer| maintenance::disconnect(&node, peer.connection.session));
    assert_eq!(node.clients.len(), 0);
});

fn run(input: &mut Unstructured<'_>, node: &Engine, peers: &mut [Peer; 2], scratch: &mut WorkerScratch) -> Result<()> {
    for _ in 0..REQUESTS_MAX {
        if input.is_empty() {
            break;
        }
        let peer = &mut peers[usize::from(input.ratio(1, 4)?)];
        match words::request(input)? {
            Request::Words(words) => peer.queue_request(&words),
            Request::Line(line) => peer.queue_inline(&line),
            Request::Raw(bytes) => peer.queue_raw(&bytes),
        }
        if input.ratio(1, 2)? {
            let piece = 1 + usize::from(input.arbitrary::<u8>()?);
            let sent_max = 1 + usize::from(input.arbitrary::<u8>()?) * 16;
            peer.send(piece, sent_max, node, scratch);
            peers.iter_mut().for_each(|peer| peer.take_inbox(scratch));
        }
    }
    peers.iter_mut().for_each(|peer| peer.send(usize::MAX, usize::MAX, node, scratch));
    peers.iter_mut().for_each(|peer| peer.take_inbox(scratch));
    Ok(())
}

/// A connection, with the client at its other end.
struct Peer {
    connection: Connection,
    decoder: Decoder,
    /// Bytes that have not been sent.
    unsent: Vec<u8>,
    requests: usize,
    replies: usize,
    /// Whether each request gets exactly one reply. This is not so after replies were turned off, or after
    /// invalid bytes.
    expects_one_reply_each: bool,
    /// Whether the connection was closed, or waits for a time.
    ended: bool,
}

impl Peer {
    fn new(node: &Engine) -> Peer {
        Peer {
            connection: Connection::new(node::session(node)),
            decoder: Decoder::default(),
            unsent: Vec::new(),
            requests: 0,
            replies: 0,
            expects_one_reply_each: true,
            ended: false,
        }
    }

    fn queue_request(&mut self, words: &[Vec<u8>]) {
        self.expects_one_reply_each &= !words::changes_reply_count(words);
        self.requests += 1;
        encode_request(words, &mut self.unsent);
    }

    fn queue_inline(&mut self, line: &[u8]) {
        self.expects_one_reply_each = false;
        self.unsent.extend_from_slice(line);
        self.unsent.extend_from_slice(b"\r\n");
    }

    fn queue_raw(&mut self, bytes: &[u8]) {
        self.expects_one_reply_each = false;
        self.unsent.extend_from_slice(bytes);
    }

    /// Sends the pending bytes in pieces, and reads at most `read_max` bytes of output at a time.
    fn send(&mut self, piece: usize, read_max: usize, node: &Engine, scratch: &mut WorkerScratch) {
        let unsent = std::mem::take(&mut self.unsent);
        for bytes in unsent.chunks(piece) {
            if self.has_ended() {
                return;
            }
            let mut pass = node.barrier.enter(0);
            self.connection.receive(bytes, node, scratch, &mut pass);
            drop(pass);
            self.read_output(read_max, scratch);
            while self.connection.next_action() == NextAction::Run {
                let mut pass = node.barrier.enter(0);
                self.connection.run(node, scratch, &mut pass);
                drop(pass);
                self.read_output(read_max, scratch);
            }
            self.connection.publish(node.clock.now_ms());
        }
    }

    fn has_ended(&mut self) -> bool {
        self.ended |= self.connection.next_action() != NextAction::Read || self.connection.session.client.is_killed();
        self.ended
    }

    /// Reads the connection's output, at most `read_max` bytes at a time.
    fn read_output(&mut self, read_max: usize, scratch: &mut WorkerScratch) {
        while !self.connection.output().is_empty() {
            let output = self.connection.output();
            let len = output.len().min(read_max);
            self.decoder.extend(&output[..len]);
            self.connection.sent(len, scratch);
        }
        while let Some(reply) = self.decoder.next().expect("replies are RESP") {
            check(&reply);
            self.replies += usize::from(!matches!(reply, Reply::Push(_)));
        }
        assert_eq!(self.decoder.buffered(), 0, "replies are never partial");
    }

    /// Reads messages that other connections have sent to this one.
    fn take_inbox(&mut self, scratch: &mut WorkerScratch) {
        if let Some(pushed) = self.connection.session.client.take_inbox() {
            self.expects_one_reply_each = false;
            self.connection.push(pushed);
            self.read_output(usize::MAX, scratch);
        }
    }

    fn check_count(&mut self) {
        if self.expects_one_reply_each && self.has_ended() {
            assert!(self.replies <= self.requests, "{} replies to {} requests", self.replies, self.requests);
        } else if self.expects_one_reply_each {
            assert_eq!(self.replies, self.requests, "replies to requests");
        }
    }
}

/// The server catches panics of handlers and replies with this error. The fuzzer would miss a panic if its hook
/// was replaced.
fn check(reply: &Reply) {
    if let Reply::Error(text) = reply {
        assert!(!text.starts_with(b"ERR internal error"), "a handler panicked");
    }
}
