//! The search for a primary or a cluster among several addresses.

use super::{HEAD_START, parse_role};
use crate::cluster_map::{SlotAssignment, parse_cluster_slots};
use crate::command::cmd;
use crate::error::Error;
use crate::handshake::Role;
use crate::io::{self, Dialer, RawConnection, Task, mpsc};
use crate::options::Address;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

/// A server that has answered.
pub(super) struct FoundServer {
    pub(super) address: Address,
    pub(super) connection: RawConnection,
    pub(super) role: Role,
    /// Empty outside a cluster.
    pub(super) slots: Vec<SlotAssignment>,
}

impl FoundServer {
    /// Fails for a replica outside a cluster.
    pub(super) fn require_primary(&self) -> Result<(), Error> {
        if matches!(self.role, Role::Replica { .. }) && self.slots.is_empty() {
            return Err(self.address.unreachable("it is a replica, and the client needs the primary"));
        }
        Ok(())
    }
}

/// Returns the first primary or cluster node that answers. Failing that, returns the first replica or the first error.
///
/// Attempts start in order and overlap, as in RFC 8305. While one hangs, the finished ones are repeated, since a
/// replica may be promoted meanwhile. With `follows_replicas`, the primaries that replicas name become candidates too.
pub(super) async fn find_server(
    dialer: &Dialer,
    mut candidates: Vec<Address>,
    follows_replicas: bool,
) -> Result<FoundServer, Error> {
    let (sender, mut receiver) = mpsc::channel::<(usize, Result<FoundServer, Error>)>(1);
    let mut due: VecDeque<usize> = (0..candidates.len()).collect();
    let mut attempts: BTreeMap<usize, Task> = BTreeMap::new();
    let mut outcomes: BTreeMap<usize, Result<FoundServer, Error>> = BTreeMap::new();
    while outcomes.len() < candidates.len() {
        if let Some(index) = due.pop_front() {
            let attempt = probe(dialer.clone(), candidates[index].clone());
            let sender = sender.clone();
            let task = Task::start(async move {
                let _ = sender.send((index, attempt.await)).await;
            });
            attempts.insert(index, task);
        }
        let finished = io::with_deadline(Instant::now() + HEAD_START, receiver.recv()).await;
        let Some((index, outcome)) = finished.flatten() else {
            if due.is_empty() {
                due.extend((0..candidates.len()).filter(|index| !attempts.contains_key(index)));
            }
            continue;
        };
        if outcome.as_ref().is_ok_and(|found| found.require_primary().is_ok()) {
            return outcome;
        }
        if let Ok(FoundServer { role: Role::Replica { primary: Some(primary) }, .. }) = &outcome
            && follows_replicas
            && !candidates.contains(primary)
        {
            due.push_back(candidates.len());
            candidates.push(primary.clone());
        }
        attempts.remove(&index);
        outcomes.insert(index, outcome);
    }
    // A refusal, such as that of a password, explains more than a server that is down.
    let best = outcomes.into_values().min_by_key(|outcome| outcome.as_ref().err().map(|error| error.code().is_none()));
    best.unwrap_or_else(|| Err(Error::Config("no server is configured".to_owned())))
}

async fn probe(dialer: Dialer, address: Address) -> Result<FoundServer, Error> {
    let (mut connection, server) = dialer.dial(&address).await?;
    let mut role = server.role;
    let mut slots = Vec::new();
    let is_only_server = dialer.options.servers.iter().all(|listed| *listed == address);
    if server.is_cluster {
        let reply = dialer.query(&mut connection, &address, cmd("CLUSTER SLOTS")).await?;
        slots = parse_cluster_slots(reply, &address.host)?;
        if slots.is_empty() {
            return Err(address.unreachable("its cluster serves no slots yet"));
        }
    } else if matches!(role, Role::Replica { .. }) || (role == Role::Unknown && !is_only_server) {
        let reply = dialer.query(&mut connection, &address, cmd("ROLE")).await?;
        role = parse_role(&reply, &address).unwrap_or(role);
    }
    Ok(FoundServer { address, connection, role, slots })
}
