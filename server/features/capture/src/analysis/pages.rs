//! Finds the [`Page`] of a query that sorts by columns of one table and has a limit.

use super::conditions::placeholder;
use super::scope::Scope;
use super::{Analyzer, TableRead, is_same_in_any_case};
use crate::catalog::{Column, RelationKind, Spelling};
use crate::dependent::PartKind;
use crate::page::{Page, SortColumn};
use sqlparser::ast::{
    Distinct, Expr, GroupByExpr, LimitClause, OrderByExpr, OrderByKind, OrderBySort, Query, Select, SelectItem, Value,
};
use std::fmt::Display;

/// A longer list has too many rows to record.
const ROWS_MAX: u64 = 1000;

fn number(expr: &Expr) -> Option<u64> {
    let Expr::Value(value) = expr else { return None };
    let Value::Number(digits, _) = &value.value else { return None };
    digits.parse().ok()
}

fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

impl<'a> Analyzer<'a> {
    /// Gives the outermost `SELECT` its page, if it has one. The caller has ruled out window functions.
    pub(super) fn add_page(&mut self, select: &Select, query: &Query, scope: &Scope<'_>, has_aggregate: bool) {
        let is_repeatable = self.found.unstable_call.is_none() && self.found.doubts.is_empty() && !self.has_backslash;
        if is_repeatable
            && query.with.is_none()
            && !matches!(select.distinct, Some(Distinct::On(_)))
            && let Some((read, page)) = self.page(select, query, scope, has_aggregate)
        {
            self.found.reads[read].page = Some(Box::new(page));
        }
    }

    /// Whether the page of an occurrence can save more than its query costs. Its bindings must be known.
    pub(super) fn needs_page(&self, read: &TableRead) -> bool {
        let Some((page, relation)) = read.page.as_ref().zip(self.catalog.relations.get(&read.table)) else {
            return false;
        };
        // An ORM's `first()` sorts even the one row that a unique column selects, by its key.
        let is_key = |sorted: &SortColumn| !sorted.is_descending && relation.key().any(|it| it.name == sorted.name);
        let is_first = page.rows == Some(1) && is_key(&page.order[0]);
        let has_old_values = || relation.columns.iter().all(|it| it.is_in_identity || !read.binds(&it.name));
        self.logs_new_rows(relation)
            && !read.binds_key(relation)
            && (!is_first || read.bindings.is_empty() || !has_old_values())
    }

    fn page(&self, select: &Select, query: &Query, scope: &Scope<'_>, has_aggregate: bool) -> Option<(usize, Page)> {
        let OrderByKind::Expressions(terms) = &query.order_by.as_ref()?.kind else { return None };
        let GroupByExpr::Expressions(keys, modifiers) = &select.group_by else { return None };
        let keys: Vec<&Expr> = keys.iter().map(|key| output(select, key)).collect::<Option<_>>()?;
        // A key that is no column may be a grouping set, whose rows stand for those of several values.
        let grouped: Vec<_> = keys.iter().map(|key| self.table_column(key, scope)).collect::<Option<_>>()?;
        if !modifiers.is_empty() || self.is_mysql() && (select.distinct.is_some() || select.having.is_some()) {
            return None;
        }
        let read = self.table_column(self.sort_expression(select, &terms.first()?.expr)?, scope)?.0;
        let relation = self.catalog.relations.get(&self.found.reads[read].table)?;
        let is_grouped = |column: &Column| grouped.iter().any(|(at, it, _)| *at == read && it.name == column.name);
        // PostgreSQL itself demands that a sort column has one value in each group.
        let has_groups = self.is_mysql() && (has_aggregate || !keys.is_empty());
        let groups_rows = relation.key().next().is_some() && relation.key().all(is_grouped);
        let sort_column = |term: &'_ OrderByExpr| {
            let expr = self.sort_expression(select, &term.expr)?;
            let (at, column, is_nullable) = self.table_column(expr, scope)?;
            let is_constant = !has_groups || groups_rows || is_grouped(column);
            (at == read && !is_nullable && is_constant).then_some((expr.to_string(), self.sort_column(column, term)?))
        };
        let (columns, order): (Vec<String>, Vec<SortColumn>) = terms.iter().map_while(sort_column).unzip();
        // A policy may hide a row, which then appears without having moved.
        if order.is_empty() || relation.kind != RelationKind::Table {
            return None;
        }
        let (rows, offset) = self.last_place(query)?;
        let sql = format!("{} LIMIT 1 OFFSET {offset}", self.sorted_rows(select, &keys, &columns, &order));
        Some((read, Page { order, last_row: mark_parts(&sql, self.parts.len())?, rows }))
    }

    /// The query without its limit, with the sort `columns` among its results.
    fn sorted_rows(&self, select: &Select, keys: &[&Expr], columns: &[String], order: &[SortColumn]) -> String {
        let mut outputs: Vec<String> = Vec::new();
        // In PostgreSQL, a function among the results may change the number of rows. MySQL would refuse their equal names.
        if !self.is_mysql() {
            outputs.extend(select.projection.iter().map(ToString::to_string));
        }
        outputs.extend(columns.iter().enumerate().map(|(at, column)| format!("{column} AS larder_{at}")));
        let term = |(at, column): (usize, &SortColumn)| {
            let direction = if column.is_descending { "DESC" } else { "ASC" };
            let nulls = if column.has_nulls_first { " NULLS FIRST" } else { " NULLS LAST" };
            format!("larder_{at} {direction}{}", if self.is_mysql() { "" } else { nulls })
        };
        let clauses = [
            select.distinct.as_ref().map(ToString::to_string),
            Some(format!("{} FROM {}", outputs.join(", "), list(&select.from))),
            select.selection.as_ref().map(|condition| format!("WHERE {condition}")),
            (!keys.is_empty()).then(|| format!("GROUP BY {}", list(keys))),
            select.having.as_ref().map(|condition| format!("HAVING {condition}")),
            Some(format!("ORDER BY {}", list(order.iter().enumerate().map(term)))),
        ];
        format!("SELECT {}", clauses.into_iter().flatten().collect::<Vec<_>>().join(" "))
    }

    /// The sum of `LIMIT` and `OFFSET` if it is constant, and the SQL for the offset of the last row.
    fn last_place(&self, query: &Query) -> Option<(Option<u64>, String)> {
        let (limit, offset) = match &query.limit_clause {
            Some(LimitClause::LimitOffset { limit, offset, limit_by }) if limit_by.is_empty() => {
                (limit.as_ref(), offset.as_ref().map(|it| &it.value))
            }
            Some(LimitClause::OffsetCommaLimit { offset, limit }) => (Some(limit), Some(offset)),
            Some(LimitClause::LimitOffset { .. }) => return None,
            None => (None, None),
        };
        let fetched = || query.fetch.as_ref().filter(|fetch| !fetch.percent && !fetch.with_ties)?.quantity.as_ref();
        let terms: Vec<&Expr> = [limit.or_else(fetched)?].into_iter().chain(offset).collect();
        if let Some(rows) = terms.iter().try_fold(0_u64, |sum, term| sum.checked_add(number(term)?)) {
            return (1..=ROWS_MAX).contains(&rows).then(|| (Some(rows), (rows - 1).to_string()));
        }
        let kind_of = |term: &Expr| self.parts.get(placeholder(term)?.checked_sub(1)?);
        let is_integer = |term: &&Expr| number(term).is_some() || kind_of(term) == Some(&PartKind::Integer);
        let sum: Vec<String> = terms.iter().map(ToString::to_string).collect();
        // MySQL takes no expression there.
        (!self.is_mysql() && terms.iter().all(is_integer))
            .then(|| (None, format!("greatest({} - 1, 0)", sum.join(" + "))))
    }

    /// What a term of `ORDER BY` stands for. A plain name is first that of a result column.
    fn sort_expression<'s>(&self, select: &'s Select, term: &'s Expr) -> Option<&'s Expr> {
        let Some([name]) = self.path_of(term).and_then(|path| <[String; 1]>::try_from(path).ok()) else {
            return output(select, term);
        };
        let is_same = |own: &str| own == name || self.is_mysql() && is_same_in_any_case(own, &name);
        for item in &select.projection {
            match item {
                SelectItem::ExprWithAlias { expr, alias } if is_same(&self.name(alias)) => return Some(expr),
                SelectItem::UnnamedExpr(expr) => match self.path_of(expr) {
                    Some(path) if path.last().is_some_and(|own| is_same(own)) => return Some(expr),
                    // PostgreSQL names `created::date` after its column, and a call after its function.
                    None if crate::catalog::words(&expr.to_string()).contains(&name) => return None,
                    _ => {}
                },
                _ => {}
            }
        }
        Some(term)
    }

    /// The occurrence and the column that an expression is, and whether an outer join may replace its row by NULLs.
    fn table_column(&self, expr: &Expr, scope: &Scope<'_>) -> Option<(usize, &'a Column, bool)> {
        let found = self.resolve(&self.path_of(expr)?, scope);
        let (read, name) = self.nodes[found.certain()?.node?].column.as_ref()?;
        let columns = &self.catalog.relations.get(&self.found.reads[*read].table)?.columns;
        Some((*read, columns.iter().find(|it| it.name == *name)?, scope.sources[found.source?].is_nullable))
    }

    fn sort_column(&self, column: &Column, term: &OrderByExpr) -> Option<SortColumn> {
        let is_descending = match term.options.sort {
            None | Some(OrderBySort::Asc) => false,
            Some(OrderBySort::Desc) => true,
            Some(OrderBySort::Using(_)) => return None,
        };
        // MySQL sorts enums and long texts in another way than it compares them.
        let is_comparable = !self.is_mysql()
            || matches!(column.spelling, Spelling::Integer | Spelling::Decimal | Spelling::Date | Spelling::Timestamp);
        is_comparable.then(|| SortColumn {
            name: column.name.clone(),
            spelling: column.spelling,
            is_descending,
            has_nulls_first: term.options.nulls_first.unwrap_or(is_descending != self.is_mysql()),
        })
    }
}

/// The result column that a number stands for, or else the term itself.
fn output<'s>(select: &'s Select, term: &'s Expr) -> Option<&'s Expr> {
    let Some(place) = number(term) else { return Some(term) };
    let expression = |item: &'s SelectItem| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    };
    // A `*` before it would shift the places.
    select.projection.get(..usize::try_from(place).ok()?)?.iter().map(expression).collect::<Option<Vec<_>>>()?.pop()
}

/// Puts zero bytes around the number of each `$1`. `None` for text that may not mean what the parser has read.
fn mark_parts(sql: &str, parts: usize) -> Option<String> {
    if sql.contains("--") || sql.contains("'''") || sql.contains('\0') {
        return None;
    }
    let mut marked = String::new();
    let mut quote = None;
    let mut letters = sql.chars().peekable();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (None, '$') => {
                let digits: String = std::iter::from_fn(|| letters.next_if(char::is_ascii_digit)).collect();
                let is_in_name = marked.ends_with(|it: char| it.is_alphanumeric() || it == '_');
                let part = digits.parse::<usize>().ok().filter(|part| (1..=parts).contains(part) && !is_in_name)?;
                marked.push_str(&format!("\0{part}\0"));
                continue;
            }
            (None, '\'' | '"' | '`') => quote = Some(letter),
            (Some(open), _) if open == letter => quote = None,
            _ => {}
        }
        marked.push(letter);
    }
    Some(marked)
}
