//! The jobs of pg_cron follow the writer. `engine/setup/sql/jobs.sql` is the server's side.

use tokio_postgres::types::Type;

use crate::error::Error;
use crate::local::Local;

/// Has this new writer's server run the jobs. The metadata log keeps the ports that they may name.
pub(super) async fn take_over(local: &Local) -> Result<(), Error> {
    let name = format!("server-ports/{}", local.shared.cell());
    let state = local.membership.state();
    let before = state.and_then(|state| state.setting(&name).map(str::to_owned));
    let (before, session) = (before.unwrap_or_default(), local.session().await?);
    let key = local.key(&session).await?;
    let parameters = [(&key as _, Type::BYTEA), (&before as _, Type::TEXT)];
    let taken = session.query_typed_one("SELECT synapse.take_jobs($1, $2)", &parameters);
    let ports: String = taken.await?.try_get(0)?;
    if ports != before {
        local.membership.put(&name, Some(&ports)).await?;
    }
    Ok(())
}
