//! `XADD` appends entries. `XSETID` sets the counters that new IDs depend on.

use super::producers::{self, IDMP, ProducerOption};
use super::trim::{REFERENCES, TRIM, TrimOptions, exact_trim_words, replicate_trim};
use super::*;
use larder_types::object::CollectionType;
use larder_types::stream::{
    AppendError, Deletions, MessageKey, NewId, NodeLimits, ProducerLimits, ReferencePolicy, SetIdError, StreamTrim,
};

pub const XADD: Command = Command {
    name: "XADD",
    run: xadd,
    summary: "Appends an entry to a stream, creating it if needed, and returns its ID.",
    complexity: "O(1), and O(N) for N entries that are trimmed",
    args: &[
        key("key", KeyAccess::Update),
        token("nomkstream", "NOMKSTREAM").optional().since("6.2.0"),
        REFERENCES,
        IDMP,
        TRIM.optional(),
        one_of("id-selector", &[token("auto-id", "*"), text("id")]),
        block("data", &[text("field"), text("value")]).many(),
    ],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST),
    tips: VARIES,
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..STREAM
};

/// The arguments of `XADD` after the key.
struct XaddArgs<'a> {
    id: NewId,
    /// The index of the first field among the arguments.
    first: usize,
    args: Args<'a>,
    trim: Option<StreamTrim>,
    references: ReferencePolicy,
    must_exist: bool,
    producer: Option<ProducerOption<'a>>,
}

/// What `XADD` has done to a stream.
struct AddedEntry {
    id: StreamId,
    /// The number of entries that were trimmed.
    trimmed: u64,
    deletions: Deletions,
    /// The limits of the stream, if this is its first message with an ID.
    first_limits: Option<ProducerLimits>,
}

fn xadd(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let (now, limits) = (cx.now_ms(), cx.engine.limits.of_stream());
    let xadd_args = XaddArgs::parse(cx, args, limits)?;
    let message_id = xadd_args.producer.map(|option| (option.producer, option.message_id(xadd_args.pairs())));
    let message = message_id.as_ref().map(|(producer, id)| MessageKey { producer, id });
    if let Some(message) = message.filter(|_| xadd_args.id == NewId::Auto)
        && reply_if_duplicate(cx, key, message)?
    {
        return REPLIED;
    }
    let added = if let Some(mut stream) = cx.store.open::<Stream>(key)? {
        let added = xadd_args.add_to(&mut stream, message, now, limits);
        if added.is_err() {
            stream.unchanged();
        }
        added?
    } else if xadd_args.must_exist {
        cx.reply.null();
        return REPLIED;
    } else {
        let mut stream = Stream::with_limits(cx.engine.limits.of_producers());
        let added = xadd_args.add_to(&mut stream, message, now, limits)?;
        cx.store.put_object(key, stream.into_object(), None);
        added
    };
    cx.event(EventClass::Stream, "xadd", key.bytes);
    cx.event_if(added.trimmed > 0, EventClass::Stream, "xtrim", key.bytes);
    let id = added.id;
    if cx.is_recorded() {
        xadd_args.replicate(cx, key, message, added)?;
    }
    write_id(cx.reply, id);
    REPLIED
}

/// Replies with the ID of the entry that was added for the same message before. Returns false if there is none.
///
/// A primary sends each new entry with its ID. So a replayed message without one is a duplicate, even if this node has
/// forgotten it.
fn reply_if_duplicate(cx: &mut Ctx<'_>, key: Key<'_>, message: MessageKey<'_>) -> Result<bool, ErrorReply> {
    let now = cx.now_ms();
    let known = cx.store.peek_collection::<Stream>(key)?.and_then(|stream| stream.producers().find(message, now));
    if known.is_none() && !producers::is_replayed(cx) {
        return Ok(false);
    }
    if let Some(mut stream) = cx.store.open::<Stream>(key)? {
        stream.producers_mut().count_duplicate();
        stream.unchanged();
    }
    cx.store.count_change(key);
    producers::replicate_duplicate(cx, key, message, known.unwrap_or(StreamId::MIN));
    match known {
        Some(id) => write_id(cx.reply, id),
        None => cx.reply.null(),
    }
    Ok(true)
}

impl<'a> XaddArgs<'a> {
    fn parse(cx: &Ctx<'_>, args: &mut Args<'a>, limits: NodeLimits) -> Result<XaddArgs<'a>, ErrorReply> {
        let mut options = TrimOptions::default();
        let mut must_exist = false;
        let mut producer = None;
        loop {
            let is_nomkstream = args.take("NOMKSTREAM");
            must_exist |= is_nomkstream;
            if !is_nomkstream && !ProducerOption::parse_next(args, &mut producer)? && !options.parse_next(args)? {
                break;
            }
        }
        let id = args.word().ok().map(NewId::parse).transpose()?;
        if producer.is_some() && id.is_some_and(|id| id != NewId::Auto) && !producers::is_replayed(cx) {
            return Err(ErrorReply::text("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs"));
        }
        let references = options.references();
        let trim = options.finish(limits)?;
        let Some(id) = id.filter(|_| !args.is_empty() && args.len().is_multiple_of(2)) else {
            return Err(ErrorReply::Arity(cx.name().into()));
        };
        if id == NewId::Given(StreamId::MIN) {
            return Err(ErrorReply::text("ERR The ID specified in XADD must be greater than 0-0"));
        }
        let first = args.words().len() - args.len();
        Ok(XaddArgs { id, first, args: args.clone(), trim, references, must_exist, producer })
    }

    /// The fields with their values.
    fn pairs(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone + use<'a> {
        let words = self.args.words();
        (self.first..words.len()).step_by(2).map(move |at| (words.get(at), words.get(at + 1)))
    }

    /// Replicates the entry with its final ID, and the exact length after trimming.
    fn replicate(
        &self,
        cx: &Ctx<'_>,
        key: Key<'_>,
        message: Option<MessageKey<'_>>,
        added: AddedEntry,
    ) -> Result<(), ErrorReply> {
        let (id, mut kept) = (added.id.text(), Vec::new());
        // Redis records a message ID only while its entry exists, so the trim has to follow that.
        let separate_trim = self.trim.filter(|_| !added.deletions.is_empty() || message.is_some());
        if let Some(trim) = self.trim.filter(|_| separate_trim.is_none()) {
            kept = exact_trim_words(cx, key, trim.to)?;
        }
        let mut words: Vec<&[u8]> = vec![b"XADD", key.bytes];
        words.extend(kept.iter().map(Vec::as_slice));
        words.push(id.as_bytes());
        words.extend(self.args.clone().rest());
        cx.replicate(&words);
        if let Some(message) = message {
            producers::replicate_message(cx, key, (message, added.id), added.first_limits);
        }
        separate_trim.map_or(Ok(()), |trim| replicate_trim(cx, key, trim.to, added.deletions))
    }

    /// Appends the entry, remembers its message, and trims the stream.
    fn add_to(
        &self,
        stream: &mut Stream,
        message: Option<MessageKey<'_>>,
        now_ms: u64,
        limits: NodeLimits,
    ) -> Result<AddedEntry, AppendError> {
        let id = stream.log_mut().append(self.id, self.pairs(), now_ms, limits)?;
        stream.producers_mut().expire(now_ms);
        let first_limits = message.and_then(|message| producers::record(stream, message, id, 0));
        let mut deletions = Deletions::default();
        let trimmed = self.trim.map_or(0, |trim| stream.trim(trim, self.references, &mut deletions));
        Ok(AddedEntry { id, trimmed, deletions, first_limits })
    }
}

pub const XSETID: Command = Command {
    name: "XSETID",
    run: xsetid,
    summary: "Sets the last ID of a stream. New entries get greater ones.",
    args: &[
        key("key", KeyAccess::Update),
        text("last-id"),
        int("entries-added").after("ENTRIESADDED").optional().since("7.0.0"),
        text("max-deleted-id").after("MAXDELETEDID").optional().since("7.0.0"),
    ],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..STREAM
};

fn xsetid(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let last = parse_id(args.word()?)?;
    let (mut added, mut deleted) = (None, None);
    while !args.is_empty() {
        if args.take("ENTRIESADDED") {
            let count =
                u64::try_from(args.int()?).map_err(|_| ErrorReply::text("ERR entries_added must be positive"))?;
            added = Some(count);
        } else if args.take("MAXDELETEDID") {
            let given = parse_id(args.word()?)?;
            if last < given {
                return Err(SetIdError::BelowGivenDeleted.into());
            }
            deleted = Some(given);
        } else {
            return Err(ErrorReply::Syntax);
        }
    }
    let mut stream = cx.store.open::<Stream>(key)?.ok_or(ErrorReply::NoSuchKey)?;
    let set = stream.log_mut().set_last_id(last, added, deleted);
    let limited = stream.limit_entries_read();
    // The entries are the same, so Redis does not count this as a change to the key.
    stream.unchanged();
    drop(stream);
    set?;
    cx.event(EventClass::Stream, "xsetid", key.bytes);
    cx.store.count_change(key);
    cx.replicate_as_is();
    // Other servers leave the groups as they are.
    let read = added.unwrap_or(0).to_string();
    for (group, id) in limited {
        let id = id.text();
        cx.replicate(&[
            &b"XGROUP"[..],
            b"SETID",
            key.bytes,
            &group[..],
            id.as_bytes(),
            b"ENTRIESREAD",
            read.as_bytes(),
        ]);
    }
    cx.reply.ok();
    REPLIED
}
