//! Tests the load generator with small servers that answer, stall or disconnect.

use super::*;
use crate::workload::Operation;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

/// Starts a server with a thread per connection. It calls `answer` for each GET.
fn serve(answer: impl Fn(u64, &mut TcpStream) -> bool + Clone + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let answer = answer.clone();
            thread::spawn(move || serve_one(socket, answer));
        }
    });
    address
}

/// A GET of a 16-byte key is 36 bytes long.
const GET_BYTES: usize = 36;

fn serve_one(mut socket: TcpStream, answer: impl Fn(u64, &mut TcpStream) -> bool) {
    let (mut buffer, mut bytes, mut answered) = ([0; 4096], 0, 0);
    while let Ok(count @ 1..) = socket.read(&mut buffer) {
        bytes += count;
        while bytes / GET_BYTES > answered {
            if !answer(answered as u64, &mut socket) {
                return;
            }
            answered += 1;
        }
    }
}

fn plan(address: SocketAddr) -> LoadPlan {
    LoadPlan {
        address,
        workload: WorkloadSpec::standard(Operation::Get),
        connections: 4,
        depth: 3,
        pace: LoadPace::Closed,
        threads: 2,
        cores: Vec::new(),
        seed: 1,
    }
}

fn hit(socket: &mut TcpStream) -> bool {
    socket.write_all(b"$3\r\nabc\r\n").is_ok()
}

#[test]
fn a_closed_loop_sends_exactly_the_requests_asked_for() {
    let address =
        serve(|number, socket| if number % 2 == 0 { hit(socket) } else { socket.write_all(b"$-1\r\n").is_ok() });
    let mut generator = LoadGenerator::connect(&plan(address)).unwrap();
    for _ in 0..2 {
        let outcome = generator.run(RunLimit::Requests(1001)).unwrap();
        assert_eq!(outcome.tally.replies, 1001);
        assert_eq!(outcome.tally.hits + outcome.tally.misses, 1001);
        assert_eq!(outcome.latencies.len(), 1001);
    }
}

#[test]
fn a_reconnecting_loop_sends_one_request_on_each_connection() {
    // Only the first request of a connection is a hit.
    let address = serve(|number, socket| if number == 0 { hit(socket) } else { socket.write_all(b"$-1\r\n").is_ok() });
    let mut generator =
        LoadGenerator::connect(&LoadPlan { pace: LoadPace::Reconnecting, depth: 1, ..plan(address) }).unwrap();
    for _ in 0..2 {
        assert_eq!(generator.run(RunLimit::Requests(20)).unwrap().tally.hits, 20);
    }
}

#[test]
fn an_open_loop_keeps_its_rate() {
    let address = serve(|_, socket| hit(socket));
    let mut generator =
        LoadGenerator::connect(&LoadPlan { pace: LoadPace::Open { rate: 2000.0 }, ..plan(address) }).unwrap();
    let outcome = generator.run(RunLimit::Time(Duration::from_millis(500))).unwrap();
    assert_eq!(outcome.tally.replies + outcome.unsent, 1000);
    assert!(outcome.elapsed >= Duration::from_millis(498), "{:?}", outcome.elapsed);
}

#[test]
fn an_open_loop_counts_the_wait_of_requests_that_could_not_be_sent() {
    // Each reply takes 10 ms, and a request is due every millisecond. So the hundredth is answered 900 ms late.
    let address = serve(|_, socket| {
        thread::sleep(Duration::from_millis(10));
        hit(socket)
    });
    let pace = LoadPace::Open { rate: 1000.0 };
    let mut generator =
        LoadGenerator::connect(&LoadPlan { pace, connections: 1, depth: 1, threads: 1, ..plan(address) }).unwrap();
    let outcome = generator.run(RunLimit::Requests(100)).unwrap();
    assert_eq!(outcome.tally.replies, 100);
    assert!(outcome.latencies.max() >= 890_000_000, "{}", outcome.latencies.max());
    assert!(outcome.latencies.quantile(0.5) >= 430_000_000, "{}", outcome.latencies.quantile(0.5));
}

#[test]
fn an_overloaded_open_loop_ends_on_time_and_counts_unsent_requests() {
    let address = serve(|_, socket| {
        thread::sleep(Duration::from_millis(10));
        hit(socket)
    });
    let pace = LoadPace::Open { rate: 1000.0 };
    let mut generator =
        LoadGenerator::connect(&LoadPlan { pace, connections: 1, depth: 1, threads: 1, ..plan(address) }).unwrap();
    let outcome = generator.run(RunLimit::Time(Duration::from_millis(200))).unwrap();
    assert_eq!(outcome.tally.replies + outcome.unsent, 200);
    assert!(outcome.unsent > 100, "{}", outcome.unsent);
}

#[test]
fn a_closed_connection_is_an_error() {
    let address = serve(|_, socket| {
        socket.write_all(b"-ERR max number of clients reached\r\n").ok();
        false
    });
    let error = LoadGenerator::connect(&plan(address)).unwrap().run(RunLimit::Requests(100)).unwrap_err();
    // The system may report a reset instead, because some requests were not read.
    assert!(matches!(error, BenchError::Closed { .. } | BenchError::Io { .. }), "{error}");
}

#[test]
fn more_replies_than_requests_are_an_error() {
    let address = serve(|_, socket| socket.write_all(b"+OK\r\n+OK\r\n").is_ok());
    let error = LoadGenerator::connect(&plan(address)).unwrap().run(RunLimit::Requests(100)).unwrap_err();
    assert!(matches!(error, BenchError::TooManyReplies), "{error}");
}

#[test]
fn invalid_plans_are_rejected() {
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    for invalid in [
        LoadPlan { depth: 0, ..plan(address) },
        LoadPlan { threads: 5, ..plan(address) },
        LoadPlan { pace: LoadPace::Open { rate: 0.0 }, ..plan(address) },
    ] {
        assert!(matches!(LoadGenerator::connect(&invalid), Err(BenchError::Usage(_))));
    }
}
