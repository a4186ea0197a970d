//! Notices the writes of other clients, by the counters of `INFO commandstats`.
//!
//! Each call of a write command beyond those that the importer has sent is another client's. Unlike the messages of
//! tracking, the counters cover the time without a connection, and leave out expiry and eviction.

use larder_base::info::Info;
use larder_wire::resp::Reply;
use std::collections::BTreeMap;
use std::fmt;

/// Precedes each dry run of `RESTORE` and `UNLINK`, which changes nothing. Applications do not use this command. So an
/// import can tell the dry runs of a `--check` beside it from writes.
pub const DRY_RUN_MARK: [&[u8]; 2] = [b"OBJECT", b"REFCOUNT"];
const DRY_RUN_COUNTER: &str = "object|refcount";

/// Write commands that leave keys as they are: they move slots, or change Larder's guards.
const HARMLESS_WRITES: [&str; 4] = ["migrate", "restore-asking", "trimslots", "cache.guard"];

/// Write commands, with the number of their calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteCalls(BTreeMap<String, u64>);

impl WriteCalls {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for WriteCalls {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (name, calls)) in self.0.iter().enumerate() {
            let separator = if at == 0 { "" } else { ", " };
            write!(out, "{separator}{}: {calls}", name.to_uppercase().replace('|', " ").escape_default())?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    None,
    Write,
    /// Like `BRPOP`, which is also counted when it times out.
    BlockingWrite,
}

#[derive(Default)]
pub struct WriteAudit {
    /// The state of each primary at the last update.
    nodes: BTreeMap<String, Info>,
    effects: BTreeMap<String, Effect>,
    /// The importer's calls that no node has counted yet, by their names in capitals. Those of a lost connection may
    /// run at any later time, so none is forgotten.
    expected: BTreeMap<Vec<u8>, u64>,
    foreign: WriteCalls,
    /// Whether any key has changed. Until then, no blocking command has written.
    has_changes: bool,
}

impl WriteAudit {
    /// Starts with the calls that the primaries have counted so far.
    pub fn new(primaries: &BTreeMap<String, Info>) -> WriteAudit {
        WriteAudit { nodes: primaries.clone(), ..WriteAudit::default() }
    }

    /// Notes a command that the importer sends.
    pub fn expect(&mut self, name: &[u8]) {
        match self.expected.get_mut(name) {
            Some(calls) => *calls += 1,
            None => _ = self.expected.insert(name.to_vec(), 1),
        }
    }

    /// The commands that need [`WriteAudit::classify`] before the next update.
    pub fn unclassified(&self, primaries: &BTreeMap<String, Info>) -> Vec<String> {
        self.new_calls(primaries).into_keys().filter(|name| !self.effects.contains_key(name)).collect()
    }

    /// `flags` are those of `COMMAND INFO`. If the node no longer tells them, the command counts as a write.
    pub fn classify(&mut self, name: String, flags: Option<&[Reply]>) {
        let has = |flags: &[Reply], wanted: &[u8]| flags.iter().any(|flag| flag.as_bytes() == Some(wanted));
        let effect = match flags {
            _ if HARMLESS_WRITES.contains(&name.split('|').next().unwrap_or_default()) => Effect::None,
            Some(flags) if !has(flags, b"write") => Effect::None,
            Some(flags) if has(flags, b"blocking") => Effect::BlockingWrite,
            _ => Effect::Write,
        };
        self.effects.insert(name, effect);
    }

    /// Returns all writes of other clients so far.
    pub fn update(&mut self, primaries: &BTreeMap<String, Info>) -> WriteCalls {
        let new_calls = self.new_calls(primaries);
        let changes = |info: &Info| info.number("rdb_changes_since_last_save");
        for (address, info) in primaries {
            // A snapshot lowers the count to that of the changes since its start.
            let before = self.nodes.get(address).map_or(0, changes);
            self.has_changes |= changes(info) != before && changes(info) > 0;
        }
        self.nodes.clone_from(primaries);
        let dry_runs = new_calls.get(DRY_RUN_COUNTER).copied().unwrap_or(0);
        for name in ["RESTORE", "UNLINK"] {
            *self.expected.entry(name.into()).or_default() += dry_runs;
        }
        for (name, calls) in new_calls {
            if self.effects.get(&name).is_some_and(|effect| *effect != Effect::None) {
                let expected = self.expected.entry(name.to_uppercase().into_bytes()).or_default();
                if calls > *expected {
                    *self.foreign.0.entry(name).or_default() += calls - *expected;
                }
                *expected = expected.saturating_sub(calls);
            }
        }
        let mut foreign = self.foreign.clone();
        foreign.0.retain(|name, _| self.has_changes || self.effects.get(name) != Some(&Effect::BlockingWrite));
        foreign
    }

    /// The calls on all primaries since the last update.
    fn new_calls(&self, primaries: &BTreeMap<String, Info>) -> BTreeMap<String, u64> {
        let mut new_calls = BTreeMap::new();
        for (address, info) in primaries {
            let Some(before) = self.nodes.get(address).and_then(|before| baseline(before, info)) else { continue };
            for (name, calls) in info.calls() {
                // A lower count has been reset.
                let added = calls.checked_sub(before.get(name).copied().unwrap_or(0)).unwrap_or(calls);
                if added > 0 {
                    *new_calls.entry(name.to_owned()).or_default() += added;
                }
            }
        }
        new_calls
    }
}

/// The calls of a node that are not new. `None` if they cannot be told apart, since a node also counts the commands that
/// it replays from a primary or from its append-only file.
fn baseline<'a>(before: &'a Info, now: &Info) -> Option<BTreeMap<&'a str, u64>> {
    if before.is("role", "slave") || now.is("role", "slave") {
        return None;
    }
    if before.get("run_id") == now.get("run_id") {
        return Some(before.calls().collect());
    }
    let was_replica = now.number("second_repl_offset") > 0;
    (!was_replica && !now.is("aof_enabled", "1")).then(BTreeMap::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(fields: &str, calls: &[(&str, u64)]) -> BTreeMap<String, Info> {
        let mut text = fields.replace(' ', "\n");
        for (name, calls) in calls {
            text += &format!("\ncmdstat_{name}:calls={calls},usec=1");
        }
        [("node".to_owned(), Info::new(text))].into()
    }

    fn foreign(audit: &mut WriteAudit, primaries: &BTreeMap<String, Info>) -> String {
        for name in audit.unclassified(primaries) {
            let flag = if ["get", DRY_RUN_COUNTER].contains(&name.as_str()) { "readonly" } else { "write" };
            audit.classify(name, Some(&[Reply::Simple(flag.into())]));
        }
        audit.update(primaries).to_string()
    }

    #[test]
    fn only_writes_beyond_the_importers_own_are_foreign() {
        let mut audit = WriteAudit::new(&node("run_id:a", &[("set", 7)]));
        audit.expect(b"RESTORE");
        audit.expect(b"RESTORE");
        assert_eq!(foreign(&mut audit, &node("run_id:a", &[("set", 7), ("get", 9), ("restore", 1)])), "");
        assert_eq!(foreign(&mut audit, &node("run_id:a", &[("set", 7), ("restore", 2), ("migrate", 1)])), "");
        assert_eq!(foreign(&mut audit, &node("run_id:a", &[("set", 9), ("restore", 3)])), "RESTORE: 1, SET: 2");
    }

    #[test]
    fn dry_runs_are_no_writes() {
        let mut audit = WriteAudit::new(&node("run_id:a", &[]));
        assert_eq!(foreign(&mut audit, &node("run_id:a", &[(DRY_RUN_COUNTER, 1), ("restore", 1)])), "");
        assert_eq!(foreign(&mut audit, &node("run_id:a", &[(DRY_RUN_COUNTER, 1), ("restore", 1), ("unlink", 1)])), "");
    }

    #[test]
    fn resets_and_restarts_hide_no_write_and_replays_are_none() {
        for (fields, calls, expected) in [
            ("run_id:a", 2, "SET: 2"),
            ("run_id:b", 7, "SET: 7"),
            ("run_id:b aof_enabled:1", 9, ""),
            ("run_id:b second_repl_offset:50", 9, ""),
            ("run_id:a role:slave", 9, ""),
        ] {
            let mut audit = WriteAudit::new(&node("run_id:a", &[("set", 7)]));
            assert_eq!(foreign(&mut audit, &node(fields, &[("set", calls)])), expected, "{fields}");
        }
    }
}
