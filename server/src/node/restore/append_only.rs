//! Loads append-only files: the base, then the commands since.

use super::source::AofFiles;
use crate::net::replay::CommandReplay;
use larder_base::number::parse_i64;
use larder_commands::table;
use larder_config::Config;
use larder_engine::Engine;
use larder_engine::access_args::DatabaseArgs;
use larder_engine::aof::marks::StreamTracker;
use larder_engine::command_info::CommandInfo;
use larder_engine::databases::{self, MissingDatabase};
use larder_engine::replication::Replication;
use larder_engine::replication::RestoredStream;
use larder_engine::row::Flags;
use larder_operations::aof::AofStart;
use larder_operations::loading::{SnapshotLoadError, SnapshotLoader};
use larder_operations::room;
use larder_persist::aof::command_reader::{AofCommand, AofFormatError, CommandReader};
use larder_replication::history::ReplicationHistory;
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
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

/// Commands that Larder does not have.
#[derive(Default)]
struct UnknownCommands {
    count: u64,
    first: Option<(String, u64)>,
}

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
    let loaded = AofLoader::new(engine, files, config).load_all(files, config);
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
    unknown: UnknownCommands,
    /// Keys of types that Larder does not have.
    unsupported: u64,
    tracker: StreamTracker,
    reported: Instant,
}

impl<'a> AofLoader<'a> {
    fn new(engine: &'a Arc<Engine>, files: &AofFiles, config: &Config) -> AofLoader<'a> {
        let len = |path: &PathBuf| path.metadata().map_or(0, |data| data.len());
        engine.loading.expect_bytes(files.paths.iter().map(len).sum());
        let tracker = StreamTracker::new(config.repl_backlog_size.0);
        AofLoader { engine, unknown: UnknownCommands::default(), unsupported: 0, tracker, reported: Instant::now() }
    }

    fn load_all(mut self, files: &AofFiles, config: &Config) -> Result<LoadedFiles, AofLoadError> {
        let mut bytes = 0;
        for (number, path) in files.paths.iter().enumerate() {
            let fail = |problem| AofLoadError {
                path: path.clone(),
                problem,
                keys: self.engine.store.totals().keys.iter().sum(),
            };
            let end = self.load_file(path).map_err(fail)?;
            bytes += end.offset;
            if end.offset == end.len {
                continue;
            }
            accept_end(path, &end, number + 1 == files.paths.len(), config).map_err(fail)?;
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
        let failed = self.failed_commands();
        if !failed.is_empty() {
            tracing::warn!("recorded commands have failed here, and were left out: {}", failed.join(", "));
        }
        let is_complete = self.unknown.count == 0 && self.unsupported == 0 && failed.is_empty();
        Ok(LoadedFiles { is_complete, bytes, stream: self.tracker.finish() })
    }

    /// The commands that failed during the replay, also in transactions, each with its count.
    fn failed_commands(&self) -> Vec<String> {
        let counters = self.engine.stats.worker(self.engine.follow_thread_index());
        let describe = |info: &CommandInfo| {
            let of_command = counters.of(info.stats_index);
            let count = of_command.failed.get() + of_command.rejected.get();
            (count > 0).then(|| format!("{} ({count})", info.name))
        };
        table::all_with_subcommands().filter_map(describe).collect()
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
            self.unsupported += loader.unsupported_keys();
            reader = CommandReader::at(len - loader.reader.unread().len() as u64);
            head = loader.reader.unread().to_vec();
        }
        reader.feed(&head);
        let mut replay = CommandReplay::new(self.engine);
        let mut transaction = None;
        let damage = loop {
            match self.run_available(&mut reader, &mut replay, &mut transaction) {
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
        Ok(IncompleteEnd { offset: transaction.unwrap_or(reader.offset()), len, damage })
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

    /// Runs all complete commands, also those before a problem. `transaction` is the start of the open transaction, whose
    /// commands are only queued.
    fn run_available(
        &mut self,
        reader: &mut CommandReader,
        replay: &mut CommandReplay<'_>,
        transaction: &mut Option<u64>,
    ) -> Result<(), AofLoadProblem> {
        let mut commands = Vec::new();
        let collected = self.collect_commands(reader, &mut commands, transaction);
        let ran = if commands.is_empty() { Ok(()) } else { replay.run(&commands) };
        room::make_after_inflow(self.engine);
        ran.map_err(|_| AofLoadProblem::TooLarge { offset: reader.offset() }).and(collected)
    }

    /// Appends the complete commands up to the first problem to `commands`.
    fn collect_commands(
        &mut self,
        reader: &mut CommandReader,
        commands: &mut Vec<u8>,
        transaction: &mut Option<u64>,
    ) -> Result<(), AofLoadProblem> {
        while let Some(command) = reader.next_command().map_err(AofLoadProblem::Format)? {
            let found = table::find(command.name).or_else(|| table::find_renamed(command.name));
            if let Some(info) = found {
                check_databases(self.engine, info.row.databases, &command)?;
                if info.row.flags.contains(Flags::STARTS_TRANSACTION) {
                    transaction.get_or_insert(command.offset);
                } else if info.row.flags.contains(Flags::ENDS_TRANSACTION) {
                    *transaction = None;
                }
                commands.extend_from_slice(command.bytes);
            } else {
                self.unknown.count += 1;
                let name = || String::from_utf8_lossy(command.name).into_owned();
                self.unknown.first.get_or_insert_with(|| (name(), command.offset));
            }
            let selects_database = found.is_some_and(|info| info.row.flags.contains(Flags::SELECTS_DATABASE));
            self.tracker.add(&command, selects_database, transaction.is_some());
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
