//! Generates `docs/reference/commands.md` from the rows, or checks that it is up to date.

use larder_base::version::REDIS_VERSION;
use larder_commands::{notation, table};
use larder_engine::command_info::CommandInfo;
use larder_engine::row::{CommandGroup, Reach};
use std::fmt::Write as _;
use std::path::Path;

/// What writes the page anew.
const UPDATE: &str = "UPDATE_DOCS=1 cargo test --workspace --test node command_reference";

const GROUPS: &[(CommandGroup, &str)] = &[
    (CommandGroup::Generic, "Keys of any type"),
    (CommandGroup::String, "Strings"),
    (CommandGroup::Hash, "Hashes"),
    (CommandGroup::List, "Lists"),
    (CommandGroup::Set, "Sets"),
    (CommandGroup::SortedSet, "Sorted sets"),
    (CommandGroup::Geo, "Geospatial data"),
    (CommandGroup::Stream, "Streams"),
    (CommandGroup::Bitmap, "Bitmaps"),
    (CommandGroup::HyperLogLog, "HyperLogLog"),
    (CommandGroup::Json, "JSON"),
    (CommandGroup::Bf, "Bloom filters"),
    (CommandGroup::PubSub, "Pub/sub"),
    (CommandGroup::Transactions, "Transactions"),
    (CommandGroup::Scripting, "Scripts"),
    (CommandGroup::Cache, "Rules"),
    (CommandGroup::Memcached, "Memcached clients"),
    (CommandGroup::Connection, "Connections"),
    (CommandGroup::Cluster, "Cluster"),
    (CommandGroup::Server, "Server"),
];

fn page() -> String {
    let mut page = format!(
        "# Commands\n\n\
         Larder has the commands of Redis {REDIS_VERSION}, and some of later versions. It has no vector sets (`V*`) and no arrays (`AR*`).\n\
         *Since* is the Redis version that introduced the command, or the Larder version where noted.\n\
         Words in capitals are literal and not case-sensitive. `[]` marks optional parts, `|` separates alternatives, \
         and what comes before `...` may be repeated.\n\
         *Covers* is what a command without keys applies to on a cluster's [`forward-port`](../guides/cluster-clients.md#use-a-plain-client).\n\n\
         This page is generated from the rows in `server/` by `{UPDATE}`.\n"
    );
    assert!(
        table::all_with_subcommands().all(|info| GROUPS.iter().any(|(group, _)| *group == info.row.group)),
        "a group has no title"
    );
    for &(group, title) in GROUPS {
        let rows: Vec<&CommandInfo> =
            table::all_with_subcommands().filter(|info| info.row.group == group && is_callable(info)).collect();
        if rows.is_empty() {
            continue;
        }
        let _ = write!(
            page,
            "\n## {title}\n\n| Command | Complexity | Since | Covers | What it does |\n|---|---|---|---|---|\n"
        );
        for info in rows {
            let usage = notation::usage(info).replace('|', "\\|");
            let row = info.row;
            let deprecated = row.deprecated.map_or(String::new(), |since| {
                format!(" Deprecated since {} in favour of {}.", since.since, since.instead)
            });
            let complexity = row.complexity.trim_end_matches('.');
            let _ = writeln!(
                page,
                "| `{usage}` | {complexity} | {} | {} | {}{deprecated} |",
                row.since,
                covers(info),
                row.summary
            );
        }
    }
    page
}

fn covers(info: &CommandInfo) -> &'static str {
    match info.reach {
        _ if info.has_keys || info.has_shard_channels => "",
        Some(Reach::ThisNode) => "this node",
        Some(Reach::AllShards) => "all shards",
        Some(Reach::AllNodes(_) | Reach::AllNodesIfShared) => "all nodes",
        Some(Reach::Refused(_)) => "refused",
        None => panic!("{} has no keys, so its row needs a `reach`", info.name),
    }
}

/// Whether clients can call the command itself, not only its subcommands.
fn is_callable(info: &CommandInfo) -> bool {
    !info.row.is_internal && (info.subcommands.is_empty() || info.row.optional_subcommand || !info.row.args.is_empty())
}

#[test]
fn the_command_reference_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/commands.md");
    larder::internals::add_commands();
    let page = page();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, page).unwrap();
        return;
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(written == page, "docs/reference/commands.md is out of date; run `{UPDATE}`");
}

#[test]
fn names_are_unique_and_rows_are_complete() {
    larder::internals::add_commands();
    let mut names: Vec<&str> = table::all_with_subcommands().map(|info| info.name.as_str()).collect();
    names.sort_unstable();
    assert!(names.windows(2).all(|pair| pair[0] != pair[1]));
    for info in table::all_with_subcommands() {
        assert!(info.row.name.chars().all(|c| c.is_ascii_uppercase() || "-_.".contains(c)), "{}", info.name);
        assert!(info.row.summary.ends_with('.'), "{} has a summary that is no sentence", info.name);
    }
}
