//! The results of a comparison: medians over the rounds, and medians of the ratios within each round.

use super::scenario::Scenario;
use super::server::ServerSpec;
use crate::load::Measurement;
use crate::table;
use serde_json::{Value, json};

/// The results of one server in one scenario and round.
#[derive(Clone, Debug, PartialEq)]
pub struct ScenarioResult {
    /// Replies per second.
    pub ops: f64,
    /// The server's CPU time per reply in microseconds.
    pub cpu: f64,
    pub p50: f64,
    pub p99: f64,
    pub p999: f64,
    /// The generator's CPU time per reply in microseconds.
    pub generator: f64,
    /// The share of time in which the generator's threads were busy.
    pub generator_busy: f64,
    /// The share of reads that missed.
    pub missed: f64,
    pub errors: u64,
    pub first_error: Option<String>,
    pub unsent: u64,
}

impl ScenarioResult {
    /// Computes the results of a run with this number of generator threads.
    pub fn of(measured: &Measurement, threads: usize) -> Self {
        let outcome = &measured.outcome;
        let reads = outcome.tally.hits + outcome.tally.misses;
        Self {
            ops: outcome.rate(),
            cpu: measured.server_cpu_micros(),
            p50: measured.latency_micros(0.5),
            p99: measured.latency_micros(0.99),
            p999: measured.latency_micros(0.999),
            generator: measured.generator_cpu_micros(),
            generator_busy: outcome.generator_cpu.as_secs_f64() / outcome.elapsed.as_secs_f64() / threads as f64,
            missed: outcome.tally.misses as f64 / reads.max(1) as f64,
            errors: outcome.tally.errors,
            first_error: outcome.tally.first_error.clone(),
            unsent: outcome.unsent,
        }
    }
}

/// A function that selects a value from a cell.
type Metric = fn(&ScenarioResult) -> f64;

/// The columns of the tables, and the fields of the JSON, in order.
const METRICS: [(&str, &str, Metric); 7] = [
    ("ops/s", "ops_per_second", |cell| cell.ops),
    ("CPU us/op", "server_cpu_us_per_op", |cell| cell.cpu),
    ("p50 us", "p50_us", |cell| cell.p50),
    ("p99 us", "p99_us", |cell| cell.p99),
    ("p99.9 us", "p999_us", |cell| cell.p999),
    ("gen us/op", "generator_cpu_us_per_op", |cell| cell.generator),
    ("gen busy", "generator_busy", |cell| cell.generator_busy),
];

/// The columns with ratios to the reference.
const RATIOS: [(&str, &str, Metric); 3] = [
    ("ops/s", "ops_ratio", |cell| cell.ops),
    ("CPU", "cpu_ratio", |cell| cell.cpu),
    ("p99", "p99_ratio", |cell| cell.p99),
];

/// All results of a comparison.
pub struct CompareReport {
    specs: Vec<ServerSpec>,
    scenarios: Vec<Scenario>,
    /// The server that ratios refer to.
    reference: &'static str,
    notes: Vec<String>,
    /// The rate of the scenarios at equal load, in requests per second.
    pub rate: Option<f64>,
    /// The resident bytes per key: `[server][round]`.
    memory: Vec<Vec<Option<f64>>>,
    /// `[scenario][server][round]`. `None` if the server lacks the command.
    cells: Vec<Vec<Vec<Option<ScenarioResult>>>>,
}

impl CompareReport {
    pub fn new(specs: &[ServerSpec], scenarios: &[Scenario], reference: &'static str, notes: Vec<String>) -> Self {
        Self {
            specs: specs.to_vec(),
            scenarios: scenarios.to_vec(),
            reference,
            notes,
            rate: None,
            memory: vec![Vec::new(); specs.len()],
            cells: vec![vec![Vec::new(); specs.len()]; scenarios.len()],
        }
    }

    /// Adds a server's memory per key in one round.
    pub fn add_memory(&mut self, server: usize, bytes: Option<f64>) {
        self.memory[server].push(bytes);
    }

    /// Adds a result. Rounds must be added in order.
    pub fn add(&mut self, scenario: usize, server: usize, cell: Option<ScenarioResult>) {
        self.cells[scenario][server].push(cell);
    }

    fn reference_index(&self) -> Option<usize> {
        self.specs.iter().position(|spec| spec.name == self.reference)
    }

    /// The median of a value over the rounds.
    fn median(&self, scenario: usize, server: usize, figure: Metric) -> Option<f64> {
        table::median(self.cells[scenario][server].iter().flatten().map(figure).collect())
    }

    /// The server's CPU time per megabyte of long values, in milliseconds.
    fn cpu_per_megabyte(&self, scenario: usize, server: usize) -> Option<f64> {
        let megabytes = self.scenarios[scenario].megabytes()?;
        self.median(scenario, server, |cell| cell.cpu).map(|micros| micros / 1e3 / megabytes)
    }

    /// The median over the rounds of the ratio to the reference in the same round.
    fn ratio(&self, scenario: usize, server: usize, figure: Metric) -> Option<f64> {
        let row = &self.cells[scenario];
        let pairs = row[server].iter().zip(&row[self.reference_index()?]);
        table::median(pairs.filter_map(|(own, other)| Some(figure(own.as_ref()?) / figure(other.as_ref()?))).collect())
    }

    /// Formats the report as text.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for spec in &self.specs {
            let version = spec.version().unwrap_or_else(|| "version unknown".to_owned());
            text.push_str(&format!("{}: {version}\n", spec.name));
        }
        text.push_str(&format!("\nmemory after the fill\n{}", self.memory_table()));
        for (index, scenario) in self.scenarios.iter().enumerate() {
            text.push_str(&format!("\n{}\n{}", scenario.title(self.rate), self.scenario_table(index)));
        }
        let notes: Vec<String> = self.notes.iter().cloned().chain(self.warnings()).collect();
        if !notes.is_empty() {
            text.push_str(&format!("\n{}\n", notes.join("\n")));
        }
        text
    }

    fn memory_median(&self, server: usize) -> Option<f64> {
        table::median(self.memory[server].iter().copied().flatten().collect())
    }

    fn memory_table(&self) -> String {
        let reference = self.reference_index().and_then(|index| self.memory_median(index));
        let rows: Vec<Vec<String>> = (0..self.specs.len())
            .map(|server| {
                let bytes = self.memory_median(server);
                let ratio = bytes.zip(reference).map(|(own, other)| own / other);
                vec![self.specs[server].name.clone(), table::figure(bytes), table::ratio(ratio)]
            })
            .collect();
        table::render(&["server", "bytes/key", &format!("/{}", self.reference)], &rows)
    }

    fn scenario_table(&self, scenario: usize) -> String {
        let ratios = RATIOS.map(|(name, ..)| format!("{name}/{}", self.reference));
        let megabytes = self.scenarios[scenario].megabytes();
        let mut header = vec!["server"];
        header.extend(METRICS.map(|(name, ..)| name));
        header.extend(megabytes.map(|_| "CPU ms/MB"));
        header.extend(ratios.iter().map(String::as_str));
        let rows: Vec<Vec<String>> = (0..self.specs.len())
            .map(|server| {
                let mut row = vec![self.specs[server].name.clone()];
                for (name, _, figure) in METRICS {
                    row.push(format_metric(name, self.median(scenario, server, figure)));
                }
                row.extend(megabytes.map(|_| table::figure(self.cpu_per_megabyte(scenario, server))));
                row.extend(RATIOS.map(|(.., figure)| table::ratio(self.ratio(scenario, server, figure))));
                row
            })
            .collect();
        table::render(&header, &rows)
    }

    /// Reasons to doubt some results.
    fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (scenario, row) in self.scenarios.iter().zip(&self.cells) {
            for (spec, rounds) in self.specs.iter().zip(row) {
                let cells = || rounds.iter().flatten();
                let at = format!("{}, {}", scenario.name, spec.name);
                let errors: u64 = cells().map(|cell| cell.errors).sum();
                if let Some(first) = cells().find_map(|cell| cell.first_error.as_ref()) {
                    warnings.push(format!("{at}: {errors} error replies; the first: {first}"));
                }
                let missed = cells().map(|cell| cell.missed).fold(0.0, f64::max);
                if missed > 0.001 {
                    warnings.push(format!("{at}: up to {:.1} % of the reads were misses", missed * 100.0));
                }
                let unsent: u64 = cells().map(|cell| cell.unsent).sum();
                if unsent > 0 {
                    warnings.push(format!("{at}: did not keep up; {unsent} requests that were due were not sent"));
                }
            }
        }
        warnings
    }

    /// Formats the report as JSON, including the values of each round.
    pub fn to_json(&self) -> Value {
        let scenarios = self.scenarios.iter().enumerate().map(|(index, scenario)| {
            let servers: Vec<Value> = (0..self.specs.len()).map(|server| self.cell_json(index, server)).collect();
            json!({ "name": scenario.name, "title": scenario.title(self.rate), "servers": servers })
        });
        let scenarios: Vec<Value> = scenarios.collect();
        let servers: Vec<Value> = (0..self.specs.len()).map(|server| self.server_json(server)).collect();
        let notes: Vec<String> = self.notes.iter().cloned().chain(self.warnings()).collect();
        json!({
            "reference": self.reference,
            "equal_load_rate": self.rate,
            "servers": servers,
            "scenarios": scenarios,
            "notes": notes,
        })
    }

    fn server_json(&self, server: usize) -> Value {
        let spec = &self.specs[server];
        json!({
            "name": spec.name,
            "version": spec.version(),
            "command": spec.command.join(" "),
            "bytes_per_key": self.memory_median(server),
            "bytes_per_key_rounds": self.memory[server],
        })
    }

    fn cell_json(&self, scenario: usize, server: usize) -> Value {
        let mut object = json!({ "name": self.specs[server].name });
        for (_, key, figure) in METRICS {
            object[key] = json!(self.median(scenario, server, figure));
        }
        for (_, key, figure) in RATIOS {
            object[key] = json!(self.ratio(scenario, server, figure));
        }
        if self.scenarios[scenario].value_length.is_some() {
            object["server_cpu_ms_per_mb"] = json!(self.cpu_per_megabyte(scenario, server));
        }
        let round = |cell: &Option<ScenarioResult>| match cell {
            Some(cell) => METRICS.into_iter().map(|(_, key, figure)| (key, figure(cell))).collect::<Value>(),
            None => Value::Null,
        };
        object["rounds"] = Value::Array(self.cells[scenario][server].iter().map(round).collect());
        object
    }
}

fn format_metric(name: &str, figure: Option<f64>) -> String {
    match (name, figure) {
        ("ops/s", Some(number)) => table::grouped(number),
        ("gen busy", Some(number)) => format!("{:.0}%", number * 100.0),
        (_, figure) => table::figure(figure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::scenario;

    fn cell(ops: f64, cpu: f64) -> Option<ScenarioResult> {
        Some(ScenarioResult {
            ops,
            cpu,
            p50: 1.0,
            p99: 2.0,
            p999: 3.0,
            generator: 1.0,
            generator_busy: 0.5,
            missed: 0.0,
            errors: 0,
            first_error: None,
            unsent: 0,
        })
    }

    fn report() -> CompareReport {
        let servers = ["redis=a {port}", "other=b {port}"].map(|text| ServerSpec::parse(text).unwrap());
        CompareReport::new(&servers, &scenario::ALL[..1], "redis", Vec::new())
    }

    #[test]
    fn ratios_are_taken_within_a_round() {
        let mut report = report();
        // The machine is ten times slower in the second round. So the ratio of the medians would differ from
        // the median of the ratios.
        for (redis, other) in [(100.0, 200.0), (10.0, 30.0), (90.0, 180.0)] {
            report.add(0, 0, cell(redis, 1.0));
            report.add(0, 1, cell(other, 0.5));
        }
        assert_eq!(report.median(0, 1, |cell| cell.ops), Some(180.0));
        assert_eq!(report.ratio(0, 1, |cell| cell.ops), Some(2.0));
        assert_eq!(report.ratio(0, 1, |cell| cell.cpu), Some(0.5));
    }

    #[test]
    fn a_server_without_the_command_has_dashes() {
        let mut report = report();
        report.add(0, 0, cell(100.0, 1.0));
        report.add(0, 1, None);
        assert_eq!(report.ratio(0, 1, |cell| cell.ops), None);
        let table = report.scenario_table(0);
        assert_eq!(
            table.lines().last().unwrap().split_whitespace().collect::<Vec<_>>(),
            [&["other"][..], &["-"; 10]].concat()
        );
    }

    #[test]
    fn unreliable_results_get_warnings() {
        let mut report = report();
        let unreliable = ScenarioResult {
            missed: 0.25,
            errors: 3,
            first_error: Some("ERR no".to_owned()),
            unsent: 7,
            ..cell(1.0, 1.0).unwrap()
        };
        report.add(0, 0, Some(unreliable));
        let warnings = report.warnings().join("\n");
        for part in ["25.0 %", "3 error replies; the first: ERR no", "7 requests"] {
            assert!(warnings.contains(part), "{warnings}");
        }
    }
}
