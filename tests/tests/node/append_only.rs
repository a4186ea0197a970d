//! Append-only files: that nothing acknowledged is lost, and that Redis and Larder read each other's files.
//!
//! * `LARDER_TEST_REDIS8=/path/to/redis-server` names a Redis 8. Without one, its tests are ignored.
//! * `LARDER_TEST_KILLS=50` kills the node more often.
//! * `LARDER_TEST_REPLAY=7` repeats the random choices. The seed is printed.

mod damage;
mod flushes;
mod kills;
mod precedence;
mod redis;
mod running;

use larder_tests::{Launch, Node};
use std::fs;
use std::path::{Path, PathBuf};

/// Flags of a node with an append-only file that is synced before each reply.
const ALWAYS: [(&str, &str); 2] = [("--appendonly", "yes"), ("--appendfsync", "always")];

/// Starts a node in an existing folder.
#[track_caller]
fn start_in(folder: &Path, flags: &[(&str, &str)]) -> Node {
    let folder = folder.to_str().expect("temporary folders have plain names");
    Node::start_with(&[&[("--dir", folder)], flags].concat())
}

/// Kills a node, and starts another one in its folder.
#[track_caller]
fn restart(folder: &Path, node: &mut Node, flags: &[(&str, &str)]) {
    node.signal("KILL");
    node.wait_for_exit();
    *node = start_in(folder, flags);
}

/// Another folder with a copy of the append-only files.
fn copy_of(folder: &Path) -> Launch {
    let place = Launch::new();
    let (from, to) = (aof_folder(folder), place.folder().join("appendonlydir"));
    fs::create_dir(&to).expect("the folder is new");
    for file in fs::read_dir(from).expect("the server has append-only files").flatten() {
        fs::copy(file.path(), to.join(file.file_name())).expect("files can be copied");
    }
    place
}

fn aof_folder(folder: &Path) -> PathBuf {
    folder.join("appendonlydir")
}

/// The names of all files in a folder.
fn names(folder: &Path) -> Vec<String> {
    let files = fs::read_dir(folder).expect("the folder can be read").flatten();
    files.map(|file| file.file_name().into_string().expect("the names are text")).collect()
}

/// Encodes commands as a server records them.
fn recorded(lines: &[&str]) -> Vec<u8> {
    let mut file = Vec::new();
    for line in lines {
        if line.starts_with('#') {
            file.extend_from_slice(format!("{line}\r\n").as_bytes());
            continue;
        }
        let words: Vec<&str> = line.split(' ').collect();
        file.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
        words.iter().for_each(|word| file.extend_from_slice(format!("${}\r\n{word}\r\n", word.len()).as_bytes()));
    }
    file
}
