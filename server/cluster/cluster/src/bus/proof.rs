//! Proofs of membership for connections between nodes outside the bus.

use super::PROTOCOL_VERSION;
use super::frame::{compute_hmac, verify_hmac};
use crate::id::Id;

/// The purpose of a connection between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProofPurpose {
    /// To import slots.
    Import,
    /// To forward commands of clients.
    Forward,
    /// To follow the replication stream.
    Replicate,
}

impl ProofPurpose {
    fn name(self) -> &'static [u8] {
        match self {
            ProofPurpose::Import => b"import of slots",
            ProofPurpose::Forward => b"commands of clients",
            ProofPurpose::Replicate => b"replication",
        }
    }
}

/// Computes the proof that `source` sends to `target`. It is bound to the purpose, to both nodes, to the
/// incarnation of the target and to the protocol version.
pub fn peer_proof(purpose: ProofPurpose, secret: &[u8], source: Id, target: Id, incarnation: u64) -> [u8; 32] {
    compute_hmac(
        secret,
        &[purpose.name(), source.bytes(), target.bytes(), &incarnation.to_be_bytes(), &PROTOCOL_VERSION.to_be_bytes()],
    )
}

/// Checks the proof of a peer.
pub fn verify_peer_proof(
    purpose: ProofPurpose,
    secret: &[u8],
    (source, target): (Id, Id),
    incarnation: u64,
    proof: &[u8; 32],
) -> bool {
    verify_hmac(
        secret,
        &[purpose.name(), source.bytes(), target.bytes(), &incarnation.to_be_bytes(), &PROTOCOL_VERSION.to_be_bytes()],
        proof,
    )
}
