//! Commands that request a change from the cluster and wait for it (`engine/cluster/requests`).

use super::queries::find_node;
use super::{Args, Ctx, Done, ErrorReply, Outcome, REPLIED, Reply, Wait, view};
use larder_cluster::topology::{ChangeError, TopologyChange};
use larder_engine::cluster::{ClusterRequest, ClusterRequestError, ClusterView, RequestTicket};
use larder_engine::session::Pending;

/// How long a command waits for its result, and how often it checks.
const WAIT_MS_MAX: u64 = 5_000;
const POLL_MS: u64 = 5;

/// How long a command waits until this node has a change that the cluster has made.
const SETTLE_MS_MAX: u64 = 2_000;

const NO_LEADER: ErrorReply = ErrorReply::text(
    "TRYAGAIN the cluster has no leader right now; try again. If most of its voters are lost for good, run: larder cluster recover",
);

/// Submits a request on the command's first run, and waits for the result on later ones.
pub(super) fn request_and_wait(
    cx: &mut Ctx<'_>,
    make_request: impl FnOnce(&ClusterView) -> Result<ClusterRequest, ErrorReply>,
    reply: impl FnOnce(&mut Reply, u64),
) -> Outcome {
    match poll_request(cx, |view| make_request(view).map(Some))? {
        RequestProgress::Granted(epoch) => reply(cx.reply, epoch),
        RequestProgress::Pending(wait) => return Ok(Done::Wait(wait)),
    }
    REPLIED
}

/// How far the request of a command is.
enum RequestProgress {
    Pending(Wait),
    /// The change was made in this epoch; 0 if there was nothing to change.
    Granted(u64),
}

fn poll_request(
    cx: &mut Ctx<'_>,
    make_request: impl FnOnce(&ClusterView) -> Result<Option<ClusterRequest>, ErrorReply>,
) -> Result<RequestProgress, ErrorReply> {
    let (view, now_ms) = (view(cx)?, cx.engine.clock.steady_ms());
    if cx.session.in_transaction() {
        return Err(ErrorReply::text("ERR Command not allowed inside a transaction"));
    }
    let ticket = match cx.session.pending.take_cluster_request() {
        Some(ticket) => ticket,
        None => {
            let Some(request) = make_request(&view)? else { return Ok(RequestProgress::Granted(0)) };
            let number = cx.engine.cluster.submit_request(request).ok_or(NO_LEADER)?;
            RequestTicket { number, until_ms: now_ms + WAIT_MS_MAX, granted: None }
        }
    };
    if let Some(epoch) = ticket.granted {
        cx.session.pending = Pending::ClusterRequest(ticket);
        return Ok(RequestProgress::Granted(epoch));
    }
    match cx.engine.cluster.take_request_result(ticket.number) {
        Some(Ok(epoch)) => Ok(RequestProgress::Granted(epoch)),
        Some(Err(ClusterRequestError::NoLeader)) => Err(NO_LEADER),
        Some(Err(error)) => Err(ErrorReply::owned(format!("ERR {error}"))),
        None if now_ms >= ticket.until_ms => {
            cx.engine.cluster.forget_request(ticket.number);
            Err(NO_LEADER)
        }
        None => {
            cx.session.pending = Pending::ClusterRequest(ticket);
            Ok(RequestProgress::Pending(Wait::RetryAt(now_ms + POLL_MS)))
        }
    }
}

/// Requests a change for an operator, and replies with `OK` once this node has it and `is_settled` holds. There is
/// nothing to request if `make_request` returns `None`.
///
/// In a transaction, nothing waits: the requests take effect in their order, soon after the replies.
pub fn request_for_operator(
    cx: &mut Ctx<'_>,
    make_request: impl FnOnce(&ClusterView) -> Result<Option<ClusterRequest>, ErrorReply>,
    is_settled: impl FnOnce(&ClusterView) -> bool,
) -> Outcome {
    if cx.session.in_transaction() {
        if let Some(request) = make_request(&*view(cx)?)? {
            let number = cx.engine.cluster.submit_request(request).ok_or(NO_LEADER)?;
            cx.engine.cluster.forget_request(number);
        }
        cx.reply.ok();
        return REPLIED;
    }
    let epoch = match poll_request(cx, make_request)? {
        RequestProgress::Granted(epoch) => epoch,
        RequestProgress::Pending(wait) => return Ok(Done::Wait(wait)),
    };
    let view = view(cx)?;
    let is_done = view.topology.epoch() >= epoch && is_settled(&view);
    if !await_topology(cx, epoch, SETTLE_MS_MAX, is_done) {
        return Ok(Done::Wait(Wait::RetryAt(cx.engine.clock.steady_ms() + POLL_MS)));
    }
    cx.reply.ok();
    REPLIED
}

/// Lets a command wait for a state of the topology, but not for longer than `max_ms`. Returns whether the wait is over.
pub fn await_topology(cx: &mut Ctx<'_>, epoch: u64, max_ms: u64, is_done: bool) -> bool {
    let now_ms = cx.engine.clock.steady_ms();
    let before = cx.session.pending.take_cluster_request().filter(|ticket| ticket.granted.is_some());
    let until_ms = before.map_or(now_ms + max_ms, |ticket| ticket.until_ms);
    let is_over = is_done || now_ms >= until_ms;
    if !is_over {
        cx.session.pending = Pending::ClusterRequest(RequestTicket { number: 0, until_ms, granted: Some(epoch) });
    }
    is_over
}

/// `CLUSTER FAILOVER`: promotes this replica.
pub fn fail_over(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    view(cx)?;
    if args.len() > 1 {
        return Err(ErrorReply::subcommand_syntax("CLUSTER", args.words().get(1)));
    }
    let forced = args.take("FORCE") || args.take("TAKEOVER");
    args.expect_end()?;
    let make_request = |view: &ClusterView| {
        if view.is_primary || view.shard.is_none() {
            return Err(ErrorReply::text("ERR You should send CLUSTER FAILOVER to a replica"));
        }
        Ok(ClusterRequest::Failover { node: view.me, forced })
    };
    request_and_wait(cx, make_request, |reply, _| reply.ok())
}

/// Sets or removes a rule on all nodes, for `CACHE.RULE`. `reply` gets whether that changed anything.
pub fn set_rule(cx: &mut Ctx<'_>, prefix: &[u8], fields: Option<String>, reply: fn(&mut Reply, bool)) -> Outcome {
    let prefix = std::str::from_utf8(prefix)
        .map_err(|_| ErrorReply::text("ERR the prefix of a cluster-wide rule must be UTF-8 text"))?;
    let is_so = view(cx)?.topology.rules().get(prefix) == fields.as_ref();
    if is_so && cx.session.pending.cluster_request().is_none() {
        reply(cx.reply, false);
        return REPLIED;
    }
    let prefix = prefix.to_owned();
    let epoch =
        match poll_request(cx, |_| Ok(Some(ClusterRequest::Change(TopologyChange::SetRule { prefix, fields }))))? {
            RequestProgress::Granted(epoch) => epoch,
            RequestProgress::Pending(wait) => return Ok(Done::Wait(wait)),
        };
    // The leader may answer before this node has the change, which the client's next command relies on.
    let has_change = view(cx)?.topology.epoch() >= epoch;
    if !await_topology(cx, epoch, SETTLE_MS_MAX, has_change) {
        return Ok(Done::Wait(Wait::RetryAt(cx.engine.clock.steady_ms() + POLL_MS)));
    }
    reply(cx.reply, true);
    REPLIED
}

/// Requests changes of users on the command's first run, and waits until this node has them, which `is_done` tells.
/// Returns the wait, or `None` when it is over.
///
/// Each user is an entry of its own in the log.
pub fn set_users(
    cx: &mut Ctx<'_>,
    is_done: bool,
    changes: impl FnOnce() -> Result<Vec<TopologyChange>, ErrorReply>,
) -> Result<Option<Wait>, ErrorReply> {
    let engine = cx.engine;
    if is_done {
        if let Some(ticket) = cx.session.pending.take_cluster_request() {
            engine.cluster.forget_request(ticket.number);
        }
        return Ok(None);
    }
    let make_request = |_: &ClusterView| -> Result<Option<ClusterRequest>, ErrorReply> {
        let mut changes = changes()?;
        // Requests take effect in their order, so the result of the last one stands for all.
        let last = changes.pop();
        for change in changes {
            let number = engine.cluster.submit_request(ClusterRequest::Change(change)).ok_or(NO_LEADER)?;
            engine.cluster.forget_request(number);
        }
        Ok(last.map(ClusterRequest::Change))
    };
    let epoch = match poll_request(cx, make_request) {
        Ok(RequestProgress::Granted(epoch)) => epoch,
        Ok(RequestProgress::Pending(wait)) => return Ok(Some(wait)),
        // The same change has arrived through another node, in an unknown epoch. The bus carries refusals as text.
        Err(error) if error == ErrorReply::owned(format!("ERR {}", ChangeError::NoChange)) => u64::MAX,
        Err(error) => return Err(error),
    };
    let has_epoch = view(cx)?.topology.epoch() >= epoch;
    let is_over = await_topology(cx, epoch, SETTLE_MS_MAX, has_epoch);
    Ok((!is_over).then_some(Wait::RetryAt(engine.clock.steady_ms() + POLL_MS)))
}

/// `CLUSTER CHANGE`, which `larder cluster` uses.
pub fn change(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let mut args = args.clone();
    let make_request = |view: &ClusterView| parse_change(view, &mut args);
    request_and_wait(cx, make_request, |reply, epoch| reply.int(epoch as i64))
}

fn parse_change(view: &ClusterView, args: &mut Args<'_>) -> Result<ClusterRequest, ErrorReply> {
    let node = |args: &mut Args<'_>| find_node(view, args.word()?).map(|(id, _)| id);
    let request = if args.take("LEAVE") {
        ClusterRequest::Change(TopologyChange::SetLeaving { node: node(args)?, is_leaving: true })
    } else if args.take("STAY") {
        ClusterRequest::Change(TopologyChange::SetLeaving { node: node(args)?, is_leaving: false })
    } else if args.take("FORGET") {
        ClusterRequest::Change(TopologyChange::Forget { node: node(args)?, forced: args.take("FORCE") })
    } else if args.take("REBALANCE") {
        ClusterRequest::Change(TopologyChange::PlaceAutomatically)
    } else if args.take("REPLICAS") {
        let count =
            u8::try_from(args.int()?).map_err(|_| ErrorReply::text("ERR a shard can have at most 255 replicas"))?;
        ClusterRequest::Change(TopologyChange::SetReplicaCount(count))
    } else if args.take("FAILOVER") {
        ClusterRequest::Failover { node: node(args)?, forced: args.take("FORCE") }
    } else {
        return Err(ErrorReply::Syntax);
    };
    args.expect_end()?;
    Ok(request)
}
