//! The promise of `docs/operate/sites.md`, judged by what the clients have done.
//!
//! Each change that a link makes must follow from a command, and idle sites must reflect all commands. What breaks a
//! promise fails the run, unless it is an [`Exception`] that the manual lists.

use super::node::{Entry, LinkChange, slot_of};
use super::world::World;
use std::collections::{BTreeMap, BTreeSet};

/// The rows of the table of exceptions in the manual.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exception {
    LostWithItsNode,
    DelayedByACrash,
    Clocks,
    SiteMemory,
    CloseChanges,
    CreatedAgain,
    TaggedAgain,
    NewCollection,
}
use Exception::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Replaces the value by this one. 0 removes its last member.
    Write(u64),
    /// Changes a collection that the site has.
    Change,
    /// Adds a member to a collection that the site lacks.
    Create,
    Shorten,
    Tag,
    Delete,
    InvalidateTag,
}

/// What a client has done to a replicated key.
#[derive(Clone, Copy, Debug)]
struct Command {
    act: Act,
    site: usize,
    at_ms: u64,
    round: usize,
    /// What the site had.
    seen: Option<Entry>,
    /// Whether it certainly takes effect: its site did not fail in that round, and was not catching up.
    is_safe: bool,
}

impl Command {
    fn is_purge(&self) -> bool {
        matches!(self.act, Act::Delete | Act::InvalidateTag | Act::Write(0))
    }
}

/// Where a value comes from.
#[derive(Clone, Copy, Debug, Default)]
struct Origin {
    at_ms: u64,
    /// The value that created the key, of which this one is a successor, and when it did.
    first: u64,
    created_ms: u64,
}

/// An invalidation, for each slot that it concerns.
struct Invalidation {
    site: usize,
    slot: u16,
    at_ms: u64,
    round: usize,
    /// Whether its node has given up its queue before the round's end.
    may_be_lost: bool,
}

#[derive(Default)]
pub struct Promise {
    pub round: usize,
    /// Whether the budget is too small for the tombstones and queues of a round.
    pub is_short_of_memory: bool,
    /// The largest difference that two clocks have had, and what their stamps may add to that.
    pub skew_ms: u64,
    /// The sites that have lost data in this round, with the time of an empty start if that was all.
    failed: BTreeMap<usize, Option<u64>>,
    commands: BTreeMap<Vec<u8>, Vec<Command>>,
    origins: BTreeMap<u64, Origin>,
    /// The last value that each site has had of a key, even if it no longer does.
    latest: BTreeMap<(usize, Vec<u8>), u64>,
    /// The members that each collection had everywhere when the round began.
    members: BTreeMap<Vec<u8>, u64>,
    invalidations: Vec<Invalidation>,
    /// The keys under `sites invalidate` that a client has invalidated, alone or in a group.
    pub invalidated: BTreeSet<Vec<u8>>,
    /// The replicated keys that have had the tag.
    pub tagged: BTreeSet<Vec<u8>>,
    /// The sites in which a replica has taken over in this round, with all data. They cannot know that.
    pub failed_over: BTreeSet<usize>,
    /// The last finished round in which a site has lost data.
    last_failure: Option<usize>,
    /// The sites that have ever had a crash or a failover.
    crashed: BTreeSet<usize>,
    /// How often a site has made each collection from nothing in this round, or changed it while it was that new.
    pub new_collections: BTreeMap<Vec<u8>, usize>,
    /// The collections whose last command has added a member: its site, its time and the member.
    pub last_added: BTreeMap<Vec<u8>, (usize, u64, u64)>,
    /// The collections from which a site has removed members while it had at most a new one, since the last rest.
    pub shrunk: BTreeSet<Vec<u8>>,
    /// The rounds after which all tombstones have gone.
    pub rested: BTreeSet<usize>,
    pub counts: BTreeMap<Exception, u64>,
}

impl Promise {
    /// A promise is broken. Counts the first exception that applies, or fails the run.
    pub fn broken(&mut self, exceptions: &[(Exception, bool)], what: impl FnOnce() -> String) {
        let Some((exception, _)) = exceptions.iter().find(|(_, applies)| *applies) else { panic!("{}", what()) };
        *self.counts.entry(*exception).or_default() += 1;
    }

    /// Notes a command, before it runs.
    pub fn command(&mut self, world: &World, site: usize, name: &[u8], act: Act) {
        let node = world.owner(site, name);
        let seen = node.get(name);
        let at_ms = world.now_ms;
        self.last_added.remove(name);
        if let Act::Write(value @ 1..) = act {
            let created = Origin { at_ms, first: value, created_ms: at_ms };
            let origin = seen.map_or(created, |seen| self.origins[&seen.value]);
            self.origins.insert(value, Origin { at_ms, ..origin });
            self.latest.insert((site, name.to_vec()), value);
        }
        let is_safe = !self.failed.contains_key(&site) && (act != Act::Write(0) || node.site.has_caught_up());
        let command = Command { act, site, at_ms, round: self.round, seen, is_safe };
        self.commands.entry(name.to_vec()).or_default().push(command);
    }

    pub fn invalidation(&mut self, world: &World, site: usize, slot: u16) {
        let may_be_lost = self.is_short_of_memory;
        self.invalidations.push(Invalidation { site, slot, at_ms: world.now_ms, round: self.round, may_be_lost });
    }

    /// A node of a site has stopped, or has given slots away.
    pub fn queue_ends(&mut self, site: usize) {
        for invalidation in &mut self.invalidations {
            invalidation.may_be_lost |= invalidation.site == site && invalidation.round == self.round;
        }
        self.failed.entry(site).and_modify(|empty_since_ms| *empty_since_ms = None);
    }

    /// A site loses data. `empty_since_ms` is the time if its node starts without any.
    pub fn fails(&mut self, site: usize, empty_since_ms: Option<u64>) {
        self.failed.entry(site).and_modify(|since_ms| *since_ms = None).or_insert(empty_since_ms);
        for command in self.commands.values_mut().flatten() {
            command.is_safe &= command.site != site || command.round != self.round;
        }
    }

    pub fn has_failed(&self, site: usize) -> bool {
        self.failed.contains_key(&site)
    }

    fn commands_of(&self, name: &[u8]) -> &[Command] {
        self.commands.get(name).map_or(&[], Vec::as_slice)
    }

    /// Whether a command ends a value by the manual's table, if it had come `shift_ms` later.
    fn ends(&self, world: &World, name: &[u8], command: &Command, entry: &Entry, shift_ms: i64) -> bool {
        let origin = self.origins[&entry.value];
        let is_after = |ms: u64| command.at_ms.saturating_add_signed(shift_ms) > ms;
        let has_seen_it = command.seen.is_some_and(|seen| seen.value == entry.value);
        let has_seen_key = command.seen.is_some_and(|seen| self.origins[&seen.value].first == origin.first);
        let is_logout = world.rules.deletion_wins(name);
        match command.act {
            Act::Write(value) => value != entry.value && (has_seen_it || is_after(origin.at_ms)),
            Act::Delete if is_logout => has_seen_key || is_after(origin.created_ms),
            Act::Delete => has_seen_it || is_after(origin.at_ms),
            Act::InvalidateTag => {
                let was_tagged = command.seen.is_some_and(|seen| seen.has_tag);
                let came_with_tag = entry.has_tag && self.commands_of(name).iter().all(|it| it.act != Act::Tag);
                was_tagged && (has_seen_it || is_logout && has_seen_key) || came_with_tag && is_after(origin.at_ms)
            }
            Act::Change | Act::Create | Act::Shorten | Act::Tag => false,
        }
    }

    /// Whether a command lets a value go, if it had come `shift_ms` later. A changed value may go before it has crossed.
    fn may_end(&self, world: &World, name: &[u8], command: &Command, entry: &Entry, shift_ms: u64) -> bool {
        let origin = self.origins[&entry.value];
        let is_logout = world.rules.deletion_wins(name);
        let since_ms = if is_logout { origin.created_ms } else { origin.at_ms };
        let is_purged = command.at_ms + shift_ms + world.rules.load_ms_max(name) > since_ms;
        match command.act {
            Act::Shorten | Act::Tag => command.seen.is_some_and(|seen| seen.value == entry.value),
            Act::Delete => is_purged,
            Act::Write(0) if !is_logout || world.rules.load_ms_max(name) > 0 => is_purged,
            Act::InvalidateTag => is_purged && (entry.has_tag || is_logout && self.tagged.contains(name)),
            Act::Write(_) | Act::Change | Act::Create => self.ends(world, name, command, entry, shift_ms as i64),
        }
    }

    /// The exceptions that can change which of two commands wins. `wins_within` says whether the outcome would be right
    /// if one of them were shifted by some milliseconds.
    fn of_order(
        &self,
        world: &World,
        name: &[u8],
        round: usize,
        wins_within: impl Fn(u64) -> bool,
    ) -> [(Exception, bool); 3] {
        let commands = self.commands_of(name);
        let step_ms = if world.rules.deletion_wins(name) { 20 * commands.len() as u64 } else { 0 };
        let was_invalidated = commands.iter().any(|it| it.act == Act::InvalidateTag);
        let is_tagged_again = was_invalidated && commands.iter().any(|it| it.round == round && it.act == Act::Tag);
        [
            (CloseChanges, wins_within(step_ms)),
            (Clocks, wins_within(step_ms + self.skew_ms)),
            (TaggedAgain, is_tagged_again),
        ]
    }

    /// Whether a site has created a key under `site-winner deletion` by a round, while a deletion of it had a tombstone.
    fn is_created_again(&self, world: &World, name: &[u8], round: usize) -> bool {
        let commands = self.commands_of(name);
        let mut rested = self.rested.range(..round).last();
        if !self.failed.is_empty() || self.last_failure.as_ref() > rested {
            // An older copy may lack an earlier deletion, or still have its tombstone.
            rested = None;
        }
        let recent = commands.iter().filter(|it| it.round <= round && Some(&it.round) > rested);
        let is_creation = |it: &Command| matches!(it.act, Act::Write(_)) && it.seen.is_none();
        world.rules.deletion_wins(name) && recent.clone().any(Command::is_purge) && recent.clone().any(is_creation)
    }

    /// Checks what the links have done since the last call.
    pub fn check_step(&mut self, world: &World) {
        for ((site, _), node) in &world.nodes {
            for LinkChange { name, old, new } in node.link_changes.take() {
                match (name[0], old, new) {
                    (b'p', Some(_), _) => self.check_invalidated(world, *site, &name),
                    _ if self.has_failed(*site) => {}
                    (b's', Some(old), None) => self.check_removed(world, *site, &name, &old),
                    (b's', _, Some(new)) => self.check_arrived(world, *site, &name, &new),
                    (b'h', Some(old), _) => self.check_members(world, *site, &name, &old, new),
                    _ => {}
                }
            }
        }
    }

    /// A site drops a key only for an invalidation of it, or for one of its slot that was lost.
    fn check_invalidated(&mut self, world: &World, site: usize, name: &[u8]) {
        let is_lost_within = |skew_ms: u64| {
            let mut of_slot = self.invalidations.iter().filter(|it| it.slot == slot_of(name));
            of_slot.any(|it| match self.failed.get(&site) {
                Some(None) => true,
                _ if it.site == site => {
                    self.failed_over.contains(&site) || it.may_be_lost && self.crashed.contains(&site)
                }
                Some(Some(since_ms)) => it.may_be_lost || it.at_ms + world.skew_ms_max + skew_ms >= *since_ms,
                None => it.may_be_lost,
            })
        };
        if !self.invalidated.contains(name) && !is_lost_within(0) {
            let exceptions =
                [(Clocks, is_lost_within(if self.skew_ms > world.skew_ms_max { world.now_ms } else { self.skew_ms }))];
            self.broken(&exceptions, || format!("site {site} has dropped {}", name.escape_ascii()));
        }
    }

    /// A site that did not fail keeps every key that nobody deleted.
    fn check_removed(&mut self, world: &World, site: usize, name: &[u8], old: &Entry) {
        let commands = self.commands_of(name);
        let is_ended = |shift_ms: u64, is_due: &dyn Fn(&Command) -> bool| {
            commands.iter().any(|it| is_due(it) && self.may_end(world, name, it, old, 1 + shift_ms))
        };
        // Under `lease on`, a purge that a site repeats also ends what was written soon after it.
        let is_current = |it: &Command| {
            let loads = it.at_ms..it.at_ms + world.rules.load_ms_max(name) + self.skew_ms;
            it.round == self.round || it.is_purge() && loads.contains(&self.origins[&old.value].at_ms)
        };
        if is_ended(0, &is_current) {
            return;
        }
        let mut exceptions =
            self.of_order(world, name, self.round, |shift_ms| is_ended(shift_ms, &is_current)).to_vec();
        exceptions.push((DelayedByACrash, is_ended(self.skew_ms, &|it| !it.is_safe)));
        // The file of a site that has failed may have tombstones of any age.
        let is_in_file = !self.failed.is_empty() && !commands.is_empty();
        exceptions.push((SiteMemory, self.is_short_of_memory && (is_in_file || commands.iter().any(is_current))));
        exceptions.push((Clocks, self.skew_ms > world.skew_ms_max && is_ended(self.skew_ms, &|_| true)));
        exceptions.push((CreatedAgain, self.is_created_again(world, name, self.round)));
        self.broken(&exceptions, || format!("site {site} has lost {}: {old:?}", name.escape_ascii()));
    }

    /// A site that did not fail gets back nothing that it has deleted or replaced, and goes back to no older value.
    fn check_arrived(&mut self, world: &World, site: usize, name: &[u8], new: &Entry) {
        let Some(last) = self.latest.insert((site, name.to_vec()), new.value).filter(|last| *last != new.value) else {
            return self.check_ended(world, site, name, new, |it| it.site == site);
        };
        self.check_ended(world, site, name, new, |it| it.site == site);
        let is_later_within = |shift_ms| self.origins[&new.value].at_ms + shift_ms >= self.origins[&last].at_ms;
        if !is_later_within(0) && !self.has_lost_to_deletion(world, name, last) {
            let mut exceptions = self.of_order(world, name, self.round, is_later_within).to_vec();
            exceptions.push((SiteMemory, self.is_short_of_memory));
            exceptions.push((CreatedAgain, self.is_created_again(world, name, self.round)));
            self.broken(&exceptions, || format!("site {site} has gone back in {}: {new:?}", name.escape_ascii()));
        }
    }

    /// Whether a deletion may have won against a later write of a value, which then does not count.
    fn has_lost_to_deletion(&self, world: &World, name: &[u8], value: u64) -> bool {
        let origin = self.origins[&value];
        let is_logout = world.rules.deletion_wins(name);
        let load_ms_max = world.rules.load_ms_max(name);
        let since_ms = if is_logout { origin.created_ms } else { origin.at_ms };
        let is_deletion = |it: &Command| it.is_purge() && (it.act != Act::Write(0) || load_ms_max > 0);
        let wins = |it: &Command| is_deletion(it) && it.at_ms + self.skew_ms + load_ms_max >= since_ms;
        (is_logout || load_ms_max > 0) && self.commands_of(name).iter().any(wins)
    }

    /// No safe command that the site must know by now has ended its value.
    fn check_ended(
        &mut self,
        world: &World,
        site: usize,
        name: &[u8],
        entry: &Entry,
        is_known: impl Fn(&Command) -> bool,
    ) {
        let commands = self.commands_of(name);
        let ending = |shift_ms: u64| {
            commands.iter().copied().find(|it| {
                let written = match it.act {
                    Act::Write(0) => it.seen.map(|seen| seen.value).filter(|_| world.rules.deletion_wins(name)),
                    Act::Write(value) => Some(value),
                    _ => None,
                };
                let is_void = written.is_some_and(|value| self.has_lost_to_deletion(world, name, value));
                let has_seen_it = it.seen.is_some_and(|seen| seen.value == entry.value);
                it.is_safe
                    && (it.round < self.round || is_known(it))
                    && (has_seen_it || !is_void)
                    && self.ends(world, name, it, entry, -(shift_ms as i64))
            })
        };
        let Some(command) = ending(0) else { return };
        let mut exceptions = self.of_order(world, name, command.round, |shift_ms| ending(shift_ms).is_none()).to_vec();
        let is_write = matches!(command.act, Act::Write(_));
        // Two labels may outrun a write that closely follows the value's own.
        let labels =
            commands.iter().filter(|it| matches!(it.act, Act::Shorten | Act::Tag) && it.round == command.round);
        let may_be_outrun = is_write && labels.count() > 1 && world.rules.deletion_wins(name);
        let distance_ms = command.at_ms.abs_diff(self.origins[&entry.value].at_ms);
        exceptions.push((CloseChanges, may_be_outrun && distance_ms <= 15));
        exceptions.push((Clocks, may_be_outrun && distance_ms <= 15 + self.skew_ms));
        exceptions.push((Clocks, self.skew_ms > world.skew_ms_max && distance_ms < self.skew_ms));
        exceptions.push((SiteMemory, self.is_short_of_memory && is_write));
        // With two sites that did not fail, the deletion itself always holds.
        exceptions.push((
            CreatedAgain,
            (is_write || world.sites() > 2 || !self.failed.is_empty())
                && self.is_created_again(world, name, command.round),
        ));
        let what = || format!("site {site} has {}: {entry:?}, despite {command:?}", name.escape_ascii());
        self.broken(&exceptions, what);
    }

    /// A collection that nobody has changed in this round keeps its members.
    fn check_members(&mut self, world: &World, site: usize, name: &[u8], old: &Entry, new: Option<Entry>) {
        let kept = self.members.get(name).map_or(0, |members| members & old.members);
        let commands = Vec::from_iter(self.commands_of(name).iter().filter(|it| it.act != Act::Create).copied());
        if new.map_or(0, |new| new.members) & kept != kept && commands.iter().all(|it| it.round != self.round) {
            let is_in_file = !self.failed.is_empty() && !commands.is_empty();
            let is_within_skew = |it: &Command| it.at_ms.abs_diff(old.state.version.stamp.unix_ms()) < self.skew_ms;
            let exceptions = [
                (NewCollection, self.shrunk.contains(name)),
                (NewCollection, world.sites() > 2 && self.new_collections.get(name) > Some(&1)),
                (DelayedByACrash, commands.iter().any(|it| !it.is_safe)),
                (SiteMemory, self.is_short_of_memory && is_in_file),
                (Clocks, self.skew_ms >= 60_000 || commands.iter().any(is_within_skew)),
            ];
            self.broken(&exceptions, || format!("site {site} has lost members of {}: {new:?}", name.escape_ascii()));
        }
    }

    /// Checks that idle sites agree, and reflect all commands. Without evictions and expiries, they have the same keys.
    pub fn check_round(&mut self, world: &World, names: &[Vec<u8>], has_losses: bool) {
        self.check_step(world);
        for name in names {
            let shared = |site| world.owner(site, name).get(name).filter(|it| !it.state.version.is_local());
            let held = Vec::from_iter((0..world.sites()).filter_map(|site| Some((site, shared(site)?))));
            self.members.remove(name);
            if !held.is_empty() || !has_losses {
                self.check_added(world, name, held.first().map_or(0, |(_, entry)| entry.members));
            }
            let Some(&(site, entry)) = held.first() else { continue };
            let is_everywhere = held.len() == world.sites() || has_losses || name[0] != b's';
            let agree = is_everywhere && held.iter().all(|(_, other)| *other == entry);
            assert!(agree, "the sites differ in {}: {held:#?}", name.escape_ascii());
            self.members.insert(name.clone(), entry.members);
            if name[0] == b's' {
                self.check_ended(world, site, name, &entry, |_| true);
                self.check_shortened(name, &entry);
                for (site, _) in held {
                    self.latest.insert((site, name.clone()), entry.value);
                }
            }
        }
        for invalidation in &mut self.invalidations {
            // A later start from a file may bring it up.
            invalidation.may_be_lost &= invalidation.round < self.round || self.failed.contains_key(&invalidation.site);
        }
        self.latest.retain(|(site, _), _| !self.failed.contains_key(site));
        if !self.failed.is_empty() {
            self.last_failure = Some(self.round);
        }
        self.crashed.extend(std::mem::take(&mut self.failed).into_keys());
        self.crashed.append(&mut self.failed_over);
        self.new_collections.clear();
        self.last_added.clear();
        if self.rested.contains(&self.round) {
            self.shrunk.clear();
        }
        self.round += 1;
    }

    /// The last write of a collection wins, unless a concurrent deletion does.
    fn check_added(&mut self, world: &World, name: &[u8], members: u64) {
        let Some(&(site, at_ms, member)) = self.last_added.get(name) else { return };
        let others =
            Vec::from_iter(self.commands_of(name).iter().filter(|it| it.round == self.round && it.site != site));
        let deletion_wins = world.rules.deletion_wins(name) || world.rules.load_ms_max(name) > 0;
        if members & member != 0 || self.has_failed(site) || deletion_wins && !others.is_empty() {
            return;
        }
        let exceptions = [
            (NewCollection, self.new_collections.contains_key(name)),
            (CloseChanges, others.iter().any(|it| it.at_ms + 1 >= at_ms)),
            (Clocks, self.commands_of(name).iter().any(|it| it.site != site && it.at_ms + self.skew_ms >= at_ms)),
            (DelayedByACrash, self.commands_of(name).iter().any(|it| !it.is_safe)),
            (SiteMemory, self.is_short_of_memory),
        ];
        self.broken(&exceptions, || format!("{} lacks its last member", name.escape_ascii()));
    }

    /// A shortened TTL wins against the one that it has replaced, unless another change of that value came as well.
    fn check_shortened(&mut self, name: &[u8], entry: &Entry) {
        let commands = self.commands_of(name).iter();
        let of_value = Vec::from_iter(commands.filter(|it| it.seen.is_some_and(|seen| seen.value == entry.value)));
        if let [Command { act: Act::Shorten, is_safe: true, seen: Some(seen), .. }] = of_value[..]
            && seen.state == entry.state
        {
            let exceptions = [(SiteMemory, self.is_short_of_memory)];
            self.broken(&exceptions, || format!("{} has its old TTL: {entry:?}", name.escape_ascii()));
        }
    }
}
