//! A client that repeats a request, and finds out why replies are late.

use crate::compare::server::ServerProcess;
use crate::error::BenchError;
use crate::generator::REPLY_TIMEOUT;
use crate::histogram::LatencyHistogram;
use crate::{os, proc};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// The latency from which a reply is late.
pub const LATE: Duration = Duration::from_millis(1);

/// How often to read the server's memory and waiting times, between two requests.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// The client reads in a busy loop. A longer gap between two reads means that it lost its core.
const GAP_MIN: Duration = Duration::from_micros(100);

/// A client with one request at a time.
pub struct Probe {
    socket: TcpStream,
    pid: u32,
    /// The core whose steal time is reported.
    core: Option<usize>,
    reply_len: usize,
}

/// The results of one period.
#[derive(Default)]
pub struct ProbePeriod {
    pub latencies: LatencyHistogram,
    pub late: Vec<LateReply>,
    /// The length of the period.
    pub length: Duration,
    /// The waits of all threads of the server.
    pub waits: proc::CoreWaits,
    /// The steal time of the server's core.
    pub stolen: Duration,
}

/// A reply that took at least [`LATE`].
#[derive(Clone, Copy, Debug)]
pub struct LateReply {
    /// The time since the period started.
    pub at: Duration,
    pub latency: Duration,
    /// How long the client was off its core during the request.
    pub client_off: Duration,
    /// How long the server's threads waited for a core, between the last check and the reply.
    pub server_off: Duration,
}

/// Why a reply was late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DelayCause {
    /// The client lost its core. Without that, the reply would not have been late.
    Client,
    /// The server waited for a core. Without that, the reply would not have been late.
    Core,
    /// The server itself was slow, or the hypervisor took its core without reporting it.
    Server,
}

impl LateReply {
    pub fn cause(&self) -> DelayCause {
        let own = self.latency.saturating_sub(self.client_off);
        match () {
            () if own < LATE => DelayCause::Client,
            () if own.saturating_sub(self.server_off) < LATE => DelayCause::Core,
            () => DelayCause::Server,
        }
    }
}

const KEY: &str = "probe";

impl Probe {
    /// Connects, and stores the key that the requests read.
    ///
    /// # Errors
    ///
    /// [`BenchError::Io`] if the server is unreachable.
    pub fn connect(server: &ServerProcess, value_length: usize, core: Option<usize>) -> Result<Self, BenchError> {
        let io_error = || BenchError::io("cannot query the server");
        let mut socket = TcpStream::connect(server.address()).map_err(io_error())?;
        socket.set_nodelay(true).map_err(io_error())?;
        let value = "v".repeat(value_length);
        let set = format!("*3\r\n$3\r\nSET\r\n${}\r\n{KEY}\r\n${value_length}\r\n{value}\r\n", KEY.len());
        socket.write_all(set.as_bytes()).map_err(io_error())?;
        socket.read_exact(&mut [0; "+OK\r\n".len()]).map_err(io_error())?;
        socket.set_nonblocking(true).map_err(io_error())?;
        let reply_len = format!("${value_length}\r\n{value}\r\n").len();
        Ok(Self { socket, pid: server.pid(), core, reply_len })
    }

    /// Repeats the request until `is_done` returns true. That function gets the current time and the server's
    /// resident memory.
    ///
    /// # Errors
    ///
    /// [`BenchError::TimedOut`] if the server does not answer. [`BenchError::Io`] if it has exited.
    pub fn watch(&mut self, mut is_done: impl FnMut(Instant, u64) -> bool) -> Result<ProbePeriod, BenchError> {
        let io_error = || BenchError::io("cannot read the server's process statistics");
        let request = format!("*2\r\n$3\r\nGET\r\n${}\r\n{KEY}\r\n", KEY.len());
        let threads = proc::CoreWaitReader::new(self.pid).map_err(io_error())?;
        let waits = proc::waits(self.pid).map_err(io_error())?;
        let stolen = self.stolen()?;
        let started_at = Instant::now();
        let mut period = ProbePeriod::default();
        let (mut sampled_at, mut waited) = (started_at, threads.for_core().map_err(io_error())?);
        loop {
            let sent_at = Instant::now();
            let client_off = self.round_trip(request.as_bytes(), sent_at)?;
            let now = Instant::now();
            let latency = now - sent_at;
            period.latencies.record(latency.as_nanos() as u64, 1);
            if latency < LATE && now - sampled_at < SAMPLE_INTERVAL {
                continue;
            }
            let waiting = threads.for_core().map_err(io_error())?;
            if latency >= LATE {
                period.late.push(LateReply {
                    at: sent_at - started_at,
                    latency,
                    client_off,
                    server_off: waiting.saturating_sub(waited),
                });
            }
            let resident = proc::approximate_resident_bytes(self.pid).map_err(io_error())?;
            if os::interrupted() {
                return Err(BenchError::Interrupted);
            }
            if is_done(now, resident) {
                break;
            }
            (sampled_at, waited) = (Instant::now(), waiting);
        }
        period.length = started_at.elapsed();
        let now = proc::waits(self.pid).map_err(io_error())?;
        period.waits.for_core = now.for_core.saturating_sub(waits.for_core);
        period.waits.preempted = now.preempted.saturating_sub(waits.preempted);
        period.stolen = self.stolen()?.saturating_sub(stolen);
        Ok(period)
    }

    /// Sends one request, and reads the reply. Returns how long the client was off its core meanwhile.
    fn round_trip(&mut self, request: &[u8], sent_at: Instant) -> Result<Duration, BenchError> {
        self.socket.write_all(request).map_err(BenchError::io("cannot send a request"))?;
        let mut reply = [0; 4096];
        let (mut read, mut off, mut last) = (0, Duration::ZERO, sent_at);
        while read < self.reply_len {
            match self.socket.read(&mut reply) {
                Ok(0) => return Err(BenchError::Closed { hint: None }),
                Ok(count) => read += count,
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(error) => return Err(BenchError::io("cannot read a reply")(error)),
            }
            let now = Instant::now();
            if now - last >= GAP_MIN {
                off += now - last;
            }
            if now - sent_at > REPLY_TIMEOUT {
                return Err(BenchError::TimedOut);
            }
            last = now;
        }
        Ok(off)
    }

    fn stolen(&self) -> Result<Duration, BenchError> {
        let of = |core| proc::steal_time(core).map_err(BenchError::io("cannot read /proc/stat"));
        self.core.map_or(Ok(Duration::ZERO), of)
    }
}

impl ProbePeriod {
    /// Adds the results of another period of the same kind.
    pub fn merge(&mut self, other: ProbePeriod) {
        self.latencies.merge(&other.latencies);
        self.late.extend(other.late);
        self.length += other.length;
        self.waits.for_core += other.waits.for_core;
        self.waits.preempted += other.waits.preempted;
        self.stolen += other.stolen;
    }

    /// The number of late replies with this cause.
    pub fn late_count(&self, cause: DelayCause) -> usize {
        self.late.iter().filter(|late| late.cause() == cause).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_reply_is_attributed_to_the_side_that_lost_its_core() {
        let late = |latency, client_off, server_off| {
            let [latency, client_off, server_off] = [latency, client_off, server_off].map(Duration::from_micros);
            LateReply { at: Duration::ZERO, latency, client_off, server_off }.cause()
        };
        assert_eq!(late(4_000, 3_500, 0), DelayCause::Client);
        assert_eq!(late(4_000, 0, 3_500), DelayCause::Core);
        assert_eq!(late(4_000, 1_000, 2_500), DelayCause::Core);
        assert_eq!(late(4_000, 1_000, 1_000), DelayCause::Server);
        assert_eq!(late(1_000, 0, 0), DelayCause::Server);
    }
}
