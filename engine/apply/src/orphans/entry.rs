//! What the applier noted in `synapse.orphans`, read back.

use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_engine_statements::ForeignKey;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, GenericClient, Transaction};

use super::OrphanCounts;

/// Entries that are read at once.
const READ_AT_ONCE: i64 = 500;
/// How long this node waits for another node, which may know the values of the missing row, to bring it back.
const OTHERS_MEND_WITHIN: Duration = Duration::from_secs(10);
/// Problems that are shown.
const SHOWN: i64 = 3;

/// An entry: rows whose foreign key refers to a missing row.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) id: i64,
    /// The transaction that noted it last.
    kept_with: i64,
    /// Schema and name of the table that refers.
    pub(super) child: (String, String),
    /// The name of the foreign key.
    pub(super) key: String,
    pub(super) refs: Refs,
    /// Whether the values of the missing row are known.
    pub(super) has_image: bool,
    /// Whether it was noted within [`OTHERS_MEND_WITHIN`].
    pub(super) fresh: bool,
    /// Whether the row is missing because another row displaced it.
    pub(super) displaced: bool,
    /// Whether the undo of void commits has left these rows.
    pub(super) void: bool,
    /// Whether the entry was reported already.
    pub(super) told: bool,
}

/// The referenced values: one for each column of a foreign key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refs(Vec<Vec<Option<String>>>);

impl Refs {
    pub(super) fn new(values: Vec<Option<String>>) -> Self {
        Refs(values.into_iter().map(|value| vec![value]).collect())
    }

    /// The parameters that [`ForeignKey::sent`] expects, from `$1` on.
    pub(super) fn parameters(&self) -> Vec<(&(dyn ToSql + Sync), Type)> {
        let array = |values| (values as &(dyn ToSql + Sync), Type::TEXT_ARRAY);
        self.0.iter().map(array).collect()
    }

    /// The number of the parameter that follows.
    pub(super) fn next(&self) -> usize {
        self.0.len() + 1
    }
}

/// Where a referenced row is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Whereabouts {
    /// In its table.
    Standing,
    /// In `synapse.displaced`.
    Displaced,
    /// Nowhere.
    Gone,
}

/// Reads entries after the id `after`, in the order in which they were noted. `told` selects those that were reported
/// already, or else those that were not.
pub(super) async fn read(client: &Client, told: bool, after: i64) -> Result<Vec<Entry>, Error> {
    let sql = "SELECT id, child_schema, child_table, foreign_key, ARRAY(SELECT jsonb_array_elements_text(refs)), \
               image IS NOT NULL, displaced, kept_at > now() - make_interval(secs => $4), kept_with, \
               gone_by -> 'void' IS NOT NULL FROM synapse.orphans \
               WHERE foreign_key IS NOT NULL AND (state <> 'waiting') = $1 AND id > $2 ORDER BY id LIMIT $3";
    let patience = OTHERS_MEND_WITHIN.as_secs_f64();
    let rows = client.query(sql, &[&told, &after, &READ_AT_ONCE, &patience]).await?;
    let entry = |row: &tokio_postgres::Row| {
        Ok(Entry {
            id: row.try_get(0)?,
            child: (row.try_get(1)?, row.try_get(2)?),
            key: row.try_get(3)?,
            refs: Refs::new(row.try_get(4)?),
            has_image: row.try_get(5)?,
            displaced: row.try_get(6)?,
            fresh: row.try_get(7)?,
            kept_with: row.try_get(8)?,
            void: row.try_get(9)?,
            told,
        })
    };
    rows.iter().map(entry).collect()
}

/// Counts the entries by state.
pub(super) async fn counts(client: &Client) -> Result<OrphanCounts, Error> {
    let sql = "SELECT count(*) FILTER (WHERE state = 'waiting'), count(*) FILTER (WHERE state = 'reported'), \
               count(*) FILTER (WHERE state = 'displaced'), count(*) FILTER (WHERE state = 'stuck') \
               FROM synapse.orphans WHERE foreign_key IS NOT NULL";
    let row = client.query_one(sql, &[]).await?;
    let sql = "SELECT format('rows of %s.%s refer to a row of %s.%s that is gone, through %s: %s', child_schema, \
               child_table, schema_name, table_name, foreign_key, problem) FROM synapse.orphans \
               WHERE state = 'stuck' ORDER BY id LIMIT $1";
    let stuck = client.query(sql, &[&SHOWN]).await?;
    Ok(OrphanCounts {
        waiting: row.try_get::<_, i64>(0)?.unsigned_abs(),
        reported: row.try_get::<_, i64>(1)?.unsigned_abs(),
        displaced: row.try_get::<_, i64>(2)?.unsigned_abs(),
        stuck: row.try_get::<_, i64>(3)?.unsigned_abs(),
        problems: stuck.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?,
    })
}

/// Deletes an entry.
pub(super) async fn forget(transaction: &Transaction<'_>, id: i64) -> Result<(), Error> {
    let sql = "DELETE FROM synapse.orphans WHERE id = $1";
    transaction.execute(sql, &[&id]).await?;
    Ok(())
}

/// Deletes rows that were kept together with entries that are deleted.
pub(super) async fn sweep(client: &Client) -> Result<(), Error> {
    let sql = "DELETE FROM synapse.orphans o WHERE o.foreign_key IS NULL AND NOT EXISTS (SELECT FROM synapse.orphans x \
               WHERE x.kept_with = o.kept_with AND x.foreign_key IS NOT NULL)";
    client.execute(sql, &[]).await?;
    Ok(())
}

/// Locks an entry as it was read until the transaction ends. Whoever deletes the missing row again has to wait for
/// that.
///
/// # Errors
/// Also when the entry has changed since it was read: the row came back and was deleted again.
pub(super) async fn hold(transaction: &Transaction<'_>, entry: &Entry) -> Result<(), Error> {
    let sql = "SELECT FROM synapse.orphans WHERE id = $1 AND kept_with = $2 FOR UPDATE";
    match transaction.query_opt(sql, &[&entry.id, &entry.kept_with]).await? {
        Some(_) => Ok(()),
        None => Err(Error::TryAgain(
            "the row was deleted again while it was read".to_owned(),
        )),
    }
}

/// Sets the state of an entry that stays, and the reason.
pub(super) async fn mark(
    client: &impl GenericClient,
    id: i64,
    state: &str,
    problem: Option<&str>,
) -> Result<(), Error> {
    let sql = "UPDATE synapse.orphans SET state = $2, problem = $3, displaced = displaced OR $2 = 'displaced' WHERE id = $1 \
               AND (state, problem) IS DISTINCT FROM ($2, $3)";
    client.execute(sql, &[&id, &state, &problem]).await?;
    Ok(())
}

/// Whether the referenced row exists. If so, it is locked until the transaction ends.
pub(super) async fn stands(transaction: &Transaction<'_>, key: &ForeignKey, refs: &Refs) -> Result<bool, Error> {
    let sql = format!("SELECT FROM {} FOR KEY SHARE OF p", key.sent_with_parents());
    Ok(!transaction.query_typed(&sql, &refs.parameters()).await?.is_empty())
}

/// Where the referenced row is. Nothing is locked: it may be in its table or displaced a moment later.
pub(super) async fn whereabouts(
    transaction: &Transaction<'_>,
    key: &ForeignKey,
    refs: &Refs,
) -> Result<Whereabouts, Error> {
    let rows = transaction
        .query_typed(&key.parent_whereabouts(), &refs.parameters())
        .await?;
    let Some(row) = rows.first() else {
        return Ok(Whereabouts::Gone);
    };
    Ok(match (row.try_get(0)?, row.try_get(1)?) {
        (true, _) => Whereabouts::Standing,
        (false, true) => Whereabouts::Displaced,
        (false, false) => Whereabouts::Gone,
    })
}

/// Whether rows refer to these values. If so, one of them is locked until the transaction ends.
pub(super) async fn referred(transaction: &Transaction<'_>, key: &ForeignKey, refs: &Refs) -> Result<bool, Error> {
    let sql = format!("SELECT FROM {} LIMIT 1 FOR KEY SHARE OF c", key.sent_with_children());
    Ok(!transaction.query_typed(&sql, &refs.parameters()).await?.is_empty())
}
