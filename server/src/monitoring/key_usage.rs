//! What the metrics and the dashboard show of keys: the survey of prefixes and large keys.

use larder_engine::Engine;
use larder_engine::usage_survey::FinishedSurvey;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How old a survey of prefixes and large keys gets before the next one starts. It takes the workers some time.
const SURVEY_AGE_MAX: Duration = Duration::from_secs(60);

/// How long to wait for it, and how often to look. Afterwards the older one has to do.
const SURVEY_WAIT_MAX: Duration = Duration::from_millis(500);

const SURVEY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Whether a reader may see the names of keys, and prefixes, which are parts of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyNames {
    Shown,
    Hidden,
}

/// The last survey. If it is old, waits for a new one, which the workers make between requests.
pub(super) fn survey(engine: &Engine) -> Option<Arc<FinishedSurvey>> {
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
