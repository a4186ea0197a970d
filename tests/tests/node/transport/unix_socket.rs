//! Unix sockets, and nodes without a TCP port.

use larder_client::{Client, cmd};
use larder_tests::{Launch, Node, matches, poll, programs, runtime, wait_until};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Child, Command, Stdio};

/// Connects with the protocol of Redis 2, whose replies are the same everywhere.
async fn connect(path: &str) -> Client {
    Client::connect(&format!("unix://{path}?protocol=resp2&timeout=60s&connect-timeout=60s"))
        .await
        .expect("the node listens on the socket")
}

#[test]
fn clients_of_a_unix_socket_are_like_others() {
    let folder = std::env::temp_dir().join(format!("larder-unix-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let path = folder.join("node.sock").to_str().unwrap().to_owned();
    let mut node = Node::start_with(&[("--unixsocket", &path), ("--unixsocketperm", "700")]);
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
    node.check(
        "CONFIG GET unixsocket unixsocketperm",
        &format!(r#"["unixsocket", "{path}", "unixsocketperm", "700"]"#),
    );
    node.check("CONFIG SET slowlog-log-slower-than 0", "OK");
    runtime::run(async {
        let client = connect(&path).await;
        let long = "x".repeat(3_000_000);
        client.run::<()>(cmd("SET").key("a").arg(&long)).await.unwrap();
        assert_eq!(client.run(cmd("GET").key("a")).await, Ok(long));
        let line: String = client.run(cmd("CLIENT").arg("INFO")).await.unwrap();
        let pattern = format!("id=* addr={path}:0 laddr={path}:0 fd=* flags=U db=0 *");
        assert!(matches(&pattern, line.trim_end()), "{line}");
        let mut monitor = node.connect();
        monitor.check("MONITOR", "OK");
        client.run::<()>(cmd("SET").key("b").arg(1)).await.unwrap();
        monitor.expect_matches(&format!(r#"* [0 unix:{path}] "SET" "b" "1""#));
        node.check_matches("SLOWLOG GET 1", &format!(r#"[[*"{path}:0", ""]]"#));
        node.check(&format!("CLIENT KILL ADDR {path}:0"), "1");
    });
    drop(node);
    std::fs::remove_dir_all(&folder).unwrap();
}

#[test]
#[cfg_attr(missing = "redis-cli", ignore = "needs redis-cli")]
fn redis_cli_connects_to_the_socket() {
    let path = std::env::temp_dir().join(format!("larder-cli-{}.sock", std::process::id()));
    let mut node = Node::start_with(&[("--unixsocket", path.to_str().unwrap())]);
    node.check("SET greeting hello", "OK");
    let output = programs::REDIS_CLI.command().arg("-s").arg(&path).args(["GET", "greeting"]).output();
    let output = output.expect("redis-cli can be started");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "hello\n");
}

/// A node without a TCP port. Dropping it kills the process.
struct LocalNode(Child);

impl LocalNode {
    /// Sends a signal, and waits until the process has ended.
    fn end(mut self, signal: i32) {
        // SAFETY: the call takes only numbers, and the child has not been waited for.
        assert_eq!(unsafe { libc::kill(self.0.id() as i32, signal) }, 0);
        poll(|| self.0.try_wait().unwrap()).expect("the node ends");
    }
}

impl Drop for LocalNode {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a node without a TCP port in the folder of the launch, and waits for its socket.
fn start_without_port(launch: &Launch) -> LocalNode {
    let mut command = Command::new(larder_tests::program());
    command.env_clear().args(["--port", "0", "--unixsocket", "node.sock", "--save", "", "--workers", "1"]);
    let node = LocalNode(command.current_dir(launch.folder()).stdout(Stdio::null()).spawn().unwrap());
    wait_until("the node listens", || UnixStream::connect(launch.folder().join("node.sock")).is_ok());
    node
}

#[test]
fn a_node_without_a_port_replaces_the_socket_of_a_dead_one() {
    let launch = Launch::new();
    let path = launch.folder().join("node.sock");
    let node = start_without_port(&launch);
    let info: String = runtime::run(async { connect(path.to_str().unwrap()).await.run(cmd("INFO")).await.unwrap() });
    assert!(info.contains("\r\ntcp_port:0\r\n") && info.contains("listener1:name=unix,bind=node.sock"), "{info}");
    let second = Launch::new().args(&format!("--port 0 --unixsocket {}", path.display())).run();
    assert!(second.stderr.contains("another process is listening on it. Choose another path"), "{second:?}");
    node.end(libc::SIGKILL);
    assert!(path.exists(), "a killed process leaves its socket");
    start_without_port(&launch).end(libc::SIGTERM);
    assert!(!path.exists(), "a node removes its socket when it stops");
}

#[test]
fn a_node_without_a_listener_does_not_start() {
    let refused = Launch::new().args("--port 0").run();
    assert!(!refused.status.success());
    assert!(refused.stderr.contains("port 0 would make the node unreachable"), "{refused:?}");
    assert!(refused.stderr.contains("set tls-port or unixsocket"), "{refused:?}");
}

#[test]
fn a_socket_in_use_by_another_program_is_not_replaced() {
    let launch = Launch::new();
    let path = launch.folder().join("other.sock");
    let other = UnixListener::bind(&path).unwrap();
    let refused = launch.args("--port 0 --unixsocket other.sock").run();
    assert!(refused.stderr.contains("another process is listening on it"), "{refused:?}");
    drop(other);
}
