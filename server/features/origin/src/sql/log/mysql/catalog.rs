//! Reads tables, views, foreign keys and functions from `information_schema`.

use super::routes::Routes;
use super::rows::{Encoding, Layout};
use super::server::{Answer, Server, number, quoted};
use crate::sql::log::LogError;
use crate::sql::mysql::MySqlAddress;
use larder_capture::{
    Catalog, Column, Equality, ForeignKey, Function, Relation, RelationKind, Spelling, TableName, words,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const OF_USERS: &str = "NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";

/// The engines whose rows change only through statements on the table itself.
const LOGGED_ENGINES: [&str; 8] = ["InnoDB", "MyISAM", "Aria", "MEMORY", "RocksDB", "ARCHIVE", "CSV", "BLACKHOLE"];

/// The collations that satisfy [`Equality::Folded`], without their character set and `nopad_`. Those of languages may take
/// one letter for another, or for two.
const FOLDING_COLLATIONS: [&str; 14] = [
    "bin",
    "general_ci",
    "general_cs",
    "unicode_ci",
    "unicode_520_ci",
    "0900_bin",
    "0900_ai_ci",
    "0900_as_ci",
    "0900_as_cs",
    "uca1400_ai_ci",
    "uca1400_as_ci",
    "uca1400_ai_cs",
    "uca1400_as_cs",
    "latin1_swedish_ci",
];

pub(super) struct Options<'a> {
    pub(super) loads: &'a MySqlAddress,
    pub(super) ignores_case: bool,
    pub(super) logs_old_rows: bool,
    /// MySQL does so from 9.6 on.
    pub(super) logs_cascades: bool,
}

#[derive(Default)]
pub(super) struct Schema {
    pub(super) catalog: Catalog,
    /// For the tables whose rows in the log can be taken at face value.
    pub(super) layouts: BTreeMap<TableName, Arc<Layout>>,
    /// The tables of MyISAM and Aria.
    pub(super) table_locked: BTreeSet<TableName>,
    /// The views and routines.
    pub(super) definitions: Vec<TableName>,
    pub(super) routes: Routes,
}

pub(super) async fn read(server: &mut Server, options: &Options<'_>) -> Result<Schema, LogError> {
    let tables = select::<4>(server, "table_schema, table_name, table_type, engine", "tables").await?;
    let views = select::<3>(server, "table_schema, table_name, view_definition", "views").await?;
    let mut views: BTreeMap<TableName, String> =
        views.into_iter().map(|[schema, name, text]| (TableName { schema, name }, text)).collect();
    let mut columns = read_columns(server, options).await?;
    let hidden = read_hidden_columns(server).await?;
    let mut cascades = read_cascades(server).await?;
    let has_merges = tables.iter().any(|[.., engine]| engine.eq_ignore_ascii_case("MRG_MyISAM"));
    let routines = read_texts(server, "routine_schema", "routine_name, routine_definition", "routines").await?;
    let definitions = views.keys().chain(routines.iter().map(|(name, _)| name)).cloned().collect();
    let mut result = Schema { definitions, routes: read_triggers(server).await?, ..Schema::default() };
    result.routes.texts.extend(views.clone().into_iter().chain(routines.clone()));
    for (child, keys) in &cascades {
        result.routes.texts.extend(keys.iter().map(|key| (key.parent.clone(), child.name.clone())));
    }
    if options.logs_cascades {
        cascades.clear();
    }
    let fold = |name: &str| if options.ignores_case { name.to_lowercase() } else { name.to_owned() };
    let visible: BTreeMap<_, _> = tables
        .iter()
        .map(|[schema, name, ..]| {
            ((fold(schema), fold(name)), TableName { schema: schema.clone(), name: name.clone() })
        })
        .collect();
    for [schema, name, table_type, engine] in tables {
        let table = TableName { schema, name };
        let definitions = columns.remove(&table).unwrap_or_default();
        let kind = match table_type.as_str() {
            "VIEW" => view_kind(&table, views.remove(&table).unwrap_or_default()),
            "SEQUENCE" => RelationKind::Unlogged("a sequence".to_owned()),
            _ => table_kind(&engine, has_merges),
        };
        // The log shows a deletion from a system-versioned table as an update, and its history as rows.
        if table_type == "BASE TABLE" {
            let layout = Layout {
                names: definitions.iter().map(|it| it.column.name.clone()).collect(),
                encodings: definitions.iter().map(|it| it.encoding).collect(),
                hidden_count: hidden.get(&table).copied().filter(|_| engine != "MEMORY").unwrap_or(0),
                // MariaDB logs a `REPLACE` as an update, without the columns that it sets to their defaults.
                resettable: (0..definitions.len())
                    .filter(|at| server.is_mariadb && !definitions[*at].column.is_in_key)
                    .collect(),
            };
            result.layouts.insert(table.clone(), Arc::new(layout));
        }
        if engine == "MyISAM" || engine == "Aria" {
            result.table_locked.insert(table.clone());
        }
        let mut silent_cascades = cascades.remove(&table).unwrap_or_default();
        let mut gap = None;
        for ForeignKey { parent, .. } in &mut silent_cascades {
            if let Some(found) = visible.get(&(fold(&parent.schema), fold(&parent.name))) {
                parent.clone_from(found);
            } else {
                let action = format!("see {parent}, whose changes cascade to {table} without a trace in the log");
                gap = Some(LogError::Missing(server.missing_right(&action, "SELECT", &quoted(parent))).to_string());
            }
        }
        let relation = Relation {
            kind,
            columns: definitions.into_iter().map(|it| it.column).collect(),
            children: Vec::new(),
            silent_cascades,
            logs_old_rows: options.logs_old_rows,
            fingerprint: engine,
            gap,
        };
        result.catalog.relations.insert(table, relation);
    }
    for (routine, text) in routines {
        // The server does not enforce `DETERMINISTIC` or `NO SQL`.
        result.catalog.functions.insert(routine.name.to_lowercase(), Function::MayRead);
        // Its version is not needed, since the log has each change.
        result.catalog.definitions.entry(routine.name.to_lowercase()).or_default().mentions.extend(words(&text));
    }
    result.catalog.search_path = options.loads.database.iter().cloned().collect();
    result.catalog.ignores_case = options.ignores_case;
    Ok(result)
}

/// `has_merges` is whether the server has any `MERGE` table.
fn table_kind(engine: &str, has_merges: bool) -> RelationKind {
    if has_merges && engine == "MyISAM" {
        RelationKind::Unlogged("a MyISAM table, which may be changed through a MERGE table".to_owned())
    } else if LOGGED_ENGINES.iter().any(|it| it.eq_ignore_ascii_case(engine)) {
        RelationKind::Table
    } else {
        RelationKind::Unlogged(format!("a table of the engine '{engine}'"))
    }
}

async fn select<const N: usize>(server: &mut Server, columns: &str, from: &str) -> Result<Vec<[String; N]>, LogError> {
    server.rows::<N>(&format!("SELECT {columns} FROM information_schema.{from} WHERE table_schema {OF_USERS}")).await
}

/// The names and texts of routines or triggers.
async fn read_texts(
    server: &mut Server,
    schema: &str,
    columns: &str,
    from: &str,
) -> Result<Vec<(TableName, String)>, LogError> {
    let query = format!("SELECT {schema}, {columns} FROM information_schema.{from} WHERE {schema} {OF_USERS}");
    Ok(server
        .rows::<3>(&query)
        .await?
        .into_iter()
        .map(|[schema, name, text]| (TableName { schema, name }, text))
        .collect())
}

async fn read_triggers(server: &mut Server) -> Result<Routes, LogError> {
    let texts = read_texts(server, "event_object_schema", "event_object_table, action_statement", "triggers").await?;
    let rights = server.rows::<2>("SELECT grantee, privilege_type FROM information_schema.user_privileges").await?;
    let has = |wanted: &str| rights.iter().any(|[user, right]| *user == server.account && right == wanted);
    Ok(Routes { texts, is_complete: has("SELECT") && has("TRIGGER") })
}

fn view_kind(view: &TableName, text: String) -> RelationKind {
    if text.is_empty() {
        let remedy = format!("GRANT SELECT, SHOW VIEW ON {}", quoted(view));
        return RelationKind::HiddenView(format!("a view whose text the user may not see without {remedy}"));
    }
    RelationKind::View(text)
}

struct ColumnDefinition {
    ordinal: u64,
    column: Column,
    encoding: Encoding,
}

async fn read_columns(
    server: &mut Server,
    options: &Options<'_>,
) -> Result<BTreeMap<TableName, Vec<ColumnDefinition>>, LogError> {
    let fields = "table_schema, table_name, ordinal_position, column_name, data_type, column_type, collation_name, extra, column_key";
    let mut tables: BTreeMap<TableName, Vec<ColumnDefinition>> = BTreeMap::new();
    for row in select::<9>(server, fields, "columns").await? {
        let [schema, table, ordinal, name, data_type, column_type, collation, extra, key] = row;
        let (mut equality, mut encoding) = compare_as(&data_type, &column_type, &collation);
        // In another character set, the server does not take parameters as the UTF-8 that they are.
        if equality.is_text() && options.loads.charset != "utf8mb4" {
            equality = Equality::FoldedAscii;
        }
        let mut spelling = spelling_of(equality, encoding, &data_type);
        if spelling == Spelling::Text && options.loads.charset.eq_ignore_ascii_case("latin1") {
            spelling = Spelling::Latin1;
        }
        let is_virtual = extra.contains("VIRTUAL");
        if is_virtual {
            encoding = Encoding::Unreliable;
        }
        let column = Column {
            name,
            definition: format!("{column_type} {collation}"),
            equality,
            spelling,
            filled_digits: filled_digits(&column_type),
            is_generated: is_virtual || extra.contains("STORED") || extra.contains("PERSISTENT"),
            is_in_identity: !is_virtual && (options.logs_old_rows || key == "PRI"),
            is_in_key: key == "PRI",
        };
        let definition = ColumnDefinition { ordinal: number(&ordinal)?, column, encoding };
        tables.entry(TableName { schema, name: table }).or_default().push(definition);
    }
    for columns in tables.values_mut() {
        columns.sort_by_key(|column| column.ordinal);
    }
    Ok(tables)
}

/// The keys of a mapping need only the text of a value, whatever it is equal to.
fn spelling_of(equality: Equality, encoding: Encoding, data_type: &str) -> Spelling {
    match (encoding, Spelling::of(equality, data_type)) {
        (Encoding::Utf8 | Encoding::Latin1 | Encoding::Ascii, _) => Spelling::Text,
        (Encoding::Opaque, Spelling::Text) => Spelling::Unknown,
        (_, spelling) => spelling,
    }
}

/// The numbers in a type such as `decimal(5,2)`.
fn sizes_in(column_type: &str) -> impl Iterator<Item = u8> {
    column_type.split(['(', ',', ')']).filter_map(|size| size.parse().ok())
}

fn filled_digits(column_type: &str) -> usize {
    if !column_type.ends_with("zerofill") {
        return 0;
    }
    let mut sizes = sizes_in(column_type);
    let width = sizes.next().unwrap_or(0);
    width.saturating_sub(sizes.next().unwrap_or(0)).into()
}

/// `ENUM` and `SET` equal their numbers as well as their labels, and `BINARY` is padded. So their equality is unknown.
fn compare_as(data_type: &str, column_type: &str, collation: &str) -> (Equality, Encoding) {
    const OPAQUE: (Equality, Encoding) = (Equality::Unknown, Encoding::Opaque);
    match data_type {
        _ if column_type.contains("COMPRESSED") => OPAQUE,
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => {
            (Equality::Integer, if column_type.contains("unsigned") { Encoding::Unsigned } else { Encoding::Signed })
        }
        "uuid" => (Equality::Uuid, Encoding::Uuid),
        "date" => (Equality::Unknown, Encoding::Date),
        "decimal" => {
            let mut sizes = sizes_in(column_type);
            let encoding =
                sizes.next().zip(sizes.next()).map(|(precision, scale)| Encoding::Decimal { precision, scale });
            (Equality::Unknown, encoding.unwrap_or(Encoding::Unreliable))
        }
        "varbinary" => (Equality::Bytes, Encoding::Utf8),
        "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => {
            let name = collation.replace("nopad_", "");
            let (charset, rules) = name.split_once('_').unwrap_or_default();
            let encoding = match charset {
                "utf8mb4" | "utf8mb3" | "utf8" | "ascii" => Encoding::Utf8,
                "latin1" => Encoding::Latin1,
                "" | "ucs2" | "utf16" | "utf16le" | "utf32" | "swe7" => return OPAQUE,
                _ => return (Equality::Unknown, Encoding::Ascii),
            };
            // Other binary collations ignore trailing spaces, and `CHAR` loses them.
            if data_type != "char" && ["utf8mb4_0900_bin", "utf8mb4_nopad_bin"].contains(&collation) {
                (Equality::Bytes, encoding)
            } else if FOLDING_COLLATIONS.contains(&rules) || FOLDING_COLLATIONS.contains(&name.as_str()) {
                (if encoding == Encoding::Latin1 { Equality::FoldedAscii } else { Equality::Folded }, encoding)
            } else {
                (Equality::Unknown, encoding)
            }
        }
        _ => OPAQUE,
    }
}

/// How many columns each table has for MariaDB's long unique keys, or for MySQL's indexes on expressions.
async fn read_hidden_columns(server: &mut Server) -> Result<BTreeMap<TableName, usize>, LogError> {
    let (count, filter) = if server.is_mariadb {
        ("COUNT(DISTINCT index_name)", "index_type = 'HASH'")
    } else {
        ("COUNT(*)", "column_name IS NULL")
    };
    let query = format!(
        "SELECT table_schema, table_name, {count} FROM information_schema.statistics \
         WHERE {filter} AND table_schema {OF_USERS} GROUP BY 1, 2"
    );
    let rows = server.rows::<3>(&query).await?;
    Ok(rows.into_iter().map(|[schema, name, count]| (TableName { schema, name }, count.parse().unwrap_or(0))).collect())
}

/// The foreign keys that change rows, by the table that has them.
async fn read_cascades(server: &mut Server) -> Result<BTreeMap<TableName, Vec<ForeignKey>>, LogError> {
    let query = format!(
        "SELECT table_schema, table_name, constraint_name, referenced_table_schema, referenced_table_name, \
         referenced_column_name FROM information_schema.key_column_usage \
         WHERE referenced_table_name IS NOT NULL AND table_schema {OF_USERS} ORDER BY ordinal_position"
    );
    let mut keys: BTreeMap<TableName, BTreeMap<String, ForeignKey>> = BTreeMap::new();
    for [schema, name, constraint, parent_schema, parent_name, column] in server.rows::<6>(&query).await? {
        let parent = TableName { schema: parent_schema, name: parent_name };
        let key = ForeignKey { parent, parent_columns: Vec::new(), on_delete: true, on_update: true };
        let of_table = keys.entry(TableName { schema, name }).or_default();
        of_table.entry(constraint).or_insert(key).parent_columns.push(column);
    }
    let mut cascades = BTreeMap::new();
    for (table, mut of_table) in keys {
        // MariaDB hides `referential_constraints` from users who may only read.
        let definition = match server.ask::<2>(&format!("SHOW CREATE TABLE {}", quoted(&table))).await? {
            Answer::Rows(mut rows) => rows.pop().map(|[_, text]| text).unwrap_or_default(),
            Answer::Denied | Answer::Refused(..) => String::new(),
        };
        for (name, key) in &mut of_table {
            let start = format!("CONSTRAINT `{}` FOREIGN KEY", name.replace('`', "``"));
            if let Some(line) = definition.lines().find(|line| line.trim_start().starts_with(&start)) {
                key.on_delete = line.contains("ON DELETE CASCADE") || line.contains("ON DELETE SET");
                key.on_update = line.contains("ON UPDATE CASCADE") || line.contains("ON UPDATE SET");
            }
        }
        cascades.insert(table, of_table.into_values().filter(|key| key.on_delete || key.on_update).collect());
    }
    Ok(cascades)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_collations_narrow_a_change() {
        for (data_type, collation, equality) in [
            ("varchar", "utf8mb4_0900_bin", Equality::Bytes),
            ("text", "utf8mb4_nopad_bin", Equality::Bytes),
            ("char", "utf8mb4_0900_bin", Equality::Folded),
            ("varchar", "utf8mb4_bin", Equality::Folded),
            ("varchar", "utf8mb4_uca1400_nopad_ai_ci", Equality::Folded),
            ("varchar", "latin1_swedish_ci", Equality::FoldedAscii),
            ("varchar", "utf8mb4_roman_ci", Equality::Unknown),
            ("varchar", "utf8mb4_da_0900_ai_ci", Equality::Unknown),
            ("varchar", "utf16_general_ci", Equality::Unknown),
            ("enum", "utf8mb4_bin", Equality::Unknown),
            ("binary", "", Equality::Unknown),
        ] {
            assert_eq!(compare_as(data_type, "", collation).0, equality, "{data_type} {collation}");
        }
    }
}
