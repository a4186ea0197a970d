//! `larder sites status`: the links of a site to the other sites. In a cluster, every primary has its own.

use crate::report::{SiteFigures, SiteLinkReport, SiteReport};
use larder_base::memory;
use larder_base::output::print;
use larder_config::subcommand::{self, SettingsUse, Subcommand};
use larder_config::{Config, ConnectOptions, connect_flags};
use larder_remote::{ConnectError, Endpoint, NodeConnection, NodeError};
use serde_json::{Value, json};
use std::{panic, thread};

pub const SITES: Subcommand = Subcommand {
    flags: || {
        let about = "Show the state, lag and queue of each link; exits with 1 if one does not work";
        let status = connect_flags::add(subcommand::command("status", about), "Any node of the site");
        subcommand::group("sites", "Inspect the links of a site to the other sites")
            .subcommand(status.arg(subcommand::json()))
    },
    settings: SettingsUse::Read,
    run: |matches, config| {
        let (_, status) = subcommand::chosen(matches);
        Ok(run(&ConnectOptions::of(status), config, status.get_flag("json"))?)
    },
};

/// The number of nodes that are asked at a time.
const QUERIES_MAX: usize = 64;

/// The titles of the table. The first columns are text, and the others are aligned as numbers.
const COLUMNS: [&str; 11] =
    ["node", "site", "peer", "state", "lag", "queue", "round trip", "clock", "sent", "received", "conflicts"];
const TEXT_COLUMNS: usize = 4;

/// Why `larder sites status` fails.
#[derive(Debug, thiserror::Error)]
pub enum SitesError {
    #[error(transparent)]
    Connection(#[from] NodeError),
    /// The node at this address lacks the setting `site`.
    #[error("the node at {0} belongs to no site. Start it with --site NAME and --site-peer \"NAME HOST:PORT\"")]
    NoSite(String),
    /// A link does not work, or a primary cannot be asked. The output has the details.
    #[error("some links to other sites do not work, or could not be checked")]
    Degraded,
    #[error("the site has not caught up with the other sites yet")]
    CatchingUp,
}

/// The answer of one node. It has no report if it belongs to no site.
struct NodeLinks {
    address: String,
    answer: Result<Option<SiteReport>, NodeError>,
}

impl NodeLinks {
    fn report(&self) -> Option<&SiteReport> {
        self.answer.as_ref().ok()?.as_ref()
    }

    fn is_ok(&self) -> bool {
        self.has_working_links() && !self.is_catching_up()
    }

    fn is_catching_up(&self) -> bool {
        self.report().is_some_and(|report| report.figures.get("catching_up") == Some(1))
    }

    fn has_working_links(&self) -> bool {
        self.report().is_some_and(|report| report.links.iter().all(SiteLinkReport::is_ok))
    }

    /// Why there is no report.
    fn failure(&self) -> Option<String> {
        match &self.answer {
            Ok(Some(_)) => None,
            Ok(None) => Some("the node belongs to no site; give all nodes the same site and site-peer".to_owned()),
            // The usual advice, to choose another node, does not help here.
            Err(NodeError::Connect(ConnectError::Unreachable { error, .. })) => {
                Some(format!("the node does not answer: {error}"))
            }
            Err(error) => Some(format!("the node cannot be asked: {error}")),
        }
    }
}

/// Runs `larder sites status`.
///
/// # Errors
///
/// [`SitesError`], also after printing a status in which not all links work, or a node is catching up.
fn run(options: &ConnectOptions, config: &Config, is_json: bool) -> Result<(), SitesError> {
    let endpoint = &Endpoint::of_flags(options, config)?;
    let at = endpoint.address.clone();
    let mut node = endpoint.connect()?;
    let own = read_report(&mut node)?;
    let primaries = node.primary_addresses()?;
    let nodes = if primaries.is_empty() {
        vec![NodeLinks { address: at.clone(), answer: Ok(own) }]
    } else {
        primaries.chunks(QUERIES_MAX).flat_map(|batch| ask_all(batch, endpoint)).collect()
    };
    if nodes.iter().all(|node| matches!(node.answer, Ok(None))) {
        return Err(SitesError::NoSite(at));
    }
    print(&if is_json { format!("{}\n", status_json(&nodes)) } else { status_text(&nodes) });
    if !nodes.iter().all(NodeLinks::has_working_links) {
        return Err(SitesError::Degraded);
    }
    if nodes.iter().any(NodeLinks::is_catching_up) { Err(SitesError::CatchingUp) } else { Ok(()) }
}

fn read_report(node: &mut NodeConnection) -> Result<Option<SiteReport>, NodeError> {
    let reply = node.call(&["INFO", "sites"])?;
    let info = reply.as_bytes().ok_or_else(|| node.unexpected("INFO"))?;
    Ok(SiteReport::parse(&String::from_utf8_lossy(info)))
}

/// Asks the nodes at the same time, so that their timeouts do not add up.
fn ask_all(addresses: &[String], endpoint: &Endpoint) -> Vec<NodeLinks> {
    thread::scope(|scope| {
        let queries: Vec<_> = addresses.iter().map(|address| scope.spawn(move || ask(address, endpoint))).collect();
        queries.into_iter().map(|query| query.join().unwrap_or_else(|cause| panic::resume_unwind(cause))).collect()
    })
}

fn ask(address: &str, endpoint: &Endpoint) -> NodeLinks {
    let answer = endpoint.connect_to(address).and_then(|mut node| read_report(&mut node));
    NodeLinks { address: address.to_owned(), answer }
}

fn status_json(nodes: &[NodeLinks]) -> Value {
    let link = |link: &SiteLinkReport| {
        with_figures(json!({ "peer": link.peer, "state": link.state, "problem": link.problem }), &link.figures)
    };
    let node = |node: &NodeLinks| match node.report() {
        Some(report) => {
            let links: Vec<Value> = report.links.iter().map(link).collect();
            let object = json!({ "address": node.address, "site": report.name, "error": null, "links": links });
            with_figures(object, &report.figures)
        }
        None => json!({ "address": node.address, "site": null, "error": node.failure(), "links": [] }),
    };
    json!({ "ok": nodes.iter().all(NodeLinks::is_ok), "nodes": nodes.iter().map(node).collect::<Vec<_>>() })
}

fn with_figures(mut object: Value, figures: &SiteFigures) -> Value {
    for (name, number) in figures.iter() {
        object[name] = Value::from(number);
    }
    object
}

/// A row for each node and link, and the problems beneath.
fn status_text(nodes: &[NodeLinks]) -> String {
    let mut rows = vec![Vec::from(COLUMNS.map(str::to_owned))];
    let mut problems = Vec::new();
    for node in nodes {
        let address = node.address.as_str();
        problems.extend(node.failure().map(|failure| format!("{address}: {failure}\n")));
        let Some(report) = node.report() else {
            rows.push(Vec::from([address, "-", "-", "unknown"].map(str::to_owned)));
            continue;
        };
        if node.is_catching_up() {
            problems.push(format!("{address}: the node is not ready until it has caught up\n"));
        }
        if report.links.is_empty() {
            rows.push(Vec::from([address, report.name.as_str(), "-", "no site-peer"].map(str::to_owned)));
        }
        for link in &report.links {
            rows.push(link_row(address, &report.name, link));
            problems.extend(link.trouble().map(|it| format!("{address}: {}: {}\n", it.title, it.detail)));
        }
    }
    if problems.is_empty() { aligned(&rows) } else { format!("{}\n{}", aligned(&rows), problems.concat()) }
}

fn link_row(address: &str, site: &str, link: &SiteLinkReport) -> Vec<String> {
    let cell = |name: &str, show: fn(i64) -> String| link.figures.get(name).map_or_else(|| "-".to_owned(), show);
    let state = match link.figures.get("sync_percent") {
        Some(percent) if link.state == "syncing" => format!("syncing {percent} %"),
        _ => link.state.clone(),
    };
    vec![
        address.to_owned(),
        site.to_owned(),
        link.peer.clone(),
        state,
        cell("lag_ms", millis),
        cell("queue_bytes", |bytes| memory::rounded(bytes.unsigned_abs())),
        cell("round_trip_ms", millis),
        cell("clock_difference_ms", millis),
        cell("sent", |count| count.to_string()),
        cell("received", |count| count.to_string()),
        cell("conflicts", |count| count.to_string()),
    ]
}

fn millis(ms: i64) -> String {
    if ms.unsigned_abs() < 10_000 { format!("{ms} ms") } else { format!("{} s", ms / 1000) }
}

/// Rows may lack their last cells.
fn aligned(rows: &[Vec<String>]) -> String {
    let widest = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(String::len).max().unwrap_or(0);
    let widths: Vec<usize> = (0..COLUMNS.len()).map(widest).collect();
    let mut text = String::new();
    for row in rows {
        let cells = row.iter().zip(&widths).enumerate().map(|(column, (cell, &width))| {
            if column < TEXT_COLUMNS { format!("{cell:width$}") } else { format!("{cell:>width$}") }
        });
        text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(address: &str, state: &str, more: &str) -> NodeLinks {
        let info = format!(
            "site_name:east\r\nsite_tombstones:12\r\nsite_link0:name=west,state={state},lag_ms=0,queue_bytes=2048,\
             round_trip_ms=150,clock_difference_ms=-3,sync_percent=40,sent=10,received=7,conflicts=0\r\n{more}"
        );
        NodeLinks { address: address.to_owned(), answer: Ok(SiteReport::parse(&info)) }
    }

    fn failed(address: &str) -> NodeLinks {
        NodeLinks {
            address: address.to_owned(),
            answer: Err(NodeError::UnexpectedReply { address: address.to_owned(), request: "INFO" }),
        }
    }

    #[test]
    fn problems_are_listed_beneath_the_table() {
        let nodes = [node("a:1", "syncing", ""), node("b:2", "down", "site_link0_problem:refused"), failed("c:3")];
        assert_eq!(
            status_text(&nodes).lines().collect::<Vec<_>>(),
            [
                "node  site  peer  state          lag    queue  round trip  clock  sent  received  conflicts",
                "a:1   east  west  syncing 40 %  0 ms  2.0 KiB      150 ms  -3 ms    10         7          0",
                "b:2   east  west  down          0 ms  2.0 KiB      150 ms  -3 ms    10         7          0",
                "c:3   -     -     unknown",
                "",
                "b:2: the link to site west is down: refused",
                "c:3: the node cannot be asked: the node sent an unexpected reply",
            ]
        );
    }

    #[test]
    fn the_status_is_ok_if_all_nodes_report_working_links() {
        let status = status_json(&[node("a:1", "up", "site_catching_up:0"), node("b:2", "standby", "")]);
        assert_eq!(status["ok"], true);
        assert_eq!(status["nodes"][0]["tombstones"], 12);
        assert_eq!(status["nodes"][0]["links"][0]["clock_difference_ms"], -3);
        let without_site = NodeLinks { address: "b:2".to_owned(), answer: Ok(None) };
        let catching_up = node("b:2", "syncing", "site_catching_up:1");
        for other in [catching_up, node("b:2", "rules-differ", ""), failed("b:2"), without_site] {
            assert_eq!(status_json(&[node("a:1", "up", ""), other])["ok"], false);
        }
    }
}
