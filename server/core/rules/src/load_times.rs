//! How long the last loads of recently loaded keys took. Such a key probably exists, so its next load is worth a longer wait.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

const SLOTS: usize = 1 << 16;

/// Each slot has 16 bits of a key's hash, and its time in milliseconds. A key replaces any other in its slot.
#[derive(Debug, Default)]
pub struct LoadTimes(OnceLock<Box<[AtomicU32]>>);

/// The part of a key that its earlier versions had too, if it ends with a timestamp. WordPress and Rails make new keys after each edit.
pub fn unversioned(key: &[u8]) -> Option<&[u8]> {
    const DIGITS_MIN: usize = 16;
    let version = key.iter().rev().take_while(|byte| byte.is_ascii_digit() || b". ".contains(byte));
    let (name, version) = key.split_at(key.len() - version.count());
    // An id can be as long, but follows a short name.
    (version.len() >= DIGITS_MIN && name.len() >= 2 * DIGITS_MIN).then_some(name)
}

impl LoadTimes {
    pub fn record(&self, hash: u64, took_ms: u64) {
        let slots = self.0.get_or_init(|| (0..SLOTS).map(|_| AtomicU32::new(0)).collect());
        slots[hash as usize % SLOTS].store(hash as u32 & !0xffff | took_ms.clamp(1, 0xffff) as u32, Relaxed);
    }

    /// Removes the time of a key whose next load begins. If that one sets nothing, the key is forgotten.
    pub fn take(&self, hash: u64) -> Option<u64> {
        let clear = |slot: u32| (slot != 0 && slot >> 16 == hash as u32 >> 16).then_some(0);
        let slot = self.0.get()?[hash as usize % SLOTS].try_update(Relaxed, Relaxed, clear).ok()?;
        Some(u64::from(slot & 0xffff))
    }
}
