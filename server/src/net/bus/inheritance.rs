//! Passes the cluster's [policies](larder_config::policies) to a node that joins.
//!
//! The member that gets the request to join sends its policies ahead of the outcome. The new node saves and applies them
//! before it becomes a member, so they hold for its first lease and its first key. They stay out of the Raft log, since
//! each member may have its own.

use super::{Bus, BusError};
use larder_base::files;
use larder_cluster::bus::Message;
use larder_cluster::id::Id;
use larder_config::policies;
use larder_operations::settings;

impl Bus {
    /// Sends this member's policies. A witness passes on those of a node with data.
    pub(super) fn offer_policies(&mut self, to: Id) {
        let text = match &self.data_node_profile {
            Some((_, policies)) => policies.clone(),
            None => self.engine.settings.policies().text(),
        };
        self.send(to, Message::Policies(text));
    }

    /// Saves and applies the offered policies that this node lacks. After an error, it can be called again.
    pub(super) fn inherit_policies(&mut self) -> Result<(), BusError> {
        let Some(text) = &self.offered_policies else { return Ok(()) };
        let engine = &self.engine;
        let (missing, skipped) = engine.settings.missing_policies(text);
        if !missing.is_empty() {
            let path = self.log_path.with_file_name(policies::FILE);
            files::replace(&path, missing.text().as_bytes()).map_err(|cause| BusError::LogFolder { path, cause })?;
            engine.barrier.run_exclusive(|| settings::inherit(engine, &missing));
            tracing::info!("inherited from the cluster: {}", missing.names());
        }
        skipped.iter().for_each(|error| tracing::warn!("a policy of the cluster is ignored: {error}"));
        self.offered_policies = None;
        Ok(())
    }
}
