//! What a superuser does for a node: before its first start, and after an upgrade.

use synapse_engine_context::config::Config;
use synapse_engine_context::error::Error;
use synapse_engine_context::sql;
use synapse_engine_setup as setup;
use synapse_wal_client::Dsn;

/// The script for this node: the daemon's role or the rights that it lacks, the rights for backups if the node archives, and the
/// schema `synapse`.
#[must_use]
pub fn admin_script(config: &Config) -> String {
    let role = config.postgres.dsn.user();
    let backups = config.archive.as_ref().map(|_| setup::backup_script(role));
    [
        setup::role_script(role),
        backups.unwrap_or_default(),
        setup::admin_script(role),
    ]
    .concat()
}

/// Runs [`admin_script`] in the node's database.
///
/// # Errors
/// If the server cannot be reached, or `admin` is not a superuser.
pub async fn run_admin_script(config: &Config, admin: Dsn) -> Result<(), Error> {
    let admin = admin.with_database(config.postgres.dsn.database());
    let client = sql::open(&admin, "prepare").await?;
    let row = client
        .query_one("SELECT current_setting('is_superuser')::bool", &[])
        .await?;
    if !row.try_get::<_, bool>(0)? {
        return Err(Error::Refused(format!(
            "{} is not a superuser; hint: name one in --admin-dsn",
            admin.user()
        )));
    }
    if setup::make_way_for_script(&client).await? {
        client.batch_execute(&admin_script(config)).await?;
    }
    Ok(())
}
