//! What a node may do for the origins with `capture`, given its role. `feed.rs` has the model.

use larder_engine::Engine;
use larder_origin::{Capture, Origin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;

/// The origin with a name, whether it has `capture` or not.
pub fn find_origin(engine: &Engine, name: &[u8]) -> Option<Arc<Origin>> {
    engine.features.get::<crate::ReadThrough>()?.origins.all().into_iter().find(|origin| origin.name.as_bytes() == name)
}

/// Whether the node has loaded its files.
pub fn has_started(engine: &Engine) -> bool {
    engine.features.get::<crate::ReadThrough>().is_some_and(|feature| feature.has_started.load(Acquire))
}

/// Whether the node may read the logs of databases: as a member of a cluster that holds data and is not about to stop,
/// or else as a primary.
pub fn may_read(engine: &Engine) -> bool {
    if !has_started(engine) || engine.is_stopping() || engine.cluster.is_leaving() {
        return false;
    }
    if !engine.cluster.is_on() {
        return !engine.store.is_replica();
    }
    let view = engine.cluster.view();
    // A node that has restarted cannot be called until the topology has its new incarnation.
    !view.is_outdated && view.topology.node(view.me).is_some_and(|node| !node.facts.is_witness)
}

/// Why the node may be missing changes of an origin, if it may.
pub fn doubt_about(origin: &Origin, capture: &Capture) -> Option<String> {
    let problem = || capture.status().problem.unwrap_or_else(|| "the database's log is not followed yet".to_owned());
    origin.is_in_doubt().then(problem)
}
