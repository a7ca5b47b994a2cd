//! The prepared parts of transactions in several cells, on this node's server.

use std::collections::BTreeSet;

use synapse_shard_span::Part;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::shared::Shared;
use crate::sql;

const PREPARED: &str = "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()";
/// Only its own role may end a prepared transaction. No other session sees the membership.
const BECOME_OWNER: &str = "SELECT synapse.lend_role($1, owner, true), set_config('role', owner, false), \
    synapse.lend_role($1, owner, false) FROM pg_prepared_xacts WHERE gid = $2";

/// All that there are.
pub async fn prepared(client: &Client) -> Result<BTreeSet<Part>, Error> {
    let rows = client.query_typed(PREPARED, &[]).await?;
    Ok(rows.iter().filter_map(|row| Part::named(row.get(0))).collect())
}

/// For a node that does not write. Whatever was decided: the next writer has their rows.
pub async fn roll_back_all(shared: &Shared, client: &Client) -> Result<(), Error> {
    for part in prepared(client).await? {
        end(shared, part, false).await?;
    }
    Ok(())
}

/// Commits one, or rolls it back, unless it has ended. It fails while another session ends it.
pub async fn end(shared: &Shared, part: Part, commits: bool) -> Result<(), Error> {
    let (session, name) = (sql::connect(shared, "part").await?, part.to_string());
    let ended = async {
        let parameters = [(&&shared.schema.key[..] as _, Type::BYTEA), (&name as _, Type::TEXT)];
        session.query_typed(BECOME_OWNER, &parameters).await?;
        let verb = if commits { "COMMIT" } else { "ROLLBACK" };
        session.batch_execute(&format!("{verb} PREPARED '{name}'")).await
    };
    match ended.await {
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_OBJECT) => Ok(()),
        ended => Ok(ended?),
    }
}
