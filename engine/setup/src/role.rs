//! Scripts that give the daemon its role. A superuser runs them.

use postgres_protocol::escape::escape_identifier;

use crate::sql;

/// Creates `role` without a password unless it exists, and grants what replication needs in this database. It fails for a
/// role that lacks such rights, and seems to have another use.
#[must_use]
pub fn role_script(role: &str) -> String {
    for_role(role, sql::ROLE)
}

/// Lets `role` take base backups.
#[must_use]
pub fn backup_script(role: &str) -> String {
    for_role(role, sql::BACKUP)
}

/// The name travels in a setting, so that it stays text. Functions of users are out of the superuser's search path.
fn for_role(role: &str, script: &str) -> String {
    let role = escape_identifier(role);
    format!(
        "SET search_path = pg_catalog, pg_temp;\nSET synapse.ddl = 'ignore';\nSET synapse.role = {role};\n{script}RESET synapse.ddl;\n"
    )
}
