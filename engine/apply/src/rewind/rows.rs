//! Writes one table's rows of a slice as they are without the void commits, and asks a peer for what the stream lacks.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use synapse_engine_context::error::{AskError, Error};
use synapse_engine_context::messages::{Answer, Request, StandingRows, UNKNOWN_REQUEST};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::{NodeId, RowId, VersionVector};
use synapse_engine_links::peer_rpc::{ask, ask_one};
use synapse_engine_plan::undo::Touched;
use synapse_engine_plan::{Batch, Constrained};
use synapse_engine_statements::{Transaction, Whole, writable};

use crate::batch::Failure;
use crate::columns::{key_texts, shape};

/// Rows of a table without a key that are written at once. Equal ones are all in one slice, however many they are.
const KEYLESS_MAX: usize = 100_000;
/// The keys of one request take so many bytes, and one key more. A link takes 1 MiB.
const KEYS_BYTES_MAX: usize = 768 << 10;
/// A peer's rows are written when they take so many bytes.
const FETCHED_BYTES_MAX: usize = 4 << 20;

/// Deletes what the void commits have left.
pub(super) async fn clear(transaction: &mut Transaction<'_>, touched: &Touched) -> Result<(), Failure> {
    transaction.execute(&touched.clear(), &HashMap::new()).await?;
    let mut came = touched.came();
    while let rows @ [_, ..] = &Vec::from_iter(came.by_ref().take(KEYLESS_MAX).map(Whole::row))[..] {
        transaction.delete_equal(&touched.table, rows).await?;
    }
    Ok(())
}

/// Inserts the rows that exist without them. Those that the stream lacks come from a peer that has `applied` all that this
/// node has. They may hold later writes too. Applying those again does no harm: a table with counters, or without a key, has
/// old rows in the stream. A row whose key has changed since is absent, and the key change fetches it.
pub(super) async fn restore(
    transaction: &mut Transaction<'_>,
    touched: &Touched,
    shared: &Arc<Shared>,
    applied: &VersionVector,
) -> Result<(), Failure> {
    let (mut went, mut why) = (touched.went(), Vec::new());
    while let rows @ [_, ..] = &Vec::from_iter(went.by_ref().take(KEYLESS_MAX))[..] {
        insert(transaction, touched, &touched.put_back(rows)).await?;
    }
    for peer in shared.nodes().into_iter().filter(|node| *node != shared.me.node) {
        insert(transaction, touched, &touched.restore()).await?;
        // A peer vouches for its rows only by ending without an error.
        let mut fetched = fetch(transaction, touched, (shared, peer), applied).await?;
        if fetched.is_ok() && touched.table.constrained != Constrained::No && touched.unknown().next().is_some() {
            fetched = note_position(shared, peer).await?;
        }
        let Err(error) = fetched else {
            return Ok(());
        };
        why.push(error.to_string());
        transaction.execute(&touched.clear(), &HashMap::new()).await?;
    }
    Err(Error::TryAgain(format!("no node gives their rows: {}", why.join("; "))).into())
}

/// The peer's rows may have unique values that other rows get before them. Up to its position, that is no conflict. The
/// inner error is the peer's.
async fn note_position(shared: &Arc<Shared>, peer: NodeId) -> Result<Result<(), AskError>, Error> {
    let applied = Request::Applied {
        wanted: VersionVector::new(),
        patience_ms: 0,
    };
    let position = match tokio::try_join!(ask_one(shared, peer, applied), ask_one(shared, peer, Request::Position)) {
        Ok((Answer::Applied { applied, .. }, Answer::Position { origin, lsn })) => {
            applied.iter().chain([(origin, lsn)]).collect()
        }
        Ok(_) => return Ok(Err(AskError::unexpected_answer(peer))),
        Err(error) => return Ok(Err(error)),
    };
    shared.change_state(|state| state.fetched_up_to.get_or_insert_default().join(&position))?;
    Ok(Ok(()))
}

/// The inner error is the peer's.
async fn fetch(
    transaction: &mut Transaction<'_>,
    touched: &Touched,
    (shared, peer): (&Arc<Shared>, NodeId),
    applied: &VersionVector,
) -> Result<Result<(), AskError>, Failure> {
    let (table, mut unknown) = (&touched.table, touched.unknown());
    loop {
        let (mut rows, mut keys, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < KEYS_BYTES_MAX
            && let Some((row, key)) = unknown.next()
        {
            let key = key_texts(table, &key.row());
            bytes += key.iter().map(|text| text.len() + size_of::<u32>()).sum::<usize>();
            rows.push(row);
            keys.push(key);
        }
        if rows.is_empty() {
            return Ok(Ok(()));
        }
        let (table, applied) = (shape(table, &writable(table)), applied.clone());
        let wanted = StandingRows { table, keys, applied };
        let request = Request::ManyStandingRows(wanted.clone());
        let mut received = receive(transaction, touched, (shared, peer), request, &rows).await?;
        // During an upgrade.
        if matches!(&received, Err(AskError::Failed { why, .. }) if why.starts_with(UNKNOWN_REQUEST)) {
            let request = Request::StandingRows(wanted);
            received = receive(transaction, touched, (shared, peer), request, &rows).await?;
        }
        if received.is_err() {
            return Ok(received);
        }
    }
}

/// Asks for these rows, and writes them while they come.
async fn receive(
    transaction: &mut Transaction<'_>,
    touched: &Touched,
    (shared, peer): (&Arc<Shared>, NodeId),
    request: Request,
    rows: &[RowId],
) -> Result<Result<(), AskError>, Failure> {
    let mut asked = match ask(shared, peer, request).await {
        Ok(asked) => asked,
        Err(error) => return Ok(Err(error)),
    };
    let (table, columns) = (&touched.table, writable(&touched.table));
    let (mut due, mut found, mut absent, mut bytes) = (rows.iter().copied(), Vec::new(), Vec::new(), 0);
    loop {
        let (more, is_complete) = match asked.next().await {
            Ok(Some(Answer::ManyRowTexts(more))) if more.len() <= due.len() => (more, false),
            Ok(Some(Answer::RowTexts(one))) if due.len() > 0 => (vec![one], false),
            Ok(None) if due.len() == 0 => (Vec::new(), true),
            Ok(_) => return Ok(Err(AskError::unexpected_answer(peer))),
            Err(error) => return Ok(Err(error)),
        };
        for (texts, id) in more.into_iter().zip(due.by_ref()) {
            let Some(texts) = texts else {
                absent.push(id);
                continue;
            };
            bytes += size_of_val(&texts[..]) + texts.iter().flatten().map(Vec::len).sum::<usize>();
            found.push((id, Whole::of(table.columns.len(), columns.iter().copied().zip(texts))));
        }
        if is_complete || bytes > FETCHED_BYTES_MAX {
            write(transaction, touched, found, &absent).await?;
            (found, absent, bytes) = (Vec::new(), Vec::new(), 0);
        }
        if is_complete {
            return Ok(Ok(()));
        }
    }
}

/// Writes the rows that a peer has `found`, and removes those that are `absent` there.
async fn write(
    transaction: &mut Transaction<'_>,
    touched: &Touched,
    mut found: Vec<(RowId, Whole)>,
    absent: &[RowId],
) -> Result<(), Failure> {
    if touched.is_updated_in_place() {
        let delete = touched.delete(absent.iter().map(|id| (*id, &touched.rows[id].0)));
        transaction.execute(&delete, &HashMap::new()).await?;
        let missing = {
            let update = touched.update(found.iter().map(|(id, row)| (*id, row)));
            HashSet::<RowId>::from_iter(transaction.execute(&update, &HashMap::new()).await?.dropouts)
        };
        found.retain(|(id, _)| missing.contains(id));
    }
    let batch = touched.insert(found.iter().map(|(id, row)| (*id, row)));
    insert(transaction, touched, &batch).await
}

/// A peer's row can have a unique value that another row here has not given up yet. The write that gave it that value is still
/// to come, and makes the row again.
async fn insert(transaction: &mut Transaction<'_>, touched: &Touched, batch: &Batch<'_>) -> Result<(), Failure> {
    if let rows @ 1.. = transaction.execute(batch, &HashMap::new()).await?.dropouts.len() {
        tracing::warn!(
            rows,
            table = touched.table.name,
            "other rows have the unique values of rows that were undone; run `synapsectl verify` when this node has caught up"
        );
    }
    Ok(())
}
