//! Other cells have spare numbers ahead of the sequences of `main`. A reservation must not reach them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use futures_util::future::BoxFuture;
use synapse_engine_context::shared::UNPOISONED;
use tokio_postgres::Client;

use crate::error::Error;

/// Null in the schema of version 0.2.0.
pub(crate) const LENDS: &str = "SELECT (to_jsonb(n) -> 'lends')::bool FROM synapse.node n";

/// Lends the numbers of sequences to other cells.
pub trait Lender: Send + Sync {
    /// Runs on the session that has planned a reservation, before that counts. Returns whether the members have to be told of
    /// new spare numbers.
    fn make_room(
        self: Arc<Self>,
        session: &Client,
    ) -> BoxFuture<'_, Result<bool, Box<dyn std::error::Error + Send + Sync>>>;
}

/// Knows whether the cluster has loans, and has the lender see each reservation.
#[derive(Debug, Default)]
pub struct Loans {
    lender: Mutex<Option<Weak<dyn Lender>>>,
    are_made: AtomicBool,
}

impl Loans {
    /// Registers the lender.
    pub fn made_by(&self, lender: Weak<dyn Lender>) {
        *self.lender.lock().expect(UNPOISONED) = Some(lender);
    }

    /// Asks the database whether `main` lends. `None` if it is too old to know.
    ///
    /// # Errors
    /// When the server cannot be read.
    pub async fn read(&self, session: &Client) -> Result<Option<bool>, Error> {
        let lends: Option<bool> = session.query_typed_one(LENDS, &[]).await?.try_get(0)?;
        self.are_made.fetch_or(lends == Some(true), Ordering::SeqCst);
        Ok(lends)
    }

    /// Whether the database has said so. That does not end.
    #[must_use]
    pub fn are_made(&self) -> bool {
        self.are_made.load(Ordering::SeqCst)
    }

    pub(super) async fn make_room(&self, session: &Client) -> Result<bool, Error> {
        if !self.are_made() {
            return Ok(false);
        }
        let lender = self.lender.lock().expect(UNPOISONED).as_ref().and_then(Weak::upgrade);
        let placed = lender.ok_or(Error::Stopping)?.make_room(session).await;
        placed.map_err(Error::Keeper)
    }
}
