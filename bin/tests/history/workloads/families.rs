//! Parents with serial ids, and children that a foreign key deletes with them.

use std::cell::RefCell;

use futures_util::future::LocalBoxFuture;
use rand::RngExt;

use super::{Client, Port, Workload};
use crate::checks::families::{self, CHILDREN, History, Removal};
use crate::checks::receipts::Receipt;
use crate::checks::{Token, Violation};
use crate::stage::Stage;

/// A read looks at the families of so many of the last calls.
const RECENT: Token = 2_000;

#[derive(Default)]
pub(super) struct Families {
    is_sharded: bool,
    history: RefCell<History>,
    /// Those that were acknowledged, and that nobody has tried to delete.
    standing: RefCell<Vec<Token>>,
}

impl Families {
    pub(super) fn new(is_sharded: bool) -> Families {
        Families {
            is_sharded,
            ..Families::default()
        }
    }

    async fn create(&self, client: &mut Client) {
        let (call, answer) = client
            .call(async |session, token| {
                session.send("BEGIN").await?;
                let id = session
                    .query("INSERT INTO parents (family) VALUES ($1) RETURNING id", &[token])
                    .await?[0][0];
                for _ in 0..CHILDREN {
                    session
                        .query("INSERT INTO children (family, parent) VALUES ($1, $2)", &[token, id])
                        .await?;
                }
                session.commit("COMMIT").await.map(|()| id)
            })
            .await;
        self.standing.borrow_mut().extend(answer.map(|_| call.token));
        self.history.borrow_mut().creations.push(Receipt { call, answer });
    }

    async fn remove(&self, client: &mut Client) {
        let Some(family) = self.standing.borrow_mut().pop() else {
            return;
        };
        let sql = "DELETE FROM parents WHERE family = $1 RETURNING id";
        let (call, rows) = client
            .call(async |session, _| session.alone(sql, &[family]).await)
            .await;
        let rows = rows.map(|rows| rows.len());
        self.history.borrow_mut().removals.push(Removal { call, family, rows });
    }

    async fn read(&self, client: &mut Client) {
        let last = self.standing.borrow().last().copied().unwrap_or_default();
        let (call, rows) = client
            .call(async |session, token| {
                // Every other read of sharded tables needs only one cell.
                let (comparison, family) = if self.is_sharded && token % 2 == 0 {
                    ('=', last)
                } else {
                    ('>', token - RECENT)
                };
                let sql = format!(
                    "SELECT count(*) FROM children c WHERE family {comparison} $1
                        AND NOT EXISTS (SELECT FROM parents WHERE id = c.parent AND family = c.family)"
                );
                session.query(&sql, &[family]).await
            })
            .await;
        self.history
            .borrow_mut()
            .orphans
            .extend(rows.map(|rows| (call, rows[0][0])));
    }
}

impl Workload for Families {
    fn name(&self) -> &'static str {
        "families"
    }

    fn tables(&self) -> String {
        "CREATE TABLE parents (id bigserial PRIMARY KEY, family bigint NOT NULL);
         CREATE TABLE children (id bigserial PRIMARY KEY, family bigint NOT NULL, parent bigint REFERENCES parents ON DELETE CASCADE);
         CREATE INDEX ON parents (family); CREATE INDEX ON children (family); CREATE INDEX ON children (parent);"
            .to_owned()
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('parents', 'family'), synapse.shard_table('children', 'family');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer, Port::Writer, Port::Reader]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            match client.port {
                Port::Reader => self.read(client).await,
                Port::Writer if client.random.random_ratio(1, 3) => self.remove(client).await,
                Port::Writer => self.create(client).await,
            }
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let parents = stage.pairs("SELECT family, id FROM parents").await;
            let children = stage.pairs("SELECT family, parent FROM children").await;
            families::check(&self.history.borrow(), &parents, &children)
        })
    }
}
