//! Prepares the flags of settings for `clap`.
//!
//! Every setting is a flag under each of its names. Command lines of redis-server work, too: a flag may take several
//! arguments (`--save 900 1`, `--bind A B`, `--save ""`), its name may be in upper case, and the first argument may be
//! a configuration file.

use super::kind::SettingKind;
use super::raw::{ConfigError, ParsedSource};
use super::table::{self, SettingId};
use super::{connect_flags, no_effect, quoting};
use clap::Command;
use std::ffi::{OsStr, OsString};
use std::iter::Peekable;
use std::path::Path;

/// The flags of the program itself that are not settings.
const OWN_FLAGS: &[&str] = &["help", "version"];

/// Turns the flag of each setting into one argument `--name=value`, where the value contains all arguments of the flag.
/// Removes flags that are not settings, and reports them.
pub(crate) fn join_flag_args(program: &Command, args: Vec<OsString>, parsed: &mut ParsedSource) -> Vec<OsString> {
    let has_command = args.iter().skip(1).any(|word| program.find_subcommand(word).is_some());
    let mut args = args.into_iter().peekable();
    let mut out: Vec<OsString> = args.next().into_iter().collect();
    args.next_if(is_redis_server);
    while let Some(arg) = args.next() {
        let Some(flag) = arg.to_str().and_then(|arg| arg.strip_prefix("--")).filter(|flag| !flag.is_empty()) else {
            out.push(arg);
            continue;
        };
        // As in Redis, `"--port 7000"` is a flag and its value in one argument.
        let end = flag.find(|letter: char| letter == '=' || letter.is_ascii_whitespace()).unwrap_or(flag.len());
        let (name, rest) = flag.split_at(end);
        let commands: Vec<&Command> = out.iter().skip(1).filter_map(|word| program.find_subcommand(word)).collect();
        let is_of_command = |name: &str| commands.iter().any(|command| has_flag(command, name));
        let is_password = name == connect_flags::PASSWORD && is_of_command(name);
        let id = table::find(if is_password { "requirepass" } else { name });
        if is_of_command(name) && !is_password {
            out.push(arg);
        } else if let (Some(id), Some(value)) = (id, rest.strip_prefix('=')) {
            out.push(flag_of(id, value.as_ref()));
        } else if let Some(id) = id {
            match values_after(id, rest, &mut args, &is_of_command).and_then(|values| value_of(id, values)) {
                Ok(value) => out.push(flag_of(id, &value)),
                Err(error) => parsed.errors.push(error),
            }
        } else if OWN_FLAGS.contains(&name) || has_command && has_flag(program, name) {
            out.push(arg);
        } else {
            while args.next_if(is_value).is_some() {}
            match no_effect::notice_of_other_server(name) {
                Some(notice) => parsed.notices.push(format!("--{name}: {notice}")),
                None => parsed.errors.push(unknown(name)),
            }
        }
    }
    out
}

/// Whether a command, or any command below it, has a flag.
fn has_flag(command: &Command, name: &str) -> bool {
    command.get_arguments().any(|arg| arg.get_long() == Some(name))
        || command.get_subcommands().any(|inner| has_flag(inner, name))
}

/// Whether an argument is the name of another server's program. Container settings repeat it in front of the flags.
pub(crate) fn is_redis_server(arg: &OsString) -> bool {
    let name = Path::new(arg).file_name().and_then(OsStr::to_str);
    name.is_some_and(|name| ["redis-server", "valkey-server", "keydb-server"].contains(&name))
}

/// Takes the values of a flag: those in the same argument, and then the following arguments.
fn values_after(
    id: SettingId,
    same_arg: &str,
    args: &mut Peekable<impl Iterator<Item = OsString>>,
    is_of_command: &dyn Fn(&str) -> bool,
) -> Result<Vec<OsString>, ConfigError> {
    let kind = &id.row().kind;
    let error = |problem: &str| ConfigError::new(format_args!("--{}", id.row().name), problem);
    let words = quoting::split(same_arg).map_err(|problem| error(&problem.to_string()))?;
    let mut values: Vec<OsString> = words.into_iter().map(OsString::from).collect();
    if kind.takes_many_args() {
        values.extend(std::iter::from_fn(|| args.next_if(is_value)));
    } else if values.is_empty() {
        // A password may start with dashes.
        let is_text = matches!(kind, SettingKind::Text { .. });
        values.extend(args.next_if(|arg| is_value(arg) || is_text && !is_known_flag(arg, is_of_command)));
    } else if values.len() > 1 {
        let hint = Some(format!("allowed: {}", id.row().kind.allowed()));
        return Err(ConfigError { hint, ..error("wrong number of arguments") });
    }
    if values.is_empty() && matches!(kind, SettingKind::SavePoints) {
        // As in Redis, `--save` without a value disables snapshots. Scripts write that for an empty list.
        values.push(OsString::new());
    }
    Ok(values)
}

fn is_value(arg: &OsString) -> bool {
    !arg.as_encoded_bytes().starts_with(b"--")
}

fn is_known_flag(arg: &OsString, is_of_command: &dyn Fn(&str) -> bool) -> bool {
    let flag = arg.to_str().and_then(|arg| arg.strip_prefix("--"));
    let name = flag.and_then(|flag| flag.split(['=', ' ']).next());
    name.is_none_or(|name| table::find(name).is_some() || OWN_FLAGS.contains(&name) || is_of_command(name))
}

fn flag_of(id: SettingId, value: &OsStr) -> OsString {
    let mut arg = OsString::from(format!("--{}=", id.row().name));
    arg.push(value);
    arg
}

/// Joins the arguments of a flag to one value. A single argument is taken as a whole line, so that `--save "900 1"`
/// works. Several arguments are quoted if needed.
fn value_of(id: SettingId, values: Vec<OsString>) -> Result<OsString, ConfigError> {
    let location = format!("--{}", id.row().name);
    match values.as_slice() {
        [] => {
            let hint = Some(format!("allowed: {}", id.row().kind.allowed()));
            Err(ConfigError { hint, ..ConfigError::new(location, "a value is missing") })
        }
        [value] => Ok(value.clone()),
        values => {
            let quoted = values.iter().map(|value| value.to_str().map(quoting::quote));
            let quoted: Option<Vec<String>> = quoted.collect();
            Ok(quoted.ok_or_else(|| ConfigError::new(location, "its value is not UTF-8"))?.join(" ").into())
        }
    }
}

fn unknown(name: &str) -> ConfigError {
    let location = format!("--{name}");
    match no_effect::DIRECTIVES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
        Some((_, why)) => ConfigError::new(location, *why),
        None => ConfigError::unknown_setting(location, name, "--"),
    }
}
