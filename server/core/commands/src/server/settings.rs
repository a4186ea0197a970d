//! Access to settings for the commands of this group.

use super::*;
use larder_base::glob;
use larder_config::live::{SettingChange, SettingRejection};
use larder_config::value::SettingValue;
use larder_config::{Config, table};
use larder_engine::aof::AofFolder;
use larder_engine::keyspace_events::EventsSource;
use larder_engine::ports::OpenedPort;
use larder_engine::saving::file_locks::PreparedLocks;
use larder_operations::{aof, rules, settings, users};
use std::path::{Path, PathBuf};

/// The value of a setting as `CONFIG GET` returns it. Empty if there is no such setting.
pub fn text(engine: &Engine, name: &str) -> String {
    engine.settings.value_text(name).unwrap_or_default()
}

/// The path of the configuration file, or an empty string without one.
pub fn file(engine: &Engine) -> String {
    engine.settings.file().map(|path| path.display().to_string()).unwrap_or_default()
}

/// Whether a setting with the values `yes`, `no` and `local` permits something to this connection.
pub fn allows(engine: &Engine, name: &str, session: &Session) -> bool {
    match text(engine, name).as_str() {
        "yes" => true,
        "local" => is_local(session),
        _ => false,
    }
}

/// Whether the client runs on the same machine.
fn is_local(session: &Session) -> bool {
    session.client.address.is_local()
}

/// The settings whose names match any of the patterns, and their values.
pub fn matching(engine: &Engine, patterns: &[&[u8]]) -> Vec<(&'static str, String)> {
    engine.settings.get(patterns, |pattern, name| glob::matches(pattern, name, true))
}

/// Changes several settings, or none if one is invalid. `words` alternates between names and values.
pub fn set(engine: &Engine, session: &Session, words: &[&[u8]]) -> Result<(), ErrorReply> {
    let words = &pass_to_features(engine, words)?;
    let mut limits_output = false;
    let config = engine.settings.config();
    let notices = engine.settings.set(words, is_local(session), &mut |steps| {
        limits_output = steps.iter().any(|step| step.name == "client-output-buffer-limit");
        let files = lock_files(engine, config.clone(), steps)?;
        let ports = open_ports(engine, &config, steps)?;
        apply_tls_settings(engine, &config, steps)?;
        // The working directory changes last, since the other steps can fail and change nothing that shows.
        let (last, first): (Vec<_>, Vec<_>) = steps.iter().partition(|step| step.id.row().name == "dir");
        first.into_iter().chain(last).try_for_each(|step| apply_to_system(engine, &config, step))?;
        ports.into_iter().for_each(|serve| serve());
        if let Some((snapshot, files)) = files {
            engine.saves.file_locks.commit(files);
            if let Some(snapshot) = snapshot {
                engine.saves.file_locks.set_known(&snapshot);
            }
        }
        Ok(())
    });
    let notices = notices.map_err(|error| ErrorReply::owned(error.to_string()))?;
    notices.iter().for_each(|notice| tracing::warn!("{notice}"));
    let sets = |setting| {
        words.iter().step_by(2).any(|name| table::find(&String::from_utf8_lossy(name)) == table::find(setting))
    };
    if sets("notify-keyspace-events") {
        let is_for_all = session.is_forwarder() || session.is_on_forward_port(engine);
        engine.events.set_source(if is_for_all { EventsSource::Cluster } else { EventsSource::Node });
    }
    if let Ok(folder) = std::env::current_dir()
        && sets("dir")
    {
        // A relative path would refer to another folder after a restart.
        engine.settings.record_working_dir(&folder);
    }
    settings::apply(engine);
    aof::apply_settings(engine);
    if limits_output {
        // Clients that have sent nothing since may already exceed the new limit.
        engine.clients.all().iter().for_each(|client| client.wake());
    }
    Ok(())
}

fn with_changes(config: &Config, steps: &[SettingChange]) -> Config {
    let mut values = config.values();
    steps.iter().for_each(|step| values.set(step.id, step.value.clone()));
    Config::new(values)
}

/// Opens the ports that change. The present ones stay open until all changes are accepted.
fn open_ports(engine: &Engine, config: &Config, steps: &[SettingChange]) -> Result<Vec<OpenedPort>, SettingRejection> {
    let changed = with_changes(config, steps);
    let ports = [("port", config.port, changed.port), ("tls-port", config.tls_port, changed.tls_port)];
    let open = |(name, _, port): (&'static str, u16, u16)| {
        let refusal = |why: &str| SettingRejection { name, why: why.to_owned() };
        if engine.cluster.is_on() {
            Err(refusal("the other nodes of the cluster know this port; restart the node with the new one"))
        } else if changed.port == 0 && changed.tls_port == 0 && changed.unixsocket.is_none() {
            Err(refusal("no client could connect; open port or tls-port first"))
        } else if let Some((other, ..)) = ports.iter().find(|(_, present, _)| *present == port && port > 0) {
            Err(refusal(&format!("{other} has this port; change it first")))
        } else {
            engine
                .ports
                .open(&changed, name)
                .map_err(|error| refusal(&format!("Unable to listen on this port. {error}")))
        }
    };
    ports.into_iter().filter(|(_, present, port)| present != port).map(open).collect()
}

/// Reads the certificates again if one of their settings changes. The settings have to fit together, so all changes are
/// applied at once.
fn apply_tls_settings(engine: &Engine, config: &Config, steps: &[SettingChange]) -> Result<(), SettingRejection> {
    let Some(first) = steps.iter().find(|step| step.id.row().table == "tls") else { return Ok(()) };
    let changed = with_changes(config, steps);
    if changed.tls_replication && !changed.tls_cluster && engine.cluster.is_on() {
        let why = "in a cluster, this needs tls-cluster yes";
        return Err(SettingRejection { name: first.name, why: why.to_owned() });
    }
    engine.tls.load(&changed).map_err(|error| {
        let changed = steps.iter().find(|step| step.id.row().name == error.setting).unwrap_or(first);
        SettingRejection { name: changed.name, why: format!("Unable to update TLS configuration. {error}") }
    })
}

/// Locks the files that the node will write with the new settings. Also returns the name of the snapshot if it changes,
/// since setting it explicitly permits overwriting an existing file.
fn lock_files(
    engine: &Engine,
    mut config: Config,
    steps: &[SettingChange],
) -> Result<Option<(Option<PathBuf>, PreparedLocks)>, SettingRejection> {
    let mut folder = Path::new(".");
    let (mut cause, mut is_other_file) = (None, false);
    for step in steps {
        match (step.id.row().name, &step.value) {
            ("dir", SettingValue::Text(dir)) => (folder, is_other_file) = (Path::new(dir), true),
            ("dbfilename", SettingValue::Text(name)) => (config.dbfilename, is_other_file) = (name.clone(), true),
            ("save", SettingValue::SavePoints(points)) => config.save = points.clone(),
            ("appendonly", SettingValue::Switch(is_on)) => config.appendonly = *is_on,
            _ => continue,
        }
        cause = Some(step.name);
    }
    // A missing folder is reported later, when the node changes to it.
    let Some(name) = cause.filter(|_| folder.is_dir()) else { return Ok(None) };
    let files = engine.saves.file_locks.prepare(folder, &config);
    let files = files.map_err(|taken| SettingRejection { name, why: taken.to_string() })?;
    Ok(Some((is_other_file.then(|| config.dbfilename.into()), files)))
}

/// Makes the system calls that a setting requires before it takes effect.
fn apply_to_system(engine: &Engine, config: &Config, step: &SettingChange) -> Result<(), SettingRejection> {
    match (step.id.row().name, &step.value) {
        ("maxclients", &SettingValue::Whole(clients)) => {
            let clients = u64::try_from(clients).unwrap_or(0);
            let possible = engine.reserve_clients(clients);
            let why = || {
                format!(
                    "The operating system is not able to handle the specified number of clients, try with {possible}"
                )
            };
            if possible < clients { Err(SettingRejection { name: step.name, why: why() }) } else { Ok(()) }
        }
        ("dbfilename", SettingValue::Text(file)) if file.contains(std::path::is_separator) => {
            Err(SettingRejection { name: step.name, why: "dbfilename can't be a path, just a filename".to_owned() })
        }
        ("appendonly", SettingValue::Switch(true)) => {
            let folder = AofFolder::create(config).map(drop);
            folder.map_err(|error| SettingRejection { name: step.name, why: error.to_string() })
        }
        // File names are relative to the working directory.
        ("dir", SettingValue::Text(folder)) => std::env::set_current_dir(folder)
            .map_err(|error| SettingRejection { name: step.name, why: system_text(&error) }),
        _ => Ok(()),
    }
}

/// The text of a system error without its number.
fn system_text(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

/// Writes the settings to the configuration file.
pub fn rewrite(engine: &Engine) -> Result<(), ErrorReply> {
    let users = users::config_lines(engine)
        .map_err(|error| ErrorReply::owned(format!("ERR Rewriting config file: {error}")))?;
    engine.settings.record_users(users.clone());
    engine.settings.rewrite().map_err(|error| ErrorReply::owned(error.to_string()))?;
    rules::note_config_written(engine);
    users::note_config_written(engine, &users);
    Ok(())
}

/// Returns the words that no feature has handled.
fn pass_to_features<'a>(engine: &Engine, words: &[&'a [u8]]) -> Result<Vec<&'a [u8]>, ErrorReply> {
    let mut others = Vec::new();
    'pairs: for pair in words.chunks(2) {
        for feature in &engine.features.all {
            if let [name, value] = pair
                && feature.configure(engine, name, value)?
            {
                continue 'pairs;
            }
        }
        others.extend_from_slice(pair);
    }
    Ok(others)
}
