//! Finding keys: `SCAN`, `KEYS` and `RANDOMKEY`.

use crate::key_type::type_name;
use crate::scan::{self as shared, ScanOptions};
use crate::*;
use larder_base::glob;
use larder_engine::row::{FanOut, ReplyMerge};
use larder_operations::loads;
use larder_store::{AccessContext, CacheEntry};

pub const SCAN: Command = Command {
    name: "SCAN",
    run: scan,
    summary: "Iterates over the keys of the database.",
    complexity: "O(1) for each call, O(N) for a complete iteration over N keys",
    since: "2.8.0",
    args: &[
        int("cursor"),
        pattern("pattern").after("MATCH").optional(),
        int("count").after("COUNT").optional(),
        text("type").after("TYPE").optional().since("6.0.0"),
    ],
    flags: Flags::READONLY,
    tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
    fan_out: Some(FanOut::Scan),
    databases: DatabaseArgs::Selected,
    ..super::GENERIC
};

fn scan(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let cursor = shared::read_cursor(args)?;
    let (mut step, mut wanted) = (ScanOptions::new(), None);
    while !args.is_empty() {
        if step.parse_next(args)? {
            continue;
        }
        if !args.take("TYPE") {
            return Err(ErrorReply::Syntax);
        }
        wanted = Some(args.word()?);
    }
    // Loads that begin later read what was changed before the scan.
    if let Some(pattern) = step.pattern
        && cursor == 0
    {
        outdate_loads(cx, pattern);
    }
    let is_listed = listed_keys(cx);
    let Ctx { engine: node, reply, session, store, .. } = cx;
    let start = reply.out.len();
    let mut found = 0;
    let mut stale = StaleMatches::new(node, store.context(), !step.matches_all());
    let next = node.store.scan(session.db, cursor, step.count, stale.scan_context(), |entry| {
        let is_wanted = wanted.is_none_or(|name| type_name(entry).as_bytes().eq_ignore_ascii_case(name));
        if is_wanted && step.matches(entry.key()) && is_listed(entry.key()) && !stale.take(entry) {
            found += 1;
            reply.bulk(entry.key());
        }
    });
    stale.remove(node, session.db);
    shared::write_scan_header(reply, start, next, found);
    REPLIED
}

pub const KEYS: Command = Command {
    name: "KEYS",
    run: keys,
    summary: "Returns all keys of the database that match a pattern.",
    complexity: "O(N) for N keys in the database",
    args: &[pattern("pattern")],
    flags: Flags::READONLY.union(Flags::DANGEROUS),
    tips: &["request_policy:all_shards", "nondeterministic_output_order"],
    scope: LockScope::Exclusive,
    // While a slot moves, two shards have its keys.
    fan_out: Some(FanOut::AllShards(ReplyMerge::Union)),
    databases: DatabaseArgs::Selected,
    ..super::GENERIC
};

fn keys(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let pattern = args.word()?;
    outdate_loads(cx, pattern);
    // `*` also matches the empty key, unlike the pattern matcher.
    let pattern = Some(pattern).filter(|pattern| *pattern != b"*");
    let is_listed = listed_keys(cx);
    let Ctx { engine: node, reply, session, store, .. } = cx;
    let start = reply.out.len();
    let mut found = 0;
    let mut stale = StaleMatches::new(node, store.context(), pattern.is_some());
    node.store.each_entry(session.db, stale.scan_context(), |entry| {
        if pattern.is_none_or(|pattern| glob::matches(pattern, entry.key(), false))
            && is_listed(entry.key())
            && !stale.take(entry)
        {
            found += 1;
            reply.bulk(entry.key());
        }
    });
    stale.remove(node, session.db);
    reply.insert_at(start, |reply| reply.array(found));
    REPLIED
}

/// Clients delete by pattern with `SCAN` or `KEYS`, and then `DEL`. A key that is being loaded is not listed, and its old value would
/// arrive after the deletions.
fn outdate_loads(cx: &Ctx<'_>, pattern: &[u8]) {
    let db = cx.store.db();
    let prefix = pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default();
    loads::outdate(cx.engine, prefix, |of, key| of == db && glob::matches(pattern, key, false));
}

/// Which keys a command lists. A script would fail on those of a slot that has not arrived yet, or has just left.
fn listed_keys(cx: &Ctx<'_>) -> impl Fn(&[u8]) -> bool + use<> {
    let view = (cx.session.in_script() && cx.engine.cluster.is_on()).then(|| cx.engine.cluster.view());
    move |key| view.as_ref().is_none_or(|view| view.is_in_own_shard(larder_wire::slot::of(key).number()))
}

/// The stale values whose keys match a pattern. Clients delete by pattern with `SCAN` or `KEYS`, and then `DEL`. Keys past
/// their TTL are not listed, and would be served again after such a deletion. So they are removed when a pattern matches them.
///
/// Negative entries are listed instead. So only the `DEL` removes them, and a scan sends no reader to the database.
struct StaleMatches {
    context: AccessContext,
    /// `None` if stale values stay.
    keys: Option<Vec<Box<[u8]>>>,
}

impl StaleMatches {
    fn new(engine: &Engine, context: AccessContext, has_pattern: bool) -> StaleMatches {
        let applies = has_pattern && engine.rules.has_any() && context.is_authoritative();
        StaleMatches { context, keys: applies.then(Vec::new) }
    }

    /// The context for the scan, in which no key has expired yet if stale values are wanted.
    fn scan_context(&self) -> AccessContext {
        let now_ms = if self.keys.is_some() { 1 } else { self.context.now_ms };
        AccessContext { now_ms, lists_negatives: true, ..self.context }
    }

    /// Returns whether the entry is past its TTL.
    fn take(&mut self, entry: CacheEntry<'_>) -> bool {
        let Some(keys) = &mut self.keys else { return false };
        let meta = entry.cache_meta();
        if meta.is_absent() {
            return entry.is_expired(self.context.now_ms.saturating_sub(meta.grace_ms()));
        }
        let is_expired = entry.is_expired(self.context.now_ms);
        if is_expired && meta.grace_ms() > 0 {
            keys.push(entry.key().into());
        }
        is_expired
    }

    fn remove(self, engine: &Engine, db: usize) {
        for key in self.keys.iter().flatten() {
            engine.store.remove_stale(db, engine.store.key(key), self.context);
        }
    }
}

pub const RANDOMKEY: Command = Command {
    name: "RANDOMKEY",
    run: random_key,
    summary: "Returns a random key.",
    flags: Flags::READONLY,
    tips: &["request_policy:all_shards", "response_policy:special", "nondeterministic_output"],
    fan_out: Some(FanOut::AllShards(ReplyMerge::AnyNonNull)),
    databases: DatabaseArgs::Selected,
    ..super::GENERIC
};

fn random_key(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    match cx.engine.store.random_key(cx.session.db, cx.store.context()) {
        Some(key) => cx.reply.bulk(&key),
        None => cx.reply.null(),
    }
    REPLIED
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;
    use std::collections::BTreeSet;

    /// The cursor and the keys of a reply.
    fn parts(reply: &str) -> (String, Vec<String>) {
        let mut words = reply.split("\r\n").filter(|line| !line.starts_with(['*', '$'])).map(str::to_owned);
        let cursor = words.next().unwrap();
        (cursor, words.filter(|word| !word.is_empty()).collect())
    }

    fn walk(client: &mut TestClient, options: &str) -> BTreeSet<String> {
        let mut cursor = "0".to_owned();
        let mut all = BTreeSet::new();
        loop {
            let (next, keys) = parts(&client.run(&format!("SCAN {cursor} {options}")));
            all.extend(keys);
            if next == "0" {
                return all;
            }
            cursor = next;
        }
    }

    #[test]
    fn a_scan_returns_every_key_of_the_database() {
        let mut client = TestClient::new();
        client.session.select(1);
        client.check("SET elsewhere v", "+OK");
        client.session.select(0);
        client.check("SCAN 0", "*2 $1 0 *0");
        (0..1000).for_each(|n| client.check(&format!("SET k{n} v"), "+OK"));
        let all: BTreeSet<String> = (0..1000).map(|n| format!("k{n}")).collect();
        for options in ["", "COUNT 1", "COUNT 5000", "MATCH *", "TYPE string", "MATCH k* TYPE STRING COUNT 7"] {
            assert_eq!(walk(&mut client, options), all, "{options}");
        }
        assert_eq!(walk(&mut client, "MATCH k99?").len(), 10);
        assert_eq!(walk(&mut client, "TYPE hash").len(), 0);
        assert_eq!(walk(&mut client, "TYPE nosuch").len(), 0);
        client.check("SCAN 0 COUNT 1000 MATCH k7", "*2 $1 0 *1 $2 k7");
    }

    #[test]
    fn invalid_cursors_and_options_are_rejected() {
        let mut client = TestClient::new();
        for (line, error) in [
            ("SCAN abc", "invalid cursor"),
            ("SCAN 99999999999999999999", "invalid cursor"),
            ("SCAN 0 COUNT 0", "syntax error"),
            ("SCAN 0 COUNT -5", "syntax error"),
            ("SCAN 0 COUNT abc", "value is not an integer or out of range"),
            ("SCAN 0 MATCH", "syntax error"),
            ("SCAN 0 FOO bar", "syntax error"),
            ("SCAN", "wrong number of arguments for 'scan' command"),
            ("KEYS", "wrong number of arguments for 'keys' command"),
            ("RANDOMKEY x", "wrong number of arguments for 'randomkey' command"),
        ] {
            client.check(line, &format!("-ERR {error}"));
        }
    }

    #[test]
    fn keys_are_listed_by_pattern() {
        let mut client = TestClient::new();
        client.check("KEYS *", "*0");
        for key in ["one", "two", "\"\""] {
            client.check(&format!("SET {key} v"), "+OK");
        }
        client.check("KEYS t*", "*1 $3 two");
        client.check("KEYS [^x]n?", "*1 $3 one");
        assert!(client.run("KEYS *").starts_with("*3\r\n"), "a single star also matches the empty key");
        assert!(client.run("KEYS **").starts_with("*2\r\n"));
        client.check("KEYS x*", "*0");
    }

    #[test]
    fn randomkey_returns_an_existing_key() {
        let mut client = TestClient::new();
        client.check("RANDOMKEY", "$-1");
        client.check("SET only v", "+OK");
        client.check("RANDOMKEY", "$4 only");
    }
}
