//! What has happened to the data of a side, judged by successive replies to `INFO`.
//!
//! A slot is *rewound* if its owner may lack writes that the importer has seen. That is so after a restart or a failover,
//! unless the new process continues the replication stream of the old one from at least the offset that was last seen.

use crate::side::{Slots, slots_of};
use larder_base::info::Info;
use larder_remote::SlotOwners;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct History {
    /// The state of each primary at the last update.
    nodes: BTreeMap<String, Info>,
    /// The slots that have moved since then, with their owners then.
    moved: BTreeMap<u16, String>,
    /// The rewound slots, until the importer takes them.
    pub rewound: Slots,
    /// The slots of the nodes that have restarted or reset their counters, until the importer takes them.
    pub uncounted: Slots,
    /// All evicted keys.
    pub evicted: u64,
    /// By how many keys the side has shrunk since it last began to evict. A full cache that replaces keys does not shrink.
    pub eviction_loss: u64,
    /// The calls of `FLUSHDB` and `FLUSHALL`.
    pub flushes: u64,
}

impl History {
    /// Notes that a slot has left its owner.
    pub fn note_move(&mut self, slot: u16, owner: &str) {
        self.moved.entry(slot).or_insert_with(|| owner.to_owned());
    }

    pub fn has_lost_data(&self) -> bool {
        self.flushes > 0 || !self.rewound.is_empty()
    }

    /// Takes the state of all primaries of a map.
    pub fn update(&mut self, primaries: &BTreeMap<String, Info>, map: &SlotOwners) {
        let mut evicted = 0;
        for (address, info) in primaries {
            let Some(before) = self.nodes.get(address) else { continue };
            if before.get("run_id") == info.get("run_id") {
                evicted += info.number("evicted_keys").saturating_sub(before.number("evicted_keys"));
                self.flushes += flush_calls(info).saturating_sub(flush_calls(before));
            }
            if has_new_counters(before, info) {
                self.uncounted.append(&mut slots_of(map, address));
            }
            if !continues(before, info) {
                self.rewound.append(&mut slots_of(map, address));
            }
        }
        self.evicted += evicted;
        let loss = (self.eviction_loss + key_count(&self.nodes)).saturating_sub(key_count(primaries));
        self.eviction_loss = if evicted == 0 { 0 } else { loss.min(self.eviction_loss + evicted) };
        let mut verdicts = BTreeMap::new();
        for (slot, old) in std::mem::take(&mut self.moved) {
            let Ok(new) = map.owner(slot.into()) else { continue };
            let is_intact = verdicts.entry((old, new)).or_insert_with_key(|(old, new)| {
                let is_migration = self.nodes.contains_key(*new) && map.nodes().any(|address| address == old);
                let states = self.nodes.get(old).zip(primaries.get(*new));
                is_migration || states.is_none_or(|(before, after)| continues(before, after))
            });
            if !*is_intact {
                self.rewound.insert(slot);
            }
        }
        self.nodes.clone_from(primaries);
    }
}

pub fn key_count(primaries: &BTreeMap<String, Info>) -> u64 {
    primaries.values().flat_map(Info::databases).map(|(_, keys)| keys).sum()
}

/// Whether a node has restarted or run `CONFIG RESETSTAT`. Its last commands before that are counted nowhere.
pub fn has_new_counters(before: &Info, now: &Info) -> bool {
    let calls: BTreeMap<&str, u64> = now.calls().collect();
    // On a busy node, the total soon passes its old value.
    before.get("run_id") != now.get("run_id")
        || before.calls().any(|(name, count)| calls.get(name).copied().unwrap_or(0) < count)
        || now.number("total_commands_processed") < before.number("total_commands_processed")
}

fn flush_calls(info: &Info) -> u64 {
    info.calls().filter(|(name, _)| ["flushdb", "flushall"].contains(name)).map(|(_, calls)| calls).sum()
}

/// Whether a server has all writes that it, or its predecessor, had `before`.
fn continues(before: &Info, now: &Info) -> bool {
    let is_same_process = before.get("run_id") == now.get("run_id");
    // A primary changes its replication ID when it gets a first replica, or frees its backlog.
    if is_same_process && !before.is("role", "slave") && !now.is("role", "slave") {
        return true;
    }
    let id = before.get("master_replid");
    let seen = before.number("master_repl_offset");
    let reached = if now.get("master_replid") == id {
        now.number("master_repl_offset")
    } else if now.get("master_replid2") == id {
        now.number("second_repl_offset").saturating_sub(1)
    } else {
        return false;
    };
    // A server without replicas records no stream, and stays at 0.
    reached >= seen && (seen > 0 || is_same_process)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(fields: &str) -> Info {
        Info::new(fields.replace(' ', "\n"))
    }

    #[test]
    fn a_successor_needs_the_stream_up_to_the_offset_that_was_seen() {
        let before = info("run_id:a role:master master_replid:x master_repl_offset:50");
        for (now, expected) in [
            ("run_id:a role:master master_replid:y master_repl_offset:0", true),
            ("run_id:b role:master master_replid:y master_replid2:x second_repl_offset:51", true),
            ("run_id:b role:master master_replid:y master_replid2:x second_repl_offset:50", false),
            ("run_id:b role:master master_replid:y master_replid2:0 master_repl_offset:90", false),
            ("run_id:a role:slave master_replid:y master_replid2:0 master_repl_offset:90", false),
        ] {
            assert_eq!(continues(&before, &info(now)), expected, "{now}");
        }
        assert!(!continues(&info("run_id:a master_replid:x"), &info("run_id:b master_replid:x")));
    }

    #[test]
    fn only_evictions_that_shrink_the_side_are_a_loss() {
        let mut history = History::default();
        for (keys, evicted, loss) in [(900, 0, 0), (900, 500, 0), (800, 600, 100), (300, 650, 150), (200, 650, 0)] {
            let node = info(&format!("run_id:a evicted_keys:{evicted} db0:keys={keys}"));
            history.update(&[("node".to_owned(), node)].into(), &SlotOwners::single("node"));
            assert_eq!((history.eviction_loss, history.evicted), (loss, evicted));
        }
    }
}
