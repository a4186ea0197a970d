//! Takes typed fields out of a TOML table. Errors have the line of their field.

use super::definition::{Definition, FileLog, TablePlace, line_at};
use super::{OriginFileError, OriginFileProblem};
use larder_base::quote::string_literal;
use larder_base::secret;
use larder_rules::duration_text;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::de::{DeTable, DeValue};

pub(super) type Parsed<T> = Result<T, OriginFileError>;

/// A table, and the fields that have been read from it.
pub(super) struct Fields<'a> {
    path: &'a Path,
    text: &'a str,
    start: usize,
    table: DeTable<'a>,
    known: Vec<String>,
    files: &'a FileLog,
}

/// How many fields and files had been read at some point.
#[derive(Clone, Copy)]
pub(super) struct ReadMark {
    fields: usize,
    files: usize,
}

impl<'a> Fields<'a> {
    /// The top of a file. The files that its fields name are added to `files`.
    pub(super) fn parse(path: &'a Path, text: &'a str, files: &'a FileLog) -> Parsed<Fields<'a>> {
        let fields = |start, table| Fields { path, text, start, table, known: Vec::new(), files };
        DeTable::parse(text).map(|table| fields(0, table.into_inner())).map_err(|error| {
            // The error's own text quotes the line, which may have a password.
            let start = error.span().map_or(0, |span| span.start);
            fields(start, DeTable::new()).error("", OriginFileProblem::Syntax(error.message().to_owned()))
        })
    }

    /// An error in a field, or in the table if it has no such field.
    pub(super) fn error(&self, field: &str, problem: OriginFileProblem) -> OriginFileError {
        let at = self.table.get(field).map_or(self.start, |value| value.span().start);
        OriginFileError::at(self.path, line_at(self.text, at), field, problem)
    }

    pub(super) fn place(&self) -> TablePlace {
        let fields = self.table.iter().map(|(name, value)| (name.get_ref().to_string(), value.span().start));
        TablePlace { start: self.start, fields: fields.collect() }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.table.get(name).is_some()
    }

    /// A field's text, which does not count as read.
    pub(super) fn peek(&self, name: &str) -> &str {
        self.table.get(name).and_then(|value| value.get_ref().as_str()).unwrap_or_default()
    }

    pub(super) fn was_read(&self, name: &str) -> bool {
        self.known.iter().any(|known| known == name)
    }

    pub(super) fn mark(&self) -> ReadMark {
        ReadMark { fields: self.known.len(), files: self.files.borrow().len() }
    }

    /// The fields and files that were read after a mark.
    pub(super) fn read_since(&self, mark: ReadMark) -> Definition {
        let fields = self.known[mark.fields..].iter().map(|name| (name.clone(), self.canonical_text(name)));
        Definition { fields: fields.collect(), files: self.files.borrow()[mark.files..].to_vec() }
    }

    /// Whether the fields and files of an earlier definition are unchanged. If so, they count as read.
    pub(super) fn confirm(&mut self, earlier: &Definition) -> bool {
        let is_same = earlier.fields.iter().all(|(name, text)| self.canonical_text(name) == *text)
            && earlier.files.iter().all(|(path, digest)| super::digest_of(path) == *digest);
        if is_same {
            self.known.extend(earlier.fields.iter().map(|(name, _)| name.clone()));
            self.files.borrow_mut().extend(earlier.files.iter().cloned());
        }
        is_same
    }

    fn canonical_text(&self, name: &str) -> Option<String> {
        self.table.get(name).map(|value| canonical(value.get_ref()))
    }

    pub(super) fn invalid(&self, field: &str, advice: &'static str) -> OriginFileError {
        self.error(field, OriginFileProblem::Invalid(advice))
    }

    fn take(&mut self, name: &str) -> Option<DeValue<'a>> {
        self.known.push(name.to_owned());
        self.table.get(name).map(|value| value.get_ref().clone())
    }

    fn nested(&self, name: &str, value: &toml::Spanned<DeValue<'a>>) -> Parsed<Fields<'a>> {
        let table = value.get_ref().as_table().ok_or_else(|| self.invalid(name, TABLES))?.clone();
        Ok(Fields { start: value.span().start, table, known: Vec::new(), ..*self })
    }

    /// The table in a field, such as `name = { a = "b" }`. `advice` is the error for another type.
    pub(super) fn table(&mut self, name: &str, advice: &'static str) -> Parsed<Option<Fields<'a>>> {
        self.take(name);
        let nested = self.table.get(name).map(|value| self.nested(name, value));
        nested.transpose().map_err(|_| self.invalid(name, advice))
    }

    /// The names of all fields.
    pub(super) fn names(&self) -> Vec<String> {
        self.table.keys().map(|name| name.get_ref().to_string()).collect()
    }

    /// The tables `[[name]]`.
    pub(super) fn tables(&mut self, name: &str) -> Parsed<Vec<Fields<'a>>> {
        let Some(value) = self.take(name) else { return Ok(Vec::new()) };
        value.as_array().ok_or_else(|| self.invalid(name, TABLES))?.iter().map(|it| self.nested(name, it)).collect()
    }

    /// The tables `[name.*]`, with their own names.
    pub(super) fn named_tables(&mut self, name: &str) -> Parsed<Vec<(String, Fields<'a>)>> {
        let Some(value) = self.take(name) else { return Ok(Vec::new()) };
        let mut tables = Vec::new();
        for (own, table) in value.as_table().ok_or_else(|| self.invalid(name, TABLES))? {
            let (own, table) = (own.get_ref().to_string(), self.nested(name, table)?);
            if !(1..=64).contains(&own.len())
                || !own.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
            {
                return Err(table.invalid("", "a name may contain up to 64 letters, digits, - and _"));
            }
            tables.push((own, table));
        }
        Ok(tables)
    }

    pub(super) fn text(&mut self, name: &str) -> Parsed<Option<String>> {
        Ok(Some(match self.take(name) {
            None => return Ok(None),
            Some(DeValue::String(text)) => text.into_owned(),
            Some(DeValue::Integer(number)) => number.to_string(),
            Some(DeValue::Float(number)) => number.to_string(),
            Some(DeValue::Boolean(is_on)) => is_on.to_string(),
            Some(_) => return Err(self.invalid(name, "expected a string or a number")),
        }))
    }

    /// A switch, which is off by default.
    #[cfg(feature = "sql")]
    pub(super) fn flag(&mut self, name: &str) -> Parsed<bool> {
        match self.take(name) {
            None => Ok(false),
            Some(DeValue::Boolean(is_on)) => Ok(is_on),
            Some(_) => Err(self.invalid(name, "expected true or false, without quotes")),
        }
    }

    pub(super) fn required(&mut self, name: &str) -> Parsed<String> {
        self.text(name)?.ok_or_else(|| self.invalid(name, "this field is missing"))
    }

    pub(super) fn texts(&mut self, name: &str) -> Parsed<Vec<String>> {
        let Some(value) = self.take(name) else { return Ok(Vec::new()) };
        let texts = value.as_array().and_then(|all| all.iter().map(|it| Some(it.get_ref().as_str()?.into())).collect());
        texts.ok_or_else(|| self.invalid(name, "expected a list of strings, such as [\"one\", \"two\"]"))
    }

    pub(super) fn number(&mut self, name: &str, range: RangeInclusive<u64>) -> Parsed<Option<u64>> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let number = text.trim_end_matches("/s").parse().ok().filter(|number| range.contains(number));
        number.map(Some).ok_or_else(|| self.error(name, OriginFileProblem::Number(text, range)))
    }

    pub(super) fn duration(&mut self, name: &str, default: Duration) -> Parsed<Duration> {
        let Some(text) = self.text(name)? else { return Ok(default) };
        duration_text::parse(&text).map_err(|error| self.error(name, OriginFileProblem::Value(error)))
    }

    /// The folder of the file, in which relative paths start.
    pub(super) fn folder(&self) -> &Path {
        self.path.parent().unwrap_or(self.path)
    }

    /// The path in a field. A change of that file reloads the origins.
    pub(super) fn path(&mut self, name: &str) -> Parsed<Option<PathBuf>> {
        let Some(path) = self.text(name)?.map(|path| self.folder().join(path)) else { return Ok(None) };
        self.files.borrow_mut().push((path.clone(), super::digest_of(&path)));
        Ok(Some(path))
    }

    /// The content of the variable in `NAME-env`, or of the file in `NAME-file`.
    pub(super) fn secret(&mut self, name: &str) -> Parsed<Option<String>> {
        let (env, file) = (format!("{name}-env"), format!("{name}-file"));
        let (field, text) = match (self.text(&env)?, self.path(&file)?) {
            (None, None) => return Ok(None),
            (Some(_), Some(_)) => return Err(self.invalid(&file, "use either a variable or a file")),
            // The name is not repeated, as it may be the secret by mistake.
            (Some(variable), None) => {
                let text = std::env::var(variable);
                (&env, text.map_err(|_| self.invalid(&env, "this environment variable is not set"))?)
            }
            (None, Some(path)) => (&file, super::read_secret(&path).map_err(|problem| self.error(&file, problem))?),
        };
        let advice = "it is empty, or has only white space; put the secret into it, or remove this field";
        Ok(Some(secret::from_text(&text).ok_or_else(|| self.invalid(field, advice))?.to_owned()))
    }

    /// Rejects fields that have not been read.
    pub(super) fn finish(&self) -> Parsed<()> {
        match self.table.keys().find(|name| !self.known.iter().any(|known| known == name.get_ref())) {
            Some(name) => Err(self.error(name.get_ref(), OriginFileProblem::UnknownField(self.known.join(", ")))),
            None => Ok(()),
        }
    }
}

/// A text for a value that does not depend on its quotes, layout or position. That of strings and tables is part of a
/// [stored digest](super::definition::OriginEntry::meaning), and must not change.
fn canonical(value: &DeValue<'_>) -> String {
    let nested = |value: &DeValue<'_>| string_literal(canonical(value));
    let list = |items: Vec<String>| format!("[{}]", items.join(", "));
    match value {
        DeValue::Array(items) => list(items.iter().map(|item| nested(item.get_ref())).collect()),
        DeValue::Table(table) => {
            let mut fields = Vec::new();
            for (name, value) in table {
                fields.push(format!("({}, {})", string_literal(name.get_ref()), nested(value.get_ref())));
            }
            list(fields)
        }
        DeValue::String(text) => format!("String({})", string_literal(text)),
        DeValue::Integer(number) => format!("Integer({number})"),
        DeValue::Float(number) => format!("Float({number})"),
        DeValue::Boolean(flag) => format!("Boolean({flag})"),
        DeValue::Datetime(time) => format!("Datetime({time})"),
    }
}

const TABLES: &str = "the tables of this file are written [origin.NAME], [[rule]], [query.NAME] and [[invalidate]]";
