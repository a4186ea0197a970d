//! Finds expired keys: a hierarchical timing wheel (Varghese and Lauck 1987) for each stripe.
//!
//! Entries do not refer to records, but identify them by slot and [short hash](super::table::short_hash). They take two
//! bytes if the slot's table has one leaf, otherwise four. So records can move and tables can grow without an update of
//! the wheel.
//!
//! Entries are not removed when a key is deleted or gets another expiry. When a bucket is due, the stripe looks up the
//! matching records, and their own expiry decides.

mod blocks;

use super::prefetch_hints::address_of;
use blocks::Blocks;
use larder_base::allocator;
use std::collections::VecDeque;

/// The length of the shortest bucket. Keys are deleted at most about this long after their expiry.
pub const TICK_MS: u64 = 128;

/// Buckets in each level. A bucket is as long as the whole level below.
const BUCKETS: u64 = 64;

/// The levels reach 8 s, 9 min, 9 h, 25 days and 4 years ahead. Later expiry times wait in the last bucket and are
/// added again.
const LEVELS: usize = 5;

/// Identifies a record by slot and [short hash](super::table::short_hash).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WheelEntry {
    /// The slot inside the stripe, 0 to 63.
    pub slot: u8,
    /// The first `bits` bits of the short hash.
    pub prefix: u32,
    pub bits: u8,
}

#[derive(Default)]
pub struct Wheel {
    /// The next tick to process, counted from the Unix epoch.
    now: u64,
    levels: [Option<Box<[Bucket; BUCKETS as usize]>>; LEVELS],
    /// Buckets that are due.
    due: VecDeque<DueBucket>,
    /// The number of buckets with entries.
    filled: usize,
    bytes: usize,
}

/// The entries of a bucket, most of them packed. Empty buckets, which are many, take eight bytes.
#[derive(Default)]
struct Bucket(Option<Box<BucketEntries>>);

/// The entries of a bucket as a binary tree of lists, so that packing a list takes microseconds. A million keys with
/// one hash tag may expire at the same time.
enum BucketEntries {
    List(EntryList),
    Split(Box<Split>),
}

struct Split {
    /// In the root: new entries, which go down the tree together. Each alone would miss the cache at every level.
    recent: EntryList,
    /// The first of the entries in `above`.
    pivot: u32,
    below: BucketEntries,
    above: BucketEntries,
}

/// The size at which a list is split.
const LIST_MAX: u32 = 2048;

/// A list of entries: sorted and distinct ones in about a byte each, and the latest ones in two to four.
#[derive(Default)]
struct EntryList {
    packed: Blocks,
    packed_count: u32,
    head: Option<Box<Chunk>>,
    /// The number of codes in chunks.
    codes: u32,
}

/// Codes are packed when there are this many, and also a third as many as packed entries.
const PACK_FROM: u32 = 2 * CODES as u32;

/// Codes in a chunk, which takes 128 bytes.
const CODES: usize = 58;

/// Part of a list, with the newest first. An entry with a short prefix is one code, one with a long prefix two: see
/// [`encode`].
struct Chunk {
    next: Option<Box<Chunk>>,
    len: u32,
    codes: [u16; CODES],
}

const _: () = assert!(size_of::<Chunk>() == 128);

/// All or some distinct entries of a due bucket. Their records expire in `from_ms..to_ms`, without an upper bound in
/// the last level.
pub struct DueBucket {
    /// Entries that are unpacked when the work on them begins.
    list: EntryList,
    entries: Vec<u32>,
    pub from_ms: u64,
    pub to_ms: u64,
}

impl Wheel {
    /// Bytes of buckets and entries.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether an entry for one expiry also serves another one, so that no new entry is needed.
    ///
    /// An expiry that was due before may have lost its entry already, and then its bucket holds later ones.
    pub fn same_bucket(&self, old_ms: u64, new_ms: u64) -> bool {
        old_ms / TICK_MS >= self.now && self.place(old_ms / TICK_MS) == self.place(new_ms / TICK_MS)
    }

    /// Sets an empty wheel to the present, so that new entries get the right buckets.
    pub fn start(&mut self, now_ms: u64) {
        if self.filled == 0 && self.due.is_empty() {
            self.now = self.now.max(now_ms / TICK_MS);
        }
    }

    /// Adds an entry for a record that expires at `expiry_ms`. `short_hash` is that of its key; `wide` says that all 24 bits
    /// are needed.
    pub fn add(&mut self, slot: u8, short_hash: u32, wide: bool, expiry_ms: u64) {
        let (level, index) = self.place(expiry_ms / TICK_MS);
        let buckets = self.levels[level].get_or_insert_with(|| {
            let _pages = allocator::pinned();
            self.bytes += size_of::<[Bucket; BUCKETS as usize]>();
            Box::new(std::array::from_fn(|_| Bucket::default()))
        });
        let bucket = &mut buckets[index];
        self.filled += usize::from(bucket.0.is_none());
        let entries = bucket.0.get_or_insert_with(|| {
            let _pages = allocator::pinned();
            self.bytes += size_of::<BucketEntries>();
            Box::new(BucketEntries::List(EntryList::default()))
        });
        let (before, after) = entries.push(encode(slot, short_hash, wide));
        self.bytes = self.bytes + after - before;
    }

    /// The heap addresses that adding an entry for this expiry touches, for prefetching.
    pub(crate) fn add_addresses(&self, expiry_ms: u64) -> [usize; 5] {
        let (level, index) = self.place(expiry_ms / TICK_MS);
        let Some(buckets) = &self.levels[level] else { return [0; 5] };
        let bucket = &buckets[index];
        let Some(entries) = bucket.0.as_deref() else { return [0; 5] };
        let list = match entries {
            BucketEntries::List(list) => list,
            BucketEntries::Split(split) => &split.recent,
        };
        let [first, second] = list.head.as_deref().map_or([0; 2], |chunk| {
            [address_of(&chunk.len), chunk.codes.get(chunk.len as usize).map_or(0, address_of)]
        });
        [address_of(bucket), address_of(entries), address_of(list), first, second]
    }

    /// Advances the time. Buckets become due when all of their time span has passed.
    pub fn advance(&mut self, now_ms: u64) {
        let target = now_ms / TICK_MS;
        if self.filled == 0 {
            self.now = self.now.max(target);
            return;
        }
        while self.now < target {
            if self.levels[0].is_none() && self.now.is_multiple_of(BUCKETS) {
                // The lowest level is empty: skip all of it.
                let step = (self.now / BUCKETS + 1) * BUCKETS;
                self.take_due(1);
                self.now = step.min(target.max(self.now + 1));
                continue;
            }
            self.take_due(0);
            self.now += 1;
        }
    }

    /// The next due bucket.
    pub fn next_due(&mut self) -> Option<DueBucket> {
        let mut work = self.due.pop_front()?;
        self.bytes -= work.bytes();
        if work.entries.is_empty() {
            work.entries = work.list.drain();
        }
        Some(work)
    }

    /// Returns a bucket that was not finished.
    pub fn put_back(&mut self, work: DueBucket) {
        if !work.entries.is_empty() {
            self.bytes += work.bytes();
            self.due.push_front(work);
        }
    }

    /// Whether any bucket is due.
    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Wheel { now: self.now, ..Wheel::default() };
    }

    /// The level and bucket of a tick, relative to the present. Past ticks go into the bucket that is due first.
    fn place(&self, tick: u64) -> (usize, usize) {
        let tick = tick.max(self.now);
        let mut span = 1;
        for level in 0..LEVELS {
            // A bucket can be reused as soon as its turn is among the next 64 of its level.
            if tick / span - self.now / span < BUCKETS {
                return (level, (tick / span % BUCKETS) as usize);
            }
            span *= BUCKETS;
        }
        let span = span / BUCKETS;
        (LEVELS - 1, ((self.now / span + BUCKETS - 1) % BUCKETS) as usize)
    }

    /// Moves due buckets out of the wheel: the present one in the `lowest` level, and those of higher levels that begin
    /// now.
    fn take_due(&mut self, lowest: usize) {
        let mut span = BUCKETS.pow(lowest as u32);
        for level in lowest..LEVELS {
            if level > 0 && !self.now.is_multiple_of(span) {
                break;
            }
            let index = (self.now / span % BUCKETS) as usize;
            if let Some(buckets) = &mut self.levels[level]
                && let Some(mut entries) = buckets[index].0.take()
            {
                self.filled -= 1;
                self.bytes -= size_of::<BucketEntries>() + entries.external_bytes();
                let from_ms = self.now * TICK_MS;
                // The last bucket also holds later entries, which are added again.
                let to_ms = if level + 1 == LEVELS { u64::MAX } else { from_ms + span * TICK_MS };
                entries.push_down();
                entries.each_list(&mut |list| {
                    let work = DueBucket { list, entries: Vec::new(), from_ms, to_ms };
                    self.bytes += work.bytes();
                    self.due.push_back(work);
                });
            }
            span *= BUCKETS;
        }
    }
}

impl DueBucket {
    /// Bytes of entries, packed or not.
    fn bytes(&self) -> usize {
        self.list.bytes() + self.entries.capacity() * 4
    }

    /// The next entry, or `None` if the bucket is finished.
    pub fn pop(&mut self) -> Option<WheelEntry> {
        self.entries.pop().map(decode)
    }

    /// Returns an entry, which is the next one again.
    pub fn push(&mut self, entry: WheelEntry) {
        let wide = entry.bits > NARROW_BITS;
        self.entries.push(encode(entry.slot, entry.prefix << (32 - entry.bits), wide));
    }

    /// The entry after `ahead` others, for prefetching.
    pub fn peek(&self, ahead: usize) -> Option<WheelEntry> {
        let index = self.entries.len().checked_sub(1 + ahead)?;
        self.entries.get(index).copied().map(decode)
    }
}

/// Marks the second code of a long prefix: the fifteen low bits of the hash.
const LOW: u16 = 1 << 15;

/// Replaces the second code of a short prefix.
const NARROW: u32 = 0xFFFF;

/// The length of a short prefix in bits.
const NARROW_BITS: u8 = 9;

/// The upper half has slot and top nine bits of the hash. The lower half has the fifteen low bits, or [`NARROW`].
fn encode(slot: u8, short_hash: u32, wide: bool) -> u32 {
    let first = u32::from(slot) << 9 | short_hash >> 23;
    first << 16 | if wide { short_hash >> 8 & 0x7FFF } else { NARROW }
}

fn decode(code: u32) -> WheelEntry {
    let first = code >> 16;
    let slot = (first >> 9 & 63) as u8;
    match code & 0xFFFF {
        NARROW => WheelEntry { slot, prefix: first & 0x1FF, bits: NARROW_BITS },
        low => WheelEntry { slot, prefix: (first & 0x1FF) << 15 | low, bits: 24 },
    }
}

impl BucketEntries {
    /// Adds an entry. Returns the heap bytes of the changed lists before and after.
    fn push(&mut self, entry: u32) -> (usize, usize) {
        let BucketEntries::Split(split) = self else { return self.push_to_leaf(entry) };
        let before = split.recent.bytes();
        split.recent.push(entry);
        if split.recent.codes < PACK_FROM {
            return (before, split.recent.bytes());
        }
        let (leaves_before, after) = self.push_down();
        (before + leaves_before, after)
    }

    /// Moves the root's new entries to the leaves. Returns sums of their heap bytes before and after.
    fn push_down(&mut self) -> (usize, usize) {
        let BucketEntries::Split(split) = self else { return (0, 0) };
        let changes = split.recent.drain().into_iter().map(|entry| self.push_to_leaf(entry));
        changes.fold((0, 0), |sum, (before, after)| (sum.0 + before, sum.1 + after))
    }

    fn push_to_leaf(&mut self, entry: u32) -> (usize, usize) {
        let mut entries = self;
        while let BucketEntries::Split(split) = entries {
            entries = if entry < split.pivot { &mut split.below } else { &mut split.above };
        }
        let BucketEntries::List(list) = entries else { unreachable!("inner nodes have been descended") };
        let before = list.bytes();
        list.push(entry);
        if list.codes >= PACK_FROM.max(list.packed_count / 3) {
            let all = list.drain();
            list.pack(&all);
            if list.packed_count > LIST_MAX {
                *entries = BucketEntries::split(&all);
            }
        }
        (before, entries.external_bytes())
    }

    /// Splits sorted entries into two lists.
    fn split(entries: &[u32]) -> BucketEntries {
        let _pages = allocator::pinned();
        let (below, above) = entries.split_at(entries.len() / 2);
        let list = |entries: &[u32]| {
            let mut list = EntryList::default();
            list.pack(entries);
            BucketEntries::List(list)
        };
        BucketEntries::Split(Box::new(Split {
            recent: EntryList::default(),
            pivot: above[0],
            below: list(below),
            above: list(above),
        }))
    }

    fn external_bytes(&self) -> usize {
        match self {
            BucketEntries::List(list) => list.bytes(),
            BucketEntries::Split(split) => {
                size_of::<Split>() + split.recent.bytes() + split.below.external_bytes() + split.above.external_bytes()
            }
        }
    }

    /// Visits all lists.
    fn each_list(self, each: &mut impl FnMut(EntryList)) {
        match self {
            BucketEntries::List(list) => each(list),
            BucketEntries::Split(split) => {
                let Split { below, above, .. } = *split;
                below.each_list(each);
                above.each_list(each);
            }
        }
    }
}

impl EntryList {
    /// Heap bytes.
    fn bytes(&self) -> usize {
        self.packed.memory() + (self.codes as usize).div_ceil(CODES) * size_of::<Chunk>()
    }

    fn push(&mut self, entry: u32) {
        self.push_code((entry >> 16) as u16);
        if entry & 0xFFFF != NARROW {
            self.push_code(entry as u16 | LOW);
        }
    }

    fn push_code(&mut self, code: u16) {
        if self.head.as_ref().is_none_or(|chunk| chunk.len as usize == CODES) {
            let _pages = allocator::pinned();
            self.head = Some(Box::new(Chunk { next: self.head.take(), len: 0, codes: [0; CODES] }));
        }
        let chunk = self.head.as_mut().expect("there is a chunk with room");
        chunk.codes[chunk.len as usize] = code;
        chunk.len += 1;
        self.codes += 1;
    }

    /// Packs sorted entries: the differences between neighbours, seven bits to a byte. With thousands of entries, that
    /// is one byte each. Entries with short prefixes come first, since their differences have another scale.
    fn pack(&mut self, entries: &[u32]) {
        let narrow = || entries.iter().filter(|&entry| entry & 0xFFFF == NARROW);
        let wide = entries.iter().filter(|&entry| entry & 0xFFFF != NARROW);
        let mut packed = Vec::with_capacity(entries.len() + entries.len() / 8 + 8);
        push_number(&mut packed, narrow().count() as u32);
        push_distances(&mut packed, narrow().map(|entry| entry >> 16));
        push_distances(&mut packed, wide.map(|entry| entry >> 16 << 15 | entry & 0x7FFF));
        self.packed = Blocks::of(&packed);
        self.packed_count = entries.len() as u32;
    }

    /// Takes all entries, sorted and without duplicates.
    fn drain(&mut self) -> Vec<u32> {
        let mut entries = Vec::with_capacity(self.packed_count as usize + self.codes as usize);
        self.unpack(&mut entries);
        let mut second = None;
        let mut next = self.head.take();
        self.codes = 0;
        // Chunks are read backwards, so the second code of a long prefix comes before the first.
        while let Some(mut chunk) = next {
            for &code in chunk.codes[..chunk.len as usize].iter().rev() {
                match second.take() {
                    Some(low) => entries.push(u32::from(code) << 16 | u32::from(low)),
                    None if code & LOW != 0 => second = Some(code & !LOW),
                    None => entries.push(u32::from(code) << 16 | NARROW),
                }
            }
            next = chunk.next.take();
        }
        // The stable sort finds the run of packed entries, and merges the new ones into it.
        entries.sort();
        entries.dedup();
        entries
    }

    fn unpack(&mut self, entries: &mut Vec<u32>) {
        let packed = std::mem::take(&mut self.packed).to_vec();
        let count = std::mem::take(&mut self.packed_count);
        let mut rest = packed.iter();
        let narrow = if count == 0 { 0 } else { next_number(&mut rest) };
        let mut sum = 0;
        for _ in 0..narrow {
            sum += next_number(&mut rest);
            entries.push(sum << 16 | NARROW);
        }
        sum = 0;
        for _ in narrow..count {
            sum += next_number(&mut rest);
            entries.push(sum >> 15 << 16 | sum & 0x7FFF);
        }
    }
}

fn push_distances(packed: &mut Vec<u8>, sorted: impl Iterator<Item = u32>) {
    let mut last = 0;
    for number in sorted {
        push_number(packed, number - last);
        last = number;
    }
}

/// Seven bits to a byte, lowest first. The top bit says that more bytes follow.
fn push_number(packed: &mut Vec<u8>, mut number: u32) {
    while number >= 0x80 {
        packed.push(number as u8 | 0x80);
        number >>= 7;
    }
    packed.push(number as u8);
}

fn next_number(packed: &mut std::slice::Iter<'_, u8>) -> u32 {
    let mut number = 0;
    for shift in (0..).step_by(7) {
        let byte = *packed.next().expect("as many numbers are read as were packed");
        number |= u32::from(byte & 0x7F) << shift;
        if byte & 0x80 == 0 {
            break;
        }
    }
    number
}

impl Drop for EntryList {
    /// Iterative, because recursion over a long list would overflow the stack.
    fn drop(&mut self) {
        let mut next = self.head.take();
        while let Some(mut chunk) = next {
            next = chunk.next.take();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    /// Runs the wheel like a stripe: expired keys are deleted, others are added again.
    fn run(wheel: &mut Wheel, alive: &mut HashMap<(u8, u32), u64>, now_ms: u64, gone: &mut Vec<(u64, u64)>) {
        wheel.advance(now_ms);
        while let Some(mut work) = wheel.next_due() {
            while let Some(name) = work.pop() {
                let key = (name.slot, name.prefix << (32 - name.bits));
                let Some(&expiry) = alive.get(&key) else { continue };
                if expiry <= now_ms {
                    alive.remove(&key);
                    gone.push((expiry, now_ms));
                } else if (work.from_ms..work.to_ms).contains(&expiry) {
                    wheel.add(key.0, key.1, false, expiry);
                }
            }
        }
    }

    #[test]
    fn keys_are_deleted_within_two_ticks_of_their_expiry() {
        let start = 1_700_000_000_000;
        let ttls = [1, 100, 128, 5_000, 8_191, 8_192, 60_000, 600_000, 3_600_000, 50_000_000];
        let mut wheel = Wheel::default();
        wheel.start(start);
        let mut alive = HashMap::new();
        for (slot, ttl) in ttls.into_iter().enumerate() {
            let key = (slot as u8, (slot as u32 * 37) << 23);
            alive.insert(key, start + ttl);
            wheel.add(key.0, key.1, false, start + ttl);
        }
        let mut gone = Vec::new();
        let mut now = start;
        while !alive.is_empty() && now < start + 60_000_000 {
            now += if now < start + 20_000 { 50 } else { 997 };
            run(&mut wheel, &mut alive, now, &mut gone);
        }
        assert_eq!(gone.len(), ttls.len(), "left: {alive:?}");
        let levels = wheel.levels.iter().flatten().count() * size_of::<[Bucket; BUCKETS as usize]>();
        assert_eq!(wheel.bytes(), levels, "deleted entries are not counted");
        for (expiry, when) in gone {
            assert!(when >= expiry && when - expiry <= 2 * TICK_MS + 997, "due {expiry}, gone {when}");
        }
        assert_eq!(wheel.filled, 0);
    }

    #[test]
    fn a_bucket_with_very_many_entries_is_processed_in_parts() {
        let mut wheel = Wheel::default();
        wheel.start(0);
        for turn in 0..2 {
            for number in 0..200_000u32 {
                wheel.add(7, number.wrapping_mul(0x9E37_79B1) & !0x1FF, true, 100);
            }
            assert!(wheel.bytes() < 700_000, "{} bytes after turn {turn}", wheel.bytes());
        }
        wheel.advance(1_000);
        let mut seen = std::collections::HashSet::new();
        let mut largest = 0;
        while let Some(mut work) = wheel.next_due() {
            largest = largest.max(work.entries.len());
            seen.extend(std::iter::from_fn(|| work.pop()).map(|name| name.prefix));
        }
        let all: std::collections::HashSet<u32> =
            (0..200_000u32).map(|number| (number.wrapping_mul(0x9E37_79B1) & !0x1FF) >> 8).collect();
        assert!(seen == all && largest <= LIST_MAX as usize + PACK_FROM as usize + LIST_MAX as usize / 16, "{largest}");
        assert_eq!(wheel.bytes(), size_of::<[Bucket; BUCKETS as usize]>());
    }

    #[test]
    fn a_key_set_again_and_again_does_not_fill_the_wheel() {
        let mut wheel = Wheel::default();
        wheel.start(1_700_000_000_000);
        for _ in 0..1_000_000 {
            wheel.add(3, 5 << 23, false, 1_700_003_600_000);
        }
        assert!(wheel.bytes() < 10_000, "{} bytes", wheel.bytes());
    }

    #[test]
    fn a_bucket_holds_short_and_long_prefixes() {
        let mut wheel = Wheel::default();
        wheel.start(0);
        let mut expected = Vec::new();
        for number in 0..5_000u32 {
            let (slot, wide) = ((number % 64) as u8, number % 3 == 0);
            let name = number.wrapping_mul(0x9E37_79B9) & !0xFF;
            wheel.add(slot, name, wide, 100);
            let bits = if wide { 24 } else { 9 };
            expected.push((slot, name >> (32 - bits), bits));
        }
        wheel.advance(1_000);
        let mut seen = Vec::new();
        while let Some(mut work) = wheel.next_due() {
            seen.extend(std::iter::from_fn(|| work.pop()).map(|n| (n.slot, n.prefix, n.bits)));
        }
        seen.sort_unstable();
        expected.sort_unstable();
        expected.dedup();
        assert_eq!(seen, expected);
    }

    #[test]
    fn an_entry_that_is_put_back_is_the_next_one_again() {
        let mut wheel = Wheel::default();
        wheel.start(0);
        for (slot, wide) in [(1, false), (2, true), (63, true)] {
            wheel.add(slot, 0xABCD_EF00, wide, 100);
        }
        wheel.advance(1_000);
        let mut work = wheel.next_due().unwrap();
        for left in (0..3).rev() {
            let name = work.pop().unwrap();
            work.push(name);
            assert_eq!(work.pop(), Some(name), "{left} are left");
        }
        assert_eq!(work.pop(), None);
    }

    #[test]
    fn distant_expiry_times_are_added_again_until_they_are_due() {
        const LAST_MS: u64 = BUCKETS.pow(LEVELS as u32 - 1) * TICK_MS;
        let mut wheel = Wheel::default();
        let start = 1_700_000_000_000 / LAST_MS * LAST_MS;
        wheel.start(start);
        let expiry = start + LAST_MS * 100;
        wheel.add(1, 0, false, expiry);
        let mut alive = HashMap::from([((1, 0), expiry)]);
        let mut gone = Vec::new();
        for turn in 1..=101 {
            run(&mut wheel, &mut alive, start + turn * LAST_MS, &mut gone);
            run(&mut wheel, &mut alive, start + turn * LAST_MS, &mut gone);
            assert_eq!(alive.is_empty(), turn > 100, "after {turn} of 100");
        }
    }

    #[test]
    fn a_key_whose_entry_is_due_gets_a_new_one() {
        let mut wheel = Wheel::default();
        wheel.start(0);
        wheel.add(1, 0, false, TICK_MS);
        wheel.advance(10 * TICK_MS);
        assert!(wheel.has_due());
        assert!(!wheel.same_bucket(TICK_MS, 10 * TICK_MS + 5));
        assert!(wheel.same_bucket(11 * TICK_MS, 11 * TICK_MS + 5));
    }

    #[test]
    fn a_jump_of_the_clock_loses_nothing() {
        let mut wheel = Wheel::default();
        wheel.start(1_700_000_000_000);
        let mut alive = HashMap::from([((1, 0), 1_700_000_100_000), ((2, 1 << 23), 1_900_000_000_000)]);
        for (&(slot, name), &expiry) in &alive {
            wheel.add(slot, name, false, expiry);
        }
        let mut gone = Vec::new();
        run(&mut wheel, &mut alive, 1_900_000_001_000, &mut gone);
        run(&mut wheel, &mut alive, 1_900_000_002_000, &mut gone);
        assert!(alive.is_empty(), "left: {alive:?}");
    }
}
