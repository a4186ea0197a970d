//! A user: passwords, and selectors that say what is permitted.

use super::limits::UserLimits;
use super::selector::Selector;
use super::{CommandCatalog, Denial, RuleError, UserError, has_spaces};
use crate::access_args::KeyPermissions;
use crate::clients::DEFAULT_USER;
use crate::command_info::CommandInfo;
use larder_base::secret;
use larder_request::words::RequestWords;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The maximum length of a user's name, and of all rules together, in bytes. So a cluster can share them.
const NAME_BYTES_MAX: usize = 512;
pub const RULES_BYTES_MAX: usize = 64 << 10;

/// The SHA-256 digest of a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PasswordHash([u8; 32]);

impl PasswordHash {
    pub fn of(password: &[u8]) -> PasswordHash {
        PasswordHash(Sha256::digest(password).into())
    }

    /// Parses 64 hexadecimal digits in lower case.
    fn parse(digits: &[u8]) -> Result<PasswordHash, RuleError> {
        let value = |digit: u8| match digit {
            b'0'..=b'9' => Ok(digit - b'0'),
            b'a'..=b'f' => Ok(digit - b'a' + 10),
            _ => Err(RuleError::PasswordHash),
        };
        let digits: &[u8; 64] = digits.try_into().map_err(|_| RuleError::PasswordHash)?;
        let mut hash = [0; 32];
        for (byte, &[high, low]) in hash.iter_mut().zip(digits.as_chunks().0) {
            *byte = value(high)? << 4 | value(low)?;
        }
        Ok(PasswordHash(hash))
    }

    pub fn text(&self) -> String {
        let digits = self.0.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
    }
}

/// The passwords of a user while rules are applied, so that no rule has to look at all of them.
#[derive(Default)]
struct PasswordSet {
    /// The place of each in the order in which they were added.
    places: BTreeMap<PasswordHash, usize>,
    added: usize,
}

impl PasswordSet {
    fn add(&mut self, hash: PasswordHash) {
        self.places.entry(hash).or_insert(self.added);
        self.added += 1;
    }

    fn remove(&mut self, hash: PasswordHash) -> Result<(), RuleError> {
        self.places.remove(&hash).map(|_| ()).ok_or(RuleError::NoSuchPassword)
    }

    fn into_list(self) -> Vec<PasswordHash> {
        let mut all: Vec<(PasswordHash, usize)> = self.places.into_iter().collect();
        all.sort_unstable_by_key(|(_, place)| *place);
        all.into_iter().map(|(hash, _)| hash).collect()
    }
}

/// A user. A change replaces the whole user, so that a command sees either all of a change or nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub name: Box<[u8]>,
    /// Whether clients can log in as this user.
    pub is_on: bool,
    pub needs_no_password: bool,
    /// Accepted and shown. `RESTORE` always checks its payload.
    pub sanitizes_payload: bool,
    pub passwords: Vec<PasswordHash>,
    pub limits: UserLimits,
    /// The first one is that of the rules outside of parentheses. A command is permitted if any selector permits it.
    pub selectors: Vec<Selector>,
}

impl User {
    /// A user who cannot log in, and has no permissions except for all channels if `permits_all_channels` is set.
    ///
    /// # Errors
    ///
    /// If the name has a space, or is empty or too long.
    pub fn new(name: &[u8], commands: &CommandCatalog, permits_all_channels: bool) -> Result<User, UserError> {
        match () {
            () if has_spaces(name) => return Err(UserError::SpaceInName),
            () if name.is_empty() || name.len() > NAME_BYTES_MAX => return Err(UserError::NameLength),
            () => {}
        }
        Ok(User {
            name: name.into(),
            is_on: false,
            needs_no_password: false,
            sanitizes_payload: true,
            passwords: Vec::new(),
            limits: UserLimits::default(),
            selectors: vec![Selector::new(commands, permits_all_channels)],
        })
    }

    /// A user without a name, selectors and permissions.
    pub fn nobody() -> User {
        User {
            name: Box::default(),
            is_on: false,
            needs_no_password: false,
            sanitizes_payload: true,
            passwords: Vec::new(),
            limits: UserLimits::default(),
            selectors: Vec::new(),
        }
    }

    /// The user `default` without any rules: everything is permitted, without a password.
    pub fn unrestricted(commands: &CommandCatalog) -> User {
        let mut selector = Selector::new(commands, true);
        for rule in [&b"allkeys"[..], b"allcommands"] {
            selector.apply(rule, commands).expect("these rules are valid");
        }
        User {
            name: DEFAULT_USER.into(),
            is_on: true,
            needs_no_password: true,
            sanitizes_payload: true,
            passwords: Vec::new(),
            limits: UserLimits::default(),
            selectors: vec![selector],
        }
    }

    /// Applies several rules, where each selector may be spread over several words.
    ///
    /// # Errors
    ///
    /// The first rule that is not valid. The user is in an undefined state then.
    pub fn apply_all(
        &mut self,
        words: &[&[u8]],
        commands: &CommandCatalog,
        permits_all_channels: bool,
    ) -> Result<(), UserError> {
        let mut passwords = PasswordSet::default();
        self.passwords.iter().for_each(|hash| passwords.add(*hash));
        for rule in join_selectors(words)? {
            let applied = self.apply(&rule, &mut passwords, commands, permits_all_channels);
            applied.map_err(|error| UserError::Rule { rule, error })?;
        }
        self.passwords = passwords.into_list();
        self.selectors.iter_mut().for_each(Selector::merge_duplicates);
        match self.text().len() > RULES_BYTES_MAX {
            true => Err(UserError::TooLong),
            false => Ok(()),
        }
    }

    fn apply(
        &mut self,
        rule: &[u8],
        passwords: &mut PasswordSet,
        commands: &CommandCatalog,
        permits_all_channels: bool,
    ) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_slice() {
            b"" => {}
            b"on" => self.is_on = true,
            b"off" => self.is_on = false,
            b"nopass" => (self.needs_no_password, *passwords) = (true, PasswordSet::default()),
            b"resetpass" => (self.needs_no_password, *passwords) = (false, PasswordSet::default()),
            b"sanitize-payload" => self.sanitizes_payload = true,
            b"skip-sanitize-payload" => self.sanitizes_payload = false,
            b"clearselectors" => self.selectors.truncate(1),
            b"resetlimits" => self.limits = UserLimits::default(),
            limit if limit.starts_with(b"max-") => self.limits.apply(limit)?,
            b"reset" => {
                self.limits = UserLimits::default();
                (self.is_on, self.needs_no_password, self.sanitizes_payload) = (false, false, true);
                *passwords = PasswordSet::default();
                self.selectors = vec![Selector::new(commands, permits_all_channels)];
            }
            _ => match rule {
                [b'>', password @ ..] => self.add_password(passwords, PasswordHash::of(password)),
                [b'#', digits @ ..] => self.add_password(passwords, PasswordHash::parse(digits)?),
                [b'<', password @ ..] => passwords.remove(PasswordHash::of(password))?,
                [b'!', digits @ ..] => passwords.remove(PasswordHash::parse(digits)?)?,
                [b'(', rules @ .., b')'] => {
                    let mut selector = Selector::new(commands, permits_all_channels);
                    for word in rules.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()) {
                        // In a file, a parenthesis at the end of a word closes the selector.
                        if word.ends_with(b")") {
                            return Err(RuleError::Syntax);
                        }
                        selector.apply(word, commands)?;
                    }
                    self.selectors.push(selector);
                }
                _ => self.selectors[0].apply(rule, commands)?,
            },
        }
        Ok(())
    }

    fn add_password(&mut self, passwords: &mut PasswordSet, hash: PasswordHash) {
        self.needs_no_password = false;
        passwords.add(hash);
    }

    /// Sets the only password. An empty one means that none is needed.
    pub fn set_password(&mut self, password: &[u8]) {
        self.needs_no_password = password.is_empty();
        self.passwords = if password.is_empty() { Vec::new() } else { vec![PasswordHash::of(password)] };
    }

    /// Whether a client can log in as this user with this password.
    pub fn accepts(&self, password: &[u8]) -> bool {
        let hash = PasswordHash::of(password);
        // Compares all of them, so that the time reveals nothing.
        let count = self.passwords.iter().filter(|known| secret::constant_time_eq(&hash.0, &known.0)).count();
        self.is_on && (self.needs_no_password || count > 0)
    }

    /// Whether everything is permitted.
    pub fn is_unrestricted(&self) -> bool {
        self.selectors.iter().any(Selector::is_unrestricted)
    }

    /// Checks a call in a database.
    ///
    /// # Errors
    ///
    /// Why the selector that came closest does not permit it.
    #[inline]
    pub fn check(&self, info: &CommandInfo, words: RequestWords<'_>, db: usize) -> Result<(), Denial> {
        let mut closest = Denial::Command;
        for selector in &self.selectors {
            match selector.check(info, words, db) {
                Ok(()) => return Ok(()),
                Err(denial) => closest = closest.max(denial),
            }
        }
        Err(closest)
    }

    /// Whether a call in a database may read every key there, also those that its words do not name.
    pub fn reads_all_keys(&self, info: &CommandInfo, words: RequestWords<'_>, db: usize) -> bool {
        self.selectors.iter().any(|selector| selector.reads_all_keys(info, words, db))
    }

    /// Whether a call may read every key with a prefix, in all databases.
    pub fn reads_prefix(&self, info: &CommandInfo, words: RequestWords<'_>, prefix: &[u8]) -> bool {
        self.selectors.iter().any(|it| {
            it.databases_text().is_none()
                && it.check(info, words, 0).is_ok()
                && it.covers_prefix(prefix, KeyPermissions::READ)
        })
    }

    pub fn permits_all_channels(&self) -> bool {
        self.selectors.iter().any(Selector::permits_all_channels)
    }

    /// Whether the user may be subscribed to a channel or a pattern.
    pub fn permits_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.selectors.iter().any(|selector| selector.permits_channel(name, is_pattern))
    }

    /// The words for `on`, `nopass` and payloads, as in `ACL GETUSER`.
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_on { "on" } else { "off" }];
        if self.needs_no_password {
            flags.push("nopass");
        }
        flags.push(if self.sanitizes_payload { "sanitize-payload" } else { "skip-sanitize-payload" });
        flags
    }

    /// All rules, as in `ACL LIST`. For another user without any rules, they lead to an equal one.
    pub fn text(&self) -> Vec<u8> {
        let mut parts: Vec<Vec<u8>> = self.flags().into_iter().map(|flag| flag.as_bytes().to_vec()).collect();
        parts.extend(self.passwords.iter().map(|hash| format!("#{}", hash.text()).into_bytes()));
        parts.extend(self.limits.rules().into_iter().map(String::into_bytes));
        for (number, selector) in self.selectors.iter().enumerate() {
            let text = selector.text();
            parts.push(if number == 0 { text } else { [b"(", &text[..], b")"].concat() });
        }
        parts.join(&b' ')
    }
}

/// Joins the words of each selector, from the opening parenthesis to the closing one.
fn join_selectors(words: &[&[u8]]) -> Result<Vec<Vec<u8>>, UserError> {
    let mut joined: Vec<Vec<u8>> = Vec::new();
    let mut open: Option<Vec<u8>> = None;
    let mut first_word: &[u8] = b"";
    for word in words {
        let rule = match open.take() {
            Some(mut start) => {
                start.push(b' ');
                start.extend_from_slice(word);
                start
            }
            None => {
                first_word = word;
                word.to_vec()
            }
        };
        if rule.starts_with(b"(") && !rule.ends_with(b")") {
            open = Some(rule);
        } else {
            joined.push(rule);
        }
    }
    match open {
        Some(_) => Err(UserError::OpenSelector(first_word.to_vec())),
        None => Ok(joined),
    }
}
