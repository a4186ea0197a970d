//! The row of a setting: its name, the values that it accepts, its default and its documentation.

use super::kind::{SettingKind, SettingUnit};

/// A setting.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The name. Settings that exist in Redis have the same name.
    pub name: &'static str,
    /// Alternative names, such as older ones. They work everywhere, too.
    pub aliases: &'static [&'static str],
    /// The table in a `node.toml` that contains the setting.
    pub table: &'static str,
    /// The accepted values and the default.
    pub kind: SettingKind,
    /// How the setting can be changed while the node runs.
    pub change: ChangePolicy,
    /// Whether the setting has an effect.
    pub effect: Effect,
    /// Whether to hide the value in output for people.
    pub secret: bool,
    /// Whether `CONFIG GET` shows the setting only by its full name, as Redis does for those of its own tests.
    pub is_unlisted: bool,
    /// See [`Setting::is_of_one_node`].
    pub(super) is_individual: bool,
    /// Whether a node that joins a cluster takes the value of its members.
    pub(super) is_inherited: bool,
    /// The documentation: one or two sentences.
    pub doc: &'static str,
}

/// How a setting can be changed while the node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangePolicy {
    /// With `CONFIG SET`.
    Live,
    /// With `CONFIG SET`, if `enable-protected-configs` allows it.
    Protected,
    /// Only by restarting the node.
    Restart,
}

/// Whether a setting has an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It works as documented.
    Works,
    /// It exists in Redis. It is accepted and reported, but has no effect.
    Ignored,
    /// It exists in Redis, and Larder only does what its default says. `CONFIG SET` refuses other values. A configuration
    /// with one starts with a warning.
    Unsupported,
}

impl Setting {
    /// The name and all aliases.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name).chain(self.aliases.iter().copied())
    }

    /// What to tell an operator who gives the setting another value than its default. `None` if that works.
    pub(super) fn caveat(&self) -> Option<String> {
        match self.effect {
            Effect::Works => None,
            Effect::Ignored => Some(format!("is accepted but has no effect. {}", self.doc)),
            Effect::Unsupported => {
                Some(format!("is not supported with any value but {}. {}", self.default_shown(), self.doc))
            }
        }
    }

    /// The key within the table of a `node.toml`.
    pub fn key(&self) -> &'static str {
        match self.name.split_once('.') {
            Some((table, key)) if table == self.table => key,
            _ => self.name,
        }
    }

    /// The environment variable for a name: `LARDER_` and the name in upper case.
    pub fn variable(name: &str) -> String {
        format!("LARDER_{}", name.to_ascii_uppercase().replace(['-', '.'], "_"))
    }

    pub(super) const fn alias(self, aliases: &'static [&'static str]) -> Setting {
        Setting { aliases, ..self }
    }

    pub(super) const fn protected(self) -> Setting {
        Setting { change: ChangePolicy::Protected, ..self }
    }

    pub(super) const fn restart(self) -> Setting {
        Setting { change: ChangePolicy::Restart, ..self }
    }

    /// Whether the nodes of a cluster may need different values, as for addresses, files and certificates.
    pub fn is_of_one_node(&self) -> bool {
        self.is_individual || self.change == ChangePolicy::Protected || self.table == "tls"
    }

    pub(super) const fn individual(self) -> Setting {
        Setting { is_individual: true, ..self }
    }

    pub(super) const fn inherited(self) -> Setting {
        Setting { is_inherited: true, ..self }
    }

    pub(super) const fn unlisted(self) -> Setting {
        Setting { is_unlisted: true, ..self }
    }

    pub(super) const fn secret(self) -> Setting {
        Setting { secret: true, ..self }
    }
}

/// A setting in a table of the `node.toml`. `settings!` adds the documentation.
pub(super) const fn row(table: &'static str, name: &'static str, kind: SettingKind) -> Setting {
    let (change, effect) = (ChangePolicy::Live, Effect::Works);
    Setting {
        name,
        aliases: &[],
        table,
        kind,
        change,
        effect,
        secret: false,
        is_unlisted: false,
        is_individual: false,
        is_inherited: false,
        doc: "",
    }
}

pub(super) const fn network(name: &'static str, kind: SettingKind) -> Setting {
    row("network", name, kind)
}

pub(super) const fn clients(name: &'static str, kind: SettingKind) -> Setting {
    row("clients", name, kind)
}

pub(super) const fn memory(name: &'static str, kind: SettingKind) -> Setting {
    row("memory", name, kind)
}

pub(super) const fn security(name: &'static str, kind: SettingKind) -> Setting {
    row("security", name, kind)
}

pub(super) const fn tls(name: &'static str, kind: SettingKind) -> Setting {
    row("tls", name, kind)
}

pub(super) const fn node(name: &'static str, kind: SettingKind) -> Setting {
    row("node", name, kind)
}

pub(super) const fn persistence(name: &'static str, kind: SettingKind) -> Setting {
    row("persistence", name, kind)
}

pub(super) const fn replication(name: &'static str, kind: SettingKind) -> Setting {
    row("replication", name, kind)
}

pub(super) const fn cluster(name: &'static str, kind: SettingKind) -> Setting {
    Setting { change: ChangePolicy::Restart, ..row("cluster", name, kind) }
}

pub(super) const fn sites(name: &'static str, kind: SettingKind) -> Setting {
    row("sites", name, kind)
}

pub(super) const fn watch(name: &'static str, kind: SettingKind) -> Setting {
    row("observe", name, kind)
}

pub(super) const fn encoding(name: &'static str, kind: SettingKind) -> Setting {
    row("encoding", name, kind)
}

pub(super) const fn switch(default: bool) -> SettingKind {
    SettingKind::Switch { default }
}

pub(super) const fn whole(default: i64, min: i64, max: i64) -> SettingKind {
    SettingKind::Whole { default, min, max, unit: SettingUnit::Count }
}

pub(super) const fn timed(unit: SettingUnit, default: i64, min: i64, max: i64) -> SettingKind {
    SettingKind::Whole { default, min, max, unit }
}

pub(super) const fn bytes(default: u64, min: u64) -> SettingKind {
    SettingKind::Memory { default, min }
}

pub(super) const fn text(default: &'static str) -> SettingKind {
    SettingKind::Text { default }
}

pub(super) const fn line(default: &'static str) -> SettingKind {
    SettingKind::Line { default }
}

pub(super) const fn choice(default: &'static str, choices: &'static [&'static str]) -> SettingKind {
    SettingKind::Choice { default, choices }
}

pub(super) const INT: i64 = i32::MAX as i64;
pub(super) const LONG: i64 = i64::MAX;
pub(super) const MIB: u64 = 1 << 20;
