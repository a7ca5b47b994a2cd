//! Ends sessions of applications that hold the cluster's own advisory locks. Those need no privilege.
//!
//! `engine/setup/sql/locks.sql` says which sessions these are.

use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use synapse_engine_context::shared::UNPOISONED;
use synapse_wal_retry::Failures;
use tokio::time::{Instant, sleep};
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::local::Local;

/// So long a session can hold others up. It is twice that if the lock could be taken for a moment in good faith.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// An operator who looks into a pause still finds its cause.
const SHOWN_FOR: Duration = Duration::from_secs(600);
/// A database that an earlier version has set up lacks it.
const IS_INSTALLED: &str = "SELECT WHERE to_regproc('synapse.end_intruders') IS NOT NULL";
const END: &str = "SELECT process, role::text, key, is_ended FROM synapse.end_intruders($1)";

/// The last holder of a lock that was not its own.
#[derive(Debug)]
struct Intruder {
    warning: String,
    shown_until: Instant,
}

/// Watches the advisory locks, and remembers the last intruder for `status`.
#[derive(Debug, Default)]
pub(crate) struct Intruders {
    last: Mutex<Option<Intruder>>,
}

impl Intruders {
    pub(crate) fn warning(&self) -> Option<String> {
        let last = self.last.lock().expect(UNPOISONED);
        let shown = last.as_ref().filter(|last| Instant::now() < last.shown_until)?;
        Some(shown.warning.clone())
    }

    pub(crate) async fn run(&self, local: &Local) {
        let mut failures = Failures::to("see who holds the cluster's advisory locks").if_lasting();
        loop {
            let Err(error) = self.end_intruders(local, &mut failures).await;
            failures.add(&error);
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn end_intruders(&self, local: &Local, failures: &mut Failures) -> Result<Infallible, Error> {
        while local.rows(IS_INSTALLED, &[]).await?.is_empty() {
            sleep(10 * POLL_INTERVAL).await;
        }
        let mut suspects = Vec::<i32>::new();
        loop {
            sleep(POLL_INTERVAL).await;
            let before = std::mem::take(&mut suspects);
            for row in local.rows(END, &[(&before, Type::INT4_ARRAY)]).await? {
                let (role, key): (Option<&str>, &str) = (row.try_get(1)?, row.try_get(2)?);
                let (warning, shown_for) = match (row.try_get::<_, Option<i32>>(0)?, row.try_get(3)?) {
                    (Some(process), false) => {
                        suspects.push(process);
                        continue;
                    }
                    (Some(process), true) => {
                        let role = role.unwrap_or_default();
                        tracing::warn!(
                            process,
                            role,
                            key,
                            "ended a session that held an advisory lock of the cluster"
                        );
                        (ended(process, role, key), SHOWN_FOR)
                    }
                    (None, _) => (prepared(key), 3 * POLL_INTERVAL),
                };
                let shown_until = Instant::now() + shown_for;
                *self.last.lock().expect(UNPOISONED) = Some(Intruder { warning, shown_until });
            }
            failures.reset();
        }
    }
}

fn ended(process: i32, role: &str, key: &str) -> String {
    format!(
        "process {process} of role {role:?} was ended, because it held the cluster's advisory lock {key}; hint: give the application \
         another key, or lock the role out"
    )
}

fn prepared(key: &str) -> String {
    format!(
        "a prepared transaction holds the cluster's advisory lock {key}; hint: find it in pg_prepared_xacts, and run ROLLBACK PREPARED"
    )
}
