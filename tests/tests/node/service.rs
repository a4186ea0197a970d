//! The node as a service: in the background, under systemd, with a file for its process id, and with renamed commands.

#![cfg(unix)]

use larder_client::connection::Connection;
use larder_tests::{Launch, Node, WAIT_MAX, chain, wait_until};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

/// A process that must not outlive its test.
struct Daemon(String);

impl Drop for Daemon {
    fn drop(&mut self) {
        // It has usually stopped already.
        if let Ok(id) = self.0.trim().parse() {
            larder_tests::send_signal(id, "KILL");
        }
    }
}

fn is_alive(pid: &str) -> bool {
    // A zombie process still has a directory there.
    std::fs::read_to_string(Path::new("/proc").join(pid).join("stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn a_daemon_returns_when_clients_can_connect() {
    let data = Launch::new();
    let (folder, pid_file) = (data.folder().display().to_string(), data.folder().join("larder.pid"));
    let launch = Launch::new();
    let port = launch.port();
    let flags = format!("--daemonize yes --port {port} --bind 127.0.0.1 --dir {folder} --logfile {folder}/log");
    let ended = launch.args(&flags).args(&format!("--pidfile {}", pid_file.display())).run();
    let pid = std::fs::read_to_string(&pid_file).expect("it is written before the command returns").trim().to_owned();
    let daemon = Daemon(pid);
    assert!(ended.status.success(), "{ended:?}");
    assert_eq!((ended.stdout.as_str(), ended.stderr.as_str()), ("", ""));
    let mut connection = Connection::open(("127.0.0.1", port)).expect("it listens");
    let info = connection.call(&["INFO", "server"]).expect("it answers");
    let info = String::from_utf8_lossy(info.as_bytes().expect("it is a text")).into_owned();
    assert!(info.contains(&format!("process_id:{}\r\n", daemon.0)), "{info}");
    assert!(std::fs::read_to_string(data.folder().join("log")).unwrap().contains("Ready to accept connections"));
    // The connection is closed without a reply.
    let _ = connection.call(&["SHUTDOWN"]);
    wait_until("the node has stopped", || !is_alive(&daemon.0));
    assert!(!pid_file.exists());
}

/// A pipe in place of `dump.rdb`: the node loads until the test writes a snapshot.
struct SlowSnapshot(PathBuf);

impl SlowSnapshot {
    fn new(folder: &Path) -> Self {
        let path = folder.join("dump.rdb");
        let made = std::process::Command::new("mkfifo").arg(&path).status().expect("mkfifo can be started");
        assert!(made.success());
        Self(path)
    }

    /// Lets the node load a snapshot with `greeting`.
    fn arrive(&self) {
        let mut node = Node::start();
        node.check("SET greeting hello", "OK");
        node.check("SAVE", "OK");
        let snapshot = std::fs::read(node.folder().join("dump.rdb")).expect("it was saved");
        std::fs::write(&self.0, snapshot).expect("the node reads it");
    }
}

#[test]
fn a_node_is_ready_once_its_data_is_loaded() {
    let folder = Launch::new();
    let path = folder.folder().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let launch = Launch::new().env("NOTIFY_SOCKET", path.to_str().unwrap());
    let (port, snapshot) = (launch.port(), SlowSnapshot::new(launch.folder()));
    let mut node = launch.args(&format!("--port {port} --bind 127.0.0.1 --supervised systemd")).reachable_node();
    node.check("GET greeting", "LOADING Redis is loading the dataset in memory");
    let mut buffer = [0; 1000];
    let mut next = || {
        let len = socket.recv(&mut buffer).expect("a message arrives");
        String::from_utf8_lossy(&buffer[..len]).into_owned()
    };
    // Otherwise systemd would stop it when `TimeoutStartSec` is over.
    assert_eq!(next(), "EXTEND_TIMEOUT_USEC=60000000\nSTATUS=Loading the data\n");
    assert!(!node.log().contains("Ready to accept connections"), "{}", node.log());
    snapshot.arrive();
    while !next().starts_with("READY=1\n") {}
    assert!(node.log().contains("Ready to accept connections"), "{}", node.log());
    node.check("GET greeting", "hello");
}

#[test]
fn a_daemon_loads_its_data_in_the_background() {
    let data = Launch::new();
    let (folder, log) = (data.folder().display().to_string(), data.folder().join("log"));
    let snapshot = SlowSnapshot::new(data.folder());
    let launch = Launch::new();
    let port = launch.port();
    let flags = format!("--daemonize yes --port {port} --bind 127.0.0.1 --dir {folder} --logfile {folder}/log");
    let ended = launch.args(&flags).args(&format!("--pidfile {folder}/pid")).run();
    let _daemon = Daemon(std::fs::read_to_string(data.folder().join("pid")).unwrap().trim().to_owned());
    assert!(ended.status.success(), "{ended:?}");
    let is_ready = || std::fs::read_to_string(&log).unwrap().contains("Ready to accept connections");
    assert!(!is_ready());
    snapshot.arrive();
    wait_until("the log says that it is ready", is_ready);
    let mut connection = Connection::open(("127.0.0.1", port)).expect("it listens");
    assert_eq!(connection.call(&["GET", "greeting"]).unwrap().as_bytes(), Some(&b"hello"[..]));
}

#[test]
fn a_daemon_logs_why_its_data_cannot_be_loaded() {
    let data = Launch::new();
    let (folder, log) = (data.folder().display().to_string(), data.folder().join("log"));
    let snapshot = SlowSnapshot::new(data.folder());
    let launch = Launch::new();
    let port = launch.port();
    let flags = format!("--daemonize yes --port {port} --bind 127.0.0.1 --dir {folder} --logfile {folder}/log");
    let ended = launch.args(&flags).args(&format!("--pidfile {folder}/pid")).run();
    let daemon = Daemon(std::fs::read_to_string(data.folder().join("pid")).unwrap().trim().to_owned());
    assert!(ended.status.success(), "{ended:?}");
    std::fs::write(&snapshot.0, "no snapshot").expect("the node reads it");
    wait_until("the node has stopped", || !is_alive(&daemon.0));
    let log = std::fs::read_to_string(log).unwrap();
    assert!(log.contains("dump.rdb is damaged") && !log.contains("Ready to accept"), "{log}");
}

#[test]
fn a_daemon_that_cannot_start_says_why() {
    let taken = Launch::new().args("--bind 127.0.0.1");
    let port = taken.port();
    let _node = taken.args(&format!("--port {port}")).node();
    let ended = Launch::new().args(&format!("--daemonize yes --port {port} --bind 127.0.0.1")).run();
    assert_eq!(ended.status.code(), Some(1));
    assert!(ended.stderr.contains("the port is taken by another process"), "{ended:?}");
}

#[test]
fn systemd_is_notified_of_start_and_stop() {
    let folder = Launch::new();
    let path = folder.folder().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let next = || {
        let mut buffer = [0; 1000];
        let len = socket.recv(&mut buffer).expect("a message arrives");
        String::from_utf8_lossy(&buffer[..len]).into_owned()
    };
    let launch = Launch::new().env("NOTIFY_SOCKET", path.to_str().unwrap());
    let port = launch.port();
    let mut node = launch.args(&format!("--port {port} --bind 127.0.0.1 --supervised systemd")).node();
    assert_eq!(next(), "READY=1\nSTATUS=Ready to accept connections\n");
    node.terminate();
    assert!(next().starts_with("STOPPING=1\n"));
    assert!(node.wait_for_exit().success());
}

#[cfg(target_os = "linux")]
#[test]
fn a_hardened_service_may_save() {
    let launch = Launch::new().as_hardened_service();
    let port = launch.port();
    let flags = "--bind 127.0.0.1 --appendonly yes --warm yes --warm-every 1 --maxclients 100";
    let mut node = launch.args(&format!("--port {port} {flags}")).node();
    node.check("SET key value", "OK");
    node.check("GET key", "value");
    node.check("SAVE", "OK");
    node.check("BGSAVE", "Background saving started");
    wait_until("it is saved", || node.info_number("rdb_bgsave_in_progress") == 0);
    node.check("BGREWRITEAOF", "Background append only file rewriting started");
    wait_until("the file is rewritten", || node.info_number("aof_rewrite_in_progress") == 0);
    node.check("CONFIG SET maxclients 200", "OK");
    node.terminate();
    assert!(node.wait_for_exit().success());
}

#[test]
fn commands_can_be_renamed_and_disabled() {
    let launch = Launch::new().file("redis.conf", "rename-command CONFIG \"\"\nrename-command flushall wipe-it\n");
    let port = launch.port();
    let mut node = launch.args(&format!("redis.conf --port {port} --bind 127.0.0.1 --rename-command KEYS ''")).node();
    node.check_matches("CONFIG GET port", "ERR unknown command*");
    node.check_matches("FLUSHALL", "ERR unknown command*");
    node.check_matches("KEYS *", "ERR unknown command*");
    node.check("SET key value", "OK");
    node.check("WIPE-IT", "OK");
    node.check("DBSIZE", "0");
}

#[test]
fn replicas_understand_the_original_names() {
    let mut primary = Node::start_with(&[("--rename-command", "SET write-it")]);
    let Some(()) = Node::larder().map(drop) else { return };
    let mut replica = Node::start_with(&[("--rename-command", "SET write-it")]);
    chain::follow(&mut replica, primary.address());
    primary.check("WRITE-IT key 1", "OK");
    // This is replicated as SET.
    primary.check("INCRBYFLOAT key 1", "\"2\"");
    chain::settle(&mut [&mut primary, &mut replica]);
    replica.check("GET key", "\"2\"");
}

#[test]
fn the_health_check_reports_whether_clients_are_served() {
    let health = |port: u16, secret: &str| {
        let ended = Launch::new().env("LARDER_REQUIREPASS", secret).args(&format!("health --port {port}")).run();
        assert_eq!(ended.stdout, "");
        (ended.status.code(), ended.stderr)
    };
    let unused = Launch::new().port();
    let launch = Launch::new();
    let port = launch.port();
    let node = launch.args(&format!("--port {port} --bind 127.0.0.1 --requirepass hush")).node();
    assert_eq!(health(port, "hush"), (Some(0), String::new()));
    assert!(health(port, "").1.contains("Set the password with --requirepass"));
    drop(node);
    let (code, text) = health(port, "hush");
    assert!(code == Some(1) && text.contains("no node answers at"), "{text}");

    for (setting, reason) in [
        (format!("--replicaof 127.0.0.1 {unused}"), "the replica does not have its primary's data yet"),
        (format!("--join 127.0.0.1:{unused}"), "the node has not joined a cluster yet"),
    ] {
        let launch = Launch::new();
        let port = launch.port();
        let _node = launch.args(&format!("--port {port} --bind 127.0.0.1 {setting}")).reachable_node();
        let (code, text) = health(port, "");
        assert!(code == Some(1) && text.starts_with(reason), "{text}");
    }
}
