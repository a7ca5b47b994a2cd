//! A text that cannot run as a whole runs statement by statement, in one transaction (decision 44).

use std::sync::Arc;

use synapse_shard_classify::{Effect, Verdict};
use synapse_shard_map::Found;
use synapse_shard_relay::script::{self, Mark};
use synapse_shard_relay::{Arguments, Sent, Stalled, Status};
use synapse_shard_router::Demand;
use synapse_shard_sql::{Claims, NewKeys, Route, Script, ScriptNeed};

use crate::dispatcher::Turn;
use crate::{broadcast, decide, search_path};

/// The script that has to run in the place of a text.
pub(crate) fn due(
    turn: &mut Turn<'_>,
    verdict: &Verdict,
    arguments: &Arguments<'_>,
) -> Result<Option<Arc<Script>>, Stalled> {
    let may_have_one = verdict.route.iter().any(|it| it.script.is_some() || it.is_outdated);
    if !may_have_one || verdict.has_parameters || script::is_running(turn.binding.relay) {
        return Ok(None);
    }
    let route = decide::usable_route(turn, verdict)?;
    let is_due = match route.script.as_ref().map(|script| script.need) {
        None => false,
        Some(ScriptNeed::Always) => true,
        Some(ScriptNeed::WithShards) => turn.state.has_moved_shards(),
        // A schema change has brought its transaction to all cells, also to those without shards.
        Some(ScriptNeed::ByRoute) if !turn.state.has_moved_shards() && turn.state.first_branch().is_none() => false,
        Some(ScriptNeed::ByRoute) => is_refused(turn, &route, verdict, arguments)?,
    };
    Ok(route.script.clone().filter(|_| is_due))
}

/// Whether a text with several statements may fail where each by itself would not.
fn is_refused(
    turn: &mut Turn<'_>,
    route: &Route,
    verdict: &Verdict,
    arguments: &Arguments<'_>,
) -> Result<bool, Stalled> {
    search_path::know(turn, route)?;
    let values = decide::values_of(turn.binding.relay, arguments);
    let needs = Demand::of(route, &values, turn.state.path.needs(route)).needs;
    let commits_unseen = verdict.effect == Effect::Unknown && route.body.is_none();
    let needs_coordinator = turn.state.first_branch().is_some() || matches!(route.claims, Claims::Given | Claims::All);
    Ok(matches!(turn.state.find(needs), Found::Several(..))
        || commits_unseen && needs_coordinator
        || route.new_keys != NewKeys::None
        || route.upsert.is_some()
        || route.has_tables && turn.distributed().broadcasting.has_new_meanings)
}

/// A server would open a block for these statements, and end it with the text.
pub(crate) fn pass_mark(turn: &mut Turn<'_>, mark: Mark) -> Sent {
    script::pass_mark(&mut turn.binding, mark)?;
    if mark.needs_block() && turn.exchange().block == Status::Idle {
        broadcast::open_block(turn);
    }
    Ok(())
}
