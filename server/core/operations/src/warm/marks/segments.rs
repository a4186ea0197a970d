//! Finds the shared memory in which a killed node has left its marks, and frees that of nodes which do not return.

use larder_base::{digest, files};
use larder_store::change_marks::{FoundSegment, MarksMemory};
use std::cmp::Reverse;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

const FORMAT: u64 = u64::from_le_bytes(*b"LRDSHM01");

/// How many segments of killed nodes one user keeps, at 4 MiB each.
const ORPHANS_MAX: usize = 64;

/// Returns the segments of a folder. Removes those of other folders that are gone, and the oldest if too many are unused.
pub fn claim(folder: &Path) -> Vec<MarksMemory> {
    let own_id = folder_id(folder).ok();
    let mut own = Vec::new();
    let mut orphans = Vec::new();
    for FoundSegment { memory, is_in_use } in MarksMemory::find_segments() {
        let owner = memory.owner();
        if owner.format.load(Relaxed) != FORMAT {
            continue;
        }
        if Some(owner.folder_id.load(Relaxed)) == own_id {
            own.push(memory);
        } else if !is_in_use && is_folder_gone(&memory) {
            memory.remove();
        } else if !is_in_use {
            orphans.push((owner.idle_starts.fetch_add(1, Relaxed), memory));
        }
    }
    orphans.sort_by_key(|(idle_starts, _)| Reverse(*idle_starts));
    for (_, memory) in &orphans[..orphans.len().saturating_sub(ORPHANS_MAX)] {
        memory.remove();
    }
    own
}

/// Makes memory that of a folder, whose path may have changed.
pub fn set_owner(memory: &MarksMemory, folder: &Path) {
    let owner = memory.owner();
    let path = fs::canonicalize(folder).unwrap_or_default();
    let bytes = path.to_str().unwrap_or_default().bytes().chain(std::iter::repeat(0));
    for (saved, byte) in owner.folder.iter().zip(bytes) {
        saved.store(byte, Relaxed);
    }
    owner.folder_id.store(folder_id(folder).unwrap_or(0), Relaxed);
    owner.mounts_id.store(mounts_id(), Relaxed);
    owner.idle_starts.store(0, Relaxed);
    owner.format.store(FORMAT, Relaxed);
}

fn is_folder_gone(memory: &MarksMemory) -> bool {
    let owner = memory.owner();
    // In another container the path means something else.
    if owner.mounts_id.load(Relaxed) != mounts_id() {
        return false;
    }
    let bytes = owner.folder.iter().map(|byte| byte.load(Relaxed)).take_while(|byte| *byte != 0);
    let path = String::from_utf8(bytes.collect()).unwrap_or_default();
    match folder_id(Path::new(&path)) {
        Ok(id) => id != owner.folder_id.load(Relaxed),
        Err(error) => error.kind() == ErrorKind::NotFound && !path.is_empty(),
    }
}

fn mounts_id() -> u64 {
    let namespace = fs::metadata("/proc/thread-self/ns/mnt").ok();
    namespace.as_ref().and_then(files::identity).map_or(0, |(_, inode)| inode)
}

/// Tells a folder from all others. The clone of a volume differs only in its device.
fn folder_id(folder: &Path) -> io::Result<u64> {
    let data = fs::metadata(folder)?;
    let device = files::identity(&data).map_or(0, |(device, _)| device);
    Ok(digest::of([device, files::instance_id(&data)].map(u64::to_ne_bytes).as_flattened()))
}
