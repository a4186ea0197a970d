//! Finds the modules that a file imports, and the cycles among them.

use super::source::{Source, role, words};
use std::collections::BTreeSet;

/// A use of one module of a layer by another one. The layer's root file is the module with the layer's name.
pub struct Import<'a> {
    pub source: &'a Source,
    pub line: usize,
    /// Such as `server/engine/clients`, or `server/engine` for the root.
    pub from: String,
    pub to: String,
}

/// The imports between the top-level modules of a layer, given all its files.
pub fn between_siblings<'a>(layer: &str, files: &[&'a Source]) -> Vec<Import<'a>> {
    let root: Vec<&str> = layer.split('/').collect();
    let module_of = |source: &'a Source| source.module.split('/').collect::<Vec<_>>();
    let children: BTreeSet<&str> =
        files.iter().filter_map(|source| module_of(source).get(root.len()).copied()).collect();
    let sibling = |path: &[&str]| match path.strip_prefix(&root[..])? {
        [child, ..] if children.contains(child) => Some(format!("{layer}/{child}")),
        _ => Some(layer.to_owned()),
    };
    let mut imports = Vec::new();
    for &source in files {
        let module = module_of(source);
        let from = sibling(&module).expect("the file is in the layer");
        let crate_depth = if role(&source.file).is_some() { 2 } else { 1 };
        for (line, path) in paths(&source.code, &module, crate_depth) {
            if let Some(to) = sibling(&path).filter(|to| *to != from) {
                imports.push(Import { source, line, from: from.clone(), to });
            }
        }
    }
    imports
}

/// The shortest chain of imports from one module to another, including both.
pub fn chain<'a>(imports: &BTreeSet<(&'a str, &'a str)>, from: &'a str, to: &str) -> Option<Vec<&'a str>> {
    let mut seen = BTreeSet::from([from]);
    let mut chains = std::collections::VecDeque::from([vec![from]]);
    while let Some(chain) = chains.pop_front() {
        let last = chain[chain.len() - 1];
        if last == to {
            return Some(chain);
        }
        for &(_, next) in imports.iter().filter(|(importer, _)| *importer == last) {
            if seen.insert(next) {
                chains.push_back([&chain[..], &[next]].concat());
            }
        }
    }
    None
}

/// A word or a punctuation mark that matters in paths, with its line.
type Token<'a> = (usize, &'a str);

fn tokens(code: &str) -> Vec<Token<'_>> {
    let mut all = Vec::new();
    for (index, line) in code.lines().enumerate() {
        let marks = line.match_indices("::").chain(line.match_indices(['{', '}', ',', ';', '*', '<']));
        let mut found: Vec<(usize, &str)> = words(line).chain(marks).collect();
        found.sort_unstable();
        all.extend(found.into_iter().map(|(_, token)| (index + 1, token)));
    }
    all
}

/// The paths in the code of a module, with their lines. Unit tests are left out. `crate` stands for the first
/// `crate_depth` parts of the module.
///
/// A path that starts with neither `crate` nor `super` counts as one into the module itself.
fn paths<'a>(code: &'a str, module: &[&'a str], crate_depth: usize) -> Vec<(usize, Vec<&'a str>)> {
    let tokens = tokens(code);
    let (mut rest, mut all) = (&tokens[..], Vec::new());
    // For each open brace, the inline module that it belongs to.
    let mut open: Vec<Option<&str>> = Vec::new();
    while let [(line, first), after @ ..] = rest {
        match (*first, after) {
            ("mod", [(_, name), (_, "{"), inside @ ..]) => {
                open.push(Some(name));
                rest = inside;
                continue;
            }
            ("{", _) => open.push(None),
            ("}", _) => _ = open.pop(),
            (_, [(_, "::"), ..]) if !open.contains(&Some("tests")) => {
                let here = module.iter().copied().chain(open.iter().flatten().copied()).collect();
                all.extend(read_path(&mut rest, here, crate_depth).into_iter().map(|path| (*line, path)));
                continue;
            }
            _ => {}
        }
        rest = after;
    }
    all
}

/// Takes a path from the front of the tokens. One with a group in braces stands for several.
fn read_path<'a>(rest: &mut &[Token<'a>], mut path: Vec<&'a str>, crate_depth: usize) -> Vec<Vec<&'a str>> {
    while let Some(&(_, token)) = rest.split_off_first() {
        match token {
            "{" => return read_group(rest, &path, crate_depth),
            "crate" => path.truncate(crate_depth),
            "super" => _ = path.pop(),
            "self" => {}
            name => path.push(name),
        }
        let [(_, "::"), after @ ..] = *rest else { break };
        *rest = after;
    }
    vec![path]
}

/// Takes the paths up to the closing brace of a group.
fn read_group<'a>(rest: &mut &[Token<'a>], prefix: &[&'a str], crate_depth: usize) -> Vec<Vec<&'a str>> {
    let mut all = Vec::new();
    loop {
        match *rest {
            [] => return all,
            [(_, "}"), after @ ..] => {
                *rest = after;
                return all;
            }
            [(_, ","), after @ ..] | [(_, "as"), _, after @ ..] => *rest = after,
            _ => all.extend(read_path(rest, prefix.to_vec(), crate_depth)),
        }
    }
}

#[test]
fn paths_start_at_the_root_of_the_crate() {
    let found = |code| paths(code, &["engine", "acl"], 1).iter().map(|(_, path)| path.join("::")).collect::<Vec<_>>();
    assert_eq!(
        found("use crate::{self, a::{B, C as D},\n e};"),
        ["engine", "engine::a::B", "engine::a::C", "engine::e"]
    );
    assert_eq!(found("fn f() { super::row::g(user::H) }"), ["engine::row::g", "engine::acl::user::H"]);
    assert_eq!(found("mod linux { use super::A; } use super::B;"), ["engine::acl::A", "engine::B"]);
    assert_eq!(found("mod tests { use crate::net::{A, B}; } pub(super) fn f() {}"), [""; 0]);
}

#[test]
fn chains_follow_imports() {
    let imports = BTreeSet::from([("a", "b"), ("b", "c"), ("c", "b")]);
    assert_eq!(chain(&imports, "a", "c"), Some(vec!["a", "b", "c"]));
    assert_eq!(chain(&imports, "c", "a"), None);
}
