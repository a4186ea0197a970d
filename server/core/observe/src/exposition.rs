//! Prometheus' text format, version 0.0.4.

use std::collections::HashSet;
use std::fmt::{Display, Write};

/// The content type of the format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricType {
    Counter,
    Gauge,
    Histogram,
    Summary,
}

impl MetricType {
    fn name(self) -> &'static str {
        match self {
            MetricType::Counter => "counter",
            MetricType::Gauge => "gauge",
            MetricType::Histogram => "histogram",
            MetricType::Summary => "summary",
        }
    }
}

/// Metrics under construction. All samples of a metric follow its [`Exposition::start`].
#[derive(Default)]
pub struct Exposition {
    text: String,
    name: String,
    /// The lines that introduce the metric. They are omitted if it has no samples.
    header: Option<String>,
    /// The series of the metric so far, each with its labels.
    series: HashSet<String>,
}

impl Exposition {
    /// Starts a metric. Each may be started once.
    pub fn start(&mut self, name: &str, kind: MetricType, help: impl Display) {
        name.clone_into(&mut self.name);
        self.series.clear();
        self.header = Some(format!("# HELP {name} {help}\n# TYPE {name} {}\n", kind.name()));
    }

    /// Adds a sample of the current metric.
    pub fn sample(&mut self, labels: &[(&str, &str)], value: impl Display) {
        self.part("", labels, value);
    }

    /// Adds a sample that belongs to a histogram or summary, such as `_count`. A series occurs only once: a second sample
    /// with the same labels is dropped, since Prometheus would reject it.
    pub fn part(&mut self, suffix: &str, labels: &[(&str, &str)], value: impl Display) {
        let mut series = format!("{}{suffix}", self.name);
        for (at, (name, value)) in labels.iter().enumerate() {
            series.push_str(if at == 0 { "{" } else { "," });
            series.push_str(name);
            series.push_str("=\"");
            push_escaped(&mut series, value);
            series.push('"');
        }
        if !labels.is_empty() {
            series.push('}');
        }
        if self.series.contains(&series) {
            return;
        }
        if let Some(header) = self.header.take() {
            self.text.push_str(&header);
        }
        writeln!(self.text, "{series} {value}").expect("writing to a String cannot fail");
        self.series.insert(series);
    }

    /// Adds a metric with one sample.
    pub fn single(&mut self, name: &'static str, kind: MetricType, help: impl Display, value: impl Display) {
        self.start(name, kind, help);
        self.sample(&[], value);
    }

    pub fn finish(self) -> String {
        self.text
    }
}

fn push_escaped(text: &mut String, value: &str) {
    for letter in value.chars() {
        match letter {
            '\\' => text.push_str("\\\\"),
            '"' => text.push_str("\\\""),
            '\n' => text.push_str("\\n"),
            other => text.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped_and_what_prometheus_would_reject_is_omitted() {
        let mut out = Exposition::default();
        out.start("nothing", MetricType::Gauge, "Never seen.");
        out.start("calls_total", MetricType::Counter, "Calls.");
        out.sample(&[("cmd", "get"), ("path", "a\\b\"c\nd")], 3);
        out.sample(&[("cmd", "get"), ("path", "a\\b\"c\nd")], 4);
        out.single("ratio", MetricType::Gauge, "A ratio.", 0.5);
        assert_eq!(
            out.finish(),
            "# HELP calls_total Calls.\n# TYPE calls_total counter\n\
             calls_total{cmd=\"get\",path=\"a\\\\b\\\"c\\nd\"} 3\n\
             # HELP ratio A ratio.\n# TYPE ratio gauge\nratio 0.5\n"
        );
    }
}
