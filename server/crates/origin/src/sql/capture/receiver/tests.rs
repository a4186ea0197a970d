//! The gaps that a node finds in its feed.

use super::*;
use crate::config::parse;
use crate::feed::DependentReport;
use crate::host::Change;
use std::path::Path;

const FILE: &str = "[origin.shop]\nurl = 'sqlite:a'\ncapture = true\n\
    [[rule]]\npattern = 'p:{id}'\norigin = 'shop'\nquery = 'SELECT 1'\n\
    [[invalidate]]\norigin = 'shop'\ntable = 'users'\ntags = ['team:{team}']\n";

/// A receiver with a rule and a mapping, whose `capture-lag-max` is two seconds.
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
        let receiver = FeedReceiver::new(Duration::from_secs(2), now);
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
fn a_missing_batch_another_session_and_a_problem_are_gaps() {
    let mut feed = TestFeed::new();
    assert_eq!(feed.take(feed.reporting(1, 2)), "lost proven");
    assert_eq!(feed.take(feed.reporting(2, 3)), "lost proven");
    assert_eq!(feed.take(FeedBatch { problem: Some("cut".to_owned()), ..feed.batch(2, 4) }), "lost");
    assert_eq!(feed.receiver.problem(), Some("cut"));
    assert_eq!(feed.take(feed.batch(2, 5)), "proven");
    // The missing batch may have had another report.
    assert_eq!(feed.take(feed.batch(2, 7)), "lost");
    assert_eq!(feed.take(feed.batch(2, 8)), "");
    assert_eq!(feed.take(feed.reporting(2, 9)), "proven");
    assert_eq!(feed.receiver.gaps, 4);
}

#[test]
fn silence_is_a_gap_in_which_mapped_keys_are_cleared_each_second() {
    let mut feed = TestFeed::new();
    assert_eq!(feed.wait(2001), "lost p: team:*t");
    assert_eq!(feed.wait(999), "");
    assert_eq!(feed.wait(1), "p: team:*t");
    assert_eq!(feed.take(feed.batch(1, 1)), "proven");
    assert_eq!(feed.wait(1000), "");
}

#[test]
fn what_the_reader_lacks_is_cleared_alone_until_that_lasts_too_long() {
    let mut feed = TestFeed::new();
    assert_eq!(feed.take(feed.without_mapping(1)), "1[]");
    assert_eq!(feed.take(FeedBatch { synced: 1, ..feed.without_mapping(2) }), "2[team:*t]");
    assert_eq!(feed.wait(1500), "team:*t");
    assert_eq!(feed.take(FeedBatch { synced: 1, ..feed.without_mapping(3) }), "3[]");
    assert_eq!(feed.wait(600), "");
    assert_eq!(feed.take(feed.without_mapping(4)), "lost");
    assert_eq!(feed.receiver.problem(), Some(OTHER_FILE));
    assert_eq!(feed.take(feed.reporting(1, 5)), "proven");
}
