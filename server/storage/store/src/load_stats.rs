//! What the clients' loads look like for each group of keys, for the advisor.
//!
//! The stripes classify events (`stripe/miss_watch.rs`), and add them here. Rare ones are exact, and frequent ones are
//! sampled. The counts cover the last 30 to 60 minutes.

use super::prefix_stats::each_prefix;
use larder_base::hash::ProcessHasher;
use std::collections::HashMap;

const GROUPS_MAX: usize = 1024;
const HALF_WINDOW_MS: u64 = 30 * 60_000;

/// The bytes of a key that are kept as an example, and the most of a name without delimiters that make a group.
pub(crate) const EXAMPLE_BYTES: usize = 128;
const NAME_BYTES_MAX: usize = 64;

/// Longer than the name of a field, as in `user:1:email`.
const LONG_NAME_BYTES: usize = 24;

/// The length of 120 bits in Base64.
const BASE64_BYTES_MIN: usize = 20;

/// Stampedes belong to different waves if they are this far apart, with hits between them.
const WAVE_GAP_MS: u64 = 250;

/// Loads within one or two of these after a mass expiry are its consequence.
const EXPIRY_EFFECT_MS: u64 = 5000;

/// With fewer samples in a second, a peak may be chance.
const PEAK_SAMPLES_MIN: u64 = 20;

/// The prefix that a rule for a key would most likely have.
///
/// It ends with the last colon or slash before an id, or else with another delimiter. A key without any has a name before its
/// number, unless it is a hash.
pub fn key_group(key: &[u8]) -> &[u8] {
    let start = version_end(key);
    let rest = before_base64(&key[start..]);
    let mut strong = 0;
    let mut any = 0;
    each_prefix(rest, |prefix| {
        any = prefix.len();
        strong = if matches!(prefix.last(), Some(b':' | b'/')) { any } else { strong };
    });
    &key[..start + [strong, any].into_iter().find(|len| *len > 0).unwrap_or_else(|| name_len(rest))]
}

/// The part of a key before a hash in Base64, whose slashes are no delimiters. Unlike a path, it keeps changing between capitals, small
/// letters and digits.
fn before_base64(key: &[u8]) -> &[u8] {
    let kind = |byte: u8| (byte.is_ascii_uppercase(), byte.is_ascii_lowercase());
    let mut start = 0;
    let head = &key[..key.len().min(EXAMPLE_BYTES)];
    for word in head.split(|byte| !byte.is_ascii_alphanumeric() && !b"+/".contains(byte)) {
        if word.len() >= BASE64_BYTES_MIN && word.contains(&b'/') {
            let changes = word.windows(2).filter(|pair| kind(pair[0]) != kind(pair[1])).count();
            let capitals = word.iter().filter(|byte| byte.is_ascii_uppercase()).count();
            if 3 * changes >= word.len() && 5 * capitals >= word.len() {
                return &key[..start];
            }
        }
        start += word.len() + 1;
    }
    key
}

/// The end of the version that Django puts after the first colon, which is no id. After a name, only 1 is taken for a version.
fn version_end(key: &[u8]) -> usize {
    let Some(colon) = key.iter().take(NAME_BYTES_MAX).position(|byte| *byte == b':') else { return 0 };
    let digits = key[colon + 1..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let end = colon + digits + 2;
    if digits == 0 || key.get(end - 1) != Some(&b':') {
        return 0;
    }
    let rest = &key[end..];
    let is_like_version =
        digits == 1 && key[colon + 1] == b'1' && (rest.contains(&b':') || rest.len() >= LONG_NAME_BYTES);
    if colon == 0 || is_like_version { end } else { 0 }
}

/// The length of the name before the number in a key without a prefix.
fn name_len(key: &[u8]) -> usize {
    let word = &key[..key.iter().take(EXAMPLE_BYTES).take_while(|byte| !b":/._-".contains(byte)).count()];
    let (name, number) = word.split_at(word.iter().take_while(|byte| !byte.is_ascii_digit()).count());
    let is_hash = !number.iter().all(u8::is_ascii_digit) || word.len() >= 8 && word.iter().all(u8::is_ascii_hexdigit);
    if is_hash { 0 } else { name.len().min(NAME_BYTES_MAX) }
}

macro_rules! load_counts {
    ($($(#[$doc:meta])* $name:ident: $combine:ident,)*) => {
        /// The counts of a group. Those of several nodes or periods can be added.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct LoadCounts {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl LoadCounts {
            /// The counts with their names.
            pub fn fields(&mut self) -> Vec<(&'static str, &mut u64)> {
                vec![$((stringify!($name), &mut self.$name),)*]
            }

            /// Adds the counts of another node.
            pub fn add(&mut self, other: &LoadCounts) {
                $(self.$name = self.$name.$combine(other.$name);)*
            }
        }
    };
}

load_counts! {
    /// The time from the first miss to the last load or miss.
    span_ms: max,
    hits: saturating_add,
    /// Writes of a key that was missed, without the duplicates.
    loads: saturating_add,
    /// The sum of the binary logarithms of their times in milliseconds, times 256.
    load_log2: saturating_add,
    /// The TTL of the latest one.
    ttl_ms: max,
    /// Further writes by clients that had missed the key too, and the loads that had any.
    duplicates: saturating_add,
    duplicated_loads: saturating_add,
    /// The time that the duplicates have taken.
    wasted_ms: saturating_add,
    /// The duplicates of a key that had expired.
    expired_duplicates: saturating_add,
    /// Not 0 if the last duplicate came from a client library that shares one connection among its callers.
    shared_connections: max,
    /// The loads with at least two duplicates: all, those of a key that was cached before, those read by `MGET`, and
    /// those whose readers no lease would hold.
    stampedes: saturating_add,
    warm_stampedes: saturating_add,
    mget_stampedes: saturating_add,
    unheld_stampedes: saturating_add,
    /// How often they have come again: after a flush, and after a pause with hits.
    flush_waves: max,
    later_waves: max,
    /// The seconds in which one has happened.
    stampede_seconds: max,
    /// The longest time of one.
    slowest_ms: max,
    /// Loads during which another client deleted the key.
    stale_writes: saturating_add,
    /// Misses of strings that no write has followed: of a key that was not missed lately, and of one that was.
    unfilled_new: saturating_add,
    unfilled_repeated: saturating_add,
    /// The loads in a usual second, and the most in one that followed as many expiries.
    usual_loads: saturating_add,
    peak_loads: saturating_add,
    /// The keys that expired before that peak.
    peak_expired: saturating_add,
    /// The most loads in any second.
    loads_max: saturating_add,
    /// Increments.
    other_uses: saturating_add,
    /// Writes with `NX` that answer no miss, and that are refused or have a TTL.
    lock_uses: saturating_add,
    /// New TTLs for keys that had one.
    renewals: saturating_add,
    /// Evicted lists and streams without a TTL.
    evicted_queues: saturating_add,
    /// From a survey: the strings with a TTL, the time until the last expires, the most that expire in one second,
    /// and the time until then.
    expiring: saturating_add,
    last_expiry_ms: max,
    expiring_together: saturating_add,
    together_in_ms: max,
}

impl LoadCounts {
    /// The geometric mean, on which a key that is created long after a miss has little influence.
    pub fn load_ms(&self) -> Option<u64> {
        (self.loads > 0).then(|| (self.load_log2 as f64 / 256.0 / self.loads as f64).exp2().round() as u64)
    }
}

/// Counts of the whole node, which tell a recurring stampede from a cold start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodeHistory {
    pub hits: u64,
    pub flushes: u64,
}

/// A group of keys.
#[derive(Clone, Debug, Default)]
pub struct GroupLoads {
    pub counts: LoadCounts,
    /// The start of one of its keys, and that key's physical database.
    pub example: Vec<u8>,
    pub db: usize,
    /// The client of the last duplicate.
    pub client_id: u64,
    /// The first and the last miss or load.
    active_ms: Option<(u64, u64)>,
    /// The last quarter of a second with any event. It and the three before have these loads, and samples of them.
    quarter: u64,
    quarters: [[u64; 2]; 4],
    /// The number of seconds with events, by the bits in their count of loads.
    seconds_by_loads: [u32; 32],
    /// The node's history at the last event, and the time and that history at the last stampede.
    history: NodeHistory,
    last_stampede: Option<(u64, NodeHistory)>,
    /// The expiries in the current period of [`EXPIRY_EFFECT_MS`], and in the one before.
    period: u64,
    expired: [u64; 2],
}

impl GroupLoads {
    pub(crate) fn of(db: usize, key: &[u8]) -> GroupLoads {
        GroupLoads { example: key[..key.len().min(EXAMPLE_BYTES)].to_vec(), db, ..GroupLoads::default() }
    }

    fn advance(&mut self, now_ms: u64) {
        let quarter = now_ms / 250;
        if quarter / 4 > self.quarter / 4 && self.quarter > 0 {
            self.seconds_by_loads[(u64::BITS - self.last_second()[0].leading_zeros()).min(31) as usize] += 1;
        }
        (self.quarter + 1..=quarter).take(4).for_each(|new| self.quarters[new as usize % 4] = [0; 2]);
        self.quarter = self.quarter.max(quarter);
        let period = now_ms / EXPIRY_EFFECT_MS;
        if period > self.period {
            self.expired = [0, if period == self.period + 1 { self.expired[0] } else { 0 }];
            self.period = period;
        }
    }

    fn last_second(&self) -> [u64; 2] {
        [0, 1].map(|at| self.quarters.iter().map(|quarter| quarter[at]).sum())
    }

    pub(crate) fn note_activity(&mut self, from_ms: u64, to_ms: u64) {
        let (first, last) = self.active_ms.unwrap_or((from_ms, to_ms));
        self.active_ms = Some((first.min(from_ms), last.max(to_ms)));
    }

    pub(crate) fn count_expired(&mut self, weight: u64) {
        self.expired[0] += weight;
    }

    /// Counts a load that stands for `weight` loads.
    pub(crate) fn count_load(&mut self, weight: u64, took_ms: u64, ttl_ms: u64, now_ms: u64) {
        self.note_activity(now_ms.saturating_sub(took_ms), now_ms);
        let [loads, samples] = &mut self.quarters[self.quarter as usize % 4];
        (*loads, *samples) = (*loads + weight, *samples + 1);
        let ([loads, samples], counts) = (self.last_second(), &mut self.counts);
        counts.loads += weight;
        counts.load_log2 += weight * ((took_ms.max(1) as f64).log2() * 256.0).round() as u64;
        counts.ttl_ms = ttl_ms;
        counts.loads_max = counts.loads_max.max(loads);
        let expired = self.expired[0] + self.expired[1];
        if samples >= PEAK_SAMPLES_MIN && 2 * expired >= loads && loads > counts.peak_loads {
            (counts.peak_loads, counts.peak_expired) = (loads, expired);
        }
    }

    pub(crate) fn count_stampede(&mut self, now_ms: u64) {
        self.counts.stampedes += 1;
        let Some((last_ms, then)) = self.last_stampede.replace((now_ms, self.history)) else {
            self.counts.stampede_seconds += 1;
            return;
        };
        self.counts.stampede_seconds += u64::from(now_ms / 1000 != last_ms / 1000);
        self.counts.flush_waves += u64::from(self.history.flushes > then.flushes);
        self.counts.later_waves += u64::from(self.history.hits > then.hits && now_ms >= last_ms + WAVE_GAP_MS);
    }

    /// Adds an earlier period of the same group.
    fn add_earlier(&mut self, earlier: &GroupLoads) {
        let (own, theirs) = (self.counts, earlier.counts);
        self.counts.add(&theirs);
        (self.counts.peak_loads, self.counts.peak_expired) =
            (own.peak_loads, own.peak_expired).max((theirs.peak_loads, theirs.peak_expired));
        self.counts.loads_max = own.loads_max.max(theirs.loads_max);
        self.seconds_by_loads.iter_mut().zip(earlier.seconds_by_loads).for_each(|(own, theirs)| *own += theirs);
        earlier.active_ms.into_iter().for_each(|(first, last)| self.note_activity(first, last));
    }

    /// Fills in the counts that follow from the others.
    pub(crate) fn complete(&mut self) {
        self.counts.span_ms = self.active_ms.map_or(0, |(first, last)| last - first);
        let (seconds, mut passed) = (self.seconds_by_loads.iter().sum::<u32>(), 0);
        let is_median = |count: &u32| {
            passed += count;
            2 * passed >= seconds
        };
        // Without a second to compare with, the peak is usual.
        let median = self.seconds_by_loads.iter().position(is_median).filter(|_| seconds > 1);
        self.counts.usual_loads = median.map_or(self.counts.loads_max, |bits| (1 << bits) / 2);
    }
}

/// The groups by their prefixes.
pub type Groups = HashMap<Box<[u8]>, GroupLoads, ProcessHasher>;

#[derive(Default)]
pub(crate) struct LoadStats {
    current: Groups,
    earlier: Groups,
    /// The number of the current half of the window.
    half: u64,
    pub history: NodeHistory,
}

impl LoadStats {
    /// The group of a key, for an event now.
    pub(crate) fn group(&mut self, db: usize, key: &[u8], now_ms: u64) -> &mut GroupLoads {
        self.advance(now_ms);
        let prefix = key_group(key);
        if !self.current.contains_key(prefix) {
            if self.current.len() >= GROUPS_MAX {
                self.drop_quiet();
            }
            self.current.insert(prefix.into(), GroupLoads::of(db, key));
        }
        let group = self.current.get_mut(prefix).expect("it was just inserted");
        group.advance(now_ms);
        group.history = self.history;
        group
    }

    pub(crate) fn advance(&mut self, now_ms: u64) {
        let half = now_ms / HALF_WINDOW_MS;
        if half > self.half {
            let last = std::mem::take(&mut self.current);
            self.earlier = if half == self.half + 1 { last } else { Default::default() };
            self.half = half;
        }
    }

    /// Drops about half of the groups. What reaches the database counts far more than hits.
    fn drop_quiet(&mut self) {
        let weight = |GroupLoads { counts, .. }: &GroupLoads| {
            counts.hits / 100
                + counts.loads
                + 100 * (counts.duplicates + counts.evicted_queues)
                + counts.unfilled_repeated
        };
        let mut weights: Vec<u64> = self.current.values().map(weight).collect();
        let (_, &mut least, _) = weights.select_nth_unstable(GROUPS_MAX / 2);
        self.current.retain(|_, group| weight(group) > least);
    }

    pub(crate) fn groups(&mut self, now_ms: u64) -> Groups {
        self.advance(now_ms);
        let mut groups = self.current.clone();
        for (prefix, earlier) in &self.earlier {
            groups
                .entry(prefix.clone())
                .and_modify(|group| group.add_earlier(earlier))
                .or_insert_with(|| earlier.clone());
        }
        groups
    }

    /// Forgets the groups whose example is one of these keys.
    pub(crate) fn forget(&mut self, is_outdated: &dyn Fn(&[u8]) -> bool) {
        for groups in [&mut self.current, &mut self.earlier] {
            groups.retain(|_, group| !is_outdated(&group.example));
        }
    }
}

/// The seconds in which the strings of each group expire. Those with few keys are dropped when there are too many.
#[derive(Default, Debug)]
pub struct ExpiryTimes {
    groups: HashMap<Box<[u8]>, GroupExpiries, ProcessHasher>,
    seconds: usize,
}

#[derive(Default, Debug)]
struct GroupExpiries {
    keys: u64,
    last_second: u64,
    keys_by_second: HashMap<u64, u64, ProcessHasher>,
}

impl ExpiryTimes {
    const SECONDS_MAX: usize = 8192;

    pub(crate) fn add(&mut self, key: &[u8], expiry_ms: u64) {
        self.add_second(key_group(key), expiry_ms / 1000, 1).keys += 1;
    }

    fn add_second(&mut self, prefix: &[u8], second: u64, keys: u64) -> &mut GroupExpiries {
        if self.seconds >= Self::SECONDS_MAX {
            self.drop_rare();
        }
        if !self.groups.contains_key(prefix) {
            self.groups.insert(prefix.into(), GroupExpiries::default());
        }
        let group = self.groups.get_mut(prefix).expect("it was just inserted");
        group.last_second = group.last_second.max(second);
        let count = group.keys_by_second.entry(second).or_default();
        self.seconds += usize::from(*count == 0);
        *count += keys;
        group
    }

    fn drop_rare(&mut self) {
        let mut counts: Vec<u64> =
            self.groups.values().flat_map(|group| group.keys_by_second.values()).copied().collect();
        let middle = counts.len() / 2;
        let (_, &mut least, _) = counts.select_nth_unstable(middle);
        self.groups.retain(|_, group| {
            group.keys_by_second.retain(|_, keys| *keys > least);
            group.keys_by_second.shrink_to_fit();
            group.keys > 2 * least
        });
        self.seconds = self.groups.values().map(|group| group.keys_by_second.len()).sum();
    }

    pub(crate) fn merge(&mut self, other: ExpiryTimes) {
        for (prefix, theirs) in other.groups {
            theirs.keys_by_second.iter().for_each(|(second, keys)| _ = self.add_second(&prefix, *second, *keys));
            let group = self.groups.entry(prefix).or_default();
            group.keys += theirs.keys;
            group.last_second = group.last_second.max(theirs.last_second);
        }
    }

    /// Fills in the counts that come from a survey.
    pub fn describe(&self, prefix: &[u8], counts: &mut LoadCounts, now_ms: u64) {
        let Some(group) = self.groups.get(prefix) else { return };
        let coming = group.keys_by_second.iter().filter(|(second, _)| **second > now_ms / 1000);
        let Some((second, keys)) = coming.max_by_key(|(second, keys)| (**keys, **second)) else { return };
        (counts.expiring, counts.last_expiry_ms) = (group.keys, group.last_second * 1000 - now_ms);
        (counts.expiring_together, counts.together_in_ms) = (*keys, second * 1000 - now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_the_prefix_that_a_rule_would_have() {
        for (key, group) in [
            ("shop:product:17", "shop:product:"),
            ("product:dead-link-3", "product:"),
            ("user:1:name", "user:"),
            (":1:product:17", ":1:product:"),
            (":1:product_17", ":1:product_"),
            (":1:django.contrib.sessions.cachex1", ":1:django.contrib.sessions."),
            ("wp:1:posts:17", "wp:1:posts:"),
            ("views/products/17", "views/products/"),
            ("celery", "celery"),
            ("user17", "user"),
            ("17", ""),
            (":2:wagtail_site_root_paths", ":2:wagtail_site_root_"),
            (":1:babe8fa2cf16696b397643359beac1f6de9ae037", ":1:"),
            ("site:1:ccf3cfcb436a4ebb300f8fd17d3d94e1ed13db43", "site:1:"),
            (
                "site:1:views.decorators.cache.cache_header..1920ae135eaf",
                "site:1:views.decorators.cache.cache_header..",
            ),
            ("QmX7pL2k", ""),
            ("memo_8Gd+NKAx2PxFC/alQ7r9Zw==", "memo_"),
            ("memo:q/d+NKAx2PxFCbalQ7r9Zw==", "memo:"),
            ("api:Products/ByCategory/Shoes/17", "api:Products/ByCategory/Shoes/"),
        ] {
            assert_eq!(key_group(key.as_bytes()), group.as_bytes(), "{key}");
        }
    }

    #[test]
    fn counts_last_for_half_an_hour_at_least_and_survive_many_other_groups() {
        let mut stats = LoadStats::default();
        stats.group(0, b"hot:1", HALF_WINDOW_MS - 1).counts.duplicates = 5;
        for number in 0..100_000_u32 {
            let name: String = number.to_string().bytes().map(|digit| char::from(digit + 55)).collect();
            stats.group(0, name.as_bytes(), HALF_WINDOW_MS - 1).counts.loads += 1;
        }
        stats.group(0, b"hot:2", HALF_WINDOW_MS).counts.duplicates = 2;
        let duplicates = |groups: Groups| groups.get(&b"hot:"[..]).map(|group| group.counts.duplicates);
        assert!(stats.earlier.len() <= GROUPS_MAX);
        assert_eq!([2, 3].map(|halves| duplicates(stats.groups(halves * HALF_WINDOW_MS - 1))), [Some(7), Some(2)]);
        assert_eq!(duplicates(stats.groups(3 * HALF_WINDOW_MS)), None);
    }

    #[test]
    fn a_crowded_second_stands_out_among_any_number_of_others() {
        let (mut times, mut other) = (ExpiryTimes::default(), ExpiryTimes::default());
        for number in 0..200_000 {
            let part = if number % 3 == 0 { &mut times } else { &mut other };
            part.add(b"page:1", if number % 100 == 0 { 7000 } else { 10_000 + number * 1000 });
            assert!(part.seconds <= ExpiryTimes::SECONDS_MAX);
        }
        times.merge(other);
        let mut counts = LoadCounts::default();
        times.describe(b"page:", &mut counts, 1000);
        assert_eq!((counts.expiring, counts.expiring_together, counts.together_in_ms), (200_000, 2000, 6000));
    }
}
