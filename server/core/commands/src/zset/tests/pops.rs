//! Pops from either end, and the shape of replies in RESP3.

use super::WRONG_TYPE;
use larder_pipeline::testing::TestClient;

#[test]
fn members_are_popped_from_either_end() {
    let mut client = TestClient::new();
    client.check("ZADD z 1 a 2 b 3 c 4 d 5 e 6 f", ":6");
    client.check("ZPOPMIN z", "*2 $1 a $1 1");
    client.check("ZPOPMAX z", "*2 $1 f $1 6");
    client.check("ZPOPMIN z 2", "*4 $1 b $1 2 $1 c $1 3");
    client.check("ZPOPMAX z 0", "*0");
    client.check("ZPOPMAX z 9", "*4 $1 e $1 5 $1 d $1 4");
    client.check("EXISTS z", ":0");
    client.check("ZPOPMIN z", "*0");
    client.check("ZPOPMAX z 3", "*0");
    client.check("ZADD z 1 a 2 b 3 c 4 d", ":4");
    client.check("ZMPOP 1 z MIN", "*2 $1 z *1 *2 $1 a $1 1");
    client.check("ZMPOP 2 none z max COUNT 2", "*2 $1 z *2 *2 $1 d $1 4 *2 $1 c $1 3");
    client.check("ZMPOP 2 none z MAX COUNT 9", "*2 $1 z *1 *2 $1 b $1 2");
    client.check("ZMPOP 2 none z MAX", "*-1");
    client.check("EXISTS z", ":0");
    client.check("ZADD z 1 a 2 b 3 c 4 d", ":4");
    client.check("BZPOPMIN none z 0", "*3 $1 z $1 a $1 1");
    client.check("BZPOPMAX none z 1.5", "*3 $1 z $1 d $1 4");
    client.check("BZMPOP 0 2 none z MIN COUNT 5", "*2 $1 z *2 *2 $1 b $1 2 *2 $1 c $1 3");
    client.check("EXISTS z", ":0");
}

#[test]
fn invalid_arguments_are_rejected() {
    let mut client = TestClient::new();
    client.check("ZADD z 1 a", ":1");
    client.check("SET s 1", "+OK");
    for (line, error) in [
        ("ZPOPMIN z x", "value is out of range, must be positive"),
        ("ZPOPMIN z -1", "value is out of range, must be positive"),
        ("ZPOPMIN z 1 2", "syntax error"),
        ("ZPOPMIN z 99999999999999999999", "value is out of range, must be positive"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    for line in ["ZPOPMIN s", "ZPOPMIN s 0"] {
        client.check(line, WRONG_TYPE);
    }
    for (line, error) in [
        ("ZPOPMAX s x", "value is out of range, must be positive"),
        ("ZPOPMAX", "wrong number of arguments for 'zpopmax' command"),
        ("ZMPOP 0 z MIN", "numkeys should be greater than 0"),
        ("ZMPOP x z MIN", "numkeys should be greater than 0"),
        ("ZMPOP -1 z MIN", "numkeys should be greater than 0"),
        ("ZMPOP 2 z MIN", "syntax error"),
        ("ZMPOP 1 z", "wrong number of arguments for 'zmpop' command"),
        ("ZMPOP 1 z FOO", "syntax error"),
        ("ZMPOP 1 z MIN FOO", "syntax error"),
        ("ZMPOP 1 z MIN COUNT", "syntax error"),
        ("ZMPOP 1 z MIN COUNT 0", "count should be greater than 0"),
        ("ZMPOP 1 z MIN COUNT -1", "count should be greater than 0"),
        ("ZMPOP 1 z MIN COUNT x", "count should be greater than 0"),
        ("ZMPOP 1 z MIN COUNT 1 COUNT 1", "syntax error"),
        ("ZMPOP 1 z MIN COUNT 1 MIN", "syntax error"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    for line in ["ZMPOP 2 none s MIN", "ZMPOP 2 s z MIN"] {
        client.check(line, WRONG_TYPE);
    }
    for (line, error) in [
        ("BZPOPMIN z 1e400", "timeout is out of range"),
        ("BZPOPMIN z -1e400", "timeout is negative"),
        ("BZPOPMIN z 1e5000", "timeout is not a float or out of range"),
        ("BZPOPMIN z x", "timeout is not a float or out of range"),
        ("BZPOPMIN z nan", "timeout is not a float or out of range"),
        ("BZPOPMIN z -1", "timeout is negative"),
        ("BZPOPMAX z -0.5", "timeout is negative"),
        ("BZPOPMIN z", "wrong number of arguments for 'bzpopmin' command"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    for line in ["BZPOPMIN s 1", "BZPOPMIN none s z 1"] {
        client.check(line, WRONG_TYPE);
    }
    for (line, error) in [
        ("BZMPOP 1 1 z", "wrong number of arguments for 'bzmpop' command"),
        ("BZMPOP x 0 z MIN", "numkeys should be greater than 0"),
        ("BZMPOP x 1 z MIN", "timeout is not a float or out of range"),
        ("BZMPOP -1 1 z FOO", "syntax error"),
        ("BZMPOP -1 1 z MIN", "timeout is negative"),
        ("BZMPOP 1 1 z MIN COUNT 0", "count should be greater than 0"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    client.check("BZMPOP 1 1 s MIN", WRONG_TYPE);
    client.check("ZCARD z", ":1");
}

#[test]
fn resp3_pairs_members_with_scores() {
    let mut client = TestClient::new();
    client.check("ZADD z 1 a 2.5 b 3 c", ":3");
    client.set_protocol(3);
    client.check("ZRANGE z 0 -1", "*3 $1 a $1 b $1 c");
    client.check("ZRANGE z 0 -1 WITHSCORES", "*3 *2 $1 a ,1 *2 $1 b ,2.5 *2 $1 c ,3");
    client.check("ZREVRANGEBYSCORE z 5 0 WITHSCORES LIMIT 0 1", "*1 *2 $1 c ,3");
    client.check("ZRANGE none 0 -1 WITHSCORES", "*0");
    client.check("ZSCORE z b", ",2.5");
    client.check("ZSCORE z none", "_");
    client.check("ZMSCORE z a none", "*2 ,1 _");
    client.check("ZADD z INCR 1 a", ",2");
    client.check("ZADD z NX INCR 1 a", "_");
    client.check("ZINCRBY z 0.5 a", ",2.5");
    client.check("ZRANK z a", ":0");
    client.check("ZRANK z none", "_");
    client.check("ZUNION 1 z WITHSCORES", "*3 *2 $1 a ,2.5 *2 $1 b ,2.5 *2 $1 c ,3");
    client.check("ZINTER 1 z", "*3 $1 a $1 b $1 c");
    client.check("ZDIFF 1 z WITHSCORES", "*3 *2 $1 a ,2.5 *2 $1 b ,2.5 *2 $1 c ,3");
    client.check("ZRANDMEMBER none", "_");
    client.check("ZSCAN z 0", "*2 $1 0 *6 $1 a $3 2.5 $1 b $3 2.5 $1 c $1 3");
    client.check("ZMPOP 1 none MIN", "_");
    client.check("ZMPOP 1 z MIN COUNT 2", "*2 $1 z *2 *2 $1 a ,2.5 *2 $1 b ,2.5");
    client.check("ZADD z 1 a 2.5 b 3 c", ":2");
    client.check("ZPOPMIN z", "*2 $1 a ,1");
    client.check("ZPOPMIN z 1", "*1 *2 $1 b ,2.5");
    client.check("ZPOPMIN z 0", "*0");
    client.check("ZPOPMIN none", "*0");
    client.check("ZADD z 1 a 2.5 b 3 c", ":2");
    client.check("BZPOPMAX z 0", "*3 $1 z $1 c ,3");
    client.check("BZMPOP 0 1 z MAX", "*2 $1 z *1 *2 $1 b ,2.5");
    client.check("ZRANDMEMBER z -2 WITHSCORES", "*2 *2 $1 a ,1 *2 $1 a ,1");
}
