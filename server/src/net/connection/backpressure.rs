//! Decides when the node stops reading from a client whose request is delayed.

use super::{Connection, NextAction};

/// Bytes of input that are read while the node delays a request, for example during a failover.
const READ_AHEAD_MAX: usize = 4 << 20;

impl Connection {
    /// Whether further requests must stay in the socket while the present one waits.
    pub fn has_backpressure(&self) -> bool {
        let is_polling = matches!(self.next_action, NextAction::Wait { is_woken: false, .. });
        is_polling && (self.has_backpressure || self.session.pending.is_none() && self.input_len() > READ_AHEAD_MAX)
    }
}
