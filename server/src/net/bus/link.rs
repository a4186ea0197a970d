//! One connection of the cluster bus: connecting, the handshake, and the exchange of messages. Each link is a
//! task on the thread of the [leases](super::leases).

use super::leases::LeaseKeeper;
use crate::net::transport::Transport;
use larder_cluster::bus::{
    FRAME_BYTES_MAX, FrameReader, FrameWriter, HandshakeProgress, Message, NONCE_BYTES, PeerHandshake, PeerIdentity,
    PeerRejection, VerifiedPeer, decode, encode,
};
use larder_cluster::id::Id;
use larder_engine::cluster::OpenLink;
use larder_link::{Dialer, LinkError};
use larder_tls::context::ClusterTls;
use larder_tls::session::TlsError;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// Time limit for connecting. After a cut, a new attempt succeeds sooner than TCP's next one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for the handshake, which takes several round trips.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A link is closed after this much silence.
///
/// A leader sends several messages a second, and other links are not needed for longer. Without the limit, a
/// link that has lost packets would recover only at TCP's next retransmission.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Messages that may be queued for sending. More are dropped, as on a lossy network.
const OUTBOX_MAX: usize = 512;

/// Bytes per read, and encoded messages per write.
const READ_BYTES: usize = 64 * 1024;
const WRITE_BYTES: usize = 256 * 1024;

/// A peer that the bus dials.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DialTarget {
    /// A member of the cluster.
    Node(Id),
    /// A configured peer, by its index.
    Seed(usize),
    /// The address of a node of another cluster, by its index.
    Meeting(usize),
}

/// Which side opened a link, and to which peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkDirection {
    /// This node dialed for the bus.
    To(DialTarget),
    /// This node dialed a member to ask for its promise.
    ForLease(Id),
    /// The peer connected to this node.
    Incoming,
}

/// What a link reports to the bus. `link` is its number.
pub enum LinkEvent {
    Connected {
        link: u64,
        direction: LinkDirection,
        peer: PeerIdentity,
        outbox: Sender<Message>,
    },
    Received {
        link: u64,
        message: Message,
    },
    /// The link is closed, or could not be established.
    Closed {
        link: u64,
        direction: LinkDirection,
        why: LinkCloseReason,
    },
}

/// Why a link closed, or could not be established. The texts are for operators.
#[derive(Clone)]
pub enum LinkCloseReason {
    /// The connection closed normally.
    Closed,
    /// The peer could not be reached. This is logged only while the node waits for that peer.
    Unreachable(String),
    /// Nothing listens at the address, so the peer's process has ended.
    Refused,
    /// The peer has accepted the connection but does not answer, so its process exists and hangs.
    Silent,
    /// The peer has another protocol version. The text is always logged.
    OtherVersion(String),
    /// An error that is always logged.
    Failed(String),
}

/// The parameters of a new link.
pub struct LinkSetup {
    pub link: u64,
    pub direction: LinkDirection,
    pub own: PeerIdentity,
    /// The address to connect from; `None` lets the system choose.
    pub source: Option<std::net::IpAddr>,
    pub tls: Option<ClusterTls>,
    pub secret: Vec<u8>,
    /// Random bytes that no other link uses.
    pub nonce: [u8; NONCE_BYTES],
    pub events: Sender<LinkEvent>,
    pub keeper: Arc<LeaseKeeper>,
    /// Held until the handshake of an incoming connection has ended.
    pub handshake_permit: Option<OwnedSemaphorePermit>,
}

/// Connects to an address, and runs the link.
pub async fn dial(setup: LinkSetup, host: String, port: u16) {
    let dialer = Dialer { source: setup.source, tls: setup.tls.as_ref().map(|tls| tls.client.clone()) };
    let why = match dialer.connect((&host, port), CONNECT_TIMEOUT).await {
        Ok(stream) => return run(setup, stream.into()).await,
        Err(LinkError::Io(error)) if error.kind() == io::ErrorKind::ConnectionRefused => LinkCloseReason::Refused,
        Err(LinkError::Io(error)) => LinkCloseReason::Unreachable(reason(&error)),
        Err(_) => LinkCloseReason::Unreachable("does not answer".to_owned()),
    };
    report_closed(setup, why).await;
}

/// Runs the link of a peer that has connected.
pub async fn accept(setup: LinkSetup, stream: Transport) {
    let _ = stream.set_nodelay();
    let Some(tls) = &setup.tls else { return run(setup, stream).await };
    // Without the port, the texts of repeated attempts are equal, and are logged once.
    let peer = stream.peer_addr().map_or("a node".to_owned(), |address| address.ip().to_string());
    let problem = match tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.accept_tls(tls.bus.clone())).await {
        Ok(Ok(stream)) => return run(setup, stream).await,
        Ok(Err(error)) => tls_problem(&error),
        Err(_) => None,
    };
    let rejected = |problem| LinkCloseReason::Failed(format!("rejected the connection with {peer}: {problem}"));
    report_closed(setup, problem.map_or(LinkCloseReason::Closed, rejected)).await;
}

/// Describes an error of TLS, and what to do. `None` for other errors.
fn tls_problem(error: &io::Error) -> Option<String> {
    Some(match error.get_ref()?.downcast_ref()? {
        TlsError::NotTls => "it does not use TLS: set `tls-cluster` to the same value on all nodes".to_owned(),
        error => {
            format!("TLS failed: {error}; all nodes need `tls-cluster` and certificates that the others trust")
        }
    })
}

/// Describes why an address could not be reached, as the end of a sentence.
fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::TimedOut => "does not answer".to_owned(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
            "closed the connection".to_owned()
        }
        _ => tls_problem(error).unwrap_or_else(|| error.to_string()),
    }
}

/// Runs a link from the handshake until it closes.
async fn run(mut setup: LinkSetup, mut stream: Transport) {
    let outcome = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake(&setup, &mut stream)).await;
    let verified = match outcome.unwrap_or(Err(LinkCloseReason::Silent)) {
        Ok(verified) => verified,
        Err(why) => return report_closed(setup, why).await,
    };
    let (outbox, queue) = channel(OUTBOX_MAX);
    let (link, direction, peer) = (setup.link, setup.direction, verified.identity);
    setup.handshake_permit = None;
    setup.keeper.link_opened(link, peer, &outbox);
    if let LinkDirection::ForLease(to) = direction {
        setup.keeper.dial_ended(to);
    }
    if setup.events.send(LinkEvent::Connected { link, direction, peer, outbox }).await.is_err() {
        return;
    }
    let (mut read, mut write) = tokio::io::split(stream);
    let engine = &setup.keeper.engine;
    let open = OpenLink {
        node: peer.node,
        is_incoming: direction == LinkDirection::Incoming,
        opened_ms: engine.clock.now_ms(),
    };
    engine.cluster.bus.links.lock().insert(link, open);
    let why = tokio::select! {
        why = receive_messages(&mut read, verified.reader, &setup, peer.node) => why.map_or(LinkCloseReason::Closed, LinkCloseReason::Failed),
        () = send_messages(&mut write, verified.writer, queue, &engine.cluster.bus.messages_sent) => LinkCloseReason::Closed,
    };
    engine.cluster.bus.links.lock().remove(&link);
    setup.keeper.link_closed(link, peer.node);
    report_closed(setup, why).await;
}

async fn report_closed(setup: LinkSetup, why: LinkCloseReason) {
    let LinkSetup { link, direction, events, keeper, .. } = setup;
    if let LinkDirection::ForLease(to) = direction {
        keeper.dial_ended(to);
    }
    // The receiver is gone once the node stops.
    let _ = events.send(LinkEvent::Closed { link, direction, why }).await;
}

/// Proves to both ends that the other one knows the cluster's secret.
async fn handshake(setup: &LinkSetup, stream: &mut Transport) -> Result<VerifiedPeer, LinkCloseReason> {
    let broken = |error: io::Error| LinkCloseReason::Unreachable(reason(&error));
    let LinkSetup { direction, own, secret, nonce, .. } = setup;
    let mut out = Vec::new();
    let mut handshake = match direction {
        LinkDirection::Incoming => PeerHandshake::accept(*own, secret, *nonce),
        _ => PeerHandshake::initiate(*own, secret, *nonce, &mut out),
    };
    let mut buffer = [0; 1024];
    loop {
        stream.write_all(&out).await.map_err(broken)?;
        out.clear();
        let read = stream.read(&mut buffer).await.map_err(broken)?;
        if read == 0 {
            return Err(broken(io::ErrorKind::UnexpectedEof.into()));
        }
        match handshake.feed(&buffer[..read], &mut out) {
            Ok(HandshakeProgress::NeedsInput) => {}
            Ok(HandshakeProgress::Done(verified)) => {
                stream.write_all(&out).await.map_err(broken)?;
                return Ok(*verified);
            }
            Err(refusal) => {
                // This tells the peer why it is rejected.
                let _ = stream.write_all(&out).await;
                // The port of a caller differs each time, which would repeat the warning.
                let peer = match (stream.peer_addr(), direction) {
                    (Some(address), LinkDirection::Incoming) => address.ip().to_string(),
                    (Some(address), _) => address.to_string(),
                    (None, _) => "a node".to_owned(),
                };
                let text = format!("rejected the connection with {peer}: {refusal}");
                return Err(match refusal {
                    PeerRejection::Version { .. } => LinkCloseReason::OtherVersion(text),
                    PeerRejection::Itself => LinkCloseReason::Unreachable(refusal.to_string()),
                    _ => LinkCloseReason::Failed(text),
                });
            }
        }
    }
}

/// Forwards received messages to the bus. Returns an error text if the link failed.
async fn receive_messages(
    read: &mut ReadHalf<Transport>,
    mut frames: FrameReader,
    LinkSetup { link, events, keeper, .. }: &LinkSetup,
    from: Id,
) -> Option<String> {
    let mut buffer = vec![0; READ_BYTES];
    loop {
        loop {
            let next = frames.next_message().map(|bytes| bytes.map(decode));
            keeper.engine.cluster.bus.messages_received.fetch_add(u64::from(matches!(next, Ok(Some(_)))), Relaxed);
            match next {
                Ok(None) => break,
                Ok(Some(Ok(Message::Lease(message)))) => keeper.receive(*link, from, message),
                // While the bus is stalled, its messages are dropped instead of holding up those about leases.
                Ok(Some(Ok(_))) if events.capacity() < events.max_capacity() / 4 => {}
                Ok(Some(Ok(message))) => events.send(LinkEvent::Received { link: *link, message }).await.ok()?,
                Ok(Some(Err(error))) => return Some(format!("received an invalid message from a node: {error}")),
                Err(broken) => return Some(format!("closed the link to a node: {broken}")),
            }
        }
        let read = tokio::time::timeout(SILENCE_MAX, read.read(&mut buffer)).await.ok()?.ok()?;
        if read == 0 {
            return None;
        }
        frames.feed(&buffer[..read]);
    }
}

/// Sends queued messages in batches until the link breaks or the bus drops it.
async fn send_messages(
    write: &mut WriteHalf<Transport>,
    mut frames: FrameWriter,
    mut queue: Receiver<Message>,
    sent: &AtomicU64,
) {
    let mut out = Vec::new();
    while let Some(message) = queue.recv().await {
        let mut next = Some(message);
        while let Some(message) = next {
            let bytes = encode(&message);
            if bytes.len() <= FRAME_BYTES_MAX {
                frames.push(&mut out, &bytes);
                sent.fetch_add(1, Relaxed);
            }
            next = if out.len() < WRITE_BYTES { queue.try_recv().ok() } else { None };
        }
        if write.write_all(&out).await.is_err() {
            return;
        }
        out.clear();
        out.shrink_to(WRITE_BYTES);
    }
}
