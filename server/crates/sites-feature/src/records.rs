//! Carries what a site knows beyond its keys to replicas, files and the targets of slot moves.
//!
//! Watermarks must not be newer than their keys, so a snapshot has them first. Tombstones and groups come last. Metadata
//! only raises bounds, so applying a record twice is harmless.

use larder_engine::Engine;
use larder_engine::feature::RecordPlace;
use larder_sites::{Metadata, Site, Wire};
use larder_store::hash::SLOTS_PER_STRIPE;
use larder_wire::slot::SLOTS;

/// A **record** has this prefix, and then any number of [`Metadata`] items.
const PREFIX: &[u8] = b"larder-site:";

/// A record is closed once it has this many bytes.
const RECORD_BYTES: usize = 32 << 10;

fn encode(metadata: &Metadata<'_>) -> Vec<u8> {
    let mut record = PREFIX.to_vec();
    metadata.put(&mut record);
    record
}

/// Passes the command for metadata to `record`, if the node has a stream.
pub fn with_command(engine: &Engine, metadata: &Metadata<'_>, record: impl FnOnce(&[&[u8]])) {
    if engine.replication.records_writes() {
        record(&[b"REPLCONF", b"CAPA", &encode(metadata)]);
    }
}

/// Applies the metadata of a record. Returns `false` for the record of another feature.
pub fn import(site: &Site, record: &[u8]) -> bool {
    let Some(mut rest) = record.strip_prefix(PREFIX) else { return false };
    while !rest.is_empty() {
        match Metadata::take(&mut rest) {
            Ok(metadata) => _ = site.apply_metadata(&metadata),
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
        RecordPlace::SnapshotStart => emit_packed(emit, |add| site.each_watermark(&all, add)),
        RecordPlace::SnapshotEnd => {
            all.chunks(SLOTS_PER_STRIPE).for_each(|slots| emit_packed(emit, |add| site.each_tombstone(slots, add)));
            emit_packed(emit, |add| site.each_group(add));
        }
        // Otherwise, other sites that have not received the flush would send the keys again after a crash.
        RecordPlace::EmptySnapshot => emit_packed(emit, |add| site.each_group(add)),
        RecordPlace::CopiedSlots(slots) => emit_packed(emit, |add| {
            let mut slots = slots.to_vec();
            slots.sort_unstable();
            site.each_watermark(&slots, &mut *add);
            site.each_tombstone(&slots, &mut *add);
            site.each_group(add);
        }),
        RecordPlace::FrozenSlots => {}
    }
}

/// Packs metadata into records. They are emitted afterwards, since `collect` holds locks and `emit` may wait.
fn emit_packed(emit: &mut dyn FnMut(&[u8]), collect: impl FnOnce(&mut dyn FnMut(Metadata<'_>))) {
    let mut records: Vec<Vec<u8>> = Vec::new();
    collect(&mut |metadata| match records.last_mut().filter(|last| last.len() < RECORD_BYTES) {
        Some(last) => metadata.put(last),
        None => records.push(encode(&metadata)),
    });
    records.iter().for_each(|record| emit(record));
}
