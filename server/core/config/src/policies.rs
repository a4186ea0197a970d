//! The policies of a cluster: the settings and rules that a node inherits when it joins.
//!
//! They travel and are stored as lines of a `redis.conf`. They rank just above the defaults, so a node keeps each setting
//! that it has itself, and its own rule for a prefix.

use super::checked::{self, SettingValues};
use super::machine::HostResources;
use super::raw::{ConfigError, RawConfig, SettingSource};
use super::redis_conf;
use super::table::SettingId;
use super::value::SettingValue;
use std::path::Path;

/// The file in a node's `cluster` folder that has the policies which it has inherited.
pub const FILE: &str = "inherited.conf";

/// Values of settings that joining nodes inherit. None of them is the default.
#[derive(Clone, Debug, PartialEq)]
pub struct Policies(Vec<(SettingId, SettingValue)>);

impl Policies {
    /// The policies among a node's settings.
    pub(super) fn of(values: &SettingValues, machine: &HostResources) -> Policies {
        let is_policy = |id: &SettingId| id.row().is_inherited && *values.get(*id) != id.row().kind.default(machine);
        Policies(SettingId::all().filter(is_policy).map(|id| (id, values.get(id).clone())).collect())
    }

    /// The policies in `text` that a node lacks. `own` has its values, and `raw` what its user wrote.
    ///
    /// Invalid lines are skipped and returned, since a later version may have written them.
    pub fn missing(
        text: &str,
        own: &SettingValues,
        raw: &RawConfig,
        machine: &HostResources,
    ) -> (Policies, Vec<ConfigError>) {
        let parsed = redis_conf::read(Path::new(FILE), text);
        let (offered, invalid) = checked::check(&RawConfig { entries: parsed.entries, file: None }, machine);
        let mut policies = Policies::of(&offered, machine);
        policies.0.retain_mut(|(id, value)| match (value, own.get(*id)) {
            (SettingValue::Rules(rules), SettingValue::Rules(own_rules)) => {
                rules.retain(|rule| own_rules.binary_search_by(|other| other.prefix.cmp(&rule.prefix)).is_err());
                !rules.is_empty()
            }
            (_, own_value) => match raw.of(*id).next_back() {
                None => *own_value == id.row().kind.default(machine),
                Some(entry) => entry.source == SettingSource::RedisDefault && own_value.args() == entry.args,
            },
        });
        (policies, [parsed.errors, invalid].concat())
    }

    /// Sets these policies among a node's values. Its rules for other prefixes stay.
    pub fn add_to(&self, values: &mut SettingValues) {
        for (id, value) in &self.0 {
            match value {
                SettingValue::Rules(rules) => {
                    rules.iter().for_each(|rule| values.set_rule(&rule.prefix, Some(rule.policy.clone())));
                }
                _ => values.set(*id, value.clone()),
            }
        }
    }

    /// The policies as lines of a `redis.conf`.
    pub fn text(&self) -> String {
        let lines = self.0.iter().flat_map(|(id, value)| redis_conf::lines_of(*id, value, false));
        lines.map(|line| line + "\n").collect()
    }

    /// The names of the settings, for the log.
    pub fn names(&self) -> String {
        self.0.iter().map(|(id, _)| id.row().name).collect::<Vec<_>>().join(", ")
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, LiveSettings};

    const MACHINE: HostResources = HostResources { memory: 8 << 30, cores: 4 };

    fn node(text: &str) -> LiveSettings {
        let raw = RawConfig { entries: redis_conf::read(Path::new("node.conf"), text).entries, file: None };
        let (values, errors) = checked::check(&raw, &MACHINE);
        assert!(errors.is_empty(), "{errors:?}");
        LiveSettings::new(&Config::new(values), raw, MACHINE)
    }

    #[test]
    fn a_node_inherits_policies_but_no_resources_or_secrets() {
        let shared = "cluster-abandon-after 10s\nwarm yes\nnotify-keyspace-events Ex\nrule \"a b:\" lease on\n";
        let member = node(&format!("{shared}port 7001\nmaxmemory 1gb\nrequirepass secret\n"));
        let offer = member.policies().text();
        assert_eq!(offer.lines().count(), 4, "{offer}");
        let joiner = node("");
        joiner.inherit(&joiner.missing_policies(&offer).0);
        assert_eq!(joiner.config(), node(shared).config());
        assert!(joiner.warm());
    }

    #[test]
    fn a_node_keeps_its_own_values_even_if_they_are_the_defaults() {
        let joiner = node("cluster-abandon-after 0\nrule b: ttl-jitter 5%\n");
        joiner.set(&["durability".as_bytes(), "replica".as_bytes()], true, &mut |_| Ok(())).unwrap();
        let offer = "cluster-abandon-after 10\ndurability quorum\nrule a: lease on\nrule b: lease on\n";
        joiner.inherit(&joiner.missing_policies(offer).0);
        assert_eq!(joiner.config(), node("durability replica\nrule a: lease on\nrule b: ttl-jitter 5%\n").config());
    }

    #[test]
    fn the_policy_of_redis_is_inherited_and_yields_to_that_of_the_cluster() {
        let raw = RawConfig { entries: vec![crate::raw::RawSetting::redis_policy()], file: None };
        let of_redis = LiveSettings::new(&Config::new(checked::check(&raw, &MACHINE).0), raw, MACHINE);
        assert_eq!(node("").missing_policies(&of_redis.policies().text()).0.text(), "maxmemory-policy noeviction\n");
        let offer = "maxmemory-policy allkeys-lru\n";
        assert_eq!(of_redis.missing_policies(offer).0.text(), offer);
        assert!(node("maxmemory-policy noeviction\n").missing_policies(offer).0.is_empty());
    }

    #[test]
    fn lines_of_a_later_version_are_skipped() {
        let offer = "future-setting 1\nrule a: future-field on\nmaxclients 5\nwarm yes\n";
        let (policies, errors) = node("").missing_policies(offer);
        assert_eq!(policies.text(), "warm yes\n");
        assert_eq!(errors.len(), 2, "{errors:?}");
    }

    #[test]
    fn the_manual_lists_the_policies() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/operate/cluster.md");
        let page = std::fs::read_to_string(path).unwrap();
        let table = page.split("\n\n").find(|block| block.starts_with("| Inherited |")).unwrap();
        for id in SettingId::all() {
            let name = id.row().name;
            assert_eq!(table.contains(&format!("`{name}`")), id.row().is_inherited, "{name}");
        }
    }
}
