//! The patterns of `BY` and `GET`: they map an element to the value of another key.

use larder_engine::Engine;
use larder_request::reply::Reply;
use larder_store::{CacheEntry, LockedKeys};
use larder_types::element::Element;
use larder_types::hash::Hash;
use larder_wire::slot;

/// What a pattern refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SortPattern<'a> {
    /// `#`: the element itself.
    Element,
    /// A pattern without a star, which refers to nothing.
    NoStar,
    /// The key with the element in place of the star, or a field of that key if it is a hash.
    Key { before: &'a [u8], after: &'a [u8], field: Option<&'a [u8]> },
}

/// The slot of all keys that match a pattern, or `None` if it depends on the element.
pub(super) fn slot(pattern: &[u8]) -> Option<u16> {
    let Some(star) = pattern.iter().position(|&byte| byte == b'*') else {
        return Some(slot::of(pattern).number());
    };
    let before = &pattern[..star];
    // The part before the star decides the slot only if it contains a complete hash tag.
    let is_fixed = slot::hashed_part(before).len() < before.len();
    is_fixed.then(|| slot::of(before).number())
}

impl<'a> SortPattern<'a> {
    /// Parses a pattern such as `weight_*` or `user_*->age`. The field starts after the first `->` that follows the
    /// star. A `->` at the end belongs to the key.
    pub(super) fn parse(text: &'a [u8]) -> SortPattern<'a> {
        if text == b"#" {
            return SortPattern::Element;
        }
        let Some(star) = text.iter().position(|&byte| byte == b'*') else { return SortPattern::NoStar };
        let (before, after) = (&text[..star], &text[star + 1..]);
        match after.windows(2).position(|pair| pair == b"->") {
            Some(arrow) if arrow + 2 < after.len() => {
                SortPattern::Key { before, after: &after[..arrow], field: Some(&after[arrow + 2..]) }
            }
            _ => SortPattern::Key { before, after, field: None },
        }
    }

    /// Looks up the value for an element. Counts as a read of that key. `name` is a reusable buffer for the key.
    pub(super) fn resolve<'f>(
        self,
        keys: &'f mut LockedKeys<'_>,
        engine: &Engine,
        element: &'f [u8],
        name: &mut Vec<u8>,
    ) -> Option<PatternValue<'f>> {
        let (before, after, field) = match self {
            SortPattern::Element => return Some(PatternValue::Element(Element::Text(element))),
            SortPattern::NoStar => return None,
            SortPattern::Key { before, after, field } => (before, after, field),
        };
        name.clear();
        [before, element, after].into_iter().for_each(|part| name.extend_from_slice(part));
        let now = keys.context().expiry_now_ms();
        let entry = keys.get(engine.store.key(name))?;
        match field {
            Some(field) => {
                entry.collection::<Hash>().ok()?.get(field, now).map(|entry| PatternValue::Element(entry.value))
            }
            None => entry.object().is_none().then_some(PatternValue::String(entry)),
        }
    }
}

/// The value that a pattern refers to.
pub(super) enum PatternValue<'a> {
    String(CacheEntry<'a>),
    Element(Element<'a>),
}

impl PatternValue<'_> {
    pub(super) fn reply(self, reply: &mut Reply) {
        match self {
            PatternValue::String(entry) => reply.string(entry),
            PatternValue::Element(element) => reply.element(element),
        }
    }

    pub(super) fn append_to(self, text: &mut Vec<u8>) {
        match self {
            PatternValue::String(entry) => entry.value().append_to(text),
            PatternValue::Element(element) => {
                text.extend_from_slice(element.text(&mut larder_base::number::Digits::new()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_field_follows_the_first_arrow_after_the_star() {
        let key = |before: &'static str, after: &'static str, field: Option<&'static str>| SortPattern::Key {
            before: before.as_bytes(),
            after: after.as_bytes(),
            field: field.map(str::as_bytes),
        };
        for (text, pattern) in [
            ("#", SortPattern::Element),
            ("##", SortPattern::NoStar),
            ("", SortPattern::NoStar),
            ("a->b", SortPattern::NoStar),
            ("*", key("", "", None)),
            ("w_*", key("w_", "", None)),
            ("w_*_x", key("w_", "_x", None)),
            ("w_**", key("w_", "*", None)),
            ("w_*->f", key("w_", "", Some("f"))),
            ("w_*_x->f->g", key("w_", "_x", Some("f->g"))),
            ("w->f*", key("w->f", "", None)),
            ("w_*->", key("w_", "->", None)),
        ] {
            assert_eq!(SortPattern::parse(text.as_bytes()), pattern, "{text}");
        }
    }
}
