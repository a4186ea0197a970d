//! Commands without keys on `forward-port`: none passes one node off as the whole cluster. Their rows have a [`Reach`].

use super::Call;
use larder_config::table;
use larder_engine::cluster::{ClusterView, Health};
use larder_engine::command_info::CommandInfo;
use larder_engine::forwarding::ForwardPlan;
use larder_engine::peer_reply::encode_request;
use larder_engine::row::{CommandGroup, FanOut, Flags, Reach, ReplyMerge};
use larder_engine::session::Session;
use larder_request::error_reply::ErrorReply;

impl Call<'_> {
    /// The plan for a command that goes to all nodes.
    ///
    /// # Errors
    ///
    /// If it is refused on this port.
    pub(super) fn plan_for_nodes(
        &self,
        info: &CommandInfo,
        view: &ClusterView,
        session: &Session,
    ) -> Result<Option<ForwardPlan>, ErrorReply> {
        // With `routing forward`, a node has no other port on which to administer it alone.
        let is_for_all = session.is_on_forward_port(self.engine)
            || info.row.group == CommandGroup::PubSub && session.applies_to_cluster(self.engine);
        let gather = match info.reach.filter(|_| is_for_all) {
            Some(Reach::AllNodes(gather)) => gather,
            Some(Reach::AllNodesIfShared) if self.has_shared_settings()? => ReplyMerge::AllOk,
            Some(Reach::Refused(advice)) if !view.has_all_slots() => return Err(covers_one_shard(info, advice)),
            _ => return Ok(None),
        };
        let peers = self.engine.cluster.peers();
        let is_running = |id: &_| peers.get(id).is_none_or(|peer| peer.health != Health::Failed);
        let nodes: Vec<_> = view.topology.nodes().keys().copied().filter(is_running).collect();
        Ok((nodes.len() > 1).then(|| ForwardPlan::Nodes { nodes, request: encode_request(self.words.iter()), gather }))
    }

    /// Whether the settings that a request names are the same on all nodes.
    fn has_shared_settings(&self) -> Result<bool, ErrorReply> {
        let names = self.words.iter().skip(2).step_by(2);
        let rows = names.filter_map(|name| table::find(&String::from_utf8_lossy(name))).map(|id| id.row());
        let (own, shared) = rows.partition::<Vec<&table::Setting>, _>(|row| row.is_of_one_node());
        match (own.first(), shared.first()) {
            (Some(own), Some(shared)) => Err(ErrorReply::owned(format!(
                "ERR on this port, {} applies to all nodes and {} to one; set them separately",
                shared.name, own.name
            ))),
            _ => Ok(own.is_empty()),
        }
    }

    /// Checks a command of a script that has used no key so far, and so runs on whichever node its client has reached.
    pub(super) fn check_reach_of_script(&self, info: &CommandInfo, session: &Session) -> Result<(), ErrorReply> {
        let is_about_all_keys =
            matches!(info.fan_out, FanOut::AllShards(_) | FanOut::Scan) && !info.row.flags.contains(Flags::BLOCKING);
        if !is_about_all_keys || !session.applies_to_cluster(self.engine) && !session.is_forwarder() {
            return Ok(());
        }
        if !self.engine.cluster.view().has_all_slots() {
            return Err(covers_one_shard(
                info,
                "send it outside of a script, or the script to each primary's own port",
            ));
        }
        self.engine.routing_notices.admit_cross_slot(&self.engine.settings, &info.name)
    }
}

fn covers_one_shard(info: &CommandInfo, advice: &str) -> ErrorReply {
    ErrorReply::owned(format!("ERR {} would cover only one shard of this cluster; {advice}", info.row.name))
}
