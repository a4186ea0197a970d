//! Finds and reports the commands of an append-only file that cannot be replayed.

use larder_commands::table;
use larder_engine::Engine;
use larder_engine::command_info::CommandInfo;
use larder_persist::aof::command_reader::AofCommand;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

/// The bytes of an unknown name that are shown.
const NAME_SHOWN_MAX: usize = 64;

/// A recorded command that would not have its effect.
#[derive(Clone, Debug)]
pub struct UnreplayableCommand {
    name: String,
    /// Its position in the file. For [`ReplayObstacle::FailsInTransaction`], that of the transaction.
    offset: u64,
    obstacle: ReplayObstacle,
}

#[derive(Clone, Copy, Debug)]
enum ReplayObstacle {
    Unknown,
    Fails,
    FailsInTransaction,
}

impl UnreplayableCommand {
    /// A command that has replied with an error. `offset` is the start of its transaction, if it is in one.
    pub fn failed(name: String, offset: u64, is_in_transaction: bool) -> UnreplayableCommand {
        let obstacle = if is_in_transaction { ReplayObstacle::FailsInTransaction } else { ReplayObstacle::Fails };
        UnreplayableCommand { name, offset, obstacle }
    }
}

impl fmt::Display for UnreplayableCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UnreplayableCommand { name, offset, obstacle } = self;
        match obstacle {
            ReplayObstacle::Unknown => write!(f, "{name} at byte {offset} is an unknown command"),
            ReplayObstacle::Fails => write!(f, "{name} at byte {offset} fails, with the error in the log"),
            ReplayObstacle::FailsInTransaction => {
                write!(f, "{name} in the transaction at byte {offset} fails, with the error in the log")
            }
        }
    }
}

/// Finds the row of a recorded command. A renamed command may have either name.
///
/// # Errors
///
/// If there is no such command or subcommand.
pub fn find_command(command: &AofCommand<'_>) -> Result<&'static CommandInfo, UnreplayableCommand> {
    let unknown = |name: &[u8]| UnreplayableCommand {
        name: name[..name.len().min(NAME_SHOWN_MAX)].escape_ascii().to_string(),
        offset: command.offset,
        obstacle: ReplayObstacle::Unknown,
    };
    let found = table::find(command.name).or_else(|| table::find_renamed(command.name));
    let info = found.ok_or_else(|| unknown(command.name))?;
    if !info.subcommands.is_empty()
        && let Some(word) = command.words().get(1).copied()
        && info.subcommand(word).is_none()
    {
        return Err(unknown(&[command.name, word].join(&b' ')));
    }
    Ok(info)
}

/// Notices failed commands by the counters of the thread that replays them.
pub struct FailureWatch {
    /// A sum that is quick to read. It also counts JSON commands that work, but may round numbers unlike Valkey.
    unexpected_errors: u64,
    /// The failures of each command, in the order of the table.
    failures: Vec<u64>,
}

impl FailureWatch {
    pub fn new(engine: &Engine) -> FailureWatch {
        let counters = engine.stats.worker(engine.follow_thread_index());
        let failures_of = |info: &CommandInfo| {
            let of_command = counters.of(info.stats_index);
            of_command.failed.get() + of_command.rejected.get()
        };
        let failures = table::all_with_subcommands().map(failures_of).collect();
        FailureWatch { unexpected_errors: engine.stats.unexpected_errors.load(Relaxed), failures }
    }

    /// The name of a command that has failed since the last call, if any has.
    pub fn take(&mut self, engine: &Engine) -> Option<String> {
        if engine.stats.unexpected_errors.load(Relaxed) == self.unexpected_errors {
            return None;
        }
        let before = std::mem::replace(self, FailureWatch::new(engine));
        let at = self.failures.iter().zip(&before.failures).position(|(now, before)| now > before)?;
        table::all_with_subcommands().nth(at).map(|info| info.name.to_uppercase().replace('|', " "))
    }
}

/// The commands that `salvage` has left out. For each name, it has their number, and the first with its file.
#[derive(Default)]
pub struct LeftOutCommands(BTreeMap<String, (u64, PathBuf, UnreplayableCommand)>);

impl LeftOutCommands {
    pub fn add(&mut self, path: &Path, command: UnreplayableCommand) {
        self.0.entry(command.name.clone()).or_insert_with(|| (0, path.to_owned(), command)).0 += 1;
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn log(&self) {
        for (name, (count, path, first)) in &self.0 {
            let file = path.display();
            tracing::warn!(
                "--salvage: commands or whole transactions were left out because of {name}: {count}. The first is in \
                 {file}, where {first}"
            );
        }
    }
}
