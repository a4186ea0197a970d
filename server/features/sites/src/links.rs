//! All links of a node: which are needed, what the queues must keep for them, and how each site is doing.

use crate::keyspace::Keyspace;
use crate::link::Link;
use crate::messages::Greeting;
use crate::settlement::Settlement;
use crate::site::{OWN, Site};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;

/// For how long a delivered change may still be lost in a failover of its receiver.
const SETTLE_MS: u64 = 10_000;

/// For how long a link without a connection is kept. Afterwards, a sync replaces it.
const KEPT_MS: u64 = 3_600_000;

/// How two sites disagree.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("its site has the same name as this one: give each site its own --site")]
    SameName,
    /// The node belongs to the site with this name.
    #[error("it belongs to the site '{0}': correct --site-peer")]
    OtherName(String),
    /// The other site does not list this one, or lists other sites and has taken the same number.
    #[error("its --site-peer lacks a site: each site must list all others")]
    Peers,
    #[error("keys cross only where the rules agree{}{}", only("here", .ours, .theirs), only("there", .theirs, .ours))]
    Rules { ours: Vec<String>, theirs: Vec<String> },
    /// The other clock is ahead by this many milliseconds.
    #[error("its clock is {}, so TTLs and the order of concurrent writes are wrong: synchronize the clocks", skew(*.0))]
    Clocks(i64),
}

/// Lists the first of the rules that only one place has.
fn only(place: &str, rules: &[String], others: &[String]) -> String {
    rules.iter().filter(|rule| !others.contains(rule)).take(3).map(|rule| format!("; only {place}: {rule}")).collect()
}

fn skew(ms: i64) -> String {
    format!("{} s {}", (ms.unsigned_abs() + 500) / 1000, if ms > 0 { "ahead" } else { "behind" })
}

/// The links to one site, taken together.
#[derive(Clone, Debug, Default)]
pub struct LinkReport {
    /// Whether this node serves any slot.
    pub is_sending: bool,
    /// The slots of this node that no connected node of the other site serves.
    pub unlinked_slots: usize,
    pub mismatch: Option<Mismatch>,
    /// The age of the oldest change that the other site may lack.
    pub lag_ms: u64,
    pub queue_bytes: u64,
    pub round_trip_ms: u64,
    pub clock_difference_ms: i64,
    /// `None` without a sync.
    pub sync_percent: Option<u64>,
    /// Whether keys can cross in both directions.
    pub is_mutual: bool,
}

impl LinkReport {
    /// Whether changes wait for longer than a working link takes.
    pub fn is_late(&self) -> bool {
        self.unlinked_slots > 0 || self.lag_ms > self.round_trip_ms + 500
    }
}

/// The links of a node, by the id of their receiver.
#[derive(Default)]
pub struct Links {
    by_node: BTreeMap<u64, Link>,
    created: u64,
    settlement: Settlement,
    /// Unix times, and how far the queue of invalidations had been sent to all sites by then.
    sent_invalidations: VecDeque<(u64, u64)>,
    /// For each site, the Unix time up to which it has all queued changes.
    delivered_ms: BTreeMap<usize, u64>,
}

impl Links {
    /// Takes the first greeting on a connection to the site with the index `peer`. Returns `false` if its link has another
    /// connection, since a node may have several addresses. [`Link::greeted`] has to follow.
    ///
    /// # Errors
    ///
    /// Why nothing may be sent to the node.
    pub fn connect(&mut self, site: &Site, peer: usize, greeting: &Greeting, now_ms: u64) -> Result<bool, Mismatch> {
        let name = greeting.names.first().cloned().unwrap_or_default();
        if name == site.names[OWN] {
            return Err(Mismatch::SameName);
        }
        if name != site.names[peer] {
            return Err(Mismatch::OtherName(name));
        }
        if !greeting.names.contains(&site.names[OWN]) || greeting.number == site.number {
            return Err(Mismatch::Peers);
        }
        let link = self.by_node.entry(greeting.node).or_insert_with(|| {
            self.created += 1;
            Link::new(site, peer, self.created << 40, now_ms)
        });
        Ok(!std::mem::replace(&mut link.is_connected, true))
    }

    /// The link of a connection.
    pub fn of(&mut self, node: u64) -> &mut Link {
        self.by_node.get_mut(&node).expect("a link stays while it is connected")
    }

    /// Frees what is no longer needed. Returns a report for each other site. Called several times a second.
    pub fn maintain(&mut self, site: &Site, keys: &impl Keyspace) -> Vec<LinkReport> {
        let now_ms = keys.now_ms();
        for link in self.by_node.values_mut() {
            link.follow_tenures(site);
            if link.is_connected && (!link.has_slots() || link.pending_bytes(site) == 0) {
                link.delivered_ms = now_ms;
            }
        }
        self.settle(site, keys);
        let reports: Vec<LinkReport> = (1..site.names.len()).map(|peer| self.report(site, peer, now_ms)).collect();
        self.by_node.retain(|_, link| {
            let may_return = reports[link.peer - 1].unlinked_slots > 0 && now_ms < link.delivered_ms + KEPT_MS;
            link.is_connected || link.has_slots() && may_return
        });
        let sending = || self.by_node.values().filter(|link| link.has_slots());
        let sent = sending().map(|link| link.key_offset).min().unwrap_or(u64::MAX);
        while site.queue.lock().pop_before(sent).is_some() {}
        let sent = sending().map(|link| link.deletion_offset).min().unwrap_or(u64::MAX);
        while site.deletions.lock().pop_before(sent).is_some() {}
        for sender in site.senders.lock().values_mut().filter(|sender| now_ms.abs_diff(sender.last_seen_ms) > KEPT_MS) {
            sender.assembly.1 = Vec::new();
        }
        site.tombstones.shrink_to(site.budget() / 4, 0);
        let has_jumped =
            self.sent_invalidations.back().is_some_and(|(at_ms, _)| at_ms.abs_diff(now_ms) > SETTLE_MS / 2);
        if has_jumped || reports.iter().any(|report| report.unlinked_slots > 0 || report.lag_ms > SETTLE_MS / 2) {
            // The next primary of the other site will need the last invalidations again.
            self.sent_invalidations.clear();
            return reports;
        }
        let mut watermarks = site.watermarks.lock();
        let sent = sending().map(|link| link.invalidation_offset).min().unwrap_or(watermarks.queue.end());
        watermarks.queue.close_block();
        self.sent_invalidations.push_back((now_ms, sent));
        while let Some((_, settled)) =
            self.sent_invalidations.pop_front_if(|(at_ms, _)| at_ms.abs_diff(now_ms) > SETTLE_MS)
        {
            watermarks.trim(settled.min(sent));
        }
        reports
    }

    /// Finds out whether the node has caught up, and how far all sites have come.
    fn settle(&mut self, site: &Site, keys: &impl Keyspace) {
        let tenures = site.tenures();
        if tenures.runs.is_empty() {
            return;
        }
        let mut exchanges = Vec::new();
        let mut synced = Vec::new();
        for link in self.by_node.values_mut().filter(|link| link.is_connected && link.has_slots()) {
            if let Some(exchange) = link.update_progress(site, keys) {
                exchanges.push(exchange);
                synced.push(&*link);
            }
        }
        let served: usize = tenures.runs.iter().map(|(slots, _)| slots.len()).sum();
        let of_site = |peer| synced.iter().filter(move |link| link.peer == peer);
        let is_synced = |peer| {
            of_site(peer).any(|link| link.shared_count == served)
                || tenures.served().all(|slot| of_site(peer).any(|link| link.shares(slot)))
        };
        let has_caught_up = |peer| of_site(peer).all(|link| link.greeting.history.has_caught_up);
        let are_all_synced = (1..site.names.len()).all(is_synced);
        if !site.has_caught_up() {
            let has_source = (1..site.names.len()).any(|peer| is_synced(peer) && has_caught_up(peer));
            site.horizons.has_caught_up.store(are_all_synced || has_source, Relaxed);
        }
        for peer in (1..site.names.len()).filter(|peer| is_synced(*peer)) {
            let delivered = of_site(peer).filter_map(|link| link.delivered).map(|it| it.progress.mark).min();
            site.horizons.delivered[peer].raise(delivered.unwrap_or_default());
            site.horizons.owed.fetch_and(!(1 << peer), Relaxed);
        }
        let has_released = self.settlement.step(site, keys, &exchanges, are_all_synced);
        if has_released && site.horizons.has_refused.swap(false, Relaxed) {
            self.by_node.values_mut().for_each(Link::request_sync);
        }
    }

    fn report(&mut self, site: &Site, peer: usize, now_ms: u64) -> LinkReport {
        let tenures = site.tenures();
        let served: usize = tenures.runs.iter().map(|(slots, _)| slots.len()).sum();
        let sending = || self.by_node.values().filter(|link| link.peer == peer && link.has_slots());
        let connected = || sending().filter(|link| link.is_connected && !link.is_repeating);
        let unlinked_slots = served.saturating_sub(connected().map(|link| link.shared_count).sum());
        let delivered_ms = self.delivered_ms.entry(peer).or_insert(now_ms);
        if unlinked_slots == 0 {
            *delivered_ms = connected().map(|link| link.delivered_ms).min().unwrap_or(now_ms);
        }
        let of_clocks =
            connected().find(|link| !link.clocks_agree).map(|link| Mismatch::Clocks(link.clock_difference_ms));
        let of_rules = connected().find(|link| link.greeting.rules_digest != tenures.rules_digest);
        let of_rules =
            of_rules.map(|link| Mismatch::Rules { ours: tenures.rules.clone(), theirs: link.greeting.rules.clone() });
        let progress =
            sending().filter_map(Link::sync_progress).reduce(|one, other| (one.0 + other.0, one.1 + other.1));
        LinkReport {
            is_sending: served > 0,
            is_mutual: unlinked_slots == 0
                && connected().all(|link| link.is_in_order() && site.senders.lock().contains_key(&link.greeting.node)),
            unlinked_slots,
            mismatch: of_clocks.or(of_rules),
            lag_ms: now_ms.saturating_sub(*delivered_ms),
            queue_bytes: sending().map(|link| link.pending_bytes(site)).max().unwrap_or(0),
            round_trip_ms: connected().map(|link| link.round_trip_ms).max().unwrap_or(0),
            clock_difference_ms: connected()
                .map(|link| link.clock_difference_ms)
                .max_by_key(|ms| ms.unsigned_abs())
                .unwrap_or(0),
            sync_percent: progress.map(|(done, all)| (100 * done / all.max(1)).min(99)),
        }
    }
}
