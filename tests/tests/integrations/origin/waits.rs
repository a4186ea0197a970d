//! What happens while a load is under way: other readers, pipelines, writes and limits.

use crate::origin::web_server::WebServer;
use crate::origin::{WAIT_MAX, check_failure, send_all, start, stat, wait_for_reply, wait_for_stat};
use larder_tests::{Node, free_address, wait_long};
use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

#[test]
fn all_waiters_get_the_result_of_one_load_even_if_it_is_not_stored() {
    for (status, header, reply) in
        [(200, "a: b", "v"), (200, "cache-control: no-store", "v"), (400, "a: b", "ORIGIN status*")]
    {
        let (web, mut node) = WebServer::with_node(&["back-off = '0s'"]);
        web.respond(status, &[header], "v");
        web.hold();
        let mut clients: Vec<_> = (0..20).map(|_| node.connect()).collect();
        // The second key shows when the node has seen all requests of a connection.
        clients.iter_mut().for_each(|client| send_all(client, ["GET p:1"; 50].into_iter().chain(["GET p:2"])));
        wait_for_reply(&mut node, "CACHE.STATS p:", r#"*"waits", 40,*"#);
        web.release();
        clients.iter_mut().for_each(|client| (0..51).for_each(|_| client.expect_matches(reply)));
        assert_eq!(web.requests(), 2);
    }
}

#[test]
fn the_misses_of_a_pipeline_load_together_and_keep_their_order() {
    let (web, mut node) = WebServer::with_node(&[]);
    web.hold();
    node.send_raw("GET p:1\r\n");
    web.wait_for_requests(1);
    send_all(&mut node, ["INCR n", "MGET p:2 n p:3", "GET p:4", "SET p:4 mine", "GET p:4", "DEL p:1", "GET p:1"]);
    web.wait_for_requests(4);
    web.respond(200, &[], "new");
    web.release();
    for reply in ["/1", "1", r#"["/2", "1", "/3"]"#, "/4", "OK", "mine", "1", "new"] {
        node.expect(reply);
    }
}

#[test]
fn a_long_pipeline_of_misses_loads_each_key_once() {
    let (web, mut node) = WebServer::with_node(&[]);
    send_all(&mut node, (0..3000).map(|id| format!("GET p:{}", id % 1500)));
    (0..3000).for_each(|id| node.expect(&format!("/{}", id % 1500)));
    assert_eq!(web.requests(), 1500);
}

#[test]
fn a_write_or_an_invalidation_wins_over_a_load() {
    let (web, mut node) = WebServer::with_node(&["tags = ['t:{id}']"]);
    for change in ["SET p:1 new", "DEL p:1", "CACHE.INVALIDATE t:1", "CACHE.CLEAR p:", "FLUSHALL", "CACHE.REFRESH p:1"]
    {
        let (mut reader, before) = (node.connect(), web.requests());
        node.call("DEL p:1");
        web.respond(200, &[], "old");
        web.hold();
        reader.send("GET p:1");
        web.wait_for_requests(before + 1);
        web.respond(200, &[], "new");
        node.call(change);
        // The first read may get either value. This one was sent after the change.
        reader.send("GET p:1");
        web.release();
        reader.expect_matches("*");
        reader.expect("new");
        wait_for_stat(&mut node, "pending", 0);
        node.check("GET p:1", "new");
    }
}

#[test]
fn the_readers_of_a_key_that_keeps_changing_share_its_queued_load() {
    let (web, mut node) = WebServer::with_node(&["connections = 1"]);
    let mut readers = Vec::from_iter((0..20).map(|_| node.connect()));
    web.hold();
    for (at, reader) in readers.iter_mut().enumerate() {
        web.respond(200, &[], &format!("v{at}"));
        node.call("DEL p:1");
        reader.send("GET p:1");
        wait_for_reply(&mut node, "CACHE.STATS p:", &format!(r#"*"waits", {},*"#, at + 1));
        web.wait_for_requests(1);
    }
    assert_eq!(stat(&mut node, "pending"), 2);
    web.release();
    readers[0].expect("v0");
    for reader in &mut readers[1..] {
        reader.expect("v19");
    }
    assert_eq!(web.requests(), 2);
}

#[test]
fn a_changing_key_has_one_queued_load_in_each_database() {
    let web = WebServer::start();
    let mut file = format!("[origin.web]\nurl = 'http://{}'\nconnections = 1\ntimeout = '5m'\n", web.address);
    for db in 0..2 {
        file += &format!("[[rule]]\npattern = 'p:{{id}}'\norigin = 'web'\npath = '/{db}/{{id}}'\ndatabase = {db}\n");
    }
    let mut node = start(&web.folder.write("origins.toml", &file));
    let mut first = node.connect();
    web.hold();
    first.send("GET p:0");
    web.wait_for_requests(1);
    let mut readers = Vec::from_iter((0..10).map(|_| node.connect()));
    for (at, reader) in readers.iter_mut().enumerate() {
        reader.check(&format!("SELECT {}", at % 2), "OK");
        reader.call("DEL p:1");
        reader.send("GET p:1");
        wait_for_reply(&mut node, "CACHE.STATS p:", &format!(r#"*"waits", {},*"#, at + 2));
    }
    web.release();
    for (at, reader) in readers.iter_mut().enumerate() {
        reader.expect(&format!("/{}/1", at % 2));
    }
    assert_eq!(web.requests(), 3);
}

#[test]
fn stale_values_are_served_during_a_load() {
    for fields in
        [["stale-while-revalidate = '1h'", "soft-timeout = '1h'"], ["stale-if-error = '1h'", "soft-timeout = '50ms'"]]
    {
        let (web, mut node) = WebServer::with_node(&fields);
        node.check("GET p:1", "/1");
        node.check("CACHE.CLEAR p: SOFT", "OK");
        web.respond(200, &[], "new");
        web.hold();
        node.check_all(&["GET p:1", "GET p:1"], "/1");
        web.release();
        wait_for_reply(&mut node, "GET p:1", "new");
        assert_eq!(web.requests(), 2);
    }
}

#[test]
fn early_refresh_loads_in_the_background() {
    let (web, mut node) = WebServer::with_node(&["early-refresh = 10", "ttl = '30s'"]);
    web.hold();
    node.send("GET p:1");
    web.wait_for_requests(1);
    // The load time decides how early a refresh comes.
    std::thread::sleep(Duration::from_millis(1500));
    web.release();
    node.expect("/1");
    web.hold();
    node.check_all(&["GET p:1"; 500], "/1");
    node.check_matches("CACHE.STATS p:", r#"*"early_refreshes", 1,*"#);
    web.wait_for_requests(2);
}

#[test]
fn connections_queue_and_rate_are_limited() {
    let (web, mut node) = WebServer::with_node(&["connections = 2", "queue = 8", "load-rate = '4/s'"]);
    let (mut reader, start) = (node.connect(), Instant::now());
    web.hold();
    reader.send("MGET p:1 p:2 p:3 p:4 p:5 p:6 p:7 p:8");
    web.wait_for_requests(2);
    check_failure(&mut node, "p:9", "busy");
    assert_eq!(stat(&mut node, "requests"), 2);
    web.release();
    reader.expect_matches(r#"["/1", *, "/8"]"#);
    assert!(start.elapsed() > Duration::from_millis(900));
}

#[test]
fn a_reload_does_not_renew_the_rate_limit() {
    let (web, mut node) = WebServer::with_node(&["load-rate = '2/s'", "retries = 3"]);
    let start = Instant::now();
    for retries in 3..6 {
        let path = web.origins(&["load-rate = '2/s'", &format!("retries = {retries}")]);
        node.check(&format!("CONFIG SET origins {path}"), "OK");
        wait_for_stat(&mut node, "requests", 0);
        node.check_matches(&format!("MGET p:a{retries} p:b{retries}"), r#"["/a*", "/b*"]"#);
    }
    assert!(start.elapsed() > Duration::from_millis(1900));
}

/// The origin has free connections, and the rate limit would let these loads through in 200 s.
#[test]
fn loads_that_the_rate_limit_would_delay_too_long_fail_at_once() {
    let (web, mut node) = WebServer::with_node(&["connections = 100", "load-rate = '1/s'", "timeout = '1m'"]);
    let mut reader = node.connect();
    reader.send(&format!("MGET {}", Vec::from_iter((0..200).map(|id| format!("p:{id}"))).join(" ")));
    wait_long(WAIT_MAX, "a load is refused", || (stat(&mut node, "errors_busy") > 0, node.text("INFO origins")));
    assert!(web.requests() < 50, "{} requests", web.requests());
    reader.expect_matches("ORIGIN busy: *");
}

/// The queue has room and time for all these loads.
#[test]
fn reads_fail_fast_while_clients_keep_giving_up() {
    let (web, mut node) = WebServer::with_node(&["connections = 1", "timeout = '10m'"]);
    web.hold();
    // A load leaves the queue with its last reader, so several must wait at a time.
    let mut readers = VecDeque::new();
    let mut key = 0;
    wait_long(WAIT_MAX, "a read is refused", || {
        key += 1;
        let mut reader = TcpStream::connect(node.address()).unwrap();
        reader.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        write!(reader, "GET p:{key}\r\n").unwrap();
        let mut reply = [0; 12];
        let is_refused = reader.read_exact(&mut reply).is_ok() && reply == *b"-ORIGIN busy";
        readers.push_front(reader);
        readers.truncate(3);
        (is_refused, format!("{key} reads"))
    });
    web.release();
    wait_for_reply(&mut node, "GET p:0", "/0");
    node.check("GET p:2", "/2");
}

#[test]
fn transactions_and_scripts_do_not_wait() {
    let (_web, mut node) = WebServer::with_node(&[]);
    node.check("MULTI", "OK");
    node.check("GET p:1", "QUEUED");
    node.check_matches("EXEC", "[error(ORIGIN loading: *)]");
    wait_for_reply(&mut node, "EXISTS p:1", "1");
    wait_for_reply(&mut node, r#"EVAL "return redis.call('GET', KEYS[1])" 1 p:2"#, "/2");
}

#[test]
fn keys_that_a_user_or_a_guard_rules_out_are_not_loaded() {
    let (web, mut node) = WebServer::with_node(&["guard = 'known'"]);
    node.check("CACHE.GUARD RESERVE known 1e-9 1000", "OK");
    node.call("CACHE.GUARD ADD known p:1 p:3");
    node.check_all(&["ACL SETUSER ada on nopass ~p:[12] +@all", "AUTH ada any"], "OK");
    send_all(&mut node, ["GET p:1", "GET p:2", "GET p:3"]);
    ["/1", "nil", "NOPERM*"].into_iter().for_each(|reply| node.expect_matches(reply));
    wait_for_stat(&mut node, "pending", 0);
    assert_eq!(web.requests(), 1);
}

#[test]
fn tracking_clients_get_an_invalidation_when_a_loaded_value_changes() {
    let (_web, mut node) = WebServer::with_node(&[]);
    let (mut reader, mut listener) = (node.connect(), node.resp3());
    let tracking = format!("CLIENT TRACKING on OPTIN REDIRECT {}", listener.int("CLIENT ID"));
    reader.check_all(&[&tracking, "CLIENT CACHING yes"], "OK");
    reader.check("GET p:1", "/1");
    node.check("SET p:1 new", "OK");
    // The first message is about the load.
    (0..2).for_each(|_| listener.expect(r#">["invalidate", ["p:1"]]"#));
}

#[test]
fn nothing_is_stored_during_a_pause() {
    let (_web, mut node) = WebServer::with_node(&[]);
    node.check("CLIENT PAUSE 600000 WRITE", "OK");
    node.check("GET p:1", "/1");
    node.check("EXISTS p:1", "0");
}

#[test]
fn a_node_stops_although_its_origin_hangs() {
    let (web, mut node) = WebServer::with_node(&[]);
    web.hold();
    node.check("CACHE.REFRESH p:1", "OK");
    web.wait_for_requests(1);
    node.terminate();
    assert!(node.wait_for_exit().success());
}

#[test]
fn memcached_clients_read_through() {
    let (web, address) = (WebServer::start(), free_address());
    let _node =
        Node::start_with(&[("--origins", &web.origins(&[])), ("--memcached-port", &address.port().to_string())]);
    let mut stream = larder_tests::http::connect(address);
    web.hold();
    stream.write_all(b"get p:1 p:2\r\nmg p:3 v\r\n").unwrap();
    // The keys of a `get` load together.
    web.wait_for_requests(2);
    web.release();
    let expected = "VALUE p:1 0 2\r\n/1\r\nVALUE p:2 0 2\r\n/2\r\nEND\r\nEN\r\n";
    assert_eq!(std::io::read_to_string(stream.take(expected.len() as u64)).unwrap(), expected);
    assert_eq!(web.requests(), 2);
}

#[test]
fn an_mget_with_a_leased_key_loads_its_other_keys() {
    let (_web, mut node) = WebServer::with_node(&[]);
    node.check("CACHE.RULE SET own: lease on lease-mget on lease-time 10m lease-wait-max 200ms", "OK");
    node.check("GET own:1", "nil");
    node.connect().check("MGET own:1 p:1", r#"[nil, "/1"]"#);
}
