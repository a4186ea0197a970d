//! Tells a node that is down from one whose reply takes long.
//!
//! A reply may be large, or wait behind a read whose key the node loads from an origin. So a request has no short deadline.
//! Its node counts as down only if no byte arrives, and a second connection gets no answer either.

use super::breaker::is_outage;
use crate::client::check_reply;
use crate::client_inner::ClientInner;
use crate::command::cmd;
use crate::error::Error;
use crate::io;
use crate::node::NodeConnections;
use crate::options::Address;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

pub(super) struct SilenceDetector {
    client: Arc<ClientInner>,
    timeout: Duration,
    /// The second connections. Each closes when no request is overdue at its node.
    spares: Mutex<HashMap<Address, Weak<NodeConnections>>>,
}

impl SilenceDetector {
    pub(super) fn new(client: Arc<ClientInner>, timeout: Duration) -> Self {
        Self { client, timeout, spares: Mutex::default() }
    }

    /// Ends when a node has given no sign of life for the timeout, counted from `since` at the earliest.
    pub(super) async fn wait(&self, node: &NodeConnections, key: &[u8], since: Instant) -> Error {
        let mut alive_at = since;
        let mut spare = None;
        loop {
            io::sleep_until(alive_at + self.timeout / 2).await;
            if let Some(read_at) = read_after(node, alive_at) {
                alive_at = read_at;
                continue;
            }
            let spare = spare.get_or_insert_with(|| self.spare(node.address()));
            // After a stall of this process, the node still gets its time.
            let deadline = Instant::now() + self.timeout / 2;
            if Box::pin(answers(spare, key, deadline)).await {
                alive_at = Instant::now();
                continue;
            }
            io::sleep_until(deadline).await;
            if read_after(node, alive_at).is_none() {
                return Error::TimedOut { may_have_run: true };
            }
        }
    }

    fn spare(&self, address: &Address) -> Arc<NodeConnections> {
        let mut spares = self.spares.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(spare) = spares.get(address).and_then(Weak::upgrade) {
            return spare;
        }
        spares.retain(|_, spare| spare.strong_count() > 0);
        let spare = self.client.new_node(address, None);
        spares.insert(address.clone(), Arc::downgrade(&spare));
        spare
    }
}

fn read_after(node: &NodeConnections, time: Instant) -> Option<Instant> {
    node.queue().last_read_at().filter(|read_at| *read_at > time)
}

/// Asks for the key itself, since a node that forwards it may be up while its shard is down.
async fn answers(node: &NodeConnections, key: &[u8], deadline: Instant) -> bool {
    let request = cmd("PTTL").key(key);
    match io::with_deadline(deadline, node.queue().call(request.wire(), 1, deadline)).await {
        Some(Ok(frames)) => !check_reply(frames.into_vec().remove(0)).is_err_and(|error| is_outage(&error)),
        Some(Err(_)) | None => false,
    }
}
