//! Finds lost writes: commands at the end of the node's own stream that its new primary never received.

use crate::net::parser::{Parsed, Parser, RequestLimits};
use larder_engine::Engine;
use larder_engine::replication::{LostTail, LostWrites};
use larder_pipeline::gate;
use larder_request::words::RequestWords;
use std::path::Path;

/// Reports the lost writes: those after the offset `shared`, the last that the new primary also has.
/// `generation` identifies that upstream.
///
/// This must run before the node discards its data.
pub fn report_lost_writes(engine: &Engine, generation: u64, shared: u64) {
    if let Some(tail) = engine.replication.lost_tail(generation, shared) {
        let (lost_writes, is_whole) = read(&tail);
        engine.replication.report_lost_writes(Path::new("."), engine.clock.now_ms(), tail, lost_writes, is_whole);
    }
}

/// Parses the whole backlog, because earlier commands select the database of the lost ones. Also returns
/// whether everything could be parsed.
fn read(tail: &LostTail) -> (LostWrites, bool) {
    let limits = RequestLimits { bulk_len_max: usize::MAX >> 1, logged_in: true };
    let (mut lost_writes, mut parser) = (LostWrites::default(), Parser::default());
    // A command may continue in the next chunk.
    let mut buffer = Vec::new();
    let mut start = tail.start;
    for part in &tail.parts {
        buffer.extend_from_slice(part.bytes());
        let mut taken = 0;
        while taken < buffer.len() {
            parser.begin();
            match parser.parse(&buffer, taken, limits) {
                Ok(Parsed::Request { end }) => {
                    let bytes = &buffer[taken..end];
                    let is_lost = start + end as u64 > tail.from();
                    let words = RequestWords { buffer: bytes, spans: parser.words() };
                    lost_writes.add_command(words, gate::find(words).ok(), bytes, is_lost);
                    taken = end;
                }
                // Other primaries send these as keepalives.
                Ok(Parsed::Inline { end, .. } | Parsed::Empty { end }) => taken = end,
                Ok(Parsed::Incomplete { .. }) => break,
                Err(_) => return (lost_writes, false),
            }
        }
        buffer.drain(..taken);
        start += taken as u64;
    }
    let is_whole = buffer.is_empty();
    (lost_writes, is_whole)
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_operations::roles;
    use larder_pipeline::testing::TestClient;
    use larder_replication::history::Ancestry;
    use std::path::PathBuf;

    /// Creates a former primary that ran these commands, and now follows another node. The new primary has the
    /// first `shared` of them.
    fn after(lines: &[&str], shared: usize) -> (TestClient, u64, u64) {
        let (mut client, _) = TestClient::primary_with_replica(Default::default());
        let mut offset = 0;
        for (at, line) in lines.iter().enumerate() {
            if at == shared {
                offset = client.node.replication.offset();
            }
            let reply = client.run(line);
            assert!(!reply.starts_with('-'), "{line}: {reply}");
        }
        client.node.barrier.run_exclusive(|| roles::set_upstream(&client.node, Some(("primary".to_owned(), 1))));
        let generation = client.node.replication.goal().generation;
        (client, generation, offset)
    }

    fn fields(client: &mut TestClient) -> Vec<String> {
        let info = client.run("INFO replication");
        info.lines().filter_map(|line| line.strip_prefix("larder_lost_writes_").map(str::to_owned)).collect()
    }

    fn folder(name: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("larder-tail-{}-{name}", std::process::id()));
        std::fs::create_dir_all(&path).unwrap();
        path
    }

    #[test]
    fn writes_missing_on_the_new_primary_are_reported_once() {
        let lines = ["SET a 1", "SELECT 2", "SET b 2", "PUBLISH c m", "MULTI", "SET b 3", "DEL a", "LPUSH l x", "EXEC"];
        let (mut client, generation, shared) = after(&lines, 2);
        let (replication, folder) = (client.node.clone(), folder("once"));
        let replication = &replication.replication;
        assert_eq!(fields(&mut client), ["total:0"]);
        let tail = replication.lost_tail(generation, shared).unwrap();
        let (lost_writes, is_whole) = read(&tail);
        assert!(is_whole);
        replication.report_lost_writes(&folder, 1_700_000_000_000, tail, lost_writes, is_whole);
        let reported = fields(&mut client);
        let file = reported[6].strip_prefix("last_file:").unwrap();
        let to = replication.offset();
        assert_eq!(
            reported[..6],
            [
                "total:3".to_owned(),
                "last_count:3".to_owned(),
                "last_is_all:1".to_owned(),
                format!("last_from:{shared}"),
                format!("last_to:{to}"),
                "last_slots:3300 11562".to_owned(),
            ]
        );
        let text = std::fs::read_to_string(file).unwrap();
        let words: Vec<&str> = text.split("\r\n").filter(|word| !word.starts_with(['*', '$'])).collect();
        assert_eq!(words.join(" ").trim(), "SELECT 2 SET b 2 MULTI SET b 3 LPUSH l x EXEC");
        // After a reconnect, the same tail is not reported again.
        assert!(replication.lost_tail(generation, shared).is_none());
        assert!(replication.lost_tail(generation + 1, shared + 1).is_none(), "another primary");
        assert!(replication.lost_tail(generation, to).is_none() && replication.lost_tail(generation, to + 1).is_none());
        std::fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn a_tail_without_writes_is_not_reported() {
        let (mut client, generation, shared) = after(&["SET a 1", "PUBLISH c m", "SELECT 3"], 1);
        report_lost_writes(&client.node, generation, shared);
        assert_eq!(fields(&mut client), ["total:0"]);
    }

    #[test]
    fn an_incomplete_backlog_reports_at_least_the_rest() {
        let (mut client, generation, _) = after(&["SET a 1"], 0);
        let engine = client.node.clone();
        engine.replication.start_stream_at(generation, ("a".repeat(40), 1_000, Ancestry::default()), 4).unwrap();
        engine.replication.relay(generation, b"*3\r\n$3\r\nSET\r\n$1\r\nb\r\n$1\r\n1\r\n", 4).unwrap();
        let folder = folder("rest");
        let tail = engine.replication.lost_tail(generation, 990).unwrap();
        let (lost_writes, is_whole) = read(&tail);
        engine.replication.report_lost_writes(&folder.join("none"), 1_700_000_000_000, tail, lost_writes, is_whole);
        let reported = ["total:1", "last_count:1", "last_is_all:0", "last_from:990", "last_to:1027", "last_slots:3300"];
        assert_eq!(fields(&mut client)[..6], reported);
        assert_eq!(fields(&mut client)[6], "last_file:", "there is no such folder, and the rest is still reported");
        std::fs::remove_dir_all(folder).unwrap();
    }
}
