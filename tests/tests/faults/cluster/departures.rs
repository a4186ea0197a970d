//! Clients that close their connection, or only its sending direction, while other nodes run their commands.

use crate::cluster::plain::{elsewhere, three};
use crate::cluster::side_by_side;
use larder_tests::cluster::Cluster;
use larder_tests::{TestClient, WAIT_MAX, wait_until};
use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::Duration;

const ROUNDS: usize = 20;

/// A key that this node owns.
fn key_at(cluster: &Cluster, node: usize) -> String {
    (0..).map(|number| format!("key{number}")).find(|key| cluster.primary_of(key) == node).expect("a number")
}

/// Sends requests to the first node.
fn send(cluster: &Cluster, requests: &str) -> TcpStream {
    let mut socket = TcpStream::connect(cluster.address(0)).expect("the node listens");
    socket.set_read_timeout(Some(WAIT_MAX)).expect("the timeout is positive");
    socket.write_all(requests.as_bytes()).expect("the node reads");
    socket
}

/// Closes the sending direction, and returns all that arrives until the node closes the other.
fn finish(socket: TcpStream) -> String {
    socket.shutdown(Shutdown::Write).expect("the socket is open");
    std::io::read_to_string(socket).expect("the node closes the connection")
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
    let (mut cluster, mut client) = three();
    let (here, there) = (key_at(&cluster, 0), key_at(&cluster, 1));
    client.check(&format!("SET {there} 0"), "OK");
    cluster.pause(1);
    let mut socket = send(&cluster, &format!("INCR {there}\r\nPING\r\nSET {here} old\r\n"));
    wait_until("the node has read the requests", || client.text("CLIENT LIST").contains("cmd=ping"));
    // The client's time limit.
    thread::sleep(Duration::from_millis(200));
    socket.write_all(b"QUIT\r\n").expect("the node reads");
    socket.shutdown(Shutdown::Write).expect("the socket is open");
    client.check(&format!("SET {here} new"), "OK");
    thread::sleep(Duration::from_millis(100));
    cluster.resume(1);
    assert_eq!(std::io::read_to_string(socket).expect("the node closes the connection"), ":1\r\n");
    client.check(&format!("GET {here}"), "new");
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
