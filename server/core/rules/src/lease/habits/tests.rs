//! Which orders of nils and writes make a habit.

use super::*;

const WRITE: LoaderWrite =
    LoaderWrite { key_hash: 7, nils: 0, turns: 0, took_ms: 5, is_surplus: false, is_in_doubt: false };

/// Plays nils (n), second nils of a connection (s), writes (w) and pauses of a second (.) for one key. A write answers all nils before
/// it.
fn play(events: &str) -> LoadHabit {
    let mut habits = LoadHabits::default();
    let mut now_ms = 0;
    let mut write = WRITE;
    for event in events.chars() {
        match event {
            'w' => {
                write.is_surplus = write.nils == 1;
                habits.count_write(1, std::mem::replace(&mut write, WRITE), now_ms);
            }
            '.' => now_ms += 1000,
            _ => {
                write.nils += 1;
                write.turns += u32::from(event == 'n');
                habits.count_nil(1, write.key_hash, event == 'n', now_ms);
            }
        }
    }
    assert!(habits.get(2, now_ms).is_none());
    habits.get(1, now_ms).unwrap_or_default()
}

#[test]
fn two_loads_in_a_row_with_two_nils_for_each_write_make_a_habit() {
    for (events, loaders) in [("nsw.nsw.", 1), ("nnwnnw.", 1), ("nnw.nnw.w", 1), ("nnw.nnw.nnnnww", 2)] {
        assert!(play(events).rereads() && play(events).loaders() == loaders, "{events}");
    }
    for events in ["nnwnnw", "nnnnnw.", "nnnnn.", "nnw.nw.nnw.", "nnww.nnww.", "nnw.nnw.nnnww"] {
        assert!(!play(events).rereads(), "{events}");
    }
}

#[test]
fn a_habit_outlasts_a_few_loads_with_a_single_nil() {
    let plain = |count| "nw".repeat(count);
    assert!(play(&format!("nnw.nnw.{0}nnw.{0}", plain(7))).rereads());
    assert!(!play(&format!("nnw.nnw.{}", plain(8))).rereads());
}

#[test]
fn a_pool_has_more_turns_than_writes_and_no_newer_connections() {
    for (events, connected_ms, is_pool) in [
        ("nsw.nsw.", 0, false),
        ("nsnsww.nsnsww.", 0, false),
        ("nsw.nnw.", 1000, true),
        ("nsw.nnw.", 1001, false),
        ("nnnnww.", 0, true),
        ("nnnnww.nnnww", 0, false),
    ] {
        assert_eq!(play(events).has_waited_since(connected_ms), is_pool, "{events}");
    }
}

#[test]
fn few_rules_are_remembered() {
    let mut habits = LoadHabits::default();
    for rule_id in 1..=1000 {
        habits.count_write(rule_id, LoaderWrite { nils: 2, ..WRITE }, 0);
    }
    assert!(habits.get(1000, 0).is_some() && habits.get(1000 - RULES_MAX, 0).is_none());
}
