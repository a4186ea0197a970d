//! Keeps the locks of different sites apart under `sites invalidate`.
//!
//! A key that `NX` has created without a miss may be a lock, and has a fragment's version. Another site spares it when that
//! creates the same key, renews it, or deletes it after comparing its owner. One server would have kept the key then, too.
//! A plain deletion removes it. Under `site-locks local`, it outlasts that as well.

use crate::keyspace::state_of;
use crate::local_writes::{STATED, StatedIntent, locks_of, set_version, string_digest};
use larder_base::digest;
use larder_base::stamp::Version;
use larder_commands::prelude::*;
use larder_engine::row::ArgType;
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

/// Whether a write that leaves a key missing frees a lock.
pub fn is_release(commit: &Commit<'_, '_>, write: &Write<'_>, before: KeyBefore) -> bool {
    let deletes_string = |command: &Command| {
        command.group == CommandGroup::String
            && command.args.first().is_some_and(|arg| matches!(arg.kind, ArgType::Key(KeyAccess::Delete)))
    };
    let has_condition =
        write.operation != KeyOperation::Delete && commit.command.is_some_and(|(_, command)| deletes_string(command));
    // The lock may have expired before.
    let Some((version, _)) = before.state else { return has_condition };
    version.is_local()
        || version.is_fragment() && (has_condition || LAST_READ.get() == Some(digest::of(write.key.bytes)))
}

/// Marks a key that `NX` has created, until its value changes. Returns whether the write takes, renews or frees a lock.
/// `is_change` says that the write is no fill.
pub fn follow(commit: &mut Commit<'_, '_>, write: &Write<'_>, before: KeyBefore, is_change: bool) -> bool {
    let Some(new) = commit.keys.entry(write.key).map(state_of) else { return is_release(commit, write, before) };
    let now_ms = commit.keys.context().now_ms;
    let plain = Version::provisional(now_ms);
    let is_creation = write.operation == KeyOperation::Lock || STATED.get() == Some(StatedIntent::Creation);
    let is_in_script = commit.command.is_some_and(|(session, _)| session.in_script());
    let keeps_value = || before.digest.is_some() && before.digest == string_digest(commit.keys, write.key);
    let version = match before.state {
        // Nothing is loaded between a read and a write of one script.
        None if !is_creation || !is_change && !is_in_script => plain,
        None if locks_of(commit.engine, write.key) == Some(SiteLocks::Local) => Version::local(now_ms),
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
