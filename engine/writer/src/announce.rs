//! Tells endpoints of new code before it commits. So no statement counts as clean by a catalogue that lacks code which it ran.
//!
//! `engine/setup/sql/code.sql` is the server's side.

use std::time::Duration;

use synapse_engine_local::error::Error;
use synapse_engine_local::sql;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::Writer;

/// An endpoint that hangs must not hold up migrations. The transaction itself waits for three seconds.
const HEARING_MAX: Duration = Duration::from_secs(2);
/// A database that version 0.1.0 has set up lacks it.
const IS_INSTALLED: &str = "SELECT WHERE to_regproc('synapse.await_code') IS NOT NULL";

/// What the endpoints have been told, and have confirmed.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    count: u64,
    is_open: bool,
    /// The last number that each endpoint has confirmed.
    heard: Vec<watch::Receiver<u64>>,
}

impl Announcements {
    /// The number of the announcement that holds, or 0.
    pub(crate) fn open(&self) -> u64 {
        if self.is_open { self.count } else { 0 }
    }

    /// Where an endpoint's confirmations go. None is awaited before the first, because version 0.1.0 sends none.
    pub(crate) fn listener(&mut self) -> watch::Sender<u64> {
        let (heard, awaited) = watch::channel(u64::MAX);
        self.heard.retain(|it| it.has_changed().is_ok());
        self.heard.push(awaited);
        heard
    }
}

/// The session whose lock keeps new code from committing.
pub(crate) struct Announcer {
    session: Client,
    holds_lock: bool,
}

impl Announcer {
    pub(crate) async fn connect(writer: &Writer) -> Result<Option<Self>, Error> {
        if writer.session().await?.query_typed(IS_INSTALLED, &[]).await?.is_empty() {
            return Ok(None);
        }
        Ok(Some(Announcer {
            session: sql::connect(&writer.shared, "new code").await?,
            holds_lock: false,
        }))
    }

    pub(crate) fn holds_lock(&self) -> bool {
        self.holds_lock
    }

    /// Returns within a quarter of a second, and says whether the announced transactions have just ended.
    pub(crate) async fn step(&mut self, writer: &Writer) -> Result<bool, Error> {
        let was = [(&!self.holds_lock as _, Type::BOOL)];
        let row = self.session.query_typed_one("SELECT synapse.await_code($1)", &was);
        let is_changing: bool = row.await?.try_get(0)?;
        if is_changing && self.holds_lock {
            writer.announce_code().await;
            self.session.batch_execute("SELECT pg_advisory_unlock_all()").await?;
        }
        Ok(!std::mem::replace(&mut self.holds_lock, !is_changing) && !is_changing)
    }
}

impl Writer {
    /// Returns when the endpoints know that their catalogue proves nothing.
    pub(crate) async fn announce_code(&self) {
        let (number, endpoints) = {
            let all = &mut self.state().announcements;
            (all.count, all.is_open) = (all.count + 1, true);
            (all.count, all.heard.clone())
        };
        self.changed.send_replace(());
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
    pub(crate) fn end_announcement(&self) {
        if std::mem::take(&mut self.state().announcements.is_open) {
            self.changed.send_replace(());
        }
    }
}
