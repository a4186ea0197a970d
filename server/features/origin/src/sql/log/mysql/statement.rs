//! What a statement in the log may have changed.
//!
//! Even a log of rows has DDL as text, and a session may choose to log all its statements. Only their first words are read.
//! A statement that is not known to be harmless may have changed anything that its names lead to.

use larder_capture::TableName;

/// The words that say what `CREATE`, `ALTER`, `DROP` or `RENAME` is about.
const OBJECTS: [(&str, StatementKind); 18] = [
    ("TABLE", StatementKind::TableDdl),
    ("TABLES", StatementKind::TableDdl),
    ("INDEX", StatementKind::CatalogOnly),
    ("SEQUENCE", StatementKind::TableDdl),
    ("DATABASE", StatementKind::DatabaseDdl),
    ("SCHEMA", StatementKind::DatabaseDdl),
    ("VIEW", StatementKind::Definition),
    ("FUNCTION", StatementKind::Definition),
    ("PROCEDURE", StatementKind::Definition),
    ("PACKAGE", StatementKind::Definition),
    ("USER", StatementKind::CatalogOnly),
    ("ROLE", StatementKind::CatalogOnly),
    ("TEMPORARY", StatementKind::Harmless),
    ("TRIGGER", StatementKind::CatalogOnly),
    ("EVENT", StatementKind::Harmless),
    ("TABLESPACE", StatementKind::Harmless),
    ("INSTANCE", StatementKind::Harmless),
    ("SERVER", StatementKind::Harmless),
];

/// The words that may come before those.
const MODIFIERS: &str = "OR REPLACE ONLINE IGNORE UNIQUE FULLTEXT SPATIAL VECTOR UNDO AGGREGATE DEFINER ALGORITHM \
    UNDEFINED MERGE TEMPTABLE SQL SECURITY INVOKER";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StatementKind {
    Begin,
    /// `COMMIT`, or a `ROLLBACK` that could not undo everything.
    End,
    XaEnd,
    XaCommit,
    XaRollback,
    Harmless,
    /// It may change what the catalog shows, and nothing else.
    CatalogOnly,
    /// It changes the rows of the tables that it names.
    Truncate,
    /// It may also change their columns.
    TableDdl,
    /// It replaces the views or routines that it names.
    Definition,
    /// It may drop the database that it names.
    DatabaseDdl,
    /// It may change any rows, through views, functions and triggers.
    Dml,
    /// It may change any rows and any definitions.
    Unknown,
}

pub(super) fn classify(text: &[u8]) -> StatementKind {
    let mut words = Words(text);
    let first = words.next().unwrap_or_default();
    let second = Words(words.0).next().unwrap_or_default();
    match (first.as_str(), second.as_str()) {
        ("BEGIN", "") | ("XA", "START" | "BEGIN") => StatementKind::Begin,
        ("COMMIT" | "ROLLBACK", "") => StatementKind::End,
        ("XA", "END") => StatementKind::XaEnd,
        ("XA", "COMMIT") => StatementKind::XaCommit,
        ("XA", "ROLLBACK") => StatementKind::XaRollback,
        // MariaDB's `ANALYZE UPDATE` runs the update.
        ("ANALYZE", "TABLE" | "TABLES")
        | ("ROLLBACK", "TO")
        | ("SET", "PASSWORD")
        | ("SAVEPOINT" | "RELEASE" | "FLUSH" | "OPTIMIZE" | "", _) => StatementKind::Harmless,
        ("GRANT" | "REVOKE", _) | ("SET", "DEFAULT") => StatementKind::CatalogOnly,
        ("TRUNCATE" | "REPAIR", _) => StatementKind::Truncate,
        ("INSERT" | "UPDATE" | "DELETE" | "REPLACE" | "LOAD" | "SELECT" | "DO" | "WITH", _) => StatementKind::Dml,
        ("CREATE" | "ALTER" | "DROP" | "RENAME", _) => {
            let object = words.find(|word| !MODIFIERS.split(' ').any(|it| it == word)).unwrap_or_default();
            let kind = OBJECTS.iter().find(|(name, _)| *name == object).map(|(_, kind)| *kind);
            // In a log of statements, `CREATE TABLE ... SELECT` may call a function that writes.
            let is_table = matches!(object.as_str(), "TABLE" | "TEMPORARY");
            if first == "CREATE" && is_table && words.any(|word| word == "SELECT") {
                return StatementKind::Unknown;
            }
            if second == "TABLE" && (first == "CREATE" || first == "ALTER" && alters_no_rows(text)) {
                return StatementKind::CatalogOnly;
            }
            kind.unwrap_or(StatementKind::Unknown)
        }
        _ => StatementKind::Unknown,
    }
}

/// Whether an `ALTER TABLE` concerns only indexes, the comment or the counter.
fn alters_no_rows(text: &[u8]) -> bool {
    let Some(outline) = outline(text) else { return false };
    let outline: Vec<&str> = outline.iter().map(String::as_str).collect();
    let (["ALTER", "TABLE", _, ".", _, clauses @ ..] | ["ALTER", "TABLE", _, clauses @ ..]) = &outline[..] else {
        return false;
    };
    clauses.split(|token| *token == ",").all(|clause| {
        matches!(
            clause,
            ["ADD", "INDEX" | "KEY" | "UNIQUE" | "FULLTEXT" | "SPATIAL", ..]
                | ["ADD", "CONSTRAINT", _, "UNIQUE", ..]
                | ["DROP" | "RENAME", "INDEX" | "KEY", ..]
                | ["ALGORITHM" | "LOCK" | "COMMENT" | "AUTO_INCREMENT", _]
        )
    })
}

/// The tokens outside parentheses, without `=`. `None` if the server may split the statement differently.
fn outline(text: &[u8]) -> Option<Vec<String>> {
    // Escapes depend on the session's mode, and `--` starts a comment only before a space.
    let plain = str::from_utf8(text).ok()?;
    if plain.contains('\\') || plain.replace("-- ", "").contains("--") {
        return None;
    }
    let mut words = Words(text);
    let mut tokens = Vec::new();
    let mut depth = 0_usize;
    while let Some(token) = words.next_token() {
        match token {
            Token::Symbol(b'(') => depth += 1,
            Token::Symbol(b')') => depth = depth.checked_sub(1)?,
            _ if depth > 0 => {}
            Token::Symbol(b'=') => {}
            // These continue a name, whose start may look like a keyword.
            Token::Symbol(b'$' | 0x80..) => return None,
            Token::Symbol(symbol) => tokens.push(char::from(symbol).to_string()),
            Token::Quoted => tokens.push(String::new()),
            Token::Word(word) => tokens.push(word),
        }
    }
    (depth == 0).then_some(tokens)
}

/// The start of DDL, with the names of all that it changes. The rest may name what it only refers to.
pub(super) fn subject(text: &[u8]) -> &[u8] {
    let mut words = Words(text);
    let has_one_subject = words.next().is_some_and(|first| first == "CREATE" || first == "ALTER")
        && !["RENAME", "EXCHANGE", "CONVERT"].iter().any(|word| may_name(text, word));
    while has_one_subject && let Some(word) = words.next() {
        let is_clause = ["ADD", "AS", "BEGIN", "CHANGE", "DROP", "MODIFY", "RETURNS"].contains(&word.as_str());
        if is_clause && words.0.first().is_some_and(u8::is_ascii_whitespace) {
            return &text[..text.len() - words.0.len()];
        }
    }
    text
}

/// Whether a statement writes to one table of the database `mysql`, as managed services do for their own bookkeeping.
pub(super) fn is_of_system_table(text: &[u8], database: &[u8]) -> bool {
    let text = String::from_utf8_lossy(&text[..text.len().min(256)]).to_lowercase().replace('`', "").replace('(', " (");
    let (table, next) = match text.split_ascii_whitespace().collect::<Vec<_>>()[..] {
        ["insert" | "replace", "into", table, ..] | ["delete", "from", table] => (table, "set"),
        ["update", table, next, ..] | ["delete", "from", table, next, ..] => (table, next),
        _ => return false,
    };
    let is_own = table.split_once('.').map_or(database, |(schema, _)| schema.as_bytes()) == b"mysql";
    is_own && !table.contains(',') && ["set", "where"].contains(&next)
}

/// Whether a statement may name a table. `database` is the current one of its session.
pub(super) fn may_name_table(text: &[u8], database: &[u8], table: &TableName) -> bool {
    let is_in_its_database = |at| !ends_in_other_qualifier(&text[..at], &table.schema);
    (is_spelled_variously(&table.name) || places_of(text, &table.name).any(is_in_its_database))
        && (may_name(database, &table.schema) || may_name(text, &table.schema))
}

/// Whether the text before a name ends as `staging.` does, with another database than `schema`.
fn ends_in_other_qualifier(before: &[u8], schema: &str) -> bool {
    let Some(qualifier) = before.strip_suffix(b"`").unwrap_or(before).strip_suffix(b".") else { return false };
    let qualifier = qualifier.strip_suffix(b"`").unwrap_or(qualifier);
    // Digits alone may be the version of a comment that is executed.
    let is_name = qualifier.iter().rev().take_while(|byte| is_of_word(**byte)).any(|byte| !byte.is_ascii_digit());
    is_name && !may_name(&qualifier[qualifier.len().saturating_sub(schema.len() + 1)..], schema)
}

/// Whether the name occurs as a word, in any case. Strings and comments count, so that no quoting rule can hide it.
pub(super) fn may_name(text: &[u8], name: &str) -> bool {
    is_spelled_variously(name) || places_of(text, name).next().is_some()
}

/// Whether a name is spelled differently in another character set, or between quotes.
fn is_spelled_variously(name: &str) -> bool {
    name.is_empty() || !name.is_ascii() || name.contains(['`', '"', ']'])
}

fn places_of(text: &[u8], name: &str) -> impl Iterator<Item = usize> {
    (0..(text.len() + 1).saturating_sub(name.len())).filter(move |&at| {
        // A digit before it may belong to the version of a comment that is executed.
        let before = at.checked_sub(1).and_then(|at| text.get(at));
        text[at..at + name.len()].eq_ignore_ascii_case(name.as_bytes())
            && !before.is_some_and(|byte| byte.is_ascii_alphabetic() || *byte == b'_')
            && !text.get(at + name.len()).is_some_and(|byte| is_of_word(*byte))
    })
}

/// The id of the transaction in an XA statement, which the server has written as `X'..',X'..',1`.
pub(super) fn xa_id(text: &[u8]) -> &[u8] {
    text.iter().position(|byte| *byte == b'\'').and_then(|at| text.get(at..)).unwrap_or_default()
}

fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// The words of a statement in upper case, without those in quotes and comments.
struct Words<'a>(&'a [u8]);

impl Iterator for Words<'_> {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        loop {
            if let Token::Word(word) = self.next_token()? {
                return Some(word);
            }
        }
    }
}

enum Token {
    Word(String),
    /// A string or a name in quotes.
    Quoted,
    Symbol(u8),
}

impl Words<'_> {
    fn next_token(&mut self) -> Option<Token> {
        loop {
            self.0 = match self.0 {
                [] => return None,
                // The server runs the text of such a comment.
                [b'/', b'*', b'!', rest @ ..] | [b'/', b'*', b'M', b'!', rest @ ..] => {
                    rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_digit()).count()).1
                }
                [b'/', b'*', rest @ ..] => behind(rest, b"*/"),
                [b'#', rest @ ..] | [b'-', b'-', rest @ ..] => behind(rest, b"\n"),
                [quote @ (b'`' | b'\'' | b'"'), rest @ ..] => {
                    self.0 = behind(rest, &[*quote]);
                    return Some(Token::Quoted);
                }
                [first, rest @ ..] if first.is_ascii_whitespace() => rest,
                [first, rest @ ..] if !is_of_word(*first) => {
                    self.0 = rest;
                    return Some(Token::Symbol(*first));
                }
                text => {
                    let (word, rest) = text.split_at(text.iter().take_while(|byte| is_of_word(**byte)).count());
                    self.0 = rest;
                    return Some(Token::Word(String::from_utf8_lossy(word).to_ascii_uppercase()));
                }
            };
        }
    }
}

fn behind<'a>(text: &'a [u8], end: &[u8]) -> &'a [u8] {
    text.windows(end.len()).position(|it| it == end).and_then(|at| text.get(at + end.len()..)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_known_by_their_first_words() {
        for (text, kind) in [
            ("BEGIN", StatementKind::Begin),
            ("ROLLBACK", StatementKind::End),
            ("ROLLBACK TO `a`", StatementKind::Harmless),
            ("XA COMMIT X'6162',X'',1", StatementKind::XaCommit),
            ("/* drop */ analyze table t", StatementKind::Harmless),
            ("ANALYZE UPDATE t SET a = 1", StatementKind::Unknown),
            ("-- commit\n# begin\ntruncate t", StatementKind::Truncate),
            ("/*!40000 ALTER TABLE `t` DISABLE KEYS */", StatementKind::TableDdl),
            ("DROP /*!40005 TEMPORARY */ TABLE IF EXISTS `t`", StatementKind::Harmless),
            ("CREATE UNIQUE INDEX user ON t (a)", StatementKind::CatalogOnly),
            ("CREATE TABLE t (a INT REFERENCES u)", StatementKind::CatalogOnly),
            ("CREATE OR REPLACE TABLE t (a INT)", StatementKind::TableDdl),
            ("CREATE TABLE t SELECT f()", StatementKind::Unknown),
            ("CREATE DEFINER=`table`@`%` TRIGGER t", StatementKind::CatalogOnly),
            ("CREATE ALGORITHM=UNDEFINED DEFINER=`a`@`%` SQL SECURITY DEFINER VIEW v", StatementKind::Definition),
            ("SET STATEMENT lock_wait_timeout=1 FOR ALTER TABLE t ADD a INT", StatementKind::Unknown),
            ("GRANT SELECT ON t TO a", StatementKind::CatalogOnly),
            ("update t set a = 1", StatementKind::Dml),
        ] {
            assert_eq!(classify(text.as_bytes()), kind, "{text}");
        }
    }

    #[test]
    fn indexes_and_comments_change_no_rows() {
        for (text, changes_rows) in [
            ("alter table `t` add index `t_a_b_index`(`a`, `b`)", false),
            ("ALTER TABLE shop.t ADD UNIQUE (a), DROP KEY b, ALGORITHM=INPLACE, LOCK = NONE", false),
            ("ALTER TABLE t ADD CONSTRAINT u UNIQUE (a(9)), COMMENT 'a, b', AUTO_INCREMENT=7", false),
            ("alter table `t` add fulltext `t_a_fulltext`(`a`)", false),
            ("ALTER IGNORE TABLE t ADD UNIQUE (a)", true),
            ("ALTER TABLE t ADD INDEX (a), DROP b", true),
            ("ALTER TABLE t ADD INDEX (a) /*!50100 , DROP b */", true),
            ("ALTER TABLE t ADD INDEX ((a--1)), DROP b", true),
            (r"ALTER TABLE t ADD INDEX (a) COMMENT '\'', DROP b, COMMENT '\''", true),
            ("ALTER TABLE t ADD `index` INT", true),
            ("ALTER TABLE t ADD key$ INT", true),
            ("ALTER TABLE t ADD keyé INT", true),
            ("ALTER TABLE t ADD PRIMARY KEY (a)", true),
            ("ALTER TABLE t COMMENT 'a' ENGINE BLACKHOLE", true),
            ("ALTER TABLE t", true),
        ] {
            assert_eq!(classify(text.as_bytes()) == StatementKind::TableDdl, changes_rows, "{text}");
        }
    }

    #[test]
    fn ddl_does_not_change_what_it_refers_to() {
        for (text, changes_items) in [
            ("ALTER TABLE a ADD FOREIGN KEY (b) REFERENCES items (id)", false),
            ("CREATE VIEW a AS SELECT * FROM items", false),
            ("ALTER TABLE returns.items ADD b INT", true),
            ("ALTER TABLE a ADD b INT, RENAME TO items", true),
            ("DROP TABLE modify , items", true),
        ] {
            assert_eq!(may_name(subject(text.as_bytes()), "items"), changes_items, "{text}");
        }
    }

    #[test]
    fn tables_are_found_by_their_names() {
        let table = TableName { schema: "shop".to_owned(), name: "items".to_owned() };
        for (text, database, is_named) in [
            ("TRUNCATE Items", "shop", true),
            ("RENAME TABLE a TO `shop`.`items`", "", true),
            ("TRUNCATE /*!50100items*/", "shop", true),
            ("TRUNCATE items", "other", false),
            ("TRUNCATE staging.items", "shop", false),
            ("TRUNCATE `shop_2`.`items`", "shop", false),
            ("TRUNCATE workshop.items", "shop", false),
            ("RENAME TABLE staging.items TO items", "shop", true),
            ("RENAME TABLE staging.items TO SHOP . items", "staging", true),
            ("TRUNCATE /*!50100shop.items*/", "other", true),
            ("TRUNCATE /*!50100.items*/", "shop", true),
            ("DROP TABLE old_items, items2", "shop", false),
        ] {
            assert_eq!(may_name_table(text.as_bytes(), database.as_bytes(), &table), is_named, "{text}");
        }
    }
}
