//! The arguments of `constant`.

use super::args::{port, value_length};
use super::values::size;
use crate::constant::ConstantArgs;
use clap::{ArgMatches, Command};

pub(super) fn command() -> Command {
    Command::new("constant")
        .about("Serves RESP without storing anything, to show the cost of the kernel; used by `compare --servers constant`")
        .args([port(), value_length()])
}

pub(super) fn parse(matches: &ArgMatches) -> ConstantArgs {
    let port = matches.get_one("port").copied().unwrap_or_default();
    ConstantArgs { port, value_length: size(matches, "value-length") }
}
