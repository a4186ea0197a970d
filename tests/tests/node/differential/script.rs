//! Generates random scripts of requests on several connections.

use crate::differential::grammar::fill;
use crate::differential::groups::{Group, Line};
use crate::differential::words::{Dictionary, Words};
use larder_base::number::parse_i64;
use larder_testing::Random;
use larder_tests::split;

/// One step of a script.
#[derive(Clone, Debug)]
pub enum ScriptStep {
    /// One connection sends requests at once, all of which are answered.
    Batch { client: usize, requests: Vec<Words> },
    /// One connection sends requests of which only the last is answered.
    Silent { client: usize, requests: Vec<Words> },
    /// Requests that may block. A blocked connection sends nothing more, and is unblocked at the end of the step.
    Waiting(Vec<(usize, Words)>),
}

impl ScriptStep {
    /// How many requests there are.
    pub fn len(&self) -> usize {
        match self {
            Self::Batch { requests, .. } | Self::Silent { requests, .. } => requests.len(),
            Self::Waiting(events) => events.len(),
        }
    }

    /// Whether requests can be left out one by one.
    pub fn is_divisible(&self) -> bool {
        !matches!(self, Self::Silent { .. }) && self.len() > 1
    }

    /// The step without one of its requests. A consumer that is created goes together with what needs it.
    pub fn without(&self, index: usize) -> Self {
        let mut step = self.clone();
        match &mut step {
            Self::Batch { requests, .. } | Self::Silent { requests, .. } => {
                let is_created = |at: usize| requests.get(at).is_some_and(is_consumer_created);
                let last = (index..).find(|at| !is_created(*at)).unwrap_or(index);
                drop(requests.drain(index..(last + 1).min(requests.len())));
            }
            Self::Waiting(events) => drop(events.remove(index)),
        }
        step
    }

    /// The requests, each with its connection.
    pub fn requests(&self) -> Vec<(usize, &Words)> {
        match self {
            Self::Batch { client, requests } | Self::Silent { client, requests } => {
                requests.iter().map(|words| (*client, words)).collect()
            }
            Self::Waiting(events) => events.iter().map(|(client, words)| (*client, words)).collect(),
        }
    }
}

/// Connections that take turns.
pub const CLIENTS: usize = 6;

/// The first `WAITERS` connections may block. The last subscribes, which in RESP2 allows little else.
const WAITERS: usize = 3;
const SUBSCRIBER: usize = CLIENTS - 1;

/// Unusual arguments for mutations.
const ODD: &[&str] = &[
    "",
    "x",
    "0",
    "-1",
    "1",
    "99999999999999999999",
    "-9223372036854775809",
    "4294967296",
    "1.5",
    "1e3",
    " 1",
    "1 ",
    "+1",
    "01",
    "nan",
    "-inf",
    "\u{4}\0",
    "\u{e9}",
    "NX",
    "xx",
    "GET",
    "keepttl",
    "EX",
    "PX",
    "DB",
    "COUNT",
    "MATCH",
    "REPLACE",
    "HELP",
    "0x10",
    "LIMIT",
    "WITHSCORES",
    "STORE",
    "(1",
];

/// Commands that are never sent with replies off. They turn replies on, change the connection's state, need a preceding
/// request, or reveal a divergence in their reply.
const NEVER_SILENT: &[&str] =
    &["QUIT", "RESET", "CLIENT", "MULTI", "EXEC", "DISCARD", "XCLAIM", "XAUTOCLAIM", "XREADGROUP", "SORT"];

/// Generates steps from the templates of some groups.
pub struct ScriptGenerator<'a> {
    dictionary: Dictionary<'a>,
    lines: Vec<Line>,
    subscribing: Vec<Line>,
    waiting: Vec<Line>,
    feeding: Vec<Line>,
    /// Which connections have begun a transaction, as far as the generator knows.
    in_transaction: [bool; CLIENTS],
}

impl<'a> ScriptGenerator<'a> {
    /// `payloads` are DUMP payloads from the reference.
    pub fn new(random: &'a mut Random, payloads: &'a [Vec<u8>], groups: &[&Group]) -> Self {
        let all = |lines: fn(&Group) -> &'static [Line]| -> Vec<Line> {
            groups.iter().flat_map(|group| lines(group)).copied().collect()
        };
        let is_subscribing = |(_, line): &Line| line.contains("SUBSCRIBE");
        let (subscribing, lines) = all(|group| group.lines).into_iter().partition(is_subscribing);
        Self {
            dictionary: Dictionary::new(random, payloads),
            lines,
            subscribing,
            waiting: all(|group| group.waiting),
            feeding: all(|group| group.feeding),
            in_transaction: [false; CLIENTS],
        }
    }

    pub fn step(&mut self) -> ScriptStep {
        if !self.waiting.is_empty() && (self.lines.is_empty() || self.random().percent(4)) {
            return self.blocking_step();
        }
        let client = if self.random().percent(4) { SUBSCRIBER } else { self.random().below(SUBSCRIBER) };
        match self.random().below(40) {
            0 if !self.in_transaction[client] => self.silent(client),
            1..4 => {
                let count = 2 + self.random().below(8);
                let requests = (0..count).map(|_| self.request(client));
                let requests: Vec<Words> =
                    requests.flat_map(|words| [consumers_of(&words), vec![words]].concat()).collect();
                // Requests after QUIT get no reply.
                let end = requests.iter().position(|words| is(words, "QUIT")).map_or(requests.len(), |quit| quit + 1);
                ScriptStep::Batch { client, requests: requests[..end].to_vec() }
            }
            _ => {
                let request = self.request(client);
                let mut requests = consumers_of(&request);
                requests.push(request);
                ScriptStep::Batch { client, requests }
            }
        }
    }

    fn random(&mut self) -> &mut Random {
        self.dictionary.random
    }

    /// Requests with replies turned off, followed by one whose reply marks their end.
    fn silent(&mut self, client: usize) -> ScriptStep {
        let silenced = loop {
            let words = self.call();
            if !NEVER_SILENT.iter().any(|name| is(&words, name)) {
                break words;
            }
        };
        let requests = if self.random().percent(50) {
            vec![split("CLIENT REPLY OFF"), silenced, split("CLIENT REPLY ON")]
        } else {
            vec![split("CLIENT REPLY SKIP"), silenced, split("PING")]
        };
        ScriptStep::Silent { client, requests }
    }

    /// Some connections block, and others send writes that may wake them.
    fn blocking_step(&mut self) -> ScriptStep {
        let mut events = Vec::new();
        let feeder = WAITERS + self.random().below(SUBSCRIBER - WAITERS);
        if self.random().percent(70) {
            events.push((feeder, split("DEL q1 q2 qz1 qz2")));
        }
        for _ in 0..1 + self.random().below(4) {
            let client = self.random().below(WAITERS);
            let line = draw(&self.waiting, self.dictionary.random);
            let words = self.fill(line);
            let words = self.maybe_mutated(words, 6);
            events.extend(consumers_of(&words).into_iter().map(|words| (client, words)));
            events.push((client, words));
        }
        for _ in 0..self.random().below(5) {
            let client = WAITERS + self.random().below(SUBSCRIBER - WAITERS);
            let line = draw(&self.feeding, self.dictionary.random);
            let calls: Vec<Words> = line.split(" ; ").map(|call| self.fill(call)).collect();
            events.extend(calls.into_iter().map(|words| (client, words)));
        }
        ScriptStep::Waiting(events)
    }

    /// A request that fits the connection's state.
    fn request(&mut self, client: usize) -> Words {
        let words = match self.random().below(100) {
            0..14 if self.in_transaction[client] => split("EXEC"),
            14 if self.in_transaction[client] => split("DISCARD"),
            0..50 if client == SUBSCRIBER && !self.subscribing.is_empty() => {
                let line = draw(&self.subscribing, self.dictionary.random);
                let words = self.fill(line);
                self.maybe_mutated(words, 4)
            }
            50..55 if client == SUBSCRIBER => split("RESET"),
            55..60 if client == SUBSCRIBER => split("HELLO 3"),
            _ => self.call(),
        };
        let ends = ["EXEC", "DISCARD", "RESET", "QUIT"].iter().any(|name| is(&words, name));
        self.in_transaction[client] = is(&words, "MULTI") || self.in_transaction[client] && !ends;
        words
    }

    fn call(&mut self) -> Words {
        let line = draw(&self.lines, self.dictionary.random);
        match line.strip_prefix('!') {
            Some(line) => self.fill(line),
            None => {
                let words = self.fill(line);
                self.maybe_mutated(words, 12)
            }
        }
    }

    fn fill(&mut self, line: &'static str) -> Words {
        let lines = &self.lines;
        // A call of another line, which is not run.
        let mut another = |random: &mut Random| loop {
            let line = draw(lines, random);
            if !line.contains("CALL") {
                return line.trim_start_matches('!');
            }
        };
        fill(line, &mut self.dictionary, &mut another)
    }

    fn maybe_mutated(&mut self, mut words: Words, chance: usize) -> Words {
        if self.random().percent(chance) {
            self.mutate(&mut words);
        }
        self.postpone_expiry(&mut words);
        // The reference lets the sum with the present time overflow, and deletes the key; in Larder it lives on.
        if is(&words, "RESTORE") && words.get(2).is_some_and(|ttl| ttl == b"9223372036854775807") {
            words[2] = b"0".into();
        }
        // The reference drops the high bits of the index, and may find an element.
        if is(&words, "LSET")
            && let Some(index) = words.get_mut(2)
            && parse_i64(index).is_some_and(|index| i32::try_from(index).is_err())
        {
            *index = i32::MAX.to_string().into();
        }
        // Whether an entry has been idle for a few milliseconds would depend on timing.
        let has_idle_min = is(&words, "XCLAIM")
            || is(&words, "XAUTOCLAIM")
            || is(&words, "XPENDING") && words.get(3..).is_some_and(|rest| is(rest, "IDLE"));
        if has_idle_min
            && let Some(idle_min) = words.get_mut(4)
            && parse_i64(idle_min).is_some_and(|millis| (1..1_000_000).contains(&millis))
        {
            *idle_min = b"0".into();
        }
        // A mutation may make this value the offset. Commands on a string of 256 MB would miss their time limit.
        if is(&words, "BITFIELD") {
            for at in 1..words.len() {
                if words[at] == b"2147483648" && matches!(words[at - 1].first(), Some(b'i' | b'u')) {
                    words[at] = b"100".into();
                }
            }
        }
        words
    }

    /// Moves near and past expiry times far into the future. Otherwise results would depend on timing. Times after
    /// the year 6429, which Larder does not keep exactly, are replaced too.
    fn postpone_expiry(&mut self, words: &mut Words) {
        let has = |token: &str| words.iter().any(|word| word.eq_ignore_ascii_case(token.as_bytes()));
        let is_restore = is(words, "RESTORE");
        let is_millis = ["PX", "PSETEX", "PEXPIRE", "HPEXPIRE"].iter().any(|name| has(name));
        // The smallest safe time, and a replacement.
        let (enough, later) = match () {
            () if has("PXAT") || has("PEXPIREAT") || has("HPEXPIREAT") || is_restore && has("ABSTTL") => {
                (3_000_000_000_000, 4_000_000_000_000)
            }
            () if has("EXAT") || has("EXPIREAT") || has("HEXPIREAT") => (3_000_000_000, 4_000_000_000),
            () if is_millis || is_restore => (900_000, 1_000_000_000),
            () if has("EX") || has("SETEX") || has("EXPIRE") || has("HEXPIRE") => (900, 1_000_000),
            () => return,
        };
        let last = if is_restore { 3 } else { words.len() };
        let is_in_seconds = enough == 900;
        let is_too_late = |number: u64| is_in_seconds && (100_000_000_000..10_000_000_000_000_000).contains(&number);
        let mut is_field_count = false;
        for word in words.iter_mut().take(last).skip(2) {
            let number: Option<u64> = str::from_utf8(word).ok().and_then(|text| text.parse().ok());
            if !is_field_count && number.is_some_and(|number| (1..enough).contains(&number) || is_too_late(number)) {
                *word = (later + self.dictionary.random.next() % 1_000_000).to_string().into();
            }
            is_field_count = word.eq_ignore_ascii_case(b"FIELDS");
        }
    }

    /// Applies one random mutation to a call.
    fn mutate(&mut self, words: &mut Words) {
        let at = self.random().below(words.len());
        let odd: Vec<u8> = self.random().pick(ODD).into();
        match self.random().below(6) {
            0 if words.len() > 1 && at > 0 => drop(words.remove(at)),
            1 => words.push(odd),
            2 => words.insert(at + 1, odd),
            3 if at > 0 => words[at] = odd,
            4 => words.insert(at, words[at].clone()),
            5 if at > 1 => words.swap(at, at - 1),
            _ => words[at].make_ascii_lowercase(),
        }
    }
}

/// Picks a template by weight.
fn draw(lines: &[Line], random: &mut Random) -> &'static str {
    let total: u32 = lines.iter().map(|(share, _)| share).sum();
    let mut left = random.below(total as usize) as u32;
    for (share, line) in lines {
        if left < *share {
            return line;
        }
        left -= share;
    }
    unreachable!("`left` is less than the sum of the shares")
}

/// Requests that create the consumers a request names. Since 7.2 that is implicit, even with nothing to read or claim.
fn consumers_of(words: &Words) -> Vec<Words> {
    let create = |key: &Vec<u8>, group: &Vec<u8>, consumer: &Vec<u8>| -> Words {
        vec![b"XGROUP".into(), b"CREATECONSUMER".into(), key.clone(), group.clone(), consumer.clone()]
    };
    match words.as_slice() {
        [_, key, group, consumer, ..] if is(words, "XCLAIM") || is(words, "XAUTOCLAIM") => {
            vec![create(key, group, consumer)]
        }
        [_, _, group, consumer, rest @ ..] if is(words, "XREADGROUP") => {
            let streams = rest.iter().position(|word| word.eq_ignore_ascii_case(b"STREAMS"));
            let keys = streams.map_or(&[][..], |at| &rest[at + 1..]);
            keys[..keys.len() / 2].iter().map(|key| create(key, group, consumer)).collect()
        }
        _ => Vec::new(),
    }
}

fn is_consumer_created(words: &Words) -> bool {
    is(words, "XGROUP") && words.get(1).is_some_and(|word| word == b"CREATECONSUMER")
}

/// Whether a request is of this command.
pub fn is(words: &[Vec<u8>], name: &str) -> bool {
    words.first().is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
}
