//! Permissions of users. This file compares random rules with redis-server, and `matrix` tries every command on every route.
//!
//! * `LARDER_TEST_REPLAY=7` repeats a run.

mod calls;
mod connection_state;
mod matrix;
mod ports;
mod routes;

use larder_client::resp::Reply;
use larder_testing::{Random, seed};
use larder_tests::{Node, TestClient, render};

/// Rules for commands, keys and channels. Redis 7.0 knows all of them.
const RULES: &[&str] = &[
    "+@all",
    "+@all",
    "-@all",
    "+@read",
    "+@write",
    "-@write",
    "+@string",
    "-@keyspace",
    "+@pubsub",
    "-@dangerous",
    "+get",
    "-get",
    "+set",
    "-set",
    "+del",
    "+config|get",
    "-config",
    "+config",
    "+client|id",
    "+select|0",
    "allkeys",
    "resetkeys ~a*",
    "resetkeys %R~a* %W~b*",
    "resetkeys ~[ab]? %R~c",
    "resetkeys %R~*",
    "resetkeys ~b %R~a %W~a",
    "allchannels",
    "resetchannels &a*",
    "resetchannels &b &c?",
    "clearselectors",
    "clearselectors (~a* +get) (%W~b +set +del)",
    "(+@all ~c*)",
    "(+publish &c*)",
    "reset",
    "nopass",
    "on",
];

/// Commands with the same categories in both servers. `{}` stands for a key or a channel.
const COMMANDS: &[&str] = &[
    "GET {}",
    "GET {}",
    "SET {} 1",
    "SET {} 1 GET",
    "SET {} 1 NX GET",
    "DEL {}",
    "DEL {} {}",
    "MGET {} {}",
    "MSET {} 1 {} 2",
    "EXISTS {} {}",
    "STRLEN {}",
    "TYPE {}",
    "TTL {}",
    "EXPIRE {} 100",
    "APPEND {} x",
    "RENAME {} {}",
    "COPY {} {} REPLACE",
    "BITFIELD {} GET u8 0",
    "BITFIELD {} SET u8 0 1",
    "BITOP AND {} {} {}",
    "LCS {} {}",
    "SORT {} ALPHA STORE {}",
    "SORT {} BY nosort",
    "SORT {} BY {}_* GET #",
    "SINTERSTORE {} {} {}",
    "ZUNIONSTORE {} 2 {} {}",
    "ZUNION 2 {} {}",
    "GEORADIUS {} 1 1 1 km STORE {}",
    "XREAD COUNT 1 STREAMS {} {} 0 0",
    "OBJECT ENCODING {}",
    "EVAL return(1) 1 {}",
    "EVAL_RO return(1) 1 {}",
    "EVAL \"return redis.call('get', ARGV[1])\" 0 {}",
    "EVAL \"return redis.call('set', ARGV[1], '1')\" 0 {}",
    "PUBLISH {} x",
    "SPUBLISH {} x",
    "CONFIG GET maxclients",
    "CONFIG RESETSTAT",
    "CLIENT ID",
    "SELECT 0",
    "PING",
    "ECHO x",
    "KEYS nothing",
];

const NAMES: &[&str] = &["a", "a1", "b", "b1", "c", "c1", "d"];

/// A server with a connection of its administrator and one of the user.
struct AclServer {
    admin: Node,
    user: TestClient,
}

impl AclServer {
    fn new(mut admin: Node) -> AclServer {
        // Redis 7.0 only shows the rule for payloads once it was set.
        admin.check("ACL SETUSER u on nopass sanitize-payload", "OK");
        let mut user = admin.connect();
        user.check("AUTH u x", "OK");
        AclServer { admin, user }
    }

    /// The rules of the user, except for those about commands: later versions write them in another way.
    fn rules(&mut self) -> Vec<String> {
        let reply = self.admin.call("ACL GETUSER u");
        let mut seen = Vec::new();
        without_commands(&reply, &mut seen);
        seen
    }
}

fn without_commands(reply: &Reply, seen: &mut Vec<String>) {
    match reply.as_slice() {
        None => seen.push(render(reply)),
        Some(items) if items.len() % 2 == 0 && items.first().is_some_and(|item| item.as_bytes().is_some()) => {
            for pair in items.chunks(2).filter(|pair| pair[0].as_bytes() != Some(b"commands")) {
                pair.iter().for_each(|item| without_commands(item, seen));
            }
        }
        Some(items) => items.iter().for_each(|item| without_commands(item, seen)),
    }
}

/// What a reply denies: nothing, a command, a key or a channel. The texts differ between versions.
fn denied(reply: &Reply) -> &'static str {
    let text = render(reply).to_lowercase();
    let is_denied = ["noperm", "acl", "the user executing the script"].iter().any(|start| text.contains(start));
    match text {
        _ if !is_denied => "nothing",
        text if text.contains("option of sort") => "a pattern",
        text if text.contains("key") => "a key",
        text if text.contains("channel") => "a channel",
        _ => "the command",
    }
}

/// The end of a reply to `ACL DRYRUN`, which names what is denied.
fn dry_run(reply: &Reply) -> String {
    let text = render(reply);
    text.split("has no permissions to ").last().unwrap_or_default().to_owned()
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn random_rules_permit_the_same_as_in_redis() {
    let reference = Node::reference(&[]);
    let mut sides = [AclServer::new(Node::start()), AclServer::new(reference)];
    let seed = seed();
    let mut random = Random::new(seed);
    let mut history: Vec<String> = Vec::new();
    let (mut permitted, cases) = (0, if larder_tests::is_long() { 100_000 } else { 3_000 });
    for case in 0..cases {
        if random.below(4) == 0 {
            let rules: Vec<&str> = (0..1 + random.below(3)).map(|_| random.pick(RULES)).collect();
            let line = format!("ACL SETUSER u {}", rules.join(" "));
            let replies = sides.each_mut().map(|side| render(&side.admin.call(&line)));
            history.push(format!("{line} -> {}", replies[0]));
            assert_eq!(replies[0], replies[1], "seed {seed}: {history:#?}");
            let seen = sides.each_mut().map(AclServer::rules);
            assert_eq!(seen[0], seen[1], "seed {seed}: {history:#?}");
        }
        let mut command = random.pick(COMMANDS).to_owned();
        while command.contains("{}") {
            command = command.replacen("{}", random.pick(NAMES), 1);
        }
        let of_context = |side: &str| format!("seed {seed}, case {case}, {side}: {command}\nafter {history:#?}");
        let dry = sides.each_mut().map(|side| dry_run(&side.admin.call(&format!("ACL DRYRUN u {command}"))));
        assert_eq!(dry[0], dry[1], "{}", of_context("dry run"));
        let replies = sides.each_mut().map(|side| side.user.call(&command));
        assert_eq!(denied(&replies[0]), denied(&replies[1]), "{}: {replies:?}", of_context("run"));
        // A script, and the patterns of SORT, may need more permissions than the arguments show.
        let is_permitted = denied(&replies[0]) == "nothing";
        assert!(dry[0] == "OK" || !is_permitted, "{}", of_context("dry run and run differ"));
        permitted += u64::from(is_permitted);
    }
    assert!(permitted > cases / 10 && permitted < cases, "{permitted} of {cases} are permitted");
}

#[test]
fn categories_cover_the_commands_that_redis_lacks() {
    let mut node = Node::start_with(&[]);
    for (rules, call, is_permitted) in [
        ("~* +@all -@string", "CACHE.GET a", false),
        ("~* +@all -@string", "CACHE.SET a 1", false),
        ("~* +@all -@string", "CACHE.FILL a 1 1", false),
        ("~* +@all -@string", "CACHE.FAIL a 1 GET", false),
        ("~* +@all -@string", "CACHE.RENEW a 1 0", false),
        ("~* +@read +@write", "CACHE.RENEW a 1 0", true),
        ("~* +@read +@write", "CACHE.FAIL a 1", true),
        ("~* +cache.get +cache.fill", "CACHE.RENEW a 1 0", true),
        ("~* +cache.get +cache.fill", "CACHE.FAIL a 1 GET", true),
        ("~* +@read -cache.renew", "CACHE.RENEW a 1 0", false),
        ("~* +get +set", "CACHE.FAIL a 1", false),
        ("~b +@read +@write", "CACHE.FAIL a 1", false),
        ("~* +@all -@string", "CACHE.TAG a t", true),
        ("~* +@cache", "CACHE.GET a", true),
        ("%W~* +@all", "CACHE.SET a 1", true),
        ("~* +@read +@write", "CACHE.SITE APPLY a b", false),
        ("~* +@read +@write", "CACHE.SITE CLEAR a b", false),
        ("~* +@all -@write", "CACHE.SITE APPLY a b", false),
        ("~* +cache.site +@write", "CACHE.SITE APPLY a b", true),
    ] {
        node.check(&format!("ACL SETUSER u reset {rules}"), "OK");
        assert_eq!(node.text(&format!("ACL DRYRUN u {call}")) == "OK", is_permitted, "{rules}: {call}");
    }
}
