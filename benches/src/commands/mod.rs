//! `compare --commands`: the server's CPU time for each command, on small and on large data.
//!
//! The servers take turns, one pipeline each, so the times of a ratio are only milliseconds apart. The client shares
//! their core. So no thread of a server is running when the client reads its CPU time, which is exact only then.

mod loads;
mod report;

use crate::compare::{self, CompareArgs, ServerProcess};
use crate::error::BenchError;
use crate::reply::{ReplyTally, RespScanner};
use crate::{os, proc};
use larder_base::progress::ProgressLine;
use larder_wire::connection::Connection;
use larder_wire::resp::encode_request;
use loads::{CommandLoad, RequestTemplate};
use report::CommandsReport;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

/// The most requests in a pipeline. With this many, the kernel's share of a short command is small.
const DEPTH_MAX: usize = 100;

/// Pipelines of slow requests are shorter, so that they take about this long with their preparation.
const PIPELINE_TIME: Duration = Duration::from_millis(4);

/// The most bytes of a pipeline with several requests. The socket takes them even if the server does not read.
const PIPELINE_BYTES_MAX: usize = 256 << 10;

/// Pipelines that each server gets in a round.
const PIPELINES: usize = 8;

/// Measures the chosen loads and prints the table.
pub fn run(options: &CompareArgs) -> Result<(), BenchError> {
    let chosen = compare::choose_by_name(&loads::all(), |load| load.request, &options.scenarios)?;
    let (mut specs, notes) = compare::specs(options)?;
    specs.retain(|spec| spec.supports_all_commands);
    let core = options.server_core.unwrap_or(0);
    let start = |spec| ServerProcess::start(spec, Some(&[core]));
    let servers: Vec<ServerProcess> = specs.iter().map(start).collect::<Result<_, _>>()?;
    os::pin_thread(core).map_err(BenchError::io("cannot move to the servers' core"))?;
    let mut progress = ProgressLine::on_terminal();
    let mut rows = Vec::new();
    for (number, load) in chosen.iter().enumerate() {
        progress.set(&format!("load {} of {}: {}", number + 1, chosen.len(), load.request));
        let figures = measure(load, &servers, options.rounds).map_err(|error| match os::interrupted() {
            true => BenchError::Interrupted,
            false => BenchError::Server(format!("{}, {}: {error}", load.request, load.size.name())),
        })?;
        rows.push((*load, figures));
    }
    drop(progress);
    let report = CommandsReport { servers: specs.into_iter().map(|spec| spec.name).collect(), rows, notes };
    match options.json {
        true => println!("{:#}", report.to_json()),
        false => print!("{}", report.to_text()),
    }
    Ok(())
}

/// Microseconds for a request, as `[server][round]`. A server that lacks a command has no rounds.
fn measure(load: &CommandLoad, servers: &[ServerProcess], rounds: usize) -> io::Result<Vec<Vec<f64>>> {
    let mut runs = Vec::new();
    let mut depth = DEPTH_MAX;
    for server in servers {
        let mut start = || {
            let mut run = LoadRun::start(load, server.address(), server.pid())?;
            depth = depth.min(run.depth()?);
            io::Result::Ok(run)
        };
        runs.push(match start() {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => None,
            run => Some(run?),
        });
    }
    let mut figures = vec![Vec::new(); servers.len()];
    for _ in 0..rounds {
        let mut times = vec![Duration::ZERO; servers.len()];
        for _ in 0..PIPELINES {
            for (run, time) in runs.iter_mut().zip(&mut times) {
                *time += run.as_mut().map_or(Ok(Duration::ZERO), |run| run.pipeline(depth))?;
            }
        }
        for ((run, time), own) in runs.iter().zip(times).zip(&mut figures) {
            own.extend(run.as_ref().map(|_| time.as_secs_f64() * 1e6 / (PIPELINES * depth) as f64));
        }
    }
    Ok(figures)
}

/// One load on one server.
struct LoadRun {
    socket: TcpStream,
    pid: u32,
    request: RequestTemplate,
    preparation: RequestTemplate,
    /// The requests so far.
    sent: usize,
    buffer: Vec<u8>,
}

impl LoadRun {
    /// Replaces the server's data with that of the load.
    fn start(load: &CommandLoad, address: SocketAddr, pid: u32) -> io::Result<LoadRun> {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(crate::generator::REPLY_TIMEOUT))?;
        let template = |text| RequestTemplate::new(text, load.size);
        let mut run = LoadRun {
            socket,
            pid,
            request: template(load.request),
            preparation: template(load.preparation),
            sent: 0,
            buffer: vec![0; 1 << 20],
        };
        for text in ["FLUSHALL", load.data] {
            run.exchange(&Pipeline::of(&template(text), 0..1))?;
        }
        let dump = |key: &[u8]| Connection::open(address)?.call(&[b"DUMP", key]);
        run.request
            .insert_dumps(|key| dump(key).map(|reply| reply.as_bytes().unwrap_or_default().to_vec()))
            .map_err(io::Error::other)?;
        Ok(run)
    }

    /// Runs single requests, and returns how many of them make a pipeline.
    fn depth(&mut self) -> io::Result<usize> {
        // The first request may allocate or compile something.
        self.pipeline(1)?;
        let started = Instant::now();
        self.pipeline(1)?;
        let time = started.elapsed();
        let bytes = [&self.request, &self.preparation].map(|template| Pipeline::of(template, 0..1).bytes.len());
        let depth = (PIPELINE_TIME.div_duration_f64(time) as usize).min(PIPELINE_BYTES_MAX / bytes[0].max(bytes[1]));
        Ok(depth.clamp(1, DEPTH_MAX))
    }

    /// Prepares and sends requests. Returns the server's CPU time for them.
    fn pipeline(&mut self, depth: usize) -> io::Result<Duration> {
        let numbers = self.sent..self.sent + depth;
        self.sent = numbers.end;
        let requests = Pipeline::of(&self.request, numbers.clone());
        self.exchange(&Pipeline::of(&self.preparation, numbers))?;
        let before = self.settled_cpu_time()?;
        self.exchange(&requests)?;
        Ok(self.settled_cpu_time()? - before)
    }

    /// Lets the server's threads run until they sleep. If the client slept too, the core would go idle, and waking it
    /// would cost the server more than most pipelines do.
    fn settled_cpu_time(&self) -> io::Result<Duration> {
        let mut last = proc::cpu_time(self.pid)?;
        loop {
            thread::yield_now();
            let now = proc::cpu_time(self.pid)?;
            if now == last {
                return Ok(now);
            }
            last = now;
        }
    }

    /// An error reply is an error, of the kind `Unsupported` if the command is unknown.
    fn exchange(&mut self, pipeline: &Pipeline) -> io::Result<()> {
        if os::interrupted() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        self.socket.write_all(&pipeline.bytes)?;
        let mut scanner = RespScanner::new(1);
        let mut tally = ReplyTally::default();
        while tally.replies < pipeline.commands {
            let length = self.socket.read(&mut self.buffer)?;
            if length == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            scanner.feed(&self.buffer[..length], &mut tally).map_err(|error| io::Error::other(error.to_string()))?;
        }
        match tally.first_error {
            Some(text) if text.contains("unknown command") => Err(io::Error::new(io::ErrorKind::Unsupported, text)),
            Some(text) => Err(io::Error::other(text)),
            None => Ok(()),
        }
    }
}

/// Encoded requests.
struct Pipeline {
    bytes: Vec<u8>,
    commands: u64,
}

impl Pipeline {
    fn of(template: &RequestTemplate, numbers: Range<usize>) -> Pipeline {
        let mut pipeline = Pipeline { bytes: Vec::new(), commands: 0 };
        for words in numbers.enumerate().flat_map(|(position, number)| template.commands(position, number)) {
            encode_request(&words, &mut pipeline.bytes);
            pipeline.commands += 1;
        }
        pipeline
    }
}

#[cfg(test)]
mod tests {
    use super::loads::DataSize;
    use super::*;
    use larder::{Node, NodeConfig};
    use larder_base::glob;

    fn node() -> Node {
        let port = compare::free_port().unwrap().to_string();
        Node::start(NodeConfig::embedded([("bind", "127.0.0.1"), ("port", &port)]).unwrap()).unwrap()
    }

    #[test]
    fn every_command_has_a_load_or_a_reason() {
        let node = node();
        let list = Connection::open(node.addresses()[0]).unwrap().call(&["COMMAND", "LIST"]).unwrap();
        let names: Vec<&[u8]> = list.as_slice().unwrap().iter().map(|name| name.as_bytes().unwrap()).collect();
        let mut measured = Vec::new();
        for load in loads::all() {
            for words in RequestTemplate::new(load.request, DataSize::Small).commands(0, 0) {
                measured.push(words[0].to_ascii_lowercase());
                measured.push(words[..words.len().min(2)].join(&b'|').to_ascii_lowercase());
            }
        }
        let matches = |pattern: &str, name: &[u8]| glob::matches(pattern.as_bytes(), name, true);
        let is_covered = |name: &[u8]| {
            measured.iter().any(|other| other == name) || loads::exempt().any(|pattern| matches(pattern, name))
        };
        let missing: Vec<_> =
            names.iter().filter(|name| !is_covered(name)).map(|name| name.escape_ascii().to_string()).collect();
        assert!(missing.is_empty(), "loads.txt has neither a load nor a reason for {missing:?}");
        let unused: Vec<_> =
            loads::exempt().filter(|pattern| !names.iter().any(|name| matches(pattern, name))).collect();
        assert!(unused.is_empty(), "no command matches {unused:?}");
    }

    #[test]
    fn every_load_runs_without_an_error_reply() {
        let node = node();
        for load in loads::all().iter().filter(|load| load.size == DataSize::Small) {
            let mut run = LoadRun::start(load, node.addresses()[0], std::process::id()).expect(load.data);
            for numbers in [0..DEPTH_MAX, DEPTH_MAX..2 * DEPTH_MAX] {
                run.exchange(&Pipeline::of(&run.preparation, numbers.clone())).expect(load.preparation);
                run.exchange(&Pipeline::of(&run.request, numbers)).expect(load.request);
            }
        }
    }
}
