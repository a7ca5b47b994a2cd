//! Writes version 1 of `pgoutput`, each message in its `XLogData` and `CopyData`. See `proto.c` of PostgreSQL.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use synapse_engine_change::{Change, Identity, Old, Relation, Tuple, Value};
use synapse_wal_types::{Lsn, PgTimestamp};

use crate::Span;

/// Which changes a publication has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[expect(missing_docs, reason = "they are the words of CREATE PUBLICATION")]
pub struct Actions {
    pub insert: bool,
    pub update: bool,
    pub delete: bool,
    pub truncate: bool,
}

/// A column that is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute {
    /// Its place in the journal's relation.
    pub at: usize,
    /// The OID of its type.
    pub type_oid: u32,
    /// Its `atttypmod`.
    pub modifier: i32,
    /// The schema and the name of its base type, unless the type is built in.
    pub type_name: Option<(String, String)>,
}

/// A relation of the journal, as a consumer gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    /// The relation.
    pub relation: Arc<Relation>,
    /// The schema and the name that it is published under.
    pub name: (String, String),
    /// How many tables are published under that name. It is truncated only if they all are.
    pub partitions: usize,
    /// Its columns.
    pub columns: Vec<Attribute>,
}

impl Table {
    /// Tables have another OID on each node, so this one is made up. If two get the same, each is described before its rows.
    fn oid(&self) -> [u8; 4] {
        let mut hasher = crc32fast::Hasher::new();
        for part in [&self.name.0, "\0", &self.name.1] {
            hasher.update(part.as_bytes());
        }
        (hasher.finalize() >> 2 | 1 << 30).to_be_bytes()
    }
}

/// Writes one consumer's stream. A transaction of which it gets nothing is left out.
#[derive(Debug)]
pub struct Encoder {
    /// What has been written. The caller takes it whenever it likes.
    pub out: Vec<u8>,
    /// The time that messages name as that of their sending.
    pub now: PgTimestamp,
    span: Span,
    committed: PgTimestamp,
    position: Lsn,
    has_begun: bool,
    described: HashMap<[u8; 4], Arc<Table>>,
    /// The `TRUNCATE` that is being read: its tables, and whether it restarts their sequences.
    truncated: (Vec<Arc<Table>>, bool),
    cascades: bool,
}

impl Default for Encoder {
    fn default() -> Self {
        Encoder {
            out: Vec::new(),
            now: PgTimestamp(0),
            span: Span::after(Lsn::ZERO, 0),
            committed: PgTimestamp(0),
            position: Lsn::ZERO,
            has_begun: false,
            described: HashMap::new(),
            truncated: (Vec::new(), false),
            cascades: false,
        }
    }
}

impl Encoder {
    /// The next transaction. Each of its changes is then passed to one of the next four methods.
    pub fn begin(&mut self, span: Span, committed: PgTimestamp) {
        (self.span, self.committed, self.position) = (span, committed, span.begin);
        (self.has_begun, self.cascades) = (false, false);
    }

    /// A change that the consumer does not get.
    pub fn skip(&mut self) {
        self.position.0 += 1;
    }

    /// The mark before the tables of a `TRUNCATE`.
    pub fn begin_truncate(&mut self, cascades: bool) {
        self.end_truncation();
        self.cascades = cascades;
        self.skip();
    }

    /// A transactional logical message.
    pub fn message(&mut self, prefix: &[u8], content: &[u8]) {
        self.end_truncation();
        let position = self.position.0.to_be_bytes();
        self.item(&[b"M\x01", &position, prefix, b"\0", &length(content.len()), content]);
        self.skip();
    }

    /// A change of a table.
    pub fn change(&mut self, table: &Arc<Table>, change: &Change<'_>) {
        let (kind, old, new) = match *change {
            Change::Insert { new, .. } => (b"I", None, Some(new)),
            Change::Update { old, new, .. } => (b"U", old, Some(new)),
            Change::Delete { old, .. } => (b"D", Some(old), None),
            Change::Truncate { restart_identity, .. } => {
                self.truncated.0.push(Arc::clone(table));
                self.truncated.1 = restart_identity;
                return self.skip();
            }
        };
        self.end_truncation();
        let oid = self.describe(table);
        let start = self.item(&[kind, &oid]);
        match old {
            Some(Old::Key(row)) => self.tuple(b'K', table, row),
            Some(Old::Full(row)) => self.tuple(b'O', table, row),
            None => {}
        }
        new.into_iter().for_each(|row| self.tuple(b'N', table, row));
        self.close(start);
        self.skip();
    }

    /// Ends the transaction.
    ///
    /// # Panics
    /// If it has had another number of changes than its span has positions for.
    pub fn commit(&mut self) {
        assert_eq!(
            self.position, self.span.commit,
            "one numbering: each change has a position"
        );
        self.end_truncation();
        if self.has_begun {
            let [commit, end] = [self.span.commit, self.span.end].map(|it| it.0.to_be_bytes());
            self.frame(self.span.end, &[b"C\0", &commit, &end, &self.committed.0.to_be_bytes()]);
        }
    }

    /// Says that all up to `end` was sent.
    pub fn keepalive(&mut self, end: Lsn, wants_reply: bool) {
        let (end, now) = (end.0.to_be_bytes(), self.now.0.to_be_bytes());
        self.out
            .extend([&b"d\0\0\0\x16k"[..], &end, &now, &[wants_reply.into()]].concat());
    }

    fn end_truncation(&mut self) {
        if self.truncated.0.is_empty() {
            return;
        }
        let (tables, mut parts) = (std::mem::take(&mut self.truncated.0), HashMap::<_, BTreeSet<_>>::new());
        for table in &tables {
            let name = (&table.relation.schema, &table.relation.name);
            parts.entry(&table.name).or_default().insert(name);
        }
        // The statement has the position of its last table.
        self.position.0 -= 1;
        let mut is_whole = |table: &Table| parts.remove(&table.name).is_some_and(|it| it.len() >= table.partitions);
        let oids = Vec::from_iter(tables.iter().filter(|it| is_whole(it)).map(|it| self.describe(it)));
        if !oids.is_empty() {
            let options = [u8::from(self.truncated.1) << 1 | u8::from(self.cascades)];
            self.item(&[b"T", &length(oids.len()), &options, &oids.concat()]);
        }
        self.skip();
    }

    fn describe(&mut self, table: &Arc<Table>) -> [u8; 4] {
        let (oid, Table { relation, name, .. }) = (table.oid(), &**table);
        if self.described.get(&oid).is_some_and(|it| Arc::ptr_eq(it, table)) {
            return oid;
        }
        self.described.insert(oid, Arc::clone(table));
        self.open();
        let mut columns = Vec::new();
        for it in &table.columns {
            let (column, type_oid) = (&relation.columns[it.at], it.type_oid.to_be_bytes());
            if let Some((schema, name)) = &it.type_name {
                let schema = if schema == "pg_catalog" { "" } else { schema };
                self.frame(
                    Lsn::ZERO,
                    &[b"Y", &type_oid, schema.as_bytes(), b"\0", name.as_bytes(), b"\0"],
                );
            }
            let is_key = [u8::from(column.key || relation.identity == Identity::Full)];
            columns.extend(
                [
                    &is_key,
                    column.name.as_bytes(),
                    b"\0",
                    &type_oid,
                    &it.modifier.to_be_bytes(),
                ]
                .concat(),
            );
        }
        let identity = match relation.identity {
            Identity::Default => b"\0d",
            Identity::Index => b"\0i",
            Identity::Full => b"\0f",
            Identity::Nothing => b"\0n",
        };
        let (schema, name, count) = (name.0.as_bytes(), name.1.as_bytes(), length(table.columns.len()));
        self.frame(
            Lsn::ZERO,
            &[b"R", &oid, schema, b"\0", name, identity, &count[2..], &columns],
        );
        oid
    }

    fn tuple(&mut self, kind: u8, table: &Table, row: Tuple<'_>) {
        self.out.push(kind);
        self.out.extend(&length(table.columns.len())[2..]);
        for column in &table.columns {
            let (kind, bytes) = match row.get(column.at) {
                Value::Null => (b'n', None),
                Value::Unchanged => (b'u', None),
                Value::Text(bytes) => (b't', Some(bytes)),
                Value::Binary(bytes) => (b'b', Some(bytes)),
            };
            self.out.push(kind);
            if let Some(bytes) = bytes {
                self.out.extend(length(bytes.len()));
                self.out.extend_from_slice(bytes);
            }
        }
    }

    /// Writes `BEGIN`, unless it has. Transaction ids repeat across nodes, so this one is made of the position.
    fn open(&mut self) {
        if !std::mem::replace(&mut self.has_begun, true) {
            let (commit, time) = (self.span.commit.0.to_be_bytes(), self.committed.0.to_be_bytes());
            let xid = (3 + self.span.commit.0 % (u64::from(u32::MAX) - 2)).to_be_bytes();
            self.frame(self.span.begin, &[b"B", &commit, &time, &xid[4..]]);
        }
    }

    fn item(&mut self, parts: &[&[u8]]) -> usize {
        self.open();
        self.frame(self.position, parts)
    }

    /// Returns where the frame starts.
    fn frame(&mut self, position: Lsn, parts: &[&[u8]]) -> usize {
        let (start, position, now) = (self.out.len(), position.0.to_be_bytes(), self.now.0.to_be_bytes());
        for part in [&b"d\0\0\0\0w"[..], &position, &position, &now].iter().chain(parts) {
            self.out.extend_from_slice(part);
        }
        self.close(start);
        start
    }

    fn close(&mut self, start: usize) {
        let length = length(self.out.len() - start - 1);
        self.out[start + 1..start + 5].copy_from_slice(&length);
    }
}

fn length(count: usize) -> [u8; 4] {
    u32::try_from(count).expect("a block has less than 4 GB").to_be_bytes()
}
