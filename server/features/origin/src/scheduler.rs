//! Shares the connections and the queue of an origin among its sources, so that one which hangs leaves room for the rest.
//!
//! A source that is not alone gets three quarters of the connections at most. The last free ones are kept for sources that
//! have none. Keys that have failed lately get half of what their source may use.
//!
//! In overload, the oldest request of a lane has too little time left, and sending it would only waste the origin's work. So a
//! connection goes to the oldest one that can still reach its readers, as the lane's [`Pace`] tells. Those that cannot finish are
//! refused early, and a lasting [`Overload`] shortens the queue.

mod capacity;
mod overload;
mod pace;

use crate::source::SourceId;
use capacity::Capacity;
use larder_base::hash::ProcessHasher;
pub(crate) use overload::Departure;
use overload::Overload;
use pace::Pace;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The requests that wait in one line.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Lane {
    pub(crate) source: SourceId,
    /// The prefix of the cache rule. Sources may share a rule, and one source may have several.
    pub(crate) rule: Arc<[u8]>,
    /// Whether the keys have failed lately.
    pub(crate) is_repeat: bool,
    /// How long before a request's deadline its readers stop waiting.
    pub(crate) unawaited: Duration,
}

/// Identifies a request. Tickets are in the order of their deadlines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Ticket {
    deadline: Instant,
    number: u64,
}

impl Ticket {
    /// Precedes the tickets of all requests that last until this time.
    fn first_until(deadline: Instant) -> Ticket {
        Ticket { deadline, number: 0 }
    }
}

struct LaneState<W> {
    active: HashSet<Ticket, ProcessHasher>,
    /// The rule's `origin-concurrency`, as of the newest request.
    concurrency: Option<usize>,
    waiting: BTreeMap<Ticket, W>,
    /// It ends with the lane's last request, so it is never out of date.
    pace: Pace,
    overload: Overload,
    /// When the lane last got a connection, as a ticket's number. It then yields to the requests that were waiting in other lanes.
    last_grant: u64,
}

impl<W> LaneState<W> {
    fn new(concurrency: Option<usize>) -> LaneState<W> {
        LaneState {
            active: HashSet::default(),
            concurrency,
            waiting: BTreeMap::new(),
            pace: Pace::default(),
            overload: Overload::default(),
            last_grant: 0,
        }
    }

    /// Drops the wakers of the requests that not even the quickest answer would reach in time.
    fn refuse_late(&mut self, now: Instant) {
        let first = Ticket::first_until(now + self.pace.quick());
        while let Some(late) = self.waiting.first_entry().filter(|oldest| *oldest.key() < first) {
            late.remove();
            self.overload.note_refusal(self.pace.slow(), now);
        }
    }
}

/// Decides which request gets the next connection. `W` is what wakes a request.
pub(crate) struct Scheduler<W> {
    capacity: Capacity,
    active: usize,
    /// These three have no entries for what is idle.
    lanes: HashMap<Lane, LaneState<W>, ProcessHasher>,
    active_by_source: HashMap<SourceId, usize, ProcessHasher>,
    active_by_rule: HashMap<Arc<[u8]>, usize, ProcessHasher>,
    last_ticket: u64,
}

impl<W> Scheduler<W> {
    pub(crate) fn new(connections: usize) -> Scheduler<W> {
        Scheduler {
            capacity: Capacity { connections, interval: Duration::ZERO },
            active: 0,
            lanes: HashMap::default(),
            active_by_source: HashMap::default(),
            active_by_rule: HashMap::default(),
            last_ticket: 0,
        }
    }

    /// Lets the length of the queues follow a rate limit. The caller enforces it.
    pub(crate) fn with_rate(mut self, requests_per_second: Option<u64>) -> Scheduler<W> {
        self.capacity.interval =
            requests_per_second.map_or(Duration::ZERO, |rate| Duration::from_secs(1) / rate as u32);
        self
    }

    /// Adds a request to a lane. Returns the ticket with which it has to [`Scheduler::leave`]. If the request cannot end by its
    /// deadline, the waker is dropped, now or later. Requests that were started together have the same `batch`.
    pub(crate) fn enter(
        &mut self,
        lane: &Lane,
        concurrency: Option<usize>,
        deadline: Instant,
        batch: Instant,
        waker: W,
        now: Instant,
    ) -> Ticket {
        let state = self.lanes.entry(lane.clone()).or_insert_with(|| LaneState::new(concurrency));
        self.last_ticket += 1;
        let ticket = Ticket { deadline, number: self.last_ticket };
        state.concurrency = concurrency;
        state.refuse_late(now);
        let capacity = self.capacity.within(concurrency);
        let is_in_time = capacity.is_in_time(state.waiting.len(), state.pace.quick(), deadline - now);
        let slow = state.pace.slow();
        state.overload.note_arrival(self.active >= self.capacity.connections || !state.waiting.is_empty(), slow, now);
        let awaited = Ticket::first_until(now + slow + lane.unawaited)..;
        let has_more_than =
            |rounds: usize| state.waiting.range(awaited.clone()).nth(capacity.short_queue(rounds)).is_some();
        if state.overload.admits(batch, slow, now, has_more_than) && is_in_time {
            state.waiting.insert(ticket, waker);
        } else {
            state.overload.note_refusal(slow, now);
        }
        ticket
    }

    /// Notes for how long a request has had its connection, and whether it has ended without an answer.
    pub(crate) fn record(&mut self, lane: &Lane, time: Duration, was_cut: bool, now: Instant) {
        let Some(state) = self.lanes.get_mut(lane) else { return };
        state.pace.record(time, was_cut, now);
        let capacity = self.capacity.within(state.concurrency);
        if !state.pace.settle(capacity.connections) {
            return;
        }
        // The first requests of a lane have entered it without a known pace.
        let mut ahead = 0;
        state.waiting.retain(|ticket, _| {
            let stays = capacity.is_in_time(ahead, state.pace.quick(), ticket.deadline - now);
            ahead += usize::from(stays);
            stays
        });
    }

    pub(crate) fn note_departure(&mut self, lane: &Lane, departure: Departure, now: Instant) {
        if let Some(state) = self.lanes.get_mut(lane).filter(|state| !state.waiting.is_empty()) {
            state.overload.note_departure(departure, state.pace.slow(), now);
        }
    }

    /// Takes a request out of its lane, if it waits there. With its waker, it can [`Scheduler::resume`].
    pub(crate) fn set_aside(&mut self, lane: &Lane, ticket: Ticket) -> Option<W> {
        let waker = self.lanes.get_mut(lane)?.waiting.remove(&ticket)?;
        self.leave(lane, ticket);
        Some(waker)
    }

    /// Gives a request its former place. It has been admitted before, so an overload does not refuse it.
    pub(crate) fn resume(&mut self, lane: &Lane, concurrency: Option<usize>, ticket: Ticket, waker: W) {
        self.lanes.entry(lane.clone()).or_insert_with(|| LaneState::new(concurrency)).waiting.insert(ticket, waker);
    }

    /// Removes a request, whether it waits, has a connection or was refused.
    pub(crate) fn leave(&mut self, lane: &Lane, ticket: Ticket) {
        let Some(state) = self.lanes.get_mut(lane) else { return };
        state.waiting.remove(&ticket);
        if state.active.remove(&ticket) {
            self.active -= 1;
            count_down(&mut self.active_by_source, &lane.source);
            count_down(&mut self.active_by_rule, &lane.rule);
        }
        if state.active.is_empty() && state.waiting.is_empty() {
            self.lanes.remove(lane);
        }
    }

    /// The lane whose request is next, of the source that has the fewest connections. `sources` is the origin's number of them.
    fn next_lane(&mut self, sources: usize, now: Instant) -> Option<&Lane> {
        if self.active >= self.capacity.connections {
            return None;
        }
        for state in self.lanes.values_mut() {
            state.refuse_late(now);
        }
        let candidates = self.lanes.iter().filter_map(|(lane, state)| {
            let (oldest, _) = state.waiting.first_key_value()?;
            let place = oldest.number.max(state.last_grant);
            self.has_room(lane, state, sources).then(|| (self.active_of(lane.source), place, lane))
        });
        candidates.min_by_key(|(active, place, _)| (*active, *place)).map(|(_, _, lane)| lane)
    }

    pub(crate) fn can_grant(&mut self, sources: usize, now: Instant) -> bool {
        self.next_lane(sources, now).is_some()
    }

    /// Gives a connection to a request of the next lane.
    ///
    /// A failing source sends its newest request. The oldest has too little time left to show whether the origin answers.
    pub(crate) fn grant(&mut self, sources: usize, is_failing: impl Fn(SourceId) -> bool, now: Instant) -> Option<W> {
        let lane = self.next_lane(sources, now)?.clone();
        let state = self.lanes.get_mut(&lane)?;
        // This takes a number, so that lanes take turns even while no request arrives.
        self.last_ticket += 1;
        state.last_grant = self.last_ticket;
        let newest = *state.waiting.last_key_value()?.0;
        let unawaited = lane.unawaited.max(state.overload.unawaited());
        let ticket = match state.waiting.range(Ticket::first_until(now + state.pace.slow() + unawaited)..).next() {
            Some((in_time, _)) if !is_failing(lane.source) => *in_time,
            _ => newest,
        };
        state.active.insert(ticket);
        self.active += 1;
        *self.active_by_source.entry(lane.source).or_default() += 1;
        *self.active_by_rule.entry(lane.rule).or_default() += 1;
        state.waiting.remove(&ticket)
    }

    fn active_of(&self, source: SourceId) -> usize {
        self.active_by_source.get(&source).copied().unwrap_or(0)
    }

    fn has_room(&self, lane: &Lane, state: &LaneState<W>, sources: usize) -> bool {
        let connections = self.capacity.connections;
        let reserve = if sources > 1 { connections.div_ceil(4).min(connections - 1) } else { 0 };
        let share = connections - reserve;
        let concurrency = state.concurrency.unwrap_or(usize::MAX);
        let own = self.active_of(lane.source);
        let idle_sources = sources.saturating_sub(self.active_by_source.len());
        own < share
            && (own == 0 || connections - self.active > reserve.min(idle_sources))
            && self.active_by_rule.get(&lane.rule).is_none_or(|active| *active < concurrency)
            && (!lane.is_repeat || state.active.len() < share.min(concurrency).div_ceil(2))
    }
}

fn count_down<K: Eq + Hash>(counts: &mut HashMap<K, usize, ProcessHasher>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => _ = counts.remove(key),
    }
}

/// Whether a source with `own` keys in the queue may add one, if `free` places are left. On a shared origin, it gets
/// three quarters of what the other sources leave.
pub(crate) fn has_room_in_queue(own: u64, free: u64, is_shared: bool) -> bool {
    free > 0 && (!is_shared || own == 0 || own < 3 * (free - 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_rules::rate_limiter::RateLimiter;
    use std::sync::LazyLock;

    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    const TIMEOUT: Duration = Duration::from_secs(3);

    fn lane(source: u64, rule: &str) -> Lane {
        Lane { source: SourceId(source), rule: rule.as_bytes().into(), is_repeat: false, unawaited: Duration::ZERO }
    }

    /// Adds 20 requests, and returns how many requests get a connection.
    fn flood(scheduler: &mut Scheduler<u64>, sources: usize, lane: &Lane, concurrency: Option<usize>) -> usize {
        for _ in 0..20 {
            scheduler.enter(lane, concurrency, *START + TIMEOUT, *START, lane.source.0, *START);
        }
        std::iter::from_fn(|| scheduler.grant(sources, |_| false, *START)).count()
    }

    #[test]
    fn sources_that_hang_leave_connections_for_the_others() {
        let cases: [(usize, &[usize]); 6] =
            [(8, &[8]), (8, &[6, 2]), (8, &[6, 1, 1]), (2, &[1, 1]), (1, &[1, 0]), (100, &[75, 24, 1])];
        for (connections, expected) in cases {
            let mut scheduler = Scheduler::new(connections);
            for (id, share) in expected.iter().enumerate() {
                let lane = lane(id as u64, "p");
                let granted: usize = (0..5).map(|_| flood(&mut scheduler, expected.len(), &lane, None)).sum();
                assert_eq!(granted, *share, "source {id} with {connections} connections");
            }
        }
    }

    #[test]
    fn a_free_connection_goes_to_the_source_that_has_the_fewest() {
        let mut scheduler = Scheduler::new(8);
        flood(&mut scheduler, 2, &lane(0, "a"), None);
        flood(&mut scheduler, 2, &lane(1, "b"), None);
        scheduler.leave(&lane(0, "a"), Ticket { deadline: *START + TIMEOUT, number: 1 });
        assert_eq!(scheduler.grant(2, |_| false, *START), Some(1));
    }

    #[test]
    fn the_concurrency_of_a_rule_covers_its_sources_and_can_change() {
        let mut scheduler = Scheduler::new(100);
        assert_eq!(flood(&mut scheduler, 3, &lane(0, "a"), Some(2)), 2);
        assert_eq!(flood(&mut scheduler, 3, &lane(1, "a"), Some(2)), 0);
        assert_eq!(flood(&mut scheduler, 3, &lane(2, "b"), None), 20);
        assert_eq!(flood(&mut scheduler, 3, &lane(0, "a"), Some(5)), 3);
    }

    #[test]
    fn keys_that_have_failed_leave_connections_for_the_others() {
        let mut scheduler = Scheduler::new(8);
        assert_eq!(flood(&mut scheduler, 1, &Lane { is_repeat: true, ..lane(0, "a") }, None), 4);
        assert_eq!(flood(&mut scheduler, 1, &lane(0, "a"), None), 4);
    }

    #[test]
    fn a_failing_source_sends_its_newest_request_and_nothing_is_left_behind() {
        let mut scheduler = Scheduler::new(8);
        let lane = lane(0, "a");
        let tickets =
            ["old", "middle", "new"].map(|name| scheduler.enter(&lane, None, *START + TIMEOUT, *START, name, *START));
        assert_eq!(
            [true, false].map(|is_failing| scheduler.grant(1, |_| is_failing, *START)),
            [Some("new"), Some("old")]
        );
        tickets.into_iter().for_each(|ticket| scheduler.leave(&lane, ticket));
        assert_eq!(scheduler.active, 0);
        assert!(scheduler.lanes.is_empty() && scheduler.active_by_source.is_empty());
        assert!(scheduler.active_by_rule.is_empty());
    }

    #[test]
    fn a_request_whose_readers_have_left_comes_last() {
        let mut scheduler = Scheduler::new(8);
        let lane = Lane { unawaited: TIMEOUT - Duration::from_millis(500), ..lane(0, "a") };
        let at = |ms| *START + Duration::from_millis(ms);
        for since_ms in [0, 600, 700] {
            scheduler.enter(&lane, None, at(since_ms) + TIMEOUT, at(since_ms), since_ms, at(since_ms));
        }
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| scheduler.grant(1, |_| false, at(800)))), [600, 700, 0]);
    }

    #[test]
    fn sources_take_turns_while_none_has_a_connection() {
        let mut scheduler = Scheduler::new(8);
        let sources = [0, 0, 0, 1, 1];
        let enter = |at: usize| scheduler.enter(&lane(sources[at], "a"), None, *START + TIMEOUT, *START, at, *START);
        let tickets = [0, 1, 2, 3, 4].map(enter);
        for expected in [0, 3, 1, 4, 2] {
            assert_eq!(scheduler.grant(2, |_| false, *START), Some(expected));
            scheduler.leave(&lane(sources[expected], "a"), tickets[expected]);
        }
    }

    #[test]
    fn a_request_that_was_set_aside_gets_its_place_back() {
        let mut scheduler = Scheduler::new(8);
        let lane = lane(0, "a");
        let [first, second, _] = [1, 2, 3].map(|id| scheduler.enter(&lane, None, *START + TIMEOUT, *START, id, *START));
        assert_eq!([first, second].map(|ticket| scheduler.set_aside(&lane, ticket)), [Some(1), Some(2)]);
        scheduler.resume(&lane, None, second, 2);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| scheduler.grant(1, |_| false, *START))), [2, 3]);
        assert_eq!(scheduler.set_aside(&lane, second), None);
        assert_eq!(scheduler.active, 2);
    }

    /// Evenly spread commands to eight connections.
    #[derive(Clone, Copy, Debug)]
    struct Traffic {
        duration_ms: u32,
        query_ms: u32,
        /// A limit that is below the capacity of the connections, and replaces it.
        requests_per_second: Option<u64>,
        /// In times the capacity.
        load: f64,
        /// From this time on, the load is 0.9.
        until_ms: u32,
        keys_per_command: usize,
        client_timeout: Duration,
        /// One in so many clients closes its connection at that timeout. The others just stop waiting.
        closing_one_in: usize,
    }

    const STEADY: Traffic = Traffic {
        duration_ms: 60_000,
        query_ms: 250,
        requests_per_second: None,
        load: 3.0,
        until_ms: 60_000,
        keys_per_command: 1,
        client_timeout: TIMEOUT,
        closing_one_in: usize::MAX,
    };

    /// Returns the keys of answered commands as a share of the capacity, and the share of the requests that are refused within a second.
    fn simulate(traffic: Traffic) -> (f64, f64) {
        let mut scheduler = Scheduler::new(8).with_rate(traffic.requests_per_second);
        let limiter = RateLimiter::default();
        let admits = |ms: u32| traffic.requests_per_second.is_none_or(|rate| limiter.admit(1, rate, ms.into()).is_ok());
        let lane = lane(0, "a");
        let query = Duration::from_millis(traffic.query_ms.into());
        let per_ms = traffic.requests_per_second.map_or(8.0 / f64::from(traffic.query_ms), |rate| rate as f64 / 1000.0);
        // Each request has its ticket, and a waker that shows whether the scheduler still has it.
        let mut requests: Vec<(Ticket, Arc<usize>)> = Vec::new();
        let mut waiting: Vec<usize> = Vec::new();
        let mut running: Vec<(usize, Instant)> = Vec::new();
        let mut answers_by_command: Vec<usize> = Vec::new();
        let mut refused_early = 0;
        let mut due = 0.0;
        for ms in (0..traffic.duration_ms).step_by(5) {
            let now = *START + Duration::from_millis(ms.into());
            let has_ended = |(at, since): &mut (usize, Instant)| now >= requests[*at].0.deadline.min(*since + query);
            for (at, since) in running.extract_if(.., has_ended) {
                let ticket = requests[at].0;
                let is_awaited = now + TIMEOUT <= ticket.deadline + traffic.client_timeout;
                answers_by_command[at / traffic.keys_per_command] += usize::from(now - since >= query && is_awaited);
                scheduler.record(&lane, now - since, now - since < query, now);
                scheduler.leave(&lane, ticket);
            }
            for at in Vec::from_iter(waiting.iter().copied().chain(running.iter().map(|(at, _)| *at))) {
                let is_timeout = now + TIMEOUT == requests[at].0.deadline + traffic.client_timeout;
                if is_timeout && (at + 1).is_multiple_of(traffic.closing_one_in) {
                    let batch = *START + Duration::from_nanos((at / traffic.keys_per_command) as u64);
                    let patience = traffic.client_timeout;
                    scheduler.note_departure(&lane, Departure { batch, patience, time_left: TIMEOUT - patience }, now);
                    scheduler.set_aside(&lane, requests[at].0);
                    waiting.retain(|other| *other != at);
                }
            }
            while (requests.len() as f64) < due {
                answers_by_command.push(0);
                let batch = now + Duration::from_nanos(answers_by_command.len() as u64);
                for _ in 0..traffic.keys_per_command {
                    let waker = Arc::new(requests.len());
                    waiting.push(*waker);
                    requests.push((scheduler.enter(&lane, None, now + TIMEOUT, batch, waker.clone(), now), waker));
                }
            }
            due += 5.0 * per_ms * if ms < traffic.until_ms { traffic.load } else { 0.9 };
            while scheduler.can_grant(1, now) && admits(ms) {
                let at = scheduler.grant(1, |_| false, now).unwrap();
                waiting.retain(|other| *other != *at);
                running.push((*at, now));
            }
            for at in waiting.extract_if(.., |at| Arc::strong_count(&requests[*at].1) == 1) {
                refused_early += u32::from(requests[at].0.deadline - now >= TIMEOUT - Duration::from_secs(1));
                scheduler.leave(&lane, requests[at].0);
            }
        }
        let answered: usize = answers_by_command.iter().filter(|count| **count == traffic.keys_per_command).sum();
        let capacity = f64::from(traffic.duration_ms) * per_ms;
        (answered as f64 / capacity, f64::from(refused_early) / requests.len() as f64)
    }

    #[test]
    fn in_overload_the_origin_works_for_requests_that_can_finish() {
        for query_ms in [100, 1000, 2000, 2800] {
            let with_load = |load| simulate(Traffic { query_ms, load, ..STEADY });
            let (answered, refused) = with_load(0.9);
            assert!(answered > 0.84 && refused == 0.0, "{query_ms} ms: {answered}, {refused}");
            assert!(with_load(2.0).0 > 0.85, "{query_ms} ms");
            let (answered, refused) = with_load(10.0);
            assert!(answered > 0.9 && refused > 0.6, "{query_ms} ms: {answered}, {refused}");
        }
    }

    #[test]
    fn in_overload_whole_commands_are_answered_before_their_clients_leave() {
        for load in [1.5, 3.0, 10.0] {
            for traffic in [
                Traffic { load, keys_per_command: 2, ..STEADY },
                Traffic { load, keys_per_command: 20, ..STEADY },
                Traffic { load, client_timeout: Duration::from_secs(1), ..STEADY },
            ] {
                let (answered, _) = simulate(traffic);
                assert!(answered > 0.85, "{traffic:?}: {answered}");
            }
        }
    }

    #[test]
    fn clients_that_give_up_show_an_overload_before_the_queue_overflows() {
        for (query_ms, load, timeout_ms) in [(100, 1.05, 500), (100, 1.1, 1000), (100, 2.0, 250), (20, 1.05, 500)] {
            let client_timeout = Duration::from_millis(timeout_ms);
            let traffic = Traffic { query_ms, load, client_timeout, closing_one_in: 1, ..STEADY };
            let (answered, _) = simulate(traffic);
            assert!(answered > 0.85, "{traffic:?}: {answered}");
        }
    }

    #[test]
    fn clients_that_give_up_are_answered_from_the_start_of_an_overload() {
        for (query_ms, load, timeout_ms) in [(50, 5.0, 200), (50, 2.0, 200), (20, 10.0, 100), (100, 5.0, 500)] {
            let client_timeout = Duration::from_millis(timeout_ms);
            let traffic = Traffic { duration_ms: 2500, query_ms, load, client_timeout, closing_one_in: 1, ..STEADY };
            let (answered, _) = simulate(traffic);
            assert!(answered > 0.85, "{traffic:?}: {answered}");
        }
    }

    #[test]
    fn a_burst_beyond_the_timeout_loses_only_its_excess_and_early() {
        // 1,800 requests at once, of which 480 fit.
        let (answered, refused) =
            simulate(Traffic { duration_ms: 3000, query_ms: 50, load: 2250.0, until_ms: 5, ..STEADY });
        assert!(answered > 0.95 && refused > 0.55, "{answered}, {refused}");
    }

    #[test]
    fn a_rate_limit_is_spent_on_clients_that_still_wait() {
        for (rate, keys_per_command, timeout_ms) in [(5, 1, 350), (20, 4, 500), (50, 1, 350), (5, 1, 3000)] {
            let client_timeout = Duration::from_millis(timeout_ms);
            let limited = Traffic { query_ms: 100, requests_per_second: Some(rate), closing_one_in: 1, ..STEADY };
            let traffic = Traffic { keys_per_command, client_timeout, ..limited };
            let (answered, refused) = simulate(traffic);
            assert!(answered > 0.85, "{traffic:?}: {answered}");
            assert!(timeout_ms < 3000 || refused > 0.6, "{traffic:?}: {refused}");
            let (_, refused) = simulate(Traffic { load: 0.9, ..traffic });
            assert!(refused == 0.0, "{traffic:?}: {refused}");
        }
    }

    #[test]
    fn a_few_clients_that_give_up_fail_no_request_of_the_others() {
        let burst = Traffic { load: 10.0, until_ms: 250, ..STEADY };
        let (_, refused) = simulate(Traffic { client_timeout: Duration::from_millis(500), closing_one_in: 8, ..burst });
        assert!(refused == 0.0, "{refused}");
    }

    #[test]
    fn a_burst_that_fits_the_timeout_fails_no_request() {
        let (_, refused) = simulate(Traffic { load: 10.0, until_ms: 250, ..STEADY });
        assert!(refused == 0.0, "{refused}");
    }

    #[test]
    fn sources_that_hang_leave_room_in_the_queue() {
        let taken = |free: u64, is_shared| (0..).find(|own| !has_room_in_queue(*own, free - own, is_shared));
        assert_eq!(taken(100, false), Some(100));
        assert_eq!([100, 25, 2, 1, 0].map(|free| taken(free, true)), [75, 18, 1, 1, 0].map(Some));
    }
}
