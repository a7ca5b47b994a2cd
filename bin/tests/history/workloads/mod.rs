//! What applications do. A workload has its tables, its clients and its history, and hands that to a check.
//!
//! Clients are an ordinary role, and use the endpoints only. They keep to what can become void in a failover: no string
//! of several statements writes rows.

mod bank;
mod bulk;
mod claims;
pub(crate) mod client;
mod counters;
mod documents;
mod families;
mod lists;
pub(crate) mod load;
mod loads;
mod orders;
pub(crate) mod payments;
pub(crate) mod schema;
mod seats;
pub(crate) mod session;
mod stairs;
mod sums;
mod tickets;

use futures_util::future::LocalBoxFuture;

use crate::checks::Violation;
use crate::checks::lists::Isolation;
use crate::stage::{SchemaLock, Stage};
use client::Client;
use session::Port;

pub(crate) trait Workload {
    fn name(&self) -> &'static str;

    /// The statements that make its tables and first rows.
    fn tables(&self) -> String;

    /// The statements that shard its tables, if there are several cells. Other tables stay in `main`.
    fn kinds(&self) -> &'static str {
        ""
    }

    /// The port of each of its clients.
    fn clients(&self) -> &'static [Port];

    /// Makes one call, and notes it.
    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()>;

    /// Checks its history against what is stored. All clients have ended, and all nodes have caught up.
    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>>;
}

fn all(schema: &SchemaLock, has_cells: bool, bulk_rows: u32) -> Vec<Box<dyn Workload>> {
    let mut all: Vec<Box<dyn Workload>> = vec![
        Box::new(lists::Appends::new(Isolation::ReadCommitted, has_cells)),
        Box::new(lists::Appends::new(Isolation::Serializable, false)),
        Box::new(bank::Bank::new(bank::Business::Transfers)),
        Box::new(bank::Bank::new(bank::Business::Swaps)),
        Box::new(claims::Names::default()),
        Box::new(claims::Queue::default()),
        Box::new(families::Families::new(has_cells)),
        Box::new(documents::Documents::new(has_cells)),
        Box::new(schema::Changes::new(schema.clone(), has_cells)),
        Box::new(bulk::Bulk::new(bulk_rows)),
    ];
    if has_cells {
        all.push(Box::new(payments::Payments::new(schema.clone())));
        all.push(Box::new(payments::Notices::default()));
        all.push(Box::new(counters::Counters::default()));
        all.push(Box::new(sums::Sums::default()));
        all.push(Box::new(stairs::Stairs::default()));
        all.push(Box::new(seats::Seats::default()));
        all.push(Box::new(tickets::Counter::default()));
        all.push(Box::new(claims::Badges::default()));
        all.push(Box::new(orders::Orders::default()));
        all.push(Box::new(loads::Loads::default()));
    }
    all
}
