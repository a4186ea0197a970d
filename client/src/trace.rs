//! The only module that uses `tracing`, if the feature is enabled: spans for commands and loads, and events for
//! connections. All have the level `DEBUG` and the target `larder_client`.

#[cfg(feature = "tracing")]
mod backend {
    use tracing::{Instrument, Level, debug, debug_span, enabled};

    const TARGET: &str = "larder_client";

    #[inline]
    pub(crate) fn is_on() -> bool {
        enabled!(target: TARGET, Level::DEBUG)
    }

    pub(crate) fn command<F: Future>(name: &str, work: F) -> impl Future<Output = F::Output> {
        work.instrument(debug_span!(target: TARGET, "command", name))
    }

    #[cfg(feature = "cache")]
    pub(crate) fn load<F: Future>(keys: usize, work: F) -> impl Future<Output = F::Output> {
        work.instrument(debug_span!(target: TARGET, "load", keys))
    }

    pub(crate) fn connection(number: u64, event: &str) {
        debug!(target: TARGET, connection = number, "{event}");
    }

    pub(crate) fn nodes(count: usize) {
        debug!(target: TARGET, nodes = count, "refreshed the cluster map");
    }
}

#[cfg(not(feature = "tracing"))]
mod backend {
    #[inline]
    pub(crate) fn is_on() -> bool {
        false
    }

    pub(crate) fn command<F: Future>(_: &str, work: F) -> F {
        work
    }

    #[cfg(feature = "cache")]
    pub(crate) fn load<F: Future>(_: usize, work: F) -> F {
        work
    }

    pub(crate) fn connection(_: u64, _: &str) {}

    pub(crate) fn nodes(_: usize) {}
}

pub(crate) use backend::*;
