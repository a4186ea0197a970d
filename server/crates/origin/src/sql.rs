//! SQL origins: queries for one key and for many, whose parameters are the parts of the keys.

use tracing::Instrument;
mod background;
mod columns;
mod driver;
mod rows;

use crate::config::OriginFileProblem;
use crate::error::{FailureKind, LoadError};
use crate::loader::{Host, LoadRequest, Loaded, load_one};
use crate::origin::{Backend, Origin};
use crate::pattern::{PartType, Template};
use crate::source::Source;
pub(crate) use background::start_background_tasks;
use driver::{Address, RowSink, SqlConnection, Statement};
use parking_lot::Mutex;
use rows::ValueBuilder;
use std::collections::HashMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

/// A connection that has been idle for longer is not used again. Firewalls drop such connections silently.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// A database. The pool of sqlx is not used: it reports a refused connection only as a timeout, and waits for the end of
/// an abandoned query. [`Origin::request`] limits the number of connections.
pub(crate) struct SqlOrigin {
    address: Address,
    /// Each with the time of its last use, the newest last.
    idle: Mutex<Vec<(SqlConnection, Instant)>>,
}

impl Origin {
    fn sql(&self) -> &SqlOrigin {
        let Backend::Sql(sql) = &self.backend else { unreachable!("only SQL origins have queries and channels") };
        sql
    }
}

impl SqlOrigin {
    /// The file of SQLite is relative to `folder`.
    pub(crate) fn new(
        url: &str,
        password: Option<&str>,
        ca_file: Option<&Path>,
        folder: &Path,
    ) -> Result<SqlOrigin, OriginFileProblem> {
        let address = Address::parse(url, password, ca_file, folder).map_err(|_| OriginFileProblem::Url)?;
        Ok(SqlOrigin { address, idle: Mutex::default() })
    }

    pub(crate) async fn load(&self, request: &LoadRequest, parts: &[String]) -> Result<Loaded, LoadError> {
        let source = &request.source;
        let statement = self.statement(source, &source.request, &|part| vec![&parts[part]]);
        let mut value = ValueBuilder::new(source);
        self.query(request, &statement, &mut |row| value.add(&row)).await?;
        Ok(value.finish())
    }

    /// Puts placeholders into a template: one for each value of a part.
    fn statement<'a>(
        &self,
        source: &Source,
        template: &Template,
        values_of: &dyn Fn(usize) -> Vec<&'a str>,
    ) -> Statement<'a> {
        let (mut parameters, is_postgres) = (Vec::new(), matches!(self.address, Address::Postgres(_)));
        let text = template.render(|text, part| {
            let kind = source.pattern.type_of(part);
            let placeholder = |value| {
                parameters.push((kind, value));
                match kind {
                    _ if !is_postgres => "?".to_owned(),
                    PartType::Uuid => format!("${}::uuid", parameters.len()),
                    _ => format!("${}", parameters.len()),
                }
            };
            let list = values_of(part).into_iter().map(placeholder).collect::<Vec<_>>().join(",");
            let is_array = is_postgres && text.replace(char::is_whitespace, "").to_uppercase().ends_with("=ANY(");
            text.push_str(&if is_array { format!("ARRAY[{list}]") } else { list });
        });
        Statement { text, parameters }
    }

    /// Runs a statement. After a failure, or if the future is dropped, its connection is closed.
    async fn query(
        &self,
        request: &LoadRequest,
        statement: &Statement<'_>,
        sink: RowSink<'_>,
    ) -> Result<(), LoadError> {
        let idle = {
            let mut idle = self.idle.lock();
            idle.retain(|(_, since)| since.elapsed() < IDLE_MAX);
            idle.pop()
        };
        let mut connection = match idle {
            Some((connection, _)) => connection,
            None => self.address.connect(request.source.origin.timeout()).await?,
        };
        let result = connection.query(statement, request.deadline, sink).await;
        match &result {
            Ok(()) => self.idle.lock().push((connection, Instant::now())),
            // After a restart of the database, the others are broken, too.
            Err(error) if error.kind == FailureKind::Disconnected => self.idle.lock().clear(),
            Err(_) => {}
        }
        result
    }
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
        origin.sql().query(&requests[0], &statement, &mut add).await?;
        Ok(values)
    };
    let mut values = origin.request(requests[0].deadline, attempt).instrument(source.load_span(requests.len())).await;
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
