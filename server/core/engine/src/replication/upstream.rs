//! The primary that the node replicates from, the state of the link, and the stream received over it.

use super::{AckWaiter, Completeness, Dormancy, Provenance, QuorumRule, Replication, ReplicationState, WAKE_FEED};
use crate::clients::Clients;
use crate::ids::random_id;
use crate::row::Flags;
use larder_config::{Durability, LiveSettings};
use larder_replication::history::{Ancestry, ReplicationHistory};
use larder_request::error_reply::ErrorReply;
use larder_store::Store;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The state of the link to the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// Not connected yet.
    Connect,
    /// Connecting.
    Connecting,
    /// Receiving a full resync.
    Sync,
    /// Receiving the stream.
    Connected,
}

impl LinkState {
    /// The name that `ROLE` shows.
    pub fn name(self) -> &'static str {
        match self {
            LinkState::Connect => "connect",
            LinkState::Connecting => "connecting",
            LinkState::Sync => "sync",
            LinkState::Connected => "connected",
        }
    }
}

/// The node's primary.
#[derive(Clone, Debug)]
pub struct Upstream {
    pub host: String,
    pub port: u16,
    pub link: LinkState,
    /// When the last bytes arrived.
    pub last_received: Instant,
    /// Since when the link has been down.
    pub down_since: Instant,
    /// Bytes of the full resync received so far.
    pub sync_bytes: u64,
    /// Whether all of the node's data comes from this primary's stream.
    pub is_synced: bool,
    /// The value of `databases` that the node needs, if the last link ended for lack of a database.
    pub needed_databases: Option<u64>,
}

/// What the thread that follows the primary should do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationGoal {
    /// Changes with every new upstream.
    pub generation: u64,
    /// The primary's host and port; `None` if this node is a primary.
    pub upstream: Option<(String, u16)>,
    /// The history and offset that the node has reached, if any.
    pub position: Option<(String, u64)>,
    /// The database selected at that offset.
    pub db: usize,
    /// Whether to ask the upstream, which is still a replica, to take over.
    pub requests_takeover: bool,
}

/// The upstream has changed, so the result of work for the earlier one is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Superseded;

impl ReplicationState {
    fn current_upstream(&mut self, generation: u64) -> Result<&mut Upstream, Superseded> {
        let is_current = self.generation == generation;
        self.upstream.as_mut().filter(|_| is_current).ok_or(Superseded)
    }
}

impl Replication {
    /// What to replicate from now.
    pub fn goal(&self) -> ReplicationGoal {
        let state = self.state.lock();
        ReplicationGoal {
            generation: state.generation,
            upstream: state.upstream.as_ref().map(|upstream| (upstream.host.clone(), upstream.port)),
            position: state.is_active.then(|| (state.history.id.clone(), state.buffer.end())),
            db: state.selected_db.unwrap_or(0),
            requests_takeover: state.failover.as_ref().is_some_and(|failover| !failover.is_waiting()),
        }
    }

    /// The node's primary, if it is a replica.
    pub fn upstream(&self) -> Option<Upstream> {
        self.state.lock().upstream.clone()
    }

    /// Sets the state of the link.
    ///
    /// # Errors
    ///
    /// [`Superseded`]
    pub fn set_link(&self, generation: u64, link: LinkState) -> Result<(), Superseded> {
        let mut state = self.state.lock();
        let upstream = state.current_upstream(generation)?;
        if upstream.link == LinkState::Connected && link != LinkState::Connected {
            upstream.down_since = Instant::now();
        }
        upstream.link = link;
        upstream.last_received = Instant::now();
        self.update_refusals(&state);
        Ok(())
    }

    /// Sets [`Upstream::needed_databases`], unless the upstream has changed.
    pub fn set_needed_databases(&self, generation: u64, needed: Option<u64>) {
        if let Ok(upstream) = self.state.lock().current_upstream(generation) {
            upstream.needed_databases = needed;
        }
    }

    /// Counts received bytes of a full resync.
    ///
    /// # Errors
    ///
    /// [`Superseded`]
    pub fn add_synced_bytes(&self, generation: u64, bytes: usize) -> Result<(), Superseded> {
        let mut state = self.state.lock();
        let upstream = state.current_upstream(generation)?;
        upstream.sync_bytes += bytes as u64;
        upstream.last_received = Instant::now();
        Ok(())
    }

    /// Continues the primary's stream after a partial resync, which may bring a new replication id.
    ///
    /// # Errors
    ///
    /// [`Superseded`]
    pub fn continue_stream(&self, generation: u64, id: Option<String>, ancestry: Ancestry) -> Result<(), Superseded> {
        let mut state = self.state.lock();
        state.current_upstream(generation)?.is_synced = true;
        let (end, id) = (state.buffer.end(), id.unwrap_or_else(|| state.history.id.clone()));
        let has_changed = id != state.history.id;
        state.history.follow(id, end, ancestry);
        state.end_wait_for_role();
        if has_changed {
            state.note_new_id();
            state.disconnect_replicas();
        }
        Ok(())
    }

    /// Starts at a position in the primary's stream after a full resync.
    ///
    /// # Errors
    ///
    /// [`Superseded`]
    pub fn start_stream_at(
        &self,
        generation: u64,
        (id, offset, ancestry): (String, u64, Ancestry),
        db: usize,
    ) -> Result<(), Superseded> {
        let mut state = self.state.lock();
        state.current_upstream(generation)?.is_synced = true;
        state.history = ReplicationHistory { ancestry, ..ReplicationHistory::new(id) };
        self.restart_buffer(&mut state, offset);
        state.provenance = Provenance::Unknown;
        state.final_epoch = None;
        state.selected_db = Some(db);
        state.is_active = true;
        state.end_wait_for_role();
        state.disconnect_replicas();
        Ok(())
    }

    /// Forgets the position in the primary's stream, as the data up to it has been dropped.
    pub fn forget_position(&self) {
        let mut state = self.state.lock();
        state.history = ReplicationHistory::new(random_id());
        self.restart_buffer(&mut state, 0);
        state.provenance = Provenance::Unknown;
        state.final_epoch = None;
        state.is_active = false;
        state.disconnect_replicas();
    }

    /// Whether the upstream is still the one of this generation.
    pub fn is_current(&self, generation: u64) -> bool {
        self.state.lock().current_upstream(generation).is_ok()
    }

    /// Appends bytes of the primary's stream, which have been run, for the node's own replicas.
    ///
    /// `db` is the database selected after them. Returns the offset after them. The caller has entered the barrier.
    ///
    /// # Errors
    ///
    /// [`Superseded`]
    pub fn relay(&self, generation: u64, bytes: &[u8], db: usize) -> Result<u64, Superseded> {
        let mut state = self.state.lock();
        state.current_upstream(generation)?.last_received = Instant::now();
        state.selected_db = Some(db);
        if state.buffer.push(bytes) {
            state.trim_backlog();
            self.abandon_lagging_aof(&mut state);
            self.slow_down_for_aof(&state);
        }
        if self.is_feed_asleep.load(Relaxed) {
            self.batch_duties.fetch_or(WAKE_FEED, Relaxed);
        }
        Ok(state.buffer.end())
    }
}

/// Why commands may be refused, as bits.
const READ_ONLY: u8 = 1;
const LINK_DOWN: u8 = 2;
const TOO_FEW_REPLICAS: u8 = 4;
/// Writes are not refused but wait, because the append-only file is too far behind.
pub(super) const AOF_BEHIND: u8 = 8;

impl Replication {
    /// Updates which commands replication refuses.
    pub(super) fn update_refusals(&self, state: &ReplicationState) {
        let mut reasons = self.refusals.load(Relaxed) & AOF_BEHIND;
        match &state.upstream {
            Some(upstream) => {
                reasons |= if self.is_read_only.load(Relaxed) { READ_ONLY } else { 0 };
                let is_down = upstream.link != LinkState::Connected && !self.serves_stale.load(Relaxed);
                reasons |= if is_down { LINK_DOWN } else { 0 };
            }
            // A write would not be recorded.
            None if state.dormancy == Some(Dormancy::AwaitsRole) => reasons |= READ_ONLY,
            None => reasons |= if self.replicas_min.load(Relaxed) > 0 { TOO_FEW_REPLICAS } else { 0 },
        }
        self.refusals.store(reasons, Relaxed);
    }

    /// Turns one reason on or off. The caller holds the lock of the state.
    pub(super) fn set_refusal(&self, reason: u8, is_on: bool) {
        let reasons = self.refusals.load(Relaxed);
        let next = if is_on { reasons | reason } else { reasons & !reason };
        if next != reasons {
            self.refusals.store(next, Relaxed);
        }
    }

    /// Whether writes must wait, because the append-only file is too far behind.
    pub fn is_aof_behind(&self) -> bool {
        self.refusals.load(Relaxed) & AOF_BEHIND != 0
    }

    /// Whether replication may refuse commands of clients.
    #[inline]
    pub fn may_refuse(&self) -> bool {
        self.refusals.load(Relaxed) != 0
    }

    /// Checks whether replication allows a client's command. Commands from the primary skip this check.
    ///
    /// # Errors
    ///
    /// As in Redis.
    #[inline]
    pub fn check_command(&self, flags: Flags) -> Result<(), ErrorReply> {
        match self.refusals.load(Relaxed) {
            0 => Ok(()),
            reasons => self.check_refusals(reasons, flags),
        }
    }

    /// The error that sends a client to the primary, if this node is a read-only replica.
    pub fn redirect(&self) -> Option<ErrorReply> {
        let state = self.state.lock();
        let upstream = state.upstream.as_ref().filter(|_| self.is_read_only.load(Relaxed))?;
        Some(ErrorReply::owned(format!("REDIRECT {}:{}", upstream.host, upstream.port)))
    }

    fn check_refusals(&self, reasons: u8, flags: Flags) -> Result<(), ErrorReply> {
        let is_write = flags.contains(Flags::WRITE);
        if reasons & READ_ONLY != 0 && is_write {
            return Err(ErrorReply::text("READONLY You can't write against a read only replica."));
        }
        if reasons & LINK_DOWN != 0 && !flags.contains(Flags::STALE) {
            return Err(ErrorReply::text(
                "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
            ));
        }
        let lag_max = Duration::from_millis(self.lag_max_ms.load(Relaxed));
        if reasons & TOO_FEW_REPLICAS != 0
            && is_write
            && (self.healthy_replicas(Some(lag_max)) as u64) < self.replicas_min.load(Relaxed)
        {
            return Err(ErrorReply::text("NOREPLICAS Not enough good replicas to write."));
        }
        Ok(())
    }

    /// Applies the replication settings, and updates which commands are refused.
    pub fn apply_settings(&self, settings: &LiveSettings, store: &Store) {
        let config = settings.config();
        self.serves_stale.store(config.replica_serve_stale_data, Relaxed);
        self.is_read_only.store(config.replica_read_only, Relaxed);
        let lag_max = config.min_replicas_max_lag;
        let needed = if lag_max.is_some() { config.min_replicas_to_write } else { 0 };
        self.replicas_min.store(needed.into(), Relaxed);
        self.lag_max_ms.store(lag_max.map_or(0, |lag| lag.as_millis() as u64), Relaxed);
        self.durability.store(config.durability as u8, Relaxed);
        self.durability_timeout_ms.store(config.durability_timeout.as_millis() as u64, Relaxed);
        if config.durability != Durability::Async {
            self.enable_durability(store);
        }
        let mut state = self.state.lock();
        state.backlog_bytes = config.repl_backlog_size.0;
        self.apply_lag_limits(&mut state, &config);
        self.update_refusals(&state);
    }

    /// Switches the stream and the store to a new role, as the first step of `operations::roles::set_upstream`. Returns
    /// the connections that waited for acknowledgements, or `None` if the role is the same. The caller holds the barrier.
    pub fn switch_upstream(
        &self,
        target: Option<(String, u16)>,
        is_clustered: bool,
        clients: &Clients,
        settings: &LiveSettings,
        store: &Store,
    ) -> Option<Vec<AckWaiter>> {
        let mut state = self.state.lock();
        let now = state.upstream.as_ref().map(|upstream| (upstream.host.clone(), upstream.port));
        if now == target {
            return None;
        }
        state.generation += 1;
        state.disconnect_replicas();
        self.generation.store(state.generation, Relaxed);
        self.acked.iter().for_each(|acked| acked.store(0, Relaxed));
        state.former_primary = None;
        state.has_ended = false;
        if target.is_some() {
            state.completeness = Completeness::Unknown;
        }
        if is_clustered {
            // Count nothing as acknowledged until the replicas have been reviewed in the new role.
            (state.quorum_rule, state.candidates, state.synced) =
                (QuorumRule::Unreachable, QuorumRule::Unreachable, QuorumRule::Unreachable);
            self.is_own_quorum.store(false, Relaxed);
            self.has_no_candidate.store(false, Relaxed);
            self.has_no_synced_replica.store(false, Relaxed);
        }
        // Wake connections with held replies, as these can no longer be acknowledged.
        let waiting = std::mem::take(&mut state.ack_waiters);
        waiting.iter().for_each(|waiting| waiting.client.wake());
        state.upstream = target.clone().map(|(host, port)| Upstream {
            host,
            port,
            link: LinkState::Connect,
            last_received: Instant::now(),
            down_since: Instant::now(),
            sync_bytes: 0,
            is_synced: false,
            needed_databases: None,
        });
        // Disconnect the old primary, even in the middle of a command.
        clients.all().iter().filter(|client| client.is_primary.load(Relaxed)).for_each(|client| {
            client.kill();
        });
        settings.record_primary(target.as_ref());
        let is_promoted = target.is_none() && state.dormancy.is_none();
        if is_promoted {
            state.fork_history();
        }
        // Which replicas have the current data is unknown until they acknowledge it.
        let floor = if is_promoted { state.buffer.end() } else { 0 };
        self.written_floor.store(floor, Relaxed);
        store.reset_replication_offsets();
        state.is_active |= self.wants_durability.load(Relaxed) || state.aof.is_some();
        let records_writes = is_promoted && state.is_active;
        self.records_writes.store(records_writes, Relaxed);
        drop(state);
        store.set_replica(!is_promoted);
        store.report_expiry_and_eviction(records_writes);
        Some(waiting)
    }
}
