//! Appends to lists, in each way in which a client can send a transaction.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};
use tokio_postgres::Error;

use super::{Client, Port, Workload};
use crate::checks::lists::{self, Isolation, Key, Lists, Transaction};
use crate::checks::{Token, Violation};
use crate::stage::Stage;
use crate::workloads::session::{Rows, Session};

/// How many lists are in use at a time.
const KEYS: Key = 5;
/// After so many writes the oldest list is left, and a new one begins. That keeps lists short.
const WRITES_PER_KEY: i64 = 8;
/// A long reader makes so many reads with a pause after each, so that its transaction spans a failover.
const LONG_READ: (usize, Duration) = (20, Duration::from_millis(100));

#[derive(Clone, Copy)]
enum Way {
    /// Reads first, and waits for each answer.
    Steps,
    Alone,
    Pipeline,
    /// Appends to a third list too, and rolls that back.
    Savepoint,
}

pub(super) struct Appends {
    isolation: Isolation,
    is_sharded: bool,
    writes: Cell<i64>,
    history: RefCell<Vec<Transaction>>,
}

impl Appends {
    pub(super) fn new(isolation: Isolation, is_sharded: bool) -> Appends {
        Appends {
            isolation,
            is_sharded,
            writes: Cell::new(0),
            history: RefCell::default(),
        }
    }

    fn first_key(&self) -> Key {
        self.writes.get() / WRITES_PER_KEY
    }

    fn select(&self, condition: &str) -> String {
        let table = self.name();
        format!(
            "SELECT key, token FROM {table}, unnest(tokens) WITH ORDINALITY u (token, n) {condition} ORDER BY key, n"
        )
    }

    fn append(&self, rows: &str) -> String {
        let table = self.name();
        format!("INSERT INTO {table} AS l VALUES {rows} ON CONFLICT (key) DO UPDATE SET tokens = l.tokens || $1")
    }

    /// One for each statement. Every other range of a sharded table is read key by key, and the rest in all cells.
    async fn read(&self, session: &mut Session, first: Key, last: Key) -> Result<Vec<Lists>, Error> {
        let (condition, ranges) = match self.is_sharded && first % 2 == 0 {
            true => (
                "WHERE key = $1 AND key = $2",
                (first..=last).map(|key| [key, key]).collect(),
            ),
            false => ("WHERE key BETWEEN $1 AND $2", vec![[first, last]]),
        };
        let mut reads = Vec::new();
        for range in ranges {
            let mut lists = gather(&session.query(&self.select(condition), &range).await?);
            for key in range[0]..=range[1] {
                lists.entry(key).or_default();
            }
            reads.push(lists);
        }
        Ok(reads)
    }

    async fn reader(&self, client: &mut Client) -> Transaction {
        let (is_long, mut reads) = (client.random.random_ratio(1, 100), Vec::new());
        let latest =
            async |session: &mut Session| self.read(session, self.first_key() - 1, self.first_key() + KEYS).await;
        let (call, _) = client
            .call(async |session, _| {
                if !is_long {
                    reads.extend(latest(session).await?);
                    return Ok(());
                }
                session.send("BEGIN").await?;
                for _ in 0..LONG_READ.0 {
                    reads.extend(latest(session).await?);
                    tokio::time::sleep(LONG_READ.1).await;
                }
                session.send("COMMIT").await
            })
            .await;
        Transaction {
            call,
            reads,
            appends: Vec::new(),
        }
    }

    async fn writer(&self, client: &mut Client) -> Transaction {
        let (begin, ways) = match self.isolation {
            Isolation::ReadCommitted => ("BEGIN", &[Way::Steps, Way::Alone, Way::Pipeline, Way::Savepoint][..]),
            Isolation::Serializable => (
                "BEGIN ISOLATION LEVEL SERIALIZABLE",
                &[Way::Steps, Way::Steps, Way::Savepoint][..],
            ),
        };
        let way = *ways.choose(&mut client.random).unwrap();
        self.writes.update(|writes| writes + 1);
        let in_use = self.first_key()..self.first_key() + KEYS;
        let read = client.random.random_range(in_use.clone());
        // All lock their lists in the order of the keys, so none deadlock.
        let mut keys = in_use.sample(&mut client.random, 3);
        keys.sort_unstable();
        let (a, undone, b) = (keys[0], keys[1], keys[2]);
        let (append, mut reads) = (self.append("($2, ARRAY[$1])"), Vec::new());
        let (call, _) = client
            .call(async |session, token: Token| {
                match way {
                    Way::Alone => {
                        let both = self.append("($2, ARRAY[$1]), ($3, ARRAY[$1])");
                        return session.alone(&both, &[token, a, b]).await.map(drop);
                    }
                    Way::Pipeline => {
                        session.send(begin).await?;
                        return session.pipeline(&append, &[[token, a], [token, b]]).await;
                    }
                    Way::Steps => {
                        session.send(begin).await?;
                        reads.extend(self.read(session, read, read + 1).await?);
                        session.query(&append, &[token, a]).await?;
                    }
                    Way::Savepoint => {
                        session.send(begin).await?;
                        session.query(&append, &[token, a]).await?;
                        session.send("SAVEPOINT s").await?;
                        session.query(&append, &[token, undone]).await?;
                        session.send("ROLLBACK TO s").await?;
                    }
                }
                session.query(&append, &[token, b]).await?;
                session.commit("COMMIT").await
            })
            .await;
        Transaction {
            call,
            reads,
            appends: vec![a, b],
        }
    }
}

fn gather(rows: &Rows) -> Lists {
    let mut lists = Lists::new();
    for row in rows {
        lists.entry(row[0]).or_default().push(row[1]);
    }
    lists
}

impl Workload for Appends {
    fn name(&self) -> &'static str {
        match self.isolation {
            Isolation::ReadCommitted => "lists",
            Isolation::Serializable => "serializable_lists",
        }
    }

    fn tables(&self) -> String {
        format!(
            "CREATE TABLE {} (key bigint PRIMARY KEY, tokens bigint[] NOT NULL);",
            self.name()
        )
    }

    fn kinds(&self) -> &'static str {
        if self.is_sharded {
            "SELECT synapse.shard_table('lists', 'key');"
        } else {
            ""
        }
    }

    fn clients(&self) -> &'static [Port] {
        match self.isolation {
            Isolation::ReadCommitted => &[
                Port::Writer,
                Port::Writer,
                Port::Writer,
                Port::Reader,
                Port::Reader,
                Port::Reader,
            ],
            Isolation::Serializable => &[Port::Writer; 2],
        }
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let transaction = match client.port {
                Port::Writer => self.writer(client).await,
                Port::Reader => self.reader(client).await,
            };
            self.history.borrow_mut().push(transaction);
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let stored = gather(&stage.rows(&self.select("")).await);
            lists::check(self.isolation, &self.history.borrow(), &stored)
        })
    }
}
