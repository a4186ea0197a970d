//! Users and their permissions.
//!
//! A session has an `Arc` of its user, and compares one number per batch to notice changes. Commands of a user with any
//! restriction pass a gate (`pipeline/permissions.rs`). For all others, that gate is open.

mod acl_log;
mod audiences;
mod command_rules;
mod foreign_names;
mod limits;
mod patterns;
mod quota;
mod selector;
mod user;
pub mod user_file;

use super::command_info::CommandInfo;
use crate::clients::DEFAULT_USER;
pub use acl_log::{AclLog, DenialContext, DenialReason, DeniedCall};
pub use audiences::KeyAudiences;
pub use foreign_names::is_foreign;
use larder_cluster::topology::UserRules;
use larder_config::UserLine;
use limits::UserLimits;
use parking_lot::{Mutex, RwLock};
pub use quota::{UserQuota, UserUsage};
pub use selector::Selector;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
pub use user::User;
pub use user_file::{UserFileError, parse_users};

/// How the engine finds commands, whose table is in a higher layer.
#[derive(Clone, Copy)]
pub struct CommandCatalog {
    /// All commands, without subcommands.
    pub all: fn() -> &'static [CommandInfo],
    /// Finds a command by its name before `rename-command`.
    pub find: fn(&[u8]) -> Option<&'static CommandInfo>,
    /// The number of rows, including subcommands.
    pub count: fn() -> usize,
    /// The number of databases that the commands can reach.
    pub databases: usize,
}

impl CommandCatalog {
    /// Finds a row by its full name, such as `get` or `client|kill`.
    pub fn find_by_full_name(&self, name: &[u8]) -> Option<&'static CommandInfo> {
        match name.iter().position(|&byte| byte == b'|') {
            None => (self.find)(name),
            Some(bar) => (self.find)(&name[..bar])?.subcommand(&name[bar + 1..]),
        }
    }
}

/// Whether a word has a space or a zero byte. As in Redis, names, patterns and arguments in rules have none.
fn has_spaces(word: &[u8]) -> bool {
    word.iter().any(|byte| matches!(byte, 0 | b' ' | 0x09..=0x0d))
}

/// Why a rule is not valid. The texts are those of Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("Syntax error")]
    Syntax,
    #[error("Unknown command or category name in ACL")]
    UnknownCommand,
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgOfSubcommand,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. \
         Try 'resetkeys' to start with an empty list of patterns"
    )]
    KeysAfterAll,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any \
         effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    ChannelsAfterAll,
    #[error("The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters")]
    PasswordHash,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error("The provided database ID is out of range")]
    DatabaseRange,
    /// Redis has no such rules.
    #[error(
        "Limits are written as max-connections=100, max-rate=1000/s, max-bandwidth=10mb/s or max-reply-memory=64mb"
    )]
    Limit,
}

/// Why a user cannot be created or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    #[error("Usernames can't contain spaces or null characters")]
    SpaceInName,
    #[error("Usernames must be 1 to 512 bytes long")]
    NameLength,
    /// This selector has no closing parenthesis.
    #[error("Unmatched parenthesis in acl selector starting at '{}'.", UserError::shown(.0))]
    OpenSelector(Vec<u8>),
    #[error("'{}': {error}", UserError::shown(rule))]
    Rule { rule: Vec<u8>, error: RuleError },
    #[error("The rules of a user can have at most 64 KiB")]
    TooLong,
}

impl UserError {
    /// The rule for error texts. Passwords are hidden, also if a space before them is missing.
    fn shown(rule: &[u8]) -> String {
        match rule.iter().position(|byte| matches!(byte, b'>' | b'<')) {
            Some(at) => format!("{}(redacted)", String::from_utf8_lossy(&rule[..=at])),
            None => String::from_utf8_lossy(rule).into_owned(),
        }
    }
}

/// Why a call is not permitted. Later variants come closer to a permitted call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denial {
    Command,
    /// A database, given by the position of its number if the call has one.
    Database(Option<usize>),
    /// The position of the key.
    Key(usize),
    /// The position of the channel.
    Channel(usize),
}

/// The limits of a user, and how much of them is used.
#[derive(Clone, Default)]
pub struct LimitedUser {
    pub limits: UserLimits,
    pub usage: Arc<UserUsage>,
}

/// How long after a change by the cluster a client may repeat the command for it on this node.
const REPEAT_MS_MAX: u64 = 60_000;

/// A user as it was before the cluster changed it.
#[derive(Clone)]
pub struct PreviousUser {
    /// `None` if the change has created the user.
    pub user: Option<Arc<User>>,
    /// The time of the change, in `Clock::steady_ms`.
    pub changed_ms: u64,
}

/// What a cluster node keeps in order to share its users.
#[derive(Default)]
pub struct SharedUsers {
    /// The users in the node's configuration.
    pub configured: UserRules,
    /// The names among them that the node itself has last changed there, for `CONFIG REWRITE` or `ACL SAVE`.
    pub written: BTreeSet<String>,
    /// The cluster's users as they were last applied.
    pub applied: UserRules,
}

/// All users of a node.
pub struct Users {
    pub commands: CommandCatalog,
    all: RwLock<BTreeMap<Box<[u8]>, Arc<User>>>,
    /// The users that have limits.
    limited: RwLock<BTreeMap<Box<[u8]>, LimitedUser>>,
    /// Users before the cluster's last change, until a command on this node has been answered for that change. Cluster
    /// clients send a command to every node, and expect each to answer as if the change were new to it.
    previous: Mutex<BTreeMap<Box<[u8]>, PreviousUser>>,
    /// Increases with every change. Sessions compare it.
    generation: AtomicU64,
    /// Whether connections have to log in before anything else: the user `default` needs a password, or is off.
    needs_login: AtomicBool,
    /// The last `requirepass` that was applied. An unchanged one leaves the passwords of `default` alone.
    pub requirepass: Mutex<String>,
    pub shared: Mutex<SharedUsers>,
    pub log: AclLog,
    pub file: OnceLock<std::path::PathBuf>,
}

impl Users {
    /// Only the user `default`, to whom everything is permitted.
    pub fn new(commands: CommandCatalog) -> Users {
        let user = User::unrestricted(&commands);
        Users {
            commands,
            all: RwLock::new(BTreeMap::from([(user.name.clone(), Arc::new(user))])),
            limited: RwLock::default(),
            previous: Mutex::default(),
            generation: AtomicU64::new(0),
            needs_login: AtomicBool::new(false),
            requirepass: Mutex::default(),
            shared: Mutex::default(),
            log: AclLog::default(),
            file: OnceLock::new(),
        }
    }

    /// A counter that increases with every change.
    #[inline]
    pub fn generation(&self) -> u64 {
        self.generation.load(Acquire)
    }

    /// Whether connections have to log in before anything else.
    #[inline]
    pub fn need_login(&self) -> bool {
        self.needs_login.load(Relaxed)
    }

    pub fn get(&self, name: &[u8]) -> Option<Arc<User>> {
        self.all.read().get(name).cloned()
    }

    /// `None` if there is no such user with limits.
    pub fn limited(&self, name: &[u8]) -> Option<LimitedUser> {
        self.limited.read().get(name).cloned()
    }

    /// All users, sorted by name.
    pub fn all(&self) -> Vec<Arc<User>> {
        self.all.read().values().cloned().collect()
    }

    /// The user `default`.
    pub fn default_user(&self) -> Arc<User> {
        self.get(DEFAULT_USER).expect("nothing removes this user")
    }

    /// Finds the user that a client logs in as. `None` if the name or the password is wrong, or the user is off.
    pub fn log_in(&self, name: &[u8], password: &[u8]) -> Option<Arc<User>> {
        match self.get(name) {
            Some(user) => user.accepts(password).then_some(user),
            None => {
                // An unknown name takes as long as a wrong password.
                std::hint::black_box(user::PasswordHash::of(password));
                None
            }
        }
    }

    /// Adds or replaces some users and deletes others, in one step. Returns the users that they were before. The user
    /// `default` is never deleted.
    pub fn update(&self, set: &[Arc<User>], deleted: &[&[u8]]) -> BTreeMap<Box<[u8]>, Arc<User>> {
        let mut all = self.all.write();
        let mut limited = self.limited.write();
        let mut before = BTreeMap::new();
        for &name in deleted.iter().filter(|name| **name != DEFAULT_USER) {
            limited.remove(name);
            if let Some((name, old)) = all.remove_entry(name) {
                before.insert(name, old);
            }
        }
        for user in set {
            if let Some(old) = all.insert(user.name.clone(), user.clone()) {
                before.insert(user.name.clone(), old);
            }
            if user.limits.is_any() {
                let known = limited.entry(user.name.clone()).or_default();
                if std::mem::replace(&mut known.limits, user.limits) != user.limits {
                    known.usage.reset_rates();
                }
            } else {
                limited.remove(&user.name);
            }
        }
        let default = &all[DEFAULT_USER];
        self.needs_login.store(!default.is_on || !default.needs_no_password, Relaxed);
        self.generation.fetch_add(1, Release);
        before
    }

    /// Remembers a user that the cluster is about to change.
    pub fn keep_previous(&self, name: &[u8], now_ms: u64) {
        let previous = PreviousUser { user: self.get(name), changed_ms: now_ms };
        self.previous.lock().insert(name.into(), previous);
    }

    /// A user before the cluster's last change, if that is recent and no command on this node has been answered for it.
    pub fn previous(&self, name: &[u8], now_ms: u64) -> Option<PreviousUser> {
        self.previous.lock().get(name).filter(|previous| now_ms < previous.changed_ms + REPEAT_MS_MAX).cloned()
    }

    /// Notes that a command on this node has been answered for the cluster's last change of a user.
    pub fn forget_previous(&self, name: &[u8]) {
        self.previous.lock().remove(name);
    }

    pub fn parse_line(&self, line: &UserLine, permits_all_channels: bool) -> Result<User, UserError> {
        let rules: Vec<&[u8]> = line.rules.iter().map(String::as_bytes).collect();
        let mut user = User::new(line.name.as_bytes(), &self.commands, permits_all_channels)?;
        user.apply_all(&rules, &self.commands, permits_all_channels)?;
        Ok(user)
    }

    /// The user `default` as `requirepass` alone makes it.
    pub fn default_by_password(&self, password: &str) -> User {
        let mut user = User::unrestricted(&self.commands);
        user.set_password(password.as_bytes());
        user
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_shows_no_password() {
        for rule in [">hush", "(on <hush", "on>hush", "\u{a0}>hush"] {
            let text = UserError::OpenSelector(rule.into()).to_string();
            assert!(text.contains("(redacted)") && !text.contains("hush"), "{text}");
        }
    }
}
