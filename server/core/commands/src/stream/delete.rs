//! `XDEL`, `XDELEX` and `XACKDEL`: delete entries by ID.

use super::trim::parse_references;
use super::*;
use larder_types::stream::{DeleteOutcome, Deletions, ReferencePolicy};

pub const XDEL: Command = Command {
    name: "XDEL",
    run: xdel,
    summary: "Deletes entries of a stream. They remain pending in consumer groups.",
    complexity: "O(1) for each entry",
    args: &[key("key", KeyAccess::Update), text("id").many()],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "delete"]),
    ..STREAM
};

fn xdel(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let Some(mut stream) = cx.store.open::<Stream>(key)? else {
        cx.reply.count(0);
        return REPLIED;
    };
    check_ids(args)?;
    let log = stream.log_mut();
    let mut deleted = 0;
    for word in args.rest() {
        deleted += usize::from(log.delete(parse_id(word)?));
    }
    if deleted == 0 {
        stream.unchanged();
    }
    drop(stream);
    cx.event_if(deleted > 0, EventClass::Stream, "xdel", key.bytes);
    cx.reply.count(deleted);
    REPLIED
}

/// A counted list of IDs.
pub const IDS: Arg = block("ids", &[int("numids"), text("id").many()]).after("IDS");

pub const XDELEX: Command = Command {
    name: "XDELEX",
    run: xdelex,
    summary: "Deletes entries of a stream, and returns for each -1 if it is missing, 1 if it is deleted, or 2 if a \
              consumer group still needs it.",
    complexity: "O(G) for each entry and G groups",
    since: "8.2.0",
    args: &[key("key", KeyAccess::Update), trim::REFERENCES, IDS],
    ..XDEL
};

fn xdelex(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let is_there = cx.store.peek_collection::<Stream>(key)?.is_some();
    let options = DeleteArgs::parse(args)?;
    if !is_there {
        return reply_missing(cx, &options);
    }
    delete_entries(cx, key, &options, |stream, id, references, deletions| {
        stream.delete_entry(id, references, deletions)
    })
}

pub const XACKDEL: Command = Command {
    name: "XACKDEL",
    run: xackdel,
    summary: "Acknowledges entries for a group and deletes them. Returns for each -1 if it is not pending, 1 if it is \
              deleted, or 2 if another group still needs it.",
    args: &[key("key", KeyAccess::Update), text("group"), trim::REFERENCES, IDS],
    spec_flags: KeySpecFlags::Flags(&["RW", "update", "delete"]),
    ..XDELEX
};

fn xackdel(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, group) = (args.key()?, args.word()?);
    let is_there = cx.store.peek_collection::<Stream>(key)?.is_some_and(|stream| stream.group(group).is_some());
    let options = DeleteArgs::parse(args)?;
    if !is_there {
        return reply_missing(cx, &options);
    }
    delete_entries(cx, key, &options, |stream, id, references, deletions| {
        if !stream.group_mut(group).is_some_and(|mut group| group.acknowledge(id)) {
            return DeleteOutcome::Missing;
        }
        deletions.released.entry(group.into()).or_default().push(id);
        match stream.delete_entry(id, references, deletions) {
            DeleteOutcome::Referenced => DeleteOutcome::Referenced,
            // An entry that was deleted before counts as deleted.
            DeleteOutcome::Deleted | DeleteOutcome::Missing => DeleteOutcome::Deleted,
        }
    })
}

/// The options of `XDELEX` and `XACKDEL`, in any order.
struct DeleteArgs<'a> {
    references: ReferencePolicy,
    /// IDs that are not parsed yet.
    ids: Vec<&'a [u8]>,
}

impl<'a> DeleteArgs<'a> {
    fn parse(args: &mut Args<'a>) -> Result<DeleteArgs<'a>, ErrorReply> {
        let (mut references, mut ids) = (None, Vec::new());
        while !args.is_empty() {
            if parse_references(args, &mut references) {
                continue;
            }
            if args.len() < 2 || !args.take("IDS") {
                return Err(ErrorReply::Syntax);
            }
            let count = args.int().ok().and_then(|count| usize::try_from(count).ok()).filter(|count| *count > 0);
            let count = count.ok_or(ErrorReply::text("ERR Number of IDs must be a positive integer"))?;
            if count > args.len() {
                return Err(ErrorReply::text("ERR The `numids` parameter must match the number of arguments"));
            }
            ids = (0..count).map(|_| args.word()).collect::<Result<_, _>>()?;
        }
        if ids.is_empty() {
            return Err(ErrorReply::Syntax);
        }
        Ok(DeleteArgs { references: references.unwrap_or_default(), ids })
    }
}

fn reply_missing(cx: &mut Ctx<'_>, options: &DeleteArgs<'_>) -> Outcome {
    cx.reply.array(options.ids.len());
    options.ids.iter().for_each(|_| cx.reply.int(-1));
    REPLIED
}

/// Runs `delete` for each ID, and replies with the results.
fn delete_entries(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    options: &DeleteArgs<'_>,
    mut delete: impl FnMut(&mut Stream, StreamId, ReferencePolicy, &mut Deletions) -> DeleteOutcome,
) -> Outcome {
    let ids = options.ids.iter().map(|word| parse_id(word)).collect::<Result<Vec<StreamId>, ErrorReply>>()?;
    let mut deletions = Deletions::default();
    cx.reply.array(ids.len());
    if let Some(mut stream) = cx.store.open::<Stream>(key)? {
        for id in ids {
            cx.reply.int(match delete(&mut stream, id, options.references, &mut deletions) {
                DeleteOutcome::Missing => -1,
                DeleteOutcome::Deleted => 1,
                DeleteOutcome::Referenced => 2,
            });
        }
        if deletions.entries.is_empty() {
            stream.unchanged();
        }
    }
    cx.event_if(!deletions.entries.is_empty(), EventClass::Stream, "xdel", key.bytes);
    replicate_deletions(cx, key, &deletions);
    REPLIED
}

/// Replicates what was deleted and acknowledged with commands that all replicas know.
pub fn replicate_deletions(cx: &Ctx<'_>, key: Key<'_>, deletions: &Deletions) {
    /// The most IDs of one replicated command.
    const IDS_MAX: usize = 1000;
    if !cx.is_recorded() {
        return;
    }
    let send = |head: &[&[u8]], ids: &[StreamId]| {
        for ids in ids.chunks(IDS_MAX) {
            let ids: Vec<_> = ids.iter().map(|id| id.text()).collect();
            let words = head.iter().copied().chain(ids.iter().map(|id| id.as_bytes()));
            cx.replicate(&words.collect::<Vec<&[u8]>>());
        }
    };
    send(&[b"XDEL", key.bytes], &deletions.entries);
    deletions.released.iter().for_each(|(group, ids)| send(&[b"XACK", key.bytes, group], ids));
}
