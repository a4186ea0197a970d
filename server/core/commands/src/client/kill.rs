//! `CLIENT KILL`: closes connections by address or by other properties.

use super::OTHER_CONNECTIONS;
use super::filter::{ClientFilter, FILTERS};
use crate::*;

pub const KILL: Command = Command {
    name: "KILL",
    run: kill,
    summary: "Closes the connections that match all filters, or the one with an address. NOT- negates a filter, as in NOT-NAME.",
    complexity: "O(N) for N connections",
    since: "2.4.0",
    args: &[one_of("filter", &[text("old-format").shown_as("ip:port"), one_of("new-format", FILTERS).many()])],
    flags: OTHER_CONNECTIONS.flags.union(Flags::PASSES_LONG_RUN),
    ..OTHER_CONNECTIONS
};

fn kill(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let old_form = args.len() == 1;
    let filter =
        if old_form { ClientFilter::of_address(args.word()?) } else { ClientFilter::parse(cx.engine, args, true)? };
    let (killed, own) = kill_all(cx, &filter);
    match (old_form, killed) {
        (true, 0) => return Err(ErrorReply::text("ERR No such client")),
        (true, _) => cx.reply.ok(),
        (false, _) => cx.reply.count(killed),
    }
    Ok(if own { Done::Close } else { Done::Replied })
}

/// Closes the matching connections. Returns their number, and whether the client's own is among them. That one is
/// closed after its reply.
fn kill_all(cx: &Ctx<'_>, filter: &ClientFilter<'_>) -> (usize, bool) {
    let mut killed = 0;
    let mut own = false;
    for client in cx.engine.clients.all() {
        let is_own = client.id == cx.session.client.id;
        if client.is_killed() || !filter.matches(cx, &client) {
            continue;
        }
        killed += 1;
        if is_own {
            own = true;
        } else {
            client.kill();
        }
    }
    (killed, own)
}
