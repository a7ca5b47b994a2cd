//! Waits until a writer is at a step, and holds it there where that can be done. A kill at random seldom meets one.

use std::time::Duration;

use rustix::process::Signal;
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, Error};

use super::processes::Process;
use crate::stage::Stage;

/// After that the writer is killed wherever it is.
const WAIT_MAX: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(3);
/// Meanwhile further commits come to the same step.
const GATHER: Duration = Duration::from_millis(300);
/// The same for parts. A move says what it waits for after a second.
const GATHER_PARTS: Duration = Duration::from_millis(1_500);
const CAPTURE: &str = "SELECT pid FROM pg_stat_replication WHERE application_name = 'synapsed capture'";

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// Parts are stored, and not decided.
    Stored,
    /// Commits have not left the server.
    Unsent,
    /// The same, from the moment at which a schema change is prepared or commits.
    ChangeUnsent,
    /// A schema change has the turn.
    Turn,
    /// A move is at its switch.
    Switch,
}

/// It keeps the writer at its step until it is dropped.
#[derive(Default)]
pub(super) struct Hold {
    decisions: Option<Client>,
    capture: Option<Process>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.capture.iter().for_each(|it| it.signal(Signal::CONT));
    }
}

impl Hold {
    async fn stop_decisions(&mut self, stage: &Stage) -> Result<(), Error> {
        let Some(decider) = stage.writer(&stage.cells[0]).await else {
            return Ok(());
        };
        let decisions = self.decisions.insert(stage.cluster.try_session(&decider).await?);
        decisions.batch_execute("SELECT pg_advisory_lock(1400456200, 9)").await
    }
}

/// It holds nothing if other faults are in the way.
pub(super) async fn stall(stage: &Stage) -> Hold {
    let mut hold = Hold::default();
    match timeout(WAIT_MAX, hold.stop_decisions(stage)).await {
        Ok(Ok(())) => hold,
        Ok(Err(_)) | Err(_) => Hold::default(),
    }
}

impl Step {
    pub(super) fn of(number: i32, is_main: bool) -> Step {
        let most = if is_main { Step::Unsent } else { Step::Stored };
        let others = [Step::Unsent, Step::ChangeUnsent, Step::Turn, Step::Switch];
        let all = [&[most; 5][..], &others].concat();
        all[usize::try_from(number).unwrap() % all.len()]
    }

    const fn sign(self) -> &'static str {
        match self {
            Step::Stored => "SELECT FROM synapse.parts p JOIN synapse.distributed_transactions USING (id)",
            Step::Unsent => "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'",
            Step::ChangeUnsent => {
                "SELECT FROM pg_prepared_xacts WHERE gid LIKE '% carried'
                 UNION ALL SELECT FROM pg_stat_activity WHERE state = 'active' AND query LIKE 'SELECT synapse.decide_unprepared%'"
            }
            Step::Turn => "SELECT FROM synapse.ddl_state WHERE synapse.is_open(claim)",
            Step::Switch => "SELECT FROM synapse.placement WHERE stage IN ('closed', 'given')",
        }
    }

    /// Also returns why the step was not met. Other faults may be in the way.
    pub(super) async fn meet(self, stage: &Stage, writer: &str) -> (Hold, Result<(), String>) {
        let mut hold = Hold::default();
        let met = match timeout(WAIT_MAX, self.wait(stage, writer, &mut hold)).await {
            Ok(met) => met.map_err(|error| error.to_string()),
            Err(_) => Err("it has not come".to_owned()),
        };
        (hold, met)
    }

    async fn wait(self, stage: &Stage, writer: &str, hold: &mut Hold) -> Result<(), Error> {
        let session = stage.cluster.try_session(writer).await?;
        let capture = session
            .query_typed_opt(CAPTURE, &[])
            .await?
            .and_then(|row| Process::with_id(row.get(0)));
        if matches!(self, Step::Stored) {
            hold.stop_decisions(stage).await?;
        } else if matches!(self, Step::Unsent) {
            hold.capture = capture.inspect(|it| it.signal(Signal::STOP));
        }
        while session.query_typed(self.sign(), &[]).await?.is_empty() {
            sleep(LOOK_EVERY).await;
        }
        if matches!(self, Step::ChangeUnsent) {
            hold.capture = capture.inspect(|it| it.signal(Signal::STOP));
        }
        if hold.decisions.is_some() {
            sleep(GATHER_PARTS).await;
        } else if hold.capture.is_some() {
            sleep(GATHER).await;
        }
        Ok(())
    }
}
