//! Applications on a node with a stopped clock. Most have healthy traffic beside their problem.

use crate::evidence::Evidence;
use crate::findings::Finding;
use crate::proposal::{Proposal, quoted};
use crate::{Advisor, COMMANDS, advice};
use larder_base::quote::SplitArgs;
use larder_engine::feature::{Features, NodeEvent};
use larder_engine::usage_survey::SurveyPart;
use larder_pipeline::testing::TestClient;
use larder_store::{MissCause, event_sampler};
use std::sync::Arc;

mod applications;

fn find(evidence: &Evidence) -> Vec<Finding> {
    advice::of(evidence).findings
}

struct Application {
    clients: Vec<TestClient>,
    now_ms: u64,
}

impl Application {
    fn new() -> Application {
        larder_commands::table::extend(&[COMMANDS]);
        let first =
            TestClient::with_features(Features { all: vec![Arc::new(Advisor::default())], ..Features::default() });
        first.node.announce(NodeEvent::Created);
        let mut clients: Vec<TestClient> = (0..19).map(|_| first.connect()).collect();
        clients.insert(0, first);
        let mut application = Application { clients, now_ms: 1_800_000_000_000 };
        application.pass(0);
        application
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        self.clients[0].clock.stop_at(self.now_ms);
        (0..ms / 50).for_each(|_| event_sampler::refill());
    }

    fn run(&mut self, client: usize, command: &str) -> String {
        self.clients[client].run(command)
    }

    /// Runs a command on a worker that read the clock a millisecond ago, and has let others pass.
    fn run_delayed(&mut self, client: usize, command: &str) {
        self.clients[0].clock.stop_at(self.now_ms - 1);
        self.run(client, command);
        self.pass(0);
    }

    /// The clients read a key, and those that miss it write it after a while.
    fn load(&mut self, clients: impl Iterator<Item = usize>, read: &str, load_ms: u64, write: &str) {
        let loaders: Vec<usize> = clients.filter(|client| self.run(*client, read).contains("$-1")).collect();
        self.pass(load_ms);
        loaders.into_iter().for_each(|client| _ = self.run(client, write));
    }

    /// Twenty clients want a key each second, whose TTL is shorter.
    fn stampedes(&mut self, read: &str, write: &str) {
        for second in 0..6 {
            self.load(0..20, read, 100, write);
            self.load(0..1, &format!("GET page:{second}"), 10, &format!("SET page:{second} v EX 600"));
            self.pass(1080);
        }
    }

    fn evidence(&self) -> Evidence {
        let node = &self.clients[0].node;
        let (number, mut part) = (node.usage_survey.request(1), SurveyPart::default());
        while node.usage_survey.finished(number).is_none() {
            part.step(&node.usage_survey, &node.store, (0, 1), node.store.context(self.now_ms));
        }
        node.features.get::<Advisor>().unwrap().evidence(node, node.usage_survey.last().as_deref(), &|_| true)
    }

    /// The kind and the command of each finding.
    fn advice(&self) -> Vec<String> {
        let line =
            |finding: Finding| format!("{}: {}", finding.kind, finding.proposal.map_or(String::new(), |it| it.text()));
        find(&self.evidence()).into_iter().map(line).collect()
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_stampede_is_counted_exactly_and_forgotten_when_its_rule_changes() {
    let mut shop = Application::new();
    shop.stampedes("GET product:42", "SET product:42 v PX 1000");
    shop.stampedes("GET list:7", "SET list:7 v PX 1000");
    let found = find(&shop.evidence());
    assert_eq!(
        found[1].text,
        "120 loads in 6 s, of which 114 repeated another. One takes 100 ms. This rule would leave 6 to 12."
    );
    assert_eq!(
        shop.advice(),
        ["stampede: CACHE.RULE SET list: lease on", "stampede: CACHE.RULE SET product: lease on"]
    );
    shop.run(0, "CACHE.RULE SET product: lease on");
    assert_eq!(shop.advice(), ["stampede: CACHE.RULE SET list: lease on"]);
}

#[test]
fn a_miss_may_arrive_with_an_earlier_time_than_the_one_before() {
    let mut shop = Application::new();
    for delayed in [1, 2, 19] {
        shop.run(0, "DEL product:42");
        (0..delayed).for_each(|client| _ = shop.run(client, "GET product:42"));
        shop.run_delayed(delayed, "GET product:42");
        (delayed + 1..20).for_each(|client| _ = shop.run(client, "GET product:42"));
        shop.pass(100);
        (0..20).for_each(|client| _ = shop.run(client, "SET product:42 v"));
    }
    let evidence = shop.evidence();
    assert_eq!(evidence.misses, [0, 0, 2, 1, 57]);
    assert!(find(&evidence)[0].text.starts_with("60 loads in 1 s, of which 57 repeated another."));
}

#[test]
fn the_span_of_misses_ends_with_the_latest_in_any_order() {
    let mut shop = Application::new();
    shop.run(0, "GET flag:1");
    shop.run_delayed(1, "GET flag:1");
    shop.pass(2000);
    assert_eq!(shop.evidence().groups[&b"flag:"[..]].counts.span_ms, 1);
}

#[test]
fn the_proposal_fits_the_readers_the_loads_and_the_rule_that_it_hides() {
    for (rule, read, write, expected) in [
        ("", "MGET a:b:1 other", "SET a:b:1 v PX 1000", "a:b: lease on lease-mget on"),
        ("", "GET a:b:1", "SET a:b:1 v PX 1000 NX", "a:b: lease on"),
        ("a: ttl-jitter 5%", "GET a:b:1", "SET a:b:1 v PX 1000", "a:b: lease on ttl-jitter 5%"),
        ("a:b: ttl-jitter 5%", "GET a:b:1", "SET a:b:1 v PX 1000", "a:b: lease on"),
        ("a:b: lease on", "MGET a:b:1", "SET a:b:1 v PX 1000", "a:b: lease-mget on"),
    ] {
        let mut shop = Application::new();
        shop.run(0, &format!("CACHE.RULE SET {rule}"));
        shop.run(0, "SET other 1");
        shop.stampedes(read, write);
        assert_eq!(shop.advice(), [format!("stampede: CACHE.RULE SET {expected}")]);
    }
}

#[test]
fn a_lease_is_proposed_only_for_readers_that_it_holds() {
    let script = r#"EVAL "return redis.call('GET', KEYS[1])" 1 a:1"#;
    for (reads, is_held) in [
        (&["GETEX a:1 PX 1000"][..], true),
        (&["GET a:1", "STRLEN a:1"], true),
        (&["STRLEN a:1"], false),
        (&["MULTI", "GET a:1", "EXEC"], false),
        (&["MULTI", "MGET a:1", "EXEC"], false),
        (&[script], false),
    ] {
        for rule in ["PING", "CACHE.RULE SET other: lease on"] {
            let mut shop = Application::new();
            shop.run(0, rule);
            for _ in 0..6 {
                (0..20).for_each(|client| reads.iter().for_each(|read| _ = shop.run(client, read)));
                shop.pass(100);
                (0..20).for_each(|client| _ = shop.run(client, "SET a:1 v PX 1000"));
                shop.pass(1100);
            }
            let expected = if is_held { "stampede: CACHE.RULE SET a: lease on" } else { "stampede: " };
            assert_eq!(shop.advice(), [expected], "{reads:?} after {rule}");
            assert_eq!(find(&shop.evidence())[0].saved_ms > 0, is_held);
        }
    }
}

#[test]
fn no_proposal_makes_readers_wait_until_they_time_out() {
    for (load_ms, other, expected) in [
        (1500, "PING", "lease on lease-wait 3s"),
        (1500, "GET report:missing", "lease on lease-wait-max 3s"),
        (3000, "PING", "lease on lease-wait 4s"),
        (8000, "PING", "lease on lease-time 16s stale-while-revalidate 1m"),
        (100, "CLIENT SETINFO LIB-NAME ioredis", "lease on stale-while-revalidate 1m"),
    ] {
        let mut shop = Application::new();
        shop.run(9, other);
        for _ in 0..3 {
            shop.load(0..10, "GET report:1", load_ms, "SET report:1 v");
            shop.pass(3000);
            shop.run(0, "DEL report:1");
        }
        assert_eq!(shop.advice(), [format!("stampede: CACHE.RULE SET report: {expected}")]);
    }
}

#[test]
fn odd_bytes_in_a_prefix_stay_text() {
    let prefix = b"a \"b\"\\\n\x1b[2J$(x)`y`!\xff;";
    let text = quoted(prefix);
    assert!(
        text[1..text.len() - 1]
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !b"\"'$`!;".contains(&byte) || byte == b' ')
    );
    let mut words = SplitArgs::default();
    words.split(text.as_bytes()).unwrap();
    assert_eq!(words.iter().collect::<Vec<_>>(), [prefix]);
}

#[test]
fn a_shell_passes_the_prefix_of_a_proposal_unchanged() {
    for prefix in
        [&b"App\\Models\\User:"[..], "café:".as_bytes(), b"it's:", b"{a} $(b)!:", b"-'\"%s\\\x1b\xff\n7:", b"a\\"]
    {
        let text = Proposal::set(prefix, None, &["lease", "on"]).unwrap().text();
        assert!(!text.contains(char::is_control), "{text}");
        let output = std::process::Command::new("sh").args(["-c", &format!("printf '%s|' {text}")]).output().unwrap();
        assert_eq!(output.stdout, [b"CACHE.RULE|SET|", prefix, b"|lease|on|"].concat(), "{text}");
    }
}

#[test]
fn no_rule_is_proposed_that_would_cover_other_keys() {
    for key in ["a*b:1", "babe8fa2cf16696b397643359beac1f6"] {
        let mut shop = Application::new();
        shop.stampedes(&format!("GET {key}"), &format!("SET {key} v PX 1000"));
        assert_eq!(shop.advice(), ["stampede: "], "{key}");
    }
}

#[test]
fn what_only_looks_like_a_stampede_is_none() {
    let mut shop = Application::new();
    // A cold start, and an application with its own lock.
    (0..5).for_each(|key| shop.load(0..20, &format!("GET cold:{key}"), 50, &format!("SET cold:{key} v")));
    for round in 0..10 {
        (0..20).for_each(|client| _ = shop.run(client, "GET locked:1"));
        shop.load(0..1, "GET locked:1", 100, "SET locked:1 v PX 500");
        // A client polls a result, which a worker updates.
        (0..20).for_each(|_| _ = shop.run(1, "GET result:1"));
        shop.load(2..3, "GET result:1", 100, "SET result:1 started PX 500");
        (0..10).for_each(|_| _ = shop.run(2, "SET result:1 running PX 500"));
        shop.load(0..20, "GET leader:1", 2, "SET leader:1 me NX PX 500");
        shop.load(0..20, &format!("GET quota:1:{round}"), 30, &format!("INCR quota:1:{round}"));
        shop.load(0..20, "GET session:1", 50, "SET session:1 v PX 500");
        shop.pass(1000);
    }
    assert_eq!(shop.advice(), NOTHING);
}

#[test]
fn penetration_needs_keys_that_are_otherwise_filled() {
    let mut shop = Application::new();
    for number in 0..400 {
        for prefix in ["product", "user"] {
            shop.load(0..1, &format!("GET {prefix}:{}", number / 4), 10, &format!("SET {prefix}:{} v", number / 4));
        }
        shop.run(1, &format!("GET product:{}", 1000 + number % 5));
        shop.run(1, &format!("GET user:{}", 1000 + number));
        // Flags, a deny list and empty collections miss by design.
        for read in
            ["GET flag:maintenance".to_owned(), format!("GET denied:{number}"), format!("LLEN product:{number}:queue")]
        {
            shop.run(2, &read);
        }
        shop.pass(50);
    }
    shop.pass(2000);
    let found = find(&shop.evidence());
    assert_eq!(found.iter().map(|finding| finding.loads).collect::<Vec<_>>(), [Some([400, 0, 4]), Some([400, 2, 29])]);
    assert_eq!(
        shop.advice(),
        [
            "possible penetration: CACHE.RULE SET user: absent-marker json negative-ttl 1m guard user",
            "possible penetration: CACHE.RULE SET product: absent-marker json negative-ttl 1m",
        ]
    );
}

#[test]
fn a_flood_of_misses_is_estimated_and_hides_no_stampede() {
    let mut shop = Application::new();
    for second in 0..6 {
        (0..20).for_each(|client| _ = shop.run(client, "GET product:42"));
        (0..10_000).for_each(|number| _ = shop.run(0, &format!("GET product:{}", 100 + second * 10_000 + number)));
        shop.pass(100);
        (0..20).for_each(|client| _ = shop.run(client, "SET product:42 v PX 500"));
        shop.pass(2000);
    }
    let counts = shop.evidence().groups[&b"product:"[..]].counts;
    assert_eq!((counts.loads, counts.duplicates), (6, 114));
    assert!((45_000..75_000).contains(&counts.unfilled_new) && counts.unfilled_repeated < 1000, "{counts:?}");
}

#[test]
fn an_avalanche_is_seen_coming_and_afterwards() {
    let mut shop = Application::new();
    for number in 0..200 {
        for write in [
            "SET product:N v EX 600",
            "SET session:N v EX 600",
            "SET token:N v EX 500",
            "EXPIRE token:N 600",
            "SET unread:N v EX 600",
        ] {
            shop.run(0, &write.replace('N', &number.to_string()));
        }
    }
    for _ in 0..5 {
        shop.pass(1000);
        ["GET product:1", "GET session:1", "GET token:1"].iter().for_each(|read| _ = shop.run(0, read));
    }
    assert_eq!(shop.advice(), ["coming avalanche: CACHE.RULE SET product: ttl-jitter 10%"]);
    shop.pass(596_000);
    (0..200).for_each(|number| {
        shop.load(0..1, &format!("GET product:{number}"), 2, &format!("SET product:{number} v EX 600"))
    });
    assert_eq!(shop.advice(), ["avalanche: CACHE.RULE SET product: ttl-jitter 10%"]);
}

#[test]
fn steady_expiries_are_no_avalanche() {
    let mut shop = Application::new();
    for number in (0..300).cycle().take(6000) {
        shop.load(0..1, &format!("GET page:{number}"), 10, &format!("SET page:{number} v EX 2"));
        shop.run(0, &format!("GET page:{number}"));
        event_sampler::refill();
    }
    assert_eq!(shop.advice(), NOTHING);
}

#[test]
fn a_deletion_during_a_load_is_a_stale_write() {
    let mut shop = Application::new();
    for (number, (prefix, deleter)) in [("product", 1), ("own", 0)].into_iter().cycle().take(8).enumerate() {
        shop.run(0, &format!("GET {prefix}:{number}"));
        shop.pass(10);
        shop.run(deleter, &format!("DEL {prefix}:{number}"));
        shop.run(0, &format!("SET {prefix}:{number} v"));
    }
    assert_eq!(shop.advice(), ["stale write: CACHE.RULE SET product: lease on"]);
}

#[test]
fn misses_have_causes_and_an_evicted_queue_comes_first() {
    let mut shop = Application::new();
    shop.stampedes("GET product:42", "SET product:42 v PX 1000");
    [
        "CONFIG SET maxmemory-policy allkeys-larder",
        "RPUSH bull:mail:wait job",
        "SET gone 1",
        "DEL gone",
        "CONFIG SET maxmemory 1",
        "SET any 1",
        "CONFIG SET maxmemory 0",
    ]
    .iter()
    .for_each(|command| _ = shop.run(0, command));
    ["LLEN bull:mail:wait", "GET gone", "GET gone"].iter().for_each(|read| _ = shop.run(0, read));
    assert_eq!(
        shop.advice(),
        ["evicted queue: CACHE.RULE SET bull:mail: evict off", "stampede: CACHE.RULE SET product: lease on"]
    );
    let misses = MissCause::ALL.map(MissCause::name).into_iter().zip(shop.evidence().misses);
    assert_eq!(
        misses.collect::<Vec<_>>(),
        [("evicted", 1), ("expired", 5), ("deleted", 1), ("unknown", 7), ("repeated", 115)]
    );
}

#[test]
fn rules_that_do_harm_or_nothing_are_named() {
    let mut shop = Application::new();
    for rule in ["prodcut: lease on", "page: ttl-jitter 10%", "views: lease on", "jobs: evict off"] {
        shop.run(0, &format!("CACHE.RULE SET {rule}"));
    }
    shop.run(0, "INCR views:1");
    shop.run(0, "GET views:1");
    for number in 0..1100 {
        shop.load(
            0..1,
            &format!("GET page:{}", number % 50),
            50,
            &format!("SET page:{} v EXAT 1900000000", number % 50),
        );
    }
    assert_eq!(shop.advice(), ["idle rule: ", "idle rule: CACHE.RULE DEL prodcut:", "harmful rule: "]);
}

#[test]
fn the_evidence_of_nodes_is_added_once() {
    let mut shop = Application::new();
    shop.run(0, "CACHE.RULE SET p ttl-jitter 5%");
    shop.stampedes("GET product:42", "SET product:42 v PX 1000");
    let one = shop.evidence();
    let mut sum = Evidence::decode(one.encode().as_bytes()).unwrap();
    assert_eq!(sum, one);
    sum.add(one.clone());
    sum.add(Evidence { nodes: ["other".to_owned()].into(), ..one });
    assert_eq!(find(&sum)[0].loads, Some([240, 12, 24]));
}
