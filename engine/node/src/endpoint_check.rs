//! What `[endpoint]` needs of the server, for `synapsed --check`. Replication runs without it.

use synapse_engine_context::config::Config;
use synapse_engine_context::config::endpoint::Quorum;
use synapse_engine_context::error::Error;
use synapse_engine_context::sql;
use synapse_engine_setup::{Finding, RestartNeeded, WAITS_FOR_ALL_STANDBYS};
use synapse_engine_writer::hba_finding;

use crate::generation::CAPTURE;

const UNKNOWN_ROLES: &str =
    "SELECT name FROM unnest($1::text[]) AS name WHERE name NOT IN (SELECT rolname::text FROM pg_roles)";
/// The server compares the names without regard to case.
const STANDBYS: &str = r#"SELECT setting, EXISTS (
        SELECT FROM regexp_matches(setting, '"((?:[^"]|"")*)"|([^\s,()"]+)', 'g') AS name
         WHERE lower(coalesce(replace(name[1], '""', '"'), name[2])) = lower($1)) AND {waits for all}
  FROM current_setting('synchronous_standby_names') AS setting"#;

/// Lists what the server lacks for this node's `[endpoint]`. Changes nothing.
///
/// # Errors
/// When the server cannot be reached.
pub async fn endpoint_findings(config: &Config) -> Result<Vec<Finding>, Error> {
    let Some(endpoint) = &config.endpoint else {
        return Ok(Vec::new());
    };
    let (client, mut findings) = (sql::open(&config.postgres.dsn, "check").await?, Vec::new());
    if endpoint.quorum != Quorum::Off {
        let name = config.postgres.dsn.application_name().unwrap_or(CAPTURE);
        let standbys = STANDBYS.replace("{waits for all}", WAITS_FOR_ALL_STANDBYS);
        let row = client.query_one(&standbys, &[&name]).await?;
        let now: &str = row.try_get(0)?;
        // The daemon sets one that is empty. No statement is offered that would drop another standby.
        if !now.is_empty() && !row.try_get::<_, bool>(1)? {
            findings.push(Finding {
                restart: RestartNeeded::Reload,
                ..Finding::unmet(format!(
                    "synchronous_standby_names is '{now}', and [endpoint] quorum needs it to name \"{name}\" and to wait for all its \
                     names: this node cannot be the writer"
                ))
            });
        }
    }
    findings.extend(hba_finding(&client, endpoint).await?);
    for row in client
        .query(UNKNOWN_ROLES, &[&Vec::from_iter(endpoint.roles.keys())])
        .await?
    {
        let role: &str = row.try_get(0)?;
        findings.push(Finding::warning(format!(
            "[endpoint.roles] names the role {role}, which does not exist: its pool is not used"
        )));
    }
    Ok(findings)
}
