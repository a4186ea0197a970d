//! `LATENCY`: latency spikes by event, and the latency distribution of commands.

use super::*;
use crate::table;
use larder_engine::command_info::CommandInfo;
use larder_observe::latency::LatencySeries;

pub const LATENCY: Command = Command {
    name: "LATENCY",
    reach: Some(Reach::ThisNode),
    summary: "Returns information about latency spikes and the latency of commands.",
    complexity: "Depends on subcommand.",
    since: "2.8.13",
    subcommands: &[
        Command { name: "DOCTOR", run: doctor, summary: "Returns a diagnosis of latency spikes, with advice.", ..ROW },
        Command {
            name: "GRAPH",
            run: graph,
            summary: "Returns a graph of the latency spikes of an event.",
            args: &[text("event")],
            ..ROW
        },
        Command {
            run: |cx, _| {
                help(
                    cx,
                    "LATENCY",
                    &[
                        "DOCTOR",
                        "    Returns a diagnosis of latency spikes, with advice.",
                        "GRAPH <event>",
                        "    Returns a graph of the spikes of an event.",
                        "HISTORY <event>",
                        "    Returns the spikes of an event: Unix timestamp and milliseconds.",
                        "LATEST",
                        "    Returns the latest and the highest spike of each event.",
                        "RESET [<event> ...]",
                        "    Resets the spikes of some events, or of all.",
                        "HISTOGRAM [<command> ...]",
                        "    Returns the cumulative latency distribution of some commands, or of all",
                        "    that were called, in microseconds.",
                    ],
                )
            },
            since: "2.8.13",
            ..HELP
        },
        Command {
            name: "HISTOGRAM",
            run: histogram,
            summary: "Returns the latency distribution of commands.",
            complexity: "O(N) where N is the number of commands with latency information being retrieved.",
            since: "7.0.0",
            args: &[text("command").optional().many()],
            ..ROW
        },
        Command {
            name: "HISTORY",
            run: history,
            summary: "Returns the latency spikes of an event.",
            args: &[text("event")],
            ..ROW
        },
        Command {
            name: "LATEST",
            run: latest,
            summary: "Returns the latest and the highest latency spike of each event.",
            ..ROW
        },
        Command {
            name: "RESET",
            run: reset,
            summary: "Resets the latency spikes of some events, or of all.",
            args: &[text("event").optional().many()],
            tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
            ..ROW
        },
    ],
    ..SERVER
};

const ROW: Command = Command {
    since: "2.8.13",
    flags: ADMIN,
    tips: &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"],
    ..SERVER
};

fn latest(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let all = cx.engine.latency.all();
    cx.reply.array(all.len());
    for (event, series) in &all {
        let (second, ms) = series.samples.last().copied().unwrap_or_default();
        cx.reply.array(4);
        cx.reply.text(event);
        cx.reply.int(second as i64);
        cx.reply.int(ms as i64);
        cx.reply.int(series.worst_ms as i64);
    }
    REPLIED
}

fn history(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let event = String::from_utf8_lossy(args.word()?);
    let samples = cx.engine.latency.history(&event).unwrap_or_default().samples;
    cx.reply.array(samples.len());
    for (second, ms) in samples {
        cx.reply.array(2);
        cx.reply.int(second as i64);
        cx.reply.int(ms as i64);
    }
    REPLIED
}

fn reset(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let events: Vec<String> = args.rest().map(|word| String::from_utf8_lossy(word).into_owned()).collect();
    cx.reply.count(cx.engine.latency.reset(&events));
    REPLIED
}

fn graph(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let word = args.word()?;
    let event = String::from_utf8_lossy(word);
    let Some(series) = cx.engine.latency.history(&event).filter(|series| !series.samples.is_empty()) else {
        return Err(ErrorReply::Bytes([b"ERR No samples available for event '", word, b"'"].concat()));
    };
    let text = drawing(&event, &series, cx.now_ms() / 1000);
    cx.reply.verbatim(&text);
    REPLIED
}

/// The maximum number of spikes in a graph. The latest ones are shown.
const COLUMNS: usize = 80;

/// The height of the tallest bar in lines.
const ROWS: u64 = 4;

/// Draws spikes as vertical bars, with the age of each below it.
fn drawing(event: &str, series: &LatencySeries, now_s: u64) -> String {
    let shown = &series.samples[series.samples.len().saturating_sub(COLUMNS)..];
    let high = shown.iter().map(|(_, ms)| *ms).max().unwrap_or(0);
    let low = shown.iter().map(|(_, ms)| *ms).min().unwrap_or(0);
    let worst = series.worst_ms;
    let mut text = format!("{event} - high {high} ms, low {low} ms (all time high {worst} ms)\n");
    text.extend(std::iter::repeat_n('-', COLUMNS));
    text.push('\n');
    for row in (0..ROWS).rev() {
        let bars: String = shown.iter().map(|(_, ms)| bar(*ms, high, row)).collect();
        text.push_str(bars.trim_end());
        text.push('\n');
    }
    let ages: Vec<Vec<char>> = shown.iter().map(|(second, _)| age(now_s.saturating_sub(*second))).collect();
    text.push('\n');
    for line in 0..ages.iter().map(Vec::len).max().unwrap_or(0) {
        let letters: String = ages.iter().map(|age| age.get(line).copied().unwrap_or(' ')).collect();
        text.push_str(letters.trim_end());
        text.push('\n');
    }
    text
}

/// The character of a bar in a row, counted from the bottom: full, half or empty. Every bar is at least half a cell
/// high.
fn bar(ms: u64, high: u64, row: u64) -> char {
    let halves = (ms * ROWS * 2).div_ceil(high.max(1)).max(1);
    match halves.saturating_sub(row * 2) {
        0 => ' ',
        1 => '.',
        _ => '#',
    }
}

/// Formats an age in one unit, such as `7s` or `3h`.
fn age(seconds: u64) -> Vec<char> {
    let text = match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..86_400 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    };
    text.chars().collect()
}

fn doctor(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let text = diagnosis(&cx.engine.latency.all(), cx.engine.tuning.latency_threshold_ms());
    cx.reply.verbatim(&text);
    REPLIED
}

fn diagnosis(all: &[(&'static str, LatencySeries)], threshold_ms: u64) -> String {
    if threshold_ms == 0 && all.is_empty() {
        return "Latency monitoring is off: latency-monitor-threshold is 0. \
                CONFIG SET latency-monitor-threshold <milliseconds> turns it on.\n"
            .to_owned();
    }
    if all.is_empty() {
        return format!("No latency spikes of {threshold_ms} ms or more.\n");
    }
    let mut text = String::from("Latency spikes:\n");
    for (event, series) in all {
        let count = series.samples.len().max(1) as u64;
        let mean = series.samples.iter().map(|(_, ms)| ms).sum::<u64>() / count;
        let last = series.samples.last().map_or(0, |(second, _)| *second);
        let first = series.samples.first().map_or(0, |(second, _)| *second);
        let period = last.saturating_sub(first) as f64 / count as f64;
        text.push_str(&format!(
            "* {event}: {count} spikes, {mean} ms on average, {} ms at worst, one every {period:.1} seconds.\n",
            series.worst_ms
        ));
    }
    text.push_str(
        "What to do:\n\
         * SLOWLOG GET shows which commands were slow; slowlog-log-slower-than should be no more than the threshold.\n\
         * Commands that visit every key (KEYS, FLUSHALL, DEBUG) and very large values delay all others.\n\
         * Swapping, or sharing processors with other machines, interrupts every process from time to time.\n",
    );
    text
}

fn histogram(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let rows: Vec<&'static CommandInfo> = if args.is_empty() {
        table::all_with_subcommands().collect()
    } else {
        args.rest().filter_map(named).flat_map(|found| std::iter::once(found).chain(&found.subcommands)).collect()
    };
    let called = rows.into_iter().map(|found| (found, cx.engine.stats.latency(found.stats_index)));
    let called: Vec<_> = called.filter(|(_, distribution)| distribution.calls() > 0).collect();
    cx.reply.map(called.len());
    for (found, distribution) in &called {
        let powers = distribution.cumulative();
        cx.reply.text(&found.name);
        cx.reply.map(2);
        cx.reply.text("calls");
        cx.reply.int(distribution.calls() as i64);
        cx.reply.text("histogram_usec");
        cx.reply.map(powers.len());
        for (micros, calls) in powers {
            cx.reply.int(micros as i64);
            cx.reply.int(calls as i64);
        }
    }
    REPLIED
}

/// Finds a command by name, or a subcommand by a name such as `config|get`.
fn named(word: &[u8]) -> Option<&'static CommandInfo> {
    let mut parts = word.splitn(2, |&byte| byte == b'|');
    let found = table::find(parts.next()?)?;
    parts.next().map_or(Some(found), |sub| found.subcommand(sub))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spikes_are_drawn_with_their_ages() {
        let series = LatencySeries { samples: vec![(1000, 10), (1050, 40), (1060, 20)], worst_ms: 50 };
        let text = drawing("command", &series, 1120);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "command - high 40 ms, low 10 ms (all time high 50 ms)");
        assert_eq!(lines[2..6], [" #", " #", " ##", "###"]);
        assert_eq!(lines[7..], ["211", "mmm"]);
    }

    #[test]
    fn the_doctor_explains_how_to_turn_monitoring_on() {
        assert!(diagnosis(&[], 0).contains("latency-monitor-threshold is 0"));
        assert!(diagnosis(&[], 5).contains("No latency spikes"));
        let series = LatencySeries { samples: vec![(10, 4), (14, 6)], worst_ms: 9 };
        assert!(
            diagnosis(&[("command", series)], 1)
                .contains("command: 2 spikes, 5 ms on average, 9 ms at worst, one every 2.0")
        );
    }
}
