//! Carries what a site knows beyond its keys to replicas, files and the targets of slot moves.

use larder_engine::Engine;
use larder_engine::feature::RecordPlace;
use larder_sites::{Fact, Site, Wire};
use larder_store::hash::SLOTS_PER_STRIPE;
use larder_wire::slot::SLOTS;

/// A **record** has this prefix, and then any number of facts.
const PREFIX: &[u8] = b"larder-site:";

/// A record is closed once it has this many bytes.
const RECORD_BYTES: usize = 32 << 10;

fn encode(fact: &Fact<'_>) -> Vec<u8> {
    let mut record = PREFIX.to_vec();
    fact.put(&mut record);
    record
}

/// Passes the command for a fact to `record`, if the node has a stream.
pub fn with_command(engine: &Engine, fact: &Fact<'_>, record: impl FnOnce(&[&[u8]])) {
    if engine.replication.records_writes() {
        record(&[b"REPLCONF", b"CAPA", &encode(fact)]);
    }
}

/// Applies the facts of a record. Returns whether it is one.
pub fn import(site: &Site, record: &[u8]) -> bool {
    let Some(mut rest) = record.strip_prefix(PREFIX) else { return false };
    while !rest.is_empty() {
        match Fact::take(&mut rest) {
            Ok(fact) => _ = site.learn(&fact),
            Err(error) => {
                tracing::warn!("some tombstones for other sites cannot be read: {error}");
                break;
            }
        }
    }
    true
}

pub fn export(site: &Site, place: RecordPlace<'_>, emit: &mut dyn FnMut(&[u8])) {
    let all = Vec::from_iter(0..SLOTS);
    match place {
        RecordPlace::SnapshotStart => emit_packed(emit, |add| site.each_mark(&all, add)),
        RecordPlace::SnapshotEnd => {
            all.chunks(SLOTS_PER_STRIPE).for_each(|slots| emit_packed(emit, |add| site.each_tombstone(slots, add)));
            emit_packed(emit, |add| site.each_group(add));
        }
        // Otherwise, other sites that have not received the flush would send the keys again after a crash.
        RecordPlace::EmptySnapshot => emit_packed(emit, |add| site.each_group(add)),
        RecordPlace::CopiedSlots(slots) => emit_packed(emit, |add| {
            let mut slots = slots.to_vec();
            slots.sort_unstable();
            site.each_mark(&slots, &mut *add);
            site.each_tombstone(&slots, &mut *add);
            site.each_group(add);
        }),
        RecordPlace::FrozenSlots => {}
    }
}

/// Packs facts into records. They are emitted afterwards, since `collect` holds locks and `emit` may wait.
fn emit_packed(emit: &mut dyn FnMut(&[u8]), collect: impl FnOnce(&mut dyn FnMut(Fact<'_>))) {
    let mut records: Vec<Vec<u8>> = Vec::new();
    collect(&mut |fact| match records.last_mut().filter(|last| last.len() < RECORD_BYTES) {
        Some(last) => fact.put(last),
        None => records.push(encode(&fact)),
    });
    records.iter().for_each(|record| emit(record));
}
