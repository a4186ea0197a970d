//! Plays the audit of one key against a database and a feed that the test controls.

use super::*;
use AuditFinding::{Checked, Different, Unstable};

fn digest(text: &str) -> ValueDigest {
    ValueDigest::of(Some(&Value::String(text.into())))
}

struct AuditedNode {
    auditor: Auditor<u8>,
    now_ms: u64,
    milli_rate: u64,
    feed: Option<FeedProgress>,
    is_applied: bool,
    cached: Option<EntryStamp>,
    loads: u64,
}

impl AuditedNode {
    fn with(cached: &str) -> AuditedNode {
        AuditedNode {
            auditor: Auditor::default(),
            now_ms: 0,
            milli_rate: 10_000,
            feed: Some(FeedProgress { session: 1, number: 0, lag_ms: 0 }),
            is_applied: true,
            cached: Some(EntryStamp { value: digest(cached), expiry_ms: Some(1) }),
            loads: 0,
        }
    }

    /// Ticks ten times a second. `load` gets the time. Returns the findings other than [`Checked`].
    fn run(&mut self, span_ms: u64, mut load: impl FnMut(u64) -> AuditLoadResult) -> Vec<AuditFinding> {
        let mut findings = Vec::new();
        for _ in 0..span_ms / 100 {
            self.now_ms += 100;
            self.auditor.tick(self.now_ms, self.milli_rate, self.feed, |_, _| self.is_applied);
            let (mut checks, new) = self.auditor.take_due(|_| self.cached);
            checks.extend((0..new).filter_map(|_| Some(AuditCheck::new(0, self.cached?))));
            for check in checks {
                self.loads += 1;
                let finding = self.auditor.finish(&check, load(self.now_ms), self.cached);
                if finding == Some(Different) {
                    self.cached = None;
                }
                findings.extend(finding.filter(|finding| *finding != Checked));
            }
        }
        findings
    }

    fn run_with(&mut self, span_ms: u64, row: &str) -> Vec<AuditFinding> {
        self.run(span_ms, |_| AuditLoadResult::Loaded(digest(row)))
    }
}

#[test]
fn a_value_that_stays_wrong_is_one_difference() {
    let mut node = AuditedNode::with("old");
    assert_eq!(node.run_with(10_000, "old"), []);
    assert_eq!(node.run_with(SETTLE_MS, "new"), []);
    assert_eq!(node.run_with(10_000, "new"), [Different]);
}

#[test]
fn an_invalidation_may_take_as_long_as_the_lag_says() {
    let mut node = AuditedNode::with("old");
    for second in 1..60 {
        node.feed = Some(FeedProgress { session: 1, number: 0, lag_ms: second * 1000 });
        assert_eq!(node.run_with(1000, "new"), []);
    }
    node.feed = Some(FeedProgress { session: 1, number: 1, lag_ms: 0 });
    assert_eq!(node.run_with(1000, "new"), [Different]);
}

#[test]
fn changes_that_are_received_but_not_applied_are_awaited() {
    let mut node = AuditedNode::with("old");
    node.is_applied = false;
    assert_eq!(node.run_with(60_000, "new"), []);
    node.is_applied = true;
    assert_eq!(node.run_with(1000, "new"), [Different]);
}

#[test]
fn the_time_for_which_the_node_stands_still_does_not_count() {
    let mut node = AuditedNode::with("old");
    node.run_with(200, "new");
    node.now_ms += 60_000;
    assert_eq!(node.run_with(1000, "new"), []);
}

#[test]
fn an_equal_value_from_a_later_load_starts_anew() {
    let mut node = AuditedNode::with("old");
    for expiry_ms in 2..20 {
        assert_eq!(node.run_with(2000, "new"), []);
        node.cached = Some(EntryStamp { value: digest("old"), expiry_ms: Some(expiry_ms) });
    }
}

#[test]
fn a_gap_ends_all_suspicions_and_nothing_is_loaded_during_it() {
    let mut node = AuditedNode::with("old");
    node.run_with(2000, "new");
    let loads = node.loads;
    node.feed = None;
    assert_eq!((node.run_with(10_000, "new"), node.loads), (vec![], loads));
    for session in 2..10 {
        node.feed = Some(FeedProgress { session, number: 0, lag_ms: 0 });
        assert_eq!(node.run_with(2000, "new"), []);
    }
}

#[test]
fn a_query_that_reads_the_clock_is_unstable() {
    let seconds = |now_ms: u64| AuditLoadResult::Loaded(digest(&(now_ms / 1000).to_string()));
    assert_eq!(AuditedNode::with("0").run(5000, seconds), [Unstable]);
}

#[test]
fn rows_in_another_order_are_no_difference() {
    let rows = r#"[{"id":1,"n":5},{"id":2,"n":6}]"#;
    assert_eq!(AuditedNode::with(rows).run_with(5000, r#"[{"id":2,"n":6},{"id":1,"n":5}]"#), [Unstable]);
    assert_eq!(AuditedNode::with(rows).run_with(5000, r#"[{"id":1,"n":6},{"id":2,"n":5}]"#), [Different]);
}

#[test]
fn a_suspect_outlasts_a_busy_origin() {
    let mut node = AuditedNode::with("old");
    node.run_with(200, "new");
    assert_eq!(node.run(10_000, |_| AuditLoadResult::Skipped), []);
    assert_eq!(node.run_with(3000, "new"), [Different]);
}

#[test]
fn the_rate_covers_all_loads() {
    for (milli_rate, expected) in [(0, 0), (100, 10), (1000, 100), (250_000, 25_000)] {
        let mut node = AuditedNode::with("old");
        node.milli_rate = milli_rate;
        node.run(100_100, |now_ms| AuditLoadResult::Loaded(digest(&now_ms.to_string())));
        assert_eq!(node.loads, expected);
    }
}

#[test]
fn digests_ignore_only_the_order_of_fields() {
    let hash = |fields: &[(&str, &str)]| {
        let fields = fields.iter().map(|(name, value)| ((*name).to_owned(), value.as_bytes().to_vec()));
        ValueDigest::of(Some(&Value::Hash(fields.collect())))
    };
    assert_eq!(hash(&[("a", "0"), ("b", "2"), ("a", "1")]), hash(&[("a", "1"), ("b", "2")]));
    assert_ne!(hash(&[("a", "2"), ("b", "1")]), hash(&[("a", "1"), ("b", "2")]));
    assert_ne!(ValueDigest::of(None), digest(""));
}
