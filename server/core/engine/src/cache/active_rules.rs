//! The rules of a running node. Each thread caches the current set until it changes.
//!
//! A change of one rule touches no other. It notes its prefix, so that the store, the settings and the file of saved
//! rules can follow one rule at a time.

#[cfg(test)]
mod tests;

use super::GuardLoads;
use super::saved_rules::{self, RuleChange, RulesFile};
use larder_config::{LiveSettings, RuleLine};
use larder_request::error_reply::ErrorReply;
use larder_rules::rule_set::RULES_MAX;
use larder_rules::{Rule, RulePolicy, RuleSet};
use larder_store::{Retention, Store, TenantLimits};
use parking_lot::Mutex;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The last version given to a rule set. Versions are unique across the nodes of a process.
static LAST_VERSION: AtomicU64 = AtomicU64::new(0);

/// Rules by prefix. `None` stands for one that is deleted.
pub type RuleList = BTreeMap<Box<[u8]>, Option<RulePolicy>>;

/// What rules from another node mean for a node's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleDelivery {
    /// The primary has changed these.
    Changes,
    /// These are all rules of the primary. Other prefixes have the rules of the node's configuration.
    All,
    /// They are from a file, and count only for prefixes that the node has no word on.
    Missing,
}

/// The rules of a node.
pub struct Rules {
    has_any: AtomicBool,
    has_guards: AtomicBool,
    has_rate_limits: AtomicBool,
    has_connection_limits: AtomicBool,
    has_hot_copies: AtomicBool,
    has_mget_leases: AtomicBool,
    /// The shortest soft TTL of all rules, in milliseconds; `u64::MAX` without one.
    soft_ttl_min_ms: AtomicU64,
    /// The same, or 0 while the loader doubts its values.
    plain_age_max_ms: AtomicU64,
    /// The version of the current set; 0 for the empty one at the start.
    number: AtomicU64,
    state: Mutex<RuleSources>,
    /// Where changes at run time are saved. `None` if they end with the node. It is locked for the whole of a change, so
    /// that the last one is written last.
    file: Mutex<Option<RulesFile>>,
    /// Held while changes are passed to the store, so that the last one arrives last. `state` cannot serve for that,
    /// since threads take it while they hold stripes.
    store_order: Mutex<()>,
    default_lease_rule: Arc<Rule>,
    pub guard_loads: GuardLoads,
}

#[derive(Default)]
struct RuleSources {
    /// The rules in the node's configuration, by prefix.
    configured: BTreeMap<Box<[u8]>, RulePolicy>,
    /// The node's own rules: those of its configuration as, outside a cluster, commands have changed them.
    local: BTreeMap<Box<[u8]>, RulePolicy>,
    /// Whether it has had a rule of its own, in this run or an earlier one.
    has_had_local: bool,
    /// The id in the file of saved rules. `None` if the node keeps no such file.
    folder_id: Option<String>,
    /// The cluster's rules. They take precedence over the node's own.
    cluster: BTreeMap<Box<[u8]>, RulePolicy>,
    /// Their fields as the cluster has them, also of those that this version cannot parse.
    cluster_fields: BTreeMap<String, String>,
    /// The loader's rules. All others take precedence.
    of_loader: BTreeMap<Box<[u8]>, RulePolicy>,
    is_in_doubt: bool,
    /// All of them merged.
    merged: Arc<RuleSet>,
    features: FeatureCounts,
    /// The prefixes whose merged rules have changed since the store got them.
    unapplied: BTreeSet<Box<[u8]>>,
}

/// How many rules use each feature that commands ask for.
#[derive(Default)]
struct FeatureCounts {
    guards: isize,
    rate_limits: isize,
    connection_limits: isize,
    hot_copies: isize,
    mget_leases: isize,
    shared: isize,
    /// By soft TTL in milliseconds.
    soft_ttls: BTreeMap<u64, isize>,
}

impl FeatureCounts {
    /// Counts a policy with `step` 1, and takes it back with -1.
    fn add(&mut self, policy: &RulePolicy, step: isize) {
        self.guards += step * isize::from(policy.guard.is_some());
        self.rate_limits += step * isize::from(policy.rate_max > 0);
        self.connection_limits += step * isize::from(policy.connections_max > 0);
        self.hot_copies += step * isize::from(!policy.hot_copies.is_zero());
        self.mget_leases += step * isize::from(policy.lease_mget);
        self.shared += step * isize::from(policy.is_shared());
        let count = self.soft_ttls.entry(policy.soft_ttl_ms()).or_default();
        *count += step;
        if *count == 0 {
            self.soft_ttls.remove(&policy.soft_ttl_ms());
        }
    }
}

impl RuleSources {
    /// What the store needs to know about a merged rule. Unlike other fields, `evict off` and origins also hold for the keys
    /// of longer rules, so that adding one never exposes them by accident.
    fn tenant_limits(&self, rule: &Rule) -> TenantLimits {
        let Rule { prefix, policy, .. } = rule;
        let enclosing = || (0..=prefix.len()).rev().map(|len| &prefix[..len]);
        let evict = enclosing().find_map(|prefix| self.merged.get(prefix)?.policy.evict);
        let has_quota = policy.entries_max > 0 || policy.memory_max > 0;
        let retention = if evict == Some(false) && !has_quota {
            Some(Retention::Kept)
        } else if policy.is_for_cache() || enclosing().any(|prefix| self.of_loader.contains_key(prefix)) {
            Some(Retention::Cached)
        } else {
            None
        };
        TenantLimits { keys_max: policy.entries_max, bytes_max: policy.memory_max, retention }
    }

    /// Makes the store get all rules under a prefix again, as their retention may have changed.
    fn reapply_below(&mut self, prefix: &[u8]) {
        for rules in [&self.cluster, &self.local, &self.of_loader] {
            let following = rules.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
            self.unapplied.extend(following.map(|(own, _)| own).take_while(|own| own.starts_with(prefix)).cloned());
        }
    }

    /// Updates the merged rule of a prefix after one of its sources has changed.
    fn merge(&mut self, prefix: &[u8]) {
        let policy = self.cluster.get(prefix).or(self.local.get(prefix)).or(self.of_loader.get(prefix));
        let old = self.merged.get(prefix).cloned();
        if old.as_ref().map(|old| &old.policy) == policy {
            return;
        }
        let changes_evict = old.as_ref().and_then(|old| old.policy.evict) != policy.and_then(|policy| policy.evict);
        if let Some(old) = &old {
            self.features.add(&old.policy, -1);
        }
        let merged = Arc::make_mut(&mut self.merged);
        match policy {
            Some(policy) => {
                self.features.add(policy, 1);
                // The rule that had these keys may have lost the reason for its warnings.
                if let Some(earlier) = merged.find(prefix) {
                    earlier.counts.uses.clear();
                }
                let counts = old.map(|old| old.counts.clone()).unwrap_or_default();
                merged.insert(Rule { prefix: prefix.into(), policy: policy.clone(), counts });
            }
            None => merged.remove(prefix),
        }
        self.unapplied.insert(prefix.into());
        if changes_evict {
            self.reapply_below(prefix);
        }
    }

    /// Sets or deletes one of the node's own rules.
    fn set_local(&mut self, prefix: &[u8], policy: Option<RulePolicy>) {
        self.has_had_local |= policy.is_some();
        match policy {
            Some(policy) => self.local.insert(prefix.into(), policy),
            None => self.local.remove(prefix),
        };
        self.merge(prefix);
    }

    /// Whether the node may have a rule of its own for a prefix.
    fn has_room_for(&self, prefix: &[u8]) -> bool {
        self.local.len() < RULES_MAX || self.local.contains_key(prefix)
    }

    /// Sets or deletes a rule of the cluster.
    fn set_of_cluster(&mut self, prefix: &str, fields: Option<&str>) {
        self.cluster.remove(prefix.as_bytes());
        self.cluster_fields.remove(prefix);
        if let Some(fields) = fields {
            self.cluster_fields.insert(prefix.to_owned(), fields.to_owned());
            match RulePolicy::parse(fields.split(' ')) {
                Ok(policy) => drop(self.cluster.insert(prefix.as_bytes().into(), policy)),
                Err(error) => tracing::warn!(prefix, fields, "a rule of the cluster is ignored: {error}"),
            }
        }
        self.merge(prefix.as_bytes());
    }

    /// A rule for a prefix, and the one in the node's configuration.
    fn change_to(&self, prefix: &[u8], policy: Option<&RulePolicy>) -> RuleChange {
        RuleChange {
            prefix: prefix.into(),
            configured: self.configured.get(prefix).map(RulePolicy::line),
            current: policy.map(RulePolicy::line),
        }
    }

    /// How the node's own rules differ from its configuration.
    fn changes(&self) -> Vec<RuleChange> {
        let prefixes: BTreeSet<&[u8]> =
            self.configured.keys().chain(self.local.keys()).map(|prefix| &**prefix).collect();
        let changes = prefixes.into_iter().map(|prefix| self.change_to(prefix, self.local.get(prefix)));
        changes.filter(|change| change.configured != change.current).collect()
    }

    /// The rules that travel with the keys: all but the loader's, and the deletions of configured ones.
    fn list(&self) -> RuleList {
        let mut rules: RuleList = self.configured.keys().map(|prefix| (prefix.clone(), None)).collect();
        for (prefix, policy) in self.local.iter().chain(&self.cluster) {
            rules.insert(prefix.clone(), Some(policy.clone()));
        }
        rules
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
            Some(Ok(policy)) => self.set_local(&prefix, Some(policy)),
            Some(Err(error)) => {
                let prefix = String::from_utf8_lossy(&prefix);
                tracing::warn!(%prefix, fields = current, "a rule set with CACHE.RULE is ignored: {error}");
            }
            None => self.set_local(&prefix, None),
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
            guard_loads: GuardLoads::default(),
            has_any: AtomicBool::default(),
            has_guards: AtomicBool::default(),
            has_rate_limits: AtomicBool::default(),
            has_connection_limits: AtomicBool::default(),
            has_hot_copies: AtomicBool::default(),
            has_mget_leases: AtomicBool::default(),
            soft_ttl_min_ms: AtomicU64::new(u64::MAX),
            plain_age_max_ms: AtomicU64::new(u64::MAX),
            number: AtomicU64::default(),
            state: Mutex::default(),
            file: Mutex::default(),
            store_order: Mutex::default(),
            default_lease_rule: Arc::new(Rule {
                prefix: Box::default(),
                policy: RulePolicy::for_explicit_leases(),
                counts: Arc::default(),
            }),
        }
    }
}

impl Rules {
    /// The rules from the configuration. The caller gives the store their [`Rules::room_limits`].
    pub fn new(own: impl Iterator<Item = (Box<[u8]>, RulePolicy)>) -> Rules {
        let rules = Rules::default();
        rules.change(|state| {
            own.for_each(|(prefix, policy)| state.set_local(&prefix, Some(policy)));
            state.configured = state.local.clone();
            state.unapplied.clear();
        });
        rules
    }

    /// Restores the changes that an earlier run has saved in a file, and saves later ones there. Returns whether there
    /// were any.
    ///
    /// # Errors
    ///
    /// If the file cannot be read. Then no change can be saved while it is there.
    pub fn keep_in(&self, path: &Path) -> io::Result<bool> {
        let (opened, lines) = RulesFile::open(path);
        let mut file = self.file.lock();
        let file = file.insert(opened);
        self.state.lock().folder_id = Some(file.id.clone());
        let mut changes: BTreeMap<Box<[u8]>, RuleChange> = BTreeMap::new();
        changes.extend(lines?.into_iter().map(|change| (change.prefix.clone(), change)));
        changes.retain(|_, change| change.configured != change.current);
        let are_any = !changes.is_empty();
        let lacks_id = self.change(|state| {
            changes.into_values().for_each(|change| state.restore(change));
            state.has_had_local |= file.had_id;
            state.has_had_local && !file.had_id
        });
        // A folder that cannot be written gets no snapshots either.
        if lacks_id && let Err(error) = self.save_all(file) {
            tracing::info!(%error, "{} cannot be written, so CACHE.RULE may fail", path.display());
        }
        Ok(are_any)
    }

    fn save_all(&self, file: &mut RulesFile) -> io::Result<()> {
        let changes = self.state.lock().changes();
        file.replace(&changes)
    }

    /// Like [`Rules::update`], but saves the change before it is in force, and records it in the settings.
    /// `publish` gets all changes in their order.
    ///
    /// # Errors
    ///
    /// Those of `change`, that there are too many rules, or that the file cannot be written. Nothing has changed then.
    pub fn save_and_update(
        &self,
        settings: &LiveSettings,
        prefix: &[u8],
        change: impl FnOnce(Option<&RulePolicy>) -> Result<Option<RulePolicy>, ErrorReply>,
        publish: impl FnOnce(&RuleList),
    ) -> Result<(), ErrorReply> {
        let mut file = self.file.lock();
        let state = self.state.lock();
        let old = state.local.get(prefix).or(state.of_loader.get(prefix));
        let policy = change(old)?;
        if policy.as_ref() == old {
            return Ok(());
        }
        if policy.is_some() && !state.has_room_for(prefix) {
            return Err(ErrorReply::owned(format!("ERR there are already {RULES_MAX} rules, which is the maximum")));
        }
        drop(state);
        let rules = RuleList::from([(Box::from(prefix), policy)]);
        self.save(file.as_mut(), &rules).map_err(|error| {
            ErrorReply::owned(format!(
                "ERR the rule is unchanged, because {} cannot be written in the node's folder: {error}",
                saved_rules::FILE
            ))
        })?;
        self.set_own(settings, &rules, publish);
        Ok(())
    }

    /// Makes rules of another node its own, as if commands had set them. They are in force even if they cannot be saved,
    /// since they decide what may happen to the keys that come with them. Returns whether any rule has changed.
    pub fn receive(
        &self,
        settings: &LiveSettings,
        mut rules: RuleList,
        delivery: RuleDelivery,
        publish: impl FnOnce(&RuleList),
    ) -> bool {
        let mut file = self.file.lock();
        let state = self.state.lock();
        for prefix in state.local.keys().chain(state.configured.keys()) {
            match delivery {
                RuleDelivery::Changes => break,
                RuleDelivery::All => {
                    rules.entry(prefix.clone()).or_insert_with(|| state.configured.get(prefix).cloned());
                }
                RuleDelivery::Missing => {
                    rules.remove(prefix);
                }
            }
        }
        rules.retain(|prefix, policy| state.local.get(prefix) != policy.as_ref());
        drop(state);
        if rules.is_empty() {
            return false;
        }
        if let Err(error) = self.save(file.as_mut(), &rules) {
            tracing::warn!(%error, "the rules that came with the keys apply, but cannot be saved in {}", saved_rules::FILE);
        }
        self.set_own(settings, &rules, publish);
        true
    }

    /// The rules that travel with the keys.
    pub fn list(&self) -> RuleList {
        self.state.lock().list()
    }

    /// Passes [`Rules::list`] to `publish`, in order with changes, unless the node has never had a rule of its own.
    pub fn publish_all(&self, publish: impl FnOnce(&RuleList)) {
        let state = self.state.lock();
        if state.has_had_local {
            publish(&state.list());
        }
    }

    /// The id that marks the node's snapshots as its own. `None` if it saves no rules.
    pub fn folder_id(&self) -> Option<String> {
        self.state.lock().folder_id.clone()
    }

    /// Saves how the node's own rules will differ from its configuration after these changes.
    fn save(&self, file: Option<&mut RulesFile>, rules: &RuleList) -> io::Result<()> {
        let Some(file) = file else { return Ok(()) };
        let state = self.state.lock();
        let latest: Vec<RuleChange> =
            rules.iter().map(|(prefix, policy)| state.change_to(prefix, policy.as_ref())).collect();
        drop(state);
        if file.append(&latest) {
            return Ok(());
        }
        let mut changes = self.state.lock().changes();
        changes.retain(|change| !rules.contains_key(&change.prefix));
        changes.extend(latest.into_iter().filter(|change| change.configured != change.current));
        file.replace(&changes)
    }

    /// Sets and deletes some of the node's own rules, also in its settings.
    fn set_own(&self, settings: &LiveSettings, rules: &RuleList, publish: impl FnOnce(&RuleList)) {
        self.change(|state| {
            for (prefix, policy) in rules {
                state.set_local(prefix, policy.clone());
            }
            publish(rules);
        });
        for (prefix, policy) in rules {
            if let Ok(prefix) = str::from_utf8(prefix) {
                settings.record_rule(prefix, policy.clone());
            }
        }
    }

    /// The node's own rules as lines of a configuration. Rules whose prefix is not text are left out.
    pub fn lines(&self) -> Vec<RuleLine> {
        let state = self.state.lock();
        let lines = state.local.iter().filter_map(|(prefix, policy)| {
            Some(RuleLine { prefix: String::from_utf8(prefix.to_vec()).ok()?, policy: policy.clone() })
        });
        lines.collect()
    }

    /// Notes that the configuration now has these rules, and saves how the node's own differ from them.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn configuration_written(&self, lines: Vec<RuleLine>) -> io::Result<()> {
        let rules = lines.into_iter().map(|line| (line.prefix.into_bytes().into(), line.policy));
        let mut file = self.file.lock();
        let mut state = self.state.lock();
        state.configured = rules.collect();
        let needs_file = state.has_had_local;
        drop(state);
        match file.as_mut() {
            Some(file) if needs_file => self.save_all(file),
            _ => Ok(()),
        }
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

    /// Whether any rule gives leases to `MGET`.
    #[inline]
    pub fn has_mget_leases(&self) -> bool {
        self.has_mget_leases.load(Relaxed)
    }

    /// Whether reads of a key wait for its lease even if that delays other requests.
    pub fn has_blocking_leases(&self, key: &[u8]) -> bool {
        self.has_any() && self.with_rule(key, |rule| rule.policy.lease_blocking) == Some(true)
    }

    /// The shortest soft TTL of all rules, in milliseconds; `u64::MAX` without one.
    #[inline]
    pub fn soft_ttl_min_ms(&self) -> u64 {
        self.soft_ttl_min_ms.load(Relaxed)
    }

    /// The age up to which a value is fresh whatever its rule is, in milliseconds. With 0, only the loader can tell.
    #[inline]
    pub fn plain_age_max_ms(&self) -> u64 {
        self.plain_age_max_ms.load(Relaxed)
    }

    /// Says whether the loader may take values for outdated that are fresh by their rules.
    pub fn set_doubt(&self, is_in_doubt: bool) {
        let mut state = self.state.lock();
        state.is_in_doubt = is_in_doubt;
        self.publish_plain_age(&state);
    }

    fn publish_plain_age(&self, state: &RuleSources) {
        self.plain_age_max_ms.store(if state.is_in_doubt { 0 } else { self.soft_ttl_min_ms() }, Relaxed);
    }

    /// Whether any rule is shared.
    pub fn has_shared(&self) -> bool {
        self.state.lock().features.shared > 0
    }

    /// Whether any rule has a soft TTL.
    pub fn has_soft_ttls(&self) -> bool {
        self.soft_ttl_min_ms() != u64::MAX
    }

    /// The limits on keys and bytes of each rule's prefix, in the order of the rules.
    pub fn room_limits(&self) -> Vec<(Box<[u8]>, TenantLimits)> {
        let state = self.state.lock();
        state.merged.iter().map(|rule| (rule.prefix.clone(), state.tenant_limits(rule))).collect()
    }

    /// Passes the prefixes and limits of changed rules to the store, and returns these prefixes. The caller holds no stripe.
    pub fn update_tenants(&self, store: &Store) -> BTreeSet<Box<[u8]>> {
        let _order = self.store_order.lock();
        let prefixes = std::mem::take(&mut self.state.lock().unapplied);
        let change = |prefix: Box<[u8]>| {
            let state = self.state.lock();
            let limits = state.merged.get(&prefix).map(|rule| state.tenant_limits(rule));
            (prefix, limits)
        };
        store.change_tenants(&prefixes.iter().cloned().map(change).collect::<Vec<_>>());
        prefixes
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
        CACHED.with(|cached| {
            let current = Some(cached.borrow()).filter(|cached| cached.0 == self.number.load(Acquire));
            let fresh;
            let set = match &current {
                Some(current) => &current.1,
                None => {
                    fresh = self.refresh(cached);
                    &fresh
                }
            };
            set.find(key).map(look)
        })
    }

    /// Returns the present rules. They replace this thread's copy, unless a caller further up is using that.
    #[cold]
    fn refresh(&self, cached: &RefCell<(u64, Arc<RuleSet>)>) -> Arc<RuleSet> {
        let number = self.number.load(Acquire);
        let set = self.all();
        if let Ok(mut cached) = cached.try_borrow_mut() {
            *cached = (number, set.clone());
        }
        set
    }

    /// All rules.
    pub fn all(&self) -> Arc<RuleSet> {
        self.state.lock().merged.clone()
    }

    /// Changes the node's own rule for a prefix. `change` gets its policy and returns the new one; `None` stands for no
    /// rule. The change is not saved. Returns `false` if there are too many rules.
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
            let has_room = state.has_room_for(prefix);
            match change(state.local.get(prefix).or(state.of_loader.get(prefix)))? {
                Some(_) if !has_room => return Ok(false),
                policy => state.set_local(prefix, policy),
            }
            Ok(true)
        })
    }

    /// Replaces the cluster's rules, given by prefix and fields. Rules that this version cannot parse are skipped: a
    /// newer node may have made them.
    pub fn set_cluster_rules(&self, rules: &BTreeMap<String, String>) {
        self.change(|state| {
            let known = &state.cluster_fields;
            let deleted = known.keys().filter(|prefix| !rules.contains_key(*prefix));
            let set = rules.iter().filter(|(prefix, fields)| known.get(*prefix) != Some(*fields));
            let changed: Vec<String> = deleted.chain(set.map(|(prefix, _)| prefix)).cloned().collect();
            for prefix in &changed {
                state.set_of_cluster(prefix, rules.get(prefix).map(String::as_str));
            }
        });
    }

    /// Replaces the loader's rules.
    pub fn set_loader_rules(&self, rules: BTreeMap<Box<[u8]>, RulePolicy>) {
        self.change(|state| {
            let prefixes: BTreeSet<Box<[u8]>> = state.of_loader.keys().chain(rules.keys()).cloned().collect();
            let before = std::mem::replace(&mut state.of_loader, rules);
            for prefix in &prefixes {
                state.merge(prefix);
                if before.contains_key(prefix) != state.of_loader.contains_key(prefix) {
                    state.reapply_below(prefix);
                }
            }
        });
    }

    /// Whether the rule for a prefix is the loader's.
    pub fn is_of_loader(&self, prefix: &[u8]) -> bool {
        let state = self.state.lock();
        state.of_loader.contains_key(prefix) && !state.local.contains_key(prefix) && !state.cluster.contains_key(prefix)
    }

    fn change<R>(&self, change: impl FnOnce(&mut RuleSources) -> R) -> R {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let features = &state.features;
        if features.guards > 0 {
            super::prepare_slot_tags();
        }
        self.has_any.store(!state.merged.is_empty(), Relaxed);
        self.has_guards.store(features.guards > 0, Relaxed);
        self.has_rate_limits.store(features.rate_limits > 0, Relaxed);
        self.has_connection_limits.store(features.connection_limits > 0, Relaxed);
        self.has_hot_copies.store(features.hot_copies > 0, Relaxed);
        self.has_mget_leases.store(features.mget_leases > 0, Relaxed);
        self.soft_ttl_min_ms.store(features.soft_ttls.keys().next().copied().unwrap_or(u64::MAX), Relaxed);
        self.publish_plain_age(&state);
        self.number.store(LAST_VERSION.fetch_add(1, Relaxed) + 1, Release);
        result
    }
}
