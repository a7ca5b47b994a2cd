//! Commits a part from its stored rows, on a server that has not prepared it.

use synapse_engine_local::error::Error;
use synapse_engine_writer::Tenure;
use synapse_shard_map::ShardSet;
use synapse_shard_span::{Id, Part};
use synapse_wal_pgoutput::{InStream, Message, decode};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::decoder::Decoder;
use crate::node::Node;
use crate::tables::Tables;
use crate::{failure, rows};

/// An earlier attempt may still commit. This one then waits for it, and finds nothing.
const PIECES: &str = "SELECT piece FROM synapse.parts WHERE id = $1 ORDER BY piece FOR UPDATE";
const TAKE: &str = "DELETE FROM synapse.parts WHERE (id, piece) = ($1, $2) RETURNING changes";
/// As the prepared part has, for the cell's digest.
const NOTE: &str = "INSERT INTO synapse.commits VALUES ($1, $2, false) ON CONFLICT DO NOTHING";

/// The caller waits for the quorum of a final part.
pub(super) async fn write(node: &Node, tenure: &Tenure, part: Part) -> Result<(), Error> {
    let (session, Id(id)) = (node.session().await?, part.id);
    let mut redo = Redo {
        node,
        session: &session,
        tables: None,
        decoder: Decoder::new(ShardSet::ALL),
    };
    session.batch_execute("BEGIN").await?;
    if part.is_final {
        let key = [(&&node.shared.schema.key[..] as _, Type::BYTEA)];
        session.execute_typed("SELECT synapse.hold_schema($1)", &key).await?;
    }
    let pieces = session.query_typed(PIECES, &[(&id, Type::INT8)]).await?;
    if !pieces.is_empty() {
        let decider = part.decider.as_str();
        session
            .execute_typed(NOTE, &[(&id, Type::INT8), (&decider, Type::TEXT)])
            .await?;
    }
    for piece in &pieces {
        let number: i32 = piece.try_get(0)?;
        let row = session
            .query_typed_one(TAKE, &[(&id, Type::INT8), (&number, Type::INT4)])
            .await?;
        let mut rest: &[u8] = row.try_get(0)?;
        while !rest.is_empty() {
            let message;
            (message, rest) = split(rest).ok_or_else(|| failure("its stored rows are cut short"))?;
            redo.take(&decode(message, InStream::No)?).await?;
        }
        redo.flush().await?;
    }
    match (pieces.is_empty(), part.is_final) {
        (true, _) => Ok(()),
        (false, true) => Ok(session.batch_execute("COMMIT").await?),
        (false, false) => tenure.commit(&session).await,
    }
}

struct Redo<'a> {
    node: &'a Node,
    session: &'a Client,
    /// `None` until rows come, and after each change of the schema.
    tables: Option<Tables>,
    decoder: Decoder,
}

impl Redo<'_> {
    async fn take(&mut self, message: &Message<'_>) -> Result<(), Error> {
        if let Message::Message(it) = message {
            self.flush().await?;
            (self.tables, self.decoder) = (None, Decoder::new(ShardSet::ALL));
            let batch = str::from_utf8(it.content).map_err(failure)?;
            let parameters = [
                (&batch as _, Type::TEXT),
                (&&self.node.shared.schema.key[..] as _, Type::BYTEA),
            ];
            self.session
                .batch_execute("RESET enable_seqscan; RESET enable_hashjoin; RESET enable_mergejoin")
                .await?;
            self.session
                .execute_typed("SELECT synapse.follow($1, $2)", &parameters)
                .await?;
            return Ok(());
        }
        let tables = match self.tables.take() {
            Some(tables) => tables,
            None => Tables::of_transaction(&self.node.shared, self.session).await?,
        };
        let is_known = self
            .decoder
            .take(self.tables.insert(tables), message)
            .map_err(failure)?;
        is_known
            .then_some(())
            .ok_or_else(|| failure("one of its tables is no longer sharded, or has another name"))
    }

    async fn flush(&mut self) -> Result<(), Error> {
        match self.decoder.changes.take().zip(self.tables.as_ref()) {
            Some((changes, tables)) => rows::write(self.session, tables, changes).await,
            None => Ok(()),
        }
    }
}

fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
}
