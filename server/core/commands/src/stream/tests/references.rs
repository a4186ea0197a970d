//! Deleting entries with regard to groups, and claiming idle ones while reading. Replies are those of Redis 8.8.

use super::{INVALID_ID, SYNTAX, WRONG_TYPE};
use larder_pipeline::testing::TestClient;
use larder_store::StoreOptions;

/// A stream `s` with the entries 1-1 to `entries`-1, all delivered to a consumer of the groups `g` and `h`.
fn delivered(client: &mut TestClient, entries: usize) {
    for id in 1..=entries {
        client.run(&format!("XADD s {id}-1 a 1"));
    }
    for group in ["g", "h"] {
        client.check(&format!("XGROUP CREATE s {group} 0"), "+OK");
        client.run(&format!("XREADGROUP GROUP {group} c STREAMS s >"));
    }
}

/// The reply to a line, with line ends as spaces.
fn reply_to(client: &mut TestClient, line: &str) -> String {
    client.run(line).trim_end().replace("\r\n", " ")
}

/// The entries that a group has pending.
fn pending(client: &mut TestClient, group: &str) -> String {
    let reply = reply_to(client, &format!("XPENDING s {group} - + 1000"));
    let ids = reply.split(' ').filter(|word| word.ends_with("-1") && !word.starts_with(['$', ':']));
    ids.collect::<Vec<_>>().join(" ")
}

fn ids(client: &mut TestClient) -> String {
    let reply = reply_to(client, "XRANGE s - +");
    reply.split(' ').filter(|word| word.ends_with("-1")).collect::<Vec<_>>().join(" ")
}

#[test]
fn an_entry_is_deleted_with_or_without_its_references() {
    let mut client = TestClient::new();
    delivered(&mut client, 4);
    client.check("XDELEX s KEEPREF IDS 1 1-1", "*1 :1");
    client.check("XDELEX s DELREF IDS 2 2-1 9-9", "*2 :1 :-1");
    assert_eq!((pending(&mut client, "g"), ids(&mut client)), ("1-1 3-1 4-1".into(), "3-1 4-1".into()));
    client.check("XDELEX s ACKED IDS 1 3-1", "*1 :2");
    client.check("XACK s g 3-1", ":1");
    client.check("XDELEX s IDS 1 3-1 ACKED", "*1 :2");
    client.check("XACK s h 3-1", ":1");
    client.check("XDELEX s ACKED IDS 1 3-1", "*1 :1");
    // A reference can outlive its entry.
    client.check("XDELEX s ACKED IDS 1 1-1", "*1 :2");
    client.check("XDELEX s DELREF IDS 1 1-1", "*1 :-1");
    assert_eq!(pending(&mut client, "g"), "4-1");
    // No group has read this entry yet.
    client.run("XADD s 5-1 a 1");
    client.check("XDELEX s ACKED IDS 1 5-1", "*1 :2");
    client.check("XDELEX none ACKED IDS 2 3-1 4-1", "*2 :-1 :-1");
}

#[test]
fn acknowledged_entries_are_deleted_at_once() {
    let mut client = TestClient::new();
    delivered(&mut client, 5);
    client.check("XACKDEL s g ACKED IDS 2 1-1 2-1", "*2 :2 :2");
    client.check("XACKDEL s g ACKED IDS 2 1-1 2-1", "*2 :-1 :-1");
    client.check("XACKDEL s h ACKED IDS 2 1-1 2-1", "*2 :1 :1");
    client.check("XACKDEL s g DELREF IDS 1 3-1", "*1 :1");
    client.check("XACKDEL s g KEEPREF IDS 2 4-1 4-1", "*2 :1 :-1");
    assert_eq!((pending(&mut client, "g"), pending(&mut client, "h")), ("5-1".into(), "4-1 5-1".into()));
    client.check("XACKDEL s h IDS 1 4-1", "*1 :1");
    client.check("XACKDEL s none IDS 1 x", "*1 :-1");
    client.check("XACKDEL none g IDS 1 x", "*1 :-1");
}

#[test]
fn invalid_lists_of_ids_are_rejected() {
    let mut client = TestClient::new();
    delivered(&mut client, 1);
    client.run("SET text x");
    for (options, error) in [
        ("IDS 2 1-1", "-ERR The `numids` parameter must match the number of arguments"),
        ("IDS 0 1-1", "-ERR Number of IDs must be a positive integer"),
        ("IDS x 1-1", "-ERR Number of IDs must be a positive integer"),
        ("IDS 1 1-1 2-1", SYNTAX),
        ("KEEPREF DELREF IDS 1 1-1", SYNTAX),
        ("NONE IDS 1 1-1", SYNTAX),
        ("IDS 1 x", INVALID_ID),
    ] {
        client.check(&format!("XDELEX s {options}"), error);
        client.check(&format!("XACKDEL s g {options}"), error);
    }
    client.check("XDELEX text IDS 5 x", WRONG_TYPE);
    client.check("XACKDEL text g IDS 5 x", WRONG_TYPE);
    client.check("XDELEX s IDS 1", "-ERR wrong number of arguments for 'xdelex' command");
}

#[test]
#[expect(clippy::single_range_in_vec_init, reason = "these are lists of ranges")]
fn trimming_can_release_references_or_spare_them() {
    for (acknowledged, trim, reply, left) in [
        (vec![], "MAXLEN ~ 120 DELREF", ":230", vec![231..=350]),
        (vec![], "MINID ~ 230-0 DELREF", ":229", vec![230..=350]),
        (vec![], "MAXLEN ~ 120 LIMIT 150 DELREF", ":100", vec![101..=350]),
        (vec![1..=150, 220..=240], "MAXLEN ~ 0 ACKED", ":171", vec![151..=219, 241..=350]),
        (vec![1..=150, 220..=240], "ACKED MAXLEN 190", ":150", vec![151..=350]),
        (vec![1..=150, 220..=240], "MINID 230-0 ACKED", ":160", vec![151..=219, 230..=350]),
        (vec![30..=150], "MAXLEN 300 ACKED", ":50", vec![1..=29, 80..=350]),
        (vec![30..=150], "MAXLEN ~ 0 LIMIT 100 ACKED", ":71", vec![1..=29, 101..=350]),
        (vec![30..=150], "MAXLEN ~ 0 LIMIT 71 ACKED", ":0", vec![1..=350]),
    ] {
        let (mut client, replica) = TestClient::primary_with_replica(StoreOptions::default());
        delivered(&mut client, 350);
        for id in acknowledged.into_iter().flatten() {
            client.run(&format!("XACK s g {id}-1"));
            client.run(&format!("XACK s h {id}-1"));
        }
        client.stream(replica);
        client.check(&format!("XTRIM s {trim}"), reply);
        let left: Vec<String> = left.into_iter().flatten().map(|id| format!("{id}-1")).collect();
        assert_eq!(ids(&mut client), left.join(" "), "{trim}");
        let unknown = client.stream(replica).into_iter().find(|words| {
            !["MULTI", "EXEC", "XTRIM", "XDEL", "XACK"].iter().any(|name| name.as_bytes() == &words[0][..])
                || words.iter().any(|word| &word[..] == b"ACKED" || &word[..] == b"DELREF")
        });
        assert_eq!(unknown, None, "{trim}");
        if trim.contains("DELREF") {
            assert_eq!(pending(&mut client, "g"), left.join(" "), "{trim}");
        }
    }
    let mut client = TestClient::new();
    delivered(&mut client, 2);
    client.check("XADD s ACKED MAXLEN 1 3-1 a 1", "$3 3-1");
    client.check("XADD s MAXLEN 2 DELREF 4-1 a 1", "$3 4-1");
    assert_eq!((ids(&mut client), pending(&mut client, "h")), ("3-1 4-1".into(), String::new()));
    client.check("XADD s ACKED DELREF 5-1 a 1", INVALID_ID);
    client.check("XTRIM s MAXLEN 0 KEEPREF DELREF", SYNTAX);
}

#[test]
fn a_reader_claims_idle_entries_first() {
    let mut client = TestClient::new().stopped();
    for id in 1..=3 {
        client.run(&format!("XADD s {id}-1 a 1"));
    }
    client.check("XGROUP CREATE s g 0", "+OK");
    client.run("XREADGROUP GROUP g c COUNT 2 STREAMS s >");
    client.run("XCLAIM s g c 0 2-1 IDLE 500000 JUSTID");
    let entry = |id: &str| format!("$3 {id} *2 $1 a $1 1");
    // Nothing has been idle for so long, and the new entry has not been delivered before.
    let new = format!("*1 *2 $1 s *1 *4 {} :0 :0", entry("3-1"));
    client.check("XREADGROUP GROUP g d CLAIM 1000000 STREAMS s >", &new);
    client.run("XCLAIM s g c 0 1-1 IDLE 300000 JUSTID");
    let reply = reply_to(&mut client, "XREADGROUP GROUP g d CLAIM 200000 COUNT 1 STREAMS s >");
    assert!(reply.contains("2-1") && reply.ends_with(":1") && !reply.contains("1-1 *2"), "{reply}");
    let reply = reply_to(&mut client, "XREADGROUP GROUP g d CLAIM 200000 STREAMS s >");
    assert!(reply.starts_with(&format!("*1 *2 $1 s *1 *4 {} :300", entry("1-1"))) && reply.ends_with(":1"), "{reply}");
    client.check("XREADGROUP GROUP g d CLAIM 200000 STREAMS s >", "*-1");
    // A deleted entry stays pending.
    client.run("XDEL s 2-1");
    let reply = reply_to(&mut client, "XREADGROUP GROUP g e CLAIM 0 STREAMS s >");
    assert!(reply.starts_with("*1 *2 $1 s *2 *4 ") && !reply.contains("2-1"), "{reply}");
    client.check("XREADGROUP GROUP g e CLAIM x STREAMS s >", "-ERR min-idle-time is not an integer or out of range");
    client.check("XREADGROUP GROUP g e CLAIM -1 STREAMS s >", "-ERR min-idle-time must be a positive integer");
    client.check(
        "XREAD CLAIM 0 STREAMS s 0",
        "-ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.",
    );
}
