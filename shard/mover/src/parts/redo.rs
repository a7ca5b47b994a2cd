//! Commits a part from its stored rows, on a server that has not prepared it.

use synapse_engine_local::error::Error;
use synapse_engine_writer::Tenure;
use synapse_shard_map::ShardSet;
use synapse_shard_span::Id;
use synapse_wal_pgoutput::{InStream, decode};
use tokio_postgres::types::Type;

use crate::decoder::Decoder;
use crate::node::Node;
use crate::tables::Tables;
use crate::{failure, rows};

/// An earlier attempt may still commit. This one then waits for it, and finds nothing.
const PIECES: &str = "SELECT piece FROM synapse.parts WHERE id = $1 ORDER BY piece FOR UPDATE";
const TAKE: &str = "DELETE FROM synapse.parts WHERE (id, piece) = ($1, $2) RETURNING changes";

pub(super) async fn write(node: &Node, tenure: &Tenure, Id(id): Id) -> Result<(), Error> {
    let mut session = node.session().await?;
    let tables = Tables::read(&node.shared, &mut session, ShardSet::ALL).await?;
    session.batch_execute("BEGIN").await?;
    let (pieces, mut decoder) = (
        session.query_typed(PIECES, &[(&id, Type::INT8)]).await?,
        Decoder::new(ShardSet::ALL),
    );
    for piece in &pieces {
        let number: i32 = piece.try_get(0)?;
        let row = session
            .query_typed_one(TAKE, &[(&id, Type::INT8), (&number, Type::INT4)])
            .await?;
        let mut rest: &[u8] = row.try_get(0)?;
        while !rest.is_empty() {
            let message;
            (message, rest) = split(rest).ok_or_else(|| failure("its stored rows are cut short"))?;
            if !decoder
                .take(&tables, &decode(message, InStream::No)?)
                .map_err(failure)?
            {
                return Err(failure("one of its tables is no longer sharded, or has another name"));
            }
        }
        if let Some(changes) = decoder.changes.take() {
            rows::write(&session, &tables, changes).await?;
        }
    }
    if !pieces.is_empty() {
        tenure.commit(&session).await?;
    }
    Ok(())
}

fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
}
