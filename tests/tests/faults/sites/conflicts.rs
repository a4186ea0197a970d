//! Which of two concurrent changes wins: `site-winner`, locks, and clocks that were wrong.

use super::*;

/// In a partition, east ends the sessions 0 to 3. Then west changes the TTL of the first, and the values of 1 to 4.
#[track_caller]
fn check_logouts_against_later_writes(winner: &str, expected: [&str; 5]) {
    let sites = TwoSites::start(&[]);
    sites.set_session_rule(&format!("site-winner {winner}"));
    let [mut east, mut west] = sites.clients();
    for_each(&mut east, 0..5, "SET session:# ann EX 900");
    east.check("CACHE.TAG session:2 t", "1");
    sites.settle();
    sites.partition();
    east.check_all(&["DEL session:0", "DEL session:1", "CACHE.INVALIDATE t"], "1");
    east.check("CACHE.CLEAR session:3", "OK");
    west.check_all(&["DEBUG SLEEP 0.01", "SET session:0 ann EX 5000"], "OK");
    for_each(&mut west, 1..5, "SET session:# later EX 900");
    west.check("CACHE.TAG session:2 t", "1");
    sites.heal();
    for client in [&mut west, &mut east] {
        wait_for(client, "GET session:3", expected[3]);
        assert_eq!(for_each(client, 0..5, "GET session:#"), expected);
    }
    for_each(&mut west, 0..5, "SET session:# again");
    wait_for_each(&mut east, 5, "GET session:#", "again");
}

#[test]
fn a_rule_lets_deletions_win() {
    check_logouts_against_later_writes("deletion", ["nil", "nil", "nil", "nil", "later"]);
}

#[test]
fn a_rule_lets_the_latest_write_win() {
    check_logouts_against_later_writes("latest", ["ann", "later", "later", "later", "later"]);
}

/// Each case has commands for a key, separated by commas, and a read with its reply in both sites. The first command
/// reaches both, and the others run in a partition, each later than the one before. `W` sends one to west.
#[track_caller]
fn check_conflicts(fields: &str, cases: &[(&str, &str, &str)]) {
    let sites = TwoSites::start(&[]);
    sites.set_session_rule(fields);
    let mut clients = sites.clients();
    let mut run = |command: &str, number: usize| {
        let (site, command) = command.strip_prefix("W ").map_or((EAST, command), |command| (WEST, command));
        let reply = clients[site].text(&command.replace('#', &format!("session:{number}")));
        assert!(!reply.contains("ERR"), "{command}: {reply}");
        // Stamps of one millisecond are in any order.
        std::thread::sleep(std::time::Duration::from_millis(5));
    };
    for (number, (commands, ..)) in cases.iter().enumerate() {
        run(commands.split(", ").next().unwrap(), number);
    }
    sites.settle();
    sites.partition();
    for (number, (commands, ..)) in cases.iter().enumerate() {
        for command in commands.split(", ").skip(1) {
            run(command, number);
        }
    }
    sites.heal();
    for (number, (commands, read, expected)) in cases.iter().enumerate() {
        for mut client in sites.clients() {
            assert_eq!(client.text(&read.replace('#', &format!("session:{number}"))), *expected, "{commands}");
        }
    }
}

const WRITES_AND_TTLS: &[(&str, &str, &str)] = &[
    ("SET # old EX 900, SET # new EX 900, W EXPIRE # 800", "GET #", "new"),
    ("SET # old EX 900, SET # new EX 900, W EXPIRE # 800, W EXPIRE # 700, W EXPIRE # 600", "GET #", "new"),
    ("SET # old EX 900, SET # new EX 900, W EXPIRE # 5000", "GET #", "new"),
    ("SET # old EX 900, SET # new EX 900, W CACHE.TAG # tag", "GET #", "new"),
    ("HSET # f old g old, HSET # f new, W HEXPIRE # 900 FIELDS 1 g", "HGET # f", "new"),
    ("HSET # f old g old, HSET # f new, W EXPIRE # 900", "HGET # f", "new"),
    ("PING, SET # first, W SET # second, SET # latest", "GET #", "latest"),
    ("PING, SET # first, W SET # second PX 1, SET # latest, W GET #", "GET #", "latest"),
    ("PING, SET # first, SET # second, W SET # latest", "GET #", "latest"),
    ("SET # old, SET # first, W SET # second, SET # latest", "GET #", "latest"),
    ("SET # old EXAT 4000000000, W EXPIREAT # 3000000000, EXPIREAT # 5000000000", "EXPIRETIME #", "3000000000"),
    ("SET # old EX 900, W PEXPIRE # 1, W GET #, EXPIRE # 5000", "GET #", "nil"),
    ("PING, HSET # f first, W HSET # f second, HSET # f latest", "HGET # f", "latest"),
    ("PING, HSET # f first, W HSET # f latest", "HGET # f", "latest"),
    ("SADD # a, W SREM # a, SADD # b", "SISMEMBER # b", "1"),
    ("SET # old, W SET # new, DEL #, SET # again", "GET #", "again"),
];

#[test]
fn writes_and_ttls_have_their_order() {
    check_conflicts("sites replicate", WRITES_AND_TTLS);
}

#[test]
fn writes_and_ttls_have_the_same_order_where_deletions_win() {
    check_conflicts("site-winner deletion", WRITES_AND_TTLS);
}

#[test]
fn a_logout_holds_however_the_other_site_saves_the_session() {
    let script = r#"HSET # f v, DEL #, W EVAL "redis.call('DEL',KEYS[1]) redis.call('HSET',KEYS[1],'f','w')" 1 #"#;
    let cases = [
        ("HSET # f v, DEL #, W MULTI, W DEL #, W HSET # f w, W EXPIRE # 900, W EXEC", "EXISTS #", "0"),
        ("SET # old, DEL #, W MULTI, W DEL #, W SET # new, W EXEC", "EXISTS #", "0"),
        (script, "EXISTS #", "0"),
        ("CACHE.SET # old TAGS 1 tag, CACHE.INVALIDATE tag, W SET # new", "EXISTS #", "0"),
        ("SET # old, DEL #, W MULTI, W DEL #, W SADD # a, W EXEC, W SREM # a, W SADD # b", "EXISTS #", "0"),
        ("SET # old, DELEX # IFEQ old, W SET # new", "EXISTS #", "0"),
        ("SET # old, MULTI, DEL #, EXEC, W SET # new", "EXISTS #", "0"),
        ("SET # old, DEL #, SET # again, W SET # new", "GET #", "again"),
        ("HSET # f v, W MULTI, W DEL #, W HSET # g w, W EXEC", "HKEYS #", r#"["g"]"#),
        ("HSET # f v, W MULTI, W DEL #, W HSET # g w, W EXEC, HSET # f last", "HGET # f", "last"),
    ];
    check_conflicts("site-winner deletion", &cases);
}

#[test]
fn locks_hold_in_their_own_site() {
    let sites = TwoSites::start(&[]);
    sites.partition();
    for (mut client, name) in sites.clients().into_iter().zip(NAMES) {
        client.check("SET session:lock first NX EX 500", "OK");
        client.check_all(&["SET session:lock other NX EX 500", "SET session:lock other IFEQ other"], "nil");
        client.check_all(&["SETNX session:lock other", "MSETNX session:lock other"], "0");
        client.check(&format!("SET session:lock {name} IFEQ first"), "OK");
    }
    sites.heal();
    let [mut east, mut west] = sites.clients();
    west.check("GET session:lock", &east.text("GET session:lock"));
    east.check_all(&["DEL session:lock", "MSETNX session:lock next"], "1");
    sites.settle();
    [east, west].iter_mut().for_each(|client| client.check("GET session:lock", "next"));
}

#[test]
fn no_other_site_takes_or_frees_a_local_lock() {
    let mut sites = TwoSites::start(&[("--save", "3600 1")]);
    sites.set_session_rule("site-locks local");
    let mut replica = sites.run_replica(WEST);
    let [mut east, mut west] = sites.clients();
    east.check_all(&["SET session:lock east NX EX 500", "SET session:ann 1", "SET session:brief east NX PX 1"], "OK");
    sites.settle();
    west.check_all(&["SET session:lock west NX EX 500", "SET session:lock held IFEQ west EX 600"], "OK");
    west.check("SET session:lock renewed EX 600", "OK");
    west.check("SETNX session:ann other", "0");
    sites.settle();
    east.check("GET session:lock", "east");
    east.check("DEL session:lock", "1");
    east.check_all(&["SET session:lock plain", "CACHE.CLEAR session:l"], "OK");
    east.check("DEL session:lock session:ann", "1");
    sites.settle();
    west.check("MGET session:lock session:ann", r#"["renewed", nil]"#);
    wait_for(&mut replica, "MGET session:lock session:ann", r#"["renewed", nil]"#);

    // The lock stays local in a file, and its key crosses again once it is free.
    sites.nodes.stop(WEST);
    let mut west = sites.run(WEST);
    sites.settle();
    east.check("SET session:lock east NX EX 500", "OK");
    west.check("GETDEL session:lock", "renewed");
    sites.settle();
    east.check("GETDEL session:lock", "east");
    west.check("SET session:lock shared", "OK");
    wait_for(&mut east, "GET session:lock", "shared");
}

#[test]
#[cfg(target_os = "linux")]
fn a_corrected_clock_undoes_no_logout() {
    let sites = TwoSites::start_with_clocks(&[]);
    let [mut east, mut west] = sites.clients();
    sites.nodes.set_clock(WEST, 86_400_000);
    wait_for(&mut west, "INFO sites", "state=clocks-differ");
    west.check("SET session:ahead ann", "OK");
    sites.nodes.set_clock(WEST, 0);
    sites.settle();
    [&mut west, &mut east].into_iter().for_each(|client| client.check("CACHE.INVALIDATE any", "0"));
    sites.settle();
    for_each(&mut east, 0..21, "SET session:# ann");
    sites.settle();
    sites.partition();
    for command in ["SET session:# earlier", "SET session:# changed"] {
        for_each(&mut west, 0..10, command);
        for_each(&mut east, 10..20, command);
    }
    east.check("DEBUG SLEEP 0.01", "OK");
    for_each(&mut east, 0..10, "DEL session:#");
    for_each(&mut west, 10..20, "DEL session:#");
    sites.heal();
    west.check("GET session:ahead", "ann");
    for mut client in [east, west] {
        check_each(&mut client, 20, "GET session:#", "nil");
        client.check("GET session:20", "ann");
    }
}
