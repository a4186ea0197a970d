//! Reads a `node.toml` with the `toml` crate.
//!
//! Settings are in their tables (`[memory]`, `maxmemory = "2gb"`) or at the top of the file. Memory sizes are strings
//! with a unit, or numbers of bytes. Switches are `true` and `false`, or Redis's `"yes"` and `"no"`. Settings with
//! several arguments are arrays, or strings as in a `redis.conf`.

use super::kind::SettingKind;
use super::raw::{ConfigError, ParsedSource, RawSetting, SettingSource, split_args};
use super::suggest;
use super::table::{self, Effect, SETTINGS, SettingId};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use toml::Spanned;
use toml::de::{DeInteger, DeTable, DeValue};

/// Reads the text of the file at `path`.
pub fn read(path: &Path, text: &str) -> ParsedSource {
    let line_ends = text.match_indices('\n').map(|(at, _)| at).collect();
    let reader = TomlReader { path: Arc::new(path.to_owned()), line_ends };
    let lines: Vec<&str> = text.lines().collect();
    let mut parsed = ParsedSource::default();
    let (document, errors) = DeTable::parse_recoverable(text);
    for error in errors {
        let line = reader.line(error.span().map_or(0, |span| span.start));
        let problem = format!("invalid TOML: {}", error.message());
        let hint = lines.get(line - 1).copied().and_then(line_with_quotes).map(|quoted| format!("write {quoted}"));
        parsed
            .errors
            .push(ConfigError { hint, ..ConfigError::new(format_args!("{}:{line}", path.display()), problem) });
    }
    // After a syntax error, further errors would only be confusing.
    if parsed.errors.is_empty() {
        reader.document(document.get_ref(), &mut parsed);
    }
    // The parser returns entries sorted by key. Order them by line, as people expect.
    parsed.entries.sort_by_key(|entry| line_of(&entry.source));
    parsed
}

/// The line in TOML, if it sets a setting to a text without quotes, as in a `redis.conf`.
fn line_with_quotes(line: &str) -> Option<String> {
    let line = line.split(" #").next()?.trim();
    let (name, rest) = line.split_at(line.find(|letter: char| letter == '=' || letter.is_whitespace())?);
    let value = rest.trim_start().trim_start_matches('=').trim();
    let row = table::find(name)?.row();
    let value = if row.secret { "..." } else { value };
    (!value.is_empty() && !value.contains(['"', '\'', '[', '{'])).then(|| format!("{name} = \"{value}\""))
}

fn line_of(source: &SettingSource) -> usize {
    match source {
        SettingSource::File { line, .. } => *line,
        _ => 0,
    }
}

fn is_table(name: &str) -> bool {
    SETTINGS.iter().any(|row| row.table == name)
}

struct TomlReader {
    path: Arc<PathBuf>,
    /// The positions of the line feeds in the text.
    line_ends: Vec<usize>,
}

impl TomlReader {
    fn line(&self, at: usize) -> usize {
        1 + self.line_ends.partition_point(|end| *end < at)
    }

    fn source(&self, at: usize, key: String) -> SettingSource {
        SettingSource::File { path: Arc::clone(&self.path), line: self.line(at), key }
    }

    fn document(&self, document: &DeTable<'_>, parsed: &mut ParsedSource) {
        for (key, value) in document {
            let name: &str = key.get_ref();
            let source = self.source(key.span().start, name.to_owned());
            match (value.get_ref(), table::find(name)) {
                (DeValue::Array(items), Some(id)) if id.row().kind.takes_toml_items() => self.items(id, items, parsed),
                (_, Some(id)) => take(id, value.get_ref(), source, parsed),
                (DeValue::Table(rows), None) if is_table(name) => self.table(name, rows, parsed),
                (DeValue::Table(_), None) => parsed.errors.push(unknown_table(source, name)),
                (_, None) => parsed.errors.push(ConfigError::unknown_setting(source, name, "")),
            }
        }
    }

    /// An array whose items are values of their own. Those of rules may also be tables, such as `[[rule]]`.
    fn items(&self, id: SettingId, items: &[Spanned<DeValue<'_>>], parsed: &mut ParsedSource) {
        for item in items {
            let source = self.source(item.span().start, id.row().name.to_owned());
            let (DeValue::Table(rows), SettingKind::Rules) = (item.get_ref(), id.row().kind) else {
                take(id, item.get_ref(), source, parsed);
                continue;
            };
            let of = |name: &str| rows.iter().find(|(key, _)| key.get_ref() == name).map(|(_, value)| value.get_ref());
            let Some(DeValue::String(prefix)) = of("prefix") else {
                parsed.errors.push(ConfigError::new(source, "a rule needs a prefix, such as prefix = \"user:\""));
                continue;
            };
            let fields = rows.iter().filter(|(key, _)| key.get_ref() != "prefix");
            let fields = flattened(fields.map(|(key, value)| match args(id, value.get_ref()) {
                Ok(args) => Ok(vec![key.get_ref().to_string(), args.join(" ")]),
                Err(error) => Err(ConfigError::new(&source, format!("{}: {error}", key.get_ref()))),
            }));
            match fields {
                Ok(fields) => {
                    let args = [vec![prefix.to_string()], fields].concat();
                    parsed.entries.push(RawSetting { id, args, source });
                }
                Err(error) => parsed.errors.push(error),
            }
        }
    }

    fn table(&self, table: &str, rows: &DeTable<'_>, parsed: &mut ParsedSource) {
        for (key, value) in rows {
            let name: &str = key.get_ref();
            let source = self.source(key.span().start, format!("{table}.{name}"));
            match table::find(&format!("{table}.{name}")).or_else(|| table::find(name)) {
                // The table [redis] is for settings without an effect. A later version may give them one.
                Some(id) if id.row().kind.takes_toml_items() && id.row().table == table => match value.get_ref() {
                    DeValue::Array(items) if !items.is_empty() => self.items(id, items, parsed),
                    value => take(id, value, source, parsed),
                },
                Some(id) if id.row().table == table || table == "redis" => take(id, value.get_ref(), source, parsed),
                Some(id) => {
                    let problem = format!("this setting belongs in the table [{}]", id.row().table);
                    parsed.errors.push(ConfigError::new(source, problem));
                }
                None => parsed.errors.push(ConfigError::unknown_setting(source, name, "")),
            }
        }
    }
}

fn unknown_table(source: SettingSource, name: &str) -> ConfigError {
    let similar = suggest::nearest(name, SETTINGS.iter().map(|row| row.table));
    let hint = similar.map(|similar| format!("did you mean [{similar}]?"));
    ConfigError { hint, ..ConfigError::new(source, "there is no such table") }
}

fn take(id: SettingId, value: &DeValue<'_>, source: SettingSource, parsed: &mut ParsedSource) {
    match args(id, value) {
        Ok(args) => parsed.entries.push(RawSetting { id, args, source }),
        Err(error) => {
            let hint = Some(format!("allowed: {}", id.row().kind.allowed()));
            parsed.errors.push(ConfigError { hint, ..ConfigError::new(source, error.to_string()) });
        }
    }
}

/// A TOML value that cannot be the value of a setting.
#[derive(Debug, thiserror::Error)]
enum TomlValueError {
    /// The text does not split into arguments.
    #[error("{0}")]
    Arguments(super::quoting::SplitError),
    #[error("found a number that does not fit in 64 bits")]
    IntegerTooLarge,
    #[error("found an array where one value is expected")]
    Array,
    #[error("found a table where one value is expected")]
    Table,
    #[error("found true or false where a text is expected; put a text in quotes, and write \"\" for none")]
    Boolean,
    #[error("found a date")]
    Date,
}

/// The arguments that a TOML value represents.
fn args(id: SettingId, value: &DeValue<'_>) -> Result<Vec<String>, TomlValueError> {
    let kind = id.row().kind;
    let many = kind.takes_many_args();
    let takes_any_word = matches!(kind, SettingKind::Text { .. } | SettingKind::Renames | SettingKind::Events);
    match value {
        DeValue::String(text) => split_args(id, text).map_err(TomlValueError::Arguments),
        DeValue::Integer(mode) if mode.radix() == 8 && matches!(kind, SettingKind::FileMode) => {
            Ok(vec![mode.as_str().to_owned()])
        }
        DeValue::Integer(integer) => Ok(vec![decimal(integer)?]),
        DeValue::Float(float) => Ok(vec![float.as_str().to_owned()]),
        DeValue::Boolean(_) if takes_any_word && id.row().effect == Effect::Works => Err(TomlValueError::Boolean),
        DeValue::Boolean(on) => Ok(vec![if *on { "yes" } else { "no" }.to_owned()]),
        DeValue::Array(items) if many => match items.is_empty() {
            true => Ok(vec![String::new()]),
            false => flattened(items.iter().map(|item| args(id, item.get_ref()))),
        },
        DeValue::Table(rows) if many => flattened(rows.iter().map(|(key, item)| {
            let mut group = vec![key.get_ref().to_string()];
            group.extend(args(id, item.get_ref())?);
            Ok(group)
        })),
        DeValue::Array(_) => Err(TomlValueError::Array),
        DeValue::Table(_) => Err(TomlValueError::Table),
        DeValue::Datetime(_) => Err(TomlValueError::Date),
    }
}

fn flattened<E>(groups: impl Iterator<Item = Result<Vec<String>, E>>) -> Result<Vec<String>, E> {
    Ok(groups.collect::<Result<Vec<_>, _>>()?.concat())
}

fn decimal(integer: &DeInteger<'_>) -> Result<String, TomlValueError> {
    let number = i64::from_str_radix(integer.as_str(), integer.radix());
    number.map(|number| number.to_string()).map_err(|_| TomlValueError::IntegerTooLarge)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_without_quotes_are_shown_with_them() {
        for (line, hint) in [
            ("maxmemory = 2gb # much", Some("write maxmemory = \"2gb\"")),
            ("maxmemory-policy allkeys-lru", Some("write maxmemory-policy = \"allkeys-lru\"")),
            ("requirepass = hush", Some("write requirepass = \"...\"")),
            ("dir = \"a", None),
        ] {
            let parsed = read(Path::new("a.toml"), &format!("[x]\n{line}\n"));
            assert_eq!(parsed.errors[0].hint.as_deref(), hint, "{line}");
            assert!(parsed.errors[0].location.ends_with(":2"), "{}", parsed.errors[0]);
        }
    }

    fn parse(text: &str) -> ParsedSource {
        read(Path::new("node.toml"), text)
    }

    fn found(text: &str) -> Vec<(&'static str, String)> {
        let parsed = parse(text);
        assert!(parsed.errors.is_empty(), "{:?}", parsed.errors);
        parsed.entries.iter().map(|entry| (entry.id.row().name, entry.args.join("|"))).collect()
    }

    fn errors(text: &str) -> Vec<String> {
        parse(text).errors.iter().map(ConfigError::to_string).collect()
    }

    #[test]
    fn a_value_is_not_taken_for_another_one() {
        for text in ["unixsocketperm = 0o770", "unixsocketperm = 770"] {
            assert_eq!(found(text), [("unixsocketperm", "770".to_owned())]);
        }
        for text in ["requirepass = false", "rename-command = { FLUSHALL = false }", "notify-keyspace-events = false"] {
            assert!(errors(text)[0].contains("found true or false where a text is expected"), "{text}");
        }
        let [error] = &errors("user = ['default\u{a0}on\u{a0}>hush']")[..] else { panic!("one error is expected") };
        assert!(error.starts_with("node.toml:1: user: found the invisible character U+00A0"), "{error}");
    }

    #[test]
    fn settings_are_in_tables_or_at_the_top() {
        let text = "timeout = 0x10\n[network]\nport = 7_000\nbind = [\"127.0.0.1\", \"-::1\"]\n\
                    [memory]\nmaxmemory = \"2gb\"\n[node]\ndata-dir = \"/var\"\n[redis]\nhz = 10\nappendonly = false\n";
        let expected = [
            ("timeout", "16"),
            ("port", "7000"),
            ("bind", "127.0.0.1|-::1"),
            ("maxmemory", "2gb"),
            ("dir", "/var"),
            ("hz", "10"),
            ("appendonly", "no"),
        ];
        assert_eq!(found(text), expected.map(|(name, words)| (name, words.to_owned())));
        assert_eq!(parse(text).entries[1].source.to_string(), "node.toml:3: network.port");
    }

    #[test]
    fn arguments_have_several_notations() {
        for text in [
            "save = \"900 1 60 10\"",
            "save = [\"900 1\", \"60 10\"]",
            "save = [[900, 1], [60, 10]]",
            "save = [900, 1, 60, 10]",
        ] {
            assert_eq!(found(text), [("save", "900|1|60|10".to_owned())], "{text}");
        }
        assert_eq!(found("save = []"), [("save", String::new())]);
        let limits = "[clients.client-output-buffer-limit]\nnormal = \"1gb 0 0\"\npubsub = [\"32mb\", 0, 0]";
        assert_eq!(found(limits), [("client-output-buffer-limit", "normal|1gb|0|0|pubsub|32mb|0|0".to_owned())]);
    }

    #[test]
    fn errors_are_reported_with_their_lines() {
        let text =
            "prot = 1\n[memroy]\n[memory]\nmaxmemroy = 1\nport = 7000\n[network]\nport = [1]\ntimeout = 1979-05-27\n";
        let mut found = errors(text);
        found.sort();
        assert_eq!(
            found,
            [
                "node.toml:1: prot: there is no such setting; did you mean port?",
                "node.toml:2: memroy: there is no such table; did you mean [memory]?",
                "node.toml:4: memory.maxmemroy: there is no such setting; did you mean maxmemory?",
                "node.toml:5: memory.port: this setting belongs in the table [network]",
                "node.toml:7: network.port: found an array where one value is expected; allowed: 0 to 65535",
                "node.toml:8: network.timeout: found a date; allowed: 0 to 2147483647 seconds",
            ]
        );
    }

    #[test]
    fn syntax_errors_report_the_line() {
        let found = errors("port = 1\nbind = \"abc\n");
        assert!(found[0].starts_with("node.toml:2: invalid TOML: "), "{}", found[0]);
    }
}
