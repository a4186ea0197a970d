//! `MEMORY`: memory usage of single keys and of the node.

use super::info::InfoSource;
use super::info_text::{human, ratio};
use super::memory_usage::MemoryUsage;
use super::*;

pub const MEMORY: Command = Command {
    name: "MEMORY",
    reach: Some(Reach::ThisNode),
    summary: "Returns information about memory usage.",
    complexity: "Depends on subcommand.",
    since: "4.0.0",
    subcommands: &[
        Command {
            name: "DOCTOR",
            run: doctor,
            summary: "Returns a diagnosis of memory problems, with advice.",
            tips: SHARDS,
            ..ROW
        },
        Command {
            run: |cx, _| {
                help(
                    cx,
                    "MEMORY",
                    &[
                        "DOCTOR",
                        "    Returns a diagnosis of memory problems, with advice.",
                        "MALLOC-STATS",
                        "    Returns the memory usage of the store's arenas.",
                        "PURGE",
                        "    Returns free memory to the operating system.",
                        "STATS",
                        "    Returns memory statistics.",
                        "USAGE <key> [SAMPLES <count>]",
                        "    Returns the memory usage of <key> and its value in bytes. It is exact, so",
                        "    <count> is ignored.",
                    ],
                )
            },
            since: "4.0.0",
            ..HELP
        },
        Command {
            name: "MALLOC-STATS",
            run: malloc_stats,
            summary: "Returns the memory usage of the store's arenas.",
            tips: SHARDS,
            ..ROW
        },
        Command {
            name: "PURGE",
            run: purge,
            summary: "Returns free memory to the operating system.",
            tips: ALL_SHARDS,
            ..ROW
        },
        Command { name: "STATS", run: stats, summary: "Returns memory statistics.", tips: SHARDS, ..ROW },
        Command {
            name: "USAGE",
            run: usage,
            summary: "Returns the memory usage of a key and its value in bytes.",
            complexity: "O(1)",
            args: &[key("key", KeyAccess::Read), int("count").after("SAMPLES").optional()],
            flags: Flags::READONLY.union(Flags::INSPECTS_KEY),
            // The size of a value is known without reading it.
            spec_flags: KeySpecFlags::Flags(&["RO"]),
            ..ROW
        },
    ],
    ..SERVER
};

const ROW: Command = Command { since: "4.0.0", ..SERVER };

const SHARDS: &[&str] = &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];

fn usage(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    while !args.is_empty() {
        if !args.take("SAMPLES") || args.is_empty() {
            return Err(ErrorReply::Syntax);
        }
        if args.int()? < 0 {
            return Err(ErrorReply::Syntax);
        }
    }
    match cx.store.peek(key) {
        Some(entry) => cx.reply.count(entry.memory()),
        None => cx.reply.null(),
    }
    REPLIED
}

fn stats(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let source = InfoSource::new(cx.engine, cx.now_ms());
    let usage = MemoryUsage::of(&source);
    let totals = source.totals();
    let keys: usize = totals.keys.iter().sum();
    let dbs: Vec<usize> = totals.filled_databases();
    cx.reply.map(BEFORE_DBS.len() + dbs.len() + AFTER_DBS);
    let (texts, codes) = (cx.engine.scripts.size().1 as u64, cx.engine.functions.libraries().code_bytes() as u64);
    let before = [usage.peak, usage.used, usage.startup, 0, 0, usage.clients, 0, 0, texts, codes];
    for (name, bytes) in BEFORE_DBS.iter().zip(before) {
        put(cx, name, bytes as i64);
    }
    for &db in &dbs {
        database_overhead(cx, db, usage.index, totals.keys[db], keys);
    }
    put(cx, "overhead.total", usage.overhead() as i64);
    put(cx, "keys.count", keys as i64);
    put(cx, "keys.bytes-per-key", (usage.index + usage.dataset()).checked_div(keys as u64).unwrap_or(0) as i64);
    put(cx, "dataset.bytes", usage.dataset() as i64);
    put_ratio(cx, "dataset.percentage", usage.dataset_percent());
    put_ratio(cx, "peak.percentage", usage.peak_percent());
    put(cx, "allocator.allocated", usage.allocated() as i64);
    put(cx, "allocator.active", usage.used as i64);
    put(cx, "allocator.resident", usage.resident as i64);
    put_ratio(cx, "allocator-fragmentation.ratio", usage.hole_ratio());
    put(cx, "allocator-fragmentation.bytes", usage.holes as i64);
    put_ratio(cx, "allocator-rss.ratio", usage.resident_ratio());
    put(cx, "allocator-rss.bytes", usage.resident_excess());
    put_ratio(cx, "rss-overhead.ratio", usage.file_ratio());
    put(cx, "rss-overhead.bytes", usage.files as i64);
    put_ratio(cx, "fragmentation", usage.resident_ratio());
    put(cx, "fragmentation.bytes", usage.resident_excess());
    REPLIED
}

const BEFORE_DBS: [&str; 10] = [
    "peak.allocated",
    "total.allocated",
    "startup.allocated",
    "replication.backlog",
    "clients.slaves",
    "clients.normal",
    "cluster.links",
    "aof.buffer",
    "lua.caches",
    "functions.caches",
];

/// The number of fields after those of the databases.
const AFTER_DBS: usize = 17;

/// All databases share the indexes of the store. Each is shown a share in proportion to its keys.
fn database_overhead(cx: &mut Ctx<'_>, db: usize, index: u64, keys: usize, keys_of_all: usize) {
    let share = index as f64 * ratio(keys as u64, keys_of_all as u64);
    cx.reply.text(&format!("db.{db}"));
    cx.reply.map(3);
    put(cx, "overhead.hashtable.main", share as i64);
    put(cx, "overhead.hashtable.expires", 0);
    put(cx, "overhead.hashtable.slot-to-keys", 0);
}

fn put(cx: &mut Ctx<'_>, name: &str, n: i64) {
    cx.reply.text(name);
    cx.reply.int(n);
}

fn put_ratio(cx: &mut Ctx<'_>, name: &str, ratio: f64) {
    cx.reply.text(name);
    cx.reply.double(ratio);
}

fn malloc_stats(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let source = InfoSource::new(cx.engine, cx.now_ms());
    let usage = MemoryUsage::of(&source);
    let lines = [
        ("records with their keys and values", usage.live),
        ("holes between them", usage.holes),
        ("tables, queues, ghosts and wheels", usage.index),
        ("client buffers", usage.clients),
        ("copies of hot keys", usage.hot_copies),
        ("together", usage.used),
        ("resident, according to the system", usage.resident_with_files()),
    ];
    let text: String =
        lines.iter().map(|(label, bytes)| format!("{bytes:>16} {:>9}  {label}\n", human(*bytes))).collect();
    cx.reply.verbatim(&text);
    REPLIED
}

fn purge(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.engine.store.compact_all();
    cx.reply.ok();
    REPLIED
}

/// With less data than this, the memory statistics are not meaningful.
const DOCTOR_MIN: u64 = 5 << 20;

fn doctor(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let source = InfoSource::new(cx.engine, cx.now_ms());
    let usage = MemoryUsage::of(&source);
    let text = diagnosis(&usage, cx.engine.clients.len());
    cx.reply.verbatim(&text);
    REPLIED
}

fn diagnosis(usage: &MemoryUsage, clients: usize) -> String {
    let used = usage.clients + usage.index + usage.dataset();
    if used < DOCTOR_MIN {
        let used = human(used);
        return format!("The data and the clients use {used}, which is too little for a diagnosis.\n");
    }
    let mut findings = Vec::new();
    if ratio(usage.peak, usage.used) > 1.5 {
        findings.push(format!(
            "Peak: the node used {} at its peak and uses {} now. Freed memory goes back to the system, and a resident \
             set well above used_memory shrinks as memory is reused.",
            human(usage.peak),
            human(usage.used)
        ));
    }
    if usage.hole_ratio() > 1.4 && usage.holes > 10 << 20 {
        findings.push(format!(
            "Fragmentation: {} of the arenas are unused holes between records. MEMORY PURGE compacts them.",
            human(usage.holes)
        ));
    }
    if usage.resident_ratio() > 1.4 && usage.resident_excess() > 10 << 20 {
        findings.push(format!(
            "Resident set: the system reports {} resident for {} in use. Many large values that were written and \
             deleted leave the allocator with partly used pages.",
            human(usage.resident),
            human(usage.used)
        ));
    }
    if clients > 0 && usage.clients / clients as u64 > 200 << 10 {
        findings.push(format!(
            "Buffers: {clients} clients use {}. CLIENT LIST shows those with a large tot-mem. They read their \
             replies slowly or send very large requests.",
            human(usage.clients)
        ));
    }
    match findings.as_slice() {
        [] => "No memory problems found.\n".to_owned(),
        found => found.iter().map(|finding| format!("* {finding}\n")).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FINE: MemoryUsage = MemoryUsage {
        used: 100 << 20,
        startup: 0,
        peak: 110 << 20,
        resident: 105 << 20,
        files: 0,
        clients: 0,
        hot_copies: 0,
        index: 10 << 20,
        live: 88 << 20,
        holes: 2 << 20,
    };

    #[test]
    fn the_doctor_reports_only_actual_problems() {
        assert!(
            diagnosis(&MemoryUsage { used: 1000, index: 0, live: 1000, holes: 0, ..FINE }, 1).contains("too little")
        );
        assert!(diagnosis(&FINE, 1).starts_with("No memory problems"));
        let unhealthy = MemoryUsage { peak: 300 << 20, holes: 40 << 20, live: 50 << 20, resident: 200 << 20, ..FINE };
        let text = diagnosis(&unhealthy, 1);
        assert!(text.contains("Peak:") && text.contains("Fragmentation:") && text.contains("Resident set:"), "{text}");
        assert!(!text.contains("Buffers:"));
        assert!(diagnosis(&MemoryUsage { clients: 1 << 20, ..FINE }, 2).contains("Buffers:"));
    }
}
