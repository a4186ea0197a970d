//! Which tables a statement may write, if the log has its text in place of rows.
//!
//! The server then logs nothing of what its views, functions, triggers and cascades do.

use super::statement::{is_of_system_table, may_name, may_name_table};
use larder_capture::TableName;

/// The ways from a name in a statement to other tables.
#[derive(Default)]
pub(super) struct Routes {
    /// A view or routine with its text, or a table with the text of a trigger or the name of a child. An empty text is unknown.
    pub(super) texts: Vec<(TableName, String)>,
    /// Whether the user may see all triggers and routines.
    pub(super) is_complete: bool,
}

impl Routes {
    /// Tells whether a statement may write a table. `None` if it may write any.
    pub(super) fn of<'a>(&'a self, text: &'a [u8], database: &'a [u8]) -> Option<impl Fn(&TableName) -> bool + 'a> {
        // The server's own tables have no triggers.
        if !self.is_complete && !is_of_system_table(text, database) {
            return None;
        }
        let names = move |reached: &[&str], name: &TableName| {
            may_name_table(text, database, name) || reached.iter().any(|it| may_name(it.as_bytes(), &name.name))
        };
        let mut reached: Vec<&str> = Vec::new();
        let mut others: Vec<&(TableName, String)> = self.texts.iter().collect();
        while let Some(at) = others.iter().position(|(name, _)| names(&reached, name)) {
            reached.push(Some(others.swap_remove(at).1.as_str()).filter(|it| !it.is_empty())?);
        }
        Some(move |table: &TableName| names(&reached, table))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_reaches_what_its_names_lead_to() {
        let name = |name: &str| TableName { schema: "shop".to_owned(), name: name.to_owned() };
        let texts = [("inbox", "CALL restock()"), ("restock", "UPDATE items SET n = 1"), ("secret", "")];
        let mut routes =
            Routes { texts: texts.map(|(own, text)| (name(own), text.to_owned())).into(), is_complete: true };
        let writes_items = |routes: &Routes, text: &str, database: &str| {
            routes.of(text.as_bytes(), database.as_bytes()).map(|writes| writes(&name("items")))
        };
        assert_eq!(writes_items(&routes, "INSERT INTO inbox VALUES (1)", "shop"), Some(true));
        assert_eq!(writes_items(&routes, "INSERT INTO inbox VALUES (1)", "other"), Some(false));
        assert_eq!(writes_items(&routes, "DELETE FROM shop.items", "other"), Some(true));
        assert_eq!(writes_items(&routes, "DO secret()", "shop"), None);
        routes.is_complete = false;
        for (text, database, expected) in [
            (
                "INSERT INTO mysql.rds_heartbeat2(id, value) values (1,2) ON DUPLICATE KEY UPDATE value = 2",
                "",
                Some(false),
            ),
            ("delete from `rds_sysinfo` where name = 'a'", "mysql", Some(false)),
            ("UPDATE mysql.a, b SET b.n = 1", "shop", None),
            ("UPDATE mysql.a x JOIN b SET b.n = 1", "shop", None),
            ("INSERT INTO shop.log VALUES (1)", "mysql", None),
        ] {
            assert_eq!(writes_items(&routes, text, database), expected, "{text}");
        }
    }
}
