//! The eviction queues of a stripe, their common age, and the sweep that removes stale entries.
//!
//! Entries do not refer to records, nor records to entries. So a deletion does not touch the queues: the entry becomes
//! stale, and is dropped when it reaches the tail.
//!
//! Below the limit nothing is evicted, so no entry reaches the tail. There, the **sweep** bounds the number of stale
//! entries. It processes one queue at a time, a few entries in each call. It takes entries from the tail, and moves
//! live ones with their ages to a second FIFO, `kept`, which counts as the older part of the queue. When the queue is
//! empty, `kept` replaces it. So the order is always intact, an eviction may happen between any two steps, and the
//! result is as compact as a new queue.
//!
//! ```text
//!   evict <- [kept, older] <- sweep <- [queue, newer] <- push
//! ```
//! A sweep starts when there are more than half as many stale entries as live ones. It takes the queue with the largest
//! share of stale entries, which is at least a third. So a step over four entries drops more than one entry on average,
//! and a push or removal adds at most one.

use super::fifo::{AgedFifo, OldestEntry};
use super::{EvictionPass, QueueEntry, QueuePosition, QueuedRecord, RecordHash, SecondChances, queue_of, weight};
use crate::prefetch_hints::address_of;
use larder_base::allocator;

/// An upper bound for queue numbers, which fit 7 bits.
pub const QUEUES_MAX: usize = 128;
/// Levels of use for each size class.
pub(super) const LEVELS: u8 = 5;
/// Size classes. The last one has no upper bound.
pub(super) const CLASSES: u32 = 25;
/// The first size class is for scaled sizes below 2^6: small records that took long to load.
pub(super) const SMALLEST_BITS: u32 = 6;

/// The queue for [`super::PARKED_SIZE`].
pub(super) const PARKED: u8 = CLASSES as u8 * LEVELS;

/// An unread record stays for about a turnover. So a record that is worth less than this part of it, as 1/n, would be evicted
/// sooner than a short second chance ends.
const LARGE_PART: f32 = 32.0;

/// The uses from which a record always gets a long second chance. With fewer, the hit ratio would fall.
const BUSY_USES_MIN: u8 = 9;

/// The entries that a call of [`Queues::sweep`] examines.
pub const SWEEP_STEPS: usize = 4;
/// Stale entries that are tolerated in addition to half of the live ones.
const STALE_TOLERATED: u32 = 64;

/// The age of an entry may be too low by a 16th of its record's worth,
const PARTS_PUSHED: f64 = 16.0;
/// and by another 1024th after each sweep.
const PARTS_SWEPT: f64 = 1024.0;

const _: () = assert!((SecondChance::Long.queue() as usize) < QUEUES_MAX);

/// How long a record waits for a hit in place of its eviction. Each length has a queue, whose entries have turnovers in place
/// of ages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecondChance {
    /// Lets a large record with few uses show that it is busy.
    Short,
    /// Keeps a record that has shown that.
    Long,
}

impl SecondChance {
    const ALL: [SecondChance; 2] = [SecondChance::Short, SecondChance::Long];

    const fn queue(self) -> u8 {
        PARKED + 1 + self as u8
    }

    fn turnovers(self) -> f64 {
        match self {
            SecondChance::Short => 1.0 / 32.0,
            SecondChance::Long => 1.0 / 8.0,
        }
    }
}

/// The queues of a stripe. Without memory of its own while empty.
pub struct Queues {
    age: f64,
    first: f32,
    /// The worth of the last candidate for eviction.
    last_worth: f32,
    /// The moving average of the worth of candidates that were never read; 0 before the first.
    unread_worth: f32,
    live: u32,
    entries: u32,
    /// Heap bytes of all FIFOs.
    fifo_bytes: usize,
    // Parallel arrays with one row for each queue that is not empty. A search reads only the one that it needs.
    ids: Vec<u8>,
    /// A lower bound for the value of the queue's records. It is exact after a look at the tail.
    lows: Vec<f64>,
    queues: Vec<Queue>,
    sweep: Option<Box<Sweep>>,
}

struct Queue {
    fifo: AgedFifo,
    live: u32,
    /// The number of the newest chunk.
    numbers: u8,
}

/// The sweep in progress.
struct Sweep {
    queue: u8,
    kept: AgedFifo,
}

/// The least valuable record.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct EvictionCandidate {
    /// Its value, including the age. The caller passes it to [`Queues::evicted`].
    pub value: f64,
    /// Its entry.
    pub entry: QueueEntry,
    /// Its position.
    pub position: QueuePosition,
    /// The record as `look` returned it.
    pub record: QueuedRecord,
    /// What it gets if it is busy, or in use and comes up sooner than records that nobody reads. Only [`Queues::pop_candidate`]
    /// sets it, and not after a second chance.
    pub chance: Option<SecondChance>,
}

impl Default for Queues {
    fn default() -> Queues {
        Queues::new()
    }
}

impl Queues {
    /// No queues, at age 0.
    pub fn new() -> Queues {
        Queues {
            age: 0.0,
            first: 0.5,
            last_worth: 0.0,
            unread_worth: 0.0,
            live: 0,
            entries: 0,
            fifo_bytes: 0,
            ids: Vec::new(),
            lows: Vec::new(),
            queues: Vec::new(),
            sweep: None,
        }
    }

    /// Queues a record of a scaled size at the present age. Returns the position for its header.
    pub fn push(&mut self, name: RecordHash, size: u32, f: u8) -> QueuePosition {
        self.push_to(queue_of(size, f), name.into(), self.age, worth(size, f, self.first) / PARTS_PUSHED)
    }

    /// Queues a candidate for a second chance, instead of evicting it. Returns the position for its header.
    pub fn push_second_chance(&mut self, name: RecordHash, chance: SecondChance, turnovers: f64) -> QueuePosition {
        self.push_to(chance.queue(), name.into(), turnovers, chance.turnovers() / PARTS_PUSHED)
    }

    #[inline(always)]
    fn push_to(&mut self, queue: u8, entry: QueueEntry, age: f64, slack: f64) -> QueuePosition {
        let row = self.row_or_new(queue);
        let Queue { fifo, live, numbers } = &mut self.queues[row];
        let before = fifo.bytes();
        let chunk = fifo.place(entry, age, slack, numbers);
        fifo.put(entry, age, slack);
        *live += 1;
        self.fifo_bytes = self.fifo_bytes - before + fifo.bytes();
        if fifo.len() == 1 {
            self.lows[row] = age + least_worth(queue, self.first);
        }
        self.live += 1;
        self.entries += 1;
        QueuePosition { queue, chunk }
    }

    /// The heap addresses that a push to this queue touches, for prefetching.
    pub(crate) fn push_addresses(&self, queue: u8) -> [usize; 7] {
        let Some(row) = self.row(queue) else { return [0; 7] };
        let queue = &self.queues[row];
        let [rest, chunk, head, end] = queue.fifo.back_addresses();
        [self.ids.as_ptr().addr(), address_of(queue), address_of(&queue.live), rest, chunk, head, end]
    }

    /// Removes a record whose second chance is over, or else the least valuable one, as [`Queues::pop_lowest`] does.
    pub fn pop_candidate(
        &mut self,
        pass: EvictionPass,
        mut look: impl FnMut(QueueEntry, QueuePosition) -> Option<QueuedRecord>,
    ) -> Option<EvictionCandidate> {
        for chance in SecondChance::ALL {
            while let Some(row) = self.row(chance.queue())
                && let Some(front) = self.front(row)
                && (pass.chances == SecondChances::Denied || front.age + chance.turnovers() <= pass.turnovers)
            {
                let position = QueuePosition { queue: chance.queue(), chunk: front.chunk };
                let seen = look(front.entry, position);
                self.drop_front(row, seen.is_some());
                if let Some(record) = seen {
                    return Some(EvictionCandidate {
                        value: self.age,
                        entry: front.entry,
                        position,
                        record,
                        chance: None,
                    });
                }
            }
        }
        let lowest = self.pop_lowest(pass.first, look)?;
        let chance = self.chance_of(&lowest, pass.age_max);
        if lowest.record.uses_with_hits() <= 1 {
            let part = if self.unread_worth == 0.0 { 1.0 } else { 8.0 };
            self.unread_worth += (self.last_worth - self.unread_worth) / part;
        }
        Some(EvictionCandidate { chance, ..lowest })
    }

    /// Removes the least valuable record from its queue. `None` if all records are parked or have a second chance.
    ///
    /// The caller follows [`QueuedRecord::decide`] of [`EvictionCandidate::record`]. If the record must stay for another
    /// reason, it is pushed again.
    ///
    /// `first` is the weight of a single use; see [`super::duel`]. `look` finds the record for an entry and position.
    /// If it returns `None`, the entry is stale and dropped.
    ///
    /// Calls `look` once or twice, and once more for each stale entry that it drops.
    pub fn pop_lowest(
        &mut self,
        first: f32,
        mut look: impl FnMut(QueueEntry, QueuePosition) -> Option<QueuedRecord>,
    ) -> Option<EvictionCandidate> {
        self.set_first(first);
        loop {
            let (row, next) = self.cheapest()?;
            let front = self.front(row)?;
            let position = QueuePosition { queue: self.ids[row], chunk: front.chunk };
            let Some(seen) = look(front.entry, position) else {
                self.drop_front(row, false);
                continue;
            };
            let value = front.age + worth(seen.size, seen.uses, first);
            if value > next {
                self.lows[row] = value;
                continue;
            }
            self.drop_front(row, true);
            self.last_worth = (value - front.age) as f32;
            return Some(EvictionCandidate { value, entry: front.entry, position, record: seen, chance: None });
        }
    }

    /// See [`EvictionCandidate::chance`], for the last candidate. `age_max` is that of the node's oldest stripe.
    fn chance_of(&self, candidate: &EvictionCandidate, age_max: f64) -> Option<SecondChance> {
        let (uses, worth) = (candidate.record.uses, self.last_worth);
        // Whether evicting it would make an age leap by most of its worth.
        let is_ahead_of = |age: f64| candidate.value - age > f64::from(worth) * 0.75;
        if uses <= 1 {
            None
        } else if uses >= BUSY_USES_MIN {
            Some(SecondChance::Long)
        } else if self.unread_worth == 0.0 {
            // It has come up before any unread record of its stripe.
            is_ahead_of(self.age).then_some(SecondChance::Long)
        } else if worth >= self.unread_worth {
            // It is only the cheapest because its stripe has few other records.
            is_ahead_of(age_max).then_some(SecondChance::Long)
        } else {
            (worth * LARGE_PART < self.unread_worth).then_some(SecondChance::Short)
        }
    }

    /// The entry that [`Queues::pop_lowest`] will look at first, unless the queues change before, and the heap
    /// addresses that lead to it.
    pub fn next_entry(&self) -> Option<(QueueEntry, [usize; 7])> {
        let (row, _) = self.cheapest()?;
        let queue = &self.queues[row];
        let [rest, head, front] = queue.fifo.front_addresses();
        let ids = self.ids.as_ptr().addr();
        let addresses = [self.lows.as_ptr().addr(), ids, address_of(queue), address_of(&queue.live), rest, head, front];
        Some((self.front(row)?.entry, addresses))
    }

    /// Records that a candidate was evicted. The age rises to its value.
    pub fn evicted(&mut self, value: f64) {
        self.age = self.age.max(value);
    }

    /// Raises the age of queues without ranked records to that of the node's other stripes.
    ///
    /// Eviction chooses the stripe with the lowest age. A stripe that starts with a low age would be emptied until it
    /// has caught up.
    pub fn catch_up(&mut self, age: f64) {
        if self.ids.iter().all(|&id| id >= PARKED) {
            self.age = self.age.max(age);
        }
    }

    /// The age: the highest value of any record evicted so far.
    ///
    /// It never decreases and is never rebased, because stripes are compared by it. It rises by about the value of one
    /// record whenever the whole stripe is replaced. So an f64 is exact enough for 10^12 replacements. Entries store
    /// f32 differences to an f64.
    pub fn age(&self) -> f64 {
        self.age
    }

    /// The usual worth of a record that is evicted without having been read.
    pub fn unread_worth(&self) -> f64 {
        self.unread_worth.into()
    }

    /// By how much ages may differ and still count as equal: as much as that of an entry may be off.
    pub fn age_tolerance(&self) -> f64 {
        f64::from(self.last_worth) / PARTS_PUSHED
    }

    /// Records that a record was deleted that was not an [`EvictionCandidate`]. Its entry becomes stale.
    pub fn removed(&mut self, position: QueuePosition) {
        let Some(row) = self.row(position.queue) else {
            debug_assert!(false, "no record is queued in queue {}", position.queue);
            return;
        };
        // If it was the tail, the next record may be worth less.
        if self.remove_live(row) && self.front(row).is_some_and(|front| front.chunk == position.chunk) {
            self.reset_bound(row);
        }
    }

    /// Removes some stale entries if there are many. Call it after each push and each removal.
    ///
    /// `move_record(entry, old, new)` finds the record for an entry with the position `old`, changes that to `new`, and
    /// returns whether it exists. It is called at most [`SWEEP_STEPS`] times.
    pub fn sweep(&mut self, mut move_record: impl FnMut(QueueEntry, QueuePosition, QueuePosition) -> bool) {
        if self.sweep.is_none() && !self.start_sweep() {
            return;
        }
        for _ in 0..SWEEP_STEPS {
            if self.sweep_entry(&mut move_record).is_none() {
                return;
            }
        }
    }

    /// Whether [`Queues::sweep`] has work.
    #[inline]
    pub fn needs_sweep(&self) -> bool {
        self.sweep.is_some() || self.entries.saturating_sub(self.live) > self.live / 2 + STALE_TOLERATED
    }

    /// Removes all records and frees the memory. The age stays.
    pub fn clear(&mut self) {
        *self = Queues { age: self.age, first: self.first, ..Queues::new() };
    }

    /// The number of queued records.
    pub fn len(&self) -> usize {
        self.live as usize
    }

    /// Whether no record is queued.
    pub fn is_empty(&self) -> bool {
        self.live == 0
    }

    /// Whether any record is parked.
    pub fn has_parked(&self) -> bool {
        self.row(PARKED).is_some()
    }

    /// Whether any record is queued that is not parked.
    pub fn has_candidates(&self) -> bool {
        !self.is_empty() && self.ids != [PARKED]
    }

    /// The number of entries, including stale ones.
    pub fn entries(&self) -> usize {
        self.entries as usize
    }

    /// Heap bytes, without `size_of::<Queues>()`.
    pub fn bytes_used(&self) -> usize {
        self.fifo_bytes
            + self.ids.capacity()
            + self.lows.capacity() * size_of::<f64>()
            + self.queues.capacity() * size_of::<Queue>()
            + self.sweep.as_ref().map_or(0, |_| size_of::<Sweep>())
    }

    fn row(&self, queue: u8) -> Option<usize> {
        self.ids.iter().position(|&id| id == queue)
    }

    fn row_or_new(&mut self, queue: u8) -> usize {
        self.row(queue).unwrap_or_else(|| {
            if self.ids.len() == self.ids.capacity() {
                let _pages = allocator::pinned();
                // Grow slowly: most stripes have about a dozen queues, and there are many stripes.
                let more = 1 + self.ids.len() / 4;
                self.ids.reserve_exact(more);
                self.lows.reserve_exact(more);
                self.queues.reserve_exact(more);
            }
            self.ids.push(queue);
            self.lows.push(f64::NEG_INFINITY);
            self.queues.push(Queue { fifo: AgedFifo::new(), live: 0, numbers: 0 });
            self.ids.len() - 1
        })
    }

    /// Sets the weight of a single use, which invalidates the known values of the tails.
    fn set_first(&mut self, first: f32) {
        if self.first != first {
            self.first = first;
            (0..self.ids.len()).rev().for_each(|row| self.reset_bound(row));
        }
    }

    /// The queue with the lowest bound, and the lowest bound of the others.
    fn cheapest(&self) -> Option<(usize, f64)> {
        let (mut row, mut low, mut next) = (None, f64::INFINITY, f64::INFINITY);
        for (i, &other) in self.lows.iter().enumerate() {
            if other < low {
                (row, low, next) = (Some(i), other, low);
            } else {
                next = next.min(other);
            }
        }
        Some((row?, next))
    }

    /// The tail of a queue, which is in `kept` if that has any entries.
    fn front(&self, row: usize) -> Option<OldestEntry> {
        let kept = self.kept(row).and_then(|sweep| sweep.kept.front());
        kept.or_else(|| self.queues[row].fifo.front())
    }

    fn kept(&self, row: usize) -> Option<&Sweep> {
        self.sweep.as_deref().filter(|sweep| sweep.queue == self.ids[row])
    }

    /// Removes the tail of a queue. `live` says whether it had a record.
    fn drop_front(&mut self, row: usize, live: bool) {
        let id = self.ids[row];
        let fifo = match self.sweep.as_deref_mut() {
            Some(Sweep { queue, kept }) if *queue == id && kept.len() > 0 => kept,
            _ => &mut self.queues[row].fifo,
        };
        let before = fifo.bytes();
        fifo.pop();
        self.fifo_bytes = self.fifo_bytes - before + fifo.bytes();
        self.entries -= 1;
        if !live || self.remove_live(row) {
            self.reset_bound(row);
        }
    }

    /// Counts one record less. Returns whether the queue still exists.
    fn remove_live(&mut self, row: usize) -> bool {
        let queue = &mut self.queues[row];
        debug_assert!(queue.live > 0, "more records were removed from queue {} than pushed", self.ids[row]);
        queue.live = queue.live.saturating_sub(1);
        self.live = self.live.saturating_sub(1);
        let stays = queue.live > 0;
        if !stays {
            // All of its other entries are stale.
            self.drop_queue(row);
        }
        stays
    }

    /// Resets the bound of a queue to the least possible value of its tail, which often spares a look at the record.
    /// Removes a queue without entries.
    fn reset_bound(&mut self, row: usize) {
        match self.front(row) {
            Some(front) => self.lows[row] = front.age + least_worth(self.ids[row], self.first),
            None => self.drop_queue(row),
        }
    }

    fn drop_queue(&mut self, row: usize) {
        let id = self.ids.swap_remove(row);
        self.lows.swap_remove(row);
        let queue = self.queues.swap_remove(row);
        self.live -= queue.live;
        self.drop_fifo(&queue.fifo);
        if let Some(sweep) = self.sweep.take_if(|sweep| sweep.queue == id) {
            self.drop_fifo(&sweep.kept);
        }
    }

    fn drop_fifo(&mut self, fifo: &AgedFifo) {
        self.entries -= fifo.len();
        self.fifo_bytes -= fifo.bytes();
    }

    /// Starts a sweep of the queue with the largest share of stale entries, if there are enough.
    fn start_sweep(&mut self) -> bool {
        if !self.needs_sweep() {
            return false;
        }
        let share = |queue: &Queue| 1.0 - f64::from(queue.live) / f64::from(queue.fifo.len());
        let worst = (0..self.queues.len()).max_by(|&a, &b| share(&self.queues[a]).total_cmp(&share(&self.queues[b])));
        self.sweep = worst.map(|row| Box::new(Sweep { queue: self.ids[row], kept: AgedFifo::new() }));
        self.sweep.is_some()
    }

    /// Moves the tail of the swept queue to `kept`, or drops it if it is stale. `None` when the sweep has ended.
    fn sweep_entry(
        &mut self,
        move_record: &mut impl FnMut(QueueEntry, QueuePosition, QueuePosition) -> bool,
    ) -> Option<()> {
        let sweep = self.sweep.as_deref_mut()?;
        let row = self.ids.iter().position(|&id| id == sweep.queue)?;
        let Queue { fifo, numbers, .. } = &mut self.queues[row];
        let OldestEntry { entry, chunk, age } = fifo.front()?;
        let before = fifo.bytes() + sweep.kept.bytes();
        let scale =
            if sweep.queue > PARKED { SecondChance::Short.turnovers() } else { least_worth(sweep.queue, self.first) };
        let slack = scale / PARTS_SWEPT;
        let old = QueuePosition { queue: sweep.queue, chunk };
        let new = QueuePosition { queue: sweep.queue, chunk: sweep.kept.place(entry, age, slack, numbers) };
        let was_tail = sweep.kept.len() == 0;
        let alive = move_record(entry, old, new);
        fifo.pop();
        if alive {
            sweep.kept.put(entry, age, slack);
        } else {
            self.entries -= 1;
        }
        let ended = fifo.len() == 0;
        self.fifo_bytes = self.fifo_bytes - before + fifo.bytes() + sweep.kept.bytes();
        if ended {
            self.end_sweep(row);
        }
        if was_tail && !alive {
            self.reset_bound(row);
        }
        (!ended).then_some(())
    }

    fn end_sweep(&mut self, row: usize) {
        if let Some(sweep) = self.sweep.take() {
            let empty = std::mem::replace(&mut self.queues[row].fifo, sweep.kept);
            self.drop_fifo(&empty);
        }
    }
}

/// The value of a record relative to the age at which it was queued.
fn worth(size: u32, f: u8, first: f32) -> f64 {
    weight(f, first) / f64::from(size.max(1))
}

/// The least possible value of the queue's records relative to their ages.
fn least_worth(queue: u8, first: f32) -> f64 {
    if queue >= PARKED {
        return f64::INFINITY;
    }
    let (class, level) = (u32::from(queue / LEVELS), queue % LEVELS);
    let least_f = [1, 2, 3, 5, 9][usize::from(level)];
    let largest = if class + 1 < CLASSES { (1 << (class + SMALLEST_BITS)) - 1 } else { u32::MAX };
    worth(largest, least_f, first)
}

#[cfg(test)]
mod tests;
