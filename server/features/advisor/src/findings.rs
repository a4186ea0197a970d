//! The detectors. They judge counts, and know neither a node nor the time.

use crate::evidence::{Evidence, NODE_READS, RuleEvidence};
use crate::groups::Group;
use crate::proposal::Proposal;
use larder_base::duration;
use larder_engine::routing_notices::CROSS_SLOT_ADVICE;
use larder_operations::room;
use larder_rules::lease::loaders_of_first_load;
use larder_rules::lease_wait;
use larder_store::Eviction;
use larder_store::LoadCounts;
use std::time::Duration;

/// The time of a load, where none was measured.
const ASSUMED_LOAD_MS: u64 = 5;

/// An avalanche has this many times the usual loads of a second, after or before this many times the usual expiries.
const PEAK_FACTOR: u64 = 5;
const EXPIRY_FACTOR: u64 = 20;

/// The longest wait that is proposed. Common clients give up after 5 s.
const WAIT_MAX: Duration = Duration::from_secs(4);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub kind: &'static str,
    pub prefix: Vec<u8>,
    /// Sentences for people, without the prefix.
    pub text: String,
    /// The database's time that the proposal saves, or moves out of a peak.
    pub saved_ms: u64,
    /// The loads now, and the least and most with the proposal. For an avalanche they are those of its worst second.
    pub loads: Option<[u64; 3]>,
    pub proposal: Option<Proposal>,
}

pub const EVICTED_QUEUE: &str = "evicted queue";
pub const REFUSED_WRITES: &str = "refused writes";

/// The finding about a cluster's clients. It concerns no prefix, and needs a setting instead of a rule.
pub fn of_routing(evidence: &Evidence) -> Option<Finding> {
    let count = evidence.cross_slot_commands;
    if count == 0 {
        return None;
    }
    let text = format!("commands that cannot span shards, with keys in several slots: {count}. {CROSS_SLOT_ADVICE}.");
    Some(Finding { kind: "cross-slot commands", prefix: Vec::new(), text, saved_ms: 0, loads: None, proposal: None })
}

/// The findings about nodes that are full and can evict nothing. Only the operator knows which keys may go, so there is no proposal.
pub fn of_refused_writes(evidence: &Evidence) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (policy, count) in &evidence.refused_writes {
        let remedy = Eviction::named(policy).map_or("", room::remedy);
        let text = format!("writes that got OOM: {count}. {remedy}");
        findings.push(Finding {
            kind: REFUSED_WRITES,
            prefix: Vec::new(),
            text,
            saved_ms: 0,
            loads: None,
            proposal: None,
        });
    }
    findings
}

impl Group<'_> {
    fn field(&self, name: &str) -> Option<&str> {
        self.rule?.1.field(name)
    }

    /// `loads` is as in [`Finding::loads`].
    fn finding(
        &self,
        kind: &'static str,
        mut text: String,
        loads: Option<[u64; 3]>,
        changes: &[&str],
    ) -> Option<Finding> {
        let saved = loads.map_or(0, |[now, _, most]| now.saturating_sub(most));
        let saved_ms = saved.saturating_mul(self.counts.load_ms().unwrap_or(ASSUMED_LOAD_MS));
        let proposal = if changes.is_empty() { None } else { Proposal::set(&self.prefix, self.rule, changes) };
        if proposal.is_none() && !changes.is_empty() {
            text += " No rule can cover just these keys.";
        }
        Some(Finding { kind, prefix: self.prefix.clone(), text, saved_ms, loads, proposal })
    }

    fn span(&self) -> String {
        time_text(self.counts.span_ms.max(1000))
    }

    pub fn evicted_queues(&self) -> Option<Finding> {
        let count = Some(self.counts.evicted_queues).filter(|count| *count > 0)?;
        let text = format!("lists or streams without a TTL were evicted: {count}. If they held jobs, those are lost.");
        self.finding(EVICTED_QUEUE, text, None, &["evict", "off"])
    }

    /// The fields that give the group's readers leases, as far as its rule lacks them.
    fn lease_fields(&self) -> Vec<&'static str> {
        let of_framework = self.framework.map_or(&[][..], |framework| framework.fields);
        let mut wanted = [&["lease", "on"], of_framework].concat();
        if 2 * self.counts.mget_stampedes >= self.counts.stampedes.max(1) && !wanted.contains(&"lease-mget") {
            wanted.extend(["lease-mget", "on"]);
        }
        wanted.chunks(2).filter(|field| self.field(field[0]) != Some(field[1])).flatten().copied().collect()
    }

    /// Whether stampedes come again and again. An empty cache has them for a moment only.
    fn stampedes_recur(&self) -> bool {
        let counts = &self.counts;
        counts.stampedes >= 2 && counts.warm_stampedes >= 1
            || counts.flush_waves >= 1
            || counts.later_waves >= 2
            || counts.stampede_seconds >= 30
    }

    pub fn stampede(&self) -> Option<Finding> {
        let counts = &self.counts;
        let usual_ms = counts.load_ms()?;
        // Slow loads have more duplicates than others.
        let load_ms = Some(counts.wasted_ms / counts.duplicates.max(1)).filter(|ms| *ms > 0).unwrap_or(usual_ms);
        let policy = self.rule.and_then(|(_, rule)| rule.policy()).unwrap_or_default();
        let released = counts.duplicates.min(counts.duplicated_loads * (loaders_of_first_load(load_ms) - 1));
        let wasted = counts.duplicates.saturating_sub(if policy.lease { released } else { 0 });
        let all_ms = counts.loads.saturating_mul(usual_ms).saturating_add(counts.duplicates.saturating_mul(load_ms));
        if !self.stampedes_recur() || wasted < 5 || wasted.saturating_mul(load_ms) < (all_ms / 20).max(250) {
            return None;
        }
        let slowest = Duration::from_millis(counts.slowest_ms);
        let patience = Duration::from_secs(counts.slowest_ms.div_ceil(500));
        let wait = duration::format(patience.min(WAIT_MAX));
        let lease_time = duration::format(patience);
        let mut changes: Vec<&str> = self.lease_fields();
        if patience > policy.lease_time {
            changes.extend(["lease-time", lease_time.as_str()]);
        }
        let mut spared = counts.duplicates.saturating_sub(released);
        let mut remark = "";
        let reads_stale = self.framework.is_none_or(|it| it.stale_fields.starts_with("stale-while-revalidate"));
        if reads_stale && (counts.shared_connections > 0 || slowest > WAIT_MAX) {
            // Stale values help only until a key is deleted, so this promises little.
            spared = counts.expired_duplicates / 4;
            remark = " Its readers cannot wait for that. With stale-while-revalidate, they get the expired value.";
            if self.field("stale-while-revalidate").is_none() {
                changes.extend(["stale-while-revalidate", "1m"]);
            }
        } else if slowest > lease_wait(&policy) && lease_wait(&policy) < WAIT_MAX {
            // A fixed wait would hold all readers of a missing row for its whole length.
            let is_always_filled = counts.unfilled_new + counts.unfilled_repeated == 0;
            spared = if is_always_filled { counts.duplicates.saturating_sub(counts.duplicated_loads) } else { spared };
            remark = " Readers would wait for it, so check their timeouts.";
            changes.extend([if is_always_filled { "lease-wait" } else { "lease-wait-max" }, wait.as_str()]);
        }
        if 2 * counts.unheld_stampedes > counts.stampedes {
            changes.clear();
            remark = " A lease holds only readers that use GET or MGET outside of transactions and scripts.";
        } else if changes.is_empty() {
            remark = " The lease does not hold these readers. An adapter or read-through would.";
        }
        let loads = counts.loads + counts.duplicates;
        let least = counts.loads;
        let most = if changes.is_empty() { loads } else { loads.saturating_sub(spared) };
        let effect = match most {
            _ if changes.is_empty() || Proposal::set(&self.prefix, self.rule, &changes).is_none() => String::new(),
            most if most == least => format!(" This rule would leave {least}."),
            most => format!(" This rule would leave {least} to {most}."),
        };
        let text = format!(
            "{loads} loads in {}, of which {} repeated another. One takes {}.{effect}{remark}",
            self.span(),
            counts.duplicates,
            time_text(load_ms)
        );
        let finding = self.finding("stampede", text, Some([loads, least, most]), &changes)?;
        Some(Finding { saved_ms: (loads - most).saturating_mul(load_ms), ..finding })
    }

    /// Whether this many misses without a write matter, among keys that are otherwise there.
    fn is_penetrated(&self, unfilled: u64) -> bool {
        let LoadCounts { hits, loads, unfilled_new, unfilled_repeated, .. } = self.counts;
        let misses = loads + unfilled_new + unfilled_repeated;
        let is_filled = loads >= 3 && loads >= misses / 100 && unfilled >= misses / 10;
        let is_warm = hits >= (hits + misses) / 5 && unfilled >= (hits + misses) / 25;
        unfilled >= 50 && (is_filled || is_warm) && self.field("guard").is_none()
    }

    /// The marker that the group's clients would store, unless its rule has one.
    fn marker(&self) -> Vec<&'static str> {
        let marker = self.framework.and_then(|framework| framework.marker).unwrap_or("json");
        if self.field("negative-ttl").is_some() {
            Vec::new()
        } else {
            vec!["absent-marker", marker, "negative-ttl", "1m"]
        }
    }

    pub fn repeated_misses(&self) -> Option<Finding> {
        let LoadCounts { unfilled_new: new, unfilled_repeated: repeated, .. } = self.counts;
        let marker = self.is_penetrated(repeated).then(|| self.marker())?;
        let remedy = match marker.get(1) {
            Some(&"django") => "If their rows do not exist, let the application store None for them.",
            Some(&"laravel") => "If their rows do not exist, let the application store false for them.",
            Some(&"spring") => "If their rows do not exist, let the application return null and cache it.",
            Some(&"rails") => "If their rows do not exist, let the application store nil for them.",
            Some(_) => "If their rows do not exist, let the application store null for them.",
            None => "The rule has a marker for missing rows, which the application does not store.",
        };
        let text = format!("{repeated} repeated misses in {} for keys that nobody writes. {remedy}", self.span());
        self.finding("possible penetration", text, Some([new + repeated, new / 2, 2 * new + repeated / 20]), &marker)
    }

    pub fn new_misses(&self) -> Option<Finding> {
        let LoadCounts { unfilled_new: new, unfilled_repeated: repeated, .. } = self.counts;
        let name: String = self
            .prefix
            .iter()
            .filter(|byte| byte.is_ascii_alphabetic())
            .take(32)
            .map(|byte| char::from(*byte))
            .collect();
        let name = if name.is_empty() { "keys" } else { &name };
        let changes = [self.marker(), vec!["guard", name]].concat();
        let text = format!(
            "{new} misses in {} for ever new keys that nobody writes. If their rows do not exist, fill the guard {name} with the \
             keys that do, by CACHE.GUARD.",
            self.span()
        );
        let all = new + repeated;
        self.finding("possible penetration", text, Some([all, 0, all / 100]), &changes)
            .filter(|_| self.is_penetrated(new))
    }

    pub fn stale_writes(&self) -> Option<Finding> {
        let count = Some(self.counts.stale_writes).filter(|count| *count >= 3 && self.field("lease").is_none())?;
        let text = format!(
            "{count} values were written after a deletion during their load. They may be outdated until their TTL ends."
        );
        self.finding("stale write", text, None, &self.lease_fields())
    }

    pub fn past_avalanche(&self) -> Option<Finding> {
        let LoadCounts { peak_loads: peak, peak_expired: expired, usual_loads: usual, ttl_ms, .. } = self.counts;
        if peak < PEAK_FACTOR * usual.max(5) || expired < EXPIRY_FACTOR * usual.max(5) {
            return None;
        }
        let text = format!("{expired} keys expired together, and the loads rose from {usual} to {peak} a second.");
        self.avalanche("avalanche", text, (peak, expired), ttl_ms)
    }

    pub fn coming_avalanche(&self) -> Option<Finding> {
        let counts = &self.counts;
        let (keys, in_ms) = (counts.expiring_together, counts.together_in_ms);
        let usual = counts.expiring / (counts.last_expiry_ms / 1000 + 1);
        // The database has delivered them this quickly before, or their TTLs slide.
        let is_harmless = keys <= 2 * counts.loads_max || counts.renewals >= keys / 2;
        let is_all = 2 * keys >= counts.expiring;
        if keys < 100 || keys < EXPIRY_FACTOR * usual && !is_all || is_harmless || counts.hits == 0 {
            return None;
        }
        let text = format!(
            "{keys} keys expire in the same second, {} from now. A rule spreads those that are written after it.",
            time_text(in_ms)
        );
        self.avalanche("coming avalanche", text, (keys, counts.expiring.min(2 * keys)), counts.ttl_ms.max(in_ms))
    }

    /// `keys` expire together, and `peak` of them are loaded within a second.
    fn avalanche(
        &self,
        kind: &'static str,
        mut text: String,
        (peak, keys): (u64, u64),
        ttl_ms: u64,
    ) -> Option<Finding> {
        /// The time over which expiries should be spread, if the TTL allows that.
        const SPREAD_MS: u64 = 60_000;
        let percent = (100 * SPREAD_MS / ttl_ms.max(1)).clamp(10, 50) / 10 * 10;
        if let Some(jitter) = self.field("ttl-jitter") {
            // Either the keys are older than the rule, or `of_rule` says that it does nothing.
            let is_wider = jitter.trim_end_matches('%').parse().is_ok_and(|jitter: u64| jitter < percent);
            if !is_wider || self.rule?.1.count("ttls_shortened") == 0 {
                return None;
            }
        }
        let seconds = (ttl_ms * percent / 100_000).max(1);
        let most = (2 * keys / seconds + 2 * self.counts.usual_loads + 5).min(peak);
        let least = (peak / seconds / 2).min(most);
        if most < peak {
            text += &format!(" With jitter, at most {most} are loaded in a second.");
        }
        self.finding(kind, text, Some([peak, least, most]), &["ttl-jitter", &format!("{percent}%")])
    }
}

/// What a rule does wrong, or fails to do.
pub fn of_rule(prefix: &[u8], rule: &RuleEvidence) -> Vec<Finding> {
    let finding = |kind, text: String, proposal| Finding {
        kind,
        prefix: prefix.to_vec(),
        text,
        saved_ms: 0,
        loads: None,
        proposal,
    };
    let mut findings: Vec<Finding> =
        rule.warnings.iter().map(|text| finding("harmful rule", text.clone(), None)).collect();
    // Other fields do their work without these counts.
    let is_only_protection = rule.fields.iter().step_by(2).all(|name| {
        ["lease", "stale", "ttl-jitter", "absent", "negative-ttl"].iter().any(|start| name.starts_with(start))
    }) && rule.fields != ["lease", "off"];
    let uses = ["hits", "misses", "stale_hits", "leases_granted", "ttls_shortened", "absent_set", "loads"];
    let (waits, loads) = (rule.count("waits"), rule.count("loads"));
    if waits >= 10 && loads == 0 && rule.count("leases_granted") >= 2 {
        let text = format!(
            "{waits} reads have waited for {} in all, for keys that nobody writes.",
            time_text(rule.count("wait_ms"))
        );
        let proposal = if is_only_protection {
            Some(Proposal::delete(prefix))
        } else {
            Proposal::set(prefix, Some((prefix, rule)), &["lease", "off"])
        };
        findings.push(finding("harmful rule", text, proposal));
    } else if is_only_protection && rule.count(NODE_READS) >= 1000 && uses.iter().all(|name| rule.count(name) == 0) {
        let text = format!(
            "none of {} reads was a GET of its keys. Does the prefix lack a part that the client adds?",
            rule.count(NODE_READS)
        );
        findings.push(finding("idle rule", text, Some(Proposal::delete(prefix))));
    } else if rule.field("ttl-jitter").is_some()
        && loads >= 20
        && rule.count("ttls_shortened") == 0
        && findings.is_empty()
    {
        let text = format!(
            "ttl-jitter has changed the TTL of none of {loads} loads. It leaves out absolute times such as EXAT."
        );
        findings.push(finding("idle rule", text, None));
    }
    findings
}

fn time_text(ms: u64) -> String {
    match ms {
        ..1000 => format!("{ms} ms"),
        1000..120_000 => format!("{} s", (ms + 500) / 1000),
        120_000..7_200_000 => format!("{} min", (ms + 30_000) / 60_000),
        _ => format!("{} h", ms / 3_600_000),
    }
}
