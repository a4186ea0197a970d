//! `larder advise`: the findings for a node, or for all shards of its cluster.

use crate::advice::{self, Advice, Note};
use crate::command::read_evidence;
use crate::evidence::Evidence;
use crate::feature::{finding_json, misses_json, notes_json};
use crate::findings::Finding;
use crate::proposal::quoted;
use larder_base::output::print;
use larder_config::subcommand::{self, SettingsUse, Subcommand};
use larder_config::{Config, ConnectOptions, connect_flags};
use larder_remote::{Endpoint, NodeError};
use larder_store::MissCause;
use larder_wire::resp::Reply;
use serde_json::{Value, json};
use std::time::Duration;

pub const ADVISE: Subcommand = Subcommand {
    flags: || {
        let about = "Show what hurts the database behind a node or cluster, and rules that would help";
        connect_flags::add(subcommand::command("advise", about), "A node, or any node of a cluster")
            .arg(subcommand::json())
    },
    settings: SettingsUse::Read,
    run: |matches, config| Ok(run(&ConnectOptions::of(matches), config, matches.get_flag("json"))?),
};

/// How long to wait for a node. Its first survey may take a while.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Longer prefixes do not move the other columns.
const PREFIX_WIDTH_MAX: usize = 28;

fn run(options: &ConnectOptions, config: &Config, is_json: bool) -> Result<(), NodeError> {
    let endpoint = Endpoint::of_flags(options, config)?;
    let read = |address: &str| -> Result<Evidence, NodeError> {
        let mut node = endpoint.connect_to(address)?;
        node.set_timeout(TIMEOUT)?;
        let reply = node.call(&["CACHE.ADVISE", "COUNTS"])?;
        Ok(read_evidence(&reply).ok_or_else(|| node.unexpected("CACHE.ADVISE"))?.0)
    };
    let mut first = endpoint.connect()?;
    let primaries = first.primary_addresses()?;
    let nodes = if primaries.is_empty() { Vec::new() } else { first.cluster_nodes()? };
    let mut evidence = Evidence::default();
    for address in if primaries.is_empty() { vec![endpoint.address.clone()] } else { primaries } {
        evidence.add(read(&address)?);
    }
    // Replicas count cross-slot commands too. The findings about keys do not depend on reaching them.
    for node in nodes.iter().filter(|node| node.slots.is_empty() && node.is_up) {
        if let Ok(other) = read(&node.address) {
            evidence.cross_slot_commands += other.cross_slot_commands;
        }
    }
    let Advice { findings, notes } = advice::of(&evidence);
    print(&if is_json {
        let report = json!({
            "nodes": evidence.nodes.len(),
            "misses": misses_json(&evidence),
            "findings": findings.iter().map(finding_json).collect::<Vec<_>>(),
            "notes": notes_json(&notes),
        });
        format!("{report}\n")
    } else {
        findings_text(&findings, &notes) + &notes_text(&notes) + &misses_text(&evidence)
    });
    Ok(())
}

/// The findings as in `--json`, from one node's reply to `CACHE.ADVISE COUNTS`.
pub fn findings_json(reply: &Reply) -> Option<Value> {
    Some(advice::of(&read_evidence(reply)?.0).findings.iter().map(finding_json).collect())
}

fn findings_text(findings: &[Finding], notes: &[Note]) -> String {
    let prefixes = findings.iter().map(|finding| quoted(&finding.prefix).len());
    let Some(width) = prefixes.max().map(|width| width.min(PREFIX_WIDTH_MAX)) else {
        let text = if notes.is_empty() { "Nothing was found that hurts the database." } else { "No rule is proposed." };
        return format!("{text}\n\n");
    };
    let text = |Finding { kind, prefix, text, proposal, .. }: &Finding| {
        let command =
            proposal.as_ref().map_or(String::new(), |proposal| format!("{:width$}  {}\n", "", proposal.text()));
        format!("{:width$}  {kind}: {text}\n{command}\n", quoted(prefix))
    };
    findings.iter().map(text).collect()
}

fn notes_text(notes: &[Note]) -> String {
    let mut text = String::new();
    for note in notes {
        let prefix = if note.prefix.is_empty() { String::new() } else { format!("{}  ", quoted(&note.prefix)) };
        text += &format!("{prefix}{}: {}\n", note.kind, note.text);
    }
    text + "Loads that follow no miss of this cache are invisible here, and so is the cost of a query.\n\n"
}

fn misses_text(evidence: &Evidence) -> String {
    let all = evidence.misses.iter().fold(0, |sum: u64, count| sum.saturating_add(*count));
    if all == 0 {
        return "No read has missed yet.\n".to_owned();
    }
    let percent = |cause: MissCause| (100.0 * evidence.misses[cause as usize] as f64 / all as f64).round();
    let shares = MissCause::ALL.map(|cause| format!("{} % {}", percent(cause), cause.name()));
    let memory = match percent(MissCause::Evicted) {
        0.0 => "More memory would not avoid them.".to_owned(),
        evicted => format!("More memory would avoid up to {evicted} %."),
    };
    format!("{all} misses: {}. {memory}\n", shares.join(", "))
}
