//! Transactions of one cell that follow each other, and reads of all cells.

use std::cell::{Cell, RefCell};

use futures_util::future::LocalBoxFuture;
use rand::RngExt;
use tokio_postgres::Error;

use super::session::Session;
use super::{Client, Port, Workload};
use crate::checks::stairs::{self, STEPS};
use crate::checks::{Call, Violation};
use crate::stage::Stage;

/// An attempt whose outcome was unknown may come again.
const CLIMB: &str = "UPDATE stairs SET height = greatest(height, $2) WHERE step = $1";

#[derive(Default)]
pub(super) struct Stairs {
    /// How many commits were acknowledged.
    climbed: Cell<i64>,
    is_climbing: Cell<bool>,
    reads: RefCell<Vec<(Call, Vec<i64>)>>,
}

async fn read(session: &mut Session, one_by_one: bool) -> Result<Vec<i64>, Error> {
    let mut rows = Vec::new();
    if one_by_one {
        session.send("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
        for step in 0..STEPS {
            rows.extend(
                session
                    .query("SELECT height FROM stairs WHERE step = $1", &[step])
                    .await?,
            );
        }
        session.send("COMMIT").await?;
    } else {
        rows = session.query("SELECT height FROM stairs", &[]).await?;
    }
    Ok(rows.iter().map(|row| row[0]).collect())
}

impl Stairs {
    async fn climb(&self, client: &mut Client) {
        for _ in 0..STEPS / 2 {
            let height = STEPS + self.climbed.get();
            let (_, done) = client
                .call(async |session, _| {
                    session.send("BEGIN").await?;
                    session.query(CLIMB, &[height % STEPS, height]).await?;
                    session.commit("COMMIT").await
                })
                .await;
            if done.is_none() {
                return;
            }
            self.climbed.update(|it| it + 1);
        }
    }
}

impl Workload for Stairs {
    fn name(&self) -> &'static str {
        "stairs"
    }

    fn tables(&self) -> String {
        format!(
            "CREATE TABLE stairs (step bigint PRIMARY KEY, height bigint NOT NULL);
             INSERT INTO stairs SELECT n, n FROM generate_series(0, {STEPS} - 1) n;"
        )
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('stairs', 'step');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer; 2]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            if !self.is_climbing.replace(true) {
                self.climb(client).await;
                self.is_climbing.set(false);
                return;
            }
            let one_by_one = client.random.random_ratio(1, 4);
            let (call, heights) = client.call(async |session, _| read(session, one_by_one).await).await;
            self.reads.borrow_mut().extend(heights.map(|it| (call, it)));
        })
    }

    fn check<'a>(&'a self, _: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let reads = self.reads.borrow();
            println!("{} reads have met {} commits in turn", reads.len(), self.climbed.get());
            stairs::check(&reads)
        })
    }
}
