//! Comparisons of Larder with other servers, which give the figures in the manual. See `README.md`.

mod applications;
mod client;
mod commands;
mod compare;
mod constant;
mod elements;
mod error;
mod expire;
mod fill;
mod flags;
mod generator;
mod histogram;
mod keys;
mod load;
mod memory;
mod os;
mod proc;
mod query;
mod random;
mod reply;
mod request;
mod snapshot;
mod table;
mod warm;
mod workload;

use error::BenchError;
use flags::Subcommand;
use std::process::ExitCode;

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("larder-benches: {error}");
            // The exit codes that shells use for a program ended by Ctrl-C, and for invalid usage.
            ExitCode::from(match error {
                BenchError::Interrupted => 130,
                BenchError::Usage(_) => 2,
                _ => 1,
            })
        }
    }
}

fn run() -> Result<(), BenchError> {
    let subcommand = flags::read()?;
    if cfg!(debug_assertions) {
        eprintln!(
            "larder-benches: this is a debug build, so its results are meaningless; use `cargo run -p larder-benches --release`"
        );
    }
    os::raise_open_files().map_err(BenchError::io("cannot raise the limit of open files"))?;
    os::catch_interrupts().map_err(BenchError::io("cannot install the Ctrl-C handler"))?;
    match subcommand {
        Subcommand::Compare(options) if options.applications => applications::run(&options),
        Subcommand::Compare(options) if options.commands => commands::run(&options),
        Subcommand::Compare(options) => compare::run(&options),
        Subcommand::Elements(options) => elements::run(&options),
        Subcommand::Expire(options) => expire::run(&options),
        Subcommand::Snapshot(options) => snapshot::run(&options),
        Subcommand::Warm(options) => warm::run(&options),
        Subcommand::Client(options) => client::run(&options),
        Subcommand::Constant(options) => constant::run(&options),
    }
}
