//! Clusters for the comparison. The compared node has most slots, and redirects clients to its peer for the others.

use crate::differential::script::{ScriptStep, is};
use larder_tests::cluster::found_by_commands;
use larder_tests::{Node, wait_until};

/// Starts the two nodes of a cluster, with the commands by which an operator founds one of Redis.
pub fn start(start_node: fn(&[(&str, &str)]) -> Node, flags: &[(&str, &str)]) -> [Node; 2] {
    let flags = [flags, &[("--cluster-node-timeout", "60000")]].concat();
    let mut nodes = found_by_commands(start_node, &flags, ["2000 16383", "0 1999"]);
    wait_until("the compared node serves its keys", || !nodes[0].call("GET a").is_error());
    nodes
}

/// Like [`start`], and adds a replica of the first node, which comes last.
pub fn start_with_replica(start_node: fn(&[(&str, &str)]) -> Node, flags: &[(&str, &str)]) -> [Node; 3] {
    let flags = [flags, &[("--cluster-node-timeout", "60000"), ("--repl-diskless-sync-delay", "0")]].concat();
    let mut nodes = found_by_commands(start_node, &flags, ["2000 16383", "0 1999", ""]);
    let primary = nodes[0].text("CLUSTER MYID");
    wait_until("the replica knows its primary", || !nodes[2].call(&format!("CLUSTER REPLICATE {primary}")).is_error());
    wait_until("the replica is in sync", || nodes[2].info("master_link_status").as_deref() == Some("up"));
    nodes
}

/// Whether a step needs several databases, which only Larder has in a cluster. Payloads are compared in one.
pub fn needs_databases(step: &ScriptStep) -> bool {
    step.requests().iter().any(|(_, words)| {
        let has = |wanted: &str| words.iter().any(|word| word.eq_ignore_ascii_case(wanted.as_bytes()));
        ["SELECT", "MOVE", "SWAPDB", "DUMP"].iter().any(|name| is(words, name)) || has("DB") || has("DATABASES")
    })
}

/// Whether a step may put a flush into a transaction. After that, the reference looks for watched keys in the slot of the
/// transaction alone, and misses that they are gone.
pub fn queues_flush(step: &ScriptStep, has_transaction: impl Fn(usize) -> bool) -> bool {
    let requests = step.requests();
    let begins_one = requests.iter().any(|(_, words)| is(words, "MULTI"));
    let is_flush = |words| ["FLUSHALL", "FLUSHDB"].iter().any(|name| is(words, name));
    requests.iter().any(|(client, words)| is_flush(words) && (begins_one || has_transaction(*client)))
}

/// Whether a step lists or closes the connections between a primary and its replica.
pub fn uses_replication_links(step: &ScriptStep) -> bool {
    step.requests()
        .iter()
        .any(|(_, words)| is(words, "CLIENT") && words.iter().any(|word| word == b"replica" || word == b"master"))
}

/// Whether a step asks for the ids, ports or counters of the cluster, which differ between any two.
pub fn describes_nodes(step: &ScriptStep) -> bool {
    let describes = |word: &[u8]| word.eq_ignore_ascii_case(b"INFO") || word.eq_ignore_ascii_case(b"SLOTS");
    step.requests().iter().any(|(_, words)| is(words, "CLUSTER") && words.len() == 2 && describes(&words[1]))
}
