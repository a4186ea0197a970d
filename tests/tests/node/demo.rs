//! `larder demo`: each scenario shows its effect, and leaves nothing behind.

use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::{Launch, ProgramOutput};
use serde_json::Value;
use std::fs;
use std::path::Path;

/// The ports of the nodes that have a folder in `temporary`.
fn node_ports(temporary: &Path) -> Vec<u16> {
    let names = fs::read_dir(temporary).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.map(|name| name.rsplit('-').next().unwrap().parse().unwrap()).collect()
}

/// Runs a demo, and returns what it prints.
fn run(args: &str) -> String {
    let _permit = TestPermit::acquire(TestLoad::UnderLoad);
    let temporary = Launch::new();
    let launch = Launch::new().args("demo").args(args).env("TMPDIR", temporary.folder().to_str().unwrap());
    // The demo's nodes must not inherit the user's settings.
    let ProgramOutput { status, stdout, stderr } = launch.env("LARDER_REQUIREPASS", "secret").run();
    assert!(status.success() && stderr.is_empty(), "{status}\n{stdout}{stderr}");
    assert!(node_ports(temporary.folder()).is_empty(), "folders are left");
    stdout
}

fn rounds<const N: usize>(scenario: &str) -> [Value; N] {
    let text = run(&format!("{scenario} --json"));
    println!("{text}");
    let rounds: Vec<Value> = serde_json::from_str(&text).unwrap();
    // Few queries prove nothing if there were few reads.
    assert!(rounds.iter().all(|round| count(round, "gets") > 2000));
    rounds.try_into().unwrap()
}

fn count(round: &Value, field: &str) -> u64 {
    round[field].as_u64().unwrap_or_else(|| panic!("{round} has no {field}"))
}

/// The advisor's only findings are these proposals. Returns the most loads that it predicts with each.
#[track_caller]
fn predictions<const N: usize>(round: &Value, proposals: [&str; N]) -> [u64; N] {
    let findings = round["findings"].as_array().unwrap();
    assert_eq!(findings.len(), N, "{round}");
    proposals.map(|fields| {
        let finding = findings.iter().find(|it| it["command"] == format!("CACHE.RULE SET product: {fields}"));
        count(finding.unwrap_or_else(|| panic!("{round} lacks {fields}")), "predicted_max")
    })
}

#[test]
fn the_scenarios_are_listed() {
    let help = Launch::new().args("demo").run().stdout;
    for name in ["flood", "penetration", "avalanche", "cold-start", "scale-out", "failover"] {
        assert!(help.lines().any(|line| line.trim_start().starts_with(name)), "{help}");
    }
}

#[cfg(unix)]
#[test]
fn a_missing_temporary_folder_is_reported() {
    let output = Launch::new().args("demo failover").env("TMPDIR", "missing").run();
    assert!(output.status.code() == Some(1) && output.stderr.contains("TMPDIR"), "{output:?}");
}

#[test]
fn a_warm_start_spares_the_database() {
    let text = run("cold-start");
    let totals = text.lines().filter_map(|line| line.strip_suffix(" queries")?.rsplit(' ').next());
    let queries: Vec<u64> = totals.map(|total| total.parse().unwrap()).collect();
    assert!(matches!(queries[..], [cold, warm] if cold > 300 && warm < cold / 2), "{text}");
    assert!(text.lines().all(|line| line.chars().count() <= 80) && !text.contains('\x1b'), "{text}");
    assert!(text.ends_with("larder --warm yes\n"), "{text}");
}

#[test]
#[ignore = "timed; tests/long runs it"]
fn leases_stop_a_flood() {
    let [without, leased, stale, multiplexed] = rounds::<4>("flood");
    assert_eq!(without["rule"], "");
    assert_eq!(leased["rule"], "lease on");
    assert_eq!([count(&stale, "connections"), count(&multiplexed, "connections")], [200, 1]);
    assert!(count(&without, "queries") > 300);
    assert!(count(&leased, "longest_get_ms") > 20, "readers wait for the load");
    assert!(count(&leased, "queries") <= predictions(&without, ["lease on"])[0]);
    for round in [leased, stale, multiplexed] {
        predictions(&round, []);
        assert!((2..60).contains(&count(&round, "queries")), "{round}");
    }
}

#[test]
#[ignore = "timed; tests/long runs it"]
fn negative_entries_and_guards_stop_penetration() {
    let rounds = rounds::<3>("penetration");
    let [without, negative, guarded] = rounds.each_ref().map(|round| count(round, "queries"));
    let marker = "absent-marker json negative-ttl 1m";
    // All rows are stored at once, with the same TTL.
    let jitter = "ttl-jitter 10%";
    let [with_marker, with_guard, _] = predictions(&rounds[0], [marker, &format!("{marker} guard product"), jitter]);
    assert!(negative <= with_marker && guarded <= with_guard);
    predictions(&rounds[2], [jitter]);
    assert!(without > 1000);
    assert!((200..without * 2 / 3).contains(&negative), "only the repeated ids are spared");
    assert!(guarded < 20);
}

#[test]
#[ignore = "timed; tests/long runs it"]
fn jitter_flattens_an_avalanche() {
    let [without, with] = rounds::<2>("avalanche");
    assert!(count(&without, "queries") > 500 && count(&with, "queries") > 500);
    assert!(count(&with, "queries_per_second_max") < count(&without, "queries_per_second_max") * 2 / 3);
    assert!(count(&with, "queries_per_second_max") <= predictions(&without, ["ttl-jitter 50%"])[0]);
    predictions(&with, []);
}

#[test]
#[ignore = "timed; tests/long runs it"]
fn a_new_node_leaves_the_cache_of_a_cluster_valid() {
    let [modulo, cluster] = rounds::<2>("scale-out");
    assert!((600..850).contains(&count(&modulo, "keys_moved")));
    assert!(count(&modulo, "queries") >= count(&modulo, "keys_moved"));
    assert!((150..350).contains(&count(&cluster, "keys_moved")));
    assert_eq!(count(&cluster, "queries"), 0);
}

#[test]
#[ignore = "timed; tests/long runs it"]
fn a_replica_keeps_the_keys_of_a_killed_primary() {
    let [without, with] = rounds::<2>("failover");
    assert!(count(&without, "keys_on_killed_node") > 250 && count(&with, "keys_on_killed_node") > 250);
    assert!(count(&without, "queries") > 150);
    assert!(count(&with, "queries") < 20);
}

#[cfg(unix)]
#[test]
#[ignore = "a variation; tests/long runs it"]
fn an_interrupted_demo_removes_its_nodes() {
    use std::net::TcpStream;
    use std::process::{Command, Stdio};

    let listens = |port: &u16| TcpStream::connect(("127.0.0.1", *port)).is_ok();
    let temporary = Launch::new();
    let mut command = Command::new(larder_tests::program());
    command.args(["demo", "avalanche"]).env("TMPDIR", temporary.folder()).stderr(Stdio::piped());
    let demo = command.spawn().unwrap();
    let mut ports = Vec::new();
    larder_tests::wait_until("both nodes listen", || {
        ports = node_ports(temporary.folder());
        ports.len() == 2 && ports.iter().all(listens)
    });
    assert!(larder_tests::send_signal(demo.id(), "INT"));
    let output = demo.wait_with_output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "the demo was interrupted\n");
    assert!(node_ports(temporary.folder()).is_empty() && !ports.iter().any(listens));
}
