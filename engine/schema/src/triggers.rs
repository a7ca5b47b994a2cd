//! Notices when the event triggers that capture schema changes are turned off.

use std::time::Duration;

use synapse_engine_context::error::Error;
use tokio::time::sleep;

use crate::changes::Changes;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// `event_triggers` exists from PostgreSQL 17 on. This session keeps a role's or the database's value after that is reset.
const REMEDY: &str = "SELECT string_agg(remedy, ' ') FROM ( \
    SELECT format('ALTER EVENT TRIGGER %I ENABLE ALWAYS;', evtname) FROM pg_event_trigger \
     WHERE evtenabled IN ('D', 'R') AND evtname ~ '^(zz)?_synapse_' \
    UNION ALL SELECT concat('ALTER ROLE ', coalesce(nullif(setrole, 0)::regrole::text, 'ALL'), \
                            ' IN DATABASE ' || quote_ident(datname), ' RESET event_triggers;') \
      FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) c \
     WHERE (setdatabase = 0 OR datname = current_database()) AND c ~* '^event_triggers=(of|f|n|0)' \
    UNION ALL SELECT 'ALTER SYSTEM SET event_triggers = on; SELECT pg_reload_conf();' FROM pg_settings \
     WHERE current_setting('event_triggers', true) = 'off' AND name = 'event_triggers' \
       AND source IN ('configuration file', 'command line')) all_of_them (remedy)";

impl Changes {
    pub(crate) async fn watch_triggers(&self) -> Result<(), Error> {
        sleep(POLL_INTERVAL).await;
        let remedy = if self.shared.schema.replicates() {
            self.session().await?.query_typed_one(REMEDY, &[]).await?.try_get(0)?
        } else {
            None
        };
        self.notes().triggers_off = remedy;
        Ok(())
    }
}
