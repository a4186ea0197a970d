//! `larder-ride LIBRARY PORT`: redis-rs's cluster client (`redis-rs`) or fred (`fred`), driven by ride.py.

use fred::interfaces::{ClientLike, KeysInterface};
use fred::types::config::{Config, ReconnectPolicy, ServerConfig};
use redis::AsyncCommands;
use std::collections::HashMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

/// An error of either client library.
type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Concurrent writers, each with its own keys.
const WRITERS: usize = 8;

/// As in redis-py's ride.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The state that ride.py controls.
struct Control {
    is_strict: AtomicBool,
    /// The number of fault windows so far. Errors are tolerated in these.
    fault_windows: AtomicUsize,
    is_running: AtomicBool,
}

impl Control {
    /// The number of fault windows so far, or `None` during one.
    fn strictness(&self) -> Option<usize> {
        let fault_windows = self.fault_windows.load(SeqCst);
        self.is_strict.load(SeqCst).then_some(fault_windows)
    }
}

#[derive(Clone)]
enum AnyClient {
    Redis(redis::cluster_async::ClusterConnection),
    Fred(fred::clients::Client),
}

impl AnyClient {
    async fn connect(library: &str, port: u16) -> Result<AnyClient, BoxError> {
        match library {
            "redis-rs" => {
                let nodes = vec![format!("redis://127.0.0.1:{port}")];
                let client = redis::cluster::ClusterClient::builder(nodes).response_timeout(TIMEOUT).build();
                Ok(AnyClient::Redis(client?.get_async_connection().await?))
            }
            "fred" => {
                let server = ServerConfig::new_clustered(vec![("127.0.0.1", port)]);
                let mut builder = fred::types::Builder::from_config(Config { server, ..Config::default() });
                // Without a policy it gives up at the first lost connection.
                builder.set_policy(ReconnectPolicy::new_exponential(0, 50, 1000, 2));
                builder.with_performance_config(|config| config.default_command_timeout = TIMEOUT);
                let client = builder.build()?;
                client.init().await?;
                Ok(AnyClient::Fred(client))
            }
            _ => Err(format!("{library} is neither redis-rs nor fred").into()),
        }
    }

    async fn set(&mut self, key: &str, value: &str) -> Result<(), BoxError> {
        match self {
            AnyClient::Redis(client) => Ok(client.set(key, value).await?),
            AnyClient::Fred(client) => Ok(client.set(key, value, None, None, false).await?),
        }
    }

    async fn get(&mut self, key: &str) -> Result<Option<String>, BoxError> {
        match self {
            AnyClient::Redis(client) => Ok(client.get(key).await?),
            AnyClient::Fred(client) => Ok(client.get(key).await?),
        }
    }

    async fn incr(&mut self, key: &str) -> Result<i64, BoxError> {
        match self {
            AnyClient::Redis(client) => Ok(client.incr(key, 1).await?),
            AnyClient::Fred(client) => Ok(client.incr(key).await?),
        }
    }
}

/// The results of one writer.
#[derive(Default)]
struct Writer {
    operations: usize,
    tolerated: usize,
    errors: Vec<String>,
    wrong: Vec<String>,
    /// The expected final values.
    written: HashMap<String, String>,
    counters: HashMap<String, i64>,
}

impl Writer {
    /// Writes, reads and increments until `stop` arrives.
    async fn ride(mut self, number: usize, mut client: AnyClient, control: Arc<Control>) -> Writer {
        let mut round = 0;
        while control.is_running.load(SeqCst) {
            round += 1;
            let name = format!("key:{number}:{}", round % 500);
            let counter = format!("counter:{number}:{}", round % 100);
            let strictness = control.strictness();
            let done = self.step(&mut client, &name, &counter, &round.to_string()).await;
            // Whether this round overlaps no fault window.
            let is_strict = strictness.is_some() && strictness == control.strictness();
            match done {
                Ok(wrong) => {
                    self.operations += 3;
                    // A killed primary loses the writes that it has not replicated.
                    if is_strict {
                        self.wrong.extend(wrong);
                    }
                }
                Err(error) => {
                    // The write may or may not have been applied.
                    self.written.remove(&name);
                    self.counters.remove(&counter);
                    if is_strict { self.errors.push(error.to_string()) } else { self.tolerated += 1 }
                }
            }
            if !is_strict {
                self.written.clear();
                self.counters.clear();
            }
        }
        self
    }

    /// One round. Returns the mismatches.
    async fn step(
        &mut self,
        client: &mut AnyClient,
        name: &str,
        counter: &str,
        value: &str,
    ) -> Result<Vec<String>, BoxError> {
        let mut wrong = Vec::new();
        client.set(name, value).await?;
        self.written.insert(name.to_owned(), value.to_owned());
        if client.get(name).await?.as_deref() != Some(value) {
            wrong.push(format!("{name} is not what was just written"));
        }
        let count = client.incr(counter).await?;
        if let Some(before) = self.counters.insert(counter.to_owned(), count)
            && count != before + 1
        {
            wrong.push(format!("{counter} went from {before} to {count}"));
        }
        Ok(wrong)
    }

    async fn check(&mut self, client: &mut AnyClient) -> Result<(), BoxError> {
        for (name, value) in &self.written {
            let found = client.get(name).await?;
            if found.as_ref() != Some(value) {
                self.wrong.push(format!("{name} is {found:?}, not {value}"));
            }
        }
        Ok(())
    }
}

/// Reads the commands of ride.py, one per line.
async fn listen(control: Arc<Control>) {
    let mut lines = BufReader::new(stdin()).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        match line.trim() {
            "tolerate" => {
                control.is_strict.store(false, SeqCst);
                control.fault_windows.fetch_add(1, SeqCst);
            }
            "strict" => control.is_strict.store(true, SeqCst),
            "stop" => break,
            _ => {}
        }
    }
    control.is_running.store(false, SeqCst);
}

async fn run(library: &str, port: u16) -> Result<bool, BoxError> {
    let mut client = AnyClient::connect(library, port).await?;
    client.set("first", "1").await?;
    let control = Arc::new(Control {
        is_strict: AtomicBool::new(true),
        fault_windows: AtomicUsize::new(0),
        is_running: AtomicBool::new(true),
    });
    tokio::spawn(listen(control.clone()));
    println!("ready");
    let ride = |number| tokio::spawn(Writer::default().ride(number, client.clone(), control.clone()));
    let tasks: Vec<_> = (0..WRITERS).map(ride).collect();
    let mut sum = Writer::default();
    for writer in tasks {
        let mut writer = writer.await?;
        writer.check(&mut client).await?;
        sum.operations += writer.operations;
        sum.tolerated += writer.tolerated;
        sum.errors.append(&mut writer.errors);
        sum.wrong.append(&mut writer.wrong);
    }
    let Writer { operations, tolerated, errors, wrong, .. } = &sum;
    let some = |list: &[String]| list[..list.len().min(3)].join("; ");
    let (errors_shown, wrong_shown) = (some(errors), some(wrong));
    println!(
        "{operations} operations, {tolerated} errors excused, {} not: [{errors_shown}], wrong: [{wrong_shown}]",
        errors.len()
    );
    Ok(errors.is_empty() && wrong.is_empty() && *operations >= 1000)
}

#[tokio::main]
async fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [library, port] = &words[..] else {
        eprintln!("usage: larder-ride redis-rs|fred PORT");
        return ExitCode::from(2);
    };
    let Ok(port) = port.parse() else {
        eprintln!("{port} is not a port");
        return ExitCode::from(2);
    };
    match run(library, port).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("larder-ride: {error}");
            ExitCode::FAILURE
        }
    }
}
