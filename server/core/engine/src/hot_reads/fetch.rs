//! Fetching the value of a hot key from its primary, for all clients that wait for it.

use super::HotReads;
use crate::peer_reply::{NodeRequest, PeerResult, ReplyHandle};
use larder_replication::command_encoding::push_command;
use larder_store::LongString;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};

/// A request for the value of a key.
pub struct CopyFetch {
    hot_reads: Weak<HotReads>,
    pub(super) db: usize,
    pub(super) key: Box<[u8]>,
    pub(super) slot: u16,
    /// When it was created, which is before the primary reads the value.
    pub(super) sent_us: u64,
    /// The reads that copies have answered since the fetch before.
    reads: u64,
    state: Mutex<FetchState>,
}

enum FetchState {
    Waiting(Vec<Arc<ReplyHandle>>),
    Done(PeerResult),
}

impl CopyFetch {
    pub(super) fn new(
        hot_reads: &Arc<HotReads>,
        (db, key, slot): (usize, &[u8], u16),
        reads: u64,
        sent_us: u64,
    ) -> Arc<CopyFetch> {
        let state = Mutex::new(FetchState::Waiting(Vec::new()));
        Arc::new(CopyFetch { hot_reads: Arc::downgrade(hot_reads), db, key: key.into(), slot, sent_us, reads, state })
    }

    /// The command to send to the primary.
    pub fn request(&self) -> Arc<[u8]> {
        let mut request = Vec::new();
        let reads = self.reads.to_string();
        push_command(&mut request, [&b"CLUSTER"[..], b"COPY", &self.key, reads.as_bytes()].into_iter());
        request.into()
    }

    /// Passes the result to a client's read, as soon as there is one. If there is no value to copy, the read has to be
    /// forwarded.
    pub fn pass_result_to(&self, reply: Arc<ReplyHandle>) {
        let mut state = self.state.lock();
        let result = match &mut *state {
            FetchState::Waiting(waiting) => return waiting.push(reply),
            FetchState::Done(result) => result.clone(),
        };
        drop(state);
        reply.complete(result);
    }
}

impl NodeRequest for CopyFetch {
    fn complete(&self, result: PeerResult) {
        let parsed = if let PeerResult::Reply(reply) = &result { parse(reply) } else { None };
        let found = parsed.and_then(|(encoded, fresh_ms)| Some((decode(encoded)?, fresh_ms)));
        let for_reads = match (parsed, &result) {
            (Some((encoded, _)), _) => PeerResult::Reply(encoded.to_vec()),
            (None, PeerResult::NotRun(reason)) => PeerResult::NotRun(reason.clone()),
            (None, _) => PeerResult::NotRun(Vec::new()),
        };
        if let Some(hot_reads) = self.hot_reads.upgrade() {
            hot_reads.store(self, found);
        }
        let before = std::mem::replace(&mut *self.state.lock(), FetchState::Done(for_reads.clone()));
        if let FetchState::Waiting(waiting) = before {
            waiting.iter().for_each(|reply| reply.complete(for_reads.clone()));
        }
    }
}

/// Splits the reply to `CLUSTER COPY` into the encoded value and the milliseconds for which it is fresh.
fn parse(reply: &[u8]) -> Option<(&[u8], u64)> {
    let rest = reply.strip_prefix(b"*2\r\n:")?;
    let end = rest.iter().position(|byte| *byte == b'\r')?;
    let fresh_ms = std::str::from_utf8(&rest[..end]).ok()?.parse().ok()?;
    let value = rest.get(end + 2..).filter(|value| value.starts_with(b"$") && !value.starts_with(b"$-"))?;
    Some((value, fresh_ms))
}

/// The content of a bulk string.
fn decode(encoded: &[u8]) -> Option<LongString> {
    let start = encoded.iter().position(|byte| *byte == b'\n')? + 1;
    Some(encoded[start..].strip_suffix(b"\r\n")?.to_vec().into())
}
