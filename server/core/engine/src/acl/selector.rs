//! A selector: commands together with the keys, channels and databases for which they are permitted.

use super::command_rules::CommandRules;
use super::patterns::{self, KeyPattern, Pattern};
use super::{CommandCatalog, Denial, RuleError, has_spaces};
use crate::access_args::KeyPermissions;
use crate::command_info::CommandInfo;
use crate::key_args::key_args;
use crate::row::{ChannelArgs, Flags};
use larder_base::number::parse_i64;
use larder_request::words::RequestWords;
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selector {
    commands: CommandRules,
    permits_all_keys: bool,
    keys: Vec<KeyPattern>,
    permits_all_channels: bool,
    channels: Vec<Pattern>,
    /// `None` permits all.
    databases: Option<BTreeSet<usize>>,
    /// The number of databases of the node.
    database_count: usize,
}

impl Selector {
    /// A selector that permits nothing, except all channels if `permits_all_channels` is set.
    pub fn new(commands: &CommandCatalog, permits_all_channels: bool) -> Selector {
        Selector {
            commands: CommandRules::none(commands),
            permits_all_keys: false,
            keys: Vec::new(),
            permits_all_channels,
            channels: Vec::new(),
            databases: None,
            database_count: commands.databases,
        }
    }

    /// Whether the selector permits everything.
    pub fn is_unrestricted(&self) -> bool {
        self.commands.permits_all() && self.permits_all_keys && self.permits_all_channels && self.databases.is_none()
    }

    /// The patterns of the permitted keys. There are none if all keys are permitted.
    pub(super) fn key_patterns(&self) -> &[KeyPattern] {
        &self.keys
    }

    /// Applies a rule. [`Selector::merge_duplicates`] has to follow the last one.
    ///
    /// # Errors
    ///
    /// If the rule is not valid. Nothing has changed then.
    pub fn apply(&mut self, rule: &[u8], commands: &CommandCatalog) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_slice() {
            b"allkeys" | b"~*" => (self.permits_all_keys, self.keys) = (true, Vec::new()),
            b"resetkeys" => (self.permits_all_keys, self.keys) = (false, Vec::new()),
            b"allchannels" | b"&*" => (self.permits_all_channels, self.channels) = (true, Vec::new()),
            b"resetchannels" => (self.permits_all_channels, self.channels) = (false, Vec::new()),
            b"allcommands" => self.commands.set_all(true),
            b"nocommands" => self.commands.set_all(false),
            b"alldbs" => self.databases = None,
            b"resetdbs" => self.databases = Some(BTreeSet::new()),
            word => match rule {
                [b'+', name @ ..] => self.commands.apply(true, name, commands)?,
                [b'-', name @ ..] => self.commands.apply(false, name, commands)?,
                [b'~', pattern @ ..] => self.add_keys(pattern, KeyPermissions::ALL)?,
                [b'%', rest @ ..] => {
                    let (permissions, pattern) = split_permissions(rest)?;
                    self.add_keys(pattern, permissions)?;
                }
                [b'&', pattern @ ..] => self.add_channels(pattern)?,
                _ => match word.strip_prefix(b"db=") {
                    Some(numbers) => self.databases = Some(parse_databases(numbers)?),
                    None => return Err(RuleError::Syntax),
                },
            },
        }
        Ok(())
    }

    /// Merges repeated patterns, and drops command rules that later ones replace.
    pub fn merge_duplicates(&mut self) {
        self.commands.drop_replaced_rules();
        patterns::merge_keys(&mut self.keys);
        patterns::merge_channels(&mut self.channels);
    }

    fn add_keys(&mut self, pattern: &[u8], permissions: KeyPermissions) -> Result<(), RuleError> {
        if self.permits_all_keys {
            return Err(RuleError::KeysAfterAll);
        }
        check_pattern(pattern)?;
        self.keys.push(KeyPattern { pattern: Pattern::new(pattern), permissions });
        Ok(())
    }

    fn add_channels(&mut self, pattern: &[u8]) -> Result<(), RuleError> {
        if self.permits_all_channels {
            return Err(RuleError::ChannelsAfterAll);
        }
        check_pattern(pattern)?;
        self.channels.push(Pattern::new(pattern));
        Ok(())
    }

    /// Checks a call in a database.
    ///
    /// # Errors
    ///
    /// What is not permitted.
    #[inline]
    pub fn check(&self, info: &CommandInfo, words: RequestWords<'_>, db: usize) -> Result<(), Denial> {
        if !self.commands.permits(info, words) {
            return Err(Denial::Command);
        }
        if let Some(permitted) = &self.databases
            && let Some(denied) =
                info.row.databases.find(info.has_keys, words, db, self.database_count, |db| !permitted.contains(&db))
        {
            return Err(Denial::Database(denied));
        }
        if !self.permits_all_keys {
            self.check_keys(info, words)?;
        }
        if !self.permits_all_channels && info.row.channels != ChannelArgs::None {
            return self.check_channels(info, words);
        }
        Ok(())
    }

    #[inline]
    fn check_keys(&self, info: &CommandInfo, words: RequestWords<'_>) -> Result<(), Denial> {
        if let Some(needed) = info.needed_for_key {
            let at = info.lock_keys.first;
            return if self.permits_key(words.get(at), needed) { Ok(()) } else { Err(Denial::Key(at)) };
        }
        if info.row.flags.contains(Flags::WRITES_PREFIX) {
            return if self.covers_prefix(words.get(1), KeyPermissions::WRITE) { Ok(()) } else { Err(Denial::Key(1)) };
        }
        let words: Vec<&[u8]> = words.iter().collect();
        let denied = |key: &(usize, &[&str])| !self.permits_key(words[key.0], KeyPermissions::needed(key.1));
        key_args(info, &words).into_iter().find(denied).map_or(Ok(()), |(at, _)| Err(Denial::Key(at)))
    }

    #[inline]
    fn permits_key(&self, key: &[u8], needed: KeyPermissions) -> bool {
        self.keys.iter().any(|known| known.permits(key, needed))
    }

    fn check_channels(&self, info: &CommandInfo, words: RequestWords<'_>) -> Result<(), Denial> {
        let channels = match info.row.channels {
            ChannelArgs::None => 0..0,
            ChannelArgs::First => 1..words.len().min(2),
            ChannelArgs::All | ChannelArgs::AllPatterns => 1..words.len(),
        };
        let is_pattern = info.row.channels == ChannelArgs::AllPatterns;
        let denied = channels.into_iter().find(|&at| !self.permits_channel(words.get(at), is_pattern));
        denied.map_or(Ok(()), |at| Err(Denial::Channel(at)))
    }

    /// Whether a channel is permitted. To subscribe to a pattern, that very pattern must be.
    pub fn permits_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        let permits = |known: &Pattern| if is_pattern { known.text() == name } else { known.matches(name) };
        self.permits_all_channels || self.channels.iter().any(permits)
    }

    pub fn permits_all_channels(&self) -> bool {
        self.permits_all_channels
    }

    /// Whether a call in a database may read every key there, also those that its words do not name.
    pub fn reads_all_keys(&self, info: &CommandInfo, words: RequestWords<'_>, db: usize) -> bool {
        let reads_all =
            |known: &KeyPattern| known.permissions.include(KeyPermissions::READ) && known.pattern.text() == b"*";
        self.check(info, words, db).is_ok()
            && self.permits_database(db)
            && (self.permits_all_keys || self.keys.iter().any(reads_all))
    }

    /// Whether a call may read and write every key, also those that its words do not name.
    pub fn writes_all_keys(&self, info: &CommandInfo, words: RequestWords<'_>, db: usize) -> bool {
        self.permits_all_keys && self.check(info, words, db).is_ok()
    }

    /// Whether the selector gives this access to a key, for those commands that it permits.
    pub fn covers_key(&self, key: &[u8], needed: KeyPermissions) -> bool {
        self.permits_all_keys || self.permits_key(key, needed)
    }

    /// Whether one of its patterns gives this access to all keys with a prefix.
    pub fn covers_prefix(&self, prefix: &[u8], needed: KeyPermissions) -> bool {
        let covers = |known: &KeyPattern| known.permissions.include(needed) && known.pattern.covers_prefix(prefix);
        self.permits_all_keys || self.keys.iter().any(covers)
    }

    /// Whether the selector lets some key be read.
    pub fn covers_any_read(&self) -> bool {
        self.permits_all_keys || self.keys.iter().any(|known| known.permissions.include(KeyPermissions::READ))
    }

    pub fn permits_database(&self, db: usize) -> bool {
        self.databases.as_ref().is_none_or(|permitted| permitted.contains(&db))
    }

    /// The command rules, as in `ACL GETUSER`.
    pub fn commands_text(&self) -> String {
        self.commands.text()
    }

    /// The key patterns, as in `ACL GETUSER`.
    pub fn keys_text(&self) -> Vec<u8> {
        match self.permits_all_keys {
            true => b"~*".to_vec(),
            false => self.keys.iter().map(KeyPattern::rule).collect::<Vec<_>>().join(&b' '),
        }
    }

    /// The channel patterns, as in `ACL GETUSER`.
    pub fn channels_text(&self) -> Vec<u8> {
        match self.permits_all_channels {
            true => b"&*".to_vec(),
            false => self.channels.iter().map(|known| [b"&", known.text()].concat()).collect::<Vec<_>>().join(&b' '),
        }
    }

    /// The permitted databases, unless all are.
    pub fn databases_text(&self) -> Option<String> {
        let permitted = self.databases.as_ref()?;
        let numbers: Vec<String> = permitted.iter().map(usize::to_string).collect();
        Some(if numbers.is_empty() { "resetdbs".to_owned() } else { format!("db={}", numbers.join(",")) })
    }

    /// All rules, as in `ACL LIST`.
    pub fn text(&self) -> Vec<u8> {
        let mut parts = vec![self.keys_text()];
        if !self.permits_all_channels {
            parts.push(b"resetchannels".to_vec());
        }
        parts.push(self.channels_text());
        parts.extend(self.databases_text().map(String::into_bytes));
        parts.push(self.commands_text().into_bytes());
        parts.retain(|part| !part.is_empty());
        parts.join(&b' ')
    }
}

/// Splits `R~pattern`. As in Redis, the tilde may be missing after the letters if there is no pattern.
fn split_permissions(rest: &[u8]) -> Result<(KeyPermissions, &[u8]), RuleError> {
    let end = rest.iter().position(|&byte| byte == b'~').unwrap_or(rest.len());
    let permissions = match rest[..end].to_ascii_uppercase().as_slice() {
        b"R" => KeyPermissions::READ,
        b"W" => KeyPermissions::WRITE,
        b"RW" | b"WR" => KeyPermissions::ALL,
        _ => return Err(RuleError::Syntax),
    };
    Ok((permissions, rest.get(end + 1..).unwrap_or_default()))
}

/// Patterns have no spaces, which separate rules.
fn check_pattern(pattern: &[u8]) -> Result<(), RuleError> {
    if has_spaces(pattern) { Err(RuleError::Syntax) } else { Ok(()) }
}

fn parse_databases(numbers: &[u8]) -> Result<BTreeSet<usize>, RuleError> {
    let number = |word: &[u8]| {
        let number = parse_i64(word).ok_or(RuleError::Syntax)?;
        usize::try_from(number).ok().filter(|&number| number <= i32::MAX as usize).ok_or(RuleError::DatabaseRange)
    };
    numbers.split(|&byte| byte == b',').map(number).collect()
}
