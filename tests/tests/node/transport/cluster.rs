//! Clusters with TLS for their clients, and between their nodes.

use crate::transport::certificates::{Certificates, free_port, text};
use larder_client::cmd;
use larder_testing::certificates::{Authority, CertificateFiles};
use larder_tests::cluster::Cluster;
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::{Launch, Node, TestClient, runtime, wait_long};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

const WAIT_MAX: Duration = Duration::from_secs(90);

/// With these flags, whatever reaches a node is encrypted.
const ONLY_TLS: &str = "--port 0 --tls-cluster yes";

struct Member {
    plain: String,
    tls: String,
    bus: String,
}

/// The address of each of the `nodes` is its port with TLS.
struct TlsCluster {
    nodes: Cluster,
    members: Vec<Member>,
    certificates: Certificates,
    own: CertificateFiles,
    _permit: TestPermit,
}

impl TlsCluster {
    fn prepare(name: &str, count: usize, work: TestLoad) -> TlsCluster {
        let _permit = TestPermit::acquire(work);
        let certificates = Certificates::new(name);
        let nodes = Cluster::prepare_alone(count, &certificates.flags("0", &[]));
        let member = |node: usize| Member {
            plain: free_port(),
            tls: nodes.address(node).port().to_string(),
            bus: nodes.bus_port(node).to_string(),
        };
        let members = (0..count).map(member).collect();
        let own = certificates.authority.issue("client", 2);
        TlsCluster { nodes, members, certificates, own, _permit }
    }

    fn run(&mut self, node: usize, flags: &str) {
        let Member { plain, tls, bus } = &self.members[node];
        for flag in format!("port {plain} --tls-port {tls} --bus-port {bus} {flags}").split(" --") {
            let (name, value) = flag.split_once(' ').expect("each flag has a value");
            self.nodes.set(node, &format!("--{name}"), value);
        }
        self.nodes.run(node);
    }

    /// The address of a node for others that run with these flags.
    fn address(&self, node: usize, flags: &str) -> String {
        let Member { plain, tls, bus } = &self.members[node];
        format!("127.0.0.1:{}@{bus}", if flags.contains("--tls-cluster yes") { tls } else { plain })
    }

    /// Starts the first nodes as founders.
    fn found(&mut self, count: usize, flags: &str) {
        let founders: Vec<String> = (0..count).map(|node| self.address(node, flags)).collect();
        (0..count).for_each(|node| self.run(node, &format!("{flags} --cluster-nodes {}", founders.join(","))));
        (0..count).for_each(|node| self.wait_for(node, "CLUSTER INFO", "cluster_state:ok"));
    }

    fn client(&self, node: usize) -> TestClient {
        let mut client = self.nodes.client(node);
        *client.connection() = self.certificates.open(&self.members[node].tls, Some(&self.own)).unwrap();
        client
    }

    #[track_caller]
    fn wait_until(&self, node: usize, command: &str, holds: impl Fn(&str) -> bool) {
        let mut client = self.client(node);
        wait_long(WAIT_MAX, command, || {
            let reply = client.text(command);
            (holds(&reply), reply)
        });
    }

    #[track_caller]
    fn wait_for(&self, node: usize, command: &str, part: &str) {
        self.wait_until(node, command, |reply| reply.contains(part));
    }

    /// Waits until the first two nodes know that each has half of the slots.
    fn wait_for_halves(&self) {
        let count = |range: &str| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            Some(last.parse::<u32>().ok()? - first.parse::<u32>().ok()? + 1)
        };
        let has_half = |line: &str| line.split(' ').skip(8).map(count).sum::<Option<u32>>() == Some(8192);
        (0..2).for_each(|node| {
            self.wait_until(node, "CLUSTER NODES", |nodes| nodes.split_terminator(r"\n").all(has_half))
        });
    }

    /// Runs `larder cluster`. Returns its output if it succeeds, and its error otherwise.
    fn operate(&self, node: usize, words: &str) -> (bool, String) {
        let files = [&self.certificates.authority.certificate, &self.own.certificate, &self.own.key];
        let ([ca, cert, key], port) = (files.map(|path| text(path)), &self.members[node].tls);
        let output =
            Launch::new().args(&format!("cluster {words} --port {port} --cacert {ca} --cert {cert} --key {key}")).run();
        (output.status.success(), output.stdout + &output.stderr)
    }
}

#[test]
fn a_held_write_is_dropped_if_its_client_has_given_up() {
    let mut cluster = TlsCluster::prepare("departures", 2, TestLoad::UnderLoad);
    cluster.found(2, &format!("{ONLY_TLS} --cluster-replicas 0 --routing forward --workers 1"));
    cluster.wait_for_halves();
    let (mut patient, mut impatient, mut owner) = (cluster.client(0), cluster.client(0), cluster.client(1));
    (0..20).for_each(|number| patient.check(&format!("SET key{number} 0"), "OK"));
    // So that it picks one of its own keys.
    owner.check("CONFIG SET routing redirect", "OK");
    let key = owner.text("RANDOMKEY");
    owner.check("CLIENT PAUSE 60000 WRITE", "OK");
    impatient.send(&format!("SET {key} late"));
    cluster.wait_for(1, "INFO clients", "blocked_clients:1");
    patient.send(&format!("INCR {key}"));
    // The impatient client's time limit.
    std::thread::sleep(Duration::from_millis(120));
    // `drop` alone would leave the socket open while a child that another test forks has a copy.
    impatient.connection().finish_sending().expect("the socket is open");
    drop(impatient);
    cluster.client(0).check_all(&["PING", "PING"], "PONG");
    owner.check("CLIENT UNPAUSE", "OK");
    patient.expect("1");
}

#[test]
fn slots_move_and_commands_are_forwarded_without_a_plain_port() {
    let mut cluster = TlsCluster::prepare("moves", 2, TestLoad::UnderLoad);
    let flags = format!("{ONLY_TLS} --cluster-replicas 0 --routing forward --forward-timeout 60000");
    cluster.found(1, &flags);
    let value = |number: usize| format!("v{number}").repeat(1 + number.pow(4) / 8);
    let mut first = cluster.client(0);
    (0..40).for_each(|number| first.check(&format!("SET key{number} {}", value(number)), "OK"));
    cluster.run(1, &format!("{flags} --join {}", cluster.address(0, &flags)));
    cluster.wait_for_halves();
    for node in 0..2 {
        let mut client = cluster.client(node);
        (0..40).for_each(|number| client.send(&format!("GET key{number}")));
        (0..40).for_each(|number| client.expect(&value(number)));
        (0..40).for_each(|number| client.check(&format!("SET key{number} {}", value(number)), "OK"));
        client.check("DBSIZE", "40");
    }
    let shards = first.text("CLUSTER SHARDS");
    assert!(shards.contains(r#""tls-port""#) && !shards.contains(r#""port""#), "{shards}");
    let (is_ok, status) = cluster.operate(0, "status");
    assert!(is_ok && status.contains(&format!("127.0.0.1:{} ", cluster.members[1].tls)), "{status}");
}

#[test]
fn clients_get_ports_of_their_kind_before_and_after_nodes_turn_to_tls() {
    let mut cluster = TlsCluster::prepare("ports", 2, TestLoad::Waiting);
    for between_nodes in ["no", "yes"] {
        cluster.found(2, &format!("--tls-cluster {between_nodes} --cluster-replicas 0"));
        cluster.wait_for_halves();
        let [first, second] = &cluster.members[..] else { unreachable!() };
        let for_nodes = if between_nodes == "yes" { &second.tls } else { &second.plain };
        cluster.wait_for(0, "CLUSTER TOPOLOGY", &format!(r#"\"port\":{for_nodes},"#));
        let plain = cluster.nodes.client_at(0, format!("127.0.0.1:{}", first.plain).parse().unwrap());
        for (mut client, port) in [(plain, &second.plain), (cluster.client(0), &second.tls)] {
            wait_long(WAIT_MAX, "a key is on the other node", || {
                let replies: String = (0..40).map(|number| client.text(&format!("GET key{number}")) + "\n").collect();
                (replies.contains(&format!(" 127.0.0.1:{port}\n")), replies)
            });
            let both = format!(r#""port", {}, "tls-port", {},"#, second.plain, second.tls);
            for (command, part) in [
                ("SLOTS", format!(r#""127.0.0.1", {port},"#)),
                ("NODES", format!(":{port}@{} ", second.bus)),
                ("SHARDS", both),
            ] {
                let reply = client.text(&format!("CLUSTER {command}"));
                assert!(reply.contains(&part), "{command} lacks {part}: {reply}");
            }
        }
        cluster.nodes.kill_all();
    }
}

#[test]
fn the_bus_refuses_nodes_without_tls_or_without_a_trusted_certificate() {
    let mut cluster = TlsCluster::prepare("refused", 4, TestLoad::Waiting);
    cluster.found(1, &format!("{ONLY_TLS} --tls-auth-clients no"));
    let join = format!("--join {}", cluster.address(0, ONLY_TLS));
    cluster.run(1, &join);
    cluster.nodes.wait_for_log(0, "it does not use TLS: set `tls-cluster` to the same value on all nodes");
    cluster.run(2, &format!("{ONLY_TLS} --join {}", cluster.address(1, "")));
    cluster.nodes.wait_for_log(1, "it uses TLS: set `tls-cluster` to the same value on all nodes");
    let CertificateFiles { certificate, key } =
        Authority::new(&cluster.certificates.folder, "other").issue("strange", 2);
    cluster.run(
        3,
        &format!(
            "{ONLY_TLS} {join} --tls-client-cert-file {} --tls-client-key-file {}",
            text(&certificate),
            text(&key)
        ),
    );
    cluster.nodes.wait_for_log(0, "is not signed by a trusted CA");
    wait_long(WAIT_MAX, "a peer without a certificate is refused", || {
        assert!(cluster.certificates.open(&cluster.members[0].bus, None).and_then(|mut bus| bus.receive()).is_err());
        (cluster.nodes.log(0).contains("peer sent no certificates"), cluster.nodes.log(0))
    });
    cluster.wait_for(0, "CLUSTER INFO", r"cluster_known_nodes:1\r");
}

/// Writes and reads `key0`, `key1` and so on, and counts them, for as long as another thread shares the counter.
fn write_keys(url: &str, written: &Arc<AtomicU64>) -> u64 {
    runtime::run(async {
        let client = larder_client::Client::connect(url).await.unwrap();
        while Arc::strong_count(written) > 1 {
            let number = written.load(SeqCst);
            let key = format!("key{number}");
            client.run::<()>(cmd("SET").key(&key).arg(number)).await.unwrap();
            assert_eq!(client.run(cmd("GET").key(&key)).await, Ok(number));
            written.fetch_add(1, SeqCst);
        }
    });
    written.load(SeqCst)
}

#[test]
fn a_client_sees_no_error_while_certificates_are_renewed_and_a_replica_takes_over() {
    let mut cluster = TlsCluster::prepare("failover", 3, TestLoad::UnderLoad);
    cluster.found(3, &format!("{ONLY_TLS} --cluster-replicas 2 --user app on >pw ~key* +@all"));
    let is_primary = |cluster: &TlsCluster, node| cluster.client(node).text("INFO replication").contains("role:master");
    for node in 0..3 {
        cluster.wait_until(node, "INFO replication", |info| {
            info.contains("master_link_status:up") || info.matches("state=online").count() == 2
        });
    }
    let url = cluster.certificates.url(&format!("app:pw@127.0.0.1:{}", cluster.members[0].tls), &cluster.own);
    let written = Arc::new(AtomicU64::new(0));
    let counter = written.clone();
    let load = std::thread::spawn(move || write_keys(&url, &counter));
    let wait_for_writes = || {
        let goal = written.load(SeqCst) + 100;
        wait_long(WAIT_MAX, "the client writes", || (written.load(SeqCst) > goal || load.is_finished(), String::new()));
    };
    wait_for_writes();
    cluster.certificates.authority.issue("node", 60);
    (0..3).for_each(|node| cluster.nodes.wait_for_log(node, "new connections use them"));
    let successor = (0..3).find(|node| !is_primary(&cluster, *node)).unwrap();
    wait_long(WAIT_MAX, "the replica has taken over", || {
        let reply = cluster.client(successor).text("CLUSTER FAILOVER");
        (is_primary(&cluster, successor), reply)
    });
    wait_for_writes();
    drop(written);
    let count = load.join().expect("no request has failed");
    let keys = format!("db0:keys={count},");
    (0..3).for_each(|node| cluster.wait_for(node, "INFO keyspace", &keys));
}

#[test]
fn migrate_uses_tls_with_tls_cluster() {
    let (certificates, port) = (Certificates::new("migrate"), free_port());
    let mut target = Node::start_with(&certificates.flags(&port, &[]));
    let mut source = Node::start_with(&certificates.flags("0", &[("--tls-cluster", "yes")]));
    source.check("SETRANGE long 999999 x", "1000000");
    source.check_matches(&format!("MIGRATE 127.0.0.1 {} long 0 15000", target.address().port()), "IOERR *");
    source.check(&format!("MIGRATE 127.0.0.1 {port} long 0 15000"), "OK");
    target.check("STRLEN long", "1000000");
}

#[test]
fn each_sentinel_port_names_the_forward_port_of_its_kind() {
    let mut cluster = TlsCluster::prepare("sentinel-tls", 1, TestLoad::Waiting);
    let [forward, forward_tls, sentinel, sentinel_tls] = [(); 4].map(|()| free_port());
    let forward_flags = format!("--forward-port {forward} --forward-tls-port {forward_tls}");
    cluster
        .found(1, &format!("{ONLY_TLS} {forward_flags} --sentinel-port {sentinel} --sentinel-tls-port {sentinel_tls}"));
    let mut plain = cluster.nodes.client_at(0, format!("127.0.0.1:{sentinel}").parse().unwrap());
    let ask = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";
    larder_tests::wait_until("the node answers", || plain.text(ask) == format!(r#"["127.0.0.1", "{forward}"]"#));
    *plain.connection() = cluster.certificates.open(&sentinel_tls, Some(&cluster.own)).unwrap();
    plain.check(ask, &format!(r#"["127.0.0.1", "{forward_tls}"]"#));
    plain.check_matches("GET key", "ERR unknown command*");
}

#[test]
fn the_forward_port_with_tls_covers_all_shards() {
    let mut cluster = TlsCluster::prepare("forward-tls", 3, TestLoad::Waiting);
    let port = free_port();
    cluster.nodes.set(0, "--forward-tls-port", &port);
    cluster.found(3, &format!("{ONLY_TLS} --cluster-replicas 0"));
    let mut connection = cluster.certificates.open(&port, Some(&cluster.own)).unwrap();
    let mut call = |line: &str| larder_tests::render(&connection.call(&larder_tests::split(line)).unwrap());
    assert_eq!(call("MSET a 1 b 2 c 3"), "OK");
    assert_eq!(call("DBSIZE"), "3");
    assert!(call("INFO server").contains("redis_mode:standalone"));
    assert_eq!(call("FLUSHALL"), "OK");
    assert_eq!(call("EXISTS a b c"), "0");
}
