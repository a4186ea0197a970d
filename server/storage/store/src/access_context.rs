//! The time, the client and the policies that apply to a batch of commands.

use super::header::CLOCK_STEP_MS;
use super::pinned_keys::PinOwner;
use super::policy::Eviction;

/// The time, the client and the policies that apply while a batch of commands runs.
#[derive(Clone, Copy, Debug)]
pub struct AccessContext {
    /// Unix time in milliseconds.
    pub now_ms: u64,
    /// The id of the client that sent the commands; 0 for the node itself.
    pub client_id: u64,
    pub eviction: Eviction,
    pub lfu_log_factor: u32,
    pub lfu_decay_minutes: u32,
    /// Whether reads leave the access statistics alone, which eviction uses: `CLIENT NO-TOUCH`, or an LRM policy.
    pub no_touch: bool,
    /// How many requests this one stands for in the statistics by prefix, 0 if it is not sampled.
    pub sample_weight: u16,
    /// How expired keys are treated.
    pub expiry_mode: ExpiryMode,
    /// Whether scans visit negative entries, so that a client can delete them by pattern.
    pub lists_negatives: bool,
    /// The transaction or script that the commands belong to.
    pub pin_owner: PinOwner,
}

/// How expired keys are treated. It depends on the node's role and on the origin of the commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExpiryMode {
    /// The node decides: expired keys are deleted on access, and keys may be evicted.
    #[default]
    Authoritative,
    /// The node is a replica and a client reads: expired keys are invisible. Only the primary deletes them.
    ReplicaRead,
    /// The commands come from the old owner of a slot: a key exists until that deletes it. Keys may be evicted.
    SlotImport,
    /// The commands come from the primary: a key exists until the primary deletes it.
    PrimaryStream,
}

impl AccessContext {
    /// The time to compare expiry times with, in Unix milliseconds. 0 for commands of another node, so that nothing has
    /// expired.
    #[inline]
    pub fn expiry_now_ms(self) -> u64 {
        if matches!(self.expiry_mode, ExpiryMode::SlotImport | ExpiryMode::PrimaryStream) { 0 } else { self.now_ms }
    }

    /// Whether the node itself deletes expired keys and evicts others.
    #[inline]
    pub fn is_authoritative(self) -> bool {
        matches!(self.expiry_mode, ExpiryMode::Authoritative | ExpiryMode::SlotImport)
    }

    /// The access clock, in 12 bits.
    pub fn clock(self) -> u16 {
        (self.now_ms / CLOCK_STEP_MS) as u16 & 0xFFF
    }
}
