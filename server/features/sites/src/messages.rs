//! What nodes of different sites send each other.

use crate::codec::{wire_enum, wire_struct};
use crate::metadata::{GroupTombstone, Metadata, Tombstone};
use larder_base::stamp::{Stamp, Version};
use std::ops::Range;

/// The version of these messages.
pub const PROTOCOL: u8 = 1;

/// How many kinds of [`Change`] this version knows.
pub const CHANGES_KNOWN: u8 = 15;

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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
    /// Removes a key under `sites invalidate`. Under `sites replicate`, it has no stamp and only outdates the key's loads.
    Invalidate {
        key: KeyName<'a>,
        slot: u16,
        stamp: Stamp,
    },
    /// Removes the keys of a group under `sites invalidate`, or makes them stale.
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
    /// A tombstone, a shrink or an era.
    History {
        metadata: Metadata<'a>,
    },
    /// Removes the keys of a group under `sites replicate`.
    Group {
        tombstone: GroupTombstone<'a>,
        is_relayed: bool,
    },
    /// A `Put` with what the sender knows of the key's past.
    PutInContext {
        key: KeyName<'a>,
        state: KeyState,
        value: Value<'a>,
        context: ValueContext,
    },
    /// A piece of a large change. The `id` grows with each such change.
    Piece {
        id: u64,
        offset: u32,
        is_last: bool,
        bytes: &'a [u8],
    },
    /// The sum of the digests of the sender's keys in some slots.
    Compare {
        slots: Range<u16>,
        digest: u64,
    },
    /// It holds for the slots that the sender served in its `epoch`, and follows the sync that the batch `request` asked for.
    Progress {
        progress: Progress,
        epoch: u64,
        request: u64,
    },
    /// An `Offer` of a settled value in a sync, which a full receiver may decline.
    OptionalOffer {
        key: KeyName<'a>,
        state: KeyState,
        digest: u64,
    },
    /// An `Invalidate` for taking, renewing or freeing a lock. It spares a key that `NX` has created in the receiver's site.
    LockChanged {
        key: KeyName<'a>,
        slot: u16,
        stamp: Stamp,
    },
}
wire_enum!(Change<'a> {
    0 => Put { key, state, value },
    1 => Offer { key, state, digest },
    3 => Invalidate { key, slot, stamp },
    4 => InvalidateGroup { group, stale_ms, slots, stamp },
    5 => Resume { slots, base, inherited },
    6 => RequestSync { slots },
    7 => History { metadata },
    8 => Group { tombstone, is_relayed },
    9 => PutInContext { key, state, value, context },
    10 => Piece { id, offset, is_last, bytes },
    11 => Compare { slots, digest },
    12 => Progress { progress, epoch, request },
    13 => OptionalOffer { key, state, digest },
    14 => LockChanged { key, slot, stamp },
});

impl Change<'_> {
    /// Whether it counts as sent and received.
    #[inline]
    pub fn is_counted(&self) -> bool {
        use Change::{Compare, Piece, Progress, RequestSync, Resume};
        !matches!(
            self,
            Resume { .. } | RequestSync { .. } | Compare { .. } | Progress { .. } | Piece { is_last: false, .. }
        )
    }
}

/// Helps a receiver to judge a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueContext {
    /// Whether the sender has ruled out the receiver's [`Answer::Outdated`].
    pub is_confirmed: bool,
    /// The sender's settled horizon, if the receiver may combine the value with an older one. Its tombstones came first.
    pub settled: Stamp,
}
wire_struct!(ValueContext { is_confirmed, settled });

/// How far a link has come. `horizons.rs` has the model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Progress {
    /// The receiver has all that the sender had at this mark.
    pub mark: Stamp,
    /// The sender's applied horizon at that time.
    pub applied: Stamp,
}
wire_struct!(Progress { mark, applied });

/// An item of the reply to a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer<'a> {
    /// The receiver needs the value of an offered key.
    Want { key: KeyName<'a> },
    /// The receiver has seen an invalidation that the sender has lost in a crash or failover.
    Ahead { slot: u16, watermark: Stamp },
    /// The sender's value is deleted.
    Deleted { tombstone: Tombstone<'a> },
    /// The receiver does not hold this value, and has released tombstones that the sender seems to lack.
    Outdated { key: KeyName<'a>, version: Version, settled: Stamp },
    /// The receiver has forgotten a tombstone that may cover this value.
    Refused { key: KeyName<'a>, version: Version },
    /// The digest of these slots differs. `is_empty` says that the receiver has no keys there.
    Differs { slots: Range<u16>, is_empty: bool },
}
wire_enum!(Answer<'a> {
    0 => Want { key },
    1 => Ahead { slot, watermark },
    2 => Deleted { tombstone },
    3 => Outdated { key, version, settled },
    4 => Refused { key, version },
    5 => Differs { slots, is_empty },
});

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
    /// The sender's lowest applied horizon.
    pub applied: Stamp,
}
wire_struct!(BatchHeader<'a> { site, sender, receiver, epoch, number, is_first, applied });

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
    pub history: SiteHistory,
    pub changes_known: u8,
}
wire_struct!(Greeting {
    names,
    number,
    node,
    now_ms,
    epoch,
    tenures,
    rules,
    rules_digest,
    value_bytes_max,
    addresses,
    history,
    changes_known
});

/// What a node tells of the sites' common past. `horizons.rs` explains the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteHistory {
    pub mark: Stamp,
    pub settled: Vec<(Range<u16>, Stamp)>,
    pub eras: Vec<(Option<u16>, Stamp)>,
    pub members: u32,
    pub has_caught_up: bool,
}
wire_struct!(SiteHistory { mark, settled, eras, members, has_caught_up });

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
