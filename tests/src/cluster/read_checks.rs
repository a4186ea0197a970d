//! Checks that concurrent reads are consistent with the writes.

use super::cluster_client::{AttemptResult, ClusterClient};
use super::history::{Append, WriteHistory, list, texts};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

/// The result of one read of a key.
#[derive(Clone, Debug)]
pub struct ListRead {
    begin: Instant,
    end: Instant,
    list: Vec<String>,
}

/// The results of all reads, by key.
pub type ListReads = BTreeMap<String, Vec<ListRead>>;

/// Reads a list, and records it if there is a reply.
pub fn read(client: &mut ClusterClient, key: &str, reads: &mut ListReads) {
    let begin = Instant::now();
    if let AttemptResult::Answered(reply) = client.attempt(&["LRANGE", key, "0", "-1"]) {
        let read = ListRead { begin, end: Instant::now(), list: texts(&reply) };
        reads.entry(key.to_owned()).or_default().push(read);
    }
}

/// The durability of acknowledged writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckLevel {
    /// Only the primary has to have a write. It may be lost in a failover.
    Async,
    /// All nodes that may become primary have the write, so it cannot be lost.
    Quorum,
}

/// Counts of writes and reads.
#[derive(Clone, Copy, Default, Debug)]
pub struct CheckTotals {
    pub acknowledged: usize,
    pub unknown: usize,
    pub refused: usize,
    /// Acknowledged elements that are missing.
    pub lost: usize,
    pub reads: usize,
    /// Reads that returned an element whose write was never acknowledged. The element must still persist.
    pub reads_of_unknown: usize,
}

impl CheckTotals {
    pub fn add(&mut self, other: CheckTotals) {
        self.acknowledged += other.acknowledged;
        self.unknown += other.unknown;
        self.refused += other.refused;
        self.lost += other.lost;
        self.reads += other.reads;
        self.reads_of_unknown += other.reads_of_unknown;
    }
}

impl fmt::Display for CheckTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, unknown, refused, lost, reads, reads_of_unknown } = self;
        write!(f, "{acknowledged} acknowledged, {unknown} unknown, {refused} refused, {lost} lost; ")?;
        write!(f, "{reads} reads, {reads_of_unknown} of what was never acknowledged")
    }
}

/// Checks the final lists and all reads against the histories.
///
/// # Panics
///
/// If elements are duplicated, out of order, or present though rejected. With [`AckLevel::Quorum`], also if the
/// reads and writes of a key are not linearizable.
///
/// For a list that only grows, linearizability means that each read returns a prefix of the final list. The
/// prefix must contain what was acknowledged before the read began, and nothing that was written after it
/// ended. It must not be shorter than the result of an earlier read.
#[track_caller]
pub fn check_reads_and_writes(
    client: &mut ClusterClient,
    ack_level: AckLevel,
    histories: &[WriteHistory],
    reads: &ListReads,
) -> CheckTotals {
    let mut sum = CheckTotals::default();
    for history in histories {
        let list = list(client, &history.key);
        let reads = reads.get(&history.key).map_or(&[][..], |reads| reads);
        match check_key(history, ack_level, &list, reads) {
            Ok(one) => sum.add(one),
            Err(fault) => panic!("{}: {fault}.\nThe list is: {}\n{}", history.key, list.join(" "), history.describe()),
        }
    }
    sum
}

/// A consistency guarantee that the history of a key violates.
#[derive(Debug, PartialEq, Eq)]
enum Violation {
    /// The final list contradicts the writes, as [`WriteHistory::find_disorder`] describes.
    Disorder(String),
    LostWrite {
        element: String,
    },
    DirtyRead {
        element: String,
    },
    ReorderedRead {
        list: Vec<String>,
    },
    FutureRead {
        element: String,
    },
    /// A read began `delay` after an element was acknowledged, and did not return it.
    MissedWrite {
        element: String,
        delay: Duration,
        duration: Duration,
        list: Vec<String>,
    },
    StaleRead {
        count: usize,
        acknowledged: usize,
    },
    NonMonotonicRead {
        earlier_count: usize,
        list: Vec<String>,
    },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disorder(description) => f.write_str(description),
            Self::LostWrite { element } => write!(f, "element {element} was acknowledged but is missing"),
            Self::DirtyRead { element } => write!(f, "a read saw element {element}, which is gone"),
            Self::ReorderedRead { list } => write!(f, "a read saw another order: {}", list.join(" ")),
            Self::FutureRead { element } => write!(f, "a read saw element {element} before it was written"),
            Self::MissedWrite { element, delay, duration, list } => write!(
                f,
                "a read that began {delay:?} after element {element} was acknowledged, and took {duration:?}, \
                 saw {} elements: {}",
                list.len(),
                list.join(" ")
            ),
            Self::StaleRead { count, acknowledged } => {
                write!(f, "a read saw {count} elements after {acknowledged} had been acknowledged")
            }
            Self::NonMonotonicRead { earlier_count, list } => {
                write!(f, "a read saw {} elements after one had seen {earlier_count}: {}", list.len(), list.join(" "))
            }
        }
    }
}

/// Checks one key, and returns its counts.
fn check_key(
    history: &WriteHistory,
    ack_level: AckLevel,
    list: &[String],
    reads: &[ListRead],
) -> Result<CheckTotals, Violation> {
    let [acknowledged, unknown, refused] = history.counts();
    let lost = history.lost(list).len();
    let mut sum = CheckTotals { acknowledged, unknown, refused, lost, reads: reads.len(), ..CheckTotals::default() };
    if let Some(fault) = history.find_disorder(list) {
        return Err(Violation::Disorder(fault));
    }
    if ack_level == AckLevel::Async {
        return Ok(sum);
    }
    let present: BTreeSet<&String> = list.iter().collect();
    let is_gone = |append: &&Append| append.acknowledged.is_some() && !present.contains(&append.element);
    if let Some(gone) = history.appended().iter().find(is_gone) {
        return Err(Violation::LostWrite { element: gone.element.clone() });
    }
    let unacknowledged = history.appended().iter().filter(|append| append.acknowledged.is_none());
    let unacknowledged: BTreeSet<&String> = unacknowledged.map(|append| &append.element).collect();
    let begins: BTreeMap<&String, Instant> =
        history.appended().iter().map(|append| (&append.element, append.begin)).collect();
    // Each read, with the number of elements that it returned.
    let mut seen: Vec<(&ListRead, usize)> = Vec::new();
    for read in reads {
        if let Some(element) = read.list.iter().find(|element| !present.contains(element)) {
            return Err(Violation::DirtyRead { element: element.clone() });
        }
        if !list.starts_with(&read.list) {
            return Err(Violation::ReorderedRead { list: read.list.clone() });
        }
        if let Some(element) = read.list.iter().find(|element| begins[element] > read.end) {
            return Err(Violation::FutureRead { element: element.clone() });
        }
        sum.reads_of_unknown += usize::from(read.list.iter().any(|element| unacknowledged.contains(element)));
        seen.push((read, read.list.len()));
    }
    seen.sort_by_key(|(read, _)| read.begin);
    check_not_stale(history, list, &seen)?;
    check_monotonic(&seen)?;
    Ok(sum)
}

/// Checks that each read returned everything that was acknowledged before it began.
fn check_not_stale(history: &WriteHistory, list: &[String], seen: &[(&ListRead, usize)]) -> Result<(), Violation> {
    let positions: BTreeMap<&String, usize> = list.iter().enumerate().map(|(at, element)| (element, at)).collect();
    let mut acknowledged =
        history.appended().iter().filter_map(|append| Some((append.acknowledged?, append))).peekable();
    let mut least = 0;
    for (read, count) in seen {
        while let Some((when, append)) = acknowledged.next_if(|(when, _)| *when < read.begin) {
            let needed = positions[&append.element] + 1;
            least = least.max(needed);
            if *count < least {
                return Err(Violation::MissedWrite {
                    element: append.element.clone(),
                    delay: read.begin - when,
                    duration: read.end - read.begin,
                    list: read.list.clone(),
                });
            }
        }
        if *count < least {
            return Err(Violation::StaleRead { count: *count, acknowledged: least });
        }
    }
    Ok(())
}

/// Checks that no read returned less than one that had ended before it began.
fn check_monotonic(seen: &[(&ListRead, usize)]) -> Result<(), Violation> {
    let mut ended = seen.to_vec();
    ended.sort_by_key(|(read, _)| read.end);
    let mut ended = ended.into_iter().peekable();
    let mut most = 0;
    for (read, count) in seen {
        while let Some((_, before)) = ended.next_if(|(other, _)| other.end < read.begin) {
            most = most.max(before);
        }
        if *count < most {
            return Err(Violation::NonMonotonicRead { earlier_count: most, list: read.list.clone() });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::history::history_for_test;
    use super::*;

    /// Checks reads with these start and end times in milliseconds. Two of the writes were not acknowledged,
    /// and one of those is missing. Returns how many reads contain an element that was not acknowledged.
    fn check_reads(reads: &[(u64, u64, &[&str])]) -> Result<usize, Violation> {
        let start = Instant::now();
        let at = |millis: u64| start + Duration::from_millis(millis);
        let history = history_for_test(
            start,
            &[("0", 10, true), ("1", 20, false), ("2", 30, true), ("3", 40, true), ("4", 50, false)],
        );
        let strings = |list: &[&str]| list.iter().map(|element| element.to_string()).collect::<Vec<_>>();
        let read = |&(begin, end, list): &(u64, u64, &[&str])| ListRead {
            begin: at(begin),
            end: at(end),
            list: strings(list),
        };
        let reads: Vec<_> = reads.iter().map(read).collect();
        check_key(&history, AckLevel::Quorum, &strings(&["0", "2", "3", "4"]), &reads).map(|sum| sum.reads_of_unknown)
    }

    #[test]
    fn linearizable_reads_are_accepted() {
        assert_eq!(
            check_reads(&[(0, 50, &[]), (0, 50, &["0", "2", "3"]), (12, 13, &["0"]), (32, 33, &["0", "2"])]),
            Ok(0)
        );
        assert_eq!(check_reads(&[(12, 50, &["0"]), (30, 31, &["0", "2"])]), Ok(0));
        // An unacknowledged element is in one of two concurrent reads, and persists.
        assert_eq!(check_reads(&[(52, 55, &["0", "2", "3", "4"]), (54, 56, &["0", "2", "3"])]), Ok(1));
    }

    #[test]
    fn other_reads_are_rejected() {
        for (reads, words) in [
            (&[(12, 13, &[][..])][..], "saw 0 elements"),
            (&[(42, 43, &["0", "2"][..])], "saw 2 elements"),
            (&[(15, 29, &["0", "2"][..])], "before it was written"),
            (&[(41, 50, &["2", "0"][..])], "another order"),
            (&[(41, 50, &["0", "3"][..])], "another order"),
            (&[(41, 50, &["0", "2", "3", "9"][..])], "element 9, which is gone"),
            (&[(22, 23, &["0", "1"][..])], "element 1, which is gone"),
            (&[(52, 53, &["0", "2", "3", "4"][..]), (54, 55, &["0", "2", "3"][..])], "after one had seen 4"),
        ] {
            let result = check_reads(reads);
            assert!(
                result.as_ref().is_err_and(|violation| violation.to_string().contains(words)),
                "{reads:?}: {result:?}"
            );
        }
    }
}
