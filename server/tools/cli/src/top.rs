//! `larder top`: what fills a node or a cluster, and how it is used. A live view in a terminal, one table in a pipe.

mod live;
mod screen;
mod table;

use larder_base::output::print;
use larder_config::subcommand::{self, SettingsUse, Subcommand};
use larder_config::{Config, ConnectOptions, connect_flags};
use larder_engine::top_report::{TopReport, TopView};
use larder_observe::trouble::origin_trouble;
use larder_remote::{Endpoint, NodeConnection, NodeError};
use std::io::{self, IsTerminal};
use std::time::Duration;
use table::Table;

pub const TOP: Subcommand = Subcommand {
    flags: || {
        let about = "Show which prefixes and keys account for the memory and requests of a node or cluster";
        let node = "A node, or its forward-port to cover the whole cluster";
        connect_flags::add(subcommand::command("top", about), node).arg(subcommand::json())
    },
    settings: SettingsUse::Read,
    run: |matches, config| Ok(run(&ConnectOptions::of(matches), config, matches.get_flag("json"))?),
};

/// Rows that the live view asks for, so that it can sort them by any column.
const ROWS: &str = "200";

/// Rows of a table in a pipe, and of each list in JSON.
const PRINTED_ROWS: &str = "20";

/// How long to wait for a report. The first one may take a while on a node with very many keys.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why `larder top` has failed.
#[derive(Debug, thiserror::Error)]
enum TopError {
    #[error("{0}")]
    Node(#[from] NodeError),
    #[error("cannot use the terminal: {0}")]
    Terminal(io::Error),
}

fn run(options: &ConnectOptions, config: &Config, is_json: bool) -> Result<(), TopError> {
    let mut node = Endpoint::of_flags(options, config)?.connect()?;
    let at = node.address.clone();
    node.set_timeout(TIMEOUT)?;
    if !is_json && io::stdout().is_terminal() && io::stdin().is_terminal() {
        return live::run(node, &at);
    }
    let text = if is_json {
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
fn report(node: &mut NodeConnection, view: TopView, rows: &str) -> Result<TopReport, NodeError> {
    let reply = node.call(&["CACHE.TOP", view.name(), "COUNT", rows])?;
    TopReport::read(&reply).ok_or_else(|| node.unexpected("CACHE.TOP"))
}

/// A line that names the trouble of the node's origins, if they have any. A user without permission for `INFO` gets none.
fn trouble(node: &mut NodeConnection) -> Option<String> {
    let info = node.text(&["INFO", "origins"]).ok()?;
    let titles: Vec<String> = origin_trouble(&info).into_iter().map(|trouble| trouble.title).collect();
    (!titles.is_empty()).then(|| format!("TROUBLE: {}", titles.join("; ")))
}
