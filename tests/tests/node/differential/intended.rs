//! Intended differences: Larder follows Redis 7.2, and the reference is 7.0.15.
//!
//! `compare.rs` handles differences due to randomness or time.

use crate::differential::words::Words;
use larder_client::resp::Reply;
use larder_tests::{matches, render};

/// An intended difference. The fields are patterns for [`matches`], with `call` in lower case.
struct IntendedDifference {
    call: &'static str,
    ours: &'static str,
    theirs: &'static str,
    /// Documentation only.
    _reason: &'static str,
}

const TOO_FEW_FOR_GETKEYS: &str = "ERR wrong number of arguments for 'command|getkeys*";
const TOO_MANY_FOR_KEYS: &str = "ERR Invalid number of arguments specified for command";
const TOO_MANY_FOR_ZRANK: &str = "ERR wrong number of arguments for 'zrank' command";
const TOO_MANY_FOR_ZREVRANK: &str = "ERR wrong number of arguments for 'zrevrank' command";

/// SORT's error if `errno` is already set when it starts.
const STALE_ERRNO: &str = "ERR One or more scores can't be converted into double*";
const STALE_ERRNO_IN_EXEC: &str = "[*ERR One or more scores can't be converted into double*";

/// A transaction wrote two keys that one client is blocked on.
const FIRST_OF_SEVERAL: &str = "since 7.2 the call is made again, and takes the first of its keys that holds something; before, \
                                the one that was fed first";

const INTENDED: &[IntendedDifference] = &[
    IntendedDifference {
        call: "command getkeys*",
        ours: "ERR *",
        theirs: TOO_FEW_FOR_GETKEYS,
        _reason: "one word was too few before 7.2, and is a command that may have no keys since",
    },
    IntendedDifference {
        call: "zrank * * *",
        ours: "ERR *",
        theirs: TOO_MANY_FOR_ZRANK,
        _reason: "since 7.2 the fourth word may be WITHSCORE, so another is an error of syntax, if the call gets so far",
    },
    IntendedDifference {
        call: "zrevrank * * *",
        ours: "ERR *",
        theirs: TOO_MANY_FOR_ZREVRANK,
        _reason: "as for ZRANK",
    },
    IntendedDifference {
        call: "bitcount *",
        ours: "ERR *",
        theirs: "0",
        _reason: "since 7.2 an invalid range is an error even if the key is missing",
    },
    IntendedDifference {
        call: "command getkeys* xread*",
        ours: "ERR Invalid arguments specified for command",
        theirs: "[*",
        _reason: "Larder finds STREAMS as the command does, past what options take; the reference takes the first such word",
    },
    IntendedDifference {
        call: "command getkeys*sync *",
        ours: "ERR Invalid command specified",
        theirs: "ERR The command has no key arguments",
        _reason: "SYNC and PSYNC come with replication",
    },
    IntendedDifference {
        call: "xsetid *",
        ours: "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
        theirs: "ERR The * specified in XSETID is smaller than the target stream *",
        _reason: "since 7.2 what was deleted is looked at first",
    },
    IntendedDifference {
        call: "lpos *",
        ours: "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        theirs: "*",
        _reason: "since 7.2 the least number, which has no opposite, is refused",
    },
    IntendedDifference {
        call: "command list filterby *",
        ours: "*",
        theirs: "[*]",
        _reason: "Larder has some commands of later versions",
    },
    IntendedDifference {
        call: "bitpos *",
        ours: "ERR *",
        theirs: "0",
        _reason: "as for BITCOUNT; looking for 0 without a key",
    },
    IntendedDifference {
        call: "bitpos *",
        ours: "ERR *",
        theirs: "-1",
        _reason: "as for BITCOUNT; looking for 1 without a key",
    },
    IntendedDifference {
        call: "b*",
        ours: "ERR timeout is out of range",
        theirs: "ERR timeout is negative",
        _reason: "since 7.2 a time is compared with the largest before it is cut to a whole number",
    },
    IntendedDifference {
        call: "xread*",
        ours: "ERR Unbalanced 'xread*",
        theirs: "ERR Unbalanced XREAD*",
        _reason: "since 7.2 the text names the command as it is called",
    },
    IntendedDifference {
        call: "xread *block *",
        ours: r#"[["*]]]], ["*"#,
        theirs: r#"[["*"#,
        _reason: "since 7.2 the call is made again, and brings what all of its streams have; before, one of them once",
    },
    IntendedDifference {
        call: "xreadgroup * block *",
        ours: "NOGROUP *",
        theirs: "UNBLOCKED *",
        _reason: "since 7.2 a blocked client gets NOGROUP when the stream is deleted",
    },
    IntendedDifference {
        call: "xreadgroup * block *",
        ours: "WRONGTYPE *",
        theirs: "UNBLOCKED *",
        _reason: "since 7.2 a blocked client gets WRONGTYPE when another type replaces the stream",
    },
    IntendedDifference {
        call: "xreadgroup * block *",
        ours: "NOGROUP No such key *",
        theirs: "NOGROUP the consumer group this client was blocked on no longer exists",
        _reason: "since 7.2 the command runs again when the group is destroyed, and returns its usual error",
    },
    IntendedDifference {
        call: "object encoding *",
        ours: "listpack",
        theirs: "quicklist",
        _reason: "since 7.2 a small list is one listpack",
    },
    IntendedDifference {
        call: "object encoding *",
        ours: "listpack",
        theirs: "hashtable",
        _reason: "since 7.2 a small set is one listpack; where all that is stored is compared, this holds for sets alone",
    },
    IntendedDifference {
        call: "object encoding *",
        ours: "listpack",
        theirs: "skiplist",
        _reason: "SORT makes the reference turn a small sorted set into a large one; Larder only reads it",
    },
    IntendedDifference {
        call: "object encoding *",
        ours: "int",
        theirs: "embstr",
        _reason: "what INCRBYFLOAT has left is digits to the reference; Larder sees the integer once the key is moved",
    },
];

/// Differences after which the servers' data diverges, which ends the script.
const DIVERGENCES: &[IntendedDifference] = &[
    IntendedDifference {
        call: "lrem *",
        ours: "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        theirs: "*",
        _reason: "since 7.2 the least number, which has no opposite, is refused",
    },
    IntendedDifference {
        call: "xsetid *",
        ours: "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
        theirs: "OK",
        _reason: "since 7.2 the id may not be below that of an entry that was deleted",
    },
    IntendedDifference {
        call: "b* *",
        ours: "WRONGTYPE *",
        theirs: "*",
        _reason: "since 7.2 a command blocked on several keys runs again when one of them is ready, and another may \
                  hold something else by then",
    },
    IntendedDifference { call: "blpop q* q* *", ours: "[*", theirs: "[*", _reason: FIRST_OF_SEVERAL },
    IntendedDifference { call: "brpop q* q* *", ours: "[*", theirs: "[*", _reason: FIRST_OF_SEVERAL },
    IntendedDifference { call: "bzpop* q* q* *", ours: "[*", theirs: "[*", _reason: FIRST_OF_SEVERAL },
    IntendedDifference { call: "blmpop * q* q* *", ours: "[*", theirs: "[*", _reason: FIRST_OF_SEVERAL },
    IntendedDifference { call: "bzmpop * q* q* *", ours: "[*", theirs: "[*", _reason: FIRST_OF_SEVERAL },
    IntendedDifference {
        call: "del q1 q2 qz1 qz2",
        ours: "*",
        theirs: "*",
        _reason: "what is left once a call has waited that the reference ends otherwise, as above",
    },
    IntendedDifference {
        call: "command getkeys* zrank *",
        ours: "[*",
        theirs: TOO_MANY_FOR_KEYS,
        _reason: "as for ZRANK itself",
    },
    IntendedDifference {
        call: "command getkeys* zrevrank *",
        ours: "[*",
        theirs: TOO_MANY_FOR_KEYS,
        _reason: "as for ZRANK itself",
    },
    IntendedDifference {
        call: "xread *block *",
        ours: "WRONGTYPE *",
        theirs: "*",
        _reason: "as for BLPOP and its like",
    },
    IntendedDifference {
        call: "xread * qx1 qx2 *",
        ours: "(it was served)",
        theirs: "(still blocked)",
        _reason: "as for BLPOP and its like: the stream that became ready has nothing new",
    },
    IntendedDifference {
        call: "sort*",
        ours: "*",
        theirs: STALE_ERRNO,
        _reason: "the reference takes a failure left by an earlier call",
    },
    IntendedDifference { call: "exec", ours: "[*", theirs: STALE_ERRNO_IN_EXEC, _reason: "as for SORT alone" },
];

/// Encodings of values of a type that Larder names otherwise.
const ENCODINGS: &[(&str, &str, &str)] = &[
    ("string", "int", "embstr"),
    ("list", "listpack", "quicklist"),
    ("set", "listpack", "hashtable"),
    // The encoding of a set of strings after DUMP and RESTORE.
    ("set", "listpack", "intset"),
    ("zset", "listpack", "skiplist"),
];

/// Whether a command's arity differs from the reference's. In a transaction, one server queues it and the other aborts.
pub fn has_other_arity(words: &Words) -> bool {
    const REFUSALS: [&str; 3] = [TOO_FEW_FOR_GETKEYS, TOO_MANY_FOR_ZRANK, TOO_MANY_FOR_ZREVRANK];
    let call = call(words);
    INTENDED.iter().any(|row| REFUSALS.contains(&row.theirs) && matches(row.call, &call))
}

/// Whether the two replies to a call are in the list.
pub fn is_intended(words: &Words, ours: &Reply, theirs: &Reply) -> bool {
    let (call, ours, theirs) = (call(words), render(ours), render(theirs));
    INTENDED.iter().any(|row| matches(row.call, &call) && matches(row.ours, &ours) && matches(row.theirs, &theirs))
}

/// Whether these rendered replies are an intended divergence.
pub fn is_intended_divergence(words: &Words, ours: &str, theirs: &str) -> bool {
    let call = call(words);
    DIVERGENCES.iter().any(|row| matches(row.call, &call) && matches(row.ours, ours) && matches(row.theirs, theirs))
}

/// A request as one line, in lower case.
fn call(words: &Words) -> String {
    let words: Vec<String> = words.iter().map(|word| word.to_ascii_lowercase().escape_ascii().to_string()).collect();
    words.join(" ")
}

/// Whether two encodings of values of one type are the same, or are meant to differ.
pub fn is_same_encoding(kind: &str, ours: &str, theirs: &str) -> bool {
    ours == theirs || ENCODINGS.contains(&(kind, ours, theirs))
}

/// Fields of XINFO's replies that are new in 7.2.
pub const NEW_FIELDS: &[&[u8]] = &[b"inactive", b"active-time"];

/// Whether the texts of two errors differ only because the reference ends a word that it quotes at a NUL byte. Larder shows
/// all of it, by design.
pub fn is_cut(ours: &Reply, theirs: &Reply) -> bool {
    let (Reply::Error(ours), Reply::Error(theirs)) = (ours, theirs) else { return false };
    let nul = ours.iter().position(|byte| *byte == 0);
    nul.is_some_and(|nul| theirs.starts_with(&ours[..nul]))
}
