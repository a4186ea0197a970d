//! A set in one of three encodings: a sorted array of integers, a packed list of a few members, or a hash table.
//!
//! It reports the next encoding at the same points as Redis 7.2, but a few long members stay in a packed list (see
//! `oversized`). It converts back only on request.

use super::dict::{Dict, DictPosition};
use super::element::{Element, EncodedElement, IntWidths};
use super::intset::IntSet;
use super::oversized::fits_one_block;
use super::packed::PackedList;
use super::relocation::Relocation;
use super::sampling;

/// The limits of the compact encodings.
#[derive(Clone, Copy, Debug)]
pub struct SetLimits {
    /// Members of an integer set: `set-max-intset-entries`.
    pub ints_max: usize,
    /// Members of a packed list: `set-max-listpack-entries`.
    pub entries_max: usize,
    /// Bytes of a member of a packed list: `set-max-listpack-value`.
    pub value_max: usize,
}

/// The most members of an integer set, whatever the limits, as in Redis.
const INTS_MAX: usize = 1 << 30;

/// The most bytes of a packed list, whatever the limits, as for Redis's listpack.
const PACKED_BYTES_MAX: usize = 1 << 30;

/// A set. See the module documentation.
#[derive(Clone, Debug)]
pub struct Set(SetEncoding);

#[derive(Clone, Debug)]
enum SetEncoding {
    IntSet(IntSet),
    /// In the order in which members were added.
    Packed(PackedList),
    /// Unordered.
    Table(Box<Dict<false>>),
}

const _: () = assert!(size_of::<Set>() == 24);

impl Default for Set {
    fn default() -> Self {
        Set(SetEncoding::IntSet(IntSet::new()))
    }
}

impl Set {
    /// An empty set. It starts as an integer set and converts when a text is added.
    pub fn new() -> Set {
        Set::default()
    }

    /// An empty set in the encoding that Redis chooses for a first member and an expected size.
    pub fn with_size_hint(first: &[u8], expected: usize, limits: &SetLimits) -> Set {
        if expected <= limits.ints_max.min(INTS_MAX) && matches!(Element::of(first), Element::Int(_)) {
            Set::new()
        } else if expected <= limits.entries_max {
            Set(SetEncoding::Packed(PackedList::new()))
        } else {
            Set(SetEncoding::Table(Box::default()))
        }
    }

    /// Builds a packed list at once from `len` members. `None` if they must be added one by one.
    pub fn of_members<'a>(members: impl Iterator<Item = Element<'a>>, len: usize, limits: &SetLimits) -> Option<Set> {
        let packed = (len <= limits.entries_max).then(|| PackedList::of_distinct(members, 1, limits.value_max))??;
        (packed.bytes() <= PACKED_BYTES_MAX).then_some(Set(SetEncoding::Packed(packed)))
    }

    /// A copy for iteration only: lookups may not work. It is cheap whatever the size.
    pub fn share(&self) -> Set {
        Set(match &self.0 {
            SetEncoding::Table(table) => SetEncoding::Table(Box::new(table.share())),
            small => small.clone(),
        })
    }

    /// Converts to a hash table if `more` new members exceed the limit of the current encoding, as Redis does for
    /// `SADD`.
    pub fn apply_size_hint(&mut self, more: usize, limits: &SetLimits) {
        let is_too_many = match &self.0 {
            SetEncoding::IntSet(_) => more > limits.ints_max.min(INTS_MAX),
            SetEncoding::Packed(_) => more > limits.entries_max,
            SetEncoding::Table(_) => false,
        };
        if is_too_many {
            self.make_table();
        }
    }

    /// The number of members.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.0 {
            SetEncoding::IntSet(ints) => ints.len(),
            SetEncoding::Packed(packed) => packed.len(),
            SetEncoding::Table(table) => table.len(),
        }
    }

    /// Whether it is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Heap memory in bytes, as requested from the allocator.
    pub fn bytes(&self) -> usize {
        match &self.0 {
            SetEncoding::IntSet(ints) => ints.bytes(),
            SetEncoding::Packed(packed) => packed.bytes(),
            SetEncoding::Table(table) => size_of::<Dict<false>>() + table.bytes(),
        }
    }

    /// The address to prefetch before a command reads the set.
    #[inline]
    pub fn prefetch_ptr(&self) -> *const u8 {
        match &self.0 {
            SetEncoding::IntSet(ints) => ints.prefetch_ptr(),
            SetEncoding::Packed(packed) => packed.prefetch_ptr(),
            SetEncoding::Table(table) => (&raw const **table).cast(),
        }
    }

    /// The reply of `OBJECT ENCODING`.
    pub fn encoding(&self) -> &'static str {
        match &self.0 {
            SetEncoding::IntSet(_) => "intset",
            SetEncoding::Packed(packed) if !packed.is_oversized() => "listpack",
            SetEncoding::Packed(_) | SetEncoding::Table(_) => "hashtable",
        }
    }

    /// Whether the set contains a member.
    #[inline]
    pub fn contains(&self, member: &[u8]) -> bool {
        self.contains_element(Element::of(member))
    }

    /// As [`Set::contains`], for a parsed element.
    #[inline]
    pub fn contains_element(&self, member: Element<'_>) -> bool {
        match (&self.0, member) {
            (SetEncoding::IntSet(ints), Element::Int(value)) => ints.contains(value),
            (SetEncoding::IntSet(_), Element::Text(_)) => false,
            (SetEncoding::Packed(packed), _) => packed.find(&EncodedElement::new(member, IntWidths::All), 1).is_some(),
            (SetEncoding::Table(table), _) => table.contains(member),
        }
    }

    /// Adds a member and returns whether it is new.
    #[inline]
    pub fn add(&mut self, member: &[u8], limits: &SetLimits) -> bool {
        self.add_element(Element::of(member), limits)
    }

    /// As [`Set::add`], for a parsed element.
    pub fn add_element(&mut self, member: Element<'_>, limits: &SetLimits) -> bool {
        match (&mut self.0, member) {
            (SetEncoding::IntSet(ints), Element::Int(value)) => {
                let is_new = ints.insert(value);
                if ints.len() > limits.ints_max.min(INTS_MAX) {
                    self.make_table();
                }
                is_new
            }
            (SetEncoding::IntSet(_), Element::Text(_)) => {
                self.convert_from_intset(limits);
                self.add_element(member, limits)
            }
            (SetEncoding::Packed(packed), _) => {
                let item = EncodedElement::new(member, IntWidths::All);
                if packed.find(&item, 1).is_some() {
                    return false;
                }
                if member.len() > limits.value_max {
                    packed.mark_oversized();
                }
                if has_room(packed, item.size(), limits) {
                    packed.push(&item);
                    return true;
                }
                self.make_table();
                self.add_element(member, limits)
            }
            (SetEncoding::Table(table), _) => table.add(member),
        }
    }

    /// Converts an integer set to an encoding that can hold a text.
    fn convert_from_intset(&mut self, limits: &SetLimits) {
        let SetEncoding::IntSet(ints) = &self.0 else { return };
        let longest = match ints.len() {
            0 => 0,
            len => Element::Int(ints.get(0)).len().max(Element::Int(ints.get(len - 1)).len()),
        };
        if longest <= limits.value_max && ints.len() < limits.entries_max {
            self.0 = SetEncoding::Packed(PackedList::collect(ints.iter().map(Element::Int)));
        } else {
            self.make_table();
        }
    }

    fn make_table(&mut self) {
        let mut table = Dict::new();
        match &self.0 {
            SetEncoding::Table(_) => return,
            SetEncoding::IntSet(ints) => ints.iter().for_each(|value| _ = table.add(Element::Int(value))),
            SetEncoding::Packed(packed) => packed.iter().for_each(|member| _ = table.add(member)),
        }
        self.0 = SetEncoding::Table(Box::new(table));
    }

    /// Converts to an integer set if all members are integers and few enough. Redis does this to computed sets before
    /// it stores them.
    pub fn convert_to_intset(&mut self, limits: &SetLimits) {
        if self.len() > limits.ints_max.min(INTS_MAX) || matches!(self.0, SetEncoding::IntSet(_)) {
            return;
        }
        let ints: Option<Vec<i64>> = self.iter().map(int_of).collect();
        if let Some(mut ints) = ints {
            ints.sort_unstable();
            self.0 = SetEncoding::IntSet(IntSet::from_sorted(&ints));
        }
    }

    /// Removes a member and returns whether it existed.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        self.remove_element(Element::of(member))
    }

    /// As [`Set::remove`], for a parsed element.
    pub fn remove_element(&mut self, member: Element<'_>) -> bool {
        let item = EncodedElement::new(member, IntWidths::All);
        match (&mut self.0, member) {
            (SetEncoding::IntSet(ints), Element::Int(value)) => ints.remove(value),
            (SetEncoding::IntSet(_), Element::Text(_)) => false,
            (SetEncoding::Packed(packed), _) => packed.find(&item, 1).map(|at| packed.remove(at, 1)).is_some(),
            (SetEncoding::Table(table), _) => table.find(item).map(|at| table.remove(at)).is_ok(),
        }
    }

    /// Removes `count` random members, or all if there are fewer, and passes them to `popped`.
    pub fn pop(&mut self, count: usize, random: &mut impl FnMut() -> u64, mut popped: impl FnMut(Element<'_>)) {
        for _ in 0..count.min(self.len()) {
            match &mut self.0 {
                SetEncoding::IntSet(ints) => {
                    let number = sampling::random_below(random, ints.len());
                    popped(Element::Int(ints.get(number)));
                    ints.remove_number(number);
                }
                SetEncoding::Packed(packed) => {
                    let at = packed.offset_of(sampling::random_below(random, packed.len()));
                    popped(packed.at(at));
                    packed.remove(at, 1);
                }
                SetEncoding::Table(table) => {
                    let Some(at) = table.random(random) else { return };
                    popped(table.key(at));
                    table.remove(at);
                }
            }
        }
    }

    /// Visits `count` distinct random members, or all if there are fewer.
    pub fn sample(&self, count: usize, random: &mut impl FnMut() -> u64, mut visit: impl FnMut(Element<'_>)) {
        match &self.0 {
            SetEncoding::Table(table) => table.sample(count, random, |at| visit(table.key(at))),
            _ => sampling::choose(self.iter(), self.len(), count, random, visit),
        }
    }

    /// Visits `count` random members, with repetitions. Visits none if there are none.
    pub fn sample_with_replacement(
        &self,
        count: usize,
        random: &mut impl FnMut() -> u64,
        mut visit: impl FnMut(Element<'_>),
    ) {
        let mut number = |len: usize| sampling::random_below(random, len);
        match &self.0 {
            _ if self.is_empty() => {}
            SetEncoding::IntSet(ints) => (0..count).for_each(|_| visit(Element::Int(ints.get(number(ints.len()))))),
            SetEncoding::Packed(packed) => {
                // One pass serves all draws.
                let members: Vec<Element<'_>> = packed.iter().collect();
                (0..count).for_each(|_| visit(members[number(members.len())]));
            }
            SetEncoding::Table(table) => {
                for at in (0..count).map_while(|_| table.random(random)) {
                    visit(table.key(at));
                }
            }
        }
    }

    /// All members. Their order stays the same until the set changes. Integer sets are in ascending order, packed lists
    /// in the order in which members were added.
    pub fn iter(&self) -> impl Iterator<Item = Element<'_>> {
        let (ints, packed, table) = match &self.0 {
            SetEncoding::IntSet(ints) => (Some(ints), None, None),
            SetEncoding::Packed(packed) => (None, Some(packed), None),
            SetEncoding::Table(table) => (None, None, Some(table)),
        };
        ints.into_iter()
            .flat_map(|ints| ints.iter().map(Element::Int))
            .chain(packed.into_iter().flat_map(|packed| packed.iter()))
            .chain(table.into_iter().flat_map(|table| table.positions().map(|at| table.key(at))))
    }

    /// Visits `count` members or a few more and returns the next cursor, which is 0 at the end.
    ///
    /// A scan starts at cursor 0. It visits every member that exists from start to end at least once. A small set is
    /// visited in one call.
    pub fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(Element<'_>)) -> u64 {
        match &self.0 {
            SetEncoding::Table(table) => table.scan_many(cursor, count, |at: DictPosition| visit(table.key(at))),
            _ => {
                self.iter().for_each(visit);
                0
            }
        }
    }

    /// Relocates one part and returns the next; see [`crate::relocation`].
    pub(crate) fn relocate(&mut self, part: usize, relocation: &mut Relocation) -> Option<usize> {
        match &mut self.0 {
            SetEncoding::IntSet(ints) => ints.relocate(relocation),
            SetEncoding::Packed(packed) => packed.relocate(relocation),
            SetEncoding::Table(table) => return relocation.boxed(table).relocate(part, relocation),
        }
        None
    }
}

/// Whether a packed list has room for an encoded member of `size` bytes.
fn has_room(packed: &PackedList, size: usize, limits: &SetLimits) -> bool {
    let members = packed.len() + 1;
    let bytes = packed.bytes() + size;
    let fits = if packed.is_oversized() { fits_one_block(members, bytes) } else { bytes < PACKED_BYTES_MAX };
    fits && members <= limits.entries_max
}

fn int_of(element: Element<'_>) -> Option<i64> {
    match element {
        Element::Int(value) => Some(value),
        Element::Text(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oversized;
    use larder_testing::{Random, random_text};
    use std::cell::Cell;
    use std::collections::BTreeSet;

    const LIMITS: SetLimits = SetLimits { ints_max: 512, entries_max: 128, value_max: 64 };

    fn members(set: &Set) -> BTreeSet<Vec<u8>> {
        set.iter().map(Element::to_vec).collect()
    }

    fn of(texts: &[&str]) -> Set {
        let mut set = Set::new();
        texts.iter().for_each(|text| assert!(set.add(text.as_bytes(), &LIMITS)));
        set
    }

    #[test]
    fn the_encoding_follows_the_members() {
        let mut set = of(&["3", "1", "2"]);
        assert_eq!((set.encoding(), set.bytes()), ("intset", 7));
        assert!(set.iter().eq([1, 2, 3].map(Element::Int)));
        set.add(b"a", &LIMITS);
        assert_eq!((set.encoding(), set.bytes()), ("listpack", 5));
        set.add(&[b'x'; 65], &LIMITS);
        assert_eq!(set.encoding(), "hashtable");
        set.remove(&[b'x'; 65]);
        assert_eq!((set.encoding(), set.len()), ("hashtable", 4));
    }

    #[test]
    fn a_few_long_members_take_one_exact_block() {
        let mut set = of(&["7", &"x".repeat(300)]);
        assert_eq!((set.encoding(), set.bytes()), ("hashtable", 1 + 2 + 300));
        set.add(&[b'y'; oversized::BYTES_MAX - 300], &LIMITS);
        assert!(matches!(set.0, SetEncoding::Table(_)));

        let mut set = of(&[&"x".repeat(65)]);
        for number in 0..oversized::ENTRIES_MAX {
            assert!(matches!(set.0, SetEncoding::Packed(_)), "{number}");
            set.add(number.to_string().as_bytes(), &LIMITS);
        }
        assert!(matches!(set.0, SetEncoding::Table(_)));
    }

    #[test]
    fn random_changes_of_a_few_members_agree_with_a_tree() {
        for seed in 100..160 {
            let mut random = Random::new(seed);
            let pool: Vec<Vec<u8>> = (99..seed).map(|_| random_text(&mut random)).collect();
            let (mut set, mut model) = (Set::new(), BTreeSet::new());
            let mut had_long_member = false;
            for step in 0..200 {
                let context = format!("seed {seed}, step {step}");
                let member = &pool[random.below(pool.len())];
                if random.below(3) == 0 {
                    assert_eq!(set.remove(member), model.remove(member), "{context}");
                } else {
                    assert_eq!(set.add(member, &LIMITS), model.insert(member.clone()), "{context}");
                    had_long_member |= member.len() > LIMITS.value_max;
                }
                assert_eq!(set.contains(member), model.contains(member), "{context}");
                assert_eq!(set.encoding() == "hashtable", had_long_member, "{context}");
            }
            assert_eq!(members(&set), model, "seed {seed}");
        }
    }

    #[test]
    fn many_integers_become_a_hash_table_directly() {
        let mut set = Set::new();
        (0..512).for_each(|value| assert!(set.add_element(Element::Int(value), &LIMITS)));
        assert_eq!(set.encoding(), "intset");
        set.add(b"512", &LIMITS);
        assert_eq!((set.encoding(), set.len()), ("hashtable", 513));

        let mut set = Set::new();
        (0..128).for_each(|value| assert!(set.add_element(Element::Int(value), &LIMITS)));
        set.add(b"a", &LIMITS);
        assert_eq!(set.encoding(), "hashtable", "128 integers and a text are too many for a packed list");
    }

    #[test]
    fn long_integers_prevent_a_packed_list() {
        let limits = SetLimits { value_max: 3, ..LIMITS };
        let mut set = Set::new();
        set.add(b"-1000", &limits);
        set.add(b"a", &limits);
        assert_eq!(set.encoding(), "hashtable");
    }

    #[test]
    fn the_first_encoding_depends_on_the_size_hint() {
        assert_eq!(Set::with_size_hint(b"1", 512, &LIMITS).encoding(), "intset");
        assert_eq!(Set::with_size_hint(b"1", 513, &LIMITS).encoding(), "hashtable");
        assert_eq!(Set::with_size_hint(b"a", 128, &LIMITS).encoding(), "listpack");
        assert_eq!(Set::with_size_hint(b"a", 129, &LIMITS).encoding(), "hashtable");
        let mut set = of(&["1", "a"]);
        set.apply_size_hint(128, &LIMITS);
        assert_eq!(set.encoding(), "listpack");
        set.apply_size_hint(129, &LIMITS);
        assert_eq!((set.encoding(), set.len()), ("hashtable", 2));
    }

    #[test]
    fn a_set_of_integers_converts_to_an_intset() {
        let mut set = of(&["a", "5", "-1"]);
        set.convert_to_intset(&LIMITS);
        assert_eq!(set.encoding(), "listpack");
        set.remove(b"a");
        set.convert_to_intset(&LIMITS);
        assert_eq!((set.encoding(), set.bytes()), ("intset", 5));
        assert!(set.iter().eq([-1, 5].map(Element::Int)));
    }

    #[test]
    fn random_changes_agree_with_a_tree() {
        for seed in 81..85 {
            let mut random = Random::new(seed);
            let limits =
                if seed % 2 == 0 { LIMITS } else { SetLimits { ints_max: 8, entries_max: 20, value_max: 200 } };
            let (mut set, mut model) = (Set::new(), BTreeSet::new());
            for step in 0..5000 {
                let context = format!("seed {seed}, step {step}");
                // The first steps add integers only.
                let member = match random_text(&mut random) {
                    text if step > 500 || text.len() < 4 => text,
                    _ => random.below(1000).to_string().into_bytes(),
                };
                match random.below(if step / 1000 % 2 == 0 { 10 } else { 3 }) {
                    0 => assert_eq!(set.remove(&member), model.remove(&member), "{context}"),
                    1 => set.pop(random.below(3), &mut || random.next(), |gone| {
                        assert!(model.remove(&gone.to_vec()), "{context}");
                    }),
                    _ => assert_eq!(set.add(&member, &limits), model.insert(member.clone()), "{context}"),
                }
                assert_eq!((set.contains(&member), set.len()), (model.contains(&member), model.len()), "{context}");
                if step % 100 == 0 {
                    assert_eq!(members(&set), model, "{context}");
                    assert_eq!(members(&set.clone()), model, "{context}");
                }
            }
        }
    }

    #[test]
    fn samples_are_uniform_in_every_encoding() {
        let seed = 91;
        let mut random = Random::new(seed);
        let ints: Vec<String> = (0..20).map(|value| value.to_string()).collect();
        let ints: Vec<&str> = ints.iter().map(String::as_str).collect();
        let mut table = of(&ints);
        table.make_table();
        let mut packed = of(&["text"]);
        ints.iter().for_each(|text| assert!(packed.add(text.as_bytes(), &LIMITS)));
        packed.remove(b"text");
        for set in [of(&ints), packed, table] {
            let drawn = [const { Cell::new(0u32) }; 20];
            let mut count = |element: Element<'_>| {
                let times = &drawn[int_of(element).expect("all are integers") as usize];
                times.set(times.get() + 1);
            };
            set.sample_with_replacement(10_000, &mut || random.next(), &mut count);
            for _ in 0..1000 {
                set.sample(5, &mut || random.next(), &mut count);
                set.clone().pop(5, &mut || random.next(), &mut count);
            }
            // The expected count is 1000, with a standard deviation of about 30.
            assert!(
                drawn.iter().all(|times| (850..1150).contains(&times.get())),
                "seed {seed}, {}: {drawn:?}",
                set.encoding()
            );
            set.sample(100, &mut || random.next(), &mut count);
            assert_eq!(drawn.iter().map(Cell::get).sum::<u32>(), 20_020);
        }
        Set::new().sample_with_replacement(3, &mut || random.next(), |_| unreachable!("there is nothing to sample"));
    }
}
