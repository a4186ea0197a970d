//! The columns, functions and subqueries in an expression.

use super::built_ins::{is_aggregate, is_built_in, is_built_in_operator, is_unstable};
use super::scope::{Field, Scope};
use super::{Analyzer, TableRead};
use crate::catalog::Function;
use sqlparser::ast::{
    AccessExpr, BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, InTarget, ObjectName, Query,
    Value, Visit, Visitor,
};
use std::ops::ControlFlow;

/// What an expression has outside of its subqueries.
#[derive(Clone, Copy, Default)]
pub(super) struct Traits {
    pub(super) has_window: bool,
    /// Whether it has `CASE` outside of parentheses.
    pub(super) has_case: bool,
    /// Whether it has `OR`, or an operator that MySQL may give a lower precedence than `AND`, outside of parentheses.
    /// The parser may have attached it to one conjunct although it spans all.
    pub(super) has_loose_operator: bool,
}

/// The only visitor, since each one costs much time to compile.
struct Walk<'w, 'a> {
    analyzer: &'w mut Analyzer<'a>,
    scope: &'w Scope<'w>,
    /// The number of subqueries around the present place. They have been analysed on their own.
    subqueries: usize,
    /// The number of parentheses and the like around it.
    enclosures: usize,
    traits: Traits,
}

fn encloses(expr: &Expr) -> bool {
    matches!(expr, Expr::Nested(_) | Expr::Function(_) | Expr::Case { .. } | Expr::Tuple(_) | Expr::Array(_))
}

impl Visitor for Walk<'_, '_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        if self.subqueries == 0 {
            let outputs = self.analyzer.query(query, self.scope);
            self.analyzer.read_all(&outputs.fields);
            let address = std::ptr::from_ref(query).addr();
            self.analyzer.subquery_columns.retain(|(known, _)| *known != address);
            if let [Field { node: Some(node), .. }] = outputs.fields[..]
                && !outputs.is_open
            {
                self.analyzer.subquery_columns.push((address, node));
            }
        }
        self.subqueries += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.subqueries -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if self.subqueries == 0 {
            self.analyzer.read_expression(expr, self.scope);
            self.analyzer.note_expression(expr);
            match expr {
                Expr::Function(call) => self.traits.has_window |= call.over.is_some(),
                Expr::Case { .. } => self.traits.has_case |= self.enclosures == 0,
                Expr::BinaryOp { op, .. } if self.enclosures == 0 => {
                    self.traits.has_loose_operator |= match op {
                        BinaryOperator::Or | BinaryOperator::Xor | BinaryOperator::Assignment => true,
                        BinaryOperator::StringConcat => self.analyzer.is_mysql(),
                        _ => false,
                    };
                }
                _ => {}
            }
        }
        self.enclosures += usize::from(encloses(expr));
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.enclosures -= usize::from(encloses(expr));
        ControlFlow::Continue(())
    }
}

impl Analyzer<'_> {
    /// Reads all that the expressions in a piece of syntax use.
    pub(super) fn walk(&mut self, syntax: &impl Visit, scope: &Scope<'_>) -> Traits {
        let mut walk = Walk { analyzer: self, scope, subqueries: 0, enclosures: 0, traits: Traits::default() };
        let _ = syntax.visit(&mut walk);
        walk.traits
    }

    /// The parts of a dotted name.
    pub(super) fn path(&self, name: &ObjectName) -> Vec<String> {
        name.0.iter().filter_map(|part| part.as_ident()).map(|ident| self.name(ident)).collect()
    }

    /// The name that an expression consists of.
    pub(super) fn path_of(&self, expr: &Expr) -> Option<Vec<String>> {
        match expr {
            Expr::Identifier(ident) => Some(vec![self.name(ident)]),
            Expr::CompoundIdentifier(idents) => Some(idents.iter().map(|ident| self.name(ident)).collect()),
            Expr::Nested(inner) => self.path_of(inner),
            _ => None,
        }
    }

    /// Reads what an expression uses itself, without the expressions in it.
    fn read_expression(&mut self, expr: &Expr, scope: &Scope<'_>) {
        match expr {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => {
                let path = self.path_of(expr).unwrap_or_default();
                // A variable carries a value from one row to the next.
                if self.is_mysql() && matches!(&path[..], [name] if name.starts_with('@') && !name.starts_with("@@")) {
                    self.aggregates += 1;
                }
                self.read_name(&path, scope);
            }
            Expr::Value(value) => {
                // With `ANSI_QUOTES`, MySQL takes it for a name.
                if let Value::DoubleQuotedString(name) = &value.value {
                    self.read_name(std::slice::from_ref(name), scope);
                }
            }
            Expr::CompoundFieldAccess { access_chain, .. } => {
                for access in access_chain {
                    if let AccessExpr::Dot(Expr::Identifier(field)) = access {
                        self.check_field_call(&field.value);
                    }
                }
            }
            Expr::Wildcard(_) => {
                self.read_rows(&[], scope);
            }
            Expr::QualifiedWildcard(name, _) => {
                self.read_rows(&self.path(name), scope);
            }
            // The relevance of a row depends on the words in all others.
            Expr::MatchAgainst { columns, .. } => {
                for column in columns {
                    let path = self.path(column);
                    self.read_name(&path, scope);
                    for field in self.resolve(&path, scope).candidates {
                        if let Some((at, name)) = field.column {
                            let read = &self.found.reads[at];
                            let whole = TableRead {
                                is_private: read.is_private,
                                ..TableRead::of(&read.table, Some([name].into()))
                            };
                            self.found.reads.push(whole);
                        }
                    }
                }
            }
            Expr::Function(call) => {
                let arguments = match &call.args {
                    FunctionArguments::List(list) => list.args.as_slice(),
                    _ => &[],
                };
                self.call(&call.name, arguments, scope);
            }
            Expr::In { target: InTarget::Table { name, .. }, .. } => self.doubt(format!("it has IN {name}")),
            Expr::BinaryOp { op: BinaryOperator::Custom(symbol), .. } if is_built_in_operator(symbol) => {}
            Expr::BinaryOp { op: BinaryOperator::PGCustomBinaryOperator(path), .. }
                if path.first().is_some_and(|schema| schema == "pg_catalog") => {}
            Expr::BinaryOp {
                op: op @ (BinaryOperator::Custom(_) | BinaryOperator::PGCustomBinaryOperator(_)), ..
            } => {
                self.doubt_call(&format!("operator {op}"));
            }
            _ => {}
        }
    }

    /// Checks the function of a call, and reads the arguments that are not expressions.
    pub(super) fn call(&mut self, function: &ObjectName, arguments: &[FunctionArg], scope: &Scope<'_>) {
        let path = self.path(function);
        let Some((name, qualifier)) = path.split_last() else { return };
        self.found.names.insert(name.clone());
        let name = name.to_lowercase();
        if is_unstable(&name) {
            self.found.unstable_call = Some(name.clone());
        }
        let may_be_built_in = qualifier.is_empty() || (!self.is_mysql() && qualifier == ["pg_catalog"]);
        let is_harmless = match self.catalog.functions.get(&name) {
            Some(function) => *function == Function::Pure,
            None => may_be_built_in && is_built_in(self.dialect, &name),
        };
        if !is_harmless {
            self.doubt_call(&format!("function {}", path.join(".")));
        }
        self.aggregates += usize::from(is_aggregate(&name) || !is_harmless);
        for argument in arguments {
            let (FunctionArg::Named { arg, .. } | FunctionArg::ExprNamed { arg, .. } | FunctionArg::Unnamed(arg)) =
                argument;
            match arg {
                FunctionArgExpr::Expr(_) => {}
                FunctionArgExpr::Wildcard if name == "count" => {}
                FunctionArgExpr::QualifiedWildcard(table) => {
                    self.read_rows(&self.path(table), scope);
                }
                _ => {
                    self.read_rows(&[], scope);
                }
            }
        }
    }
}
