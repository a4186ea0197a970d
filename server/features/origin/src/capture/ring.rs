//! The last batches of a feed, in bounded memory. A node that misses one has a gap.

use crate::feed::{DependentReport, FeedBatch, LogPlace};
use crate::host::Change;
use larder_base::change_log::ChangeLog;
use std::sync::Arc;

/// The limit of a queue. It holds some seconds of the fastest feed.
const BYTES_MAX: usize = 16 << 20;
/// About what an entry of a report takes, besides its sentences.
const REPORT_ENTRY_BYTES: usize = 128;

/// Adds a batch of any size. The oldest ones make room for it.
pub(super) fn enqueue(queue: &mut ChangeLog<Arc<FeedBatch>>, batch: Arc<FeedBatch>) {
    let bytes = bytes_of(&batch);
    queue.trim(usize::MAX, BYTES_MAX.saturating_sub(bytes));
    queue.push(batch, bytes);
}

fn bytes_of(batch: &FeedBatch) -> usize {
    let of_changes: usize = batch.changes.iter().map(|(_, it)| size_of::<(usize, Change)>() + it.bytes()).sum();
    let of_dependent = |it: &DependentReport| {
        let texts = it.explanation.iter().chain(&it.advice).chain(&it.problem);
        texts.chain(it.read_set.iter().map(|query| &query.sql)).map(String::len).sum::<usize>()
    };
    let of_report = batch.report.as_ref().map_or(0, |report| {
        (report.dependents.len() + report.tables.len()) * REPORT_ENTRY_BYTES
            + report.dependents.values().map(of_dependent).sum::<usize>()
    });
    size_of::<FeedBatch>() + batch.problem.as_ref().map_or(0, String::len) + of_changes + of_report
}

/// The batches of one session of a reader.
pub(super) struct BatchRing {
    session: u64,
    queue: ChangeLog<Arc<FeedBatch>>,
    /// The last batch that had a report.
    reported: Option<Arc<FeedBatch>>,
}

impl BatchRing {
    pub(super) fn new(session: u64) -> BatchRing {
        BatchRing { session, queue: ChangeLog::default(), reported: None }
    }

    pub(super) fn session(&self) -> u64 {
        self.session
    }

    /// Gives a batch the session and the next number.
    pub(super) fn push(&mut self, batch: FeedBatch) {
        let batch = Arc::new(FeedBatch { session: self.session, number: self.queue.numbers().end, ..batch });
        if batch.report.is_some() {
            self.reported = Some(batch.clone());
        }
        enqueue(&mut self.queue, batch);
    }

    /// The batches after one. Otherwise those that a node at `place` needs, or else the newest one, with a report.
    pub(super) fn after(&self, session: u64, number: Option<u64>, place: Option<LogPlace>) -> Vec<Arc<FeedBatch>> {
        let kept = self.queue.numbers();
        let wanted = number.filter(|_| session == self.session).and_then(|number| number.checked_add(1));
        if let Some(wanted) = wanted.filter(|wanted| (kept.start..=kept.end).contains(wanted)) {
            return self.queue.since(wanted).cloned().collect();
        }
        let is_needed = |batch: &&Arc<FeedBatch>| {
            batch.span.zip(place).is_some_and(|(span, place)| span.until.log == place.log && span.is_needed_at(place))
        };
        let first = self.queue.since(0).find(is_needed).or_else(|| self.queue.since(0).next_back());
        let Some(first) = first else { return Vec::new() };
        let earlier = self.queue.since(0).rev().skip_while(|batch| batch.number > first.number);
        let report = earlier.chain(&self.reported).find_map(|batch| batch.report.clone());
        let first = Arc::new(FeedBatch { report, ..FeedBatch::clone(first) });
        let rest = self.queue.since(first.number + 1).cloned();
        std::iter::once(first).chain(rest).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::feed::{CaptureReport, LogSpan};

    fn numbers(ring: &BatchRing, session: u64, number: Option<u64>) -> Vec<u64> {
        ring.after(session, number, None).iter().map(|batch| batch.number).collect()
    }

    #[test]
    fn a_node_gets_what_it_lacks_or_else_the_newest_batch() {
        let mut ring = BatchRing::new(7);
        assert!(ring.after(0, None, None).is_empty());
        ring.push(FeedBatch { report: Some(CaptureReport::default()), ..FeedBatch::default() });
        (0..3).for_each(|_| ring.push(FeedBatch::default()));
        assert_eq!(numbers(&ring, 7, Some(0)), [1, 2, 3]);
        assert!(ring.after(7, Some(3), None).is_empty());
        for (session, number) in [(7, None), (8, Some(0)), (7, Some(4)), (7, Some(u64::MAX))] {
            assert_eq!(numbers(&ring, session, number), [3]);
            assert!(ring.after(session, number, None)[0].report.is_some());
        }
    }

    #[test]
    fn a_node_from_another_reader_goes_on_at_its_place() {
        let mut ring = BatchRing::new(7);
        ring.push(FeedBatch { report: Some(CaptureReport::default()), ..FeedBatch::default() });
        for (since, position) in [(10, 20), (20, 30), (30, 30), (30, 40)] {
            let span = Some(LogSpan { since: Some(since), until: LogPlace { log: 1, position } });
            ring.push(FeedBatch { span, ..FeedBatch::default() });
        }
        for (log, position, first) in [(1, 5, 1), (1, 20, 2), (1, 25, 2), (1, 30, 3), (1, 50, 4), (2, 20, 4)] {
            let batches = ring.after(8, Some(0), Some(LogPlace { log, position }));
            assert!(batches.iter().map(|batch| batch.number).eq(first..=4), "{position}");
            assert!(batches[0].report.is_some());
        }
    }

    #[test]
    fn old_batches_make_room() {
        let mut ring = BatchRing::new(7);
        let changes = vec![(0, Change::Invalidate("k".repeat(BYTES_MAX / 3)))];
        (0..5).for_each(|_| ring.push(FeedBatch { changes: changes.clone(), ..FeedBatch::default() }));
        assert_eq!(numbers(&ring, 7, Some(2)), [3, 4]);
        assert_eq!(numbers(&ring, 7, Some(1)), [4]);
    }
}
