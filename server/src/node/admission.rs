//! Admits a new connection, and assigns it to a worker.

use crate::net::acceptor::Listener;
use crate::net::connection::Connection;
use crate::net::descriptors;
use crate::net::listen::{ClientProtocol, ConnectionRefusal};
use crate::net::memcached::Translation;
use crate::net::tls::AcceptedClient;
use crate::net::transport::DetachedTransport;
use crate::net::worker::ConnectionHandoff;
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::endpoint::Endpoint;
use larder_engine::session::{Session, SessionKind};
use larder_tls::session::TlsSession;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::mpsc::UnboundedSender;

/// Accepts a connection, or replies with the reason why not.
pub(super) fn admit(
    engine: &Arc<Engine>,
    listener: &Listener,
    stream: DetachedTransport,
    peer: Endpoint,
    protocol: ClientProtocol,
    workers: &[UnboundedSender<ConnectionHandoff>],
) {
    let local = match &peer {
        Endpoint::Tcp(_) => listener.local_addr(&stream).map(Endpoint::Tcp),
        // Clients have no path of their own.
        Endpoint::Unix(_) => Some(peer.clone()),
    };
    let Some(local) = local else { return };
    if let Some(refusal) = refusal(engine, &peer, stream.descriptor()) {
        let text = match (refusal, protocol, engine.cluster.joining.own_refusal()) {
            (ConnectionRefusal::NotJoined, ClientProtocol::Redis, Some(reason)) => {
                format!("-LOADING the node has not joined a cluster yet: {reason}\r\n").into_bytes()
            }
            _ => refusal.text(protocol).to_vec(),
        };
        // The socket's buffer is empty, so this does not block. If the peer is gone, the text does not matter.
        let _ = stream.write_now(&text);
    } else if listener.configure(&stream, engine.admission().keepalive_s).is_ok() {
        assign_to_worker(engine, stream, (peer, local), protocol, workers);
    }
}

/// Why a peer may not connect. `None` if it may.
pub(super) fn refusal(engine: &Engine, peer: &Endpoint, descriptor: i32) -> Option<ConnectionRefusal> {
    if engine.cluster.joining.is_waiting() {
        return Some(ConnectionRefusal::NotJoined);
    }
    let rules = engine.admission();
    // At the limit, a client that has not logged in for some time is disconnected in favor of a new one.
    let frees_place = || rules.needs_login && engine.clients.disconnect_unauthenticated(engine.clock.now_ms());
    let is_full = engine.clients.len() >= rules.clients_max && !frees_place();
    if is_full || descriptors::is_among_last(descriptor) {
        engine.stats.connections_rejected.fetch_add(1, Relaxed);
        return Some(ConnectionRefusal::TooManyClients);
    }
    (rules.is_protected && !peer.is_local()).then_some(ConnectionRefusal::Protected)
}

/// Assigns a connection to the worker with the fewest connections.
pub(super) fn assign_to_worker(
    engine: &Arc<Engine>,
    stream: DetachedTransport,
    (peer, local): (Endpoint, Endpoint),
    protocol: ClientProtocol,
    workers: &[UnboundedSender<ConnectionHandoff>],
) {
    engine.stats.connections.fetch_add(1, Relaxed);
    let number = engine.clients.least_loaded_worker(workers.len());
    let client = Arc::new(Client::new(
        engine.clients.next_id(),
        peer.clone(),
        local,
        stream.descriptor(),
        number,
        engine.clock.clone(),
    ));
    let authenticated = !engine.users.need_login();
    client.awaits_login.store(!authenticated, Relaxed);
    let stream = match (protocol, stream) {
        (ClientProtocol::RedisTls, DetachedTransport::Tcp(stream)) => {
            // Without a configuration, this port would not be open.
            let Some(Ok(session)) = engine.tls.context().server.clone().map(TlsSession::accept) else { return };
            client.tls.is_on.store(true, Relaxed);
            client.tls.is_in_handshake.store(true, Relaxed);
            let accepted = AcceptedClient { client: client.clone(), engine: engine.clone() };
            DetachedTransport::Tls(stream, Box::new(accepted.into_connection(session)))
        }
        (_, stream) => stream,
    };
    engine.clients.add(client.clone());
    let id = client.id;
    let mut session = Session::new(client, authenticated);
    if engine.settings.is_sentinel_port(session.client.local.port()) {
        session.kind = SessionKind::Sentinel;
    }
    let stream = match (protocol, stream) {
        (ClientProtocol::Memcached, DetachedTransport::Tcp(stream)) => {
            session.kind = SessionKind::Memcached;
            session.client.change_names(|names| names.library = b"memcached".to_vec());
            let translation = Translation::new(peer, !authenticated, engine.tuning.bulk_len_max());
            DetachedTransport::Memcached(stream, Box::new(translation))
        }
        (_, stream) => stream,
    };
    let connection = Connection::new(session);
    if workers[number].send(ConnectionHandoff { stream, connection }).is_err() {
        engine.clients.remove(id);
    }
}
