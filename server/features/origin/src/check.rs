//! Tries an origins file without a node: connects to each origin, tests its listener or its log, and prepares each query.

use crate::config::{self, OriginFile, TablePlace};
use crate::error::{FailureKind, LoadError};
use crate::origin::{Backend, Origin};
use std::path::Path;
use tokio::time::timeout;

/// The result for the file, an origin, or one query of a rule.
#[derive(Debug)]
pub struct CheckResult {
    /// `None` if the file cannot be read.
    pub line: Option<usize>,
    /// What was checked, such as `origin shop`.
    pub subject: String,
    /// Empty if the result is about no single field.
    pub field: String,
    /// What is wrong, with the origin's own message. It has no credentials.
    pub problem: Option<String>,
    /// Lines that are no fault: the statements that mend the problem, advice, or what a rule's keys depend on.
    pub notes: Vec<String>,
}

/// Checks a file for a node with this number of databases. No query of a rule runs, no HTTP request is sent, and no
/// database is changed. The rules of an origin that cannot be reached have no results.
///
/// It blocks, since an `async fn` would be compiled once more in the caller's crate, with all that it awaits.
///
/// # Errors
///
/// If the system refuses a runtime.
pub fn check(path: &Path, databases: usize) -> std::io::Result<Vec<CheckResult>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let results = runtime.block_on(check_file(path, databases));
    // A name lookup that hangs must not delay the result.
    runtime.shutdown_background();
    Ok(results)
}

async fn check_file(path: &Path, databases: usize) -> Vec<CheckResult> {
    let file = match config::read(path).and_then(|file| file.check_databases(databases).map(|()| file)) {
        Ok(file) => file,
        Err(error) => {
            let (line, field) = error.position.unzip();
            let problem = Some(error.problem.to_string());
            let field = field.unwrap_or_default();
            return vec![CheckResult { line, subject: "file".to_owned(), field, problem, notes: Vec::new() }];
        }
    };
    let mut results = Vec::new();
    for entry in file.origins_by_name.values() {
        let origin = &*entry.origin;
        let failure =
            timeout(origin.timeout(), connect(origin)).await.unwrap_or(Err(FailureKind::Timeout.into())).err();
        let table =
            CheckedTable { file: &file, origin, place: &entry.place, subject: format!("origin {}", origin.name) };
        results.push(table.result(entry.place.first_of(&["url", "url-env", "url-file", "origin"]), failure.as_ref()));
        #[cfg(feature = "sql")]
        if failure.is_none() {
            if let Some(channel) = &origin.channel {
                let failure = crate::sql::check_listener(origin, channel).await.err();
                let field = entry.place.first_of(&["listen-url", "listen-url-env", "listen-url-file", "listen"]);
                results.push(table.result(field, failure.as_ref()));
            }
            results.extend(check_queries(&file, origin).await);
            results.extend(check_log(&table).await);
        }
    }
    results.sort_by_key(|result| result.line);
    results
}

async fn connect(origin: &Origin) -> Result<(), LoadError> {
    match &origin.backend {
        Backend::Http(http) => http.check().await,
        #[cfg(feature = "sql")]
        Backend::Sql(sql) => sql.check_connection().await,
    }
}

#[cfg(feature = "sql")]
async fn check_queries(file: &OriginFile, origin: &Origin) -> Vec<CheckResult> {
    let mut results = Vec::new();
    let Backend::Sql(sql) = &origin.backend else { return results };
    let sources = file.sources.iter().zip(&file.source_entries);
    for (source, entry) in sources.filter(|(source, _)| source.origin.name == origin.name) {
        let table = CheckedTable { file, origin, place: &entry.place, subject: source.label() };
        let failures = sql.check(source).await;
        for field in ["query", "bulk", "warm-query"].into_iter().filter(|field| entry.place.has(field)) {
            // Without a connection, no query was prepared.
            let failure = failures.iter().find(|(name, _)| *name == field || *name == "url");
            results.push(table.result(field, failure.map(|(_, error)| error)));
        }
    }
    results
}

/// Tests the prerequisites of `capture`, and explains each rule and mapping. `table` is that of the origin.
#[cfg(feature = "sql")]
async fn check_log(table: &CheckedTable<'_>) -> Vec<CheckResult> {
    let CheckedTable { file, origin, .. } = *table;
    let Some(capture) = origin.capture() else { return Vec::new() };
    let findings = crate::sql::check_capture(origin, capture, &file.capture_definition(origin)).await;
    let field = table.place.first_of(&["capture-url", "capture-url-env", "capture-url-file", "capture"]);
    let mut results = Vec::new();
    if findings.failure.is_some() || findings.missing.iter().all(|missing| missing.is_advice) {
        results.push(table.result(field, findings.failure.as_ref()));
    }
    for missing in findings.missing {
        let mut result = table.result("capture", None);
        if missing.is_advice {
            result.notes.push(format!("advice: {}", missing.problem));
        } else {
            result.problem = Some(missing.problem);
        }
        result.notes.extend(missing.remedy.lines().map(str::to_owned));
        results.push(result);
    }
    let sources = file.sources.iter().zip(&file.source_entries).filter(|(source, _)| source.origin.name == origin.name);
    let of_sources = sources.map(|(source, entry)| (source.label(), &entry.place, "tables"));
    let mappings = file.mappings.iter().filter(|mapping| mapping.origin == origin.name);
    let of_mappings = mappings.map(|mapping| (format!("invalidate {}", mapping.text), &mapping.place, mapping.field));
    for ((subject, place, field), found) in of_sources.chain(of_mappings).zip(findings.dependents) {
        let result = CheckedTable { file, origin, place, subject }.result(field, None);
        let advice = found.advice.iter().map(|sentence| format!("advice: {sentence}"));
        let notes = found.explanation.into_iter().chain(advice).collect();
        results.push(CheckResult { problem: found.problem, notes, ..result });
    }
    results
}

/// The table of an origin, a rule, a named query or a mapping.
struct CheckedTable<'a> {
    file: &'a OriginFile,
    origin: &'a Origin,
    place: &'a TablePlace,
    subject: String,
}

impl CheckedTable<'_> {
    fn result(&self, field: &str, failure: Option<&LoadError>) -> CheckResult {
        let describe = |error: &LoadError| {
            let cause = self.origin.without_secrets(&error.cause);
            match error.kind {
                _ if cause.is_empty() => error.to_string(),
                // The text for clients only points to the log.
                FailureKind::Query => cause,
                _ => format!("{error}: {cause}"),
            }
        };
        CheckResult {
            line: Some(self.file.line_of(self.place, field)),
            subject: self.subject.clone(),
            field: field.to_owned(),
            problem: failure.map(describe),
            notes: Vec::new(),
        }
    }
}
