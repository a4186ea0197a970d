//! Spans and measurements of the calls of a cache.

use super::CacheInner;
use crate::error::Error;
use crate::meter::{CacheCall, CacheOutcome, Measured};
use crate::trace;
use std::any::Any;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

impl<V> CacheInner<V> {
    /// Runs a call of the cache, and reports it to the meter and as a span.
    pub(super) async fn observe<T, E: 'static>(
        &self,
        name: &'static str,
        call: impl Future<Output = Result<(T, CacheOutcome), E>>,
    ) -> Result<T, E> {
        if self.meter.is_none() && !trace::is_on() {
            return Ok(call.await?.0);
        }
        let started = Instant::now();
        let measured = async {
            let result = call.await;
            let outcome = result.as_ref().map_or(CacheOutcome::Failed, |(_, outcome)| *outcome);
            trace::record_outcome(outcome);
            let error = result.as_ref().err().and_then(|error| (error as &dyn Any).downcast_ref());
            let cache = Some(CacheCall { prefix: &self.prefix, outcome });
            self.meter
                .iter()
                .for_each(|meter| meter.measured(&Measured { name, took: started.elapsed(), error, cache }));
            Ok(result?.0)
        };
        Box::pin(trace::cache_call(name, &self.prefix, measured)).await
    }

    pub(super) async fn observe_update<T>(
        &self,
        name: &'static str,
        update: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let update = Box::pin(update);
        self.observe(name, async { Ok((update.await?, CacheOutcome::Updated)) }).await
    }

    /// Reports a failed command that the cache does without, so that no caller may see its error.
    pub(super) fn report(&self, name: &'static str, sent_at: Instant, error: &Error) {
        self.counters.server_errors.fetch_add(1, Relaxed);
        trace::cache_error(name, error);
        let measured = Measured { name, took: sent_at.elapsed(), error: Some(error), cache: None };
        self.meter.iter().for_each(|meter| meter.measured(&measured));
    }
}
