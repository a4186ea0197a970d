//! RDB files of Redis 7.0, Redis 8.8 and Valkey: they move data in and out, and `larder rdb` describes them.
//!
//! Files in `tests/files` stand in for servers that are not installed. `UPDATE_FILES=1` writes them again, with the servers that
//! are. Tests that need the server itself are then ignored.

use larder_tests::chain::ServerKind;
use larder_tests::digest::check_same_data;
use larder_tests::{Launch, Node, ProgramOutput, programs, render};
use std::path::Path;
use std::process::Stdio;
use std::{env, fs};

/// How many elements make collections outgrow their compact encodings.
const MANY: usize = 2000;

/// Runs `larder rdb VERB` on a `dump.rdb` with these bytes.
fn run_rdb(verb: &str, file: &[u8]) -> ProgramOutput {
    Launch::new().file("dump.rdb", file).args(&format!("rdb {verb} dump.rdb")).run()
}

#[track_caller]
fn printed(verb: &str, file: &[u8]) -> String {
    let ended = run_rdb(verb, file);
    assert!(ended.status.success() && ended.stderr.is_empty(), "{ended:?}");
    ended.stdout
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

/// Fills a key with `MANY` elements. `word` returns the arguments for each.
fn fill(server: &mut Node, command: &str, key: &str, word: impl Fn(usize) -> Vec<String>) {
    let words = [command.to_owned(), key.to_owned()].into_iter().chain((0..MANY).flat_map(word));
    server.call_words(&words.collect::<Vec<_>>());
}

/// Values of all types, each in its compact and its large encoding; 15 keys in two databases, of which three expire.
fn fill_all(server: &mut Node) {
    server.check("SET greeting hello", "OK");
    server.check("SET number 12345 EX 100", "OK");
    server.call_words(&["SET", "long", &"again and again ".repeat(1000)]);
    server.call_words(&["SET", "gone", "soon", "PX", "1"]);
    server.check("RPUSH list:small a b 12 ''", "4");
    fill(server, "RPUSH", "list:large", |at| vec![format!("element {at}")]);
    server.call_words(&["RPUSH", "list:large", &"x".repeat(20_000)]);
    server.check("SADD set:ints 1 2 300000", "3");
    server.check("SADD set:small a b c", "3");
    fill(server, "SADD", "set:large", |at| vec![format!("member {at}")]);
    server.check("ZADD zset:small 1.5 a -inf b", "2");
    fill(server, "ZADD", "zset:large", |at| vec![format!("{at}.25"), format!("member {at}")]);
    server.check("HSET hash:small name larder n 7", "2");
    fill(server, "HSET", "hash:large", |at| vec![format!("field {at}"), "value".repeat(at % 20)]);
    server.check("EXPIRE hash:large 100", "1");
    for at in 1..=300 {
        server.check(&format!("XADD stream {at}-1 field value n {at}"), &format!("{at}-1"));
    }
    server.check("XDEL stream 7-1", "1");
    server.check("XGROUP CREATE stream group 0", "OK");
    server.call("XREADGROUP GROUP group consumer COUNT 10 STREAMS stream >");
    let library = "#!lua name=lib\nredis.register_function('f', function() return 1 end)";
    server.call_words(&["FUNCTION", "LOAD", library]);
    server.check("SELECT 9", "OK");
    server.check("SET elsewhere 1", "OK");
    server.check("SELECT 0", "OK");
}

/// Runs SAVE and returns the file.
fn saved(server: &mut Node) -> Vec<u8> {
    server.check("SAVE", "OK");
    fs::read(server.folder().join("dump.rdb")).expect("the server has saved")
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_redis_snapshot_is_valid_and_counted() {
    let mut server = Node::reference(&[("--maxmemory-policy", "allkeys-lfu")]);
    server.check("DEBUG SET-ACTIVE-EXPIRE 0", "OK");
    fill_all(&mut server);
    for (compression, policy) in [("yes", "allkeys-lfu"), ("no", "allkeys-lru")] {
        server.check(&format!("CONFIG SET rdbcompression {compression} maxmemory-policy {policy}"), "OK");
        let file = saved(&mut server);
        let version = server.redis_version();
        let text = printed("check", &file);
        has(&text, &["a valid RDB file", &format!("Redis {version}"), "15, 3 expire, 1 of them", "checksum    valid"]);
        has(&text, &["db0: 14, 3 expire", "db9: 1\n", "function libraries: 1\n", "UTC"]);
        let json = printed("check --json", &file);
        has(&json, &[r#""sound":true"#, r#"{"database":9,"keys":1,"expiring":0,"expired":0}"#, r#""libraries":1"#]);
        has(&json, &[r#""keys":15,"expiring":3,"expired":1}"#, &format!(r#""bytes":{},"#, file.len())]);

        let json = printed("stats --json", &file);
        has(&json, &[r#""keys":15,"#, r#""type":"stream","encoding":"listpacks","keys":1,"#, r#""elements":299"#]);
        has(&json, &[r#""key":"list:large","key_bytes":10,"database":0,"type":"list","#, r#""elements":2001}"#]);
        has(&json, &[r#""pattern":"hash:*","keys":2,"#, r#"{"left":"has expired","keys":1,"#]);
        let text = printed("stats", &file);
        has(&text, &["15 keys", "By type", "zset", "The largest keys", "\"hash:large\"", "By time to live"]);
    }
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn a_valkey_snapshot_is_valid_and_loads() {
    let mut server = Node::valkey(&[]);
    server.check("DEBUG SET-ACTIVE-EXPIRE 0", "OK");
    fill_all(&mut server);
    server.check("HPEXPIREAT hash:small 9000000000000 FIELDS 1 n", "[1]");
    server.check("HSET hash:soon a 1 b 2", "2");
    server.check("HPEXPIRE hash:soon 100000 FIELDS 2 a b", "[1, 1]");
    for at in [1, 7, 1999] {
        server.check(&format!("HPEXPIREAT hash:large {} FIELDS 1 'field {at}'", 9_000_000_000_000_u64 + at), "[1]");
    }
    for compression in ["yes", "no"] {
        server.check(&format!("CONFIG SET rdbcompression {compression}"), "OK");
        let file = saved(&mut server);
        let version = server.info("valkey_version").expect("INFO reports the version");
        let text = printed("check", &file);
        has(&text, &["a valid RDB file", "80 of Valkey", &format!("Valkey {version}"), "16, 3 expire, 1 of them"]);
        has(&text, &["db9: 1\n", "function libraries: 1\n", "checksum    valid"]);
        let json = printed("stats --json", &file);
        has(&json, &[r#""type":"hash","encoding":"fields that expire","keys":3,"#, r#""elements":299"#]);
    }
    let folder = server.folder().to_str().expect("temporary folders have plain names").to_owned();
    let mut larder = Node::start_with(&[("--dir", &folder)]);
    // Valkey deletes the expired key on access.
    assert_eq!(check_same_data(&[&server, &larder]), 15);
    larder.check("GET gone", "nil");
    for line in [
        "HPEXPIRETIME hash:small FIELDS 2 n name",
        "HPEXPIRETIME hash:soon FIELDS 2 a b",
        "HPEXPIRETIME hash:large FIELDS 4 'field 1' 'field 2' 'field 7' 'field 1999'",
    ] {
        let expected = server.text(line);
        larder.check(line, &expected);
    }
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_file_that_was_damaged_or_cut_short_is_refused() {
    let mut server = Node::reference(&[]);
    fill_all(&mut server);
    let file = saved(&mut server);
    let middle = file.len() / 2;
    let mut damaged = file.clone();
    let hello = file.windows(5).position(|bytes| bytes == b"hello").expect("short strings are not compressed");
    damaged[hello] ^= 0x10;
    for (bytes, message) in [(&damaged[..], "the checksum is"), (&file[..middle], "the file ends at byte")] {
        for verb in ["check", "stats"] {
            let ended = run_rdb(verb, bytes);
            assert_eq!((ended.status.code(), ended.stdout.as_str()), (Some(1), ""), "{ended:?}");
            has(&ended.stderr, &["dump.rdb: ", "byte ", message]);
        }
    }
}

#[test]
fn missing_empty_and_foreign_files_get_distinct_errors() {
    let refused = |args: &str| {
        let ended = Launch::new().file("empty.rdb", "").file("node.toml", "[network]\n").args(args).run();
        assert_eq!((ended.status.code(), ended.stdout.as_str()), (Some(1), ""), "{ended:?}");
        ended.stderr
    };
    has(&refused("rdb check missing.rdb"), &["missing.rdb: there is no such file"]);
    has(&refused("rdb stats empty.rdb"), &["empty.rdb: the file is empty"]);
    has(&refused("rdb check node.toml"), &["node.toml: this is not an RDB file"]);
    has(&refused("rdb check ."), &[".: this is a directory"]);
    has(&refused("rdb check"), &["<FILE>"]);
    has(&refused("rdb check --jsno empty.rdb"), &["--jsno: there is no such setting"]);
}

/// Something of every type and encoding, with fixed IDs and times. All servers have these commands.
const SAMPLE: &[&str] = &[
    "SET string value",
    "SET number 12345 PXAT 9000000000000",
    "SETRANGE long 1000 x",
    "RPUSH list a b 12 ''",
    "SADD set:ints 1 2 300000",
    "SADD set:words a b 3",
    "ZADD zset 1.5 a -inf b 3 c",
    "HSET hash name larder n 7",
    "PEXPIREAT hash 9000000000001",
    "PFADD counter a b c",
    "XADD stream 1-1 f v",
    "XADD stream 2-1 f v g w",
    "XADD stream 3-1 f v",
    "XDEL stream 2-1",
    "XGROUP CREATE stream group 0",
    "XREADGROUP GROUP group alice COUNT 1 STREAMS stream >",
    "XGROUP CREATECONSUMER stream group bob",
    "XGROUP CREATE stream idle $",
    "XADD trimmed 5-5 f v",
    "XTRIM trimmed MAXLEN 0",
];

/// What Redis 8.8 has beyond that. The last three lines have no counterpart in Larder.
const SAMPLE_OF_REDIS_8: &[&str] = &[
    "SET string value",
    "HSET hash a 1 b 2",
    "HPEXPIREAT hash 9000000000000 FIELDS 1 a",
    "XADD stream 1-1 f v",
    "XADD stream 2-1 f v",
    "XGROUP CREATE stream group 0",
    "XREADGROUP GROUP group alice STREAMS stream >",
    "XNACK stream group FAIL IDS 1 2-1",
    "XADD produced IDMP producer one * f v",
    "ARSET array 5 hello 12 1.5",
    "VADD vectors VALUES 3 1 2 3 element",
];

fn run_all(server: &mut Node, lines: &[&str]) {
    for line in lines {
        let reply = server.call(line);
        assert!(!reply.is_error(), "{line}: {}", render(&reply));
    }
}

/// The file that a server saves after these commands, or the one that stands in for it.
fn file_of(kind: ServerKind, lines: &[&str], name: &str) -> Vec<u8> {
    let stand_in = Path::new(env!("CARGO_MANIFEST_DIR")).join("files").join(name);
    if !kind.is_installed() {
        return fs::read(stand_in).expect("it is checked in");
    }
    let mut server = kind.start(&[]);
    run_all(&mut server, lines);
    let file = saved(&mut server);
    if env::var_os("UPDATE_FILES").is_some() {
        fs::write(stand_in, &file).expect("the folder is there");
    }
    file
}

/// A node that starts with this file.
fn started_with(file: &[u8]) -> Node {
    let launch = Launch::new().file("dump.rdb", file);
    let port = launch.port();
    launch.args(&format!("--port {port} --dir .")).node()
}

#[test]
fn files_of_all_servers_are_loaded() {
    let Some(mut expected) = Node::larder() else { return };
    run_all(&mut expected, SAMPLE);
    for (kind, name) in [
        (ServerKind::Redis, "redis-7.0.rdb"),
        (ServerKind::Redis8, "redis-8.8.rdb"),
        (ServerKind::Valkey, "valkey-9.1.rdb"),
    ] {
        let larder = started_with(&file_of(kind, SAMPLE, name));
        assert_eq!(check_same_data(&[&expected, &larder]), 11, "{kind:?}");
    }
}

#[test]
#[cfg_attr(any(missing = "redis-server", missing = "redis-cli"), ignore = "needs redis-server and redis-cli")]
fn redis_loads_what_larder_has() {
    check_loads_larder_snapshot(ServerKind::Redis);
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn redis_8_loads_what_larder_has() {
    check_loads_larder_snapshot(ServerKind::Redis8);
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn valkey_loads_what_larder_has() {
    check_loads_larder_snapshot(ServerKind::Valkey);
}

fn check_loads_larder_snapshot(kind: ServerKind) {
    let Some(mut larder) = Node::larder() else { return };
    run_all(&mut larder, SAMPLE);
    let folder = larder.folder().to_str().expect("temporary folders have plain names").to_owned();
    if kind == ServerKind::Redis {
        // Redis 7.0 does not read the format of SAVE, but that of snapshots for replicas.
        let port = larder.address().port().to_string();
        let mut backup = programs::REDIS_CLI.command();
        backup.args(["-p", &port, "--rdb"]).arg(larder.folder().join("dump.rdb"));
        let status = backup.stdout(Stdio::null()).stderr(Stdio::null()).status().expect("redis-cli can be started");
        assert!(status.success(), "redis-cli has ended: {status}");
    } else {
        larder.check("SAVE", "OK");
    }
    let server = kind.start(&[("--dir", &folder)]);
    assert_eq!(check_same_data(&[&larder, &server]), 11, "{kind:?}");
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn payloads_are_exchanged_with_redis() {
    exchange_payloads(ServerKind::Redis);
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn payloads_are_exchanged_with_redis_8() {
    exchange_payloads(ServerKind::Redis8);
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn payloads_are_exchanged_with_valkey() {
    exchange_payloads(ServerKind::Valkey);
}

fn exchange_payloads(kind: ServerKind) {
    let Some(mut larder) = Node::larder() else { return };
    run_all(&mut larder, SAMPLE);
    let mut server = kind.start(&[]);
    let mut last = Node::start();
    for [from, to] in [[0, 1], [1, 2]] {
        let nodes = [&mut larder, &mut server, &mut last];
        let keys = nodes[from].call("KEYS *");
        for key in keys.as_slice().expect("KEYS returns an array") {
            let key = key.as_bytes().expect("keys are texts");
            let payload = nodes[from].call_words(&[b"DUMP", key]);
            let expiry = render(&nodes[from].call_words(&[b"PEXPIRETIME", key])).replace("-1", "0");
            let payload = payload.as_bytes().expect("DUMP returns a string");
            let restored = nodes[to].call_words(&[b"RESTORE", key, expiry.as_bytes(), payload, b"ABSTTL"]);
            assert_eq!(render(&restored), "OK", "{} to {kind:?}", key.escape_ascii());
        }
    }
    assert_eq!(check_same_data(&[&larder, &server, &last]), 11, "{kind:?}");
}

#[test]
fn unsupported_redis_8_types_do_not_affect_other_keys() {
    let file = file_of(ServerKind::Redis8, SAMPLE_OF_REDIS_8, "redis-8.8-only.rdb");
    let mut larder = started_with(&file);
    larder.check("DBSIZE", "4");
    larder.check("HPEXPIRETIME hash FIELDS 2 a b", "[9000000000000, -1]");
    larder.check("XLEN produced", "1");
    // Entries that a consumer has released wait for another one.
    larder.check_matches("XPENDING stream group - + 9", r#"[["1-1", "alice", #, 1], ["2-1", "", -1, 1]]"#);
    larder.check_matches("XAUTOCLAIM stream group bob 315360000000 0 JUSTID", r#"["0-0", ["2-1"], []]"#);
    let log = larder.log();
    has(&log, &["1 of the type array, such as \"array\"", "1 of the module type vectorset, such as \"vectors\""]);
    // The next snapshot lacks two keys, so the file with them is kept.
    larder.check("SAVE", "OK");
    let files = fs::read_dir(larder.folder()).expect("the folder is there").flatten();
    let kept = files.map(|file| file.path()).find(|path| path.to_string_lossy().contains("dump.rdb.kept-"));
    assert!(fs::read(kept.expect("it is kept")).is_ok_and(|kept| kept == file));
    has(&printed("check", &file), &["14 of Redis", "keys        4\n", "left out: 1 of the type array"]);
}

#[test]
fn a_newer_format_loads_and_its_unknown_parts_are_named() {
    let file = b"REDIS0079\x00\x01k\x01v\xff\0\0\0\0\0\0\0\0";
    let ended = Launch::new().file("dump.rdb", file).args("--dir . --rdb-version-check strict").run();
    has(&ended.stderr, &["cannot be loaded: format version 79 of Redis is unknown", "`rdb-version-check relaxed`"]);
    assert!(!ended.stderr.contains("damaged"), "{}", ended.stderr);
    let launch = Launch::new().file("dump.rdb", file);
    let port = launch.port();
    let mut larder = launch.args(&format!("--port {port} --dir .")).node();
    larder.check("GET k", "v");
    // A checksum of 0 means that there is none.
    larder.check(r#"RESTORE known 0 "\x00\x01v\x4f\x00\x00\x00\x00\x00\x00\x00\x00\x00""#, "OK");
    let unknown = r#"RESTORE unknown 0 "\x63\x01v\x4f\x00\x00\x00\x00\x00\x00\x00\x00\x00""#;
    larder.check(unknown, "ERR Bad data format: a value of the unknown type 99");
    let ended = Launch::new().file("dump.rdb", b"REDIS0079\x63\x01k\x01v\xff\0\0\0\0\0\0\0\0").args("--dir .").run();
    has(&ended.stderr, &["a value of the unknown type 99 (key \"k\")"]);
}

/// The file follows the layouts in Redis's librdb. No release that writes them was at hand.
#[test]
fn the_parts_of_redis_8_12_load_or_are_named() {
    let file = [
        &b"REDIS0017\xf1\x00\x06exempt\x01v"[..],
        b"\x21\x04bits\x0d\x22\x01\0\0\0\0\0\0\0\0\0\0\0\x3a\x30\0\0\x01\0\0\0\0\0\x02\0\x10\0\0\0\x01\0\x07\0\x64\0",
        b"\x23\x03set\0\xd8\xc3\x2c\xbb\x03\0\0\x02\x01\x01a\0\x01b\xff\0\0\0\0\0\0\0\0",
    ];
    let launch = Launch::new().file("dump.rdb", file.concat());
    let port = launch.port();
    let mut larder = launch.args(&format!("--port {port} --dir .")).node();
    larder.check("GET exempt", "v");
    larder.check("BITFIELD_RO bits GET u8 0 GET u8 96", "[65, 8]");
    larder.check("STRLEN bits", "13");
    has(&larder.log(), &["1 of the type set with expiring members, such as \"set\"", "exempt from eviction"]);
}

#[test]
fn a_file_that_valkey_has_compressed_loads_everywhere() {
    // A frame of zstd with one block, which is stored as it is.
    let plain = b"VALKEY080\x00\x01k\x01v\xff\0\0\0\0\0\0\0\0";
    let file = [&b"VCS\x01\x02\0\x01\x28\xb5\x2f\xfd\x20\x17\xb9\0\0"[..], plain].concat();
    has(&printed("check", &file), &["80 of Valkey", "keys        1\n"]);
    let launch = Launch::new().file("dump.rdb", &file);
    let port = launch.port();
    let mut larder = launch.args(&format!("--port {port} --dir .")).node();
    larder.check("GETDEL k", "v");
    let restored =
        Launch::new().file("old.rdb", &file).args(&format!("restore old.rdb --at {}", larder.address())).run();
    assert!(restored.status.success(), "{restored:?}");
    larder.check("GET k", "v");
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn elements_whose_length_redis_8_8_writes_shorter_are_read() {
    let (mut redis, mut larder) = (Node::redis_8(&[("--hash-max-listpack-value", "3000000")]), Node::start());
    for length in (16_377..=16_379).chain([2_097_146]) {
        let value = "x".repeat(length);
        for write in [&["XADD", "stream", "*", "field", &value][..], &["HSET", "hash", &length.to_string(), &value]] {
            assert!(!redis.call_words(write).is_error());
            let payload = redis.call_words(&["DUMP", write[1]]);
            let restore = [b"RESTORE", write[1].as_bytes(), b"0", payload.as_bytes().expect("a payload"), b"REPLACE"];
            assert!(!larder.call_words(&restore).is_error(), "{} with {length} bytes", write[0]);
        }
    }
    assert_eq!(check_same_data(&[&redis, &larder]), 2);
}
