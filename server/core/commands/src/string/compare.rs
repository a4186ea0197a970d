//! Comparing a value with the one a client expects: the conditions of SET and DELEX, DELIFEQ, and DIGEST.
//!
//! Redis has these commands since 8.4. DELIFEQ and the original IFEQ come from Valkey.

use super::*;
use larder_base::digest;
use larder_engine::key_args::has_token;

/// A condition on a value: equal to something, or not equal.
#[derive(Clone, Copy)]
pub(super) struct Comparison<'a> {
    is_equal: bool,
    with: CompareBy,
    /// A value, or the text of a digest. It is parsed only after a string was found, as in Redis.
    expected: &'a [u8],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CompareBy {
    Value,
    Digest,
}

/// The option names of comparisons.
const COMPARISONS: [(&str, bool, CompareBy); 4] = [
    ("IFEQ", true, CompareBy::Value),
    ("IFNE", false, CompareBy::Value),
    ("IFDEQ", true, CompareBy::Digest),
    ("IFDNE", false, CompareBy::Digest),
];

impl<'a> Comparison<'a> {
    /// Parses a comparison from the next two arguments, if they are one.
    ///
    /// # Errors
    ///
    /// [`ErrorReply::Syntax`] if the operand is missing.
    pub(super) fn parse_next(args: &mut Args<'a>) -> Result<Option<Comparison<'a>>, ErrorReply> {
        let Some((_, is_equal, with)) = COMPARISONS.into_iter().find(|(token, ..)| args.take(token)) else {
            return Ok(None);
        };
        Ok(Some(Comparison { is_equal, with, expected: args.word()? }))
    }

    fn value(expected: &'a [u8]) -> Comparison<'a> {
        Comparison { is_equal: true, with: CompareBy::Value, expected }
    }

    /// Whether both are the same option, whatever their operands.
    pub(super) fn is_same_option(self, other: Comparison<'_>) -> bool {
        self.is_equal == other.is_equal && self.with == other.with
    }

    /// Whether the condition requires equality. Such a condition never holds for a missing key.
    pub(super) fn expects_equality(self) -> bool {
        self.is_equal
    }

    /// Whether a value meets the condition.
    ///
    /// # Errors
    ///
    /// If a digest has the wrong length. One with other characters than hexadecimal digits equals no value.
    pub(super) fn holds(self, value: ValueRef<'_>) -> Result<bool, ErrorReply> {
        let is_same = match self.with {
            CompareBy::Value => value_equals(value, self.expected),
            CompareBy::Digest if self.expected.len() != digest::DIGITS => return Err(NOT_A_DIGEST),
            CompareBy::Digest => digest::parse(self.expected) == Some(digest_of(value)),
        };
        Ok(is_same == self.is_equal)
    }
}

const NOT_A_DIGEST: ErrorReply = ErrorReply::text("ERR must be exactly 16 hexadecimal characters");

/// Whether a string equals `expected`.
fn value_equals(value: ValueRef<'_>, expected: &[u8]) -> bool {
    if value.len() != expected.len() {
        return false;
    }
    let mut rest = expected;
    value_slices(value, &mut ValueBuffer::default()).all(|part| {
        let (own, others) = rest.split_at(part.len());
        rest = others;
        own == part
    })
}

/// The XXH3 digest of a string.
pub fn digest_of(value: ValueRef<'_>) -> u64 {
    match value {
        ValueRef::Bytes(bytes) => digest::of(bytes),
        value => digest::of_parts(value_slices(value, &mut ValueBuffer::default())),
    }
}

pub const DIGEST: Command = Command {
    name: "DIGEST",
    run: digest,
    summary: "Returns the digest of a value: its 64-bit XXH3 hash as 16 hexadecimal digits.",
    complexity: "O(N) for a value of N bytes",
    since: "8.4.0",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY.union(Flags::FAST),
    ..STRING
};

fn digest(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    match read(&mut cx.store, key)? {
        Some(entry) => cx.reply.bulk(&digest::text(digest_of(entry.value()))),
        None => {
            cx.event_miss(key);
            cx.reply.null();
        }
    }
    REPLIED
}

pub const DELEX: Command = Command {
    name: "DELEX",
    run: delex,
    summary: "Deletes a key if its value, or the digest of its value, meets a condition.",
    complexity: "O(1) for a value to compare with, O(N) for the digest of a value of N bytes",
    since: "8.4.0",
    args: &[
        key("key", KeyAccess::Delete),
        one_of(
            "condition",
            &[
                text("ifeq-value").after("IFEQ"),
                text("ifne-value").after("IFNE"),
                text("ifdeq-digest").after("IFDEQ"),
                text("ifdne-digest").after("IFDNE"),
            ],
        )
        .optional(),
    ],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::ByOptions {
        matches: |options| has_token(options, &["IFEQ", "IFNE", "IFDEQ", "IFDNE"]),
        with: &["RW", "delete"],
        without: &["RM", "delete"],
    },
    ..STRING
};

fn delex(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    if !matches!(args.len(), 0 | 2) {
        return Err(ErrorReply::Arity(cx.name().into()));
    }
    if args.is_empty() {
        writes::admit(cx, Intent::Operation(key, KeyOperation::Delete))?;
    }
    let is_deleted = match cx.store.peek(key) {
        Some(_) if args.is_empty() => true,
        Some(entry) => {
            let entry = require_string(entry)
                .map_err(|_| ErrorReply::text("ERR Key should be of string type if conditions are specified"))?;
            let unknown = ErrorReply::text("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
            Comparison::parse_next(args)?.ok_or(unknown)?.holds(entry.value())?
        }
        // Redis parses the condition only if the key exists.
        None => false,
    };
    delete_if(cx, key, is_deleted)
}

pub const DELIFEQ: Command = Command {
    name: "DELIFEQ",
    run: delifeq,
    summary: "Deletes a key if it has the given value.",
    // From Valkey.
    since: "9.0.0",
    args: &[key("key", KeyAccess::Delete), text("value")],
    flags: Flags::WRITE,
    spec_flags: KeySpecFlags::Flags(&["RM", "access", "delete"]),
    ..STRING
};

fn delifeq(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let expected = Comparison::value(args.word()?);
    let is_deleted = match peek(&mut cx.store, key)? {
        Some(entry) => expected.holds(entry.value())?,
        None => false,
    };
    delete_if(cx, key, is_deleted)
}

/// Deletes an existing key if `is_deleted` is set, and replies with the number of deleted keys.
fn delete_if(cx: &mut Ctx<'_>, key: Key<'_>, is_deleted: bool) -> Outcome {
    if is_deleted {
        cx.store.remove(key);
        cx.event(EventClass::Generic, "del", key.bytes);
        cx.replicate(&[b"DEL", key.bytes]);
    } else {
        // Whether or not the condition holds for a stale value, no client relies on keeping it.
        cache::remove_stale(cx, key);
    }
    cx.reply.int(i64::from(is_deleted));
    REPLIED
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
    const NOT_A_DIGEST: &str = "-ERR must be exactly 16 hexadecimal characters";
    /// The digest of `hello`.
    const HELLO: &str = "9555e8555c62dcfd";

    #[test]
    fn digests_are_sixteen_digits() {
        let mut client = TestClient::new();
        client.check("SET k \"Hello world\"", "+OK");
        client.check("DIGEST k", "$16 b6acb9d84a38ff74");
        client.check(
            "SET k v8lf0c11xh8ymlqztfd3eeq16kfn4sspw7fqmnuuq3k3t75em5wdizgcdw7uc26nnf961u2jkfzkjytls2kwlj7626sd",
            "+OK",
        );
        client.check("DIGEST k", "$16 00006c38adf31777");
        client.check("DIGEST none", "$-1");
        client.check("HSET h f v", ":1");
        client.check("DIGEST h", WRONG_TYPE);
        client.check("DIGEST", "-ERR wrong number of arguments for 'digest' command");
        client.check("DIGEST k l", "-ERR wrong number of arguments for 'digest' command");
        client.set_protocol(3);
        client.check("DIGEST none", "_");
    }

    #[test]
    fn the_digest_does_not_depend_on_the_encoding() {
        let mut client = TestClient::new();
        client.check("SET n 12345", "+OK");
        client.check("SET t 123456", "+OK");
        client.check("SETRANGE t 5 \"\"", ":6");
        client.check("APPEND s 12345", ":5");
        client.check("APPEND s x", ":6");
        client.check("SETRANGE s 5 6", ":6");
        assert_eq!(client.run("DIGEST t"), client.run("DIGEST s"));
        let long: Vec<u8> = (0..50_000).map(|at| (at / 3 % 251) as u8).collect();
        client.call(&[b"SET", b"pieces", &long]);
        client.call(&[b"SET", b"buffer", &long]);
        client.check("SETRANGE buffer 0 \"\\x00\"", ":50000");
        assert_eq!(client.run("DIGEST pieces"), client.run("DIGEST buffer"));
        assert_eq!(client.call(&[b"SET", b"pieces", b"1", b"IFEQ", &long[1..]]), b"$-1\r\n");
        assert_eq!(client.call(&[b"SET", b"pieces", b"1", b"IFEQ", &long]), b"+OK\r\n");
        assert_eq!(client.call(&[b"DELEX", b"buffer", b"IFNE", &long]), b":0\r\n");
        assert_eq!(client.call(&[b"DELIFEQ", b"buffer", &long]), b":1\r\n");
    }

    #[test]
    fn set_compares_with_a_value() {
        let mut client = TestClient::new().stopped();
        client.check("SET k new IFEQ old", "$-1");
        client.check("EXISTS k", ":0");
        client.check("SET k one IFNE x", "+OK");
        client.check("SET k two IFNE one", "$-1");
        client.check("SET k two ifeq one", "+OK");
        client.check("SET k three IFEQ one GET", "$3 two");
        client.check("SET k three IFEQ two GET EX 100", "$3 two");
        client.check("TTL k", ":100");
        client.check("SET k 12345 KEEPTTL IFEQ three", "+OK");
        client.check("TTL k", ":100");
        client.check("SET k \"\" IFEQ 12345", "+OK");
        client.check("SET k x IFNE \"\"", "$-1");
        client.check("SET k x IFEQ \"\"", "+OK");
        client.check("SET none x IFEQ y GET", "$-1");
        client.check("SET none x IFNE y GET", "$-1");
        client.check("GET none", "$1 x");
    }

    #[test]
    fn set_compares_with_a_digest() {
        let mut client = TestClient::new();
        client.check(&format!("SET k x IFDEQ {HELLO}"), "$-1");
        client.check("EXISTS k", ":0");
        client.check(&format!("SET k hello IFDNE {HELLO}"), "+OK");
        client.check(&format!("SET k x IFDNE {HELLO}"), "$-1");
        client.check(&format!("SET k x IFDEQ {}", HELLO.to_uppercase()), "+OK");
        client.check(&format!("SET k y IFDEQ {HELLO} GET"), "$1 x");
        client.check(&format!("SET k y IFDNE {HELLO} GET"), "$1 x");
        client.check("GET k", "$1 y");
        for wrong in ["\"\"", "555e8555c62dcfd", "09555e8555c62dcfd"] {
            client.check(&format!("SET k z IFDEQ {wrong}"), NOT_A_DIGEST);
            client.check(&format!("SET k z GET IFDNE {wrong}"), NOT_A_DIGEST);
            client.check(&format!("DELEX k IFDEQ {wrong}"), NOT_A_DIGEST);
            client.check(&format!("DELEX k IFDNE {wrong}"), NOT_A_DIGEST);
        }
        client.check("SET k z IFDEQ zzzzzzzzzzzzzzzz", "$-1");
        client.check("DELEX k IFDEQ zzzzzzzzzzzzzzzz", ":0");
        client.check("SET k y IFDNE zzzzzzzzzzzzzzzz", "+OK");
        client.check("GET k", "$1 y");
        client.check("SET none z IFDEQ 1234", "$-1");
        client.check("SET none z IFDNE 1234", "+OK");
    }

    #[test]
    fn conditions_of_set_exclude_each_other() {
        let mut client = TestClient::new();
        let tails = "IFEQ|IFDNE|NX IFEQ a|IFEQ a XX NX|XX IFNE a|IFEQ a IFNE b|IFEQ a XX IFEQ a|IFDEQ a IFEQ b|\
                     IFEQ a b|GET IFNE";
        for tail in tails.split('|') {
            client.check(&format!("SET k v {tail}"), "-ERR syntax error");
        }
        client.check("EXISTS k", ":0");
        for name in ["MSETEX 1 k v IFEQ a", "GETEX k IFEQ a"] {
            client.check(name, "-ERR syntax error");
        }
    }

    #[test]
    fn a_comparison_may_be_repeated_or_followed_by_nx_or_xx() {
        let mut client = TestClient::new();
        for (line, reply) in [
            ("SET k a IFNE b XX", "$-1"),
            ("SET k a IFEQ b NX", "$-1"),
            ("SET k a IFNE b NX", "+OK"),
            ("SET k b IFEQ a NX", "$-1"),
            ("SET k b IFDNE short NX", "$-1"),
            ("SET k b IFEQ a XX", "+OK"),
            ("SET k c IFEQ a XX", "$-1"),
            ("SET k c IFEQ x IFEQ b", "+OK"),
        ] {
            client.check(line, reply);
        }
    }

    #[test]
    fn other_types_cannot_be_compared() {
        let mut client = TestClient::new();
        client.check("HSET h f v", ":1");
        for token in ["IFEQ", "IFNE", "IFDEQ", "IFDNE"] {
            client.check(&format!("SET h v {token} x"), WRONG_TYPE);
            client.check(&format!("SET h v {token} x GET"), WRONG_TYPE);
            client
                .check(&format!("DELEX h {token} x"), "-ERR Key should be of string type if conditions are specified");
        }
        client.check("DELIFEQ h x", WRONG_TYPE);
        client.check("HLEN h", ":1");
        client.check("DELEX h", ":1");
        client.check("EXISTS h", ":0");
    }

    #[test]
    fn delex_deletes_a_key_that_meets_the_condition() {
        let mut client = TestClient::new();
        client.check("DELEX none", ":0");
        client.check("DELEX none IFNE x", ":0");
        client.check("DELEX none IFDNE x", ":0");
        client.check("DELEX none FOO x", ":0");
        for (value, condition) in [
            ("hello", "".to_owned()),
            ("hello", "IFEQ hello".to_owned()),
            ("hello", "ifne world".to_owned()),
            ("-999", "IFEQ -999".to_owned()),
            ("hello", format!("IFDEQ {HELLO}")),
            ("world", format!("IFDNE {HELLO}")),
        ] {
            client.check(&format!("SET k {value}"), "+OK");
            client.check(&format!("DELEX k {condition}"), ":1");
            client.check("EXISTS k", ":0");
        }
        client.check("SET k hello", "+OK");
        for condition in ["IFEQ world", "IFNE hello", &format!("IFDNE {HELLO}"), "IFDEQ 0000000000000000"] {
            client.check(&format!("DELEX k {condition}"), ":0");
        }
        for condition in ["INVALID hello", "IF hello", "EQ hello", "NX hello"] {
            let invalid = "-ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE";
            client.check(&format!("DELEX k {condition}"), invalid);
        }
        for words in ["k IFEQ", "k IFEQ a b", "none IFEQ", ""] {
            client.check(&format!("DELEX {words}"), "-ERR wrong number of arguments for 'delex' command");
        }
        client.check("GET k", "$5 hello");
    }

    #[test]
    fn delifeq_deletes_an_equal_value() {
        let mut client = TestClient::new();
        client.check("DELIFEQ k token", ":0");
        client.check("SET k token", "+OK");
        client.check("DELIFEQ k Token", ":0");
        client.check("DELIFEQ k token", ":1");
        client.check("EXISTS k", ":0");
        client.check("SET k 7", "+OK");
        client.check("DELIFEQ k 07", ":0");
        client.check("DELIFEQ k 7", ":1");
        client.check("DELIFEQ k", "-ERR wrong number of arguments for 'delifeq' command");
    }

    #[test]
    fn commands_publish_keyspace_events() {
        let mut client = TestClient::new();
        client.check("COMMAND GETKEYSANDFLAGS DELEX k", "*1 *2 $1 k *2 +RM +delete");
        client.check("COMMAND GETKEYSANDFLAGS DELEX k IFEQ v", "*1 *2 $1 k *2 +RW +delete");
        client.check("COMMAND GETKEYSANDFLAGS SET k v IFNE w", "*1 *2 $1 k *3 +RW +access +update");
        client.check("COMMAND GETKEYSANDFLAGS SET k v NX", "*1 *2 $1 k *2 +OW +update");
        client.check("COMMAND GETKEYS MSETEX 2 a 1 b 2 KEEPTTL", "*2 $1 a $1 b");
    }
}
