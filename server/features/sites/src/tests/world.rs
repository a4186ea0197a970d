//! Sites of one or more shards, with the connections between their primaries.

use super::node::{Node, Record, Rules, SLOTS, slot_of};
use crate::messages::Change;
use crate::*;
use larder_base::stamp::Stamp;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A site and one of its shards.
pub type Shard = (usize, usize);

#[derive(Default)]
pub struct Connection {
    receiver: u64,
    pub requests: VecDeque<(Vec<u8>, Vec<u8>)>,
    /// `None` stands for an error.
    replies: VecDeque<Option<Vec<u8>>>,
}

/// What a new primary starts with.
pub enum Start {
    Empty,
    /// The node's data, after an orderly stop.
    Saved,
    /// A snapshot, after a crash.
    File(Vec<Record>),
    /// What the replica had got.
    Replica,
}

pub struct World {
    pub nodes: BTreeMap<Shard, Node>,
    pub connections: BTreeMap<(Shard, Shard), Connection>,
    /// Pairs of sites of which the first cannot connect to the second.
    pub cuts: BTreeSet<(usize, usize)>,
    /// By site.
    pub skews_ms: Vec<u64>,
    /// How far the clocks may differ.
    pub skew_ms_max: u64,
    pub rules: Rules,
    pub now_ms: u64,
    /// The watermarks that nodes have written to their disks while a link was late.
    noted: BTreeMap<Shard, Vec<Stamp>>,
    budget: usize,
    started: u64,
}

impl World {
    /// `shards` has the number of shards of each site.
    pub fn new(shards: &[usize], budget: usize) -> World {
        World::with_rules(shards, budget, Rules { deletion_wins: 0b110, lease: 0b1100, has_local_locks: false })
    }

    pub fn with_rules(shards: &[usize], budget: usize, rules: Rules) -> World {
        let (nodes, connections, cuts, noted) = Default::default();
        let skews_ms = vec![0; shards.len()];
        let mut world = World {
            nodes,
            connections,
            cuts,
            noted,
            skews_ms,
            skew_ms_max: 5000,
            rules,
            now_ms: 1 << 40,
            budget,
            started: 0,
        };
        for (site, count) in shards.iter().enumerate() {
            world.start_site(site, *count);
        }
        world.settle();
        world
    }

    fn start_site(&mut self, site: usize, shards: usize) {
        for shard in 0..shards {
            let node = self.new_node(site);
            node.slots.replace((0..SLOTS).filter(|slot| usize::from(*slot) % shards == shard).collect());
            node.serve();
            self.nodes.insert((site, shard), node);
        }
    }

    /// Restarts all nodes with one more peer, and starts that.
    pub fn add_site(&mut self) {
        self.skews_ms.push(0);
        for shard in Vec::from_iter(self.nodes.keys().copied()) {
            self.restart(shard, Start::Saved);
        }
        self.start_site(self.sites() - 1, 1);
    }

    pub fn sites(&self) -> usize {
        self.skews_ms.len()
    }

    fn new_node(&mut self, own: usize) -> Node {
        self.started += 1;
        let names = (0..self.sites()).map(|step| format!("site{}", (own + step) % self.sites())).collect();
        let site = Site::new(names, self.started, SLOTS);
        site.set_limits(self.budget, self.skew_ms_max);
        Node::new(site, self.rules, self.now_ms + self.skews_ms[own])
    }

    pub fn nodes_of(&self, site: usize) -> impl Iterator<Item = &Node> {
        self.nodes.range((site, 0)..(site + 1, 0)).map(|(_, node)| node)
    }

    pub fn owner(&self, site: usize, name: &[u8]) -> &Node {
        self.nodes_of(site).find(|node| node.slots.borrow().contains(&slot_of(name))).unwrap()
    }

    /// The value of a key in each site.
    pub fn values(&self, name: &[u8]) -> Vec<Option<u64>> {
        (0..self.sites()).map(|site| self.owner(site, name).get(name).map(|entry| entry.value)).collect()
    }

    pub fn pairs(&self) -> Vec<(Shard, Shard)> {
        let pairs = self.nodes.keys().flat_map(|from| self.nodes.keys().map(|to| (*from, *to)));
        pairs.filter(|(from, to)| from.0 != to.0).collect()
    }

    pub fn advance(&mut self, ms: u64) {
        self.now_ms += ms;
        for (shard, node) in &self.nodes {
            node.now_ms.set(self.now_ms + self.skews_ms[shard.0]);
            if node.links.borrow_mut().maintain(&node.site, node).iter().any(LinkReport::is_late) && ms >= 1000 {
                self.noted.insert(*shard, node.site.own_watermarks());
            }
            node.site.publish_readiness(node);
            node.site.sweep(node);
            assert!(node.site.used_bytes() <= self.budget + 200, "over budget: {}", node.site.used_bytes());
        }
    }

    pub fn disconnect(&mut self, is_broken: impl Fn(Shard, Shard) -> bool) {
        for ((from, _), connection) in self.connections.extract_if(.., |(from, to), _| is_broken(*from, *to)) {
            self.nodes[&from].links.borrow_mut().of(connection.receiver).disconnected();
        }
    }

    pub fn cut(&mut self, from: usize, to: usize) {
        self.cuts.insert((from, to));
        self.disconnect(|one, other| (one.0, other.0) == (from, to));
    }

    pub fn isolate(&mut self, site: usize) {
        for other in 0..self.sites() {
            self.cut(site, other);
            self.cut(other, site);
        }
    }

    /// Connects if need be, and asks for a greeting.
    pub fn greet(&mut self, (from, to): (Shard, Shard)) {
        if self.cuts.contains(&(from.0, to.0)) {
            return;
        }
        let peer = (to.0 + self.sites() - from.0) % self.sites();
        let sender = &self.nodes[&from];
        let greeting = Greeting { value_bytes_max: 1 << 20, ..self.nodes[&to].site.greeting(self.nodes[&to].now_ms()) };
        let mut links = sender.links.borrow_mut();
        self.connections.entry((from, to)).or_insert_with(|| {
            assert_eq!(links.connect(&sender.site, peer, &greeting, sender.now_ms()), Ok(true));
            Connection { receiver: greeting.node, ..Connection::default() }
        });
        links.of(greeting.node).greeted(&sender.site, sender, greeting, sender.now_ms(), sender.now_ms());
    }

    /// This and the next two return whether there was anything to do.
    pub fn send(&mut self, pair: (Shard, Shard), mut allowance: i64) -> bool {
        let Some(connection) = self.connections.get_mut(&pair) else { return false };
        let sender = &self.nodes[&pair.0];
        let mut links = sender.links.borrow_mut();
        let link = links.of(connection.receiver);
        let has_more = link.fill(&sender.site, sender, &mut allowance);
        while let Some((header, batch)) = link.next_to_send(&sender.site) {
            connection.requests.push_back((header, batch.changes.clone()));
        }
        has_more
    }

    pub fn deliver(&mut self, pair: (Shard, Shard), is_refused: bool) -> bool {
        let Some(connection) = self.connections.get_mut(&pair) else { return false };
        let Some((header, changes)) = connection.requests.front() else { return false };
        let receiver = &self.nodes[&pair.1];
        let result =
            if is_refused { Err(ReceiveError::OutOfOrder) } else { receiver.site.receive(receiver, header, changes) };
        assert_ne!(result, Err(ReceiveError::Malformed));
        if result != Ok(None) {
            connection.requests.pop_front();
            connection.replies.push_back(result.ok().flatten());
        }
        true
    }

    pub fn answer(&mut self, pair: (Shard, Shard)) -> bool {
        let Some(connection) = self.connections.get_mut(&pair) else { return false };
        let sender = &self.nodes[&pair.0];
        match connection.replies.pop_front() {
            Some(Some(reply)) => {
                sender.links.borrow_mut().of(connection.receiver).answered(&sender.site, sender, &reply).unwrap()
            }
            Some(None) => self.disconnect(|from, to| (from, to) == pair),
            None => return false,
        }
        true
    }

    /// Lets each link send, and get its replies. Returns whether anything but marks had to be sent.
    pub fn exchange(&mut self) -> bool {
        let mut is_busy = self.nodes.values().any(|node| node.site.has_sweep());
        for pair in self.pairs() {
            self.greet(pair);
            is_busy |= self.send(pair, i64::MAX);
            if let Some(connection) = self.connections.get(&pair) {
                let is_mark = |mut changes: &[u8]| matches!(Change::take(&mut changes), Ok(Change::Progress { .. }));
                is_busy |= !connection.replies.is_empty() || !connection.requests.iter().all(|(_, it)| is_mark(it));
            }
            while self.deliver(pair, false) || self.answer(pair) {}
        }
        let queued = |node: &Node| {
            let reports = node.links.borrow_mut().maintain(&node.site, node);
            reports.iter().any(|report| report.unlinked_slots == 0 && report.queue_bytes > 0)
        };
        self.nodes.values().filter(|node| queued(node)).count() > 0 || is_busy
    }

    /// Runs until the links are idle.
    pub fn settle(&mut self) {
        let mut idle_turns = 0;
        for _ in 0..2000 {
            self.advance(10);
            idle_turns = if self.exchange() { 0 } else { idle_turns + 1 };
            if idle_turns == 2 {
                return self.nodes.values().for_each(Node::replicate);
            }
        }
        panic!("the links never become idle");
    }

    pub fn heal(&mut self) {
        self.cuts.clear();
        self.skews_ms.iter_mut().for_each(|skew_ms| *skew_ms %= 3000);
        self.settle();
        // Only marks are sent at the end of catching up.
        self.settle();
    }

    /// Runs until all tombstones are gone, and the nodes take no more marks.
    pub fn rest(&mut self) {
        for _ in 0..200 {
            self.advance(4000);
            self.exchange();
            let is_like_new = |site: &Site| {
                site.tombstones.is_empty()
                    && site.groups.lock().is_empty()
                    && site.tombstones.released.get() == site.horizons.mark.get()
            };
            if self.nodes.values().all(|node| !node.site.serves_slots() || is_like_new(&node.site)) {
                return self.settle();
            }
        }
        panic!("the tombstones never go");
    }

    pub fn snapshot(&self, shard: Shard) -> Vec<Record> {
        self.nodes[&shard].snapshot(&Vec::from_iter(0..SLOTS))
    }

    /// Replaces the primary of a shard.
    pub fn restart(&mut self, shard: Shard, start: Start) {
        self.disconnect(|from, to| from == shard || to == shard);
        self.advance(1);
        let new = self.new_node(shard.0);
        let old = &self.nodes[&shard];
        let records = match &start {
            Start::Empty => Vec::new(),
            Start::Saved => self.snapshot(shard),
            Start::File(records) => records.clone(),
            Start::Replica => old.stream.borrow()[..old.replicated.get()].to_vec(),
        };
        records.into_iter().for_each(|record| new.apply(record));
        new.slots.swap(&old.slots);
        new.link_changes.swap(&old.link_changes);
        (0..SLOTS).filter(|slot| !new.slots.borrow().contains(slot)).for_each(|slot| new.apply(Record::Erase(slot)));
        match start {
            Start::Saved => new.site.loaded(old.site.own_watermarks(), true),
            Start::File(_) => new.site.loaded(self.noted.get(&shard).cloned().unwrap_or_default(), false),
            Start::Empty => new.site.loaded(Vec::new(), false),
            Start::Replica => new.site.follows_primary(),
        }
        new.serve();
        self.nodes.insert(shard, new);
    }

    pub fn move_slot(&mut self, slot: u16, to: Shard) {
        let from = self.nodes_of(to.0).find(|node| node.slots.borrow().contains(&slot)).unwrap();
        let records = from.snapshot(&[slot]);
        from.slots.borrow_mut().remove(&slot);
        from.apply(Record::Erase(slot));
        from.serve();
        let to = &self.nodes[&to];
        records.into_iter().for_each(|record| to.apply(record));
        to.slots.borrow_mut().insert(slot);
        to.serve();
    }
}
