//! What Redis 7.2 reports about consumers, the shape of replies in RESP3, and streams among other keys.

use super::{SYNTAX, WRONG_TYPE};
use larder_pipeline::testing::TestClient;

/// Replaces each integer that may be a current timestamp or a short duration by `T`.
fn timeless(client: &mut TestClient, line: &str) -> String {
    const SHORT_MS: i64 = 60_000;
    let reply = client.run(line);
    let mut is_span = false;
    let mut masked = Vec::new();
    for word in reply.trim_end().split("\r\n") {
        let number = word.strip_prefix(':').and_then(|number| number.parse::<i64>().ok());
        let is_time = number.is_some_and(|number| number > 1_000_000_000_000);
        let is_recent = is_span && number.is_some_and(|number| (0..SHORT_MS).contains(&number));
        masked.push(if is_time || is_recent { "T" } else { word });
        is_span = matches!(word, "idle" | "inactive");
    }
    masked.join(" ")
}

#[test]
fn a_consumer_without_new_entries_is_seen_but_not_active() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XGROUP CREATE s g $", "+OK");
    client.check("XREADGROUP GROUP g c STREAMS s >", "*-1");
    let idle = "*1 *8 $4 name $1 c $7 pending :0 $4 idle T $8 inactive :-1";
    assert_eq!(timeless(&mut client, "XINFO CONSUMERS s g"), idle);
    client.check("XREADGROUP GROUP g c STREAMS s 0", "*1 *2 $1 s *0");
    client.check("XCLAIM s g c 0 9-9", "*0");
    client.check("XAUTOCLAIM s g c 0 0", "*3 $3 0-0 *0 *0");
    assert_eq!(timeless(&mut client, "XINFO CONSUMERS s g"), idle);
    client.check("XADD s 2-1 a 1", "$3 2-1");
    client.check("XREADGROUP GROUP g c STREAMS s >", "*1 *2 $1 s *1 *2 $3 2-1 *2 $1 a $1 1");
    let active = "*1 *8 $4 name $1 c $7 pending :1 $4 idle T $8 inactive T";
    assert_eq!(timeless(&mut client, "XINFO CONSUMERS s g"), active);
}

#[test]
fn claiming_creates_the_consumer_even_without_entries() {
    let mut client = TestClient::new();
    client.check("XGROUP CREATE s g $ MKSTREAM", "+OK");
    client.check("XCLAIM s g b 0 1-1", "*0");
    client.check("XAUTOCLAIM s g a 0 0", "*3 $3 0-0 *0 *0");
    assert_eq!(
        timeless(&mut client, "XINFO CONSUMERS s g"),
        "*2 *8 $4 name $1 a $7 pending :0 $4 idle T $8 inactive :-1 \
         *8 $4 name $1 b $7 pending :0 $4 idle T $8 inactive :-1"
    );
}

#[test]
fn xinfo_full_shows_pending_entries_of_each_consumer() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD s 2-1 a 2", "$3 2-1");
    client.check("XGROUP CREATE s g 0", "+OK");
    client.run("XREADGROUP GROUP g c STREAMS s >");
    client.check("XGROUP CREATECONSUMER s g d", ":1");
    client.set_protocol(3);
    let head = "%15 $6 length :2 $15 radix-tree-keys :1 $16 radix-tree-nodes :2 $17 last-generated-id $3 2-1 \
                $20 max-deleted-entry-id $3 0-0 $13 entries-added :2 $23 recorded-first-entry-id $3 1-1 \
                $13 idmp-duration :100 $12 idmp-maxsize :100 $12 pids-tracked :0 \
                $12 iids-tracked :0 $10 iids-added :0 $15 iids-duplicates :0 ";
    let group = "$6 groups *1 %8 $4 name $1 g $17 last-delivered-id $3 2-1 $12 entries-read :2 $3 lag :0 \
                 $9 pel-count :2 $12 nacked-count :0 ";
    let first = "$7 entries *1 *2 $3 1-1 *2 $1 a $1 1 ";
    let idle = "%5 $4 name $1 d $9 seen-time T $11 active-time :-1 $9 pel-count :0 $7 pending *0";
    assert_eq!(
        timeless(&mut client, "XINFO STREAM s FULL COUNT 1"),
        format!(
            "{head}{first}{group}$7 pending *1 *4 $3 1-1 $1 c T :1 $9 consumers *2 \
             %5 $4 name $1 c $9 seen-time T $11 active-time T $9 pel-count :2 $7 pending *1 *3 $3 1-1 T :1 {idle}"
        )
    );
    let both = "$7 entries *2 *2 $3 1-1 *2 $1 a $1 1 *2 $3 2-1 *2 $1 a $1 2 ";
    assert_eq!(
        timeless(&mut client, "XINFO STREAM s FULL COUNT 0"),
        format!(
            "{head}{both}{group}$7 pending *2 *4 $3 1-1 $1 c T :1 *4 $3 2-1 $1 c T :1 $9 consumers *2 \
             %5 $4 name $1 c $9 seen-time T $11 active-time T $9 pel-count :2 $7 pending *2 *3 $3 1-1 T :1 \
             *3 $3 2-1 T :1 {idle}"
        )
    );
    assert_eq!(
        timeless(&mut client, "XINFO CONSUMERS s g"),
        "*2 %4 $4 name $1 c $7 pending :2 $4 idle T $8 inactive T \
         %4 $4 name $1 d $7 pending :0 $4 idle T $8 inactive :-1"
    );
}

#[test]
fn streams_are_a_map_in_resp3() {
    let mut client = TestClient::new();
    client.set_protocol(3);
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD n NOMKSTREAM 1-1 a 1", "_");
    client.check("XREAD STREAMS s t 0 0", "%1 $1 s *1 *2 $3 1-1 *2 $1 a $1 1");
    client.check("XREAD STREAMS s s 0 0", "%2 $1 s *1 *2 $3 1-1 *2 $1 a $1 1 $1 s *1 *2 $3 1-1 *2 $1 a $1 1");
    client.check("XREAD STREAMS s $", "_");
    client.check("XRANGE s - + COUNT 0", "_");
    client.check("XGROUP CREATE s g 0", "+OK");
    client.check("XPENDING s g", "*4 :0 _ _ _");
    client.check("XREADGROUP GROUP g c STREAMS s >", "%1 $1 s *1 *2 $3 1-1 *2 $1 a $1 1");
    client.check("XREADGROUP GROUP g c STREAMS s >", "_");
    client.check("XDEL s 1-1", ":1");
    client.check("XREADGROUP GROUP g c STREAMS s 0", "%1 $1 s *1 *2 $3 1-1 _");
    client.check(
        "XINFO STREAM s",
        "%16 $6 length :0 $15 radix-tree-keys :0 $16 radix-tree-nodes :1 $17 last-generated-id $3 1-1 \
         $20 max-deleted-entry-id $3 1-1 $13 entries-added :1 $23 recorded-first-entry-id $3 0-0 \
         $13 idmp-duration :100 $12 idmp-maxsize :100 $12 pids-tracked :0 \
         $12 iids-tracked :0 $10 iids-added :0 $15 iids-duplicates :0 $6 groups :1 \
         $11 first-entry _ $10 last-entry _",
    );
    client.check(
        "XINFO GROUPS s",
        "*1 %6 $4 name $1 g $9 consumers :1 $7 pending :1 $17 last-delivered-id $3 1-1 $12 entries-read :1 $3 lag :0",
    );
    client.check("XCLAIM s g d 0 1-1", "*0");
    client.check("XPENDING s g", "*4 :0 _ _ _");
}

#[test]
fn the_idle_time_of_pending_entries_can_be_set_and_filtered() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XADD s 2-1 a 2", "$3 2-1");
    client.check("XGROUP CREATE s g 0", "+OK");
    client.run("XREADGROUP GROUP g c STREAMS s >");
    client.check("XCLAIM s g d 0 1-1 IDLE 5000000 RETRYCOUNT 9 JUSTID", "*1 $3 1-1");
    let pending = client.run("XPENDING s g IDLE 5000000 - + 10");
    assert!(pending.starts_with("*1\r\n*4\r\n$3\r\n1-1\r\n$1\r\nd\r\n:5000"), "{pending}");
    assert!(pending.ends_with(":9\r\n"), "{pending}");
    client.check("XPENDING s g IDLE 9000000 - + 10", "*0");
    client.check("XPENDING s g IDLE 5000000 - + 10 c", "*0");
    client.check("XCLAIM s g e 1000000 1-1 2-1 JUSTID", "*1 $3 1-1");
    client.check("XCLAIM s g d 0 1-1 TIME 1000 JUSTID", "*1 $3 1-1");
    client.check("XAUTOCLAIM s g f 1000000 0", "*3 $3 0-0 *1 *2 $3 1-1 *2 $1 a $1 1 *0");
    let pending = client.run("XPENDING s g - + 1");
    assert!(pending.ends_with(":10\r\n"), "the claim was a delivery: {pending}");
    client.check("XCLAIM s g d 0 1-1 TIME 99999999999999 JUSTID", "*1 $3 1-1");
    client.check("XAUTOCLAIM s g f 1000000 0", "*3 $3 0-0 *0 *0");
}

#[test]
fn the_largest_count_of_a_claim_needs_no_memory() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XGROUP CREATE s g 0", "+OK");
    client.run("XREADGROUP GROUP g c STREAMS s >");
    client.check("XAUTOCLAIM s g d 0 0 COUNT 576460752303423487 JUSTID", "*3 $3 0-0 *1 $3 1-1 *0");
}

#[test]
fn an_approximate_trim_removes_whole_nodes_up_to_its_limit() {
    let mut client = TestClient::with_settings(Default::default(), &[("stream-node-max-entries", "10")]);
    for n in 1..=100 {
        client.check(&format!("XADD s {n} a 1"), &format!("${} {n}-0", format!("{n}-0").len()));
    }
    client.check("XTRIM s MAXLEN ~ 95", ":0");
    client.check("XTRIM s MAXLEN ~ 85", ":10");
    client.check("XTRIM s MAXLEN ~ 0 LIMIT 9", ":0");
    client.check("XTRIM s MAXLEN ~ 0 LIMIT 25", ":20");
    client.check("XTRIM s MINID ~ 45", ":10");
    client.check("XADD s MINID ~ 60 LIMIT 10 101 a 1", "$5 101-0");
    client.check("XLEN s", ":51");
    client.check("XTRIM s MINID 55", ":4");
    client.check("XTRIM s MAXLEN ~ 0 LIMIT 0", ":47");
    client.check("XLEN s", ":0");
}

#[test]
fn ids_follow_the_clock_and_never_go_back() {
    let mut client = TestClient::new();
    let first = client.run("XADD s * a 1");
    let ms: u64 = first.split("\r\n").nth(1).and_then(|id| id.split('-').next()).unwrap().parse().unwrap();
    assert!(ms > 1_700_000_000_000, "{first}");
    client.check("XADD s 9999999999999-5 a 1", "$15 9999999999999-5");
    client.check("XADD s * a 1", "$15 9999999999999-6");
    client.check("XADD s 9999999999999-* a 1", "$15 9999999999999-7");
    client.check("XADD s 1-* a 1", super::TOO_SMALL);
}

#[test]
fn a_stream_is_renamed_copied_and_deleted_like_any_key() {
    let mut client = TestClient::new();
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XGROUP CREATE s g 0", "+OK");
    client.run("XREADGROUP GROUP g c STREAMS s >");
    client.check("COPY s t", ":1");
    client.check("XACK t g 1-1", ":1");
    client.check("XPENDING s g", "*4 :1 $3 1-1 $3 1-1 *1 *2 $1 c $1 1");
    client.check("RENAME s u", "+OK");
    client.check("XPENDING u g", "*4 :1 $3 1-1 $3 1-1 *1 *2 $1 c $1 1");
    client.check("XLEN s", ":0");
    for line in ["GET u", "INCR u", "APPEND u x"] {
        client.check(line, WRONG_TYPE);
    }
    client.check("SET u over", "+OK");
    client.check("DEL t", ":1");
    client.check("FLUSHALL", "+OK");
    assert_eq!(client.node.store.used_bytes(), 0);
}

#[test]
fn the_memory_of_a_stream_and_its_groups_is_counted_and_freed() {
    let mut client = TestClient::new();
    client.check("XGROUP CREATE s g 0 MKSTREAM", "+OK");
    let empty = client.node.store.used_bytes();
    for n in 1..=5_000 {
        client.run(&format!("XADD s {n} field value:{n}"));
    }
    let entries = client.node.store.used_bytes();
    assert!(entries > empty + 50_000, "{entries}");
    client.run("XREADGROUP GROUP g c STREAMS s >");
    let pending = client.node.store.used_bytes();
    assert!(pending > entries + 50_000, "{pending} after {entries}");
    client.check("XGROUP DESTROY s g", ":1");
    let without = client.node.store.used_bytes();
    assert!(without <= entries, "{without} after {entries}");
    client.check("XTRIM s MAXLEN 0", ":5000");
    let trimmed = client.node.store.used_bytes();
    assert!(trimmed < entries / 2, "{trimmed} after {entries}");
}

#[test]
fn names_in_errors_end_at_a_nul_byte() {
    let mut client = TestClient::new();
    client.check(r#"XPENDING "a\x00b" "c\x00d""#, "-NOGROUP No such key 'a' or consumer group 'c'");
    client.check(r#"XPENDING "a\r\nb" g"#, "-NOGROUP No such key 'a  b' or consumer group 'g'");
    client.check("XADD s 1-1 a 1", "$3 1-1");
    client.check("XGROUP CREATE s g 0", "+OK");
    client.check(r#"XCLAIM s g c 0 1-1 "x\x00y""#, "-ERR Unrecognized XCLAIM option 'x'");
    client.check("XREADGROUP GROUP STREAMS c COUNT 1 NOACK", SYNTAX);
}

#[test]
fn the_first_half_of_the_arguments_after_streams_are_keys() {
    let mut client = TestClient::new();
    client.check("COMMAND GETKEYS XREAD COUNT 2 STREAMS a b 0 0", "*2 $1 a $1 b");
    client.check("COMMAND GETKEYS XREADGROUP GROUP g c STREAMS a b > >", "*2 $1 a $1 b");
    client.check("COMMAND GETKEYS XREADGROUP NOACK GROUP g STREAMS STREAMS a >", "*1 $1 a");
    client.check("COMMAND GETKEYS XGROUP CREATE s g 0", "*1 $1 s");
    let info = client.run("COMMAND INFO XREADGROUP").replace("\r\n", " ");
    assert!(info.contains("$7 keyword $7 STREAMS $9 startfrom :4"), "{info}");
}

#[test]
fn help_lists_the_subcommands() {
    let mut client = TestClient::new();
    assert!(client.run("XGROUP HELP").contains("+CREATECONSUMER key group consumer\r\n"));
    assert!(client.run("XINFO HELP").contains("+CONSUMERS key group\r\n"));
    client.check("XINFO HELP x", "-ERR wrong number of arguments for 'xinfo|help' command");
}
