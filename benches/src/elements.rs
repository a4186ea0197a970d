//! The subcommand `elements`: the memory per element of a collection, in Larder and in Redis.
//!
//! Each figure is the memory growth of a new server, divided by the number of elements. It includes the keys
//! and all overhead. All collections have the same type and size. They grow in parallel, one element at a time,
//! as in practice.

use crate::compare::{ServerProcess, ServerSpec, larder_program};
use crate::error::BenchError;
use crate::generator::{LoadPace, LoadPlan};
use crate::keys::KeyDistribution;
use crate::query::used_memory;
use crate::workload::{Operation, Score, WorkloadSpec};
use crate::{fill, table};
use larder_base::progress::ProgressLine;
use serde_json::{Value, json};
use std::path::PathBuf;

/// The arguments of `elements`.
#[derive(Clone, Debug)]
pub struct ElementsArgs {
    /// Larder's binary. `None` for the release binary of this workspace.
    pub larder: Option<PathBuf>,
    /// The total number of elements for each figure.
    pub elements: u64,
    /// Filters for the names of types. Empty for all types.
    pub types: Vec<String>,
    pub format: OutputFormat,
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputFormat {
    Text,
    Markdown,
    Json,
}

/// The measured types: a name, and the operation that adds an element.
const TYPES: [(&str, Operation); 6] = [
    ("hash", Operation::Hset),
    ("set", Operation::Sadd),
    ("sorted set, whole scores", Operation::Zadd { score: Score::Whole }),
    ("sorted set, fractions", Operation::Zadd { score: Score::Fraction }),
    ("list", Operation::Lpush),
    ("stream", Operation::Xadd { trimmed: false }),
];

/// Elements per collection.
const SIZES: [u64; 3] = [10, 1_000, 1_000_000];

const VALUE_LENGTH: usize = 16;

/// Bytes per element.
#[derive(Clone, Copy, Debug)]
struct Cost {
    resident: f64,
    used: f64,
}

/// The results for one type and size.
struct ElementCosts {
    name: &'static str,
    size: u64,
    larder: Cost,
    redis: Cost,
}

/// Runs all measurements, and prints the results.
pub fn run(options: &ElementsArgs) -> Result<(), BenchError> {
    let larder = ServerSpec::larder("larder", &larder_program(options.larder.as_deref())?, 1);
    let redis = ServerSpec::redis();
    let mut progress = ProgressLine::on_terminal();
    let mut rows = Vec::new();
    for (name, operation) in chosen(&options.types)? {
        for size in SIZES.map(|size| size.min(options.elements)) {
            progress.set(&format!("{name}, {size} elements"));
            let cost = |spec| cost(spec, operation, size, options.elements / size);
            rows.push(ElementCosts { name, size, larder: cost(&larder)?, redis: cost(&redis)? });
        }
    }
    drop(progress);
    match options.format {
        OutputFormat::Text => print!("{}", to_text(&rows)),
        OutputFormat::Markdown => print!("{}", to_markdown(&rows)),
        OutputFormat::Json => println!("{:#}", Value::Array(rows.iter().map(ElementCosts::to_json).collect())),
    }
    Ok(())
}

fn chosen(filters: &[String]) -> Result<Vec<(&'static str, Operation)>, BenchError> {
    let fits = |name: &str| filters.is_empty() || filters.iter().any(|filter| name.contains(filter.as_str()));
    let chosen: Vec<_> = TYPES.into_iter().filter(|(name, _)| fits(name)).collect();
    match chosen.is_empty() {
        true => Err(BenchError::Usage(format!(
            "no type matches; available types: {}",
            TYPES.map(|(name, _)| name).join("; ")
        ))),
        false => Ok(chosen),
    }
}

/// Fills a new server with this many collections, and measures its memory.
fn cost(spec: &ServerSpec, operation: Operation, size: u64, collections: u64) -> Result<Cost, BenchError> {
    let server = ServerProcess::start(spec, None)?;
    let used = || used_memory(server.address()).map_err(BenchError::io("cannot read used_memory"));
    let workload = WorkloadSpec {
        key_count: collections,
        members: size,
        value_length: VALUE_LENGTH,
        distribution: KeyDistribution::Sequential,
        ..WorkloadSpec::standard(operation)
    };
    let plan = LoadPlan {
        address: server.address(),
        workload,
        connections: 1,
        depth: 100,
        pace: LoadPace::Closed,
        threads: 1,
        cores: Vec::new(),
        seed: 1,
    };
    let before = used()?;
    let filled = fill::fill(&plan, server.pid())?;
    let grown = used()?.saturating_sub(before) as f64;
    let resident = filled.bytes_per_key;
    Ok(Cost { resident, used: grown / filled.keys as f64 })
}

const HEADER: [&str; 8] =
    ["type", "elements", "resident: Larder", "Redis", "ratio", "used_memory: Larder", "Redis", "ratio"];

impl ElementCosts {
    fn resident_ratio(&self) -> f64 {
        self.larder.resident / self.redis.resident
    }

    fn used_ratio(&self) -> f64 {
        self.larder.used / self.redis.used
    }

    fn cells(&self) -> Vec<String> {
        let bytes = |number: f64| format!("{number:.1}");
        let ratio = |number: f64| format!("{number:.2}");
        vec![
            self.name.to_owned(),
            table::grouped(self.size as f64).replace('_', " "),
            bytes(self.larder.resident),
            bytes(self.redis.resident),
            ratio(self.resident_ratio()),
            bytes(self.larder.used),
            bytes(self.redis.used),
            ratio(self.used_ratio()),
        ]
    }

    fn to_json(&self) -> Value {
        json!({
            "type": self.name,
            "size": self.size,
            "larder_resident": self.larder.resident,
            "redis_resident": self.redis.resident,
            "resident_ratio": self.resident_ratio(),
            "larder_used": self.larder.used,
            "redis_used": self.redis.used,
            "used_ratio": self.used_ratio(),
        })
    }
}

fn to_text(rows: &[ElementCosts]) -> String {
    table::render(&HEADER, &rows.iter().map(ElementCosts::cells).collect::<Vec<_>>())
}

fn to_markdown(rows: &[ElementCosts]) -> String {
    let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let mut text = line(&HEADER.map(str::to_owned));
    text.push_str(&format!("|---|{}\n", "---:|".repeat(HEADER.len() - 1)));
    text.extend(rows.iter().map(|row| line(&row.cells())));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row() -> ElementCosts {
        let cost = |resident, used| Cost { resident, used };
        ElementCosts { name: "set", size: 1_000_000, larder: cost(20.0, 18.0), redis: cost(80.0, 72.0) }
    }

    #[test]
    fn a_row_has_both_costs_and_their_ratios() {
        assert_eq!(row().cells(), ["set", "1 000 000", "20.0", "80.0", "0.25", "18.0", "72.0", "0.25"]);
    }

    #[test]
    fn markdown_has_a_column_for_each_heading() {
        let text = to_markdown(&[row()]);
        assert!(text.lines().all(|line| line.matches('|').count() == HEADER.len() + 1), "{text}");
    }

    #[test]
    fn filters_match_substrings_of_type_names() {
        assert_eq!(chosen(&["sorted".to_owned()]).unwrap().len(), 2);
        assert_eq!(chosen(&[]).unwrap().len(), TYPES.len());
        assert!(chosen(&["tree".to_owned()]).is_err());
    }
}
