//! Libraries in C that nodes preload, so that tests can change what the system does for them.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

const VARIABLE: &str = "LD_PRELOAD";

/// Compiles a library in a folder. This uses the C compiler that Rust needs for linking anyway.
///
/// # Errors
///
/// If there is no compiler, or it fails.
pub(super) fn build(folder: &Path, name: &str, code: &str) -> io::Result<PathBuf> {
    let source = folder.join(format!("{name}.c"));
    let library = source.with_extension("so");
    fs::write(&source, code)?;
    let mut command = Command::new("cc");
    command.args(["-std=gnu23", "-shared", "-fPIC", "-O1", "-Wall", "-Werror", "-o"]).arg(&library).arg(&source);
    let ended = command.arg("-ldl").output()?;
    let error = || io::Error::other(format!("cc: {}", String::from_utf8_lossy(&ended.stderr)));
    ended.status.success().then_some(library).ok_or_else(error)
}

/// Makes a program preload a library, besides those that it was given before.
pub(super) fn add(command: &mut Command, library: &Path) {
    let mut libraries = OsString::from(library);
    if let Some((_, Some(others))) = command.get_envs().find(|(name, _)| *name == VARIABLE) {
        libraries.push(":");
        libraries.push(others);
    }
    command.env(VARIABLE, libraries);
}
