//! Finds the servers and tools that tests need, so that a test whose program is missing is reported as ignored:
//!
//! ```ignore
//! #[test]
//! #[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
//! ```
//!
//! The test harness cannot skip a test that has started, so this is decided when the tests are compiled. With `CI` set,
//! nothing counts as missing: the test runs, and fails when it starts the program.

#[path = "src/programs.rs"]
#[expect(dead_code, reason = "the tests use the rest")]
mod programs;

use std::env;
use std::process::{Command, Stdio};

/// The name of the right to create network, mount and process namespaces.
const NAMESPACES: &str = "namespaces";

/// The name of the right to mount a file as a disk.
const LOOP_DEVICES: &str = "loop-devices";

fn main() {
    let names: Vec<&str> = programs::ALL.iter().map(|program| program.name).chain([NAMESPACES, LOOP_DEVICES]).collect();
    println!("cargo::rustc-check-cfg=cfg(missing, values(\"{}\"))", names.join("\", \""));
    println!("cargo::rerun-if-env-changed=CI");
    if env::var_os("CI").is_some() {
        return;
    }
    for program in programs::ALL {
        if let Some(variable) = program.variable {
            println!("cargo::rerun-if-env-changed={variable}");
        }
        match program.find() {
            Some(path) => println!("cargo::rerun-if-changed={}", path.display()),
            None => {
                println!("cargo::rustc-cfg=missing=\"{}\"", program.name);
                watch_for_installation(program);
            }
        }
    }
    if !can_create_namespaces() {
        println!("cargo::rustc-cfg=missing=\"{NAMESPACES}\"");
    }
    if std::fs::File::options().write(true).open("/dev/loop-control").is_err() {
        println!("cargo::rustc-cfg=missing=\"{LOOP_DEVICES}\"");
    }
}

/// Makes Cargo run this script again when the program may have been installed.
fn watch_for_installation(program: &programs::Program) {
    println!("cargo::rerun-if-env-changed=PATH");
    // A path that does not exist would count as changed in every build.
    for folder in program.folders().into_iter().filter(|folder| folder.is_dir()) {
        println!("cargo::rerun-if-changed={}", folder.display());
    }
}

fn can_create_namespaces() -> bool {
    let status =
        Command::new("unshare").args(["--net", "--mount", "--pid", "--fork", "true"]).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}
