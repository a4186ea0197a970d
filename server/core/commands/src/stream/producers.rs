//! Idempotent producers: the options `IDMP` and `IDMPAUTO` of `XADD`, `XCFGSET` and `XIDMPRECORD`.
//!
//! Replicas get a plain `XADD`, and the message ID in a command of its own. So those that lack the feature get the entry.

use super::*;
use larder_engine::session::SessionKind;
use larder_types::stream::{MessageKey, ProducerLimits, content_id};

/// The options of `XADD`.
pub const IDMP: Arg =
    one_of("idmp", &[text("pid").after("IDMPAUTO"), block("idmp", &[text("pid"), text("iid")]).after("IDMP")])
        .optional()
        .since("8.6.0");

/// How long `XIDMPRECORD` remembers the ID of an old entry. Redis removes expired IDs once a second.
const RECORDED_MS_MIN: u64 = 1000;

/// Makes a replica count a duplicate. The first command ensures that the second one cannot add an entry.
const DUPLICATE_SCRIPT: &[u8] = b"if redis.pcall('XIDMPRECORD',KEYS[1],ARGV[1],ARGV[2],ARGV[3]).ok then \
                                  redis.pcall('XADD',KEYS[1],'IDMP',ARGV[1],ARGV[2],'*','','') end";

/// Whether another server has run the command before, and has decided whether its message is new.
pub fn is_replayed(cx: &Ctx<'_>) -> bool {
    matches!(cx.session.kind, SessionKind::Primary | SessionKind::SlotImport)
}

/// `IDMP` or `IDMPAUTO` with its arguments.
#[derive(Clone, Copy)]
pub struct ProducerOption<'a> {
    pub producer: &'a [u8],
    /// `None` with `IDMPAUTO`.
    id: Option<&'a [u8]>,
}

impl<'a> ProducerOption<'a> {
    /// Parses the option into `option`. Returns false if the next argument is none.
    pub fn parse_next(args: &mut Args<'a>, option: &mut Option<ProducerOption<'a>>) -> Result<bool, ErrorReply> {
        let is_auto = args.len() > 1 && args.take("IDMPAUTO");
        let is_found = is_auto || (args.len() > 2 && args.take("IDMP"));
        if !is_found {
            return Ok(false);
        }
        let producer = args.word()?;
        let id = if is_auto { None } else { Some(args.word()?) };
        let error = match (producer, id) {
            _ if option.is_some() => "ERR syntax error, IDMP/IDMPAUTO specified multiple times",
            ([], None) => "ERR syntax error, IDMPAUTO requires a non-empty producer ID",
            ([], _) => "ERR syntax error, IDMP requires a non-empty producer ID",
            (_, Some([])) => "ERR syntax error, IDMP requires a non-empty idempotent ID",
            _ => {
                *option = Some(ProducerOption { producer, id });
                return Ok(true);
            }
        };
        Err(ErrorReply::text(error))
    }

    /// The ID of the message with these fields and values.
    pub fn message_id<'f>(&self, pairs: impl Iterator<Item = (&'f [u8], &'f [u8])>) -> Vec<u8> {
        self.id.map_or_else(|| content_id(pairs).to_vec(), <[u8]>::to_vec)
    }
}

/// Replicates a message ID. `first_limits` are those of a stream that had none before, since the settings of a replica
/// may differ.
pub fn replicate_message(
    cx: &Ctx<'_>,
    key: Key<'_>,
    (message, entry): (MessageKey<'_>, StreamId),
    first_limits: Option<ProducerLimits>,
) {
    if let Some(limits) = first_limits {
        replicate_limits(cx, key, limits);
    }
    cx.replicate_to_larder(key, &[b"XIDMPRECORD", key.bytes, message.producer, message.id, entry.text().as_bytes()]);
}

/// Replicates that a message was recognized. So its reply, like the first one, waits until replicas have the entry.
pub fn replicate_duplicate(cx: &Ctx<'_>, key: Key<'_>, message: MessageKey<'_>, entry: StreamId) {
    let MessageKey { producer, id } = message;
    if cx.engine.cluster.is_on() {
        cx.replicate(&[b"XADD", key.bytes, b"IDMP", producer, id, b"*", b"", b""]);
    } else {
        cx.replicate(&[b"EVAL", DUPLICATE_SCRIPT, b"1", key.bytes, producer, id, entry.text().as_bytes()]);
    }
}

fn replicate_limits(cx: &Ctx<'_>, key: Key<'_>, limits: ProducerLimits) {
    let duration = limits.duration_s.to_string();
    let messages = limits.messages_max.to_string();
    cx.replicate_to_larder(
        key,
        &[b"XCFGSET", key.bytes, b"IDMP-DURATION", duration.as_bytes(), b"IDMP-MAXSIZE", messages.as_bytes()],
    );
}

/// Remembers a message ID. Returns the limits of the stream if this is its first one.
pub fn record(stream: &mut Stream, message: MessageKey<'_>, entry: StreamId, until_ms: u64) -> Option<ProducerLimits> {
    let producers = stream.producers_mut();
    let first_limits = (!producers.is_in_use()).then(|| producers.limits());
    producers.record(message, entry, until_ms);
    first_limits
}

pub const XCFGSET: Command = Command {
    name: "XCFGSET",
    run: xcfgset,
    summary: "Sets for how many seconds a stream remembers the message IDs of XADD IDMP, and how many of each \
              producer. A change forgets all of them.",
    complexity: "O(N) for N message IDs that are forgotten",
    since: "8.6.0",
    args: &[
        key("key", KeyAccess::Update),
        int("idmp-duration").after("IDMP-DURATION").optional(),
        int("idmp-maxsize").after("IDMP-MAXSIZE").optional(),
    ],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..STREAM
};

fn xcfgset(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let current = cx.store.peek_collection::<Stream>(key)?.ok_or(ErrorReply::NoSuchKey)?.producers().limits();
    let limits = parse_limits(args, current)?;
    if let Some(mut stream) = cx.store.open::<Stream>(key)? {
        stream.producers_mut().set_limits(limits);
        stream.unchanged();
    }
    cx.store.count_change(key);
    replicate_limits(cx, key, limits);
    cx.reply.ok();
    REPLIED
}

fn parse_limits(args: &mut Args<'_>, current: ProducerLimits) -> Result<ProducerLimits, ErrorReply> {
    const OPTIONS: [(&str, u32, &str); 2] = [
        ("IDMP-DURATION", ProducerLimits::MAX.duration_s, "seconds"),
        ("IDMP-MAXSIZE", ProducerLimits::MAX.messages_max, "entries"),
    ];
    if args.is_empty() {
        return Err(ErrorReply::text("ERR At least one parameter must be specified"));
    }
    let mut given: [Option<u32>; 2] = [None; 2];
    while !args.is_empty() {
        let found = OPTIONS.into_iter().zip(&mut given).find(|((name, ..), _)| args.len() > 1 && args.take(name));
        let ((name, max, unit), value) = found.ok_or(ErrorReply::Syntax)?;
        if value.is_some() {
            return Err(ErrorReply::owned(format!("ERR {name} specified multiple times")));
        }
        *value = u32::try_from(args.int()?).ok().filter(|number| (1..=max).contains(number));
        if value.is_none() {
            return Err(ErrorReply::owned(format!("ERR {name} must be between 1 and {max} {unit}")));
        }
    }
    let [duration_s, messages_max] = given;
    Ok(ProducerLimits {
        duration_s: duration_s.unwrap_or(current.duration_s),
        messages_max: messages_max.unwrap_or(current.messages_max),
    })
}

pub const XIDMPRECORD: Command = Command {
    name: "XIDMPRECORD",
    run: xidmprecord,
    summary: "Gives an existing entry a message ID, as XADD IDMP does. Replicas and append-only files get it.",
    since: "8.6.2",
    args: &[key("key", KeyAccess::Update), text("pid"), text("iid"), text("stream-id")],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..STREAM
};

fn xidmprecord(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let message = MessageKey { producer: args.word()?, id: args.word()? };
    let entry = parse_id(args.word()?)?;
    if message.producer.is_empty() {
        return Err(ErrorReply::text("ERR producer ID must be non-empty"));
    }
    if message.id.is_empty() {
        return Err(ErrorReply::text("ERR idempotent ID must be non-empty"));
    }
    let is_replayed = is_replayed(cx);
    // What is replayed may be older than the IDs that have expired here.
    let now = if is_replayed { 0 } else { cx.now_ms() };
    let stream = cx.store.peek_collection::<Stream>(key)?.ok_or(ErrorReply::NoSuchKey)?;
    if !is_replayed && stream.log().range(entry, entry).next().is_none() {
        return Err(ErrorReply::text("ERR No such message in stream"));
    }
    let known = stream.producers().find(message, now);
    if !is_replayed && known.is_some_and(|known| known != entry) {
        return Err(ErrorReply::text("ERR IID already exists for this producer with a different stream ID"));
    }
    if known != Some(entry) {
        let mut stream = cx.store.open::<Stream>(key)?.ok_or(ErrorReply::NoSuchKey)?;
        stream.producers_mut().expire(now);
        let first_limits = record(&mut stream, message, entry, now + RECORDED_MS_MIN);
        stream.unchanged();
        drop(stream);
        cx.store.count_change(key);
        replicate_message(cx, key, (message, entry), first_limits);
    }
    cx.reply.ok();
    REPLIED
}
