//! The sessions in the manual print what it shows.
#![cfg(target_os = "linux")]

use larder_tests::Node;
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::manual::{check_page, check_pages};

/// A test for each page.
macro_rules! pages {
    ($($test:ident: $page:literal,)*) => {
        const PAGES: &[&str] = &[$($page),*];
        $(
            #[test]
            #[cfg_attr(
                any(missing = "namespaces", missing = "ip", missing = "redis-cli", missing = "sqlite3"),
                ignore = "needs namespaces, ip, redis-cli and sqlite3"
            )]
            fn $test() {
                let _permit = TestPermit::acquire(TestLoad::Waiting);
                check_page($page);
            }
        )*
    };
}

pages! {
    grow_a_cluster_and_kill_a_node: "docs/start/cluster.md",
    run_two_sites: "docs/start/sites.md",
    cache_missing_keys: "docs/guides/missing-keys.md",
    invalidate_groups_of_keys: "docs/guides/invalidation.md",
    cache_commands: "docs/reference/cache-commands.md",
}

/// What a newcomer does first. The files that one page leaves must not disturb the next.
const FIRST_PAGES: &[&str] =
    &["README.md", "docs/start/stampede.md", "docs/start/import.md", "docs/start/read-through.md"];

#[test]
#[cfg_attr(
    any(missing = "namespaces", missing = "ip", missing = "redis-cli", missing = "redis-server", missing = "sqlite3"),
    ignore = "needs namespaces, ip, redis-cli, redis-server and sqlite3"
)]
fn the_readme_and_the_first_tutorials_work_in_one_folder() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    check_pages(FIRST_PAGES);
}

#[test]
fn the_flags_in_the_table_of_the_readme_are_in_its_commands() {
    let readme = include_str!("../../../README.md");
    let commands: String = readme.split("```").filter_map(|block| block.strip_prefix("sh\n")).collect();
    let rows = readme.lines().filter(|line| line.starts_with('|'));
    let flags: Vec<&str> = rows.flat_map(|row| row.split('`')).filter(|code| code.starts_with("--")).collect();
    assert!(flags.len() >= 5, "{flags:?}");
    for flag in flags {
        assert!(commands.contains(flag), "no command has {flag}");
    }
}

/// The pages that start PostgreSQL.
const POSTGRES_PAGES: &[&str] = &["docs/start/capture.md", "examples/README.md"];

#[test]
#[cfg_attr(
    any(missing = "namespaces", missing = "ip", missing = "redis-cli", missing = "postgres", missing = "initdb"),
    ignore = "needs namespaces, ip, redis-cli, postgres and initdb"
)]
fn follow_the_changes_of_postgres() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    POSTGRES_PAGES.iter().copied().for_each(check_page);
}

#[test]
fn every_session_is_run() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let folders = std::fs::read_dir(root.join("docs")).unwrap().flatten();
    for file in folders.filter_map(|folder| std::fs::read_dir(folder.path()).ok()).flatten().flatten() {
        let has_session = std::fs::read_to_string(file.path()).is_ok_and(|text| text.contains("```console"));
        assert!(
            !has_session
                || PAGES.iter().chain(POSTGRES_PAGES).chain(FIRST_PAGES).any(|page| file.path().ends_with(page)),
            "{file:?} has no test"
        );
    }
}

#[test]
fn every_cache_command_has_an_example() {
    let page = include_str!("../../../docs/reference/cache-commands.md");
    let commands: Vec<String> = page.lines().filter(|line| line.starts_with("$ ")).map(str::to_lowercase).collect();
    let list = Node::start().text("COMMAND LIST FILTERBY PATTERN cache.*");
    let names: Vec<&str> = list.split(['[', ']', ',', ' ', '"']).filter(|name| name.starts_with("cache.")).collect();
    assert!(names.contains(&"cache.rule|set"), "{list}");
    let is_for_clients = |name: &&&str| !name.ends_with("|help") && !name.starts_with("cache.site");
    for name in names.iter().filter(is_for_clients).map(|name| name.replace('|', " ")) {
        assert!(commands.iter().any(|command| command.contains(&name)), "{name} has no example");
    }
}
