//! Several connections under a rule, beside a model of a server without rules.
//!
//! The model runs each write when it arrives, and the node must do the same: no write waits, passes another, or loses part of
//! its TTL. A read may return any value that its key has had from its arrival until its connection's next write, not counting
//! fills. Every reply comes within one `lease-wait`. The rules keep values whose load a deletion has outdated, as the model does.

use super::{START, SharedConnection, encode};
use larder_testing::Random;
use std::collections::VecDeque;

const KEYS: [&str; 4] = ["hot:a", "hot:b", "hot:c", "plain"];
const LOCK_MS: u64 = 1505;
const TICK_MS: u64 = 10;

const RULES: [(&str, u64); 4] = [
    ("lease on shorten-doubtful off ttl-jitter 50%", 900),
    ("lease on shorten-doubtful off lease-wait 300ms", 300),
    ("lease on shorten-doubtful off lease-blocking on ttl-jitter 50%", 900),
    ("lease on shorten-doubtful off lease-blocking on lease-mget on lease-wait 300ms", 300),
];

/// A request without a reply.
#[derive(Debug)]
struct Expected {
    line: String,
    sent_ms: u64,
    replies: Vec<String>,
    /// The key of a read, and whether it may still see changes.
    read: Option<(usize, bool)>,
}

struct Caller {
    connection: SharedConnection,
    expected: VecDeque<Expected>,
    /// The nils that it has received for each key.
    nils: [u32; KEYS.len()],
}

struct Model {
    seed: u64,
    /// Values with their expiry.
    values: [Option<(u64, Option<u64>)>; KEYS.len()],
    callers: Vec<Caller>,
    now_ms: u64,
    /// Reads that have got a value which came after them.
    served: usize,
}

impl Model {
    fn read(&self, key: usize) -> String {
        self.values[key].map_or("$-1".to_owned(), |(value, _)| value.to_string())
    }

    fn change(&mut self, key: usize, value: Option<(u64, Option<u64>)>) {
        self.values[key] = value;
        let reply = self.read(key);
        let reads = self.callers.iter_mut().flat_map(|caller| &mut caller.expected);
        reads.filter(|it| it.read == Some((key, true))).for_each(|it| it.replies.push(reply.clone()));
    }

    /// Runs a random request on the model, and returns it. `value` is unique.
    fn request(&mut self, caller: usize, value: u64, random: &mut Random) -> String {
        let key = random.below(KEYS.len());
        let (name, old) = (KEYS[key], self.values[key]);
        let (line, reply, new) = match random.below(20) {
            0..12 => (format!("GET {name}"), self.read(key), None),
            12 => (format!("MGET {name}"), self.read(key), None),
            13..16 => (format!("DEL {name}"), format!(":{}", u8::from(old.is_some())), Some(None)),
            16..18 => (format!("SET {name} {value}"), "+OK".to_owned(), Some(Some((value, None)))),
            18 => {
                let reply = if old.is_some() { "$-1" } else { "+OK" };
                let lock = (value, Some(self.now_ms + LOCK_MS));
                (format!("SET {name} {value} NX PX {LOCK_MS}"), reply.to_owned(), Some(old.or(Some(lock))))
            }
            _ => {
                let (count, expiry) = old.unwrap_or_default();
                (format!("INCR {name}"), format!(":{}", count + 1), Some(Some((count + 1, expiry))))
            }
        };
        if let Some(new) = new {
            let own = &mut self.callers[caller];
            if line.starts_with("SET hot:") && own.nils[key] > 0 {
                own.nils[key] -= 1;
            } else {
                own.expected.iter_mut().filter_map(|it| it.read.as_mut()).for_each(|(_, is_open)| *is_open = false);
            }
            self.change(key, new);
        }
        let read = new.is_none().then_some((key, true));
        let expected = Expected { line: line.clone(), sent_ms: self.now_ms, replies: vec![reply], read };
        self.callers[caller].expected.push_back(expected);
        line
    }

    fn check_replies(&mut self, caller: usize, sent: &str) {
        let caller = &mut self.callers[caller];
        for reply in sent.split_whitespace().filter(|word| *word == "$-1" || !word.starts_with(['$', '*'])) {
            let expected = caller.expected.pop_front().expect("there was a request");
            assert!(expected.replies.iter().any(|it| it == reply), "seed {}: {reply} for {expected:?}", self.seed);
            self.served += usize::from(reply != expected.replies[0]);
            if let Some((key, _)) = expected.read {
                caller.nils[key] += u32::from(reply == "$-1");
            }
        }
    }

    /// Compares the replies that are ready, their delays, and all keys.
    fn check(&mut self, wait_ms: u64) {
        for caller in 0..self.callers.len() {
            let sent = self.callers[caller].connection.sent();
            self.check_replies(caller, &sent);
            if let Some(Expected { line, sent_ms, .. }) = self.callers[caller].expected.front() {
                assert!(self.now_ms <= sent_ms + wait_ms, "seed {}: {line} waits too long", self.seed);
            }
        }
        for (name, value) in KEYS.iter().zip(self.values) {
            let observer = &mut self.callers[0].connection.other;
            let seen = observer.run(&format!("GETRANGE {name} 0 -1")) + &observer.run(&format!("PEXPIRETIME {name}"));
            let text = value.map(|(value, _)| value.to_string()).unwrap_or_default();
            let expiry = value.map_or(-2, |(_, expiry)| expiry.map_or(-1, |expiry| expiry as i64));
            assert_eq!(seen, format!("${}\r\n{text}\r\n:{expiry}\r\n", text.len()), "seed {}: {name}", self.seed);
        }
    }

    fn tick(&mut self) {
        self.now_ms += TICK_MS;
        self.callers[0].connection.other.clock.stop_at(self.now_ms);
        for key in 0..KEYS.len() {
            if self.values[key].and_then(|(_, expiry)| expiry).is_some_and(|expiry| expiry < self.now_ms) {
                self.change(key, None);
            }
        }
    }
}

#[test]
fn order_locks_and_waits_follow_the_contract() {
    for seed in larder_testing::seeds(60) {
        let mut random = Random::new(seed);
        let (rule, wait_ms) = RULES[seed as usize % RULES.len()];
        let node = SharedConnection::new(rule).other;
        let connect = |_| Caller {
            connection: SharedConnection::beside(node.connect()),
            expected: VecDeque::new(),
            nils: [0; KEYS.len()],
        };
        let callers = (0..4).map(connect).collect();
        let mut model = Model { seed, values: [None; KEYS.len()], callers, now_ms: START, served: 0 };
        for step in 1..=500 {
            let caller = random.below(model.callers.len());
            let count = [1, 1, 1, 2, 4][random.below(5)];
            let lines: Vec<_> =
                (0..count).map(|at| model.request(caller, step * 1000 + at * 100, &mut random)).collect();
            let bytes = encode(&lines.iter().map(String::as_str).collect::<Vec<_>>());
            let sent = model.callers[caller].connection.receive(&bytes);
            model.check_replies(caller, &sent);
            model.check(wait_ms);
            for _ in 0..if step % 100 == 0 { 100 } else { random.below(2) } {
                model.tick();
                model.check(wait_ms);
            }
        }
        assert!(model.served > 0, "seed {seed}: no wait has spared a load");
    }
}
