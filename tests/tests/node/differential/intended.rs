//! Intended differences from Redis 8.8, and how often a run has met each.
//!
//! `compare.rs` handles differences due to randomness or time. `script.rs` avoids calls that the reference gets wrong.

use crate::differential::words::Words;
use larder_client::resp::Reply;
use larder_tests::{matches, render};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// An intended difference. The fields are patterns for [`matches`], with `call` in lower case.
struct IntendedDifference {
    call: &'static str,
    ours: &'static str,
    theirs: &'static str,
    reason: &'static str,
}

const INTENDED: &[IntendedDifference] = &[
    IntendedDifference {
        call: "command getkeysandflags set * if*",
        ours: "*access*",
        theirs: "*update*",
        reason: "a comparison reveals the value, so in Larder it needs the permission to read",
    },
    IntendedDifference {
        call: "sort * store store *",
        ours: "CROSSSLOT*",
        theirs: "ERR *",
        reason: "Larder routes by a destination that is named STORE; the reference takes the word after it",
    },
];

/// SORT's error if `errno` is already set when it starts.
const STALE_ERRNO: &str = "ERR One or more scores can't be converted into double*";
const STALE_ERRNO_IN_EXEC: &str = "[*ERR One or more scores can't be converted into double*";
const TAKES_STALE_ERRNO: &str = "the reference's SORT takes a failure left by an earlier call";

/// Differences after which the servers' data diverges, which ends the script.
const DIVERGENCES: &[IntendedDifference] = &[
    IntendedDifference { call: "sort*", ours: "*", theirs: STALE_ERRNO, reason: TAKES_STALE_ERRNO },
    IntendedDifference { call: "exec sort*", ours: "*", theirs: STALE_ERRNO, reason: TAKES_STALE_ERRNO },
    IntendedDifference { call: "exec", ours: "[*", theirs: STALE_ERRNO_IN_EXEC, reason: TAKES_STALE_ERRNO },
    IntendedDifference {
        call: "exec sort*",
        ours: "ERR * option of SORT denied in Cluster mode *",
        theirs: "*",
        reason: "on forward-port, a pattern of SORT may name keys of other shards",
    },
    IntendedDifference {
        call: "xread *block *",
        ours: "*",
        theirs: "WRONGTYPE *",
        reason: "on forward-port, the shard that wakes a reader does not see what has become of the others' keys",
    },
    IntendedDifference {
        call: "exec eval* \\#!lua*",
        ours: "*",
        theirs: "ERR Script attempted to access keys that do not hash to the same slot*",
        reason: "a script stays in the slot of the first key that it uses; the reference takes the transaction's slot",
    },
];

/// Encodings that count as equal: the type, their names, and the reason. The encoding depends on a value's history, so
/// after one difference any of the names may meet.
const ENCODINGS: &[(&str, &[&str], &str)] = &[
    ("string", &["embstr", "raw"], "the reference's limit for embstr depends on the key and the size of a cache line"),
    ("string", &["int", "embstr", "raw"], "Larder sees the integer that INCRBYFLOAT has left once the key is moved"),
    ("hash", &["listpack", "listpackex"], "the reference makes room for expiries even if a command sets none"),
    ("list", &["listpack", "quicklist"], "the reference converts a list by the number of its nodes, not its length"),
    ("set", &["intset", "listpack", "hashtable"], "RESTORE and SINTERSTORE choose the encoding of integers otherwise"),
    ("zset", &["listpack", "skiplist"], "SORT makes the reference convert a small sorted set; Larder only reads it"),
];

/// See [`is_cut`].
const CUT: &str = "the reference ends a word in an error at a NUL byte; Larder shows all of it";

/// For `are_equivalent_replies` in `compare.rs`.
pub const DIGITS: &str = "the reference does not always find the shortest digits of a floating-point number";

thread_local! {
    /// The replies that have differed, by reason.
    static COUNTS: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
}

/// Counts a reply that differs for a reason, if there is one. Returns whether there is.
pub fn count(reason: Option<&'static str>) -> bool {
    if let Some(reason) = reason {
        COUNTS.with_borrow_mut(|counts| *counts.entry(reason).or_default() += 1);
    }
    reason.is_some()
}

/// Prints the share of `commands` whose replies have differed as intended, and each reason.
pub fn print_share(commands: u64) {
    let counts = COUNTS.take();
    let total: u64 = counts.values().sum();
    eprintln!(
        "{total} of {commands} commands differ, all as intended: {:.3} %",
        100.0 * total as f64 / commands as f64
    );
    counts.iter().for_each(|(reason, count)| eprintln!("{count:>6}  {reason}"));
}

/// Whether two different replies to a call are meant to differ. If so, they are counted.
pub fn is_intended(words: &Words, ours: &Reply, theirs: &Reply) -> bool {
    if is_cut(ours, theirs) {
        return count(Some(CUT));
    }
    let (call, ours, theirs) = (call(words), render(ours), render(theirs));
    if ours.starts_with("MOVED ") {
        // Each cluster has its own ports.
        return ours.split(':').next() == theirs.split(':').next();
    }
    if call.starts_with("object encoding ") {
        let row = ENCODINGS.iter().find(|(_, names, _)| has_both(names, &ours, &theirs));
        return count(row.map(|(_, _, reason)| *reason));
    }
    count(reason(INTENDED, &call, &ours, &theirs))
}

/// Whether these rendered replies are an intended divergence. If so, they are counted.
pub fn is_intended_divergence(words: &Words, ours: &str, theirs: &str) -> bool {
    count(reason(DIVERGENCES, &call(words), ours, theirs))
}

fn reason(rows: &[IntendedDifference], call: &str, ours: &str, theirs: &str) -> Option<&'static str> {
    let row = rows.iter().find(|row| matches(row.call, call) && matches(row.ours, ours) && matches(row.theirs, theirs));
    row.map(|row| row.reason)
}

/// A request as one line, in lower case.
fn call(words: &Words) -> String {
    let words: Vec<String> = words.iter().map(|word| word.to_ascii_lowercase().escape_ascii().to_string()).collect();
    words.join(" ")
}

/// Whether two encodings of values of one type are the same, or are meant to differ.
pub fn is_same_encoding(kind: &str, ours: &str, theirs: &str) -> bool {
    ours == theirs || ENCODINGS.iter().any(|(of, names, _)| *of == kind && has_both(names, ours, theirs))
}

fn has_both(names: &[&str], ours: &str, theirs: &str) -> bool {
    names.contains(&ours) && names.contains(&theirs)
}

/// Whether the texts of two errors differ only because the reference ends a word that it quotes at a NUL byte.
fn is_cut(ours: &Reply, theirs: &Reply) -> bool {
    let (Reply::Error(ours), Reply::Error(theirs)) = (ours, theirs) else { return false };
    let nul = ours.iter().position(|byte| *byte == 0);
    nul.is_some_and(|nul| theirs.starts_with(&ours[..nul]))
}
