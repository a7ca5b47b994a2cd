//! Writes messages as `proto.c` does: the inverse of `decode`, which shows that decoding loses nothing.

use synapse_wal_pgoutput::{Commit, Message, OldTuple, Prepared, RelationMessage, TupleData, Value};
use synapse_wal_types::Xid;

pub(crate) fn encode(message: &Message<'_>) -> Vec<u8> {
    let mut sink = Sink::default();
    sink.u8(message.kind() as u8);
    match message {
        Message::Begin(begin) => sink.u64(begin.final_lsn.0).i64(begin.commit_ts.0).u32(begin.xid.0),
        Message::Commit(commit) => sink.commit(commit),
        Message::Origin(origin) => sink.u64(origin.origin_lsn.0).string(origin.name),
        Message::Relation(relation) => sink.relation(relation),
        Message::Type(named) => sink
            .xid(named.xid)
            .u32(named.oid.0)
            .string(named.schema)
            .string(named.name),
        Message::Insert(insert) => sink.xid(insert.xid).u32(insert.relation.0).tuple(b'N', &insert.new),
        Message::Update(update) => {
            sink.xid(update.xid).u32(update.relation.0);
            if let Some(old) = &update.old {
                sink.old(old);
            }
            sink.tuple(b'N', &update.new)
        }
        Message::Delete(delete) => sink.xid(delete.xid).u32(delete.relation.0).old(&delete.old),
        Message::Truncate(truncate) => {
            sink.xid(truncate.xid).u32(truncate.relations.len().try_into().unwrap());
            sink.u8(u8::from(truncate.options.cascade) | u8::from(truncate.options.restart_identity) << 1);
            truncate.relations.iter().fold(&mut sink, |sink, oid| sink.u32(oid.0))
        }
        Message::Message(logical) => {
            sink.xid(logical.xid).u8(logical.transactional.into());
            sink.u64(logical.lsn.0).string(logical.prefix).counted(logical.content)
        }
        Message::StreamStart(start) => sink.u32(start.xid.0).u8(start.first_segment.into()),
        Message::StreamStop => &mut sink,
        Message::StreamCommit(stream) => sink.u32(stream.xid.0).commit(&stream.commit),
        Message::StreamAbort(abort) => {
            if let Some(record) = abort.record {
                sink.u32(abort.xid.0)
                    .u32(abort.subxid.0)
                    .u64(record.lsn.0)
                    .i64(record.ts.0)
            } else {
                sink.u32(abort.xid.0).u32(abort.subxid.0)
            }
        }
        Message::BeginPrepare(prepared) => sink.prepared(prepared),
        Message::Prepare(prepared) | Message::StreamPrepare(prepared) => sink.u8(0).prepared(prepared),
        Message::CommitPrepared(commit) => {
            sink.u8(0).u64(commit.commit_lsn.0).u64(commit.end_lsn.0);
            sink.i64(commit.commit_ts.0).u32(commit.xid.0).string(commit.gid)
        }
        Message::RollbackPrepared(rollback) => {
            sink.u8(0).u64(rollback.prepare_end_lsn.0);
            sink.u64(rollback.rollback_end_lsn.0);
            sink.i64(rollback.prepare_ts.0).i64(rollback.rollback_ts.0);
            sink.u32(rollback.xid.0).string(rollback.gid)
        }
    };
    sink.0
}

#[derive(Default)]
struct Sink(Vec<u8>);

impl Sink {
    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }

    fn u8(&mut self, value: u8) -> &mut Self {
        self.bytes(&[value])
    }

    fn u32(&mut self, value: u32) -> &mut Self {
        self.bytes(&value.to_be_bytes())
    }

    fn u64(&mut self, value: u64) -> &mut Self {
        self.bytes(&value.to_be_bytes())
    }

    fn i64(&mut self, value: i64) -> &mut Self {
        self.bytes(&value.to_be_bytes())
    }

    /// The xid that precedes a message inside a stream, nothing outside.
    fn xid(&mut self, xid: Option<Xid>) -> &mut Self {
        match xid {
            Some(xid) => self.u32(xid.0),
            None => self,
        }
    }

    fn column_count(&mut self, count: usize) -> &mut Self {
        self.bytes(&u16::try_from(count).unwrap().to_be_bytes())
    }

    fn counted(&mut self, bytes: &[u8]) -> &mut Self {
        self.u32(bytes.len().try_into().unwrap()).bytes(bytes)
    }

    fn string(&mut self, text: &str) -> &mut Self {
        self.bytes(text.as_bytes()).u8(0)
    }

    fn commit(&mut self, commit: &Commit) -> &mut Self {
        self.u8(0).u64(commit.commit_lsn.0);
        self.u64(commit.end_lsn.0).i64(commit.commit_ts.0)
    }

    fn prepared(&mut self, prepared: &Prepared<'_>) -> &mut Self {
        self.u64(prepared.prepare_lsn.0).u64(prepared.end_lsn.0);
        self.i64(prepared.prepare_ts.0).u32(prepared.xid.0).string(prepared.gid)
    }

    fn relation(&mut self, relation: &RelationMessage<'_>) -> &mut Self {
        self.xid(relation.xid).u32(relation.oid.0);
        self.string(relation.schema).string(relation.name);
        self.u8(relation.identity as u8).column_count(relation.columns.len());
        for column in &relation.columns {
            self.u8(column.key.into()).string(column.name);
            self.u32(column.type_oid.0).bytes(&column.type_modifier.to_be_bytes());
        }
        self
    }

    fn old(&mut self, old: &OldTuple<'_>) -> &mut Self {
        match old {
            OldTuple::Key(tuple) => self.tuple(b'K', tuple),
            OldTuple::Full(tuple) => self.tuple(b'O', tuple),
        }
    }

    fn tuple(&mut self, tag: u8, tuple: &TupleData<'_>) -> &mut Self {
        self.u8(tag).column_count(tuple.values.len());
        for value in &tuple.values {
            match value {
                Value::Null => self.u8(b'n'),
                Value::UnchangedToast => self.u8(b'u'),
                Value::Text(bytes) => self.u8(b't').counted(bytes),
                Value::Binary(bytes) => self.u8(b'b').counted(bytes),
            };
        }
        self
    }
}
