//! The subcommands `cluster`, `top`, `health`, `rdb` and `up`.

pub mod cluster;
pub mod health;
pub mod rdb;
pub mod top;
pub mod up;
