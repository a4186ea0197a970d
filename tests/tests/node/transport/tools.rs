//! Commands such as `larder health` with TLS and users.

use crate::transport::certificates::{Certificates, free_port, text};
use larder_testing::certificates::Authority;
use larder_tests::{Launch, Node};

#[track_caller]
fn succeeds(launch: Launch) -> String {
    let output = launch.run();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

#[track_caller]
fn fails(args: &str, expected: &str) {
    let output = Launch::new().args(args).run();
    assert!(output.status.code() == Some(1) && output.stderr.contains(expected), "{args}: {output:?}");
}

#[test]
fn commands_connect_with_a_certificate_and_a_user() {
    let (certificates, port) = (Certificates::new("tools"), free_port());
    let mut node = Node::start_with(&certificates.flags(&port, &[]));
    node.check_all(&["SET page:1 a", "ACL SETUSER ops on >hush +@all ~*", "CONFIG SET requirepass other"], "OK");
    let own = certificates.authority.issue("client", 2);
    let trust = format!("--cacert {}", text(&certificates.authority.certificate));
    let identity = format!("--cert {} --key {}", text(&own.certificate), text(&own.key));
    let at = format!("--at 127.0.0.1:{port} --tls");
    let all = format!("{at} {trust} {identity} --user ops");
    succeeds(Launch::new().args(&format!("health {all} --pass hush")));
    let table = succeeds(Launch::new().args(&format!("top {all}")).env("LARDER_REQUIREPASS", "hush"));
    assert!(table.contains("page:"), "{table}");
    fails(&format!("cluster status {all} --pass hush"), "That node is not in a cluster");

    fails(&format!("health {all} --pass other"), "WRONGPASS");
    fails(&format!("health {at}"), "--cacert: TLS needs it");
    fails(&format!("health {at} --cacert none.crt"), "--cacert: cannot read none.crt");
    fails(&format!("health {at} {trust}"), "with --cert and --key");
    let other = Authority::new(&certificates.folder, "other");
    fails(&format!("health {at} {identity} --cacert {}", text(&other.certificate)), "is not signed by a trusted CA");
    fails(&format!("health --at {} {trust}", node.address()), "the node's tls-port");
    fails(&format!("health --port {port}"), "this port expects TLS");
}

#[test]
fn commands_verify_the_host_when_asked_to() {
    let (certificates, port) = (Certificates::new("hosts"), free_port());
    let _node = Node::start_with(&certificates.flags(&port, &[("--tls-auth-clients", "no")]));
    let health = format!("health --at 127.0.0.1:{port}");
    let trusting = format!("{health} --cacert {}", text(&certificates.authority.certificate));
    for flags in ["--verify-host", "--verify-host --sni localhost", "--sni other.invalid"] {
        succeeds(Launch::new().args(&format!("{trusting} {flags}")));
    }
    fails(&format!("{trusting} --verify-host --sni other.invalid"), "is not valid for the host other.invalid");
    fails(&format!("{trusting} --verify-host --sni a/b"), "'a/b' is not a valid host name");
    succeeds(Launch::new().args(&format!("{health} --cacertdir {}", text(&certificates.folder))));
    succeeds(Launch::new().args(&format!("{health} --insecure")));
    assert!(!Launch::new().args(&format!("{trusting} --insecure --verify-host")).run().status.success());
}

#[test]
fn the_settings_of_a_node_suffice_for_its_health_check() {
    let (certificates, port) = (Certificates::new("health"), free_port());
    let flags = certificates.flags(&port, &[]);
    let _node = Node::start_with(&flags);
    let lines: String = flags.iter().map(|(flag, value)| format!("{} {value}\n", &flag[2..])).collect();
    let folder = text(&certificates.folder);
    let lines = format!("dir {folder}\n{}", lines.replace(&format!("{folder}/"), ""));
    succeeds(Launch::new().file("node.conf", lines + "port 0").env("LARDER_CONFIG", "node.conf").args("health"));
}

#[test]
fn an_import_has_tls_and_a_login_for_each_side() {
    let (certificates, port) = (Certificates::new("import"), free_port());
    let mut source = Node::start_with(&certificates.flags(&port, &[]));
    source.check_all(&["SET page:1 a", "ACL SETUSER ops on >h/sh@ +@all ~*", "CONFIG SET requirepass other"], "OK");
    let mut target = Node::start();
    let own = certificates.authority.issue("client", 2);
    let trust = format!("cacert={}", text(&certificates.authority.certificate));
    let identity = format!("cert={}&key={}", text(&own.certificate), text(&own.key));
    let import = |options: &str| format!("import rediss://ops:h/sh@@127.0.0.1:{port}?{options} {}", target.address());
    fails(&import(&identity), "is not signed by a trusted CA");
    fails(
        &import(&format!("{trust}&{identity}&verify-host&sni=other.invalid")),
        "not valid for the host other.invalid",
    );
    fails(&import(&trust), "certificate");
    succeeds(Launch::new().args(&import(&format!("{trust}&{identity}&verify-host"))));
    target.check("GET page:1", "a");
}
