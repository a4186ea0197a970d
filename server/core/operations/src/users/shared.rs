//! The users of a cluster. All nodes have those of the topology, whether they came from a command or a configuration.
//!
//! A node's configuration counts by its *edits*: the users in which it differs from the one that the cluster has recorded
//! for the node. So a changed file applies to all nodes, and an unchanged one undoes nothing. Without a record, the edits are
//! the users that the cluster lacks. They apply on their node at once, and on the others once the bus has submitted them.
//!
//! [`UserEdit`] decides what an edit does to a user that commands have changed too.

use super::{UserSetupError, update};
use larder_cluster::id::Id;
pub use larder_cluster::topology::DEFAULT_USER_NAME as DEFAULT;
use larder_cluster::topology::{REQUIREPASS, Topology, TopologyChange, USERS_MAX, UserEdit, UserRules};
use larder_engine::Engine;
use larder_engine::acl::{User, UserError};
use std::sync::Arc;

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
    users.remove(REQUIREPASS);
    users
}

/// The users of the node's configuration.
pub fn configured(engine: &Engine) -> UserRules {
    engine.users.shared.lock().configured.clone()
}

/// Notes the users and the `requirepass` of the node's configuration.
pub(super) fn configure(engine: &Engine, mut users: UserRules, access: ConfigurationAccess) {
    if let Some(hash) = engine.users.default_by_password(&engine.settings.requirepass_of_next_start()).passwords.first()
    {
        users.insert(REQUIREPASS.to_owned(), format!("#{}", hash.text()));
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

/// The users that a configuration changes in the cluster. `node` is the one whose record has the previous configuration.
///
/// A user that has left the configuration is deleted, except for `default`, which `requirepass` then describes. No configuration opens a cluster that needs a login.
pub fn edits(engine: &Engine, topology: &Topology, node: Option<Id>, configured: &UserRules) -> UserRules {
    match node.and_then(|node| topology.configured_users(node)) {
        Some(recorded) => edits_since(engine, topology, node, recorded, configured),
        None => lacking_users(engine, topology, configured),
    }
}

fn lacking_users(engine: &Engine, topology: &Topology, configured: &UserRules) -> UserRules {
    let mut users = configured.clone();
    if let Some(hash) = users.remove(REQUIREPASS) {
        users.entry(DEFAULT.to_owned()).or_insert_with(|| with_passwords(engine, &unrestricted(engine), &hash));
    }
    users.retain(|name, _| !topology.users().contains_key(name));
    users
}

fn edits_since(
    engine: &Engine,
    topology: &Topology,
    node: Option<Id>,
    recorded: &UserRules,
    configured: &UserRules,
) -> UserRules {
    let mut edits = UserRules::new();
    if recorded == configured {
        return edits;
    }
    let known = topology.edits_known_since(node);
    for name in configured.keys().chain(recorded.keys()) {
        if name == REQUIREPASS || recorded.get(name) == configured.get(name) {
            continue;
        }
        let present = topology.users().get(name).map_or("", String::as_str);
        let rules = normalize(engine, name, UserEdit::between(name, recorded, configured).apply_to(present, &known));
        if rules != present {
            edits.insert(name.clone(), rules);
        }
    }
    let requirepass = configured.get(REQUIREPASS);
    let present = topology.users().get(DEFAULT).cloned().unwrap_or_else(|| unrestricted(engine));
    let mut default = match (edits.remove(DEFAULT), requirepass) {
        (Some(rules), _) if !rules.is_empty() => rules,
        (Some(_), Some(hash)) => with_passwords(engine, &unrestricted(engine), hash),
        _ => present.clone(),
    };
    let was_open = are_open(engine, topology.users());
    // Removing `requirepass` changes nothing, so putting an old one back is no edit either.
    let known = if recorded.contains_key(REQUIREPASS) { known } else { topology.edits_known_since(None) };
    if let Some(hash) = requirepass.filter(|hash| recorded.get(REQUIREPASS) != Some(hash))
        && (was_open || UserEdit::between(REQUIREPASS, recorded, configured).has_new_passwords(&known))
        // A password that is valid already is no edit, so the old one stays during a rotation that began with `ACL SETUSER`.
        && !default.contains(hash)
    {
        default = with_passwords(engine, &default, hash);
    }
    if !was_open && is_open(engine, &default) {
        let hashes: Vec<&str> = present.split(' ').filter(|rule| rule.starts_with('#')).collect();
        default = with_passwords(engine, &default, &hashes.join(" "));
    }
    if default != present {
        edits.insert(DEFAULT.to_owned(), default);
    }
    edits
}

/// The rules of `default` with other passwords, which are hashes with their `#`.
fn with_passwords(engine: &Engine, rules: &str, hashes: &str) -> String {
    normalize(engine, DEFAULT, format!("{rules} resetpass {hashes}").trim_end().to_owned())
}

/// The edits of this node's configuration.
pub fn own_edits(engine: &Engine, topology: &Topology) -> UserRules {
    let shared = engine.users.shared.lock();
    let Some(recorded) = engine.cluster.me().and_then(|me| topology.configured_users(me)) else {
        return lacking_users(engine, topology, &shared.configured);
    };
    // What the node has written itself is no edit.
    let mut recorded = recorded.clone();
    for name in &shared.written {
        match shared.configured.get(name) {
            Some(rules) => recorded.insert(name.clone(), rules.clone()),
            None => recorded.remove(name),
        };
    }
    edits_since(engine, topology, engine.cluster.me(), &recorded, &shared.configured)
}

/// The rules of `default` if nothing has changed it.
fn unrestricted(engine: &Engine) -> String {
    String::from_utf8_lossy(&User::unrestricted(&engine.users.commands).text()).into_owned()
}

/// Rules in the order of `ACL LIST`, so that equal users have equal texts.
fn normalize(engine: &Engine, name: &str, rules: String) -> String {
    match parse(engine, name, &rules) {
        Ok(user) if !rules.is_empty() => String::from_utf8_lossy(&user.text()).into_owned(),
        _ => rules,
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
    match users.get(DEFAULT) {
        Some(rules) => is_open(engine, rules),
        None => !users.contains_key(REQUIREPASS),
    }
}

fn is_open(engine: &Engine, default: &str) -> bool {
    parse(engine, DEFAULT, default).is_ok_and(|user| user.is_on && user.needs_no_password)
}

/// Whether the configuration of any node has a `requirepass` or a line for `default`.
pub fn is_default_configured(topology: &Topology) -> bool {
    topology.is_user_configured(DEFAULT) || topology.is_user_configured(REQUIREPASS)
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
    let edits = own_edits(engine, &view.topology);
    let users_digest = view.topology.users_digest();
    Some(TopologyChange::ConfigureUsers { node: view.me, configured, edits, users_digest })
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
        if !view.topology.agrees_with(name, rules) {
            let name = if name == REQUIREPASS { DEFAULT } else { name };
            tracing::warn!(
                "user '{name}' has another password or other rules in the cluster than in this node's configuration, and \
                 the cluster's apply. ACL GETUSER shows them, and ACL SETUSER or ACL LOAD changes them"
            );
        }
    }
    if are_open(engine, &configured) && engine.users.need_login() {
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
