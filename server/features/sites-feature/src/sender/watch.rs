//! Ends the wait of a node that cannot catch up, and logs the keys that a node has lost.

use crate::state::Sites;
use larder_engine::Engine;
use larder_sites::LinkReport;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The longest wait with working links. Writes that outrun a link would make it endless.
const CATCH_UP_MAX: Duration = Duration::from_secs(1800);

/// The least time between two warnings of one kind.
const WARNING_PAUSE: Duration = Duration::from_secs(10);

const WARNINGS: [&str; 2] = [
    "keys were dropped because a lost deletion may have concerned them: a node has stopped before sending it or has returned \
     from an older file, or a partition has outlasted site-memory",
    "changes were too large for another site: a key and its value may have 8 MiB, and half of proto-max-bulk-len",
];

pub(super) struct SiteWatch {
    serving_since: Instant,
    alone_since: Instant,
    /// For each warning, the count that is logged, and when it may be repeated.
    logged: [(u64, Instant); 2],
}

impl SiteWatch {
    pub fn new() -> SiteWatch {
        let now = Instant::now();
        SiteWatch { serving_since: now, alone_since: now, logged: [(0, now); 2] }
    }

    /// While the node catches up, this makes its links report a sync.
    pub fn step(&mut self, engine: &Engine, reports: &mut [LinkReport]) {
        let sites = Sites::of(engine);
        let now = Instant::now();
        if !sites.site.is_catching_up() {
            self.serving_since = now;
        }
        if !sites.site.is_catching_up() || reports.iter().any(|report| report.is_mutual) {
            self.alone_since = now;
        }
        if now - self.alone_since > engine.settings.site_catch_up_timeout() || now - self.serving_since > CATCH_UP_MAX {
            sites.site.stop_waiting();
            tracing::warn!("this node could not catch up with another site, and is ready with the keys that it has");
        }
        for report in
            reports.iter_mut().filter(|it| sites.site.is_catching_up() || it.is_mutual && !sites.site.has_caught_up())
        {
            report.sync_percent.get_or_insert(0);
        }
        let counts = [&sites.site.dropped, &sites.site.oversized].map(|count| count.load(Relaxed));
        for ((count, warning), logged) in counts.into_iter().zip(WARNINGS).zip(&mut self.logged) {
            if count > logged.0 && now >= logged.1 {
                tracing::warn!("{} {warning}", count - logged.0);
                *logged = (count, now + WARNING_PAUSE);
            }
        }
    }
}
