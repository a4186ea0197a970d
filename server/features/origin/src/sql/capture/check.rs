//! Tries what the reader needs, without a stream and without changing the database.

use super::control::limited;
use super::session::describe;
use crate::capture::{Capture, CaptureDefinition};
use crate::error::LoadError;
use crate::feed::DependentReport;
use crate::origin::Origin;
use crate::sql::log::{DatabaseLog, LogError, MysqlLog, PostgresLog, Prerequisite, SqliteLog};
use larder_capture::{Dialect, Plan};

/// What a reader would find.
#[derive(Default)]
pub(crate) struct CaptureFindings {
    /// What has ended the check early.
    pub(crate) failure: Option<LoadError>,
    pub(crate) missing: Vec<Prerequisite>,
    /// For each target of the definition. Empty if the catalog cannot be read.
    pub(crate) dependents: Vec<DependentReport>,
}

pub(crate) async fn check_capture(
    origin: &Origin,
    capture: &Capture,
    definition: &CaptureDefinition,
) -> CaptureFindings {
    let mut findings = CaptureFindings::default();
    let result = match origin.dialect() {
        Dialect::Postgres => examine::<PostgresLog>(origin, capture, definition, &mut findings).await,
        Dialect::Mysql => examine::<MysqlLog>(origin, capture, definition, &mut findings).await,
        Dialect::Sqlite => examine::<SqliteLog>(origin, capture, definition, &mut findings).await,
    };
    match result {
        Ok(()) => {}
        Err(LogError::Failed(error)) => findings.failure = Some(error),
        Err(LogError::Missing(missing)) => findings.missing.push(missing),
        Err(error @ LogError::Unreadable(_)) => {
            findings.missing.push(Prerequisite {
                problem: error.to_string(),
                remedy: String::new(),
                is_advice: false,
                table: None,
            });
        }
    }
    findings
}

async fn examine<L: DatabaseLog>(
    origin: &Origin,
    capture: &Capture,
    definition: &CaptureDefinition,
    findings: &mut CaptureFindings,
) -> Result<(), LogError> {
    let (mut log, _fence) = limited(origin, L::connect(&capture.log_settings, &origin.sql().address)).await?;
    let catalog = limited(origin, log.catalog(&definition.dependents())).await?;
    let plan = Plan::new(origin.dialect(), &catalog, &definition.dependents());
    findings.dependents = (0..definition.targets.len()).map(|place| describe(&plan, place)).collect();
    log.begin_check(&plan);
    findings.missing = limited(origin, log.prerequisites(&catalog, plan.tables())).await?;
    Ok(())
}
