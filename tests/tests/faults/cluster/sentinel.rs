//! `sentinel-port`. `tests/clients/run discovery` takes real clients through the same faults, beside Redis's Sentinels.

use crate::cluster::load::StopOnDrop;
use crate::cluster::{side_by_side, under_load};
use larder_client::resp::Reply;
use larder_client::{Client, cmd};
use larder_tests::cluster::{Cluster, Route, on_a_network};
use larder_tests::{
    Launch, Node, TestClient, free_address, kill_with_test, programs, render, runtime, split, wait_until,
};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

const ONE_SHARD: &[(&str, &str)] = &[("--cluster-replicas", "2")];
/// For tests that wait until a node counts as failed.
const QUICK_FAILOVER: &[(&str, &str)] = &[("--cluster-replicas", "2"), ("--cluster-node-timeout", "3000")];
const ASK: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

/// Three nodes that all have a `forward-port` and a `sentinel-port`.
struct Group {
    cluster: Cluster,
    forward: Vec<SocketAddr>,
    sentinels: Vec<SocketAddr>,
}

impl Group {
    fn start(flags: &[(&str, &str)]) -> Group {
        Group::run(Cluster::prepare(3, flags))
    }

    fn run(mut cluster: Cluster) -> Group {
        for node in 0..3 {
            cluster.set(node, "--forward-port", &free_address().port().to_string());
            cluster.set(node, "--sentinel-port", &free_address().port().to_string());
        }
        Group::run_as_configured(cluster)
    }

    fn run_as_configured(mut cluster: Cluster) -> Group {
        cluster.run_until_settled();
        let address = |node: usize, setting: &str| {
            let reply = cluster.client(node).call(&format!("CONFIG GET {setting}"));
            let port = render(&reply.as_slice().unwrap()[1]).trim_matches('"').parse().unwrap();
            SocketAddr::new(cluster.address(node).ip(), port)
        };
        let forward = (0..3).map(|node| address(node, "forward-port")).collect();
        let sentinels = (0..3).map(|node| address(node, "sentinel-port")).collect();
        let group = Group { cluster, forward, sentinels };
        for node in 0..3 {
            group.wait_for(node, "INFO sentinel", "sentinels=3");
        }
        group
    }

    fn sentinel(&self, node: usize) -> TestClient {
        self.cluster.client_at(node, self.sentinels[node])
    }

    fn plain(&self, node: usize) -> TestClient {
        self.cluster.client_at(node, self.forward[node])
    }

    #[track_caller]
    fn wait_for(&self, node: usize, command: &str, part: &str) {
        self.cluster.wait_until(&format!("{command} has {part}"), |_| self.sentinel(node).text(command).contains(part));
    }

    /// The node that one node names.
    fn named_by(&self, asked: usize) -> Option<usize> {
        let reply = self.sentinel(asked).text(ASK);
        self.forward.iter().position(|address| reply == format!(r#"["{}", "{}"]"#, address.ip(), address.port()))
    }

    /// The named node, and the two others.
    fn roles(&self) -> [usize; 3] {
        let named = self.named_by(0).expect("a node is named");
        [named, (named + 1) % 3, (named + 2) % 3]
    }

    fn subscriber(&self, node: usize) -> TestClient {
        let mut client = self.sentinel(node);
        client.check("SUBSCRIBE +switch-master", r#"["subscribe", "+switch-master", 1]"#);
        client
    }

    /// Waits until all nodes except the old one name the same other node.
    fn successor_of(&self, old: usize) -> usize {
        let agreed = || {
            let named = self.named_by((old + 1) % 3)?;
            (named != old && self.named_by((old + 2) % 3) == Some(named)).then_some(named)
        };
        self.cluster.wait_until("another node is named", |_| agreed().is_some());
        agreed().expect("the answer stays")
    }

    fn switch_message(&self, old: usize, new: usize) -> String {
        let words = |node: usize| format!("{} {}", self.forward[node].ip(), self.forward[node].port());
        format!(r#"["message", "+switch-master", "mymaster {} {}"]"#, words(old), words(new))
    }
}

/// Redis Sentinels. Dropping them kills their processes.
struct RedisSentinels(Vec<Child>, Vec<SocketAddr>);

impl RedisSentinels {
    fn watch(primary: &Node) -> RedisSentinels {
        let mut sentinels = RedisSentinels(Vec::new(), vec![free_address(), free_address()]);
        for address in sentinels.1.clone() {
            let file = primary.folder().join(format!("sentinel-{}.conf", address.port()));
            let monitor = format!("sentinel monitor mymaster 127.0.0.1 {} 2", primary.address().port());
            std::fs::write(&file, format!("bind 127.0.0.1\nport {}\n{monitor}\n", address.port())).unwrap();
            let mut command = programs::REDIS_8.command();
            command.arg(file).arg("--sentinel").stdout(Stdio::null());
            kill_with_test(&mut command);
            sentinels.0.push(command.spawn().unwrap());
            wait_until("the Sentinel listens", || TcpStream::connect(address).is_ok());
        }
        sentinels
    }
}

impl Drop for RedisSentinels {
    fn drop(&mut self) {
        for process in &mut self.0 {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// A reply with its types, field names and words, and without its numbers, ids and addresses. Of a list of instances, only
/// the first remains.
fn shape(reply: &Reply) -> String {
    match reply {
        Reply::Array(elements) if matches!(elements.first(), Some(Reply::Array(_) | Reply::Map(_))) => {
            format!("list of {}", shape(&elements[0]))
        }
        _ => {
            let text = render(reply);
            let is_part = |c: char| c.is_ascii_alphanumeric() || c == '.';
            let mask = |word: &str| {
                let end = word.trim_start_matches(is_part);
                if word.contains(|c: char| c.is_ascii_digit()) { format!("#{end}") } else { word.to_owned() }
            };
            text.split_inclusive(|c| !is_part(c)).map(mask).collect()
        }
    }
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs Redis 8")]
fn replies_have_the_shapes_of_redis_sentinel() {
    let _permit = side_by_side();
    let mut primary = Node::redis_8(&[("--repl-diskless-sync-delay", "0")]);
    let _replica = Node::redis_8(&[("--replicaof", &format!("127.0.0.1 {}", primary.address().port()))]);
    wait_until("the replica is online", || primary.text("INFO replication").contains("state=online"));
    let redis = RedisSentinels::watch(&primary);
    let group = Group::start(ONE_SHARD);
    let mut theirs = primary.connect_to(redis.1[0]);
    wait_until("Sentinel knows its group", || {
        theirs.text("SENTINEL REPLICAS mymaster").contains(r#""ok""#)
            && theirs.text("SENTINEL SENTINELS mymaster").contains(r#""flags", "sentinel""#)
    });
    for protocol in ["2", "3"] {
        let mut theirs = primary.connect_to(redis.1[0]);
        let mut ours = group.sentinel(1);
        let commands = [
            &format!("HELLO {protocol} SETNAME app"),
            "CLIENT SETINFO lib-name ioredis",
            "CLIENT GETNAME",
            "CLIENT ID",
            "CLIENT TRACKING ON OPTIN",
            "CLIENT MAINT_NOTIFICATIONS ON",
            "AUTH secret",
            "PING",
            "ROLE",
            "INFO sentinel",
            "INFO keyspace",
            ASK,
            "sentinel get-master-addr-by-name other",
            "SENTINEL MASTERS",
            "SENTINEL MASTER mymaster",
            "SENTINEL MASTER other",
            "SENTINEL MASTER",
            "SENTINEL REPLICAS mymaster",
            "SENTINEL SLAVES mymaster",
            "SENTINEL SLAVES other",
            "SENTINEL SENTINELS mymaster",
            "SENTINEL CKQUORUM mymaster",
            "SENTINEL MYID",
            "SENTINEL NOSUCH",
            "SENTINEL",
            "GET key",
            "SELECT 0",
            "UNSUBSCRIBE +sdown",
            "PSUBSCRIBE *-master",
            "PING",
            "PUNSUBSCRIBE",
        ];
        for command in commands {
            let [seen, expected] = [&mut ours, &mut theirs].map(|client| {
                client.send(command);
                shape(&client.connection().receive().unwrap())
            });
            assert_eq!(seen, expected, "{command} in RESP{protocol}");
        }
    }
}

#[test]
fn no_key_and_no_message_is_reachable() {
    let _permit = side_by_side();
    let group = Group::start(&[ONE_SHARD, &[("--notify-keyspace-events", "KEA"), ("--workers", "1")]].concat());
    let [primary, ..] = group.roles();
    let mut app = group.plain(primary);
    let mut sentinel = group.sentinel(primary);
    let own = ["auth", "client", "hello", "info", "ping", "quit", "role"];
    let Reply::Array(names) = app.call("COMMAND LIST") else { panic!("the reply is a list") };
    assert!(names.len() > 300);
    for name in names.iter().map(render).filter(|name| !name.contains('|') && !own.contains(&name.as_str())) {
        if !["subscribe", "unsubscribe"].contains(&name.trim_start_matches('p')) {
            sentinel.check_matches(&format!("{name} key"), "ERR unknown command*");
        }
    }
    for command in ["CLIENT LIST", "CLIENT KILL ID 1", "CLIENT PAUSE 10"] {
        sentinel.check_matches(command, "ERR unknown subcommand*");
    }
    app.check_matches(ASK, "ERR unknown command*");
    group.cluster.client(primary).check_matches(ASK, "ERR unknown command*");

    // A worker reuses the command of the previous request, which may be that of another connection.
    app.check("SET key secret", "OK");
    for _ in 0..200 {
        app.send("GET key");
        sentinel.send("GET key");
        app.expect("secret");
        sentinel.expect_matches("ERR unknown command*");
    }

    sentinel.check_matches("HELLO 3", "{*");
    sentinel.check("CLIENT TRACKING ON BCAST", "OK");
    let redirect = format!("CLIENT TRACKING ON BCAST REDIRECT {}", sentinel.int("CLIENT ID"));
    app.check(&redirect, "ERR The client ID you want redirect to does not exist");
    sentinel.send("PSUBSCRIBE *");
    sentinel.expect(r#">["psubscribe", "*", 1]"#);
    sentinel.send("SUBSCRIBE +switch-master");
    sentinel.expect(r#">["subscribe", "+switch-master", 2]"#);
    app.check("PUBLISH +switch-master forged", "0");
    app.check("SET key other", "OK");
    app.check("PUBSUB NUMPAT", "0");
    sentinel.send("PING");
    sentinel.expect("PONG");
}

#[test]
fn the_port_has_the_users_and_limits_of_the_node() {
    let _permit = side_by_side();
    let group = Group::start(ONE_SHARD);
    let mut admin = group.cluster.client(0);
    admin.check("ACL SETUSER app on >own -@all resetchannels", "OK");
    admin.check("CONFIG SET requirepass secret", "OK");
    let mut client = group.sentinel(0);
    client.check_all(&[ASK, "INFO", "SUBSCRIBE +switch-master"], "NOAUTH Authentication required.");
    client.check_matches("AUTH wrong", "WRONGPASS *");
    client.check("AUTH app own", "OK");
    client.check_matches(ASK, r#"["127.0.0.1", *"#);
    client.check_matches("PSUBSCRIBE *", r#"["psubscribe", *"#);

    admin.check("CONFIG SET sentinel-without-password yes", "OK");
    let mut anonymous = group.sentinel(0);
    anonymous.check_matches("HELLO 3", r#"*"mode": "sentinel"*"#);
    anonymous.check_matches(ASK, r#"["127.0.0.1", *"#);
    anonymous.check_matches("GET key", "ERR unknown command*");
    group.plain(0).check("GET key", "NOAUTH Authentication required.");
    let channels = |count: usize| (0..count).map(|number| format!(" c{number}")).collect::<String>();
    anonymous.check_matches(&format!("SUBSCRIBE{}", channels(129)), "ERR * can have 128 subscriptions*");
    anonymous.check_matches(&format!("SUBSCRIBE {}", "c".repeat(129)), "ERR * can have 128 subscriptions*");
    anonymous.send(&format!("SUBSCRIBE{}", channels(13)));
    anonymous.expect(r#">["subscribe", "c0", 1]"#);
    let mut greedy = group.sentinel(0);
    greedy.send_raw("*2\r\n$4\r\nPING\r\n$100000000\r\n");
    greedy.expect("ERR Protocol error: invalid bulk length");

    let listed = admin.text("CLIENT LIST");
    assert!(listed.contains(&format!("addr={} ", client.own_address())), "{listed}");
    let mut subscriber = group.subscriber(0);
    admin.check("CONFIG SET sentinel-without-password no", "OK");
    subscriber.expect_closed();
    client.check("PING", r#"["pong", ""]"#);
    admin.check("CONFIG SET requirepass ''", "OK");
    admin.check("CONFIG SET maxclients 2", "OK");
    group.sentinel(0).expect("ERR max number of clients reached");
}

#[test]
fn the_port_answers_during_a_pause_and_a_long_script() {
    let _permit = side_by_side();
    let group = Group::start(&[ONE_SHARD, &[("--busy-reply-threshold", "50"), ("--workers", "1")]].concat());
    let [primary, replica, _] = group.roles();
    group.cluster.client(replica).check("CLIENT PAUSE 600000 ALL", "OK");
    assert_eq!(group.named_by(replica), Some(primary));
    let mut looping = group.cluster.client(primary);
    looping.send("EVAL 'while true do end' 1 key");
    let mut other = group.cluster.client(primary);
    wait_until("the script is busy", || other.text("GET key").starts_with("BUSY"));
    assert_eq!(group.named_by(primary), Some(primary));
    group.subscriber(primary);
    other.check("SCRIPT KILL", "OK");
}

#[test]
fn all_nodes_announce_the_successor_of_a_killed_primary() {
    let _permit = side_by_side();
    let mut group = Group::start(QUICK_FAILOVER);
    let [old, one, other] = group.roles();
    assert_eq!(old, group.cluster.primary_of("key"));
    let mut subscribers = [one, other].map(|node| group.subscriber(node));
    group.cluster.kill(old);
    let new = group.successor_of(old);
    for subscriber in &mut subscribers {
        subscriber.expect(&group.switch_message(old, new));
    }
    group.plain(new).check("SET key value", "OK");
    group.wait_for(new, "SENTINEL SENTINELS mymaster", "s_down,sentinel");

    // It returns with other ports.
    group.forward[old] = free_address();
    group.sentinels[old] = free_address();
    group.cluster.set(old, "--forward-port", &group.forward[old].port().to_string());
    group.cluster.set(old, "--sentinel-port", &group.sentinels[old].port().to_string());
    group.cluster.run(old);
    group.wait_for(new, "SENTINEL SENTINELS mymaster", &format!(r#""port", "{}""#, group.sentinels[old].port()));
    group.cluster.wait_until("the returned node names the primary", |_| group.named_by(old) == Some(new));
}

#[test]
fn a_node_that_has_hung_forwards_no_request_from_that_time() {
    let _permit = side_by_side();
    let mut group = Group::start(QUICK_FAILOVER);
    for role in [1, 0] {
        group.cluster.wait_until_healthy();
        let hanging = group.roles()[role];
        let other = (hanging + 1) % 3;
        let mut open = group.plain(hanging);
        open.check("SET key first", "OK");
        group.cluster.pause(hanging);
        let mut new = group.plain(hanging);
        open.send("SET key abandoned");
        new.send("DEL key");
        group.wait_for(other, "SENTINEL SENTINELS mymaster", "s_down");
        group.cluster.wait_until("a newer write succeeds", |_| group.plain(other).text("SET key newer") == "OK");
        group.cluster.resume(hanging);
        open.expect_closed();
        new.expect_closed();
        group.cluster.wait_until_healthy();
        group.plain(other).check("GET key", "newer");
    }
}

#[test]
fn a_replica_that_has_hung_delivers_what_was_popped_for_its_client() {
    let _permit = side_by_side();
    let mut group = Group::start(QUICK_FAILOVER);
    let [primary, replica, _] = group.roles();
    let mut worker = group.plain(replica);
    worker.send("BRPOP jobs 0");
    wait_until("it waits", || group.plain(primary).text("INFO clients").contains("blocked_clients:1"));
    group.cluster.pause(replica);
    group.plain(primary).check("LPUSH jobs first", "1");
    group.wait_for(primary, "SENTINEL SENTINELS mymaster", "s_down");
    group.cluster.resume(replica);
    worker.expect(r#"["jobs", "first"]"#);
}

#[test]
fn a_wait_follows_the_hand_over_of_its_primary() {
    let _permit = side_by_side();
    let group = Group::start(ONE_SHARD);
    let [old, new, _] = group.roles();
    let mut client = group.plain(old);
    client.check("SET lock taken", "OK");
    client.send("WAIT 3 5000");
    wait_until("it waits", || group.plain(old).text("INFO clients").contains("blocked_clients:1"));
    group.cluster.client(new).check("CLUSTER FAILOVER", "OK");
    client.expect("2");
}

#[test]
fn replicas_are_named_only_to_libraries_that_need_one() {
    let _permit = side_by_side();
    let group = Group::run_as_configured(Cluster::from_configs("sentinel"));
    let [primary, replica, _] = group.roles();
    wait_until("both replicas count", || group.plain(replica).text("INFO replication").contains("connected_slaves:2"));
    for (library, is_listed, role) in
        [("redis-py", false, "master"), ("node-redis", true, "master"), ("ioredis(bullmq_v6)", true, "slave")]
    {
        let introduce = |mut client: TestClient| {
            client.check(&format!("CLIENT SETINFO lib-name {library}"), "OK");
            client
        };
        let replicas = introduce(group.sentinel(primary)).text("SENTINEL REPLICAS mymaster");
        assert_eq!(replicas.contains(&group.forward[replica].to_string()), is_listed, "{library}: {replicas}");
        introduce(group.plain(primary)).check_matches("ROLE", r#"["master", *"#);
        let mut client = introduce(group.plain(replica));
        client.check_matches("ROLE", &format!(r#"["{role}", *"#));
        client.check_matches("INFO replication", &format!("*role:{role}*"));
        client.check(&format!("SET key {library}"), "OK");
        client.check("GET key", library);
    }
    let mut client = group.sentinel(primary);
    client.check("CLIENT SETINFO lib-name rueidis", "OK");
    client.check_matches("SUBSCRIBE +sdown", "*subscribe*");
    group.cluster.client(replica).check("CONFIG SET replica-announced no", "OK");
    client.expect_matches(&format!(r#"["message", "+sdown", "slave {} *"#, group.forward[replica]));
}

/// Stops the named node while the Rust client writes. The node announces its successor itself.
fn check_planned_stop(flags: &[(&str, &str)]) {
    let _permit = under_load();
    let mut group = Group::start(flags);
    let [old, other, _] = group.roles();
    let url = format!("redis+sentinel://{},{}/mymaster?timeout=60s", group.sentinels[old], group.sentinels[other]);
    let is_done = AtomicBool::new(false);
    let write = || {
        runtime::run(async {
            let client = Client::connect(&url).await.unwrap();
            let mut acknowledged = Vec::new();
            for number in 0..20_000 {
                let key = format!("key{number}");
                if client.run::<()>(cmd("SET").key(&key).arg(1)).await.is_ok() {
                    acknowledged.push(key);
                }
                if is_done.load(SeqCst) {
                    break;
                }
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
            acknowledged
        })
    };
    let acknowledged = std::thread::scope(|scope| {
        let writer = scope.spawn(write);
        let stop = StopOnDrop(&is_done);
        wait_until("the client writes", || group.plain(other).int("DBSIZE") > 20);
        let mut subscriber = group.subscriber(old);
        group.cluster.stop(old);
        let new = group.successor_of(old);
        subscriber.expect(&group.switch_message(old, new));
        let before = group.plain(new).int("DBSIZE");
        wait_until("the client writes again", || group.plain(new).int("DBSIZE") > before + 20);
        drop(stop);
        writer.join().unwrap()
    });
    group.plain(other).check(&format!("EXISTS {}", acknowledged.join(" ")), &acknowledged.len().to_string());
}

#[test]
fn a_planned_stop_of_the_primary_loses_no_write() {
    check_planned_stop(ONE_SHARD);
}

#[test]
fn a_stopping_primary_without_replicas_sends_its_clients_to_another_shard() {
    check_planned_stop(&[("--cluster-replicas", "0"), ("--cluster-hand-over", "yes"), ("--shutdown-timeout", "60")]);
}

#[test]
#[cfg_attr(any(missing = "namespaces", missing = "ip"), ignore = "needs namespaces and ip")]
fn a_node_that_is_cut_off_sends_its_clients_to_the_others() {
    let _permit = side_by_side();
    on_a_network(3, |network| {
        let group = Group::run(Cluster::prepare_on(network, QUICK_FAILOVER));
        let [old, one, other] = group.roles();
        let mut idle = group.plain(old);
        idle.check("SET key value", "OK");
        let mut subscriber = group.subscriber(old);
        for node in [one, other] {
            network.set_both(old, node, Route::CUT);
        }
        let new = group.successor_of(old);
        idle.expect_closed();
        subscriber.expect_closed();
        let refusal = "LOADING this node is cut off from its cluster; ask another one";
        group.sentinel(old).check_all(&["HELLO 3", "PING", ASK, "SENTINEL MASTERS", "SUBSCRIBE +sdown"], refusal);
        group.cluster.client(old).check_matches("INFO discovery", "*larder_sentinel_status:cut_off*");
        group.plain(old).expect_closed();

        network.heal();
        group.cluster.wait_until("it names the new primary", |_| group.named_by(old) == Some(new));
        group.plain(old).check("SET key later", "OK");
    });
}

#[test]
#[cfg_attr(any(missing = "namespaces", missing = "ip"), ignore = "needs namespaces and ip")]
fn a_shard_that_is_cut_off_whole_sends_its_clients_to_the_majority() {
    let _permit = side_by_side();
    on_a_network(3, |network| {
        let flags = [("--cluster-replicas", "0"), ("--cluster-node-timeout", "2000"), ("--forward-timeout", "100")];
        let group = Group::run(Cluster::prepare_on(network, &flags));
        let [old, one, other] = group.roles();
        let key = (0..100).map(|number| format!("key{number}")).find(|key| group.cluster.primary_of(key) == old);
        let mut idle = group.plain(old);
        for node in [one, other] {
            network.set_both(old, node, Route::CUT);
        }
        group.successor_of(old);
        idle.expect_closed();
        group.sentinel(old).check_matches(ASK, "LOADING this node is cut off*");
        // Clients that know only this node keep the keys of its shard.
        let blocks = format!("BLPOP {} 1", key.unwrap());
        group.cluster.wait_until("connections stay open again", |_| {
            group.plain(old).connection().call(&split(&blocks)).is_ok_and(|reply| render(&reply) == "nil")
        });
    });
}

#[test]
fn settings_that_could_not_work_are_refused() {
    let port = free_address().port();
    for (flags, reason) in [
        (format!("--sentinel-port {port}"), "only the nodes of a cluster answer"),
        (format!("--sentinel-port {port} --cluster-enabled yes"), "set forward-port"),
        (format!("--sentinel-tls-port {port} --cluster-enabled yes"), "the certificates of tls-port"),
        ("--sentinel-name ''".to_owned(), "a name without spaces"),
    ] {
        let output = Launch::new().args(&flags).run();
        assert!(!output.status.success() && output.stderr.contains(reason), "{flags}: {}", output.stderr);
    }
}
