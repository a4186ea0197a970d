//! JSON Merge Patch (RFC 7386), as JSON.MERGE applies it to the matches of a path.

use crate::budget::{COMPARISON, Meter, VISIT};
use crate::builder::Builder;
use crate::document::{Document, STORED_BYTES_MAX};
use crate::encoding::{self, OBJECT};
use crate::error::Error;
use crate::node::Node;
use crate::path::Path;
use crate::splice::{Target, Targets};
use crate::value::{Value, View};
use larder_base::hash::ProcessHasher;
use std::collections::HashMap;

/// For a patch with more members than this, the keys of the object are indexed.
const SCANNED_MEMBERS_MAX: usize = 8;

/// The work to apply a small patch, which is free for each match.
const SMALL_PATCH_WORK: usize = 64 * VISIT;

/// A patch with up to this many values is applied member by member, to objects of at least that many bytes. Others are
/// written again.
const IN_PLACE_VALUES_MAX: usize = 64;
const IN_PLACE_BYTES_MIN: usize = 1024;

impl Document {
    /// JSON.MERGE. Without a match, it adds the patch as a new member, like [`Document::set`]. Returns whether it did
    /// either.
    pub fn merge(&mut self, path: &Path<'_>, patch: &Document) -> Result<bool, Error> {
        let mut targets = Targets::find(self.root(), path, |_| true)?;
        if targets.list.is_empty() {
            return self.add_member(path, patch);
        }
        let mut builder = Builder::with_table(encoding::table(&self.bytes), STORED_BYTES_MAX);
        builder.copy(patch.root())?;
        let patch_bytes = builder.bytes().len();
        let patch_levels = builder.deepest();
        let patch_values = patch.root().value_count();
        let patch_work = 2 * VISIT * patch_values + patch_bytes / 4;
        let meter = path.meter(self.root());
        meter.spend((targets.list.len() - 1).saturating_mul(patch_work.saturating_sub(SMALL_PATCH_WORK)))?;
        let mut growth = targets.times(patch_bytes);
        let nested = targets.remove_nested(self);
        if growth > self.bytes.len().max(patch_bytes) || meter.budget.check_growth(self.bytes.len(), growth).is_err() {
            // The patch may replace as much as it adds, which only a trial shows.
            growth = nested.len().saturating_mul(patch_bytes);
            for repeated in targets.list.chunk_by(|left, right| left.at == right.at) {
                let old = self.value_of(&repeated[0]);
                builder.clear();
                write_merged(&mut builder, Some(old), patch.root())?;
                growth += builder.bytes().len().saturating_sub(old.encoded_bytes());
                meter.budget.poll(patch_work)?;
                meter.budget.check_size(self.bytes.len(), growth)?;
            }
        }
        let mut edit = |node: &mut Node<'_>, _: &Target| {
            node.check_depth(patch_levels)?;
            if patch_values > IN_PLACE_VALUES_MAX {
                return replace_merged(&mut builder, node, patch.root());
            }
            merge_members(&mut builder, node, patch.root(), patch_bytes)
        };
        if nested.is_empty() {
            self.edit(&targets, growth, edit)?;
            return Ok(true);
        }
        // Outer matches come first, and an inner one is merged if its place still exists.
        meter.budget.check_growth(self.bytes.len(), growth)?;
        let mut merged = self.clone();
        for target in targets.list.iter().chain(&nested) {
            if let Some((at, mut ancestors)) = same_place(self.root(), target.at, merged.root(), &meter)? {
                let old_bytes = merged.root().value_at(at).encoded_bytes();
                meter.spend(patch_work + old_bytes.saturating_mul(COMPARISON) + merged.bytes.len() / 16)?;
                merged.edit_in_place(&Target { at, ..*target }, &mut ancestors, &mut edit)?;
            }
        }
        merged.tidy();
        *self = merged;
        Ok(true)
    }
}

/// Follows the keys and indexes that lead from `old` to its value at `at`, in `new`. Returns where they end, and the
/// containers around that place from the inside out.
fn same_place(
    mut old: Value<'_>,
    at: usize,
    mut new: Value<'_>,
    meter: &Meter<'_>,
) -> Result<Option<(usize, Vec<usize>)>, Error> {
    let mut ancestors = Vec::new();
    while old.at != at {
        meter.spend(VISIT + (old.children().count + new.children().count) * COMPARISON / 2)?;
        let around = old.children().iter().enumerate().find(|(_, (_, child))| at < child.end());
        let Some((index, (key, child))) = around else { return Ok(None) };
        ancestors.push(new.at);
        let same = match (old.view(), new.view()) {
            (View::Object(_), View::Object(object)) => object.get(key),
            (View::Array(_), View::Array(array)) => array.iter().nth(index),
            _ => None,
        };
        let Some(same) = same else { return Ok(None) };
        new = same;
        old = child;
    }
    ancestors.reverse();
    Ok(Some((new.at, ancestors)))
}

/// Applies a patch without reading the members of large objects that it does not name. It adds about `growth` bytes at most.
fn merge_members(builder: &mut Builder, node: &mut Node<'_>, patch: Value<'_>, growth: usize) -> Result<(), Error> {
    let is_large_object = node.value().kind() == OBJECT && node.value().encoded_bytes() >= IN_PLACE_BYTES_MIN;
    if !is_large_object || patch.kind() != OBJECT {
        return replace_merged(builder, node, patch);
    }
    node.reserve(growth)?;
    for (key, value) in patch.children().iter() {
        let View::Object(object) = node.value().view() else { unreachable!("only its members change") };
        match (object.find(key), value.view()) {
            (None, View::Null) => {}
            (Some((index, _)), View::Null) => node.remove_member(index)?,
            (Some((_, old)), _) => node.edit_child(old.at, |child| merge_members(builder, child, value, 0))?,
            (None, _) => {
                builder.clear();
                builder.key(key)?;
                write_merged(builder, None, value)?;
                node.splice(object.len()..object.len(), builder.bytes(), 1)?;
            }
        }
    }
    Ok(())
}

fn replace_merged(builder: &mut Builder, node: &mut Node<'_>, patch: Value<'_>) -> Result<(), Error> {
    builder.clear();
    write_merged(builder, Some(node.value()), patch)?;
    node.replace(builder.bytes())
}

struct Member<'a> {
    key: &'a [u8],
    old: Option<Value<'a>>,
    patch: Option<Value<'a>>,
}

/// Writes the result of a patch. The builder has the key table of the document that `old` is in.
fn write_merged<'a>(builder: &mut Builder, old: Option<Value<'a>>, patch: Value<'a>) -> Result<(), Error> {
    let View::Object(patch_members) = patch.view() else { return builder.copy(patch) };
    let mut members = Vec::new();
    if let Some(View::Object(object)) = old.map(Value::view) {
        members.extend(object.iter().map(|(key, value)| Member { key, old: Some(value), patch: None }));
    }
    let mut positions: Option<HashMap<&[u8], usize, ProcessHasher>> = (patch_members.len() > SCANNED_MEMBERS_MAX)
        .then(|| members.iter().enumerate().map(|(position, member)| (member.key, position)).collect());
    // The keys of a patch differ, so `positions` need not learn of added or removed ones.
    for (key, value) in patch_members.iter() {
        let position = match &positions {
            Some(positions) => positions.get(key).copied(),
            None => members.iter().position(|member| member.key == key),
        };
        match (position, value.view()) {
            (None, View::Null) => {}
            (Some(position), View::Null) => {
                members.swap_remove(position);
                if let (Some(positions), Some(moved)) = (&mut positions, members.get(position)) {
                    positions.insert(moved.key, position);
                }
            }
            (Some(position), _) => members[position].patch = Some(value),
            (None, _) => members.push(Member { key, old: None, patch: Some(value) }),
        }
    }
    let open = builder.open()?;
    for member in &members {
        builder.key(member.key)?;
        if let Some(patch) = member.patch {
            write_merged(builder, member.old, patch)?;
        } else if let Some(old) = member.old {
            builder.encoded(old.encoded())?;
        }
    }
    builder.close(open, OBJECT, members.len());
    Ok(())
}
