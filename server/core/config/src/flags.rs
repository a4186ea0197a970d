//! The command line, parsed with `clap`.

use super::explain::StyledText;
use super::kind::SettingKind;
use super::manual;
use super::raw::{ConfigError, ErrorSubject, ParsedSource, RawSetting, SettingSource, split_args};
use super::setting_flags::{is_redis_server, join_flag_args};
use super::subcommand::{self, Subcommand, SubcommandCall};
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
    /// Run a subcommand.
    Subcommand(SubcommandCall),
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
    /// Whether the program's name or its first argument is `redis-server` or the like.
    pub is_for_redis: bool,
}

/// Parses a command line. The first argument is the name of the program.
pub fn read(subcommands: &'static [Subcommand], args: Vec<OsString>) -> CommandLine {
    let command = command(subcommands);
    let mut parsed = ParsedSource::default();
    let is_for_redis = args.iter().take(2).any(is_redis_server);
    let mut args = join_flag_args(&command, args, &mut parsed);
    if let Some(error) = unknown_command(&command, &args) {
        parsed.errors.push(error);
        return CommandLine { action: CliAction::Run, file: None, settings: parsed, is_for_redis };
    }
    help_as_flag(&command, &mut args);
    let (action, file) = match with_help_for(command, &args).try_get_matches_from(args) {
        Ok(matches) => {
            settings(&matches, &mut parsed);
            (action_of(subcommands, &matches), matches.get_one("file").cloned())
        }
        Err(error) if is_help(&error) => {
            (CliAction::Print(StyledText::styled(error.render().ansi().to_string())), None)
        }
        Err(error) => {
            parsed.errors.push(ConfigError::new("command line", first_sentence(&error.to_string())));
            (CliAction::Run, None)
        }
    };
    CommandLine { action, file, settings: parsed, is_for_redis }
}

/// Lists the settings in the help only if the command line runs a node. Commands accept them all the same.
fn with_help_for(command: Command, args: &[OsString]) -> Command {
    let has_command = args.iter().skip(1).any(|arg| command.find_subcommand(arg).is_some());
    command.mut_args(|arg| if has_command && arg.is_global_set() { arg.hide(true) } else { arg })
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

fn action_of(subcommands: &'static [Subcommand], matches: &ArgMatches) -> CliAction {
    if matches.get_flag("version") {
        return CliAction::Print(StyledText::styled(version()));
    }
    let Some((name, matches)) = matches.subcommand() else { return CliAction::Run };
    if let Some(row) = subcommands.iter().find(|row| (row.flags)().get_name() == name) {
        return CliAction::Subcommand(SubcommandCall { row, matches: matches.clone() });
    }
    if name == manual::COMMAND {
        return CliAction::Print(StyledText::styled(manual::generate(&command(subcommands), matches)));
    }
    let explain = deepest(matches);
    CliAction::Explain { name: explain.get_one("name").cloned(), json: explain.get_flag("json") }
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
                Err(problem) => parsed.errors.push(ConfigError::new(source, problem.to_string())),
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

/// The error for a first argument that looks like a command, but is neither one nor a file.
fn unknown_command(command: &Command, args: &[OsString]) -> Option<ConfigError> {
    let names: Vec<&str> = command.get_subcommands().map(Command::get_name).collect();
    let first = args.iter().skip(1).find(|arg| !arg.as_encoded_bytes().starts_with(b"-"))?;
    let name = first.to_str().filter(|name| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'))?;
    if name.is_empty() || name == "help" || names.contains(&name) || Path::new(name).exists() {
        return None;
    }
    let hint = match suggest::nearest(name, names.iter().copied()) {
        Some(similar) => format!("did you mean larder {similar}?"),
        None => format!("the commands are {} and help; without one, larder runs a node", names.join(", ")),
    };
    let error = ConfigError::new(format_args!("larder {name}"), "there is no such command or file");
    Some(ConfigError { hint: Some(hint), about: ErrorSubject::Command, ..error })
}

/// Turns `help cluster` and `cluster help` into `cluster --help`.
fn help_as_flag(command: &Command, args: &mut Vec<OsString>) {
    let is_group = |arg: &OsString| command.find_subcommand(arg).is_some_and(Command::has_subcommands);
    let place = if args.get(1).is_some_and(is_group) { 2 } else { 1 };
    if args.get(place).is_some_and(|arg| arg == "help") && !Path::new("help").exists() {
        args.remove(place);
        args.push("--help".into());
    }
}

/// The whole command line, with the settings and these subcommands.
pub fn command(subcommands: &[Subcommand]) -> Command {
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
        .subcommand(config())
        .subcommands(subcommands.iter().map(|row| (row.flags)()))
        .subcommand(manual::flags())
        .after_long_help(after_help())
        .after_help("Every setting is a flag; --help describes them all.")
}

fn config() -> Command {
    let name = Arg::new("name").value_name("SETTING").help("The setting to describe");
    let about = "Print settings with their values, sources, defaults and accepted values";
    let explain = subcommand::command("explain", about).arg(name).arg(subcommand::json());
    subcommand::group("config", "Inspect the configuration").subcommand(explain)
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
        read(&[], std::iter::once("larder").chain(words.iter().copied()).map(OsString::from).collect())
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
            let command_line = read(&[], std::iter::once("larder".into()).chain(words).collect());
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
        assert_eq!(printed(&["help", "config"]), printed(&["config", "--help"]));
        assert_eq!(printed(&["config", "help"]), printed(&["config", "--help"]));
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
    fn the_version_is_one_line() {
        let text = printed(&["-v"]);
        assert!(text.starts_with("Larder server v=8."), "{text}");
        assert!(text.contains(concat!(" larder=", env!("CARGO_PKG_VERSION"), " ")), "{text}");
        assert_eq!(text, printed(&["--version"]));
    }

    #[test]
    fn help_describes_every_setting_that_works() {
        let text = printed(&["--help"]);
        for row in SETTINGS.iter().filter(|row| row.effect == Effect::Works) {
            assert!(text.contains(&format!("--{}", row.name)), "{}", row.name);
        }
        assert!(text.contains("activedefrag") && !text.contains("--activedefrag"));
    }
}
