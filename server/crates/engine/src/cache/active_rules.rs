//! The rules of a running node. Each thread caches the current set until it changes.

use super::saved_rules::{self, RuleChange};
use larder_config::RuleLine;
use larder_rules::rule_set::RULES_MAX;
use larder_rules::{Rule, RulePolicy, RuleSet};
use larder_store::TenantLimits;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The last version given to a rule set. Versions are unique across the nodes of a process.
static LAST_VERSION: AtomicU64 = AtomicU64::new(0);

/// The rules of a node.
pub struct Rules {
    has_any: AtomicBool,
    has_guards: AtomicBool,
    has_rate_limits: AtomicBool,
    has_connection_limits: AtomicBool,
    has_hot_copies: AtomicBool,
    /// The shortest soft TTL of all rules, in milliseconds; `u64::MAX` without one.
    soft_ttl_min_ms: AtomicU64,
    /// The version of the current set; 0 for the empty one at the start.
    number: AtomicU64,
    state: Mutex<RuleSources>,
    /// Where changes at run time are saved. `None` if they end with the node.
    file: Mutex<Option<PathBuf>>,
    default_lease_rule: Arc<Rule>,
}

#[derive(Default)]
struct RuleSources {
    /// The rules in the node's configuration, by prefix.
    configured: BTreeMap<Box<[u8]>, RulePolicy>,
    /// The node's own rules: those of its configuration as, outside a cluster, commands have changed them.
    local: BTreeMap<Box<[u8]>, RulePolicy>,
    /// The cluster's rules. They take precedence over the node's own.
    cluster: BTreeMap<Box<[u8]>, RulePolicy>,
    /// The rules in the file of origins. All others take precedence.
    of_origins: BTreeMap<Box<[u8]>, RulePolicy>,
    /// All of them merged.
    merged: Arc<RuleSet>,
}

impl RuleSources {
    /// How the node's own rules differ from its configuration.
    fn changes(&self) -> Vec<RuleChange> {
        let prefixes: BTreeSet<&[u8]> =
            self.configured.keys().chain(self.local.keys()).map(|prefix| &**prefix).collect();
        let change = |prefix: &[u8]| RuleChange {
            prefix: prefix.into(),
            configured: self.configured.get(prefix).map(RulePolicy::line),
            current: self.local.get(prefix).map(RulePolicy::line),
        };
        prefixes.into_iter().map(change).filter(|change| change.configured != change.current).collect()
    }

    /// Repeats a change of an earlier run, unless the rule was changed in the configuration since.
    fn restore(&mut self, change: RuleChange) {
        let RuleChange { prefix, configured, current } = change;
        if self.configured.get(&prefix).map(RulePolicy::line) != configured {
            let prefix = String::from_utf8_lossy(&prefix);
            tracing::info!(%prefix, "the configured rule has changed, and overrides the one set with CACHE.RULE");
            return;
        }
        match current.as_deref().map(|fields| RulePolicy::parse(fields.split(' '))) {
            Some(Ok(policy)) => drop(self.local.insert(prefix, policy)),
            Some(Err(error)) => {
                let prefix = String::from_utf8_lossy(&prefix);
                tracing::warn!(%prefix, fields = current, "a rule set with CACHE.RULE is ignored: {error}");
            }
            None => drop(self.local.remove(&prefix)),
        }
    }
}

thread_local! {
    /// The version and the set that this thread has cached.
    static CACHED: RefCell<(u64, Arc<RuleSet>)> = RefCell::default();
}

impl Default for Rules {
    fn default() -> Rules {
        Rules {
            has_any: AtomicBool::default(),
            has_guards: AtomicBool::default(),
            has_rate_limits: AtomicBool::default(),
            has_connection_limits: AtomicBool::default(),
            has_hot_copies: AtomicBool::default(),
            soft_ttl_min_ms: AtomicU64::new(u64::MAX),
            number: AtomicU64::default(),
            state: Mutex::default(),
            file: Mutex::default(),
            default_lease_rule: Arc::new(Rule {
                prefix: Box::default(),
                policy: RulePolicy::for_explicit_leases(),
                counts: Arc::default(),
            }),
        }
    }
}

impl Rules {
    /// The rules from the configuration.
    pub fn new(own: impl Iterator<Item = (Box<[u8]>, RulePolicy)>) -> Rules {
        let rules = Rules::default();
        rules.change(|state| {
            state.configured = own.collect();
            state.local = state.configured.clone();
        });
        rules
    }

    /// Restores the changes that an earlier run has saved in a file, and saves later ones there. Returns whether there
    /// were any.
    ///
    /// # Errors
    ///
    /// If the file cannot be used. Then changes end with the node.
    pub fn keep_in(&self, path: &Path) -> io::Result<bool> {
        let changes = saved_rules::read(path)?;
        let are_any = !changes.is_empty();
        self.change(|state| changes.into_iter().for_each(|change| state.restore(change)));
        *self.file.lock() = Some(path.to_owned());
        Ok(are_any)
    }

    /// Saves how the node's own rules differ from its configuration.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn save(&self) -> io::Result<()> {
        // The lock is held for the whole time, so that the last change is written last.
        let file = self.file.lock();
        let Some(path) = &*file else { return Ok(()) };
        let changes = self.state.lock().changes();
        saved_rules::write(path, &changes)
    }

    /// The node's own rules as lines of a configuration. Rules whose prefix is not text are left out.
    pub fn lines(&self) -> Vec<RuleLine> {
        let state = self.state.lock();
        let lines = state.local.iter().filter_map(|(prefix, policy)| {
            Some(RuleLine { prefix: String::from_utf8(prefix.to_vec()).ok()?, policy: policy.clone() })
        });
        lines.collect()
    }

    /// Notes that the configuration now has these rules.
    pub fn configuration_written(&self, lines: Vec<RuleLine>) {
        let rules = lines.into_iter().map(|line| (line.prefix.into_bytes().into(), line.policy));
        self.state.lock().configured = rules.collect();
    }

    /// Whether there is any rule.
    #[inline]
    pub fn has_any(&self) -> bool {
        self.has_any.load(Relaxed)
    }

    /// Whether any rule has a guard.
    #[inline]
    pub fn has_guards(&self) -> bool {
        self.has_guards.load(Relaxed)
    }

    /// Whether any rule has a rate limit.
    #[inline]
    pub fn has_rate_limits(&self) -> bool {
        self.has_rate_limits.load(Relaxed)
    }

    /// Whether any rule limits its connections.
    #[inline]
    pub fn has_connection_limits(&self) -> bool {
        self.has_connection_limits.load(Relaxed)
    }

    /// Whether any rule lets other nodes answer reads.
    pub fn has_hot_copies(&self) -> bool {
        self.has_hot_copies.load(Relaxed)
    }

    /// The shortest soft TTL of all rules, in milliseconds; `u64::MAX` without one.
    #[inline]
    pub fn soft_ttl_min_ms(&self) -> u64 {
        self.soft_ttl_min_ms.load(Relaxed)
    }

    /// Whether any rule has a soft TTL.
    pub fn has_soft_ttls(&self) -> bool {
        self.soft_ttl_min_ms() != u64::MAX
    }

    /// The limits on keys and bytes of each rule's prefix, in the order of the rules.
    pub fn room_limits(&self) -> Vec<(Box<[u8]>, TenantLimits)> {
        let limits = |policy: &RulePolicy| TenantLimits { keys_max: policy.entries_max, bytes_max: policy.memory_max };
        self.all().iter().map(|rule| (rule.prefix.clone(), limits(&rule.policy))).collect()
    }

    /// The rule that applies to a key.
    #[inline]
    pub fn find(&self, key: &[u8]) -> Option<Arc<Rule>> {
        self.with_rule(key, Arc::clone)
    }

    /// The rule for keys without leases whose client asks for a lease explicitly.
    pub fn default_lease_rule(&self) -> Arc<Rule> {
        Arc::clone(&self.default_lease_rule)
    }

    /// Calls `look` with the rule that applies to a key, if there is one.
    #[inline]
    pub fn with_rule<R>(&self, key: &[u8], look: impl FnOnce(&Arc<Rule>) -> R) -> Option<R> {
        CACHED.with_borrow_mut(|(seen, set)| {
            let number = self.number.load(Acquire);
            if *seen != number {
                (*seen, *set) = (number, self.all());
            }
            set.find(key).map(look)
        })
    }

    /// All rules.
    pub fn all(&self) -> Arc<RuleSet> {
        self.state.lock().merged.clone()
    }

    /// Changes the node's own rule for a prefix. `change` gets its policy and returns the new one; `None` stands for no
    /// rule. Returns `false` if there are too many rules.
    ///
    /// # Errors
    ///
    /// Those of `change`.
    pub fn update<E>(
        &self,
        prefix: &[u8],
        change: impl FnOnce(Option<&RulePolicy>) -> Result<Option<RulePolicy>, E>,
    ) -> Result<bool, E> {
        self.change(|state| {
            let has_room = state.local.len() < RULES_MAX || state.local.contains_key(prefix);
            match change(state.local.get(prefix).or(state.of_origins.get(prefix)))? {
                Some(policy) if has_room => drop(state.local.insert(prefix.into(), policy)),
                Some(_) => return Ok(false),
                None => drop(state.local.remove(prefix)),
            }
            Ok(true)
        })
    }

    /// Replaces the cluster's rules, given by prefix and fields. Rules that this version cannot parse are skipped: a
    /// newer node may have made them.
    pub fn set_cluster_rules(&self, rules: &BTreeMap<String, String>) {
        let one = |(prefix, fields): (&String, &String)| match RulePolicy::parse(fields.split(' ')) {
            Ok(policy) => Some((prefix.as_bytes().into(), policy)),
            Err(error) => {
                tracing::warn!(prefix, fields, "a rule of the cluster is ignored: {error}");
                None
            }
        };
        self.change(|state| state.cluster = rules.iter().filter_map(one).collect());
    }

    /// Sets the rules that come with origins.
    pub fn set_origin_rules(&self, rules: BTreeMap<Box<[u8]>, RulePolicy>) {
        self.change(|state| state.of_origins = rules);
    }

    /// Whether the rule for a prefix is the one in the file of origins.
    pub fn is_of_origins(&self, prefix: &[u8]) -> bool {
        let state = self.state.lock();
        state.of_origins.contains_key(prefix)
            && !state.local.contains_key(prefix)
            && !state.cluster.contains_key(prefix)
    }

    fn change<R>(&self, change: impl FnOnce(&mut RuleSources) -> R) -> R {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let of = |rules: &BTreeMap<Box<[u8]>, RulePolicy>| {
            let rules = rules.iter().map(|(prefix, policy)| {
                let counts = state.merged.get(prefix).map_or_else(Arc::default, |old| old.counts.clone());
                Arc::new(Rule { prefix: prefix.clone(), policy: policy.clone(), counts })
            });
            rules.collect::<Vec<_>>()
        };
        let set = RuleSet::of([of(&state.of_origins), of(&state.local), of(&state.cluster)].concat());
        let are_guards = set.iter().any(|rule| rule.policy.guard.is_some());
        if are_guards {
            super::prepare_slot_tags();
        }
        self.has_any.store(!set.is_empty(), Relaxed);
        self.has_guards.store(are_guards, Relaxed);
        self.has_rate_limits.store(set.iter().any(|rule| rule.policy.rate_max > 0), Relaxed);
        self.has_connection_limits.store(set.iter().any(|rule| rule.policy.connections_max > 0), Relaxed);
        self.has_hot_copies.store(set.iter().any(|rule| !rule.policy.hot_copies.is_zero()), Relaxed);
        let soft_ttl_min_ms = set.iter().map(|rule| rule.policy.soft_ttl_ms()).min();
        self.soft_ttl_min_ms.store(soft_ttl_min_ms.unwrap_or(u64::MAX), Relaxed);
        state.merged = Arc::new(set);
        self.number.store(LAST_VERSION.fetch_add(1, Relaxed) + 1, Release);
        result
    }
}
