//! Queries to PostgreSQL, directly or through a pooler.
//!
//! A pooler such as PgBouncer refuses most start-up parameters, and may give each transaction to another server connection.
//! So a query is one message of the simple protocol, which brings its own settings and leaves nothing behind:
//!
//! ```text
//! BEGIN; (the statements of `session_settings`);
//! PREPARE larder_load(unknown) AS SELECT name FROM users WHERE email = $1;
//! EXECUTE larder_load(E'ann@example.com'); DEALLOCATE larder_load; ROLLBACK
//! ```
//!
//! That takes one round trip. The server infers the type of an `unknown` parameter, and both values and results travel as
//! text, which every type has.
//!
//! An error ends the message early, and the open transaction keeps the server connection with this client. The client then
//! cleans up, or disconnects, which makes the pooler close that connection.

mod address;
mod connection;
mod login;
mod scram;
mod service;
mod values;
mod wire;

use super::failures::{SqlError, is_locked, query_error};
use super::rows::{HeldRows, Row, RowSink};
pub(super) use super::session_settings::literal;
use super::session_settings::{self, LOCK_PAUSE, READING};
use super::statement::{Parameter, QueryOutcome, ResultColumn, Statement};
use crate::error::{FailureKind, LoadError};
use crate::pattern::PartType;
pub(super) use address::PostgresAddress;
use connection::AnswerPart;
pub(super) use connection::{PgRow, PostgresConnection};
use std::collections::HashMap;
use std::time::Duration;
use values::TypeCatalog;
pub(super) use wire::{Wire, parse_refusal};

/// The name of the prepared statement.
const NAME: &str = "larder_load";
/// The number of statements in [`Link::begin`].
const BEGIN_STATEMENTS: usize = 3;
/// The codes of errors that other types of parameters may avoid: a type is indeterminate or inconsistent, does not match
/// or cannot be cast, or fits no function or several.
const TYPE_ERRORS: [&str; 6] = ["42P18", "42P08", "42804", "42846", "42883", "42725"];
/// All combinations of types are tried for this many parameters.
const VARIED_PARAMETERS_MAX: usize = 5;

type PgRowSink<'a> = &'a mut dyn FnMut(PgRow) -> Result<(), LoadError>;

/// The declared type of each [`Parameter`].
type Signature = Vec<&'static str>;

pub(super) struct PostgresSession {
    link: Link,
    types: TypeCatalog,
}

/// Runs statements, whatever the types of their columns.
struct Link {
    connection: PostgresConnection,
    /// The start of each message.
    begin: String,
    /// The signature that the server has accepted for a statement, by the `PREPARE` with its first signature.
    accepted: HashMap<String, Signature>,
}

/// How a message has ended.
enum Ending {
    Complete,
    /// The server cannot prepare the statement with these types.
    WrongTypes(LoadError),
    /// With the place of the error in the message, counted from 1.
    FailedAt(usize, LoadError),
    /// The encoding of the database lacks a character of the message.
    Untranslatable(LoadError),
}

impl PostgresSession {
    pub(super) async fn open(address: &PostgresAddress, timeout: Duration) -> Result<PostgresSession, SqlError> {
        let connection = PostgresConnection::open(address).await?;
        let begin = format!("BEGIN; {}", session_settings::of_postgres(READING, timeout, &address.settings));
        Ok(PostgresSession {
            link: Link { connection, begin, accepted: HashMap::new() },
            types: TypeCatalog::default(),
        })
    }

    pub(super) fn connection(&mut self) -> &mut PostgresConnection {
        &mut self.link.connection
    }

    pub(super) async fn query(
        &mut self,
        statement: &Statement<'_>,
        sink: RowSink<'_>,
    ) -> Result<QueryOutcome, LoadError> {
        self.link.connection.limit_rows(statement.row_bytes_max);
        loop {
            let mut columns = Vec::new();
            let mut held = HeldRows::default();
            let types = &self.types;
            let mut take = |row: PgRow| -> Result<(), LoadError> {
                if types.knows(&row) {
                    if columns.is_empty() {
                        columns = types.result_columns(&row);
                    }
                    sink(types.cells(&row)?)?;
                } else {
                    held.add(row.bytes(), row);
                }
                Ok(())
            };
            if !self.link.run(statement, &mut take).await? {
                return Ok(QueryOutcome::UnfitValue);
            }
            let Some(first) = held.rows.first() else { return Ok(QueryOutcome::Ran(columns)) };
            let lookup = format!("{} {}\n; ROLLBACK", self.link.begin, TypeCatalog::lookup(first));
            let found = self.link.connection.rows(&lookup).await.map_err(query_error)?;
            self.types.learn(first, &found);
            if !held.is_cut {
                for row in &held.rows {
                    sink(self.types.cells(row)?)?;
                }
                return Ok(QueryOutcome::Ran(self.types.result_columns(first)));
            }
        }
    }

    /// A query reports its columns only with a row. This join has one row of NULLs, and the statement's rights are checked without a run.
    pub(super) async fn describe(&mut self, statement: &Statement<'_>) -> Result<Vec<ResultColumn>, LoadError> {
        let inner = without_semicolon(&statement.text);
        let text = format!("SELECT q.* FROM (SELECT) one LEFT JOIN (SELECT * FROM ({inner}\n) s LIMIT 0) q ON true");
        let parameters = statement.parameters.iter().map(|it| Parameter { values: Vec::new(), ..*it }).collect();
        match self.query(&Statement { text, parameters, ..*statement }, &mut |_: Row<'_>| Ok(())).await? {
            QueryOutcome::Ran(columns) => Ok(columns),
            QueryOutcome::UnfitValue => Ok(Vec::new()),
        }
    }
}

impl Link {
    /// Returns false if a value is not of its parameter's type.
    async fn run(&mut self, statement: &Statement<'_>, sink: PgRowSink<'_>) -> Result<bool, LoadError> {
        if statement.is_utility() {
            let text = with_literals(statement);
            self.refuse_several_statements(&text).await?;
            return match self.send(&format!("{} {text}\n; ROLLBACK", self.begin), sink).await? {
                Ending::Complete => Ok(true),
                Ending::Untranslatable(_) if !statement.has_only_ascii_values() => Ok(false),
                Ending::WrongTypes(error) | Ending::FailedAt(_, error) | Ending::Untranslatable(error) => Err(error),
            };
        }
        let key = prepare(statement, &best_signature(statement));
        let accepted = self.accepted.get(&key).cloned();
        if accepted.is_none() {
            self.refuse_several_statements(&key).await?;
        }
        let mut first_error = None;
        let others = std::iter::once_with(|| signatures(statement)).flatten();
        for signature in accepted.into_iter().chain(others) {
            match self.execute(statement, &signature, sink).await? {
                Ok(has_run) => {
                    self.accepted.insert(key, signature);
                    return Ok(has_run);
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| FailureKind::Query.into()))
    }

    /// Runs a statement with one signature. The inner error says that another signature may work.
    async fn execute(
        &mut self,
        statement: &Statement<'_>,
        signature: &[&str],
        sink: PgRowSink<'_>,
    ) -> Result<Result<bool, LoadError>, LoadError> {
        let parameters = &statement.parameters;
        let mut arguments: Vec<Vec<String>> = parameters.iter().map(literals).collect();
        loop {
            let mut text = format!("{} {}\n; EXECUTE {NAME}", self.begin, prepare(statement, signature));
            // Where each literal starts, and the number of its parameter.
            let mut starts = Vec::new();
            for (at, literals) in arguments.iter().enumerate() {
                for literal in literals {
                    text.push(if starts.is_empty() { '(' } else { ',' });
                    starts.push((text.len(), at));
                    text.push_str(literal);
                }
            }
            text.push_str(&format!("{}; DEALLOCATE {NAME}; ROLLBACK", if starts.is_empty() { "" } else { ")" }));
            let (position, error) = match self.send(&text, sink).await? {
                Ending::Complete => return Ok(Ok(true)),
                Ending::WrongTypes(error) => return Ok(Err(error)),
                Ending::FailedAt(position, error) => (position, error),
                Ending::Untranslatable(error) if statement.has_only_ascii_values() => return Err(error),
                Ending::Untranslatable(_) => return Ok(Ok(false)),
            };
            // The server counts characters, or bytes if the database has no encoding.
            let is_at = |start: usize| position == start + 1 || position == text[..start].chars().count() + 1;
            let Some(&(_, unfit)) = starts.iter().find(|(start, _)| is_at(*start)) else { return Err(error) };
            // Another use of the part may find a row, as in `id = {name} OR slug = {name}`.
            let was_null = std::mem::replace(&mut arguments[unfit], null()) == null();
            let mut uses = parameters.iter().zip(&arguments).filter(|(it, _)| it.part == parameters[unfit].part);
            if was_null || parameters[unfit].values.len() > 1 || uses.all(|(_, literals)| *literals == null()) {
                return Ok(Ok(false));
            }
        }
    }

    /// A second statement could end the read-only transaction. The extended protocol parses only one, and runs nothing.
    async fn refuse_several_statements(&mut self, text: &str) -> Result<(), LoadError> {
        if text.contains(';') {
            self.connection.parse(text).await.map_err(query_error)?;
        }
        Ok(())
    }

    /// Sends a message that starts with [`Link::begin`], and repeats it while a table is locked. The caller limits the time.
    async fn send(&mut self, text: &str, sink: PgRowSink<'_>) -> Result<Ending, LoadError> {
        loop {
            if let Some(ending) = self.send_once(text, sink).await? {
                return Ok(ending);
            }
            tokio::time::sleep(LOCK_PAUSE).await;
        }
    }

    /// Cleans up if the server refuses a part of the message. `None` if it has met a lock before its first row.
    async fn send_once(&mut self, text: &str, sink: PgRowSink<'_>) -> Result<Option<Ending>, LoadError> {
        let mut completed = 0;
        let mut has_rows = false;
        self.connection.start(text).await.map_err(query_error)?;
        let error = loop {
            match self.connection.next_part().await {
                Ok(Some(AnswerPart::Completion)) => completed += 1,
                Ok(Some(AnswerPart::Row(row))) => {
                    has_rows = true;
                    sink(row)?;
                }
                Ok(None) => return Ok(Some(Ending::Complete)),
                Err(error) => break error,
            }
        };
        let is_type_error = TYPE_ERRORS.iter().any(|code| error.has_code(code));
        // A pooler that rolls back for a client that has disconnected leaves that client's statement in place.
        let is_prepared = completed > BEGIN_STATEMENTS || error.has_code("42P05");
        let position = error.refusal().and_then(|it| it.position);
        let may_repeat = is_locked(&error) && !has_rows;
        let is_untranslatable = completed == 0 && error.has_code("22P05");
        let error = query_error(error);
        if is_untranslatable {
            self.connection.drain().await;
            return Ok(Some(Ending::Untranslatable(error)));
        }
        if completed == 0 || !matches!(error.kind, FailureKind::Query | FailureKind::Unavailable) {
            return Err(error);
        }
        let cleanup = if is_prepared {
            format!("ROLLBACK; {} DEALLOCATE {NAME}; ROLLBACK", self.begin)
        } else {
            "ROLLBACK".to_owned()
        };
        self.connection.rows(&cleanup).await.map_err(query_error)?;
        match position {
            _ if may_repeat => Ok(None),
            Some(position) if is_prepared => Ok(Some(Ending::FailedAt(position, error))),
            _ if is_type_error && !is_prepared => Ok(Some(Ending::WrongTypes(error))),
            _ => Err(error),
        }
    }
}

/// The types to try for each parameter, the best first.
///
/// The server does not narrow a 64-bit integer for a function or an operator. Left to itself, it would rather take it for a text, as
/// in `list -> {n}`. And it cannot infer the type of a text in `concat({name})` or `{name} IS NULL`.
fn candidate_types(statement: &Statement<'_>) -> Vec<Vec<&'static str>> {
    let mut candidates = Vec::new();
    let mut number = 1;
    for parameter in &statement.parameters {
        let declared = declared_type(parameter);
        candidates.push(match parameter.kind {
            PartType::Int => vec![declared, if parameter.is_array { "int4[]" } else { "int4" }, "unknown"],
            _ if is_ambiguous_operand(&statement.text, number) => vec![declared, "unknown"],
            _ => vec!["unknown", declared],
        });
        number += placeholder_count(parameter);
    }
    candidates
}

fn best_signature(statement: &Statement<'_>) -> Signature {
    candidate_types(statement).iter().map(|types| types[0]).collect()
}

/// The signatures to try, by the sum of their types' ranks.
fn signatures(statement: &Statement<'_>) -> Vec<Signature> {
    let mut ranked: Vec<(usize, Signature)> = vec![(0, Signature::new())];
    for (at, types) in candidate_types(statement).iter().enumerate() {
        let types = if at < VARIED_PARAMETERS_MAX { &types[..] } else { &types[..1] };
        let starts = std::mem::take(&mut ranked);
        for (rank, name) in types.iter().enumerate() {
            for (sum, start) in &starts {
                ranked.push((sum + rank, [&start[..], &[*name]].concat()));
            }
        }
    }
    ranked.sort_by_key(|(sum, _)| *sum);
    let mut signatures: Vec<Signature> = ranked.into_iter().map(|(_, signature)| signature).collect();
    if statement.parameters.len() > VARIED_PARAMETERS_MAX {
        signatures.push(statement.parameters.iter().map(declared_type).collect());
    }
    signatures
}

/// Whether the placeholder with this number stands beside `||` or behind `-`. These operators take a text, but the server
/// would infer the type of the other operand: an array in `tags || $1`, or an `hstore` in `attributes - $1`.
fn is_ambiguous_operand(text: &str, number: usize) -> bool {
    let placeholder = format!("${number}");
    text.match_indices(placeholder.as_str()).any(|(start, _)| {
        let before = text[..start].trim_end();
        let behind = &text[start + placeholder.len()..];
        let is_whole = !behind.starts_with(|it: char| it.is_ascii_digit());
        is_whole && (before.ends_with("||") || before.ends_with('-') || behind.trim_start().starts_with("||"))
    })
}

fn placeholder_count(parameter: &Parameter<'_>) -> usize {
    if parameter.is_array { 1 } else { parameter.values.len().max(1) }
}

fn declared_type(parameter: &Parameter<'_>) -> &'static str {
    match (parameter.kind, parameter.is_array) {
        (PartType::Int, false) => "int8",
        (PartType::Int, true) => "int8[]",
        (_, false) => "text",
        (_, true) => "text[]",
    }
}

fn prepare(statement: &Statement<'_>, signature: &[&str]) -> String {
    let mut types = Vec::new();
    for (parameter, name) in statement.parameters.iter().zip(signature) {
        types.extend(std::iter::repeat_n(*name, placeholder_count(parameter)));
    }
    let types = if types.is_empty() { String::new() } else { format!("({})", types.join(",")) };
    format!("PREPARE {NAME}{types} AS {}", statement.text)
}

/// The arguments for the placeholders of a parameter. One without values is NULL.
fn literals(parameter: &Parameter<'_>) -> Vec<String> {
    if parameter.values.is_empty() {
        null()
    } else if parameter.is_array {
        let quoted = |value: &&str| format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""));
        let elements: Vec<String> = parameter.values.iter().map(quoted).collect();
        vec![literal(&format!("{{{}}}", elements.join(",")))]
    } else {
        parameter.values.iter().map(|value| literal(value)).collect()
    }
}

fn null() -> Vec<String> {
    vec!["NULL".to_owned()]
}

/// The text of a statement that `PREPARE` does not take, such as `CALL`, with constants for its placeholders.
fn with_literals(statement: &Statement<'_>) -> String {
    let mut constants = Vec::new();
    for parameter in &statement.parameters {
        let cast =
            if parameter.kind == PartType::Int { format!("::{}", declared_type(parameter)) } else { String::new() };
        constants.extend(literals(parameter).into_iter().map(|literal| format!("({literal}{cast})")));
    }
    // From the end, since `$10` starts with `$1`.
    let numbered = constants.iter().enumerate().rev();
    numbered.fold(statement.text.clone(), |text, (at, constant)| text.replace(&format!("${}", at + 1), constant))
}

/// Removes a final semicolon, and the comments behind it.
fn without_semicolon(text: &str) -> &str {
    let is_blank = |line: &str| line.trim().is_empty() || line.trim().starts_with("--") && !line.contains(['\'', '"']);
    match text.rsplit_once(';') {
        Some((before, behind)) if behind.lines().all(is_blank) => without_semicolon(before),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_literal_has_no_punctuation_of_sql() {
        assert_eq!(literal("a'b\\ $1;--\u{e9}"), "E'a\\x27b\\x5c\\x20\\x241\\x3b\\x2d\\x2d\u{e9}'");
    }

    #[test]
    fn an_ambiguous_operand_is_found_by_its_whole_number() {
        let text = "SELECT a ||\n$10, $2 || b, c - $3 WHERE d = $1 -- one";
        assert_eq!([1, 2, 3, 10].map(|number| is_ambiguous_operand(text, number)), [false, true, true, true]);
    }

    #[test]
    fn only_a_final_semicolon_is_removed() {
        assert_eq!(without_semicolon("SELECT 1; -- one\n"), "SELECT 1");
        assert_eq!(without_semicolon("SELECT '; -- one'"), "SELECT '; -- one'");
    }
}
