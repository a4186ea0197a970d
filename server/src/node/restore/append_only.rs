//! Loads append-only files: the base, then the commands since.
//!
//! A command that is unknown or fails stops the load. `salvage` leaves it out instead, with its whole transaction. That a
//! command fails shows only when it has run, and cannot be undone. The files are then loaded again from their start: to
//! find its offset, since commands normally run in batches, or to leave out the transaction that has half run.

mod unreplayable;

use super::source::AofFiles;
use crate::net::replay::CommandReplay;
use larder_base::number::parse_i64;
use larder_config::Config;
use larder_engine::Engine;
use larder_engine::access_args::DatabaseArgs;
use larder_engine::aof::marks::StreamTracker;
use larder_engine::databases::{self, MissingDatabase};
use larder_engine::replication::Replication;
use larder_engine::replication::RestoredStream;
use larder_engine::row::Flags;
use larder_operations::aof::AofStart;
use larder_operations::loading::{SnapshotLoadError, SnapshotLoader};
use larder_operations::room;
use larder_persist::aof::command_reader::{AofCommand, AofFormatError, CommandReader};
use larder_replication::history::ReplicationHistory;
use std::collections::BTreeMap;
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use unreplayable::{FailureWatch, LeftOutCommands, UnreplayableCommand, find_command};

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
    /// The last file is damaged, and has this many bytes from there on.
    CorruptTail {
        error: AofFormatError,
        bytes: u64,
    },
    /// The command at this offset names a database that the node does not have. Without it, later writes would change
    /// another database.
    NoDatabase {
        offset: u64,
        missing: MissingDatabase,
    },
    /// The command at this offset has no number where a database is expected.
    InvalidDatabase {
        offset: u64,
    },
    Unreplayable(UnreplayableCommand),
    /// It ends within a command or a transaction.
    Truncated(IncompleteEnd),
    /// A command before this offset exceeds the limits for requests.
    TooLarge {
        offset: u64,
    },
}

impl AofLoadProblem {
    /// Whether `--salvage` gives up the rest. It does not if a higher `databases` loads everything.
    fn can_be_salvaged(&self) -> bool {
        match self {
            AofLoadProblem::Unreadable(_) => false,
            AofLoadProblem::NoDatabase { missing, .. }
            | AofLoadProblem::Snapshot(SnapshotLoadError::NoDatabase(missing)) => !missing.is_within_reach(),
            _ => true,
        }
    }
}

/// The end of a file that has no complete command or transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncompleteEnd {
    /// Where it starts.
    pub offset: u64,
    /// The length of the file.
    pub len: u64,
    /// The bytes in it that are no command, if it is not just cut short.
    pub damage: Option<AofFormatError>,
}

impl fmt::Display for AofLoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.path.display();
        match &self.problem {
            AofLoadProblem::Unreadable(error) => return write!(f, "cannot read the append-only file {file}: {error}"),
            AofLoadProblem::Snapshot(error @ SnapshotLoadError::NoDatabase(_)) => {
                return write!(f, "the snapshot at the start of {file} cannot be loaded: {error}");
            }
            AofLoadProblem::Snapshot(error) => {
                write!(f, "the snapshot at the start of {file} cannot be loaded: {error}")?
            }
            AofLoadProblem::Format(error) => write!(f, "the append-only file {file} is damaged {error}")?,
            AofLoadProblem::CorruptTail { error, bytes } => write!(
                f,
                "the append-only file {file} is damaged {error}. --aof-load-corrupt-tail-max-size {} cuts off the {bytes} \
                 bytes from there on for good",
                bytes + 1
            )?,
            AofLoadProblem::NoDatabase { offset, missing } => {
                write!(f, "the command at byte {offset} of the append-only file {file} uses {missing}")?
            }
            AofLoadProblem::InvalidDatabase { offset } => write!(
                f,
                "the append-only file {file} is damaged at byte {offset}: the number of a database is invalid"
            )?,
            AofLoadProblem::Unreplayable(command) => {
                return write!(
                    f,
                    "the append-only file {file} cannot be replayed: {command}. Nothing was changed. --salvage yes starts \
                     without such commands and their transactions, and keeps the files"
                );
            }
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
        if !self.problem.can_be_salvaged() {
            return f.write_str(". Nothing was changed");
        }
        write!(
            f,
            ". Nothing was changed. --salvage yes starts with the {} keys before the damage, and keeps the files",
            self.keys
        )
    }
}

impl std::error::Error for AofLoadError {}

/// Loads append-only files. Returns how the node's own append-only file continues. The node stays dormant until the caller
/// ends the replay.
///
/// # Errors
///
/// [`AofLoadError`]
pub fn load(engine: &Arc<Engine>, files: &AofFiles, config: &Config) -> Result<AofStart, AofLoadError> {
    let began = Instant::now();
    tracing::info!(%files, "loading");
    // The files contain every deletion, so nothing may expire or be evicted until the node records its own.
    engine.barrier.run_exclusive(|| engine.replication.begin_replay(&engine.store));
    let loaded = AofLoader::new(engine, config).load_all(files);
    let Replication { follows_valkey, has_valkey_base, .. } = &engine.replication;
    has_valkey_base.store(follows_valkey.swap(false, Relaxed), Relaxed);
    let restart = |keeps_replaced| AofStart::Restart { replaced: files.manifest.clone(), keeps_replaced };
    let start = match loaded {
        Err(error) if config.salvage && error.problem.can_be_salvaged() => {
            tracing::warn!("{error}");
            tracing::warn!("--salvage: the {} keys before the damage are kept", error.keys);
            restart(true)
        }
        Err(error) => return Err(error),
        Ok(LoadedFiles { is_complete, bytes, stream }) => {
            // Only cluster nodes keep a position in their files.
            let is_of_this_mode = stream.is_some() == config.is_clustered();
            if let Some(mut stream) = stream.filter(|_| config.is_clustered() && config.load.is_none()) {
                if !is_complete {
                    // The data differs from that of other nodes at this offset.
                    stream.history = ReplicationHistory::new(engine.replication.id());
                }
                let (id, offset) = (stream.history.id.clone(), stream.backlog.end());
                tracing::info!(%id, offset, "the replication stream continues from the append-only file");
                engine.barrier.run_exclusive(|| engine.replication.restore_stream(stream));
            }
            match files.manifest.clone().filter(|_| is_complete && is_of_this_mode && config.load.is_none()) {
                Some(manifest) => AofStart::Continue { manifest, bytes },
                None => restart(!is_complete),
            }
        }
    };
    let keys: usize = engine.store.totals().keys.iter().sum();
    tracing::info!(%files, keys, seconds = began.elapsed().as_secs_f64(), "loaded");
    Ok(start)
}

struct LoadedFiles {
    /// Whether all of their data was loaded.
    is_complete: bool,
    bytes: u64,
    stream: Option<RestoredStream>,
}

struct AofLoader<'a> {
    engine: &'a Arc<Engine>,
    config: &'a Config,
    /// Whether each command or transaction runs alone. That is slower, but tells which of them has failed.
    is_stepwise: bool,
    /// The transactions in which a command has failed, by their file and offset. Later passes leave them out.
    failed_transactions: BTreeMap<(PathBuf, u64), UnreplayableCommand>,
    failures: FailureWatch,
    pass: LoadPass,
    reported: Instant,
}

/// The findings of one pass over all files.
#[derive(Default)]
struct LoadPass {
    left_out: LeftOutCommands,
    /// Keys of types that Larder does not have.
    unsupported: u64,
    tracker: StreamTracker,
    /// Whether its result is void, and another pass has to follow.
    is_void: bool,
}

/// The commands of a file that have been read, and have not run yet.
struct PendingCommands<'a> {
    replay: CommandReplay<'a>,
    bytes: Vec<u8>,
    /// How many of the bytes precede the open transaction.
    complete: usize,
    /// The offset of the open transaction.
    transaction: Option<u64>,
    /// The first unknown command after the complete ones.
    unknown: Option<UnreplayableCommand>,
    /// The last `SELECT`. Later commands rely on it even if its transaction is left out.
    select: Vec<u8>,
}

impl<'a> PendingCommands<'a> {
    fn new(engine: &'a Arc<Engine>) -> PendingCommands<'a> {
        let replay = CommandReplay::new(engine);
        PendingCommands { replay, bytes: Vec::new(), complete: 0, transaction: None, unknown: None, select: Vec::new() }
    }

    /// Runs the complete commands and transactions, which end before the offset `end`.
    fn run(&mut self, end: u64) -> Result<(), AofLoadProblem> {
        let complete = std::mem::take(&mut self.complete);
        let ran = if complete == 0 { Ok(()) } else { self.replay.run(&self.bytes[..complete]) };
        self.bytes.drain(..complete);
        ran.map_err(|_| AofLoadProblem::TooLarge { offset: end })
    }
}

impl<'a> AofLoader<'a> {
    fn new(engine: &'a Arc<Engine>, config: &'a Config) -> AofLoader<'a> {
        AofLoader {
            engine,
            config,
            is_stepwise: config.salvage,
            failed_transactions: BTreeMap::new(),
            failures: FailureWatch::new(engine),
            pass: LoadPass::default(),
            reported: Instant::now(),
        }
    }

    fn load_all(mut self, files: &AofFiles) -> Result<LoadedFiles, AofLoadError> {
        let engine = self.engine;
        let len = |path: &PathBuf| path.metadata().map_or(0, |data| data.len());
        loop {
            engine.loading.expect_bytes(files.paths.iter().map(len).sum());
            let tracker = StreamTracker::new(self.config.repl_backlog_size.0);
            self.pass = LoadPass { tracker, ..LoadPass::default() };
            let loaded = self.load_files(files);
            if !self.pass.is_void {
                let LoadPass { left_out, unsupported, tracker, .. } = self.pass;
                left_out.log();
                let is_complete = left_out.is_empty() && unsupported == 0;
                return loaded.map(|bytes| LoadedFiles { is_complete, bytes, stream: tracker.finish() });
            }
            tracing::info!(%files, "loading again, because a recorded command has failed");
            self.is_stepwise = true;
            engine.barrier.run_exclusive(|| {
                larder_operations::databases::flush(engine, None);
                engine.functions.clear();
            });
        }
    }

    /// Makes one pass over the files. Returns the length of their complete parts.
    fn load_files(&mut self, files: &AofFiles) -> Result<u64, AofLoadError> {
        let engine = self.engine;
        let config = self.config;
        let mut bytes = 0;
        for (number, path) in files.paths.iter().enumerate() {
            let fail =
                |problem| AofLoadError { path: path.clone(), problem, keys: engine.store.totals().keys.iter().sum() };
            let end = self.load_file(path).map_err(fail)?;
            bytes += end.offset;
            if end.offset == end.len {
                continue;
            }
            accept_end(path, &end, number + 1 == files.paths.len(), config).map_err(fail)?;
            let is_salvaged = self.pass.is_void || !self.pass.left_out.is_empty();
            if files.manifest.is_some() && config.appendonly && config.load.is_none() && !is_salvaged {
                // New commands follow the last complete one.
                let cut = OpenOptions::new().write(true).open(path).and_then(|file| file.set_len(end.offset));
                cut.map_err(|error| fail(AofLoadProblem::Unreadable(error)))?;
            }
        }
        Ok(bytes)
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
            self.engine.replication.follows_valkey.store(loader.precedes_valkey_stream, Relaxed);
            self.pass.unsupported += loader.unsupported_keys();
            reader = CommandReader::at(len - loader.reader.unread().len() as u64);
            head = loader.reader.unread().to_vec();
        }
        reader.feed(&head);
        let mut pending = PendingCommands::new(self.engine);
        let damage = loop {
            match self.run_available(path, &mut reader, &mut pending) {
                Err(AofLoadProblem::Format(error)) => {
                    // The rest only counts for the length.
                    while !self.read(&mut file, &mut buffer, &mut len)?.is_empty() {}
                    break Some(error);
                }
                ran => ran?,
            }
            match self.read(&mut file, &mut buffer, &mut len)? {
                [] => break None,
                read => reader.feed(read),
            }
        };
        Ok(IncompleteEnd { offset: pending.transaction.unwrap_or(reader.offset()), len, damage })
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

    /// Runs all complete commands and transactions, also those before a problem.
    fn run_available(
        &mut self,
        path: &Path,
        reader: &mut CommandReader,
        pending: &mut PendingCommands<'_>,
    ) -> Result<(), AofLoadProblem> {
        let collected = self.collect_commands(path, reader, pending);
        let ran = pending.run(reader.offset());
        room::make_after_inflow(self.engine);
        if !self.is_stepwise
            && let Some(name) = self.failures.take(self.engine)
        {
            // The next pass finds the offset within this batch.
            self.pass.is_void = true;
            return Err(AofLoadProblem::Unreplayable(UnreplayableCommand::failed(name, reader.offset(), false)));
        }
        ran.and(collected)
    }

    /// Adds the commands up to the first problem to `pending`.
    fn collect_commands(
        &mut self,
        path: &Path,
        reader: &mut CommandReader,
        pending: &mut PendingCommands<'_>,
    ) -> Result<(), AofLoadProblem> {
        while let Some(command) = reader.next_command().map_err(AofLoadProblem::Format)? {
            let flags = match find_command(&command) {
                Ok(info) => {
                    check_databases(self.engine, info.row.databases, &command)?;
                    info.row.flags
                }
                Err(unknown) if self.config.salvage => {
                    pending.unknown.get_or_insert(unknown);
                    Flags::empty()
                }
                Err(unknown) => return Err(AofLoadProblem::Unreplayable(unknown)),
            };
            let start = pending.transaction.unwrap_or(command.offset);
            if flags.contains(Flags::STARTS_TRANSACTION) {
                pending.transaction = Some(start);
            } else if flags.contains(Flags::ENDS_TRANSACTION) {
                pending.transaction = None;
            }
            let selects_database = flags.contains(Flags::SELECTS_DATABASE);
            if selects_database {
                command.bytes.clone_into(&mut pending.select);
            }
            pending.bytes.extend_from_slice(command.bytes);
            self.pass.tracker.add(&command, selects_database, pending.transaction.is_some());
            if pending.transaction.is_some() {
                continue;
            }
            if self.is_stepwise {
                self.run_step(path, start, &command, pending)?;
            } else {
                pending.complete = pending.bytes.len();
            }
        }
        Ok(())
    }

    /// Runs the pending command or transaction, from the offset `start` to the command `last`, or leaves it out.
    fn run_step(
        &mut self,
        path: &Path,
        start: u64,
        last: &AofCommand<'_>,
        pending: &mut PendingCommands<'_>,
    ) -> Result<(), AofLoadProblem> {
        let place = (path.to_owned(), start);
        if let Some(command) = pending.unknown.take().or_else(|| self.failed_transactions.get(&place).cloned()) {
            self.pass.left_out.add(path, command);
            pending.bytes.clone_from(&pending.select);
        }
        pending.complete = pending.bytes.len();
        pending.run(last.offset + last.bytes.len() as u64)?;
        let Some(name) = self.failures.take(self.engine) else { return Ok(()) };
        let is_transaction = start < last.offset;
        let command = UnreplayableCommand::failed(name, start, is_transaction);
        if !self.config.salvage {
            return Err(AofLoadProblem::Unreplayable(command));
        }
        if is_transaction {
            self.pass.is_void |= self.failed_transactions.insert(place, command).is_none();
        } else {
            self.pass.left_out.add(path, command);
        }
        Ok(())
    }
}

/// Checks that the node has every database that a command names.
fn check_databases(engine: &Engine, args: DatabaseArgs, command: &AofCommand<'_>) -> Result<(), AofLoadProblem> {
    let numbers: Vec<&[u8]> = match args {
        DatabaseArgs::Numbered(positions) => {
            let words = command.words();
            positions.iter().map(|at| words.get(*at).copied().unwrap_or_default()).collect()
        }
        DatabaseArgs::After(token) => {
            let words = command.words();
            // Options follow the name and two keys, which may be spelled like the token.
            let pairs = words.windows(2).skip(3);
            pairs.filter(|pair| pair[0].eq_ignore_ascii_case(token.as_bytes())).map(|pair| pair[1]).collect()
        }
        DatabaseArgs::OfKeys | DatabaseArgs::Selected | DatabaseArgs::All => return Ok(()),
    };
    let offset = command.offset;
    for word in numbers {
        let number = parse_i64(word).and_then(|number| u64::try_from(number).ok());
        let number = number.ok_or(AofLoadProblem::InvalidDatabase { offset })?;
        databases::check(&engine.settings, number).map_err(|missing| AofLoadProblem::NoDatabase { offset, missing })?;
    }
    Ok(())
}

/// Checks that the settings allow loading a file without its incomplete end, and logs what is left out.
fn accept_end(path: &Path, end: &IncompleteEnd, is_last: bool, config: &Config) -> Result<(), AofLoadProblem> {
    let (file, cut) = (path.display(), end.len - end.offset);
    match end.damage.clone() {
        Some(error) if !is_last => return Err(AofLoadProblem::Format(error)),
        Some(error) => {
            let bytes = end.len - error.offset;
            if bytes >= config.aof_load_corrupt_tail_max_size {
                return Err(AofLoadProblem::CorruptTail { error, bytes });
            }
            tracing::warn!(
                "{file} is damaged {error}. The last {cut} bytes are ignored (aof-load-corrupt-tail-max-size)"
            );
        }
        None if !is_last || !config.aof_load_truncated => return Err(AofLoadProblem::Truncated(end.clone())),
        None => tracing::warn!(
            "{file} ends within the command or transaction at byte {}, which can happen after a crash. The last {cut} \
             bytes are ignored",
            end.offset
        ),
    }
    Ok(())
}
