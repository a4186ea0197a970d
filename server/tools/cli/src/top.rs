//! `larder top`: what fills a node or a cluster, and how it is used. A live view in a terminal, one table in a pipe.

mod live;
mod screen;
mod table;

use super::cluster::{AdminConnection, AdminError, print};
use super::connect;
use larder_config::{Config, TopCommand};
use larder_engine::top_report::{TopReport, TopView};
use larder_observe::trouble::origin_trouble;
use std::io::{self, IsTerminal};
use std::time::Duration;
use table::Table;

/// Rows that the live view asks for, so that it can sort them by any column.
const ROWS: &str = "200";

/// Rows of a table in a pipe, and of each list in JSON.
const PRINTED_ROWS: &str = "20";

/// How long to wait for a report. The first one may take a while on a node with very many keys.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `larder top`.
///
/// # Errors
///
/// [`AdminError`], which says what to do.
pub fn run(job: &TopCommand, config: &Config) -> Result<(), AdminError> {
    let at = connect::address(job.at.as_deref(), &job.connect, config);
    let mut node = AdminConnection::open(&at, &job.connect, config)?;
    node.set_timeout(TIMEOUT)?;
    if !job.json && io::stdout().is_terminal() && io::stdin().is_terminal() {
        return live::run(node, &at);
    }
    let text = if job.json {
        let reports = TopView::ALL.map(|view| report(&mut node, view, PRINTED_ROWS));
        let [prefixes, keys, big] = reports;
        table::json(&[prefixes?, keys?, big?])
    } else {
        let report = report(&mut node, TopView::Prefixes, PRINTED_ROWS)?;
        let lines: Vec<String> =
            trouble(&mut node).into_iter().chain(table::header(&at, &report.totals, None)).collect();
        lines.join("\n") + "\n\n" + &Table::of(&report).lines(None, None).join("\n") + "\n"
    };
    print(&text);
    Ok(())
}

/// Asks a node for a report.
fn report(node: &mut AdminConnection, view: TopView, rows: &str) -> Result<TopReport, AdminError> {
    let reply = node.reply(&["CACHE.TOP", view.name(), "COUNT", rows])?;
    TopReport::read(&reply).ok_or(AdminError::UnexpectedReply)
}

/// A line that names the trouble of the node's origins, if they have any. A user without permission for `INFO` gets none.
fn trouble(node: &mut AdminConnection) -> Option<String> {
    let info = node.text(&["INFO", "origins"]).ok()?;
    let titles: Vec<String> = origin_trouble(&info).into_iter().map(|trouble| trouble.title).collect();
    (!titles.is_empty()).then(|| format!("TROUBLE: {}", titles.join("; ")))
}
