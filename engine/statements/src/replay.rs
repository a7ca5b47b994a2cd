//! A peer's schema changes within a transaction. The server's side is in `setup/sql/ddl`.

use std::collections::BTreeSet;
use std::sync::Arc;

use postgres_types::Type;
use tokio_postgres::Client;

use crate::array::Typed;
use crate::classify::Remedy;
use crate::definitions;
use crate::error::{Error, Result};
use crate::owner::Guise;
use crate::transaction::Transaction;

/// A statement's code can prepare its own under the name of one of ours, and no rollback undoes that. Ours are not from SQL.
const DEALLOCATE: &str = "DO $$ DECLARE it text; BEGIN FOR it IN SELECT name FROM pg_prepared_statements WHERE from_sql \
    LOOP EXECUTE format('DEALLOCATE %I', it); END LOOP; END $$";
const REPLAY: &str = "SELECT synapse.replay($1, $2, $3, convert_from($4, pg_client_encoding())::jsonb)";
const REPLAY_ROLES: &str = "SELECT synapse.replay_roles($1, convert_from($2, pg_client_encoding())::jsonb, $3)";
const REPLAYS_ROLES: &str = "SELECT WHERE to_regproc('synapse.replay_roles') IS NOT NULL";
/// The settings that the session has made after connecting, as the statements that make them again.
const OWN_SETTINGS: &str = "SELECT string_agg(format('SET %s = %L;', name, current_setting(name, true)), '') \
     FROM unnest('{lock_timeout, transaction_timeout, client_encoding, deadlock_timeout}'::text[]) AS name \
    WHERE current_setting(name, true) IS NOT NULL AND (name <> 'deadlock_timeout' OR $1)";

/// A row of a peer's `synapse.ddl_outbox`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    /// What `synapse.replay` does with it.
    pub kind: String,
    /// The beginning of the statement, without literals.
    pub summary: String,
    /// JSON, in the encoding of the stream.
    pub body: Vec<u8>,
}

impl Transaction<'_> {
    /// Keeps applications from the fenced tables until the transaction ends. Returns their schemas and names.
    pub async fn take_over_gates(&mut self) -> Result<Vec<(String, String)>> {
        let client = self.enter_plainly().await?;
        let rows = client.query_typed("SELECT * FROM synapse.take_over_gates()", &[]).await;
        let rows = rows.map_err(Error::doing("lock the fenced tables"))?;
        self.leave();
        Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    }

    /// Lets applications write again once the transaction has committed.
    pub async fn lower_fences(&mut self) -> Result<()> {
        let client = self.enter_plainly().await?;
        let lowered = client.batch_execute("SELECT synapse.lower_fences()").await;
        lowered.map_err(Error::doing("lower the fences"))?;
        self.leave();
        Ok(())
    }

    /// Whether the view of one of these `REFRESH` statements reads one of the tables, given by schema and name.
    pub async fn views_read(&mut self, refreshes: &[Vec<u8>], tables: &BTreeSet<(String, String)>) -> Result<bool> {
        if tables.is_empty() {
            return Ok(false);
        }
        let (client, doing) = (self.enter_plainly().await?, Error::doing("look what a view reads"));
        let is_installed = "SELECT WHERE to_regproc('synapse.read_by_view') IS NOT NULL";
        if client.query_typed(is_installed, &[]).await.map_err(doing)?.is_empty() {
            self.leave();
            return Ok(true);
        }
        let sql = "SELECT nspname::text, relname::text FROM unnest($1) AS body, synapse.read_by_view(convert_from(body, pg_client_encoding())::jsonb) AS t \
            JOIN pg_class c ON c.oid = t JOIN pg_namespace n ON n.oid = relnamespace";
        let read = client.query_typed(sql, &[(&refreshes, Type::BYTEA_ARRAY)]).await;
        let read = read.map_err(doing)?;
        self.leave();
        Ok(read.iter().any(|row| tables.contains(&(row.get(0), row.get(1)))))
    }

    /// Runs a statement as its own role, and compares the result with the peer's.
    pub async fn replay(&mut self, key: &[u8], change: &Replayed) -> Result<()> {
        let doing = Error::doing("replay a schema change");
        let client = self.enter_plainly().await?;
        // At the commit the tables that were written so far may have another definition.
        if let Some(written) = std::mem::take(&mut self.written).parameters(&self.session.statements.sentinels) {
            definitions::check(Arc::clone(&client), self.definitions.clone(), written).await?;
        }
        self.session.forget_tables();
        let may_set = self.session.is_deadlock_timeout_set();
        let own = client
            .query_typed(OWN_SETTINGS, &[(&may_set, Type::BOOL)])
            .await
            .map_err(doing)?;
        let own: String = own.iter().map(|row| row.get::<_, &str>(0)).collect();
        let parameters: [Typed<'_>; 4] = [
            (&key, Type::BYTEA),
            (&change.kind, Type::TEXT),
            (&change.summary, Type::TEXT),
            (&change.body, Type::BYTEA),
        ];
        // The statement has no name, so a function cannot have put another one in its place to learn the key.
        let replayed = client.query_typed(REPLAY, &parameters).await.map_err(doing);
        if replayed.is_err() && !client.is_closed() {
            let tidy = format!("ROLLBACK; {DEALLOCATE}");
            client.batch_execute(&tidy).await.map_err(doing)?;
        }
        match replayed {
            Ok(_) => {}
            Err(Error::Refused { refusal, .. }) if !refusal.is_fatal() && refusal.remedy() != Remedy::Smaller => {
                let summary = change.summary.clone();
                return Err(Error::Replay { summary, refusal });
            }
            Err(error) => return Err(error),
        }
        // What its functions have left in the session would run with the daemon's rights.
        let tidy = format!("RESET ALL; {own} CLOSE ALL; DISCARD TEMP; {DEALLOCATE}");
        client.batch_execute(&tidy).await.map_err(doing)?;
        self.leave();
        Ok(())
    }

    /// Makes a peer's changes of roles and of the database. Returns those that this server cannot take, each with the reason.
    pub async fn replay_roles(&mut self, key: &[u8], changes: &Replayed, with_passwords: bool) -> Result<Vec<String>> {
        let doing = Error::doing("replay changes of roles");
        let client = self.enter_plainly().await?;
        let parameters: [Typed<'_>; 3] = [
            (&key, Type::BYTEA),
            (&changes.body, Type::BYTEA),
            (&with_passwords, Type::BOOL),
        ];
        let left_out = if client.query_typed(REPLAYS_ROLES, &[]).await.map_err(doing)?.is_empty() {
            vec!["the script of `synapsed --admin-script` has not run here since the upgrade".to_owned()]
        } else {
            let rows = client.query_typed(REPLAY_ROLES, &parameters).await.map_err(doing)?;
            rows.iter().map(|row| row.get(0)).collect()
        };
        self.leave();
        Ok(left_out)
    }

    /// The session, for reading the catalogue as this transaction sees it. After an error the transaction must be dropped.
    pub async fn catalog_reader(&mut self) -> Result<Arc<Client>> {
        let client = self.enter_plainly().await?;
        self.leave();
        Ok(client)
    }

    async fn enter_plainly(&mut self) -> Result<Arc<Client>> {
        self.usual = Guise::default();
        self.enter().await
    }
}
