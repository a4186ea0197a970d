//! Append-only files (AOF) in the format of Redis 7: a folder with a base, which is a snapshot or a list of commands, the
//! files with the commands since then, and a manifest that lists them.

pub mod command_reader;
pub mod manifest;
