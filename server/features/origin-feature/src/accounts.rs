//! The accounts of the origins that announce changes, and the records in which nodes exchange them.
//!
//! An account has the origin's ledger and its pending reloads. A change counts as applied once both are done with it.
//!
//! A record travels as `REPLCONF CAPA "larder-applied ORIGIN SENDER CHECKPOINT..."`. Every server accepts a capability that it
//! does not know, so Redis and their append-only files pass over it without an error.

use crate::ledger::ChangeLedger;
use crate::reload_queue::ReloadQueue;
use crate::restarts::SavedMark;
use larder_engine::cache::Rules;
use larder_engine::replication::Replication;
use larder_origin::FeedPosition;
use larder_rules::rule_set::RuleSet;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

/// The first word of a record.
const RECORD_NAME: &str = "larder-applied";
/// The sender of a record in the replication stream, where it does not matter.
const PRIMARY: &str = "-";

/// How much later than a node notes a gap the keys may become stale.
const GAP_MARGIN_MS: u64 = 1000;

/// What the node knows about the changes of one origin.
#[derive(Default)]
pub struct OriginAccount {
    pub ledger: ChangeLedger<String>,
    /// Why no notifications arrive, and what to do about it.
    pub problem: Option<String>,
    /// The databases that the origin fills.
    pub databases: BTreeSet<usize>,
    /// When the last gap made the keys stale, in Unix time, and whether a `CACHE.SYNC` has been answered since.
    gap_ms: u64,
    pub is_synced: bool,
    /// Keys from the list of a warm start, or from before a gap, that are still to be loaded, with their databases.
    pub listed_keys: Vec<(usize, Vec<u8>)>,
    /// What a snapshot says about the keys, for the next start.
    pub mark: Option<SavedMark>,
    /// Whether the feed goes on at the mark from a snapshot.
    pub is_resumed: bool,
    /// The nodes that have sent a record with their slots. A node without this origin sends none.
    senders: HashSet<String>,
    /// The changes of these keys stay out of records.
    pub reloads: ReloadQueue,
    /// What [`OriginAccount::applied`] was when the node was last known to be allowed to write.
    confirmed: Option<FeedPosition>,
}

impl OriginAccount {
    /// Notes that the keys are about to become stale, here or on the node's primary.
    pub fn note_gap(&mut self, now_ms: u64) {
        self.gap_ms = now_ms + GAP_MARGIN_MS;
    }

    /// Whether [`OriginAccounts::confirm`] would change anything.
    pub fn needs_confirmation(&self) -> bool {
        self.applied().is_some_and(|applied| self.confirmed != Some(applied))
    }

    /// The newest batch of the origin's feed that the keys reflect.
    fn applied(&self) -> Option<FeedPosition> {
        FeedPosition::of_checkpoint(self.ledger.newest_applied(self.first_unfinished())?)
    }

    pub fn first_unfinished(&self) -> Option<u64> {
        self.reloads.first_number()
    }

    fn append_due_record(&mut self, origin: &str, replication: &Replication) {
        let unfinished = self.first_unfinished();
        if let Some(checkpoints) = self.ledger.take_due_record(unfinished) {
            replication.append_capability(record_text(origin, PRIMARY, &checkpoints).as_bytes());
        }
    }
}

fn record_text(origin: &str, sender: &str, checkpoints: &[String]) -> String {
    format!("{RECORD_NAME} {origin} {sender} {}", checkpoints.join(" "))
}

/// The origin, the sender and the checkpoints of a record.
fn parse_record(text: &[u8]) -> Option<(&str, &str, Vec<String>)> {
    let mut words = str::from_utf8(text).ok()?.split_ascii_whitespace();
    words.next().filter(|word| *word == RECORD_NAME)?;
    Some((words.next()?, words.next()?, words.map(str::to_owned).collect()))
}

/// The accounts by the name of their origin. Lock order: stripe, then the accounts, then `Replication::state`.
#[derive(Default)]
pub struct OriginAccounts {
    accounts: Mutex<BTreeMap<String, OriginAccount>>,
    /// The rules whose guards have got all new keys in the logs.
    admitted_rules: Mutex<Option<Arc<RuleSet>>>,
}

impl OriginAccounts {
    /// Runs a closure on the account of an origin, which is opened if there is none.
    pub fn with<R>(&self, origin: &str, run: impl FnOnce(&mut OriginAccount) -> R) -> R {
        let mut accounts = self.accounts.lock();
        match accounts.get_mut(origin) {
            Some(account) => run(account),
            None => run(accounts.entry(origin.to_owned()).or_default()),
        }
    }

    /// The names of the origins that have an account.
    pub fn origins(&self) -> Vec<String> {
        self.accounts.lock().keys().cloned().collect()
    }

    /// Closes the accounts of all origins but these.
    pub fn retain(&self, origins: &[String]) {
        self.accounts.lock().retain(|origin, _| origins.contains(origin));
    }

    /// Whether the changes of an origin arrive, and the keys have missed none that the log lacks.
    pub fn is_followed(&self, origin: &str) -> bool {
        self.accounts.lock().get(origin).is_some_and(|account| account.problem.is_none() && !account.ledger.has_gap())
    }

    /// Whether a value that became stale at this Unix time may have missed a change that a `CACHE.SYNC` has vouched for.
    pub fn is_older_than_sync(&self, origin: &str, stale_ms: u64) -> bool {
        self.accounts.lock().get(origin).is_some_and(|account| account.is_synced && stale_ms <= account.gap_ms)
    }

    /// Why the notifications of an origin do not arrive, if they should.
    pub fn problem_of(&self, origin: &str) -> Option<String> {
        self.accounts.lock().get(origin)?.problem.clone()
    }

    /// Whether the keys of this primary reflect a batch of an origin's feed, so that no read finds an older value fresh.
    /// It does not become true while the node may not write.
    pub fn has_applied(&self, origin: &str, session: u64, number: u64) -> bool {
        let wanted = FeedPosition { session, number };
        let has_reached = |position: Option<FeedPosition>| position.is_some_and(|it| it.has_reached(wanted));
        self.accounts.lock().get(origin).is_some_and(|it| has_reached(it.confirmed) && has_reached(it.applied()))
    }

    /// Notes that the node may write, so that what it has applied counts for [`OriginAccounts::has_applied`]. The caller is
    /// inside the barrier.
    pub fn confirm(&self, origin: &str) {
        self.with(origin, |account| account.confirmed = account.applied());
    }

    /// Notes that the node's keys are replaced, or that it follows another primary.
    pub fn forget(&self) {
        for account in self.accounts.lock().values_mut() {
            account.ledger.forget();
            account.reloads = ReloadQueue::default();
            account.confirmed = None;
        }
    }

    /// Notes that the keys of these databases have been in others, where changes did not reach them.
    pub fn note_swap(&self, swapped: [usize; 2]) {
        for account in self.accounts.lock().values_mut() {
            if swapped.iter().any(|db| account.databases.contains(db)) {
                account.ledger.open_gap();
            }
        }
    }

    /// Notes that a guard may lack keys which were inserted before it existed.
    pub fn request_admissions(&self) {
        *self.admitted_rules.lock() = None;
    }

    /// Whether a guard was created, or may have been given to a rule, since the last call.
    pub fn take_due_admissions(&self, rules: &Rules) -> bool {
        if !rules.has_guards() {
            return false;
        }
        let all = rules.all();
        self.admitted_rules.lock().replace(all.clone()).is_none_or(|before| !Arc::ptr_eq(&before, &all))
    }

    /// Makes all records due.
    pub fn request_records(&self) {
        self.accounts.lock().values_mut().for_each(|account| account.ledger.request_record());
    }

    /// Appends the records that are due to the stream. The caller is inside the barrier of a primary.
    pub fn append_due_records(&self, replication: &Replication) {
        self.accounts.lock().iter_mut().for_each(|(origin, account)| account.append_due_record(origin, replication));
    }

    /// The records for a node that gets slots from this one, which has the id `sender`.
    pub fn records(&self, sender: &str) -> Vec<String> {
        let text = |(origin, account): (&String, &OriginAccount)| {
            record_text(origin, sender, &account.ledger.progress(account.first_unfinished()))
        };
        self.accounts.lock().iter().map(text).collect()
    }

    /// Takes a capability from the node's primary, which may be a record.
    pub fn follow_primary(&self, text: &[u8]) {
        if let Some((origin, _, checkpoints)) = parse_record(text)
            && let Some(account) = self.accounts.lock().get_mut(origin)
        {
            account.ledger.follow_primary(&checkpoints);
        }
    }

    /// Takes a capability from a node that has sent the keys of slots, which may be a record. The replicas are told at
    /// once that the keys now reflect fewer changes.
    pub fn import(&self, text: &[u8], replication: &Replication) {
        if let Some((origin, sender, checkpoints)) = parse_record(text)
            && let Some(account) = self.accounts.lock().get_mut(origin)
        {
            account.senders.insert(sender.to_owned());
            account.ledger.import(&checkpoints);
            account.append_due_record(origin, replication);
        }
    }

    /// Notes that keys have come from a node, or from an unknown one. Without its records, their age is unknown.
    pub fn note_keys_from(&self, sender: Option<&str>) {
        for account in self.accounts.lock().values_mut() {
            if sender.is_none_or(|sender| !account.senders.contains(sender)) {
                account.ledger.open_gap();
            }
        }
    }

    /// Whether the load with this token replaces a value that a change at its origin has outdated.
    pub fn is_reload_of_change(&self, token: u64) -> bool {
        self.accounts.lock().values().any(|account| account.reloads.is_running(token))
    }

    /// Notes the end of a reload. It `is_settled` if it has replaced the outdated value, or made it stale.
    pub fn end_reload(&self, token: u64, is_settled: bool) {
        self.accounts.lock().values_mut().for_each(|account| account.reloads.end(token, is_settled));
    }
}
