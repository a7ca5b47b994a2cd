//! Rows that go from owner to owner in one transaction, with their children, and statements that name them only by their primary key.

use std::cell::RefCell;

use futures_util::future::LocalBoxFuture;
use rand::RngExt;
use tokio_postgres::Error;

use super::session::Session;
use super::{Client, Port, Workload};
use crate::checks::{Kind, Token, Violation};
use crate::stage::Stage;

const SEATS: i64 = 3;
const READS: [&str; 2] = [
    "SELECT count(*) FROM seats WHERE seat = $1",
    "SELECT count(*) FROM cushions WHERE seat = $1",
];
const HAND_OVER: &str = "UPDATE seats SET owner = $2 WHERE seat = $1";

/// Each seat has one row and one cushion at all times.
#[derive(Default)]
pub(super) struct Seats(RefCell<Vec<Violation>>);

/// Like one server, it finds no row if another client takes the seat meanwhile.
async fn take(session: &mut Session, seat: i64, owner: Token) -> Result<(), Error> {
    session.send("BEGIN").await?;
    let leave = "DELETE FROM seats WHERE seat = $1 RETURNING seat";
    if !session.query(leave, &[seat]).await?.is_empty() {
        session
            .query("INSERT INTO seats VALUES ($1, $2)", &[seat, owner])
            .await?;
        session.query("INSERT INTO cushions VALUES ($1)", &[seat]).await?;
    }
    session.commit("COMMIT").await
}

async fn read(session: &mut Session, begin: &str, seat: i64) -> Result<Vec<i64>, Error> {
    session.send(begin).await?;
    let mut counts = session.query(READS[0], &[seat]).await?.concat();
    counts.extend(session.query(READS[1], &[(seat + 1) % SEATS]).await?.concat());
    if !begin.is_empty() {
        session.send("COMMIT").await?;
    }
    Ok(counts)
}

impl Workload for Seats {
    fn name(&self) -> &'static str {
        "seats"
    }

    fn tables(&self) -> String {
        format!(
            "CREATE TABLE seats (seat bigint PRIMARY KEY, owner bigint NOT NULL);
             INSERT INTO seats SELECT n, n FROM generate_series(0, {SEATS} - 1) n;
             CREATE TABLE cushions (seat bigint PRIMARY KEY REFERENCES seats ON DELETE CASCADE);
             INSERT INTO cushions SELECT seat FROM seats;"
        )
    }

    fn kinds(&self) -> &'static str {
        "SELECT synapse.shard_table('seats', 'owner'), synapse.shard_child('cushions', 'seat');"
    }

    fn clients(&self) -> &'static [Port] {
        &[Port::Writer; 2]
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let (seat, begins) = (
                client.random.random_range(0..SEATS),
                ["", "BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"],
            );
            let Some(begin) = begins.get(client.random.random_range(0..=begins.len())) else {
                let updates = client.random.random();
                let change = async |session: &mut Session, token| match updates {
                    true => session.alone(HAND_OVER, &[seat, token]).await.map(drop),
                    false => take(session, seat, token).await,
                };
                client.call(change).await;
                return;
            };
            let (call, counts) = client.call(async |session, _| read(session, begin, seat).await).await;
            let wrong = counts.filter(|counts| counts != &[1, 1]);
            let violation =
                |counts| Kind::WrongCount.of(format!("{call:?} has counted {counts:?} from seat {seat} on"));
            self.0.borrow_mut().extend(wrong.map(violation));
        })
    }

    fn check<'a>(&'a self, stage: &'a Stage) -> LocalBoxFuture<'a, Vec<Violation>> {
        Box::pin(async move {
            let stored = stage
                .pairs("SELECT seat, owner FROM seats JOIN cushions USING (seat)")
                .await;
            let mut seats = Vec::from_iter(stored.iter().map(|it| it.0));
            seats.sort_unstable();
            let is_wrong = seats != Vec::from_iter(0..SEATS);
            let mut found = self.0.take();
            found.extend(is_wrong.then(|| Kind::WrongCount.of(format!("the stored seats are {seats:?}"))));
            found
        })
    }
}
