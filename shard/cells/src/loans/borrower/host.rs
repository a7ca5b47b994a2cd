//! Gives the protocol of loans this cell's server, and the way to `main`. Nothing is decided here.

use std::time::Duration;

use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::CellName;
use synapse_shard_map::{Block, Borrowing, Loan, Set, Spare, SpareId, Stock, Want};
use tokio::time::{Instant, sleep};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use super::CellBorrower;
use crate::error::Error;
use crate::loans::lender::spare;
use crate::messages::OfWriter;
use crate::node::Parameters;

/// `main` counts as down after half of `failover-after`, or within these bounds.
const PATIENCE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// Statements may begin for so long after a loan was asked for, so that ids follow time within a second.
const TAKE: &str = "SELECT ARRAY(SELECT passed FROM unnest($1, $2, $3, $4, $5) AS l (name, after, upto, is_exact, is_spare), \
    synapse.take_loan(name, after, upto, is_spare, $6::timestamptz, CASE WHEN is_exact THEN interval '0' ELSE '800 ms' END) \
    AS passed WHERE passed IS NOT NULL)";

pub(super) struct Host<'a> {
    pub(super) borrower: &'a CellBorrower,
    /// The session that has read the requests, and the server's time then.
    pub(super) serving: Option<(&'a Client, &'a str)>,
}

impl<'a> Host<'a> {
    pub(super) fn of(borrower: &'a CellBorrower) -> Self {
        Host {
            borrower,
            serving: None,
        }
    }

    fn patience(&self) -> Duration {
        let endpoint = self.borrower.node.shared.config.endpoint.as_ref();
        let half = endpoint.map_or(PATIENCE.0, |endpoint| endpoint.failover_after / 2);
        half.clamp(PATIENCE.0, PATIENCE.1)
    }

    /// One statement, in a transaction that a quorum has when it returns. That proves the term, so it always writes.
    async fn commit(&self, sql: &str, parameters: &Parameters<'_>) -> Result<Vec<Row>, Error> {
        let CellBorrower { node, tenure, .. } = self.borrower;
        let session = node.session().await?;
        let committed = async {
            let id: u32 = rand::random();
            let begin = format!(
                "BEGIN; INSERT INTO synapse.spares VALUES ({id}, '', 0, 0, true); DELETE FROM synapse.spares WHERE id = {id}"
            );
            session.batch_execute(&begin).await?;
            let rows = session.query_typed(sql, parameters).await?;
            tenure.commit(&session).await?;
            Ok(rows)
        };
        let rows = node.briefly(committed).await?;
        node.keep(session);
        Ok(rows)
    }
}

fn ids(ids: &[SpareId]) -> Vec<i64> {
    ids.iter().map(|id| id.0).collect()
}

impl Borrowing for Host<'_> {
    type Error = Error;
    type Name = String;

    async fn borrow(&self, wants: &[Want<String>]) -> Result<Vec<Option<Block>>, Error> {
        if let Some(why) = self.borrower.recent_failure() {
            return Err(Error::Obstacle(why));
        }
        let (node, question) = (&self.borrower.node, OfWriter::Lend(wants.to_vec()));
        let blocks = node.ask_cell(CellName::MAIN, question, self.patience()).await;
        let failure = blocks.as_ref().err().map(|error| (Instant::now(), error.to_string()));
        *self.borrower.failure.lock().expect(UNPOISONED) = failure;
        blocks
    }

    /// It takes two reservations and a recall. An answer that comes too late is lost, and the next would be as late. So it waits
    /// for as long as `main` shows that it is there.
    async fn ask_for_spares(&self, had: Vec<(String, Option<SpareId>)>) -> Result<Vec<Stock<String>>, Error> {
        let (node, limit) = (
            &self.borrower.node,
            PATIENCE.1 + Duration::from_millis(had.len() as u64),
        );
        let falls_silent = async {
            loop {
                sleep(self.patience() / 4).await;
                let nothing = OfWriter::Lend(Vec::new());
                let _: Vec<Option<Block>> = node.ask_cell(CellName::MAIN, nothing, self.patience()).await?;
            }
        };
        tokio::select! {
            answer = node.ask_cell(CellName::MAIN, OfWriter::Spares(had), limit) => answer,
            error = falls_silent => error,
        }
    }

    async fn take(&self, loans: &[Loan<String>]) -> Result<Vec<SpareId>, Error> {
        let (session, since) = self.serving.expect("only requests get loans");
        let names = Vec::from_iter(loans.iter().map(|loan| &loan.name));
        let numbers = |of: fn(Block) -> i64| Vec::from_iter(loans.iter().map(|loan| of(loan.numbers)));
        let flags = |of: fn(&Loan<String>) -> bool| Vec::from_iter(loans.iter().map(of));
        let parameters = [
            (&names as _, Type::TEXT_ARRAY),
            (&numbers(|block| block.after) as _, Type::INT8_ARRAY),
            (&numbers(|block| block.upto) as _, Type::INT8_ARRAY),
            (&flags(|loan| loan.is_exact) as _, Type::BOOL_ARRAY),
            (&flags(|loan| loan.is_spare) as _, Type::BOOL_ARRAY),
            (&since as _, Type::TEXT),
        ];
        let passed: Vec<i64> = session.query_typed_one(TAKE, &parameters).await?.try_get(0)?;
        if !passed.is_empty() {
            self.borrower.spares_due.notify_one();
        }
        Ok(passed.into_iter().map(SpareId).collect())
    }

    async fn end_blocks(&self, names: Option<&[String]>) -> Result<(), Error> {
        let (sql, node) = ("SELECT synapse.end_blocks($1)", &self.borrower.node);
        node.read(sql, &[(&names, Type::TEXT_ARRAY)]).await.map(drop)
    }

    async fn hear_set(&self, name: &String, set: Set) -> Result<Option<i64>, Error> {
        // It counts also if the rest fails.
        self.end_blocks(Some(std::slice::from_ref(name))).await?;
        let parameters = [
            (name as _, Type::TEXT),
            (&set.again.after as _, Type::INT8),
            (&set.again.upto as _, Type::INT8),
            (&set.is_back as _, Type::BOOL),
        ];
        let sql = "SELECT synapse.hear_setval($1, $2, $3, $4)";
        self.borrower.node.value(sql, &parameters).await
    }

    async fn spares(&self) -> Result<Vec<Stock<String>>, Error> {
        let stock = |row: &Row| Ok((row.try_get(0)?, spare(row, 1)?));
        let rows = self.borrower.node.rows("SELECT * FROM synapse.wanted_spares()", &[]);
        rows.await?.iter().map(stock).collect()
    }

    async fn replace_spares(&self, gone: &[SpareId], new: &[(String, Spare)]) -> Result<(), Error> {
        let names = Vec::from_iter(new.iter().map(|(name, _)| name));
        let numbers = |of: fn(&Spare) -> i64| Vec::from_iter(new.iter().map(|(_, spare)| of(spare)));
        let parameters = [
            (&ids(gone) as _, Type::INT8_ARRAY),
            (&names as _, Type::TEXT_ARRAY),
            (&numbers(|spare| spare.id.0) as _, Type::INT8_ARRAY),
            (&numbers(|spare| spare.numbers.after) as _, Type::INT8_ARRAY),
            (&numbers(|spare| spare.numbers.upto) as _, Type::INT8_ARRAY),
        ];
        let sql = "SELECT synapse.replace_spares($1, $2, $3, $4, $5)";
        self.commit(sql, &parameters).await.map(drop)
    }

    async fn use_spares(&self, blocks: &[(SpareId, Block)]) -> Result<Vec<SpareId>, Error> {
        let (ids, afters, uptos): (Vec<_>, Vec<_>, Vec<_>) =
            blocks.iter().map(|(id, it)| (id.0, it.after, it.upto)).collect();
        let parameters = [&ids, &afters, &uptos].map(|numbers| (numbers as _, Type::INT8_ARRAY));
        let sql = "SELECT id FROM unnest($1, $2, $3) AS b (id, after, upto) WHERE synapse.use_spare(id, after, upto)";
        let rows = self.commit(sql, &parameters).await;
        self.borrower.spares_due.notify_one();
        rows?.iter().map(|row| Ok(SpareId(row.try_get(0)?))).collect()
    }

    async fn give_up_spares(&self, which: Option<(&[SpareId], &[String])>) -> Result<Vec<SpareId>, Error> {
        let (which, names) = which.map(|(which, names)| (ids(which), names)).unzip();
        let parameters = [(&which as _, Type::INT8_ARRAY), (&names as _, Type::TEXT_ARRAY)];
        let rows = self
            .commit("SELECT synapse.give_up_spares($1, $2)", &parameters)
            .await?;
        rows.iter().map(|row| Ok(SpareId(row.try_get(0)?))).collect()
    }
}
