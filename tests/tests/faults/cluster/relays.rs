//! On `forward-port`, messages and invalidations arrive from all shards, through failovers and joins.

use crate::cluster::faces::{Faces, figure};
use crate::cluster::moves::wait_until_even;
use crate::cluster::side_by_side;
use larder_client::resp::Reply;
use larder_tests::cluster::WAIT_MAX;
use larder_tests::{TestClient, render, wait_long, wait_until};

const FLUSH: &str = r#"["invalidate", nil]"#;

fn resp3(mut client: TestClient) -> TestClient {
    client.check_matches("HELLO 3", "*");
    client
}

/// Waits until a RESP3 client has at least `count` pushes. Returns them sorted.
#[track_caller]
fn pushes(client: &mut TestClient, count: usize) -> Vec<String> {
    let mut all = Vec::new();
    wait_long(WAIT_MAX, &format!("{count} pushes arrive"), || {
        client.check("PING", "PONG");
        all.extend(client.connection().take_pushes().into_iter().map(|push| render(&Reply::Array(push))));
        (all.len() >= count, format!("{all:?}"))
    });
    all.sort();
    all
}

fn invalidation(key: &str) -> String {
    format!(r#"["invalidate", ["{key}"]]"#)
}

/// Sends each kind of message for thirty keys. Each must arrive once.
#[track_caller]
fn check_messages(writer: &mut TestClient, listener: &mut TestClient) {
    let mut expected = Vec::new();
    for number in 0..30 {
        let key = format!("key{number}");
        writer.check(&format!("SET {key} 1 PX 1"), "OK");
        writer.check(&format!("EVAL \"return redis.call('publish', 'news', KEYS[1])\" 1 {key}"), "1");
        writer.check("MULTI", "OK");
        writer.check_all(&[&format!("EXISTS other{number}"), &format!("PUBLISH news other{number}")], "QUEUED");
        writer.check("EXEC", "[0, 1]");
        expected.push(format!(r#"["message", "__keyevent@0__:expired", "{key}"]"#));
        expected.push(format!(r#"["message", "news", "{key}"]"#));
        expected.push(format!(r#"["message", "news", "other{number}"]"#));
    }
    for channel in ["a", "b"] {
        let ask = |question: &str| format!("EVAL \"return redis.call('pubsub', {question})\" 1 {channel}");
        writer.check(&ask("'numsub', 'news'"), r#"["news", 1]"#);
        writer.check(&ask("'channels', 'n*'"), r#"["news"]"#);
        writer.check(&ask("'shardnumsub', 'a'"), r#"["a", 1]"#);
        writer.check(&format!("SPUBLISH {channel} text"), "1");
        expected.push(format!(r#"["smessage", "{channel}", "text"]"#));
    }
    expected.sort();
    assert_eq!(pushes(listener, expected.len()), expected);
}

#[test]
fn all_messages_arrive_once_after_a_failover_and_a_join() {
    let _permit = side_by_side();
    let mut faces = Faces::start(4, &[("--cluster-replicas", "1")]);
    let [(primary, replica), (_, far_replica)] = faces.two_shards();
    let (mut writer, mut listener) = (faces.plain(primary), resp3(faces.plain(replica)));
    writer.check("CONFIG SET notify-keyspace-events Ex", "OK");
    listener.send("SUBSCRIBE news __keyevent@0__:expired");
    listener.send("SSUBSCRIBE a b");
    for _ in 0..4 {
        listener.expect_matches("*subscribe*");
    }
    check_messages(&mut writer, &mut listener);
    faces.fail_over_to(far_replica);
    check_messages(&mut writer, &mut listener);
    faces.join();
    faces.join();
    wait_until_even(&faces.cluster, 3);
    check_messages(&mut writer, &mut listener);

    drop(listener);
    let mut far = faces.plain(far_replica);
    wait_until("the other nodes relay nothing", || far.int("PUBLISH news late") == 0);
}

#[test]
fn a_replica_reports_no_deletion_of_keys_that_have_moved() {
    let _permit = side_by_side();
    let mut faces = Faces::start(4, &[("--cluster-replicas", "1"), ("--notify-keyspace-events", "Eg")]);
    let [(primary, replica), _] = faces.two_shards();
    let mut writer = faces.plain(primary);
    for number in 0..300 {
        writer.check(&format!("SET key{number} 1"), "OK");
    }
    let mut listener = resp3(faces.cluster.client(replica));
    listener.send("SUBSCRIBE __keyevent@0__:del");
    listener.expect_matches("*subscribe*");
    let before = faces.cluster.client(primary).int("DBSIZE");
    faces.join();
    faces.join();
    wait_until_even(&faces.cluster, 3);
    let primary = (0..6).find(|node| faces.cluster.replicas_of(*node).contains(&replica)).unwrap_or(replica);
    wait_until("keys have left the replica", || faces.cluster.client(replica).int("DBSIZE") < before);
    let key = faces.key_of(primary, "last");
    writer.check(&format!("SET {key} 1"), "OK");
    writer.check(&format!("DEL {key}"), "1");
    assert_eq!(pushes(&mut listener, 1), [format!(r#"["message", "__keyevent@0__:del", "{key}"]"#)]);
}

#[test]
fn the_subscribers_of_a_replica_do_not_depend_on_its_primary() {
    let _permit = side_by_side();
    let flags = [("--cluster-replicas", "1"), ("--cluster-node-timeout", "60000")];
    let mut faces = Faces::start(4, &flags);
    let [(primary, replica), (far_primary, _)] = faces.two_shards();
    let (mut near, mut far) = (faces.cluster.client(replica), faces.cluster.client(far_primary));
    for client in [&mut near, &mut far] {
        wait_until("messages go to each node", || {
            client.int("PUBLISH probe 1");
            faces.cluster.client(primary).text("INFO commandstats").contains("cluster|deliver")
        });
        faces.cluster.client(primary).check("CONFIG RESETSTAT", "OK");
    }
    let mut listeners = [faces.cluster.client(replica), faces.cluster.client(primary), faces.plain(replica)].map(resp3);
    for listener in &mut listeners {
        listener.send("SUBSCRIBE news");
        listener.expect_matches("*subscribe*");
    }
    let [on_replica, on_primary, on_forward_port] = &mut listeners;
    for listener in [&mut *on_replica, &mut *on_primary] {
        listener.send("SSUBSCRIBE b");
        listener.expect_matches("*subscribe*");
    }

    faces.cluster.pause(primary);
    far.check("PUBLISH news far", "0");
    near.check("PUBLISH news near", "2");
    near.check("SPUBLISH b near", "1");
    let expected = [r#"["message", "news", "far"]"#, r#"["message", "news", "near"]"#, r#"["smessage", "b", "near"]"#];
    assert_eq!(pushes(on_replica, 3), expected);
    assert_eq!(pushes(on_forward_port, 2), expected[..2]);

    faces.cluster.resume(primary);
    assert_eq!(pushes(on_primary, 3), expected);
    // Nothing comes a second time through the stream.
    let mut owner = faces.cluster.client(primary);
    wait_until("the primary serves", || !owner.call("SPUBLISH b last").is_error());
    assert_eq!(pushes(on_replica, 1), [r#"["smessage", "b", "last"]"#]);
}

#[test]
fn a_replica_that_counts_as_failed_gets_its_messages_when_it_resumes() {
    let _permit = side_by_side();
    let mut faces = Faces::start(4, &[("--cluster-replicas", "1")]);
    let [(_, replica), (far_primary, _)] = faces.two_shards();
    let (mut writer, mut listener) = (faces.plain(far_primary), resp3(faces.plain(replica)));
    listener.send("SUBSCRIBE news");
    listener.expect_matches("*subscribe*");
    wait_until("messages go to each node", || {
        writer.int("PUBLISH probe 1");
        faces.cluster.client(replica).text("INFO commandstats").contains("cluster|deliver")
    });
    faces.cluster.pause(replica);
    wait_until("the replica counts as failed", || writer.text("CLUSTER NODES").contains("fail"));
    writer.int("PUBLISH news late");
    faces.cluster.resume(replica);
    assert_eq!(pushes(&mut listener, 1), [r#"["message", "news", "late"]"#]);
}

#[test]
fn a_shard_message_of_a_transaction_or_script_reaches_its_shard_from_any_node() {
    let _permit = side_by_side();
    let faces = Faces::start(4, &[("--cluster-replicas", "1")]);
    let [(primary, replica), _] = faces.two_shards();
    let mut listeners = [faces.cluster.client(primary), faces.cluster.client(replica), faces.plain(replica)].map(resp3);
    for listener in &mut listeners {
        listener.send("SSUBSCRIBE b");
        listener.expect_matches("*subscribe*");
    }
    let mut expected = Vec::new();
    let mut transact = |mut writer: TestClient, read: &str, text: String| {
        writer.check("MULTI", "OK");
        writer.check_all(&[read, &format!("SPUBLISH b {text}")], "QUEUED");
        writer.check_matches("EXEC", "[*, *]");
        expected.push(text);
    };
    transact(faces.cluster.client(replica), "PING", "port".to_owned());
    for node in 0..4 {
        // The key is on the other shard.
        transact(faces.plain(node), "GET a", format!("key{node}"));
        transact(faces.plain(node), "PING", format!("none{node}"));
    }
    faces.plain(replica).int("EVAL \"return redis.call('spublish', 'b', 'script')\" 1 a");
    expected.push("script".to_owned());
    expected.sort();
    let expected: Vec<String> = expected.iter().map(|text| format!(r#"["smessage", "b", "{text}"]"#)).collect();
    for listener in &mut listeners {
        assert_eq!(pushes(listener, expected.len()), expected);
    }
}

#[test]
fn tracking_covers_all_shards_in_every_mode() {
    let _permit = side_by_side();
    let faces = Faces::start(3, &[("--cluster-replicas", "0")]);
    let keys = [0, 1, 2].map(|node| faces.key_of(node, "user:"));
    let mut expected = keys.clone().map(|key| invalidation(&key)).to_vec();
    expected.sort();
    let mut writer = faces.plain(1);
    let mut write_all = |keys: &[String]| {
        for key in keys {
            writer.check(&format!("SET {key} new"), "OK");
        }
    };
    let unread = [0, 1, 2].map(|node| faces.key_of(node, "unread:"));
    for (options, before_read) in [("", None), ("OPTIN", Some("CLIENT CACHING YES")), ("BCAST PREFIX user:", None)] {
        let mut client = resp3(faces.plain(0));
        client.check(&format!("CLIENT TRACKING ON {options}"), "OK");
        for (key, other) in keys.iter().zip(&unread) {
            if let Some(command) = before_read {
                client.check_matches(&format!("GET {other}"), "*");
                client.check(command, "OK");
            }
            assert!(!client.call(&format!("GET {key}")).is_error());
        }
        write_all(&unread);
        write_all(&keys);
        assert_eq!(pushes(&mut client, 3), expected, "{options}");
    }

    let mut client = resp3(faces.plain(0));
    client.check("CLIENT TRACKING ON NOLOOP", "OK");
    client.check(&format!("MGET {} {}", keys[1], keys[2]), r#"["new", "new"]"#);
    client.check(&format!("SET {} own", keys[1]), "OK");
    write_all(&keys[2..]);
    assert_eq!(pushes(&mut client, 1), [invalidation(&keys[2])]);

    let (mut reader, mut listener) = (faces.plain(0), faces.plain(0));
    reader.check(&format!("CLIENT TRACKING ON REDIRECT {}", listener.int("CLIENT ID")), "OK");
    listener.check_matches("SUBSCRIBE __redis__:invalidate", "*");
    reader.check(&format!("GET {}", keys[2]), "new");
    write_all(&keys[2..]);
    listener.expect(&format!(r#"["message", "__redis__:invalidate", ["{}"]]"#, keys[2]));

    drop((client, reader, listener));
    let mut far = faces.cluster.client(2);
    wait_until("the other nodes track nothing", || figure(&mut far, "INFO", "tracking_clients") == 0);
}

#[test]
fn a_tracking_client_keeps_no_old_value_after_a_crash() {
    let _permit = side_by_side();
    let mut faces = Faces::start(4, &[("--cluster-replicas", "1")]);
    let [(near, _), (far, far_replica)] = faces.two_shards();
    let (mut writer, mut client) = (faces.plain(near), resp3(faces.plain(near)));
    client.check("CLIENT TRACKING ON", "OK");
    writer.check("SET a old", "OK");
    writer.check("WAIT 1 0", "1");
    client.check("GET a", "old");
    faces.cluster.kill(far);
    assert!(pushes(&mut client, 1).contains(&FLUSH.to_owned()));

    faces.cluster.wait_until("the replica has taken over", |cluster| cluster.primary_of("a") == far_replica);
    client.check("GET a", "old");
    client.connection().take_pushes();
    writer.check("SET a new", "OK");
    let after = pushes(&mut client, 1);
    assert!(after.contains(&invalidation("a")) || after.contains(&FLUSH.to_owned()), "{after:?}");
}
