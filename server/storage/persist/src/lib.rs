//! Serialization of values (DUMP and RESTORE) and of whole files, in Redis's RDB format, and the format of append-only
//! files.

pub mod aof;
pub mod inspect;
pub mod rdb;
