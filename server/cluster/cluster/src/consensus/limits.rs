//! Limits and timeouts of the control plane.

/// The maximum number of voters. 7 survive the loss of 3; more would only make changes slower.
pub const VOTERS_MAX: usize = 7;
/// The maximum number of voters and learners together.
pub const MEMBERS_MAX: usize = 4096;
/// The maximum number of members in one change.
pub const CHANGES_MAX: usize = 16;
/// The maximum size of a proposal.
pub const PROPOSAL_BYTES_MAX: usize = 1 << 20;
/// The maximum number of proposals without an outcome.
pub const PROPOSALS_MAX: usize = 4096;
/// The maximum size of all uncommitted proposals. Further ones are rejected.
pub const UNCOMMITTED_BYTES_MAX: usize = 8 << 20;
/// A leader rejects proposals while its log in memory exceeds this size.
pub const LOG_BYTES_MAX: usize = 64 << 20;
/// The maximum size of a snapshot of the state machine.
pub const SNAPSHOT_BYTES_MAX: usize = 16 << 20;
/// The maximum size of the entries in a message, unless a single entry is larger.
pub const APPEND_BYTES_MAX: usize = 1 << 20;
/// The maximum number of unacknowledged messages with entries for a peer.
pub const INFLIGHT_MAX: usize = 64;
/// The maximum number of entries in a message.
pub const ENTRIES_MAX: usize = 1 << 16;
/// The maximum length of the id of a read round.
pub const CONTEXT_BYTES_MAX: usize = 64;
/// The maximum number of pending reads on a member, and of pending read rounds on a leader.
pub const READS_MAX: usize = 4096;
/// The maximum size of a message. Sockets reject longer ones.
pub const MESSAGE_BYTES_MAX: usize = SNAPSHOT_BYTES_MAX + (128 << 10);
/// The maximum size of the committed entries that one step returns.
pub const APPLY_BYTES_MAX: usize = 4 << 20;
/// A new journal file starts once the current one exceeds this size.
pub const SEGMENT_BYTES: u64 = 4 << 20;

/// The largest accepted member number, index and term. It leaves enough room to increment them without overflow.
pub const NUMBER_MAX: u64 = 1 << 62;

/// The minimum election timeout. The actual one is random and less than twice as long.
pub const ELECTION_TICKS: usize = 10;
/// The minimum time until a candidate retries a failed election. The actual time is random, up to almost four times
/// as long, and grows with each retry up to the election timeout. An election takes a few milliseconds, so by then
/// the vote was split.
pub const STAND_AGAIN_TICKS: u32 = 2;
/// The time between two heartbeats of the leader.
pub const HEARTBEAT_TICKS: usize = 2;
/// The time after which an unconfirmed snapshot is sent again.
pub const SNAPSHOT_RETRY_TICKS: u32 = 4 * ELECTION_TICKS as u32;
/// The time after which an unanswered read round is repeated.
pub const READ_RETRY_TICKS: u32 = ELECTION_TICKS as u32;
/// The time after which a read fails.
pub const READ_TICKS_MAX: u32 = 6 * ELECTION_TICKS as u32;

const _: () = assert!(HEARTBEAT_TICKS < ELECTION_TICKS);
const _: () = assert!(APPEND_BYTES_MAX + PROPOSAL_BYTES_MAX + 32 * ENTRIES_MAX < MESSAGE_BYTES_MAX);
const _: () = assert!(3 * 8 * MEMBERS_MAX < MESSAGE_BYTES_MAX - SNAPSHOT_BYTES_MAX);
const _: () = assert!(PROPOSAL_BYTES_MAX < UNCOMMITTED_BYTES_MAX && UNCOMMITTED_BYTES_MAX < LOG_BYTES_MAX);
