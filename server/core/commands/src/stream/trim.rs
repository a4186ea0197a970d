//! `XTRIM`, and the trimming options of `XADD`.

use super::delete::replicate_deletions;
use super::*;
use larder_types::stream::{Deletions, NodeLimits, ReferencePolicy, StreamTrim, TrimStrategy};

/// The trimming options.
pub const TRIM: Arg = block(
    "trim",
    &[
        one_of("strategy", &[token("maxlen", "MAXLEN"), token("minid", "MINID").since("6.2.0")]),
        one_of("operator", &[token("equal", "="), token("approximately", "~")]).optional(),
        text("threshold"),
        int("count").after("LIMIT").optional().since("6.2.0"),
    ],
);

/// What happens to entries that are pending in groups.
pub const REFERENCES: Arg =
    one_of("condition", &[token("keepref", "KEEPREF"), token("delref", "DELREF"), token("acked", "ACKED")])
        .optional()
        .since("8.2.0");

pub const XTRIM: Command = Command {
    name: "XTRIM",
    run: xtrim,
    summary: "Removes the oldest entries of a stream.",
    complexity: "O(N) for N removed entries, with a small factor",
    args: &[key("key", KeyAccess::Update), TRIM, REFERENCES],
    flags: Flags::WRITE,
    tips: VARIES,
    spec_flags: KeySpecFlags::Flags(&["RW", "delete"]),
    ..STREAM
};

fn xtrim(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let mut options = TrimOptions::default();
    while !args.is_empty() {
        if !options.parse_next(args)? {
            return Err(ErrorReply::Syntax);
        }
    }
    options.check_limit()?;
    if options.to.is_none() {
        return Err(ErrorReply::text("ERR syntax error, XTRIM must be called with a trimming strategy"));
    }
    let references = options.references();
    let trim = options.finish(cx.engine.limits.of_stream())?;
    let (mut removed, mut deletions) = (0, Deletions::default());
    if let Some(mut stream) = cx.store.open::<Stream>(key)? {
        removed = trim.map_or(0, |trim| stream.trim(trim, references, &mut deletions));
        if removed == 0 {
            stream.unchanged();
        }
    }
    cx.event_if(removed > 0, EventClass::Stream, "xtrim", key.bytes);
    if let Some(trim) = trim.filter(|_| removed > 0 && cx.is_recorded()) {
        replicate_trim(cx, key, trim.to, deletions)?;
    }
    cx.reply.int(removed as i64);
    REPLIED
}

/// Replicates a trim that has removed entries.
pub fn replicate_trim(
    cx: &Ctx<'_>,
    key: Key<'_>,
    to: TrimStrategy,
    mut deletions: Deletions,
) -> Result<(), ErrorReply> {
    let stream = cx.store.peek_collection::<Stream>(key)?;
    let first_id = stream.map_or(StreamId::MIN, |stream| stream.log().counters().first_id);
    // `ACKED` can leave entries before those that it removes.
    let has_gap = first_id != StreamId::MIN && deletions.entries.last().is_some_and(|last| *last > first_id);
    if !has_gap {
        let kept = exact_trim_words(cx, key, to)?;
        let head = [&b"XTRIM"[..], key.bytes].into_iter();
        cx.replicate(&head.chain(kept.iter().map(Vec::as_slice)).collect::<Vec<&[u8]>>());
        deletions.entries.clear();
    }
    replicate_deletions(cx, key, &deletions);
    Ok(())
}

/// The arguments that trim a replica to exactly the current state. Approximate trimming may have kept more entries than
/// asked for.
pub fn exact_trim_words(cx: &Ctx<'_>, key: Key<'_>, to: TrimStrategy) -> Result<Vec<Vec<u8>>, ErrorReply> {
    let Some(stream) = cx.store.peek_collection::<Stream>(key)? else { return Ok(Vec::new()) };
    let first = stream.log().range(StreamId::MIN, StreamId::MAX).next();
    Ok(match (to, first) {
        (TrimStrategy::MinId(_), Some(first)) => {
            vec![b"MINID".to_vec(), b"=".to_vec(), first.id.text().as_bytes().to_vec()]
        }
        _ => vec![b"MAXLEN".to_vec(), b"=".to_vec(), stream.len().to_string().into_bytes()],
    })
}

/// The trimming options parsed so far.
#[derive(Default)]
pub struct TrimOptions {
    to: Option<TrimStrategy>,
    is_approximate: bool,
    limit: Option<u64>,
    references: Option<ReferencePolicy>,
}

/// Parses `KEEPREF`, `DELREF` or `ACKED`. Returns false if the next argument is none, or if there was one before.
pub fn parse_references(args: &mut Args<'_>, references: &mut Option<ReferencePolicy>) -> bool {
    let names = [
        ("KEEPREF", ReferencePolicy::Keep),
        ("DELREF", ReferencePolicy::Release),
        ("ACKED", ReferencePolicy::Acknowledged),
    ];
    let found = names.into_iter().find(|(name, _)| references.is_none() && args.take(name));
    *references = references.or(found.map(|(_, policy)| policy));
    found.is_some()
}

impl TrimOptions {
    /// Parses one option with its value. Returns `false` if the next argument is none.
    pub fn parse_next(&mut self, args: &mut Args<'_>) -> Result<bool, ErrorReply> {
        if parse_references(args, &mut self.references) {
            return Ok(true);
        }
        if args.len() < 2 {
            return Ok(false);
        }
        if args.take("MAXLEN") {
            self.parse_strategy(args)?;
            let len =
                u64::try_from(args.int()?).map_err(|_| ErrorReply::text("ERR The MAXLEN argument must be >= 0."))?;
            self.to = Some(TrimStrategy::Length(len));
        } else if args.take("MINID") {
            self.parse_strategy(args)?;
            self.to = Some(TrimStrategy::MinId(parse_id(args.word()?)?));
        } else if args.take("LIMIT") {
            let limit =
                u64::try_from(args.int()?).map_err(|_| ErrorReply::text("ERR The LIMIT argument must be >= 0."))?;
            self.limit = Some(limit);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Parses the operator between a strategy and its threshold.
    fn parse_strategy(&mut self, args: &mut Args<'_>) -> Result<(), ErrorReply> {
        if self.to.is_some() {
            return Err(ErrorReply::text(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        if args.len() > 1 {
            self.is_approximate = args.take("~");
            if !self.is_approximate {
                args.take("=");
            }
        }
        Ok(())
    }

    /// Returns an error for a `LIMIT` without a strategy. Redis accepts `LIMIT 0` here, which means no limit.
    pub fn check_limit(&self) -> Result<(), ErrorReply> {
        if self.to.is_none() && self.limit.is_some_and(|limit| limit > 0) {
            return Err(ErrorReply::text(
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
            ));
        }
        Ok(())
    }

    /// What happens to removed entries that are pending in groups.
    pub fn references(&self) -> ReferencePolicy {
        self.references.unwrap_or_default()
    }

    /// Converts the options to the trim to perform, if any.
    pub fn finish(self, limits: NodeLimits) -> Result<Option<StreamTrim>, ErrorReply> {
        self.check_limit()?;
        if self.limit.is_some() && !self.is_approximate {
            return Err(ErrorReply::text("ERR syntax error, LIMIT cannot be used without the special ~ option"));
        }
        let limit = match self.limit {
            None if self.is_approximate => Some(StreamTrim::default_limit(limits)),
            limit => limit.filter(|limit| *limit > 0),
        };
        Ok(self.to.map(|to| StreamTrim { to, is_approximate: self.is_approximate, limit }))
    }
}
