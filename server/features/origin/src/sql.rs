//! SQL origins: queries for one key and for many, whose parameters are the parts of the keys.

mod background;
mod capture;
mod database_url;
mod driver;
mod failures;
mod hosts;
mod log;
mod mysql;
mod pool;
mod postgres;
mod read_sets;
mod rows;
mod session_settings;
mod socket;
mod sqlite;
mod statement;
mod tls;

#[cfg(feature = "fuzzing")]
pub use log::fuzzing;

use crate::config::OriginFileProblem;
use crate::error::{FailureKind, LoadError};
use crate::host::Host;
use crate::load::{LoadRequest, Loaded, load_one};
use crate::origin::{Backend, Origin, OriginLimits};
use crate::pattern::{PartType, Template};
use crate::source::{Shape, Source};
pub(crate) use background::{BackgroundTasks, ListenAddress, check_listener, start_background_tasks};
pub(crate) use capture::{NO_READER_YET, check_capture};
use driver::Address;
pub(crate) use driver::DatabaseLogin;
pub(crate) use log::LogSettings;
use parking_lot::Mutex;
use pool::Pool;
pub(crate) use read_sets::Recording;
use rows::{RowSink, ValueBuilder};
use statement::{Parameter, QueryOutcome, ResultColumn, Statement};
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::Instrument;

/// A row may take this many times `max-size` on the wire, and a margin more. PostgreSQL writes a byte as up to four.
const WIRE_FACTOR: usize = 4;
const WIRE_MARGIN: usize = 256 << 10;

/// A database, and the pool of its connections. [`Origin::request`] decides which load gets the next one.
pub(crate) struct SqlOrigin {
    address: Arc<Address>,
    pool: Pool,
    /// The prefixes of the rules whose bulk query the log has warned of.
    unusable_bulks: Mutex<HashSet<String>>,
}

impl Origin {
    /// Whether `||` in its queries is `OR`, as far as the URL tells.
    pub(crate) fn takes_pipes_for_or(&self) -> bool {
        matches!(&*self.sql().address, Address::MySql(address) if address.takes_pipes_for_or())
    }

    pub(crate) fn sql(&self) -> &SqlOrigin {
        let Backend::Sql(sql) = &self.backend else { unreachable!("only SQL origins have queries and channels") };
        sql
    }
}

impl SqlOrigin {
    /// Weaknesses of the link are logged, with the origin's `name`.
    pub(crate) fn new(
        name: &str,
        login: &DatabaseLogin,
        limits: &OriginLimits,
    ) -> Result<SqlOrigin, OriginFileProblem> {
        let address = Arc::new(Address::parse(login, |warning| tracing::warn!(origin = name, "{warning}"))?);
        let pool = Pool::new(address.clone(), limits.places.clone(), limits.timeout);
        Ok(SqlOrigin { address, pool, unusable_bulks: Mutex::default() })
    }

    /// Whether two connections may see different rows, since the URL has several hosts.
    pub(crate) fn may_reach_several_servers(&self) -> bool {
        match &*self.address {
            Address::Postgres(address) => address.may_reach_several_servers(),
            Address::MySql(address) => address.may_reach_several_servers(),
            Address::Sqlite(_) => false,
        }
    }

    pub(crate) async fn load(&self, request: &LoadRequest, parts: &[String]) -> Result<Loaded, LoadError> {
        let source = &request.source;
        let statement = self.statement(source, &source.request, &|part| vec![&parts[part]]);
        let mut value = ValueBuilder::new(source);
        // No row has a value that its column cannot hold.
        let values_of = |part: usize| vec![parts[part].as_str()];
        let query = async { self.query(request, &statement, &mut |row| value.add(&row)).await };
        self.after_read_sets(std::slice::from_ref(request), &[], &values_of, query).await?;
        Ok(value.finish())
    }

    /// Connects and logs in. The caller limits the time.
    pub(crate) async fn check_connection(&self) -> Result<(), LoadError> {
        self.pool.lend().await.map(drop)
    }

    /// Prepares the queries of a source without running them, and checks their columns. Returns each problem with the name
    /// of its field, which is `url` if there is no connection.
    pub(crate) async fn check(&self, source: &Source) -> Vec<(&'static str, LoadError)> {
        let connected = timeout(source.origin.timeout(), self.check_connection()).await;
        if let Err(error) = connected.unwrap_or_else(|_| Err(FailureKind::Timeout.into())) {
            return vec![("url", error)];
        }
        let describe = async |statement: Statement<'static>| {
            let deadline = Instant::now() + source.origin.timeout();
            let columns = timeout_at(deadline, self.describe(&statement, deadline)).await;
            columns.unwrap_or_else(|_| Err(FailureKind::Timeout.into()))
        };
        let unfit = |why: &str| Some(LoadError::new(FailureKind::Type, why));
        let query = describe(self.outline(source, &source.request)).await;
        let of_query = match &query {
            Ok(Some(columns)) if columns.is_empty() => unfit("it selects no column"),
            Ok(Some(columns)) if columns.len() > 1 && source.shape == Shape::String => {
                unfit("as = 'string' needs exactly one column")
            }
            result => result.as_ref().err().cloned(),
        };
        let mut of_bulk = None;
        if let Some(template) = &source.bulk {
            of_bulk = match (describe(self.outline(source, template)).await, &query) {
                (Ok(Some(bulk)), Ok(query)) => compare_columns(source, query.as_deref(), &bulk).err(),
                (result, _) => result.err(),
            };
        }
        let mut of_warm_query = None;
        if let Some(text) = &source.warm_query {
            of_warm_query = match describe(Statement::of(text)).await {
                Ok(Some(columns)) if columns.len() != source.part_count() => {
                    unfit("warm-query needs one column for each part of the key")
                }
                result => result.err(),
            };
        }
        let problems = [("query", of_query), ("bulk", of_bulk), ("warm-query", of_warm_query)];
        problems.into_iter().filter_map(|(field, problem)| Some((field, problem?))).collect()
    }

    /// The statement of a template for no key in particular.
    fn outline(&self, source: &Source, template: &Template) -> Statement<'static> {
        self.statement(source, template, &|_| vec![""])
    }

    /// Puts placeholders into a template: one for each value of a part.
    fn statement<'a>(
        &self,
        source: &Source,
        template: &Template,
        values_of: &dyn Fn(usize) -> Vec<&'a str>,
    ) -> Statement<'a> {
        let is_postgres = matches!(*self.address, Address::Postgres(_));
        let mut parameters = Vec::new();
        let mut count = 0;
        let text = template.render(|text, part| {
            let kind = source.pattern.type_of(part);
            let values = values_of(part);
            let is_array = is_postgres && text.replace(char::is_whitespace, "").to_uppercase().ends_with("=ANY(");
            let placeholder = |_| {
                count += 1;
                match kind {
                    _ if !is_postgres => "?".to_owned(),
                    PartType::Uuid if is_array => format!("${count}::uuid[]"),
                    PartType::Uuid => format!("${count}::uuid"),
                    _ => format!("${count}"),
                }
            };
            let placeholders: Vec<String> = (0..if is_array { 1 } else { values.len() }).map(placeholder).collect();
            text.push_str(&placeholders.join(","));
            parameters.push(Parameter { part, kind, values, is_array });
        });
        Statement { text, parameters, row_bytes_max: source.size_max * WIRE_FACTOR + WIRE_MARGIN }
    }

    async fn query(
        &self,
        request: &LoadRequest,
        statement: &Statement<'_>,
        sink: RowSink<'_>,
    ) -> Result<QueryOutcome, LoadError> {
        self.pool.lend().await?.query(statement, request.deadline, sink).await
    }

    async fn describe(
        &self,
        statement: &Statement<'_>,
        deadline: Instant,
    ) -> Result<Option<Vec<ResultColumn>>, LoadError> {
        self.pool.lend().await?.describe(statement, deadline).await
    }

    /// Whether the rows of a bulk query make the same values as those of the rule's `query`. That is asked each time, since
    /// `ALTER TABLE` may change the columns of only one of them.
    async fn is_like_query(&self, request: &LoadRequest, bulk: &[ResultColumn]) -> Result<bool, LoadError> {
        let source = &request.source;
        let query = self.describe(&self.outline(source, &source.request), request.deadline).await;
        let problem = match query {
            Ok(query) => compare_columns(source, query.as_deref(), bulk).err(),
            Err(error) if error.kind == FailureKind::Query => Some(error),
            Err(error) => return Err(error),
        };
        let Some(problem) = problem else { return Ok(true) };
        if self.unusable_bulks.lock().insert(source.prefix().to_owned()) {
            tracing::warn!(
                prefix = source.prefix(),
                "the rows of bulk are not used, and keys load one by one: {problem}"
            );
        }
        Ok(false)
    }
}

/// Checks that a bulk query has the columns of the rule's `query` behind its first one.
fn compare_columns(source: &Source, query: Option<&[ResultColumn]>, bulk: &[ResultColumn]) -> Result<(), LoadError> {
    let Some(query) = query else {
        return Err(LoadError::new(FailureKind::Type, "a rule with bulk needs a SELECT as its query"));
    };
    // The name of a single column is not part of a string.
    let has_names = query.len() != 1 || !matches!(source.shape, Shape::ByColumns | Shape::String);
    let list = |columns: &[ResultColumn]| {
        let show = |it: &ResultColumn| if has_names { format!("{} {}", it.name, it.format) } else { it.format.clone() };
        columns.iter().map(show).collect::<Vec<_>>().join(", ")
    };
    let wanted = list(query);
    let found = list(bulk.get(1..).unwrap_or_default());
    if found == wanted {
        return Ok(());
    }
    let why = format!("after the key's part, bulk must select the columns of query: [{wanted}], not [{found}]");
    Err(LoadError::new(FailureKind::Type, why))
}

/// Loads keys of one source with its bulk query, whose first column says which key a row belongs to.
pub(crate) async fn load_bulk(host: Rc<dyn Host>, requests: Vec<LoadRequest>) {
    let source = requests[0].source.clone();
    let (origin, template) = (&source.origin, source.bulk.as_ref().expect("only such requests are grouped"));
    let ids: Vec<Option<String>> = requests.iter().map(|request| source.parts(&request.key)?.pop()).collect();
    // The list is padded with duplicates, so that a connection prepares few different statements.
    let padded = |_| ids.iter().flatten().map(String::as_str).cycle().take(ids.len().next_power_of_two()).collect();
    let statement = origin.sql().statement(&source, template, &padded);
    let is_text = matches!(source.pattern.type_of(1), PartType::Text | PartType::Any);
    let attempt = async || {
        let mut values: HashMap<&[u8], Result<ValueBuilder<'_>, LoadError>> =
            ids.iter().flatten().map(|id| (id.as_bytes(), Ok(ValueBuilder::new(&source)))).collect();
        let mut add = |row: rows::Row<'_>| {
            let id = row.first().filter(|_| row.len() > 1).and_then(|(_, cell)| cell.bytes());
            match id.and_then(|id| values.get_mut(id)) {
                Some(value) => {
                    if let Ok(Err(error)) = value.as_mut().map(|value| value.add(&row[1..])) {
                        *value = Err(error);
                    }
                    Ok(())
                }
                None if is_text => Ok(()),
                None => Err(LoadError::new(FailureKind::Type, "bulk must select the key's part, then the value")),
            }
        };
        let parts: Vec<&str> = ids.iter().map(|id| id.as_deref().unwrap_or_default()).collect();
        let query = origin.sql().query(&requests[0], &statement, &mut add);
        let is_usable = match origin.sql().after_read_sets(&requests, &parts, &padded, query).await {
            Ok(QueryOutcome::Ran(columns)) => {
                columns.is_empty() || origin.sql().is_like_query(&requests[0], &columns).await?
            }
            Ok(QueryOutcome::UnfitValue) => false,
            // The row belongs to one of the keys, which must not fail the others.
            Err(error) if error.kind == FailureKind::TooLarge => false,
            Err(error) => return Err(error),
        };
        if !is_usable {
            // Each key is then loaded by its own query.
            values.clear();
        }
        Ok(values)
    };
    let mut values = origin.request(&requests, attempt).instrument(source.load_span(requests.len())).await;
    let mut single_loads = Vec::new();
    for (request, id) in requests.into_iter().zip(&ids) {
        let value = match &mut values {
            Ok(values) => id.as_ref().and_then(|id| values.remove(id.as_bytes())),
            Err(error) => Some(Err(error.clone())),
        };
        // A collation may match a text in another spelling. So only the key's own query can tell that it has no row.
        match value.filter(|value| !is_text || !value.as_ref().is_ok_and(ValueBuilder::is_empty)) {
            Some(value) => request.finish(&*host, value.map(ValueBuilder::finish)),
            None => single_loads.push(tokio::task::spawn_local(load_one(host.clone(), request))),
        }
    }
    futures_util::future::join_all(single_loads).await;
}
