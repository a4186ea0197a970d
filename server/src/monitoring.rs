//! Monitoring for operators: metrics, health and the data of the dashboard. `net/admin` serves it.
//!
//! Everything here is read from the engine by a thread of its own, beside the workers.

mod dashboard;
mod failures;
mod health;
mod history;
mod info_fields;
mod key_usage;
mod larder_metrics;
mod redis_metrics;
mod rule_form;

pub use dashboard::{PAGE, SCRIPT, STYLE, details, history_since};
pub use health::{HealthProblem, cluster_warnings, health_json, live_problems, ready_problems};
pub use history::{History, SAMPLE_INTERVAL};
pub use key_usage::KeyNames;
pub use rule_form::{RuleForm, rule_fields};

use info_fields::InfoFields;
use larder_engine::Engine;
pub use larder_observe::exposition::CONTENT_TYPE;
use larder_observe::exposition::Exposition;

/// All metrics in Prometheus' text format.
pub fn metrics(engine: &Engine, names: KeyNames) -> String {
    let mut out = Exposition::default();
    let fields = InfoFields::read(engine);
    redis_metrics::write(engine, &fields, &mut out);
    larder_metrics::write(engine, &fields, names, &mut out);
    for feature in &engine.features.all {
        feature.metrics(engine, &mut out);
        if names == KeyNames::Shown {
            feature.prefix_metrics(engine, &mut out);
        }
    }
    out.finish()
}
