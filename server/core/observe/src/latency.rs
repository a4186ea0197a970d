//! Latency events, as in the LATENCY command: the latest spikes of each event.

use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The maximum number of spikes per event.
pub const SAMPLES_MAX: usize = 160;

/// The spikes of one event.
#[derive(Clone, Debug, Default)]
pub struct LatencySeries {
    /// The Unix time in seconds, and the worst latency within that second in milliseconds. The oldest comes first.
    pub samples: Vec<(u64, u64)>,
    /// The worst latency ever, in milliseconds.
    pub worst_ms: u64,
}

#[derive(Default)]
pub struct LatencyMonitor(Mutex<BTreeMap<&'static str, LatencySeries>>);

impl LatencyMonitor {
    /// Records a spike. Only the worst one of each second is kept.
    pub fn add(&self, event: &'static str, time_s: u64, ms: u64) {
        let mut all = self.0.lock();
        let series = all.entry(event).or_default();
        series.worst_ms = series.worst_ms.max(ms);
        match series.samples.last_mut() {
            Some((second, worst)) if *second == time_s => *worst = ms.max(*worst),
            _ => {
                if series.samples.len() == SAMPLES_MAX {
                    series.samples.remove(0);
                }
                series.samples.push((time_s, ms));
            }
        }
    }

    /// All events with their names.
    pub fn all(&self) -> Vec<(&'static str, LatencySeries)> {
        self.0.lock().iter().map(|(name, series)| (*name, series.clone())).collect()
    }

    /// The spikes of one event.
    pub fn history(&self, event: &str) -> Option<LatencySeries> {
        self.0.lock().get(event).cloned()
    }

    /// Removes the given events, or all if none are given. Returns the number of removed events.
    pub fn reset(&self, events: &[String]) -> usize {
        let mut all = self.0.lock();
        let before = all.len();
        all.retain(|name, _| !events.is_empty() && !events.iter().any(|event| event.eq_ignore_ascii_case(name)));
        before - all.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_second_keeps_its_worst_spike() {
        let latency = LatencyMonitor::default();
        latency.add("command", 10, 5);
        latency.add("command", 10, 9);
        latency.add("command", 11, 2);
        let series = latency.history("command").unwrap();
        assert_eq!((series.samples, series.worst_ms), (vec![(10, 9), (11, 2)], 9));
        assert_eq!(latency.reset(&["nothing".into()]), 0);
        assert_eq!(latency.reset(&[]), 1);
    }
}
