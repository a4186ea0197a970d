//! Commands on keys of any type. Larger ones have a file of their own in `generic/`.

mod dump;
mod expire;
mod migrate;
mod object;
pub mod scan;
pub mod transfer;
mod wait;

use super::*;
use crate::key_type::type_name;
use larder_operations::key_events::EmitEvents;
use larder_store::Key;

pub const COMMANDS: &[Command] = &[
    DEL,
    UNLINK,
    EXISTS,
    TOUCH,
    TYPE,
    dump::DUMP,
    dump::RESTORE,
    dump::RESTORE_ASKING,
    migrate::MIGRATE,
    expire::EXPIRE,
    expire::PEXPIRE,
    expire::EXPIREAT,
    expire::PEXPIREAT,
    expire::TTL,
    expire::PTTL,
    expire::EXPIRETIME,
    expire::PEXPIRETIME,
    expire::PERSIST,
    object::OBJECT,
    scan::KEYS,
    scan::SCAN,
    scan::RANDOMKEY,
    transfer::RENAME,
    transfer::RENAMENX,
    transfer::COPY,
    transfer::MOVE,
    wait::WAIT,
    wait::WAITAOF,
];

const GENERIC: Command = Command { group: CommandGroup::Generic, ..COMMAND };

/// Key specification of commands that read only the existence or the type of a key.
const EXISTENCE_ONLY: KeySpecFlags = KeySpecFlags::Flags(&["RO"]);

/// Command tips: split over shards, and add up the replies.
const SUMMED: &[&str] = &["request_policy:multi_shard", "response_policy:agg_sum"];

const DEL: Command = Command {
    name: "DEL",
    run: del,
    summary: "Deletes keys and returns their number.",
    complexity: "O(N) for N keys",
    args: &[key("key", KeyAccess::Delete).many()],
    flags: Flags::WRITE,
    tips: SUMMED,
    operation: KeyOperation::Delete,
    ..GENERIC
};

const UNLINK: Command = Command {
    name: "UNLINK",
    summary: "Deletes keys. Like DEL, it frees large values in the background.",
    since: "4.0.0",
    flags: Flags::WRITE.union(Flags::FAST),
    ..DEL
};

fn del(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let mut deleted = 0;
    while !args.is_empty() {
        let key = args.key()?;
        if cx.store.remove(key) {
            deleted += 1;
            cx.event(EventClass::Generic, "del", key.bytes);
        }
    }
    cx.reply.count(deleted);
    REPLIED
}

const EXISTS: Command = Command {
    name: "EXISTS",
    run: exists,
    summary: "Returns the number of existing keys. Repeated keys count several times.",
    complexity: "O(N) for N keys",
    args: &[key("key", KeyAccess::Read).many()],
    flags: Flags::READONLY.union(Flags::FAST),
    tips: SUMMED,
    spec_flags: EXISTENCE_ONLY,
    ..GENERIC
};

fn exists(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let mut found = 0;
    while !args.is_empty() {
        let key = args.key()?;
        let is_there = cx.store.peek_counted(key).is_some();
        found += counted(cx, key, is_there);
    }
    cx.reply.count(found);
    REPLIED
}

/// Returns 1 for an existing key. For a missing one, publishes the miss and returns 0.
fn counted(cx: &Ctx<'_>, key: Key<'_>, is_there: bool) -> usize {
    if !is_there {
        cx.event_miss(key);
    }
    usize::from(is_there)
}

const TOUCH: Command = Command {
    name: "TOUCH",
    run: touch,
    summary: "Marks keys as recently used, and returns the number of existing ones.",
    since: "3.2.1",
    flags: EXISTS.flags.union(Flags::ALWAYS_TOUCHES),
    ..EXISTS
};

fn touch(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let mut touched = 0;
    while !args.is_empty() {
        let key = args.key()?;
        let is_there = cx.store.get(key).is_some();
        touched += counted(cx, key, is_there);
    }
    cx.reply.count(touched);
    REPLIED
}

const TYPE: Command = Command {
    name: "TYPE",
    run: type_of,
    summary: "Returns the type of the value of a key.",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY.union(Flags::FAST),
    spec_flags: EXISTENCE_ONLY,
    ..GENERIC
};

fn type_of(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let name = match cx.store.peek_counted(key) {
        Some(entry) => type_name(entry),
        None => {
            cx.event_miss(key);
            "none"
        }
    };
    cx.reply.simple(name);
    REPLIED
}

#[cfg(test)]
mod tests {
    use crate::table;
    use larder_pipeline::testing::TestClient;

    #[test]
    fn del_returns_the_number_of_deleted_keys() {
        let mut client = TestClient::new();
        client.check("SET a 1", "+OK");
        client.check("SET b 2", "+OK");
        client.check("DEL a b a nosuch", ":2");
        client.check("SET c 3", "+OK");
        client.check("UNLINK c", ":1");
        client.check("UNLINK c", ":0");
        client.check("DEL", "-ERR wrong number of arguments for 'del' command");
    }

    #[test]
    fn exists_counts_repeated_keys() {
        let mut client = TestClient::new();
        client.check("SET a 1", "+OK");
        client.check("EXISTS a nosuch a", ":2");
        client.check("TOUCH a nosuch a", ":2");
        client.check("TYPE a", "+string");
        client.check("TYPE nosuch", "+none");
    }

    #[test]
    fn lookups_count_as_a_hit_or_a_miss() {
        let mut client = TestClient::new();
        client.check("SET a 1", "+OK");
        for line in ["EXISTS a b", "TOUCH a b"] {
            client.run(line);
        }
        for line in ["TYPE", "TTL", "PTTL", "EXPIRETIME", "OBJECT ENCODING", "DUMP"] {
            client.run(&format!("{line} a"));
            client.run(&format!("{line} b"));
        }
        let counters = client.node.store.totals().counters;
        assert_eq!((counters.hits, counters.misses), (8, 8));
        for line in ["EXPIRE b 1", "PERSIST b", "RENAME b c", "DEL b", "MOVE b 1", "KEYS *", "SCAN 0", "RANDOMKEY"] {
            client.run(line);
        }
        let counters = client.node.store.totals().counters;
        assert_eq!((counters.hits, counters.misses), (8, 8), "writes and scans are not counted");
    }

    #[test]
    fn key_specifications_match_redis() {
        let uses = |name: &str| {
            let specs = table::find(name.as_bytes()).unwrap().row.key_specs(1);
            specs.iter().map(|spec| spec.flags.join(" ")).collect::<Vec<_>>()
        };
        assert_eq!(uses("del"), ["RM delete"]);
        assert_eq!(uses("exists"), ["RO"]);
        assert_eq!(uses("ttl"), ["RO access"]);
        assert_eq!(uses("expire"), ["RW update"]);
        assert_eq!(uses("move"), ["RW access update"]);
        assert_eq!(uses("rename"), ["RW access delete", "OW update"]);
        assert_eq!(uses("renamenx"), ["RW access delete", "OW insert"]);
        assert_eq!(uses("copy"), ["RO access", "OW update"]);
        assert_eq!(uses("restore"), ["OW update"]);
    }
}
