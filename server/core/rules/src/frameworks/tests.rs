//! Keys of real applications, and the table in the guide.

use super::*;
use std::path::Path;

#[test]
fn keys_are_recognised_behind_any_prefix() {
    for (key, expected) in [
        ("site:1:views.decorators.cache.cache_header..1920ae13.en-us.UTC", Some(("Django's page cache", "site:1:"))),
        (":1:babe8fa2cf16696b397643359beac1f6de9ae037", Some(("django-cachalot", ":1:"))),
        (":2:wagtail_site_root_paths", Some(("Django", ":2:"))),
        ("salt:wp:options:alloptions", Some(("WordPress", "salt:wp:"))),
        ("sets:namespace:system-cache:system-cache:c029f644", Some(("Keyv", "sets:namespace:system-cache:"))),
        ("laravel_database_laravel_cache_:users:1", Some(("Laravel", "laravel_database_laravel_cache_:"))),
        ("shop-database-shop-cache-menu", Some(("Laravel", "shop-database-shop-cache-"))),
        ("views/products/show:8f3a/products/1", Some(("Rails", ""))),
        ("products::42", Some(("Spring", "products::"))),
        ("bull:mail:wait", Some(("job queues", ""))),
        ("pit-bull:1", None),
        ("conference:sessions:1", None),
        ("user:17:name", None),
    ] {
        let found = recognise(key.as_bytes()).map(|(framework, root)| (framework.name, root));
        assert_eq!(found, expected.map(|(name, root)| (name, root.as_bytes())), "{key}");
    }
}

#[test]
fn sessions_are_known_by_their_framework() {
    for key in [
        ":1:django.contrib.sessions.cachex1",
        "a:2:django.contrib.sessions.cached_dbx1",
        "sess:x1",
        "spring:session:sessions:1",
    ] {
        assert!(is_session(key.as_bytes()), "{key}");
    }
    assert!(!is_session(b"conference:sessions:1") && !is_session(b":1:obsession"));
}

fn sign_text(sign: &KeySign) -> String {
    match sign {
        KeySign::After(text) => format!("`…{text}`"),
        KeySign::Through(text) => format!("`…{text}`"),
        KeySign::Start(text) => format!("`{text}`"),
        KeySign::ThroughBoth(first, second) => format!("`…{first}NAME{second}`"),
        KeySign::Version => "`:1:`".to_owned(),
        KeySign::VersionAndHash => "`:1:` and a SHA-1 hash".to_owned(),
    }
}

fn row(framework: &Framework) -> String {
    let signs: Vec<String> = framework.signs.iter().map(sign_text).collect();
    let fields = [&["lease", "on"], framework.fields].concat().join(" ");
    let rule = match framework.scope {
        RuleScope::Together("") => format!("`{fields}` for all its keys"),
        RuleScope::Together(start) => format!("`{fields}` for all of `…{start}`"),
        RuleScope::EachName => format!("`{fields}`"),
        RuleScope::EachNameButNotRoot => format!("`{fields}`, only for keys with a name, since sessions have none"),
        RuleScope::NoRule => "none".to_owned(),
    };
    let limit = framework.limit.map_or(String::new(), |limit| format!(". {}", limit.trim_end_matches('.')));
    let mut uncached: Vec<String> = framework.uncached.iter().map(|(start, _)| format!("`{start}`")).collect();
    uncached.extend(framework.unwritten.iter().map(|start| format!("`{start}`")));
    uncached.extend(framework.loaded.iter().map(|key| format!("not `{key}`")));
    if framework.scope == RuleScope::NoRule {
        uncached = vec!["all".to_owned()];
    }
    let stale = if framework.stale_fields.is_empty() { String::new() } else { format!("`{}`", framework.stale_fields) };
    format!("| {} | {} | {rule}{limit} | {stale} | {} |\n", framework.name, signs.join(", "), uncached.join(", "))
}

#[test]
fn the_guide_has_the_table() {
    const HEAD: &str = "| Framework | Known by | Rule | For stale values, add | Left out |\n|---|---|---|---|---|\n";
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/guides/frameworks.md");
    let guide = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = guide.split_once(HEAD).expect("the guide has the head of the table");
    let after = &rest[rest.find("\n\n").expect("text follows the table") + 1..];
    let rows: String = FRAMEWORKS.iter().map(row).collect();
    let expected = format!("{before}{HEAD}{rows}{after}");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return std::fs::write(&path, expected).unwrap();
    }
    assert!(guide == expected, "the guide is out of date: run UPDATE_DOCS=1 cargo test -p larder-rules");
}
