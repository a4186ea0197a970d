//! Authentication between the nodes of the cluster.

use super::view::Cluster;
use larder_cluster::bus::{ProofPurpose, peer_proof};
use larder_cluster::id::Id;
use std::sync::OnceLock;

/// The secret by which the cluster's nodes authenticate each other.
#[derive(Default)]
pub struct PeerSecret(OnceLock<Vec<u8>>);

impl Cluster {
    /// Sets the cluster's secret. Called once.
    pub fn set_secret(&self, secret: &[u8]) {
        // A second call would come from the same node and change nothing.
        let _ = self.secret.0.set(secret.to_vec());
    }

    /// The cluster's secret, if it has been set.
    pub fn secret(&self) -> Option<&[u8]> {
        self.secret.0.get().map(Vec::as_slice)
    }

    /// This node's id, and its proof for the primary of its shard. `None` outside a cluster.
    pub fn proof_for_primary(&self) -> Option<(String, String)> {
        let view = self.view();
        let primary = view.own_shard()?.primary;
        let incarnation = view.topology.node(primary)?.facts.incarnation;
        Some((self.me()?.to_string(), self.proof(ProofPurpose::Replicate, primary, incarnation)?))
    }

    /// The proof that this node sends to the given incarnation of another one: 64 hexadecimal digits.
    pub fn proof(&self, purpose: ProofPurpose, target: Id, incarnation: u64) -> Option<String> {
        let proof = peer_proof(purpose, self.secret.0.get()?, self.me()?, target, incarnation);
        Some(proof.iter().map(|byte| format!("{byte:02x}")).collect())
    }
}
