//! Random joins and changes, compared with a naive evaluation: a key whose result changes must be selected.
//!
//! A key keeps the read set of its load until it is selected.

use super::{catalog, change, effects_of, is_selected, plan_of, query};
use crate::{Affected, Dialect, PartKind, ReadSetQuery, ReadSets, UNRECORDED_TAG};
use larder_testing::{Random, seeds};
use std::slice::Iter;

type Value = Option<u64>;
type Row = Vec<Value>;

/// The columns of the join. Those of `t` come first.
const COLUMNS: [&str; 6] = ["t.id", "t.x", "t.y", "u.id", "u.t_id", "u.z"];
const VALUES: [&str; 3] = ["0", "1", "2"];
const JOINS: [&str; 4] = ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"];

fn random_row(random: &mut Random) -> Row {
    (0..3).map(|_| Some(random.below(4) as u64).filter(|it| *it < 3)).collect()
}

fn random_condition(random: &mut Random) -> Condition {
    let equalities = (0..=random.below(2)).map(|_| (random.below(6), random.below(10))).collect();
    Condition { equalities, is_any: random.below(6) == 0 }
}

/// Each equality has a column, and a column or, from 6 on, a part.
struct Condition {
    equalities: Vec<(usize, usize)>,
    is_any: bool,
}

impl Condition {
    fn sql(&self) -> String {
        let side = |at: usize| COLUMNS.get(at).map_or_else(|| format!("${}", at % 2 + 1), |it| (*it).to_owned());
        let all: Vec<String> = self.equalities.iter().map(|&(a, b)| format!("{} = {}", side(a), side(b))).collect();
        all.join(if self.is_any { " OR " } else { " AND " })
    }

    fn holds(&self, row: &[Value], key: [usize; 2]) -> bool {
        let side = |at: usize| row.get(at).copied().unwrap_or(Some(key[at % 2] as u64));
        let mut results = self.equalities.iter().map(|&(a, b)| side(a).is_some() && side(a) == side(b));
        if self.is_any { results.any(|it| it) } else { results.all(|it| it) }
    }
}

struct Join {
    kind: usize,
    on: Condition,
    filter: Condition,
    output: usize,
    /// `t` is a subquery with this limit, unless it is 0.
    limit: usize,
}

impl Join {
    fn sql(&self) -> String {
        let left = match self.limit {
            0 => "(SELECT * FROM t) t".to_owned(),
            limit => format!("(SELECT * FROM t ORDER BY 1 NULLS FIRST, 2 NULLS FIRST, 3 NULLS FIRST LIMIT {limit}) t"),
        };
        let join = JOINS[self.kind];
        format!("SELECT {} FROM {left} {join} u ON {} WHERE {}", COLUMNS[self.output], self.on.sql(), self.filter.sql())
    }

    fn result(&self, tables: &[Vec<Row>; 2], key: [usize; 2]) -> Vec<Value> {
        let mut left = tables[0].clone();
        if self.limit > 0 {
            left.sort();
            left.truncate(self.limit);
        }
        let right = &tables[1];
        let pair = |a: &[Value], b: &[Value]| [a, b].concat();
        let fits = |a: &[Value], b: &[Value]| self.on.holds(&pair(a, b), key);
        let mut rows = Vec::new();
        for a in &left {
            rows.extend(right.iter().filter(|b| fits(a, b)).map(|b| pair(a, b)));
            if matches!(self.kind, 1 | 3) && !right.iter().any(|b| fits(a, b)) {
                rows.push(pair(a, &[None; 3]));
            }
        }
        if self.kind >= 2 {
            rows.extend(right.iter().filter(|b| !left.iter().any(|a| fits(a, b))).map(|b| pair(&[None; 3], b)));
        }
        let kept = rows.iter().filter(|row| self.filter.holds(row, key));
        let mut values: Vec<Value> = kept.map(|row| row[self.output]).collect();
        values.sort();
        values
    }
}

fn text(row: Option<&Row>) -> String {
    let cell = |value: &Value| value.map_or_else(|| "-".to_owned(), |number| number.to_string());
    row.map(|row| row.iter().map(cell).collect::<Vec<_>>().join(",")).unwrap_or_default()
}

/// Evaluates comparisons with `=` and `IN`, which `AND` and `OR` join from left to right, up to the end of their parentheses.
fn holds(words: &mut Iter<'_, &str>, value_of: &dyn Fn(&str) -> Value) -> bool {
    let mut result = true;
    let mut is_or = false;
    loop {
        let term = match *words.next().unwrap() {
            "(" => holds(words, value_of),
            "true" => true,
            column => {
                let operand = if words.next() == Some(&"IN") {
                    words.take(3).collect::<Vec<_>>()[1]
                } else {
                    words.next().unwrap()
                };
                value_of(column).is_some() && value_of(column) == value_of(operand)
            }
        };
        result = if is_or { result || term } else { result && term };
        match words.next() {
            Some(&operator @ ("AND" | "OR")) => is_or = operator == "OR",
            _ => return result,
        }
    }
}

/// Runs the query for a read set, and returns the tags.
fn read_tags(query: &ReadSetQuery, tables: &[Vec<Row>; 2], key: [usize; 2], count_max: usize) -> Vec<String> {
    let mut sets = ReadSets::new(query, &[]);
    let sql = query.sql.replace(['"', '\0'], "").replace('(', " ( ").replace(')', " ) ");
    for (set, select) in sql.split(" UNION ALL ").enumerate() {
        let words: Vec<&str> = select.split_whitespace().skip(1).collect();
        // The names and values of the columns of the occurrences so far.
        let mut names: Vec<String> = Vec::new();
        let mut rows: Vec<Row> = vec![Vec::new()];
        let place = |names: &[String], name: &str| names.iter().position(|it| it == name).unwrap();
        for (at, word) in words.iter().enumerate() {
            if matches!(*word, "FROM" | "JOIN") {
                let table = usize::from(words[at + 1] == "shop.u");
                let alias = words[at + 2];
                names.extend(COLUMNS[3 * table..][..3].iter().map(|column| format!("{alias}{}", &column[1..])));
                rows = rows.iter().flat_map(|a| tables[table].iter().map(|b| [&a[..], b].concat())).collect();
            } else if matches!(*word, "ON" | "WHERE") {
                rows.retain(|row| {
                    let value_of = |name: &str| match name.parse::<usize>() {
                        Ok(part) => Some(key[part - 1] as u64),
                        Err(_) => row[place(&names, name)],
                    };
                    holds(&mut words[at + 1..].iter(), &value_of)
                });
            }
        }
        let column = place(&names, words[7].trim_end_matches("::text"));
        for row in rows {
            sets.add_row(set, b"", row[column].map(|value| VALUES[value as usize].as_bytes()));
        }
    }
    sets.tags(0, count_max).map_or_else(|| vec![UNRECORDED_TAG.to_owned()], |(tags, _)| tags)
}

#[test]
fn a_changed_result_is_selected() {
    let mut by_parts = 0;
    let mut by_read_sets = 0;
    for seed in seeds(2000) {
        let mut random = Random::new(seed);
        let mut catalog = catalog();
        let logs_old_rows = random.percent(50);
        catalog.relations.values_mut().for_each(|relation| relation.logs_old_rows = logs_old_rows);
        let join = Join {
            kind: random.below(4),
            on: random_condition(&mut random),
            filter: random_condition(&mut random),
            output: random.below(6),
            limit: random.below(6).saturating_sub(3),
        };
        let kind = [PartKind::Integer, PartKind::Text][random.below(2)];
        let sql = join.sql();
        let plan = plan_of(Dialect::Postgres, &catalog, query(&sql, &[kind; 2]));
        assert_eq!(plan.problem(0), None, "{sql}");
        let count_max = random.below(8);
        let of_sets = plan.read_set_query(0);
        let load =
            |tables: &[Vec<Row>; 2], key| of_sets.iter().flat_map(|it| read_tags(it, tables, key, count_max)).collect();
        let new_row = |random: &mut Random| {
            let mut row = random_row(random);
            row[0] = row[0].or((!logs_old_rows).then_some(0));
            row
        };
        let mut tables: [Vec<Row>; 2] = [(); 2].map(|()| (0..3).map(|_| new_row(&mut random)).collect());
        let keys = (0..9).map(|number| [number / 3, number % 3]);
        let mut keys: Vec<([usize; 2], Vec<String>)> = keys.map(|key| (key, load(&tables, key))).collect();
        for _ in 0..8 {
            let before = tables.clone();
            let table = random.below(2);
            let at = random.below(5);
            let old = (at < tables[table].len()).then(|| tables[table].remove(at));
            let mut new = old.clone().unwrap_or_else(|| new_row(&mut random));
            let column = random.below(3);
            new[column] = new_row(&mut random)[column];
            let new = (old.is_none() || random.below(4) > 0).then_some(new);
            tables[table].extend(new.clone());
            let mut old = text(old.as_ref());
            if !logs_old_rows && !old.is_empty() {
                old.replace_range(1.., ",?,?");
            }
            let logged = change(&catalog, ["t", "u"][table], &old, &text(new.as_ref()));
            let affected = effects_of(&plan, &logged).into_affected();
            for (key, tags) in &mut keys {
                let has_parts = is_selected(&affected, &key.map(|value| (kind, VALUES[value])));
                let has_tag = tags.iter().any(|tag| affected.contains(&(0, Affected::Tag(tag.clone()))));
                if join.result(&before, *key) != join.result(&tables, *key) {
                    assert!(has_parts || has_tag, "seed {seed}: {sql} for {key:?} with {tags:?} after {logged:?}");
                    by_parts += usize::from(has_parts && !affected.contains(&(0, Affected::All)));
                    by_read_sets += usize::from(!has_parts);
                }
                if has_parts || has_tag {
                    *tags = load(&tables, *key);
                }
            }
        }
    }
    assert!(by_parts > 50 && by_read_sets > 50, "{by_parts} selected by their parts, {by_read_sets} by read sets");
}
