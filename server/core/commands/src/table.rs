//! The table of all commands, and lookup by name.

use larder_config::CommandRename;
use larder_engine::acl::CommandCatalog;
use larder_engine::command_info::CommandInfo;
use larder_engine::row::Command;
use larder_engine::session::{Session, SessionKind};
use std::sync::{LazyLock, OnceLock};

/// The rows of all modules, in any order.
const GROUPS: &[&[Command]] = &[
    super::acl::COMMANDS,
    super::bitmap::COMMANDS,
    super::bloom::COMMANDS,
    super::cache::COMMANDS,
    super::client::COMMANDS,
    super::cluster::COMMANDS,
    super::connection::COMMANDS,
    super::generic::COMMANDS,
    super::geo::COMMANDS,
    super::hash::COMMANDS,
    super::hyperloglog::COMMANDS,
    super::introspect::COMMANDS,
    super::json::COMMANDS,
    super::list::COMMANDS,
    super::memcached::COMMANDS,
    super::pubsub::COMMANDS,
    crate::replication::COMMANDS,
    super::scripting::COMMANDS,
    super::server::COMMANDS,
    super::sets::COMMANDS,
    super::sort::COMMANDS,
    super::stream::COMMANDS,
    super::string::COMMANDS,
    super::transaction::COMMANDS,
    super::zset::COMMANDS,
];

/// An open-addressing hash table of names, at most half full.
struct Table {
    all: Vec<CommandInfo>,
    /// Commands that clients can no longer call by these names. Other nodes still use them.
    renamed: Vec<CommandInfo>,
    /// The only commands of `sentinel-port`.
    sentinel: Vec<CommandInfo>,
    places: Vec<u16>,
    numbers: usize,
}

const EMPTY: u16 = u16::MAX;

/// All rows, with those of features.
static ROWS: OnceLock<Vec<Command>> = OnceLock::new();

/// Adds the rows of features, and returns all. A row with the name of another adds its subcommands to that one. Only the
/// first call in a process adds any, and must come before a command is looked up.
pub fn extend(features: &[&[Command]]) -> &'static [Command] {
    ROWS.get_or_init(|| {
        let mut rows: Vec<Command> = Vec::new();
        for row in GROUPS.iter().chain(features).copied().flatten() {
            let Some(container) = rows.iter_mut().find(|other| other.name == row.name && !row.subcommands.is_empty())
            else {
                rows.push(*row);
                continue;
            };
            let mut all = container.subcommands.to_vec();
            for added in row.subcommands {
                all.insert(all.iter().take_while(|other| other.name < added.name).count(), *added);
            }
            container.subcommands = all.leak();
        }
        rows
    })
}

static SENTINEL_ROWS: OnceLock<&[Command]> = OnceLock::new();

/// Sets the rows of `sentinel-port`. Only the first call in a process does, and must come before a command is looked up.
pub fn set_sentinel_rows(rows: &'static [Command]) {
    SENTINEL_ROWS.get_or_init(|| rows);
}

/// What the process's nodes call their commands. It cannot change once the table exists.
static RENAMES: OnceLock<Vec<CommandRename>> = OnceLock::new();

/// Why commands cannot get their configured names.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenameError {
    #[error("rename-command: there is no command '{0}'")]
    NoSuchCommand(String),
    /// Another command has the new name.
    #[error("rename-command: another command is already called '{0}'")]
    NameTaken(String),
    /// Another node of the process has other names.
    #[error("rename-command: all nodes of one process need the same names for commands")]
    DiffersFromOtherNode,
}

/// Gives commands the names of `rename-command`. Must be called before any command is looked up.
///
/// # Errors
///
/// [`RenameError`], without effect.
pub fn rename(renames: &[CommandRename]) -> Result<(), RenameError> {
    renamed_rows(renames)?;
    match RENAMES.get_or_init(|| renames.to_vec()) == renames {
        true => Ok(()),
        false => Err(RenameError::DiffersFromOtherNode),
    }
}

/// The rows with their new names, and the original rows of renamed commands.
fn renamed_rows(renames: &[CommandRename]) -> Result<(Vec<&'static Command>, Vec<&'static Command>), RenameError> {
    let all = || extend(&[]).iter();
    let mut rows: Vec<&'static Command> = all().collect();
    let mut originals = Vec::new();
    for CommandRename { command, new_name } in renames {
        let place = rows.iter().position(|row| row.name.eq_ignore_ascii_case(command));
        if place.is_none() && !command.contains(['@', '|']) && larder_engine::acl::is_foreign(command) {
            // Files for other servers disable commands that do not exist here.
            continue;
        }
        let original = rows.remove(place.ok_or_else(|| RenameError::NoSuchCommand(command.clone()))?);
        originals.push(original);
        // A new name is never that of another command, even of a renamed one, as other nodes use that.
        if all().chain(rows.iter().copied()).any(|row| row.name.eq_ignore_ascii_case(new_name)) {
            return Err(RenameError::NameTaken(new_name.clone()));
        }
        if !new_name.is_empty() {
            // Rows live as long as the process.
            let name = new_name.to_ascii_uppercase().leak();
            rows.push(Box::leak(Box::new(Command { name, ..*original })));
        }
    }
    Ok((rows, originals))
}

static TABLE: LazyLock<Table> = LazyLock::new(|| {
    let (rows, originals) =
        renamed_rows(RENAMES.get_or_init(Vec::new)).expect("the names are checked before they are stored");
    let mut numbers = 0;
    let mut all: Vec<CommandInfo> = rows.into_iter().map(|row| CommandInfo::new(row, None, &mut numbers)).collect();
    let renamed = originals.into_iter().map(|row| CommandInfo::new(row, None, &mut numbers)).collect();
    let sentinel_rows = SENTINEL_ROWS.get_or_init(|| &[]).iter();
    let sentinel = sentinel_rows.map(|row| CommandInfo::new(row, None, &mut numbers)).collect();
    all.sort_by_key(|info| info.row.name);
    let mut places = vec![EMPTY; (all.len() * 4).next_power_of_two().max(8)];
    for (index, info) in all.iter().enumerate() {
        let mut at = hash(info.row.name.as_bytes()) as usize & (places.len() - 1);
        while places[at] != EMPTY {
            at = (at + 1) & (places.len() - 1);
        }
        places[at] = index as u16;
    }
    Table { all, renamed, sentinel, places, numbers }
});

/// Finds a command by its name, ignoring case.
#[inline]
pub fn find(name: &[u8]) -> Option<&'static CommandInfo> {
    let table = &*TABLE;
    let mut at = hash(name) as usize & (table.places.len() - 1);
    loop {
        let info = table.all.get(table.places[at] as usize)?;
        // Most clients send capitals, and that comparison is the cheaper one.
        if info.row.name.as_bytes() == name || info.row.name.as_bytes().eq_ignore_ascii_case(name) {
            return Some(info);
        }
        at = (at + 1) & (table.places.len() - 1);
    }
}

/// The commands that a connection can name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CommandSet {
    #[default]
    Client,
    /// Other nodes also use the original names of renamed commands.
    Node,
    /// `sentinel-port` has rows of its own, and no others.
    Sentinel,
}

impl CommandSet {
    #[inline]
    pub fn of(session: &Session) -> CommandSet {
        match session.kind {
            SessionKind::Sentinel => CommandSet::Sentinel,
            _ if session.is_of_client() => CommandSet::Client,
            _ => CommandSet::Node,
        }
    }

    /// Finds a command of the set by its name, ignoring case.
    #[inline]
    pub fn find(self, name: &[u8]) -> Option<&'static CommandInfo> {
        if self == CommandSet::Sentinel {
            return find_among(&TABLE.sentinel, name);
        }
        match find(name) {
            None if self == CommandSet::Node => find_renamed(name),
            found => found,
        }
    }
}

/// Finds a renamed command by its original name, which other nodes use.
#[cold]
pub fn find_renamed(name: &[u8]) -> Option<&'static CommandInfo> {
    find_among(&TABLE.renamed, name)
}

#[cold]
fn find_among(commands: &'static [CommandInfo], name: &[u8]) -> Option<&'static CommandInfo> {
    commands.iter().find(|info| info.row.name.as_bytes().eq_ignore_ascii_case(name))
}

/// Finds a command by its original name, whatever clients call it, as the rules of users do.
fn find_original(name: &[u8]) -> Option<&'static CommandInfo> {
    let is_same = |rename: &&CommandRename| rename.command.as_bytes().eq_ignore_ascii_case(name);
    match RENAMES.get().and_then(|renames| renames.iter().find(is_same)) {
        Some(rename) if !rename.new_name.is_empty() => find(rename.new_name.as_bytes()),
        Some(_) => find_renamed(name),
        None => find(name),
    }
}

/// What the engine knows about the table.
pub static CATALOG: CommandCatalog =
    CommandCatalog { all, find: find_original, count: row_count, databases: larder_store::DATABASES_USUAL };

/// All commands, sorted by name.
pub fn all() -> &'static [CommandInfo] {
    &TABLE.all
}

/// The number of rows, including subcommands.
pub fn row_count() -> usize {
    TABLE.numbers
}

/// All rows. Subcommands follow their container.
pub fn all_with_subcommands() -> impl Iterator<Item = &'static CommandInfo> {
    all().iter().flat_map(|info| std::iter::once(info).chain(&info.subcommands))
}

/// The name of a row, in the form of [`CommandInfo::name`].
pub fn full_name(row: &Command) -> String {
    all_with_subcommands()
        .find(|info| std::ptr::eq(info.row, row))
        .map_or_else(|| row.name.to_ascii_lowercase(), |f| f.name.clone())
}

/// FNV-1a of the name, without the bit that tells the case of a letter.
#[inline]
fn hash(name: &[u8]) -> u32 {
    name.iter().fold(0x811C_9DC5, |hash, byte| (hash ^ u32::from(byte & !0x20)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_ignores_case() {
        for info in all() {
            for name in [info.row.name.to_owned(), info.row.name.to_lowercase()] {
                assert!(find(name.as_bytes()).is_some_and(|other| std::ptr::eq(other, info)), "{name}");
            }
        }
        assert!(find(b"NOSUCHCOMMAND").is_none());
        assert!(find(b"").is_none());
    }

    #[test]
    fn commands_can_be_renamed_and_disabled() {
        let rename = |command: &str, new_name: &str| CommandRename {
            command: command.to_owned(),
            new_name: new_name.to_owned(),
        };
        let names = |renames: &[CommandRename]| {
            let (rows, originals) = renamed_rows(renames)?;
            let of = |rows: Vec<&Command>| rows.iter().map(|row| row.name).collect::<Vec<&str>>();
            Ok((of(rows), of(originals)))
        };
        let (rows, originals) = names(&[rename("CONFIG", "x-Config"), rename("keys", "")]).unwrap();
        assert_eq!(originals, ["CONFIG", "KEYS"]);
        assert!(rows.contains(&"X-CONFIG") && !rows.contains(&"CONFIG") && !rows.contains(&"KEYS"));
        assert_eq!(rows.len(), all().len() - 1);
        assert_eq!(names(&[rename("NOSUCH", "")]), Err(RenameError::NoSuchCommand("NOSUCH".into())));
        for renames in [[rename("GET", "set")].as_slice(), &[rename("SET", "put"), rename("GET", "set")]] {
            assert_eq!(names(renames), Err(RenameError::NameTaken("set".into())));
        }
    }
}
