//! Loads whose readers give up: they are dropped or cancelled, and no load that somebody wants is.

use crate::origin::web_server::WebServer;
use crate::origin::{WAIT_MAX, cluster, give_up, send_all, stat, wait_for_reply, wait_for_stat};
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::{Node, free_address, wait_long};

/// The paths that the origin was asked for, sorted.
fn paths(web: &WebServer) -> Vec<String> {
    let mut paths: Vec<_> = web.state().requests.iter().map(|head| head.split(' ').nth(1).unwrap().into()).collect();
    paths.sort();
    paths
}

#[test]
fn queued_loads_are_dropped_unless_somebody_else_wants_them() {
    let (web, memcached) = (WebServer::start(), free_address());
    let origins = web.origins(&["connections = 1", "back-off = '1h'"]);
    let mut node = Node::start_with(&[("--origins", &origins), ("--memcached-port", &memcached.port().to_string())]);
    let mut patient = node.connect();
    web.hold();
    patient.send("GET p:first");
    web.wait_for_requests(1);
    patient.send("GET p:pipelined");
    node.check("CACHE.REFRESH p:refreshed", "OK");
    node.check_matches(r#"EVAL "return redis.call('GET', KEYS[1])" 1 p:scripted"#, "*ORIGIN loading*");
    wait_for_stat(&mut node, "pending", 4);
    let wanted = "MGET p:first p:pipelined p:refreshed p:scripted";
    let pipeline = "HGET p:3 a\r\n*2\r\n$3\r\nGET\r\n$3\r\np:4";
    give_up(node.address(), &["GET p:1", "MGET p:1 p:2 p:2", pipeline, wanted]);
    give_up(memcached, &["get p:5 p:6"]);
    wait_for_stat(&mut node, "pending", 4);
    web.release();
    patient.expect("/first");
    patient.expect("/pipelined");
    wait_for_reply(&mut node, "DBSIZE", "4");
    assert_eq!(paths(&web), ["/first", "/pipelined", "/refreshed", "/scripted"]);
    // The keys have not failed, so they need no rest.
    assert_eq!(stat(&mut node, "abandoned"), 6);
    assert_eq!(stat(&mut node, "errors"), 0);
    node.check("MGET p:1 p:5", r#"["/1", "/5"]"#);
}

#[test]
fn loads_without_readers_leave_room_in_a_small_queue() {
    let (web, mut node) = WebServer::with_node(&["connections = 1", "queue = 8"]);
    let mut patient = node.connect();
    web.hold();
    patient.send("GET p:0");
    web.wait_for_requests(1);
    give_up(node.address(), &["MGET p:1 p:2 p:3 p:4 p:5 p:6 p:7"]);
    wait_long(WAIT_MAX, "half of the queue is free", || (stat(&mut node, "pending") <= 4, node.text("INFO origins")));
    node.send("MGET p:a p:b p:c p:d");
    web.release();
    node.expect(r#"["/a", "/b", "/c", "/d"]"#);
}

#[test]
fn an_mget_that_finds_the_queue_full_loads_nothing_unless_it_is_too_large_for_it() {
    let (web, mut node) = WebServer::with_node(&["connections = 1", "queue = 8"]);
    let mut patient = node.connect();
    web.hold();
    patient.send("MGET p:1 p:2 p:3 p:4 p:5 p:6");
    web.wait_for_requests(1);
    node.check_matches("MGET p:a p:a p:b p:c", "ORIGIN busy: *");
    wait_for_stat(&mut node, "pending", 6);
    node.check_matches("MGET p:v p:w p:x p:y p:z", "ORIGIN busy: *");
    web.release();
    patient.expect_matches(r#"["/1", *, "/6"]"#);
    wait_for_stat(&mut node, "pending", 0);
    assert_eq!(paths(&web)[6..], ["/v", "/w"]);
}

#[test]
fn a_running_request_is_cancelled_and_the_next_one_of_its_key_is_not() {
    let (web, mut node) = WebServer::with_node(&[]);
    web.hold();
    give_up(node.address(), &["GET p:slow"]);
    wait_for_stat(&mut node, "pending", 0);
    give_up(node.address(), &["GET p:slow"]);
    // This shows that the time for a cancellation has passed.
    give_up(node.address(), &["GET p:later"]);
    wait_for_stat(&mut node, "abandoned", 2);
    web.release();
    wait_for_reply(&mut node, "EXISTS p:slow", "1");
    node.check("EXISTS p:later", "0");
    assert_eq!(stat(&mut node, "errors"), 0);
}

#[test]
fn the_breaker_opens_although_no_client_waits_for_a_timeout() {
    let (web, mut node) = WebServer::with_node(&["timeout = '2s'", "circuit-breaker = 1"]);
    web.hold();
    give_up(node.address(), &["MGET p:1 p:2 p:3"]);
    wait_for_stat(&mut node, "breaker_open", 1);
}

#[test]
fn forwarded_loads_are_dropped_when_the_other_node_stops_asking() {
    let (_permit, web) = (TestPermit::acquire(TestLoad::Waiting), WebServer::start());
    let cluster = cluster::start("0", &web.origins(&["connections = 1"]));
    let primary = cluster.primary_of("p:{a}");
    let other = (primary + 1) % 3;
    let mut owner = cluster.client(primary);
    let mut patient = cluster.client(other);
    let mut transaction = cluster.client(other);
    web.hold();
    patient.send("GET p:{a}first");
    web.wait_for_requests(1);
    let mut pipeline = cluster.client(other);
    send_all(&mut pipeline, ["GET p:{a}w", "MGET p:{a}x p:{a}y"]);
    transaction.check("MULTI", "OK");
    transaction.check("GET p:{a}z", "QUEUED");
    transaction.check_matches("EXEC", "[error(ORIGIN loading: *)]");
    wait_for_stat(&mut owner, "pending", 5);
    give_up(cluster.address(other), &["GET p:{a}1", "MGET p:{a}2 p:{a}3 p:{a}x"]);
    wait_long(WAIT_MAX, "three loads are dropped", || {
        let info = owner.text("INFO origins");
        (stat(&mut owner, "pending") == 5 && !info.contains("abandoned=0"), info)
    });
    web.release();
    patient.expect_matches("/*first");
    pipeline.expect_matches("/*w");
    pipeline.expect_matches(r#"["/*x", "/*y"]"#);
    wait_for_reply(&mut owner, "EXISTS p:{a}z", "1");
    wait_for_stat(&mut owner, "pending", 0);
    assert_eq!(web.requests(), 5);
}
