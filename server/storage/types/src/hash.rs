//! A hash: fields with values, each of which may have an expiry.
//!
//! A small hash is a packed list, even with a few long values (see `oversized`). A large one is a hash table. The data
//! for expiries exists only once a field had one. It tells immediately when the next field expires.
//!
//! Expired fields stay in memory until [`Hash::remove_expired`] removes them. Reads take the current time and skip
//! expired fields. Writes ignore expiries: the caller removes expired fields first, because replicas must receive the
//! removals.

use super::element::{Element, STAMP_MAX};
use super::expiry_index::{ExpiryIndex, FieldExpiry};
pub use super::hash_fields::FieldEntry;
use super::hash_fields::{FieldPosition, HashFields};
use super::oversized::fits_one_block;
use super::packed::PackedList;
use super::relocation::Relocation;
use super::sampling;

/// The most bytes of a packed list, whatever the limits, as for Redis's listpack.
const PACKED_BYTES_MAX: usize = 1 << 30;

/// The limits up to which a hash has the encoding `listpack`.
#[derive(Clone, Copy, Debug)]
pub struct HashLimits {
    /// Fields: `hash-max-listpack-entries`.
    pub entries_max: usize,
    /// Bytes of a field or a value: `hash-max-listpack-value`.
    pub value_max: usize,
}

/// What happens to a field's expiry when its value changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryUpdate {
    /// Removes the expiry, as `HSET` does.
    Clear,
    /// Keeps the expiry, as `HINCRBY` does.
    Keep,
}

/// A hash. See the module documentation.
#[derive(Clone, Debug, Default)]
pub struct Hash(HashEncoding);

#[derive(Clone, Debug)]
enum HashEncoding {
    Plain(HashFields),
    Expiring(Box<ExpiringHash>),
}

const _: () = assert!(size_of::<Hash>() == 24);

impl Default for HashEncoding {
    fn default() -> Self {
        HashEncoding::Plain(HashFields::default())
    }
}

/// Fields of which at least one has or had an expiry.
#[derive(Clone, Debug)]
struct ExpiringHash {
    fields: HashFields,
    /// The expiries of fields in a hash table. A packed list is short enough to search.
    expiries: ExpiryIndex,
    /// When the next field expires.
    next: Option<u64>,
}

impl Hash {
    /// An empty hash. It does not allocate.
    pub fn new() -> Hash {
        Hash::default()
    }

    /// An empty hash with the encoding for this many fields.
    pub fn with_size_hint(fields: usize, limits: &HashLimits) -> Hash {
        let mut hash = Hash::new();
        if fields > limits.entries_max {
            hash.make_table();
        }
        hash
    }

    /// Builds a small hash at once from `len` alternating fields and values. `None` if they must be set one by one.
    pub fn of_pairs<'a>(elements: impl Iterator<Item = Element<'a>>, len: usize, limits: &HashLimits) -> Option<Hash> {
        let fits = len.is_multiple_of(2) && len / 2 <= limits.entries_max;
        let packed = fits.then(|| PackedList::of_distinct(elements, 2, limits.value_max))??;
        (packed.bytes() <= PACKED_BYTES_MAX).then_some(Hash(HashEncoding::Plain(HashFields::Packed(packed))))
    }

    /// A copy for iteration only: lookups may not work. It is cheap whatever the size.
    pub fn share(&self) -> Hash {
        Hash(match &self.0 {
            HashEncoding::Plain(fields) => HashEncoding::Plain(fields.share()),
            HashEncoding::Expiring(expiring) => {
                let (fields, next) = (expiring.fields.share(), expiring.next);
                HashEncoding::Expiring(Box::new(ExpiringHash { fields, expiries: ExpiryIndex::new(), next }))
            }
        })
    }

    /// The number of fields, including expired ones that are not removed yet.
    #[inline]
    pub fn len(&self) -> usize {
        self.fields().len()
    }

    /// Whether it is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of fields that have not expired at `now`, in milliseconds since 1970.
    pub fn len_at(&self, now: u64) -> usize {
        match &self.0 {
            HashEncoding::Expiring(expiring) if expiring.next.is_some_and(|next| next <= now) => expiring.live_len(now),
            _ => self.len(),
        }
    }

    /// Heap memory in bytes, as requested from the allocator.
    pub fn bytes(&self) -> usize {
        match &self.0 {
            HashEncoding::Plain(fields) => fields.bytes(),
            HashEncoding::Expiring(expiring) => {
                size_of::<ExpiringHash>() + expiring.fields.bytes() + expiring.expiries.bytes()
            }
        }
    }

    /// The address to prefetch before a command reads the hash.
    #[inline]
    pub fn prefetch_ptr(&self) -> *const u8 {
        match &self.0 {
            HashEncoding::Plain(fields) => fields.prefetch_ptr(),
            HashEncoding::Expiring(expiring) => (&raw const **expiring).cast(),
        }
    }

    /// The reply of `OBJECT ENCODING`.
    pub fn encoding(&self) -> &'static str {
        match (&self.0, self.fields()) {
            (_, HashFields::Table(_)) => "hashtable",
            (_, HashFields::Packed(packed)) if packed.is_oversized() => "hashtable",
            (HashEncoding::Plain(_), HashFields::Packed(_)) => "listpack",
            (HashEncoding::Expiring(_), HashFields::Packed(_)) => "listpackex",
        }
    }

    fn fields(&self) -> &HashFields {
        match &self.0 {
            HashEncoding::Plain(fields) => fields,
            HashEncoding::Expiring(expiring) => &expiring.fields,
        }
    }

    fn fields_mut(&mut self) -> &mut HashFields {
        match &mut self.0 {
            HashEncoding::Plain(fields) => fields,
            HashEncoding::Expiring(expiring) => &mut expiring.fields,
        }
    }

    /// A field, unless it has expired at `now`, in milliseconds since 1970.
    ///
    /// At 0 no field has expired. Replicas use this, since only their primary expires fields.
    #[inline]
    pub fn get(&self, field: &[u8], now: u64) -> Option<FieldEntry<'_>> {
        let fields = self.fields();
        let entry = fields.entry(fields.find(field).ok()?);
        is_live(&entry, now).then_some(entry)
    }

    /// Sets a field and returns whether it is new.
    pub fn set(&mut self, field: &[u8], value: &[u8], expiry: ExpiryUpdate, limits: &HashLimits) -> bool {
        if field.len().max(value.len()) > limits.value_max
            && let HashFields::Packed(packed) = self.fields_mut()
        {
            packed.mark_oversized();
        }
        if self.is_packed_full(field.len() + value.len()) {
            self.make_table();
        }
        let is_new = match self.fields().find(field) {
            Ok(mut place) => {
                if expiry == ExpiryUpdate::Clear && self.fields().entry(place).expiry.is_some() {
                    self.set_expiry_at(place, None);
                    place = self.found(field);
                }
                self.fields_mut().replace(place, value, true);
                false
            }
            Err(missing) => {
                self.fields_mut().insert(missing, value);
                true
            }
        };
        if (is_new && self.len() > limits.entries_max) || self.has_outgrown_block() {
            self.make_table();
        }
        is_new
    }

    /// Whether a packed list has no room for a field of `new` bytes. In an oversized hash the other bytes do not count
    /// yet, since the field may replace them.
    fn is_packed_full(&self, new: usize) -> bool {
        let HashFields::Packed(packed) = self.fields() else { return false };
        if packed.is_oversized() { !fits_one_block(self.len(), new) } else { packed.bytes() + new > PACKED_BYTES_MAX }
    }

    /// Whether an oversized hash has become too large for its packed list.
    fn has_outgrown_block(&self) -> bool {
        let HashFields::Packed(packed) = self.fields() else { return false };
        packed.is_oversized() && !fits_one_block(self.len(), packed.bytes())
    }

    fn make_table(&mut self) {
        match &mut self.0 {
            HashEncoding::Plain(fields) => fields.make_table(),
            HashEncoding::Expiring(expiring) => expiring.make_table(),
        }
    }

    /// The position of an existing field. A change may have moved it since the last lookup.
    fn found(&self, field: &[u8]) -> FieldPosition {
        let Ok(place) = self.fields().find(field) else { unreachable!("the field was found before the change") };
        place
    }

    /// Removes a field and returns whether it existed.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        let Ok(place) = self.fields().find(field) else { return false };
        match &mut self.0 {
            HashEncoding::Plain(fields) => fields.remove(place),
            HashEncoding::Expiring(expiring) => expiring.remove(place),
        }
        true
    }

    /// Sets or removes the expiry of a field, in milliseconds since 1970 and at most [`STAMP_MAX`]. Returns whether the
    /// field exists.
    ///
    /// For an expiry in the past, the caller must remove the field instead.
    pub fn set_expiry(&mut self, field: &[u8], expiry: Option<u64>) -> bool {
        let Ok(place) = self.fields().find(field) else { return false };
        self.set_expiry_at(place, expiry.map(|expiry| expiry.min(STAMP_MAX)));
        true
    }

    fn set_expiry_at(&mut self, place: FieldPosition, expiry: Option<u64>) {
        match &mut self.0 {
            HashEncoding::Expiring(expiring) => expiring.set_expiry(place, expiry),
            HashEncoding::Plain(_) if expiry.is_none() => {}
            HashEncoding::Plain(fields) => {
                let mut expiring =
                    ExpiringHash { fields: std::mem::take(fields), expiries: ExpiryIndex::new(), next: None };
                expiring.set_expiry(place, expiry);
                self.0 = HashEncoding::Expiring(Box::new(expiring));
            }
        }
    }

    /// When the next field expires, in milliseconds since 1970.
    #[inline]
    pub fn next_expiry(&self) -> Option<u64> {
        match &self.0 {
            HashEncoding::Plain(_) => None,
            HashEncoding::Expiring(expiring) => expiring.next,
        }
    }

    /// Removes up to `max` fields that have expired at `now`, earliest first, and passes their names to `taken`.
    ///
    /// Returns the number of removed fields. If it is `max`, more may have expired.
    pub fn remove_expired(&mut self, now: u64, max: usize, mut taken: impl FnMut(Element<'_>)) -> usize {
        let HashEncoding::Expiring(expiring) = &mut self.0 else { return 0 };
        let mut count = 0;
        while count < max && expiring.next.is_some_and(|next| next <= now) {
            let Some(place) = expiring.first() else { break };
            taken(expiring.fields.entry(place).field);
            expiring.remove(place);
            count += 1;
        }
        count
    }

    /// All fields that have not expired at `now`. Their order stays the same until the hash changes. A small hash keeps
    /// the order in which fields were added.
    pub fn iter(&self, now: u64) -> impl Iterator<Item = FieldEntry<'_>> {
        self.fields().iter().filter(move |entry| is_live(entry, now))
    }

    /// Visits `count` fields or a few more and returns the next cursor, which is 0 at the end.
    ///
    /// A scan starts at cursor 0. It visits every field that exists from start to end at least once. A small hash is
    /// visited in one call.
    pub fn scan(&self, cursor: u64, count: usize, now: u64, mut visit: impl FnMut(FieldEntry<'_>)) -> u64 {
        let mut visit = |entry: FieldEntry<'_>| {
            if is_live(&entry, now) {
                visit(entry);
            }
        };
        match self.fields() {
            fields @ HashFields::Packed(_) => {
                fields.iter().for_each(visit);
                0
            }
            fields @ HashFields::Table(table) => {
                table.scan_many(cursor, count, |at| visit(fields.entry(FieldPosition::Table(at))))
            }
        }
    }

    /// Visits `count` distinct random fields, or all if there are fewer.
    pub fn sample(
        &self,
        count: usize,
        now: u64,
        random: &mut impl FnMut() -> u64,
        mut visit: impl FnMut(FieldEntry<'_>),
    ) {
        let fields = self.fields();
        match fields {
            HashFields::Table(table) if !self.has_expired_fields(now) => {
                table.sample(count, random, |at| visit(fields.entry(FieldPosition::Table(at))));
            }
            _ => sampling::choose(self.iter(now), self.len_at(now), count, random, visit),
        }
    }

    /// Visits `count` random fields, with repetitions. Visits none if there are none.
    pub fn sample_with_replacement(
        &self,
        count: usize,
        now: u64,
        random: &mut impl FnMut() -> u64,
        mut visit: impl FnMut(FieldEntry<'_>),
    ) {
        let fields = self.fields();
        if let (HashFields::Table(table), false) = (fields, self.has_expired_fields(now)) {
            for at in (0..count).map_while(|_| table.random(random)) {
                visit(fields.entry(FieldPosition::Table(at)));
            }
            return;
        }
        if count == 1 && !self.is_empty() && !self.has_expired_fields(now) {
            let drawn = fields.places().nth(sampling::random_below(random, self.len()));
            return drawn.into_iter().for_each(|place| visit(fields.entry(place)));
        }
        let live: Vec<FieldEntry<'_>> = self.iter(now).collect();
        if !live.is_empty() {
            (0..count).for_each(|_| visit(live[sampling::random_below(random, live.len())]));
        }
    }

    /// Whether some fields have expired but are not removed yet.
    fn has_expired_fields(&self, now: u64) -> bool {
        self.next_expiry().is_some_and(|next| next <= now)
    }

    /// Relocates one part and returns the next; see [`crate::relocation`].
    pub(crate) fn relocate(&mut self, part: usize, relocation: &mut Relocation) -> Option<usize> {
        match &mut self.0 {
            HashEncoding::Plain(fields) => fields.relocate(part, relocation),
            HashEncoding::Expiring(hash) => relocation.boxed(hash).fields.relocate(part, relocation),
        }
    }
}

/// Whether a field has not expired.
fn is_live(entry: &FieldEntry<'_>, now: u64) -> bool {
    entry.expiry.is_none_or(|expiry| expiry > now)
}

impl ExpiringHash {
    fn make_table(&mut self) {
        if let HashFields::Table(_) = self.fields {
            return;
        }
        self.fields.make_table();
        for entry in self.fields.iter() {
            if let Some(expiry) = entry.expiry {
                self.expiries.insert(FieldExpiry { expiry, hash: entry.field.hash() });
            }
        }
    }

    fn set_expiry(&mut self, place: FieldPosition, expiry: Option<u64>) {
        let entry = self.fields.entry(place);
        let (old, hash) = (entry.expiry, entry.field.hash());
        if old == expiry {
            return;
        }
        self.fields.set_expiry(place, expiry);
        if let HashFields::Table(_) = self.fields {
            old.map(|expiry| self.expiries.remove(FieldExpiry { expiry, hash }));
            expiry.into_iter().for_each(|expiry| self.expiries.insert(FieldExpiry { expiry, hash }));
        }
        self.update_next(old, expiry);
    }

    fn remove(&mut self, place: FieldPosition) {
        let entry = self.fields.entry(place);
        let (old, hash) = (entry.expiry, entry.field.hash());
        self.fields.remove(place);
        if let (HashFields::Table(_), Some(expiry)) = (&self.fields, old) {
            self.expiries.remove(FieldExpiry { expiry, hash });
        }
        self.update_next(old, None);
    }

    /// Updates `next` after the expiry of one field has changed.
    fn update_next(&mut self, old: Option<u64>, new: Option<u64>) {
        if old.is_some() && old == self.next {
            self.next = match &self.fields {
                HashFields::Table(_) => self.expiries.first().map(|entry| entry.expiry),
                HashFields::Packed(packed) => packed.stamps().min(),
            };
        } else if let Some(new) = new {
            self.next = Some(self.next.map_or(new, |next| next.min(new)));
        }
    }

    /// The field that expires next.
    fn first(&self) -> Option<FieldPosition> {
        let next = self.next?;
        match &self.fields {
            HashFields::Table(table) => {
                let hash = self.expiries.first()?.hash;
                table.find_hash(hash, |at| table.stamp(at) == Some(next)).map(FieldPosition::Table)
            }
            fields => fields.places().find(|&place| fields.entry(place).expiry == Some(next)),
        }
    }

    fn live_len(&self, now: u64) -> usize {
        match &self.fields {
            HashFields::Table(table) => table.len() - self.expiries.count_until(now),
            fields => fields.iter().filter(|entry| is_live(entry, now)).count(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oversized;
    use larder_testing::{Random, random_text};
    use std::collections::{BTreeMap, BTreeSet, HashMap};

    const LIMITS: HashLimits = HashLimits { entries_max: 128, value_max: 64 };

    fn set(hash: &mut Hash, field: &str, value: &str) -> bool {
        hash.set(field.as_bytes(), value.as_bytes(), ExpiryUpdate::Clear, &LIMITS)
    }

    fn value(hash: &Hash, field: &str, now: u64) -> Option<String> {
        hash.get(field.as_bytes(), now).map(|entry| String::from_utf8(entry.value.to_vec()).expect("tests write UTF-8"))
    }

    #[test]
    fn a_small_hash_keeps_the_insertion_order() {
        let mut hash = Hash::new();
        assert!(set(&mut hash, "b", "1") && set(&mut hash, "a", "2") && !set(&mut hash, "b", "longer"));
        let fields: Vec<_> = hash.iter(0).map(|entry| entry.field.to_vec()).collect();
        assert_eq!(fields, [b"b", b"a"]);
        assert_eq!((hash.len(), hash.encoding(), hash.bytes()), (2, "listpack", 2 + 7 + 2 + 1));
    }

    #[test]
    fn a_hash_becomes_a_table_at_its_limits_and_stays_one() {
        let mut hash = Hash::new();
        for number in 0..128 {
            set(&mut hash, &format!("f{number}"), "v");
        }
        assert_eq!(hash.encoding(), "listpack");
        set(&mut hash, "one more", "v");
        assert_eq!((hash.encoding(), hash.len()), ("hashtable", 129));
        assert!(hash.remove(b"one more") && !hash.remove(b"one more"));
        assert_eq!((hash.encoding(), hash.len()), ("hashtable", 128));

        for (field, value) in [("x".repeat(65), String::new()), (String::new(), "x".repeat(65))] {
            let mut hash = Hash::new();
            set(&mut hash, &field, &value);
            assert_eq!(hash.encoding(), "hashtable");
        }
        let mut hash = Hash::new();
        set(&mut hash, &"x".repeat(64), &"x".repeat(64));
        assert_eq!(hash.encoding(), "listpack");
    }

    fn is_packed(hash: &Hash) -> bool {
        matches!(hash.fields(), HashFields::Packed(_))
    }

    #[test]
    fn a_few_fields_with_a_long_value_take_one_exact_block() {
        for len in [65, 300, 1000, 4000] {
            let mut hash = Hash::new();
            assert!(set(&mut hash, "data", &"v".repeat(len)) && set(&mut hash, "n", "7"));
            assert_eq!((hash.encoding(), hash.bytes()), ("hashtable", 5 + (2 + len) + 2 + 1));
            set(&mut hash, "data", "v");
            assert_eq!((hash.encoding(), hash.bytes()), ("hashtable", 5 + 2 + 2 + 1));
            hash.set_expiry(b"n", Some(100));
            assert_eq!([hash.encoding(), hash.clone().encoding(), hash.share().encoding()], ["hashtable"; 3]);
        }
    }

    #[test]
    fn a_hash_with_long_values_leaves_its_block_when_edits_would_get_slow() {
        let mut hash = Hash::new();
        for number in 0..=oversized::ENTRIES_MAX {
            assert!(is_packed(&hash), "{number} fields");
            set(&mut hash, &format!("f{number}"), &"v".repeat(65));
        }
        assert!(!is_packed(&hash));

        let half = "v".repeat(oversized::BYTES_MAX / 2);
        let mut hash = Hash::new();
        assert!(set(&mut hash, "a", &half) && set(&mut hash, "b", "1") && !set(&mut hash, "a", &half));
        assert!(is_packed(&hash), "a replaced value does not count");
        hash.set_expiry(b"a", Some(100));
        set(&mut hash, "b", &half);
        assert!(!is_packed(&hash));
        assert_eq!(hash.remove_expired(100, 10, |_| ()), 1);
        assert_eq!(value(&hash, "b", 100), Some(half));
    }

    #[test]
    fn an_expired_field_is_hidden_until_it_is_removed() {
        let mut hash = Hash::new();
        set(&mut hash, "a", "1");
        set(&mut hash, "b", "2");
        assert!(hash.set_expiry(b"a", Some(100)) && !hash.set_expiry(b"c", Some(100)));
        assert_eq!((hash.encoding(), hash.next_expiry()), ("listpackex", Some(100)));
        assert_eq!(value(&hash, "a", 99).as_deref(), Some("1"));
        assert_eq!(value(&hash, "a", 100), None);
        assert_eq!((hash.len(), hash.len_at(99), hash.len_at(100)), (2, 2, 1));
        let mut taken = Vec::new();
        assert_eq!(hash.remove_expired(99, 10, |field| taken.push(field.to_vec())), 0);
        assert_eq!(hash.remove_expired(100, 10, |field| taken.push(field.to_vec())), 1);
        assert_eq!(taken, [b"a"]);
        assert_eq!((hash.len(), hash.next_expiry(), hash.encoding()), (1, None, "listpackex"));
    }

    #[test]
    fn setting_clears_the_expiry_and_counting_keeps_it() {
        let mut hash = Hash::new();
        set(&mut hash, "a", "1");
        hash.set_expiry(b"a", Some(100));
        hash.set(b"a", b"2", ExpiryUpdate::Keep, &LIMITS);
        assert_eq!(hash.get(b"a", 0).and_then(|entry| entry.expiry), Some(100));
        hash.set(b"a", b"3", ExpiryUpdate::Clear, &LIMITS);
        assert_eq!(hash.get(b"a", 0).and_then(|entry| entry.expiry), None);
        assert_eq!(hash.next_expiry(), None);
    }

    #[test]
    fn an_integer_and_a_text_with_its_bytes_expire_separately() {
        let limits = HashLimits { entries_max: 0, value_max: 64 };
        let fields: [&[u8]; 2] = [b"7", &7i64.to_le_bytes()];
        let mut hash = Hash::new();
        for field in fields {
            hash.set(field, b"v", ExpiryUpdate::Clear, &limits);
            hash.set_expiry(field, Some(100));
        }
        assert_eq!(hash.len_at(100), 0);
        assert_eq!(hash.remove_expired(100, 10, |_| ()), 2);
        assert_eq!((hash.len(), hash.next_expiry()), (0, None));
    }

    #[test]
    fn random_changes_agree_with_a_map() {
        for (seed, limits) in [(71, LIMITS), (72, HashLimits { entries_max: 5000, value_max: 10_000 })] {
            agree(seed, &limits, 10_000, random_text);
        }
    }

    #[test]
    fn random_changes_of_a_few_fields_agree_with_a_map() {
        for seed in 100..160 {
            agree(seed, &LIMITS, 300, |random| format!("f{}", random.below(seed as usize - 99)).into_bytes());
        }
    }

    fn agree(seed: u64, limits: &HashLimits, steps: usize, random_field: impl Fn(&mut Random) -> Vec<u8>) {
        let mut random = Random::new(seed);
        let mut hash = Hash::new();
        let mut model: HashMap<Vec<u8>, (Vec<u8>, Option<u64>)> = HashMap::new();
        let mut now = 0;
        for step in 0..steps {
            let context = format!("seed {seed}, step {step}");
            let mut field = random_field(&mut random);
            field.truncate(20 + random.below(200));
            match random.below(10) {
                0..5 => {
                    let (value, keep) = (random_text(&mut random), random.below(2) == 0);
                    let expiry = model.get(&field).and_then(|old| old.1).filter(|_| keep);
                    let is_new = model.insert(field.clone(), (value.clone(), expiry)).is_none();
                    let keep = if keep { ExpiryUpdate::Keep } else { ExpiryUpdate::Clear };
                    assert_eq!(hash.set(&field, &value, keep, limits), is_new, "{context}");
                }
                5 => assert_eq!(hash.remove(&field), model.remove(&field).is_some(), "{context}"),
                6..9 => {
                    let expiry = (random.below(4) > 0).then(|| now + 1 + random.below(2000) as u64);
                    let found = model.get_mut(&field).map(|entry| entry.1 = expiry).is_some();
                    assert_eq!(hash.set_expiry(&field, expiry), found, "{context}");
                }
                _ => {
                    now += random.below(100) as u64;
                    remove_expired_from_both(&mut hash, &mut model, now, 1 + random.below(20), &context);
                }
            }
            let seen = hash.get(&field, 0).map(|entry| (entry.value.to_vec(), entry.expiry));
            assert_eq!(seen.as_ref(), model.get(&field), "{context}");
            assert_eq!(hash.len(), model.len(), "{context}");
            assert_eq!(hash.next_expiry(), model.values().filter_map(|entry| entry.1).min(), "{context}");
            let at = now + random.below(500) as u64;
            if step % 100 == 0 {
                assert!(hash.clone().bytes() <= hash.bytes(), "{context}");
                assert_eq!(
                    hash.len_at(at),
                    model.values().filter(|(_, expiry)| expiry.is_none_or(|expiry| expiry > at)).count()
                );
                assert_eq!(hash.iter(at).count(), hash.len_at(at), "{context}");
            }
        }
    }

    /// Removes expired fields from hash and model and compares them: the names, and that they expire in order.
    fn remove_expired_from_both(
        hash: &mut Hash,
        model: &mut HashMap<Vec<u8>, (Vec<u8>, Option<u64>)>,
        now: u64,
        max: usize,
        context: &str,
    ) {
        let (mut count, mut before) = (0, 0);
        let returned = hash.remove_expired(now, max, |field| {
            let expiry = model.remove(&field.to_vec()).and_then(|(_, expiry)| expiry).expect("it was to expire");
            assert!(before <= expiry && expiry <= now, "{context}");
            before = expiry;
            count += 1;
        });
        assert_eq!((returned, count <= max), (count, true), "{context}");
        let is_left = model.values().any(|(_, expiry)| expiry.is_some_and(|expiry| expiry <= now));
        assert!(!is_left || count == max, "{context}");
    }

    #[test]
    fn samples_skip_expired_fields() {
        let seed = 73;
        let mut random = Random::new(seed);
        for (fields, limits) in [(20, LIMITS), (20, HashLimits { entries_max: 0, value_max: 0 })] {
            let mut hash = Hash::new();
            for number in 0..fields {
                hash.set(format!("f{number}").as_bytes(), b"v", ExpiryUpdate::Clear, &limits);
            }
            let mut drawn = BTreeMap::new();
            hash.sample_with_replacement(10_000, 0, &mut || random.next(), |entry| {
                *drawn.entry(entry.field.to_vec()).or_insert(0) += 1
            });
            assert!(drawn.len() == fields && drawn.values().all(|times| (380..620).contains(times)), "seed {seed}");
            for number in 5..fields {
                hash.set_expiry(format!("f{number}").as_bytes(), Some(10));
            }
            let mut sample = BTreeSet::new();
            hash.sample(7, 10, &mut || random.next(), |entry| assert!(sample.insert(entry.field.to_vec())));
            assert_eq!(sample.len(), 5);
            let mut count = 0;
            hash.sample_with_replacement(30, 10, &mut || random.next(), |entry| {
                assert!(sample.contains(&entry.field.to_vec()));
                count += 1;
            });
            assert_eq!(count, 30);
        }
        Hash::new()
            .sample_with_replacement(3, 0, &mut || random.next(), |_| unreachable!("there is nothing to sample"));
    }

    #[test]
    fn a_scan_visits_each_field_and_ends() {
        for count in [100, 1000] {
            let mut hash = Hash::new();
            (0..count).for_each(|number| assert!(set(&mut hash, &format!("f{number}"), "v")));
            let mut seen = BTreeSet::new();
            let mut cursor = 0;
            loop {
                cursor = hash.scan(cursor, 10, 0, |entry| {
                    seen.insert(entry.field.to_vec());
                });
                if cursor == 0 {
                    break;
                }
            }
            assert_eq!(seen.len(), count);
        }
    }
}
