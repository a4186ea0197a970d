//! Runs a script on Larder and the reference, and compares their replies.

use crate::differential::compare::{is_equivalent_text, is_same};
use crate::differential::forwarded::{self, Shards};
use crate::differential::groups::Group;
use crate::differential::intended::{self, is_intended_divergence};
use crate::differential::script::{CLIENTS, ScriptStep, is};
use crate::differential::side::{ComparedServer, LISTENER, Unresponsive, is_brief};
use crate::differential::words::Words;
use crate::differential::{clocks, cluster, keyspace, random_replies};
use larder_client::resp::Reply;
use larder_tests::{Node, render, split, wait_until};

/// Steps after which everything that is stored, and what was published, is compared.
const COMPARE_EVERY: usize = 250;

/// Settings that both servers get, if both know them, so that values leave their small encodings more often.
const SETTINGS: &[(&str, &str)] = &[
    ("hash-max-listpack-entries", "24"),
    ("zset-max-listpack-entries", "24"),
    ("set-max-intset-entries", "32"),
    ("set-max-listpack-entries", "24"),
    ("list-max-listpack-size", "16"),
    ("stream-node-max-entries", "8"),
];

const FLAGS: &[(&str, &str)] = &[("--maxmemory-policy", "noeviction"), ("--maxmemory", "0")];

/// A rule that uses every feature.
const EVERY_FIELD: &str = "lease on lease-wait 1s soft-ttl 1s stale-while-revalidate 1m early-refresh 1 ttl-jitter 50% \
                           absent-value none negative-ttl 1s guard nobody origin-concurrency 1 circuit-breaker 1 \
                           max-entries 1 max-memory 1kb max-rate 1/s max-connections 1";

/// Two servers, and the same connections to both.
pub struct Servers {
    ours: ComparedServer,
    theirs: ComparedServer,
    /// The other nodes of their clusters, if they are in any.
    peers: Vec<Node>,
    /// The shards behind our server, if it is compared on `forward-port`.
    shards: Option<Shards>,
    /// The queued requests of each connection's transaction.
    queues: Vec<Option<Vec<Words>>>,
    /// Which connections have subscribed to anything.
    subscribed: Vec<bool>,
    /// Whether keyspace events are compared.
    listens: bool,
    /// Whether our server compresses all its strings before each step.
    pub compresses: bool,
}

/// A request that was answered differently.
pub struct Difference {
    /// The index of its step in the script.
    pub step: usize,
    pub mismatch: Mismatch,
}

/// A request and its two differing replies.
pub struct Mismatch {
    pub words: Words,
    pub ours: String,
    pub theirs: String,
}

impl Mismatch {
    pub fn new(words: &Words, ours: &Reply, theirs: &Reply) -> Self {
        Self { words: words.clone(), ours: render(ours), theirs: render(theirs) }
    }
}

impl Servers {
    /// Starts both.
    pub fn start() -> Self {
        Self::of(ComparedServer::new(Node::start_with(FLAGS)), ComparedServer::new(Node::redis_8(FLAGS)), Vec::new())
    }

    /// Starts both as nodes of a cluster.
    pub fn start_clusters() -> Self {
        let [ours, our_peer] = cluster::start(Node::start_with, FLAGS);
        let [theirs, their_peer] = cluster::start(Node::redis_8, FLAGS);
        Self::of(ComparedServer::new(ours), ComparedServer::new(theirs), vec![our_peer, their_peer])
    }

    /// Starts both as replicas in a cluster.
    pub fn start_cluster_replicas() -> Self {
        let mut peers = Vec::new();
        let [ours, theirs] = [Node::start_with, Node::redis_8].map(|start_node| {
            let [primary, other, replica] = cluster::start_with_replica(start_node, FLAGS);
            let mut side = ComparedServer::new(replica);
            side.primary = Some(primary.connect());
            peers.extend([primary, other]);
            side
        });
        Self::of(ours, theirs, peers)
    }

    /// Starts three shards that are compared on `forward-port`, and a single reference.
    pub fn start_forwarded(is_through_replica: bool) -> Self {
        let (shards, node, address) = Shards::start(FLAGS, is_through_replica);
        let theirs = ComparedServer::new(Node::redis_8(FLAGS));
        Self { shards: Some(shards), ..Self::of(ComparedServer::at(node, address), theirs, Vec::new()) }
    }

    fn of(ours: ComparedServer, theirs: ComparedServer, peers: Vec<Node>) -> Self {
        let (queues, subscribed) = (Vec::new(), Vec::new());
        let mut servers =
            Self { ours, theirs, peers, shards: None, queues, subscribed, listens: false, compresses: false };
        SETTINGS.iter().for_each(|(name, value)| servers.set(name, value));
        servers
    }

    /// Returns the groups that our server supports, and prints the others.
    pub fn known<'a>(&mut self, groups: &[&'a Group]) -> Vec<&'a Group> {
        let mut known = groups.to_vec();
        known.retain(|group| {
            let missing = self.missing(group);
            if !missing.is_empty() {
                eprintln!("left out: {}, as the server does not know {}", group.name, missing.join(", "));
            }
            missing.is_empty()
        });
        self.listens = known.iter().any(|group| group.name == "events");
        if self.listens {
            self.set("notify-keyspace-events", "KEA");
        }
        known
    }

    fn missing(&mut self, group: &Group) -> Vec<String> {
        // Some groups deliberately contain commands that neither server knows.
        let knows = |side: &mut ComparedServer, name: &str| {
            let info = side.node().call_words(&["COMMAND", "INFO", name]);
            info.as_slice().is_some_and(|entries| entries[0] != Reply::Null)
        };
        let commands = group.commands().into_iter();
        let commands = commands.filter(|name| knows(&mut self.theirs, name) && !knows(&mut self.ours, name));
        let mut missing: Vec<String> = commands.collect();
        let settings = group.settings.iter().filter(|name| !has_setting(&mut self.ours, name));
        missing.extend(settings.map(|name| format!("the setting {name}")));
        missing
    }

    fn set(&mut self, name: &str, value: &str) {
        if has_setting(&mut self.ours, name) && has_setting(&mut self.theirs, name) {
            for side in [&mut self.ours, &mut self.theirs] {
                side.node().check(&format!("CONFIG SET {name} {value}"), "OK");
            }
        }
    }

    /// Gives our server a rule that applies to none of the keys, or removes it. Nothing else may depend on it.
    pub fn set_foreign_rule(&mut self, is_wanted: bool) {
        let node = self.ours.writer();
        let knows_rules =
            node.call("COMMAND INFO CACHE.RULE").as_slice().is_some_and(|entries| entries[0] != Reply::Null);
        match is_wanted {
            _ if !knows_rules => {}
            true => node.check(&format!("CACHE.RULE SET another-tenant: {EVERY_FIELD}"), "OK"),
            false => node.check_matches("CACHE.RULE DEL another-tenant:", "*"),
        }
    }

    /// The reference's DUMP payloads for every encoding.
    pub fn payloads(&mut self, groups: &[&Group]) -> Vec<Vec<u8>> {
        keyspace::payloads(self.theirs.writer(), groups)
    }

    /// Runs a script on empty servers until it ends, a reply differs, or they diverge as intended.
    pub fn run(&mut self, script: &[ScriptStep]) -> Option<Difference> {
        self.ours.clear(self.listens);
        self.theirs.clear(self.listens);
        self.queues = vec![None; CLIENTS];
        self.subscribed = vec![false; CLIENTS];
        clocks::start_script();
        let (index, mismatch) = script.iter().enumerate().find_map(|(index, step)| {
            clocks::start_step();
            let is_time = (index + 1) % COMPARE_EVERY == 0 || index + 1 == script.len();
            let mismatch = self.step(step).or_else(|| is_time.then(|| self.compare_state()).flatten());
            mismatch.map(|mismatch| (index, mismatch))
        })?;
        (!is_intended_divergence(&mismatch.words, &mismatch.ours, &mismatch.theirs))
            .then_some(Difference { step: index, mismatch })
    }

    fn step(&mut self, step: &ScriptStep) -> Option<Mismatch> {
        let is_wide = || cluster::queues_flush(step, |client| self.queues[client].is_some());
        if !self.peers.is_empty() && (cluster::needs_databases(step) || cluster::describes_nodes(step) || is_wide()) {
            return None;
        }
        let has_replica = self.shards.is_some() || self.ours.primary.is_some();
        if self.shards.is_some() && forwarded::is_left_out(step) || has_replica && cluster::uses_replication_links(step)
        {
            return None;
        }
        if self.compresses {
            self.ours.node().int("DEBUG COMPRESS-VALUES");
        }
        match step {
            ScriptStep::Batch { client, requests } if requests.len() > 1 && requests.iter().any(must_run_alone) => {
                requests.iter().find_map(|words| self.batch(*client, std::slice::from_ref(words)))
            }
            ScriptStep::Batch { client, requests } => self.batch(*client, requests),
            ScriptStep::Silent { client, requests } => self.silent(*client, requests),
            ScriptStep::Waiting(events) => self.waiting(events),
        }
    }

    /// Compares the data of both servers, and the messages to subscribers.
    fn compare_state(&mut self) -> Option<Mismatch> {
        self.compare_messages()
            .or_else(|| keyspace::compare(&mut self.ours.control, &mut self.theirs.control, !self.peers.is_empty()))
    }

    fn batch(&mut self, client: usize, requests: &[Words]) -> Option<Mismatch> {
        let is_alone = requests.len() == 1;
        if self.queues[client].is_some() && requests.iter().any(|words| self.is_never_queued(client, words)) {
            return None;
        }
        // Messages of other shards may still be on their way.
        let changes_messages =
            |words: &Words| is_subscription(words) || ["RESET", "QUIT", "HELLO"].iter().any(|name| is(words, name));
        if self.shards.is_some() && requests.iter().any(changes_messages) {
            if !is_alone {
                return requests.iter().find_map(|words| self.batch(client, std::slice::from_ref(words)));
            }
            if let Some(mismatch) = self.compare_messages() {
                return Some(mismatch);
            }
        }
        if is_alone && may_wait(&requests[0]) && self.queues[client].is_none() {
            return self.waiting(&[(client, requests[0].clone())]);
        }
        if is_alone && is_subscription(&requests[0]) {
            return self.subscription(client, &requests[0]);
        }
        self.ours.send(client, requests);
        if self.shards.is_none() {
            self.theirs.send(client, requests);
        }
        for words in requests {
            let mut ours = self.ours.receive(client);
            if self.shards.is_some() {
                if intended::count(ours.as_ref().and_then(forwarded::refusal)) {
                    self.imitate_refusal(client, words);
                    continue;
                }
                self.theirs.send(client, std::slice::from_ref(words));
            }
            let mut theirs = self.theirs.receive(client);
            if self.shards.is_some() {
                ours = ours.map(|reply| forwarded::without_watch_flag(words, reply));
                theirs = theirs.map(|reply| forwarded::without_watch_flag(words, reply));
            }
            let (Some(ours), Some(theirs)) = (&ours, &theirs) else {
                let text = |reply: Option<Reply>| reply.map_or_else(|| "(no reply)".to_owned(), |reply| render(&reply));
                return Some(Mismatch { words: words.clone(), ours: text(ours), theirs: text(theirs) });
            };
            if let Some(mismatch) = self.compare(client, words, ours, theirs, is_alone) {
                return Some(mismatch);
            }
            self.follow(client, words, theirs);
        }
        if requests.iter().any(|words| is(words, "QUIT")) {
            self.ours.reopen(client);
            self.theirs.reopen(client);
            self.queues[client] = None;
            self.subscribed[client] = false;
        }
        None
    }

    /// Leaves the reference in the state that our server is in after it has refused a request.
    fn imitate_refusal(&mut self, client: usize, words: &Words) {
        if self.queues[client].is_some() && is(words, "EXEC") {
            self.theirs.call(client, &split("DISCARD"));
            self.queues[client] = None;
        } else if self.queues[client].is_some() {
            self.theirs.call(client, &split("nonsense"));
        }
    }

    fn silent(&mut self, client: usize, requests: &[Words]) -> Option<Mismatch> {
        // In these states, the number of replies would differ from that of the requests.
        if self.queues[client].is_some() || self.subscribed[client] || requests.iter().any(must_run_alone) {
            return None;
        }
        // A refusal would go unnoticed.
        if let Some(shards) = &mut self.shards
            && (shards.of(&requests[1]).len() != 1 || is(&requests[1], "WATCH"))
        {
            return None;
        }
        self.ours.send(client, requests);
        self.theirs.send(client, requests);
        let words = requests.last()?;
        match (self.ours.receive(client), self.theirs.receive(client)) {
            (Some(ours), Some(theirs)) => {
                (!is_same(words, &ours, &theirs)).then(|| Mismatch::new(words, &ours, &theirs))
            }
            _ => Some(Mismatch { words: words.clone(), ours: "(silence)".to_owned(), theirs: "(silence)".to_owned() }),
        }
    }

    /// Runs blocking commands and writes, then unblocks the clients that still wait.
    fn waiting(&mut self, events: &[(usize, Words)]) -> Option<Mismatch> {
        if self.shards.is_some() {
            return self.waiting_on_shards(events);
        }
        let mut waiters: Vec<(usize, &Words)> = Vec::new();
        for (client, words) in events {
            if waiters.iter().any(|(waiter, _)| waiter == client) {
                continue;
            }
            if !may_wait(words) || self.queues[*client].is_some() {
                match self.batch(*client, std::slice::from_ref(words)) {
                    Some(mismatch) => return Some(mismatch),
                    None => continue,
                }
            }
            self.ours.send(*client, std::slice::from_ref(words));
            self.theirs.send(*client, std::slice::from_ref(words));
            match (self.ours.receive_or_wait(*client, words), self.theirs.receive_or_wait(*client, words)) {
                (Ok(None), Ok(None)) => waiters.push((*client, words)),
                (Ok(Some(ours)), Ok(Some(theirs))) if is_same(words, &ours, &theirs) => {}
                (ours, theirs) => {
                    let text = |outcome: Result<Option<Reply>, Unresponsive>| match outcome {
                        Ok(reply) => reply.map_or_else(|| "(blocked)".to_owned(), |reply| render(&reply)),
                        Err(Unresponsive) => "(neither answered nor blocked)".to_owned(),
                    };
                    return Some(Mismatch { words: words.clone(), ours: text(ours), theirs: text(theirs) });
                }
            }
        }
        self.wake(&waiters)
    }

    /// Like [`Servers::waiting`]. A shard blocks and serves a client a moment later than the compared node shows, so each event
    /// waits for the effects of the last. Only one client blocks at a time, as shards have no common order of waiters.
    fn waiting_on_shards(&mut self, events: &[(usize, Words)]) -> Option<Mismatch> {
        let mut waiter: Option<(usize, &Words)> = None;
        for (client, words) in events {
            let blocks = may_wait(words) && self.queues[*client].is_none();
            if waiter.is_some_and(|(waiting, _)| waiting == *client || blocks) {
                continue;
            }
            if !blocks {
                if let Some(mismatch) = self.batch(*client, std::slice::from_ref(words)) {
                    return Some(mismatch);
                }
            } else {
                match self.block_on_shards(*client, words) {
                    Ok(true) => waiter = Some((*client, words)),
                    Ok(false) => {}
                    Err(mismatch) => return Some(mismatch),
                }
            }
            if let Some((client, words)) = waiter.take_if(|(client, _)| !self.theirs.is_waiting(*client)) {
                let (ours, theirs) = (self.ours.receive(client).unwrap_or(Reply::Null), self.theirs.receive(client)?);
                if !is_same(words, &ours, &theirs) {
                    return Some(Mismatch::new(words, &ours, &theirs));
                }
            }
        }
        self.wake(waiter.as_slice())
    }

    /// Sends a command that may block to both servers. Returns whether it has blocked.
    fn block_on_shards(&mut self, client: usize, words: &Words) -> Result<bool, Mismatch> {
        let shards = self.shards.as_mut().expect("the caller has checked");
        wait_until("no shard has a waiter", || (0..3).all(|shard| shards.waiters(shard) == 0));
        self.ours.send(client, std::slice::from_ref(words));
        let mut ours = None;
        let owners = shards.of(words);
        wait_until("the command is answered, or blocks on its shards", || {
            ours = self.ours.receive_if_ready(client);
            ours.is_some() || !is_brief(words) && owners.iter().all(|shard| shards.waiters(*shard) > 0)
        });
        if intended::count(ours.as_ref().and_then(forwarded::refusal)) {
            return Ok(false);
        }
        self.theirs.send(client, std::slice::from_ref(words));
        let theirs = self.theirs.receive_or_wait(client, words).unwrap_or_default();
        if theirs.is_some() && ours.is_none() {
            ours = self.ours.receive(client);
        }
        match (ours, theirs) {
            (None, None) => Ok(true),
            (Some(ours), Some(theirs)) if is_same(words, &ours, &theirs) => Ok(false),
            (ours, theirs) => {
                let text = |reply: Option<Reply>| reply.map_or_else(|| "(blocked)".to_owned(), |reply| render(&reply));
                Err(Mismatch { words: words.clone(), ours: text(ours), theirs: text(theirs) })
            }
        }
    }

    fn wake(&mut self, waiters: &[(usize, &Words)]) -> Option<Mismatch> {
        let woken = waiters.iter().enumerate().find_map(|(index, (client, words))| {
            let how = if index % 2 == 0 { "TIMEOUT" } else { "ERROR" };
            let (ours, theirs) = (self.ours.wake(*client, how), self.theirs.wake(*client, how));
            let text = |reply: &Reply| if *reply == Reply::Int(1) { "(still blocked)" } else { "(it was served)" };
            (ours != theirs).then(|| Mismatch {
                words: (*words).clone(),
                ours: text(&ours).to_owned(),
                theirs: text(&theirs).to_owned(),
            })
        });
        woken.or_else(|| {
            waiters.iter().find_map(|(client, words)| {
                let (ours, theirs) = (self.ours.receive(*client)?, self.theirs.receive(*client)?);
                (!is_same(words, &ours, &theirs)).then(|| Mismatch::new(words, &ours, &theirs))
            })
        })
    }

    fn subscription(&mut self, client: usize, words: &Words) -> Option<Mismatch> {
        self.subscribed[client] = true;
        let ours = self.ours.call_open_ended(client, words);
        let theirs = self.theirs.call_open_ended(client, words);
        // Without names, channels are left in any order.
        let same = if words.len() == 1 { left(&ours) == left(&theirs) } else { ours == theirs };
        (!same).then(|| Mismatch::new(words, &Reply::Array(ours), &Reply::Array(theirs)))
    }

    fn compare_messages(&mut self) -> Option<Mismatch> {
        let subscribers = (0..CLIENTS).filter(|client| self.subscribed[*client] && self.queues[*client].is_none());
        let listeners = subscribers.chain(self.listens.then_some(LISTENER)).collect::<Vec<_>>();
        listeners.into_iter().find_map(|client| {
            let theirs = self.theirs.messages(client, 0);
            let ours = self.ours.messages(client, theirs.len());
            let [mut ours, mut theirs] = [ours, theirs].map(of_scripts);
            if self.shards.is_some() {
                forwarded::sort_by_subject(&mut ours);
                forwarded::sort_by_subject(&mut theirs);
            }
            first_mismatch(client, &in_order(ours), &in_order(theirs))
        })
    }

    /// Whether a request stays out of transactions: its reply is needed at once, the reference may omit it, or the
    /// reference would put a message to the publisher inside the EXEC reply.
    fn is_never_queued(&self, client: usize, words: &Words) -> bool {
        let publishes_to_itself = self.subscribed[client] && (is(words, "PUBLISH") || is(words, "SPUBLISH"));
        is_subscription(words) || is(words, "SPOP") || is_login(words) || publishes_to_itself
    }

    /// Tracks the commands that transactions have queued.
    fn follow(&mut self, client: usize, words: &Words, theirs: &Reply) {
        let is_done = *theirs == Reply::Simple("OK".into());
        let is_refused = matches!(theirs, Reply::Error(text) if text.starts_with(b"ERR wrong number"));
        let queue = &mut self.queues[client];
        match queue {
            None if is(words, "MULTI") && is_done => *queue = Some(Vec::new()),
            Some(_) if (is(words, "EXEC") || is(words, "DISCARD")) && !is_refused => *queue = None,
            Some(_) if is(words, "RESET") && !is_refused => *queue = None,
            Some(requests) if *theirs == Reply::Simple("QUEUED".into()) => requests.push(words.clone()),
            _ => {}
        }
    }

    /// Compares two replies to one request. If it was not pipelined, further requests may check its effect.
    fn compare(
        &mut self,
        client: usize,
        words: &Words,
        ours: &Reply,
        theirs: &Reply,
        is_alone: bool,
    ) -> Option<Mismatch> {
        if let (Some(queue), true, Some(all), Some(others)) =
            (&self.queues[client], is(words, "EXEC"), ours.as_slice(), theirs.as_slice())
        {
            let mut parts = queue.iter().zip(all.iter().zip(others));
            let mismatch = parts.find(|(words, (ours, theirs))| !is_same(words, ours, theirs));
            return match mismatch {
                Some((queued, (ours, theirs))) => Some(Mismatch::new(&[&words[..], queued].concat(), ours, theirs)),
                None => (all.len() != others.len()).then(|| Mismatch::new(words, ours, theirs)),
            };
        }
        if !is_alone || self.queues[client].is_some() {
            return (!is_same(words, ours, theirs)).then(|| Mismatch::new(words, ours, theirs));
        }
        if is_scan_reply(words, ours) && is_scan_reply(words, theirs) {
            return self.compare_scans(client, words, ours, theirs);
        }
        if is(words, "DUMP")
            && let (Reply::Bulk(ours), Reply::Bulk(theirs)) = (ours, theirs)
        {
            return self.compare_dumps(words, ours, theirs);
        }
        if !is_same(words, ours, theirs) {
            return Some(Mismatch::new(words, ours, theirs));
        }
        random_replies::settle(&mut self.ours, &mut self.theirs, client, words, ours, theirs)
    }

    fn compare_scans(&mut self, client: usize, words: &Words, ours: &Reply, theirs: &Reply) -> Option<Mismatch> {
        // Non-zero cursors are specific to each server.
        let cursor = if is(words, "SCAN") { 1 } else { 2 };
        if words[cursor] != b"0" {
            return None;
        }
        let ours = self.ours.scan(client, words, ours);
        let theirs = self.theirs.scan(client, words, theirs);
        let is_equivalent = ours.len() == theirs.len()
            && ours.iter().zip(&theirs).all(|(ours, theirs)| is_equivalent_text(ours, theirs));
        (!is_equivalent).then(|| Mismatch {
            words: words.clone(),
            ours: format!("{ours:?}"),
            theirs: format!("{theirs:?}"),
        })
    }

    /// Payloads may differ, but they must restore to the same value.
    fn compare_dumps(&mut self, words: &Words, ours: &[u8], theirs: &[u8]) -> Option<Mismatch> {
        let expected = keyspace::restored(&mut self.theirs.control, theirs);
        let mut restored =
            vec![keyspace::restored(&mut self.ours.control, ours), keyspace::restored(&mut self.ours.control, theirs)];
        // Other types may have encodings that the reference does not read.
        if ours[0] == 0 {
            restored.push(keyspace::restored(&mut self.theirs.control, ours));
        }
        let wrong = restored.into_iter().find(|value| !value.is_like(&expected));
        wrong.map(|value| Mismatch { words: words.clone(), ours: value.to_string(), theirs: expected.to_string() })
    }
}

fn has_setting(side: &mut ComparedServer, name: &str) -> bool {
    let reply = side.node().call(&format!("CONFIG GET {name}"));
    reply.as_slice().is_some_and(|pairs| !pairs.is_empty())
}

/// Whether a request may make its connection wait.
fn may_wait(words: &Words) -> bool {
    const NAMES: &[&str] = &["BLPOP", "BRPOP", "BLMOVE", "BRPOPLPUSH", "BLMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP"];
    let is_read = is(words, "XREAD") || is(words, "XREADGROUP");
    NAMES.iter().any(|name| is(words, name)) || is_read && words.iter().any(|word| word.eq_ignore_ascii_case(b"BLOCK"))
}

/// Whether a request logs in. The reference omits the error for that if the connection has unsent replies.
fn is_login(words: &Words) -> bool {
    is(words, "AUTH") || is(words, "HELLO") && words.iter().any(|word| word.eq_ignore_ascii_case(b"AUTH"))
}

fn is_subscription(words: &Words) -> bool {
    const NAMES: &[&str] = &["SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE", "UNSUBSCRIBE", "PUNSUBSCRIBE", "SUNSUBSCRIBE"];
    NAMES.iter().any(|name| is(words, name))
}

/// Whether a request must not be pipelined: it may have several replies or a random one, may block, or must stay out of
/// transactions.
fn must_run_alone(words: &Words) -> bool {
    is_subscription(words) || is(words, "SPOP") || is_login(words) || may_wait(words)
}

fn is_scan_reply(words: &Words, reply: &Reply) -> bool {
    let is_scan = ["SCAN", "HSCAN", "SSCAN", "ZSCAN"].iter().any(|name| is(words, name));
    is_scan && matches!(reply.as_slice(), Some([Reply::Bulk(_), Reply::Array(_)]))
}

/// The channels and counts of unsubscribe replies, sorted.
fn left(replies: &[Reply]) -> Vec<String> {
    let parts = replies.iter().flat_map(|reply| match reply {
        Reply::Array(parts) | Reply::Push(parts) => parts.iter().map(render).collect(),
        other => vec![render(other)],
    });
    let mut parts: Vec<String> = parts.collect();
    parts.sort();
    parts
}

/// Drops events from the scratch database, where the servers restore different payloads.
fn of_scripts(mut messages: Vec<Reply>) -> Vec<Reply> {
    messages.retain(|message| !render(message).contains("@9__:"));
    messages
}

/// Sorts the deliveries of one message to several patterns.
fn in_order(messages: Vec<Reply>) -> Vec<String> {
    let texts: Vec<String> = messages.iter().map(render).collect();
    // The channel and the payload, which follow the kind and, of four parts, the pattern.
    let subject = |message: &Reply| message.as_slice().map(|parts| parts[parts.len() - 2..].to_vec());
    let mut ordered = Vec::new();
    let mut from = 0;
    while from < messages.len() {
        let same = messages[from..].iter().take_while(|message| subject(message) == subject(&messages[from])).count();
        let mut run = texts[from..from + same.max(1)].to_vec();
        run.sort();
        from += run.len();
        ordered.append(&mut run);
    }
    ordered
}

/// The first message that differs.
fn first_mismatch(client: usize, ours: &[String], theirs: &[String]) -> Option<Mismatch> {
    let at = (0..ours.len().max(theirs.len())).find(|at| ours.get(*at) != theirs.get(*at))?;
    let text = |messages: &[String]| messages.get(at).cloned().unwrap_or_else(|| "(nothing)".to_owned());
    let words = vec![format!("(message {} to client {client})", at + 1).into_bytes()];
    Some(Mismatch { words, ours: text(ours), theirs: text(theirs) })
}
