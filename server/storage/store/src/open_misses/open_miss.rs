//! The loads of one key that have not ended with a write, and which of the coming writes may be outdated.
//!
//! Client A misses and reads the database. An editor changes the row and purges the key. B misses and reads the new row. Two
//! writes follow, in either order and perhaps on any connection, and A's must not stay. So a purge *outdates* the open loads,
//! and the key is *in doubt* for as long as these may run. A write in that time is judged by its connection:
//!
//! | The connection has | The value |
//! |---|---|
//! | only a load from after the purge | stays |
//! | only an outdated load | is discarded |
//! | both or neither, or a pool lends it | is discarded while a write is *owed*, or no load from after the purge is open |
//!
//! Each outdated load owes one write. A write of the last kind may as well have been B's. So B's load is no longer trusted, and
//! owes a write too. That debt grows only once, because a load that finds no row never writes, and its key would stay empty. While
//! the outdated loads are young, and for a limited number of writes, every untrusted load is waited for. A later purge does not make
//! a load young again that may have been left over since then.
//!
//! On a busy key, loads keep overlapping. But a value that comes more often than there are outdated loads has been loaded since
//! the purge, and stays.
//!
//! A client that reads twice, or merges its loads, gets more nils than it runs loads. Once a rule knows that, the surplus is dropped
//! before each write, and the writes are paired with the remaining loads in their order. Their number is an estimate. So where
//! each caller has its own connection, one that has read before a purge, and not since, loses its value in any case.

use super::LOAD_MS_MAX;
use larder_base::allocator;

/// The most loads that are listed for a key without a rule, and for one with a rule. Older ones are only counted.
const UNRULED_LOADS_MAX: usize = 8;
const RULED_LOADS_MAX: usize = 64;
const ENDED_LOADS_MAX: usize = 8;

/// The most writes that a group of loads owes. Many open loads are more likely those of a row that does not exist.
const OWED_WRITES_MAX: u32 = 4;

/// Outdated loads are young for this part of the time that a load may take, and for this many discarded writes.
const YOUNG_DIVISOR: u64 = 10;
const YOUNG_DISCARDS_MAX: u32 = 16;

/// The rule that follows the loads of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MissRule {
    /// Tells it from other rules. Not 0.
    pub id: usize,
    /// How long a load may take.
    pub load_ms_max: u64,
}

impl MissRule {
    pub(super) const NONE: MissRule = MissRule { id: 0, load_ms_max: LOAD_MS_MAX as u64 };
}

/// How a client has read a missing string, which decides whether a lease would hold it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MissReader {
    /// Any other command, and all in transactions and scripts.
    #[default]
    Other,
    Get,
    Mget,
}

/// What a nil may lead to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NilKind {
    Load,
    /// Its command takes no lease. A read with a lease that follows on the connection is the same load.
    Look,
    /// The read could not wait for the running load. One that follows on the connection still may.
    CutShort,
    /// The connection's second nil. Its caller may have checked again, or a pool has lent the connection to another. So both
    /// nils owe a write after a purge, and otherwise one write ends them.
    Reread,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Trust {
    Trusted,
    /// It began after the last purge, and a discarded write may have been its own.
    Doubted,
    /// It began before the last purge.
    Outdated,
}

/// A read that has found no value.
#[derive(Clone, Copy, Debug)]
pub struct OpenLoad {
    /// The id of its connection, or 0 if that is unknown.
    pub client: u64,
    /// Identifies the client's host, unless its connection is known to serve a whole process.
    pub host: Option<u16>,
    /// Whether the client is known to be connected to this node, and not through another.
    pub is_direct: bool,
    /// Unix time in milliseconds.
    pub since_ms: u64,
    /// Its place in the order of leases and invalidations, if it has one.
    pub token: Option<u64>,
    pub kind: NilKind,
    /// How many reads it stands for.
    count: u32,
    trust: Trust,
    /// Since when the key has had this many open loads. A load that never writes shows in that, whichever are taken for ended.
    standing_ms: u64,
    /// Whether its connection has not written since [`OpenMiss::limit_loads`] took the load from it.
    is_unpaired: bool,
}

impl OpenLoad {
    pub fn new(client: u64, since_ms: u64) -> OpenLoad {
        OpenLoad {
            client,
            host: None,
            is_direct: false,
            since_ms,
            token: None,
            kind: NilKind::Load,
            count: 1,
            trust: Trust::Trusted,
            standing_ms: since_ms,
            is_unpaired: false,
        }
    }

    fn is_trusted(&self) -> bool {
        self.trust == Trust::Trusted
    }

    /// Whether it will probably bring a value that stays.
    fn is_promising(&self) -> bool {
        self.is_trusted() && self.kind != NilKind::Look
    }
}

/// A part of the clients whose nils may all belong to one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NilSource {
    Connection(u64),
    Host(u16),
}

impl NilSource {
    fn has(self, load: &OpenLoad) -> bool {
        match self {
            NilSource::Connection(client) => load.client == client,
            NilSource::Host(host) => load.host == Some(host),
        }
    }
}

/// The unanswered nils of a [`NilSource`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenNils {
    pub count: u32,
    /// The same without the [second reads](NilKind::Reread).
    pub turns: u32,
    /// The time since the first.
    pub age_ms: u64,
}

/// What a write was for the loads of its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// Whether a load was open.
    pub ends_load: bool,
    /// 1 for the first write since the key was last missed.
    pub rank: u64,
    /// How long ago the writer's connection missed the key, if it did.
    pub own_ms: Option<u64>,
    /// Whether only other connections are known to have missed it.
    pub is_for_others: bool,
    /// Whether the value was outdated, and has not been stored.
    pub is_discarded: bool,
}

/// The commands that fill a collection together, as far as they have come.
#[derive(Clone, Copy, Debug)]
pub struct CollectionFill {
    pub client: Option<u64>,
    /// Whether it began on another connection than the misses, and so may go on on any.
    pub is_pooled: bool,
    pub began_ms: u64,
    /// When it last added elements. `None` once it is complete.
    pub grown_ms: Option<u64>,
}

/// The misses of a key up to a write, and the writes that follow before the next miss.
#[derive(Debug, Default)]
pub(crate) struct MissRound {
    pub first_miss_ms: u64,
    pub misses: u64,
    pub writes: u64,
    /// The time from the first miss to the first write.
    pub took_ms: u64,
    /// How long the first writer's own load took, if it had one.
    pub own_ms: Option<u64>,
    /// Whether a connection has missed the key twice.
    has_reread: bool,
    /// The highest of its readers.
    pub reader: MissReader,
    /// The client that deleted the key during the load.
    pub deleted_by: Option<u64>,
    /// The writes that are in the advisor's statistics, and when the latest one came.
    pub counted: u64,
    pub counted_ms: u64,
}

#[derive(Debug, Default)]
struct Doubt {
    /// When the last of the outdated loads began.
    since_ms: u64,
    owed_writes: u32,
    has_grown: bool,
    discards: u32,
    /// The number of loads from before the purge, and whether one has begun since.
    outdated_loads: u64,
    has_later_load: bool,
    /// The hash of the latest doubted value, and how often it has come in a row.
    value_hash: u64,
    value_count: u64,
}

/// An integer that was discarded, with its expiry as Unix time in milliseconds.
type DiscardedInteger = (i64, Option<u64>);

/// The open loads of a key. Times are Unix times in milliseconds.
#[derive(Debug, Default)]
pub struct OpenMiss {
    rule: MissRule,
    /// Oldest first.
    loads: Vec<OpenLoad>,
    /// Loads that count as ended, and whose connections may still write: another write was taken for theirs or has long
    /// overtaken them, or theirs was discarded. Oldest first.
    ended: Vec<OpenLoad>,
    doubt: Option<Doubt>,
    pub(crate) round: MissRound,
    fill_ms_max: u64,
    /// What the last write was, until someone takes it.
    pub last_answer: Option<Answer>,
    pub fill: Option<CollectionFill>,
    /// Whether the last read that has missed the key could have found a collection.
    pub may_be_collection: bool,
    /// The last discarded value, if an increment may still prove it to be a counter.
    pub discarded_integer: Option<DiscardedInteger>,
}

impl OpenMiss {
    /// Adds a load. Look-ups from before a rule took over are forgotten.
    pub fn open(&mut self, rule: MissRule, load: OpenLoad) {
        let now_ms = load.since_ms;
        if !self.has_rule() && rule != MissRule::NONE {
            *self = OpenMiss {
                round: MissRound { reader: self.round.reader, ..MissRound::default() },
                ..OpenMiss::default()
            };
        }
        self.rule = rule;
        self.forget_ended(now_ms);
        self.end_overtaken(now_ms);
        if self.round.writes > 0 || self.round.misses == 0 || !self.is_recent(self.round.first_miss_ms, now_ms) {
            self.round = MissRound { first_miss_ms: now_ms, ..MissRound::default() };
        }
        self.round.misses += 1;
        if let Some(doubt) = &mut self.doubt {
            doubt.has_later_load = true;
        }
        self.ended.retain(|ended| ended.client != load.client);
        if load.kind != NilKind::Look {
            self.loads.retain(|look| !(look.kind == NilKind::Look && look.is_trusted() && look.client == load.client));
            let earlier = self.newest(|earlier| earlier.is_trusted() && earlier.client == load.client);
            self.round.has_reread |= earlier.is_some();
            if let (Some(at), NilKind::Reread) = (earlier, load.kind) {
                self.loads[at].kind = NilKind::Reread;
                self.loads[at].count = self.loads[at].count.saturating_add(1);
                self.loads[at].since_ms = now_ms;
                return;
            }
        }
        if self.loads.len() >= if self.has_rule() { RULED_LOADS_MAX } else { UNRULED_LOADS_MAX } {
            let oldest = self.loads.remove(0);
            let next = &mut self.loads[0];
            next.count = next.count.saturating_add(oldest.count);
            next.client = 0;
            if next.host != oldest.host {
                next.host = None;
            }
            next.kind = NilKind::Load;
            next.token = if oldest.is_trusted() { oldest.token } else { next.token };
        }
        let _pages = allocator::pinned();
        if !self.has_rule() {
            // Each stripe keeps some of these lists, and most stay short.
            self.loads.reserve_exact(1);
        }
        self.loads.push(load);
    }

    /// Counts a write as the end of a load: its connection's own, one whose connection is unknown, or else the newest. So one
    /// that never writes runs out, even on a busy key.
    pub fn answer(&mut self, client: u64, now_ms: u64) -> Answer {
        self.forget_ended(now_ms);
        self.limit_doubted(now_ms);
        let own = self.newest(|load| load.client == client && client != 0);
        let mut answer = Answer {
            ends_load: !self.loads.is_empty(),
            rank: self.round.writes + 1,
            own_ms: own.map(|at| now_ms.saturating_sub(self.loads[at].since_ms)),
            ..Answer::default()
        };
        answer.is_for_others = own.is_none() && self.loads.iter().any(|load| load.client != 0);
        // A second read may have been another caller's after all.
        let is_reread = |ended: &&OpenLoad| ended.kind == NilKind::Reread && ended.is_trusted();
        for ended in self.ended.iter().filter(is_reread) {
            answer.ends_load = true;
            if ended.client == client {
                answer.own_ms.get_or_insert(now_ms.saturating_sub(ended.since_ms));
            }
        }
        let unknown = || self.newest(|load| load.client == 0 && load.is_trusted());
        let at = own.or_else(unknown).or_else(|| self.newest(|_| true));
        self.ended.retain(|ended| ended.client != client);
        if let Some(at) = at {
            if own.is_none() || self.loads[at].kind == NilKind::Reread {
                self.end(at);
            } else {
                self.close(at);
            }
        }
        if self.round.writes == 0 {
            self.round.took_ms = now_ms.saturating_sub(self.round.first_miss_ms);
            self.round.own_ms = answer.own_ms;
            self.fill_ms_max = self.fill_ms_max.max(self.round.took_ms);
        }
        self.round.writes += 1;
        self.discarded_integer = None;
        self.last_answer = Some(answer);
        answer
    }

    /// Counts the nils of a source that a lease could have held.
    pub fn nils_of(&self, source: NilSource, now_ms: u64) -> OpenNils {
        let mut nils = OpenNils::default();
        for load in self.open_loads(now_ms).filter(|load| source.has(load) && load.kind != NilKind::Look) {
            nils.count = nils.count.saturating_add(load.count);
            nils.turns += 1;
            nils.age_ms = nils.age_ms.max(now_ms.saturating_sub(load.since_ms));
        }
        nils
    }

    /// The misses of the latest round and its writes, if a write now may belong to it.
    pub fn recent_counts(&self, now_ms: u64) -> (u64, u64) {
        if self.round.expects_writes(now_ms) { (self.round.misses, self.round.writes) } else { (0, 0) }
    }

    /// Keeps only the oldest nils of a source that runs at most `loads_max` loads at a time. The first becomes the load of the
    /// connection that is about to write. Returns whether it has.
    pub fn limit_loads(&mut self, source: NilSource, loads_max: u32, client: u64, now_ms: u64) -> bool {
        self.forget_ended(now_ms);
        let Some(at) = self.loads.iter().position(|load| source.has(load)) else { return false };
        if !self.has_callers_on_own_connections(source, client) {
            self.ended.retain(|ended| !source.has(ended));
        } else if self.loads[at].is_trusted() && self.has_unpaired_outdated(client) {
            return false;
        } else {
            self.remember_unpaired(source, client);
        }
        let first = OpenLoad { client, kind: NilKind::Load, count: 1, ..self.loads[at] };
        self.loads[at].count -= 1;
        let mut left = loads_max.saturating_sub(1);
        for load in self.loads.iter_mut().filter(|load| source.has(load)) {
            *load = OpenLoad { client: 0, kind: NilKind::Load, count: load.count.min(left), ..*load };
            left -= load.count;
        }
        self.loads.insert(at, first);
        self.loads.retain(|load| load.count > 0);
        let untrusted = self.loads.iter().filter(|load| !load.is_trusted());
        let owed_max = untrusted.fold(0_u32, |sum, load| sum.saturating_add(load.count));
        if let Some(doubt) = &mut self.doubt {
            doubt.owed_writes = doubt.owed_writes.min(owed_max);
        }
        true
    }

    /// Whether most connections of a source have got exactly two nils. A pool spreads the reads of its callers unevenly.
    /// The writer may lack a nil that an earlier write has taken.
    fn has_callers_on_own_connections(&self, source: NilSource, writer: u64) -> bool {
        let mut with_two = usize::from(self.ended.iter().any(|ended| ended.is_unpaired && ended.client == writer));
        let mut others = 0;
        for load in self.loads.iter().filter(|load| source.has(load) && load.client != 0) {
            if load.count == 2 {
                with_two += 1;
            } else if load.client != writer {
                others += 1;
            }
        }
        with_two >= others
    }

    /// Remembers the connections of a source that may write after this one.
    fn remember_unpaired(&mut self, source: NilSource, writer: u64) {
        self.ended.retain(|ended| !source.has(ended) || ended.is_unpaired && ended.client != writer);
        for load in self.loads.clone() {
            if source.has(&load) && load.client != writer {
                self.ended.retain(|ended| ended.client != load.client);
                self.remember_ended(OpenLoad { kind: NilKind::Load, count: 1, is_unpaired: true, ..load });
            }
        }
    }

    fn has_unpaired_outdated(&self, client: u64) -> bool {
        self.ended.iter().any(|ended| ended.client == client && ended.is_unpaired && !ended.is_trusted())
    }

    /// How long the first of the latest loads took, if its connection has brought the write.
    pub fn first_load_ms(&self) -> Option<u64> {
        self.round.own_ms
    }

    /// The longest time from a miss to the first write after it, on whichever connection.
    pub fn fill_ms_max(&self) -> u64 {
        self.fill_ms_max
    }

    /// Ends the loads that another's write had overtaken long before this time. Their callers have most likely read the key again,
    /// or got the value within their process.
    pub fn end_overtaken(&mut self, at_ms: u64) {
        if !self.round.expects_writes(at_ms) {
            while let Some(at) = self.newest(|load| load.is_trusted()) {
                self.loads[at].count = 1;
                self.end(at);
            }
        }
    }

    /// The key was purged, so the open loads may have read an old value.
    pub fn outdate(&mut self, now_ms: u64) {
        self.forget_ended(now_ms);
        self.discarded_integer = None;
        for ended in &mut self.ended {
            ended.trust = Trust::Outdated;
        }
        if let Some(doubt) = &mut self.doubt {
            doubt.has_later_load = false;
            doubt.value_count = 0;
        }
        let Some(since_ms) = self.loads.iter().map(|load| load.since_ms).max() else { return };
        // A value has stayed in spite of the debt. If that lived on, each further purge would renew it.
        let is_waived = self.round.writes > 0;
        let owed_before = if is_waived { 0 } else { self.doubt.as_ref().map_or(0, |doubt| doubt.owed_writes) };
        let owed_writes = (owed_before + self.distrust(None, Trust::Outdated)).min(2 * OWED_WRITES_MAX);
        let outdated_loads = self.loads.iter().chain(&self.ended).map(|load| u64::from(load.count)).sum();
        self.doubt = Some(Doubt { since_ms, owed_writes, outdated_loads, ..Doubt::default() });
    }

    /// Counts a value that [`OpenMiss::is_outdated`] although its connection does not tell. Returns whether the outdated loads are
    /// too few to have brought it so often.
    pub fn is_confirmed(&mut self, client: Option<u64>, value_hash: u64, now_ms: u64) -> bool {
        let is_certain = self.trust_in(client, now_ms).is_some();
        let Some(doubt) = &mut self.doubt else { return false };
        if is_certain || !doubt.has_later_load {
            return false;
        }
        doubt.value_count = if doubt.value_hash == value_hash { doubt.value_count + 1 } else { 1 };
        doubt.value_hash = value_hash;
        doubt.value_count > doubt.outdated_loads
    }

    /// Whether a value that is written now may have been loaded before a purge. `client` is `None` if the connection does
    /// not tell whose value it is.
    pub fn is_outdated(&self, client: Option<u64>, now_ms: u64) -> bool {
        let Some(doubt) = self.doubt.as_ref().filter(|doubt| self.is_recent(doubt.since_ms, now_ms)) else {
            return false;
        };
        match self.trust_in(client, now_ms) {
            Some(is_trusted) => !is_trusted,
            None => {
                let may_be_newer =
                    self.round.expects_writes(now_ms) && self.open_loads(now_ms).any(OpenLoad::is_trusted);
                self.is_write_owed(doubt, now_ms) || !may_be_newer
            }
        }
    }

    /// Counts a write that [`OpenMiss::is_outdated`], and that is not stored.
    pub fn discard(&mut self, client: Option<u64>, now_ms: u64) {
        self.forget_ended(now_ms);
        let is_certain = self.trust_in(client, now_ms).is_some();
        let own = self.loads.iter().position(|load| !load.is_trusted() && Some(load.client) == client);
        let at = own.or_else(|| self.loads.iter().position(|load| !load.is_trusted()));
        self.last_answer = Some(self.discarded_answer(at.map(|at| self.loads[at]), now_ms));
        match at {
            Some(at) if is_certain => self.end(at),
            Some(at) => self.close(at),
            // Otherwise, a load that has written would stay open.
            None if !self.loads.is_empty() => self.close(0),
            None => {}
        }
        // A connection with loads of its own brings the value of one of these.
        let doubted_client = own.and(client);
        let distrusted = if is_certain { 0 } else { self.distrust(doubted_client, Trust::Doubted) };
        if let Some(doubt) = &mut self.doubt {
            doubt.discards = doubt.discards.saturating_add(1);
            doubt.owed_writes = doubt.owed_writes.saturating_sub(1);
            if distrusted > 0 && !std::mem::replace(&mut doubt.has_grown, true) {
                doubt.owed_writes += distrusted;
            }
        }
    }

    /// Whether a connection has an outdated load that counts as ended, and none that is open.
    pub fn has_ended_outdated(&self, client: u64, now_ms: u64) -> bool {
        let is_outdated =
            |load: &OpenLoad| load.client == client && !load.is_trusted() && self.is_recent(load.since_ms, now_ms);
        self.ended.iter().any(is_outdated) && !self.has_load_of(client, now_ms)
    }

    /// Like [`OpenMiss::has_ended_outdated`], for a write, which counts once. A connection that `is_lent` to other callers more
    /// likely brings the value of an open load, if there is one.
    pub fn take_ended_outdated(&mut self, client: u64, is_lent: bool, now_ms: u64) -> bool {
        let may_be_of_open_load = is_lent && self.has_loads(now_ms) && !self.has_unpaired_outdated(client);
        let is_outdated = self.has_ended_outdated(client, now_ms) && !may_be_of_open_load;
        if is_outdated {
            let ended = self.ended.iter().find(|ended| ended.client == client).copied();
            self.last_answer = Some(self.discarded_answer(ended, now_ms));
            self.ended.retain(|ended| ended.client != client);
        }
        is_outdated
    }

    /// Whether a purge would still outdate something after a write from this connection.
    pub fn outlasts_write_of(&self, client: u64, now_ms: u64) -> bool {
        let own = u64::from(self.has_load_of(client, now_ms));
        self.load_count(now_ms) > own
            || self.ended.iter().any(|ended| ended.client != client)
            || self.is_in_doubt(now_ms)
    }

    /// Describes a discarded write that is taken for the end of this load.
    fn discarded_answer(&self, load: Option<OpenLoad>, now_ms: u64) -> Answer {
        Answer {
            ends_load: !self.loads.is_empty(),
            own_ms: load.map(|load| now_ms.saturating_sub(load.since_ms)),
            is_discarded: true,
            ..Answer::default()
        }
    }

    fn is_write_owed(&self, doubt: &Doubt, now_ms: u64) -> bool {
        let is_young = |since_ms: u64| now_ms.abs_diff(since_ms) < self.rule.load_ms_max / YOUNG_DIVISOR;
        let is_awaited = |load: &OpenLoad| !load.is_trusted() && is_young(load.standing_ms);
        doubt.owed_writes > 0
            || is_young(doubt.since_ms)
                && doubt.discards < YOUNG_DISCARDS_MAX
                && self.open_loads(now_ms).any(is_awaited)
    }

    /// Once no write is owed, only as many loads stay untrusted as the purge has outdated. Each costs a value that has stayed.
    fn limit_doubted(&mut self, now_ms: u64) {
        let Some(doubt) = self.doubt.as_ref().filter(|doubt| !self.is_write_owed(doubt, now_ms)) else { return };
        let mut left = doubt.outdated_loads;
        for load in self.loads.iter_mut().filter(|load| !load.is_trusted()) {
            if left == 0 && load.trust == Trust::Doubted {
                load.trust = Trust::Trusted;
            }
            left = left.saturating_sub(load.count.into());
        }
    }

    /// Closes a load whose connection may still write.
    fn end(&mut self, at: usize) {
        let load = self.loads[at];
        if load.kind == NilKind::Reread {
            self.loads.remove(at);
        } else {
            self.close(at);
        }
        self.remember_ended(load);
    }

    fn remember_ended(&mut self, load: OpenLoad) {
        if self.has_rule() && load.client != 0 {
            if self.ended.len() == ENDED_LOADS_MAX {
                self.ended.remove(0);
            }
            self.ended.push(load);
        }
    }

    /// Whether readers have a reason to wait: a trusted load is open, or the next one would not be trusted yet.
    pub fn is_worth_waiting(&self, now_ms: u64) -> bool {
        self.open_loads(now_ms).any(OpenLoad::is_promising)
            || self.doubt.as_ref().is_some_and(|doubt| doubt.has_grown && self.is_write_owed(doubt, now_ms))
    }

    /// Whether a connection has only outdated loads, while another has begun a load since the purge.
    pub fn is_superseded(&self, client: u64, now_ms: u64) -> bool {
        self.is_in_doubt(now_ms)
            && self.trust_in(Some(client), now_ms) == Some(false)
            && self.open_loads(now_ms).any(OpenLoad::is_promising)
    }

    /// Whether a write would answer a miss.
    pub fn has_loads(&self, now_ms: u64) -> bool {
        self.open_loads(now_ms).next().is_some()
    }

    /// Whether all open loads are [direct](OpenLoad::is_direct).
    pub fn are_loads_direct(&self, now_ms: u64) -> bool {
        self.open_loads(now_ms).all(|load| load.is_direct)
    }

    fn load_count(&self, now_ms: u64) -> u64 {
        self.open_loads(now_ms).map(|load| u64::from(load.count)).sum()
    }

    /// Whether a connection has missed the key twice, and the next write makes one for each miss.
    pub fn awaits_last_write_after_reread(&self, now_ms: u64) -> bool {
        let round = &self.round;
        round.has_reread && round.writes > 0 && round.writes + 1 == round.misses && round.expects_writes(now_ms)
    }

    /// How often it has been a connection's turn to load since the last write or purge.
    pub fn turns_of(&self, client: u64, now_ms: u64) -> u32 {
        let mut turns = 0;
        for load in self.open_loads(now_ms).filter(|load| load.client == client && load.is_promising()) {
            if load.kind != NilKind::CutShort && self.round.writes == 0 && load.since_ms >= self.round.first_miss_ms {
                turns += load.count;
            }
        }
        turns
    }

    pub fn has_load_of(&self, client: u64, now_ms: u64) -> bool {
        self.open_loads(now_ms).any(|load| load.client == client)
    }

    pub fn is_in_doubt(&self, now_ms: u64) -> bool {
        self.doubt.as_ref().is_some_and(|doubt| self.is_recent(doubt.since_ms, now_ms))
    }

    /// The token of the oldest load that is trusted.
    pub fn oldest_token(&self, now_ms: u64) -> Option<u64> {
        self.open_loads(now_ms).filter(|load| load.is_trusted()).find_map(|load| load.token)
    }

    /// Whether a rule follows the key. If not, its loads are only look-ups.
    pub fn has_rule(&self) -> bool {
        self.rule.id != 0
    }

    pub(super) fn rule_id(&self) -> usize {
        self.rule.id
    }

    /// Whether it no longer influences any decision.
    pub(super) fn is_over(&self, now_ms: u64) -> bool {
        let is_filling = self.fill.is_some_and(|fill| self.is_recent(fill.began_ms, now_ms));
        let is_loading = self.has_loads(now_ms) && (self.has_rule() || self.round.expects_writes(now_ms));
        let may_write = self.ended.iter().any(|load| self.is_recent(load.since_ms, now_ms));
        !is_loading && !is_filling && !may_write && !self.is_in_doubt(now_ms)
    }

    /// Keys with a lower worth are dropped first.
    pub(super) fn worth(&self, now_ms: u64) -> (bool, bool, u64, u64) {
        (self.is_in_doubt(now_ms), self.has_loads(now_ms), self.round.misses, self.round.first_miss_ms)
    }

    /// Whether a load that began then may still run. The clock may have been set back.
    fn is_recent(&self, since_ms: u64, now_ms: u64) -> bool {
        now_ms.abs_diff(since_ms) < self.rule.load_ms_max
    }

    fn open_loads(&self, now_ms: u64) -> impl Iterator<Item = &OpenLoad> {
        self.loads.iter().filter(move |load| self.is_recent(load.since_ms, now_ms))
    }

    /// Whether the loads of a connection are trusted, if it has any and all are trusted or all outdated.
    fn trust_in(&self, client: Option<u64>, now_ms: u64) -> Option<bool> {
        let mut own = self.open_loads(now_ms).filter(|load| Some(load.client) == client);
        let trust = own.next()?.trust;
        (trust != Trust::Doubted && own.all(|load| load.trust == trust)).then_some(trust == Trust::Trusted)
    }

    /// The position of the newest of some loads.
    fn newest(&self, is_wanted: impl Fn(&OpenLoad) -> bool) -> Option<usize> {
        self.loads.iter().rposition(is_wanted)
    }

    fn close(&mut self, at: usize) {
        self.loads[at].count -= 1;
        if self.loads[at].count == 0 {
            let mut standing_ms = self.loads.remove(at).standing_ms;
            for later in &mut self.loads[at..] {
                standing_ms = std::mem::replace(&mut later.standing_ms, standing_ms);
            }
        }
    }

    /// Lowers the trust in the loads of a connection, or in all. Returns the number of writes that those owe which were trusted so far.
    fn distrust(&mut self, client: Option<u64>, trust: Trust) -> u32 {
        let mut owed: u32 = 0;
        for load in self.loads.iter_mut().filter(|load| client.is_none_or(|client| load.client == client)) {
            if load.is_trusted() {
                owed = owed.saturating_add(load.count);
            }
            load.trust = load.trust.max(trust);
        }
        owed.min(OWED_WRITES_MAX)
    }

    fn forget_ended(&mut self, now_ms: u64) {
        let load_ms_max = self.rule.load_ms_max;
        self.loads.retain(|load| now_ms.abs_diff(load.since_ms) < load_ms_max);
        self.ended.retain(|load| now_ms.abs_diff(load.since_ms) < load_ms_max);
        if !self.is_in_doubt(now_ms) {
            self.doubt = None;
        }
    }
}

impl MissRound {
    /// How long after a write the next one may be a duplicate, at least.
    pub const DUPLICATE_WAIT_MS: u64 = 1000;

    /// Whether a write now may still come from one of its misses.
    pub fn expects_writes(&self, now_ms: u64) -> bool {
        let written_ms = self.counted_ms.max(self.first_miss_ms + self.took_ms);
        self.writes == 0 || now_ms <= written_ms + Self::DUPLICATE_WAIT_MS.max(2 * self.took_ms)
    }
}
