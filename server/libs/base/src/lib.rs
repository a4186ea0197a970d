//! Utilities for all other crates of the server: numbers, patterns, hashes, checksums, compression and files.
//!
//! `number`, `long_double`, `glob`, `quote` and `lcs` match Redis exactly. `crc64` and `lzf` are the checksum and the
//! compression of RDB files. `ticks` is a cheap clock for timing commands. `while_blocked` lets a thread serve its
//! other connections while a script or a lock blocks it.
//!
//! Besides the standard library, the crate depends on `itoa` (in `number`), `foldhash` (in `hash`), `xxhash-rust`
//! (in `digest`) and `crc-fast` (in the checksums).

pub mod allocator;
pub mod cache_line;
pub mod cache_meta;
pub mod calendar;
pub mod change_log;
pub mod crc32c;
pub mod crc64;
pub mod digest;
pub mod duration;
pub mod files;
pub mod glob;
pub mod hash;
pub mod info;
pub mod key_shape;
pub mod lcs;
pub mod long_double;
pub mod lzf;
pub mod machine_memory;
pub mod memory;
pub mod murmur;
pub mod number;
pub mod output;
pub mod prefix_match;
#[cfg(feature = "progress")]
pub mod progress;
pub mod quote;
pub mod secret;
pub mod stamp;
pub mod text_file;
pub mod ticks;
#[cfg(target_arch = "x86_64")]
mod ticks_x86_64;
pub mod user_data;
pub mod vectors;
pub mod version;
pub mod while_blocked;
