//! Tests of parts of the engine that need commands, or a whole node that runs them.

mod forwarding;
mod pinned_keys;
mod replication;
mod slot_access;
mod users;
mod value_size;
mod writes;
