//! What reads, guards and monitoring ask of a feature that loads missing keys.

use crate::Engine;
use crate::cache::GuardScan;
use crate::context::{Ctx, Outcome};
use crate::session::Session;
use crate::value_view::ValueView;
use crate::write::{Commit, Write};
use larder_request::error_reply::ErrorReply;
use larder_request::reply::Reply;
use larder_request::words::RequestWords;
use larder_rules::RulePolicy;
use larder_store::Key;
use larder_types::hash::Hash;
use std::collections::BTreeMap;

pub type NamedCounts = Vec<(String, u64)>;

/// Begins the loads of a request that waits behind another. Returns whether the requests behind it may be looked at.
pub type LookAhead<'a> = dyn FnMut(RequestWords<'_>, &mut Session) -> bool + 'a;

/// Loads missing keys. A method that returns `None` leaves a key to the core.
pub trait Loader: Send + Sync {
    fn loads(&self, db: usize, key: &[u8]) -> bool;

    /// A digest of each key pattern, and one of how its keys are loaded. The nodes of a cluster compare them.
    fn definitions(&self) -> BTreeMap<u64, u64>;

    /// The key under which the result of a named query is stored.
    fn key_of_query(&self, db: usize, name: &[u8], args: &[&[u8]]) -> Option<Vec<u8>>;

    /// Replies with a view of the value, or makes the command wait for it.
    fn get(&self, cx: &mut Ctx<'_>, key: Key<'_>, view: &dyn ValueView) -> Option<Outcome>;

    /// Replies to an `MGET`. `other` does that for the keys which are not loaded.
    fn get_many(
        &self,
        cx: &mut Ctx<'_>,
        keys: &[Key<'_>],
        view: &dyn ValueView,
        other: &dyn Fn(&mut Ctx<'_>, Key<'_>),
    ) -> Outcome;

    fn get_hash(
        &self,
        cx: &mut Ctx<'_>,
        key: Key<'_>,
        reply: &mut dyn FnMut(&mut Reply, Option<&Hash>),
    ) -> Option<Outcome>;

    /// Calls `visit` once, and sends the loads that it begins together.
    fn load_ahead(&self, engine: &Engine, visit: &mut dyn FnMut(&mut LookAhead<'_>));

    /// Returns whether a value from the list of a warm start may be outdated. Its key is then loaded if it `is_wanted`.
    fn replaces_listed(&self, db: usize, key: &[u8], tags: &[&[u8]], is_wanted: bool) -> bool;

    /// Follows a write that has changed a key, in its database. What this records is in one transaction with the write.
    fn written(&self, commit: &mut Commit<'_, '_>, write: &Write<'_>);

    /// The tags that [`Loader::written`] gives to a value of a client.
    fn tags_of_written(&self, db: usize, key: &[u8]) -> Vec<String>;

    /// Notes that a client has given tags to a key.
    fn tagged(&self, cx: &mut Ctx<'_>, key: Key<'_>, tags: &[&[u8]]);

    /// Whether the guard of a key may lack new keys now.
    fn doubts_guard(&self, cx: &Ctx<'_>, key: Key<'_>) -> bool;

    /// Whether the creation of a guard has to wait.
    fn delays_guard(&self, cx: &Ctx<'_>, guard: &[u8], scan: &mut GuardScan) -> Result<bool, ErrorReply>;

    fn count_hits(&self, db: usize, key: &[u8], hits: u64);

    /// The counters of each server that keys are loaded from, by its name.
    fn stats(&self) -> Vec<(String, NamedCounts)>;

    /// Empty for a rule whose keys are loaded by clients.
    fn stats_of_rule(&self, prefix: &[u8]) -> NamedCounts;

    /// What its rule does to a key, and what the key depends on. The rule comes with whether its guard exists.
    fn explain_key(&self, session: &Session, key: &[u8], rule: Option<(&RulePolicy, bool)>) -> Vec<String>;

    /// What a rule would do to the loaded keys with a prefix.
    fn explain_rule(&self, prefix: &[u8], policy: &RulePolicy) -> Option<Vec<String>>;
}
