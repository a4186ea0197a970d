//! The log's output. A thread that logs never waits for the reader of the log. Lines that cannot be written are
//! dropped, counted, and reported later.
//!
//! Regular files are written directly. Pipes and terminals can block at any time, so they have a thread and a
//! bounded queue.

use larder_base::files;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Bytes of lines that may be queued for a slow reader. Further lines are dropped.
const QUEUE_BYTES_MAX: usize = 1 << 20;

/// How long the process waits at its end for the last lines to be written.
const LAST_LINES_MAX: Duration = Duration::from_secs(1);

/// Delay before the next write to a full pipe that another process has made non-blocking.
const FULL_PIPE_PAUSE: Duration = Duration::from_millis(10);

/// A writer for log lines. Each call writes one whole line.
#[derive(Clone)]
pub struct LogWriter(Arc<LogOutput>);

enum LogOutput {
    Direct(Mutex<LogTarget>),
    Queued(LogQueue),
}

impl LogWriter {
    /// Appends to a file, and creates it if needed.
    ///
    /// # Errors
    ///
    /// If the file cannot be opened, or its thread cannot be started.
    pub fn to_file(path: &Path) -> io::Result<LogWriter> {
        // The node changes its working directory later.
        let path = std::path::absolute(path)?;
        LogWriter::new(open(&path)?, Some(path))
    }

    /// # Errors
    ///
    /// If the process has no standard output, or the thread cannot be started.
    pub fn to_stdout() -> io::Result<LogWriter> {
        LogWriter::new(stdout()?, None)
    }

    fn new(file: File, path: Option<PathBuf>) -> io::Result<LogWriter> {
        let target = LogTarget { identity: identity(&file), file, path, dropped: 0, ends_within_line: false };
        if target.file.metadata().is_ok_and(|data| data.is_file()) {
            return Ok(LogWriter(Arc::new(LogOutput::Direct(Mutex::new(target)))));
        }
        let writer = LogWriter(Arc::new(LogOutput::Queued(LogQueue::default())));
        let output = writer.0.clone();
        let run = move || {
            if let LogOutput::Queued(queue) = &*output {
                queue.drain(target);
            }
        };
        std::thread::Builder::new().name("larder-log".into()).spawn(run)?;
        Ok(writer)
    }

    /// Waits until all lines are written, with a time limit.
    pub fn flush_last_lines(&self) {
        if let LogOutput::Queued(queue) = &*self.0 {
            let is_busy = |waiting: &mut QueuedLines| waiting.count > 0 || waiting.is_writing;
            drop(queue.changed.wait_timeout_while(queue.lock(), LAST_LINES_MAX, is_busy));
        }
    }
}

impl Write for LogWriter {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        let line = &indent_continuations(entry);
        match &*self.0 {
            LogOutput::Queued(queue) => queue.push(line),
            LogOutput::Direct(target) => {
                let dropped = target.lock().unwrap_or_else(PoisonError::into_inner).write(line, 1);
                report(dropped);
            }
        }
        Ok(entry.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Indents all lines of an entry but the first. A line break in a name, such as a table's, then cannot pass for a new entry.
fn indent_continuations(entry: &[u8]) -> Vec<u8> {
    let lines: Vec<&[u8]> = entry.split_inclusive(|byte| *byte == b'\n').collect();
    lines.join(&b"    "[..])
}

/// Logs how many lines were dropped, if any.
fn report(dropped: u64) {
    if dropped > 0 {
        tracing::warn!(lines = dropped, "log lines were lost: the disk was full, or the reader of the log had stopped");
    }
}

#[derive(Default)]
struct LogQueue {
    waiting: Mutex<QueuedLines>,
    changed: Condvar,
}

#[derive(Default)]
struct QueuedLines {
    lines: Vec<u8>,
    count: u64,
    /// Lines that were dropped because the queue was full.
    dropped: u64,
    is_writing: bool,
}

impl LogQueue {
    fn lock(&self) -> MutexGuard<'_, QueuedLines> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, line: &[u8]) {
        let mut waiting = self.lock();
        if waiting.lines.len() + line.len() > QUEUE_BYTES_MAX {
            waiting.dropped += 1;
            return;
        }
        waiting.lines.extend_from_slice(line);
        waiting.count += 1;
        self.changed.notify_all();
    }

    /// Writes the queued lines. Runs as long as the process.
    fn drain(&self, mut target: LogTarget) {
        let mut lines = Vec::new();
        loop {
            lines.clear();
            let count = self.take(&mut lines, &mut target.dropped);
            let dropped = target.write(&lines, count);
            self.lock().is_writing = false;
            self.changed.notify_all();
            report(dropped);
        }
    }

    /// Waits for lines, and swaps them with an empty buffer. Returns the number of lines.
    fn take(&self, lines: &mut Vec<u8>, dropped: &mut u64) -> u64 {
        let waiting = self.changed.wait_while(self.lock(), |waiting| waiting.count == 0);
        let mut waiting = waiting.unwrap_or_else(PoisonError::into_inner);
        std::mem::swap(&mut waiting.lines, lines);
        *dropped += std::mem::take(&mut waiting.dropped);
        waiting.is_writing = true;
        std::mem::take(&mut waiting.count)
    }
}

/// The open file, pipe or terminal.
struct LogTarget {
    file: File,
    /// The path of a log file.
    path: Option<PathBuf>,
    identity: Option<(u64, u64)>,
    /// Lines that were dropped since the last successful write.
    dropped: u64,
    /// Whether the last line was written only in part.
    ends_within_line: bool,
}

impl LogTarget {
    /// Writes `count` lines. If that succeeds, returns how many lines were dropped before them.
    fn write(&mut self, lines: &[u8], count: u64) -> u64 {
        self.follow_rotation();
        let written = if self.ends_within_line {
            self.write_all(b"\n").and_then(|()| self.write_all(lines))
        } else {
            self.write_all(lines)
        };
        match written {
            Ok(()) => std::mem::take(&mut self.dropped),
            Err(_) => {
                self.dropped += count;
                0
            }
        }
    }

    fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.file.write(bytes) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => {
                    self.ends_within_line = bytes[written - 1] != b'\n';
                    bytes = &bytes[written..];
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(FULL_PIPE_PAUSE),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reopens the file after a log rotation has moved it away. If that fails, the old file stays in use.
    fn follow_rotation(&mut self) {
        let Some(path) = &self.path else { return };
        if self.identity.is_some()
            && fs::metadata(path).ok().and_then(|data| files::identity(&data)) != self.identity
            && let Ok(file) = open(path)
        {
            self.identity = identity(&file);
            self.file = file;
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

fn identity(file: &File) -> Option<(u64, u64)> {
    file.metadata().ok().and_then(|data| files::identity(&data))
}

/// Standard output without the lock and the buffer of [`io::stdout`], so that a blocked write blocks no other
/// thread.
#[cfg(unix)]
fn stdout() -> io::Result<File> {
    use std::os::fd::AsFd;
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

#[cfg(windows)]
fn stdout() -> io::Result<File> {
    use std::os::windows::io::AsHandle;
    io::stdout().as_handle().try_clone_to_owned().map(File::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_break_in_an_entry_starts_no_other() {
        assert_eq!(indent_continuations(b"WARN table a\nERROR b\n"), b"WARN table a\n    ERROR b\n");
        assert_eq!(indent_continuations(b"INFO ready\n"), b"INFO ready\n");
    }
}
