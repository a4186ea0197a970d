//! `larder advise`: the findings for a node, or for all shards of its cluster.

use crate::command::read_evidence;
use crate::evidence::Evidence;
use crate::feature::{finding_json, misses_json};
use crate::findings::{self, Finding};
use crate::proposal::quoted;
use larder_cli::cluster::{AdminConnection, AdminError, print};
use larder_cli::connect;
use larder_config::{Config, TopCommand};
use larder_store::MissCause;
use larder_wire::resp::Reply;
use serde_json::{Value, json};
use std::time::Duration;

/// How long to wait for a node. Its first survey may take a while.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Longer prefixes do not move the other columns.
const PREFIX_WIDTH_MAX: usize = 24;

/// Runs `larder advise`.
///
/// # Errors
///
/// [`AdminError`], which says what to do.
pub fn run(job: &TopCommand, config: &Config) -> Result<(), AdminError> {
    let at = connect::address(job.at.as_deref(), &job.connect, config);
    let primaries = AdminConnection::open(&at, &job.connect, config)?.primary_addresses()?;
    let mut evidence = Evidence::default();
    for address in if primaries.is_empty() { vec![at] } else { primaries } {
        let mut node = AdminConnection::open(&address, &job.connect, config)?;
        node.set_timeout(TIMEOUT)?;
        evidence.add(read_evidence(&node.reply(&["CACHE.ADVISE", "COUNTS"])?).ok_or(AdminError::UnexpectedReply)?.0);
    }
    let findings = findings::find(&evidence);
    print(&if job.json {
        let findings: Vec<Value> = findings.iter().map(finding_json).collect();
        format!("{}\n", json!({"nodes": evidence.nodes.len(), "misses": misses_json(&evidence), "findings": findings}))
    } else {
        findings_text(&findings) + &misses_text(&evidence)
    });
    Ok(())
}

/// The findings as in `--json`, from one node's reply to `CACHE.ADVISE COUNTS`.
pub fn findings_json(reply: &Reply) -> Option<Value> {
    Some(findings::find(&read_evidence(reply)?.0).iter().map(finding_json).collect())
}

fn findings_text(findings: &[Finding]) -> String {
    let prefixes = findings.iter().map(|finding| quoted(&finding.prefix).len());
    let Some(width) = prefixes.max().map(|width| width.min(PREFIX_WIDTH_MAX)) else {
        return "Nothing was found that hurts the database.\n\n".to_owned();
    };
    let text = |Finding { kind, prefix, text, proposal, .. }: &Finding| {
        let command =
            proposal.as_ref().map_or(String::new(), |proposal| format!("{:width$}  {}\n", "", proposal.text()));
        format!("{:width$}  {kind}: {text}\n{command}\n", quoted(prefix))
    };
    findings.iter().map(text).collect()
}

fn misses_text(evidence: &Evidence) -> String {
    let all = evidence.misses.iter().fold(0, |sum: u64, count| sum.saturating_add(*count));
    if all == 0 {
        return "No read has missed yet.\n".to_owned();
    }
    let percent = |cause: MissCause| (100.0 * evidence.misses[cause as usize] as f64 / all as f64).round();
    let shares = MissCause::ALL.map(|cause| format!("{} % {}", percent(cause), cause.name()));
    let memory = match percent(MissCause::Evicted) {
        0.0 => "More memory would not help.".to_owned(),
        evicted => format!("More memory would avoid up to {evicted} %."),
    };
    format!("{all} misses: {}. {memory}\n", shares.join(", "))
}
