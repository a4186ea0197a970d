//! Which writes stay after a purge, in every order and on every connection.

use super::*;

const RULE: MissRule = MissRule { id: 1, load_ms_max: 1000 };

/// Writes a value. Returns whether it stays.
fn write(miss: &mut OpenMiss, client: Option<u64>, now_ms: u64) -> bool {
    let is_outdated = miss.is_outdated(client, now_ms);
    if is_outdated {
        miss.discard(client, now_ms);
    } else {
        miss.answer(client.unwrap_or(0), now_ms);
    }
    !is_outdated
}

/// Plays misses (m), purges (p), writes (w), short pauses (.) and pauses beyond the time of a load (_) on connections that prove nothing.
/// Discarded writes become `?`.
fn play(events: &str) -> String {
    let mut miss = OpenMiss::default();
    let mut now_ms = 0;
    let mut seen = String::new();
    for mut event in events.chars() {
        match event {
            'm' => miss.open(RULE, OpenLoad::new(0, now_ms)),
            'p' => miss.outdate(now_ms),
            'w' if !write(&mut miss, None, now_ms) => event = '?',
            '_' => now_ms += 1000,
            '.' => now_ms += 100,
            _ => {}
        }
        seen.push(event);
    }
    seen
}

#[test]
fn writes_are_discarded_only_after_a_purge_during_a_load() {
    for expected in ["mw", "pmw", "mwpw", "mmww", "mp?", "mp?mw", "mpm??mw", "mp??", "mmwp?", "mp_w", "m_pw", "mp?mw?"]
    {
        assert_eq!(play(&expected.replace('?', "w")), expected);
    }
}

#[test]
fn a_load_that_never_writes_costs_few_values() {
    assert_eq!(play("m.pmwmwmwmw"), "m.pm?m?mwmw");
    for (pause, discards) in [(".", 5), ("", 16)] {
        let popular = play(&format!("{}{pause}p{}", "m".repeat(300), "mw".repeat(20)));
        assert_eq!(popular.matches('?').count(), discards);
    }
}

#[test]
fn quick_loads_do_not_make_way_for_a_slow_one() {
    assert_eq!(play("mpmwmwmwwmw"), "mpm?m?m??mw");
}

#[test]
fn the_loads_that_overlap_an_outdated_one_cost_one_value_that_has_stayed() {
    let played = play(&format!("mp{}.wwwwwm{}", "m".repeat(20), "w".repeat(17)));
    assert_eq!(played.split('.').nth(1), Some("?????mwwwwwwwwwwwwwwww?"));
}

#[test]
fn a_shared_connection_casts_no_doubt_on_the_load_of_another() {
    let mut miss = OpenMiss::default();
    miss.open(RULE, OpenLoad::new(1, 0));
    miss.outdate(0);
    for client in [1, 2] {
        miss.open(RULE, OpenLoad::new(client, 0));
    }
    assert_eq!([1, 2, 1].map(|client| write(&mut miss, Some(client), 0)), [false, true, false]);
}

#[test]
fn every_miss_of_a_crowd_counts() {
    assert!(play(&format!("{}{}pw", "m".repeat(300), "w".repeat(299))).ends_with("wp?"));
    assert!(play(&format!("{}{}pw", "m".repeat(300), "w".repeat(300))).ends_with("wpw"));
}

#[test]
fn a_miss_without_a_write_runs_out_on_a_busy_key() {
    let mut miss = OpenMiss::default();
    miss.open(RULE, OpenLoad::new(1, 0));
    let stays = [400, 800, 1200, 1600].map(|now_ms| {
        miss.outdate(now_ms);
        miss.open(RULE, OpenLoad::new(2, now_ms));
        write(&mut miss, Some(2), now_ms)
    });
    assert_eq!(stays, [true; 4]);
    assert!(!miss.has_loads(1600) && !miss.is_in_doubt(1600));
}

/// In every order of three loads and a purge. With a connection each, no other value is lost.
#[test]
fn no_value_from_before_a_purge_stays() {
    for has_own_connections in [false, true] {
        for order in 0..4_u32.pow(7) {
            let mut miss = OpenMiss::default();
            let mut steps = [0; 4];
            let mut is_outdated = [false; 3];
            for actor in (0..7).map(|at| (order >> (2 * at) & 3) as usize) {
                let client = has_own_connections.then_some(actor as u64 + 1);
                match (actor, steps[actor]) {
                    (3, _) => {
                        miss.outdate(0);
                        for loader in 0..3 {
                            is_outdated[loader] |= steps[loader] == 1;
                        }
                    }
                    (_, 0) => miss.open(RULE, OpenLoad::new(client.unwrap_or(0), 0)),
                    (_, 1) if has_own_connections => {
                        assert_eq!(write(&mut miss, client, 0), !is_outdated[actor], "order {order}");
                    }
                    (_, 1) => assert!(!write(&mut miss, client, 0) || !is_outdated[actor], "order {order}"),
                    _ => {}
                }
                steps[actor] += 1;
            }
        }
    }
}

#[test]
fn a_flood_under_one_rule_leaves_the_misses_of_another() {
    let place = |number: u64| KeyPlace { slot: 0, hash: number.wrapping_mul(0x9e37_79b9_7f4a_7c15) };
    let mut misses = OpenMisses::default();
    for number in 0..10_000 {
        let rule = if number < 100 { RULE } else { MissRule { id: 2, ..RULE } };
        misses.get_or_new(0, place(number), 0).open(rule, OpenLoad::new(1, 0));
        assert!(misses.keys.len() <= 512);
    }
    assert!((0..100).all(|number| misses.get(0, place(number)).is_some()));
    misses.prune_if_due(1000);
    assert!(misses.keys.is_empty() && !misses.may_have(0, place(1)));
}
