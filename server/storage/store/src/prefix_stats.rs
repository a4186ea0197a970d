//! Statistics of keys by prefix, in bounded memory.
//!
//! A prefix ends with a delimiter: `shop:cart:7` has the prefixes `shop:` and `shop:cart:`. Ids are not prefixes, so
//! the number of prefixes is small in most applications. If there are too many, the rare ones are dropped. A frequent
//! one is seen again before the next time, and loses next to nothing (Manku and Motwani 2002).

use larder_base::hash::ProcessHasher;
use std::collections::HashMap;
use std::ops::AddAssign;

/// The number of prefixes at which the rarer half is dropped.
const PREFIXES_MAX: usize = 4096;

/// Prefixes are only looked for in this many bytes of a key, and no deeper than this.
const PREFIX_LEN_MAX: usize = 128;
const DEPTH_MAX: usize = 6;

/// A part that has digits is an id if it is at least this long, or this long and hexadecimal.
const ID_LEN: usize = 20;
const HEX_ID_LEN: usize = 8;

/// Counts of keys and of what happened to them.
#[derive(Clone, Copy, Default, Debug, PartialEq, Eq)]
pub struct KeyStats {
    pub entries: u64,
    pub bytes: u64,
    pub hits: u64,
    pub misses: u64,
    pub evicted: u64,
    pub expired: u64,
    /// Bytes that the compression of values saves. They are not part of `bytes`.
    pub compression_saved: u64,
}

impl KeyStats {
    pub const NAMES: [&str; 7] = ["entries", "bytes", "hits", "misses", "evicted", "expired", "compression_saved"];

    /// The values, in the order of [`KeyStats::NAMES`].
    pub fn values(&self) -> [u64; 7] {
        [self.entries, self.bytes, self.hits, self.misses, self.evicted, self.expired, self.compression_saved]
    }

    /// The inverse of [`KeyStats::values`].
    pub fn from_values([entries, bytes, hits, misses, evicted, expired, compression_saved]: [u64; 7]) -> KeyStats {
        KeyStats { entries, bytes, hits, misses, evicted, expired, compression_saved }
    }

    fn zip(self, other: KeyStats, combine: impl Fn(u64, u64) -> u64) -> KeyStats {
        let (values, others) = (self.values(), other.values());
        KeyStats::from_values(std::array::from_fn(|at| combine(values[at], others[at])))
    }

    fn minus(self, other: KeyStats) -> KeyStats {
        self.zip(other, u64::saturating_sub)
    }

    /// The largest part that any of the values has in a total.
    fn share_of(self, total: KeyStats) -> f64 {
        let pairs = self.values().into_iter().zip(total.values());
        pairs.map(|(value, total)| value as f64 / total.max(1) as f64).fold(0.0, f64::max)
    }
}

impl AddAssign for KeyStats {
    fn add_assign(&mut self, other: KeyStats) {
        *self = self.zip(other, u64::saturating_add);
    }
}

/// Statistics by prefix. A key counts for each of its prefixes.
#[derive(Clone, Default, Debug)]
pub struct PrefixStats {
    /// Sums over all keys, and those at the last time that prefixes were dropped.
    total: KeyStats,
    total_before: KeyStats,
    prefixes: HashMap<Box<[u8]>, PrefixEntry, ProcessHasher>,
}

#[derive(Clone, Copy, Default, Debug)]
struct PrefixEntry {
    stats: KeyStats,
    /// The statistics at the last time that prefixes were dropped.
    before: KeyStats,
    /// Whether there is no shorter prefix.
    is_top: bool,
}

impl PrefixStats {
    /// Adds statistics of a key.
    pub fn add(&mut self, key: &[u8], stats: KeyStats) {
        self.total += stats;
        let mut is_top = true;
        each_prefix(key, |prefix| {
            match self.prefixes.get_mut(prefix) {
                Some(entry) => entry.stats += stats,
                None => {
                    self.prefixes.insert(prefix.into(), PrefixEntry { stats, is_top, ..PrefixEntry::default() });
                }
            }
            is_top = false;
        });
        if self.prefixes.len() >= PREFIXES_MAX {
            self.drop_rare();
        }
    }

    /// The sums over all keys.
    pub fn total(&self) -> KeyStats {
        self.total
    }

    /// Adds the statistics of other keys, or other statistics of the same keys.
    pub fn merge(&mut self, other: &PrefixStats) {
        self.total += other.total;
        for (prefix, theirs) in &other.prefixes {
            let entry = self.prefixes.entry(prefix.clone()).or_default();
            entry.stats += theirs.stats;
            entry.is_top = theirs.is_top;
        }
        if self.prefixes.len() >= PREFIXES_MAX {
            self.drop_rare();
        }
    }

    /// The statistics of each prefix, in no order. Those of keys without a prefix, or with one that is too rare, have
    /// an empty prefix.
    pub fn rows(&self) -> Vec<(Box<[u8]>, KeyStats)> {
        let mut others = self.total;
        let mut rows = Vec::with_capacity(self.prefixes.len() + 1);
        for (prefix, entry) in &self.prefixes {
            if entry.is_top {
                others = others.minus(entry.stats);
            }
            rows.push((prefix.clone(), entry.stats));
        }
        if others != KeyStats::default() {
            rows.push((Box::default(), others));
        }
        rows
    }

    /// Drops about half of the prefixes. What counts is the share since the last time as well as the one since the
    /// start, so that new prefixes have a chance. A prefix is never dropped before longer ones.
    fn drop_rare(&mut self) {
        let (total, recent) = (self.total, self.total.minus(self.total_before));
        let share =
            |entry: &PrefixEntry| entry.stats.share_of(total).max(entry.stats.minus(entry.before).share_of(recent));
        let mut shares: Vec<f64> = self.prefixes.values().map(share).collect();
        let middle = shares.len() / 2;
        let (_, &mut least, _) = shares.select_nth_unstable_by(middle, f64::total_cmp);
        self.prefixes.retain(|_, entry| share(entry) > least);
        self.prefixes.values_mut().for_each(|entry| entry.before = entry.stats);
        self.total_before = self.total;
    }
}

const DELIMITER: u8 = 1;
const DIGIT: u8 = 2;
const HEX_LETTER: u8 = 4;
const OTHER: u8 = 8;

/// The kind of each byte. The braces of hash tags are of no kind.
static KINDS: [u8; 256] = {
    let mut kinds = [OTHER; 256];
    let mut byte = 0;
    while byte < 256 {
        kinds[byte] = match byte as u8 {
            b':' | b'/' | b'.' | b'_' | b'-' => DELIMITER,
            b'0'..=b'9' => DIGIT,
            b'a'..=b'f' | b'A'..=b'F' => HEX_LETTER,
            b'{' | b'}' => 0,
            _ => OTHER,
        };
        byte += 1;
    }
    kinds
};

/// Whether a part of a key is an id, by the kinds of its bytes and its length.
fn is_id(kinds: u8, len: usize) -> bool {
    let len_min = match kinds {
        DIGIT => 1,
        kinds if kinds & OTHER == 0 => HEX_ID_LEN,
        _ => ID_LEN,
    };
    kinds & DIGIT != 0 && len >= len_min
}

/// Calls `visit` with each prefix of a key, the shortest first, up to the first id.
pub fn each_prefix(key: &[u8], mut visit: impl FnMut(&[u8])) {
    let (mut start, mut kinds, mut depth) = (0, 0, 0);
    for (at, &byte) in key.iter().take(PREFIX_LEN_MAX).enumerate() {
        let kind = KINDS[usize::from(byte)];
        if kind != DELIMITER {
            kinds |= kind;
            continue;
        }
        if is_id(kinds, at - start) || depth == DEPTH_MAX {
            return;
        }
        (start, kinds) = (at + 1, 0);
        // Several delimiters in a row end one prefix.
        if key.get(at + 1).is_none_or(|&next| KINDS[usize::from(next)] != DELIMITER) {
            visit(&key[..=at]);
            depth += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::Random;
    use std::collections::BTreeMap;

    fn prefixes(key: &str) -> Vec<String> {
        let mut found = Vec::new();
        each_prefix(key.as_bytes(), |prefix| found.push(String::from_utf8_lossy(prefix).into_owned()));
        found
    }

    #[test]
    fn a_prefix_ends_with_a_delimiter_and_ids_end_the_search() {
        for (key, expected) in [
            ("plain", &[][..]),
            ("", &[]),
            ("user:17:name", &["user:"]),
            ("17:name", &[]),
            ("shop:cart:17", &["shop:", "shop:cart:"]),
            ("shop/v2/cart", &["shop/", "shop/v2/"]),
            ("page.home-en_GB", &["page.", "page.home-", "page.home-en_"]),
            ("a::b", &["a::"]),
            ("/home/x", &["/", "/home/"]),
            ("end:", &["end:"]),
            ("{user:17}:name", &["{user:"]),
            ("{user}:name", &["{user}:"]),
            ("s:550e8400-e29b-41d4-a716-446655440000", &["s:"]),
            ("s:facade:x", &["s:", "s:facade:"]),
            ("s:v1StGXR8_Z5jdHi6B-myT", &["s:", "s:v1StGXR8_", "s:v1StGXR8_Z5jdHi6B-"]),
            ("s:01ARZ3NDEKTSV4RRFFQ69G5FAV:x", &["s:"]),
            ("a:b:c:d:e:f:g:h", &["a:", "a:b:", "a:b:c:", "a:b:c:d:", "a:b:c:d:e:", "a:b:c:d:e:f:"]),
        ] {
            assert_eq!(prefixes(key), expected, "{key}");
        }
        assert_eq!(prefixes(&format!("a:{}:b", "x".repeat(1000))), ["a:"]);
    }

    #[test]
    fn few_prefixes_are_counted_exactly() {
        let mut random = Random::new(3);
        let (mut stats, mut other, mut model) = (PrefixStats::default(), PrefixStats::default(), BTreeMap::new());
        for _ in 0..20_000 {
            let words = ["user", "shop", "17", "cart", "v2"];
            let parts: Vec<&str> = (0..1 + random.below(3)).map(|_| words[random.below(words.len())]).collect();
            let key = parts.join(":");
            let one = KeyStats { entries: 1, bytes: random.below(100) as u64, ..KeyStats::default() };
            if random.below(2) == 0 {
                stats.add(key.as_bytes(), one)
            } else {
                other.add(key.as_bytes(), one)
            }
            let mut found = prefixes(&key);
            if found.is_empty() {
                found.push(String::new());
            }
            found.into_iter().for_each(|prefix| *model.entry(prefix).or_insert_with(KeyStats::default) += one);
        }
        stats.merge(&other);
        let rows = stats.rows().into_iter().map(|(prefix, stats)| (String::from_utf8(prefix.into()).unwrap(), stats));
        assert_eq!(rows.collect::<BTreeMap<_, _>>(), model);
    }

    #[test]
    fn frequent_prefixes_survive_many_rare_ones() {
        let mut random = Random::new(5);
        let (mut stats, mut frequent) = (PrefixStats::default(), 0);
        let one = KeyStats { hits: 1, ..KeyStats::default() };
        for number in 0..600_000u32 {
            // The second one only appears late, when all others have been counted for long.
            let name = if number < 300_000 { "early" } else { "late" };
            if random.below(50) == 0 {
                frequent += 1;
                stats.add(format!("{name}:x").as_bytes(), one);
            } else {
                let word: String = (0..5).map(|_| char::from(b'g' + random.below(20) as u8)).collect();
                stats.add(format!("{word}:x").as_bytes(), one);
            }
            assert!(stats.prefixes.len() < PREFIXES_MAX);
        }
        let rows: BTreeMap<Box<[u8]>, KeyStats> = stats.rows().into_iter().collect();
        let seen = rows[&b"early:"[..]].hits + rows[&b"late:"[..]].hits;
        assert!(seen <= frequent && seen * 100 >= frequent * 98, "{seen} of {frequent}");
        let top: u64 = rows.values().map(|stats| stats.hits).sum();
        assert_eq!(top, 600_000, "all others are counted together");
    }
}
