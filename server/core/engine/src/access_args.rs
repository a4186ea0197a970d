//! What a command's row says about the keys, channels and databases that a call uses, for the permissions of users.

use larder_base::number::parse_i64;
use larder_request::words::RequestWords;

/// The arguments that are channels which a client publishes or subscribes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelArgs {
    None,
    First,
    All,
    /// All arguments are patterns of channels.
    AllPatterns,
}

/// The databases that a command accesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseArgs {
    /// The selected one, if the command has keys.
    OfKeys,
    /// The selected one, although the command names no keys.
    Selected,
    /// Those whose numbers are at these positions, and the selected one if the command has keys.
    Numbered(&'static [usize]),
    /// The one whose number follows this token in the options after two keys, and the selected one.
    After(&'static str),
    All,
}

impl DatabaseArgs {
    /// The databases whose numbers a call has, each with the position of its number. The node may lack them.
    pub fn numbered(self, words: RequestWords<'_>) -> impl Iterator<Item = (usize, usize)> {
        let is_number = move |at: &usize| match self {
            DatabaseArgs::Numbered(positions) => positions.contains(at),
            DatabaseArgs::After(token) => *at > 3 && words.get(at - 1).eq_ignore_ascii_case(token.as_bytes()),
            DatabaseArgs::OfKeys | DatabaseArgs::Selected | DatabaseArgs::All => false,
        };
        let database = move |at: usize| {
            let db = usize::try_from(parse_i64(words.get(at))?).ok()?;
            Some((at, db))
        };
        (1..words.len()).filter(is_number).filter_map(database)
    }

    /// Finds a database that is denied to a call. Returns the position of its number, or `None` for the selected one and
    /// for all. Invalid numbers, and those from `count` on, are left to the handler.
    pub fn find(
        self,
        has_keys: bool,
        words: RequestWords<'_>,
        selected: usize,
        count: usize,
        is_denied: impl Fn(usize) -> bool,
    ) -> Option<Option<usize>> {
        if matches!(self, DatabaseArgs::All) && (0..count).any(&is_denied) {
            return Some(None);
        }
        let uses_selected = has_keys || matches!(self, DatabaseArgs::Selected);
        let numbered = self.numbered(words).find(|(_, db)| *db < count && is_denied(*db)).map(|(at, _)| at);
        match numbered {
            Some(at) => Some(Some(at)),
            None if uses_selected && is_denied(selected) => Some(None),
            None => None,
        }
    }
}

/// What a command does with a key, or what a pattern permits. Several may apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyPermissions(u8);

impl KeyPermissions {
    /// A command that only tells whether a key exists, or the type of its value.
    pub const NONE: KeyPermissions = KeyPermissions(0);
    pub const READ: KeyPermissions = KeyPermissions(1);
    pub const WRITE: KeyPermissions = KeyPermissions(2);
    pub const ALL: KeyPermissions = KeyPermissions(3);

    /// The permissions that a command needs, by its key-spec flags.
    pub fn needed(flags: &[&str]) -> KeyPermissions {
        let needed = |flag: &&str| match flag.to_ascii_lowercase().as_str() {
            "access" => KeyPermissions::READ,
            "insert" | "update" | "delete" => KeyPermissions::WRITE,
            _ => KeyPermissions::NONE,
        };
        flags.iter().map(needed).fold(KeyPermissions::NONE, KeyPermissions::with)
    }

    pub const fn with(self, other: KeyPermissions) -> KeyPermissions {
        KeyPermissions(self.0 | other.0)
    }

    #[inline]
    pub const fn include(self, needed: KeyPermissions) -> bool {
        self.0 & needed.0 == needed.0
    }
}
