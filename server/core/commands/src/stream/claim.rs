//! `XCLAIM` and `XAUTOCLAIM`: transfer pending entries to another consumer.

use super::range::parse_start;
use super::*;
use larder_base::number::parse_i64;
use larder_types::stream::{AutoClaimOptions, ClaimOptions, ClaimOutcome};

/// The default `COUNT` of `XAUTOCLAIM`.
const COUNT_DEFAULT: u64 = 100;

/// The maximum `COUNT` that Redis accepts.
const COUNT_MAX: i64 = i64::MAX / 16;

pub const XCLAIM: Command = Command {
    name: "XCLAIM",
    run: xclaim,
    summary: "Transfers pending entries to another consumer.",
    complexity: "O(log N) for each entry, where N are pending in the group",
    args: &[
        key("key", KeyAccess::Update),
        text("group"),
        text("consumer"),
        text("min-idle-time"),
        text("id").many(),
        int("ms").after("IDLE").optional(),
        unix_time("unix-time-milliseconds").after("TIME").optional(),
        int("count").after("RETRYCOUNT").optional(),
        token("force", "FORCE").optional(),
        token("justid", "JUSTID").optional(),
        text("lastid").after("LASTID").optional(),
    ],
    flags: Flags::WRITE.union(Flags::FAST),
    tips: VARIES,
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..STREAM
};

fn xclaim(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, name, consumer) = (args.key()?, args.word()?, args.word()?);
    let (mut now, is_replay) = (cx.now_ms() as i64, cx.session.kind.is_replay());
    let (is_noted, mut changes) = (cx.is_recorded(), GroupChanges::default());
    let claimed = with_group(cx, key, name, |group, reply| {
        let mut ids = args.clone();
        ids.word()?;
        let claim = XclaimArgs::parse(args, now)?;
        if is_replay {
            // The other node's clock may be ahead of this node's, so its time is not limited to the present.
            now = claim.options.time_ms.map_or(now, |time| time.max(now));
        }
        if let Some(last) = claim.last_id {
            changes.has_advanced = group.advance_last_id(last);
        }
        let (consumer, is_new) = group.find_or_add_consumer(consumer, now);
        group.mark_seen(consumer, now);
        let start = reply.out.len();
        let mut count = 0;
        for word in ids.rest().take(claim.ids) {
            let id = parse_id(word)?;
            match group.claim(consumer, id, claim.options, now) {
                ClaimOutcome::Claimed(entry, delivery) => {
                    write_claimed(reply, &entry, claim.options.is_delivery);
                    count += 1;
                    changes.delivered.extend(is_noted.then_some((id, delivery)));
                }
                ClaimOutcome::Deleted => changes.removed.extend(is_noted.then_some(id)),
                ClaimOutcome::Skipped => {}
            }
        }
        changes.has_claimed = count > 0;
        changes.note_position(group);
        reply.insert_at(start, |reply| reply.array(count));
        Ok::<bool, ErrorReply>(is_new)
    })?;
    let is_new = claimed.ok_or_else(|| no_key_or_group(key.bytes, name))??;
    notify_new_consumer(cx, is_new, key, (name, consumer));
    changes.record(cx, key, (name, consumer));
    REPLIED
}

/// Writes a claimed entry, or only its ID with `JUSTID`.
fn write_claimed(reply: &mut Reply, entry: &StreamEntry<'_>, is_delivery: bool) {
    if is_delivery { write_entry(reply, entry) } else { write_id(reply, entry.id) }
}

/// The arguments of `XCLAIM` after the consumer.
struct XclaimArgs {
    options: ClaimOptions,
    /// The number of IDs among the arguments.
    ids: usize,
    last_id: Option<StreamId>,
}

impl XclaimArgs {
    fn parse(args: &mut Args<'_>, now_ms: i64) -> Result<XclaimArgs, ErrorReply> {
        let idle_min_ms = parse_int(args.word()?, "ERR Invalid min-idle-time argument for XCLAIM")?.max(0);
        let options = ClaimOptions { idle_min_ms, time_ms: None, count: None, is_delivery: true, is_forced: false };
        let mut claims = XclaimArgs { options, ids: 0, last_id: None };
        while args.peek().is_some_and(|word| parse_id(word).is_ok()) {
            args.word()?;
            claims.ids += 1;
        }
        while !args.is_empty() {
            claims.take_option(args, now_ms)?;
        }
        Ok(claims)
    }

    fn take_option(&mut self, args: &mut Args<'_>, now_ms: i64) -> Result<(), ErrorReply> {
        let options = &mut self.options;
        if args.take("FORCE") {
            options.is_forced = true;
        } else if args.take("JUSTID") {
            options.is_delivery = false;
        } else if args.len() > 1 && args.take("IDLE") {
            let idle = parse_int(args.word()?, "ERR Invalid IDLE option argument for XCLAIM")?;
            options.time_ms = Some(now_ms.wrapping_sub(idle));
        } else if args.len() > 1 && args.take("TIME") {
            options.time_ms = Some(parse_int(args.word()?, "ERR Invalid TIME option argument for XCLAIM")?);
        } else if args.len() > 1 && args.take("RETRYCOUNT") {
            let count = parse_int(args.word()?, "ERR Invalid RETRYCOUNT option argument for XCLAIM")?;
            // A negative count is ignored.
            options.count = u64::try_from(count).ok();
        } else if args.len() > 1 && args.take("LASTID") {
            self.last_id = Some(parse_id(args.word()?)?);
        } else {
            let option = until_nul(args.word()?);
            return Err(ErrorReply::Bytes([b"ERR Unrecognized XCLAIM option '", option, b"'"].concat()));
        }
        Ok(())
    }
}

/// Parses an integer, with `error` as the text for anything else.
fn parse_int(word: &[u8], error: &'static str) -> Result<i64, ErrorReply> {
    parse_i64(word).ok_or(ErrorReply::text(error))
}

pub const XAUTOCLAIM: Command = Command {
    name: "XAUTOCLAIM",
    run: xautoclaim,
    summary: "Transfers entries that have been pending for a minimum time to another consumer.",
    complexity: "O(N) for N examined entries, at most ten times the count",
    since: "6.2.0",
    args: &[
        key("key", KeyAccess::Update),
        text("group"),
        text("consumer"),
        text("min-idle-time"),
        text("start"),
        int("count").after("COUNT").optional(),
        token("justid", "JUSTID").optional(),
    ],
    flags: Flags::WRITE.union(Flags::FAST),
    tips: VARIES,
    spec_flags: KeySpecFlags::Flags(&["RW", "delete"]),
    ..STREAM
};

fn xautoclaim(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, name, consumer) = (args.key()?, args.word()?, args.word()?);
    let claim = parse_auto_claim(args)?;
    let now = cx.now_ms() as i64;
    let (is_noted, mut changes) = (cx.is_recorded(), GroupChanges::default());
    let is_new = with_group(cx, key, name, |group, reply| {
        let (consumer, is_new) = group.find_or_add_consumer(consumer, now);
        group.mark_seen(consumer, now);
        let start = reply.out.len();
        let mut count = 0;
        let claimed = group.auto_claim(consumer, claim, now, |entry, delivery| {
            write_claimed(reply, &entry, claim.is_delivery);
            count += 1;
            changes.delivered.extend(is_noted.then_some((entry.id, delivery)));
        });
        reply.insert_at(start, |reply| {
            reply.array(3);
            write_id(reply, claimed.next);
            reply.array(count);
        });
        reply.array(claimed.deleted.len());
        claimed.deleted.iter().for_each(|id| write_id(reply, *id));
        changes.has_claimed = count > 0;
        changes.removed = claimed.deleted;
        changes.note_position(group);
        is_new
    })?;
    let is_new = is_new.ok_or_else(|| no_key_or_group(key.bytes, name))?;
    notify_new_consumer(cx, is_new, key, (name, consumer));
    changes.record(cx, key, (name, consumer));
    REPLIED
}

fn parse_auto_claim(args: &mut Args<'_>) -> Result<AutoClaimOptions, ErrorReply> {
    let idle_min_ms = parse_int(args.word()?, "ERR Invalid min-idle-time argument for XAUTOCLAIM")?.max(0);
    let start = parse_start(args.word()?)?;
    let mut claim = AutoClaimOptions { start, idle_min_ms, count: COUNT_DEFAULT, is_delivery: true };
    while !args.is_empty() {
        if args.len() > 1 && args.take("COUNT") {
            let count = parse_i64(args.word()?).filter(|count| (1..=COUNT_MAX).contains(count));
            claim.count = count.ok_or(ErrorReply::text("ERR COUNT must be > 0"))? as u64;
        } else if args.take("JUSTID") {
            claim.is_delivery = false;
        } else {
            return Err(ErrorReply::Syntax);
        }
    }
    Ok(claim)
}
