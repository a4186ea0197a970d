//! Which databases a node has.
//!
//! Clients may use as many as the setting `databases` says. Files, primaries and other nodes may also use the rest of the
//! usual 16, since stored data may have keys in these whatever the setting was.

use crate::command_info::CommandInfo;
use larder_config::LiveSettings;
use larder_request::words::RequestWords;
use larder_store::{DATABASES_MAX, DATABASES_USUAL};
use std::fmt;

/// The number of databases that clients may use.
pub fn selectable(settings: &LiveSettings) -> usize {
    (settings.databases() as usize).min(DATABASES_MAX)
}

/// The number of databases in which the node keeps data from files, primaries and other nodes.
pub fn kept(settings: &LiveSettings) -> usize {
    selectable(settings).max(DATABASES_USUAL)
}

/// Checks the number of a database from a file, a primary or another node.
///
/// # Errors
///
/// If the node does not keep that database.
pub fn check(settings: &LiveSettings, number: u64) -> Result<usize, MissingDatabase> {
    let count = kept(settings);
    if number < count as u64 { Ok(number as usize) } else { Err(MissingDatabase { number, count }) }
}

/// Checks the databases that a replicated or recorded command names, before it runs.
///
/// # Errors
///
/// The highest one that the node does not keep.
pub fn check_command(
    settings: &LiveSettings,
    info: &CommandInfo,
    words: RequestWords<'_>,
) -> Result<(), MissingDatabase> {
    let highest = info.row.databases.numbered(words).map(|(_, db)| db).max();
    highest.map_or(Ok(()), |db| check(settings, db as u64).map(drop))
}

/// A database that the node does not have. The text continues a sentence such as "it uses", and says what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingDatabase {
    pub number: u64,
    /// The number of databases that the node has.
    pub count: usize,
}

impl MissingDatabase {
    /// The lowest value of `databases` that includes it.
    pub fn needed(self) -> u64 {
        self.number.saturating_add(1)
    }

    /// Whether a higher setting helps.
    pub fn is_within_reach(self) -> bool {
        self.number < DATABASES_MAX as u64
    }
}

impl fmt::Display for MissingDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "database {}, but there are only {} databases", self.number, self.count)?;
        match self.is_within_reach() {
            true => write!(f, ". Start this node with --databases {} or more", self.needed()),
            false => write!(
                f,
                ", and {DATABASES_MAX} at most. Move its keys to a lower database on the server that has them (MOVE or \
                 SWAPDB)"
            ),
        }
    }
}

impl std::error::Error for MissingDatabase {}
