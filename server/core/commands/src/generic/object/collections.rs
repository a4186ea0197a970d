//! OBJECT, TYPE, SCAN, MEMORY USAGE and DEBUG on collections. The expected replies come from redis-server.

use larder_pipeline::testing::TestClient;
use larder_store::{Eviction, StoreOptions};
use larder_types::hash::{ExpiryUpdate, Hash};
use larder_types::list::{List, ListEnd};
use larder_types::object::{CollectionType, Object};
use larder_types::set::Set;
use larder_types::stream::Stream;
use larder_types::zset::ZSet;

/// A key of each collection type, with its encoding.
const COLLECTIONS: [(&str, &str, &str); 6] = [
    ("h", "hash", "listpack"),
    ("l", "list", "listpack"),
    ("i", "set", "intset"),
    ("s", "set", "listpack"),
    ("z", "zset", "listpack"),
    ("x", "stream", "stream"),
];

/// A test connection with [`COLLECTIONS`].
fn client(eviction: Eviction) -> TestClient {
    let options = StoreOptions { eviction, ..StoreOptions::default() };
    let client = TestClient::with_settings(options, &[("enable-debug-command", "yes")]);
    let limits = &client.node.limits;
    let mut hash = Hash::new();
    hash.set(b"f", b"v", ExpiryUpdate::Clear, &limits.of_hash());
    let (mut ints, mut set) = (Set::new(), Set::new());
    ints.add(b"1", &limits.of_set());
    set.add(b"a", &limits.of_set());
    let mut zset = ZSet::new();
    zset.insert(b"a", 1.0, &limits.of_zset());
    put(&client, "h", hash.into_object());
    put(&client, "l", list(&client, &[b"a", b"b"]));
    put(&client, "i", ints.into_object());
    put(&client, "s", set.into_object());
    put(&client, "z", zset.into_object());
    put(&client, "x", Stream::empty().into_object());
    client
}

fn list(client: &TestClient, values: &[&[u8]]) -> Object {
    let mut list = List::new();
    list.push(ListEnd::Tail, values.iter().copied(), &client.node.limits.of_list());
    list.into_object()
}

fn put(client: &TestClient, name: &str, object: Object) {
    let store = &client.node.store;
    let key = store.key(name.as_bytes());
    store.lock_one(key.place.stripe(), 0, store.context(client.node.clock.now_ms())).put_object(key, object, None);
}

/// The integer reply of a command.
#[track_caller]
fn number(client: &mut TestClient, line: &str) -> usize {
    let reply = client.run(line);
    reply.trim().strip_prefix(':').and_then(|n| n.parse().ok()).unwrap_or_else(|| panic!("{line}: {reply}"))
}

#[test]
fn collections_have_the_types_and_encodings_of_redis() {
    let mut client = client(Eviction::AllkeysLarder).stopped();
    for (key, kind, encoding) in COLLECTIONS {
        client.check(&format!("TYPE {key}"), &format!("+{kind}"));
        client.check(&format!("OBJECT ENCODING {key}"), &format!("${} {encoding}", encoding.len()));
        client.check(&format!("OBJECT REFCOUNT {key}"), ":1");
        client.check(&format!("OBJECT IDLETIME {key}"), ":0");
        let debug = client.run(&format!("DEBUG OBJECT {key}"));
        assert!(debug.contains(&format!(" refcount:1 encoding:{encoding} serializedlength:")), "{debug}");
        assert!(debug.trim_end().ends_with(" lru_seconds_idle:0"), "{debug}");
        client.check(&format!("DEBUG SDSLEN {key}"), "-ERR Not an sds encoded string.");
    }
    client.check("SET n 1", "+OK");
    client.check("DEBUG SDSLEN n", "-ERR Not an sds encoded string.");
}

#[test]
fn scan_finds_each_type_by_its_name() {
    let mut client = client(Eviction::AllkeysLarder);
    client.check("SET k v", "+OK");
    for (key, kind, _) in COLLECTIONS {
        let keys = client.run(&format!("SCAN 0 COUNT 1000 TYPE {}", kind.to_uppercase()));
        assert!(keys.contains(&format!("\r\n{key}\r\n")), "{kind}: {keys}");
    }
    for (kind, count) in [
        ("set", 2),
        ("hash", 1),
        ("list", 1),
        ("zset", 1),
        ("stream", 1),
        ("string", 1),
        // An unknown type matches nothing.
        ("nosuch", 0),
        ("none", 0),
        ("module", 0),
        ("\"\"", 0),
    ] {
        let keys = client.run(&format!("SCAN 0 COUNT 1000 TYPE {kind}"));
        assert!(keys.starts_with(&format!("*2\r\n$1\r\n0\r\n*{count}\r\n")), "{kind}: {keys}");
    }
    client.check("SCAN 0 COUNT 1000 TYPE zset MATCH z*", "*2 $1 0 *1 $1 z");
    client.check("SCAN 0 COUNT 1000 TYPE zset TYPE hash MATCH z*", "*2 $1 0 *0");
    client.check("SCAN 0 TYPE", "-ERR syntax error");
}

#[test]
fn the_memory_usage_of_a_collection_includes_its_elements() {
    let mut client = client(Eviction::AllkeysLarder);
    for (key, ..) in COLLECTIONS {
        let bytes = number(&mut client, &format!("MEMORY USAGE {key}"));
        assert!((20..1_500).contains(&bytes), "{key}: {bytes}");
        assert_eq!(number(&mut client, &format!("MEMORY USAGE {key} SAMPLES 0 SAMPLES 5")), bytes, "{key}");
    }
    let before = number(&mut client, "MEMORY USAGE h");
    for n in 0..1_000 {
        client.run(&format!("HSET h field:{n} value:{n}"));
    }
    let after = number(&mut client, "MEMORY USAGE h SAMPLES 1");
    assert!(after > before + 1_000 * 18, "{before} {after}");
    client.check("OBJECT ENCODING h", "$9 hashtable");
    client.check("MEMORY USAGE none SAMPLES 5", "$-1");
    for options in ["SAMPLES", "SAMPLES -1", "FOO 5"] {
        client.check(&format!("MEMORY USAGE h {options}"), "-ERR syntax error");
    }
    for key in ["h", "none"] {
        let not_integer = "-ERR value is not an integer or out of range";
        client.check(&format!("MEMORY USAGE {key} SAMPLES x"), not_integer);
    }
}

#[test]
fn lfu_policies_count_accesses_to_collections() {
    let mut client = client(Eviction::AllkeysLfu);
    for (key, ..) in COLLECTIONS {
        let frequency = number(&mut client, &format!("OBJECT FREQ {key}"));
        assert!((5..8).contains(&frequency), "{key}: {frequency}");
    }
    for _ in 0..2_000 {
        client.run("HGET h f");
    }
    assert!(number(&mut client, "OBJECT FREQ h") > 10);
}

#[test]
fn debug_object_describes_the_chunks_of_a_long_list() {
    let mut client = client(Eviction::AllkeysLarder).stopped();
    put(&client, "l", list(&client, &vec![&[b'x'; 100][..]; 1_000]));
    let debug = client.run("DEBUG OBJECT l");
    assert!(debug.contains(" encoding:quicklist ") && debug.contains(" lru_seconds_idle:0 ql_nodes:"), "{debug}");
    assert!(debug.contains(" ql_listpack_max:-2 ql_compressed:0 ql_uncompressed_size:"), "{debug}");
}
