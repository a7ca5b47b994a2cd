//! Whether a text has been short so far, and the plan that it runs by while the schema stays the same.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use synapse_shard_planner::{Ending, Plan, Reading, Site};

use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::lock;
use crate::multi_cell::{Query, plans};
use crate::port::{Cells, Connection, Host};

/// A longer query gains little, and would lose much by another try.
const SHORT_MAX: Duration = Duration::from_millis(100);
/// After a run that was not short, so many short ones go the usual way.
const RUNS_AFTER_FAILURE: u32 = 100;
/// The server is asked again what the names mean, because a change of a role's memberships is no change of the schema.
const PLAN_AGE_MAX: Duration = Duration::from_secs(1);

/// Of one text, for the sessions that read it alike, on one server's schema.
pub(crate) struct History(Mutex<State>);

struct State {
    /// So many runs in a transaction have to be short before the next goes without one.
    awaited_runs: u32,
    /// With the time at which it was made.
    ready: Option<(Arc<Ready>, Duration)>,
}

/// A plan that the cells can answer in one statement each.
pub(super) struct Ready {
    pub(super) plan: Arc<Plan>,
    /// The server's messages that describe the text.
    pub(super) description: Vec<u8>,
}

impl History {
    pub(super) fn new() -> Self {
        History(Mutex::new(State {
            awaited_runs: 1,
            ready: None,
        }))
    }

    pub(super) fn is_short(&self) -> bool {
        lock(&self.0).awaited_runs == 0
    }

    /// The text has run in a transaction.
    pub(crate) fn has_run(&self, took: Duration) {
        let runs = &mut lock(&self.0).awaited_runs;
        *runs = runs.saturating_sub((took <= SHORT_MAX).into());
    }

    /// The text has run without one.
    pub(super) fn has_run_alone(&self, took: Duration) {
        let runs = &mut lock(&self.0).awaited_runs;
        *runs = (*runs).max((took > SHORT_MAX).into());
    }

    /// The text has turned out to need a transaction.
    pub(super) fn has_failed(&self) {
        lock(&self.0).awaited_runs = RUNS_AFTER_FAILURE;
    }

    /// `None` if the plan needs a transaction.
    pub(super) async fn ready(
        &self,
        branches: &mut Branches<'_, impl Cells>,
        query: &Query,
    ) -> Result<Option<Arc<Ready>>, Failure> {
        let (now, known) = (branches.host.now(), lock(&self.0).ready.clone());
        if let Some((ready, _)) = known.filter(|(_, made)| now.saturating_sub(*made) < PLAN_AGE_MAX) {
            return Ok(Some(ready));
        }
        let ready = Box::pin(plan(branches, query)).await?.map(Arc::new);
        lock(&self.0).ready = ready.clone().map(|ready| (ready, now));
        Ok(ready)
    }
}

/// The planner needs savepoints, so it has a block of its own.
async fn plan(branches: &mut Branches<'_, impl Cells>, query: &Query) -> Result<Option<Ready>, Failure> {
    branches.connections.active.backend().ask("BEGIN");
    let run = plans::plan(branches, query.clone(), Reading::InCells).await;
    if matches!(run, Ok(_) | Err(Failure::Refused(_)))
        && (branches.asker().end(branches.connections.active, "ROLLBACK").await).is_some()
    {
        return Err(Failure::Lost);
    }
    let run = run?;
    Ok(has_one_step(&run.plan).then_some(Ready {
        plan: run.plan,
        description: run.description,
    }))
}

/// Whether each cell answers by itself, and needs nothing that a transaction would give it.
fn has_one_step(plan: &Plan) -> bool {
    let are_first = |fragments: &[synapse_shard_planner::Fragment]| {
        let mut all = fragments.iter();
        all.all(|fragment| fragment.stage == 0 && fragment.site != Site::Session)
    };
    let has_one_step = match plan.ending {
        Ending::Rows(_) => plan.fragments.is_empty(),
        Ending::Statement => !plan.fragments.is_empty() && are_first(&plan.fragments),
        Ending::Copy(_) | Ending::Write => false,
    };
    let only_reads = !plan.locks && !plan.is_write && !plan.is_prepared && plan.explain.is_none();
    has_one_step && only_reads && plan.route.main.is_none() && !plan.rules.contains(&"one_clock")
}
