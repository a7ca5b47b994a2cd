//! Finds in a node's WAL what its commits since a restore point have done about other cells (decision 47). It does no IO.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;
use synapse_engine_identity::CellName;
use synapse_shard_map::ShardSet;
use synapse_shard_twophase::{Id, Note, PreparedBranch};
use synapse_wal_types::{Lsn, Oid, PgTimestamp, Xid};
use synapse_wal_xlog::heap::{self, Columns, RowChange, Varlena};
use synapse_wal_xlog::transaction::{Completion, Transaction};
use synapse_wal_xlog::{Error, Fault, LogicalMessage, Record, RelFileLocator};

use crate::commits::PIECE_BYTES;

/// Reads the records that follow a restore point.
#[derive(Debug)]
pub struct WalNotes {
    cell: CellName,
    /// The point's name.
    point: String,
    /// `None` until the point's message has come.
    files: Option<(Oid, Files)>,
    /// What the open transactions and subtransactions have written.
    open: HashMap<Xid, Vec<Row>>,
    found: Noted,
}

/// What a node's WAL says.
#[derive(Clone, Debug, Default)]
pub struct Noted {
    /// The notes, each with the position of its commit.
    pub notes: Vec<(u64, Note)>,
    /// The transaction and the time of each such commit.
    pub commits: BTreeMap<u64, (Xid, PgTimestamp)>,
    /// The shards that the cell serves, from each position on. The first is that of the point.
    pub serves: Vec<(u64, ShardSet)>,
    /// From this commit on the notes are not known: the node has undone some, or has given their tables new files.
    pub end: Option<Lsn>,
}

/// The message behind a point. The numbers are those of files.
#[derive(Debug, Deserialize)]
struct Files {
    serves: String,
    commits: Oid,
    past_commits: Oid,
    parts: Oid,
    placement: Oid,
    voided: Oid,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Row {
    Note(Note),
    /// A row of `synapse.commits` is deleted, so one of `synapse.past_commits` is no move.
    Swept,
    Past(Id, CellName),
    Serves(ShardSet),
    Voided,
}

type Reading = fn(RowChange<'_>) -> Result<Option<Row>, Fault>;

impl WalNotes {
    /// For the point with this name in the WAL.
    #[must_use]
    pub fn new(cell: CellName, point: String) -> Self {
        WalNotes {
            cell,
            point,
            files: None,
            open: HashMap::new(),
            found: Noted::default(),
        }
    }

    /// Takes the next record.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn read(&mut self, record: &Record<'_>) -> Result<(), Error> {
        if self.files.is_none() {
            let message = LogicalMessage::read(record)?.filter(|it| it.prefix == self.point.as_bytes());
            self.files = message.and_then(|it| Some((it.database, serde_json::from_slice(it.content).ok()?)));
            let serves = self.files.iter().map(|(_, it)| (0, ShardSet::of_bits(&it.serves)));
            self.found.serves.extend(serves);
        } else if let Some(reading) = heap::table(record).and_then(|file| self.reading(file)) {
            for change in heap::rows(record)? {
                let row = reading(change).map_err(|fault| record.error(fault))?;
                self.open.entry(record.xid()).or_default().extend(row);
            }
        } else {
            match Transaction::read(record)? {
                Some(Transaction::Committed(end)) => self.commit(record.lsn, &end),
                Some(Transaction::Aborted(end)) => drop(self.rows_of(&end)),
                Some(Transaction::Prepared(_) | Transaction::Assigned { .. } | Transaction::Invalidated { .. })
                | None => {}
            }
        }
        Ok(())
    }

    /// `None` if the point has no message, as those of version 0.2.0.
    #[must_use]
    pub fn finish(self) -> Option<Noted> {
        self.files.map(|_| self.found)
    }

    fn reading(&self, file: RelFileLocator) -> Option<Reading> {
        let (_, files) = self.files.as_ref().filter(|(database, _)| *database == file.database)?;
        let all: [(Oid, Reading); 5] = [
            (files.commits, of_commits),
            (files.past_commits, of_past_commits),
            (files.parts, of_parts),
            (files.placement, of_placement),
            (files.voided, |_| Ok(Some(Row::Voided))),
        ];
        all.into_iter().find(|it| it.0 == file.number).map(|it| it.1)
    }

    fn rows_of(&mut self, end: &Completion<'_>) -> Vec<Row> {
        let all = [end.xid].into_iter().chain(end.subtransactions);
        all.filter_map(|xid| self.open.remove(&xid)).flatten().collect()
    }

    fn commit(&mut self, lsn: Lsn, end: &Completion<'_>) {
        let rows = self.rows_of(end);
        let undoes = rows.contains(&Row::Voided) && rows.iter().any(|row| *row != Row::Voided);
        if undoes || end.relations.iter().any(|file| self.reading(file).is_some()) {
            self.found.end.get_or_insert(lsn);
        }
        if self.found.end.is_some() {
            return;
        }
        let is_move = rows.iter().any(|row| matches!(row, Row::Serves(_))) && !rows.contains(&Row::Swept);
        // A branch that was prepared before the point has written its row before.
        let name = end.prepared.and_then(|it| str::from_utf8(it.identifier?).ok());
        let branch = name
            .and_then(PreparedBranch::named)
            .filter(|it| it.deciding_cell != self.cell);
        let named = branch.map(|it| Row::Note(Note::Committed(it.id, it.deciding_cell)));
        for row in named
            .into_iter()
            .chain(rows.into_iter().filter(|row| Some(*row) != named))
        {
            let note = match row {
                Row::Note(note) => note,
                Row::Past(id, cell) if is_move => Note::Moved(id, cell),
                Row::Serves(shards) => {
                    self.found.serves.push((lsn.0, shards));
                    continue;
                }
                Row::Past(..) | Row::Swept | Row::Voided => continue,
            };
            self.found.notes.push((lsn.0, note));
            self.found.commits.insert(lsn.0, (end.xid, end.time));
        }
    }
}

/// Any role can write rows of its own into `synapse.commits`, so a name may be none.
fn cell(columns: &mut Columns<'_>) -> Result<Option<CellName>, Fault> {
    Ok(match columns.varlena()? {
        Varlena::Plain(name) => str::from_utf8(name).ok().and_then(|name| name.parse().ok()),
        Varlena::Toasted(_) => None,
    })
}

fn of_commits(change: RowChange<'_>) -> Result<Option<Row>, Fault> {
    let RowChange::Written(mut row) = change else {
        return Ok(Some(Row::Swept));
    };
    let (id, other, decides) = (Id(row.int8()?), cell(&mut row)?, row.boolean()?);
    let note = if decides { Note::Decided } else { Note::Committed };
    Ok(other.map(|other| Row::Note(note(id, other))))
}

fn of_past_commits(change: RowChange<'_>) -> Result<Option<Row>, Fault> {
    let RowChange::Written(mut row) = change else {
        return Ok(None);
    };
    let (_entry, other, digest) = (row.uuid()?, cell(&mut row)?, Id(row.int8()?));
    Ok(other.map(|other| Row::Past(digest, other)))
}

/// Only the last piece of a branch is not full.
fn of_parts(change: RowChange<'_>) -> Result<Option<Row>, Fault> {
    match change {
        RowChange::Deleted(mut key) => Ok(Some(Row::Note(Note::Dropped(Id(key.int8()?))))),
        RowChange::Written(mut row) => {
            let (id, _piece, _decider) = (Id(row.int8()?), row.int4()?, row.varlena()?);
            let (is_final, changes) = (row.boolean()?, row.varlena()?);
            Ok((!is_final && changes.bytes() < PIECE_BYTES).then_some(Row::Note(Note::Stored(id))))
        }
    }
}

fn of_placement(change: RowChange<'_>) -> Result<Option<Row>, Fault> {
    let RowChange::Written(mut row) = change else {
        return Ok(None);
    };
    let (_only, _cell, _version) = (row.boolean()?, row.varlena()?, row.int8()?);
    let Varlena::Plain(serves) = row.varlena()? else {
        return Ok(None);
    };
    // The bits follow their number.
    let bits = Vec::from_iter(serves.iter().skip(4).map(|byte| format!("{byte:08b}")));
    Ok(Some(Row::Serves(ShardSet::of_bits(&bits.concat()))))
}
