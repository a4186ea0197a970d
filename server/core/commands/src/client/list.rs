//! `CLIENT LIST` and `CLIENT INFO`: one line of fields for each connection.

use super::filter::{ClientFilter, FILTERS};
use super::{OTHER_CONNECTIONS, OWN_CONNECTION, error_quoting};
use crate::field_value::FieldValue;
use crate::*;
use larder_base::number::parse_i64;
use larder_engine::clients::Client;
use std::mem::size_of;
use std::sync::atomic::Ordering::Relaxed;

pub const INFO: Command = Command {
    name: "INFO",
    run: info,
    summary: "Returns information about the connection.",
    since: "6.2.0",
    tips: &["nondeterministic_output"],
    ..OWN_CONNECTION
};

pub const LIST: Command = Command {
    name: "LIST",
    run: list,
    summary: "Returns information about all connections, or those that match all filters. NOT- negates a filter.",
    complexity: "O(N) for N connections",
    since: "2.4.0",
    args: FILTERS,
    tips: &["nondeterministic_output"],
    flags: OTHER_CONNECTIONS.flags.union(Flags::PASSES_LONG_RUN),
    ..OTHER_CONNECTIONS
};

/// The type of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientType {
    Normal,
    Primary,
    Replica,
    Subscriber,
}

impl ClientType {
    /// Parses the name of a client type.
    pub fn parse(name: &[u8]) -> Result<ClientType, ErrorReply> {
        match name.to_ascii_lowercase().as_slice() {
            b"normal" => Ok(ClientType::Normal),
            b"master" | b"primary" => Ok(ClientType::Primary),
            b"slave" | b"replica" => Ok(ClientType::Replica),
            b"pubsub" => Ok(ClientType::Subscriber),
            _ => Err(error_quoting(b"ERR Unknown client type '", name, b"'")),
        }
    }

    /// The type of a client. As in Redis, one in `MONITOR` mode is a normal client.
    pub fn of(client: &Client) -> ClientType {
        match client {
            _ if client.is_primary.load(Relaxed) => ClientType::Primary,
            _ if client.is_replica.load(Relaxed) => ClientType::Replica,
            _ if client.subscribed.is_any() => ClientType::Subscriber,
            _ => ClientType::Normal,
        }
    }
}

fn info(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let mut lines = String::new();
    push_line(&mut lines, cx.engine, cx.session.client.id, &cx.session.client);
    cx.reply.verbatim(&lines);
    REPLIED
}

fn list(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    // Redis's form with nothing but ids has an error of its own, and lists them in the given order.
    let is_filter = |word: &[u8]| FILTERS.iter().any(|filter| is_named(filter, word));
    let has_only_ids = args.len() > 1 && !args.clone().rest().skip(1).any(is_filter);
    let clients: Vec<_> = if has_only_ids && args.take("ID") {
        let ids: Result<Vec<i64>, ErrorReply> = args.rest().map(|word| parse_i64(word).ok_or(INVALID_ID)).collect();
        let known = |id: i64| u64::try_from(id).ok().and_then(|id| cx.engine.clients.get(id));
        ids?.into_iter().filter_map(known).collect()
    } else {
        let filter = ClientFilter::parse(cx.engine, args, false)?;
        cx.engine.clients.all().into_iter().filter(|client| filter.matches(cx, client)).collect()
    };
    let mut lines = String::new();
    for client in clients.iter().filter(|client| !client.is_killed()) {
        push_line(&mut lines, cx.engine, cx.session.client.id, client);
    }
    cx.reply.verbatim(&lines);
    REPLIED
}

/// Whether a word is the name of a filter, or of its negation.
fn is_named(filter: &Arg, word: &[u8]) -> bool {
    let word = word.to_ascii_uppercase();
    filter.token.is_some_and(|token| word.strip_prefix(b"NOT-").unwrap_or(&word) == token.as_bytes())
}

const INVALID_ID: ErrorReply = ErrorReply::text("ERR Invalid client ID");

/// Writes a line with all fields of Redis 7.2 in their order.
///
/// Fields for features that Larder does not have show the values of an idle connection in Redis. `argv-mem` is 0
/// because arguments are read from the query buffer in place. `oll` and `omem` are 0 because replies are in one buffer,
/// never in a list.
///
/// `active_client` is the one whose command is running.
fn push_line(lines: &mut String, engine: &Engine, active_client: u64, client: &Client) {
    let now_ms = engine.clock.now_ms();
    let idle_ms = if client.id == active_client { 0 } else { now_ms.saturating_sub(client.active_ms.load(Relaxed)) };
    let names = client.names();
    let input = client.input_bytes.load(Relaxed);
    let output = client.output_bytes.load(Relaxed);
    let buffers = client.buffer_bytes.load(Relaxed);
    let reply_buffer = client.reply_buffer_bytes.load(Relaxed);
    let fields: [(&str, &dyn FieldValue); 35] = [
        ("id", &client.id),
        ("addr", &format_args!("{}", client.address)),
        ("laddr", &format_args!("{}", client.local)),
        ("fd", &client.descriptor),
        ("name", &text_of(&names.name)),
        ("age", &(now_ms.saturating_sub(client.connected_ms) / 1000)),
        ("idle", &(idle_ms / 1000)),
        ("flags", &flags(engine, client)),
        ("db", &client.db.load(Relaxed)),
        ("sub", &client.subscribed.channels.load(Relaxed)),
        ("psub", &client.subscribed.patterns.load(Relaxed)),
        ("ssub", &client.subscribed.shard_channels.load(Relaxed)),
        ("multi", &client.queued.load(Relaxed)),
        // As in Redis 7.4.
        ("watch", &client.watching.load(Relaxed)),
        ("qbuf", &input),
        ("qbuf-free", &buffers.saturating_sub(reply_buffer).saturating_sub(input)),
        ("argv-mem", &"0"),
        ("multi-mem", &"0"),
        ("rbs", &reply_buffer),
        ("rbp", &client.reply_buffer_peak.load(Relaxed)),
        ("obl", &output),
        ("oll", &"0"),
        ("omem", &"0"),
        ("tot-mem", &(buffers + (size_of::<Client>() + size_of::<Session>()) as u64)),
        ("events", &if output > 0 { "rw" } else { "r" }),
        ("cmd", &client.last_command().map_or("NULL", |found| &found.name)),
        ("user", &text_of(&names.user)),
        ("redir", &if client.tracked.is_on() { client.tracked.redirect() as i64 } else { -1 }),
        ("resp", &client.protocol.load(Relaxed)),
        ("lib-name", &text_of(&names.library)),
        ("lib-ver", &text_of(&names.library_version)),
        // As in Redis 8.
        ("io-thread", &client.worker()),
        ("tot-net-in", &client.received_bytes.get()),
        ("tot-net-out", &client.sent_bytes.get()),
        ("tot-cmds", &client.commands.get()),
    ];
    for (name, value) in fields {
        lines.push_str(name);
        lines.push('=');
        value.append_to(lines);
        lines.push(' ');
    }
    lines.pop();
    // Valkey always has this field, but some clients of Redis refuse fields that they do not know.
    if client.follows_redirects.load(Relaxed) {
        lines.push_str(" capa=r");
    }
    lines.push('\n');
}

/// The line of the client whose command is running, without a line end.
pub fn line_of(engine: &Engine, client: &Client) -> String {
    let mut line = String::new();
    push_line(&mut line, engine, client.id, client);
    line.pop();
    line
}

/// Names are printable ASCII, except for those of some users.
fn text_of(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

/// One letter for each active mode, or `N` for none.
pub fn flags(engine: &Engine, client: &Client) -> String {
    let is_blocked = client.is_blocked() || engine.clients.is_held_by_pause(client);
    let modes = [
        (client.is_primary.load(Relaxed), 'M'),
        (client.is_replica.load(Relaxed), 'S'),
        (client.monitor.load(Relaxed), 'O'),
        (client.subscribed.is_any(), 'P'),
        (client.queued.load(Relaxed) >= 0, 'x'),
        (is_blocked, 'b'),
        (client.tracked.is_on(), 't'),
        (client.tracked.is_broken(), 'R'),
        (client.tracked.is_broadcast(), 'B'),
        (client.is_watch_broken(), 'd'),
        (client.is_killed(), 'A'),
        (client.address.is_unix(), 'U'),
        (client.reads_replica.load(Relaxed), 'r'),
        (client.no_evict.load(Relaxed), 'e'),
        (client.no_touch.load(Relaxed), 'T'),
    ];
    let letters: String = modes.iter().filter(|(on, _)| *on).map(|(_, letter)| letter).collect();
    if letters.is_empty() { "N".into() } else { letters }
}
