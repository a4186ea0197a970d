//! What a write means for the keys that it names.

/// What a command is meant to do, whether or not it finds the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOperation {
    /// It changes the value, or answers a miss.
    Write,
    /// It deletes the key.
    Delete,
    /// It changes only when the key expires.
    Expiry,
    /// It changes only when fields of a hash expire.
    FieldExpiry,
    /// It stores a loaded value or labels one, which makes no other copy wrong.
    Fill,
    /// It concerns only what the node keeps beside the value.
    Bookkeeping,
    /// It adds to the value.
    Counter,
    /// It hands each element to one client.
    Queue,
    /// It lets only one client succeed.
    Lock,
}
