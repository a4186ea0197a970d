//! Rules that were set or deleted at run time on a node without a cluster. A file in the node's folder keeps them for
//! the next start.
//!
//! The file has the differences from the configuration: the prefix, the fields in the configuration at that time, and
//! the new fields. So a rule that is changed in the configuration later replaces the older change at run time.
//!
//! A change is appended, and the last line of a prefix counts. The file is replaced when most of its lines are obsolete.
//!
//! The file also has a random id, which the node writes into its snapshots. By that it tells its own snapshots, whose rules
//! may have been removed since, from those of other nodes. So the file stays even if it has no changes.

use crate::ids::random_id;
use larder_base::files;
use larder_base::quote::{SplitArgs, push_quoted};
use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The file's name in the folder of the node.
pub const FILE: &str = "rules.saved";

/// The first line. A file without it belongs to another program, and is never replaced.
const TITLE: &str = "# Larder: rules that CACHE.RULE has changed";

/// The start of the line with the id.
const ID_LABEL: &str = "# id of this folder's snapshots: ";

const COLUMNS: &str = "# prefix, fields in the configuration at that time, fields now";

/// How many obsolete lines the file may have, beyond one for each line that counts.
const OBSOLETE_LINES_MAX: usize = 64;

/// How a rule differs from the configuration. `None` means that there is no rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleChange {
    pub prefix: Box<[u8]>,
    pub configured: Option<String>,
    pub current: Option<String>,
}

/// The file, and what this run has written to it.
pub struct RulesFile {
    path: PathBuf,
    pub id: String,
    /// Whether the file had that id at the start.
    pub had_id: bool,
    /// The prefixes whose rules differ from the configuration.
    changed: BTreeSet<Box<[u8]>>,
    /// The lines with changes. 0 if there is no file, or if it may end in a part of a line.
    lines: usize,
    /// Whether it could not be read at the start. Replacing it would lose what it has.
    is_unread: bool,
}

impl RulesFile {
    /// A file that has to be replaced before anything is appended, and the result of [`read`].
    pub fn open(path: &Path) -> (RulesFile, io::Result<Vec<RuleChange>>) {
        let changes = read(path);
        let is_unread = changes.is_err();
        let id = read_id(path);
        let had_id = id.is_some();
        let id = id.unwrap_or_else(random_id);
        (RulesFile { path: path.to_owned(), id, had_id, changed: BTreeSet::new(), lines: 0, is_unread }, changes)
    }

    /// Replaces the file by one with all changes.
    ///
    /// # Errors
    ///
    /// If the disk or the file system refuses. The old file is still in place.
    pub fn replace(&mut self, changes: &[RuleChange]) -> io::Result<()> {
        self.lines = 0;
        if self.is_unread && self.path.exists() {
            return Err(io::Error::other("it could not be read at the start; move it away, or repair it and restart"));
        }
        self.is_unread = false;
        write(&self.path, &self.id, changes)?;
        self.changed = changes.iter().map(|change| change.prefix.clone()).collect();
        self.lines = changes.len();
        Ok(())
    }

    /// Appends the latest changes. Returns `false` if the file has to be replaced instead.
    pub fn append(&mut self, changes: &[RuleChange]) -> bool {
        for change in changes {
            if change.configured == change.current {
                self.changed.remove(&change.prefix);
            } else {
                self.changed.insert(change.prefix.clone());
            }
        }
        let lines = self.lines + changes.len();
        if self.lines == 0 || self.changed.is_empty() || lines > 2 * self.changed.len() + OBSOLETE_LINES_MAX {
            return false;
        }
        let appended = append(&self.path, &lines_of(changes));
        self.lines = if appended.is_ok() { lines } else { 0 };
        appended.is_ok()
    }
}

/// Reads the changes; none if there is no file. Lines that cannot be read are skipped with a message.
///
/// # Errors
///
/// If the file cannot be read, or is not one of Larder.
pub fn read(path: &Path) -> io::Result<Vec<RuleChange>> {
    let text = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        text => text?,
    };
    if !text.starts_with(TITLE.as_bytes()) {
        return Err(io::Error::other("it was not written by Larder; move it away"));
    }
    let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty() && !line.starts_with(b"#"));
    Ok(lines.filter_map(parse).collect())
}

fn read_id(path: &Path) -> Option<String> {
    let text = std::fs::read(path).ok()?;
    String::from_utf8_lossy(&text).lines().find_map(|line| line.strip_prefix(ID_LABEL)).map(str::to_owned)
}

fn parse(line: &[u8]) -> Option<RuleChange> {
    let mut words = SplitArgs::new();
    let fields =
        |word: &[u8]| String::from_utf8(word.to_vec()).ok().map(|fields| Some(fields).filter(|it| !it.is_empty()));
    let change = match words.split(line).ok().map(|()| words.iter().collect::<Vec<_>>()).as_deref() {
        Some([prefix, configured, current]) => fields(configured)
            .zip(fields(current))
            .map(|(configured, current)| RuleChange { prefix: (*prefix).into(), configured, current }),
        _ => None,
    };
    if change.is_none() {
        tracing::warn!(line = %line.escape_ascii(), "a line of {FILE} is damaged, and ignored");
    }
    change
}

fn append(path: &Path, lines: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().append(true).open(path)?;
    let len = file.metadata()?.len();
    let appended = file.write_all(lines).and_then(|()| file.sync_data());
    if appended.is_err() {
        // A change that is refused must not come into force at the next start.
        file.set_len(len)?;
    }
    appended
}

/// Replaces the file atomically.
fn write(path: &Path, id: &str, changes: &[RuleChange]) -> io::Result<()> {
    let text = [format!("{TITLE}\n{ID_LABEL}{id}\n{COLUMNS}\n").into_bytes(), lines_of(changes)].concat();
    let temporary = path.with_extension(format!("{}.tmp", std::process::id()));
    files::write_atomically(path, &temporary, &text, |_| Ok(()))?;
    files::sync_folder(files::folder_of(path))
}

fn lines_of(changes: &[RuleChange]) -> Vec<u8> {
    let mut text = Vec::new();
    for change in changes {
        let fields = |fields: &Option<String>| fields.clone().unwrap_or_default().into_bytes();
        for (number, word) in
            [change.prefix.to_vec(), fields(&change.configured), fields(&change.current)].iter().enumerate()
        {
            text.extend_from_slice(if number == 0 { b"" } else { b" " });
            push_quoted(&mut text, word);
        }
        text.push(b'\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_read_back() {
        let path = std::env::temp_dir().join(format!("larder-rules-{}.saved", std::process::id()));
        let change = |prefix: &[u8], configured: Option<&str>, current: Option<&str>| RuleChange {
            prefix: prefix.into(),
            configured: configured.map(str::to_owned),
            current: current.map(str::to_owned),
        };
        let changes = [
            change(b"hot:", None, Some("lease on lease-wait 500ms")),
            change(b"", Some("lease on"), None),
            change(b"a \"b\"\\\n\xFF#", Some("warm off"), Some("absent-value \"\u{e9}\" negative-ttl 1s")),
        ];
        assert_eq!(read(&path).unwrap(), []);
        write(&path, "1f", &changes).unwrap();
        assert_eq!(read(&path).unwrap(), changes);
        let mut text = std::fs::read(&path).unwrap();
        text.extend_from_slice(b"\"half a li");
        std::fs::write(&path, &text).unwrap();
        assert_eq!(read(&path).unwrap(), changes, "a damaged line costs no other");
        write(&path, "1f", &[]).unwrap();
        assert_eq!(read(&path).unwrap(), []);
        assert_eq!(read_id(&path).as_deref(), Some("1f"));
        std::fs::write(&path, "something else").unwrap();
        assert!(read(&path).unwrap_err().to_string().contains("not written by Larder"));
        std::fs::remove_file(&path).unwrap();
    }
}
