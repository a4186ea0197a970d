//! `XPENDING`: entries that were delivered but not acknowledged.

use super::range::{parse_end, parse_start};
use super::*;
use larder_base::number::{Digits, parse_i64};
use larder_types::stream::{ConsumerGroup, PendingEntry};

pub const XPENDING: Command = Command {
    name: "XPENDING",
    run: xpending,
    summary: "Returns the pending entries of a consumer group, as a summary or one by one.",
    complexity: "O(N) for N examined entries, or for N consumers in a summary",
    args: &[
        key("key", KeyAccess::Read),
        text("group"),
        block(
            "filters",
            &[
                int("min-idle-time").after("IDLE").optional().since("6.2.0"),
                text("start"),
                text("end"),
                int("count"),
                text("consumer").optional(),
            ],
        )
        .optional(),
    ],
    flags: Flags::READONLY,
    tips: VARIES,
    ..STREAM
};

/// Selects pending entries.
struct PendingFilter<'a> {
    idle_min_ms: i64,
    start: StreamId,
    end: StreamId,
    count: usize,
    consumer: Option<&'a [u8]>,
}

fn xpending(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, name) = (args.key()?, args.word()?);
    let filter = PendingFilter::parse(args)?;
    let now = cx.now_ms() as i64;
    let group = cx.store.read::<Stream>(key)?.and_then(|stream| stream.group(name));
    let group = group.ok_or_else(|| no_key_or_group(key.bytes, name))?;
    match filter {
        None => write_summary(cx.reply, group),
        Some(filter) => write_details(cx.reply, group, &filter, now),
    }
    REPLIED
}

impl<'a> PendingFilter<'a> {
    /// Parses the arguments after the group. Returns `None` if there are none.
    fn parse(args: &mut Args<'a>) -> Result<Option<PendingFilter<'a>>, ErrorReply> {
        match args.len() {
            0 => return Ok(None),
            3..=6 => {}
            _ => return Err(ErrorReply::Syntax),
        }
        let mut idle_min_ms = 0;
        if args.take("IDLE") {
            idle_min_ms = args.int()?;
            if args.len() < 3 {
                return Err(ErrorReply::Syntax);
            }
        }
        let (start, end, count) = (args.word()?, args.word()?, args.word()?);
        // Redis parses the count first, and ignores arguments after the consumer.
        let count = parse_i64(count).ok_or(ErrorReply::NotInteger)?;
        Ok(Some(PendingFilter {
            idle_min_ms,
            start: parse_start(start)?,
            end: parse_end(end)?,
            count: usize::try_from(count).unwrap_or(0),
            consumer: args.peek(),
        }))
    }

    fn matches(&self, entry: &PendingEntry<'_>, now_ms: i64) -> bool {
        self.idle_min_ms == 0 || entry.consumer.is_none() || entry.idle_ms(now_ms) >= self.idle_min_ms
    }
}

/// Writes the number of pending entries, the first and the last ID, and the number for each consumer.
fn write_summary(reply: &mut Reply, group: &ConsumerGroup) {
    reply.array(4);
    reply.count(group.pending_len());
    let Some((first, last)) = group.pending_edges() else {
        reply.null();
        reply.null();
        return reply.null_array();
    };
    write_id(reply, first);
    write_id(reply, last);
    let having = || group.consumers().filter(|consumer| consumer.pending_len() > 0);
    reply.array(having().count());
    for consumer in having() {
        reply.array(2);
        reply.bulk(consumer.name());
        reply.text(Digits::new().format(consumer.pending_len()));
    }
}

fn write_details(reply: &mut Reply, group: &ConsumerGroup, filter: &PendingFilter<'_>, now_ms: i64) {
    match filter.consumer.map(|name| group.consumer(name)) {
        None => write_pending(reply, group.pending_from(filter.start), filter, now_ms),
        Some(Some(consumer)) => write_pending(reply, group.pending_of(consumer, filter.start), filter, now_ms),
        Some(None) => reply.array(0),
    }
}

fn write_pending<'a>(
    reply: &mut Reply,
    entries: impl Iterator<Item = PendingEntry<'a>>,
    filter: &PendingFilter<'_>,
    now_ms: i64,
) {
    let start = reply.out.len();
    let mut written = 0;
    let inside = entries.take_while(|entry| entry.id <= filter.end);
    for entry in inside.filter(|entry| filter.matches(entry, now_ms)).take(filter.count) {
        reply.array(4);
        write_id(reply, entry.id);
        reply.bulk(entry.consumer_name());
        reply.int(entry.consumer.map_or(-1, |_| entry.idle_ms(now_ms).max(0)));
        reply.int(entry.delivery.count as i64);
        written += 1;
    }
    reply.insert_at(start, |reply| reply.array(written));
}
