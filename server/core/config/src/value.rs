//! The values of settings, and their text in `CONFIG GET` and in a `redis.conf`.

use super::memory::{self, Bytes};
use super::site_peers::SitePeer;
use super::{kind, quoting};
use larder_rules::rule_set::check_prefix;
use larder_rules::{RuleError, RulePolicy};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A validated value. The kind of a setting determines the variant.
#[derive(Clone, Debug, PartialEq)]
pub enum SettingValue {
    /// `yes` or `no`.
    Switch(bool),
    /// An integer in the unit of the setting.
    Whole(i64),
    /// A number of bytes.
    Memory(u64),
    /// A percentage of another memory size, 1 to 100.
    Percent(u8),
    /// One of the names that the setting allows.
    Choice(&'static str),
    /// Several of the names that the setting allows.
    Choices(Vec<&'static str>),
    /// Any text.
    Text(String),
    /// The addresses to listen on.
    Addresses(Vec<BindAddress>),
    /// The limits on a client's pending output, per class of clients.
    OutputLimits(OutputLimits),
    /// When to save a snapshot.
    SavePoints(Vec<SavePoint>),
    /// Cache rules for key prefixes.
    Rules(Vec<RuleLine>),
    /// Commands with other names, or without any.
    Renames(Vec<CommandRename>),
    /// Users with their permissions.
    Users(Vec<UserLine>),
    /// Other sites with their addresses.
    SitePeers(Vec<SitePeer>),
    /// Which keyspace events are published.
    Events(KeyspaceEvents),
    /// Percentiles, 0 to 100.
    Percentiles(Vec<f64>),
    /// The permissions of a file.
    FileMode(FileMode),
}

impl SettingValue {
    /// The arguments that follow the name of the setting in a `redis.conf`.
    ///
    /// Settings with a single argument return exactly one, which may be empty.
    pub fn args(&self) -> Vec<String> {
        match self {
            SettingValue::Switch(on) => vec![if *on { "yes" } else { "no" }.to_owned()],
            SettingValue::Whole(number) => vec![number.to_string()],
            SettingValue::Memory(bytes) => vec![bytes.to_string()],
            SettingValue::Percent(percent) => vec![format!("{percent}%")],
            SettingValue::Choice(name) => vec![(*name).to_owned()],
            SettingValue::Choices(names) => names.iter().map(|name| (*name).to_owned()).collect(),
            SettingValue::Text(text) => vec![text.clone()],
            SettingValue::Addresses(addresses) => addresses.iter().map(BindAddress::to_string).collect(),
            SettingValue::OutputLimits(limits) => limits.args(|bytes| bytes.to_string()),
            SettingValue::SavePoints(points) => points.iter().flat_map(SavePoint::args).collect(),
            SettingValue::Rules(rules) => rules.iter().map(RuleLine::line).collect(),
            SettingValue::Renames(renames) => renames.iter().flat_map(CommandRename::args).collect(),
            SettingValue::Users(users) => users.iter().map(UserLine::line).collect(),
            SettingValue::SitePeers(peers) => peers.iter().map(SitePeer::to_string).collect(),
            SettingValue::Events(events) => vec![events.to_string()],
            SettingValue::Percentiles(percentiles) => percentiles.iter().map(f64::to_string).collect(),
            SettingValue::FileMode(FileMode(mode)) => vec![format!("{mode:o}")],
        }
    }

    /// The value as in Redis's `CONFIG GET`: memory sizes in bytes, lists separated by spaces.
    pub fn text(&self) -> String {
        self.args().join(" ")
    }

    /// The value for people and files. Like [`SettingValue::text`], but memory sizes use the largest exact unit.
    pub fn short_text(&self) -> String {
        match self {
            SettingValue::Memory(bytes) => memory::shortest(*bytes),
            SettingValue::OutputLimits(limits) => limits.args(memory::shortest).join(" "),
            other => other.text(),
        }
    }
}

/// The permission bits of a file. 0 leaves them to the process's umask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileMode(pub u32);

/// A cache rule for a key prefix.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleLine {
    pub prefix: String,
    pub policy: RulePolicy,
}

impl RuleLine {
    /// Parses a prefix with alternating field names and values.
    ///
    /// # Errors
    ///
    /// [`RuleError`], which says how to correct it.
    pub fn parse(words: &[&str]) -> Result<RuleLine, RuleError> {
        let (prefix, fields) = words.split_first().ok_or(RuleError::NoFields)?;
        check_prefix(prefix.as_bytes())?;
        let policy = RulePolicy::parse(fields.iter().copied())?;
        Ok(RuleLine { prefix: (*prefix).to_owned(), policy })
    }

    /// The rule as in a configuration file.
    pub fn line(&self) -> String {
        let fields = self.policy.written_fields();
        let fields = fields.iter().map(|(name, value)| format!("{name} {}", quoting::quote(value)));
        format!("{} {}", quoting::quote(&self.prefix), fields.collect::<Vec<_>>().join(" "))
    }
}

/// A command that clients call by another name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandRename {
    pub command: String,
    /// Empty if clients cannot call it.
    pub new_name: String,
}

impl CommandRename {
    /// The two arguments in a `rename-command` line.
    pub fn args(&self) -> [String; 2] {
        [self.command.clone(), self.new_name.clone()]
    }
}

/// A user and its rules. The node checks them, since they name commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserLine {
    pub name: String,
    pub rules: Vec<String>,
}

impl UserLine {
    /// The user in the words of a line. `None` without a name.
    pub fn parse(words: &[&str]) -> Option<UserLine> {
        let (name, rules) = words.split_first()?;
        Some(UserLine { name: (*name).to_owned(), rules: rules.iter().map(|rule| (*rule).to_owned()).collect() })
    }

    /// The user as in a configuration file.
    pub fn line(&self) -> String {
        let words = std::iter::once(&self.name).chain(&self.rules);
        words.map(|word| quoting::quote(word)).collect::<Vec<_>>().join(" ")
    }
}

/// An address to listen on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BindAddress {
    /// The address. The unspecified address means all addresses of its family.
    pub ip: IpAddr,
    /// Whether the node starts even if the machine lacks the address (a leading `-`).
    pub optional: bool,
}

impl BindAddress {
    /// This machine alone.
    pub const LOOPBACK: [BindAddress; 2] = [
        BindAddress { ip: IpAddr::V4(Ipv4Addr::LOCALHOST), optional: false },
        BindAddress { ip: IpAddr::V6(Ipv6Addr::LOCALHOST), optional: true },
    ];

    /// Parses an address in Redis's notation: an IP address, `*` (all IPv4), `::*` (all IPv6) or `localhost`, with an
    /// optional leading `-`.
    pub fn parse(arg: &str) -> Option<BindAddress> {
        let (optional, address) = match arg.strip_prefix('-') {
            Some(rest) => (true, rest),
            None => (false, arg),
        };
        let ip = match address {
            "*" => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            "::*" => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
            "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
            address => address.parse().ok()?,
        };
        Some(BindAddress { ip, optional })
    }
}

impl fmt::Display for BindAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = if self.optional { "-" } else { "" };
        match self.ip {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => write!(out, "{mark}*"),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => write!(out, "{mark}::*"),
            ip => write!(out, "{mark}{ip}"),
        }
    }
}

/// The limits on the pending output of one client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputLimit {
    /// The number of bytes at which the client is disconnected at once. 0 means no limit.
    pub hard: u64,
    /// The number of bytes above which the client is disconnected after [`OutputLimit::soft_seconds`]. 0 means no
    /// limit.
    pub soft: u64,
    /// How long a client may be above the soft limit.
    pub soft_seconds: u32,
}

impl OutputLimit {
    /// No limit.
    pub const NONE: OutputLimit = OutputLimit { hard: 0, soft: 0, soft_seconds: 0 };
}

/// The output limits of all classes of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimits {
    /// Clients that are in neither of the other classes.
    pub normal: OutputLimit,
    /// Replicas.
    pub replica: OutputLimit,
    /// Clients with subscriptions.
    pub pubsub: OutputLimit,
}

impl OutputLimits {
    /// Redis's limits, except that normal clients are limited to 1 GiB, so that every buffer is bounded.
    pub const DEFAULT: OutputLimits = OutputLimits {
        normal: OutputLimit { hard: 1 << 30, soft: 0, soft_seconds: 0 },
        replica: OutputLimit { hard: 256 << 20, soft: 64 << 20, soft_seconds: 60 },
        pubsub: OutputLimit { hard: 32 << 20, soft: 8 << 20, soft_seconds: 60 },
    };

    /// All classes with their names in `CONFIG GET`, in the same order. Redis still uses `slave` there.
    pub fn classes(&self) -> [(&'static str, OutputLimit); 3] {
        [("normal", self.normal), ("slave", self.replica), ("pubsub", self.pubsub)]
    }

    /// The limit of a class, by its name. `None` if there is no such class.
    pub fn class_mut(&mut self, name: &str) -> Option<&mut OutputLimit> {
        match name.to_ascii_lowercase().as_str() {
            "normal" => Some(&mut self.normal),
            "replica" | "slave" => Some(&mut self.replica),
            "pubsub" => Some(&mut self.pubsub),
            _ => None,
        }
    }

    fn args(&self, amount: fn(u64) -> String) -> Vec<String> {
        let class_args = |(name, limit): (&str, OutputLimit)| {
            [name.to_owned(), amount(limit.hard), amount(limit.soft), limit.soft_seconds.to_string()]
        };
        self.classes().into_iter().flat_map(class_args).collect()
    }
}

/// A condition for saving a snapshot: this many changes, and this much time since the last snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavePoint {
    /// The time in seconds, at least 1.
    pub seconds: u64,
    /// The number of changes.
    pub changes: u32,
}

impl SavePoint {
    /// Redis's defaults: after an hour for 1 change, 5 minutes for 100, and a minute for 10,000.
    pub const DEFAULT: [SavePoint; 3] = [
        SavePoint { seconds: 3600, changes: 1 },
        SavePoint { seconds: 300, changes: 100 },
        SavePoint { seconds: 60, changes: 10_000 },
    ];

    /// The two arguments in a `save` line.
    pub fn args(&self) -> [String; 2] {
        [self.seconds.to_string(), self.changes.to_string()]
    }
}

/// A set of keyspace event classes. Each class is a bit, in the order of [`KeyspaceEvents::LETTERS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyspaceEvents(u32);

impl KeyspaceEvents {
    /// Redis's letters for the classes, in the order of `CONFIG GET`: generic, string, list, set, hash, sorted set,
    /// expired, evicted, stream, module, new key, overwritten key and changed type. Then come keyspace channels and
    /// keyevent channels, and finally key misses.
    pub const LETTERS: &'static str = "g$lshzxetdnocKEm";
    /// Generic commands (`g`).
    pub const GENERIC: KeyspaceEvents = KeyspaceEvents(1);
    /// Strings (`$`).
    pub const STRING: KeyspaceEvents = KeyspaceEvents(1 << 1);
    /// Lists (`l`).
    pub const LIST: KeyspaceEvents = KeyspaceEvents(1 << 2);
    /// Sets (`s`).
    pub const SET: KeyspaceEvents = KeyspaceEvents(1 << 3);
    /// Hashes (`h`).
    pub const HASH: KeyspaceEvents = KeyspaceEvents(1 << 4);
    /// Sorted sets (`z`).
    pub const ZSET: KeyspaceEvents = KeyspaceEvents(1 << 5);
    /// Expired keys (`x`).
    pub const EXPIRED: KeyspaceEvents = KeyspaceEvents(1 << 6);
    /// Evicted keys (`e`).
    pub const EVICTED: KeyspaceEvents = KeyspaceEvents(1 << 7);
    /// Streams (`t`).
    pub const STREAM: KeyspaceEvents = KeyspaceEvents(1 << 8);
    /// Module types (`d`).
    pub const MODULE: KeyspaceEvents = KeyspaceEvents(1 << 9);
    /// New keys (`n`). `A` does not include them.
    pub const NEW: KeyspaceEvents = KeyspaceEvents(1 << 10);
    /// Keys whose value is replaced as a whole (`o`). `A` does not include them.
    pub const OVERWRITTEN: KeyspaceEvents = KeyspaceEvents(1 << 11);
    /// Keys that get a value of another type (`c`). `A` does not include them.
    pub const TYPE_CHANGED: KeyspaceEvents = KeyspaceEvents(1 << 12);
    /// Publish on `__keyspace@DB__:KEY` (`K`).
    pub const KEYSPACE: KeyspaceEvents = KeyspaceEvents(1 << 13);
    /// Publish on `__keyevent@DB__:EVENT` (`E`).
    pub const KEYEVENT: KeyspaceEvents = KeyspaceEvents(1 << 14);
    /// Misses (`m`). `A` does not include them.
    pub const MISS: KeyspaceEvents = KeyspaceEvents(1 << 15);
    /// The meaning of `A`: all classes except `n`, `o`, `c` and `m`.
    pub const ALL: KeyspaceEvents = KeyspaceEvents((1 << 10) - 1);

    /// Parses the letters. `None` if one is unknown.
    pub fn parse(letters: &str) -> Option<KeyspaceEvents> {
        letters.chars().try_fold(KeyspaceEvents::default(), |set, letter| match letter {
            'A' => Some(set.with(KeyspaceEvents::ALL)),
            letter => KeyspaceEvents::LETTERS.find(letter).map(|bit| set.with(KeyspaceEvents(1 << bit))),
        })
    }

    /// The union of both sets.
    pub const fn with(self, other: KeyspaceEvents) -> KeyspaceEvents {
        KeyspaceEvents(self.0 | other.0)
    }

    /// Whether this set contains every class of `other`.
    pub const fn has(self, other: KeyspaceEvents) -> bool {
        self.0 & other.0 == other.0
    }

    /// Whether any event can be published. That requires at least one class and one channel.
    pub const fn any(self) -> bool {
        let channels = KeyspaceEvents::KEYSPACE.0 | KeyspaceEvents::KEYEVENT.0;
        self.0 & channels != 0 && self.0 & !channels != 0
    }

    /// The bits, to store them in an atomic.
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// The set with these bits. Unknown bits are ignored.
    pub const fn from_bits(bits: u32) -> KeyspaceEvents {
        KeyspaceEvents(bits & ((1 << KeyspaceEvents::LETTERS.len()) - 1))
    }
}

impl fmt::Display for KeyspaceEvents {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.has(KeyspaceEvents::ALL);
        if all {
            out.write_str("A")?;
        }
        for (bit, letter) in KeyspaceEvents::LETTERS.char_indices() {
            let class = KeyspaceEvents(1 << bit);
            if self.has(class) && !(all && KeyspaceEvents::ALL.has(class)) {
                write!(out, "{letter}")?;
            }
        }
        Ok(())
    }
}

/// The limit on the memory of all client buffers together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientMemoryLimit {
    /// A number of bytes, where 0 means no limit.
    Bytes(Bytes),
    /// A percentage of `maxmemory`, 1 to 100.
    PercentOfMaxmemory(u8),
}

impl ClientMemoryLimit {
    /// The limit in bytes for a given `maxmemory`, where 0 means no limit.
    pub fn bytes(self, maxmemory: u64) -> u64 {
        match self {
            ClientMemoryLimit::Bytes(Bytes(bytes)) => bytes,
            ClientMemoryLimit::PercentOfMaxmemory(percent) => kind::share(maxmemory, percent),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_formatted_in_redis_order() {
        let text = |letters: &str| KeyspaceEvents::parse(letters).unwrap().to_string();
        assert_eq!(text("KEA"), "AKE");
        assert_eq!(text("x$KE"), "$xKE");
        assert_eq!(text("gxeKEtmdnco"), "gxetdnocKEm");
        assert_eq!(text("g$lshzxetd"), "A");
        assert_eq!(text("KAn"), "AnK");
        assert_eq!(text(""), "");
        assert_eq!(KeyspaceEvents::parse("KEq"), None);
    }

    #[test]
    fn events_need_a_class_and_a_channel() {
        assert!(!KeyspaceEvents::parse("KE").unwrap().any());
        assert!(!KeyspaceEvents::parse("A").unwrap().any());
        assert!(KeyspaceEvents::parse("Kx").unwrap().any());
    }

    #[test]
    fn addresses_keep_their_notation() {
        for word in ["127.0.0.1", "-::1", "*", "-::*", "::*", "10.0.0.7"] {
            assert_eq!(BindAddress::parse(word).unwrap().to_string(), word);
        }
        assert_eq!(BindAddress::parse("localhost").unwrap().to_string(), "127.0.0.1");
        assert_eq!(BindAddress::parse("example.com"), None);
        assert_eq!(BindAddress::parse(""), None);
    }

    #[test]
    fn output_limits_are_formatted_like_in_redis() {
        assert_eq!(
            SettingValue::OutputLimits(OutputLimits::DEFAULT).text(),
            "normal 1073741824 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60"
        );
    }

    #[test]
    fn percentiles_have_no_superfluous_digits() {
        assert_eq!(SettingValue::Percentiles(vec![50.0, 99.0, 99.95]).text(), "50 99 99.95");
    }
}
