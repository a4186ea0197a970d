//! The users of a cluster. All nodes have those of the topology, whether they came from a command or a configuration.
//!
//! A node's configuration counts by its *edits*: the users in which it differs from the one that the cluster has recorded
//! for the node. So a changed file applies to all nodes, and an unchanged one undoes nothing. Without a record, the edits are
//! the users that the cluster lacks. They apply on their node at once, and on the others once the bus has submitted them.
//!
//! `requirepass` is recorded as the rules `resetpass #HASH`, so it leaves the other rules of `default` alone.

use super::{UserSetupError, update};
use larder_cluster::topology::{Topology, TopologyChange, USERS_MAX, UserRules};
use larder_engine::Engine;
use larder_engine::acl::{User, UserError};
use std::sync::Arc;

pub const DEFAULT: &str = "default";

/// How the rules for `requirepass` begin. The rules of a whole user begin with `on` or `off`.
const PASSWORD_ONLY: &str = "resetpass ";

/// The maximum size of the users in a configuration. An entry of the log must hold them twice.
const CONFIGURED_BYTES_MAX: usize = 480 << 10;

/// Where the users of a configuration have last been.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ConfigurationAccess {
    /// The node has read them.
    Read,
    /// The node has written them, so they are the cluster's own.
    Written,
}

/// Users as the cluster stores them.
pub(super) fn rules_of<'a>(users: impl Iterator<Item = &'a User>) -> Result<UserRules, UserSetupError> {
    let mut all = UserRules::new();
    for user in users {
        let (Ok(name), Ok(rules)) = (String::from_utf8(user.name.to_vec()), String::from_utf8(user.text())) else {
            return Err(UserSetupError::NotShareable);
        };
        all.insert(name, rules);
    }
    let bytes: usize = all.iter().map(|(name, rules)| name.len() + rules.len()).sum();
    if all.len() > USERS_MAX || bytes > CONFIGURED_BYTES_MAX { Err(UserSetupError::NotShareable) } else { Ok(all) }
}

/// The users that the node's `user` lines or `aclfile` define.
pub(super) fn listed(engine: &Engine) -> UserRules {
    let mut users = configured(engine);
    users.retain(|_, rules| !rules.starts_with(PASSWORD_ONLY));
    users
}

/// The users of the node's configuration.
pub fn configured(engine: &Engine) -> UserRules {
    engine.users.shared.lock().configured.clone()
}

/// Notes the users of the node's configuration. `password` counts if they do not include `default`.
pub(super) fn configure(engine: &Engine, mut users: UserRules, password: &str, access: ConfigurationAccess) {
    if let Some(hash) = engine.users.default_by_password(password).passwords.first() {
        users.entry(DEFAULT.to_owned()).or_insert_with(|| format!("{PASSWORD_ONLY}#{}", hash.text()));
    }
    let mut shared = engine.users.shared.lock();
    let before = std::mem::replace(&mut shared.configured, users.clone());
    for name in before.keys().chain(users.keys()).filter(|name| before.get(*name) != users.get(*name)) {
        if access == ConfigurationAccess::Written {
            shared.written.insert(name.clone());
        } else {
            shared.written.remove(name);
        }
    }
}

/// The users that a configuration changes in the cluster. `recorded` is the same node's previous configuration.
///
/// A user that has left the configuration is deleted. `default` is the exception, so that a forgotten flag never opens the
/// cluster.
pub fn edits(engine: &Engine, topology: &Topology, recorded: Option<&UserRules>, configured: &UserRules) -> UserRules {
    let mut edits = UserRules::new();
    for (name, rules) in configured {
        let present = topology.users().get(name);
        if recorded.map_or(present.is_some(), |recorded| recorded.get(name) == Some(rules)) {
            continue;
        }
        let earlier = recorded.and_then(|recorded| recorded.get(name));
        let edited = match (earlier, present) {
            (Some(earlier), Some(present)) if split_credentials(earlier).0 == split_credentials(rules).0 => {
                with_credentials_of(present, rules)
            }
            _ => resolve(engine, present, rules),
        };
        edits.insert(name.clone(), edited);
    }
    for name in recorded.into_iter().flat_map(UserRules::keys) {
        if name != DEFAULT && !configured.contains_key(name) {
            edits.insert(name.clone(), String::new());
        }
    }
    edits
}

/// The rules of a user that decide on logins, and its other rules.
fn split_credentials(rules: &str) -> (Vec<&str>, Vec<&str>) {
    rules.split(' ').partition(|word| matches!(*word, "on" | "off" | "nopass") || word.starts_with('#'))
}

/// The rules of a user after an edit of its permissions alone. That brings back no password or user that a command has removed.
fn with_credentials_of(present: &str, edited: &str) -> String {
    if present.is_empty() {
        return String::new();
    }
    [split_credentials(present).0, split_credentials(edited).1].concat().join(" ")
}

/// The edits of this node's configuration.
pub fn own_edits(engine: &Engine, topology: &Topology) -> UserRules {
    let shared = engine.users.shared.lock();
    let recorded = engine.cluster.me().and_then(|me| topology.configured_users(me));
    let mut edits = edits(engine, topology, recorded, &shared.configured);
    edits.retain(|name, _| !shared.written.contains(name));
    edits
}

/// The whole rules of a user, after those of a configuration. A password that is among the user's already changes nothing,
/// so that the old one stays valid during a rotation that has begun with `ACL SETUSER`.
fn resolve(engine: &Engine, present: Option<&String>, rules: &str) -> String {
    let Some(hash) = rules.strip_prefix(PASSWORD_ONLY) else { return rules.to_owned() };
    let unrestricted = || String::from_utf8_lossy(&User::unrestricted(&engine.users.commands).text()).into_owned();
    let present = present.cloned().unwrap_or_else(unrestricted);
    if present.split(' ').any(|word| word == hash) {
        return present;
    }
    let joined = format!("{present} {rules}");
    match parse(engine, DEFAULT, &joined) {
        Ok(user) => String::from_utf8_lossy(&user.text()).into_owned(),
        Err(_) => joined,
    }
}

fn parse(engine: &Engine, name: &str, rules: &str) -> Result<User, UserError> {
    let words: Vec<&[u8]> = rules.as_bytes().split(|&byte| byte == b' ').collect();
    let mut user = User::new(name.as_bytes(), &engine.users.commands, false)?;
    user.apply_all(&words, &engine.users.commands, false)?;
    Ok(user)
}

/// Whether clients need no login with these users.
pub fn are_open(engine: &Engine, users: &UserRules) -> bool {
    let is_open = |user: User| user.is_on && user.needs_no_password;
    users.get(DEFAULT).is_none_or(|rules| parse(engine, DEFAULT, rules).is_ok_and(is_open))
}

/// The change that records this node's configuration, if the cluster lacks it. `None` also until the node has registered
/// after its start, since its topology may be old.
pub fn pending_change(engine: &Engine) -> Option<TopologyChange> {
    let view = engine.cluster.view();
    if view.is_outdated || view.topology.node(view.me).is_none() {
        return None;
    }
    let configured = configured(engine);
    let is_recorded = match view.topology.configured_users(view.me) {
        Some(recorded) => *recorded == configured,
        None => configured.is_empty() && view.topology.users().is_empty(),
    };
    if is_recorded {
        return None;
    }
    Some(TopologyChange::ConfigureUsers { node: view.me, configured, edits: own_edits(engine, &view.topology) })
}

/// The changes that give the cluster exactly the users of this node's `aclfile`, as `ACL LOAD` does in Redis. A file without
/// `default` leaves that user alone, so that it never opens the cluster. Empty outside a cluster.
pub fn changes_of_reload(engine: &Engine) -> Vec<TopologyChange> {
    if !engine.cluster.is_on() {
        return Vec::new();
    }
    let view = engine.cluster.view();
    let present = view.topology.users();
    let mut wanted = listed(engine);
    for name in present.keys().filter(|name| *name != DEFAULT) {
        wanted.entry(name.clone()).or_default();
    }
    let mut changes = Vec::from_iter(pending_change(engine));
    for (name, rules) in wanted {
        if present.get(&name) != Some(&rules) {
            changes.push(TopologyChange::SetUser { name, rules });
        }
    }
    changes
}

/// Logs where the users of the cluster differ from this node's configuration.
pub fn report_differences(engine: &Engine) {
    let view = engine.cluster.view();
    let configured = configured(engine);
    for (name, rules) in &configured {
        let present = view.topology.users().get(name);
        if present != Some(&resolve(engine, present, rules)) {
            tracing::warn!(
                "user '{name}' has another password or other rules in the cluster than in this node's configuration, and \
                 the cluster's apply. To change them, use ACL SETUSER, or edit the configuration and restart"
            );
        }
    }
    if !configured.contains_key(DEFAULT) && engine.users.need_login() {
        tracing::info!(
            "clients need the password of the cluster, although this node's configuration has none. To remove it: \
             CONFIG SET requirepass \"\""
        );
    }
}

/// The users that this node has taken from its cluster, with its own edits.
pub fn applied(engine: &Engine) -> UserRules {
    engine.users.shared.lock().applied.clone()
}

/// Applies the users of the topology and this node's edits. The caller holds the barrier.
///
/// Returns the names of those that now refuse a login which they accepted before.
pub fn apply(engine: &Engine) -> Vec<String> {
    let view = engine.cluster.view();
    let mut after = view.topology.users().clone();
    after.extend(own_edits(engine, &view.topology));
    let before = std::mem::replace(&mut engine.users.shared.lock().applied, after.clone());
    let mut changed = Vec::new();
    let mut deleted = Vec::new();
    let mut restricted = Vec::new();
    for (name, rules) in after.iter().filter(|(name, rules)| before.get(*name) != Some(rules)) {
        engine.users.keep_previous(name.as_bytes(), engine.clock.steady_ms());
        if rules.is_empty() {
            deleted.push(name.as_bytes());
            continue;
        }
        let user = parse(engine, name, rules).or_else(|error| {
            // A node of a newer version may have set a rule that is unknown here.
            tracing::error!(
                "user '{name}' of the cluster has a rule that this version does not know, so it is off here: {error}"
            );
            User::new(name.as_bytes(), &engine.users.commands, false)
        });
        let Ok(user) = user else { continue };
        if engine.users.get(name.as_bytes()).is_some_and(|old| refuses_more_logins(&user, &old)) {
            restricted.push(name.clone());
        }
        changed.push(Arc::new(user));
    }
    if !changed.is_empty() || !deleted.is_empty() {
        update(engine, &changed, &deleted, 0);
    }
    restricted
}

fn refuses_more_logins(new: &User, old: &User) -> bool {
    let lacks_password = old.needs_no_password || old.passwords.iter().any(|hash| !new.passwords.contains(hash));
    old.is_on && (!new.is_on || !new.needs_no_password && lacks_password)
}
