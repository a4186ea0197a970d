//! The reply of `CACHE.TOP`. A node writes it, the reports of several nodes are merged for a cluster, and `larder top`
//! reads it.

use larder_request::reply::Reply;
use larder_store::KeyStats;
use larder_wire::resp::{self, Decoder};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

/// The maximum number of rows in a reply to a client.
pub const ROWS_MAX: usize = 1000;

/// What a report lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopView {
    Prefixes,
    /// The keys that are requested most.
    Keys,
    /// The largest keys.
    Big,
}

impl TopView {
    pub const ALL: [TopView; 3] = [TopView::Prefixes, TopView::Keys, TopView::Big];

    /// The name of the view in requests and replies.
    pub fn name(self) -> &'static str {
        match self {
            TopView::Prefixes => "prefixes",
            TopView::Keys => "keys",
            TopView::Big => "big",
        }
    }
}

/// Totals of the nodes in a report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeTotals {
    pub nodes: u64,
    pub requests: u64,
    pub requests_per_second: u64,
    pub hits: u64,
    pub misses: u64,
    pub evicted: u64,
    pub expired: u64,
    pub entries: u64,
    /// Bytes that the stores use, and their limits. A limit of 0 means none.
    pub memory: u64,
    pub memory_max: u64,
    /// Bytes that the compression of values saves.
    pub compression_saved: u64,
    /// How old the entries and bytes of the rows are.
    pub age_ms: u64,
}

impl NodeTotals {
    const NAMES: [&str; 12] = [
        "nodes",
        "requests",
        "requests_per_second",
        "hits",
        "misses",
        "evicted",
        "expired",
        "entries",
        "memory",
        "memory_max",
        "compression_saved",
        "age_ms",
    ];

    fn values_mut(&mut self) -> [&mut u64; 12] {
        [
            &mut self.nodes,
            &mut self.requests,
            &mut self.requests_per_second,
            &mut self.hits,
            &mut self.misses,
            &mut self.evicted,
            &mut self.expired,
            &mut self.entries,
            &mut self.memory,
            &mut self.memory_max,
            &mut self.compression_saved,
            &mut self.age_ms,
        ]
    }

    /// The values with their names.
    pub fn fields(mut self) -> [(&'static str, u64); 12] {
        let mut names = NodeTotals::NAMES.into_iter();
        self.values_mut().map(|value| (names.next().unwrap_or_default(), *value))
    }

    fn merge(&mut self, mut other: NodeTotals) {
        let age_ms = self.age_ms.max(other.age_ms);
        let pairs = self.values_mut().into_iter().zip(other.values_mut());
        pairs.for_each(|(value, other)| *value = value.saturating_add(*other));
        self.age_ms = age_ms;
    }
}

/// A prefix with the statistics of its keys. The prefix is empty for keys that belong to none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixRow {
    pub prefix: Box<[u8]>,
    pub stats: KeyStats,
}

/// One of the keys that are requested most, or of the largest ones.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyRow {
    pub key: Box<[u8]>,
    pub db: u64,
    /// The type of the value, or `none` if the key does not exist.
    pub kind: String,
    pub bytes: u64,
    pub requests_per_second: f64,
}

#[derive(Clone, Debug, PartialEq)]
pub enum TopRows {
    Prefixes(Vec<PrefixRow>),
    /// For [`TopView::Keys`] and [`TopView::Big`].
    Keys(Vec<KeyRow>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct TopReport {
    pub totals: NodeTotals,
    pub view: TopView,
    pub rows: TopRows,
    /// The number of rows that the client wants, if they are not selected yet. A node that asks for a client gets all
    /// rows, since it merges them with those of other nodes.
    pub count: Option<u64>,
}

/// The hit ratio in per cent; `None` without reads.
pub fn hit_percent(hits: u64, misses: u64) -> Option<f64> {
    let reads = hits.saturating_add(misses);
    (reads > 0).then(|| hits as f64 * 100.0 / reads as f64)
}

/// Rounds to one decimal, since more would pretend an accuracy that samples do not have.
fn rounded(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

impl TopReport {
    /// Selects the first rows: prefixes by size, keys by the view. Of several prefixes with the same keys, it keeps the
    /// longest.
    pub fn select(&mut self, count: u64) {
        let count = count as usize;
        match &mut self.rows {
            TopRows::Prefixes(rows) => {
                rows.sort_unstable_by(|one, other| one.prefix.cmp(&other.prefix));
                let is_replaced = |at: usize| {
                    let (row, next) = (&rows[at], rows.get(at + 1));
                    !row.prefix.is_empty()
                        && next.is_some_and(|next| next.prefix.starts_with(&row.prefix) && next.stats == row.stats)
                };
                let replaced: Vec<bool> = (0..rows.len()).map(is_replaced).collect();
                let mut replaced = replaced.into_iter();
                rows.retain(|_| !replaced.next().unwrap_or(false));
                rows.sort_by_key(|PrefixRow { stats, .. }| Reverse((stats.bytes, stats.hits + stats.misses)));
                rows.truncate(count);
            }
            TopRows::Keys(rows) => {
                match self.view {
                    TopView::Big => rows.sort_by_key(|row| Reverse(row.bytes)),
                    _ => rows.sort_by(|one, other| other.requests_per_second.total_cmp(&one.requests_per_second)),
                }
                rows.truncate(count);
            }
        }
        self.count = None;
    }

    /// Writes the report as a map. The last field has the rows and the name of the view.
    pub fn write(&self, reply: &mut Reply) {
        reply.map(NodeTotals::NAMES.len() + usize::from(self.count.is_some()) + 1);
        for (name, value) in self.totals.fields().into_iter().chain(self.count.map(|count| ("count", count))) {
            reply.text(name);
            reply.int(value as i64);
        }
        reply.text(self.view.name());
        match &self.rows {
            TopRows::Prefixes(rows) => {
                reply.array(rows.len());
                rows.iter().for_each(|row| row.write(reply));
            }
            TopRows::Keys(rows) => {
                reply.array(rows.len());
                rows.iter().for_each(|row| row.write(reply));
            }
        }
    }

    /// Reads a report; `None` if the reply is something else.
    pub fn read(reply: &resp::Reply) -> Option<TopReport> {
        let fields = fields_of(reply)?;
        let mut totals = NodeTotals::default();
        for (name, value) in NodeTotals::NAMES.into_iter().zip(totals.values_mut()) {
            *value = number(&fields, name)?;
        }
        let (view, rows) =
            TopView::ALL.into_iter().find_map(|view| Some((view, fields.get(view.name().as_bytes())?)))?;
        let rows = rows.as_slice()?;
        let rows = match view {
            TopView::Prefixes => TopRows::Prefixes(rows.iter().map(PrefixRow::read).collect::<Option<_>>()?),
            _ => TopRows::Keys(rows.iter().map(KeyRow::read).collect::<Option<_>>()?),
        };
        Some(TopReport { totals, view, rows, count: number(&fields, "count") })
    }

    fn merge(&mut self, other: TopReport) {
        self.totals.merge(other.totals);
        match (&mut self.rows, other.rows) {
            (TopRows::Prefixes(rows), TopRows::Prefixes(others)) => {
                let mut sums: BTreeMap<Box<[u8]>, KeyStats> = BTreeMap::new();
                for row in rows.drain(..).chain(others) {
                    *sums.entry(row.prefix).or_default() += row.stats;
                }
                rows.extend(sums.into_iter().map(|(prefix, stats)| PrefixRow { prefix, stats }));
            }
            (TopRows::Keys(rows), TopRows::Keys(others)) => rows.extend(others),
            _ => {}
        }
    }
}

/// Merges the encoded reports of several nodes. `None` if one of them is no report.
pub fn merge_replies(replies: &[&[u8]]) -> Option<Vec<u8>> {
    let mut merged: Option<TopReport> = None;
    let mut out = Reply::default();
    for encoded in replies {
        let mut decoder = Decoder::default();
        decoder.extend(encoded);
        let report = TopReport::read(&decoder.next().ok()??)?;
        out.set_protocol(if encoded.starts_with(b"%") { 3 } else { 2 });
        match &mut merged {
            Some(merged) => merged.merge(report),
            None => merged = Some(report),
        }
    }
    let mut merged = merged?;
    merged.select(merged.count.unwrap_or(ROWS_MAX as u64));
    merged.write(&mut out);
    Some(out.out)
}

impl PrefixRow {
    fn write(&self, reply: &mut Reply) {
        reply.map(KeyStats::NAMES.len() + 2);
        reply.text("prefix");
        reply.bulk(&self.prefix);
        for (name, value) in KeyStats::NAMES.into_iter().zip(self.stats.values()) {
            reply.text(name);
            reply.int(value as i64);
        }
        reply.text("hit_percent");
        match hit_percent(self.stats.hits, self.stats.misses) {
            Some(percent) => reply.double(rounded(percent)),
            None => reply.null(),
        }
    }

    fn read(reply: &resp::Reply) -> Option<PrefixRow> {
        let fields = fields_of(reply)?;
        let mut values = [0; KeyStats::NAMES.len()];
        for (name, value) in KeyStats::NAMES.into_iter().zip(&mut values) {
            *value = number(&fields, name)?;
        }
        let prefix = fields.get(&b"prefix"[..])?.as_bytes()?.into();
        Some(PrefixRow { prefix, stats: KeyStats::from_values(values) })
    }
}

impl KeyRow {
    fn write(&self, reply: &mut Reply) {
        reply.map(5);
        reply.text("key");
        reply.bulk(&self.key);
        reply.text("db");
        reply.int(self.db as i64);
        reply.text("type");
        reply.text(&self.kind);
        reply.text("bytes");
        reply.int(self.bytes as i64);
        reply.text("requests_per_second");
        reply.double(rounded(self.requests_per_second));
    }

    fn read(reply: &resp::Reply) -> Option<KeyRow> {
        let fields = fields_of(reply)?;
        let text = |name: &str| fields.get(name.as_bytes())?.as_bytes();
        let requests_per_second = match fields.get(&b"requests_per_second"[..])? {
            resp::Reply::Double(number) => *number,
            other => std::str::from_utf8(other.as_bytes()?).ok()?.parse().ok()?,
        };
        Some(KeyRow {
            key: text("key")?.into(),
            db: number(&fields, "db")?,
            kind: String::from_utf8_lossy(text("type")?).into_owned(),
            bytes: number(&fields, "bytes")?,
            requests_per_second,
        })
    }
}

/// The fields of a map. RESP2 sends a flat array.
fn fields_of(reply: &resp::Reply) -> Option<HashMap<&[u8], &resp::Reply>> {
    match reply {
        resp::Reply::Map(pairs) => pairs.iter().map(|(name, value)| Some((name.as_bytes()?, value))).collect(),
        resp::Reply::Array(words) if words.len().is_multiple_of(2) => {
            words.as_chunks::<2>().0.iter().map(|pair| Some((pair[0].as_bytes()?, &pair[1]))).collect()
        }
        _ => None,
    }
}

fn number(fields: &HashMap<&[u8], &resp::Reply>, name: &str) -> Option<u64> {
    u64::try_from(fields.get(name.as_bytes())?.as_int()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefix(prefix: &str, entries: u64, hits: u64) -> PrefixRow {
        let stats = KeyStats { entries, bytes: entries * 100, hits, ..KeyStats::default() };
        PrefixRow { prefix: prefix.as_bytes().into(), stats }
    }

    fn report(rows: TopRows, view: TopView) -> TopReport {
        let totals = NodeTotals { nodes: 1, hits: 5, memory: 1000, age_ms: 7, ..NodeTotals::default() };
        TopReport { totals, view, rows, count: Some(3) }
    }

    fn encoded(report: &TopReport, protocol: u8) -> Vec<u8> {
        let mut reply = Reply::default();
        reply.set_protocol(protocol);
        report.write(&mut reply);
        reply.out
    }

    fn decoded(reply: &[u8]) -> TopReport {
        let mut decoder = Decoder::default();
        decoder.extend(reply);
        TopReport::read(&decoder.next().unwrap().unwrap()).unwrap()
    }

    #[test]
    fn prefixes_of_nodes_are_added_up() {
        let one = vec![prefix("user:", 5, 50), prefix("shop:", 9, 0), prefix("shop:cart:", 9, 0), prefix("", 1, 0)];
        let other = vec![prefix("user:", 5, 7), prefix("shop:", 2, 0), prefix("shop:cart:", 2, 0), prefix("x:", 3, 0)];
        for protocol in [2, 3] {
            let reports = [one.clone(), other.clone()]
                .map(|rows| encoded(&report(TopRows::Prefixes(rows), TopView::Prefixes), protocol));
            let merged = merge_replies(&reports.iter().map(Vec::as_slice).collect::<Vec<_>>()).unwrap();
            assert_eq!(merged[0], if protocol == 3 { b'%' } else { b'*' });
            let merged = decoded(&merged);
            let totals = NodeTotals { nodes: 2, hits: 10, memory: 2000, age_ms: 7, ..NodeTotals::default() };
            let rows = vec![prefix("shop:cart:", 11, 0), prefix("user:", 10, 57), prefix("x:", 3, 0)];
            let expected = TopReport { totals, view: TopView::Prefixes, rows: TopRows::Prefixes(rows), count: None };
            assert_eq!(merged, expected);
        }
    }

    #[test]
    fn keys_are_sorted_by_what_the_view_shows() {
        let key = |name: &str, bytes, requests_per_second| KeyRow {
            key: name.as_bytes().into(),
            db: 1,
            kind: "string".into(),
            bytes,
            requests_per_second,
        };
        for (view, first) in [(TopView::Big, "large"), (TopView::Keys, "hot")] {
            let rows = vec![key("none", 1, 0.5), key("large", 500, 1.0), key("hot", 9, 70.5), key("x", 2, 0.7)];
            let other = encoded(&report(TopRows::Keys(Vec::new()), view), 2);
            let one = encoded(&report(TopRows::Keys(rows), view), 2);
            let merged = decoded(&merge_replies(&[&one, &other]).unwrap());
            let TopRows::Keys(rows) = merged.rows else { panic!("{merged:?}") };
            assert_eq!((&*rows[0].key, rows.len()), (first.as_bytes(), 3));
        }
    }

    #[test]
    fn other_replies_are_no_reports() {
        for reply in [&b"+OK\r\n"[..], b"*2\r\n$1\r\na\r\n:1\r\n", b"*1\r\n:1\r\n", b"$-1\r\n", b""] {
            assert_eq!(merge_replies(&[reply]), None);
        }
    }
}
