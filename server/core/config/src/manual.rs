//! `larder generate`: the man page and the completions for shells, from the flags.

use super::explain::tables;
use super::kind::SettingKind;
use super::table::{self, Effect, SETTINGS, Setting};
use super::{connect_flags, subcommand};
use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgMatches, Command, ValueHint};
use clap_complete::Shell;
use roff::{Inline, Roff, bold, italic, roman};

/// The settings that commands such as `larder cluster` use to connect to a node.
const CONNECTION: &[&str] = &["port", "requirepass"];

pub(crate) const COMMAND: &str = "generate";

pub(crate) fn flags() -> Command {
    let kind = Arg::new("kind").value_name("KIND").required(true).value_parser(["man", "bash", "zsh", "fish"]);
    subcommand::command(COMMAND, "Print the man page, or the completions for a shell").arg(kind.help("man, or a shell"))
}

/// The text that the matches of [`flags`] ask for.
pub(crate) fn generate(program: &Command, matches: &ArgMatches) -> String {
    let shell = match matches.get_one::<String>("kind").map(String::as_str) {
        Some("bash") => Shell::Bash,
        Some("zsh") => Shell::Zsh,
        Some("fish") => Shell::Fish,
        _ => return man_page(program),
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut completed_command(program), "larder", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// The command line, with the values that shells can complete. Commands get the settings that they use.
fn completed_command(command: &Command) -> Command {
    let is_used = |arg: &Arg| table::find(arg.get_id().as_str()).is_none_or(|id| id.row().effect == Effect::Works);
    let used: Vec<Arg> = command.get_arguments().filter(|arg| is_used(arg)).cloned().collect();
    let mut completed = Command::new("larder").disable_version_flag(true).disable_help_subcommand(true);
    completed = completed.args(used.into_iter().map(completed_arg));
    completed.subcommands(command.get_subcommands().cloned())
}

fn completed_arg(arg: Arg) -> Arg {
    let Some(id) = table::find(arg.get_id().as_str()) else { return arg };
    let row = id.row();
    // Shells show one line for each.
    let summary = row.doc.split(". ").next().unwrap_or(row.doc).trim_end_matches('.');
    let arg = arg.global(CONNECTION.contains(&row.name)).help(summary);
    match row.kind {
        SettingKind::Switch { .. } => arg.value_parser(PossibleValuesParser::new(["yes", "no"])),
        SettingKind::Choice { choices, .. } | SettingKind::Choices { choices, .. } => {
            arg.value_parser(PossibleValuesParser::new(choices))
        }
        _ if row.name == "dir" => arg.value_hint(ValueHint::DirPath),
        _ if ["load", "logfile", "pidfile"].contains(&row.name) => arg.value_hint(ValueHint::FilePath),
        _ => arg.value_hint(ValueHint::Other),
    }
}

fn man_page(command: &Command) -> String {
    let mut page = Roff::new();
    page.control("TH", ["LARDER", "1", "", "Larder", "User Commands"]);
    page.control("SH", ["NAME"]);
    page.text([roman("larder - distributed in-memory cache server that any Redis client can talk to")]);
    page.control("SH", ["SYNOPSIS"]);
    page.text([bold("larder"), roman(" ["), italic("FILE"), roman("] [--"), italic("SETTING VALUE"), roman(" ...]")]);
    page.control("br", []);
    page.text([bold("larder"), roman(" "), italic("COMMAND"), roman(" [...]")]);
    page.control("SH", ["DESCRIPTION"]);
    page.text([roman(
        "Without a command, larder runs a node, which serves clients on port 6379 and stays in the foreground. It also \
         takes the arguments and files of redis-server.",
    )]);
    page.control("PP", []);
    page.text([
        italic("FILE"),
        roman(
            " is a node.toml, a redis.conf or an RDB file to start with. Flags override environment variables, which \
             override the file, which overrides the defaults.",
        ),
    ]);
    page.control("SH", ["COMMANDS"]);
    for group in command.get_subcommands() {
        if group.has_subcommands() {
            group.get_subcommands().for_each(|inner| put_command(&mut page, &[group.get_name()], inner));
        } else {
            put_command(&mut page, &[], group);
        }
    }
    page.control("SH", ["OPTIONS"]);
    put_item(&mut page, [bold("-v"), roman(", "), bold("--version")], "Print the version");
    put_item(&mut page, [bold("-h"), roman(", "), bold("--help")], "Print help. --help also describes the settings");
    page.control("SS", ["Commands that connect to a node"]);
    for arg in connect_flags::args() {
        let value = arg.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str());
        let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
        put_item(&mut page, [bold(format!("--{}", arg.get_id())), roman(" "), italic(value)], &help);
    }
    page.control("SH", ["SETTINGS"]);
    page.text([roman(
        "Each is a flag, a line of the file, and an environment variable: LARDER_ and its name in upper case, with _ for -.",
    )]);
    for table in tables().into_iter().filter(|table| *table != "redis") {
        page.control("SS", [table]);
        SETTINGS
            .iter()
            .filter(|row| row.table == table && row.effect == Effect::Works)
            .for_each(|row| put_setting(&mut page, row));
    }
    put_end(&mut page);
    page.render()
}

fn put_item<const N: usize>(page: &mut Roff, tag: [Inline; N], text: &str) {
    page.control("TP", []);
    page.text(tag);
    page.text([roman(text)]);
}

/// A command with its arguments. Its own options follow as sentences.
fn put_command(page: &mut Roff, group: &[&str], command: &Command) {
    let mut tag = vec![bold(group.iter().chain([&command.get_name()]).copied().collect::<Vec<&str>>().join(" "))];
    let mut options = String::new();
    let is_shared = |arg: &Arg| connect_flags::args().iter().any(|shared| shared.get_id() == arg.get_id());
    for arg in command.get_arguments().filter(|arg| table::find(arg.get_id().as_str()).is_none() && !is_shared(arg)) {
        let value = arg.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str());
        tag.push(roman(if arg.is_required_set() { " " } else { " [" }));
        if let Some(flag) = arg.get_long() {
            tag.push(bold(format!("--{flag}")));
        }
        if arg.get_action().takes_values() {
            tag.extend([roman(if arg.is_positional() { "" } else { " " }), italic(value)]);
        }
        if !arg.is_required_set() {
            tag.push(roman("]"));
        }
        let name = arg.get_long().map_or_else(|| value.to_owned(), |flag| format!("--{flag}"));
        if let Some(help) = arg.get_help() {
            options += &format!(" {name}: {help}.");
        }
    }
    page.control("TP", []);
    page.text(tag);
    page.text([roman(format!("{}.{options}", command.get_about().map(ToString::to_string).unwrap_or_default()))]);
}

fn put_setting(page: &mut Roff, row: &Setting) {
    put_item(page, [bold(format!("--{}", row.name)), roman(" "), italic(row.value_name())], row.doc);
    page.control("br", []);
    page.text([roman(format!("Default: {}. Allowed: {}.", row.default_shown(), row.kind.allowed()))]);
}

fn put_end(page: &mut Roff) {
    page.control("SH", ["SIGNALS"]);
    put_item(page, [bold("SIGTERM"), roman(", "), bold("SIGINT")], "Save the keys if save is on, and stop");
    page.control("SH", ["EXIT STATUS"]);
    page.text([roman("0 on success, and 1 after an error, which is printed or in the log.")]);
    page.control("SH", ["FILES"]);
    put_item(page, [italic("/etc/larder/larder.conf")], "The settings of the service larder.service");
    put_item(page, [italic("/var/lib/larder")], "Its data");
    put_item(page, [italic("/var/log/larder/larder.log")], "Its log");
    page.control("SH", ["EXAMPLES"]);
    for (text, line) in [
        ("A node with a memory limit and a password:", "larder --maxmemory 2gb --requirepass secret"),
        ("With an existing Redis configuration:", "larder /etc/redis/redis.conf --port 7000"),
        ("What a setting means, and where its value comes from:", "larder config explain maxmemory"),
    ] {
        page.control("PP", []);
        page.text([roman(text)]);
        page.control("PP", []);
        page.control("RS", ["4"]);
        page.text([bold(line)]);
        page.control("RE", []);
    }
    page.control("SH", ["SEE ALSO"]);
    page.text([bold("redis-cli"), roman("(1)")]);
}
