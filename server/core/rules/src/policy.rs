//! The policy of a rule. Each field has one row, which defines its name, parsing and documentation.

mod explanation;

use super::absent_marker::AbsentMarker;
use super::duration_text;
use super::early_refresh::BETA_MAX;
use super::error::{RuleError, RuleValueError};
use super::lease::lease_wait;
use larder_base::memory;
use std::time::Duration;

/// What a rule does for its keys.
#[derive(Clone, Debug, PartialEq)]
pub struct RulePolicy {
    pub lease: bool,
    pub lease_wait: Option<Duration>,
    /// The longest wait without a `lease_wait`.
    pub lease_wait_max: Option<Duration>,
    pub lease_time: Duration,
    /// Whether `MGET` gets leases and waits, as `GET` does.
    pub lease_mget: bool,
    /// Whether a read waits even if other reads have arrived behind it on its connection.
    pub lease_blocking: bool,
    /// Whether a value that may have been read before a deletion is kept for only a moment.
    pub shorten_doubtful: bool,
    pub back_off: Duration,
    pub soft_ttl: Option<Duration>,
    pub stale_while_revalidate: Duration,
    pub stale_if_error: Duration,
    /// The beta of XFetch. 0 disables early refresh.
    pub early_refresh: f64,
    /// A percentage.
    pub ttl_jitter: u64,
    /// From the field `absent-value` or `absent-marker`.
    pub absent_value: Option<AbsentMarker>,
    pub negative_ttl: Option<Duration>,
    /// The name of the guard, a Bloom filter of the existing keys.
    pub guard: Option<Box<str>>,
    /// The maximum number of concurrent loads.
    pub origin_concurrency: Option<usize>,
    /// The number of failed loads in a row that opens the circuit breaker.
    pub circuit_breaker: Option<u32>,
    /// Whether a starting node preloads the keys.
    pub warm: bool,
    /// Whether cold values may be compressed.
    pub compress: bool,
    /// Whether the keys may be evicted to make room. See [`RulePolicy::is_for_cache`] for `None`.
    pub evict: Option<bool>,
    /// The maximum age of the copies from which other nodes of the cluster answer reads. 0 means no copies.
    pub hot_copies: Duration,
    /// What other sites learn of changes. `None` if the keys are local.
    pub sites: Option<SiteMode>,
    /// With `None`, the later change wins, but a `SET` that changes only the TTL counts as a change of the TTL.
    pub site_winner: Option<SiteWinner>,
    /// With `None`, each site decides conditional writes alone, and their results cross.
    pub site_locks: Option<SiteLocks>,
    /// Whether writes under `sites invalidate` leave the other sites alone.
    pub only_deletions_cross: bool,
    /// The maximum number of keys on one node, and of their bytes. 0 means no limit.
    pub entries_max: u64,
    pub memory_max: u64,
    /// The maximum number of keys that commands access per second on one node. 0 means no limit.
    pub rate_max: u64,
    /// The maximum number of connections to one node that access the keys. 0 means no limit.
    pub connections_max: u64,
}

impl Default for RulePolicy {
    fn default() -> RulePolicy {
        RulePolicy {
            lease: false,
            lease_wait: None,
            lease_wait_max: None,
            lease_time: Duration::from_secs(10),
            lease_mget: false,
            lease_blocking: false,
            shorten_doubtful: true,
            back_off: Duration::from_secs(1),
            soft_ttl: None,
            stale_while_revalidate: Duration::ZERO,
            stale_if_error: Duration::ZERO,
            early_refresh: 0.0,
            ttl_jitter: 0,
            absent_value: None,
            negative_ttl: None,
            guard: None,
            origin_concurrency: None,
            circuit_breaker: None,
            warm: true,
            compress: true,
            evict: None,
            hot_copies: Duration::ZERO,
            sites: None,
            site_winner: None,
            site_locks: None,
            only_deletions_cross: false,
            entries_max: 0,
            memory_max: 0,
            rate_max: 0,
            connections_max: 0,
        }
    }
}

/// How changes of a rule's keys reach the other sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SiteMode {
    /// A write removes the key in the other sites, which load it themselves.
    Invalidate,
    /// Values are copied to the other sites, and the later write wins.
    Replicate,
}

impl SiteMode {
    /// The value of the field `sites`.
    pub fn name(self) -> &'static str {
        match self {
            SiteMode::Invalidate => "invalidate",
            SiteMode::Replicate => "replicate",
        }
    }
}

/// What the sites need to know about the rule of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteRule {
    pub mode: SiteMode,
    pub prefix_len: u16,
    /// Whether the rule says `replicate`. The mode differs for a key that the node loads itself.
    pub says_replicate: bool,
    /// Whether it has `site-winner deletion`.
    pub deletion_wins: bool,
}

/// What wins if one site deletes a replicated key while another changes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SiteWinner {
    /// The later of the two.
    Latest,
    /// The deletion, even if it is the earlier one.
    Deletion,
}

impl SiteWinner {
    /// The value of the field `site-winner`.
    pub fn name(self) -> &'static str {
        match self {
            SiteWinner::Latest => "latest",
            SiteWinner::Deletion => "deletion",
        }
    }
}

/// What becomes of conditional writes to replicated keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SiteLocks {
    /// A key that one creates stays in its site, out of the reach of the others.
    Local,
    /// They get an error.
    Refuse,
}

impl SiteLocks {
    /// The value of the field `site-locks`.
    pub fn name(self) -> &'static str {
        match self {
            SiteLocks::Local => "local",
            SiteLocks::Refuse => "refuse",
        }
    }
}

/// A field of a policy.
pub struct RuleField {
    pub name: &'static str,
    pub doc: &'static str,
    parse: fn(&mut RulePolicy, &str) -> Result<(), RuleValueError>,
    /// `None` if the field has its default.
    format: fn(&RulePolicy) -> Option<String>,
}

/// The maximum length of a guard's name, in bytes.
pub const GUARD_MAX: usize = 64;

/// The largest number of keys, loads or requests in a limit.
pub(super) const COUNT_MAX: u64 = 1_000_000_000_000;

pub const RULE_FIELDS: &[RuleField] = &[
    RuleField {
        name: "lease",
        doc: "on or off: the first client to miss a key gets nil and should load and set it. The others wait, or \
              get the old value.",
        parse: |policy, text| switch(text).map(|on| policy.lease = on),
        format: |policy| policy.lease.then(|| "on".to_owned()),
    },
    RuleField {
        name: "lease-wait",
        doc: "How long other GETs wait while the key is loading, if there is no old value. By default some of them load it \
              too, at growing intervals; with 0s they get nil at once.",
        parse: |policy, text| {
            duration_text::parse(text).map(|span| (policy.lease_wait, policy.lease_wait_max) = (Some(span), None))
        },
        format: |policy| policy.lease_wait.map(duration_text::format),
    },
    RuleField {
        name: "lease-wait-max",
        doc: "The longest wait with growing intervals, 900ms by default. Keep it below the clients' timeout. This \
              field and lease-wait replace each other.",
        parse: |policy, text| {
            duration_text::parse(text).map(|span| (policy.lease_wait, policy.lease_wait_max) = (None, Some(span)))
        },
        format: |policy| policy.lease_wait_max.map(duration_text::format),
    },
    RuleField {
        name: "lease-time",
        doc: "How long a load may take before another client is asked to load. The default is 10s.",
        parse: |policy, text| duration_text::parse(text).map(|span| policy.lease_time = span),
        format: |policy| shown(policy.lease_time, RulePolicy::default().lease_time),
    },
    RuleField {
        name: "lease-mget",
        doc: "on or off: whether MGET gets leases and waits, as GET does. For clients that load what MGET does not find.",
        parse: |policy, text| switch(text).map(|on| policy.lease_mget = on),
        format: |policy| policy.lease_mget.then(|| "on".to_owned()),
    },
    RuleField {
        name: "lease-blocking",
        doc: "on or off: whether a read waits even if other reads arrive behind it, which then wait too. For clients \
              whose callers share one connection.",
        parse: |policy, text| switch(text).map(|on| policy.lease_blocking = on),
        format: |policy| policy.lease_blocking.then(|| "on".to_owned()),
    },
    RuleField {
        name: "shorten-doubtful",
        doc: "on or off: whether a value expires within a second if its key was deleted during its load. The default is on.",
        parse: |policy, text| switch(text).map(|on| policy.shorten_doubtful = on),
        format: |policy| (!policy.shorten_doubtful).then(|| "off".to_owned()),
    },
    RuleField {
        name: "back-off",
        doc: "How long to wait after a failed load before the next one. Doubles with each failure, up to 32 times. \
              The default is 1s.",
        parse: |policy, text| duration_text::parse(text).map(|span| policy.back_off = span),
        format: |policy| shown(policy.back_off, RulePolicy::default().back_off),
    },
    RuleField {
        name: "soft-ttl",
        doc: "How long a value is fresh. From then until its TTL ends, it is stale.",
        parse: |policy, text| duration_text::parse(text).map(|span| policy.soft_ttl = Some(span)),
        format: |policy| policy.soft_ttl.map(duration_text::format),
    },
    RuleField {
        name: "stale-while-revalidate",
        doc: "How long a stale value is served while a client loads a new one.",
        parse: |policy, text| duration_text::parse(text).map(|span| policy.stale_while_revalidate = span),
        format: |policy| shown(policy.stale_while_revalidate, Duration::ZERO),
    },
    RuleField {
        name: "stale-if-error",
        doc: "How long a stale value is served if loads fail. Without it, a value is gone once its lease has run out.",
        parse: |policy, text| duration_text::parse(text).map(|span| policy.stale_if_error = span),
        format: |policy| shown(policy.stale_if_error, Duration::ZERO),
    },
    RuleField {
        name: "early-refresh",
        doc: "Reloads values before they expire. The probability increases as the expiry approaches, and with the \
              load time. 1 is the usual weight; higher ones reload earlier.",
        parse: |policy, text| beta(text).map(|beta| policy.early_refresh = beta),
        format: |policy| (policy.early_refresh > 0.0).then(|| policy.early_refresh.to_string()),
    },
    RuleField {
        name: "ttl-jitter",
        doc: "Shortens TTLs by a random percentage up to this one, so that keys stored together do not expire \
              together.",
        parse: |policy, text| percent(text).map(|percent| policy.ttl_jitter = percent),
        format: |policy| (policy.ttl_jitter > 0).then(|| format!("{}%", policy.ttl_jitter)),
    },
    RuleField {
        name: "absent-value",
        doc: "The value that clients set for a key that the database does not have. It is kept for at most \
              negative-ttl.",
        parse: |policy, text| AbsentMarker::parse_literal(text).map(|value| policy.absent_value = Some(value)),
        format: |policy| policy.absent_value.as_ref().and_then(AbsentMarker::literal),
    },
    RuleField {
        name: "absent-marker",
        doc: "Replaces absent-value with what a framework stores for nothing (django, rails, php, laravel or json), or \
              with bytes such as hex:00ff.",
        parse: |policy, text| AbsentMarker::parse_notation(text).map(|value| policy.absent_value = Some(value)),
        format: |policy| policy.absent_value.as_ref().and_then(AbsentMarker::notation),
    },
    RuleField {
        name: "negative-ttl",
        doc: "How long an absent-value is kept.",
        parse: |policy, text| duration_text::parse(text).map(|span| policy.negative_ttl = Some(span)),
        format: |policy| policy.negative_ttl.map(duration_text::format),
    },
    RuleField {
        name: "guard",
        doc: "The guard with the names of all existing keys. A GET of any other key returns at once, with the \
              absent-value if there is one. See CACHE.GUARD.",
        parse: |policy, text| check_guard(text.as_bytes()).map(|()| policy.guard = Some(text.into())),
        format: |policy| policy.guard.as_ref().map(|name| name.to_string()),
    },
    RuleField {
        name: "origin-concurrency",
        doc: "The maximum number of keys that load at the same time on one node. Clients of other keys get the old \
              value, or wait.",
        parse: |policy, text| count(text).map(|most| policy.origin_concurrency = Some(most as usize)),
        format: |policy| policy.origin_concurrency.map(|most| most.to_string()),
    },
    RuleField {
        name: "circuit-breaker",
        doc: "After this many failed loads in a row, of any keys, clients get old values, and only one load is \
              tried per back-off.",
        parse: |policy, text| count(text).map(|most| policy.circuit_breaker = Some(most.min(u32::MAX.into()) as u32)),
        format: |policy| policy.circuit_breaker.map(|most| most.to_string()),
    },
    RuleField {
        name: "warm",
        doc: "on or off: whether a node with 'warm yes' may preload its keys. The default is on.",
        parse: |policy, text| switch(text).map(|on| policy.warm = on),
        format: |policy| (!policy.warm).then(|| "off".to_owned()),
    },
    RuleField {
        name: "compress",
        doc: "on or off: whether a node with 'compress-values yes' may compress its cold values. The default is on.",
        parse: |policy, text| switch(text).map(|on| policy.compress = on),
        format: |policy| (!policy.compress).then(|| "off".to_owned()),
    },
    RuleField {
        name: "evict",
        doc: "on or off: whether the keys are cached or kept, whatever their type and TTL. No policy evicts them with off, \
              which suits locks.",
        parse: |policy, text| switch(text).map(|on| policy.evict = Some(on)),
        format: |policy| policy.evict.map(|on| if on { "on" } else { "off" }.to_owned()),
    },
    RuleField {
        name: "hot-copies",
        doc: "In a cluster: lets nodes that forward many reads of a key answer them from a copy, and replicas from \
              their own data, if the data is at most this old, such as 100ms. 0s turns that off, which is the default.",
        parse: |policy, text| duration_text::parse(text).map(|span| policy.hot_copies = span),
        format: |policy| shown(policy.hot_copies, Duration::ZERO),
    },
    RuleField {
        name: "sites",
        doc: "local, invalidate or replicate: whether a write stays in this site, removes the key in the other sites, or \
              is copied to them. The default is local.",
        parse: |policy, text| site_mode(text).map(|mode| policy.sites = mode),
        format: |policy| policy.sites.map(|mode| mode.name().to_owned()),
    },
    RuleField {
        name: "site-winner",
        doc: "deletion or latest, with 'sites replicate': what wins if one site deletes a key while another writes it. \
              By default the later one wins, unless the write changes only the TTL.",
        parse: |policy, text| {
            let is_deletion = is_first_of(text, &["deletion", "latest"])?;
            policy.site_winner = Some(if is_deletion { SiteWinner::Deletion } else { SiteWinner::Latest });
            Ok(())
        },
        format: |policy| policy.site_winner.map(|winner| winner.name().to_owned()),
    },
    RuleField {
        name: "site-locks",
        doc: "local, or refuse with 'sites replicate': whether the keys that SET NX and its relatives create stay in \
              their site, or these commands get an error. By default each site decides them alone, and the keys cross.",
        parse: |policy, text| {
            let is_local = is_first_of(text, &["local", "refuse"])?;
            policy.site_locks = Some(if is_local { SiteLocks::Local } else { SiteLocks::Refuse });
            Ok(())
        },
        format: |policy| policy.site_locks.map(|locks| locks.name().to_owned()),
    },
    RuleField {
        name: "site-invalidate-on",
        doc: "writes or deletions, with 'sites invalidate': whether writes remove a key in the other sites, too, or \
              only deletions do. The default is writes.",
        parse: |policy, text| is_first_of(text, &["deletions", "writes"]).map(|on| policy.only_deletions_cross = on),
        format: |policy| policy.only_deletions_cross.then(|| "deletions".to_owned()),
    },
    RuleField {
        name: "max-entries",
        doc: "The maximum number of keys on one node. Beyond it, other keys of the rule are evicted.",
        parse: |policy, text| count(text).map(|most| policy.entries_max = most),
        format: |policy| (policy.entries_max > 0).then(|| policy.entries_max.to_string()),
    },
    RuleField {
        name: "max-memory",
        doc: "The maximum memory used by the keys on one node, such as 100mb. Beyond it, other keys of the rule are \
              evicted.",
        parse: |policy, text| amount(text).map(|most| policy.memory_max = most),
        format: |policy| (policy.memory_max > 0).then(|| memory::shortest(policy.memory_max)),
    },
    RuleField {
        name: "max-rate",
        doc: "The maximum number of keys that commands access per second on one node. Further commands get an error.",
        parse: |policy, text| count(text.strip_suffix("/s").unwrap_or(text)).map(|most| policy.rate_max = most),
        format: |policy| (policy.rate_max > 0).then(|| format!("{}/s", policy.rate_max)),
    },
    RuleField {
        name: "max-connections",
        doc: "The maximum number of connections to one node that access the keys. Additional connections get an error \
              until one of them closes.",
        parse: |policy, text| count(text).map(|most| policy.connections_max = most),
        format: |policy| (policy.connections_max > 0).then(|| policy.connections_max.to_string()),
    },
];

impl RulePolicy {
    /// Whether the rule shows that its keys can be loaded again. One that only limits clients, replicates to other sites or
    /// turns something off does not.
    pub fn is_for_cache(&self) -> bool {
        let protects_loads = self.lease || self.ttl_jitter > 0 || self.absent_value.is_some() || self.guard.is_some();
        let drops_keys = self.entries_max > 0 || self.memory_max > 0 || self.sites == Some(SiteMode::Invalidate);
        self.evict.unwrap_or(protects_loads || drops_keys)
    }

    /// Whether writes in other sites concern its keys.
    #[inline]
    pub fn is_shared(&self) -> bool {
        self.sites.is_some()
    }

    /// Whether its values have versions, which order the writes of all sites.
    #[inline]
    pub fn has_versions(&self) -> bool {
        self.sites == Some(SiteMode::Replicate)
    }

    /// The policy for clients that explicitly ask for a lease on a key whose rule has none. One client loads, the
    /// others wait. Expired values are served for as long as they are kept.
    pub fn for_explicit_leases() -> RulePolicy {
        let usual = RulePolicy::default();
        let (always, lease_wait) = (Duration::MAX, Some(usual.lease_time));
        RulePolicy { lease: true, lease_wait, stale_while_revalidate: always, stale_if_error: always, ..usual }
    }

    /// Parses alternating field names and values, and checks that the fields are compatible.
    ///
    /// # Errors
    ///
    /// [`RuleError`], which says how to correct it.
    pub fn parse<'a>(words: impl IntoIterator<Item = &'a str>) -> Result<RulePolicy, RuleError> {
        RulePolicy::default().with(words)
    }

    /// Like [`RulePolicy::parse`], for keys that an origin loads. There may be no fields, and `lease on` is implied by those
    /// that need it.
    ///
    /// # Errors
    ///
    /// [`RuleError`], which says how to correct it.
    pub fn parse_for_origin<'a>(words: impl IntoIterator<Item = &'a str>) -> Result<RulePolicy, RuleError> {
        let words: Vec<&str> = words.into_iter().collect();
        let with_lease = |lease| RulePolicy::parse(["lease", lease].into_iter().chain(words.iter().copied()));
        let policy = with_lease("off").or_else(|_| with_lease("on"))?;
        if policy.sites == Some(SiteMode::Replicate) {
            return Err(RuleError::Incompatible(
                "sites replicate does not work with an origin, since each site loads from its own: use sites invalidate",
            ));
        }
        Ok(policy)
    }

    /// Like [`RulePolicy::parse`], with the values of this policy for all other fields.
    ///
    /// # Errors
    ///
    /// [`RuleError`], also if a new value does not fit the others.
    pub fn with<'a>(&self, words: impl IntoIterator<Item = &'a str>) -> Result<RulePolicy, RuleError> {
        let (mut policy, mut words) = (self.clone(), words.into_iter());
        let mut seen: Vec<&str> = Vec::new();
        while let Some(name) = words.next() {
            let field = RULE_FIELDS.iter().find(|field| field.name.eq_ignore_ascii_case(name));
            let field = field.ok_or_else(|| RuleError::UnknownField(name.to_owned()))?;
            let value = words.next().ok_or_else(|| RuleError::missing_value(field))?;
            if seen.contains(&field.name) {
                return Err(RuleError::DuplicateField(field.name));
            }
            seen.push(field.name);
            (field.parse)(&mut policy, value).map_err(|error| RuleError::InvalidValue { field: field.name, error })?;
        }
        if seen.is_empty() {
            return Err(RuleError::NoFields);
        }
        if seen.contains(&"absent-value") && seen.contains(&"absent-marker") {
            return Err(RuleError::Incompatible("a rule has one marker: set either absent-value or absent-marker"));
        }
        policy.check()?;
        policy.check_sites()?;
        Ok(policy)
    }

    /// Resets fields to their defaults. Returns how many of them had another value, too.
    ///
    /// # Errors
    ///
    /// [`RuleError`], also if another field needs one of them.
    pub fn without(&self, names: &[&str]) -> Result<(RulePolicy, usize), RuleError> {
        let is_known = |name: &&&str| RULE_FIELDS.iter().any(|field| field.name.eq_ignore_ascii_case(name));
        if let Some(unknown) = names.iter().find(|name| !is_known(name)) {
            return Err(RuleError::UnknownField((*unknown).to_owned()));
        }
        let fields: Vec<(&str, String)> = self.fields().collect();
        let is_kept = |field: &str| !names.iter().any(|name| field.eq_ignore_ascii_case(name));
        let kept: Vec<&str> =
            fields.iter().filter(|(name, _)| is_kept(name)).flat_map(|(name, value)| [name, value.as_str()]).collect();
        let policy = if kept.is_empty() { RulePolicy::default() } else { RulePolicy::parse(kept.iter().copied())? };
        Ok((policy, fields.len() - kept.len() / 2))
    }

    /// Checks that the fields are compatible.
    fn check(&self) -> Result<(), RuleError> {
        let needs_lease = [
            ("lease-wait", self.lease_wait > Some(Duration::ZERO)),
            ("lease-wait-max", self.lease_wait_max.is_some()),
            ("lease-mget", self.lease_mget),
            ("lease-blocking", self.lease_blocking),
            ("shorten-doubtful", !self.shorten_doubtful),
            ("soft-ttl", self.soft_ttl.is_some()),
            ("stale-while-revalidate", self.stale_while_revalidate > Duration::ZERO),
            ("stale-if-error", self.stale_if_error > Duration::ZERO),
            ("early-refresh", self.early_refresh > 0.0),
            ("origin-concurrency", self.origin_concurrency.is_some()),
            ("circuit-breaker", self.circuit_breaker.is_some()),
        ];
        if let Some((name, _)) = needs_lease.iter().find(|(_, is_given)| *is_given && !self.lease) {
            return Err(RuleError::NeedsLease(name));
        }
        let has_stale = !self.stale_time_max().is_zero() || self.soft_ttl.is_some();
        let may_hold_up = !lease_wait(self).is_zero() || has_stale;
        if self.origin_concurrency.is_some() && !may_hold_up {
            return Err(RuleError::Incompatible(
                "origin-concurrency needs lease-wait, or an old value to serve (stale-while-revalidate): \
                        clients that get nil at once load the key anyway",
            ));
        }
        if self.circuit_breaker.is_some() && !has_stale {
            return Err(RuleError::Incompatible(
                "circuit-breaker needs an old value to serve (stale-if-error, stale-while-revalidate or \
                        soft-ttl): clients that get nil load the key anyway. An origin has a circuit-breaker of its own",
            ));
        }
        if self.lease_blocking && lease_wait(self).is_zero() {
            return Err(RuleError::Incompatible("lease-blocking needs a lease-wait above zero, or no read waits"));
        }
        if self.evict == Some(false) && (self.entries_max > 0 || self.memory_max > 0) {
            return Err(RuleError::Incompatible("max-entries and max-memory evict keys, which 'evict off' forbids"));
        }
        if self.lease_time.is_zero() {
            return Err(RuleError::Incompatible(
                "lease-time 0 leaves no time to load: set the longest time that a load may take",
            ));
        }
        if self.lease_wait_max.is_some_and(|most| most > self.lease_time) {
            return Err(RuleError::Incompatible(
                "lease-wait-max must be at most lease-time, after which another client loads",
            ));
        }
        if self.lease_wait > Some(self.lease_time) {
            return Err(RuleError::Incompatible(
                "lease-wait is longer than lease-time, after which another client loads anyway",
            ));
        }
        if self.soft_ttl == Some(Duration::ZERO) {
            return Err(RuleError::Incompatible("soft-ttl 0 would make every value stale"));
        }
        if self.soft_ttl.is_some() && !self.stale_if_error.is_zero() && self.stale_while_revalidate.is_zero() {
            return Err(RuleError::Incompatible(
                "soft-ttl with stale-if-error needs stale-while-revalidate, too: how long others get the old \
                        value while one client loads",
            ));
        }
        match (&self.absent_value, self.negative_ttl) {
            (Some(marker), None) if marker.literal().is_none() => {
                Err(RuleError::Incompatible("absent-marker needs negative-ttl: how long the key counts as absent"))
            }
            (Some(_), None) => {
                Err(RuleError::Incompatible("absent-value needs negative-ttl: how long the key counts as absent"))
            }
            (None, Some(_)) => Err(RuleError::Incompatible(
                "negative-ttl needs absent-value or absent-marker: the value that clients set for absent keys",
            )),
            _ => Ok(()),
        }
    }

    /// Checks the fields that refine `sites`.
    fn check_sites(&self) -> Result<(), RuleError> {
        let problem = if self.site_winner.is_some() && !self.has_versions() {
            "site-winner needs 'sites replicate'"
        } else if self.site_locks == Some(SiteLocks::Local) && self.sites.is_none() {
            "site-locks needs 'sites replicate' or 'sites invalidate'"
        } else if self.site_locks == Some(SiteLocks::Refuse) && !self.has_versions() {
            "site-locks needs 'sites replicate'"
        } else if self.only_deletions_cross && self.sites != Some(SiteMode::Invalidate) {
            "site-invalidate-on needs 'sites invalidate'"
        } else if self.site_winner == Some(SiteWinner::Deletion) && self.soft_ttl.is_some() {
            "site-winner deletion does not work with soft-ttl, since the age of such a key counts from its creation"
        } else {
            return Ok(());
        };
        Err(RuleError::Incompatible(problem))
    }

    /// Whether a value means that its key does not exist.
    pub fn is_marker(&self, value: &[u8]) -> bool {
        self.absent_value.as_ref().is_some_and(|marker| marker.matches(value))
    }

    /// The fields that differ from their defaults, with their values.
    pub fn fields(&self) -> impl Iterator<Item = (&'static str, String)> {
        RULE_FIELDS.iter().filter_map(|field| Some((field.name, (field.format)(self)?)))
    }

    /// The fields from which the policy can be parsed. If all have their defaults, it is `lease off`.
    pub fn written_fields(&self) -> Vec<(&'static str, String)> {
        let fields: Vec<_> = self.fields().collect();
        if fields.is_empty() { vec![("lease", "off".to_owned())] } else { fields }
    }

    /// [`RulePolicy::written_fields`] as a text.
    pub fn line(&self) -> String {
        let fields = self.written_fields();
        fields.iter().map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>().join(" ")
    }

    /// The longest time that a stale value may be served, even if loads fail.
    pub fn stale_time_max(&self) -> Duration {
        self.stale_if_error.max(self.stale_while_revalidate)
    }

    /// Whether some waiting readers load a key before `lease-wait` is over. A wait or a limit that the user has set is kept.
    pub fn releases_gradually(&self) -> bool {
        self.lease_wait.is_none() && self.origin_concurrency.is_none()
    }

    /// The soft TTL in milliseconds; `u64::MAX` without one.
    pub fn soft_ttl_ms(&self) -> u64 {
        self.soft_ttl.map_or(u64::MAX, |soft| soft.as_millis() as u64)
    }

    /// How long to keep a value beyond its TTL, which is `ttl_ms`.
    pub fn grace_ms(&self, ttl_ms: u64) -> u64 {
        // The time in which it may be served stale begins with the soft TTL, if that ends earlier.
        let stale_ms = ttl_ms.saturating_sub(self.soft_ttl_ms());
        (self.stale_time_max().as_millis() as u64).saturating_sub(stale_ms)
    }
}

/// Checks the name of a guard. Braces are not allowed, since they would determine the slot of the guard's key.
///
/// # Errors
///
/// [`RuleValueError::GuardNameCharacters`] or [`RuleValueError::GuardNameLength`].
pub fn check_guard(name: &[u8]) -> Result<(), RuleValueError> {
    let is_wrong = |byte: &u8| !byte.is_ascii_graphic() || matches!(byte, b'{' | b'}');
    match name.len() {
        1..=GUARD_MAX if !name.iter().any(is_wrong) => Ok(()),
        1..=GUARD_MAX => Err(RuleValueError::GuardNameCharacters),
        _ => Err(RuleValueError::GuardNameLength),
    }
}

/// The names of all fields.
pub fn names() -> String {
    RULE_FIELDS.iter().map(|field| field.name).collect::<Vec<_>>().join(", ")
}

fn shown(span: Duration, unless: Duration) -> Option<String> {
    (span != unless).then(|| duration_text::format(span))
}

fn switch(text: &str) -> Result<bool, RuleValueError> {
    match text.to_ascii_lowercase().as_str() {
        "on" | "yes" | "true" => Ok(true),
        "off" | "no" | "false" => Ok(false),
        _ => Err(RuleValueError::Switch(text.to_owned())),
    }
}

/// Parses a value that must be one of two words.
fn is_first_of(text: &str, words: &'static [&'static str; 2]) -> Result<bool, RuleValueError> {
    let at = words.iter().position(|word| word.eq_ignore_ascii_case(text));
    at.map(|at| at == 0).ok_or_else(|| RuleValueError::Choice { text: text.to_owned(), words })
}

fn site_mode(text: &str) -> Result<Option<SiteMode>, RuleValueError> {
    match text.to_ascii_lowercase().as_str() {
        "local" | "off" => Ok(None),
        "invalidate" => Ok(Some(SiteMode::Invalidate)),
        "replicate" => Ok(Some(SiteMode::Replicate)),
        _ => Err(RuleValueError::SiteMode(text.to_owned())),
    }
}

fn percent(text: &str) -> Result<u64, RuleValueError> {
    let number = text.strip_suffix('%').unwrap_or(text).trim().parse::<u64>().ok();
    let number = number.ok_or_else(|| RuleValueError::Percentage(text.to_owned()))?;
    if number < 100 { Ok(number) } else { Err(RuleValueError::PercentageTooHigh(text.to_owned())) }
}

fn count(text: &str) -> Result<u64, RuleValueError> {
    let number = text.parse::<u64>().ok().filter(|number| (1..=COUNT_MAX).contains(number));
    number.ok_or_else(|| RuleValueError::Count(text.to_owned()))
}

fn amount(text: &str) -> Result<u64, RuleValueError> {
    let bytes = memory::parse(text).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| RuleValueError::MemorySize(text.to_owned()))
}

fn beta(text: &str) -> Result<f64, RuleValueError> {
    let number = text.parse::<f64>().ok().filter(|number| (0.0..=BETA_MAX).contains(number));
    number.ok_or_else(|| RuleValueError::Beta(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<RulePolicy, RuleError> {
        RulePolicy::parse(line.split(' ').filter(|word| !word.is_empty()))
    }

    #[test]
    fn fields_are_changed_and_reset_one_by_one() {
        let policy = parsed("lease on lease-wait 500ms absent-value none negative-ttl 1s").unwrap();
        let changed = policy.with(["lease-wait", "1s", "warm", "off"]).unwrap();
        assert_eq!(changed.line(), "lease on lease-wait 1s absent-value none negative-ttl 1s warm off");
        assert_eq!(policy.with(["lease", "off"]), Err(RuleError::NeedsLease("lease-wait")));
        let (reset, count) = changed.without(&["Warm", "lease-wait", "guard"]).unwrap();
        assert_eq!((reset.line().as_str(), count), ("lease on absent-value none negative-ttl 1s", 2));
        assert!(matches!(policy.without(&["absent-value"]), Err(RuleError::Incompatible(_))));
        assert_eq!(policy.without(&["speed"]), Err(RuleError::UnknownField("speed".to_owned())));
        assert_eq!(parsed("lease on").unwrap().without(&["lease"]), Ok((RulePolicy::default(), 1)));
    }

    #[test]
    fn fields_parse_back() {
        let line = "lease on lease-wait 500ms lease-time 5s lease-mget on lease-blocking on shorten-doubtful off back-off 2s \
                    soft-ttl 1m stale-while-revalidate 30s stale-if-error 1h \
                    early-refresh 1.5 ttl-jitter 20% absent-value (none) negative-ttl 10s guard products \
                    origin-concurrency 10 circuit-breaker 5 warm off compress off hot-copies 100ms sites invalidate \
                    max-entries 1000 max-memory 100mb max-rate 500/s max-connections 20";
        let shown = |line: &str| {
            parsed(line).unwrap().fields().map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>()
        };
        assert_eq!(shown(line).join(" "), line);
        assert_eq!(shown("LEASE yes ttl-jitter 5"), ["lease on", "ttl-jitter 5%"]);
        assert!(parsed("lease off").unwrap() == RulePolicy::default());
        assert_eq!(shown("lease on lease-wait 1s lease-wait-max 2s"), ["lease on", "lease-wait-max 2s"]);
        assert_eq!(shown("evict off"), ["evict off"]);
        assert_eq!(shown("absent-marker php negative-ttl 1s"), ["absent-marker php", "negative-ttl 1s"]);
        for line in [
            "sites replicate site-winner deletion site-locks refuse",
            "lease on soft-ttl 1m sites replicate site-winner latest",
            "sites invalidate site-invalidate-on deletions",
        ] {
            assert_eq!(shown(line).join(" "), line);
        }
        assert_eq!(shown("sites replicate site-locks Local"), ["sites replicate", "site-locks local"]);
        assert_eq!(shown("sites invalidate site-invalidate-on writes"), ["sites invalidate"]);
        assert_eq!(RULE_FIELDS.len(), 31, "the rules above set every field");
    }

    #[test]
    fn keys_are_local_unless_sites_says_otherwise() {
        let policy = parsed("sites Replicate").unwrap();
        assert_eq!(policy.sites, Some(SiteMode::Replicate));
        assert!(policy.explain(true)[0].contains("the later write wins"));
        for word in ["local", "off"] {
            assert_eq!(policy.with(["sites", word]), Ok(RulePolicy::default()));
        }
    }

    #[test]
    fn keys_of_an_origin_are_not_replicated() {
        assert_eq!(RulePolicy::parse_for_origin(["sites", "invalidate"]).unwrap().sites, Some(SiteMode::Invalidate));
        let error = RulePolicy::parse_for_origin(["sites", "replicate"]).unwrap_err();
        assert!(error.to_string().ends_with("use sites invalidate"), "{error}");
    }

    #[test]
    fn incompatible_fields_are_rejected() {
        for (line, expected) in [
            ("", "a rule without fields has no effect"),
            ("least on", "a rule has no field 'least'; valid fields: lease, lease-wait"),
            ("lease", "lease has no value. on or off"),
            ("lease maybe", "lease: 'maybe' is neither on nor off"),
            ("lease on lease off", "lease is given twice"),
            ("lease-wait 1s", "lease-wait needs 'lease on'"),
            ("soft-ttl 1s", "soft-ttl needs 'lease on'"),
            ("early-refresh 1", "early-refresh needs 'lease on'"),
            ("early-refresh -1", "early-refresh: '-1' is not a number from 0 to 10"),
            ("lease on lease-time 0s", "lease-time 0 leaves no time"),
            ("lease on lease-wait 20s", "lease-wait is longer than lease-time"),
            ("lease on lease-wait-max 20s", "lease-wait-max must be"),
            ("lease on soft-ttl 0s", "soft-ttl 0"),
            ("shorten-doubtful off", "shorten-doubtful needs 'lease on'"),
            ("ttl-jitter 100%", "ttl-jitter: '100%' is too high"),
            ("ttl-jitter much", "ttl-jitter: 'much' is not a whole percentage"),
            ("absent-value none", "absent-value needs negative-ttl"),
            ("absent-value \t negative-ttl 1s", "absent-value: it must not contain spaces"),
            ("negative-ttl 1s", "negative-ttl needs absent-value"),
            ("guard a{b}", "guard: the name of a guard must be ASCII, without spaces or braces"),
            ("origin-concurrency 5", "origin-concurrency needs 'lease on'"),
            ("lease on lease-wait 0s origin-concurrency 5", "origin-concurrency needs lease-wait, or an old value"),
            ("circuit-breaker 5", "circuit-breaker needs 'lease on'"),
            ("lease on lease-wait 1s circuit-breaker 5", "circuit-breaker needs an old value to serve"),
            ("lease on soft-ttl 10s stale-if-error 1h", "soft-ttl with stale-if-error needs stale-while-revalidate"),
            ("warm maybe", "warm: 'maybe' is neither on nor off"),
            ("hot-copies on", "hot-copies: 'on' is not a duration"),
            ("sites on", "sites: 'on' is not local, invalidate or replicate"),
            ("sites replicate site-winner east", "site-winner: 'east' is neither deletion nor latest"),
            ("site-winner latest", "site-winner needs 'sites replicate'"),
            ("sites invalidate site-locks refuse", "site-locks needs 'sites replicate'"),
            ("sites replicate site-invalidate-on deletions", "site-invalidate-on needs 'sites invalidate'"),
            ("lease on soft-ttl 1m sites replicate site-winner deletion", "site-winner deletion does not work with"),
            ("max-entries 0", "max-entries: '0' is not an integer from 1 to"),
            ("max-memory lots", "max-memory: 'lots' is not a memory size: use"),
            ("max-connections none", "max-connections: 'none' is not an integer"),
            ("max-rate 5/m", "max-rate: '5/m' is not an integer"),
            ("soft-ttl 5", "soft-ttl: '5' has no known unit"),
        ] {
            let error = parsed(line).expect_err(line).to_string();
            assert!(error.starts_with(expected), "{line}: {error}");
        }
    }
}
