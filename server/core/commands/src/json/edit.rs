//! Edits of the arrays, strings, numbers and booleans in a document.

use super::encode::{BAD_FORMAT, NEEDS_RESP3, ReplyFormat, reply_number};
use super::*;
use larder_json::{Arithmetic, Format, Number};
use larder_operations::recording::Replicate;

/// A result for each match of a path. `None` where the match has the wrong type.
type MatchResults<T> = Vec<Option<T>>;

/// Edits the matches in a key that must exist.
fn edit_matches<T>(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    budget: &Budget<'_>,
    event: &'static str,
    change: impl Fn(&mut Document) -> Result<MatchResults<T>, Error>,
) -> Result<MatchResults<T>, ErrorReply> {
    edit_document(cx, key, budget, event, change, |results| results.iter().any(Option::is_some))?.ok_or(NO_KEY)
}

/// The result that a legacy path gets.
fn last_result<T>(results: MatchResults<T>) -> Option<T> {
    results.into_iter().flatten().next_back()
}

fn reply_all<T>(reply: &mut Reply, results: MatchResults<T>, write: impl Fn(&mut Reply, T)) {
    reply.array(results.len());
    for result in results {
        match result {
            Some(result) => write(reply, result),
            None => reply.null(),
        }
    }
}

/// `no_match` is the error for a legacy path without a result.
fn reply_lengths(cx: &mut Ctx<'_>, path: &Path<'_>, lengths: MatchResults<usize>, no_match: ErrorReply) -> Outcome {
    if path.is_legacy() {
        cx.reply.count(last_result(lengths).ok_or(no_match)?);
    } else {
        reply_all(cx.reply, lengths, Reply::count);
    }
    REPLIED
}

/// Parses the remaining words, which are to be added to the arrays at a path.
fn new_elements(cx: &Ctx<'_>, args: &mut Args<'_>) -> Result<Vec<Document>, ErrorReply> {
    let mut values = Vec::with_capacity(args.len());
    while !args.is_empty() {
        values.push(Document::parse(next_text(cx, args)?)?);
    }
    Ok(values)
}

pub(super) const ARRAPPEND: Command = Command {
    name: "JSON.ARRAPPEND",
    run: |cx, args| budgeted(cx, args, arrappend),
    summary: "Appends values to the arrays at a path. Returns their lengths.",
    args: &[EDITED_KEY, PATH, text("value").many()],
    ..GROWS
};

fn arrappend(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path) = (args.key()?, next_path(cx, args, budget)?);
    let values = new_elements(cx, args)?;
    let lengths =
        edit_matches(cx, key, budget, "json.arrappend", |document| document.append_to_arrays(&path, &values))?;
    reply_lengths(cx, &path, lengths, NO_ARRAY)
}

pub(super) const ARRINSERT: Command = Command {
    name: "JSON.ARRINSERT",
    run: |cx, args| budgeted(cx, args, arrinsert),
    summary: "Inserts values before an index of the arrays at a path. Returns their lengths.",
    args: &[EDITED_KEY, PATH, int("index"), text("value").many()],
    ..GROWS
};

fn arrinsert(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path, index) = (args.key()?, next_path(cx, args, budget)?, next_int(args)?);
    let values = new_elements(cx, args)?;
    let lengths =
        edit_matches(cx, key, budget, "json.arrinsert", |document| document.insert_into_arrays(&path, index, &values))?;
    reply_lengths(cx, &path, lengths, NO_ARRAY)
}

pub(super) const ARRTRIM: Command = Command {
    name: "JSON.ARRTRIM",
    run: |cx, args| budgeted(cx, args, arrtrim),
    summary: "Keeps only a range of the arrays at a path. Returns their lengths.",
    args: &[EDITED_KEY, PATH, int("start"), int("stop")],
    ..WRITES
};

fn arrtrim(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path) = (args.key()?, next_path(cx, args, budget)?);
    let (start, stop) = (next_int(args)?, next_int(args)?);
    let lengths = edit_matches(cx, key, budget, "json.arrtrim", |document| document.trim_arrays(&path, start, stop))?;
    reply_lengths(cx, &path, lengths, NO_ARRAY)
}

pub(super) const ARRPOP: Command = Command {
    name: "JSON.ARRPOP",
    run: |cx, args| budgeted(cx, args, arrpop),
    summary: "Removes and returns the last elements of the arrays at a path, or those at an index.",
    args: &[
        EDITED_KEY,
        text("format").after("FORMAT").optional(),
        block("position", &[PATH, int("index").optional()]).optional(),
    ],
    flags: WRITES.flags.union(Flags::POPS),
    ..WRITES
};

fn arrpop(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let key = args.key()?;
    let word_count = args.len();
    let format = parse_pop_format(cx, args)?;
    let has_format = args.len() < word_count;
    let path = optional_path(cx, args, budget)?;
    let index = args.int().unwrap_or(-1);
    if path.is_legacy() && format != ReplyFormat::Strings {
        return Err(ErrorReply::text("Legacy paths are supported only with FORMAT STRINGS"));
    }
    let pop = |document: &mut Document| document.pop_from_arrays(&path, index);
    let has_popped = |all: &MatchResults<Option<Document>>| all.iter().flatten().any(Option::is_some);
    let mut popped = edit_document(cx, key, budget, "json.arrpop", pop, has_popped)?.ok_or(NO_KEY)?;
    // Redis reads the stream as RESP2, where it refuses `FORMAT`.
    if has_format && has_popped(&popped) {
        cx.replicate(&[b"JSON.ARRPOP", key.bytes, path.text(), index.to_string().as_bytes()]);
    }
    if path.is_legacy() {
        popped = vec![Some(last_result(popped).ok_or(NO_ARRAY)?)];
    } else {
        cx.reply.array(popped.len());
    }
    for element in popped {
        match element.flatten() {
            Some(element) => format.reply(cx.reply, element.root(), &Format::default(), None)?,
            None => cx.reply.null(),
        }
    }
    REPLIED
}

fn parse_pop_format(cx: &Ctx<'_>, args: &mut Args<'_>) -> Result<ReplyFormat, ErrorReply> {
    // As the last word, `FORMAT` is a path.
    if args.len() < 2 || !args.take("FORMAT") {
        return Ok(ReplyFormat::Strings);
    }
    match ReplyFormat::parse(args.word()?)? {
        ReplyFormat::String => Err(BAD_FORMAT),
        // The stream of a primary has the words of a client that used RESP3.
        _ if cx.reply.protocol() != 3 && !cx.session.is_primary() => Err(NEEDS_RESP3),
        format => Ok(format),
    }
}

pub(super) const STRAPPEND: Command = Command {
    name: "JSON.STRAPPEND",
    run: |cx, args| budgeted(cx, args, strappend),
    summary: "Appends a JSON string to the strings at a path. Returns their lengths.",
    args: &[EDITED_KEY, PATH.optional(), text("value")],
    ..GROWS
};

fn strappend(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let key = args.key()?;
    let path = if args.len() > 1 { next_path(cx, args, budget)? } else { Path::root(budget) };
    let suffix = next_text(cx, args)?;
    let lengths =
        edit_matches(cx, key, budget, "json.strappend", |document| document.append_to_strings(&path, suffix))?;
    reply_lengths(cx, &path, lengths, ErrorReply::text("ERR Path does not exist or not a string"))
}

pub(super) const TOGGLE: Command = Command {
    name: "JSON.TOGGLE",
    run: |cx, args| budgeted(cx, args, toggle),
    summary: "Negates the booleans at a path. Returns the new values.",
    args: &[EDITED_KEY, PATH],
    ..GROWS
};

fn toggle(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path) = (args.key()?, next_path(cx, args, budget)?);
    let values = edit_matches(cx, key, budget, "json.toggle", |document| document.toggle(&path))?;
    if path.is_legacy() {
        let value = last_result(values).ok_or(ErrorReply::text("ERR Path does not exist or not a bool"))?;
        cx.reply.text(if value { "true" } else { "false" });
    } else {
        reply_all(cx.reply, values, |reply, value| reply.int(i64::from(value)));
    }
    REPLIED
}

pub(super) const CLEAR: Command = Command {
    name: "JSON.CLEAR",
    run: |cx, args| budgeted(cx, args, clear),
    summary: "Empties the arrays and objects at a path, and sets numbers to 0. Returns how many have changed.",
    args: &[EDITED_KEY, PATH.optional()],
    ..WRITES
};

fn clear(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path) = (args.key()?, optional_path(cx, args, budget)?);
    let cleared = edit_document(cx, key, budget, "json.clear", |document| document.clear(&path), |count| *count > 0)?;
    cx.reply.count(cleared.ok_or(NO_KEY)?);
    REPLIED
}

pub(super) const NUMINCRBY: Command = Command {
    name: "JSON.NUMINCRBY",
    run: |cx, args| {
        budgeted(cx, args, |cx, args, budget| calculate(cx, args, budget, Arithmetic::Add, "json.numincrby"))
    },
    summary: "Adds a number to those at a path. Returns the results.",
    args: &[EDITED_KEY, PATH, double("value")],
    operation: KeyOperation::Counter,
    ..WRITES
};

pub(super) const NUMMULTBY: Command = Command {
    name: "JSON.NUMMULTBY",
    run: |cx, args| {
        budgeted(cx, args, |cx, args, budget| calculate(cx, args, budget, Arithmetic::Multiply, "json.nummultby"))
    },
    summary: "Multiplies the numbers at a path. Returns the results.",
    ..NUMINCRBY
};

pub(super) const NUMPOWBY: Command = Command {
    name: "JSON.NUMPOWBY",
    run: |cx, args| {
        budgeted(cx, args, |cx, args, budget| calculate(cx, args, budget, Arithmetic::Power, "json.numpowby"))
    },
    summary: "Raises the numbers at a path to a power. Returns the results.",
    ..NUMINCRBY
};

fn calculate(
    cx: &mut Ctx<'_>,
    args: &mut Args<'_>,
    budget: &Budget<'_>,
    operation: Arithmetic,
    event: &'static str,
) -> Outcome {
    let (key, path, operand) = (args.key()?, next_path(cx, args, budget)?, next_text(cx, args)?);
    let results = edit_matches(cx, key, budget, event, |document| document.calculate(&path, operation, operand))?;
    if cx.reply.protocol() == 3 {
        reply_all(cx.reply, results, reply_number);
    } else if path.is_legacy() {
        let no_match = ErrorReply::text("ERR Path does not exist or does not contains a number");
        cx.reply.text(&last_result(results).ok_or(no_match)?.to_string());
    } else {
        let text_of = |result: &Option<Number>| result.as_ref().map_or_else(|| "null".to_owned(), Number::to_string);
        cx.reply.text(&format!("[{}]", results.iter().map(text_of).collect::<Vec<_>>().join(",")));
    }
    REPLIED
}
