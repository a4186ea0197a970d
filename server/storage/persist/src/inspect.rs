//! The output of `larder rdb check` and `larder rdb stats` about an RDB file.
//!
//! Both read the whole file in pieces and parse every value, as loading does, but store only counts.

mod advice;
mod check;
mod pattern;
mod stats;
mod text;

use super::rdb::RdbLimits;
use super::rdb::decompressed;
use super::rdb::file::{Checksum, FileError, FileReader, RdbEvent};
use serde_json::json;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use text::{grouped, key_text};

/// Bytes of each read.
const PIECE: usize = 1 << 20;

/// The output of a command.
pub struct InspectOutput {
    /// For standard output. Ends with a newline unless it is empty.
    pub text: String,
    /// A message for people, if the file cannot be read to its end.
    pub error: Option<String>,
}

/// Reads a file and reports whether it is valid and what it contains. `progress` receives the bytes read so far and the
/// size of the file.
pub fn check(path: &Path, json: bool, progress: &mut dyn FnMut(u64, u64)) -> InspectOutput {
    let mut report = check::CheckReport::at(now_ms());
    let read = read_items(path, progress, |event| report.take(event));
    output(path, json, read, |summary| if json { report.json(path, summary) } else { report.text(path, summary) })
}

/// Reads a file and reports which keys take how much space. `progress` receives the bytes read so far and the size of
/// the file.
pub fn stats(path: &Path, json: bool, progress: &mut dyn FnMut(u64, u64)) -> InspectOutput {
    let mut report = stats::StatsReport::at(now_ms());
    let read = read_items(path, progress, |event| report.take(event));
    output(path, json, read, |summary| if json { report.json(path, summary) } else { report.text(path, summary) })
}

fn output(
    path: &Path,
    json: bool,
    read: Result<FileSummary, ReadFailure>,
    shown: impl Fn(&FileSummary) -> String,
) -> InspectOutput {
    match read {
        Ok(summary) => InspectOutput { text: shown(&summary), error: None },
        Err(failure) => {
            let text = if json { failure.json(path) } else { String::new() };
            InspectOutput { text, error: Some(failure.text(path)) }
        }
    }
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// A file that was read completely.
struct FileSummary {
    version: u16,
    checksum: Checksum,
    /// Bytes up to the end of the checksum.
    bytes: u64,
    /// Bytes after the checksum.
    bytes_behind: u64,
    elapsed: Duration,
}

/// A file that could not be read completely.
struct ReadFailure {
    cause: FailureCause,
    /// The number of entries before the error.
    keys: u64,
    key_last: Option<Vec<u8>>,
}

#[derive(Debug, thiserror::Error)]
enum FailureCause {
    #[error("there is no such file")]
    NotThere,
    #[error("this is a directory")]
    Folder,
    #[error("cannot read it: {0}")]
    System(io::Error),
    #[error("{0}")]
    Content(FileError),
}

impl ReadFailure {
    fn new(cause: FailureCause) -> ReadFailure {
        ReadFailure { cause, keys: 0, key_last: None }
    }

    fn json(&self, path: &Path) -> String {
        let offset = if let FailureCause::Content(error) = &self.cause { Some(error.offset) } else { None };
        let report = json!({
            "file": path.display().to_string(),
            "sound": false,
            "error": self.cause.to_string(),
            "offset": offset,
            "keys_before": self.keys,
        });
        format!("{report}\n")
    }

    fn text(&self, path: &Path) -> String {
        let mut text = format!("{}: {}\n", path.display(), self.cause);
        if let (FailureCause::Content(_), Some(key)) = (&self.cause, &self.key_last) {
            let keys = if self.keys == 1 { "key was" } else { "keys were" };
            text += &format!(
                "  {} {keys} read successfully before the error; the last was {}\n",
                grouped(self.keys),
                key_text(key)
            );
        }
        text + &format!("  {}\n", advice::for_cause(&self.cause))
    }
}

/// Reads a file to the end of its last item and passes each item to `each`.
fn read_items(
    path: &Path,
    progress: &mut dyn FnMut(u64, u64),
    mut each: impl FnMut(&RdbEvent),
) -> Result<FileSummary, ReadFailure> {
    let started = Instant::now();
    let (file, file_bytes) = open(path).map_err(ReadFailure::new)?;
    let (mut file, is_compressed) =
        decompressed(file).map_err(|error| ReadFailure::new(FailureCause::System(error)))?;
    let bytes_all = if is_compressed { 0 } else { file_bytes };
    let mut reader = FileReader::new(RdbLimits::default());
    let (mut piece, mut bytes_read) = (vec![0; PIECE], 0);
    let (mut keys, mut key_last) = (0, None);
    loop {
        let failure = |cause| ReadFailure { cause, keys, key_last: None };
        let len = read_some(&mut file, &mut piece).map_err(|error| failure(FailureCause::System(error)))?;
        reader.feed(&piece[..len]);
        bytes_read += len as u64;
        progress(bytes_read, bytes_all);
        loop {
            match reader.next() {
                Ok(RdbEvent::NeedMore) => break,
                Ok(RdbEvent::End(checksum)) => {
                    let bytes_behind = bytes_all.max(bytes_read) - reader.offset();
                    let version = reader.version().unwrap_or_default();
                    let (bytes, elapsed) = (reader.offset(), started.elapsed());
                    return Ok(FileSummary { version, checksum, bytes, bytes_behind, elapsed });
                }
                Ok(mut event) => {
                    each(&event);
                    if let RdbEvent::Entry(entry) = &mut event
                        && entry.guard().is_none()
                    {
                        keys += 1;
                        key_last = Some(std::mem::take(&mut entry.key));
                    }
                }
                Err(error) => return Err(ReadFailure { cause: FailureCause::Content(error), keys, key_last }),
            }
        }
        if len == 0 {
            let error = reader.end_of_input().err();
            let cause =
                error.map_or_else(|| FailureCause::System(io::ErrorKind::UnexpectedEof.into()), FailureCause::Content);
            return Err(ReadFailure { cause, keys, key_last });
        }
    }
}

fn open(path: &Path) -> Result<(File, u64), FailureCause> {
    let file = File::open(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => FailureCause::NotThere,
        _ => FailureCause::System(error),
    })?;
    let about = file.metadata().map_err(FailureCause::System)?;
    if about.is_dir() { Err(FailureCause::Folder) } else { Ok((file, about.len())) }
}

fn read_some(file: &mut impl Read, piece: &mut [u8]) -> io::Result<usize> {
    loop {
        match file.read(piece) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => return read,
        }
    }
}

#[cfg(test)]
mod tests;
