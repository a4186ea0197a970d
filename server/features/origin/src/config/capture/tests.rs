//! Mistakes in the fields for `capture`, and the ids, tags and changes that a valid file leads to.

use crate::config::{OriginFile, parse};
use larder_capture::Affected;
use std::path::Path;

const POSTGRES: &str = "[origin.shop]\nurl = 'postgres://shop@localhost/shop'\n";
const MYSQL: &str = "[origin.shop]\nurl = 'mysql://shop@localhost/shop'\n";
const SQLITE: &str = "[origin.shop]\nurl = 'sqlite:shop.db'\n";
const HTTP: &str = "[origin.shop]\nurl = 'http://localhost'\n";
const RULE: &str =
    "[[rule]]\npattern = 'p:{id}'\norigin = 'shop'\nquery = 'SELECT name FROM products WHERE id = {id}'\n";
const MAPPING: &str = "[[invalidate]]\norigin = 'shop'\ntable = 'users'\n";

#[track_caller]
fn check_error(text: &str, expected: &str) {
    let error = parse(Path::new("o.toml"), text).err().expect("the file is refused").to_string();
    assert!(error.contains(expected) && !error.contains("sesame"), "{error}");
}

fn capturing(tables: &str) -> OriginFile {
    parse(Path::new("o.toml"), &format!("{POSTGRES}capture = true\n{tables}")).unwrap()
}

/// The changes for a selection of the first target, whose id is shown as `ID`.
fn changes(tables: &str, affected: &Affected) -> String {
    let file = capturing(tables);
    let definition = file.capture_definition(&file.origins[0]);
    let mut changes = Vec::new();
    definition.targets[0].add_changes(affected, false, &mut changes);
    let texts: Vec<String> = changes.iter().map(|(_, change)| format!("{change:?}")).collect();
    texts.join(" ").replace('"', "").replace(&definition.targets[0].id, "ID")
}

fn key(part: &str, may_be_new: bool) -> Affected {
    Affected::Key { parts: vec![part.to_owned()], may_be_new }
}

#[test]
fn fields_of_origins_without_an_effect_are_refused() {
    for (origin, fields, expected) in [
        (POSTGRES, "capture = 'yes'", "o.toml:3: capture: expected true or false"),
        (POSTGRES, "audit-rate = 1", "o.toml:3: audit-rate: this field has no effect without capture"),
        (POSTGRES, "capture = false\npublication = 'a'", "o.toml:4: publication: this field has no effect"),
        (POSTGRES, "capture = true\nlisten = 'a'", "o.toml:4: listen: capture finds all changes"),
        (POSTGRES, "capture = true\ncapture-lag-max = '1ms'", "from 100ms to 1h"),
        (POSTGRES, "capture = true\npublication = \"a'b\"", "up to 63 letters"),
        (POSTGRES, "capture = true\ncapture-url = 'mysql://a@localhost/a'", "the same kind of database"),
        (POSTGRES, "capture = true\ncapture-url = 'postgres://a:sesame@localhost/a'", "passwords do not belong"),
        (POSTGRES, "capture = true\ncapture-password-env = 'PATH'", "the password for capture-url"),
        (MYSQL, "capture = true\ncreate-publication = true", "only PostgreSQL has publications"),
        (SQLITE, "capture = true\ncapture-url = 'sqlite:b'", "found through its file"),
        (HTTP, "capture = true", "an HTTP server has no log"),
    ] {
        check_error(&format!("{origin}{fields}"), expected);
    }
}

#[test]
fn mistakes_in_rules_and_mappings_are_named() {
    check_error(&format!("{POSTGRES}{RULE}tables = ['a']"), "o.toml:7: tables: this field has no effect");
    check_error(&format!("{POSTGRES}{RULE}on-change = 'refresh'"), "on-change: this field has no effect");
    check_error(&format!("{POSTGRES}{MAPPING}keys = ['a']"), "o.toml:4: origin: name an [origin.NAME] table");
    check_error(&format!("{SQLITE}capture = true\n{MAPPING}keys = ['a']\ncolumns = ['a']"), "every commit counts");
    let many_tags = format!("tags = [{}]", "'a',".repeat(60));
    for (table, fields, expected) in [
        (RULE, "on-change = 'reload'", "use invalidate or refresh"),
        (RULE, "tables = ['']", "is empty"),
        (MAPPING, "keys = ['a']\ncolumns = []", "is empty"),
        (RULE, many_tags.as_str(), "at most 64 tags"),
        (MAPPING, "", "needs keys or tags"),
        (MAPPING, "key = ['a']", "no such field"),
        (MAPPING, "keys = ['{id}:user']", "o.toml:7: keys: begin with fixed text"),
        (MAPPING, "tags = ['']", "tags: begin with fixed text"),
        (MAPPING, "keys = ['user:*']", "instead of *"),
        (MAPPING, "keys = ['user:{id:long}']", "there is no type"),
        (MAPPING, "keys = ['user:{id']", "unmatched"),
    ] {
        check_error(&format!("{POSTGRES}capture = true\n{table}{fields}"), expected);
    }
    assert!(capturing(&format!("{MAPPING}keys = ['a']\ndatabase = 16")).check_databases(16).is_err());
}

#[test]
fn a_query_that_cannot_be_analysed_needs_its_tables() {
    let rule = RULE.replace("SELECT name", "SELECT ) name");
    check_error(&format!("{POSTGRES}capture = true\n{rule}"), "o.toml:7: query: cannot tell which tables");
    capturing(&format!("{rule}tables = ['products']"));
    let rule = RULE.replace("SELECT name", "SELECT slug(name)");
    check_error(&format!("{POSTGRES}capture = true\n{rule}"), "since the function slug may read tables");
    capturing(&format!("{rule}tables = []"));
}

#[test]
fn ids_depend_on_the_keys_and_the_query_alone() {
    let id = |text: &str| capturing(text).sources[0].capture_id().unwrap().to_owned();
    assert_eq!(id(RULE).len(), 10);
    let tuned = format!("capture-url = 'postgres://other@localhost/shop'\n{RULE}ttl = '1h'\non-change = 'refresh'");
    assert_eq!(id(&tuned), id(RULE));
    for other in [
        RULE.replace("name", "cents"),
        RULE.replace("p:{id}", "q:{id}"),
        RULE.replace("p:{id}", "p:{id:int}"),
        format!("{RULE}database = 1"),
        format!("{RULE}tables = ['prices']"),
        format!("{RULE}tables = []"),
    ] {
        assert_ne!(id(&other), id(RULE), "{other}");
    }
}

#[test]
fn keys_have_the_tags_that_changes_name() {
    let file = capturing(RULE);
    let source = &file.sources[0];
    let tags = source.tags_of(b"p:Tea").unwrap().join(" ").replace(source.capture_id().unwrap(), "ID");
    assert_eq!(tags, "origin:shop capture:ID:1=tea capture:ID");
    assert_eq!(changes(RULE, &Affected::Tag("1=tea".to_owned())), "AdmitPrefix(p:) InvalidateTag(capture:ID:1=tea)");
    assert_eq!(changes(RULE, &key("7", true)), "Admit(p:7) Invalidate(p:7)");
    assert_eq!(changes(RULE, &key("7:lock", false)), "");
    let refreshing = format!("{RULE}on-change = 'refresh'");
    assert_eq!(changes(&refreshing, &key("7", false)), "Refresh(p:7)");
    assert_eq!(changes(&refreshing, &Affected::All), "AdmitPrefix(p:) ReloadTag(capture:ID)");
    let named = "[query.q]\norigin = 'shop'\nargs = ['a']\nquery = 'SELECT {a}'";
    assert_eq!(changes(named, &key("a:b", false)), "Invalidate(query:{q}:a%3Ab)");
}

#[test]
fn a_mapping_names_its_keys_or_their_shape() {
    for (field, of_row, of_table) in [
        ("keys = ['user:{id}:name']", "Invalidate(user:7:name)", "AdmitPrefix(user:) InvalidatePrefix(user:*k:name)"),
        ("keys = ['users']", "Invalidate(users)", "Admit(users) Invalidate(users)"),
        ("tags = ['team:{team:any}']", "InvalidateTag(team:7)", "InvalidateTagPrefix(team:*a)"),
        ("tags = ['teams']", "InvalidateTag(teams)", "InvalidateTag(teams)"),
    ] {
        let mapping = format!("{MAPPING}{field}");
        assert_eq!(changes(&mapping, &key("7", false)), of_row);
        assert_eq!(changes(&mapping, &Affected::All), of_table);
    }
}
