//! The reply of `COMMAND DOCS` for one command.

use larder_engine::command_info::CommandInfo;
use larder_engine::row::{Arg, ArgType, KeyAccess, NOT_KEYS};
use larder_request::key_spec::KeySpec;
use larder_request::reply::Reply;

/// Writes the documentation of a command as a map.
pub fn write(reply: &mut Reply, info: &CommandInfo) {
    let row = info.row;
    let deprecated = if row.deprecated.is_some() { 3 } else { 0 };
    reply.map(4 + deprecated + usize::from(!row.args.is_empty()) + usize::from(!info.subcommands.is_empty()));
    reply.text("summary");
    reply.text(row.summary);
    reply.text("since");
    reply.text(row.since);
    reply.text("group");
    reply.text(row.group.name());
    reply.text("complexity");
    reply.text(row.complexity);
    if let Some(deprecated) = row.deprecated {
        reply.text("doc_flags");
        reply.set(1);
        reply.simple("deprecated");
        reply.text("deprecated_since");
        reply.text(deprecated.since);
        reply.text("replaced_by");
        reply.text(deprecated.instead);
    }
    if !row.args.is_empty() {
        reply.text("arguments");
        let specs = row.key_specs(info.depth);
        let covered: Vec<usize> = specs.iter().filter(|spec| spec.flags != NOT_KEYS).map(KeySpec::arguments).collect();
        write_args(reply, row.args, &mut KeySpecNumbers { covered, taken: 0 });
    }
    if !info.subcommands.is_empty() {
        reply.text("subcommands");
        reply.map(info.documented_subcommands().count());
        for sub in info.documented_subcommands() {
            reply.text(&sub.name);
            write(reply, sub);
        }
    }
}

/// Assigns key arguments to key specifications.
struct KeySpecNumbers {
    /// The number of key arguments that each specification covers.
    covered: Vec<usize>,
    taken: usize,
}

impl KeySpecNumbers {
    /// The index of the specification for the next key argument, if it has one.
    fn next(&mut self) -> Option<usize> {
        let mut before = 0;
        let number = self.covered.iter().position(|keys| {
            before += keys;
            self.taken < before
        });
        self.taken += 1;
        number
    }
}

fn write_args(reply: &mut Reply, args: &[Arg], specs: &mut KeySpecNumbers) {
    reply.array(args.len());
    args.iter().for_each(|arg| write_arg(reply, arg, specs));
}

fn write_arg(reply: &mut Reply, arg: &Arg, specs: &mut KeySpecNumbers) {
    let parts = arg.kind.parts();
    let spec = if matches!(arg.kind, ArgType::Key(usage) if usage != KeyAccess::Channel) { specs.next() } else { None };
    let flags: Vec<&str> = [(arg.optional, "optional"), (arg.many, "multiple"), (arg.many_token, "multiple_token")]
        .into_iter()
        .filter_map(|(holds, name)| holds.then_some(name))
        .collect();
    let optional = [spec.is_some(), arg.token.is_some(), arg.since.is_some(), !flags.is_empty()];
    // An argument has either a display text or nested arguments, which have their own.
    reply.map(3 + optional.iter().filter(|has| **has).count());
    reply.text("name");
    reply.text(arg.name);
    reply.text("type");
    reply.text(arg.kind.name());
    if parts.is_empty() {
        reply.text("display_text");
        reply.text(arg.display.unwrap_or(arg.name));
    }
    if let Some(spec) = spec {
        reply.text("key_spec_index");
        reply.count(spec);
    }
    if let Some(token) = arg.token {
        reply.text("token");
        reply.text(token);
    }
    if let Some(since) = arg.since {
        reply.text("since");
        reply.text(since);
    }
    if !flags.is_empty() {
        reply.text("flags");
        reply.set(flags.len());
        flags.iter().for_each(|flag| reply.simple(flag));
    }
    if !parts.is_empty() {
        reply.text("arguments");
        write_args(reply, parts, specs);
    }
}
