//! The output of `larder config explain`, and the page `docs/reference/configuration.md`.

use super::checked::SettingValues;
use super::kind::SettingKind;
use super::memory;
use super::raw::{ConfigError, RawConfig};
use super::table::{self, ChangePolicy, Effect, SETTINGS, Setting, SettingId};
use super::value::SettingValue;
use serde_json::{Value, json};
use std::fmt::Write;
use std::path::Path;

const BOLD: &str = "\x1b[1m";
const DIM: &str = "\x1b[2m";
const CYAN: &str = "\x1b[36m";
const GREEN: &str = "\x1b[32m";
const PLAIN: &str = "\x1b[0m";

/// Text for people, with colours that can be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StyledText(String);

impl StyledText {
    /// Text that may contain ANSI colours.
    pub fn styled(text: String) -> StyledText {
        StyledText(text)
    }

    /// The text with or without colours. Use colours only for a terminal.
    pub fn text(&self, colour: bool) -> String {
        if colour { self.0.clone() } else { without_colour(&self.0) }
    }
}

/// Removes the sequences `ESC [ ... letter`.
fn without_colour(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|letter: char| letter.is_ascii_alphabetic()).map_or(part.len(), |at| at + 1);
        plain.push_str(&part[end..]);
    }
    plain
}

/// Describes one setting, or lists all of them.
///
/// # Errors
///
/// A [`ConfigError`] if there is no such setting.
pub fn explain(
    name: Option<&str>,
    json: bool,
    values: &SettingValues,
    raw: &RawConfig,
) -> Result<StyledText, ConfigError> {
    let id = match name {
        Some(name) => Some(table::find(name).ok_or_else(|| unknown_name(name))?),
        None => None,
    };
    Ok(StyledText(match (id, json) {
        (Some(id), true) => format!("{}\n", json_object(id, values, raw)),
        (None, true) => json_array(values, raw),
        (Some(id), false) => one(id, values, raw),
        (None, false) => all(values, raw),
    }))
}

/// The error for an argument of `config explain` that is no setting.
fn unknown_name(name: &str) -> ConfigError {
    let error = ConfigError::unknown_setting(name, name, "");
    if !Path::new(name).is_file() {
        return error;
    }
    ConfigError { hint: Some(format!("a file goes first: larder {name} config explain")), ..error }
}

impl Setting {
    /// The default with its unit.
    pub fn default_shown(&self) -> String {
        with_unit(self, &self.kind.default_text())
    }

    fn value_shown(&self, value: &SettingValue) -> String {
        match value {
            value if self.secret && !value.text().is_empty() => "(hidden)".to_owned(),
            // A percentage of the machine's memory is not a round number.
            SettingValue::Memory(bytes) if *bytes >= 1 << 20 && !bytes.is_multiple_of(1 << 20) => {
                format!("{bytes} ({})", memory::rounded(*bytes))
            }
            value => with_unit(self, &value.short_text()),
        }
    }
}

fn with_unit(row: &Setting, text: &str) -> String {
    match row.kind {
        _ if text.is_empty() => "\"\"".to_owned(),
        SettingKind::Whole { unit, .. } if !unit.name().is_empty() => format!("{text} {}", unit.name()),
        _ => text.to_owned(),
    }
}

fn source(id: SettingId, raw: &RawConfig) -> String {
    raw.source_of(id).map_or("default".to_owned(), ToString::to_string)
}

fn change(row: &Setting) -> &'static str {
    match row.change {
        ChangePolicy::Live => "CONFIG SET",
        ChangePolicy::Protected => "CONFIG SET, once enable-protected-configs allows it",
        ChangePolicy::Restart => "restart",
    }
}

fn effect(row: &Setting) -> Option<&'static str> {
    match row.effect {
        Effect::Works => None,
        Effect::Ignored => Some("accepted, but has no effect"),
        Effect::Unsupported => Some("only the default is supported"),
    }
}

/// The tables of a `node.toml`, in the order of their first settings.
pub(crate) fn tables() -> Vec<&'static str> {
    let mut tables: Vec<&str> = Vec::new();
    for row in SETTINGS.iter() {
        if !tables.contains(&row.table) {
            tables.push(row.table);
        }
    }
    tables
}

fn rows_of(table: &'static str) -> impl Iterator<Item = SettingId> {
    SettingId::all().filter(move |id| id.row().table == table)
}

/// Three columns: name, value and source. The source is green if the user has set the value, and dim otherwise.
fn all(values: &SettingValues, raw: &RawConfig) -> String {
    let names = SettingId::all().map(|id| id.row().name.len()).max().unwrap_or(0);
    let shown = |id: SettingId| id.row().value_shown(values.get(id));
    let widths = SettingId::all().map(|id| shown(id).chars().count()).filter(|width| *width <= 40).max().unwrap_or(0);
    let mut out = String::new();
    for table in tables() {
        let about = if table == "redis" { "  accepted for compatibility with Redis; no effect" } else { "" };
        put(&mut out, format_args!("{BOLD}[{table}]{PLAIN}{DIM}{about}{PLAIN}\n"));
        for id in rows_of(table) {
            let colour = if raw.source_of(id).is_some() { GREEN } else { DIM };
            let (name, value, source) = (id.row().name, shown(id), source(id, raw));
            put(&mut out, format_args!("  {CYAN}{name:names$}{PLAIN}  {value:widths$}  {colour}{source}{PLAIN}\n"));
        }
        out.push('\n');
    }
    put(
        &mut out,
        format_args!("{DIM}larder config explain NAME describes a setting and its accepted values.{PLAIN}\n"),
    );
    out
}

fn one(id: SettingId, values: &SettingValues, raw: &RawConfig) -> String {
    let row = id.row();
    let mut out = String::new();
    put(&mut out, format_args!("{BOLD}{CYAN}{}{PLAIN}\n{}\n\n", row.name, row.doc));
    let mut line = |title: &str, text: &str| put(&mut out, format_args!("  {DIM}{title:<10}{PLAIN}{text}\n"));
    line("value", &row.value_shown(values.get(id)));
    line("from", &source(id, raw));
    line("default", &row.default_shown());
    line("allowed", &row.kind.allowed());
    line("change by", change(row));
    if let Some(effect) = effect(row) {
        line("effect", effect);
    }
    line("file", &format!("[{}] {}", row.table, row.key()));
    line("flag", &format!("--{}", row.name));
    line("variable", &Setting::variable(row.name));
    if !row.aliases.is_empty() {
        line("also", &row.aliases.join(", "));
    }
    out
}

/// An array with one setting per line.
fn json_array(values: &SettingValues, raw: &RawConfig) -> String {
    let objects: Vec<String> = SettingId::all().map(|id| json_object(id, values, raw).to_string()).collect();
    format!("[\n{}\n]\n", objects.join(",\n"))
}

fn json_object(id: SettingId, values: &SettingValues, raw: &RawConfig) -> Value {
    let row = id.row();
    let text = values.get(id).text();
    let value = if row.secret && !text.is_empty() { None } else { Some(text) };
    let unit = match row.kind {
        SettingKind::Whole { unit, .. } => unit.name(),
        SettingKind::Memory { .. }
        | SettingKind::MemoryOfMachine { .. }
        | SettingKind::MemoryOrPercent
        | SettingKind::MemoryOrAutomatic { .. } => "bytes",
        _ => "",
    };
    json!({
        "name": row.name,
        "value": value,
        "unit": unit,
        "from": source(id, raw),
        "default": row.kind.default_text(),
        "allowed": row.kind.allowed(),
        "live": row.change == ChangePolicy::Live,
        "works": row.effect == Effect::Works,
        "table": row.table,
        "variable": Setting::variable(row.name),
        "aliases": row.aliases,
        "doc": row.doc,
    })
}

/// The page `docs/reference/configuration.md`.
pub fn page() -> String {
    let mut out = String::from(PAGE_HEAD);
    for table in tables() {
        put(&mut out, format_args!("\n## `[{table}]`\n\n"));
        if table == "redis" {
            out.push_str(PAGE_REDIS);
            rows_of(table).for_each(|id| page_idle_row(&mut out, id.row()));
        } else {
            rows_of(table).for_each(|id| page_row(&mut out, id.row()));
        }
    }
    out
}

fn page_row(out: &mut String, row: &Setting) {
    put(out, format_args!("### `{}`\n{}\n\n", row.name, row.doc));
    put(
        out,
        format_args!("* default: {}\n* allowed: {}\n", markdown(&row.default_shown()), markdown(&row.kind.allowed())),
    );
    put(out, format_args!("* change by: {}\n* variable: `{}`\n", change(row), Setting::variable(row.name)));
    if !row.aliases.is_empty() {
        put(out, format_args!("* also: `{}`\n", row.aliases.join("`, `")));
    }
    out.push('\n');
}

fn page_idle_row(out: &mut String, row: &Setting) {
    let names: Vec<&str> = row.names().collect();
    put(out, format_args!("| `{}` | {} | {} |\n", names.join("`, `"), row.default_shown(), row.doc));
}

/// Escapes characters that have a meaning in Markdown.
fn markdown(text: &str) -> String {
    text.replace('*', "\\*").replace('|', "\\|")
}

/// Writing to a `String` cannot fail.
fn put(out: &mut String, text: std::fmt::Arguments<'_>) {
    let _ = out.write_fmt(text);
}

const PAGE_HEAD: &str = "\
# Settings

<!-- Generated from server/core/config/src/table.rs by `UPDATE_DOCS=1 cargo test -p larder-config`. -->

A setting can come from four sources. The first of them that contains it wins:

1. a flag: `--maxmemory 2gb` (Redis's notation works, too: `--save \"\"`, `--bind 127.0.0.1 10.0.0.1`)
2. an environment variable: `LARDER_MAXMEMORY=2gb`; an empty one counts as not set.
   For passwords also a file: `LARDER_REQUIREPASS_FILE=/run/secrets/password`.
   An empty file stops the start, and so does an empty variable that would leave the node without its password
3. a configuration file: `larder node.toml`, `larder redis.conf`, or `LARDER_CONFIG=node.toml`
4. the default

An unknown name stops the start. Since scripts have `LARDER_` variables too, one that resembles no setting is only logged.

`larder config explain` prints the effective settings and their sources. Add `--json` for JSON.

In a `node.toml`, a setting is in its table or at the top of the file:

```toml
[network]
port = 6379
bind = [\"127.0.0.1\", \"-::1\"]

[memory]
maxmemory = \"2gb\"

[clients.client-output-buffer-limit]
normal = \"1gb 0 0\"
```

Memory sizes are in bytes or have a unit: `k` is 1000 and `kb` is 1024, and likewise for `m`, `mb`, `g` and `gb`.
A `*.toml` is read as TOML, and a `*.conf` as a `redis.conf`. For other names, the first setting shows the format.

In a `redis.conf`, the default of `maxmemory-policy` is Redis's, `noeviction`. So it is without a file, if the program is called
as `redis-server`. A file named `larder.conf` has Larder's default.
";

const PAGE_REDIS: &str = "\
These settings exist in Redis, so files, flags and `CONFIG GET` accept them. They have no effect. If one of them differs
from its default, the node logs that at the start.

| Setting | Default | Why |
|---|---|---|
";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::HostResources;
    use crate::raw::{RawSetting, SettingSource};

    const MACHINE: HostResources = HostResources { memory: 8 << 30, cores: 4 };

    fn printed(name: Option<&str>, json: bool) -> StyledText {
        let mut values = SettingValues::defaults(&MACHINE);
        let id = table::find("port").unwrap();
        values.set(id, SettingValue::Whole(7000));
        values.set(table::find("requirepass").unwrap(), SettingValue::Text("geheim".to_owned()));
        let entry =
            RawSetting { id, args: vec!["7000".to_owned()], source: SettingSource::Variable("LARDER_PORT".to_owned()) };
        let raw = RawConfig { entries: vec![entry], file: None };
        explain(name, json, &values, &raw).unwrap()
    }

    #[test]
    fn the_list_has_every_setting_and_its_source() {
        let text = printed(None, false).text(false);
        for row in SETTINGS.iter() {
            assert!(text.contains(row.name), "{}", row.name);
        }
        let port = text.lines().find(|line| line.trim_start().starts_with("port ")).unwrap();
        assert_eq!(port.split_whitespace().collect::<Vec<_>>(), ["port", "7000", "LARDER_PORT"]);
        let memory = text.lines().find(|line| line.trim_start().starts_with("maxmemory ")).unwrap();
        assert_eq!(memory.split_whitespace().collect::<Vec<_>>(), ["maxmemory", "6gb", "default"]);
        assert!(!text.contains("geheim") && !text.contains('\x1b'));
        assert!(printed(None, false).text(true).contains('\x1b'));
    }

    #[test]
    fn one_setting_is_explained_in_full() {
        let text = printed(Some("TIMEOUT"), false).text(false);
        for part in ["0 seconds", "default", "CONFIG SET", "[network] timeout", "--timeout", "LARDER_TIMEOUT"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        let text = printed(Some("activedefrag"), false).text(false);
        assert!(text.contains("accepted, but has no effect"), "{text}");
    }

    #[test]
    fn json_is_for_programs() {
        let text = printed(Some("port"), true).text(false);
        assert!(text.starts_with(r#"{"name":"port","value":"7000","unit":"","from":"LARDER_PORT","default":"6379","#));
        let all = printed(None, true).text(false);
        assert_eq!(all.matches("\"name\":").count(), SETTINGS.len());
        assert!(all.contains(r#"{"name":"requirepass","value":null,"#) && !all.contains("geheim"));
    }

    #[test]
    fn unknown_settings_get_a_suggestion() {
        let error =
            explain(Some("maxmemroy"), false, &SettingValues::defaults(&MACHINE), &RawConfig::default()).unwrap_err();
        assert_eq!(error.to_string(), "maxmemroy: there is no such setting; did you mean maxmemory?");
    }

    #[test]
    fn a_file_in_place_of_a_setting_gets_the_right_order() {
        let values = SettingValues::defaults(&MACHINE);
        let error = explain(Some("Cargo.toml"), false, &values, &RawConfig::default()).unwrap_err();
        assert_eq!(error.hint.as_deref(), Some("a file goes first: larder Cargo.toml config explain"));
    }

    #[test]
    fn the_page_is_up_to_date() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/configuration.md");
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, page()).unwrap();
        }
        let written = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            written == page(),
            "docs/reference/configuration.md is out of date: run UPDATE_DOCS=1 cargo test -p larder-config"
        );
    }
}
