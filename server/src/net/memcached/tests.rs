//! Sessions of memcached clients on a node without sockets.

mod binary;
mod tools;

use super::*;
use crate::net::connection::{Connection, NextAction, WorkerScratch};
use larder_engine::session::SessionKind;
use larder_pipeline::testing::TestClient;
use larder_store::StoreOptions;
use larder_testing::Random;

/// A client on `memcached-port`, and one on `port`.
struct MemcachedClient {
    redis: TestClient,
    connection: Connection,
    translation: Translation,
}

impl MemcachedClient {
    fn new() -> MemcachedClient {
        MemcachedClient::on(TestClient::new())
    }

    fn on(redis: TestClient) -> MemcachedClient {
        let mut session = redis.connect().session;
        session.kind = SessionKind::Memcached;
        let translation = Translation::new(session.client.address.clone(), !session.authenticated, 1 << 20);
        MemcachedClient { connection: Connection::new(session), redis, translation }
    }

    fn connect(&self) -> MemcachedClient {
        MemcachedClient::on(self.redis.connect())
    }

    /// Sends bytes and returns what comes back.
    fn send(&mut self, bytes: &[u8]) -> Vec<u8> {
        let engine = self.redis.node.clone();
        let mut scratch = WorkerScratch::default();
        self.translation.receive(bytes);
        let (mut buffer, mut text) = ([0; 700], Vec::new());
        loop {
            let len = self.translation.take_requests(&mut buffer);
            let mut pass = engine.barrier.enter(0);
            match self.connection.next_action() {
                _ if len > 0 => self.connection.receive(&buffer[..len], &engine, &mut scratch, &mut pass),
                NextAction::Run => self.connection.run(&engine, &mut scratch, &mut pass),
                _ => return text,
            }
            let replies = self.connection.output().to_vec();
            self.translation.take_replies(&replies);
            self.connection.sent(replies.len(), &mut scratch);
            text.extend_from_slice(self.translation.text());
            self.translation.text_sent(self.translation.text().len());
        }
    }

    /// Runs a session. Each line has what is sent and, behind an arrow, what comes back. `|` stands for a line end, and `*`
    /// for a number.
    #[track_caller]
    fn check(&mut self, session: &str) {
        for line in session.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (typed, expected) = line.split_once("->").expect("each line has an arrow");
            let typed = typed.trim().replace('|', "\r\n") + "\r\n";
            let reply = String::from_utf8_lossy(&self.send(typed.as_bytes())).replace("\r\n", "|");
            let (shown, expected) = (reply.trim_end_matches('|'), expected.trim().trim_end_matches('|'));
            let is_alike = match expected.split_once('*') {
                Some((start, end)) => {
                    let middle = shown.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
                    middle.is_some_and(|middle| middle.parse::<u64>().is_ok_and(|number| number > 0))
                }
                None => shown == expected,
            };
            assert!(is_alike, "{typed:?}: {shown}");
        }
    }
}

/// The number behind a letter in a reply.
fn number_after(reply: &[u8], letter: &str) -> u64 {
    let reply = String::from_utf8_lossy(reply).into_owned();
    let word = reply.split_whitespace().find_map(|word| word.strip_prefix(letter)?.parse().ok());
    word.unwrap_or_else(|| panic!("{reply} has no {letter}"))
}

#[test]
fn classic_commands_reply_as_memcached_does() {
    let mut client = MemcachedClient::new();
    client.check(
        "get a -> END
         set a 5 0 3|abc -> STORED
         get a -> VALUE a 5 3|abc|END
         get a a b -> VALUE a 5 3|abc|VALUE a 5 3|abc|END
         get  a   b  -> VALUE a 5 3|abc|END
         gets a -> VALUE a 5 3 *|abc|END
         add a 0 0 1|x -> NOT_STORED
         add b 0 0 1|x -> STORED
         replace c 0 0 1|x -> NOT_STORED
         replace b 1 0 1|y -> STORED
         append b 0 0 2|12 -> STORED
         prepend b 0 0 2|34 -> STORED
         append c 0 0 2|12 -> NOT_STORED
         get b -> VALUE b 1 5|34y12|END
         cas c 0 0 1 7|x -> NOT_FOUND
         cas b 0 0 1 7|x -> EXISTS
         incr b 1 -> CLIENT_ERROR cannot increment or decrement non-numeric value
         incr n 1 -> NOT_FOUND
         set n 3 0 2|10 -> STORED
         incr n 5 -> 15
         decr n 100 -> 0
         get n -> VALUE n 3 1|0|END
         set n 0 0 20|18446744073709551615 -> STORED
         incr n 2 -> 1
         touch n 100 -> TOUCHED
         touch m 100 -> NOT_FOUND
         gat 100 a m -> VALUE a 5 3|abc|END
         gats 100 a -> VALUE a 5 3 *|abc|END
         delete a -> DELETED
         delete a -> NOT_FOUND
         delete b 0 -> DELETED
         set e 0 0 0| -> STORED
         get e -> VALUE e 0 0||END
         set x 0 -1 1|x -> STORED
         get x -> END
         verbosity 1 -> OK
         version -> VERSION 1.6.18
         flush_all -> OK
         get n -> END",
    );
}

#[test]
fn silent_commands_have_no_reply() {
    let mut client = MemcachedClient::new();
    client.check(
        "set a 0 0 1 noreply|x -> 
         add a 0 0 1 noreply|y -> 
         incr a 1 noreply -> 
         delete b noreply|touch a 0 noreply|version -> VERSION 1.6.18
         get a -> VALUE a 0 1|x|END
         flush_all noreply -> 
         get a -> END",
    );
}

#[test]
fn meta_commands_reply_as_memcached_does() {
    let mut client = MemcachedClient::new();
    client.check(
        "mg a v -> EN
         mg a v O1 k -> EN O1 ka
         mg a k O1 v q -> 
         ms a 2 F7 T100|hi -> HD
         mg a -> HD
         mg a v -> VA 2|hi
         mg a v f t s k O9 -> VA 2 f7 t100 s2 ka O9|hi
         mg a s v q -> VA 2 s2|hi
         mg a T30 t -> HD t30
         ms a 2 ME|xx -> NS
         ms b 2 MR|xx -> NS
         ms b 2 MA|xx -> NS
         ms a 2 MA|xy -> HD
         ms a 2 MP k O1 q|xy -> 
         mg a v f -> VA 6 f7|xyhixy
         ms a 1 c|x -> HD c*
         mg a c -> HD c*
         md a C1 -> EX
         md a q k O2 -> 
         md a k O2 -> NF ka O2
         md a I T30 -> NF
         ma n -> NF
         ma n N0 J13 v -> VA 2|13
         ma n N0 J13 v t -> VA 2 t-1|14
         ma n D2 v -> VA 2|16
         ma n MD D20 v t k O4 -> VA 1 t-1 kn O4|0
         ma n MI q -> 
         ma n v -> VA 1|2
         mn -> MN
         me a -> EN
         ms Zm9v 2 b k|hi -> HD kZm9v b
         get foo -> VALUE foo 0 2|hi|END
         mg Zm9v b k v -> VA 2 kZm9v b|hi",
    );
    assert!(client.send(b"me n\r\n").starts_with(b"ME n exp=-1 la=0 cas=0 fetch="));
}

#[test]
fn mistakes_are_reported_and_the_next_command_runs() {
    let mut client = MemcachedClient::new();
    let long = "k".repeat(251);
    client.check(&format!(
        "get -> ERROR
         nonsense -> ERROR
         set a 0 0 -> ERROR
         set a x 0 1|x -> CLIENT_ERROR bad command line format
         set a 0 0 x -> CLIENT_ERROR bad command line format
         set a 0 0 1|xyz -> CLIENT_ERROR bad data chunk|ERROR
         set {long} 0 0 1|x -> CLIENT_ERROR bad command line format
         get a {long} b -> CLIENT_ERROR bad command line format
         delete {long} -> CLIENT_ERROR bad command line format
         delete a 5 -> CLIENT_ERROR bad command line format.  Usage: delete <key> [noreply]
         incr a x -> CLIENT_ERROR invalid numeric delta argument
         touch a x -> CLIENT_ERROR invalid exptime argument
         gat x a -> CLIENT_ERROR invalid exptime argument
         mg a v v -> CLIENT_ERROR duplicate flag
         mg a ! -> CLIENT_ERROR invalid flag
         mg a Tx -> CLIENT_ERROR bad token in command line format
         mg ! b -> CLIENT_ERROR error decoding key
         ms a 1 MX|x -> CLIENT_ERROR invalid mode for ms M token
         md a v v -> CLIENT_ERROR invalid or duplicate flag
         flush_all x -> CLIENT_ERROR invalid exptime argument
         stats nonsense -> ERROR
         mn -> MN"
    ));
}

#[test]
fn a_value_that_is_too_long_replaces_the_old_one_by_nothing() {
    let mut client = MemcachedClient::new();
    client.check("set a 0 0 1|x -> STORED");
    let long = [b"set a 0 0 1048577\r\n", &vec![b'x'; 1_048_577][..], b"\r\nget a\r\n"].concat();
    assert_eq!(client.send(&long), b"SERVER_ERROR object too large for cache\r\nEND\r\n");
    let fits = [b"set a 0 0 1048576\r\n", &vec![b'x'; 1_048_576][..], b"\r\nmg a s\r\n"].concat();
    assert_eq!(client.send(&fits), b"STORED\r\nHD s1048576\r\n");
}

#[test]
fn both_kinds_of_client_share_keys() {
    let mut client = MemcachedClient::on(TestClient::new().stopped());
    client.check("set a 9 100 2|42 -> STORED");
    client.redis.check("GET a", "$2 42");
    client.redis.check("TTL a", ":100");
    client.redis.check("INCR a", ":43");
    client.check("get a -> VALUE a 9 2|43|END");
    let cas = |client: &mut MemcachedClient| number_after(&client.send(b"mg a c\r\n"), "c");
    let first = cas(&mut client);
    assert_eq!(cas(&mut client), first, "reads do not change it");
    client.check("touch a 50 -> TOUCHED");
    assert_eq!(cas(&mut client), first, "a new TTL does not change it");
    client.redis.check("SET a 43", "+OK");
    client.check(&format!("cas a 0 0 1 {first}|x -> EXISTS"));
    client.check("get a -> VALUE a 0 2|43|END");
    let second = cas(&mut client);
    assert!(second > first);
    client.check(&format!("cas a 1 0 1 {second}|x -> STORED"));
    client.redis.check("RENAME a b", "+OK");
    client.check("get b -> VALUE b 1 1|x|END");
    client.redis.check("RPUSH list a", ":1");
    client.check(
        "get b list b -> VALUE b 1 1|x|SERVER_ERROR WRONGTYPE Operation against a key holding the wrong kind of value",
    );
    for command in ["set list 0 0 1|x", "replace list 0 0 1|x", "ms list 1|x", "delete list", "md list I"] {
        client.check(&format!(
            "{command} -> SERVER_ERROR WRONGTYPE Operation against a key holding the wrong kind of value"
        ));
    }
    client.redis.check("LLEN list", ":1");
}

#[test]
fn one_client_gets_the_task_to_load_a_key() {
    let mut client = MemcachedClient::on(TestClient::stopped_at(1_700_000_000_000));
    let mut other = client.connect();
    let reply = client.send(b"mg a N30 v c\r\n");
    assert!(reply.ends_with(b" W\r\n\r\n"), "{}", reply.escape_ascii());
    let token = number_after(&reply, "c");
    other.check("mg a N30 v c -> VA 0 c0 Z|");
    other.check("ms a 1 C7|x -> NF");
    client.check(&format!("ms a 5 T100 C{token}|value -> HD"));
    other.check("mg a N30 v -> VA 5|value");
    // Close to the end of its TTL, one client loads it again.
    other.check("mg a R30 t -> HD t100");
    other.check("mg a R200 t -> HD t100 W");
    client.check("mg a R200 t -> HD t100 Z");
    // An invalidated value is still there for clients that ask for it.
    client.check("ms a 5|value -> HD");
    client.check("md a I T60 -> HD");
    client.check("get a -> END");
    client.redis.check("GET a", "$-1");
    let reply = other.send(b"mg a v c\r\n");
    assert!(reply.ends_with(b" X W\r\nvalue\r\n"), "{}", reply.escape_ascii());
    client.check("mg a v -> VA 5 Z X|value");
    client.check(&format!("ms a 3 C{}|new -> HD", number_after(&reply, "c")));
    client.check("mg a v -> VA 3|new");
    // A value that was loaded before the invalidation is stored as stale.
    let cas = number_after(&client.send(b"mg a c\r\n"), "c");
    client.check("ms a 5|newer -> HD");
    client.check(&format!("ms a 3 I C{cas}|old -> HD"));
    client.check("mg a v -> VA 3 X W|old");
}

#[test]
fn a_value_that_is_stored_as_stale_is_no_hit_on_replicas() {
    let (redis, number) = TestClient::primary_with_replica(StoreOptions::default());
    let mut client = MemcachedClient::on(redis);
    client.check("ms a 5|first -> HD");
    let cas = number_after(&client.send(b"mg a c\r\n"), "c");
    client.check("ms a 5|newer -> HD");
    client.check(&format!("ms a 3 I C{cas}|old -> HD"));
    let mut replica = TestClient::replica();
    for words in client.redis.stream(number) {
        replica.call(&Vec::from_iter(words.iter().map(Vec::as_slice)));
    }
    replica.connect().check("GET a", "$-1");
}

#[test]
fn a_counter_keeps_its_flags_on_replicas_without_breaking_a_transaction_on_redis() {
    let (redis, number) = TestClient::primary_with_replica(StoreOptions::default());
    let mut client = MemcachedClient::on(redis);
    client.check("set a 7 0 1|1 -> STORED");
    let mut replica = TestClient::replica();
    let mut follow = |primary: &TestClient| {
        let sent = primary.stream(number);
        for words in &sent {
            replica.call(&Vec::from_iter(words.iter().map(Vec::as_slice)));
        }
        sent
    };
    follow(&client.redis);
    client.redis.call_all(&["MULTI", "INCRBYFLOAT a 1", "SET b 1", "EXEC"]);
    assert!(follow(&client.redis).iter().all(|words| words[0] != b"MEMCACHED.FLAGS"));
    MemcachedClient::on(replica).check("get a -> VALUE a 7 1|2|END");
}

#[test]
fn an_invalidation_rejects_the_load_that_began_before_it() {
    for (setup, read, code) in [
        (&["ms a 3 T100|old -> HD", "md a I -> HD"][..], "mg a c", "EX"),
        (&["ms a 3 T100|old -> HD"], "mg a R200 c", "EX"),
        (&[], "mg a N30 c", "NF"),
    ] {
        let mut client = MemcachedClient::new();
        setup.iter().for_each(|step| client.check(step));
        let begin_load = |client: &mut MemcachedClient, read: &str| {
            let reply = client.send(format!("{read}\r\n").as_bytes());
            assert!(reply.ends_with(b" W\r\n"), "{read}: {}", reply.escape_ascii());
            number_after(&reply, "c")
        };
        let before = begin_load(&mut client, read);
        client.send(b"md a I\r\n");
        client.check(&format!("ms a 3 C{before}|old -> {code}"));
        let after = begin_load(&mut client, "mg a N30 c");
        client.check(&format!("ms a 3 C{after}|new -> HD"));
        client.check("mg a v -> VA 3|new");
    }
}

#[test]
fn rules_apply_to_memcached_clients() {
    let mut client = MemcachedClient::on(TestClient::new().stopped());
    client.redis.check("CACHE.RULE SET k absent-value (none) negative-ttl 10s", "+OK");
    client.check("set k1 3 100 2|v1 -> STORED");
    client.check("get k1 k2 -> VALUE k1 3 2|v1|END");
    client.check("gets k1 -> VALUE k1 3 2 *|v1|END");
    client.check("set k2 0 0 6|(none) -> STORED");
    client.redis.check("TTL k2", ":10");
}

#[test]
fn a_marker_from_the_node_has_the_flags_of_its_framework() {
    let mut client = MemcachedClient::on(TestClient::new().stopped());
    client.redis.check("CACHE.RULE SET k absent-marker php negative-ttl 10s", "+OK");
    client.redis.check("CACHE.ABSENT k1", "+OK");
    client.check("set k2 0 0 2|v2 -> STORED");
    client.check("get k1 k2 -> VALUE k1 4 2|N;|VALUE k2 0 2|v2|END");
    assert!(client.redis.run("MEMCACHED.DUMP 0 METADUMP").contains("key=k1 "));
}

#[test]
fn the_first_set_has_the_password() {
    let redis = TestClient::new();
    redis.configure("requirepass", "secret");
    let mut client = MemcachedClient::on(redis);
    client.check(
        "get a -> CLIENT_ERROR unauthenticated
         version -> CLIENT_ERROR unauthenticated
         add a 0 0 1|x -> CLIENT_ERROR unauthenticated
         set auth 0 0 4|user -> CLIENT_ERROR bad authentication token format
         set auth 0 0 10|user wrong -> CLIENT_ERROR authentication failure
         get a -> CLIENT_ERROR unauthenticated
         set auth 0 0 11|user secret|set a 0 0 1|x -> STORED|STORED
         get a -> VALUE a 0 1|x|END
         get auth -> END",
    );
}

#[test]
fn other_protocols_end_the_connection() {
    for greeting in [&b"GET / HTTP/1.0\r\n"[..], b"*1\r\n$4\r\nPING\r\n", b"POST / HTTP/1.1\r\n", &[b'x'; 3000]] {
        let mut client = MemcachedClient::new();
        assert_eq!(client.send(greeting), b"", "{}", greeting.escape_ascii());
        assert!(client.translation.is_over);
    }
}

#[test]
fn lists_of_keys_have_any_length() {
    let mut client = MemcachedClient::new();
    client.check("set key:7 0 0 1|x -> STORED");
    let keys: String = (0..20_000).map(|number| format!(" key:{number}")).collect();
    assert_eq!(client.send(format!("get{keys}\r\n").as_bytes()), b"VALUE key:7 0 1\r\nx\r\nEND\r\n");
    assert_eq!(client.send(format!(" gat 100{keys}\r\n").as_bytes()), b"VALUE key:7 0 1\r\nx\r\nEND\r\n");
}

#[test]
fn extra_words_count_as_in_memcached() {
    let mut client = MemcachedClient::new();
    client.check(&format!(
        "version a b -> VERSION 1.6.18
         verbosity noreply|mn -> MN
         verbosity a b c -> ERROR
         stats noreply -> ERROR
         set a 0 0 9 x|flush_all -> STORED
         touch a 0 x -> TOUCHED
         get a {} -> CLIENT_ERROR bad command line format
         gat 1 -> END
         set noreply 0 0 1|1 -> STORED
         mg noreply v -> VA 1|1
         delete noreply -> DELETED
         mg a T-1 v -> VA 9|flush_all
         mg a v -> EN",
        "k".repeat(251)
    ));
}

#[test]
fn commands_before_another_protocol_run_once() {
    let mut client = MemcachedClient::new();
    client.send(b"m");
    assert_eq!(client.send(b"n\r\nPOST / HTTP/1.1\r\n"), b"MN\r\n");
}

#[test]
fn newer_meta_flags_work() {
    let mut client = MemcachedClient::new();
    client.check(
        "ms a 2 MA N0 s E7 c|hi -> HD s2 c7
         ms a 1 MA C7 s|! -> HD s3
         md a x E9 -> HD
         mg a v c -> VA 0 c9|
         md b x -> NF
         ma n N0 E5 c -> HD c5",
    );
}

/// A random command with its data, which may be wrong.
fn command(random: &mut Random) -> Vec<u8> {
    let pick = |random: &mut Random, words: &[&str]| words[random.below(words.len())].to_owned();
    let name = pick(
        random,
        &[
            "get", "gets", "gat", "set", "add", "cas", "append", "incr", "delete", "touch", "mg", "ms", "md", "ma",
            "me", "mn",
        ],
    );
    let mut line = name.clone();
    for _ in 0..random.below(7) {
        line += &pick(random, &[" ", "  "]);
        line += &pick(
            random,
            &["a", "b", "0", "3", "5", "-1", "noreply", "v", "k", "c", "T9", "N9", "I", "q", "b", "O1", "x"],
        );
    }
    line += &pick(random, &["\r\n", "\r\n", "\n"]);
    if ["set", "add", "cas", "append", "ms"].contains(&&*name) {
        line += &"value\r\nget a\r\n"[random.below(8)..];
    }
    line.into_bytes()
}

#[test]
fn replies_do_not_depend_on_how_the_input_is_cut() {
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let input: Vec<u8> = (0..30).flat_map(|_| command(&mut random)).collect();
        let start = || MemcachedClient::on(TestClient::stopped_at(1_700_000_000_000));
        let (mut whole, mut cut) = (start(), start());
        let expected = whole.send(&input);
        let (mut rest, mut seen) = (&input[..], Vec::new());
        while !rest.is_empty() {
            let (part, behind) = rest.split_at(1 + random.below(rest.len().min(40)));
            seen.extend(cut.send(part));
            rest = behind;
        }
        // CAS values are numbered by the process.
        let plain = |text: &[u8]| {
            let text = String::from_utf8_lossy(text).into_owned();
            let is_cas =
                |word: &&str| !word.trim_start_matches('c').parse::<u64>().is_ok_and(|number| number > 1 << 40);
            text.split([' ', '\r']).filter(is_cas).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(plain(&seen), plain(&expected), "seed {seed}: {}", input.escape_ascii());
        assert!(whole.connection.next_action() == NextAction::Read, "seed {seed}: a request was invalid");
    }
}

#[test]
fn random_bytes_do_no_harm() {
    for seed in 0..500 {
        let mut random = Random::new(seed);
        let mut client =
            MemcachedClient::on(TestClient::with(StoreOptions { memory_max: 1 << 24, ..StoreOptions::default() }));
        for _ in 0..20 {
            let len = random.below(300);
            let bytes = b" \r\n\n getsmabcdvk0129\x80\0\xff";
            let noise: Vec<u8> = (0..len).map(|_| bytes[random.below(bytes.len())]).collect();
            client.send(&noise);
            client.send(&command(&mut random));
        }
        assert!(client.translation.input.len() <= 2048 + 300);
    }
}

#[test]
fn flush_all_deletes_only_the_strings_of_database_0() {
    let mut client = MemcachedClient::new();
    let others = ["RPUSH list a", "XADD stream 1 a b", "HSET hash a 1", "SELECT 1", "SET other 1", "SELECT 0"];
    client.redis.call_all(&others);
    let pairs: String = (0..3000).map(|number| format!(" {{tag}}{number} v key:{number} v")).collect();
    // The second round finds a flush that is pending.
    for _ in 0..2 {
        client.redis.check(&format!("MSET{pairs} number 1"), "+OK");
        client.check("flush_all -> OK");
    }
    assert!(client.redis.node.store.keys(0) > 6000, "the strings are deleted in the background");
    client.check(
        "get key:1 number -> END
         add key:2 0 0 3|new -> STORED
         incr number 1 -> NOT_FOUND",
    );
    client.redis.check("RPUSH key:3 a", ":1");
    client.redis.check("RENAME key:2 key:4", "+OK");
    client.redis.node.store.sweep_all(client.redis.node.store.context(1));
    client.redis.check("DBSIZE", ":5");
    client.redis.check("EXISTS list stream hash key:3 key:4", ":5");
    client.redis.check("SELECT 1", "+OK");
    client.redis.check("GET other", "$1 1");
}

#[test]
fn flush_all_reaches_replicas_also_as_plain_deletions() {
    let (redis, number) = TestClient::primary_with_replica(StoreOptions::default());
    let mut client = MemcachedClient::on(redis);
    client.redis.call_all(&["SET a 1", "RPUSH list a"]);
    client.redis.stream(number);
    client.check("flush_all -> OK");
    client.redis.node.store.sweep_all(client.redis.node.store.context(1));
    let sent: Vec<Vec<u8>> = client.redis.stream(number).iter().map(|words| words.join(&b' ')).collect();
    assert_eq!(sent, [&b"FLUSHDB STRINGS"[..], b"DEL a"]);
}
