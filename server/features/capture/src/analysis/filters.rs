//! Finds the conjuncts that compare the columns of one table with constants or parts.

use super::Analyzer;
use super::conditions::placeholder;
use super::scope::Scope;
use crate::filter::{ColumnTest, Constant, Filter};
use crate::row_change::Cell;
use sqlparser::ast::{BinaryOperator, DataType, Expr, InTarget, UnaryOperator, Value};
use std::ops::Range;

/// The most levels of a filter.
const DEPTH_MAX: usize = 16;

/// Builds one filter.
struct FilterBuilder<'b, 'a> {
    analyzer: &'b Analyzer<'a>,
    scope: &'b Scope<'b>,
    /// The occurrence and the source of its columns so far.
    table: Option<(usize, usize)>,
}

impl Analyzer<'_> {
    /// Gives a conjunct to its occurrence, if it is a filter that removes rows of one of the sources in `filtered`.
    pub(super) fn add_filter(&mut self, conjunct: &Expr, scope: &Scope<'_>, filtered: &Range<usize>) {
        let mut builder = FilterBuilder { analyzer: self, scope, table: None };
        let Some((filter, (read, source))) = builder.filter(conjunct, 0).zip(builder.table) else { return };
        let Some(relation) = self.catalog.relations.get(&self.found.reads[read].table) else { return };
        // In `LEFT JOIN u ... WHERE u.id IS NULL`, a row that fails the filter still keeps another one out of the result.
        let null_of = |name: &str| Some((relation.columns.iter().find(|it| it.name == name)?, &Cell::Null));
        let needs_all_rows = scope.sources[source].is_nullable && filter.may_hold(self.dialect, &null_of);
        if filtered.contains(&source) && !needs_all_rows && self.logs_new_rows(relation) {
            self.found.reads[read].filters.push(filter);
        }
    }
}

fn not(filter: Filter) -> Filter {
    Filter::Not(Box::new(filter))
}

impl FilterBuilder<'_, '_> {
    fn filter(&mut self, expr: &Expr, depth: usize) -> Option<Filter> {
        if depth > DEPTH_MAX {
            return None;
        }
        let mut inner = |expr: &Expr| self.filter(expr, depth + 1);
        match expr {
            Expr::Nested(expr) => inner(expr),
            // MySQL has a mode in which `NOT a = b` negates only `a`.
            Expr::UnaryOp { op: UnaryOperator::Not, expr } => match **expr {
                Expr::Nested(_) | Expr::Identifier(_) | Expr::CompoundIdentifier(_) => inner(expr).map(not),
                _ => None,
            },
            Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
                Some(Filter::And(Box::new([inner(left)?, inner(right)?])))
            }
            Expr::BinaryOp { left, op: BinaryOperator::Or, right } => {
                Some(Filter::Or(Box::new([inner(left)?, inner(right)?])))
            }
            Expr::IsNull(column) => self.column(column, " IS NULL", ColumnTest::IsNull),
            Expr::IsNotNull(column) => self.column(column, " IS NULL", ColumnTest::IsNull).map(not),
            Expr::IsTrue(column) => self.column(column, " IS TRUE", ColumnTest::Is(true)),
            Expr::IsNotTrue(column) => self.column(column, " IS TRUE", ColumnTest::Is(true)).map(not),
            Expr::IsFalse(column) => self.column(column, " IS FALSE", ColumnTest::Is(false)),
            Expr::BinaryOp { left, op, right } => self.comparison(left, op, right),
            Expr::In { expr, target: InTarget::List(list), negated, .. } => {
                let (texts, constants): (Vec<_>, _) = list.iter().map(|it| self.constant(it)).collect::<Option<_>>()?;
                let filter = self.column(expr, &format!(" IN ({})", texts.join(", ")), ColumnTest::In(constants))?;
                Some(if *negated { not(filter) } else { filter })
            }
            Expr::Between { expr, negated: false, low, high } => {
                let sql = format!(" BETWEEN {} AND {}", self.constant(low)?.0, self.constant(high)?.0);
                self.column(expr, &sql, ColumnTest::Other)
            }
            Expr::Like { negated: false, any: false, expr, pattern, escape_char: None } => {
                self.column(expr, &format!(" LIKE {}", self.constant(pattern)?.0), ColumnTest::Other)
            }
            _ => self.column(expr, "", ColumnTest::Value),
        }
    }

    fn comparison(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Option<Filter> {
        use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        let (column, (text, constant)) = match self.constant(right) {
            Some(constant) => (left, constant),
            None if matches!(op, Eq | NotEq) => (right, self.constant(left)?),
            None => return None,
        };
        match op {
            Eq => self.column(column, &format!(" = {text}"), ColumnTest::In(vec![constant])),
            NotEq => self.column(column, &format!(" = {text}"), ColumnTest::In(vec![constant])).map(not),
            Lt | LtEq | Gt | GtEq => self.column(column, &format!(" {op} {text}"), ColumnTest::Other),
            _ => None,
        }
    }

    fn column(&mut self, expr: &Expr, sql: &str, test: ColumnTest) -> Option<Filter> {
        let analyzer = self.analyzer;
        // PostgreSQL writes that cast into its views.
        let (expr, cast) = match expr {
            Expr::Cast { expr, data_type: DataType::Text, .. } if !analyzer.is_mysql() => (&**expr, "::text"),
            _ => (expr, ""),
        };
        let found = analyzer.resolve(&analyzer.path_of(expr)?, self.scope);
        let node = &analyzer.nodes[found.certain()?.node?];
        let (read, name) = node.column.clone()?;
        let table = (read, found.source?);
        let is_plain = cast.is_empty() || node.equality.is_text();
        (is_plain && *self.table.get_or_insert(table) == table).then(|| Filter::Column {
            name,
            sql: format!("{cast}{sql}"),
            test,
        })
    }

    /// The SQL of a constant or a part, and its value.
    fn constant(&self, expr: &Expr) -> Option<(String, Constant)> {
        let analyzer = self.analyzer;
        if let Some(number) = placeholder(expr) {
            let is_one_value = !analyzer.has_bulk && (1..=analyzer.parts.len()).contains(&number);
            return is_one_value.then(|| (format!("\0{number}\0"), Constant::Unknown));
        }
        let value = match expr {
            Expr::Value(value) => &value.value,
            Expr::Cast { expr, data_type: DataType::Text, .. } if !analyzer.is_mysql() => {
                let (sql, constant) = self.constant(expr)?;
                return matches!(constant, Constant::Text(_)).then(|| (format!("{sql}::text"), constant));
            }
            _ => return None,
        };
        let constant = match value {
            Value::Boolean(truth) if analyzer.is_mysql() => Constant::Integer(i128::from(*truth)),
            Value::Boolean(truth) => Constant::Boolean(*truth),
            Value::Number(digits, false) => digits.parse().map_or(Constant::Unknown, Constant::Integer),
            // What a backslash means depends on the session.
            Value::SingleQuotedString(text) if !analyzer.has_backslash && !text.contains(['\'', '\0']) => {
                Constant::Text(text.clone())
            }
            _ => return None,
        };
        Some((value.to_string(), constant))
    }
}
