//! What nodes of different sites send each other, and what a node saves about its site.

use crate::codec::{wire_enum, wire_struct};
use larder_base::stamp::{Stamp, Version};
use std::ops::Range;

/// The version of these messages.
pub const PROTOCOL: u8 = 1;

/// A key of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KeyName<'a> {
    pub db: u16,
    pub name: &'a [u8],
}
wire_struct!(KeyName<'a> { db, name });

/// What sites compare about a key. The higher state wins, so of two extended TTLs the longer one does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyState {
    pub version: Version,
    /// Unix time in milliseconds; `u64::MAX` for never.
    pub expiry_ms: u64,
}
wire_struct!(KeyState { version, expiry_ms });

/// A whole value with its labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value<'a> {
    pub is_string: bool,
    /// The flags of memcached clients.
    pub flags: u32,
    pub tags: Vec<&'a [u8]>,
    /// The string itself, or a collection in the format of `DUMP`.
    pub bytes: &'a [u8],
}
wire_struct!(Value<'a> { is_string, flags, tags, bytes });

/// Keys that one command invalidates together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group<'a> {
    /// `None` for all databases.
    pub db: Option<u16>,
    pub target: GroupTarget<'a>,
}
wire_struct!(Group<'a> { db, target });

/// What selects the keys of a [`Group`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupTarget<'a> {
    Tag {
        tag: &'a [u8],
    },
    /// The empty prefix stands for a flush.
    Prefix {
        prefix: &'a [u8],
    },
    /// The flush of memcached clients.
    Strings,
}
wire_enum!(GroupTarget<'a> { 0 => Tag { tag }, 1 => Prefix { prefix }, 2 => Strings {} });

/// A piece of what a site knows beyond its keys. It goes to replicas, files and the targets of slot moves, so its binary
/// form is a stored format. They may be applied in any order, and repeatedly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Metadata<'a> {
    /// The versions of a key below `bound` are gone. The first `prefix_len` bytes of the key are its rule's prefix.
    Tombstone { key: KeyName<'a>, slot: u16, prefix_len: u16, bound: Version },
    /// Tombstones up to `bound` were forgotten for keys of this slot and prefix.
    Floor { slot: u16, prefix: &'a [u8], bound: Version },
    /// The values of a group with a lower stamp are gone.
    Group { group: Group<'a>, stamp: Stamp },
    /// Groups up to these stamps were forgotten.
    GroupFloors { of_tags: Stamp, of_others: Stamp },
    /// These slots reflect the invalidations of a site up to `stamp`.
    Watermark { site: &'a [u8], slots: Range<u16>, stamp: Stamp },
}
wire_enum!(Metadata<'a> {
    0 => Tombstone { key, slot, prefix_len, bound },
    1 => Floor { slot, prefix, bound },
    2 => Group { group, stamp },
    3 => GroupFloors { of_tags, of_others },
    4 => Watermark { site, slots, stamp },
});

/// An item of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    Put {
        key: KeyName<'a>,
        state: KeyState,
        value: Value<'a>,
    },
    /// Like `Put`, with a digest in place of the value. The receiver asks for the value if it needs it.
    Offer {
        key: KeyName<'a>,
        state: KeyState,
        digest: Option<u64>,
    },
    /// The versions below `bound` are gone.
    Delete {
        key: KeyName<'a>,
        bound: Version,
    },
    /// Removes a key under `sites invalidate`.
    Invalidate {
        key: KeyName<'a>,
        slot: u16,
        stamp: Stamp,
    },
    /// Removes the keys of a group. With `stale_ms`, those under `sites invalidate` become stale instead.
    InvalidateGroup {
        group: Group<'a>,
        stale_ms: Option<u64>,
        slots: Vec<Range<u16>>,
        stamp: Stamp,
    },
    /// The invalidations after `base` follow. A receiver that lacks an earlier one removes all keys that it could have hit.
    /// `inherited` is the sender's own watermark when it took the slots over, until the receiver's site has checked it.
    Resume {
        slots: Range<u16>,
        base: Stamp,
        inherited: Option<Stamp>,
    },
    /// Asks the receiver to offer all its keys of these slots.
    RequestSync {
        slots: Range<u16>,
    },
    /// An earlier deletion, for a receiver that may have lost its data.
    History {
        metadata: Metadata<'a>,
    },
}
wire_enum!(Change<'a> {
    0 => Put { key, state, value },
    1 => Offer { key, state, digest },
    2 => Delete { key, bound },
    3 => Invalidate { key, slot, stamp },
    4 => InvalidateGroup { group, stale_ms, slots, stamp },
    5 => Resume { slots, base, inherited },
    6 => RequestSync { slots },
    7 => History { metadata },
});

/// An item of the reply to a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer<'a> {
    /// The receiver needs the value of an offered key.
    Want { key: KeyName<'a> },
    /// The receiver has seen an invalidation that the sender's own site has lost in a failover.
    Ahead { slot: u16, watermark: Stamp },
}
wire_enum!(Answer<'a> { 0 => Want { key }, 1 => Ahead { slot, watermark } });

/// The sender of a batch, and its place among the batches of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader<'a> {
    pub site: &'a [u8],
    pub sender: u64,
    pub receiver: u64,
    /// The receiver's [`Greeting::epoch`] as the sender knew it. Slots that the receiver has taken over since are skipped.
    pub epoch: u64,
    pub number: u64,
    /// Whether all earlier batches were acknowledged.
    pub is_first: bool,
}
wire_struct!(BatchHeader<'a> { site, sender, receiver, epoch, number, is_first });

/// How a node describes itself to the nodes of other sites.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Greeting {
    /// The name of its site, then those of its peers.
    pub names: Vec<String>,
    /// The number of its site in stamps.
    pub number: u8,
    /// Differs with each start of a process.
    pub node: u64,
    pub now_ms: u64,
    /// Grows whenever its slots or its `sites` rules change.
    pub epoch: u64,
    /// The slots that it serves, with the epoch since which it has done so under the same rules.
    pub tenures: Vec<(Range<u16>, u64)>,
    /// The first of its `sites` rules, for people.
    pub rules: Vec<String>,
    pub rules_digest: u64,
    pub value_bytes_max: u64,
    /// The other nodes of its site.
    pub addresses: Vec<(String, u16)>,
}
wire_struct!(Greeting { names, number, node, now_ms, epoch, tenures, rules, rules_digest, value_bytes_max, addresses });

/// Joins neighbouring slots with equal values into ranges.
pub fn runs<T: PartialEq>(slots: impl IntoIterator<Item = (u16, T)>) -> Vec<(Range<u16>, T)> {
    let mut runs: Vec<(Range<u16>, T)> = Vec::new();
    for (slot, value) in slots {
        match runs.last_mut() {
            Some((range, last)) if range.end == slot && *last == value => range.end += 1,
            _ => runs.push((slot..slot + 1, value)),
        }
    }
    runs
}

/// Joins neighbouring slots into ranges.
pub fn ranges(slots: impl IntoIterator<Item = u16>) -> Vec<Range<u16>> {
    runs(slots.into_iter().map(|slot| (slot, ()))).into_iter().map(|(range, ())| range).collect()
}
