//! Reads the sources and checks the rules of `ARCHITECTURE.md`: layers use only the layers below them, few modules name a
//! third-party crate, only the outer layers wait, and nothing unfinished is committed.
//!
//! It compares words, not types: comments and literals are blanked, and the rest is searched for paths. Cargo checks the
//! order of the crates under `server/crates/`.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The layers inside the package `larder`, and the layers that each may use.
///
/// Modules that are not listed stand beside `main` and connect the layers; they may use everything.
const LAYERS: &[(&str, &[&str])] = &[
    ("observe", &[]),
    ("request", &[]),
    ("engine", &["observe", "request"]),
    ("command", &["observe", "request", "engine"]),
    ("pipeline", &["observe", "request", "engine", "command"]),
    ("monitoring", &["observe", "request", "engine", "command"]),
    ("net", &["observe", "request", "engine", "command", "pipeline", "monitoring"]),
    ("node", &["observe", "request", "engine", "command", "pipeline", "net"]),
    ("launch", &["request", "engine", "command", "node", "progress"]),
];

/// Layers and crates that may await. Functions of all others return without waiting.
const AWAITING: &[&str] = &["net", "node", "launch", "origin"];

/// The file that reads the system's clock for the node.
const CLOCK: &str = "server/src/engine/clock.rs";

/// Lines of a file without its unit tests. A longer one has more than one idea.
const LINES_MAX: usize = 800;

/// Files that may be longer, since they are lists of rows.
const LISTS: &[&str] = &["server/crates/config/src/table.rs"];

/// The packages of the workspace, beside those under `server/crates/`.
const PACKAGES: &[&str] = &["server", "client", "client/wire", "benches", "tests"];

#[test]
fn layers_use_only_the_layers_below_them() {
    let mut found = Findings::default();
    // Tests may use any layer.
    for source in sources().iter().filter(|source| source.layer().is_some() && !source.is_test()) {
        let own = source.layer().expect("just seen");
        let Some((_, allowed)) = LAYERS.iter().find(|(layer, _)| *layer == own) else { continue };
        let own_lines = source.lines_without_tests();
        for (line, used) in source.layers_used().into_iter().filter(|(line, _)| *line <= own_lines) {
            if used != own && !allowed.contains(&used.as_str()) {
                let allowed = if allowed.is_empty() { "no other layer".to_owned() } else { allowed.join(", ") };
                found.add(source, line, format!("`{own}` uses `{used}`; it may use: {allowed}"));
            }
        }
    }
    found.report("What must travel up is a closure or a channel that `node` hands in (LAYERS in this file).");
}

#[test]
fn every_folder_of_the_server_is_a_layer() {
    let folders = fs::read_dir(root().join("server/src")).expect("the sources are there").flatten();
    let mut unknown: Vec<String> = folders
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| !LAYERS.iter().any(|(layer, _)| layer == name))
        .collect();
    unknown.sort();
    assert!(unknown.is_empty(), "these layers have no row in LAYERS: {unknown:?}");
}

#[test]
fn third_party_crates_are_named_by_the_listed_modules_alone() {
    let mut found = Findings::default();
    let sources = sources();
    for dependency in dependencies(&mut found) {
        let Users::At(users) = &dependency.users else { continue };
        let is_inside =
            |source: &Source, user: &str| source.module == user || source.module.starts_with(&format!("{user}/"));
        let mut used = vec![false; users.len()];
        let mut is_named = false;
        for source in sources.iter().filter(|source| source.code.contains(&dependency.name)) {
            for line in source.naming(&dependency.name) {
                is_named = true;
                match users.iter().position(|user| is_inside(source, user)) {
                    Some(user) => used[user] = true,
                    None => found.add(
                        source,
                        line,
                        format!("names `{}`; only these may: {}", dependency.name, users.join(", ")),
                    ),
                }
            }
        }
        for (user, _) in users.iter().zip(used).filter(|(_, used)| is_named && !used) {
            let name = &dependency.name;
            found.add_at(
                "Cargo.toml",
                dependency.line,
                format!("`{user}` is listed for `{name}` but does not name it"),
            );
        }
    }
    found.report(
        "The comment above a dependency in the workspace's Cargo.toml lists them: ``Used by: `package/module`.``",
    );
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
    found.report("A dependency is declared once, with its reason and its users, in the workspace's Cargo.toml.");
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
    let is_of_node = |source: &&Source| source.file.starts_with("server/src/") && source.file != CLOCK;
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
fn recommended_subcommands_exist() {
    let flags = read("server/crates/config/src/flags.rs");
    let (_, group) = flags.split_once("fn cluster() -> Command").expect("the subcommands of `larder cluster`");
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

struct Dependency {
    /// As it stands in paths: with underscores.
    name: String,
    /// Where it stands in the workspace's manifest.
    line: usize,
    users: Users,
}

enum Users {
    /// Modules as [`Source::module`] has them; a folder stands for all modules in it.
    At(Vec<String>),
    Anywhere,
}

/// The third-party crates of the workspace, each with its users, which the comment above it lists last.
fn dependencies(found: &mut Findings) -> Vec<Dependency> {
    let manifest = read("Cargo.toml");
    let lines: Vec<&str> = manifest.lines().collect();
    let mut all = Vec::new();
    for (line, text) in dependency_lines(&manifest, |table| table == "workspace.dependencies") {
        if text.contains("path = ") {
            continue;
        }
        let name = text.split([' ', '=', '.']).next().unwrap_or_default();
        let comment: Vec<&str> = lines[..line - 1].iter().rev().map_while(|line| line.strip_prefix('#')).collect();
        let comment: String = comment.into_iter().rev().collect();
        match users(&comment) {
            Some(users) => all.push(Dependency { name: name.replace('-', "_"), line, users }),
            None => found.add_at(
                "Cargo.toml",
                line,
                format!("the comment above `{name}` does not say which modules use it"),
            ),
        }
    }
    all
}

fn users(comment: &str) -> Option<Users> {
    let (_, users) = comment.split_once("Used by: ")?;
    if users.starts_with("anywhere") {
        return Some(Users::Anywhere);
    }
    let named: Vec<String> = users.split('`').skip(1).step_by(2).map(str::to_owned).collect();
    (!named.is_empty()).then_some(Users::At(named))
}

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

// --- sources

struct Source {
    /// From the root of the workspace.
    file: String,
    /// The package and the module, such as `server/store/lock`; `server` alone for a crate's root. A file outside of
    /// `src` has its folder: `tests/tests/strings`.
    module: String,
    text: String,
    /// The text with comments and the insides of literals blanked, line by line as long as it.
    code: String,
}

impl Source {
    fn read(file: String) -> Source {
        let text = read(&file);
        let code = blanked(&text);
        Source { module: module(&file), file, text, code }
    }

    /// The first part of the module's path inside its package.
    fn top(&self) -> &str {
        self.module.split('/').nth(1).unwrap_or_default()
    }

    /// The layer that the file belongs to.
    fn layer(&self) -> Option<&str> {
        let is_listed = |layer: &&str| LAYERS.iter().any(|(name, _)| name == layer);
        Some(self.top()).filter(|_| self.file.starts_with("server/src/")).filter(is_listed)
    }

    /// Numbered from 1.
    fn code_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        self.code.lines().enumerate().map(|(index, line)| (index + 1, line))
    }

    fn line(&self, number: usize) -> &str {
        self.code.lines().nth(number - 1).unwrap_or_default()
    }

    fn lines_with_word(&self, word: &str) -> Vec<usize> {
        self.code_lines()
            .filter(|(_, line)| words(line).any(|(_, found)| found == word))
            .map(|(line, _)| line)
            .collect()
    }

    /// The lines that name a crate: its name at the front of a path, or alone behind `use`.
    fn naming<'a>(&'a self, name: &'a str) -> impl Iterator<Item = usize> + 'a {
        let names = move |line: &str| {
            words(line).any(|(at, word)| {
                let (before, after) = (line[..at].trim_end(), &line[at + word.len()..]);
                let is_first = !before.ends_with("::") && !before.ends_with('.');
                word == name && is_first && (after.starts_with("::") || before.ends_with("use"))
            })
        };
        self.code_lines().filter(move |(_, line)| names(line)).map(|(line, _)| line)
    }

    /// The layers that paths lead to, by `crate::` or by enough `super::`.
    fn layers_used(&self) -> Vec<(usize, String)> {
        let mut used = Vec::new();
        let mut inline = Vec::new();
        for (number, line) in self.code_lines() {
            let indent = line.len() - line.trim_start().len();
            if inline.last() == Some(&indent) && line.trim() == "}" {
                inline.pop();
            }
            let depth = self.module.matches('/').count() + inline.len();
            used.extend(layers_in(line, depth).map(|layer| (number, layer)));
            let is_module = words(line).any(|(_, word)| word == "mod") && line.ends_with('{');
            if is_module {
                inline.push(indent);
            }
        }
        used
    }

    /// Whether the file holds nothing but tests.
    fn is_test(&self) -> bool {
        self.file.split('/').any(|part| ["tests", "tests.rs", "testing.rs", "simulation"].contains(&part))
    }

    fn lines_without_tests(&self) -> usize {
        let tests = "\n#[cfg(test)]\nmod tests {";
        self.code.find(tests).map_or(self.code.as_str(), |at| &self.code[..at]).lines().count()
    }
}

/// The layers named in a line of a module that lies so deep in its crate.
fn layers_in(line: &str, depth: usize) -> impl Iterator<Item = String> {
    words(line).filter_map(move |(at, word)| {
        let path = &line[at..];
        let supers = path.split("::").take_while(|part| *part == "super").count();
        let is_first = !line[..at].ends_with("::");
        let rest = match word {
            "crate" if is_first => path.strip_prefix("crate::")?,
            "super" if is_first && supers >= depth => &path[supers * "super::".len()..],
            _ => return None,
        };
        // A group of layers in one `use` would hide them from a reader too.
        let layer =
            if rest.starts_with('{') { Some("a group of layers in braces") } else { words(rest).next().map(|w| w.1) };
        layer.map(str::to_owned)
    })
}

/// The words of a line of code, with their places.
fn words(line: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    line.split(move |letter| !is_part(letter))
        .filter(|word| !word.is_empty())
        .map(move |word| (word.as_ptr() as usize - line.as_ptr() as usize, word))
}

fn module(file: &str) -> String {
    let path = file.trim_end_matches(".rs");
    let path = path.strip_suffix("/mod").unwrap_or(path);
    let path = path.replacen("/src", "", 1).replacen("/crates", "", 1);
    path.strip_suffix("/lib").unwrap_or(&path).to_owned()
}

/// The code with spaces in place of comments and of what stands inside of literals. Lines stay where they are.
fn blanked(text: &str) -> String {
    let mut code = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let hidden = if code.ends_with(|c: char| c.is_ascii_alphanumeric() || c == '_') { 0 } else { hidden_len(rest) };
        let len = hidden.max(first.len_utf8());
        if hidden == 0 {
            code.push(first);
        } else {
            let blank = |letter: char| if letter == '\n' || letter == '"' { letter } else { ' ' };
            code.extend(rest[..len].chars().map(blank));
        }
        rest = &rest[len..];
    }
    code
}

/// Bytes of the comment or literal at the front of the text; 0 if there is none.
fn hidden_len(text: &str) -> usize {
    let to = |end: Option<usize>| end.unwrap_or(text.len());
    if text.starts_with("//") {
        return to(text.find('\n'));
    }
    if text.starts_with("/*") {
        return to(text.find("*/").map(|at| at + 2));
    }
    if text.starts_with('\'') || text.starts_with("b'") {
        return char_len(text);
    }
    let body = text.trim_start_matches(['b', 'c']);
    let prefix = text.len() - body.len();
    if prefix > 1 {
        return 0;
    }
    if let Some(raw) = body.strip_prefix('r') {
        let hashes = raw.len() - raw.trim_start_matches('#').len();
        let end = format!("\"{}", &raw[..hashes]);
        let Some(inside) = raw[hashes..].strip_prefix('"') else { return 0 };
        return to(inside.find(&end).map(|at| text.len() - inside.len() + at + end.len()));
    }
    match body.strip_prefix('"') {
        Some(inside) => to(closing(inside, '"').map(|at| text.len() - inside.len() + at + 1)),
        None => 0,
    }
}

/// Bytes of the character at the front of the text; 0 if it is a lifetime.
fn char_len(text: &str) -> usize {
    let inside = text.trim_start_matches('b').get(1..).unwrap_or_default();
    let mut letters = inside.chars();
    let is_char = matches!((letters.next(), letters.next()), (Some('\\'), _) | (Some(_), Some('\'')));
    let end = closing(inside, '\'').filter(|_| is_char);
    end.map_or(0, |at| text.len() - inside.len() + at + 1)
}

/// Where a literal ends: at the first such mark that no backslash precedes.
fn closing(inside: &str, mark: char) -> Option<usize> {
    let mut escaped = false;
    inside.char_indices().find_map(|(at, letter)| {
        let is_end = letter == mark && !escaped;
        escaped = letter == '\\' && !escaped;
        is_end.then_some(at)
    })
}

fn packages() -> Vec<String> {
    let crates = fs::read_dir(root().join("server/crates")).expect("the server's crates are there").flatten();
    let crates = crates.map(|entry| format!("server/crates/{}", entry.file_name().to_string_lossy()));
    PACKAGES.iter().map(|package| package.to_string()).chain(crates).collect()
}

/// The sources of all packages, which the tests of this file share.
fn sources() -> &'static [Source] {
    static SOURCES: LazyLock<Vec<Source>> = LazyLock::new(read_sources);
    &SOURCES
}

fn read_sources() -> Vec<Source> {
    let mut files = Vec::new();
    packages().iter().for_each(|package| collect(&root().join(package), &mut files));
    files.sort();
    let named =
        files.into_iter().map(|file| file.strip_prefix(root()).expect("inside").to_string_lossy().replace('\\', "/"));
    let sources: Vec<Source> = named.map(Source::read).collect();
    assert!(sources.len() > 100, "the sources are somewhere else");
    sources
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a package's folder can be read").flatten() {
        let path = entry.path();
        // A folder with a manifest is a package of its own, and `released` holds programs of other versions.
        let is_skipped = || path.ends_with("target") || path.ends_with("released") || path.join("Cargo.toml").exists();
        if path.is_dir() && !is_skipped() {
            collect(&path, files);
        } else if path.extension().is_some_and(|ending| ending == "rs") {
            files.push(path);
        }
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("the package is in server/crates")
}

fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

// --- this file's own tests

#[test]
fn comments_and_literals_are_blanked() {
    for (text, code) in [
        ("a // crate::net", "a              "),
        ("a /* b\nc */ d", "a     \n     d"),
        ("f(\"crate::x\", 1)", "f(\"        \", 1)"),
        (r##"r#"a"b"# + c"##, "  \" \" \"  + c"),
        (r"'\'' + b'x' + &'a str", "     +      + &'a str"),
        (r#""\\" x"#, "\"  \" x"),
        ("for r in b {}", "for r in b {}"),
    ] {
        assert_eq!(blanked(text), code, "{text}");
    }
}

#[test]
fn layers_are_found_in_paths() {
    let layers = |line: &str, depth| layers_in(line, depth).collect::<Vec<_>>();
    assert_eq!(layers("use crate::observe::latency;", 2), ["observe"]);
    assert_eq!(layers("let x = crate::store::Key { place: crate::net::y() };", 2), ["store", "net"]);
    assert_eq!(layers("use super::super::store::Key;", 2), ["store"]);
    assert_eq!(layers("use super::words::Words;", 2), [""; 0]);
    assert_eq!(layers("pub(crate) fn f() {}", 2), [""; 0]);
    assert_eq!(layers("use crate::{base, net};", 2), ["a group of layers in braces"]);
}

#[test]
fn files_are_modules() {
    assert_eq!(module("server/src/store/mod.rs"), "server/store");
    assert_eq!(module("server/src/store/lock.rs"), "server/store/lock");
    assert_eq!(module("server/src/lib.rs"), "server");
    assert_eq!(module("server/crates/store/src/lib.rs"), "server/store");
    assert_eq!(module("server/crates/store/src/stripe/chain.rs"), "server/store/stripe/chain");
    assert_eq!(module("tests/tests/strings.rs"), "tests/tests/strings");
    assert_eq!(module("tests/src/client.rs"), "tests/client");
}
