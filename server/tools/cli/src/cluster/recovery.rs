//! `larder cluster recover`: finds the survivors of a cluster that has lost most of its voters, says what may be lost,
//! and lets the survivor with the newest log continue it.

use super::details::items;
use super::{AdminConnection, AdminError, CHECK_EVERY, ClusterCommand, print};
use larder_remote::{ConnectError, NodeError};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

/// Nodes that are queried at a time. Each lost one may take a timeout.
const QUERIES_MAX: usize = 64;

/// How long the survivors may take to follow the new leader.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(30);

const PREVIEW: &[&str] = &["CLUSTER", "RECOVER", "DRYRUN"];

/// Why the cluster was not recovered.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    /// The node at this address hears from a leader.
    #[error(
        "the cluster has a leader, according to {0}, so it needs no recovery. To give up a lost node: \
         larder cluster remove NODE --force"
    )]
    HasLeader(String),
    #[error(
        "a majority of the voters answers, so they can elect a leader. If they do not, see their logs, and \
         check that they reach each other's bus ports"
    )]
    HasMajority,
    #[error(
        "{address} refuses the login: {reply}. If that node has lost its folder and is in another cluster now, stop it \
         and empty the folder again"
    )]
    Login { address: String, reply: String },
    #[error("nothing was changed. To recover the cluster, add --yes")]
    NotConfirmed,
    /// The node at this address does not follow the new leader.
    #[error(
        "the recovery has started, but {0} does not follow a new leader yet. See its log; if the cluster \
         has no leader, repeat this command"
    )]
    NotFollowing(String),
}

/// A node that answers.
struct Survivor {
    address: String,
    /// Its reply to `CLUSTER RECOVER DRYRUN`.
    report: Value,
}

impl Survivor {
    /// The term and the index of its last entry.
    fn last_entry(&self) -> Option<(u64, u64)> {
        Some((self.report["last_term"].as_str()?.parse().ok()?, self.report["last_index"].as_u64()?))
    }

    fn hears_leader(&self) -> bool {
        self.report["hears_leader"] == true
    }
}

/// The members of the cluster, by their ids.
#[derive(Default)]
struct Survey {
    survivors: BTreeMap<String, Survivor>,
    /// The addresses of those that do not answer.
    lost: BTreeMap<String, String>,
}

/// What a recovery means for a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShardOutlook {
    Intact,
    FailsOver,
    /// The survivors may lack acknowledged writes.
    Incomplete,
    NoSurvivor,
}

impl ShardOutlook {
    fn name(self) -> &'static str {
        match self {
            ShardOutlook::Intact => "intact",
            ShardOutlook::FailsOver => "fails_over",
            ShardOutlook::Incomplete => "incomplete",
            ShardOutlook::NoSurvivor => "no_survivor",
        }
    }

    fn explanation(self, shard: &Value) -> &'static str {
        match self {
            ShardOutlook::NoSurvivor if shard["abandon_after_ms"].is_u64() => {
                "has no survivor. It LOSES ITS KEYS unless a member returns within cluster-abandon-after"
            }
            ShardOutlook::Intact => "keeps its primary and its data",
            ShardOutlook::FailsOver => "fails over to a replica, and loses the writes that have not reached it",
            ShardOutlook::Incomplete => {
                "has only replicas that are not in sync. It is down until a lost member returns or is removed"
            }
            ShardOutlook::NoSurvivor => {
                "has no survivor. It is down until a member returns; removing all of them LOSES ITS KEYS"
            }
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl Survey {
    /// Queries the node at this address, then all that any survivor knows.
    fn take(at: &str, job: &ClusterCommand) -> Result<Survey, AdminError> {
        let report = parse(&AdminConnection::open(at, job)?.call(PREVIEW)?)?;
        let cluster = report["cluster"].clone();
        let mut survey = Survey::default();
        survey.survivors.insert(text(&report["me"]).to_owned(), Survivor { address: at.to_owned(), report });
        loop {
            let batch: Vec<(String, String)> = survey.unqueried().into_iter().take(QUERIES_MAX).collect();
            if batch.is_empty() {
                return Ok(survey);
            }
            let reports: Vec<Result<Option<Value>, AdminError>> = std::thread::scope(|scope| {
                let threads: Vec<_> =
                    batch.iter().map(|(_, address)| scope.spawn(move || query(address, job))).collect();
                threads.into_iter().map(|thread| thread.join().unwrap_or(Err(AdminError::UnexpectedReply))).collect()
            });
            for ((id, address), report) in batch.into_iter().zip(reports) {
                // A node that has lost its folder answers under a new id.
                if let Some(report) = report?.filter(|report| text(&report["me"]) == id && report["cluster"] == cluster)
                {
                    survey.survivors.insert(id, Survivor { address, report });
                } else {
                    survey.lost.insert(id, address);
                }
            }
        }
    }

    /// The ids and addresses of the nodes that a survivor knows, and that have not been queried.
    fn unqueried(&self) -> BTreeMap<String, String> {
        let mut survivors: Vec<&Survivor> = self.survivors.values().collect();
        // The address in the newest log replaces the others.
        survivors.sort_by_key(|survivor| survivor.last_entry());
        let mut unqueried = BTreeMap::new();
        for node in survivors.into_iter().flat_map(|survivor| items(&survivor.report["nodes"])) {
            let id = text(&node["id"]);
            if !self.survivors.contains_key(id) && !self.lost.contains_key(id) {
                unqueried.insert(id.to_owned(), format!("{}:{}", text(&node["host"]), node["port"]));
            }
        }
        unqueried
    }

    fn survives(&self, id: &Value) -> bool {
        self.survivors.contains_key(text(id))
    }

    /// The survivor with the newest log, if the cluster needs a recovery.
    fn choose_source(&self) -> Result<&Survivor, AdminError> {
        if let Some(follower) = self.survivors.values().find(|survivor| survivor.hears_leader()) {
            return Err(AdminError::Recover(RecoverError::HasLeader(follower.address.clone())));
        }
        let newest = self.survivors.values().max_by_key(|survivor| survivor.last_entry());
        let source = newest.ok_or(AdminError::UnexpectedReply)?;
        let nodes = &source.report["nodes"];
        let answers = |voter: &&Value| items(nodes).any(|node| node["number"] == **voter && self.survives(&node["id"]));
        let has_majority = |voters: &Value| 2 * items(voters).filter(answers).count() > items(voters).count();
        let electorates: Vec<&Value> = items(&source.report["electorates"]).collect();
        if !electorates.is_empty() && electorates.into_iter().all(has_majority) {
            return Err(AdminError::Recover(RecoverError::HasMajority));
        }
        Ok(source)
    }

    fn outlook(&self, shard: &Value) -> ShardOutlook {
        let any_survives = |list: &str| items(&shard[list]).any(|id| self.survives(id));
        if self.survives(&shard["primary"]) {
            ShardOutlook::Intact
        } else if any_survives("complete") {
            ShardOutlook::FailsOver
        } else if any_survives("members") {
            ShardOutlook::Incomplete
        } else {
            ShardOutlook::NoSurvivor
        }
    }

    fn plan_text(&self, source: &Survivor) -> String {
        let mut plan =
            format!("The cluster has lost the majority of its voters. {} nodes survive.\n", self.survivors.len());
        plan.push_str("\nThese nodes do not answer. Make sure that they are stopped, and not just cut off:\n");
        for (id, address) in &self.lost {
            plan.push_str(&format!("  {id:.8}  {address}\n"));
        }
        plan.push_str(&format!(
            "\n{} has the newest log, up to entry {}. Later changes that only the lost voters had are lost:\n\
             roles, slot owners, rules, users, and which replicas are in sync.\n\n",
            source.address, source.report["last_index"]
        ));
        for shard in items(&source.report["shards"]) {
            let explanation = self.outlook(shard).explanation(shard);
            plan.push_str(&format!("  shard {} ({} slots) {explanation}\n", shard["number"], shard["slots"]));
        }
        plan + "\n"
    }

    fn plan_json(&self, source: &Survivor, is_recovered: bool) -> Value {
        let survivors = self.survivors.iter().map(|(id, survivor)| json!({ "id": id, "address": survivor.address }));
        let lost = self.lost.iter().map(|(id, address)| json!({ "id": id, "address": address }));
        let shards = items(&source.report["shards"]).map(|shard| {
            json!({
                "number": shard["number"],
                "slots": shard["slots"],
                "outlook": self.outlook(shard).name(),
                "abandon_after_ms": shard["abandon_after_ms"],
            })
        });
        json!({
            "recovered": is_recovered,
            "source": source.address,
            "last_index": source.report["last_index"],
            "survivors": survivors.collect::<Vec<Value>>(),
            "lost": lost.collect::<Vec<Value>>(),
            "shards": shards.collect::<Vec<Value>>(),
        })
    }

    /// Starts the recovery, and waits until the survivors have the new log.
    fn recover(&self, source: &Survivor, job: &ClusterCommand) -> Result<(), AdminError> {
        let mut connection = AdminConnection::open(&source.address, job)?;
        let reply = connection.0.call(&["CLUSTER", "RECOVER", "FORCE"])?;
        let first_index = reply.as_int().ok_or(AdminError::UnexpectedReply)?;
        let deadline = Instant::now() + FOLLOW_TIMEOUT;
        let is_awaited = |id: &str| items(&source.report["nodes"]).any(|node| text(&node["id"]) == id);
        let follows =
            |report: Value| report["hears_leader"] == true && report["last_index"].as_i64() > Some(first_index);
        for (_, survivor) in self.survivors.iter().filter(|(id, _)| is_awaited(id)) {
            while !query(&survivor.address, job)?.is_some_and(follows) {
                if Instant::now() >= deadline {
                    return Err(AdminError::Recover(RecoverError::NotFollowing(survivor.address.clone())));
                }
                std::thread::sleep(CHECK_EVERY);
            }
        }
        Ok(())
    }
}

fn parse(reply: &str) -> Result<Value, AdminError> {
    serde_json::from_str(reply).map_err(|_| AdminError::UnexpectedReply)
}

/// The report of the node at an address; `None` if no cluster node answers there. A node that refuses the login or
/// the command is alive, so that is an error.
fn query(address: &str, job: &ClusterCommand) -> Result<Option<Value>, AdminError> {
    let reply = AdminConnection::open(address, job).and_then(|mut node| node.call(PREVIEW));
    match reply {
        Ok(reply) => parse(&reply).map(Some),
        Err(AdminError::Node(error)) if error.is_loading() => Ok(None),
        Err(AdminError::Node(NodeError::Connect(ConnectError::Login { address, reply }))) => {
            Err(AdminError::Recover(RecoverError::Login { address, reply: reply.trim_end_matches('.').to_owned() }))
        }
        Err(
            AdminError::Node(
                NodeError::Connect(ConnectError::Unreachable { .. } | ConnectError::Handshake { .. })
                | NodeError::Connection { .. },
            )
            | AdminError::Standalone(_),
        ) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Asks the operator, if there is one.
fn confirm() -> Result<bool, AdminError> {
    if !io::stdin().is_terminal() {
        return Ok(false);
    }
    print("Recover the cluster? Type yes: ");
    io::stdout().flush().map_err(AdminError::Terminal)?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(AdminError::Terminal)?;
    Ok(answer.trim() == "yes")
}

/// Runs `larder cluster recover` through the node at this address.
pub(super) fn run(at: &str, job: &ClusterCommand, is_confirmed: bool) -> Result<(), AdminError> {
    let survey = Survey::take(at, job)?;
    let source = survey.choose_source()?;
    if !job.json {
        print(&survey.plan_text(source));
    }
    let result = match is_confirmed || !job.json && confirm()? {
        true => survey.recover(source, job),
        false => Err(AdminError::Recover(RecoverError::NotConfirmed)),
    };
    if job.json {
        print(&format!("{}\n", survey.plan_json(source, result.is_ok())));
    } else if result.is_ok() {
        print(
            "The cluster has a leader again. Lost nodes rejoin if they return. To give one up: larder cluster remove \
             NODE --force\n",
        );
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A survey of the nodes 1 to 5, all of them voters. Survivors have the term and index of their last entry.
    fn survey(survivors: &[(u64, u64, u64)]) -> Survey {
        let nodes: Vec<Value> =
            (1..=5).map(|number: u64| json!({ "id": number.to_string(), "number": number })).collect();
        let survivor = |&(number, term, index): &(u64, u64, u64)| {
            let report = json!({
                "last_term": term.to_string(),
                "last_index": index,
                "electorates": [[1, 2, 3, 4, 5]],
                "nodes": nodes,
            });
            (number.to_string(), Survivor { address: format!("node:{number}"), report })
        };
        Survey { survivors: survivors.iter().map(survivor).collect(), lost: BTreeMap::new() }
    }

    fn source(survey: &Survey) -> Result<&str, RecoverError> {
        match survey.choose_source() {
            Ok(source) => Ok(source.address.as_str()),
            Err(AdminError::Recover(error)) => Err(error),
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn the_newest_log_has_the_highest_term_and_then_the_highest_index() {
        assert_eq!(source(&survey(&[(1, 10, 20), (2, 9, 30)])), Ok("node:1"));
        assert_eq!(source(&survey(&[(1, 3, 21), (2, 3, 20)])), Ok("node:1"));
        assert_eq!(source(&survey(&[(1, 3, 20), (2, 3, 21)])), Ok("node:2"));
    }

    #[test]
    fn a_majority_of_the_voters_needs_no_recovery() {
        assert_eq!(source(&survey(&[(1, 3, 20), (2, 3, 20), (5, 3, 20)])), Err(RecoverError::HasMajority));
    }

    #[test]
    fn the_outlook_of_a_shard_depends_on_its_survivors() {
        let shard = json!({ "primary": "1", "members": ["1", "2", "3"], "complete": ["1", "2"] });
        let outlooks = [1, 2, 3, 4].map(|survivor| survey(&[(survivor, 1, 1)]).outlook(&shard).name());
        assert_eq!(outlooks, ["intact", "fails_over", "incomplete", "no_survivor"]);
    }
}
