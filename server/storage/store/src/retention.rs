//! Which keys can be loaded again, and may therefore be dropped.
//!
//! The default eviction policy and warm starts share this definition. It needs no history of a key, so it gives the same
//! answer after a restart and on a replica.

use super::policy::Eviction;
use super::record::ValueRef;
use super::store::Store;
use super::stripe::CacheEntry;
use larder_types::hll;
use larder_types::object::Object;

/// Whether the node may drop a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// The application or an origin loads the key again if it is missing.
    Cached,
    /// The key may be the only copy of its data, like a job queue or a counter.
    Kept,
}

/// What decides on the retention of a key, apart from rules and the policy.
#[derive(Clone, Copy)]
pub struct KeyFacts<'a> {
    pub key: &'a [u8],
    pub has_ttl: bool,
    pub value: ValueFacts<'a>,
}

/// The part of a value that its retention depends on.
#[derive(Clone, Copy)]
pub enum ValueFacts<'a> {
    /// A string, or at least its first 64 bytes.
    String(&'a [u8]),
    Collection(&'a Object),
}

/// A longer text is not taken for a number. It has room for all digits that `INCRBYFLOAT` computes.
const NUMBER_LEN_MAX: usize = 48;

impl Retention {
    /// The retention of a key. `by_rule` is what the rule or origin that covers the key says, if anything.
    pub fn of(facts: KeyFacts<'_>, by_rule: Option<Retention>, eviction: Eviction) -> Retention {
        if let Some(retention) = by_rule {
            return retention;
        }
        let is_cached = facts.has_ttl
            || match facts.value {
                ValueFacts::String(string) => {
                    eviction != Eviction::NoEviction && !eviction.volatile_only() && !is_counter(string)
                }
                // A hash in which every field has a TTL expires as a whole.
                ValueFacts::Collection(Object::Hash(hash)) => hash.len_at(u64::MAX) == 0,
                ValueFacts::Collection(_) => false,
            };
        if is_cached { Retention::Cached } else { Retention::Kept }
    }
}

/// Whether `INCR`, `INCRBYFLOAT` or `PFADD` may have produced a string, and would continue differently without it.
/// They take a missing key for 0, which is also what WordPress caches for every path that does not exist.
fn is_counter(string: &[u8]) -> bool {
    is_number(string) && string != b"0" || string.starts_with(hll::MAGIC)
}

/// Whether a text is a decimal number without an exponent, as counters write it.
fn is_number(text: &[u8]) -> bool {
    let is_digits = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    text.len() <= NUMBER_LEN_MAX && unsigned.splitn(2, |byte| *byte == b'.').all(is_digits)
}

impl<'a> CacheEntry<'a> {
    pub(super) fn is_counter(self) -> bool {
        matches!(self.facts().value, ValueFacts::String(string) if is_counter(string))
    }

    pub(super) fn facts(self) -> KeyFacts<'a> {
        let value = match self.value() {
            ValueRef::Bytes(bytes) => ValueFacts::String(bytes),
            ValueRef::Pieces(pieces) => ValueFacts::String(pieces.first_slice()),
            // Counters are never compressed.
            ValueRef::Compressed(_) => ValueFacts::String(b""),
            ValueRef::Int(0) => ValueFacts::String(b"0"),
            // All other integers have the same retention.
            ValueRef::Int(_) => ValueFacts::String(b"1"),
            ValueRef::Object(object) => ValueFacts::Collection(object),
        };
        KeyFacts { key: self.key(), has_ttl: self.expiry().is_some(), value }
    }
}

impl Store {
    /// The retention of a key under the rules and the policy in force. Locks no stripe.
    pub fn retention(&self, facts: KeyFacts<'_>) -> Retention {
        let by_rule = self.tenants.lock().as_ref().and_then(|tenants| tenants.retention(facts.key));
        Retention::of(facts, by_rule, self.eviction())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_types::list::List;
    use larder_types::object::CollectionType;

    #[test]
    fn counters_are_numbers_and_hyperloglogs() {
        for counter in ["1", "-17", "3.25", "-0.5", "18446744073709551615", "HYLL\u{1}"] {
            assert!(is_counter(counter.as_bytes()), "{counter}");
        }
        for other in ["", "0", "-", ".", "1.", "1.2.3", "1e5", "inf", "i:5;", "0.1 1700000000", &"1".repeat(64)] {
            assert!(!is_counter(other.as_bytes()), "{other}");
        }
    }

    #[test]
    fn a_rule_decides_before_the_ttl_and_the_ttl_before_the_value() {
        use Retention::{Cached, Kept};
        let list = List::empty().into_object();
        let facts = |has_ttl, value| KeyFacts { key: b"k", has_ttl, value };
        let text = ValueFacts::String(b"text");
        let queue = ValueFacts::Collection(&list);
        for eviction in Eviction::ALL {
            assert_eq!(Retention::of(facts(true, text), Some(Kept), eviction), Kept);
            assert_eq!(Retention::of(facts(false, queue), Some(Cached), eviction), Cached);
            assert_eq!(Retention::of(facts(true, queue), None, eviction), Cached);
            assert_eq!(Retention::of(facts(false, queue), None, eviction), Kept);
            assert_eq!(Retention::of(facts(false, ValueFacts::String(b"5")), None, eviction), Kept);
            let keeps_strings = eviction.name() == "noeviction" || eviction.name().starts_with("volatile-");
            assert_eq!(Retention::of(facts(false, text), None, eviction), if keeps_strings { Kept } else { Cached });
        }
    }
}
