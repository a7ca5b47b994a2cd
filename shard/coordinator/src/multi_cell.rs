//! A statement that needs several cells (decision 33). The coordinator has it planned, and its fragments answered.
//!
//! Then either a final query takes the place of the client's statement, in the client's own portal. Or each cell has a portal, whose
//! rows the coordinator streams. In that case the client's statement is only bound, so that it is described as on one server.
//!
//! ```text
//! plans: describe, ask for meanings, plan -> snapshots: bind in each cell until they agree -> stages: gather -> final query, or stream
//! ```
//!
//! A query outside of a block that has been [`short`] before takes fewer steps.

mod explain;
pub(crate) mod locks;
pub(crate) mod plans;
mod recent;
pub(crate) mod retries;
pub(crate) mod run;
pub(crate) mod short;
pub(crate) mod snapshots;
mod stages;
pub(crate) mod stream;
mod write;

use std::sync::Arc;

use synapse_shard_classify::{Cache, Control, Effect, SessionEffect, Suspicion, Verdict};
use synapse_shard_map::{Found, Needs, ShardSet};
use synapse_shard_planner::{Ending, Plan};
use synapse_shard_relay::{
    Arguments, Bound, NO_ARGUMENTS, Problem, Results, Room, Sent, Shape, Stalled, Status, effects, inspect,
};
use synapse_shard_sql::{Claims, Obstacle, Route};

use crate::checks::Check;
use crate::coordinator::Task;
use crate::decide::Routed;
use crate::dispatcher::Turn;
use crate::routing::EVERYTHING;
use crate::{broadcast, checks, claims, decide, defaults, distributed, split};

/// What comes before and after a query of many gathered rows is planned.
const PLAN_FOR_ROWS: [&str; 2] = [
    "SELECT synapse.plan_for_rows(true)",
    "SELECT synapse.plan_for_rows(false)",
];

/// What the client has sent.
#[derive(Clone, Debug)]
pub(crate) struct Query {
    bound: Bound,
    verdict: Arc<Verdict>,
    /// `None` for a simple query.
    portal: Option<Box<[u8]>>,
    /// The description by which the client will read its rows.
    shape: Option<Shape>,
}

impl Query {
    /// Corrects its verdict by what only its plan shows.
    fn follow(&mut self, plan: &Plan) {
        // The server has read the code that the catalogue lacks.
        let is_opaque = |effect: &SessionEffect| matches!(effect, SessionEffect::Inspect(Suspicion::Opaque, _));
        if plan.has_new_meanings
            && plan.ending != Ending::Statement
            && !self.verdict.takes_lock
            && self.verdict.session_effects.iter().any(is_opaque)
        {
            let verdict = Arc::make_mut(&mut self.verdict);
            (verdict.session_effects).retain(|effect| {
                !matches!(
                    effect,
                    SessionEffect::Pins
                        | SessionEffect::ChangesRoles
                        | SessionEffect::Inspect(Suspicion::Opaque | Suspicion::Sets, _)
                )
            });
            (verdict.controls).retain(|control| !matches!(control, Control::SetsByCode(_)));
        }
        if plan.is_prepared
            && let Some(route) = &mut Arc::make_mut(&mut self.verdict).route
        {
            Arc::make_mut(route).defaults.clone_from(&plan.defaults);
        }
        if (plan.offers_rows || plan.has_new_meanings)
            && let Some(route) = &mut Arc::make_mut(&mut self.verdict).route
        {
            let route = Arc::make_mut(route);
            route.offers_rows |= plan.offers_rows;
            route.claims = route.claims.max(if plan.has_new_meanings {
                Claims::All
            } else {
                Claims::Given
            });
        }
    }
}

/// What the coordinator has made of the message at the cursor.
#[derive(Clone, Debug)]
pub(crate) enum Answered {
    /// This runs in its place.
    Final(Arc<FinalQuery>),
    /// The cells have their portals.
    Bound,
    /// The client has its rows, and gets this command tag. Without one there are more.
    Rows(Option<String>),
}

/// The statement that takes the place of the client's.
#[derive(Debug)]
pub(crate) struct FinalQuery {
    /// With the rows of the fragments.
    bound: Bound,
    /// The memory of those rows.
    room: Arc<Room>,
    /// For a query that names no table any more: the verdict on the client's, and a name because of which it needs `main`. Any
    /// other statement is judged and routed as the client's would be.
    read: Option<(Arc<Verdict>, Option<String>)>,
    /// Whether it is planned between the two calls of [`PLAN_FOR_ROWS`].
    has_many_rows: bool,
}

/// Whether a transaction has said that it will read all cells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Reads {
    #[default]
    Unknown,
    /// The transaction is that of `pg_dump`, which says so too late, or one of its session has failed for that. The
    /// coordinator has had [`Task::Snapshots`], and may have left it undone.
    Guessed,
    Announced,
    /// The coordinator has had [`Task::Snapshots`].
    Prepared,
}

/// Has all cells take their snapshots with the first query of a transaction that will read them.
///
/// A lock takes no snapshot, so this waits for the next query. `pg_dump` reads `pg_class` before it locks. Vacuum changes that in
/// place, so a repeat from there would give other answers.
pub(crate) fn expect_reads(turn: &mut Turn<'_>, route: &Route) -> Sent {
    let (reads, is_query) = (turn.distributed().reads, route.crossing.is_some());
    let is_expected = turn.state.reads_expected > 0
        && turn.exchange().block == Status::InBlock
        && turn.state.first_branch().is_none();
    let is_dump = || turn.binding.relay.reported("application_name") == Some(b"pg_dump");
    let next = match reads {
        Reads::Unknown | Reads::Guessed if route.announces_reads => {
            turn.distributed().reads = Reads::Announced;
            return Ok(());
        }
        Reads::Unknown if is_query && (is_expected || is_dump()) => Reads::Guessed,
        Reads::Announced if is_query => Reads::Prepared,
        Reads::Unknown | Reads::Guessed | Reads::Announced | Reads::Prepared => return Ok(()),
    };
    turn.binding.drain()?;
    turn.distributed().reads = next;
    turn.state.reads_expected -= u16::from(is_expected);
    if turn.exchange().block == Status::InBlock && matches!(turn.state.find(EVERYTHING), Found::Several(..)) {
        return Err(turn.pause(Task::Snapshots));
    }
    Ok(())
}

/// Has the coordinator take the statement at the cursor over. Returns only in a transaction that has failed.
pub(crate) fn begin(
    turn: &mut Turn<'_>,
    verdict: &Arc<Verdict>,
    arguments: Arguments<'_>,
    portal: Option<&[u8]>,
    shape: Option<Shape>,
) -> Sent {
    turn.binding.drain()?;
    if turn.has_failed() {
        return Ok(());
    }
    broadcast::await_followers(
        turn,
        Needs {
            main: false,
            shards: ShardSet::ALL,
        },
    )?;
    let verdict = defaults::learn(turn, verdict, &arguments)?;
    let bound = if portal.is_some() {
        arguments.bound
    } else {
        NO_ARGUMENTS
    };
    Err(turn.pause(Task::MultiCellQuery(Query {
        bound: Arguments { bound, ..arguments }.to_bound(),
        verdict,
        portal: portal.map(Box::from),
        shape,
    })))
}

/// Ends a `Query` that the coordinator has worked on.
pub(crate) fn end_query(turn: &mut Turn<'_>, answered: Answered, cache: &mut Cache) -> Sent {
    match answered {
        Answered::Final(query) => {
            let (verdict, routed) = query.route(turn, cache)?;
            if matches!(routed, Routed::SplitInsert(_)) && !verdict.has_parameters {
                turn.state.progress.multi_cell = None;
                return split::query(turn, &verdict, &query.bound.sql);
            }
            query.bind(turn, b"", &verdict, routed)?;
            claims::begin(turn, &verdict, None);
            synapse_shard_relay::commit::runs(&mut turn.binding, verdict.effect)?;
            effects::leaves(&mut turn.binding, &verdict.session_effects);
            distributed::note_statement(turn, &verdict);
            turn.binding.execute_for_query(&verdict);
        }
        Answered::Bound | Answered::Rows(None) => unreachable!("a Query gets all its rows"),
        Answered::Rows(Some(tag)) => {
            synapse_shard_relay::commit::runs(&mut turn.binding, Effect::Read)?;
            turn.state.progress.multi_cell = None;
            turn.exchange().owed = Some((tag + "\0").into_bytes());
        }
    }
    turn.binding.end_query()
}

/// Ends a `Bind` whose statement has been replaced.
pub(crate) fn end_bind(turn: &mut Turn<'_>, portal: &[u8], query: &FinalQuery, cache: &mut Cache) -> Sent {
    let (verdict, routed) = query.route(turn, cache)?;
    let check = query.bind(turn, portal, &verdict, routed)?;
    turn.state.progress.framing.binds(check.as_ref());
    turn.binding.name_portal(portal, Some(verdict));
    Ok(())
}

/// An `Execute` of a portal that the cells have.
pub(crate) fn fetch(turn: &mut Turn<'_>, portal: &[u8], limit: Option<u64>) -> Sent {
    turn.binding.drain()?;
    let Some(Answered::Rows(tag)) = turn.state.progress.multi_cell.take() else {
        return Err(turn.pause(Task::Fetch(portal.into(), limit)));
    };
    synapse_shard_relay::commit::runs(&mut turn.binding, Effect::Read)?;
    turn.binding.end_execute(tag.as_deref());
    Ok(())
}

impl FinalQuery {
    fn route(&self, turn: &mut Turn<'_>, cache: &mut Cache) -> Result<(Arc<Verdict>, Routed), Stalled> {
        let verdict = match self.read.clone() {
            Some((mut verdict, main)) => {
                Arc::make_mut(&mut verdict).route = Some(Arc::new(Route {
                    main,
                    ..Route::default()
                }));
                verdict
            }
            None => cache.verdict(&self.bound.sql, turn.binding.relay.lexing),
        };
        let routed = decide::statement(turn, &verdict, &self.bound.arguments())?;
        Ok((verdict, routed))
    }

    /// Returns the check that has gone before it.
    fn bind(
        &self,
        turn: &mut Turn<'_>,
        portal: &[u8],
        verdict: &Verdict,
        routed: Routed,
    ) -> Result<Option<Check>, Stalled> {
        let Routed::Whole(check) = routed else {
            let route = verdict.route.as_deref();
            let (what, hint) = match route.map_or((None, None), |it| (it.obstacle.as_ref(), it.main.as_ref())) {
                (Some(it @ Obstacle::Ambiguous(_)), _) => (it.what(), it.hint()),
                (_, Some(name)) => (
                    format!("the INSERT needs the cell main for {name}, and has rows of another cell"),
                    "Call a function in a statement of its own, or write its nextval into the INSERT or a default."
                        .to_owned(),
                ),
                (_, None) => (
                    "the INSERT has a subquery or a LIMIT, and its rows lie in several cells or have no plain key"
                        .to_owned(),
                    "Send a statement for each shard key, or use INSERT ... SELECT.".to_owned(),
                ),
            };
            return turn
                .binding
                .refuse_statement(Problem::new("0A000", what).hint(&hint))
                .map(|()| None);
        };
        effects::provide_for(&mut turn.binding, verdict)?;
        inspect::skim(&mut turn.binding, &verdict.session_effects, &self.bound.sql);
        if let Some(check) = &check {
            checks::send(turn, check);
        }
        if self.has_many_rows {
            turn.binding.run(PLAN_FOR_ROWS[0]);
        }
        // Only now are the defaults behind an `EXECUTE` known.
        let spelled =
            (verdict.route.iter()).find_map(|route| defaults::spelled(turn, &route.defaults, &self.bound.sql));
        let other = (spelled.filter(|sql| *sql != self.bound.sql))
            .map(|sql| self.bound.with(&String::from_utf8_lossy(&sql), &[], Results::Clients));
        turn.binding.bind_instead(portal, other.as_ref().unwrap_or(&self.bound));
        if self.has_many_rows {
            turn.binding.run(PLAN_FOR_ROWS[1]);
        }
        (turn.state.progress.multi_cell, turn.state.progress.room) = (None, Some(Arc::clone(&self.room)));
        Ok(check)
    }
}
