//! The settings and rights that capture needs, each with the statement that provides it.

use super::server::{Answer, LogStatus, Server, Variables, quoted};
use crate::sql::log::{LogError, Prerequisite, required};
use larder_capture::{Catalog, TableName};
use std::collections::BTreeSet;

fn advised(problem: impl Into<String>, remedy: impl Into<String>) -> Prerequisite {
    Prerequisite { is_advice: true, ..required(problem, remedy) }
}

const ENABLE_GTIDS: &str = "SET PERSIST enforce_gtid_consistency = ON; SET PERSIST gtid_mode = OFF_PERMISSIVE; \
    SET PERSIST gtid_mode = ON_PERMISSIVE; SET PERSIST gtid_mode = ON; -- each on all servers, before the next one. \
    Warning: statements that are unsafe for GTIDs then fail; find them first with enforce_gtid_consistency = WARN";

pub(super) fn replica_without_gtids() -> Prerequisite {
    required("loads run on a replica, and without GTIDs it cannot tell which transactions it has applied", ENABLE_GTIDS)
}

/// Everything but the right to read the log. `has_other_loads` says that loads run on another server.
pub(super) async fn find(
    server: &mut Server,
    catalog: &Catalog,
    tables: &BTreeSet<TableName>,
    has_other_loads: bool,
) -> Result<Vec<Prerequisite>, LogError> {
    let variables = server.variables().await?;
    let mut missing = of_settings(&variables, server.is_mariadb, has_other_loads);
    match server.log_status().await {
        Ok(status) => missing.extend(of_filters(&status, catalog, tables)),
        Err(LogError::Missing(prerequisite)) => missing.push(prerequisite),
        Err(error) => return Err(error),
    }
    if variables.get("log_bin") != "ON" && !missing.contains(&Server::missing_log()) {
        missing.push(Server::missing_log());
    }
    let is_replica = match server.is_replica().await {
        // The list has that right already.
        Err(LogError::Missing(_)) => false,
        result => result?,
    };
    if is_replica || variables.get("wsrep_on") == "ON" {
        missing.extend(of_replica(&variables, has_other_loads));
    }
    for table in tables {
        // With rights to single columns, the catalog may lack other columns and foreign keys.
        if matches!(server.ask::<1>(&format!("SHOW CREATE TABLE {}", quoted(table))).await?, Answer::Denied) {
            missing.push(
                server.missing_right(&format!("see the definition of {table}"), "SELECT", &quoted(table)).of(table),
            );
        }
    }
    Ok(missing)
}

fn of_settings(variables: &Variables, is_mariadb: bool, has_other_loads: bool) -> Vec<Prerequisite> {
    let set = |name: &str, value: &str| {
        if is_mariadb {
            format!("SET GLOBAL {name} = {value}; -- and put {name} = {value} into the option file")
        } else {
            format!("SET PERSIST {name} = {value};")
        }
    };
    let mut missing = Vec::new();
    let format = variables.get("binlog_format");
    if !["ROW", ""].contains(&format) {
        let problem = format!("binlog_format is {format}, so the log does not say which rows a statement changes");
        missing.push(required(problem, set("binlog_format", "ROW")));
    }
    let image = variables.get("binlog_row_image");
    if !image.starts_with("FULL") {
        let problem = format!("binlog_row_image is {image}, so a change of a row may invalidate its whole table");
        missing.push(advised(problem, set("binlog_row_image", "FULL")));
    }
    if variables.get("log_bin_compress") == "ON" {
        let problem = "log_bin_compress is ON, so a change of a long row invalidates its whole table";
        missing.push(advised(problem, set("log_bin_compress", "OFF")));
    }
    if variables.get("binlog_transaction_compression") == "ON" {
        let problem = "binlog_transaction_compression is ON, so the reader holds each whole transaction in memory";
        missing.push(advised(problem, set("binlog_transaction_compression", "OFF")));
    }
    if variables.get("binlog_optimize_thread_scheduling") == "OFF" {
        missing.push(required(
            "binlog_optimize_thread_scheduling is OFF, so the server cannot tell which commits are visible",
            "remove that option from its option file, and restart it",
        ));
    }
    if !variables.get("binlog_storage_engine").is_empty() {
        missing.push(required(
            "binlog_storage_engine is set, and such a log can only be read by MariaDB's own replicas",
            "remove that option from the option file of the server, and restart it",
        ));
    }
    if !is_mariadb && has_other_loads && variables.get("gtid_mode") != "ON" {
        missing.push(replica_without_gtids());
    }
    missing
}

fn of_filters(status: &LogStatus, catalog: &Catalog, tables: &BTreeSet<TableName>) -> Vec<Prerequisite> {
    let lists = |list: &str, schema: &str| {
        list.split(',').any(|it| it == schema || catalog.ignores_case && it.to_lowercase() == schema.to_lowercase())
    };
    let schemas: BTreeSet<&str> = tables.iter().map(|table| table.schema.as_str()).collect();
    let mut missing = Vec::new();
    for schema in schemas {
        if !status.included.is_empty() && !lists(&status.included, schema) {
            missing.push(required(
                format!("binlog_do_db keeps the changes of the database {schema} out of the log"),
                format!("put binlog_do_db = {schema} into the option file of the server, and restart it"),
            ));
        } else if status.included.is_empty() && lists(&status.excluded, schema) {
            missing.push(required(
                format!("binlog_ignore_db keeps the changes of the database {schema} out of the log"),
                format!("remove binlog_ignore_db = {schema} from the option file of the server, and restart it"),
            ));
        }
    }
    if missing.is_empty() && !(status.included.is_empty() && status.excluded.is_empty()) {
        missing.push(advised(
            "the log lacks TRUNCATE and DDL by sessions whose current database is filtered out, whatever table they name",
            "remove binlog_do_db and binlog_ignore_db from the option file of the server, and restart it",
        ));
    }
    missing
}

/// For a server that applies the changes of others.
fn of_replica(variables: &Variables, has_other_loads: bool) -> Vec<Prerequisite> {
    let mut missing = Vec::new();
    let name =
        if variables.get("log_replica_updates").is_empty() { "log_slave_updates" } else { "log_replica_updates" };
    if variables.get(name) != "ON" {
        missing.push(required(
            format!("the server is a replica and {name} is OFF, so its log lacks the changes of the primary"),
            format!(
                "let capture-url name the primary, or put {name} into the option file of the server and restart it"
            ),
        ));
    }
    if has_other_loads {
        missing.push(required(
            "capture-url names a replica, whose log may lag behind the server of the loads unnoticed",
            "let capture-url name the primary, or the same server as url",
        ));
    } else if missing.is_empty() {
        missing.push(advised(
            "the server is a replica, so CACHE.SYNC does not wait for commits that it has yet to apply",
            "let capture-url name the primary",
        ));
    }
    missing
}
