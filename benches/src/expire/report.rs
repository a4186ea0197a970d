//! Formats the results as tables or JSON.

use super::probe::{DelayCause, ProbePeriod};
use super::{ExpireArgs, ExpiryRound, FREE_TIMEOUT};
use crate::compare::ServerSpec;
use crate::table;
use serde_json::{Value, json};
use std::time::Duration;

/// The combined results of all rounds.
pub struct ExpiryReport {
    head: String,
    servers: Vec<ServerResults>,
}

struct ServerResults {
    name: String,
    control: ProbePeriod,
    expiry: ProbePeriod,
    /// One value per round.
    freed_after: Vec<Option<Duration>>,
    resident: Vec<(u64, u64)>,
}

/// Maximum number of late replies that are listed.
const LISTED_MAX: usize = 12;

impl ExpiryReport {
    pub fn new(options: &ExpireArgs, specs: &[ServerSpec]) -> Self {
        let head = format!(
            "{} keys with values of {} bytes expire within {} ms; one client sends GETs back to back. {} rounds.\n\n",
            table::grouped(options.keys as f64),
            options.value_length,
            options.spread.as_millis(),
            options.rounds
        );
        let server = |spec: &ServerSpec| ServerResults {
            name: spec.name.clone(),
            control: ProbePeriod::default(),
            expiry: ProbePeriod::default(),
            freed_after: Vec::new(),
            resident: Vec::new(),
        };
        Self { head, servers: specs.iter().map(server).collect() }
    }

    pub fn add(&mut self, index: usize, round: ExpiryRound) {
        let server = &mut self.servers[index];
        server.control.merge(round.control);
        server.expiry.merge(round.expiry);
        server.freed_after.push(round.freed_after);
        server.resident.push((round.resident_before, round.resident_after));
    }

    pub fn to_text(&self) -> String {
        let rows: Vec<Vec<String>> = self.servers.iter().flat_map(ServerResults::rows).collect();
        let mut text = self.head.clone() + &table::render(&HEADER, &rows) + "\n";
        self.servers.iter().for_each(|server| server.append_details(&mut text));
        text
    }

    pub fn to_json(&self) -> Value {
        Value::Array(self.servers.iter().map(ServerResults::to_json).collect())
    }
}

const HEADER: [&str; 14] = [
    "server",
    "period",
    "s",
    "replies",
    "p50 us",
    "p99 us",
    "p99.9 us",
    "max us",
    ">1 ms",
    "client off",
    "server off",
    "server",
    "preempted",
    "stolen ms",
];

impl ServerResults {
    fn periods(&self) -> [(&'static str, &ProbePeriod); 2] {
        [("nothing expires", &self.control), ("expiry", &self.expiry)]
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let row = |(name, period): (&str, &ProbePeriod)| {
            let micros = |quantile| table::figure(Some(period.latencies.quantile(quantile) as f64 / 1e3));
            let mut row = vec![
                self.name.clone(),
                name.to_owned(),
                table::figure(Some(period.length.as_secs_f64())),
                table::grouped(period.latencies.len() as f64),
            ];
            row.extend([0.5, 0.99, 0.999].map(micros));
            row.push(table::figure(Some(period.latencies.max() as f64 / 1e3)));
            row.push(period.late.len().to_string());
            row.extend(
                [DelayCause::Client, DelayCause::Core, DelayCause::Server]
                    .map(|cause| period.late_count(cause).to_string()),
            );
            row.push(period.waits.preempted.to_string());
            row.push(period.stolen.as_millis().to_string());
            row
        };
        self.periods().map(row).into()
    }

    /// Adds when the memory was freed, and a list of the slowest replies.
    fn append_details(&self, text: &mut String) {
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        for (freed_after, &(before, after)) in self.freed_after.iter().zip(&self.resident) {
            let when = match freed_after {
                Some(time) => format!("memory was freed {} ms after the last expiry", time.as_millis()),
                None => format!("memory was not freed within {} s of the last expiry", FREE_TIMEOUT.as_secs()),
            };
            text.push_str(&format!("{}: {when}: {:.0} MiB, then {:.0}\n", self.name, mib(before), mib(after)));
        }
        for (name, period) in self.periods() {
            let mut late = period.late.clone();
            late.sort_by_key(|late| std::cmp::Reverse(late.latency));
            for late in late.iter().take(LISTED_MAX) {
                text.push_str(&format!(
                    "{}, {name}: {:.2} ms at {:.3} s; client off its core {:.2} ms, server waiting for one {:.2} ms\n",
                    self.name,
                    late.latency.as_secs_f64() * 1e3,
                    late.at.as_secs_f64(),
                    late.client_off.as_secs_f64() * 1e3,
                    late.server_off.as_secs_f64() * 1e3,
                ));
            }
        }
    }

    fn to_json(&self) -> Value {
        let period = |period: &ProbePeriod| {
            let micros = |quantile| period.latencies.quantile(quantile) as f64 / 1e3;
            json!({
                "seconds": period.length.as_secs_f64(),
                "answers": period.latencies.len(),
                "p50_us": micros(0.5),
                "p99_us": micros(0.99),
                "p999_us": micros(0.999),
                "max_us": period.latencies.max() as f64 / 1e3,
                "late": period.late.len(),
                "late_client_off": period.late_count(DelayCause::Client),
                "late_server_off": period.late_count(DelayCause::Core),
                "late_server": period.late_count(DelayCause::Server),
                "server_preempted": period.waits.preempted,
                "server_wait_ms": period.waits.for_core.as_secs_f64() * 1e3,
                "stolen_ms": period.stolen.as_millis() as u64,
            })
        };
        let freed = |time: &Option<Duration>| time.map(|time| time.as_millis() as u64);
        let freed_ms: Vec<Option<u64>> = self.freed_after.iter().map(freed).collect();
        json!({
            "server": self.name,
            "control": period(&self.control),
            "expiry": period(&self.expiry),
            "memory_back_ms": freed_ms,
        })
    }
}
