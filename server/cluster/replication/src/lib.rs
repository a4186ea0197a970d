//! Replication without sockets and keys: the buffer of the stream, the history that decides on partial resyncs, and
//! the handshake with a primary.

pub mod buffer;
pub mod command_encoding;
pub mod handshake;
pub mod history;
pub mod staging;
