//! The life of a node, from its start to its end. `docs/internals/life.md` has the diagram.
//!
//! A stop first lets other nodes take over what they can. What happens next depends on who has the data then:
//!
//! * If other nodes have it, the node closes its connections, and saves afterwards.
//! * If it still is the node's own, the node **seals** it: no write runs any more. It saves, lets the cluster record the
//!   stop, and only then closes. So a failed save can cancel the stop.
//!
//! Either way it saves once, and no write runs after the save.

#[cfg(test)]
mod tests;

use crate::node_state::StopIntent;
use crate::orchestrator::StopImpact;
use std::time::Duration;

/// How long a stage may wait for a single decision of the cluster, whatever `shutdown-timeout` says. That covers an election.
pub const DECISION_MAX: Duration = Duration::from_secs(3);

/// How long a node waits for connections to go elsewhere.
pub const LINGER_MAX: Duration = Duration::from_secs(2);

/// How long a former primary redirects clients at least.
const LINGER_MIN: Duration = Duration::from_millis(100);

/// The phase that a node is in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Life {
    /// The node loads its data.
    #[default]
    Starting,
    Serving,
    Stopping(Stop),
    /// The node closes its connections, and its process ends.
    Stopped {
        deadline: Duration,
    },
}

/// A stop in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stop {
    pub stage: StopStage,
    /// When the stage began.
    since: Duration,
    /// The end of `shutdown-timeout`.
    deadline: Duration,
    was_primary: bool,
    /// Whether the node wants other shards to take its slots.
    vacates: bool,
    /// The leader's latest answer.
    impact: Option<StopImpact>,
}

/// The stages of a stop, in their order. Each may be skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StopStage {
    /// The node serves, while others take its shard, its slots or its vote.
    HandingOver,
    /// Clients and other nodes close their connections, and a replica receives the end of its primary's stream.
    Leaving,
    /// A replica leaves the in-sync set, so that no write waits for it.
    Withdrawing,
    /// The data is sealed, and is being saved.
    Saving,
    /// The cluster records that the shard has stopped in order.
    Recording,
}

/// What was asked of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StopOptions {
    /// The setting `shutdown-timeout`.
    pub timeout: Duration,
    /// Whether the node hands nothing over.
    pub is_urgent: bool,
    /// Whether it stops even if its data cannot be saved.
    pub is_forced: bool,
    /// Whether the stop writes a snapshot, or completes an append-only file.
    pub persists: bool,
    /// The setting `cluster-hand-over`.
    pub may_vacate: bool,
}

/// The node's place in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LifeRole {
    #[default]
    Standalone,
    /// The node is in cluster mode, but has no slots and follows no primary.
    Idle,
    Replica,
    /// The primary of a shard that owns slots.
    Primary,
}

/// What the cluster says about the stop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderAnswer {
    #[default]
    Pending,
    /// No majority of the voters can be reached, so there will be no answer.
    Unavailable,
    Given(StopImpact),
}

/// The state of the node at one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LifeFacts {
    /// `None` unless the node is asked to stop.
    pub request: Option<StopOptions>,
    pub is_loading: bool,
    pub role: LifeRole,
    pub answer: LeaderAnswer,
    /// Whether the node is a primary, and the leader has named a replica to take its shard.
    pub has_successor: bool,
    /// Whether a shard has had no room for the node's slots since the stop began.
    pub are_heirs_full: bool,
    /// Whether clients or other nodes still depend on connections that they are about to close.
    pub has_lingering_connections: bool,
    /// Whether a feature needs more time.
    pub is_delayed_by_feature: bool,
    /// Whether the node is connected to a primary whose stream has not ended.
    pub follows_open_stream: bool,
    pub is_in_sync: bool,
    /// Whether [`LifeAction::SealAndSave`] has succeeded, once it has ended.
    pub is_saved: Option<bool>,
    /// Whether the node has saved its shard's last write, and the topology does not say so yet.
    pub is_stop_unrecorded: bool,
}

/// What the node has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LifeAction {
    /// Tell clients and the cluster that the node is about to stop.
    Announce,
    /// Log why the stop waits.
    ExplainWait(StopImpact),
    /// Log that the slots are moving to other shards.
    ExplainVacating,
    /// Log why the remaining slots stay.
    ExplainKeptSlots,
    /// Log what is not served once the node has stopped.
    ExplainImpact(StopImpact),
    /// Hold all writes, end the replication stream, and save.
    SealAndSave,
    /// Cancel the stop, and serve again.
    Resume,
    /// Close all connections, save if that is still due, and end.
    Close,
}

impl Life {
    /// Advances as far as the facts allow. All times come from one monotonic clock.
    pub fn step(&mut self, now: Duration, facts: &LifeFacts) -> Vec<LifeAction> {
        let mut actions = Vec::new();
        let next = match (*self, facts.request) {
            (Life::Stopped { .. }, _) => *self,
            (Life::Starting, None) if facts.is_loading => Life::Starting,
            (Life::Starting | Life::Serving, None) => Life::Serving,
            (Life::Starting | Life::Serving, Some(options)) => {
                Stop::begin(now, options, facts, &mut actions).step(now, options, facts, &mut actions)
            }
            (Life::Stopping(stop), Some(options)) => stop.step(now, options, facts, &mut actions),
            (Life::Stopping(_), None) => unreachable!("only `Resume` takes a request back"),
        };
        if let (Life::Stopping(before), Life::Stopping(after)) = (*self, next) {
            assert!(before.stage <= after.stage, "a stop passes its stages in order");
            assert_eq!(before.deadline, after.deadline, "a stop has one deadline");
        }
        assert!(self.is_sealed() || !actions.contains(&LifeAction::Resume), "only a failed save cancels a stop");
        assert!(!self.is_sealed() || !actions.contains(&LifeAction::SealAndSave), "a stop saves once");
        *self = next;
        actions
    }

    pub fn stage(&self) -> Option<StopStage> {
        if let Life::Stopping(stop) = self { Some(stop.stage) } else { None }
    }

    /// The end of `shutdown-timeout`, once the node stops.
    pub fn deadline(&self) -> Option<Duration> {
        match *self {
            Life::Starting | Life::Serving => None,
            Life::Stopping(Stop { deadline, .. }) | Life::Stopped { deadline } => Some(deadline),
        }
    }

    /// What the node tells the leader.
    pub fn intent(&self) -> StopIntent {
        match self {
            Life::Starting | Life::Serving => StopIntent::Stays,
            Life::Stopping(Stop { vacates: true, .. }) => StopIntent::Vacates,
            Life::Stopping(_) | Life::Stopped { .. } => StopIntent::Stops,
        }
    }

    fn is_sealed(&self) -> bool {
        self.stage() >= Some(StopStage::Saving)
    }
}

impl Stop {
    fn begin(now: Duration, options: StopOptions, facts: &LifeFacts, actions: &mut Vec<LifeAction>) -> Stop {
        if facts.role != LifeRole::Standalone {
            actions.push(LifeAction::Announce);
        }
        Stop {
            stage: StopStage::HandingOver,
            since: now,
            deadline: now + options.timeout,
            was_primary: facts.role == LifeRole::Primary,
            vacates: options.may_vacate,
            impact: None,
        }
    }

    fn step(mut self, now: Duration, options: StopOptions, facts: &LifeFacts, actions: &mut Vec<LifeAction>) -> Life {
        let is_brief = options.is_urgent || facts.role == LifeRole::Standalone;
        let stopped = Life::Stopped { deadline: if options.is_urgent { now } else { self.deadline } };
        loop {
            let has_patience = now < self.since + DECISION_MAX && facts.answer != LeaderAnswer::Unavailable;
            let next = match self.stage {
                StopStage::HandingOver => {
                    if !is_brief && self.is_being_replaced(now, facts, actions) {
                        break;
                    }
                    self.vacates = false;
                    actions.extend(self.impact.map(LifeAction::ExplainImpact));
                    Some(StopStage::Leaving)
                }
                StopStage::Leaving if !is_brief && self.lingers(now, facts) => break,
                StopStage::Leaving => match facts.role {
                    // The shard's other copies stop too if this is the last, and it may be the first to return.
                    LifeRole::Replica if !is_brief && self.impact.is_some_and(|impact| !impact.is_last_copy) => {
                        Some(StopStage::Withdrawing)
                    }
                    LifeRole::Standalone if !options.persists => None,
                    LifeRole::Standalone | LifeRole::Primary if !facts.is_loading => {
                        actions.push(LifeAction::SealAndSave);
                        return Life::Stopping(Stop { stage: StopStage::Saving, since: now, ..self });
                    }
                    _ => None,
                },
                StopStage::Withdrawing if facts.is_in_sync && has_patience => break,
                StopStage::Withdrawing => None,
                StopStage::Saving => match facts.is_saved {
                    None => break,
                    Some(true) => Some(StopStage::Recording),
                    Some(false) if options.is_forced || !options.persists => None,
                    Some(false) => {
                        actions.push(LifeAction::Resume);
                        return Life::Serving;
                    }
                },
                StopStage::Recording if facts.is_stop_unrecorded && has_patience => break,
                StopStage::Recording => None,
            };
            let Some(stage) = next else {
                actions.push(LifeAction::Close);
                return stopped;
            };
            self.stage = stage;
            self.since = now;
        }
        Life::Stopping(self)
    }

    /// Takes the leader's answer. Returns whether waiting lets other nodes take over more.
    fn is_being_replaced(&mut self, now: Duration, facts: &LifeFacts, actions: &mut Vec<LifeAction>) -> bool {
        let has_time = now < self.deadline;
        let has_time_for_decision = has_time || now < self.since + DECISION_MAX;
        let impact = match facts.answer {
            LeaderAnswer::Pending => return has_time_for_decision,
            LeaderAnswer::Unavailable => return false,
            LeaderAnswer::Given(impact) => impact,
        };
        let before = self.impact.replace(impact).unwrap_or_default();
        if self.vacates && impact.is_vacating {
            if has_time && !facts.are_heirs_full {
                actions.extend((!before.is_vacating).then_some(LifeAction::ExplainVacating));
                return true;
            }
            self.vacates = false;
            actions.push(LifeAction::ExplainKeptSlots);
        }
        if has_time && impact.should_wait() {
            let has_new_reason = !before.should_wait() || before.is_vote_needed != impact.is_vote_needed;
            actions.extend(has_new_reason.then_some(LifeAction::ExplainWait(impact)));
            return true;
        }
        facts.has_successor && has_time_for_decision
    }

    fn lingers(&self, now: Duration, facts: &LifeFacts) -> bool {
        let has_handed_over = self.was_primary && facts.role != LifeRole::Primary;
        let stops_with_primary = self.impact.is_some_and(|impact| impact.is_last_copy);
        has_handed_over && now < self.since + LINGER_MIN
            || facts.has_lingering_connections && now < self.since + LINGER_MAX
            || (facts.is_delayed_by_feature || stops_with_primary && facts.follows_open_stream) && now < self.deadline
    }
}
