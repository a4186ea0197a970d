//! The thread that accepts the connections of clients.

use super::admission::admit;
use super::listeners::ClientListener;
use crate::net::acceptor::Acceptor;
use crate::net::listen::{ClientProtocol, ConnectionRefusal};
use crate::net::worker::ConnectionHandoff;
use larder_engine::Engine;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;

/// Accepts connections on all sockets until the node stops, then waits until the connections have ended.
pub(super) fn run(
    runtime: Runtime,
    engine: &Arc<Engine>,
    listeners: Vec<ClientListener>,
    workers: Vec<UnboundedSender<ConnectionHandoff>>,
    stop: &Notify,
) {
    runtime.block_on(async {
        let accepting = async {
            let mut tasks = tokio::task::JoinSet::new();
            // No task runs before the loop ends, so every socket has its spare descriptor before a client is served.
            for ClientListener { socket, protocol } in listeners {
                match Acceptor::new(socket, Some(ConnectionRefusal::TooManyClients.text(protocol))) {
                    Ok(acceptor) => _ = tasks.spawn(accept(engine.clone(), acceptor, protocol, workers.clone())),
                    Err(error) => tracing::error!(%error, "cannot accept connections on a socket"),
                }
            }
            tasks.spawn(maintain_certificates(engine.clone()));
            while tasks.join_next().await.is_some() {}
            // The node keeps running without any listening socket.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = accepting => {}
            () = stop.notified() => {}
        }
        drop(workers);
        engine.clients.all().iter().for_each(|client| client.wake());
        let deadline = tokio::time::Instant::now() + engine.settings.shutdown_timeout();
        while !engine.clients.is_empty() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        for client in engine.clients.all() {
            client.kill();
        }
    });
}

/// Renews certificates. This thread may wait for the disk, as the system queues new connections meanwhile.
async fn maintain_certificates(engine: Arc<Engine>) {
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        engine.tls.maintain(&engine.settings, &*engine.clock);
    }
}

async fn accept(
    engine: Arc<Engine>,
    mut acceptor: Acceptor,
    protocol: ClientProtocol,
    workers: Vec<UnboundedSender<ConnectionHandoff>>,
) {
    loop {
        match acceptor.accept().await {
            Some((stream, peer)) => {
                if let Ok(stream) = stream.detach() {
                    admit(&engine, stream, peer, protocol, &workers);
                }
            }
            None => _ = engine.stats.connections_rejected.fetch_add(1, Relaxed),
        }
    }
}
