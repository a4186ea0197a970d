//! The connections on which a node sends `CLUSTER CAPTURE` to others. They log in like those of replicas.

use crate::feed::waiters::ReaderState;
use larder_cluster::bus::ProofPurpose;
use larder_cluster::codec::DecodeError;
use larder_cluster::id::Id;
use larder_engine::Engine;
use larder_link::{Dialer, LinkError, NodeLink, within};
use larder_wire::resp::{Limits, Reply};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

/// How long a node may be silent. It is longer than any request waits there.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// A reply is a few numbers, or one message of the feed.
const LIMITS: Limits =
    Limits { elements_max: 16, bulk_bytes_max: 64 << 20, frame_bytes_max: 65 << 20, ..Limits::DEFAULT };

/// Why a node has not answered a request. Clients see the texts.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("it is no longer in the cluster")]
    NotInCluster,
    #[error(transparent)]
    Link(LinkError),
    /// The node does not know the command.
    #[error("it was built without origins")]
    NoCapture,
    /// It has replied with this error.
    #[error("{0}")]
    Rejected(String),
    #[error("it sent an unexpected reply")]
    UnexpectedReply,
    #[error("its message cannot be used: {0}")]
    Undecodable(DecodeError),
}

impl From<LinkError> for CallError {
    fn from(error: LinkError) -> CallError {
        match error {
            LinkError::Rejected(reply) => CallError::Rejected(reply.strip_prefix("ERR ").unwrap_or(&reply).to_owned()),
            LinkError::Closed => CallError::Link(LinkError::Io(io::ErrorKind::UnexpectedEof.into())),
            error => CallError::Link(error),
        }
    }
}

/// A request whose reply has not been read. Dropping it closes its connection.
pub(super) struct SentRequest {
    pub(super) node: Id,
    link: NodeLink,
}

/// The idle connections for one origin.
pub(super) struct NodeLinks<'a> {
    engine: &'a Engine,
    origin: &'a str,
    idle: BTreeMap<Id, NodeLink>,
}

impl<'a> NodeLinks<'a> {
    pub(super) fn new(engine: &'a Engine, origin: &'a str) -> NodeLinks<'a> {
        NodeLinks { engine, origin, idle: BTreeMap::new() }
    }

    /// Closes the connections to all other nodes.
    pub(super) fn retain(&mut self, is_needed: impl Fn(Id) -> bool) {
        self.idle.retain(|node, _| is_needed(*node));
    }

    /// Names a node for people.
    pub(super) fn address_of(&self, node: Id) -> String {
        let view = self.engine.cluster.view();
        view.address_of(node).map_or_else(|| node.to_string(), |(host, port)| format!("{host}:{port}"))
    }

    /// What a node can do for the origin. `None` if it may be running, but has not said.
    pub(super) async fn state_of(&mut self, node: Id) -> Option<ReaderState> {
        match self.call(node, "STATE", &[]).await {
            Ok(reply) => [ReaderState::Unable, ReaderState::Able, ReaderState::Reading]
                .into_iter()
                .find(|state| reply.as_int() == Some(*state as i64)),
            Err(CallError::NoCapture | CallError::NotInCluster) => Some(ReaderState::Unable),
            Err(CallError::Link(LinkError::Io(error))) if error.kind() == io::ErrorKind::ConnectionRefused => {
                Some(ReaderState::Unable)
            }
            Err(_) => None,
        }
    }

    /// Sends a request, and waits for its reply.
    pub(super) async fn call(&mut self, node: Id, request: &str, numbers: &[i64]) -> Result<Reply, CallError> {
        let sent = self.send(node, request, numbers).await?;
        self.receive(sent).await
    }

    /// Sends `CLUSTER CAPTURE origin request number...`, on a new connection if there is no idle one.
    pub(super) async fn send(&mut self, node: Id, request: &str, numbers: &[i64]) -> Result<SentRequest, CallError> {
        let mut link = match self.idle.remove(&node) {
            Some(link) => link,
            None => self.connect(node).await?,
        };
        let mut words = ["CLUSTER", "CAPTURE", self.origin, request].map(str::to_owned).to_vec();
        words.extend(numbers.iter().map(i64::to_string));
        link.writer.push(&words);
        within(SILENCE_MAX, link.writer.flush()).await?;
        Ok(SentRequest { node, link })
    }

    /// Waits for the reply to a request.
    pub(super) async fn receive(&mut self, sent: SentRequest) -> Result<Reply, CallError> {
        let SentRequest { node, mut link } = sent;
        // A rejected login fails the request behind it, whose reply still shows whether the node knows the command.
        let login = match link.log_in().await {
            answer @ (Ok(()) | Err(LinkError::Rejected(_))) => answer,
            Err(error) => return Err(error.into()),
        };
        let reply = match link.reader.read().await {
            answer @ (Ok(_) | Err(LinkError::Rejected(_))) => answer,
            Err(error) => return Err(error.into()),
        };
        if login.is_ok() {
            self.idle.insert(node, link);
        }
        match reply {
            Err(LinkError::Rejected(text)) if text.starts_with("ERR unknown subcommand") => Err(CallError::NoCapture),
            reply => login.and(reply).map_err(CallError::from),
        }
    }

    /// Opens a connection, and queues its login.
    async fn connect(&self, node: Id) -> Result<NodeLink, CallError> {
        let view = self.engine.cluster.view();
        let facts = &view.topology.node(node).ok_or(CallError::NotInCluster)?.facts;
        let proof = self.engine.cluster.proof(ProofPurpose::Replicate, node, facts.incarnation);
        let proof = proof.ok_or(CallError::NotInCluster)?;
        let to = (facts.address.host.as_str(), facts.address.port);
        let stream = Dialer::for_cluster(self.engine).connect(to, SILENCE_MAX).await?;
        let mut link = NodeLink::new(stream, LIMITS, SILENCE_MAX);
        link.push_login(&["CLUSTER", "PEER", &view.me.to_string(), &proof]);
        Ok(link)
    }
}
