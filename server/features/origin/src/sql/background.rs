//! What SQL origins do without a client's request: follow changes, and preload keys.

mod listener;
mod preload;

use super::capture;
use crate::host::Host;
use crate::origin::Origin;
use crate::source::Source;
pub(crate) use listener::{ListenAddress, check_listener};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// What the tasks of one origin share.
struct TaskContext {
    host: Rc<dyn Host>,
    origin: Arc<Origin>,
    sources: RefCell<Vec<Arc<Source>>>,
    has_new_sources: Notify,
    /// How often in a row the listener or the reader has failed for a reason that only another configuration ends.
    listener_refusals: Cell<u32>,
}

/// The tasks of one origin. Dropping it stops them.
pub(crate) struct BackgroundTasks {
    context: Rc<TaskContext>,
    _tasks: JoinSet<()>,
}

impl BackgroundTasks {
    /// Replaces the sources, while the listener stays connected. Warm queries that are new run.
    pub(crate) fn set_sources(&self, sources: Vec<Arc<Source>>) {
        *self.context.sources.borrow_mut() = sources;
        self.context.has_new_sources.notify_one();
    }
}

/// Starts the tasks of an origin on the current `LocalSet`.
pub(crate) fn start_background_tasks(
    origin: &Arc<Origin>,
    sources: Vec<Arc<Source>>,
    host: &Rc<dyn Host>,
) -> BackgroundTasks {
    let context = Rc::new(TaskContext {
        host: host.clone(),
        origin: origin.clone(),
        sources: RefCell::new(sources),
        has_new_sources: Notify::new(),
        listener_refusals: Cell::new(0),
    });
    let mut tasks = JoinSet::new();
    tasks.spawn_local(preload::run_warm_queries(context.clone()));
    if let Some(channel) = origin.channel.clone() {
        tasks.spawn_local(listener::run(context.clone(), channel));
    }
    tasks.spawn_local(read_log(context.clone()));
    tasks.spawn_local(receive_feed(context.clone()));
    if origin.is_followed() {
        tasks.spawn_local(preload::load_listed_keys(context.clone()));
    }
    BackgroundTasks { context, _tasks: tasks }
}

async fn read_log(context: Rc<TaskContext>) {
    if let Some(feed) = context.origin.capture() {
        capture::read_log(&context.origin, feed).await;
    }
}

async fn receive_feed(context: Rc<TaskContext>) {
    if let Some(feed) = context.origin.capture() {
        capture::receive_feed(&context.origin, feed, &*context.host, &context.listener_refusals).await;
    }
}
