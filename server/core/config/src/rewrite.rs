//! `CONFIG REWRITE`: updates the configuration file to the current settings.

use super::checked::{self, Config, SettingValues};
use super::machine::HostResources;
use super::raw::{self, ConfigFile, ConfigFormat, ParsedSource, RawConfig, RawSetting, SettingSource};
use super::table::SettingId;
use super::value::SettingValue;
use super::{redis_conf, toml_file, toml_rewrite};
use larder_base::{files, text_file};
use std::collections::HashMap;
use std::io;

/// Why `CONFIG REWRITE` failed. The file is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigRewriteError {
    /// The node has no configuration file.
    #[error("ERR The server is running without a config file")]
    NoFile,
    /// The file cannot be read or written, or its structure does not allow the change.
    #[error("ERR Rewriting config file: {0}")]
    Failed(String),
}

impl From<io::Error> for ConfigRewriteError {
    fn from(error: io::Error) -> ConfigRewriteError {
        ConfigRewriteError::Failed(error.to_string())
    }
}

/// Reads the text of a configuration file in its format, after the defaults that it implies.
pub fn read_text(file: &ConfigFile, text: &str) -> ParsedSource {
    let mut parsed = match file.format {
        ConfigFormat::Toml => toml_file::read(&file.path, text),
        ConfigFormat::RedisConf => redis_conf::read(&file.path, text),
    };
    if file.is_for_redis() {
        parsed.entries.insert(0, RawSetting::redis_policy());
    }
    parsed
}

/// Rewrites the file so that it yields `now`, given the defaults of this machine.
///
/// `started` contains the values at the start, and `raw` their sources.
pub fn rewrite(
    file: &ConfigFile,
    raw: &RawConfig,
    started: &SettingValues,
    now: &SettingValues,
    machine: &HostResources,
) -> Result<(), ConfigRewriteError> {
    let bytes = match text_file::read_raw(&file.path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        bytes => bytes?,
    };
    let text = raw::decode(&file.path, &bytes).map_err(|error| ConfigRewriteError::Failed(error.to_string()))?;
    let written = values_of(file, &text, machine)?;
    // A cluster chooses the primaries, and its nodes do not start with `replicaof`.
    let is_clustered = Config::new(now.clone()).is_clustered();
    let change = |id: SettingId| {
        let is_changed = now.get(id) != written.get(id)
            && (!is_omitted(raw, id) || now.get(id) != started.get(id))
            && !(is_clustered && id.row().name == "replicaof");
        let value = if is_changed { now.get(id) } else { written.get(id) };
        (is_changed || id.row().name == "replicaof" && has_empty_line(file, &text, id)).then(|| (id, value.clone()))
    };
    let changes: Vec<(SettingId, SettingValue)> = SettingId::all().filter_map(change).collect();
    if changes.is_empty() {
        return Ok(());
    }
    let new = match file.format {
        ConfigFormat::RedisConf => redis_conf::rewrite(&text, &changes),
        ConfigFormat::Toml => toml_rewrite::rewrite(&text, &changes).ok_or_else(cannot_edit)?,
    };
    // The file belongs to the user. Check that the new bytes yield the right values before replacing it.
    let new = encode_like(&bytes, &text, &new);
    let back = values_of(file, &text_file::decode(&new).map_err(io::Error::from)?, machine)?;
    let meant =
        |id: SettingId| changes.iter().find(|(changed, _)| *changed == id).map_or(written.get(id), |(_, value)| value);
    if !SettingId::all().all(|id| back.get(id) == meant(id)) {
        return Err(cannot_edit());
    }
    Ok(files::replace(&file.path, &new)?)
}

/// The bytes of a file with the `new` text. It keeps its line ends, and comments that are not UTF-8 keep their bytes.
fn encode_like(old_bytes: &[u8], old: &str, new: &str) -> Vec<u8> {
    let old_lines = text_file::decode_bytes(old_bytes).unwrap_or_default();
    let originals: HashMap<&str, &[u8]> = old.split('\n').zip(old_lines.split(|byte| *byte == b'\n')).collect();
    let lines: Vec<&[u8]> =
        new.split('\n').map(|line| originals.get(line).copied().unwrap_or(line.as_bytes())).collect();
    let has_crlf = old_bytes.windows(2).any(|pair| pair == b"\r\n");
    lines.join(if has_crlf { &b"\r\n"[..] } else { b"\n" })
}

/// Whether an unchanged value is not written to the file: values from environment variables, and the directory, which
/// the node knows only by its absolute path.
fn is_omitted(raw: &RawConfig, id: SettingId) -> bool {
    match raw.source_of(id) {
        Some(SettingSource::Variable(_)) => true,
        Some(SettingSource::Flag(_)) => false,
        _ => id.row().name == "dir",
    }
}

/// Whether a `redis.conf` has a line such as `replicaof ""`, which Redis refuses.
fn has_empty_line(file: &ConfigFile, text: &str, id: SettingId) -> bool {
    file.format == ConfigFormat::RedisConf && text.lines().any(|line| line == format!("{} \"\"", id.row().name))
}

fn values_of(file: &ConfigFile, text: &str, machine: &HostResources) -> Result<SettingValues, ConfigRewriteError> {
    let parsed = read_text(file, text);
    let raw = RawConfig { entries: parsed.entries, file: None };
    let (values, errors) = checked::check(&raw, machine);
    match parsed.errors.iter().chain(&errors).next() {
        Some(error) => Err(ConfigRewriteError::Failed(error.to_string())),
        None => Ok(values),
    }
}

fn cannot_edit() -> ConfigRewriteError {
    ConfigRewriteError::Failed(
        "the change cannot be made in the file's current layout; please edit it by hand".to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::live::LiveSettings;
    use crate::table;
    use crate::value::RuleLine;
    use std::fs;
    use std::path::PathBuf;

    const MACHINE: HostResources = HostResources { memory: 8 << 30, cores: 4 };

    /// A configuration file that is deleted on drop.
    struct TempConfigFile(ConfigFile);

    impl TempConfigFile {
        fn new(name: &str, format: ConfigFormat, text: &str) -> TempConfigFile {
            let path = std::env::temp_dir().join(format!("larder-rewrite-{}-{name}", std::process::id()));
            fs::write(&path, text).unwrap();
            TempConfigFile(ConfigFile { path, format })
        }

        fn start(&self, more: Vec<RawSetting>) -> LiveSettings {
            let mut entries = read_text(&self.0, &self.text()).entries;
            entries.extend(more);
            let raw = RawConfig { entries, file: Some(self.0.clone()) };
            let (values, errors) = checked::check(&raw, &MACHINE);
            assert!(errors.is_empty(), "{errors:?}");
            LiveSettings::new(&Config::new(values), raw, MACHINE)
        }

        fn text(&self) -> String {
            fs::read_to_string(&self.0.path).unwrap()
        }
    }

    impl Drop for TempConfigFile {
        fn drop(&mut self) {
            drop(fs::remove_file(&self.0.path));
        }
    }

    fn set(live: &LiveSettings, words: &[&str]) {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        live.set(&words, true, &mut |_| Ok(())).unwrap();
    }

    #[test]
    fn a_value_that_would_not_be_read_back_is_refused() {
        let file = TempConfigFile::new("mark", ConfigFormat::Toml, "port = 7000\n");
        let live = file.start(Vec::new());
        set(&live, &["masteruser", "a\n\u{feff}b"]);
        assert_eq!(live.rewrite(), Err(cannot_edit()));
        assert_eq!(file.text(), "port = 7000\n");
    }

    fn entry(name: &str, word: &str, origin: SettingSource) -> RawSetting {
        RawSetting { id: table::find(name).unwrap(), args: vec![word.to_owned()], source: origin }
    }

    #[test]
    fn a_redis_conf_is_updated() {
        let file = TempConfigFile::new(
            "a.conf",
            ConfigFormat::RedisConf,
            "# mine\nmaxmemory 1gb\nsave 900 1\nsave 60 10\nport 7000\n",
        );
        let live = file.start(Vec::new());
        set(&live, &["maxmemory", "2gb", "save", "5 5", "timeout", "9", "hash-max-ziplist-value", "1000"]);
        live.rewrite().unwrap();
        assert_eq!(
            file.text(),
            "# mine\nmaxmemory 2gb\nsave 5 5\nport 7000\n\n# Generated by CONFIG REWRITE\ntimeout 9\n\
             hash-max-listpack-value 1000\n"
        );
    }

    #[test]
    fn peers_are_written_although_a_variable_names_the_site() {
        for (name, format) in [("peers.conf", ConfigFormat::RedisConf), ("peers.toml", ConfigFormat::Toml)] {
            let file = TempConfigFile::new(name, format, "");
            let live = file.start(vec![
                entry("site", "east", SettingSource::Variable("LARDER_SITE".to_owned())),
                entry("site-peer", "west a:1 [::1]:2 north b:3", SettingSource::Flag("site-peer".to_owned())),
            ]);
            live.rewrite().unwrap();
            assert_eq!(live.site_peer().len(), 2);
            assert_eq!(file.start(Vec::new()).site_peer(), live.site_peer(), "{}", file.text());
        }
    }

    #[test]
    fn a_former_replica_has_no_line_for_its_primary() {
        let included = TempConfigFile::new("included.conf", ConfigFormat::RedisConf, "replicaof 127.0.0.1 1\n");
        let include = format!("include {}\n", included.0.path.display());
        for (before, after) in [
            ("slaveof 127.0.0.1 1\nport 7000\n", "port 7000\n"),
            ("replicaof \"\"\nport 7000\n", "port 7000\n"),
            (include.as_str(), format!("{include}\n# Generated by CONFIG REWRITE\nreplicaof no one\n").as_str()),
        ] {
            let file = TempConfigFile::new("replica.conf", ConfigFormat::RedisConf, before);
            let live = file.start(Vec::new());
            live.record_primary(None);
            live.rewrite().unwrap();
            assert_eq!(file.text(), after);
        }
    }

    #[test]
    fn the_primary_of_a_node_in_a_cluster_is_not_written() {
        let file = TempConfigFile::new("cluster.conf", ConfigFormat::RedisConf, "cluster-enabled yes\n");
        let live = file.start(Vec::new());
        live.record_primary(Some(&("127.0.0.1".to_owned(), 1)));
        live.rewrite().unwrap();
        assert_eq!(file.text(), "cluster-enabled yes\n");
    }

    #[test]
    fn lines_that_redis_refuses_are_comments_for_it() {
        let file = TempConfigFile::new("own.conf", ConfigFormat::RedisConf, "maxmemory-samples 5\nwarm-keys 5\n");
        let live = file.start(Vec::new());
        set(&live, &["maxmemory-samples", "65", "warm-keys", "6", "durability", "quorum"]);
        live.rewrite().unwrap();
        assert_eq!(
            file.text(),
            "#larder-only: maxmemory-samples 65\nwarm-keys 6\n\n# Generated by CONFIG REWRITE\n\
             #larder-only: durability quorum\n"
        );
        assert_eq!(file.start(Vec::new()).config(), live.config());
        set(&live, &["maxmemory-samples", "64"]);
        live.rewrite().unwrap();
        assert!(file.text().starts_with("maxmemory-samples 64\n"), "{}", file.text());
    }

    #[test]
    fn the_policy_of_a_redis_conf_is_written_only_if_it_is_not_that_of_redis() {
        let file = TempConfigFile::new("policy.conf", ConfigFormat::RedisConf, "maxmemory 1gb\n");
        let live = file.start(Vec::new());
        live.rewrite().unwrap();
        assert_eq!(file.text(), "maxmemory 1gb\n");
        let default = table::find("maxmemory-policy").unwrap().row().kind.default_text();
        for (policy, mark) in [(default.as_str(), "#larder-only: "), ("noeviction", "")] {
            set(&live, &["maxmemory-policy", policy]);
            live.rewrite().unwrap();
            assert!(file.text().ends_with(&format!("REWRITE\n{mark}maxmemory-policy {policy}\n")), "{}", file.text());
            assert_eq!(file.start(Vec::new()).config(), live.config());
        }
    }

    #[test]
    fn a_toml_file_is_updated() {
        let file = TempConfigFile::new("a.toml", ConfigFormat::Toml, "[memory]\n# much\nmaxmemory = \"50%\"\n");
        let live = file.start(Vec::new());
        set(&live, &["timeout", "9", "maxmemory-policy", "allkeys-lru", "save", "1 2 3 4"]);
        live.rewrite().unwrap();
        assert_eq!(
            file.text(),
            "[memory]\n# much\nmaxmemory = \"50%\"\nmaxmemory-policy = \"allkeys-lru\"\n\n[network]\ntimeout = 9\n\n\
             [persistence]\nsave = [\"1 2\", \"3 4\"]\n"
        );
    }

    #[test]
    fn a_comment_in_another_encoding_keeps_its_bytes() {
        let old = b"# caf\xe9\r\nport 1\r\n";
        let text = text_file::decode(old).unwrap();
        assert_eq!(encode_like(old, &text, &text.replace("port 1", "port 2")), b"# caf\xe9\r\nport 2\r\n");
    }

    fn rules(lines: &[&str]) -> Vec<RuleLine> {
        lines.iter().map(|line| RuleLine::parse(&line.split(' ').collect::<Vec<_>>()).unwrap()).collect()
    }

    #[test]
    fn changed_rules_are_saved_in_either_format() {
        let mut now = rules(&["ab: lease on", "api: lease on ttl-jitter 5%", "hot: lease on", "new: max-entries 5"]);
        now[0].prefix = "a \"b\":".to_owned();
        let file = TempConfigFile::new(
            "f.toml",
            ConfigFormat::Toml,
            "[[rule]] # mine\nprefix = \"hot:\"\nlease = true # why\n\n[[rule]]\nprefix = \"old:\"\nlease = true\n\n\
             # an API\n[[rule]]\nprefix = \"api:\"\nlease = true\n\n[memory]\nmaxmemory = \"1gb\"\n",
        );
        let live = file.start(Vec::new());
        live.rewrite().unwrap();
        live.record_rules(now.clone());
        live.rewrite().unwrap();
        assert_eq!(
            file.text(),
            "[[rule]] # mine\nprefix = \"hot:\"\nlease = true # why\n\n# an API\n[[rule]]\nprefix = \"api:\"\n\
             lease = \"on\"\nttl-jitter = \"5%\"\n\n[[rule]]\nprefix = 'a \"b\":'\nlease = \"on\"\n\n\
             [[rule]]\nprefix = \"new:\"\nmax-entries = \"5\"\n\n[memory]\nmaxmemory = \"1gb\"\n"
        );
        assert_eq!(file.start(Vec::new()).config().rule, now);
        let file = TempConfigFile::new(
            "g.conf",
            ConfigFormat::RedisConf,
            "rule hot: lease on\nport 7000\nrule old: lease on\n",
        );
        let live = file.start(Vec::new());
        live.record_rules(now.clone());
        live.rewrite().unwrap();
        assert_eq!(file.start(Vec::new()).config().rule, now, "{}", file.text());
        assert!(file.text().starts_with("rule \"a \\\"b\\\":\" lease on\nrule api: "), "{}", file.text());
        live.record_rules(Vec::new());
        live.rewrite().unwrap();
        assert_eq!(file.text(), "port 7000\n");
    }

    #[test]
    fn without_changes_the_file_stays_the_same() {
        let text = "maxmemory    8589934592\nclient-output-buffer-limit normal 1gb 0 0";
        let file = TempConfigFile::new("b.conf", ConfigFormat::RedisConf, text);
        file.start(Vec::new()).rewrite().unwrap();
        assert_eq!(file.text(), text);
    }

    #[test]
    fn flags_are_saved_but_variables_only_if_changed() {
        let file = TempConfigFile::new("c.conf", ConfigFormat::RedisConf, "");
        let variable = |name: &str, word| entry(name, word, SettingSource::Variable(String::new()));
        let live = file.start(vec![
            entry("port", "7001", SettingSource::Flag("port".to_owned())),
            variable("requirepass", "secret"),
            variable("timeout", "5"),
        ]);
        set(&live, &["timeout", "6"]);
        live.rewrite().unwrap();
        assert_eq!(file.text(), "\n# Generated by CONFIG REWRITE\nport 7001\ntimeout 6\n");
    }

    #[test]
    fn a_file_with_errors_is_not_replaced() {
        let file = TempConfigFile::new("d.toml", ConfigFormat::Toml, "port = 7000\n");
        let live = file.start(Vec::new());
        set(&live, &["timeout", "6"]);
        fs::write(&file.0.path, "port = [\n").unwrap();
        let fault = live.rewrite().unwrap_err().to_string();
        assert!(fault.starts_with("ERR Rewriting config file: ") && fault.contains("invalid TOML"), "{fault}");
        assert_eq!(file.text(), "port = [\n");
    }

    #[test]
    fn a_deleted_file_is_recreated() {
        let file = TempConfigFile::new("e.conf", ConfigFormat::RedisConf, "");
        let live = file.start(Vec::new());
        set(&live, &["timeout", "6"]);
        fs::remove_file(&file.0.path).unwrap();
        live.rewrite().unwrap();
        assert_eq!(file.text(), "\n# Generated by CONFIG REWRITE\ntimeout 6\n");
    }

    #[cfg(unix)]
    #[test]
    fn permissions_and_links_are_kept() {
        use std::os::unix::fs::{PermissionsExt, symlink};
        let file = TempConfigFile::new("f.conf", ConfigFormat::RedisConf, "");
        fs::set_permissions(&file.0.path, fs::Permissions::from_mode(0o600)).unwrap();
        let link: PathBuf = file.0.path.with_extension("link");
        symlink(&file.0.path, &link).unwrap();
        files::replace(&link, b"timeout 1\n").unwrap();
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        fs::remove_file(&link).unwrap();
        assert_eq!(file.text(), "timeout 1\n");
        assert_eq!(fs::metadata(&file.0.path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
