//! Key events, which Redis calls keyspace notifications. `__keyspace@DB__:KEY` gets the events of a key, and
//! `__keyevent@DB__:EVENT` the keys of an event.
//!
//! The setting `notify-keyspace-events` selects them. Handlers emit events at the same points and with the same names
//! as Redis. If none is selected, that costs a load and a comparison.

use larder_config::KeyspaceEvents;
use parking_lot::Mutex;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

/// The class of an event, by which the setting selects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum EventClass {
    Generic = KeyspaceEvents::GENERIC.bits(),
    String = KeyspaceEvents::STRING.bits(),
    List = KeyspaceEvents::LIST.bits(),
    Set = KeyspaceEvents::SET.bits(),
    Hash = KeyspaceEvents::HASH.bits(),
    ZSet = KeyspaceEvents::ZSET.bits(),
    Expired = KeyspaceEvents::EXPIRED.bits(),
    Evicted = KeyspaceEvents::EVICTED.bits(),
    Stream = KeyspaceEvents::STREAM.bits(),
    Module = KeyspaceEvents::MODULE.bits(),
    New = KeyspaceEvents::NEW.bits(),
    Overwritten = KeyspaceEvents::OVERWRITTEN.bits(),
    TypeChanged = KeyspaceEvents::TYPE_CHANGED.bits(),
    KeyMiss = KeyspaceEvents::MISS.bits(),
}

/// Who has selected the events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventsSource {
    /// The node's configuration.
    #[default]
    Start,
    /// A `CONFIG SET` for this node.
    Node,
    /// A `CONFIG SET` on `forward-port`.
    Cluster,
}

#[derive(Default)]
pub struct EnabledEvents {
    /// The published classes and channels, as bits of [`KeyspaceEvents`]. All are 0 without a channel.
    bits: AtomicU32,
    source: Mutex<EventsSource>,
}

impl EnabledEvents {
    pub fn source(&self) -> EventsSource {
        *self.source.lock()
    }

    pub fn set_source(&self, source: EventsSource) {
        *self.source.lock() = source;
    }

    pub fn set(&self, events: KeyspaceEvents) {
        self.bits.store(if events.any() { events.bits() } else { 0 }, Relaxed);
    }

    /// Whether any events are published.
    pub fn are_any(&self) -> bool {
        self.bits.load(Relaxed) != 0
    }

    /// Whether events of a class are published.
    #[inline]
    pub fn has(&self, class: EventClass) -> bool {
        self.bits.load(Relaxed) & class as u32 != 0
    }

    pub fn channels(&self) -> KeyspaceEvents {
        KeyspaceEvents::from_bits(self.bits.load(Relaxed))
    }
}
