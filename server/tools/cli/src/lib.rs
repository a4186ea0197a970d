//! The subcommands of `larder` that work on nodes from outside: `cluster`, `top`, `health`, `backup`, `import`, `rdb` and `up`.
//!
//! The package `larder` reads the command line and calls them. It has the subcommands that run a node in the process.

pub mod backup;
pub mod cluster;
pub mod connect;
pub mod health;
pub mod import;
pub mod parent_death;
pub mod rdb;
pub mod signals;
pub mod top;
pub mod up;
