//! Secrets come from files and variables, and appear in no output.

use crate::transport::certificates::{Certificates, free_port, text};
use larder_config::table::{SETTINGS, Setting};
use larder_tests::{Launch, Node, free_address, http, programs, wait_until};

const SECRET: &str = "s3cr3t";

/// All names of all secret settings, each with a value that contains the secret.
fn secret_settings() -> Vec<(&'static str, String)> {
    let names = SETTINGS.iter().filter(|row| row.secret).flat_map(Setting::names);
    let value = |name| if name == "user" { format!("app on >{SECRET} +@all -config") } else { SECRET.to_owned() };
    let settings: Vec<_> = names.map(|name| (name, value(name))).collect();
    assert!(settings.len() >= 7, "{settings:?}");
    settings
}

#[track_caller]
fn assert_hidden(texts: &[String]) {
    let lines: Vec<&str> = texts.iter().flat_map(|text| text.lines()).filter(|line| line.contains(SECRET)).collect();
    assert!(lines.is_empty(), "{lines:#?}");
}

#[test]
fn a_running_node_shows_no_secret() {
    let mut launch = Launch::new();
    for (name, value) in secret_settings() {
        launch = launch.file(name, value + "\n").env(&format!("{}_FILE", Setting::variable(name)), name);
    }
    let (port, bus, admin) = (launch.port(), free_port(), free_address());
    let flags = format!("node.conf --bind 127.0.0.1 --port {port} --bus-port {bus} --admin-port {}", admin.port());
    let lines = "cluster-enabled yes\nloglevel debug\nslowlog-log-slower-than 0\nmetrics-without-password yes\n";
    let mut node = launch.file("node.conf", lines).args(&flags).node();
    let (mut monitor, mut app) = (node.connect(), node.connect());
    monitor.check_all(&[&format!("AUTH {SECRET}"), "MONITOR"], "OK");
    node.check(&format!("AUTH {SECRET}"), "OK");
    node.check("CONFIG GET cluster-secret", &format!(r#"["cluster-secret", "{SECRET}"]"#));
    app.check(&format!("AUTH app {SECRET}"), "OK");
    app.check_matches("CONFIG GET *", "NOPERM *");
    node.check("CONFIG REWRITE", "OK");
    let mut shown = vec![std::fs::read_to_string(node.folder().join("node.conf")).unwrap()];
    for (name, value) in secret_settings() {
        let change = format!("CONFIG SET {name} '{value}'");
        shown.extend([node.text(&change), app.text(&change)]);
    }
    // As in Redis, the sender of a wrong rule gets it back.
    node.check_matches(&format!("ACL SETUSER other <not-{SECRET}"), "ERR *");
    let commands = [
        "AUTH wrong-{}",
        "HELLO 2 AUTH default {}",
        "HELLO 2 AUTH nobody {}",
        "ACL SETUSER other >{}",
        "MIGRATE 127.0.0.1 0 none 0 1 AUTH {}",
        "MIGRATE 127.0.0.1 0 none 0 1 AUTH2 app {}",
        "INFO everything",
        "ACL LIST",
        "ACL GETUSER app",
        "ACL LOG",
        "CLIENT LIST",
        "CLUSTER TOPOLOGY",
        "SLOWLOG GET -1",
        "ECHO last",
    ];
    shown.extend(commands.map(|command| node.text(&command.replace("{}", SECRET))));
    let lines = std::iter::repeat_with(|| larder_tests::render(&monitor.connection().receive().unwrap()));
    shown.extend(lines.take_while(|line| !line.contains("ECHO")));
    shown.push(http::get(admin, "/metrics").body);
    shown.push(node.log());
    assert_hidden(&shown);
}

#[test]
fn explanations_and_errors_of_the_configuration_show_no_secret() {
    let mut shown = Vec::new();
    for (name, value) in secret_settings() {
        for (file, line, flags) in [
            ("a.conf", format!("{name} {value}"), ""),
            ("a.conf", format!("{name} {value}"), name),
            ("a.conf", format!("{name} {value}"), "--json"),
            ("a.conf", format!("{name} {value} more\n{name} {value}\n{name} \"{value}\n{name}={value}"), ""),
            ("a.toml", format!("{name} = {value}"), ""),
            ("a.toml", format!("{name} = {{ a = '{value}' }}"), ""),
        ] {
            let output =
                Launch::new().file(file, line).env("LARDER_CONFIG", file).args("config explain").args(flags).run();
            shown.push(output.stdout + &output.stderr);
        }
    }
    let users = format!("user a <{SECRET}\nuser b (+get >{SECRET})\nuser c (>{SECRET}");
    let output = Launch::new()
        .file("users", users)
        .args(&format!("--bind 127.0.0.1 --port {} --aclfile users", free_port()))
        .run();
    assert!(output.stderr.contains("users:3"), "{output:?}");
    shown.push(output.stdout + &output.stderr);
    assert_hidden(&shown);
}

#[cfg(target_os = "linux")]
#[test]
fn the_process_list_shows_no_secret() {
    let flags: Vec<_> = secret_settings().into_iter().map(|(name, value)| (format!("--{name}"), value)).collect();
    let mut flags: Vec<_> = flags.iter().map(|(flag, value)| (flag.as_str(), value.as_str())).collect();
    let joined = [format!("--user=second on >{SECRET}"), format!("--user third on >{SECRET}")];
    flags.push((&joined[0], &joined[1]));
    let node = Node::start_with(&flags);
    let arguments = std::fs::read_to_string(format!("/proc/{}/cmdline", node.process_id())).unwrap();
    assert!(arguments.contains("--cluster-secret"), "{arguments}");
    assert_hidden(&[arguments.replace('\0', "\n")]);
}

#[test]
fn a_replica_does_not_log_a_password_that_its_primary_repeats() {
    let primary = Node::start_with(&[("--rename-command", "AUTH LOGIN")]);
    let address = format!("127.0.0.1 {}", primary.address().port());
    let replica = Node::start_with(&[("--replicaof", &address), ("--masterauth", &SECRET.repeat(30))]);
    wait_until("the replica reports the error", || replica.log().contains("unknown command"));
    assert_hidden(&[replica.log()]);
}

#[test]
#[cfg_attr(missing = "openssl", ignore = "needs openssl")]
fn the_password_of_a_key_comes_from_a_file() {
    let (certificates, port) = (Certificates::new("key-password"), free_port());
    let key = certificates.folder.join("encrypted.key");
    let words = ["pkcs8", "-topk8", "-in", text(&certificates.node.key), "-out", text(&key), "-passout"];
    let status = programs::OPENSSL.command().args(words).arg(format!("pass:{SECRET}")).status();
    assert!(status.expect("openssl can be started").success());
    let launch = |password: &str| {
        let launch = Launch::new().file("password", password).env("LARDER_TLS_KEY_FILE_PASS_FILE", "password");
        let plain = launch.port().to_string();
        let flags =
            certificates.flags(&port, &[("--tls-key-file", text(&key)), ("--bind", "127.0.0.1"), ("--port", &plain)]);
        flags.iter().fold(launch, |launch, (flag, value)| launch.args(flag).args(value))
    };
    let refused = launch(&format!("not-{SECRET}")).run();
    assert!(refused.stderr.contains("does not decrypt"), "{refused:?}");
    assert_hidden(&[refused.stdout, refused.stderr]);
    let node = launch(SECRET).node();
    certificates.client(&node, &port, Some(&certificates.node)).check("PING", "PONG");
}

#[test]
fn an_unknown_setting_about_security_stops_the_start() {
    let with_args = |launch: Launch| {
        let args = format!("--bind 127.0.0.1 --port {}", launch.port());
        launch.args(&args)
    };
    for name in ["tls-crl-file", "tls-replicaton", "tsl-replication", "ldap.auth_enabled"] {
        let output = with_args(Launch::new().file("a.conf", format!("{name} yes")).args("a.conf")).run();
        assert!(!output.status.success() && output.stderr.contains(name), "{output:?}");
    }
    for name in ["LARDER_REQUIRE_PASS", "LARDER_TLS_CRL_FILE", "LARDER_ACL_FILE"] {
        let output = with_args(Launch::new().env(name, "x")).run();
        assert!(!output.status.success() && output.stderr.contains(name), "{output:?}");
    }
    with_args(Launch::new().env("LARDER_BIN", "x").env("LARDER_SHOP_PASSWORD", "x")).node().check("PING", "PONG");
}

#[test]
fn the_chart_and_the_manual_list_the_secrets_of_the_table() {
    let mut expected: Vec<&str> = secret_settings().into_iter().map(|(name, _)| name).collect();
    expected.sort_unstable();
    for (text, start, quote) in [
        (include_str!("../../../../packaging/helm/larder/templates/_helpers.tpl"), "{{ pick .Values.settings", '"'),
        (include_str!("../../../../docs/operate/security.md"), "The secret settings are", '`'),
    ] {
        let line = text.lines().find(|line| line.starts_with(start)).expect(start);
        let mut listed: Vec<&str> = line.split(quote).skip(1).step_by(2).collect();
        listed.sort_unstable();
        assert_eq!(listed, expected, "{line}");
    }
}
