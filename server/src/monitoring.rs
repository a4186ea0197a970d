//! What the node shows to those who operate it: metrics, health and the data of the dashboard. `net/admin` serves it.
//!
//! Everything here is read from the engine by a thread of its own, beside the workers.

mod dashboard;
mod exposition;
mod health;
mod history;
mod info_fields;
mod larder_metrics;
mod origin_metrics;
mod redis_metrics;
mod rule_form;

pub use dashboard::{PAGE, SCRIPT, STYLE, details, history_since};
pub use health::{Problem, health_json, live_problems, ready_problems};
pub use history::{History, SAMPLE_INTERVAL};
pub use rule_form::{RuleForm, rule_fields};

use crate::engine::Engine;
use crate::engine::usage_survey::FinishedSurvey;
pub use exposition::CONTENT_TYPE;
use exposition::Exposition;
use info_fields::InfoFields;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How old a survey of prefixes and large keys gets before the next one starts. It takes the workers some time.
const SURVEY_AGE_MAX: Duration = Duration::from_secs(60);

/// How long to wait for it, and how often to look. Afterwards the older one has to do.
const SURVEY_WAIT_MAX: Duration = Duration::from_millis(500);
const SURVEY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// All metrics in Prometheus' text format.
pub fn metrics(engine: &Engine) -> String {
    let mut out = Exposition::default();
    let fields = InfoFields::read(engine);
    redis_metrics::write(engine, &fields, &mut out);
    larder_metrics::write(engine, &fields, &mut out);
    out.finish()
}

/// The last survey. If it is old, waits for a new one, which the workers make between requests.
fn survey(engine: &Engine) -> Option<Arc<FinishedSurvey>> {
    let surveys = &engine.usage_survey;
    let is_recent = |survey: &Arc<FinishedSurvey>| survey.finished.elapsed() <= SURVEY_AGE_MAX;
    if let Some(survey) = surveys.last().filter(is_recent) {
        return Some(survey);
    }
    let (number, started) = (surveys.request(engine.workers), Instant::now());
    while surveys.finished(number).is_none() && started.elapsed() < SURVEY_WAIT_MAX {
        std::thread::sleep(SURVEY_POLL_INTERVAL);
    }
    surveys.last()
}

/// Bytes of a client as text. Different bytes give different texts, so that labels stay unique.
fn printable(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains(|letter: char| letter == '\\' || letter.is_control()) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    }
}
