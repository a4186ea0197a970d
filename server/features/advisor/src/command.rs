//! `CACHE.ADVISE`.

use crate::Advisor;
use crate::advice;
use crate::evidence::Evidence;
use crate::findings::Finding;
use larder_commands::cache::{CACHE, survey};
use larder_commands::prelude::*;
use larder_engine::row::{FanOut, MergeReplies};
use larder_store::MissCause;
use larder_wire::resp::{self, Decoder};

pub const COMMANDS: &[Command] = &[Command {
    name: "CACHE.ADVISE",
    run: advise,
    summary: "Returns what hurts the database, with rules that would help, and the misses by cause.",
    complexity: "O(N) for N keys on the node, without blocking other requests",
    args: &[token("counts", "COUNTS").optional()],
    flags: Flags::ADMIN
        .union(Flags::BLOCKING)
        .union(Flags::NO_MULTI)
        .union(Flags::NOSCRIPT)
        .union(Flags::CHECKS_PERMISSIONS),
    databases: DatabaseArgs::All,
    fan_out: Some(FanOut::AllShards(ReplyMerge::By(MergeReplies(merge)))),
    ..CACHE
}];

/// The only field of a reply with evidence: for a client that has asked for it, and for the node that judges it.
const COUNTS: &str = "counts";
const PART: &str = "part";

fn advise(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let wants_counts = args.take("COUNTS");
    args.expect_end()?;
    let advisor = cx.engine.features.get::<Advisor>().ok_or(ErrorReply::Internal)?;
    let survey = match survey(cx) {
        Ok(survey) => survey,
        Err(wait) => return Ok(Done::Wait(wait)),
    };
    let may_read = |prefix: &[u8]| cx.session.user.reads_prefix(cx.info, cx.words, prefix);
    let evidence = advisor.evidence(cx.engine, Some(&survey), &may_read);
    write(cx.reply, &evidence, if wants_counts { Some(COUNTS) } else { cx.session.is_forwarder().then_some(PART) });
    REPLIED
}

/// The evidence in a reply, and whether it is a [`PART`].
pub(crate) fn read_evidence(reply: &resp::Reply) -> Option<(Evidence, bool)> {
    let (name, text) = match reply {
        resp::Reply::Map(fields) => fields.first().map(|(name, text)| (name, text))?,
        _ => reply.as_slice()?.split_first().and_then(|(name, rest)| Some((name, rest.first()?)))?,
    };
    Some((Evidence::decode(text.as_bytes()?)?, name.as_bytes() == Some(PART.as_bytes())))
}

fn merge(replies: &[&[u8]]) -> Option<Vec<u8>> {
    let (mut sum, mut out, mut field) = (Evidence::default(), Reply::default(), None);
    for encoded in replies {
        let mut decoder = Decoder::default();
        decoder.extend(encoded);
        let (evidence, is_part) = read_evidence(&decoder.next().ok()??)?;
        sum.add(evidence);
        field = (!is_part).then_some(COUNTS);
        out.set_protocol(if encoded.starts_with(b"%") { 3 } else { 2 });
    }
    write(&mut out, &sum, field);
    Some(out.out)
}

/// Writes the evidence itself under a `field`, or else what follows from it.
fn write(reply: &mut Reply, evidence: &Evidence, field: Option<&str>) {
    if let Some(field) = field {
        reply.map(1);
        reply.text(field);
        return reply.text(&evidence.encode());
    }
    reply.map(4);
    reply.text("nodes");
    reply.count(evidence.nodes.len());
    reply.text("misses");
    reply.map(MissCause::ALL.len());
    MissCause::ALL.iter().zip(evidence.misses).for_each(|(cause, count)| write_count(reply, cause.name(), Some(count)));
    reply.text("findings");
    let advice = advice::of(evidence);
    reply.array(advice.findings.len());
    for finding in &advice.findings {
        write_finding(reply, finding);
    }
    reply.text("notes");
    reply.array(advice.notes.len());
    for note in &advice.notes {
        reply.map(3);
        write_subject(reply, note.kind, &note.prefix, &note.text);
    }
}

fn write_subject(reply: &mut Reply, kind: &str, prefix: &[u8], text: &str) {
    for (name, value) in [("kind", kind.as_bytes()), ("prefix", prefix), ("text", text.as_bytes())] {
        reply.text(name);
        reply.bulk(value);
    }
}

fn write_finding(reply: &mut Reply, Finding { kind, prefix, text, saved_ms, loads, proposal }: &Finding) {
    reply.map(9);
    write_subject(reply, kind, prefix, text);
    reply.text("command");
    match proposal {
        Some(proposal) => reply.text(&proposal.text()),
        None => reply.null(),
    }
    reply.text("words");
    let words = proposal.as_ref().map_or(&[][..], |proposal| &proposal.words);
    reply.array(words.len());
    words.iter().for_each(|word| reply.bulk(word));
    write_count(reply, "saved_ms", Some(*saved_ms));
    for (at, name) in ["loads", "predicted_min", "predicted_max"].into_iter().enumerate() {
        write_count(reply, name, loads.map(|loads| loads[at]));
    }
}

fn write_count(reply: &mut Reply, name: &str, count: Option<u64>) {
    reply.text(name);
    match count {
        Some(count) => reply.int(i64::try_from(count).unwrap_or(i64::MAX)),
        None => reply.null(),
    }
}
