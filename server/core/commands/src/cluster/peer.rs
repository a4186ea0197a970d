//! `CLUSTER FORWARD`: connections from other nodes that forward commands of their clients. `CLUSTER AWAIT`: what such a
//! connection sends for a client that waits for data on several nodes. `CLUSTER POSITION`: what replicas ask for to know how
//! current their data are.

use super::{Args, BlockedOn, BlockingWait, Command, Ctx, ErrorReply, Outcome, REPLIED, ROW, SINCE_LARDER, view};
use larder_cluster::bus::{ProofPurpose, verify_peer_proof};
use larder_cluster::id::Id;
use larder_engine::blocking::parse_timeout_millis;
use larder_engine::session::{AfterInterruption, ForwardedClients, SessionKind};
use larder_operations::blocked_commands::BlockOnKeys;
use larder_store::Key;
use larder_types::list::List;
use larder_types::zset::ZSet;
use std::sync::atomic::Ordering::Relaxed;

/// The defaults of a subcommand that only other nodes send.
pub const INTERNAL: Command = Command { since: SINCE_LARDER, is_internal: true, ..ROW };

/// Refuses a command that only runs on a connection from another node.
pub fn require_forwarder(cx: &Ctx<'_>) -> Result<ForwardedClients, ErrorReply> {
    match cx.session.kind {
        SessionKind::Forwarder(clients) => Ok(clients),
        _ => Err(ErrorReply::owned(format!(
            "ERR CLUSTER {} requires CLUSTER FORWARD on the same connection",
            cx.command.name
        ))),
    }
}

/// Parses `node-id proof`. Returns whether it proves that the peer is a node of the cluster.
///
/// # Errors
///
/// If this node is in no cluster.
pub fn is_authenticated(cx: &Ctx<'_>, args: &mut Args<'_>, purpose: ProofPurpose) -> Result<bool, ErrorReply> {
    let view = view(cx)?;
    let source = parse_id(args.word()?).filter(|id| view.topology.node(*id).is_some());
    let proof = parse_proof(args.word()?);
    let (Some(source), Some(proof), Some(secret)) = (source, proof, cx.engine.cluster.secret()) else {
        return Ok(false);
    };
    Ok(verify_peer_proof(purpose, secret, (source, view.me), cx.engine.cluster.incarnation(), &proof))
}

pub(super) fn parse_id(word: &[u8]) -> Option<Id> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

fn parse_proof(digits: &[u8]) -> Option<[u8; 32]> {
    let mut proof = [0; 32];
    if digits.len() != 64 {
        return None;
    }
    for (byte, pair) in proof.iter_mut().zip(digits.chunks(2)) {
        *byte = u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()?;
    }
    Some(proof)
}

/// `CLUSTER FORWARD node-id proof [username]`: the connection forwards commands of another node's clients.
///
/// They are not forwarded again. If this node does not serve their keys, the other one gets the redirection. That node
/// has checked the permissions of its clients. But scripts also call commands that their words do not name, so those of a
/// restricted user come with its name.
pub fn forward(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let node = args.peek().and_then(parse_id);
    if !is_authenticated(cx, args, ProofPurpose::Forward)? {
        return Err(ErrorReply::text("ERR only nodes of the cluster can forward commands"));
    }
    let mut clients = ForwardedClients { node, ..require_forwarder(cx).unwrap_or_default() };
    if let Some(user) = args.peek() {
        clients.are_one_user = true;
        cx.session.client.change_names(|names| names.user = user.into());
    }
    cx.session.log_in_node(SessionKind::Forwarder(clients));
    cx.session.client.is_forwarder.store(true, Relaxed);
    cx.reply.ok();
    REPLIED
}

/// `CLUSTER MAXREPLY bytes`: the clients of a forwarding connection have a user with this `max-reply-memory`.
pub fn limit_replies(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let clients = require_forwarder(cx)?;
    let reply_bytes_max = u64::try_from(args.int()?).map_err(|_| ErrorReply::NotInteger)?;
    cx.session.kind = SessionKind::Forwarder(ForwardedClients { reply_bytes_max, ..clients });
    cx.reply.ok();
    REPLIED
}

/// `CLUSTER RESEND`: the commands that follow may still run. Once this node holds or refuses one, the rest are
/// [returned](AfterInterruption).
pub fn resend(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let clients = require_forwarder(cx)?;
    cx.session.kind =
        SessionKind::Forwarder(ForwardedClients { after_interruption: AfterInterruption::Return, ..clients });
    cx.reply.ok();
    REPLIED
}

/// `CLUSTER REJOIN ticket`: the next command repeats a [polled read](larder_engine::session::PolledReads).
pub fn rejoin(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    let ticket = args.int()?;
    if let Some(polled) = &mut cx.session.polled_reads {
        polled.rejoin(ticket as u64);
    }
    cx.reply.ok();
    REPLIED
}

/// `CLUSTER PEER node-id proof`: the connection belongs to a node that follows the writes of this one, or asks on behalf of a
/// feature. It needs no user.
pub fn log_in(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if !is_authenticated(cx, args, ProofPurpose::Replicate)? {
        return Err(ErrorReply::text("ERR only the nodes of the cluster can log in with a proof"));
    }
    cx.session.log_in_node(SessionKind::ClusterReplica);
    cx.reply.ok();
    REPLIED
}

/// `CLUSTER POSITION`: replies with `id:offset`, the replication id and the offset up to which the stream has all acknowledged writes of the shard.
///
/// A former primary that has not noticed its successor yet has no lease, and returns an error.
pub fn position(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let position = cx.engine.replication.position();
    let view = view(cx)?;
    let position = position.filter(|_| cx.engine.cluster.holds_lease(&view)).ok_or(ErrorReply::ClusterDown)?;
    cx.reply.simple(&format!("{}:{}", position.id, position.offset));
    REPLIED
}

/// `CLUSTER AWAIT LIST | ZSET milliseconds key [key ...]`: replies 1 once one of the keys has data of this type, or 0
/// after the timeout. A timeout of 0 waits forever.
///
/// It removes nothing, so clients that wait for the same keys are served before the one for which this command waits.
pub fn await_data(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let blocked_on = match () {
        () if args.take("LIST") => BlockedOn::List,
        () if args.take("ZSET") => BlockedOn::ZSet,
        () => return Err(ErrorReply::Syntax),
    };
    let timeout_ms = parse_timeout_millis(args.word()?, cx.now_ms())?;
    let keys = (0..args.len()).map(|_| args.key()).collect::<Result<Vec<Key<'_>>, ErrorReply>>()?;
    let has_data = |key: &Key<'_>| match blocked_on {
        BlockedOn::List => cx.store.peek_collection::<List>(*key).is_ok_and(|list| list.is_some()),
        _ => cx.store.peek_collection::<ZSet>(*key).is_ok_and(|zset| zset.is_some()),
    };
    if keys.iter().any(has_data) {
        cx.reply.int(1);
        return REPLIED;
    }
    cx.block_on_keys(BlockingWait {
        retry_ms: None,
        keys: &keys,
        blocked_on,
        timeout_ms,
        timeout_reply: |reply| reply.int(0),
        words: None,
    })
}
