//! Gives the first node of another cell the roles and the schema of `main`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::sql;
use synapse_engine_context::state::Join;
use synapse_engine_identity::{CellName, Origin};
use synapse_engine_join::copy::{SchemaPiece, SchemaRequest};
use synapse_engine_membership::{Malformed, Membership, Respondent, Response};

use super::schema::{self, Dump, PIECE_BYTES};

const IS_ADDED: &str = "SELECT $1::text = ANY (synapse.other_cells())";

/// The dumps that new cells are fetching from this node.
#[derive(Debug)]
pub(crate) struct NewCells {
    shared: Arc<Shared>,
    membership: Arc<Membership>,
    /// Each is kept until its last piece is sent, or its asker is no member any more.
    dumps: Mutex<BTreeMap<Origin, Dump>>,
}

impl NewCells {
    pub(crate) fn new(shared: Arc<Shared>, membership: Arc<Membership>) -> Arc<Self> {
        let it = Arc::new(NewCells {
            shared,
            membership,
            dumps: Mutex::default(),
        });
        it.membership.answered_by(&it);
        it
    }

    async fn piece(&self, asker: Origin, SchemaRequest { offset }: SchemaRequest) -> Result<SchemaPiece, Error> {
        let agreed = self.membership.state().unwrap_or_default();
        let is_member = |node: &Origin| agreed.origins().any(|member| member == *node);
        let cell = agreed.cell_of(asker.node).filter(|_| is_member(&asker));
        let cell = cell.ok_or_else(|| Error::TryAgain(format!("it does not know the member {asker} yet")))?;
        let new = match offset {
            0 => Some(self.dump_for(cell).await?),
            _ => None,
        };
        let mut dumps = self.dumps.lock().expect(UNPOISONED);
        dumps.retain(|node, _| is_member(node));
        let dump = new.or(dumps.remove(&asker)).filter(|dump| offset <= dump.text.len());
        let dump = dump.ok_or_else(|| Error::TryAgain("it no longer has the dump that was begun".to_owned()))?;
        let end = dump.text.len().min(offset + PIECE_BYTES);
        let text = dump.text.slice(offset..end);
        if end == dump.text.len() {
            let roles = Some(dump.roles);
            return Ok(SchemaPiece { text, roles });
        }
        dumps.insert(asker, dump);
        Ok(SchemaPiece { text, roles: None })
    }

    /// A cell that was added has rows. An empty server must not look like one of its nodes.
    async fn dump_for(&self, cell: CellName) -> Result<Dump, Error> {
        let shared = &self.shared;
        if !matches!(shared.state().join, Join::Joined { .. }) {
            return Err(Error::TryAgain("it is being copied itself".to_owned()));
        }
        let client = sql::connect(shared, "copy").await?;
        if client.query_one(IS_ADDED, &[&cell.as_str()]).await?.try_get(0)? {
            return Err(Error::Refused(format!(
                "the cell {cell} was added earlier, and none of its nodes has its rows now; hint: run \
                 `synapsectl cell restore {cell}`, or `synapsectl cell remove {cell}` if that cell had no shards"
            )));
        }
        schema::dump(shared).await
    }
}

impl Respondent for NewCells {
    type Request = SchemaRequest;
    type Error = Error;

    fn answer(
        self: Arc<Self>,
        from: Origin,
        request: Result<SchemaRequest, Malformed>,
    ) -> BoxFuture<'static, Result<Response<SchemaRequest>, Error>> {
        Box::pin(async move {
            let request = request.map_err(|why| Error::Refused(format!("it cannot read the request: {why}")))?;
            Ok(Response::of(&self.piece(from, request).await?))
        })
    }
}
