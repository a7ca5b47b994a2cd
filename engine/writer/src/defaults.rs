//! Notices when the server's default settings change.

use std::time::Duration;

use synapse_engine_context::idle::next_tick;
use synapse_wal_retry::Failures;

use crate::error::Error;
use crate::local::Local;

/// Changes when the server's defaults may have.
const REVISION: &str = "SELECT concat(pg_conf_load_time(), array(SELECT xmin FROM pg_db_role_setting WHERE setrole = 0 ORDER BY setdatabase))";
const REVISION_INTERVAL: Duration = Duration::from_secs(1);

/// Has the server's defaults read again when they have changed. That takes a new session.
pub(crate) async fn watch(local: &Local) {
    let mut failures = Failures::to("read the defaults of the server").if_lasting();
    let mut known = String::new();
    loop {
        let read = async {
            let revision: String = local.value(REVISION).await?;
            if revision != known {
                local.membership.read_computing().await?;
                known = revision;
            }
            Ok::<_, Error>(())
        };
        failures.note(read.await);
        next_tick(REVISION_INTERVAL).await;
    }
}
