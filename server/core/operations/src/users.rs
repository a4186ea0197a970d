//! Changes of users, with their effects on connections: those of a deleted user close, and so do subscribers that may no
//! longer receive what they have subscribed to.

pub mod shared;

use larder_config::{ChannelDefault, UserLine};
use larder_engine::Engine;
use larder_engine::acl::{User, UserError, UserFileError, user_file};
use larder_engine::pubsub::Subscribers;
use shared::ConfigurationAccess;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

type UsersByName = BTreeMap<Box<[u8]>, Arc<User>>;

/// Why the users of the configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum UserSetupError {
    /// A `user` line, given by the name in it.
    #[error("user {name}: {error}")]
    Line { name: String, error: UserError },
    #[error("aclfile {path}: {error}")]
    File { path: String, error: UserFileError },
    /// The same for `ACL LOAD`, whose errors are those of Redis.
    #[error("{0}")]
    Reload(UserFileError),
    /// There are both `user` lines and an `aclfile`.
    #[error(
        "users must be defined in an aclfile or in 'user' lines of the configuration, not in both: move them all \
         to one place"
    )]
    TwoSources,
    /// The rules of the user with this name cannot be written to the configuration.
    #[error("the rules of user '{0}' are not UTF-8 text, so they need an aclfile")]
    NotText(String),
    #[error("the nodes of a cluster share their users, which must be UTF-8 text: at most 1000 users and 480 KiB")]
    NotShareable,
    #[error(
        "the file lets the user 'default' in without a password, which would open the cluster. Remove its line, or run \
         CONFIG SET requirepass \"\" first"
    )]
    OpensCluster,
}

/// Whether new users and selectors may use all channels.
pub fn permits_channels_by_default(engine: &Engine) -> bool {
    engine.settings.acl_pubsub_default() == ChannelDefault::AllChannels
}

/// Sets the users of the configuration. Called before any client connects, and after `settings::apply`.
///
/// # Errors
///
/// [`UserSetupError`]
pub fn load(engine: &Engine) -> Result<(), UserSetupError> {
    let (lines, file) = (engine.settings.user(), engine.settings.aclfile());
    let permits_all_channels = permits_channels_by_default(engine);
    let users = match file {
        Some(_) if !lines.is_empty() => return Err(UserSetupError::TwoSources),
        Some(path) => {
            // The working directory may change later.
            let path = std::path::absolute(&path).unwrap_or(path);
            let users = user_file::read(&path, &engine.users.commands, permits_all_channels);
            let users = users.map_err(|error| UserSetupError::File { path: path.display().to_string(), error })?;
            if users.is_empty() && !engine.settings.has_password() && !engine.cluster.is_on() {
                tracing::warn!("aclfile {} has no users, so clients need no password", path.display());
            }
            let _ = engine.users.file.set(path);
            users
        }
        None => {
            let parse = |line| {
                let user = engine.users.parse_line(line, permits_all_channels);
                user.map_err(|error| UserSetupError::Line { name: line.name.clone(), error })
            };
            lines.iter().map(parse).collect::<Result<_, _>>()?
        }
    };
    for user in users.iter().filter(|user| !user.is_on) {
        let name = String::from_utf8_lossy(&user.name);
        tracing::info!("user '{name}' is off, as its rules do not contain 'on'");
    }
    if engine.cluster.is_on() {
        let rules = shared::rules_of(users.iter())?;
        shared::configure(engine, rules, ConfigurationAccess::Read);
    } else if let Some(default) = users.iter().find(|user| *user.name == *shared::DEFAULT.as_bytes())
        && engine.settings.has_password()
        && (default.needs_no_password || !default.accepts(engine.settings.requirepass().as_bytes()))
    {
        tracing::warn!("requirepass has no effect, since the line of the user 'default' overrides it");
    }
    replace(engine, users);
    Ok(())
}

/// The `aclfile`, if there is one.
pub fn file_path(engine: &Engine) -> Option<&Path> {
    engine.users.file.get().map(|path| &**path)
}

/// Reads the `aclfile` again, for `ACL LOAD`. In a cluster, the caller then submits [`shared::changes_of_reload`].
///
/// # Errors
///
/// [`UserSetupError`]. Nothing has changed then.
pub fn reload(engine: &Engine, path: &Path) -> Result<(), UserSetupError> {
    let users = user_file::read(path, &engine.users.commands, permits_channels_by_default(engine));
    let users = users.map_err(UserSetupError::Reload)?;
    if engine.cluster.is_on() {
        let rules = shared::rules_of(users.iter())?;
        if rules.contains_key(shared::DEFAULT) && shared::are_open(engine, &rules) && engine.users.need_login() {
            return Err(UserSetupError::OpensCluster);
        }
        shared::configure(engine, rules, ConfigurationAccess::Read);
        shared::apply(engine);
    } else {
        replace(engine, users);
    }
    Ok(())
}

/// Writes all users to the `aclfile`, for `ACL SAVE`.
///
/// # Errors
///
/// If the file cannot be written.
pub fn save(engine: &Engine, path: &Path) -> std::io::Result<()> {
    let users = engine.users.all();
    user_file::write(path, users.iter().map(|user| &**user))?;
    if engine.cluster.is_on()
        && let Ok(rules) = shared::rules_of(users.iter().map(|user| &**user))
    {
        shared::configure(engine, rules, ConfigurationAccess::Written);
    }
    Ok(())
}

/// Notes that `CONFIG REWRITE` has written these lines, so that a cluster does not take them for an edit at the next start.
pub fn note_config_written(engine: &Engine, lines: &[UserLine]) {
    if !engine.cluster.is_on() {
        return;
    }
    let permits_all_channels = permits_channels_by_default(engine);
    let users: Vec<User> =
        lines.iter().filter_map(|line| engine.users.parse_line(line, permits_all_channels).ok()).collect();
    let rules = if file_path(engine).is_some() { Ok(shared::listed(engine)) } else { shared::rules_of(users.iter()) };
    if let Ok(rules) = rules {
        shared::configure(engine, rules, ConfigurationAccess::Written);
    }
}

/// Applies `requirepass` to the user `default` if the setting has changed.
pub fn apply_requirepass(engine: &Engine) {
    let password = engine.settings.requirepass();
    let mut applied = engine.users.requirepass.lock();
    if *applied != password {
        let mut user = User::clone(&engine.users.default_user());
        user.set_password(password.as_bytes());
        *applied = password;
        drop(applied);
        set(engine, user);
    }
}

/// Adds or replaces a user.
///
/// Other workers notice before their next batch. Where none of its commands may slip through, the caller holds the
/// barrier.
pub fn set(engine: &Engine, user: User) {
    update(engine, &[Arc::new(user)], &[], 0);
}

/// Deletes users and closes their connections, except for this one. Returns how many there were, and whether this
/// connection belongs to one of them. The user `default` stays.
pub fn delete(engine: &Engine, names: &[&[u8]], own_client: u64) -> (usize, bool) {
    update(engine, &[], names, own_client)
}

/// Sets some users and deletes others. The result is that of [`delete`].
fn update(engine: &Engine, set: &[Arc<User>], deleted: &[&[u8]], own_client: u64) -> (usize, bool) {
    let mut before = engine.users.update(set, deleted);
    // A new user has no connections, and those of an unchanged one have lost no permission.
    let mut changed = UsersByName::new();
    for user in set {
        if before.remove(&user.name).is_some_and(|old| old != *user) {
            changed.insert(user.name.clone(), user.clone());
        }
    }
    close_subscribers_without_permission(engine, &changed);
    close_remote_waits_without_permission(engine, &changed);
    (before.len(), close_connections_of(engine, &before, own_client))
}

/// Replaces all users. If `default` is not among them, `requirepass` alone decides about it.
fn replace(engine: &Engine, users: Vec<User>) {
    let default = engine.users.default_by_password(&engine.settings.requirepass());
    let all: UsersByName =
        std::iter::once(default).chain(users).map(|user| (user.name.clone(), Arc::new(user))).collect();
    let before = engine.users.all();
    let deleted: Vec<&[u8]> = before.iter().map(|user| &*user.name).filter(|name| !all.contains_key(*name)).collect();
    update(engine, &all.into_values().collect::<Vec<_>>(), &deleted, 0);
}

/// Whether clients are logged in as `default` without a password.
pub fn is_default_open(engine: &Engine) -> bool {
    let default = engine.users.default_user();
    default.is_on && default.needs_no_password
}

/// Closes the connections of the users with these names.
pub fn disconnect(engine: &Engine, names: &[String]) {
    let users = names.iter().filter_map(|name| engine.users.get(name.as_bytes()));
    close_connections_of(engine, &users.map(|user| (user.name.clone(), user)).collect(), 0);
}

/// The `user` lines that `CONFIG REWRITE` writes. Lines whose users have not changed stay as they are. The user
/// `default` has one only if it differs from what `requirepass` says.
///
/// # Errors
///
/// If the rules of a user are not text.
pub fn config_lines(engine: &Engine) -> Result<Vec<UserLine>, UserSetupError> {
    if file_path(engine).is_some() {
        return Ok(Vec::new());
    }
    let (known, permits_all_channels) = (engine.settings.user(), permits_channels_by_default(engine));
    let by_password = engine.users.default_by_password(&engine.settings.requirepass());
    let known: BTreeMap<&[u8], &UserLine> = known.iter().map(|line| (line.name.as_bytes(), line)).collect();
    let mut lines = Vec::new();
    for user in engine.users.all() {
        let old = known.get(&*user.name).copied();
        let is_same =
            |line: &&UserLine| engine.users.parse_line(line, permits_all_channels).is_ok_and(|parsed| parsed == *user);
        if let Some(line) = old.filter(is_same) {
            lines.push(line.clone());
        } else if *user != by_password {
            let text = String::from_utf8([&user.name, &b" "[..], &user.text()].concat());
            let text = text.map_err(|_| UserSetupError::NotText(String::from_utf8_lossy(&user.name).into_owned()))?;
            lines.extend(UserLine::parse(&text.split(' ').collect::<Vec<_>>()));
        }
    }
    Ok(lines)
}

/// Closes the connections of users, except for this one. Returns whether it belongs to one of them.
fn close_connections_of(engine: &Engine, users: &UsersByName, own_client: u64) -> bool {
    let mut is_own = false;
    if !users.is_empty() {
        for client in engine.clients.all().iter().filter(|client| users.contains_key(&client.names().user)) {
            if client.id == own_client {
                is_own = true;
            } else {
                client.kill();
            }
        }
    }
    is_own
}

/// Closes the connections of these users that have a subscription which their user no longer permits.
fn close_subscribers_without_permission(engine: &Engine, users: &UsersByName) {
    if users.values().all(|user| user.permits_all_channels()) || engine.pubsub.clients() == 0 {
        return;
    }
    let close = |name: &[u8], is_pattern: bool, subscribers: &Subscribers| {
        for client in subscribers.iter() {
            if users.get(&client.names().user).is_some_and(|user| !user.permits_channel(name, is_pattern)) {
                client.kill();
            }
        }
    };
    engine.pubsub.channels.each(|name, subscribers| close(name, false, subscribers));
    engine.pubsub.shard_channels.each(|name, subscribers| close(name, false, subscribers));
    engine.pubsub.patterns.each(|name, subscribers| close(name, true, subscribers));
}

/// Closes the connections of these users that wait on another node with a call which their user no longer permits.
fn close_remote_waits_without_permission(engine: &Engine, users: &UsersByName) {
    if !engine.cluster.is_on() || users.values().all(|user| user.is_unrestricted()) {
        return;
    }
    for client in engine.clients.all() {
        let Some(wait) = client.remote_wait.lock().upgrade() else { continue };
        let user = users.get(&client.names().user);
        if user.is_some_and(|user| user.check(wait.info, wait.words.words(), wait.db).is_err()) {
            client.kill();
        }
    }
}
