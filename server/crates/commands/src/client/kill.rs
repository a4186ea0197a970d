//! `CLIENT KILL`: closes connections by address or by other properties.

use super::list::ClientType;
use super::{OTHER_CONNECTIONS, error_quoting};
use crate::*;
use larder_engine::clients::Client;

pub const KILL: Command = Command {
    name: "KILL",
    run: kill,
    summary: "Closes the connections that match all filters, or the one with an address.",
    complexity: "O(N) for N connections",
    since: "2.4.0",
    args: &[one_of(
        "filter",
        &[
            text("old-format").shown_as("ip:port"),
            one_of(
                "new-format",
                &[
                    int("client-id").after("ID").optional().since("2.8.12"),
                    one_of("client-type", KINDS).after("TYPE").optional().since("2.8.12"),
                    text("username").after("USER").optional(),
                    text("addr").shown_as("ip:port").after("ADDR").optional(),
                    text("laddr").shown_as("ip:port").after("LADDR").optional().since("6.2.0"),
                    one_of("skipme", &[token("yes", "YES"), token("no", "NO")]).after("SKIPME").optional(),
                    int("maxage").after("MAXAGE").optional().since("7.4.0"),
                ],
            )
            .many(),
        ],
    )],
    ..OTHER_CONNECTIONS
};

/// The client types, including the old name for replicas.
const KINDS: &[Arg] = &[
    token("normal", "NORMAL"),
    token("master", "MASTER").since("3.2.0"),
    token("slave", "SLAVE"),
    token("replica", "REPLICA").since("5.0.0"),
    token("pubsub", "PUBSUB"),
];

/// Selects connections. `None` matches all.
#[derive(Default)]
struct ClientFilter<'a> {
    id: Option<u64>,
    kind: Option<ClientType>,
    address: Option<&'a [u8]>,
    local: Option<&'a [u8]>,
    user: Option<&'a [u8]>,
    /// Only connections that are at least this many seconds old.
    age_min_s: Option<u64>,
    skips_self: bool,
}

impl ClientFilter<'_> {
    fn matches(&self, client: &Client, now_ms: u64) -> bool {
        let age_s = now_ms.saturating_sub(client.connected_ms) / 1000;
        self.age_min_s.is_none_or(|least| age_s >= least)
            && self.id.is_none_or(|id| client.id == id)
            && self.kind.is_none_or(|kind| kind == ClientType::of(client))
            && self.address.is_none_or(|address| client.address.to_string().as_bytes() == address)
            && self.user.is_none_or(|user| *client.names().user == *user)
            && self.local.is_none_or(|local| client.local.to_string().as_bytes() == local)
    }
}

fn kill(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let old_form = args.len() == 1;
    let filter = if old_form {
        // An explicit address also matches the client's own connection.
        ClientFilter { address: Some(args.word()?), ..ClientFilter::default() }
    } else {
        let filter = read_filter(args)?;
        if let Some(user) = filter.user.filter(|user| cx.engine.users.get(user).is_none()) {
            return Err(error_quoting(b"ERR No such user '", user, b"'"));
        }
        filter
    };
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
        if client.is_killed() || is_own && filter.skips_self || !filter.matches(&client, cx.now_ms()) {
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

fn read_filter<'a>(args: &mut Args<'a>) -> Result<ClientFilter<'a>, ErrorReply> {
    let mut filter = ClientFilter { skips_self: true, ..ClientFilter::default() };
    while !args.is_empty() {
        if args.len() < 2 {
            return Err(ErrorReply::Syntax);
        }
        read_condition(args, &mut filter)?;
    }
    Ok(filter)
}

fn read_condition<'a>(args: &mut Args<'a>, filter: &mut ClientFilter<'a>) -> Result<(), ErrorReply> {
    if args.take("ID") {
        let id = args.int().ok().and_then(|id| u64::try_from(id).ok()).filter(|&id| id > 0);
        filter.id = Some(id.ok_or(ErrorReply::text("ERR client-id should be greater than 0"))?);
    } else if args.take("TYPE") {
        filter.kind = Some(ClientType::parse(args.word()?)?);
    } else if args.take("ADDR") {
        filter.address = Some(args.word()?);
    } else if args.take("LADDR") {
        filter.local = Some(args.word()?);
    } else if args.take("USER") {
        filter.user = Some(args.word()?);
    } else if args.take("MAXAGE") {
        let seconds = args.int().map_err(|_| ErrorReply::text("ERR maxage is not an integer or out of range"))?;
        let seconds = u64::try_from(seconds).ok().filter(|&seconds| seconds > 0);
        filter.age_min_s = Some(seconds.ok_or(ErrorReply::text("ERR maxage should be greater than 0"))?);
    } else if args.take("SKIPME") {
        filter.skips_self = yes_or_no(args)?;
    } else {
        return Err(ErrorReply::Syntax);
    }
    Ok(())
}

fn yes_or_no(args: &mut Args<'_>) -> Result<bool, ErrorReply> {
    if args.take("YES") {
        Ok(true)
    } else if args.take("NO") {
        Ok(false)
    } else {
        Err(ErrorReply::Syntax)
    }
}
