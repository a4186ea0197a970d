//! Routes `WAIT` and `WAITAOF` to the shards that have unconfirmed writes of the connection.

use super::{Call, CommandRoute, RemoteCommand, not_in_transactions};
use larder_base::number::parse_i64;
use larder_cluster::id::ShardId;
use larder_engine::cluster::ClusterView;
use larder_engine::command_info::CommandInfo;
use larder_engine::forwarding::ForwardPlan;
use larder_engine::peer_reply::encode_request;
use larder_engine::session::Session;
use larder_request::error_reply::ErrorReply;
use std::sync::atomic::Ordering::Relaxed;

impl Call<'_> {
    pub(super) fn route_wait(
        &self,
        info: &'static CommandInfo,
        view: &ClusterView,
        session: &mut Session,
    ) -> Result<CommandRoute, ErrorReply> {
        let applies_to_cluster = session.applies_to_cluster(self.engine);
        if applies_to_cluster && self.engine.cluster.has_handed_over() && session.pending.take_acks().is_some() {
            // The replicas have left during the wait. They follow the successor, which has the writes and can count them.
            session.client.take_unblocked();
            self.engine.replication.cancel_ack_wait(session.client.id);
        }
        let has_forwarded = session.forwarding.as_ref().is_some_and(|forwarding| forwarding.written.has_forwarded);
        let offset = session.client.last_write_offset.load(Relaxed);
        let is_about_this_node = !has_forwarded && (!applies_to_cluster || view.is_primary && offset > 0);
        if is_about_this_node || session.pending.acks().is_some() {
            return Ok(CommandRoute::Local);
        }
        let written = &mut session.forwarding().written;
        written.note_local(view.shard, offset);
        if has_forwarded
            && view.is_primary
            && !self.engine.replication.records_writes()
            && let Some(shard) = view.shard
        {
            // A primary that has never had a replica keeps no offsets, so the connection may have written here.
            written.note_write(shard);
        }
        // The counts stand between the name and the timeout.
        let wanted: Option<Vec<i64>> = self.words.iter().take(self.words.len() - 1).skip(1).map(parse_i64).collect();
        let shards = written.awaited(&wanted.unwrap_or_default(), view);
        if session.queue.is_some() {
            let is_elsewhere = |shard: &ShardId| Some(*shard) != view.shard;
            let needs_others = view.serving_shards().len() > 1 && shards.asked.iter().any(is_elsewhere);
            return if needs_others { Err(not_in_transactions(info)) } else { Ok(CommandRoute::Local) };
        }
        if shards.asked.is_empty() {
            return if applies_to_cluster { self.route_to_all(info, view) } else { Ok(CommandRoute::Local) };
        }
        let plan = ForwardPlan::Wait { shards: Box::new(shards), request: encode_request(self.words.iter()) };
        Ok(CommandRoute::Remote(RemoteCommand::new(plan, true)))
    }
}
