//! The writer of `main` answers the cells that borrow, and recalls their spare numbers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, try_join_all};
use synapse_engine_identity::CellName;
use synapse_engine_writer::Lender;
use synapse_shard_map::{
    Block, Lending, Recall, Recalls, Returned, Set, Settled, Spare, SpareId, Stock, Want, make_room,
};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use crate::error::Error;
use crate::messages::OfWriter;
use crate::node::Node;
use crate::writers::Writers;

/// Statements wait meanwhile that outrun their reservation. A cell that takes longer costs a gap.
const RECALL_MAX: Duration = Duration::from_secs(1);
/// Otherwise a `setval` would not hold, or a transaction would be ended.
const URGENT_RECALL_MAX: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// What is lent is on record in the reservation, so these commits need not last.
const SETTINGS: &str = "SET synchronous_commit = off";
const LEND: &str = "SELECT * FROM synapse.lend($1, $2, $3, $4, $5)";

/// Answers the cells in one term.
#[derive(Debug, Default)]
pub(crate) struct Desk {
    /// The session that lends. It is kept, because a new one takes longer than ten loans.
    session: Mutex<Option<Client>>,
    /// Held while a cell's spare numbers are replaced. That goes on after the cell has given up waiting.
    renewals: Mutex<BTreeMap<CellName, Arc<Mutex<()>>>>,
}

impl Desk {
    /// The law **no loan blocks its reservation**: each is a transaction of its own. The next may wait for a reservation, which
    /// needs the row of the one before.
    pub(crate) async fn lend(&self, node: &Node, wants: &[Want<String>]) -> Result<Vec<Option<Block>>, Error> {
        if wants.is_empty() {
            return Ok(Vec::new());
        }
        let mut kept = self.session.lock().await;
        let session = match kept.take().filter(|session| !session.is_closed()) {
            Some(session) => session,
            None => open(node).await?,
        };
        let blocks = try_join_all(wants.iter().map(|want| lend(&session, want))).await?;
        *kept = Some(session);
        Ok(blocks)
    }

    /// The first round has the earlier spare numbers recalled, and the second gets new ones in their place.
    pub(crate) async fn spares(
        &self,
        node: &Node,
        cell: CellName,
        had: Vec<(String, Option<SpareId>)>,
    ) -> Result<Vec<Stock<String>>, Error> {
        let renewal = Arc::clone(self.renewals.lock().await.entry(cell).or_default());
        let _alone = renewal.try_lock().map_err(|_| Error::SparesMoving)?;
        let (mut names, mut ids): (Vec<_>, Vec<_>) =
            had.into_iter().map(|(name, id)| (name, id.map(|id| id.0))).unzip();
        let (cell, mut answer) = (cell.as_str(), Vec::new());
        super::lends(node).await?;
        for again in [true, false] {
            let parameters = [
                (&cell as _, Type::TEXT),
                (&names as _, Type::TEXT_ARRAY),
                (&ids as _, Type::INT8_ARRAY),
            ];
            let sql = "SELECT ARRAY(SELECT synapse.want_spares($1, $2, $3))";
            names = node.value(sql, &parameters).await?;
            if names.is_empty() {
                break;
            }
            let parameters = [
                (&cell as _, Type::TEXT),
                (&names as _, Type::TEXT_ARRAY),
                (&again as _, Type::BOOL),
            ];
            let rows = node.rows("SELECT *, false FROM synapse.await_spares($1, $2, $3)", &parameters);
            let mut left = std::collections::BTreeSet::from_iter(names.iter().cloned());
            for row in rows.await? {
                let name: String = row.try_get(0)?;
                left.remove(&name);
                answer.push((name, spare(&row, 1)?));
            }
            (ids, names) = (vec![None; left.len()], Vec::from_iter(left));
        }
        match names.is_empty() {
            true => Ok(answer),
            false => Err(Error::SparesMoving),
        }
    }
}

async fn lend(session: &Client, want: &Want<String>) -> Result<Option<Block>, Error> {
    let (held, upto) = want.extension.map(|it| (it.after, it.upto)).unzip();
    let parameters = [
        (&want.name as _, Type::TEXT),
        (&want.count as _, Type::INT8),
        (&held as _, Type::INT8),
        (&upto as _, Type::INT8),
        (&want.floor as _, Type::INT8),
    ];
    block(&session.query_typed_one(LEND, &parameters).await?, 0)
}

async fn open(node: &Node) -> Result<Client, Error> {
    // A reservation has to look at the loans from the first one on.
    super::lends(node).await?;
    let session = node.session().await?;
    session.batch_execute(SETTINGS).await?;
    Ok(session)
}

/// From two columns.
pub(super) fn block(row: &Row, at: usize) -> Result<Option<Block>, Error> {
    let ends = row.try_get::<_, Option<i64>>(at)?.zip(row.try_get(at + 1)?);
    Ok(ends.map(|(after, upto)| Block { after, upto }))
}

/// From four columns.
pub(super) fn spare(row: &Row, at: usize) -> Result<Option<Spare>, Error> {
    let is_used = row.try_get::<_, Option<bool>>(at + 3)? == Some(true);
    let spare = row.try_get::<_, Option<i64>>(at)?.zip(block(row, at + 1)?);
    Ok(spare.map(|(id, numbers)| Spare {
        id: SpareId(id),
        numbers,
        is_used,
    }))
}

impl Lender for Writers {
    fn make_room(
        self: Arc<Self>,
        session: &Client,
    ) -> BoxFuture<'_, Result<bool, Box<dyn std::error::Error + Send + Sync>>> {
        Box::pin(async move {
            if !self.node.shared.cell().is_main() {
                return Ok(false);
            }
            let reserving = Reserving {
                node: &self.node,
                session,
                is_urgent: AtomicBool::new(false),
            };
            make_room(&reserving).await?;
            let placed = session.query_typed_one("SELECT synapse.place_spares()", &[]).await;
            // The driver's own text lacks the server's message.
            Ok(placed.map_err(Error::from)?.try_get(0)?)
        })
    }
}

/// The session that has planned a reservation.
struct Reserving<'a> {
    node: &'a Node,
    session: &'a Client,
    is_urgent: AtomicBool,
}

impl Lending for Reserving<'_> {
    type Error = Error;
    type Name = String;

    async fn recalls(&self) -> Result<Recalls<String>, Error> {
        let rows = self.session.query_typed("SELECT * FROM synapse.plan_recalls()", &[]);
        let mut all = Recalls::new();
        for row in &rows.await? {
            let (cell, is_back): (&str, _) = (row.try_get(0)?, row.try_get(5)?);
            self.is_urgent.fetch_or(row.try_get(6)?, Ordering::Relaxed);
            let recall = Recall {
                name: row.try_get(1)?,
                spare: row.try_get::<_, Option<i64>>(2)?.map(SpareId),
                set: block(row, 3)?.map(|again| Set { again, is_back }),
            };
            let cell = cell.parse().map_err(|error| Error::Value(Box::new(error)))?;
            all.entry(cell).or_default().push(recall);
        }
        Ok(all)
    }

    async fn recall(&self, cell: CellName, recalls: &[Recall<String>]) -> Result<Vec<Returned>, Error> {
        let is_urgent = self.is_urgent.load(Ordering::Relaxed);
        let deadline = Instant::now() + if is_urgent { URGENT_RECALL_MAX } else { RECALL_MAX };
        loop {
            let question = OfWriter::Recall(recalls.to_vec());
            match self.node.ask_writer(cell, question, deadline - Instant::now()).await {
                // The cell may be changing its writer.
                Err(_) if is_urgent && Instant::now() + RETRY_DELAY < deadline => sleep(RETRY_DELAY).await,
                Err(error) => {
                    tracing::info!(%cell, %error, "sequences leap over the numbers that this cell may have");
                    return Err(error);
                }
                answer => return answer,
            }
        }
    }

    async fn settle(&self, name: &String, settled: &Settled) -> Result<(), Error> {
        let returned = Vec::from_iter(settled.returned.iter().map(|id| id.0));
        let parameters = [
            (name as _, Type::TEXT),
            (&returned as _, Type::INT8_ARRAY),
            (&settled.skips as _, Type::BOOL),
            (&settled.set_at as _, Type::INT8),
            (&settled.floor as _, Type::INT8),
        ];
        let sql = "SELECT synapse.end_recall($1, $2, $3, $4, $5)";
        self.session.execute_typed(sql, &parameters).await?;
        Ok(())
    }
}
