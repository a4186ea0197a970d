//! Puts a node together: the store, the threads, and the listening sockets.

mod connector;
mod fault_injection;
mod listeners;
mod membership;
mod restore;

use crate::command::table::{self, RenameError};
use crate::engine::acl::UserSetupError;
use crate::engine::aof::AofError;
use crate::engine::clients::Client;
use crate::engine::clock::SystemClock;
use crate::engine::endpoint::Endpoint;
use crate::engine::saving::SaveError;
use crate::engine::session::Session;
use crate::engine::tls::NodeTls;
use crate::engine::warm::preload;
use crate::engine::{Engine, EngineParts, warm};
use crate::net::acceptor::Acceptor;
use crate::net::bus::BusOptions;
use crate::net::connection::Connection;
use crate::net::descriptors::{self, Reserve, TooFewDescriptors};
use crate::net::listen::{ClientProtocol, Refusal};
use crate::net::memcached::Translation;
use crate::net::tls::{AcceptedClient, TlsConnection};
use crate::net::transport::DetachedTransport;
use crate::net::worker::load_board::LoadBoard;
use crate::net::worker::{self, ConnectionHandoff, WorkerChannels};
use crate::net::{admin, bus, feed, follow, migrate, slot_mover};
use crate::observe::process;
use crate::pipeline::read_through::run_origins;
pub use connector::Connector;
use fault_injection::SlotMoveBreakpoint;
use larder_config::{Config, LiveSettings, NamedVariants, Run};
use larder_origin::{OriginFileError, Origins};
use larder_store::{Eviction, Store};
use larder_tls::error::TlsConfigError;
use larder_tls::session::TlsSession;
use listeners::{ClientListener, ClientListeners, OpenListenersError};
use membership::{Membership, MembershipError};
use restore::RestoreError;
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Notify, watch};

/// Why a node cannot start. The text says what to do.
#[derive(Debug)]
pub enum CannotStart {
    /// An address is in use or not permitted.
    Listen(OpenListenersError),
    /// The limit of open files is too low.
    Descriptors(TooFewDescriptors),
    /// The node cannot take part in its cluster.
    Cluster(String),
    /// The certificates cannot be used.
    Tls(TlsConfigError),
    /// Commands cannot get the names of `rename-command`.
    Rename(RenameError),
    /// The users of the configuration are not valid.
    Users(UserSetupError),
    /// The file of origins is not valid.
    Origins(OriginFileError),
}

impl fmt::Display for CannotStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CannotStart::Listen(error) => error.fmt(f),
            CannotStart::Descriptors(error) => error.fmt(f),
            CannotStart::Cluster(why) => f.write_str(why),
            CannotStart::Tls(error) => error.fmt(f),
            CannotStart::Rename(error) => error.fmt(f),
            CannotStart::Origins(error) => error.fmt(f),
            CannotStart::Users(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for CannotStart {}

fn cannot_join(error: MembershipError) -> CannotStart {
    CannotStart::Cluster(error.to_string())
}

/// Why a node has stopped without its data being complete, in memory or on disk.
#[derive(Debug)]
enum StopError {
    Restore(RestoreError),
    RestorePanicked,
    Save(SaveError),
    Aof(AofError),
}

impl fmt::Display for StopError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StopError::Restore(error) => error.fmt(f),
            StopError::RestorePanicked => f.write_str("loading panicked; please report this with the lines above"),
            StopError::Save(error) => error.fmt(f),
            StopError::Aof(error) => write!(f, "the last writes are not in the append-only file: {error}"),
        }
    }
}

/// A running node. Dropping it stops it.
pub struct Node {
    engine: Arc<Engine>,
    addresses: Vec<SocketAddr>,
    stop: Arc<Notify>,
    connector: Connector,
    threads: Vec<JoinHandle<()>>,
    loader: Option<JoinHandle<Result<(), RestoreError>>>,
    /// The peers that the node was waiting for when it started, if it is not in a cluster yet.
    awaited: Option<String>,
}

impl Node {
    /// Opens the sockets and starts all threads.
    ///
    /// # Errors
    ///
    /// [`CannotStart`], in which case nothing is running.
    pub fn start(run: Run) -> Result<Node, CannotStart> {
        Node::start_with_rules(run, None)
    }

    /// Like [`Node::start`]. Rules that commands change are saved in a file, if there is one, and restored from it.
    pub(crate) fn start_with_rules(run: Run, rules_file: Option<&Path>) -> Result<Node, CannotStart> {
        let Run { mut config, raw, machine, .. } = run;
        let bytes_before = process::anonymous_bytes();
        table::rename(&config.rename_command).map_err(CannotStart::Rename)?;
        let origins = config.origins.as_deref().map(Origins::read).transpose().map_err(CannotStart::Origins)?;
        let reserve = Reserve::new(config.workers.into(), config.is_clustered()).with_admin_port(config.admin_port > 0);
        config.maxclients = reserve.fit_clients(config.maxclients).map_err(CannotStart::Descriptors)?;
        let tls = NodeTls::default();
        tls.load(&config).map_err(CannotStart::Tls)?;
        // This port comes first, so that it is open once clients can connect.
        let admin_listeners = match config.admin_port {
            0 => Vec::new(),
            port => listeners::open_port(&config, port, "admin-port")
                .map_err(|error| CannotStart::Listen(OpenListenersError::Tcp(error)))?,
        };
        let ClientListeners { listeners, addresses, port } =
            ClientListeners::open(&config).map_err(CannotStart::Listen)?;
        let membership = match config.is_clustered() {
            true => Some(Membership::prepare(&config, port).map_err(cannot_join)?),
            false => None,
        };
        let (stop, breakpoint) = (Arc::new(Notify::new()), Arc::new(SlotMoveBreakpoint::default()));
        let (stopper, breakpoint_setter) = (stop.clone(), breakpoint.clone());
        let admin_stop = Arc::new(Notify::new());
        let admin_stopper = admin_stop.clone();
        let engine = Arc::new(Engine::new(EngineParts {
            clock: Arc::new(SystemClock::default()),
            commands: table::CATALOG,
            store: Store::new(store_options(&config)),
            live: Arc::new(LiveSettings::new(&config, raw, machine)),
            port,
            workers: config.workers as usize,
            tls,
            cluster_id: membership.as_ref().map(|membership| membership.identity.node),
            stop: Box::new(move || {
                stopper.notify_one();
                admin_stopper.notify_one();
            }),
            room: Box::new(move |clients| reserve.make_room_for(clients)),
            pause_slot_moves: Box::new(move |step| breakpoint_setter.set(step)),
        }));
        engine.migrations.set_runner(Arc::new(migrate::run));
        origins.into_iter().for_each(|origins| engine.set_origins(origins));
        configure_engine(&engine, &config, rules_file);
        engine.load_users().map_err(CannotStart::Users)?;
        let may_load = membership.as_ref().is_none_or(|membership| membership.may_load_data(&config));
        let awaited = membership.as_ref().and_then(|membership| membership.awaited(&config));
        let incarnation = engine.cluster.incarnation();
        let bus = membership.map(|membership| membership.into_options(&config, port, incarnation));
        let bus = bus.transpose().map_err(cannot_join)?;
        preload::prepare(&engine, &config, may_load, Path::new(warm::FILE));
        // A program that embeds the node may have used memory before.
        let startup_bytes = process::anonymous_bytes().saturating_sub(bytes_before + engine.store.used_bytes());
        engine.startup_bytes.store(startup_bytes, Relaxed);
        let loader = restore::start(&engine, &config, may_load);
        if !engine.loading.is_on() {
            engine.loading.end_startup();
        }
        let (mut threads, connector) = start_threads(&engine, listeners, bus, breakpoint, &stop);
        if !admin_listeners.is_empty() {
            let connector = connector.clone();
            let connect = Box::new(move || connector.connect());
            threads.push(spawn("larder-admin", &engine, move |engine| {
                admin::run(engine, admin_listeners, connect, &admin_stop)
            }));
        }
        Ok(Node { engine, addresses, stop, connector, threads, loader, awaited })
    }

    /// The addresses that the node listens on. A configured port 0 is replaced by the assigned port.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The peers that the node was waiting for when it started, if it was not in a cluster yet.
    pub(crate) fn awaited(&self) -> Option<&str> {
        self.awaited.as_deref()
    }

    pub fn shared(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// Asks the node to stop. Connections finish the requests that they have read, and send the replies.
    pub fn stop(&self) {
        self.engine.stop();
        self.stop.notify_one();
    }

    /// Waits until the node has stopped and has saved its data, if so configured. [`Node::stop`], `SHUTDOWN`
    /// and a failed worker stop it.
    ///
    /// # Errors
    ///
    /// Why the initial snapshot could not be loaded, or the final one could not be saved.
    pub fn wait(mut self) -> Result<(), String> {
        self.join().map_err(|error| error.to_string())
    }

    fn join(&mut self) -> Result<(), StopError> {
        for thread in self.threads.drain(..) {
            // The panic hook has already logged a panic.
            let _ = thread.join();
        }
        let ended = match self.loader.take().map(JoinHandle::join) {
            None | Some(Ok(Ok(()))) => {
                let logged = self.engine.end_aof();
                let saved = self.engine.save_last();
                self.engine.write_last_list();
                logged.map_err(StopError::Aof).and(saved.map_err(StopError::Save))
            }
            Some(Ok(Err(error))) => {
                // What has been loaded is on disk already.
                let _ = self.engine.end_aof();
                Err(StopError::Restore(error))
            }
            Some(Err(_)) => Err(StopError::RestorePanicked),
        };
        self.engine.saves.file_locks.release();
        ended
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop();
        // Callers that need the result use `wait`.
        let _ = self.join();
    }
}

fn store_options(config: &Config) -> larder_store::StoreOptions {
    larder_store::StoreOptions {
        memory_max: config.maxmemory.0,
        eviction: Eviction::named(config.maxmemory_policy.name())
            .expect("the configuration and the store have the same policies"),
        samples: config.maxmemory_samples,
        lfu_log_factor: config.lfu_log_factor,
        lfu_decay_minutes: config.lfu_decay_time.map_or(0, |time| (time.as_secs() / 60) as u32),
        ..larder_store::StoreOptions::default()
    }
}

/// Applies the configuration to a new engine.
fn configure_engine(engine: &Arc<Engine>, config: &Config, rules_file: Option<&Path>) {
    engine.attach_store_listener();
    // The rules of a cluster are in its log.
    rules_file.filter(|_| !config.is_clustered()).into_iter().for_each(|path| engine.restore_rules(path));
    engine.settings_changed();
    if let Some(primary) = config.primary() {
        engine.barrier.run_exclusive(|| engine.set_upstream(Some(primary)));
    }
}

/// Starts all threads except the one that loads the snapshot.
fn start_threads(
    engine: &Arc<Engine>,
    listeners: Vec<ClientListener>,
    bus: Option<BusOptions>,
    breakpoint: Arc<SlotMoveBreakpoint>,
    stop: &Arc<Notify>,
) -> (Vec<JoinHandle<()>>, Connector) {
    let (hand_over, handoffs) = unbounded_channel();
    let mut threads = start_replication(engine, handoffs);
    if let Some(options) = bus {
        threads.extend(start_cluster(engine, options, breakpoint));
    }
    if engine.warm.is_on() {
        threads.push(spawn("larder-warm", engine, warm::run));
    }
    if engine.read_through.origins().is_some() {
        threads.push(spawn("larder-origin", engine, run_origins));
    }
    let (workers, senders) = start_workers(engine, &hand_over);
    threads.extend(workers);
    let (connector, stopped) = (Connector::new(engine, &senders), stop.clone());
    threads.push(spawn("larder-accept", engine, move |engine| accept_all(engine, listeners, senders, &stopped)));
    (threads, connector)
}

/// Starts the threads that follow the primary and serve replicas, whose connections arrive as `handoffs`.
fn start_replication(engine: &Arc<Engine>, handoffs: UnboundedReceiver<ConnectionHandoff>) -> Vec<JoinHandle<()>> {
    let (feed, follow) = (watch::channel(0u64), watch::channel(0u64));
    let wake_hook = |sender: watch::Sender<u64>| Box::new(move || sender.send_modify(|count| *count += 1));
    engine.replication.set_wake_hooks(wake_hook(feed.0), wake_hook(follow.0));
    vec![
        spawn("larder-follow", engine, move |engine| follow::run(engine, follow.1)),
        spawn("larder-feed", engine, move |engine| feed::run(engine.clone(), handoffs, &feed.1)),
    ]
}

/// Starts the threads that run the control plane and move slots.
fn start_cluster(
    engine: &Arc<Engine>,
    options: BusOptions,
    breakpoint: Arc<SlotMoveBreakpoint>,
) -> [JoinHandle<()>; 2] {
    engine.cluster.set_secret(&options.secret);
    [
        spawn("larder-bus", engine, move |engine| bus::run(engine, options)),
        spawn("larder-move", engine, move |engine| {
            slot_mover::run(engine, &|step, target| breakpoint.pass(engine, step, target));
        }),
    ]
}

/// Starts the workers. Returns their threads, and the channels that pass connections to them.
fn start_workers(
    engine: &Arc<Engine>,
    feed: &UnboundedSender<ConnectionHandoff>,
) -> (Vec<JoinHandle<()>>, Vec<UnboundedSender<ConnectionHandoff>>) {
    let (senders, receivers): (Vec<_>, Vec<_>) = (0..engine.workers).map(|_| unbounded_channel()).unzip();
    let board = Arc::new(LoadBoard::new(engine.workers));
    let all: Arc<[_]> = senders.iter().map(UnboundedSender::downgrade).collect();
    let start = |(number, receiver)| {
        let channels = WorkerChannels { board: board.clone(), workers: all.clone(), feed: feed.clone() };
        spawn(&format!("larder-{number}"), engine, move |engine| {
            if let Err(error) = worker::run(number, engine.clone(), receiver, channels) {
                tracing::error!(%error, "a worker could not start");
                engine.stop();
            }
        })
    };
    (receivers.into_iter().enumerate().map(start).collect(), senders)
}

fn spawn(name: &str, engine: &Arc<Engine>, run: impl FnOnce(&Arc<Engine>) + Send + 'static) -> JoinHandle<()> {
    let engine = engine.clone();
    std::thread::Builder::new()
        .name(name.into())
        .spawn(move || run(&engine))
        .expect("a thread can be started when the node starts")
}

/// Accepts connections on all sockets until the node stops, then waits until the connections have ended.
fn accept_all(
    engine: &Arc<Engine>,
    listeners: Vec<ClientListener>,
    workers: Vec<UnboundedSender<ConnectionHandoff>>,
    stop: &Notify,
) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .build()
        .expect("a runtime can be built when the node starts");
    runtime.block_on(async {
        let accepting = async {
            let mut tasks = tokio::task::JoinSet::new();
            for listener in listeners {
                let (engine, workers) = (engine.clone(), workers.clone());
                tasks.spawn(accept(engine, listener, workers));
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
        engine.maintain_certificates();
    }
}

async fn accept(
    engine: Arc<Engine>,
    ClientListener { socket, protocol }: ClientListener,
    workers: Vec<UnboundedSender<ConnectionHandoff>>,
) {
    let mut acceptor = match Acceptor::new(socket, Some(Refusal::TooManyClients.text(protocol))) {
        Ok(acceptor) => acceptor,
        Err(error) => return tracing::error!(%error, "cannot accept connections on a socket"),
    };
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

/// Accepts a connection, or replies with the reason why not.
fn admit(
    engine: &Arc<Engine>,
    stream: DetachedTransport,
    peer: Endpoint,
    protocol: ClientProtocol,
    workers: &[UnboundedSender<ConnectionHandoff>],
) {
    let local = match &peer {
        Endpoint::Tcp(_) => stream.local_addr().map(Endpoint::Tcp),
        // Clients have no path of their own.
        Endpoint::Unix(_) => Some(peer.clone()),
    };
    let Some(local) = local else { return };
    if let Some(refusal) = refusal(engine, &peer, stream.descriptor()) {
        // The socket's buffer is empty, so this does not block. If the peer is gone, the text does not matter.
        let _ = stream.write_now(refusal.text(protocol));
    } else if stream.configure(engine.admission().keepalive_s).is_ok() {
        assign_to_worker(engine, stream, (peer, local), protocol, workers);
    }
}

/// Why a peer may not connect. `None` if it may.
fn refusal(engine: &Engine, peer: &Endpoint, descriptor: i32) -> Option<Refusal> {
    let rules = engine.admission();
    // At the limit, a client that has not logged in for some time is disconnected in favor of a new one.
    let frees_place = || rules.needs_login && engine.clients.disconnect_unauthenticated(engine.clock.now_ms());
    let is_full = engine.clients.len() >= rules.clients_max && !frees_place();
    if is_full || descriptors::is_among_last(descriptor) {
        engine.stats.connections_rejected.fetch_add(1, Relaxed);
        return Some(Refusal::TooManyClients);
    }
    (rules.is_protected && !peer.is_local()).then_some(Refusal::Protected)
}

/// Assigns a connection to the worker with the fewest connections.
fn assign_to_worker(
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
            DetachedTransport::Tls(stream, Box::new(TlsConnection::new(session, Some(accepted))))
        }
        (_, stream) => stream,
    };
    engine.clients.add(client.clone());
    let id = client.id;
    let mut session = Session::new(client, authenticated);
    let stream = match (protocol, stream) {
        (ClientProtocol::Memcached, DetachedTransport::Tcp(stream)) => {
            session.is_memcached = true;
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
