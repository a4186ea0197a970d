//! The kinds of settings: what each accepts, its default, and Redis's error messages.

use super::choices::{NamedVariants, Routing};
use super::machine::HostResources;
use super::memory;
use super::site_peers::{SiteSettingError, parse_site_peers};
use super::value::{
    BindAddress, CommandRename, FileMode, KeyspaceEvents, OutputLimit, OutputLimits, RuleLine, SavePoint, SettingValue,
    UserLine,
};
use larder_base::duration;
use larder_rules::RuleError;

/// The unit of an integer setting. A time may also be written as a duration, such as `1h30m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingUnit {
    /// A plain number.
    Count,
    Percent,
    Seconds,
    Millis,
    Micros,
    Minutes,
}

impl SettingUnit {
    /// The name of the unit, or an empty string for a count.
    pub fn name(self) -> &'static str {
        match self {
            SettingUnit::Count => "",
            SettingUnit::Percent => "%",
            SettingUnit::Seconds => "seconds",
            SettingUnit::Millis => "milliseconds",
            SettingUnit::Micros => "microseconds",
            SettingUnit::Minutes => "minutes",
        }
    }

    /// A whole number, or a duration in this unit. That is rounded up, because 0 often means never.
    fn parse(self, word: &str) -> Option<i64> {
        let micros: u128 = match self {
            SettingUnit::Count | SettingUnit::Percent => return memory::parse_whole(word),
            SettingUnit::Micros => 1,
            SettingUnit::Millis => 1_000,
            SettingUnit::Seconds => 1_000_000,
            SettingUnit::Minutes => 60_000_000,
        };
        match duration::parse(word) {
            Ok(span) => i64::try_from(span.as_micros().div_ceil(micros)).ok(),
            Err(_) => memory::parse_whole(word),
        }
    }
}

/// The kind of a setting, with its default.
#[derive(Clone, Copy, Debug)]
pub enum SettingKind {
    /// `yes` or `no`.
    Switch {
        default: bool,
    },
    /// An integer.
    Whole {
        default: i64,
        min: i64,
        max: i64,
        unit: SettingUnit,
    },
    /// A TCP port. Its row says what 0 means.
    Port {
        default: u16,
    },
    /// The number of worker threads. The default is the number of cores.
    Workers {
        max: u16,
    },
    /// A memory size.
    Memory {
        default: u64,
        min: u64,
    },
    /// A memory size, or 0 for one that the node chooses, which is the default.
    MemoryOrAutomatic {
        min: u64,
    },
    /// A memory size or a percentage of the machine's memory. The default is a percentage, and 0 means no limit.
    MemoryOfMachine {
        default_percent: u8,
    },
    /// A memory size or a percentage of `maxmemory`. The default is 0.
    MemoryOrPercent,
    /// One of a fixed set of names.
    Choice {
        default: &'static str,
        choices: &'static [&'static str],
    },
    /// Several of a fixed set of names.
    Choices {
        default: &'static str,
        choices: &'static [&'static str],
    },
    /// Any text.
    Text {
        default: &'static str,
    },
    /// Any text. Spaces need no quotes.
    Line {
        default: &'static str,
    },
    /// Addresses to listen on.
    Addresses {
        default: &'static [&'static str],
    },
    /// Output limits for each class of clients.
    OutputLimits,
    /// Conditions for saving a snapshot.
    SavePoints,
    /// Classes of keyspace events. The default is none.
    Events,
    /// Cache rules for key prefixes. The default is none.
    Rules,
    /// Commands and their new names. The default is none.
    Renames,
    /// Users with their permissions. The default is none.
    Users,
    /// Other sites with their addresses. The default is none.
    SitePeers,
    Percentiles {
        default: &'static [f64],
    },
    /// The permissions of a file, as an octal number. The default is 0.
    FileMode,
}

impl SettingKind {
    /// The default value on this machine.
    pub fn default(&self, machine: &HostResources) -> SettingValue {
        match *self {
            SettingKind::Switch { default } => SettingValue::Switch(default),
            SettingKind::Whole { default, .. } => SettingValue::Whole(default),
            SettingKind::Port { default } => SettingValue::Whole(default.into()),
            SettingKind::Workers { max } => SettingValue::Whole(machine.cores.min(max).into()),
            SettingKind::Memory { default, .. } => SettingValue::Memory(default),
            SettingKind::MemoryOfMachine { default_percent } => {
                SettingValue::Memory(share(machine.memory, default_percent))
            }
            SettingKind::MemoryOrPercent | SettingKind::MemoryOrAutomatic { .. } => SettingValue::Memory(0),
            SettingKind::Choice { default, .. } => SettingValue::Choice(default),
            SettingKind::Choices { default, .. } => SettingValue::Choices(vec![default]),
            SettingKind::Text { default } | SettingKind::Line { default } => SettingValue::Text(default.to_owned()),
            SettingKind::Addresses { default } => {
                SettingValue::Addresses(default.iter().filter_map(|word| BindAddress::parse(word)).collect())
            }
            SettingKind::OutputLimits => SettingValue::OutputLimits(OutputLimits::DEFAULT),
            SettingKind::SavePoints => SettingValue::SavePoints(SavePoint::DEFAULT.into()),
            SettingKind::Rules => SettingValue::Rules(Vec::new()),
            SettingKind::Renames => SettingValue::Renames(Vec::new()),
            SettingKind::Users => SettingValue::Users(Vec::new()),
            SettingKind::SitePeers => SettingValue::SitePeers(Vec::new()),
            SettingKind::Events => SettingValue::Events(KeyspaceEvents::default()),
            SettingKind::Percentiles { default } => SettingValue::Percentiles(default.to_vec()),
            SettingKind::FileMode => SettingValue::FileMode(FileMode(0)),
        }
    }

    /// The default for the documentation, which does not depend on the machine.
    pub fn default_text(&self) -> String {
        match self {
            SettingKind::Workers { .. } => "one per core".to_owned(),
            SettingKind::MemoryOfMachine { default_percent } => format!("{default_percent}% of the machine's memory"),
            other => other.default(&HostResources { memory: 0, cores: 1 }).short_text(),
        }
    }

    /// Whether the setting takes several arguments.
    pub fn takes_many_args(&self) -> bool {
        use SettingKind::*;
        matches!(
            self,
            Line { .. }
                | Choices { .. }
                | Addresses { .. }
                | OutputLimits
                | SavePoints
                | Rules
                | Renames
                | Users
                | SitePeers
                | Percentiles { .. }
        )
    }

    /// Whether each item of an array in a TOML file is a value of its own, like a line in a `redis.conf`.
    pub fn takes_toml_items(&self) -> bool {
        matches!(self, SettingKind::Rules | SettingKind::Users | SettingKind::SitePeers)
    }

    /// The accepted values, for the end of a sentence.
    pub fn allowed(&self) -> String {
        const MEMORY: &str = "bytes, or a number with b, k (1000), kb (1024), m, mb, g or gb";
        match self {
            SettingKind::Switch { .. } => "yes or no".to_owned(),
            SettingKind::Whole { min, max, unit, .. } => whole_range(*min, *max, *unit),
            SettingKind::Port { .. } => "0 to 65535".to_owned(),
            SettingKind::Workers { max } => format!("1 to {max}"),
            SettingKind::Memory { min: 0, .. } => MEMORY.to_owned(),
            SettingKind::Memory { min, .. } => format!("{MEMORY}; at least {}", memory::shortest(*min)),
            SettingKind::MemoryOrAutomatic { min } => format!("{MEMORY}; 0, or at least {}", memory::shortest(*min)),
            SettingKind::MemoryOfMachine { .. } => {
                format!("{MEMORY}, or 1% to 100% of the machine's memory; 0 is no limit")
            }
            SettingKind::MemoryOrPercent => format!("{MEMORY}, or 1% to 100% of maxmemory; 0 is no limit"),
            SettingKind::Choice { choices, .. } => format!("one of {}", choices.join(", ")),
            SettingKind::Choices { choices, .. } => format!("some of {}", choices.join(", ")),
            SettingKind::Text { .. } | SettingKind::Line { .. } => "text".to_owned(),
            SettingKind::Addresses { .. } => {
                "IP addresses, * (all IPv4), ::* (all IPv6), localhost; a leading - makes an address \
                 optional"
                    .to_owned()
            }
            SettingKind::OutputLimits => {
                "groups of CLASS HARD SOFT SECONDS; classes are normal, replica and pubsub, 0 is no limit".to_owned()
            }
            SettingKind::SavePoints => "pairs of SECONDS CHANGES, or \"\" for none".to_owned(),
            SettingKind::Renames => "pairs of COMMAND NEW-NAME, where \"\" disables the command".to_owned(),
            SettingKind::Users => "NAME RULE [RULE ...], as for ACL SETUSER".to_owned(),
            SettingKind::SitePeers => "NAME HOST:PORT [HOST:PORT ...] for each site".to_owned(),
            SettingKind::Rules => {
                format!("PREFIX FIELD VALUE [FIELD VALUE ...]; fields are {}", larder_rules::policy::names())
            }
            SettingKind::Events => format!("letters of A{}", KeyspaceEvents::LETTERS),
            SettingKind::Percentiles { .. } => "numbers from 0 to 100".to_owned(),
            SettingKind::FileMode => "octal numbers from 0 to 777".to_owned(),
        }
    }

    /// Splits the single argument of `CONFIG SET` into the arguments of the setting.
    pub fn split_args<'a>(&self, text: &'a str) -> Vec<&'a str> {
        match self {
            _ if !self.takes_many_args() => vec![text],
            _ if text.is_empty() => Vec::new(),
            _ => text.split(' ').collect(),
        }
    }

    /// Validates the arguments of a setting. Errors have Redis's text if Redis has such a kind.
    ///
    /// Some kinds accept a part of the value, such as one class of clients. The rest then comes from `current`.
    pub fn check(
        &self,
        words: &[&str],
        current: &SettingValue,
        machine: &HostResources,
    ) -> Result<SettingValue, SettingValueError> {
        match *self {
            SettingKind::Line { .. } => Ok(SettingValue::Text(words.join(" "))),
            SettingKind::Choices { choices, .. } => some_of(words, choices),
            SettingKind::Addresses { .. } => addresses(words),
            SettingKind::OutputLimits => output_limits(words, current),
            SettingKind::SavePoints => save_points(words),
            SettingKind::Renames => renames(words),
            SettingKind::Rules => a_rule(words),
            SettingKind::Users => a_user(words),
            SettingKind::SitePeers => {
                parse_site_peers(words).map(SettingValue::SitePeers).map_err(SettingValueError::Site)
            }
            SettingKind::Percentiles { .. } => percentiles(words),
            _ => match words {
                [word] => self.check_word(word, machine),
                _ => Err(SettingValueError::ArgumentCount),
            },
        }
    }

    fn check_word(&self, word: &str, machine: &HostResources) -> Result<SettingValue, SettingValueError> {
        match *self {
            SettingKind::Switch { .. } => switch(word),
            SettingKind::Whole { min, max, unit, .. } => whole(unit.parse(word), min, max),
            SettingKind::Port { .. } => whole(memory::parse_whole(word), 0, 65535),
            SettingKind::FileMode => file_mode(word),
            SettingKind::Workers { max } => whole(memory::parse_whole(word), 1, max.into()),
            SettingKind::Memory { min, .. } => amount(word, min),
            SettingKind::MemoryOrAutomatic { .. } if memory::parse(word) == Some(0) => Ok(SettingValue::Memory(0)),
            SettingKind::MemoryOrAutomatic { min } => amount(word, min),
            SettingKind::MemoryOfMachine { .. } => amount_of(word, machine.memory),
            SettingKind::MemoryOrPercent => amount_or_percent(word),
            SettingKind::Choice { choices, .. } if choices == Routing::NAMES && word.eq_ignore_ascii_case("auto") => {
                Err(SettingValueError::RoutingAuto)
            }
            SettingKind::Choice { choices, .. } => one_of(word, choices).map(SettingValue::Choice),
            SettingKind::Events => events(word),
            _ => Ok(SettingValue::Text(word.to_owned())),
        }
    }
}

/// A setting does not accept a value. Displayed in Redis's words if Redis has such a kind of setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingValueError {
    #[error("wrong number of arguments")]
    ArgumentCount,
    #[error("the user's name has the invisible character U+{:04X}; remove it", u32::from(*.0))]
    UserName(char),
    #[error("argument must be 'yes' or 'no'")]
    Switch,
    #[error("argument couldn't be parsed into an integer")]
    Integer,
    #[error("argument must be between {min} and {max} inclusive")]
    OutOfRange {
        /// Wide enough for the minimum of any number or memory size.
        min: i128,
        max: i64,
    },
    #[error("argument couldn't be parsed as an octal number")]
    FileMode,
    #[error("argument must be a memory value")]
    Memory,
    #[error("argument must be a memory or percent value")]
    MemoryOrPercent,
    #[error("percentage argument must be less or equal to 100")]
    PercentageTooHigh,
    /// The value is none of these choices.
    #[error("argument(s) must be one of the following: {}", .0.join(", "))]
    Choice(&'static [&'static str]),
    #[error(
        "routing auto was removed. By default, port is Redis Cluster. For clients that need one server, set \
         forward-port and connect them there, or set routing forward"
    )]
    RoutingAuto,
    #[error("at least one address is needed")]
    NoAddress,
    /// This argument is not an address.
    #[error("'{0}' is not an address")]
    Address(String),
    #[error("Wrong number of arguments in buffer limit configuration.")]
    OutputLimitArgumentCount,
    #[error("Invalid client class specified in buffer limit configuration.")]
    OutputLimitClass,
    #[error("Error in hard, soft or soft_seconds setting in buffer limit configuration.")]
    OutputLimit,
    #[error("Invalid save parameters")]
    SavePoints,
    #[error("wrong number of arguments")]
    Renames,
    #[error("{0}")]
    Rule(#[from] RuleError),
    #[error("{0}")]
    Site(SiteSettingError),
    #[error("Invalid event class character. Use 'Ag$lshzxeKEtmdnoc'.")]
    Events,
    #[error("the subkey notifications of Redis 8.8 are not supported. Remove the letters S, T, I and V")]
    SubkeyEvents,
    #[error("Invalid latency-tracking-info-percentiles parameters")]
    Percentile,
    #[error("latency-tracking-info-percentiles parameters should sit between [0.0,100.0]")]
    PercentileOutOfRange,
}

/// `percent` of `bytes`, without overflow.
pub fn share(bytes: u64, percent: u8) -> u64 {
    bytes / 100 * u64::from(percent) + bytes % 100 * u64::from(percent) / 100
}

fn whole_range(min: i64, max: i64, unit: SettingUnit) -> String {
    let unit = unit.name();
    let gap = if unit.is_empty() || unit == "%" { "" } else { " " };
    match max {
        i64::MAX => format!("{min} or more{gap}{unit}"),
        max => format!("{min} to {max}{gap}{unit}"),
    }
}

fn switch(word: &str) -> Result<SettingValue, SettingValueError> {
    match word.to_ascii_lowercase().as_str() {
        "yes" => Ok(SettingValue::Switch(true)),
        "no" => Ok(SettingValue::Switch(false)),
        _ => Err(SettingValueError::Switch),
    }
}

fn whole(number: Option<i64>, min: i64, max: i64) -> Result<SettingValue, SettingValueError> {
    match number.ok_or(SettingValueError::Integer)? {
        number if (min..=max).contains(&number) => Ok(SettingValue::Whole(number)),
        _ => Err(SettingValueError::OutOfRange { min: min.into(), max }),
    }
}

fn file_mode(word: &str) -> Result<SettingValue, SettingValueError> {
    let is_octal = !word.is_empty() && word.bytes().all(|digit| (b'0'..=b'7').contains(&digit));
    let mode = u32::from_str_radix(word, 8).ok().filter(|mode| is_octal && *mode <= 0o777);
    mode.map(|mode| SettingValue::FileMode(FileMode(mode))).ok_or(SettingValueError::FileMode)
}

/// Redis uses 63 bits for memory sizes that have a minimum.
fn amount(word: &str, min: u64) -> Result<SettingValue, SettingValueError> {
    let bytes = memory::parse(word).ok_or(SettingValueError::Memory)?;
    match bytes {
        bytes if (min..=i64::MAX as u64).contains(&bytes) => Ok(SettingValue::Memory(bytes)),
        _ => Err(SettingValueError::OutOfRange { min: min.into(), max: i64::MAX }),
    }
}

fn amount_of(word: &str, whole: u64) -> Result<SettingValue, SettingValueError> {
    match percentage(word)? {
        Some(percent) => Ok(SettingValue::Memory(share(whole, percent))),
        None => Ok(SettingValue::Memory(memory::parse(word).ok_or(SettingValueError::Memory)?)),
    }
}

fn amount_or_percent(word: &str) -> Result<SettingValue, SettingValueError> {
    match percentage(word)? {
        Some(0) => Ok(SettingValue::Memory(0)),
        Some(percent) => Ok(SettingValue::Percent(percent)),
        None => Ok(SettingValue::Memory(memory::parse(word).ok_or(SettingValueError::MemoryOrPercent)?)),
    }
}

fn percentage(word: &str) -> Result<Option<u8>, SettingValueError> {
    match memory::parse_percent(word) {
        None => Ok(None),
        Some(percent) if percent <= 100 => Ok(Some(percent as u8)),
        Some(_) => Err(SettingValueError::PercentageTooHigh),
    }
}

fn one_of(word: &str, choices: &'static [&'static str]) -> Result<&'static str, SettingValueError> {
    let found = choices.iter().find(|choice| choice.eq_ignore_ascii_case(word));
    found.copied().ok_or(SettingValueError::Choice(choices))
}

/// The first choice (`default`) means no choice, so any other replaces it.
fn some_of(words: &[&str], choices: &'static [&'static str]) -> Result<SettingValue, SettingValueError> {
    let words = if words.is_empty() { &[""] } else { words };
    let mut chosen = words.iter().map(|word| one_of(word, choices)).collect::<Result<Vec<_>, _>>()?;
    if chosen.iter().any(|name| *name != choices[0]) {
        chosen.retain(|name| *name != choices[0]);
    }
    chosen.sort_by_key(|name| choices.iter().position(|choice| choice == name));
    chosen.dedup();
    Ok(SettingValue::Choices(chosen))
}

fn addresses(words: &[&str]) -> Result<SettingValue, SettingValueError> {
    if words.iter().all(|word| word.is_empty()) {
        return Err(SettingValueError::NoAddress);
    }
    let read = |word: &&str| BindAddress::parse(word).ok_or_else(|| SettingValueError::Address((*word).to_owned()));
    Ok(SettingValue::Addresses(words.iter().map(read).collect::<Result<_, _>>()?))
}

fn output_limits(words: &[&str], current: &SettingValue) -> Result<SettingValue, SettingValueError> {
    let mut limits = match current {
        SettingValue::OutputLimits(limits) => *limits,
        _ => OutputLimits::DEFAULT,
    };
    if !words.len().is_multiple_of(4) {
        return Err(SettingValueError::OutputLimitArgumentCount);
    }
    for [class, numbers @ ..] in words.as_chunks::<4>().0 {
        let limit = limits.class_mut(class).ok_or(SettingValueError::OutputLimitClass)?;
        *limit = output_limit(numbers).ok_or(SettingValueError::OutputLimit)?;
    }
    Ok(SettingValue::OutputLimits(limits))
}

fn output_limit(words: &[&str]) -> Option<OutputLimit> {
    let soft_seconds = u32::try_from(SettingUnit::Seconds.parse(words[2])?).ok()?;
    Some(OutputLimit { hard: memory::parse(words[0])?, soft: memory::parse(words[1])?, soft_seconds })
}

fn save_points(words: &[&str]) -> Result<SettingValue, SettingValueError> {
    if matches!(words, [""]) {
        return Ok(SettingValue::SavePoints(Vec::new()));
    }
    if !words.len().is_multiple_of(2) {
        return Err(SettingValueError::SavePoints);
    }
    let point = |pair: &[&str; 2]| {
        let seconds = u64::try_from(SettingUnit::Seconds.parse(pair[0])?).ok().filter(|seconds| *seconds > 0)?;
        let changes = u32::try_from(memory::parse_whole(pair[1])?).ok()?;
        Some(SavePoint { seconds, changes })
    };
    let points: Option<Vec<SavePoint>> = words.as_chunks().0.iter().map(point).collect();
    Ok(SettingValue::SavePoints(points.ok_or(SettingValueError::SavePoints)?))
}

fn renames(words: &[&str]) -> Result<SettingValue, SettingValueError> {
    let words = if words == [""] { &[] } else { words };
    if !words.len().is_multiple_of(2) || words.iter().step_by(2).any(|command| command.is_empty()) {
        return Err(SettingValueError::Renames);
    }
    let rename =
        |pair: &[&str; 2]| CommandRename { command: pair[0].to_ascii_uppercase(), new_name: pair[1].to_owned() };
    Ok(SettingValue::Renames(words.as_chunks().0.iter().map(rename).collect()))
}

/// A single rule, or an empty value for none.
fn a_rule(words: &[&str]) -> Result<SettingValue, SettingValueError> {
    match words {
        [] | [""] => Ok(SettingValue::Rules(Vec::new())),
        words => Ok(SettingValue::Rules(vec![RuleLine::parse(words)?])),
    }
}

/// A single user, or an empty value for none.
fn a_user(words: &[&str]) -> Result<SettingValue, SettingValueError> {
    match words {
        [] | [""] => Ok(SettingValue::Users(Vec::new())),
        // A name that only looks like `default` would leave that user open.
        [name, ..] if let Some(letter) = super::quoting::first_invisible(name) => {
            Err(SettingValueError::UserName(letter))
        }
        words => Ok(SettingValue::Users(UserLine::parse(words).into_iter().collect())),
    }
}

fn events(word: &str) -> Result<SettingValue, SettingValueError> {
    let has_only_subkeys = || KeyspaceEvents::parse(&word.replace(['S', 'T', 'I', 'V'], "")).is_some();
    let error = || if has_only_subkeys() { SettingValueError::SubkeyEvents } else { SettingValueError::Events };
    let events = KeyspaceEvents::parse(word).ok_or_else(error)?;
    Ok(SettingValue::Events(events))
}

fn percentiles(words: &[&str]) -> Result<SettingValue, SettingValueError> {
    if matches!(words, [""]) {
        return Ok(SettingValue::Percentiles(Vec::new()));
    }
    let read = |word: &&str| match word.parse::<f64>() {
        Ok(number) if (0.0..=100.0).contains(&number) => Ok(number),
        Ok(number) if !number.is_nan() => Err(SettingValueError::PercentileOutOfRange),
        _ => Err(SettingValueError::Percentile),
    };
    Ok(SettingValue::Percentiles(words.iter().map(read).collect::<Result<_, _>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: HostResources = HostResources { memory: 8 << 30, cores: 4 };

    fn check(kind: SettingKind, text: &str) -> Result<String, SettingValueError> {
        let current = kind.default(&MACHINE);
        kind.check(&kind.split_args(text), &current, &MACHINE).map(|value| value.text())
    }

    fn refused(kind: SettingKind, text: &str) -> String {
        check(kind, text).expect_err(text).to_string()
    }

    #[test]
    fn switches_report_accepted_values() {
        let kind = SettingKind::Switch { default: true };
        assert_eq!(check(kind, "YES"), Ok("yes".to_owned()));
        assert_eq!(refused(kind, "foo"), "argument must be 'yes' or 'no'");
        assert_eq!(refused(kind, ""), "argument must be 'yes' or 'no'");
    }

    #[test]
    fn whole_numbers_have_a_range() {
        let kind = SettingKind::Whole { default: 5, min: 1, max: 2147483647, unit: SettingUnit::Count };
        assert_eq!(check(kind, "7"), Ok("7".to_owned()));
        assert_eq!(refused(kind, "0"), "argument must be between 1 and 2147483647 inclusive");
        assert_eq!(refused(kind, "99999999999"), "argument must be between 1 and 2147483647 inclusive");
        assert_eq!(refused(kind, "1.5"), "argument couldn't be parsed into an integer");
        assert_eq!(refused(kind, ""), "argument couldn't be parsed into an integer");
    }

    #[test]
    fn times_may_be_durations() {
        let timed = |unit| SettingKind::Whole { default: 0, min: 0, max: i64::MAX, unit };
        for (kind, text, expected) in [
            (timed(SettingUnit::Seconds), "1h30m", "5400"),
            (timed(SettingUnit::Seconds), "500ms", "1"),
            (timed(SettingUnit::Millis), "1.5s", "1500"),
            (timed(SettingUnit::Micros), "0.5ms", "500"),
            (timed(SettingUnit::Minutes), "1.5h", "90"),
            (SettingKind::SavePoints, "1h 1 5m 100", "3600 1 300 100"),
        ] {
            assert_eq!(check(kind, text), Ok(expected.to_owned()), "{text}");
        }
        assert_eq!(refused(timed(SettingUnit::Count), "5m"), "argument couldn't be parsed into an integer");
    }

    #[test]
    fn ports_have_16_bits() {
        let kind = SettingKind::Port { default: 6379 };
        assert_eq!(check(kind, "65535"), Ok("65535".to_owned()));
        assert_eq!(refused(kind, "70000"), "argument must be between 0 and 65535 inclusive");
    }

    #[test]
    fn permissions_are_octal() {
        for mode in ["0", "700", "777"] {
            assert_eq!(check(SettingKind::FileMode, mode), Ok(mode.to_owned()));
        }
        for mode in ["", "+7", "8", "1777", "rwx"] {
            assert_eq!(refused(SettingKind::FileMode, mode), "argument couldn't be parsed as an octal number");
        }
    }

    #[test]
    fn a_name_that_only_looks_like_a_user_is_refused() {
        for (name, letter) in [
            ("default\u{a0}", '\u{a0}'),
            ("default\u{a0}on", '\u{a0}'),
            ("def\u{200d}ault", '\u{200d}'),
            ("default\u{3164}", '\u{3164}'),
        ] {
            assert_eq!(a_user(&[name, ">hush"]), Err(SettingValueError::UserName(letter)));
        }
        assert!(a_user(&["می\u{200c}شود", "on"]).is_ok());
    }

    #[test]
    fn memory_has_units_and_a_minimum() {
        let kind = SettingKind::Memory { default: 1 << 30, min: 1 << 20 };
        assert_eq!(check(kind, "10mb"), Ok("10485760".to_owned()));
        assert_eq!(refused(kind, "1"), "argument must be between 1048576 and 9223372036854775807 inclusive");
        assert_eq!(refused(kind, "-1"), "argument must be a memory value");
    }

    #[test]
    fn memory_may_be_a_share_of_the_machine() {
        let kind = SettingKind::MemoryOfMachine { default_percent: 75 };
        assert_eq!(kind.default(&MACHINE), SettingValue::Memory(6 << 30));
        assert_eq!(check(kind, "50%"), Ok((4u64 << 30).to_string()));
        assert_eq!(check(kind, "0"), Ok("0".to_owned()));
        assert_eq!(refused(kind, "101%"), "percentage argument must be less or equal to 100");
        assert_eq!(refused(kind, "abc"), "argument must be a memory value");
    }

    #[test]
    fn memory_may_be_a_share_of_maxmemory() {
        let kind = SettingKind::MemoryOrPercent;
        assert_eq!(check(kind, "5%"), Ok("5%".to_owned()));
        assert_eq!(check(kind, "0%"), Ok("0".to_owned()));
        assert_eq!(check(kind, "1gb"), Ok("1073741824".to_owned()));
        assert_eq!(refused(kind, "5%%"), "argument must be a memory or percent value");
        assert_eq!(refused(kind, "101%"), "percentage argument must be less or equal to 100");
    }

    #[test]
    fn errors_list_the_choices() {
        let kind = SettingKind::Choice { default: "notice", choices: &["debug", "verbose", "notice", "warning"] };
        assert_eq!(check(kind, "NOTICE"), Ok("notice".to_owned()));
        let text = "argument(s) must be one of the following: debug, verbose, notice, warning";
        assert_eq!(refused(kind, "foo"), text);
    }

    #[test]
    fn other_choices_replace_the_default() {
        let kind = SettingKind::Choices { default: "default", choices: &["default", "save", "nosave", "now", "force"] };
        assert_eq!(check(kind, "now save"), Ok("save now".to_owned()));
        assert_eq!(check(kind, "default save"), Ok("save".to_owned()));
        assert_eq!(check(kind, "default"), Ok("default".to_owned()));
        let text = "argument(s) must be one of the following: default, save, nosave, now, force";
        assert_eq!(refused(kind, ""), text);
        assert_eq!(refused(kind, "save foo"), text);
    }

    #[test]
    fn every_address_is_validated() {
        let kind = SettingKind::Addresses { default: &["127.0.0.1", "-::1"] };
        assert_eq!(check(kind, "10.0.0.1 -::1"), Ok("10.0.0.1 -::1".to_owned()));
        assert_eq!(refused(kind, "10.0.0.1 nowhere"), "'nowhere' is not an address");
        assert_eq!(refused(kind, ""), "at least one address is needed");
    }

    #[test]
    fn output_limits_keep_omitted_classes() {
        let kind = SettingKind::OutputLimits;
        assert_eq!(
            check(kind, "normal 1kb 2kb 3 REPLICA 1 2 3").unwrap(),
            "normal 1024 2048 3 slave 1 2 3 pubsub 33554432 8388608 60"
        );
        assert_eq!(check(kind, "").unwrap(), SettingValue::OutputLimits(OutputLimits::DEFAULT).text());
        assert_eq!(refused(kind, "normal 0 0"), "Wrong number of arguments in buffer limit configuration.");
        assert_eq!(refused(kind, "foo 0 0 0"), "Invalid client class specified in buffer limit configuration.");
        let text = "Error in hard, soft or soft_seconds setting in buffer limit configuration.";
        assert_eq!(refused(kind, "normal x 0 0"), text);
        assert_eq!(refused(kind, "normal 1 1 -1"), text);
    }

    #[test]
    fn save_points_are_pairs() {
        let kind = SettingKind::SavePoints;
        assert_eq!(check(kind, "900 1 300 10"), Ok("900 1 300 10".to_owned()));
        assert_eq!(check(kind, ""), Ok(String::new()));
        for text in ["900", "a 1", "0 1", "900 -1", "900 1  60 3"] {
            assert_eq!(refused(kind, text), "Invalid save parameters", "{text}");
        }
    }

    #[test]
    fn event_errors_list_the_letters() {
        assert_eq!(check(SettingKind::Events, "KEA"), Ok("AKE".to_owned()));
        assert!(refused(SettingKind::Events, "KEAS").contains("Remove the letters S,"));
        assert_eq!(refused(SettingKind::Events, "q"), "Invalid event class character. Use 'Ag$lshzxeKEtmdnoc'.");
    }

    #[test]
    fn percentiles_lie_within_a_hundred() {
        let kind = SettingKind::Percentiles { default: &[50.0] };
        assert_eq!(check(kind, "50 99.95 0"), Ok("50 99.95 0".to_owned()));
        assert_eq!(check(kind, ""), Ok(String::new()));
        let name = "latency-tracking-info-percentiles";
        assert_eq!(refused(kind, "50 101"), format!("{name} parameters should sit between [0.0,100.0]"));
        assert_eq!(refused(kind, "abc"), format!("Invalid {name} parameters"));
    }

    #[test]
    fn single_arguments_do_not_accept_two() {
        let kind = SettingKind::Port { default: 1 };
        let found = kind.check(&["1", "2"], &SettingValue::Whole(1), &MACHINE);
        assert_eq!(found, Err(SettingValueError::ArgumentCount));
    }
}
