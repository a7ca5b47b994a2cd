//! Reads the facts of this node.

use std::pin::pin;

use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{Among, Answer, Fact};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_setup::{HAS_KINDS, all_facts};
use tokio::sync::mpsc;

/// Compiling the query would take longer than running it. Catalogues often have no statistics after a large migration, and
/// a nested loop over them takes quadratic time. The last setting changes how names are printed.
const SETTINGS: &str = "SET jit = off; SET enable_nestloop = off; SET quote_all_identifiers = off";
/// A part of the answer is sent when it has about so many bytes.
const PART_BYTES: usize = 64 << 10;

/// Sends the facts of this node's catalogue, in order.
pub fn describe<'a>(shared: &'a Shared, parts: &'a mpsc::Sender<Answer>) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move { describe_server(&sql::connect(shared, "schema").await?, parts).await })
}

pub(crate) async fn describe_server(
    client: &tokio_postgres::Client,
    parts: &mpsc::Sender<Answer>,
) -> Result<(), Error> {
    client.batch_execute(SETTINGS).await?;
    let version = client
        .query_one("SELECT (current_setting('server_version_num')::int / 10000)::int2", &[])
        .await?;
    let major = version.try_get::<_, i16>(0)?.unsigned_abs();
    let query = all_facts(!client.query(HAS_KINDS, &[]).await?.is_empty());
    let mut rows = pin!(client.query_raw(&query, [""; 0]).await?);
    loop {
        let (mut facts, mut bytes) = (Vec::new(), 0);
        while bytes < PART_BYTES
            && let Some(row) = rows.try_next().await?
        {
            bytes += row.raw_size_bytes();
            facts.push(Fact {
                object: row.try_get(0)?,
                part: row.try_get(1)?,
                definition: row.try_get(2)?,
                among: match row.try_get(3)? {
                    "major" => Among::SameMajor,
                    "otherwise equal" => Among::OtherwiseEqual,
                    _ => Among::All,
                },
                statement: row.try_get(4)?,
            });
        }
        // An error means that the asker is gone.
        if parts.send(Answer::Schema { major, facts }).await.is_err() || bytes < PART_BYTES {
            return Ok(());
        }
    }
}
