//! The command line, parsed with `clap`.
//!
//! Every setting is a flag under each of its names. Command lines of redis-server work, too: a flag may take several
//! arguments (`--save 900 1`, `--bind A B`, `--save ""`), its name may be in upper case, and the first argument may be
//! a configuration file.

use super::backup_flags::{self, BackupCommand};
use super::connect_flags::{self, ConnectOptions};
use super::demo_flags::{self, DemoCommand};
use super::explain::StyledText;
use super::import_flags::{self, ImportCommand};
use super::kind::SettingKind;
use super::origins_flags::{self, OriginsCommand};
use super::raw::{ConfigError, ErrorSubject, ParsedSource, RawSetting, SettingSource, split_args};
use super::table::{self, Effect, SETTINGS, Setting, SettingId};
use super::{no_effect, quoting, suggest};
use clap::builder::styling::{AnsiColor, Styles};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use larder_base::version::{LARDER_VERSION, REDIS_VERSION};
use std::ffi::{OsStr, OsString};
use std::iter::Peekable;
use std::path::Path;

/// What the command line asks for.
#[derive(Debug)]
pub enum CliAction {
    /// Run a node.
    Run,
    /// Print a text.
    Print(StyledText),
    /// Describe one setting or all of them.
    Explain { name: Option<String>, json: bool },
    /// Inspect an RDB file.
    Rdb(RdbCommand),
    /// Inspect or change a cluster.
    Cluster(ClusterCommand),
    /// Show the links to other sites.
    Sites(SitesCommand),
    /// Show what fills and uses a node.
    Top(TopCommand),
    /// Show what hurts the database, and rules that would help.
    Advise(TopCommand),
    /// Check whether a node can serve clients.
    Health(HealthCommand),
    /// Write or restore a backup.
    Backup(BackupCommand),
    /// Copy the keys of a running server to another one.
    Import(ImportCommand),
    /// Check an origins file, or print its triggers.
    Origins(OriginsCommand),
    /// Demonstrate a protection on temporary nodes.
    Demo(DemoCommand),
    /// Run all nodes of a directory.
    Up(OsString),
}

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

/// A subcommand of `larder cluster`. It is sent to any node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterCommand {
    pub action: ClusterAction,
    /// `HOST:PORT` of a node. The default is this machine and the setting `port`.
    pub at: Option<String>,
    pub connect: ConnectOptions,
    /// Whether to print JSON.
    pub json: bool,
}

/// An operation on a cluster. A node is given by its id, a prefix of its id, `HOST:PORT`, or just its port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterAction {
    /// Show the nodes.
    Status,
    /// Show which node has which slots.
    Slots,
    /// Show how to add a node.
    Add,
    /// Move all data off a node.
    Drain { node: String, cancel: bool },
    /// Remove a node permanently. `force` also discards data that no other node has.
    Remove { node: String, force: bool },
    /// Wait until the data is balanced among the shards.
    Rebalance,
    /// Promote a replica. `force` does so even if the replica lacks writes.
    Failover { node: String, force: bool },
    /// Set the number of replicas per shard.
    Replicas { count: u8 },
    /// Rebuild the control plane after most voters are lost. `yes` skips the question.
    Recover { yes: bool },
}

/// A subcommand of `larder rdb`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RdbCommand {
    pub action: RdbAction,
    pub file: OsString,
    /// Whether to print JSON.
    pub json: bool,
}

/// An operation on an RDB file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RdbAction {
    /// Read the whole file and report whether it is intact.
    Check,
    /// Report what takes how much space.
    Stats,
}

/// A parsed command line.
#[derive(Debug)]
pub struct CommandLine {
    /// What to do.
    pub action: CliAction,
    /// The configuration file, or `-` for standard input.
    pub file: Option<OsString>,
    /// The settings among the flags, and errors in them.
    pub settings: ParsedSource,
}

/// Parses a command line. The first argument is the name of the program.
pub fn read(args: impl Iterator<Item = OsString>) -> CommandLine {
    let mut parsed = ParsedSource::default();
    let mut args = join_flag_args(args, &mut parsed);
    if let Some(error) = unknown_command(&args) {
        parsed.errors.push(error);
        return CommandLine { action: CliAction::Run, file: None, settings: parsed };
    }
    help_as_flag(&mut args);
    let (action, file) = match command_for(&args).try_get_matches_from(args) {
        Ok(matches) => {
            settings(&matches, &mut parsed);
            (action_of(&matches), matches.get_one("file").cloned())
        }
        Err(error) if is_help(&error) => {
            (CliAction::Print(StyledText::styled(error.render().ansi().to_string())), None)
        }
        Err(error) => {
            parsed.errors.push(ConfigError::new("command line", first_sentence(&error.to_string())));
            (CliAction::Run, None)
        }
    };
    CommandLine { action, file, settings: parsed }
}

/// [`command`], whose help lists the settings only if the command line runs a node. Commands accept them all the same.
fn command_for(args: &[OsString]) -> Command {
    let has_command = args.iter().skip(1).any(|arg| COMMANDS.iter().any(|command| arg == command));
    command().mut_args(|arg| if has_command && arg.is_global_set() { arg.hide(true) } else { arg })
}

/// Whether clap's message is help rather than an error. Clap also prints help if a subcommand is missing.
fn is_help(error: &clap::Error) -> bool {
    matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand)
}

/// The error without the usage that follows it.
fn first_sentence(text: &str) -> String {
    let text = text.split("\n\n").next().unwrap_or(text).trim();
    text.strip_prefix("error: ").unwrap_or(text).to_owned()
}

fn action_of(matches: &ArgMatches) -> CliAction {
    if matches.get_flag("version") {
        return CliAction::Print(StyledText::styled(version()));
    }
    if let Some(command) = BackupCommand::of(matches) {
        return CliAction::Backup(command);
    }
    if let Some(command) = ImportCommand::of(matches) {
        return CliAction::Import(command);
    }
    if let Some(command) = OriginsCommand::of(matches) {
        return CliAction::Origins(command);
    }
    if let Some(("up", options)) = matches.subcommand() {
        return CliAction::Up(options.get_one("folder").cloned().unwrap_or_default());
    }
    if let Some((name @ ("top" | "advise"), options)) = matches.subcommand() {
        let action = if name == "top" { CliAction::Top } else { CliAction::Advise };
        return action(TopCommand {
            at: options.get_one("at").cloned(),
            connect: ConnectOptions::of(options),
            json: options.get_flag("json"),
        });
    }
    if let Some((_, options)) = matches.subcommand_matches("sites").and_then(ArgMatches::subcommand) {
        return CliAction::Sites(SitesCommand {
            at: options.get_one("at").cloned(),
            connect: ConnectOptions::of(options),
            json: options.get_flag("json"),
        });
    }
    if let Some(("health", options)) = matches.subcommand() {
        return CliAction::Health(HealthCommand {
            at: options.get_one("at").cloned(),
            connect: ConnectOptions::of(options),
        });
    }
    if let Some(command) = DemoCommand::of(matches) {
        return CliAction::Demo(command);
    }
    if let Some(("cluster", group)) = matches.subcommand() {
        return group
            .subcommand()
            .map_or(CliAction::Run, |(name, options)| CliAction::Cluster(cluster_command(name, options)));
    }
    match matches.subcommand().and_then(|(_, group)| group.subcommand()) {
        Some(("check", options)) => CliAction::Rdb(rdb_command(RdbAction::Check, options)),
        Some(("stats", options)) => CliAction::Rdb(rdb_command(RdbAction::Stats, options)),
        Some((_, explain)) => {
            CliAction::Explain { name: explain.get_one("name").cloned(), json: explain.get_flag("json") }
        }
        None => CliAction::Run,
    }
}

fn cluster_command(name: &str, matches: &ArgMatches) -> ClusterCommand {
    let node = || matches.get_one::<String>("node").cloned().unwrap_or_default();
    let action = match name {
        "slots" => ClusterAction::Slots,
        "add" => ClusterAction::Add,
        "drain" => ClusterAction::Drain { node: node(), cancel: matches.get_flag("cancel") },
        "remove" => ClusterAction::Remove { node: node(), force: matches.get_flag("force") },
        "rebalance" => ClusterAction::Rebalance,
        "failover" => ClusterAction::Failover { node: node(), force: matches.get_flag("force") },
        "replicas" => ClusterAction::Replicas { count: matches.get_one("count").copied().unwrap_or(0) },
        "recover" => ClusterAction::Recover { yes: matches.get_flag("yes") },
        _ => ClusterAction::Status,
    };
    ClusterCommand {
        action,
        at: matches.get_one("at").cloned(),
        connect: ConnectOptions::of(matches),
        json: matches.get_flag("json"),
    }
}

fn rdb_command(action: RdbAction, matches: &ArgMatches) -> RdbCommand {
    let file = matches.get_one("rdb").cloned().unwrap_or_default();
    RdbCommand { action, file, json: matches.get_flag("json") }
}

/// The format of `redis-server -v`. Scripts parse `v=` and compare it with the version of Redis that they need.
fn version() -> String {
    let bits = usize::BITS;
    format!("Larder server v={REDIS_VERSION} larder={LARDER_VERSION} malloc=mimalloc bits={bits}\n")
}

fn settings(matches: &ArgMatches, parsed: &mut ParsedSource) {
    let matches = deepest(matches);
    for id in SettingId::all() {
        let row = id.row();
        for text in matches.get_many::<String>(row.name).into_iter().flatten() {
            let source = SettingSource::Flag(row.name.to_owned());
            match split_args(id, text) {
                Ok(args) => parsed.entries.push(RawSetting { id, args, source }),
                Err(problem) => parsed.errors.push(ConfigError::new(source, problem)),
            }
        }
    }
}

/// The matches of the innermost subcommand. They include global flags that precede it.
fn deepest(matches: &ArgMatches) -> &ArgMatches {
    match matches.subcommand() {
        Some((_, inner)) => deepest(inner),
        None => matches,
    }
}

/// Turns the flag of each setting into one argument `--name=value`, where the value contains all arguments of the flag.
/// Removes flags that are not settings, and reports them.
fn join_flag_args(args: impl Iterator<Item = OsString>, parsed: &mut ParsedSource) -> Vec<OsString> {
    let mut args = args.peekable();
    let mut out: Vec<OsString> = args.next().into_iter().collect();
    args.next_if(is_redis_server);
    while let Some(arg) = args.next() {
        let Some(flag) = arg.to_str().and_then(|arg| arg.strip_prefix("--")).filter(|flag| !flag.is_empty()) else {
            out.push(arg);
            continue;
        };
        // As in Redis, `"--port 7000"` is a flag and its value in one argument.
        let end = flag.find(|letter: char| letter == '=' || letter.is_ascii_whitespace()).unwrap_or(flag.len());
        let (name, rest) = flag.split_at(end);
        let connects = out.iter().any(|word| CONNECTING_COMMANDS.iter().any(|command| word == command));
        let id = table::find(if connects && name == connect_flags::PASSWORD { "requirepass" } else { name });
        if connects && connect_flags::NAMES.contains(&name) {
            out.push(arg);
        } else if let (Some(id), Some(value)) = (id, rest.strip_prefix('=')) {
            out.push(flag_of(id, value.as_ref()));
        } else if let Some(id) = id {
            match values_after(id, rest, &mut args).and_then(|values| value_of(id, values)) {
                Ok(value) => out.push(flag_of(id, &value)),
                Err(error) => parsed.errors.push(error),
            }
        } else if OTHER_FLAGS.contains(&name)
            || origins_flags::NAMES.contains(&name) && out.iter().any(|word| word == "origins")
            || import_flags::NAMES.contains(&name) && out.iter().any(|word| word == "import")
        {
            out.push(arg);
        } else {
            while args.next_if(is_value).is_some() {}
            match no_effect::notice_of_other_server(name) {
                Some(notice) => parsed.notices.push(format!("--{name}: {notice}")),
                None => parsed.errors.push(unknown(name)),
            }
        }
    }
    out
}

/// Whether an argument is the name of another server's program. Container settings repeat it in front of the flags.
fn is_redis_server(arg: &OsString) -> bool {
    let name = Path::new(arg).file_name().and_then(OsStr::to_str);
    name.is_some_and(|name| ["redis-server", "valkey-server", "keydb-server"].contains(&name))
}

/// Takes the values of a flag: those in the same argument, and then the following arguments.
fn values_after(
    id: SettingId,
    same_arg: &str,
    args: &mut Peekable<impl Iterator<Item = OsString>>,
) -> Result<Vec<OsString>, ConfigError> {
    let kind = &id.row().kind;
    let error = |problem| ConfigError::new(format_args!("--{}", id.row().name), problem);
    let words = quoting::split(same_arg).ok_or_else(|| error("unbalanced quotes"))?;
    let mut values: Vec<OsString> = words.into_iter().map(OsString::from).collect();
    if kind.takes_many_args() {
        values.extend(std::iter::from_fn(|| args.next_if(is_value)));
    } else if values.is_empty() {
        // A password may start with dashes.
        let is_text = matches!(kind, SettingKind::Text { .. });
        values.extend(args.next_if(|arg| is_value(arg) || is_text && !is_known_flag(arg)));
    } else if values.len() > 1 {
        let hint = Some(format!("allowed: {}", id.row().kind.allowed()));
        return Err(ConfigError { hint, ..error("wrong number of arguments") });
    }
    if values.is_empty() && matches!(kind, SettingKind::SavePoints) {
        // As in Redis, `--save` without a value disables snapshots. Scripts write that for an empty list.
        values.push(OsString::new());
    }
    Ok(values)
}

/// The first words of all commands, except `help`.
const COMMANDS: &[&str] = &[
    "config", "rdb", "cluster", "sites", "top", "advise", "health", "backup", "restore", "import", "origins", "up",
    "demo",
];

/// The commands that have [`connect_flags::args`].
const CONNECTING_COMMANDS: &[&str] = &["cluster", "sites", "top", "advise", "health", "backup", "restore"];

/// The error for a first argument that looks like a command, but is neither one nor a file.
fn unknown_command(args: &[OsString]) -> Option<ConfigError> {
    let first = args.iter().skip(1).find(|arg| !arg.as_encoded_bytes().starts_with(b"-"))?;
    let name = first.to_str().filter(|name| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'))?;
    if name.is_empty() || name == "help" || COMMANDS.contains(&name) || Path::new(name).exists() {
        return None;
    }
    let hint = match suggest::nearest(name, COMMANDS.iter().copied()) {
        Some(similar) => format!("did you mean larder {similar}?"),
        None => format!("the commands are {} and help; without one, larder runs a node", COMMANDS.join(", ")),
    };
    let error = ConfigError::new(format_args!("larder {name}"), "there is no such command or file");
    Some(ConfigError { hint: Some(hint), about: ErrorSubject::Command, ..error })
}

/// Turns `help cluster` and `cluster help` into `cluster --help`.
fn help_as_flag(args: &mut Vec<OsString>) {
    let is_group =
        |arg: &OsString| ["config", "rdb", "cluster", "sites", "origins", "demo"].iter().any(|group| arg == group);
    let place = if args.get(1).is_some_and(is_group) { 2 } else { 1 };
    if args.get(place).is_some_and(|arg| arg == "help") && !Path::new("help").exists() {
        args.remove(place);
        args.push("--help".into());
    }
}

/// Flags that are not settings.
const OTHER_FLAGS: &[&str] = &["help", "version", "json", "force", "yes", "cancel", "at", "as-new"];

fn is_value(arg: &OsString) -> bool {
    !arg.as_encoded_bytes().starts_with(b"--")
}

fn is_known_flag(arg: &OsString) -> bool {
    let flag = arg.to_str().and_then(|arg| arg.strip_prefix("--"));
    let name = flag.and_then(|flag| flag.split(['=', ' ']).next());
    name.is_none_or(|name| table::find(name).is_some() || OTHER_FLAGS.contains(&name))
}

fn flag_of(id: SettingId, value: &OsStr) -> OsString {
    let mut arg = OsString::from(format!("--{}=", id.row().name));
    arg.push(value);
    arg
}

/// Joins the arguments of a flag to one value. A single argument is taken as a whole line, so that `--save "900 1"`
/// works. Several arguments are quoted if needed.
fn value_of(id: SettingId, values: Vec<OsString>) -> Result<OsString, ConfigError> {
    let location = format!("--{}", id.row().name);
    match values.as_slice() {
        [] => {
            let hint = Some(format!("allowed: {}", id.row().kind.allowed()));
            Err(ConfigError { hint, ..ConfigError::new(location, "a value is missing") })
        }
        [value] => Ok(value.clone()),
        values => {
            let quoted = values.iter().map(|value| value.to_str().map(quoting::quote));
            let quoted: Option<Vec<String>> = quoted.collect();
            Ok(quoted.ok_or_else(|| ConfigError::new(location, "its value is not UTF-8"))?.join(" ").into())
        }
    }
}

fn unknown(name: &str) -> ConfigError {
    let location = format!("--{name}");
    match no_effect::DIRECTIVES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
        Some((_, why)) => ConfigError::new(location, *why),
        None => ConfigError::unknown_setting(location, name, "--"),
    }
}

pub(crate) fn command() -> Command {
    let file = Arg::new("file")
        .value_name("FILE")
        .value_hint(ValueHint::FilePath)
        .value_parser(clap::value_parser!(OsString))
        .help("The configuration: a node.toml, or a redis.conf; - reads a redis.conf from the standard input");
    let version = Arg::new("version").short('v').long("version").action(ArgAction::SetTrue).help("Print the version");
    Command::new("larder")
        .bin_name("larder")
        .about(
            "A distributed in-memory cache server that any Redis client can talk to.\n\
             Without a command, it runs a node. To see how it protects a database: larder demo flood",
        )
        .styles(styles())
        .disable_version_flag(true)
        .disable_help_subcommand(true)
        .arg(file)
        .arg(version)
        .args(SETTINGS.iter().map(setting))
        .subcommand(demo_flags::command())
        .subcommand(config())
        .subcommand(rdb())
        .subcommand(cluster())
        .subcommand(sites())
        .subcommand(top())
        .subcommand(advise())
        .subcommand(health())
        .subcommands(backup_flags::commands())
        .subcommand(import_flags::command())
        .subcommand(origins_flags::command())
        .subcommand(up())
        .after_long_help(after_help())
        .after_help("Every setting is a flag; --help describes them all.")
}

fn config() -> Command {
    let name = Arg::new("name").value_name("SETTING").help("The setting to describe");
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print JSON");
    let explain = Command::new("explain")
        .about("Print settings with their values, sources, defaults and accepted values")
        .disable_version_flag(true)
        .arg(name)
        .arg(json);
    Command::new("config")
        .about("Inspect the configuration")
        .disable_help_subcommand(true)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(explain)
}

fn rdb() -> Command {
    let subcommand = |name: &'static str, about: &'static str| {
        let file = Arg::new("rdb").value_name("FILE").required(true).value_parser(clap::value_parser!(OsString));
        let json = Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print JSON");
        let file = file.value_hint(ValueHint::FilePath).help("An RDB file from Larder, Redis or Valkey");
        Command::new(name).about(about).disable_version_flag(true).arg(file).arg(json)
    };
    Command::new("rdb")
        .about("Inspect RDB files")
        .disable_help_subcommand(true)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(subcommand("check", "Read the whole file and report whether it is intact; exits with 1 if not"))
        .subcommand(subcommand("stats", "Report what takes up space: types, largest keys, prefixes, TTLs"))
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

fn up() -> Command {
    let folder = Arg::new("folder").value_name("FOLDER").required(true).value_parser(clap::value_parser!(OsString));
    let folder = folder.value_hint(ValueHint::DirPath);
    Command::new("up")
        .about("Run all nodes of a directory as child processes with a common log, and stop them together")
        .disable_version_flag(true)
        .arg(folder.help("A directory with a configuration file per node, such as cluster-configs/six"))
}

fn cluster() -> Command {
    let at = || {
        Arg::new("at")
            .long("at")
            .value_name("HOST:PORT")
            .help("Any node of the cluster [default: this machine, at the configured port]")
    };
    let flag = |name: &'static str, help: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue).help(help);
    let subcommand = |name: &'static str, about: &'static str| {
        Command::new(name)
            .about(about)
            .disable_version_flag(true)
            .arg(at())
            .args(connect_flags::args())
            .arg(flag("json", "Print JSON"))
    };
    let node = || {
        Arg::new("node")
            .value_name("NODE")
            .required(true)
            .help("A node: its id or a prefix of it, HOST:PORT, or its port")
    };
    let count = Arg::new("count").value_name("N").required(true).value_parser(clap::value_parser!(u8).range(0..=5));
    Command::new("cluster")
        .about("Inspect or change a cluster through any of its nodes")
        .disable_help_subcommand(true)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(subcommand("status", "Show the nodes and their states; exits with 1 if some slots are not served"))
        .subcommand(subcommand("slots", "Show which node has which slots, and which slots are moving"))
        .subcommand(subcommand("add", "Show how to add a node"))
        .subcommand(
            subcommand("drain", "Move all data off a node, and wait until that is done")
                .arg(node())
                .arg(flag("cancel", "Cancel the drain")),
        )
        .subcommand(
            subcommand("remove", "Remove a node permanently, after it was drained or lost")
                .arg(node())
                .arg(flag("force", "Discard data that no other node has")),
        )
        .subcommand(subcommand(
            "rebalance",
            "Wait until the data is balanced among the shards; slots move automatically",
        ))
        .subcommand(subcommand("failover", "Promote a replica without losing a write").arg(node()).arg(flag(
            "force",
            "Promote it even if the primary does not respond, and discard writes that the \
                                    replica lacks",
        )))
        .subcommand(subcommand("replicas", "Set the number of replicas per shard").arg(count))
        .subcommand(
            subcommand("recover", "Rebuild the cluster from its survivors after most voters are lost for good")
                .arg(flag("yes", "Do not ask for confirmation")),
        )
}

/// Settings without effect are accepted but hidden. `--help` lists their names at the end.
fn setting(row: &'static Setting) -> Arg {
    let heading = format!("Settings [{}]", row.table);
    Arg::new(row.name)
        .long(row.name)
        .value_name(row.value_name())
        .help(row.doc)
        .long_help(format!("{}\n[default: {}; allowed: {}]", row.doc, row.default_shown(), row.kind.allowed()))
        .help_heading(heading)
        .hide(row.effect != Effect::Works)
        .hide_short_help(true)
        .action(ArgAction::Append)
        .global(true)
}

impl Setting {
    pub(crate) fn value_name(&self) -> &'static str {
        match self.kind {
            SettingKind::Switch { .. } => "yes|no",
            SettingKind::Whole { .. } | SettingKind::Port { .. } | SettingKind::Workers { .. } => "N",
            SettingKind::Memory { .. }
            | SettingKind::MemoryOfMachine { .. }
            | SettingKind::MemoryOrPercent
            | SettingKind::MemoryOrAutomatic { .. } => "BYTES",
            SettingKind::Choice { .. } | SettingKind::Choices { .. } => "CHOICE",
            SettingKind::Text { .. } | SettingKind::Line { .. } => "TEXT",
            SettingKind::Addresses { .. } => "ADDRESSES",
            SettingKind::OutputLimits => "LIMITS",
            SettingKind::SavePoints => "TIMES",
            SettingKind::Rules => "RULE",
            SettingKind::Renames => "NAMES",
            SettingKind::Users => "USER",
            SettingKind::SitePeers => "SITE",
            SettingKind::Events => "LETTERS",
            SettingKind::Percentiles { .. } => "NUMBERS",
            SettingKind::FileMode => "MODE",
        }
    }
}

fn after_help() -> String {
    let idle: Vec<&str> = SETTINGS.iter().filter(|row| row.effect != Effect::Works).map(|row| row.name).collect();
    format!(
        "Flags override environment variables (LARDER_PORT, LARDER_MAXMEMORY, ...; LARDER_CONFIG names the file), which \
         override the file, which overrides the defaults.\n\n\
         Accepted for compatibility with Redis, but without effect (`larder config explain NAME` says why): {}.\n\n\
         Examples:\n  larder\n  larder node.toml\n  larder /etc/redis/redis.conf --port 7000\n  \
         larder --maxmemory 2gb --bind 127.0.0.1 10.0.0.1 --requirepass secret\n  larder config explain maxmemory\n  \
         larder rdb check /var/lib/redis/dump.rdb\n  larder up cluster-configs/six\n  larder cluster status --port 7001",
        idle.join(", ")
    )
}

fn styles() -> Styles {
    Styles::styled()
        .header(AnsiColor::Green.on_default().bold())
        .usage(AnsiColor::Green.on_default().bold())
        .literal(AnsiColor::Cyan.on_default().bold())
        .placeholder(AnsiColor::Cyan.on_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(words: &[&str]) -> CommandLine {
        read(std::iter::once("larder").chain(words.iter().copied()).map(OsString::from))
    }

    fn found(words: &[&str]) -> Vec<(&'static str, String)> {
        let command_line = ask(words);
        assert!(command_line.settings.errors.is_empty(), "{words:?}: {:?}", command_line.settings.errors);
        command_line.settings.entries.iter().map(|entry| (entry.id.row().name, entry.args.join("|"))).collect()
    }

    fn errors(words: &[&str]) -> Vec<String> {
        ask(words).settings.errors.iter().map(ConfigError::to_string).collect()
    }

    fn printed(words: &[&str]) -> String {
        match ask(words).action {
            CliAction::Print(text) => text.text(false),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_command_definition_is_valid() {
        command().debug_assert();
    }

    #[test]
    fn no_arguments_run_a_node() {
        let command_line = ask(&[]);
        assert!(matches!(command_line.action, CliAction::Run));
        assert_eq!(command_line.file, None);
    }

    #[test]
    fn redis_servers_command_lines_work() {
        let words =
            ["--port", "7000", "--bind", "127.0.0.1", "-::1", "--save", "", "--dir", "/tmp", "--appendonly", "no"];
        let expected =
            [("bind", "127.0.0.1|-::1"), ("port", "7000"), ("dir", "/tmp"), ("save", ""), ("appendonly", "no")];
        assert_eq!(found(&words), expected.map(|(name, words)| (name, words.to_owned())));
        assert_eq!(
            found(&["--save", "900", "1", "--save", "60 10"]),
            [("save", "900|1".to_owned()), ("save", "60|10".to_owned())]
        );
        let limit = ["--client-output-buffer-limit", "normal", "0", "0", "0"];
        assert_eq!(found(&limit), [("client-output-buffer-limit", "normal|0|0|0".to_owned())]);
        assert_eq!(found(&["--slowlog-log-slower-than", "-1"]), [("slowlog-log-slower-than", "-1".to_owned())]);
        assert_eq!(found(&["--MaxMemory", "2gb"]), [("maxmemory", "2gb".to_owned())]);
        assert_eq!(
            found(&["--maxmemory=2gb", "--data-dir=x"]),
            [("dir", "x".to_owned()), ("maxmemory", "2gb".to_owned())]
        );
        assert_eq!(found(&["--requirepass", ""]), [("requirepass", String::new())]);
        assert_eq!(found(&["--requirepass", "-a b\"c"]), [("requirepass", "-a b\"c".to_owned())]);
    }

    #[test]
    fn a_file_may_come_first_or_last() {
        assert_eq!(ask(&["node.toml", "--port", "1"]).file, Some("node.toml".into()));
        assert_eq!(ask(&["--port", "1", "node.toml"]).file, Some("node.toml".into()));
        assert_eq!(ask(&["-"]).file, Some("-".into()));
    }

    #[test]
    fn unknown_flags_are_all_reported() {
        assert_eq!(
            errors(&["--prot", "7000", "--maxmemroy=1", "--something", "a", "b", "--loadmodule", "x.so"]),
            [
                "--prot: there is no such setting; did you mean --port?",
                "--maxmemroy: there is no such setting; did you mean --maxmemory?",
                "--something: there is no such setting",
                "--loadmodule: Larder loads no modules",
            ]
        );
    }

    #[test]
    fn missing_values_are_reported() {
        let text = "--port: a value is missing; allowed: 0 to 65535";
        assert_eq!(errors(&["--port"]), [text]);
        assert_eq!(errors(&["--port", "--timeout", "1"]), [text]);
    }

    #[test]
    fn save_without_a_value_disables_snapshots() {
        assert_eq!(found(&["--save"]), [("save", String::new())]);
        assert_eq!(
            found(&["--save", "--appendonly", "no"]),
            [("save", String::new()), ("appendonly", "no".to_owned())]
        );
    }

    #[test]
    fn a_flag_and_its_value_may_be_one_argument() {
        assert_eq!(
            found(&["--port 6379", "--appendonly  yes", "--timeout ", "5"]),
            [("port", "6379"), ("timeout", "5"), ("appendonly", "yes")].map(|(name, value)| (name, value.to_owned()))
        );
        assert_eq!(
            found(&["--save 900 1 60 10", "--requirepass 'a =b'", "--bind 127.0.0.1", "::1"]),
            [("bind", "127.0.0.1|::1"), ("requirepass", "a =b"), ("save", "900|1|60|10")]
                .map(|(name, value)| (name, value.to_owned()))
        );
        assert_eq!(errors(&["--port 1 2"]), ["--port: wrong number of arguments; allowed: 0 to 65535"]);
        assert_eq!(errors(&["--dir 'a"]), ["--dir: unbalanced quotes"]);
        assert_eq!(errors(&["--prot 7000"]), ["--prot: there is no such setting; did you mean --port?"]);
    }

    #[test]
    fn a_password_may_start_with_dashes() {
        assert_eq!(found(&["--requirepass", "--x9"]), [("requirepass", "--x9".to_owned())]);
        assert_eq!(errors(&["--requirepass", "--port", "1"]), ["--requirepass: a value is missing; allowed: text"]);
    }

    #[test]
    fn the_name_of_redis_server_may_come_first() {
        for program in ["redis-server", "/usr/local/bin/valkey-server"] {
            let words = [program, "/etc/redis.conf", "--port", "1"];
            assert_eq!(found(&words), [("port", "1".to_owned())]);
            assert_eq!(ask(&words).file, Some("/etc/redis.conf".into()));
        }
    }

    #[test]
    fn settings_of_other_servers_cause_notices() {
        let command_line = ask(&["--active-replica", "yes", "--port", "1"]);
        assert!(command_line.settings.errors.is_empty(), "{:?}", command_line.settings.errors);
        assert_eq!(command_line.settings.notices, ["--active-replica: this setting from KeyDB has no effect here"]);
    }

    #[test]
    fn too_many_arguments_are_reported() {
        assert_eq!(errors(&["a.conf", "b.conf"]), ["command line: unexpected argument 'b.conf' found"]);
        assert_eq!(errors(&["-x"]), ["command line: unexpected argument '-x' found"]);
    }

    #[cfg(unix)]
    #[test]
    fn invalid_utf8_is_reported() {
        use std::os::unix::ffi::OsStringExt;
        let odd = OsString::from_vec(vec![0xff]);
        for words in [vec!["--dir".into(), odd.clone()], vec!["--bind".into(), odd.clone(), odd]] {
            let command_line = read(std::iter::once("larder".into()).chain(words));
            assert!(
                command_line.settings.errors[0].to_string().contains("UTF-8"),
                "{:?}",
                command_line.settings.errors
            );
        }
    }

    #[test]
    fn an_incomplete_command_prints_help() {
        assert!(printed(&["config"]).contains("explain"));
    }

    #[test]
    fn help_may_be_a_command() {
        assert_eq!(printed(&["help"]), printed(&["--help"]));
        assert_eq!(printed(&["help", "cluster"]), printed(&["cluster", "--help"]));
        assert_eq!(printed(&["cluster", "help"]), printed(&["cluster", "--help"]));
    }

    #[test]
    fn explain_takes_a_name_and_flags_on_either_side() {
        let words = ["a.toml", "--port", "1", "config", "explain", "maxmemory", "--timeout", "2", "--json"];
        let command_line = ask(&words);
        assert_eq!(found(&words), [("port", "1".to_owned()), ("timeout", "2".to_owned())]);
        assert_eq!(command_line.file, Some("a.toml".into()));
        assert!(
            matches!(command_line.action, CliAction::Explain { name: Some(name), json: true } if name == "maxmemory")
        );
    }

    #[test]
    fn rdb_has_two_subcommands() {
        for (words, verb, json) in [
            (&["rdb", "check", "dump.rdb"][..], RdbAction::Check, false),
            (&["rdb", "stats", "--json", "dump.rdb"], RdbAction::Stats, true),
        ] {
            let job = RdbCommand { action: verb, file: "dump.rdb".into(), json };
            assert!(matches!(ask(words).action, CliAction::Rdb(command_line) if command_line == job), "{words:?}");
        }
        assert!(printed(&["rdb"]).contains("check"));
        assert!(errors(&["rdb", "check"])[0].contains("<FILE>"), "{:?}", errors(&["rdb", "check"]));
    }

    #[test]
    fn the_version_is_one_line() {
        let text = printed(&["-v"]);
        assert!(text.starts_with("Larder server v=8."), "{text}");
        assert!(text.contains(concat!(" larder=", env!("CARGO_PKG_VERSION"), " ")), "{text}");
        assert_eq!(text, printed(&["--version"]));
    }

    #[test]
    fn cluster_subcommands() {
        let job = |words: &[&str]| match ask(words) {
            CommandLine { action: CliAction::Cluster(job), settings, .. } if settings.errors.is_empty() => job,
            other => panic!("{words:?}: {other:?}"),
        };
        let status = job(&["cluster", "status", "--json", "--port", "7001"]);
        assert_eq!(
            status,
            ClusterCommand { action: ClusterAction::Status, at: None, connect: ConnectOptions::default(), json: true }
        );
        let drain = job(&["cluster", "drain", "7005", "--at", "10.0.0.1:7001"]);
        assert_eq!(drain.action, ClusterAction::Drain { node: "7005".into(), cancel: false });
        assert_eq!(drain.at.as_deref(), Some("10.0.0.1:7001"));
        assert_eq!(
            job(&["cluster", "drain", "7005", "--cancel"]).action,
            ClusterAction::Drain { node: "7005".into(), cancel: true }
        );
        assert_eq!(
            job(&["cluster", "remove", "ab", "--force"]).action,
            ClusterAction::Remove { node: "ab".into(), force: true }
        );
        assert_eq!(
            job(&["cluster", "failover", "ab"]).action,
            ClusterAction::Failover { node: "ab".into(), force: false }
        );
        assert_eq!(job(&["cluster", "replicas", "2"]).action, ClusterAction::Replicas { count: 2 });
        assert!(
            errors(&["cluster", "replicas", "9"])[0].contains("9 is not in 0..=5"),
            "{:?}",
            errors(&["cluster", "replicas", "9"])
        );
        assert!(errors(&["cluster", "drain"])[0].contains("required arguments were not provided"));
        assert!(
            matches!(ask(&["top", "--at", "h:1"]).action, CliAction::Top(job) if job.at == Some("h:1".into()) && !job.json)
        );
        assert!(
            matches!(ask(&["health", "--at", "h:1"]).action, CliAction::Health(job) if job.at == Some("h:1".into()))
        );
        let demo = DemoCommand { scenario: demo_flags::DemoScenario::ColdStart, json: true };
        assert!(matches!(ask(&["demo", "cold-start", "--json"]).action, CliAction::Demo(job) if job == demo));
        assert!(
            matches!(ask(&["up", "cluster-configs/six"]).action, CliAction::Up(folder) if folder == "cluster-configs/six")
        );
    }

    #[test]
    fn help_describes_every_setting_that_works() {
        let text = printed(&["--help"]);
        for row in SETTINGS.iter().filter(|row| row.effect == Effect::Works) {
            assert!(text.contains(&format!("--{}", row.name)), "{}", row.name);
        }
        assert!(text.contains("activedefrag") && !text.contains("--activedefrag"));
        assert!(printed(&["-h"]).lines().count() <= 30);
    }
}
