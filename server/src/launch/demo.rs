//! `larder demo flood`: shows the effect of cache rules on a node of its own, with clients that know nothing
//! about the rules.
//!
//! Two hundred cache-aside clients read the same key. After a miss, they query the database and SET the key.
//! The database is simulated: a query takes some time and is counted. In the last round the clients share one
//! connection, as in the event loop of Node.js or asyncio.

use super::error::LaunchError;
use crate::node::Node;
use larder_base::progress::ProgressBar;
use larder_config::Invocation;
use larder_wire::connection::{Connection, Error};
use larder_wire::resp::encode_request;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

const CLIENTS: usize = 200;
const TTL: Duration = Duration::from_secs(1);
const QUERY: Duration = Duration::from_millis(100);
/// How often the key expires in each round.
const EXPIRIES: u32 = 5;
/// Pause between two reads of a client.
const PAUSE: Duration = Duration::from_millis(2);

/// A rule, and the number of connections.
#[derive(Clone, Copy)]
struct Round {
    rule: &'static str,
    connections: usize,
}

/// The rounds to compare.
const ROUNDS: &[Round] = &[
    Round { rule: "", connections: CLIENTS },
    Round { rule: "lease on", connections: CLIENTS },
    Round { rule: "lease on stale-while-revalidate 10s", connections: CLIENTS },
    Round { rule: "lease on stale-while-revalidate 10s", connections: 1 },
];

/// The result of one round.
struct RoundResult {
    round: Round,
    gets: u64,
    queries: u64,
    longest: Duration,
}

/// Runs all rounds, and prints a table or JSON.
///
/// # Errors
///
/// Why the node did not start or did not answer.
pub fn flood(json: bool) -> Result<(), LaunchError> {
    let mut rows = Vec::new();
    let mut bar = ProgressBar::on_terminal();
    for (done, round) in ROUNDS.iter().enumerate() {
        bar.count(done as u64, ROUNDS.len() as u64, "rounds");
        rows.push(run_round(*round)?);
    }
    drop(bar);
    let text = if json { as_json(&rows) } else { as_table(&rows, io::stdout().is_terminal()) };
    // The reader may close the pipe early, as `head` does.
    let _ = io::stdout().write_all(text.as_bytes());
    Ok(())
}

fn run_round(round: Round) -> Result<RoundResult, LaunchError> {
    let address = free_address()?;
    let node = start(address)?;
    if !round.rule.is_empty() {
        let mut words = vec!["CACHE.RULE", "SET", "hot:"];
        words.extend(round.rule.split(' '));
        connect(address)?.call(&words).map_err(LaunchError::DemoConnection)?;
    }
    let (gets, queries) = (AtomicU64::new(0), AtomicU64::new(0));
    let until = Instant::now() + TTL * EXPIRIES;
    let run = if round.connections == 1 { run_sharing_clients } else { run_client };
    let longest = thread::scope(|scope| {
        let readers: Vec<_> =
            (0..round.connections).map(|_| scope.spawn(|| run(address, until, &gets, &queries))).collect();
        let ended = readers.into_iter().map(|reader| reader.join().map_err(|_| LaunchError::DemoPanicked)?);
        ended.collect::<Result<Vec<Duration>, LaunchError>>()
    })?;
    node.stop();
    let longest = longest.into_iter().max().unwrap_or_default();
    Ok(RoundResult { round, gets: gets.into_inner(), queries: queries.into_inner(), longest })
}

/// Runs one cache-aside client. Returns the duration of its longest GET.
fn run_client(
    address: SocketAddr,
    until: Instant,
    gets: &AtomicU64,
    queries: &AtomicU64,
) -> Result<Duration, LaunchError> {
    let mut connection = connect(address)?;
    let mut longest = Duration::ZERO;
    while Instant::now() < until {
        let begin = Instant::now();
        let reply = connection.call(&["GET", "hot:page"]).map_err(LaunchError::DemoConnection)?;
        longest = longest.max(begin.elapsed());
        gets.fetch_add(1, Relaxed);
        if reply.as_bytes().is_none() {
            queries.fetch_add(1, Relaxed);
            thread::sleep(QUERY);
            let ttl = TTL.as_millis().to_string();
            connection
                .call(&["SET", "hot:page", "the result of the query", "PX", &ttl])
                .map_err(LaunchError::DemoConnection)?;
        }
        thread::sleep(PAUSE);
    }
    Ok(longest)
}

/// Runs all clients on one connection. Returns the duration of the longest GET.
fn run_sharing_clients(
    address: SocketAddr,
    until: Instant,
    gets: &AtomicU64,
    queries: &AtomicU64,
) -> Result<Duration, LaunchError> {
    let mut connection = connect(address)?;
    let mut longest = Duration::ZERO;
    // When clients read next, and when queries end. Both are in order, as all pauses and all queries are equally long.
    let mut reads = VecDeque::from(vec![Instant::now(); CLIENTS]);
    let mut loads = VecDeque::new();
    // The requests without a reply: when a GET was sent, or `None` for a SET.
    let mut sent: VecDeque<Option<Instant>> = VecDeque::new();
    let ttl = TTL.as_millis().to_string();
    loop {
        let (now, mut requests) = (Instant::now(), Vec::new());
        while reads.pop_front_if(|due| *due <= now).is_some() {
            if now < until {
                encode_request(&["GET", "hot:page"], &mut requests);
                sent.push_back(Some(now));
            }
        }
        while loads.pop_front_if(|due| *due <= now).is_some() {
            encode_request(&["SET", "hot:page", "the result of the query", "PX", &ttl], &mut requests);
            sent.push_back(None);
        }
        connection.send_raw(&requests).map_err(LaunchError::DemoConnection)?;
        let Some(next) =
            reads.front().into_iter().chain(loads.front()).min().copied().or(sent.front().map(|_| until + TTL))
        else {
            return Ok(longest);
        };
        let timeout = next.saturating_duration_since(now).max(Duration::from_millis(1));
        connection.set_read_timeout(Some(timeout)).map_err(LaunchError::DemoConnection)?;
        let reply = match connection.receive() {
            Ok(reply) => reply,
            Err(Error::TimedOut) => continue,
            Err(error) => return Err(LaunchError::DemoConnection(error)),
        };
        let now = Instant::now();
        match sent.pop_front().flatten() {
            Some(begin) => {
                longest = longest.max(now - begin);
                gets.fetch_add(1, Relaxed);
                if reply.as_bytes().is_none() {
                    queries.fetch_add(1, Relaxed);
                    loads.push_back(now + QUERY);
                } else {
                    reads.push_back(now + PAUSE);
                }
            }
            None => reads.push_back(now + PAUSE),
        }
    }
}

fn connect(address: SocketAddr) -> Result<Connection, LaunchError> {
    Connection::open(address).map_err(LaunchError::DemoConnection)
}

fn free_address() -> Result<SocketAddr, LaunchError> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let address = listener.and_then(|listener| listener.local_addr());
    address.map_err(LaunchError::system("there is no free port on this machine"))
}

/// Starts a node that saves nothing.
fn start(address: SocketAddr) -> Result<Node, LaunchError> {
    let port = address.port().to_string();
    let args = ["larder", "--port", &port, "--bind", "127.0.0.1", "--save", "", "--maxmemory", "64mb"];
    match larder_config::read(args.into_iter().map(OsString::from), std::iter::empty())? {
        Invocation::Run(run) => Ok(Node::start(*run)?),
        _ => unreachable!("these flags run a node"),
    }
}

fn as_table(rows: &[RoundResult], colours: bool) -> String {
    let (bold, plain) = if colours { ("\x1b[1m", "\x1b[0m") } else { ("", "") };
    let mut text = format!(
        "{CLIENTS} clients read one key for {EXPIRIES} lifetimes of {TTL:?}; the database takes {QUERY:?} to answer.\n\n\
         {bold}{:>8}  {:>12}  {:>8}  {:>11}  {:>11}  rule{plain}\n",
        "queries", "per lifetime", "GETs", "longest GET", "connections"
    );
    for RoundResult { round: Round { rule, connections }, gets, queries, longest } in rows {
        let (per_expiry, longest) = (*queries as f64 / f64::from(EXPIRIES), format!("{} ms", longest.as_millis()));
        let rule = if rule.is_empty() { "none" } else { rule };
        let _ = writeln!(text, "{queries:>8}  {per_expiry:>12.1}  {gets:>8}  {longest:>11}  {connections:>11}  {rule}");
    }
    text.push_str(
        "\nNext: redis-cli CACHE.RULE SET your-prefix: lease on stale-while-revalidate 10s; docs/reference/rules.md has all fields.\n",
    );
    text
}

fn as_json(rows: &[RoundResult]) -> String {
    let row = |result: &RoundResult| {
        json!({
            "rule": result.round.rule,
            "connections": result.round.connections,
            "gets": result.gets,
            "queries": result.queries,
            "longest_get_ms": result.longest.as_millis() as u64,
        })
    };
    format!("{}\n", Value::Array(rows.iter().map(row).collect()))
}
