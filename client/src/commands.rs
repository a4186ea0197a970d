//! A method for each command, in one trait for each group of commands.
//!
//! ```no_run
//! use larder_client::commands::*;
//!
//! # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
//! client.set::<()>("greeting", "hello").arg(("EX", 60)).await?;
//! let greeting: Option<String> = client.get("greeting").await?;
//! let best: Vec<(String, f64)> = client.zrange("scores", 0, 9).arg(("REV", "WITHSCORES")).await?;
//! let added: u64 = client.zadd("scores", [(1.5, "ada"), (2.0, "bob")]).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Options follow the arguments, with [`Request::arg`]. Where an option precedes an argument, pass a tuple:
//! `client.zadd("scores", ("NX", 1.5, "ada"))`. Where options change the type of the reply, the caller chooses it.
//!
//! There are no methods for deprecated commands, for server administration, and for commands that need a separate
//! connection (see [`Client::dedicated`](crate::Client::dedicated)). [`cmd`](crate::cmd()) creates any command.

mod bitmaps;
mod blocking;
mod bloom;
mod cluster;
mod connections;
mod example;
mod geo;
mod hashes;
mod hyperloglog;
mod json;
mod keys;
mod lists;
mod pubsub;
mod request;
mod rules;
mod server;
mod sets;
mod sorted_sets;
mod streams;
mod strings;

use crate::command::{Cmd, cmd};
use crate::to_args::ToArgs;
pub use bitmaps::BitmapCommands;
pub use blocking::BlockingCommands;
pub use bloom::BloomCommands;
pub use cluster::ClusterCommands;
pub use connections::ConnectionCommands;
pub use geo::GeoCommands;
pub use hashes::HashCommands;
pub use hyperloglog::HyperLogLogCommands;
pub use json::JsonCommands;
pub use keys::KeyCommands;
pub use lists::ListCommands;
pub use pubsub::ChannelCommands;
pub use request::Request;
pub use rules::CacheCommands;
pub use server::ServerCommands;
pub use sets::SetCommands;
pub use sorted_sets::SortedSetCommands;
pub use streams::StreamCommands;
pub use strings::StringCommands;

/// Generates a trait from rows of: a method, its arguments with their kinds, the type of the reply, and the command.
/// For a generic reply, the row also has a typical type for the example.
///
/// The kinds are methods of [`Cmd`]: `key` and `arg`, and those below.
macro_rules! commands {
    (
        $(#[$about:meta])*
        pub trait $group:ident {
            $($(#[$doc:meta])* fn $name:ident $(<$value:ident = $typical:ty>)? ($($arg:ident: $kind:ident),*) -> $reply:ty = $command:literal;)*
        }
    ) => {
        $(#[$about])*
        pub trait $group: AsRef<$crate::Client> {
            $(
                $(#[$doc])*
                ///
                /// ```no_run
                /// # use larder_client::{commands::*, resp::{Bytes, Reply}};
                /// # use std::collections::HashMap;
                /// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
                #[doc = concat!("client.", stringify!($name), $("::<", stringify!($typical), ">",)? "(", super::example::all!($($kind $arg),*), ").await?;")]
                /// # Ok(())
                /// # }
                /// ```
                fn $name $(<$value: $crate::FromReply>)? (&self, $($arg: impl $crate::ToArgs),*) -> super::Request<'_, $reply> {
                    super::Request::new(self.as_ref(), $crate::cmd($command)$(.$kind($arg))*)
                }
            )*
        }

        impl<C: AsRef<$crate::Client>> $group for C {}

        pub(super) fn samples() -> Vec<$crate::Cmd> {
            vec![$($crate::cmd($command)$(.$kind(super::sample(stringify!($kind))))*),*]
        }
    };
}

use commands;

/// Encodings for special argument lists.
impl Cmd {
    /// Several arguments that belong together.
    fn args(self, args: impl ToArgs) -> Self {
        self.arg(args)
    }

    /// Key-value pairs. The first key selects the node.
    fn key_values(self, pairs: impl ToArgs) -> Self {
        self.key(pairs)
    }

    /// Triples of key, path and value. The first key selects the node.
    fn key_path_values(self, triples: impl ToArgs) -> Self {
        self.key(triples)
    }

    /// The number of keys, then the keys.
    fn keys(self, keys: impl ToArgs) -> Self {
        self.arg(count(&keys)).key(keys)
    }

    /// The number of key-value pairs, then the pairs.
    fn pairs(self, pairs: impl ToArgs) -> Self {
        self.arg(count(&pairs) / 2).key(pairs)
    }

    fn fields(self, fields: impl ToArgs) -> Self {
        self.arg(("FIELDS", count(&fields))).arg(fields)
    }

    fn field_values(self, fields: impl ToArgs) -> Self {
        self.arg(("FIELDS", count(&fields) / 2)).arg(fields)
    }

    fn items(self, items: impl ToArgs) -> Self {
        self.arg("ITEMS").arg(items)
    }
}

fn count(words: &impl ToArgs) -> usize {
    cmd("").arg(words).len() - 1
}

/// A sample argument of a kind, for the samples of commands.
fn sample(kind: &str) -> &'static [&'static str] {
    match kind {
        "key" | "keys" => &["k"],
        "key_values" | "pairs" => &["k", "1"],
        "key_path_values" => &["k", "$", "1"],
        "args" => &["1"; 5],
        "field_values" => &["1", "1"],
        _ => &["1"],
    }
}

/// A sample of each command that has a method, with `k` for every key. A test compares their keys with those that
/// servers find.
#[doc(hidden)]
pub fn samples() -> Vec<Cmd> {
    let groups = [
        bitmaps::samples,
        bloom::samples,
        pubsub::samples,
        cluster::samples,
        connections::samples,
        hashes::samples,
        hyperloglog::samples,
        json::samples,
        keys::samples,
        lists::samples,
        geo::samples,
        rules::samples,
        server::samples,
        sets::samples,
        sorted_sets::samples,
        streams::samples,
        strings::samples,
    ];
    groups.iter().flat_map(|group| group()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_precede_keys_and_fields() {
        assert_eq!(cmd("LMPOP").keys(["a", "b"]).arg("LEFT").to_string(), "LMPOP 2 a b LEFT");
        assert_eq!(cmd("HTTL").key("h").fields("a").to_string(), "HTTL h FIELDS 1 a");
        assert_eq!(cmd("MSETEX").pairs([("a", 1), ("b", 2)]).to_string(), "MSETEX 2 a 1 b 2");
        assert_eq!(cmd("MSETEX").pairs([("a", 1)]).first_key(), Some(&b"a"[..]));
    }
}
