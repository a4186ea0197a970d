//! The arguments of `elements`.

use super::args::{flag, json, larder, number};
use super::values::{count, many};
use crate::elements::{ElementsArgs, OutputFormat};
use clap::{Arg, ArgAction, ArgMatches, Command};

pub(super) fn command() -> Command {
    Command::new("elements")
        .about("Fills Larder and Redis with collections of three sizes, and compares the memory per element")
        .args([
            larder(),
            number("elements").default_value("1000000").help("The total number of elements"),
            Arg::new("type")
                .long("type")
                .value_name("PART-OF-NAME")
                .action(ArgAction::Append)
                .value_delimiter(',')
                .help("Only types with this in their name; may be repeated"),
            flag("markdown").conflicts_with("json").help("Print the table in the format of docs/reference/memory.md"),
            json(),
        ])
}

pub(super) fn parse(matches: &ArgMatches) -> ElementsArgs {
    ElementsArgs {
        larder: matches.get_one("larder").cloned(),
        elements: count(matches, "elements"),
        types: many(matches, "type"),
        format: match (matches.get_flag("json"), matches.get_flag("markdown")) {
            (true, _) => OutputFormat::Json,
            (_, true) => OutputFormat::Markdown,
            _ => OutputFormat::Text,
        },
    }
}
