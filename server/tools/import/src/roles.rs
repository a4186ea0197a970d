//! Notices that a single server no longer takes the writes, as after a failover by Sentinel.
//!
//! The old primary learns of that late or never. But the promoted replica stops following it at once. So each replica that
//! leaves or lags is asked for its role.

use crate::ImportError;
use larder_base::info::{Info, parts};
use larder_remote::{Endpoint, NodeConnection, join_address};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Replicas acknowledge every second. One that is silent for this many may be cut off.
const LAG_SECONDS_MAX: u64 = 3;

/// The address that a replica announces may be unreachable from here.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// A replica is asked again after this many times as long as the question took.
const ASK_REST_FACTOR: u32 = 20;

pub struct Roles {
    side: &'static str,
    /// The server's state when it was last seen as a primary.
    primary: Option<Info>,
    /// All replicas that it has had, with the time from which each may be asked.
    replicas: BTreeMap<String, Instant>,
    /// Those that have left or lag, and cannot be asked.
    pub unaccounted: BTreeSet<String>,
    /// Whether Sentinels watch the server. Without them, its address may follow a failover, so an outage proves nothing.
    pub has_sentinels: bool,
}

impl Roles {
    pub fn new(side: &'static str) -> Roles {
        Roles { side, primary: None, replicas: BTreeMap::new(), unaccounted: BTreeSet::new(), has_sentinels: false }
    }

    pub fn replicas(&self) -> impl Iterator<Item = &String> {
        self.replicas.keys()
    }

    /// Fails if another server has taken over. `info` is `None` during an outage.
    pub fn check(&mut self, endpoint: &Endpoint, info: Option<&Info>) -> Result<(), ImportError> {
        let side = self.side;
        let failed_over = |new| Err(ImportError::FailedOver { side, old: endpoint.address.clone(), new });
        match info {
            Some(info) if info.is("role", "slave") && self.primary.is_some() => {
                let host = info.get("master_host").unwrap_or_default();
                return failed_over(join_address(host, info.get("master_port").unwrap_or_default()));
            }
            Some(info) if !info.is("role", "slave") => self.primary = Some(info.clone()),
            None if self.has_sentinels => {}
            _ => return Ok(()),
        }
        let Some(primary) = &self.primary else { return Ok(()) };
        let listed = info.map(replicas_of).unwrap_or_default();
        for address in listed.keys() {
            self.replicas.entry(address.clone()).or_insert_with(Instant::now);
        }
        for (address, due) in &mut self.replicas {
            if listed.get(address).is_some_and(|lag| *lag < LAG_SECONDS_MAX) {
                self.unaccounted.remove(address);
            } else if *due <= Instant::now() {
                let started = Instant::now();
                match ask(endpoint, address) {
                    Some(replica) if succeeds(&replica, primary) => return failed_over(address.clone()),
                    Some(_) => self.unaccounted.remove(address),
                    None => self.unaccounted.insert(address.clone()),
                };
                *due = Instant::now() + started.elapsed() * ASK_REST_FACTOR;
            }
        }
        Ok(())
    }
}

/// The address of each replica, with the seconds since its last acknowledgement.
fn replicas_of(info: &Info) -> BTreeMap<String, u64> {
    let mut replicas = BTreeMap::new();
    for (name, value) in info.fields() {
        let part = |wanted| parts(value).find(|(name, _)| *name == wanted).map(|(_, value)| value);
        if name.starts_with("slave")
            && let (Some(host), Some(port), Some("online")) = (part("ip"), part("port"), part("state"))
            && port != "0"
        {
            replicas.insert(join_address(host, port), part("lag").and_then(|lag| lag.parse().ok()).unwrap_or(0));
        }
    }
    replicas
}

fn ask(endpoint: &Endpoint, address: &str) -> Option<Info> {
    connect_briefly(endpoint, address)?.info(&["INFO"]).ok()
}

/// A connection to a replica, with short timeouts.
pub fn connect_briefly(endpoint: &Endpoint, address: &str) -> Option<NodeConnection> {
    let mut endpoint = endpoint.clone();
    endpoint.timeouts.connect_timeout = Some(ASK_TIMEOUT);
    endpoint.timeouts.read_timeout = Some(ASK_TIMEOUT);
    endpoint.setup = |_| Ok(());
    endpoint.connect_to(address).ok()
}

/// Whether a former replica was promoted. It is the primary itself if the primary's address has followed a failover.
fn succeeds(replica: &Info, primary: &Info) -> bool {
    let former_id = replica.get("master_replid2").filter(|id| id.bytes().any(|digit| digit != b'0'));
    replica.is("role", "master")
        && replica.get("run_id") != primary.get("run_id")
        && former_id.is_some()
        && (former_id == primary.get("master_replid") || former_id == primary.get("master_replid2"))
}
