//! TLS for clients and other nodes: certificates and settings in [`context`], and the protocol of one connection in
//! [`session`]. Neither owns a socket.
//!
//! rustls does the work, with the cryptography of ring, which a C compiler alone can build.

pub mod blocking;
pub mod certificate;
mod ciphers;
pub mod context;
pub mod error;
pub mod file_stamps;
mod private_key;
pub mod session;
mod session_cache;
