//! Keeps the locks of different sites apart under `sites invalidate`.
//!
//! A key that `NX` has created may be a lock or a value, and has a fragment's version. Another site spares it when that
//! creates the same key, renews it, or deletes it after comparing its owner. One server would have kept the key then, too.
//! A plain deletion removes it. Under `site-locks local`, a key that `NX` creates without a miss outlasts that as well.

use crate::keyspace::state_of;
use crate::local_writes::{STATED, StatedIntent, locks_of, set_version, string_digest};
use larder_base::digest;
use larder_base::stamp::Version;
use larder_commands::prelude::*;
use larder_engine::write::{Commit, KeyBefore, Write};
use larder_rules::SiteLocks;
use larder_store::Key;
use std::cell::Cell;

thread_local! {
    /// The digest of the name of the last string that this thread's script has read.
    static LAST_READ: Cell<Option<u64>> = const { Cell::new(None) };
}

pub fn note_script_read(key: Key<'_>) {
    LAST_READ.set(Some(digest::of(key.bytes)));
}

pub fn end_script() {
    LAST_READ.set(None);
}

/// Whether a write that has removed a key frees a lock.
pub fn is_release(write: &Write<'_>, before: KeyBefore) -> bool {
    let Some((version, _)) = before.state else { return false };
    let has_condition = matches!(write.operation, KeyOperation::Write | KeyOperation::Lock);
    version.is_local()
        || version.is_fragment() && (has_condition || LAST_READ.get() == Some(digest::of(write.key.bytes)))
}

/// Marks a key that `NX` has created, until its value changes. Returns whether the write takes, renews or frees a lock.
/// `is_change` says that the write is no fill.
pub fn follow(commit: &mut Commit<'_, '_>, write: &Write<'_>, before: KeyBefore, is_change: bool) -> bool {
    let Some(new) = commit.keys.entry(write.key).map(state_of) else { return is_release(write, before) };
    let now_ms = commit.keys.context().now_ms;
    let plain = Version::provisional(now_ms);
    let is_creation = write.operation == KeyOperation::Lock || STATED.get() == Some(StatedIntent::Creation);
    let keeps_value = || before.digest.is_some() && before.digest == string_digest(commit.keys, write.key);
    let version = match before.state {
        None if !is_creation => plain,
        None if is_change && locks_of(commit.engine, write.key) == Some(SiteLocks::Local) => Version::local(now_ms),
        None => Version::fragment(plain.stamp),
        Some((old, _)) if old.is_local() => old,
        Some((old, _)) if old.is_fragment() && (!is_change || keeps_value()) => Version::fragment(plain.stamp),
        Some(_) => plain,
    };
    if version.is_local() || version.is_fragment() != new.version.is_fragment() {
        set_version(commit, write, version);
    }
    version != plain
}
