//! TLS for clients, nodes and other servers: certificates and settings in [`context`], and the protocol of one
//! connection in [`session`]. Neither owns a socket.
//!
//! rustls does the work, with the cryptography of ring, which a C compiler alone can build. Both are made for the public
//! web, while operators bring the private CAs and key files that OpenSSL accepts. `chain`, `algorithms` and
//! `private_key` close that gap, and [`explain`] words the libraries' errors.

mod algorithms;
mod asn1;
pub mod authorities;
pub mod blocking;
pub mod certificate;
mod chain;
mod ciphers;
pub mod context;
pub mod error;
pub mod explain;
mod fields;
pub mod file_stamps;
#[cfg(feature = "https")]
pub mod https;
mod identity;
mod name_constraints;
mod names;
mod odd_server_names;
mod path_rules;
pub mod pem;
mod private_key;
pub mod session;
mod session_cache;
mod stand_in;
pub mod verifier;
