//! Sharded rows whose trigger writes an unsharded table, and notifies.

use std::cell::RefCell;
use std::collections::BTreeSet;

use futures_util::future::LocalBoxFuture;

use super::claims::claim;
use super::{Client, Port, Workload};
use crate::checks::receipts::{self, Receipt};
use crate::checks::{Kind, Violation};
use crate::stage::Stage;

#[derive(Default)]
pub(super) struct Orders(RefCell<Vec<Receipt>>);

impl Workload for Orders {
    fn name(&self) -> &'static str {
        "orders"
    }

    fn tables(&self) -> String {
        "CREATE TABLE orders (id bigserial PRIMARY KEY, owner bigint NOT NULL);
         CREATE TABLE order_log (entry bigserial PRIMARY KEY, id bigint, owner bigint);
         CREATE FUNCTION log_order() RETURNS trigger LANGUAGE plpgsql AS $$
         BEGIN
             INSERT INTO order_log (id, owner) VALUES (NEW.id, NEW.owner);
             NOTIFY orders;
             RETURN NULL;
         END $$;
         CREATE TRIGGER logged AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION log_order();"
            .to_owned()
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('orders', 'owner');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let receipt = claim(client, "INSERT INTO orders (owner) VALUES ($1) RETURNING id", &[]).await;
            self.0.borrow_mut().push(receipt);
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let stored = stage.pairs("SELECT owner, id FROM orders").await;
            let logged = stage.pairs("SELECT owner, id FROM order_log").await;
            let mut found = receipts::check(&self.0.borrow(), &stored);
            found.extend(receipts::check(&self.0.borrow(), &logged));
            // That also holds for a call whose outcome is unknown.
            let halves = &BTreeSet::from_iter(stored) ^ &BTreeSet::from_iter(logged);
            found.extend(
                halves
                    .iter()
                    .map(|row| Kind::Lost.of(format!("{row:?} is not in both orders and order_log"))),
            );
            found
        })
    }
}
