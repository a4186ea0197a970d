//! Admits nodes to the cluster, and keeps the users of this node's configuration in it.
//!
//! A node sends a [request](larder_cluster::join_request) to a member, which passes it on to the leader only if the node fits.
//! The new node takes no clients until its own entry of the log has arrived, and with it all users from before.

use super::{Bus, BusOptions, MembershipState};
use larder_cluster::bus::{ChangeOutcome, Message};
use larder_cluster::control_plane::ControlRequest;
use larder_cluster::id::Id;
use larder_cluster::join_request::{JoinMismatch, JoinRequest, NodeProfile};
use larder_cluster::topology::{NodeFacts, TopologyChange};
use larder_config::AppendSync;
use larder_engine::Engine;
use larder_engine::cluster::ClusterView;
use larder_engine::databases;
use larder_operations::users::shared;
use std::time::Duration;

/// Ticks between two attempts to record the configured users.
const USERS_TICKS: u64 = 4;

/// Ticks between two profiles for the witnesses.
const PROFILE_TICKS: u64 = 10;

/// What becomes of a request to join.
enum JoinVerdict {
    Admit,
    /// The node has to ask again. These changes come first.
    Defer(Vec<TopologyChange>),
    Refuse(JoinMismatch),
}

/// This node's profile. If it `inherits`, it leaves out the settings that it has no value of its own for.
fn profile(engine: &Engine, inherits: bool) -> NodeProfile {
    let settings = &engine.settings;
    let is_final = |name: &str| !inherits || settings.has_own_value(name);
    let sync_rank = match settings.appendfsync() {
        AppendSync::No => 0,
        AppendSync::EverySecond => 1,
        AppendSync::Always => 2,
    };
    NodeProfile {
        origins: engine.features.loader.as_ref().map(|loader| loader.definitions()).unwrap_or_default(),
        databases: is_final("databases").then_some(databases::selectable(settings) as u32),
        appendonly: is_final("appendonly").then_some(settings.appendonly()),
        saves: is_final("save").then_some(!settings.save().is_empty()),
        sync_rank: is_final("appendfsync").then_some(sync_rank),
    }
}

impl BusOptions {
    /// Whether the node is about to found a cluster by itself, whose users are therefore its own.
    pub fn founds_alone(&self) -> bool {
        self.recovered_log.is_none() && self.founder_position == Some((1, 1))
    }
}

impl Bus {
    /// Asks a member to let this node join. Founders and nodes that meet inherit nothing.
    pub(super) fn ask_to_join(&mut self, member: Id, number: u64, change: TopologyChange) {
        let is_meeting = matches!(change, TopologyChange::Meet { .. });
        let inherits = !is_meeting && !self.engine.settings.join().is_empty();
        let request = JoinRequest {
            number,
            change,
            is_founder: !is_meeting && !inherits,
            inherits,
            users: shared::configured(&self.engine),
            profile: profile(&self.engine, inherits),
        };
        self.send(member, Message::Join(Box::new(request)));
    }

    /// Handles the messages of admission. Returns the others, and the proposal for a node that is admitted.
    pub(super) fn handle_admission_message(&mut self, now: Duration, from: Id, message: Message) -> Option<Message> {
        match message {
            Message::Join(request) => return self.handle_join_request(now, from, *request),
            Message::JoinRefused { address, reason } => self.engine.cluster.joining.note_refused(now, address, reason),
            Message::Profile { profile, policies } => self.data_node_profile = Some((profile, policies)),
            other => return Some(other),
        }
        None
    }

    fn handle_join_request(&mut self, now: Duration, from: Id, request: JoinRequest) -> Option<Message> {
        let (TopologyChange::Join { node, facts, .. } | TopologyChange::Meet { node, facts, .. }) = &request.change
        else {
            return None;
        };
        let address = format!("{}:{}", facts.address.host, facts.address.port);
        let outcome = match self.judge(&request, *node, facts) {
            JoinVerdict::Admit => {
                if request.inherits {
                    self.offer_policies(from);
                }
                return Some(Message::Propose { number: request.number, change: request.change });
            }
            JoinVerdict::Defer(changes) => {
                if let MembershipState::Joined(control) = &mut self.membership {
                    for change in changes {
                        control.submit(now, 0, ControlRequest::Change(change));
                    }
                }
                ChangeOutcome::NotLeader(None)
            }
            JoinVerdict::Refuse(mismatch) => {
                let reason = mismatch.to_string();
                self.warn(format!("the node at {address} may not join: {reason}"));
                let view = self.engine.cluster.view();
                for id in view.other_nodes() {
                    self.send(id, Message::JoinRefused { address: address.clone(), reason: reason.clone() });
                }
                self.engine.cluster.joining.note_refused(now, address, reason.clone());
                ChangeOutcome::Refused(reason)
            }
        };
        self.send(from, Message::ChangeOutcome { number: request.number, outcome });
        None
    }

    fn judge(&self, request: &JoinRequest, node: Id, facts: &NodeFacts) -> JoinVerdict {
        let MembershipState::Joined(control) = &self.membership else { return JoinVerdict::Defer(Vec::new()) };
        let (engine, topology) = (&*self.engine, control.topology());
        let has_current_users = match topology.node(self.identity.node) {
            Some(me) => me.facts == self.facts,
            None => control.me().number == 1 && topology.cluster().is_some(),
        };
        if !has_current_users && !request.users.is_empty() {
            return JoinVerdict::Defer(Vec::new());
        }
        let predecessor = topology.nodes().iter().find_map(|(id, other)| {
            let is_gone = *id != node && *id != self.identity.node && !self.links_by_node.contains_key(id);
            (is_gone && other.facts.address == facts.address).then_some(*id)
        });
        // The users of founders and replacements count before they are members, so no node is open in the meantime.
        let recorded = predecessor.and_then(|id| topology.configured_users(id));
        let edits = shared::edits(engine, topology, predecessor, &request.users);
        if let Some(node) = predecessor
            && recorded.is_some_and(|recorded| *recorded != request.users)
        {
            let users_digest = topology.users_digest();
            let change =
                TopologyChange::ConfigureUsers { node, configured: request.users.clone(), edits, users_digest };
            return JoinVerdict::Defer(vec![change]);
        }
        if (request.is_founder || predecessor.is_some()) && !edits.is_empty() {
            let changes = edits.into_iter().map(|(name, rules)| TopologyChange::SetUser { name, rules });
            return JoinVerdict::Defer(changes.collect());
        }
        if recorded.is_none() && shared::are_open(engine, topology.users()) && !shared::are_open(engine, &request.users)
        {
            return JoinVerdict::Refuse(JoinMismatch::OpenCluster);
        }
        let cluster = match &self.data_node_profile {
            _ if facts.is_witness => return JoinVerdict::Admit,
            _ if !self.facts.is_witness => profile(engine, false),
            Some((of_data_node, _)) => of_data_node.clone(),
            None => return JoinVerdict::Admit,
        };
        match request.compare(&cluster, predecessor.is_some()) {
            Ok(()) => JoinVerdict::Admit,
            Err(mismatch) => JoinVerdict::Refuse(mismatch),
        }
    }

    /// Lets clients in once the topology has this node. Founders also wait for the others, which may bring the
    /// password that their own configuration lacks.
    pub(super) fn end_wait_for_users(&self, view: &ClusterView) {
        let has_founders = view.topology.nodes().len() as u64 >= self.settings.founding_nodes;
        if view.topology.node(view.me).is_some() && (has_founders || !view.slot_ranges().is_empty()) {
            self.engine.cluster.joining.set_waiting(false);
        }
    }

    /// Must be called at every tick of a member.
    pub(super) fn tick_admission(&mut self, now: Duration) {
        let MembershipState::Joined(control) = &mut self.membership else { return };
        let view = self.engine.cluster.view();
        if view.is_outdated || view.topology.node(view.me).is_none() {
            return;
        }
        if self.ticks.is_multiple_of(USERS_TICKS) {
            if let Some(change) = shared::pending_change(&self.engine) {
                control.submit(now, 0, ControlRequest::Change(change));
            } else if !std::mem::replace(&mut self.has_reported_users, true) {
                shared::report_differences(&self.engine);
            }
        }
        if self.ticks.is_multiple_of(PROFILE_TICKS) && !self.facts.is_witness {
            for (id, _) in view.topology.nodes().iter().filter(|(_, node)| node.facts.is_witness) {
                let policies = self.engine.settings.policies().text();
                self.send(*id, Message::Profile { profile: profile(&self.engine, false), policies });
            }
        }
    }
}
