//! The messages that links carry besides blocks. All are encoded with postcard. A peer with another protocol version
//! was already refused at HELLO.

#![expect(missing_docs, reason = "the fields of messages are named by what they carry")]

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{KeyHash, NodeId, Origin, VersionVector};
use synapse_engine_replication::Heartbeat;
use synapse_wal_types::{Lsn, Xid};
use tokio::sync::mpsc;

use crate::error::Error;
use crate::heard_drops::Heard;
use crate::schema;

/// How a node's refusal begins if it does not know a request. All versions say it in these words.
pub const UNKNOWN_REQUEST: &str = "unreadable request";

/// Asks a peer to ship an origin's blocks after a position. A second request for the same origin replaces the first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscribe {
    pub origin: Origin,
    pub after: Lsn,
}

/// A heartbeat on a link, from the sender of blocks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    /// The stamper's heartbeat. It is absent until the stamper has read its first position.
    pub stamper: Option<Heartbeat>,
    /// Up to where each origin's log is durable at the sender.
    pub durable: VersionVector,
    /// Up to where the sender can ship each origin: the durable end of its logs.
    pub available: VersionVector,
    /// From where the sender can ship each origin. A receiver that needs earlier blocks must get them from another
    /// node.
    pub from: Vec<(Origin, Lsn)>,
    /// Whether an operator has paused shipping on this link.
    pub held: bool,
    /// The sender's place among the nodes. If two nodes have the same one, one of them takes another.
    pub ordinal: u16,
}

/// A request to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// The position of the last transaction that had committed there when the request came. `wait` waits for such
    /// positions.
    Position,
    /// Whether all of these transactions are applied there. The answer comes when they are, when a transaction cannot
    /// be applied, or when the time is over.
    Applied { wanted: VersionVector, patience_ms: u32 },
    /// Pause shipping to a node.
    Hold { to: NodeId },
    /// Ship to a node again.
    Resume { to: NodeId },
    /// How far the node has come in joining. A node asks this before it joins itself.
    MemberStatus,
    /// The tables that a copy would fill, with the columns that it would transfer.
    CopyTables,
    /// Open a snapshot for a node that joins. `members` is the number of members in the joiner's configuration. The
    /// snapshot stays open until the asker drops the request.
    CopyOpen { joiner: Origin, members: u32 },
    /// The rows of a table in the snapshot of a copy.
    CopyTable { copy: u64, table: TableShape },
    /// The replicated tables.
    Tables,
    /// For each bucket of a table's keys, the number of rows and their digest.
    Digest { part: TablePart, buckets: u32 },
    /// The keys in some buckets, each with the digest of its row.
    Keys {
        part: TablePart,
        buckets: u32,
        wanted: Vec<u32>,
    },
    /// The digests of the rows with these keys.
    Rows { part: TablePart, keys: Vec<RowKey> },
    /// The values of the rows with these keys.
    Values { part: TablePart, keys: Vec<RowKey> },
    /// Some columns of one row, as text. It is needed when a row must be inserted as a whole and no journal of the
    /// asker holds these values.
    RowTexts {
        schema: String,
        table: String,
        /// The key's columns and their text.
        key: Vec<(String, Vec<u8>)>,
        columns: Vec<String>,
        /// The row's key hash in the registers, and the transactions that the asker has seen. With it the node reads
        /// the values from its journal if the row does not exist any more, and does not answer with a newer row of the
        /// same key.
        known: Option<(KeyHash, VersionVector)>,
    },
    /// What keeps a table from getting this conflict policy there.
    CheckPolicy {
        schema: String,
        table: String,
        policy: String,
    },
    /// Set a conflict policy. This request goes to the node whose name sorts first.
    SetPolicy {
        schema: String,
        table: String,
        policy: String,
    },
    /// An origin's blocks after a position, up to the one that reaches `until`. The asker's own copies of them are
    /// damaged.
    Blocks { origin: Origin, after: Lsn, until: Lsn },
    /// When the rows with these keys were written last, and by which node's transaction.
    Written { part: TablePart, keys: Vec<RowKey> },
    /// Repair these rows there, in one transaction.
    Repair(RepairRows),
    /// What keeps a table from getting this rule for its foreign keys there.
    CheckForeignKeys { schema: String, table: String },
    /// Set the rule for a table's foreign keys. This request goes to the node whose name sorts first.
    SetForeignKeys {
        schema: String,
        table: String,
        rule: String,
    },
    /// The displaced rows of a table in the snapshot of a copy.
    CopyDisplaced { copy: u64, schema: String, table: String },
    /// The rows that keep those displaced rows out of the table.
    CopyRivals { copy: u64, schema: String, table: String },
    /// When a table, or columns of it, were dropped there. Version 0.1.0 does not know this request.
    Drops { schema: String, table: String },
    /// Refuse the application's writes there, or take them again. Version 0.1.0 does not know this request.
    Writes { allowed: bool },
    /// What is blocked there. Version 0.1.0 does not know this request.
    Problems,
    /// The schema and the roles there. Version 0.1.0 does not know this request.
    Schema,
    /// A step of a schema change. Version 0.1.0 does not know this request.
    SchemaChange(schema::Question),
    /// One [`Answer::RowTexts`] for each key. It is sent only where all members know terms.
    StandingRows(StandingRows),
    /// What `origin` has told that node about the drops of a table. Version 0.1.0 does not know this request.
    HeardDrops {
        origin: Origin,
        schema: String,
        table: String,
    },
    /// Does nothing. A node that knows this request tells resent values from writes, which version 0.1.0 does not.
    KnowsResends,
    /// Whether the node may still show rows of void commits. Version 0.1.0 does not know this request.
    InDoubt,
    /// The answer is [`Answer::RowTexts`]. Version 0.1.0 does not know this request.
    RowBefore(RowBefore),
    /// [`Answer::Roles`], and then a dump of the schema as [`Answer::CopyRows`]. Version 0.1.0 does not know this request.
    CopySchema,
    /// The materialized views that have rows. Version 0.1.0 does not know this request.
    FilledViews,
    /// `synapse.ddl_history` as lines of JSON, in [`Answer::CopyRows`]. Version 0.1.0 does not know this request.
    SchemaHistory,
    /// Fails with the reason if the node cannot be the source of a resync. Versions before 0.3.0 do not know this request.
    CanGiveCopy,
    /// What only that node's server has, as [`Answer::Problems`].
    OnlyHere,
    /// As [`Request::StandingRows`], with [`Answer::ManyRowTexts`]. A link carries only a few answers in a round trip.
    ManyStandingRows(StandingRows),
}

/// Some columns of a row as a write has found them, if the node still has these values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowBefore {
    /// Its table, with the columns that are wanted.
    pub table: TableShape,
    /// The text of its key at that time.
    pub key: Vec<Vec<u8>>,
    /// The node that has written.
    pub origin: Origin,
    /// What that node had applied and committed before.
    pub seen: VersionVector,
}

/// Rows as they are without the asker's void commits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandingRows {
    /// Their table, with the columns that are wanted.
    pub table: TableShape,
    /// The text of their keys.
    pub keys: Vec<Vec<Vec<u8>>>,
    /// What has to be applied before they are read.
    pub applied: VersionVector,
}

/// The part of a table that is compared. Everything is given by name, in the same order on every node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablePart {
    pub schema: String,
    pub table: String,
    pub columns: Vec<String>,
    /// Empty if rows have no key: then they are compared as a multiset.
    pub key: Vec<String>,
}

/// A row's key as text, column by column. For a table without a key it is the digest of the row.
pub type RowKey = Vec<String>;

/// A table as it is defined on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableShape {
    pub schema: String,
    pub table: String,
    pub columns: Vec<String>,
    pub key: Vec<String>,
}

/// How far a node has come in joining, as it tells another node that wants to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberStatus {
    /// It is a member. `whole_for` is set if it began empty in a cluster of so many members and its journal still holds
    /// its whole stream.
    Joined { whole_for: Option<u32> },
    /// It is being filled from another node.
    Copying,
    /// It has not joined yet, but its stream has begun. `empty` says whether no replicated table held a row then.
    New { empty: bool },
}

/// A copy that is open, from which tables can be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opened {
    pub copy: u64,
    /// The transactions that the snapshot contains.
    pub context: VersionVector,
    /// The last of these transactions, or later ones. A node that has applied them has applied everything that the
    /// snapshot contains.
    pub target: VersionVector,
    /// From where the donor can ship every origin. Transactions that the snapshot does not contain had seen everything
    /// before these positions.
    pub begins: Vec<(Origin, Lsn)>,
    pub tables: Vec<TableShape>,
    /// Schema, name and last value of each sequence.
    pub sequences: Vec<(String, String, i64)>,
}

/// A digest of the rows of one bucket, or of one key, that does not depend on their order: their number, and the sums
/// of the two halves of each row's digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Digest {
    pub rows: u64,
    pub high: u64,
    pub low: u64,
}

impl Digest {
    /// The digest of one row, from its MD5 in hexadecimal.
    pub fn of_row(md5: &str) -> Option<Self> {
        let number = |digits: Option<&str>| u64::from_str_radix(digits?, 16).ok();
        Some(Digest {
            rows: 1,
            high: number(md5.get(..16))?,
            low: number(md5.get(16..32))?,
        })
    }

    /// The digest of both sets of rows together.
    pub fn and(self, other: Digest) -> Digest {
        Digest {
            rows: self.rows + other.rows,
            high: self.high.wrapping_add(other.high),
            low: self.low.wrapping_add(other.low),
        }
    }
}

/// A row's values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowValues {
    pub key: RowKey,
    /// JSON text: an object with the key's columns, or with all columns if the table has no key.
    pub key_json: String,
    /// The values as JSON text, in the order of the part's columns.
    pub columns: Vec<String>,
    /// Digests of the columns' text, in the same order.
    pub digests: Vec<String>,
}

/// Rows that differ, to be repaired by one transaction of the node that is asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairRows {
    pub part: TablePart,
    /// The node whose rows all nodes are to have.
    pub source: NodeId,
    pub act: Act,
    /// The nodes that were compared, in the order of the readings below.
    pub nodes: Vec<NodeId>,
    /// The rows' keys, each with its digest on every node. If a node has another row now, the row was written since: it
    /// is not repaired.
    pub rows: Vec<(RowKey, Vec<Option<Digest>>)>,
}

/// How a row is repaired. The node that is asked makes an ordinary write, which is replicated like any other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Act {
    /// The source does not have the row: a node that has it deletes it.
    Delete,
    /// The source writes its row again, unchanged.
    Send,
}

/// When a row was written last, and by which node's transaction, as far as a server still knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WrittenAt {
    /// In microseconds since the Unix epoch. `None` if the server does not know it any more.
    pub micros: Option<i64>,
    pub by: NodeId,
}

/// Answers requests for a node. Higher crates implement it; the daemon registers the implementation when it starts.
pub trait Answers: std::fmt::Debug + Send + Sync {
    /// Carries out the request and sends the parts of the answer to `parts`.
    fn answer<'a>(&'a self, request: Request, parts: &'a mpsc::Sender<Answer>) -> BoxFuture<'a, Result<(), Error>>;
}

/// The answers to requests. Long ones come in several parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Position {
        origin: Origin,
        lsn: Lsn,
    },
    /// `None` if the node has not checked yet whether it holds rows.
    MemberStatus(Option<MemberStatus>),
    CopyOpened(Box<Opened>),
    /// Whole rows in COPY's text format.
    CopyRows(Bytes),
    Applied {
        applied: VersionVector,
        settled: bool,
        stands: Option<String>,
    },
    Done,
    Tables(Vec<TableShape>),
    Digests(Vec<(u32, Digest)>),
    Rows(Vec<(RowKey, Digest)>),
    Values(Vec<RowValues>),
    /// The values in the order asked for. `None` if the row or the table does not exist; a column's entry is `None` if
    /// the column does not exist.
    RowTexts(Option<Vec<Option<Vec<u8>>>>),
    /// The first and the last position of the log from which the blocks come.
    Held {
        begin: Lsn,
        end: Lsn,
    },
    /// The problems as text. Empty if there are none.
    Problems(Vec<String>),
    PolicySet {
        epoch: u32,
    },
    /// One block, as it stands in the log.
    Block(Bytes),
    Written(Vec<(RowKey, WrittenAt)>),
    /// How many rows were repaired, and how many were not because they had been written meanwhile or were locked.
    Repaired {
        repaired: u64,
        left: u64,
    },
    /// Why the policy or the foreign-key rule was not set, and what would help.
    PolicyRefused {
        why: String,
        hint: Option<String>,
    },
    Drops(Vec<Dropped>),
    /// The next facts, in the order of object and part, from a server of this major version.
    Schema {
        major: u16,
        facts: Vec<Fact>,
    },
    SchemaChange(schema::Reply),
    /// `None` if the origin has told nothing.
    HeardDrops(Option<Heard>),
    InDoubt(bool),
    /// What `synapse.declared` has, as JSON. It comes before [`Answer::CopyOpened`] if there are any.
    TableKinds(String),
    /// What `synapse.all_roles` returns.
    Roles(String),
    /// Their names, as SQL.
    Views(Vec<String>),
    /// What [`Answer::RowTexts`] has, for each of the next keys.
    ManyRowTexts(Vec<Option<Vec<Option<Vec<u8>>>>>),
}

/// One thing that a node's catalogue says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fact {
    /// Kind and name, like `table public.orders`.
    pub object: String,
    /// Like `column total`. Empty for the object itself.
    pub part: String,
    pub definition: String,
    pub among: Among,
    /// What makes it true on a node that lacks it, for roles and the database.
    pub statement: Option<String>,
}

/// The nodes among which a fact is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Among {
    /// All that have the object.
    All,
    /// Those with the same major version of PostgreSQL.
    SameMajor,
    /// All, unless an earlier fact of the object differs: this one would only repeat that.
    OtherwiseEqual,
}

/// A table, or a column of it, that was dropped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dropped {
    /// `None` if the whole table was dropped. See also [`Dropped::rename`].
    pub column: Option<String>,
    /// Transactions of this node with an earlier position wrote to the table or column that was dropped.
    pub lsn: Lsn,
    /// The transaction that dropped it. Its own writes were to the dropped table or column too.
    pub xid: Xid,
}

impl Dropped {
    /// The old and the new name, if the column was only renamed. A NUL stands between them, so an earlier version finds no
    /// such column.
    pub fn rename(&self) -> Option<(&str, &str)> {
        self.column.as_deref()?.split_once('\0')
    }
}

pub fn encode<T: Serialize>(message: &T) -> Bytes {
    Bytes::from(postcard::to_vec(message).expect("plain data always encodes"))
}

/// Why bytes are not a message.
pub type Unreadable = postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>;

pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Unreadable> {
    postcard::from_bytes(bytes)
}
