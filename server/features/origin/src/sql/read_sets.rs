//! Records what a load of a join is about to read, so that only changes of those rows invalidate its key.
//!
//! The query for that is made for the rule, but may lack an index or a right that the rule's own one has. It must not become
//! a burden then. So the time by which it exceeds a multiple of the rule's is a debt, and with too much of that, loads go
//! without it. Their keys depend on whole tables.

use super::SqlOrigin;
use super::rows::Row;
use super::statement::QueryOutcome;
use crate::capture::Target;
use crate::error::{FailureKind, LoadError};
use crate::load::LoadRequest;
use crate::pattern::Template;
use crate::source::{Source, TAGS_MAX};
use larder_capture::{ReadSetQuery, ReadSets, UNRECORDED_TAG};
use parking_lot::Mutex;
use std::sync::Once;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The query may take this many times as long as the rule's own, and a moment more.
const TIME_FACTOR: u32 = 5;
const TIME_MARGIN: Duration = Duration::from_millis(2);
/// Beyond this debt, loads go without the query. It is also the longest time that they wait for it beyond its share.
const DEBT_MAX: Duration = Duration::from_secs(1);
/// How long it takes to pay off one unit of debt.
const PAYOFF_FACTOR: u32 = 20;
/// The tags of a key that are left to clients.
const SPARE_TAGS: usize = 4;

/// The account of a rule's queries for read sets.
pub(crate) struct Recording {
    account: Mutex<Account>,
    warning: Once,
}

impl Default for Recording {
    fn default() -> Recording {
        Recording { account: Mutex::default(), warning: Once::new() }
    }
}

#[derive(Default)]
struct Account {
    /// When the debt is paid off.
    paid_at: Option<Instant>,
    /// The time of the rule's last query.
    usual: Duration,
}

impl Account {
    fn debt(&self, now: Instant) -> Duration {
        self.paid_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now) / PAYOFF_FACTOR)
    }

    /// The time limit of the next query. `None` if there is to be none.
    fn limit(&self, now: Instant) -> Option<Duration> {
        (self.debt(now) < DEBT_MAX).then(|| DEBT_MAX + self.usual * TIME_FACTOR)
    }

    fn charge(&mut self, spent: Duration, usual: Duration, now: Instant) {
        let debt = (self.debt(now) + spent).saturating_sub(usual * TIME_FACTOR + TIME_MARGIN);
        *self = Account { paid_at: Some(now + debt.min(2 * DEBT_MAX) * PAYOFF_FACTOR), usual };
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
        let Some((target, of_sets)) =
            found.and_then(|(it, report)| Some((it, report.dependents.get(&it.id)?.read_set.as_ref()?)))
        else {
            return query.await;
        };
        let (sets, spent) =
            self.read_sets(&requests[0], target, ReadSets::new(of_sets, parts), of_sets, values_of).await?;
        for (at, request) in requests.iter().enumerate() {
            let used = SPARE_TAGS + source.tags_of(&request.key).map_or(0, |tags| tags.len());
            let tags = sets.as_ref().and_then(|sets| sets.tags(at, TAGS_MAX.saturating_sub(used)));
            let (tags, is_wide) = tags.unwrap_or_else(|| (vec![UNRECORDED_TAG.to_owned()], true));
            if is_wide {
                source.count(|counts| &counts.wide_loads);
            }
            request.read_tags.get_or_init(|| tags.iter().map(|suffix| target.tag_with(suffix)).collect());
        }
        if spent.is_some() {
            source.origin.wait_for_rate().await;
        }
        let started = Instant::now();
        let result = query.await;
        if let Some(spent) = spent {
            target.recording.account.lock().charge(spent, started.elapsed(), Instant::now());
        }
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
    ) -> Result<(Option<ReadSets<'q>>, Option<Duration>), LoadError> {
        let source = &request.source;
        let limit = target.recording.account.lock().limit(Instant::now());
        let Some(limit) = limit.filter(|_| sets.is_useful()) else { return Ok((None, None)) };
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
        target.recording.warning.call_once(|| {
            tracing::warn!(
                keys = target.label(),
                cause = source.origin.without_secrets(&error.cause),
                query = statement.text,
                "the query for the rows that a key depends on has failed with {error}, so such keys depend on whole \
                 tables; check that the user may read the tables, and that indexes serve the query"
            );
        });
        Ok((None, Some(2 * DEBT_MAX)))
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The share of a minute that goes to queries with these times, if loads follow each other.
    fn share(spent_ms: u64, usual_ms: u64) -> f64 {
        let [spent, usual] = [spent_ms, usual_ms].map(Duration::from_millis);
        let start = Instant::now();
        let mut now = start;
        let mut account = Account::default();
        let mut total = Duration::ZERO;
        while now - start < Duration::from_secs(60) {
            if account.limit(now).is_some() {
                total += spent;
                now += spent;
                account.charge(spent, usual, now);
            }
            now += usual;
        }
        total.div_duration_f64(now - start)
    }

    #[test]
    fn a_query_runs_always_if_it_is_about_as_fast_as_the_rule_and_rarely_if_not() {
        assert!(share(40, 10) > 0.79);
        assert!(share(300, 1) < 0.1);
    }
}
