//! Cache rules, as the connections of one node see them.

use larder_operations::slot_keys;
use larder_pipeline::dispatch::BatchEnd;
use larder_pipeline::maintenance;
use larder_pipeline::testing::TestClient;

mod bounds;
mod explicit_leases;
mod fills;
mod interplay;
mod negative_entries;
mod purges;

/// When the tests start, in milliseconds since 1970.
const START: u64 = 1_700_000_000_000;

/// A node with a rule for `hot:`. Its clock is stopped.
struct RuleTest {
    client: TestClient,
    now: u64,
}

impl RuleTest {
    fn new(rule: &str) -> RuleTest {
        let mut client = TestClient::stopped_at(START);
        client.check(&format!("CACHE.RULE SET hot: {rule}"), "+OK");
        RuleTest { client, now: START }
    }

    fn pass(&mut self, ms: u64) {
        self.now += ms;
        self.client.clock.stop_at(self.now);
    }
}

fn waits(client: &TestClient) -> bool {
    matches!(client.ended, BatchEnd::Wait { .. })
}

#[test]
fn rules_can_be_set_listed_and_deleted() {
    let mut client = TestClient::new();
    client.check("CACHE.RULE LIST", "*0");
    client.check("CACHE.RULE EXPLAIN hot:1", "*1 $48 There are no rules: the key behaves as in Redis.");
    client.check("CACHE.RULE SET hot: lease on lease-wait 500ms", "+OK");
    client.check("CACHE.RULE SET hot:user: ttl-jitter 20%", "+OK");
    client.check("CACHE.RULE GET hot:", "*4 $5 lease $2 on $10 lease-wait $5 500ms");
    client.check("CACHE.RULE GET hot", "$-1");
    assert!(
        client.run("CACHE.RULE EXPLAIN hot:user:1").contains("The rule for 'hot:user:' applies: it is the longest")
    );
    assert!(client.run("CACHE.RULE EXPLAIN hot:1").contains("others wait for up to 500ms"));
    assert!(client.run("CACHE.RULE EXPLAIN cold").contains("None of the 2 rules matches this key"));
    // Other fields stay until they are reset. The last one takes the rule with it.
    client.check("CACHE.RULE SET hot: warm off", "+OK");
    client.check("CACHE.RULE GET hot:", "*6 $5 lease $2 on $10 lease-wait $5 500ms $4 warm $3 off");
    client.check("CACHE.RULE DEL hot: lease-wait warm guard", ":2");
    client.check("CACHE.RULE LIST", "*4 $4 hot: *2 $5 lease $2 on $9 hot:user: *2 $10 ttl-jitter $3 20%");
    client.check("CONFIG GET rule", "*2 $4 rule $38 hot: lease on hot:user: ttl-jitter 20%");
    client.check("CACHE.RULE SET gone: lease on lease-wait 1s", "+OK");
    client.check("CACHE.RULE DEL gone: lease lease-wait", ":2");
    client.check("CACHE.RULE GET gone:", "$-1");
    client.check("CACHE.RULE DEL gone: lease", ":0");
    client.check("CACHE.RULE DEL hot:user:", ":1");
    client.check("CACHE.RULE DEL hot:user:", ":0");
    for (line, expected) in [
        ("CACHE.RULE SET a: least on", "-ERR a rule has no field 'least'; valid fields: lease, lease-wait"),
        ("CACHE.RULE SET a: ttl-jitter 100%", "-ERR ttl-jitter: '100%' is too high"),
        (
            "CACHE.RULE SET hot:* lease on",
            "-ERR 'hot:*' is a pattern, but rules take a prefix: use 'hot:' for all keys",
        ),
        ("CACHE.CLEAR hot:*", "-ERR 'hot:*' is a pattern, but rules take a prefix: use 'hot:' for all keys"),
        ("CACHE.RULE DEL hot: speed", "-ERR a rule has no field 'speed'; valid fields: lease"),
        (
            "CACHE.RULE SET hot: lease off soft-ttl 1s",
            "-ERR soft-ttl needs 'lease on', so that a client loads the new value. The rule has: lease on.",
        ),
        ("CACHE.RULE SET a: lease", "-ERR wrong number of arguments for 'cache.rule|set' command"),
        ("CACHE.STATS nothing", "-ERR there is no rule for exactly this prefix"),
    ] {
        let reply = client.run(line);
        assert!(reply.starts_with(expected), "{line}: {reply}");
    }
}

#[test]
fn cluster_rules_take_precedence_over_a_nodes_own() {
    let mut client = TestClient::new();
    client.check("CACHE.RULE SET hot: lease on", "+OK");
    client.check("CACHE.RULE SET own: lease on", "+OK");
    client.check("CACHE.RULE LIST", "*4 $4 hot: *2 $5 lease $2 on $4 own: *2 $5 lease $2 on");
    let agree = |rules: &[(&str, &str)]| {
        let rules = rules.iter().map(|(prefix, fields)| (prefix.to_string(), fields.to_string())).collect();
        client.node.rules.set_cluster_rules(&rules);
    };
    agree(&[("hot:", "ttl-jitter 20%"), ("new:", "speed 9"), ("cold:", "lease on")]);
    let mut client = client.connect();
    client.check(
        "CACHE.RULE LIST",
        "*6 $5 cold: *2 $5 lease $2 on $4 hot: *2 $10 ttl-jitter $3 20% $4 own: *2 $5 lease $2 on",
    );
    client.node.rules.set_cluster_rules(&Default::default());
    client.check("CACHE.RULE GET hot:", "*2 $5 lease $2 on");
}

#[test]
fn one_get_receives_the_lease_and_the_others_wait_for_the_value() {
    let mut test = RuleTest::new("lease on lease-wait 500ms");
    let mut others = [test.client.connect(), test.client.connect()];
    test.client.check("GET hot:1", "$-1");
    for other in &mut others {
        assert_eq!(other.run("GET hot:1"), "");
        assert!(waits(other));
    }
    test.pass(120);
    test.client.check("SET hot:1 value", "+OK");
    for other in &mut others {
        other.check("GET hot:1", "$5 value");
    }
    assert!(test.client.run("CACHE.STATS hot:").contains("leases_granted\r\n:1"));
    assert!(test.client.run("CACHE.STATS hot:").contains("waits\r\n:2"));
    assert!(test.client.run("CACHE.STATS hot:").contains("load_ms\r\n:120"));
    // Keys without a rule are unaffected.
    test.client.check("GET cold", "$-1");
    others[0].check("GET cold", "$-1");
}

#[test]
fn rules_count_the_load_time_that_hits_save() {
    // Leases are not needed for that.
    let mut test = RuleTest::new("ttl-jitter 10%");
    test.client.check("GET hot:1", "$-1");
    test.pass(50);
    test.client.check("SET hot:1 value", "+OK");
    (0..3).for_each(|_| test.client.check("GET hot:1", "$5 value"));
    let stats = test.client.run("CACHE.STATS hot:");
    for field in ["loads\r\n:1\r\n", "load_ms\r\n:50\r\n", "saved_ms\r\n:150\r\n"] {
        assert!(stats.contains(field), "{field:?} {stats}");
    }
}

#[test]
fn waiting_clients_time_out_or_take_over_the_lease() {
    let mut test = RuleTest::new("lease on lease-wait 500ms lease-time 5s");
    let (mut holder, mut first, mut second) = (test.client.connect(), test.client.connect(), test.client.connect());
    holder.check("GET hot:1", "$-1");
    holder.check("MGET hot:1", "*1 $-1");
    assert_eq!([first.run("GET hot:1"), second.run("GET hot:1")], ["", ""]);
    test.pass(400);
    maintenance::disconnect(&test.client.node, holder.session);
    // It gets the lease now.
    first.check("GET hot:1", "$-1");
    second.check("GET hot:1", "");
    assert!(waits(&second));
    test.pass(102);
    // It has waited long enough.
    second.check("GET hot:1", "$-1");
    first.check("SET hot:1 x", "+OK");
    second.check("GET hot:1", "$1 x");
    assert!(test.client.run("CACHE.STATS hot:").contains("leases_handed_over\r\n:1"));
}

#[test]
fn a_stale_value_is_served_during_a_load_and_after_a_failed_one() {
    let mut test = RuleTest::new("lease on lease-time 1s back-off 2s stale-while-revalidate 30s stale-if-error 60s");
    let mut other = test.client.connect();
    test.client.check("SET hot:1 old EX 10", "+OK");
    test.client.check("PTTL hot:1", ":10000");
    test.pass(10_001);
    // Only GET can see it.
    for (line, expected) in [("EXISTS hot:1", ":0"), ("TTL hot:1", ":-2"), ("STRLEN hot:1", ":0"), ("KEYS *", "*0")] {
        other.check(line, expected);
    }
    test.client.check("GET hot:1", "$-1");
    other.check("GET hot:1", "$3 old");
    test.pass(1_000);
    // The load took too long, so no lease is granted for two seconds.
    other.check("GET hot:1", "$3 old");
    test.client.check("GET hot:1", "$3 old");
    test.pass(2_000);
    other.check("GET hot:1", "$-1");
    test.client.check("GET hot:1", "$3 old");
    other.check("SET hot:1 new EX 10", "+OK");
    test.client.check("GET hot:1", "$3 new");
    // Too old to be served during a load, but not after a failed one. Later it is gone.
    test.pass(10_000 + 31_000);
    test.client.check("GET hot:1", "$-1");
    other.check("MGET hot:1", "*1 $-1");
    test.pass(1_000);
    other.check("GET hot:1", "$3 new");
    test.pass(30_000);
    other.check("DBSIZE", ":1");
    let (node, moment) = (&test.client.node, test.client.node.store.context(test.now));
    while node.store.stripes().any(|stripe| node.store.expire(stripe, moment, 100)) {}
    other.check("DBSIZE", ":0");
    other.check("GET hot:1", "$-1");
}

#[test]
fn a_deleted_key_is_not_served_stale() {
    let mut test = RuleTest::new("lease on stale-while-revalidate 30s");
    let mut other = test.client.connect();
    for delete in ["DEL hot:1", "UNLINK hot:1", "FLUSHALL"] {
        test.client.check("SET hot:1 old PX 100", "+OK");
        test.pass(101);
        test.client.check("GET hot:1", "$-1");
        other.check("GET hot:1", "$3 old");
        let reply = other.run(delete);
        assert!([":0\r\n", "+OK\r\n"].contains(&reply.as_str()), "{delete}: {reply}");
        other.check("GET hot:1", "$-1");
        test.pass(60_000);
    }
}

#[test]
fn a_soft_ttl_only_changes_what_get_returns() {
    let mut test = RuleTest::new("lease on soft-ttl 10s");
    let mut other = test.client.connect();
    for (line, expected) in [
        ("SET hot:1 v EX 60", "+OK"),
        ("SET hot:2 v EX 5", "+OK"),
        ("SET hot:3 v", "+OK"),
        ("SET hot:4 41 EX 60", "+OK"),
        ("SET hot:lock v NX EX 60", "+OK"),
        ("TTL hot:1", ":60"),
        ("TTL hot:3", ":-1"),
    ] {
        test.client.check(line, expected);
    }
    assert!(test.client.run("INFO keyspace").contains("db0:keys=5,expires=4,"));
    test.pass(10_500);
    for key in ["hot:1", "hot:3", "hot:4"] {
        test.client.check(&format!("GET {key}"), "$-1");
    }
    for (line, expected) in [
        ("GET hot:1", "$1 v"),
        ("GET hot:2", "$-1"),
        ("GET hot:3", "$1 v"),
        ("GET hot:lock", "$1 v"),
        ("EXISTS hot:1 hot:3", ":2"),
        ("MGET hot:1 hot:2 hot:3", "*3 $1 v $-1 $1 v"),
        ("STRLEN hot:1", ":1"),
        ("TTL hot:1", ":50"),
        ("TYPE hot:1", "+string"),
        ("DBSIZE", ":4"),
        ("KEYS hot:1", "*1 $5 hot:1"),
        ("SCAN 0 MATCH hot:3", "*2 $1 0 *1 $5 hot:3"),
        ("APPEND hot:1 w", ":2"),
        ("INCR hot:4", ":42"),
        ("TTL hot:4", ":50"),
    ] {
        other.check(line, expected);
    }
    // A change in place makes an old value no fresher. It ends the lease, so another client gets it. Counters stay fresh.
    other.check("GET hot:1", "$-1");
    test.client.check("GET hot:1", "$2 vw");
    test.client.check("GET hot:4", "$2 42");
    test.pass(50_000);
    other.check("GET hot:1", "$-1");
    other.check("EXISTS hot:1 hot:3", ":1");
}

#[test]
fn a_soft_ttl_counts_from_the_write_of_the_value() {
    let mut test = RuleTest::new("lease on soft-ttl 10s");
    let mut other = test.client.connect();
    let until = test.now + 60_000;
    test.client.check(&format!("SET hot:1 v PXAT {until}"), "+OK");
    test.client.check("SET hot:tmp v EX 60", "+OK");
    test.client.check("SET hot:100 100", "+OK");
    test.pass(6_000);
    // Neither another TTL nor another name or length makes the value new.
    for line in ["EXPIRE hot:1 100", "PERSIST hot:1", "RENAME hot:tmp hot:2", "COPY hot:2 hot:3", "APPEND hot:100 0"] {
        test.client.run(line);
    }
    test.client.check("TTL hot:1", ":-1");
    test.client.check("TTL hot:3", ":54");
    test.pass(3_900);
    other.check("GET hot:1", "$1 v");
    test.pass(100);
    for key in ["hot:1", "hot:2", "hot:3", "hot:100"] {
        test.client.check(&format!("GET {key}"), "$-1");
        assert_ne!(other.run(&format!("GET {key}")), "$-1\r\n", "{key}");
    }
    // A changed rule applies to the values that are there.
    test.client.check("CACHE.RULE SET hot: soft-ttl 20s", "+OK");
    test.client.connect().check("GET hot:1", "$1 v");
    assert_eq!([field(&mut other, "hot:1", "status"), field(&mut other, "hot:1", "ttl")], ["hit", ":10000"]);
    test.client.check("SET hot:1 w EX 60", "+OK");
    test.client.check("CACHE.RULE SET hot: soft-ttl 5s stale-while-revalidate 10s", "+OK");
    assert_eq!([field(&mut other, "hot:1", "ttl"), field(&mut other, "hot:1", "stale-ttl")], [":5000", ":15000"]);
    test.client.check("CACHE.RULE DEL hot:", ":1");
    test.pass(59_000);
    other.check("GET hot:1", "$1 w");
    other.check("GET hot:2", "$-1");
}

#[test]
fn a_stale_value_is_there_where_nobody_can_load_it() {
    let mut test = RuleTest::new("lease on soft-ttl 10s");
    let mut other = test.client.connect();
    test.client.check("SET hot:1 v EX 60", "+OK");
    test.pass(10_000);
    other.check("WATCH hot:1", "+OK");
    other.check("MULTI", "+OK");
    other.check("GET hot:1", "+QUEUED");
    other.check("EXEC", "*1 $1 v");
    test.client.node.store.set_replica(true);
    test.client.check("GET hot:1", "$1 v");
    assert_eq!([field(&mut other, "hot:1", "status"), field(&mut other, "hot:1", "value")], ["stale", "v"]);
}

#[test]
fn ttl_jitter_spares_locks_and_absolute_times() {
    let mut test = RuleTest::new("ttl-jitter 20%");
    let mut ttls = Vec::new();
    for number in 0..200 {
        let line = match number % 4 {
            0 => "SET hot:1 v PX 100000",
            1 => "PSETEX hot:1 100000 v",
            2 => "PEXPIRE hot:1 100000",
            _ => "GETEX hot:1 PX 100000",
        };
        test.client.run(line);
        let ttl: u64 = test.client.run("PTTL hot:1").trim()[1..].parse().unwrap();
        assert!((80_000..=100_000).contains(&ttl), "{line}: {ttl}");
        ttls.push(ttl);
    }
    let mean = ttls.iter().sum::<u64>() / ttls.len() as u64;
    assert!((88_000..92_000).contains(&mean), "{mean}");
    let at = START + 100_000;
    for line in [
        "SET hot:2 v NX PX 100000",
        "SET hot:2 v XX PX 100000",
        &format!("SET hot:2 v PXAT {at}"),
        "SET cold v PX 100000",
    ] {
        test.client.check(line, "+OK");
        let key = if line.contains("cold") { "cold" } else { "hot:2" };
        test.client.check(&format!("PTTL {key}"), ":100000");
    }
    test.client.check("PEXPIRE hot:2 100000 XX", ":1");
    test.client.check("PTTL hot:2", ":100000");
}

#[test]
fn negative_entries_have_a_short_ttl() {
    let mut test = RuleTest::new("absent-value none negative-ttl 5s lease on stale-while-revalidate 30s");
    test.client.check("SET hot:1 none EX 60", "+OK");
    test.client.check("TTL hot:1", ":5");
    test.client.check("SET hot:2 none", "+OK");
    test.client.check("TTL hot:2", ":5");
    test.client.check("SET hot:3 some EX 60", "+OK");
    test.client.check("TTL hot:3", ":60");
    test.pass(5_001);
    test.client.check("GET hot:1", "$-1");
    test.client.connect().check("MGET hot:1", "*1 $-1");
}

#[test]
fn negative_entries_are_not_counted_as_keys() {
    let mut test = RuleTest::new("absent-value none negative-ttl 5s");
    test.client.check("MSET hot:1 none hot:2 none hot:3 some cold none", "+OK");
    test.client.check("DBSIZE", ":2");
    test.client.check("DEL hot:3 cold", ":2");
    test.client.check("RANDOMKEY", "$-1");
    // GET returns the negative entry.
    test.client.check("GET hot:1", "$4 none");
    test.client.check("EXISTS hot:1", ":1");
    test.client.check("SET hot:1 some", "+OK");
    test.client.check("APPEND hot:2 x", ":5");
    test.client.check("EXPIRE hot:2 100", ":1");
    test.client.check("DBSIZE", ":2");
    test.client.check("SET hot:2 none", "+OK");
    test.client.check("RENAME hot:2 cold", "+OK");
    test.client.check("DBSIZE", ":2");
    test.client.node.store.each_stripe(|stripe| stripe.check());
}

#[test]
fn negative_entries_are_evicted_first() {
    let mut client = TestClient::new();
    client.check("CACHE.RULE SET page: absent-value none negative-ttl 1h", "+OK");
    client.check("CONFIG SET maxmemory 12mb", "+OK");
    let value = "x".repeat(1000);
    (0..6000).for_each(|n| client.check(&format!("SET page:{n} {value}"), "+OK"));
    let keys = |client: &mut TestClient| client.run("DBSIZE").trim_end()[1..].parse::<usize>().expect("a number");
    let before = keys(&mut client);
    for n in 0..200_000 {
        client.run(&format!("SET page:absent:{n} none"));
    }
    let after = keys(&mut client);
    assert!(after * 100 >= before * 90, "of {before} keys {after} are left beside 200,000 that do not exist");
    let has = |client: &mut TestClient, n: usize| client.run(&format!("EXISTS page:absent:{n}")) == ":1\r\n";
    let held = (0..200_000).filter(|n| has(&mut client, *n)).count();
    let late = (199_000..200_000).filter(|n| has(&mut client, *n)).count();
    assert!(held < 30_000 && late > 500, "{held} of them are held, {late} of the last 1000");
    client.node.store.each_stripe(|stripe| stripe.check());
}

#[test]
fn costly_values_are_refreshed_early() {
    let mut test = RuleTest::new("lease on early-refresh 1");
    let mut other = test.client.connect();
    test.client.check("GET hot:1", "$-1");
    test.pass(1_000);
    test.client.check("SET hot:1 v PX 10000", "+OK");
    test.pass(9_990);
    // The value takes a second to load and has 10 ms left, so nearly every GET may refresh it. The first that does gets
    // the lease.
    let sent = (0..50).find(|_| test.client.run("GET hot:1") == "$-1\r\n");
    assert!(sent.is_some());
    (0..50).for_each(|_| other.check("GET hot:1", "$1 v"));
    assert!(test.client.run("CACHE.STATS hot:").contains("early_refreshes\r\n:1"));
    // A value that was not loaded under a lease has no known load time.
    test.client.check("SET hot:2 v PX 10", "+OK");
    test.pass(9);
    (0..50).for_each(|_| other.check("GET hot:2", "$1 v"));
}

#[test]
fn shared_connections_and_transactions_get_no_lease() {
    let mut test = RuleTest::new("lease on lease-wait 500ms");
    let mut other = test.client.connect();
    other.check("MULTI", "+OK");
    other.check("GET hot:1", "+QUEUED");
    other.check("EXEC", "*1 $-1");
    test.client.check("GET hot:1", "$-1");
    other.check("MGET hot:1 hot:2", "*2 $-1 $-1");
    // Something else has arrived behind it.
    other.session.leases.may_await = false;
    other.check("GET hot:1", "$-1");
    test.client.check("SET hot:1 v", "+OK");
    other.check("GET hot:1", "$1 v");
    other.check("LPUSH hot:list a", ":1");
    assert!(other.run("GET hot:list").starts_with("-WRONGTYPE"));
}

#[test]
fn shortened_ttls_and_the_end_of_stale_values_are_replicated() {
    let (mut client, follower) = TestClient::primary_with_replica(Default::default());
    client.clock.stop_at(START);
    client.check(
        "CACHE.RULE SET hot: lease on soft-ttl 20s stale-while-revalidate 30s absent-value none negative-ttl 1s",
        "+OK",
    );
    client.stream(follower);
    let said = |client: &mut TestClient, line: &str| {
        client.run(line);
        let words = |command: Vec<Vec<u8>>| {
            command.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect::<Vec<_>>().join(" ")
        };
        let told = client.stream(follower).into_iter().map(words).filter(|line| !line.starts_with("SELECT"));
        told.collect::<Vec<_>>().join("; ")
    };
    let at = |ms: u64| START + ms;
    for (line, expected) in [
        ("SET hot:1 v", "SET hot:1 v".to_owned()),
        ("SET hot:1 v EX 10", format!("SET hot:1 v PXAT {}", at(10_000))),
        ("SET hot:1 v KEEPTTL", "SET hot:1 v KEEPTTL".to_owned()),
        ("SETEX hot:2 60 none", format!("SET hot:2 none PXAT {}", at(1_000))),
        ("EXPIRE hot:1 60", format!("PEXPIREAT hot:1 {}", at(60_000))),
        ("GETEX hot:1 EX 10", format!("PEXPIREAT hot:1 {}", at(10_000))),
        ("SET cold v EX 60", format!("SET cold v PXAT {}", at(60_000))),
    ] {
        assert_eq!(said(&mut client, line), expected, "{line}");
    }
    // Expired, but still there to be served stale.
    client.clock.stop_at(at(10_001));
    assert_eq!(said(&mut client, "EXISTS hot:1"), "");
    assert_eq!(said(&mut client, "DEL hot:1"), "DEL hot:1", "a replica holds it, too");
    assert_eq!(said(&mut client, "DEL hot:1"), "");
    client.run("SET hot:3 v PX 100");
    client.clock.stop_at(at(10_200));
    assert!(said(&mut client, "EXISTS hot:3").contains("SET hot:3"), "it was set just before");
    client.clock.stop_at(at(10_101 + 30_001));
    assert_eq!(said(&mut client, "EXISTS hot:3"), "DEL hot:3");
}

#[test]
fn renamed_and_overwritten_keys_lose_their_cache_state() {
    let mut test = RuleTest::new("lease on stale-while-revalidate 30s");
    let mut other = test.client.connect();
    test.client.check("SET hot:1 v PX 100", "+OK");
    test.client.check("COPY hot:1 cold", ":1");
    test.client.check("RENAME hot:1 hot:2", "+OK");
    test.pass(101);
    test.client.check("GET hot:1", "$-1");
    test.client.check("GET cold", "$-1");
    other.check("GET cold", "$-1");
    // After a rename the value is no longer one that the rule applies to.
    test.client.check("GET hot:2", "$-1");
    other.check("MGET hot:2", "*1 $-1");
    // A list in place of an old string.
    test.client.check("SET hot:3 v PX 100", "+OK");
    test.pass(101);
    test.client.check("RPUSH hot:3 a", ":1");
    test.client.check("LRANGE hot:3 0 -1", "*1 $1 a");
    test.client.check("TTL hot:3", ":-1");
    test.client.check("SET hot:4 v PX 100", "+OK");
    test.pass(101);
    test.client.check("INCR hot:4", ":1");
    test.client.check("APPEND hot:5 x", ":1");
    test.client.check("SETNX hot:1 new", ":1");
    other.check("GET hot:1", "$3 new");
}

/// A field of the reply to `CACHE.GET`.
fn field(client: &mut TestClient, key: &str, name: &str) -> String {
    let reply = client.run(&format!("CACHE.GET {key}"));
    let words: Vec<&str> = reply.split("\r\n").filter(|word| !word.starts_with(['*', '$']) || *word == "$-1").collect();
    let at = words.iter().position(|word| *word == name).expect("the field exists");
    words[at + 1].to_owned()
}

#[test]
fn cache_get_returns_the_state_of_a_key() {
    let mut test =
        RuleTest::new("lease on lease-wait 500ms stale-while-revalidate 30s absent-value none negative-ttl 10s");
    let mut other = test.client.connect();
    test.client.check(
        "CACHE.GET cold",
        "*16 $6 status $4 miss $5 value $-1 $7 version $-1 $5 token :0 $4 wait :0 $3 age :-1 $3 ttl :-1 $9 stale-ttl :-1",
    );
    let token = field(&mut test.client, "hot:1", "token");
    assert!(token.starts_with(':') && token != ":0", "{token}");
    let reply = other.run("CACHE.GET hot:1");
    assert!(reply.contains("wait\r\n$5\r\nvalue\r\n$-1") && reply.contains("wait\r\n:500"), "{reply}");
    test.client.check(&format!("CACHE.FILL hot:1 {} v PX 1000", &token[1..]), "+OK");
    for (name, expected) in [("status", "hit"), ("value", "v"), ("ttl", ":1000"), ("version", "a5bbb6ea23deecbe")] {
        let seen = field(&mut other, "hot:1", name);
        assert!(seen == expected || name == "version" && seen.len() == 16, "{name}: {seen}");
    }
    test.pass(1_500);
    let token = field(&mut test.client, "hot:1", "token");
    assert_eq!([field(&mut other, "hot:1", "status"), field(&mut other, "hot:1", "value")], ["stale", "v"]);
    // The time is stored with reduced precision.
    assert!([":1488", ":1504"].contains(&field(&mut other, "hot:1", "age").as_str()));
    assert_eq!(field(&mut other, "hot:1", "ttl"), ":0");
    // A deletion ends the lease, even if there was nothing to delete.
    let mut token = token;
    for _ in 0..2 {
        other.check("DEL hot:1", ":0");
        let refused = test.client.run(&format!("CACHE.FILL hot:1 {} late", &token[1..]));
        assert!(refused.starts_with("-NOLEASE "), "{refused}");
        test.client.check("EXISTS hot:1", ":0");
        token = field(&mut test.client, "hot:1", "token");
        assert!(token != ":0", "the next client gets the lease");
    }
    for line in ["CACHE.FILL hot:1 0 v", "CACHE.FILL hot:1 -5 v", "CACHE.FILL cold 123 v"] {
        let refused = test.client.run(line);
        assert!(refused.starts_with("-NOLEASE "), "{line}: {refused}");
    }
    test.client.check("CACHE.FILL hot:1 1 v EX", "-ERR syntax error");
    test.client.check("CACHE.FILL hot:1 x v", "-ERR value is not an integer or out of range");
    test.client.check("CACHE.ABSENT hot:1 EX 60", "+OK");
    assert_eq!([field(&mut other, "hot:1", "status"), field(&mut other, "hot:1", "value")], ["negative", "$-1"]);
    assert_eq!([field(&mut other, "hot:1", "ttl"), field(&mut other, "hot:1", "stale-ttl")], [":10000", ":10000"]);
    other.check("GET hot:1", "$4 none");
    other.check("TTL hot:1", ":10");
    assert!(other.run("CACHE.ABSENT cold").starts_with("-ERR no rule defines an absent-value for this key"));
    other.check("RPUSH hot:list a", ":1");
    assert!(other.run("CACHE.GET hot:list").starts_with("-WRONGTYPE"));
}

#[test]
fn a_fill_with_an_old_lease_is_refused() {
    let mut test = RuleTest::new("lease on lease-time 1s");
    let mut other = test.client.connect();
    let late = field(&mut test.client, "hot:1", "token");
    test.pass(1_001);
    let next = field(&mut other, "hot:1", "token");
    assert!(next != ":0" && next != late);
    assert!(test.client.run(&format!("CACHE.FILL hot:1 {} v", &late[1..])).starts_with("-NOLEASE "));
    other.check(&format!("CACHE.FILL hot:1 {} v", &next[1..]), "+OK");
    assert!(other.run(&format!("CACHE.FILL hot:1 {} v", &next[1..])).starts_with("-NOLEASE "), "it was set since");
    test.client.check("GET hot:1", "$1 v");
}

#[test]
fn clearing_a_slot_removes_stale_values() {
    let mut test = RuleTest::new("lease on stale-while-revalidate 30s");
    test.client.check("SET hot:1 old PX 100", "+OK");
    test.client.check("SET {hot:1}cold v", "+OK");
    test.pass(101);
    let node = test.client.node.clone();
    let slot = larder_wire::slot::of(b"hot:1").number();
    while slot_keys::delete_some_in_slot(&node, slot) {}
    test.client.check("DBSIZE", ":0");
    test.client.check("GET hot:1", "$-1");
    test.client.connect().check("MGET hot:1", "*1 $-1");
}

#[test]
fn flushing_or_swapping_a_database_ends_its_leases() {
    let mut test = RuleTest::new("lease on lease-wait 500ms");
    let mut other = test.client.connect();
    for line in ["FLUSHDB", "FLUSHALL", "SWAPDB 0 1", "SWAPDB 1 0"] {
        let token = field(&mut test.client, "hot:1", "token");
        assert_ne!(token, ":0", "{line}");
        other.check("GET hot:1", "");
        assert!(waits(&other));
        test.client.check(line, "+OK");
        let refused = test.client.run(&format!("CACHE.FILL hot:1 {} late", &token[1..]));
        assert!(refused.starts_with("-NOLEASE "), "{line}: {refused}");
        // The waiting client gets the lease.
        other.check("GET hot:1", "$-1");
        other.check("SET hot:1 v", "+OK");
        other.check("DEL hot:1", ":1");
    }
}
