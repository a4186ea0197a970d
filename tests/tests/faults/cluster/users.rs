//! Users that all nodes have.

use crate::cluster::side_by_side;
use larder_tests::cluster::Cluster;
use larder_tests::load::Peak;

#[test]
fn a_user_is_the_same_on_all_nodes() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    cluster.client(0).check("ACL SETUSER alice on >pw ~a* +@all", "OK");
    cluster.wait_until("all have the user", |cluster| {
        (0..3).all(|node| cluster.client(node).text("AUTH alice pw") == "OK")
    });
    for node in 0..3 {
        let mut alice = cluster.client(node);
        alice.check("AUTH alice pw", "OK");
        // Whichever node has the keys.
        for number in 0..20 {
            alice.check(&format!("SET a{number} x"), "OK");
            alice.check(&format!("GET b{number}"), "NOPERM No permissions to access a key");
            let script = format!("EVAL \"return redis.pcall('get', 'b{{a{number}}}')\" 1 a{number}");
            alice.check(&script, "ERR ACL failure in script: No permissions to access a key");
            alice.check(&format!("EVAL \"return redis.call('get', KEYS[1])\" 1 a{number}"), "x");
            alice.check(
                &format!("SORT a{{{number}}}list GET a{{{number}}}*"),
                "ERR GET option of SORT denied due to insufficient ACL permissions.",
            );
        }
    }
    // Nodes need no user for each other.
    cluster.client(0).check("ACL SETUSER admin on nopass +@all", "OK");
    cluster.client(1).check("ACL SETUSER default off", "OK");
    cluster.wait_until("no node is open", |cluster| {
        (0..3).all(|node| cluster.client(node).text("PING").starts_with("NOAUTH"))
    });
    cluster.kill(2);
    cluster.run(2);
    cluster
        .wait_until("the node has come back with the user", |cluster| cluster.client(2).text("AUTH alice pw") == "OK");
    let mut alice = cluster.client(2);
    alice.check("AUTH alice pw", "OK");
    for number in 20..40 {
        alice.check(&format!("SET a{number} x"), "OK");
    }
    let mut admin = cluster.client(1);
    admin.check("AUTH admin x", "OK");
    admin.check("ACL DELUSER alice", "1");
    cluster.wait_until("the user is gone", |cluster| {
        (0..3).all(|node| cluster.client(node).text("AUTH alice pw").starts_with("WRONGPASS"))
    });
}

#[test]
fn a_restarted_node_has_the_users_for_its_first_client() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0")]);
    cluster.client(0).check_all(&["ACL SETUSER alice on >pw +@all", "ACL SETUSER default resetpass >secret"], "OK");
    cluster.wait_until("all have the users", |cluster| {
        (0..3).all(|node| cluster.client(node).text("PING").starts_with("NOAUTH"))
    });
    for node in 0..3 {
        cluster.kill(node);
    }
    // Each starts alone, so only its own log can tell it.
    for node in 0..3 {
        cluster.run(node);
        let mut client = cluster.client(node);
        client.check_matches("PING", "NOAUTH *");
        client.check("AUTH alice pw", "OK");
        cluster.kill(node);
    }
}

#[test]
fn a_restarted_node_disconnects_the_clients_that_came_before_it_knew_of_a_password() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0"), ("--cluster-secret", "hush")]);
    cluster.kill(2);
    let mut admin = cluster.client(0);
    admin.check("ACL SETUSER default resetpass >secret", "OK");
    for node in 0..2 {
        cluster.pause(node);
    }
    cluster.run(2);
    let mut early = cluster.client(2);
    early.check("CONFIG GET cluster-secret", r#"["cluster-secret", ""]"#);
    for node in 0..2 {
        cluster.resume(node);
    }
    early.expect_closed();
    cluster.client(2).check_matches("PING", "NOAUTH *");
    // As in Redis, a client that came before the change stays logged in.
    admin.check("PING", "PONG");
}

#[test]
fn a_new_or_emptied_node_takes_no_clients_until_it_has_the_users() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0")]);
    cluster.client(0).check("ACL SETUSER default resetpass >secret", "OK");
    let new = cluster.add();
    for node in [new, 2] {
        if node != new {
            cluster.kill(node);
            cluster.empty(node);
        }
        let others = cluster.running_nodes();
        for &other in &others {
            cluster.pause(other);
        }
        cluster.run(node);
        cluster
            .client(node)
            .check_matches("CONFIG GET cluster-secret", "LOADING the node has not joined a cluster yet*");
        for &other in &others {
            cluster.resume(other);
        }
        cluster.wait_until("the node needs the password", |cluster| {
            let reply = cluster.client(node).text("PING");
            assert_ne!(reply, "PONG");
            reply.starts_with("NOAUTH")
        });
    }
}

#[test]
fn replicas_follow_without_a_user() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "2")]);
    cluster.wait_until_healthy();
    let primary = cluster.primary_of("k");
    let replica = cluster.replicas_of(primary)[0];
    let mut admin = cluster.client(primary);
    admin.check("ACL SETUSER admin on nopass +@all ~* &*", "OK");
    admin.check("ACL SETUSER default off", "OK");
    cluster.kill(replica);
    cluster.run(replica);
    cluster.wait_until("the replica follows again", |cluster| {
        let mut client = cluster.client(replica);
        client.text("AUTH admin x") == "OK" && client.text("INFO replication").contains("master_link_status:up")
    });
}

#[test]
fn limits_count_clients_and_no_other_nodes() {
    let _permit = side_by_side();
    let cluster = Cluster::start(3, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    let mut clients: Vec<_> = (0..3).map(|node| cluster.client(node)).collect();
    clients[0].check("ACL SETUSER default max-connections=1", "OK");
    for client in &mut clients {
        cluster.wait_until("the node has the limit", |_| client.text("ACL LIST").contains("max-connections=1"));
        client.check("PING", "PONG");
    }
    for (node, client) in clients.iter_mut().enumerate() {
        (0..20).for_each(|number| client.check(&format!("SET k{number} x"), "OK"));
        cluster.client(node).check_matches("PING", "CONNLIMIT *");
    }
}

#[test]
fn permissions_and_limits_hold_through_every_node() {
    let _permit = side_by_side();
    let cluster = Cluster::start(2, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    cluster.client(0).check("ACL SETUSER u on nopass max-reply-memory=2mb db=0 ~a:* +@all (db=1 ~b:* +@all)", "OK");
    cluster
        .wait_until("both have the user", |cluster| (0..2).all(|node| cluster.client(node).text("AUTH u x") == "OK"));
    cluster.client(0).call_words(&["SET", "a:big", &"x".repeat(1_000_000)]);
    let peaks = [0, 1].map(|node| Peak::of(cluster.process_id(node)));
    for node in 0..2 {
        let mut user = cluster.client(node);
        user.check("AUTH u x", "OK");
        ["MULTI", "SELECT 1", "SET a:1 x", "EXEC"].into_iter().for_each(|line| user.send(line));
        ["OK", "QUEUED", "NOPERM *", "EXECABORT *"].into_iter().for_each(|reply| user.expect_matches(reply));
        // One pipeline, whose last read depends on the transaction before it.
        user.send_raw("MULTI\r\nSELECT 1\r\nSET b:1 x\r\nEXEC\r\nGET b:1\r\nSELECT 0\r\n");
        ["OK", "QUEUED", "QUEUED", "[OK, OK]", "x", "OK"].into_iter().for_each(|reply| user.expect(reply));
        user.check_matches(&format!("MGET{}", " a:big".repeat(300)), "ERR * exceeds max-reply-memory*");
    }
    let growths = peaks.map(Peak::growth);
    assert!(growths.iter().all(|&growth| growth < 40 << 20), "the peaks have grown by {growths:?} bytes");
}

#[test]
fn the_scripts_of_a_restricted_user_keep_their_place_in_a_forwarded_pipeline() {
    let _permit = side_by_side();
    let cluster = Cluster::start(2, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    cluster.client(0).check("ACL SETUSER u on nopass ~* +@all -@dangerous", "OK");
    cluster
        .wait_until("both have the user", |cluster| (0..2).all(|node| cluster.client(node).text("AUTH u x") == "OK"));
    let mut user = cluster.client(1 - cluster.primary_of("count"));
    user.check("AUTH u x", "OK");
    let script = "EVAL \"return redis.call('INCR', KEYS[1])\" 1 count\r\n";
    user.send_raw(format!("INCR count\r\n{script}INCR count\r\nMULTI\r\n{script}EXEC\r\n").repeat(50));
    for before in (0..200).step_by(4) {
        (1..=3).for_each(|step| user.expect(&(before + step).to_string()));
        ["OK", "QUEUED", &format!("[{}]", before + 4)].into_iter().for_each(|reply| user.expect(reply));
    }
}

#[test]
fn replies_to_a_forwarded_pipeline_do_not_pile_up_at_their_node() {
    let _permit = side_by_side();
    let cluster = Cluster::start(2, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    let owner = cluster.primary_of("h");
    let mut direct = cluster.client(owner);
    direct.call_words(&["HSET", "h", "f", "x".repeat(1_000_000).as_str()]);
    let peak = Peak::of(cluster.process_id(owner));
    let mut client = cluster.client(1 - owner);
    client.send_raw("HGET h f\r\n".repeat(200) + "HSET h done 1\r\n");
    cluster.wait_until("all have run", |_| direct.int("HEXISTS h done") == 1);
    let growth = peak.growth();
    assert!(growth < 40 << 20, "the peak has grown by {growth} bytes");
}
