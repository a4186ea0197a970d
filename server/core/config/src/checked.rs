//! The values of all settings, and the validation of what the user wrote.

use super::machine::HostResources;
use super::memory;
use super::node_address::{NodeAddress, parse_node_addresses};
use super::raw::{ConfigError, RawConfig, RawSetting};
use super::site_peers::{SITE_PEERS_MAX, check_site_name};
pub use super::table::Config;
use super::table::{self, Setting, SettingId};
use super::typed::Typed;
use super::value::{BindAddress, RuleLine, SettingValue, UserLine};
use super::{spelling, system_values};
use larder_rules::RulePolicy;
use std::collections::BTreeSet;

/// The values of all settings, in the order of the table.
#[derive(Clone, Debug, PartialEq)]
pub struct SettingValues(Vec<SettingValue>);

impl SettingValues {
    /// The default values on this machine.
    pub fn defaults(machine: &HostResources) -> SettingValues {
        SettingValues(SettingId::all().map(|id| id.row().kind.default(machine)).collect())
    }

    /// The value of a setting.
    pub fn get(&self, id: SettingId) -> &SettingValue {
        &self.0[id.index()]
    }

    /// Replaces the value of a setting. The value must have been validated for its kind.
    pub fn set(&mut self, id: SettingId, value: SettingValue) {
        self.0[id.index()] = value;
    }

    /// Sets or deletes the cache rule for a prefix. The rules must be sorted.
    pub(super) fn set_rule(&mut self, prefix: &str, policy: Option<RulePolicy>) {
        let SettingValue::Rules(rules) = &mut self.0[known("rule").index()] else { return };
        let line = policy.map(|policy| RuleLine { prefix: prefix.to_owned(), policy });
        match (rules.binary_search_by(|rule| rule.prefix.as_str().cmp(prefix)), line) {
            (Ok(at), Some(line)) => rules[at] = line,
            (Ok(at), None) => drop(rules.remove(at)),
            (Err(at), Some(line)) => rules.insert(at, line),
            (Err(_), None) => {}
        }
    }

    /// The value of a setting whose name is a constant in the code.
    ///
    /// # Panics
    ///
    /// If there is no such setting, which is a bug in this crate.
    pub fn get_by_name(&self, name: &str) -> &SettingValue {
        self.get(known(name))
    }

    /// The value of a setting as its Rust type.
    pub(super) fn typed<T: Typed>(&self, row: &Setting) -> T {
        let value = T::from_value(self.get_by_name(row.name), row);
        value.unwrap_or_else(|| panic!("the kind of {} fits its field", row.name))
    }

    /// Replaces the value of a setting by one of its Rust type.
    pub(super) fn set_typed<T: Typed>(&mut self, row: &Setting, value: &T) {
        self.set(known(row.name), value.to_value(row));
    }
}

fn known(name: &str) -> SettingId {
    table::find(name).unwrap_or_else(|| panic!("the table of settings has the row {name}"))
}

/// Validates everything that the user wrote, and reports all errors. An invalid entry leaves the value of lower
/// precedence.
pub fn check(raw: &RawConfig, machine: &HostResources) -> (SettingValues, Vec<ConfigError>) {
    let mut values = SettingValues::defaults(machine);
    let mut errors = Vec::new();
    for id in SettingId::all() {
        let current = &mut values.0[id.index()];
        let mut rank = None;
        let mut names = BTreeSet::new();
        for entry in raw.of(id) {
            let is_same_source = rank == Some(entry.source.precedence());
            let added = match earlier_rule(entry, current) {
                Some(rule) => merge_rule(rule, entry),
                None => check_entry(entry, current, machine)
                    .and_then(|value| add_entry(entry, value, is_same_source, current, &mut names)),
            };
            errors.extend(added.err());
            rank = Some(entry.source.precedence());
        }
        // Their order has no meaning. Sorted, the same users or rules are equal values.
        match current {
            SettingValue::Users(users) => users.sort_by(|one, other| one.name.cmp(&other.name)),
            SettingValue::Rules(rules) => rules.sort_by(|one, other| one.prefix.cmp(&other.prefix)),
            _ => {}
        }
    }
    let config = Config::new(values.clone());
    if config.is_clustered() {
        values.set(known("databases"), SettingValue::Whole(config.databases.max(config.cluster_databases).into()));
    }
    let bind = known("bind");
    if raw.source_of(bind).is_none() && config.is_clustered() {
        // Protected mode does not cover the bus port, and other nodes need an address that they can reach.
        values.set(bind, SettingValue::Addresses(BindAddress::LOOPBACK.into()));
    }
    if errors.is_empty() {
        errors.extend(unreachable_node(raw, &values).or_else(|| cluster_with_tls(raw, &values)));
    }
    (values, errors)
}

/// The error that no client could connect. As in Redis, port 0 turns the port off.
fn unreachable_node(raw: &RawConfig, values: &SettingValues) -> Option<ConfigError> {
    let config = Config::new(values.clone());
    let is_reachable = config.port > 0 || config.tls_port > 0 || config.unixsocket.is_some();
    let entry = raw.of(known("port")).last().filter(|_| !is_reachable)?;
    let why = "port 0 would make the node unreachable; use a port from 1 to 65535, or set tls-port or unixsocket";
    Some(ConfigError { hint: None, ..ConfigError::invalid_value(entry, why) })
}

/// The error that a port lacks TLS, so that the nodes of a cluster could not reach each other, or would replicate without it.
fn cluster_with_tls(raw: &RawConfig, values: &SettingValues) -> Option<ConfigError> {
    let config = Config::new(values.clone());
    let (name, why) = match config.is_clustered() {
        _ if config.forward_tls_port > 0 && config.tls_port == 0 => {
            ("forward-tls-port", "it uses the certificates of tls-port; set that too")
        }
        true if config.tls_cluster && config.tls_port == 0 => {
            ("tls-cluster", "other nodes need a TLS port; set tls-port")
        }
        true if config.tls_cluster => return None,
        true if config.port == 0 => ("port", "other nodes need this port; open it, or set tls-cluster yes"),
        true if config.tls_replication => ("tls-replication", "in a cluster, this needs tls-cluster yes"),
        _ => return None,
    };
    let entry = raw.of(known(name)).last()?;
    Some(ConfigError { hint: None, ..ConfigError::invalid_value(entry, why) })
}

/// The error that Sentinel's clients could not be answered.
///
/// This is not part of [`check`], which `CONFIG REWRITE` applies to the file alone: the ports may come from several sources.
pub(super) fn unusable_sentinel(raw: &RawConfig, values: &SettingValues) -> Option<ConfigError> {
    let config = Config::new(values.clone());
    let port = if config.sentinel_port > 0 { "sentinel-port" } else { "sentinel-tls-port" };
    let has_forward_port = config.forward_port > 0 || config.forward_tls_port > 0;
    let service = &config.sentinel_name;
    let (name, why) = if service.is_empty() || service.contains(|c: char| c.is_whitespace() || c.is_control()) {
        ("sentinel-name", "clients need a name without spaces, such as mymaster")
    } else if config.sentinel_port == 0 && config.sentinel_tls_port == 0 {
        return None;
    } else if !config.is_clustered() {
        (port, "only the nodes of a cluster answer Sentinel's clients; set cluster-nodes, join or cluster-enabled yes")
    } else if config.sentinel_tls_port > 0 && config.tls_port == 0 {
        ("sentinel-tls-port", "it uses the certificates of tls-port; set that too")
    } else if !has_forward_port && !config.cluster_witness {
        (port, "its clients are sent to the forward-port of a primary; set forward-port or forward-tls-port too")
    } else {
        return None;
    };
    let entry = raw.of(known(name)).last()?;
    Some(ConfigError { hint: None, ..ConfigError::invalid_value(entry, why) })
}

/// The error that the name of the site, its peers and the rules do not fit together.
///
/// This is not part of [`check`], which `CONFIG REWRITE` applies to the file alone: `site` may come from another source.
pub(super) fn inconsistent_sites(raw: &RawConfig, values: &SettingValues) -> Option<ConfigError> {
    let config = Config::new(values.clone());
    let peers = &config.site_peer;
    // The error points at the entry that has the name or prefix.
    let error = |setting: &str, word: &str, why: &str| {
        let id = known(setting);
        let entry = raw.of(id).rfind(|entry| entry.args.iter().any(|arg| arg == word));
        let entry = entry.or_else(|| raw.of(id).next_back())?;
        Some(ConfigError { hint: None, ..ConfigError::invalid_value(entry, why) })
    };
    if config.site.is_empty() {
        if let Some(peer) = peers.first() {
            return error("site-peer", &peer.name, "this node's own site has no name; set site, such as --site east");
        }
        let rule = config.rule.iter().find(|rule| rule.policy.sites.is_some())?;
        let why = "this node belongs to no site; set site and site-peer, or remove the field sites from the rule";
        return error("rule", &rule.prefix, why);
    }
    peers.iter().enumerate().find_map(|(index, peer)| {
        let name = &peer.name;
        let why = if *name == config.site {
            format!("'{name}' is this node's own site; list only the other sites")
        } else if peers[..index].iter().any(|earlier| earlier.name == *name) {
            format!("there is already a site '{name}'; list all its addresses after one name")
        } else if index >= SITE_PEERS_MAX {
            format!("a site can have at most {SITE_PEERS_MAX} peers")
        } else {
            return None;
        };
        error("site-peer", name, &why)
    })
}

/// The rule in the current value that has the prefix of an entry.
fn earlier_rule<'a>(entry: &RawSetting, current: &'a mut SettingValue) -> Option<&'a mut RuleLine> {
    let SettingValue::Rules(rules) = current else { return None };
    // An empty value alone is no rule for the empty prefix.
    let [prefix, _, ..] = &entry.args[..] else { return None };
    rules.iter_mut().find(|rule| rule.prefix == *prefix)
}

/// Sets the fields that an entry names and keeps the others, as `CACHE.RULE SET` does.
fn merge_rule(rule: &mut RuleLine, entry: &RawSetting) -> Result<(), ConfigError> {
    let fields = entry.args.iter().skip(1).map(String::as_str);
    rule.policy = rule.policy.with(fields).map_err(|error| ConfigError::invalid_value(entry, &error.to_string()))?;
    Ok(())
}

/// Applies the value of an entry to the current one. `names` has the users in the current value.
fn add_entry(
    entry: &RawSetting,
    value: SettingValue,
    is_same_source: bool,
    current: &mut SettingValue,
    names: &mut BTreeSet<String>,
) -> Result<(), ConfigError> {
    let user = match &value {
        SettingValue::Users(users) => users.first(),
        _ => None,
    };
    if !is_same_source || user.is_none() {
        names.clear();
    }
    if let Some(UserLine { name, .. }) = user
        && !names.insert(name.clone())
    {
        return Err(ConfigError::invalid_value(entry, &format!("there is already a user '{name}'")));
    }
    match (current, value) {
        // Lines from one source accumulate, as in a `redis.conf`. An empty one resets the list.
        (SettingValue::SavePoints(all), SettingValue::SavePoints(more)) if is_same_source && !more.is_empty() => {
            all.extend(more);
        }
        (SettingValue::Users(all), SettingValue::Users(more)) if is_same_source && !more.is_empty() => all.extend(more),
        (SettingValue::SitePeers(all), SettingValue::SitePeers(more)) if is_same_source && !more.is_empty() => {
            all.extend(more);
        }
        // These accumulate over all sources, since a flag must not enable what a file has disabled.
        (SettingValue::Renames(all), SettingValue::Renames(more)) => all.extend(more),
        // So do rules, since a flag for one prefix must not drop `evict off` for another. An empty one resets them.
        (SettingValue::Rules(all), SettingValue::Rules(more)) if !more.is_empty() => all.extend(more),
        (current, value) => *current = value,
    }
    Ok(())
}

/// The value of one entry. Some kinds take the parts that it does not name from `before`.
fn check_entry(
    entry: &RawSetting,
    before: &SettingValue,
    machine: &HostResources,
) -> Result<SettingValue, ConfigError> {
    let row = entry.id.row();
    let args = spelling::canonical(row, &entry.args);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let args: &[&str] = if row.kind.takes_many_args() && args == [""] { &[] } else { &args };
    let value =
        row.kind.check(args, before, machine).map_err(|error| ConfigError::invalid_value(entry, &error.to_string()))?;
    if let Some(problem) = system_values::problem(row, &value) {
        return Err(ConfigError { hint: None, ..ConfigError::invalid_value(entry, problem) });
    }
    match value {
        SettingValue::Text(text) if row.name == "replicaof" && !text.is_empty() && primary_of(&text).is_none() => {
            Err(ConfigError::invalid_value(entry, "expected HOST and PORT, such as \"10.0.0.1 6379\""))
        }
        SettingValue::Text(text) if ["appendfilename", "appenddirname"].contains(&row.name) => match text.as_str() {
            "" => Err(ConfigError::invalid_value(entry, &format!("{} can't be empty", row.name))),
            path if path.contains(std::path::is_separator) => {
                Err(ConfigError::invalid_value(entry, &format!("{} can't be a path, just a filename", row.name)))
            }
            _ => Ok(SettingValue::Text(text)),
        },
        SettingValue::Text(text) if ["cluster-nodes", "join"].contains(&row.name) => parse_node_addresses(&text)
            .map(|_| SettingValue::Text(text))
            .map_err(|error| ConfigError::invalid_value(entry, &error.to_string())),
        SettingValue::Text(text) if row.name == "site" && !text.is_empty() => check_site_name(&text)
            .map(|()| SettingValue::Text(text))
            .map_err(|error| ConfigError { hint: None, ..ConfigError::invalid_value(entry, &error.to_string()) }),
        value => Ok(value),
    }
}

/// One sentence for each setting that has no effect and that the user has changed, and for a memory limit that is
/// probably a mistake. A value that matches what Larder does is not worth a notice.
pub fn notices(raw: &RawConfig, values: &SettingValues, machine: &HostResources) -> Vec<String> {
    let is_changed = |id: &SettingId| *values.get(*id) != id.row().kind.default(machine);
    let notice = |id: SettingId| {
        let origin = raw.source_of(id)?;
        Some(format!("{origin}: '{}' {}", id.row().name, id.row().caveat()?))
    };
    let notices = SettingId::all().filter(is_changed).filter_map(notice);
    notices.chain(unlikely_memory_limit(raw, values, machine)).chain(missing_databases(raw, values)).collect()
}

/// The store has room for this many databases.
const DATABASES: u32 = 1024;

fn missing_databases(raw: &RawConfig, values: &SettingValues) -> Option<String> {
    let origin = raw.source_of(known("databases"))?;
    let wanted = Config::new(values.clone()).databases;
    (wanted > DATABASES).then(|| {
        format!("{origin}: there are {DATABASES} databases, not {wanted}; SELECT {DATABASES} and above will fail")
    })
}

/// Below this limit, Redis warns, too.
const MAXMEMORY_LIKELY_MIN: u64 = 1 << 20;

fn unlikely_memory_limit(raw: &RawConfig, values: &SettingValues, machine: &HostResources) -> Option<String> {
    let id = known("maxmemory");
    let (origin, SettingValue::Memory(limit)) = (raw.source_of(id)?, values.get(id)) else { return None };
    let rounded = memory::rounded(*limit);
    match *limit {
        0 => None,
        1..MAXMEMORY_LIKELY_MIN => Some(format!(
            "{origin}: the limit is only {rounded}; a number without a unit is in bytes, so use {limit}mb for MiB"
        )),
        limit if limit > machine.memory => Some(format!(
            "{origin}: the limit is {rounded}, but the machine or container has {}; the system may kill the node before \
             it evicts keys",
            memory::rounded(machine.memory)
        )),
        _ => None,
    }
}

impl Config {
    /// The host and port of the primary to replicate from the start, if any.
    pub fn primary(&self) -> Option<(String, u16)> {
        primary_of(&self.replicaof)
    }

    /// Whether the node is part of a cluster.
    pub fn is_clustered(&self) -> bool {
        self.cluster_enabled || !self.initial_nodes().is_empty() || !self.seeds().is_empty()
    }

    /// The nodes that create the cluster together.
    pub fn initial_nodes(&self) -> Vec<NodeAddress> {
        parse_node_addresses(&self.cluster_nodes).unwrap_or_default()
    }

    /// Nodes of an existing cluster, through which this node joins it.
    pub fn seeds(&self) -> Vec<NodeAddress> {
        parse_node_addresses(&self.join).unwrap_or_default()
    }
}

/// Parses the host and port of a primary.
fn primary_of(text: &str) -> Option<(String, u16)> {
    let mut args = text.split_ascii_whitespace();
    let (host, port) = (args.next()?, args.next()?.parse().ok()?);
    args.next().is_none().then(|| (host.to_owned(), port))
}

impl Default for Config {
    fn default() -> Config {
        Config::new(SettingValues::defaults(&HostResources::detect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::choices::EvictionPolicy;
    use crate::memory::Bytes;
    use crate::raw::SettingSource;
    use crate::value::OutputLimits;
    use std::time::Duration;

    const MACHINE: HostResources = HostResources { memory: 8 << 30, cores: 4 };

    fn raw(entries: &[(&str, &str, bool)]) -> RawConfig {
        let entry = |(name, words, flag): &(&str, &str, bool)| RawSetting {
            id: known(name),
            args: words.split(' ').map(str::to_owned).collect(),
            source: match flag {
                true => SettingSource::Flag((*name).to_owned()),
                false => SettingSource::Variable(format!("LARDER_{name}")),
            },
        };
        RawConfig { entries: entries.iter().map(entry).collect(), file: None }
    }

    fn text(entries: &[(&str, &str, bool)], name: &str) -> String {
        let (values, errors) = check(&raw(entries), &MACHINE);
        assert!(errors.is_empty(), "{errors:?}");
        values.get_by_name(name).text()
    }

    fn errors(entries: &[(&str, &str, bool)]) -> Vec<String> {
        check(&raw(entries), &MACHINE).1.iter().map(ConfigError::to_string).collect()
    }

    #[test]
    fn fields_convert_back_to_their_values() {
        let values = SettingValues::defaults(&MACHINE);
        let config = Config::new(values.clone());
        assert_eq!(config.values(), values);
        assert_eq!(config.maxmemory, Bytes(6 << 30));
        assert_eq!(config.maxmemory_policy, EvictionPolicy::Larder);
        assert_eq!((config.port, config.workers, config.databases), (6379, 4, 16));
        assert_eq!(config.timeout, None);
        assert_eq!(config.slowlog_log_slower_than, Some(Duration::from_millis(10)));
        assert_eq!(config.client_output_buffer_limit, OutputLimits::DEFAULT);
    }

    #[test]
    fn changed_fields_take_effect() {
        let zero = Some(Duration::ZERO);
        let config =
            Config { port: 7000, slowlog_log_slower_than: zero, ..Config::new(SettingValues::defaults(&MACHINE)) };
        assert_eq!(config.values().get_by_name("port").text(), "7000");
        assert_eq!(config.values().get_by_name("slowlog-log-slower-than").text(), "0");
        let never = Config { slowlog_log_slower_than: None, ..config };
        assert_eq!(never.values().get_by_name("slowlog-log-slower-than").text(), "-1");
    }

    #[test]
    fn the_last_entry_wins() {
        assert_eq!(text(&[("port", "1", false), ("port", "2", false), ("port", "3", true)], "port"), "3");
    }

    #[test]
    fn save_lines_of_one_source_accumulate() {
        let lines = [("save", "900 1", false), ("save", "60 10", false)];
        assert_eq!(text(&lines, "save"), "900 1 60 10");
        assert_eq!(text(&[lines[0], ("save", "", false), lines[1]], "save"), "60 10");
        assert_eq!(text(&[lines[0], lines[1], ("save", "5 5", true)], "save"), "5 5");
        assert_eq!(text(&[lines[0], ("save", "", true)], "save"), "");
    }

    #[test]
    fn output_limits_are_replaced_class_by_class() {
        let name = "client-output-buffer-limit";
        let lines = [(name, "normal 1 2 3", false), (name, "replica 4 5 6", true)];
        assert_eq!(text(&lines, name), "normal 1 2 3 slave 4 5 6 pubsub 33554432 8388608 60");
    }

    #[test]
    fn every_error_is_reported() {
        assert_eq!(
            errors(&[("maxmemory", "abc", true), ("port", "1 2", false), ("hz", "x", true)]),
            [
                "LARDER_port: found '1 2': wrong number of arguments; allowed: 0 to 65535",
                "--maxmemory: found 'abc': argument must be a memory value; allowed: bytes, or a number with b, k \
                 (1000), kb (1024), m, mb, g or gb, or 1% to 100% of the machine's memory; 0 is no limit",
                "--hz: found 'x': argument couldn't be parsed into an integer; allowed: 0 to 2147483647",
            ]
        );
    }

    #[test]
    fn harmful_to_ignore_values_are_rejected() {
        assert_eq!(
            errors(&[("tls-cluster", "yes", true), ("cluster-enabled", "yes", true)]),
            ["--tls-cluster: found 'yes': other nodes need a TLS port; set tls-port"]
        );
        for (name, value) in [("port", "0"), ("tls-replication", "yes")] {
            let found = errors(&[("cluster-enabled", "yes", true), ("tls-port", "6380", true), (name, value, true)]);
            assert!(found.len() == 1 && found[0].starts_with(&format!("--{name}: found '{value}': ")), "{found:?}");
        }
        assert_eq!(
            errors(&[("replicaof", "somewhere", true)]),
            ["--replicaof: found 'somewhere': expected HOST and PORT, such as \"10.0.0.1 6379\"; allowed: text"]
        );
    }

    #[test]
    fn secrets_are_not_shown() {
        let found = errors(&[("requirepass", "two words", true)]);
        assert_eq!(found, ["--requirepass: found a secret: wrong number of arguments; allowed: text"]);
    }

    #[test]
    fn only_ineffective_changes_cause_notices() {
        let raw = raw(&[("activedefrag", "yes", true), ("save", "", true), ("hz", "10", true), ("port", "1", true)]);
        let (values, _) = check(&raw, &MACHINE);
        assert_eq!(
            notices(&raw, &values, &MACHINE),
            ["--activedefrag: 'activedefrag' is accepted but has no effect. The store compacts its own memory."]
        );
    }

    #[test]
    fn an_invalid_value_is_an_error_also_for_a_setting_without_effect() {
        for name in ["lookahead", "hide-user-data-from-log", "cluster-databases"] {
            assert_eq!(check(&raw(&[(name, "two words", true)]), &MACHINE).1.len(), 1, "{name}");
        }
    }

    #[test]
    fn a_malformed_value_for_the_system_is_an_error() {
        for (name, text, advice) in [
            ("oom-score-adj-values", "0 200 800 config explain", "expected three numbers"),
            ("server_cpulist", "first", "expected numbers of CPUs"),
            ("bind-source-addr", "somewhere", "expected an IP address"),
        ] {
            let (_, errors) = check(&raw(&[(name, text, true)]), &MACHINE);
            assert!(errors.len() == 1 && errors[0].to_string().contains(advice), "{name}: {errors:?}");
        }
    }

    #[test]
    fn more_databases_than_the_store_has_cause_a_notice() {
        let noticed = |count: &str| {
            let raw = raw(&[("databases", count, true)]);
            notices(&raw, &check(&raw, &MACHINE).0, &MACHINE)
        };
        assert_eq!(noticed("1024"), [""; 0]);
        assert_eq!(
            noticed("1025"),
            ["--databases: there are 1024 databases, not 1025; SELECT 1024 and above will fail"]
        );
    }

    #[test]
    fn names_of_append_only_files_must_not_be_paths() {
        assert_eq!(
            errors(&[("appendfilename", "../x", true), ("appenddirname", "", true)]),
            [
                "--appendfilename: found '../x': appendfilename can't be a path, just a filename; allowed: text",
                "--appenddirname: found '': appenddirname can't be empty; allowed: text",
            ]
        );
    }
}
