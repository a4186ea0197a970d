//! Random joins and changes, compared with a naive evaluation: a key whose result changes must be selected.

use super::{catalog, change, effects_of, is_selected, plan_of, query};
use crate::{Affected, Dialect, PartKind};
use larder_testing::{Random, seeds};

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

#[test]
fn a_changed_result_is_selected() {
    let catalog = catalog();
    let mut narrow_hits = 0;
    for seed in seeds(500) {
        let mut random = Random::new(seed);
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
        let mut tables: [Vec<Row>; 2] = [(); 2].map(|()| (0..3).map(|_| random_row(&mut random)).collect());
        for _ in 0..8 {
            let before = tables.clone();
            let table = random.below(2);
            let at = random.below(5);
            let old = (at < tables[table].len()).then(|| tables[table].remove(at));
            let mut new = old.clone().unwrap_or_else(|| random_row(&mut random));
            new[random.below(3)] = random_row(&mut random)[0];
            let new = (old.is_none() || random.below(4) > 0).then_some(new);
            tables[table].extend(new.clone());
            let logged = change(&catalog, ["t", "u"][table], &text(old.as_ref()), &text(new.as_ref()));
            let affected = effects_of(&plan, &logged).into_affected();
            for key in (0..9).map(|number| [number / 3, number % 3]) {
                if join.result(&before, key) != join.result(&tables, key) {
                    let parts = key.map(|value| (kind, VALUES[value]));
                    assert!(is_selected(&affected, &parts), "seed {seed}: {sql} for {key:?} after {logged:?}");
                    narrow_hits += usize::from(!affected.contains(&(0, Affected::All)));
                }
            }
        }
    }
    assert!(narrow_hits > 50, "only {narrow_hits} changed results were selected by their parts");
}
