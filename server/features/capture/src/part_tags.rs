//! The tags by which a changed row finds the keys that it cannot name.
//!
//! A database takes many spellings for one value: `007` for the integer 7, `Tea` for `tea`. A row may also tell only
//! some parts of a key. The tags depend on the parts alone, so a node that stores a key needs no catalog.
//!
//! | Tag | The part | Invalidated by |
//! |---|---|---|
//! | `1=tea` | has this [`fold`] | a row with such a value |
//! | `*=7.tea` | and all others have them | a row that tells all parts |
//! | `1#` | is not an integer in its shortest form, but may be read as one other than 0 | any row that is compared as an integer |
//! | `1!` | has no fold, so a collation may take it for anything | any row that is compared by a collation |
//! | `1?` | has one, but is not ASCII | any row whose collation is known only for ASCII |
//!
//! A key with one part needs no tag of the first kind if that is an integer or a UUID in its usual form, since a row
//! names it.

use crate::dependent::PartKind;
use crate::folding::fold;

/// The most tags that [`part_tags`] returns for each part.
pub const TAGS_PER_PART_MAX: usize = 4;
/// The longest of these tags, in bytes.
pub const PART_TAG_LEN_MAX: usize = 24 + FOLDED_LEN_MAX;
/// A longer value is hashed.
const FOLDED_LEN_MAX: usize = 16;

/// The tags of a key with these parts, which [`Affected::Tag`](crate::Affected::Tag) selects. They are ASCII.
pub fn part_tags(parts: &[(PartKind, &str)]) -> Vec<String> {
    let mut tags = Vec::new();
    for (part, &(kind, text)) in parts.iter().enumerate() {
        let is_text = kind == PartKind::Text;
        let has_fold = fold(text).is_some();
        if parts.len() > 1 || (is_text && has_fold && !is_integer(text) && !is_uuid(text)) {
            tags.push(value_tag(part, text));
        }
        if is_text && !is_integer(text) && begins_as_number(text) {
            tags.push(number_tag(part));
        }
        if !has_fold {
            tags.push(unfolded_tag(part));
        } else if !text.is_ascii() {
            tags.push(non_ascii_tag(part));
        }
    }
    if parts.len() > 1 && parts.iter().any(|(kind, _)| *kind == PartKind::Text) {
        tags.push(whole_tag(&parts.iter().map(|(_, text)| *text).collect::<Vec<_>>()));
    }
    tags
}

/// Parts count from 0 here, and from 1 in tags.
pub(crate) fn value_tag(part: usize, text: &str) -> String {
    format!("{}={}", part + 1, digest(text))
}

pub(crate) fn whole_tag(texts: &[&str]) -> String {
    let digests: Vec<String> = texts.iter().map(|text| digest(text)).collect();
    format!("*={}", shorten(digests.join(".")))
}

pub(crate) fn digest(text: &str) -> String {
    shorten(fold(text).unwrap_or_else(|| text.to_owned()))
}

/// A collision only selects more keys.
fn shorten(text: String) -> String {
    if text.is_ascii() && text.len() <= FOLDED_LEN_MAX { text } else { format!("{:016x}", stable_hash(&text)) }
}

/// FNV-1a, which is the same on all nodes and in all versions.
pub(crate) fn stable_hash(text: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    text.bytes().fold(0xcbf2_9ce4_8422_2325, step)
}

pub(crate) fn number_tag(part: usize) -> String {
    format!("{}#", part + 1)
}

pub(crate) fn non_ascii_tag(part: usize) -> String {
    format!("{}?", part + 1)
}

pub(crate) fn unfolded_tag(part: usize) -> String {
    format!("{}!", part + 1)
}

/// Whether the text is a 64-bit integer in its shortest form.
pub(crate) fn is_integer(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    (text == "0" || digits.starts_with(|first: char| matches!(first, '1'..='9'))) && text.parse::<i64>().is_ok()
}

/// Whether the text is a UUID in lower case, with hyphens.
pub(crate) fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'))
}

/// MySQL reads a number from the start of a text and ignores the rest.
fn begins_as_number(text: &str) -> bool {
    text.bytes().find(u8::is_ascii_alphanumeric).is_some_and(|first| first.is_ascii_digit())
}
