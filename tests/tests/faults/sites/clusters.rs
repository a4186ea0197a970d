//! A cluster as a site: failovers and slot moves.

use super::*;
use crate::cluster::under_load;

const KEYS: usize = 600;

#[track_caller]
fn wait_for_all(client: &mut TestClient, command: &str, expected: &str) {
    wait_for_each(client, KEYS, command, expected);
}

/// The cluster `east` and the single node `west`, which both have the same sessions and products.
fn start(nodes: usize, replicas: &str) -> (Cluster, Cluster) {
    let mut west = Cluster::prepare_alone(1, &[("--site", "west")]);
    let peer = format!("west {}", west.address(0));
    let flags =
        [("--site", "east"), ("--site-peer", &peer), ("--routing", "forward"), ("--cluster-replicas", replicas)];
    let east = Cluster::start(nodes, &flags);
    west.set(0, "--site-peer", &format!("east {}", east.address(east.primary_of("a"))));
    west.run(0);
    let mut clients = [east.client(0), west.client(0)];
    clients.iter_mut().for_each(|client| client.check_all(&RULES, "OK"));
    (0..nodes).for_each(|node| wait_for(&mut east.client(node), "CACHE.RULE GET product:", "invalidate"));
    for (site, prefix) in [(EAST, "out"), (WEST, "")] {
        for_each(&mut clients[site], 0..KEYS, &format!("SET session:{prefix}# first"));
        wait_for_all(&mut clients[1 - site], &format!("GET session:{prefix}#"), "first");
        for_each(&mut clients[site], 0..KEYS, "GET product:#");
        for_each(&mut clients[site], 0..KEYS, "CACHE.SET product:# loaded TAGS 1 all");
    }
    // West knows all nodes only after a greeting that names them.
    (0..nodes).for_each(|node| wait_for(&mut east.client(node), "INFO commandstats", "cache.site|hello"));
    (east, west)
}

#[test]
fn stamps_tombstones_and_cached_keys_move_with_their_slots() {
    let _permit = under_load();
    let (mut cluster, single) = start(2, "0");
    let mut clients = [cluster.client(0), single.client(0)];
    clients.iter_mut().for_each(|client| client.check("ACL SETUSER default -cache.site", "OK"));
    clients.iter_mut().for_each(|client| wait_for(client, "INFO sites", "state=down"));
    for_each(&mut clients[WEST], 0..KEYS, "SET session:# earlier");
    wait_for_all(&mut clients[WEST], "GET session:#", "earlier");
    for_each(&mut clients[EAST], 0..KEYS, "DEL session:out#");
    for_each(&mut clients[EAST], 0..KEYS, "SET session:# later");
    let added = cluster.add();
    cluster.run(added);
    cluster.wait_until("the new node has its share", |cluster| {
        cluster.status().nodes.iter().all(|node| (5461..=5462).contains(&node.slot_count()))
    });
    clients.iter_mut().for_each(|client| client.check("ACL SETUSER default +@all", "OK"));
    for site in [WEST, EAST] {
        wait_for_all(&mut clients[site], "GET session:#", "later");
        wait_for_all(&mut clients[site], "GET session:out#", "nil");
        wait_for(&mut clients[site], "INFO sites", "state=up");
        wait_for_all(&mut clients[site], "GET product:#", "loaded");
    }
    clients[EAST].call("CACHE.INVALIDATE all");
    wait_for_all(&mut clients[WEST], "EXISTS product:#", "0");
}

#[test]
fn links_follow_the_failover_of_the_only_configured_node() {
    let _permit = under_load();
    let (mut cluster, single) = start(4, "1");
    let victim = cluster.primary_of("a");
    let mut east = cluster.client((victim + 1) % 4);
    let mut west = single.client(0);
    east.check("CLIENT DURABILITY quorum", "OK");
    wait_for_all(&mut east, "GET product:#", "loaded");
    east.check("CLIENT DURABILITY async", "OK");
    cluster.kill(victim);
    for_each(&mut west, 0..KEYS, "DEL session:out# product:{product:#}");
    wait_for_all(&mut east, "GET session:out#", "nil");
    wait_for_all(&mut east, "SET session:# later", "OK");
    wait_for_all(&mut west, "GET session:#", "later");
    [&mut east, &mut west].into_iter().for_each(|client| wait_for_all(client, "GET product:#", "loaded"));
    west.check("CACHE.CLEAR product:", "OK");
    wait_for_all(&mut east, "EXISTS product:#", "0");
}

#[test]
#[ignore = "waits for tombstones to go; tests/long runs it"]
fn primaries_and_replicas_release_tombstones_once_all_sites_have_them() {
    let _permit = under_load();
    let (cluster, single) = start(4, "1");
    let mut nodes = Vec::from_iter((0..4).map(|node| cluster.client(node)).chain([single.client(0)]));
    nodes.iter_mut().for_each(|node| node.check("ACL SETUSER default -cache.site", "OK"));
    for_each(&mut cluster.client(0), 0..KEYS / 2, "DEL session:out#");
    for_each(&mut single.client(0), KEYS / 2..KEYS, "DEL session:out#");
    for node in &mut nodes {
        larder_tests::wait_until("the node has tombstones", || figure(node, "site_tombstones") > 0);
    }
    nodes.iter_mut().for_each(|node| node.check("ACL SETUSER default +@all", "OK"));
    for node in &mut nodes {
        wait_for_all(node, "GET session:out#", "nil");
        wait_for(node, "INFO sites", "site_tombstones:0");
        check_each(node, KEYS, "GET session:#", "first");
    }
}
