//! Values in the format of `DUMP`.

use larder_persist::rdb::{self, RdbVersion};
use larder_store::CacheEntry;

/// A value in the form in which it travels, to readers of this version.
pub fn dump_payload(entry: CacheEntry<'_>, version: RdbVersion, compresses: bool) -> Vec<u8> {
    let mut payload = Vec::new();
    match entry.object() {
        Some(object) => rdb::dump_object(&mut payload, object, version, compresses),
        None => {
            let mut text = Vec::new();
            entry.value().append_to(&mut text);
            rdb::dump_string(&mut payload, &text, compresses);
        }
    }
    payload
}
