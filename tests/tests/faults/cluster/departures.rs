//! Clients that close their connection, or only its sending direction, while other nodes run their commands.

use crate::cluster::plain::{elsewhere, three};
use crate::cluster::{side_by_side, under_load};
use larder_tests::cluster::Cluster;
use larder_tests::{TestClient, WAIT_MAX, free_address, wait_until};
use std::collections::VecDeque;
use std::io::Write;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

const ROUNDS: usize = 20;

/// With one worker, a node has seen what happened on other connections by the time that it answers a second request.
const ONE_WORKER: [(&str, &str); 2] = [("--workers", "1"), ("--routing", "forward")];

/// How long an impatient client waits for a reply.
const TIME_LIMIT: Duration = Duration::from_millis(120);

/// A key that this node owns.
fn key_at(cluster: &Cluster, node: usize) -> String {
    (0..).map(|number| format!("key{number}")).find(|key| cluster.primary_of(key) == node).expect("a number")
}

/// Sends requests to the first node.
fn send(cluster: &Cluster, requests: &str) -> TcpStream {
    send_to(cluster.address(0), requests)
}

fn send_to(address: SocketAddr, requests: &str) -> TcpStream {
    let mut socket = TcpStream::connect(address).expect("the node listens");
    socket.set_read_timeout(Some(WAIT_MAX)).expect("the timeout is positive");
    socket.write_all(requests.as_bytes()).expect("the node reads");
    socket
}

/// Closes the sending direction, and returns all that arrives until the node closes the other.
fn finish(socket: TcpStream) -> String {
    socket.shutdown(Shutdown::Write).expect("the socket is open");
    std::io::read_to_string(socket).expect("the node closes the connection")
}

/// Closes a connection at once. `drop` alone would leave it open while a child that another test forks has a copy.
fn give_up(socket: TcpStream) {
    socket.shutdown(Shutdown::Both).expect("the socket is open");
}

/// Waits until a node with [`ONE_WORKER`] has seen what its other clients have done so far.
fn catch_up(client: &mut TestClient) {
    client.check_all(&["PING", "PING", "PING"], "PONG");
}

fn wait_for_blocked_client(owner: &mut TestClient) {
    wait_until("the command waits", || owner.text("INFO clients").contains("blocked_clients:1"));
}

#[test]
fn a_client_that_has_stopped_sending_gets_all_its_replies() {
    let _permit = side_by_side();
    let (cluster, mut client) = three();
    let (here, first, second) = (key_at(&cluster, 0), key_at(&cluster, 1), key_at(&cluster, 2));
    let popped = format!("*2\r\n${}\r\n{second}\r\n$3\r\njob\r\n", second.len());
    for _ in 0..ROUNDS {
        let replies = finish(send(&cluster, &format!("INCR {first}\r\nPING\r\nINCR {first}\r\nDEL {first}\r\n")));
        assert_eq!(replies, ":1\r\n+PONG\r\n:2\r\n:1\r\n");
        for keys in [second.clone(), format!("{here} {first} {second}")] {
            let replies = finish(send(&cluster, &format!("RPUSH {second} job\r\nBLPOP {keys} 0\r\nPING\r\n")));
            assert_eq!(replies, format!(":1\r\n{popped}+PONG\r\n"), "{keys}");
        }
        // As in Redis, a command that finds no data is the last one, and has no reply.
        for keys in [here.clone(), second.clone(), format!("{first} {second}")] {
            let replies = finish(send(&cluster, &format!("DEL {first}\r\nBLPOP {keys} 0\r\nSET {here} late\r\n")));
            assert_eq!(replies, ":0\r\n", "{keys}");
            client.check(&format!("EXISTS {here}"), "0");
        }
    }
}

#[test]
fn a_wait_that_has_ended_takes_no_element() {
    let _permit = side_by_side();
    let (cluster, mut client) = three();
    let key = elsewhere(&cluster, "queue");
    let mut owner = cluster.client(cluster.primary_of(&key));
    for round in 0..ROUNDS {
        let mut waiter = cluster.client(0);
        let id = waiter.int("CLIENT ID");
        waiter.send(&format!("BLPOP {key} 0"));
        wait_for_blocked_client(&mut owner);
        if round % 2 == 0 {
            client.check(&format!("CLIENT UNBLOCK {id}"), "1");
            waiter.expect("nil");
        } else {
            drop(waiter);
            wait_until("the client has left", || !client.text("CLIENT LIST").contains(&format!("id={id} ")));
        }
        owner.check(&format!("RPUSH {key} job"), "1");
        owner.check(&format!("LPOP {key}"), "job");
    }
}

#[test]
fn an_element_that_arrives_as_a_wait_ends_is_delivered_or_stays() {
    let _permit = side_by_side();
    let (cluster, _) = three();
    let key = elsewhere(&cluster, "queue");
    let mut owner = cluster.client(cluster.primary_of(&key));
    for _ in 0..10 * ROUNDS {
        let waiter = send(&cluster, &format!("BLPOP {key} 0\r\n"));
        wait_for_blocked_client(&mut owner);
        owner.send(&format!("RPUSH {key} job"));
        let delivered = finish(waiter).matches("job").count();
        owner.expect("1");
        assert_eq!(delivered as i64 + owner.int(&format!("DEL {key}")), 1);
    }
}

#[test]
fn a_client_that_has_given_up_starts_no_late_write() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[&ONE_WORKER[..], &[("--cluster-replicas", "0")]].concat());
    let mut client = cluster.client(0);
    let (here, there, unconnected) = (key_at(&cluster, 0), key_at(&cluster, 1), key_at(&cluster, 2));
    client.check(&format!("SET {there} 0"), "OK");
    cluster.pause(1);
    let mut socket = send(&cluster, &format!("INCR {there}\r\nPING\r\nSET {here} old\r\n"));
    wait_until("the node has read the requests", || client.text("CLIENT LIST").contains("cmd=ping"));
    thread::sleep(TIME_LIMIT);
    socket.write_all(b"QUIT\r\n").expect("the node reads");
    socket.shutdown(Shutdown::Write).expect("the socket is open");
    client.check(&format!("SET {here} new"), "OK");
    thread::sleep(Duration::from_millis(100));
    cluster.resume(1);
    assert_eq!(std::io::read_to_string(socket).expect("the node closes the connection"), ":1\r\n");
    client.check(&format!("GET {here}"), "new");

    // This write waits on the first node, which has no connection to its owner yet.
    cluster.pause(2);
    let socket = send(&cluster, &format!("SET {unconnected} old\r\n"));
    catch_up(&mut client);
    thread::sleep(TIME_LIMIT);
    give_up(socket);
    catch_up(&mut client);
    cluster.resume(2);
    client.check(&format!("EXISTS {unconnected}"), "0");
}

#[test]
fn writes_that_their_owner_has_held_run_only_for_clients_that_still_wait() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[&ONE_WORKER[..], &[("--cluster-replicas", "0")]].concat());
    let memcached = free_address();
    cluster.set(0, "--memcached-port", &memcached.port().to_string());
    cluster.run_until_settled();
    let (mut client, mut owner, mut patient) = (cluster.client(0), cluster.client(1), cluster.client(0));
    let tag = format!("{{{}}}", key_at(&cluster, 1));
    client.check("ACL SETUSER app on >secret ~{* +@all -@admin", "OK");
    wait_until("the owner has the user", || owner.text("ACL USERS").contains("app"));
    let first = cluster.address(0);
    let late_writes = [
        (first, format!("SET {tag}plain old\r\n")),
        (first, format!("MULTI\r\nGET {tag}read\r\nSET {tag}queued old\r\nEXEC\r\n")),
        (first, format!("SELECT 3\r\nSET {tag}third old\r\n")),
        (first, format!("HELLO 3 AUTH app secret\r\nEVAL \"redis.call('SET', KEYS[1], 1)\" 1 {tag}script\r\n")),
        (first, format!("WATCH {tag}other\r\nMULTI\r\nSET {tag}watching old\r\nEXEC\r\n")),
        (first, format!("MSET {tag}one old {tag}two old\r\n")),
        (memcached, format!("set {tag}memcached 0 0 3\r\nold\r\n")),
    ];
    for (round, mode) in ["WRITE", "WRITE", "ALL"].into_iter().enumerate() {
        // A pause of all commands cannot be lifted.
        owner.check(&format!("CLIENT PAUSE {} {mode}", if mode == "ALL" { 3000 } else { 60_000 }), "OK");
        patient.send_raw(format!("MULTI\r\nGET {tag}missing\r\nDEL {tag}missing\r\nEXEC\r\n"));
        let mut sockets = Vec::new();
        for (address, requests) in &late_writes {
            patient.send(&format!("INCR {tag}count"));
            sockets.push(send_to(*address, requests));
            catch_up(&mut client);
        }
        thread::sleep(TIME_LIMIT);
        for socket in &sockets {
            socket.shutdown(Shutdown::Write).expect("the socket is open");
        }
        catch_up(&mut client);
        // This one ends without the owner's consent, since it has a connection of its own there.
        std::io::read_to_string(sockets.remove(4)).expect("the node closes the connection");
        owner.check("CLIENT UNPAUSE", "OK");
        patient.expect_raw("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n$-1\r\n:0\r\n");
        (1..=late_writes.len()).for_each(|number| patient.expect(&(round * late_writes.len() + number).to_string()));
        for socket in sockets {
            std::io::read_to_string(socket).expect("the node closes the connection");
        }
        owner.check("KEYS *", &format!("[\"{tag}count\"]"));
        assert!(!owner.text("INFO keyspace").contains("db3"), "{mode}");
    }
    // The same requests do write if their clients wait.
    for (address, requests) in &late_writes {
        finish(send_to(*address, requests));
    }
    owner.check("DBSIZE", "8");
    assert!(owner.text("INFO keyspace").contains("db3"));
}

#[test]
fn a_new_primary_runs_no_write_whose_client_has_given_up_during_the_failover() {
    let _permit = under_load();
    let mut cluster = Cluster::start(4, &[&ONE_WORKER[..], &[("--cluster-replicas", "1")]].concat());
    let is_in_other_shard = |key: &String| {
        let primary = cluster.primary_of(key);
        primary != 0 && !cluster.replicas_of(primary).contains(&0)
    };
    let tag = (0..).map(|number| format!("{{{number}}}")).find(is_in_other_shard).expect("a number");
    let primary = cluster.primary_of(&tag);
    let (mut client, mut heir) = (cluster.client(0), cluster.client(cluster.replicas_of(primary)[0]));
    cluster.kill(primary);
    let (mut waiting, mut given_up) = (VecDeque::new(), Vec::new());
    for number in 0.. {
        assert!(number < 6000, "the replica takes over");
        let key = format!("{tag}{number}");
        waiting.push_back((send(&cluster, &format!("SET {key} old\r\n")), key));
        catch_up(&mut client);
        thread::sleep(TIME_LIMIT / 12);
        let Some((socket, key)) = (waiting.len() >= 12).then(|| waiting.pop_front()).flatten() else { continue };
        give_up(socket);
        catch_up(&mut client);
        if heir.text("ROLE").contains("master") && heir.text("CLUSTER INFO").contains("cluster_state:ok") {
            break;
        }
        given_up.push(key);
    }
    for (socket, _) in waiting {
        finish(socket);
    }
    client.check(&format!("SET {tag} new"), "OK");
    client.check(&format!("EXISTS {}", given_up.join(" ")), "0");
}

#[test]
fn a_client_that_keeps_sending_while_the_owner_hangs_has_not_given_up() {
    let _permit = under_load();
    let (mut cluster, mut client) = three();
    let key = key_at(&cluster, 1);
    // More than a node forwards at once.
    let (batch, batches) = (format!("INCR {key}\r\n").repeat(250), 40);
    for attempt in 0.. {
        assert!(attempt < ROUNDS, "the machine lets the client send without a break");
        client.check(&format!("SET {key} 0"), "OK");
        cluster.pause(1);
        let mut socket = send(&cluster, "");
        let mut longest_gap = Duration::ZERO;
        for _ in 0..batches {
            let before = Instant::now();
            socket.write_all(batch.as_bytes()).expect("the node reads");
            thread::sleep(Duration::from_millis(2));
            catch_up(&mut client);
            longest_gap = longest_gap.max(before.elapsed());
        }
        socket.shutdown(Shutdown::Write).expect("the socket is open");
        catch_up(&mut client);
        cluster.resume(1);
        let replies = std::io::read_to_string(socket).expect("the node closes the connection");
        if longest_gap < Duration::from_millis(25) {
            assert_eq!(replies.lines().last(), Some(":10000"));
            break;
        }
    }
}

#[test]
fn clients_that_have_stopped_sending_lose_nothing_while_slots_move() {
    let _permit = under_load();
    let (mut cluster, mut client) = three();
    let requests: String = (0..200).map(|number| format!("INCR count{}\r\n", number / 2)).collect();
    let new = cluster.add();
    cluster.run(new);
    let mut rounds = 0;
    cluster.wait_until("the new node has its slots", |cluster| {
        for _ in 0..10 {
            let expected = format!(":{}\r\n:{}\r\n", 2 * rounds + 1, 2 * rounds + 2).repeat(100);
            assert_eq!(finish(send(cluster, &requests)), expected);
            rounds += 1;
        }
        let status = cluster.status();
        status.is_settled && status.at(cluster.address(new).port()).is_some_and(|line| line.slot_count() > 4000)
    });
    client.check("GET count0", &format!("\"{}\"", 2 * rounds));
}

#[test]
fn readers_that_have_left_neither_wait_for_a_lease_nor_count_as_its_loaders() {
    let _permit = side_by_side();
    let (cluster, mut client) = three();
    client.check("CACHE.RULE SET key lease on lease-mget on lease-time 10m lease-wait-max 9m", "OK");
    let has_rule = |cluster: &Cluster| cluster.client(1).text("CACHE.RULE GET key").contains("lease");
    cluster.wait_until("the owner has the rule", has_rule);
    for key in [key_at(&cluster, 0), key_at(&cluster, 1)] {
        let mut owner = cluster.client(cluster.primary_of(&key));
        // After a slow load, the next turn is far away.
        client.check(&format!("GET {key}"), "nil");
        thread::sleep(Duration::from_secs(1));
        client.check(&format!("SET {key} old PX 1"), "OK");
        wait_until("the key has expired", || owner.text(&format!("EXISTS {key}")) == "0");
        client.check(&format!("GET {key}"), "nil");
        for _ in 0..5 {
            assert_eq!(finish(send(&cluster, &format!("GET {key}\r\n"))), "$-1\r\n");
            assert_eq!(finish(send(&cluster, &format!("MGET {key}\r\n"))), "*1\r\n$-1\r\n");
        }
        owner.send(&format!("GET {key}"));
        wait_for_blocked_client(&mut cluster.client(cluster.primary_of(&key)));
        client.check(&format!("SET {key} new"), "OK");
        owner.expect("new");
    }
}
