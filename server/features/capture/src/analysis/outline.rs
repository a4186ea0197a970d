//! The analysis of a PostgreSQL query without a catalog, from which triggers are made.
//!
//! The analyzer walks the query as usual, but knows no columns, so its graph stays empty. Instead, each `SELECT` notes the
//! tables in its `FROM`, and the terms `column = $1` that its own `WHERE` requires. A column must name its table, unless
//! there is only one. Syntax that can hide or rename tables and columns, such as `WITH`, leaves the outline empty.

use super::conditions::placeholder;
use super::scope::Scope;
use super::{Analyzer, QueryRole, only_query};
use crate::catalog::{Catalog, Dialect};
use crate::query_outline::{QueryOutline, TableMention};
use sqlparser::ast::{Expr, FunctionArguments, ObjectName, Select, TableFactor, Value};
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer, Whitespace};
use std::collections::BTreeMap;

/// The built-in functions that are trusted although no catalog tells whether a user has defined one of the same name.
const HARMLESS_FUNCTIONS: &str = "abs age all any array array_agg array_length array_remove array_to_json \
    array_to_string avg bool_and bool_or btrim cardinality ceil char_length coalesce concat concat_ws convert_from \
    count date date_part date_trunc decode dense_rank encode exists extract first_value floor format generate_series \
    greatest initcap json_agg json_build_array json_build_object json_object_agg json_strip_nulls jsonb_agg \
    jsonb_array_elements jsonb_array_length jsonb_build_array jsonb_build_object jsonb_each jsonb_object_agg jsonb_set \
    jsonb_strip_nulls lag lead least left length lower lpad ltrim max md5 min mod now nullif percentile_cont pg_sleep \
    plainto_tsquery position power random rank regexp_replace repeat replace right round row row_number row_to_json \
    rpad rtrim some split_part sqrt starts_with stddev string_agg string_to_array strpos substr substring sum to_char \
    to_date to_json to_jsonb to_timestamp to_tsquery to_tsvector trim trunc ts_rank unnest upper values \
    websearch_to_tsquery";

/// What the analyzer has noted for an outline so far.
#[derive(Default)]
pub(super) struct OutlineNotes {
    tables: Vec<TableMention>,
    /// The functions that may read tables, by their places in the text.
    functions: BTreeMap<Location, String>,
    has_unsupported_syntax: bool,
}

/// Finds the tables of a PostgreSQL query from its text alone.
pub fn outline_query(sql: &str) -> QueryOutline {
    if sql.chars().all(|letter| letter.is_whitespace() || letter == ';') {
        return QueryOutline::default();
    }
    let catalog = Catalog::default();
    let mut analyzer = Analyzer::new(Dialect::Postgres, &catalog, &[], QueryRole::Single);
    // Whether `\'` ends a string depends on `standard_conforming_strings`.
    if !sql.contains("\\'")
        && let Ok(tokens) = Tokenizer::new(&PostgreSqlDialect {}, sql).tokenize_with_location()
        && let Ok(query) = only_query(Parser::new(&PostgreSqlDialect {}).with_tokens_with_locations(simplify(tokens)))
    {
        analyzer.outline = Some(OutlineNotes::default());
        analyzer.query(&query, &Scope::default());
    }
    let is_understood = analyzer.found.doubts.is_subset(&analyzer.found.calls);
    let Some(notes) = analyzer.outline.filter(|notes| is_understood && !notes.has_unsupported_syntax) else {
        let doubt = Some("it has more than selects, joins and subqueries".to_owned());
        return QueryOutline { tables: Vec::new(), doubt };
    };
    let doubt = notes.functions.values().next().map(|name| format!("the function {name} may read tables"));
    QueryOutline { tables: notes.tables, doubt }
}

/// Replaces syntax that sqlparser lacks with syntax that has the same outline, though not the same meaning.
fn simplify(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let mut keywords: Vec<(usize, Keyword)> = Vec::new();
    for (at, token) in tokens.iter_mut().enumerate() {
        match &mut token.token {
            Token::Whitespace(_) => {}
            Token::Word(word) => {
                if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull") {
                    word.keyword = Keyword::NOTNULL;
                }
                keywords.push((at, word.keyword));
            }
            _ => keywords.push((at, Keyword::NoKeyword)),
        }
    }
    // The word in the middle of each phrase is left out.
    for phrase in keywords.windows(3) {
        if let (Keyword::BETWEEN, Keyword::SYMMETRIC | Keyword::ASYMMETRIC, _)
        | (Keyword::FOR, Keyword::KEY, Keyword::SHARE)
        | (Keyword::FOR, Keyword::NO, Keyword::KEY)
        | (Keyword::NO, Keyword::KEY, Keyword::UPDATE) = (phrase[0].1, phrase[1].1, phrase[2].1)
        {
            tokens[phrase[1].0].token = Token::Whitespace(Whitespace::Space);
        }
    }
    tokens
}

impl Analyzer<'_> {
    pub(super) fn note_unsupported_syntax(&mut self) {
        if let Some(notes) = &mut self.outline {
            notes.has_unsupported_syntax = true;
        }
    }

    /// Notes the items of `FROM`. `equalities` are those that `WHERE` requires.
    pub(super) fn note_select(&mut self, select: &Select, equalities: &[(&Expr, &Expr)]) {
        let mut factors = Vec::new();
        for item in &select.from {
            factors.push(&item.relation);
            factors.extend(item.joins.iter().map(|join| &join.relation));
        }
        let is_alone = factors.len() == 1;
        for factor in factors {
            match factor {
                TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. } => {
                    self.note_call(name)
                }
                TableFactor::Table { name, alias, sample: None, .. }
                    if alias.iter().all(|it| it.columns.is_empty()) =>
                {
                    let path = self.path(name);
                    let qualifier = alias.as_ref().map(|it| self.name(&it.name)).or_else(|| path.last().cloned());
                    let columns = self.equated_columns(equalities, &qualifier.unwrap_or_default(), is_alone);
                    if let Some(notes) = &mut self.outline {
                        notes.tables.push(TableMention { path, columns });
                    }
                }
                TableFactor::Derived { .. } | TableFactor::UNNEST { .. } => {}
                _ => self.note_unsupported_syntax(),
            }
        }
    }

    fn equated_columns(&self, equalities: &[(&Expr, &Expr)], table: &str, is_alone: bool) -> BTreeMap<usize, String> {
        let mut columns = BTreeMap::new();
        for (own, other) in equalities.iter().flat_map(|&(left, right)| [(left, right), (right, left)]) {
            let column = match own {
                Expr::Identifier(column) if is_alone => column,
                Expr::CompoundIdentifier(path) if path.len() == 2 && self.name(&path[0]) == table => &path[1],
                _ => continue,
            };
            columns.extend(placeholder(other).map(|number| (number, self.name(column))));
        }
        columns
    }

    pub(super) fn note_expression(&mut self, expr: &Expr) {
        match expr {
            Expr::Function(call) if !matches!(call.args, FunctionArguments::None) => self.note_call(&call.name),
            Expr::Value(value) if matches!(value.value, Value::DollarQuotedString(_)) => self.note_unsupported_syntax(),
            _ => {}
        }
    }

    fn note_call(&mut self, function: &ObjectName) {
        let Some(ident) = function.0.last().and_then(|part| part.as_ident()) else { return };
        let name = self.name(ident);
        let is_plain = function.0.len() == 1 && ident.quote_style.is_none();
        let is_harmless = is_plain && HARMLESS_FUNCTIONS.split(' ').any(|known| known == name);
        if !is_harmless && let Some(notes) = &mut self.outline {
            notes.functions.insert(ident.span.start, name);
        }
    }
}
