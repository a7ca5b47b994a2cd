//! One connection to an endpoint. All parameters and columns are `bigint`.

use std::collections::HashMap;
use std::io::Cursor;
use std::pin::pin;
use std::time::Duration;

use futures_util::SinkExt;
use futures_util::future::{join, join_all};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, NoTls, Statement};

use crate::checks::Outcome;

/// A frozen daemon takes a connection, and does not answer.
const CONNECT_MAX: Duration = Duration::from_secs(10);

pub(crate) type Rows = Vec<Vec<i64>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    Writer,
    Reader,
}

/// The writer port and the reader port of one endpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Endpoint(pub(crate) [u16; 2]);

pub(crate) struct Session {
    client: Client,
    prepared: HashMap<String, Statement>,
    /// Whether the present call has sent something that commits.
    may_have_committed: bool,
}

impl Session {
    pub(crate) async fn open(Endpoint([writer, reader]): Endpoint, port: Port) -> Result<Session, String> {
        let port = if port == Port::Writer { writer } else { reader };
        let dsn = format!("host=127.0.0.1 port={port} user=app dbname=app");
        let connected = tokio::time::timeout(CONNECT_MAX, tokio_postgres::connect(&dsn, NoTls)).await;
        let connected = connected.map_err(|_| format!("port {port} does not answer"))?;
        let (client, connection) = connected.map_err(|error| format!("port {port}: {error:?}"))?;
        tokio::spawn(connection);
        Ok(Session {
            client,
            prepared: HashMap::new(),
            may_have_committed: false,
        })
    }

    /// Sends a text that commits nothing, like `BEGIN`.
    pub(crate) async fn send(&self, sql: &str) -> Result<(), Error> {
        self.client.batch_execute(sql).await
    }

    /// Sends a text that commits.
    pub(crate) async fn commit(&mut self, sql: &str) -> Result<(), Error> {
        self.may_have_committed = true;
        self.send(sql).await
    }

    /// Runs a prepared statement that only reads, or stands in a transaction.
    pub(crate) async fn query(&mut self, sql: &str, values: &[i64]) -> Result<Rows, Error> {
        if !self.prepared.contains_key(sql) {
            let statement = self.client.prepare_typed(sql, &vec![Type::INT8; values.len()]).await?;
            self.prepared.insert(sql.to_owned(), statement);
        }
        let values: Vec<_> = values.iter().map(|value| value as &(dyn ToSql + Sync)).collect();
        let rows = self.client.query(&self.prepared[sql], &values).await?;
        Ok(rows
            .iter()
            .map(|row| (0..row.len()).map(|n| row.get(n)).collect())
            .collect())
    }

    /// Runs a prepared statement that writes, outside of a transaction.
    pub(crate) async fn alone(&mut self, sql: &str, values: &[i64]) -> Result<Rows, Error> {
        self.may_have_committed = true;
        self.query(sql, values).await
    }

    /// Runs a `COPY FROM STDIN` in a transaction.
    pub(crate) async fn copy(&self, sql: &str, data: String) -> Result<(), Error> {
        let mut sink = pin!(self.client.copy_in(sql).await?);
        sink.send(Cursor::new(data)).await?;
        sink.finish().await.map(drop)
    }

    /// Sends an unnamed statement with each pair of values, and `COMMIT`, before it reads any answer.
    pub(crate) async fn pipeline(&mut self, sql: &str, pairs: &[[i64; 2]]) -> Result<(), Error> {
        self.may_have_committed = true;
        let client = &self.client;
        let run =
            |[a, b]: [i64; 2]| async move { client.query_typed(sql, &[(&a, Type::INT8), (&b, Type::INT8)]).await };
        let (answers, commit) = join(join_all(pairs.iter().copied().map(run)), self.send("COMMIT")).await;
        answers.into_iter().try_for_each(|answer| answer.map(drop)).and(commit)
    }

    /// Ends a call, and says what its client may conclude.
    pub(super) fn conclude(&mut self, error: Option<&Error>) -> Outcome {
        let may_have_committed = std::mem::take(&mut self.may_have_committed);
        let Some(error) = error else { return Outcome::Committed };
        let said = error.as_db_error();
        let is_refused = said.is_some_and(|it| it.severity() == "ERROR" && !it.code().code().starts_with("08"));
        if may_have_committed && !is_refused {
            Outcome::Unknown
        } else {
            Outcome::Failed
        }
    }
}
