//! `COMMAND` and its subcommands. All replies are derived from the commands' rows.

mod docs;
mod entry;
mod keys;

use super::help::HELP;
use super::{table, *};
use larder_base::glob;
use larder_engine::command_info::CommandInfo;
use larder_request::words::lower;

pub const COMMANDS: &[Command] = &[OVERVIEW];

const OVERVIEW: Command = Command {
    name: "COMMAND",
    reach: Some(Reach::ThisNode),
    run: overview,
    summary: "Returns details about all commands.",
    complexity: "O(N) for N commands",
    since: "2.8.13",
    optional_subcommand: true,
    subcommands: &[
        COUNT,
        DOCS,
        GETKEYS,
        GETKEYSANDFLAGS,
        Command { flags: FLAGS, group: CommandGroup::Server, ..HELP },
        INFO,
        LIST,
    ],
    tips: &["nondeterministic_output_order"],
    ..ROW
};

const FLAGS: Flags = Flags::LOADING.union(Flags::STALE).union(Flags::CONNECTION);

const ROW: Command = Command { group: CommandGroup::Server, flags: FLAGS, ..COMMAND };

const NAMES: &[Arg] = &[text("command-name").many().optional()];

fn overview(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let all = table::all();
    cx.reply.array(all.len());
    all.iter().for_each(|info| entry::write(cx.reply, info));
    REPLIED
}

const COUNT: Command =
    Command { name: "COUNT", run: count, summary: "Returns the number of commands.", since: "2.8.13", ..ROW };

fn count(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.reply.count(table::all().len());
    REPLIED
}

const INFO: Command = Command {
    name: "INFO",
    run: info,
    summary: "Returns details about the given commands, or about all.",
    complexity: "O(N) for N names",
    since: "2.8.13",
    args: NAMES,
    tips: &["nondeterministic_output_order"],
    ..ROW
};

fn info(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.is_empty() {
        return overview(cx, args);
    }
    let names = args.rest();
    cx.reply.array(names.len());
    for name in names {
        match named(name) {
            Some(info) => entry::write(cx.reply, info),
            None => cx.reply.null(),
        }
    }
    REPLIED
}

/// Finds a row by its full name, such as `get` or `client|kill`.
fn named(name: &[u8]) -> Option<&'static CommandInfo> {
    match name.iter().position(|&byte| byte == b'|') {
        None => table::find(name),
        Some(bar) => table::find(&name[..bar])?.subcommand(&name[bar + 1..]),
    }
}

const DOCS: Command = Command {
    name: "DOCS",
    run: docs,
    summary: "Returns the documentation of the given commands, or of all.",
    complexity: "O(N) for N names",
    since: "7.0.0",
    args: NAMES,
    tips: &["nondeterministic_output_order"],
    ..ROW
};

fn docs(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let known: Vec<&CommandInfo> =
        if args.is_empty() { table::all().iter().collect() } else { args.rest().filter_map(named).collect() };
    cx.reply.map(known.len());
    for info in known {
        cx.reply.text(&info.name);
        docs::write(cx.reply, info);
    }
    REPLIED
}

const LIST: Command = Command {
    name: "LIST",
    run: list,
    summary: "Returns the names of all commands, or of those that match a filter.",
    complexity: "O(N) for N commands",
    since: "7.0.0",
    args: &[one_of(
        "filterby",
        &[text("module-name").after("MODULE"), text("category").after("ACLCAT"), pattern("pattern").after("PATTERN")],
    )
    .after("FILTERBY")
    .optional()],
    tips: &["nondeterministic_output_order"],
    ..ROW
};

fn list(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let filter = read_filter(args)?;
    let listed: Vec<&CommandInfo> = table::all_with_subcommands().filter(|info| filter.takes(info)).collect();
    cx.reply.array(listed.len());
    listed.iter().for_each(|info| cx.reply.text(&info.name));
    REPLIED
}

/// The filter of `COMMAND LIST`.
enum CommandFilter<'a> {
    All,
    Module(&'a [u8]),
    /// With its `@`, in lower case.
    Category(String),
    Pattern(&'a [u8]),
}

impl CommandFilter<'_> {
    fn takes(&self, info: &CommandInfo) -> bool {
        match self {
            CommandFilter::All => true,
            CommandFilter::Module(name) => {
                info.row.group == CommandGroup::Json && name.eq_ignore_ascii_case(module_list::NAME.as_bytes())
            }
            CommandFilter::Category(category) => info.row.is_in_category(category),
            CommandFilter::Pattern(pattern) => glob::matches(pattern, info.name.as_bytes(), true),
        }
    }
}

fn read_filter<'a>(args: &mut Args<'a>) -> Result<CommandFilter<'a>, ErrorReply> {
    if args.is_empty() {
        return Ok(CommandFilter::All);
    }
    if args.len() != 3 || !args.take("FILTERBY") {
        return Err(ErrorReply::Syntax);
    }
    let kind = args.word()?;
    let value = args.word()?;
    match kind.to_ascii_uppercase().as_slice() {
        b"MODULE" => Ok(CommandFilter::Module(value)),
        b"ACLCAT" => Ok(CommandFilter::Category(format!("@{}", lower(value)))),
        b"PATTERN" => Ok(CommandFilter::Pattern(value)),
        _ => Err(ErrorReply::Syntax),
    }
}

const GETKEYS: Command = Command {
    name: "GETKEYS",
    run: getkeys,
    summary: "Returns the keys in a command.",
    complexity: "O(N) for N words",
    since: "2.8.13",
    args: &[text("command"), text("arg").many().optional()],
    ..ROW
};

fn getkeys(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let words: Vec<&[u8]> = args.rest().collect();
    let keys = keys::of(&words)?;
    cx.reply.array(keys.len());
    keys.iter().for_each(|key| cx.reply.bulk(key.word));
    REPLIED
}

const GETKEYSANDFLAGS: Command = Command {
    name: "GETKEYSANDFLAGS",
    run: getkeysandflags,
    summary: "Returns the keys in a command, each with its access flags.",
    complexity: "O(N) for N words",
    since: "7.0.0",
    args: &[text("command"), text("arg").many().optional()],
    ..ROW
};

fn getkeysandflags(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let words: Vec<&[u8]> = args.rest().collect();
    let keys = keys::of(&words)?;
    cx.reply.array(keys.len());
    for key in keys {
        cx.reply.array(2);
        cx.reply.bulk(key.word);
        entry::write_key_flags(cx.reply, key.flags, false);
    }
    REPLIED
}

#[cfg(test)]
mod tests;
