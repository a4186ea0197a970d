//! Work that involves many parts of the engine, one module for each topic.
//!
//! The functions take the whole [`Engine`](larder_engine::Engine). Code that needs only a few parts is a method of the
//! main one, in `larder_engine`.

pub mod aof;
pub mod blocked_commands;
pub mod client_eviction;
pub mod compression;
pub mod databases;
pub mod failover;
pub mod full_resync;
pub mod guards;
pub mod key_events;
pub mod last_stop;
pub mod life;
pub mod loading;
pub mod loads;
pub mod member;
pub mod notifications;
pub mod publishing;
pub mod recording;
pub mod relaying;
pub mod roles;
pub mod room;
pub mod rules;
pub mod saving;
pub mod settings;
pub mod shard_role;
pub mod slot_keys;
pub mod snapshot;
pub mod soft_expiry;
pub mod tick;
pub mod topology;
pub mod tracking;
pub mod tracking_broadcast;
pub mod transactions;
pub mod users;
pub mod warm;
pub mod writes;
