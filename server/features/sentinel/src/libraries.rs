//! What client libraries need to hear about replicas.
//!
//! A replica's `forward-port` sends reads on to the primary, so a client gains nothing from it. Most libraries that prefer
//! replicas use the primary if there are none. The others would fail, and are told about them.

use larder_engine::clients::Client;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaNeed {
    None,
    /// It can insist on a replica.
    Address,
    /// It also checks the role at that address.
    AddressAndRole,
}

/// By the names in `CLIENT SETINFO`. valkey-go is rueidis under the name `valkey`.
const LIBRARIES: [(&[u8], ReplicaNeed); 6] = [
    (b"Lettuce", ReplicaNeed::Address),
    (b"node-redis", ReplicaNeed::Address),
    (b"ioredis", ReplicaNeed::AddressAndRole),
    (b"iovalkey", ReplicaNeed::AddressAndRole),
    (b"rueidis", ReplicaNeed::AddressAndRole),
    (b"valkey", ReplicaNeed::AddressAndRole),
];

impl ReplicaNeed {
    pub fn of(client: &Client) -> ReplicaNeed {
        let library = client.names().library;
        // A framework may add its own name in parentheses.
        let name = library.split(|byte| *byte == b'(').next().unwrap_or_default();
        LIBRARIES.iter().find(|(known, _)| *known == name).map_or(ReplicaNeed::None, |(_, need)| *need)
    }
}
