//! The changes of the schema and of roles that a returning node has missed. `engine/setup/sql/ddl/history.sql` is the
//! server's side.

use std::collections::HashSet;
use std::sync::Arc;

use serde::Deserialize;
use synapse_engine_context::error::{AskError, Error};
use synapse_engine_context::messages::{Answer, Request, UNKNOWN_REQUEST};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::ask;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::Schema;

/// The statement has no name, so a function cannot have put another one in its place to learn the key.
const CATCH_UP: &str = "SELECT synapse.catch_up($1, $2::jsonb, $3)";

/// The rows of a donor's `synapse.ddl_history`, from the oldest on. `None` if this database can keep none.
pub(super) struct History(Option<Vec<Change>>);

#[derive(Deserialize)]
struct Change {
    id: String,
    summary: Option<String>,
    #[serde(skip)]
    row: String,
}

impl History {
    pub(super) async fn of(shared: &Arc<Shared>, from: NodeId, schema: Schema) -> Result<History, Error> {
        if schema == Schema::Outdated {
            return Ok(History(None));
        }
        let (mut asked, mut text) = (ask(shared, from, Request::SchemaHistory).await?, Vec::new());
        loop {
            match asked.next().await {
                Ok(Some(Answer::CopyRows(piece))) => text.extend(piece),
                Ok(Some(_)) => return Err(AskError::unexpected_answer(from).into()),
                Ok(None) => break,
                Err(AskError::Failed { why, .. }) if why.contains(UNKNOWN_REQUEST) => break,
                Err(error) => return Err(error.into()),
            }
        }
        let read = |row: &str| {
            let change = serde_json::from_str(row).map_err(|_| AskError::unexpected_answer(from))?;
            let row = row.to_owned();
            Ok(Change { row, ..change })
        };
        let changes: Result<_, Error> = String::from_utf8_lossy(&text).lines().map(read).collect();
        Ok(History(Some(changes?)))
    }

    /// Runs what this database lacks, each change in its own transaction. Returns why it has stopped early.
    pub(super) async fn catch_up(&self, shared: &Shared) -> Result<Option<String>, Error> {
        let Some(changes) = &self.0 else { return Ok(None) };
        let client = sql::connect(shared, "join").await?;
        let known = client.query("SELECT id FROM synapse.ddl_history", &[]).await?;
        let known: HashSet<&str> = known.iter().map(|row| row.get(0)).collect();
        let is_known = |change: &&Change| known.contains(change.id.as_str());
        let with_passwords = shared.config.endpoint.as_ref().is_none_or(|it| it.follow_passwords);
        // What comes before the first common change is older than this node's own history.
        for change in changes.iter().skip_while(|it| !is_known(it)).filter(|it| !is_known(it)) {
            let (key, summary) = (&shared.schema.key[..], change.summary.as_deref().unwrap_or_default());
            let values = [
                (&key as _, Type::BYTEA),
                (&change.row as _, Type::TEXT),
                (&with_passwords as _, Type::BOOL),
            ];
            let left_out = match client.query_typed(CATCH_UP, &values).await {
                Ok(rows) => rows,
                Err(error) => {
                    let Some(why) = error.as_db_error() else {
                        return Err(error.into());
                    };
                    return Ok(Some(format!("the missed `{summary}` fails here: {}", why.message())));
                }
            };
            for why in left_out.iter().map(|row| row.get::<_, &str>(0)) {
                tracing::warn!(why, "a change of roles was left out; hint: synapsectl schema diff");
            }
            tracing::info!(summary, "made a change that this node had missed");
            // What its functions have left in the session would run with the daemon's rights.
            client.batch_execute("RESET ALL; CLOSE ALL; DISCARD TEMP").await?;
        }
        Ok(None)
    }

    /// Makes it this node's own. A copy of rows needs no key, so it goes on if the database does not know this one yet.
    pub(super) async fn keep(self, shared: &Shared, client: &Client) -> Result<(), Error> {
        let Some(changes) = self.0 else { return Ok(()) };
        let rows = Vec::from_iter(changes.into_iter().map(|it| it.row));
        let sql = "SELECT synapse.take_history($1, $2) WHERE synapse.accepts_key($1)";
        client.execute(sql, &[&&shared.schema.key[..], &rows]).await?;
        Ok(())
    }
}
