//! A `COPY` of several tenants that leaves its ids and its times to their defaults, so that its rows go through a spool.

use std::cell::RefCell;

use futures_util::future::LocalBoxFuture;
use rand::RngExt;

use super::{Client, Port, Workload};
use crate::checks::loads::{self, LINES, Line};
use crate::checks::{Call, Violation};
use crate::stage::Stage;

const TENANTS: i64 = 8;
/// It begins the transaction in any cell. An endpoint has to ask a server which columns the star fills.
const HEAD: &str = "INSERT INTO loads SELECT * FROM (VALUES ($1, $2, 0)) AS head";
const COPY: &str = "COPY loads (tenant, token, line) FROM STDIN";
const FOOT: &str = "INSERT INTO loads SELECT * FROM (VALUES ($1, $2, $3)) AS foot";

#[derive(Default)]
pub(super) struct Loads(RefCell<Vec<Call>>);

impl Workload for Loads {
    fn name(&self) -> &'static str {
        "loads"
    }

    fn tables(&self) -> String {
        "CREATE TABLE loads (tenant bigint NOT NULL, token bigint, line bigint, at timestamptz DEFAULT now(),
                             id bigserial PRIMARY KEY);"
            .to_owned()
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('loads', 'tenant');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let tenants: [i64; LINES] = std::array::from_fn(|_| client.random.random_range(0..TENANTS));
            let [first, copied @ .., last] = tenants;
            let (call, _) = client
                .call(async |session, token| {
                    let lines = (1..)
                        .zip(copied)
                        .map(|(line, tenant)| format!("{tenant}\t{token}\t{line}\n"));
                    session.send("BEGIN").await?;
                    session.query(HEAD, &[first, token]).await?;
                    session.copy(COPY, lines.collect()).await?;
                    session.query(FOOT, &[last, token, 9]).await?;
                    session.commit("COMMIT").await
                })
                .await;
            self.0.borrow_mut().push(call);
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let sql = "SELECT token, line, id, (extract(epoch FROM at) * 1e6)::bigint FROM loads";
            let line = |row: &Vec<i64>| Line {
                token: row[0],
                number: row[1],
                id: row[2],
                time: row[3],
            };
            let stored = Vec::from_iter(stage.rows(sql).await.iter().map(line));
            loads::check(&self.0.borrow(), &stored)
        })
    }
}
