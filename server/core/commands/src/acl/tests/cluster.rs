//! Changes of users that a cluster client sends to every node.

use larder_cluster::topology::{ChangeError, TopologyChange};
use larder_engine::cluster::{ClusterRequest, ClusterRequestError};
use larder_pipeline::testing::TestClient;
use std::sync::{Arc, Mutex};

/// Two nodes, whose log the test keeps.
struct TwoNodes {
    nodes: [TestClient; 2],
    submitted: Arc<Mutex<Vec<(u64, ClusterRequest)>>>,
}

impl TwoNodes {
    fn new() -> TwoNodes {
        let two = TwoNodes { nodes: [TestClient::in_cluster(), TestClient::in_cluster()], submitted: Arc::default() };
        for client in &two.nodes {
            client.clock.stop_at(1_000_000);
            let submitted = two.submitted.clone();
            let submit = move |ticket: u64, request: ClusterRequest| submitted.lock().unwrap().push((ticket, request));
            client.node.cluster.set_request_handler(Box::new(submit));
        }
        two
    }

    /// Sends a command that has to wait. Returns the changes that it requests, and the ticket of the last.
    #[track_caller]
    fn request(&mut self, node: usize, line: &str) -> (Vec<TopologyChange>, u64) {
        self.nodes[node].check(line, "");
        let requests = std::mem::take(&mut *self.submitted.lock().unwrap());
        let change = |(_, request): &(u64, ClusterRequest)| match request {
            ClusterRequest::Change(change) => change.clone(),
            other => panic!("{other:?}"),
        };
        (requests.iter().map(change).collect(), requests.last().unwrap().0)
    }

    /// Runs a command on the first node, and applies its changes on both.
    #[track_caller]
    fn change(&mut self, line: &str, reply: &str) {
        let (changes, _) = self.request(0, line);
        self.nodes.iter().for_each(|client| client.change(&changes));
        self.nodes[0].check(line, reply);
    }
}

const NO_PASSWORD: &str =
    "-ERR Error in ACL SETUSER modifier '<a': The password you are trying to remove from the user does not exist";

#[test]
fn each_node_accepts_a_change_once() {
    let mut two = TwoNodes::new();
    let hash = "30c952fab122c3f9759f02a6d95c3758b246b4fee239957b2d4fee46e26170c4";
    for rules in ["on >a >pw (~a +get)", &format!("!{hash}"), "~b allkeys", "<a"] {
        let line = format!("ACL SETUSER u {rules}");
        two.change(&line, "+OK");
        two.nodes[1].check(&line, "+OK");
    }
    for client in &mut two.nodes {
        client.check("ACL SETUSER u <a", NO_PASSWORD);
        let user = client.node.users.get(b"u").unwrap();
        assert_eq!((user.passwords.len(), user.selectors.len()), (0, 2));
    }
}

#[test]
fn each_node_counts_deleted_users_once() {
    let mut two = TwoNodes::new();
    for name in ["a", "b", "c"] {
        two.change(&format!("ACL SETUSER {name} on"), "+OK");
    }
    two.change("ACL DELUSER a nobody b a", ":2");
    two.nodes[1].check("ACL DELUSER a nobody b a", ":2");
    two.nodes.iter_mut().for_each(|client| client.check("ACL DELUSER a b", ":0"));
    two.change("ACL DELUSER c", ":1");
    two.nodes[1].clock.stop_at(1_060_000);
    two.nodes[1].check("ACL DELUSER c", ":0");
}

#[test]
fn a_node_that_is_behind_replies_when_it_has_the_change() {
    let mut two = TwoNodes::new();
    two.change("ACL SETUSER u on >a", "+OK");
    for (line, reply) in [("ACL SETUSER u <a", "+OK"), ("ACL DELUSER u", ":1")] {
        let (changes, granted) = two.request(0, line);
        let (_, refused) = two.request(1, line);
        let epoch = two.nodes[0].node.cluster.view().topology.epoch() + 1;
        two.nodes[0].node.cluster.complete_request(granted, Ok(epoch));
        let refusal = ClusterRequestError::Refused(ChangeError::NoChange.to_string());
        two.nodes[1].node.cluster.complete_request(refused, Err(refusal));
        for client in &mut two.nodes {
            client.check(line, "");
            client.change(&changes);
            client.check(line, reply);
        }
    }
}
