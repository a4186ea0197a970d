//! What a reload keeps, what it makes outdated, and when it happens.

use super::*;
use std::fs;

/// Origins from a file in a folder of their own.
struct TestOrigins {
    folder: PathBuf,
    origins: Origins,
}

impl TestOrigins {
    fn new(text: &str) -> TestOrigins {
        let folder = std::env::temp_dir().join(format!("larder-origins-{}-{}", std::process::id(), next_version()));
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("token"), "one").unwrap();
        fs::write(folder.join("o.toml"), text).unwrap();
        TestOrigins { origins: Origins::read(&folder.join("o.toml")).unwrap(), folder }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.folder.join(name), text).unwrap();
    }

    /// Returns the outdated prefixes.
    fn reload(&self, text: &str) -> String {
        self.write("o.toml", text);
        self.origins.read_again(16).unwrap();
        self.origins
            .install_update()
            .unwrap()
            .into_iter()
            .map(|keys| keys.prefix.replace("*t", ""))
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Returns whether that has found a new file.
    fn watch(&self) -> bool {
        self.origins.watch_files(16);
        self.origins.install_update().is_some()
    }

    fn source(&self, key: &str) -> Arc<Source> {
        self.origins.source_of(0, key.as_bytes()).unwrap()
    }
}

impl Drop for TestOrigins {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.folder);
    }
}

const WEB: &str = "[origin.web]\nurl = 'http://localhost'\nauthorization-file = 'token'\n";

fn rule(pattern: &str) -> String {
    format!("[[rule]]\npattern = '{pattern}'\norigin = 'web'\npath = '/{{id}}'\n")
}

#[test]
fn only_changes_of_values_and_tags_make_keys_outdated() {
    let base = format!("{WEB}{}{}", rule("a:{id}"), rule("b:{id}"));
    // The file, the outdated prefixes, and whether `b:` keeps its source and its origin.
    for (text, outdated, keeps_source, keeps_origin) in [
        (format!("# A comment.\n{}", base.replace('\'', "\"")), "", true, true),
        (format!("{base}stale-if-error = '1h'"), "", true, true),
        (format!("{base}{}", rule("c:{id}")), "", true, true),
        (format!("{WEB}{}", rule("b:{id}")), "a:", true, true),
        (format!("{base}ttl = '1h'"), "", false, true),
        (format!("{base}tags = ['t']"), "b:", false, true),
        (base.replace("/{id}", "/v2/{id}"), "a: b:", false, true),
        (base.replace("b:{id}", "b:{id:int}"), "b:", false, true),
        (base.replace("url =", "connections = 2\nurl ="), "", false, false),
        (base.replace("localhost", "localhost:81"), "a: b:", false, false),
    ] {
        let test = TestOrigins::new(&base);
        let before = test.source("b:1");
        assert_eq!(test.reload(&text), outdated, "{text}");
        assert_eq!(Arc::ptr_eq(&before, &test.source("b:1")), keeps_source, "{text}");
        assert_eq!(Arc::ptr_eq(&before.origin, &test.source("b:1").origin), keeps_origin, "{text}");
    }
}

#[test]
fn a_pattern_that_gets_in_front_takes_keys() {
    let [all, admins, pages] = ["u:{id}", "u:admin{id}", "u:{id}:page"].map(rule);
    let test = TestOrigins::new(&format!("{WEB}{all}"));
    assert_eq!(test.reload(&format!("{WEB}{pages}{all}{admins}")), "");
    assert_eq!(test.reload(&format!("{WEB}{pages}{admins}{all}")), "u:admin");
}

#[test]
fn an_origin_in_a_rule_survives_changes_of_the_rule() {
    let text = "[[rule]]\npattern = 'a:{id}'\norigin = 'http://localhost/{id}'\n";
    let test = TestOrigins::new(text);
    let before = test.source("a:1");
    assert_eq!(test.reload(&text.replace("/{id}", "/v2/{id}")), "a:");
    assert!(Arc::ptr_eq(&before.origin, &test.source("a:1").origin));
}

#[test]
fn a_rotated_secret_replaces_the_origin_and_keeps_its_keys() {
    for field in ["authorization-file = 'token'", "header-file = { X-Key = 'token' }"] {
        let test = TestOrigins::new(&format!("[origin.web]\nurl = 'http://localhost'\n{field}\n{}", rule("a:{id}")));
        let before = Arc::downgrade(&test.source("a:1").origin);
        test.write("token", "two");
        test.origins.watch_files(16);
        test.origins.watch_files(16);
        assert_eq!(test.origins.install_update(), Some(BTreeSet::new()), "{field}");
        assert!(before.upgrade().is_none(), "{field}");
    }
}

#[test]
fn a_file_is_taken_once_it_has_stopped_changing() {
    let test = TestOrigins::new(&format!("{WEB}{}", rule("a:{id}")));
    assert!(!test.watch() && !test.watch());
    test.write("o.toml", WEB);
    assert!(!test.watch());
    test.write("o.toml", &format!("{WEB}{}", rule("b:{id}")));
    assert_eq!([test.watch(), test.watch(), test.watch()], [false, true, false]);
    assert!(test.origins.source_of(0, b"a:1").is_none());
    assert_eq!(test.origins.reloads(), 1);
}

#[test]
fn a_mistake_changes_nothing() {
    let good = format!("{WEB}{}", rule("a:{id}"));
    let test = TestOrigins::new(&good);
    let before = test.source("a:1");
    for (name, text, expected) in [
        ("o.toml", "\n", "o.toml:1: the file is empty"),
        ("o.toml", "[origin.web]\nurl = 'htt", "o.toml:2: invalid TOML"),
        ("o.toml", format!("{good}database = 16").as_str(), "o.toml:8: database: '16' is not an integer from 0 to 15"),
        ("token", "", "o.toml:3: authorization-file: it is empty"),
    ] {
        test.write(name, text);
        assert!(!test.watch() && !test.watch() && !test.origins.is_file_ok(), "{text}");
        let error = test.origins.read_again(16).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        test.write("o.toml", &good);
        test.write("token", "one");
        assert!(!test.watch() && test.watch() && test.origins.is_file_ok(), "{text}");
        assert!(Arc::ptr_eq(&before, &test.source("a:1")));
    }
}

/// Snapshots have this value. With another, a node would distrust the keys that it has saved before an upgrade.
#[test]
fn the_digest_of_an_origin_is_the_same_in_all_builds() {
    let test = TestOrigins::new(
        "[origin.api]\nurl = 'http://127.0.0.1:1'\nheaders = { Accept = 'a \"b\" \\ c', X-Tenant = \"it's\" }\n\
         [[rule]]\npattern = 'p:{id}'\norigin = 'api'\npath = '/p/{id}'\n",
    );
    assert_eq!(test.origins.digest_of(&test.source("p:1").origin), 14_616_336_112_052_031_365);
}
