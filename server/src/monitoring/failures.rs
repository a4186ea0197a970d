//! Failed requests and loads, and when there are enough of them to be trouble.

use larder_commands::table;
use larder_engine::Engine;
use larder_engine::peer_reply::{GRANTED, LEASED};
use larder_observe::names::abridged;
use larder_observe::trouble::Trouble;
use std::collections::BTreeMap;

/// Error codes that tell a client or another node how to go on. No request has failed.
const SIGNALS: [&str; 6] = ["MOVED", "ASK", "TRYAGAIN", "NOSCRIPT", LEASED, GRANTED];

/// Failures are trouble from this share on, unless they are fewer than this number.
const NOTABLE_PERCENT: f64 = 1.0;
const NOTABLE_COUNT: u64 = 3;

/// The number of kinds of failures that are named.
const LEADING_KINDS: usize = 3;

/// Attempts, such as requests or loads, and the failures among them by kind.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Failures {
    attempts: u64,
    by_kind: BTreeMap<String, u64>,
}

impl Failures {
    /// The requests of clients. The kinds are error codes.
    pub fn of_requests(engine: &Engine) -> Failures {
        let rejected: u64 = table::all_with_subcommands().map(|info| engine.stats.command(info.stats_index).2).sum();
        Failures::of_replies(engine.stats.traffic().commands + rejected, engine.stats.errors())
    }

    fn of_replies(replies: u64, errors: Vec<(String, u64)>) -> Failures {
        let (signals, by_kind): (BTreeMap<String, u64>, BTreeMap<String, u64>) =
            errors.into_iter().partition(|(code, _)| SIGNALS.contains(&code.as_str()));
        Failures { attempts: replies.saturating_sub(signals.values().sum()), by_kind }
    }

    /// The loads from a server, from its statistics.
    pub fn of_loads(stats: &[(String, u64)]) -> Failures {
        let kinds = stats.iter().filter_map(|(name, count)| Some((name.strip_prefix("errors_")?.to_owned(), *count)));
        let by_kind: BTreeMap<String, u64> = kinds.collect();
        Failures { attempts: stat(stats, "loads") + by_kind.values().sum::<u64>(), by_kind }
    }

    /// What has been added since an earlier state.
    pub fn since(&self, earlier: &Failures) -> Failures {
        let added = |(kind, count): (&String, &u64)| {
            (kind.clone(), count.saturating_sub(earlier.by_kind.get(kind).copied().unwrap_or(0)))
        };
        let by_kind = self.by_kind.iter().map(added).filter(|(_, count)| *count > 0).collect();
        Failures { attempts: self.attempts.saturating_sub(earlier.attempts), by_kind }
    }

    pub fn count(&self) -> u64 {
        self.by_kind.values().sum()
    }

    /// The most frequent kinds, in descending order. A script can choose any text as its error code.
    pub fn leading_kinds(&self) -> Vec<(String, u64)> {
        let mut kinds: Vec<(&String, &u64)> = self.by_kind.iter().filter(|(_, count)| **count > 0).collect();
        kinds.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        kinds.into_iter().take(LEADING_KINDS).map(|(kind, count)| (abridged(kind.as_bytes()), *count)).collect()
    }

    /// The trouble, if a notable share has failed in this many seconds. `subject` names the attempts.
    pub fn trouble(&self, subject: &str, seconds: u64) -> Option<Trouble> {
        let count = self.count();
        // Unknown commands fail without being counted as requests.
        let percent = 100.0 * count as f64 / self.attempts.max(count).max(1) as f64;
        (count >= NOTABLE_COUNT && percent >= NOTABLE_PERCENT).then(|| {
            let kinds: Vec<String> =
                self.leading_kinds().iter().map(|(kind, count)| format!("{kind} ({count})")).collect();
            let detail = format!("Errors in the last {seconds} s, by kind: {}.", kinds.join(", "));
            Trouble::new(format!("{percent:.0} % of {subject} fail"), detail)
        })
    }
}

/// One of the statistics of a server or a rule; 0 if it has none of this name.
pub fn stat(stats: &[(String, u64)], wanted: &str) -> u64 {
    stats.iter().find(|(name, _)| name == wanted).map_or(0, |(_, count)| *count)
}

/// The lookups that a server was spared: the reads that were answered, less the keys that were loaded.
pub fn spared_reads(stats: &[(String, u64)]) -> u64 {
    stat(stats, "reads").saturating_sub(stat(stats, "failed_reads") + stat(stats, "loads"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(counts: &[(&str, u64)]) -> Vec<(String, u64)> {
        counts.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
    }

    fn title(replies: u64, errors: &[(&str, u64)]) -> Option<String> {
        Failures::of_replies(replies, counts(errors)).trouble("requests", 20).map(|trouble| trouble.title)
    }

    #[test]
    fn a_notable_share_of_failures_is_trouble() {
        assert_eq!(title(300, &[("ORIGIN", 100)]).as_deref(), Some("33 % of requests fail"));
        assert_eq!(title(0, &[("ERR", 5)]).as_deref(), Some("100 % of requests fail"));
        assert_eq!(title(2, &[("ERR", 2)]), None);
        assert_eq!(title(10_000, &[("WRONGTYPE", 99)]), None);
    }

    #[test]
    fn redirections_and_retries_are_neither_failures_nor_requests() {
        assert_eq!(title(1000, &[("MOVED", 400), ("LEASED", 400)]), None);
        assert_eq!(title(1000, &[("TRYAGAIN", 900), ("ORIGIN", 50)]).as_deref(), Some("50 % of requests fail"));
    }

    #[test]
    fn the_keys_of_a_bulk_query_are_not_spared() {
        assert_eq!(spared_reads(&counts(&[("reads", 30), ("loads", 10), ("requests", 1)])), 20);
    }

    #[test]
    fn only_recent_failures_count() {
        let earlier = Failures::of_loads(&counts(&[("loads", 10), ("errors", 500), ("errors_timeout", 500)]));
        assert_eq!(earlier.since(&earlier).trouble("loads", 20), None);
        let later = counts(&[("loads", 20), ("errors", 510), ("errors_timeout", 501), ("errors_busy", 9)]);
        let expected = Trouble::new("50 % of loads fail", "Errors in the last 20 s, by kind: busy (9), timeout (1).");
        assert_eq!(Failures::of_loads(&later).since(&earlier).trouble("loads", 20), Some(expected));
    }
}
