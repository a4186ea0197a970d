//! A JSON command has one budget of work and memory, which ordinary requests never use up.

use larder_tests::chain::{follow, settle};
use larder_tests::load::Peak;
use larder_tests::{Node, render};

const TOO_MUCH_WORK: &str = "ERR the JSON path visits too many values; use a narrower path";
const TOO_MUCH_MEMORY: &str = "ERR the JSON paths and their matches take too much memory; use fewer or narrower paths";

/// In the document `deep`, this path takes a small part of a budget.
const COSTLY: &str = "$..*..*..*.x";

fn array(element: &str, count: usize) -> String {
    format!("[{}]", vec![element; count].join(","))
}

fn set(node: &mut Node, key: &str, text: &str) {
    assert_eq!(render(&node.call_words(&["JSON.SET", key, "$", text])), "OK");
}

/// A node with 100 nested arrays in `deep`, and 10,000 rows in `users`.
fn filled(flags: &[(&str, &str)]) -> Node {
    let mut node = Node::start_with(flags);
    set(&mut node, "deep", &("[".repeat(100) + &"]".repeat(100)));
    let row = |id: usize| format!(r#""u{id}":{{"email":"user{id}@example.org","visits":{id}}}"#);
    set(&mut node, "users", &format!("{{{}}}", (0..10_000).map(row).collect::<Vec<_>>().join(",")));
    node
}

#[test]
fn keys_and_paths_share_one_budget() {
    let mut node = filled(&[]);
    node.check(&format!("JSON.MGET{} {COSTLY}", " deep".repeat(60)), TOO_MUCH_WORK);
    node.resp3().check(&format!("JSON.GET deep FORMAT EXPAND{}", format!(" {COSTLY}").repeat(60)), TOO_MUCH_WORK);
    node.check(&format!("JSON.MGET deep missing {COSTLY}"), r#"["[]", nil]"#);
}

#[test]
fn the_commands_of_a_transaction_and_its_scripts_share_one_budget() {
    let mut node = filled(&[]);
    let script = "for i = 1, 60 do redis.call('JSON.GET', KEYS[1], ARGV[1]) end";
    node.check("MULTI", "OK");
    node.check(&format!("EVAL \"{script}\" 1 deep {COSTLY}"), "QUEUED");
    node.check(&format!("JSON.GET deep {COSTLY}"), "QUEUED");
    node.check("JSON.DEL users $[?(@.visits<10)]", "QUEUED");
    let replies = node.text("EXEC");
    assert!(replies.matches(TOO_MUCH_WORK).count() == 2 && replies.ends_with(", 10]"), "{replies}");
    node.check(&format!("JSON.TYPE deep {COSTLY}"), "[]");
}

#[test]
fn comparisons_count_as_work() {
    let mut node = Node::start();
    let text = "x".repeat(100_000);
    set(&mut node, "k", &format!(r#"[["{text}a"]]"#));
    let wanted = format!(r#""{text}b""#);
    let repeated = format!("${}", array("0", 20_000));
    assert_eq!(render(&node.call_words(&["JSON.ARRINDEX", "k", &repeated, &wanted])), TOO_MUCH_WORK);
    assert_eq!(render(&node.call_words(&["JSON.ARRINDEX", "k", "$[0,0]", &wanted])), "[-1, -1]");
    set(&mut node, "k", &array(&array("0", 10_000), 1));
    assert_eq!(render(&node.call_words(&["JSON.ARRINDEX", "k", &repeated, "1"])), TOO_MUCH_WORK);
}

#[test]
fn a_long_filter_earns_no_larger_budget() {
    let mut node = filled(&[]);
    set(&mut node, "w", &array("0", 200_000));
    node.check(&format!("JSON.MGET w w $[?({}@==1)]", "@==1||".repeat(250)), TOO_MUCH_WORK);
    node.check(&format!("JSON.GET users $[?({}@.visits==7)].visits", "@.visits==-1||".repeat(100)), r#""[7]""#);
}

#[test]
fn ordinary_filters_work_on_many_rows_also_on_a_replica() {
    let mut node = filled(&[]);
    let mut replica = Node::start();
    follow(&mut replica, node.address());
    settle(&mut [&mut node, &mut replica]);
    for filter in [
        r#"@.email=~"^[a-z.0-9]{1,64}@[a-z.]{1,255}$"&&@.visits>9998"#,
        r#"@.email=~"^[a-z0-9._]{1,64}@[a-z0-9.-]{1,255}[.]org$"&&@.visits>9998"#,
        "@.visits==$.u9999.visits",
    ] {
        node.check(&format!("JSON.MGET users '$[?({filter})].visits'"), r#"["[9999]"]"#);
    }
    node.check("JSON.DEL users $[?(@.visits<$.u9999.visits)]", "9999");
    settle(&mut [&mut node, &mut replica]);
    replica.check("JSON.OBJKEYS users", r#"["u9999"]"#);
}

#[test]
fn texts_and_paths_take_bounded_memory() {
    let mut node = filled(&[]);
    let indented = format!("JSON.GET deep INDENT '{}' $..*..*..*", " ".repeat(16));
    node.check("ACL SETUSER u on nopass ~* +@read max-reply-memory=2mb", "OK");
    let mut limited = node.connect();
    limited.check("AUTH u x", "OK");
    let peak = Peak::of(node.process_id());
    limited.check_matches(&indented, "*exceeds max-reply-memory*");
    assert!(peak.growth() < 20 << 20);
    node.check(&indented, TOO_MUCH_MEMORY);
    let paths = (0..40).map(|last| format!("$[?{}{last}]", "@||".repeat(30_000))).collect::<Vec<_>>().join(" ");
    node.check(&format!("JSON.GET missing {paths}"), "nil");
    node.check(&format!("JSON.GET deep {paths}"), TOO_MUCH_MEMORY);
    assert!(peak.growth() < 200 << 20);
}

#[test]
fn a_small_write_asks_for_room_before_it_grows() {
    let mut node = Node::start_with(&[("--maxmemory", "16mb"), ("--maxmemory-policy", "noeviction")]);
    for key in ["a", "b", "c"] {
        set(&mut node, key, &array("0", 1000));
    }
    let text = format!(r#"'"{}"'"#, "x".repeat(11_000));
    // Its own key table makes this value far smaller than its copies.
    let rows = array(&format!(r#"{{"{}":0}}"#, "k".repeat(48)), 500);
    for line in [
        format!("JSON.SET a $[*] '{rows}'"),
        format!("JSON.MERGE a $[*] '{rows}'"),
        format!("JSON.MSET new $ 1 a $[*] {text} b $[*] {text} c $[*] {text}"),
    ] {
        node.check_matches(&line, "OOM*");
        node.check("JSON.MGET a b c new $[0]", r#"["[0]", "[0]", "[0]", nil]"#);
    }
    node.check("MULTI", "OK");
    node.check(&format!("JSON.SET a $[*] {text}"), "QUEUED");
    node.check(&format!("JSON.SET b $[*] {text}"), "QUEUED");
    assert!(node.text("EXEC").starts_with("[OK, error(OOM"));
    node.check("JSON.STRLEN a [999]", "11000");
}
