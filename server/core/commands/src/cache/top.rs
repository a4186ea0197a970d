//! `CACHE.TOP`: what fills the cache, and how it is used, without any rules.

use super::*;
use crate::key_type::type_name;
use larder_engine::context::{Done, Wait};
use larder_engine::row::{FanOut, MergeReplies, ReplyMerge};
use larder_engine::session::{AwaitedSurvey, Pending};
use larder_engine::top_report::{KeyRow, NodeTotals, PrefixRow, ROWS_MAX, TopReport, TopRows, TopView, merge_replies};
use larder_engine::usage_survey::FinishedSurvey;
use larder_store::CacheEntry;

pub const TOP: Command = Command {
    name: "CACHE.TOP",
    run: top,
    summary: "Returns statistics by prefix, the most requested keys, or the largest keys.",
    complexity: "O(N) for N keys on the node, without blocking other requests",
    args: &[
        one_of("view", &[token("prefixes", "PREFIXES"), token("keys", "KEYS"), token("big", "BIG")]).optional(),
        int("count").after("COUNT").optional(),
    ],
    flags: Flags::ADMIN.union(Flags::BLOCKING).union(Flags::NO_MULTI).union(Flags::NOSCRIPT),
    databases: DatabaseArgs::All,
    fan_out: Some(FanOut::AllShards(ReplyMerge::By(MergeReplies(merge_replies)))),
    ..CACHE
};

const COUNT_DEFAULT: u64 = 10;

/// How often to check whether the survey is finished.
const POLL_MS: u64 = 5;

/// How long to wait for a new survey if there is an older one.
const WAIT_MAX_MS: u64 = 1000;

fn top(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let view = TopView::ALL.into_iter().find(|view| args.take(view.name())).unwrap_or(TopView::Prefixes);
    let count = if args.take("COUNT") { row_count(args)? } else { COUNT_DEFAULT };
    args.expect_end()?;
    let survey = match view {
        TopView::Keys => None,
        _ => match survey(cx) {
            Ok(survey) => Some(survey),
            Err(wait) => return Ok(Done::Wait(wait)),
        },
    };
    let mut report = top_report(cx.engine, cx.now_ms(), view, survey.as_deref(), count);
    if !cx.session.is_forwarder() {
        report.select(count);
    }
    report.write(cx.reply);
    REPLIED
}

/// What this node has to report. Only [`TopView::Keys`] works without a survey. The rows are not selected yet.
pub fn top_report(
    engine: &Engine,
    now_ms: u64,
    view: TopView,
    survey: Option<&FinishedSurvey>,
    count: u64,
) -> TopReport {
    let rows = match (view, survey) {
        (TopView::Prefixes, Some(survey)) => prefix_rows(engine, survey),
        (TopView::Big, Some(survey)) => large_keys(engine, now_ms, survey, count as usize),
        _ => hot_keys(engine, now_ms, count as usize),
    };
    let age_ms = survey.map_or(0, |survey| survey.finished.elapsed().as_millis() as u64);
    TopReport { totals: totals(engine, age_ms), view, rows, count: Some(count) }
}

fn row_count(args: &mut Args<'_>) -> Result<u64, ErrorReply> {
    let count = args.int()?;
    u64::try_from(count)
        .ok()
        .filter(|count| (1..=ROWS_MAX as u64).contains(count))
        .ok_or_else(|| ErrorReply::owned(format!("ERR COUNT is {count}, but must be between 1 and {ROWS_MAX}")))
}

/// A survey that started after the request, or the last one if a new one takes long or would cost too much.
pub fn survey(cx: &mut Ctx<'_>) -> Result<Arc<FinishedSurvey>, Wait> {
    let (surveys, now_ms) = (&cx.engine.usage_survey, cx.engine.clock.steady_ms());
    let request = || AwaitedSurvey { number: surveys.request(cx.engine.workers), until_ms: now_ms + WAIT_MAX_MS };
    let awaited = cx.session.pending.take_survey().unwrap_or_else(request);
    let older = || surveys.last().filter(|_| now_ms >= awaited.until_ms);
    let Some(survey) = surveys.finished(awaited.number).or_else(older) else {
        cx.session.pending = Pending::Survey(awaited);
        return Err(Wait::RetryAt(now_ms + POLL_MS));
    };
    Ok(survey)
}

fn totals(engine: &Engine, age_ms: u64) -> NodeTotals {
    let (store, stats) = (&engine.store, &engine.stats);
    let totals = store.totals();
    NodeTotals {
        nodes: 1,
        requests: stats.traffic().commands,
        requests_per_second: stats.per_second().0,
        hits: totals.counters.hits,
        misses: totals.counters.misses,
        evicted: totals.counters.evicted,
        expired: totals.counters.expired,
        entries: totals.keys.iter().sum::<usize>() as u64,
        memory: store.used_bytes(),
        memory_max: store.memory_max(),
        compression_saved: engine.compression.usage().saved_bytes(),
        age_ms,
    }
}

fn prefix_rows(engine: &Engine, survey: &FinishedSurvey) -> TopRows {
    let mut stats = engine.store.activity.prefixes();
    stats.merge(&survey.usage.prefixes);
    TopRows::Prefixes(stats.rows().into_iter().map(|(prefix, stats)| PrefixRow { prefix, stats }).collect())
}

fn key_row(db: usize, entry: CacheEntry<'_>, requests_per_second: f64) -> KeyRow {
    KeyRow {
        key: entry.key().into(),
        db: db as u64,
        kind: type_name(entry).to_owned(),
        bytes: entry.memory() as u64,
        requests_per_second,
    }
}

fn hot_keys(engine: &Engine, now_ms: u64, count: usize) -> TopRows {
    let (store, context) = (&engine.store, engine.store.context(now_ms));
    let hottest = store.activity.hottest(count, context.now_ms).into_iter().map(|hot| {
        let key = store.key(&hot.key);
        let keys = store.lock_one(key.place.stripe(), hot.db.into(), context);
        let missing = || KeyRow {
            key: hot.key.clone(),
            db: hot.db.into(),
            kind: "none".to_owned(),
            bytes: 0,
            requests_per_second: hot.per_second,
        };
        keys.entry(key).map_or_else(missing, |entry| key_row(hot.db.into(), entry, hot.per_second))
    });
    TopRows::Keys(hottest.collect())
}

fn large_keys(engine: &Engine, now_ms: u64, survey: &FinishedSurvey, count: usize) -> TopRows {
    let (store, context) = (&engine.store, engine.store.context(now_ms));
    let largest = survey.usage.largest().into_iter().filter_map(|key| {
        let mut row = store.with_large_key(key, context, |db, entry| key_row(db, entry, 0.0))?;
        row.requests_per_second = store.activity.per_second(row.db as usize, &row.key, context.now_ms);
        Some(row)
    });
    TopRows::Keys(largest.take(count).collect())
}
