//! The protocol of the cluster bus: Raft messages, reports to the leader, and requests for changes.
//!
//! Both ends of a connection first prove that they know the cluster's secret, without revealing it
//! ([`PeerHandshake`]). All later messages travel in [frames](FrameWriter) with a message authentication code, whose
//! key is unique to the connection. So an on-path attacker cannot add, change, repeat or reorder messages. The messages
//! are not encrypted; that takes `tls-cluster`.

mod frame;
mod handshake;
mod message;
mod proof;
#[cfg(test)]
mod tests;

pub use frame::{FRAME_BYTES_MAX, FrameError, FrameReader, FrameWriter};
pub use handshake::{
    HandshakeProgress, NONCE_BYTES, PROTOCOL_VERSION, PeerHandshake, PeerIdentity, PeerRejection, UPGRADE_ADVICE,
    VerifiedPeer,
};
pub use message::{ChangeOutcome, Message, decode, encode};
pub use proof::{ProofPurpose, peer_proof, verify_peer_proof};
