//! `HOTKEYS`: the keys with the most CPU time and traffic, as in Redis, or with the most requests, as in Valkey.
//!
//! Both servers have a `HOTKEYS GET` with another reply. Valkey's is used if the setting `hotkeys-top-k` turns it on, as
//! there, and no session was started.

use super::*;
use larder_engine::hot_key_session::{HotKeyOptions, HotKeySession};
use larder_store::FrequentKeys;
use std::collections::BTreeSet;
use std::time::Duration;

const COUNT_DEFAULT: usize = 10;
const COUNT_MAX: i64 = 64;
const DURATION_MAX_S: i64 = 1_000_000;
const SLOTS: i64 = 16_384;

pub const HOTKEYS: Command = Command {
    name: "HOTKEYS",
    reach: Some(Reach::ThisNode),
    summary: "A container for hotkeys tracking commands.",
    complexity: "Depends on subcommand.",
    since: "8.6.0",
    subcommands: &[
        Command {
            name: "GET",
            run: get,
            summary: "Returns the hottest keys by the metrics of HOTKEYS START, or by requests with hotkeys-top-k.",
            complexity: "O(K) where K is the number of hotkeys returned.",
            tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
            databases: DatabaseArgs::All,
            ..ROW
        },
        Command {
            run: |cx, _| {
                help(
                    cx,
                    "HOTKEYS",
                    &[
                        "GET",
                        "    Returns the results of the session. Without a session, it returns the keys with",
                        "    the most requests, up to the number in the setting hotkeys-top-k.",
                        "RESET",
                        "    Discards the results of a session that has stopped.",
                        "START METRICS <count> [CPU] [NET] [COUNT <k>] [DURATION <seconds>] [SAMPLE <ratio>]",
                        "    [SLOTS <count> <slot> [<slot> ...]]",
                        "    Measures the CPU time and the network bytes of single keys.",
                        "STOP",
                        "    Stops the session. GET still returns its results.",
                    ],
                )
            },
            since: "8.6.1",
            ..HELP
        },
        Command { name: "RESET", run: reset, summary: "Discards the results of a session that has stopped.", ..ROW },
        Command {
            name: "START",
            run: start,
            summary: "Starts to measure the CPU time and the network bytes of single keys.",
            args: &[
                block("metrics", &[int("count"), token("cpu", "CPU").optional(), token("net", "NET").optional()])
                    .after("METRICS")
                    .optional(),
                int("k").after("COUNT").optional(),
                int("seconds").after("DURATION").optional(),
                int("ratio").after("SAMPLE").optional(),
                block("slots", &[int("count"), int("slot").many()]).after("SLOTS").optional(),
            ],
            ..ROW
        },
        Command {
            name: "STOP",
            run: stop,
            summary: "Stops the session. Its results stay until the next one, or until HOTKEYS RESET.",
            ..ROW
        },
    ],
    ..SERVER
};

const ROW: Command =
    Command { since: "8.6.0", flags: Flags::ADMIN.union(Flags::NOSCRIPT), tips: &["request_policy:special"], ..SERVER };

fn start(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    const ACTIVE: ErrorReply = ErrorReply::text("ERR hotkey tracking session already in progress");
    let hot_keys = &cx.engine.hot_keys;
    if hot_keys.session().is_some_and(|session| session.is_active()) {
        return Err(ACTIVE);
    }
    let options = options(args, cx.engine.cluster.is_on())?;
    if !hot_keys.start(options, cx.now_ms()) {
        return Err(ACTIVE);
    }
    cx.reply.ok();
    REPLIED
}

/// Parses the arguments of `HOTKEYS START`. The checks and their order are those of Redis.
fn options(args: &mut Args<'_>, is_clustered: bool) -> Result<HotKeyOptions, ErrorReply> {
    if !args.take("METRICS") || args.is_empty() {
        return Err(ErrorReply::text("ERR METRICS parameter is required"));
    }
    let count = number(args, 1..=2, "ERR METRICS count must be > 0 and <= 2")?;
    if (args.len() as i64) < count {
        return Err(ErrorReply::text("ERR METRICS count does not match number of metric types provided"));
    }
    let mut options = HotKeyOptions { count: COUNT_DEFAULT, sample_ratio: 1, ..HotKeyOptions::default() };
    for _ in 0..count {
        if args.take("CPU") {
            if std::mem::replace(&mut options.by_cpu, true) {
                return Err(ErrorReply::text("ERR METRICS CPU defined more than once!"));
            }
        } else if args.take("NET") {
            if std::mem::replace(&mut options.by_net, true) {
                return Err(ErrorReply::text("ERR METRICS NET defined more than once!"));
            }
        } else {
            args.skip(1);
        }
    }
    if !options.by_cpu && !options.by_net {
        return Err(ErrorReply::text("ERR METRICS no valid metrics passed. Supported: CPU|NET"));
    }
    while !args.is_empty() {
        if args.take("COUNT") {
            options.count = number(args, 1..=COUNT_MAX, "ERR COUNT must be between 1 and 64")? as usize;
        } else if args.take("DURATION") {
            let seconds = number(args, 1..=DURATION_MAX_S, "ERR DURATION must be between 1 and 1000000")?;
            options.duration = Some(Duration::from_secs(seconds as u64));
        } else if args.take("SAMPLE") {
            options.sample_ratio = number(args, 1..=i32::MAX.into(), "ERR SAMPLE ratio must be positive")? as u64;
        } else if args.take("SLOTS") {
            options.slots = slots(args, is_clustered)?;
        } else {
            return Err(ErrorReply::Syntax);
        }
    }
    Ok(options)
}

/// The next word as a number in a range. A missing word is a syntax error.
fn number(args: &mut Args<'_>, range: std::ops::RangeInclusive<i64>, refusal: &'static str) -> Result<i64, ErrorReply> {
    parse_i64(args.word()?).filter(|number| range.contains(number)).ok_or(ErrorReply::text(refusal))
}

fn slots(args: &mut Args<'_>, is_clustered: bool) -> Result<BTreeSet<u16>, ErrorReply> {
    if args.is_empty() {
        return Err(ErrorReply::Syntax);
    }
    if !is_clustered {
        return Err(ErrorReply::text("ERR SLOTS parameter cannot be used in non-cluster mode"));
    }
    let count = number(args, 1..=SLOTS, "ERR SLOTS count must be between 1 and 16384")?;
    if (args.len() as i64) < count {
        return Err(ErrorReply::text("ERR not enough slot numbers provided"));
    }
    let mut slots = BTreeSet::new();
    for _ in 0..count {
        if !slots.insert(number(args, 0..=SLOTS - 1, "ERR Invalid or out of range slot")? as u16) {
            return Err(ErrorReply::text("ERR duplicate slot number"));
        }
    }
    Ok(slots)
}

fn stop(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    if cx.engine.hot_keys.stop() {
        cx.reply.ok()
    } else {
        cx.reply.null()
    }
    REPLIED
}

fn reset(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    if !cx.engine.hot_keys.reset() {
        return Err(ErrorReply::text("ERR hotkey tracking session in progress, stop tracking first"));
    }
    cx.reply.ok();
    REPLIED
}

fn get(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let keys_max = cx.engine.settings.hotkeys_top_k() as usize;
    match cx.engine.hot_keys.session() {
        Some(session) => reply_session(cx, &session),
        None if keys_max > 0 => reply_requests(cx, keys_max),
        None => cx.reply.null(),
    }
    REPLIED
}

/// The reply of Valkey: requests a second for each key.
fn reply_requests(cx: &mut Ctx<'_>, keys_max: usize) {
    let hottest = cx.engine.store.activity.hottest(keys_max, cx.now_ms());
    cx.reply.array(hottest.len());
    for hot in hottest {
        cx.reply.map(3);
        cx.reply.text("key");
        cx.reply.bulk(&hot.key);
        cx.reply.text("db");
        cx.reply.int(hot.db.into());
        cx.reply.text("qps");
        cx.reply.int(hot.per_second.ceil() as i64);
    }
}

/// The reply of Redis: the costs of all commands, and the keys with the highest.
fn reply_session(cx: &mut Ctx<'_>, session: &HotKeySession) {
    let options = &session.options;
    let (has_slots, is_sampled) = (!options.slots.is_empty(), options.sample_ratio > 1);
    let cpu = session.cpu();
    let millis = |time: Duration| time.as_millis() as u64;
    let sums = [
        ("sampled-commands-selected-slots-us", session.sampled.micros, has_slots && is_sampled),
        ("all-commands-selected-slots-us", session.selected.micros, has_slots),
        ("all-commands-all-slots-us", session.all.micros, true),
        ("net-bytes-sampled-commands-selected-slots", session.sampled.bytes, has_slots && is_sampled),
        ("net-bytes-all-commands-selected-slots", session.selected.bytes, has_slots),
        ("net-bytes-all-commands-all-slots", session.all.bytes, true),
        ("collection-start-time-unix-ms", session.started_ms, true),
        ("collection-duration-ms", millis(session.elapsed()), true),
        ("total-cpu-time-user-ms", millis(cpu.0), options.by_cpu),
        ("total-cpu-time-sys-ms", millis(cpu.1), options.by_cpu),
        ("total-net-bytes", session.selected.bytes, options.by_net),
    ];
    let lists =
        [("by-cpu-time-us", &session.by_cpu, options.by_cpu), ("by-net-bytes", &session.by_net, options.by_net)];
    let shown = sums.iter().filter(|(.., is_shown)| *is_shown).count() + lists.iter().filter(|list| list.2).count();
    cx.reply.array(1);
    cx.reply.map(3 + shown);
    cx.reply.text("tracking-active");
    cx.reply.int(session.is_active().into());
    cx.reply.text("sample-ratio");
    cx.reply.int(options.sample_ratio as i64);
    cx.reply.text("selected-slots");
    reply_slots(cx, &options.slots);
    for (name, value, _) in sums.into_iter().filter(|(.., is_shown)| *is_shown) {
        cx.reply.text(name);
        cx.reply.int(value as i64);
    }
    for (name, keys, _) in lists.into_iter().filter(|list| list.2) {
        cx.reply.text(name);
        reply_keys(cx, keys, options.count);
    }
}

fn reply_keys(cx: &mut Ctx<'_>, keys: &FrequentKeys, keys_max: usize) {
    let largest = keys.largest(keys_max);
    cx.reply.array(2 * largest.len());
    for (key, amount) in largest {
        cx.reply.bulk(key);
        cx.reply.int(amount as i64);
    }
}

/// Ranges of slots. A range of one slot has a single element.
fn reply_slots(cx: &mut Ctx<'_>, slots: &BTreeSet<u16>) {
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    for &slot in slots {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == slot => *last = slot,
            _ => ranges.push((slot, slot)),
        }
    }
    if ranges.is_empty() {
        ranges.push((0, SLOTS as u16 - 1));
    }
    cx.reply.array(ranges.len());
    for (first, last) in ranges {
        cx.reply.array(if first == last { 1 } else { 2 });
        cx.reply.int(first.into());
        if first != last {
            cx.reply.int(last.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    #[test]
    fn arguments_are_checked_as_in_redis() {
        const METRICS: &str = "-ERR METRICS parameter is required";
        const COUNT: &str = "-ERR METRICS count must be > 0 and <= 2";
        const MISMATCH: &str = "-ERR METRICS count does not match number of metric types provided";
        const DURATION: &str = "-ERR DURATION must be between 1 and 1000000";
        const SAMPLE: &str = "-ERR SAMPLE ratio must be positive";
        let mut client = TestClient::new();
        for (words, expected) in [
            ("", METRICS),
            ("METRICS", METRICS),
            ("COUNT 5 METRICS 1 CPU", METRICS),
            ("METRICS 0", COUNT),
            ("METRICS 3 CPU NET", COUNT),
            ("METRICS x CPU", COUNT),
            ("METRICS 1", MISMATCH),
            ("METRICS 2 CPU", MISMATCH),
            ("METRICS 2 CPU CPU", "-ERR METRICS CPU defined more than once!"),
            ("METRICS 2 NET NET", "-ERR METRICS NET defined more than once!"),
            ("METRICS 1 X", "-ERR METRICS no valid metrics passed. Supported: CPU|NET"),
            ("METRICS 1 CPU NET", "-ERR syntax error"),
            ("METRICS 2 CPU COUNT 5", "-ERR syntax error"),
            ("METRICS 1 CPU COUNT", "-ERR syntax error"),
            ("METRICS 1 CPU COUNT 65", "-ERR COUNT must be between 1 and 64"),
            ("METRICS 1 CPU DURATION 0", DURATION),
            ("METRICS 1 CPU DURATION 1000001", DURATION),
            ("METRICS 1 CPU SAMPLE 0", SAMPLE),
            ("METRICS 1 CPU SAMPLE 2147483648", SAMPLE),
            ("METRICS 1 CPU SLOTS", "-ERR syntax error"),
            ("METRICS 1 CPU SLOTS 1 5", "-ERR SLOTS parameter cannot be used in non-cluster mode"),
        ] {
            client.check(&format!("HOTKEYS START {words}"), expected);
        }
        for words in ["METRICS 2 CPU X", "METRICS 1 cpu count 3 count 64", "METRICS 1 NET DURATION 1000000 SAMPLE 3"] {
            client.check(&format!("HOTKEYS START {words}"), "+OK");
            client.check("HOTKEYS START", "-ERR hotkey tracking session already in progress");
            client.check("HOTKEYS STOP", "+OK");
        }
        client.check("HOTKEYS GET x", "-ERR wrong number of arguments for 'hotkeys|get' command");
    }

    #[test]
    fn slots_are_checked_as_in_redis() {
        let mut client = TestClient::in_cluster();
        for (slots, expected) in [
            ("2 5", "-ERR not enough slot numbers provided"),
            ("0", "-ERR SLOTS count must be between 1 and 16384"),
            ("1 16384", "-ERR Invalid or out of range slot"),
            ("2 5 5", "-ERR duplicate slot number"),
            ("1 5 6", "-ERR syntax error"),
        ] {
            client.check(&format!("HOTKEYS START METRICS 1 NET SLOTS {slots}"), expected);
        }
        client.check("HOTKEYS START METRICS 1 NET SLOTS 4 866 9 8 7 SAMPLE 1", "+OK");
        let reply = client.run("HOTKEYS GET").replace("\r\n", " ");
        assert!(reply.contains("selected-slots *2 *2 :7 :9 *1 :866 "), "{reply}");
    }

    #[test]
    fn a_session_measures_traffic_and_ends() {
        let mut client = TestClient::new();
        for (line, expected) in [
            ("HOTKEYS GET", "$-1"),
            ("HOTKEYS STOP", "$-1"),
            ("HOTKEYS RESET", "+OK"),
            ("HOTKEYS START METRICS 1 NET COUNT 2", "+OK"),
            ("HOTKEYS RESET", "-ERR hotkey tracking session in progress, stop tracking first"),
            ("MSET a 1 b 22", "+OK"),
            ("GET a", "$1 1"),
            ("PING", "+PONG"),
            ("SET c 1", "+OK"),
            ("MULTI", "+OK"),
            ("GET b", "+QUEUED"),
            ("EXEC", "*1 $2 22"),
            ("HOTKEYS STOP", "+OK"),
            ("GET a", "$1 1"),
        ] {
            client.check(line, expected);
        }
        let reply = client.run("HOTKEYS GET").replace("\r\n", " ");
        assert!(reply.starts_with("*1 *18 $15 tracking-active :0 $12 sample-ratio :1 $14 selected-slots *1 *2 :0"));
        assert!(reply.ends_with("$15 total-net-bytes :135 $12 by-net-bytes *4 $1 b :52 $1 a :51 "), "{reply}");
        client.check("HOTKEYS RESET", "+OK");
        client.check("HOTKEYS GET", "$-1");
    }

    #[test]
    fn valkeys_form_lists_requests() {
        let mut client = TestClient::stopped_at(1_700_000_000_000);
        client.check("CONFIG SET hotkeys-top-k 1", "+OK");
        client.check("HOTKEYS GET", "*0");
        (0..30).for_each(|_| client.check("GET missing", "$-1"));
        client.check("SET other 1", "+OK");
        client.check("HOTKEYS GET", "*1 *6 $3 key $7 missing $2 db :0 $3 qps :30");
    }
}
