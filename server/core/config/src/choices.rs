//! Settings with a fixed set of names, and an enum for each.

/// An enum for a setting with a fixed set of names.
pub trait NamedVariants: Copy + PartialEq + 'static {
    /// All variants.
    const ALL: &'static [Self];
    /// The names of the variants, in the same order.
    const NAMES: &'static [&'static str];

    fn name(self) -> &'static str {
        Self::NAMES[self.place()]
    }

    /// The index of the variant in [`NamedVariants::ALL`].
    fn place(self) -> usize;
}

/// Declares an enum with the name of each variant.
macro_rules! named_variants {
    ($(#[$about:meta])* pub enum $name:ident { $($(#[$note:meta])* $variant:ident = $text:literal,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$note])* $variant,)*
        }

        impl NamedVariants for $name {
            const ALL: &'static [$name] = &[$($name::$variant),*];
            const NAMES: &'static [&'static str] = &[$($text),*];

            fn place(self) -> usize {
                self as usize
            }
        }
    };
}

named_variants! {
    /// How lines of the log are written.
    pub enum LogFormat {
        /// For people.
        Text = "text",
        /// One JSON object per line.
        Json = "json",
        /// Valkey's names, which mean [`LogFormat::Text`] here.
        Legacy = "legacy",
        Logfmt = "logfmt",
    }
}

named_variants! {
    /// Which keys to evict when memory is full.
    pub enum EvictionPolicy {
        /// The least recently used keys among those with a TTL.
        VolatileLru = "volatile-lru",
        /// The least frequently used keys among those with a TTL.
        VolatileLfu = "volatile-lfu",
        /// Random keys among those with a TTL.
        VolatileRandom = "volatile-random",
        /// The keys that expire soonest.
        VolatileTtl = "volatile-ttl",
        /// The least recently modified keys among those with a TTL.
        VolatileLrm = "volatile-lrm",
        /// The least recently used keys.
        AllkeysLru = "allkeys-lru",
        /// The least frequently used keys.
        AllkeysLfu = "allkeys-lfu",
        /// Random keys.
        AllkeysRandom = "allkeys-random",
        /// The least recently modified keys.
        AllkeysLrm = "allkeys-lrm",
        /// No keys. Writes fail instead.
        Noeviction = "noeviction",
        /// The keys with the fewest hits per byte.
        AllkeysLarder = "allkeys-larder",
        /// The keys with the fewest hits per byte, among those that can be loaded again.
        Larder = "larder",
    }
}

named_variants! {
    /// Whether a node that stops with the last copy of a shard moves its slots away first.
    pub enum HandOver {
        /// If `cluster-abandon-after` is set.
        Auto = "auto",
        Yes = "yes",
        No = "no",
    }
}

named_variants! {
    /// Which channels a new user may use.
    pub enum ChannelDefault {
        /// None.
        ResetChannels = "resetchannels",
        /// All.
        AllChannels = "allchannels",
    }
}

named_variants! {
    /// Which connections may use a protected feature.
    pub enum Access {
        /// None.
        No = "no",
        /// All.
        Yes = "yes",
        /// Those from the same machine.
        Local = "local",
    }
}

named_variants! {
    /// Whether clients with TLS need a certificate.
    pub enum TlsClientAuth {
        /// None is asked for.
        No = "no",
        /// Clients without a valid one are refused.
        Yes = "yes",
        /// Clients may have none, but not an invalid one.
        Optional = "optional",
    }
}

named_variants! {
    /// Which part of a client's certificate names its user.
    pub enum TlsUserField {
        /// The common name of the subject.
        CommonName = "CN",
        /// A URI among the subject's alternative names.
        Uri = "URI",
        /// None.
        Off = "off",
    }
}

named_variants! {
    /// When the append-only file is synced.
    pub enum AppendSync {
        /// About once a second.
        EverySecond = "everysec",
        /// Before clients get the replies to their writes.
        Always = "always",
        /// When the system decides.
        No = "no",
    }
}

named_variants! {
    /// The service manager that started the node.
    pub enum Supervisor {
        /// One that needs no messages, or none.
        No = "no",
        Upstart = "upstart",
        Systemd = "systemd",
        /// The one that the environment names.
        Auto = "auto",
    }
}

named_variants! {
    /// The lowest level that is logged.
    pub enum LogLevel {
        /// Every detail.
        Debug = "debug",
        /// Many details.
        Verbose = "verbose",
        /// Events that an operator wants to know.
        Notice = "notice",
        /// Problems that an operator must know.
        Warning = "warning",
        /// No lines at all.
        Nothing = "nothing",
    }
}

named_variants! {
    /// How `oom-score-adj-values` change the score by which Linux chooses a process to kill.
    pub enum OomScoreMode {
        /// Not at all.
        No = "no",
        /// Like [`OomScoreMode::Relative`].
        Yes = "yes",
        /// They are added to the adjustment that the process has inherited.
        Relative = "relative",
        /// They replace it.
        Absolute = "absolute",
    }
}

named_variants! {
    /// The facility of messages to syslog.
    pub enum SyslogFacility {
        User = "user",
        Local0 = "local0",
        Local1 = "local1",
        Local2 = "local2",
        Local3 = "local3",
        Local4 = "local4",
        Local5 = "local5",
        Local6 = "local6",
        Local7 = "local7",
    }
}

named_variants! {
    /// Which nodes must have a write before the client gets its reply.
    #[derive(Default)]
    pub enum Durability {
        /// The primary only.
        #[default]
        Async = "async",
        /// The primary and at least one replica.
        Replica = "replica",
        /// A majority of the primary and its replicas, with at least one replica.
        Quorum = "quorum",
    }
}

named_variants! {
    /// What to do with commands whose keys are on another node of the cluster.
    pub enum Routing {
        /// Reply with `MOVED`.
        Redirect = "redirect",
        /// Forward them. Commands without keys then apply to the whole cluster.
        Forward = "forward",
    }
}

named_variants! {
    /// What to do with commands that cannot span shards, and have keys in several slots.
    pub enum CrossSlot {
        /// Run them if one shard has all keys.
        Allow = "allow",
        /// Reply with `CROSSSLOT`.
        Refuse = "refuse",
    }
}

named_variants! {
    /// Which versions of RDB files are read.
    pub enum RdbVersionCheck {
        /// Those that are known.
        Strict = "strict",
        /// Newer ones as well, if all their parts are known.
        Relaxed = "relaxed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_their_variants() {
        assert_eq!(EvictionPolicy::VolatileTtl.name(), "volatile-ttl");
        assert_eq!(EvictionPolicy::Noeviction.name(), "noeviction");
        assert_eq!(EvictionPolicy::AllkeysLarder.name(), "allkeys-larder");
        assert_eq!(Access::Local.name(), "local");
        assert_eq!(LogLevel::Warning.name(), "warning");
        assert!(Routing::ALL.iter().enumerate().all(|(place, routing)| routing.place() == place));
    }
}
