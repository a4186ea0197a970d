//! Files and settings that operators bring from other servers and other systems.
#![cfg(target_os = "linux")]

use larder_tests::{Launch, Node, wait_until};
use std::fs;
use std::net::TcpListener;

fn launch(args: &str) -> Launch {
    let launch = Launch::new();
    let args = format!("{args} --bind 127.0.0.1 --port {} --workers 1", launch.port());
    launch.args(&args)
}

#[test]
fn files_mean_the_same_however_they_are_saved() {
    let forms: [fn(&str) -> Vec<u8>; 3] = [
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes(),
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("{text} \n\n").replace('\n', "\r").into_bytes(),
    ];
    let shop = TcpListener::bind("127.0.0.1:0").unwrap();
    let origins = format!("[origin.shop]\nurl = 'http://{}'\n", shop.local_addr().unwrap());
    for saved in forms {
        let mut node = launch("node.conf")
            .file("node.conf", saved("aclfile users.acl\norigins origins.toml\ntimeout 1h30m\nsave\n"))
            .file("users.acl", saved("user default on nopass ~* +@all\nuser app on >hush +ping +@search -vadd\n"))
            .file("origins.toml", saved(&origins))
            .file("password", saved("secret\n"))
            .env("LARDER_MASTERAUTH_FILE", "password")
            .node();
        node.check("CONFIG GET timeout", r#"["timeout", "5400"]"#);
        node.check("CONFIG GET save", r#"["save", ""]"#);
        node.check("CONFIG GET masterauth", r#"["masterauth", "secret"]"#);
        node.check_all(&["ACL SAVE", "ACL LOAD"], "OK");
        let users = fs::read_to_string(node.folder().join("users.acl")).unwrap();
        assert!(users.contains("-@all +ping +@search -vadd\n"), "{users}");
        node.check("AUTH app hush", "OK");
    }
}

#[test]
fn a_mistyped_setting_stops_the_start_and_names_the_right_one() {
    let included =
        launch("redis.conf").file("redis.conf", "include more.conf\n").file("more.conf", "\napendonly yes\n");
    for (launch, place, meant) in [
        (launch("redis.conf").file("redis.conf", "save\napendonly yes\n"), "redis.conf:2: apendonly", "appendonly"),
        (included, "more.conf:2: apendonly", "appendonly"),
        (launch("node.toml").file("node.toml", "apendonly = true\n"), "node.toml:1: apendonly", "appendonly"),
        (launch("redis-server --apendonly yes"), "--apendonly", "--appendonly"),
        (launch("").env("LARDER_APENDONLY", "yes"), "LARDER_APENDONLY", "LARDER_APPENDONLY"),
    ] {
        let ended = launch.run();
        let expected = format!("{place}: there is no such setting; did you mean {meant}?");
        assert!(ended.status.code() == Some(1) && ended.stderr.contains(&expected), "{ended:?}");
    }
}

/// Checks that Larder accepts a file with the name of each setting of a server, and the value that it has there.
fn check_settings_are_known(mut server: Node) {
    let reply = server.call("CONFIG GET *");
    let words = reply.as_slice().expect("it is an array").iter();
    let words: Vec<_> = words.map(|word| String::from_utf8_lossy(word.as_bytes().unwrap_or_default())).collect();
    assert!(words.len() > 300, "{words:?}");
    let text: String = words.chunks(2).map(|pair| format!("{} \"{}\"\n", pair[0], pair[1])).collect();
    let ended = Launch::new().file("redis.conf", text).args("redis.conf config explain port").run();
    assert!(ended.status.success(), "{ended:?}");
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn every_setting_of_redis_is_known() {
    check_settings_are_known(Node::redis_8(&[]));
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn every_setting_of_valkey_is_known() {
    check_settings_are_known(Node::valkey(&[]));
}

#[test]
fn a_redis_conf_without_a_policy_evicts_nothing() {
    let mut node = launch("redis.conf").file("redis.conf", "maxmemory 8mb\nsave \"\"\n").node();
    node.check("CONFIG GET maxmemory-policy", r#"["maxmemory-policy", "noeviction"]"#);
    node.check_all(&["CONFIG SET compress-values no", "SET session 1 EX 1000"], "OK");
    let is_refused = (0..100).any(|page| node.call(&format!("SETRANGE page:{page} 500000 x")).is_error());
    assert!(is_refused);
    assert_eq!((node.info_number("evicted_keys"), node.int("EXISTS session")), (0, 1));
}

#[test]
fn an_empty_query_stops_the_start() {
    let origins = "[origin.shop]\nurl = 'sqlite:shop.db'\n[[rule]]\npattern = 'all'\norigin = 'shop'\nquery = ' '\n";
    let ended = launch("--origins origins.toml").file("shop.db", "").file("origins.toml", origins).run();
    assert_eq!(ended.status.code(), Some(1));
    assert!(ended.stderr.contains("origins.toml:6: query: the statement is empty"), "{ended:?}");
}

#[test]
fn the_log_level_changes_while_the_node_runs() {
    let mut node = launch("--logfile node.log --loglevel nothing").node();
    node.check("CONFIG SET hz 20", "OK");
    node.check("CONFIG SET loglevel warning", "OK");
    let file = node.folder().join("node.log");
    let is_logged = |text: &str| fs::read_to_string(&file).unwrap().contains(text);
    wait_until("a warning is logged", || {
        node.check("CONFIG SET activedefrag yes", "OK");
        is_logged("'activedefrag'")
    });
    assert!(!is_logged("'hz'"));
}

#[test]
fn a_replica_gets_its_source_address_its_oom_score_and_its_cpus() {
    let cpus = |process: &str| {
        let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap().trim().to_owned()
    };
    let cpu: String = cpus("self").chars().take_while(char::is_ascii_digit).collect();
    let mut node = launch(&format!("--bind-source-addr 127.0.0.2 --server-cpulist {cpu}")).node();
    let process = node.process_id().to_string();
    assert_eq!(cpus(&process), cpu);

    let has_score = |score: &str| fs::read_to_string(format!("/proc/{process}/oom_score_adj")).unwrap().trim() == score;
    // Any process may raise its score.
    node.check("CONFIG SET oom-score-adj absolute oom-score-adj-values '999 1000 0'", "OK");
    let primary = TcpListener::bind("127.0.0.1:0").unwrap();
    primary.set_nonblocking(true).unwrap();
    node.check(&format!("REPLICAOF 127.0.0.1 {}", primary.local_addr().unwrap().port()), "OK");
    wait_until("the replica has its score", || has_score("1000"));
    wait_until("the replica connects from its address", || {
        primary.accept().is_ok_and(|(_, peer)| peer.ip().to_string() == "127.0.0.2")
    });
}

#[test]
fn keys_that_a_snapshot_loses_can_be_hidden_from_the_log() {
    // The key `private` has a module's type with the ID 1, and no data. The checksum 0 is not checked.
    let snapshot = b"REDIS0011\xfe\0\x07\x07private\x01\0\xff\0\0\0\0\0\0\0\0";
    for (hidden, shown) in [("no", "\"private\""), ("yes", "*redacted*")] {
        let node = launch(&format!("--hide-user-data-from-log {hidden}")).file("dump.rdb", snapshot).node();
        wait_until("the lost key is logged", || node.log().contains(&format!("such as {shown} in database 0")));
        assert_eq!(node.log().contains("\"private\""), hidden == "no");
    }
}

#[test]
fn routing_auto_is_refused_with_both_of_its_successors() {
    let check = |error: &str| {
        assert!(error.contains("forward-port") && error.contains("routing forward"), "{error}");
    };
    for start in [
        launch("node.conf").file("node.conf", "routing auto\n"),
        launch("node.toml").file("node.toml", "[cluster]\nrouting = \"auto\"\n"),
        launch("--routing AUTO"),
        launch("--loglevel notice").env("LARDER_ROUTING", "auto"),
    ] {
        let ended = start.run();
        assert!(!ended.status.success(), "{}", ended.stderr);
        check(&ended.stderr);
    }
    let mut node = launch("--loglevel notice").node();
    check(&node.text("CONFIG SET routing auto"));
    node.check("CONFIG GET routing", r#"["routing", "redirect"]"#);
}
