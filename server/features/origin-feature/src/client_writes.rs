//! Lets capture cover the values that clients write under its rules.

use larder_engine::row::KeyOperation;
use larder_engine::session::WriteCause;
use larder_engine::write::{Commit, Write};
use larder_operations::recording::record_also_for_larder;
use larder_origin::{Origins, TAGS_MAX};

/// Gives a written value the tags of a loaded one whose read set is unknown.
pub fn add_tags(origins: &Origins, commit: &mut Commit<'_, '_>, write: &Write<'_>) {
    let key = write.key;
    let sets_value = !matches!(
        write.operation,
        KeyOperation::Delete | KeyOperation::Expiry | KeyOperation::FieldExpiry | KeyOperation::Bookkeeping
    );
    if !sets_value || !matches!(write.cause, WriteCause::Client | WriteCause::Site) {
        return;
    }
    let Some(tags) = origins.source_of(write.db, key.bytes).and_then(|it| it.tags_of_written(key.bytes)) else {
        return;
    };
    let existing = commit.keys.tags(key);
    let has = |tag: &String| existing.iter().any(|other| **other == *tag.as_bytes());
    // One more label leaves a loaded value as it is.
    if write.operation == KeyOperation::Fill && tags.last().is_some_and(has) {
        return;
    }
    let new: Vec<&[u8]> = tags.iter().filter(|tag| !has(tag)).map(String::as_bytes).collect();
    if existing.len() + new.len() > TAGS_MAX {
        // No replica or backup would take that many. The next read loads the value.
        commit.keys.remove(key);
        record_also_for_larder(commit.engine, key, &[b"DEL", key.bytes]);
    } else if !new.is_empty() && commit.keys.tag(key, new.iter().copied()).is_some() {
        record_also_for_larder(commit.engine, key, &[&[&b"CACHE.TAG"[..], key.bytes], &new[..]].concat());
    }
}
