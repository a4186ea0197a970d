//! Finding servers: lazy connections, failovers outside a cluster, and Sentinel.

use crate::client::{alone, connect, connect_with, options_for};
use larder_client::{Client, Cmd, Error, Options, Script, cmd};
use larder_tests::cluster::{Cluster, SHORT_NODE_TIMEOUT};
use larder_tests::{FaultProxy, Node, TestClient, WAIT_MAX, free_address, programs, runtime, wait_until};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

/// For requests that are expected to fail.
const SHORT_TIMEOUT: Duration = Duration::from_millis(500);

fn incr(key: &str) -> Cmd {
    cmd("INCR").key(key)
}

/// A client that waited for a silent server to time out would fail the test.
fn options_for_both(first: SocketAddr, second: SocketAddr) -> Options {
    options_for(first).server("127.0.0.1", second.port()).connect_timeout(10 * WAIT_MAX)
}

fn replicate(replica: &mut Node, primary: &mut Node) {
    primary.check("CONFIG SET repl-diskless-sync-delay 0", "OK");
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", primary.address().port()), "OK");
    wait_until("the replica is online", || primary.text("INFO replication").contains("state=online"));
    wait_until("the replica has the data", || replica.text("INFO replication").contains("master_link_status:up"));
}

/// Waits until the client's reads of the key `name` return `expected`.
async fn wait_for_name(client: &Client, expected: &str) {
    let start = Instant::now();
    let client = client.with_timeout(SHORT_TIMEOUT);
    while client.run::<String>(cmd("GET").key("name")).await != Ok(expected.to_owned()) {
        assert!(start.elapsed() < WAIT_MAX, "{client:?} does not reach the server '{expected}'");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn named_node(name: &str) -> Node {
    let mut node = Node::start();
    node.check(&format!("SET name {name}"), "OK");
    node
}

#[test]
fn a_lazy_client_starts_before_its_server() {
    let node = Node::start();
    let link = FaultProxy::to(node.address());
    runtime::run(async {
        for hosts in [link.address().to_string(), format!("{},{}", free_address(), link.address())] {
            link.refuse();
            let client = Client::connect(&format!("larder://{hosts}?lazy&timeout=60s")).await.unwrap();
            let error = client.with_timeout(SHORT_TIMEOUT).run::<i64>(incr(&hosts)).await.unwrap_err();
            assert!(!error.may_have_run(), "{error:?}");
            link.heal();
            assert_eq!(client.run(incr(&hosts)).await, Ok(1));
        }
    });
}

#[test]
fn the_requests_of_a_lazy_client_report_a_wrong_password() {
    let node = Node::start_with(&[("--requirepass", "right")]);
    runtime::run(async {
        for options in [options_for(node.address()), options_for_both(free_address(), node.address())] {
            let client = Client::connect_with(options.password("wrong").lazy(true)).await.unwrap();
            assert_eq!(client.run::<i64>(incr("a")).await.unwrap_err().code(), Some("WRONGPASS"));
            assert_eq!(client.keys().next().await.unwrap_err().code(), Some("WRONGPASS"));
        }
    });
}

#[test]
fn the_first_request_of_a_lazy_client_reaches_all_shards() {
    let _alone = alone();
    let cluster = Cluster::start(2, &[]);
    runtime::run(async {
        for options in [options_for(cluster.address(0)), options_for_both(free_address(), cluster.address(0))] {
            let client = Client::connect_with(options.clone().lazy(true)).await.unwrap();
            let pipeline = (0..50).fold(client.pipeline(), |pipeline, key| pipeline.then(incr(&format!("key:{key}"))));
            pipeline.run::<Vec<i64>>().await.unwrap();
            let mut keys = Client::connect_with(options.lazy(true)).await.unwrap().keys();
            let mut seen = std::collections::BTreeSet::new();
            while let Some(key) = keys.next().await.unwrap() {
                seen.insert(key.to_vec());
            }
            assert_eq!(seen.len(), 50);
        }
    });
}

#[test]
fn writes_follow_a_failover() {
    check_failover(Node::start(), Node::start());
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn writes_follow_a_failover_on_redis() {
    check_failover(Node::reference(&[]), Node::reference(&[]));
}

fn check_failover(mut old: Node, mut new: Node) {
    replicate(&mut new, &mut old);
    for node in [&mut old, &mut new] {
        node.check("ACL SETUSER app on >secret ~* +@all -role", "OK");
    }
    runtime::run(async {
        // Each kind of request has its own client, so that each one meets the demoted node.
        let listing = options_for_both(new.address(), old.address()).login("app", "secret");
        let listing = Client::connect_with(listing).await.unwrap();
        let plain = connect(&old).await;
        let pipeline = connect(&old).await.pipeline().then(incr("count")).then(cmd("GET").key("count"));
        let transacting = connect(&old).await;
        let scripting = connect_with(&old, |options| options.protocol(larder_client::Protocol::Resp2)).await;
        let mut dedicated = connect(&old).await.dedicated();
        assert_eq!(dedicated.run(incr("count")).await, Ok(1));
        let mut watching = plain.dedicated();
        watching.run::<()>(cmd("WATCH").key("count")).await.unwrap();

        old.check("FAILOVER", "OK");
        wait_until("the replica is promoted", || new.text("ROLE").contains("master"));

        assert_eq!(listing.run(incr("count")).await, Ok(2));
        assert_eq!(plain.run(incr("count")).await, Ok(3));
        assert_eq!(pipeline.then(incr("count")).run().await, Ok((4, 4, 5)));
        assert_eq!(transacting.transaction().then(incr("count")).run().await, Ok((6,)));
        assert_eq!(Script::new("return redis.call('INCR', KEYS[1])").run(&scripting, "count", ()).await, Ok(7));
        assert_eq!(dedicated.run(incr("count")).await, Ok(8));
        let unwatched = watching.transaction().then(incr("count")).run::<(i64,)>().await;
        assert_eq!(unwatched.unwrap_err().code(), Some("READONLY"));
    });
    new.check("INCR count", "9");
}

#[test]
fn a_client_of_a_replica_stays_there() {
    let mut primary = Node::start();
    let mut replica = Node::start();
    replicate(&mut replica, &mut primary);
    runtime::run(async {
        for options in [options_for(replica.address()), options_for_both(replica.address(), free_address())] {
            let client = Client::connect_with(options).await.unwrap();
            client.with_timeout(SHORT_TIMEOUT).run::<i64>(incr("a")).await.unwrap_err();
            assert!(client.run::<String>(cmd("INFO replication")).await.unwrap().contains("role:slave"));
        }
    });
}

#[test]
fn a_silent_primary_is_left_once_its_replica_is_promoted() {
    let mut old = named_node("old");
    let mut new = Node::start();
    replicate(&mut new, &mut old);
    let link = FaultProxy::to(old.address());
    runtime::run(async {
        let options = options_for_both(link.address(), new.address()).connect_timeout(WAIT_MAX / 12);
        let running = Client::connect_with(options.clone()).await.unwrap();
        link.stall();
        let starting = Client::connect_with(options.lazy(true)).await.unwrap();
        running.with_timeout(SHORT_TIMEOUT).run::<i64>(incr("a")).await.unwrap_err();
        new.check_all(&["REPLICAOF NO ONE", "SET name new"], "OK");
        assert_eq!(starting.run(incr("a")).await, Ok(1));
        wait_for_name(&running, "new").await;
    });
}

#[test]
fn a_paused_primary_of_a_cluster_is_left() {
    let _alone = alone();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "2"), ("--durability", "quorum"), SHORT_NODE_TIMEOUT]);
    runtime::run(async {
        // RESP2 has no push messages that announce the failover.
        let options = options_for(cluster.address(0)).protocol(larder_client::Protocol::Resp2).timeout(10 * WAIT_MAX);
        let client = Client::connect_with(options).await.unwrap();
        wait_until("most nodes have the key", || {
            cluster.client(cluster.primary_of("name")).text("SET name any") == "OK"
        });
        wait_for_name(&client, "any").await;
        cluster.pause(cluster.primary_of("name"));
        wait_for_name(&client, "any").await;
    });
}

/// A Redis Sentinel with the password `guard`. Its quorum is out of reach, so it fails over only when told to.
struct Sentinel {
    process: Child,
    address: SocketAddr,
}

impl Sentinel {
    fn start(primary: &Node, epoch: u64) -> Self {
        let address = free_address();
        let file = primary.folder().join("sentinel.conf");
        let config = format!(
            "bind 127.0.0.1\nport {}\nrequirepass guard\nsentinel monitor cache 127.0.0.1 {} 9\n\
             sentinel config-epoch cache {epoch}\n",
            address.port(),
            primary.address().port()
        );
        std::fs::write(&file, config).unwrap();
        let process = programs::REDIS.command().arg(file).arg("--sentinel").stdout(Stdio::null()).spawn().unwrap();
        let sentinel = Self { process, address };
        wait_until("the Sentinel listens", || TcpStream::connect(address).is_ok());
        sentinel
    }

    fn connect(&self, node: &Node) -> TestClient {
        let mut client = node.connect_to(self.address);
        client.check("AUTH guard", "OK");
        client
    }
}

impl Drop for Sentinel {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_client_follows_the_failover_of_a_sentinel() {
    let mut old = Node::start();
    let mut new = Node::start();
    replicate(&mut new, &mut old);
    let sentinel = Sentinel::start(&old, 0);
    runtime::run(async {
        let hosts = format!("{},{}", free_address(), sentinel.address);
        let url = format!("redis+sentinel://{hosts}/cache/2?sentinel-password=guard&lazy=true&timeout=60s");
        let client = Client::connect(&url).await.unwrap();
        assert_eq!(client.run(incr("a")).await, Ok(1));
        let mut control = sentinel.connect(&old);
        wait_until("the failover starts", || control.text("SENTINEL FAILOVER cache") == "OK");
        // Sentinel disconnects the clients of the node that it promotes.
        let port = new.address().port().to_string();
        wait_until("the replica is promoted", || {
            control.text("SENTINEL GET-MASTER-ADDR-BY-NAME cache").contains(&port)
        });
        new.connect().check_all(&["SELECT 2", "SET name new"], "OK");
        wait_for_name(&client, "new").await;
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn the_latest_epoch_wins_although_the_old_primary_accepts_writes() {
    let old = named_node("old");
    let new = named_node("new");
    let outdated = Sentinel::start(&old, 1);
    let informed = Sentinel::start(&new, 2);
    let link = FaultProxy::to(informed.address);
    link.stall();
    runtime::run(async {
        let options = options_for_both(outdated.address, link.address());
        let client = Client::connect_with(options.sentinel("cache").sentinel_login("default", "guard")).await.unwrap();
        wait_for_name(&client, "old").await;
        link.heal();
        wait_for_name(&client, "new").await;
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn errors_with_sentinel_name_their_cause() {
    let mut replica = Node::start();
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", free_address().port()), "OK");
    let sentinel = Sentinel::start(&replica, 0);
    for (settings, expected) in [
        ("sentinel=cache&sentinel-password=guard", "it is a replica"),
        ("sentinel=other&sentinel-password=guard", "monitors no service 'other'"),
        ("sentinel=cache&password=guard", "NOAUTH"),
        ("sentinel-password=guard", "needs the name of the service"),
        ("sentinel=cache&reads=replica", "remove the option `reads`"),
    ] {
        let url = format!("larder://{}?connect-timeout=60s&{settings}", sentinel.address);
        let error = runtime::run(Client::connect(&url)).unwrap_err().to_string();
        assert!(error.contains(expected), "{settings}: {error}");
    }
}

#[test]
fn unusable_trusted_roots_fail_even_a_lazy_client() {
    let node = Node::start();
    let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    std::fs::write(node.folder().join("damaged.pem"), damaged).unwrap();
    std::fs::write(node.folder().join("empty.pem"), "").unwrap();
    for name in ["damaged.pem", "empty.pem", "missing.pem"] {
        let options = options_for(node.address()).tls(node.folder().join(name).to_str()).lazy(true);
        let error = runtime::run(Client::connect_with(options)).unwrap_err();
        assert!(matches!(&error, Error::Config(text) if text.contains(name)), "{error:?}");
    }
}
