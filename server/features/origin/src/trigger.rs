//! The SQL with which PostgreSQL announces the changes that concern the keys of an origin.
//!
//! Each table gets a function that sends, for each query that reads it, the narrowest notification that is certain: the
//! keys of the old and the new row, a tag made from their columns, or a tag that all keys of the query have. Even the
//! last kind is sent for each row: statement triggers miss writes to a partition, and fire when no row has changed.
//! PostgreSQL delivers equal notifications of a transaction only once.
//!
//! Only the database knows the types of columns, and what is a view or a partition. So `attach.sql` decides about those.

#[cfg(all(test, feature = "sql"))]
mod tests;

use crate::config::{self, OriginFile, OriginFileError};
use crate::origin::Origin;
use crate::pattern::{PartType, Template};
use crate::source::Source;
use larder_capture::QueryOutline;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// PostgreSQL refuses payloads of this many bytes. Keys and tags that long are never loaded.
const PAYLOAD_LIMIT: usize = 8000;

const HEADER: &str = "\
-- Notifications for Larder, from `larder origins trigger`. Run this in PostgreSQL 12 or later, as the owner of the tables,
-- with the search_path that Larder has. Run it again when queries, tags or views change, and after adding partitions.
-- If a table is busy, it ends with a lock timeout and changes nothing: run it again.
BEGIN;
SET LOCAL client_min_messages = warning;
SET LOCAL lock_timeout = 100;
DO $$ BEGIN
    IF current_setting('max_prepared_transactions') <> '0' THEN
        RAISE WARNING 'PREPARE TRANSACTION fails after a notification; with two-phase commits, use capture instead of triggers';
    END IF;
END $$;
";

/// Why there is no script.
#[derive(Debug, thiserror::Error)]
pub enum TriggerError {
    #[error("{0}")]
    File(OriginFileError),
    /// No origin has `listen`, or not the one of this name.
    #[error("{}", no_listener(.0.as_deref()))]
    NoListener(Option<String>),
    /// With the names of the origins that listen.
    #[error("a script is for one database; choose among {} with --origin", .0.join(", "))]
    SeveralOrigins(Vec<String>),
    /// The tables of a query are not known.
    #[error("{place}: query: cannot tell which tables it reads, since {reason}; name each of them with --table")]
    UnknownTables {
        /// The file and the line.
        place: String,
        reason: String,
    },
}

fn no_listener(name: Option<&str>) -> String {
    match name {
        None => "no origin listens for notifications; add listen = \"larder\" to a PostgreSQL origin".to_owned(),
        Some(name) => {
            format!("there is no origin '{name}' that listens; check the name, or give it listen = \"larder\"")
        }
    }
}

/// The script for the origin of a file that has `listen`. `name` chooses among several. Connects to nothing.
///
/// A change in `more_tables` invalidates all keys of the queries whose tables are not known, or of all queries if there
/// is no such one.
///
/// # Errors
///
/// [`TriggerError`], which says what to do.
pub fn trigger_script(path: &Path, name: Option<&str>, more_tables: &[String]) -> Result<String, TriggerError> {
    script_for(&config::read(path).map_err(TriggerError::File)?, name, more_tables)
}

fn script_for(file: &OriginFile, name: Option<&str>, more_tables: &[String]) -> Result<String, TriggerError> {
    let (origin, channel) = listening_origin(file, name)?;
    let sources = file.sources.iter().zip(&file.source_entries).filter(|(source, _)| source.origin.name == origin.name);
    let queries: Vec<_> = sources.map(|(source, entry)| (source, entry, outline_of(&source.request))).collect();
    let are_all_known = queries.iter().all(|(.., outline)| outline.doubt.is_none());
    let mut functions: BTreeMap<String, TableFunction> = BTreeMap::new();
    for (source, entry, outline) in queries {
        if let Some(reason) = outline.doubt.clone().filter(|_| more_tables.is_empty()) {
            let place = format!("{}:{}", file.path.display(), file.line_of(&entry.place, "query"));
            return Err(TriggerError::UnknownTables { place, reason });
        }
        let notifier = Notifier { source, channel, neighbours: file.sources_of(origin) };
        for table in &outline.tables {
            notifier.add(&table.columns, functions.entry(table_name(&table.path)).or_default());
        }
        if are_all_known || outline.doubt.is_some() {
            for table in more_tables {
                notifier.add(&BTreeMap::new(), functions.entry(table.clone()).or_default());
            }
        }
    }
    let mut script = format!("{HEADER}\n{}", include_str!("trigger/attach.sql"));
    for (table, function) in &functions {
        script.push_str(&function.script(table, &function_name(&origin.name, channel, table)));
    }
    Ok(script + "\nDROP FUNCTION pg_temp.larder_attach(regclass, text, text[], text[]);\nCOMMIT;\n")
}

#[cfg(feature = "sql")]
fn outline_of(query: &Template) -> QueryOutline {
    larder_capture::outline_query(&query.render(|text, part| text.push_str(&format!(" ${part} "))))
}

/// Without SQL drivers, no origin listens.
#[cfg(not(feature = "sql"))]
fn outline_of(_: &Template) -> QueryOutline {
    QueryOutline::default()
}

/// The name of a table, with quotes where `regclass` needs them.
fn table_name(path: &[String]) -> String {
    let spelled = path.iter().map(|name| {
        let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
            && name.starts_with(|first: char| !first.is_ascii_digit());
        if is_plain { name.clone() } else { identifier(name) }
    });
    spelled.collect::<Vec<_>>().join(".")
}

/// The origin and its channel.
fn listening_origin<'a>(file: &'a OriginFile, name: Option<&str>) -> Result<(&'a Origin, &'a str), TriggerError> {
    let named = file.origins.iter().map(Arc::as_ref).filter(|origin| name.is_none_or(|name| name == origin.name));
    let listening: Vec<(&Origin, &str)> = named.filter_map(|it| Some((it, it.channel.as_deref()?))).collect();
    match listening[..] {
        [] => Err(TriggerError::NoListener(name.map(str::to_owned))),
        [only] => Ok(only),
        _ => Err(TriggerError::SeveralOrigins(listening.iter().map(|(origin, _)| origin.name.clone()).collect())),
    }
}

/// A name that needs no quotes, and has at most 63 bytes with `_truncate`. The checksum keeps the triggers of several
/// origins on one table apart, and those for two spellings of a table.
fn function_name(origin: &str, channel: &str, table: &str) -> String {
    let letters = table.chars().filter(|it| *it != '"').take(36);
    let plain: String =
        letters.map(|it| if it.is_ascii_alphanumeric() { it.to_ascii_lowercase() } else { '_' }).collect();
    let sum = larder_base::crc32c::crc32c(0, [origin, channel, table].join("\0").as_bytes());
    format!("larder_{plain}_{sum:08x}")
}

/// The trigger function of one table.
#[derive(Default)]
struct TableFunction {
    statements: BTreeSet<String>,
    /// The columns that its payloads use, each with the type of its part.
    columns: BTreeSet<(String, &'static str)>,
}

impl TableFunction {
    fn script(&self, table: &str, name: &str) -> String {
        let body: String = self.statements.iter().map(String::as_str).collect();
        let mut quote = "$body$".to_owned();
        while body.contains(&quote) {
            quote.insert(1, '_');
        }
        let columns = array(self.columns.iter().map(|(column, _)| column.as_str()));
        let types = array(self.columns.iter().map(|(_, kind)| *kind));
        format!(
            "\nDROP FUNCTION IF EXISTS {name}() CASCADE;\n\
             CREATE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS {quote}\n\
             BEGIN\n{body}    RETURN NULL;\nEND {quote};\n\
             SELECT pg_temp.larder_attach({}, '{name}', {columns}, {types});\n",
            literal(table)
        )
    }
}

/// Writes the statements that invalidate the keys of a source.
struct Notifier<'a> {
    source: &'a Source,
    channel: &'a str,
    /// All sources of its origin.
    neighbours: &'a [Arc<Source>],
}

impl Notifier<'_> {
    /// Adds the statement for a table of which the source reads the rows whose `columns` equal parts of the key.
    fn add(&self, columns: &BTreeMap<usize, String>, function: &mut TableFunction) {
        let source = self.source;
        let channel = literal(self.channel);
        let title = source.label().replace(char::is_control, " ");
        let (payload, is_shared) = self.payload_for_all();
        let notify_all = format!("PERFORM pg_notify({channel}, {});", literal(&payload));
        let is_bound = |template: &Template| {
            !template.holes.is_empty() && template.holes.iter().all(|(_, part)| columns.contains_key(part))
        };
        let (verb, template, is_escaped) = if is_bound(&source.pattern.template) {
            ("invalidate ", &source.pattern.template, source.query_name.is_some())
        } else if let Some(tag) = source.tags.iter().filter(|tag| is_bound(tag)).max_by_key(|tag| tag.holes.len()) {
            ("invalidate-tag ", tag, false)
        } else {
            let advice =
                if is_shared { ": this removes other keys, too, unless you give these a tag of their own" } else { "" };
            function.statements.insert(format!("    -- {title}{advice}\n    {notify_all}\n"));
            return;
        };
        let used = || template.holes.iter().map(|(_, part)| (columns[part].as_str(), source.pattern.type_of(*part)));
        function.columns.extend(used().map(|(column, kind)| (column.to_owned(), type_name(kind))));
        let names = array(used().map(|(column, _)| column));
        let [old, new] = ["OLD", "NEW"].map(|row| {
            let value_of = |part: usize| {
                let value = format!("{row}.{}::text", identifier(&columns[&part]));
                if is_escaped { format!("replace(replace({value}, '%', '%25'), ':', '%3A')") } else { value }
            };
            concatenation(verb, template, &value_of)
        });
        // A payload is NULL without such a row, or for NULL in a column. A migration may rename, drop or retype the column.
        function.statements.insert(format!(
            "    -- {title}
    IF TG_OP = 'TRUNCATE' OR TG_ARGV && {names} THEN
        {notify_all}
    ELSE
        BEGIN
            PERFORM pg_notify({channel}, payload) FROM unnest(ARRAY[
                {old},
                {new}
            ]) AS payload WHERE octet_length(payload) < {PAYLOAD_LIMIT};
        EXCEPTION WHEN undefined_column OR datatype_mismatch THEN
            {notify_all}
        END;
    END IF;
"
        ));
    }

    /// The notification that invalidates all keys of the source, and whether it concerns other sources as well.
    fn payload_for_all(&self) -> (String, bool) {
        let source = self.source;
        if source.part_count() == 0 {
            return (format!("invalidate {}", source.prefix()), false);
        }
        let users = |tag: &str| self.neighbours.iter().filter(|other| fixed_tags(other).any(|it| it == tag)).count();
        let (tag, users) = match fixed_tags(source).min_by_key(|tag| users(tag)) {
            Some(tag) => (tag.to_owned(), users(tag)),
            None => (source.origin.tag().unwrap_or_default(), self.neighbours.len()),
        };
        (format!("invalidate-tag {tag}"), users > 1)
    }
}

/// The tags that all keys of a source have.
fn fixed_tags(source: &Source) -> impl Iterator<Item = &str> {
    source.tags.iter().filter(|tag| tag.holes.is_empty() && !tag.end.is_empty()).map(|tag| tag.end.as_str())
}

/// The name of a type in `attach.sql`.
fn type_name(kind: PartType) -> &'static str {
    match kind {
        PartType::Int => "int",
        PartType::Uuid => "uuid",
        PartType::Text | PartType::Any => "text",
    }
}

/// The expression for a verb and a template. `value_of` gives the expression for a part.
fn concatenation(verb: &str, template: &Template, value_of: &dyn Fn(usize) -> String) -> String {
    let mut terms = Vec::new();
    for (at, (before, part)) in template.holes.iter().enumerate() {
        terms.push(literal(&[if at == 0 { verb } else { "" }, before.as_str()].concat()));
        terms.push(value_of(*part));
    }
    terms.extend((!template.end.is_empty()).then(|| literal(&template.end)));
    terms.join(" || ")
}

fn array<'a>(texts: impl Iterator<Item = &'a str>) -> String {
    format!("ARRAY[{}]::text[]", texts.map(literal).collect::<Vec<_>>().join(", "))
}

/// A text in quotes, whatever `standard_conforming_strings` is.
fn literal(text: &str) -> String {
    let escape = if text.contains('\\') { "E" } else { "" };
    format!("{escape}'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
