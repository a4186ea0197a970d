//! The command line, parsed with `clap`.

use super::backup_flags::{self, BackupCommand};
use super::cluster_flags::{self, ClusterCommand};
use super::demo_flags::{self, DemoCommand};
use super::explain::StyledText;
use super::import_flags::{self, ImportCommand};
use super::inspect_flags::{self, HealthCommand, SitesCommand, TopCommand};
use super::kind::SettingKind;
use super::origins_flags::{self, OriginsCommand};
use super::raw::{ConfigError, ErrorSubject, ParsedSource, RawSetting, SettingSource, split_args};
use super::rdb_flags::{self, RdbCommand};
use super::setting_flags::join_flag_args;
use super::suggest;
use super::table::{Effect, SETTINGS, Setting, SettingId};
use clap::builder::styling::{AnsiColor, Styles};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use larder_base::version::{LARDER_VERSION, REDIS_VERSION};
use std::ffi::OsString;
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
    if let Some(action) = inspect_flags::action_of(matches) {
        return action;
    }
    if let Some(command) = ClusterCommand::of(matches) {
        return CliAction::Cluster(command);
    }
    if let Some(command) = RdbCommand::of(matches) {
        return CliAction::Rdb(command);
    }
    if let Some(command) = DemoCommand::of(matches) {
        return CliAction::Demo(command);
    }
    match matches.subcommand().and_then(|(_, group)| group.subcommand()) {
        Some((_, explain)) => {
            CliAction::Explain { name: explain.get_one("name").cloned(), json: explain.get_flag("json") }
        }
        None => CliAction::Run,
    }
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

/// The first words of all commands, except `help`.
const COMMANDS: &[&str] = &[
    "config", "rdb", "cluster", "sites", "top", "advise", "health", "backup", "restore", "import", "origins", "up",
    "demo",
];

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
        .subcommand(rdb_flags::command())
        .subcommand(cluster_flags::command())
        .subcommands(inspect_flags::commands())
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

fn up() -> Command {
    let folder = Arg::new("folder").value_name("FOLDER").required(true).value_parser(clap::value_parser!(OsString));
    let folder = folder.value_hint(ValueHint::DirPath);
    Command::new("up")
        .about("Run all nodes of a directory as child processes with a common log, and stop them together")
        .disable_version_flag(true)
        .arg(folder.help("A directory with a configuration file per node, such as cluster-configs/six"))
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
    use crate::{ClusterAction, ConnectOptions, RdbAction};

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
