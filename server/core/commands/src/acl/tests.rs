//! `ACL`, and permissions on each path of a command.

mod cluster;
mod foreign_names;
mod paths;

use crate::table;
use larder_engine::command_info::CommandInfo;
use larder_engine::key_args::key_args;
use larder_engine::row::{Arg, ArgType, ChannelArgs, Flags, LockScope};
use larder_pipeline::testing::TestClient;

/// A connection of a user with these rules, who needs no password.
fn user(admin: &mut TestClient, rules: &str) -> TestClient {
    admin.check(&format!("ACL SETUSER u reset on nopass {rules}"), "+OK");
    let mut client = admin.connect();
    client.check("AUTH u x", "+OK");
    client
}

const NO_KEY: &str = "-NOPERM No permissions to access a key";
const NO_CHANNEL: &str = "-NOPERM No permissions to access a channel";

#[test]
fn users_are_listed_with_their_rules() {
    let mut admin = TestClient::new();
    let list = |admin: &mut TestClient| {
        let reply = admin.run("ACL LIST");
        reply.lines().find(|line| line.starts_with("user a ")).map(|line| line["user a ".len()..].to_owned())
    };
    admin.check("ACL LIST", "*1 $51 user default on nopass sanitize-payload ~* &* +@all");
    for (rules, shown) in [
        ("", "off sanitize-payload resetchannels -@all"),
        (
            "on >pw ~a* %R~r* %W~w* %RW~rw* &ch* +@all -@dangerous +keys -get +config|get (~x +set)",
            "on sanitize-payload #30c952fab122c3f9759f02a6d95c3758b246b4fee239957b2d4fee46e26170c4 ~a* %R~r* %W~w* ~rw* \
             resetchannels &ch* +@all -@dangerous +keys -get +config|get (~x resetchannels -@all +set)",
        ),
        ("+config|get +config|set +config -config|get +config|get", "+config +config|get"),
        ("-@read +@read -config", "+@read -config"),
        ("+select|0 +select|1 +select|0", "+select|1 +select|0"),
        ("+select|0 +select +select|3", "+select +select|3"),
        ("+get +@all -@all", ""),
        ("+GET +Config|SET -@WRITE", "+get +config|set -@write"),
    ] {
        admin.check("ACL SETUSER a reset", "+OK");
        admin.check(&format!("ACL SETUSER a {rules}"), "+OK");
        let expected = match shown {
            full if full.contains("payload") => full.to_owned(),
            rules => format!("off sanitize-payload resetchannels -@all {rules}").trim_end().to_owned(),
        };
        assert_eq!(list(&mut admin).as_deref(), Some(&*expected), "{rules}");
    }
    for (rules, shown) in [
        ("~a ~b ~a %R~c %W~c", "~a ~b ~c resetchannels"),
        ("%R~* ~x", "%R~* ~x resetchannels"),
        ("~x ~*", "~* resetchannels"),
        ("~x %RW~*", "~x ~* resetchannels"),
        ("&a &b &a &*", "&*"),
        ("db=2,0,2", "resetchannels db=0,2"),
        ("db=1 alldbs", "resetchannels"),
        ("resetdbs", "resetchannels resetdbs"),
    ] {
        admin.check("ACL SETUSER a reset", "+OK");
        admin.check(&format!("ACL SETUSER a {rules}"), "+OK");
        assert_eq!(list(&mut admin).unwrap(), format!("off sanitize-payload {shown} -@all"), "{rules}");
    }
}

#[test]
fn wrong_rules_change_nothing() {
    let mut admin = TestClient::new();
    let hash = "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters";
    let unknown = "Unknown command or category name in ACL";
    for (rule, error) in [
        ("<nope", "The password you are trying to remove from the user does not exist"),
        ("!abc", hash),
        ("#abc", hash),
        ("foo", "Syntax error"),
        ("+nosuch", unknown),
        ("+@nosuch", unknown),
        ("+config|nosuch", unknown),
        ("-select|0", unknown),
        ("+select|0|1", unknown),
        ("+", unknown),
        ("+config|get|x", "Allowing first-arg of a subcommand is not supported"),
        ("%X~a", "Syntax error"),
        ("%~a", "Syntax error"),
        ("%RR~a", "Syntax error"),
        ("'~a b'", "Syntax error"),
        ("(on)", "Syntax error"),
        ("'(~a (+get))'", "Syntax error"),
        ("db=", "Syntax error"),
        ("db=x", "Syntax error"),
        ("db=-1", "The provided database ID is out of range"),
    ] {
        let shown = rule.trim_matches('\'');
        admin.check(
            &format!("ACL SETUSER a on {rule}"),
            &format!("-ERR Error in ACL SETUSER modifier '{shown}': {error}"),
        );
    }
    let late = admin.run("ACL SETUSER a allkeys ~x");
    assert!(
        late.starts_with("-ERR Error in ACL SETUSER modifier '~x': Adding a pattern after the * pattern"),
        "{late}"
    );
    admin.check("ACL SETUSER a (+get ~k", "-ERR Unmatched parenthesis in acl selector starting at '(+get'.");
    admin.check("ACL SETUSER a (+get", "-ERR Unmatched parenthesis in acl selector starting at '(+get'.");
    admin.check("ACL SETUSER 'a b' on", "-ERR Usernames can't contain spaces or null characters");
    admin.check("ACL GETUSER a", "*-1");
    admin.check("ACL USERS", "*1 $7 default");
}

#[test]
fn users_log_in_with_any_of_their_passwords() {
    let mut admin = TestClient::new();
    let mut client = admin.connect();
    let wrong = "-WRONGPASS invalid username-password pair or user is disabled.";
    admin.check("ACL SETUSER a >one >two +ping", "+OK");
    client.check("AUTH a one", wrong);
    admin.check("ACL SETUSER a on", "+OK");
    client.check("AUTH a one", "+OK");
    client.check("AUTH a two", "+OK");
    client.check("AUTH a three", wrong);
    client.check("PING", "+PONG");
    client.check("ACL WHOAMI", "-NOPERM User a has no permissions to run the 'acl|whoami' command");
    admin.check("ACL SETUSER a <one +acl|whoami", "+OK");
    client.check("ACL WHOAMI", "$1 a");
    client.check("AUTH a one", wrong);
    assert!(client.run("HELLO 3 AUTH a two").starts_with("%7"));
    client.check("HELLO 2 AUTH a one", wrong);
    client.check("RESET", "+RESET");
    client.check("ACL WHOAMI", "$7 default");
    admin.check("ACL SETUSER default off", "+OK");
    admin.connect().check("PING", "-NOAUTH Authentication required.");
    client.check("PING", "+PONG");
    client.check("RESET", "+RESET");
    client.check("PING", "-NOAUTH Authentication required.");
}

#[test]
fn requirepass_is_the_password_of_the_default_user() {
    let mut admin = TestClient::new();
    admin.check("CONFIG SET requirepass hush", "+OK");
    admin.check("ACL SETUSER default >second", "+OK");
    admin.check("CONFIG SET timeout 0", "+OK");
    for password in ["hush", "second"] {
        let mut client = admin.connect();
        client.check("PING", "-NOAUTH Authentication required.");
        client.check(&format!("AUTH {password}"), "+OK");
    }
    admin.check("CONFIG SET requirepass ''", "+OK");
    admin.connect().check("PING", "+PONG");
    admin.check("ACL LIST", "*1 $51 user default on nopass sanitize-payload ~* &* +@all");
}

#[test]
fn keys_need_the_permission_for_their_use() {
    let mut admin = TestClient::new();
    let mut client = user(&mut admin, "~a* %R~r* %W~w* +@all");
    for (line, expected) in [
        ("SET a 1", "+OK"),
        ("GET b", NO_KEY),
        ("GET r", "$-1"),
        ("SET r x", NO_KEY),
        ("SET w x", "+OK"),
        ("SET w x GET", NO_KEY),
        ("GET w", NO_KEY),
        // These tell nothing about the value.
        ("STRLEN w", ":1"),
        ("EXISTS w r", ":1"),
        ("EXISTS w b", NO_KEY),
        ("COPY r a1", ":0"),
        ("COPY a r", NO_KEY),
        ("RENAME a r", NO_KEY),
        ("MGET a b", NO_KEY),
        ("MSET a 1 b 2", NO_KEY),
        ("EVAL 'return 1' 1 b", NO_KEY),
        ("SORT a BY w_* GET b_*", "-ERR BY option of SORT denied due to insufficient ACL permissions."),
        ("SORT_RO a GET #", "-ERR GET option of SORT denied due to insufficient ACL permissions."),
        ("SORT a BY nosort STORE b", NO_KEY),
        ("GEORADIUS r 1 1 1 km STORE a", ":0"),
        ("GEORADIUS r 1 1 1 km STORE a STORE b", NO_KEY),
        ("XREAD STREAMS a b 0 0", NO_KEY),
        ("BITFIELD r GET u8 0", "*1 :0"),
        ("BITFIELD r SET u8 0 1", NO_KEY),
    ] {
        client.check(line, expected);
    }
    let mut all = user(&mut admin, "%R~* ~a +@all");
    all.check("SORT a BY w_* GET b_*", "*0");
}

#[test]
fn any_selector_may_permit_a_command() {
    let mut admin = TestClient::new();
    let mut client = user(&mut admin, "+get ~a (~b +set) (+select|1 db=0,1)");
    client.check("GET a", "$-1");
    client.check("SET b 1", "+OK");
    client.check("SET a 1", NO_KEY);
    client.check("GET b", NO_KEY);
    client.check("DEL a", "-NOPERM User u has no permissions to run the 'del' command");
    client.check("SELECT 2", "-NOPERM User u has no permissions to run the 'select' command");
    client.check("SELECT 1", "+OK");
    client.check("GET a", "$-1");
}

#[test]
fn databases_can_be_denied() {
    let mut admin = TestClient::new();
    let mut client = user(&mut admin, "~* +@all db=0,2");
    let denied = "-NOPERM No permissions to access database";
    for (line, expected) in [
        ("SELECT 1", denied),
        ("SELECT 99", "-ERR DB index is out of range"),
        ("SET k v", "+OK"),
        ("MOVE k 1", denied),
        ("COPY k l DB 1", denied),
        ("COPY k l DB 2", ":1"),
        ("SWAPDB 0 1", denied),
        ("FLUSHALL", denied),
        ("FLUSHDB", "+OK"),
        ("DBSIZE", ":0"),
        ("SELECT 2", "+OK"),
    ] {
        client.check(line, expected);
    }
    admin.check("ACL SETUSER u db=0", "+OK");
    for line in ["GET k", "DBSIZE", "KEYS *", "SCAN 0"] {
        client.check(line, denied);
    }
    client.check("PING", "+PONG");
    admin.check("ACL DRYRUN u select 1", "$46 User u has no permissions to access database 1");
    client.check("SELECT 0", "+OK");
    client.check(
        "EVAL \"return redis.pcall('select', 1)\" 0",
        "-ERR ACL failure in script: No permissions to access database",
    );
}

#[test]
fn channels_are_permitted_by_pattern() {
    let mut admin = TestClient::new();
    let mut client = user(&mut admin, "+@all &a* &b?");
    for (line, expected) in [
        ("PUBLISH a1 x", ":0"),
        ("PUBLISH c x", NO_CHANNEL),
        ("SPUBLISH c x", NO_CHANNEL),
        ("SSUBSCRIBE c", NO_CHANNEL),
        ("SUBSCRIBE b1 b22", NO_CHANNEL),
        // Only the very same pattern.
        ("PSUBSCRIBE ab*", NO_CHANNEL),
        ("PSUBSCRIBE a*", "*3 $10 psubscribe $2 a* :1"),
        ("UNSUBSCRIBE c", "*3 $11 unsubscribe $1 c :1"),
    ] {
        client.check(line, expected);
    }
}

#[test]
fn losing_a_channel_closes_its_subscribers() {
    let mut admin = TestClient::new();
    let subscribe = |admin: &mut TestClient, line: &str| {
        let mut client = user(admin, "+@all &a* &b");
        client.run(line);
        client.session.client.clone()
    };
    let lost = [subscribe(&mut admin, "SUBSCRIBE a1 b"), subscribe(&mut admin, "PSUBSCRIBE a*")];
    let kept = subscribe(&mut admin, "SSUBSCRIBE b");
    admin.check("ACL SETUSER u resetchannels &b &c", "+OK");
    assert!(lost.iter().all(|client| client.is_killed()) && !kept.is_killed());
    admin.check("ACL SETUSER other on", "+OK");
    assert!(!kept.is_killed());
}

#[test]
fn deleting_a_user_closes_its_connections() {
    let mut admin = TestClient::new();
    let mut client = user(&mut admin, "+@all ~*");
    admin.check("ACL DELUSER default u", "-ERR The 'default' user cannot be removed");
    admin.check("ACL DELUSER u nobody", ":1");
    assert!(client.session.client.is_killed());
    admin.check("ACL SETUSER u on nopass +@all ~*", "+OK");
    assert!(client.run("GET k").starts_with("-NOPERM"), "the connection belongs to the user before");
    let mut own = user(&mut admin, "+@all");
    own.check("ACL DELUSER u", ":1");
    assert_eq!(own.ended, larder_pipeline::dispatch::BatchEnd::Close);
}

#[test]
fn blocked_commands_are_checked_when_they_run() {
    let mut admin = TestClient::new();
    let mut client = user(&mut admin, "~* +@all");
    client.check("BLPOP q 0", "");
    admin.check("ACL SETUSER u -blpop", "+OK");
    admin.check("RPUSH q a", ":1");
    client.check("BLPOP q 0", "-NOPERM User u has no permissions to run the 'blpop' command");
    admin.check("LLEN q", ":1");
}

#[test]
fn exec_checks_permissions_again() {
    let mut admin = TestClient::new();
    let mut client = user(&mut admin, "~* +@all");
    client.call_all(&["MULTI", "SET a 1", "INCR a"]);
    admin.check("ACL SETUSER u -set", "+OK");
    client.check(
        "EXEC",
        "*2 -NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command \
         is no longer allowed for the following reason: no permission to execute the command or subcommand :1",
    );
    client.check("MULTI", "+OK");
    client.check("SET a 1", "-NOPERM User u has no permissions to run the 'set' command");
    client.check("EXEC", "-EXECABORT Transaction discarded because of previous errors.");
    admin.check("ACL SETUSER u -exec", "+OK");
    client.check("MULTI", "+OK");
    client.check(
        "EXEC",
        "-EXECABORT Transaction discarded because of: NOPERM User u has no permissions to run the 'exec' command",
    );
}

#[test]
fn scripts_have_the_permissions_of_their_user() {
    let mut admin = TestClient::new();
    let mut client = user(&mut admin, "~a* &a* +@all -flushall");
    for (call, expected) in [
        ("pcall('get', 'b')", "-ERR ACL failure in script: No permissions to access a key"),
        ("pcall('flushall')", "-ERR ACL failure in script: User u has no permissions to run the 'flushall' command"),
        ("pcall('publish', 'b', 'x')", "-ERR ACL failure in script: No permissions to access a channel"),
        ("acl_check_cmd('get', 'b')", "$-1"),
        ("acl_check_cmd('get', 'a')", ":1"),
        ("acl_check_cmd('flushall')", "$-1"),
    ] {
        client.check(&format!("EVAL \"return redis.{call}\" 0"), expected);
    }
    for (call, error) in [
        ("'nosuch'", "ERR Invalid command passed to redis.acl_check_cmd()"),
        ("'get'", "ERR Wrong number of args for redis.acl_check_cmd()"),
        ("", "ERR Please specify at least one argument for this redis lib call"),
    ] {
        let seen = client.run(&format!("EVAL \"return redis.acl_check_cmd({call})\" 0"));
        assert!(seen.starts_with(&format!("-{error}")), "{seen}");
    }
}

#[test]
fn denied_calls_are_logged() {
    let mut admin = TestClient::stopped_at(1_000_000);
    let mut client = user(&mut admin, "~a +@all -del");
    let entry = |admin: &mut TestClient| {
        let log = admin.run("ACL LOG 1");
        let words: Vec<&str> = log.lines().filter(|line| !line.starts_with(['$', '*'])).collect();
        words.chunks(2).take(6).map(|pair| pair[1].to_owned()).collect::<Vec<_>>().join(" ")
    };
    client.run("GET secret");
    client.run("GET secret");
    assert_eq!(entry(&mut admin), ":2 key toplevel secret u 0");
    client.run("AUTH someone x");
    assert_eq!(entry(&mut admin), ":1 auth toplevel AUTH someone 0");
    client.run("EVAL \"return redis.pcall('del', 'a')\" 0");
    assert_eq!(entry(&mut admin), ":1 command lua del u 0");
    admin.clock.stop_at(1_002_500);
    client.run("GET secret");
    assert_eq!(entry(&mut admin), ":3 key toplevel secret u 0");
    admin.clock.stop_at(1_065_000);
    assert_eq!(entry(&mut admin), ":3 key toplevel secret u 62.5");
    client.run("GET secret");
    assert_eq!(entry(&mut admin), ":1 key toplevel secret u 0", "too late for the same entry");
    let info = admin.run("INFO stats");
    for count in ["auth:1", "cmd:1", "key:4", "channel:0", "db:0"] {
        assert!(info.contains(&format!("acl_access_denied_{count}\r\n")), "{count}");
    }
    admin.check("CONFIG SET acllog-max-len 1", "+OK");
    client.run("GET b");
    assert!(admin.run("ACL LOG").starts_with("*1\r\n"));
    admin.check("ACL LOG RESET", "+OK");
    admin.check("ACL LOG", "*0");
    admin.check("ACL LOG x", "-ERR value is not an integer or out of range");
}

#[test]
fn clients_show_their_user() {
    let mut admin = TestClient::new();
    let client = user(&mut admin, "+@all");
    assert!(admin.run("CLIENT LIST").contains(" user=u ") && admin.run("CLIENT INFO").contains(" user=default "));
    admin.check("CLIENT KILL USER nobody", "-ERR No such user 'nobody'");
    admin.check("CLIENT KILL USER u", ":1");
    assert!(client.session.client.is_killed());
}

#[test]
fn dry_runs_say_what_is_denied() {
    let mut admin = TestClient::new();
    user(&mut admin, "~a &a +@all -flushall");
    for (line, expected) in [
        ("u get a", "+OK"),
        ("u get b", "$47 User u has no permissions to access the 'b' key"),
        ("u publish b x", "$51 User u has no permissions to access the 'b' channel"),
        ("u flushall", "$55 User u has no permissions to run the 'flushall' command"),
        ("u auth x y", "+OK"),
        ("u get", "-ERR wrong number of arguments for 'get' command"),
        ("u nosuch", "-ERR Command 'nosuch' not found"),
        ("u config nosuch", "-ERR Command 'config' not found"),
        ("nobody get x", "-ERR User 'nobody' not found"),
    ] {
        admin.check(&format!("ACL DRYRUN {line}"), expected);
    }
}

#[test]
fn passwords_and_categories() {
    let mut admin = TestClient::new();
    for (bits, digits) in [("", 64), ("5", 2), ("4096", 1024)] {
        let reply = admin.run(&format!("ACL GENPASS {bits}"));
        let password = reply.lines().nth(1).unwrap();
        assert!(password.len() == digits && password.bytes().all(|byte| byte.is_ascii_hexdigit()), "{reply}");
    }
    assert_ne!(admin.run("ACL GENPASS"), admin.run("ACL GENPASS"));
    for bits in ["0", "4097"] {
        assert!(admin.run(&format!("ACL GENPASS {bits}")).starts_with("-ERR ACL GENPASS argument must be"));
    }
    assert!(admin.run("ACL CAT").contains("\r\ncache\r\n"));
    assert!(admin.run("ACL CAT CACHE").contains("\r\ncache.get\r\n"));
    admin.check("ACL CAT nosuch", "-ERR Unknown category 'nosuch'");
    let file = admin.run("ACL SAVE");
    assert!(file.starts_with("-ERR This Redis instance is not configured to use an ACL file."), "{file}");
}

/// Words for the required arguments of a row, and for optional keys.
fn sample(args: &[Arg], words: &mut Vec<String>) {
    for arg in args.iter().filter(|arg| !arg.optional || matches!(arg.kind, ArgType::Key(_))) {
        words.extend(arg.token.map(str::to_owned));
        match arg.kind {
            ArgType::Token => {}
            ArgType::OneOf(choices) => sample(&choices[..1], words),
            ArgType::Block(parts) => sample(parts, words),
            ArgType::Key(_) => words.push("k".to_owned()),
            _ => words.push("1".to_owned()),
        }
    }
}

/// Each row with a call of it.
fn calls() -> impl Iterator<Item = (&'static CommandInfo, Vec<String>)> {
    let rows = table::all_with_subcommands().filter(|info| info.subcommands.is_empty());
    rows.filter(|info| !info.row.flags.contains(Flags::NO_AUTH)).map(|info| {
        let mut words: Vec<String> = info.name.split('|').map(str::to_owned).collect();
        sample(info.row.args, &mut words);
        assert!(info.accepts_word_count(words.len()), "{words:?}");
        (info, words)
    })
}

/// Checks that a user with these rules cannot run a call on any path, and that nothing happens.
fn check_denied(admin: &mut TestClient, info: &CommandInfo, words: &[String], all: &str, less: &str) {
    let line = words.join(" ");
    let mut client = user(admin, all);
    admin.check(paths::LOAD_FUNCTION, "$3 any");
    let changes = admin.node.change_count();
    let is_queued =
        !info.row.flags.intersects(Flags::NO_MULTI | Flags::NOT_QUEUED) && info.row.scope != LockScope::Transaction;
    if is_queued {
        client.check("MULTI", "+OK");
        client.check(&line, "+QUEUED");
    }
    admin.check(&format!("ACL SETUSER u {less}"), "+OK");
    if is_queued {
        let exec = client.run("EXEC");
        assert!(exec.starts_with("*1\r\n-NOPERM "), "EXEC of {line}: {exec}");
    }
    let alone = client.run(&line);
    let aborted = "-EXECABORT Transaction discarded because of: NOPERM ";
    assert!(alone.starts_with("-NOPERM ") || alone.starts_with(aborted), "{line}: {alone}");
    let pipelined = String::from_utf8_lossy(&client.call_all(&[&line, &line])).into_owned();
    assert_eq!(pipelined.matches("NOPERM ").count(), 2, "{line}: {pipelined}");
    // `MULTI` itself may be what is denied.
    if client.run("MULTI") == "+OK\r\n" {
        assert!(client.run(&line).starts_with(if is_queued { "-NOPERM " } else { "-" }), "{line} in MULTI");
    }
    client.run("DISCARD");
    client.session.queue = None;
    if !info.row.flags.contains(Flags::NOSCRIPT) && info.row.scope != LockScope::Transaction {
        for script in [format!("EVAL 'return redis.pcall(unpack(ARGV))' 0 {line}"), format!("FCALL run 0 {line}")] {
            let reply = client.run(&script);
            let is_refused = reply.starts_with("-ERR This Redis command is not allowed from script");
            assert!(is_refused || reply.starts_with("-ERR ACL failure in script: "), "{script}: {reply}");
        }
    }
    assert_eq!(admin.node.change_count(), changes, "{line}");
    admin.check("ACL DELUSER u", ":1");
}

#[test]
fn every_command_needs_its_permission() {
    let mut admin = TestClient::new();
    for (info, words) in calls() {
        check_denied(&mut admin, info, &words, "~* &* +@all", &format!("-{}", info.name));
    }
}

#[test]
fn every_command_needs_its_categories() {
    let mut admin = TestClient::new();
    for (info, words) in calls() {
        let category = info.row.categories()[0];
        let needed = ["multi", "exec", "discard", "eval", "fcall"].into_iter().filter(|name| *name != &*info.name);
        let needed: String = needed.map(|name| format!(" +{name}")).collect();
        check_denied(&mut admin, info, &words, "~* &* +@all", &format!("-{category}{needed}"));
    }
}

#[test]
fn every_command_needs_its_keys() {
    let mut admin = TestClient::new();
    let mut count = 0;
    for (info, words) in calls().filter(|(info, _)| info.has_keys) {
        let bytes: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
        assert!(!key_args(info, &bytes).is_empty(), "{words:?} names no key");
        check_denied(&mut admin, info, &words, "~* &* +@all", "resetkeys ~other");
        count += 1;
    }
    assert!(count > 150, "only {count}");
}

#[test]
fn every_command_needs_its_channels() {
    let mut admin = TestClient::new();
    for (info, words) in calls().filter(|(info, _)| info.row.channels != ChannelArgs::None) {
        check_denied(&mut admin, info, &words, "~* &* +@all", "resetchannels &other");
    }
}
