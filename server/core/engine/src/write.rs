//! The description of a write, and how features subscribe to it. `operations/writes.rs` has the model.

use crate::Engine;
use crate::context::Ctx;
use crate::row::{Command, KeyOperation};
use crate::session::{Session, WriteCause};
use larder_base::stamp::Version;
use larder_request::error_reply::ErrorReply;
use larder_rules::{SiteRule, SiteWinner};
use larder_store::{ExpiryPlan, Key, LockedKeys};

/// A write to one key.
#[derive(Clone, Copy)]
pub struct Write<'a> {
    /// The number that clients use.
    pub db: usize,
    pub key: Key<'a>,
    pub operation: KeyOperation,
    pub cause: WriteCause,
    /// Set if a subscriber has looked at the key before the write.
    pub before: Option<KeyBefore>,
}

/// What a write destroys, as far as subscribers need it afterwards.
#[derive(Clone, Copy)]
pub struct KeyBefore {
    /// The version, and the expiry as Unix time in milliseconds. `None` for a missing key.
    pub state: Option<(Version, u64)>,
    /// Tells whether the value has changed.
    pub digest: Option<u64>,
    pub tags_digest: u64,
    /// Whether the writer held the key's lease.
    pub answers_lease: bool,
    /// Rules may change while a command runs.
    pub rule: SiteRule,
}

/// Writes that have happened, while their keys are still locked and the stream does not have them yet.
pub struct Commit<'a, 'k> {
    pub engine: &'a Engine,
    pub keys: &'a mut LockedKeys<'k>,
    /// The database that the stream selects for them.
    pub db: usize,
    pub command: Option<(&'a Session, &'static Command)>,
    /// Whether any of the keys has changed. Deleting a missing key is a write, too.
    pub is_changed: bool,
}

impl<'a, 'k> Commit<'a, 'k> {
    #[inline]
    pub fn of(cx: &'a mut Ctx<'k>, is_changed: bool) -> Commit<'a, 'k> {
        let command = Some((&*cx.session, cx.command));
        Commit { engine: cx.engine, keys: &mut cx.store, db: cx.session.db, command, is_changed }
    }
}

/// What a handler is about to do, where its row cannot say it.
#[derive(Clone, Copy)]
pub enum Intent<'a> {
    /// The options of the call make it this operation.
    Operation(Key<'a>, KeyOperation),
    /// It sets a value only if the key is missing.
    Create(Key<'a>),
    /// It changes a part of a string or document.
    Patch,
    /// It removes the members that follow the key in the request.
    RemoveMembers(Key<'a>),
    /// It would let a key expire at this Unix time in milliseconds, and has not found the key.
    ExpireMissing(Key<'a>, u64),
    SwapDatabases,
}

/// Keys that are invalidated together.
#[derive(Clone, Copy)]
pub enum KeyGroup<'a> {
    Tag(&'a [u8]),
    /// The empty prefix stands for a flush.
    Prefix(&'a [u8]),
    Strings,
}

/// A feature that takes part in writes to keys under rules. Callers hold the stripes of the keys that they pass.
#[expect(unused_variables, reason = "the defaults admit everything")]
pub trait WriteSubscriber: Send + Sync {
    /// While this is `false`, it may miss any call except the commit of a write that it has admitted.
    fn is_active(&self) -> bool {
        true
    }

    /// Looks at a key before a command writes it, in its database. An error refuses the command.
    fn admit(&self, cx: &mut Ctx<'_>, write: &mut Write<'_>) -> Result<(), ErrorReply>;

    fn admit_intent(&self, cx: &Ctx<'_>, intent: Intent<'_>) -> Result<(), ErrorReply> {
        Ok(())
    }

    /// Admits a plain `SET` on the fast path, which stores the version along with the value.
    /// Returns that, and whether the key is new.
    fn admit_set(
        &self,
        keys: &mut LockedKeys<'_>,
        write: &Write<'_>,
        value: &[u8],
        expiry_ms: Option<u64>,
        winner: Option<SiteWinner>,
    ) -> (Version, bool) {
        (Version::provisional(keys.context().now_ms), keys.peek(write.key).is_none())
    }

    /// The version for a key that had this one in a backup or on another node. With `None`, the key is deleted.
    fn admit_version(&self, cx: &Ctx<'_>, key: Key<'_>, version: Version) -> Option<Version> {
        Some(version)
    }

    /// Follows a write, in its database. What this records reaches the stream in one transaction with the write.
    fn committed(&self, commit: &mut Commit<'_, '_>, write: &Write<'_>);

    /// Follows the expiry or eviction of a value with a version. The store cannot be accessed.
    fn removed(&self, engine: &Engine, write: &Write<'_>, version: Version);

    /// Precedes the invalidation of a group in one database, or in all. The command holds the barrier.
    fn invalidating(&self, cx: &Ctx<'_>, db: Option<usize>, group: KeyGroup<'_>, plan: ExpiryPlan) {}

    /// Follows a command that has read keys. A miss tells a later fill from a change.
    fn read(&self, cx: &mut Ctx<'_>) {}
}
