//! Sums over all connections, for `INFO`.

use super::Clients;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Clone, Copy, Default, Debug)]
pub struct ClientTotals {
    pub connected: usize,
    pub blocked: usize,
    pub blocked_with_timeout: usize,
    pub tracking: usize,
    pub watching: usize,
    pub buffer_bytes: u64,
    pub input_bytes_max: u64,
    pub output_bytes_max: u64,
}

impl Clients {
    /// Visits each connection once, and takes no reference to it.
    pub fn totals(&self) -> ClientTotals {
        // A pause takes its own lock before that of the table.
        let is_paused = self.paused().is_some();
        let mut totals = ClientTotals::default();
        for client in self.all.lock().by_id.values() {
            totals.connected += 1;
            totals.blocked += usize::from(client.is_blocked() || is_paused && client.is_held_by_pause.load(Relaxed));
            totals.blocked_with_timeout += usize::from(client.is_blocked_with_timeout());
            totals.tracking += usize::from(client.tracked.is_on());
            totals.watching += usize::from(client.watching.load(Relaxed) > 0);
            totals.buffer_bytes += client.buffer_bytes.load(Relaxed);
            totals.input_bytes_max = totals.input_bytes_max.max(client.input_bytes.load(Relaxed));
            totals.output_bytes_max = totals.output_bytes_max.max(client.output_bytes.load(Relaxed));
        }
        totals
    }
}
