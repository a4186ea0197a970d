//! The result of a demo, as JSON or as charts of at most 80 columns. All charts of a report have the same scales.

use serde_json::Value;
use std::fmt::Write as _;
use std::time::Duration;

/// The greatest number of bars in a chart. Each shows the queries of one bucket of time.
const BARS_MAX: usize = 50;
/// A bucket is a multiple of this.
const BUCKET_STEP_MS: usize = 50;
/// The lines of a chart.
const HEIGHT: usize = 3;
/// A cell that is filled by zero to eight eighths.
const CELLS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

const BOLD: u8 = 1;
const RED: u8 = 31;
const GREEN: u8 = 32;

/// What clients have counted.
#[derive(Default)]
pub struct Measurement {
    pub duration: Duration,
    pub gets: u64,
    pub longest_get: Duration,
    /// When each query reached the database, since the start of the round.
    pub queries: Vec<Duration>,
}

impl Measurement {
    pub fn count_get(&mut self, took: Duration) {
        self.gets += 1;
        self.longest_get = self.longest_get.max(took);
    }

    /// The most queries within any one second.
    pub fn peak_per_second(&self) -> usize {
        let mut times = self.queries.clone();
        times.sort_unstable();
        let from = |first: usize| times[first..].partition_point(|time| *time < times[first] + Duration::from_secs(1));
        (0..times.len()).map(from).max().unwrap_or(0)
    }

    /// The queries in each bucket. The last one includes those of GETs that were answered after the end.
    fn buckets(&self, bucket_ms: usize) -> Vec<usize> {
        let last = millis(self.duration).saturating_sub(1) / bucket_ms;
        let mut counts = vec![0; last + 1];
        for time in &self.queries {
            counts[(millis(*time) / bucket_ms).min(last)] += 1;
        }
        counts
    }
}

pub struct Round {
    pub name: String,
    pub measured: Measurement,
    /// An object with the fields that only this scenario has in JSON.
    pub details: Value,
}

pub struct Report {
    pub summary: String,
    /// Labels for the time axis, in order.
    pub events: Vec<(Duration, &'static str)>,
    /// The first round is the one without protection.
    pub rounds: Vec<Round>,
    /// Introduces `command`, which turns the protection on.
    pub advice: &'static str,
    pub command: String,
}

impl Report {
    pub fn text(&self, has_colours: bool) -> String {
        let paint =
            |code: u8, text: &str| if has_colours { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() };
        let bucket_ms = self.bucket_ms();
        let charts: Vec<Vec<usize>> = self.rounds.iter().map(|round| round.measured.buckets(bucket_ms)).collect();
        let top = charts.iter().flatten().copied().max().unwrap_or(0).max(1);
        let width = charts.iter().map(Vec::len).max().unwrap_or(0);
        let mut text = format!("{}\nEach bar shows the database's queries in {bucket_ms}ms.\n\n", self.summary);
        for (index, (Round { name, measured, .. }, counts)) in self.rounds.iter().zip(&charts).enumerate() {
            let colour = if index == 0 { RED } else { GREEN };
            let margins: [(String, String); HEIGHT] = [
                (format!("{top} ┤"), format!("{:>7} queries", measured.queries.len())),
                ("│".to_owned(), format!("{:>7} GETs", measured.gets)),
                ("0 ┤".to_owned(), format!("{:>5}ms longest GET", millis(measured.longest_get))),
            ];
            let _ = writeln!(text, "{}", paint(BOLD, name));
            for ((left, right), level) in margins.iter().zip((0..HEIGHT).rev()) {
                let cells: String = counts.iter().map(|count| cell(*count, top, level)).collect();
                let cells = paint(colour, &format!("{cells:width$}"));
                let _ = writeln!(text, "{left:>6}{cells} {right}");
            }
        }
        let _ = writeln!(text, "     └{} {:?}", "─".repeat(width), Duration::from_millis((width * bucket_ms) as u64));
        if !self.events.is_empty() {
            let labels = self.events.iter().fold(String::new(), |before, (time, label)| {
                let column = millis(*time) / bucket_ms;
                format!("{before:column$}^ {label} ")
            });
            let _ = writeln!(text, "      {}", labels.trim_end());
        }
        let _ = writeln!(text, "\n{}\n  {}", self.advice, paint(BOLD, &self.command));
        text
    }

    /// An array with an object for each round.
    pub fn json(&self) -> String {
        let bucket_ms = self.bucket_ms();
        let objects = self.rounds.iter().map(|Round { measured, details, .. }| {
            let mut object = details.clone();
            object["gets"] = Value::from(measured.gets);
            object["queries"] = Value::from(measured.queries.len());
            object["longest_get_ms"] = Value::from(millis(measured.longest_get));
            object["queries_per_second_max"] = Value::from(measured.peak_per_second());
            object["bucket_ms"] = Value::from(bucket_ms);
            object["queries_per_bucket"] = Value::from(measured.buckets(bucket_ms));
            object
        });
        format!("{}\n", Value::Array(objects.collect()))
    }

    fn bucket_ms(&self) -> usize {
        let longest = self.rounds.iter().map(|round| millis(round.measured.duration)).max().unwrap_or(0);
        longest.div_ceil(BARS_MAX).max(1).next_multiple_of(BUCKET_STEP_MS)
    }
}

/// The part of a bar at `level` lines above the bottom. Bars are rounded up, so that a single query is visible.
fn cell(count: usize, top: usize, level: usize) -> char {
    let eighths = (count * HEIGHT * 8).div_ceil(top);
    if count == 0 && level == 0 { '.' } else { CELLS[eighths.saturating_sub(level * 8).min(8)] }
}

fn millis(duration: Duration) -> usize {
    duration.as_millis() as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// `bursts` has times in milliseconds, each with a number of queries.
    fn round(name: &str, duration_ms: u64, bursts: &[(u64, usize)]) -> Round {
        let queries = bursts.iter().flat_map(|&(time, count)| vec![Duration::from_millis(time); count]).collect();
        let duration = Duration::from_millis(duration_ms);
        let measured = Measurement { duration, gets: 900, longest_get: Duration::from_millis(7), queries };
        Round { name: name.to_owned(), measured, details: json!({ "rule": name }) }
    }

    fn report(rounds: Vec<Round>) -> Report {
        let events = vec![(Duration::from_millis(100), "crash")];
        Report { summary: "Summary.".to_owned(), events, rounds, advice: "Run:", command: "larder".to_owned() }
    }

    #[test]
    fn rounds_share_both_scales() {
        let without = round("without", 300, &[(100, 240), (150, 120), (200, 30)]);
        let with = round("with", 250, &[(100, 80), (150, 1)]);
        let expected = "\
Summary.
Each bar shows the database's queries in 50ms.

without
 240 ┤  █        390 queries
     │  █▄       900 GETs
   0 ┤..██▃.     7ms longest GET
with
 240 ┤            81 queries
     │           900 GETs
   0 ┤..█▁.      7ms longest GET
     └────── 300ms
        ^ crash

Run:
  larder
";
        assert_eq!(report(vec![without, with]).text(false), expected);
    }

    #[test]
    fn charts_of_any_duration_and_height_fit_80_columns() {
        for duration_ms in [0, 1, 5000, 10_000, 10_001, 29_999] {
            for count in [0, 1, 9999] {
                let text = report(vec![round("a", duration_ms, &[(duration_ms, count)])]).text(false);
                assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
                assert_eq!(text.contains('█'), count > 0, "{text}");
            }
        }
    }

    #[test]
    fn colours_do_not_change_the_layout() {
        let report = report(vec![round("a", 300, &[(0, 9)]), round("b", 100, &[])]);
        let mut text = report.text(true);
        for code in ["\x1b[0m", "\x1b[1m", "\x1b[31m", "\x1b[32m"] {
            assert!(text.contains(code), "{text}");
            text = text.replace(code, "");
        }
        assert_eq!(text, report.text(false));
    }

    #[test]
    fn the_peak_is_found_across_the_borders_of_seconds() {
        assert_eq!(round("a", 3000, &[(1100, 4), (100, 3), (900, 5), (1900, 1)]).measured.peak_per_second(), 9);
        assert_eq!(round("a", 3000, &[]).measured.peak_per_second(), 0);
    }

    #[test]
    fn json_counts_late_queries_in_the_last_bucket() {
        let text = report(vec![round("a", 150, &[(49, 2), (400, 1)])]).json();
        let expected = json!([{
            "rule": "a", "gets": 900, "queries": 3, "longest_get_ms": 7,
            "queries_per_second_max": 3, "bucket_ms": 50, "queries_per_bucket": [2, 0, 1],
        }]);
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), expected);
    }
}
