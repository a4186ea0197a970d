//! The syntax of a command for people: `SET key value [NX | XX] [GET]`.

use larder_engine::command_info::CommandInfo;
use larder_engine::row::{Arg, ArgType};

/// The syntax of a command: optional parts in `[]`, alternatives separated by `|`, and `...` after what may be
/// repeated.
pub fn usage(info: &CommandInfo) -> String {
    let name = info.name.replace('|', " ").to_ascii_uppercase();
    join(name, &arguments(info.row.args))
}

/// The syntax of arguments alone.
pub fn arguments(args: &[Arg]) -> String {
    let parts: Vec<String> =
        args.iter().map(|arg| if arg.optional { format!("[{}]", bare(arg)) } else { whole(arg) }).collect();
    parts.join(" ")
}

/// An argument next to others. Alternatives need their own brackets.
fn whole(arg: &Arg) -> String {
    match arg.kind {
        ArgType::OneOf(_) if arg.token.is_none() && !arg.many => format!("<{}>", bare(arg)),
        _ => bare(arg),
    }
}

/// An argument inside the brackets of another.
fn bare(arg: &Arg) -> String {
    let alone = body(arg);
    let once = match arg.token {
        Some(token) => join(token.into(), &alone),
        None => alone.clone(),
    };
    if !arg.many {
        return once;
    }
    if matches!(arg.kind, ArgType::OneOf(_)) {
        return format!("{once} ...");
    }
    let again = if arg.many_token { &once } else { &alone };
    format!("{once} [{again} ...]")
}

/// An argument without its token and repetition.
fn body(arg: &Arg) -> String {
    let choices = |parts: &[Arg]| parts.iter().map(bare).collect::<Vec<_>>().join(" | ");
    match arg.kind {
        ArgType::Token => String::new(),
        ArgType::OneOf(parts) if arg.token.is_some() || arg.many => format!("<{}>", choices(parts)),
        ArgType::OneOf(parts) => choices(parts),
        ArgType::Block(parts) => arguments(parts),
        _ => arg.display.unwrap_or(arg.name).into(),
    }
}

fn join(mut head: String, tail: &str) -> String {
    if !head.is_empty() && !tail.is_empty() {
        head.push(' ');
    }
    head.push_str(tail);
    head
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_engine::row::{KeyAccess, block, int, key, one_of, text, token};

    #[test]
    fn syntax_uses_brackets_and_bars() {
        const NX: Arg = one_of("condition", &[token("nx", "NX"), token("xx", "XX")]);
        const PAIR: Arg = block("data", &[key("key", KeyAccess::Write), text("value")]);
        const IDS: Arg = block("id", &[int("client-id").many()]);
        for (args, expected) in [
            (&[key("key", KeyAccess::Write), text("value"), NX.optional()][..], "key value [NX | XX]"),
            (&[PAIR.many()], "key value [key value ...]"),
            (&[key("key", KeyAccess::Read).many().optional()], "[key [key ...]]"),
            (&[NX], "<NX | XX>"),
            (&[NX.after("IF").optional()], "[IF <NX | XX>]"),
            (&[NX.many()], "<NX | XX> ..."),
            (&[text("prefix").after("PREFIX").many_tokens().optional()], "[PREFIX prefix [PREFIX prefix ...]]"),
            (&[IDS.after("ID").optional()], "[ID client-id [client-id ...]]"),
        ] {
            assert_eq!(arguments(args), expected);
        }
    }
}
