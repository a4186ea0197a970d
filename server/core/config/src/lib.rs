//! Settings. They are first read as the user wrote them ([`raw`]), then validated once and converted to typed fields
//! ([`checked`]), and finally kept where a running node can read and change them ([`live`]).
//!
//! Flags override environment variables, which override the configuration file, which overrides the defaults. Flags,
//! variables, `--help`, `CONFIG GET` and `docs/reference/configuration.md` are generated from the rows in [`table`].

pub mod checked;
pub mod choices;
pub mod connect_flags;
mod embedded;
mod empty_secrets;
pub mod explain;
mod flags;
mod kind;
pub mod live;
pub mod machine;
mod manual;
mod no_effect;
pub mod node_address;
pub mod policies;
mod quoting;
pub mod raw;
mod redis_conf;
mod redis_lines;
pub mod rewrite;
mod row;
mod rows_macro;
mod setting_flags;
pub mod site_peers;
mod spelling;
pub mod subcommand;
mod suggest;
pub mod system_values;
pub mod table;
mod toml_file;
mod toml_rewrite;
mod typed;
pub mod value;

pub use checked::Config;
pub use choices::{
    Access, AppendSync, ChannelDefault, CrossSlot, Durability, EvictionPolicy, HandOver, LogFormat, LogLevel,
    NamedVariants, RdbVersionCheck, Routing, Supervisor,
};
pub use connect_flags::ConnectOptions;
pub use explain::StyledText;
use flags::CliAction;
pub use flags::command as program_flags;
pub use larder_base::memory::{self, Bytes};
use larder_base::text_file;
#[doc(hidden)]
pub use larder_rules as rules;
pub use live::LiveSettings;
pub use machine::HostResources;
use raw::{ConfigError, ErrorSubject, ParsedSource, RawSetting, SettingSource};
pub use raw::{ConfigFile, ConfigFormat, RawConfig};
pub use site_peers::SitePeer;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use subcommand::{SettingsUse, Subcommand, SubcommandCall};
pub use value::{
    BindAddress, ClientMemoryLimit, CommandRename, KeyspaceEvents, OutputLimit, OutputLimits, RuleLine, UserLine,
};

/// What to do according to the command line.
#[derive(Debug)]
pub enum Invocation {
    /// Run a node.
    Run(Box<NodeConfig>),
    /// Print a text and exit with status 0.
    Print(StyledText),
    /// Run a subcommand with these settings.
    Subcommand(SubcommandCall, Box<Config>),
}

/// The validated settings of a node. [`NodeConfig::embedded`] creates them.
#[derive(Debug)]
pub struct NodeConfig {
    /// The validated settings.
    #[doc(hidden)]
    pub config: Config,
    /// The settings as the user wrote them, and the configuration file, for [`LiveSettings::new`].
    #[doc(hidden)]
    pub raw: RawConfig,
    /// The machine that percentages and defaults refer to.
    #[doc(hidden)]
    pub machine: HostResources,
    /// Messages to log once: settings without effect, and ignored variables.
    #[doc(hidden)]
    pub notices: Vec<String>,
}

/// All errors in a configuration. Displayed with one line per error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigErrors {
    /// The errors, with those in files first.
    pub errors: Vec<ConfigError>,
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [error @ ConfigError { about: ErrorSubject::Command, .. }] = self.errors.as_slice() {
            return error.fmt(out);
        }
        let noun = if self.errors.len() == 1 { "an error" } else { "errors" };
        write!(out, "the configuration has {noun}:")?;
        self.errors.iter().try_for_each(|error| write!(out, "\n  {error}"))
    }
}

impl std::error::Error for ConfigErrors {}

/// Reads the configuration of a process from its arguments, its environment, and the configuration file with its
/// includes. The first argument is the name of the program.
///
/// # Errors
///
/// [`ConfigErrors`], with all errors rather than just the first.
pub fn read(
    args: impl Iterator<Item = OsString>,
    env: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Invocation, ConfigErrors> {
    read_with(&[], args, env)
}

/// Like [`read`], for a program with subcommands.
pub fn read_with(
    subcommands: &'static [Subcommand],
    args: impl Iterator<Item = OsString>,
    env: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Invocation, ConfigErrors> {
    interpret(HostResources::detect(), flags::read(subcommands, args.collect()), env.collect())
}

/// Like [`read`], with a description of the machine.
pub fn read_on_host(
    machine: HostResources,
    args: impl Iterator<Item = OsString>,
    env: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Invocation, ConfigErrors> {
    interpret(machine, flags::read(&[], args.collect()), env.collect())
}

/// The values of secret settings among the arguments of a process, and addresses with a login.
pub fn secrets(subcommands: &'static [Subcommand], args: impl Iterator<Item = OsString>) -> Vec<String> {
    let flags::CommandLine { action, settings, .. } = flags::read(subcommands, args.collect());
    let values = settings.entries.into_iter().filter(|entry| entry.id.row().secret).flat_map(|entry| entry.args);
    let mut secrets: Vec<String> = values.filter(|word| !word.is_empty()).collect();
    if let CliAction::Subcommand(call) = action
        && let SettingsUse::InAddresses(names) = call.row.settings
    {
        let addresses = names.iter().filter_map(|name| call.matches.get_one::<String>(name));
        secrets.extend(addresses.filter(|address| address.contains('@')).cloned());
    }
    secrets
}

/// The invocation of a subcommand that reads no settings. An error among them may be a mistyped flag of the subcommand.
fn without_settings(
    call: SubcommandCall,
    flags: ParsedSource,
    machine: &HostResources,
) -> Result<Invocation, ConfigErrors> {
    let mut errors = flags.errors;
    if let SettingsUse::InAddresses(_) = call.row.settings {
        let name = (call.row.flags)().get_name().to_owned();
        let problem = format!("larder {name} has no settings; write the login and TLS in each address");
        errors.extend(flags.entries.iter().map(|entry| ConfigError::new(&entry.source, problem.as_str())));
    }
    if !errors.is_empty() {
        return Err(ConfigErrors { errors });
    }
    Ok(Invocation::Subcommand(call, Box::new(Config::new(checked::SettingValues::defaults(machine)))))
}

fn interpret(
    machine: HostResources,
    command_line: flags::CommandLine,
    env: Vec<(OsString, OsString)>,
) -> Result<Invocation, ConfigErrors> {
    let action = match command_line.action {
        CliAction::Print(text) => return Ok(Invocation::Print(text)),
        CliAction::Subcommand(call) if call.row.settings != SettingsUse::Read => {
            return without_settings(call, command_line.settings, &machine);
        }
        action => action,
    };
    if command_line.settings.errors.iter().any(|error| error.about == ErrorSubject::Command) {
        return Err(ConfigErrors { errors: command_line.settings.errors });
    }
    let (variables, named) = raw::variables(env.into_iter());
    let (mut parsed, file) = command_line.file.or(named).map_or_else(Default::default, |path| read_file(&path));
    if command_line.is_for_redis && file.is_none() {
        parsed.entries.insert(0, RawSetting::redis_policy());
    }
    parsed.append(variables);
    parsed.append(command_line.settings);

    let ParsedSource { entries, mut errors, mut notices, empty_secrets } = parsed;
    let raw = RawConfig { entries, file };
    let (values, invalid_values) = checked::check(&raw, &machine);
    errors.extend(invalid_values);
    if errors.is_empty() && matches!(action, CliAction::Run | CliAction::Explain { .. }) {
        errors.extend(checked::inconsistent_sites(&raw, &values));
        errors.extend(checked::unusable_sentinel(&raw, &values));
    }
    if matches!(action, CliAction::Run) {
        let (refused, ignored) = empty_secrets::check(&empty_secrets, &raw, &Config::new(values.clone()));
        errors.extend(refused);
        notices.extend(ignored);
    }
    if !errors.is_empty() {
        return Err(ConfigErrors { errors });
    }
    if let CliAction::Explain { name, json } = action {
        let printed = explain::explain(name.as_deref(), json, &values, &raw);
        return printed.map(Invocation::Print).map_err(|error| ConfigErrors { errors: vec![error] });
    }
    if let CliAction::Subcommand(call) = action {
        return Ok(Invocation::Subcommand(call, Box::new(Config::new(values))));
    }
    notices.extend(checked::notices(&raw, &values, &machine));
    Ok(Invocation::Run(Box::new(NodeConfig { config: Config::new(values), raw, machine, notices })))
}

/// Reads a configuration file. The path `-` means a `redis.conf` from standard input.
fn read_file(path: &OsStr) -> (ParsedSource, Option<ConfigFile>) {
    let path = Path::new(path);
    if path == Path::new("-") {
        let read = text_file::read_raw_from(std::io::stdin());
        let path = Path::new("(standard input)");
        let parsed = match read.map(|bytes| raw::decode(path, &bytes)) {
            Err(error) => unreadable(path, &error),
            Ok(Err(error)) => ParsedSource { errors: vec![error], ..ParsedSource::default() },
            Ok(Ok(text)) => {
                rewrite::read_text(&ConfigFile { path: path.to_owned(), format: ConfigFormat::RedisConf }, &text)
            }
        };
        return (parsed, None);
    }
    if is_snapshot(path) {
        return (start_from(path), None);
    }
    match text_file::read_raw(path).map(|bytes| raw::decode(path, &bytes)) {
        Err(error) => (unreadable(path, &error), None),
        Ok(Err(error)) => (ParsedSource { errors: vec![error], ..ParsedSource::default() }, None),
        Ok(Ok(text)) => {
            let file = ConfigFile { path: path.to_owned(), format: format_of(path, &text) };
            let parsed = rewrite::read_text(&file, &text);
            // The node may change its working directory before it rewrites the file.
            let path = std::path::absolute(path).unwrap_or(file.path);
            (parsed, Some(ConfigFile { path, format: file.format }))
        }
    }
}

/// Whether the file is an RDB file instead of a configuration, by its extension or its first bytes.
fn is_snapshot(path: &Path) -> bool {
    const MAGIC: [&[u8]; 2] = [b"REDIS0", b"VALKEY"];
    let mut head = [0; 6];
    path.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("rdb"))
        // A pipe can be read only once.
        || path.is_file() && std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut head)).is_ok()
            && MAGIC.contains(&&head[..])
}

/// Treats an RDB file in place of a configuration file as the setting `load`.
fn start_from(path: &Path) -> ParsedSource {
    let id = table::find("load").expect("it has a row");
    let source = SettingSource::File { path: Arc::new(path.to_owned()), line: 1, key: "load".to_owned() };
    let args = vec![path.to_string_lossy().into_owned()];
    ParsedSource { entries: vec![RawSetting { id, args, source }], ..ParsedSource::default() }
}

fn unreadable(path: &Path, error: &std::io::Error) -> ParsedSource {
    let error = ConfigError::new(path.display(), format!("cannot read the configuration file: {error}"));
    ParsedSource { errors: vec![error], ..ParsedSource::default() }
}

/// The format of a configuration file: by its extension, or else by its first relevant line.
fn format_of(path: &Path, text: &str) -> ConfigFormat {
    let toml_like = |line: &str| {
        let key = line.split(['=', ' ', '\t', '"', '\'']).next().unwrap_or_default();
        line.starts_with('[') || line[key.len()..].trim_start().starts_with('=')
    };
    match path.extension().and_then(OsStr::to_str) {
        Some("toml") => ConfigFormat::Toml,
        Some("conf") => ConfigFormat::RedisConf,
        _ => {
            let first = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'));
            if first.is_some_and(toml_like) { ConfigFormat::Toml } else { ConfigFormat::RedisConf }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: HostResources = HostResources { memory: 8 << 30, cores: 4 };

    fn start(args: &[&str], env: &[(&str, &str)]) -> Result<Invocation, ConfigErrors> {
        let args = std::iter::once("larder").chain(args.iter().copied()).map(OsString::from);
        read_on_host(MACHINE, args, env.iter().map(|(name, value)| (name.into(), value.into())))
    }

    fn run(args: &[&str], env: &[(&str, &str)]) -> NodeConfig {
        match start(args, env) {
            Ok(Invocation::Run(run)) => *run,
            other => panic!("{args:?}: {other:?}"),
        }
    }

    fn refused(args: &[&str]) -> String {
        start(args, &[]).expect_err(&args.join(" ")).to_string()
    }

    /// A file with a given text. It is deleted on drop.
    struct TempFile(std::path::PathBuf);

    impl TempFile {
        fn new(name: &str, text: &str) -> TempFile {
            let path = std::env::temp_dir().join(format!("larder-config-{}-{name}", std::process::id()));
            std::fs::write(&path, text).unwrap();
            TempFile(path)
        }

        fn path(&self) -> &str {
            self.0.to_str().unwrap()
        }
    }

    impl Drop for TempFile {
        fn drop(&mut self) {
            drop(std::fs::remove_file(&self.0));
        }
    }

    #[test]
    fn without_arguments_the_defaults_apply() {
        let run = run(&[], &[]);
        assert_eq!(run.config, Config::new(checked::SettingValues::defaults(&MACHINE)));
        assert!(run.notices.is_empty() && run.raw.file.is_none());
    }

    #[test]
    fn flags_override_variables_and_variables_override_files() {
        let file = TempFile::new("order.toml", "[network]\nport = 1\ntimeout = 1\n[clients]\nmaxclients = 1\n");
        let env = [("LARDER_PORT", "2"), ("LARDER_TIMEOUT", "2")];
        let run = run(&[file.path(), "--port", "3"], &env);
        assert_eq!((run.config.port, run.config.maxclients), (3, 1));
        assert_eq!(run.config.timeout, Some(std::time::Duration::from_secs(2)));
        assert_eq!(run.raw.file.as_ref().map(|file| file.format), Some(ConfigFormat::Toml));
    }

    #[test]
    fn a_redis_conf_is_accepted() {
        let text = "bind 127.0.0.1 -::1\nprotected-mode yes\nport 7000\nsave 3600 1\nsave 300 100\nactivedefrag yes\n\
                    maxmemory 100mb\nmaxmemory-policy allkeys-lfu\nclient-output-buffer-limit pubsub 32mb 8mb 60\n";
        let file = TempFile::new("redis.conf", text);
        let run = run(&[file.path()], &[]);
        assert_eq!((run.config.port, run.config.maxmemory), (7000, Bytes(100 << 20)));
        assert_eq!(run.config.maxmemory_policy, EvictionPolicy::AllkeysLfu);
        assert_eq!(run.notices.len(), 1, "{:?}", run.notices);
        assert!(run.notices[0].contains(":6: activedefrag: 'activedefrag' is accepted but has no effect."));
    }

    #[test]
    fn unknown_settings_of_a_redis_conf_are_errors() {
        let file = TempFile::new("unknown.conf", "port 7000\nnew-in-redis-9 yes\n");
        let text = refused(&[file.path()]);
        assert!(text.contains(":2: new-in-redis-9: there is no such setting"), "{text}");
    }

    #[test]
    fn a_configuration_for_redis_gets_its_policy() {
        let policy = |args: &[&str]| run(args, &[]).config.maxmemory_policy;
        let (conf, toml) = (TempFile::new("policy.conf", "maxmemory 32mb\n"), TempFile::new("policy.toml", ""));
        assert_eq!(policy(&[conf.path()]), EvictionPolicy::Noeviction);
        assert_eq!(policy(&["redis-server", "--maxmemory", "32mb"]), EvictionPolicy::Noeviction);
        assert_eq!(policy(&[conf.path(), "--maxmemory-policy", "allkeys-lru"]), EvictionPolicy::AllkeysLru);
        let variable = [("LARDER_MAXMEMORY_POLICY", "allkeys-lru")];
        assert_eq!(run(&["redis-server"], &variable).config.maxmemory_policy, EvictionPolicy::AllkeysLru);
        let linked = read_on_host(MACHINE, std::iter::once("/usr/bin/valkey-server".into()), std::iter::empty());
        let Ok(Invocation::Run(linked)) = linked else { panic!("{linked:?}") };
        assert_eq!(linked.config.maxmemory_policy, EvictionPolicy::Noeviction);
        let packaged = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../packaging/debian/larder.conf");
        let default = Config::new(checked::SettingValues::defaults(&MACHINE)).maxmemory_policy;
        assert_eq!(policy(&["--maxmemory", "32mb"]), default);
        assert_eq!(policy(&["redis-server", toml.path()]), default);
        assert_eq!(policy(&[packaged.to_str().unwrap()]), default);
        let Ok(Invocation::Print(text)) = start(&[conf.path(), "config", "explain", "maxmemory-policy"], &[]) else {
            panic!("it is not explained")
        };
        assert!(text.text(false).contains("value     noeviction\n  from      default of Redis\n"), "{text:?}");
    }

    #[test]
    fn a_snapshot_may_replace_the_configuration_file() {
        for name in ["dump.rdb", "other"] {
            let file = TempFile::new(name, "REDIS0011");
            let run = run(&[file.path(), "--port", "7000"], &[]);
            assert_eq!(run.config.load.as_deref(), Some(Path::new(file.path())));
            assert_eq!(run.config.port, 7000);
            assert!(run.raw.file.is_none());
        }
    }

    #[test]
    fn a_variable_may_name_the_file() {
        let file = TempFile::new("variable.conf", "port 7000\n");
        assert_eq!(run(&[], &[("LARDER_CONFIG", file.path())]).config.port, 7000);
    }

    #[test]
    fn errors_of_all_sources_are_reported_together() {
        let file = TempFile::new("wrong.toml", "[memory]\nmaxmemory = \"lots\"\nmaxmemory-polcy = \"noeviction\"\n");
        let error = start(&[file.path(), "--prot", "1"], &[("LARDER_WORKERS", "0")]).unwrap_err();
        assert_eq!(error.errors.len(), 4);
        let text = error.to_string();
        for part in [
            "the configuration has errors:\n",
            "wrong.toml:2: memory.maxmemory: found 'lots': argument must be a memory value; allowed: bytes, or",
            "wrong.toml:3: memory.maxmemory-polcy: there is no such setting; did you mean maxmemory-policy?",
            "LARDER_WORKERS: found '0': argument must be between 1 and 1024 inclusive; allowed: 1 to 1024",
            "--prot: there is no such setting; did you mean --port?",
        ] {
            assert!(text.contains(part), "{part}\n--- is not in\n{text}");
        }
    }

    #[test]
    fn a_missing_file_is_reported() {
        let text = refused(&["/nowhere/node.toml"]);
        assert!(text.contains("/nowhere/node.toml: cannot read the configuration file: No such file"), "{text}");
    }

    #[test]
    fn a_node_listens_on_all_addresses_unless_it_is_in_a_cluster() {
        let binds = |args: &[&str]| run(args, &[]).config.values().get_by_name("bind").text();
        assert_eq!(binds(&["--requirepass", "x"]), "* -::*");
        assert_eq!(binds(&["--cluster-enabled", "yes"]), "127.0.0.1 -::1");
        assert_eq!(binds(&["--join", "10.0.0.1:7000", "--bind", "10.0.0.2"]), "10.0.0.2");
        let embedded = |settings: &[(&str, &str)]| NodeConfig::embedded(settings.iter().copied()).unwrap().config.bind;
        assert_eq!(embedded(&[("port", "7000")]), BindAddress::LOOPBACK);
        assert_eq!(embedded(&[]), []);
    }

    #[test]
    fn a_pattern_as_the_prefix_of_a_rule_is_an_error() {
        let error = NodeConfig::embedded([("rule", "hot:* lease on")]).map(drop).unwrap_err().to_string();
        assert!(error.contains("'hot:*' is a pattern, but rules take a prefix: use 'hot:'"), "{error}");
    }

    #[test]
    fn rules_of_all_sources_merge_by_prefix() {
        let lines = |node: NodeConfig| node.config.rule.iter().map(RuleLine::line).collect::<Vec<_>>();
        let merged = lines(run(&["--rule", "a: lease on lease-wait 2s ttl-jitter 20%", "--rule", "b: lease on"], &[]));
        let parts = ["a: lease on ttl-jitter 10%", "b: lease on", "a: lease-wait 2s", "a: ttl-jitter 20%"];
        assert_eq!(lines(run(&parts.map(|part| ["--rule", part]).concat(), &[])), merged);
        let conf = TempFile::new("merged.conf", &parts.map(|part| format!("rule {part}\n")).concat());
        assert_eq!(lines(run(&[conf.path()], &[])), merged);
        assert!(run(&[conf.path()], &[]).notices.is_empty());
        let both = run(&[conf.path(), "--rule", "a: ttl-jitter 5%", "--rule", "c: evict off"], &[]);
        let expected = ["a: lease on lease-wait 2s ttl-jitter 5%", "b: lease on", "c: evict off"];
        assert_eq!(lines(both), lines(run(&expected.map(|rule| ["--rule", rule]).concat(), &[])));
        assert_eq!(lines(run(&[conf.path(), "--rule", "", "--rule", "c: evict off"], &[])), ["c: evict off"]);
        assert!(refused(&["--rule", "a: lease on", "--rule", "a: leas off"]).contains("no field 'leas'"));
    }

    #[test]
    fn site_peers_come_from_every_source() {
        let peers = |node: NodeConfig| node.config.site_peer.iter().map(SitePeer::to_string).collect::<Vec<_>>();
        let both = ["west a:1 [::1]:2", "north b:3"];
        assert_eq!(peers(run(&["--site", "east", "--site-peer", both[0], "--site-peer", "north", "b:3"], &[])), both);
        let env = [("LARDER_SITE", "east"), ("LARDER_SITE_PEER", "west a:1 [::1]:2, north b:3")];
        assert_eq!(peers(run(&[], &env)), both);
        for (name, text) in [
            ("sites.conf", "site east\nsite-peer west a:1 [::1]:2\nsite-peer \"north b:3\"\n"),
            ("sites.toml", "[sites]\nsite = 'east'\nsite-peer = ['west a:1 [::1]:2', 'north b:3']\n"),
        ] {
            let file = TempFile::new(name, text);
            assert_eq!(peers(run(&[file.path()], &[])), both);
            assert_eq!(peers(run(&[file.path(), "--site-peer", "south c:4"], &[])), ["south c:4"]);
        }
    }

    #[test]
    fn settings_of_sites_must_fit_together() {
        for (args, expected) in [
            ("--site a.b", "'a.b' is not the name of a site"),
            ("--site-peer west h:1", "own site has no name; set site"),
            ("--site east --site-peer east h:1", "'east' is this node's own site"),
            ("--site east --site-peer west h:1 --site-peer west h:2", "there is already a site 'west'"),
            ("--site east --site-peer a h:1 b h:2 c h:3 d h:4", "at most 3 peers"),
            ("--rule a: sites replicate --rule b: lease on", "'a: sites replicate': this node belongs to no site"),
            ("--site-memory 63kb", "0, or at least 64kb"),
        ] {
            let error = refused(&args.split(' ').collect::<Vec<_>>());
            assert!(error.contains(expected), "{args}: {error}");
        }
        let node = run(&["--site", "east", "--rule", "a: sites replicate", "--site-memory", "64kb"], &[]);
        assert_eq!(node.config.site_memory, Bytes(64 << 10));
    }

    #[test]
    fn unlikely_memory_limits_cause_notices() {
        let notices = |size: &str| run(&["--maxmemory", size], &[]).notices;
        assert_eq!(
            notices("100"),
            ["--maxmemory: the limit is only 100 bytes; a number without a unit is in bytes, so use 100mb for MiB"]
        );
        assert_eq!(
            notices("900gb"),
            ["--maxmemory: the limit is 900.0 GiB, but the machine or container has 8.0 GiB; the system may kill the \
              node before it evicts keys"]
        );
        for size in ["0", "1mb", "100%", "8gb"] {
            assert!(notices(size).is_empty(), "{size}");
        }
    }

    #[test]
    fn a_node_without_a_listener_is_rejected() {
        assert!(refused(&["--port", "0"]).contains("port 0 would make the node unreachable"));
    }

    #[test]
    fn explain_shows_effective_settings() {
        let Ok(Invocation::Print(text)) = start(&["config", "explain", "port", "--port", "7000"], &[]) else {
            panic!()
        };
        let text = text.text(false);
        assert!(text.contains("7000") && text.contains("--port"), "{text}");
        assert!(refused(&["config", "explain", "prot"]).contains("did you mean port?"));
    }

    #[test]
    fn formats_are_detected_from_the_text() {
        let format = |text| format_of(Path::new("node"), text);
        assert_eq!(format("# hello\n\n[network]\n"), ConfigFormat::Toml);
        assert_eq!(format("port = 1"), ConfigFormat::Toml);
        assert_eq!(format("port=1"), ConfigFormat::Toml);
        assert_eq!(format("port 1"), ConfigFormat::RedisConf);
        assert_eq!(format("requirepass a=b"), ConfigFormat::RedisConf);
        assert_eq!(format(""), ConfigFormat::RedisConf);
        assert_eq!(format_of(Path::new("a.conf"), "port = 1"), ConfigFormat::RedisConf);
    }

    #[test]
    fn the_two_example_sites_name_each_other() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../cluster-configs/two-sites");
        let [east, west] =
            ["east.toml", "west.toml"].map(|file| run(&[folder.join(file).to_str().unwrap()], &[]).config);
        for (own, other) in [(&east, &west), (&west, &east)] {
            let addresses = vec![("127.0.0.1".to_owned(), other.port)];
            assert_eq!(own.site_peer, [SitePeer { name: other.site.clone(), addresses }]);
        }
        assert_eq!(east.rule, west.rule);
    }

    #[test]
    fn every_ready_made_node_protects_the_same_prefix() {
        let line = "cache: lease on stale-while-revalidate 30s ttl-jitter 10% absent-value (none) negative-ttl 30s";
        let rule = RuleLine::parse(&line.split(' ').collect::<Vec<_>>()).unwrap();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../cluster-configs");
        for setup in ["solo", "three", "six", "sentinel", "two-sites"] {
            for file in std::fs::read_dir(root.join(setup)).unwrap() {
                let path = file.unwrap().path();
                let config = run(&[path.to_str().unwrap()], &[]).config;
                assert!(config.rule.contains(&rule), "{path:?}");
                assert!(config.warm || config.cluster_replicas > 0, "{path:?} starts cold");
            }
        }
    }

    #[test]
    fn the_example_file_is_valid() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../cluster-configs/solo/node.toml");
        let run = run(&[path.to_str().unwrap()], &[]);
        assert!(run.notices.is_empty(), "{:?}", run.notices);
        assert_eq!(run.config.port, 6379);
    }
}
