//! Counters in any cell, which only an advisory lock in `main` guards.

use std::cell::RefCell;

use futures_util::future::LocalBoxFuture;
use rand::RngExt;
use tokio_postgres::Error;

use super::session::Session;
use super::{Client, Port, Workload};
use crate::checks::receipts::{self, Receipt};
use crate::checks::{Token, Violation};
use crate::stage::Stage;

const COUNTERS: i64 = 4;

/// A lost update gives two calls one number.
#[derive(Default)]
pub(super) struct Counters(RefCell<Vec<Receipt>>);

async fn count(session: &mut Session, counter: i64, token: Token) -> Result<i64, Error> {
    session.send("BEGIN").await?;
    session
        .query("SELECT 1::bigint FROM pg_advisory_xact_lock($1)", &[counter])
        .await?;
    let next = "SELECT number + $2 FROM counters WHERE counter = $1";
    let next = session.query(next, &[counter, COUNTERS]).await?[0][0];
    session
        .query("UPDATE counters SET number = $2 WHERE counter = $1", &[counter, next])
        .await?;
    session
        .query("INSERT INTO counted VALUES ($1, $2, $3)", &[counter, token, next])
        .await?;
    session.commit("COMMIT").await.map(|()| next)
}

impl Workload for Counters {
    fn name(&self) -> &'static str {
        "counters"
    }

    fn tables(&self) -> String {
        format!(
            "CREATE TABLE counters (counter bigint PRIMARY KEY, number bigint NOT NULL);
             CREATE TABLE counted (counter bigint, token bigint, number bigint, PRIMARY KEY (counter, token));
             INSERT INTO counters SELECT n, n FROM generate_series(0, {COUNTERS} - 1) n;"
        )
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('counters', 'counter'), synapse.shard_table('counted', 'counter');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer; 3]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let counter = client.random.random_range(0..COUNTERS);
            let (call, answer) = client
                .call(async |session, token| count(session, counter, token).await)
                .await;
            self.0.borrow_mut().push(Receipt { call, answer });
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let stored = stage.pairs("SELECT token, number FROM counted").await;
            receipts::check(&self.0.borrow(), &stored)
        })
    }
}
