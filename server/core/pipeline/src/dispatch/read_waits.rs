//! The latency of reads that wait for a lease or a load.
//!
//! Such a read runs several times, and counts once: from its first wait to its reply. Its client has not asked to wait,
//! unlike that of `BLPOP`. The latency monitor leaves the wait out, as it reports what holds up the node.
//!
//! Whether a forwarded read has waited is only known with its reply, so it enters the histogram then.

use super::Call;
use super::timing::CommandTimer;
use larder_base::ticks::Ticks;
use larder_engine::Engine;
use larder_engine::blocking::{BlockedOn, ReadTiming};
use larder_engine::command_info::CommandInfo;
use larder_engine::row::Flags;
use larder_engine::session::Session;

fn begin(info: &'static CommandInfo, has_waited: bool) -> ReadTiming {
    ReadTiming { info, since: Ticks::now(), run_nanos: 0, has_waited, is_forwarded: false }
}

/// Notes that a command has to run again. If it is a read that waits for a load, its time runs from the first call.
#[cold]
pub(super) fn note_wait(info: Option<&'static CommandInfo>, session: &mut Session) {
    let awaits_load = session.pending.blocked().is_some_and(|blocked| blocked.blocked_on == BlockedOn::Value)
        || session.joined_loads.as_ref().is_some_and(|joined| joined.awaited.is_some());
    if awaits_load && session.read_timing.is_none() {
        session.read_timing = info.map(|info| begin(info, true));
    }
}

/// Notes that a command has been forwarded. It may have waited here before, until its slot moved.
pub(super) fn note_forwarding(engine: &Engine, info: &'static CommandInfo, session: &mut Session) {
    if engine.rules.has_any() && info.row.flags.intersects(Flags::TAKES_LEASE | Flags::READS_THROUGH) {
        session.read_timing.get_or_insert_with(|| begin(info, false)).is_forwarded = true;
    }
}

/// Records the latency of the forwarded reads that have got their replies.
pub fn record_forwarded_reads(engine: &Engine, session: &mut Session) {
    while let Some((timing, words)) = session.forwarding.as_mut().and_then(|forwarding| forwarding.timed_reads.pop()) {
        let Some(words) = words else {
            record_latency(engine, session, timing, timing.run_nanos);
            continue;
        };
        let context = engine.store.context(engine.clock.now_ms());
        Call { engine, words: words.words(), places: &[], context }.record_wait(timing, session);
    }
}

/// Records the whole time of a read, whose call and running time are counted already.
fn record_latency(engine: &Engine, session: &Session, timing: ReadTiming, nanos: u64) {
    let counters = engine.stats.worker(session.worker).of(timing.info.stats_index);
    counters.nanos.add(nanos.saturating_sub(timing.run_nanos));
    if engine.tuning.tracks_latency() {
        counters.add_latency(nanos, 1);
    }
}

impl Call<'_> {
    /// Accounts for a read that has waited, or has just been forwarded. It is the last call of the timer.
    pub(super) fn time_read(&self, timing: ReadTiming, session: &mut Session, timer: &mut CommandTimer) {
        let timing = ReadTiming { run_nanos: timer.account_except(1, self.engine, session), ..timing };
        if !timing.is_forwarded {
            return self.record_wait(timing, session);
        }
        session.forwarding().time_last_read(timing);
        if timing.run_nanos >= self.engine.tuning.slow_nanos() {
            self.record_slow_command(timing.info, session, timing.run_nanos);
        }
    }

    fn record_wait(&self, timing: ReadTiming, session: &Session) {
        let nanos = Ticks::now().nanos_since(timing.since);
        record_latency(self.engine, session, timing, nanos);
        self.log_if_slow(timing.info, session, nanos);
    }
}

#[cfg(test)]
mod tests {
    use super::record_forwarded_reads;
    use crate::testing::TestClient;
    use larder_commands::table;
    use larder_config::Routing;
    use larder_engine::peer_reply::PeerResult;
    use larder_rules::RulePolicy;
    use std::time::Duration;

    /// Lets time pass for a command that waits: at least `WAITED_MICROS` on any clock.
    fn let_time_pass() {
        std::thread::sleep(Duration::from_millis(30));
    }

    const WAITED_MICROS: u64 = 20_000;

    /// The number of a command's calls in its histogram, and the longest time in microseconds.
    fn latency(client: &TestClient, name: &str) -> (u64, u64) {
        let latency = client.node.stats.latency(table::find(name.as_bytes()).unwrap().stats_index);
        (latency.calls(), latency.percentile_micros(100.0) as u64)
    }

    /// Checks that the last slow command has these words, and has waited.
    #[track_caller]
    fn check_slow(client: &TestClient, words: &[u8]) {
        let entry = client.node.slowlog.newest(1).pop().expect("a command was slow");
        assert!(entry.args.join(&b' ') == words && entry.amount >= WAITED_MICROS, "{entry:?}");
    }

    #[test]
    fn the_wait_for_a_lease_counts_once() {
        let mut loader = TestClient::stopped_at(1_700_000_000_000);
        let mut reader = loader.connect();
        loader.check("CACHE.RULE SET k lease on", "+OK");
        loader.check("GET k", "$-1");
        reader.check("GET k", "");
        let_time_pass();
        reader.check("GET k", "");
        loader.check("SET k v", "+OK");
        reader.check("GET k", "$1 v");
        let (calls, longest) = latency(&reader, "GET");
        assert!(calls == 2 && longest >= WAITED_MICROS, "{calls} calls of up to {longest} us");
        check_slow(&reader, b"GET k");
        assert!(reader.session.read_timing.is_none());
    }

    #[test]
    fn the_wait_of_a_blocking_command_is_not_timed() {
        let mut client = TestClient::new();
        client.check("BLPOP list 0", "");
        assert!(client.session.read_timing.is_none());
    }

    #[test]
    fn the_wait_of_a_forwarded_read_counts_once() {
        // Another node has the keys `foo` and `h`.
        for line in ["GET foo", "HGET foo field", "MGET foo h"] {
            let mut client = TestClient::in_cluster();
            client.node.cluster.set_routing(Routing::Forward, Duration::from_secs(3600));
            let policy = |_: Option<&RulePolicy>| RulePolicy::parse("lease on".split(' ')).map(Some);
            assert_eq!(client.node.rules.update(b"foo", policy), Ok(true));
            client.check(line, "");
            let (view, owner) = (client.node.cluster.view(), client.session.client.clone());
            let forwarding = client.session.forwarding();
            let refusal = PeerResult::NotRun(b"-TRYAGAIN loading\r\n".to_vec());
            for result in [refusal, PeerResult::Reply(b"*2\r\n$-1\r\n$-1\r\n".to_vec())] {
                forwarding.take_outgoing()[0].reply_handle.as_ref().unwrap().complete(result);
                forwarding.poll(&view, &owner, 0);
                let_time_pass();
            }
            assert!(forwarding.take_finished(&view, &owner, &Default::default(), 0, |_, _| ()).is_some());
            record_forwarded_reads(&client.node, &mut client.session);
            let (calls, longest) = latency(&client, line.split(' ').next().unwrap());
            assert!(calls == 1 && longest >= WAITED_MICROS, "{line}: {calls} calls of up to {longest} us");
            check_slow(&client, line.as_bytes());
        }
    }
}
