//! Commands of the group "Rules": [`CacheCommands`].

use super::commands;
use crate::resp::Reply;
use std::collections::HashMap;

commands! {
    /// Rules, tags, guards and warm starts. Only Larder supports them. [`Cache`](crate::Cache) uses some of them.
    pub trait CacheCommands {
        /// Sets a key to its rule's absent-value, which marks it as having no value.
        fn cache_absent(key: key) -> () = "CACHE.ABSENT";

        /// Returns what hurts the database, with rules that would help, and the misses by cause.
        fn cache_advise<T = HashMap<String, Reply>>() -> T = "CACHE.ADVISE";

        /// Invalidates all keys with a prefix. They are removed, or with SOFT become stale.
        fn cache_clear(prefix: arg) -> () = "CACHE.CLEAR";

        /// Returns a lease after a failed load. Returns whether the key still had this lease.
        fn cache_fail(key: key, token: arg) -> bool = "CACHE.FAIL";

        /// Lets a lease last for this long from now, or with 0 releases it. Returns whether the key still had this lease.
        fn cache_renew(key: key, token: arg, milliseconds: arg) -> bool = "CACHE.RENEW";

        /// Sets a key under a lease. Fails if the key was set or deleted since, or if the lease passed to another
        /// client.
        fn cache_fill(key: key, token: arg, value: arg) -> () = "CACHE.FILL";

        /// Returns the value of a key and its status: hit, stale, negative, lease, wait or miss.
        fn cache_get(key: key) -> HashMap<String, Reply> = "CACHE.GET";

        /// Adds keys to a guard as existing ones. Returns the number of new keys.
        fn cache_guard_add(guard: arg, keys: key) -> u64 = "CACHE.GUARD ADD";

        /// Deletes the filters of a guard in the slots of this node. Returns their number.
        fn cache_guard_del(guard: arg) -> u64 = "CACHE.GUARD DEL";

        /// Returns information about the filters of a guard in the slots of this node.
        fn cache_guard_info<T = HashMap<String, Reply>>(guard: arg) -> T = "CACHE.GUARD INFO";

        /// Returns the names of the guards on this node.
        fn cache_guard_list() -> Vec<String> = "CACHE.GUARD LIST";

        /// Adds the keys named by a list or a set to a guard. Returns the number of new keys.
        fn cache_guard_load(guard: arg, key: key) -> u64 = "CACHE.GUARD LOAD";

        /// Creates a guard with an error rate and a capacity.
        fn cache_guard_reserve(guard: arg, error_rate: arg, capacity: arg) -> () = "CACHE.GUARD RESERVE";

        /// Invalidates all keys with a tag. They are removed, or with SOFT become stale. Returns their number.
        fn cache_invalidate(tags: arg) -> u64 = "CACHE.INVALIDATE";

        /// Deletes the rule for a prefix. Returns whether there was one.
        fn cache_rule_del(prefix: arg) -> bool = "CACHE.RULE DEL";

        /// Explains the effect of the rules on a key.
        fn cache_rule_explain(name: arg) -> Vec<String> = "CACHE.RULE EXPLAIN";

        /// Returns the fields of the rule with exactly this prefix.
        fn cache_rule_get(prefix: arg) -> Option<HashMap<String, String>> = "CACHE.RULE GET";

        /// Returns all rules with their prefixes and fields.
        fn cache_rule_list() -> Vec<(String, HashMap<String, String>)> = "CACHE.RULE LIST";

        /// Creates the rule for a prefix, or changes the given fields of it.
        fn cache_rule_set(prefix: arg, policy: arg) -> () = "CACHE.RULE SET";

        /// Returns the result of a named query from the node's file of origins.
        fn cache_query<T = Option<String>>(name: key, arguments: arg) -> T = "CACHE.QUERY";

        /// Makes the node load a key from its origin in the background.
        fn cache_refresh(key: key) -> () = "CACHE.REFRESH";

        /// Sets a key with tags.
        fn cache_set(key: key, value: arg) -> () = "CACHE.SET";

        /// Returns the statistics of one rule or of all, since the start of the node.
        fn cache_stats<T = Vec<HashMap<String, Reply>>>() -> T = "CACHE.STATS";

        /// Adds tags to an existing key. Returns the number of new tags.
        fn cache_tag(key: key, tags: arg) -> u64 = "CACHE.TAG";

        /// Returns the tags of a key.
        fn cache_tags(key: key) -> Vec<String> = "CACHE.TAGS";

        /// Returns statistics of the node, and a list: `PREFIXES`, the hottest `KEYS`, or the `BIG` ones.
        fn cache_top<T = HashMap<String, Reply>>(view: arg) -> T = "CACHE.TOP";

        /// Puts keys at the head of the list of the hottest keys, which are loaded first after a start. Returns the
        /// number of existing keys.
        fn cache_warm_keys(keys: key) -> u64 = "CACHE.WARM KEYS";

        /// Writes the list of the hottest keys, and then returns the same as CACHE.WARM STATUS.
        fn cache_warm_now<T = Reply>() -> T = "CACHE.WARM NOW";

        /// Returns the progress of loading the hottest keys, and the state of their list.
        fn cache_warm_status<T = HashMap<String, Reply>>() -> T = "CACHE.WARM STATUS";

        /// Sets when the value of a key was written, in milliseconds since 1970. Returns whether the key exists.
        fn cache_written(key: key, at_ms: arg) -> bool = "CACHE.WRITTEN";
    }
}
