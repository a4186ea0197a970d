//! The settings that connections rely on, whatever the defaults of a server, a database or a role are.
//!
//! They decide what a connection sees, what it holds, and how long it waits. Those that give a rule's query its meaning, such
//! as `search_path` and `sql_mode`, stay as the application has them. The encoding and the time zone are set at login.

use std::time::Duration;

/// The mode of PostgreSQL's transactions. A serializable reader could make the application's writers fail.
pub(super) const READING: &str = "READ COMMITTED READ ONLY";
pub(super) const WRITING: &str = "READ COMMITTED READ WRITE";

/// The pause before PostgreSQL is asked again for a lock.
pub(super) const LOCK_PAUSE: Duration = Duration::from_millis(25);

/// Two statements without rows, for the start of a transaction in PostgreSQL. They end with it, as a pooler requires.
///
/// A statement keeps its locks while it waits for the next one. If a migration then needs one of them, the server aborts
/// the migration after `deadlock_timeout`. So each wait ends long before that, and the caller tries again.
///
/// `DateStyle` fixes only how dates are written. The order of day and month in a query stays the application's.
///
/// `of_url` has the names and values of further settings, which these override.
pub(super) fn of_postgres(mode: &str, timeout: Duration, of_url: &[(String, String)]) -> String {
    let call = |(name, value): &(String, String)| format!("set_config({}, {}, true), ", literal(name), literal(value));
    format!(
        "SET TRANSACTION ISOLATION LEVEL {mode}; SELECT WHERE concat({}\
         set_config('statement_timeout', '{}', true), set_config('extra_float_digits', '3', true), \
         set_config('DateStyle', 'ISO', true), \
         set_config('lock_timeout', \
         least(100, ceil(100 * date_part('epoch', current_setting('deadlock_timeout')::interval)))::text, true)) = '';",
        of_url.iter().map(call).collect::<String>(),
        timeout.as_millis()
    )
}

/// A string constant of PostgreSQL that means the same under all settings. Nothing in it has a meaning in SQL, not even a space.
pub(super) fn literal(value: &str) -> String {
    let mut text = "E'".to_owned();
    for it in value.chars() {
        if it.is_ascii_alphanumeric() || !it.is_ascii() || matches!(it, '_' | '.' | '@') {
            text.push(it);
        } else {
            text.push_str(&format!("\\x{:02x}", u32::from(it)));
        }
    }
    text + "'"
}

/// What capture adds to [`of_postgres`]. The planner overrates queries on the catalogs so much that it would compile them,
/// the texts of views have to be parsed, and a node that freezes must not keep a transaction open.
pub(super) const OF_POSTGRES_CAPTURE: &str = "SET LOCAL jit = off; SET LOCAL synchronous_commit = local; \
    SET LOCAL quote_all_identifiers = off; SET LOCAL standard_conforming_strings = on; \
    SET LOCAL idle_in_transaction_session_timeout = '5s';";

/// For the replication connection, which has no pooler. It lifts the role's time limits, and fixes how values are written.
/// A silent node holds up the server's shutdown, and makes it retain the log, for `wal_sender_timeout`.
/// A database without an encoding holds any bytes, and would refuse to send some as UTF-8.
pub(super) const OF_POSTGRES_STREAM: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SELECT set_config(name, value, false) FROM (VALUES ('default_transaction_isolation', 'read committed'),
      ('statement_timeout', '0'), ('lock_timeout', '0'), ('transaction_timeout', '0'), ('wal_sender_timeout', '5s'),
      ('extra_float_digits', '3'), ('DateStyle', 'ISO'), ('TimeZone', 'UTC')) wanted(name, value)
    WHERE current_setting(name, true) IS NOT NULL;
    SELECT set_config('client_encoding', 'SQL_ASCII', false) WHERE current_setting('server_encoding') = 'SQL_ASCII'";

/// What capture adds to `set_up_mysql`, for its own queries.
pub(super) const OF_MYSQL_CAPTURE: &str = "SET NAMES utf8mb4, sql_mode = '', sql_big_selects = 1";
