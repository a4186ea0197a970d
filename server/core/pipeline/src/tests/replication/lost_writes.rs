//! Which commands of a stream count as lost writes.

use larder_cluster::slot_ranges::SlotRanges;
use larder_engine::replication::{LossSummary, LostWrites};
use larder_replication::command_encoding;
use larder_request::words::{RequestWords, Span};
use larder_wire::slot;

/// Collects the lost writes of a stream, given as lines of words. Only the lines after `--` are lost, or all
/// without it.
fn loss_of(lines: &[&str], selected: usize) -> LossSummary {
    let (mut lost, mut is_lost) = (LostWrites::default(), !lines.contains(&"--"));
    for line in lines {
        if *line == "--" {
            is_lost = true;
            continue;
        }
        let (mut bytes, mut spans) = (Vec::new(), Vec::new());
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        command_encoding::push_command(&mut bytes, words.iter().copied());
        let mut end = format!("*{}\r\n", words.len()).len();
        for word in words {
            let start = end + format!("${}\r\n", word.len()).len();
            spans.push(Span { start: start as u32, len: word.len() as u32 });
            end = start + word.len() + 2;
        }
        let words = RequestWords { buffer: &bytes, spans: &spans };
        lost.add_command(words, crate::gate::find(words).ok(), &bytes, is_lost);
    }
    lost.end(selected)
}

/// The saved commands as lines.
fn saved(loss: &LossSummary) -> Vec<String> {
    let text = String::from_utf8(loss.saved.clone()).unwrap();
    let commands = text.split('*').skip(1);
    commands.map(|command| command.split("\r\n").skip(2).step_by(2).collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn only_writes_are_counted() {
    let loss = loss_of(
        &["SELECT 0", "SET a 1", "--", "SET b 2", "PING", "REPLCONF GETACK x", "PUBLISH c m", "DEL b c", "FLUSHALL"],
        0,
    );
    assert_eq!(loss.commands, 3);
    assert_eq!(saved(&loss), ["SET b 2", "DEL b c", "FLUSHALL"]);
    assert_eq!(loss.slots, [slot::of(b"b"), slot::of(b"c")].into_iter().collect());
    assert_eq!(
        loss_of(&["PING", "SELECT 3"], 3),
        LossSummary { commands: 0, slots: SlotRanges::default(), saved: vec![] }
    );
}

#[test]
fn keys_are_found_at_any_position() {
    let loss = loss_of(&["XGROUP CREATE s g 0 MKSTREAM", "ZUNIONSTORE d 2 e f", "FUNCTION DELETE lib"], 0);
    assert_eq!(loss.commands, 3, "functions are a Redis's above");
    assert_eq!(loss.slots, [b"s", b"d", b"e", b"f"].map(|key| slot::of(key)).into_iter().collect());
}

#[test]
fn a_transaction_counts_its_writes_and_stays_complete() {
    let loss = loss_of(&["MULTI", "SET a 1", "PUBLISH c m", "SET b 1", "EXEC", "MULTI", "PUBLISH c m", "EXEC"], 0);
    assert_eq!(loss.commands, 2);
    assert_eq!(saved(&loss), ["MULTI", "SET a 1", "SET b 1", "EXEC"]);
}

#[test]
fn saved_commands_select_their_databases() {
    let lines =
        ["SELECT 3", "SET a 1", "--", "SET b 1", "SELECT 0", "PING", "SELECT 5", "MULTI", "SET c 1", "SELECT 0"];
    let loss = loss_of(&[&lines[..], &["SET d 1", "EXEC", "SET e 1"]].concat(), 0);
    assert_eq!(
        saved(&loss),
        ["SELECT 3", "SET b 1", "MULTI", "SELECT 5", "SET c 1", "SELECT 0", "SET d 1", "EXEC", "SET e 1"]
    );
    // The start of the stream is gone, and no SELECT follows.
    assert_eq!(saved(&loss_of(&["SET a 1"], 7)), ["SELECT 7", "SET a 1"]);
    assert_eq!(saved(&loss_of(&["SET a 1"], 0)), ["SET a 1"]);
}
