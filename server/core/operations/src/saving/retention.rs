//! The names of scheduled snapshots, and which of them to delete.

use larder_base::calendar::UtcTime;

/// The name of a snapshot that is written at this time: `dump-20270101T030000Z.rdb` for the `dbfilename` `dump.rdb`.
pub fn snapshot_name(dbfilename: &str, unix_s: u64) -> String {
    format!("{}-{}.rdb", stem(dbfilename), UtcTime::from_unix(unix_s).basic_format())
}

/// The scheduled snapshots among the names in a folder, except for the newest `keep`. The one that was `just_written`
/// counts as the newest, even if the clock was set back.
pub fn surplus(names: impl Iterator<Item = String>, dbfilename: &str, just_written: &str, keep: usize) -> Vec<String> {
    let start = format!("{}-", stem(dbfilename));
    let is_scheduled =
        |name: &str| name.strip_prefix(&start).and_then(|rest| rest.strip_suffix(".rdb")).is_some_and(is_timestamp);
    let mut older: Vec<String> = names.filter(|name| name != just_written && is_scheduled(name)).collect();
    older.sort_unstable();
    older.truncate((older.len() + 1).saturating_sub(keep));
    older
}

fn stem(dbfilename: &str) -> &str {
    dbfilename.strip_suffix(".rdb").unwrap_or(dbfilename)
}

/// Whether a text looks like the time in a name.
fn is_timestamp(text: &str) -> bool {
    text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }).eq(*b"00000000T000000Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_snapshots_of_the_same_node_are_surplus() {
        let at = |unix_s| snapshot_name("dump.rdb", unix_s);
        let others = ["dump.rdb", "dump-0.rdb", "dump-19700101T000000Z.rdb.gz", "dump-2-19700101T000000Z.rdb"];
        let names = || [3, 1, 4, 2].map(at).into_iter().chain(others.map(str::to_owned));
        assert_eq!(surplus(names(), "dump.rdb", &at(4), 2), [1, 2].map(at));
        assert!(surplus(names(), "dump.rdb", &at(4), 4).is_empty());
        assert_eq!(surplus(names(), "dump.rdb", &at(1), 1), [2, 3, 4].map(at), "the clock was set back");
    }
}
