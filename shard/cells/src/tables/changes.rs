//! Keeps the changes of a stream that concern the moving shards, and merges them into few statements. It does no IO.
//!
//! Between two steps a table has rows that its source had at one moment. So no unique constraint fails that held there.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use synapse_shard_map::{Key, ShardSet};
use synapse_wal_pgoutput::Value;

use crate::error::ChangeError;

/// What a key or a row costs besides its text.
const ENTRY_BYTES: usize = 16;

/// What one transaction of the target writes, by the tables' names.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Rows {
    pub(crate) steps: Vec<(String, Step)>,
    /// About how large they are.
    pub(crate) bytes: usize,
    /// Whether they are of the snapshot. Changes may be written within the pause.
    pub(crate) is_copy: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Step {
    /// Keys, of which some may be those of other shards' rows.
    Delete(Vec<Vec<Bytes>>),
    /// Rows in COPY's text format.
    Insert(Bytes),
    /// The stream lacks large values that an UPDATE has left alone. They have no entry in `values`.
    Update {
        key: Vec<Bytes>,
        values: Vec<Option<Option<Bytes>>>,
        /// False if the shard key is such a value.
        must_exist: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyType {
    Integer,
    Text,
    Uuid,
}

impl KeyType {
    /// From `key_type` of `synapse.all_kinds`.
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name {
            "bigint" => Some(KeyType::Integer),
            "text" => Some(KeyType::Text),
            "uuid" => Some(KeyType::Uuid),
            _ => None,
        }
    }

    fn parse(self, text: &[u8]) -> Option<Key<'_>> {
        Some(match self {
            KeyType::Integer => Key::Integer(str::from_utf8(text).ok()?.parse().ok()?),
            KeyType::Text => Key::Text(text),
            KeyType::Uuid => {
                let digits = str::from_utf8(text).ok()?.replace('-', "");
                Key::Uuid(u128::from_str_radix(&digits, 16).ok()?.to_be_bytes())
            }
        })
    }
}

/// The columns of a table that can be written, in the order of their names.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) name: String,
    pub(crate) columns: Vec<String>,
    pub(crate) key: Vec<usize>,
    /// `None` if all its rows are meant: those of a reference table, or of a tenant.
    pub(crate) shard_key: Option<(usize, KeyType)>,
}

/// All that has happened to one key since its table's last step.
struct Net {
    may_have_existed: bool,
    row: Option<Vec<Option<Bytes>>>,
}

pub(crate) struct Changes {
    shards: ShardSet,
    /// Whether it has left out a row of another shard.
    pub(crate) has_others: bool,
    rows: Rows,
    open: BTreeMap<String, BTreeMap<Vec<Bytes>, Net>>,
}

impl Changes {
    pub(crate) fn new(shards: ShardSet) -> Self {
        Changes {
            shards,
            has_others: false,
            rows: Rows::default(),
            open: BTreeMap::new(),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.rows.bytes
    }

    /// Takes an insert, an update or a delete. Of the old row only the key counts.
    ///
    /// An update can change a row's shard: an applier writes a delete and an insert of one key as such.
    pub(crate) fn push(
        &mut self,
        table: &Layout,
        old: Option<&[Value]>,
        new: Option<&[Value]>,
    ) -> Result<(), ChangeError> {
        let named = old.filter(|_| table.shard_key.is_none_or(|(at, _)| table.key.contains(&at)));
        let (moved, moves) = (self.has(table, named)?, self.has(table, new)?);
        self.has_others |= [moved, moves].contains(&Some(false));
        let old = old
            .filter(|_| moved != Some(false))
            .map(|old| key(table, old))
            .transpose()?;
        let Some(new) = new.filter(|_| moves != Some(false)) else {
            if let Some(old) = old {
                self.set(table, old, None);
            }
            return Ok(());
        };
        let before = old
            .as_ref()
            .and_then(|old| self.open.get(&table.name)?.get(old)?.row.as_ref());
        let filled = new.iter().enumerate().map(|(at, value)| match value {
            Value::Null => Some(None),
            Value::Text(text) | Value::Binary(text) => Some(Some(Bytes::copy_from_slice(text))),
            Value::UnchangedToast => before.map(|row| row[at].clone()),
        });
        let values = Vec::from_iter(filled);
        match (values.iter().cloned().collect::<Option<Vec<_>>>(), old) {
            (Some(row), old) => {
                if let Some(old) = old {
                    self.set(table, old, None);
                }
                let key = table.key.iter().map(|at| row[*at].clone().unwrap_or_default());
                self.set(table, key.collect(), Some(row));
            }
            (None, Some(key)) => {
                self.close(&table.name);
                self.rows.bytes += size(key.iter().chain(values.iter().flatten().flatten()));
                let must_exist = moves.is_some();
                self.rows.steps.push((
                    table.name.clone(),
                    Step::Update {
                        key,
                        values,
                        must_exist,
                    },
                ));
            }
            (None, None) if moves.is_none() => {}
            (None, None) => return Err(ChangeError::KeyChanged(table.name.clone())),
        }
        Ok(())
    }

    /// `None` if nothing has changed.
    pub(crate) fn take(&mut self) -> Option<Rows> {
        for table in Vec::from_iter(self.open.keys().cloned()) {
            self.close(&table);
        }
        Some(std::mem::take(&mut self.rows)).filter(|rows| !rows.steps.is_empty())
    }

    /// Whether a row is of the moving shards. `None` if the stream does not say.
    fn has(&self, table: &Layout, row: Option<&[Value]>) -> Result<Option<bool>, ChangeError> {
        let Some((at, key_type)) = table.shard_key else {
            return Ok(row.map(|_| true));
        };
        let Some(Value::Text(text)) = row.map(|row| row[at]) else {
            return Ok(None);
        };
        let key = key_type.parse(text);
        let key = key.ok_or_else(|| ChangeError::KeyUnreadable(table.name.clone()))?;
        Ok(Some(self.shards.contains(key.shard())))
    }

    fn set(&mut self, table: &Layout, key: Vec<Bytes>, row: Option<Vec<Option<Bytes>>>) {
        self.rows.bytes += size(key.iter().chain(row.iter().flatten().flatten()));
        let first = Net {
            may_have_existed: row.is_none(),
            row: None,
        };
        let keys = self.open.entry(table.name.clone()).or_default();
        keys.entry(key).or_insert(first).row = row;
    }

    fn close(&mut self, table: &str) {
        let (mut keys, mut text) = (Vec::new(), BytesMut::new());
        for (key, net) in self.open.remove(table).unwrap_or_default() {
            keys.extend(net.may_have_existed.then_some(key));
            if let Some(row) = net.row {
                write_line(&row, &mut text);
            }
        }
        let delete = (!keys.is_empty()).then_some(Step::Delete(keys));
        let insert = (!text.is_empty()).then(|| Step::Insert(text.freeze()));
        let steps = delete.into_iter().chain(insert);
        self.rows.steps.extend(steps.map(|step| (table.to_owned(), step)));
    }
}

fn key(table: &Layout, row: &[Value]) -> Result<Vec<Bytes>, ChangeError> {
    let text = |at: &usize| match row[*at] {
        Value::Text(text) => Ok(Bytes::copy_from_slice(text)),
        Value::Null | Value::UnchangedToast | Value::Binary(_) => Err(ChangeError::KeyMissing(table.name.clone())),
    };
    table.key.iter().map(text).collect()
}

fn size<'a>(texts: impl Iterator<Item = &'a Bytes>) -> usize {
    ENTRY_BYTES + texts.map(Bytes::len).sum::<usize>()
}

fn write_line(row: &[Option<Bytes>], text: &mut BytesMut) {
    for (at, value) in row.iter().enumerate() {
        match value {
            None => text.put_slice(br"\N"),
            Some(value) => {
                for byte in value {
                    match byte {
                        b'\\' => text.put_slice(br"\\"),
                        b'\t' => text.put_slice(br"\t"),
                        b'\n' => text.put_slice(br"\n"),
                        b'\r' => text.put_slice(br"\r"),
                        plain => text.put_u8(*plain),
                    }
                }
            }
        }
        text.put_u8(if at + 1 == row.len() { b'\n' } else { b'\t' });
    }
}

#[cfg(test)]
mod tests;
