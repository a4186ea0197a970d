//! Generates random writes of all kinds: initial data, and load during a test.
//!
//! Keys expire after hours at the earliest, so that servers can be compared afterwards. The file
//! `command_templates.rs` has the commands.

mod command_generator;
mod command_templates;

use crate::client::TestClient;
use crate::load::SetOnDrop;
use crate::node::Node;
use crate::render::render;
use command_generator::{CommandGenerator, CommandWords};
use larder_client::connection::Error;
use larder_client::resp::Reply;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;

/// Commands per pipeline for the initial data.
const FILL_DEPTH: usize = 500;

/// Maximum number of templates per pipeline. The number varies, so that some commands run alone.
const DEPTH_MAX: usize = 40;

/// Connections that run blocking commands.
const WAITERS: usize = 2;

/// One in this many initial keys has an expiry.
const EXPIRING: usize = 5;

/// Elements per large key.
const LARGE_ELEMENTS: usize = 2_000;

/// The configuration of a write load.
#[derive(Clone, Copy, Debug)]
pub struct WriteLoad {
    pub seed: u64,
    /// Initial keys, of all types together.
    pub keys: usize,
    /// Connections that write in parallel.
    pub writers: usize,
    /// Commands of all connections together, at most.
    pub commands: usize,
}

/// The result of a write load.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriteTally {
    /// Commands that got a reply.
    pub commands: usize,
    /// Commands that got an error, for example because the key has another type.
    pub refused: usize,
    /// Whether the server has closed a connection. That writer's remaining commands were not sent.
    pub is_broken: bool,
}

impl WriteLoad {
    /// Writes the initial keys, in three databases.
    #[track_caller]
    pub fn fill(&self, node: &Node) {
        let mut client = node.connect();
        let mut generator = CommandGenerator::new(self.seed, self.keys, &[]);
        let mut commands = Vec::new();
        for number in 0..self.keys {
            let (kind, line) = command_templates::KINDS[number % command_templates::KINDS.len()];
            let words = generator.begin(kind, line, number / command_templates::KINDS.len());
            let key = words[1].clone();
            commands.push(words);
            if number % EXPIRING == 0 {
                commands.extend(generator.fill("PEXPIRE key $millis"));
                commands.last_mut().expect("it was just pushed")[1] = key;
            }
            if commands.len() >= FILL_DEPTH {
                commands.insert(0, vec![b"SELECT".to_vec(), [&b"0"[..], b"0", b"0", b"1", b"2"][number % 5].to_vec()]);
                send(&mut client, &std::mem::take(&mut commands));
            }
        }
        send(&mut client, &commands);
        for (kind, line) in command_templates::LARGE {
            let words: Vec<_> = (0..LARGE_ELEMENTS).map(|_| generator.begin(kind, line, self.keys)).collect();
            words.chunks(FILL_DEPTH).for_each(|some| send(&mut client, some));
        }
    }

    /// Runs all commands, and returns the result.
    #[track_caller]
    pub fn run(&self, node: &Node) -> WriteTally {
        let over = AtomicBool::new(false);
        self.write(node, &over, || ()).1
    }

    /// Writes while `work` runs. The load ends soon after `work`, or earlier if all commands have run.
    #[track_caller]
    pub fn run_during<T>(&self, node: &Node, work: impl FnOnce() -> T) -> (T, WriteTally) {
        let over = AtomicBool::new(false);
        self.write(node, &over, || {
            let _end = SetOnDrop(&over);
            work()
        })
    }

    #[track_caller]
    fn write<T>(&self, node: &Node, over: &AtomicBool, work: impl FnOnce() -> T) -> (T, WriteTally) {
        let payloads = payloads(&mut node.connect());
        let left = AtomicUsize::new(self.commands);
        let writers_over = AtomicBool::new(false);
        let generator =
            |number: usize| CommandGenerator::new(self.seed ^ (number as u64 + 1) << 32, self.keys / 10, &payloads);
        let shared = WriterContext { left: &left, over, writers_over: &writers_over };
        thread::scope(|scope| {
            let writers: Vec<_> = (0..self.writers)
                .map(|number| {
                    let (mut client, mut generator) = (node.connect(), generator(number));
                    scope.spawn(move || shared.write(&mut client, &mut generator))
                })
                .collect();
            let waiters: Vec<_> = (0..WAITERS)
                .map(|number| {
                    let (mut client, mut generator) = (node.connect(), generator(self.writers + number));
                    scope.spawn(move || shared.wait(&mut client, &mut generator))
                })
                .collect();
            let end = SetOnDrop(&writers_over);
            let done = work();
            let mut tally = WriteTally { commands: 0, refused: 0, is_broken: false };
            writers.into_iter().for_each(|writer| tally.add(writer.join().expect("a writer does not panic")));
            drop(end);
            waiters.into_iter().for_each(|waiter| tally.add(waiter.join().expect("a blocking client does not fail")));
            (done, tally)
        })
    }
}

impl WriteTally {
    fn add(&mut self, other: Self) {
        self.commands += other.commands;
        self.refused += other.refused;
        self.is_broken |= other.is_broken;
    }

    /// Counts and checks the replies.
    fn count(
        &mut self,
        generator: &mut CommandGenerator,
        requests: &[CommandWords],
        replies: Result<Vec<Reply>, Error>,
    ) {
        let Ok(replies) = replies else {
            self.is_broken = true;
            return;
        };
        for (words, reply) in requests.iter().zip(&replies) {
            self.commands += 1;
            self.refused += usize::from(reply.is_error());
            check_well_formed(words, reply);
            generator.remember(words, reply);
        }
    }
}

/// State that the connections of a load share.
#[derive(Clone, Copy)]
struct WriterContext<'a> {
    /// Commands that no connection has taken yet.
    left: &'a AtomicUsize,
    /// Whether the writers have to stop.
    over: &'a AtomicBool,
    /// Whether all writers have stopped.
    writers_over: &'a AtomicBool,
}

impl WriterContext<'_> {
    fn write(self, client: &mut TestClient, generator: &mut CommandGenerator) -> WriteTally {
        let mut tally = WriteTally { commands: 0, refused: 0, is_broken: false };
        while !self.over.load(Relaxed) && !tally.is_broken {
            let depth = 1 + generator.random.below(DEPTH_MAX);
            let requests: Vec<_> = (0..depth).flat_map(|_| generator.next_commands()).collect();
            let taken = self.left.try_update(Relaxed, Relaxed, |left| left.checked_sub(requests.len()));
            if taken.is_err() {
                break;
            }
            tally.count(generator, &requests, client.connection().pipeline(&requests));
        }
        tally
    }

    fn wait(self, client: &mut TestClient, generator: &mut CommandGenerator) -> WriteTally {
        let mut tally = WriteTally { commands: 0, refused: 0, is_broken: false };
        while !self.writers_over.load(Relaxed) && !tally.is_broken {
            let line = command_templates::WAITING[generator.random.below(command_templates::WAITING.len())];
            let requests = generator.fill(line);
            tally.count(generator, &requests, client.connection().pipeline(&requests));
        }
        tally
    }
}

/// Panics on errors that are caused by a malformed command, because such a command would never write anything.
#[track_caller]
fn check_well_formed(words: &CommandWords, reply: &Reply) {
    const MALFORMED: [&str; 5] = ["ERR syntax", "ERR unknown", "ERR wrong number", "ERR DUMP", "ERR Bad data"];
    let Reply::Error(text) = reply else { return };
    let text = String::from_utf8_lossy(text);
    let is_malformed = MALFORMED.iter().any(|start| text.starts_with(start)) || text.starts_with("READONLY");
    assert!(!is_malformed, "{} is answered by {text}", render(&as_reply(words)));
}

fn as_reply(words: &CommandWords) -> Reply {
    Reply::Array(words.iter().map(|word| Reply::Bulk(word.clone().into())).collect())
}

/// Sends commands that must succeed.
#[track_caller]
fn send(client: &mut TestClient, requests: &[CommandWords]) {
    let replies =
        client.connection().pipeline(requests).unwrap_or_else(|error| panic!("keys cannot be created: {error}"));
    for (words, reply) in requests.iter().zip(&replies) {
        assert!(!reply.is_error(), "{} is answered by {}", render(&as_reply(words)), render(reply));
    }
}

/// Payloads for RESTORE, from this server's DUMP.
#[track_caller]
fn payloads(client: &mut TestClient) -> Vec<Vec<u8>> {
    const MADE: [&str; 5] =
        ["SET dumped text", "RPUSH dumped a 1 b", "SADD dumped 1 2 3", "HSET dumped a 1 b 2", "ZADD dumped 1 a 2.5 b"];
    let dump = |line: &&str| {
        client.check("DEL dumped", "0");
        client.call(line);
        let payload = client.call("DUMP dumped");
        client.check("DEL dumped", "1");
        payload.as_bytes().unwrap_or_else(|| panic!("DUMP answers {}", render(&payload))).to_vec()
    };
    MADE.iter().map(dump).collect()
}
