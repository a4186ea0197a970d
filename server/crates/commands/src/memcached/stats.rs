//! `stats`.

use super::*;
use crate::table;
use std::fmt::{Display, Write as _};
use std::sync::atomic::Ordering::Relaxed;

pub const STATS: Command = Command {
    name: "MEMCACHED.STATS",
    run: stats,
    summary: "Returns the statistics of this node in the format of memcached.",
    args: &[text("group").many().optional()],
    flags: Flags::LOADING.union(Flags::STALE).union(OUTSIDE_TRANSACTIONS),
    ..MEMCACHED
};

fn stats(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let mut lines = String::new();
    match args.rest().next() {
        None => general(cx.engine, &mut lines),
        Some(b"settings") => settings(cx.engine, &mut lines),
        // There are no slab classes.
        Some(b"items" | b"slabs" | b"sizes" | b"conns") => {}
        Some(_) => return reply_line(cx, "ERROR"),
    }
    lines.push_str("END\r\n");
    cx.reply.text(&lines);
    REPLIED
}

fn put(lines: &mut String, name: &str, value: impl Display) {
    let _ = write!(lines, "STAT {name} {value}\r\n");
}

fn general(engine: &Engine, lines: &mut String) {
    let (totals, traffic) = (engine.store.totals(), engine.stats.traffic());
    let counters = totals.counters;
    let sets = ["SET", "SETEX", "PSETEX", "SETNX", "MEMCACHED.SET"]
        .map(|name| table::find(name.as_bytes()).map_or(0, |info| engine.stats.command(info.stats_index).0));
    put(lines, "pid", std::process::id());
    put(lines, "uptime", engine.started.elapsed().as_secs());
    put(lines, "time", engine.clock.now_ms() / 1000);
    put(lines, "version", PROTOCOL_VERSION);
    put(lines, "larder_version", env!("CARGO_PKG_VERSION"));
    put(lines, "pointer_size", usize::BITS);
    put(lines, "max_connections", engine.admission().clients_max);
    put(lines, "curr_connections", engine.clients.len());
    put(lines, "total_connections", engine.stats.connections.load(Relaxed));
    put(lines, "rejected_connections", engine.stats.connections_rejected.load(Relaxed));
    put(lines, "cmd_get", counters.hits + counters.misses);
    put(lines, "cmd_set", sets.iter().sum::<u64>());
    put(lines, "get_hits", counters.hits);
    put(lines, "get_misses", counters.misses);
    put(lines, "bytes_read", traffic.input_bytes);
    put(lines, "bytes_written", traffic.output_bytes);
    put(lines, "limit_maxbytes", engine.store.memory_max());
    put(lines, "threads", engine.workers);
    put(lines, "bytes", engine.store.used_bytes());
    put(lines, "curr_items", engine.store.keys(0));
    put(lines, "evictions", counters.evicted);
    put(lines, "expired", counters.expired);
}

fn settings(engine: &Engine, lines: &mut String) {
    put(lines, "maxbytes", engine.store.memory_max());
    put(lines, "maxconns", engine.admission().clients_max);
    put(lines, "tcpport", engine.settings.memcached_port());
    put(lines, "udpport", 0);
    put(lines, "num_threads", engine.workers);
    put(lines, "item_size_max", engine.tuning.bulk_len_max());
    put(lines, "cas_enabled", "yes");
}
