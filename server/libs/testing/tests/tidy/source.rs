//! Reads the sources of the workspace, with comments and literals blanked.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The folders of crates under `server/`, from the bottom up.
pub const ROLES: &[&str] = &["libs", "storage", "cluster", "core", "features", "tools"];

/// The packages of the workspace, beside those in [`ROLES`].
const PACKAGES: &[&str] = &["server", "client", "client/wire", "benches", "tests", "tests/network"];

pub struct Source {
    /// From the root of the workspace.
    pub file: String,
    /// The package and the module, such as `server/store/lock`; `server` alone for a crate's root. A file outside of
    /// `src` has its folder: `tests/tests/strings`.
    pub module: String,
    pub text: String,
    /// The text with comments and the insides of literals blanked, line by line as long as it.
    pub code: String,
}

impl Source {
    fn read(file: String) -> Source {
        let text = read(&file);
        let code = blanked(&text);
        Source { module: module(&file), file, text, code }
    }

    /// The first part of the module's path inside its package.
    pub fn top(&self) -> &str {
        self.module.split('/').nth(1).unwrap_or_default()
    }

    /// Whether the file is this module, or one inside it.
    pub fn is_in(&self, module: &str) -> bool {
        self.module.strip_prefix(module).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Numbered from 1.
    pub fn code_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        self.code.lines().enumerate().map(|(index, line)| (index + 1, line))
    }

    pub fn line(&self, number: usize) -> &str {
        self.code.lines().nth(number - 1).unwrap_or_default()
    }

    pub fn lines_with_word(&self, word: &str) -> Vec<usize> {
        self.code_lines()
            .filter(|(_, line)| words(line).any(|(_, found)| found == word))
            .map(|(line, _)| line)
            .collect()
    }

    /// The lines that name a crate: its name at the front of a path, or alone behind `use`.
    pub fn naming<'a>(&'a self, name: &'a str) -> impl Iterator<Item = usize> + 'a {
        let names = move |line: &str| {
            words(line).any(|(at, word)| {
                let (before, after) = (line[..at].trim_end(), &line[at + word.len()..]);
                let is_first = !before.ends_with("::") && !before.ends_with('.');
                word == name && is_first && (after.starts_with("::") || before.ends_with("use"))
            })
        };
        self.code_lines().filter(move |(_, line)| names(line)).map(|(line, _)| line)
    }

    /// Whether the file holds nothing but tests.
    pub fn is_test(&self) -> bool {
        self.file.split('/').any(|part| ["tests", "tests.rs", "testing.rs", "simulation"].contains(&part))
    }

    pub fn lines_without_tests(&self) -> usize {
        let tests = "\n#[cfg(test)]\nmod tests {";
        self.code.find(tests).map_or(self.code.as_str(), |at| &self.code[..at]).lines().count()
    }
}

/// The words of a line of code, with their places.
pub fn words(line: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    line.split(move |letter| !is_part(letter))
        .filter(|word| !word.is_empty())
        .map(move |word| (word.as_ptr() as usize - line.as_ptr() as usize, word))
}

/// The entry of [`ROLES`] that a path from the root of the workspace is in.
pub fn role(path: &str) -> Option<&'static str> {
    let folder = path.strip_prefix("server/")?.split('/').next()?;
    ROLES.iter().copied().find(|role| *role == folder)
}

fn module(file: &str) -> String {
    let path = file.trim_end_matches(".rs");
    let path = path.strip_suffix("/mod").unwrap_or(path);
    let mut path = path.replacen("/src", "", 1);
    if let Some(role) = role(file) {
        path = path.replacen(&format!("/{role}"), "", 1);
    }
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

pub fn packages() -> Vec<String> {
    let mut packages: Vec<String> = PACKAGES.iter().map(ToString::to_string).collect();
    for role in ROLES {
        for entry in fs::read_dir(root().join("server").join(role)).expect("each role has a folder").flatten() {
            packages.push(format!("server/{role}/{}", entry.file_name().to_string_lossy()));
        }
    }
    packages
}

/// The sources of all packages, which all tests share.
pub fn sources() -> &'static [Source] {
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

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("the package is in server/libs")
}

pub fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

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
fn files_are_modules() {
    assert_eq!(module("server/src/store/mod.rs"), "server/store");
    assert_eq!(module("server/src/store/lock.rs"), "server/store/lock");
    assert_eq!(module("server/src/lib.rs"), "server");
    assert_eq!(module("server/storage/store/src/lib.rs"), "server/store");
    assert_eq!(module("server/storage/store/src/stripe/chain.rs"), "server/store/stripe/chain");
    assert_eq!(module("server/cluster/cluster/src/topology.rs"), "server/cluster/topology");
    assert_eq!(module("tests/tests/strings.rs"), "tests/tests/strings");
    assert_eq!(module("tests/src/client.rs"), "tests/client");
}
