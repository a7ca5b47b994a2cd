//! Connections to the endpoint. Each call gets a new one, so none finds what another has left.

use std::time::Duration;

use serde_json::Value;
use synapse_wal_client::{Connection, Dsn, Kind, Parameter, Rows, RowsMax, Session};
use synapse_wal_retry::Schedule;

use crate::Error;

/// A failover is over by then.
pub(crate) const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// A lower setting loses digits. The styles of dates stay the role's, because they change what a cast to text gives.
const EXACT: &str = "SET LOCAL extra_float_digits = 3";
/// For the server's own questions to the catalogue.
const OWN: RowsMax = RowsMax {
    rows: 10_000,
    bytes: 16 << 20,
};

/// What one call may take.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Rows of an answer, or of an insert.
    pub rows: usize,
    /// Bytes of an answer's values.
    pub bytes: usize,
    /// The time of a statement.
    pub time: Duration,
}

/// The cluster, as one role sees it.
#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) dsn: Dsn,
    pub(crate) limits: Limits,
}

/// An open transaction. The endpoint rolls it back if it is dropped.
pub(crate) struct Transaction(pub(crate) Connection);

impl Database {
    /// A transaction that may only read.
    pub(crate) async fn read(&self) -> Result<Transaction, Error> {
        self.begin("READ ONLY").await
    }

    pub(crate) async fn write(&self) -> Result<Transaction, Error> {
        self.begin("READ WRITE").await
    }

    /// The role's rights may have grown since the start, so each transaction looks at them.
    async fn begin(&self, mode: &str) -> Result<Transaction, Error> {
        let mut connection = Connection::connect(&self.dsn, Kind::Ordinary, &Session::default()).await?;
        connection.query(&format!("BEGIN {mode}; {EXACT}")).await?;
        let mut transaction = Transaction(connection);
        if let Some([why]) = transaction.ask(include_str!("privileged.sql"), &[]).await?.pop() {
            return Err(Error::Refused(format!(
                "the role {} is too powerful for an agent: {}; hint: make one with `synapsectl role create NAME --preset agent`",
                self.dsn.user(),
                why.unwrap_or_default()
            )));
        }
        let limit = format!("SET LOCAL statement_timeout = {}", self.limits.time.as_millis());
        transaction.0.query(&limit).await?;
        Ok(transaction)
    }

    /// Has an endpoint write an entry into its audit log. It adds the role and the address.
    pub(crate) async fn record(&self, entry: &Value) -> Result<(), Error> {
        let session = Session {
            parameters: vec![("synapse.audit".to_owned(), "on".to_owned())],
            ..Session::default()
        };
        let mut connection = Connection::connect(&self.dsn, Kind::Ordinary, &session).await?;
        match connection.query(&format!("RECORD {entry}")).await.map_err(Error::from) {
            Ok(_) => Ok(connection.close().await?),
            Err(error) if error.code() == Some("42601") => Err(Error::Refused(format!(
                "{} is no endpoint of this version, so nothing would record the calls; hint: name an endpoint's port, like 5000",
                self.dsn
            ))),
            Err(error) => Err(error),
        }
    }
}

impl Transaction {
    /// One of this server's own questions, with `N` columns.
    pub(crate) async fn ask<const N: usize>(
        &mut self,
        sql: &str,
        values: &[&str],
    ) -> Result<Vec<[Option<String>; N]>, Error> {
        let values = Vec::from_iter(values.iter().map(|it| Parameter::Text((*it).to_owned())));
        let Rows { rows, cut, .. } = self.0.execute(sql, &values, OWN).await?;
        let rows: Option<Vec<_>> = rows.into_iter().map(|row| row.try_into().ok()).collect();
        rows.filter(|_| cut.is_none())
            .ok_or_else(|| Error::Refused("the catalogue's answer is too large".to_owned()))
    }

    /// Session locks outlive a rollback, and are released here. Where that fails, the endpoint does it when the connection closes.
    pub(crate) async fn end(mut self) {
        let ended = async {
            self.0.query("ROLLBACK").await?;
            self.0.query("DISCARD ALL").await?;
            self.0.close().await
        };
        if let Err(error) = ended.await {
            tracing::debug!(%error, "a connection was closed without a rollback");
        }
    }
}

/// Repeats what a failover has interrupted. That is a normal state, so it is not logged.
pub(crate) async fn retried<T, F: Future<Output = Result<T, Error>>>(attempt: impl Fn() -> F) -> Result<T, Error> {
    let mut schedule = Schedule::every(RETRY_DELAY).within(RETRY_FOR);
    loop {
        let result = attempt().await;
        if !result.as_ref().is_err_and(Error::passes) || !schedule.wait().await {
            return result;
        }
    }
}
