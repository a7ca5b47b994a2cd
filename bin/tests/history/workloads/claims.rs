//! Things that only one client may get: a unique name, an id, and a job of a queue.

use std::cell::RefCell;

use futures_util::future::LocalBoxFuture;
use rand::RngExt;

use super::{Client, Port, Workload};
use crate::checks::Violation;
use crate::checks::receipts::{self, Receipt};
use crate::stage::Stage;

/// Runs a statement that returns one value or none, alone or in a transaction. Its first parameter is the token.
pub(super) async fn claim(client: &mut Client, sql: &str, more: &[i64]) -> Receipt {
    let is_alone = client.random.random();
    let (call, rows) = client
        .call(async |session, token| {
            let values = [&[token], more].concat();
            if is_alone {
                return session.alone(sql, &values).await;
            }
            session.send("BEGIN").await?;
            let rows = session.query(sql, &values).await?;
            session.commit("COMMIT").await.map(|()| rows)
        })
        .await;
    let answer = rows.and_then(|rows| rows.concat().pop());
    Receipt { call, answer }
}

#[derive(Default)]
pub(super) struct Names(RefCell<Vec<Receipt>>);

impl Workload for Names {
    fn name(&self) -> &'static str {
        "names"
    }

    fn tables(&self) -> String {
        "CREATE TABLE names (id bigserial PRIMARY KEY, name bigint UNIQUE, owner bigint NOT NULL);".to_owned()
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('names', 'owner');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer; 2]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            // About three calls want each name.
            let name = i64::try_from(self.0.borrow().len() / 3).unwrap() + client.random.random_range(0..2);
            let sql = match client.random.random_ratio(1, 3) {
                true => "INSERT INTO names (owner, name) VALUES ($1, $2) RETURNING name",
                false => "INSERT INTO names (owner, name) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING RETURNING name",
            };
            let receipt = claim(client, sql, &[name]).await;
            self.0.borrow_mut().push(receipt);
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let stored = stage.pairs("SELECT owner, name FROM names").await;
            receipts::check(&self.0.borrow(), &stored)
        })
    }
}

/// Some clients give their rows the ids that a sequence is about to draw for the others.
#[derive(Default)]
pub(super) struct Badges(RefCell<Vec<Receipt>>);

impl Workload for Badges {
    fn name(&self) -> &'static str {
        "badges"
    }

    fn tables(&self) -> String {
        "CREATE TABLE badges (id bigserial PRIMARY KEY, owner bigint NOT NULL);".to_owned()
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('badges', 'owner');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer; 2]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let last = self.0.borrow().iter().rev().find_map(|receipt| receipt.answer);
            let receipt = match last.filter(|_| client.random.random_ratio(1, 3)) {
                Some(last) => {
                    // The sequence leaps over a near id, and stores a far one.
                    let far = 25_000 * i64::from(client.random.random_ratio(1, 10));
                    let id = last + far + client.random.random_range(1..4);
                    claim(
                        client,
                        "INSERT INTO badges (owner, id) VALUES ($1, $2) RETURNING id",
                        &[id],
                    )
                    .await
                }
                None => claim(client, "INSERT INTO badges (owner) VALUES ($1) RETURNING id", &[]).await,
            };
            self.0.borrow_mut().push(receipt);
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let stored = stage.pairs("SELECT owner, id FROM badges").await;
            receipts::check(&self.0.borrow(), &stored)
        })
    }
}

#[derive(Default)]
pub(super) struct Queue {
    added: RefCell<Vec<Receipt>>,
    taken: RefCell<Vec<Receipt>>,
}

impl Workload for Queue {
    fn name(&self) -> &'static str {
        "queue"
    }

    fn tables(&self) -> String {
        "CREATE TABLE queue (id bigserial PRIMARY KEY, author bigint, worker bigint);
         CREATE INDEX ON queue (id) WHERE worker IS NULL;"
            .to_owned()
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('queue', 'author');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer; 2]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let next = "SELECT id FROM queue WHERE worker IS NULL ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
            let take = format!("UPDATE queue SET worker = $1 WHERE id = ({next}) RETURNING id");
            let (receipts, sql) = match client.random.random_range(0..4) {
                0 => (&self.taken, take),
                1 => (&self.taken, format!("WITH taken AS ({take}) SELECT id FROM taken")),
                _ => (
                    &self.added,
                    "INSERT INTO queue (author) VALUES ($1) RETURNING id".to_owned(),
                ),
            };
            let receipt = claim(client, &sql, &[]).await;
            receipts.borrow_mut().push(receipt);
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let added = stage.pairs("SELECT author, id FROM queue").await;
            let taken = stage
                .pairs("SELECT worker, id FROM queue WHERE worker IS NOT NULL")
                .await;
            let mut found = receipts::check(&self.added.borrow(), &added);
            found.extend(receipts::check(&self.taken.borrow(), &taken));
            found
        })
    }
}
