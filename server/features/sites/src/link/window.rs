//! Limits the bulk that is under way, so that a deletion finds no long queue in the network or the receiver.
//!
//! The window grows while replies take about as long as on an idle link, and shrinks when they take longer.

/// By how much a reply may be slower than on an idle link. At twice that, only deletions are sent.
const DELAY_MS_MAX: u64 = 20;

const BYTES_MIN: usize = 32 << 10;
const BYTES_MAX: usize = 6 << 20;

/// What may be sent in one burst after a rest: 20 ms at 100 Mbit/s.
const BURST_BYTES: usize = 256 << 10;

pub struct Window {
    pub used: usize,
    bytes: usize,
    /// How long a reply takes on the idle link.
    idle_ms: Option<u64>,
}

impl Default for Window {
    fn default() -> Window {
        Window { used: 0, bytes: BURST_BYTES, idle_ms: None }
    }
}

impl Window {
    pub fn room(&self) -> usize {
        self.bytes.saturating_sub(self.used)
    }

    pub fn is_late(&self, waited_ms: u64) -> bool {
        self.idle_ms.is_some_and(|idle_ms| waited_ms > idle_ms + 2 * DELAY_MS_MAX)
    }

    pub fn answered(&mut self, weight: usize, took_ms: u64, was_alone: bool) {
        let idle_ms = self.idle_ms.filter(|_| !was_alone).map_or(took_ms, |idle_ms| idle_ms.min(took_ms));
        self.idle_ms = Some(idle_ms);
        self.used -= weight;
        let bytes = if took_ms > idle_ms + DELAY_MS_MAX {
            self.bytes.saturating_sub(weight / 2)
        } else {
            self.bytes + weight / 4
        };
        self.bytes = bytes.clamp(BYTES_MIN, BYTES_MAX.min(self.used + self.used / 4 + BURST_BYTES));
    }
}
