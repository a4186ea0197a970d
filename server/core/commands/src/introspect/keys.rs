//! `COMMAND GETKEYS`: finds the keys among the words of a command without running it.

use crate::table;
use larder_engine::command_info::CommandInfo;
use larder_engine::key_args::flags_of_call;
use larder_engine::row::{Flags, NOT_KEYS};
use larder_request::error_reply::ErrorReply;

/// A key and its key-spec flags.
#[derive(Debug, PartialEq, Eq)]
pub struct KeyArg<'a> {
    pub word: &'a [u8],
    pub flags: &'static [&'static str],
}

/// Finds the keys among the words of a complete command.
///
/// # Errors
///
/// If the command is unknown, has no keys, or has a wrong number of words or keys.
pub fn of<'a>(words: &[&'a [u8]]) -> Result<Vec<KeyArg<'a>>, ErrorReply> {
    let info = find(words).ok_or(ErrorReply::text("ERR Invalid command specified"))?;
    let mut specs = info.row.key_specs(info.depth);
    specs.retain(|spec| spec.flags != NOT_KEYS);
    if specs.is_empty() {
        return Err(ErrorReply::text("ERR The command has no key arguments"));
    }
    if !info.accepts_word_count(words.len()) {
        return Err(ErrorReply::text("ERR Invalid number of arguments specified for command"));
    }
    let are_counted_right = specs.iter().all(|spec| spec.has_valid_count(words.iter().copied()));
    let mut keys = Vec::new();
    for spec in specs {
        let flags = flags_of_call(info.row, spec.flags, words);
        keys.extend(spec.positions(words).into_iter().map(|at| KeyArg { word: words[at], flags }));
    }
    match keys.is_empty() || !are_counted_right {
        false => Ok(keys),
        true if info.row.flags.contains(Flags::NO_MANDATORY_KEYS) => Ok(Vec::new()),
        true => Err(ErrorReply::text("ERR Invalid arguments specified for command")),
    }
}

fn find(words: &[&[u8]]) -> Option<&'static CommandInfo> {
    let info = table::find(words.first()?)?;
    match words.get(1) {
        Some(sub) if !info.subcommands.is_empty() => info.subcommand(sub),
        _ => Some(info),
    }
}
