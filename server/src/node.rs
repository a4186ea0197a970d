//! Puts a node together: the store, the threads, and the listening sockets.

mod accept;
mod admission;
mod connector;
mod error;
mod fault_injection;
pub(crate) mod features;
mod listeners;
mod membership;
mod own_address;
mod restore;
mod threads;

use crate::net::descriptors::Reserve;
use crate::net::migrate;
pub use connector::Connector;
pub use error::{StartError, StopError};
use fault_injection::SlotMoveBreakpoint;
use larder_base::allocator;
use larder_commands::table;
use larder_config::{Config, LiveSettings, NamedVariants, NodeConfig};
use larder_engine::clock::SystemClock;
use larder_engine::feature::NodeEvent;
use larder_engine::tls::NodeTls;
use larder_engine::{Engine, EngineParts, warm};
use larder_observe::process;
use larder_operations::users;
use larder_operations::warm::marks;
use larder_operations::{aof, life, roles, rules, saving, settings, writes};
use larder_pipeline::preload;
use larder_store::hash::KeyHasher;
use larder_store::{Eviction, Store};
use listeners::{ClientListeners, OpenListenersError};
use membership::{Membership, MembershipError};
pub(crate) use own_address::wait_for_own_address;
use restore::RestoreError;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use threads::{ThreadInputs, ThreadPlan, ThreadResult};
use tokio::sync::Notify;

/// A running node, with threads of its own. Dropping it stops it and waits for that.
pub struct Node {
    engine: Arc<Engine>,
    addresses: Vec<SocketAddr>,
    connector: Connector,
    threads: Vec<JoinHandle<ThreadResult>>,
    loader: Option<JoinHandle<Result<(), RestoreError>>>,
    /// The peers that the node was waiting for when it started, if it is not in a cluster yet.
    awaited: Option<String>,
}

impl Node {
    /// Opens the sockets and starts all threads. If there is saved data, the node loads it in the background, and
    /// answers `LOADING` until that is done.
    ///
    /// # Errors
    ///
    /// [`StartError`], in which case nothing is running.
    pub fn start(config: NodeConfig) -> Result<Node, StartError> {
        Node::start_with_rules(config, None, None)
    }

    /// Like [`Node::start`]. Rules that commands change are saved in a file, if there is one, and restored from it.
    /// `position` is that of the node in `cluster-nodes`, if it is known already.
    pub(crate) fn start_with_rules(
        run: NodeConfig,
        rules_file: Option<&Path>,
        position: Option<usize>,
    ) -> Result<Node, StartError> {
        let NodeConfig { mut config, raw, machine, .. } = run;
        // Free pages that the allocator returned during the start would make the node look smaller than it is.
        allocator::purge();
        let bytes_before = process::anonymous_bytes();
        features::add_commands();
        table::rename(&config.rename_command).map_err(StartError::Rename)?;
        let (features, feature_threads) = features::configured(&config)?;
        let reserve = Reserve::new(config.workers.into(), config.is_clustered()).with_admin_port(config.admin_port > 0);
        config.maxclients = reserve.fit_clients(config.maxclients).map_err(StartError::Descriptors)?;
        let tls = NodeTls::default();
        tls.load(&config).map_err(StartError::Tls)?;
        // This port comes first, so that it is open once clients can connect.
        let admin_listeners = match config.admin_port {
            0 => Vec::new(),
            port => listeners::open_port(&config, port, "admin-port")
                .map_err(|error| StartError::Listen(OpenListenersError::Tcp(error)))?,
        };
        let ClientListeners { listeners, addresses, port } =
            ClientListeners::open(&config).map_err(StartError::Listen)?;
        let membership = match config.is_clustered() {
            true => Some(Membership::prepare(&config, port).map_err(cannot_join)?),
            false => None,
        };
        if let Some(membership) = &membership {
            membership.restore_policies(&mut config, &raw, &machine).map_err(cannot_join)?;
        }
        let (stop, breakpoint) = (Arc::new(Notify::new()), Arc::new(SlotMoveBreakpoint::default()));
        let (stopper, breakpoint_setter) = (stop.clone(), breakpoint.clone());
        let admin_stop = Arc::new(Notify::new());
        let admin_stopper = admin_stop.clone();
        let hash_seeds = marks::hash_seeds(&config, Path::new("."));
        // The buffer for their file would count as the node's overhead.
        allocator::purge();
        let engine = Arc::new(Engine::new(EngineParts {
            clock: Arc::new(SystemClock::default()),
            commands: table::CATALOG,
            features,
            store: Store::with_hasher(store_options(&config), KeyHasher::from_seeds(hash_seeds)),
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
        engine.warm.hash_seeds.get_or_init(|| hash_seeds);
        engine.migrations.set_runner(Arc::new(migrate::run));
        configure_engine(&engine, &config, rules_file);
        users::load(&engine).map_err(StartError::Users)?;
        let may_load = membership.as_ref().is_none_or(|membership| membership.may_load_data(&config));
        let awaited = membership.as_ref().and_then(|membership| membership.awaited(&config));
        let incarnation = engine.cluster.incarnation();
        let bus = membership.map(|membership| membership.into_options(&config, port, incarnation, position));
        let bus = bus.transpose().map_err(cannot_join)?;
        preload::prepare(&engine, &config, may_load, Path::new(warm::FILE));
        // A program that embeds the node may have used memory before.
        let startup_bytes = process::anonymous_bytes().saturating_sub(bytes_before + engine.store.used_bytes());
        engine.startup_bytes.store(startup_bytes, Relaxed);
        engine.foreign_bytes.store(bytes_before, Relaxed);
        let inputs = ThreadInputs { listeners, admin_listeners, bus, breakpoint, stop, admin_stop, feature_threads };
        let (plan, connector) = ThreadPlan::new(&engine, inputs).map_err(StartError::Runtime)?;
        let (starting, started) = mpsc::channel();
        let loader = restore::start(&engine, &config, may_load, started);
        if !engine.loading.is_on() {
            engine.loading.end_startup();
        }
        let threads = plan.start(&engine);
        drop(starting);
        Ok(Node { engine, addresses, connector, threads, loader, awaited })
    }

    /// The addresses that the node listens on. A configured port 0 is replaced by the assigned port.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The peers that the node was waiting for when it started, if it was not in a cluster yet.
    pub(crate) fn awaited(&self) -> Option<&str> {
        self.awaited.as_deref()
    }

    /// Returns a connector for clients in the same process, such as those of the `larder-client` crate:
    ///
    /// ```
    /// use larder::{Node, NodeConfig};
    /// use std::io::{BufRead, BufReader, Write};
    ///
    /// let node = Node::start(NodeConfig::embedded([("maxmemory", "64mb")])?)?;
    /// // With the client: Options::new("embedded", 0).through(move |_| connector.connect())
    /// let mut stream = BufReader::new(node.connector().connect()?);
    /// stream.get_mut().write_all(b"PING\r\n")?;
    /// let mut answer = String::new();
    /// stream.read_line(&mut answer)?;
    /// assert_eq!(answer, "+PONG\r\n");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn connector(&self) -> Connector {
        self.connector.clone()
    }

    pub(crate) fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// Asks the node to stop. Connections finish the requests that they have read, and send the replies.
    pub fn stop(&self) {
        self.engine.stop();
    }

    /// Waits until the node has stopped and has saved its data, if so configured. [`Node::stop`], `SHUTDOWN`
    /// and a failure of the cluster bus stop it.
    ///
    /// # Errors
    ///
    /// If the saved data could not be loaded, the last writes could not be saved, or the cluster bus failed.
    pub fn join(mut self) -> Result<(), StopError> {
        self.join_threads()
    }

    fn join_threads(&mut self) -> Result<(), StopError> {
        let mut bus_result = Ok(());
        for thread in self.threads.drain(..) {
            // An idle thread may be parked. The first thread ends only once the node is stopping.
            thread.thread().unpark();
            // The panic hook has already logged a panic.
            bus_result = bus_result.and(thread.join().unwrap_or(Ok(())));
        }
        let ended = match self.loader.take().map(JoinHandle::join) {
            None | Some(Ok(Ok(()))) => {
                let log = aof::complete_file(&self.engine);
                let logged = aof::end(&self.engine);
                let saved = saving::save_last(&self.engine, life::writes_snapshot(&self.engine));
                if let (Some(log), Ok(())) = (&log, &logged) {
                    aof::date_like_snapshot(&self.engine, log);
                }
                larder_operations::warm::write_last_list(&self.engine);
                marks::close(&self.engine, Path::new("."));
                if logged.is_ok()
                    && let Some(newest) = restore::complete_file(&self.engine)
                {
                    larder_operations::last_stop::record(&self.engine, &newest, roles::position(&self.engine).epoch);
                }
                self.engine.announce(NodeEvent::Stopped);
                logged.map_err(StopError::Aof).and(saved.map_err(StopError::Save))
            }
            Some(Ok(Err(error))) => {
                // What has been loaded is on disk already.
                let _ = aof::end(&self.engine);
                Err(StopError::Restore(error))
            }
            Some(Err(_)) => Err(StopError::RestorePanicked),
        };
        self.engine.saves.file_locks.release();
        ended.and(bus_result.map_err(StopError::Bus))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // After `join`, no thread is left and everything is saved.
        if !self.threads.is_empty() {
            self.stop();
            // Callers that need the result use `join`.
            let _ = self.join_threads();
        }
    }
}

fn cannot_join(error: MembershipError) -> StartError {
    StartError::Cluster(error.to_string())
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
    writes::listen(engine);
    engine.announce(NodeEvent::Created);
    // The rules of a cluster are in its log.
    rules_file.filter(|_| !config.is_clustered()).into_iter().for_each(|path| rules::restore(engine, path));
    settings::apply(engine);
    if let Some(primary) = config.primary() {
        engine.barrier.run_exclusive(|| roles::set_upstream(engine, Some(primary)));
    }
}
