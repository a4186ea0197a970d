//! Changes of users, with their effects on connections: those of a deleted user close, and so do subscribers that may no
//! longer receive what they have subscribed to.

use super::user::DEFAULT_USER;
use super::{User, UserError, UserFileError, Users, user_file};
use crate::engine::Engine;
use crate::engine::pubsub::Subscribers;
use larder_config::{ChannelDefault, UserLine};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// Why the users of the configuration cannot be used.
#[derive(Debug)]
pub enum UserSetupError {
    /// A `user` line, given by the name in it.
    Line {
        name: String,
        error: UserError,
    },
    File {
        path: String,
        error: UserFileError,
    },
    /// There are both `user` lines and an `aclfile`.
    TwoSources,
    /// The rules of the user with this name cannot be written to the configuration.
    NotText(String),
}

impl fmt::Display for UserSetupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UserSetupError::Line { name, error } => write!(f, "user {name}: {error}"),
            UserSetupError::File { path, error } => write!(f, "aclfile {path}: {error}"),
            UserSetupError::NotText(name) => {
                write!(f, "the rules of user '{name}' are not UTF-8 text, so they need an aclfile")
            }
            UserSetupError::TwoSources => {
                f.write_str("users are in an aclfile or in 'user' lines of the configuration, not in both: move them all to one place")
            }
        }
    }
}

impl std::error::Error for UserSetupError {}

impl Users {
    fn parse_line(&self, line: &UserLine, permits_all_channels: bool) -> Result<User, UserError> {
        let rules: Vec<&[u8]> = line.rules.iter().map(String::as_bytes).collect();
        let mut user = User::new(line.name.as_bytes(), &self.commands, permits_all_channels)?;
        user.apply_all(&rules, &self.commands, permits_all_channels)?;
        Ok(user)
    }

    /// The user `default` as `requirepass` alone makes it.
    fn default_by_password(&self, password: &str) -> User {
        let mut user = User::unrestricted(&self.commands);
        user.set_password(password.as_bytes());
        user
    }
}

impl Engine {
    /// Whether new users and selectors may use all channels.
    pub fn permits_channels_by_default(&self) -> bool {
        self.settings.acl_pubsub_default() == ChannelDefault::AllChannels
    }

    /// Sets the users of the configuration. Called before any client connects, and after [`Engine::settings_changed`].
    ///
    /// # Errors
    ///
    /// [`UserSetupError`]
    pub fn load_users(&self) -> Result<(), UserSetupError> {
        let (lines, file) = (self.settings.user(), self.settings.aclfile());
        let permits_all_channels = self.permits_channels_by_default();
        let users = match file {
            Some(_) if !lines.is_empty() => return Err(UserSetupError::TwoSources),
            Some(path) => {
                // The working directory may change later.
                let path = std::path::absolute(&path).unwrap_or(path);
                let users = user_file::read(&path, &self.users.commands, permits_all_channels);
                let users = users.map_err(|error| UserSetupError::File { path: path.display().to_string(), error })?;
                let _ = self.users.file.set(path);
                users
            }
            None => {
                let parse = |line| {
                    let user = self.users.parse_line(line, permits_all_channels);
                    user.map_err(|error| UserSetupError::Line { name: line.name.clone(), error })
                };
                lines.iter().map(parse).collect::<Result<_, _>>()?
            }
        };
        for user in users.iter().filter(|user| !user.is_on) {
            let name = String::from_utf8_lossy(&user.name);
            tracing::info!("user '{name}' is off, as its rules do not contain 'on'");
        }
        self.replace_users(users);
        Ok(())
    }

    /// The password that nodes of older versions need before the proof of another node. `None` if there is none, or if it is
    /// not that of the user `default`.
    pub fn password_for_nodes(&self) -> Option<String> {
        let (password, default) = (self.settings.requirepass(), self.users.default_user());
        (!password.is_empty() && !default.needs_no_password && default.accepts(password.as_bytes())).then_some(password)
    }

    /// The `aclfile`, if there is one.
    pub fn user_file(&self) -> Option<&Path> {
        self.users.file.get().map(|path| &**path)
    }

    /// Reads the `aclfile` again, for `ACL LOAD`.
    ///
    /// # Errors
    ///
    /// [`UserFileError`]. Nothing has changed then.
    pub fn reload_users(&self, path: &Path) -> Result<(), UserFileError> {
        let users = user_file::read(path, &self.users.commands, self.permits_channels_by_default())?;
        self.replace_users(users);
        Ok(())
    }

    /// Writes all users to the `aclfile`, for `ACL SAVE`.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn save_users(&self, path: &Path) -> std::io::Result<()> {
        user_file::write(path, self.users.all().iter().map(|user| &**user))
    }

    /// Applies `requirepass` to the user `default` if the setting has changed.
    pub fn apply_requirepass(&self) {
        let password = self.settings.requirepass();
        let mut applied = self.users.requirepass.lock();
        if *applied != password {
            let mut user = User::clone(&self.users.default_user());
            user.set_password(password.as_bytes());
            *applied = password;
            drop(applied);
            self.set_user(user);
        }
    }

    /// Adds or replaces a user.
    ///
    /// Other workers notice before their next batch. Where none of its commands may slip through, the caller holds the
    /// barrier.
    pub fn set_user(&self, user: User) {
        let user = Arc::new(user);
        self.users.update(|all| all.insert(user.name.clone(), user.clone()));
        self.close_subscribers_without_permission(&user);
        self.close_remote_waits_without_permission(&user);
    }

    /// Deletes users and closes their connections, except for this one. Returns how many there were, and whether this
    /// connection belongs to one of them. The user `default` stays.
    pub fn delete_users(&self, names: &[&[u8]], own_client: u64) -> (usize, bool) {
        let is_deletable = |name: &&&[u8]| **name != DEFAULT_USER;
        let deleted: BTreeSet<Box<[u8]>> = self.users.update(|all| {
            names
                .iter()
                .filter(is_deletable)
                .filter_map(|name| all.remove(*name))
                .map(|user| user.name.clone())
                .collect()
        });
        (deleted.len(), self.close_connections_of(&deleted, own_client))
    }

    /// Replaces all users, except for those that the cluster shares. If `default` is not among them, `requirepass` alone
    /// decides about it.
    fn replace_users(&self, users: Vec<User>) {
        let default = self.users.default_by_password(&self.settings.requirepass());
        let mut all: BTreeMap<Box<[u8]>, Arc<User>> =
            std::iter::once(default).chain(users).map(|user| (user.name.clone(), Arc::new(user))).collect();
        for name in self.cluster.view().topology.users().keys().map(String::as_bytes) {
            match self.users.get(name) {
                Some(user) => _ = all.insert(name.into(), user),
                None => _ = all.remove(name),
            }
        }
        let before = self.users.update(|users| std::mem::replace(users, all.clone()));
        let deleted = before.into_keys().filter(|name| !all.contains_key(name)).collect();
        self.close_connections_of(&deleted, 0);
        all.values().for_each(|user| self.close_subscribers_without_permission(user));
        all.values().for_each(|user| self.close_remote_waits_without_permission(user));
    }

    /// Applies users that the cluster has changed. An empty text stands for a deleted user.
    pub fn apply_cluster_users(&self, before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) {
        for (name, rules) in after.iter().filter(|(name, rules)| before.get(*name) != Some(rules)) {
            if rules.is_empty() {
                self.delete_users(&[name.as_bytes()], 0);
                continue;
            }
            let words: Vec<&[u8]> = rules.as_bytes().split(|&byte| byte == b' ').collect();
            let Ok(mut user) = User::new(name.as_bytes(), &self.users.commands, false) else { continue };
            if let Err(error) = user.apply_all(&words, &self.users.commands, false) {
                // A node of a newer version may have set a rule that is unknown here.
                tracing::error!(
                    "user '{name}' of the cluster has a rule that this version does not know, so it is off here: {error}"
                );
                user.is_on = false;
                user.selectors.truncate(1);
                user.selectors[0] = super::Selector::new(&self.users.commands, false);
            }
            self.set_user(user);
        }
    }

    /// The `user` lines that `CONFIG REWRITE` writes. Lines whose users have not changed stay as they are. The user
    /// `default` has one only if it differs from what `requirepass` says.
    ///
    /// # Errors
    ///
    /// If the rules of a user are not text.
    pub fn user_lines(&self) -> Result<Vec<UserLine>, UserSetupError> {
        if self.user_file().is_some() {
            return Ok(Vec::new());
        }
        let (known, permits_all_channels) = (self.settings.user(), self.permits_channels_by_default());
        let by_password = self.users.default_by_password(&self.settings.requirepass());
        let mut lines = Vec::new();
        for user in self.users.all() {
            let old = known.iter().find(|line| line.name.as_bytes() == &*user.name);
            let is_same = |line: &&UserLine| {
                self.users.parse_line(line, permits_all_channels).is_ok_and(|parsed| parsed == *user)
            };
            if let Some(line) = old.filter(is_same) {
                lines.push(line.clone());
            } else if *user != by_password {
                let text = String::from_utf8([&user.name, &b" "[..], &user.text()].concat());
                let text =
                    text.map_err(|_| UserSetupError::NotText(String::from_utf8_lossy(&user.name).into_owned()))?;
                lines.extend(UserLine::parse(&text.split(' ').collect::<Vec<_>>()));
            }
        }
        Ok(lines)
    }

    /// Closes the connections of users, except for this one. Returns whether it belongs to one of them.
    fn close_connections_of(&self, names: &BTreeSet<Box<[u8]>>, own_client: u64) -> bool {
        let mut is_own = false;
        if !names.is_empty() {
            for client in self.clients.all().iter().filter(|client| names.contains(&client.names().user)) {
                if client.id == own_client {
                    is_own = true;
                } else {
                    client.kill();
                }
            }
        }
        is_own
    }

    /// Closes the connections of a user that have a subscription which the user no longer permits.
    fn close_subscribers_without_permission(&self, user: &User) {
        if user.permits_all_channels() || self.pubsub.clients() == 0 {
            return;
        }
        let close = |name: &[u8], is_pattern: bool, subscribers: &Subscribers| {
            if !user.permits_channel(name, is_pattern) {
                subscribers
                    .iter()
                    .filter(|client| client.names().user == user.name)
                    .for_each(|client| _ = client.kill());
            }
        };
        self.pubsub.channels.each(|name, subscribers| close(name, false, subscribers));
        self.pubsub.shard_channels.each(|name, subscribers| close(name, false, subscribers));
        self.pubsub.patterns.each(|name, subscribers| close(name, true, subscribers));
    }
}
