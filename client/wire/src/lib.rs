//! The wire protocol that Larder's server and clients share: RESP ([`resp`]), hash slots ([`slot`]), and a simple
//! blocking [`connection`].
#![forbid(unsafe_code)]

pub mod connection;
pub mod resp;
pub mod slot;
#[doc(hidden)]
pub mod url;
