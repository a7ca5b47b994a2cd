//! One commit that writes all rows of a large table, again and again. Each leaves a receipt.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;

use super::{Client, Port, Workload};
use crate::checks::receipts::{self, Receipt};
use crate::checks::{Kind, Outcome, Violation};
use crate::stage::Stage;

const WRITE: &str = "WITH receipt AS (INSERT INTO bulk_receipts VALUES ($1)) \
    INSERT INTO bulk SELECT id, 1 FROM generate_series(1, $2) AS id ON CONFLICT (id) DO UPDATE SET times = bulk.times + 1";
const IS_APPLIED: &str = "SELECT synapse.wait_for_peers('5 s')::int::bigint";
/// The pause once all nodes have a commit, for each of its rows. It leaves most of a round to the other workloads.
const PAUSE: Duration = Duration::from_micros(45);

pub(super) struct Bulk {
    rows: u32,
    /// `None` until all nodes have the last commit. Slow ones would otherwise fall behind for good.
    due: Cell<Option<Instant>>,
    history: RefCell<Vec<Receipt>>,
}

impl Bulk {
    pub(super) fn new(rows: u32) -> Bulk {
        Bulk {
            rows,
            due: Cell::new(Some(Instant::now())),
            history: RefCell::default(),
        }
    }
}

impl Workload for Bulk {
    fn name(&self) -> &'static str {
        "bulk"
    }

    fn tables(&self) -> String {
        "CREATE TABLE bulk (id bigint PRIMARY KEY, times bigint); CREATE TABLE bulk_receipts (token bigint PRIMARY KEY);"
            .to_owned()
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            match self.due.get() {
                Some(due) if Instant::now() < due => {}
                Some(_) => {
                    let write =
                        client.call(async |session, token| session.alone(WRITE, &[token, self.rows.into()]).await);
                    let (call, _) = write.await;
                    self.history.borrow_mut().push(Receipt::plain(call));
                    if call.outcome != Outcome::Failed {
                        self.due.set(None);
                    }
                }
                None => {
                    let (_, rows) = client
                        .call(async |session, _| session.query(IS_APPLIED, &[]).await)
                        .await;
                    let pause = (PAUSE * self.rows).max(Duration::from_secs(2));
                    self.due
                        .set(rows.filter(|rows| *rows == [[1]]).map(|_| Instant::now() + pause));
                }
            }
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let stored = stage.pairs("SELECT token, token FROM bulk_receipts").await;
            let mut found = receipts::check(&self.history.borrow(), &stored);
            let counted = stage.pairs("SELECT times, count(*) FROM bulk GROUP BY 1").await;
            let wanted = (stored.len().try_into().unwrap(), self.rows.into());
            if counted != [wanted] {
                found.push(Kind::Partial.of(format!("(writes, rows) is {counted:?}, and not {wanted:?}")));
            }
            found
        })
    }
}
