//! The settings that choose the encoding of collections, in the form that the data structures take.

use larder_config::{LiveSettings, RdbVersionCheck};
use larder_persist::rdb;
use larder_types::stream::{NodeLimits, ProducerLimits};
use larder_types::{hash, list, set, zset};
use std::sync::Arc;

/// A view of the live settings.
pub struct CollectionLimits(pub Arc<LiveSettings>);

impl CollectionLimits {
    pub fn of_hash(&self) -> hash::HashLimits {
        hash::HashLimits {
            entries_max: self.0.hash_max_listpack_entries() as usize,
            value_max: self.0.hash_max_listpack_value().0 as usize,
        }
    }

    pub fn of_list(&self) -> list::ListLimits {
        list::ListLimits::new(self.0.list_max_listpack_size() as i32)
    }

    pub fn of_set(&self) -> set::SetLimits {
        set::SetLimits {
            ints_max: self.0.set_max_intset_entries() as usize,
            entries_max: self.0.set_max_listpack_entries() as usize,
            value_max: self.0.set_max_listpack_value().0 as usize,
        }
    }

    pub fn of_zset(&self) -> zset::ZSetLimits {
        zset::ZSetLimits {
            entries_max: self.0.zset_max_listpack_entries() as usize,
            value_max: self.0.zset_max_listpack_value().0 as usize,
        }
    }

    /// The limits of all types that an RDB file can contain, and of its version.
    pub fn of_loaded(&self) -> rdb::RdbLimits {
        rdb::RdbLimits {
            reads_newer: self.0.rdb_version_check() == RdbVersionCheck::Relaxed,
            bitmap_bytes_max: usize::MAX,
            hash: self.of_hash(),
            list: self.of_list(),
            set: self.of_set(),
            zset: self.of_zset(),
            producers: self.of_producers(),
        }
    }

    /// The size in bytes up to which a HyperLogLog stays sparse.
    pub fn hll_sparse_max(&self) -> usize {
        self.0.hll_sparse_max_bytes().0 as usize
    }

    /// Keys to track for client-side caching; 0 for any number.
    pub fn tracked_keys_max(&self) -> usize {
        self.0.tracking_table_max_keys() as usize
    }

    /// What new streams remember of idempotent producers.
    pub fn of_producers(&self) -> ProducerLimits {
        ProducerLimits {
            duration_s: self.0.stream_idmp_duration().as_secs() as u32,
            messages_max: self.0.stream_idmp_maxsize() as u32,
        }
    }

    pub fn of_stream(&self) -> NodeLimits {
        NodeLimits {
            bytes_max: self.0.stream_node_max_bytes().0 as usize,
            entries_max: self.0.stream_node_max_entries() as usize,
        }
    }
}
