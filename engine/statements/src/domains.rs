//! The law **what the writer has committed, a peer can apply**, for values that break a `NOT VALID` constraint of their domain.
//!
//! A server checks such a value when it reads its text, and not when it copies it. A pause of those checks changes the catalogue, so
//! only a transaction that has failed at one is repeated with it.

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::error::{Error, Result};
use crate::session::Session;
use crate::transaction::Transaction;

/// The schema of version 0.2.0 lacks the function.
const MAY_PAUSE: &str =
    "SELECT WHERE has_function_privilege(to_regprocedure('synapse.pause_domain_checks(boolean)'), 'EXECUTE')";
pub(crate) const PAUSE: &str = "SELECT synapse.pause_domain_checks(true)";
pub(crate) const RESUME: &str = "SELECT synapse.pause_domain_checks(false)";

/// Whether the next transaction of a session has those checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DomainChecks {
    Always,
    On,
    /// Until it has committed.
    Paused,
}

impl DomainChecks {
    pub(crate) async fn read(client: &Client) -> Result<Self> {
        let found = client.query_typed(MAY_PAUSE, &[]).await;
        match found.map_err(Error::doing("set up an apply session"))?.is_empty() {
            true => Ok(DomainChecks::Always),
            false => Ok(DomainChecks::On),
        }
    }
}

impl Session {
    /// If a check of a domain has caused this error, its next transaction leaves out those that are `NOT VALID`. Returns whether
    /// that is new.
    pub fn pauses_domain_checks_for(&mut self, error: &Error) -> bool {
        let refusal = error.refusal().filter(|it| it.table.is_none());
        let is_due = self.domain_checks == DomainChecks::On
            && refusal.is_some_and(|it| it.code() == SqlState::CHECK_VIOLATION.code());
        if is_due {
            self.domain_checks = DomainChecks::Paused;
        }
        is_due
    }
}

impl Transaction<'_> {
    /// Runs [`PAUSE`] or [`RESUME`], if the session wants that.
    pub(crate) async fn switch_domain_checks(&mut self, sql: &str) -> Result<()> {
        if self.session.domain_checks == DomainChecks::Paused {
            self.run_batch("switch the checks of domains", sql).await?;
        }
        Ok(())
    }
}
