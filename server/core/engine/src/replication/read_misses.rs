//! The misses that a replica reports to its primary, where the client will store what it has loaded.
//!
//! Each is a pair `MISS DB:KEY` at the end of a `REPLCONF ACK`, which other servers ignore.

use larder_base::number::parse_i64;
use parking_lot::Mutex;
use std::task::{Context, Poll, Waker};

/// Further misses are dropped while this many bytes are unsent, so that they do not delay acknowledgements.
const UNSENT_BYTES_MAX: usize = 16 << 10;

#[derive(Default)]
pub struct ReadMisses(Mutex<UnsentMisses>);

#[derive(Default)]
struct UnsentMisses {
    words: Vec<Vec<u8>>,
    bytes: usize,
    sender: Option<Waker>,
}

impl ReadMisses {
    pub const OPTION: &[u8] = b"MISS";

    /// Queues a miss, if there is room.
    pub fn report(&self, db: usize, key: &[u8]) {
        let word = [db.to_string().as_bytes(), key].join(&b':');
        let mut unsent = self.0.lock();
        if unsent.bytes + word.len() <= UNSENT_BYTES_MAX {
            unsent.bytes += word.len();
            unsent.words.push(word);
            if let Some(sender) = unsent.sender.take() {
                sender.wake();
            }
        }
    }

    /// Ready while there is something to take.
    pub fn poll_unsent(&self, context: &Context<'_>) -> Poll<()> {
        let mut unsent = self.0.lock();
        unsent.sender = Some(context.waker().clone());
        if unsent.words.is_empty() { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Removes the queued misses, and returns one word for each.
    pub fn take(&self) -> Vec<Vec<u8>> {
        let mut unsent = self.0.lock();
        unsent.bytes = 0;
        std::mem::take(&mut unsent.words)
    }

    /// The database and key in such a word.
    pub fn parse(word: &[u8]) -> Option<(usize, &[u8])> {
        let colon = word.iter().position(|byte| *byte == b':')?;
        Some((usize::try_from(parse_i64(&word[..colon])?).ok()?, &word[colon + 1..]))
    }
}
