//! What a load has read beyond the parts of its key, and the tags by which a changed row finds it.
//!
//! A track's key does not tell its album. So a load first runs a [`ReadSetQuery`], which returns numbered *sets* of values:
//! those of a column that leads to another table, or the ids of rows whose old values the log lacks.
//!
//! | Tag | Set 2 of the key | Invalidated by |
//! |---|---|---|
//! | `j2=37` | has this value | a row with that value |
//! | `j2/4=2`, `j2/8=0` | has an integer in this range of 16 or 256 | a row with such a value |
//! | `j2*` | has too many values | any row that the set stands for |
//! | `~` | is not known, as for a value that a client has written | any row that any set stands for |
//!
//! The sets need not come from the snapshot of the value. If a row that they cover changes after the load has begun,
//! the value is invalidated anyway. But they must be read first, or a row that has just stopped matching would be left out.

use crate::catalog::Equality;
use crate::part_tags::digest;
use std::collections::{BTreeSet, HashMap};

/// The tag of a key without a read set.
pub const UNRECORDED_TAG: &str = "~";
/// How many of the lowest bits of an integer a tag may leave out.
const SHIFTS: [u32; 3] = [0, 4, 8];
/// The most rows that the query returns for each set of one key, and for each set of several.
const ROWS_MAX: usize = 1024;
const BULK_ROWS_MAX: usize = 32_768;

/// The query for the read sets of a rule. Its columns are the number of a set, the part of the key, and a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadSetQuery {
    /// The number of a part between two zero bytes stands for its values. Number 0 stands for the limit of rows.
    pub sql: String,
    /// How the values of each set are compared.
    pub equalities: Vec<Equality>,
    /// How the part is compared, if one query can serve several keys.
    pub grouping: Option<Equality>,
}

/// The tags that a row with this value invalidates. `None` if it may be equal to anything.
#[cfg(feature = "sql")]
pub(crate) fn tags_of_change(set: usize, equality: Equality, value: &[u8]) -> Option<Vec<String>> {
    let class = equality.class_of(str::from_utf8(value).ok()?)?;
    let of_value = SHIFTS.iter().filter_map(|shift| tag(set, equality, &class, *shift));
    Some(of_value.chain([tag_of_any(set), UNRECORDED_TAG.to_owned()]).collect())
}

fn tag(set: usize, equality: Equality, class: &str, shift: u32) -> Option<String> {
    match (equality, shift) {
        (Equality::Integer, 0) => Some(format!("j{set}={class}")),
        (Equality::Integer, _) => Some(format!("j{set}/{shift}={}", class.parse::<i128>().ok()? >> shift)),
        (_, 0) => Some(format!("j{set}={}", digest(class))),
        _ => None,
    }
}

fn tag_of_any(set: usize) -> String {
    format!("j{set}*")
}

/// How well the tags of a key stand for its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Width {
    Exact,
    /// Some stand for ranges of integers.
    Ranges,
    /// Some stand for whole tables.
    Tables,
    /// All do, so the key is no better off than one without a read set.
    Whole,
}

/// The values of each set. `None` if they may be any.
type Sets = Vec<Option<BTreeSet<String>>>;

/// Collects the rows of a [`ReadSetQuery`] for one key or several.
pub struct ReadSets<'a> {
    query: &'a ReadSetQuery,
    /// For each key, the class of its part. One key alone has the empty one.
    classes: Vec<Option<String>>,
    by_class: HashMap<String, Sets>,
    /// For each set, how many rows have come.
    rows: Vec<usize>,
}

impl<'a> ReadSets<'a> {
    /// `parts` has the only part of each key, or is empty for one key with any parts.
    pub fn new(query: &'a ReadSetQuery, parts: &[&str]) -> ReadSets<'a> {
        let mut classes: Vec<_> = parts.iter().map(|part| query.grouping?.class_of(part)).collect();
        classes.extend(parts.is_empty().then(|| Some(String::new())));
        let empty = |class: &String| (class.clone(), vec![Some(BTreeSet::new()); query.equalities.len()]);
        let by_class = classes.iter().flatten().map(empty).collect();
        ReadSets { query, classes, by_class, rows: vec![0; query.equalities.len()] }
    }

    /// The limit of rows for the query.
    pub fn rows_max(&self) -> usize {
        BULK_ROWS_MAX.min(ROWS_MAX * self.classes.len())
    }

    /// Whether the query can tell anything about any of the keys.
    pub fn is_useful(&self) -> bool {
        !self.by_class.is_empty()
    }

    pub fn add_row(&mut self, set: usize, part: &[u8], value: Option<&[u8]>) {
        let class_of = |equality: Equality, bytes| equality.class_of(str::from_utf8(bytes).ok()?);
        let Some(equality) = self.query.equalities.get(set) else { return self.by_class.clear() };
        self.rows[set] += 1;
        let is_cut = self.rows[set] >= self.rows_max();
        let class = match &self.classes[..] {
            [only] => only.clone(),
            _ => self.query.grouping.and_then(|grouping| class_of(grouping, part)),
        };
        match (class.and_then(|class| self.by_class.get_mut(&class)).filter(|_| !is_cut), value) {
            (None, _) => self.by_class.values_mut().for_each(|sets| sets[set] = None),
            (Some(sets), Some(value)) => match (&mut sets[set], class_of(*equality, value)) {
                (Some(values), Some(class)) => _ = values.insert(class),
                (values, _) => *values = None,
            },
            (Some(_), None) => {}
        }
    }

    /// At most `count_max` tags for the key at a place. `None` without a read set.
    pub fn tags(&self, key: usize, count_max: usize) -> Option<(Vec<String>, Width)> {
        let sets = self.by_class.get(self.classes.get(key)?.as_ref()?)?;
        let coarsen = |set: usize, level: usize| -> Option<BTreeSet<String>> {
            let shift = *SHIFTS.get(level)?;
            sets[set].as_ref()?.iter().map(|class| tag(set, self.query.equalities[set], class, shift)).collect()
        };
        let mut levels = vec![0; sets.len()];
        let mut tags: Sets = (0..sets.len()).map(|set| coarsen(set, 0)).collect();
        let count = |tags: &Option<BTreeSet<String>>| tags.as_ref().map_or(1, BTreeSet::len);
        while tags.iter().map(count).sum::<usize>() > count_max {
            let largest = (0..sets.len()).max_by_key(|set| count(&tags[*set])).filter(|set| count(&tags[*set]) > 1)?;
            levels[largest] += 1;
            tags[largest] = coarsen(largest, levels[largest]);
        }
        let width = if tags.iter().all(Option::is_none) {
            Width::Whole
        } else if tags.contains(&None) {
            Width::Tables
        } else if levels.iter().any(|level| *level > 0) {
            Width::Ranges
        } else {
            Width::Exact
        };
        let each =
            tags.into_iter().enumerate().flat_map(|(set, tags)| tags.unwrap_or_else(|| [tag_of_any(set)].into()));
        Some((each.collect(), width))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query() -> ReadSetQuery {
        let equalities = vec![Equality::Integer, Equality::Folded];
        ReadSetQuery { sql: String::new(), equalities, grouping: Some(Equality::Folded) }
    }

    fn text(sets: &ReadSets<'_>, key: usize, count_max: usize) -> String {
        sets.tags(key, count_max).map_or_else(|| UNRECORDED_TAG.to_owned(), |(tags, _)| tags.join(" "))
    }

    #[test]
    fn the_largest_set_gives_way_first() {
        let query = query();
        let mut sets = ReadSets::new(&query, &[]);
        for (set, value) in [(0, "0017"), (0, "18"), (0, "40"), (0, "-1"), (1, "Téa"), (1, "tea")] {
            sets.add_row(set, b"", Some(value.as_bytes()));
        }
        sets.add_row(0, b"", None);
        let expected = [
            "j0=-1 j0=17 j0=18 j0=40 j1=tea",
            "j0/4=-1 j0/4=1 j0/4=2 j1=tea",
            "j0/8=-1 j0/8=0 j1=tea",
            "j0* j1=tea",
            "~",
        ];
        assert_eq!([5, 4, 3, 2, 1].map(|count_max| text(&sets, 0, count_max)), expected);
        (0..ROWS_MAX).for_each(|_| sets.add_row(1, b"", None));
        assert_eq!(text(&sets, 0, 2), "j0* j1*");
    }

    #[test]
    fn the_rows_of_several_keys_go_to_all_that_may_be_equal() {
        let query = query();
        let mut sets = ReadSets::new(&query, &["tea", "Tea", "oats", "٣"]);
        sets.add_row(0, b"TEA", Some(b"1"));
        assert_eq!([0, 1, 2, 3].map(|key| text(&sets, key, 9)), ["j0=1", "j0=1", "", "~"]);
        sets.add_row(1, b"other", Some(b"a"));
        assert_eq!(text(&sets, 2, 9), "j1*");
    }
}
