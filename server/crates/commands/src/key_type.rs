//! The name of a key's type.

use larder_store::CacheEntry;
use larder_types::object::Object;

/// The name of an entry's type, as `TYPE` returns it.
pub fn type_name(entry: CacheEntry<'_>) -> &'static str {
    entry.object().map_or("string", Object::type_name)
}
