//! The daemon's role. It has exactly the rights that `docs/start/own-servers.md` gives it, so that a daemon that needs
//! more fails here first.

use crate::error::Result;
use crate::query::{connect, statement_error};
use crate::record::NodeRecord;

/// The daemon's role on servers where it does not have to be a superuser.
pub(crate) const NAME: &str = "synapse";
/// The superuser. PostgreSQL 14 needs it, because there nobody else can be given `session_replication_role`.
pub(crate) const SUPERUSER: &str = "postgres";

/// The statements of that page.
pub(crate) const SQL: &str = "
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'synapse') THEN
        CREATE ROLE synapse LOGIN REPLICATION BYPASSRLS;
    END IF;
    GRANT pg_read_all_data, pg_write_all_data, pg_monitor TO synapse;
    GRANT SET ON PARAMETER session_replication_role TO synapse;
    GRANT SET ON PARAMETER deadlock_timeout TO synapse;
    EXECUTE format('GRANT CREATE ON DATABASE %I TO synapse', current_database());
    EXECUTE (SELECT string_agg(format('GRANT EXECUTE ON FUNCTION %s TO synapse', oid::regprocedure), '; ')
               FROM pg_proc WHERE proname LIKE 'pg\\_%replication\\_origin%');
END $$;";

/// Makes the role, and runs the script that the daemon prints for the administrator. It can be repeated.
pub(crate) async fn make(node: &NodeRecord, database: &str, admin_script: &str) -> Result<()> {
    let client = connect(node, database).await?;
    let fail = |error| statement_error(&node.name, error);
    if synapse_engine_setup::make_way_for_script(&client).await.map_err(fail)? {
        for sql in ["SET synapse.ddl = 'alone'", SQL, admin_script] {
            client.batch_execute(sql).await.map_err(fail)?;
        }
    }
    Ok(())
}

/// The daemon's role on a server of that major version.
pub(crate) fn of(major: u32) -> String {
    match major {
        14 => SUPERUSER.to_owned(),
        _ => NAME.to_owned(),
    }
}

/// The role in records of sandboxes that were made before there was a choice.
pub(crate) fn superuser() -> String {
    SUPERUSER.to_owned()
}
