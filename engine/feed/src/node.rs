//! What the feed uses of this node, and the way to the journals of other nodes.

use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use serde::de::DeserializeOwned;
use synapse_engine_cluster::State;
use synapse_engine_cluster::feeds::{self, Holds};
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::sql;
use synapse_engine_identity::{CellName, Origin};
use synapse_engine_membership::Membership;
use synapse_engine_writer::Writer;
use tokio_postgres::{Client, Row};

use crate::error::Error;
use crate::member::{Parked, Question, Range};
use crate::service::Feeds;

/// A member may have to decode a transaction of gigabytes. The link to a node that is lost ends much sooner.
const READ_MAX: Duration = Duration::from_secs(600);
/// For all else.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) shared: Arc<Shared>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) parked: Parked,
    /// Answers this node's questions to itself.
    pub(crate) own: OnceLock<Weak<Feeds>>,
    pub(crate) idle: Mutex<Option<Client>>,
}

impl Node {
    pub(crate) fn agreed(&self) -> Arc<State> {
        self.membership.state().unwrap_or_default()
    }

    pub(crate) fn holds(&self) -> Holds {
        Holds::of(&self.agreed())
    }

    pub(crate) fn cells(&self) -> Vec<CellName> {
        let agreed = self.agreed();
        let cells = agreed.cells().filter(|(_, members)| members.count() > 0);
        cells.map(|(cell, _)| cell).collect()
    }

    /// The rows of a statement that is run often.
    pub(crate) async fn rows(&self, statement: &str) -> Result<Vec<Row>, Error> {
        let kept = self.idle.lock().expect(UNPOISONED).take();
        let session = match kept.filter(|it| !it.is_closed()) {
            Some(session) => session,
            None => sql::connect(&self.shared, "feed").await?,
        };
        let rows = session.query_typed(statement, &[]).await?;
        *self.idle.lock().expect(UNPOISONED) = Some(session);
        Ok(rows)
    }

    /// Any node may say that. The first reason stays.
    pub(crate) async fn lose(&self, feed: &str, why: &str) -> Result<(), Error> {
        if !self.holds().lost.contains_key(feed) {
            tracing::warn!(feed, why, "a feed is lost");
            self.membership.set(&feeds::lost_setting(feed), None, why).await?;
        }
        Ok(())
    }

    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        to: Origin,
        question: Question,
        patience: Duration,
    ) -> Result<T, Error> {
        let response = match self.own.get().and_then(Weak::upgrade).filter(|_| to == self.shared.me) {
            Some(own) => own.respond(question).await?,
            None => self.membership.request(to, &question, patience).await?,
        };
        Ok(response.read()?)
    }

    pub(crate) async fn ask_writer<T: DeserializeOwned>(
        &self,
        cell: CellName,
        question: Question,
        patience: Duration,
    ) -> Result<T, Error> {
        let writer = self.membership.writer_of(cell).ok_or(Error::NoWriter(cell))?;
        self.ask(writer, question, patience).await
    }

    /// Reads from the cell's writer, or else from another member. One that has joined lately may lack old blocks.
    pub(crate) async fn read<T: DeserializeOwned>(
        &self,
        cell: CellName,
        range: Range,
        question: impl Fn(Range) -> Question,
    ) -> Result<T, Error> {
        let mut members = Vec::from_iter(self.agreed().members(cell).origins());
        let (writer, mut failure) = (
            self.membership.writer_of(cell),
            Error::Pruned(range.origin, range.after),
        );
        members.sort_by_key(|member| Some(*member) != writer);
        for member in members {
            match self.ask(member, question(range), READ_MAX).await {
                Ok(Some(read)) => return Ok(read),
                Ok(None) => {}
                Err(error) => failure = Error::Cell(cell, Box::new(error)),
            }
        }
        Err(failure)
    }
}
