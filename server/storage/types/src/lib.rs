//! The data structures behind Redis's types. Nothing here knows about clients or keys.
//!
//! Strings are not among them: they live in the store's records.
//!
//! | Module | What it holds |
//! |---|---|
//! | `packed` | a compact list in one heap block: small hashes, sets and lists |
//! | `oversized` | when a small collection with long elements stays in one block |
//! | `dict` | the hash table of large hashes and sets |
//! | `intset` | sets of integers |
//! | `list`, `quicklist` | lists: one packed list, or many in chunks |
//! | `zset` | sorted sets: a counted tree and a hash table |
//! | `stream` | streams: packed nodes ordered by entry ID |
//! | `json` | JSON documents of the crate `larder-json` |
//! | `bloom` | Bloom filters |
//! | `hll`, `geo`, `bits` | operations on the bytes of strings and on scores |

pub mod bits;
pub mod bloom;
mod chunk;
pub mod dict;
pub mod element;
mod expiry_index;
pub mod geo;
pub mod hash;
mod hash_fields;
mod heap_values;
pub mod hll;
pub mod intset;
pub mod json;
mod leaf;
pub mod list;
pub mod object;
mod oversized;
pub mod packed;
mod quicklist;
pub mod relocation;
pub mod sampling;
pub mod set;
pub mod set_algebra;
pub mod shared_vec;
mod splice;
pub mod stream;
pub mod zset;
