//! Cache rules across a cluster.

use crate::cluster::moves::wait_until_even;
use crate::cluster::side_by_side;
use larder_tests::cluster::{Cluster, WAIT_MAX};
use larder_tests::wait_long;

const RULE: &str = "lease on lease-wait 5s stale-while-revalidate 1m";
const LISTED: &str = r#"["lease", "on", "lease-wait", "5s", "stale-while-revalidate", "1m"]"#;

#[test]
fn a_rule_reaches_all_nodes_including_later_ones() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0")]);
    cluster.client(0).check(&format!("CACHE.RULE SET hot: {RULE}"), "OK");
    cluster.client(0).check(&format!("CACHE.RULE SET hot: {RULE}"), "OK");
    cluster.client(1).check_matches("CACHE.RULE SET cold: lease-wait 1s", "ERR lease-wait needs 'lease on'*");
    let node = cluster.add();
    cluster.run(node);
    cluster.wait_until_healthy();
    for node in 0..=node {
        let has_it = |cluster: &Cluster| cluster.client(node).text("CACHE.RULE GET hot:") == LISTED;
        cluster.wait_until("the node has the rule", has_it);
    }
    // The rule survives a full restart.
    cluster.kill_all();
    cluster.run_all();
    cluster.wait_until_healthy();
    cluster.client(2).check("CACHE.RULE GET hot:", LISTED);
    // Other fields stay, and reset ones go.
    cluster.client(2).check("CACHE.RULE SET hot: lease-wait 1s", "OK");
    cluster.client(2).check("CACHE.RULE DEL hot: stale-while-revalidate", "1");
    cluster.client(2).check("CACHE.RULE GET hot:", r#"["lease", "on", "lease-wait", "1s"]"#);
    cluster.client(2).check("CACHE.RULE DEL hot:", "1");
    cluster.client(2).check("CACHE.RULE DEL hot:", "0");
    cluster.wait_until("no node has it", |cluster| {
        (0..=node).all(|node| cluster.client(node).text("CACHE.RULE LIST") == "[]")
    });
}

#[test]
fn a_lease_ends_with_its_primary_and_works_through_forwarding() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "1"), ("--routing", "forward")]);
    cluster.wait_until_healthy();
    cluster.client(0).check(&format!("CACHE.RULE SET hot: {RULE}"), "OK");
    let primary = cluster.primary_of("hot:1");
    let others: Vec<usize> = (0..3).filter(|node| *node != primary).collect();
    let has_it = |cluster: &Cluster| (0..3).all(|node| cluster.client(node).text("CACHE.RULE GET hot:") == LISTED);
    cluster.wait_until("all have the rule", has_it);
    let mut holder = cluster.client(primary);
    holder.check("SET hot:1 old PX 1", "OK");
    cluster.wait_until("it has expired", |cluster| cluster.client(primary).text("EXISTS hot:1") == "0");
    holder.check("GET hot:1", "nil");
    // A forwarded read gets the stale value.
    cluster.client(others[0]).check("GET hot:1", "old");
    cluster.kill(primary);
    let mut next = None;
    wait_long(WAIT_MAX, "another node is the primary", || {
        let seen = cluster.status();
        let line = seen.nodes.iter().find(|line| line.has_slot(larder_client::slot::of(b"hot:1").number()));
        next = line.map(|line| cluster.at_port(line.port)).filter(|node| *node != primary);
        (next.is_some(), format!("{seen:?}"))
    });
    let next = next.expect("it was just seen");
    let gateway = *others.iter().find(|node| **node != next).expect("there are two");
    let mut client = cluster.client(next);
    wait_long(WAIT_MAX, "a lease is granted", || {
        let answer = client.text("GET hot:1");
        (answer == "nil", answer)
    });
    client.check("SET hot:1 new", "OK");
    // Among forwarded reads, too, one gets the lease and the others wait.
    let (mut loader, mut waiter) = (cluster.client(gateway), cluster.client(gateway));
    loader.check("GET hot:1", "new");
    loader.check("DEL hot:1", "1");
    loader.check("GET hot:1", "nil");
    let before = forwarded(&cluster, gateway);
    waiter.send("GET hot:1");
    cluster.wait_until("the read is forwarded", |cluster| forwarded(cluster, gateway) > before);
    loader.check("SET hot:1 newer", "OK");
    waiter.expect("newer");
    waiter.check("DEL hot:1", "1");
    loader.check("GET hot:1", "nil");
    // A read with a pipelined command behind it does not wait.
    waiter.send_raw("GET hot:1\r\nPING\r\n");
    waiter.expect("nil");
    waiter.expect("PONG");
    loader.check("SET hot:1 new", "OK");
    waiter.check("GET hot:1", "new");
    // If the lease holder disconnects, the lease passes to the next client, on any node.
    cluster.client(next).check("CACHE.RULE SET slow: lease on lease-wait 10m lease-time 10m", "OK");
    let knows =
        |cluster: &Cluster| [next, gateway].iter().all(|at| cluster.client(*at).text("CACHE.RULE GET slow:") != "nil");
    cluster.wait_until("both have the rule", knows);
    loader.check("GET slow:{hot:1}", "nil");
    let before = forwarded(&cluster, gateway);
    waiter.send("GET slow:{hot:1}");
    cluster.wait_until("the read is forwarded", |cluster| forwarded(cluster, gateway) > before);
    drop(loader);
    waiter.expect("nil");
    waiter.check("SET slow:{hot:1} v", "OK");
    // That also holds if it disconnects before reading the reply. A write that is no fill stays behind a waiting read.
    waiter.check("DEL slow:{hot:1}", "1");
    cluster.client(gateway).send("GET slow:{hot:1}");
    let is_third =
        |cluster: &Cluster| cluster.client(next).text("CACHE.STATS slow:").contains(r#""leases_granted", 3"#);
    cluster.wait_until("a lease is granted", is_third);
    waiter.check("GET slow:{hot:1}", "nil");
    let mut other = cluster.client(gateway);
    let before = forwarded(&cluster, gateway);
    other.send("GET slow:{hot:1}");
    cluster.wait_until("the read is forwarded", |cluster| forwarded(cluster, gateway) > before);
    other.send("SET slow:{hot:1} w");
    other.expect("nil");
    other.expect("OK");
    let stats = waiter.text("CACHE.STATS slow:");
    assert!(!stats.contains(r#""waits", 0"#), "{stats}");
}

#[test]
fn soft_ttls_and_guards_move_with_their_slots() {
    let _turn = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0")]);
    cluster.wait_until_healthy();
    cluster.client(0).check("CACHE.RULE SET hot: lease on soft-ttl 1h", "OK");
    let has_it = |cluster: &Cluster| (0..3).all(|node| cluster.client(node).text("CACHE.RULE GET hot:") != "nil");
    cluster.wait_until("all have the rule", has_it);
    let keys: Vec<String> = (0..100).map(|number| format!("hot:{number}")).collect();
    let mut router = cluster.cluster_client();
    keys.iter().for_each(|key| drop(router.call(WAIT_MAX, &["SET", key, "v"])));
    (0..3).for_each(|node| cluster.client(node).check("CACHE.GUARD RESERVE known 0.01 1000", "OK"));
    let node = cluster.add();
    cluster.run(node);
    wait_until_even(&cluster, 4);
    let moved = keys.iter().find(|key| cluster.primary_of(key) == node).expect("a quarter of them has moved");
    let seen = cluster.client(node).text(&format!("CACHE.GET {moved}"));
    assert!(seen.contains(r#""hit""#) && !seen.contains(r#""age", -1"#) && !seen.contains(r#""ttl", -1"#), "{seen}");
    cluster.client(node).check("CACHE.GUARD LIST", r#"["known"]"#);
    cluster.client(node).check_matches("CACHE.GUARD INFO known", r#"*"filters", 4096,*"#);
    cluster.client(node).check_range("DBSIZE", 1..=100);
}

#[test]
fn callers_that_share_a_connection_to_any_node_load_a_key_once() {
    const CALLERS: usize = 300;
    let _turn = side_by_side();
    let cluster = Cluster::start(3, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    cluster.wait_until_healthy();
    let rule = "lease on lease-wait 10m lease-time 10m stale-while-revalidate 10m";
    cluster.client(0).check(&format!("CACHE.RULE SET hot: {rule}"), "OK");
    let has_it = |cluster: &Cluster| (0..3).all(|node| cluster.client(node).text("CACHE.RULE LIST") != "[]");
    cluster.wait_until("all have the rule", has_it);
    let primary = cluster.primary_of("hot:page");
    let mut shared = cluster.client((primary + 1) % 3);
    let reads = "*2\r\n$3\r\nGET\r\n$8\r\nhot:page\r\n".repeat(CALLERS);
    shared.send_raw(&reads);
    shared.expect("nil");
    shared.send("SET hot:page old");
    (1..CALLERS).for_each(|_| shared.expect("old"));
    shared.expect("OK");
    shared.check("PEXPIRE hot:page 1", "1");
    cluster.wait_until("it has expired", |cluster| cluster.client(primary).text("EXISTS hot:page") == "0");
    shared.send_raw(&reads);
    shared.expect("nil");
    (1..CALLERS).for_each(|_| shared.expect("old"));
    shared.check("SET hot:page new", "OK");
    shared.check("GET hot:page", "new");
}

#[test]
fn forwarded_reads_keep_their_order_and_their_nils_count() {
    let _turn = side_by_side();
    let rule = ("--rule", "hot: lease on lease-mget on lease-wait 10m lease-time 10m");
    let cluster = Cluster::start(3, &[("--cluster-replicas", "0"), ("--routing", "forward"), rule]);
    cluster.wait_until_healthy();
    let primary = cluster.primary_of("{a}");
    let mut holder = cluster.client(primary);
    let mut late = cluster.client((primary + 1) % 3);
    holder.check("MGET hot:{a}1 hot:{a}2 hot:{a}3", "[nil, nil, nil]");
    late.send_raw(
        "GET hot:{a}1\r\nINCR hot:{a}1\r\nMGET hot:{a}1 hot:{a}2\r\nINCR hot:{a}2\r\nGET hot:{a}3\r\nPING\r\n",
    );
    ["nil", "1", r#"["1", nil]"#, "1", "nil", "PONG"].iter().for_each(|reply| late.expect(reply));
    let has_all = |cluster: &Cluster| cluster.client(primary).text("CACHE.STATS hot:").contains(r#""misses", 3,"#);
    cluster.wait_until("the primary knows of the nils", has_all);
    holder.check("SET hot:{a}3 old EX 300", "OK");
    holder.check("DEL hot:{a}3", "1");
    late.check("SET hot:{a}3 old EX 300", "OK");
    holder.check_matches("CACHE.STATS hot:", r#"*"doubtful_writes", 1*"#);
}

/// How many commands a node has forwarded.
fn forwarded(cluster: &Cluster, node: usize) -> u64 {
    let info = cluster.client(node).call("INFO stats");
    let info = String::from_utf8_lossy(info.as_bytes().expect("INFO returns a string")).into_owned();
    let count = info.lines().find_map(|line| line.strip_prefix("larder_forwarded_commands:")?.parse().ok());
    count.expect("INFO has the field")
}

#[test]
fn a_search_by_pattern_outdates_the_loads_of_all_shards() {
    let _turn = side_by_side();
    let mut cluster = Cluster::prepare(2, &[("--cluster-replicas", "0"), ("--rule", "hot: lease on lease-time 10m")]);
    let address = larder_tests::free_address();
    cluster.set(0, "--forward-port", &address.port().to_string());
    cluster.run_until_settled();
    let mut loader = cluster.client_at(0, address);
    let mut editor = cluster.client_at(0, address);
    let key_of = |shard, name: &str| {
        (0..).map(|number| format!("hot:{name}{number}")).find(|key| cluster.primary_of(key) == shard).unwrap()
    };
    for shard in 0..2 {
        let header = key_of(shard, "header");
        let page = key_of(1 - shard, "views.decorators.cache.cache_page.");
        loader.check(&format!("GET {header}"), "nil");
        editor.call("KEYS hot:*");
        for key in [&header, &page] {
            loader.check(&format!("SET {key} old"), "OK");
            editor.check(&format!("GET {key}"), "nil");
            editor.check(&format!("SET {key} new"), "OK");
            loader.check(&format!("GET {key}"), "new");
        }
    }
}

/// Two shards whose leases never end by themselves, and keys that node 0 has to forward.
fn cluster_with_remote_keys() -> (Cluster, [String; 2]) {
    let rule = ("--rule", "hot: lease on lease-wait 10m lease-time 10m");
    let cluster = Cluster::start(2, &[("--cluster-replicas", "0"), ("--routing", "forward"), rule]);
    cluster.wait_until_healthy();
    let mut keys = (0..).map(|number| format!("hot:{number}")).filter(|key| cluster.primary_of(key) == 1);
    let keys = [keys.next().unwrap(), keys.next().unwrap()];
    (cluster, keys)
}

#[test]
fn forwarded_waits_leave_the_loader_a_connection_of_its_pool() {
    let _turn = side_by_side();
    let (cluster, [key, _]) = cluster_with_remote_keys();
    let read = format!("GET {key}");
    let mut lent = cluster.client(0);
    let mut waiter = cluster.client(0);
    // Its first two reads never wait.
    lent.check_all(&[&read, &read], "nil");
    waiter.send(&read);
    lent.check(&read, "nil");
    lent.check(&format!("SET {key} v"), "OK");
    waiter.expect("v");
}

#[test]
fn a_forwarded_client_that_reads_twice_fills_after_each_deletion() {
    let _turn = side_by_side();
    // Each of these options gives the client's requests another connection between the nodes.
    for option in ["HELLO 2", "HELLO 3", "CLIENT NO-TOUCH ON"] {
        let (cluster, [key, _]) = cluster_with_remote_keys();
        let read = format!("GET {key}");
        let mut client = cluster.client(0);
        assert!(!client.call(option).is_error());
        for _ in 0..3 {
            client.check_all(&[&read, &read], "nil");
            client.check(&format!("SET {key} v"), "OK");
            client.check(&format!("DEL {key}"), "1");
        }
    }
}

#[test]
fn forwarded_waits_for_the_keys_of_each_other_end() {
    let _turn = side_by_side();
    let (cluster, [one, other]) = cluster_with_remote_keys();
    let mut loaders = [(cluster.client(0), &one, &other), (cluster.client(0), &other, &one)];
    for (client, own, _) in &mut loaders {
        client.check(&format!("GET {own}"), "nil");
    }
    std::thread::scope(|scope| {
        for (client, own, needed) in &mut loaders {
            scope.spawn(move || {
                client.call(&format!("GET {needed}"));
                client.check(&format!("SET {own} v"), "OK");
            });
        }
    });
    for key in [&one, &other] {
        cluster.client(1).check(&format!("GET {key}"), "v");
    }
}

#[test]
fn a_moved_slot_keeps_the_load_after_a_purge_and_not_the_one_before() {
    let _turn = side_by_side();
    let rule = ("--rule", "hot: lease on lease-time 10m");
    let mut cluster = Cluster::start(1, &[("--cluster-replicas", "0"), ("--routing", "forward"), rule]);
    let keys: Vec<String> = (0..20).map(|number| format!("hot:{number}")).collect();
    let mut early = cluster.client(0);
    let mut late = cluster.client(0);
    for key in &keys {
        early.check(&format!("GET {key}"), "nil");
        late.check(&format!("DEL {key}"), "0");
        late.check(&format!("GET {key}"), "nil");
        early.check(&format!("SET {key} old"), "OK");
    }
    let node = cluster.add();
    cluster.run(node);
    wait_until_even(&cluster, 2);
    assert!(keys.iter().any(|key| cluster.primary_of(key) == node));
    for key in &keys {
        late.check(&format!("EXISTS {key}"), "0");
        late.check(&format!("SET {key} new"), "OK");
        early.check(&format!("GET {key}"), "new");
    }
}
