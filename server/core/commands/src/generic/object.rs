//! `OBJECT`: details about the value of a key.

use crate::*;
use larder_store::header::BlockKind;
use larder_store::policy::{PolicyFamily, lfu};
use larder_store::{CacheEntry, Eviction, ValueRef};

/// The longest string that Redis stores in one allocation with its header (`embstr`).
const EMBSTR_MAX: usize = 44;

/// The reference count that Redis reports for shared values.
const SHARED: i64 = i32::MAX as i64;

pub const OBJECT: Command = Command {
    name: "OBJECT",
    summary: "Returns information about the value of a key.",
    complexity: "Depends on subcommand.",
    since: "2.2.3",
    subcommands: &[ENCODING, FREQ, HELP, IDLETIME, REFCOUNT],
    ..super::GENERIC
};

const OBJECT_SUBCOMMAND: Command = Command {
    since: "2.2.3",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY.union(Flags::INSPECTS_KEY),
    tips: &["nondeterministic_output"],
    spec_flags: super::EXISTENCE_ONLY,
    ..super::GENERIC
};

const ENCODING: Command = Command {
    name: "ENCODING",
    run: encoding_of,
    summary: "Returns the encoding of the value of a key.",
    ..OBJECT_SUBCOMMAND
};

fn encoding_of(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    match cx.store.peek_counted(args.key()?) {
        Some(entry) => cx.reply.text(encoding(entry)),
        None => cx.reply.null(),
    }
    REPLIED
}

/// The encoding that Redis would report for this value.
pub fn encoding(entry: CacheEntry<'_>) -> &'static str {
    if let Some(object) = entry.object() {
        return object.encoding();
    }
    match entry.plain_kind() {
        BlockKind::Int => "int",
        BlockKind::Bytes if entry.value().len() <= EMBSTR_MAX => "embstr",
        _ => "raw",
    }
}

const FREQ: Command = Command {
    name: "FREQ",
    run: frequency,
    summary: "Returns the access frequency of a key, on the logarithmic scale of the LFU policies. Needs one, or a Larder policy.",
    since: "4.0.0",
    ..OBJECT_SUBCOMMAND
};

fn frequency(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let context = cx.store.context();
    let key = args.key()?;
    let Some(entry) = cx.store.peek_counted(key) else {
        cx.reply.null();
        return REPLIED;
    };
    if context.eviction.family() == PolicyFamily::Larder {
        // The record only counts a few uses. Frequent ones are in the samples of the last seconds.
        let requests = cx.engine.store.activity.requests(cx.session.db, key.bytes, context.now_ms);
        cx.reply.int(lfu::after(requests.max(entry.uses().into()), context.lfu_log_factor).into());
        return REPLIED;
    }
    if context.eviction.family() != PolicyFamily::Lfu {
        return Err(ErrorReply::text(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
             switching between policies at runtime LRU and LFU data will take some time to adjust.",
        ));
    }
    cx.reply.int(entry.frequency(context).into());
    REPLIED
}

const IDLETIME: Command = Command {
    name: "IDLETIME",
    run: idle_time,
    summary: "Returns the time since the last access to a key in seconds.",
    ..OBJECT_SUBCOMMAND
};

fn idle_time(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let context = cx.store.context();
    let Some(entry) = cx.store.peek_counted(args.key()?) else {
        cx.reply.null();
        return REPLIED;
    };
    if context.eviction.family() == PolicyFamily::Lfu {
        return Err(ErrorReply::text(
            "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching between \
             policies at runtime LRU and LFU data will take some time to adjust.",
        ));
    }
    cx.reply.int((entry.idle_ms(context) / 1000) as i64);
    REPLIED
}

const REFCOUNT: Command = Command {
    name: "REFCOUNT",
    run: refcount,
    summary: "Returns the reference count of the value of a key.",
    ..OBJECT_SUBCOMMAND
};

fn refcount(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let may_share = cx.engine.store.memory_max() == 0 || !keeps_accesses(cx.engine.store.eviction());
    match cx.store.peek_counted(args.key()?) {
        Some(entry) if may_share && entry.block_kind() == BlockKind::Int && is_shared_in_redis(entry.value()) => {
            cx.reply.int(SHARED)
        }
        Some(_) => cx.reply.int(1),
        None => cx.reply.null(),
    }
    REPLIED
}

/// Whether a policy stores the last access or the access frequency of each key.
fn keeps_accesses(policy: Eviction) -> bool {
    use Eviction::{AllkeysLarder, AllkeysLfu, AllkeysLru, Larder, VolatileLfu, VolatileLru};
    matches!(policy, Larder | AllkeysLarder | AllkeysLru | AllkeysLfu | VolatileLru | VolatileLfu)
        || policy.ignores_reads()
}

/// Redis shares one object for each integer below 10 000. Larder stores integers in the record itself and shares
/// nothing, but reports what clients expect.
fn is_shared_in_redis(value: ValueRef<'_>) -> bool {
    matches!(value, ValueRef::Int(0..10_000))
}

const HELP: Command = Command {
    name: "HELP",
    run: help,
    summary: "Returns help about the subcommands.",
    since: "6.2.0",
    flags: Flags::LOADING.union(Flags::STALE).union(Flags::LOCKS_NOTHING),
    ..super::GENERIC
};

const HELP_LINES: &[&str] = &[
    "OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "ENCODING <key>",
    "    Returns the encoding of the value of <key>.",
    "FREQ <key>",
    "    Returns the access frequency of <key> on a logarithmic scale. Needs an LFU",
    "    policy.",
    "IDLETIME <key>",
    "    Returns the time since the last access to <key> in seconds. Not available",
    "    with an LFU policy.",
    "REFCOUNT <key>",
    "    Returns the reference count of the value of <key>.",
    "HELP",
    "    Prints this help.",
];

fn help(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.reply.array(HELP_LINES.len());
    HELP_LINES.iter().for_each(|line| cx.reply.simple(line));
    REPLIED
}

#[cfg(test)]
mod collections;

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;
    use larder_store::{Eviction, StoreOptions};

    fn client(eviction: Eviction) -> TestClient {
        TestClient::with(StoreOptions { eviction, ..StoreOptions::default() })
    }

    #[test]
    fn encodings_have_the_names_of_redis() {
        let mut client = TestClient::new();
        for (value, reply) in [
            ("12345678901", "$3 int"),
            ("-1", "$3 int"),
            ("007", "$6 embstr"),
            ("99999999999999999999", "$6 embstr"),
            (&"x".repeat(44), "$6 embstr"),
            (&"x".repeat(45), "$3 raw"),
            (&"x".repeat(5000), "$3 raw"),
        ] {
            client.check(&format!("SET k {value}"), "+OK");
            client.check("OBJECT ENCODING k", reply);
        }
        client.check("object encoding nosuch", "$-1");
    }

    #[test]
    fn frequency_and_idle_time_depend_on_the_policy() {
        let no_lfu = "-ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that \
                      when switching between policies at runtime LRU and LFU data will take some time to adjust.";
        let lfu = "-ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching \
                   between policies at runtime LRU and LFU data will take some time to adjust.";
        for eviction in Eviction::ALL {
            let mut client = client(eviction).stopped();
            client.check("SET k v", "+OK");
            client.check("OBJECT FREQ nosuch", "$-1");
            client.check("OBJECT IDLETIME nosuch", "$-1");
            if matches!(eviction, Eviction::AllkeysLfu | Eviction::VolatileLfu) {
                client.check("OBJECT FREQ k", ":5");
                client.check("OBJECT IDLETIME k", lfu);
            } else if matches!(eviction, Eviction::Larder | Eviction::AllkeysLarder) {
                client.check("OBJECT FREQ k", ":5");
                (0..100).for_each(|_| client.check("GET k", "$1 v"));
                client.check("OBJECT FREQ k", ":9");
                client.check("OBJECT IDLETIME k", ":0");
            } else {
                client.check("OBJECT FREQ k", no_lfu);
                client.check("OBJECT IDLETIME k", ":0");
            }
        }
    }

    #[test]
    fn only_writes_end_the_idle_time_of_lrm_policies() {
        const START_MS: u64 = 1_800_000_000_000;
        for eviction in [Eviction::AllkeysLrm, Eviction::VolatileLrm] {
            let mut client = client(eviction);
            client.clock.stop_at(START_MS);
            client.check("SET k v", "+OK");
            client.clock.stop_at(START_MS + 100_000);
            client.check("GET k", "$1 v");
            client.check("STRLEN k", ":1");
            client.check("OBJECT IDLETIME k", ":100");
            client.check("APPEND k w", ":2");
            client.check("OBJECT IDLETIME k", ":0");
        }
    }

    /// A worker reads the time once for a batch, so another one may have used a key at a later time.
    #[test]
    fn a_key_that_was_used_after_the_start_of_the_batch_is_not_idle() {
        // All access clocks take a step at this time.
        const STEP_MS: u64 = 1_800_000_000_000;
        for eviction in Eviction::ALL {
            let mut client = client(eviction);
            client.clock.stop_at(STEP_MS);
            client.check("SET k v", "+OK");
            for earlier_ms in [1, 5_000, 59_000] {
                client.clock.stop_at(STEP_MS - earlier_ms);
                match eviction {
                    Eviction::AllkeysLfu | Eviction::VolatileLfu => client.check("OBJECT FREQ k", ":5"),
                    _ => client.check("OBJECT IDLETIME k", ":0"),
                }
            }
        }
    }

    #[test]
    fn small_integers_have_the_reference_count_of_redis() {
        let mut client = TestClient::new();
        for (value, count) in [("0", i32::MAX), ("9999", i32::MAX), ("10000", 1), ("-1", 1), ("text", 1)] {
            client.check(&format!("SET k {value}"), "+OK");
            client.check("OBJECT REFCOUNT k", &format!(":{count}"));
        }
        client.check("SET k 1", "+OK");
        client.check("INCRBYFLOAT k 1", "$1 2");
        client.check("OBJECT ENCODING k", "$6 embstr");
        client.check("OBJECT REFCOUNT k", ":1");
        client.check("SET k 1", "+OK");
        client.node.store.set_memory_max(1 << 30);
        client.check("OBJECT REFCOUNT k", ":1");
        client.node.store.set_eviction(Eviction::VolatileTtl, 0);
        client.check("OBJECT REFCOUNT k", &format!(":{}", i32::MAX));
        client.check("OBJECT REFCOUNT nosuch", "$-1");
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        let mut client = TestClient::new();
        client.check("OBJECT", "-ERR wrong number of arguments for 'object' command");
        client.check("OBJECT FOO", "-ERR unknown subcommand 'FOO'. Try OBJECT HELP.");
        client.check("OBJECT FREQ", "-ERR wrong number of arguments for 'object|freq' command");
        client.check("OBJECT HELP x", "-ERR wrong number of arguments for 'object|help' command");
        assert!(client.run("OBJECT HELP").starts_with("*13\r\n+OBJECT <subcommand>"));
    }
}
