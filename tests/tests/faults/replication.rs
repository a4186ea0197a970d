//! Replication between Larder, Redis and Valkey: replicas converge with their primary despite faults.
//!
//! * `LARDER_TEST_CHAIN=redis,larder,larder,redis` sets the servers of the chain, see `larder_tests::chain`.
//! * `LARDER_TEST_VALKEY=/path/to/valkey-server` names the Valkey, if there is none on the PATH. Without one, its tests are ignored.
//! * `LARDER_TEST_REDIS8=/path/to/redis-server` names a Redis 8. Without one, its tests are ignored.
//! * `LARDER_TEST_KEYS=1000000` begins the chain with more than the usual 20 000 keys.
//! * `LARDER_TEST_CUTS=100` cuts a link that many times instead of twice, or 20 times with `LARDER_TEST_LONG=1`.
//! * `LARDER_TEST_ROUNDS=10 LARDER_TEST_WRITES=10000` kills a durable primary more often, with more acknowledged writes each time.
//! * `LARDER_TEST_REPLAY=7` repeats the writes, though not their timing. Every seed is printed.

mod chains;
mod cuts;
mod databases;
mod demotion;
mod durability;
mod expiry;
mod failover;
mod filters;
mod formats;
mod groups;
mod lost;
mod pauses_and_kills;
mod promotion;
mod rules;
mod session;
mod short_waits;
mod slow_readers;
mod slow_replicas;
mod tags;
mod tools;
mod valkey;
