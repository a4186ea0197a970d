//! `INFO sites`: the node's tombstones, and its links to other sites.

use crate::state::Sites;
use std::fmt::Display;
use std::sync::atomic::Ordering::Relaxed;

pub fn write(sites: &Sites, put: &mut dyn FnMut(&str, &dyn Display)) {
    let site = &sites.site;
    let peers = sites.peers.lock().clone();
    let (tombstones, forgotten) = site.tombstone_counts();
    put("site_name", &site.names[0]);
    put("site_peers", &peers.len());
    put("site_catching_up", &u8::from(site.is_unready()));
    put("site_tombstones", &tombstones);
    put("site_tombstones_forgotten", &forgotten);
    put("site_memory_bytes", &site.used_bytes());
    put("site_memory_max_bytes", &site.budget());
    put("site_keys_dropped", &site.dropped.load(Relaxed));
    put("site_keys_oversized", &site.oversized.load(Relaxed));
    for (number, peer) in peers.iter().enumerate() {
        let report = &peer.report;
        let counters = &site.counters[number + 1];
        put(
            &format!("site_link{number}"),
            &format_args!(
                "name={},state={},lag_ms={},queue_bytes={},round_trip_ms={},clock_difference_ms={},sync_percent={},sent={},\
                 received={},sent_bytes={},conflicts={},syncs={}",
                site.names[number + 1],
                peer.state(),
                report.lag_ms,
                report.queue_bytes,
                report.round_trip_ms,
                report.clock_difference_ms,
                report.sync_percent.unwrap_or(100),
                counters.sent.load(Relaxed),
                counters.received.load(Relaxed),
                counters.sent_bytes.load(Relaxed),
                counters.conflicts.load(Relaxed),
                counters.syncs.load(Relaxed),
            ),
        );
        if let Some(problem) = peer.problem() {
            // It may quote the other site.
            put(&format!("site_link{number}_problem"), &problem.replace(char::is_control, " "));
        }
    }
}
