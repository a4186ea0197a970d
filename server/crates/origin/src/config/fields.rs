//! Takes typed fields out of a TOML table. Errors have the line of their field.

use super::{OriginFileError, OriginFileProblem};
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
}

impl<'a> Fields<'a> {
    /// The top of a file.
    pub(super) fn parse(path: &'a Path, text: &'a str) -> Parsed<Fields<'a>> {
        let fields = |start, table| Fields { path, text, start, table, known: Vec::new() };
        DeTable::parse(text).map(|table| fields(0, table.into_inner())).map_err(|error| {
            // The error's own text quotes the line, which may have a password.
            let start = error.span().map_or(0, |span| span.start);
            fields(start, DeTable::new()).error("", OriginFileProblem::Syntax(error.message().to_owned()))
        })
    }

    /// An error in a field, or in the table if it has no such field.
    pub(super) fn error(&self, field: &str, problem: OriginFileProblem) -> OriginFileError {
        let at = self.table.get(field).map_or(self.start, |value| value.span().start);
        let line = 1 + self.text.bytes().take(at).filter(|byte| *byte == b'\n').count();
        let separator = if field.is_empty() { "" } else { ": " };
        OriginFileError { place: format!("{}:{line}{separator}{field}", self.path.display()), problem }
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

    pub(super) fn path(&mut self, name: &str) -> Parsed<Option<PathBuf>> {
        Ok(self.text(name)?.map(|path| self.folder().join(path)))
    }

    /// The content of the variable in `NAME-env`, or of the file in `NAME-file`.
    pub(super) fn secret(&mut self, name: &str) -> Parsed<Option<String>> {
        let (env, file) = (format!("{name}-env"), format!("{name}-file"));
        let secret = match (self.text(&env)?, self.path(&file)?) {
            (None, None) => return Ok(None),
            (Some(_), Some(_)) => return Err(self.invalid(&file, "use either a variable or a file")),
            // The name is not repeated, as it may be the secret by mistake.
            (Some(variable), None) => {
                std::env::var(variable).map_err(|_| self.invalid(&env, "this environment variable is not set"))?
            }
            (None, Some(path)) => super::read_text(&path).map_err(|problem| self.error(&file, problem))?,
        };
        Ok(Some(secret.trim_end_matches(['\r', '\n']).to_owned()))
    }

    /// Rejects fields that have not been read.
    pub(super) fn finish(&self) -> Parsed<()> {
        match self.table.keys().find(|name| !self.known.iter().any(|known| known == name.get_ref())) {
            Some(name) => Err(self.error(name.get_ref(), OriginFileProblem::UnknownField(self.known.join(", ")))),
            None => Ok(()),
        }
    }
}

const TABLES: &str = "the tables of this file are written [origin.NAME], [[rule]] and [query.NAME]";
