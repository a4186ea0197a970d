//! Formats the results as a table or JSON.

use super::load::PeriodStats;
use super::{ClusterArgs, MovePeriod, MoveRound};
use crate::error::BenchError;
use crate::table;
use crate::workload::WorkloadSpec;
use serde_json::{Value, json};

pub struct ClusterReport<'a> {
    pub options: &'a ClusterArgs,
    pub rounds: &'a [MoveRound],
}

const PERIODS: [(MovePeriod, &str); 3] =
    [(MovePeriod::Before, "before"), (MovePeriod::Moving, "moving"), (MovePeriod::After, "after")];

const QUANTILES: [(&str, f64); 3] = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999)];

const HEADER: [&str; 11] = [
    "period",
    "requests",
    "p50 us",
    "p99",
    "p99.9",
    "p50/before",
    "p99/before",
    "p99.9/before",
    "hit ratio",
    "redirections",
    "errors",
];

impl ClusterReport<'_> {
    /// A table of the periods, and a line about the move of each round.
    pub fn to_text(&self) -> String {
        let WorkloadSpec { key_count, value_length, .. } = self.options.base;
        let mut text = format!(
            "{} keys with values of {value_length} bytes on three shards; {} requests per second, {} % of them SET. {} rounds.\n\n",
            table::grouped(key_count as f64),
            table::grouped(self.options.rate),
            self.options.set_share * 100.0,
            self.rounds.len()
        );
        let rows: Vec<_> = PERIODS.into_iter().map(|(period, name)| self.row(period, name)).collect();
        text.push_str(&table::render(&HEADER, &rows));
        text.push('\n');
        self.rounds.iter().for_each(|round| text.push_str(&round.to_text()));
        text
    }

    fn row(&self, period: MovePeriod, name: &str) -> Vec<String> {
        let load = self.load(period);
        let mut row = vec![name.to_owned(), table::grouped(load.latencies.len() as f64)];
        row.extend(QUANTILES.map(|(_, quantile)| table::figure(Some(load.latencies.quantile(quantile) as f64 / 1e3))));
        row.extend(QUANTILES.map(|(_, quantile)| table::ratio(self.ratio(period, quantile))));
        row.extend([
            format!("{:.4} %", load.hit_ratio() * 100.0),
            table::grouped(load.redirections as f64),
            table::grouped(load.errors as f64),
        ]);
        row
    }

    /// The combined results of all rounds for one period.
    fn load(&self, period: MovePeriod) -> PeriodStats {
        let mut all = PeriodStats::default();
        self.rounds.iter().for_each(|round| all.merge(&round.periods[period as usize]));
        all
    }

    /// The median over the rounds of the ratio between this period's latency and the one before the move.
    fn ratio(&self, period: MovePeriod, quantile: f64) -> Option<f64> {
        let latency =
            |round: &MoveRound, period: MovePeriod| round.periods[period as usize].latencies.quantile(quantile) as f64;
        table::median(
            self.rounds.iter().map(|round| latency(round, period) / latency(round, MovePeriod::Before)).collect(),
        )
    }

    pub fn to_json(&self) -> Value {
        let period = |(period, name): (MovePeriod, &str)| {
            let load = self.load(period);
            let micros = |quantile| load.latencies.quantile(quantile) as f64 / 1e3;
            json!({
                "period": name,
                "requests": load.latencies.len(),
                "p50_us": micros(0.5),
                "p99_us": micros(0.99),
                "p999_us": micros(0.999),
                "p99_to_before": self.ratio(period, 0.99),
                "hit_ratio": load.hit_ratio(),
                "redirections": load.redirections,
                "errors": load.errors,
            })
        };
        let rounds: Vec<Value> = self.rounds.iter().map(MoveRound::to_json).collect();
        json!({ "periods": PERIODS.map(period), "rounds": rounds })
    }

    /// # Errors
    ///
    /// [`BenchError::Server`] if a request failed, a read missed, or a key is missing or duplicated.
    pub fn check(&self) -> Result<(), BenchError> {
        let periods = self.rounds.iter().flat_map(|round| &round.periods);
        let mut all = PeriodStats::default();
        periods.for_each(|load| all.merge(load));
        if let Some(text) = all.first_error {
            return Err(BenchError::Server(format!("{} requests failed, the first with: {text}", all.errors)));
        }
        if all.misses > 0 {
            return Err(BenchError::Server(format!("{} reads missed, though every key had been stored", all.misses)));
        }
        match self.rounds.iter().find(|round| round.keys_left != round.keys) {
            Some(round) => {
                Err(BenchError::Server(format!("expected {} keys at the end, found {}", round.keys, round.keys_left)))
            }
            None => Ok(()),
        }
    }
}

impl MoveRound {
    /// The number of keys that a perfectly even move would transfer.
    fn ideal(&self) -> f64 {
        self.keys as f64 / (super::SHARDS + 1) as f64
    }

    fn to_text(&self) -> String {
        let MoveRound { seconds, keys_moved, slots_moved, keys, keys_left, .. } = self;
        let share = *keys_moved as f64 / self.ideal();
        format!(
            "{} keys moved, {share:.3} of the ideal {}; {slots_moved} slots in {seconds:.1} s; {} of {} keys remain\n",
            table::grouped(*keys_moved as f64),
            table::grouped(self.ideal()),
            table::grouped(*keys_left as f64),
            table::grouped(*keys as f64)
        )
    }

    fn to_json(&self) -> Value {
        json!({
            "seconds": self.seconds,
            "keys": self.keys,
            "keys_left": self.keys_left,
            "keys_moved": self.keys_moved,
            "keys_ideal": self.ideal(),
            "slots_moved": self.slots_moved,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Operation;
    use std::time::Duration;

    fn options() -> ClusterArgs {
        let base = WorkloadSpec { key_count: 1000, ..WorkloadSpec::standard(Operation::Get) };
        let (rate, set_share, time) = (100.0, 0.1, Duration::from_secs(1));
        let (server_cores, client_cores) = (Vec::new(), Vec::new());
        ClusterArgs { larder: None, rounds: 1, base, rate, set_share, time, server_cores, client_cores, json: false }
    }

    /// A round with these latencies, in thousands of nanoseconds.
    fn round(before: u64, moving: u64) -> MoveRound {
        let mut periods: [PeriodStats; 4] = Default::default();
        periods.iter_mut().for_each(|load| load.hits = 10);
        periods[MovePeriod::Before as usize].latencies.record(before * 1000, 1);
        periods[MovePeriod::Moving as usize].latencies.record(moving * 1000, 1);
        MoveRound { periods, seconds: 1.0, keys: 1000, keys_moved: 260, slots_moved: 4096, keys_left: 1000 }
    }

    #[test]
    fn ratios_are_medians_of_the_rounds() {
        let options = options();
        let rounds = [round(100, 200), round(100, 900), round(200, 600)];
        let report = ClusterReport { options: &options, rounds: &rounds };
        let ratio = report.ratio(MovePeriod::Moving, 0.99).unwrap();
        assert!((ratio - 3.0).abs() < 0.05, "{ratio}");
        assert!(
            report.to_text().contains("260 keys moved, 1.040 of the ideal 250; 4096 slots in 1.0 s"),
            "{}",
            report.to_text()
        );
        assert!(report.check().is_ok());
    }

    #[test]
    fn lost_keys_misses_and_errors_fail_the_check() {
        let options = options();
        let error_after = |change: fn(&mut MoveRound)| {
            let mut rounds = [round(1, 1), round(1, 1)];
            change(&mut rounds[1]);
            ClusterReport { options: &options, rounds: &rounds }.check().unwrap_err().to_string()
        };
        assert!(error_after(|round| round.keys_left = 999).contains("found 999"));
        assert!(error_after(|round| round.periods[2].misses = 1).contains("1 reads missed"));
        let failed = error_after(|round| {
            round.periods[2].errors = 2;
            round.periods[2].first_error = Some("CLUSTERDOWN".to_owned());
        });
        assert!(failed.contains("2 requests failed, the first with: CLUSTERDOWN"), "{failed}");
    }
}
