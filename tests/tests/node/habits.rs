//! How the program responds to arguments and commands that users know from other servers.

use larder_tests::cluster::Cluster;
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::http::start_with_admin_port;
use larder_tests::{Launch, Node, wait_until};

/// Runs the program. Checks its exit status and a part of its output, and returns all of it.
#[track_caller]
fn check(args: &str, status: i32, expected: &str) -> String {
    let output = Launch::new().file("unquoted.toml", "[memory]\nmaxmemory = 2gb").args(args).run();
    let text = output.stdout + &output.stderr;
    assert!(output.status.code() == Some(status) && text.contains(expected), "{args}: {}\n{text}", output.status);
    text
}

#[test]
fn help_is_about_the_command_that_it_is_asked_for() {
    check("start", 1, "there is no such command or file; the commands are config,");
    let help = check("help", 0, "--maxmemory <BYTES>");
    assert!(help.lines().take(3).any(|line| line.contains("larder demo flood")), "{help}");
    for args in ["cluster status --help", "help top", "--port 7000 health --help", "restore --help"] {
        let help = check(args, 0, "--at <HOST:PORT>");
        assert!(help.lines().count() < 50 && !help.contains("maxmemory"), "{help}");
    }
}

#[test]
fn other_spellings_are_accepted_or_corrected() {
    check("config explain replicaof --replicaof 127.0.0.1:6399", 0, "127.0.0.1 6399");
    check("config explain loglevel --loglevel info", 0, "value     notice");
    check("config explain maxmemory --maxmemory 2gib", 0, "value     2gb");
    check("unquoted.toml config explain", 1, "write maxmemory = \"2gb\"");
}

#[test]
fn unlikely_memory_limits_are_logged() {
    for (limit, warning) in [("100", "use 100mb for MiB"), ("90000gb", "but the machine or container has")] {
        let node = Node::start_with(&[("--maxmemory", limit)]);
        wait_until(warning, || node.log().contains(warning));
    }
}

#[test]
fn the_log_says_where_other_protocols_belong() {
    let (node, admin) = start_with_admin_port(&[]);
    let http = format!("HTTP belongs on admin-port, which is {}", admin.port());
    let tls = "a client expects TLS, which is off; tls-port turns it on";
    for (greeting, line) in
        [("GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n", &http[..]), ("\x16\x03\x01\x02\0", tls)]
    {
        let mut client = node.connect();
        client.send_raw(greeting);
        wait_until(line, || node.log().contains(line));
    }
}

#[test]
fn cluster_commands_fail_with_advice() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0")]);
    let (at, other) = (format!("--at={}", cluster.address(0)), cluster.address(2));
    let status = |flags: &str| Launch::new().args(&format!("cluster status {at} {flags}")).run();
    cluster.wait_until("the status is 0", |_| status("").status.success() && status("--json").status.success());
    let refusal = check(&format!("cluster remove {other} {at}"), 1, &format!("{other} still holds "));
    assert!(refusal.contains(&format!("slots. Drain it first: larder cluster drain {other}")), "{refusal}");
    cluster.kill(2);
    for (flags, shown) in [("", "some slots are not served"), ("--json", "\"shards\":")] {
        cluster.wait_until("the status is 1", |_| {
            let output = status(flags);
            output.status.code() == Some(1) && output.stdout.contains(shown)
        });
    }
}
