//! The settings and rights that logical replication needs.

use super::replication::APPLICATION_NAME;
use super::session::Session;
use crate::sql::log::{LogError, Prerequisite, required};

/// Amazon RDS grants replication through a role of its own.
const SETTINGS: &str = "SELECT current_setting('wal_level'), quote_ident(session_user),
    (SELECT rolsuper OR rolreplication FROM pg_roles WHERE rolname = session_user)
      OR EXISTS (SELECT FROM pg_roles WHERE rolname = 'rds_replication' AND pg_has_role(oid, 'USAGE')),
    current_setting('max_replication_slots'), (SELECT count(*) FROM pg_replication_slots),
    current_setting('max_wal_senders'), (SELECT count(*) FROM pg_stat_replication),
    current_setting('synchronous_standby_names')";
const FORBIDDEN_FUNCTIONS: &str = "SELECT oid::regprocedure::text FROM pg_proc
    WHERE proname IN ('pg_logical_emit_message', 'pg_create_logical_replication_slot')
      AND pronamespace = 'pg_catalog'::regnamespace AND NOT 'bytea'::regtype = ANY (proargtypes)
      AND NOT has_function_privilege(oid, 'EXECUTE')";

/// What the server and the role lack. The flags say whether the node already has its slot and its sender.
pub(super) async fn of_server(
    control: &mut Session,
    has_slot: bool,
    has_sender: bool,
) -> Result<Vec<Prerequisite>, LogError> {
    let row = control.row(SETTINGS).await?;
    let role = row.text(1);
    let mut found = Vec::new();
    if row.text(0) != "logical" {
        let problem = format!("wal_level is {}, so the log does not show rows", row.text(0));
        found.push(required(problem, "ALTER SYSTEM SET wal_level = logical; -- then restart the server"));
    }
    if !row.is_true(2) {
        let problem = format!("the role {role} may not read the log");
        found.push(required(problem, format!("ALTER ROLE {role} REPLICATION;")));
    }
    for (setting, at, has_one) in [("max_replication_slots", 3, has_slot), ("max_wal_senders", 5, has_sender)] {
        let limit = row.number(at)?;
        if !has_one && row.number(at + 1)? >= limit {
            // The second one is for a new reader, while the server has not yet noticed that the old one is gone.
            let remedy = format!("ALTER SYSTEM SET {setting} = {}; -- then restart the server", limit + 2);
            found.push(required(format!("{setting} is {limit}, and none is free"), remedy));
        }
    }
    found.extend(of_standby_names(row.text(7)));
    for function in control.rows(FORBIDDEN_FUNCTIONS).await? {
        let function = function.text(0);
        let problem = format!("the role {role} may not call {function}");
        found.push(required(problem, format!("GRANT EXECUTE ON FUNCTION {function} TO {role};")));
    }
    Ok(found)
}

/// The server takes any reader of its log for a synchronous standby if the name matches. Commits would then wait for the
/// cache, and count as safe when only the cache has them.
pub(super) fn of_standby_names(setting: &str) -> Option<Prerequisite> {
    let mut names = setting.split([',', '(', ')', '"', ' ', '\t', '\n']);
    names.any(|name| name == "*" || name.eq_ignore_ascii_case(APPLICATION_NAME)).then(|| {
        required(
            format!("synchronous_standby_names is '{setting}', so the cache would count as a synchronous standby"),
            "ALTER SYSTEM SET synchronous_standby_names = '<the names of the standbys>'; SELECT pg_reload_conf();",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_must_not_count_as_a_synchronous_standby() {
        for setting in ["*", "ANY 1 (*)", "2 (east,\"*\")", "east, Larder_Capture"] {
            assert!(of_standby_names(setting).is_some(), "{setting}");
        }
        for setting in ["", "east", "FIRST 1 (east, larder)"] {
            assert!(of_standby_names(setting).is_none(), "{setting}");
        }
    }
}
