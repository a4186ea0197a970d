//! The commands that ask a node how it is doing: `sites`, `top`, `advise` and `health`.

use super::connect_flags::{self, ConnectOptions};
use super::flags::CliAction;
use clap::{Arg, ArgAction, ArgMatches, Command};

/// The command `larder top` or `larder advise`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopCommand {
    /// `HOST:PORT` of the node. The default is this machine and the setting `port`.
    pub at: Option<String>,
    pub connect: ConnectOptions,
    /// Whether to print JSON.
    pub json: bool,
}

/// The command `larder sites status`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SitesCommand {
    /// `HOST:PORT` of a node. The default is this machine and the setting `port`.
    pub at: Option<String>,
    pub connect: ConnectOptions,
    /// Whether to print JSON.
    pub json: bool,
}

/// The command `larder health`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthCommand {
    /// `HOST:PORT` of the node. The default is this machine and the setting `port`.
    pub at: Option<String>,
    pub connect: ConnectOptions,
}

pub(crate) fn commands() -> [Command; 4] {
    [sites(), top(), advise(), health()]
}

fn sites() -> Command {
    let at = Arg::new("at").long("at").value_name("HOST:PORT");
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print JSON");
    let status = Command::new("status")
        .about("Show the state, lag and queue of each link; exits with 1 if one does not work")
        .disable_version_flag(true)
        .arg(at.help("Any node of the site [default: this machine, at the configured port]"))
        .args(connect_flags::args())
        .arg(json);
    Command::new("sites")
        .about("Inspect the links of a site to the other sites")
        .disable_help_subcommand(true)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(status)
}

fn top() -> Command {
    let at = Arg::new("at").long("at").value_name("HOST:PORT");
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print JSON");
    Command::new("top")
        .about("Show which prefixes and keys account for the memory and requests of a node or cluster")
        .disable_version_flag(true)
        .arg(at.help(
            "A node, or its forward-port to cover the whole cluster [default: this machine, at the configured port]",
        ))
        .args(connect_flags::args())
        .arg(json)
}

fn advise() -> Command {
    let help = "A node, or any node of a cluster [default: this machine, at the configured port]";
    top()
        .name("advise")
        .about("Show what hurts the database behind a node or cluster, and rules that would help")
        .mut_arg("at", |at| at.help(help))
}

fn health() -> Command {
    let at = Arg::new("at").long("at").value_name("HOST:PORT");
    Command::new("health")
        .about("Check whether a node has its data and serves clients; exits with 1 if not")
        .disable_version_flag(true)
        .arg(at.help("The node [default: this machine, at the configured port]"))
        .args(connect_flags::args())
}

/// `None` if the command line has another command.
pub(crate) fn action_of(matches: &ArgMatches) -> Option<CliAction> {
    let (name, options) = match matches.subcommand()? {
        ("sites", group) => ("sites", group.subcommand()?.1),
        command @ ("top" | "advise" | "health", _) => command,
        _ => return None,
    };
    let (at, connect) = (options.get_one("at").cloned(), ConnectOptions::of(options));
    Some(match name {
        "health" => CliAction::Health(HealthCommand { at, connect }),
        "sites" => CliAction::Sites(SitesCommand { at, connect, json: options.get_flag("json") }),
        "top" => CliAction::Top(TopCommand { at, connect, json: options.get_flag("json") }),
        _ => CliAction::Advise(TopCommand { at, connect, json: options.get_flag("json") }),
    })
}
