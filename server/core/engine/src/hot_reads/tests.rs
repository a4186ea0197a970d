//! Copies and replicas compared with the history of a simulated primary, and their limits.

use super::copies::{BYTES_MAX, KEYS_MAX, REFUSED_US};
use super::read_counts::HOT_READS_MIN;
use super::replica_lag::LagProbe;
use super::*;
use crate::clients::Client;
use crate::clock::SystemClock;
use crate::peer_reply::{NodeRequest, PeerResult, ReplyHandle};
use larder_store::hash::KeyPlace;
use larder_testing::Random;
use std::cell::Cell;

thread_local! {
    static NOW_US: Cell<u64> = const { Cell::new(0) };
}

fn pass(micros: u64) {
    NOW_US.set(NOW_US.get() + micros);
}

/// The clock of one test, in microseconds.
struct ManualClock;

impl Clock for ManualClock {
    fn now(&self) -> Duration {
        Duration::from_micros(NOW_US.get())
    }

    fn steady_ms(&self) -> u64 {
        self.now_ms()
    }

    fn lease_time(&self) -> Duration {
        self.now()
    }
}

/// Hot reads with a clock that only [`pass`] moves.
fn hot_reads() -> Arc<HotReads> {
    NOW_US.set(1_000_000);
    Arc::new(HotReads::new(Arc::new(ManualClock)))
}

const AGE_MAX: Duration = Duration::from_millis(100);
const KEY: &[u8] = b"hot";

fn place(number: u64) -> KeyPlace {
    KeyPlace { slot: number as u16 % 16_384, hash: number }
}

/// The reply of a primary.
fn found(value: &str, fresh_ms: u64) -> PeerResult {
    PeerResult::Reply(format!("*2\r\n:{fresh_ms}\r\n${}\r\n{value}\r\n", value.len()).into_bytes())
}

fn text(copy: &[u8]) -> String {
    String::from_utf8_lossy(copy).into_owned()
}

/// Reads the key until it is hot, and returns the fetch.
fn heat(hot_reads: &Arc<HotReads>) -> Arc<CopyFetch> {
    for _ in 1..HOT_READS_MIN {
        assert!(matches!(hot_reads.read(0, KEY, place(7), AGE_MAX), (HotRead::Forward, None)));
    }
    let (HotRead::Await(awaited), Some(fetch)) = hot_reads.read(0, KEY, place(7), AGE_MAX) else { panic!("it is hot") };
    assert!(Arc::ptr_eq(&awaited, &fetch));
    fetch
}

/// What a read gets: a value, or how else it is answered.
fn read(hot_reads: &Arc<HotReads>) -> (String, Option<Arc<CopyFetch>>) {
    let (read, fetch) = hot_reads.read(0, KEY, place(7), AGE_MAX);
    let answer = match read {
        HotRead::Forward => "forward".to_owned(),
        HotRead::Copy(copy) => text(&copy),
        HotRead::Await(_) => "await".to_owned(),
    };
    (answer, fetch)
}

fn client() -> Arc<Client> {
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], 6379));
    Arc::new(Client::new(1, address, address, -1, 0, Arc::new(SystemClock::default())))
}

#[test]
fn a_hot_key_is_fetched_once_for_all_reads() {
    let hot_reads = hot_reads();
    let fetch = heat(&hot_reads);
    let client = client();
    let (HotRead::Await(awaited), None) = hot_reads.read(0, KEY, place(7), AGE_MAX) else { panic!("one is under way") };
    let (early, late) = (ReplyHandle::new(client.clone()), ReplyHandle::new(client));
    awaited.pass_result_to(early.clone());
    fetch.complete(found("v", 5000));
    awaited.pass_result_to(late.clone());
    for reply in [early, late] {
        assert_eq!(reply.take(), Some(PeerResult::Reply(b"$1\r\nv\r\n".to_vec())));
    }
    pass(40_000);
    assert!(matches!(read(&hot_reads), (value, None) if value == "v"));
    // The first read in the second half fetches the next copy, and no read waits.
    pass(20_000);
    let (value, Some(next)) = read(&hot_reads) else { panic!("a fetch is due") };
    assert_eq!(value, "v");
    assert!(String::from_utf8_lossy(&next.request()).ends_with("$3\r\nhot\r\n$1\r\n2\r\n"), "it reports two reads");
    assert!(matches!(read(&hot_reads), (value, None) if value == "v"));
    pass(39_999);
    assert!(matches!(read(&hot_reads), (value, None) if value == "v"));
    pass(1);
    assert!(matches!(read(&hot_reads), (answer, None) if answer == "await"), "the copy is too old");
    next.complete(found("w", 5000));
    assert!(matches!(read(&hot_reads), (value, None) if value == "w"));
    // Its age counts from when it was asked for.
    pass(60_000);
    assert!(matches!(read(&hot_reads), (answer, Some(_)) if answer == "await"));
}

#[test]
fn a_copy_ends_with_its_key() {
    let hot_reads = hot_reads();
    heat(&hot_reads).complete(found("v", 30));
    pass(29_999);
    assert_eq!(read(&hot_reads).0, "v");
    pass(1);
    let (answer, Some(fetch)) = read(&hot_reads) else { panic!("it has expired") };
    assert_eq!(answer, "await");
    // There is nothing to copy, so reads go to the primary for a while.
    fetch.complete(PeerResult::Reply(b"$-1\r\n".to_vec()));
    assert!(matches!(read(&hot_reads), (answer, None) if answer == "forward"));
    pass(REFUSED_US);
    (0..HOT_READS_MIN).for_each(|_| drop(read(&hot_reads)));
    assert_eq!(read(&hot_reads).0, "await");
}

#[test]
fn results_without_a_value_send_the_read_itself() {
    for (result, expected) in [
        (PeerResult::Reply(b"$-1\r\n".to_vec()), ""),
        (PeerResult::Reply(b"-WRONGTYPE no\r\n".to_vec()), ""),
        (PeerResult::Reply(b"*2\r\n:5\r\n$-1\r\n".to_vec()), ""),
        (PeerResult::Reply(b"*2\r\n:x\r\n$1\r\nv\r\n".to_vec()), ""),
        (PeerResult::NotRun(b"-MOVED 7 h:1\r\n".to_vec()), "-MOVED 7 h:1\r\n"),
        (PeerResult::Unknown, ""),
    ] {
        let hot_reads = hot_reads();
        let (fetch, reply) = (heat(&hot_reads), ReplyHandle::new(client()));
        fetch.pass_result_to(reply.clone());
        fetch.complete(result.clone());
        assert_eq!(reply.take(), Some(PeerResult::NotRun(expected.into())), "{result:?}");
        assert_eq!(read(&hot_reads).0, "forward");
    }
}

#[test]
fn copies_take_bounded_memory() {
    let hot_reads = hot_reads();
    let value = "x".repeat(1 << 20);
    for number in 0..KEYS_MAX + 100 {
        let key = number.to_string();
        for _ in 0..HOT_READS_MIN {
            if let (_, Some(fetch)) = hot_reads.read(0, key.as_bytes(), place(number), AGE_MAX) {
                fetch.complete(found(&value, 5000));
            }
        }
    }
    let (keys, bytes) = hot_reads.copy_usage();
    assert!(keys == KEYS_MAX && (BYTES_MAX / 2..=BYTES_MAX + KEYS_MAX * 300).contains(&bytes), "{keys} {bytes}");
    hot_reads.remove_unused();
    assert_eq!(hot_reads.copy_usage(), (keys, bytes));
    pass(200_000);
    hot_reads.remove_unused();
    assert!(hot_reads.copy_usage().1 < KEYS_MAX * 300);
    pass(2_000_000);
    hot_reads.remove_unused();
    assert_eq!(hot_reads.copy_usage(), (0, 0));
}

/// The values of one key on its primary: when each was set, and when it expires.
struct History(Vec<(u64, u64)>);

impl History {
    /// The number of the value that a primary replies with now.
    fn read(&self) -> PeerResult {
        let (number, (_, expires_us)) = (self.0.len() - 1, self.0[self.0.len() - 1]);
        match expires_us.saturating_sub(NOW_US.get()) / 1000 {
            0 => PeerResult::Reply(b"$-1\r\n".to_vec()),
            left_ms => found(&number.to_string(), left_ms),
        }
    }

    /// Checks that a value was current within the last `AGE_MAX`, and has not expired.
    fn check(&self, number: usize, seed: u64) {
        let now_us = NOW_US.get();
        assert!(now_us < self.0[number].1, "seed {seed}: value {number} has expired");
        let replaced_us = self.0.get(number + 1).map_or(u64::MAX, |next| next.0);
        let age_us = now_us.saturating_sub(replaced_us);
        assert!(age_us < AGE_MAX.as_micros() as u64, "seed {seed}: value {number} was replaced {age_us} us ago");
    }
}

#[test]
fn reads_get_recent_values_and_those_written_before_through_the_same_node() {
    for seed in larder_testing::seeds(200) {
        let (hot_reads, mut random) = (hot_reads(), Random::new(seed));
        let mut history = History(vec![(0, u64::MAX)]);
        let (mut own, mut last, mut copies) = (0, 0, 0);
        // Fetches that the primary has not answered, and those whose replies are on their way.
        let (mut sent, mut answered) = (Vec::new(), Vec::new());
        for _ in 0..3000 {
            let lifetime_us = if random.below(4) == 0 { random.below(300_000) as u64 } else { 1 << 40 };
            let value = (NOW_US.get(), NOW_US.get() + lifetime_us);
            match random.below(100) {
                0..2 => history.0.push(value),
                2..4 => {
                    // A fetch may be answered between the write and the end of its forwarding.
                    let write = ForwardedWrite::new(hot_reads.clone(), ChangedSlots::One(7));
                    pass(random.below(3000) as u64);
                    history.0.push((NOW_US.get(), value.1));
                    pass(random.below(3000) as u64);
                    drop(write);
                    own = history.0.len() - 1;
                    pass(1);
                }
                4 => pass(random.below(400_000) as u64),
                5..15 => pass(random.below(5000) as u64),
                15..25 if !sent.is_empty() => {
                    let fetch: Arc<CopyFetch> = sent.swap_remove(random.below(sent.len()));
                    answered.push((fetch, history.read()));
                }
                25..35 if !answered.is_empty() => {
                    let (fetch, result) = answered.swap_remove(random.below(answered.len()));
                    fetch.complete(result);
                }
                _ => {
                    let (read, fetch) = hot_reads.read(0, KEY, place(7), AGE_MAX);
                    sent.extend(fetch);
                    if let HotRead::Copy(copy) = read {
                        let number = text(&copy).parse().unwrap();
                        history.check(number, seed);
                        assert!(number >= own, "seed {seed}: value {number} is older than the client's own {own}");
                        assert!(number >= last, "seed {seed}: value {number} follows {last}");
                        (last, copies) = (number, copies + 1);
                    }
                }
            }
        }
        assert!(copies > 100, "seed {seed}: {copies} reads were answered from copies");
    }
}

#[test]
fn threads_share_copies_and_probes() {
    let age_max = Duration::from_micros(200);
    let hot_reads = Arc::new(HotReads::new(Arc::new(SystemClock::default())));
    let value = std::sync::atomic::AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let (mut last, mut copies) = (0, 0);
                while copies < 20_000 {
                    let (read, fetch) = hot_reads.read(0, KEY, place(7), age_max);
                    if let Some(fetch) = fetch {
                        fetch.complete(found(
                            &value.fetch_add(1, std::sync::atomic::Ordering::SeqCst).to_string(),
                            5000,
                        ));
                    }
                    if let HotRead::Copy(copy) = read {
                        let number: u64 = text(&copy).parse().unwrap();
                        assert!(number >= last, "{number} follows {last}");
                        (last, copies) = (number, copies + 1);
                    }
                    if let (_, Some(probe)) = hot_reads.may_read_replica(7, age_max, &|_, _| true) {
                        probe.complete(PeerResult::Reply(b"+id:0\r\n".to_vec()));
                    }
                }
            });
        }
    });
}

#[test]
fn a_replica_answers_while_its_lag_is_known_to_be_short() {
    for seed in larder_testing::seeds(200) {
        let (hot_reads, mut random) = (hot_reads(), Random::new(seed));
        // When each write was acknowledged. The replica has applied some of them.
        let (mut writes, mut applied, mut own, mut answers) = (vec![0], 0, 0, 0);
        let (mut sent, mut answered) = (Vec::new(), Vec::new());
        for _ in 0..3000 {
            match random.below(100) {
                0..10 => writes.push(NOW_US.get()),
                10..20 => applied += random.below(writes.len() - applied),
                20..22 => {
                    writes.push(NOW_US.get());
                    own = writes.len() - 1;
                    drop(ForwardedWrite::new(hot_reads.clone(), ChangedSlots::One(7)));
                    pass(1);
                }
                22 => pass(random.below(400_000) as u64),
                23..40 => pass(random.below(5000) as u64),
                40..55 if !sent.is_empty() => {
                    let probe: Arc<LagProbe> = sent.remove(0);
                    answered.push((probe, format!("+id:{}\r\n", writes.len() - 1)));
                }
                55..70 if !answered.is_empty() => {
                    let (probe, reply) = answered.remove(0);
                    probe.complete(PeerResult::Reply(reply.into_bytes()));
                }
                _ => {
                    let has_reached = |id: &str, offset| id == "id" && applied as u64 >= offset;
                    let (may_answer, probe) = hot_reads.may_read_replica(7, AGE_MAX, &has_reached);
                    sent.extend(probe);
                    if may_answer {
                        let missing_us = writes.get(applied + 1).map_or(u64::MAX, |write| *write);
                        let lag_us = NOW_US.get().saturating_sub(missing_us);
                        assert!(lag_us < AGE_MAX.as_micros() as u64, "seed {seed}: the replica lags by {lag_us} us");
                        assert!(applied >= own, "seed {seed}: the client's own write is missing");
                        answers += 1;
                    }
                }
            }
        }
        assert!(answers > 50, "seed {seed}: {answers} answers");
    }
}
