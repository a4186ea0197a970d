//! Versions of the protocol between nodes.
//!
//! A node announces its version in its [greeting](crate::bus::PeerIdentity). Once all members have announced a newer one, the
//! leader records it in the [topology](crate::topology::Topology::version). From then on, older nodes can neither join nor read
//! the log. To add something that older nodes cannot read, add a constant, make it [`ProtocolVersion::CURRENT`], and check the
//! topology's version before using the addition.
//!
//! An addition that leaves nothing in the log or in files need not be recorded, which would rule out a rollback. For those, the
//! leader sends the lowest version of the running builds in its [health summary](crate::control_plane::HealthSummary).
//!
//! Builds up to `3ac0d07` have neither field. They mark their version in the upper 40 bits of their incarnation, and look for it
//! there. So every node still writes the last of those marks, and no further mark will be added.

/// What a node can read. Each version includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProtocolVersion(pub u16);

impl ProtocolVersion {
    pub const FIRST: ProtocolVersion = ProtocolVersion(1);
    /// Slots and nodes that an operator has placed.
    pub const MANUAL_PLACEMENT: ProtocolVersion = ProtocolVersion(2);
    /// [Shard leases](crate::shard_lease), `cluster-abandon-after`, and the rule fields `lease-mget` and `lease-blocking`.
    pub const SHARD_LEASES: ProtocolVersion = ProtocolVersion(3);
    /// [`NodeReport::stream_epoch`](crate::orchestrator::NodeReport::stream_epoch), and the rule fields `compress` and `sites`.
    pub const STREAM_EPOCHS: ProtocolVersion = ProtocolVersion(4);
    /// The rule field `evict`.
    pub const EVICT_FIELD: ProtocolVersion = ProtocolVersion(5);
    /// The contract of cache leases, and its rule fields, such as `absent-marker`.
    pub const LEASE_CONTRACT: ProtocolVersion = ProtocolVersion(6);
    /// The rule fields `site-winner`, `site-locks` and `site-invalidate-on`.
    pub const CONFLICT_FIELDS: ProtocolVersion = ProtocolVersion(7);
    /// `CLUSTER DELIVER`, and the version in the health summary.
    pub const DIRECT_MESSAGES: ProtocolVersion = ProtocolVersion(8);
    /// [Announced ports](crate::announced_ports).
    pub const ANNOUNCED_PORTS: ProtocolVersion = ProtocolVersion(9);

    /// The version of this build.
    pub const CURRENT: ProtocolVersion = ProtocolVersion::ANNOUNCED_PORTS;

    /// The newest version that has a mark.
    pub const MARKED_MAX: ProtocolVersion = ProtocolVersion::CONFLICT_FIELDS;

    /// The leader records only later versions in the topology.
    pub const UNRECORDED_MAX: ProtocolVersion = ProtocolVersion::ANNOUNCED_PORTS;

    /// The version that is marked in an incarnation.
    pub fn marked_in(incarnation: u64) -> ProtocolVersion {
        let mark = MARKS.iter().find(|mark| incarnation >> (u64::BITS - mark.len_bits) == mark.bits);
        mark.map_or(ProtocolVersion::FIRST, |mark| mark.version)
    }
}

/// The upper bits of the incarnations of a version.
struct VersionMark {
    version: ProtocolVersion,
    bits: u64,
    len_bits: u32,
}

/// Newest first.
const MARKS: [VersionMark; 6] = [
    VersionMark { version: ProtocolVersion::CONFLICT_FIELDS, bits: 0xcc_4502_a560, len_bits: 40 },
    VersionMark { version: ProtocolVersion::LEASE_CONTRACT, bits: 0xcc_4502_a55f, len_bits: 40 },
    VersionMark { version: ProtocolVersion::EVICT_FIELD, bits: 0xcc_4502_a55e, len_bits: 40 },
    VersionMark { version: ProtocolVersion::STREAM_EPOCHS, bits: 0xcc45_02a5, len_bits: 32 },
    VersionMark { version: ProtocolVersion::SHARD_LEASES, bits: 0xcc_4502, len_bits: 24 },
    VersionMark { version: ProtocolVersion::MANUAL_PLACEMENT, bits: 1, len_bits: 1 },
];

/// Makes an incarnation from a random number and the mark of [`ProtocolVersion::MARKED_MAX`].
pub fn marked_incarnation(random: u64) -> u64 {
    let mark = &MARKS[0];
    mark.bits << (u64::BITS - mark.len_bits) | random & u64::MAX >> mark.len_bits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marks_are_those_of_earlier_builds() {
        assert_eq!(marked_incarnation(u64::MAX), 0xcc45_02a5_60ff_ffff);
        assert_eq!(marked_incarnation(1), 0xcc45_02a5_6000_0001);
        for (incarnation, version) in [
            (0x4c45_02a5_6000_0001, ProtocolVersion::FIRST),
            (0xcc45_03a5_6000_0001, ProtocolVersion::MANUAL_PLACEMENT),
            (0xcc45_02a4_6000_0001, ProtocolVersion::SHARD_LEASES),
            (0xcc45_02a5_6100_0001, ProtocolVersion::STREAM_EPOCHS),
            (0xcc45_02a5_5e00_0001, ProtocolVersion::EVICT_FIELD),
            (0xcc45_02a5_5f00_0001, ProtocolVersion::LEASE_CONTRACT),
            (marked_incarnation(1), ProtocolVersion::MARKED_MAX),
        ] {
            assert_eq!(ProtocolVersion::marked_in(incarnation), version, "{incarnation:x}");
        }
    }
}
