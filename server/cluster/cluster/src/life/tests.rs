//! Stops in single situations. The simulation in the server plays them with data and other nodes.

use super::LifeAction::{Announce, Close, ExplainImpact, ExplainKeptSlots, ExplainVacating, Resume, SealAndSave};
use super::*;

const TIMEOUT: Duration = Duration::from_secs(10);
const OPTIONS: StopOptions =
    StopOptions { timeout: TIMEOUT, is_urgent: false, is_forced: false, persists: true, may_vacate: true };
const LAST_COPY: StopImpact =
    StopImpact { is_last_copy: true, is_vote_needed: false, is_replacement_coming: false, is_vacating: false };

struct StoppingNode {
    life: Life,
    facts: LifeFacts,
    now: Duration,
}

impl StoppingNode {
    fn new(role: LifeRole, options: StopOptions) -> StoppingNode {
        let facts = LifeFacts { request: Some(options), role, ..LifeFacts::default() };
        StoppingNode { life: Life::Serving, facts, now: Duration::ZERO }
    }

    #[track_caller]
    fn expect_after(&mut self, time: Duration, actions: &[LifeAction]) {
        self.now += time;
        assert_eq!(self.life.step(self.now, &self.facts), actions);
    }

    #[track_caller]
    fn expect(&mut self, actions: &[LifeAction]) {
        self.expect_after(Duration::ZERO, actions);
    }
}

#[test]
fn a_failed_save_cancels_the_stop_unless_it_is_forced() {
    for (is_forced, action) in [(false, Resume), (true, Close)] {
        let mut node = StoppingNode::new(LifeRole::Standalone, StopOptions { is_forced, ..OPTIONS });
        node.expect(&[SealAndSave]);
        node.expect_after(10 * TIMEOUT, &[]);
        node.facts.is_saved = Some(false);
        node.expect(&[action]);
        assert_eq!(node.life == Life::Serving, !is_forced);
    }
}

#[test]
fn a_node_that_is_loading_saves_nothing() {
    let mut node = StoppingNode::new(LifeRole::Standalone, OPTIONS);
    node.life = Life::Starting;
    node.facts.is_loading = true;
    node.expect(&[Close]);
}

#[test]
fn slots_that_have_not_moved_in_time_are_saved_and_the_stop_is_recorded() {
    let mut node = StoppingNode::new(LifeRole::Primary, OPTIONS);
    node.expect(&[Announce]);
    let vacating = StopImpact { is_vacating: true, ..LAST_COPY };
    node.facts.answer = LeaderAnswer::Given(vacating);
    node.expect(&[ExplainVacating]);
    assert_eq!(node.life.intent(), StopIntent::Vacates);
    node.expect_after(TIMEOUT, &[ExplainKeptSlots, ExplainImpact(vacating), SealAndSave]);
    assert_eq!(node.life.intent(), StopIntent::Stops);
    node.facts.is_saved = Some(true);
    node.facts.is_stop_unrecorded = true;
    node.expect_after(TIMEOUT, &[]);
    node.facts.is_stop_unrecorded = false;
    node.expect(&[Close]);
}

#[test]
fn a_primary_without_a_majority_waits_for_nobody() {
    let mut node = StoppingNode::new(LifeRole::Primary, OPTIONS);
    node.facts.answer = LeaderAnswer::Unavailable;
    node.expect(&[Announce, SealAndSave]);
    node.facts.is_saved = Some(true);
    node.facts.is_stop_unrecorded = true;
    node.expect(&[Close]);
}

#[test]
fn an_urgent_request_cuts_a_hand_over_short() {
    let mut node = StoppingNode::new(LifeRole::Primary, OPTIONS);
    node.expect(&[Announce]);
    node.facts.request = Some(StopOptions { is_urgent: true, ..OPTIONS });
    node.expect(&[SealAndSave]);
}

#[test]
fn a_primary_hands_over_to_its_replica_even_without_a_timeout() {
    let mut node = StoppingNode::new(LifeRole::Primary, StopOptions { timeout: Duration::ZERO, ..OPTIONS });
    node.facts.answer = LeaderAnswer::Given(StopImpact::default());
    node.facts.is_in_sync = true;
    node.facts.has_successor = true;
    node.expect(&[Announce]);
    node.facts.has_successor = false;
    node.facts.role = LifeRole::Replica;
    node.expect(&[ExplainImpact(StopImpact::default())]);
    node.expect_after(LINGER_MIN, &[]);
    assert_eq!(node.life.stage(), Some(StopStage::Withdrawing));
    node.facts.is_in_sync = false;
    node.expect(&[Close]);
}
