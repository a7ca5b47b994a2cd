//! Payments between the accounts of a sharded table, and rows of a reference table: transactions in several cells.

use std::cell::RefCell;

use futures_util::future::LocalBoxFuture;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio_postgres::Error;

use super::session::{Rows, Session};
use super::{Client, Port, Workload};
use crate::checks::payments::{self, ACCOUNTS, Books, Entry, History};
use crate::checks::receipts::{self, Receipt};
use crate::checks::{Outcome, Token, Violation};
use crate::stage::{SchemaLock, Stage};

const BOOK: &str = "UPDATE accounts SET balance = balance + $2 WHERE account = $1";
const READ: &str = "SELECT balance - (SELECT coalesce(sum(amount), 0)::bigint FROM entries WHERE account = $1)
    FROM accounts WHERE account = $1";
/// One in so many payments is a migration.
const MIGRATION_EVERY: u32 = 20;
const PAID: &str = "SELECT substr(relname, 6), substr(relname, 6) FROM pg_class WHERE relname ~ '^paid_[0-9]+$'";

#[derive(Clone, Copy)]
enum Way {
    Steps,
    /// One INSERT has both entries, and the endpoint divides it.
    Divided,
    /// The balances change without a wait for answers.
    Pipeline,
    /// It also makes a table that is named after its token. With a notification it cannot be prepared.
    Migration {
        notifies: bool,
    },
}

/// Clients lock their accounts in any order, so some deadlock.
pub(super) struct Payments {
    history: RefCell<History>,
    schema: SchemaLock,
    migrations: RefCell<Vec<Receipt>>,
}

impl Payments {
    pub(super) fn new(schema: SchemaLock) -> Self {
        Payments {
            history: RefCell::default(),
            schema,
            migrations: RefCell::default(),
        }
    }
}

async fn pay(session: &mut Session, way: Way, token: Token, sides: [[i64; 2]; 2]) -> Result<(), Error> {
    session.send("BEGIN").await?;
    let note = "INSERT INTO entries (token, account, amount) VALUES ($1, $2, $3)";
    if let Way::Migration { notifies } = way {
        session.send(&format!("CREATE TABLE paid_{token} (id int)")).await?;
        if notifies {
            session.send("NOTIFY schema").await?;
        }
    }
    match way {
        Way::Steps | Way::Pipeline | Way::Migration { .. } => {
            for [account, amount] in sides {
                session.query(note, &[token, account, amount]).await?;
            }
        }
        Way::Divided => {
            let values = [&[token], sides.as_flattened()].concat();
            session.query(&format!("{note}, ($1, $4, $5)"), &values).await?;
        }
    }
    if matches!(way, Way::Pipeline) {
        return session.pipeline(BOOK, &sides).await;
    }
    for side in sides {
        session.query(BOOK, &side).await?;
    }
    session.commit("COMMIT").await
}

impl Workload for Payments {
    fn name(&self) -> &'static str {
        "payments"
    }

    fn tables(&self) -> String {
        format!(
            "CREATE TABLE accounts (account bigint PRIMARY KEY, balance bigint NOT NULL);
             CREATE TABLE entries (id bigserial PRIMARY KEY, token bigint, account bigint NOT NULL REFERENCES accounts, amount bigint);
             CREATE INDEX ON entries (account);
             INSERT INTO accounts SELECT n, 0 FROM generate_series(0, {ACCOUNTS} - 1) n;"
        )
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('accounts', 'account'), synapse.shard_table('entries', 'account');"
    }

    fn clients(&self) -> &'static [Port] {
        const CLIENTS: [Port; 9] = {
            let mut all = [Port::Writer; 9];
            all[0] = Port::Reader;
            all
        };
        &CLIENTS
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let from = client.random.random_range(0..ACCOUNTS);
            if client.port == Port::Reader || client.random.random_ratio(1, 8) {
                let (call, rows) = client.call(async |session, _| session.query(READ, &[from]).await).await;
                self.history
                    .borrow_mut()
                    .reads
                    .extend(rows.map(|rows| (call, rows.concat())));
                return;
            }
            let to = (from + client.random.random_range(1..ACCOUNTS)) % ACCOUNTS;
            let amount = client.random.random_range(1..100);
            let way = *[Way::Steps, Way::Divided, Way::Pipeline]
                .choose(&mut client.random)
                .unwrap();
            let schema = self
                .schema
                .try_lock()
                .ok()
                .filter(|_| client.random.random_ratio(1, MIGRATION_EVERY));
            let notifies = client.random.random_ratio(1, 4);
            let way = if schema.is_some() {
                Way::Migration { notifies }
            } else {
                way
            };
            let (call, _) = client
                .call(async |session, token| pay(session, way, token, [[from, -amount], [to, amount]]).await)
                .await;
            self.history.borrow_mut().payments.push(call);
            self.migrations
                .borrow_mut()
                .extend(schema.map(|_| Receipt::plain(call)));
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let books = stored(stage).await;
            let mut found = payments::check(&self.history.borrow(), &books);
            // The entries say what has become of a migration whose client does not know.
            let is_stored = |it: &Receipt| books.entries.iter().any(|entry| entry.token == it.call.token);
            let mut migrations = self.migrations.borrow().clone();
            for it in &mut migrations {
                it.call.outcome = if is_stored(it) {
                    Outcome::Committed
                } else {
                    Outcome::Failed
                };
            }
            for node in stage.cluster.names() {
                let tables = stage.rows_on(&node, PAID).await;
                found.extend(receipts::check(
                    &migrations,
                    &Vec::from_iter(tables.iter().map(|row| (row[0], row[1]))),
                ));
            }
            found
        })
    }
}

async fn books(read: impl AsyncFn(&'static str) -> Rows) -> Books {
    let balances = read("SELECT account, balance FROM accounts").await;
    let entries = read("SELECT account, token, amount FROM entries").await;
    let entry = |row: &Vec<i64>| Entry {
        account: row[0],
        token: row[1],
        amount: row[2],
    };
    Books {
        balances: balances.iter().map(|row| (row[0], row[1])).collect(),
        entries: entries.iter().map(entry).collect(),
    }
}

pub(crate) async fn stored(stage: &Stage) -> Books {
    books(async |sql| stage.rows(sql).await).await
}

pub(crate) async fn stored_on(stage: &Stage, node: &str, condition: &str) -> Books {
    books(async |sql| stage.rows_on(node, &format!("{sql} WHERE {condition}")).await).await
}

/// Each row is written in all cells.
#[derive(Default)]
pub(super) struct Notices(RefCell<Vec<Receipt>>);

impl Workload for Notices {
    fn name(&self) -> &'static str {
        "notices"
    }

    fn tables(&self) -> String {
        "CREATE TABLE notices (id bigserial PRIMARY KEY, author bigint);".to_owned()
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.reference_table('notices');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let sql = "INSERT INTO notices (author) VALUES ($1) RETURNING id";
            let receipt = super::claims::claim(client, sql, &[]).await;
            self.0.borrow_mut().push(receipt);
        })
    }

    /// `cell verify` compares the other cells with `main`.
    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let rows = stage.rows_on("n1", "SELECT author, id FROM notices").await;
            receipts::check(
                &self.0.borrow(),
                &Vec::from_iter(rows.iter().map(|row| (row[0], row[1]))),
            )
        })
    }
}
