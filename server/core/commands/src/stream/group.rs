//! Consumer groups: `XGROUP` with its subcommands, and `XACK`.

use super::*;
use crate::help::HELP;
use larder_types::object::CollectionType;

pub const XGROUP: Command = Command {
    name: "XGROUP",
    summary: "Manages consumer groups.",
    complexity: "Depends on subcommand.",
    subcommands: &[
        CREATE,
        CREATECONSUMER,
        DELCONSUMER,
        DESTROY,
        Command { group: CommandGroup::Stream, ..HELP },
        SETID,
    ],
    ..STREAM
};

const ID: Arg = one_of("id-selector", &[text("id"), token("new-id", "$")]);
const ENTRIES_READ: Arg = int("entriesread").shown_as("entries-read").after("ENTRIESREAD").optional().since("7.0.0");

const KEY: Arg = key("key", KeyAccess::Update);

const CREATE: Command = Command {
    name: "CREATE",
    run: create,
    summary: "Creates a consumer group.",
    args: &[KEY, text("group"), ID, token("mkstream", "MKSTREAM").optional(), ENTRIES_READ],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    spec_flags: KeySpecFlags::Flags(&["RW", "insert"]),
    ..STREAM
};

fn create(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, name, from) = (args.key()?, args.word()?, args.word()?);
    let options = XgroupOptions::parse(args, true)?;
    let entries_read;
    if let Some(mut stream) = cx.store.open::<Stream>(key)? {
        let made = create_in(&mut stream, args, name, from, &options);
        stream.unchanged();
        entries_read = made?;
    } else if options.makes_stream {
        let mut stream = Stream::with_limits(cx.engine.limits.of_producers());
        entries_read = create_in(&mut stream, args, name, from, &options)?;
        cx.store.put_object(key, stream.into_object(), None);
    } else {
        return Err(key_missing());
    }
    cx.event(EventClass::Stream, "xgroup-create", key.bytes);
    cx.store.count_change(key);
    options.replicate(cx, entries_read);
    cx.reply.ok();
    REPLIED
}

/// Creates a group, and returns the number of entries that it has read.
fn create_in(
    stream: &mut Stream,
    args: &Args<'_>,
    name: &[u8],
    from: &[u8],
    options: &XgroupOptions,
) -> Result<Option<u64>, ErrorReply> {
    check_word_count(args, &[5, 6, 7, 8])?;
    let last = if until_nul(from) == b"$" { stream.log().counters().last_id } else { parse_id(from)? };
    if !stream.create_group(name, last, options.entries_read) {
        return Err(ErrorReply::text("BUSYGROUP Consumer Group name already exists"));
    }
    Ok(stream.group(name).and_then(|group| group.entries_read()))
}

/// The options of `XGROUP CREATE` and `XGROUP SETID`.
#[derive(Default)]
struct XgroupOptions {
    makes_stream: bool,
    /// `None` if unknown, which -1 also means.
    entries_read: Option<u64>,
}

impl XgroupOptions {
    fn parse(args: &mut Args<'_>, is_create: bool) -> Result<XgroupOptions, ErrorReply> {
        let mut options = XgroupOptions::default();
        while !args.is_empty() {
            if is_create && args.take("MKSTREAM") {
                options.makes_stream = true;
            } else if args.len() > 1 && args.take("ENTRIESREAD") {
                options.entries_read = match args.int()? {
                    -1 => None,
                    count => Some(
                        u64::try_from(count)
                            .map_err(|_| ErrorReply::text("ERR value for ENTRIESREAD must be positive or -1"))?,
                    ),
                };
            } else {
                return Err(syntax_error(args));
            }
        }
        Ok(options)
    }

    /// Replicates the command with the number of read entries that the group got. Older servers would not limit it.
    fn replicate(&self, cx: &Ctx<'_>, entries_read: Option<u64>) {
        let Some(read) = entries_read.filter(|_| entries_read != self.entries_read) else {
            return cx.replicate_as_is();
        };
        let read = read.to_string();
        // The options follow the command, its subcommand, the key, the group and the ID.
        let mut words: Vec<&[u8]> = cx.words.iter().take(5).collect();
        if self.makes_stream {
            words.push(b"MKSTREAM");
        }
        words.extend([&b"ENTRIESREAD"[..], read.as_bytes()]);
        cx.replicate(&words);
    }
}

/// Returns an error unless the request has one of the allowed lengths. Repeated options make it too long.
fn check_word_count(args: &Args<'_>, allowed: &[usize]) -> Result<(), ErrorReply> {
    if allowed.contains(&args.words().len()) { Ok(()) } else { Err(syntax_error(args)) }
}

fn syntax_error(args: &Args<'_>) -> ErrorReply {
    ErrorReply::subcommand_syntax("XGROUP", args.words().get(1))
}

fn key_missing() -> ErrorReply {
    ErrorReply::text(
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM \
         option to create an empty stream automatically.",
    )
}

/// The error for a missing stream or a missing group.
fn missing_key_or_group(cx: &mut Ctx<'_>, key: Key<'_>, group: &[u8]) -> ErrorReply {
    if cx.store.peek(key).is_none() { key_missing() } else { no_group_of_key(group, key.bytes) }
}

const SETID: Command = Command {
    name: "SETID",
    run: set_id,
    summary: "Sets the last delivered ID of a consumer group.",
    args: &[KEY, text("group"), ID, ENTRIES_READ],
    flags: Flags::WRITE,
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..STREAM
};

fn set_id(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, name, from) = (args.key()?, args.word()?, args.word()?);
    let options = XgroupOptions::parse(args, false)?;
    let done = with_group(cx, key, name, |group, _| {
        check_word_count(args, &[5, 7])?;
        let last = match until_nul(from) {
            b"$" => group.log().counters().last_id,
            // Unlike `XGROUP CREATE`, Redis accepts `-` and `+` here.
            _ => StreamId::parse_or_edge(from, 0)?,
        };
        group.set_last_id(last, options.entries_read);
        Ok::<Option<u64>, ErrorReply>(group.entries_read())
    })?;
    let entries_read = done.ok_or_else(|| missing_key_or_group(cx, key, name))??;
    cx.event(EventClass::Stream, "xgroup-setid", key.bytes);
    cx.store.count_change(key);
    options.replicate(cx, entries_read);
    cx.reply.ok();
    REPLIED
}

const DESTROY: Command = Command {
    name: "DESTROY",
    run: destroy,
    summary: "Deletes a consumer group and its pending entries.",
    complexity: "O(N) for N pending entries",
    args: &[KEY, text("group")],
    flags: Flags::WRITE,
    spec_flags: KeySpecFlags::Flags(&["RW", "delete"]),
    ..STREAM
};

fn destroy(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, name) = (args.key()?, args.word()?);
    let mut stream = cx.store.open::<Stream>(key)?.ok_or_else(key_missing)?;
    let group = stream.destroy_group(name);
    stream.unchanged();
    drop(stream);
    let was_there = group.is_some();
    if let Some(group) = group {
        cx.store.discard_group(key, group);
    }
    cx.event_if(was_there, EventClass::Stream, "xgroup-destroy", key.bytes);
    if was_there {
        cx.replicate_as_is();
    }
    cx.reply.int(was_there.into());
    REPLIED
}

const CREATECONSUMER: Command = Command {
    name: "CREATECONSUMER",
    run: create_consumer,
    summary: "Creates a consumer in a group. Returns whether it is new.",
    since: "6.2.0",
    args: &[KEY, text("group"), text("consumer")],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    spec_flags: KeySpecFlags::Flags(&["RW", "insert"]),
    ..STREAM
};

fn create_consumer(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, name, consumer) = (args.key()?, args.word()?, args.word()?);
    let now = cx.now_ms() as i64;
    let is_new = with_group(cx, key, name, |group, _| group.find_or_add_consumer(consumer, now).1)?;
    let is_new = is_new.ok_or_else(|| missing_key_or_group(cx, key, name))?;
    notify_new_consumer(cx, is_new, key, (name, consumer));
    cx.reply.int(is_new.into());
    REPLIED
}

const DELCONSUMER: Command = Command {
    name: "DELCONSUMER",
    run: delete_consumer,
    summary: "Deletes a consumer from a group, and returns the number of its pending entries.",
    complexity: "O(N) for N pending entries",
    args: &[KEY, text("group"), text("consumer")],
    flags: Flags::WRITE,
    spec_flags: KeySpecFlags::Flags(&["RW", "delete"]),
    ..STREAM
};

fn delete_consumer(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, name, consumer) = (args.key()?, args.word()?, args.word()?);
    let pending = with_group(cx, key, name, |group, _| group.delete_consumer(consumer))?;
    let pending = pending.ok_or_else(|| missing_key_or_group(cx, key, name))?;
    cx.event_if(pending.is_some(), EventClass::Stream, "xgroup-delconsumer", key.bytes);
    if pending.is_some() {
        cx.store.count_change(key);
        cx.replicate_as_is();
    }
    cx.reply.count(pending.unwrap_or(0));
    REPLIED
}

pub const XACK: Command = Command {
    name: "XACK",
    run: xack,
    summary: "Acknowledges entries, which removes them from the pending entries of a group.",
    complexity: "O(1) for each entry",
    args: &[key("key", KeyAccess::Update), text("group"), text("id").many()],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..STREAM
};

fn xack(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, name) = (args.key()?, args.word()?);
    let acknowledged = with_group(cx, key, name, |group, _| {
        check_ids(args)?;
        let mut count = 0;
        for word in args.rest() {
            count += usize::from(group.acknowledge(parse_id(word)?));
        }
        Ok::<usize, ErrorReply>(count)
    })?;
    let acknowledged = acknowledged.transpose()?.unwrap_or(0);
    if acknowledged > 0 {
        cx.store.count_change(key);
        cx.replicate_as_is();
    }
    cx.reply.count(acknowledged);
    REPLIED
}
