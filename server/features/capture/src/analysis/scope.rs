//! The names that an expression can use, and what they refer to.

use super::{Analyzer, is_same_in_any_case};
use crate::catalog::Function;
use sqlparser::ast::{Cte, Ident, TableAlias};
use std::ops::Range;

/// Columns that tables have without declaring them. They may change with any update.
const SYSTEM_COLUMNS: &[&str] = &["ctid", "xmin", "xmax", "cmin", "cmax", "tableoid", "_rowid", "row_start", "row_end"];

/// A column of a table or of a subquery.
#[derive(Clone, Default)]
pub(super) struct Field {
    /// `None` if the database makes one up.
    pub(super) name: Option<String>,
    /// `None` if it cannot be bound.
    pub(super) node: Option<usize>,
    /// The occurrence and the column that are read if this field is used. `None` if they already count as read.
    pub(super) column: Option<(usize, String)>,
    pub(super) merging: Merging,
}

/// What `USING` or `NATURAL` has made of the name of a field.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Merging {
    /// It refers to this field.
    #[default]
    Kept,
    /// It refers to the field of the other side.
    Hidden,
    /// It may refer to either.
    Mixed,
}

/// The columns of a table or of a subquery.
#[derive(Clone, Default)]
pub(super) struct Fields {
    pub(super) fields: Vec<Field>,
    /// Whether there may be more. Their places are then unknown, too.
    pub(super) is_open: bool,
    /// Whether the database may have them in another order.
    pub(super) is_shuffled: bool,
}

impl Fields {
    pub(super) fn unknown() -> Fields {
        Fields { is_open: true, ..Fields::default() }
    }

    pub(super) fn has_places(&self) -> bool {
        !self.is_open && !self.is_shuffled
    }
}

/// An item of `FROM`.
#[derive(Default)]
pub(super) struct Source {
    /// Only for a table without an alias.
    pub(super) schema: Option<String>,
    pub(super) name: Option<String>,
    pub(super) columns: Fields,
    /// The occurrences of tables in it.
    pub(super) reads: Range<usize>,
    /// Whether one of the joins so far may replace its row by NULLs.
    pub(super) is_nullable: bool,
}

/// One level of names. Inner levels hide outer ones.
#[derive(Clone, Copy, Default)]
pub(super) struct Scope<'a> {
    pub(super) outer: Option<&'a Scope<'a>>,
    pub(super) sources: &'a [Source],
    pub(super) ctes: &'a [Cte],
    pub(super) is_recursive: bool,
}

impl<'a> Scope<'a> {
    pub(super) fn inside(outer: &'a Scope<'a>, sources: &'a [Source]) -> Scope<'a> {
        Scope { outer: Some(outer), sources, ctes: &[], is_recursive: false }
    }

    /// This level and the outer ones.
    pub(super) fn levels(&self) -> impl Iterator<Item = Scope<'a>> + use<'a> {
        std::iter::successors(Some(*self), |level| level.outer.copied())
    }
}

/// The fields that a name may refer to.
#[derive(Default)]
pub(super) struct Resolution {
    pub(super) candidates: Vec<Field>,
    /// Whether it is certainly the one candidate.
    pub(super) is_certain: bool,
    /// The place of that candidate's source, if it is in the innermost level.
    pub(super) source: Option<usize>,
}

impl Resolution {
    pub(super) fn certain(&self) -> Option<&Field> {
        self.candidates.first().filter(|_| self.is_certain)
    }
}

impl Analyzer<'_> {
    /// A name as the catalog spells it.
    pub(super) fn name(&self, ident: &Ident) -> String {
        if self.is_mysql() || ident.quote_style.is_some() {
            ident.value.clone()
        } else {
            ident.value.to_ascii_lowercase()
        }
    }

    pub(super) fn is_named(&self, field: &Field, name: &str) -> bool {
        field.name.as_deref().is_some_and(|own| own == name || (self.is_mysql() && is_same_in_any_case(own, name)))
    }

    /// Whether `qualifier`, which is `table` or `schema.table`, may refer to a source.
    pub(super) fn qualifies(&self, qualifier: &[String], source: &Source) -> bool {
        let is_same =
            |own: &str, name: &str| own == name || (self.catalog.ignores_case && is_same_in_any_case(own, name));
        let Some((table, before)) = qualifier.split_last() else { return true };
        source.name.as_deref().is_some_and(|own| is_same(own, table.as_str()))
            && source.schema.as_deref().zip(before.last()).is_none_or(|(own, schema)| is_same(own, schema.as_str()))
    }

    pub(super) fn resolve(&self, path: &[String], scope: &Scope<'_>) -> Resolution {
        let Some((name, qualifier)) = path.split_last() else { return Resolution::default() };
        let mut found = Resolution { is_certain: true, ..Resolution::default() };
        for (depth, level) in scope.levels().enumerate() {
            let mut may_have_it = false;
            for (at, source) in level.sources.iter().enumerate().filter(|(_, it)| self.qualifies(qualifier, it)) {
                may_have_it |= source.columns.is_open || !qualifier.is_empty();
                for field in &source.columns.fields {
                    may_have_it |= field.name.is_none();
                    if self.is_named(field, name) && !(qualifier.is_empty() && field.merging == Merging::Hidden) {
                        found.is_certain &= !(qualifier.is_empty() && field.merging == Merging::Mixed);
                        found.source = (depth == 0).then_some(at);
                        found.candidates.push(field.clone());
                    }
                }
            }
            // If an unknown column of this level had the name as well, the database would refuse the query.
            if !found.candidates.is_empty() {
                break;
            }
            found.is_certain &= !may_have_it;
        }
        found.is_certain &= found.candidates.len() == 1;
        found
    }

    pub(super) fn read(&mut self, field: &Field) {
        let Some((at, name)) = &field.column else { return };
        let read = &mut self.found.reads[*at];
        let columns = self.catalog.relations.get(&read.table).map(|it| it.columns.as_slice()).unwrap_or_default();
        // The log may lack a generated column, and the catalog does not say what it is computed from.
        if columns.iter().any(|it| it.is_generated && it.name == *name) {
            read.columns = None;
        }
        if let Some(columns) = &mut read.columns {
            columns.insert(name.clone());
        }
    }

    pub(super) fn read_all(&mut self, fields: &[Field]) {
        for field in fields {
            self.read(field);
        }
    }

    /// Reads all that a name in an expression may refer to.
    pub(super) fn read_name(&mut self, path: &[String], scope: &Scope<'_>) {
        let Some((name, qualifier)) = path.split_last() else { return };
        let found = self.resolve(path, scope);
        self.read_all(&found.candidates);
        if !self.is_mysql() {
            // The name of a table stands for its whole row.
            self.read_rows(path, scope);
        }
        if !found.candidates.is_empty() {
            return;
        }
        if SYSTEM_COLUMNS.iter().any(|it| it.eq_ignore_ascii_case(name)) {
            for source in scope.levels().flat_map(|level| level.sources) {
                for read in &mut self.found.reads[source.reads.clone()] {
                    read.columns = None;
                }
            }
        } else if !qualifier.is_empty() {
            if !self.read_rows(qualifier, scope) {
                self.read_rows(&[], scope);
            }
            self.check_field_call(name);
        }
    }

    /// In PostgreSQL, `row.name` calls the function `name` if the row has no such column.
    pub(super) fn check_field_call(&mut self, name: &str) {
        if !self.is_mysql() && self.catalog.functions.get(&name.to_lowercase()) == Some(&Function::MayRead) {
            self.doubt_call(&format!("function {name}"));
        }
    }

    /// Reads all columns of the sources that a qualifier may refer to. Returns whether there are any.
    pub(super) fn read_rows(&mut self, qualifier: &[String], scope: &Scope<'_>) -> bool {
        let mut has_any = false;
        for source in scope.levels().flat_map(|level| level.sources) {
            if self.qualifies(qualifier, source) {
                self.read_all(&source.columns.fields);
                has_any = true;
            }
        }
        has_any
    }

    /// Gives the first fields other names.
    pub(super) fn rename(&mut self, mut columns: Fields, names: Vec<String>) -> Fields {
        if names.is_empty() {
            return columns;
        }
        if !columns.has_places() || names.len() > columns.fields.len() {
            self.read_all(&columns.fields);
            let fields = names.into_iter().map(|name| Field { name: Some(name), ..Field::default() }).collect();
            return Fields { fields, ..Fields::unknown() };
        }
        for (field, name) in columns.fields.iter_mut().zip(names) {
            field.name = Some(name);
        }
        columns
    }

    pub(super) fn rename_by(&mut self, columns: Fields, alias: &TableAlias) -> Fields {
        let names = alias.columns.iter().map(|it| self.name(&it.name)).collect();
        self.rename(columns, names)
    }
}

/// The columns of `*`.
pub(super) fn all_fields(sources: &[Source]) -> Fields {
    let mut all = Fields::default();
    for source in sources {
        all.is_open |= source.columns.is_open;
        all.is_shuffled |= source.columns.is_shuffled;
        for field in &source.columns.fields {
            all.is_shuffled |= field.merging != Merging::Kept;
            match field.merging {
                Merging::Kept => all.fields.push(field.clone()),
                Merging::Mixed => all.fields.push(Field { name: field.name.clone(), ..Field::default() }),
                Merging::Hidden => {}
            }
        }
    }
    all
}
