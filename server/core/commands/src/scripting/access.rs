//! Derives from the rows what the commands of a script may access.

use crate::table;
use larder_engine::command_info::CommandInfo;
use larder_engine::row::{CommandGroup, Flags, LockScope};
use larder_script::static_analysis::{CommandAccess, ScriptAccess};

/// What a script's command accesses, judging by its name. A command that scripts may not call accesses nothing.
pub fn command_access(name: &[u8]) -> CommandAccess {
    let Some(info) = table::find(name) else { return CommandAccess::Keyless };
    if info.subcommands.is_empty() {
        return access_of(info);
    }
    // The subcommand decides, and the text may not contain it literally.
    let of_each = info.subcommands.iter().map(access_of).filter(|needs| *needs != CommandAccess::Keyless);
    of_each.fold(CommandAccess::Keyless, |all, one| match (all, one) {
        (CommandAccess::WholeNode, _) | (_, CommandAccess::WholeNode) => CommandAccess::WholeNode,
        _ => CommandAccess::SomeKeys,
    })
}

/// What a script may access whose text does not name all its commands. If a string literal names an exclusive command,
/// the script may call that.
///
/// A name may also be concatenated. Then the script runs again with the barrier when it calls the command, or fails if
/// it has already written.
pub fn access_from_strings(text: &[u8]) -> ScriptAccess {
    let is_quote = |byte: &u8| matches!(byte, b'"' | b'\'');
    if text.split(is_quote).any(names_exclusive_command) {
        ScriptAccess::WholeNode
    } else {
        ScriptAccess::UnknownCommands
    }
}

/// Whether a word names an exclusive command.
pub fn names_exclusive_command(word: &[u8]) -> bool {
    word.len() <= NAME_MAX && command_access(word) == CommandAccess::WholeNode
}

/// No command has a longer name.
const NAME_MAX: usize = 24;

/// Whether scripts may not call a command. That includes all commands that are not allowed in a transaction.
pub fn is_forbidden(info: &CommandInfo) -> bool {
    info.row.flags.intersects(Flags::NOSCRIPT | Flags::NO_MULTI)
}

fn access_of(info: &CommandInfo) -> CommandAccess {
    let row = info.row;
    match (row.scope, info.lock_keys.first, info.lock_keys.last, info.lock_keys.step) {
        _ if is_forbidden(info) => CommandAccess::Keyless,
        (LockScope::Exclusive, ..) => CommandAccess::WholeNode,
        (LockScope::Keys, 1, 1, _) if row.specs.is_empty() && info.depth == 1 => CommandAccess::OneKey,
        (LockScope::Keys, 1, 2, 1) if row.specs.is_empty() && info.depth == 1 => CommandAccess::TwoKeys,
        (LockScope::Keys, 1, -1, 1) if row.specs.is_empty() && info.depth == 1 => CommandAccess::OnlyKeys,
        (LockScope::Keys, 0, ..) if row.specs.is_empty() => match locks_nothing(info) {
            true => CommandAccess::Keyless,
            false => CommandAccess::WholeNode,
        },
        _ => CommandAccess::SomeKeys,
    }
}

/// Whether a command without key arguments locks no stripes, so that it may run while the script holds some.
pub fn locks_nothing(info: &CommandInfo) -> bool {
    let CommandInfo { row, .. } = info;
    let touches_keys = row.flags.intersects(Flags::READONLY | Flags::WRITE);
    matches!(row.group, CommandGroup::Connection | CommandGroup::PubSub | CommandGroup::Transactions)
        || row.flags.contains(Flags::LOCKS_NOTHING)
        || row.flags.contains(Flags::FAST) && !touches_keys && row.scope == LockScope::Keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_follows_from_the_row() {
        for (name, expected) in [
            ("get", CommandAccess::OneKey),
            ("HSET", CommandAccess::OneKey),
            ("rename", CommandAccess::TwoKeys),
            ("DEL", CommandAccess::OnlyKeys),
            ("MSET", CommandAccess::SomeKeys),
            ("SORT", CommandAccess::SomeKeys),
            ("ZUNIONSTORE", CommandAccess::SomeKeys),
            ("OBJECT", CommandAccess::SomeKeys),
            ("XGROUP", CommandAccess::SomeKeys),
            ("BITOP", CommandAccess::SomeKeys),
            ("KEYS", CommandAccess::WholeNode),
            ("DBSIZE", CommandAccess::WholeNode),
            ("FLUSHALL", CommandAccess::WholeNode),
            ("TIME", CommandAccess::Keyless),
            ("PUBLISH", CommandAccess::Keyless),
            ("EVAL", CommandAccess::Keyless),
            ("NOPE", CommandAccess::Keyless),
        ] {
            assert_eq!(command_access(name.as_bytes()), expected, "{name}");
        }
    }

    #[test]
    fn commands_without_keys_lock_nothing() {
        // Before adding a command here: it runs while its thread holds stripes, so it would deadlock if it locked any.
        let is_free = |info: &&CommandInfo| access_of(info) == CommandAccess::Keyless && !is_forbidden(info);
        let free: Vec<&str> = table::all_with_subcommands().filter(is_free).map(|info| info.name.as_str()).collect();
        let free: Vec<&str> = free.into_iter().filter(|name| !name.ends_with("help")).collect();
        assert_eq!(
            free.join(" "),
            "asking client echo lastsave ping publish pubsub pubsub|channels pubsub|numpat pubsub|numsub \
             pubsub|shardchannels pubsub|shardnumsub readonly readwrite select spublish time"
        );
    }
}
