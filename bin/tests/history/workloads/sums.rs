//! Reads of all the accounts of `payments`, in all cells, by each route. Some statements store what they read.

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures_util::future::LocalBoxFuture;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio_postgres::Error;

use super::session::{Rows, Session};
use super::{Client, Port, Workload};
use crate::checks::payments::ACCOUNTS;
use crate::checks::sums::{self, Answer, Way};
use crate::checks::{Call, Violation};
use crate::stage::Stage;

const SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ";

#[derive(Default)]
pub(super) struct Sums(RefCell<Vec<(Call, Answer)>>);

/// Each row is a sum, and the number of accounts in it.
fn statement(way: Way) -> String {
    let (each, total) = ("SELECT balance, 1::bigint FROM accounts", "coalesce(sum(a.balance), 0)");
    match way {
        Way::Pushed => format!("SELECT {total}::bigint, count(*) FROM accounts a"),
        Way::Spread => each.to_owned(),
        Way::Gathered => format!(
            "SELECT {total}::bigint, count(*) FROM accounts a JOIN accounts b ON a.account = {ACCOUNTS} - 1 - b.account"
        ),
        Way::Subquery => format!(
            "SELECT ({total} + (SELECT coalesce(sum(amount), 0) FROM entries))::bigint, count(*) FROM accounts a"
        ),
        Way::Keyed => format!("{each} WHERE account = $1"),
        Way::Copied => {
            "INSERT INTO copies SELECT account, balance FROM accounts RETURNING balance, 1::bigint".to_owned()
        }
        Way::Mirrored => "UPDATE mirrors m SET balance = a.balance FROM accounts a WHERE a.account = m.account
            RETURNING m.balance, 1::bigint"
            .to_owned(),
    }
}

async fn read(session: &mut Session, way: Way) -> Result<Answer, Error> {
    let (sql, mut rows) = (statement(way), Rows::new());
    if way == Way::Keyed {
        for account in 0..ACCOUNTS {
            rows.extend(session.query(&sql, &[account]).await?);
        }
    } else {
        rows = session.query(&sql, &[]).await?;
    }
    Ok(Answer {
        way,
        sum: rows.iter().map(|row| row[0]).sum(),
        count: rows.iter().map(|row| row[1]).sum(),
    })
}

impl Workload for Sums {
    fn name(&self) -> &'static str {
        "sums"
    }

    fn tables(&self) -> String {
        "CREATE TABLE copies (account bigint NOT NULL, balance bigint, id bigserial PRIMARY KEY);
         CREATE TABLE mirrors (account bigint PRIMARY KEY, balance bigint);"
            .to_owned()
            + &format!("INSERT INTO mirrors SELECT n, 0 FROM generate_series(0, {ACCOUNTS} - 1) n;")
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('copies', 'account'), synapse.shard_table('mirrors', 'account');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer, Port::Reader]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let begin = *[None, None, Some("BEGIN"), Some(SNAPSHOT)]
                .choose(&mut client.random)
                .unwrap();
            let all = [
                Way::Pushed,
                Way::Spread,
                Way::Gathered,
                Way::Subquery,
                Way::Copied,
                Way::Mirrored,
            ];
            let known = if client.port == Port::Writer {
                &all[..]
            } else {
                &all[..4]
            };
            let way = *known.choose(&mut client.random).unwrap();
            let (mut ways, mut answers) = (vec![way], Vec::new());
            if begin == Some(SNAPSHOT) {
                // If it is the first, the cells join the transaction one by one.
                ways.insert(client.random.random_range(0..2), Way::Keyed);
            }
            let (call, _) = client
                .call(async |session, _| {
                    if let Some(begin) = begin {
                        session.send(begin).await?;
                    }
                    for way in &ways {
                        answers.push(read(session, *way).await?);
                    }
                    if begin.is_some() {
                        session.send("COMMIT").await?;
                    }
                    Ok(())
                })
                .await;
            self.0.borrow_mut().extend(answers.into_iter().map(|it| (call, it)));
        })
    }

    fn check<'a>(&'a self, _: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let (answers, mut counts) = (self.0.borrow(), BTreeMap::<Way, u64>::new());
            for (_, answer) in answers.iter() {
                *counts.entry(answer.way).or_default() += 1;
            }
            println!("{} sums over cells are read: {counts:?}", answers.len());
            sums::check(&answers)
        })
    }
}
