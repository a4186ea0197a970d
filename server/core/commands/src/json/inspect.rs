//! Reads of types, lengths, names and positions. What a missing key or path gets differs from command to command, as in
//! Redis.

use super::encode::reply_bracketed;
use super::*;
use crate::help;

const KEY_AND_PATH: Command = Command { args: &[READ_KEY, PATH.optional()], ..READS };

const NO_PATH: ErrorReply = ErrorReply::text("ERR Path does not exist");
const NO_OBJECT: ErrorReply = ErrorReply::text("ERR Path does not exist or not an object");

fn expected(kind: &str) -> ErrorReply {
    ErrorReply::owned(format!("WRONGTYPE wrong type of path value - expected {kind}"))
}

/// Replies with the results for the matches of a path. `result_of` gives `None` for a match of the wrong type, which is
/// the error `mismatch` for a legacy path.
fn reply_matches<'a, T>(
    reply: &mut Reply,
    (root, path): (Value<'a>, &Path<'_>),
    result_of: impl Fn(Value<'a>) -> Result<Option<T>, Error>,
    write: impl Fn(&mut Reply, T),
    mismatch: impl FnOnce() -> ErrorReply,
) -> Result<(), ErrorReply> {
    if path.is_legacy() {
        write(reply, result_of(root.first(path)?.ok_or(NO_PATH)?)?.ok_or_else(mismatch)?);
        return Ok(());
    }
    let matches = root.select(path)?;
    reply.array(matches.len());
    let meter = path.meter(root);
    for value in matches {
        let start = reply.out.len();
        match result_of(value)? {
            _ if reply.is_cut() => break,
            Some(result) => write(reply, result),
            None => reply.null(),
        }
        meter.spend_on_reply(reply.out.len() - start)?;
    }
    Ok(())
}

/// Like [`reply_matches`], where values of all types have a result.
fn reply_any_matches<'a>(
    reply: &mut Reply,
    root: Value<'a>,
    path: &Path<'_>,
    write: impl Fn(&mut Reply, Value<'a>),
) -> Result<(), ErrorReply> {
    reply_matches(reply, (root, path), |value| Ok(Some(value)), write, || NO_PATH)
}

/// Replies nil for a legacy path. Other paths get the error.
fn nil_if_legacy(reply: &mut Reply, path: &Path<'_>, error: ErrorReply) -> Result<(), ErrorReply> {
    if !path.is_legacy() {
        return Err(error);
    }
    reply.null();
    Ok(())
}

/// Whether a legacy path is invalid or has no match.
fn is_legacy_miss(root: Value<'_>, path: &Path<'_>) -> bool {
    path.is_legacy() && root.first(path).map_or_else(|error| error.is_bad_path(), |first| first.is_none())
}

pub(super) const TYPE: Command = Command {
    name: "JSON.TYPE",
    run: |cx, args| budgeted(cx, args, type_of),
    summary: "Returns the types of the values at a path.",
    ..KEY_AND_PATH
};

fn type_of(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path) = (args.key()?, optional_path(cx, args, budget)?);
    read_document(cx, key, |reply, root| {
        let root = root.filter(|root| !is_legacy_miss(*root, &path));
        if root.is_some() {
            path.check()?;
        }
        if reply.protocol() == 3 {
            reply.array(1);
        }
        let Some(root) = root else {
            reply.null();
            return Ok(());
        };
        reply_any_matches(reply, root, &path, |reply, value| reply.text(value.type_name()))
    })
}

pub(super) const STRLEN: Command = Command {
    name: "JSON.STRLEN",
    run: |cx, args| budgeted(cx, args, strlen),
    summary: "Returns the lengths in bytes of the strings at a path.",
    ..KEY_AND_PATH
};

fn strlen(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path) = (args.key()?, optional_path(cx, args, budget)?);
    let len = |value: Value<'_>| if let View::String(bytes) = value.view() { Some(bytes.len()) } else { None };
    read_document(cx, key, |reply, root| match root {
        Some(root) => reply_matches(reply, (root, &path), |value| Ok(len(value)), Reply::count, || expected("string")),
        None => nil_if_legacy(reply, &path, NO_KEY),
    })
}

pub(super) const ARRLEN: Command = Command {
    name: "JSON.ARRLEN",
    run: |cx, args| budgeted(cx, args, arrlen),
    summary: "Returns the lengths of the arrays at a path.",
    ..KEY_AND_PATH
};

fn arrlen(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path) = (args.key()?, optional_path(cx, args, budget)?);
    let len = |value: Value<'_>| if let View::Array(array) = value.view() { Some(array.len()) } else { None };
    read_document(cx, key, |reply, root| match root {
        Some(root) => reply_matches(reply, (root, &path), |value| Ok(len(value)), Reply::count, || NO_ARRAY),
        None => nil_if_legacy(reply, &path, NO_KEY),
    })
}

pub(super) const ARRINDEX: Command = Command {
    name: "JSON.ARRINDEX",
    run: |cx, args| budgeted(cx, args, arrindex),
    summary: "Returns the first index of a value in the arrays at a path, or -1.",
    args: &[READ_KEY, PATH, text("value"), block("range", &[int("start"), int("stop").optional()]).optional()],
    ..READS
};

fn arrindex(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path, wanted) = (args.key()?, next_path(cx, args, budget)?, next_text(cx, args)?);
    let start = if args.is_empty() { 0 } else { next_int(args)? };
    let stop = if args.is_empty() { 0 } else { next_int(args)? };
    if !args.is_empty() {
        return Err(arity_error(cx));
    }
    let wanted = Document::parse_operand(wanted)?;
    read_document(cx, key, |reply, root| {
        let root = root.ok_or(NO_PATH)?;
        let meter = path.meter(root);
        let index = |value: Value<'_>| match value.view() {
            View::Array(array) => array.position(wanted.root(), start, stop, &meter).map(Some),
            _ => Ok(None),
        };
        let write = |reply: &mut Reply, found: Option<usize>| reply.int(found.map_or(-1, |at| at as i64));
        reply_matches(reply, (root, &path), index, write, || expected("array"))
    })
}

pub(super) const OBJLEN: Command = Command {
    name: "JSON.OBJLEN",
    run: |cx, args| budgeted(cx, args, objlen),
    summary: "Returns the numbers of members of the objects at a path.",
    ..KEY_AND_PATH
};

fn objlen(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path) = (args.key()?, optional_path(cx, args, budget)?);
    let len = |value: Value<'_>| object_of(value).map(larder_json::Object::len);
    read_document(cx, key, |reply, root| match root.filter(|root| !is_legacy_miss(*root, &path)) {
        Some(root) => reply_matches(reply, (root, &path), |value| Ok(len(value)), Reply::count, || expected("object")),
        None => nil_if_legacy(reply, &path, NO_OBJECT),
    })
}

pub(super) const OBJKEYS: Command = Command {
    name: "JSON.OBJKEYS",
    run: |cx, args| budgeted(cx, args, objkeys),
    summary: "Returns the names in the objects at a path.",
    ..KEY_AND_PATH
};

fn objkeys(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path) = (args.key()?, optional_path(cx, args, budget)?);
    read_document(cx, key, |reply, root| match root.filter(|root| !is_legacy_miss(*root, &path)) {
        Some(root) => reply_matches(reply, (root, &path), |value| Ok(object_of(value)), reply_names, || NO_OBJECT),
        None => nil_if_legacy(reply, &path, NO_KEY),
    })
}

fn object_of(value: Value<'_>) -> Option<larder_json::Object<'_>> {
    if let View::Object(object) = value.view() { Some(object) } else { None }
}

fn reply_names(reply: &mut Reply, object: larder_json::Object<'_>) {
    reply.array(object.len());
    object.iter().for_each(|(name, _)| reply.bulk(name));
}

pub(super) const RESP: Command = Command {
    name: "JSON.RESP",
    run: |cx, args| budgeted(cx, args, resp),
    summary: "Returns the values at a path as nested arrays.",
    ..KEY_AND_PATH
};

fn resp(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path) = (args.key()?, optional_path(cx, args, budget)?);
    read_document(cx, key, |reply, root| {
        let Some(root) = root else {
            reply.null();
            return Ok(());
        };
        reply_any_matches(reply, root, &path, reply_bracketed)
    })
}

pub(super) const DEBUG: Command = Command {
    name: "JSON.DEBUG",
    summary: "Inspects JSON documents.",
    complexity: "Depends on subcommand.",
    flags: Flags::empty(),
    subcommands: &[
        Command { group: CommandGroup::Json, since: READS.since, ..help::HELP },
        Command {
            name: "MEMORY",
            run: |cx, args| budgeted(cx, args, memory),
            summary: "Returns the bytes of memory that the values at a path take.",
            ..KEY_AND_PATH
        },
    ],
    ..READS
};

fn memory(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path) = (args.key()?, optional_path(cx, args, budget)?);
    read_document(cx, key, |reply, root| {
        match root {
            Some(root) => reply_any_matches(reply, root, &path, |reply, value| reply.count(value.encoded_bytes()))?,
            None if path.is_legacy() => reply.int(0),
            None => reply.array(0),
        }
        Ok(())
    })
}
