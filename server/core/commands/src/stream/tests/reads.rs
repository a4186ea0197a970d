//! `XREAD` and `XREADGROUP`.

use super::{INVALID_ID, NOT_INTEGER, SYNTAX, WRONG_TYPE};
use larder_pipeline::testing::TestClient;

#[test]
fn xread_returns_the_last_entry() {
    let mut client = TestClient::new();
    client.check("XREAD STREAMS s +", "*-1");
    client.run("XADD s 1-1 a 1");
    client.run("XADD s 2-1 a 2");
    client.check("XREAD COUNT 5 STREAMS s +", "*1 *2 $1 s *1 *2 $3 2-1 *2 $1 a $1 2");
    client.run("XDEL s 2-1");
    client.check("XREAD STREAMS s +", "*1 *2 $1 s *1 *2 $3 1-1 *2 $1 a $1 1");
    client.run("XGROUP CREATE s g 0");
    let refusal = client.run("XREADGROUP GROUP g c STREAMS s +");
    assert!(refusal.starts_with("-ERR The + ID is meaningless in the context of XREADGROUP"), "{refusal}");
}

#[test]
fn xread_returns_entries_after_the_ids() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD s 2-1 a 2", "$3 2-1");
    client.check("XADD t 5-1 b 1", "$3 5-1");
    client.check("XREAD STREAMS s 0", "*1 *2 $1 s *2 *2 $3 1-1 *2 $1 a $1 1 *2 $3 2-1 *2 $1 a $1 2");
    client.check(
        "XREAD COUNT 1 STREAMS s t 0 0",
        "*2 *2 $1 s *1 *2 $3 1-1 *2 $1 a $1 1 *2 $1 t *1 *2 $3 5-1 *2 $1 b $1 1",
    );
    client.check("XREAD COUNT 0 STREAMS s 1-1", "*1 *2 $1 s *1 *2 $3 2-1 *2 $1 a $1 2");
    client.check("XREAD COUNT -1 STREAMS s 1", "*1 *2 $1 s *2 *2 $3 1-1 *2 $1 a $1 1 *2 $3 2-1 *2 $1 a $1 2");
    client.check("XREAD STREAMS s none t 2-1 0 0", "*1 *2 $1 t *1 *2 $3 5-1 *2 $1 b $1 1");
    client.check("XREAD STREAMS s 2-1", "*-1");
    client.check("XREAD STREAMS s $", "*-1");
    client.check("XREAD STREAMS s t $ 0", "*1 *2 $1 t *1 *2 $3 5-1 *2 $1 b $1 1");
    client.check("XREAD BLOCK 10 COUNT 2 STREAMS s 1-1", "*1 *2 $1 s *1 *2 $3 2-1 *2 $1 a $1 2");
    client.check("XREAD BLOCK 10 BLOCK 20 COUNT 2 COUNT 1 STREAMS s 0", "*1 *2 $1 s *1 *2 $3 1-1 *2 $1 a $1 1");
    client.check("XREAD STREAMS s 18446744073709551615-18446744073709551615", "*-1");
    client.check("XREAD STREAMS none 0", "*-1");
    client.check(
        "XREAD STREAMS s s 0 1-1",
        "*2 *2 $1 s *2 *2 $3 1-1 *2 $1 a $1 1 *2 $3 2-1 *2 $1 a $1 2 *2 $1 s *1 *2 $3 2-1 *2 $1 a $1 2",
    );
    client.check("XREAD STREAMS streams s 0 0", "*1 *2 $1 s *2 *2 $3 1-1 *2 $1 a $1 1 *2 $3 2-1 *2 $1 a $1 2");
    client.check("XREAD STREAMS s", "-ERR wrong number of arguments for 'xread' command");
    client.check(
        "XREAD STREAMS s t 0",
        "-ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified.",
    );
    client.check(
        "XREAD COUNT 1 STREAMS s",
        "-ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified.",
    );
    client.check("XREAD COUNT 1 STREAMS", SYNTAX);
    client.check("XREAD COUNT x STREAMS s 0", NOT_INTEGER);
    client.check("XREAD COUNT STREAMS s 0", NOT_INTEGER);
    client.check("XREAD BLOCK x STREAMS s 0", "-ERR timeout is not an integer or out of range");
    client.check("XREAD BLOCK -1 STREAMS s 0", "-ERR timeout is negative");
    client.check("XREAD BLOCK 9223372036854775807 STREAMS s 0", "-ERR timeout is out of range");
    client.check("XREAD BLOCK 1.5 STREAMS s 0", "-ERR timeout is not an integer or out of range");
    client.check(
        "XREAD GROUP g c STREAMS s 0",
        "-ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.",
    );
    client.check(
        "XREAD NOACK STREAMS s 0",
        "-ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.",
    );
    for line in ["XREAD COUNT 1 GROUP g", "XREAD FOO 1 STREAMS s 0", "XREAD COUNT 1 BLOCK 1"] {
        client.check(line, SYNTAX);
    }
    client.check(
        "XREAD STREAMS s >",
        "-ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
    );
    for line in ["XREAD STREAMS s x", "XREAD STREAMS s -", "XREAD STREAMS s t 0 x", "XREAD STREAMS s t x >"] {
        client.check(line, INVALID_ID);
    }
    client.check("XREAD s 0", "-ERR wrong number of arguments for 'xread' command");
    client.check("XREAD", "-ERR wrong number of arguments for 'xread' command");
    client.check("SET str 1", "+OK");
    for line in ["XREAD STREAMS str 0", "XREAD STREAMS str x", "XREAD STREAMS s str 0 0"] {
        client.check(line, WRONG_TYPE);
    }
    client.check("XREAD STREAMS s str x 0", INVALID_ID);
    client.check("XREAD STREAMS str s 0 x", WRONG_TYPE);
}

#[test]
fn a_group_delivers_each_entry_to_one_consumer() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD s 2-1 a 2", "$3 2-1");
    client.check("XADD s 3-1 a 3", "$3 3-1");
    client.check("XADD t 1-1 b 1", "$3 1-1");
    client.check("XGROUP CREATE s g 0", "+OK");
    client.check("XGROUP CREATE t g 0", "+OK");
    client.check("XREADGROUP GROUP g c COUNT 1 STREAMS s >", "*1 *2 $1 s *1 *2 $3 1-1 *2 $1 a $1 1");
    client.check("XREADGROUP GROUP g d NOACK COUNT 1 STREAMS s >", "*1 *2 $1 s *1 *2 $3 2-1 *2 $1 a $1 2");
    client.check(
        "XREADGROUP GROUP g c STREAMS s t > >",
        "*2 *2 $1 s *1 *2 $3 3-1 *2 $1 a $1 3 *2 $1 t *1 *2 $3 1-1 *2 $1 b $1 1",
    );
    client.check("XREADGROUP GROUP g c STREAMS s t > >", "*-1");
    client.check("XREADGROUP GROUP g c STREAMS s 0", "*1 *2 $1 s *2 *2 $3 1-1 *2 $1 a $1 1 *2 $3 3-1 *2 $1 a $1 3");
    client.check("XREADGROUP GROUP g c STREAMS s 1-1", "*1 *2 $1 s *1 *2 $3 3-1 *2 $1 a $1 3");
    client.check(
        "XREADGROUP GROUP g c COUNT 1 STREAMS s t 0 0",
        "*2 *2 $1 s *1 *2 $3 1-1 *2 $1 a $1 1 *2 $1 t *1 *2 $3 1-1 *2 $1 b $1 1",
    );
    client.check("XREADGROUP GROUP g c STREAMS s t > 0", "*1 *2 $1 t *1 *2 $3 1-1 *2 $1 b $1 1");
    client.check("XREADGROUP GROUP g d STREAMS s 0", "*1 *2 $1 s *0");
    client.check("XREADGROUP GROUP g e STREAMS s 18446744073709551615-18446744073709551615", "*-1");
    client.check("XDEL s 1-1", ":1");
    client.check("XREADGROUP GROUP g c STREAMS s 0", "*1 *2 $1 s *2 *2 $3 1-1 *-1 *2 $3 3-1 *2 $1 a $1 3");
    client.check("XPENDING s g - + 10 nobody", "*0");
    client.check("XREADGROUP GROUP g STREAMS STREAMS s 0", "*1 *2 $1 s *0");
    client.check("XREADGROUP NOACK GROUP g STREAMS STREAMS s 0", "*1 *2 $1 s *0");
    client.check("XREADGROUP COUNT 1 GROUP g c STREAMS s 0", "*1 *2 $1 s *1 *2 $3 1-1 *-1");
    client.check("XREADGROUP GROUP none c GROUP g c STREAMS s 0", "*1 *2 $1 s *2 *2 $3 1-1 *-1 *2 $3 3-1 *2 $1 a $1 3");
    client.check(
        "XREADGROUP GROUP g c STREAMS none >",
        "-NOGROUP No such key 'none' or consumer group 'g' in XREADGROUP with GROUP option",
    );
    client.check(
        "XREADGROUP GROUP none c STREAMS s >",
        "-NOGROUP No such key 's' or consumer group 'none' in XREADGROUP with GROUP option",
    );
    client.check(
        "XREADGROUP GROUP none c STREAMS s x",
        "-NOGROUP No such key 's' or consumer group 'none' in XREADGROUP with GROUP option",
    );
    client.check(
        "XREADGROUP GROUP g c STREAMS s none > >",
        "-NOGROUP No such key 'none' or consumer group 'g' in XREADGROUP with GROUP option",
    );
    client.check("XREADGROUP GROUP g c STREAMS s t > x", INVALID_ID);
    client.check("XREADGROUP GROUP g c STREAMS s $", "-ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.");
    client.check("XREADGROUP GROUP g c STREAMS s x", INVALID_ID);
    client.check("XREADGROUP GROUP g c STREAMS s -", INVALID_ID);
    client.check("XREADGROUP GROUP g c COUNT x STREAMS s >", NOT_INTEGER);
    client.check("XREADGROUP GROUP g c BLOCK -1 STREAMS s >", "-ERR timeout is negative");
    client.check("XREADGROUP GROUP g c BLOCK x STREAMS s >", "-ERR timeout is not an integer or out of range");
    client.check("XREADGROUP GROUP g c FOO STREAMS s >", SYNTAX);
    client.check("XREADGROUP COUNT 1 NOACK NOACK STREAMS s >", "-ERR Missing GROUP option for XREADGROUP");
    client.check("XREADGROUP GROUP g c STREAMS s", "-ERR wrong number of arguments for 'xreadgroup' command");
    client.check(
        "XREADGROUP GROUP g c STREAMS s t 0",
        "-ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified.",
    );
    client.check("XREADGROUP GROUP g c COUNT 1 NOACK", SYNTAX);
    client.check("SET str 1", "+OK");
    for line in [
        "XREADGROUP GROUP g c STREAMS str >",
        "XREADGROUP GROUP g c STREAMS str x",
        "XREADGROUP GROUP g c STREAMS s str > >",
    ] {
        client.check(line, WRONG_TYPE);
    }
    client.check(
        "XINFO GROUPS s",
        "*1 *12 $4 name $1 g $9 consumers :4 $7 pending :2 $17 last-delivered-id $3 3-1 $12 entries-read :3 $3 lag :0",
    );
}
