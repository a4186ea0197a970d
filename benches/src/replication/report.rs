//! Formats the results as tables or JSON, with medians over the rounds and medians of the ratios within each
//! round.

use super::ReplicationArgs;
use crate::compare::ServerSpec;
use crate::table::{self, median};
use crate::workload::WorkloadSpec;
use serde_json::{Value, json};
use std::time::Duration;

/// The primary's CPU microseconds per SET, for one server type in a round.
#[derive(Clone, Copy, Debug)]
pub struct WriteCosts {
    pub standalone: f64,
    pub with_replica: f64,
    /// The time from the last SET until the replica had all of them.
    pub lag: Duration,
}

/// The results of a full resync.
#[derive(Clone, Copy, Debug)]
pub struct ResyncResult {
    pub seconds: f64,
    /// The maximum memory growth of the primary, and its memory before.
    pub extra_bytes: u64,
    pub resident_bytes: u64,
}

impl ResyncResult {
    fn extra_share(&self) -> f64 {
        self.extra_bytes as f64 / self.resident_bytes.max(1) as f64
    }
}

/// The results of all rounds.
pub struct ReplicationReport {
    head: String,
    names: Vec<String>,
    depths: Vec<usize>,
    /// `[depth][server][round]`.
    writes: Vec<Vec<Vec<WriteCosts>>>,
    /// `[server][round]`.
    resyncs: Vec<Vec<ResyncResult>>,
}

/// The server that ratios refer to.
const REFERENCE: &str = "redis";

impl ReplicationReport {
    pub fn new(options: &ReplicationArgs, specs: &[ServerSpec], depths: &[usize]) -> Self {
        let WorkloadSpec { key_count, value_length, .. } = options.base;
        let head = format!(
            "{} keys with values of {value_length} bytes; during the resync {} requests per second, {} % of them SET. {} rounds.\n",
            table::grouped(key_count as f64),
            table::grouped(options.rate),
            options.set_share * 100.0,
            options.rounds
        );
        Self {
            head,
            names: specs.iter().map(|spec| spec.name.clone()).collect(),
            depths: depths.to_vec(),
            writes: vec![vec![Vec::new(); specs.len()]; depths.len()],
            resyncs: vec![Vec::new(); specs.len()],
        }
    }

    pub fn add_writes(&mut self, depth: usize, server: usize, writes: WriteCosts) {
        self.writes[depth][server].push(writes);
    }

    pub fn add_resync(&mut self, server: usize, resync: ResyncResult) {
        self.resyncs[server].push(resync);
    }

    pub fn to_text(&self) -> String {
        let mut text = self.head.clone();
        for (row, depth) in self.depths.iter().enumerate() {
            let rows: Vec<_> = (0..self.names.len()).map(|server| self.writes_row(row, server)).collect();
            text.push_str(&format!(
                "\nprimary's CPU us per SET, {} connections, pipeline depth {depth}\n{}",
                super::CONNECTIONS,
                table::render(&WRITES_HEADER, &rows)
            ));
        }
        let rows: Vec<_> = (0..self.names.len()).map(|server| self.resync_row(server)).collect();
        text + &format!("\nfull resync\n{}", table::render(&RESYNC_HEADER, &rows))
    }

    fn writes_row(&self, row: usize, server: usize) -> Vec<String> {
        let shown = |figure| table::figure(self.write(row, server, figure));
        vec![
            self.names[server].clone(),
            shown(standalone),
            shown(with_replica),
            table::ratio(self.write(row, server, cost)),
            table::ratio(self.writes_ratio(row, server, standalone)),
            table::ratio(self.writes_ratio(row, server, with_replica)),
            shown(lag_ms),
        ]
    }

    fn resync_row(&self, server: usize) -> Vec<String> {
        let extra = self.resync(server, ResyncResult::extra_share).map(|share| format!("{:.1} %", share * 100.0));
        vec![
            self.names[server].clone(),
            table::figure(self.resync(server, |resync| resync.seconds)),
            table::ratio(self.resync_ratio(server)),
            extra.unwrap_or_else(|| "-".to_owned()),
            table::figure(self.resync(server, |resync| resync.extra_bytes as f64 / 1e6)),
            table::figure(self.resync(server, |resync| resync.resident_bytes as f64 / 1e6)),
        ]
    }

    pub fn to_json(&self) -> Value {
        Value::Array((0..self.names.len()).map(|server| self.server_json(server)).collect())
    }

    fn server_json(&self, server: usize) -> Value {
        let writes = |(row, depth): (usize, &usize)| {
            json!({
                "depth": depth,
                "cpu_us_alone": self.write(row, server, standalone),
                "cpu_us_followed": self.write(row, server, with_replica),
                "followed_to_alone": self.write(row, server, cost),
                "alone_to_redis": self.writes_ratio(row, server, standalone),
                "followed_to_redis": self.writes_ratio(row, server, with_replica),
                "behind_ms": self.write(row, server, lag_ms),
            })
        };
        let writes: Vec<Value> = self.depths.iter().enumerate().map(writes).collect();
        let resync = |figure: fn(&ResyncResult) -> f64| self.resync(server, figure);
        let bytes = |figure: fn(&ResyncResult) -> f64| resync(figure).map(|median| median.round() as u64);
        json!({
            "server": self.names[server],
            "writes": writes,
            "resync_seconds": resync(|resync| resync.seconds),
            "resync_seconds_to_redis": self.resync_ratio(server),
            "extra_share": resync(ResyncResult::extra_share),
            "extra_bytes": bytes(|resync| resync.extra_bytes as f64),
            "resident_bytes": bytes(|resync| resync.resident_bytes as f64),
        })
    }

    fn write(&self, row: usize, server: usize, figure: fn(&WriteCosts) -> f64) -> Option<f64> {
        median(self.writes[row][server].iter().map(figure).collect())
    }

    fn writes_ratio(&self, row: usize, server: usize, figure: fn(&WriteCosts) -> f64) -> Option<f64> {
        self.ratio(&self.writes[row], server, figure)
    }

    fn resync(&self, server: usize, figure: fn(&ResyncResult) -> f64) -> Option<f64> {
        median(self.resyncs[server].iter().map(figure).collect())
    }

    fn resync_ratio(&self, server: usize) -> Option<f64> {
        self.ratio(&self.resyncs, server, |resync| resync.seconds)
    }

    /// The median over the rounds of the ratio to the reference in the same round.
    fn ratio<T>(&self, rounds: &[Vec<T>], server: usize, figure: fn(&T) -> f64) -> Option<f64> {
        let reference = self.names.iter().position(|name| name == REFERENCE)?;
        let pairs = rounds[server].iter().zip(&rounds[reference]);
        median(pairs.map(|(own, other)| figure(own) / figure(other)).collect())
    }
}

fn standalone(writes: &WriteCosts) -> f64 {
    writes.standalone
}

fn with_replica(writes: &WriteCosts) -> f64 {
    writes.with_replica
}

fn cost(writes: &WriteCosts) -> f64 {
    writes.with_replica / writes.standalone
}

fn lag_ms(writes: &WriteCosts) -> f64 {
    writes.lag.as_secs_f64() * 1e3
}

const WRITES_HEADER: [&str; 7] =
    ["server", "alone", "with replica", "with/alone", "alone/redis", "with/redis", "behind ms"];

const RESYNC_HEADER: [&str; 6] = ["server", "s", "s/redis", "extra memory", "extra MB", "resident MB"];

#[cfg(test)]
mod tests {
    use super::*;

    fn report(names: &[&str], rounds: &[&[(f64, f64)]]) -> ReplicationReport {
        let mut report = ReplicationReport {
            head: String::new(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            depths: vec![1],
            writes: vec![vec![Vec::new(); names.len()]],
            resyncs: vec![Vec::new(); names.len()],
        };
        for round in rounds {
            for (server, &(standalone, with_replica)) in round.iter().enumerate() {
                report.add_writes(0, server, WriteCosts { standalone, with_replica, lag: Duration::from_millis(2) });
                let resync = ResyncResult { seconds: standalone, extra_bytes: 50, resident_bytes: 1000 };
                report.add_resync(server, resync);
            }
        }
        report
    }

    #[test]
    fn ratios_are_taken_within_a_round() {
        // The machine is half as fast in the second round, and twice as fast in the third.
        let report = report(
            &["larder", "redis"],
            &[&[(1.0, 1.5), (4.0, 6.0)], &[(2.0, 4.0), (8.0, 8.0)], &[(1.0, 1.1), (2.0, 4.4)]],
        );
        assert_eq!(report.write(0, 0, cost), Some(1.5));
        assert_eq!(report.writes_ratio(0, 0, standalone), Some(0.25));
        assert_eq!(report.writes_ratio(0, 0, with_replica), Some(0.25));
        assert_eq!(report.resync_ratio(0), Some(0.25));
        assert_eq!(report.writes_ratio(0, 1, standalone), Some(1.0));
    }

    #[test]
    fn without_the_reference_ratios_to_it_are_dashes() {
        let report = report(&["larder"], &[&[(2.0, 3.0)]]);
        assert_eq!(report.writes_row(0, 0), ["larder", "2.00", "3.00", "1.50x", "-", "-", "2.00"]);
        assert_eq!(report.resync_row(0), ["larder", "2.00", "-", "5.0 %", "0.000", "0.001"]);
    }
}
