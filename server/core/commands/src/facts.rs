//! Compares the rows with `facts.txt`, a table of Redis's commands.
//!
//! Each line of the table has the name, arity, flags, first key, last key, step and ACL categories of a command, as
//! `COMMAND INFO` of Redis 8.8 returns them, or that of Valkey for its own. Commands that are not in the table are
//! skipped.

use super::table;
use larder_engine::command_info::CommandInfo;

const FACTS: &str = include_str!("facts.txt");

/// Formats a row as a line of the table.
fn line(info: &CommandInfo) -> String {
    let list = |words: Vec<&str>| {
        if words.is_empty() { "-".to_owned() } else { words.join(",") }
    };
    let flags = list(info.row.flags.names().collect());
    let categories = list(info.row.categories());
    let keys = info.keys;
    format!("{} {} {flags} {} {} {} {categories}", info.name, info.arity, keys.first, keys.last, keys.step)
}

#[test]
fn rows_agree_with_redis() {
    let wrong: Vec<String> = FACTS
        .lines()
        .filter(|fact| !fact.starts_with('#'))
        .filter_map(|fact| {
            let name = fact.split(' ').next()?;
            let seen = line(table::all_with_subcommands().find(|info| info.name == name)?);
            (seen != fact).then(|| format!("expected {fact}\n  row is {seen}"))
        })
        .collect();
    assert!(wrong.is_empty(), "{} rows differ from Redis:\n{}", wrong.len(), wrong.join("\n"));
}
