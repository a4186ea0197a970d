//! Replication without sockets and keys: the buffer of the stream, the history that decides on partial resyncs, the
//! handshake with a primary, and the pace of writers.

pub mod buffer;
pub mod command_encoding;
pub mod handshake;
pub mod history;
pub mod pace;
pub mod staging;
