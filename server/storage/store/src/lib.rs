//! The key space of a node: stripes of slots. Each stripe has its own tables, arena, timing wheel and eviction queues
//! behind one lock.

mod access_context;
pub mod arena;
pub mod change_marks;
mod compressed_value;
mod compression;
mod compression_turn;
mod defragmenter;
mod detached_value;
mod edit;
pub mod event_sampler;
pub mod evict;
mod filled_stripes;
mod fingerprints;
#[cfg(target_arch = "x86_64")]
mod fingerprints_x86_64;
mod frequent_keys;
pub mod hash;
pub mod header;
pub mod hot_keys;
mod invalidation;
#[cfg(test)]
mod invalidation_tests;
mod key_activity;
mod key_changes;
mod key_count;
mod key_labels;
mod key_tags;
pub mod line_allocator;
mod load_stats;
mod load_times;
pub mod lock;
mod locked_keys;
mod long_string;
mod marking;
mod memory_limit;
mod open_misses;
pub mod pages;
pub mod pieces;
mod pinned_keys;
pub mod policy;
pub mod prefetch_hints;
mod prefetch_window;
mod prefix_invalidation;
mod prefix_stats;
pub mod record;
mod request_rates;
mod resident;
mod retention;
mod sampled_eviction;
mod scan;
#[cfg(target_arch = "x86_64")]
mod slots_x86_64;
pub mod snapshot;
#[cfg(test)]
mod stale_tests;
mod store;
pub mod stripe;
pub mod table;
mod tag_sample;
mod tenants;
#[cfg(test)]
mod tests;
mod usage_walk;
mod walk;
pub mod wheel;
mod write_time;

pub use access_context::{AccessContext, ExpiryMode};
pub use arena::RecordHint;
pub use compressed_value::CompressedValue;
pub use compression::{
    COMPRESSIBLE_LEN_MAX, COMPRESSIBLE_LEN_MIN, CandidateChoice, CompressionCandidate, CompressionDictionary,
    CompressionScope, CompressionUsage, CompressionWalk, Decompressor, PlainValue,
};
pub use defragmenter::Defragmenter;
pub use detached_value::DetachedValue;
pub use edit::{Edit, WrongType};
pub use frequent_keys::FrequentKeys;
pub use invalidation::{TagCount, TagSelection, TaggedKeys};
pub use key_activity::KeyActivity;
pub use key_changes::{ChangeKind, KeyChange, KeyChangeListener, ReportedChanges};
pub use key_labels::{KeyLabels, MemcachedMeta};
pub use key_tags::{ExpiryPlan, TagList};
pub use load_stats::{GroupLoads, LoadCounts, key_group};
pub use load_times::LoadTotals;
pub use lock::{LockWaitAborted, LockedStripes, StripeSet};
pub use locked_keys::LockedKeys;
pub use long_string::{LongString, with_request};
pub use open_misses::{Answer, CollectionFill, MissReader, MissRule, NilKind, NilSource, OpenLoad, OpenMiss, OpenNils};
pub use pieces::Pieces;
pub use pinned_keys::PinOwner;
pub use policy::lfu::{random, seed as seed_random};
pub use policy::{AccessHistory, Eviction};
pub use prefetch_window::{PrefetchProgress, PrefetchWindow};
pub use prefix_stats::{KeyStats, PrefixStats, each_prefix};
pub use record::{NewValue, ValueRef, WriteTime};
pub use request_rates::RequestedKey;
pub use retention::{KeyFacts, Retention, ValueFacts};
pub use store::{Store, StoreOptions, StringView, Totals};
pub use stripe::{CacheEntry, DATABASES_MAX, DATABASES_USUAL, Key, MissCause};
pub use tenants::{TenantLimits, TenantUsage, TenantUsages};
pub use usage_walk::{KeyspaceUsage, LARGEST_MAX, LargeKey, UsageWalk};
