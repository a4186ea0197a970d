//! Sends the same random commands to Larder and Redis 8.8, and compares their replies and data.
//!
//! Several RESP2 and RESP3 connections take turns with valid and invalid commands. They block, watch, subscribe and run
//! transactions. See `groups/mod.rs` for the commands, `compare.rs` for unavoidable differences and `intended.rs` for
//! intended ones. A failure prints a minimized script, and a success the share of intended differences.
//! `LARDER_TEST_REDIS8` names the reference. A group with a command that the server lacks is left out, with a note.
//!
//! * `LARDER_TEST_REPLAY=7` repeats a run; the seed of every run is printed.
//! * `LARDER_TEST_COMMANDS=200000` runs that many commands instead of 20 000. With compressed values or in a cluster,
//!   that default is a tenth outside `tests/long`.
//! * `LARDER_TEST_GROUPS=hash,transaction` tries these groups alone; the names stand in `groups/mod.rs`.
//! * `LARDER_TEST_SERVER=$LARDER_TEST_REDIS8` compares the reference with itself, to check the harness.

mod clocks;
mod cluster;
mod compare;
mod forwarded;
mod frames;
mod grammar;
mod groups;
mod intended;
mod keyspace;
mod random_replies;
mod replays;
mod script;
mod servers;
mod shorten;
mod side;
mod words;

use groups::Group;
use larder_testing::{Random, seed, setting};
use larder_tests::Node;
use script::{ScriptGenerator, ScriptStep};
use servers::Servers;
use shorten::{quoted, shorten, show};

/// Commands of a run.
const COMMANDS: u64 = 20_000;

/// Steps per script. Both servers are reset between scripts, which bounds the replay of a difference.
const SCRIPT_STEPS: usize = 2_000;

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs Redis 8")]
fn random_commands_get_the_same_replies() {
    compare_random_commands(Servers::start(), COMMANDS);
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs Redis 8")]
fn random_commands_get_the_same_replies_from_compressed_values() {
    if Node::larder().is_some() {
        let mut servers = Servers::start();
        servers.compresses = true;
        compare_random_commands(servers, larder_tests::runs(COMMANDS));
    }
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs Redis 8")]
fn random_commands_get_the_same_replies_in_a_cluster() {
    compare_random_commands(Servers::start_clusters(), larder_tests::runs(COMMANDS));
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs Redis 8")]
fn random_commands_get_the_same_replies_from_a_replica_in_a_cluster() {
    compare_random_commands(Servers::start_cluster_replicas(), larder_tests::runs(COMMANDS));
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs Redis 8")]
fn three_shards_on_forward_port_reply_as_one_server() {
    if Node::larder().is_some() {
        compare_random_commands(Servers::start_forwarded(false), larder_tests::runs(COMMANDS));
    }
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs Redis 8")]
fn three_shards_on_forward_port_of_a_replica_reply_as_one_server() {
    if Node::larder().is_some() {
        compare_random_commands(Servers::start_forwarded(true), larder_tests::runs(COMMANDS));
    }
}

fn compare_random_commands(mut servers: Servers, commands: u64) {
    let groups = servers.known(&groups::chosen());
    assert!(
        groups.iter().any(|group| !group.lines.is_empty() || !group.waiting.is_empty()),
        "the chosen groups have no commands to try"
    );
    let payloads = servers.payloads(&groups);
    let mut random = Random::new(seed());
    let commands = setting("LARDER_TEST_COMMANDS").unwrap_or(commands);
    let mut left = commands as usize;
    while left > 0 {
        let some = some_of(&groups, &mut random);
        let has_rule = random.percent(50);
        servers.set_foreign_rule(has_rule);
        let mut generator = ScriptGenerator::new(&mut random, &payloads, &some);
        let mut script: Vec<ScriptStep> = Vec::new();
        while left > 0 && script.len() < SCRIPT_STEPS {
            script.push(generator.step());
            left = left.saturating_sub(script.last().map_or(1, ScriptStep::len));
        }
        if let Some(difference) = servers.run(&script) {
            let (script, difference) =
                shorten(&mut servers, &script).unwrap_or_else(|| (script[..=difference.step].to_vec(), difference));
            panic!(
                "\nLarder differs from the reference (a rule for other keys: {has_rule}):\n{}\n    to: {}\n  ours: {}\ntheirs: {}\n",
                show(&script[script.len().saturating_sub(50)..]),
                quoted(&difference.mismatch.words),
                difference.mismatch.ours,
                difference.mismatch.theirs
            );
        }
    }
    intended::print_share(commands);
}

/// Picks the groups for one script. With all groups, two commands would rarely touch the same key. About a third of the
/// scripts still use all.
fn some_of<'a>(groups: &[&'a Group], random: &mut Random) -> Vec<&'a Group> {
    let mut some = groups.to_vec();
    if !random.percent(33) {
        some.retain(|_| random.percent(35));
    }
    let is_something = some.iter().any(|group| !group.lines.is_empty() || !group.waiting.is_empty());
    if is_something { some } else { groups.to_vec() }
}
