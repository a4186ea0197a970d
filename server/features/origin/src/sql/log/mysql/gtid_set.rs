//! Sets of global transaction ids (GTIDs), in the notations of MySQL and MariaDB.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The numbers of transactions for each source: a server's UUID with a tag, or one of MariaDB's domains.
#[derive(Debug, Default)]
pub(super) struct GtidSet(BTreeMap<String, Vec<RangeInclusive<u64>>>);

impl GtidSet {
    /// Reads `uuid:1-5:7:tag:1,...`, where `#thread` may follow a number, or MariaDB's `domain-server-number,...`. The latter
    /// includes the earlier numbers of the domain.
    pub(super) fn parse(text: &str) -> Option<GtidSet> {
        let mut set = GtidSet::default();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let Some((uuid, rest)) = item.split_once(':') else {
                let (domain, rest) = item.split_once('-')?;
                set.add(domain, 0..=rest.split_once('-')?.1.parse().ok()?);
                continue;
            };
            let mut source = uuid.to_owned();
            for field in rest.split(':') {
                if field.starts_with(|first: char| first.is_ascii_digit()) {
                    let numbers = field.split('#').next()?;
                    let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
                    set.add(&source, first.parse().ok()?..=last.parse().ok()?);
                } else {
                    source = format!("{uuid}:{field}");
                }
            }
        }
        Some(set)
    }

    fn add(&mut self, source: &str, numbers: RangeInclusive<u64>) {
        self.0.entry(source.to_ascii_lowercase()).or_default().push(numbers);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The ranges of this set must be as long as possible, as servers print them.
    pub(super) fn contains(&self, other: &GtidSet) -> bool {
        other.ranges().all(|(source, it)| self.of(source).any(|own| own.start() <= it.start() && it.end() <= own.end()))
    }

    pub(super) fn intersects(&self, other: &GtidSet) -> bool {
        other.ranges().any(|(source, it)| self.of(source).any(|own| own.start() <= it.end() && it.start() <= own.end()))
    }

    fn ranges(&self) -> impl Iterator<Item = (&String, &RangeInclusive<u64>)> {
        self.0.iter().flat_map(|(source, ranges)| ranges.iter().map(move |range| (source, range)))
    }

    fn of(&self, source: &str) -> std::slice::Iter<'_, RangeInclusive<u64>> {
        self.0.get(source).map(Vec::as_slice).unwrap_or_default().iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(text: &str) -> GtidSet {
        GtidSet::parse(text).unwrap()
    }

    #[test]
    fn sets_of_mysql_have_holes_and_tags() {
        let executed = set("a-1:1-5:7:night:1-2,\nb-2:3");
        for inside in ["", "a-1:5", "A-1:7", "a-1:night:2", "a-1:2-4,b-2:3"] {
            assert!(executed.contains(&set(inside)), "{inside}");
        }
        for outside in ["a-1:6", "a-1:5-7", "a-1:night:3", "a-1:day:1", "c-3:1"] {
            assert!(!executed.contains(&set(outside)), "{outside}");
        }
        assert!(executed.intersects(&set("a-1:6#55:7#56")));
        assert!(!executed.intersects(&set("a-1:6#55")));
    }

    #[test]
    fn positions_of_mariadb_include_earlier_numbers() {
        let applied = set("0-1-38,7-2-4");
        assert!(applied.contains(&set("0-9-38,7-2-3")));
        assert!(!applied.contains(&set("0-1-39")));
        assert!(!applied.contains(&set("1-1-1")));
        assert!(GtidSet::parse("0-1").is_none());
    }
}
