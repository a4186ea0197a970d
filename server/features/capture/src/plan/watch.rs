//! The index from a table to its dependents, and the keys that one of its rows affects.

use super::dependencies::Dependencies;
use super::value_sets::ValueSet;
use crate::analysis::{Binding, TableRead};
use crate::catalog::{Column, Dialect, Equality, ForeignKey, Relation, RelationKind, Spelling, TableName};
use crate::comparison::{Equals, Spellings, equals, select};
use crate::dependent::{Affected, PartKind};
use crate::exemption::{Exemption, PageExemption};
use crate::filter::Filter;
use crate::latin1;
use crate::page::SortColumn;
use crate::read_set::{UNRECORDED_TAG, tags_of_change};
use crate::row_change::{Cell, RowChange};
use std::collections::HashMap;

/// A row that names more keys of a mapping selects all of them.
const SPELLINGS_MAX: usize = 256;

/// A table as the log names it.
#[derive(Clone, Debug)]
pub(crate) struct WatchedTable {
    columns: Vec<Column>,
    pub(crate) watches: Vec<Watch>,
}

/// One way in which the rows of a table affect a dependent. Columns are places in the catalog's list.
#[derive(Clone, Debug)]
pub(crate) struct Watch {
    pub(crate) dependent: usize,
    /// The columns whose updates count. `None` if every update does.
    columns: Option<Vec<usize>>,
    reaction: Reaction,
}

#[derive(Clone, Debug)]
enum Reaction {
    Compare(Box<Comparison>),
    /// Names the key whose parts are the texts of these columns.
    Spell(Vec<usize>),
    /// Selects all keys, since unknown rows of another table change as well.
    Cascade {
        on_delete: bool,
    },
    All,
}

/// Selects the keys whose parts or read sets equal columns.
#[derive(Clone, Debug)]
struct Comparison {
    kinds: Vec<PartKind>,
    /// Each with its column.
    bindings: Vec<(Binding, usize)>,
    join: Option<SetColumn>,
    /// What stands in for old values that the log lacks.
    id: Option<SetColumn>,
    filters: Vec<Filter>,
    /// The set with the edge of a page, and the first column of its order.
    edge: Option<(SetColumn, SortColumn)>,
    /// The columns that say whether a row matters.
    deciding: Vec<usize>,
    is_complex: bool,
}

/// A column whose values the read sets of keys have.
#[derive(Clone, Copy, Debug)]
struct SetColumn {
    set: usize,
    column: usize,
    equality: Equality,
}

pub(super) fn index(dependents: &[Dependencies]) -> HashMap<TableName, WatchedTable> {
    let mut index: HashMap<TableName, WatchedTable> = HashMap::new();
    let mut add = |name: &TableName, relation: &Relation, watch: Watch| {
        if matches!(relation.kind, RelationKind::Table | RelationKind::Guarded(_)) {
            let unwatched = || WatchedTable { columns: relation.columns.clone(), watches: Vec::new() };
            index.entry(name.clone()).or_insert_with(unwatched).watches.push(watch);
        }
    };
    for (dependent, dependencies) in dependents.iter().enumerate() {
        let everything = || Watch { dependent, columns: None, reaction: Reaction::All };
        for read in &dependencies.reads {
            for (name, relation) in dependencies.family(&read.table) {
                add(name, relation, watch_read(dependent, dependencies, read, relation).unwrap_or_else(everything));
            }
        }
        for (_, key) in &dependencies.cascades {
            for (name, relation) in dependencies.family(&key.parent) {
                add(name, relation, watch_cascade(dependent, key, relation).unwrap_or_else(everything));
            }
        }
    }
    index
}

/// A partition may have the columns of its parent in another order.
fn place(relation: &Relation, name: &str) -> Option<usize> {
    relation.columns.iter().position(|it| it.name == name)
}

/// `None` if the table lacks a column.
fn watch_read(dependent: usize, dependencies: &Dependencies, read: &TableRead, relation: &Relation) -> Option<Watch> {
    let mut bindings = Vec::new();
    for binding in &read.bindings {
        bindings.push((binding.clone(), place(relation, &binding.column)?));
    }
    let set_column = |values: &ValueSet, name: &str| {
        let set = dependencies.value_sets.iter().position(|it| it == values)?;
        Some(SetColumn { set, column: place(relation, name)?, equality: values.equality })
    };
    let join =
        ValueSet::of_join(read).zip(read.join.as_ref()).and_then(|(values, join)| set_column(&values, &join.column));
    let id = ValueSet::of_rows(dependencies, read).and_then(|values| set_column(&values, &values.column));
    let edge = ValueSet::of_edge(read).and_then(|values| set_column(&values, &values.column));
    let deciding: Vec<usize> = read.deciding_columns().map(|name| place(relation, name)).collect::<Option<_>>()?;
    let columns = match &read.columns {
        Some(names) => {
            let mut places = names.iter().map(|name| place(relation, name)).collect::<Option<Vec<usize>>>()?;
            places.extend(&deciding);
            // A key has to learn the new id of its row.
            places.extend(id.map(|id| id.column));
            Some(places)
        }
        None => None,
    };
    let reaction = if dependencies.is_mapping {
        Reaction::Spell(bindings.into_iter().map(|(_, column)| column).collect())
    } else {
        Reaction::Compare(Box::new(Comparison {
            kinds: dependencies.part_kinds.clone(),
            bindings,
            join,
            id,
            filters: read.filters.clone(),
            edge: edge.zip(read.page.as_ref().map(|page| page.order[0].clone())),
            deciding,
            is_complex: dependencies.is_complex,
        }))
    };
    Some(Watch { dependent, columns, reaction })
}

fn watch_cascade(dependent: usize, key: &ForeignKey, relation: &Relation) -> Option<Watch> {
    let columns = key.parent_columns.iter().filter(|_| key.on_update).map(|name| place(relation, name));
    let columns = Some(columns.collect::<Option<Vec<usize>>>()?);
    Some(Watch { dependent, columns, reaction: Reaction::Cascade { on_delete: key.on_delete } })
}

/// A changed row, with its cells by the catalog's columns.
pub(crate) struct Row<'a> {
    change: &'a RowChange,
    columns: &'a [Column],
    /// For each column, the place of its cell. The log may lack a generated one.
    places: Vec<Option<usize>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Image {
    Old,
    New,
}

impl WatchedTable {
    /// `None` if the row does not have the columns of the catalog.
    pub(crate) fn row<'a>(&'a self, change: &'a RowChange) -> Option<Row<'a>> {
        let mut places = Vec::with_capacity(self.columns.len());
        let mut next = 0;
        for column in &self.columns {
            let is_logged = change.columns.get(next) == Some(&column.name);
            if !is_logged && !column.is_generated {
                return None;
            }
            places.push(is_logged.then_some(next));
            next += usize::from(is_logged);
        }
        let is_whole = next == change.columns.len() && change.old.iter().chain(&change.new).all(|it| it.len() == next);
        is_whole.then_some(Row { change, columns: &self.columns, places })
    }
}

impl<'a> Row<'a> {
    fn cells(&self, image: Image) -> Option<&'a [Cell]> {
        match image {
            Image::Old => self.change.old.as_deref(),
            Image::New => self.change.new.as_deref(),
        }
    }

    fn logged(&self, image: Image, column: usize) -> Option<&'a Cell> {
        self.cells(image)?.get((*self.places.get(column)?)?)
    }

    /// The value or NULL. `None` if the log does not tell it.
    fn cell(&self, image: Image, column: usize) -> Option<&'a Cell> {
        match self.logged(image, column)? {
            Cell::Unchanged if image == Image::New => self.cell(Image::Old, column),
            Cell::Unchanged | Cell::Unknown => None,
            cell => Some(cell),
        }
    }

    fn may_differ(&self, column: usize) -> bool {
        if self.logged(Image::New, column) == Some(&Cell::Unchanged) {
            return false;
        }
        self.cell(Image::Old, column).zip(self.cell(Image::New, column)).is_none_or(|(old, new)| old != new)
    }
}

impl Watch {
    /// Appends the keys that a row affects.
    pub(crate) fn affected(&self, dialect: Dialect, row: &Row<'_>, out: &mut Vec<Affected>) {
        let has_old = row.change.old.is_some();
        let has_new = row.change.new.is_some();
        if has_old && has_new && self.columns.as_ref().is_some_and(|it| !it.iter().any(|at| row.may_differ(*at))) {
            return;
        }
        let images = [Image::New, Image::Old].into_iter().filter(|image| row.cells(*image).is_some());
        match &self.reaction {
            Reaction::Compare(comparison) => {
                let has_moved = !has_new || comparison.deciding.iter().any(|column| row.may_differ(*column));
                for image in images.filter(|image| *image == Image::New || has_moved) {
                    comparison.select(dialect, row, image, image == Image::Old || !has_moved, out);
                }
            }
            Reaction::Spell(columns) => out.extend(images.flat_map(|image| spell(columns, row, image))),
            Reaction::Cascade { on_delete } => {
                if has_old && (has_new || *on_delete) {
                    out.push(Affected::All);
                }
            }
            Reaction::All => out.push(Affected::All),
        }
    }
}

impl SetColumn {
    /// The tags of the keys whose set has the row's value. `None` if that may be any.
    fn tags(self, row: &Row<'_>, image: Image) -> Option<Vec<String>> {
        match row.cell(image, self.column)? {
            Cell::Value(value) => tags_of_change(self.set, self.equality, value),
            _ => Some(Vec::new()),
        }
    }
}

impl Comparison {
    /// Appends the keys of one image of a row. `is_recorded` says that the keys which it matters to had the row before, and so
    /// have its id.
    fn select(&self, dialect: Dialect, row: &Row<'_>, image: Image, is_recorded: bool, out: &mut Vec<Affected>) {
        let cell_of = |name: &str| {
            let at = row.columns.iter().position(|column| column.name == name)?;
            Some((&row.columns[at], row.cell(image, at)?))
        };
        if !self.filters.iter().all(|filter| filter.may_hold(dialect, &cell_of)) {
            return;
        }
        let is_unknown = |column: usize| row.cell(image, column).is_none();
        let needs_id = match self.join {
            Some(join) => is_unknown(join.column),
            None => self.bindings.iter().any(|(_, column)| is_unknown(*column)),
        };
        let has_use_for_id = is_recorded && (needs_id || self.edge.is_some());
        let id_tags = if has_use_for_id { self.id.and_then(|id| id.tags(row, Image::Old)) } else { None };
        if needs_id && let Some(tags) = id_tags {
            return out.extend(tags.into_iter().map(Affected::Tag));
        }
        let first = out.len();
        if let Some(tags) = self.join.and_then(|join| join.tags(row, image)) {
            out.extend(tags.into_iter().map(Affected::Tag));
        } else if let Some(parts) = self.spellings(dialect, row, image) {
            select(&self.kinds, &parts, image == Image::New || self.is_complex, out);
        }
        let Some(exemption) = self.exemption(dialect, row, image, id_tags) else { return };
        // A rule whose parts select no rows, such as one for the latest posts, has few enough keys to ask each.
        let has_few_keys = self.bindings.is_empty() && self.join.is_none();
        for selection in out[first..].iter_mut().filter(|selection| has_few_keys || **selection != Affected::All) {
            *selection = Affected::Unless(Box::new(selection.clone()), Exemption::Page(exemption.clone()));
        }
    }

    /// Which pages an image is not in: those without its `id_tags`, if it has any, or else those that end before it.
    fn exemption(
        &self,
        dialect: Dialect,
        row: &Row<'_>,
        image: Image,
        id_tags: Option<Vec<String>>,
    ) -> Option<PageExemption> {
        let (edge, order) = self.edge.as_ref()?;
        let (edge_min, edge_max) = match (&id_tags, row.cell(image, edge.column)) {
            (Some(_), _) => (i128::MIN, i128::MAX),
            (None, Some(Cell::Value(value))) => order.edges_before(dialect, value)?,
            (None, _) => return None,
        };
        // A client may have replaced the value, and left its tags.
        let row_tags = id_tags.into_iter().flatten().chain([UNRECORDED_TAG.to_owned()]).collect();
        Some(PageExemption { set: edge.set, edge_min, edge_max, row_tags })
    }

    /// What a row tells about each part. `None` if it is equal to no key.
    fn spellings<'a>(&self, dialect: Dialect, row: &Row<'a>, image: Image) -> Option<Vec<Option<Spellings<'a>>>> {
        let mut parts: Vec<Option<Spellings<'a>>> = self.kinds.iter().map(|_| None).collect();
        for (binding, column) in &self.bindings {
            let equality = binding.equality(row.columns[*column].equality);
            let equal = match row.cell(image, *column) {
                Some(Cell::Value(value)) => equals(dialect, binding.part, self.kinds[binding.part], equality, value),
                Some(_) => Equals::Nothing,
                None => Equals::Anything,
            };
            match equal {
                Equals::Nothing => return None,
                Equals::Anything => {}
                Equals::Spellings(spellings) => parts[binding.part] = Some(spellings),
            }
        }
        Some(parts)
    }
}

/// The key of a mapping, in each spelling. There is none if a column is NULL.
fn spell(columns: &[usize], row: &Row<'_>, image: Image) -> Vec<Affected> {
    if columns.iter().any(|column| row.cell(image, *column) == Some(&Cell::Null)) {
        return Vec::new();
    }
    let mut keys: Vec<Vec<String>> = vec![Vec::new()];
    for &column in columns {
        let spelling = row.columns[column].spelling;
        let text = match row.cell(image, column) {
            Some(Cell::Value(value)) if spelling.is_logged() && keys.len() <= SPELLINGS_MAX => {
                str::from_utf8(value).ok()
            }
            _ => None,
        };
        let Some(text) = text else { return vec![Affected::All] };
        let mut texts = Vec::new();
        for variant in variants(spelling, text) {
            texts.push(variant.to_owned());
            texts.extend(zero_filled(variant, row.columns[column].filled_digits));
        }
        if spelling == Spelling::Latin1 && !text.is_ascii() {
            texts.extend(latin1::encode(text).and_then(|bytes| String::from_utf8(bytes).ok()));
        }
        for parts in std::mem::take(&mut keys) {
            for text in &texts {
                keys.push(parts.iter().chain([text]).cloned().collect());
            }
        }
    }
    keys.into_iter().map(|parts| Affected::Key { parts, may_be_new: image == Image::New }).collect()
}

/// A number with this many digits before its point. `None` if it has them already.
fn zero_filled(number: &str, digits: usize) -> Option<String> {
    let missing = digits.saturating_sub(number.find('.').unwrap_or(number.len()));
    (missing > 0).then(|| "0".repeat(missing) + number)
}

/// The text in the log, and the shorter ones that applications make of it: `2.00` is also `2.0` and `2`.
fn variants(spelling: Spelling, text: &str) -> Vec<&str> {
    let mut texts = vec![text];
    if spelling == Spelling::Padded {
        texts.push(text.trim_end_matches(' '));
    } else if spelling == Spelling::Decimal && text.contains('.') {
        let short = text.trim_end_matches('0');
        if short.ends_with('.') {
            texts.extend(text.get(..=short.len()));
        }
        texts.push(short.trim_end_matches('.'));
    }
    texts.dedup();
    texts
}
