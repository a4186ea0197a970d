//! The control connection of a session, and what it has found in the database.

use super::pending::Coverage;
use crate::capture::{Capture, CaptureDefinition};
use crate::error::FailureKind;
use crate::origin::Origin;
use crate::sql::log::{DatabaseLog, LogError};
use larder_capture::{Catalog, Plan, TableName};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How often the catalog is read, and the prerequisites while a table lacks one.
const CATALOG_INTERVAL: Duration = Duration::from_secs(1);
const PREREQUISITES_INTERVAL: Duration = Duration::from_secs(3);
/// The least time that a query gets. One that hangs shows as lag long before.
const QUERY_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// Limits the time of a call to the database.
pub(super) async fn limited<T>(
    origin: &Origin,
    call: impl Future<Output = Result<T, LogError>>,
) -> Result<T, LogError> {
    timeout(origin.timeout().max(QUERY_TIMEOUT_MIN), call).await.unwrap_or_else(|_| Err(timed_out()))
}

pub(super) fn timed_out() -> LogError {
    LogError::Failed(FailureKind::Timeout.into())
}

pub(super) struct Control<L> {
    pub(super) log: L,
    pub(super) catalog: Catalog,
    /// The tables that lack a prerequisite, each with its [`Relation::gap`](larder_capture::Relation::gap).
    gaps: BTreeMap<TableName, String>,
    /// The tables of the plan, and those for which the stream was opened.
    pub(super) tables: BTreeSet<TableName>,
    pub(super) opened_tables: BTreeSet<TableName>,
    pub(super) coverage: Coverage,
    /// The last request for a sync that has a barrier, and the last one that a barrier answers.
    pub(super) requested: u64,
    pub(super) ticket: u64,
    pub(super) catalog_due: Instant,
    pub(super) prerequisites_due: Instant,
    pub(super) addresses_checked: Instant,
}

impl<L: DatabaseLog> Control<L> {
    pub(super) fn new(log: L) -> Control<L> {
        let now = Instant::now();
        Control {
            log,
            catalog: Catalog::default(),
            gaps: BTreeMap::new(),
            tables: BTreeSet::new(),
            opened_tables: BTreeSet::new(),
            coverage: Coverage::default(),
            requested: 0,
            ticket: 0,
            catalog_due: now,
            prerequisites_due: now,
            addresses_checked: now,
        }
    }

    /// Returns whether it has changed.
    pub(super) async fn read_catalog(
        &mut self,
        origin: &Origin,
        definition: &CaptureDefinition,
    ) -> Result<bool, LogError> {
        let catalog = limited(origin, self.log.catalog(&definition.dependents())).await?;
        self.catalog_due = Instant::now() + CATALOG_INTERVAL;
        Ok(std::mem::replace(&mut self.catalog, catalog) != self.catalog)
    }

    pub(super) fn plan(&self, origin: &Origin, definition: &CaptureDefinition) -> Plan {
        let mut catalog = self.catalog.clone();
        for (table, gap) in &self.gaps {
            catalog.relations.entry(table.clone()).and_modify(|relation| relation.gap = Some(gap.clone()));
        }
        Plan::new(origin.dialect(), &catalog, &definition.dependents())
    }

    /// Provides what may be provided, and fails with the first missing prerequisite that is not about one table. Returns
    /// whether the plan may have changed.
    pub(super) async fn require_prerequisites(
        &mut self,
        origin: &Origin,
        capture: &Capture,
        definition: &CaptureDefinition,
    ) -> Result<bool, LogError> {
        let mut is_changed = false;
        let mut missing = limited(origin, self.log.prerequisites(&self.catalog, &self.tables)).await?;
        if missing.iter().any(|it| !it.is_advice) {
            limited(origin, self.log.provide(&self.catalog, &self.tables)).await?;
            if capture.log_settings.may_publish {
                is_changed = self.read_catalog(origin, definition).await?;
                self.tables = self.plan(origin, definition).tables().clone();
                missing = limited(origin, self.log.prerequisites(&self.catalog, &self.tables)).await?;
            }
        }
        let mut gaps = BTreeMap::new();
        for prerequisite in missing.into_iter().filter(|it| !it.is_advice) {
            let Some(table) = prerequisite.table.clone() else { return Err(LogError::Missing(prerequisite)) };
            gaps.entry(table).or_insert(LogError::Missing(prerequisite).to_string().replace(char::is_control, " "));
        }
        self.prerequisites_due =
            Instant::now() + if gaps.is_empty() { PREREQUISITES_INTERVAL } else { CATALOG_INTERVAL };
        Ok(std::mem::replace(&mut self.gaps, gaps) != self.gaps || is_changed)
    }
}
