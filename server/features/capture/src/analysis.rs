//! Finds the tables and columns that a query reads, and the columns that must equal parts of the key.
//!
//! Each occurrence of a table is a [`TableRead`]. Its column is *bound* to a part if, whatever the database contains,
//! the result stays the same without the rows in which the two differ. A view or a `WITH` query is analysed anew for
//! each use.
//!
//! Bindings follow from a graph. Each column of a table or a subquery is a node, and an edge from `a` to `b` says: if
//! `b` is bound, so is `a`.
//!
//! | SQL | Edges |
//! |---|---|
//! | `a = b` as a conjunct of `WHERE` or of an inner join | from each side that belongs to this `SELECT`, not to an outer one |
//! | `a IN (SELECT b ...)`, likewise | from `b`, and from `a` as above |
//! | the same in a left or right join | only from the side that may be left without a match |
//! | a subquery's column `a` that is just `b` | from `a` to `b`; and back, unless rows influence each other, as with `LIMIT` |
//!
//! Whatever is not understood adds no edge and reads more columns, or is a *doubt*, which the setting `tables` has to
//! settle.

mod built_ins;
mod conditions;
mod expressions;
mod filters;
mod joins;
mod outline;
mod pages;
mod queries;
mod scope;
mod tables;

use crate::catalog::{Catalog, Dialect, Equality, Relation, TableName};
use crate::dependent::PartKind;
use crate::filter::Filter;
use crate::page::Page;
use outline::OutlineNotes;
pub use outline::outline_query;
use scope::Scope;
use sqlparser::ast::Query;
use sqlparser::dialect::{MySqlDialect, PostgreSqlDialect};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;
use std::collections::BTreeSet;

/// One occurrence of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TableRead {
    pub(crate) table: TableName,
    /// `None` if every update counts.
    pub(crate) columns: Option<BTreeSet<String>>,
    pub(crate) bindings: BTreeSet<Binding>,
    /// What narrows it better than its bindings, if it has any.
    pub(crate) join: Option<Box<Join>>,
    /// The further conditions on its own columns.
    pub(crate) filters: Vec<Filter>,
    /// If the query is a list that is sorted by its columns.
    pub(crate) page: Option<Box<Page>>,
    /// Whether a query of the table itself may see fewer rows than this occurrence.
    pub(crate) is_private: bool,
}

impl TableRead {
    pub(crate) fn of(table: &TableName, columns: Option<BTreeSet<String>>) -> TableRead {
        TableRead {
            table: table.clone(),
            columns,
            bindings: BTreeSet::new(),
            join: None,
            filters: Vec::new(),
            page: None,
            is_private: false,
        }
    }

    /// The columns by which a changed row finds its keys.
    pub(crate) fn narrowing_columns(&self) -> impl Iterator<Item = &String> {
        let columns = match &self.join {
            Some(join) => vec![&join.column],
            None => self.bindings.iter().map(|binding| &binding.column).collect(),
        };
        columns.into_iter()
    }

    /// The columns that say whether a row matters.
    pub(crate) fn deciding_columns(&self) -> impl Iterator<Item = &String> {
        let bound = self.bindings.iter().map(|binding| &binding.column);
        let sorted = self.page.iter().flat_map(|page| &page.order).map(|column| &column.name);
        bound
            .chain(self.join.iter().map(|join| &join.column))
            .chain(self.filters.iter().flat_map(Filter::columns))
            .chain(sorted)
    }

    fn binds(&self, column: &str) -> bool {
        self.bindings.iter().any(|binding| binding.column == column)
    }

    /// Whether the parts of a key select at most one row.
    fn binds_key(&self, relation: &Relation) -> bool {
        relation.key().next().is_some() && relation.key().all(|column| self.binds(&column.name))
    }
}

/// A column that is bound to a part, which counts from 0.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Binding {
    pub(crate) part: usize,
    pub(crate) column: String,
    pub(crate) calls: CaseCalls,
}

/// The calls of `lower` or `upper` in a comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CaseCalls {
    pub(crate) of_column: Option<&'static str>,
    pub(crate) of_part: Option<&'static str>,
}

impl Binding {
    fn is_same_as(&self, filter: &Filter) -> bool {
        let Filter::Column { name, sql, .. } = filter else { return false };
        let part = format!("\0{}\0", self.part + 1);
        *name == self.column
            && self.calls == CaseCalls::default()
            && [format!(" = {part}"), format!(" IN ({part})")].contains(sql)
    }

    /// How the part is compared with a column that has this equality.
    pub(crate) fn equality(&self, of_column: Equality) -> Equality {
        if self.calls == CaseCalls::default() { of_column } else { of_column.max(Equality::Folded) }
    }
}

/// A column that is bound to the values of another occurrence's column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Join {
    pub(crate) column: String,
    pub(crate) equality: Equality,
    pub(crate) source: TableRead,
    pub(crate) source_column: String,
}

/// What a query depends on.
#[derive(Debug, Default)]
pub(crate) struct Analysis {
    pub(crate) reads: Vec<TableRead>,
    /// The views, and the relations that the log does not show.
    pub(crate) views: BTreeSet<TableName>,
    /// The names of the relations and functions that it has looked for, without their schemas.
    pub(crate) names: BTreeSet<String>,
    /// The relations that the catalog lacks.
    pub(crate) unknown: BTreeSet<String>,
    /// A function whose result changes by itself.
    pub(crate) unstable_call: Option<String>,
    /// Why it may depend on further tables.
    pub(crate) doubts: BTreeSet<String>,
    /// Those of the doubts that are about a function or an operator.
    pub(crate) calls: BTreeSet<String>,
    /// Whether it has more than one `SELECT`, or `HAVING`. The removal of a row may then add one to the result.
    pub(crate) is_complex: bool,
    pub(crate) has_aggregate: bool,
}

/// What a text of SQL is to its rule.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueryRole {
    /// The only query.
    Alone,
    /// The query for one key, in a rule with `bulk`.
    Single,
    Bulk,
}

/// A column of a table or of a subquery.
struct Node {
    equality: Equality,
    /// The [`TableRead`] and its column, if it belongs to a table.
    column: Option<(usize, String)>,
    /// The parts that a condition compares it with.
    parts: Vec<(usize, CaseCalls)>,
    /// The nodes that are bound if this one is.
    followers: Vec<usize>,
    /// Those that are compared with it by a collation, which only a [`Join`] can follow.
    collated_followers: Vec<usize>,
}

struct Analyzer<'a> {
    dialect: Dialect,
    catalog: &'a Catalog,
    parts: &'a [PartKind],
    /// Whether a placeholder stands for the parts of several keys.
    is_bulk: bool,
    /// Whether it may do so in the query for the read sets.
    has_bulk: bool,
    /// Whether a text so far has one. What it means depends on the session, so no string of that text can be repeated.
    has_backslash: bool,
    found: Analysis,
    /// `None` unless the analysis is for [`outline_query`].
    outline: Option<OutlineNotes>,
    nodes: Vec<Node>,
    /// The addresses of the `WITH` queries that are being analysed.
    open_ctes: Vec<usize>,
    /// The address of each subquery in an expression, and the node of its only column.
    subquery_columns: Vec<(usize, usize)>,
    /// The views and the tables with policies that are being analysed.
    open_views: usize,
    open_policies: Vec<TableName>,
    /// The nesting of the present query, and the numbers of queries and aggregates so far.
    depth: usize,
    queries: usize,
    aggregates: usize,
}

/// Parses exactly one query.
pub(crate) fn parse(dialect: Dialect, sql: &str) -> Result<Box<Query>, ParserError> {
    let parser = match dialect {
        // Whether the server runs such a comment depends on its version.
        Dialect::Mysql if sql.contains("/*!") || sql.contains("/*M!") => {
            return Err(ParserError::ParserError("it has an executable comment".to_owned()));
        }
        Dialect::Mysql => Parser::new(&MySqlDialect {}),
        Dialect::Postgres | Dialect::Sqlite => Parser::new(&PostgreSqlDialect {}),
    };
    only_query(parser.try_with_sql(sql)?)
}

fn only_query(mut parser: Parser<'_>) -> Result<Box<Query>, ParserError> {
    let query = parser.parse_query()?;
    while parser.consume_token(&Token::SemiColon) {}
    match parser.peek_token().token {
        Token::EOF => Ok(query),
        token => Err(ParserError::ParserError(format!("Expected: the end of the query, found: {token}"))),
    }
}

/// The doubt about SQL that cannot be parsed.
pub(crate) fn unparsable(subject: &str, error: &ParserError) -> String {
    let error = error.to_string();
    format!("{subject} cannot be parsed as one SELECT ({})", error.trim_start_matches("sql parser error: "))
}

pub(crate) fn analyze(dialect: Dialect, catalog: &Catalog, sql: &str, parts: &[PartKind], role: QueryRole) -> Analysis {
    let mut analyzer = Analyzer::new(dialect, catalog, parts, role);
    analyzer.has_backslash = sql.contains('\\');
    match parse(dialect, sql) {
        Ok(query) => {
            let outputs = analyzer.query(&query, &Scope::default());
            analyzer.read_all(&outputs.fields);
        }
        Err(error) => analyzer.doubt(unparsable(if analyzer.is_bulk { "`bulk`" } else { "it" }, &error)),
    }
    analyzer.finish()
}

/// What a whole table or view depends on.
pub(crate) fn analyze_relation(dialect: Dialect, catalog: &Catalog, name: &TableName) -> Analysis {
    let mut analyzer = Analyzer::new(dialect, catalog, &[], QueryRole::Single);
    analyzer.relation(name);
    analyzer.read_everything_since(0);
    analyzer.finish()
}

/// Looks a name up as the database does, with or without a schema.
pub(crate) fn find_relation<'a>(catalog: &'a Catalog, schema: Option<&str>, name: &str) -> Option<&'a TableName> {
    let find = |schema: &str| {
        let wanted = TableName { schema: schema.to_owned(), name: name.to_owned() };
        match catalog.relations.get_key_value(&wanted) {
            Some((found, _)) => Some(found),
            None if catalog.ignores_case => catalog
                .relations
                .keys()
                .find(|it| is_same_in_any_case(&it.name, name) && is_same_in_any_case(&it.schema, schema)),
            None => None,
        }
    };
    match schema {
        Some(schema) => find(schema),
        None => catalog.search_path.iter().find_map(|schema| find(schema)),
    }
}

pub(crate) fn is_same_in_any_case(left: &str, right: &str) -> bool {
    left.chars().flat_map(char::to_lowercase).eq(right.chars().flat_map(char::to_lowercase))
}

impl<'a> Analyzer<'a> {
    fn new(dialect: Dialect, catalog: &'a Catalog, parts: &'a [PartKind], role: QueryRole) -> Analyzer<'a> {
        Analyzer {
            dialect,
            catalog,
            parts,
            is_bulk: role == QueryRole::Bulk,
            has_bulk: role != QueryRole::Alone,
            has_backslash: false,
            found: Analysis::default(),
            outline: None,
            nodes: Vec::new(),
            open_ctes: Vec::new(),
            subquery_columns: Vec::new(),
            open_views: 0,
            open_policies: Vec::new(),
            depth: 0,
            queries: 0,
            aggregates: 0,
        }
    }

    fn doubt(&mut self, found: String) {
        self.found.doubts.insert(found);
    }

    fn doubt_call(&mut self, callee: &str) {
        let found = format!("the {callee} may read tables");
        self.found.calls.insert(found.clone());
        self.doubt(found);
    }

    fn is_mysql(&self) -> bool {
        self.dialect == Dialect::Mysql
    }

    /// Whether a row that begins to pass a filter, or moves in a list, tells its keys. MySQL may log only the changed columns.
    fn logs_new_rows(&self, relation: &Relation) -> bool {
        !self.is_mysql() || relation.logs_old_rows
    }

    fn add_node(&mut self, equality: Equality, column: Option<(usize, String)>) -> usize {
        self.nodes.push(Node {
            equality,
            column,
            parts: Vec::new(),
            followers: Vec::new(),
            collated_followers: Vec::new(),
        });
        self.nodes.len() - 1
    }

    /// Notes that `follower` is bound if `leader` is.
    fn add_edge(&mut self, follower: usize, leader: usize) {
        self.nodes[leader].followers.push(follower);
    }

    /// Whether a value that equals both columns' values is compared in the same way with each. Two columns may have
    /// different collations, and equality does not carry over from one to the other.
    fn compare_alike(&self, left: usize, right: usize) -> bool {
        let equality = self.nodes[left].equality;
        equality == self.nodes[right].equality && equality <= Equality::Bytes
    }

    /// Notes that `follower` must equal `leader`.
    fn add_equality(&mut self, follower: usize, leader: usize) {
        if self.compare_alike(follower, leader) {
            self.add_edge(follower, leader);
        } else if self.nodes[follower].equality.is_text() && self.nodes[leader].equality.is_text() {
            self.nodes[leader].collated_followers.push(follower);
        }
    }

    /// Makes every update count for the occurrences from this one on.
    fn read_everything_since(&mut self, first: usize) {
        for read in self.found.reads.iter_mut().skip(first) {
            read.columns = None;
        }
    }

    fn finish(mut self) -> Analysis {
        let compared = self.nodes.iter().enumerate().flat_map(|(at, node)| node.parts.iter().map(move |it| (at, *it)));
        let mut open: Vec<(usize, (usize, CaseCalls))> = compared.collect();
        let mut seen = BTreeSet::new();
        while let Some((at, (part, calls))) = open.pop() {
            if !seen.insert((at, part, calls)) {
                continue;
            }
            let node = &self.nodes[at];
            open.extend(node.followers.iter().map(|follower| (*follower, (part, calls))));
            if let Some((read, column)) = &node.column {
                self.found.reads[*read].bindings.insert(Binding { part, column: column.clone(), calls });
            }
        }
        for at in 0..self.found.reads.len() {
            let TableRead { filters, bindings, .. } = &mut self.found.reads[at];
            filters.retain(|filter| !bindings.iter().any(|binding| binding.is_same_as(filter)));
            if !self.needs_page(&self.found.reads[at]) {
                self.found.reads[at].page = None;
            }
        }
        self.follow_joins();
        self.found.has_aggregate = self.aggregates > 0;
        self.found.is_complex |= self.queries > 1;
        self.found
    }
}
