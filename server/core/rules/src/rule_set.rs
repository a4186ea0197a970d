//! All rules of a node, and the lookup of the rule with the longest matching prefix.

use super::circuit_breaker::CircuitBreaker;
use super::error::RuleError;
use super::key_uses::KeyUses;
use super::load_limiter::LoadLimiter;
use super::policy::RulePolicy;
use super::rate_limiter::RateLimiter;
use larder_base::cache_line::SpreadCounter;
use larder_base::prefix_match::PrefixMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The maximum number of rules.
pub const RULES_MAX: usize = 10_000;

/// The maximum length of a prefix, in bytes.
pub const PREFIX_MAX: usize = 512;

/// Checks the prefix of a rule.
///
/// # Errors
///
/// [`RuleError::PrefixTooLong`], or [`RuleError::PrefixIsPattern`] with the prefix that is probably meant.
pub fn check_prefix(prefix: &[u8]) -> Result<(), RuleError> {
    if prefix.len() > PREFIX_MAX {
        return Err(RuleError::PrefixTooLong);
    }
    match pattern_start(prefix) {
        Some(start) => Err(RuleError::PrefixIsPattern {
            pattern: String::from_utf8_lossy(prefix).into_owned(),
            prefix: String::from_utf8_lossy(&prefix[..start]).into_owned(),
        }),
        None => Ok(()),
    }
}

/// Where a glob pattern begins, if the prefix is surely meant as one.
///
/// Keys practically never contain `*`. But `?` and `[` occur in keys that are made from URLs and IPv6 addresses. So
/// they only count where those do not have them: `?` right after a colon, and `[` as the start of ranges such as
/// `[0-9a-f]`.
fn pattern_start(prefix: &[u8]) -> Option<usize> {
    let is_start = |at: &usize| match prefix[*at] {
        b'*' => true,
        b'?' => at.checked_sub(1).is_some_and(|before| prefix[before] == b':'),
        b'[' => {
            let ranges = prefix[at + 1..].split(|byte| *byte == b']').next().unwrap_or_default();
            let is_closed = at + 1 + ranges.len() < prefix.len();
            let is_range = |range: &[u8]| matches!(range, [first, b'-', last] if first < last);
            is_closed && !ranges.is_empty() && ranges.chunks(3).all(is_range)
        }
        _ => false,
    };
    (0..prefix.len()).find(is_start)
}

/// A cache rule.
#[derive(Debug)]
pub struct Rule {
    pub prefix: Box<[u8]>,
    pub policy: RulePolicy,
    /// Statistics. They are kept when the policy changes.
    pub counts: Arc<RuleStats>,
}

/// The statistics of a rule since the node was started.
#[derive(Debug, Default)]
pub struct RuleStats {
    /// Keys found by GET and MGET. At high rates this is estimated from a sample.
    pub hits: SpreadCounter,
    /// The hits among them that were negative entries.
    pub negative: SpreadCounter,
    /// GETs that got nil and the lease.
    pub leases_granted: SpreadCounter,
    /// The leases among them that were granted before the value had expired.
    pub early_refreshes: SpreadCounter,
    /// Leases whose holder disconnected.
    pub handed_over: SpreadCounter,
    /// Leases that ran out before the key was set. Counted when the next client asks.
    pub expired: SpreadCounter,
    /// Keys for which GET or MGET returned nil without a lease.
    pub misses: SpreadCounter,
    /// GETs that got a stale value.
    pub stale: SpreadCounter,
    /// GETs that waited, and their total waiting time.
    pub waits: SpreadCounter,
    pub wait_ms: SpreadCounter,
    /// The waits among them that were due to the limit on concurrent loads.
    pub waits_for_others: SpreadCounter,
    /// Keys that were set after a miss, and their total load time.
    pub loaded: SpreadCounter,
    pub load_ms: SpreadCounter,
    /// Values that were discarded, because they may have been loaded before a purge.
    pub doubtful: SpreadCounter,
    /// TTLs that were shortened at random.
    pub ttls_shortened: SpreadCounter,
    /// Keys that were set to the absent value.
    pub absent_set: SpreadCounter,
    /// GETs that the guard rejected.
    pub guarded: SpreadCounter,
    /// GETs of unknown keys that the guard let pass, because their filter is missing, full or incomplete.
    pub guard_bypasses: SpreadCounter,
    /// Reads for other nodes that were answered from copies of hot keys, and by a replica.
    pub copy_reads: SpreadCounter,
    pub replica_reads: SpreadCounter,
    /// Commands that a limit rejected.
    pub refused: SpreadCounter,
    /// Connections that have accessed the keys. Only counted if the rule limits them.
    pub connections: AtomicU64,
    pub rate: RateLimiter,
    pub loads: LoadLimiter,
    pub breaker: CircuitBreaker,
    pub uses: KeyUses,
    /// A write has answered the nil of another connection, so a connection does not tell whose value it brings.
    pub pooled_fills: RecentSign,
    /// A connection has got nil for a key twice, and each nil has had its write. So the second read was not the loader's.
    pub lent_connections: RecentSign,
    /// When a write last ended a load that others had asked for, in milliseconds of a monotonic clock.
    pub woken_ms: AtomicU64,
    doubt_until_ms: AtomicU64,
}

/// Something that the clients of a rule have done in the last ten minutes. Times are milliseconds of a monotonic clock.
#[derive(Debug, Default)]
pub struct RecentSign {
    until_s: AtomicU64,
}

impl RecentSign {
    pub fn note(&self, now_ms: u64) {
        larder_base::store_if_changed!(self.until_s, now_ms / 1000 + 600);
    }

    pub fn is_recent(&self, now_ms: u64) -> bool {
        now_ms / 1000 < self.until_s.load(Relaxed)
    }
}

impl RuleStats {
    /// Tells the rule from others. Not 0.
    pub fn id(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// Until this time, the keys that frameworks [write unread](crate::frameworks::is_written_unread) may come from an outdated
    /// load, on any connection.
    pub fn doubt_unread_keys(&self, until_ms: u64) {
        self.doubt_until_ms.fetch_max(until_ms, Relaxed);
    }

    pub fn doubts_unread_keys(&self, now_ms: u64) -> bool {
        now_ms < self.doubt_until_ms.load(Relaxed)
    }

    /// Records a GET that waited on this node while another node's key was loading.
    pub fn record_wait(&self, millis: u64) {
        self.waits.add(1);
        self.wait_ms.add(millis);
    }

    /// All statistics with their names.
    pub fn all(&self) -> Vec<(&'static str, u64)> {
        let mean_load_ms = self.load_ms.get() as f64 / self.loaded.get().max(1) as f64;
        vec![
            ("hits", self.hits.get()),
            ("negative_hits", self.negative.get()),
            ("stale_hits", self.stale.get()),
            ("misses", self.misses.get()),
            ("leases_granted", self.leases_granted.get()),
            ("early_refreshes", self.early_refreshes.get()),
            ("leases_handed_over", self.handed_over.get()),
            ("leases_expired", self.expired.get()),
            ("waits", self.waits.get()),
            ("wait_ms", self.wait_ms.get()),
            ("waits_for_others", self.waits_for_others.get()),
            ("loads", self.loaded.get()),
            ("load_ms", self.load_ms.get()),
            ("saved_ms", (self.hits.get() as f64 * mean_load_ms) as u64),
            ("ttls_shortened", self.ttls_shortened.get()),
            ("absent_set", self.absent_set.get()),
            ("guarded", self.guarded.get()),
            ("copy_reads", self.copy_reads.get()),
            ("replica_reads", self.replica_reads.get()),
            ("refused", self.refused.get()),
            ("connections", self.connections.load(Relaxed)),
            ("doubtful_writes", self.doubtful.get()),
            ("guard_bypasses", self.guard_bypasses.get()),
        ]
    }
}

/// Rules by prefix. A clone is cheap, so a change goes to a clone while readers keep the set that they have.
#[derive(Clone, Default)]
pub struct RuleSet(PrefixMap<Arc<Rule>>);

impl RuleSet {
    /// Adds a rule, in place of the one with the same prefix.
    pub fn insert(&mut self, rule: Rule) {
        let rule = Arc::new(rule);
        self.0.insert(&rule.prefix, Arc::clone(&rule));
    }

    /// Removes the rule with exactly this prefix.
    pub fn remove(&mut self, prefix: &[u8]) {
        self.0.remove(prefix);
    }

    /// The rule for a key.
    #[inline]
    pub fn find(&self, key: &[u8]) -> Option<&Arc<Rule>> {
        self.0.longest_match(key)
    }

    /// The rule with exactly this prefix.
    pub fn get(&self, prefix: &[u8]) -> Option<&Arc<Rule>> {
        self.0.get(prefix)
    }

    /// All rules, sorted by prefix.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Rule>> {
        self.0.values()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(prefix: &[u8]) -> Rule {
        Rule { prefix: prefix.into(), policy: RulePolicy::default(), counts: Arc::default() }
    }

    #[test]
    fn patterns_are_rejected_as_prefixes() {
        for (pattern, prefix) in [
            ("foo*", "foo"),
            ("*", ""),
            ("foo:*:bar", "foo:"),
            ("foo:?", "foo:"),
            ("foo:??:", "foo:"),
            ("foo:[0-9]", "foo:"),
            ("foo[a-zA-Z]*", "foo"),
        ] {
            let error = check_prefix(pattern.as_bytes()).expect_err(pattern).to_string();
            let hint = format!("'{pattern}' is a pattern, but rules take a prefix: use '{prefix}'");
            assert!(error.starts_with(&hint), "{error}");
        }
        for prefix in
            ["", "foo:", "page:/search?q=", "page:/?", "ip:[2001:db8::", "user[", "a[b]", "a[]", "a[9-0]", "a[0-9"]
        {
            assert_eq!(check_prefix(prefix.as_bytes()), Ok(()), "{prefix}");
        }
    }

    #[test]
    fn a_rule_is_found_by_its_prefix_and_by_keys() {
        let mut set = RuleSet::default();
        for prefix in ["hot:", "a", "hot:user:", "a"] {
            set.insert(rule(prefix.as_bytes()));
        }
        assert_eq!(set.iter().map(|rule| &*rule.prefix).collect::<Vec<_>>(), [&b"a"[..], b"hot:", b"hot:user:"]);
        assert_eq!(set.find(b"hot:1").map(|rule| &*rule.prefix), Some(&b"hot:"[..]));
        assert!(set.find(b"b").is_none() && set.get(b"hot").is_none());
        assert_eq!(set.get(b"hot:user:").map(|rule| &*rule.prefix), Some(&b"hot:user:"[..]));
    }
}
