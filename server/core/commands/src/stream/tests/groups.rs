//! Groups: creating, acknowledging, claiming, and pending entries.

use super::{BAD_END, BAD_START, INVALID_ID, NEEDS_KEY, NOT_INTEGER, SYNTAX, WRONG_TYPE};
use larder_pipeline::testing::TestClient;
use larder_store::StoreOptions;

#[test]
fn groups_are_created_and_repositioned() {
    let mut client = TestClient::new();
    client.check("XGROUP CREATE s g 0", NEEDS_KEY);
    client.check("XGROUP CREATE s g x", NEEDS_KEY);
    client.check("XGROUP CREATE s g x MKSTREAM", INVALID_ID);
    client.check("EXISTS s", ":0");
    client.check("XGROUP CREATE s g $ MKSTREAM", "+OK");
    client.check("XGROUP CREATE s g $ MKSTREAM", "-BUSYGROUP Consumer Group name already exists");
    client.check("XGROUP CREATE s g x MKSTREAM", INVALID_ID);
    client.check("XLEN s", ":0");
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD s 2-1 a 1", "$3 2-1");
    client.check("XADD s 3-1 a 1", "$3 3-1");
    client.check("XGROUP CREATE s h $", "+OK");
    client.check("XGROUP CREATE s i 1 ENTRIESREAD 1", "+OK");
    client.check("XGROUP CREATE s j 2-1 entriesread -1 mkstream", "+OK");
    client.check("XGROUP CREATE s k 0 ENTRIESREAD -2", "-ERR value for ENTRIESREAD must be positive or -1");
    client.check("XGROUP CREATE s k 0 ENTRIESREAD x", NOT_INTEGER);
    client.check(
        "XGROUP CREATE s k 0 ENTRIESREAD",
        "-ERR unknown subcommand or wrong number of arguments for 'CREATE'. Try XGROUP HELP.",
    );
    client.check(
        "XGROUP CREATE s k 0 FOO",
        "-ERR unknown subcommand or wrong number of arguments for 'CREATE'. Try XGROUP HELP.",
    );
    client.check("XGROUP CREATE s k 0 MKSTREAM MKSTREAM MKSTREAM", "+OK");
    client.check(
        "XGROUP CREATE s l 0 MKSTREAM MKSTREAM MKSTREAM MKSTREAM",
        "-ERR unknown subcommand or wrong number of arguments for 'CREATE'. Try XGROUP HELP.",
    );
    client.check("XGROUP CREATE s l -", INVALID_ID);
    client.check("XGROUP CREATE s l x", INVALID_ID);
    client.check("XGROUP CREATE s l", "-ERR wrong number of arguments for 'xgroup|create' command");
    client.check(
        "XGROUP CREATE none l 0 FOO",
        "-ERR unknown subcommand or wrong number of arguments for 'CREATE'. Try XGROUP HELP.",
    );
    client.check("XINFO GROUPS s", "*5 *12 $4 name $1 g $9 consumers :0 $7 pending :0 $17 last-delivered-id $3 0-0 $12 entries-read $-1 $3 lag :3 *12 $4 name $1 h $9 consumers :0 $7 pending :0 $17 last-delivered-id $3 3-1 $12 entries-read $-1 $3 lag :0 *12 $4 name $1 i $9 consumers :0 $7 pending :0 $17 last-delivered-id $3 1-0 $12 entries-read :1 $3 lag :3 *12 $4 name $1 j $9 consumers :0 $7 pending :0 $17 last-delivered-id $3 2-1 $12 entries-read $-1 $3 lag $-1 *12 $4 name $1 k $9 consumers :0 $7 pending :0 $17 last-delivered-id $3 0-0 $12 entries-read $-1 $3 lag :3");
    client.check("XGROUP SETID s g 2-1", "+OK");
    client.check("XGROUP SETID s g 2-1 ENTRIESREAD 2", "+OK");
    client.check("XGROUP SETID s h $", "+OK");
    client.check("XGROUP SETID s i -", "+OK");
    client.check("XGROUP SETID s j +", "+OK");
    client.check("XGROUP SETID s j x", INVALID_ID);
    client.check("XGROUP SETID s none x", "-NOGROUP No such consumer group 'none' for key name 's'");
    client.check("XGROUP SETID none g x", NEEDS_KEY);
    client.check(
        "XGROUP SETID s g 0 MKSTREAM",
        "-ERR unknown subcommand or wrong number of arguments for 'SETID'. Try XGROUP HELP.",
    );
    client.check("XGROUP SETID s g 0 ENTRIESREAD -2", "-ERR value for ENTRIESREAD must be positive or -1");
    client.check(
        "XGROUP SETID s g 0 ENTRIESREAD 1 ENTRIESREAD 2",
        "-ERR unknown subcommand or wrong number of arguments for 'SETID'. Try XGROUP HELP.",
    );
    client.check(
        "XGROUP SETID s none 0 ENTRIESREAD 1 ENTRIESREAD 2",
        "-NOGROUP No such consumer group 'none' for key name 's'",
    );
    client.check("XGROUP SETID s g", "-ERR wrong number of arguments for 'xgroup|setid' command");
    client.check("XINFO GROUPS s", "*5 *12 $4 name $1 g $9 consumers :0 $7 pending :0 $17 last-delivered-id $3 2-1 $12 entries-read :2 $3 lag :1 *12 $4 name $1 h $9 consumers :0 $7 pending :0 $17 last-delivered-id $3 3-1 $12 entries-read $-1 $3 lag :0 *12 $4 name $1 i $9 consumers :0 $7 pending :0 $17 last-delivered-id $3 0-0 $12 entries-read $-1 $3 lag :3 *12 $4 name $1 j $9 consumers :0 $7 pending :0 $17 last-delivered-id $41 18446744073709551615-18446744073709551615 $12 entries-read $-1 $3 lag $-1 *12 $4 name $1 k $9 consumers :0 $7 pending :0 $17 last-delivered-id $3 0-0 $12 entries-read $-1 $3 lag :3");
}

#[test]
fn consumers_and_groups_can_be_deleted() {
    let mut client = TestClient::new();
    client.check("XGROUP CREATE s g $ MKSTREAM", "+OK");
    client.check("XGROUP CREATE s h $", "+OK");
    client.check("XGROUP CREATECONSUMER s g c", ":1");
    client.check("XGROUP CREATECONSUMER s g c", ":0");
    client.check("XGROUP CREATECONSUMER s none c", "-NOGROUP No such consumer group 'none' for key name 's'");
    client.check("XGROUP CREATECONSUMER none g c", NEEDS_KEY);
    client.check("XGROUP CREATECONSUMER s g", "-ERR wrong number of arguments for 'xgroup|createconsumer' command");
    client.check("XGROUP CREATECONSUMER s g c d", "-ERR wrong number of arguments for 'xgroup|createconsumer' command");
    client.check("XGROUP DELCONSUMER s g c", ":0");
    client.check("XGROUP DELCONSUMER s g c", ":0");
    client.check("XGROUP DELCONSUMER s none c", "-NOGROUP No such consumer group 'none' for key name 's'");
    client.check("XGROUP DELCONSUMER none g c", NEEDS_KEY);
    client.check("XGROUP DELCONSUMER s g", "-ERR wrong number of arguments for 'xgroup|delconsumer' command");
    client.check("XGROUP DESTROY s g", ":1");
    client.check("XGROUP DESTROY s g", ":0");
    client.check("XGROUP DESTROY none g", NEEDS_KEY);
    client.check("XGROUP DESTROY s", "-ERR wrong number of arguments for 'xgroup|destroy' command");
    client.check("XGROUP DESTROY s h x", "-ERR wrong number of arguments for 'xgroup|destroy' command");
    client.check("XGROUP FOO s g", "-ERR unknown subcommand 'FOO'. Try XGROUP HELP.");
    client.check("XGROUP", "-ERR wrong number of arguments for 'xgroup' command");
    client.check("SET str 1", "+OK");
    client.check("XGROUP CREATE str g 0", WRONG_TYPE);
    client.check("XGROUP CREATE str g 0 MKSTREAM", WRONG_TYPE);
    client.check(
        "XGROUP CREATE str g 0 FOO",
        "-ERR unknown subcommand or wrong number of arguments for 'CREATE'. Try XGROUP HELP.",
    );
    for line in
        ["XGROUP SETID str g 0", "XGROUP CREATECONSUMER str g c", "XGROUP DELCONSUMER str g c", "XGROUP DESTROY str g"]
    {
        client.check(line, WRONG_TYPE);
    }
}

#[test]
fn acknowledged_entries_are_no_longer_pending() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD s 2-1 a 2", "$3 2-1");
    client.check("XADD s 3-1 a 3", "$3 3-1");
    client.check("XGROUP CREATE s g 0", "+OK");
    client.check(
        "XREADGROUP GROUP g c STREAMS s >",
        "*1 *2 $1 s *3 *2 $3 1-1 *2 $1 a $1 1 *2 $3 2-1 *2 $1 a $1 2 *2 $3 3-1 *2 $1 a $1 3",
    );
    client.check("XACK s g 1-1 1-1 9-9", ":1");
    client.check("XACK s g 2", ":0");
    client.check("XACK s g 2-1 x", INVALID_ID);
    client.check("XACK s g 2-1 3", ":1");
    client.check("XACK none g x", ":0");
    client.check("XACK s none x", ":0");
    client.check("XACK s g -", INVALID_ID);
    client.check("XACK s g", "-ERR wrong number of arguments for 'xack' command");
    client.check("SET str 1", "+OK");
    client.check("XACK str g x", WRONG_TYPE);
    client.check("XPENDING s g", "*4 :1 $3 3-1 $3 3-1 *1 *2 $1 c $1 1");
    client.check("XGROUP DELCONSUMER s g c", ":1");
    client.check("XPENDING s g", "*4 :0 $-1 $-1 *-1");
}

#[test]
fn xpending_returns_unacknowledged_entries() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD s 2-1 a 2", "$3 2-1");
    client.check("XADD s 3-1 a 3", "$3 3-1");
    client.check("XADD s 4-1 a 3", "$3 4-1");
    client.check("XGROUP CREATE s g 0", "+OK");
    client.check("XPENDING s g", "*4 :0 $-1 $-1 *-1");
    client.check("XPENDING s g - + 10", "*0");
    client.check("XREADGROUP GROUP g c COUNT 1 STREAMS s >", "*1 *2 $1 s *1 *2 $3 1-1 *2 $1 a $1 1");
    client.check(
        "XREADGROUP GROUP g b COUNT 2 STREAMS s >",
        "*1 *2 $1 s *2 *2 $3 2-1 *2 $1 a $1 2 *2 $3 3-1 *2 $1 a $1 3",
    );
    client.check("XREADGROUP GROUP g a STREAMS s x", INVALID_ID);
    client.check("XGROUP CREATECONSUMER s g a", ":1");
    client.check("XPENDING s g", "*4 :3 $3 1-1 $3 3-1 *2 *2 $1 b $1 2 *2 $1 c $1 1");
    client.check("XCLAIM s g c 0 1-1 IDLE 0 RETRYCOUNT 3 TIME 9999999999999999", "*1 *2 $3 1-1 *2 $1 a $1 1");
    client.check("XPENDING s g IDLE 100000 - + 10", "*0");
    client.check("XPENDING s g IDLE -1 (9 + 10", "*0");
    client.check("XPENDING s g - + 0", "*0");
    client.check("XPENDING s g - + -1", "*0");
    client.check("XPENDING s g (1-1 (2-1 10", "*0");
    client.check("XPENDING s g - + 10 nobody", "*0");
    client.check("XPENDING s g - + 10 a", "*0");
    client.check("XPENDING s g -", SYNTAX);
    client.check("XPENDING s g - +", SYNTAX);
    client.check("XPENDING s g - + 10 nobody x", "*0");
    client.check("XPENDING s g - + 10 nobody x y", "*0");
    client.check("XPENDING s g - + 10 nobody x y z", SYNTAX);
    client.check("XPENDING s g - + x", NOT_INTEGER);
    client.check("XPENDING s g x + x", NOT_INTEGER);
    client.check("XPENDING s g x + 1", INVALID_ID);
    client.check("XPENDING s g - x 1", INVALID_ID);
    client.check("XPENDING s g (18446744073709551615-18446744073709551615 + 1", BAD_START);
    client.check("XPENDING s g - (0-0 1", BAD_END);
    client.check("XPENDING s g IDLE x - + 1", NOT_INTEGER);
    client.check("XPENDING s g IDLE 1 - +", SYNTAX);
    client.check("XPENDING s g IDLE x - +", NOT_INTEGER);
    client.check("XPENDING s g IDLE 1 -", SYNTAX);
    client.check("XPENDING s g IDLE 1 - + x", NOT_INTEGER);
    client.check("XPENDING s g IDLE 1 - + 1 nobody", "*0");
    client.check("XPENDING s g IDLE 1 - + 1 nobody x", SYNTAX);
    client.check("XPENDING none g", "-NOGROUP No such key 'none' or consumer group 'g'");
    client.check("XPENDING s none", "-NOGROUP No such key 's' or consumer group 'none'");
    client.check("XPENDING none g - + x", NOT_INTEGER);
    client.check("XPENDING s", "-ERR wrong number of arguments for 'xpending' command");
    client.check("SET str 1", "+OK");
    client.check("XPENDING str g", WRONG_TYPE);
    client.check("XPENDING str g - + x", NOT_INTEGER);
}

#[test]
fn xclaim_transfers_entries_to_another_consumer() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD s 2-1 a 2", "$3 2-1");
    client.check("XADD s 3-1 a 3", "$3 3-1");
    client.check("XADD s 4-1 a 4", "$3 4-1");
    client.check("XGROUP CREATE s g 0", "+OK");
    client.check(
        "XREADGROUP GROUP g c COUNT 3 STREAMS s >",
        "*1 *2 $1 s *3 *2 $3 1-1 *2 $1 a $1 1 *2 $3 2-1 *2 $1 a $1 2 *2 $3 3-1 *2 $1 a $1 3",
    );
    client.check("XCLAIM s g d 0 1-1 9-9", "*1 *2 $3 1-1 *2 $1 a $1 1");
    client.check("XCLAIM s g d 0 1-1 JUSTID", "*1 $3 1-1");
    client.check("XCLAIM s g d 1000000 2-1", "*0");
    client.check("XCLAIM s g d -5 2-1 RETRYCOUNT 7 JUSTID", "*1 $3 2-1");
    client.check("XCLAIM s g d 0 4-1", "*0");
    client.check("XCLAIM s g d 0 4-1 FORCE JUSTID", "*1 $3 4-1");
    client.check("XCLAIM s g d 0 9-1 FORCE", "*0");
    client.check("XDEL s 3-1", ":1");
    client.check("XCLAIM s g d 0 3-1", "*0");
    client.check("XPENDING s g", "*4 :3 $3 1-1 $3 4-1 *1 *2 $1 d $1 3");
    client.check("XCLAIM s g e 0 JUSTID", "*0");
    client.check("XCLAIM s g e 0 1-1 LASTID 9-9 justid", "*1 $3 1-1");
    client.check("XCLAIM s g e 0 1-1 LASTID 8-9 JUSTID", "*1 $3 1-1");
    client.check(
        "XINFO GROUPS s",
        "*1 *12 $4 name $1 g $9 consumers :3 $7 pending :3 $17 last-delivered-id $3 9-9 $12 entries-read :3 $3 lag :1",
    );
    client.check("XCLAIM s g d 0 1-1 TIME -1 RETRYCOUNT -1 JUSTID IDLE 99999999999999999", "*1 $3 1-1");
    client.check("XCLAIM s g d x 1-1", "-ERR Invalid min-idle-time argument for XCLAIM");
    client.check("XCLAIM s g d 0 x", "-ERR Unrecognized XCLAIM option 'x'");
    client.check("XCLAIM s g d 0 1-1 x 2-1", "-ERR Unrecognized XCLAIM option 'x'");
    client.check("XCLAIM s g d 0 1-1 FORCE 2-1", "-ERR Unrecognized XCLAIM option '2-1'");
    client.check("XCLAIM s g d 0 1-1 IDLE", "-ERR Unrecognized XCLAIM option 'IDLE'");
    client.check("XCLAIM s g d 0 1-1 IDLE x", "-ERR Invalid IDLE option argument for XCLAIM");
    client.check("XCLAIM s g d 0 1-1 TIME x", "-ERR Invalid TIME option argument for XCLAIM");
    client.check("XCLAIM s g d 0 1-1 RETRYCOUNT x", "-ERR Invalid RETRYCOUNT option argument for XCLAIM");
    client.check("XCLAIM s g d 0 1-1 RETRYCOUNT", "-ERR Unrecognized XCLAIM option 'RETRYCOUNT'");
    client.check("XCLAIM s g d 0 1-1 LASTID x", INVALID_ID);
    client.check("XCLAIM s g d 0 1-1 LASTID", "-ERR Unrecognized XCLAIM option 'LASTID'");
    client.check("XCLAIM s g d 0", "-ERR wrong number of arguments for 'xclaim' command");
    client.check("XCLAIM none g d x x", "-NOGROUP No such key 'none' or consumer group 'g'");
    client.check("XCLAIM s none d x x", "-NOGROUP No such key 's' or consumer group 'none'");
    client.check("SET str 1", "+OK");
    client.check("XCLAIM str g d x x", WRONG_TYPE);
}

#[test]
fn xautoclaim_iterates_over_pending_entries() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD s 2-1 a 2", "$3 2-1");
    client.check("XADD s 3-1 a 3", "$3 3-1");
    client.check("XGROUP CREATE s g 0", "+OK");
    client.check(
        "XREADGROUP GROUP g c STREAMS s >",
        "*1 *2 $1 s *3 *2 $3 1-1 *2 $1 a $1 1 *2 $3 2-1 *2 $1 a $1 2 *2 $3 3-1 *2 $1 a $1 3",
    );
    client.check("XAUTOCLAIM s g d 0 - COUNT 1", "*3 $3 2-1 *1 *2 $3 1-1 *2 $1 a $1 1 *0");
    client.check("XAUTOCLAIM s g d 0 2-1 COUNT 1 JUSTID", "*3 $3 3-1 *1 $3 2-1 *0");
    client.check("XAUTOCLAIM s g d 1000000 0", "*3 $3 0-0 *0 *0");
    client.check("XDEL s 2-1", ":1");
    client.check("XAUTOCLAIM s g e 0 0", "*3 $3 0-0 *2 *2 $3 1-1 *2 $1 a $1 1 *2 $3 3-1 *2 $1 a $1 3 *1 $3 2-1");
    client.check("XAUTOCLAIM s g e -1 (1-1 JUSTID", "*3 $3 0-0 *1 $3 3-1 *0");
    client.check("XAUTOCLAIM s g e 0 +", "*3 $3 0-0 *0 *0");
    client.check("XPENDING s g", "*4 :2 $3 1-1 $3 3-1 *1 *2 $1 e $1 2");
    client.check("XAUTOCLAIM s g e x 0", "-ERR Invalid min-idle-time argument for XAUTOCLAIM");
    client.check("XAUTOCLAIM s g e 0 x", INVALID_ID);
    client.check("XAUTOCLAIM s g e 0 (18446744073709551615-18446744073709551615", BAD_START);
    for line in [
        "XAUTOCLAIM s g e 0 0 COUNT 0",
        "XAUTOCLAIM s g e 0 0 COUNT -1",
        "XAUTOCLAIM s g e 0 0 COUNT x",
        "XAUTOCLAIM s g e 0 0 COUNT 576460752303423488",
    ] {
        client.check(line, "-ERR COUNT must be > 0");
    }
    client.check("XAUTOCLAIM s g e 0 0 COUNT", SYNTAX);
    client.check("XAUTOCLAIM s g e 0 0 FOO", SYNTAX);
    client.check("XAUTOCLAIM s g e 0", "-ERR wrong number of arguments for 'xautoclaim' command");
    client.check("XAUTOCLAIM none g e 0 0", "-NOGROUP No such key 'none' or consumer group 'g'");
    client.check("XAUTOCLAIM s none e 0 0", "-NOGROUP No such key 's' or consumer group 'none'");
    client.check("XAUTOCLAIM none g e x 0", "-ERR Invalid min-idle-time argument for XAUTOCLAIM");
    client.check("XAUTOCLAIM none g e 0 0 FOO", SYNTAX);
    client.check("SET str 1", "+OK");
    client.check("XAUTOCLAIM str g e 0 0", WRONG_TYPE);
    client.check("XAUTOCLAIM str g e x 0", "-ERR Invalid min-idle-time argument for XAUTOCLAIM");
}

#[test]
fn changes_to_groups_break_no_watch() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    for line in ["XGROUP CREATE s g 0", "XGROUP SETID s g 1-1", "XGROUP CREATECONSUMER s g c", "XGROUP DESTROY s g"] {
        client.check("WATCH s", "+OK");
        client.connect().run(line);
        client.check("MULTI", "+OK");
        assert_eq!(client.run("EXEC"), "*0\r\n", "{line}");
    }
    client.check("WATCH new", "+OK");
    client.connect().run("XGROUP CREATE new g 0 MKSTREAM");
    client.check("MULTI", "+OK");
    client.check("EXEC", "*-1");
}

#[test]
fn a_group_has_never_read_more_entries_than_were_added() {
    for (lines, read, lag, replicated) in [
        ("XGROUP CREATE s g $ ENTRIESREAD 100", 3, 0, "XGROUP CREATE s g $ ENTRIESREAD 3"),
        ("DEL s; XGROUP CREATE s g $ ENTRIESREAD 7 MKSTREAM", 0, 0, "XGROUP CREATE s g $ MKSTREAM ENTRIESREAD 0"),
        (
            "XGROUP CREATE s g 0; XGROUP SETID s g 2 ENTRIESREAD 100; XADD s 4 a b",
            3,
            1,
            "XGROUP SETID s g 2 ENTRIESREAD 3",
        ),
        (
            "XGROUP CREATE s g 1 ENTRIESREAD 3; XREADGROUP GROUP g c COUNT 1 STREAMS s >",
            3,
            0,
            "XGROUP SETID s g 2-0 ENTRIESREAD 3",
        ),
        (
            "XSETID s 3 ENTRIESADDED 50; XGROUP CREATE s g $ ENTRIESREAD 40; XSETID s 3 ENTRIESADDED 5",
            5,
            0,
            "XGROUP SETID s g 3-0 ENTRIESREAD 5",
        ),
    ] {
        let (mut client, number) = TestClient::primary_with_replica(StoreOptions::default());
        for line in ["XADD s 1 a b", "XADD s 2 a b", "XADD s 3 a b"].into_iter().chain(lines.split("; ")) {
            client.run(line);
        }
        let groups = client.run("XINFO GROUPS s").replace("\r\n", " ");
        assert!(groups.ends_with(&format!("entries-read :{read} $3 lag :{lag} ")), "{lines}: {groups}");
        assert!(client.stream(number).iter().any(|words| words.join(&b' ') == replicated.as_bytes()), "{lines}");
    }
}
