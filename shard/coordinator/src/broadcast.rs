//! Statements that change all cells: the schema, roles and reference tables. They run in `main`, in a transaction that only the
//! coordinator commits. The other cells follow before the client has its answer, and before a statement needs one of them.

pub(crate) mod follow;

use std::ops::Range;
use std::sync::Arc;

use synapse_engine_identity::{CellName, advisory};
use synapse_shard_classify::{Cache, Effect, Verdict};
use synapse_shard_map::{Needs, ShardSet};
use synapse_shard_relay::wire::{FromClient, FromServer, Request, STATEMENT, text};
use synapse_shard_relay::{Flow, Phase, Problem, Sent, Stalled, Status, Tag};
use synapse_shard_router::{Schema, Target};
use synapse_shard_sql::{Broadcast, Route};

use crate::branches::Branches;
use crate::branches::ask::{Failure, refusal};
use crate::broadcast::follow::Round;
use crate::checks::Check;
use crate::coordinator::Task;
use crate::decide::Held;
use crate::dispatcher::Turn;
use crate::distributed::{Distributed, sync};
use crate::port::Cells;
use crate::{claims, decide, one_cell};

/// Takes the broadcast lock, as `synapse.begin_broadcast` does.
pub(crate) const LOCK_BROADCASTS: &str = concat!(
    "SELECT pg_catalog.pg_advisory_xact_lock(",
    advisory!(lock broadcast),
    ") \
    WHERE pg_catalog.cardinality(synapse.other_cells()) OPERATOR(pg_catalog.>) 0"
);

/// A further column for a batch. A rollback leaves the last answer, which only makes statements take the longer way.
const MEANINGS: &str = ", pg_catalog.current_setting('synapse.ddl_meanings', true)";

/// What a transaction has done to all cells.
#[derive(Debug, Default)]
pub(crate) struct Broadcasting {
    most: Broadcast,
    due: Due,
    /// Whether `main` has said that the catalogue's names or code no longer hold for it.
    pub(crate) has_new_meanings: bool,
}

/// Whether `main` may have changes that the other cells lack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Due {
    #[default]
    No,
    /// A rollback has undone them there.
    Undone,
    /// The server of `main` notes them, and also counts the scans of sharded tables.
    Watched,
}

/// What an exchange has to do about the `BEGIN`, the `COMMIT` and the command tag of such a statement.
#[derive(Debug, Default)]
pub(crate) struct Framing {
    /// The `BEGIN` that was cut from the text at the cursor, until it is sent.
    begin: Option<String>,
    is_cut: bool,
    /// Whether a `COMMIT` was cut from that text.
    commits: bool,
    tag: HeldTag,
}

/// The command tag of such a statement waits for the other cells, so that their error can take its place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum HeldTag {
    #[default]
    None,
    /// The next tag, which answers a `Query`.
    OfQuery,
    /// The tag of the next `Execute`.
    Bound,
    /// That `Execute` was sent.
    Awaited,
}

impl Broadcasting {
    /// Whether the transaction may have changed all cells.
    pub(crate) fn has_begun(&self) -> bool {
        self.most > Broadcast::None
    }

    /// Whether `main` is known to have changes that the other cells lack.
    pub(crate) fn is_due(&self) -> bool {
        self.due != Due::No
    }

    /// Whether the catalogue may be wrong about the names that the transaction uses.
    pub(crate) fn schema(&self) -> Schema {
        if self.most >= Broadcast::Block {
            Schema::Changed
        } else {
            Schema::Known
        }
    }

    pub(crate) fn undone(&mut self) {
        if self.has_begun() {
            self.due = Due::Undone;
        }
    }

    /// The call that has to come before a statement.
    pub(crate) fn begin(&mut self, changes: Broadcast, route: &Route) -> Option<&'static str> {
        if changes == Broadcast::None || route.checks.is_empty() {
            return None;
        }
        self.most = self.most.max(changes);
        let is_new = std::mem::replace(&mut self.due, Due::Watched) != Due::Watched || route.releases;
        is_new.then_some(match changes {
            Broadcast::Rows | Broadcast::Schema => "synapse.begin_broadcast(true)",
            Broadcast::None | Broadcast::Code | Broadcast::Block => "synapse.begin_broadcast(false)",
        })
    }

    /// The query for the next changes of `main`: a batch, the cells that have to follow it, and whether there are more.
    fn take(&mut self, round: Round) -> String {
        let is_last = round == Round::Commit;
        let before = match std::mem::take(&mut self.due) {
            Due::Undone => "SET LOCAL synapse.ddl_scans = ''; ",
            // Deferred triggers may change all cells too.
            Due::No if is_last => "SET CONSTRAINTS ALL IMMEDIATE; ",
            Due::No | Due::Watched => "",
        };
        let meanings = if self.most >= Broadcast::Block && !is_last {
            MEANINGS
        } else {
            ""
        };
        format!("{before}SELECT *{meanings} FROM synapse.take_broadcast({is_last})")
    }
}

impl Framing {
    /// The text of a `Query` without its `BEGIN` and `COMMIT`. Errors keep their positions.
    pub(crate) fn cut(&mut self, sql: &[u8], body: Range<usize>) -> Vec<u8> {
        let begin = String::from_utf8_lossy(&sql[..body.start]);
        let blanks = vec![b' '; begin.chars().count()];
        if !std::mem::replace(&mut self.is_cut, true) {
            (self.begin, self.commits) = ((body.start > 0).then(|| begin.into_owned()), body.end < sql.len());
        }
        [&blanks, &sql[body]].concat()
    }

    /// Whether the `COMMIT` that was cut off is due.
    pub(crate) fn take_commit(&mut self) -> bool {
        std::mem::take(&mut self.commits)
    }

    pub(crate) fn binds(&mut self, check: Option<&Check>) {
        if check.is_some_and(|check| check.broadcast > Broadcast::Code || check.route.is_watched) {
            self.tag = HeldTag::Bound;
        }
    }

    /// The tag of the `Query` or the `Execute` that is about to be sent has to wait.
    pub(crate) fn hold_tag(&mut self, message: FromClient) {
        self.tag = match message {
            FromClient::Query => HeldTag::OfQuery,
            _ => HeldTag::Bound,
        };
    }

    pub(crate) fn tag_of_execute(&self) -> Tag {
        if self.tag == HeldTag::Bound {
            Tag::Owed
        } else {
            Tag::Shown
        }
    }

    /// A tag waits whose message was no `Execute`.
    pub(crate) fn await_tag(&mut self) {
        self.tag = HeldTag::Awaited;
    }

    pub(crate) fn executes(&mut self) {
        if self.tag == HeldTag::Bound {
            self.tag = HeldTag::Awaited;
        }
    }

    /// Whether the command tag that has just come has to wait.
    pub(crate) fn take_tag_of_query(&mut self) -> bool {
        let waits = self.tag == HeldTag::OfQuery;
        if waits {
            self.tag = HeldTag::None;
        }
        waits
    }
}

/// Whether a statement changes all cells, and a server locks its tables as soon as it parses it.
pub(crate) fn locks_when_parsed(verdict: &Verdict) -> bool {
    let route = verdict.route.as_ref();
    route.is_some_and(|route| route.broadcast > Broadcast::Code && route.crossing.is_some())
}

/// A statement that may make these changes has found its cell. Returns what it may change from there.
pub(crate) fn begin(
    turn: &mut Turn<'_>,
    route: &Route,
    changes: Broadcast,
    verdict: Option<&Verdict>,
) -> Result<Broadcast, Held> {
    let is_whole = verdict.is_some_and(|verdict| verdict.effect != Effect::Unknown);
    if changes > Broadcast::Code && !is_whole {
        let hint = "Let it be one transaction, with BEGIN as its first statement and a plain COMMIT as its last.";
        return Err(
            Problem::new("0A000", "the text changes all cells, and ends a transaction on its way")
                .hint(hint)
                .into(),
        );
    } else if !is_whole || !turn.cell().is_main() {
        return Ok(Broadcast::None);
    }
    let (exchange, framing) = (&mut turn.binding.relay.exchange, &mut turn.state.progress.framing);
    if route.is_lone && exchange.is_in_query() && !framing.is_cut {
        framing.tag = HeldTag::OfQuery;
    }
    if let Some(begin) = framing.begin.take() {
        (exchange.block, exchange.is_implicit) = (Status::InBlock, false);
        turn.binding.run(&begin);
        turn.binding.relay.show(FromServer::CommandComplete, b"BEGIN\0");
    }
    open_block(turn);
    Ok(changes)
}

/// A portal that is watched goes on. Its server has stopped counting if it was asked since the `Bind`.
pub(crate) fn watch_again(turn: &mut Turn<'_>, verdict: &Verdict) {
    let route = verdict
        .route
        .as_ref()
        .filter(|route| route.is_watched && !turn.has_failed());
    if let Some(call) = route.and_then(|route| turn.distributed().broadcasting.begin(Broadcast::Code, route)) {
        turn.binding.run(&format!("SELECT {call}"));
        turn.state.progress.framing.hold_tag(FromClient::Execute);
    }
}

/// Afterwards only the coordinator commits the transaction.
pub(crate) fn open_block(turn: &mut Turn<'_>) {
    let exchange = turn.exchange();
    if exchange.block == Status::Idle {
        (exchange.block, exchange.is_implicit) = (Status::InBlock, true);
        turn.binding.run("BEGIN");
    }
    if turn.state.first_branch().is_none() {
        sync::park(turn);
    }
}

/// What the other cells have to do before the last statement ends, if anything.
pub(crate) fn due_task(distributed: &Distributed) -> Option<Task> {
    match distributed.broadcasting.is_due() {
        true => Some(Task::Broadcast),
        false => distributed.claiming.is_due().then_some(Task::Claims),
    }
}

/// The law **our locks come first**. Such a statement is parsed in `main`, and after [`LOCK_BROADCASTS`]. One that is only prepared,
/// outside of a transaction, has let go of its tables before anything waits.
pub(crate) fn before_parse(turn: &mut Turn<'_>, message: Request<'_>, following: &[u8], cache: &mut Cache) -> Sent {
    let (relay, (first, rest)) = (&mut *turn.binding.relay, text(message.body));
    relay.exchange.before_parse = None;
    let mut named = |name: &[u8]| {
        let named = relay.names.get(name)?;
        cache.refresh(&mut named.statement, relay.lexing);
        Some(Arc::clone(&named.statement))
    };
    let statement = match (message.tag, first) {
        (FromClient::Bind, _) => named(text(rest).0),
        (FromClient::Describe, [STATEMENT, name @ ..]) => named(name),
        (FromClient::Parse, _) => Some(cache.statement(rest, relay.lexing)),
        _ => None,
    };
    let is_outdated = |verdict: &Verdict| {
        verdict
            .route
            .iter()
            .any(|route| route.is_outdated && route.crossing.is_some())
    };
    let verdict = statement.as_ref().map(|statement| &*statement.verdict);
    let Some(verdict) = verdict.filter(|verdict| locks_when_parsed(verdict) || is_outdated(verdict)) else {
        return Ok(());
    };
    let mut tags = std::iter::once(message)
        .chain(Request::all(following))
        .map(|message| message.tag);
    let next = tags.find(|tag| matches!(tag, FromClient::Sync | FromClient::Bind | FromClient::Query));
    let is_only_prepared = relay.exchange.block == Status::Idle && next == Some(FromClient::Sync);
    if turn.has_failed()
        || is_only_prepared
        || turn.state.progress.multi_cell.is_some()
        || turn.binding.backend.is_reader()
    {
        return Ok(());
    } else if is_outdated(verdict) {
        return decide::usable_route(turn, verdict).map(drop);
    }
    if !turn.cell().is_main() {
        let needs = Needs {
            main: true,
            shards: ShardSet::EMPTY,
        };
        match one_cell::place(turn, Target::Cell(CellName::MAIN), needs, Some(verdict)) {
            Err(Held::Stalled(Stalled)) => return Err(Stalled),
            // If the statement cannot go there, its `Bind` says why.
            Ok(()) | Err(Held::Refused(_)) => {}
        }
    }
    turn.exchange().before_parse = turn.cell().is_main().then_some(LOCK_BROADCASTS);
    Ok(())
}

/// Holds a statement back that may see another cell, until all have followed.
pub(crate) fn await_followers(turn: &mut Turn<'_>, needs: Needs) -> Sent {
    let is_keyed = needs.shards != ShardSet::EMPTY && !(needs.main && needs.shards == ShardSet::ALL);
    if turn.distributed().broadcasting.is_due() && (is_keyed || !turn.cell().is_main()) {
        turn.binding.drain()?;
        if !turn.has_failed() {
            return Err(turn.pause(Task::Broadcast));
        }
    }
    Ok(())
}

/// The other cells follow an `Execute` before the pipeline goes on. At its end they do so anyway.
pub(crate) fn follow_before(turn: &mut Turn<'_>, next: FromClient) -> Sent {
    let ends = matches!(next, FromClient::Sync | FromClient::Terminate);
    if turn.state.progress.framing.tag != HeldTag::Awaited || ends || turn.exchange().flow == Flow::Copying {
        return Ok(());
    }
    turn.binding.drain()?;
    turn.state.progress.framing.tag = HeldTag::None;
    let task = due_task(turn.distributed());
    match (turn.exchange().owed.is_some(), task) {
        (true, task) => Err(turn.pause(task.unwrap_or(Task::Broadcast))),
        (false, Some(Task::Claims)) if !turn.has_failed() => Err(turn.pause(Task::Claims)),
        (false, _) => Ok(()),
    }
}

/// [`Task::Broadcast`]. Afterwards the client gets the command tag that has waited, or the error of a cell.
pub(crate) async fn run(branches: &mut Branches<'_, impl Cells>) -> Result<(), Failure> {
    let here = branches.connections.active_cell();
    branches.park();
    branches.end_clients_exchange().await?;
    let followed = async {
        follow::changes(branches, Round::Statement).await?;
        Box::pin(claims::check(branches)).await
    };
    let refusal = refusal(followed.await)?;
    branches.connections.activate(here);
    branches.resume();
    go_on(&mut branches.turn(), refusal);
    Ok(())
}

/// The other cells have followed a statement, within its exchange or at its end.
pub(crate) fn go_on(turn: &mut Turn<'_>, refusal: Option<Problem>) {
    match (refusal, turn.exchange().phase == Phase::Closed) {
        (Some(problem), false) => turn.refuse(problem),
        (None, false) => {
            if let Some(tag) = turn.exchange().owed.take() {
                turn.binding.relay.show(FromServer::CommandComplete, &tag);
            }
        }
        (refusal, true) => {
            if let Some(problem) = refusal {
                turn.binding.refuse(problem);
            }
            turn.binding.end_exchange_again();
        }
    }
}
