//! Waits until DNS lets a cluster node find its own address.
//!
//! A container's name often resolves only some time after its start, or first to the address of its predecessor.
//! Likewise, a neighbour's name may still resolve to the address that this node has now.

use super::membership::{announced_host, is_local_host, own_entries};
use larder_config::Config;
use std::net::IpAddr;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Attempts between two warnings, which are about a minute.
const ATTEMPTS_PER_WARNING: u64 = 120;

/// Blocks while the node's address depends on names that do not resolve yet, and logs why. Returns at once for
/// settings that no change of DNS can repair, so that the start reports them.
///
/// Returns the node's position in `cluster-nodes`, since another lookup might have another result.
pub fn wait_for_own_address(config: &Config) -> Option<usize> {
    let mut attempts: u64 = 0;
    loop {
        let own = own_entries(config, config.port, is_local_host);
        let Some(problem) = unresolved(config, &own) else {
            return if let [(at, _)] = own[..] { Some(at) } else { None };
        };
        if attempts.is_multiple_of(ATTEMPTS_PER_WARNING) {
            tracing::warn!("waiting for DNS before this node starts: {problem}");
        }
        attempts += 1;
        std::thread::sleep(RETRY_DELAY);
    }
}

/// Describes the names that the node has to wait for, and what the operator can do. `own` are the entries of
/// `cluster-nodes` that point to this node now.
fn unresolved(config: &Config, own: &[(usize, String)]) -> Option<String> {
    if config.initial_nodes().is_empty() {
        let seeds = config.seeds();
        return (!seeds.is_empty() && announced_host(config, None, &seeds).is_err()).then(|| {
            format!(
                "no host in join ({}) resolves and has a route, so this node's own address is unknown. If that lasts, \
                 correct join, or set cluster-announce-ip",
                seeds.iter().map(|seed| seed.host.as_str()).collect::<Vec<_>>().join(", ")
            )
        });
    }
    let (count, entries) = match own.first() {
        None => ("no", own_entries(config, config.port, |_| true)),
        Some((_, first)) if own.iter().all(|(_, host)| host == first) => return None,
        Some(_) => ("more than one", own.to_vec()),
    };
    let hosts: Vec<&str> = entries.iter().map(|(_, host)| host.as_str()).collect();
    hosts.iter().any(|host| host.parse::<IpAddr>().is_err() && *host != "localhost").then(|| {
        format!(
            "{count} host in cluster-nodes ({}) resolves to this machine. If that lasts, set cluster-announce-ip to \
             this node's host in the list, or use join in place of the list",
            hosts.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_founder_waits_only_while_a_name_may_become_its_own() {
        for (list, announced, local, waits) in [
            ("a:7000 b:7000", "", "", true),
            ("a:7000 b:7001", "", "b", true),
            ("a:7000 b:7000", "", "b", false),
            ("a:7000 b:7000", "a", "", false),
            ("a:7000 b:7000", "", "ab", true),
            ("a:7000 b:7000", "a", "ab", false),
            ("a:7000 a:7000", "", "a", false),
            ("localhost:7000 127.0.0.1:7000", "", "localhost 127.0.0.1", false),
            ("a:7001 b:7001", "", "", false),
            ("192.0.2.1:7000", "", "", false),
            ("", "", "", false),
        ] {
            let mut config = Config::default();
            (config.port, config.cluster_nodes, config.cluster_announce_ip) = (7000, list.into(), announced.into());
            let own = own_entries(&config, 7000, |host| local.contains(host));
            assert_eq!(unresolved(&config, &own).is_some(), waits, "{list}, {announced}, {local}");
        }
    }
}
