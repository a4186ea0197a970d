//! Leases that need no leader and no disk: a primary serves while other nodes have promised not to let another one serve.
//!
//! **Promises.** A primary asks several times a second. A node promises if its topology has that primary in that epoch, and
//! its promise to any earlier primary of the shard has expired. The primary counts a promise from when it asked, the other
//! node from when it answered, so the promise ends first at the primary.
//!
//! **Renewal.** A primary has a lease while it has its own promise, and those of
//!
//! * all members of its shard, or
//! * a majority of the voters. It asks them only while a member does not answer.
//!
//! **Succession.** Before its first lease of an epoch, a primary has to know that no predecessor has one.
//!
//! * Its own promise rules out a lease from all members, since it is one of them.
//! * Promises from a majority of the voters rule out a lease from another majority. Majorities from before a change of
//!   the voters need not overlap, and a restarted voter has forgotten its promises. So both wait for [`LENGTH_MAX`].
//!   That wait is needless if all members promise, too, and none has just left: any predecessor is then among them.
//!
//! The leader's decisions therefore matter only for liveness. Whatever it promotes and when, a shard has one writer.
//! The exception is a shard that is cut off as a whole, and whose primary is removed by force: nobody can tell it from
//! a dead one. With `cluster-abandon-after`, such a shard stops by itself: see [`QuietShards`].

mod abandonment;
mod promises;
#[cfg(test)]
mod tests;

use crate::id::{Id, ShardId};
use crate::round_trips::RoundTrips;
use crate::topology::{Shard, Topology};
pub use abandonment::{ABANDON_DELAY_MIN, QuietShards};
use abandonment::{PromiseTimes, VoterConfirmations};
use promises::GivenPromises;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The length of a promise between nodes that answer at once. A dead primary is replaced no sooner.
const LENGTH_MIN: Duration = Duration::from_millis(800);

/// The longest promise. Between the bounds, it follows the round trips.
pub const LENGTH_MAX: Duration = Duration::from_secs(2);

/// After its restart, a node's promises count again after this time. Until then, a shard that loses a member may have no lease.
pub fn rest_time() -> Duration {
    promises::outlasting(LENGTH_MAX)
}

/// The time between two requests of a primary that has its lease.
pub const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// The shortest time between two requests. A new primary asks this often, as others may not know of it yet.
const ASK_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// A gap between two ticks that is longer than this means that the process was suspended.
const SUSPENSION_MIN: Duration = Duration::from_secs(1);

/// A message about leases. It may get lost, or be delayed for any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseMessage {
    Request(PromiseRequest),
    /// The answer to a request, which it repeats. `None` is a refusal.
    Reply(PromiseRequest, Option<Promise>),
    /// The sender no longer serves in this epoch, and never will again.
    Release {
        shard: ShardId,
        epoch: u64,
    },
}

/// A primary's request for a promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PromiseRequest {
    pub shard: ShardId,
    pub epoch: u64,
    /// The time on the primary's clock.
    pub sent: Duration,
    pub length: Duration,
    /// Whether the primary has a lease.
    pub is_serving: bool,
    /// Whether the primary knows the receiver as a member of its shard.
    pub is_to_member: bool,
}

/// In which role a node has promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promise {
    /// The fingerprint of the voters, if the node is one of them. Otherwise 0.
    pub voters: u64,
    /// Whether all promises from before its last restart have expired.
    pub is_rested: bool,
    /// Whether its topology contains its current start, and so all that it knew before.
    pub is_registered: bool,
}

/// What the control plane knows, as far as leases depend on it.
#[derive(Clone, Debug, Default)]
pub struct LeaseView {
    topology: Arc<Topology>,
    voters: BTreeSet<u64>,
    voter_ids: BTreeSet<Id>,
    /// A number by which two nodes see whether they know the same voters. It is 0 only in the default view.
    fingerprint: u64,
}

impl LeaseView {
    /// `voters` are their numbers in the Raft log. There are none while they change.
    pub fn new(topology: Arc<Topology>, voters: BTreeSet<u64>) -> LeaseView {
        let voting = topology.nodes().iter().filter(|(_, node)| voters.contains(&node.number));
        let voter_ids = voting.map(|(id, _)| *id).collect();
        let bytes: Vec<u8> = voters.iter().flat_map(|number| number.to_le_bytes()).collect();
        LeaseView { topology, voters, voter_ids, fingerprint: larder_base::crc64::crc64(!0, &bytes) | 1 }
    }

    fn shard_of(&self, id: Id) -> Option<(ShardId, &Shard)> {
        let shard = self.topology.node(id)?.shard?;
        Some((shard, self.topology.shard(shard)?))
    }
}

/// What a replica knows of its primary. The leader replaces no primary that its replica still hears.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PrimaryContact {
    /// The time since the primary last said that it serves, or since the replica learned of it.
    pub silence: Duration,
    /// Whether the primary knows this node as a member, and so needs its promise.
    pub is_known: bool,
}

/// This node's part in the leases of all shards. See the [module documentation](self).
#[derive(Debug)]
pub struct ShardLeases {
    me: Id,
    incarnation: u64,
    view: LeaseView,
    /// Whether the view has this start of the node. Until then it may be older than a view from before the restart.
    is_registered: bool,
    /// Whether the node has had a view.
    has_view: bool,
    given: GivenPromises,
    promise_times: PromiseTimes,
    /// The setting `cluster-abandon-after`.
    abandon_delay: Option<Duration>,
    /// Until then, promises from before the node's start may be in force.
    rested_at: Duration,
    /// Until then, promises of earlier voters, and promises to a node that has left the own shard, may be in force.
    voters_settled_at: Duration,
    members_settled_at: Duration,
    /// `None` unless this node is the primary of a shard.
    term: Option<PrimaryTerm>,
    relinquished_epoch: u64,
    round_trips: RoundTrips,
    /// When the own primary last said that it serves.
    primary_heard_at: Duration,
    is_known_to_primary: bool,
    messages: Vec<(Id, LeaseMessage)>,
}

/// The time of this node as the primary of one epoch.
#[derive(Debug)]
struct PrimaryTerm {
    shard: ShardId,
    epoch: u64,
    /// The latest promise of each node, and its end.
    promises: BTreeMap<Id, (Promise, Duration)>,
    confirmations: VoterConfirmations,
    /// Whether the leases of all predecessors are known to be over.
    has_succeeded: bool,
    /// The end of the lease from a majority of the voters.
    voters_until: Duration,
    /// The end of the lease from either source.
    until: Duration,
    asked_at: Option<Duration>,
    /// When the node last had a lease, or woke from a suspension.
    served_at: Duration,
}

impl ShardLeases {
    /// `is_restart` says that an earlier process may have made promises under this id.
    pub fn new(now: Duration, (me, incarnation): (Id, u64), is_restart: bool) -> ShardLeases {
        let rested_at = if is_restart { now + rest_time() } else { now };
        ShardLeases {
            me,
            incarnation,
            view: LeaseView::default(),
            is_registered: false,
            has_view: false,
            given: GivenPromises::default(),
            promise_times: PromiseTimes { since: now, by_shard: BTreeMap::new() },
            abandon_delay: None,
            rested_at,
            voters_settled_at: rested_at,
            members_settled_at: rested_at,
            term: None,
            relinquished_epoch: 0,
            round_trips: RoundTrips::default(),
            primary_heard_at: now,
            is_known_to_primary: false,
            messages: Vec::new(),
        }
    }

    // --- events

    /// Takes a change of the topology or the voters. The caller must stop serving by [`ShardLeases::lease`] before it sends
    /// any later message, also of the control plane.
    pub fn set_view(&mut self, now: Duration, view: LeaseView) {
        let settled_at = now + promises::outlasting(LENGTH_MAX);
        if view.voters != self.view.voters && self.has_view {
            self.voters_settled_at = settled_at;
            self.promise_times.since = now;
        }
        if view.topology.cluster().is_none() {
            // The epoch may go on after a recovery, and a late release would then end a new promise.
            self.term = None;
        }
        let (before, after) = (self.view.shard_of(self.me), view.shard_of(self.me));
        let is_same_shard = before.map(|(id, _)| id) == after.map(|(id, _)| id);
        if let (Some((_, before)), Some((id, _))) = (before, after) {
            let has_left = |member| view.topology.node(member).is_none_or(|node| node.shard != Some(id));
            if is_same_shard && before.members().any(has_left) {
                self.members_settled_at = settled_at;
            }
        }
        if !is_same_shard || before.map(|(_, shard)| shard.epoch) != after.map(|(_, shard)| shard.epoch) {
            (self.primary_heard_at, self.is_known_to_primary) = (now, false);
        }
        let is_registered = view.topology.node(self.me).is_some_and(|node| node.facts.incarnation == self.incarnation);
        let led = after.filter(|(_, shard)| shard.primary == self.me && shard.has_valid_primary() && is_registered);
        let led = led.map(|(id, shard)| (id, shard.epoch)).filter(|(_, epoch)| *epoch > self.relinquished_epoch);
        if led != self.term.as_ref().map(|term| (term.shard, term.epoch)) {
            self.end_term();
            self.term = led.map(|(shard, epoch)| PrimaryTerm::new(now, shard, epoch));
        }
        self.given.forget_expired(now);
        self.promise_times.by_shard.retain(|id, _| view.topology.shard(*id).is_some());
        self.has_view = true;
        self.is_registered = is_registered;
        self.view = view;
        self.update_lease(now);
        if let Some(term) = self.term.as_mut().filter(|term| term.until <= now) {
            term.asked_at = None;
        }
    }

    /// Gives up the lease of this epoch for good, so that a successor need not wait for it.
    ///
    /// It cannot be taken back: the promotion may succeed although this node does not learn of it. If the promotion fails,
    /// the node proposes its own promotion, which starts a new epoch.
    pub fn relinquish(&mut self, epoch: u64) {
        self.relinquished_epoch = self.relinquished_epoch.max(epoch);
        if self.term.as_ref().is_some_and(|term| term.epoch <= epoch) {
            self.end_term();
        }
    }

    /// Asks for promises if that is due. Returns when to call this again; `None` means after the next view.
    pub fn tick(&mut self, now: Duration) -> Option<Duration> {
        let is_serving = self.lease().is_some_and(|(_, until)| now < until);
        let term = self.term.as_mut()?;
        let has_woken = term.asked_at.is_some_and(|at| now.saturating_sub(at) > SUSPENSION_MIN);
        if is_serving || has_woken {
            term.served_at = now;
        }
        let lapse = now.saturating_sub(term.served_at);
        let interval = if is_serving { ASK_INTERVAL } else { (lapse / 4).clamp(ASK_INTERVAL_MIN, ASK_INTERVAL) };
        if let Some(due) = term.asked_at.map(|at| at + interval).filter(|due| now < *due) {
            return Some(due);
        }
        term.asked_at = Some(now);
        self.ask(now, is_serving);
        Some(now + interval)
    }

    /// Handles a message from another node.
    pub fn receive(&mut self, now: Duration, from: Id, message: LeaseMessage) {
        match message {
            LeaseMessage::Request(request) => {
                let promise = self.promise(now, from, request);
                self.messages.push((from, LeaseMessage::Reply(request, promise)));
            }
            LeaseMessage::Reply(request, promise) => {
                self.round_trips.add(now.saturating_sub(request.sent));
                self.take_promise(from, request, promise);
                self.update_lease(now);
            }
            LeaseMessage::Release { shard, epoch } => self.given.release(shard, from, epoch),
        }
    }

    // --- state

    /// The epoch in which this node may accept writes, and until when.
    pub fn lease(&self) -> Option<(u64, Duration)> {
        self.term.as_ref().map(|term| (term.epoch, term.until))
    }

    /// The shard for which this node may accept writes now, and its epoch.
    pub fn writable_shard(&self, now: Duration) -> Option<(ShardId, u64)> {
        let (epoch, _) = self.lease().filter(|(_, until)| now < *until)?;
        Some((self.term.as_ref()?.shard, epoch))
    }

    /// For how long this primary has tried in vain to get a lease, as of its last tick. `None` if it is no primary.
    pub fn lapse(&self) -> Option<Duration> {
        self.term.as_ref().map(|term| term.asked_at.unwrap_or_default().saturating_sub(term.served_at))
    }

    pub fn primary_contact(&self, now: Duration) -> PrimaryContact {
        PrimaryContact { silence: now.saturating_sub(self.primary_heard_at), is_known: self.is_known_to_primary }
    }

    pub fn topology(&self) -> &Topology {
        &self.view.topology
    }

    /// Takes the messages to send.
    pub fn take_messages(&mut self) -> Vec<(Id, LeaseMessage)> {
        std::mem::take(&mut self.messages)
    }

    // --- as a primary

    fn ask(&mut self, now: Duration, is_serving: bool) {
        let (Some(term), Some((_, shard))) = (&self.term, self.view.shard_of(self.me)) else { return };
        let round_trip = self.round_trips.estimate();
        let length = (LENGTH_MIN + 3 * round_trip).min(LENGTH_MAX);
        let members: BTreeSet<Id> = shard.members().collect();
        // The voters are asked while there is still time for their answers.
        let others_until = term.members_until(shard.replicas.iter().copied());
        let needs_voters = !term.has_succeeded || others_until < now + 2 * ASK_INTERVAL + round_trip + ASK_INTERVAL / 2;
        let needs_voters = needs_voters || term.confirmations.are_due(now, self.abandon_delay);
        let asked = if needs_voters { &members | &self.view.voter_ids } else { members.clone() };
        let (shard, epoch) = (term.shard, term.epoch);
        for to in asked {
            let request =
                PromiseRequest { shard, epoch, sent: now, length, is_serving, is_to_member: members.contains(&to) };
            if to == self.me {
                let promise = self.promise(now, to, request);
                self.take_promise(to, request, promise);
            } else {
                self.messages.push((to, LeaseMessage::Request(request)));
            }
        }
        self.update_lease(now);
    }

    fn take_promise(&mut self, from: Id, request: PromiseRequest, promise: Option<Promise>) {
        let term = self.term.as_mut().filter(|term| (term.shard, term.epoch) == (request.shard, request.epoch));
        let (Some(term), Some(promise)) = (term, promise) else { return };
        term.confirmations.add(from, promise, request.sent, (self.view.fingerprint, self.view.voters.len()));
        let until = request.sent + request.length;
        // Replies may arrive out of order.
        if term.promises.get(&from).is_none_or(|(_, known)| *known <= until) {
            term.promises.insert(from, (promise, until));
        }
    }

    fn update_lease(&mut self, now: Duration) {
        let (Some(term), Some((_, shard))) = (&mut self.term, self.view.shard_of(self.me)) else { return };
        let majority_until = |needs_rest: bool| {
            let counts =
                |promise: &Promise| promise.voters == self.view.fingerprint && (promise.is_rested || !needs_rest);
            let of_voters = self.view.voter_ids.iter().filter_map(|id| term.promises.get(id));
            let mut ends: Vec<Duration> = of_voters.filter(|(it, _)| counts(it)).map(|(_, until)| *until).collect();
            ends.sort_unstable_by_key(|until| std::cmp::Reverse(*until));
            ends.get(self.view.voters.len() / 2).copied().unwrap_or_default()
        };
        let (own_until, members_until) = (term.members_until([self.me]), term.members_until(shard.members()));
        let (rested_until, any_until) = (majority_until(true), majority_until(false));
        term.has_succeeded |= now < own_until.min(rested_until) && now >= self.voters_settled_at
            || now < members_until.min(any_until) && now >= self.members_settled_at;
        if term.has_succeeded {
            term.voters_until = term.voters_until.max(own_until.min(rested_until));
            // A new member shortens the lease until it has promised, too. It may be the next primary.
            term.until = term.voters_until.max(members_until).min(term.confirmations.limit(self.abandon_delay));
        }
    }

    fn end_term(&mut self) {
        let Some(PrimaryTerm { shard, epoch, promises, .. }) = self.term.take() else { return };
        self.given.release(shard, self.me, epoch);
        let others = promises.into_keys().filter(|id| *id != self.me);
        self.messages.extend(others.map(|id| (id, LeaseMessage::Release { shard, epoch })));
    }

    // --- as a member or voter

    fn promise(&mut self, now: Duration, to: Id, request: PromiseRequest) -> Option<Promise> {
        let shard = self.view.topology.shard(request.shard)?;
        if (shard.primary, shard.epoch) != (to, request.epoch) || request.length > LENGTH_MAX {
            return None;
        }
        if shard.replicas.contains(&self.me) {
            self.is_known_to_primary = request.is_to_member;
            if request.is_serving {
                self.primary_heard_at = now;
            }
        }
        let voters =
            if self.is_registered && self.view.voter_ids.contains(&self.me) { self.view.fingerprint } else { 0 };
        if !self.given.give(now, to, request) {
            return None;
        }
        self.promise_times.by_shard.insert(request.shard, now);
        Some(Promise { voters, is_rested: now >= self.rested_at, is_registered: self.is_registered })
    }
}

impl PrimaryTerm {
    fn new(now: Duration, shard: ShardId, epoch: u64) -> PrimaryTerm {
        PrimaryTerm {
            shard,
            epoch,
            promises: BTreeMap::new(),
            confirmations: VoterConfirmations::default(),
            has_succeeded: false,
            voters_until: Duration::ZERO,
            until: Duration::ZERO,
            asked_at: None,
            served_at: now,
        }
    }

    /// Until when all of these nodes have promised.
    fn members_until(&self, members: impl IntoIterator<Item = Id>) -> Duration {
        let until = |id| self.promises.get(&id).map_or(Duration::ZERO, |(_, until)| *until);
        members.into_iter().map(until).min().unwrap_or(Duration::MAX)
    }
}
