//! `SET CONSTRAINTS … IMMEDIATE` checks the rows of all branches before the client goes on. It may roll back next, and
//! takes silence for success.

use synapse_shard_classify::{Control, Verdict};
use synapse_shard_relay::wire::FromClient;
use synapse_shard_relay::{Flow, Sent};

use crate::branches::ask::{Failure, refusal};
use crate::branches::{Branches, turn_on};
use crate::broadcast;
use crate::coordinator::Task;
use crate::dispatcher::Turn;
use crate::distributed::sync::{self, Begin};
use crate::port::{Cells, Connection, Node};

pub(crate) fn is_check(control: &Control) -> bool {
    matches!(control, Control::Constraints(sql) if sql.ends_with("IMMEDIATE"))
}

/// Whether a text takes its own check back, before the other branches can make it.
pub(crate) fn undoes_check(verdict: &Verdict) -> bool {
    let mut later = verdict.controls.iter().skip_while(|control| !is_check(control));
    later.any(|control| matches!(control, Control::RollbackTo(_)))
}

/// The other branches check before a pipeline goes on. At its end they do so anyway.
pub(crate) fn check_before(turn: &mut Turn<'_>, next: FromClient) -> Sent {
    let is_due = turn.state.distributed().is_some_and(|all| all.is_check_due);
    if !is_due || matches!(next, FromClient::Sync | FromClient::Terminate) || turn.exchange().flow == Flow::Copying {
        return Ok(());
    }
    turn.binding.drain()?;
    Err(turn.pause(Task::CheckConstraints))
}

/// [`Task::CheckConstraints`].
pub(crate) async fn check(branches: &mut Branches<'_, impl Cells>) -> Result<(), Failure> {
    branches.distributed().is_check_due = false;
    branches.park();
    branches.end_clients_exchange().await?;
    let refusal = refusal(catch_up_writers(branches).await)?;
    branches.resume();
    broadcast::go_on(&mut branches.turn(), refusal);
    Ok(())
}

async fn catch_up_writers(branches: &mut Branches<'_, impl Cells>) -> Result<(), Failure> {
    // Deferred triggers may read the settings.
    branches.read_first(Begin::Plain).await?;
    let (asker, mut outcome) = (branches.asker(), Ok(()));
    for branch in branches.connections.parked.iter_mut() {
        let cell = branch.node().cell();
        let turn = &mut turn_on(branches.cells, branch);
        if outcome.is_ok() && turn.distributed().wrote_in(cell) {
            let sql = sync::catch_up(turn);
            outcome = asker.ask_or_cancel(branch, &[&sql]).await.map(drop);
        }
    }
    asker.finish(branches.relay());
    outcome
}
