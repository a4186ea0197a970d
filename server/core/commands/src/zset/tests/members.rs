//! Scores, ranks and removals.

use super::WRONG_TYPE;
use larder_pipeline::testing::TestClient;
use larder_store::StoreOptions;

#[test]
fn members_get_scores_and_are_counted() {
    let mut client = TestClient::new();
    client.check("ZADD z 1 a 2 b 3 c", ":3");
    client.check("ZADD z 1 a 2.5 b 4 d", ":1");
    client.check("ZADD z CH 1 a 3 b 5 e", ":2");
    client.check("ZADD z ch 7 e 7 e 8 e", ":2");
    client.check("ZCARD z", ":5");
    client.check("ZCARD none", ":0");
    client.check("TYPE z", "+zset");
    client.check("OBJECT ENCODING z", "$8 listpack");
    client.check("ZSCORE z b", "$1 3");
    client.check("ZSCORE z none", "$-1");
    client.check("ZSCORE none a", "$-1");
    client.check("ZMSCORE z a none e", "*3 $1 1 $-1 $1 8");
    client.check("ZMSCORE none a b", "*2 $-1 $-1");
    client.check("ZRANGE z 0 -1 WITHSCORES", "*10 $1 a $1 1 $1 b $1 3 $1 c $1 3 $1 d $1 4 $1 e $1 8");
    client.check("ZADD x 1 same 2 same 3 same", ":1");
    client.check("ZSCORE x same", "$1 3");
}

#[test]
fn members_with_a_common_suffix_are_distinct() {
    let mut client = TestClient::new();
    client.check("ZADD z 1 a1b2c3d4", ":1");
    client.check("ZADD z 2 user:a1b2c3d4", ":1");
    client.check("ZREM z x:a1b2c3d4", ":0");
    client.check("ZSCORE z x:a1b2c3d4", "$-1");
    client.check("ZRANGE z 0 -1", "*2 $8 a1b2c3d4 $13 user:a1b2c3d4");
    client.check("GEOADD towns 7.4 46.9 a1b2c3d4 8.5 47.4 shop:a1b2c3d4", ":2");
    client.check("ZCARD towns", ":2");
}

#[test]
fn zadd_options_restrict_changes() {
    let mut client = TestClient::new();
    client.check("ZADD z 5 a", ":1");
    client.check("ZADD z NX 6 a 1 b", ":1");
    client.check("ZADD z XX 7 a 1 c", ":0");
    client.check("ZMSCORE z a b c", "*3 $1 7 $1 1 $-1");
    client.check("ZADD z XX CH 8 a 9 b", ":2");
    client.check("ZADD z GT 7 a", ":0");
    client.check("ZADD z GT CH 9 a 3 new", ":2");
    client.check("ZADD z LT CH 10 a 1 b 2 other", ":2");
    client.check("ZADD z GT XX CH 1 none 100 a", ":1");
    client.check("ZADD z LT CH 100 a", ":0");
    client.check("ZADD z NX CH 1 a", ":0");
    client.check("ZRANGE z 0 -1 WITHSCORES", "*8 $1 b $1 1 $5 other $1 2 $3 new $1 3 $1 a $3 100");
    client.check("ZADD none XX 1 a", ":0");
    client.check("ZADD none XX GT CH INCR 1 a", "$-1");
    client.check("EXISTS none", ":0");
    client.check("ZADD z INCR 5 a", "$3 105");
    client.check("ZADD z NX INCR 5 a", "$-1");
    client.check("ZADD z XX INCR 5 nobody", "$-1");
    client.check("ZADD z GT INCR -1 a", "$-1");
    client.check("ZADD z LT INCR -1 a", "$3 104");
    client.check("ZADD z INCR 0 a", "$3 104");
    client.check("ZADD z LT INCR 0 a", "$-1");
    client.check("ZADD z NX INCR 5 fresh", "$1 5");
    client.check("ZADD z GT INCR -5 fresher", "$2 -5");
    client.check("ZINCRBY z 2.5 a", "$5 106.5");
    client.check("ZINCRBY z -0.5 new2", "$4 -0.5");
    client.check("ZINCRBY fresh 1e3 m", "$4 1000");
    client.check("ZADD z Nx cH 1 q", ":1");
}

#[test]
fn infinities_are_valid_scores_but_nan_is_not() {
    let mut client = TestClient::new();
    client.check("ZADD z inf a -inf b +inf c 1e400 d", "-ERR value is not a valid float");
    client.check("ZADD z inf a -inf b +inf c Infinity d", ":4");
    client.check("ZMSCORE z a b c d", "*4 $3 inf $4 -inf $3 inf $3 inf");
    client.check("ZADD z INCR -inf a", "-ERR resulting score is not a number (NaN)");
    client.check("ZADD z GT INCR -inf a", "-ERR resulting score is not a number (NaN)");
    client.check("ZADD z NX INCR -inf a", "$-1");
    for (line, error) in [
        ("ZADD z XX LT INCR -inf a", "resulting score is not a number (NaN)"),
        ("ZINCRBY z nx a", "syntax error"),
        ("ZINCRBY z -inf a", "resulting score is not a number (NaN)"),
        ("ZINCRBY z inf b", "resulting score is not a number (NaN)"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    client.check("ZINCRBY z inf a", "$3 inf");
    client.check("ZINCRBY z 5 b", "$4 -inf");
    for (line, error) in [
        ("ZADD z nan e", "value is not a valid float"),
        ("ZADD z INCR nan a", "value is not a valid float"),
        ("ZINCRBY z nan a", "value is not a valid float"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    client.check("ZMSCORE z a b e", "*3 $3 inf $4 -inf $-1");
    client.check("ZADD z 1e308 big", ":1");
    client.check("ZINCRBY z 1e308 big", "$3 inf");
    client.check("ZADD hex 0x10 a 1e2 b .5 c -0 d", ":4");
    client.check("ZRANGE hex 0 -1 WITHSCORES", "*8 $1 d $1 0 $1 c $3 0.5 $1 a $2 16 $1 b $3 100");
}

#[test]
fn zadd_rejects_invalid_arguments_before_any_change() {
    let mut client = TestClient::new();
    client.check("SET s 1", "+OK");
    for (line, error) in [
        ("ZADD z 1", "wrong number of arguments for 'zadd' command"),
        ("ZADD z", "wrong number of arguments for 'zadd' command"),
        ("ZADD z CH NX", "syntax error"),
        ("ZADD z NX XX CH", "syntax error"),
        ("ZADD z 1 a 2", "syntax error"),
        ("ZADD z 1 a x b", "value is not a valid float"),
        ("ZADD z x a", "value is not a valid float"),
        (r#"ZADD z "" a"#, "value is not a valid float"),
        (r#"ZADD z " 1" a"#, "value is not a valid float"),
        (r#"ZADD z "1 " a"#, "value is not a valid float"),
        ("ZADD z 1e-400 a", "value is not a valid float"),
        ("ZADD z NX XX 1 a", "XX and NX options at the same time are not compatible"),
        ("ZADD z XX NX GT LT 1 a", "XX and NX options at the same time are not compatible"),
        ("ZADD z GT NX 1 a", "GT, LT, and/or NX options at the same time are not compatible"),
        ("ZADD z LT NX 1 a", "GT, LT, and/or NX options at the same time are not compatible"),
        ("ZADD z GT LT 1 a", "GT, LT, and/or NX options at the same time are not compatible"),
        ("ZADD z INCR 1 a 2 b", "INCR option supports a single increment-element pair"),
        ("ZADD z INCR 1 a 2", "syntax error"),
        ("ZADD z INCR x a", "value is not a valid float"),
        ("ZADD z FOO 1 a", "syntax error"),
        ("ZINCRBY z x a", "value is not a valid float"),
        ("ZINCRBY z 1", "wrong number of arguments for 'zincrby' command"),
        ("ZINCRBY z 1 a b", "wrong number of arguments for 'zincrby' command"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    client.check("EXISTS z", ":0");
    client.check("ZADD s 1 a", WRONG_TYPE);
    client.check("ZADD s x a", "-ERR value is not a valid float");
    for line in ["ZADD s XX 1 a", "ZADD s INCR 1 a", "ZINCRBY s 1 a"] {
        client.check(line, WRONG_TYPE);
    }
    client.check("ZINCRBY s x a", "-ERR value is not a valid float");
    client.check("GET s", "$1 1");
}

#[test]
fn ranks_count_from_either_end() {
    let mut client = TestClient::new();
    client.check("ZADD z 1 a 2 b 2 c 3 d", ":4");
    client.check("ZRANK z a", ":0");
    client.check("ZRANK z c", ":2");
    client.check("ZRANK z none", "$-1");
    client.check("ZREVRANK z a", ":3");
    client.check("ZREVRANK z d", ":0");
    client.check("ZREVRANK z none", "$-1");
    client.check("ZRANK none a", "$-1");
    client.check("ZRANK z", "-ERR wrong number of arguments for 'zrank' command");
    client.check("ZREVRANK z", "-ERR wrong number of arguments for 'zrevrank' command");
}

#[test]
fn a_set_is_deleted_with_its_last_member() {
    let mut client = TestClient::new();
    client.check("ZADD z 1 a 2 b 3 c", ":3");
    client.check("ZREM z a none a", ":1");
    client.check("ZREM none a", ":0");
    client.check("ZREM z", "-ERR wrong number of arguments for 'zrem' command");
    client.check("ZREM z b c", ":2");
    client.check("EXISTS z", ":0");
    client.check("SET s 1", "+OK");
    for line in ["ZREM s a", "ZCARD s", "ZSCORE s a", "ZMSCORE s a", "ZRANK s a", "ZREVRANK s a"] {
        client.check(line, WRONG_TYPE);
    }
    for (line, error) in [
        ("ZCARD", "wrong number of arguments for 'zcard' command"),
        ("ZSCORE z", "wrong number of arguments for 'zscore' command"),
        ("ZMSCORE z", "wrong number of arguments for 'zmscore' command"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
}

#[test]
fn a_rank_can_include_the_score() {
    let mut client = TestClient::new();
    client.check("ZADD z 1 a 2.5 b", ":2");
    client.check("ZRANK z b WITHSCORE", "*2 :1 $3 2.5");
    client.check("ZREVRANK z b withscore", "*2 :0 $3 2.5");
    client.check("ZRANK z none WITHSCORE", "*-1");
    client.check("ZREVRANK none a WITHSCORE", "*-1");
    client.check("ZRANK z b FOO", "-ERR syntax error");
    client.check("ZRANK z b WITHSCORE x", "-ERR wrong number of arguments for 'zrank' command");
    client.check("ZREVRANK z b FOO x", "-ERR wrong number of arguments for 'zrevrank' command");
    client.set_protocol(3);
    client.check("ZRANK z b WITHSCORE", "*2 :1 ,2.5");
    client.check("ZRANK z none WITHSCORE", "_");
}

#[test]
fn scores_have_the_fewest_digits_that_identify_them() {
    let mut client = TestClient::new();
    for (score, text) in [
        ("0.1", "0.1"),
        ("3.0", "3"),
        ("1e17", "100000000000000000"),
        ("1e30", "1e+30"),
        ("1e-7", "1e-7"),
        ("0.00001234", "1.234e-5"),
        ("1.7976931348623157e308", "1.7976931348623157e+308"),
        ("-9007199254740993", "-9007199254740992"),
        ("123456789.123", "123456789.123"),
    ] {
        client.run(&format!("ZADD z {score} m"));
        client.check("ZSCORE z m", &format!("${} {text}", text.len()));
    }
}

#[test]
fn the_encoding_follows_the_settings() {
    let settings = [("zset-max-listpack-entries", "3"), ("zset-max-listpack-value", "5")];
    let mut client = TestClient::with_settings(StoreOptions::default(), &settings);
    client.check("ZADD z 1 a 2 b 3 c", ":3");
    client.check("OBJECT ENCODING z", "$8 listpack");
    client.check("ZADD z 4 d", ":1");
    client.check("OBJECT ENCODING z", "$8 skiplist");
    client.check("ZREM z a b c", ":3");
    client.check("OBJECT ENCODING z", "$8 skiplist");
    client.check("ZADD long 1 123456", ":1");
    client.check("OBJECT ENCODING long", "$8 skiplist");
    // The number of arguments decides the form before any of them is parsed.
    client.check("ZADD twice 1 a 1 a 1 a 1 a", ":1");
    client.check("OBJECT ENCODING twice", "$8 skiplist");
    client.check("ZUNIONSTORE few 1 twice", ":1");
    client.check("OBJECT ENCODING few", "$8 listpack");
}

#[test]
fn commands_without_effect_do_not_count_as_changes() {
    let mut client = TestClient::new();
    client.check("ZADD z 1 a 2 b", ":2");
    let changes = |client: &TestClient| client.node.store.totals().counters.changes;
    let before = changes(&client);
    for (line, reply) in [
        ("ZADD z 1 a", ":0"),
        ("ZADD z NX 5 a", ":0"),
        ("ZADD z XX 5 none", ":0"),
        ("ZADD z GT 0 a", ":0"),
        ("ZADD z NX INCR 1 a", "$-1"),
        ("ZADD none XX 1 a", ":0"),
        ("ZINCRBY z 0 a", "$1 1"),
        ("ZREM z none", ":0"),
        ("ZREM none a", ":0"),
        ("ZREMRANGEBYRANK z 5 9", ":0"),
        ("ZREMRANGEBYSCORE z 5 9", ":0"),
        ("ZREMRANGEBYLEX z [x [y", ":0"),
        ("ZPOPMIN z 0", "*0"),
        ("ZPOPMIN none", "*0"),
        ("ZUNIONSTORE none 1 none", ":0"),
        ("ZRANGESTORE none z 5 9", ":0"),
        ("GEOADD z NX 1 2 a", ":0"),
    ] {
        client.check(line, reply);
        assert_eq!(changes(&client), before, "{line}");
    }
    client.check("ZINCRBY z 1 a", "$1 2");
    assert_eq!(changes(&client), before + 1);
}

#[test]
fn the_memory_of_a_sorted_set_is_counted_and_freed() {
    let mut client = TestClient::new();
    for n in 0..2_000 {
        client.run(&format!("ZADD z {n} member:{n}"));
    }
    let full = client.node.store.used_bytes();
    assert!(full > 40_000, "{full}");
    client.check("ZREMRANGEBYRANK z 0 999", ":1000");
    client.run("ZPOPMAX z 500");
    client.check("ZCARD z", ":500");
    client.check("ZREMRANGEBYSCORE z -inf +inf", ":500");
    client.check("EXISTS z", ":0");
    assert!(client.node.store.used_bytes() < full / 3, "{} of {full}", client.node.store.used_bytes());
}
