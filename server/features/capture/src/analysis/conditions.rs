//! The equalities that a condition requires.

use super::scope::Scope;
use super::{Analyzer, CaseCalls};
use crate::catalog::Equality;
use crate::comparison::is_comparable;
use crate::dependent::PartKind;
use sqlparser::ast::{
    ArrayElemTypeDef, BinaryOperator, DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, InTarget, Query,
    Value,
};
use std::ops::Range;

/// One side of an equality.
#[derive(Clone, Copy)]
enum Operand {
    /// With the place of its source, unless it belongs to an outer query.
    Column { node: usize, source: Option<usize> },
    /// `cast` is what a column must be, since the part has been converted to that.
    Part { part: usize, cast: Option<Equality> },
}

impl Analyzer<'_> {
    /// Reads a condition. It removes rows of the sources in `filtered`, so their columns can be bound by it.
    /// Returns the sides of each required `=` for an outline, which leaves out those beside a `CASE`.
    pub(super) fn condition<'e>(
        &mut self,
        condition: &'e Expr,
        scope: &Scope<'_>,
        filtered: &Range<usize>,
    ) -> Vec<(&'e Expr, &'e Expr)> {
        let mut conjuncts = Vec::new();
        let mut open = vec![condition];
        while let Some(expr) = open.pop() {
            match expr {
                Expr::BinaryOp { left, op: BinaryOperator::And, right } => open.extend([&**right, &**left]),
                _ => conjuncts.push(expr),
            }
        }
        let mut is_loose = false;
        let mut has_case = false;
        for conjunct in conjuncts.iter().filter(|it| !matches!(it, Expr::Nested(_))) {
            let traits = self.walk(*conjunct, scope);
            is_loose |= traits.has_loose_operator;
            has_case |= traits.has_case;
        }
        // As a whole, a condition with `OR` is still a filter.
        if is_loose {
            self.add_filter(condition, scope, filtered);
        }
        let filtered = if is_loose { 0..0 } else { filtered.clone() };
        let mut equalities = Vec::new();
        for conjunct in conjuncts {
            if !matches!(conjunct, Expr::Nested(_)) {
                self.add_filter(conjunct, scope, &filtered);
            }
            match conjunct {
                Expr::Nested(inner) => equalities.extend(self.condition(inner, scope, &filtered)),
                Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
                    self.equate(left, right, scope, &filtered);
                    equalities.push((&**left, &**right));
                }
                Expr::In { expr, target: InTarget::List(list), negated: false, .. } => {
                    if let [only] = &list[..] {
                        self.equate(expr, only, scope, &filtered);
                    }
                }
                Expr::In { expr, target: InTarget::Subquery(query), negated: false, .. } => {
                    self.equate_with_subquery(expr, query, scope, &filtered);
                }
                Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right, .. } => match &**right {
                    Expr::Array(array) => {
                        if let [only] = &array.elem[..] {
                            self.equate(left, only, scope, &filtered);
                        }
                    }
                    // Elsewhere, the part is the text of an array with any number of values.
                    _ if self.is_bulk && matches!(self.operand(right, scope), Some(Operand::Part { .. })) => {
                        self.equate(left, right, scope, &filtered);
                    }
                    _ => {}
                },
                _ => {}
            }
        }
        if is_loose || has_case { Vec::new() } else { equalities }
    }

    fn equate(&mut self, left: &Expr, right: &Expr, scope: &Scope<'_>, filtered: &Range<usize>) {
        if let (Expr::Tuple(left), Expr::Tuple(right)) = (left, right) {
            // `row.*` would shift the places.
            if !left.iter().chain(right).any(|it| matches!(it, Expr::QualifiedWildcard(..))) {
                for (left, right) in left.iter().zip(right) {
                    self.equate(left, right, scope, filtered);
                }
            }
            return;
        }
        let [left, right] = [left, right].map(|side| self.without_case_call(side));
        let Some(operands) = self.operand(left.0, scope).zip(self.operand(right.0, scope)) else { return };
        for (own, other, calls) in [
            (operands.0, operands.1, CaseCalls { of_column: left.1, of_part: right.1 }),
            (operands.1, operands.0, CaseCalls { of_column: right.1, of_part: left.1 }),
        ] {
            let Operand::Column { node, source: Some(source) } = own else { continue };
            if !filtered.contains(&source) {
                continue;
            }
            let equality = self.nodes[node].equality;
            match other {
                Operand::Column { node: leader, .. } if calls == CaseCalls::default() => {
                    self.add_equality(node, leader)
                }
                Operand::Part { part, cast }
                    if is_comparable(self.parts[part], equality)
                        && cast.is_none_or(|cast| cast == equality)
                        && (calls == CaseCalls::default()
                            || equality.is_text() && self.parts[part] == PartKind::Text) =>
                {
                    self.nodes[node].parts.push((part, calls));
                }
                _ => {}
            }
        }
    }

    fn equate_with_subquery(&mut self, expr: &Expr, query: &Query, scope: &Scope<'_>, filtered: &Range<usize>) {
        let address = std::ptr::from_ref(query).addr();
        if let Some(&(_, inner)) = self.subquery_columns.iter().find(|(known, _)| *known == address)
            && let Some(Operand::Column { node, source }) = self.operand(expr, scope).filter(|_| !filtered.is_empty())
        {
            self.add_equality(inner, node);
            if source.is_some_and(|source| filtered.contains(&source)) {
                self.add_equality(node, inner);
            }
        }
    }

    /// The argument of the built-in `lower` or `upper` with its name, or else the expression itself.
    fn without_case_call<'e>(&self, expr: &'e Expr) -> (&'e Expr, Option<&'static str>) {
        if let Expr::Function(call) = expr
            && let FunctionArguments::List(list) = &call.args
            && let [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))] = &list.args[..]
            && let [own] = &self.path(&call.name)[..]
            && let Some(name) = ["lower", "upper"].into_iter().find(|name| own.eq_ignore_ascii_case(name))
            && !self.catalog.functions.contains_key(name)
        {
            return (argument, Some(name));
        }
        (expr, None)
    }

    fn operand(&self, expr: &Expr, scope: &Scope<'_>) -> Option<Operand> {
        if let Some(number) = placeholder(expr) {
            let part = number.checked_sub(1).filter(|part| *part < self.parts.len())?;
            return Some(Operand::Part { part, cast: None });
        }
        match expr {
            Expr::Nested(inner) => self.operand(inner, scope),
            Expr::Cast { expr, data_type, .. } => self.cast(self.operand(expr, scope)?, data_type),
            _ => {
                let found = self.resolve(&self.path_of(expr)?, scope);
                Some(Operand::Column { node: found.certain()?.node?, source: found.source })
            }
        }
    }

    /// The operand, if the cast makes it equal to nothing that it could not have been equal to before.
    fn cast(&self, operand: Operand, target: &DataType) -> Option<Operand> {
        let target = match target {
            DataType::Signed | DataType::SignedInteger => Equality::Integer,
            _ if self.is_mysql() => return None,
            DataType::Array(ArrayElemTypeDef::SquareBracket(element, ..)) if self.is_bulk => {
                return self.cast(operand, element);
            }
            DataType::Text | DataType::Varchar(None) | DataType::CharacterVarying(None) => return Some(operand),
            DataType::SmallInt(_)
            | DataType::Int(_)
            | DataType::Integer(_)
            | DataType::BigInt(_)
            | DataType::Int2(_)
            | DataType::Int4(_)
            | DataType::Int8(_) => Equality::Integer,
            DataType::Uuid => Equality::Uuid,
            _ => return None,
        };
        match operand {
            Operand::Part { part, cast } => {
                cast.is_none_or(|cast| cast == target).then_some(Operand::Part { part, cast: Some(target) })
            }
            // MySQL wraps unsigned values around.
            Operand::Column { node, .. } => {
                (!self.is_mysql() && self.nodes[node].equality == target).then_some(operand)
            }
        }
    }
}

/// The number of `$1`, which is a name for the parser of MySQL.
pub(super) fn placeholder(expr: &Expr) -> Option<usize> {
    let text = match expr {
        Expr::Identifier(ident) if ident.quote_style.is_none() => &ident.value,
        Expr::Value(value) => match &value.value {
            Value::Placeholder(text) => text,
            _ => return None,
        },
        _ => return None,
    };
    text.strip_prefix('$')?.parse().ok()
}
