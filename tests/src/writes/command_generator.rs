//! Turns templates into commands with random arguments.

use super::command_templates::{KINDS, LINES, RARE};
use larder_client::resp::Reply;
use larder_testing::Random;
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

pub(super) type CommandWords = Vec<Vec<u8>>;

/// How many of a thousand templates are destructive ones.
const RARE_PER_THOUSAND: usize = 2;

/// Percentage of batches that are transactions.
const TRANSACTIONS_PER_CENT: usize = 4;

/// Keys of each type that get most commands, so that commands affect each other.
const BUSY_KEYS: usize = 30;

/// Stream entries that a writer remembers, in order to acknowledge, claim and delete them later.
const STREAM_ENTRIES_MAX: usize = 200;

/// The databases in use. The spare ones are swapped and flushed, and have few keys. So the keys of the others
/// get old.
const DATABASES: &[&str] = &["0", "0", "0", "1", "2", "9", "10", "11"];
const SPARE: &[&str] = &["9", "10", "11"];

/// Generates the commands of one connection.
pub(super) struct CommandGenerator {
    pub(super) random: Random,
    /// The number of initial keys of each type.
    keys: usize,
    /// Payloads from DUMP.
    payloads: Vec<Vec<u8>>,
    /// Streams and ids of entries that were added to them.
    stream_entries: Vec<(Vec<u8>, Vec<u8>)>,
    /// The entry id that belongs to the last chosen stream.
    id: Vec<u8>,
    /// The value of `$this`.
    this: Vec<u8>,
    uniques: u64,
    /// The last random value of each placeholder.
    drawn: BTreeMap<&'static str, Vec<u8>>,
    choices: Vec<&'static str>,
}

impl CommandGenerator {
    pub(super) fn new(seed: u64, keys: usize, payloads: &[Vec<u8>]) -> Self {
        let choices = LINES.iter().flat_map(|&(weight, line)| std::iter::repeat_n(line, weight)).collect();
        Self {
            random: Random::new(seed),
            keys: keys.max(1),
            payloads: payloads.to_vec(),
            stream_entries: Vec::new(),
            id: b"1-1".to_vec(),
            this: Vec::new(),
            uniques: 0,
            drawn: BTreeMap::new(),
            choices,
        }
    }

    /// Commands that belong together. Usually it is a single one.
    pub(super) fn next_commands(&mut self) -> Vec<CommandWords> {
        if !self.random.percent(TRANSACTIONS_PER_CENT) {
            return self.line();
        }
        let mut next_commands = vec![vec![b"MULTI".to_vec()]];
        for _ in 0..self.random.below(4) {
            next_commands.extend(self.line());
        }
        next_commands.push(vec![if self.random.percent(90) { b"EXEC".to_vec() } else { b"DISCARD".to_vec() }]);
        next_commands
    }

    fn line(&mut self) -> Vec<CommandWords> {
        let line = if self.random.below(1000) < RARE_PER_THOUSAND {
            RARE[self.random.below(RARE.len())]
        } else {
            self.choices[self.random.below(self.choices.len())]
        };
        self.fill(line)
    }

    /// The command that creates a key.
    pub(super) fn begin(&mut self, kind: &str, line: &'static str, number: usize) -> CommandWords {
        self.this = format!("{kind}:{number}").into_bytes();
        self.command(line)
    }

    pub(super) fn fill(&mut self, line: &'static str) -> Vec<CommandWords> {
        line.split(" ; ").map(|command| self.command(command)).collect()
    }

    fn command(&mut self, line: &'static str) -> CommandWords {
        line.split(' ').map(|word| self.word(word)).collect()
    }

    fn word(&mut self, word: &'static str) -> Vec<u8> {
        let Some((before, name)) = word.split_once('$').filter(|(_, name)| !name.is_empty()) else {
            return word.as_bytes().to_vec();
        };
        let drawn = match name.strip_prefix("same.") {
            Some(name) => self.drawn.get(name).expect("`$same` follows the placeholder that it repeats").clone(),
            None => self.draw(name),
        };
        self.drawn.insert(name, drawn.clone());
        [before.as_bytes(), &drawn].concat()
    }

    fn draw(&mut self, name: &str) -> Vec<u8> {
        if KINDS.iter().any(|&(kind, _)| kind == name) {
            return self.key(name);
        }
        let hours = 36_000 + self.random.below(360_000) as u64;
        let text = match name {
            "this" => return self.this.clone(),
            "value" => return self.value(),
            "payload" => return self.payloads[self.random.below(self.payloads.len())].clone(),
            "known" => return self.stream_with_entry(),
            "id" => return self.id.clone(),
            "copy" => format!("copy:{}", self.random.below(BUSY_KEYS)),
            "queue" => format!("queue:{}", self.random.below(3)),
            "ranking" => format!("ranking:{}", self.random.below(3)),
            "group" => format!("group:{}", self.random.below(2)),
            "consumer" => format!("consumer:{}", self.random.below(3)),
            "field" => format!("field:{}", self.random.below(40)),
            "unique" => self.unique(),
            "small" => (self.random.below(2000) as i64 - 1000).to_string(),
            "quarter" => format!("{}", (self.random.below(4000) as f64 - 2000.0) / 4.0),
            "offset" => self.random.below(300).to_string(),
            // All of these are hours away, so that no key expires while servers are compared.
            "seconds" => hours.to_string(),
            "millis" => (hours * 1000 + 7).to_string(),
            "second" => (now() + hours).to_string(),
            "milli" => ((now() + hours) * 1000 + 9).to_string(),
            "longitude" => format!("{}", 10.0 + self.random.below(10_000) as f64 / 1000.0),
            "latitude" => format!("{}", 35.0 + self.random.below(5_000) as f64 / 1000.0),
            "database" => self.random.pick(DATABASES).to_owned(),
            "spare" => self.random.pick(SPARE).to_owned(),
            other => panic!("unknown placeholder ${other} in a template"),
        };
        text.into_bytes()
    }

    fn key(&mut self, kind: &str) -> Vec<u8> {
        let among = if self.random.percent(70) { BUSY_KEYS.min(self.keys) } else { self.keys };
        format!("{kind}:{}", self.random.below(among)).into_bytes()
    }

    fn unique(&mut self) -> String {
        self.uniques += 1;
        format!("unique:{}", self.uniques)
    }

    /// Text, a number or arbitrary bytes. Some values are long.
    fn value(&mut self) -> Vec<u8> {
        match self.random.below(100) {
            0 => vec![b'x'; 2_000 + self.random.below(8_000)],
            1..10 => (0..self.random.below(30)).map(|_| self.random.next() as u8).collect(),
            10..25 => (self.random.next() as i64 >> self.random.below(64)).to_string().into_bytes(),
            _ => format!("value {}", "again ".repeat(self.random.below(8))).into_bytes(),
        }
    }

    fn stream_with_entry(&mut self) -> Vec<u8> {
        if self.stream_entries.is_empty() {
            self.id = b"1-1".to_vec();
            return self.key("stream");
        }
        let (stream, id) = self.stream_entries[self.random.below(self.stream_entries.len())].clone();
        self.id = id;
        stream
    }

    /// Remembers the ids of new stream entries.
    pub(super) fn remember(&mut self, words: &CommandWords, reply: &Reply) {
        match (&*words[0], reply) {
            (b"XADD", Reply::Bulk(id)) => {
                if self.stream_entries.len() == STREAM_ENTRIES_MAX {
                    let oldest = self.random.below(STREAM_ENTRIES_MAX);
                    self.stream_entries.swap_remove(oldest);
                }
                self.stream_entries.push((words[1].clone(), id.to_vec()));
            }
            // The new database has other streams.
            (b"SELECT", _) => self.stream_entries.clear(),
            _ => {}
        }
    }
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}
