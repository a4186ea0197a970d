//! A hash tag for each slot.

use larder_wire::slot::{self, SLOTS};
use std::sync::LazyLock;

/// A hash tag for each slot: the first of its shortest texts of digits and lower-case letters, at most four characters
/// long.
///
/// The tags must be the same in all versions, as the names of stored filters contain them.
pub static SLOT_TAGS: LazyLock<Vec<[u8; TAG_MAX]>> = LazyLock::new(|| {
    const LETTERS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let (mut tags, mut missing) = (vec![[0; TAG_MAX]; SLOTS.into()], SLOTS);
    for len in 1..=TAG_MAX {
        for number in 0..LETTERS.len().pow(len as u32) {
            let mut tag = [0; TAG_MAX];
            let mut rest = number;
            for at in (0..len).rev() {
                tag[at] = LETTERS[rest % LETTERS.len()];
                rest /= LETTERS.len();
            }
            let known = &mut tags[slot::of(&tag[..len]).index()];
            if known[0] == 0 {
                *known = tag;
                missing -= 1;
            }
            if missing == 0 {
                return tags;
            }
        }
    }
    unreachable!("each slot has a text of four letters")
});

pub const TAG_MAX: usize = 4;

/// Computes the tags ahead of the first command that needs them. This takes some milliseconds.
pub fn prepare_slot_tags() {
    LazyLock::force(&SLOT_TAGS);
}
