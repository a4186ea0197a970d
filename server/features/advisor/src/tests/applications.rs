//! The commands of real applications, as recorded with `MONITOR`.

use super::{Application, NOTHING};
use crate::advice;

const HEADER: &str = ":1:views.decorators.cache.cache_header..1920ae135eaf3b9fa593c7cda5f9a6d7.en-us.UTC";
const PAGE: &str =
    ":1:views.decorators.cache.cache_page..GET.1920ae135eaf3b9fa593c7cda5f9a6d7.d41d8cd98f00b204.en-us.UTC";
const SESSION: &str = ":1:django.contrib.sessions.cachex1y2z3x1y2z3x1y2z3x1y2z3x1y2z3ab";

impl Application {
    /// The kind and the prefix of each note.
    fn notes(&self) -> Vec<String> {
        let notes = advice::of(&self.evidence()).notes;
        notes.iter().map(|note| format!("{} {}", note.kind, note.prefix.escape_ascii())).collect()
    }

    fn apply_advice(&mut self) {
        for line in self.advice() {
            let (_, command) = line.split_once(": ").unwrap();
            assert_eq!(self.run(0, command), "+OK\r\n", "{command}");
        }
    }

    fn log_in(&mut self) {
        for command in ["EXISTS", "GET", "DEL"] {
            self.run(0, &format!("SET {SESSION} v NX EX 1209600"));
            self.run(0, &format!("{command} {SESSION}"));
        }
    }
}

#[test]
fn both_keys_of_djangos_page_cache_get_one_rule_after_flushes() {
    let mut site = Application::new();
    for _ in 0..3 {
        site.run(0, "FLUSHDB");
        site.load(0..8, &format!("GET {HEADER}"), 200, &format!("SET {HEADER} v EX 600"));
        site.run(0, &format!("SET {PAGE} v EX 600"));
        site.log_in();
    }
    assert_eq!(site.advice(), ["stampede: CACHE.RULE SET :1:views.decorators.cache. lease on"]);
}

#[test]
fn a_rule_for_hashes_leaves_out_the_sessions() {
    let mut site = Application::new();
    for _ in 0..3 {
        for hash in ["babe8fa2cf16696b397643359beac1f6de9ae037", "ccf3cfcb436a4ebb300f8fd17d3d94e1ed13db43"] {
            site.load(0..6, &format!("MGET :1:{hash}"), 100, &format!("SET :1:{hash} v EX 1"));
        }
        site.pass(2000);
    }
    assert_eq!(
        site.advice(),
        [
            "exception: CACHE.RULE SET :1:django.contrib.sessions. lease off",
            "stampede: CACHE.RULE SET :1: lease on lease-mget on"
        ]
    );
    assert_eq!(site.notes(), ["cannot see :1:"]);
    site.apply_advice();
    site.log_in();
    assert_eq!(site.advice(), NOTHING);
}

#[test]
fn wordpress_gets_one_rule_for_the_new_keys_after_its_edits() {
    let mut site = Application::new();
    site.run(0, "SET wp:default:is_blog_installed 1");
    let visit = |site: &mut Application, edit: u32| {
        let key = format!("\"wp:posts:wp_query-605789b93f8cb387f9c8445b1e0ee8e1-0.2167040{edit} 179877831{edit}\"");
        site.run(0, "GET wp:default:is_blog_installed");
        site.load(0..1, &format!("GET {key}"), 300, &format!("SET {key} v"));
        site.run(0, &format!("SET wp:terms:{edit} v NX EX 600"));
    };
    for edit in 0..4 {
        let key = format!("\"wp:posts:wp_query-605789b93f8cb387f9c8445b1e0ee8e1-0.3167040{edit} 179877831{edit}\"");
        site.load(0..8, &format!("GET {key}"), 300, &format!("SET {key} v"));
        visit(&mut site, edit);
        for _ in 0..30 {
            site.run(0, "GET wp:options:missing");
        }
    }
    site.pass(5000);
    assert_eq!(
        site.advice(),
        [
            "exception: CACHE.RULE SET wp:options: lease off",
            "exception: CACHE.RULE SET wp:options:alloptions lease on",
            "exception: CACHE.RULE SET wp:site-options: lease off",
            "exception: CACHE.RULE SET wp:wc_session_id: lease off",
            "exception: CACHE.RULE SET wp:transient:doing_cron lease off",
            "stampede: CACHE.RULE SET wp: lease on lease-mget on"
        ]
    );
    assert_eq!(site.notes(), ["cannot see wp:"]);
    site.apply_advice();
    visit(&mut site, 5);
    assert_eq!(site.advice(), NOTHING);
}

#[test]
fn a_word_in_a_prefix_decides_nothing() {
    for prefix in ["door-locks:", "pit-bull:", "conference:sessions:"] {
        let mut shop = Application::new();
        shop.stampedes(&format!("GET {prefix}1"), &format!("SET {prefix}1 v PX 1000"));
        assert_eq!(shop.advice(), [format!("stampede: CACHE.RULE SET {prefix} lease on")]);
        shop.apply_advice();
        shop.load(0..1, &format!("GET {prefix}1"), 100, &format!("SET {prefix}1 v"));
        assert_eq!(shop.advice(), NOTHING);
    }
    let mut shop = Application::new();
    shop.stampedes("GET sess:1", "SET sess:1 v PX 1000");
    assert_eq!((shop.advice().len(), shop.notes()), (0, vec!["skipped sess:".to_owned()]));
}

#[test]
fn locks_are_known_by_their_use() {
    for (lock, expected) in [
        (
            "shop:guard:1",
            &["exception: CACHE.RULE SET shop:guard: lease off", "stampede: CACHE.RULE SET shop: lease on"][..],
        ),
        ("shop:1:guard", &["stampede: "]),
    ] {
        let mut shop = Application::new();
        shop.stampedes("GET shop:1", "SET shop:1 v PX 1000");
        shop.run(0, &format!("SET {lock} me NX EX 10"));
        assert_eq!(shop.advice(), expected);
    }
}

#[test]
fn spring_gets_its_marker_and_hears_of_the_adapter() {
    let mut shop = Application::new();
    for number in 0..100 {
        shop.load(0..1, &format!("GET products::{number}"), 10, &format!("SET products::{number} v"));
        shop.run(1, &format!("GET products::{}", 1000 + number));
    }
    shop.pass(2000);
    let rule = "CACHE.RULE SET products:: absent-marker spring negative-ttl 1m guard products";
    assert_eq!(shop.advice(), [format!("possible penetration: {rule}")]);
    assert_eq!(shop.notes(), ["cannot see products::"]);
}

#[test]
fn a_slow_query_counts_among_many_quick_ones() {
    let mut shop = Application::new();
    for number in 0..1000 {
        shop.load(0..1, &format!("GET query:{number}"), 1, &format!("SET query:{number} v"));
    }
    for _ in 0..3 {
        shop.load(0..4, "GET query:1000", 500, "SET query:1000 v PX 100");
        shop.pass(200);
    }
    assert_eq!(shop.advice(), ["stampede: CACHE.RULE SET query: lease on"]);
}

#[test]
fn one_rule_covers_nested_prefixes_and_spares_their_sessions() {
    let mut shop = Application::new();
    for key in ["app:1", "app:page:1"] {
        shop.stampedes(&format!("GET {key}"), &format!("SET {key} v PX 1000"));
    }
    shop.load(0..1, "GET app:session:1", 10, "SET app:session:1 v EX 600");
    assert_eq!(
        shop.advice(),
        ["exception: CACHE.RULE SET app:session: lease off", "stampede: CACHE.RULE SET app: lease on", "stampede: "]
    );
}

#[test]
fn locks_that_appear_under_a_rule_get_an_exception() {
    let mut site = Application::new();
    site.run(0, "CACHE.RULE SET app: lease on");
    site.load(0..1, "GET app:1", 10, "SET app:1 v");
    let work = |site: &mut Application| {
        site.run(0, "SET app:job:1 me NX EX 10");
        site.run(0, "INCR app:rate:1");
        site.pass(20_000);
    };
    work(&mut site);
    assert_eq!(
        site.advice(),
        ["exception: CACHE.RULE SET app:job: lease off", "exception: CACHE.RULE SET app:rate: lease off"]
    );
    site.apply_advice();
    work(&mut site);
    assert_eq!(site.advice(), NOTHING);
}

#[test]
fn flask_gets_one_rule_for_its_hashes_and_their_versions() {
    let mut site = Application::new();
    for key in ["flask_cache_8Gd+NKAx2PxFC/alQ7r9Zw", "flask_cache_view//p/7"] {
        site.stampedes(&format!("GET {key}"), &format!("SET {key} v PX 1000"));
    }
    assert_eq!(site.advice(), ["stampede: CACHE.RULE SET flask_cache_ lease on lease-mget on"]);
}

#[test]
fn stampedes_in_each_version_of_a_prefix_are_named() {
    let mut site = Application::new();
    for version in 2..6 {
        site.load(0..8, &format!("GET :{version}:product:7"), 200, &format!("SET :{version}:product:7 v"));
        site.pass(2000);
    }
    assert_eq!((site.advice().len(), site.notes()), (0, vec!["skipped :2:product:".to_owned()]));
}

#[test]
fn a_small_stampede_in_the_wake_of_a_lease_is_only_noted() {
    let mut site = Application::new();
    site.run(0, "CACHE.RULE SET page: lease on");
    for _ in 0..3 {
        site.load(0..10, "GET paths:1", 20, "SET paths:1 v PX 100");
        site.pass(1000);
    }
    for (waited_ms, findings, notes) in [(1000, 1, 0), (20_000, 0, 1)] {
        site.clients[0].node.rules.with_rule(b"page:", |rule| rule.counts.record_wait(waited_ms));
        assert_eq!((site.advice().len(), site.notes().len()), (findings, notes));
    }
}
