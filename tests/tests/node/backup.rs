//! `larder backup`, `larder restore`, and scheduled snapshots.
//!
//! With `LARDER_TEST_MINIO=/path/to/minio`, S3 is also tested with a real server, which checks the signatures.

mod clusters;
mod files;
mod s3;
mod schedule;

use larder_testing::Random;
use larder_tests::writes::WriteLoad;
use larder_tests::{Node, TestClient, program};
use serde_json::Value;
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::process::Command;

/// A command such as `restore --force`, without the variables of the test's environment.
fn larder(words: &str, at: SocketAddr, location: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program());
    command.env_clear().args(words.split(' ')).args(["--at", &at.to_string()]).arg(location);
    command
}

/// Returns the summary.
#[track_caller]
fn succeeds(mut command: Command) -> Value {
    let output = command.arg("--json").output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[track_caller]
fn fails(mut command: Command, expected: &str) {
    let output = command.output().unwrap();
    assert!(
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains(expected),
        "{output:?}"
    );
}

/// A node with keys of all types in several databases, and with everything that [`extras`] reads.
fn filled_node() -> Node {
    let mut node = Node::start();
    WriteLoad { seed: 1, keys: 3000, writers: 0, commands: 0 }.fill(&node);
    let library = "#!lua name=answers\nredis.register_function('answer', function() return 42 end)";
    assert!(!node.call_words(&["FUNCTION", "LOAD", library]).is_error());
    for command in [
        "CACHE.RULE SET page: lease on soft-ttl 1h",
        "CACHE.RULE SET page:plain: lease off",
        "SELECT 15",
        "CACHE.SET tagged value PXAT 4000000000000 TAGS 2 red green",
        "HSET fields a 1 b 2",
        "HPEXPIREAT fields 4000000000000 FIELDS 1 a",
        "SELECT 0",
    ] {
        assert!(!node.call(command).is_error(), "{command}");
    }
    node
}

/// The data that a digest of the keys does not cover.
fn extras(mut client: TestClient) -> [String; 7] {
    let fields = "HPEXPIRETIME fields FIELDS 2 a b";
    [
        "CACHE.RULE LIST",
        "FCALL answer 1 a",
        "FCALL answer 1 b",
        "SELECT 15",
        "CACHE.TAGS tagged",
        "PEXPIRETIME tagged",
        fields,
    ]
    .map(|command| client.text(command))
}

fn large_node(values: usize) -> Node {
    let mut node = Node::start();
    set_large_values(&mut node, "large", values);
    node
}

/// Sets this many values of 1 MiB, which cannot be compressed.
fn set_large_values(client: &mut TestClient, prefix: &str, values: usize) {
    let mut random = Random::new(1);
    let value: Vec<u8> = (0..1 << 17).flat_map(|_| random.next().to_le_bytes()).collect();
    for number in 0..values {
        assert!(!client.call_words(&[b"SET", format!("{prefix}:{number}").as_bytes(), &value]).is_error());
    }
}
