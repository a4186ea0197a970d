//! The decisions of the audit, which loads a sample of cached keys again and compares. It has no clock, store or socket.
//!
//! A load that differs from the cache proves nothing: the row may just have changed, or the query may not be deterministic.
//! So the key becomes a *suspect*, and is dropped as soon as its entry changes:
//!
//! ```text
//! load --differs--> settling --the feed has passed the load--> applying --the keys reflect it--> confirming
//!
//! confirming --each further load equals the first--> different
//!            --one does not------------------------> unstable
//! ```
//!
//! The first load and the further ones are seconds apart, so a query that reads the clock is unstable.

#[cfg(test)]
mod tests;

use crate::load::Value;
use larder_base::hash;
use std::collections::BTreeMap;

/// How far the feed must have passed a load. It covers what the lag does not show: the way from the reader to this node,
/// asynchronous commits, and changes that only a look at the catalog reveals.
const SETTLE_MS: u64 = 3000;
/// The most time that one tick counts for. A node that has stood still has not read its feed either.
const TICK_MS_MAX: u64 = 250;
/// The further loads that must equal the first one.
const CONFIRMATIONS: u32 = 3;
/// With this many suspects, further ones are ignored.
const SUSPECTS_MAX: usize = 256;
/// The credit that a load takes: thousandths of a load per second, times milliseconds.
const LOAD_COST: u64 = 1_000_000;

/// Stands for a value, or for its absence, within one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueDigest {
    exact: u64,
    /// Equal for JSON arrays that have the same objects in another order.
    unordered: u64,
}

impl ValueDigest {
    pub fn of(value: Option<&Value>) -> ValueDigest {
        let exact = match value {
            None => 0,
            Some(Value::String(bytes)) => hash::of(bytes),
            Some(Value::Hash(fields)) => {
                // Of two columns with one name, a hash keeps the last.
                let fields: BTreeMap<&str, &[u8]> = fields.iter().map(|(name, it)| (&**name, &**it)).collect();
                let of_field = |(name, it): (&str, &[u8])| hash::of(&[name.as_bytes(), b"\0", it].concat());
                fields.into_iter().map(of_field).fold(1, u64::wrapping_add)
            }
        };
        let unordered = match value {
            Some(Value::String(bytes)) if bytes.starts_with(b"[") => {
                bytes.split(|byte| matches!(byte, b'{' | b'}')).map(hash::of).fold(0, u64::wrapping_add)
            }
            _ => exact,
        };
        ValueDigest { exact, unordered }
    }
}

/// Identifies a cached entry. The expiry tells it from an equal value that was loaded later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryStamp {
    pub value: ValueDigest,
    pub expiry_ms: Option<u64>,
}

/// How far a node has followed the feed of an origin.
#[derive(Clone, Copy, Debug)]
pub struct FeedProgress {
    /// The latest batch that it has received.
    pub session: u64,
    pub number: u64,
    /// How far that is behind the database by now.
    pub lag_ms: u64,
}

/// How a load of the audit has ended.
#[derive(Clone, Copy, Debug)]
pub enum AuditLoadResult {
    Loaded(ValueDigest),
    /// It was not sent, since clients need the origin.
    Skipped,
    Failed,
}

/// What the audit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditFinding {
    /// A key was compared for the first time.
    Checked,
    /// The cached value is wrong, and no invalidation is on its way.
    Different,
    /// The query gives different results, or only their order differs from the cache.
    Unstable,
}

#[derive(Clone, Copy, Debug)]
enum SuspectStage {
    /// Since this [`Auditor::followed_ms`].
    Settling(u64),
    /// Until the keys reflect the batch with this number.
    Applying(u64),
    /// With this many loads to go.
    Confirming(u32),
}

/// A key on its way through the audit.
#[derive(Clone, Debug)]
pub struct AuditCheck<K> {
    pub key: K,
    /// The entry before the first load.
    pub cached: EntryStamp,
    /// The result of that load, if it has differed.
    suspicion: Option<(ValueDigest, SuspectStage)>,
}

impl<K> AuditCheck<K> {
    pub fn new(key: K, cached: EntryStamp) -> AuditCheck<K> {
        AuditCheck { key, cached, suspicion: None }
    }
}

/// The audit of one origin on one node.
pub struct Auditor<K> {
    last_tick_ms: Option<u64>,
    /// For how long the node has been running and following the feed.
    followed_ms: u64,
    session: Option<u64>,
    credit: u64,
    suspects: Vec<AuditCheck<K>>,
}

impl<K> Default for Auditor<K> {
    fn default() -> Auditor<K> {
        Auditor { last_tick_ms: None, followed_ms: 0, session: None, credit: 0, suspects: Vec::new() }
    }
}

impl<K: Clone + PartialEq> Auditor<K> {
    /// Lets time pass. `milli_rate` is in thousandths of a load per second. `feed` is `None` while the origin is in doubt.
    /// `has_applied` says whether the keys reflect a batch, given by session and number.
    pub fn tick(
        &mut self,
        now_ms: u64,
        milli_rate: u64,
        feed: Option<FeedProgress>,
        has_applied: impl Fn(u64, u64) -> bool,
    ) {
        let last_ms = self.last_tick_ms.replace(now_ms).unwrap_or(now_ms);
        let passed_ms = now_ms.saturating_sub(last_ms).min(TICK_MS_MAX);
        let session = feed.map(|feed| feed.session);
        if self.session != session {
            // The gap makes their values stale.
            self.suspects.clear();
            self.session = session;
        }
        let Some(feed) = feed else {
            self.credit = 0;
            return;
        };
        self.followed_ms += passed_ms;
        // Loads that were left out are not made up for.
        self.credit = self.credit.min(LOAD_COST - 1).saturating_add(milli_rate.saturating_mul(passed_ms));
        for (_, stage) in self.suspects.iter_mut().filter_map(|suspect| suspect.suspicion.as_mut()) {
            if let SuspectStage::Settling(since_ms) = *stage
                && self.followed_ms - since_ms >= SETTLE_MS.saturating_add(feed.lag_ms)
            {
                *stage = SuspectStage::Applying(feed.number);
            }
            if let SuspectStage::Applying(number) = *stage
                && has_applied(feed.session, number)
            {
                *stage = SuspectStage::Confirming(CONFIRMATIONS);
            }
        }
    }

    /// The suspects to load now, and the number of new keys that may be loaded with them. `stamp_of` reads the cache.
    pub fn take_due(&mut self, mut stamp_of: impl FnMut(&K) -> Option<EntryStamp>) -> (Vec<AuditCheck<K>>, usize) {
        let loads = (self.credit / LOAD_COST) as usize;
        self.credit %= LOAD_COST;
        let is_due = |it: &mut AuditCheck<K>| matches!(it.suspicion, Some((_, SuspectStage::Confirming(_))));
        let confirming = self.suspects.extract_if(.., is_due);
        let due: Vec<_> = confirming.filter(|it| stamp_of(&it.key) == Some(it.cached)).take(loads).collect();
        let new = loads - due.len();
        (due, new)
    }

    /// Takes the result of a load. `present` is the key's entry now.
    pub fn finish(
        &mut self,
        check: &AuditCheck<K>,
        result: AuditLoadResult,
        present: Option<EntryStamp>,
    ) -> Option<AuditFinding> {
        let is_unchanged = present == Some(check.cached);
        match (check.suspicion, result) {
            (None, AuditLoadResult::Loaded(loaded)) => {
                if is_unchanged && loaded != check.cached.value {
                    self.suspect(check, loaded, SuspectStage::Settling(self.followed_ms));
                }
                Some(AuditFinding::Checked)
            }
            (Some((first, _)), AuditLoadResult::Skipped) if is_unchanged => {
                // It waits again, so that the suspect of a suspended rule does not take all turns.
                self.suspect(check, first, SuspectStage::Settling(self.followed_ms));
                None
            }
            (Some((first, SuspectStage::Confirming(left))), AuditLoadResult::Loaded(loaded)) if is_unchanged => {
                if loaded != first || loaded.unordered == check.cached.value.unordered {
                    return Some(AuditFinding::Unstable);
                }
                if left == 1 {
                    return Some(AuditFinding::Different);
                }
                self.suspect(check, first, SuspectStage::Confirming(left - 1));
                None
            }
            _ => None,
        }
    }

    fn suspect(&mut self, check: &AuditCheck<K>, first: ValueDigest, stage: SuspectStage) {
        let is_known = self.suspects.iter().any(|other| other.cached == check.cached && other.key == check.key);
        if self.session.is_some() && !is_known && self.suspects.len() < SUSPECTS_MAX {
            let suspect = AuditCheck { suspicion: Some((first, stage)), ..check.clone() };
            // One that has been loaded again goes on first, so that many suspects do not delay the first finding.
            let at = if matches!(stage, SuspectStage::Confirming(_)) { 0 } else { self.suspects.len() };
            self.suspects.insert(at, suspect);
        }
    }
}
