//! `stats`. There are no slab classes, so tools that ask for them find all keys in class 1.

use super::*;
use crate::table;
use larder_observe::process::{self, CpuScope};
use std::fmt::{Display, Write as _};
use std::sync::atomic::Ordering::Relaxed;

pub const STATS: Command = Command {
    name: "MEMCACHED.STATS",
    reach: Some(Reach::ThisNode),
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
        Some(b"items") => items(cx.engine, &mut lines),
        Some(b"slabs") => slabs(cx.engine, &mut lines),
        Some(b"sizes") => put(&mut lines, "sizes_status", "disabled"),
        Some(b"conns") => {}
        Some(_) => return reply_line(cx, "ERROR"),
    }
    lines.push_str("END\r\n");
    cx.reply.text(&lines);
    REPLIED
}

fn put(lines: &mut String, name: &str, value: impl Display) {
    let _ = write!(lines, "STAT {name} {value}\r\n");
}

/// The statistics that count an event, and whether a slab class has them, too.
const EVENTS: [(&str, MemcachedEvent, bool); 11] = [
    ("delete_misses", MemcachedEvent::DeleteMiss, false),
    ("delete_hits", MemcachedEvent::DeleteHit, true),
    ("incr_misses", MemcachedEvent::IncrMiss, false),
    ("incr_hits", MemcachedEvent::IncrHit, true),
    ("decr_misses", MemcachedEvent::DecrMiss, false),
    ("decr_hits", MemcachedEvent::DecrHit, true),
    ("cas_misses", MemcachedEvent::CasMiss, false),
    ("cas_hits", MemcachedEvent::CasHit, true),
    ("cas_badval", MemcachedEvent::CasMismatch, true),
    ("touch_hits", MemcachedEvent::TouchHit, true),
    ("touch_misses", MemcachedEvent::TouchMiss, false),
];

/// The commands that `cmd_set` counts.
const SETS: &[&str] = &["SET", "SETEX", "PSETEX", "SETNX", "MEMCACHED.SET"];

/// How often some commands have run, and how often they have failed.
fn calls(engine: &Engine, names: &[&str]) -> (u64, u64) {
    let found = names.iter().filter_map(|name| table::find(name.as_bytes()));
    let each = found.map(|info| engine.stats.command(info.stats_index));
    each.fold((0, 0), |sum, (calls, _, _, failed)| (sum.0 + calls, sum.1 + failed))
}

fn general(engine: &Engine, lines: &mut String) {
    let counters = engine.store.totals().counters;
    let traffic = engine.stats.traffic();
    let cpu = process::cpu(CpuScope::Process);
    let (sets, failed_sets) = calls(engine, SETS);
    let events = |event: MemcachedEvent| engine.stats.memcached(event);
    put(lines, "pid", std::process::id());
    put(lines, "uptime", engine.started.elapsed().as_secs());
    put(lines, "time", engine.clock.now_ms() / 1000);
    put(lines, "version", PROTOCOL_VERSION);
    put(lines, "larder_version", env!("CARGO_PKG_VERSION"));
    put(lines, "pointer_size", usize::BITS);
    for (name, time) in [("rusage_user", cpu.user), ("rusage_system", cpu.system)] {
        put(lines, name, format_args!("{}.{:06}", time.as_secs(), time.subsec_micros()));
    }
    put(lines, "max_connections", engine.admission().clients_max);
    put(lines, "curr_connections", engine.clients.len());
    put(lines, "total_connections", engine.stats.connections.load(Relaxed));
    put(lines, "rejected_connections", engine.stats.connections_rejected.load(Relaxed));
    put(lines, "cmd_get", counters.hits + counters.misses);
    put(lines, "cmd_set", sets);
    put(lines, "cmd_flush", calls(engine, &["FLUSHDB", "FLUSHALL"]).0);
    put(lines, "cmd_touch", events(MemcachedEvent::TouchHit) + events(MemcachedEvent::TouchMiss));
    put(lines, "get_hits", counters.hits);
    put(lines, "get_misses", counters.misses);
    for (name, event, _) in EVENTS {
        put(lines, name, events(event));
    }
    put(lines, "bytes_read", traffic.input_bytes);
    put(lines, "bytes_written", traffic.output_bytes);
    put(lines, "limit_maxbytes", engine.store.memory_max());
    // At the limit, connections are accepted and then refused.
    put(lines, "accepting_conns", 1);
    put(lines, "listen_disabled_num", 0);
    put(lines, "threads", engine.workers);
    put(lines, "bytes", engine.store.used_bytes());
    put(lines, "curr_items", engine.store.keys(0));
    put(lines, "total_items", sets.saturating_sub(failed_sets + events(MemcachedEvent::NotStored)));
    put(lines, "evictions", counters.evicted);
    put(lines, "reclaimed", counters.expired);
    put(lines, "expired", counters.expired);
}

fn items(engine: &Engine, lines: &mut String) {
    let keys = engine.store.keys(0);
    if keys > 0 {
        let totals = engine.store.totals();
        put(lines, "items:1:number", keys);
        put(lines, "items:1:mem_requested", totals.live_bytes);
        put(lines, "items:1:evicted", totals.counters.evicted);
        put(lines, "items:1:reclaimed", totals.counters.expired);
    }
}

fn slabs(engine: &Engine, lines: &mut String) {
    let keys = engine.store.keys(0);
    if keys > 0 {
        let totals = engine.store.totals();
        // Records have any size, so a chunk is the average one.
        put(lines, "1:chunk_size", totals.live_bytes.div_ceil(keys));
        put(lines, "1:total_chunks", keys);
        put(lines, "1:used_chunks", keys);
        put(lines, "1:free_chunks", 0);
        put(lines, "1:get_hits", totals.counters.hits);
        put(lines, "1:cmd_set", calls(engine, SETS).0);
        for (name, event, _) in EVENTS.into_iter().filter(|(_, _, is_of_class)| *is_of_class) {
            put(lines, &format!("1:{name}"), engine.stats.memcached(event));
        }
    }
    put(lines, "active_slabs", u8::from(keys > 0));
    put(lines, "total_malloced", engine.store.used_bytes());
}

fn settings(engine: &Engine, lines: &mut String) {
    put(lines, "maxbytes", engine.store.memory_max());
    put(lines, "maxconns", engine.admission().clients_max);
    put(lines, "tcpport", engine.settings.memcached_port());
    put(lines, "udpport", 0);
    put(lines, "num_threads", engine.workers);
    put(lines, "item_size_max", engine.tuning.bulk_len_max());
    put(lines, "cas_enabled", "yes");
    put(lines, "binding_protocol", "auto-negotiate");
    put(lines, "auth_enabled_sasl", if engine.users.need_login() { "yes" } else { "no" });
    put(lines, "flush_enabled", "yes");
    put(lines, "dump_enabled", "yes");
}
