//! Facts derived from a command's row.

use crate::access_args::KeyPermissions;
use crate::row::{Arg, ArgType, Command, CommandGroup, FanOut, Flags, KeyAccess, KeySpecFlags, LockScope, Reach};
use larder_request::key_range::KeyRange;
use larder_request::words::RequestWords;

/// A command's row with the facts derived from it, computed once.
pub struct CommandInfo {
    pub row: &'static Command,
    /// The number of words in the command's name: 2 for a subcommand, else 1.
    pub depth: usize,
    pub arity: i32,
    /// The key positions that `COMMAND` reports, including those of shard channels.
    pub keys: KeyRange,
    /// The positions of the keys to lock. Empty if the words of a call decide where the keys are.
    pub lock_keys: KeyRange,
    /// Whether the command takes shard channels in place of keys.
    pub has_shard_channels: bool,
    /// The index of the command's counters in [`crate::stats`].
    pub stats_index: usize,
    /// In lower case. A subcommand is `container|subcommand`.
    pub name: String,
    pub subcommands: Vec<CommandInfo>,
    /// Whether a call with short arguments takes constant time.
    pub is_cheap: bool,
    /// Whether the command only accesses its keys, and neither the connection nor the node.
    pub is_key_only: bool,
    /// The nodes that run the command in a cluster.
    pub fan_out: FanOut,
    /// What it covers on `forward-port`, if it has no keys.
    pub reach: Option<Reach>,
    /// Whether calls name keys.
    pub has_keys: bool,
    /// Whether it computes what it writes from keys that it only reads.
    pub has_sources: bool,
    /// What a user needs for the key, if there is always one at the same position.
    pub needed_for_key: Option<KeyPermissions>,
}

impl CommandInfo {
    pub fn new(row: &'static Command, container: Option<&str>, number: &mut usize) -> CommandInfo {
        let depth = if container.is_some() { 2 } else { 1 };
        let name = match container {
            Some(container) => format!("{container}|{}", row.name.to_ascii_lowercase()),
            None => row.name.to_ascii_lowercase(),
        };
        let own = *number;
        *number += 1;
        let subcommand =
            |sub| CommandInfo { reach: Reach::of(sub, row.reach), ..CommandInfo::new(sub, Some(&name), number) };
        let subcommands = row.subcommands.iter().map(subcommand).collect();
        let is_cheap =
            row.flags.contains(Flags::FAST) || row.complexity.starts_with("O(1)") && row.scope == LockScope::Keys;
        let keys = row.key_range(depth);
        let is_channel = |arg: &Arg| matches!(arg.kind, ArgType::Key(KeyAccess::Channel));
        let has_shard_channels = row.args.iter().any(is_channel);
        let is_worded = !row.specs.is_empty();
        let lock_keys = if has_shard_channels || is_worded { KeyRange::default() } else { keys };
        let arity = row.arity(depth);
        let is_keyed = lock_keys.first != 0 || is_worded;
        let is_key_only = is_keyed && row.scope == LockScope::Keys && row.group.is_data();
        let combines_keys = is_key_only
            && !lock_keys.is_one()
            && row.flags.contains(Flags::READONLY)
            && matches!(
                row.group,
                CommandGroup::String | CommandGroup::Set | CommandGroup::SortedSet | CommandGroup::HyperLogLog
            );
        let fan_out = match FanOut::of(row) {
            FanOut::Single if combines_keys => FanOut::Gather,
            fan_out => fan_out,
        };
        let specs = row.key_specs(depth);
        let needed_for_key = match (&specs[..], row.spec_flags) {
            (_, KeySpecFlags::ByOptions { .. }) => None,
            ([spec], _) if lock_keys.is_one() && !is_worded => Some(KeyPermissions::needed(spec.flags)),
            _ => None,
        };
        let has_sources =
            row.flags.contains(Flags::WRITE) && specs.len() > 1 && specs.iter().any(|spec| spec.flags.contains(&"RO"));
        CommandInfo {
            has_keys: is_keyed,
            has_sources,
            needed_for_key,
            fan_out,
            reach: Reach::of(row, None),
            is_cheap,
            is_key_only,
            row,
            depth,
            arity,
            keys,
            lock_keys,
            has_shard_channels,
            stats_index: own,
            name,
            subcommands,
        }
    }

    /// Whether a call may have this many words.
    #[inline]
    pub fn accepts_word_count(&self, words: usize) -> bool {
        if self.arity >= 0 { words == self.arity as usize } else { words >= -self.arity as usize }
    }

    /// The positions of the keys among the words of a call.
    pub fn key_positions(&self, words: RequestWords<'_>) -> Vec<usize> {
        if self.row.specs.is_empty() {
            return self.lock_keys.positions(words.len()).collect();
        }
        let words: Vec<&[u8]> = words.iter().collect();
        self.row.specs.iter().flat_map(|spec| spec.positions(&words)).collect()
    }

    /// Finds a subcommand by its name.
    pub fn subcommand(&'static self, word: &[u8]) -> Option<&'static CommandInfo> {
        self.subcommands.iter().find(|sub| sub.row.name.as_bytes().eq_ignore_ascii_case(word))
    }

    /// The subcommands that are meant for clients.
    pub fn documented_subcommands(&self) -> impl Iterator<Item = &CommandInfo> {
        self.subcommands.iter().filter(|sub| !sub.row.is_internal)
    }

    /// Whether the command takes the name and the arguments of a query in place of a key.
    pub fn is_named_query(&self) -> bool {
        self.row.group == CommandGroup::Cache && self.row.flags.contains(Flags::READS_THROUGH)
    }

    pub fn is_write(&self) -> bool {
        self.row.flags.contains(Flags::WRITE)
    }
}
