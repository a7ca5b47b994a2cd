//! Tells endpoints of new code before it commits. So no statement counts as clean by a catalogue that lacks code which it ran.
//!
//! `engine/setup/sql/code.sql` is the server's side.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::sql;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::gates::Gates;
use crate::host::FailoverHost;
use crate::local::Local;

/// An endpoint that hangs must not hold up migrations. The transaction itself waits for three seconds.
const HEARING_MAX: Duration = Duration::from_secs(2);
/// A database that version 0.1.0 has set up lacks the function.
const IS_INSTALLED: &str = "SELECT WHERE to_regproc('synapse.await_code') IS NOT NULL";

/// What a report says of the catalogue.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Announced {
    /// Changes with all that endpoints know of the catalogue.
    pub(crate) catalog: u64,
    /// Changes with the functions, and with what calls them.
    pub(crate) code: u64,
    /// The number of the announcement that holds, or 0.
    pub(crate) open: u64,
}

/// One lock has all of it: a report must not have the end of an announcement, and the versions from before it.
#[derive(Debug, Default)]
struct State {
    announced: Announced,
    count: u64,
    /// The last number that each endpoint has confirmed.
    heard: Vec<watch::Receiver<u64>>,
}

/// The session whose lock keeps new code from committing.
pub(crate) struct Announcer {
    session: Client,
    holds_lock: bool,
}

impl Announcer {
    pub(crate) async fn connect(local: &Local) -> Result<Option<Self>, Error> {
        if local.rows(IS_INSTALLED, &[]).await?.is_empty() {
            return Ok(None);
        }
        Ok(Some(Announcer {
            session: sql::connect(&local.shared, "new code").await?,
            holds_lock: false,
        }))
    }

    pub(crate) fn holds_lock(&self) -> bool {
        self.holds_lock
    }

    /// Returns within a quarter of a second, and says whether the announced transactions have just ended.
    pub(crate) async fn step(&mut self, host: &FailoverHost) -> Result<bool, Error> {
        let was = [(&!self.holds_lock as _, Type::BOOL)];
        let row = self.session.query_typed_one("SELECT synapse.await_code($1)", &was);
        let is_changing: bool = row.await?.try_get(0)?;
        if is_changing && self.holds_lock {
            host.announcements.begin(&host.local.gates).await;
            self.session.batch_execute("SELECT pg_advisory_unlock_all()").await?;
        }
        Ok(!std::mem::replace(&mut self.holds_lock, !is_changing) && !is_changing)
    }
}

/// What the endpoints have been told, and have confirmed.
#[derive(Debug, Default)]
pub(crate) struct Announcements(Mutex<State>);

impl Announcements {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect(UNPOISONED)
    }

    pub(crate) fn announced(&self) -> Announced {
        self.state().announced
    }

    /// Where an endpoint's confirmations go. None is awaited before the first, because version 0.1.0 sends none.
    pub(crate) fn listener(&self) -> watch::Sender<u64> {
        let ((heard, awaited), mut state) = (watch::channel(u64::MAX), self.state());
        state.heard.retain(|endpoint| endpoint.has_changed().is_ok());
        state.heard.push(awaited);
        heard
    }

    /// Only a change of the code is reported at once.
    pub(super) fn set_versions(&self, gates: &Gates, catalog: u64, code: u64) {
        let announced = &mut self.state().announced;
        announced.catalog = catalog;
        if std::mem::replace(&mut announced.code, code) != code {
            gates.announce();
        }
    }

    /// Returns when the endpoints know that their catalogue proves nothing.
    pub(crate) async fn begin(&self, gates: &Gates) {
        let (number, endpoints) = {
            let mut state = self.state();
            state.count += 1;
            state.announced.open = state.count;
            (state.count, state.heard.clone())
        };
        gates.announce();
        let heard = async {
            for mut endpoint in endpoints {
                // An endpoint that has left has lost its server connections.
                drop(endpoint.wait_for(|heard| *heard >= number).await);
            }
        };
        if timeout(HEARING_MAX, heard).await.is_err() {
            tracing::warn!("an endpoint has not confirmed that it knows of a schema change");
        }
    }

    /// The catalogue's versions were read under the lock.
    pub(crate) fn end(&self, gates: &Gates) {
        if std::mem::take(&mut self.state().announced.open) != 0 {
            gates.announce();
        }
    }
}
