//! Writes changed settings back to a `node.toml`.

use super::table::SettingId;
use super::value::{RuleLine, SettingValue};
use super::{quoting, toml_file};
use std::collections::BTreeMap;
use std::path::Path;
use toml_edit::{ArrayOfTables, DocumentMut, Item, Table, TableLike, Value};

/// Returns the text with the given settings changed. All other lines and comments are preserved.
///
/// `None` if the text is not TOML, or if its structure does not allow the change. The caller parses the result and
/// compares the values.
pub fn rewrite(text: &str, changes: &[(SettingId, SettingValue)]) -> Option<String> {
    let mut document: DocumentMut = text.parse().ok()?;
    for (id, value) in changes {
        match (item_of(&mut document, *id), value) {
            (Some(Item::ArrayOfTables(tables)), SettingValue::Rules(rules)) => {
                let comments = set_rules(tables, rules)?;
                document.set_trailing(comments + document.trailing().as_str()?);
            }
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
    Some(document.to_string())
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
    *item = Item::Value(new);
}

/// Sets the cache rules. Their tables stay as they are if the rule does. Returns the comments above removed tables.
fn set_rules(tables: &mut ArrayOfTables, rules: &[RuleLine]) -> Option<String> {
    let mut missing: BTreeMap<&str, &RuleLine> = rules.iter().map(|rule| (rule.prefix.as_str(), rule)).collect();
    let mut comments = String::new();
    for mut table in std::mem::take(tables) {
        let words = rule_words(&table)?;
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        // The first table of a prefix gets all its fields, so later ones are removed.
        let Some(rule) = missing.remove(*words.first()?) else {
            let above = table.decor().prefix().and_then(|prefix| prefix.as_str());
            comments.extend(above.filter(|text| text.contains('#')));
            continue;
        };
        if !RuleLine::parse(&words).is_ok_and(|old| old == *rule) {
            table.clear();
            table.extend(rule_table(rule));
        }
        tables.push(table);
    }
    tables.extend(missing.into_values().map(rule_table));
    Some(comments)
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
