//! JSON documents, with the commands and replies of RedisJSON 8.4. The crate `larder-json` has documents and paths.
//!
//! A path that starts with `$` gets an array with a result for each match, and nil where the match has the wrong type.
//! Any other path is a **legacy path**: it gets one result, or an error.
//!
//! Under a rule, a string with JSON text is a **cached row**. `JSON.GET` and `JSON.MGET` parse it for each read, so the
//! key stays a string for `GET`. `JSON.SET` and `JSON.DEL` can replace or delete it as a whole.

mod edit;
mod encode;
mod get;
mod inspect;
mod limits;
mod set;
#[cfg(test)]
mod tests;

use super::*;
use larder_engine::command_info::CommandInfo;
use larder_json::{Budget, Document, Error, Path, Value, View};
use larder_operations::key_events::EmitEvents;
use larder_request::words::RequestWords;
use larder_store::Key;
use larder_types::json::Json;
use limits::{budgeted, with_room};

pub const COMMANDS: &[Command] = &[
    edit::ARRAPPEND,
    inspect::ARRINDEX,
    edit::ARRINSERT,
    inspect::ARRLEN,
    edit::ARRPOP,
    edit::ARRTRIM,
    edit::CLEAR,
    inspect::DEBUG,
    set::DEL,
    set::FORGET,
    get::GET,
    set::MERGE,
    get::MGET,
    set::MSET,
    edit::NUMINCRBY,
    edit::NUMMULTBY,
    edit::NUMPOWBY,
    inspect::OBJKEYS,
    inspect::OBJLEN,
    set::PARSE,
    inspect::RESP,
    set::SET,
    edit::STRAPPEND,
    inspect::STRLEN,
    edit::TOGGLE,
    inspect::TYPE,
];

/// Redis has included the module since 8.0.
const READS: Command = Command {
    group: CommandGroup::Json,
    since: "8.0.0",
    complexity: "O(N) for N bytes of the document",
    flags: Flags::READONLY,
    ignores_extra_args: true,
    ..COMMAND
};
const WRITES: Command = Command { flags: Flags::WRITE, ..READS };
const GROWS: Command = Command { flags: Flags::WRITE.union(Flags::DENYOOM), ..READS };

const READ_KEY: Arg = key("key", KeyAccess::Read);
const EDITED_KEY: Arg = key("key", KeyAccess::Update);
const PATH: Arg = text("path");

const WRONG_TYPE: ErrorReply = ErrorReply::text("Existing key has wrong Redis type");
const NO_KEY: ErrorReply = ErrorReply::text("ERR could not perform this operation on a key that doesn't exist");
const NO_ARRAY: ErrorReply = ErrorReply::text("ERR Path does not exist or not an array");

fn arity_error(cx: &Ctx<'_>) -> ErrorReply {
    ErrorReply::Arity(cx.info.name.as_str().into())
}

/// The next word, which must be UTF-8.
fn next_text<'a>(cx: &Ctx<'_>, args: &mut Args<'a>) -> Result<&'a [u8], ErrorReply> {
    let word = args.word().map_err(|_| arity_error(cx))?;
    str::from_utf8(word).map(str::as_bytes).map_err(|_| ErrorReply::text("Couldn't parse as UTF-8 string"))
}

/// Checks the values of a write that several nodes are to run a part of, so that a malformed one stops all parts.
///
/// # Errors
///
/// That of the first malformed value.
pub fn check_before_split(info: &CommandInfo, words: RequestWords<'_>) -> Result<(), ErrorReply> {
    if info.row.group == CommandGroup::Json && info.is_write() {
        let step = info.lock_keys.step;
        words.iter().skip(step).step_by(step).try_for_each(|text| Document::parse(text).map(drop))?;
    }
    Ok(())
}

fn next_path<'a, 'w: 'a>(cx: &Ctx<'_>, args: &mut Args<'w>, budget: &'a Budget<'a>) -> Result<Path<'a>, ErrorReply> {
    Ok(Path::new(next_text(cx, args)?, budget))
}

/// The next word as a path, or the root if there is none.
fn optional_path<'a, 'w: 'a>(
    cx: &Ctx<'_>,
    args: &mut Args<'w>,
    budget: &'a Budget<'a>,
) -> Result<Path<'a>, ErrorReply> {
    if args.is_empty() { Ok(Path::root(budget)) } else { next_path(cx, args, budget) }
}

fn next_int(args: &mut Args<'_>) -> Result<i64, ErrorReply> {
    args.int().map_err(|_| ErrorReply::text("Couldn't parse as integer"))
}

/// Passes the document of a key to `reply`, or `None` for a missing key. Counts a hit or a miss.
fn read_document(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    reply: impl FnOnce(&mut Reply, Option<Value<'_>>) -> Result<(), ErrorReply>,
) -> Outcome {
    match cx.store.read::<Json>(key).map_err(|_| WRONG_TYPE)? {
        Some(json) => reply(cx.reply, Some(json.root()))?,
        None => {
            cx.event_miss(key);
            reply(cx.reply, None)?;
        }
    }
    REPLIED
}

/// Edits the document of a key, and publishes `event` if the result says that it has changed. `None` for a missing key.
fn edit_document<T>(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    budget: &Budget<'_>,
    event: &'static str,
    change: impl Fn(&mut Document) -> Result<T, Error>,
    has_changed: impl Fn(&T) -> bool,
) -> Result<Option<T>, ErrorReply> {
    let held = cx.store.peek_collection::<Json>(key).map_err(|_| WRONG_TYPE)?.map_or(0, |json| json.as_bytes().len());
    with_room(cx, key, held, budget, |cx| {
        let Ok(Some(mut opened)) = cx.store.open::<Json>(key) else { return Ok(None) };
        let document: &mut Document = &mut opened;
        let result = change(document);
        let is_changed = result.as_ref().is_ok_and(&has_changed);
        if !is_changed {
            opened.unchanged();
        }
        drop(opened);
        cx.event_if(is_changed, EventClass::Module, event, key.bytes);
        result.map(Some)
    })
}
