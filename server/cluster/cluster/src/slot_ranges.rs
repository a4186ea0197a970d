//! Sets of slots, stored and printed as ranges.

use larder_wire::slot::{SLOTS, Slot};
use std::fmt;

/// A set of slots: ascending ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotRanges(Vec<(Slot, Slot)>);

impl SlotRanges {
    /// All slots.
    pub fn all() -> SlotRanges {
        Slot::all().collect()
    }

    /// Builds a set from the first and last slot of each range. Returns `None` if a slot does not exist, or if the
    /// ranges are not ascending with at least one slot between them.
    pub fn checked(runs: &[(u16, u16)]) -> Option<SlotRanges> {
        let slots: Option<Vec<_>> = runs.iter().map(|&(a, b)| Some((Slot::new(a)?, Slot::new(b)?))).collect();
        let apart = runs.windows(2).all(|pair| u32::from(pair[0].1) + 1 < u32::from(pair[1].0));
        slots.filter(|_| apart && runs.iter().all(|(a, b)| a <= b)).map(SlotRanges)
    }

    /// The first and last slot of each range.
    pub fn runs(&self) -> &[(Slot, Slot)] {
        &self.0
    }

    pub fn iter(&self) -> impl Iterator<Item = Slot> {
        self.0.iter().flat_map(|(first, last)| (first.number()..=last.number()).filter_map(Slot::new))
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(|(first, last)| last.index() - first.index() + 1).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, slot: Slot) -> bool {
        let at = self.0.partition_point(|(first, _)| *first <= slot);
        at.checked_sub(1).is_some_and(|at| slot <= self.0[at].1)
    }
}

impl FromIterator<Slot> for SlotRanges {
    /// Accepts slots in any order, and duplicates.
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> SlotRanges {
        let mut held = vec![false; SLOTS as usize];
        slots.into_iter().for_each(|slot| held[slot.index()] = true);
        let mut runs: Vec<(Slot, Slot)> = Vec::new();
        for slot in Slot::all().filter(|slot| held[slot.index()]) {
            match runs.last_mut() {
                Some((_, last)) if last.number() + 1 == slot.number() => *last = slot,
                _ => runs.push((slot, slot)),
            }
        }
        SlotRanges(runs)
    }
}

impl fmt::Display for SlotRanges {
    /// Prints ranges as `0-99 105`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (first, last)) in self.0.iter().enumerate() {
            let gap = if at == 0 { "" } else { " " };
            if first == last { write!(f, "{gap}{first}")? } else { write!(f, "{gap}{first}-{last}")? }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(numbers: &[u16]) -> SlotRanges {
        numbers.iter().filter_map(|&number| Slot::new(number)).collect()
    }

    #[test]
    fn adjacent_slots_form_a_range() {
        let set = slots(&[7, 3, 1, 2, 16383, 3]);
        assert_eq!(set.to_string(), "1-3 7 16383");
        assert_eq!((set.len(), set.iter().count()), (5, 5));
        let holds = |number| set.contains(Slot::new(number).unwrap());
        assert_eq!([0, 1, 3, 4, 7, 8, 16383].map(holds), [false, true, true, false, true, false, true]);
        assert_eq!(slots(&[]).to_string(), "");
        assert_eq!(SlotRanges::all().to_string(), "0-16383");
    }

    #[test]
    fn ranges_from_outside_are_checked() {
        assert_eq!(SlotRanges::checked(&[(1, 3), (7, 7)]), Some(slots(&[1, 2, 3, 7])));
        for wrong in [&[(3, 1)][..], &[(0, 16384)], &[(1, 2), (3, 4)], &[(5, 6), (1, 2)], &[(1, 4), (2, 6)]] {
            assert_eq!(SlotRanges::checked(wrong), None, "{wrong:?}");
        }
    }
}
