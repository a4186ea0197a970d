//! Clusters for the comparison. The compared node has most slots, and redirects clients to its peer for the others.

use crate::differential::script::{ScriptStep, is};
use larder_tests::{Node, free_address, wait_until};

/// Starts the two nodes of a cluster, with the commands by which an operator founds one of Redis.
pub fn start(start_node: fn(&[(&str, &str)]) -> Node, flags: &[(&str, &str)]) -> [Node; 2] {
    let mut bus = String::new();
    let mut nodes = ["2000 16383", "0 1999"].map(|slots| {
        bus = free_address().port().to_string();
        let own = [("--cluster-enabled", "yes"), ("--cluster-port", &bus), ("--cluster-node-timeout", "60000")];
        let mut node = start_node(&[flags, &own].concat());
        // Redis always redirects, and lacks this setting.
        node.call("CONFIG SET routing redirect");
        node.check(&format!("CLUSTER ADDSLOTSRANGE {slots}"), "OK");
        node
    });
    let port = nodes[1].address().port();
    nodes[0].check(&format!("CLUSTER MEET 127.0.0.1 {port} {bus}"), "OK");
    wait_until("the cluster serves all slots", || {
        let is_ready = |info: String| info.contains("cluster_state:ok") && info.contains("cluster_slots_ok:16384");
        nodes.iter_mut().all(|node| is_ready(node.text("CLUSTER INFO"))) && !nodes[0].call("GET a").is_error()
    });
    nodes
}

/// Whether a step needs several databases, which only Larder has in a cluster. Payloads are compared in one.
pub fn needs_databases(step: &ScriptStep) -> bool {
    step.requests().iter().any(|(_, words)| {
        let has = |wanted: &str| words.iter().any(|word| word.eq_ignore_ascii_case(wanted.as_bytes()));
        ["SELECT", "MOVE", "SWAPDB", "DUMP"].iter().any(|name| is(words, name)) || has("DB") || has("DATABASES")
    })
}

/// Whether a step asks for the ids, ports or counters of the cluster, which differ between any two.
pub fn describes_nodes(step: &ScriptStep) -> bool {
    let describes = |word: &[u8]| word.eq_ignore_ascii_case(b"INFO") || word.eq_ignore_ascii_case(b"SLOTS");
    step.requests().iter().any(|(_, words)| is(words, "CLUSTER") && words.len() == 2 && describes(&words[1]))
}
