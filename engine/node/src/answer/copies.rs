//! Serves a node that joins: gives it the context of a snapshot, and the rows that the snapshot shows.

use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, TryStreamExt};
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{Answer, Opened, TableShape};
use synapse_engine_context::provisional::Voided;
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::sql;
use synapse_engine_context::state::Join;
use synapse_engine_context::stream::lock;
use synapse_engine_context::tables::refresh;
use synapse_engine_identity::Origin;
use synapse_engine_join::copy::WORKERS;
use synapse_engine_setup::{Column, DISPLACED, Generated, OF_CELLS, RIVALS, SCHEMA, SPARES};
use synapse_engine_statements::{CopySource, DisplacedTable, SynchronousCommit};
use synapse_wal_client::{Connection, Kind, LogicalSlot, Session, SlotLife, SlotSnapshot};
use synapse_wal_types::{Lsn, SlotName};
use tokio::sync::mpsc;

use crate::daemon::Daemon;

/// Rows go out in pieces of about this size, in bytes.
const PIECE_BYTES: usize = 256 << 10;

/// The sessions of one snapshot that are idle.
#[derive(Debug, Default)]
pub(crate) struct OpenCopy {
    sources: Mutex<Vec<CopySource>>,
    /// The void commits that were known before it.
    voided: Vec<Voided>,
}

/// Closes a copy when its request ends.
struct Lasting<'s> {
    daemon: &'s Daemon,
    id: u64,
}

impl Drop for Lasting<'_> {
    fn drop(&mut self) {
        self.daemon.copies.lock().expect(UNPOISONED).remove(&self.id);
    }
}

/// No dump has the kinds of tables, and they do not change while a node joins.
async fn send_kinds(daemon: &Daemon, joiner: Origin, parts: &mpsc::Sender<Answer>) -> Result<(), Error> {
    let kinds = synapse_shard_tables::export(&sql::connect(&daemon.shared, "copy").await?).await?;
    if let Some(kinds) = kinds {
        let is_able = daemon.schema.require_shards(joiner.node).await;
        is_able.map_err(|it| Error::TryAgain(format!("{}; hint: {}", it.why, it.hint)))?;
        let sent = parts.send(Answer::TableKinds(kinds)).await;
        sent.map_err(|_| Error::TryAgain(format!("{joiner} no longer waits for the copy")))?;
    }
    Ok(())
}

/// Fails unless another node may delete its rows for a copy of this one's.
pub(super) fn require_source(daemon: &Daemon) -> Result<(), Error> {
    let shared = &daemon.shared;
    // The asker judges a node that has not joined.
    let is_joined = matches!(shared.state().join, Join::Joined { .. });
    let why = if daemon.resync.try_lock().is_err() {
        Some("it is being resynced itself".to_owned())
    } else if is_joined && shared.server.phase() != Phase::Streaming {
        Some("it does not replicate at the moment".to_owned())
    } else {
        daemon.membership.lacks()
    };
    why.map_or(Ok(()), |why| Err(Error::TryAgain(why)))
}

/// Opens a copy for `joiner`, and keeps it open as long as the request lasts. `members` is how many members the joiner
/// knows.
pub(super) async fn open(
    daemon: &Daemon,
    joiner: Origin,
    members: u32,
    parts: &mpsc::Sender<Answer>,
) -> Result<(), Error> {
    let shared = &daemon.shared;
    let me = shared.me.node;
    let known = shared.members().count();
    if usize::try_from(members).is_ok_and(|members| members > known) {
        return Err(Error::Refused(format!(
            "{me} knows of {known} nodes, {joiner} of {members}; hint: name {joiner} in [cluster] join of {me}, and start it again",
            joiner = joiner.node,
        )));
    }
    let begins = begins(shared, joiner).await?;
    daemon.schema.require_quiet().await?;
    send_kinds(daemon, joiner, parts).await?;
    let id: u64 = rand::random();
    let voided = shared.state().voided.clone();
    let (at, sources) = synapse_engine_context::parts::without_carrier(shared, snapshot(shared, id)).await?;
    daemon.copies.lock().expect(UNPOISONED).insert(
        id,
        Arc::new(OpenCopy {
            sources: Mutex::new(sources),
            voided,
        }),
    );
    let _lasting = Lasting { daemon, id };
    // When this returns, capture has read everything up to the snapshot, and more.
    let Answer::Position { lsn: last, .. } = super::position(shared).await? else {
        return Err(Error::Refused("the server's answer is not a WAL position".to_owned()));
    };
    let applied = shared
        .stream
        .kernel()
        .and_then(|kernel| lock(&kernel).applied_at(at).cloned());
    let mut context =
        applied.ok_or_else(|| Error::TryAgain("the position of the snapshot is not known any more".to_owned()))?;
    let mut target = context.clone();
    context.advance(shared.me, at);
    target.advance(shared.me, last);
    let mut client = sql::connect(shared, "copy").await?;
    refresh(shared, &mut client).await?;
    let drawn = synapse_engine_setup::drawn_sequences(&client).await?;
    let sequences = drawn.into_iter().map(|s| (s.schema, s.name, s.last)).collect();
    tracing::info!(%joiner, %at, "a joining node copies this node's data");
    let opened = Opened {
        copy: id,
        context,
        target,
        begins,
        tables: to_copy(daemon),
        sequences,
    };
    if parts.send(Answer::CopyOpened(Box::new(opened))).await.is_ok() {
        shared.shutdown.cancelled().await;
    }
    Ok(())
}

/// The position from which on this node can ship each origin's log. From now on it stays the same until the joiner has
/// applied what follows. Every transaction that the snapshot does not hold has seen everything before that position.
async fn begins(shared: &Shared, joiner: Origin) -> Result<Vec<(Origin, Lsn)>, Error> {
    let streams = matches!(shared.state().join, Join::Joined { .. }) && shared.server.phase() == Phase::Streaming;
    let Some(kernel) = shared.stream.kernel().filter(|_| streams) else {
        return Err(Error::TryAgain(format!("{} is not streaming", shared.me.node)));
    };
    // The log makes this node remember the joiner's incarnation across restarts, so that reports of earlier
    // incarnations do not count for it.
    shared.logs.journal.log(joiner)?;
    lock(&kernel).observe_incarnation(joiner);
    // Waits until a prune that was decided before is done.
    let _pruning = shared.logs.pruning.lock().await;
    let origins = shared
        .logs
        .journal
        .origins()
        .into_iter()
        .filter(|origin| *origin != joiner);
    let start = shared.state().start;
    origins
        .map(|origin| {
            // No transaction ends where this node's stream starts. If the joiner counted that position as applied, its
            // transactions would depend on it, and the other members would hold them until this node writes.
            let begin = shared.logs.journal.log(origin)?.begin();
            let is_whole = origin == shared.me && begin <= start;
            Ok((origin, if is_whole { Lsn::ZERO } else { begin }))
        })
        .collect()
}

/// Exports a snapshot and opens sessions that see it. Only the snapshot of a slot matches a position of the stream
/// exactly. The slot itself is dropped at once, so that no WAL is kept for it.
async fn snapshot(shared: &Shared, id: u64) -> Result<(Lsn, Vec<CopySource>), Error> {
    let dsn = &shared.config.postgres.dsn;
    let mut exporter = Connection::connect(dsn, Kind::Logical, &Session::default()).await?;
    let name: SlotName = format!("synapse_copy_{id}")
        .parse()
        .expect("letters, digits and _ make a slot's name");
    let slot = LogicalSlot {
        life: SlotLife::Temporary,
        snapshot: SlotSnapshot::Export,
    };
    let created = exporter.create_logical_slot(&name, slot).await?;
    let snapshot = created
        .snapshot
        .ok_or_else(|| Error::TryAgain("the server exported no snapshot".to_owned()))?;
    let sql::Server { config, tls } = sql::Server::of(dsn)?;
    let options = sql::options("copy", SynchronousCommit::Off);
    let mut sources = Vec::with_capacity(WORKERS);
    for _ in 0..WORKERS {
        sources.push(CopySource::connect(&config, tls.clone(), &options, &snapshot).await?);
    }
    exporter.close().await?;
    Ok((created.consistent_point, sources))
}

/// The replicated tables with all columns that are not generated. The displaced rows of each table are copied together
/// with it.
pub(crate) fn to_copy(daemon: &Daemon) -> Vec<TableShape> {
    let shared = &daemon.shared;
    let directory = shared.directory();
    let of_others = |table: &&synapse_engine_setup::Table| {
        // Until the members are agreed, a node of version 0.1.0 may join. It has no table of migrations.
        let unknown = table.name == synapse_engine_setup::VERSIONS && !shared.members_are_agreed();
        // Nor has it the tables that are empty without a second cell.
        let unused = OF_CELLS.contains(&table.name.as_str()) && !daemon.moves.has_cells()
            || table.name == SPARES && !daemon.writer.loans.are_made();
        table.schema == SCHEMA && (unknown || unused || [DISPLACED, RIVALS].contains(&table.name.as_str()))
    };
    let tables = directory.catalog.tables.iter().filter(|table| !of_others(table));
    let is_stored = |column: &Column| column.generated == Generated::No;
    tables.map(|table| super::shape(table, is_stored)).collect()
}

/// Sends the rows of a table, as the snapshot of `copy` shows them.
pub(super) async fn table(
    daemon: &Daemon,
    copy: u64,
    shape: &TableShape,
    parts: &mpsc::Sender<Answer>,
) -> Result<(), Error> {
    let (open, source) = source(daemon, copy)?;
    let shared = &daemon.shared;
    // Not earlier: the quorum may need the joiner, which follows the stream only once the copy is open.
    shared.require_standing(&open.voided).await?;
    let name = format!("{}.{}", shape.schema, shape.table);
    let directory = shared.directory();
    let gone = || Error::TryAgain(format!("table {name} was dropped, or its columns have changed"));
    let table = directory.get(&shape.schema, &shape.table).ok_or_else(gone)?;
    let columns = shape.columns.iter().map(|column| table.column(column).ok_or_else(gone));
    let columns = columns.collect::<Result<Vec<_>, _>>()?;
    if pass_on(source.rows(table, &columns).await?, parts).await? {
        open.give_back(source);
    }
    Ok(())
}

/// Sends what `synapse.displaced` or `synapse.rivals` holds of a table, as the snapshot of `copy` shows it.
pub(super) async fn aside(
    daemon: &Daemon,
    copy: u64,
    (schema, name): (&str, &str),
    aside: DisplacedTable,
    parts: &mpsc::Sender<Answer>,
) -> Result<(), Error> {
    let (open, source) = source(daemon, copy)?;
    let shared = &daemon.shared;
    let directory = shared.directory();
    let gone = || Error::TryAgain(format!("table {schema}.{name} was dropped"));
    let table = directory.get(schema, name).ok_or_else(gone)?;
    if pass_on(source.aside(table, aside).await?, parts).await? {
        open.give_back(source);
    }
    Ok(())
}

/// Takes an idle session of a copy.
fn source(daemon: &Daemon, copy: u64) -> Result<(Arc<OpenCopy>, CopySource), Error> {
    let over = || Error::TryAgain("the copy is over".to_owned());
    let open = daemon.copies.lock().expect(UNPOISONED).get(&copy).cloned();
    let open = open.ok_or_else(over)?;
    let source = open.sources.lock().expect(UNPOISONED).pop().ok_or_else(over)?;
    Ok((open, source))
}

impl OpenCopy {
    /// Makes a session available again. One that was interrupted within a table cannot be used any more, and is not
    /// given back.
    fn give_back(&self, source: CopySource) {
        self.sources.lock().expect(UNPOISONED).push(source);
    }
}

/// Sends rows in pieces. Returns false if the receiver no longer wants them.
async fn pass_on(
    rows: impl Stream<Item = Result<Bytes, synapse_engine_statements::Error>>,
    parts: &mpsc::Sender<Answer>,
) -> Result<bool, Error> {
    let mut rows = std::pin::pin!(rows);
    let mut piece = BytesMut::new();
    while let Some(row) = rows.try_next().await? {
        piece.extend_from_slice(&row);
        if piece.len() >= PIECE_BYTES && !sent(parts, piece.split().freeze()).await {
            return Ok(false);
        }
    }
    Ok(piece.is_empty() || sent(parts, piece.freeze()).await)
}

async fn sent(parts: &mpsc::Sender<Answer>, rows: Bytes) -> bool {
    parts.send(Answer::CopyRows(rows)).await.is_ok()
}
