//! A client makes one call after the other, and counts how they end.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;

use rand::rngs::StdRng;
use tokio_postgres::Error;

use super::session::{Port, Session};
use crate::checks::{Call, Outcome, Token};

/// The calls of one workload.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) committed: u64,
    pub(crate) failed: u64,
    pub(crate) unknown: u64,
    /// By SQLSTATE. One that no failover or deadlock explains has its reason too.
    pub(crate) errors: BTreeMap<String, u64>,
}

pub(crate) struct Client {
    pub(super) port: Port,
    pub(super) random: StdRng,
    /// `None` after an error that has closed it.
    pub(super) session: Option<Session>,
    pub(super) start: Instant,
    /// The last token of any client.
    pub(super) tokens: Rc<Cell<Token>>,
    pub(super) tally: Rc<RefCell<Tally>>,
}

impl Client {
    /// Runs one transaction. Its result is `None` unless it has committed.
    pub(super) async fn call<T>(
        &mut self,
        transaction: impl AsyncFnOnce(&mut Session, Token) -> Result<T, Error>,
    ) -> (Call, Option<T>) {
        let mut session = self.session.take().expect("a client connects before each step");
        self.tokens.update(|token| token + 1);
        let (token, began) = (self.tokens.get(), self.start.elapsed());
        let result = transaction(&mut session, token).await;
        let (ended, error) = (self.start.elapsed(), result.as_ref().err());
        let outcome = session.conclude(error);
        self.tally.borrow_mut().count(outcome, error);
        if error.is_none() || session.send("ROLLBACK").await.is_ok() {
            self.session = Some(session);
        }
        (
            Call {
                token,
                began,
                ended,
                outcome,
            },
            result.ok(),
        )
    }
}

impl Tally {
    fn count(&mut self, outcome: Outcome, error: Option<&Error>) {
        match outcome {
            Outcome::Committed => self.committed += 1,
            Outcome::Failed => self.failed += 1,
            Outcome::Unknown => self.unknown += 1,
        }
        if let Some(error) = error {
            let kind = match error
                .as_db_error()
                .map(|it| (it.code().code(), it.detail().unwrap_or(it.message())))
            {
                None => "closed".to_owned(),
                Some((code, _)) if ["08", "40", "57"].contains(&&code[..2]) => code.to_owned(),
                Some((code, why)) => format!("{code} {}", why.replace(char::is_numeric, "")),
            };
            *self.errors.entry(kind).or_default() += 1;
        }
    }
}
