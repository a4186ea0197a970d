//! Random rules, commands and faults on two to four sites. `LARDER_TEST_SEEDS` sets the number of runs.
//!
//! A run has several rounds. In each, one site may lose data, and all may suffer any other fault. Then the links heal.
//! Each round changes only some of the keys, so the others must survive it. [`Promise`] checks every step.
//!
//! | Keys | Are |
//! |---|---|
//! | `s:N`, `h:N`, `l:N` | strings, collections and locks under `sites replicate` |
//! | `p:N`, `p:coldN`, `p:lock` | rows, rows that never change, and a lock under `sites invalidate` |

use super::node::{GROUPS, Record, Rules, SLOTS, is_in, slot_of};
use super::promise::{Act, Exception, Promise};
use super::world::{Shard, Start, World};
use crate::{Edit, GroupTarget};
use larder_base::stamp::Stamp;
use larder_testing::{Random, seeds_after};
use std::collections::BTreeMap;

const KEYS: usize = 14;
const LARGE_BUDGET: usize = 1 << 20;

/// Seeds that once failed.
const REGRESSIONS: &[u64] = &[
    55_264_706_412,
    72_738_131_227,
    433_570_875_990,
    569_116_203_928,
    666_294_546_760,
    164_320_498_451,
    577_776_673_256,
    99_532_828_991,
    756_907_052_357,
];

fn name(prefix: &str, number: usize) -> Vec<u8> {
    format!("{prefix}{number}").into_bytes()
}

fn has_tag(product: usize) -> bool {
    product.is_multiple_of(3)
}

/// A row of the database behind the keys under `sites invalidate`.
#[derive(Clone, Copy, Default)]
struct Row {
    value: u64,
    /// The site that has changed it in this round, and the number of that invalidation.
    changed: Option<(usize, Stamp)>,
    /// Whether that invalidation was in no replica or file when its node failed.
    is_lost: bool,
    /// Whether a site has failed in that round, after a wrong clock. Its own may then take a number for the second time.
    is_misnumbered: bool,
}

struct Simulation {
    random: Random,
    world: World,
    promise: Promise,
    /// Whether keys are evicted, expire, or are lost with a node.
    has_losses: bool,
    skews_ms: &'static [u64],
    /// A bit for each site whose clients change rows.
    invalidating: u64,
    /// Whether the rows have `site-invalidate-on deletions`, so that a write of one needs a deletion before it.
    only_deletions_cross: bool,
    last_value: u64,
    /// The last value of the round before.
    round_start: u64,
    /// A bit for each key that this round may delete or replace.
    changing: u64,
    rows: [Row; KEYS],
    files: BTreeMap<Shard, Vec<Record>>,
}

impl Simulation {
    fn new(seed: u64) -> Simulation {
        let mut random = Random::new(seed);
        let shards = Vec::from_iter((0..[2, 2, 3, 3, 4][random.below(5)]).map(|_| 1 + random.below(2)));
        let budget = [2000, 6000, LARGE_BUDGET, LARGE_BUDGET][random.below(4)];
        let has_losses = budget < LARGE_BUDGET || !random.once_in(3);
        let rules = Rules { deletion_wins: random.next(), lease: random.next(), has_local_locks: random.once_in(2) };
        let mut promise = Promise::default();
        promise.is_short_of_memory = budget < LARGE_BUDGET;
        Simulation {
            world: World::with_rules(&shards, budget, rules),
            promise,
            has_losses,
            skews_ms: &[0, 2000, 60_000, 86_400_000][..[1, 2, if has_losses { 4 } else { 1 }][random.below(3)]],
            invalidating: random.next(),
            only_deletions_cross: random.once_in(2),
            last_value: 0,
            round_start: 0,
            changing: u64::MAX,
            rows: [Row::default(); KEYS],
            files: BTreeMap::new(),
            random,
        }
    }

    /// Deletes or expires keys and tags that nobody else uses.
    fn churn(&mut self, site: usize, count: usize) {
        let kind = self.random.below(if count > 50 { 1 } else { 3 });
        for _ in 0..count {
            self.last_value += 100;
            let other = name("other:", self.last_value as usize);
            let node = self.world.owner(site, &other);
            match kind {
                0 => node.delete(&other),
                1 => self.invalidate(site, GroupTarget::Tag { tag: &other }),
                _ => {
                    node.set(&other, self.last_value, false, 1);
                    node.evict(&other);
                }
            }
        }
    }

    fn age(&mut self, deletions: usize) {
        for turn in 0..deletions / 100 {
            self.churn(turn % self.world.sites(), 100);
            self.world.advance(100);
            self.world.exchange();
            for (shard, node) in &self.world.nodes {
                node.stream.replace(self.world.snapshot(*shard));
            }
        }
        self.world.rest();
    }

    fn command(&mut self) {
        let site = self.random.below(self.world.sites());
        let number = self.random.below(KEYS);
        self.last_value += 1;
        match self.random.below(40) {
            0..19 => self.session_command(site, number),
            19..26 => self.collection_command(site, number),
            26..35 => self.product_command(site, number),
            35 | 36 => self.lock_command(site, number % 2),
            37 | 38 => self.churn(site, 8),
            _ if self.changing.is_multiple_of(3) => {
                // The last group is a flush, which stays in a site that has never had a link.
                let is_new = self.world.nodes_of(site).any(|node| !node.site.watermarks.lock().has_linked);
                let target = GROUPS[self.random.below(GROUPS.len() - usize::from(is_new))];
                self.invalidate(site, target);
            }
            _ => {}
        }
    }

    fn session_command(&mut self, site: usize, number: usize) {
        let Simulation { world, promise, random, .. } = self;
        let key = name("s:", number);
        let node = world.owner(site, &key);
        let old = node.get(&key);
        let ttl_ms = [u64::MAX, 1 << 30, 60_000, 3000, 100][random.below(if self.has_losses { 5 } else { 2 })];
        let is_shorter = old.is_some_and(|old| node.now_ms.get().saturating_add(ttl_ms) < old.state.expiry_ms);
        let may_change = self.changing & 1 << number != 0;
        match (random.below(38), old) {
            (0..4, _) if self.has_losses => {
                node.evict(&key);
                node.is_full.set(Some(number.is_multiple_of(2)));
            }
            (4..20, _) if may_change => {
                let has_tag = random.once_in(3);
                if has_tag && old.is_some_and(|old| !old.has_tag) {
                    promise.command(world, site, &key, Act::Tag);
                }
                promise.command(world, site, &key, Act::Write(self.last_value));
                promise.tagged.extend(has_tag.then(|| key.clone()));
                node.set(&key, self.last_value, has_tag, ttl_ms);
            }
            (20..26, _) if may_change => {
                promise.command(world, site, &key, Act::Delete);
                node.delete(&key);
            }
            (26, Some(_)) if may_change => {
                promise.command(world, site, &key, Act::Write(0));
                node.delete_by(&key, Edit::Partial);
            }
            (27, Some(_)) if may_change => {
                promise.command(world, site, &key, Act::Tag);
                node.tag(&key);
                promise.tagged.insert(key);
            }
            (28..36, _) if may_change && is_shorter => {
                promise.command(world, site, &key, Act::Shorten);
                node.expire(&key, ttl_ms);
            }
            (_, Some(old)) => node.expire(&key, old.state.expiry_ms.saturating_add(30_000) - node.now_ms.get()),
            (_, None) => {}
        }
    }

    fn collection_command(&mut self, site: usize, number: usize) {
        let Simulation { world, promise, random, .. } = self;
        let key = name("h:", number);
        let node = world.owner(site, &key);
        let old = node.get(&key);
        let may_change = self.changing & 1 << number != 0;
        let is_change = match random.below(16) {
            0..4 if self.has_losses => {
                node.evict(&key);
                node.is_full.set(Some(number.is_multiple_of(2)));
                promise.last_added.remove(&key);
                // A merge is a write, too.
                old.is_some_and(|old| old.value > self.round_start && old.state.version.revision > 31)
            }
            4..13 if may_change || old.is_none() => {
                promise.command(world, site, &key, if old.is_some() { Act::Change } else { Act::Create });
                node.add(&key, self.last_value);
                if node.get(&key).is_some_and(|new| new.state.version.is_fragment()) {
                    *promise.new_collections.entry(key.clone()).or_default() += 1;
                }
                if node.site.has_caught_up() {
                    promise.last_added.insert(key.clone(), (site, world.now_ms, 1 << (self.last_value % 64)));
                }
                false
            }
            13 if may_change => {
                node.delete(&key);
                true
            }
            14 | 15 if may_change => {
                if old.is_none_or(|old| old.state.version.is_fragment()) {
                    promise.shrunk.insert(key.clone());
                }
                node.remove_members(&key, random.next());
                true
            }
            _ => false,
        };
        if is_change {
            promise.command(world, site, &key, Act::Change);
        }
    }

    fn product_command(&mut self, site: usize, number: usize) {
        let key = name("p:", number);
        let cold = name("p:cold", number);
        match self.random.below(9) {
            0..3 if self.invalidating & 1 << site != 0 => {
                self.world.owner(site, &key).delete(&key);
                self.promise.invalidation(&self.world, site, slot_of(&key));
                self.change_row(site, number);
                if !self.only_deletions_cross {
                    self.world.owner(site, &key).fill(&key, self.rows[number].value, has_tag(number));
                }
            }
            0..6 => self.world.owner(site, &cold).fill(&cold, 1, false),
            _ => self.world.owner(site, &key).fill(&key, self.rows[number].value, has_tag(number)),
        }
    }

    /// Takes or frees a lock. No command of another site may free one under `sites invalidate` or `site-locks local`.
    fn lock_command(&mut self, site: usize, number: usize) {
        let is_invalidating = self.invalidating & 1 << site != 0 && self.random.once_in(2);
        let key = if is_invalidating { b"p:lock".to_vec() } else { name("l:", number) };
        let node = self.world.owner(site, &key);
        match node.get(&key) {
            Some(_) => node.delete(&key),
            None => node.lock_key(&key, self.last_value),
        }
        if is_invalidating {
            self.promise.invalidation(&self.world, site, slot_of(&key));
        }
    }

    /// Follows the invalidation of a row.
    fn change_row(&mut self, site: usize, number: usize) {
        let key = name("p:", number);
        self.last_value += 1;
        let changed = Some((site, self.world.owner(site, &key).last_invalidation(&key)));
        self.rows[number] = Row { value: self.last_value, changed, ..Row::default() };
        self.promise.invalidated.insert(key);
    }

    fn invalidate(&mut self, site: usize, target: GroupTarget<'_>) {
        let act = if matches!(target, GroupTarget::Tag { .. }) { Act::InvalidateTag } else { Act::Delete };
        let numbers = if GROUPS.contains(&target) { 0..KEYS } else { 0..0 };
        for number in numbers.clone() {
            for (key, act) in [(name("s:", number), act), (name("h:", number), Act::Change)] {
                if is_in(target, &key, true) {
                    self.promise.command(&self.world, site, &key, act);
                }
            }
        }
        for node in self.world.nodes_of(site) {
            node.invalidate(target);
        }
        for slot in 0..SLOTS {
            self.promise.invalidation(&self.world, site, slot);
        }
        for number in numbers {
            if is_in(target, &name("p:", number), has_tag(number)) {
                self.change_row(site, number);
            }
            if target == GROUPS[3] {
                self.promise.invalidated.extend([name("p:cold", number), b"p:lock".to_vec()]);
            }
        }
    }

    fn network(&mut self) {
        let pairs = self.world.pairs();
        for _ in 0..pairs.len() {
            let pair = pairs[self.random.below(pairs.len())];
            match self.random.below(10) {
                0 => self.world.greet(pair),
                1..4 => _ = self.world.send(pair, self.random.below(200) as i64),
                4..8 => _ = self.world.deliver(pair, self.random.once_in(100)),
                _ => _ = self.world.answer(pair),
            }
        }
    }

    fn fault(&mut self, victim: usize) {
        let pairs = self.world.pairs();
        let (shard, other) = pairs[self.random.below(pairs.len())];
        let site = shard.0;
        match self.random.below(17) {
            0 => self.world.cut(site, other.0),
            1 => self.world.isolate(site),
            2 | 3 => self.world.cuts.clear(),
            4 => {
                self.world.skews_ms[site] = self.skews_ms[self.random.below(self.skews_ms.len())];
                let skew_ms = self.world.skews_ms[site];
                // The successor of a stamp that is far ahead may be further ahead: see `Stamp::paced`.
                let paced_ms = if skew_ms > self.world.skew_ms_max { 17_000 } else { 0 };
                self.promise.skew_ms = self.promise.skew_ms.max(skew_ms + paced_ms);
            }
            5 => {
                // A connection that lasts this long has had a greeting.
                for pair in Vec::from_iter(self.world.connections.keys().copied()) {
                    self.world.greet(pair);
                }
                self.world.advance(self.random.below_u64(30_000));
            }
            6 => {
                self.promise.queue_ends(site);
                self.world.move_slot(self.random.below(SLOTS.into()) as u16, shard);
            }
            7 => self.restart(shard, Start::Saved),
            8 => _ = self.files.insert(shard, self.world.snapshot(shard)),
            9 | 10 => {
                for _ in 0..self.random.below(8) {
                    self.world.advance(2000);
                    self.world.exchange();
                }
            }
            11 if site == victim => {
                self.world.nodes[&shard].replicate();
                self.promise.failed_over.insert(site);
                self.restart(shard, Start::Replica);
            }
            kind if self.has_losses && site == victim => {
                let start = match (kind, self.files.get(&shard)) {
                    (12 | 13, Some(records)) => Start::File(records.clone()),
                    (12..15, _) => Start::Empty,
                    _ => Start::Replica,
                };
                let empty_since_ms = matches!(start, Start::Empty).then_some(self.world.now_ms);
                self.promise.queue_ends(site);
                self.promise.fails(site, empty_since_ms);
                self.world.restart(shard, start);
                for (number, row) in self.rows.iter_mut().enumerate() {
                    let key = name("p:", number);
                    let known = self.world.owner(site, &key).last_invalidation(&key);
                    row.is_lost |= row.changed.is_some_and(|(by, stamp)| by == site && known < stamp);
                }
            }
            _ => self.world.disconnect(|from, to| (from, to) == (shard, other)),
        }
    }

    /// Replaces a node without any loss.
    fn restart(&mut self, shard: Shard, start: Start) {
        self.promise.queue_ends(shard.0);
        self.world.restart(shard, start);
    }

    /// No site has a row that has changed since.
    fn check_rows(&mut self) {
        for (number, row) in self.rows.iter_mut().enumerate() {
            let key = name("p:", number);
            row.is_misnumbered |=
                self.promise.skew_ms > 0 && row.changed.is_some_and(|(by, _)| self.promise.has_failed(by));
            for site in 0..self.world.sites() {
                // A site that starts empty judges by its clock which invalidations came before its keys.
                row.is_misnumbered |= row.changed.is_some()
                    && self.promise.skew_ms > self.world.skew_ms_max
                    && self.promise.has_failed(site);
                let node = self.world.owner(site, &key);
                if node.get(&key).is_some_and(|cached| cached.value != row.value) {
                    let exceptions =
                        [(Exception::LostWithItsNode, row.is_lost), (Exception::Clocks, row.is_misnumbered)];
                    self.promise.broken(&exceptions, || format!("site {site} has an outdated p:{number}"));
                }
            }
            row.changed = None;
        }
    }

    fn run(&mut self) {
        let names = Vec::from_iter((0..KEYS).flat_map(|number| ["s:", "h:", "l:"].map(|prefix| name(prefix, number))));
        for _ in 0..4 {
            if self.world.sites() < 4 && self.random.once_in(8) {
                self.promise.fails(self.world.sites(), Some(self.world.now_ms));
                self.world.add_site();
            }
            let victim = self.random.below(self.world.sites());
            for _ in 0..20 + self.random.below(300) {
                match self.random.below(20) {
                    0..8 => self.command(),
                    8..17 => self.network(),
                    17 | 18 => self.world.advance(self.random.below_u64(200)),
                    _ => self.fault(victim),
                }
                self.promise.check_step(&self.world);
            }
            self.world.heal();
            if self.random.once_in(2) || self.promise.is_short_of_memory {
                self.world.rest();
                self.promise.rested.insert(self.promise.round);
            }
            self.check_rows();
            self.promise.check_round(&self.world, &names, self.has_losses);
            self.round_start = self.last_value;
            self.changing = self.random.next();
        }
    }
}

/// With `--nocapture`, it prints how often each exception has applied.
#[test]
fn nothing_wrong_is_served_and_nothing_right_is_lost() {
    let mut failed = Vec::new();
    let mut counts: BTreeMap<Exception, (u64, u64)> = BTreeMap::new();
    for seed in seeds_after(REGRESSIONS, 300) {
        let run = || {
            let mut simulation = Simulation::new(seed);
            // One run in 25,000 has sites that are as old as real ones.
            simulation.age(if seed % 25_000 == 0 { 2_000_000 } else { 200 });
            simulation.run();
            simulation.promise.counts
        };
        let Ok(exceptions) = std::panic::catch_unwind(run) else {
            println!("that was seed {seed}");
            failed.push(seed);
            continue;
        };
        for (exception, times) in exceptions {
            let (all_times, runs) = counts.entry(exception).or_default();
            *all_times += times;
            *runs += 1;
        }
    }
    for (exception, (times, runs)) in counts {
        println!("{exception:?}: {times} times in {runs} runs");
    }
    assert_eq!(failed, [], "these seeds fail");
}
