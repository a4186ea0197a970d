//! Records what a load of a join is about to read, so that only changes of those rows invalidate its key.
//!
//! The query for that must not become a burden. The rule's [`Account`] decides when loads go without it. Their keys then depend
//! on whole tables.

mod account;

use super::SqlOrigin;
use super::rows::Row;
use super::statement::QueryOutcome;
use crate::capture::Target;
use crate::error::{FailureKind, LoadError};
use crate::feed::DependentReport;
use crate::load::LoadRequest;
use crate::pattern::Template;
use crate::source::{Source, TAGS_MAX};
use account::{Account, DEBT_MAX, Skip};
use larder_capture::{ReadSetQuery, ReadSets, UNRECORDED_TAG, Width};
use parking_lot::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The tags of a key that are left to clients.
const SPARE_TAGS: usize = 4;

/// The account of a rule's queries for read sets.
#[derive(Default)]
pub(crate) struct Recording {
    account: Mutex<Account>,
    /// The causes for which the log has named the rule.
    warnings: Mutex<Vec<Skip>>,
}

impl Recording {
    /// Whether the log has yet to name this cause.
    fn is_news(&self, cause: Skip) -> bool {
        let mut warnings = self.warnings.lock();
        let is_news = !warnings.contains(&cause);
        warnings.extend(is_news.then_some(cause));
        is_news
    }
}

impl SqlOrigin {
    /// Gives loads of one source their [`LoadRequest::read_tags`], and then runs their `query`. `parts` has the only part of
    /// each key if there are several, and `values_of` the values for a placeholder.
    pub(super) async fn after_read_sets<'a, T>(
        &self,
        requests: &[LoadRequest],
        parts: &[&str],
        values_of: &dyn Fn(usize) -> Vec<&'a str>,
        query: impl Future<Output = Result<T, LoadError>>,
    ) -> Result<T, LoadError> {
        let source = &requests[0].source;
        let report = source.origin.capture().and_then(|capture| capture.received.lock().applied_report.clone());
        let found = source.target.as_ref().zip(report.as_ref()).filter(|_| requests[0].read_tags.get().is_none());
        let Some((target, of_rule)) = found.and_then(|(it, report)| Some((it, report.dependents.get(&it.id)?))) else {
            return query.await;
        };
        let Some(of_sets) = &of_rule.read_set else { return query.await };
        let counts = &source.own_counts;
        let hits = counts.reads.load(Relaxed).saturating_sub(counts.loads.load(Relaxed));
        let only_key = if let [only] = requests { Some(&*only.key) } else { None };
        let limit = target.recording.account.lock().limit(only_key, hits, Instant::now());
        let sets = ReadSets::new(of_sets, parts);
        let (sets, spent) = match limit {
            Ok(limit) if sets.is_useful() => {
                self.read_sets(&requests[0], target, sets, of_sets, values_of, limit).await?
            }
            Ok(_) => (None, None),
            Err(cause) => {
                warn_of_wide_keys(target, of_rule, cause);
                (None, None)
            }
        };
        let mut width = Width::Exact;
        for (at, request) in requests.iter().enumerate() {
            let used = SPARE_TAGS + source.tags_of(&request.key).map_or(0, |tags| tags.len());
            let tags = sets.as_ref().and_then(|sets| sets.tags(at, TAGS_MAX.saturating_sub(used)));
            width = tags.as_ref().map_or(Width::Exact, |(_, width)| *width);
            let is_wide = matches!(width, Width::Tables | Width::Whole);
            if is_wide {
                warn_of_wide_keys(target, of_rule, Skip::TooManyRows);
            }
            if is_wide || tags.is_none() {
                source.count(|counts| &counts.wide_loads);
            }
            let tags = tags.map_or_else(|| vec![UNRECORDED_TAG.to_owned()], |(tags, _)| tags);
            request.read_tags.get_or_init(|| tags.iter().map(|suffix| target.tag_with(suffix)).collect());
        }
        let Some(spent) = spent else { return query.await };
        source.origin.limits.rate.wait().await;
        let started = Instant::now();
        let result = query.await;
        target.recording.account.lock().charge(only_key, width, spent, started.elapsed(), Instant::now());
        result
    }

    /// Returns the sets unless that fails, and what the query is charged if it has run.
    async fn read_sets<'a, 'q>(
        &self,
        request: &LoadRequest,
        target: &Target,
        mut sets: ReadSets<'q>,
        query: &ReadSetQuery,
        values_of: &dyn Fn(usize) -> Vec<&'a str>,
        limit: Duration,
    ) -> Result<(Option<ReadSets<'q>>, Option<Duration>), LoadError> {
        let source = &request.source;
        let statement = self.statement(source, &template_of(source, query, sets.rows_max()), values_of);
        let connection = self.pool.lend().await?;
        let mut add = |row: Row<'_>| {
            let cell = |at: usize| row.get(at).and_then(|(_, value)| value.bytes());
            let set = cell(0).and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
            sets.add_row(set.unwrap_or(usize::MAX), cell(1).unwrap_or_default(), cell(2));
            Ok(())
        };
        source.count(|counts| &counts.read_set_queries);
        let started = Instant::now();
        let limit = limit.min(request.deadline.saturating_duration_since(started) / 2);
        let result = timeout(limit, connection.query(&statement, request.deadline, &mut add)).await;
        let error = match result.unwrap_or(Err(FailureKind::Timeout.into())) {
            Ok(QueryOutcome::Ran(_)) => return Ok((Some(sets), Some(started.elapsed()))),
            Ok(QueryOutcome::UnfitValue) => return Ok((None, None)),
            Err(error) if error.kind == FailureKind::Disconnected => return Err(error),
            Err(error) => error,
        };
        if target.recording.is_news(Skip::Slow) {
            tracing::warn!(
                keys = target.label(),
                cause = source.origin.without_secrets(&error.cause),
                query = statement.text,
                "the query for the rows that a key depends on has failed with {error}, so such keys depend on whole \
                 tables; check that the user may read the tables, and that indexes serve the query"
            );
        }
        Ok((None, Some(2 * DEBT_MAX)))
    }
}

/// Names a rule whose keys depend on whole tables, once for each cause.
fn warn_of_wide_keys(target: &Target, report: &DependentReport, cause: Skip) {
    if !target.recording.is_news(cause) {
        return;
    }
    let text = match cause {
        Skip::Slow => {
            let sql =
                report.read_set.as_ref().map(|query| query.sql.split('\0').step_by(2).collect::<Vec<_>>().join("?"));
            format!(
                "the query for their rows is far slower than the rule's own; add an index for it: {}",
                sql.unwrap_or_default()
            )
        }
        Skip::TooManyRows if report.advice.is_empty() => {
            "they have too many rows to record; give the query a small LIMIT, and an order with few ties".to_owned()
        }
        Skip::TooManyRows => format!("they have too many rows to record. {}", report.advice.join(" ")),
        Skip::FewHits => "they are read too rarely to be worth a second query for their rows".to_owned(),
    };
    tracing::warn!(keys = target.label(), "some keys depend on whole tables, since {text}");
}

fn template_of(source: &Source, query: &ReadSetQuery, rows_max: usize) -> Template {
    let mut template = Template::default();
    let mut pieces = query.sql.split('\0');
    while let Some(text) = pieces.next() {
        template.end.push_str(text);
        match pieces.next().and_then(|number| number.parse().ok()).filter(|part| *part <= source.part_count()) {
            Some(0) => template.end.push_str(&rows_max.to_string()),
            Some(part) => template.holes.push((std::mem::take(&mut template.end), part)),
            None => {}
        }
    }
    template
}
