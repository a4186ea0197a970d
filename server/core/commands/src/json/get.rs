//! `JSON.GET` and `JSON.MGET`, to which rules and loads apply as to `GET` and `MGET`.

use super::encode::{BAD_FORMAT, NEEDS_RESP3, ReplyFormat, reply_text};
use super::*;
use crate::cache::{self, ValueView};
use crate::string;
use larder_engine::cache::Rules;
use larder_engine::row::{FanOut, ReplyMerge};
use larder_json::Format;
use larder_store::CacheEntry;
use std::cell::OnceCell;

/// The parts of a value that a read asks for.
struct PathView<'a> {
    rules: &'a Rules,
    paths: &'a [Path<'a>],
    layout: Format<'a>,
    format: ReplyFormat,
    budget: &'a Budget<'a>,
    /// Whether this is `JSON.MGET`, which has nil for a key without a value at the path.
    has_many_keys: bool,
    /// Why the command fails.
    error: OnceCell<ErrorReply>,
}

impl PathView<'_> {
    fn reply_document(&self, reply: &mut Reply, root: Value<'_>) -> Result<(), Error> {
        if self.format == ReplyFormat::String {
            return reply_text(reply, |out, bytes_max| self.layout.write_paths(root, self.paths, out, bytes_max));
        }
        reply.array(self.paths.len());
        for path in self.paths {
            let is_skipped = reply.is_cut() || path.check().is_err_and(|error| error.is_bad_path());
            let matches = if is_skipped { Vec::new() } else { root.select(path)? };
            let meter = Some(path.meter(root));
            reply.array(matches.len());
            matches.into_iter().try_for_each(|value| self.format.reply(reply, value, &self.layout, meter))?;
        }
        Ok(())
    }

    /// `name` tells the row from the others of the command.
    fn reply_row(&self, reply: &mut Reply, name: &[u8], row: &[u8]) -> Result<(), Error> {
        if self.has_many_keys {
            self.budget.open(name);
        }
        self.budget.spend_on_parsing(row)?;
        match Document::parse(row) {
            Ok(document) => self.reply_document(reply, document.root())?,
            Err(_) if self.has_many_keys => reply.null(),
            Err(_) => self.fail(WRONG_TYPE),
        }
        Ok(())
    }

    fn is_over(&self, reply: &Reply) -> bool {
        reply.is_cut() || self.error.get().is_some()
    }

    fn fail(&self, error: ErrorReply) {
        self.error.get_or_init(|| error);
    }

    fn finish(&self, reply: &mut Reply, result: Result<(), Error>) {
        match result {
            Ok(()) => {}
            Err(error) if self.has_many_keys && error.is_bad_path() => reply.null(),
            Err(error) => self.fail(error.into()),
        }
    }
}

impl ValueView for PathView<'_> {
    fn accepts(&self, entry: CacheEntry<'_>) -> bool {
        match entry.object() {
            Some(_) => entry.collection::<Json>().is_ok(),
            None => self.rules.has_any() && self.rules.with_rule(entry.key(), |_| ()).is_some(),
        }
    }

    fn reply_entry(&self, reply: &mut Reply, entry: CacheEntry<'_>) {
        let result = match entry.collection::<Json>() {
            _ if self.is_over(reply) => Ok(()),
            Ok(json) => {
                match self.paths {
                    [path] if self.has_many_keys && !path.is_root() => self.budget.open(entry.key()),
                    // As for `MGET`, the limit of the reply bounds how often a whole value is repeated.
                    _ => self.budget.next_document(),
                }
                self.reply_document(reply, json.root())
            }
            Err(_) => {
                let mut buffer = string::ValueBuffer::default();
                let row = string::value_bytes(entry.value(), &mut buffer);
                // Nil would tell the client to load the key, so a negative entry is the reply for any path.
                if self.rules.with_rule(entry.key(), |rule| rule.policy.is_marker(row)) == Some(true) {
                    return reply.bulk(row);
                }
                self.reply_row(reply, entry.key(), row)
            }
        };
        self.finish(reply, result);
    }

    fn reply_loaded(&self, reply: &mut Reply, bytes: &[u8]) {
        let result = if self.is_over(reply) {
            Ok(())
        } else {
            self.reply_row(reply, &bytes.as_ptr().addr().to_ne_bytes(), bytes)
        };
        self.finish(reply, result);
    }
}

pub(super) const GET: Command = Command {
    name: "JSON.GET",
    run: |cx, args| budgeted(cx, args, get),
    summary: "Returns the values at one or more paths as JSON text.",
    args: &[
        READ_KEY,
        text("indent").after("INDENT").optional(),
        text("newline").after("NEWLINE").optional(),
        text("space").after("SPACE").optional(),
        text("format").after("FORMAT").optional(),
        PATH.optional().many(),
    ],
    flags: Flags::READONLY.union(Flags::TAKES_LEASE).union(Flags::READS_THROUGH),
    ..READS
};

fn get(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, engine) = (args.key()?, cx.engine);
    let (paths, layout, format) = parse_get_options(cx, args, budget)?;
    let view = PathView {
        rules: &engine.rules,
        paths: &paths,
        layout,
        format,
        budget,
        has_many_keys: false,
        error: OnceCell::new(),
    };
    if !engine.rules.has_any() {
        return read_document(cx, key, |reply, root| match root {
            Some(root) => view.reply_document(reply, root).map_err(ErrorReply::from),
            None => {
                reply.null();
                Ok(())
            }
        });
    }
    match cache::get_view(cx, key, &view) {
        Err(ErrorReply::WrongType) => Err(WRONG_TYPE),
        outcome => view.error.into_inner().map_or(outcome, Err),
    }
}

fn parse_get_options<'a, 'w: 'a>(
    cx: &Ctx<'_>,
    args: &mut Args<'w>,
    budget: &'a Budget<'a>,
) -> Result<(Vec<Path<'a>>, Format<'a>, ReplyFormat), ErrorReply> {
    let is_resp3 = cx.reply.protocol() == 3;
    let (mut paths, mut layout, mut format) = (Vec::with_capacity(1), Format::default(), ReplyFormat::String);
    while !args.is_empty() {
        if args.take("INDENT") {
            layout.indent = next_text(cx, args)?;
        } else if args.take("NEWLINE") {
            layout.newline = next_text(cx, args)?;
        } else if args.take("SPACE") {
            layout.space = next_text(cx, args)?;
        } else if args.take("FORMAT") {
            // In RESP2, Redis ignores the option if it follows a path.
            if !is_resp3 && paths.is_empty() {
                return Err(NEEDS_RESP3);
            }
            match ReplyFormat::parse(next_text(cx, args)?)? {
                ReplyFormat::Strings => return Err(BAD_FORMAT),
                chosen if is_resp3 => format = chosen,
                _ => {}
            }
        } else if !args.take("NOESCAPE") {
            // Redis reads no further than to a word that is not UTF-8.
            let Ok(path) = next_path(cx, args, budget) else { break };
            paths.push(path);
        }
    }
    if paths.is_empty() {
        paths.push(Path::root(budget));
    }
    Ok((paths, layout, format))
}

pub(super) const MGET: Command = Command {
    name: "JSON.MGET",
    run: |cx, args| budgeted(cx, args, mget),
    summary: "Returns the values at a path of several keys as JSON text, with null for missing ones.",
    complexity: "O(N) for N bytes of the documents",
    args: &[READ_KEY.many(), PATH],
    flags: Flags::READONLY.union(Flags::READS_THROUGH),
    // It has no tip, since clients would take the path for a key when they split the command.
    fan_out: Some(FanOut::Keys(ReplyMerge::Elements)),
    ..READS
};

fn mget(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let keys = (1..args.len()).map(|_| args.key()).collect::<Result<Vec<_>, _>>()?;
    let (paths, engine) = ([next_path(cx, args, budget)?], cx.engine);
    let view = PathView {
        rules: &engine.rules,
        paths: &paths,
        layout: Format::default(),
        format: ReplyFormat::String,
        budget,
        has_many_keys: true,
        error: OnceCell::new(),
    };
    let outcome = cache::get_many(cx, &keys, &view, |cx, key| match cx.store.get(key) {
        Some(entry) if view.accepts(entry) => {
            let meta = entry.cache_meta();
            view.reply_entry(cx.reply, entry);
            cache::count_read(cx, key, meta);
        }
        Some(_) => cx.reply.null(),
        None => cache::reply_without_lease(cx, key, &view),
    });
    view.error.into_inner().map_or(outcome, Err)
}
