//! `CLUSTER RECOVER`, with which `larder cluster recover` compares the logs of the survivors and continues the newest.

use super::cluster_requests::request_and_wait;
use super::{Args, Ctx, ErrorReply, Outcome, view};
use larder_cluster::control_plane::RecoveryPreview;
use larder_cluster::id::Id;
use larder_engine::cluster::ClusterRequest;
use serde_json::{Value, json};

pub fn recover(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let me = view(cx)?.me;
    let is_forced = args.take("FORCE");
    if !is_forced && !args.take("DRYRUN") {
        return Err(ErrorReply::Syntax);
    }
    args.expect_end()?;
    if is_forced {
        return request_and_wait(cx, |_| Ok(ClusterRequest::Recover), |reply, index| reply.int(index as i64));
    }
    let engine = cx.engine;
    let uses_tls = cx.session.client.uses_tls();
    request_and_wait(
        cx,
        |_| Ok(ClusterRequest::PreviewRecovery),
        |reply, _| {
            let preview = engine.cluster.recovery_preview();
            reply.text(&preview.map_or(Value::Null, |preview| preview_json(&preview, me, uses_tls)).to_string());
        },
    )
}

fn preview_json(preview: &RecoveryPreview, me: Id, uses_tls: bool) -> Value {
    let topology = &preview.topology;
    let nodes = topology.nodes().iter().map(|(id, node)| {
        json!({
            "id": id.to_string(),
            "number": node.number,
            "host": node.facts.address.host,
            "port": node.facts.client_port(uses_tls),
        })
    });
    let slot_counts = topology.slots().slot_counts();
    let shards = topology.shards().iter().map(|(id, shard)| {
        let members: Vec<String> = shard.members().map(|member| member.to_string()).collect();
        let complete = shard.members().filter(|member| shard.has_complete_copy(*member));
        let complete: Vec<String> = complete.map(|member| member.to_string()).collect();
        let slots = slot_counts.get(id).copied().unwrap_or(0);
        json!({
            "number": id.0,
            "slots": slots,
            "primary": shard.primary.to_string(),
            "members": members,
            "complete": complete,
            "abandon_after_ms": topology.abandon_delay(shard).map(|delay| delay.as_millis() as u64),
        })
    });
    let electorates: Vec<Vec<u64>> =
        preview.electorates.iter().map(|voters| voters.iter().map(|voter| voter.0).collect()).collect();
    let (term, index) = preview.last_entry;
    json!({
        "cluster": topology.cluster().map(|id| id.to_string()),
        "me": me.to_string(),
        // A string, as many JSON parsers keep only 53 bits of a number.
        "last_term": term.to_string(),
        "last_index": index.0,
        "hears_leader": preview.hears_leader,
        "electorates": electorates,
        "nodes": nodes.collect::<Vec<Value>>(),
        "shards": shards.collect::<Vec<Value>>(),
    })
}
