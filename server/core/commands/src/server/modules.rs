//! `MODULE`. Larder loads no modules. It lists its JSON commands as one.

use super::*;
use crate::{help, module_list};

pub(super) const MODULE: Command = Command {
    name: "MODULE",
    reach: Some(Reach::ThisNode),
    summary: "Lists the built-in modules.",
    complexity: "Depends on subcommand.",
    since: "4.0.0",
    subcommands: &[
        Command { group: CommandGroup::Server, ..help::HELP },
        Command {
            name: "LIST",
            run: list,
            summary: "Lists the JSON commands as the module ReJSON.",
            complexity: "O(N) where N is the number of loaded modules.",
            since: "4.0.0",
            flags: Flags::ADMIN.union(Flags::NOSCRIPT),
            tips: &["nondeterministic_output_order"],
            ..SERVER
        },
        Command { name: "LOAD", args: &[text("path"), text("arg").optional().many()], ..REFUSED },
        Command {
            name: "LOADEX",
            since: "7.0.0",
            args: &[
                text("path"),
                block("configs", &[text("name"), text("value")]).after("CONFIG").optional().many_tokens(),
                text("args").after("ARGS").optional().many(),
            ],
            ..REFUSED
        },
        Command { name: "UNLOAD", args: &[text("name")], ..REFUSED },
    ],
    ..SERVER
};

const REFUSED: Command = Command {
    run: refuse,
    summary: "Returns an error, since Larder loads no modules.",
    since: "4.0.0",
    flags: Flags::ADMIN.union(Flags::NOSCRIPT).union(Flags::NO_ASYNC_LOADING),
    ..SERVER
};

fn list(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    module_list::write(cx.reply);
    REPLIED
}

fn refuse(_: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    Err(ErrorReply::text("ERR MODULE command not allowed. Larder loads no modules."))
}
