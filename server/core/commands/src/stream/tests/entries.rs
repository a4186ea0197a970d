//! Entries: adding, trimming, deleting, ranges, and `XINFO STREAM`.

use super::{
    BAD_END, BAD_START, BOTH, INVALID_ID, NEEDS_STRATEGY, NEEDS_TILDE, NO_KEY, NOT_INTEGER, SYNTAX, TOO_SMALL,
    WRONG_TYPE,
};
use larder_engine::session::SessionKind;
use larder_pipeline::testing::TestClient;

#[test]
fn entries_are_added_and_counted() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1 b two", "$3 1-1");
    client.check("XADD s 1-* a 2", "$3 1-2");
    client.check("XADD s 1 a 3", TOO_SMALL);
    client.check("XADD s 2 a 3", "$3 2-0");
    client.check("XADD s 2-0 a 3", TOO_SMALL);
    client.check("XADD s 1-9 a 3", TOO_SMALL);
    client.check("XLEN s", ":3");
    client.check("XLEN none", ":0");
    client.check("TYPE s", "+stream");
    client.check("OBJECT ENCODING s", "$6 stream");
    client.check("XRANGE s - +", "*3 *2 $3 1-1 *4 $1 a $1 1 $1 b $3 two *2 $3 1-2 *2 $1 a $1 2 *2 $3 2-0 *2 $1 a $1 3");
    client.check("XADD none NOMKSTREAM 1-1 a 1", "$-1");
    client.check("EXISTS none", ":0");
    client.check("XADD s NOMKSTREAM 3-1 a 1", "$3 3-1");
    client.check("XADD s nomkstream nomkstream 3-2 a 1", "$3 3-2");
    client.check("XADD z 0-* a 1", "$3 0-1");
    client.check("XADD z 0-* a 1", "$3 0-2");
    client
        .check("XADD z 18446744073709551615-18446744073709551615 a 1", "$41 18446744073709551615-18446744073709551615");
    client.check("XADD z * a 1", "-ERR The stream has exhausted the last possible ID, unable to add more items");
    client.check(
        "XADD z 18446744073709551615-* a 1",
        "-ERR The stream has exhausted the last possible ID, unable to add more items",
    );
    client
        .check("XADD y 18446744073709551615-18446744073709551614 a 1", "$41 18446744073709551615-18446744073709551614");
    client.check("XADD y * a 1", "$41 18446744073709551615-18446744073709551615");
    client.check("XADD y * a 1", "-ERR The stream has exhausted the last possible ID, unable to add more items");
}

#[test]
fn a_rejected_xadd_changes_nothing() {
    let mut client = TestClient::new();
    client.check("SET str 1", "+OK");
    client.check("XADD str 1-1 a 1", WRONG_TYPE);
    client.check("XADD s 0-0 a 1", "-ERR The ID specified in XADD must be greater than 0-0");
    client.check("XADD s 0 a 1", "-ERR The ID specified in XADD must be greater than 0-0");
    for line in ["XADD s 1-1 a", "XADD s 1-1 a 1 b", "XADD s * a 1 b", "XADD s 1-1"] {
        client.check(line, "-ERR wrong number of arguments for 'xadd' command");
    }
    for line in [
        "XADD s x a 1",
        "XADD s 1-x a 1",
        "XADD s -1 a 1",
        "XADD s 1- a 1",
        "XADD s - a 1",
        "XADD s + a 1",
        "XADD s *-* a 1",
        "XADD s 1-1-1 a 1",
        "XADD s 18446744073709551616-1 a 1",
    ] {
        client.check(line, INVALID_ID);
    }
    client.check("XADD s MAXLEN x * a 1", NOT_INTEGER);
    client.check("XADD s MAXLEN -1 * a 1", "-ERR The MAXLEN argument must be >= 0.");
    client.check("XADD s MAXLEN ~ * a 1", NOT_INTEGER);
    client.check("XADD s MAXLEN 3 MAXLEN 4 * a 1", BOTH);
    client.check("XADD s MAXLEN 3 MINID 4 * a 1", BOTH);
    client.check("XADD s MINID x * a 1", INVALID_ID);
    client.check("XADD s MINID - * a 1", INVALID_ID);
    client.check("XADD s MAXLEN 3 LIMIT 2 * a 1", NEEDS_TILDE);
    client.check("XADD s MAXLEN = 3 LIMIT 2 * a 1", NEEDS_TILDE);
    client.check("XADD s MAXLEN ~ 3 LIMIT -1 * a 1", "-ERR The LIMIT argument must be >= 0.");
    client.check("XADD s MAXLEN ~ 3 LIMIT x * a 1", NOT_INTEGER);
    client.check("XADD s LIMIT 3 * a 1", NEEDS_STRATEGY);
    client.check("XADD s LIMIT 0 * a 1", NEEDS_TILDE);
    client.check("XADD s LIMIT 3 MAXLEN 3 * a 1", NEEDS_TILDE);
    client.check("XADD s NOMKSTREAM MAXLEN 3 LIMIT", INVALID_ID);
    client.check(
        "XADD s NOMKSTREAM NOMKSTREAM NOMKSTREAM NOMKSTREAM",
        "-ERR wrong number of arguments for 'xadd' command",
    );
    client.check("XADD s NOMKSTREAM NOMKSTREAM NOMKSTREAM MAXLEN", INVALID_ID);
    client.check("XADD s NOMKSTREAM NOMKSTREAM NOMKSTREAM LIMIT 3", NEEDS_STRATEGY);
    client.check("XADD s FOO 1 * a 1", INVALID_ID);
    client.check("XADD s", "-ERR wrong number of arguments for 'xadd' command");
    client.check("XADD", "-ERR wrong number of arguments for 'xadd' command");
    client.check("XLEN", "-ERR wrong number of arguments for 'xlen' command");
    client.check("XLEN s t", "-ERR wrong number of arguments for 'xlen' command");
    client.check("XLEN str", WRONG_TYPE);
    client.check("EXISTS s", ":0");
}

#[test]
fn xadd_can_trim_the_stream() {
    let mut client = TestClient::new();
    client.check("XADD s MAXLEN 2 1-1 a 1", "$3 1-1");
    client.check("XADD s MAXLEN 2 2-1 a 1", "$3 2-1");
    client.check("XADD s MAXLEN = 2 3-1 a 1", "$3 3-1");
    client.check("XRANGE s - +", "*2 *2 $3 2-1 *2 $1 a $1 1 *2 $3 3-1 *2 $1 a $1 1");
    client.check("XADD s MINID 3 4-1 a 1", "$3 4-1");
    client.check("XRANGE s - +", "*2 *2 $3 3-1 *2 $1 a $1 1 *2 $3 4-1 *2 $1 a $1 1");
    client.check("XADD s MINID = 4-1 5-1 a 1", "$3 5-1");
    client.check("XLEN s", ":2");
    client.check("XADD s MAXLEN ~ 1 6-1 a 1", "$3 6-1");
    client.check("XLEN s", ":3");
    client.check("XADD s MAXLEN ~ 1 LIMIT 0 7-1 a 1", "$3 7-1");
    client.check("XADD s LIMIT 0 MAXLEN ~ 1 8-1 a 1", "$3 8-1");
    client.check("XLEN s", ":5");
    client.check("XADD s MAXLEN 0 9-1 a 1", "$3 9-1");
    client.check("XLEN s", ":0");
    client.check("EXISTS s", ":1");
    client.check("XADD s 9-1 a 1", TOO_SMALL);
    client.check("XADD s maxlen 5 10-1 a 1", "$4 10-1");
    client.check("XINFO STREAM s", "*32 $6 length :1 $15 radix-tree-keys :1 $16 radix-tree-nodes :2 $17 last-generated-id $4 10-1 $20 max-deleted-entry-id $3 0-0 $13 entries-added :10 $23 recorded-first-entry-id $4 10-1 $13 idmp-duration :100 $12 idmp-maxsize :100 $12 pids-tracked :0 $12 iids-tracked :0 $10 iids-added :0 $15 iids-duplicates :0 $6 groups :0 $11 first-entry *2 $4 10-1 *2 $1 a $1 1 $10 last-entry *2 $4 10-1 *2 $1 a $1 1");
}

#[test]
fn xtrim_counts_what_it_removes() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD s 2-1 a 1", "$3 2-1");
    client.check("XADD s 3-1 a 1", "$3 3-1");
    client.check("XADD s 4-1 a 1", "$3 4-1");
    client.check("XTRIM s MAXLEN 3", ":1");
    client.check("XTRIM s MAXLEN 3", ":0");
    client.check("XTRIM s MAXLEN = 2", ":1");
    client.check("XTRIM s MINID 3-2", ":1");
    client.check("XTRIM s MINID ~ 9", ":1");
    client.check("XTRIM s MINID 9", ":0");
    client.check("XTRIM s MAXLEN 0", ":0");
    client.check("EXISTS s", ":1");
    client.check("XTRIM none MAXLEN 0", ":0");
    client.check("XTRIM s", "-ERR wrong number of arguments for 'xtrim' command");
    client.check("XTRIM s MAXLEN", "-ERR wrong number of arguments for 'xtrim' command");
    client.check("XTRIM s MAXLEN x", NOT_INTEGER);
    client.check("XTRIM s MAXLEN ~", NOT_INTEGER);
    client.check("XTRIM s MAXLEN -1", "-ERR The MAXLEN argument must be >= 0.");
    client.check("XTRIM s MAXLEN 1 2", SYNTAX);
    client.check("XTRIM s MAXLEN ~ 1 LIMIT", SYNTAX);
    client.check("XTRIM s MAXLEN ~ 1 LIMIT -1", "-ERR The LIMIT argument must be >= 0.");
    client.check("XTRIM s MAXLEN 1 LIMIT 5", NEEDS_TILDE);
    client.check("XTRIM s MAXLEN = 1 LIMIT 5", NEEDS_TILDE);
    client.check("XTRIM s MAXLEN 1 MINID 1", BOTH);
    client.check("XTRIM s MINID ~ 1 LIMIT 0", ":0");
    client.check("XTRIM s MINID 1 MINID 1", BOTH);
    client.check("XTRIM s MINID x", INVALID_ID);
    client.check("XTRIM s MINID", "-ERR wrong number of arguments for 'xtrim' command");
    client.check("XTRIM s LIMIT 1", NEEDS_STRATEGY);
    client.check("XTRIM s LIMIT 0", "-ERR syntax error, XTRIM must be called with a trimming strategy");
    client.check("XTRIM s LIMIT 1 MAXLEN 2", NEEDS_TILDE);
    client.check("XTRIM s LIMIT 1 MAXLEN ~ 2", ":0");
    client.check("XTRIM s FOO 1", SYNTAX);
    client.check("XTRIM s NOMKSTREAM 1", SYNTAX);
    client.check("XTRIM none MAXLEN x", NOT_INTEGER);
    client.check("SET str 1", "+OK");
    client.check("XTRIM str MAXLEN 1", WRONG_TYPE);
    client.check("XTRIM str MAXLEN x", NOT_INTEGER);
}

#[test]
fn ranges_have_both_directions_and_exclusive_bounds() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD s 1-2 a 2", "$3 1-2");
    client.check("XADD s 2-0 a 3 b 4", "$3 2-0");
    client.check("XADD s 3-5 a 5", "$3 3-5");
    client.check("XRANGE s 1 2", "*3 *2 $3 1-1 *2 $1 a $1 1 *2 $3 1-2 *2 $1 a $1 2 *2 $3 2-0 *4 $1 a $1 3 $1 b $1 4");
    client.check("XRANGE s 1-2 +", "*3 *2 $3 1-2 *2 $1 a $1 2 *2 $3 2-0 *4 $1 a $1 3 $1 b $1 4 *2 $3 3-5 *2 $1 a $1 5");
    client.check("XRANGE s (1-1 (2-0", "*1 *2 $3 1-2 *2 $1 a $1 2");
    client.check("XRANGE s (1-1 (2", "*2 *2 $3 1-2 *2 $1 a $1 2 *2 $3 2-0 *4 $1 a $1 3 $1 b $1 4");
    client.check("XRANGE s - + COUNT 1", "*1 *2 $3 1-1 *2 $1 a $1 1");
    client.check("XRANGE s - + COUNT 0", "*-1");
    client.check("XRANGE s - + COUNT -2", "*-1");
    client.check("XRANGE s - + COUNT 1 COUNT 2", "*2 *2 $3 1-1 *2 $1 a $1 1 *2 $3 1-2 *2 $1 a $1 2");
    client.check("XRANGE s + -", "*0");
    client.check("XRANGE s 5 9", "*0");
    client.check(
        "XREVRANGE s + -",
        "*4 *2 $3 3-5 *2 $1 a $1 5 *2 $3 2-0 *4 $1 a $1 3 $1 b $1 4 *2 $3 1-2 *2 $1 a $1 2 *2 $3 1-1 *2 $1 a $1 1",
    );
    client.check("XREVRANGE s 2 1-2", "*2 *2 $3 2-0 *4 $1 a $1 3 $1 b $1 4 *2 $3 1-2 *2 $1 a $1 2");
    client.check("XREVRANGE s (3-5 (1-1 COUNT 1", "*1 *2 $3 2-0 *4 $1 a $1 3 $1 b $1 4");
    client.check("XREVRANGE s - +", "*0");
    client.check("XREVRANGE s + - COUNT 0", "*-1");
    client.check("XRANGE none - +", "*0");
    client.check("XRANGE none - + COUNT 0", "*0");
    client.check("XRANGE s (18446744073709551615-18446744073709551615 +", BAD_START);
    client.check("XRANGE s - (0-0", BAD_END);
    client.check("XREVRANGE s (0-0 -", BAD_END);
    client.check("XREVRANGE s + (18446744073709551615-18446744073709551615", BAD_START);
    for line in ["XRANGE s ( +", "XRANGE s (- +", "XRANGE s - (+", "XRANGE s x +", "XRANGE s - x"] {
        client.check(line, INVALID_ID);
    }
    client.check("XRANGE s - + COUNT", SYNTAX);
    client.check("XRANGE s - + COUNT x", NOT_INTEGER);
    client.check("XRANGE s - + FOO 1", SYNTAX);
    client.check("XRANGE s - + COUNT 1 FOO", SYNTAX);
    client.check("XRANGE s -", "-ERR wrong number of arguments for 'xrange' command");
    client.check("XREVRANGE s x (0-0", INVALID_ID);
    client.check("XRANGE s (0-0 (0-0", BAD_END);
    client.check("SET str 1", "+OK");
    client.check("XRANGE str - +", WRONG_TYPE);
    client.check("XRANGE str x +", INVALID_ID);
    client.check("XREVRANGE str + -", WRONG_TYPE);
}

#[test]
fn an_empty_stream_remains_and_keeps_its_last_id() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD s 2-1 a 1", "$3 2-1");
    client.check("XADD s 3-1 a 1", "$3 3-1");
    client.check("XDEL s 2-1 9-9 2-1", ":1");
    client.check("XDEL s 2-1", ":0");
    client.check("XDEL s 1", ":0");
    client.check("XDEL s 1-1 x", INVALID_ID);
    client.check("XLEN s", ":2");
    client.check("XDEL s 1-1 3-1", ":2");
    client.check("XLEN s", ":0");
    client.check("EXISTS s", ":1");
    client.check("XDEL none x", ":0");
    client.check("XDEL s x", INVALID_ID);
    client.check("XDEL s -", INVALID_ID);
    client.check("XDEL s", "-ERR wrong number of arguments for 'xdel' command");
    client.check("SET str 1", "+OK");
    client.check("XDEL str 1-1", WRONG_TYPE);
    client.check("XDEL str x", WRONG_TYPE);
    client.check("XADD s 3-1 a 1", TOO_SMALL);
    client.check("XADD s 4-1 a 1", "$3 4-1");
    client.check("XINFO STREAM s", "*32 $6 length :1 $15 radix-tree-keys :1 $16 radix-tree-nodes :2 $17 last-generated-id $3 4-1 $20 max-deleted-entry-id $3 3-1 $13 entries-added :4 $23 recorded-first-entry-id $3 4-1 $13 idmp-duration :100 $12 idmp-maxsize :100 $12 pids-tracked :0 $12 iids-tracked :0 $10 iids-added :0 $15 iids-duplicates :0 $6 groups :0 $11 first-entry *2 $3 4-1 *2 $1 a $1 1 $10 last-entry *2 $3 4-1 *2 $1 a $1 1");
}

#[test]
fn xsetid_rejects_an_id_below_the_existing_ones() {
    let mut client = TestClient::new();
    client.check("XSETID s 1-1", NO_KEY);
    client.check("XADD s 5-1 a 1", "$3 5-1");
    client.check("XADD s 6-1 a 1", "$3 6-1");
    client.check("XSETID s 5-1", "-ERR The ID specified in XSETID is smaller than the target stream top item");
    client.check("XSETID s 7-1", "+OK");
    client.check("XADD s 7-1 a 1", TOO_SMALL);
    client.check("XSETID s 9-1 ENTRIESADDED 100 MAXDELETEDID 8-1", "+OK");
    client.check("XINFO STREAM s", "*32 $6 length :2 $15 radix-tree-keys :1 $16 radix-tree-nodes :2 $17 last-generated-id $3 9-1 $20 max-deleted-entry-id $3 8-1 $13 entries-added :100 $23 recorded-first-entry-id $3 5-1 $13 idmp-duration :100 $12 idmp-maxsize :100 $12 pids-tracked :0 $12 iids-tracked :0 $10 iids-added :0 $15 iids-duplicates :0 $6 groups :0 $11 first-entry *2 $3 5-1 *2 $1 a $1 1 $10 last-entry *2 $3 6-1 *2 $1 a $1 1");
    client.check("XSETID s 8-0", "-ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
    client.check(
        "XSETID s 9-1 ENTRIESADDED 1",
        "-ERR The entries_added specified in XSETID is smaller than the target stream length",
    );
    client.check("XSETID s 9-1 ENTRIESADDED -1", "-ERR entries_added must be positive");
    client.check("XSETID s 9-1 ENTRIESADDED x", NOT_INTEGER);
    client.check("XSETID s 9-1 ENTRIESADDED", SYNTAX);
    client.check(
        "XSETID s 9-1 MAXDELETEDID 9-2",
        "-ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
    );
    client.check("XSETID s 9-1 MAXDELETEDID x", INVALID_ID);
    client.check("XSETID s 9-1 MAXDELETEDID", SYNTAX);
    client.check("XSETID s 9-1 MAXDELETEDID 0-0", "+OK");
    client.check("XSETID s 9-1 FOO 1", SYNTAX);
    client.check("XSETID s x", INVALID_ID);
    client.check("XSETID s -", INVALID_ID);
    client.check("XSETID s", "-ERR wrong number of arguments for 'xsetid' command");
    client.check(
        "XSETID none 9-1 MAXDELETEDID 9-2",
        "-ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
    );
    client.check("XSETID none x", INVALID_ID);
    client.check("SET str 1", "+OK");
    client.check("XSETID str 9-1", WRONG_TYPE);
    client.check("XSETID str 9-1 FOO", SYNTAX);
}

#[test]
fn xinfo_shows_counters_entries_and_groups() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1 b 2", "$3 1-1");
    client.check("XADD s 2-1 c 3", "$3 2-1");
    client.check("XINFO STREAM s", "*32 $6 length :2 $15 radix-tree-keys :1 $16 radix-tree-nodes :2 $17 last-generated-id $3 2-1 $20 max-deleted-entry-id $3 0-0 $13 entries-added :2 $23 recorded-first-entry-id $3 1-1 $13 idmp-duration :100 $12 idmp-maxsize :100 $12 pids-tracked :0 $12 iids-tracked :0 $10 iids-added :0 $15 iids-duplicates :0 $6 groups :0 $11 first-entry *2 $3 1-1 *4 $1 a $1 1 $1 b $1 2 $10 last-entry *2 $3 2-1 *2 $1 c $1 3");
    client.check("XINFO STREAM s FULL", "*30 $6 length :2 $15 radix-tree-keys :1 $16 radix-tree-nodes :2 $17 last-generated-id $3 2-1 $20 max-deleted-entry-id $3 0-0 $13 entries-added :2 $23 recorded-first-entry-id $3 1-1 $13 idmp-duration :100 $12 idmp-maxsize :100 $12 pids-tracked :0 $12 iids-tracked :0 $10 iids-added :0 $15 iids-duplicates :0 $7 entries *2 *2 $3 1-1 *4 $1 a $1 1 $1 b $1 2 *2 $3 2-1 *2 $1 c $1 3 $6 groups *0");
    client.check("XGROUP CREATE s g 1-1", "+OK");
    client.check(
        "XINFO GROUPS s",
        "*1 *12 $4 name $1 g $9 consumers :0 $7 pending :0 $17 last-delivered-id $3 1-1 $12 entries-read $-1 $3 lag :1",
    );
    client.check("XINFO CONSUMERS s g", "*0");
    client.check("XINFO STREAM s FULL COUNT 1", "*30 $6 length :2 $15 radix-tree-keys :1 $16 radix-tree-nodes :2 $17 last-generated-id $3 2-1 $20 max-deleted-entry-id $3 0-0 $13 entries-added :2 $23 recorded-first-entry-id $3 1-1 $13 idmp-duration :100 $12 idmp-maxsize :100 $12 pids-tracked :0 $12 iids-tracked :0 $10 iids-added :0 $15 iids-duplicates :0 $7 entries *1 *2 $3 1-1 *4 $1 a $1 1 $1 b $1 2 $6 groups *1 *16 $4 name $1 g $17 last-delivered-id $3 1-1 $12 entries-read $-1 $3 lag :1 $9 pel-count :0 $12 nacked-count :0 $7 pending *0 $9 consumers *0");
    client.check("XINFO STREAM s FULL COUNT 0", "*30 $6 length :2 $15 radix-tree-keys :1 $16 radix-tree-nodes :2 $17 last-generated-id $3 2-1 $20 max-deleted-entry-id $3 0-0 $13 entries-added :2 $23 recorded-first-entry-id $3 1-1 $13 idmp-duration :100 $12 idmp-maxsize :100 $12 pids-tracked :0 $12 iids-tracked :0 $10 iids-added :0 $15 iids-duplicates :0 $7 entries *2 *2 $3 1-1 *4 $1 a $1 1 $1 b $1 2 *2 $3 2-1 *2 $1 c $1 3 $6 groups *1 *16 $4 name $1 g $17 last-delivered-id $3 1-1 $12 entries-read $-1 $3 lag :1 $9 pel-count :0 $12 nacked-count :0 $7 pending *0 $9 consumers *0");
    client.check("XINFO STREAM s full count -1", "*30 $6 length :2 $15 radix-tree-keys :1 $16 radix-tree-nodes :2 $17 last-generated-id $3 2-1 $20 max-deleted-entry-id $3 0-0 $13 entries-added :2 $23 recorded-first-entry-id $3 1-1 $13 idmp-duration :100 $12 idmp-maxsize :100 $12 pids-tracked :0 $12 iids-tracked :0 $10 iids-added :0 $15 iids-duplicates :0 $7 entries *2 *2 $3 1-1 *4 $1 a $1 1 $1 b $1 2 *2 $3 2-1 *2 $1 c $1 3 $6 groups *1 *16 $4 name $1 g $17 last-delivered-id $3 1-1 $12 entries-read $-1 $3 lag :1 $9 pel-count :0 $12 nacked-count :0 $7 pending *0 $9 consumers *0");
    client.check("XDEL s 2-1", ":1");
    client.check("XINFO GROUPS s", "*1 *12 $4 name $1 g $9 consumers :0 $7 pending :0 $17 last-delivered-id $3 1-1 $12 entries-read $-1 $3 lag $-1");
    client.check("XTRIM s MAXLEN 0", ":1");
    client.check("XINFO STREAM s", "*32 $6 length :0 $15 radix-tree-keys :0 $16 radix-tree-nodes :1 $17 last-generated-id $3 2-1 $20 max-deleted-entry-id $3 2-1 $13 entries-added :2 $23 recorded-first-entry-id $3 0-0 $13 idmp-duration :100 $12 idmp-maxsize :100 $12 pids-tracked :0 $12 iids-tracked :0 $10 iids-added :0 $15 iids-duplicates :0 $6 groups :1 $11 first-entry $-1 $10 last-entry $-1");
    client.check("XINFO STREAM s FULL", "*30 $6 length :0 $15 radix-tree-keys :0 $16 radix-tree-nodes :1 $17 last-generated-id $3 2-1 $20 max-deleted-entry-id $3 2-1 $13 entries-added :2 $23 recorded-first-entry-id $3 0-0 $13 idmp-duration :100 $12 idmp-maxsize :100 $12 pids-tracked :0 $12 iids-tracked :0 $10 iids-added :0 $15 iids-duplicates :0 $7 entries *0 $6 groups *1 *16 $4 name $1 g $17 last-delivered-id $3 1-1 $12 entries-read $-1 $3 lag :0 $9 pel-count :0 $12 nacked-count :0 $7 pending *0 $9 consumers *0");
    client.check(
        "XINFO STREAM s FULL COUNT",
        "-ERR unknown subcommand or wrong number of arguments for 'STREAM'. Try XINFO HELP.",
    );
    client.check("XINFO STREAM s FULL COUNT x", NOT_INTEGER);
    for line in ["XINFO STREAM s FULL FOO 1", "XINFO STREAM s FOO", "XINFO STREAM s FULL COUNT 1 2"] {
        client.check(line, "-ERR unknown subcommand or wrong number of arguments for 'STREAM'. Try XINFO HELP.");
    }
    for line in ["XINFO STREAM none", "XINFO STREAM none FOO", "XINFO GROUPS none", "XINFO CONSUMERS none g"] {
        client.check(line, NO_KEY);
    }
    client.check("XINFO CONSUMERS s none", "-NOGROUP No such consumer group 'none' for key name 's'");
    client.check("XINFO CONSUMERS s", "-ERR wrong number of arguments for 'xinfo|consumers' command");
    client.check("XINFO GROUPS s g", "-ERR wrong number of arguments for 'xinfo|groups' command");
    client.check("XINFO STREAM", "-ERR wrong number of arguments for 'xinfo|stream' command");
    client.check("XINFO FOO", "-ERR unknown subcommand 'FOO'. Try XINFO HELP.");
    client.check("XINFO", "-ERR wrong number of arguments for 'xinfo' command");
    client.check("SET str 1", "+OK");
    for line in ["XINFO STREAM str", "XINFO STREAM str FOO", "XINFO GROUPS str", "XINFO CONSUMERS str g"] {
        client.check(line, WRONG_TYPE);
    }
}

/// Redis 8.6 sends the options with which it recognizes repeated messages, and such messages as well.
#[test]
fn repeated_messages_of_a_primary_are_not_added() {
    // By this time, the IDs of the messages have expired.
    let mut client = TestClient::stopped_at(500_000);
    client.session.kind = SessionKind::Primary;
    client.check("XADD s IDMP producer message 1-1 f v", "$3 1-1");
    client.check("XADD s IDMP producer message * f v", "$-1");
    client.check("XADD s IDMPAUTO producer MAXLEN 9 2-1 f v", "$3 2-1");
    client.check("XADD s IDMPAUTO producer MAXLEN 9 * f v", "$-1");
    client.check("XLEN s", ":2");
}
