//! The reply of `COMMAND` and `COMMAND INFO` for one command.

use larder_engine::command_info::CommandInfo;
use larder_engine::row::{Flags, KeySpecFlags};
use larder_request::key_spec::{BeginSearch, FindKeys, KeySpec};
use larder_request::reply::Reply;

/// Writes ten elements: name, arity, flags, first key, last key, step, ACL categories, tips, key specifications and
/// subcommands.
pub fn write(reply: &mut Reply, info: &CommandInfo) {
    let row = info.row;
    reply.array(10);
    reply.text(&info.name);
    reply.int(i64::from(info.arity));
    write_flags(reply, row.flags);
    reply.int(info.keys.first as i64);
    reply.int(info.keys.last as i64);
    reply.int(info.keys.step as i64);
    write_set(reply, &row.categories());
    reply.set(row.tips.len());
    row.tips.iter().for_each(|tip| reply.text(tip));
    let specs = row.key_specs(info.depth);
    reply.set(specs.len());
    let varies = matches!(row.spec_flags, KeySpecFlags::ByOptions { .. });
    specs.iter().for_each(|spec| write_spec(reply, spec, varies));
    // Redis returns an empty set, but a non-empty array.
    if info.subcommands.is_empty() {
        reply.set(0);
    } else {
        reply.array(info.subcommands.len());
    }
    info.subcommands.iter().for_each(|sub| write(reply, sub));
}

fn write_flags(reply: &mut Reply, flags: Flags) {
    write_set(reply, &flags.names().collect::<Vec<_>>());
}

fn write_set(reply: &mut Reply, words: &[&str]) {
    reply.set(words.len());
    words.iter().for_each(|word| reply.simple(word));
}

/// Where keys are and how they are used.
fn write_spec(reply: &mut Reply, spec: &KeySpec, varies: bool) {
    reply.map(3);
    reply.text("flags");
    write_key_flags(reply, spec.flags, varies);
    reply.text("begin_search");
    match spec.begin {
        BeginSearch::Index(index) | BeginSearch::IndexUnlessEmpty(index) => {
            write_half(reply, "index", &[("index", SpecValue::Number(index as i64))])
        }
        BeginSearch::Keyword { token, from } => {
            let parts = [("keyword", SpecValue::Word(token)), ("startfrom", SpecValue::Number(from as i64))];
            write_half(reply, "keyword", &parts);
        }
        BeginSearch::Options { token, from, .. } => {
            let parts = [("keyword", SpecValue::Word(token)), ("startfrom", SpecValue::Number(from as i64))];
            write_half(reply, "keyword", &parts);
        }
        BeginSearch::Unknown { .. } => write_half(reply, "unknown", &[]),
    }
    reply.text("find_keys");
    match spec.find {
        FindKeys::Range { last, step, limit } => {
            let numbers = [("lastkey", last as i64), ("keystep", step as i64), ("limit", limit as i64)];
            write_half(reply, "range", &numbers.map(|(name, number)| (name, SpecValue::Number(number))));
        }
        FindKeys::Count { step } => {
            let numbers = [("keynumidx", 0), ("firstkey", 1), ("keystep", step as i64)];
            write_half(reply, "keynum", &numbers.map(|(name, number)| (name, SpecValue::Number(number))));
        }
        FindKeys::Unknown => write_half(reply, "unknown", &[]),
    }
}

enum SpecValue {
    Number(i64),
    Word(&'static str),
}

fn write_half(reply: &mut Reply, kind: &str, parts: &[(&str, SpecValue)]) {
    reply.map(2);
    reply.text("type");
    reply.text(kind);
    reply.text("spec");
    reply.map(parts.len());
    for (name, part) in parts {
        reply.text(name);
        match part {
            SpecValue::Number(number) => reply.int(*number),
            SpecValue::Word(word) => reply.text(word),
        }
    }
}

/// Only the first flag, the type of access, is in upper case on the wire.
pub fn write_key_flags(reply: &mut Reply, flags: &[&str], varies: bool) {
    reply.set(flags.len() + usize::from(varies));
    for flag in flags {
        let is_kind = ["RO", "RW", "OW", "RM"].contains(flag);
        reply.simple(&if is_kind { (*flag).to_owned() } else { flag.to_ascii_lowercase() });
    }
    if varies {
        reply.simple("variable_flags");
    }
}
