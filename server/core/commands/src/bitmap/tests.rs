//! Tests of bitmaps. The expected replies come from redis-server.

use larder_pipeline::testing::TestClient;

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
const NOT_INTEGER: &str = "-ERR value is not an integer or out of range";
const SYNTAX: &str = "-ERR syntax error";
const NOT_AN_OFFSET: &str = "-ERR bit offset is not an integer or out of range";
const NOT_A_BIT: &str = "-ERR bit is not an integer or out of range";
const NOT_A_KIND: &str =
    "-ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";

/// A test connection with `foobar` in `k` and a hash in `h`.
fn client() -> TestClient {
    let mut client = TestClient::new();
    client.check("SET k foobar", "+OK");
    client.check("HSET h f v", ":1");
    client
}

#[test]
fn bits_are_set_and_read() {
    let mut client = client().stopped();
    client.check("GETBIT k 0", ":0");
    client.check("GETBIT k 1", ":1");
    client.check("GETBIT k 1000", ":0");
    client.check("GETBIT none 5", ":0");
    client.check("SETBIT n 7 0", ":0");
    assert_eq!(client.call(&[b"GET", b"n"]), b"$1\r\n\0\r\n");
    client.check("SETBIT n 7 1", ":0");
    client.check("SETBIT n 7 1", ":1");
    client.check("OBJECT ENCODING n", "$3 raw");
    client.check("SETBIT n 100 1", ":0");
    client.check("STRLEN n", ":13");
    client.check("SET i 1 EX 100", "+OK");
    client.check("GETBIT i 7", ":1");
    client.check("SETBIT i 6 1", ":0");
    client.check("GET i", "$1 3");
    client.check("TTL i", ":100");
    client.check("SET i 1", "+OK");
    client.check("SETBIT i 7 1", ":1");
    client.check("OBJECT ENCODING i", "$3 raw");
}

#[test]
fn invalid_bits_and_offsets_are_rejected() {
    let mut client = client();
    for offset in ["-1", "4294967296", "x", "#1", "\"\"", "9223372036854775808"] {
        client.check(&format!("GETBIT k {offset}"), NOT_AN_OFFSET);
        client.check(&format!("GETBIT h {offset}"), NOT_AN_OFFSET);
        client.check(&format!("SETBIT k {offset} 2"), NOT_AN_OFFSET);
    }
    for bit in ["2", "-1", "x", "10", "01"] {
        client.check(&format!("SETBIT k 1 {bit}"), NOT_A_BIT);
    }
    client.check("GETBIT k 4294967295", ":0");
    client.check("SETBIT h 1 1", WRONG_TYPE);
    client.check("GETBIT h 1", WRONG_TYPE);
    client.check("GET k", "$6 foobar");
    for line in ["getbit k", "setbit k 1", "bitcount", "bitpos k", "bitop and d", "bitfield", "bitfield_ro"] {
        let name = line.split(' ').next().unwrap();
        client.check(line, &format!("-ERR wrong number of arguments for '{name}' command"));
    }
}

#[test]
fn a_bit_at_a_large_offset_extends_the_string_with_zeros() {
    let mut client = TestClient::new();
    client.check("SETBIT k 80000000 1", ":0");
    client.check("STRLEN k", ":10000001");
    client.check("BITPOS k 1", ":80000000");
    client.check("BITCOUNT k", ":1");
    client.check("GETBIT k 79999999", ":0");
    client.check("GETBIT k 80000000", ":1");
}

#[test]
fn bitcount_counts_set_bits() {
    let mut client = client();
    for (range, ones) in
        [("", 26), ("0 0", 4), ("1 1", 6), ("5 30 BIT", 17), ("-2 -1 byte", 7), ("-9223372036854775808 -1", 26)]
    {
        client.check(&format!("BITCOUNT k {range}"), &format!(":{ones}"));
    }
    client.check("SET i 49", "+OK");
    client.check("BITCOUNT i", ":7");
    client.check("SET e \"\"", "+OK");
    client.check("BITCOUNT e", ":0");
    client.check("BITCOUNT e 0 -1", ":0");
    for range in ["1", "x", "0 1 FOO", "5 30 BIT x"] {
        client.check(&format!("BITCOUNT k {range}"), SYNTAX);
    }
    for range in ["x 1", "0 y BIT", "x 1 FOO", "0 9223372036854775808"] {
        client.check(&format!("BITCOUNT k {range}"), NOT_INTEGER);
    }
    client.check("BITCOUNT k -1 -5", ":0");
    client.check("BITCOUNT k -1 -5 FOO", SYNTAX);
    client.check("BITCOUNT none 0 1", ":0");
    client.check("BITCOUNT h 0 1", WRONG_TYPE);
    // The range is checked before the key.
    for key in ["none", "h"] {
        client.check(&format!("BITCOUNT {key} 0"), SYNTAX);
        client.check(&format!("BITCOUNT {key} x y"), NOT_INTEGER);
        client.check(&format!("BITPOS {key} 0 x"), NOT_INTEGER);
        client.check(&format!("BITPOS {key} 1 0 x FOO y"), SYNTAX);
    }
}

#[test]
fn the_first_bit_is_found() {
    let mut client = client();
    for (words, position) in [
        ("1", 1),
        ("0", 0),
        ("1 2", 17),
        ("1 2 3 BIT", 2),
        ("0 5 5", 40),
        ("1 100", -1),
        ("1 -2 -3", -1),
        ("1 -8 -9", 1),
    ] {
        client.check(&format!("BITPOS k {words}"), &format!(":{position}"));
    }
    assert_eq!(client.call(&[b"SET", b"ones", b"\xff\xff"]), b"+OK\r\n");
    for (words, position) in [("0", 16), ("0 1", 16), ("0 0 -1", -1), ("0 2", -1), ("0 0 15 BIT", -1)] {
        client.check(&format!("BITPOS ones {words}"), &format!(":{position}"));
    }
    client.check("SET e \"\"", "+OK");
    for (words, position) in [("0", -1), ("1", -1), ("0 0", -1), ("0 0 -1", -1)] {
        client.check(&format!("BITPOS e {words}"), &format!(":{position}"));
    }
    for (words, position) in [("0", 0), ("1", -1), ("0 5", 0), ("1 0 5 BIT", -1)] {
        client.check(&format!("BITPOS none {words}"), &format!(":{position}"));
    }
    for words in ["1 2 3 FOO", "1 0 x FOO", "1 2 3 BIT x"] {
        client.check(&format!("BITPOS k {words}"), SYNTAX);
    }
    for words in ["x", "1 x", "1 2 x", "1 x 1 BIT"] {
        client.check(&format!("BITPOS k {words}"), NOT_INTEGER);
    }
    for key in ["k", "h", "none"] {
        client.check(&format!("BITPOS {key} 2"), "-ERR The bit argument must be 1 or 0.");
        client.check(&format!("BITPOS {key} -1 x"), "-ERR The bit argument must be 1 or 0.");
    }
    client.check("BITPOS h 1 0", WRONG_TYPE);
}

#[test]
fn strings_are_combined() {
    let mut client = client();
    client.check("SETBIT n 7 1", ":0");
    client.check("SET i 3", "+OK");
    client.check("BITOP AND d k n", ":6");
    assert_eq!(client.call(&[b"GET", b"d"]), b"$6\r\n\0\0\0\0\0\0\r\n");
    client.check("BITOP or d k i", ":6");
    client.check("GET d", "$6 woobar");
    client.check("OBJECT ENCODING d", "$3 raw");
    client.check("BITOP XOR d k i n none", ":6");
    client.check("GET d", "$6 Toobar");
    client.check("BITOP NOT d k", ":6");
    assert_eq!(client.call(&[b"GET", b"d"]), b"$6\r\n\x99\x90\x90\x9d\x9e\x8d\r\n");
    client.check("BITOP NOT d d", ":6");
    client.check("GET d", "$6 foobar");
    client.check("EXPIRE d 100", ":1");
    client.check("BITOP AND d d d", ":6");
    client.check("TTL d", ":-1");
    client.check("BITOP AND d none k", ":6");
    assert_eq!(client.call(&[b"GET", b"d"]), b"$6\r\n\0\0\0\0\0\0\r\n");
    client.check("BITOP OR h k", ":6");
    client.check("TYPE h", "+string");
}

#[test]
fn an_empty_result_deletes_the_key() {
    let mut client = client();
    client.check("SET d v", "+OK");
    client.check("BITOP AND d none1 none2", ":0");
    client.check("EXISTS d", ":0");
    client.check("SET e \"\"", "+OK");
    client.check("SET d v", "+OK");
    client.check("BITOP NOT d e", ":0");
    client.check("EXISTS d", ":0");
}

#[test]
fn a_failed_bitop_keeps_the_destination() {
    let mut client = client();
    client.check("BITOP FOO k h", SYNTAX);
    client.check("BITOP NOT k k k", "-ERR BITOP NOT must be called with a single source key.");
    client.check("BITOP AND k h", WRONG_TYPE);
    client.check("BITOP OR k k none h", WRONG_TYPE);
    client.check("GET k", "$6 foobar");
}

#[test]
fn integers_are_read_and_written() {
    let mut client = TestClient::new();
    client.check("BITFIELD b", "*0");
    client.check("BITFIELD b GET u8 0 GET i64 100", "*2 :0 :0");
    client.check("BITFIELD b OVERFLOW SAT", "*0");
    client.check("BITFIELD b GET SET i16 64 100", NOT_A_KIND);
    client.check("EXISTS b", ":0");
    client.check("BITFIELD b SET u8 0 255 GET u8 0", "*2 :0 :255");
    let line = "BITFIELD b INCRBY u8 0 10 OVERFLOW SAT INCRBY u8 0 1000 OVERFLOW FAIL INCRBY u8 0 10";
    client.check(line, "*3 :9 :255 $-1");
    client.check("SET i 49", "+OK");
    let line = "BITFIELD i SET u8 0 256 GET u8 0 OVERFLOW SAT INCRBY i8 8 1000 INCRBY u4 4 100";
    client.check(line, "*4 :52 :0 :127 :15");
    assert_eq!(client.call(&[b"GET", b"i"]), b"$2\r\n\x0f\x7f\r\n");
    client.check("BITFIELD i OVERFLOW WRAP INCRBY u8 0 300 OVERFLOW SAT", "*1 :59");
    client.check("BITFIELD i overflow sat set i8 0 -200 set i8 0 127 incrby i8 0 1", "*3 :59 :-128 :127");
    client.check("BITFIELD i GET i64 5 GET u63 1", "*2 :-1161928703861587968 :9187061764859101184");
    client.check("BITFIELD i SET u1 #3 1 GET u1 3", "*2 :1 :1");
    client.check("BITFIELD i SET i16 #4 -2", "*1 :0");
    client.check("STRLEN i", ":10");
    client.set_protocol(3);
    client.check("BITFIELD b OVERFLOW FAIL INCRBY u2 100 4", "*1 _");
    client.check("STRLEN b", ":13");
}

#[test]
fn a_rejected_overflow_still_extends_the_string() {
    let mut client = TestClient::new();
    client.check("BITFIELD b OVERFLOW FAIL SET u8 0 256", "*1 $-1");
    client.check("STRLEN b", ":1");
    client.check("BITFIELD c OVERFLOW FAIL INCRBY u2 100 4", "*1 $-1");
    client.check("STRLEN c", ":13");
}

#[test]
fn invalid_operations_are_rejected_before_any_runs() {
    let mut client = client();
    let first = "BITFIELD b SET u8 0 255";
    for rest in ["GET u8", "GET", "FOO", "SET u8 0", "SET x8 0", "OVERFLOW", "GET x8", "GET u8 0 1"] {
        client.check(&format!("{first} {rest}"), SYNTAX);
    }
    for kind in ["u64", "i65", "u0", "x8", "8", "U8", "i", "\"\""] {
        client.check(&format!("{first} GET {kind} 0"), NOT_A_KIND);
        client.check(&format!("BITFIELD h GET {kind} x"), NOT_A_KIND);
    }
    for offset in ["x", "#x", "-1", "4294967296", "#536870912"] {
        client.check(&format!("{first} SET u8 {offset} y"), NOT_AN_OFFSET);
    }
    for rest in ["SET u8 0 x", "INCRBY u8 0 x", "INCRBY i8 0 9223372036854775808"] {
        client.check(&format!("{first} {rest}"), NOT_INTEGER);
    }
    client.check(&format!("{first} OVERFLOW FOO"), "-ERR Invalid OVERFLOW type specified");
    client.check("EXISTS b", ":0");
    for line in ["BITFIELD h", "BITFIELD h GET u8 0", "BITFIELD h SET u8 0 1", "BITFIELD_RO h GET u8 0"] {
        client.check(line, WRONG_TYPE);
    }
}

#[test]
fn bitfield_ro_only_reads() {
    let mut client = client();
    client.check("BITFIELD_RO k", "*0");
    client.check("BITFIELD_RO none", "*0");
    client.check("BITFIELD_RO k GET u8 0 GET i8 #1 GET i64 40", "*3 :102 :111 :8214565720323784704");
    client.check("BITFIELD_RO k OVERFLOW SAT GET u8 0 OVERFLOW SAT", "*1 :102");
    client.check("BITFIELD_RO none GET u8 0 GET u8 0", "*2 :0 :0");
    for operation in ["SET u8 0 1", "INCRBY u8 0 1", "GET u8 0 SET u8 0 1"] {
        let refused = "-ERR BITFIELD_RO only supports the GET subcommand";
        client.check(&format!("BITFIELD_RO k {operation}"), refused);
        client.check(&format!("BITFIELD_RO h {operation}"), refused);
    }
    client.check("BITFIELD_RO k SET u8 0 x", NOT_INTEGER);
    client.check("GET k", "$6 foobar");
}

#[test]
fn values_of_several_pieces_are_read_correctly() {
    let mut client = TestClient::new();
    let bytes: Vec<u8> = (0..20_000u32).map(|at| ((at * at) >> 4) as u8).collect();
    client.call(&[b"SET", b"k", &bytes]);
    client.check("OBJECT ENCODING k", "$3 raw");
    let bit = |at: usize| bytes[at / 8] >> (7 - at % 8) & 1;
    for at in [0, 8_095, 8_096, 8_097, 16_191, 16_192, 100_000, 159_999] {
        client.check(&format!("GETBIT k {at}"), &format!(":{}", bit(at)));
        let next = (at..at + 13).fold(0, |word, at| word << 1 | u32::from(if at < 160_000 { bit(at) } else { 0 }));
        client.check(&format!("BITFIELD_RO k GET u13 {at}"), &format!("*1 :{next}"));
        client.check(&format!("BITCOUNT k 0 {at} BIT"), &format!(":{}", (0..=at).filter(|&at| bit(at) == 1).count()));
        let zero = (at..160_000).find(|&at| bit(at) == 0).map_or(-1, |at| at as i64);
        client.check(&format!("BITPOS k 0 {at} -1 BIT"), &format!(":{zero}"));
    }
    let whole: u32 = bytes.iter().map(|byte| byte.count_ones()).sum();
    client.check("BITCOUNT k", &format!(":{whole}"));
    client.check("BITOP NOT d k", ":20000");
    client.check("BITCOUNT d", &format!(":{}", 160_000 - whole));
    client.check("BITOP XOR d d k", ":20000");
    client.check("BITPOS d 0", ":160000");
    client.check("SETBIT k 8096 1", &format!(":{}", bit(8_096)));
    client.check("GETBIT k 8096", ":1");
}

#[test]
fn writing_the_same_bits_breaks_no_watch() {
    let mut client = TestClient::new();
    client.check("SET k 1", "+OK");
    for (line, reply) in [("SETBIT k 7 1", "*1 +PONG"), ("BITFIELD k SET u8 0 49", "*1 +PONG"), ("SETBIT k 6 1", "*-1")]
    {
        client.check("WATCH k", "+OK");
        client.run(line);
        client.check("MULTI", "+OK");
        client.check("PING", "+QUEUED");
        client.check("EXEC", reply);
    }
}

#[test]
fn key_flags_follow_the_operations() {
    let mut client = TestClient::new();
    let (reads, writes) = ("*2 +RO +access", "*3 +RW +access +update");
    for (line, flags) in [
        ("BITFIELD k", reads),
        ("BITFIELD k GET u8 0", reads),
        ("BITFIELD k GET u8 0 OVERFLOW SAT", reads),
        ("BITFIELD k GET u8 0 SET u8 0 1", writes),
        ("BITFIELD k INCRBY u8 0 1", writes),
        ("BITFIELD k u1 GET 0", writes),
        ("BITFIELD k GET u8", writes),
        ("BITFIELD k GET SET 0", reads),
        ("BITCOUNT k", reads),
        ("SETBIT k 1 1", writes),
    ] {
        client.check(&format!("COMMAND GETKEYSANDFLAGS {line}"), &format!("*1 *2 $1 k {flags}"));
    }
    let keys = "*3 *2 $1 d *2 +OW +update *2 $1 a *2 +RO +access *2 $1 b *2 +RO +access";
    client.check("COMMAND GETKEYSANDFLAGS BITOP AND d a b", keys);
}
