//! The scenarios. The first round of each has no protection.

use super::clients::{EVENT_AT, PREFIX, ROWS, Workload, key_of};
use super::harness::{DemoError, Harness, in_parallel};
use super::nodes::DemoNode;
use super::report::{Report, Round};
use larder_base::digest;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

/// Random reads of all rows. The load is light, so that rounds can run side by side.
const SHOP: Workload = Workload {
    clients: 40,
    duration: Duration::from_secs(10),
    pause: Duration::from_millis(20),
    query: Duration::from_millis(2),
    ttl: Duration::from_secs(3600),
    choose_id: |random, _| random % ROWS,
    absent_marker: None,
};

const SHARDS: usize = 3;

pub fn flood(harness: &Harness) -> Result<Report, DemoError> {
    const RULE: &str = "lease on stale-while-revalidate 10s";
    let workload = Workload {
        clients: 200,
        duration: Duration::from_secs(5),
        pause: Duration::from_millis(2),
        query: Duration::from_millis(100),
        ttl: Duration::from_secs(1),
        choose_id: |_, _| 0,
        ..SHOP
    };
    let Workload { clients, query, ttl, .. } = workload;
    let mut rounds = Vec::new();
    // These rounds would compete for the processor, so they take turns.
    for (rule, connections) in [("", clients), ("lease on", clients), (RULE, clients), (RULE, 1)] {
        let node = start_with_rule(harness, rule)?;
        let mut name = name_of(rule);
        let measured = if connections == 1 {
            name.push_str(", all clients on one connection");
            workload.run_multiplexed(harness, node.address)?
        } else {
            workload.run(harness, &|_| node.address, || Ok(()))?
        };
        let details = json!({ "rule": rule, "connections": connections, "findings": findings(&node)? });
        rounds.push(Round { name, measured, details });
    }
    Ok(Report {
        summary: format!("Stampede: {clients} clients read one key with a TTL of {ttl:?}. A query takes {query:?}."),
        events: Vec::new(),
        rounds,
        advice: "To let one client load a key while the others get the old value:",
        command: rule_command(RULE),
    })
}

pub fn penetration(harness: &Harness) -> Result<Report, DemoError> {
    const RULE: &str = "absent-value none negative-ttl 10s";
    const REPEATED_IDS: u64 = 100;
    const RANDOM_AT: Duration = Duration::from_secs(7);
    fn choose_id(random: u64, elapsed: Duration) -> u64 {
        let number = random / 2;
        if elapsed < EVENT_AT || random.is_multiple_of(2) {
            number % ROWS
        } else if elapsed < RANDOM_AT {
            ROWS + number % REPEATED_IDS
        } else {
            ROWS + number
        }
    }
    let guarded = format!("{RULE} guard products");
    let rounds = in_parallel(["", RULE, guarded.as_str()], |rule| {
        let node = start_with_rule(harness, rule)?;
        if rule == guarded {
            // The fill adds its keys to the guard.
            node.call(&format!("CACHE.GUARD RESERVE products 1e-6 {ROWS}"))?;
        }
        let workload = Workload { choose_id, absent_marker: (rule == RULE).then_some("none"), ..SHOP };
        workload.fill(harness, &|_| node.address)?;
        let measured = workload.run(harness, &|_| node.address, || Ok(()))?;
        Ok(Round { name: name_of(rule), measured, details: json!({ "rule": rule, "findings": findings(&node)? }) })
    })?;
    Ok(Report {
        summary: format!(
            "Penetration: half of the reads ask for rows that do not exist. First they repeat\n\
             {REPEATED_IDS} such ids, then each id is new. In the second round, clients store \"none\"."
        ),
        events: vec![(EVENT_AT, "repeated ids"), (RANDOM_AT, "new ids")],
        rounds,
        advice: "A guard needs the ids that exist: see docs/guides/missing-keys.md.\n\
                 To cache negative results, store \"none\" for a missing row, and run:",
        command: rule_command(RULE),
    })
}

pub fn avalanche(harness: &Harness) -> Result<Report, DemoError> {
    const RULE: &str = "ttl-jitter 50%";
    const TTL: Duration = Duration::from_secs(8);
    let workload = Workload { ttl: TTL, clients: 2 * SHOP.clients, ..SHOP };
    let rounds = in_parallel(["", RULE], |rule| {
        let node = start_with_rule(harness, rule)?;
        workload.fill(harness, &|_| node.address)?;
        let measured = workload.run(harness, &|_| node.address, || Ok(()))?;
        let name = format!("{}: at most {} queries in a second", name_of(rule), measured.peak_per_second());
        Ok(Round { name, measured, details: json!({ "rule": rule, "findings": findings(&node)? }) })
    })?;
    Ok(Report {
        summary: format!("Avalanche: {ROWS} keys are stored together, each with a TTL of {TTL:?}."),
        events: vec![(TTL, "the TTL ends")],
        rounds,
        advice: "To stagger TTLs (for TTLs of minutes, 10% is enough):",
        command: rule_command(RULE),
    })
}

pub fn cold_start(harness: &Harness) -> Result<Report, DemoError> {
    let rounds = in_parallel([("cold start", "no"), ("warm start", "yes")], |(name, warm)| {
        let flags = ["--warm", warm];
        let mut node = DemoNode::start(harness, &flags)?;
        let address = node.address;
        SHOP.fill(harness, &|_| address)?;
        let measured = SHOP.run(harness, &|_| address, || node.restart(&flags))?;
        Ok(Round { name: name.to_owned(), measured, details: json!({ "warm": warm == "yes" }) })
    })?;
    Ok(Report {
        summary: format!("Cold start: a node with {ROWS} keys and no snapshots restarts while clients read."),
        events: vec![(EVENT_AT, "restart")],
        rounds,
        advice: "To reload the hottest keys after a restart:",
        command: "larder --warm yes".to_owned(),
    })
}

pub fn scale_out(harness: &Harness) -> Result<Report, DemoError> {
    // Fewer clients leave a slow machine the time to move slots.
    let workload = Workload { clients: SHOP.clients / 2, ..SHOP };
    let variants = [("hashing by modulo", false), ("consistent hashing", true)];
    let rounds = in_parallel(variants, |(name, is_cluster)| {
        let mut nodes = if is_cluster {
            DemoNode::start_cluster(harness, SHARDS, 0, &[])?
        } else {
            (0..SHARDS).map(|_| DemoNode::start(harness, &[])).collect::<Result<Vec<_>, _>>()?
        };
        // The clients are the same in both rounds. Only the nodes of a cluster forward a request to its key.
        let initial = addresses(&nodes);
        let grown: OnceLock<Vec<SocketAddr>> = OnceLock::new();
        let router = |key: &str| by_modulo(key, grown.get().unwrap_or(&initial));
        workload.fill(harness, &router)?;
        let before = nodes.iter().map(DemoNode::keys).collect::<Result<Vec<_>, _>>()?;
        let measured = workload.run(harness, &router, || {
            if is_cluster {
                let member = nodes[0].cluster_address();
                nodes.push(DemoNode::start(harness, &["--join", member.as_str()])?);
                nodes[SHARDS].wait_for_shards(SHARDS + 1, 0)?;
            } else {
                nodes.push(DemoNode::start(harness, &[])?);
            }
            grown.get_or_init(|| addresses(&nodes));
            Ok(())
        })?;
        // A key has moved if it is on a node that did not have it before.
        let mut moved = nodes[SHARDS].keys()?.len();
        for (node, before) in nodes.iter().zip(&before) {
            moved += node.keys()?.difference(before).count();
        }
        let percent = 100.0 * moved as f64 / ROWS as f64;
        let name = format!("{name}: {percent:.0}% of the keys moved, {} misses", measured.queries.len());
        Ok(Round { name, measured, details: json!({ "cluster": is_cluster, "keys": ROWS, "keys_moved": moved }) })
    })?;
    Ok(Report {
        summary: format!(
            "Scale-out: {SHARDS} nodes hold {ROWS} keys, and one more is added. Standalone nodes must\n\
             reload each key that moves. A cluster moves fewer keys, with their values."
        ),
        events: vec![(EVENT_AT, "a node is added")],
        rounds,
        advice: "To add a node to one that runs with --cluster-enabled yes --port 7001:",
        command: "larder --port 7002 --forward-port 7102 --dir node2 --join 127.0.0.1:7001".to_owned(),
    })
}

pub fn failover(harness: &Harness) -> Result<Report, DemoError> {
    const ABANDON_AFTER: &str = "3s";
    let all_keys = (0..ROWS).map(key_of).collect::<Vec<String>>().join(" ");
    let rounds = in_parallel([("no replicas", 0_usize), ("one replica per primary", 1)], |(name, replicas)| {
        let flags: &[&str] = if replicas == 0 { &["--cluster-abandon-after", ABANDON_AFTER] } else { &[] };
        let mut nodes = DemoNode::start_cluster(harness, SHARDS, replicas, flags)?;
        let roles = nodes.iter().map(DemoNode::is_primary).collect::<Result<Vec<bool>, _>>()?;
        let last_primary = roles.iter().rposition(|is_primary| *is_primary);
        let mut primary = nodes.remove(last_primary.ok_or(DemoError::Pending("the cluster has no primary"))?);
        let survivors = addresses(&nodes);
        let router = |key: &str| by_modulo(key, &survivors);
        SHOP.fill(harness, &router)?;
        let held = primary.keys()?.len();
        let measured = SHOP.run(harness, &router, || {
            primary.kill();
            // This succeeds once all slots are served again.
            nodes[0].call_cluster(&format!("EXISTS {all_keys}")).map(drop)
        })?;
        let name = format!("{name}: the killed node had {held} keys");
        Ok(Round {
            name,
            measured,
            details: json!({ "replicas": replicas, "keys": ROWS, "keys_on_killed_node": held }),
        })
    })?;
    Ok(Report {
        summary: format!(
            "Failover: {SHARDS} primaries hold {ROWS} keys, and one is killed. Without a replica, the\n\
             others take over its slots empty (cluster-abandon-after {ABANDON_AFTER})."
        ),
        events: vec![(EVENT_AT, "kill -9")],
        rounds,
        advice: "To give each primary a replica as nodes join, create the cluster with:",
        command: "larder --cluster-enabled yes --cluster-replicas 1 --forward-port 6380".to_owned(),
    })
}

/// Starts a node with a rule for the clients' keys, unless `rule` is empty.
fn start_with_rule<'a>(harness: &'a Harness, rule: &str) -> Result<DemoNode<'a>, DemoError> {
    if rule.is_empty() {
        return DemoNode::start(harness, &[]);
    }
    DemoNode::start(harness, &["--rule", format!("{PREFIX} {rule}").as_str()])
}

/// What `larder advise --json` finds after a round.
fn findings(node: &DemoNode<'_>) -> Result<Value, DemoError> {
    larder_advisor::cli::findings_json(&node.call("CACHE.ADVISE COUNTS")?).ok_or(DemoError::Pending("no advice"))
}

fn name_of(rule: &str) -> String {
    String::from(if rule.is_empty() { "no rule" } else { rule })
}

fn rule_command(rule: &str) -> String {
    format!("redis-cli CACHE.RULE SET {PREFIX} {rule}")
}

fn addresses(nodes: &[DemoNode<'_>]) -> Vec<SocketAddr> {
    nodes.iter().map(|node| node.forward_address).collect()
}

fn by_modulo(key: &str, nodes: &[SocketAddr]) -> SocketAddr {
    nodes[(digest::of(key.as_bytes()) % nodes.len() as u64) as usize]
}
