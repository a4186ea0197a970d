//! The keys among the words of a call, with their key-spec flags.

use super::command_info::CommandInfo;
use super::row::{Command, KeySpecFlags, NOT_KEYS};

/// The position and the key-spec flags of each key that a call may access.
///
/// There may be more of them than the call accesses: a value may look like the token in front of a key.
pub fn key_args(info: &CommandInfo, words: &[&[u8]]) -> Vec<(usize, &'static [&'static str])> {
    let mut keys = Vec::new();
    for spec in info.row.key_specs(info.depth).iter().filter(|spec| spec.flags != NOT_KEYS) {
        let flags = flags_of_call(info.row, spec.flags, words);
        keys.extend(spec.possible_positions(words).into_iter().map(|at| (at, flags)));
    }
    keys
}

/// The flags for a particular call, given those of the key specification.
pub fn flags_of_call(row: &Command, general: &'static [&'static str], words: &[&[u8]]) -> &'static [&'static str] {
    let options = || words.get(row.arity(1).unsigned_abs() as usize..).unwrap_or_default();
    match row.spec_flags {
        KeySpecFlags::ByOptions { matches, without, .. } if !matches(options()) => without,
        _ => general,
    }
}

/// Whether one of the tokens is among the options.
pub fn has_token(options: &[&[u8]], tokens: &[&str]) -> bool {
    let is_token = |word: &[u8]| tokens.iter().any(|token| word.eq_ignore_ascii_case(token.as_bytes()));
    options.iter().any(|word| is_token(word))
}

#[cfg(test)]
mod tests {
    use super::flags_of_call;
    use crate::row::{COMMAND, Command, KeyAccess, KeySpecFlags, key, text, token};

    #[test]
    fn flags_may_depend_on_a_token() {
        const SET: Command = Command {
            args: &[key("key", KeyAccess::Update), text("value"), token("get", "GET").optional()],
            spec_flags: KeySpecFlags::ByOptions {
                matches: |options| super::has_token(options, &["GET"]),
                with: &["RW", "access", "update"],
                without: &["OW", "update"],
            },
            ..COMMAND
        };
        let general = SET.key_specs(1)[0].flags;
        let shown = |words: &[&[u8]]| flags_of_call(&SET, general, words).join(" ");
        assert_eq!(shown(&[b"set", b"k", b"v"]), "OW update");
        assert_eq!(shown(&[b"set", b"k", b"get"]), "OW update", "a value is not an option");
        assert_eq!(shown(&[b"set", b"k", b"v", b"get"]), "RW access update");
    }
}
