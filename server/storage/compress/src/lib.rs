//! Compresses values with Zstandard, and with dictionaries that are trained for each prefix.
//!
//! A short value has too little repetition of its own, but much in common with the other values of its prefix. A
//! [`Compressor`] therefore sorts values into groups, and trains a dictionary for each frequent group. A [`Decoder`] restores
//! the values of one dictionary on any thread. [`Backoff`] keeps values that do not shrink away from both.
//!
//! The frames live only in memory, so their format may change with any version.

mod backoff;
mod codec;
mod compressor;
mod flood;
mod group;
mod samples;

pub use backoff::Backoff;
pub use codec::Decoder;
pub use compressor::{Compressed, Compressor, GroupPath, Rejection};
pub use flood::{FloodDetector, Traffic};
