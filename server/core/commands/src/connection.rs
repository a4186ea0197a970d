//! Connection commands: login, protocol version, selected database.

use super::*;
use larder_base::number::parse_i64;
use larder_base::version::REDIS_VERSION;
use larder_engine::clients::DEFAULT_USER;
use larder_engine::row::Secrets;
use larder_engine::session::{ReplyMode, SessionKind};
use larder_operations::{databases, tracking, transactions};
use larder_request::words::lower;
use std::sync::atomic::Ordering::Relaxed;

pub const COMMANDS: &[Command] = &[AUTH, ECHO, HELLO, PING, QUIT, RESET, SELECT];

const CONNECTION: Command = Command { group: CommandGroup::Connection, ..COMMAND };

/// Flags of commands that a client may send before it logs in.
const BEFORE_LOGIN: Flags = Flags::NOSCRIPT
    .union(Flags::LOADING)
    .union(Flags::STALE)
    .union(Flags::FAST)
    .union(Flags::NO_AUTH)
    .union(Flags::ALLOW_BUSY);

pub const AUTH: Command = Command {
    name: "AUTH",
    run: auth,
    summary: "Authenticates the connection.",
    complexity: "O(N) for a password of N bytes",
    args: &[text("username").optional().since("6.0.0"), text("password")],
    flags: BEFORE_LOGIN.union(Flags::CHANGES_CONNECTION).union(Flags::PASSES_LONG_RUN),
    secrets: Secrets::All,
    ..CONNECTION
};

fn auth(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.len() > 2 {
        return Err(ErrorReply::Syntax);
    }
    let user = if args.len() == 2 { Some(args.word()?) } else { None };
    let password = args.word()?;
    if user.is_none() && cx.engine.users.default_user().needs_no_password {
        return Err(ErrorReply::NoPassword);
    }
    // Memcached clients send a name in any case, and need not know that of a user.
    let user = user.filter(|name| cx.session.kind != SessionKind::Memcached || cx.engine.users.get(name).is_some());
    log_in(cx, user.unwrap_or(DEFAULT_USER), password)?;
    cx.reply.ok();
    REPLIED
}

/// Logs the client in as a user. A failure is recorded.
fn log_in(cx: &mut Ctx<'_>, name: &[u8], password: &[u8]) -> Result<(), ErrorReply> {
    let Some(user) = cx.engine.users.log_in(name, password) else {
        acl::record_failed_login(cx, name);
        return Err(ErrorReply::WrongPass);
    };
    cx.session.log_in(&user);
    cx.session.follow_users(cx.engine);
    // Nodes of a cluster may log in as `default` before they identify themselves. It counts from its next command on.
    cx.session.quota.as_mut().filter(|_| name != DEFAULT_USER).map_or(Ok(()), |quota| quota.admit_connection())
}

const ECHO: Command = Command {
    name: "ECHO",
    run: echo,
    summary: "Returns the given message.",
    args: &[text("message")],
    flags: Flags::LOADING.union(Flags::STALE).union(Flags::FAST).union(Flags::LOCKS_NOTHING),
    ..CONNECTION
};

fn echo(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    cx.reply.bulk(args.word()?);
    REPLIED
}

pub const HELLO: Command = Command {
    name: "HELLO",
    run: hello,
    summary: "Selects the protocol version, and optionally authenticates and names the connection.",
    since: "6.0.0",
    args: &[block(
        "arguments",
        &[
            int("protover"),
            block("auth", &[text("username"), text("password")]).after("AUTH").optional(),
            text("clientname").after("SETNAME").optional(),
        ],
    )
    .optional()],
    flags: BEFORE_LOGIN.union(Flags::CHANGES_CONNECTION).union(Flags::PASSES_LONG_RUN),
    secrets: Secrets::After(&["auth"], 2),
    ..CONNECTION
};

/// The options of `HELLO`.
#[derive(Default)]
struct HelloOptions<'a> {
    protocol: Option<u8>,
    login: Option<(&'a [u8], &'a [u8])>,
    name: Option<&'a [u8]>,
}

fn hello(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let options = parse_hello(args)?;
    if let Some((user, password)) = options.login {
        log_in(cx, user, password)?;
    }
    if cx.session.awaits_login(cx.engine) && !cx.session.is_exempt_from_login(cx.engine) {
        return Err(ErrorReply::text(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH \
             <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the \
             same time",
        ));
    }
    if let Some(name) = options.name {
        cx.session.client.change_names(|names| names.name = name.to_vec());
    }
    if let Some(protocol) = options.protocol {
        switch_protocol(cx, protocol);
    }
    reply_server_info(cx);
    REPLIED
}

fn parse_hello<'a>(args: &mut Args<'a>) -> Result<HelloOptions<'a>, ErrorReply> {
    let mut options = HelloOptions::default();
    if args.is_empty() {
        return Ok(options);
    }
    options.protocol = match parse_i64(args.word()?) {
        Some(version @ 2..=3) => Some(version as u8),
        Some(_) => return Err(ErrorReply::NoProto),
        None => return Err(ErrorReply::text("ERR Protocol version is not an integer or out of range")),
    };
    while !args.is_empty() {
        if args.len() > 2 && args.take("AUTH") {
            options.login = Some((args.word()?, args.word()?));
        } else if args.len() > 1 && args.take("SETNAME") {
            options.name = Some(client::checked_name(args.word()?)?);
        } else {
            let mut error = b"ERR Syntax error in HELLO option '".to_vec();
            error.extend_from_slice(args.word()?);
            error.push(b'\'');
            return Err(ErrorReply::Bytes(error));
        }
    }
    Ok(options)
}

fn switch_protocol(cx: &mut Ctx<'_>, protocol: u8) {
    if protocol != cx.reply.protocol()
        && let Some(messages) = cx.session.client.set_protocol(protocol)
    {
        cx.reply.insert_before_reply(&messages);
    }
    cx.reply.set_protocol(protocol);
}

/// Replies with information about the server, in the protocol version that was just selected.
fn reply_server_info(cx: &mut Ctx<'_>) {
    let (protocol, id) = (cx.reply.protocol(), cx.session.client.id);
    let shows_node = !cx.session.is_on_forward_port(cx.engine);
    let is_sentinel = cx.session.kind == SessionKind::Sentinel;
    let mode = if is_sentinel {
        "sentinel"
    } else if shows_node && cx.engine.cluster.is_on() {
        "cluster"
    } else {
        "standalone"
    };
    let role = if shows_node && cx.engine.store.is_replica() { "replica" } else { "master" };
    let reply = &mut *cx.reply;
    reply.map(if is_sentinel { 6 } else { 7 });
    reply.text("server");
    reply.text("redis");
    reply.text("version");
    reply.text(REDIS_VERSION);
    reply.text("proto");
    reply.int(i64::from(protocol));
    reply.text("id");
    reply.int(id as i64);
    reply.text("mode");
    reply.text(mode);
    if is_sentinel {
        reply.text("modules");
        return reply.array(0);
    }
    reply.text("role");
    reply.text(role);
    reply.text("modules");
    module_list::write(reply);
}

pub const PING: Command = Command {
    name: "PING",
    run: ping,
    summary: "Returns PONG, or the given message.",
    args: &[text("message").optional()],
    flags: Flags::FAST
        .union(Flags::WHILE_SUBSCRIBED)
        .union(Flags::REPORTS_DISK)
        .union(Flags::IN_STREAM)
        .union(Flags::LOCKS_NOTHING),
    tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
    ..CONNECTION
};

fn ping(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    match args.len() {
        0 | 1 if cx.session.is_subscriber() && cx.reply.protocol() == 2 => {
            cx.reply.array(2);
            cx.reply.text("pong");
            cx.reply.bulk(args.peek().unwrap_or(b""));
        }
        0 => cx.reply.simple("PONG"),
        1 => cx.reply.bulk(args.word()?),
        _ => return Err(ErrorReply::Arity(lower(cx.command.name.as_bytes()).into())),
    }
    REPLIED
}

pub const QUIT: Command = Command {
    name: "QUIT",
    run: quit,
    summary: "Closes the connection after its replies are sent.",
    deprecated: Some(Deprecated { since: "7.2.0", instead: "just closing the connection" }),
    flags: BEFORE_LOGIN.union(Flags::WHILE_SUBSCRIBED).union(Flags::NOT_QUEUED),
    ignores_extra_args: true,
    ..CONNECTION
};

fn quit(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.reply.ok();
    Ok(Done::Close)
}

const RESET: Command = Command {
    name: "RESET",
    run: reset,
    summary: "Resets the connection to its initial state.",
    since: "6.2.0",
    flags: BEFORE_LOGIN.union(Flags::WHILE_SUBSCRIBED).union(Flags::NOT_QUEUED),
    ..CONNECTION
};

fn reset(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    transactions::reset(cx.engine, cx.session);
    tracking::stop(cx.engine, &cx.session.client);
    cx.session.tracking = None;
    if cx.session.is_subscriber() {
        cx.session.leave_pubsub(cx.engine);
        pubsub::take_messages(cx);
    }
    cx.session.stop_monitor(cx.engine);
    let client = &cx.session.client;
    client.no_evict.store(false, Relaxed);
    client.no_touch.store(false, Relaxed);
    client.reads_replica.store(false, Relaxed);
    client.maintenance.store(false, Relaxed);
    // As in Redis, the library name survives a reset.
    client.change_names(|names| names.name.clear());
    switch_protocol(cx, 2);
    cx.session.select(0);
    // Like a new connection.
    cx.session.log_in(&cx.engine.users.default_user());
    cx.session.set_authenticated(!cx.engine.users.need_login());
    cx.session.replies = ReplyMode::On;
    cx.session.connection_permits.clear();
    cx.reply.simple("RESET");
    REPLIED
}

const SELECT: Command = Command {
    name: "SELECT",
    run: select,
    summary: "Selects the database of the connection.",
    args: &[int("index")],
    flags: Flags::LOADING.union(Flags::STALE).union(Flags::FAST).union(Flags::IN_STREAM).union(Flags::SELECTS_DATABASE),
    databases: DatabaseArgs::Numbered(&[1]),
    ..CONNECTION
};

fn select(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let index = args.int()?;
    if i32::try_from(index).is_err() {
        return Err(ErrorReply::text("ERR value is out of range, value must between -2147483648 and 2147483647"));
    }
    let db = databases::index(cx.engine, cx.session, index)?;
    cx.session.select(db);
    cx.reply.ok();
    REPLIED
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    const WRONG: &str = "-WRONGPASS invalid username-password pair or user is disabled.";

    fn locked() -> TestClient {
        let client = TestClient::new();
        client.configure("requirepass", "secret");
        client.connect()
    }

    #[test]
    fn no_login_is_needed_without_a_password() {
        let mut client = TestClient::new();
        client.check(
            "AUTH x",
            "-ERR AUTH <password> called without any password configured for the default user. Are you sure your \
             configuration is correct?",
        );
        client.check("AUTH default x", "+OK");
        client.check("AUTH someone x", WRONG);
        client.check("AUTH a b c", "-ERR syntax error");
        client.check("AUTH", "-ERR wrong number of arguments for 'auth' command");
    }

    #[test]
    fn a_password_is_required() {
        let mut client = locked();
        client.check("GET k", "-NOAUTH Authentication required.");
        client.check("PING", "-NOAUTH Authentication required.");
        client.check("AUTH wrong", WRONG);
        client.check("AUTH Default secret", WRONG);
        client.check("GET k", "-NOAUTH Authentication required.");
        client.check("AUTH secret", "+OK");
        client.check("GET k", "$-1");
        client.check("AUTH wrong", WRONG);
        client.check("GET k", "$-1");
        client.check("RESET", "+RESET");
        client.check("GET k", "-NOAUTH Authentication required.");
        client.configure("requirepass", "");
        client.check("GET k", "$-1");
    }

    #[test]
    fn hello_logs_in_before_it_replies() {
        let mut client = locked();
        client.check(
            "HELLO 3",
            "-NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH \
             <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the \
             same time",
        );
        client.check("HELLO 3 AUTH default no SETNAME a", WRONG);
        client.check("CLIENT GETNAME", "-NOAUTH Authentication required.");
        assert!(client.run("HELLO 3 AUTH default secret SETNAME a").starts_with("%7\r\n"));
        client.check("CLIENT GETNAME", "$1 a");
    }

    #[test]
    fn hello_selects_the_protocol() {
        let mut client = TestClient::new();
        let body = |proto: u8, id: u64| {
            let module = if proto == 3 { "%4" } else { "*8" };
            format!(
                "$6 server $5 redis $7 version $5 8.4.0 $5 proto :{proto} $2 id :{id} $4 mode $10 standalone $4 role \
                 $6 master $7 modules *1 {module} $4 name $6 ReJSON $3 ver :80400 $4 path $0  $4 args *0"
            )
        };
        let id = client.session.client.id;
        client.check("HELLO", &format!("*14 {}", body(2, id)));
        client.check("GET k", "$-1");
        client.check("hello 3", &format!("%7 {}", body(3, id)));
        client.check("GET k", "_");
        client.check("HELLO", &format!("%7 {}", body(3, id)));
        client.check("HELLO 2", &format!("*14 {}", body(2, id)));
    }

    #[test]
    fn hello_reports_invalid_options() {
        let mut client = TestClient::new();
        for (line, expected) in [
            ("HELLO 4", "-NOPROTO unsupported protocol version"),
            ("HELLO 1", "-NOPROTO unsupported protocol version"),
            ("HELLO x", "-ERR Protocol version is not an integer or out of range"),
            ("HELLO 3 foo", "-ERR Syntax error in HELLO option 'foo'"),
            ("HELLO 3 auth a", "-ERR Syntax error in HELLO option 'auth'"),
            ("HELLO 3 SETNAME", "-ERR Syntax error in HELLO option 'SETNAME'"),
            ("HELLO 3 SETNAME 'a b'", "-ERR Client names cannot contain spaces, newlines or special characters."),
            ("HELLO 3 AUTH someone x", WRONG),
        ] {
            client.check(line, expected);
        }
        client.check("GET k", "$-1");
    }

    #[test]
    fn ping_and_echo_return_their_argument() {
        let mut client = TestClient::new();
        client.check("PING", "+PONG");
        client.check("PING a", "$1 a");
        client.check("PING a b", "-ERR wrong number of arguments for 'ping' command");
        client.check("ECHO a", "$1 a");
        client.check("ECHO", "-ERR wrong number of arguments for 'echo' command");
        client.check("ECHO a b", "-ERR wrong number of arguments for 'echo' command");
    }

    #[test]
    fn quit_closes_after_its_reply() {
        let mut client = locked();
        client.check("QUIT now please", "+OK");
        assert_eq!(client.ended, larder_pipeline::dispatch::BatchEnd::Close);
    }

    #[test]
    fn databases_are_selected_by_number() {
        let mut client = TestClient::new();
        client.check("SELECT 15", "+OK");
        assert_eq!(client.session.db, 15);
        client.check("SELECT 16", "-ERR DB index is out of range");
        client.check("SELECT -1", "-ERR DB index is out of range");
        client.check("SELECT x", "-ERR value is not an integer or out of range");
        client.check(
            "SELECT 99999999999999",
            "-ERR value is out of range, value must between -2147483648 and 2147483647",
        );
        assert_eq!(client.session.db, 15);
    }

    #[test]
    fn reset_restores_the_initial_state() {
        let mut client = TestClient::new();
        client.run("HELLO 3 SETNAME me");
        for line in ["SELECT 3", "CLIENT NO-EVICT ON", "CLIENT NO-TOUCH ON", "CLIENT SETINFO lib-name lib"] {
            client.check(line, "+OK");
        }
        client.check("RESET", "+RESET");
        client.check("CLIENT GETNAME", "$-1");
        let info = client.run("CLIENT INFO");
        assert!(info.contains(" flags=N db=0 ") && info.contains(" resp=2 lib-name=lib "), "{info}");
    }
}
