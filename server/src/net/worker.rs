//! A worker: one thread with one runtime and its connections.

pub mod load_board;
mod served;

use super::connection::{Connection, WorkerScratch};
use super::io_batch::IoBatch;
use super::peer_connections::PeerConnections;
use super::round::ReadBuffers;
use super::transport::DetachedTransport;
use larder_base::allocator::MemoryReclaimer;
use larder_base::while_blocked;
use larder_commands::scripting::runner;
use larder_engine::Engine;
use larder_engine::cache::reset_sampling;
use larder_engine::usage_survey::SurveyPart;
use larder_operations::room::{self, Room};
use larder_operations::{aof, tick, tracking_broadcast};
use larder_pipeline::{delayed_flush, maintenance};
use larder_store::{Defragmenter, StripeSet, event_sampler, wheel};
use load_board::{Balancer, LoadBoard};
use served::{ConnectionRound, ServedConnection, rounds, serve};
use std::cell::RefCell;
use std::collections::HashMap;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, WeakUnboundedSender};
use tokio::task::{JoinSet, LocalSet};

/// The interval of a worker's background tasks, such as the expiry of keys.
const TICK: Duration = Duration::from_millis(50);

/// The interval at which closed connections of relays are opened again.
const RELAY_CHECK_EVERY: Duration = Duration::from_millis(100);

/// Keys that are expired while a stripe is locked.
const EXPIRE_KEYS: usize = 64;

/// Time that background tasks may take before connections get a turn.
///
/// One step takes about 40 microseconds, so no request waits more than about 150. An otherwise idle worker
/// spends 3 % of its time on checking for requests.
const DUTY_SLICE: Duration = Duration::from_micros(100);

/// Time that a worker spends on a survey in a tick, so that expiry continues meanwhile.
const SURVEY_TIME: Duration = Duration::from_millis(10);

/// Time that a worker spends on defragmentation in a tick, so that expiry continues meanwhile.
const DEFRAGMENT_TIME: Duration = Duration::from_millis(40);

/// Keys that are evicted before connections get a turn, and how often that happens in a tick. It applies while
/// the store is above its limit, for example after the limit was lowered.
const EVICT_KEYS: usize = 64;
const EVICT_SLICES: usize = 512;

/// A connection with its socket, on the way to another thread.
pub struct ConnectionHandoff {
    pub stream: DetachedTransport,
    pub connection: Connection,
}

/// A worker's channels to other threads.
pub struct WorkerChannels {
    pub board: Arc<LoadBoard>,
    /// Pass connections to the other workers. The references are weak, so that they do not keep a worker
    /// running.
    pub workers: Arc<[WeakUnboundedSender<ConnectionHandoff>]>,
    /// Passes connections that request the replication stream.
    pub feed: UnboundedSender<ConnectionHandoff>,
    /// Signals repeatedly that a script blocks the worker, whose runtime then accepts no connections.
    pub blocked: Arc<Notify>,
}

/// State that the connections of a worker share.
struct Worker {
    engine: Arc<Engine>,
    number: usize,
    scratch: RefCell<WorkerScratch>,
    /// Must not change while requests run, because these refer to it.
    read_buffers: RefCell<ReadBuffers>,
    io_batch: RefCell<IoBatch>,
    round: RefCell<ConnectionRound>,
    /// Connections that were assigned to this worker.
    handoffs: RefCell<UnboundedReceiver<ConnectionHandoff>>,
    /// The tasks of the connections, and the connections by client id.
    tasks: RefCell<JoinSet<()>>,
    connections: RefCell<HashMap<u64, Weak<RefCell<ServedConnection>>>>,
    /// Connections to other nodes.
    peer_connections: RefCell<PeerConnections>,
    /// Notified when replies start or stop to wait for the append-only file.
    disk_waits: Notify,
    channels: WorkerChannels,
}

impl Worker {
    /// Starts to serve a connection.
    fn serve(self: &Rc<Worker>, handoff: ConnectionHandoff) {
        self.free_ended_tasks();
        self.tasks.borrow_mut().spawn_local(serve(handoff, self.clone()));
    }

    /// Frees the tasks of connections that have ended. Being woken for each would cost a system call.
    fn free_ended_tasks(&self) {
        let mut tasks = self.tasks.borrow_mut();
        while tasks.try_join_next().is_some() {}
    }
}

/// Runs a worker until its channel is closed and its connections have ended.
pub fn run(
    runtime: Runtime,
    number: usize,
    engine: Arc<Engine>,
    handoffs: UnboundedReceiver<ConnectionHandoff>,
    channels: WorkerChannels,
) {
    tracking_broadcast::collect_on_this_thread();
    let io_batch = IoBatch::new(engine.settings.io_uring());
    engine.note_io_uring(io_batch.unavailable().map(ToString::to_string));
    let worker = Rc::new(Worker {
        engine,
        number,
        scratch: RefCell::default(),
        read_buffers: RefCell::default(),
        io_batch: RefCell::new(io_batch),
        round: RefCell::default(),
        handoffs: RefCell::new(handoffs),
        tasks: RefCell::default(),
        connections: RefCell::default(),
        peer_connections: RefCell::default(),
        disk_waits: Notify::new(),
        channels,
    });
    worker.channels.board.register_worker(number);
    let tasks = LocalSet::new();
    tasks.spawn_local(rounds(worker.clone()));
    tasks.spawn_local(request_aof_writes(worker.clone()));
    tasks.spawn_local(keep_relays_open(worker.clone()));
    tasks.spawn_local(supervise_background_tasks(worker.clone()));
    served::register_blocked_handler(&worker);
    runtime.block_on(tasks.run_until(async move {
        poll_fn(|cx| {
            loop {
                let next = worker.handoffs.borrow_mut().poll_recv(cx);
                match next {
                    Poll::Ready(Some(handoff)) => worker.serve(handoff),
                    Poll::Ready(None) => return Poll::Ready(()),
                    Poll::Pending => return Poll::Pending,
                }
            }
        })
        .await;
        while poll_fn(|cx| worker.tasks.borrow_mut().poll_join_next(cx)).await.is_some() {}
    }));
    while_blocked::set_handler(None);
}

/// Requests the next write to the append-only file once all requests that are ready have run, so that they share it.
async fn request_aof_writes(worker: Rc<Worker>) {
    loop {
        worker.disk_waits.notified().await;
        // One round sends the replies that the last write has released, and the next runs the requests that follow them.
        yield_to_connections().await;
        yield_to_connections().await;
        aof::request_write(&worker.engine);
    }
}

/// Opens the connections over which other nodes relay messages for the worker's clients, and opens them again after a failure.
async fn keep_relays_open(worker: Rc<Worker>) {
    let relays = &worker.engine.relays;
    loop {
        let change = poll_fn(|cx| relays.poll_change(worker.number, cx));
        match relays.kept_connections(worker.number, &worker.engine.cluster.view()) {
            Some(kept) => {
                worker.peer_connections.borrow_mut().keep_open(kept, worker.number, &worker.engine);
                let _ = tokio::time::timeout(RELAY_CHECK_EVERY, change).await;
            }
            None => change.await,
        }
    }
}

/// Runs the background tasks, and restarts them after a panic, because keys must always expire.
async fn supervise_background_tasks(worker: Rc<Worker>) {
    while let Err(panic) = tokio::task::spawn_local(background_tasks(worker.clone())).await {
        tracing::error!(worker = worker.number, %panic, "the background tasks of a worker panicked; please report this with the lines above");
        tokio::time::sleep(TICK).await;
    }
}

/// How long background tasks have run since connections had a turn.
struct DutySlice {
    began: Instant,
}

impl DutySlice {
    fn begin() -> DutySlice {
        DutySlice { began: Instant::now() }
    }

    /// Gives connections a turn if they have waited for [`DUTY_SLICE`]. Called between two steps of work.
    async fn step(&mut self) {
        if self.began.elapsed() > DUTY_SLICE {
            yield_to_connections().await;
            self.began = Instant::now();
        }
    }
}

/// Lets all readable connections read and run their requests.
///
/// The first yield lets them join a round. The second lets the round run. Without it, the round would wait for
/// the next slice.
async fn yield_to_connections() {
    tokio::task::yield_now().await;
    tokio::task::yield_now().await;
}

/// The background tasks of a worker. They remove expired and invalidated keys from its share of the stripes.
async fn background_tasks(worker: Rc<Worker>) {
    let engine = &worker.engine;
    let board = &worker.channels.board;
    let mut balancer = Balancer::new(&worker);
    let mut freed = MemoryReclaimer::default();
    let mut defragmenter = Defragmenter::of_worker(engine.workers);
    let mut survey = SurveyPart::default();
    let mut seconds = SecondCounter::new(Instant::now());
    let mut compacted = StripeSet::NONE;
    loop {
        // Waiting for the lock of a long command would stall this worker's connections.
        for stripe in own_stripes(&worker) {
            while !engine.barrier.is_busy() && engine.store.stays_locked(stripe) {
                yield_to_connections().await;
            }
        }
        let tick_began = Instant::now();
        let second = seconds.take_due(tick_began);
        reset_sampling();
        event_sampler::refill();
        let due = stripes_with_work(&worker, std::mem::take(&mut compacted));
        let mut has_work = due != StripeSet::NONE;
        let mut slice = DutySlice::begin();
        // Once a second all stripes are visited, for the work that has no cheap test, such as sharing pages.
        for stripe in own_stripes(&worker).filter(|stripe| second.is_some() || due.contains(*stripe)) {
            if engine.barrier.is_busy() {
                // A long-running script may hold the lock of the stripe.
                break;
            }
            let is_due = || engine.expires_actively.load(Relaxed);
            let expire = |moment| is_due() && engine.store.expire(stripe, moment, EXPIRE_KEYS);
            while maintenance::run(engine, worker.number, |moment| expire(moment) | engine.store.sweep(stripe, moment))
            {
                slice.step().await;
            }
            slice.step().await;
            if engine.store.compact(stripe) {
                compacted.add(stripe);
            }
            slice.step().await;
        }
        let mut survey_time = Duration::ZERO;
        while survey.is_due(&engine.usage_survey) && survey_time < SURVEY_TIME && !engine.barrier.is_busy() {
            survey_time += maintenance::run(engine, worker.number, |moment| {
                survey.step(&engine.usage_survey, &engine.store, (worker.number, engine.workers), moment)
            });
            slice.step().await;
        }
        if worker.number == 0 {
            tick::run(engine, engine.clock.now_ms(), second);
            has_work |= !engine.soft_expiries.is_empty();
            has_work |= delayed_flush::run_if_due(engine, worker.number);
            if let Some(balancer) = balancer.as_mut().filter(|_| !board.is_idle()) {
                balancer.tick(&worker);
            }
            board.start_window();
        }
        let began = Instant::now();
        while began.elapsed() < DEFRAGMENT_TIME
            && !engine.barrier.is_busy()
            && defragmenter.run_for(&engine.store, DUTY_SLICE)
        {
            has_work = true;
            yield_to_connections().await;
        }
        make_room(&worker).await;
        worker.free_ended_tasks();
        if second.is_some() {
            runner::free_dropped_scripts(engine, worker.number);
        }
        freed.purge_if_due(engine.store.used_bytes());
        has_work |= survey.is_due(&engine.usage_survey) || engine.store.is_over() || engine.barrier.is_busy();
        wait_for_tick(&worker, tick_began, has_work).await;
    }
}

/// Makes room while the store exceeds its limit, for a tick at most.
async fn make_room(worker: &Worker) {
    let engine = &worker.engine;
    let began = Instant::now();
    for _ in 0..EVICT_SLICES {
        if engine.barrier.is_busy()
            || began.elapsed() >= TICK
            || !maintenance::run(engine, worker.number, |moment| {
                engine.store.is_over() && room::make(engine, moment, EVICT_KEYS) != Room::Lacking
            })
        {
            break;
        }
        yield_to_connections().await;
    }
}

/// The stripes that a worker maintains.
fn own_stripes(worker: &Worker) -> impl Iterator<Item = usize> + use<> {
    worker.engine.store.stripes().skip(worker.number).step_by(worker.engine.workers)
}

/// Adds the worker's stripes that have background work to a set.
fn stripes_with_work(worker: &Worker, mut stripes: StripeSet) -> StripeSet {
    let engine = &worker.engine;
    // A long-running script may hold the locks of stripes.
    if !engine.barrier.is_busy() {
        let expires = engine.expires_actively.load(Relaxed);
        maintenance::run(engine, worker.number, |moment| {
            for stripe in own_stripes(worker).take_while(|_| !engine.barrier.is_busy()) {
                if engine.store.has_background_work(stripe, moment, expires) {
                    stripes.add(stripe);
                }
            }
        });
    }
    stripes
}

/// Waits for the tick after the one that began at `previous`.
///
/// While the node has no requests and the worker no work, nothing is due before the next tick of the timing wheels. So
/// the worker sleeps until then, or until a request arrives.
async fn wait_for_tick(worker: &Worker, previous: Instant, has_work: bool) {
    let board = &worker.channels.board;
    let request = board.next_request();
    if !has_work && board.is_idle() {
        let wheel_tick = Duration::from_millis(wheel::TICK_MS - worker.engine.clock.now_ms() % wheel::TICK_MS);
        if tokio::time::timeout(wheel_tick, request).await.is_err() {
            return;
        }
    }
    tokio::time::sleep_until((previous + TICK).into()).await;
}

/// Picks one tick in each second.
struct SecondCounter {
    count: u64,
    next_at: Instant,
}

impl SecondCounter {
    fn new(now: Instant) -> SecondCounter {
        SecondCounter { count: 0, next_at: now }
    }

    /// The number of the second that begins with this tick, if one does. Seconds without a tick are not counted.
    fn take_due(&mut self, now: Instant) -> Option<u64> {
        const SECOND: Duration = Duration::from_secs(1);
        let late = now.checked_duration_since(self.next_at)?;
        self.next_at = if late < SECOND { self.next_at + SECOND } else { now + SECOND };
        self.count += 1;
        Some(self.count - 1)
    }
}
