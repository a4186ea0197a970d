//! The settings of a running node: `CONFIG GET`, `CONFIG SET` and `CONFIG REWRITE`.

use super::checked::{self, Config, SettingValues};
use super::choices::Access;
use super::kind::SettingKind;
use super::machine::HostResources;
use super::policies::Policies;
use super::raw::{ConfigError, RawConfig, RawSetting, SettingSource};
use super::rewrite::{self, ConfigRewriteError};
use super::system_values;
use super::table::{self, ChangePolicy, Effect, LiveConfig, SettingId};
use super::value::{RuleLine, SettingValue, UserLine};
use std::net::IpAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Matches a glob pattern (first) against a text (second).
pub type GlobMatcher = fn(&[u8], &[u8]) -> bool;

/// A setting, the name that the client used for it, and its new value as text.
type RequestedSetting<'a> = (SettingId, &'static str, &'a [u8]);

/// A change that `CONFIG SET` is about to make.
#[derive(Clone, Debug, PartialEq)]
pub struct SettingChange {
    pub id: SettingId,
    /// The name that the client used: the setting's own, or an alias.
    pub name: &'static str,
    /// The new value.
    pub value: SettingValue,
}

/// The node cannot apply a [`SettingChange`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingRejection {
    /// The name in the rejected change.
    pub name: &'static str,
    /// The reason, in Redis's words if there are any.
    pub why: String,
}

/// Why `CONFIG SET` failed. No setting was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigSetError {
    /// A name has no value.
    #[error("ERR syntax error")]
    Syntax,
    /// There is no such setting. Contains the name from the client.
    #[error("ERR Unknown option or number of arguments for CONFIG SET - '{0}'")]
    Unknown(String),
    /// The value is not valid, or the setting cannot be changed.
    #[error("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")]
    Failed { name: String, why: String },
}

impl ConfigSetError {
    fn failed(name: &str, why: impl Into<String>) -> ConfigSetError {
        ConfigSetError::Failed { name: name.to_owned(), why: why.into() }
    }
}

/// The settings of a running node.
///
/// Each setting that has an effect has a method, which the rows in [`table`] declare. Numbers and choices are read with
/// one relaxed load. Readers may see a change slightly late, and see the changes of one `CONFIG SET` one after the
/// other. Code that caches something derived from settings compares [`LiveSettings::generation`].
#[derive(Debug)]
pub struct LiveSettings {
    pub(super) current: LiveConfig,
    generation: AtomicU64,
    values: RwLock<SettingValues>,
    started: SettingValues,
    /// See [`LiveSettings::requirepass_of_next_start`].
    configured_requirepass: RwLock<String>,
    raw: RawConfig,
    machine: HostResources,
    observer: OnceLock<fn(&Config)>,
}

impl LiveSettings {
    /// Whether a connection's local port is `sentinel-port` or `sentinel-tls-port`. Connections without TCP have the port 0.
    pub fn is_sentinel_port(&self, port: u16) -> bool {
        port != 0 && (port == self.sentinel_port() || port == self.sentinel_tls_port())
    }

    /// The settings at the start. `raw` is what the user wrote, for `CONFIG REWRITE`. Programs that embed a node pass
    /// the default.
    pub fn new(config: &Config, raw: RawConfig, machine: HostResources) -> LiveSettings {
        let values = config.values();
        let live = LiveSettings {
            current: LiveConfig::default(),
            generation: AtomicU64::new(0),
            values: RwLock::new(values.clone()),
            started: values,
            configured_requirepass: RwLock::new(config.requirepass.clone()),
            raw,
            machine,
            observer: OnceLock::new(),
        };
        live.current.update(config);
        live
    }

    /// Calls a function now and after each change, for settings of the whole process. It must not use these settings.
    /// Only the first observer is kept.
    pub fn observe(&self, observer: fn(&Config)) {
        let values = self.read();
        self.observer.get_or_init(|| observer)(&Config::new(values.clone()));
    }

    fn publish(&self, values: &SettingValues) {
        let config = Config::new(values.clone());
        self.current.update(&config);
        if let Some(observer) = self.observer.get() {
            observer(&config);
        }
    }

    /// The address of `bind-source-addr`, if there is one.
    pub fn source_address(&self) -> Option<IpAddr> {
        self.bind_source_addr().parse().ok()
    }

    /// A counter that increases with every change.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// The settings that match any of the patterns, in any case, with their values in Redis's notation. They have the
    /// order of the table. Aliases are listed as settings of their own, as in Redis.
    pub fn get(&self, patterns: &[&[u8]], matches: GlobMatcher) -> Vec<(&'static str, String)> {
        let patterns: Vec<Vec<u8>> = patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
        let wanted = |id: SettingId, name: &str| {
            let name = name.as_bytes();
            // As in Redis, only `ACL LIST` shows users.
            !matches!(id.row().kind, SettingKind::Users)
                && patterns.iter().any(|pattern| matches(pattern, name) && (!id.row().is_unlisted || pattern == name))
        };
        let values = self.read();
        let rows = candidates(&patterns).into_iter().flat_map(|id| id.row().names().map(move |name| (id, name)));
        rows.filter(|(id, name)| wanted(*id, name)).map(|(id, name)| (name, values.get(id).text())).collect()
    }

    /// The value of one setting in Redis's notation, or `None` if there is no such setting.
    pub fn value_text(&self, name: &str) -> Option<String> {
        table::find(name).map(|id| self.read().get(id).text())
    }

    /// Changes several settings, or none if there is an error.
    ///
    /// `args` alternates between names and values. `local` tells whether the client is on this machine. `apply`
    /// receives the validated changes before they become visible, and may reject them.
    ///
    /// Returns a log message for each change that has no effect.
    ///
    /// # Errors
    ///
    /// [`ConfigSetError`]. As in Redis, unknown and immutable settings are reported before invalid values.
    pub fn set(
        &self,
        args: &[&[u8]],
        local: bool,
        apply: &mut dyn FnMut(&[SettingChange]) -> Result<(), SettingRejection>,
    ) -> Result<Vec<String>, ConfigSetError> {
        let named = self.requested_settings(args, local)?;
        let mut values = self.write();
        let mut changed = values.clone();
        let mut changes = Vec::with_capacity(named.len());
        for (id, name, text) in named {
            let value = self.parse_value(id, name, text, &changed)?;
            changed.set(id, value.clone());
            changes.push(SettingChange { id, name, value });
        }
        apply(&changes).map_err(|rejection| ConfigSetError::failed(rejection.name, rejection.why))?;
        self.publish(&changed);
        *values = changed;
        self.generation.fetch_add(1, Ordering::Release);
        Ok(changes.iter().filter_map(|change| self.notice(change)).collect())
    }

    /// What a node inherits that joins the cluster through this one.
    pub fn policies(&self) -> Policies {
        Policies::of(&self.read(), &self.machine)
    }

    /// [`Policies::missing`] for this node.
    pub fn missing_policies(&self, text: &str) -> (Policies, Vec<ConfigError>) {
        Policies::missing(text, &self.read(), &self.raw, &self.machine)
    }

    /// Takes the policies of the cluster that the node is joining, including those that `CONFIG SET` cannot change.
    pub fn inherit(&self, policies: &Policies) {
        let mut values = self.write();
        policies.add_to(&mut values);
        self.publish(&values);
        self.generation.fetch_add(1, Ordering::Release);
    }

    /// Records the current primary, which REPLICAOF changes, so that `CONFIG GET` and `CONFIG REWRITE` include it.
    pub fn record_primary(&self, primary: Option<&(String, u16)>) {
        let id = table::find("replicaof").expect("the table has this row");
        self.record(id, primary.map_or(String::new(), |(host, port)| format!("{host} {port}")));
        self.generation.fetch_add(1, Ordering::Release);
    }

    /// Records the node's own cache rules, which `CACHE.RULE` changes.
    pub fn record_rules(&self, rules: Vec<RuleLine>) {
        let id = table::find("rule").expect("the table has this row");
        self.write().set(id, SettingValue::Rules(rules));
    }

    /// Records a change of one rule, after [`LiveSettings::record_rules`] has recorded all in the order of their prefixes.
    pub fn record_rule(&self, prefix: &str, policy: Option<larder_rules::RulePolicy>) {
        self.write().set_rule(prefix, policy);
    }

    /// Records the users for [`LiveSettings::rewrite`].
    pub fn record_users(&self, users: Vec<UserLine>) {
        let id = table::find("user").expect("the table has this row");
        self.write().set(id, SettingValue::Users(users));
    }

    /// The rules of the next start if the configuration file has the present ones. Flags and variables apply on top of them.
    pub fn rules_after_rewrite(&self) -> Vec<RuleLine> {
        let id = table::find("rule").expect("the table has this row");
        let rules = self.config().rule;
        let later: Vec<&RawSetting> =
            self.raw.of(id).filter(|entry| !matches!(entry.source, SettingSource::File { .. })).collect();
        let Some(first) = later.first() else { return rules };
        let mut raw = RawConfig::default();
        for rule in rules {
            let mut args = vec![rule.prefix];
            for (name, value) in rule.policy.written_fields() {
                args.extend([name.to_owned(), value]);
            }
            raw.entries.push(RawSetting { id, args, source: first.source.clone() });
        }
        raw.entries.extend(later.iter().copied().cloned());
        Config::new(checked::check(&raw, &self.machine).0).rule
    }

    /// Records the absolute path of the working directory.
    pub fn record_working_dir(&self, folder: &Path) {
        let id = table::find("dir").expect("the table has this row");
        self.record(id, folder.to_string_lossy().into_owned());
    }

    fn record(&self, id: SettingId, text: String) {
        let mut values = self.write();
        values.set(id, SettingValue::Text(text));
        self.publish(&values);
    }

    /// Looks up the setting of each pair. Rejects duplicates and settings that cannot be changed.
    fn requested_settings<'a>(
        &self,
        args: &[&'a [u8]],
        local: bool,
    ) -> Result<Vec<RequestedSetting<'a>>, ConfigSetError> {
        let mut pairs: Vec<RequestedSetting<'a>> = Vec::with_capacity(args.len() / 2);
        if !args.len().is_multiple_of(2) {
            return Err(ConfigSetError::Syntax);
        }
        for pair in args.as_chunks::<2>().0 {
            let written = String::from_utf8_lossy(pair[0]).into_owned();
            let id = table::find(&written).ok_or_else(|| ConfigSetError::Unknown(written.clone()))?;
            if let Err(why) = self.check_changeable(id, local) {
                // Tools write back all settings that they have read.
                if self.read().get(id).text().as_bytes() == pair[1] {
                    continue;
                }
                return Err(ConfigSetError::failed(&written, why));
            }
            let name = id.row().names().find(|name| name.eq_ignore_ascii_case(&written)).unwrap_or(id.row().name);
            if pairs.iter().any(|(_, earlier, _)| *earlier == name) {
                return Err(ConfigSetError::failed(&written, "duplicate parameter"));
            }
            pairs.push((id, name, pair[1]));
        }
        Ok(pairs)
    }

    fn check_changeable(&self, id: SettingId, local: bool) -> Result<(), &'static str> {
        match id.row().change {
            ChangePolicy::Live => Ok(()),
            ChangePolicy::Restart => Err("can't set immutable config"),
            ChangePolicy::Protected => match self.enable_protected_configs() {
                Access::Yes => Ok(()),
                Access::Local if local => Ok(()),
                Access::Local | Access::No => Err("can't set protected config"),
            },
        }
    }

    fn parse_value(
        &self,
        id: SettingId,
        name: &str,
        text: &[u8],
        values: &SettingValues,
    ) -> Result<SettingValue, ConfigSetError> {
        let kind = &id.row().kind;
        let text = str::from_utf8(text).map_err(|_| ConfigSetError::failed(name, "argument must be UTF-8 text"))?;
        let value = kind.check(&kind.split_args(text), values.get(id), &self.machine);
        let value = value.map_err(|error| ConfigSetError::failed(name, error.to_string()))?;
        // Tools write back all settings that they have read.
        if value == *values.get(id) || value == kind.default(&self.machine) {
            return Ok(value);
        }
        let unsupported = id.row().caveat().filter(|_| id.row().effect == Effect::Unsupported);
        match (unsupported, system_values::problem(id.row(), &value)) {
            (Some(caveat), _) => Err(ConfigSetError::failed(name, format!("it {caveat}"))),
            (None, Some(why)) => Err(ConfigSetError::failed(name, why)),
            (None, None) => Ok(value),
        }
    }

    fn notice(&self, change: &SettingChange) -> Option<String> {
        let row = change.id.row();
        let caveat = row.caveat().filter(|_| change.value != row.kind.default(&self.machine))?;
        Some(format!("CONFIG SET: '{}' {caveat}", change.name))
    }

    /// Updates the configuration file with all values that differ. The user's other lines and comments are preserved.
    ///
    /// A value from an environment variable that was not changed at run time is not written. Containers receive
    /// passwords in variables, and those must not end up on disk.
    ///
    /// # Errors
    ///
    /// [`ConfigRewriteError`]. The file is unchanged.
    pub fn rewrite(&self) -> Result<(), ConfigRewriteError> {
        let file = self.raw.file.as_ref().ok_or(ConfigRewriteError::NoFile)?;
        let values = self.read().clone();
        rewrite::rewrite(file, &self.raw, &self.started, &values, &self.machine)?;
        let id = table::find("requirepass").expect("the table has this row");
        if self.raw.of(id).all(|entry| matches!(entry.source, SettingSource::File { .. })) {
            *self.configured_requirepass.write().unwrap_or_else(PoisonError::into_inner) = values.get(id).text();
        }
        Ok(())
    }

    /// The `requirepass` that the node's flags, variables and file give it. `CONFIG SET` changes it only through a rewrite.
    pub fn requirepass_of_next_start(&self) -> String {
        self.configured_requirepass.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether the node has a value for a setting that it would not give up for its cluster's.
    pub fn has_own_value(&self, name: &str) -> bool {
        let id = table::find(name).expect("the table has this row");
        self.raw.of(id).next().is_some() || *self.read().get(id) != id.row().kind.default(&self.machine)
    }

    /// The configuration file, if there is one.
    pub fn file(&self) -> Option<&Path> {
        self.raw.file.as_ref().map(|file| file.path.as_path())
    }

    /// The current settings as typed fields.
    pub fn config(&self) -> Config {
        Config::new(self.read().clone())
    }

    /// Whether there is a password.
    pub fn has_password(&self) -> bool {
        !self.requirepass().is_empty()
    }

    /// Writers replace the values as a whole, so a poisoned lock does no harm.
    fn read(&self) -> RwLockReadGuard<'_, SettingValues> {
        self.values.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, SettingValues> {
        self.values.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The settings that the patterns may match, in the order of the table. Plain names need no search.
fn candidates(patterns: &[Vec<u8>]) -> Vec<SettingId> {
    if patterns.iter().flatten().any(|byte| b"*?[\\".contains(byte)) {
        return SettingId::all().collect();
    }
    let mut named: Vec<SettingId> =
        patterns.iter().filter_map(|name| table::find(str::from_utf8(name).ok()?)).collect();
    named.sort_unstable();
    named.dedup();
    named
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::choices::EvictionPolicy;
    use crate::memory::Bytes;
    use crate::value::{KeyspaceEvents, OutputLimit, OutputLimits};
    use std::time::Duration;

    const MACHINE: HostResources = HostResources { memory: 8 << 30, cores: 4 };

    fn live() -> LiveSettings {
        LiveSettings::new(&Config::new(SettingValues::defaults(&MACHINE)), RawConfig::default(), MACHINE)
    }

    fn open(access: Access) -> LiveSettings {
        let config = Config { enable_protected_configs: access, ..Config::new(SettingValues::defaults(&MACHINE)) };
        LiveSettings::new(&config, RawConfig::default(), MACHINE)
    }

    /// Supports `*`, a prefix with `*`, and exact names.
    fn matches(pattern: &[u8], text: &[u8]) -> bool {
        match pattern.strip_suffix(b"*") {
            Some(prefix) => text.starts_with(prefix),
            None => pattern == text,
        }
    }

    fn get(live: &LiveSettings, name: &str) -> String {
        let found = live.get(&[name.as_bytes()], matches);
        assert_eq!(found.len(), 1, "{name}");
        found[0].1.clone()
    }

    fn set(live: &LiveSettings, words: &[&str]) -> Result<Vec<String>, ConfigSetError> {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        live.set(&words, true, &mut |_| Ok(()))
    }

    fn refused(words: &[&str]) -> String {
        let live = live();
        let before = live.get(&[b"*"], matches);
        let error = set(&live, words).expect_err(&words.join(" "));
        assert_eq!(live.get(&[b"*"], matches), before, "{words:?} changed something");
        assert_eq!(live.generation(), 0);
        error.to_string()
    }

    fn failed(name: &str, why: &str) -> String {
        format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")
    }

    #[test]
    fn get_returns_redis_text() {
        let live = live();
        for (name, text) in [
            ("maxmemory", "6442450944"),
            ("save", "3600 1 300 100 60 10000"),
            ("appendonly", "no"),
            ("databases", "16"),
            ("replica-read-only", "yes"),
            ("slave-read-only", "yes"),
            ("cluster-enabled", "no"),
            ("timeout", "0"),
            ("bind", "* -::*"),
            ("maxmemory-policy", "larder"),
            ("latency-tracking-info-percentiles", "50 99 99.9"),
            ("slowlog-log-slower-than", "10000"),
            ("shutdown-on-sigint", "default"),
            ("oom-score-adj-values", "0 200 800"),
            ("proto-max-bulk-len", "536870912"),
        ] {
            assert_eq!(get(&live, name), text, "{name}");
        }
    }

    #[test]
    fn get_accepts_several_patterns_without_duplicates() {
        let names = |patterns: &[&[u8]]| -> Vec<&str> {
            live().get(patterns, matches).into_iter().map(|(name, _)| name).collect()
        };
        assert_eq!(names(&[b"MAXMEMORY", b"maxmemory", b"hz"]), ["maxmemory", "hz"]);
        assert!(names(&[b"maxmem*"]).contains(&"maxmemory-policy"));
        assert!(names(&[b"xyz"]).is_empty());
        assert!(names(&[b"*"]).len() > 150);
    }

    #[test]
    fn plain_names_are_not_compared_with_other_settings() {
        let only_maxmemory: GlobMatcher = |pattern, name| {
            assert_eq!(name, b"maxmemory");
            pattern == name
        };
        assert_eq!(live().get(&[b"MaxMemory", b"xyz", b"\xff"], only_maxmemory).len(), 1);
        assert_eq!(live().value_text("hz").as_deref(), Some("10"));
        assert_eq!(live().value_text("xyz"), None);
    }

    #[test]
    fn set_changes_hot_settings() {
        let live = live();
        set(&live, &["maxmemory", "100mb", "MAXMEMORY-POLICY", "allkeys-LRU", "timeout", "7"]).unwrap();
        assert_eq!(live.maxmemory(), Bytes(100 << 20));
        assert_eq!(live.maxmemory_policy(), EvictionPolicy::AllkeysLru);
        assert_eq!(live.timeout(), Some(Duration::from_secs(7)));
        assert_eq!(get(&live, "maxmemory"), "104857600");
        assert_eq!(live.generation(), 1);
        set(&live, &["client-output-buffer-limit", "normal 1kb 2kb 3"]).unwrap();
        assert_eq!(live.client_output_buffer_limit().normal, OutputLimit { hard: 1024, soft: 2048, soft_seconds: 3 });
        assert_eq!(live.client_output_buffer_limit().pubsub, OutputLimits::DEFAULT.pubsub);
        set(&live, &["requirepass", "secret", "slowlog-log-slower-than", "-1", "notify-keyspace-events", "KEA"])
            .unwrap();
        assert!(live.has_password());
        assert_eq!(live.requirepass(), "secret");
        assert_eq!(live.slowlog_log_slower_than(), None);
        assert!(live.notify_keyspace_events().has(KeyspaceEvents::EXPIRED));
        set(&live, &["maxmemory-clients", "10%", "list-max-listpack-size", "-5", "requirepass", ""]).unwrap();
        assert_eq!(live.maxmemory_clients().bytes(1000), 100);
        assert_eq!(live.list_max_listpack_size(), -5);
        assert!(!live.has_password());
        assert_eq!(live.config().maxmemory, Bytes(100 << 20));
    }

    #[test]
    fn aliases_change_the_same_setting() {
        let live = live();
        set(&live, &["hash-max-ziplist-entries", "3", "hash-max-listpack-entries", "4"]).unwrap();
        assert_eq!(get(&live, "hash-max-ziplist-entries"), "4");
        assert_eq!(live.hash_max_listpack_entries(), 4);
    }

    #[test]
    fn unknown_names_and_missing_values_are_rejected() {
        let unknown = "ERR Unknown option or number of arguments for CONFIG SET - 'Xyz'";
        assert_eq!(refused(&["Xyz", "1"]), unknown);
        assert_eq!(refused(&["timeout", "1", "Xyz", "5", "abc", "3"]), unknown);
        assert_eq!(refused(&["timeout", "1", "maxmemory"]), "ERR syntax error");
    }

    #[test]
    fn errors_use_the_name_from_the_client() {
        assert_eq!(refused(&["DATABASES", "4"]), failed("DATABASES", "can't set immutable config"));
        assert_eq!(refused(&["dir", "/tmp"]), failed("dir", "can't set protected config"));
        assert_eq!(refused(&["replicaof", "a 1"]), failed("replicaof", "can't set immutable config"));
        let text = failed("databases", "can't set immutable config");
        assert_eq!(refused(&["timeout", "abc", "databases", "3"]), text);
        assert_eq!(refused(&["databases", "3", "xyz", "1"]), text);
    }

    #[test]
    fn settings_for_tests_are_not_listed() {
        let live = open(Access::No);
        assert!(live.get(&[b"rdb-*"], matches).iter().all(|(name, _)| *name != "rdb-key-save-delay"));
        assert_eq!(live.get(&[b"rdb-key-save-delay"], matches).len(), 1);
    }

    #[test]
    fn every_setting_accepts_its_own_value() {
        let live = open(Access::No);
        for (name, value) in live.get(&[b"*"], |_, _| true) {
            let set = live.set(&[name.as_bytes(), value.as_bytes()], true, &mut |_| Ok(()));
            assert!(set.is_ok(), "{name} {value}: {set:?}");
        }
    }

    #[test]
    fn protected_settings_follow_the_configuration() {
        let change = |access, local| open(access).set(&[b"dir", b"/tmp"], local, &mut |_| Ok(())).is_ok();
        assert!(change(Access::Yes, false));
        assert!(change(Access::Local, true));
        assert!(!change(Access::Local, false));
        assert!(!change(Access::No, true));
    }

    #[test]
    fn duplicate_settings_are_rejected() {
        assert_eq!(refused(&["maxmemory", "1", "maxmemory", "2"]), failed("maxmemory", "duplicate parameter"));
    }

    #[test]
    fn invalid_values_change_nothing() {
        let text = failed("maxmemory", "argument must be a memory value");
        assert_eq!(refused(&["timeout", "1", "MAXMEMORY", "abc"]), text);
        let text = failed("appendonly", "argument must be 'yes' or 'no'");
        assert_eq!(refused(&["appendonly", "foo"]), text);
        let text = failed("hash-max-ziplist-value", "argument must be a memory value");
        assert_eq!(refused(&["hash-max-ziplist-value", "-1"]), text);
        let policies = "volatile-lru, volatile-lfu, volatile-random, volatile-ttl, volatile-lrm, allkeys-lru, \
                        allkeys-lfu, allkeys-random, allkeys-lrm, noeviction, allkeys-larder, larder";
        let text = failed("maxmemory-policy", &format!("argument(s) must be one of the following: {policies}"));
        assert_eq!(refused(&["maxmemory-policy", "foo"]), text);
        let text = failed("maxclients", "argument must be between 1 and 4294967295 inclusive");
        assert_eq!(refused(&["maxclients", "0"]), text);
        let text = failed("save", "Invalid save parameters");
        assert_eq!(refused(&["save", "900"]), text);
    }

    #[test]
    fn invalid_utf8_is_rejected() {
        let fault = live().set(&[b"requirepass", b"\xff"], true, &mut |_| Ok(())).unwrap_err();
        assert_eq!(fault.to_string(), failed("requirepass", "argument must be UTF-8 text"));
        let fault = live().set(&[b"\xff", b"1"], true, &mut |_| Ok(())).unwrap_err();
        assert!(matches!(fault, ConfigSetError::Unknown(_)));
    }

    #[test]
    fn apply_may_reject_a_change() {
        let live = live();
        let mut seen = Vec::new();
        let fault = live.set(&[b"maxclients", b"5000000", b"timeout", b"1"], true, &mut |changes| {
            seen = changes.iter().map(|change| (change.name, change.value.text())).collect();
            Err(SettingRejection { name: changes[0].name, why: "the machine cannot".to_owned() })
        });
        assert_eq!(fault.unwrap_err().to_string(), failed("maxclients", "the machine cannot"));
        assert_eq!(seen, [("maxclients", "5000000".to_owned()), ("timeout", "1".to_owned())]);
        assert_eq!((live.maxclients(), live.timeout(), live.generation()), (10_000, None, 0));
    }

    #[test]
    fn ineffective_changes_are_accepted_with_a_notice() {
        let live = live();
        let notices = set(&live, &["activedefrag", "yes", "timeout", "1"]).unwrap();
        assert_eq!(notices.len(), 1);
        assert!(notices[0].starts_with("CONFIG SET: 'activedefrag' is accepted but has no effect."));
        assert_eq!(get(&live, "activedefrag"), "yes");
        assert!(set(&live, &["activedefrag", "no", "save", ""]).unwrap().is_empty());
    }

    #[test]
    fn values_that_would_not_work_are_refused() {
        for (name, value, advice) in [
            ("replica-ignore-maxmemory", "no", "not supported with any value but yes. Replicas"),
            ("cluster-replica-no-failover", "yes", "not supported with any value but no. Any replica"),
            ("bind-source-addr", "somewhere", "expected an IP address"),
            ("oom-score-adj-values", "0 200", "expected three numbers"),
        ] {
            let error = refused(&[name, value]);
            assert!(error.contains(advice), "{error}");
        }
        assert!(set(&live(), &["replica-ignore-maxmemory", "yes", "bind-source-addr", "::1"]).unwrap().is_empty());
    }

    #[test]
    fn without_a_file_there_is_nothing_to_rewrite() {
        let fault = live().rewrite().unwrap_err();
        assert_eq!(fault.to_string(), "ERR The server is running without a config file");
    }
}
