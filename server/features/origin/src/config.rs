//! The origins file. It is separate from the settings and the cache rules, which clients can read and change.

#[cfg(feature = "sql")]
mod capture;
mod definition;
mod fields;
mod http_headers;
#[cfg(feature = "sql")]
mod listen;
mod succession;
#[cfg(test)]
mod tests;

use crate::health::BreakerTerms;
use crate::http::{self, HttpOrigin};
use crate::load_rate::LoadRate;
use crate::origin::{Backend, Origin, OriginLimits};
use crate::pattern::{KeyPattern, PatternError, Template};
use crate::places::Places;
use crate::source::{Shape, Source, TAGS_MAX};
use crate::source_index::SourceIndex;
use crate::url::{dialect_of, password_in, server_of};
pub use definition::KeyPrefix;
pub(crate) use definition::{FileLog, TablePlace};
use definition::{MappingEntry, OriginEntry, SourceEntry};
use fields::{Fields, Parsed};
use larder_base::{secret, text_file};
use larder_capture::Dialect;
use larder_rules::rule_set::check_prefix;
use larder_rules::{RULE_FIELDS, RuleError, RulePolicy, RuleValueError, duration_text};
use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use succession::{Succession, source_label};

/// The largest file of origins or credentials, in bytes.
const FILE_MAX: u64 = 1 << 20;
/// The default and the largest `max-size`.
const SIZE_DEFAULT: u64 = 1 << 20;
const SIZE_MAX: u64 = 512 << 20;
/// Fields of cache rules that only have a meaning for loads by clients.
const CLIENT_FIELDS: [&str; 5] = ["lease", "lease-wait-max", "lease-mget", "lease-blocking", "shorten-doubtful"];
#[cfg(not(feature = "sql"))]
const NO_SQL: &str = "this build was made without the `sql` feature, so it has no SQL drivers; install a package, or \
    rebuild with the default features";

/// An error in the origins file. Its text never contains a URL or a credential.
#[derive(Debug, thiserror::Error)]
#[error("{place}: {problem}")]
pub struct OriginFileError {
    /// The file, the line and the field.
    place: String,
    /// The line, and the field or an empty text. `None` if the file cannot be read.
    pub(crate) position: Option<(usize, String)>,
    pub(crate) problem: OriginFileProblem,
}

impl OriginFileError {
    fn at(path: &Path, line: usize, field: &str, problem: OriginFileProblem) -> OriginFileError {
        let separator = if field.is_empty() { "" } else { ": " };
        let place = format!("{}:{line}{separator}{field}", path.display());
        OriginFileError { place, position: Some((line, field.to_owned())), problem }
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum OriginFileProblem {
    #[error("cannot read {0}: {1}")]
    Unreadable(PathBuf, io::Error),
    #[error("{0}")]
    Certificates(Box<larder_tls::error::TlsConfigError>),
    #[error("invalid TOML: {0}")]
    Syntax(String),
    /// With the names that the table may have.
    #[error("there is no such field here; valid fields: {0}")]
    UnknownField(String),
    #[error("'{0}' is not an integer from {min} to {max}", min = .1.start(), max = .1.end())]
    Number(String, RangeInclusive<u64>),
    #[error("{0}")]
    Value(RuleValueError),
    #[error("{0}")]
    Rule(RuleError),
    #[error("{0}")]
    Pattern(PatternError),
    /// A query whose changes cannot be followed.
    #[cfg(feature = "sql")]
    #[error("{0}")]
    Capture(larder_capture::Problem),
    #[error(
        "the URL is not valid; use http://HOST, https://HOST, postgres://USER@HOST/DATABASE, \
         mysql://USER@HOST/DATABASE or sqlite:FILE"
    )]
    Url,
    /// With the name of the option, and what to do.
    #[cfg(feature = "sql")]
    #[error("the option {0} of the URL {1}")]
    UrlOption(String, &'static str),
    /// With what to do instead.
    #[error("{0}")]
    Invalid(&'static str),
}

#[derive(Default)]
pub(crate) struct OriginFile {
    pub(crate) path: PathBuf,
    pub(crate) text: String,
    pub(crate) origins: Vec<Arc<Origin>>,
    pub(crate) sources: Vec<Arc<Source>>,
    /// How each of `sources` was defined.
    pub(crate) source_entries: Vec<SourceEntry>,
    pub(crate) mappings: Vec<MappingEntry>,
    pub(crate) rules: BTreeMap<Box<[u8]>, RulePolicy>,
    pub(crate) index: Arc<SourceIndex>,
    /// The sources by their prefix, and by the name of their origin.
    pub(crate) sources_by_prefix: BTreeMap<Box<[u8]>, Vec<Arc<Source>>>,
    sources_by_origin: BTreeMap<String, Vec<Arc<Source>>>,
    pub(crate) origins_by_name: BTreeMap<String, OriginEntry>,
    /// The sources by a digest of all their fields.
    sources_by_definition: BTreeMap<u64, Arc<Source>>,
    /// The name of each source's origin, by its [`source_label`].
    origin_names_by_source: BTreeMap<String, String>,
    succession: Succession,
    /// The number in the name of the last origin that a table has given by its URL.
    last_url_number: usize,
}

/// Reads a file for the first time.
pub(crate) fn read(path: &Path) -> Parsed<OriginFile> {
    parse(path, &read_main_file(path)?)
}

/// Reads a file, and takes over the origins and sources of `previous` that are unchanged. All files that the result
/// depends on are added to `files`, also if it is an error.
pub(crate) fn read_after(path: &Path, previous: &OriginFile, files: &FileLog) -> Parsed<OriginFile> {
    files.borrow_mut().push((path.to_owned(), digest_of(path)));
    let text = read_main_file(path)?;
    if text.trim().is_empty() && !previous.origins.is_empty() {
        let advice =
            "the file is empty, as if it were still being written; to remove all origins, leave a comment in it";
        return Err(OriginFileError::at(path, 1, "", OriginFileProblem::Invalid(advice)));
    }
    parse_after(path, &text, previous, files)
}

fn read_main_file(path: &Path) -> Parsed<String> {
    let text = within_limit(path, text_file::read(path));
    text.map_err(|problem| OriginFileError { place: "origins".to_owned(), position: None, problem })
}

/// The digest of a file's content. `None` if it cannot be read, or if it is a pipe, which can be read only once.
pub(crate) fn digest_of(path: &Path) -> Option<u64> {
    if !path.is_file() {
        return None;
    }
    Some(larder_base::digest::of(&text_file::read_raw(path).ok()?))
}

/// The text of a file with a credential. Warns of white space that will be part of it.
fn read_secret(path: &Path) -> Result<String, OriginFileProblem> {
    let text = within_limit(path, text_file::read_secret(path))?;
    if let Some(why) = secret::from_text(&text).and_then(secret::invisible_part) {
        tracing::warn!("the file {} {why}", path.display());
    }
    Ok(text)
}

fn within_limit(path: &Path, read: io::Result<String>) -> Result<String, OriginFileProblem> {
    match read {
        Ok(text) if text.len() as u64 > FILE_MAX => Err(OriginFileProblem::Invalid("the file is larger than 1 MB")),
        Ok(text) => Ok(text),
        Err(error) => Err(OriginFileProblem::Unreadable(path.to_owned(), error)),
    }
}

pub(crate) fn parse(path: &Path, text: &str) -> Parsed<OriginFile> {
    parse_after(path, text, &OriginFile::default(), &FileLog::default())
}

fn parse_after(path: &Path, text: &str, previous: &OriginFile, files: &FileLog) -> Parsed<OriginFile> {
    let mut top = Fields::parse(path, text, files)?;
    let mut file = OriginFile { path: path.to_owned(), text: text.to_owned(), ..OriginFile::default() };
    let (origins, queries, rules) = (top.named_tables("origin")?, top.named_tables("query")?, top.tables("rule")?);
    let mappings = top.tables("invalidate")?;
    top.finish()?;
    file.succession = Succession::new(origins.iter().map(|(name, _)| name.clone()).collect());
    for (name, fields) in &queries {
        file.succession.note_source(Some(name), fields, previous);
    }
    for fields in &rules {
        file.succession.note_source(None, fields, previous);
    }
    for (name, mut fields) in origins {
        let advice = "an origin needs one of url, url-env and url-file";
        let url = url_in(&mut fields, "url", advice)?.ok_or_else(|| fields.invalid("url", advice))?;
        file.add_origin(name.clone(), &name, url, &mut fields, previous)?;
        fields.finish()?;
    }
    for (name, mut fields) in queries {
        let args: String = fields.texts("args")?.iter().map(|arg| format!(":{{{arg}}}")).collect();
        let pattern = KeyPattern::parse(&format!("query:{{{{{name}}}}}{args}"));
        let pattern = pattern.map_err(|error| fields.error("args", OriginFileProblem::Pattern(error)))?;
        file.add_source(pattern, Some(name), &mut fields, previous)?;
    }
    for mut fields in rules {
        let pattern = KeyPattern::parse(&fields.required("pattern")?);
        let pattern = pattern.map_err(|error| fields.error("pattern", OriginFileProblem::Pattern(error)))?;
        file.add_source(pattern, None, &mut fields, previous)?;
    }
    #[cfg(feature = "sql")]
    for mut fields in mappings {
        file.add_mapping(&mut fields)?;
    }
    #[cfg(not(feature = "sql"))]
    if let Some(fields) = mappings.first() {
        return Err(fields.invalid("origin", NO_SQL));
    }
    file.index = Arc::new(SourceIndex::new(&file.sources));
    Ok(file)
}

fn without_password(url: String, fields: &Fields<'_>, field: &str) -> Parsed<String> {
    let advice = "passwords do not belong in this file; use password-env, password-file, url-env or url-file";
    if password_in(&url).is_some() { Err(fields.invalid(field, advice)) } else { Ok(url) }
}

/// The URL in `FIELD`, `FIELD-env` or `FIELD-file`. `advice` is the error if there are several.
fn url_in(fields: &mut Fields<'_>, field: &str, advice: &'static str) -> Parsed<Option<String>> {
    match (fields.text(field)?, fields.secret(field)?) {
        (None, url) => Ok(url),
        (Some(url), None) => without_password(url, fields, field).map(Some),
        (Some(_), Some(_)) => Err(fields.invalid(field, advice)),
    }
}

/// `earlier` is the origin that it replaces at the same server.
fn origin(name: String, url: &str, fields: &mut Fields<'_>, earlier: Option<&Origin>) -> Parsed<Arc<Origin>> {
    let limits = limits(fields, earlier)?;
    let scheme = url.split(':').next().unwrap_or_default();
    let dialect = dialect_of(url);
    let (secret, ca_file) = match (scheme, dialect) {
        ("http", _) => (fields.secret("authorization")?, None),
        ("https", _) => (fields.secret("authorization")?, fields.path("ca-file")?),
        (_, Some(Dialect::Postgres | Dialect::Mysql)) => (fields.secret("password")?, fields.path("ca-file")?),
        (_, Some(Dialect::Sqlite)) => (None, None),
        (_, None) => return Err(fields.error("url", OriginFileProblem::Url)),
    };
    let is_postgres = dialect == Some(Dialect::Postgres);
    let channel = if is_postgres { fields.text("listen")? } else { None };
    let login = secret.as_deref();
    #[cfg(feature = "sql")]
    let database = crate::sql::DatabaseLogin {
        url: url.to_owned(),
        password: secret.clone(),
        ca_file: ca_file.clone(),
        folder: fields.folder().to_owned(),
    };
    let backend = match scheme {
        "http" | "https" => {
            let headers = http_headers::read(fields, login)?;
            HttpOrigin::new(url, headers, ca_file.as_deref(), limits.connections).map(Box::new).map(Backend::Http)
        }
        #[cfg(feature = "sql")]
        _ => crate::sql::SqlOrigin::new(&name, &database, &limits).map(Box::new).map(Backend::Sql),
        #[cfg(not(feature = "sql"))]
        _ => Err(OriginFileProblem::Invalid(NO_SQL)),
    };
    let backend = backend.map_err(|problem| fields.error("", problem))?;
    let secrets = [login, password_in(url)].into_iter().flatten().filter(|it| !it.is_empty()).map(str::to_owned);
    let origin = Origin::new(name, backend, limits, channel, secrets.collect());
    #[cfg(feature = "sql")]
    let origin = if is_postgres { listen::with_address(origin, fields, &database)? } else { origin };
    #[cfg(feature = "sql")]
    let origin = capture::with_capture(origin, fields, database)?;
    Ok(Arc::new(origin))
}

fn limits(fields: &mut Fields<'_>, earlier: Option<&Origin>) -> Parsed<OriginLimits> {
    let connections = fields.number("connections", 1..=1000)?.unwrap_or(8) as usize;
    let requests_per_second = fields.number("load-rate", 1..=1_000_000)?;
    let limits = OriginLimits {
        connections,
        places: earlier.map_or_else(|| Places::new(connections), |origin| origin.limits.places.clone()),
        pending_max: fields.number("queue", 1..=100_000)?.unwrap_or(10_000),
        requests_per_second,
        rate: earlier.map_or_else(|| LoadRate::new(requests_per_second), |origin| origin.limits.rate.clone()),
        timeout: fields.duration("timeout", Duration::from_secs(3))?,
        soft_timeout: fields.duration("soft-timeout", Duration::from_millis(500))?,
        retries: fields.number("retries", 0..=10)?.unwrap_or(2) as u32,
        breaker: BreakerTerms {
            failures_max: fields.number("circuit-breaker", 1..=1_000_000)?.unwrap_or(5) as u32,
            probe_interval: fields.duration("probe-interval", Duration::from_secs(1))?,
        },
    };
    for (name, time) in [("timeout", limits.timeout), ("probe-interval", limits.breaker.probe_interval)] {
        if time.is_zero() || time > Duration::from_secs(3600) {
            return Err(fields.invalid(name, "use a time from 1ms to 1h"));
        }
    }
    Ok(limits)
}

impl OriginFile {
    /// Adds an origin: the previous one of that name if nothing about it has changed, or else a new one.
    fn add_origin(
        &mut self,
        name: String,
        heir: &str,
        url: String,
        fields: &mut Fields<'_>,
        previous: &OriginFile,
    ) -> Parsed<Arc<Origin>> {
        let mark = fields.mark();
        let origin = match self.predecessor(&name, heir, &url, previous) {
            Some(earlier)
                if earlier.origin.name == name && earlier.url == url && fields.confirm(&earlier.definition) =>
            {
                earlier.origin.clone()
            }
            earlier => origin(name.clone(), &url, fields, earlier.map(|entry| &*entry.origin))?,
        };
        let entry =
            OriginEntry { origin: origin.clone(), url, definition: fields.read_since(mark), place: fields.place() };
        self.origins_by_name.insert(name, entry);
        self.origins.push(origin.clone());
        Ok(origin)
    }

    /// The previous origin whose running requests count against the limit of a new one. Both are at the same server, since
    /// requests that hang at another must not delay these.
    fn predecessor<'a>(&self, name: &str, heir: &str, url: &str, previous: &'a OriginFile) -> Option<&'a OriginEntry> {
        for entry in self.succession.candidates(name, heir, previous) {
            let places = &entry.origin.limits.places;
            let is_taken = self.origins.iter().any(|origin| Arc::ptr_eq(&origin.limits.places, places));
            if !is_taken && server_of(&entry.url) == server_of(url) {
                return Some(entry);
            }
        }
        None
    }

    /// The next name of the form `url1` that no origin has.
    fn next_url_name(&mut self) -> String {
        loop {
            self.last_url_number += 1;
            let name = format!("url{}", self.last_url_number);
            if !self.origins_by_name.contains_key(&name) {
                return name;
            }
        }
    }

    /// The origin that a table names, or a new one for its URL. Also returns the path of an HTTP URL.
    fn origin_of(
        &mut self,
        label: &str,
        fields: &mut Fields<'_>,
        previous: &OriginFile,
    ) -> Parsed<(Arc<Origin>, Option<String>)> {
        let text = fields.required("origin")?;
        if !text.contains(':') {
            let origin = self.origins_by_name.get(&text).map(|entry| entry.origin.clone());
            let advice = "this is neither a URL nor the name of an [origin.NAME] table";
            return Ok((origin.ok_or_else(|| fields.invalid("origin", advice))?, None));
        }
        let mut url = without_password(text, fields, "origin")?;
        let path_start = url.match_indices('/').nth(2).filter(|_| url.starts_with("http")).map(|(at, _)| at);
        let path = path_start.map(|at| url.split_off(at));
        let name = self.next_url_name();
        Ok((self.add_origin(name, label, url, fields, previous)?, path))
    }

    fn add_source(
        &mut self,
        mut pattern: KeyPattern,
        query_name: Option<String>,
        fields: &mut Fields<'_>,
        previous: &OriginFile,
    ) -> Parsed<()> {
        let label = source_label(query_name.as_deref(), fields);
        let (origin, path) = self.origin_of(&label, fields, previous)?;
        self.origin_names_by_source.insert(label, origin.name.clone());
        let mark = fields.mark();
        let keys = format!("{:?}", (&pattern, &query_name, &path));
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
            #[cfg(feature = "sql")]
            if origin.takes_pipes_for_or() && query.render(|_, _| ()).contains("||") {
                let advice = "|| means OR here, unless the server's sql_mode has PIPES_AS_CONCAT; write OR or CONCAT()";
                tracing::warn!("{}", fields.invalid("query", advice));
            }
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
            db: fields.number("database", 0..=1023)?.unwrap_or(0) as usize,
            ttl: fields.duration("ttl", Duration::from_secs(60))?,
            negative_ttl: fields.duration("negative-ttl", Duration::from_secs(10))?,
            notes: Default::default(),
            id: Default::default(),
            own_counts: Default::default(),
            origin,
            query_name,
            pattern,
            request,
            bulk,
            warm_query,
            shape,
            tags,
            target: None,
        };
        #[cfg(feature = "sql")]
        let source = Source { target: capture::target_of(&source, fields)?, ..source };
        let of_origin = &self.origins_by_name[&source.origin.name];
        let entry = SourceEntry::new(&keys, of_origin, &fields.read_since(mark), fields.place());
        self.add_rule(&source, fields)?;
        let earlier = previous.sources_by_definition.get(&entry.definition);
        let earlier = earlier.filter(|earlier| Arc::ptr_eq(&earlier.origin, &source.origin)).cloned();
        self.index_source(earlier.unwrap_or_else(|| Arc::new(source)), entry);
        fields.finish()
    }

    /// Adds a source to the list, and to the tables that find it.
    fn index_source(&mut self, source: Arc<Source>, entry: SourceEntry) {
        self.sources_by_definition.insert(entry.definition, source.clone());
        self.source_entries.push(entry);
        self.sources_by_prefix.entry(source.prefix().as_bytes().into()).or_default().push(source.clone());
        self.sources_by_origin.entry(source.origin.name.clone()).or_default().push(source.clone());
        self.sources.push(source);
    }

    /// Makes the cache rule for the prefix of a source from the remaining fields of its table.
    fn add_rule(&mut self, source: &Source, fields: &mut Fields<'_>) -> Parsed<()> {
        if let Some(name) = CLIENT_FIELDS.into_iter().find(|name| fields.has(name)) {
            let advice = "this field is about loads by clients, but the node loads these keys itself; remove it";
            return Err(fields.invalid(name, advice));
        }
        let mut words = Vec::new();
        for field in RULE_FIELDS.iter().filter(|field| !CLIENT_FIELDS.contains(&field.name)) {
            // The source has taken `negative-ttl`, and an origin that is given by its URL `circuit-breaker`.
            if !fields.was_read(field.name) {
                words.extend(fields.text(field.name)?.into_iter().flat_map(|value| [field.name.to_owned(), value]));
            }
        }
        if fields.has("absent-value") || fields.has("absent-marker") {
            words.extend(["negative-ttl".to_owned(), duration_text::format(source.negative_ttl)]);
        }
        let prefix = source.prefix();
        let policy = check_prefix(prefix.as_bytes())
            .and_then(|()| RulePolicy::parse_for_origin(words.iter().map(String::as_str)));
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
    if text.chars().all(|letter| letter.is_whitespace() || letter == ';') {
        let advice =
            "the statement is empty, so it loads nothing; write one, such as SELECT * FROM users WHERE id = {id}";
        return Err(fields.invalid(field, advice));
    }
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
