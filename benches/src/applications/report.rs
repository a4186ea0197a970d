//! The table of `compare --applications`, as Markdown and as JSON.

use super::loads::{ApplicationLoad, Figure};
use crate::compare::ServerSpec;
use crate::table;
use serde_json::{Value, json};

/// The server that ratios refer to.
const REFERENCE: &str = "redis";

/// All results.
pub struct ApplicationsReport {
    pub specs: Vec<ServerSpec>,
    /// Each load with its figures: `[server][round]`. A server that cannot run the load has no rounds.
    pub rows: Vec<(ApplicationLoad, Vec<Vec<f64>>)>,
    pub notes: Vec<String>,
}

impl ApplicationsReport {
    /// The median over the rounds of the ratio to the reference in the same round. `None` for the reference.
    fn ratio(&self, figures: &[Vec<f64>], server: usize) -> Option<f64> {
        let reference = self.specs.iter().position(|spec| spec.name == REFERENCE).filter(|&index| index != server)?;
        table::median_ratio(&figures[server], &figures[reference])
    }

    /// A ratio if there is one, and otherwise the figure with its unit.
    fn cell(&self, figure: Figure, figures: &[Vec<f64>], server: usize) -> String {
        if let Some(ratio) = self.ratio(figures, server) {
            return format!("{ratio:.2}");
        }
        let Some(median) = table::median(figures[server].clone()) else { return String::new() };
        let unit = match figure {
            Figure::Cpu => "µs",
            Figure::Forwarding => "times",
            Figure::ResidentBytes => "B",
            Figure::KeysHeld => "keys",
        };
        format!("{} {unit}", table::figure(Some(median)))
    }

    /// Formats the table, followed by the notes.
    pub fn to_markdown(&self) -> String {
        let names: Vec<&str> = self.specs.iter().map(|spec| spec.name.as_str()).collect();
        let mut text =
            format!("| Load | {} | `--scenario` |\n|{}\n", names.join(" | "), "---|".repeat(names.len() + 2));
        for (load, figures) in &self.rows {
            let cells: Vec<String> = (0..names.len()).map(|server| self.cell(load.figure, figures, server)).collect();
            text.push_str(&format!("| {} | {} | `{}` |\n", load.title, cells.join(" | "), load.name));
        }
        if !self.notes.is_empty() {
            text.push_str(&format!("\n{}\n", self.notes.join("\n")));
        }
        text
    }

    /// Formats the report as JSON, including the values of each round.
    pub fn to_json(&self) -> Value {
        let mut scenarios = Vec::new();
        for (load, figures) in &self.rows {
            let cell = |(server, spec): (usize, &ServerSpec)| {
                let rounds = &figures[server];
                let median = table::median(rounds.clone());
                json!({ "name": spec.name, "median": median, "ratio": self.ratio(figures, server), "rounds": rounds })
            };
            let cells: Vec<Value> = self.specs.iter().enumerate().map(cell).collect();
            scenarios.push(json!({ "name": load.name, "title": load.title, "servers": cells }));
        }
        let server = |spec: &ServerSpec| json!({ "name": spec.name, "version": spec.version() });
        let servers: Vec<Value> = self.specs.iter().map(server).collect();
        json!({ "reference": REFERENCE, "servers": servers, "scenarios": scenarios, "notes": self.notes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::applications::loads::ALL;

    #[test]
    fn cells_are_ratios_within_a_round_or_empty() {
        let specs = ["a=a {port}", "redis=b {port}", "c=c {port}"].map(|text| ServerSpec::parse(text).unwrap());
        let figures = vec![vec![1.0, 4.0, 10.0], vec![2.0, 4.0, 20.0], Vec::new()];
        let report = ApplicationsReport { specs: specs.to_vec(), rows: vec![(ALL[0], figures)], notes: Vec::new() };
        let text = report.to_markdown();
        assert!(text.starts_with("| Load | a | redis | c | `--scenario` |\n|---|---|---|---|---|\n"), "{text}");
        assert!(text.ends_with(" | 0.50 | 4.00 µs |  | `set-ex` |\n"), "{text}");
    }
}
