//! Listing keys: `lru_crawler metadump` and `stats cachedump`.

use super::*;
use crate::scan::read_cursor;
use crate::table;
use larder_engine::row::FanOut;
use larder_request::words::OwnedWords;
use larder_store::{AccessContext, CacheEntry};

/// About this many keys are examined in one step.
const STEP_KEYS: usize = 200;

pub const DUMP: Command = Command {
    name: "MEMCACHED.DUMP",
    run: dump,
    summary: "Iterates over the strings that the user may read. Returns the next cursor, and the lines for the memcached \
              client.",
    complexity: "O(1) for each call, O(N) for a complete iteration over N keys",
    args: &[int("cursor"), one_of("format", &[token("metadump", "METADUMP"), token("cachedump", "CACHEDUMP")])],
    flags: Flags::READONLY
        .union(Flags::KEYSPACE)
        .union(Flags::DANGEROUS)
        .union(Flags::CHECKS_PERMISSIONS)
        .union(OUTSIDE_TRANSACTIONS)
        .union(Flags::STRING),
    fan_out: Some(FanOut::Scan),
    databases: DatabaseArgs::Selected,
    ..MEMCACHED
};

fn dump(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let cursor = read_cursor(args)?;
    let is_metadump = args.take("METADUMP");
    if !is_metadump && !args.take("CACHEDUMP") {
        return Err(ErrorReply::Syntax);
    }
    let engine = cx.engine;
    let db = cx.session.db;
    let context = AccessContext { lists_negatives: true, ..cx.store.context() };
    let mut names: Vec<Vec<u8>> = Vec::new();
    let next = engine.store.scan(db, cursor, STEP_KEYS, context, |entry| {
        if (1..=KEY_LEN_MAX).contains(&entry.key().len()) {
            names.push(entry.key().to_vec());
        }
    });
    names.retain(|name| may_read(cx.session, name));
    let mut lines = Vec::new();
    for name in &names {
        let key = engine.store.key(name);
        let keys = engine.store.lock_one_or_give_up(key.place.stripe(), db, context);
        let Some(entry) = keys.entry(key).filter(|entry| entry.object().is_none()) else { continue };
        if is_metadump {
            push_metadata(entry, keys.memcached_meta(key).cas, context, &mut lines);
        } else {
            push_item(entry, &mut lines);
        }
    }
    cx.reply.array(2);
    cx.reply.text(Digits::new().format(next));
    cx.reply.bulk(&lines);
    REPLIED
}

/// Whether the user may `get` a key.
fn may_read(session: &Session, key: &[u8]) -> bool {
    if !session.is_restricted() {
        return true;
    }
    let name = read::GET.name.as_bytes();
    let words = OwnedWords::of([name, key, b"get"].into_iter());
    table::find(name).is_some_and(|info| session.user.check(info, words.words(), session.db).is_ok())
}

/// Appends a line of `lru_crawler metadump`. Its key is percent-encoded, and its times are Unix times.
fn push_metadata(entry: CacheEntry<'_>, cas: u64, context: AccessContext, lines: &mut Vec<u8>) {
    lines.extend_from_slice(b"key=");
    for &byte in entry.key() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            lines.push(byte);
        } else {
            lines.extend_from_slice(format!("%{byte:02X}").as_bytes());
        }
    }
    let expiry = entry.expiry().map_or(-1, |expiry| (expiry / 1000) as i64);
    let accessed = context.now_ms.saturating_sub(entry.idle_ms(context)) / 1000;
    let was_read = if entry.has_hits(context) { "yes" } else { "no" };
    let size = entry.memory();
    lines.extend_from_slice(
        format!(" exp={expiry} la={accessed} cas={cas} fetch={was_read} cls=1 size={size}\n").as_bytes(),
    );
}

/// Appends a line of `stats cachedump`, unless the key would break it.
fn push_item(entry: CacheEntry<'_>, lines: &mut Vec<u8>) {
    if entry.key().iter().any(|&byte| byte <= b' ') {
        return;
    }
    lines.extend_from_slice(b"ITEM ");
    lines.extend_from_slice(entry.key());
    let expiry = entry.expiry().unwrap_or(0) / 1000;
    lines.extend_from_slice(format!(" [{} b; {expiry} s]\r\n", entry.value().len()).as_bytes());
}
