//! Compares documents with a plain tree, on random paths and edits.

use super::{document, path};
use crate::pages::PAGED_MIN;
use crate::{Arithmetic, Condition, Document};
use larder_testing::Random;
use std::cmp::Reverse;
use std::sync::LazyLock;

const KEYS: [&str; 5] = ["a", "id", "name", "tags", "a_key_that_is_too_long_for_the_table_of_shared_keys"];

/// Elements have empty keys.
#[derive(Clone)]
enum Tree {
    Scalar(String),
    Array(Vec<(&'static str, Tree)>),
    Object(Vec<(&'static str, Tree)>),
}

/// The positions of the children that lead to a value.
type Route = Vec<usize>;

impl Tree {
    fn random(random: &mut Random, depth: usize) -> Tree {
        let text = match random.below(if depth == 0 { 4 } else { 12 }) {
            0 => ["null", "true", "false", "-0.0", "19.99", "0.30000000000000004"][random.below(6)].to_owned(),
            1 => ((random.next() as i64) >> (8 + random.below(56))).to_string(),
            2 => random.below(10).to_string(),
            3 => format!("\"{}\"", "x".repeat([0, 22, 120, 254][random.below(4)] + random.below(3))),
            4..8 => return Tree::Array((0..random.below(5)).map(|_| ("", Tree::random(random, depth - 1))).collect()),
            _ => {
                let keys: Vec<_> = KEYS.into_iter().filter(|_| random.once_in(2)).collect();
                return Tree::Object(keys.into_iter().map(|key| (key, Tree::random(random, depth - 1))).collect());
            }
        };
        Tree::Scalar(text)
    }

    fn text(&self) -> String {
        match self {
            Tree::Scalar(text) => text.clone(),
            Tree::Array(all) => format!("[{}]", all.iter().map(|(_, tree)| tree.text()).collect::<Vec<_>>().join(",")),
            Tree::Object(all) => {
                let members: Vec<_> = all.iter().map(|(key, tree)| format!("\"{key}\":{}", tree.text())).collect();
                format!("{{{}}}", members.join(","))
            }
        }
    }

    fn children(&self) -> &[(&'static str, Tree)] {
        match self {
            Tree::Scalar(_) => &[],
            Tree::Array(all) | Tree::Object(all) => all,
        }
    }

    fn integer(&self) -> Option<i64> {
        if let Tree::Scalar(text) = self { text.parse().ok() } else { None }
    }

    fn at(&self, route: &[usize]) -> &Tree {
        route.iter().fold(self, |tree, &index| &tree.children()[index].1)
    }

    fn at_mut(&mut self, route: &[usize]) -> &mut Tree {
        route.iter().fold(self, |tree, &index| match tree {
            Tree::Array(all) | Tree::Object(all) => &mut all[index].1,
            Tree::Scalar(_) => panic!("a route leads through containers"),
        })
    }

    fn descendants(&self, route: &[usize]) -> Vec<Route> {
        let below = (0..self.at(route).children().len()).flat_map(|index| self.descendants(&child(route, index)));
        std::iter::once(route.to_vec()).chain(below).collect()
    }

    fn merge(&mut self, patch: &Tree) {
        let Tree::Object(changes) = patch else {
            *self = patch.clone();
            return;
        };
        let mut members = if let Tree::Object(members) = self { std::mem::take(members) } else { Vec::new() };
        for (key, change) in changes {
            let position = members.iter().position(|(other, _)| other == key).unwrap_or(members.len());
            if position == members.len() {
                members.push((*key, Tree::Array(Vec::new())));
            }
            members[position].1.merge(change);
            if change.text() == "null" {
                members.swap_remove(position);
            }
        }
        *self = Tree::Object(members);
    }
}

fn child(route: &[usize], index: usize) -> Route {
    [route, &[index][..]].concat()
}

/// A random path, and its matches.
fn random_path(random: &mut Random, tree: &Tree) -> (String, Vec<Route>) {
    let mut text = "$".to_owned();
    let mut routes = vec![Route::new()];
    for _ in 0..1 + random.below(3) {
        if random.once_in(3) {
            text.push_str("..");
            routes = routes.iter().flat_map(|route| tree.descendants(route)).collect();
        }
        let choice = random.below(7);
        let key = KEYS[random.below(KEYS.len())];
        text.push_str(
            &["[*]", "['K']", "['K','id']", "[-1]", "[1,0,1]", "[1::2]", "[?(@.K)]"][choice].replace('K', key),
        );
        let select = |parent: &Tree| -> Vec<usize> {
            let all = 0..parent.children().len();
            let find = |tree: &Tree, key: &str| tree.children().iter().position(|(other, _)| *other == key);
            match choice {
                0 => all.collect(),
                1 => find(parent, key).into_iter().collect(),
                2 => find(parent, key).into_iter().chain(find(parent, "id")).collect(),
                6 => all.filter(|&index| find(parent.at(&[index]), key).is_some()).collect(),
                _ if !matches!(parent, Tree::Array(_)) => Vec::new(),
                3 => all.rev().take(1).collect(),
                4 => [1, 0, 1].into_iter().filter(|index| all.contains(index)).collect(),
                _ => all.skip(1).step_by(2).collect(),
            }
        };
        let mut next = Vec::new();
        for route in &routes {
            next.extend(select(tree.at(route)).into_iter().map(|index| child(route, index)));
        }
        routes = next;
    }
    (text, routes)
}

fn outermost(routes: &[Route]) -> Vec<Route> {
    let is_nested = |route: &Route| routes.iter().any(|other| other.len() < route.len() && route.starts_with(other));
    let mut outer: Vec<Route> = routes.iter().filter(|route| !is_nested(route)).cloned().collect();
    outer.sort();
    outer.dedup();
    outer
}

/// Changes the arrays among the matches, inner and later ones first.
fn each_array<T: Clone>(
    tree: &mut Tree,
    routes: &[Route],
    mut change: impl FnMut(&mut Vec<(&'static str, Tree)>) -> T,
) -> Vec<Option<T>> {
    let mut ranks: Vec<usize> = (0..routes.len()).collect();
    ranks.sort_by_key(|&rank| Reverse(&routes[rank]));
    let mut results = vec![None; routes.len()];
    for rank in ranks {
        if let Tree::Array(elements) = tree.at_mut(&routes[rank]) {
            results[rank] = Some(change(elements));
        }
    }
    results
}

fn append_yz(tree: &mut Tree, routes: &[Route]) {
    for route in routes {
        if let Tree::Scalar(text) = tree.at_mut(route)
            && text.starts_with('"')
        {
            text.insert_str(text.len() - 1, "yz");
        }
    }
}

fn edit(random: &mut Random, tree: &mut Tree, actual: &mut Document, text: &str, routes: &[Route]) {
    let path = path(text);
    let value = Tree::random(random, 2);
    let values = [document(&value.text())];
    let outer = outermost(routes);
    match random.below(9) {
        0 => {
            assert_eq!(actual.set(&path, &values[0], Condition::IfPresent), Ok(!routes.is_empty()));
            for route in &outer {
                *tree.at_mut(route) = value.clone();
            }
        }
        1 if !routes.is_empty() && outer.len() == routes.len() => {
            assert_eq!(actual.merge(&path, &values[0]), Ok(true));
            for route in &outer {
                tree.at_mut(route).merge(&value);
            }
        }
        2 => {
            assert_eq!(actual.delete(&path), Ok(outer.len()));
            // Deepest first, so that no route changes before its turn.
            let mut doomed: Vec<_> = outer
                .iter()
                .filter_map(|route| route.split_last())
                .map(|(&index, parent)| {
                    (Reverse(parent.len()), tree.at(parent).children()[index].0, Reverse(index), parent)
                })
                .collect();
            doomed.sort();
            for (_, key, Reverse(index), parent) in doomed {
                match tree.at_mut(parent) {
                    Tree::Array(all) => drop(all.remove(index)),
                    Tree::Object(all) => {
                        drop(all.swap_remove(all.iter().position(|(other, _)| *other == key).unwrap()))
                    }
                    Tree::Scalar(_) => panic!("a parent is a container"),
                }
            }
        }
        3 => {
            let expected = each_array(tree, routes, |all| {
                all.push(("", value.clone()));
                all.len()
            });
            assert_eq!(actual.append_to_arrays(&path, &values), Ok(expected));
        }
        4 => {
            let is_empty = |route: &Route| tree.at(route).text() == "[]";
            let must_fail = routes.iter().any(is_empty);
            let result = actual.insert_into_arrays(&path, -1, &values).ok();
            let insert = |all: &mut Vec<(&'static str, Tree)>| {
                all.insert(all.len() - 1, ("", value.clone()));
                all.len()
            };
            assert_eq!(result, (!must_fail).then(|| each_array(tree, routes, insert)));
        }
        5 => {
            let expected = each_array(tree, routes, |all| all.pop().map(|(_, last)| document(&last.text())));
            assert_eq!(actual.pop_from_arrays(&path, -1), Ok(expected));
        }
        6 => {
            let expected = each_array(tree, routes, |all| {
                *all = all.iter().skip(1).take(2).cloned().collect();
                all.len()
            });
            assert_eq!(actual.trim_arrays(&path, 1, 2), Ok(expected));
        }
        7 => {
            actual.append_to_strings(&path, b"\"yz\"").unwrap();
            append_yz(tree, routes);
        }
        _ if routes.iter().all(|route| !matches!(tree.at(route), Tree::Scalar(text) if text.contains('.'))) => {
            actual.calculate(&path, Arithmetic::Add, b"250").unwrap();
            for route in routes {
                if let Some(integer) = tree.at(route).integer() {
                    *tree.at_mut(route) = Tree::Scalar((integer + 250).to_string());
                }
            }
        }
        _ => {}
    }
}

#[test]
fn random_edits_agree_with_a_tree() {
    for seed in larder_testing::seeds(1000) {
        let mut random = Random::new(seed);
        let mut tree = Tree::Array((0..3).map(|_| ("", Tree::random(&mut random, 3))).collect());
        let mut actual = document(&tree.text());
        for _ in 0..20 {
            let before = tree.text();
            let (text, routes) = random_path(&mut random, &tree);
            if routes.len() > 100 || before.len() > 20_000 {
                continue;
            }
            // The harness shows it if an assertion fails.
            println!("seed {seed}: {text}");
            let found: Vec<_> = actual.root().select(&path(&text)).unwrap().iter().map(ToString::to_string).collect();
            assert_eq!(found, routes.iter().map(|route| tree.at(route).text()).collect::<Vec<_>>(), "in {before}");
            edit(&mut random, &mut tree, &mut actual, &text, &routes);
            assert_eq!(actual.to_string(), tree.text(), "from {before}");
        }
    }
}

/// The keys of large objects.
fn key(number: usize) -> &'static str {
    static ALL: LazyLock<Vec<String>> = LazyLock::new(|| (0..2000).map(|number| format!("k{number}")).collect());
    &ALL[number % ALL.len()]
}

/// Containers around the size at which they get pages, nested in one another `depth` times.
fn large(random: &mut Random, depth: usize) -> Tree {
    let count = PAGED_MIN - 10 + random.below(300);
    let mut children: Vec<_> = (0..count).map(|number| (key(number), Tree::random(random, 0))).collect();
    for _ in 0..2 * depth.min(1) {
        children[random.below(count)].1 =
            Tree::Array(vec![("", large(random, depth - 1)), ("", Tree::random(random, 1))]);
    }
    if random.once_in(2) {
        Tree::Object(children)
    } else {
        Tree::Array(children.into_iter().map(|(_, tree)| ("", tree)).collect())
    }
}

fn path_of(tree: &Tree, route: &[usize]) -> String {
    let step = |depth: usize| match tree.at(&route[..depth]) {
        Tree::Object(members) => format!("['{}']", members[route[depth]].0),
        _ => format!("[{}]", route[depth]),
    };
    "$".to_owned() + &(0..route.len()).map(step).collect::<String>()
}

/// Adds or removes children of a container, mostly at one end or at `hot`.
fn reshape(random: &mut Random, container: &mut Tree, actual: &mut Document, text: &str, hot: usize) {
    let length = container.children().len();
    let index = [0, length, hot.min(length), random.below(length + 1)][random.below(4)];
    let count = if random.once_in(10) { 1 + random.below(100) } else { 1 };
    let values: Vec<Tree> = (0..count).map(|_| Tree::random(random, 1)).collect();
    let names: Vec<&str> = (random.below(2000)..).take(count).map(key).collect();
    match (container, random.below(4)) {
        (Tree::Array(all), 0 | 1) => {
            let documents: Vec<Document> = values.iter().map(|value| document(&value.text())).collect();
            assert_eq!(
                actual.insert_into_arrays(&path(text), index as i64, &documents),
                Ok(vec![Some(length + count)])
            );
            all.splice(index..index, values.into_iter().map(|value| ("", value)));
        }
        (Tree::Array(all), 2) => {
            let popped = document(&all.remove(index.min(length - 1)).1.text());
            assert_eq!(actual.pop_from_arrays(&path(text), index as i64), Ok(vec![Some(Some(popped))]));
        }
        (Tree::Array(all), _) if random.once_in(2) => {
            let removed = index.min(length - 1)..(index + count).min(length);
            assert_eq!(actual.delete(&path(&format!("{text}[{}:{}]", removed.start, removed.end))), Ok(removed.len()));
            all.drain(removed);
        }
        (Tree::Array(all), _) => {
            assert_eq!(actual.trim_arrays(&path(text), count as i64 - 1, -2), Ok(vec![Some(length - count)]));
            *all = all[count - 1..length - 1].to_vec();
        }
        (Tree::Object(all), 0) => {
            let (name, _) = all.swap_remove(index.min(length - 1));
            assert_eq!(actual.delete(&path(&format!("{text}.{name}"))), Ok(1));
            assert!(actual.root().select(&path(&format!("{text}.{name}"))).unwrap().is_empty());
        }
        (Tree::Object(all), 1) => {
            let member = format!("{text}.{}", names[0]);
            assert_eq!(actual.set(&path(&member), &document(&values[0].text()), Condition::Always), Ok(true));
            match all.iter_mut().find(|(name, _)| *name == names[0]) {
                Some((_, old)) => *old = values[0].clone(),
                None => all.push((names[0], values[0].clone())),
            }
        }
        (object, _) => {
            let patch = Tree::Object(names.into_iter().zip(values).collect());
            assert_eq!(actual.merge(&path(text), &document(&patch.text())), Ok(true));
            object.merge(&patch);
        }
    }
}

/// The routes of the containers with more than a hundred children.
fn large_containers(tree: &Tree, route: &[usize], found: &mut Vec<Route>) {
    if tree.children().len() > 100 {
        found.push(route.to_vec());
    }
    for (index, (_, inner)) in tree.children().iter().enumerate().filter(|(_, (_, inner))| !inner.children().is_empty())
    {
        large_containers(inner, &child(route, index), found);
    }
}

#[test]
fn edits_of_large_containers_agree_with_a_tree() {
    for seed in larder_testing::seeds(6) {
        println!("seed {seed}");
        let mut random = Random::new(seed);
        let mut tree = large(&mut random, 2);
        let mut actual = document(&tree.text());
        for _ in 0..30 {
            let mut routes = Vec::new();
            large_containers(&tree, &[], &mut routes);
            let Some(route) = routes.get(random.below(routes.len().max(1))) else { break };
            let text = path_of(&tree, route);
            let hot = random.below(PAGED_MIN);
            for _ in 0..random.below(200) {
                let length = tree.at(route).children().len();
                let one =
                    child(route, if random.once_in(2) { hot % length.max(1) } else { random.below(length.max(1)) });
                match random.below(100) {
                    _ if length <= 100 => break,
                    0 => {
                        let all: Vec<Route> = (0..length).map(|index| child(route, index)).collect();
                        actual.append_to_strings(&path(&format!("{text}[*]")), b"\"yz\"").unwrap();
                        append_yz(&mut tree, &all);
                    }
                    1..40 => {
                        let text = path_of(&tree, &one);
                        edit(&mut random, &mut tree, &mut actual, &text, &[one]);
                    }
                    _ => reshape(&mut random, tree.at_mut(route), &mut actual, &text, hot),
                }
            }
            let expected = tree.text();
            assert_eq!(actual.to_string(), expected);
            for (index, (_, inner)) in tree.at(route).children().iter().enumerate() {
                let found = actual.root().select(&path(&path_of(&tree, &child(route, index)))).unwrap()[0].to_string();
                assert_eq!(found, inner.text());
            }
            let fresh_bytes = document(&expected).heap_bytes();
            assert!(actual.heap_bytes() < 2 * fresh_bytes, "{} bytes instead of {fresh_bytes}", actual.heap_bytes());
        }
    }
}
