//! Writes changed settings back to a `node.toml`.

use super::table::SettingId;
use super::value::{RuleLine, SettingValue};
use super::{quoting, toml_file};
use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, RawString, Table, TableLike, Value};
use toml_parser::lexer::TokenKind;

/// Returns the text with the given settings changed. All other lines and comments are preserved.
///
/// `None` if the text is not TOML, or if its structure does not allow the change. The caller parses the result and
/// compares the values.
pub fn rewrite(text: &str, changes: &[(SettingId, SettingValue)]) -> Option<String> {
    let mut document: DocumentMut = text.parse().ok()?;
    // In a file without settings, all comments count as its end.
    let mut new = if document.is_empty() { std::mem::take(&mut document).to_string() } else { String::new() };
    for (id, value) in changes {
        match (item_of(&mut document, *id), value) {
            (Some(Item::ArrayOfTables(tables)), SettingValue::Rules(rules)) => set_rules(tables, rules)?,
            (Some(item), _) => replace(item, literal(value)),
            (None, SettingValue::Rules(rules)) if !rules.is_empty() => {
                document.insert("rule", Item::ArrayOfTables(rules.iter().map(rule_table).collect()));
            }
            (None, _) => {
                let table = document.entry(id.row().table).or_insert_with(toml_edit::table);
                table.as_table_like_mut()?.insert(id.row().key(), Item::Value(literal(value)));
            }
        }
    }
    if !new.is_empty() && !new.ends_with('\n') {
        new.push('\n');
    }
    new += &document.to_string();
    // Comments whose subject is gone go to the end.
    let kept: HashSet<&str> = comments(&new).collect();
    let lost: Vec<&str> = comments(text).filter(|comment| !kept.contains(comment)).collect();
    Some(if lost.is_empty() { new } else { format!("{new}\n{}\n", lost.join("\n")) })
}

fn comments(text: &str) -> impl Iterator<Item = &str> {
    let tokens = toml_parser::Source::new(text).lex().filter(|token| token.kind() == TokenKind::Comment);
    tokens.map(|token| &text[token.span().start()..token.span().end()])
}

/// The value of a setting, at the top or in a table.
fn item_of(document: &mut DocumentMut, id: SettingId) -> Option<&mut Item> {
    let row = id.row();
    let names: Vec<&str> = row.names().collect();
    if let Some(key) = find_key(document.as_table(), &names) {
        return document.get_mut(&key);
    }
    let names = [&[row.key()], &names[..]].concat();
    let (title, key) = [row.table, "redis"].into_iter().find_map(|title| {
        let title = find_key(document.as_table(), &[title])?;
        let key = find_key(document[&title].as_table_like()?, &names)?;
        Some((title, key))
    })?;
    Some(&mut document[&title][&key])
}

/// The key with one of these names, as the file spells it.
fn find_key(table: &dyn TableLike, names: &[&str]) -> Option<String> {
    let (key, _) = table.iter().find(|(key, _)| names.iter().any(|name| key.eq_ignore_ascii_case(name)))?;
    Some(key.to_owned())
}

/// Keeps the spaces and the comment around the old value.
fn replace(item: &mut Item, mut new: Value) {
    if let Some(old) = item.as_value() {
        new.decor_mut().clone_from(old.decor());
    }
    if let (Some(old), Some(new)) = (item.as_array(), new.as_array_mut()) {
        keep_lines(old, new);
    }
    *item = Item::Value(new);
}

/// Gives each item a line, if the old array has several. An item keeps the comments above and beside the old item with the same
/// first word, which is the name of a user or the prefix of a rule.
fn keep_lines(old: &Array, new: &mut Array) {
    let text = |raw: Option<&RawString>| raw.and_then(RawString::as_str).unwrap_or_default().to_owned();
    let name = |item: &Value| Some(item.as_str()?.split(' ').next()?.to_owned());
    // The text before each item, and after the last one. Its first line belongs to the previous item.
    let gaps: Vec<String> = (0..=old.len())
        .map(|at| {
            let previous = at.checked_sub(1).and_then(|at| old.get(at)?.decor().suffix());
            text(previous) + &text(old.get(at).map_or(Some(old.trailing()), |item| item.decor().prefix()))
        })
        .collect();
    let Some(gaps) = gaps.iter().map(|gap| gap.split_once('\n')).collect::<Option<Vec<(&str, &str)>>>() else { return };
    let mut unmatched: Vec<Option<String>> = old.iter().map(name).collect();
    let indent = gaps[0].1.rsplit('\n').next().unwrap_or_default();
    let mut beside = gaps[0].0;
    for item in new.iter_mut() {
        let old_at = unmatched.iter().position(|old| old.is_some() && *old == name(item));
        let (above, next_beside) = old_at.map_or((indent, ""), |at| (gaps[at].1, gaps[at + 1].0));
        if let Some(at) = old_at {
            unmatched[at] = None;
        }
        item.decor_mut().set_prefix(format!("{beside}\n{above}"));
        beside = next_beside;
    }
    new.set_trailing_comma(true);
    new.set_trailing(format!("{beside}\n{}", gaps[old.len()].1));
}

/// Sets the cache rules. Their tables stay as they are if the rule does.
fn set_rules(tables: &mut ArrayOfTables, rules: &[RuleLine]) -> Option<()> {
    let mut missing: BTreeMap<&str, &RuleLine> = rules.iter().map(|rule| (rule.prefix.as_str(), rule)).collect();
    for mut table in std::mem::take(tables) {
        let words = rule_words(&table)?;
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        // The first table of a prefix gets all its fields, so later ones are removed.
        let Some(rule) = missing.remove(*words.first()?) else { continue };
        if !RuleLine::parse(&words).is_ok_and(|old| old == *rule) {
            let fields = rule_table(rule);
            table.retain(|name, _| fields.contains_key(name));
            for (name, value) in fields {
                replace(table.entry(&name).or_insert(Item::None), value.into_value().ok()?);
            }
        }
        tables.push(table);
    }
    tables.extend(missing.into_values().map(rule_table));
    Some(())
}

/// The prefix and the fields of a table.
fn rule_words(table: &Table) -> Option<Vec<String>> {
    let [entry] = <[_; 1]>::try_from(toml_file::read(Path::new(""), &format!("[[rule]]\n{table}")).entries).ok()?;
    Some(entry.args)
}

fn rule_table(rule: &RuleLine) -> Table {
    let mut table = Table::new();
    table.insert("prefix", toml_edit::value(&rule.prefix));
    for (name, value) in rule.policy.written_fields() {
        table.insert(name, toml_edit::value(quoting::quote(&value)));
    }
    table
}

fn literal(value: &SettingValue) -> Value {
    match value {
        SettingValue::Switch(on) => Value::from(*on),
        SettingValue::Whole(number) => Value::from(*number),
        SettingValue::OutputLimits(limits) => Value::from_iter(limits.classes().map(|(class, limit)| {
            let hard = SettingValue::Memory(limit.hard).short_text();
            let soft = SettingValue::Memory(limit.soft).short_text();
            format!("{class} {hard} {soft} {}", limit.soft_seconds)
        })),
        SettingValue::SavePoints(points) => points.iter().map(|point| point.args().join(" ")).collect(),
        SettingValue::Choices(_)
        | SettingValue::Addresses(_)
        | SettingValue::Renames(_)
        | SettingValue::SitePeers(_) => Value::from_iter(value.args()),
        SettingValue::Rules(rules) => rules.iter().map(RuleLine::line).collect(),
        SettingValue::Users(users) => users.iter().map(|user| user.line()).collect(),
        SettingValue::Percentiles(percentiles) => percentiles.iter().copied().collect(),
        SettingValue::Memory(_)
        | SettingValue::Percent(_)
        | SettingValue::Choice(_)
        | SettingValue::Text(_)
        | SettingValue::Events(_)
        | SettingValue::FileMode(_) => Value::from(value.short_text()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::HostResources;
    use crate::table;
    use crate::value::UserLine;

    fn rewritten(text: &str, name: &str, value: SettingValue) -> String {
        rewrite(text, &[(table::find(name).unwrap(), value)]).unwrap()
    }

    #[test]
    fn a_rewrite_preserves_other_lines() {
        let text = "# mine\n[network]\nport = 7000 # the port\n\n[memory]\n# much\nmaxmemory = \"1gb\"  # enough\n";
        let text = rewritten(text, "maxmemory", SettingValue::Memory(5 << 20));
        let text = rewritten(&text, "timeout", SettingValue::Whole(4));
        let text = rewritten(&text, "maxclients", SettingValue::Whole(7));
        assert_eq!(
            text,
            "# mine\n[network]\nport = 7000 # the port\ntimeout = 4\n\n[memory]\n# much\nmaxmemory = \"5mb\"  # enough\n\n\
             [clients]\nmaxclients = 7\n"
        );
    }

    #[test]
    fn no_line_of_comment_is_lost() {
        let rule = RuleLine::parse(&["a:", "negative-ttl", "40s", "absent-value", "none"]).unwrap();
        let text = "[[rule]]\nprefix = 'a:'\n# short\nnegative-ttl = '5s' # why\n# gone\nlease = true\n";
        let text = rewritten(text, "rule", SettingValue::Rules(vec![rule]));
        assert!(text.contains("# short\nnegative-ttl = \"40s\" # why\n") && text.ends_with("\n# gone\n"), "{text}");
        assert_eq!(rewritten("# mine", "timeout", SettingValue::Whole(4)), "# mine\n[network]\ntimeout = 4\n");
    }

    #[test]
    fn the_items_of_an_array_keep_their_comments() {
        let users = |names: &[&str]| {
            SettingValue::Users(names.iter().map(|name| UserLine::parse(&[name, "off"]).unwrap()).collect())
        };
        let text = "user = [ # all\n  # shop\n  'b on', # ticket 1\n  'c on', # ticket 2\n  'd on' # ticket 3\n]\n";
        assert_eq!(
            rewritten(text, "user", users(&["a", "b", "d"])),
            "user = [ # all\n  \"a off\",\n  # shop\n  \"b off\", # ticket 1\n  \"d off\", # ticket 3\n]\n\n# ticket 2\n"
        );
        let emptied = rewritten(text, "user", users(&[]));
        assert!(emptied.parse::<DocumentMut>().is_ok() && comments(&emptied).count() == 5, "{emptied}");
        let two_on_a_line = "user = ['a on', 'b on', # both\n]\n";
        assert_eq!(rewritten(two_on_a_line, "user", users(&["a"])), "user = [\"a off\"]\n\n# both\n");
    }

    #[test]
    fn a_rewrite_supports_inline_and_dotted_tables() {
        let dotted = rewritten("network.port = 7000\n", "timeout", SettingValue::Whole(4));
        assert_eq!(dotted, "network.port = 7000\nnetwork.timeout = 4\n");
        let inline = rewritten("network = { port = 7000 }\n", "port", SettingValue::Whole(4));
        assert_eq!(inline, "network = { port = 4 }\n");
    }

    #[test]
    fn rewritten_values_parse_back() {
        let machine = HostResources { memory: 1 << 33, cores: 3 };
        for id in SettingId::all() {
            let value = id.row().kind.default(&machine);
            let text = rewrite("", &[(id, value.clone())]).unwrap();
            let parsed = toml_file::read(Path::new("node.toml"), &text);
            assert!(parsed.errors.is_empty(), "{text}: {:?}", parsed.errors);
            let words: Vec<&str> = parsed.entries[0].args.iter().map(String::as_str).collect();
            assert_eq!(id.row().kind.check(&words, &value, &machine), Ok(value), "{text}");
        }
    }
}
