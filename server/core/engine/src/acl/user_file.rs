//! The text of an `aclfile`: one line for each user, `user NAME RULE ...`.

use super::{CommandCatalog, User, UserError};
use larder_base::{files, text_file};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// Why an `aclfile` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum UserFileError {
    #[error("Error loading ACLs, opening file: {0}")]
    Unreadable(io::Error),
    /// All mistakes in the text, as in Redis.
    #[error("{0}WARNING: ACL errors detected, no change to the previously active ACL rules was performed")]
    Invalid(String),
}

/// Reads the users of a file.
///
/// # Errors
///
/// [`UserFileError`]
pub fn read(path: &Path, commands: &CommandCatalog, permits_all_channels: bool) -> Result<Vec<User>, UserFileError> {
    let text = text_file::read_bytes(path).map_err(UserFileError::Unreadable)?;
    parse_users(&path.display().to_string(), &text, commands, permits_all_channels)
}

/// Parses the text of a file with this name. The error has all mistakes.
pub fn parse_users(
    name: &str,
    text: &[u8],
    commands: &CommandCatalog,
    permits_all_channels: bool,
) -> Result<Vec<User>, UserFileError> {
    let mut users: BTreeMap<Box<[u8]>, User> = BTreeMap::new();
    let mut mistakes = String::new();
    for (number, line) in text.split(|&byte| byte == b'\n').enumerate().map(|(index, line)| (index + 1, line)) {
        let words: Vec<&[u8]> = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
        match words.as_slice() {
            [] => {}
            [comment, ..] if comment.starts_with(b"#") => {}
            [b"user", user, ..] if users.contains_key(*user) => {
                let user = String::from_utf8_lossy(user);
                mistakes.push_str(&format!("WARNING: Duplicate user '{user}' found on line {number}. "));
            }
            [b"user", user, rules @ ..] => {
                let parsed = User::new(user, commands, permits_all_channels)
                    .and_then(|mut user| user.apply_all(rules, commands, permits_all_channels).map(|()| user));
                match parsed {
                    Ok(user) => _ = users.insert(user.name.clone(), user),
                    Err(error @ UserError::Rule { .. }) => {
                        mistakes.push_str(&format!("{name}:{number}: Error in applying operation {error}. "));
                    }
                    Err(error) => mistakes.push_str(&format!("{name}:{number}: {error} ")),
                }
            }
            _ => {
                mistakes.push_str(&format!("{name}:{number} should start with user keyword followed by the username. "))
            }
        }
    }
    if mistakes.is_empty() { Ok(users.into_values().collect()) } else { Err(UserFileError::Invalid(mistakes)) }
}

/// Replaces a file atomically, even if the process crashes.
///
/// # Errors
///
/// If the file cannot be written. The old one is unchanged then.
pub fn write<'a>(path: &Path, users: impl Iterator<Item = &'a User>) -> io::Result<()> {
    let lines = users.flat_map(|user| [&b"user "[..], &user.name, b" ", &user.text(), b"\n"].concat());
    files::replace(path, &lines.collect::<Vec<u8>>())
}
