//! What the threads of a node share about its site.

use crate::held::HeldDeletions;
use larder_config::{Config, LiveSettings};
use larder_engine::Engine;
use larder_rules::SiteMode;
use larder_sites::{LinkReport, Mismatch, Site};
use larder_wire::slot::SLOTS;
use parking_lot::Mutex;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::{Notify, watch};

/// The bounds of the default for `site-memory`.
const AUTOMATIC_BYTES_MIN: u64 = 4 << 20;
const AUTOMATIC_BYTES_MAX: u64 = 256 << 20;

/// How the links to one site are doing.
#[derive(Clone, Debug, Default)]
pub struct PeerStatus {
    pub report: LinkReport,
    /// Why some slots have no link.
    pub failure: String,
}

impl PeerStatus {
    /// The state for `INFO`.
    pub fn state(&self) -> &'static str {
        match &self.report {
            LinkReport { is_sending: false, .. } => "standby",
            LinkReport { mismatch: Some(Mismatch::SameName | Mismatch::OtherName(_) | Mismatch::Peers), .. } => {
                "name-conflict"
            }
            LinkReport { unlinked_slots: 1.., .. } => "down",
            LinkReport { mismatch: Some(Mismatch::Clocks(_)), .. } => "clocks-differ",
            LinkReport { mismatch: Some(Mismatch::Rules { .. }), .. } => "rules-differ",
            LinkReport { sync_percent: Some(_), .. } => "syncing",
            _ => "up",
        }
    }

    /// What is wrong, for people.
    pub fn problem(&self) -> Option<String> {
        match self.report.unlinked_slots {
            0 => self.report.mismatch.as_ref().map(Mismatch::to_string),
            _ => Some(self.failure.clone()),
        }
    }
}

pub struct Sites {
    pub site: Site,
    has_replicating_rules: AtomicBool,
    has_invalidating_rules: AtomicBool,
    /// Whether any rule has `site-winner deletion`.
    pub has_deletion_winner: AtomicBool,
    pub held: HeldDeletions,
    /// Whether the node has evicted a replicated key, or had no room for one.
    pub has_lacked_room: AtomicBool,
    /// Whether the node has loaded its files. Held while the site follows a change of slots or rules.
    pub is_loaded: Mutex<bool>,
    /// Tells the thread that prefixes wait to be swept.
    pub sweep_due: Notify,
    /// By the index of the peer.
    pub peers: Mutex<Vec<PeerStatus>>,
    are_links_asleep: AtomicBool,
    /// Changes when something is queued, after [`Sites::request_wake`].
    pub queued: watch::Sender<()>,
}

impl Sites {
    pub fn new(config: &Config) -> Sites {
        let peers = &config.site_peer;
        let names = [&config.site].into_iter().chain(peers.iter().map(|peer| &peer.name)).cloned().collect();
        let report = LinkReport { is_sending: true, unlinked_slots: SLOTS.into(), ..LinkReport::default() };
        Sites {
            site: Site::new(names, RandomState::new().hash_one(0), SLOTS),
            has_replicating_rules: false.into(),
            has_invalidating_rules: false.into(),
            has_deletion_winner: false.into(),
            held: HeldDeletions::default(),
            has_lacked_room: false.into(),
            is_loaded: false.into(),
            sweep_due: Notify::new(),
            peers: Mutex::new(vec![PeerStatus { report, failure: "this node is starting".to_owned() }; peers.len()]),
            are_links_asleep: false.into(),
            queued: watch::Sender::new(()),
        }
    }

    /// For code that runs only where the feature is on.
    pub fn of(engine: &Engine) -> &Sites {
        engine.features.get().expect("commands check that the node has a site")
    }

    pub fn apply_settings(&self, settings: &LiveSettings) {
        let bytes = match (settings.site_memory().0, settings.maxmemory().0) {
            (0, 0) => AUTOMATIC_BYTES_MAX,
            (0, memory_max) => (memory_max / 16).clamp(AUTOMATIC_BYTES_MIN, AUTOMATIC_BYTES_MAX),
            (bytes, _) => bytes,
        };
        self.site.set_limits(bytes as usize, settings.site_clock_difference_max().as_millis() as u64);
    }

    /// Whether any key may cross in this mode.
    #[inline]
    pub fn has_mode(&self, mode: SiteMode) -> bool {
        match mode {
            SiteMode::Replicate => self.has_replicating_rules.load(Relaxed),
            SiteMode::Invalidate => self.has_invalidating_rules.load(Relaxed),
        }
    }

    pub fn set_modes(&self, replicates: bool, invalidates: bool) {
        self.has_replicating_rules.store(replicates, Relaxed);
        self.has_invalidating_rules.store(invalidates, Relaxed);
    }

    /// Asks for a wake-up at the next change. A link calls this before it looks at the queues, whose locks order the two.
    pub fn request_wake(&self) {
        self.are_links_asleep.store(true, Relaxed);
    }

    /// Called after something was queued.
    #[inline]
    pub fn wake_links(&self) {
        if self.are_links_asleep.load(Relaxed) && self.are_links_asleep.swap(false, Relaxed) {
            self.queued.send_replace(());
        }
    }
}
