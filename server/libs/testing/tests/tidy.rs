//! Reads the sources and checks the rules of `ARCHITECTURE.md` that Cargo cannot: modules form no cycles, crates depend
//! only on lower folders, only the outer layers wait, and nothing unfinished is committed.
//!
//! It compares words, not types: comments and literals are blanked, and the rest is searched for paths.

mod tidy {
    pub mod imports;
    pub mod source;
}

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use tidy::imports;
use tidy::source::{ROLES, Source, packages, read, role, sources, words};

/// The crates and modules that make up a node. The children of each form no cycle.
const LAYERS: &[&str] = &[
    "server/observe",
    "server/request",
    "server/engine",
    "server/operations",
    "server/commands",
    "server/pipeline",
    "server/cli",
    "server/sites-feature",
    "server/monitoring",
    "server/net",
    "server/node",
    "server/launch",
];

/// Imports that close a cycle and cannot be avoided: the importing module, the imported one, and the reason. A layer's
/// name stands for all its modules.
const INHERENT_CYCLES: &[(&str, &str, &str)] = &[
    (
        "server/engine/row",
        "server/engine/context",
        "a row points to its handler, whose context has the parts that keep rows",
    ),
    ("server/engine", "server/engine/feature", "the engine has its features, and passes itself to them"),
    (
        "server/commands",
        "server/commands/table",
        "the table lists all commands, and some look up others: COMMAND, HELP, INFO, ACL",
    ),
    (
        "server/commands/cache",
        "server/commands/string",
        "GET and SET apply the cache rules, and the cache commands store strings",
    ),
    ("server/pipeline/blocking", "server/pipeline/dispatch", "a command runs the blocked commands that it has served"),
    ("server/pipeline/scripting", "server/pipeline/dispatch", "EVAL is a command that runs commands"),
    ("server/pipeline/transaction", "server/pipeline/dispatch", "EXEC is a command that runs commands"),
];

/// The only file with methods of `Engine`.
const ENGINE: &str = "server/core/engine/src/lib.rs";

/// Layers and crates that may await. Functions of all others return without waiting.
const AWAITING: &[&str] =
    &["net", "node", "launch", "process", "link", "origin", "origin-feature", "sites-feature", "traces"];

/// The file that reads the system's clock for the node.
const CLOCK: &str = "server/core/engine/src/clock.rs";

/// Lines of a file without its unit tests. A longer one has more than one idea.
const LINES_MAX: usize = 800;

/// Files that may be longer, since they are lists of rows.
const LISTS: &[&str] = &["server/core/config/src/table.rs"];

#[test]
fn the_modules_of_a_layer_form_no_cycle() {
    let mut found = Findings::default();
    let mut unused = INHERENT_CYCLES.to_vec();
    // The modules of the package `larder` are layers, too.
    for layer in LAYERS.iter().chain(&["server"]) {
        let is_inside = |source: &&Source| match *layer {
            "server" => source.file.starts_with("server/src/"),
            _ => source.is_in(layer),
        };
        let files: Vec<&Source> = sources().iter().filter(is_inside).filter(|source| !source.is_test()).collect();
        assert!(!files.is_empty(), "{layer} has no sources");
        let all = imports::between_siblings(layer, &files);
        let mut first_uses = BTreeMap::new();
        for import in &all {
            let covers =
                |&(from, to, _): &(&str, &str, &str)| (from == import.from || from == *layer) && to == import.to;
            unused.retain(|exception| !covers(exception));
            if !INHERENT_CYCLES.iter().any(covers) {
                first_uses.entry((import.from.as_str(), import.to.as_str())).or_insert(import);
            }
        }
        let edges: BTreeSet<(&str, &str)> = first_uses.keys().copied().collect();
        for (&(from, to), import) in &first_uses {
            if let Some(back) = imports::chain(&edges, to, from) {
                found.add(import.source, import.line, format!("a cycle: {from} -> {}", back.join(" -> ")));
            }
        }
    }
    assert!(unused.is_empty(), "these rows of INHERENT_CYCLES match no import: {unused:?}");
    found.report("Pass in the part that is needed, or move what both modules share into a third one.");
}

#[test]
fn the_engine_has_its_methods_in_one_file() {
    let mut found = Findings::default();
    for source in sources().iter().filter(|source| source.is_in("server/engine") && source.file != ENGINE) {
        for (line, text) in source.code_lines() {
            if text.trim_start().starts_with("impl") && (text.ends_with(" Engine {") || text.ends_with("::Engine {")) {
                found.add(source, line, "`impl Engine`".into());
            }
        }
    }
    found.report("Write a method of the part that it concerns, or a function in `operations` if it needs many parts.");
}

#[test]
fn dependencies_are_declared_in_the_workspace() {
    let mut found = Findings::default();
    for package in packages() {
        let file = format!("{package}/Cargo.toml");
        for (line, text) in dependency_lines(&read(&file), |table| table.ends_with("dependencies")) {
            if !text.contains("workspace = true") {
                found.add_at(&file, line, format!("`{text}` is not `NAME.workspace = true`"));
            }
        }
    }
    found.report("A dependency is declared once, with its reason, in the workspace's Cargo.toml.");
}

#[test]
fn packages_use_their_dependencies() {
    let mut found = Findings::default();
    for package in packages() {
        let file = format!("{package}/Cargo.toml");
        let manifest = read(&file);
        let is_own = |source: &&Source| source.file.starts_with(&format!("{package}/src/"));
        let own: Vec<&Source> = sources().iter().filter(is_own).collect();
        let is_for_build = |table: &str| table == "dependencies" || table.ends_with(".dependencies");
        for (line, text) in dependency_lines(&manifest, is_for_build) {
            let name = text.split([' ', '.']).next().unwrap_or_default().replace('-', "_");
            let is_named = |source: &&Source| source.code.contains(&name) && source.naming(&name).next().is_some();
            // The package of the tests builds the server's `main.rs`, and has what all its programs need.
            if package != "tests" && !own.iter().any(is_named) {
                found.add_at(&file, line, format!("no source names `{name}`"));
            }
        }
    }
    found.report("Remove the dependency.");
}

#[test]
fn crates_depend_only_on_their_own_folder_and_lower_ones() {
    let mut found = Findings::default();
    let packages = packages();
    let height = |package: &str| ROLES.iter().position(|folder| role(package) == Some(folder));
    for package in packages.iter().filter(|package| role(package).is_some()) {
        let file = format!("{package}/Cargo.toml");
        for (line, text) in dependency_lines(&read(&file), |table| table.ends_with("dependencies")) {
            let Some(name) = text.split([' ', '.']).next().and_then(|name| name.strip_prefix("larder-")) else {
                continue;
            };
            let dependency = packages.iter().find(|other| other.ends_with(&format!("/{name}")));
            let is_higher = dependency.is_some_and(|dependency| height(dependency) > height(package));
            // The client for HTTPS is only for features and tools.
            if is_higher || text.contains("https") && role(package) == Some("core") {
                found.add_at(&file, line, text);
            }
        }
    }
    found.report(&format!(
        "From the bottom up, the folders are {}. A feature reaches the core through `engine/feature.rs`.",
        ROLES.join(", ")
    ));
}

#[test]
fn only_the_outer_layers_wait() {
    let mut found = Findings::default();
    for source in sources().iter().filter(|source| source.file.starts_with("server/")) {
        if AWAITING.contains(&source.top()) {
            continue;
        }
        for word in ["async", "await"] {
            for line in source.lines_with_word(word) {
                found.add(source, line, format!("`{word}`; it is allowed in: {}", AWAITING.join(", ")));
            }
        }
    }
    found.report("A handler that must wait returns `Done::Wait` and is run again; no lock is held over a wait.");
}

#[test]
fn the_clock_of_the_node_is_handed_in() {
    let mut found = Findings::default();
    let is_of_node = |source: &&Source| LAYERS.iter().any(|layer| source.is_in(layer)) && source.file != CLOCK;
    for source in sources().iter().filter(is_of_node) {
        for line in source.lines_with_word("SystemTime") {
            found.add(source, line, "`SystemTime`".into());
        }
    }
    found.report("A node reads the time from `Engine::clock`, which tests can stop.");
}

#[test]
fn functions_have_no_code_for_tests() {
    let mut found = Findings::default();
    for source in sources().iter().filter(|source| !source.is_test()) {
        let lines: Vec<(usize, &str)> = source.code_lines().collect();
        for pair in lines.windows(2) {
            let [(line, text), (_, next)] = pair else { continue };
            let is_item =
                words(next).any(|(_, word)| ["mod", "fn", "impl"].contains(&word)) || next.trim().starts_with("#[");
            if text.contains("cfg!(test)") || text.trim() == "#[cfg(test)]" && !is_item {
                found.add(source, *line, format!("`{}`", text.trim()));
            }
        }
    }
    found.report("What tests replace, such as the clock, is handed in.");
}

#[test]
fn nothing_is_left_half_done() {
    let mut found = Findings::default();
    for source in sources() {
        for half_done in ["todo!", "unimplemented!", "dbg!"] {
            let word = half_done.trim_end_matches('!');
            for line in source.lines_with_word(word) {
                if source.line(line).contains(half_done) {
                    found.add(source, line, format!("`{half_done}`"));
                }
            }
        }
        for (line, _) in source.code_lines().filter(|(_, text)| text.contains("#[ignore]")) {
            found.add(
                source,
                line,
                "`#[ignore]` without a reason; write #[ignore = \"why, and how to run it\"]".into(),
            );
        }
    }
    found.report("What is not finished is not committed.");
}

#[test]
fn a_release_is_optimized() {
    let manifest = read("Cargo.toml");
    let profiles = manifest.split("\n[").filter(|table| table.starts_with("profile.release"));
    let is_low = |line: &&str| line.contains("opt-level") && !line.contains("= 2") && !line.contains("= 3");
    let low: Vec<_> = profiles.flat_map(str::lines).filter(is_low).filter_map(|line| line.split(' ').next()).collect();
    let allowed = [
        "clap_builder",
        "clap_complete",
        "console",
        "crossterm",
        "indicatif",
        "jiff",
        "larder-cli",
        "sqlparser",
        "toml",
        "toml_edit",
        "toml_parser",
        "protobuf",
    ];
    assert_eq!(low, allowed, "all that runs for a request, a load, a changed row or a backup has level 2 or 3");
}

#[test]
fn recommended_subcommands_exist() {
    let flags = read("server/tools/cli/src/cluster/flags.rs");
    let (_, group) = flags.split_once("fn command() -> Command").expect("the subcommands of `larder cluster`");
    let known: Vec<&str> = group.split("subcommand(").filter_map(|rest| rest.trim().split('"').nth(1)).collect();
    let mut found = Findings::default();
    for source in sources() {
        for (index, line) in source.text.lines().enumerate() {
            for (_, rest) in line.match_indices("larder cluster ").map(|(at, text)| line.split_at(at + text.len())) {
                let word: String = rest.chars().take_while(char::is_ascii_lowercase).collect();
                if !word.is_empty() && !known.contains(&word.as_str()) {
                    found.add(source, index + 1, format!("there is no `larder cluster {word}`"));
                }
            }
        }
    }
    found.report("Errors and comments name subcommands that exist.");
}

#[test]
fn every_file_says_what_it_is_for() {
    let mut found = Findings::default();
    for source in sources().iter().filter(|source| !source.text.starts_with("//!")) {
        let first = source.text.lines().next().unwrap_or_default();
        found.add(source, 1, format!("begins with `{first}` and not with a `//!` comment"));
    }
    found.report("A file opens with what it is for.");
}

#[test]
fn files_have_one_idea() {
    let mut found = Findings::default();
    for source in sources().iter().filter(|source| !source.is_test() && !LISTS.contains(&source.file.as_str())) {
        let lines = source.lines_without_tests();
        if lines > LINES_MAX {
            found.add(source, LINES_MAX + 1, format!("{lines} lines beside its unit tests; {LINES_MAX} are allowed"));
        }
    }
    found.report("A new idea gets a new file; a list of rows may be named in LISTS.");
}

#[test]
fn examples_show_every_public_function_of_the_client() {
    let mut found = Findings::default();
    let sources: Vec<&Source> = sources().iter().filter(|source| source.file.starts_with("client/src/")).collect();
    let examples: String = sources.iter().flat_map(|source| examples(&source.text)).collect();
    let examples: Vec<&str> = words(&examples).map(|(_, word)| word).collect();
    for source in &sources {
        let mut is_hidden = false;
        for (number, line) in source.code_lines().take(source.lines_without_tests()) {
            let line = line.trim();
            let name = line.strip_prefix("pub ").and_then(|rest| rest.split_once("fn ")).map(|(_, rest)| rest);
            let name = name.and_then(|rest| words(rest).next()).map(|(_, word)| word);
            if let Some(name) = name.filter(|name| !is_hidden && !examples.contains(name)) {
                found.add(source, number, format!("`{name}` is in no example"));
            }
            is_hidden = line == "#[doc(hidden)]";
        }
    }
    found.report("An example in the text of the function, or of its type, shows how it is used.");
}

/// The lines of code in the documentation.
fn examples(text: &str) -> Vec<String> {
    let mut is_code = false;
    let mut lines = Vec::new();
    for line in text.lines().map(str::trim) {
        let Some(line) = line.strip_prefix("///").or_else(|| line.strip_prefix("//!")) else { continue };
        if line.trim().starts_with("```") {
            is_code = !is_code;
        } else if is_code {
            lines.push(format!("{line}\n"));
        }
    }
    lines
}

// --- what is found

#[derive(Default)]
struct Findings(String);

impl Findings {
    fn add(&mut self, source: &Source, line: usize, text: String) {
        self.add_at(&source.file, line, text);
    }

    fn add_at(&mut self, file: &str, line: usize, text: String) {
        let _ = writeln!(self.0, "  {file}:{line}: {text}");
    }

    /// Fails with everything that was found, and with what is asked instead.
    #[track_caller]
    fn report(self, advice: &str) {
        assert!(self.0.is_empty(), "\n{}{advice}\n", self.0);
    }
}

// --- dependencies

/// The dependencies in those tables of a manifest that `is_asked` says, with their lines.
fn dependency_lines(manifest: &str, is_asked: impl Fn(&str) -> bool) -> Vec<(usize, String)> {
    let mut table = String::new();
    let mut all = Vec::new();
    for (index, line) in manifest.lines().enumerate() {
        if let Some(name) = line.strip_prefix('[') {
            table = name.trim_end_matches(']').to_owned();
        } else if is_asked(&table) && line.starts_with(|first: char| first.is_ascii_alphabetic()) {
            all.push((index + 1, line.to_owned()));
        }
    }
    all
}
