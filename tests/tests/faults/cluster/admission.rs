//! Which nodes may join, and that all nodes need the same password, wherever it comes from.

use crate::cluster::side_by_side;
use larder_tests::cluster::Cluster;
use larder_tests::http::get;
use larder_tests::{Launch, ProgramOutput, TestClient, free_address, render};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

const NO_REPLICAS: (&str, &str) = ("--cluster-replicas", "0");
const NOT_JOINED: &str = "LOADING the node has not joined a cluster yet*";

fn accepts(cluster: &Cluster, node: usize, login: &str) -> bool {
    // A node that learns of its first password closes the connections from before.
    let words: Vec<&str> = ["AUTH"].into_iter().chain(login.split(' ')).collect();
    cluster.client(node).connection().call(&words[..]).is_ok_and(|reply| render(&reply) == "OK")
}

#[track_caller]
fn log_in(cluster: &Cluster, node: usize, login: &str) -> TestClient {
    cluster.wait_until("the node accepts the login", |cluster| accepts(cluster, node, login));
    let mut client = cluster.client(node);
    client.check(&format!("AUTH {login}"), "OK");
    client
}

/// Waits until all running nodes serve with this login, and vote if there are three.
#[track_caller]
fn wait_for_login(cluster: &Cluster, login: &str) {
    let nodes = cluster.running_nodes();
    for &node in &nodes {
        let mut client = log_in(cluster, node, login);
        cluster.wait_until("the node serves", |_| {
            let info = client.text("CLUSTER INFO");
            let has_voters = nodes.len() < 3 || info.contains("cluster_voters:3");
            has_voters && info.contains("cluster_state:ok") && info.contains("cluster_my_state:ok")
        });
        cluster.client(node).check_matches("PING", "NOAUTH *");
    }
}

fn restart_with(cluster: &mut Cluster, node: usize, name: &str, value: &str) {
    cluster.kill(node);
    cluster.set(node, name, value);
    cluster.run(node);
}

fn open_port(cluster: &mut Cluster, node: usize, flag: &str) -> SocketAddr {
    let address = free_address();
    cluster.set(node, flag, &address.port().to_string());
    address
}

/// The first line of the reply to a request.
fn ask(mut stream: impl Read + Write, request: &str) -> String {
    // A node that refuses the connection may have closed it already.
    let _ = stream.write_all(request.as_bytes());
    BufReader::new(stream).lines().next().expect("the node replies").unwrap()
}

fn status(cluster: &Cluster, node: usize) -> ProgramOutput {
    Launch::new().args(&format!("cluster status --at {}", cluster.address(node))).run()
}

/// Starts a node that the first one refuses, and expects the reason in both logs and in the status.
#[track_caller]
fn check_refused(cluster: &mut Cluster, node: usize, reason: &str) {
    cluster.run(node);
    cluster.wait_for_log(node, reason);
    let warning = format!("the node at {} may not join: {reason}", cluster.address(node));
    cluster.wait_for_log(0, &warning);
    cluster.wait_until("the status has the reason", |cluster| status(cluster, 0).stdout.contains(&warning));
    assert!(cluster.client(0).text("CLUSTER INFO").contains("cluster_known_nodes:1"));
}

#[test]
fn a_node_without_a_password_needs_the_clusters_on_every_port() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(1, &[NO_REPLICAS]);
    cluster.set(0, "--requirepass", "secret");
    cluster.set(0, "--user", "app on >own ~app:* +@all");
    let new = cluster.add();
    let [forward, sentinel, memcached, admin] =
        ["--forward-port", "--sentinel-port", "--memcached-port", "--admin-port"]
            .map(|flag| open_port(&mut cluster, new, flag));
    let socket = cluster.data(new).join("socket");
    cluster.set(new, "--unixsocket", socket.to_str().unwrap());
    let ask_memcached = || ask(TcpStream::connect(memcached).unwrap(), "get key\r\n");
    let check_ports = |cluster: &Cluster, reply: &str| {
        for address in [cluster.address(new), forward, sentinel] {
            cluster.client_at(new, address).check_matches("INFO", reply);
        }
        let line = ask(UnixStream::connect(&socket).unwrap(), "INFO\r\n");
        assert!(larder_tests::matches(reply, &line[1..]), "{line}");
    };

    cluster.run(new);
    cluster.client(new).check_matches("CONFIG GET cluster-secret", NOT_JOINED);
    check_ports(&cluster, NOT_JOINED);
    assert!(ask_memcached().starts_with("SERVER_ERROR the node has not joined"));
    assert_eq!(["/", "/metrics", "/health/live"].map(|path| get(admin, path).status), [503, 503, 200]);

    cluster.run(0);
    wait_for_login(&cluster, "secret");
    check_ports(&cluster, "NOAUTH *");
    assert_eq!(ask_memcached(), "CLIENT_ERROR unauthenticated");
    assert_eq!(get(admin, "/").status, 401);
    log_in(&cluster, new, "app own").check_matches("GET other", "NOPERM *");
}

#[test]
fn the_first_founder_is_never_open_if_the_others_have_a_password() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[NO_REPLICAS]);
    (1..3).for_each(|node| cluster.set(node, "--requirepass", "secret"));
    cluster.run_all();
    cluster.wait_until("the node needs the password", |cluster| {
        let reply = cluster.client(0).text("PING");
        assert_ne!(reply, "PONG");
        reply.starts_with("NOAUTH")
    });
    wait_for_login(&cluster, "secret");
}

#[test]
fn a_joining_node_does_not_change_the_password() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(1, &[NO_REPLICAS]);
    let new = cluster.add();
    cluster.set(new, "--requirepass", "own");
    check_refused(&mut cluster, new, "it has a password, but the cluster needs none");
    cluster.client(new).check_matches("AUTH own", "LOADING * it has a password, but the cluster needs none*");

    cluster.client(0).check("CONFIG SET requirepass secret", "OK");
    wait_for_login(&cluster, "secret");
    cluster.wait_for_log(new, "user 'default' has another password or other rules in the cluster");
    assert!(!accepts(&cluster, 0, "own") && !accepts(&cluster, new, "own"));
}

#[test]
fn an_edited_password_applies_to_all_nodes_and_an_unchanged_one_undoes_nothing() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[NO_REPLICAS]);
    cluster.client(0).check("ACL SETUSER default -flushall", "OK");
    cluster.wait_until("all have the rule", |cluster| {
        (0..3).all(|node| cluster.client(node).text("ACL LIST").contains("-flushall"))
    });
    // Once the others have this user, the cluster has recorded the node's configuration.
    restart_with(&mut cluster, 0, "--user", "app on >own +@all");
    (0..3).for_each(|node| drop(log_in(&cluster, node, "app own")));
    restart_with(&mut cluster, 0, "--requirepass", "first");
    wait_for_login(&cluster, "first");

    restart_with(&mut cluster, 0, "--requirepass", "second");
    wait_for_login(&cluster, "second");
    log_in(&cluster, 1, "second").check("CONFIG SET requirepass third", "OK");
    wait_for_login(&cluster, "third");
    restart_with(&mut cluster, 0, "--requirepass", "second");
    cluster.wait_for_log(0, "user 'default' has another password or other rules in the cluster");
    wait_for_login(&cluster, "third");

    // A node that is started without its password does not open the cluster.
    restart_with(&mut cluster, 0, "--requirepass", "");
    cluster.wait_for_log(0, "clients need the password of the cluster");
    wait_for_login(&cluster, "third");
    // Nor does it bring back the revoked one when it gets that again. The new user shows that its edit has arrived.
    cluster.set(0, "--user", "other on >own +@all");
    restart_with(&mut cluster, 0, "--requirepass", "second");
    check_logins(&cluster, &["other own", "default third"], &["default second"]);

    cluster.kill_all();
    (0..3).for_each(|node| cluster.set(node, "--requirepass", "fourth"));
    cluster.run_all();
    wait_for_login(&cluster, "fourth");
    for node in 0..3 {
        assert!(["first", "second", "third"].iter().all(|old| !accepts(&cluster, node, old)));
        log_in(&cluster, node, "fourth").check_matches("FLUSHALL", "NOPERM *");
    }
}

#[test]
fn a_node_with_an_emptied_folder_can_rotate_the_password() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "2"), ("--requirepass", "old")]);
    let admin = open_port(&mut cluster, 0, "--admin-port");
    cluster.set(0, "--metrics-without-password", "yes");
    cluster.run_all();
    wait_for_login(&cluster, "old");
    // Once a command has changed the password, the report shows that the node has recorded its configuration.
    log_in(&cluster, 0, "old").check("CONFIG SET requirepass between", "OK");
    restart_with(&mut cluster, 2, "--requirepass", "old");
    cluster.wait_for_log(2, "user 'default' has another password");

    cluster.kill(2);
    cluster.empty(2);
    cluster.set(2, "--requirepass", "new");
    cluster.run(2);
    (0..3).for_each(|node| drop(log_in(&cluster, node, "new")));
    assert!(!accepts(&cluster, 0, "old") && !accepts(&cluster, 0, "between"));
    // The probe of a node that has not restarted yet still has the old password.
    cluster.wait_until("the first node is healthy", |cluster| {
        let launch = Launch::new().env("LARDER_REQUIREPASS", "old").env("LARDER_ADMIN_PORT", &admin.port().to_string());
        launch.args(&format!("health --port {}", cluster.address(0).port())).run().status.success()
    });
}

#[test]
fn an_aclfile_applies_to_all_nodes_and_a_saved_one_undoes_nothing() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(1, &[NO_REPLICAS]);
    let file = cluster.data(0).join("users.acl");
    fs::write(&file, "user a on >one +@all\nuser b on >one +@all\n").unwrap();
    cluster.set(0, "--aclfile", file.to_str().unwrap());
    let new = cluster.add();
    cluster.run_until_settled();
    assert!(accepts(&cluster, new, "a one") && accepts(&cluster, new, "b one"));

    let mut admin = cluster.client(0);
    admin.check("ACL LOAD", "OK");
    fs::write(&file, "user a on >two +@all\n").unwrap();
    admin.check("ACL LOAD", "OK");
    log_in(&cluster, new, "a two");
    assert!(!accepts(&cluster, new, "a one") && !accepts(&cluster, new, "b one"));

    admin.check_all(
        &["ACL SETUSER a off", "ACL SETUSER saved on >one", "ACL SAVE", "ACL SETUSER unsaved on >one"],
        "OK",
    );
    fs::write(&file, "user a on >two +@all\n").unwrap();
    admin.check("ACL LOAD", "OK");
    log_in(&cluster, new, "a two");
    cluster.wait_until("both are deleted", |cluster| !cluster.client(new).text("ACL USERS").contains("saved"));

    admin.check_all(&["ACL SETUSER c on >one", "ACL SAVE", "ACL LOAD"], "OK");
    admin.check("ACL DELUSER c", "1");
    cluster.kill(0);
    cluster.run(0);
    cluster.wait_for_log(0, "user 'c' has another password or other rules in the cluster");
    assert!(!accepts(&cluster, 0, "c one"));
}

/// Three nodes that read the same `aclfile`, as if it were copied to each.
fn with_aclfile(users: &str) -> (Cluster, PathBuf) {
    let mut cluster = Cluster::prepare(3, &[NO_REPLICAS]);
    let file = cluster.data(0).join("users.acl");
    fs::write(&file, users).unwrap();
    for node in 0..3 {
        cluster.set(node, "--aclfile", file.to_str().unwrap());
    }
    cluster.run_until_settled();
    // Each node records its configuration before `ACL LOAD` replies.
    for node in 0..3 {
        cluster.client(node).check("ACL LOAD", "OK");
    }
    (cluster, file)
}

/// Restarts a node, and waits until all have applied its file, which gets one more user for that.
fn restart_with_file(cluster: &mut Cluster, node: usize, file: &Path) {
    let users = fs::read_to_string(file).unwrap();
    let marker = format!("marker{node}-{}", users.len());
    fs::write(file, format!("{users}user {marker} on >marker\n")).unwrap();
    cluster.kill(node);
    cluster.run(node);
    check_logins(cluster, &[&format!("{marker} marker")], &[]);
}

#[track_caller]
fn check_logins(cluster: &Cluster, accepted: &[&str], refused: &[&str]) {
    for node in 0..3 {
        for login in accepted {
            log_in(cluster, node, login);
        }
        for login in refused {
            assert!(!accepts(cluster, node, login), "node {node} accepts {login}");
        }
    }
}

#[test]
fn a_file_that_a_node_reads_late_undoes_no_revocation() {
    let _permit = side_by_side();
    let (mut cluster, file) = with_aclfile("user app on >one +@all\nuser two on >a >b +@all\n");
    fs::write(&file, "user app on >second +@all\nuser two on >a >b >c +@all -keys\nuser guest on >guest +@all\n")
        .unwrap();
    let mut admin = cluster.client(0);
    admin.check_all(&["ACL LOAD", "ACL SETUSER app resetpass >third", "ACL SETUSER two <a -flushall"], "OK");
    admin.check("ACL DELUSER guest", "1");
    let edited = fs::read_to_string(&file).unwrap().replace(" +@all", " ~new:* +@all");
    fs::write(&file, edited).unwrap();
    restart_with_file(&mut cluster, 1, &file);
    check_logins(&cluster, &["app third", "two b", "two c"], &["app one", "app second", "two a", "guest guest"]);
    let mut user = log_in(&cluster, 2, "two b");
    for denied in ["FLUSHALL", "KEYS *"] {
        user.check_matches(denied, "NOPERM *");
    }
    cluster.client(2).check("ACL DRYRUN two GET new:1", "OK");
}

#[test]
fn an_edit_narrows_what_a_command_has_changed_and_counts_once() {
    let _permit = side_by_side();
    let (mut cluster, file) = with_aclfile("user app on >one >two ~a:* ~b:* &a &b +get +set +publish\n");
    cluster.client(0).check("ACL SETUSER app >three ~c:* &c +strlen", "OK");
    fs::write(&file, "user app on >one ~a:* &a +get +publish\n").unwrap();
    restart_with_file(&mut cluster, 1, &file);
    check_logins(&cluster, &["app one"], &["app two", "app three"]);
    for node in 0..3 {
        let users = cluster.client(node).text("ACL LIST");
        assert!(users.contains(" ~a:* resetchannels &a -@all +get +publish\""), "{users}");
    }

    cluster.client(0).check("ACL SETUSER app resetpass >four -publish", "OK");
    restart_with_file(&mut cluster, 2, &file);
    check_logins(&cluster, &["app four"], &["app one"]);
    log_in(&cluster, 2, "app four").check_matches("PUBLISH a text", "NOPERM *");
}

#[test]
fn a_file_that_is_one_edit_behind_changes_nothing() {
    let _permit = side_by_side();
    let (mut cluster, file) = with_aclfile("user app on >one +@all\n");
    let second = "user app on >two +@all\nuser guest on >guest\n";
    for version in [second, "user app on >three +@all\n"] {
        fs::write(&file, version).unwrap();
        cluster.client(0).check("ACL LOAD", "OK");
    }
    fs::write(&file, second).unwrap();
    restart_with_file(&mut cluster, 2, &file);
    check_logins(&cluster, &["app three"], &["app two", "guest guest"]);

    // The node that has read the later version can roll it back.
    restart_with_file(&mut cluster, 0, &file);
    check_logins(&cluster, &["app two", "guest guest"], &["app three"]);
}

#[test]
fn different_edits_of_one_full_restart_all_apply() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[NO_REPLICAS, ("--user", "app on >old ~old +get")]);
    cluster.run_until_settled();
    // The report of a difference shows that a node has recorded its configuration.
    cluster.client(0).check("ACL SETUSER app &channel", "OK");
    cluster.kill_all();
    cluster.run_all();
    for node in 0..3 {
        cluster.wait_for_log(node, "user 'app' has another password");
    }

    cluster.kill_all();
    for (node, user) in ["app on >new ~old +get", "app on >old ~new +get", "app on >old ~old +set"].iter().enumerate() {
        cluster.set(node, "--user", user);
    }
    cluster.run_all();
    check_logins(&cluster, &["app new"], &["app old"]);
    cluster.wait_until("all nodes have all edits", |cluster| {
        (0..3).all(|node| cluster.client(node).text("ACL LIST").contains(" ~new resetchannels &channel -@all +set"))
    });
}

#[test]
fn the_default_user_follows_requirepass_and_its_line_in_turn() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(1, &[NO_REPLICAS]);
    let file = cluster.data(0).join("users.acl");
    cluster.set(0, "--aclfile", file.to_str().unwrap());
    let steps = [
        ("first", "", Some("first")),
        ("", "user default off", None),
        ("first", "", Some("first")),
        ("", "user default off", None),
        ("", "user default on nopass ~* +@all", None),
        ("", "user default on >second ~* +@all", Some("second")),
    ];
    let other = cluster.add();
    cluster.run(other);
    for (step, (requirepass, line, password)) in steps.into_iter().enumerate() {
        fs::write(&file, format!("user marker{step} on >marker\n{line}\n")).unwrap();
        cluster.set(0, "--requirepass", requirepass);
        cluster.run(0);
        log_in(&cluster, other, &format!("marker{step} marker"));
        cluster.client(other).check_matches("PING", "NOAUTH *");
        match password {
            Some(password) => log_in(&cluster, other, password).check("ACL WHOAMI", "default"),
            None => assert!(!accepts(&cluster, other, "first")),
        }
        cluster.kill(0);
    }
}

#[test]
fn an_edit_counts_for_a_founder_that_was_killed_as_soon_as_it_had_founded() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(1, &[NO_REPLICAS]);
    cluster.set(0, "--requirepass", "first");
    cluster.run(0);
    cluster.wait_for_log(0, "founded a cluster");
    restart_with(&mut cluster, 0, "--requirepass", "second");
    wait_for_login(&cluster, "second");
    assert!(!accepts(&cluster, 0, "first"));
}

#[test]
fn the_founders_users_are_no_edit_when_another_node_gets_them() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(1, &[NO_REPLICAS]);
    cluster.set(0, "--requirepass", "first");
    let new = cluster.add();
    cluster.run_all();
    wait_for_login(&cluster, "first");
    // Once the other node has this user, the cluster has recorded the founder's configuration.
    restart_with(&mut cluster, 0, "--user", "app on >old");
    log_in(&cluster, new, "app old");
    log_in(&cluster, 0, "first").check_all(&["ACL SETUSER app resetpass >new", "CONFIG SET requirepass second"], "OK");
    cluster.set(new, "--user", "app on >old");
    restart_with(&mut cluster, new, "--requirepass", "first");
    cluster.wait_for_log(new, "user 'default' has another password");
    wait_for_login(&cluster, "second");
    assert!(accepts(&cluster, new, "app new") && !accepts(&cluster, new, "app old"));
}

#[test]
fn emptied_founders_found_no_second_cluster_beside_a_member_that_does_not_answer() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[NO_REPLICAS]);
    cluster.client(0).check("CONFIG SET requirepass secret", "OK");
    wait_for_login(&cluster, "secret");
    for node in [0, 1] {
        cluster.kill(node);
        cluster.empty(node);
    }
    cluster.pause(2);
    cluster.run(1);
    cluster.run(0);
    cluster.wait_for_log(0, "a node in cluster-nodes may have a cluster already");
    cluster.kill(2);
    cluster.run(2);
    cluster.client(0).check_matches("PING", NOT_JOINED);

    let recover = format!("cluster recover --yes --at {}", cluster.address(2));
    cluster.wait_until("the survivor recovers the cluster", |_| {
        Launch::new().env("LARDER_REQUIREPASS", "secret").args(&recover).run().status.success()
    });
    for node in 0..3 {
        log_in(&cluster, node, "secret");
    }
}

#[test]
fn no_cluster_is_founded_beside_a_founder_with_another_secret() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[NO_REPLICAS, ("--cluster-secret", "new")]);
    cluster.set(2, "--cluster-secret", "old");
    for node in [2, 1, 0] {
        cluster.run(node);
    }
    cluster.wait_for_log(0, "a node in cluster-nodes may have a cluster already");
    cluster.wait_for_log(0, "it has a different secret");
    restart_with(&mut cluster, 2, "--cluster-secret", "new");
    cluster.wait_until_healthy();
}

#[test]
fn only_a_command_for_the_password_opens_a_cluster() {
    let _permit = side_by_side();
    let (mut cluster, file) = with_aclfile("user app on >one +@all\n");
    cluster.client(0).check_all(&["ACL SAVE", "CONFIG SET requirepass first"], "OK");
    restart_with_file(&mut cluster, 1, &file);
    check_logins(&cluster, &["default first"], &["default wrong"]);
    log_in(&cluster, 0, "first").check_matches("ACL LOAD", "ERR *would open the cluster*");
    check_logins(&cluster, &["default first"], &["default wrong"]);

    // The saved line of `default` does not hide an edit of `requirepass`.
    restart_with(&mut cluster, 0, "--requirepass", "second");
    check_logins(&cluster, &["default second"], &["default first"]);
}

#[test]
fn a_file_that_is_put_back_after_a_save_applies() {
    let _permit = side_by_side();
    let original = "user app on >one +@all\nuser other on >one +@all\n";
    let (mut cluster, file) = with_aclfile(original);
    let mut admin = cluster.client(0);
    admin.check("ACL DELUSER other", "1");
    admin.check_all(&["ACL SETUSER guest on >guest", "ACL SETUSER app resetpass >two", "ACL SAVE"], "OK");
    fs::write(&file, original).unwrap();
    cluster.kill(0);
    cluster.run(0);
    check_logins(&cluster, &["app one", "other one"], &["app two", "guest guest"]);
}

#[test]
fn a_node_without_the_clusters_origins_may_not_join() {
    let _permit = side_by_side();
    let origin = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut cluster = Cluster::prepare(1, &[NO_REPLICAS]);
    let rule = |prefix: &str| {
        format!(
            "[[rule]]\npattern = '{prefix}:{{name}}'\norigin = 'http://{}/{{name}}'\n",
            origin.local_addr().unwrap()
        )
    };
    let (one, two) = (cluster.data(0).join("one.toml"), cluster.data(0).join("two.toml"));
    fs::write(&one, rule("page")).unwrap();
    fs::write(&two, rule("page") + &rule("image")).unwrap();
    cluster.set(0, "--origins", one.to_str().unwrap());
    cluster.run_until_settled();
    let new = cluster.add();
    check_refused(&mut cluster, new, "its origins differ from the cluster's");
    restart_with(&mut cluster, new, "--origins", one.to_str().unwrap());
    cluster.wait_until_healthy();

    // Members change their origins one by one.
    restart_with(&mut cluster, new, "--origins", two.to_str().unwrap());
    cluster.wait_until_healthy();
}

#[test]
fn a_node_inherits_persistence_and_databases_and_may_not_have_less() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(1, &[NO_REPLICAS]);
    for (name, value) in [("--appendonly", "yes"), ("--appendfsync", "always"), ("--databases", "64")] {
        cluster.set(0, name, value);
    }
    cluster.run_until_settled();
    for (name, value, reason) in [
        ("--appendonly", "no", "its appendonly differs from the cluster's: start it with --appendonly yes"),
        ("--appendfsync", "everysec", "its appendfsync differs from the cluster's"),
        ("--databases", "16", "it has 16 databases, but the cluster has 64"),
    ] {
        let node = cluster.add();
        cluster.set(node, name, value);
        check_refused(&mut cluster, node, reason);
        cluster.kill(node);
    }

    let new = cluster.add();
    cluster.run(new);
    cluster.wait_until("the new node has its share", |cluster| {
        cluster.status().at(cluster.address(new).port()).is_some_and(|line| line.slot_count() == 8192)
    });
    let key = (0..).map(|number| format!("key{number}")).find(|key| cluster.primary_of(key) == new).unwrap();
    let on_new = |cluster: &Cluster, command: &str| {
        let mut client = cluster.client(new);
        client.check("SELECT 40", "OK");
        client.text(command)
    };
    cluster.wait_until("the key is written", |cluster| on_new(cluster, &format!("SET {key} kept")) == "OK");
    cluster.kill(new);
    cluster.run(new);
    cluster.wait_until_healthy();
    assert_eq!(on_new(&cluster, &format!("GET {key}")), "kept");
}

#[test]
fn a_node_that_joins_saves_the_keys_that_it_receives() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(1, &[NO_REPLICAS, ("--save", "3600 1")]);
    let mut client = cluster.client(0);
    for number in 0..50 {
        client.check(&format!("RPUSH queue{number} job"), "1");
    }
    let unsaved = cluster.add();
    cluster.set(unsaved, "--save", "");
    check_refused(&mut cluster, unsaved, "it would lose its keys at a restart");
    cluster.kill(unsaved);

    let new = cluster.add();
    cluster.run(new);
    cluster.wait_until("the new node has its share", |cluster| {
        cluster.status().at(cluster.address(new).port()).is_some_and(|line| line.slot_count() == 8192)
    });
    cluster.wait_until("it has saved", |cluster| {
        cluster.client(new).text("INFO persistence").contains("rdb_changes_since_last_save:0")
    });
    let received = cluster.client(new).int("DBSIZE");
    assert!(received > 0);
    cluster.kill(new);
    cluster.run(new);
    cluster.wait_until_healthy();
    assert_eq!(cluster.client(new).int("DBSIZE"), received);
}

#[test]
fn no_edit_or_restart_brings_back_a_replaced_password() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[NO_REPLICAS]);
    restart_with(&mut cluster, 2, "--user", "app on >old ~app:* +@all");
    log_in(&cluster, 0, "app old").check("ACL SETUSER app resetpass >new", "OK");
    restart_with(&mut cluster, 2, "--user", "app on >old ~app:* ~more:* +@all");
    cluster.wait_until("the edit applies", |cluster| cluster.client(0).text("ACL LIST").contains("~more:*"));
    assert!(accepts(&cluster, 0, "app new") && !accepts(&cluster, 0, "app old"));

    // A node that has missed a change takes the old password only until it reaches the others.
    drop(log_in(&cluster, 2, "app new"));
    cluster.kill(2);
    cluster.wait_until("the password changes", |cluster| {
        cluster.client(0).text("ACL SETUSER app resetpass >newest") == "OK"
    });
    cluster.kill(0);
    cluster.kill(1);
    cluster.run(2);
    let mut outdated = log_in(&cluster, 2, "app new");
    cluster.run(0);
    cluster.run(1);
    outdated.expect_closed();
}

#[test]
fn the_published_secret_is_refused_beyond_loopback() {
    let _permit = side_by_side();
    let file = include_str!("../../../../cluster-configs/three/node-1.toml");
    let secret = file.lines().find_map(|line| line.strip_prefix("cluster-secret = ")).unwrap().trim_matches('"');
    let mut cluster = Cluster::prepare(1, &[("--cluster-secret", secret), ("--bind", "0.0.0.0")]);
    let ended = cluster.run_until_exit(0);
    assert!(!ended.status.success() && ended.stdout.contains("cluster-secret is the published one"), "{ended:?}");
    cluster.set(0, "--bind", "127.0.0.1");
    cluster.run_until_settled();
}
