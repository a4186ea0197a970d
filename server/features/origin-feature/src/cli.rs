//! `larder origins`: checks an origins file, or prints the triggers for it.

use larder_config::{Config, OriginsAction, OriginsCommand};
use larder_origin::{CheckResult, TriggerError};
use serde_json::json;
use std::io::{self, Write};
use std::path::Path;

/// Why `larder origins` exits with 1.
#[derive(Debug, thiserror::Error)]
pub enum OriginsError {
    #[error("name an origins file, or a configuration with the setting origins")]
    NoFile,
    /// The check has found this many, and printed them.
    #[error("the check has found {}", if *.0 == 1 { "a fault".to_owned() } else { format!("{} faults", .0) })]
    Faults(usize),
    #[error(transparent)]
    Trigger(TriggerError),
    #[error(transparent)]
    System(io::Error),
}

/// Runs either command.
///
/// # Errors
///
/// [`OriginsError`], which says what to do.
pub fn run(job: &OriginsCommand, config: &Config) -> Result<(), OriginsError> {
    let path = job.file.as_deref().or(config.origins.as_deref()).ok_or(OriginsError::NoFile)?;
    match &job.action {
        OriginsAction::Check { json } => check(path, config, *json),
        OriginsAction::Trigger { origin, tables } => {
            let script =
                larder_origin::trigger_script(path, origin.as_deref(), tables).map_err(OriginsError::Trigger)?;
            io::stdout().write_all(script.as_bytes()).map_err(OriginsError::System)
        }
    }
}

fn check(path: &Path, config: &Config, is_json: bool) -> Result<(), OriginsError> {
    let databases = (config.databases as usize).max(larder_store::DATABASES_USUAL);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(OriginsError::System)?;
    let results = runtime.block_on(larder_origin::check(path, databases));
    // A name lookup that hangs must not delay the result.
    runtime.shutdown_background();
    let faults = results.iter().filter(|result| result.problem.is_some()).count();
    let text = if is_json { as_json(path, &results, faults) } else { as_table(path, &results) };
    // The reader may close the pipe early, as `head` does.
    let _ = io::stdout().write_all(text.as_bytes());
    if faults == 0 { Ok(()) } else { Err(OriginsError::Faults(faults)) }
}

fn as_json(path: &Path, results: &[CheckResult], faults: usize) -> String {
    let row = |result: &CheckResult| {
        let CheckResult { line, subject, field, problem, notes } = result;
        let is_ok = problem.is_none();
        json!({ "line": line, "subject": subject, "field": field, "ok": is_ok, "problem": problem, "notes": notes })
    };
    let checks: Vec<_> = results.iter().map(row).collect();
    format!("{}\n", json!({ "file": path.display().to_string(), "ok": faults == 0, "checks": checks }))
}

fn as_table(path: &Path, results: &[CheckResult]) -> String {
    let mut rows = vec![["PLACE", "SUBJECT", "FIELD", "RESULT"].map(str::to_owned)];
    for CheckResult { line, subject, field, problem, .. } in results {
        let place = format!("{}{}", path.display(), line.map(|line| format!(":{line}")).unwrap_or_default());
        let result = problem.as_ref().map_or("ok".to_owned(), |problem| format!("FAULT: {problem}"));
        rows.push([place, subject.clone(), field.clone(), result].map(|text| text.replace(char::is_control, " ")));
    }
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let [first, second, third] = [0, 1, 2].map(width);
    let line = |[place, subject, field, result]: &[String; 4]| {
        format!("{place:first$}  {subject:second$}  {field:third$}  {result}\n")
    };
    let mut text = line(&rows[0]);
    for (row, result) in rows[1..].iter().zip(results) {
        text.push_str(&line(row));
        // Statements get lines of their own, so that they can be copied.
        text.extend(result.notes.iter().map(|note| format!("    {}\n", note.replace(char::is_control, " "))));
    }
    text
}
