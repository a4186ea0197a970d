//! `CACHE.SYNC`: waits until the cache reflects all commits that an origin's database has completed.
//!
//! The command only joins the next cycle of its origin (`waiters.rs`). It reads and changes no key, so like `WAIT` it
//! needs no permission for a database.

use crate::HasOrigins;
use crate::feed::role::find_origin;
use crate::feed::waiters::FeedWait;
use larder_commands::cache::CACHE;
use larder_commands::prelude::*;
use larder_engine::blocking::parse_timeout_millis;
use larder_engine::clients::UnblockReason;
use larder_engine::session::Pending;
use larder_origin::Origin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const TIMEOUT_MS_DEFAULT: u64 = 10_000;

/// The most bytes of an unknown name that an error repeats.
const SHOWN_BYTES_MAX: usize = 128;

pub const SYNC: Command = Command {
    name: "CACHE.SYNC",
    reach: Some(Reach::AllShards),
    run: sync,
    summary: "Waits until all shards have applied the changes that an origin's database has committed so far.",
    complexity: "O(N) for N shards",
    args: &[text("origin"), int("milliseconds").after("TIMEOUT").optional()],
    flags: Flags::BLOCKING.union(Flags::NO_MULTI).union(Flags::NOSCRIPT).union(Flags::STALE),
    ..CACHE
};

fn sync(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let name = args.word()?;
    let mut timeout_ms = Some(TIMEOUT_MS_DEFAULT);
    if args.take("TIMEOUT") {
        timeout_ms = parse_timeout_millis(args.word()?, cx.now_ms())?;
    }
    args.expect_end()?;
    let engine = cx.engine;
    let origin = capturing_origin(engine, name)?;
    if !engine.cluster.is_on() && engine.store.is_replica() {
        return Err(ErrorReply::text(
            "ERR a replica outside a cluster does not follow the database: send CACHE.SYNC to its primary, and then WAIT \
             for the replicas",
        ));
    }
    let now_ms = engine.clock.steady_ms();
    let Some(wait) = FeedWait::of(cx.session) else {
        let until_ms = timeout_ms.map_or(u64::MAX, |timeout_ms| now_ms.saturating_add(timeout_ms));
        let wait = FeedWait::new(&cx.session.client, until_ms);
        cx.session.client.block(timeout_ms.is_some());
        engine.feed_waiters().add_sync(&origin.name, &wait);
        cx.session.pending = Pending::Feature(wait);
        return Ok(Done::Wait(Wait::Until(until_ms)));
    };
    if wait.is_signalled() {
        engine.hot_reads.forget_all();
        // The invalidations count as writes of the connection, for `WAIT` and its durability.
        if let Some(end) = engine.replication.stream_end_mark().filter(|_| !engine.cluster.is_on()) {
            cx.session.client.last_write_offset.store(end.offset, Relaxed);
        }
        cx.reply.ok();
        return REPLIED;
    }
    let client = &cx.session.client;
    let unblocked = if client.is_unblocked() { client.take_unblocked() } else { None };
    if now_ms < wait.until_ms && unblocked.is_none() {
        return Ok(Done::Wait(Wait::Until(wait.until_ms)));
    }
    Err(unblocked.and_then(UnblockReason::error).unwrap_or_else(|| timeout_error(cx, &origin)))
}

fn capturing_origin(engine: &Engine, name: &[u8]) -> Result<Arc<Origin>, ErrorReply> {
    let shown = || String::from_utf8_lossy(&name[..name.len().min(SHOWN_BYTES_MAX)]);
    match find_origin(engine, name) {
        Some(origin) if origin.capture().is_some() => Ok(origin),
        Some(_) => Err(ErrorReply::owned(format!(
            "ERR the origin '{}' does not follow its database: set capture = true in the origins file",
            shown()
        ))),
        None => Err(ErrorReply::owned(format!("ERR there is no origin '{}': INFO origins lists them", shown()))),
    }
}

/// The cause may name roles and tables of the database, and the statements that repair it.
fn timeout_error(cx: &Ctx<'_>, origin: &Origin) -> ErrorReply {
    let cause = match cx.engine.feed_waiters().delay(&origin.name) {
        Some(_) if cx.session.is_restricted() => "a user without restrictions sees the cause".to_owned(),
        Some(cause) => cause,
        None => "the time was too short".to_owned(),
    };
    ErrorReply::owned(format!("TIMEOUT the cache may lack changes of the origin '{}': {cause}", origin.name))
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    #[test]
    fn invalid_calls_get_errors() {
        larder_commands::table::extend(&[crate::COMMANDS]);
        let mut client = TestClient::new();
        client.check("CACHE.SYNC shop", "-ERR there is no origin 'shop': INFO origins lists them");
        client.check("CACHE.SYNC shop TIMEOUT -1", "-ERR timeout is negative");
        client.check("CACHE.SYNC shop TIMEOUT soon", "-ERR timeout is not an integer or out of range");
        client.check("CACHE.SYNC shop 100", "-ERR syntax error");
        client.check("MULTI", "+OK");
        client.check("CACHE.SYNC shop", "-ERR Command not allowed inside a transaction");
    }
}
