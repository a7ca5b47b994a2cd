use postgres_protocol::escape::escape_identifier;
use tokio_postgres::Client;

use super::server::Server;
use crate::session::holds;
use crate::{Error, Finding, Result, admin_script};

/// Reports what the role may not do. A superuser may do everything.
pub(crate) async fn judge(client: &Client, server: &Server, findings: &mut Vec<Finding>) -> Result<()> {
    if server.flag("superuser") {
        return Ok(());
    }
    let name = server.text("role");
    let role = escape_identifier(name);
    if !server.flag("replication") {
        findings.push(
            Finding::unmet(format!("role {name} may not open replication connections"))
                .fix(format!("ALTER ROLE {role} REPLICATION;")),
        );
    }
    let denied = server.list("denied_functions");
    if !denied.is_empty() {
        let grants: Vec<String> = denied
            .iter()
            .map(|function| format!("GRANT EXECUTE ON FUNCTION pg_catalog.{function} TO {role};"))
            .collect();
        findings.push(
            Finding::unmet(format!(
                "role {name} may not use {} functions of replication origins",
                denied.len()
            ))
            .fix(grants.join("\n")),
        );
    }
    if !may_set_replication_role(client, server.major()).await? {
        let fix = if server.major() >= 15 {
            format!("GRANT SET ON PARAMETER session_replication_role TO {role};")
        } else {
            format!("ALTER ROLE {role} SUPERUSER;")
        };
        findings.push(Finding::unmet(format!("role {name} may not set session_replication_role")).fix(fix));
    }
    if !server.flag("may_create") {
        let database = escape_identifier(server.text("database"));
        findings.push(
            Finding::unmet(format!("role {name} may not create a schema in this database"))
                .fix(format!("GRANT CREATE ON DATABASE {database} TO {role};")),
        );
    }
    judge_prepared(server, name, findings);
    judge_tables(client, name, findings).await
}

/// Reports tables and functions that the application has closed to everybody, and so to this role.
async fn judge_tables(client: &Client, name: &str, findings: &mut Vec<Finding>) -> Result<()> {
    let action = "read the tables' privileges";
    let doing = || Error::doing(action);
    let role = escape_identifier(name);
    let hidden = "SELECT count(*) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                   WHERE c.relrowsecurity AND n.nspname !~ '^pg_' AND n.nspname <> 'synapse' \
                     AND NOT (SELECT rolbypassrls FROM pg_roles WHERE rolname = current_user)";
    let hidden: i64 = client.query_one(hidden, &[]).await.map_err(doing())?.get(0);
    if hidden > 0 {
        let what = format!("role {name} may not pass by row level security, which {hidden} tables have");
        findings.push(Finding::unmet(what).fix(format!("ALTER ROLE {role} BYPASSRLS;")));
    }
    let barred = "SELECT count(*) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                   WHERE c.relkind IN ('r', 'p') AND c.oid >= 16384 AND n.nspname !~ '^pg_' AND n.nspname <> 'synapse' \
                     AND NOT (has_table_privilege(c.oid, 'SELECT') AND has_table_privilege(c.oid, 'INSERT') \
                              AND has_table_privilege(c.oid, 'UPDATE') AND has_table_privilege(c.oid, 'DELETE'))";
    let barred: i64 = client.query_one(barred, &[]).await.map_err(doing())?.get(0);
    if barred > 0 {
        let what = format!("role {name} may not read and write {barred} tables");
        let fix = format!("GRANT pg_read_all_data, pg_write_all_data TO {role};");
        findings.push(Finding::unmet(what).fix(fix));
    }
    let prepared = "SELECT to_regprocedure('synapse.functions_of(oid)') IS NOT NULL";
    if !holds(client, action, prepared).await? {
        return Ok(());
    }
    let denied = "SELECT DISTINCT f::regprocedure::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                    CROSS JOIN synapse.functions_of(c.oid) f \
                   WHERE c.relkind = 'r' AND c.oid >= 16384 AND n.nspname <> 'synapse' \
                     AND NOT has_function_privilege(f, 'EXECUTE') ORDER BY 1";
    let denied = client.query(denied, &[]).await.map_err(doing())?;
    if !denied.is_empty() {
        let grants = denied.iter().map(|row| {
            let function: &str = row.get(0);
            format!("GRANT EXECUTE ON FUNCTION {function} TO {role};")
        });
        let what = format!(
            "role {name} may not run {} functions of constraints, indexes or generated columns",
            denied.len()
        );
        findings.push(Finding::unmet(what).fix(grants.collect::<Vec<_>>().join("\n")));
    }
    Ok(())
}

/// Reports what is missing and can only be created by a superuser.
fn judge_prepared(server: &Server, name: &str, findings: &mut Vec<Finding>) {
    let parts = [
        (
            server.flag("has_publication"),
            "a publication FOR ALL TABLES named synapse",
        ),
        (server.flag("has_event_trigger"), "an event trigger named synapse"),
    ];
    let missing: Vec<&str> = parts
        .iter()
        .filter(|(stands, _)| !stands)
        .map(|(_, part)| *part)
        .collect();
    if missing.is_empty() && server.flag("outdated") {
        let what = "schema synapse is that of an earlier version: rows that were on their way to a table when it was \
                    dropped stop a link"
            .to_owned();
        findings.push(Finding::warning(what).fix(admin_script(name)));
    }
    if !missing.is_empty() {
        let what = format!(
            "role {name} is no superuser, and only a superuser can create {}",
            missing.join(" and ")
        );
        findings.push(Finding::unmet(what).fix(admin_script(name)));
    }
}

/// PostgreSQL 14 has no privileges on parameters, so there only a superuser may set this one.
async fn may_set_replication_role(client: &Client, major: i32) -> Result<bool> {
    if major < 15 {
        return Ok(false);
    }
    let sql = "SELECT has_parameter_privilege('session_replication_role', 'SET')";
    holds(client, "read the role's privileges", sql).await
}
