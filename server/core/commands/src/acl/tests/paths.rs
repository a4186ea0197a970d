//! Every command of the table, on the paths that need more than one connection to one node.

use super::*;
use larder_cluster::topology::TopologyChange;
use larder_config::Routing;
use std::time::Duration;

/// Loads a function that runs its arguments as a command.
pub const LOAD_FUNCTION: &str = r##"FUNCTION LOAD REPLACE "#!lua name=any\nredis.register_function('run', function(_, words) return redis.pcall(unpack(words)) end)""##;

/// The rules that each take one of the permissions that a command needs.
fn denials(info: &CommandInfo) -> Vec<String> {
    let mut rules = vec![format!("-{}", info.name)];
    rules.extend(info.row.categories().iter().map(|category| format!("-{category}")));
    rules.extend(info.has_keys.then(|| "resetkeys ~other".to_owned()));
    rules.extend((info.row.channels != ChannelArgs::None).then(|| "resetchannels &other".to_owned()));
    rules
}

/// Gives the user `u` of a cluster all permissions but some.
fn set_user(node: &TestClient, less: &str) {
    node.change(&[TopologyChange::SetUser { name: "u".to_owned(), rules: format!("on nopass ~* &* +@all {less}") }]);
}

#[test]
fn a_wait_on_another_node_ends_with_its_permission() {
    let node = TestClient::in_cluster();
    node.node.cluster.set_routing(Routing::Forward, Duration::from_secs(5));
    // Another node has `foo`, and this one has `b`.
    for line in ["BLPOP foo 0", "BLPOP b foo 0", "XREAD BLOCK 0 STREAMS foo 0"] {
        for less in ["-@blocking", "resetkeys ~b"] {
            set_user(&node, "");
            let (mut client, mut other) = (node.connect(), node.connect());
            client.check("AUTH u x", "+OK");
            client.check(line, "");
            other.check(line, "");
            set_user(&node, "-get");
            assert!(!client.session.client.is_killed(), "{line}");
            set_user(&node, less);
            assert!(client.session.client.is_killed() && !other.session.client.is_killed(), "{line}, {less}");
        }
    }
}

#[test]
fn no_denied_command_goes_to_another_node() {
    let node = TestClient::in_cluster();
    node.node.cluster.set_routing(Routing::Forward, Duration::from_secs(5));
    let run = |rules: &str, line: &str| {
        set_user(&node, rules);
        let mut client = node.connect();
        client.check("AUTH u x", "+OK");
        let reply = client.run(line);
        (reply, client.session.forwarding.as_ref().is_some_and(|forwarding| forwarding.has_outgoing()))
    };
    let mut forwarded = 0;
    for (info, words) in calls() {
        // Another node has this key.
        let words: Vec<&str> = words.iter().map(|word| if word == "k" { "foo" } else { word }).collect();
        let line = words.join(" ");
        for less in denials(info) {
            let (reply, is_forwarded) = run(&less, &line);
            assert!(reply.starts_with('-') && reply.contains("NOPERM ") && !is_forwarded, "{line}, {less}: {reply}");
        }
        forwarded += usize::from(info.has_keys && run("", &line).1);
    }
    assert!(forwarded > 150, "only {forwarded} are forwarded if they are permitted");
}

#[test]
fn no_blocked_command_runs_after_its_permission_is_gone() {
    let mut count = 0;
    for (info, words) in calls().filter(|(info, _)| info.has_keys && info.row.flags.contains(Flags::BLOCKING)) {
        let (line, data) = match &*info.name {
            "xread" => ("XREAD BLOCK 0 STREAMS k 0".to_owned(), "XADD k 1 a b"),
            "xreadgroup" => ("XREADGROUP GROUP g c BLOCK 0 STREAMS k >".to_owned(), "XADD k 1 a b"),
            _ if info.row.categories().contains(&"@sortedset") => (words.join(" "), "ZADD k 1 a 2 b"),
            _ => (words.join(" "), "RPUSH k a b"),
        };
        for less in denials(info) {
            let mut admin = TestClient::stopped_at(1000);
            if data.starts_with("XADD") {
                admin.check("XGROUP CREATE k g 0 MKSTREAM", "+OK");
            }
            let mut client = user(&mut admin, "~* +@all");
            client.check(&line, "");
            admin.check(&format!("ACL SETUSER u {less}"), "+OK");
            // The blocked command gets its turn after the transaction.
            let before = admin.call_all(&["MULTI", data, "DUMP k", "EXEC"]);
            let reply = client.run(&line);
            assert!(reply.starts_with("-NOPERM "), "{line}, {less}: {reply}");
            assert!(before.ends_with(&admin.run_bytes("DUMP k")), "{line}, {less}");
        }
        count += 1;
    }
    assert!(count >= 10, "only {count}");
}

/// A user with other keys in each of two databases.
const TWO_DATABASES: &str = "db=0 ~a:* +@all (db=1 ~b:* +@all)";

#[test]
fn a_queued_select_decides_about_the_commands_behind_it() {
    let mut admin = TestClient::new();
    let mut client = user(&mut admin, TWO_DATABASES);
    for (line, reply) in [
        ("MULTI", "+OK"),
        ("SET a:1 zero", "+QUEUED"),
        ("SELECT 1", "+QUEUED"),
        ("SET b:1 one", "+QUEUED"),
        ("EXEC", "*3 +OK +OK +OK"),
        ("MULTI", "+OK"),
        ("SELECT 0", "+QUEUED"),
        ("GET b:1", "-NOPERM No permissions to access a key"),
        ("EXEC", "-EXECABORT Transaction discarded because of previous errors."),
        ("GET b:1", "$3 one"),
    ] {
        client.check(line, reply);
    }
}

#[test]
fn a_transaction_is_checked_database_by_database_before_it_is_forwarded() {
    let node = TestClient::in_cluster();
    node.node.cluster.set_routing(Routing::Forward, Duration::from_secs(5));
    set_user(&node, "");
    let mut client = node.connect();
    client.check("AUTH u x", "+OK");
    client.call_all(&["MULTI", "SELECT 1", "GET a:{foo}"]);
    set_user(&node, &format!("resetkeys {TWO_DATABASES}"));
    let reply = client.run("EXEC");
    assert!(reply.starts_with("-EXECABORT") && reply.contains("NOPERM"), "{reply}");
    assert!(!client.session.forwarding.as_ref().is_some_and(|forwarding| forwarding.has_outgoing()));
}

#[test]
fn patterns_of_sort_need_all_keys_of_the_selected_database() {
    let mut admin = TestClient::new();
    admin.call_all(&["RPUSH app:list 1", "SET secret:1 hidden", "SELECT 1", "RPUSH app:list 1", "SET secret:1 open"]);
    let mut client = user(&mut admin, "db=0 ~app:* +@all (db=1 ~* +@all)");
    for line in ["SORT app:list BY nosort GET secret:*", "SORT_RO app:list BY secret:* ALPHA"] {
        assert!(client.run(line).contains("denied due to insufficient ACL permissions"), "{line}");
    }
    client.check("SELECT 1", "+OK");
    client.check("SORT app:list BY nosort GET secret:*", "*1 $4 open");
}

#[test]
fn a_user_adds_keys_only_to_their_own_guard() {
    let mut admin = TestClient::new();
    for guard in ["products", "own", "app:new"] {
        while admin.run(&format!("CACHE.GUARD RESERVE {guard} 0.01 100")).is_empty() {}
    }
    admin.check("CACHE.RULE SET app: guard own", "+OK");
    let mut client = user(&mut admin, "~app:* +@all");
    assert!(client.run("CACHE.GUARD ADD products app:1").starts_with("-NOPERM "));
    client.check("CACHE.GUARD ADD own app:1", ":1");
    client.check("CACHE.GUARD ADD app:new app:1", ":1");
    admin.check("CACHE.GUARD ADD products app:1", ":1");
}

#[test]
fn a_refused_wait_leaves_nothing_for_the_next_one() {
    let mut admin = TestClient::new();
    let mut client = user(&mut admin, "+@all");
    client.check("WAIT 1 0", "");
    admin.check("ACL SETUSER u -wait", "+OK");
    assert!(client.run("WAIT 1 0").starts_with("-NOPERM "));
    assert!(client.session.pending.is_none());
    assert!(!admin.run("CLIENT LIST").contains("flags=b"));
}
