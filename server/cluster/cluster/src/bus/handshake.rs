//! The handshake of two nodes on the cluster bus. Bytes go in; bytes and a result come out.
//!
//! ```text
//! caller: greeting                      magic, cluster, node, number, incarnation, protocol version, nonce
//! called: greeting, proof over both     so the caller can verify the peer before it proves anything itself
//! caller: proof over both
//! ```
//!
//! A proof is an HMAC with the cluster's secret over both greetings and the role of the sender. So it is useless on
//! any other connection. The keys of the connection are derived from the same input.
//!
//! The greeting has the same layout in all versions, so that each end can name the version of the other. A node that is
//! called by another version replies with its greeting alone.

use super::frame::{FrameReader, FrameWriter, compute_hmac, verify_hmac};
use crate::codec::{ByteReader, ByteWriter, DecodeError};
use crate::id::Id;

/// The version of all protocols between the nodes of a cluster. Nodes of different versions refuse each other, so any change
/// of a message or of an internal command only has to raise it.
pub const PROTOCOL_VERSION: u16 = 12;

/// What to do about nodes of different protocol versions.
pub const UPGRADE_ADVICE: &str =
    "Different versions of Larder form no cluster: to upgrade, stop all nodes, and start them all with the new version";

/// The start of every greeting.
const MAGIC: &[u8; 5] = b"LDRB\x01";

/// The length of a greeting: magic, whether there is a cluster, cluster, node, number, incarnation, protocol version, nonce.
const GREETING_BYTES: usize = MAGIC.len() + 1 + 20 + 20 + 8 + 8 + VERSION_LABEL.len() + 2 + NONCE_BYTES;

/// Precedes the protocol version in a greeting.
const VERSION_LABEL: &[u8; 8] = b"VERSION=";

/// The random bytes in a greeting.
pub const NONCE_BYTES: usize = 22;

const PROOF_BYTES: usize = 32;

/// The identity that a node announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The cluster of the node; `None` if it has not joined one.
    pub cluster: Option<Id>,
    pub node: Id,
    /// The number of the node in the Raft log; 0 if it has not joined.
    pub number: u64,
    /// A number that is different after every start of the process.
    pub incarnation: u64,
}

/// Why a connection between two nodes is refused. The texts are for operators.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerRejection {
    /// The peer does not speak the bus protocol.
    #[error("it is not a Larder node, or this is not its bus port (setting `bus-port`)")]
    NotLarderBus,
    /// The peer has begun a TLS handshake.
    #[error("it uses TLS: set `tls-cluster` to the same value on all nodes")]
    Tls,
    #[error("it has protocol version {found}, and this node has {PROTOCOL_VERSION}. {UPGRADE_ADVICE}")]
    Version { found: u16 },
    #[error("it has a different secret: set `cluster-secret` to the same value on all nodes")]
    Secret,
    #[error(
        "it belongs to cluster {found}, but this node belongs to {own}: to let it join this one, stop it and empty its \
         data folder"
    )]
    Cluster { own: Id, found: Id },
    /// The connection leads to this node itself. That is so at the address of an earlier node that this one replaces.
    #[error("its address is now that of this node")]
    Itself,
    /// The peer has the id of this node.
    #[error(
        "it has this node's id, {0}: a data folder was copied. Stop one of the two, empty its data folder, \
         and let it join"
    )]
    DuplicateId(Id),
    #[error("its greeting is invalid: {0}")]
    Code(DecodeError),
}

/// The progress of a handshake.
#[derive(Debug)]
pub enum HandshakeProgress {
    /// More bytes must be read.
    NeedsInput,
    /// Both ends have proven that they know the secret.
    Done(Box<VerifiedPeer>),
}

/// A peer that has completed the handshake.
#[derive(Debug)]
pub struct VerifiedPeer {
    /// The identity of the peer.
    pub identity: PeerIdentity,
    pub writer: FrameWriter,
    pub reader: FrameReader,
}

/// A handshake in progress.
#[derive(Debug)]
pub struct PeerHandshake {
    secret: Vec<u8>,
    own: PeerIdentity,
    /// The greeting of this end, encoded.
    local_greeting: Vec<u8>,
    is_caller: bool,
    /// The greeting of the peer, decoded and encoded.
    peer_greeting: Option<(PeerIdentity, Vec<u8>)>,
    input: Vec<u8>,
}

impl PeerHandshake {
    /// Starts a handshake on the connecting end, and appends the first bytes to `out`. The
    /// nonce must be fresh random bytes.
    pub fn initiate(own: PeerIdentity, secret: &[u8], nonce: [u8; NONCE_BYTES], out: &mut Vec<u8>) -> PeerHandshake {
        let handshake = PeerHandshake::new(own, secret, nonce, true);
        out.extend_from_slice(&handshake.local_greeting);
        handshake
    }

    /// Starts a handshake on the accepting end.
    pub fn accept(own: PeerIdentity, secret: &[u8], nonce: [u8; NONCE_BYTES]) -> PeerHandshake {
        PeerHandshake::new(own, secret, nonce, false)
    }

    fn new(own: PeerIdentity, secret: &[u8], nonce: [u8; NONCE_BYTES], is_caller: bool) -> PeerHandshake {
        let mut greeting = ByteWriter(MAGIC.to_vec());
        greeting.flag(own.cluster.is_some()).id(&own.cluster.unwrap_or(Id::new([0; 20]))).id(&own.node);
        greeting.0.extend_from_slice(&own.number.to_be_bytes());
        greeting.0.extend_from_slice(&own.incarnation.to_be_bytes());
        greeting.0.extend_from_slice(VERSION_LABEL);
        greeting.0.extend_from_slice(&PROTOCOL_VERSION.to_be_bytes());
        greeting.0.extend_from_slice(&nonce);
        PeerHandshake {
            secret: secret.to_vec(),
            own,
            local_greeting: greeting.0,
            is_caller,
            peer_greeting: None,
            input: Vec::new(),
        }
    }

    /// Handles received bytes, and appends the reply to `out`. Bytes after the handshake are passed on to
    /// [`VerifiedPeer::reader`].
    ///
    /// # Errors
    ///
    /// [`PeerRejection`]. The connection must be closed.
    pub fn feed(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<HandshakeProgress, PeerRejection> {
        self.input.extend_from_slice(bytes);
        if self.peer_greeting.is_none() {
            let Some(greeting) = self.take_greeting()? else { return Ok(HandshakeProgress::NeedsInput) };
            if !self.is_caller {
                out.extend_from_slice(&self.local_greeting);
            }
            self.peer_greeting = Some((parse_greeting(&greeting)?, greeting));
            if !self.is_caller {
                out.extend_from_slice(&self.proof(false));
            }
        }
        let Some(proof) = self.input.first_chunk::<PROOF_BYTES>().copied() else {
            return Ok(HandshakeProgress::NeedsInput);
        };
        if !verify_hmac(&self.secret, &self.proof_input(!self.is_caller), &proof) {
            return Err(PeerRejection::Secret);
        }
        self.check_cluster()?;
        if self.is_caller {
            out.extend_from_slice(&self.proof(true));
        }
        let rest = self.input.split_off(PROOF_BYTES);
        let (peer, _) = self.peer_greeting.as_ref().expect("the greeting precedes the proof");
        let (writer, reader) =
            (FrameWriter::new(self.key(self.is_caller)), FrameReader::new(self.key(!self.is_caller), rest));
        Ok(HandshakeProgress::Done(Box::new(VerifiedPeer { identity: *peer, writer, reader })))
    }

    /// Takes the greeting of the peer from the input, once it is complete.
    fn take_greeting(&mut self) -> Result<Option<Vec<u8>>, PeerRejection> {
        let known = self.input.len().min(MAGIC.len());
        if self.input[..known] != MAGIC[..known] {
            const TLS_HANDSHAKE: u8 = 0x16;
            return Err(if self.input[0] == TLS_HANDSHAKE { PeerRejection::Tls } else { PeerRejection::NotLarderBus });
        }
        if self.input.len() < GREETING_BYTES {
            return Ok(None);
        }
        let rest = self.input.split_off(GREETING_BYTES);
        Ok(Some(std::mem::replace(&mut self.input, rest)))
    }

    /// Checks the identity of the peer. This comes after the proof, so that a peer without the secret learns nothing.
    fn check_cluster(&self) -> Result<(), PeerRejection> {
        let (peer, _) = self.peer_greeting.as_ref().expect("the greeting precedes the proof");
        if (peer.node, peer.incarnation) == (self.own.node, self.own.incarnation) {
            return Err(PeerRejection::Itself);
        }
        if peer.node == self.own.node {
            return Err(PeerRejection::DuplicateId(peer.node));
        }
        match (self.own.cluster, peer.cluster) {
            (Some(own), Some(found)) if own != found => Err(PeerRejection::Cluster { own, found }),
            _ => Ok(()),
        }
    }

    /// The input of a proof: the role of its sender, and both greetings, the caller's first.
    fn proof_input(&self, of_caller: bool) -> [&[u8]; 3] {
        let greeting = self.peer_greeting.as_ref().map_or(&[][..], |(_, greeting)| greeting);
        let (caller, called) =
            if self.is_caller { (&self.local_greeting[..], greeting) } else { (greeting, &self.local_greeting[..]) };
        [if of_caller { b"proof of the caller" } else { b"proof of the called" }, caller, called]
    }

    fn proof(&self, of_caller: bool) -> [u8; PROOF_BYTES] {
        compute_hmac(&self.secret, &self.proof_input(of_caller))
    }

    /// The key for the frames that one end sends.
    fn key(&self, of_caller: bool) -> [u8; 32] {
        let [_, caller, called] = self.proof_input(of_caller);
        compute_hmac(
            &self.secret,
            &[if of_caller { b"key of the caller" } else { b"key of the called" }, caller, called],
        )
    }
}

/// Parses a complete greeting, and refuses another protocol version.
fn parse_greeting(greeting: &[u8]) -> Result<PeerIdentity, PeerRejection> {
    let mut from = ByteReader::new(&greeting[MAGIC.len()..]);
    let mut read = || Ok((from.flag()?, from.id()?, from.id()?));
    let (has_cluster, cluster, node) = read().map_err(PeerRejection::Code)?;
    let rest = from.rest();
    let Some(&[high, low, ..]) = rest[16..].strip_prefix(VERSION_LABEL) else {
        return Err(PeerRejection::Code(DecodeError::Invalid("it names no protocol version")));
    };
    let found = u16::from_be_bytes([high, low]);
    if found != PROTOCOL_VERSION {
        return Err(PeerRejection::Version { found });
    }
    let word = |at: usize| u64::from_be_bytes(std::array::from_fn(|byte| rest[at + byte]));
    Ok(PeerIdentity { cluster: has_cluster.then_some(cluster), node, number: word(0), incarnation: word(8) })
}
