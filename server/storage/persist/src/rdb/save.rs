//! Writes collections, each in the encoding that Redis 7.2 or 7.0 would use for it.

use super::write::{push_double, push_length, push_millis, push_string};
use super::{RdbVersion, bloom, intset, json, listpack, stream, value_type};
use larder_base::number::{Digits, push_f64};
use larder_types::element::Element;
use larder_types::hash::{FieldEntry, Hash};
use larder_types::list::{ChunkIter, List};
use larder_types::object::Object;
use larder_types::set::Set;
use larder_types::zset::ZSet;

/// The container type of a list's chunk: one long element, or a listpack.
pub(super) const CONTAINER_PLAIN: u64 = 1;
pub(super) const CONTAINER_PACKED: u64 = 2;

/// The type byte for the encoding that [`push_body`] writes. In a file the key is between the two.
///
/// Hashes whose fields have expiries get types that Redis can read since 7.4, whatever the version. Streams with idempotent
/// producers or released entries may get that of Redis 8.8. The server that the version is for can read all other types.
pub fn type_byte(object: &Object, version: RdbVersion) -> u8 {
    match object {
        Object::Hash(hash) => hash_type(hash, version),
        Object::List(_) => value_type::LIST_QUICKLIST_2,
        Object::Set(set) => set_type(set, version),
        Object::ZSet(zset) => match zset.encoding() {
            "listpack" => value_type::ZSET_LISTPACK,
            _ => value_type::ZSET_2,
        },
        Object::Stream(stream) => stream::type_in(stream, version),
        Object::Bloom(_) | Object::Json(_) => value_type::MODULE_2,
    }
}

fn set_type(set: &Set, version: RdbVersion) -> u8 {
    match (set.encoding(), version) {
        ("intset", _) => value_type::SET_INTSET,
        ("listpack", RdbVersion::V11 | RdbVersion::Valkey) => value_type::SET_LISTPACK,
        _ => value_type::SET,
    }
}

fn hash_type(hash: &Hash, version: RdbVersion) -> u8 {
    match (hash.encoding(), hash.next_expiry(), version) {
        ("hashtable", None, _) | (_, Some(_), RdbVersion::Portable) => value_type::HASH,
        (_, None, _) => value_type::HASH_LISTPACK,
        (_, Some(_), RdbVersion::Valkey) => value_type::HASH_2,
        ("hashtable", Some(_), _) => value_type::HASH_METADATA,
        (_, Some(_), _) => value_type::HASH_LISTPACK_EX,
    }
}

/// Appends an object without its type byte. `compress` is the setting `rdbcompression`.
///
/// Expired fields are written until they are removed, as in Redis. Replicas receive their removal later.
pub fn push_body(out: &mut Vec<u8>, object: &Object, version: RdbVersion, compress: bool) {
    match object {
        Object::Hash(hash) => push_hash(out, hash, version, compress),
        Object::List(list) => push_list(out, list, compress),
        Object::Set(set) => push_set(out, set, version, compress),
        Object::ZSet(zset) => push_zset(out, zset, compress),
        Object::Stream(stream) => stream::push(out, stream, version, compress),
        Object::Bloom(filter) => bloom::push(out, filter, compress),
        Object::Json(document) => json::push(out, document, compress),
    }
}

fn push_element(out: &mut Vec<u8>, element: Element<'_>, compress: bool) {
    push_string(out, element.text(&mut Digits::new()), compress);
}

fn push_hash(out: &mut Vec<u8>, hash: &Hash, version: RdbVersion, compress: bool) {
    // At the time 0, no field has expired.
    let entries = hash.iter(0);
    match (hash_type(hash, version), hash.next_expiry()) {
        (value_type::HASH_2, Some(_)) => {
            push_length(out, hash.len() as u64);
            for entry in entries {
                let expiry = entry.expiry.map_or(-1, |expiry| expiry as i64);
                push_field(out, entry, compress);
                push_millis(out, expiry);
            }
        }
        (value_type::HASH_METADATA, Some(first)) => {
            push_millis(out, first as i64);
            push_length(out, hash.len() as u64);
            for entry in entries {
                push_length(out, entry.expiry.map_or(0, |expiry| expiry - first + 1));
                push_field(out, entry, compress);
            }
        }
        (value_type::HASH_LISTPACK_EX, Some(first)) => {
            push_millis(out, first as i64);
            push_string(out, &listpack_with_expiries(entries), compress);
        }
        (value_type::HASH_LISTPACK, _) => {
            let listpack = listpack::collect(entries.flat_map(|entry| [entry.field, entry.value]));
            push_string(out, &listpack, compress);
        }
        _ => push_fields(out, hash, compress),
    }
}

fn push_fields(out: &mut Vec<u8>, hash: &Hash, compress: bool) {
    push_length(out, hash.len() as u64);
    hash.iter(0).for_each(|entry| push_field(out, entry, compress));
}

fn push_field(out: &mut Vec<u8>, entry: FieldEntry<'_>, compress: bool) {
    push_element(out, entry.field, compress);
    push_element(out, entry.value, compress);
}

/// Fields, values and expiries, where 0 means no expiry. Redis requires fields with an expiry to come first, earliest
/// first.
fn listpack_with_expiries<'a>(entries: impl Iterator<Item = FieldEntry<'a>>) -> Vec<u8> {
    let mut entries: Vec<FieldEntry<'_>> = entries.collect();
    entries.sort_by_key(|entry| entry.expiry.unwrap_or(u64::MAX));
    listpack::collect(entries.into_iter().flat_map(|entry| {
        let expiry = Element::Int(entry.expiry.unwrap_or(0) as i64);
        [entry.field, entry.value, expiry]
    }))
}

fn push_list(out: &mut Vec<u8>, list: &List, compress: bool) {
    push_length(out, list.chunks().count() as u64);
    for chunk in list.chunks() {
        match chunk {
            ChunkIter::Plain(text) => {
                push_length(out, CONTAINER_PLAIN);
                push_string(out, text.unwrap_or_default(), compress);
            }
            ChunkIter::Packed(elements) => {
                push_length(out, CONTAINER_PACKED);
                push_string(out, &listpack::collect(elements), compress);
            }
        }
    }
}

fn push_set(out: &mut Vec<u8>, set: &Set, version: RdbVersion, compress: bool) {
    match set_type(set, version) {
        value_type::SET_INTSET => {
            let members = set.iter().filter_map(|member| match member {
                Element::Int(value) => Some(value),
                Element::Text(_) => None,
            });
            push_string(out, &intset::collect(&members.collect::<Vec<i64>>()), compress);
        }
        value_type::SET_LISTPACK => push_string(out, &listpack::collect(set.iter()), compress),
        _ => {
            push_length(out, set.len() as u64);
            set.iter().for_each(|member| push_element(out, member, compress));
        }
    }
}

fn push_zset(out: &mut Vec<u8>, zset: &ZSet, compress: bool) {
    if zset.encoding() == "listpack" {
        return push_string(out, &listpack_with_scores(zset), compress);
    }
    push_length(out, zset.len() as u64);
    // From the highest score down, as in Redis, whose skip list can then insert each member without a search.
    for (member, score) in zset.iter().rev() {
        push_string(out, &member, compress);
        push_double(out, score);
    }
}

/// Members and scores. A score that is not an integer is written as its shortest exact text.
fn listpack_with_scores(zset: &ZSet) -> Vec<u8> {
    let mut writer = listpack::ListpackWriter::new();
    let mut text = Vec::new();
    for (member, score) in zset.iter() {
        writer.push(Element::of(&member));
        if score != 0.0 && score == f64::from(score as i32) {
            writer.push(Element::Int(score as i64));
            continue;
        }
        text.clear();
        push_f64(&mut text, score);
        writer.push(Element::of(&text));
    }
    writer.finish()
}
