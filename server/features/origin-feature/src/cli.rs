//! `larder origins`: checks an origins file, or prints the triggers for it.

use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use larder_config::Config;
use larder_config::subcommand::{self, SettingsUse, Subcommand};
use larder_origin::{CheckResult, TriggerError};
use serde_json::json;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub const ORIGINS: Subcommand =
    Subcommand { flags, settings: SettingsUse::Read, run: |matches, config| Ok(run(matches, config)?) };

fn flags() -> Command {
    let command = |name, about| {
        let file = Arg::new("origins-file").value_name("FILE").value_hint(ValueHint::FilePath);
        let file =
            file.value_parser(clap::value_parser!(PathBuf)).help("An origins file [default: the setting origins]");
        subcommand::command(name, about).arg(file)
    };
    let check = command("check", "Connect to each origin and prepare each query; exits with 1 on a fault");
    let origin = Arg::new("origin").long("origin").value_name("NAME").help("The origin, if several have listen");
    let table = Arg::new("table").long("table").value_name("TABLE").action(ArgAction::Append);
    let table = table.help("A table that queries read in a way that the command cannot see; may be repeated");
    subcommand::group("origins", "Work with the origins file of read-through")
        .subcommand(check.arg(subcommand::json()))
        .subcommand(command("trigger", "Print the SQL with which PostgreSQL announces changes").arg(origin).arg(table))
}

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

fn run(matches: &ArgMatches, config: &Config) -> Result<(), OriginsError> {
    let (name, matches) = subcommand::chosen(matches);
    let path = matches.get_one::<PathBuf>("origins-file").or(config.origins.as_ref()).ok_or(OriginsError::NoFile)?;
    if name == "check" {
        return check(path, config, matches.get_flag("json"));
    }
    let origin = matches.get_one::<String>("origin").map(String::as_str);
    let tables: Vec<String> = matches.get_many::<String>("table").into_iter().flatten().cloned().collect();
    let script = larder_origin::trigger_script(path, origin, &tables).map_err(OriginsError::Trigger)?;
    io::stdout().write_all(script.as_bytes()).map_err(OriginsError::System)
}

fn check(path: &Path, config: &Config, is_json: bool) -> Result<(), OriginsError> {
    let databases = (config.databases as usize).max(larder_store::DATABASES_USUAL);
    let results = larder_origin::check(path, databases).map_err(OriginsError::System)?;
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
