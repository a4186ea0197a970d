//! Records the results of writes, to compare them with what other clients read and with the final data.
//!
//! Each write appends a unique element to the list of its key. So the list shows for each write whether it was
//! applied, how often, and in which order.

use super::cluster_client::{AttemptResult, ClusterClient};
use larder_client::resp::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

/// Pause after a rejected write, to limit the load on a cluster that is down.
const PAUSE: Duration = Duration::from_millis(2);

/// Appends, and renews a TTL in its last millisecond. A node that replays this by its own clock loses the list.
/// The new TTL of a year outlasts any jump of a clock in the tests.
const APPEND_AND_RENEW: &str = "redis.call('RPUSH', KEYS[1], ARGV[1]) redis.call('PEXPIRE', KEYS[1], 1) \
                                return redis.call('EXPIRE', KEYS[1], 31536000)";

/// The results of all writes to one key. A single writer makes them one after the other.
#[derive(Debug)]
pub struct WriteHistory {
    pub key: String,
    /// The possible elements of the list, in order. Rejected ones are not included.
    appended: Vec<Append>,
    refused: Vec<String>,
    has_ttl: bool,
}

/// An element that may be in the list.
#[derive(Clone, Debug)]
pub(super) struct Append {
    pub(super) element: String,
    pub(super) begin: Instant,
    /// When the write was acknowledged, if it was.
    pub(super) acknowledged: Option<Instant>,
}

impl WriteHistory {
    pub fn new(key: String) -> Self {
        Self { key, appended: Vec::new(), refused: Vec::new(), has_ttl: false }
    }

    /// A history for each key. Every third key gets a TTL, which each write renews.
    pub fn for_keys(keys: Vec<String>) -> Vec<Self> {
        keys.into_iter().enumerate().map(|(at, key)| Self { has_ttl: at % 3 == 1, ..Self::new(key) }).collect()
    }

    /// Appends another element, and records the result. Returns whether the write was acknowledged.
    pub fn append(&mut self, client: &mut ClusterClient) -> bool {
        let element = format!("{}", self.appended.len() + self.refused.len());
        let begin = Instant::now();
        let attempt = match self.has_ttl {
            true => client.attempt(&["EVAL", APPEND_AND_RENEW, "1", &self.key, &element]),
            false => client.attempt(&["RPUSH", &self.key, &element]),
        };
        let acknowledged = matches!(attempt, AttemptResult::Answered(_)).then(Instant::now);
        if let AttemptResult::Refused(_) = attempt {
            self.refused.push(element);
            thread::sleep(PAUSE);
        } else {
            self.appended.push(Append { element, begin, acknowledged });
        }
        acknowledged.is_some()
    }

    /// The numbers of acknowledged, unknown and rejected writes.
    pub fn counts(&self) -> [usize; 3] {
        let acknowledged = self.appended.iter().filter(|append| append.acknowledged.is_some()).count();
        [acknowledged, self.appended.len() - acknowledged, self.refused.len()]
    }

    pub(super) fn appended(&self) -> &[Append] {
        &self.appended
    }

    /// The longest time between two acknowledgements.
    pub fn gap(&self) -> Duration {
        let times: Vec<Instant> = self.appended.iter().filter_map(|append| append.acknowledged).collect();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Acknowledged elements that are missing from this list.
    pub fn lost<'a>(&'a self, list: &[String]) -> Vec<&'a str> {
        let present: BTreeSet<&String> = list.iter().collect();
        let is_lost = |append: &&Append| append.acknowledged.is_some() && !present.contains(&append.element);
        self.appended.iter().filter(is_lost).map(|append| append.element.as_str()).collect()
    }

    /// Describes what is wrong with the final list, if anything.
    fn fault(&self, list: &[String]) -> Option<String> {
        let gone = self.appended.iter().find(|append| append.acknowledged.is_some() && !list.contains(&append.element));
        let gone = gone.map(|append| format!("element {} was acknowledged but is missing", append.element));
        self.find_disorder(list).or(gone)
    }

    /// Like `fault`, but acknowledged elements may be missing.
    ///
    /// An element with an unknown result may appear after newer ones, because its request may have been
    /// delayed. All others must be in order, because each was applied before the next was written.
    pub(super) fn find_disorder(&self, list: &[String]) -> Option<String> {
        let mut positions: BTreeMap<&str, usize> = BTreeMap::new();
        for (at, element) in list.iter().enumerate() {
            if let Some(first) = positions.insert(element, at) {
                return Some(format!("element {element} is duplicated, at {first} and {at}"));
            }
        }
        // From the newest to the oldest write: the position of the first newer element.
        let mut newer: Option<usize> = None;
        for Append { element, acknowledged, .. } in self.appended.iter().rev() {
            let Some(at) = positions.remove(&element[..]) else { continue };
            if acknowledged.is_some() && newer.is_some_and(|newer| newer < at) {
                return Some(format!("element {element} is after a newer one"));
            }
            newer = Some(newer.map_or(at, |newer| newer.min(at)));
        }
        positions.keys().next().map(|element| {
            let is_refused = self.refused.iter().any(|refused| refused == element);
            format!("element {element} was {} but is present", if is_refused { "rejected" } else { "never written" })
        })
    }

    /// Describes the whole history, for failure messages.
    pub(super) fn describe(&self) -> String {
        let elements = self.appended.iter().map(|Append { element, acknowledged, .. }| match acknowledged {
            Some(_) => element.clone(),
            None => format!("{element}?"),
        });
        format!("Writes, with ? if not acknowledged: {}", elements.collect::<Vec<_>>().join(" "))
    }
}

/// Reads the list of a key, and retries until there is a reply.
#[track_caller]
pub(super) fn list(client: &mut ClusterClient, key: &str) -> Vec<String> {
    let (reply, _) = client.call(super::WAIT_MAX, &["LRANGE", key, "0", "-1"]);
    texts(&reply)
}

/// The elements of a list in a reply.
pub(super) fn texts(reply: &Reply) -> Vec<String> {
    let text =
        |element: &Reply| String::from_utf8_lossy(element.as_bytes().expect("list elements are strings")).into_owned();
    reply.as_slice().expect("LRANGE answers a list").iter().map(text).collect()
}

/// Compares missing acknowledged elements with those that nodes report as lost (key and element). `is_all` says
/// whether the report must be complete. That is so unless a node was killed that may have had more data.
///
/// Returns the number of missing elements, and how many of them were reported.
///
/// # Panics
///
/// If an element is reported as lost but present, or if one is missing from a report that must be complete.
#[track_caller]
pub fn check_losses(
    client: &mut ClusterClient,
    histories: &[WriteHistory],
    reported: &BTreeSet<(String, String)>,
    is_all: bool,
) -> (usize, usize) {
    let (mut gone, mut gone_and_reported) = (0, 0);
    for history in histories {
        let list = list(client, &history.key);
        let is_reported = |element: &str| reported.contains(&(history.key.clone(), element.to_owned()));
        if let Some(element) = list.iter().find(|element| is_reported(element)) {
            panic!("{}: element {element} is reported as lost but present.\n{}", history.key, history.describe());
        }
        let lost = history.lost(&list);
        if let Some(element) = lost.iter().find(|element| is_all && !is_reported(element)) {
            let list = list.join(" ");
            panic!(
                "{}: element {element} is lost but not reported.\nThe list is: {list}\n{}",
                history.key,
                history.describe()
            );
        }
        gone += lost.len();
        gone_and_reported += lost.iter().filter(|element| is_reported(element)).count();
    }
    (gone, gone_and_reported)
}

/// Checks the final lists against the histories. Returns the numbers of acknowledged, unknown and rejected
/// writes.
///
/// # Panics
///
/// If an acknowledged element is missing, a rejected one is present, or elements are duplicated or out of
/// order.
#[track_caller]
pub fn check_histories(client: &mut ClusterClient, histories: &[WriteHistory]) -> [usize; 3] {
    let mut total = [0; 3];
    for history in histories {
        let list = list(client, &history.key);
        if let Some(fault) = history.fault(&list) {
            panic!("{}: {fault}.\nThe list is: {}\n{}", history.key, list.join(" "), history.describe());
        }
        total.iter_mut().zip(history.counts()).for_each(|(sum, count)| *sum += count);
    }
    total
}

/// Creates a history for tests. Each write starts at the given millisecond. If it is acknowledged, that happens
/// one millisecond later.
#[cfg(test)]
pub(super) fn history_for_test(start: Instant, appended: &[(&str, u64, bool)]) -> WriteHistory {
    let at = |millis: u64| start + Duration::from_millis(millis);
    let append = |&(element, begin, is_acknowledged): &(&str, u64, bool)| Append {
        element: element.to_owned(),
        begin: at(begin),
        acknowledged: is_acknowledged.then(|| at(begin + 1)),
    };
    WriteHistory { appended: appended.iter().map(append).collect(), ..WriteHistory::new("key".to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(list: &[&str]) -> Vec<String> {
        list.iter().map(|element| element.to_string()).collect()
    }

    #[test]
    fn acknowledged_elements_are_present_once() {
        let history = history_for_test(Instant::now(), &[("0", 0, true), ("1", 10, false), ("2", 20, true)]);
        for list in [&["0", "1", "2"][..], &["0", "2"], &["0", "2", "1"]] {
            assert_eq!(history.fault(&strings(list)), None, "{list:?}");
        }
        for list in [&["0", "1"][..], &["1", "2"], &["0", "0", "2"], &["2", "0"], &["0", "2", "3"], &["1", "0", "2"]] {
            assert!(history.fault(&strings(list)).is_some(), "{list:?}");
        }
        assert_eq!(history.lost(&strings(&["0", "1"])), ["2"]);
        assert_eq!(history.find_disorder(&strings(&["0", "1"])), None);
    }
}
