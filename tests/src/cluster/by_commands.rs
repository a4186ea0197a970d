//! Clusters that are founded with commands, as Redis and Valkey require.

use crate::node::Node;
use crate::ports::free_address;
use crate::wait::wait_until;

/// Starts a node for each range of slots, such as `0 8191`, and waits until they serve all slots together. An empty
/// text gives a node no slots.
pub fn found_by_commands<const N: usize>(
    start_node: fn(&[(&str, &str)]) -> Node,
    flags: &[(&str, &str)],
    slots: [&str; N],
) -> [Node; N] {
    let mut meet_commands = Vec::new();
    let mut nodes = slots.map(|range| {
        let bus = free_address().port().to_string();
        let own = [("--cluster-enabled", "yes"), ("--cluster-port", bus.as_str())];
        let mut node = start_node(&[flags, &own].concat());
        if !range.is_empty() {
            node.check(&format!("CLUSTER ADDSLOTSRANGE {range}"), "OK");
        }
        meet_commands.push(format!("CLUSTER MEET 127.0.0.1 {} {bus}", node.address().port()));
        node
    });
    for command in &meet_commands[1..] {
        nodes[0].check(command, "OK");
    }
    let known = format!("cluster_known_nodes:{N}");
    wait_until("the cluster serves all slots", || {
        nodes.iter_mut().all(|node| {
            let info = node.text("CLUSTER INFO");
            info.contains("cluster_state:ok") && info.contains("cluster_slots_ok:16384") && info.contains(&known)
        })
    });
    nodes
}
