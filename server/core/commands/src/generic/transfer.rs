//! Moving and copying values between keys: `RENAME`, `RENAMENX`, `COPY` and `MOVE`.

use crate::key_type::ReplacedValue;
use crate::*;
use larder_engine::row::{FanOut, TransferKind};
use larder_operations::databases;
use larder_operations::key_events::EmitEvents;
use larder_store::DetachedValue;

/// Key specification flags of the old name, which is read and deleted.
const OLD_NAME: &[&str] = &["RW", "access", "delete"];

const SAME: ErrorReply = ErrorReply::text("ERR source and destination objects are the same");

pub const RENAME: Command = Command {
    name: "RENAME",
    run: |cx, args| rename(cx, args, ExistingTarget::Overwritten),
    summary: "Renames a key. Overwrites the new name if it exists.",
    args: &[key("key", KeyAccess::Delete), key("newkey", KeyAccess::Write)],
    flags: Flags::WRITE.union(Flags::RELOCATES_KEY),
    spec_flags: KeySpecFlags::Each(&[OLD_NAME, &["OW", "update"]]),
    fan_out: Some(FanOut::Transfer(TransferKind::Rename)),
    ..super::GENERIC
};

pub const RENAMENX: Command = Command {
    name: "RENAMENX",
    run: |cx, args| rename(cx, args, ExistingTarget::Kept),
    summary: "Renames a key unless the new name exists.",
    flags: Flags::WRITE.union(Flags::FAST).union(Flags::RELOCATES_KEY),
    spec_flags: KeySpecFlags::Each(&[OLD_NAME, &["OW", "insert"]]),
    fan_out: Some(FanOut::Transfer(TransferKind::RenameIfNew)),
    ..RENAME
};

/// What to do if the new name is taken.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExistingTarget {
    Overwritten,
    Kept,
}

fn rename(cx: &mut Ctx<'_>, args: &mut Args<'_>, existing: ExistingTarget) -> Outcome {
    let (old, new) = (args.key()?, args.key()?);
    let Some(bytes) = cx.store.access(old).map(|entry| entry.plain_footprint() as usize) else {
        return Err(ErrorReply::NoSuchKey);
    };
    // The look-up also deletes an expired target, whose event precedes those below.
    let kept = cx.store.peek(new).is_some() && existing == ExistingTarget::Kept;
    // The value takes no more memory, but may come under the smaller limit of a tenant.
    if !kept && cx.store.value_bytes_max(new) < cx.store.value_bytes_max(old) {
        cx.check_value_size(new, bytes)?;
    }
    if old.bytes != new.bytes
        && !kept
        && let Some(taken) = cx.store.take(old)
    {
        cx.event(EventClass::New, "new", new.bytes);
        let replaced = ReplacedValue::of(cx, new);
        cx.store.put(new, taken);
        cx.event(EventClass::Generic, "rename_from", old.bytes);
        cx.event(EventClass::Generic, "rename_to", new.bytes);
        replaced.notify(cx, cx.session.db, new);
    }
    match existing {
        ExistingTarget::Overwritten => cx.reply.ok(),
        ExistingTarget::Kept => cx.reply.int(i64::from(!kept)),
    }
    REPLIED
}

pub const COPY: Command = Command {
    name: "COPY",
    run: copy,
    summary: "Copies the value and the expiry of a key to another key.",
    complexity: "O(N) for a value of N bytes",
    since: "6.2.0",
    args: &[
        key("source", KeyAccess::Read),
        key("destination", KeyAccess::Write),
        int("destination-db").after("DB").optional(),
        token("replace", "REPLACE").optional(),
    ],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    databases: DatabaseArgs::After("DB"),
    fan_out: Some(FanOut::Transfer(TransferKind::Copy)),
    ..super::GENERIC
};

/// The options of `COPY`.
pub struct CopyOptions {
    pub db: usize,
    pub replace: bool,
}

impl CopyOptions {
    /// Parses the arguments after the keys.
    ///
    /// # Errors
    ///
    /// If they are invalid.
    pub fn parse(engine: &Engine, session: &Session, args: &mut Args<'_>) -> Result<CopyOptions, ErrorReply> {
        let mut options = CopyOptions { db: session.db, replace: false };
        while !args.is_empty() {
            if args.take("REPLACE") {
                options.replace = true;
            } else if args.take("DB") {
                options.db = database(engine, session, args)?;
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        Ok(options)
    }
}

fn copy(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (source, destination) = (args.key()?, args.key()?);
    let CopyOptions { db, replace } = CopyOptions::parse(cx.engine, cx.session, args)?;
    if db == cx.session.db && source.bytes == destination.bytes {
        return Err(SAME);
    }
    cx.check_copy_size(destination, cx.store.entry(source).map_or(0, |entry| entry.plain_footprint() as usize))?;
    let labels = cx.store.labels(source);
    let copied = cx.store.get(source).map(|entry| DetachedValue::copy_of(entry).with_labels(labels));
    if copied.is_none() {
        cx.event_miss(source);
    }
    cx.store.select_db(db);
    // The look-up also deletes an expired destination, whose event precedes those below.
    let copied = copied.filter(|_| cx.store.peek(destination).is_none() || replace);
    cx.reply.int(i64::from(copied.is_some()));
    if let Some(copied) = copied {
        cx.event_in(db, EventClass::New, "new", destination.bytes);
        let replaced = ReplacedValue::of(cx, destination);
        cx.store.put(destination, copied);
        cx.event_in(db, EventClass::Generic, "copy_to", destination.bytes);
        replaced.notify(cx, db, destination);
    }
    REPLIED
}

pub const MOVE: Command = Command {
    name: "MOVE",
    run: move_key,
    summary: "Moves a key to another database, unless it exists there.",
    args: &[key("key", KeyAccess::Update), int("db")],
    flags: Flags::WRITE.union(Flags::FAST).union(Flags::RELOCATES_KEY),
    databases: DatabaseArgs::Numbered(&[2]),
    ..super::GENERIC
};

fn move_key(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let (from, to) = (cx.session.db, database(cx.engine, cx.session, args)?);
    if from == to {
        return Err(SAME);
    }
    let is_there = cx.store.access(key).is_some();
    cx.store.select_db(to);
    let moved = is_there && cx.store.peek(key).is_none();
    if moved {
        cx.store.select_db(from);
        let taken = cx.store.take(key);
        cx.store.select_db(to);
        if let Some(taken) = taken {
            cx.event_in(to, EventClass::New, "new", key.bytes);
            cx.store.put(key, taken);
            cx.event_in(from, EventClass::Generic, "move_from", key.bytes);
            cx.event_in(to, EventClass::Generic, "move_to", key.bytes);
        }
    }
    cx.reply.int(i64::from(moved));
    REPLIED
}

/// Parses the number of a database.
fn database(engine: &Engine, session: &Session, args: &mut Args<'_>) -> Result<usize, ErrorReply> {
    let number = i32::try_from(args.int()?).map_err(|_| {
        ErrorReply::owned(format!("ERR value is out of range, value must between {} and {}", i32::MIN, i32::MAX))
    })?;
    databases::index(engine, session, number.into())
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;
    use larder_store::{Eviction, StoreOptions};

    const SAME: &str = "-ERR source and destination objects are the same";

    #[test]
    fn a_renamed_key_keeps_its_value_and_expiry() {
        let mut client = TestClient::new().stopped();
        client.check("SET a v", "+OK");
        client.check("EXPIRE a 100", ":1");
        client.check("SET b w", "+OK");
        client.check("RENAME a b", "+OK");
        client.check("EXISTS a", ":0");
        client.check("GET b", "$1 v");
        client.check("TTL b", ":100");
        client.check("SET c x", "+OK");
        client.check("RENAME c b", "+OK");
        client.check("TTL b", ":-1");
        client.check("RENAME nosuch b", "-ERR no such key");
        client.check("RENAME nosuch nosuch", "-ERR no such key");
        client.check("RENAME b b", "+OK");
        client.check("GET b", "$1 x");
        assert_eq!(client.node.store.totals().keys[0], 1);
    }

    #[test]
    fn renamenx_keeps_an_existing_key() {
        let mut client = TestClient::new();
        client.check("SET a 1", "+OK");
        client.check("SET b 2", "+OK");
        client.check("RENAMENX a b", ":0");
        client.check("RENAMENX a a", ":0");
        client.check("RENAMENX a c", ":1");
        client.check("GET c", "$1 1");
        client.check("RENAMENX a d", "-ERR no such key");
    }

    #[test]
    fn encodings_survive() {
        let mut client = TestClient::new();
        let long = "x".repeat(5000);
        let middle = "x".repeat(100);
        for (value, encoding) in [("12", "int"), ("text", "embstr"), (&middle, "raw"), (&long, "raw")] {
            client.check(&format!("SET a {value}"), "+OK");
            client.check("RENAME a b", "+OK");
            client.check("COPY b c REPLACE", ":1");
            client.check("MOVE c 1", ":1");
            client.check("OBJECT ENCODING b", &format!("${} {encoding}", encoding.len()));
            client.check("GET b", &format!("${} {value}", value.len()));
            client.session.select(1);
            client.check("OBJECT ENCODING c", &format!("${} {encoding}", encoding.len()));
            client.check("GET c", &format!("${} {value}", value.len()));
            client.check("DEL c", ":1");
            client.session.select(0);
        }
    }

    #[test]
    fn an_edited_string_stays_raw() {
        let mut client = TestClient::new();
        client.check("SET a text", "+OK");
        let key = client.node.store.key(b"a");
        let context = client.node.store.context(0);
        client.node.store.lock_one(key.place.stripe(), 0, context).edit(
            key,
            0,
            &|touch| touch(0..usize::MAX),
            |bytes| bytes.reverse(),
        );
        client.check("RENAME a b", "+OK");
        client.check("COPY b c", ":1");
        for key in ["b", "c"] {
            client.check(&format!("OBJECT ENCODING {key}"), "$3 raw");
            client.check(&format!("GET {key}"), "$4 txet");
        }
    }

    #[test]
    fn a_long_buffer_is_moved_or_shared() {
        let mut client = TestClient::new();
        let value = vec![b'x'; 1 << 20];
        client.call(&[b"SET", b"a", &value]);
        let address = |client: &TestClient, name: &[u8]| {
            let key = client.node.store.key(name);
            let mut keys = client.node.store.lock_one(key.place.stripe(), 0, client.node.store.context(0));
            match keys.peek(key).unwrap().value() {
                larder_store::ValueRef::Bytes(bytes) => bytes.as_ptr() as usize,
                _ => unreachable!("the value has its own buffer"),
            }
        };
        let used = client.node.store.used_bytes();
        let before = address(&client, b"a");
        client.check("RENAME a b", "+OK");
        assert_eq!(address(&client, b"b"), before);
        assert!(client.node.store.used_bytes().abs_diff(used) < 300_000, "the buffer is counted once");
        client.check("COPY b c", ":1");
        assert_eq!(address(&client, b"c"), before);
        client.check("SETRANGE b 0 y", ":1048576");
        client.check("GETRANGE b 0 1", "$2 yx");
        client.check("DEL b", ":1");
        client.check("GETRANGE c 0 1", "$2 xx");
        client.check("SETBIT bitmap 959999 1", ":0");
        let before = address(&client, b"bitmap");
        client.check("RENAME bitmap renamed", "+OK");
        assert_eq!(address(&client, b"renamed"), before);
    }

    #[test]
    fn a_copy_is_independent_of_the_source() {
        let mut client = TestClient::new().stopped();
        client.check("SET a v", "+OK");
        client.check("EXPIRE a 100", ":1");
        client.check("COPY a b", ":1");
        client.check("TTL b", ":100");
        client.check("SET a w", "+OK");
        client.check("GET b", "$1 v");
        client.check("COPY a b", ":0");
        client.check("COPY a b REPLACE", ":1");
        client.check("GET b", "$1 w");
        client.check("TTL b", ":-1");
        client.check("COPY nosuch b REPLACE", ":0");
        client.check("EXISTS b", ":1");
        client.check("COPY a a DB 3", ":1");
        client.check("COPY a a DB 3", ":0");
        client.check("copy a a db 4 replace db 3", ":1");
        client.session.select(3);
        client.check("GET a", "$1 w");
    }

    #[test]
    fn invalid_copies_and_moves_are_rejected() {
        let mut client = TestClient::new();
        client.check("SET a v", "+OK");
        for (line, error) in [
            ("COPY a a", SAME),
            ("COPY nosuch nosuch", SAME),
            ("COPY a a DB 0", SAME),
            ("COPY a b DB", "-ERR syntax error"),
            ("COPY a b FOO", "-ERR syntax error"),
            ("COPY a b DB 16", "-ERR DB index is out of range"),
            ("COPY a b DB abc", "-ERR value is not an integer or out of range"),
            ("MOVE a 0", SAME),
            ("MOVE nosuch 0", SAME),
            ("MOVE a -1", "-ERR DB index is out of range"),
            ("MOVE a abc", "-ERR value is not an integer or out of range"),
            ("MOVE a 99999999999", "-ERR value is out of range, value must between -2147483648 and 2147483647"),
        ] {
            client.check(line, error);
        }
    }

    #[test]
    fn a_key_moves_to_a_database_where_it_is_missing() {
        let mut client = TestClient::new();
        client.check("SET a v", "+OK");
        client.check("PEXPIREAT a 33177117420500", ":1");
        client.check("MOVE a 1", ":1");
        client.check("MOVE a 1", ":0");
        client.check("EXISTS a", ":0");
        client.check("SET a other", "+OK");
        client.check("MOVE a 1", ":0");
        client.check("GET a", "$5 other");
        client.session.select(1);
        client.check("GET a", "$1 v");
        client.check("PEXPIRETIME a", ":33177117420500");
        let totals = client.node.store.totals();
        assert_eq!((totals.keys[0], totals.keys[1], totals.expiring[1]), (1, 1, 1));
    }

    #[test]
    fn the_access_frequency_moves_with_the_key() {
        let mut client = TestClient::with(StoreOptions { eviction: Eviction::AllkeysLfu, ..StoreOptions::default() });
        client.check("SET a v", "+OK");
        (0..200).for_each(|_| client.check("GET a", "$1 v"));
        let frequency = |reply: String| reply.trim_matches([':', '\r', '\n']).parse::<u8>().unwrap();
        let before = frequency(client.run("OBJECT FREQ a"));
        assert!(before > 5, "{before}");
        client.check("RENAME a b", "+OK");
        let after = frequency(client.run("OBJECT FREQ b"));
        assert!(after >= before, "{before} {after}");
        client.check("COPY b c", ":1");
        client.check("OBJECT FREQ c", ":5");
    }
}
