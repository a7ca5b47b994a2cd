//! Rows of several tenants whose ids come from one sequence, which `main` lends to the other cells.

use std::cell::RefCell;

use futures_util::future::LocalBoxFuture;
use rand::RngExt;

use super::{Client, Port, Workload};
use crate::checks::Violation;
use crate::checks::tickets::{self, Tickets};
use crate::stage::Stage;

const TENANTS: i64 = 8;
/// The second has the rows of several cells as a rule.
const INSERTS: [&str; 2] = [
    "INSERT INTO tickets (tenant) VALUES ($1) RETURNING tenant, id",
    "INSERT INTO tickets (tenant) VALUES ($1), ($2), ($3) RETURNING tenant, id",
];

#[derive(Default)]
pub(super) struct Counter(RefCell<Vec<Tickets>>);

impl Workload for Counter {
    fn name(&self) -> &'static str {
        "tickets"
    }

    fn tables(&self) -> String {
        "CREATE TABLE tickets (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, tenant bigint NOT NULL);".to_owned()
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('tickets', 'tenant');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer; 2]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let kind = usize::from(client.random.random_ratio(1, 5));
            let tenants = Vec::from_iter((0..=2 * kind).map(|_| client.random.random_range(0..TENANTS)));
            let (call, rows) = client
                .call(async |session, _| session.alone(INSERTS[kind], &tenants).await)
                .await;
            let rows = rows.map(|rows| (call, rows.iter().map(|row| [row[0], row[1]]).collect()));
            self.0.borrow_mut().extend(rows);
        })
    }

    fn check<'a>(&'a self, _: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let calls = self.0.borrow();
            let ids = Vec::from_iter(calls.iter().flat_map(|(_, rows)| rows).map(|[_, id]| id));
            println!("{} tickets have ids up to {:?}", ids.len(), ids.iter().max());
            tickets::check(&calls)
        })
    }
}
