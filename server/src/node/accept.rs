//! The thread that accepts the connections of clients.
//!
//! If there is only one worker, the tasks that accept run on its runtime. There is no worker to choose then, and waking
//! two threads in turn would be a fifth of the cost of a short connection. While a script blocks that worker, this thread
//! accepts in its place, so that a new client can send `SCRIPT KILL`.

use super::admission::admit;
use super::listeners::{ClientListener, open_port};
use crate::net::acceptor::{Acceptor, Listener, ListeningSocket};
use crate::net::listen::{ClientProtocol, ConnectionRefusal};
use crate::net::worker::ConnectionHandoff;
use larder_config::Config;
use larder_engine::Engine;
use larder_engine::feature::NodeEvent;
use larder_engine::ports::OpenedPort;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::JoinHandle;

/// Connections that are taken from one socket each time that a blocked worker asks. Then the others get a turn.
const ACCEPTS_WHILE_BLOCKED_MAX: usize = 128;

/// How long clients get for their last replies if earlier waits have used up `shutdown-timeout`.
const LAST_REPLIES_WAIT: Duration = Duration::from_secs(1);

/// How long after its start a node that is joining a cluster leaves new connections queued, instead of refusing them.
const JOIN_AWAITED_MAX: Duration = Duration::from_secs(3);

/// What is needed to accept connections for the workers.
pub(super) struct WorkerLinks {
    /// Pass connections to each worker.
    pub handoffs: Vec<UnboundedSender<ConnectionHandoff>>,
    /// The runtime of the worker, if there is only one.
    pub sole_runtime: Option<Handle>,
    /// See [`crate::net::worker::WorkerChannels::blocked`].
    pub blocked: Arc<Notify>,
}

/// Accepts connections on all sockets until the node stops, then waits until the connections have ended.
pub(super) fn run(
    runtime: Runtime,
    engine: &Arc<Engine>,
    listeners: Vec<ClientListener>,
    workers: WorkerLinks,
    stop: &Notify,
) {
    let WorkerLinks { handoffs: workers, sole_runtime, blocked } = workers;
    let sockets = Arc::new(ServedSockets {
        engine: engine.clone(),
        runtime: sole_runtime.clone().unwrap_or_else(|| runtime.handle().clone()),
        workers,
        served: Mutex::default(),
    });
    let weak = Arc::downgrade(&sockets);
    engine.ports.set_opener(Box::new(move |config, setting| {
        weak.upgrade().ok_or_else(|| io::Error::other("the node is stopping"))?.open_port(config, setting)
    }));
    // Each socket has its spare descriptor before any client is served.
    let watch = |listener| {
        sockets.watch(listener).inspect_err(|error| tracing::error!(%error, "cannot accept connections on a socket"))
    };
    sockets.serve(listeners.into_iter().flat_map(watch).collect());
    runtime.block_on(async {
        let files = tokio::spawn(watch_files(engine.clone()));
        loop {
            tokio::select! {
                () = blocked.notified(), if sole_runtime.is_some() => sockets.accept_waiting(),
                () = stop.notified() => break,
            }
        }
        files.abort();
        drop(sockets);
        engine.clients.all().iter().for_each(|client| client.wake());
        let last_replies = engine.settings.shutdown_timeout().min(LAST_REPLIES_WAIT);
        let deadline = tokio::time::Instant::now() + engine.stop_time_left().max(last_replies);
        while !engine.clients.is_empty() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        for client in engine.clients.all() {
            // Replicas get the end of the stream once the other connections have closed.
            if !client.is_replica.load(Relaxed) {
                client.kill();
            }
        }
    });
}

/// The sockets on which tasks accept clients.
struct ServedSockets {
    engine: Arc<Engine>,
    runtime: Handle,
    workers: Vec<UnboundedSender<ConnectionHandoff>>,
    served: Mutex<Vec<ServedSocket>>,
}

/// Dropping it ends its task.
struct ServedSocket {
    listener: Arc<Listener>,
    protocol: ClientProtocol,
    setting: &'static str,
    task: JoinHandle<()>,
}

impl Drop for ServedSocket {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A socket on the runtime, with the fields of its [`ClientListener`].
type WatchedSocket = (Acceptor, ClientProtocol, &'static str);

impl ServedSockets {
    fn lock(&self) -> MutexGuard<'_, Vec<ServedSocket>> {
        self.served.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn watch(&self, ClientListener { socket, protocol, setting }: ClientListener) -> io::Result<WatchedSocket> {
        let _in_runtime = self.runtime.enter();
        Ok((Acceptor::new(socket, Some(ConnectionRefusal::TooManyClients.text(protocol)))?, protocol, setting))
    }

    fn serve(&self, sockets: Vec<WatchedSocket>) {
        self.lock().extend(sockets.into_iter().map(|(acceptor, protocol, setting)| ServedSocket {
            listener: acceptor.listener().clone(),
            protocol,
            setting,
            task: self.runtime.spawn(accept(self.engine.clone(), acceptor, protocol, self.workers.clone())),
        }));
    }

    /// Opens `port` or `tls-port` for `CONFIG SET`.
    fn open_port(self: Arc<Self>, config: &Config, setting: &'static str) -> io::Result<OpenedPort> {
        let (port, protocol) = match setting {
            "port" => (config.port, ClientProtocol::Redis),
            _ => (config.tls_port, ClientProtocol::RedisTls),
        };
        let listeners =
            if port == 0 { Vec::new() } else { open_port(config, port, setting).map_err(io::Error::other)? };
        let watch = |listener| self.watch(ClientListener { socket: ListeningSocket::Tcp(listener), protocol, setting });
        let sockets = listeners.into_iter().map(watch).collect::<io::Result<_>>()?;
        Ok(Box::new(move || {
            self.replace(setting, sockets);
            tracing::info!("{setting} is now {port}; open connections continue");
        }))
    }

    fn replace(&self, setting: &str, sockets: Vec<WatchedSocket>) {
        for old in self.lock().extract_if(.., |socket| socket.setting == setting) {
            old.task.abort();
            old.listener.stop_listening();
        }
        self.serve(sockets);
        let port = |setting| self.lock().iter().find(|socket| socket.setting == setting)?.listener.port();
        self.engine.ports.set_announced(port("port").or_else(|| port("tls-port")).unwrap_or(0));
    }

    /// Accepts the waiting connections, in place of the only worker.
    fn accept_waiting(&self) {
        // Admission reads settings, which `CONFIG SET` has locked when it takes this lock.
        let sockets: Vec<_> = self.lock().iter().map(|socket| (socket.listener.clone(), socket.protocol)).collect();
        for (listener, protocol) in sockets {
            for (stream, peer) in (0..ACCEPTS_WHILE_BLOCKED_MAX).map_while(|_| listener.accept_now().ok()) {
                admit(&self.engine, &listener, stream, peer, protocol, &self.workers);
            }
        }
    }
}

/// Reads changed certificates and files of features. This thread may wait for the disk, as the system queues new
/// connections meanwhile.
async fn watch_files(engine: Arc<Engine>) {
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        engine.tls.maintain(&engine.settings, &*engine.clock);
        engine.announce(NodeEvent::FilesDue);
    }
}

async fn accept(
    engine: Arc<Engine>,
    mut acceptor: Acceptor,
    protocol: ClientProtocol,
    workers: Vec<UnboundedSender<ConnectionHandoff>>,
) {
    while engine.cluster.joining.is_waiting() && engine.cluster.now() < JOIN_AWAITED_MAX {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    loop {
        match acceptor.accept_detached().await {
            Some((stream, peer)) => admit(&engine, acceptor.listener(), stream, peer, protocol, &workers),
            None => _ = engine.stats.connections_rejected.fetch_add(1, Relaxed),
        }
    }
}
