//! Settings as the user wrote them, with their sources, before validation.

use super::table::{self, Setting, SettingId};
use super::{no_effect, quoting, suggest};
use larder_base::{secret, text_file};
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingSource {
    /// A line of a configuration file, counted from 1.
    File { path: Arc<PathBuf>, line: usize, key: String },
    /// An environment variable.
    Variable(String),
    /// A flag, without its dashes.
    Flag(String),
    /// The default of Redis, in a configuration that was written for it.
    RedisDefault,
}

impl SettingSource {
    /// Flags override variables, and variables override files.
    pub fn precedence(&self) -> u8 {
        match self {
            SettingSource::RedisDefault | SettingSource::File { .. } => 0,
            SettingSource::Variable(_) => 1,
            SettingSource::Flag(_) => 2,
        }
    }
}

impl fmt::Display for SettingSource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SettingSource::File { path, line, key } => write!(out, "{}:{line}: {key}", path.display()),
            SettingSource::Variable(name) => out.write_str(name),
            SettingSource::Flag(name) => write!(out, "--{name}"),
            SettingSource::RedisDefault => out.write_str("default of Redis"),
        }
    }
}

/// The value of a setting as the user wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawSetting {
    pub id: SettingId,
    /// The arguments. An empty value is one empty argument.
    pub args: Vec<String>,
    pub source: SettingSource,
}

impl RawSetting {
    /// The entry that precedes a configuration which was written for Redis. Its author relies on no key being evicted,
    /// unless it names a policy.
    pub(super) fn redis_policy() -> RawSetting {
        let id = table::find("maxmemory-policy").expect("the table has this row");
        RawSetting { id, args: vec!["noeviction".to_owned()], source: SettingSource::RedisDefault }
    }
}

/// The format of a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigFormat {
    /// `node.toml`, Larder's own format.
    Toml,
    /// `redis.conf`.
    RedisConf,
}

/// The configuration file of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigFile {
    pub path: PathBuf,
    pub format: ConfigFormat,
}

impl ConfigFile {
    /// Whether the file counts as written for Redis. The `larder.conf` of the packages only has the same syntax.
    pub(super) fn is_for_redis(&self) -> bool {
        self.format == ConfigFormat::RedisConf && !self.path.ends_with("larder.conf")
    }
}

/// Everything that the user wrote, in ascending order of precedence: the last entry for a setting wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawConfig {
    pub entries: Vec<RawSetting>,
    /// The configuration file. `None` without one, or if it was read from standard input.
    pub file: Option<ConfigFile>,
}

impl RawConfig {
    /// The entries for one setting, in ascending order of precedence.
    pub fn of(&self, id: SettingId) -> impl DoubleEndedIterator<Item = &RawSetting> {
        self.entries.iter().filter(move |entry| entry.id == id)
    }

    /// Whether the user has set a setting, even to its default.
    pub fn is_set(&self, name: &str) -> bool {
        table::find(name).is_some_and(|id| self.source_of(id).is_some())
    }

    /// The source of the effective value. `None` if it is the default.
    pub fn source_of(&self, id: SettingId) -> Option<&SettingSource> {
        self.of(id).next_back().map(|entry| &entry.source)
    }
}

/// The result of reading one source.
#[derive(Debug, Default)]
pub struct ParsedSource {
    pub entries: Vec<RawSetting>,
    pub errors: Vec<ConfigError>,
    /// Messages for the log.
    pub notices: Vec<String>,
    /// Variables of secret settings that are set but empty, with their names.
    pub empty_secrets: Vec<(SettingId, String)>,
}

impl ParsedSource {
    /// Appends the result of another source.
    pub fn append(&mut self, mut other: ParsedSource) {
        self.entries.append(&mut other.entries);
        self.errors.append(&mut other.errors);
        self.notices.append(&mut other.notices);
        self.empty_secrets.append(&mut other.empty_secrets);
    }
}

/// An error in what the user wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The location, such as `node.toml:3: memory.maxmemory`.
    pub location: String,
    /// The problem, as a sentence without a full stop.
    pub problem: String,
    /// How to correct it.
    pub hint: Option<String>,
    /// What the error is about.
    pub about: ErrorSubject,
}

/// What a [`ConfigError`] is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorSubject {
    /// A setting or a file.
    Setting,
    /// A command such as `larder top`.
    Command,
}

impl ConfigError {
    /// An error without a hint.
    pub fn new(location: impl fmt::Display, problem: impl Into<String>) -> ConfigError {
        ConfigError {
            location: location.to_string(),
            problem: problem.into(),
            hint: None,
            about: ErrorSubject::Setting,
        }
    }

    /// A name that is not a setting. The hint suggests a similar name after `prefix`, which is `--` for flags.
    pub fn unknown_setting(location: impl fmt::Display, name: &str, prefix: &str) -> ConfigError {
        let hint = similar_setting(name).map(|similar| format!("did you mean {prefix}{similar}?"));
        ConfigError { hint, ..ConfigError::new(location, "there is no such setting") }
    }

    /// A value that the setting does not accept.
    pub fn invalid_value(entry: &RawSetting, problem: &str) -> ConfigError {
        let row = entry.id.row();
        let found = if row.secret { "a secret".to_owned() } else { format!("'{}'", entry.args.join(" ")) };
        ConfigError {
            location: entry.source.to_string(),
            problem: format!("found {found}: {problem}"),
            hint: Some(format!("allowed: {}", row.kind.allowed())),
            about: ErrorSubject::Setting,
        }
    }
}

/// The name of a setting that may be meant by a misspelled name.
pub fn similar_setting(name: &str) -> Option<&'static str> {
    suggest::nearest(name, SettingId::all().flat_map(|id| id.row().names()))
}

/// Whether an unknown name may be meant as a setting that protects the node. Ignoring it would leave the node open.
fn resembles_protection(name: &str) -> bool {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let protects = |id: SettingId| {
        let row = id.row();
        // Any other port is similar to that of TLS.
        let is_about_tls = row.table == "tls" && row.name != "tls-port";
        row.secret
            || row.table == "security"
            || is_about_tls
            || ["bind", "protected-mode", "unixsocketperm"].contains(&row.name)
    };
    ["acl-", "ssl-", "tls-"].into_iter().any(|start| name.starts_with(start))
        || similar_setting(&name).and_then(table::find).is_some_and(protects)
}

impl fmt::Display for ConfigError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.location, self.problem)?;
        match &self.hint {
            Some(hint) => write!(out, "; {hint}"),
            None => Ok(()),
        }
    }
}

/// The text of the configuration file at `path`. The error names the line that is not text.
pub(super) fn decode(path: &Path, bytes: &[u8]) -> Result<String, ConfigError> {
    text_file::decode(bytes)
        .map_err(|error| ConfigError::new(format_args!("{}:{}", path.display(), error.line), error.problem.to_string()))
}

/// Splits a text with all arguments of a setting, as in an environment variable, a flag or a TOML string.
pub fn split_args(id: SettingId, text: &str) -> Result<Vec<String>, quoting::SplitError> {
    if !id.row().kind.takes_many_args() || text.is_empty() {
        return Ok(vec![text.to_owned()]);
    }
    quoting::split(text)
}

/// Reads the environment variables that start with `LARDER_`.
///
/// An empty variable counts as not set, because container templates omit variables that way. Those of secrets are noted
/// in [`ParsedSource::empty_secrets`]. Scripts and origins have variables with this prefix too, so an unknown one is an
/// error only if it is a mistyped setting or about security. Those that Kubernetes sets for a service
/// such as `larder` or `larder-admin` are ignored: `LARDER_SERVICE_HOST`, `LARDER_ADMIN_PORT=tcp://...` and others.
pub fn variables(env: impl Iterator<Item = (OsString, OsString)>) -> (ParsedSource, Option<OsString>) {
    let (mut parsed, mut file) = (ParsedSource::default(), None);
    for (name, value) in env {
        let Some(name) = name.to_str().filter(|name| name.starts_with("LARDER_")) else {
            continue;
        };
        let setting = name.strip_suffix("_FILE").unwrap_or(name);
        match setting_of_variable(setting).filter(|id| id.row().secret) {
            Some(id) if value.is_empty() => parsed.empty_secrets.push((id, name.to_owned())),
            Some(id) => match read_secret(name, value) {
                Ok(text) => {
                    if name != setting && !id.row().kind.takes_many_args() {
                        parsed
                            .notices
                            .extend(secret::invisible_part(&text).map(|why| format!("{name}: the file {why}")));
                    }
                    variable(setting, text.into(), &mut parsed);
                }
                Err(error) => parsed.errors.push(error),
            },
            None if value.is_empty() => {}
            None if name == "LARDER_CONFIG" => file = Some(value),
            None => variable(name, value, &mut parsed),
        }
    }
    // Environment variables have no defined order.
    parsed.entries.sort_by_key(|entry| entry.id);
    (parsed, file)
}

fn setting_of_variable(name: &str) -> Option<SettingId> {
    SettingId::all().find(|id| id.row().names().any(|known| Setting::variable(known) == name))
}

/// The secret in a variable, or in the file that `LARDER_..._FILE` names, as container platforms provide secrets.
fn read_secret(name: &str, value: OsString) -> Result<String, ConfigError> {
    let is_file = name.ends_with("_FILE");
    let (text, place) = if is_file {
        let path = value.to_string_lossy();
        let text = text_file::read_secret(Path::new(&value));
        let text = text.map_err(|error| ConfigError::new(name, format!("cannot read {path}: {error}")))?;
        (text, format!("the file {path}"))
    } else {
        let text = value.into_string().map_err(|_| ConfigError::new(name, "its value is not UTF-8"))?;
        (text, "the variable".to_owned())
    };
    // Other nodes and clients get the same variable, so its line ends are part of the secret.
    let secret = secret::from_text(&text).map(|trimmed| if is_file { trimmed } else { text.as_str() });
    secret.map(str::to_owned).ok_or_else(|| ConfigError {
        hint: Some("put the secret into it, or unset the variable".to_owned()),
        ..ConfigError::new(name, format!("{place} is empty, or has only white space"))
    })
}

fn variable(name: &str, value: OsString, parsed: &mut ParsedSource) {
    match (setting_of_variable(name), value.to_str()) {
        (Some(_), Some(text)) if is_service_address(name, text) => {
            parsed.notices.push(format!("{name}={text} is ignored: it looks like what Kubernetes sets for a service"));
        }
        (Some(id), Some(text)) => {
            let source = SettingSource::Variable(name.to_owned());
            match split_args(id, text) {
                Ok(args) => parsed.entries.push(RawSetting { id, args, source }),
                Err(problem) => parsed.errors.push(ConfigError::new(source, problem.to_string())),
            }
        }
        (Some(_), None) => parsed.errors.push(ConfigError::new(name, "its value is not UTF-8")),
        (None, Some(text)) if is_service_address(name, text) || is_service_detail(name) => {}
        (None, _) => unknown_variable(name, parsed),
    }
}

fn unknown_variable(name: &str, parsed: &mut ParsedSource) {
    if let Some(meant) = mistyped_variable(name) {
        let hint = Some(format!("did you mean {meant}?"));
        parsed.errors.push(ConfigError { hint, ..ConfigError::new(name, "there is no such setting") });
    } else if is_unknown_protection(name) {
        let problem = "there is no such setting, and ignoring it may leave the node open; correct or unset it";
        parsed.errors.push(ConfigError::new(name, problem));
    } else {
        parsed.notices.push(format!("{name} is ignored: there is no such setting"));
    }
}

/// The variable from which an unknown one differs only by a typo, or by a `_FILE` that only secrets may have.
fn mistyped_variable(variable: &str) -> Option<String> {
    /// With more, `LARDER_SHOP_PASSWORD` of an origin would count as `LARDER_SITE_PASSWORD`.
    const EDITS_MAX: usize = 2;
    // Scripts name the program with this, and do not mean `LARDER_BIND`.
    let typo = variable.strip_prefix("LARDER_").filter(|name| *name != "BIN")?.replace('_', "-");
    let mut names = vec!["config".to_owned()];
    for row in table::SETTINGS.iter() {
        for name in row.names() {
            names.push(name.replace('_', "-"));
            if row.secret {
                names.push(format!("{name}-file"));
            }
        }
    }
    let nearest = |typo: &str| suggest::nearest_within(typo, EDITS_MAX, names.iter().map(String::as_str));
    let meant = nearest(&typo).or_else(|| nearest(typo.strip_suffix("-FILE")?))?;
    Some(Setting::variable(meant))
}

/// Scripts and origins have variables of their own, such as `LARDER_BIN` and `LARDER_SHOP_PASSWORD`.
fn is_unknown_protection(variable: &str) -> bool {
    // `LARDER_SECURITY_REQUIREPASS` follows the layout of a TOML file.
    let name = variable.trim_start_matches("LARDER_").trim_start_matches("SECURITY_").replace('_', "-");
    let may_be_foreign = name.len() <= 5 || name.ends_with("PASSWORD");
    !may_be_foreign && no_effect::notice_of_other_server(&name).is_none() && resembles_protection(&name)
}

/// Whether a variable has the address of a service, as Kubernetes and Docker's links set it.
fn is_service_address(name: &str, value: &str) -> bool {
    name.ends_with("_PORT") && ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme))
}

/// Whether a name is like `..._SERVICE_HOST`, `..._PORT_6379_TCP_ADDR`, or `..._NAME` and `..._ENV_...` of a link.
fn is_service_detail(name: &str) -> bool {
    let has_port_number =
        name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|first: char| first.is_ascii_digit()));
    let is_of_link = name.ends_with("_NAME") || name.contains("_ENV_");
    has_port_number || is_of_link || name.ends_with("_SERVICE_HOST") || name.contains("_SERVICE_PORT")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> ParsedSource {
        variables(pairs.iter().map(|(name, value)| (name.into(), value.into()))).0
    }

    #[test]
    fn secrets_may_be_in_files() {
        let path = std::env::temp_dir().join(format!("larder-secret-{}", std::process::id()));
        std::fs::write(&path, "hush \n").unwrap();
        let path = path.to_str().unwrap();
        let parsed = read(&[("LARDER_REQUIREPASS_FILE", path), ("LARDER_MASTERAUTH_FILE", "/none")]);
        std::fs::remove_file(path).unwrap();
        assert_eq!(
            (parsed.entries[0].id.row().name, &parsed.entries[0].args[..]),
            ("requirepass", &["hush ".to_owned()][..])
        );
        assert!(parsed.notices[0].starts_with("LARDER_REQUIREPASS_FILE: the file ends with white space"));
        assert!(parsed.errors[0].to_string().starts_with("LARDER_MASTERAUTH_FILE: cannot read /none: "));
    }

    #[test]
    fn variables_name_settings() {
        let parsed = read(&[("HOME", "/root"), ("LARDER_SAVE", "900 1"), ("LARDER_PORT", "7000"), ("LARDER_DIR", "")]);
        let found: Vec<_> = parsed.entries.iter().map(|entry| (entry.id.row().name, entry.args.join("|"))).collect();
        assert_eq!(found, [("port", "7000".to_owned()), ("save", "900|1".to_owned())]);
        assert!(parsed.errors.is_empty() && parsed.notices.is_empty());
    }

    #[test]
    fn mistyped_variables_are_errors() {
        for (name, meant) in [
            ("APENDONLY", "APPENDONLY"),
            ("PROT", "PORT"),
            ("MAX_MEMORY_POLICY", "MAXMEMORY_POLICY"),
            ("appendonly", "APPENDONLY"),
            ("REQUIREPAS_FILE", "REQUIREPASS_FILE"),
            ("CONFIG_FILE", "CONFIG"),
        ] {
            let errors = read(&[(format!("LARDER_{name}").as_str(), "1")]).errors;
            let expected = format!("LARDER_{name}: there is no such setting; did you mean LARDER_{meant}?");
            assert_eq!(errors.iter().map(ConfigError::to_string).collect::<Vec<_>>(), [expected]);
        }
    }

    #[test]
    fn a_password_under_the_name_of_its_table_is_an_error() {
        let errors = read(&[("LARDER_SECURITY_REQUIREPASS", "hush")]).errors;
        assert!(errors.len() == 1 && errors[0].problem.contains("may leave the node open"), "{errors:?}");
    }

    #[test]
    fn variables_of_other_programs_cause_notices() {
        for name in ["BIN", "URL", "HOST", "SERVER", "IMAGE", "VERSION", "PASSWORD", "SHOP_PASSWORD", "TEST_SEED"] {
            let parsed = read(&[(format!("LARDER_{name}").as_str(), "1")]);
            assert!(parsed.errors.is_empty(), "{:?}", parsed.errors);
            assert_eq!(parsed.notices, [format!("LARDER_{name} is ignored: there is no such setting")]);
        }
    }

    #[test]
    fn kubernetes_variables_are_ignored() {
        let parsed = read(&[
            ("LARDER_PORT", "tcp://10.0.0.7:6379"),
            ("LARDER_PORT_6379_TCP_ADDR", "10.0.0.7"),
            ("LARDER_SERVICE_HOST", "10.0.0.7"),
        ]);
        assert!(parsed.entries.is_empty() && parsed.errors.is_empty());
        assert_eq!(parsed.notices.len(), 1);
    }

    #[test]
    fn no_name_of_a_service_changes_a_setting() {
        for service in ["CLUSTER", "ADMIN", "MEMCACHED", "TLS", "BUS", "CLUSTER_ANNOUNCE", "NODES"] {
            let variables = [
                ("PORT", "tcp://10.0.0.7:6379"),
                ("PORT", "udp://10.0.0.7:6379"),
                ("PORT_6379_TCP", "tcp://10.0.0.7:6379"),
                ("PORT_6379_TCP_PORT", "6379"),
                ("SERVICE_HOST", "10.0.0.7"),
                ("SERVICE_PORT_REDIS", "6379"),
                ("NAME", "/web/larder"),
                ("ENV_LARDER_REQUIREPASS_FILE", "/run/secrets/password"),
            ];
            for (suffix, value) in variables {
                let name = format!("LARDER_{service}_{suffix}");
                let parsed = read(&[(name.as_str(), value)]);
                assert!(parsed.entries.is_empty() && parsed.errors.is_empty(), "{name}");
                assert!(suffix == "PORT" || parsed.notices.is_empty(), "{name}");
            }
        }
    }

    #[test]
    fn unbalanced_quotes_in_a_variable_are_errors() {
        let errors = read(&[("LARDER_BIND", "\"127.0.0.1")]).errors;
        assert_eq!(errors[0].to_string(), "LARDER_BIND: unbalanced quotes");
    }

    #[test]
    fn larder_config_names_the_file() {
        let (parsed, file) = variables([("LARDER_CONFIG".into(), "a.toml".into())].into_iter());
        assert!(parsed.notices.is_empty());
        assert_eq!(file, Some("a.toml".into()));
    }
}
