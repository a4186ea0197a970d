//! Changes of the cache rules: their effects on the store, the file that keeps them, and their way to other nodes.
//!
//! Rules decide which keys may be dropped, so they travel ahead of the keys: at the head of a snapshot, and as records in
//! the replication stream. A node makes those that it receives its own, and saves them. So at a start, the configuration and
//! the saved rules say everything, and the rules in the node's own snapshot or append-only file are only history.
//!
//! The nodes of a cluster receive none, since its log has the rules.

use larder_base::quote::{SplitArgs, push_quoted};
use larder_engine::Engine;
use larder_engine::cache::{RULES_FILE, RuleDelivery, RuleList};
use larder_engine::feature::NodeEvent;
use larder_persist::rdb::file_write::{self, AUX_RULE};
use larder_request::error_reply::ErrorReply;
use larder_rules::RulePolicy;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

/// The starts of the records in the stream. Pairs of quoted words follow: a prefix, and its fields or an empty word.
const RECORD_CHANGES: &[u8] = b"larder-rule-changes:";
const RECORD_ALL: &[u8] = b"larder-rules:";

/// The field of a snapshot that has all rules of its writer, with the id of the writer's folder.
const AUX_RULES_OF: &str = "larder-rules-of";

/// The field with the prefix of a configured rule that a command has deleted.
const AUX_DELETED_RULE: &str = "larder-deleted-rule";

/// Passes changed rules to the store, which counts and limits the memory of their keys.
pub fn apply(engine: &Engine) {
    let prefixes = engine.rules.update_tenants(&engine.store);
    engine.hot_reads.forget_all();
    engine.compression.request_rescan();
    engine.announce(NodeEvent::RulesChanged(&prefixes));
    if engine.rules.has_shared() && engine.settings.site().is_empty() {
        tracing::warn!(
            "a rule has the field `sites`, but its keys stay local: start this node with --site and --site-peer"
        );
    }
}

/// Changes one of the node's own rules for `CACHE.RULE`, keeps the change for the next start, and sends it to the replicas.
///
/// # Errors
///
/// Those of `change`, or why the result cannot be kept. The rule is unchanged then.
pub fn update(
    engine: &Engine,
    prefix: &[u8],
    change: impl FnOnce(Option<&RulePolicy>) -> Result<Option<RulePolicy>, ErrorReply>,
) -> Result<(), ErrorReply> {
    engine.rules.save_and_update(&engine.settings, prefix, change, |rules| publish_changes(engine, rules))?;
    apply(engine);
    Ok(())
}

fn publish_changes(engine: &Engine, rules: &RuleList) {
    engine.saves.has_new_records.store(true, Relaxed);
    engine.replication.append_capability(&record(RECORD_CHANGES, rules));
}

/// Sends all rules to the replicas. One that resumes its stream gets no snapshot, and either node may have restarted with
/// another configuration.
pub fn publish_all(engine: &Engine) {
    if !engine.cluster.is_on() {
        engine.rules.publish_all(|rules| engine.replication.append_capability(&record(RECORD_ALL, rules)));
    }
}

fn record(start: &[u8], rules: &RuleList) -> Vec<u8> {
    let mut record = start.to_vec();
    for (prefix, policy) in rules {
        let fields = policy.as_ref().map(RulePolicy::line).unwrap_or_default();
        for word in [&prefix[..], fields.as_bytes()] {
            push_quoted(&mut record, word);
            record.push(b' ');
        }
    }
    record
}

/// Takes a record of the primary's stream, if it is about rules.
pub fn follow_record(engine: &Engine, record: &[u8]) {
    let (delivery, text) = match (record.strip_prefix(RECORD_CHANGES), record.strip_prefix(RECORD_ALL)) {
        (Some(text), _) => (RuleDelivery::Changes, text),
        (None, Some(text)) => (RuleDelivery::All, text),
        (None, None) => return,
    };
    if engine.replication.is_replaying() {
        return;
    }
    let mut words = SplitArgs::new();
    if words.split(text).is_err() {
        return tracing::warn!("the primary has sent rules that cannot be read");
    }
    let words: Vec<&[u8]> = words.iter().collect();
    let mut rules = RuleList::new();
    for &[prefix, fields] in words.as_chunks::<2>().0 {
        add_rule(&mut rules, prefix, fields);
    }
    receive(engine, rules, delivery);
}

/// Adds a rule of another node to a list. Without fields, it is a deletion.
fn add_rule(rules: &mut RuleList, prefix: &[u8], fields: &[u8]) {
    let fields = String::from_utf8_lossy(fields);
    let policy = if fields.is_empty() { Ok(None) } else { RulePolicy::parse(fields.split(' ')).map(Some) };
    match policy {
        Ok(policy) => {
            rules.insert(prefix.into(), policy);
        }
        Err(error) => {
            tracing::warn!("the rule for '{}' came with the keys, and is ignored: {error}", prefix.escape_ascii())
        }
    }
}

fn receive(engine: &Engine, rules: RuleList, delivery: RuleDelivery) {
    if !engine.cluster.is_on()
        && engine.rules.receive(&engine.settings, rules, delivery, |rules| publish_changes(engine, rules))
    {
        apply(engine);
    }
}

/// Appends the rules to the head of a snapshot. Only other metadata fields may precede them.
pub(crate) fn push_to_snapshot(engine: &Engine, out: &mut Vec<u8>) {
    file_write::push_aux(out, AUX_RULES_OF, engine.rules.folder_id().unwrap_or_default());
    for (prefix, policy) in engine.rules.list() {
        match policy {
            Some(policy) => {
                let fields = policy.line();
                file_write::push_rule(out, std::iter::once(&prefix[..]).chain(fields.split(' ').map(str::as_bytes)));
            }
            None => file_write::push_aux(out, AUX_DELETED_RULE, &prefix[..]),
        }
    }
}

/// Collects the rules at the head of a snapshot. By default, they are not used.
#[derive(Default)]
pub(crate) struct SnapshotRules {
    /// `None` once they are applied.
    delivery: Option<RuleDelivery>,
    /// The id of the writer's folder. Backups have none, and nor have the files of other servers.
    writer: Option<String>,
    rules: RuleList,
}

impl SnapshotRules {
    /// For the snapshot of a full resync.
    pub(crate) fn of_primary() -> SnapshotRules {
        SnapshotRules { delivery: Some(RuleDelivery::All), ..SnapshotRules::default() }
    }

    /// For a snapshot on the disk.
    pub(crate) fn of_file() -> SnapshotRules {
        SnapshotRules { delivery: Some(RuleDelivery::Missing), ..SnapshotRules::default() }
    }

    /// Takes a metadata field, if it is about rules.
    pub(crate) fn note(&mut self, name: &[u8], value: &[u8]) {
        if name == AUX_RULES_OF.as_bytes() {
            self.writer = Some(String::from_utf8_lossy(value).into_owned());
        } else if name == AUX_DELETED_RULE.as_bytes() {
            self.rules.insert(value.into(), None);
        } else if name == AUX_RULE.as_bytes()
            && let Some((prefix, fields)) = file_write::rule_words(value).split_first()
        {
            add_rule(&mut self.rules, prefix, &fields.join(&b' '));
        }
    }

    /// Puts the rules in force, before the first key is loaded. Later calls do nothing.
    pub(crate) fn apply(&mut self, engine: &Engine) {
        let Some(delivery) = self.delivery.take() else { return };
        let is_wanted = if delivery == RuleDelivery::All {
            // A primary that knows no rules, such as Redis, leaves the node its own.
            self.writer.is_some()
        } else {
            // A node without an id cannot tell whether the snapshot is its own.
            let own = engine.rules.folder_id();
            own.is_some() && own != self.writer
        };
        if is_wanted {
            receive(engine, std::mem::take(&mut self.rules), delivery);
        }
    }
}

/// Restores the changes of rules that an earlier run has saved. Called before any client connects.
pub fn restore(engine: &Engine, path: &Path) {
    match engine.rules.keep_in(path) {
        Ok(false) => {}
        Ok(true) => {
            apply(engine);
            engine.settings.record_rules(engine.rules.lines());
        }
        Err(error) => tracing::warn!(
            %error, "{} cannot be read: its rules are not in force, and CACHE.RULE can change none", path.display()
        ),
    }
}

/// Notes that the configuration file contains the present rules.
pub fn note_config_written(engine: &Engine) {
    if let Err(error) = engine.rules.configuration_written(engine.settings.rules_after_rewrite()) {
        tracing::warn!(%error, "{RULES_FILE} cannot be updated");
    }
}
