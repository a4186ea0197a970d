//! The origins file. It is separate from the settings and the cache rules, which clients can read and change.

mod fields;
#[cfg(test)]
mod tests;

use crate::http::{self, HttpOrigin};
use crate::origin::{Backend, Origin, OriginLimits};
use crate::pattern::{KeyPattern, PatternError, Template};
use crate::source::{Shape, Source, TAGS_MAX};
use fields::{Fields, Parsed};
use larder_rules::rule_set::check_prefix;
use larder_rules::{RULE_FIELDS, RuleError, RulePolicy, RuleValueError};
use std::collections::BTreeMap;
use std::io::Read;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

/// The largest file of origins or credentials, in bytes.
const FILE_MAX: u64 = 1 << 20;
/// The default and the largest `max-size`.
const SIZE_DEFAULT: u64 = 1 << 20;
const SIZE_MAX: u64 = 512 << 20;
/// Fields of cache rules that are about loads by clients. Origins have their own.
const CLIENT_FIELDS: [&str; 7] =
    ["lease", "lease-wait", "lease-time", "absent-value", "negative-ttl", "origin-concurrency", "circuit-breaker"];

/// An error in the origins file. Its text never contains a URL or a credential.
#[derive(Debug)]
pub struct OriginFileError {
    /// The file, the line and the field.
    place: String,
    problem: OriginFileProblem,
}

#[derive(Debug)]
pub(crate) enum OriginFileProblem {
    Unreadable(PathBuf, io::Error),
    Syntax(String),
    /// With the names that the table may have.
    UnknownField(String),
    Number(String, RangeInclusive<u64>),
    Value(RuleValueError),
    Rule(RuleError),
    Pattern(PatternError),
    Url,
    /// With what to do instead.
    Invalid(&'static str),
}

impl fmt::Display for OriginFileError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: ", self.place)?;
        match &self.problem {
            OriginFileProblem::Unreadable(path, error) => write!(out, "cannot read {}: {error}", path.display()),
            OriginFileProblem::Syntax(message) => write!(out, "invalid TOML: {message}"),
            OriginFileProblem::UnknownField(known) => write!(out, "there is no such field here; valid fields: {known}"),
            OriginFileProblem::Number(text, range) => {
                write!(out, "'{text}' is not an integer from {} to {}", range.start(), range.end())
            }
            OriginFileProblem::Value(error) => error.fmt(out),
            OriginFileProblem::Rule(error) => error.fmt(out),
            OriginFileProblem::Pattern(error) => error.fmt(out),
            OriginFileProblem::Url => out.write_str(
                "the URL is not valid; use http://HOST, https://HOST, postgres://USER@HOST/DATABASE, \
                 mysql://USER@HOST/DATABASE or sqlite:FILE",
            ),
            OriginFileProblem::Invalid(advice) => out.write_str(advice),
        }
    }
}

impl std::error::Error for OriginFileError {}

#[derive(Default)]
pub(crate) struct OriginFile {
    pub(crate) origins: Vec<Arc<Origin>>,
    pub(crate) sources: Vec<Arc<Source>>,
    pub(crate) rules: BTreeMap<Box<[u8]>, RulePolicy>,
}

pub(crate) fn read(path: &Path) -> Parsed<OriginFile> {
    parse(path, &read_text(path).map_err(|problem| OriginFileError { place: "origins".to_owned(), problem })?)
}

fn read_text(path: &Path) -> Result<String, OriginFileProblem> {
    let mut text = String::new();
    match std::fs::File::open(path).and_then(|file| file.take(FILE_MAX + 1).read_to_string(&mut text)) {
        Ok(len) if len as u64 > FILE_MAX => Err(OriginFileProblem::Invalid("the file is larger than 1 MB")),
        Ok(_) => Ok(text),
        Err(error) => Err(OriginFileProblem::Unreadable(path.to_owned(), error)),
    }
}

fn parse(path: &Path, text: &str) -> Parsed<OriginFile> {
    let (mut top, mut file) = (Fields::parse(path, text)?, OriginFile::default());
    let (origins, queries, rules) = (top.named_tables("origin")?, top.named_tables("query")?, top.tables("rule")?);
    top.finish()?;
    for (name, mut fields) in origins {
        let url = match (fields.text("url")?, fields.secret("url")?) {
            (Some(url), None) => without_password(url, &fields, "url")?,
            (None, Some(url)) => url,
            _ => return Err(fields.invalid("url", "an origin needs one of url, url-env and url-file")),
        };
        file.origins.push(origin(name, &url, &mut fields)?);
        fields.finish()?;
    }
    for (name, mut fields) in queries {
        let args: String = fields.texts("args")?.iter().map(|arg| format!(":{{{arg}}}")).collect();
        let pattern = KeyPattern::parse(&format!("query:{{{{{name}}}}}{args}"));
        let pattern = pattern.map_err(|error| fields.error("args", OriginFileProblem::Pattern(error)))?;
        file.add_source(pattern, Some(name), &mut fields)?;
    }
    for mut fields in rules {
        let pattern = KeyPattern::parse(&fields.required("pattern")?);
        let pattern = pattern.map_err(|error| fields.error("pattern", OriginFileProblem::Pattern(error)))?;
        file.add_source(pattern, None, &mut fields)?;
    }
    Ok(file)
}

/// The password in a URL, as it is written there.
fn password_in(url: &str) -> Option<&str> {
    let authority = url.split_once("://")?.1.split('/').next()?;
    let of_user = authority.rsplit_once('@').and_then(|(user, _)| user.split_once(':')).map(|(_, password)| password);
    of_user.or_else(|| url.split(['?', '&']).find_map(|option| option.strip_prefix("password=")))
}

fn without_password(url: String, fields: &Fields<'_>, field: &str) -> Parsed<String> {
    let advice = "passwords do not belong in this file; use password-env, password-file, url-env or url-file";
    if password_in(&url).is_some() { Err(fields.invalid(field, advice)) } else { Ok(url) }
}

fn origin(name: String, url: &str, fields: &mut Fields<'_>) -> Parsed<Arc<Origin>> {
    let limits = limits(fields)?;
    let scheme = url.split(':').next().unwrap_or_default();
    let (secret, ca_file) = match scheme {
        "http" => (fields.secret("authorization")?, None),
        "https" => (fields.secret("authorization")?, fields.path("ca-file")?),
        "postgres" | "postgresql" | "mysql" | "mariadb" => (fields.secret("password")?, fields.path("ca-file")?),
        "sqlite" => (None, None),
        _ => return Err(fields.error("url", OriginFileProblem::Url)),
    };
    let channel = if scheme.starts_with("postgres") { fields.text("listen")? } else { None };
    let (login, ca_file) = (secret.as_deref(), ca_file.as_deref());
    let backend = match scheme {
        "http" | "https" => HttpOrigin::new(url, login, ca_file, limits.connections).map(Box::new).map(Backend::Http),
        #[cfg(feature = "sql")]
        _ => crate::sql::SqlOrigin::new(url, login, ca_file, fields.folder()).map(Box::new).map(Backend::Sql),
        #[cfg(not(feature = "sql"))]
        _ => Err(OriginFileProblem::Invalid(
            "this build was made without the `sql` feature, so it has no SQL drivers; install a package, or rebuild \
             with the default features",
        )),
    };
    let backend = backend.map_err(|problem| fields.error("", problem))?;
    let secrets = [login, password_in(url)].into_iter().flatten().filter(|it| !it.is_empty()).map(str::to_owned);
    Ok(Arc::new(Origin::new(name, backend, limits, channel, secrets.collect())))
}

fn limits(fields: &mut Fields<'_>) -> Parsed<OriginLimits> {
    let limits = OriginLimits {
        connections: fields.number("connections", 1..=1000)?.unwrap_or(8) as usize,
        pending_max: fields.number("queue", 1..=100_000)?.unwrap_or(10_000),
        requests_per_second: fields.number("load-rate", 1..=1_000_000)?,
        timeout: fields.duration("timeout", Duration::from_secs(3))?,
        soft_timeout: fields.duration("soft-timeout", Duration::from_millis(500))?,
        retries: fields.number("retries", 0..=10)?.unwrap_or(2) as u32,
        failures_max: fields.number("circuit-breaker", 1..=1_000_000)?.unwrap_or(5) as u32,
        probe_interval: fields.duration("probe-interval", Duration::from_secs(1))?,
    };
    for (name, time) in [("timeout", limits.timeout), ("probe-interval", limits.probe_interval)] {
        if time.is_zero() || time > Duration::from_secs(3600) {
            return Err(fields.invalid(name, "use a time from 1ms to 1h"));
        }
    }
    Ok(limits)
}

impl OriginFile {
    /// The origin that a table names, or a new one for its URL. Also returns the path of an HTTP URL.
    fn origin_of(&mut self, fields: &mut Fields<'_>) -> Parsed<(Arc<Origin>, Option<String>)> {
        let text = fields.required("origin")?;
        if !text.contains(':') {
            let origin = self.origins.iter().find(|origin| origin.name == text).cloned();
            let advice = "this is neither a URL nor the name of an [origin.NAME] table";
            return Ok((origin.ok_or_else(|| fields.invalid("origin", advice))?, None));
        }
        let mut url = without_password(text, fields, "origin")?;
        let path_start = url.match_indices('/').nth(2).filter(|_| url.starts_with("http")).map(|(at, _)| at);
        let path = path_start.map(|at| url.split_off(at));
        let names = (1..=self.origins.len() + 1).map(|number| format!("url{number}"));
        let name = { names }.find(|name| self.origins.iter().all(|origin| origin.name != *name));
        let origin = origin(name.expect("there are more names than origins"), &url, fields)?;
        self.origins.push(origin.clone());
        Ok((origin, path))
    }

    fn add_source(
        &mut self,
        mut pattern: KeyPattern,
        query_name: Option<String>,
        fields: &mut Fields<'_>,
    ) -> Parsed<()> {
        let (origin, path) = self.origin_of(fields)?;
        let (request, bulk, warm_query, shape) = if origin.is_http() && query_name.is_some() {
            return Err(fields.invalid("origin", "a named query needs an SQL origin"));
        } else if origin.is_http() {
            let field = if path.is_some() { "origin" } else { "path" };
            let path = path.map_or_else(|| fields.required("path"), Ok)?;
            let path = template(&mut pattern, &path, fields, field)?;
            if !http::is_path(&path.render(|text, _| text.push('x'))) {
                return Err(fields.invalid(field, "a path must begin with / and cannot contain spaces or #"));
            }
            (path, None, None, Shape::String)
        } else {
            let query = statement(&mut pattern, &fields.required("query")?, fields, "query")?;
            let shape = shape(fields, query_name.is_some())?;
            (query, bulk(&mut pattern, fields)?, fields.text("warm-query")?, shape)
        };
        let tags = fields.texts("tags")?;
        if tags.len() >= TAGS_MAX {
            return Err(fields.invalid("tags", "at most 63 tags are allowed"));
        }
        let tags = tags.iter().map(|tag| template(&mut pattern, tag, fields, "tags")).collect::<Parsed<_>>()?;
        let size_max = fields.text("max-size")?.map_or(Some(SIZE_DEFAULT), |text| larder_base::memory::parse(&text));
        let size_max = size_max.filter(|size| (1..=SIZE_MAX).contains(size));
        let source = Source {
            size_max: size_max.ok_or_else(|| fields.invalid("max-size", "use a size up to 512mb, such as 64kb"))?
                as usize,
            db: fields.number("database", 0..=15)?.unwrap_or(0) as usize,
            ttl: fields.duration("ttl", Duration::from_secs(60))?,
            negative_ttl: fields.duration("negative-ttl", Duration::from_secs(10))?,
            notes: Default::default(),
            origin,
            query_name,
            pattern,
            request,
            bulk,
            warm_query,
            shape,
            tags,
        };
        self.add_rule(source.prefix(), fields)?;
        self.sources.push(Arc::new(source));
        fields.finish()
    }

    /// Makes the cache rule for a prefix from the fields of rules in a table.
    fn add_rule(&mut self, prefix: &str, fields: &mut Fields<'_>) -> Parsed<()> {
        let mut words = Vec::new();
        for field in RULE_FIELDS.iter().filter(|field| !CLIENT_FIELDS.contains(&field.name)) {
            words.extend(fields.text(field.name)?.into_iter().flat_map(|value| [field.name.to_owned(), value]));
        }
        let with_lease =
            |lease| RulePolicy::parse(["lease", lease].into_iter().chain(words.iter().map(String::as_str)));
        let policy = check_prefix(prefix.as_bytes()).and_then(|()| with_lease("off").or_else(|_| with_lease("on")));
        let policy = policy.map_err(|error| fields.error("", OriginFileProblem::Rule(error)))?;
        if *self.rules.entry(prefix.as_bytes().into()).or_insert_with(|| policy.clone()) != policy {
            let advice = "patterns that begin with the same text share a cache rule; give them the same rule fields";
            return Err(fields.invalid("pattern", advice));
        }
        Ok(())
    }
}

fn template(pattern: &mut KeyPattern, text: &str, fields: &Fields<'_>, field: &str) -> Parsed<Template> {
    pattern.template(text).map_err(|error| fields.error(field, OriginFileProblem::Pattern(error)))
}

fn statement(pattern: &mut KeyPattern, text: &str, fields: &Fields<'_>, field: &str) -> Parsed<Template> {
    let template = template(pattern, text, fields, field)?;
    if template.holes.iter().any(|(before, _)| before.trim_end_matches('%').ends_with(['\'', '"'])) {
        return Err(fields.invalid(field, "parts are bound as parameters, so they must not be in quotes"));
    }
    Ok(template)
}

fn bulk(pattern: &mut KeyPattern, fields: &mut Fields<'_>) -> Parsed<Option<Template>> {
    let Some(text) = fields.text("bulk")? else { return Ok(None) };
    let bulk = statement(pattern, &text, fields, "bulk")?;
    if pattern.part_count() != 1 || !matches!(&bulk.holes[..], [(before, 1)] if before.trim_end().ends_with('(')) {
        let advice = "`bulk` needs exactly one placeholder, in both the pattern and the query: SELECT id, ... WHERE id \
            IN ({id})";
        return Err(fields.invalid("bulk", advice));
    }
    Ok(Some(bulk))
}

fn shape(fields: &mut Fields<'_>, is_named_query: bool) -> Parsed<Shape> {
    Ok(match fields.text("as")?.as_deref() {
        None if is_named_query => Shape::Rows,
        None => Shape::ByColumns,
        Some("string") => Shape::String,
        Some("json") => Shape::Json,
        Some("rows") => Shape::Rows,
        Some("hash") if !is_named_query => Shape::Hash,
        Some(_) => return Err(fields.invalid("as", "use string, json or rows, or in a rule also hash")),
    })
}
