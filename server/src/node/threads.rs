//! The threads of a node. All their runtimes are created before the first thread starts, so a node that lacks
//! descriptors for one of them does not start at all.

use super::accept::{self, WorkerLinks};
use super::connector::Connector;
use super::fault_injection::SlotMoveBreakpoint;
use super::listeners::ClientListener;
use crate::net::bus::{BusError, BusOptions};
use crate::net::worker::load_board::LoadBoard;
use crate::net::worker::{self, ConnectionHandoff, WorkerChannels};
use crate::net::{admin, bus, feed, follow, slot_mover};
use larder_engine::{Engine, warm};
use larder_operations as operations;
use larder_pipeline::preload;
use std::io;
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Notify, watch};

/// The name of the threads on which runtimes resolve host names.
const LOOKUP_THREAD: &str = "larder-lookup";

const BUS_THREAD: &str = "larder-bus";

/// What the threads of a node serve, and what stops them.
pub(super) struct ThreadInputs {
    pub listeners: Vec<ClientListener>,
    pub admin_listeners: Vec<TcpListener>,
    pub bus: Option<BusOptions>,
    pub breakpoint: Arc<SlotMoveBreakpoint>,
    pub stop: Arc<Notify>,
    pub admin_stop: Arc<Notify>,
    pub feature_threads: Vec<FeatureThread>,
}

/// The name of a thread, and what it runs until the node stops.
pub(super) type FeatureThread = (&'static str, fn(Runtime, &Arc<Engine>));

/// Only the bus can fail. That stops the node.
pub(super) type ThreadResult = Result<(), BusError>;

type ThreadBody = Box<dyn FnOnce(&Arc<Engine>) -> ThreadResult + Send>;

/// Threads that have not started yet.
#[derive(Default)]
pub(super) struct ThreadPlan {
    threads: Vec<(String, ThreadBody)>,
    /// Closes once the bus has replayed the cluster's log, or has failed.
    log_replay: Option<mpsc::Receiver<()>>,
}

impl ThreadPlan {
    /// Prepares all threads except the one that loads the snapshot.
    ///
    /// # Errors
    ///
    /// If the system has no resources for a runtime.
    pub(super) fn new(engine: &Arc<Engine>, inputs: ThreadInputs) -> io::Result<(ThreadPlan, Connector)> {
        let ThreadInputs { listeners, admin_listeners, bus, breakpoint, stop, admin_stop, feature_threads } = inputs;
        let mut plan = ThreadPlan::default();
        let (hand_over, handoffs) = unbounded_channel();
        plan.add_replication(engine, handoffs)?;
        if let Some(options) = bus {
            plan.add_cluster(engine, options, breakpoint)?;
        }
        plan.add("larder-life", |engine| operations::life::run(engine));
        plan.add("larder-compress", |engine| operations::compression::run(engine));
        // A node that joins may inherit `warm`.
        if engine.warm.is_on() || !engine.settings.join().is_empty() {
            plan.add("larder-warm", |engine| {
                preload::run(engine, Path::new(warm::FILE));
                operations::warm::write_periodically(engine);
            });
        }
        for (name, run) in feature_threads {
            plan.add_with_runtime(name, run)?;
        }
        let workers = plan.add_workers(engine, &hand_over)?;
        let connector = Connector::new(engine, &workers.handoffs);
        plan.add_with_runtime("larder-accept", move |runtime, engine| {
            accept::run(runtime, engine, listeners, workers, &stop);
        })?;
        if !admin_listeners.is_empty() {
            let (runtime, connector) = (PendingRuntime::new("larder-monitor")?, connector.clone());
            let connect = Box::new(move || connector.connect());
            plan.add("larder-admin", move |engine| {
                admin::run(runtime.take(), engine, admin_listeners, connect, &admin_stop);
            });
        }
        Ok((plan, connector))
    }

    pub(super) fn start(self, engine: &Arc<Engine>) -> Vec<JoinHandle<ThreadResult>> {
        let mut started = Vec::new();
        for (name, run) in self.threads {
            let (engine, is_bus) = (engine.clone(), name == BUS_THREAD);
            let thread = std::thread::Builder::new().name(name).spawn(move || run(&engine));
            started.push(thread.expect("a thread can be started when the node starts"));
            if is_bus && let Some(log_replay) = &self.log_replay {
                // The log has the cluster's users, so the threads that serve clients start after its replay.
                let _ = log_replay.recv();
            }
        }
        started
    }

    /// Adds the threads that follow the primary and serve replicas, whose connections arrive as `handoffs`.
    fn add_replication(&mut self, engine: &Engine, handoffs: UnboundedReceiver<ConnectionHandoff>) -> io::Result<()> {
        let (feed, follow) = (watch::channel(0u64), watch::channel(0u64));
        let wake_hook = |sender: watch::Sender<u64>| Box::new(move || sender.send_modify(|count| *count += 1));
        engine.replication.set_wake_hooks(wake_hook(feed.0), wake_hook(follow.0));
        self.add_with_runtime("larder-follow", move |runtime, engine| follow::run(runtime, engine, follow.1))?;
        self.add_with_runtime("larder-feed", move |runtime, engine| {
            feed::run(runtime, engine.clone(), handoffs, &feed.1)
        })
    }

    /// Adds the threads that run the control plane and move slots.
    fn add_cluster(
        &mut self,
        engine: &Engine,
        options: BusOptions,
        breakpoint: Arc<SlotMoveBreakpoint>,
    ) -> io::Result<()> {
        engine.cluster.set_secret(&options.secret);
        engine.cluster.joining.set_waiting(!options.founds_alone());
        let requests = bus::queue_requests(engine);
        let links = PendingRuntime::new(LOOKUP_THREAD)?;
        let runtime = PendingRuntime::new(LOOKUP_THREAD)?;
        let (replaying, log_replay) = mpsc::channel();
        self.log_replay = Some(log_replay);
        self.add_fallible(BUS_THREAD, move |engine| {
            bus::run(runtime.take(), links.take(), engine, options, requests, replaying).inspect_err(|why| {
                tracing::error!("this node can no longer take part in its cluster: {why}");
                engine.stop();
            })
        });
        self.add("larder-move", move |engine| {
            slot_mover::run(engine, &|step, target| breakpoint.pass(engine, step, target));
        });
        Ok(())
    }

    /// Adds the workers. Returns the means to pass connections to them.
    fn add_workers(&mut self, engine: &Engine, feed: &UnboundedSender<ConnectionHandoff>) -> io::Result<WorkerLinks> {
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..engine.workers).map(|_| unbounded_channel()).unzip();
        let board = Arc::new(LoadBoard::new(engine.workers));
        let all: Arc<[_]> = senders.iter().map(UnboundedSender::downgrade).collect();
        let blocked = Arc::new(Notify::new());
        let mut sole_runtime = None;
        for (number, receiver) in receivers.into_iter().enumerate() {
            let channels = WorkerChannels {
                board: board.clone(),
                workers: all.clone(),
                feed: feed.clone(),
                blocked: blocked.clone(),
            };
            let runtime = PendingRuntime::new(LOOKUP_THREAD)?;
            if engine.workers == 1 {
                sole_runtime = runtime.0.as_ref().map(|runtime| runtime.handle().clone());
            }
            self.add(&format!("larder-{number}"), move |engine| {
                worker::run(runtime.take(), number, engine.clone(), receiver, channels);
            });
        }
        Ok(WorkerLinks { handoffs: senders, sole_runtime, blocked })
    }

    fn add(&mut self, name: &str, run: impl FnOnce(&Arc<Engine>) + Send + 'static) {
        self.add_fallible(name, move |engine| {
            run(engine);
            Ok(())
        });
    }

    fn add_fallible(&mut self, name: &str, run: impl FnOnce(&Arc<Engine>) -> ThreadResult + Send + 'static) {
        self.threads.push((name.to_owned(), Box::new(run)));
    }

    fn add_with_runtime(
        &mut self,
        name: &str,
        run: impl FnOnce(Runtime, &Arc<Engine>) + Send + 'static,
    ) -> io::Result<()> {
        let runtime = PendingRuntime::new(LOOKUP_THREAD)?;
        self.add(name, move |engine| run(runtime.take(), engine));
        Ok(())
    }
}

/// A runtime whose thread has not started. Unlike a [`Runtime`], it is safe to drop in async code, where an
/// embedding program may call `Node::start`.
struct PendingRuntime(Option<Runtime>);

impl PendingRuntime {
    /// `pool_name` names the threads that the runtime starts for blocking work.
    fn new(pool_name: &str) -> io::Result<PendingRuntime> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_io().enable_time().thread_name(pool_name).build().map(|runtime| PendingRuntime(Some(runtime)))
    }

    fn take(mut self) -> Runtime {
        self.0.take().expect("only this method and `drop` take it")
    }
}

impl Drop for PendingRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(not(miri))]
    fn cluster_requests_are_accepted_before_the_bus_runs() {
        let engine = larder_pipeline::testing::TestClient::in_empty_cluster().node.clone();
        let folder = std::env::temp_dir().join(format!("larder-threads-{}", std::process::id()));
        let mut plan = ThreadPlan::default();
        plan.add_cluster(&engine, bus::tests::founder_options(&folder), Arc::default()).unwrap();
        std::fs::remove_dir_all(folder).unwrap();
        assert!(engine.cluster.submit_request(larder_engine::cluster::ClusterRequest::PreviewRecovery).is_some());
    }

    #[test]
    fn an_unused_runtime_may_be_dropped_in_async_code() {
        let caller = PendingRuntime::new("caller").unwrap().take();
        caller.block_on(async { drop(PendingRuntime::new("node").unwrap()) });
    }
}
