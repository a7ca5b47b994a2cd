//! Rows that a batch deletes although other rows refer to them. They are looked for after everything is written, and
//! another attempt keeps a copy of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synapse_engine_change::{Change, Old, Value};
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{ColumnId, KeyHash, Origin, RowId, Stamp};
use synapse_engine_plan::{Referring, Table};
use synapse_engine_statements::{ForeignKey, Orphaned, REFERRING_MAX, Reference, Transaction};

use super::failure::Failure;
use super::removed_references::{References, RemovedReferences};
use crate::applier::Applier;
use crate::columns::{leaf_with_key, names};
use crate::feed::Next;
use crate::orphans::{self, Keys};

/// The result of looking for rows that refer to deleted rows.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Looked {
    /// References that are left to other nodes.
    others: u64,
    /// Whether anything was noted.
    noted: bool,
}

/// A row of which the next attempt keeps a copy: that attempt deletes it, and rows of this node refer to it.
#[derive(Clone, Debug)]
pub(crate) struct Kept {
    keys: Arc<Keys>,
    key: usize,
    reference: Reference,
    /// The stamp of the write that deletes it, as JSON.
    gone_by: String,
}

impl Applier {
    /// Keeps copies of the rows to which an earlier attempt found references. Call this before anything is written.
    pub(super) async fn keep(&self, transaction: &mut Transaction<'_>, origin: Origin) -> Result<(), Failure> {
        let Some(kept) = self.kept.get(&origin) else {
            return Ok(());
        };
        for alike in kept.chunk_by(|a, b| a.key == b.key && a.gone_by == b.gone_by && Arc::ptr_eq(&a.keys, &b.keys)) {
            let references: Vec<Reference> = alike.iter().map(|kept| kept.reference.clone()).collect();
            let Kept { keys, key, gone_by, .. } = &alike[0];
            transaction
                .keep(keys.at(*key), keys.all(), &references, gone_by)
                .await?;
        }
        Ok(())
    }

    /// Counts the orphans, and wakes the task that mends them. Call this after the commit.
    pub(super) fn tell_orphans(&self, Looked { others, noted }: Looked) {
        self.applying.orphans.left_to_others.add(others);
        if noted {
            self.applying.orphans.noted();
        }
    }

    /// Looks for rows that refer to deleted rows. If this node has to mend some of them, and no copy of the deleted row
    /// was kept, the attempt fails, and the next one keeps a copy. Displaced rows are kept already: they are noted at
    /// once.
    pub(super) async fn look_for_orphans(
        &mut self,
        transaction: &mut Transaction<'_>,
        (origin, last): (Origin, &Stamp),
        txns: &[Next],
        gone: RemovedReferences,
    ) -> Result<Looked, Failure> {
        let keys = Arc::clone(&gone.keys);
        let tables: Vec<(String, String)> = gone.tables.into_iter().collect();
        let mut looked = Looked::default();
        if tables.is_empty() && gone.missed.is_empty() {
            return Ok(looked);
        }
        // Foreign keys may have been created since they were read.
        let committed = self.unchanged_keys.is_none();
        if committed && (gone.mixed || !keys.agree(&tables, &transaction.marks(&tables).await?)) {
            orphans::refresh(&self.applying, &self.catalog).await?;
            return Err(Failure::OtherKeys);
        }
        for (place, displaced) in gone.displaced {
            looked = self
                .note_displaced(transaction, &keys, (place, displaced), looked)
                .await?;
        }
        let mut lost: BTreeMap<usize, BTreeSet<Reference>> = BTreeMap::new();
        for (place, references) in gone.missed {
            let references: Vec<Reference> = references.into_iter().collect();
            self.look_at(transaction, keys.at(place));
            let found = transaction.orphaned(keys.at(place), &references).await?;
            // These rows were made here (`Referring::made_here`), so this node mends all of them.
            let mine = found.into_iter().map(|orphaned| orphaned.reference);
            lost.entry(place).or_default().extend(mine);
        }
        for (place, references) in gone.by_key {
            let key = keys.at(place);
            self.look_at(transaction, key);
            let references = match references {
                References::These(these) => these.into_iter().collect(),
                References::Any => transaction.dangling(key).await?,
            };
            if references.is_empty() {
                continue;
            }
            let found = transaction.orphaned(key, &references).await?;
            let mine = self.mine(transaction, &keys, place, &found).await?;
            looked.others += (found.len() - mine.len()) as u64;
            lost.entry(place).or_default().extend(mine);
        }
        let mut open = Vec::new();
        for (place, lost) in lost {
            let known = self.kept.get(&origin).map_or(&[][..], Vec::as_slice);
            let is_kept = |r: &Reference| {
                known
                    .iter()
                    .any(|k| keys.at(place) == k.keys.at(k.key) && k.reference == *r)
            };
            let missing = lost.into_iter().filter(|reference| !is_kept(reference));
            open.extend(missing.map(|reference| {
                let by = taker(txns, &keys, place, &reference);
                Kept {
                    keys: Arc::clone(&keys),
                    key: place,
                    reference,
                    gone_by: as_json(by.as_ref().unwrap_or(last)),
                }
            }));
        }
        if open.is_empty() {
            return Ok(looked);
        }
        // A copy must have all columns that the table has now.
        if committed && orphans::refresh(&self.applying, &self.catalog).await? != keys {
            return Err(Failure::OtherKeys);
        }
        let kept = self.kept.entry(origin).or_default();
        kept.extend(open);
        Err(Failure::Orphaned)
    }

    /// Tells the session that the next queries are about the tables of a foreign key.
    fn look_at(&self, transaction: &mut Transaction<'_>, key: &ForeignKey) {
        let directory = self.shared.applier_directory();
        let tables = [&key.child, &key.parent].map(|table| directory.get(&table.schema, &table.name));
        transaction.look_at(tables.into_iter().flatten().map(AsRef::as_ref));
    }

    /// Notes displaced rows to which other rows refer, if this node has to mend that.
    async fn note_displaced(
        &self,
        transaction: &mut Transaction<'_>,
        keys: &Keys,
        (place, displaced): (usize, BTreeMap<Reference, String>),
        Looked { others, noted }: Looked,
    ) -> Result<Looked, Failure> {
        let key = keys.at(place);
        self.look_at(transaction, key);
        let references: Vec<Reference> = displaced.keys().cloned().collect();
        let mut found = transaction.orphaned(key, &references).await?;
        // Every node displaces the row, so the nodes that wrote the referring rows see this, too.
        found.iter_mut().for_each(|orphaned| orphaned.overwritten = false);
        let mine = self.mine(transaction, keys, place, &found).await?;
        let mut by: BTreeMap<&str, Vec<Reference>> = BTreeMap::new();
        for reference in &mine {
            by.entry(&displaced[reference]).or_default().push(reference.clone());
        }
        for (gone_by, references) in by {
            transaction.note_displaced(key, &references, gone_by).await?;
        }
        Ok(Looked {
            others: others + (found.len() - mine.len()) as u64,
            noted: noted || !mine.is_empty(),
        })
    }

    /// The references that this node mends.
    async fn mine(
        &self,
        transaction: &mut Transaction<'_>,
        keys: &Keys,
        place: usize,
        found: &[Orphaned],
    ) -> Result<Vec<Reference>, Failure> {
        let is_first = self.shared.nodes().first() == Some(&self.shared.me.node);
        let is_mine = |orphaned: &Orphaned, written_here| {
            let referring = Referring {
                written_here,
                written_now: orphaned.overwritten,
                made_here: false,
                forgotten: orphaned.forgotten,
            };
            referring.is_mended_here(is_first)
        };
        let (at_once, open): (Vec<&Orphaned>, Vec<&Orphaned>) =
            found.iter().partition(|orphaned| is_mine(orphaned, orphaned.local));
        let references = |these: Vec<&Orphaned>| these.into_iter().map(|o| o.reference.clone()).collect();
        let mut mine: Vec<Reference> = references(at_once);
        let directory = self.shared.applier_directory();
        let key = keys.at(place);
        let Some(table) = leaf_with_key(&directory, &key.child) else {
            return Ok(mine);
        };
        if open.is_empty() {
            return Ok(mine);
        }
        let names = names(table, &table.key);
        let references: Vec<Reference> = references(open.clone());
        let rows = transaction.referring(key, &references, &names).await?;
        // Beyond this limit it is not looked up who wrote the rows: it is better that two nodes bring back the same row
        // than none.
        let mut wrote = vec![rows.len() >= REFERRING_MAX; open.len()];
        let mut kernel = lock(&self.kernel);
        for row in rows {
            let (schema, name) = &row.table;
            if let Some(table) = directory.get(schema, name)
                && let Some(id) = row_id(table, &names, &row.values)
                && kernel.wrote(id)
            {
                wrote[row.at] = true;
            }
        }
        let found_out = open
            .into_iter()
            .zip(wrote)
            .filter(|(orphaned, wrote)| is_mine(orphaned, *wrote));
        mine.extend(found_out.map(|(orphaned, _)| orphaned.reference.clone()));
        Ok(mine)
    }
}

/// The id of a row, from the text of its key; `None` where its table has another key.
fn row_id(table: &Table, names: &[String], values: &[Option<Vec<u8>>]) -> Option<RowId> {
    let part = |id: &ColumnId| {
        let column = table.at(*id);
        let at = names.iter().position(|name| *name == column.name)?;
        Some(column.class.canonical(values[at].as_deref()?))
    };
    let parts = table.key.iter().map(part).collect::<Option<Vec<_>>>()?;
    Some(RowId {
        table: table.id,
        key: KeyHash::of(parts.iter().map(AsRef::as_ref)),
    })
}

/// The last transaction that deletes the row that `reference` names, gives it another key, or truncates its table.
fn taker(txns: &[Next], keys: &Keys, place: usize, reference: &Reference) -> Option<Stamp> {
    let key = keys.at(place);
    let takes = |change: Change<'_>| {
        let relation = change.relation();
        let is_parent = |(schema, name): &(String, String)| *schema == relation.schema && *name == relation.name;
        if !key.parent.leaves.iter().any(is_parent) {
            return false;
        }
        let old = match change {
            Change::Insert { .. } | Change::Update { old: None, .. } => return false,
            Change::Truncate { .. } => return true,
            Change::Delete { old, .. } | Change::Update { old: Some(old), .. } => Old::tuple(old),
        };
        key.columns.iter().zip(reference).all(|(pair, text)| {
            let at = relation.columns.iter().position(|column| column.name == pair.parent);
            at.is_some_and(|at| old.get(at) == text.as_deref().map_or(Value::Null, Value::Text))
        })
    };
    let taker = txns.iter().rev().find(|next| next.block.changes_of(next.at).any(takes));
    taker.map(Next::stamp)
}

/// A stamp as `synapse.conflict_log` has it.
fn as_json(stamp: &Stamp) -> String {
    crate::orphans::stamp_json(stamp.txn, stamp.hlc).to_string()
}
