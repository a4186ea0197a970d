//! Tests of HyperLogLog. The expected replies and the bytes of the counters come from redis-server.

use larder_pipeline::testing::TestClient;

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
const NOT_A_COUNTER: &str = "-WRONGTYPE Key is not a valid HyperLogLog string value.";
const CORRUPT: &str = "-INVALIDOBJ Corrupted HLL object detected";

#[test]
fn elements_are_counted() {
    let mut client = TestClient::new();
    client.check("PFADD h", ":1");
    client.check("EXISTS h", ":1");
    client.check("PFCOUNT h", ":0");
    client.check("PFADD h", ":0");
    client.check("PFADD h a b c", ":1");
    client.check("PFADD h a", ":0");
    client.check("PFCOUNT h", ":3");
    client.check("PFCOUNT none", ":0");
    client.check("PFCOUNT h none", ":3");
    client.check("PFADD i c d e", ":1");
    client.check("PFCOUNT h i", ":5");
    client.check("TYPE h", "+string");
    client.check("OBJECT ENCODING h", "$3 raw");
}

#[test]
fn counters_have_the_bytes_of_redis() {
    let mut client = TestClient::new();
    client.check("PFADD h a b c", ":1");
    let counter = |cache: &[u8]| {
        let runs = b"`\xf3\x80P\xb1\x84K\xfb\x80BZ\r\n";
        [b"$27\r\nHYLL\x01\0\0\0", cache, runs].concat()
    };
    assert_eq!(client.call(&[b"GET", b"h"]), counter(b"\0\0\0\0\0\0\0\x80"));
    client.check("PFCOUNT h", ":3");
    assert_eq!(client.call(&[b"GET", b"h"]), counter(b"\x03\0\0\0\0\0\0\0"));
    client.check("PFDEBUG DECODE h", "$44 Z:8436 v:1,1 Z:4274 v:2,1 Z:3068 v:1,1 Z:603");
    client.check("PFMERGE new", "+OK");
    client.check("PFCOUNT new", ":0");
    assert_eq!(client.call(&[b"GET", b"new"]), b"$18\r\nHYLL\x01\0\0\0\0\0\0\0\0\0\0\0\x7f\xff\r\n");
}

#[test]
fn a_large_counter_becomes_dense_and_is_updated_in_place() {
    let mut client = TestClient::new().stopped();
    for n in 0..5_000 {
        client.run(&format!("PFADD h element:{n}"));
    }
    client.check("PFDEBUG ENCODING h", "+dense");
    client.check("STRLEN h", ":12304");
    let reply = client.run("PFCOUNT h");
    let estimate: f64 = reply.trim().trim_start_matches(':').parse().unwrap();
    assert!((estimate - 5_000.0).abs() < 200.0, "{estimate}");
    client.check("EXPIRE h 100", ":1");
    for n in 0..5_000 {
        client.check(&format!("PFADD h element:{n}"), ":0");
    }
    assert!((5_000..5_100).any(|n| client.run(&format!("PFADD h element:{n}")) == ":1\r\n"));
    client.check("TTL h", ":100");
    // A copy that SET stored consists of several pieces.
    let copy = client.call(&[b"GET", b"h"]);
    let start = copy.iter().position(|&byte| byte == b'\n').unwrap() + 1;
    client.call(&[b"SET", b"copy", &copy[start..copy.len() - 2]]);
    assert_eq!(client.run("PFCOUNT h"), client.run("PFCOUNT copy"));
    assert!((6_000..6_100).any(|n| client.run(&format!("PFADD copy element:{n}")) == ":1\r\n"));
    assert_ne!(client.run("PFCOUNT h"), client.run("PFCOUNT copy"));
    client.check("PFMERGE h copy", "+OK");
    assert_eq!(client.run("PFCOUNT h"), client.run("PFCOUNT copy"));
    client.check("TTL h", ":100");
}

#[test]
fn the_maximum_size_of_sparse_counters_is_a_setting() {
    let mut client = TestClient::new();
    client.check("CONFIG SET hll-sparse-max-bytes 30", "+OK");
    client.check("PFADD h 1 2 3 4 5 6 7 8 9", ":1");
    client.check("PFDEBUG ENCODING h", "+dense");
    client.check("PFCOUNT h", ":9");
    client.check("CONFIG SET hll-sparse-max-bytes 3000", "+OK");
    client.check("PFADD i 1 2 3 4 5 6 7 8 9", ":1");
    client.check("PFDEBUG ENCODING i", "+sparse");
    client.check("PFCOUNT i h", ":9");
    client.check("PFMERGE i h", "+OK");
    client.check("PFDEBUG ENCODING i", "+dense");
}

#[test]
fn counters_are_merged() {
    let mut client = TestClient::new().stopped();
    client.check("PFADD h a b c", ":1");
    client.check("PFADD i c d e", ":1");
    client.check("PFMERGE j h i none", "+OK");
    client.check("PFCOUNT j", ":5");
    client.check("PFMERGE j", "+OK");
    client.check("PFMERGE h h h", "+OK");
    client.check("PFCOUNT h", ":3");
    client.check("EXPIRE j 100", ":1");
    client.check("PFADD h z", ":1");
    client.check("PFMERGE j h", "+OK");
    client.check("PFCOUNT j", ":6");
    client.check("TTL j", ":100");
}

#[test]
fn other_values_are_rejected_and_unchanged() {
    let mut client = TestClient::new();
    client.check("PFADD h a", ":1");
    client.check("SET s notahll", "+OK");
    client.check("SET n 12", "+OK");
    client.check("HSET l f v", ":1");
    for (key, error) in [("s", NOT_A_COUNTER), ("n", NOT_A_COUNTER), ("l", WRONG_TYPE)] {
        for line in ["PFADD KEY", "PFADD KEY a", "PFCOUNT KEY", "PFCOUNT h KEY", "PFMERGE h KEY", "PFMERGE KEY h"] {
            client.check(&line.replace("KEY", key), error);
        }
        for name in ["ENCODING", "DECODE", "GETREG", "TODENSE", "FOO"] {
            client.check(&format!("PFDEBUG {name} {key}"), error);
        }
    }
    client.check("PFCOUNT s l", NOT_A_COUNTER);
    client.check("PFCOUNT l s", WRONG_TYPE);
    client.check("GET s", "$7 notahll");
    client.check("PFCOUNT h", ":1");
}

#[test]
fn corrupt_counters_are_rejected() {
    let mut client = TestClient::new();
    client.check("PFADD h a", ":1");
    client.call(&[b"SET", b"c", b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80"]);
    for line in
        ["PFADD c a", "PFCOUNT c", "PFCOUNT c h", "PFMERGE h c", "PFMERGE c h", "PFDEBUG GETREG c", "PFDEBUG TODENSE c"]
    {
        client.check(line, CORRUPT);
    }
    client.check("PFDEBUG ENCODING c", "+sparse");
    client.check("PFDEBUG DECODE c", "$0");
    client.check("SETRANGE c 4 \"\\x02\"", ":16");
    client.check("PFADD c a", NOT_A_COUNTER);
    client.check("PFCOUNT h", ":1");
    client.call(&[b"SET", b"half-a-run", b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x7f\xffx"]);
    client.check("PFCOUNT half-a-run", CORRUPT);
    client.check("PFCOUNT half-a-run h", CORRUPT);
}

#[test]
fn pfdebug_inspects_counters() {
    let mut client = TestClient::new();
    client.check("PFADD h a b c", ":1");
    client.check("pfdebug encoding h", "+sparse");
    client.check("PFDEBUG TODENSE h", ":1");
    client.check("PFDEBUG TODENSE h", ":0");
    client.check("PFDEBUG ENCODING h", "+dense");
    client.check("PFDEBUG DECODE h", "-ERR HLL encoding is not sparse");
    client.check("PFCOUNT h", ":3");
    client.check("PFADD i a b c", ":1");
    let registers = client.run("PFDEBUG GETREG i");
    assert_eq!(registers, client.run("PFDEBUG GETREG h"));
    assert!(registers.starts_with("*16384\r\n:0\r\n"));
    assert_eq!((registers.matches(":1\r\n").count(), registers.matches(":2\r\n").count()), (2, 1));
    // Redis reads the registers of a counter only after it is dense.
    client.check("PFDEBUG ENCODING i", "+dense");
    client.check("PFDEBUG FOO h", "-ERR Unknown PFDEBUG subcommand 'FOO'");
    for name in ["FOO", "ENCODING", "GETREG"] {
        client.check(&format!("PFDEBUG {name} none"), "-ERR The specified key does not exist");
    }
    for line in ["pfdebug encoding", "pfdebug encoding h x", "pfselftest x", "pfadd", "pfcount", "pfmerge"] {
        let name = line.split(' ').next().unwrap();
        client.check(line, &format!("-ERR wrong number of arguments for '{name}' command"));
    }
}

#[test]
fn caching_an_estimate_breaks_a_watch_once() {
    let mut client = TestClient::new();
    client.check("PFADD h a", ":1");
    for (line, reply) in [
        ("PFCOUNT h", "*-1"),
        ("PFCOUNT h", "*1 +PONG"),
        ("PFADD h a", "*1 +PONG"),
        ("PFADD h b", "*-1"),
        ("PFMERGE h", "*-1"),
        ("PFCOUNT h none", "*1 +PONG"),
    ] {
        client.check("WATCH h", "+OK");
        client.run(line);
        client.check("MULTI", "+OK");
        client.check("PING", "+QUEUED");
        client.check("EXEC", reply);
    }
}

#[test]
fn commands_publish_keyspace_events() {
    let mut client = TestClient::new();
    client.check("COMMAND GETKEYSANDFLAGS PFADD k e", "*1 *2 $1 k *2 +RW +insert");
    client.check("COMMAND GETKEYSANDFLAGS PFCOUNT a b", "*2 *2 $1 a *2 +RW +access *2 $1 b *2 +RW +access");
    let keys = "*2 *2 $1 d *3 +RW +access +insert *2 $1 a *2 +RO +access";
    client.check("COMMAND GETKEYSANDFLAGS PFMERGE d a", keys);
    client.check("COMMAND GETKEYSANDFLAGS PFDEBUG DECODE k", "*1 *2 $1 k *2 +RW +access");
}
