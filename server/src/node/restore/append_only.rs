//! Loads append-only files: the base, then the commands since.

use super::source::AofFiles;
use crate::net::replay::CommandReplay;
use larder_commands::table;
use larder_config::Config;
use larder_engine::Engine;
use larder_engine::row::Flags;
use larder_operations::aof::AofStart;
use larder_operations::loading::{SnapshotLoadError, SnapshotLoader};
use larder_persist::aof::command_reader::{AofFormatError, CommandReader};
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Bytes to read at a time.
const READ_BYTES: usize = 1 << 20;

/// How often to log the progress.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The start of a snapshot, which may precede the commands.
const MAGICS: [&[u8]; 2] = [b"REDIS", b"VALKEY"];

/// Why an append-only file was not loaded.
#[derive(Debug)]
pub struct AofLoadError {
    pub path: PathBuf,
    pub problem: AofLoadProblem,
    /// The number of keys before it.
    pub keys: usize,
}

#[derive(Debug)]
pub enum AofLoadProblem {
    Unreadable(io::Error),
    /// The snapshot at its start is damaged.
    Snapshot(SnapshotLoadError),
    Format(AofFormatError),
    /// It ends within a command or a transaction.
    Truncated(IncompleteEnd),
    /// A command before this offset exceeds the limits for requests.
    TooLarge {
        offset: u64,
    },
}

/// The end of a file that has no complete command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IncompleteEnd {
    /// Where it starts.
    pub offset: u64,
    /// The length of the file.
    pub len: u64,
}

impl fmt::Display for AofLoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.path.display();
        match &self.problem {
            AofLoadProblem::Unreadable(error) => return write!(f, "cannot read the append-only file {file}: {error}"),
            AofLoadProblem::Snapshot(error) => {
                write!(f, "the snapshot at the start of {file} cannot be loaded: {error}")?
            }
            AofLoadProblem::Format(error) => write!(f, "the append-only file {file} is damaged {error}")?,
            AofLoadProblem::Truncated(end) => write!(
                f,
                "the append-only file {file} ends within the command or transaction at byte {}. If it is the last file, \
                 --aof-load-truncated yes loads what precedes it",
                end.offset
            )?,
            AofLoadProblem::TooLarge { offset } => write!(
                f,
                "a command before byte {offset} of the append-only file {file} exceeds proto-max-bulk-len; raise it"
            )?,
        }
        write!(
            f,
            ". Nothing was changed. --salvage yes starts with the {} keys before the damage, and keeps the files",
            self.keys
        )
    }
}

impl std::error::Error for AofLoadError {}

/// Commands that Larder does not have.
#[derive(Default)]
struct UnknownCommands {
    count: u64,
    first: Option<(String, u64)>,
}

/// Loads append-only files. Returns how the node's own append-only file continues.
///
/// # Errors
///
/// [`AofLoadError`]
pub fn load(engine: &Arc<Engine>, files: &AofFiles, config: &Config) -> Result<AofStart, AofLoadError> {
    let began = Instant::now();
    tracing::info!(%files, "loading");
    // The files contain every deletion, so nothing may expire or be evicted until the node records its own.
    engine.barrier.run_exclusive(|| engine.store.set_replica(true));
    let loaded = AofLoader::new(engine, files).load_all(files, config);
    let is_replica = engine.replication.upstream().is_some();
    let restart = |keeps_replaced| AofStart::Restart { replaced: files.manifest.clone(), keeps_replaced };
    let start = match loaded {
        Err(error) if config.salvage && !matches!(error.problem, AofLoadProblem::Unreadable(_)) => {
            tracing::warn!("{error}");
            tracing::warn!("--salvage: the {} keys before the damage are kept", error.keys);
            restart(true)
        }
        Err(error) => return Err(error),
        Ok(LoadedFiles { is_complete: true, bytes }) if files.manifest.is_some() && config.load.is_none() => {
            AofStart::Continue { manifest: files.manifest.clone().unwrap_or_default(), bytes }
        }
        Ok(LoadedFiles { is_complete, .. }) => restart(!is_complete),
    };
    if !matches!(start, AofStart::Continue { .. }) {
        engine.barrier.run_exclusive(|| engine.store.set_replica(is_replica));
    }
    let keys: usize = engine.store.totals().keys.iter().sum();
    tracing::info!(%files, keys, seconds = began.elapsed().as_secs_f64(), "loaded");
    Ok(start)
}

struct LoadedFiles {
    /// Whether all of their data was loaded.
    is_complete: bool,
    bytes: u64,
}

struct AofLoader<'a> {
    engine: &'a Arc<Engine>,
    unknown: UnknownCommands,
    /// Keys of types that Larder does not have.
    unsupported: u64,
    reported: Instant,
}

impl<'a> AofLoader<'a> {
    fn new(engine: &'a Arc<Engine>, files: &AofFiles) -> AofLoader<'a> {
        let len = |path: &PathBuf| path.metadata().map_or(0, |data| data.len());
        engine.loading.expect_bytes(files.paths.iter().map(len).sum());
        AofLoader { engine, unknown: UnknownCommands::default(), unsupported: 0, reported: Instant::now() }
    }

    fn load_all(mut self, files: &AofFiles, config: &Config) -> Result<LoadedFiles, AofLoadError> {
        let mut bytes = 0;
        for (number, path) in files.paths.iter().enumerate() {
            let fail = |problem| AofLoadError {
                path: path.clone(),
                problem,
                keys: self.engine.store.totals().keys.iter().sum(),
            };
            let end = match self.load_file(path) {
                Ok(end) => end,
                Err(problem) => return Err(fail(problem)),
            };
            bytes += end.offset;
            if end.offset == end.len {
                continue;
            }
            if number + 1 < files.paths.len() || !config.aof_load_truncated {
                return Err(fail(AofLoadProblem::Truncated(end)));
            }
            let (file, cut) = (path.display(), end.len - end.offset);
            tracing::warn!(
                "{file} ends within the command or transaction at byte {}, which can happen after a crash. The last \
                 {cut} bytes are ignored",
                end.offset
            );
            if files.manifest.is_some() && config.appendonly && config.load.is_none() {
                // New commands follow the last complete one.
                let cut = OpenOptions::new().write(true).open(path).and_then(|file| file.set_len(end.offset));
                cut.map_err(|error| fail(AofLoadProblem::Unreadable(error)))?;
            }
        }
        if let Some((name, offset)) = &self.unknown.first {
            let count = self.unknown.count;
            tracing::warn!(
                "{count} commands are unknown here, and were left out; the first is {name} at byte {offset}"
            );
        }
        Ok(LoadedFiles { is_complete: self.unknown.count == 0 && self.unsupported == 0, bytes })
    }

    /// Loads a file. Returns where its incomplete end starts: at its length, if it is complete.
    fn load_file(&mut self, path: &Path) -> Result<IncompleteEnd, AofLoadProblem> {
        let mut file = File::open(path).map_err(AofLoadProblem::Unreadable)?;
        let mut buffer = vec![0; READ_BYTES];
        let mut len = 0;
        let mut head = Vec::new();
        let is_unclear = |head: &[u8]| MAGICS.iter().any(|magic| head.len() < magic.len() && magic.starts_with(head));
        while is_unclear(&head) {
            match self.read(&mut file, &mut buffer, &mut len)? {
                [] => break,
                read => head.extend_from_slice(read),
            }
        }
        let mut reader = CommandReader::default();
        if MAGICS.iter().any(|magic| head.starts_with(magic)) {
            let mut loader = SnapshotLoader::new(self.engine, true);
            loader.reader.feed(&head);
            while !loader.load_available(self.engine).map_err(AofLoadProblem::Snapshot)? {
                match self.read(&mut file, &mut buffer, &mut len)? {
                    [] => {
                        let missing = loader.reader.end_of_input().map(drop).map_err(SnapshotLoadError::Corrupt);
                        missing.map_err(AofLoadProblem::Snapshot)?;
                    }
                    read => loader.reader.feed(read),
                }
            }
            self.unsupported += loader.unsupported_keys();
            reader = CommandReader::at(len - loader.reader.unread().len() as u64);
            head = loader.reader.unread().to_vec();
        }
        reader.feed(&head);
        let mut replay = CommandReplay::new(self.engine);
        let mut transaction = None;
        loop {
            self.run_available(&mut reader, &mut replay, &mut transaction)?;
            match self.read(&mut file, &mut buffer, &mut len)? {
                [] => break,
                read => reader.feed(read),
            }
        }
        Ok(IncompleteEnd { offset: transaction.unwrap_or(reader.offset()), len })
    }

    fn read<'b>(&mut self, file: &mut File, buffer: &'b mut [u8], len: &mut u64) -> Result<&'b [u8], AofLoadProblem> {
        let read = file.read(buffer).map_err(AofLoadProblem::Unreadable)?;
        *len += read as u64;
        let keys: usize = self.engine.store.totals().keys.iter().sum();
        let share = self.engine.loading.add_bytes(read as u64, keys as u64);
        if self.reported.elapsed() > LOG_INTERVAL {
            self.reported = Instant::now();
            tracing::info!("loading: {:.0} %, {keys} keys", share * 100.0);
        }
        Ok(&buffer[..read])
    }

    /// Runs all complete commands. `transaction` is the start of the open transaction.
    fn run_available(
        &mut self,
        reader: &mut CommandReader,
        replay: &mut CommandReplay<'_>,
        transaction: &mut Option<u64>,
    ) -> Result<(), AofLoadProblem> {
        let mut commands = Vec::new();
        while let Some(command) = reader.next_command().map_err(AofLoadProblem::Format)? {
            if let Some(info) = table::find(command.name).or_else(|| table::find_renamed(command.name)) {
                if info.row.flags.contains(Flags::STARTS_TRANSACTION) {
                    *transaction = Some(command.offset);
                } else if info.row.flags.contains(Flags::ENDS_TRANSACTION) {
                    *transaction = None;
                }
                commands.extend_from_slice(command.bytes);
            } else {
                self.unknown.count += 1;
                let name = || String::from_utf8_lossy(command.name).into_owned();
                self.unknown.first.get_or_insert_with(|| (name(), command.offset));
            }
        }
        let ran = if commands.is_empty() { Ok(()) } else { replay.run(&commands) };
        ran.map_err(|_| AofLoadProblem::TooLarge { offset: reader.offset() })
    }
}
