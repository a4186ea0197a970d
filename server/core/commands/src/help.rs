//! The subcommand `HELP` of all commands with subcommands. Its reply is derived from their rows.

use super::{notation, table};
use larder_engine::command_info::CommandInfo;
use larder_engine::context::{Ctx, Outcome, REPLIED};
use larder_engine::row::{COMMAND, Command, Flags};
use larder_request::error_reply::ErrorReply;
use larder_request::words::Args;

/// The row of `HELP`. Each command adds its group.
pub const HELP: Command = Command {
    name: "HELP",
    run: help,
    summary: "Lists the subcommands.",
    since: "5.0.0",
    flags: Flags::LOADING.union(Flags::STALE).union(Flags::LOCKS_NOTHING),
    ..COMMAND
};

fn help(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let container = table::CommandSet::of(cx.session).find(args.words().get(0)).ok_or(ErrorReply::Internal)?;
    let lines = lines(container);
    cx.reply.array(lines.len());
    lines.iter().for_each(|line| cx.reply.simple(line));
    REPLIED
}

/// The general syntax, followed by each subcommand with its summary.
fn lines(container: &CommandInfo) -> Vec<String> {
    let name = container.row.name;
    let mut lines = vec![format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")];
    if container.row.optional_subcommand {
        lines.push("(no subcommand)".into());
        lines.push(format!("    {}", container.row.summary));
    }
    for sub in container.documented_subcommands() {
        let usage = notation::usage(sub);
        lines.push(usage[name.len() + 1..].into());
        lines.push(format!("    {}", sub.row.summary));
    }
    lines
}
