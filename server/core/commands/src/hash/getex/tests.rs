//! Tests of fields that are read or set together with their expiry.

use larder_pipeline::testing::TestClient;

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
const MISSING: &str = "-ERR Mandatory argument FIELDS is missing or not at the right position";
const MISMATCH: &str = "-ERR The `numfields` parameter must match the number of arguments";
const POSITIVE: &str = "-ERR Number of fields must be a positive integer";
const NEGATIVE: &str = "-ERR invalid expire time, must be >= 0";

#[test]
fn fields_are_read_and_deleted() {
    let mut client = TestClient::new();
    client.check("HSET h a 1 b two", ":2");
    client.check("HGETDEL h FIELDS 3 a x a", "*3 $1 1 $-1 $-1");
    client.check("HGETALL h", "*2 $1 b $3 two");
    client.check("HGETDEL h FIELDS 1 b", "*1 $3 two");
    client.check("EXISTS h", ":0");
    client.check("HGETDEL h FIELDS 2 a b", "*2 $-1 $-1");
    client.set_protocol(3);
    client.check("HGETDEL h FIELDS 1 a", "*1 _");
}

#[test]
fn reading_can_set_or_remove_the_expiry() {
    let mut client = TestClient::new().stopped();
    client.check("HSET h a 1 b 2", ":2");
    client.check("HGETEX h FIELDS 2 a x", "*2 $1 1 $-1");
    client.check("HGETEX h EX 100 FIELDS 2 a x", "*2 $1 1 $-1");
    client.check("HTTL h FIELDS 2 a b", "*2 :100 :-1");
    client.check("HGETEX h FIELDS 1 a", "*1 $1 1");
    client.check("HTTL h FIELDS 1 a", "*1 :100");
    client.check("HGETEX h persist FIELDS 2 a b", "*2 $1 1 $1 2");
    client.check("HTTL h FIELDS 2 a b", "*2 :-1 :-1");
    client.check("HGETEX h PXAT 33177117420500 FIELDS 1 a", "*1 $1 1");
    client.check("HPEXPIRETIME h FIELDS 1 a", "*1 :33177117420500");
    client.check("HGETEX h EXAT 33177117421 FIELDS 1 a", "*1 $1 1");
    client.check("HPEXPIRETIME h FIELDS 1 a", "*1 :33177117421000");
    client.check("HGETEX h PX 100000000 FIELDS 1 a", "*1 $1 1");
    client.check("HTTL h FIELDS 1 a", "*1 :100000");
    client.check("HGETEX h PX 0 FIELDS 2 a a", "*2 $1 1 $-1");
    client.check("HGETEX h EXAT 1 FIELDS 1 b", "*1 $1 2");
    client.check("EXISTS h", ":0");
    client.check("HGETEX h EX 10 FIELDS 1 b", "*1 $-1");
    client.check("EXISTS h", ":0");
}

#[test]
fn setting_can_depend_on_existing_fields() {
    let mut client = TestClient::new().stopped();
    client.check("HSETEX h FXX FIELDS 1 a 1", ":0");
    client.check("EXISTS h", ":0");
    client.check("HSETEX h FNX EX 100 FIELDS 2 a 1 b 2", ":1");
    client.check("HTTL h FIELDS 2 a b", "*2 :100 :100");
    client.check("HSETEX h FNX FIELDS 2 c 3 a 9", ":0");
    client.check("HSETEX h FXX FIELDS 2 c 3 a 9", ":0");
    client.check("HGETALL h", "*4 $1 a $1 1 $1 b $1 2");
    client.check("HSETEX h FXX KEEPTTL FIELDS 1 a 9", ":1");
    client.check("HTTL h FIELDS 1 a", "*1 :100");
    client.check("HSETEX h FIELDS 1 a 8", ":1");
    client.check("HTTL h FIELDS 1 a", "*1 :-1");
    client.check("HSETEX h PXAT 33177117420500 FXX FIELDS 1 b 7", ":1");
    client.check("HPEXPIRETIME h FIELDS 1 b", "*1 :33177117420500");
    client.check("HMGET h a b", "*2 $1 8 $1 7");
}

#[test]
fn setting_with_a_past_expiry_deletes() {
    let mut client = TestClient::new();
    client.check("HSET h a 1 b 2", ":2");
    client.check("HSETEX h EXAT 1 FIELDS 1 a 9", ":1");
    client.check("HGETALL h", "*2 $1 b $1 2");
    client.check("HSETEX h PX 0 FIELDS 2 b 1 c 2", ":1");
    client.check("EXISTS h", ":0");
    client.check("HSETEX h PX 0 FIELDS 1 c 2", ":1");
    client.check("EXISTS h", ":0");
}

#[test]
fn invalid_arguments_are_rejected() {
    let mut client = TestClient::new();
    client.check("HSET h a 1", ":1");
    client.check("SET s 1", "+OK");
    let arity = "-ERR wrong number of arguments for 'hsetex' command";
    let too_few = "-ERR wrong number of arguments";
    let one_time = "-ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified";
    let one_condition = "-ERR Only one of FXX or FNX arguments can be specified";
    for (line, error) in [
        ("HGETDEL s FOO 1 a", WRONG_TYPE),
        ("HGETDEL h FOO 1 a", MISSING),
        ("HGETDEL h FIELDS 0 a", POSITIVE),
        ("HGETDEL h FIELDS 2 a", MISMATCH),
        ("HGETDEL h FIELDS 1", "-ERR wrong number of arguments for 'hgetdel' command"),
        ("HGETEX s FOO 1 a", WRONG_TYPE),
        ("HGETEX h FOO 10 FIELDS 1 a", "-ERR unknown argument: FOO"),
        (
            "HGETEX h EX 10 PERSIST FIELDS 1 a",
            "-ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified",
        ),
        ("HGETEX h FIELDS 1 a FNX", "-ERR unknown argument: FNX"),
        ("HGETEX h FIELDS 1 a FIELDS", "-ERR FIELDS keyword specified multiple times"),
        ("HGETEX h FIELDS 1 a PXAT", "-ERR missing expire time"),
        ("HGETEX h EX 10 FIELDS", "-ERR wrong number of arguments for 'hgetex' command"),
        ("HGETEX h EX x FIELDS 1 a", "-ERR value is not an integer or out of range"),
        ("HGETEX h EX -1 FIELDS 1 a", NEGATIVE),
        ("HGETEX h PX 70368744177663 FIELDS 1 a", "-ERR invalid expire time in 'hgetex' command"),
        ("HGETEX h EX 10 FIELDS 1", too_few),
        ("HGETEX h FIELDS x a", "-ERR invalid number of fields"),
        ("HGETEX h FIELDS 1", "-ERR wrong number of arguments for 'hgetex' command"),
        ("HSETEX s FIELDS 1 a 1", WRONG_TYPE),
        ("HSETEX s FOO FIELDS 1 a 1", "-ERR unknown argument: FOO"),
        ("HSETEX h FNX FXX FIELDS 1 a 1", one_condition),
        ("HSETEX h FNX FNX FIELDS 1 a 1", one_condition),
        ("HSETEX h EX 1 PX 1 FIELDS 1 a 1", one_time),
        ("HSETEX h KEEPTTL EXAT 1 FIELDS 1 a 1", one_time),
        ("HSETEX h EX 10 FNX KEEPTTL", one_time),
        ("HSETEX h FNX KEEPTTL FOO a", "-ERR unknown argument: FOO"),
        ("HSETEX h FNX KEEPTTL FIELDS 1", too_few),
        ("HSETEX h EX x FIELDS 1 a 1", "-ERR value is not an integer or out of range"),
        ("HSETEX h EX -1 FIELDS 1 a 1", NEGATIVE),
        ("HSETEX h EXAT 70368744178 FIELDS 1 a 1", "-ERR invalid expire time in 'hsetex' command"),
        ("HSETEX h FNX FIELDS 1 a", too_few),
        ("HSETEX h FIELDS 2 a 1", too_few),
        ("HSETEX h FIELDS 1 a 1 b 2", "-ERR unknown argument: b"),
        ("HSETEX h FIELDS 1 a 1 b", "-ERR unknown argument: b"),
        ("HSETEX h FIELDS 0 a 1", "-ERR invalid number of fields"),
        ("HSETEX h FIELDS x a 1", "-ERR invalid number of fields"),
        ("HSETEX h FNX FNX FNX EX", one_condition),
        ("HSETEX h FNX FOO 1 PX", "-ERR unknown argument: FOO"),
        ("HSETEX h FIELDS 1 a", arity),
    ] {
        client.check(line, error);
    }
    client.check("HGETALL h", "*2 $1 a $1 1");
}

#[test]
fn options_may_follow_the_fields() {
    let mut client = TestClient::stopped_at(1_700_000_000_000);
    for (line, reply) in [
        ("HSETEX h FIELDS 2 a 1 EX 2 EX 60", ":1"),
        ("HTTL h FIELDS 2 a EX", "*2 :60 :60"),
        ("HSETEX h KEEPTTL FIELDS 1 a 2 FNX", ":0"),
        ("HGETEX h FIELDS 2 a none EX 90", "*2 $1 1 $-1"),
        ("HGETEX h FIELDS 1 EX PERSIST", "*1 $1 2"),
        ("HGETEX none FIELDS 1 a EX 90", "*1 $-1"),
        ("HEXPIRE h 30 FIELDS 2 a EX NX", "*2 :0 :1"),
        ("HEXPIRE h 40 GT FIELDS 1 EX GT", "*1 :1"),
        ("HEXPIRE none 30 FIELDS 1 a NX", "*1 :-2"),
        ("HTTL h FIELDS 2 a EX", "*2 :90 :40"),
        ("HLEN h", ":2"),
    ] {
        client.check(line, reply);
    }
}
