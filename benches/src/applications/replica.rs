//! Starts a replica of a server, and waits until it has the server's writes.

use crate::compare::{ServerProcess, ServerSpec};
use crate::error::BenchError;
use crate::os;
use crate::query::query;
use larder_base::info::Info;
use std::time::{Duration, Instant};
use std::{io, thread};

/// How often to check the state of a replica.
const STATUS_INTERVAL: Duration = Duration::from_millis(10);

/// How long a replica may take.
const SYNC_TIMEOUT: Duration = Duration::from_secs(600);

/// The same server, as a replica of the one at a local port.
pub fn replica_of(spec: &ServerSpec, port: u16) -> ServerSpec {
    let mut replica = spec.clone();
    replica.name.push_str("'s replica");
    replica.command.push("--replicaof".to_owned());
    if spec.name == "redis" {
        replica.command.extend(["127.0.0.1".to_owned(), port.to_string()]);
    } else {
        replica.command.push(format!("127.0.0.1 {port}"));
    }
    replica
}

pub fn wait_until_online(primary: &ServerProcess, replica: &ServerProcess) -> Result<(), BenchError> {
    wait(primary, "its replica is not online", || {
        let is_online = status(primary)?.get("slave0").is_some_and(|line| line.contains("state=online"));
        Ok(is_online && status(replica)?.is("master_link_status", "up"))
    })?;
    wait_until_caught_up(primary, replica)
}

/// Waits until the replica has all current writes of the primary.
pub fn wait_until_caught_up(primary: &ServerProcess, replica: &ServerProcess) -> Result<(), BenchError> {
    let offset = status(primary).map_err(BenchError::io("cannot query a primary"))?.number("master_repl_offset");
    wait(replica, "it has not caught up", || Ok(status(replica)?.number("slave_repl_offset") >= offset))
}

fn status(server: &ServerProcess) -> io::Result<Info> {
    query(server.address(), "INFO replication").map(Info::new)
}

/// Waits for a condition. Errors while the server is still loading count as not fulfilled.
fn wait(server: &ServerProcess, failure: &str, condition: impl Fn() -> io::Result<bool>) -> Result<(), BenchError> {
    let started = Instant::now();
    loop {
        let result = condition();
        if matches!(result, Ok(true)) {
            return Ok(());
        }
        if os::interrupted() {
            return Err(BenchError::Interrupted);
        }
        let has_exited = !server.is_alive();
        if has_exited || started.elapsed() > SYNC_TIMEOUT {
            let cause = result.err().map_or(String::new(), |error| format!(" ({error})"));
            let after =
                if has_exited { "and has exited".to_owned() } else { format!("after {} s", SYNC_TIMEOUT.as_secs()) };
            return Err(BenchError::Server(format!("{failure} {after}{cause}")));
        }
        thread::sleep(STATUS_INTERVAL);
    }
}
