//! `XADD` appends entries. `XSETID` sets the counters that new IDs depend on.

use super::trim::{REFERENCES, TRIM, TrimOptions, exact_trim_words, replicate_trim};
use super::*;
use larder_types::object::CollectionType;
use larder_types::stream::{AppendError, Deletions, NewId, NodeLimits, ReferencePolicy, SetIdError, StreamTrim};

pub const XADD: Command = Command {
    name: "XADD",
    run: xadd,
    summary: "Appends an entry to a stream, creating it if needed, and returns its ID.",
    complexity: "O(1), and O(N) for N entries that are trimmed",
    args: &[
        key("key", KeyAccess::Update),
        token("nomkstream", "NOMKSTREAM").optional().since("6.2.0"),
        REFERENCES,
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
    /// Whether a Redis primary has recognized the message as a repeated one, and added nothing.
    is_repeated: bool,
}

fn xadd(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let (now, limits) = (cx.now_ms(), cx.engine.limits.of_stream());
    let xadd_args = XaddArgs::parse(cx, args, limits)?;
    if xadd_args.is_repeated {
        cx.reply.null();
        return REPLIED;
    }
    let mut deletions = Deletions::default();
    let (id, trimmed) = if let Some(mut stream) = cx.store.open::<Stream>(key)? {
        let added = xadd_args.add_to(&mut stream, now, limits, &mut deletions);
        if added.is_err() {
            stream.unchanged();
        }
        added?
    } else if xadd_args.must_exist {
        cx.reply.null();
        return REPLIED;
    } else {
        let mut stream = Stream::new();
        let added = xadd_args.add_to(&mut stream, now, limits, &mut deletions)?;
        cx.store.put_object(key, stream.into_object(), None);
        added
    };
    cx.event(EventClass::Stream, "xadd", key.bytes);
    cx.event_if(trimmed > 0, EventClass::Stream, "xtrim", key.bytes);
    if cx.is_recorded() {
        xadd_args.replicate(cx, key, id, deletions)?;
    }
    write_id(cx.reply, id);
    REPLIED
}

impl<'a> XaddArgs<'a> {
    fn parse(cx: &Ctx<'_>, args: &mut Args<'a>, limits: NodeLimits) -> Result<XaddArgs<'a>, ErrorReply> {
        let mut options = TrimOptions::default();
        let (mut must_exist, mut has_producer) = (false, false);
        loop {
            let is_nomkstream = args.take("NOMKSTREAM");
            must_exist |= is_nomkstream;
            let is_producer = cx.session.is_primary && take_producer(args);
            has_producer |= is_producer;
            if !is_nomkstream && !is_producer && !options.parse_next(args)? {
                break;
            }
        }
        let id = args.word().ok().map(NewId::parse).transpose()?;
        // A primary sends every new entry with its ID.
        let is_repeated = has_producer && id == Some(NewId::Auto);
        let references = options.references();
        let trim = options.finish(limits)?;
        let Some(id) = id.filter(|_| !args.is_empty() && args.len().is_multiple_of(2)) else {
            return Err(ErrorReply::Arity(cx.name().into()));
        };
        if id == NewId::Given(StreamId::MIN) {
            return Err(ErrorReply::text("ERR The ID specified in XADD must be greater than 0-0"));
        }
        let first = args.words().len() - args.len();
        Ok(XaddArgs { id, first, args: args.clone(), trim, references, must_exist, is_repeated })
    }

    /// Replicates the entry with its final ID, and the exact length after trimming.
    fn replicate(&self, cx: &Ctx<'_>, key: Key<'_>, id: StreamId, deletions: Deletions) -> Result<(), ErrorReply> {
        let (id, mut kept) = (id.text(), Vec::new());
        let separate_trim = self.trim.filter(|_| !deletions.is_empty());
        if let Some(trim) = self.trim.filter(|_| separate_trim.is_none()) {
            kept = exact_trim_words(cx, key, trim.to)?;
        }
        let mut words: Vec<&[u8]> = vec![b"XADD", key.bytes];
        words.extend(kept.iter().map(Vec::as_slice));
        words.push(id.as_bytes());
        words.extend(self.args.clone().rest());
        cx.replicate(&words);
        separate_trim.map_or(Ok(()), |trim| replicate_trim(cx, key, trim.to, deletions))
    }

    /// Appends the entry and trims the stream. Returns the ID and the number of trimmed entries.
    fn add_to(
        &self,
        stream: &mut Stream,
        now_ms: u64,
        limits: NodeLimits,
        deletions: &mut Deletions,
    ) -> Result<(StreamId, u64), AppendError> {
        let words = self.args.words();
        let pairs = (self.first..words.len()).step_by(2).map(|at| (words.get(at), words.get(at + 1)));
        let id = stream.log_mut().append(self.id, pairs, now_ms, limits)?;
        Ok((id, self.trim.map_or(0, |trim| stream.trim(trim, self.references, deletions))))
    }
}

/// Takes the option with which Redis 8.6 recognizes repeated messages of a producer. It occurs in its stream.
fn take_producer(args: &mut Args<'_>) -> bool {
    let words = if args.take("IDMP") { 2 } else { usize::from(args.take("IDMPAUTO")) };
    args.skip(words);
    words > 0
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
    // The entries are the same, so Redis does not count this as a change to the key.
    stream.unchanged();
    drop(stream);
    set?;
    cx.event(EventClass::Stream, "xsetid", key.bytes);
    cx.store.count_change(key);
    cx.replicate_as_is();
    cx.reply.ok();
    REPLIED
}
