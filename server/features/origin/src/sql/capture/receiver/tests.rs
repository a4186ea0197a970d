//! The gaps that a node finds in its feed.

use super::*;
use crate::config::parse;
use crate::feed::{DependentReport, LogSpan};
use std::path::Path;

const FILE: &str = "[origin.shop]\nurl = 'sqlite:a'\ncapture = true\n\
    [[rule]]\npattern = 'p:{id}'\norigin = 'shop'\nquery = 'SELECT 1'\n\
    [[invalidate]]\norigin = 'shop'\ntable = 'users'\ntags = ['team:{team}']\n";

/// A receiver with a rule and a mapping, whose `capture-lag-max` is two seconds, and `capture-outage-max` ten.
struct TestFeed {
    receiver: FeedReceiver,
    definition: CaptureDefinition,
    now: Instant,
}

impl TestFeed {
    /// It has had batch 0 of session 1.
    fn new() -> TestFeed {
        let file = parse(Path::new("o.toml"), FILE).unwrap();
        let now = Instant::now();
        let receiver = FeedReceiver::new(Duration::from_secs(2), Duration::from_secs(10), now);
        let mut feed = TestFeed { receiver, definition: file.capture_definition(&file.origins[0]), now };
        assert_eq!(feed.take(feed.reporting(1, 0)), "proven");
        feed
    }

    fn batch(&self, session: u64, number: u64) -> FeedBatch {
        FeedBatch { session, number, definition: self.definition.digest, ..FeedBatch::default() }
    }

    fn reporting(&self, session: u64, number: u64) -> FeedBatch {
        let dependents = self.definition.targets.iter().map(|it| (it.id.clone(), DependentReport::default())).collect();
        let report = CaptureReport { dependents, ..CaptureReport::default() };
        FeedBatch { report: Some(report), ..self.batch(session, number) }
    }

    /// A batch of a reader that has only the rule.
    fn without_mapping(&self, number: u64) -> FeedBatch {
        let mut batch = FeedBatch { definition: 0, ..self.reporting(1, number) };
        batch.report.as_mut().unwrap().dependents.remove(&self.definition.targets[1].id);
        batch
    }

    /// A batch with the commits between two positions.
    fn spanning(&self, session: u64, number: u64, since: u128, position: u128) -> FeedBatch {
        let span = Some(LogSpan { since: Some(since), until: LogPlace { log: 1, position } });
        FeedBatch { span, ..self.reporting(session, number) }
    }

    fn take(&mut self, batch: FeedBatch) -> String {
        show(self.receiver.take(&batch, &self.definition, self.now))
    }

    fn wait(&mut self, ms: u64) -> String {
        self.now += Duration::from_millis(ms);
        show(self.receiver.tick(&self.definition, self.now))
    }
}

fn show(events: Vec<ListenerEvent>) -> String {
    let word = |event: ListenerEvent| match event {
        ListenerEvent::Lost(_) => "lost".to_owned(),
        ListenerEvent::Resumed { .. } => "resumed".to_owned(),
        ListenerEvent::Overdue => "overdue".to_owned(),
        ListenerEvent::Synced => "synced".to_owned(),
        ListenerEvent::Proven { .. } => "proven".to_owned(),
        ListenerEvent::Checkpoint { checkpoint, .. } => checkpoint,
        ListenerEvent::Change(_, change) => change.name().to_owned(),
        ListenerEvent::Batch { changes, position } => {
            format!("{}[{}]", position.number, changes.iter().map(|(_, it)| it.name()).collect::<String>())
        }
    };
    events.into_iter().map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn batches_in_order_are_passed_on_once() {
    let mut feed = TestFeed::new();
    let batch = FeedBatch { changes: vec![(0, Change::Invalidate("p:1".to_owned()))], ..feed.batch(1, 1) };
    assert_eq!(feed.take(batch.clone()), "1[p:1]");
    assert_eq!(feed.take(batch), "");
    assert_eq!(feed.take(feed.batch(1, 2)), "2[]");
    assert_eq!(feed.wait(2000), "");
}

#[test]
fn without_spans_a_missing_batch_and_another_session_are_gaps() {
    let mut feed = TestFeed::new();
    assert_eq!(feed.take(feed.reporting(1, 2)), "lost proven");
    assert_eq!(feed.take(feed.reporting(2, 3)), "lost proven");
    assert_eq!(feed.take(FeedBatch { problem: Some("cut".to_owned()), ..feed.batch(2, 4) }), "");
    assert_eq!(feed.receiver.problem(), Some("cut"));
    assert_eq!(feed.take(feed.batch(2, 5)), "lost proven");
    // The missing batch may have had another report.
    assert_eq!(feed.take(feed.batch(2, 7)), "");
    assert_eq!(feed.receiver.problem(), Some(MISSED));
    assert_eq!(feed.take(feed.reporting(2, 8)), "lost proven");
    assert_eq!(feed.receiver.gaps, 4);
}

#[test]
fn a_feed_that_goes_on_at_the_place_of_the_node_has_no_gap() {
    let mut feed = TestFeed::new();
    assert_eq!(feed.take(feed.spanning(1, 1, 10, 20)), "1[]");
    assert_eq!(feed.take(FeedBatch { problem: Some("cut".to_owned()), ..feed.batch(1, 2) }), "");
    assert_eq!(feed.take(feed.spanning(1, 3, 20, 30)), "3[]");
    // Another reader has begun earlier.
    assert_eq!(feed.take(feed.spanning(2, 0, 10, 30)), "");
    assert_eq!(feed.take(feed.spanning(2, 1, 30, 40)), "1[]");
    assert_eq!(feed.take(feed.spanning(3, 5, 35, 50)), "5[]");
    assert_eq!(feed.receiver.gaps, 0);
    assert_eq!(feed.take(feed.spanning(4, 0, 51, 60)), "lost proven");
    let rest_of_release = Some(LogSpan { since: None, until: LogPlace { log: 1, position: 70 } });
    assert_eq!(feed.take(FeedBatch { span: rest_of_release, ..feed.reporting(4, 2) }), "lost proven");
    let of_other_log = Some(LogSpan { since: Some(70), until: LogPlace { log: 2, position: 80 } });
    assert_eq!(feed.take(FeedBatch { span: of_other_log, ..feed.reporting(5, 0) }), "lost proven");
}

#[test]
fn a_new_version_concerns_only_its_own_keys() {
    let mut feed = TestFeed::new();
    assert_eq!(feed.take(feed.spanning(1, 1, 10, 20)), "1[]");
    let mut batch = feed.spanning(2, 0, 20, 30);
    batch.report.as_mut().unwrap().dependents.get_mut(&feed.definition.targets[1].id).unwrap().version = 2;
    assert_eq!(feed.take(batch), "0[team:*t]");
}

#[test]
fn lag_costs_no_key() {
    let mut feed = TestFeed::new();
    let lagging = |batch| FeedBatch { problem: Some("lagging".to_owned()), ..batch };
    assert_eq!(feed.wait(1900), "");
    assert_eq!(feed.take(lagging(feed.spanning(1, 1, 10, 20))), "1[]");
    assert_eq!(feed.wait(200), "overdue");
    assert_eq!(feed.take(feed.spanning(1, 2, 20, 30)), "2[]");
    assert!(!feed.receiver.is_overdue() && feed.receiver.gaps == 0);
}

#[test]
fn a_long_outage_is_a_gap_in_which_mapped_keys_are_cleared_each_second() {
    let mut feed = TestFeed::new();
    assert_eq!(feed.wait(2001), "overdue");
    assert_eq!(feed.wait(8000), "");
    assert_eq!(feed.wait(2000), "lost p: team:*t");
    assert_eq!(feed.wait(999), "");
    assert_eq!(feed.wait(1), "p: team:*t");
    assert_eq!(feed.take(feed.batch(1, 1)), "proven");
    assert_eq!(feed.wait(1000), "");
    let lost = FeedBatch { problem: Some("no slot".to_owned()), has_lost_changes: true, ..feed.batch(1, 2) };
    assert_eq!(feed.take(lost), "lost");
}

#[test]
fn what_the_reader_lacks_is_cleared_alone_until_that_lasts_too_long() {
    let mut feed = TestFeed::new();
    assert_eq!(feed.take(feed.without_mapping(1)), "1[]");
    assert_eq!(feed.take(FeedBatch { synced: 1, ..feed.without_mapping(2) }), "synced 2[team:*t]");
    assert_eq!(feed.wait(1500), "team:*t");
    assert_eq!(feed.take(FeedBatch { synced: 1, ..feed.without_mapping(3) }), "3[]");
    assert_eq!(feed.wait(600), "");
    assert_eq!(feed.take(feed.without_mapping(4)), "lost");
    assert_eq!(feed.receiver.problem(), Some(OTHER_FILE));
    assert_eq!(feed.take(feed.reporting(1, 5)), "proven");
}
