//! The table of `compare --commands`, as text and as JSON.

use super::loads::CommandLoad;
use crate::table;
use serde_json::{Value, json};

/// The server that ratios refer to.
const REFERENCE: &str = "redis";

/// Longer requests are cut in the table.
const REQUEST_CHARS_MAX: usize = 64;

/// All results.
pub struct CommandsReport {
    pub servers: Vec<String>,
    /// Each load with its microseconds: `[server][round]`. A server that lacks the command has no rounds.
    pub rows: Vec<(CommandLoad, Vec<Vec<f64>>)>,
    pub notes: Vec<String>,
}

impl CommandsReport {
    /// The median over the rounds of the ratio to the reference in the same round. `None` for the reference.
    fn ratio(&self, figures: &[Vec<f64>], server: usize) -> Option<f64> {
        let reference = self.servers.iter().position(|name| name == REFERENCE).filter(|&index| index != server)?;
        table::median_ratio(&figures[server], &figures[reference])
    }

    /// The geometric mean of a server's ratios, and their number.
    fn mean(&self, server: usize) -> Option<(f64, usize)> {
        let ratios: Vec<f64> = self.rows.iter().filter_map(|(_, figures)| self.ratio(figures, server)).collect();
        let logarithms: f64 = ratios.iter().map(|ratio| ratio.ln()).sum();
        (!ratios.is_empty()).then(|| ((logarithms / ratios.len() as f64).exp(), ratios.len()))
    }

    /// Formats the table, with the first server's worst ratios last, where the terminal leaves them in view.
    pub fn to_text(&self) -> String {
        let servers = 0..self.servers.len();
        let compared: Vec<(usize, (f64, usize))> =
            servers.clone().filter_map(|server| Some((server, self.mean(server)?))).collect();
        let mut header = vec!["request".to_owned(), "data".to_owned()];
        header.extend(self.servers.iter().map(|name| format!("{name} us")));
        header.extend(compared.iter().map(|&(server, _)| format!("{}/{REFERENCE}", self.servers[server])));
        let mut sorted: Vec<_> = self.rows.iter().map(|row| (self.ratio(&row.1, 0).unwrap_or(0.0), row)).collect();
        sorted.sort_by(|left, right| left.0.total_cmp(&right.0));
        let cells = |(load, figures): &(CommandLoad, Vec<Vec<f64>>)| {
            let names = [load.request.chars().take(REQUEST_CHARS_MAX).collect(), load.size.name().to_owned()];
            let times = figures.iter().map(|rounds| table::figure(table::median(rounds.clone())));
            let ratios = compared.iter().map(|&(server, _)| table::ratio(self.ratio(figures, server)));
            names.into_iter().chain(times).chain(ratios).collect()
        };
        let rows: Vec<Vec<String>> = sorted.into_iter().map(|(_, row)| cells(row)).collect();
        let mut text = table::render(&header.iter().map(String::as_str).collect::<Vec<_>>(), &rows);
        for (server, (mean, count)) in compared {
            text.push_str(&format!("\n{}: the geometric mean of {count} ratios is {mean:.2}.", self.servers[server]));
        }
        if self.rows.iter().any(|(_, figures)| figures.iter().any(Vec::is_empty)) {
            text.push_str("\nA dash means that a server lacks the command.");
        }
        self.notes.iter().fold(text + "\n", |text, note| text + note + "\n")
    }

    pub fn to_json(&self) -> Value {
        let by_server = |value: &dyn Fn(usize) -> Value| -> Value {
            self.servers.iter().enumerate().map(|(server, name)| (name.clone(), value(server))).collect()
        };
        let load = |(load, figures): &(CommandLoad, Vec<Vec<f64>>)| {
            json!({
                "request": load.request,
                "data": load.size.name(),
                "cpu_us": by_server(&|server| json!(table::median(figures[server].clone()))),
                "ratio": by_server(&|server| json!(self.ratio(figures, server))),
            })
        };
        json!({
            "loads": self.rows.iter().map(load).collect::<Vec<_>>(),
            "geometric_mean": by_server(&|server| json!(self.mean(server).map(|(mean, _)| mean))),
            "notes": self.notes,
        })
    }
}
