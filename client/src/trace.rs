//! The only module that uses `tracing`, if the feature is enabled: spans for commands, cache calls and loads, and events
//! for connections and for errors that a cache hides. All have the level `DEBUG` and the target `larder_client`.

#[cfg(feature = "tracing")]
#[cfg_attr(not(feature = "cache"), allow(dead_code, reason = "some spans are for caches"))]
mod backend {
    use crate::{CacheOutcome, Error};
    use tracing::{Instrument, Level, Span, debug, debug_span, enabled, field};

    const TARGET: &str = "larder_client";

    #[inline]
    pub(crate) fn is_on() -> bool {
        enabled!(target: TARGET, Level::DEBUG)
    }

    pub(crate) fn command<F: Future>(name: &str, work: F) -> impl Future<Output = F::Output> {
        work.instrument(debug_span!(target: TARGET, "command", name))
    }

    pub(crate) fn load<F: Future>(keys: usize, work: F) -> impl Future<Output = F::Output> {
        work.instrument(debug_span!(target: TARGET, "load", keys))
    }

    pub(crate) fn cache_call<F: Future>(name: &str, prefix: &[u8], work: F) -> impl Future<Output = F::Output> {
        work.instrument(
            debug_span!(target: TARGET, "cache", name, prefix = %prefix.escape_ascii(), outcome = field::Empty),
        )
    }

    /// Completes the span of a cache call, from within.
    pub(crate) fn record_outcome(outcome: CacheOutcome) {
        if is_on() {
            Span::current().record("outcome", field::debug(outcome));
        }
    }

    pub(crate) fn cache_error(command: &str, error: &Error) {
        debug!(target: TARGET, command, %error, "the cache does without the server");
    }

    /// Lets work that moves to another task keep its parent.
    pub(crate) fn in_current_span<F: Future>(work: F) -> impl Future<Output = F::Output> {
        work.in_current_span()
    }

    pub(crate) fn connection(number: u64, event: &str) {
        debug!(target: TARGET, connection = number, "{event}");
    }

    pub(crate) fn nodes(count: usize) {
        debug!(target: TARGET, nodes = count, "refreshed the cluster map");
    }
}

#[cfg(not(feature = "tracing"))]
#[cfg_attr(not(feature = "cache"), allow(dead_code, reason = "some spans are for caches"))]
mod backend {
    use crate::{CacheOutcome, Error};
    #[inline]
    pub(crate) fn is_on() -> bool {
        false
    }

    pub(crate) fn command<F: Future>(_: &str, work: F) -> F {
        work
    }

    pub(crate) fn load<F: Future>(_: usize, work: F) -> F {
        work
    }

    pub(crate) fn cache_call<F: Future>(_: &str, _: &[u8], work: F) -> F {
        work
    }

    pub(crate) fn record_outcome(_: CacheOutcome) {}

    pub(crate) fn cache_error(_: &str, _: &Error) {}

    pub(crate) fn in_current_span<F: Future>(work: F) -> F {
        work
    }

    pub(crate) fn connection(_: u64, _: &str) {}

    pub(crate) fn nodes(_: usize) {}
}

pub(crate) use backend::*;

#[cfg(all(test, feature = "tracing", feature = "cache"))]
mod tests {
    use tracing::{Instrument, Span, info_span};
    use tracing_subscriber::registry::{LookupSpan, Registry};

    #[tokio::test]
    async fn a_loader_runs_within_the_span_of_its_caller() {
        let _subscriber = tracing::subscriber::set_default(Registry::default());
        let cache = crate::Cache::<String>::in_memory().build().await.unwrap();
        let spans = async || {
            let names = Span::current().with_subscriber(|(id, dispatch)| {
                let span = dispatch.downcast_ref::<Registry>().unwrap().span(id).unwrap();
                span.scope().from_root().map(|span| span.name()).collect::<Vec<_>>().join(" ")
            });
            std::io::Result::Ok(names)
        };
        let names = cache.get_or_load(1, spans).instrument(info_span!("request")).await;
        assert_eq!(names.unwrap().as_deref(), Some("request cache load"));
    }
}
