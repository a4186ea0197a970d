//! Compares what the source and the target do when they are full, by the fields of `INFO`. `CONFIG` may be disabled.

use larder_base::info::Info;
use larder_base::memory::rounded;

/// The keys that a `maxmemory-policy` may evict. Each variant includes the keys of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Evictable {
    Nothing,
    WithTtl,
    /// Also the strings that are no counters, and the keys under cache rules and origins.
    Cached,
    All,
}

impl Evictable {
    fn of(policy: &str) -> Option<Evictable> {
        match policy {
            "noeviction" => Some(Evictable::Nothing),
            "larder" => Some(Evictable::Cached),
            _ if policy.starts_with("volatile-") => Some(Evictable::WithTtl),
            _ if policy.starts_with("allkeys-") => Some(Evictable::All),
            _ => None,
        }
    }

    /// The keys that are included in `self`, but not in the smaller `other`.
    fn beyond(self, other: Evictable) -> &'static str {
        match (self, other) {
            (Evictable::All, Evictable::Nothing) => "any key",
            (Evictable::All, Evictable::WithTtl) => "keys without a TTL",
            (Evictable::All, _) => "collections and counters without a TTL",
            (Evictable::Cached, Evictable::Nothing) => "strings and keys with a TTL",
            (Evictable::Cached, _) => "strings without a TTL",
            (Evictable::WithTtl | Evictable::Nothing, _) => "keys with a TTL",
        }
    }
}

/// How a full target behaves differently from the source, and the remedy.
#[derive(Debug, PartialEq, Eq)]
pub enum PolicyFinding {
    /// Whether it matters depends on the application.
    Note(String),
    /// The keys or the evictions of the source show that it matters.
    Problem(String),
}

/// Compares a primary of the source with one of the target. `lasting_collections` counts the source's keys that are no
/// strings and have no TTL, such as job queues.
pub fn compare(source: &Info, target: &Info, lasting_collections: u64) -> Option<PolicyFinding> {
    if target.number("maxmemory") == 0 {
        return None;
    }
    let before = source.get("maxmemory_policy").unwrap_or("unknown");
    let after = target.get("maxmemory_policy").unwrap_or("unknown");
    let policies = format!("the source has maxmemory-policy {before}, and the target {after}");
    let (Some(by_source), Some(by_target)) = (Evictable::of(before), Evictable::of(after)) else {
        return Some(PolicyFinding::Note(format!("{policies}. Check that the target evicts no keys that you need")));
    };
    let remedy = format!("To prevent that, set maxmemory-policy {before} on the target");
    if by_target > by_source {
        let keys = by_target.beyond(by_source);
        let text = format!("{policies}. When it is full, the target may evict {keys}, which the source keeps");
        if by_target == Evictable::All && lasting_collections > 0 {
            let at_risk = format!("That includes collections without a TTL, such as job queues: {lasting_collections}");
            return Some(PolicyFinding::Problem(format!("{text}. {at_risk}. {remedy}")));
        }
        return Some(PolicyFinding::Note(format!("{text}. {remedy}")));
    }
    if by_target < by_source {
        let keys = by_source.beyond(by_target);
        let text = format!("{policies}. When it is full, the target may refuse writes where the source evicts {keys}");
        if by_target == Evictable::Nothing && source.number("evicted_keys") > 0 {
            return Some(PolicyFinding::Problem(format!("{text}. The source is evicting already. {remedy}")));
        }
        return Some(PolicyFinding::Note(format!("{text}. {remedy}")));
    }
    if by_target < Evictable::All && source.get("maxmemory") == Some("0") {
        let limit = rounded(target.number("maxmemory"));
        return Some(PolicyFinding::Note(format!(
            "the source has no maxmemory, and the target may refuse writes beyond {limit}. Raise its maxmemory if you need more"
        )));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(policy: &str, maxmemory: u64, evicted: u64) -> Info {
        Info::new(format!("maxmemory:{maxmemory}\nmaxmemory_policy:{policy}\nevicted_keys:{evicted}\n"))
    }

    #[test]
    fn different_policies_get_a_note_with_the_remedy() {
        for (before, after, effect) in [
            ("noeviction", "larder", "may evict strings and keys with a TTL,"),
            ("noeviction", "volatile-lru", "may evict keys with a TTL,"),
            ("volatile-ttl", "larder", "may evict strings without a TTL,"),
            ("volatile-lru", "allkeys-larder", "may evict keys without a TTL,"),
            ("allkeys-lru", "larder", "may refuse writes where the source evicts collections and counters"),
            ("larder", "noeviction", "may refuse writes where the source evicts strings"),
        ] {
            let found = compare(&server(before, 9, 0), &server(after, 9, 0), 0);
            let Some(PolicyFinding::Note(text)) = &found else { panic!("{before} {after}: {found:?}") };
            assert!(text.contains(effect) && text.ends_with(&format!("policy {before} on the target")), "{text}");
        }
    }

    #[test]
    fn endangered_queues_and_certain_refusals_are_problems() {
        let is_problem = |before, after| {
            matches!(compare(&server(before, 9, 5), &server(after, 9, 0), 3), Some(PolicyFinding::Problem(_)))
        };
        assert!(is_problem("noeviction", "allkeys-lru") && is_problem("allkeys-lru", "noeviction"));
        assert!(!is_problem("noeviction", "larder") && !is_problem("allkeys-lru", "larder"));
    }

    #[test]
    fn equal_effects_need_no_note() {
        assert_eq!(compare(&server("allkeys-lru", 0, 0), &server("allkeys-larder", 9, 0), 3), None);
        assert_eq!(compare(&server("noeviction", 9, 0), &server("allkeys-lru", 0, 0), 3), None);
        assert_eq!(compare(&server("noeviction", 9, 0), &server("noeviction", 9, 0), 3), None);
    }

    #[test]
    fn a_new_limit_and_an_unknown_policy_get_a_note() {
        for source in [server("noeviction", 0, 0), Info::new("")] {
            assert!(matches!(compare(&source, &server("noeviction", 9, 0), 0), Some(PolicyFinding::Note(_))));
        }
    }
}
