//! Compares the data of servers by a hash for each key, which covers its type, value and expiry.
//!
//! It uses only commands that all servers support, so different programs can be compared. Some data may differ
//! between a primary and its replica, and is excluded:
//!
//! * the memory layout of streams
//! * when consumers were last seen, and when entries were delivered
//! * which messages of producers a stream recognizes, which only Redis 8.6 has
//! * the number of entries that a group has read, which a primary before Redis 7.2.5 does not send to its
//!   replicas

use crate::client::TestClient;
use crate::node::Node;
use crate::render::render;
use larder_client::resp::Reply;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::thread;

/// The default number of databases.
const DATABASES: u8 = 16;

/// Keys per pipeline. The values must fit into memory, and the pipeline should hide the network latency.
const KEYS_PER_PIPELINE: usize = 256;

/// Differing keys that are shown in a failure message.
const SHOWN_KEYS_MAX: usize = 5;

/// Maximum length of a value in a failure message.
const SHOWN_CHARS_MAX: usize = 2500;

/// The number of a database, and a key.
type KeyLocation = (u8, Box<[u8]>);

/// The data of a server at one moment. Two digests are equal if the servers have the same data, in any order.
#[derive(PartialEq, Eq, Debug)]
pub struct Digest {
    // A map rather than just a sum, because SCAN may return a key twice, and to find the differing keys.
    keys: HashMap<KeyLocation, u64>,
}

impl Digest {
    /// Reads all data of a server. It must not change meanwhile, neither by writes nor by expiry.
    #[track_caller]
    pub fn of(client: &mut TestClient) -> Self {
        let mut digest = Self { keys: HashMap::new() };
        for database in 0..DATABASES {
            client.check(&format!("SELECT {database}"), "OK");
            digest.add(client, database);
        }
        client.check("SELECT 0", "OK");
        digest
    }

    /// Likewise for database 0 of a cluster, from a connection to each primary.
    #[track_caller]
    pub fn of_shards(primaries: &mut [TestClient]) -> Self {
        let mut digest = Self { keys: HashMap::new() };
        primaries.iter_mut().for_each(|client| digest.add(client, 0));
        digest
    }

    #[track_caller]
    fn add(&mut self, client: &mut TestClient, database: u8) {
        scan(client, |client, found| {
            for (key, content) in found.iter().zip(contents(client, found)) {
                if let Some(content) = content {
                    self.keys.insert((database, key.as_slice().into()), hash(&content));
                }
            }
        });
    }

    /// The number of keys in all databases.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// A checksum of all data.
    pub fn sum(&self) -> u64 {
        self.keys.iter().map(|(place, content)| hash(&(place, content))).fold(0, u64::wrapping_add)
    }

    /// The keys that are missing on one side or have different values, sorted.
    fn differing<'a>(&'a self, other: &'a Self) -> Vec<&'a KeyLocation> {
        let here = self.keys.iter().filter(|(place, content)| other.keys.get(*place) != Some(content));
        let there = other.keys.keys().filter(|place| !self.keys.contains_key(*place));
        let mut all: Vec<_> = here.map(|(place, _)| place).chain(there).collect();
        all.sort();
        all
    }
}

/// Checks that all servers have the same data as the first. They are read in parallel. Returns the number of
/// keys.
///
/// # Panics
///
/// With the first differing keys, and their values on both servers.
#[track_caller]
pub fn check_same_data(nodes: &[&Node]) -> usize {
    let mut clients: Vec<_> = nodes.iter().map(|node| node.connect()).collect();
    let digests: Vec<_> = thread::scope(|scope| {
        let readers: Vec<_> = clients.iter_mut().map(|client| scope.spawn(|| Digest::of(client))).collect();
        readers.into_iter().map(|reader| reader.join().expect("a server can be read")).collect()
    });
    let (first, others) = clients.split_first_mut().expect("there are servers to compare");
    for (at, other) in others.iter_mut().enumerate() {
        if let Some(difference) = describe_difference([first, other], [&digests[0], &digests[at + 1]]) {
            panic!("\nserver {} does not hold what server 0 holds: {difference}", at + 1);
        }
    }
    digests[0].len()
}

/// Describes the differences between two servers, if there are any.
#[track_caller]
pub fn difference(one: &mut TestClient, other: &mut TestClient) -> Option<String> {
    let digests = [Digest::of(one), Digest::of(other)];
    describe_difference([one, other], [&digests[0], &digests[1]])
}

fn describe_difference(clients: [&mut TestClient; 2], digests: [&Digest; 2]) -> Option<String> {
    let differing = digests[0].differing(digests[1]);
    if differing.is_empty() {
        return None;
    }
    let mut text = format!("{} keys here, {} there", digests[0].len(), digests[1].len());
    text += &format!(", {} differ, sums {:x} and {:x}\n", differing.len(), digests[0].sum(), digests[1].sum());
    let [one, other] = clients;
    for (database, key) in differing.into_iter().take(SHOWN_KEYS_MAX) {
        let name = key.escape_ascii();
        let (here, there) = (content_of(one, *database, key), content_of(other, *database, key));
        text += &format!("  {name} in database {database}\n    first: {here}\n    other: {there}\n");
    }
    Some(text)
}

fn content_of(client: &mut TestClient, database: u8, key: &[u8]) -> String {
    client.check(&format!("SELECT {database}"), "OK");
    let content = contents(client, &[key.to_vec()]).pop().flatten().unwrap_or_else(|| "(nothing)".to_owned());
    client.check("SELECT 0", "OK");
    match content.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}.. ({} bytes)", &content[..end], content.len()),
        None => content,
    }
}

fn hash(content: &impl Hash) -> u64 {
    // The hasher has a fixed seed, so that different runs can be compared.
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    hasher.finish()
}

/// Passes all keys of the current database to `look`, in batches.
#[track_caller]
fn scan(client: &mut TestClient, mut look: impl FnMut(&mut TestClient, &[Vec<u8>])) {
    let mut cursor = b"0".to_vec();
    loop {
        let count = KEYS_PER_PIPELINE.to_string();
        let reply = client.call_words(&[b"SCAN", &cursor[..], b"COUNT", count.as_bytes()]);
        let Some([next, Reply::Array(keys)]) = reply.as_slice() else { panic!("SCAN answers {}", render(&reply)) };
        cursor = bytes(next);
        let keys: Vec<_> = keys.iter().map(bytes).collect();
        keys.chunks(KEYS_PER_PIPELINE).for_each(|some| look(client, some));
        if cursor == b"0" {
            return;
        }
    }
}

/// The value of each key in the current database, as text. `None` for missing keys.
#[track_caller]
fn contents(client: &mut TestClient, keys: &[Vec<u8>]) -> Vec<Option<String>> {
    let requests = keys.iter().flat_map(|key| [vec![&b"TYPE"[..], key], vec![b"PEXPIRETIME", key]]);
    let facts = pipeline(client, &requests.collect::<Vec<_>>());
    let kinds: Vec<_> = facts.chunks(2).map(|pair| render(&pair[0])).collect();
    let reads = keys.iter().zip(&kinds).flat_map(|(key, kind)| reads(kind, key));
    let mut values = pipeline(client, &reads.collect::<Vec<_>>()).into_iter();
    let mut content = |(at, kind): (usize, &String)| {
        let expiry = render(&facts[at * 2 + 1]);
        let values: Vec<_> = reads_of(kind).iter().filter_map(|_| values.next()).collect();
        (kind != "none").then(|| format!("{kind}, expires {expiry}: {}", text(kind, &values)))
    };
    kinds.iter().enumerate().map(&mut content).collect()
}

#[track_caller]
fn pipeline(client: &mut TestClient, requests: &[Vec<&[u8]>]) -> Vec<Reply> {
    client.connection().pipeline(requests).unwrap_or_else(|error| panic!("a digest cannot be read: {error}"))
}

/// The commands that read a value of this type. `KEY` is a placeholder.
fn reads_of(kind: &str) -> &'static [&'static str] {
    match kind {
        "string" => &["GET KEY"],
        "list" => &["LRANGE KEY 0 -1"],
        "set" => &["SMEMBERS KEY"],
        "hash" => &["HGETALL KEY"],
        "zset" => &["ZRANGE KEY 0 -1 WITHSCORES"],
        "stream" => &["XRANGE KEY - +", "XINFO STREAM KEY FULL COUNT 0"],
        "ReJSON-RL" => &["JSON.GET KEY"],
        "none" => &[],
        other => panic!("a digest does not know the type {other}"),
    }
}

fn reads<'a>(kind: &str, key: &'a [u8]) -> impl Iterator<Item = Vec<&'a [u8]>> {
    let word = move |word: &'static str| if word == "KEY" { key } else { word.as_bytes() };
    reads_of(kind).iter().map(move |line| line.split(' ').map(word).collect())
}

/// A value as text that does not depend on the server.
fn text(kind: &str, values: &[Reply]) -> String {
    match (kind, values) {
        ("set", [members]) => sorted(members, 1),
        ("hash", [pairs]) => sorted(pairs, 2),
        ("stream", [entries, full]) => format!("{} {}", render(entries), stream(full)),
        (_, [value]) => render(value),
        _ => panic!("unexpected number of replies for a {kind}: {}", values.len()),
    }
}

/// Groups of elements whose order does not matter.
fn sorted(reply: &Reply, width: usize) -> String {
    let elements = reply.as_slice().unwrap_or_else(|| panic!("{} is not an array", render(reply)));
    let mut groups: Vec<_> = elements.chunks(width).map(|group| render(&Reply::Array(group.to_vec()))).collect();
    groups.sort();
    groups.join(" ")
}

/// The part of XINFO STREAM FULL that is the same on a replica.
fn stream(full: &Reply) -> String {
    const LEFT_OUT: [&str; 9] = [
        "radix-tree-keys",
        "radix-tree-nodes",
        "entries",
        "idmp-duration",
        "idmp-maxsize",
        "pids-tracked",
        "iids-tracked",
        "iids-added",
        "iids-duplicates",
    ];
    fields(full, &LEFT_OUT, |name, value| match name {
        "groups" => each(value, group),
        _ => render(value),
    })
}

fn group(group: &Reply) -> String {
    fields(group, &["entries-read", "lag", "nacked-count"], |name, value| match name {
        // Entry id, consumer, delivery time, delivery count.
        "pel" | "pending" => each(value, |entry| without(entry, 2)),
        "consumers" => each(value, consumer),
        _ => render(value),
    })
}

fn consumer(consumer: &Reply) -> String {
    fields(consumer, &["seen-time", "active-time"], |name, value| match name {
        // Entry id, delivery time, delivery count.
        "pel" | "pending" => each(value, |entry| without(entry, 1)),
        _ => render(value),
    })
}

/// Fields with their values, except those in `left_out`.
fn fields(pairs: &Reply, left_out: &[&str], value_text: impl Fn(&str, &Reply) -> String) -> String {
    let pairs = pairs.as_slice().unwrap_or_else(|| panic!("{} has no fields", render(pairs)));
    let texts = pairs.chunks(2).map(|pair| (render(&pair[0]), &pair[1]));
    let kept = texts.filter(|(name, _)| !left_out.contains(&&**name));
    let texts: Vec<_> = kept.map(|(name, value)| format!("{name}={}", value_text(&name, value))).collect();
    format!("{{{}}}", texts.join(" "))
}

/// Elements whose order does not matter.
fn each(reply: &Reply, element: impl Fn(&Reply) -> String) -> String {
    let mut texts: Vec<_> = reply.as_slice().unwrap_or_default().iter().map(element).collect();
    texts.sort();
    format!("[{}]", texts.join(", "))
}

fn without(entry: &Reply, index: usize) -> String {
    let mut parts = entry.as_slice().unwrap_or_default().to_vec();
    if index < parts.len() {
        parts.remove(index);
    }
    render(&Reply::Array(parts))
}

fn bytes(reply: &Reply) -> Vec<u8> {
    reply.as_bytes().unwrap_or_else(|| panic!("{} is not a string", render(reply))).to_vec()
}
