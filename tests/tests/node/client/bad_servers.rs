//! Servers that disconnect, stop responding, or send garbage.

use crate::client::options_for;
use larder_client::{Client, Error, cmd};
use larder_tests::{check_duration, runtime};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

/// What a fake server does after the handshake. It gets the connection and its zero-based index.
type Behavior = fn(&mut TcpStream, usize);

/// A server without RESP3 that answers any handshake. It runs until the test process exits.
fn fake(behavior: Behavior) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let mut stream = stream.unwrap();
            thread::spawn(move || {
                handshake(&mut stream);
                behavior(&mut stream, number);
            });
        }
    });
    address
}

/// Answers requests up to the last one of the handshake.
fn handshake(stream: &mut TcpStream) {
    for last in ["MAINT_NOTIFICATIONS", "READWRITE"] {
        let mut seen = String::new();
        while !seen.contains(last) || !seen.ends_with("\r\n") {
            seen.push_str(&receive(stream));
        }
        let answers = "-ERR unknown command\r\n".repeat(seen.matches('*').count());
        stream.write_all(answers.as_bytes()).unwrap();
    }
}

/// Reads once. The result is empty if the client has disconnected.
fn receive(stream: &mut TcpStream) -> String {
    let mut bytes = [0; 4096];
    let len = stream.read(&mut bytes).unwrap_or(0);
    String::from_utf8_lossy(&bytes[..len]).into_owned()
}

async fn connect(address: SocketAddr) -> Client {
    Client::connect_with(options_for(address)).await.unwrap()
}

#[test]
fn a_write_whose_reply_was_cut_is_not_repeated_and_a_read_is() {
    let address = fake(|stream, number| {
        receive(stream);
        let reply = if number < 2 { "$5\r\nhel" } else { "$5\r\nhello\r\n" };
        stream.write_all(reply.as_bytes()).unwrap();
        if number == 2 {
            receive(stream);
        }
    });
    runtime::run(async {
        let client = connect(address).await;
        let cut = client.run::<String>(cmd("GETSET").key("a").arg("b")).await.unwrap_err();
        assert!(matches!(cut, Error::Closed { may_have_run: true, .. }), "{cut:?}");
        assert_eq!(client.run(cmd("GET").key("a")).await, Ok("hello".to_owned()));
    });
}

#[test]
fn a_silent_server_costs_the_timeout_and_no_more() {
    let address = fake(|stream, _| while !receive(stream).is_empty() {});
    runtime::run(async {
        let timeout = Duration::from_secs(3);
        let client = connect(address).await.with_timeout(timeout);
        let start = Instant::now();
        let tasks: Vec<_> = (0..100)
            .map(|_| {
                let client = client.clone();
                tokio::spawn(async move { client.run::<()>(cmd("GET").key("a")).await })
            })
            .collect();
        let mut timeouts = 0;
        for task in tasks {
            // The first timeouts close the connection, on which later requests may still wait.
            match task.await.unwrap() {
                Err(Error::TimedOut { may_have_run: true }) => timeouts += 1,
                other => assert!(matches!(other, Err(Error::Closed { .. })), "{other:?}"),
            }
        }
        assert!(timeouts > 0);
        assert!(start.elapsed() >= timeout);
        check_duration("a hundred timeouts", start.elapsed(), 2 * timeout);
    });
}

#[test]
fn a_malformed_reply_is_an_error_and_closes_the_connection() {
    let address = fake(|stream, number| {
        receive(stream);
        let reply: &[u8] = if number == 0 { b"HTTP/1.1 400 Bad Request\r\n\r\n" } else { b"+fine\r\n" };
        stream.write_all(reply).unwrap();
        assert_eq!(receive(stream), "", "the client hangs up");
    });
    runtime::run(async {
        let client = connect(address).await;
        let error = client.run::<String>(cmd("GET").key("a")).await.unwrap_err();
        assert!(matches!(error, Error::Malformed(_)), "{error:?}");
        assert_eq!(client.run(cmd("GET").key("a")).await, Ok("fine".to_owned()));
    });
}

#[test]
fn an_endless_reply_is_refused_before_it_fills_the_memory() {
    let address = fake(|stream, _| {
        receive(stream);
        let _ = stream.write_all(b"*1000000000\r\n");
        while stream.write_all(&b":1\r\n".repeat(1000)).is_ok() {}
    });
    runtime::run(async {
        let client = connect(address).await;
        let error = client.run::<Vec<i64>>(cmd("GET").key("a")).await.unwrap_err();
        assert!(matches!(error, Error::TooLarge { what: "elements in a frame", .. }), "{error:?}");
    });
}

#[test]
fn an_unsolicited_reply_closes_the_connection() {
    let address = fake(|stream, number| {
        receive(stream);
        let reply: &[u8] = if number == 0 { b"+mine\r\n+whose?\r\n" } else { b"+mine again\r\n" };
        stream.write_all(reply).unwrap();
        receive(stream);
    });
    runtime::run(async {
        let client = connect(address).await;
        assert_eq!(client.run(cmd("GET").key("a")).await, Ok("mine".to_owned()));
        assert_eq!(client.run(cmd("GET").key("a")).await, Ok("mine again".to_owned()));
    });
}
