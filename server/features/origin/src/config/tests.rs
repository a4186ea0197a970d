//! Errors in the origins file, and the keys that a valid file describes.

use super::*;

#[track_caller]
fn check_error(text: &str, expected: &str) {
    let error = parse(Path::new("o.toml"), text).err().expect("the file is refused").to_string();
    assert!(error.contains(expected) && !error.contains("sesame"), "{error}");
}

fn rule(pattern: &str, origin: &str, more: &str) -> String {
    format!("[[rule]]\npattern = '{pattern}'\norigin = '{origin}'\n{more}\n")
}

const URL: &str = "http://localhost/{id}";

#[test]
fn errors_name_their_line() {
    for (more, expected) in [
        ("ttl = 5", "o.toml:4: ttl: '5' has no known unit"),
        ("tll = '5s'", "o.toml:4: tll: there is no such field here; valid fields: pattern, origin, connections"),
        ("query = 'SELECT 1'", "query: there is no such field"),
        ("connections = 0", "'0' is not an integer from 1 to 1000"),
        ("timeout = '0s'", "from 1ms to 1h"),
        ("max-size = '1gb'", "up to 512mb"),
        ("tags = 'a'", "expected a list"),
        ("tags = ['{name}']", "there is no part 'name'"),
        ("tags = ['{id:int}', '{1:uuid}']", "two types"),
        ("ttl-jitter = '100%'", "below 100%"),
    ] {
        check_error(&rule("p:{id}", URL, more), expected);
    }
    for (pattern, expected) in [
        ("p:*", "instead of *"),
        ("p:{id", "unmatched"),
        ("{id}", "text in front"),
        ("p:{id}:{id}", "cannot name a part"),
        ("p:{id:float}", "no type 'float'"),
    ] {
        check_error(&rule(pattern, URL, ""), expected);
    }
    check_error("[rule]", "[[rule]]");
    check_error(&rule("p:{id}", "shop", ""), "neither a URL nor");
    check_error(&rule("p:{id}", "http://localhost:99999/", ""), "URL is not valid");
    check_error(&(rule("p:{id}", URL, "") + &rule("p:{id}:x", URL, "soft-ttl = '1s'")), "share a cache rule");
}

#[test]
fn keys_cannot_choose_the_address() {
    for url in ["http://{id}/x", "http://localhost{id}", "http://localhost:{id}/"] {
        check_error(&rule("p:{id}", url, ""), "the address is fixed");
    }
    check_error(&rule("p:{id}", "http://localhost", "path = '{id}'"), "a path must begin with /");
}

#[test]
fn errors_do_not_repeat_credentials() {
    check_error("[origin.a]\nurl = 'postgres://u:sesame@localhost/d'", "passwords do not belong");
    check_error("[origin.a]\nurl = 'postgres://localhost/d?password=sesame'", "passwords do not belong");
    check_error("[origin.a]\nurl = postgres://u:sesame@localhost/d", "o.toml:2: invalid TOML");
    check_error("[origin.a]\nurl-env = 'sesame'", "is not set");
    check_error(&rule("p:{id}", URL, "authorization = 'sesame'"), "authorization-env");
}

#[test]
#[cfg(not(feature = "sql"))]
fn sql_needs_its_feature() {
    check_error("[origin.a]\nurl = 'sqlite:a.db'", "without the `sql` feature");
}

#[test]
#[cfg(feature = "sql")]
fn queries_are_checked() {
    check_error(&rule("p:{id}", "sqlite:a", "query = \"SELECT '{id}'\""), "must not be in quotes");
    check_error(&rule("p:{id}", "sqlite:a", "query = 'SELECT 1'\nbulk = 'SELECT {id}'"), "IN ({id})");
}

#[test]
#[cfg(feature = "sql")]
fn different_arguments_have_different_keys() {
    let text = "[query.q]\norigin = 'sqlite:a'\nargs = ['a', 'b']\nquery = 'SELECT {a}, {b}'";
    let source = &parse(Path::new("o.toml"), text).unwrap().sources[0];
    for args in [["a:b", "c"], ["a", "b:c"], ["a%3Ab", "%253A"], ["", "}{"]] {
        let key = source.key_of(&args.map(str::as_bytes)).unwrap();
        assert_eq!(source.parts(&key).unwrap()[1..], args);
    }
}

#[test]
fn rules_take_the_fields_of_loads() {
    let named = |more: &str| format!("[origin.a]\nurl = 'http://localhost'\n{}", rule("p:{id}", "a", more));
    let policy = |text: &str| parse(Path::new("o.toml"), text).unwrap().rules.into_values().next().unwrap();
    let fields = "lease-wait = '1s'\nlease-time = '2s'\norigin-concurrency = 3\ncircuit-breaker = 4\n\
                  stale-if-error = '1h'\nabsent-value = '-'\nnegative-ttl = '5s'";
    let of_named = policy(&named(&format!("path = '/'\n{fields}")));
    assert_eq!((of_named.lease_wait, of_named.lease_time), (Some(Duration::from_secs(1)), Duration::from_secs(2)));
    assert_eq!((of_named.origin_concurrency, of_named.circuit_breaker), (Some(3), Some(4)));
    assert_eq!(of_named.negative_ttl, Some(Duration::from_secs(5)));
    assert_eq!(policy(&rule("p:{id}", URL, fields)).circuit_breaker, None);
    assert_eq!(policy(&rule("p:{id}", URL, "negative-ttl = '5s'")).negative_ttl, None);
    for marker in ["absent-value = '-'", "absent-marker = 'json'"] {
        assert_eq!(policy(&rule("p:{id}", URL, marker)).negative_ttl, Some(Duration::from_secs(10)));
    }
    for field in CLIENT_FIELDS {
        check_error(&rule("p:{id}", URL, &format!("{field} = 'on'")), "about loads by clients");
    }
}

/// For each origin of the second file, the origin of the first whose limit it shares.
fn predecessors(before: &str, after: &str) -> String {
    let path = Path::new("o.toml");
    let before = parse(path, before).unwrap();
    let after = parse_after(path, after, &before, &FileLog::default()).unwrap();
    let mut names = Vec::new();
    for origin in &after.origins {
        let earlier = before.origins.iter().find(|it| Arc::ptr_eq(&it.limits.places, &origin.limits.places));
        names.push(earlier.map_or("none", |it| &it.name));
    }
    names.join(" ")
}

#[test]
fn a_limit_passes_to_one_origin_at_the_same_server() {
    let named = |name: &str, port: u16| format!("[origin.{name}]\nurl = 'http://localhost:{port}'\n");
    let unnamed = |port: u16| rule(&format!("p{port}:{{id}}"), &format!("http://localhost:{port}/{{id}}"), "");
    assert_eq!(predecessors(&named("b", 1), &named("a", 1)), "b");
    assert_eq!(predecessors(&named("b", 1), &named("b", 2)), "none");
    assert_eq!(predecessors(&named("b", 1), &(named("a", 1) + &named("b", 1))), "none b");
    assert_eq!(predecessors(&named("c", 1), &(named("a", 1) + &named("b", 1))), "c none");
    assert_eq!(predecessors(&unnamed(1), &(unnamed(2) + &unnamed(1))), "none url1");
    assert_eq!(predecessors(&unnamed(1), &named("a", 1)), "url1");
}

#[test]
fn among_several_origins_at_one_server_a_limit_follows_the_rules() {
    let unnamed = |prefix: &str| rule(&format!("{prefix}:{{id}}"), "http://localhost:1/{id}", "");
    let named = |name: &str, prefix: &str| {
        let rule = rule(&format!("{prefix}:{{id}}"), name, "path = '/{id}'");
        format!("[origin.{name}]\nurl = 'http://localhost:1'\n{rule}\n")
    };
    assert_eq!(predecessors(&unnamed("p"), &(unnamed("q") + &unnamed("p"))), "none url1");
    assert_eq!(predecessors(&(unnamed("q") + &unnamed("p")), &unnamed("p")), "url2");
    assert_eq!(predecessors(&named("o", "p"), &(named("a", "q") + &named("b", "p"))), "none o");
    assert_eq!(predecessors(&(named("a", "q") + &named("b", "p")), &(named("x", "p") + &named("y", "q"))), "b a");
}
