//! Schema changes, also of a table that another workload writes. Each makes one object that is named after its token.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{Client, Port, Workload};
use crate::checks::Violation;
use crate::checks::receipts::{self, Receipt};
use crate::stage::{SchemaLock, Stage};

/// A change holds up the writers of its table on all nodes, so changes are rare.
const PAUSE_MAX: Duration = Duration::from_secs(4);

pub(crate) const MADE: &str = "SELECT substr(name, 6) FROM (
        SELECT relname::text FROM pg_class
        UNION ALL SELECT attname::text FROM pg_attribute WHERE attrelid IN (to_regclass('transfers_ledger'), to_regclass('entries'))
    ) made (name) WHERE name ~ '^made_[0-9]+$'";

pub(super) struct Changes {
    lock: SchemaLock,
    /// Those that it changes.
    tables: &'static [&'static str],
    history: RefCell<Vec<Receipt>>,
}

impl Changes {
    pub(super) fn new(lock: SchemaLock, has_cells: bool) -> Changes {
        Changes {
            lock,
            tables: if has_cells {
                &["transfers_ledger", "entries"]
            } else {
                &["transfers_ledger"]
            },
            history: RefCell::default(),
        }
    }
}

impl Workload for Changes {
    fn name(&self) -> &'static str {
        "schema"
    }

    fn tables(&self) -> String {
        String::new()
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            if let Ok(_held) = self.lock.try_lock() {
                let (kind, is_alone) = (client.random.random_range(0..3), client.random.random());
                let table = self.tables.choose(&mut client.random).unwrap();
                let (call, _) = client
                    .call(async |session, token| {
                        let sql = match kind {
                            0 => format!("ALTER TABLE {table} ADD made_{token} int DEFAULT 1"),
                            1 => format!("CREATE INDEX made_{token} ON {table} (id) WHERE token = {token}"),
                            _ => format!("CREATE TABLE made_{token} (id int PRIMARY KEY)"),
                        };
                        if is_alone {
                            return session.commit(&sql).await;
                        }
                        session.send("BEGIN").await?;
                        session.send(&sql).await?;
                        session.commit("COMMIT").await
                    })
                    .await;
                self.history.borrow_mut().push(Receipt::plain(call));
            }
            tokio::time::sleep(PAUSE_MAX.mul_f64(client.random.random())).await;
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let mut found = Vec::new();
            for node in stage.cluster.names() {
                let made: Vec<_> = stage
                    .rows_on(&node, MADE)
                    .await
                    .iter()
                    .map(|row| (row[0], row[0]))
                    .collect();
                for Violation { kind, detail } in receipts::check(&self.history.borrow(), &made) {
                    found.push(Violation {
                        kind,
                        detail: format!("on {node}: {detail}"),
                    });
                }
            }
            found
        })
    }
}
