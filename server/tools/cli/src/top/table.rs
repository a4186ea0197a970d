//! The texts of `larder top`: headers, tables and JSON.

use larder_base::memory;
use larder_base::number::round_to;
use larder_base::quote::is_unprintable;
use larder_engine::top_report::{KeyRow, NodeTotals, PrefixRow, TopReport, TopRows, TopView, hit_percent};
use larder_store::KeyStats;
use serde_json::{Value, json};
use std::time::Duration;

/// The least width of the first column, which has the names.
const NAME_WIDTH_MIN: usize = 12;

/// A value with the number to sort by.
struct TableCell {
    text: String,
    order: f64,
}

impl TableCell {
    fn number(value: u64) -> TableCell {
        TableCell { text: with_separators(value), order: value as f64 }
    }

    fn size(bytes: u64) -> TableCell {
        TableCell { text: memory::rounded(bytes), order: bytes as f64 }
    }

    /// A value with one decimal; a dash if there is none.
    fn decimal(value: Option<f64>) -> TableCell {
        TableCell { text: value.map_or("-".to_owned(), |value| format!("{value:.1}")), order: value.unwrap_or(-1.0) }
    }
}

/// A report as a table. The first column has names, the others can be sorted by.
pub struct Table {
    pub titles: &'static [&'static str],
    rows: Vec<(String, Vec<TableCell>)>,
}

impl Table {
    /// The column by which a view is sorted at first.
    pub const FIRST_SORTED: usize = 1;

    pub fn of(report: &TopReport) -> Table {
        let (titles, rows): (&[&str], _) = match &report.rows {
            TopRows::Prefixes(rows) => (
                &["prefix", "memory", "%", "entries", "hits", "misses", "hit %", "evicted", "expired"],
                rows.iter().map(|row| prefix_row(row, report.totals.memory)).collect(),
            ),
            TopRows::Keys(rows) if report.view == TopView::Big => {
                (&["key", "memory", "requests/s", "type", "db"], rows.iter().map(|row| key_row(row, true)).collect())
            }
            TopRows::Keys(rows) => {
                (&["key", "requests/s", "memory", "type", "db"], rows.iter().map(|row| key_row(row, false)).collect())
            }
        };
        Table { titles, rows }
    }

    /// Sorts by a column, the largest value first.
    pub fn sort(&mut self, column: usize) {
        self.rows.sort_by(|(_, one), (_, other)| other[column - 1].order.total_cmp(&one[column - 1].order));
    }

    /// The titles and rows as lines of text, no wider than `width`. The column `sorted` is marked.
    pub fn lines(&self, width: Option<usize>, sorted: Option<usize>) -> Vec<String> {
        let mark = |at: usize, title: &str| if sorted == Some(at) { format!("{title}*") } else { title.to_owned() };
        let titles: Vec<String> = self.titles.iter().enumerate().map(|(at, title)| mark(at, title)).collect();
        let widths: Vec<usize> = (1..titles.len())
            .map(|at| {
                self.rows.iter().map(|(_, cells)| cells[at - 1].text.len()).max().unwrap_or(0).max(titles[at].len())
            })
            .collect();
        let others: usize = widths.iter().map(|width| width + 2).sum();
        let longest = self.rows.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
        let room = width.map_or(usize::MAX, |width| width.saturating_sub(others));
        let name_width = longest.min(room).max(NAME_WIDTH_MIN);
        let line = |name: &str, cells: &mut dyn Iterator<Item = &str>| {
            let mut line = format!("{:name_width$}", shortened(name, name_width));
            for (cell, width) in cells.zip(&widths) {
                line.push_str(&format!("  {cell:>width$}"));
            }
            width.map_or(line.clone(), |width| line.chars().take(width).collect())
        };
        let mut lines = vec![line(&titles[0], &mut titles[1..].iter().map(String::as_str))];
        lines.extend(self.rows.iter().map(|(name, cells)| line(name, &mut cells.iter().map(|cell| &cell.text[..]))));
        lines
    }
}

fn prefix_row(PrefixRow { prefix, stats }: &PrefixRow, memory: u64) -> (String, Vec<TableCell>) {
    let name = if prefix.is_empty() { "(others)".to_owned() } else { printable(prefix) };
    let cells = vec![
        TableCell::size(stats.bytes),
        TableCell::decimal(hit_percent(stats.bytes.min(memory), memory.saturating_sub(stats.bytes))),
        TableCell::number(stats.entries),
        TableCell::number(stats.hits),
        TableCell::number(stats.misses),
        TableCell::decimal(hit_percent(stats.hits, stats.misses)),
        TableCell::number(stats.evicted),
        TableCell::number(stats.expired),
    ];
    (name, cells)
}

fn key_row(row: &KeyRow, is_by_size: bool) -> (String, Vec<TableCell>) {
    let mut cells = vec![
        TableCell::decimal(Some(row.requests_per_second)),
        TableCell::size(row.bytes),
        TableCell { text: row.kind.clone(), order: 0.0 },
        TableCell::number(row.db),
    ];
    if is_by_size {
        cells.swap(0, 1);
    }
    (printable(&row.key), cells)
}

/// The lines above the table. With earlier totals and the time since then, rates and the hit ratio are recent.
pub fn header(at: &str, totals: &NodeTotals, before: Option<(NodeTotals, Duration)>) -> Vec<String> {
    let nodes = if totals.nodes > 1 { format!("{} nodes through {at}", totals.nodes) } else { at.to_owned() };
    let (earlier, seconds) = before.map_or((NodeTotals::default(), None), |(earlier, since)| {
        (earlier, Some(since.as_secs_f64()).filter(|seconds| *seconds > 0.0))
    });
    // After a restart or `CONFIG RESETSTAT`, totals are smaller than before.
    let since = |now: u64, then: u64| if now >= then { now - then } else { now };
    let recent = (since(totals.hits, earlier.hits), since(totals.misses, earlier.misses));
    let percent = hit_percent(recent.0, recent.1).or(hit_percent(totals.hits, totals.misses));
    let hit_ratio = percent.map_or("-".to_owned(), |percent| format!("{percent:.1} %"));
    let evicted = match seconds {
        Some(seconds) => {
            let rate = since(totals.evicted, earlier.evicted) as f64 / seconds;
            format!("{}/s", with_separators(rate.round() as u64))
        }
        None => with_separators(totals.evicted),
    };
    let memory = match totals.memory_max {
        0 => memory::rounded(totals.memory),
        max => format!("{} of {}", memory::rounded(totals.memory), memory::rounded(max)),
    };
    let saved = match totals.compression_saved {
        0 => String::new(),
        bytes => format!(" (compression saves {})", memory::rounded(bytes)),
    };
    let requests = with_separators(totals.requests_per_second);
    vec![
        format!("{nodes}: {requests} requests/s, hit ratio {hit_ratio}"),
        format!("memory {memory}{saved}, {} entries, evicted {evicted}", with_separators(totals.entries)),
    ]
}

/// The reports as one JSON object.
pub fn json(reports: &[TopReport]) -> String {
    let totals: Value = reports.first().into_iter().flat_map(|report| report.totals.fields()).collect();
    let mut object = json!({ "totals": totals });
    for report in reports {
        let rows: Vec<Value> = match &report.rows {
            TopRows::Prefixes(rows) => rows.iter().map(json_prefix).collect(),
            TopRows::Keys(rows) => rows.iter().map(json_key).collect(),
        };
        object[report.view.name()] = Value::Array(rows);
    }
    format!("{object}\n")
}

fn json_prefix(PrefixRow { prefix, stats }: &PrefixRow) -> Value {
    let mut object = json!({ "prefix": String::from_utf8_lossy(prefix) });
    for (name, value) in KeyStats::NAMES.into_iter().zip(stats.values()) {
        object[name] = json!(value);
    }
    object["hit_percent"] = json!(hit_percent(stats.hits, stats.misses).map(|percent| round_to(percent, 1)));
    object
}

fn json_key(row: &KeyRow) -> Value {
    json!({
        "key": String::from_utf8_lossy(&row.key),
        "db": row.db,
        "type": row.kind,
        "bytes": row.bytes,
        "requests_per_second": round_to(row.requests_per_second, 1),
    })
}

/// A name without control characters, which could change the terminal.
fn printable(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_unprintable(letter) { shown.extend(letter.escape_default()) } else { shown.push(letter) }
    }
    shown
}

/// The start and the end of a text that is too long.
fn shortened(text: &str, width: usize) -> String {
    let len = text.chars().count();
    if len <= width {
        return text.to_owned();
    }
    let (start, end) = (width / 2, width - width / 2 - 1);
    text.chars().take(start).chain(['…']).chain(text.chars().skip(len - end)).collect()
}

/// A number with a comma after every three digits.
fn with_separators(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> TopReport {
        let row = |prefix: &str, entries, bytes, hits, misses| PrefixRow {
            prefix: prefix.as_bytes().into(),
            stats: KeyStats { entries, bytes, hits, misses, ..KeyStats::default() },
        };
        let rows =
            vec![row("user:", 1_234_567, 3 << 29, 3, 1), row("a\x1b[2J\"/", 5, 900, 0, 0), row("", 1, 2048, 0, 9)];
        let totals = NodeTotals {
            nodes: 1,
            requests_per_second: 1500,
            hits: 3,
            misses: 10,
            memory: 2 << 30,
            memory_max: 4 << 30,
            evicted: 70,
            ..NodeTotals::default()
        };
        TopReport { totals, view: TopView::Prefixes, rows: TopRows::Prefixes(rows), count: None }
    }

    #[test]
    fn a_table_is_aligned_and_safe_to_print() {
        let lines = Table::of(&report()).lines(None, None);
        let expected = [
            "prefix           memory     %    entries  hits  misses  hit %  evicted  expired",
            "user:           1.5 GiB  75.0  1,234,567     3       1   75.0        0        0",
            "a\\u{1b}[2J\"/  900 bytes   0.0          5     0       0      -        0        0",
            "(others)        2.0 KiB   0.0          1     0       9    0.0        0        0",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn a_table_fits_the_terminal_and_can_be_sorted() {
        let mut table = Table::of(&report());
        table.sort(5);
        let lines = table.lines(Some(80), Some(5));
        assert!(lines[0].contains(" misses*") && lines[1].starts_with("(others)"), "{lines:?}");
        for width in [0, 10, 40, 80] {
            assert!(table.lines(Some(width), None).iter().all(|line| line.chars().count() <= width));
        }
        assert_eq!(shortened("shop:carts:of:today", 9), "shop…oday");
    }

    #[test]
    fn the_header_shows_recent_rates() {
        let totals = report().totals;
        assert_eq!(
            header("h:1", &totals, None),
            ["h:1: 1,500 requests/s, hit ratio 23.1 %", "memory 2.0 GiB of 4.0 GiB, 0 entries, evicted 70"]
        );
        let before = NodeTotals { hits: 2, misses: 10, evicted: 50, ..totals };
        let lines = header("h:1", &NodeTotals { nodes: 3, ..totals }, Some((before, Duration::from_secs(2))));
        assert_eq!(lines[0], "3 nodes through h:1: 1,500 requests/s, hit ratio 100.0 %");
        assert!(lines[1].ends_with("evicted 10/s"), "{lines:?}");
    }

    #[test]
    fn json_has_all_values() {
        let text = json(&[report()]);
        assert!(text.starts_with("{\"totals\":{\"nodes\":1,\"requests\":0,\"requests_per_second\":1500,\"hits\":3,"));
        assert!(text.contains(
            "{\"prefix\":\"a\\u001b[2J\\\"/\",\"entries\":5,\"bytes\":900,\"hits\":0,\"misses\":0,\"evicted\":0,\"expired\":0,\"compression_saved\":0,\"hit_percent\":null}"
        ));
    }
}
