//! The slow log: the latest commands that took longer than a threshold. The logs of large requests and replies are of
//! the same type.

use parking_lot::Mutex;
use std::collections::VecDeque;

/// How much a log keeps.
#[derive(Clone, Copy)]
pub struct SlowLogLimits {
    pub entries: usize,
    /// The arguments of an entry, including the command's name and a note on those that are left out. At least 2.
    pub args: usize,
    pub arg_bytes: usize,
}

/// A slow command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowLogEntry {
    /// Increases from 0, and is unique until the node restarts.
    pub id: u64,
    /// The Unix time in seconds.
    pub time_s: u64,
    /// Microseconds, or bytes in the logs of large requests and replies.
    pub amount: u64,
    /// The command name and its arguments, shortened like in Redis.
    pub args: Vec<Vec<u8>>,
    pub address: String,
    pub client: Vec<u8>,
}

#[derive(Default)]
pub struct SlowLog(Mutex<SlowLogEntries>);

#[derive(Default)]
struct SlowLogEntries {
    next_id: u64,
    /// The newest entry comes first.
    entries: VecDeque<SlowLogEntry>,
}

impl SlowLog {
    /// Adds a command, and removes the oldest entries beyond the limit.
    pub fn add<'a>(
        &self,
        limits: SlowLogLimits,
        time_s: u64,
        amount: u64,
        words: impl ExactSizeIterator<Item = &'a [u8]>,
        address: String,
        client: Vec<u8>,
    ) {
        let mut log = self.0.lock();
        let entry = SlowLogEntry { id: log.next_id, time_s, amount, args: shorten(words, limits), address, client };
        log.next_id += 1;
        log.entries.push_front(entry);
        log.entries.truncate(limits.entries);
    }

    /// The newest entries, up to `count`.
    pub fn newest(&self, count: usize) -> Vec<SlowLogEntry> {
        self.0.lock().entries.iter().take(count).cloned().collect()
    }

    pub fn len(&self) -> usize {
        self.0.lock().entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn clear(&self) {
        self.0.lock().entries.clear();
    }
}

fn shorten<'a>(words: impl ExactSizeIterator<Item = &'a [u8]>, limits: SlowLogLimits) -> Vec<Vec<u8>> {
    let count = words.len();
    let kept = if count > limits.args { limits.args - 1 } else { count };
    let mut short: Vec<Vec<u8>> = words.take(kept).map(|word| shorten_arg(word, limits.arg_bytes)).collect();
    if count > kept {
        short.push(format!("... ({} more arguments)", count - kept).into_bytes());
    }
    short
}

fn shorten_arg(word: &[u8], bytes_max: usize) -> Vec<u8> {
    if word.len() <= bytes_max {
        return word.to_vec();
    }
    let mut short = word[..bytes_max].to_vec();
    short.extend_from_slice(format!("... ({} more bytes)", word.len() - bytes_max).as_bytes());
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(log: &SlowLog, words: &[&[u8]]) {
        let limits = SlowLogLimits { entries: 3, args: 32, arg_bytes: 128 };
        log.add(limits, 1, 20_000, words.iter().copied(), "127.0.0.1:1".into(), Vec::new());
    }

    #[test]
    fn the_newest_come_first_and_the_oldest_are_removed() {
        let log = SlowLog::default();
        for word in [b"A", b"B", b"C", b"D"] {
            add(&log, &[word]);
        }
        let ids: Vec<u64> = log.newest(10).iter().map(|entry| entry.id).collect();
        assert_eq!(ids, [3, 2, 1]);
        log.clear();
        add(&log, &[b"E"]);
        assert_eq!(log.newest(1)[0].id, 4);
    }

    #[test]
    fn long_commands_are_shortened() {
        let log = SlowLog::default();
        let long = [b'x'; 130];
        let words: Vec<&[u8]> = std::iter::repeat_n(&long[..], 40).collect();
        add(&log, &words);
        let entry = &log.newest(1)[0];
        assert_eq!(entry.args.len(), 32);
        assert!(entry.args[0].ends_with(b"... (2 more bytes)"));
        assert_eq!(entry.args[31], b"... (9 more arguments)");
    }
}
