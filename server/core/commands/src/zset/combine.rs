//! Unions, intersections and differences of sorted sets. Members of plain sets have the score 1.

use super::{MemberFormat, ZSET, build_zset, store_result, write_member, write_members_header};
use crate::*;
use larder_base::number::{parse_f64, parse_i64};
use larder_store::{Key, LockedKeys};
use larder_types::object::Object;
use larder_types::zset::{
    Aggregate, MemberSource, ScoredMembers, WeightedSource, ZSet, difference, intersection, intersection_len, union,
};

const READ: &[&str] = &["RO", "access"];

/// The key specifications of the commands that store: a destination, then a counted list of sources.
const STORING: &[KeySpec] = &[KeySpec::range_of(1, 0, &["OW", "update"]), KeySpec::counted_at(2, READ)];

const KEYS: [Arg; 2] = [int("numkeys"), key("key", KeyAccess::Read).many()];
const DESTINATION: Arg = key("destination", KeyAccess::Write);
const WEIGHTS: Arg = int("weight").after("WEIGHTS").optional().many();
const WITHSCORES: Arg = token("withscores", "WITHSCORES").optional();
const AGGREGATE: Arg = one_of(
    "aggregate",
    &[token("sum", "SUM"), token("min", "MIN"), token("max", "MAX"), token("count", "COUNT").since("8.8.0")],
)
.after("AGGREGATE")
.optional();

pub const ZUNION: Command = Command {
    name: "ZUNION",
    run: |cx, args| combine(cx, args, ZsetOperation::Union),
    summary: "Returns the union of several sorted sets.",
    complexity: "O(N)+O(M*log(M)) for N members in all sets and M in the result",
    since: "6.2.0",
    args: &[KEYS[0], KEYS[1], WEIGHTS, AGGREGATE, WITHSCORES],
    flags: Flags::READONLY.union(Flags::MOVABLEKEYS),
    specs: &[KeySpec::counted_at(1, READ)],
    ..ZSET
};

pub const ZINTER: Command = Command {
    name: "ZINTER",
    run: |cx, args| combine(cx, args, ZsetOperation::Intersection),
    summary: "Returns the intersection of several sorted sets.",
    complexity: "O(N*K)+O(M*log(M)) for K sets, N members in the smallest and M in the result",
    ..ZUNION
};

pub const ZDIFF: Command = Command {
    name: "ZDIFF",
    run: |cx, args| combine(cx, args, ZsetOperation::Difference),
    summary: "Returns the difference between the first sorted set and all others.",
    complexity: "O(L+(N-K)*log(N)) for L members in all sets, N in the first and K in the result",
    args: &[KEYS[0], KEYS[1], WITHSCORES],
    ..ZUNION
};

fn combine(cx: &mut Ctx<'_>, args: &mut Args<'_>, operation: ZsetOperation) -> Outcome {
    let keys = source_keys(cx, args)?;
    let options = CombineOptions::parse(args, operation, keys.len(), CombineTarget::Reply)?;
    let empty = ZSet::new();
    let found = options.apply(operation, sources(&cx.store, &keys, &empty));
    write_members_header(cx.reply, found.len(), options.shown);
    for (member, score) in &found {
        write_member(cx.reply, member, *score, options.shown);
    }
    REPLIED
}

pub const ZUNIONSTORE: Command = Command {
    name: "ZUNIONSTORE",
    run: |cx, args| combine_and_store(cx, args, ZsetOperation::Union, "zunionstore"),
    summary: "Stores the union of several sorted sets in a key.",
    since: "2.0.0",
    args: &[DESTINATION, KEYS[0], KEYS[1], WEIGHTS, AGGREGATE],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::MOVABLEKEYS),
    specs: STORING,
    ..ZUNION
};

pub const ZINTERSTORE: Command = Command {
    name: "ZINTERSTORE",
    run: |cx, args| combine_and_store(cx, args, ZsetOperation::Intersection, "zinterstore"),
    summary: "Stores the intersection of several sorted sets in a key.",
    complexity: ZINTER.complexity,
    ..ZUNIONSTORE
};

pub const ZDIFFSTORE: Command = Command {
    name: "ZDIFFSTORE",
    run: |cx, args| combine_and_store(cx, args, ZsetOperation::Difference, "zdiffstore"),
    summary: "Stores the difference between the first sorted set and all others in a key.",
    complexity: ZDIFF.complexity,
    since: "6.2.0",
    args: &[DESTINATION, KEYS[0], KEYS[1]],
    ..ZUNIONSTORE
};

fn combine_and_store(cx: &mut Ctx<'_>, args: &mut Args<'_>, operation: ZsetOperation, event: &'static str) -> Outcome {
    let destination = args.key()?;
    let keys = source_keys(cx, args)?;
    let options = CombineOptions::parse(args, operation, keys.len(), CombineTarget::Store)?;
    let limits = cx.engine.limits.of_zset();
    let empty = ZSet::new();
    let found = options.apply(operation, sources(&cx.store, &keys, &empty));
    let longest = found.iter().map(|(member, _)| member.len()).max().unwrap_or(0);
    let set = build_zset(found.into_iter(), longest, &limits);
    store_result(cx, destination, set, event)
}

pub const ZINTERCARD: Command = Command {
    name: "ZINTERCARD",
    run: zintercard,
    summary: "Returns the size of the intersection of several sorted sets.",
    complexity: "O(N*K) for K sets and N members in the smallest",
    since: "7.0.0",
    args: &[KEYS[0], KEYS[1], int("limit").after("LIMIT").optional()],
    ..ZUNION
};

fn zintercard(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let keys = source_keys(cx, args)?;
    let mut limit = 0;
    while !args.is_empty() {
        if args.len() < 2 || !args.take("LIMIT") {
            return Err(ErrorReply::Syntax);
        }
        let number = parse_i64(args.word()?).and_then(|limit| usize::try_from(limit).ok());
        limit = number.ok_or(ErrorReply::text("ERR LIMIT can't be negative"))?;
    }
    let empty = ZSet::new();
    let limit = if limit == 0 { usize::MAX } else { limit };
    let count = intersection_len(&sources(&cx.store, &keys, &empty), limit);
    cx.reply.count(count);
    REPLIED
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ZsetOperation {
    Union,
    Intersection,
    Difference,
}

/// Whether to reply with the result or to store it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CombineTarget {
    Reply,
    Store,
}

/// Parses the number of keys and the keys. Checks that each holds a sorted set or a set before the options are parsed.
fn source_keys<'a>(cx: &mut Ctx<'_>, args: &mut Args<'a>) -> Result<Vec<Key<'a>>, ErrorReply> {
    let count = args.int()?;
    if count < 1 {
        return Err(ErrorReply::owned(format!("ERR at least 1 input key is needed for '{}' command", cx.name())));
    }
    let count = usize::try_from(count).ok().filter(|count| *count <= args.len()).ok_or(ErrorReply::Syntax)?;
    let mut keys = Vec::with_capacity(count);
    for _ in 0..count {
        let key = args.key()?;
        if cx.store.get(key).is_some_and(|entry| !matches!(entry.object(), Some(Object::ZSet(_) | Object::Set(_)))) {
            return Err(ErrorReply::WrongType);
        }
        keys.push(key);
    }
    Ok(keys)
}

/// The values of the keys. A missing key is an empty source.
fn sources<'a>(store: &'a LockedKeys<'_>, keys: &[Key<'_>], empty: &'a ZSet) -> Vec<&'a dyn MemberSource> {
    let source = |key: &Key<'_>| -> &'a dyn MemberSource {
        match store.entry(*key).and_then(|entry| entry.object()) {
            Some(Object::ZSet(set)) => set,
            Some(Object::Set(set)) => set,
            _ => empty,
        }
    };
    keys.iter().map(source).collect()
}

/// The options after the keys.
struct CombineOptions {
    /// One weight for each source. If empty, every weight is 1.
    weights: Vec<f64>,
    aggregate: Aggregate,
    shown: MemberFormat,
}

impl CombineOptions {
    fn parse(
        args: &mut Args<'_>,
        operation: ZsetOperation,
        sources: usize,
        target: CombineTarget,
    ) -> Result<CombineOptions, ErrorReply> {
        let mut options =
            CombineOptions { weights: Vec::new(), aggregate: Aggregate::Sum, shown: MemberFormat::Members };
        while !args.is_empty() {
            let has_scores = operation != ZsetOperation::Difference;
            if has_scores && args.len() > sources && args.take("WEIGHTS") {
                options.weights.clear();
                for _ in 0..sources {
                    let weight = parse_f64(args.word()?).ok_or(ErrorReply::text("ERR weight value is not a float"))?;
                    options.weights.push(weight);
                }
            } else if has_scores && args.len() > 1 && args.take("AGGREGATE") {
                options.aggregate = aggregate(args)?;
            } else if target == CombineTarget::Reply && args.take("WITHSCORES") {
                options.shown = MemberFormat::WithScores;
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        Ok(options)
    }

    fn apply<'a>(&self, operation: ZsetOperation, sources: Vec<&'a dyn MemberSource>) -> ScoredMembers<'a> {
        if operation == ZsetOperation::Difference {
            return difference(&sources);
        }
        let weight = |index: usize| self.weights.get(index).copied().unwrap_or(1.0);
        let weighted = |(index, source)| WeightedSource { source, weight: weight(index) };
        let weighted: Vec<WeightedSource<'a>> = sources.into_iter().enumerate().map(weighted).collect();
        match operation {
            ZsetOperation::Union => union(&weighted, self.aggregate),
            ZsetOperation::Intersection | ZsetOperation::Difference => intersection(&weighted, self.aggregate),
        }
    }
}

fn aggregate(args: &mut Args<'_>) -> Result<Aggregate, ErrorReply> {
    let names =
        [("SUM", Aggregate::Sum), ("MIN", Aggregate::Min), ("MAX", Aggregate::Max), ("COUNT", Aggregate::Count)];
    names.into_iter().find(|(name, _)| args.take(name)).map(|(_, aggregate)| aggregate).ok_or(ErrorReply::Syntax)
}
