//! `ACL`: users and their permissions. `engine/acl` has the rules themselves.

use super::help::HELP;
use super::*;
use crate::cluster::set_users;
use larder_cluster::topology::TopologyChange;
use larder_engine::acl::{Denial, DenialContext, DenialReason, DeniedCall, Selector, User, UserError};
use larder_engine::clients::{Client, DEFAULT_USER};
use larder_engine::command_info::CommandInfo;
use larder_engine::row::{CATEGORIES, FanOut, Secrets};
use larder_operations::users;
use larder_request::reply::Reply;
use larder_request::words::{OwnedWords, RequestWords, lower};
use std::collections::BTreeSet;

#[cfg(test)]
mod tests;

pub const COMMANDS: &[Command] = &[ACL];

const ACL: Command = Command {
    name: "ACL",
    reach: Some(Reach::ThisNode),
    summary: "Manages users and their permissions.",
    complexity: "Depends on subcommand.",
    since: "6.0.0",
    group: CommandGroup::Server,
    subcommands: &[
        CAT,
        DELUSER,
        DRYRUN,
        GENPASS,
        GETUSER,
        Command { group: CommandGroup::Server, since: "6.0.0", ..HELP },
        LIST,
        LOAD,
        LOG,
        SAVE,
        SETUSER,
        USERS,
        WHOAMI,
    ],
    ..COMMAND
};

/// Subcommands for everybody.
const OPEN: Command = Command {
    since: "6.0.0",
    group: CommandGroup::Server,
    flags: Flags::NOSCRIPT.union(Flags::LOADING).union(Flags::STALE),
    ..COMMAND
};

/// Subcommands for administrators.
const ADMIN: Command = Command { flags: OPEN.flags.union(Flags::ADMIN), ..OPEN };

/// Subcommands that change users. They hold the barrier, so that no command with the old permissions runs after their
/// reply. A cluster shares the change itself.
const CHANGE: Command = Command {
    scope: LockScope::Exclusive,
    tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
    fan_out: Some(FanOut::Single),
    ..ADMIN
};

const CAT: Command = Command {
    name: "CAT",
    run: cat,
    summary: "Returns the command categories, or the commands of one.",
    args: &[text("category").optional()],
    ..OPEN
};

fn cat(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.len() > 1 {
        return Err(ErrorReply::subcommand_syntax("ACL", args.words().get(1)));
    }
    let Some(word) = args.peek() else {
        cx.reply.array(CATEGORIES.len());
        CATEGORIES.iter().for_each(|category| cx.reply.text(&category[1..]));
        return REPLIED;
    };
    let category = format!("@{}", lower(word));
    if !CATEGORIES.contains(&category.as_str()) {
        return Err(quoting("ERR Unknown category '", word, "'"));
    }
    // As in Redis, a container stands for its subcommands.
    let is_listed = |info: &&CommandInfo| info.subcommands.is_empty() && info.row.is_in_category(&category);
    let commands: Vec<&CommandInfo> = table::all_with_subcommands().filter(is_listed).collect();
    cx.reply.array(commands.len());
    commands.iter().for_each(|info| cx.reply.text(&info.name));
    REPLIED
}

const DELUSER: Command = Command {
    name: "DELUSER",
    reach: Some(Reach::AllShards),
    run: deluser,
    summary: "Deletes users, and closes their connections.",
    complexity: "O(N) for N connections",
    args: &[text("username").many()],
    secrets: Secrets::All,
    ..CHANGE
};

fn deluser(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let names: Vec<&[u8]> = args.rest().collect();
    if names.contains(&DEFAULT_USER) {
        return Err(ErrorReply::text("ERR The 'default' user cannot be removed"));
    }
    if cx.engine.cluster.is_on() {
        return deluser_in_cluster(cx, &names);
    }
    let (deleted, is_own) = users::delete(cx.engine, &names, cx.session.client.id);
    cx.reply.count(deleted);
    Ok(if is_own { Done::Close } else { Done::Replied })
}

/// Deletes users on all nodes. Cluster clients send the command to every node, so each node counts a user once, also if
/// it was just deleted through another.
fn deluser_in_cluster(cx: &mut Ctx<'_>, names: &[&[u8]]) -> Outcome {
    let engine = cx.engine;
    let names: BTreeSet<&[u8]> = names.iter().copied().collect();
    let left: Vec<&[u8]> = names.iter().copied().filter(|name| engine.users.get(name).is_some()).collect();
    let changes = || left.iter().map(|name| user_change(name, b"")).collect();
    if let Some(wait) = set_users(cx, left.is_empty(), changes)? {
        return Ok(Done::Wait(wait));
    }
    if !left.is_empty() {
        return Err(ErrorReply::text("TRYAGAIN this node still has some of the users; try again"));
    }
    let mut deleted = 0;
    for name in names {
        let previous = engine.users.previous(name, engine.clock.steady_ms());
        deleted += usize::from(previous.is_some_and(|previous| previous.user.is_some()));
        engine.users.forget_previous(name);
    }
    cx.reply.count(deleted);
    REPLIED
}

/// The change that gives a user these rules on all nodes. Empty rules delete the user.
fn user_change(name: &[u8], rules: &[u8]) -> Result<TopologyChange, ErrorReply> {
    match (String::from_utf8(name.to_vec()), String::from_utf8(rules.to_vec())) {
        (Ok(name), Ok(rules)) => Ok(TopologyChange::SetUser { name, rules }),
        _ => Err(ErrorReply::text("ERR the name and the rules of a cluster-wide user must be UTF-8 text")),
    }
}

const DRYRUN: Command = Command {
    name: "DRYRUN",
    run: dryrun,
    summary: "Checks whether a user may run a command, without running it.",
    since: "7.0.0",
    args: &[text("username"), text("command"), text("arg").many().optional()],
    ..ADMIN
};

fn dryrun(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let name = args.word()?;
    let Some(user) = cx.engine.users.get(name) else {
        return Err(quoting("ERR User '", name, "' not found"));
    };
    let kept = OwnedWords::of(args.rest().collect::<Vec<_>>().into_iter());
    let words = kept.words();
    let info = table::find(words.get(0)).and_then(|info| match info.subcommands.is_empty() || words.len() < 2 {
        true => Some(info),
        false => info.subcommand(words.get(1)),
    });
    let info = info.ok_or_else(|| quoting("ERR Command '", words.get(0), "' not found"))?;
    if !info.accepts_word_count(words.len()) {
        return Err(ErrorReply::Arity(info.name.as_str().into()));
    }
    let Err(denial) = user.check(info, words, cx.session.db) else {
        cx.reply.ok();
        return REPLIED;
    };
    let user = String::from_utf8_lossy(name);
    let (head, object, tail) = match denial {
        Denial::Command => ("run the '", info.name.as_bytes(), "' command"),
        Denial::Key(at) => ("access the '", words.get(at), "' key"),
        Denial::Channel(at) => ("access the '", words.get(at), "' channel"),
        Denial::Database(at) => ("access database ", at.map_or(info.name.as_bytes(), |at| words.get(at)), ""),
    };
    let head = format!("User {user} has no permissions to {head}");
    cx.reply.bulk(&[head.as_bytes(), object, tail.as_bytes()].concat());
    REPLIED
}

const GENPASS: Command = Command {
    name: "GENPASS",
    run: genpass,
    summary: "Returns a random password in hexadecimal, 256 bits long by default.",
    args: &[int("bits").optional()],
    ..OPEN
};

const PASSWORD_BITS: i64 = 256;
const PASSWORD_BITS_MAX: i64 = 4096;

fn genpass(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.len() > 1 {
        return Err(ErrorReply::subcommand_syntax("ACL", args.words().get(1)));
    }
    let bits = if args.is_empty() { PASSWORD_BITS } else { args.int()? };
    if !(1..=PASSWORD_BITS_MAX).contains(&bits) {
        return Err(ErrorReply::text(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096",
        ));
    }
    let digits = (bits as usize).div_ceil(4);
    let mut random = vec![0; digits.div_ceil(2)];
    getrandom::fill(&mut random)
        .map_err(|error| ErrorReply::owned(format!("ERR cannot get random bytes from the system: {error}")))?;
    let mut password: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
    password.truncate(digits);
    cx.reply.text(&password);
    REPLIED
}

const GETUSER: Command = Command {
    name: "GETUSER",
    run: getuser,
    summary: "Returns the rules of a user.",
    complexity: "O(N) for N rules",
    args: &[text("username")],
    secrets: Secrets::All,
    ..ADMIN
};

fn getuser(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let Some(user) = cx.engine.users.get(args.word()?) else {
        cx.reply.null_array();
        return REPLIED;
    };
    let reply = &mut *cx.reply;
    let (root, others) =
        user.selectors.split_first().expect("a user has the selector of the rules without parentheses");
    let limited = cx.engine.users.limited(&user.name);
    reply.map(6 + usize::from(root.databases_text().is_some()) + 2 * usize::from(limited.is_some()));
    reply.text("flags");
    let flags = user.flags();
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.text(flag));
    reply.text("passwords");
    reply.array(user.passwords.len());
    user.passwords.iter().for_each(|hash| reply.text(&hash.text()));
    write_selector(reply, root);
    reply.text("selectors");
    reply.array(others.len());
    for selector in others {
        reply.map(3 + usize::from(selector.databases_text().is_some()));
        write_selector(reply, selector);
    }
    if let Some(limited) = limited {
        reply.text("limits");
        reply.text(&limited.limits.rules().join(" "));
        reply.text("usage");
        let counters = limited.usage.counters();
        reply.map(counters.len());
        for (name, value) in counters {
            reply.text(name);
            reply.int(value as i64);
        }
    }
    REPLIED
}

/// Databases are only shown if some are denied, as Redis has no such rules.
fn write_selector(reply: &mut Reply, selector: &Selector) {
    reply.text("commands");
    reply.text(&selector.commands_text());
    reply.text("keys");
    reply.bulk(&selector.keys_text());
    reply.text("channels");
    reply.bulk(&selector.channels_text());
    if let Some(databases) = selector.databases_text() {
        reply.text("databases");
        reply.text(&databases);
    }
}

const LIST: Command = Command {
    name: "LIST",
    run: list,
    summary: "Returns all users with their rules, as in a configuration file.",
    complexity: "O(N) for N users",
    ..ADMIN
};

fn list(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let users = cx.engine.users.all();
    cx.reply.array(users.len());
    users.iter().for_each(|user| cx.reply.bulk(&[b"user ", &*user.name, b" ", &user.text()].concat()));
    REPLIED
}

const USERS: Command = Command {
    name: "USERS",
    run: users,
    summary: "Returns the names of all users.",
    complexity: "O(N) for N users",
    ..ADMIN
};

fn users(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let users = cx.engine.users.all();
    cx.reply.array(users.len());
    users.iter().for_each(|user| cx.reply.bulk(&user.name));
    REPLIED
}

const LOAD: Command = Command {
    name: "LOAD",
    run: load,
    summary: "Replaces all users with those in the aclfile.",
    complexity: "O(N) for N users",
    scope: LockScope::Exclusive,
    ..ADMIN
};

const NO_FILE: ErrorReply = ErrorReply::text(
    "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER \
     command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store users \
     in the Redis configuration.",
);

fn load(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let path = users::file_path(cx.engine).ok_or(NO_FILE)?;
    users::reload(cx.engine, path).map_err(|error| ErrorReply::owned(format!("ERR {error}")))?;
    let changes = users::shared::changes_of_reload(cx.engine);
    if let Some(wait) = set_users(cx, changes.is_empty(), || Ok(changes))? {
        return Ok(Done::Wait(wait));
    }
    cx.reply.ok();
    REPLIED
}

const SAVE: Command = Command {
    name: "SAVE",
    run: save,
    summary: "Writes all users to the aclfile.",
    complexity: "O(N) for N users",
    tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
    fan_out: Some(FanOut::Single),
    ..ADMIN
};

fn save(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let path = users::file_path(cx.engine).ok_or(NO_FILE)?;
    users::save(cx.engine, path).map_err(|error| {
        tracing::warn!(%error, "ACL SAVE cannot write {}", path.display());
        ErrorReply::text(
            "ERR There was an error trying to save the ACLs. Please check the server logs for more information",
        )
    })?;
    // The cluster records the saved file, so that the node's next start can tell an edit of it. The file is saved either way.
    let change = users::shared::pending_change(cx.engine);
    if let Ok(Some(wait)) = set_users(cx, change.is_none(), || Ok(Vec::from_iter(change))) {
        return Ok(Done::Wait(wait));
    }
    cx.reply.ok();
    REPLIED
}

const LOG: Command = Command {
    name: "LOG",
    run: log,
    summary: "Returns the latest denied commands and failed logins, or deletes them.",
    complexity: "O(N) for N entries",
    args: &[one_of("operation", &[int("count"), token("reset", "RESET")]).optional()],
    ..ADMIN
};

const LOG_ENTRIES: usize = 10;

fn log(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.len() > 1 {
        return Err(ErrorReply::subcommand_syntax("ACL", args.words().get(1)));
    }
    if args.take("RESET") {
        cx.engine.users.log.clear();
        cx.reply.ok();
        return REPLIED;
    }
    let count = if args.is_empty() { LOG_ENTRIES } else { usize::try_from(args.int()?).unwrap_or(0) };
    let entries = cx.engine.users.log.latest(count);
    let now_ms = cx.now_ms();
    let reply = &mut *cx.reply;
    reply.array(entries.len());
    for entry in entries {
        reply.map(10);
        reply.text("count");
        reply.int(entry.count as i64);
        reply.text("reason");
        reply.text(entry.call.reason.name());
        reply.text("context");
        reply.text(entry.call.context.name());
        reply.text("object");
        reply.bulk(&entry.call.object);
        reply.text("username");
        reply.bulk(&entry.call.user);
        reply.text("age-seconds");
        reply.double(now_ms.saturating_sub(entry.updated_ms) as f64 / 1000.0);
        reply.text("client-info");
        reply.text(&entry.client);
        reply.text("entry-id");
        reply.int(entry.id as i64);
        reply.text("timestamp-created");
        reply.int(entry.created_ms as i64);
        reply.text("timestamp-last-updated");
        reply.int(entry.updated_ms as i64);
    }
    REPLIED
}

const SETUSER: Command = Command {
    name: "SETUSER",
    reach: Some(Reach::AllShards),
    run: setuser,
    summary: "Creates a user, or changes the rules of one.",
    complexity: "O(N) for N rules",
    args: &[text("username"), text("rule").many().optional()],
    secrets: Secrets::All,
    ..CHANGE
};

fn setuser(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (engine, name) = (cx.engine, args.word()?);
    let rules: Vec<&[u8]> = args.rest().collect();
    if engine.cluster.is_on() {
        return setuser_in_cluster(cx, name, &rules);
    }
    users::set(engine, with_rules(engine, name, engine.users.get(name).as_deref(), &rules)?);
    cx.reply.ok();
    REPLIED
}

/// Changes a user on all nodes.
///
/// Cluster clients send the command to every node. Applied twice, `<password` would fail and a selector would be added
/// again. So the command is done if it leads from the user before the cluster's last change to the present one.
fn setuser_in_cluster(cx: &mut Ctx<'_>, name: &[u8], rules: &[&[u8]]) -> Outcome {
    let engine = cx.engine;
    let view = engine.cluster.view();
    let shared = str::from_utf8(name).ok().and_then(|name| view.topology.users().get(name));
    let is_shared = |user: &User| shared.is_some_and(|text| text.as_bytes() == user.text().as_slice());
    let user = with_rules(engine, name, engine.users.get(name).as_deref(), rules);
    let is_done = user.as_ref().is_ok_and(is_shared)
        || engine.users.previous(name, engine.clock.steady_ms()).is_some_and(|previous| {
            with_rules(engine, name, previous.user.as_deref(), rules).as_ref().is_ok_and(is_shared)
        });
    if let Some(wait) = set_users(cx, is_done, || Ok(vec![user_change(name, &user?.text())?]))? {
        return Ok(Done::Wait(wait));
    }
    engine.users.forget_previous(name);
    cx.reply.ok();
    REPLIED
}

/// Makes a password the only one of `default` on all nodes, for `CONFIG SET requirepass`. An empty one means that none is
/// needed. Returns the wait until this node has the change.
pub(crate) fn set_cluster_password(cx: &mut Ctx<'_>, password: &[u8]) -> Result<Option<Wait>, ErrorReply> {
    let mut user = User::clone(&cx.engine.users.default_user());
    user.set_password(password);
    let view = cx.engine.cluster.view();
    let is_done = view.topology.users().get(users::shared::DEFAULT).is_some_and(|text| text.as_bytes() == user.text());
    set_users(cx, is_done, || Ok(vec![user_change(DEFAULT_USER, &user.text())?]))
}

/// A user after some rules. Without an old one, they apply to a new user.
fn with_rules(engine: &Engine, name: &[u8], old: Option<&User>, rules: &[&[u8]]) -> Result<User, ErrorReply> {
    let permits_all_channels = users::permits_channels_by_default(engine);
    let mut user = match old {
        Some(user) => user.clone(),
        None => User::new(name, &engine.users.commands, permits_all_channels).map_err(|error| refusal(&error))?,
    };
    user.apply_all(rules, &engine.users.commands, permits_all_channels).map_err(|error| refusal(&error))?;
    Ok(user)
}

fn refusal(error: &UserError) -> ErrorReply {
    match error {
        UserError::Rule { rule, error } => quoting("ERR Error in ACL SETUSER modifier '", rule, &format!("': {error}")),
        error => ErrorReply::owned(format!("ERR {error}")),
    }
}

const WHOAMI: Command =
    Command { name: "WHOAMI", run: whoami, summary: "Returns the name of the connection's user.", ..OPEN };

fn whoami(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.reply.bulk(&cx.session.client.names().user);
    REPLIED
}

/// An error that repeats a word of the client.
fn quoting(head: &str, word: &[u8], tail: &str) -> ErrorReply {
    ErrorReply::Bytes([head.as_bytes(), word, tail.as_bytes()].concat())
}

/// Records a call that a user may not make.
pub fn record_denial(
    engine: &Engine,
    client: &Client,
    (user, denial): (&[u8], Denial),
    context: DenialContext,
    (info, words): (&CommandInfo, RequestWords<'_>),
) {
    let (reason, object) = match denial {
        Denial::Command => (DenialReason::Command, info.name.as_bytes()),
        Denial::Key(at) => (DenialReason::Key, words.get(at)),
        Denial::Channel(at) => (DenialReason::Channel, words.get(at)),
        Denial::Database(at) => (DenialReason::Database, at.map_or(info.name.as_bytes(), |at| words.get(at))),
    };
    record(engine, client, DeniedCall { reason, context, object: object.to_vec(), user: user.to_vec() });
}

/// Records a login with a wrong name or password.
pub fn record_failed_login(cx: &Ctx<'_>, user: &[u8]) {
    let context = if cx.session.in_transaction() { DenialContext::Transaction } else { DenialContext::TopLevel };
    let object = cx.words.get(0).to_vec();
    record(
        cx.engine,
        &cx.session.client,
        DeniedCall { reason: DenialReason::Auth, context, object, user: user.to_vec() },
    );
}

/// The maximum bytes of a key, a channel or a name in an entry.
const SHOWN_MAX: usize = 1024;

/// Adds an entry to `ACL LOG`.
pub fn record(engine: &Engine, client: &Client, mut call: DeniedCall) {
    call.object.truncate(SHOWN_MAX);
    call.user.truncate(SHOWN_MAX);
    let len_max = usize::try_from(engine.settings.acllog_max_len()).unwrap_or(usize::MAX);
    engine.users.log.add(call, client::list::line_of(engine, client), engine.clock.now_ms(), len_max);
}
