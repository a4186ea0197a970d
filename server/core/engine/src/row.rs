//! The row of a command: the only place that states its facts.
//!
//! Arity, key positions, ACL categories and the replies of `COMMAND` are derived from it.

mod fan_out;
mod flags;
mod operation;

use super::context::{Ctx, Outcome};
pub use crate::access_args::{ChannelArgs, DatabaseArgs};
use crate::context::FastHandler;
pub use fan_out::{FanOut, MergeReplies, Reach, ReplyMerge, TransferKind};
pub use flags::Flags;
use larder_request::key_range::KeyRange;
pub use larder_request::key_spec::{BeginSearch, FindKeys, KeySpec};
use larder_request::words::{Args, RequestWords};
pub use operation::KeyOperation;

/// The function that runs a command. It is never async. To wait, it returns [`crate::context::Done::Wait`]
/// before it changes anything.
pub type Handler = fn(&mut Ctx<'_>, &mut Args<'_>) -> Outcome;

/// A command or subcommand.
#[derive(Clone, Copy)]
pub struct Command {
    /// In upper case. A subcommand has only its own word.
    pub name: &'static str,
    pub run: Handler,
    /// A fast path for common calls. It handles a call completely or does nothing.
    pub fast_path: Option<FastHandler>,
    pub summary: &'static str,
    pub complexity: &'static str,
    /// The Redis version that introduced the command.
    pub since: &'static str,
    pub group: CommandGroup,
    pub args: &'static [Arg],
    pub flags: Flags,
    /// Redis's command tips for clients and proxies.
    pub tips: &'static [&'static str],
    pub subcommands: &'static [Command],
    pub scope: LockScope,
    /// Where the keys are, if the words of a call decide that. Otherwise it follows from `args`.
    pub specs: &'static [KeySpec],
    /// How the keys are used, if that differs from what the arguments say.
    pub spec_flags: KeySpecFlags,
    /// Whether a command with subcommands may also be called without one, as `COMMAND` may.
    pub optional_subcommand: bool,
    /// Whether extra arguments are ignored, as by `QUIT`.
    pub ignores_extra_args: bool,
    /// Whether only the nodes of a cluster send it. The manual, `HELP` and `COMMAND DOCS` leave it out.
    pub is_internal: bool,
    pub deprecated: Option<Deprecated>,
    /// The nodes that run the command in a cluster, if its tips do not say so.
    pub fan_out: Option<FanOut>,
    /// What it covers on `forward-port`. A command without keys must say so: see [`Reach::of`].
    pub reach: Option<Reach>,
    /// The arguments that logs and `MONITOR` must not show.
    pub secrets: Secrets,
    /// The channels and databases that a call uses, which users need permissions for.
    pub channels: ChannelArgs,
    pub databases: DatabaseArgs,
    /// How subscribers of writes see the command.
    pub operation: KeyOperation,
    /// The command whose work this one ends. An ACL rule that covers that command covers this one too.
    pub permitted_with: Option<&'static str>,
}

/// The arguments of a command that logs and `MONITOR` must not show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Secrets {
    None,
    All,
    /// This many arguments after one of these words.
    After(&'static [&'static str], usize),
}

/// The version that deprecated a command, and its replacement in Redis's wording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deprecated {
    pub since: &'static str,
    pub instead: &'static str,
}

/// The defaults of a row.
pub const COMMAND: Command = Command {
    name: "",
    run: container,
    fast_path: None,
    summary: "",
    complexity: "O(1)",
    since: "1.0.0",
    group: CommandGroup::Generic,
    args: &[],
    flags: Flags::empty(),
    tips: &[],
    subcommands: &[],
    scope: LockScope::Keys,
    specs: &[],
    spec_flags: KeySpecFlags::Default,
    optional_subcommand: false,
    ignores_extra_args: false,
    is_internal: false,
    deprecated: None,
    fan_out: None,
    reach: None,
    secrets: Secrets::None,
    channels: ChannelArgs::None,
    databases: DatabaseArgs::OfKeys,
    operation: KeyOperation::Write,
    permitted_with: None,
};

/// The default handler. It never runs, since the arity check refuses calls without a subcommand.
fn container(_: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    Err(larder_request::error_reply::ErrorReply::Syntax)
}

/// The group of a command in Redis's documentation. Its ACL category follows from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandGroup {
    Generic,
    String,
    List,
    Set,
    SortedSet,
    Hash,
    PubSub,
    Transactions,
    Scripting,
    Connection,
    Server,
    Cluster,
    HyperLogLog,
    Geo,
    Stream,
    Bitmap,
    Bf,
    Json,
    Cache,
    Memcached,
}

impl CommandGroup {
    /// Whether the commands of the group work on collections, whose data is not in the key's record.
    pub fn is_on_collections(self) -> bool {
        matches!(
            self,
            CommandGroup::List
                | CommandGroup::Set
                | CommandGroup::SortedSet
                | CommandGroup::Hash
                | CommandGroup::Geo
                | CommandGroup::Stream
                | CommandGroup::Bf
                | CommandGroup::Json
        )
    }

    /// Whether the commands of the group work on keys and their values.
    pub fn is_data(self) -> bool {
        self.is_on_collections()
            || matches!(
                self,
                CommandGroup::Generic | CommandGroup::String | CommandGroup::HyperLogLog | CommandGroup::Bitmap
            )
    }

    pub fn name(self) -> &'static str {
        match self {
            CommandGroup::Generic => "generic",
            CommandGroup::String => "string",
            CommandGroup::List => "list",
            CommandGroup::Set => "set",
            CommandGroup::SortedSet => "sorted-set",
            CommandGroup::Hash => "hash",
            CommandGroup::PubSub => "pubsub",
            CommandGroup::Transactions => "transactions",
            CommandGroup::Scripting => "scripting",
            CommandGroup::Connection => "connection",
            CommandGroup::Server => "server",
            CommandGroup::Cluster => "cluster",
            CommandGroup::HyperLogLog => "hyperloglog",
            CommandGroup::Geo => "geo",
            CommandGroup::Stream => "stream",
            CommandGroup::Bitmap => "bitmap",
            CommandGroup::Bf => "bf",
            CommandGroup::Json => "json",
            CommandGroup::Cache => "cache",
            CommandGroup::Memcached => "memcached",
        }
    }

    fn category(self) -> Option<&'static str> {
        match self {
            CommandGroup::Generic => Some("@keyspace"),
            CommandGroup::String => Some("@string"),
            CommandGroup::List => Some("@list"),
            CommandGroup::Set => Some("@set"),
            CommandGroup::SortedSet => Some("@sortedset"),
            CommandGroup::Hash => Some("@hash"),
            CommandGroup::Transactions => Some("@transaction"),
            CommandGroup::Scripting => Some("@scripting"),
            CommandGroup::Connection => Some("@connection"),
            CommandGroup::HyperLogLog => Some("@hyperloglog"),
            CommandGroup::Geo => Some("@geo"),
            CommandGroup::Stream => Some("@stream"),
            CommandGroup::Bitmap => Some("@bitmap"),
            CommandGroup::Bf => Some("@bloom"),
            CommandGroup::Json => Some("@json"),
            CommandGroup::Cache => Some("@cache"),
            CommandGroup::PubSub | CommandGroup::Server | CommandGroup::Cluster | CommandGroup::Memcached => None,
        }
    }
}

/// What a command locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockScope {
    /// The stripes of its keys.
    Keys,
    /// All stripes, since it accesses keys that its words do not name.
    AllKeys,
    /// `EXEC`: the stripes of the keys of all queued commands.
    Transaction,
    /// Depends on the analysis of the script's text.
    Script,
    /// All stripes if one of these tokens occurs more often among the arguments than its limit; otherwise the stripes
    /// of its keys. A value may look like a token, which only costs additional locks.
    AllKeysIfRepeated(&'static [(&'static str, usize)]),
    /// The barrier: it runs while no other command does, and locks one stripe at a time.
    Exclusive,
}

impl LockScope {
    /// Whether a call may access keys that its words do not name.
    #[inline]
    pub fn locks_all_keys(self, words: RequestWords<'_>) -> bool {
        match self {
            LockScope::AllKeys => true,
            LockScope::AllKeysIfRepeated(limits) => limits.iter().any(|(token, most)| {
                let is_token = |word: &&[u8]| word.eq_ignore_ascii_case(token.as_bytes());
                words.iter().skip(2).filter(is_token).count() > *most
            }),
            LockScope::Keys | LockScope::Exclusive | LockScope::Transaction | LockScope::Script => false,
        }
    }
}

/// Redis's key-spec flags, where they do not follow from the arguments.
#[derive(Clone, Copy, Debug)]
pub enum KeySpecFlags {
    Default,
    /// The same flags for every key, such as `["RW", "UPDATE"]`.
    Flags(&'static [&'static str]),
    /// The flags of each key argument in turn.
    Each(&'static [&'static [&'static str]]),
    /// The flags depend on the words after the required arguments, such as `GET` in `SET`.
    ByOptions {
        matches: fn(&[&[u8]]) -> bool,
        with: &'static [&'static str],
        without: &'static [&'static str],
    },
}

/// An argument, or a group of arguments.
#[derive(Clone, Copy, Debug)]
pub struct Arg {
    pub name: &'static str,
    pub kind: ArgType,
    /// A token in front of the argument.
    pub token: Option<&'static str>,
    pub optional: bool,
    pub many: bool,
    /// Whether the token is repeated in front of each value.
    pub many_token: bool,
    pub since: Option<&'static str>,
    /// The name for people, if it differs from `name`.
    pub display: Option<&'static str>,
}

/// The type of an argument. Redis defines the names.
#[derive(Clone, Copy, Debug)]
pub enum ArgType {
    Key(KeyAccess),
    Text,
    Int,
    Double,
    Pattern,
    UnixTime,
    /// Only the token.
    Token,
    OneOf(&'static [Arg]),
    Block(&'static [Arg]),
}

impl ArgType {
    /// The type name in `COMMAND DOCS`.
    pub fn name(self) -> &'static str {
        match self {
            ArgType::Key(KeyAccess::Channel) | ArgType::Text => "string",
            ArgType::Key(_) => "key",
            ArgType::Int => "integer",
            ArgType::Double => "double",
            ArgType::Pattern => "pattern",
            ArgType::UnixTime => "unix-time",
            ArgType::Token => "pure-token",
            ArgType::OneOf(_) => "oneof",
            ArgType::Block(_) => "block",
        }
    }

    /// The arguments inside the group.
    pub fn parts(self) -> &'static [Arg] {
        match self {
            ArgType::OneOf(parts) | ArgType::Block(parts) => parts,
            _ => &[],
        }
    }
}

/// How a command accesses a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAccess {
    /// Reads the value.
    Read,
    /// Reads and changes the value.
    Update,
    /// Overwrites the value without reading it.
    Write,
    /// Deletes the key.
    Delete,
    /// Not a key but a shard channel, which belongs to a slot like a key.
    Channel,
}

const ARG: Arg = Arg {
    name: "",
    kind: ArgType::Text,
    token: None,
    optional: false,
    many: false,
    many_token: false,
    since: None,
    display: None,
};

pub const fn key(name: &'static str, usage: KeyAccess) -> Arg {
    Arg { name, kind: ArgType::Key(usage), ..ARG }
}

pub const fn text(name: &'static str) -> Arg {
    Arg { name, ..ARG }
}

pub const fn int(name: &'static str) -> Arg {
    Arg { name, kind: ArgType::Int, ..ARG }
}

pub const fn double(name: &'static str) -> Arg {
    Arg { name, kind: ArgType::Double, ..ARG }
}

pub const fn pattern(name: &'static str) -> Arg {
    Arg { name, kind: ArgType::Pattern, ..ARG }
}

pub const fn unix_time(name: &'static str) -> Arg {
    Arg { name, kind: ArgType::UnixTime, ..ARG }
}

/// A literal token, such as `NX`.
pub const fn token(name: &'static str, token: &'static str) -> Arg {
    Arg { name, kind: ArgType::Token, token: Some(token), ..ARG }
}

pub const fn one_of(name: &'static str, choices: &'static [Arg]) -> Arg {
    Arg { name, kind: ArgType::OneOf(choices), ..ARG }
}

pub const fn block(name: &'static str, parts: &'static [Arg]) -> Arg {
    Arg { name, kind: ArgType::Block(parts), ..ARG }
}

impl Arg {
    pub const fn optional(self) -> Arg {
        Arg { optional: true, ..self }
    }

    pub const fn many(self) -> Arg {
        Arg { many: true, ..self }
    }

    /// Puts a token in front of the argument, such as `EX`.
    pub const fn after(self, token: &'static str) -> Arg {
        Arg { token: Some(token), ..self }
    }

    /// Several values, each after the token.
    pub const fn many_tokens(self) -> Arg {
        Arg { many: true, many_token: true, ..self }
    }

    pub const fn shown_as(self, display: &'static str) -> Arg {
        Arg { display: Some(display), ..self }
    }

    pub const fn since(self, version: &'static str) -> Arg {
        Arg { since: Some(version), ..self }
    }

    /// The minimum number of words.
    fn words_min(&self) -> usize {
        let own = match self.kind {
            ArgType::Token => 0,
            ArgType::OneOf(choices) => choices.iter().map(Arg::words_min).min().unwrap_or(0),
            ArgType::Block(parts) => parts.iter().filter(|part| !part.optional).map(Arg::words_min).sum(),
            _ => 1,
        };
        own + usize::from(self.token.is_some())
    }

    /// Whether the argument always takes the same number of words.
    fn is_fixed(&self) -> bool {
        !self.optional
            && !self.many
            && match self.kind {
                ArgType::OneOf(choices) => {
                    choices.iter().all(|c| c.is_fixed() && c.words_min() == choices[0].words_min())
                }
                ArgType::Block(parts) => parts.iter().all(Arg::is_fixed),
                _ => true,
            }
    }
}

/// The key-spec flags of shard channels.
pub const NOT_KEYS: &[&str] = &["not_key"];

/// All ACL categories in use, in Redis's order.
pub const CATEGORIES: [&str; 24] = [
    "@keyspace",
    "@read",
    "@write",
    "@set",
    "@sortedset",
    "@list",
    "@hash",
    "@string",
    "@bitmap",
    "@hyperloglog",
    "@geo",
    "@stream",
    "@pubsub",
    "@admin",
    "@fast",
    "@slow",
    "@blocking",
    "@dangerous",
    "@connection",
    "@transaction",
    "@scripting",
    "@bloom",
    "@json",
    "@cache",
];

impl Command {
    /// Whether a command without key arguments still reveals keys, as `KEYS` does.
    pub fn reveals_keys(&self) -> bool {
        self.flags.contains(Flags::READONLY)
            && (self.group == CommandGroup::Generic || self.flags.contains(Flags::KEYSPACE))
    }

    /// The required number of words, negated if more are allowed. `depth` is the number of words in the command's name:
    /// 2 for a subcommand.
    pub fn arity(&self, depth: usize) -> i32 {
        if !self.subcommands.is_empty() && self.args.is_empty() {
            return if self.optional_subcommand { -1 } else { -2 };
        }
        let least = depth + self.args.iter().filter(|arg| !arg.optional).map(Arg::words_min).sum::<usize>();
        if self.args.iter().all(Arg::is_fixed) && !self.ignores_extra_args { least as i32 } else { -(least as i32) }
    }

    /// The positions of the keys.
    pub fn key_range(&self, depth: usize) -> KeyRange {
        if let [first, ..] = self.specs {
            return first.range();
        }
        let mut position = depth;
        let mut range = KeyRange::default();
        for (index, arg) in self.args.iter().enumerate() {
            let (is_key, step) = match arg.kind {
                ArgType::Key(_) => (true, 1),
                ArgType::Block([Arg { kind: ArgType::Key(_), .. }, ..]) => (true, arg.words_min()),
                _ => (false, 0),
            };
            if is_key && arg.token.is_none() {
                if range.first == 0 {
                    range = KeyRange { first: position, last: position as isize, step };
                } else {
                    range.last = position as isize;
                }
                if arg.many {
                    // Only required arguments may follow a variable number of keys.
                    range.last = -1 - self.args[index + 1..].iter().map(Arg::words_min).sum::<usize>() as isize;
                    return range;
                }
            }
            if !arg.is_fixed() {
                break;
            }
            position += arg.words_min();
        }
        range
    }

    /// Each key argument: its first position, its access, whether it takes several keys, and the step between them.
    pub fn keys(&self, depth: usize) -> Vec<(usize, KeyAccess, bool, usize)> {
        let mut position = depth;
        let mut keys = Vec::new();
        for arg in self.args {
            match arg.kind {
                ArgType::Key(usage) => keys.push((position, usage, arg.many, 1)),
                ArgType::Block([Arg { kind: ArgType::Key(usage), .. }, ..]) => {
                    keys.push((position, *usage, arg.many, arg.words_min()));
                }
                _ => {}
            }
            if !arg.is_fixed() {
                break;
            }
            position += arg.words_min();
        }
        keys
    }

    /// The key specifications of `COMMAND INFO`. Adjacent keys with the same flags share one.
    pub fn key_specs(&self, depth: usize) -> Vec<KeySpec> {
        if !self.specs.is_empty() {
            return self.specs.to_vec();
        }
        let mut specs: Vec<KeySpec> = Vec::new();
        for (index, (position, usage, many, step)) in self.keys(depth).into_iter().enumerate() {
            let flags = self.key_flags(index, usage, many);
            if let Some(KeySpec { begin: BeginSearch::Index(first), find: FindKeys::Range { last, .. }, flags: before }) =
                specs.last_mut()
                && *before == flags
                && !many
                && *last >= 0
                && *first as isize + *last + 1 == position as isize
            {
                *last += 1;
                continue;
            }
            let find =
                FindKeys::Range { last: if many { self.key_range(depth).last.min(-1) } else { 0 }, step, limit: 0 };
            specs.push(KeySpec { begin: BeginSearch::Index(position), find, flags });
        }
        specs
    }

    fn key_flags(&self, index: usize, usage: KeyAccess, many: bool) -> &'static [&'static str] {
        match self.spec_flags {
            KeySpecFlags::Flags(flags) | KeySpecFlags::ByOptions { with: flags, .. } => flags,
            KeySpecFlags::Each(each) => each[index],
            KeySpecFlags::Default => match usage {
                KeyAccess::Read => &["RO", "access"],
                KeyAccess::Update => &["RW", "access", "update"],
                KeyAccess::Write => &["OW", "update"],
                // `RENAME` hands the value of its one key on, while `DEL` discards values unread.
                KeyAccess::Delete if many => &["RM", "delete"],
                KeyAccess::Delete => &["RW", "access", "delete"],
                KeyAccess::Channel => NOT_KEYS,
            },
        }
    }

    /// The ACL categories with their `@`, in Redis's order.
    pub fn categories(&self) -> Vec<&'static str> {
        CATEGORIES.into_iter().filter(|category| self.is_in_category(category)).collect()
    }

    /// Whether the command is in an ACL category, given with its `@`.
    pub fn is_in_category(&self, category: &str) -> bool {
        let flags = self.flags;
        let is_container = !self.subcommands.is_empty() && !self.optional_subcommand;
        let grouped = !is_container && !flags.contains(Flags::UNGROUPED);
        let by_flags = match category {
            "@keyspace" => flags.contains(Flags::KEYSPACE),
            // What a script reads depends on the script.
            "@read" => flags.contains(Flags::READONLY) && self.group != CommandGroup::Scripting,
            "@write" => flags.contains(Flags::WRITE),
            "@pubsub" => flags.contains(Flags::PUBSUB),
            "@admin" => flags.intersects(Flags::ADMIN | Flags::ADMIN_CATEGORY),
            "@fast" => flags.contains(Flags::FAST),
            // Redis puts the commands of its JSON module in neither of the two.
            "@slow" => !flags.contains(Flags::FAST) && self.group != CommandGroup::Json,
            "@blocking" => flags.contains(Flags::BLOCKING),
            "@dangerous" => flags.intersects(Flags::ADMIN | Flags::ADMIN_CATEGORY | Flags::DANGEROUS),
            "@string" => flags.contains(Flags::STRING),
            "@connection" => flags.contains(Flags::CONNECTION),
            "@set" | "@sortedset" | "@list" => flags.contains(Flags::COLLECTIONS),
            _ => false,
        };
        by_flags || grouped && self.group.category() == Some(category)
    }

    /// Finds a subcommand by its name.
    pub fn subcommand(&self, word: &[u8]) -> Option<&'static Command>
    where
        Self: 'static,
    {
        self.subcommands.iter().find(|sub| sub.name.as_bytes().eq_ignore_ascii_case(word))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: Command = Command {
        name: "SET",
        args: &[key("key", KeyAccess::Write), text("value"), token("nx", "NX").optional()],
        ..COMMAND
    };
    const MSET: Command = Command {
        name: "MSET",
        args: &[block("data", &[key("key", KeyAccess::Write), text("value")]).many()],
        ..COMMAND
    };
    const RENAME: Command =
        Command { name: "RENAME", args: &[key("key", KeyAccess::Delete), key("newkey", KeyAccess::Write)], ..COMMAND };

    #[test]
    fn arity_and_keys_follow_from_the_arguments() {
        assert_eq!(SET.arity(1), -3);
        assert_eq!(SET.key_range(1), KeyRange { first: 1, last: 1, step: 1 });
        assert_eq!(MSET.arity(1), -3);
        assert_eq!(MSET.key_range(1), KeyRange { first: 1, last: -1, step: 2 });
        assert_eq!(RENAME.arity(1), 3);
        assert_eq!(RENAME.key_range(1), KeyRange { first: 1, last: 2, step: 1 });
        assert_eq!(MSET.key_range(1).positions(5).collect::<Vec<_>>(), [1, 3]);
        assert_eq!(RENAME.key_range(1).positions(3).collect::<Vec<_>>(), [1, 2]);
        assert_eq!(KeyRange::default().positions(5).count(), 0);
    }

    #[test]
    fn adjacent_keys_with_equal_flags_share_a_specification() {
        const LCS: Command =
            Command { name: "LCS", args: &[key("key1", KeyAccess::Read), key("key2", KeyAccess::Read)], ..COMMAND };
        let [lcs] = &LCS.key_specs(1)[..] else { panic!("{:?}", LCS.key_specs(1)) };
        assert_eq!(*lcs, KeySpec::range_of(1, 1, &["RO", "access"]));
        let [from, to] = &RENAME.key_specs(1)[..] else { panic!("{:?}", RENAME.key_specs(1)) };
        assert_eq!(*from, KeySpec::range_of(1, 0, &["RW", "access", "delete"]));
        assert_eq!(*to, KeySpec::range_of(2, 0, &["OW", "update"]));
        let words: [&[u8]; 5] = [b"mset", b"a", b"1", b"b", b"2"];
        assert_eq!(MSET.key_specs(1)[0].positions(&words), [1, 3]);
    }

    #[test]
    fn categories_follow_from_flags_and_group() {
        let get = Command { flags: Flags::READONLY.union(Flags::FAST), group: CommandGroup::String, ..COMMAND };
        assert_eq!(get.categories(), ["@read", "@string", "@fast"]);
    }
}
