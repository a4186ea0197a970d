//! Carries what a site knows beyond its keys to replicas, files and the targets of slot moves.
//!
//! A snapshot has first what must not be newer than its keys, and the rest last. Applying a record twice is harmless.

use larder_engine::Engine;
use larder_engine::feature::RecordPlace;
use larder_sites::{Metadata, Site, Wire};
use larder_wire::slot::SLOTS;

/// A **record** has a prefix, and then any number of [`Metadata`] items. Earlier versions pass over the prefixes of later formats.
const PREFIXES: [&[u8]; 3] = [b"larder-site:", b"larder-site-2:", b"larder-site-3:"];

fn prefix_of(metadata: &Metadata<'_>) -> &'static [u8] {
    PREFIXES[metadata.format()]
}

/// A record is closed once it has this many bytes.
const RECORD_BYTES: usize = 32 << 10;

fn encode(metadata: &Metadata<'_>) -> Vec<u8> {
    let mut record = prefix_of(metadata).to_vec();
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
    let Some(mut rest) = PREFIXES.iter().find_map(|prefix| record.strip_prefix(*prefix)) else { return false };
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
    // Records are emitted only while the site holds no lock, since `emit` may wait.
    let mut records: Vec<Vec<u8>> = Vec::new();
    let mut add = |metadata: Option<Metadata<'_>>| match (metadata, records.last_mut()) {
        (Some(metadata), Some(last)) if last.len() < RECORD_BYTES && last.starts_with(prefix_of(&metadata)) => {
            metadata.put(last)
        }
        (Some(metadata), _) => records.push(encode(&metadata)),
        (None, _) => records.drain(..).for_each(|record| emit(&record)),
    };
    let mut slots = if let RecordPlace::CopiedSlots(slots) = place { slots.to_vec() } else { Vec::from_iter(0..SLOTS) };
    slots.sort_unstable();
    if matches!(place, RecordPlace::SnapshotStart | RecordPlace::CopiedSlots(_)) {
        site.each_before_keys(&slots, |metadata| add(Some(metadata)));
    }
    // Without its tombstones in the empty snapshot, a flush that has not crossed would be undone after a crash.
    if matches!(place, RecordPlace::SnapshotEnd | RecordPlace::EmptySnapshot | RecordPlace::CopiedSlots(_)) {
        site.each_after_keys(&slots, &mut add);
    }
    add(None);
}
