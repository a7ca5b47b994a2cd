//! Accounts and a ledger. The ledger has no unique column but its serial, so a transaction that runs twice shows.

use std::cell::RefCell;

use futures_util::future::LocalBoxFuture;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio_postgres::Error;

use super::{Client, Port, Workload};
use crate::checks::Violation;
use crate::checks::bank::{self, Entry, History};
use crate::stage::Stage;
use crate::workloads::session::Session;

/// Each opens with its own number as its balance.
const ACCOUNTS: i64 = 12;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Business {
    Transfers,
    /// Balances are unique, and two accounts swap theirs. That is a transfer of the difference.
    Swaps,
}

#[derive(Clone, Copy)]
enum Way {
    /// The server adds and subtracts.
    Relative,
    /// The client computes the balances from a snapshot.
    Computed,
    /// One statement does it all.
    Alone,
    Swap,
}

pub(super) struct Bank {
    business: Business,
    history: RefCell<History>,
}

impl Bank {
    pub(super) fn new(business: Business) -> Bank {
        Bank {
            business,
            history: RefCell::default(),
        }
    }

    /// `from` is the lower account, and is locked first.
    async fn transfer(&self, session: &mut Session, way: Way, entry: Entry) -> Result<(), Error> {
        let Entry {
            token,
            from,
            to,
            mut amount,
        } = entry;
        let table = self.name();
        let note = format!("INSERT INTO {table}_ledger (token, source, target, amount) SELECT $1, $2, $3, $4");
        let both = format!("SELECT balance FROM {table} WHERE id IN ($1, $2) ORDER BY id");
        let set = format!("UPDATE {table} SET balance = $2 WHERE id = $1");
        let (update, changes) = match way {
            Way::Alone => {
                let all = format!(
                    "WITH a AS (UPDATE {table} SET balance = balance - $4 WHERE id = $2 RETURNING id),
                          b AS (UPDATE {table} SET balance = balance + $4 WHERE id = $3 AND EXISTS (TABLE a) RETURNING id)
                     {note} FROM b"
                );
                return session.alone(&all, &[token, from, to, amount]).await.map(drop);
            }
            Way::Relative => {
                session.send("BEGIN").await?;
                let add = format!("UPDATE {table} SET balance = balance + $2 WHERE id = $1");
                (add, vec![[from, -amount], [to, amount]])
            }
            Way::Computed => {
                session.send("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
                let old = session.query(&both, &[from, to]).await?.concat();
                (set, vec![[from, old[0] - amount], [to, old[1] + amount]])
            }
            Way::Swap => {
                session.send("BEGIN").await?;
                let old = session
                    .query(&format!("{both} FOR UPDATE"), &[from, to])
                    .await?
                    .concat();
                amount = old[0] - old[1];
                (set, vec![[from, -token], [to, old[0]], [from, old[1]]])
            }
        };
        for change in changes {
            session.query(&update, &change).await?;
        }
        session.query(&note, &[token, from, to, amount]).await?;
        session.commit("COMMIT").await
    }

    fn balances(&self) -> String {
        format!("SELECT balance FROM {} ORDER BY id", self.name())
    }
}

impl Workload for Bank {
    fn name(&self) -> &'static str {
        match self.business {
            Business::Transfers => "transfers",
            Business::Swaps => "swaps",
        }
    }

    fn tables(&self) -> String {
        let (table, unique) = (
            self.name(),
            if self.business == Business::Swaps { "UNIQUE" } else { "" },
        );
        format!(
            "CREATE TABLE {table} (id bigint PRIMARY KEY, balance bigint NOT NULL {unique});
             CREATE TABLE {table}_ledger (id bigserial PRIMARY KEY, token bigint, source bigint, target bigint, amount bigint);
             INSERT INTO {table} SELECT n, n FROM generate_series(0, {ACCOUNTS} - 1) n;"
        )
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer, Port::Writer, Port::Reader]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            if client.port == Port::Reader || client.random.random_ratio(1, 8) {
                let (call, rows) = client
                    .call(async |session, _| session.query(&self.balances(), &[]).await)
                    .await;
                let total = rows.map(|rows| (call, rows.concat().iter().sum()));
                self.history.borrow_mut().totals.extend(total);
                return;
            }
            let way = match self.business {
                Business::Transfers => *[Way::Relative, Way::Computed, Way::Alone]
                    .choose(&mut client.random)
                    .unwrap(),
                Business::Swaps => Way::Swap,
            };
            let from = client.random.random_range(0..ACCOUNTS - 1);
            let (to, amount) = (
                client.random.random_range(from + 1..ACCOUNTS),
                client.random.random_range(-99..100),
            );
            let entry = |token| Entry {
                token,
                from,
                to,
                amount,
            };
            let (call, _) = client
                .call(async |session, token| self.transfer(session, way, entry(token)).await)
                .await;
            self.history.borrow_mut().transfers.push(call);
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let rows = stage
                .rows(&format!(
                    "SELECT token, source, target, amount FROM {}_ledger",
                    self.name()
                ))
                .await;
            let entry = |row: Vec<i64>| Entry {
                token: row[0],
                from: row[1],
                to: row[2],
                amount: row[3],
            };
            let ledger: Vec<_> = rows.into_iter().map(entry).collect();
            let closing = stage.rows(&self.balances()).await.concat();
            bank::check(&self.history.borrow(), &Vec::from_iter(0..ACCOUNTS), &ledger, &closing)
        })
    }
}
