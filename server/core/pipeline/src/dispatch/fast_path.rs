//! Fast paths for the most frequent calls.
//!
//! A row may have a [`FastHandler`] in addition to its handler. It handles a common call completely, or does nothing
//! and leaves the call to the handler. It only runs while the gates are open ([`super::gates`]).

use super::requests::{BatchRequests, RequestRun};
use super::timing::{BRIEF_MAX, CommandTimer};
use super::{Call, panic_reply};
use crate::blocking::serve_blocked;
use larder_engine::cluster::SlotAccess;
use larder_engine::command_info::CommandInfo;
use larder_engine::context::{FastCall, FastHandler};
use larder_engine::session::Session;
use larder_engine::{Engine, key_watchers};
use larder_request::reply::Reply;
use larder_request::words::RequestWords;
use larder_store::{AccessContext, Key, PrefetchWindow};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;

/// A run of similar requests with its context.
pub(super) struct FastRun<'a> {
    pub requests: &'a BatchRequests,
    pub run: &'a RequestRun,
    /// The number of the first request that must not take the fast path.
    pub end: usize,
    pub buffer: &'a [u8],
    pub engine: &'a Engine,
    pub context: AccessContext,
    pub slot_access: Option<SlotAccess<'a>>,
    pub has_rules: bool,
    /// The output size at which the batch pauses.
    pub output_max: usize,
}

impl<'a> FastRun<'a> {
    /// Runs requests from number `from` on, while the command's fast path handles them. Returns the number of the first
    /// request that is left.
    pub(super) fn run_fast_path(
        &self,
        from: usize,
        session: &mut Session,
        reply: &mut Reply,
        window: &mut PrefetchWindow<'_>,
        timer: &mut CommandTimer,
    ) -> usize {
        let Some(info) = self.run.info.filter(|_| self.run.error.is_none()) else { return from };
        let Some(run_fast) = info.row.fast_path else { return from };
        let mut at = from;
        let run = || self.run_while_similar(&mut at, (info, run_fast), session, reply, window, timer);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(run)) {
            let error = panic_reply(&info.name, &*panic);
            reply.discard_reply();
            reply.error(&error);
            self.engine.stats.error(error.code());
            at += 1;
        }
        if at > from {
            session.client.set_last_command(Some(info));
            if timer.has_calls() {
                // The next command is another one, or does not take the fast path, so its time is separate.
                self.call(at - 1).account(info, session, timer);
            }
        }
        at
    }

    fn run_while_similar(
        &self,
        at: &mut usize,
        (info, run_fast): (&'static CommandInfo, FastHandler),
        session: &mut Session,
        reply: &mut Reply,
        window: &mut PrefetchWindow<'_>,
        timer: &mut CommandTimer,
    ) {
        let FastRun { requests, run, end, buffer, engine, slot_access, has_rules, output_max, .. } = *self;
        let no_touch = session.client.no_touch.load(Relaxed) | self.context.no_touch;
        let context = AccessContext { no_touch, ..self.context };
        let has_observers = engine.replication.records_writes() || engine.events.are_any();
        let (first, each) = requests.of_one_key(run, *at, end);
        for (number, (spans, place)) in (first..).zip(each) {
            let size = reply.size();
            if size >= output_max {
                return;
            }
            window.advance(number);
            if slot_access.is_some_and(|slot_access| !slot_access.serves(place.slot)) {
                return;
            }
            let words = RequestWords { buffer, spans };
            if session.is_restricted() && !is_permitted(info, words, session) {
                return;
            }
            let (key, hint) = (Key { bytes: words.get(1), place }, window.record_hint(number));
            let db = session.db;
            let call = FastCall { engine, session, context, db, has_observers, has_rules, key, hint, words };
            reply.start_reply();
            if !run_fast(&call, reply) {
                return;
            }
            if key_watchers::has_ready_keys() {
                serve_blocked(engine, session.worker, self.context);
            }
            timer.add(info);
            let reply_len = reply.size() - size;
            let is_brief = words.byte_len() + reply_len <= BRIEF_MAX;
            if !is_brief || timer.is_due(engine) {
                let call = self.call(*at);
                call.account(info, session, timer);
                call.log_if_large(info, session, reply_len);
            }
            // Incremented last, so that after a panic exactly this request gets the error.
            *at += 1;
        }
    }

    fn call(&self, number: usize) -> Call<'a> {
        let FastRun { requests, run, buffer, engine, context, .. } = *self;
        let words = RequestWords { buffer, spans: requests.words_of(run, number) };
        Call { engine, words, places: &requests.places()[run.places_of(number)], context }
    }
}

/// Not inlined, so that the loop stays short for users without restrictions.
#[inline(never)]
fn is_permitted(info: &CommandInfo, words: RequestWords<'_>, session: &Session) -> bool {
    session.user.check(info, words, session.db).is_ok()
}

#[cfg(test)]
mod tests {
    use crate::testing::TestClient;
    use larder_store::StoreOptions;
    use larder_testing::Random;
    use std::sync::atomic::Ordering::Relaxed;

    /// A random command. There are few keys, so that each one gets many kinds of values.
    fn line(random: &mut Random) -> String {
        let (key, other, number) = (random.below(6), random.below(6), random.below(200));
        match random.below(33) {
            0..8 => format!("GET k{key}"),
            8..12 => format!("SET k{key} v{number}"),
            12 => format!("SET k{key} {number}"),
            13 => format!("SET k{key} {}", "x".repeat(number * 20)),
            14 => format!("SET k{key} v PX {}", number + 1),
            15 => format!("SET k{key} v NX"),
            16 => format!("HSET k{key} f v"),
            17 => format!("DEL k{key} k{other}"),
            18 => format!("APPEND k{key} {number}"),
            19 => format!("PEXPIRE k{key} {}", number + 1),
            20 => format!("CACHE.TAG k{key} t"),
            21 => "CACHE.INVALIDATE t".to_owned(),
            22 => format!("GET k{key} k{other}"),
            23 => format!("RENAME k{key} k{other}"),
            24 => format!("MOVE k{key} 1"),
            25 => "SWAPDB 0 1".to_owned(),
            26 if number < 50 => "FLUSHALL".to_owned(),
            27 => format!("PSETEX k{key} {number} v"),
            28 => format!("SETEX k{key} {} {number}", number % 3),
            29 => format!("SET k{key} v ex {}", ["1", "0", "-1", "x", "9223372036854775807"][number % 5]),
            30 => format!("SET k{key} v PXAT {}", 1_700_000_000_000_u64 + number as u64 * 10),
            31 => format!("SET k{key} v XX GET"),
            _ => format!("PTTL k{key}"),
        }
    }

    #[test]
    fn fast_paths_behave_like_handlers() {
        const START: u64 = 1_700_000_000_000;
        for seed in larder_testing::seeds(30) {
            let mut random = Random::new(seed);
            let (mut quick, mut slow) = (TestClient::stopped_at(START), TestClient::stopped_at(START));
            // A wait for a lease would hold up the rest.
            [&mut quick, &mut slow].into_iter().for_each(|client| client.session.leases.may_await = false);
            // A rule with `max-rate` turns off the fast path for all commands. Other rules and key events turn it off
            // for writes.
            slow.check("CACHE.RULE SET other: max-rate 1000/s", "+OK");
            if seed % 3 == 0 {
                [&mut quick, &mut slow].into_iter().for_each(|client| client.check("CACHE.RULE SET k lease on", "+OK"));
            }
            if seed % 2 == 0 {
                quick.check("CONFIG SET notify-keyspace-events KEA", "+OK");
            }
            for round in 0..60 {
                let lines: Vec<String> = (0..1 + random.below(20)).map(|_| line(&mut random)).collect();
                let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
                let shown = |replies: Vec<u8>| replies.escape_ascii().to_string();
                let (seen, expected) = (shown(quick.call_all(&lines)), shown(slow.call_all(&lines)));
                assert_eq!(seen, expected, "seed {seed}, round {round}: {lines:?}");
                [&quick, &slow].into_iter().for_each(|client| client.clock.stop_at(START + round * 20));
            }
            let counts = |client: &TestClient| {
                let totals = client.node.store.totals();
                let counters = totals.counters;
                (counters.hits, counters.misses, counters.changes, counters.expired, totals.keys, totals.expiring)
            };
            assert_eq!(counts(&quick), counts(&slow), "seed {seed}");
            if seed % 3 == 0 {
                let stat = |client: &mut TestClient, name: &str| {
                    let stats = client.run("CACHE.STATS k");
                    stats
                        .split_once(&format!("${}\r\n{name}\r\n", name.len()))
                        .map(|(_, rest)| rest.split('\r').next().map(str::to_owned))
                };
                for name in ["hits", "misses", "leases_granted"] {
                    let (seen, expected) = (stat(&mut quick, name), stat(&mut slow, name));
                    assert!(seen.is_some() && seen == expected, "seed {seed}: {name} are {seen:?}, not {expected:?}");
                }
            }
            quick.node.store.each_stripe(|stripe| stripe.check());
        }
    }

    #[test]
    fn fast_paths_record_like_handlers() {
        const START: u64 = 1_700_000_000_000;
        for seed in larder_testing::seeds(10) {
            let mut random = Random::new(seed);
            let (mut quick, quick_replica) = TestClient::primary_with_replica(StoreOptions::default());
            let (mut slow, slow_replica) = TestClient::primary_with_replica(StoreOptions::default());
            // Key events turn off the fast path for writes.
            slow.check("CONFIG SET notify-keyspace-events KEA", "+OK");
            for round in 0..300 {
                let line = match random.below(6) {
                    0 => format!("SET k{} v PX 30", random.below(4)),
                    2 => format!("PSETEX k{} 20 w", random.below(4)),
                    1 => format!("SELECT {}", random.below(2)),
                    _ => format!("SET k{} v{}", random.below(4), random.below(20)),
                };
                let run = |client: &mut TestClient, replica: u64| {
                    client.clock.stop_at(START + round * 5);
                    let reply = client.run(&line);
                    let own_offset = client.session.client.last_write_offset.load(Relaxed);
                    let store = &client.node.store;
                    (reply, client.stream(replica), own_offset, store.replication_offset(store.stripes()))
                };
                assert_eq!(run(&mut quick, quick_replica), run(&mut slow, slow_replica), "seed {seed}: {line}");
            }
        }
    }

    #[test]
    fn fast_paths_serve_blocked_commands() {
        let mut client = TestClient::new();
        let mut reader = client.connect();
        client.check("XGROUP CREATE s g $ MKSTREAM", "+OK");
        reader.check("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "");
        client.check("SET s v", "+OK");
        reader.check("GET s", "-WRONGTYPE Operation against a key holding the wrong kind of value");
    }
}
