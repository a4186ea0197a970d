//! Measures the work of the leader in large idle clusters.

use super::cluster::{SimulatedCluster, WorkMeter};
use super::secs;

const MEASURED_SECONDS: u64 = 5;

/// The time includes the encoding of sent messages, but no system calls.
#[test]
#[ignore = "a measurement that takes minutes; run it with --nocapture"]
fn measure_the_work_of_the_leader() {
    println!("per second:\n nodes      sent  received  bytes sent  CPU");
    for nodes in [10, 100, 1000] {
        let mut world = SimulatedCluster::start(1, nodes, 1);
        // The check compares all pairs of primaries.
        world.checks_writers = false;
        world.run_until("all nodes serve", |world| world.is_at_rest(nodes, 1));
        world.run_for(secs(2));
        let leader = world.leader().expect("there is a leader");
        world.meter = Some(WorkMeter { node: leader, ..WorkMeter::default() });
        world.run_for(secs(MEASURED_SECONDS));
        assert!(world.leader() == Some(leader) && world.is_at_rest(nodes, 1));
        let meter = world.meter.take().expect("it was set above");
        let [sent, received, bytes] = [meter.sent, meter.received, meter.bytes_sent].map(|sum| sum / MEASURED_SECONDS);
        println!("{nodes:6} {sent:9} {received:9} {bytes:11}  {:.1?}", meter.cpu / MEASURED_SECONDS as u32);
    }
}
