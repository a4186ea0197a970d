//! Which keys a row is equal to, in `column = {part}`. The counterpart of `part_tags`.

use crate::catalog::{Dialect, Equality};
use crate::dependent::{Affected, PartKind};
use crate::part_tags::{is_integer, is_uuid, non_ascii_tag, number_tag, unfolded_tag, value_tag, whole_tag};

/// MySQL compares a text and an integer as floating-point numbers, which keep this many digits.
const EXACT_DIGITS_MAX: usize = 15;

/// The values of a part that may be equal to the value of a column.
pub(crate) enum Equals<'a> {
    Nothing,
    Anything,
    Spellings(Spellings<'a>),
}

/// Each equal value is in `named`, or is a variant, or has a tag of `unusual`.
pub(crate) struct Spellings<'a> {
    text: &'a str,
    /// Never empty.
    named: Vec<String>,
    /// Whether other texts with the same fold may be equal.
    has_variants: bool,
    unusual: Vec<String>,
}

/// Whether the value of such a column can tell anything about such a part.
pub(crate) fn is_comparable(kind: PartKind, equality: Equality) -> bool {
    !matches!(
        (kind, equality),
        (_, Equality::Unknown) | (PartKind::Integer, Equality::Uuid) | (PartKind::Uuid, Equality::Integer)
    )
}

/// Whether no value of such a column is equal to [`Equals::Anything`].
pub(crate) fn always_narrows(dialect: Dialect, kind: PartKind, equality: Equality) -> bool {
    match (kind, equality) {
        (PartKind::Text, Equality::Integer) | (PartKind::Integer, Equality::Bytes) => dialect != Dialect::Mysql,
        _ => equality <= Equality::Bytes && is_comparable(kind, equality),
    }
}

/// What the value of a column says about a part, which counts from 0.
pub(crate) fn equals(dialect: Dialect, part: usize, kind: PartKind, equality: Equality, value: &[u8]) -> Equals<'_> {
    let Ok(text) = str::from_utf8(value) else { return Equals::Anything };
    let spellings = |has_variants: bool, unusual: Option<String>| {
        Equals::Spellings(Spellings {
            text,
            named: vec![text.to_owned()],
            has_variants,
            unusual: Vec::from_iter(unusual),
        })
    };
    let exact_or = |is_exact: bool, otherwise| if is_exact { spellings(false, None) } else { otherwise };
    let is_mysql = dialect == Dialect::Mysql;
    match (kind, equality) {
        (PartKind::Integer, Equality::Integer) => exact_or(is_wide_integer(text), Equals::Anything),
        // MySQL reads every text that does not begin as a number as 0.
        (PartKind::Text, Equality::Integer) if is_wide_integer(text) && !(is_mysql && text == "0") => {
            spellings(false, Some(number_tag(part)))
        }
        (PartKind::Uuid, Equality::Uuid) => exact_or(is_uuid(text), Equals::Anything),
        (PartKind::Text, Equality::Uuid) if is_uuid(text) => spellings(true, None),
        (PartKind::Integer, _) if is_mysql && equality.is_text() => {
            exact_or(is_integer(text) && text.len() <= EXACT_DIGITS_MAX, Equals::Anything)
        }
        (PartKind::Integer, Equality::Bytes) => exact_or(is_integer(text), Equals::Nothing),
        (PartKind::Uuid, Equality::Bytes) => exact_or(is_uuid(text), Equals::Nothing),
        (PartKind::Text, Equality::Bytes) => spellings(false, None),
        (_, Equality::Folded | Equality::FoldedAscii) => collated(part, kind, equality, text),
        _ => Equals::Anything,
    }
}

/// An unsigned column has integers beyond those of parts.
fn is_wide_integer(text: &str) -> bool {
    is_integer(text) || (text.starts_with(['1', '9']) && text.parse::<u64>().is_ok())
}

/// Keys that are integers or UUIDs may have no tags, so those with the letters and digits of the text are named.
fn collated(part: usize, kind: PartKind, equality: Equality, text: &str) -> Equals<'_> {
    let is_text = kind == PartKind::Text;
    let Some(folded) = equality.class_of(text) else { return Equals::Anything };
    let mut named = Vec::new();
    if is_text {
        named.push(text.to_owned());
    }
    if kind != PartKind::Uuid && folded.starts_with(|first: char| first.is_ascii_digit()) {
        named.extend([folded.clone(), format!("-{folded}")].into_iter().filter(|it| is_integer(it)));
    }
    if kind != PartKind::Integer && folded.len() == 32 && folded.is_ascii() {
        let uuid = [&folded[..8], &folded[8..12], &folded[12..16], &folded[16..20], &folded[20..]].join("-");
        if is_uuid(&uuid) {
            named.push(uuid);
        }
    }
    if named.is_empty() {
        return Equals::Nothing;
    }
    let mut unusual = Vec::from_iter(is_text.then(|| unfolded_tag(part)));
    unusual.extend((is_text && equality == Equality::FoldedAscii).then(|| non_ascii_tag(part)));
    Equals::Spellings(Spellings { text, named, has_variants: is_text, unusual })
}

/// Selects the keys whose parts have these spellings. A part without any may be anything.
pub(crate) fn select(kinds: &[PartKind], parts: &[Option<Spellings<'_>>], may_be_new: bool, out: &mut Vec<Affected>) {
    let key = |parts: Vec<String>| Affected::Key { parts, may_be_new };
    if let [Some(only)] = parts {
        out.extend(only.named.iter().map(|text| key(vec![text.clone()])));
        if only.has_variants {
            out.push(Affected::Tag(value_tag(0, only.text)));
        }
        out.extend(only.unusual.iter().cloned().map(Affected::Tag));
        return;
    }
    let told: Vec<&Spellings<'_>> = parts.iter().flatten().collect();
    if told.len() == parts.len() {
        out.push(key(told.iter().filter_map(|it| it.named.first().cloned()).collect()));
        let is_exact = told.iter().all(|it| it.named.len() == 1 && !it.has_variants);
        if is_exact || kinds.contains(&PartKind::Text) {
            if !is_exact {
                out.push(Affected::Tag(whole_tag(&told.iter().map(|it| it.text).collect::<Vec<_>>())));
            }
            out.extend(told.iter().flat_map(|it| it.unusual.clone()).map(Affected::Tag));
            return;
        }
    }
    // Any one part is enough. Later parts tend to be more specific.
    match parts.iter().enumerate().rev().find_map(|(part, it)| Some((part, it.as_ref()?))) {
        Some((part, last)) => {
            out.push(Affected::Tag(value_tag(part, last.text)));
            out.extend(last.unusual.iter().cloned().map(Affected::Tag));
        }
        None => out.push(Affected::All),
    }
}
