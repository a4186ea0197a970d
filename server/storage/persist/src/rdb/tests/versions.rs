//! Files of each version that can be written. Larder reads them, and so does the redis-server of the machine, if there
//! is one.

use super::super::file::{Checksum, FileReader, RdbEvent};
use super::super::file_write::{EntryEncoder, FileChecksum, SnapshotFormat, push_captured, push_header, push_item};
use super::round_trip::{draw, limits};
use super::*;
use larder_store::header::PolicyBits;
use larder_store::snapshot::{RecordView, SnapshotEncoder};
use larder_store::{KeyLabels, Store, StoreOptions, ValueRef as Held};
use larder_testing::Random;
use larder_types::hash::ExpiryUpdate;
use larder_types::list::{List, ListEnd};
use larder_types::object::CollectionType;
use larder_types::set::Set;
use larder_types::zset::ZSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

/// A key's value and its expiry, which is far in the future so that nothing expires during the test.
struct RandomEntry {
    value: RdbValue,
    expiry: Option<u64>,
}

/// Values of all types and encodings. The key of each is its number in decimal.
fn drawn(seed: u64, count: usize) -> Vec<RandomEntry> {
    let mut random = Random::new(seed);
    let mut draw_value = |number: usize| match number % 8 {
        0 => RdbValue::String(number.to_string().into_bytes()),
        1 => RdbValue::String(b"again ".repeat(random.below(1000))),
        _ => RdbValue::Object(draw(&mut random)),
    };
    let expiry = |number: usize| number.is_multiple_of(3).then_some(9_000_000_000_000 + number as u64);
    (0..count).map(|number| RandomEntry { value: draw_value(number), expiry: expiry(number) }).collect()
}

/// A file of these values. Half of them are captured as under a lock, the others are written directly.
fn written(version: RdbVersion, drawn: &[RandomEntry]) -> Vec<u8> {
    let moment = Store::new(StoreOptions::default()).context(0);
    let form =
        SnapshotFormat { version, database_numbers: (0..16).collect(), compress: true, moment, write_times: true };
    let (mut out, mut entries) = (Vec::new(), EntryEncoder::new(form.clone()));
    push_header(&mut out, version, &[("redis-ver", "7.0.0".to_owned())]);
    for (number, RandomEntry { value, expiry }) in drawn.iter().enumerate() {
        let key = number.to_string();
        let value = match value {
            RdbValue::String(text) if number.is_multiple_of(8) => {
                Held::Int(str::from_utf8(text).unwrap().parse().unwrap())
            }
            RdbValue::String(text) => Held::Bytes(text),
            RdbValue::Object(object) => Held::Object(object),
        };
        let (key, expiry) = (key.as_bytes(), *expiry);
        let (date, labels, policy) = (None, KeyLabels::NONE, PolicyBits::default());
        let item = RecordView { db: 0, key, expiry, date, labels, is_negative: false, policy, value };
        match number % 2 {
            0 => entries.encode(item),
            _ => push_item(&mut out, &item, &form),
        }
    }
    push_captured(&mut out, &entries.drain(), &form);
    let mut sum = FileChecksum::default();
    sum.add(&out);
    out.extend_from_slice(&sum.end(true));
    out
}

/// The expected representation of a value that was written in a version and read again.
fn describe_in(version: RdbVersion, value: &RdbValue) -> String {
    match (value, version) {
        // Its members are unordered, and the first one determines the encodings it passes through.
        (RdbValue::Object(Object::Set(_)), RdbVersion::V10 | RdbVersion::AofBase) => {
            let text = describe(value);
            text.split_once(": ").map_or(text.clone(), |(_, members)| format!("set {members}"))
        }
        (RdbValue::Object(object @ Object::Stream(_)), RdbVersion::V10 | RdbVersion::AofBase) => {
            describe_object(&without_active_times(object))
        }
        // A hash that had expiries but has none now is loaded as one that never had any.
        _ => describe(value).replacen("hash listpackex: ", "hash listpack: ", usize::from(!has_expiring_fields(value))),
    }
}

fn has_expiring_fields(value: &RdbValue) -> bool {
    matches!(value, RdbValue::Object(Object::Hash(hash)) if hash.next_expiry().is_some())
}

/// A stream whose consumers were last active when they were last seen.
fn without_active_times(object: &Object) -> Object {
    let mut object = object.clone();
    let Object::Stream(stream) = &mut object else { return object };
    let consumers = stream.groups().flat_map(|group| {
        group.consumers().map(|consumer| (group.name().to_vec(), consumer.name().to_vec(), consumer.seen_ms()))
    });
    for (group, name, seen_ms) in consumers.collect::<Vec<_>>() {
        let mut group = stream.group_mut(&group).expect("it was just seen");
        let (consumer, _) = group.find_or_add_consumer(&name, seen_ms);
        group.set_times(consumer, seen_ms, Some(seen_ms));
    }
    object
}

#[test]
fn values_of_all_types_round_trip_through_a_file_of_each_version() {
    for version in [RdbVersion::V10, RdbVersion::AofBase, RdbVersion::V11, RdbVersion::Valkey] {
        for seed in 0..40 {
            let drawn = drawn(seed, 40);
            let file = written(version, &drawn);
            assert_eq!(&file[..9], version.magic().as_bytes());
            let mut reader = FileReader::new(limits());
            reader.feed(&file);
            let mut seen = 0;
            loop {
                match reader.next().expect("the file is valid") {
                    RdbEvent::Entry(entry) => {
                        let number: usize = str::from_utf8(&entry.key).unwrap().parse().unwrap();
                        let RandomEntry { value, expiry } = &drawn[number];
                        let (read, expected) = (describe_in(version, &entry.value), describe_in(version, value));
                        assert_eq!(read, expected, "seed {seed}, {number}, {version:?}");
                        assert_eq!(entry.expiry_ms, *expiry);
                        assert!(version.number() != 10 || !is_newer_than_10(entry.kind), "{}", entry.kind);
                        assert!(version != RdbVersion::Valkey || entry.kind <= value_type::HASH_2, "{}", entry.kind);
                        seen += 1;
                    }
                    RdbEvent::End(checksum) => break assert_eq!(checksum, Checksum::Valid),
                    RdbEvent::NeedMore => panic!("the file is complete, but the parser needs more bytes: seed {seed}"),
                    _ => {}
                }
            }
            assert_eq!(seen, drawn.iter().filter(|drawn| is_written(version, drawn)).count());
            let has_filters = matches!(version, RdbVersion::V11 | RdbVersion::AofBase);
            assert_eq!(seen == drawn.len(), has_filters || !drawn.iter().any(is_filter));
        }
    }
}

/// Whether a file of this version contains the value.
fn is_written(version: RdbVersion, drawn: &RandomEntry) -> bool {
    !matches!(&drawn.value, RdbValue::Object(object) if !version.supports(object))
}

fn is_filter(drawn: &RandomEntry) -> bool {
    matches!(drawn.value, RdbValue::Object(Object::Bloom(_)))
}

/// Types that Redis 7.0 does not support. The types for field expiries are written anyway, since there are no
/// alternatives.
fn is_newer_than_10(kind: u8) -> bool {
    kind > value_type::STREAM_LISTPACKS_2 && !matches!(kind, value_type::HASH_METADATA | value_type::HASH_LISTPACK_EX)
}

#[test]
fn redis_7_0_loads_a_file_in_version_10() {
    let Some(program) = redis_server() else {
        assert!(env::var_os("CI").is_none(), "redis-server is missing: `.ci/run packages` installs it");
        return eprintln!("skipped: there is no redis-server to load it; run `apt-get install redis-server`");
    };
    let mut drawn = drawn(7, 800);
    drawn.extend(large().map(|object| RandomEntry { value: RdbValue::Object(object), expiry: None }));
    drawn.iter_mut().filter(|drawn| has_expiring_fields(&drawn.value)).for_each(|drawn| {
        drawn.value = RdbValue::String(b"no Redis of this version reads what was here".to_vec());
    });
    let mut server = RedisServer::start(&program, &written(RdbVersion::V10, &drawn));
    let mut redis = server.connected();
    let written = drawn.iter().enumerate().filter(|(_, drawn)| is_written(RdbVersion::V10, drawn));
    assert!(written.clone().count() < drawn.len(), "there are filters, which it would refuse");
    assert_eq!(redis.request("DBSIZE"), written.clone().count().to_string().into_bytes());
    for (number, RandomEntry { value, expiry }) in written {
        let loaded = restore(&redis.request(&format!("DUMP {number}")), &limits());
        let expected = describe_in(RdbVersion::V10, value);
        assert_eq!(loaded.map(|loaded| describe_in(RdbVersion::V10, &loaded)), Ok(expected), "{number}");
        let time = expiry.map_or("-1".to_owned(), |expiry| expiry.to_string());
        assert_eq!(redis.request(&format!("PEXPIRETIME {number}")), time.as_bytes(), "{number}");
    }
}

/// Collections that exceed all compact encodings of Redis, including a list with an element that needs its own chunk.
fn large() -> [Object; 4] {
    let (mut hash, mut list, mut set, mut zset) = (Hash::new(), List::new(), Set::new(), ZSet::new());
    for number in 0..2000 {
        let text = format!("text {number}");
        hash.set(text.as_bytes(), b"value", ExpiryUpdate::Clear, &limits().hash);
        list.push(ListEnd::Tail, [text.as_bytes()].into_iter(), &limits().list);
        set.add(text.as_bytes(), &limits().set);
        zset.insert(text.as_bytes(), f64::from(number) / 7.0, &limits().zset);
    }
    list.push(ListEnd::Tail, [&[b'x'; 20_000][..]].into_iter(), &limits().list);
    [hash.into_object(), list.into_object(), set.into_object(), zset.into_object()]
}

fn redis_server() -> Option<PathBuf> {
    let folders = env::var_os("PATH")?;
    env::split_paths(&folders).map(|folder| folder.join("redis-server")).find(|path| path.is_file())
}

/// A redis-server that loads a file. It is stopped, and its folder deleted, when this is dropped.
struct RedisServer {
    child: Child,
    folder: PathBuf,
}

impl RedisServer {
    fn start(program: &Path, file: &[u8]) -> RedisServer {
        let folder = env::temp_dir().join(format!("larder-versions-{}", std::process::id()));
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("dump.rdb"), file).unwrap();
        let mut command = Command::new(program);
        command.args(["--port", "0", "--unixsocket", "socket", "--save", "", "--logfile", "log"]);
        let child = command.current_dir(&folder).stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap();
        RedisServer { child, folder }
    }

    /// Waits until the server has loaded the file.
    fn connected(&mut self) -> RedisClient {
        let started = Instant::now();
        loop {
            if let Ok(socket) = UnixStream::connect(self.folder.join("socket")) {
                let mut client = RedisClient(BufReader::new(socket));
                if client.request("PING") == b"PONG" {
                    return client;
                }
            }
            let log = || fs::read_to_string(self.folder.join("log")).unwrap_or_default();
            assert!(self.child.try_wait().unwrap().is_none(), "redis-server has ended:\n{}", log());
            assert!(started.elapsed() < Duration::from_secs(60), "redis-server does not answer:\n{}", log());
            thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = fs::remove_dir_all(&self.folder);
    }
}

struct RedisClient(BufReader<UnixStream>);

impl RedisClient {
    /// Sends a command and returns the reply: the text of a line, or the body of a bulk string.
    fn request(&mut self, command: &str) -> Vec<u8> {
        self.0.get_mut().write_all(format!("{command}\r\n").as_bytes()).unwrap();
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        let text = line.get(1..).unwrap_or_default().trim_end();
        match line.as_bytes().first() {
            Some(b'$') => {
                let mut body = vec![0; text.parse::<usize>().unwrap() + 2];
                self.0.read_exact(&mut body).unwrap();
                body.truncate(body.len() - 2);
                body
            }
            _ => text.as_bytes().to_vec(),
        }
    }
}
