//! The statements that keep the branches of a transaction in step, and what is noted when the relay changes between them.

use std::time::Duration;

use synapse_engine_identity::CellName;
use synapse_shard_map::ShardSet;
use synapse_shard_relay::commit::id_query;
use synapse_shard_relay::settings::{NOT_KEPT, from_hex, hex, literal};
use synapse_shard_relay::{InternalSql, Row, Settings, Status, handover, inspect, one_node};
use synapse_shard_router::Schema;
use synapse_shard_twophase::Id;

use crate::dispatcher::Turn;
use crate::distributed::READ_ONLY;
use crate::routing::{Isolation, Routing};

/// The law **a lock outlasts what it guards**: a branch with a lock of the application takes part as one that has written. So the
/// commit fails if that lock is lost.
const HOLDS_LOCK: &str = "SELECT CASE WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL \
    OR pg_catalog.current_setting('transaction_read_only')::pg_catalog.bool THEN NULL WHEN EXISTS (SELECT FROM pg_catalog.pg_locks \
    WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND pg_catalog.concat(locktype, ' ', classid, ' ', mode) \
    OPERATOR(pg_catalog.~) '^(advisory (?!14004562)|relation  (Share|ShareRowExclusive|Exclusive)Lock)') \
    THEN pg_catalog.pg_current_xact_id() END";

/// The first row of what a branch is asked when it begins.
pub(crate) const TRANSACTION: &str = "SELECT extract(epoch FROM pg_catalog.transaction_timestamp()), \
    pg_catalog.current_setting('transaction_isolation'), pg_catalog.current_setting('transaction_read_only'), \
    extract(epoch FROM pg_catalog.current_setting('statement_timeout')::pg_catalog.interval), \
    pg_catalog.current_setting('default_transaction_read_only')";
/// When the first branch has begun. As a rule no other setting has to be passed on.
const BEGAN: &str = "synapse.began";
const SET_BEGAN: &str = "SELECT pg_catalog.set_config('synapse.began', $1, true)";
const SET_BY_CODE: &str = " UNION SELECT pg_catalog.lower(name COLLATE \"C\") FROM pg_catalog.pg_settings \
    WHERE source OPERATOR(pg_catalog.=) 'session' AND context OPERATOR(pg_catalog.=) 'user' UNION SELECT 'role'";

/// How the first branch opens a block for a client that has opened none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Begin {
    Plain,
    /// For a lone `COPY TO`. No check can come between its snapshot and its rows.
    RepeatableRead,
}

/// The relay leaves the present branch.
pub(crate) fn park(turn: &mut Turn<'_>) {
    let (cell, binding) = (turn.cell(), &mut turn.binding);
    binding.relay.transaction.is_bound_elsewhere = binding.is_bound();
    let is_old = !turn.state.server.shows_placement;
    let routing = turn.state.routing();
    let distributed = &mut routing.distributed;
    distributed.has_old_server |= is_old;
    let holds_cursor = *distributed.first.get_or_insert(cell) == cell && distributed.holds_cursor;
    // The session may have taken a lock in an earlier transaction.
    let holds_lock = cell.is_main() && (distributed.holds_lock || binding.backend.is_pinned());
    let branch = distributed.branches.entry(cell).or_default();
    branch.wrote = binding.relay.transaction.wrote || holds_cursor || holds_lock;
    (branch.follower, branch.checked) = (distributed.savepoints.follower(), (routing.entered, routing.locked));
}

/// The relay goes on with this branch.
pub(crate) fn resume(turn: &mut Turn<'_>) {
    let (cell, routing) = (turn.cell(), turn.state.routing());
    let branch = routing.distributed.branches.entry(cell).or_default();
    branch.tried.clear();
    // The transaction may have seen a commit in another cell. So a split `INSERT` enters its shards again, and waits for it here.
    (routing.entered, routing.locked) = (ShardSet::EMPTY, branch.checked.1);
    handover::resume(&mut turn.binding, branch.wrote);
}

/// The only branch has been parked in vain, and the transaction is one of a single cell again.
pub(crate) fn stay_alone(turn: &mut Turn<'_>) {
    turn.binding.relay.transaction.is_bound_elsewhere = false;
    let distributed = turn.distributed();
    (distributed.first, distributed.settings) = (None, None);
    distributed.branches.clear();
}

/// Whether the branch in this cell has checked these shards, and lacks nothing of the others.
pub(crate) fn has_entered(turn: &mut Turn<'_>, cell: CellName, shards: ShardSet) -> bool {
    let (is_here, routing) = (cell == turn.cell(), turn.routing());
    let (distributed, branch) = (&routing.distributed, routing.distributed.branches.get(&cell));
    let (entered, has_savepoints) = match branch {
        _ if is_here => (routing.entered, true),
        Some(branch) => (branch.checked.0, branch.follower == distributed.savepoints.follower()),
        None => (ShardSet::EMPTY, false),
    };
    shards - entered == ShardSet::EMPTY && distributed.is_up_to_date(cell) && has_savepoints
}

/// What the first branch has to be asked before another goes on, if its settings may have changed.
pub(crate) fn question(turn: &mut Turn<'_>, begin: Begin) -> Option<Vec<InternalSql>> {
    let (cell, distributed) = (turn.cell(), &mut turn.state.routing().distributed);
    if distributed
        .settings
        .as_ref()
        .is_some_and(|(version, _)| *version == distributed.version)
    {
        return None;
    }
    let (mut names, mut statements) = (distributed.names.clone(), Vec::new());
    let by_code = inspect::set_by_code(&turn.binding, &mut names) || distributed.is_set_by_code;
    let exchange = &mut turn.binding.relay.exchange;
    if exchange.block == Status::Idle {
        (exchange.block, exchange.is_implicit) = (Status::InBlock, true);
        statements.push(InternalSql::kept(match begin {
            Begin::Plain => "BEGIN",
            Begin::RepeatableRead => "BEGIN ISOLATION LEVEL REPEATABLE READ",
        }));
    }
    statements.extend([
        InternalSql::Text(distributed.take_owed(cell)),
        InternalSql::kept(TRANSACTION),
    ]);
    if by_code || !names.is_empty() {
        let listed = Vec::from_iter(names.iter().map(|name| literal(name.as_bytes()))).join(", ");
        statements.push(InternalSql::Text(format!(
            "SELECT {}, {} FROM (SELECT pg_catalog.unnest(ARRAY[{listed}]::pg_catalog.text[]){}) AS named (n), \
             pg_catalog.current_setting(n, true) AS v WHERE v IS NOT NULL",
            hex("n"),
            hex("v"),
            if by_code { SET_BY_CODE } else { "" }
        )));
    }
    Some(statements)
}

/// Takes the answer to that [`question`]. Returns false if the transaction should first try to do with one cell.
pub(crate) fn hear_first(routing: &mut Routing, rows: &[Row]) -> bool {
    let Some(([began, isolation, read_only, timeout, by_default], named)) =
        rows.split_first().map(|(first, rest)| (&first[..], rest))
    else {
        return false;
    };
    let mut settings = Settings::default();
    for row in named {
        let [name, value] = [0, 1].map(|at| {
            row.get(at)
                .and_then(|hex| from_hex(hex.as_deref()?))
                .unwrap_or_default()
        });
        let name = String::from_utf8_lossy(&name);
        if !NOT_KEPT.contains(&&*name) {
            settings.set(&name, &value);
        }
    }
    if read_only.as_deref() == Some("on") {
        settings.set(READ_ONLY, b"on");
    }
    let distributed = &mut routing.distributed;
    distributed.overrides_read_only = (read_only.as_deref(), by_default.as_deref()) == (Some("off"), Some("on"));
    // A rollback takes a value back. The other cells have to hear of that too.
    distributed
        .names
        .extend(settings.iter().map(|(name, _)| name.to_owned()));
    settings.set(BEGAN, began.as_deref().unwrap_or_default().as_bytes());
    distributed.settings = Some((distributed.version, settings));
    let timeout = timeout
        .as_deref()
        .and_then(|seconds| Duration::try_from_secs_f64(seconds.parse().ok()?).ok());
    distributed.statement_timeout = timeout.filter(|limit| !limit.is_zero());
    routing.isolation = match isolation.as_deref() {
        Some("read committed" | "read uncommitted") => Isolation::ReadCommitted,
        Some("repeatable read") => Isolation::RepeatableRead,
        Some(_) | None => Isolation::Serializable,
    };
    routing.isolation == Isolation::ReadCommitted
}

/// The queries that make a connection a branch, once it has the session's settings. The first row has the time of its begin.
pub(crate) fn open(turn: &mut Turn<'_>) -> Vec<InternalSql> {
    let cell = turn.cell();
    turn.distributed().branches.remove(&cell);
    let level = match turn.state.isolation() {
        Isolation::ReadCommitted | Isolation::Serializable => "READ COMMITTED",
        Isolation::RepeatableRead => "REPEATABLE READ",
    };
    let mode = if turn.distributed().overrides_read_only {
        " READ WRITE"
    } else {
        ""
    };
    let begin = &format!("BEGIN ISOLATION LEVEL {level}{mode}");
    let (mut statements, settings) = take_missing(turn);
    let began = settings
        .as_ref()
        .filter(|all| all.iter().count() == 1)
        .and_then(|only| only.get(BEGAN));
    let set_began =
        began.map(|time| InternalSql::Kept(SET_BEGAN.to_owned(), vec![String::from_utf8_lossy(time).into()]));
    statements.extend(settings.filter(|_| set_began.is_none()).map(|all| all.local_calls()));
    let opening = [begin, TRANSACTION].map(InternalSql::kept).into_iter();
    opening
        .chain([InternalSql::Text(statements.join("; "))])
        .chain(set_began)
        .collect()
}

/// The statements that bring a parked branch up to date.
pub(crate) fn catch_up(turn: &mut Turn<'_>) -> String {
    let (mut statements, settings) = take_missing(turn);
    statements.extend(settings.map(|settings| settings.local_calls()));
    statements.join("; ")
}

/// The statements for the savepoints that a branch lacks, and the settings that it needs after them.
fn take_missing(turn: &mut Turn<'_>) -> (Vec<String>, Option<Settings>) {
    let (cell, distributed) = (turn.cell(), turn.distributed());
    let branch = distributed.branches.entry(cell).or_default();
    let mut statements = distributed.savepoints.catch_up(&mut branch.follower);
    let may_lack_name = distributed.broadcasting.schema() == Schema::Changed;
    for statement in statements
        .iter_mut()
        .filter(|sql| may_lack_name && sql.starts_with("SET CONSTRAINTS \""))
    {
        *statement = format!(
            "SELECT synapse.try_constraints({})",
            synapse_shard_sql::literal(statement)
        );
        branch.tried.push(statement.clone());
    }
    if let Some((version, settings)) = distributed
        .settings
        .as_ref()
        .filter(|_| distributed.first != Some(cell))
        && branch.version.replace(*version) != Some(*version)
        && settings.iter().next().is_some()
    {
        return (statements, Some(settings.clone()));
    }
    (statements, None)
}

/// The statements before a broadcast, which are those of [`catch_up`], and the statements after it.
pub(crate) fn catch_up_around(turn: &mut Turn<'_>) -> [String; 2] {
    let (before, cell) = (catch_up(turn), turn.cell());
    let branch = turn.distributed().branches.entry(cell).or_default();
    [before, std::mem::take(&mut branch.tried).join("; ")]
}

/// What a parked branch runs before the commit. If it may have written, its last row is a commit id. `id` names the commit, if that
/// may need two phases.
pub(crate) fn vote(turn: &mut Turn<'_>, id: Option<Id>) -> Vec<InternalSql> {
    let (mut queries, cell) = (vec![InternalSql::Text(catch_up(turn))], turn.cell());
    let (binding, distributed) = (&turn.binding, &turn.state.routing().distributed);
    if !distributed.wrote_in(cell) {
        return queries;
    }
    let calls = match id {
        Some(_) => format!(", synapse.vote($1, {})", binding.relay.transaction.utility),
        None => synapse_shard_relay::commit::calls(binding),
    };
    let is_first = distributed.first.is_none_or(|first| first == cell);
    queries.push(InternalSql::kept("SET CONSTRAINTS ALL IMMEDIATE"));
    // The cursor can fail the commit, so its branch must not end after the decision, as one that has only read does.
    if distributed.holds_cursor && distributed.first == Some(cell) {
        queries.push(InternalSql::kept("SELECT pg_catalog.pg_current_xact_id()"));
    }
    queries.extend(id.map(|_| InternalSql::kept(HOLDS_LOCK)));
    queries.extend(
        one_node::tell_roles(binding)
            .filter(|_| is_first)
            .map(InternalSql::Text),
    );
    queries.extend(one_node::tell_sequences(binding).map(|sql| InternalSql::kept(&sql)));
    let values = Vec::from_iter(id.map(|Id(id)| id.to_string()));
    queries.push(InternalSql::Kept(id_query(&calls), values));
    queries
}
