//! The registers of all rows written in the unstable window.

mod overflow;
mod row;
mod stable;
mod truncates;
mod verdict;

use std::collections::{BTreeMap, VecDeque};

use synapse_engine_identity::{ColumnId, Origin, RowId, Stamp, TableId, TxnId, VersionVector, Write, WriteOp};
use synapse_wal_types::Lsn;

use crate::register::{Author, OriginIndex, Register};
use crate::row_hash::RowMap;
use crate::rules::{Book, Policies};
pub use overflow::{MemoryOverflow, Overflow};
pub use row::Counted;
use stable::{Dropped, drop_from};
use truncates::{Truncates, merge_truncates};
pub use verdict::Verdict;

/// Maximum number of rows that go to the overflow at once. Everybody waits while it writes them, about 3 MiB.
const EVICTED_MAX: usize = 65_536;

/// Maximum number of rows of one applier transaction whose earlier registers are kept for a rollback. Only a
/// transaction that is applied by itself has more rows. It is decided again by itself too, and then meets no leftover
/// writes but its own.
const WITHOUT_MAX: usize = 65_536;

/// All registers, with a bounded number of them in memory.
#[derive(Debug)]
pub struct Registers<O> {
    me: OriginIndex,
    origins: Vec<Origin>,
    rows: RowMap<Register>,
    /// Rows in memory, each once, in the order in which they came.
    order: VecDeque<RowId>,
    limit: usize,
    truncates: BTreeMap<TableId, Truncates>,
    /// How many columns each table is known to have.
    widths: BTreeMap<TableId, u16>,
    policies: Policies,
    overflow: O,
    /// The latest write of each origin that went to the overflow; empty when nothing is there.
    overflowed: BTreeMap<OriginIndex, Lsn>,
    /// The earliest write of each origin that went to the overflow.
    overflowed_from: BTreeMap<OriginIndex, Lsn>,
    /// For each origin, the earliest write whose values a register in memory may need, as of the last pruning.
    needed: BTreeMap<OriginIndex, Lsn>,
    /// Registers as they would be without the transaction that is being decided: it may be rolled back. `None` when
    /// there are too many.
    without: Option<RowMap<Register>>,
    /// What had been dropped from the registers before the start.
    dropped: Option<Dropped>,
}

impl<O: Overflow> Registers<O> {
    /// No registers yet; at most `limit` rows in memory.
    #[must_use]
    pub fn new(me: Origin, limit: usize, overflow: O) -> Self {
        Registers {
            me: OriginIndex(0),
            origins: vec![me],
            rows: RowMap::default(),
            order: VecDeque::new(),
            limit: limit.max(1),
            truncates: BTreeMap::new(),
            widths: BTreeMap::new(),
            policies: Policies::default(),
            overflow,
            overflowed: BTreeMap::new(),
            overflowed_from: BTreeMap::new(),
            needed: BTreeMap::new(),
            without: Some(RowMap::default()),
            dropped: None,
        }
    }

    /// From here to [`Self::drop_again`] the registers are rebuilt from writes in the order of their time. `dropped` is
    /// what had been dropped from them before.
    pub(crate) fn make_anew(&mut self, dropped: VersionVector) {
        self.dropped = Some(Dropped::Later(dropped));
    }

    /// Rows in memory.
    #[must_use]
    pub fn rows_in_memory(&self) -> usize {
        self.rows.len()
    }

    /// Where the registers are that do not fit in memory.
    pub const fn overflow(&self) -> &O {
        &self.overflow
    }

    /// Whether no unstable write is known, neither in memory nor in the overflow.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.overflowed.is_empty()
            && self.truncates.values().all(Truncates::is_empty)
            && self.rows.values().all(Register::is_empty)
    }

    /// The node whose registers these are.
    #[must_use]
    pub fn me(&self) -> Origin {
        self.origin(self.me)
    }

    /// The origin behind a number.
    #[must_use]
    pub fn origin(&self, index: OriginIndex) -> Origin {
        self.origins[usize::from(index.0)]
    }

    /// The earliest transaction of `origin` whose values a register may still need, as of the last pruning.
    pub(crate) fn needed(&self, origin: Origin) -> Option<Lsn> {
        let at = self.origins.iter().position(|o| *o == origin)?;
        let index = OriginIndex(u8::try_from(at).ok()?);
        let found = [self.needed.get(&index), self.overflowed_from.get(&index)];
        found.into_iter().flatten().min().copied()
    }

    fn index(&mut self, origin: Origin) -> OriginIndex {
        let at = self.origins.iter().position(|o| *o == origin).unwrap_or_else(|| {
            self.origins.push(origin);
            self.origins.len() - 1
        });
        OriginIndex(u8::try_from(at).expect("a cluster has fewer than 256 origins in its unstable window"))
    }

    fn author(&mut self, stamp: &Stamp) -> Author {
        Author {
            hlc: stamp.hlc,
            origin: self.index(stamp.txn.origin),
            lsn: stamp.txn.lsn,
            epoch: stamp.epoch,
        }
    }

    /// The policies that are known.
    #[must_use]
    pub const fn policies(&self) -> &Policies {
        &self.policies
    }

    /// The policies that are known, for adding more.
    pub const fn policies_mut(&mut self) -> &mut Policies {
        &mut self.policies
    }

    fn book(&self, table: TableId) -> Book<'_> {
        self.policies.book(table, &self.origins)
    }

    /// A write in the form in which registers note it, and whether it added to counters.
    fn noted(&self, stamp: &Stamp, table: TableId, op: &WriteOp) -> (WriteOp, bool) {
        self.policies.at(table, stamp.epoch).noted(op)
    }

    /// The operation of a write, completed for all columns that its table is known to have. The node that read the
    /// write may have known fewer columns; the others are marked as missing.
    pub(crate) fn said(&mut self, write: &Write) -> WriteOp {
        let width = self.widen(write.row.table, write.width);
        let mut op = write.op.clone();
        if let WriteOp::Insert { missing } | WriteOp::Update { missing } = &mut op {
            (write.width..width).for_each(|column| missing.insert(ColumnId(column)));
        }
        op
    }

    /// Notes that a table has at least `width` columns. Returns how many it is known to have.
    pub fn widen(&mut self, table: TableId, width: u16) -> u16 {
        let known = self.widths.entry(table).or_default();
        *known = width.max(*known);
        *known
    }

    /// Notes a write without deciding it. This is for local writes, and for those read back from journals.
    pub fn note(&mut self, stamp: &Stamp, row: RowId, op: &WriteOp) {
        let author = self.author(stamp);
        let (op, adds) = self.noted(stamp, row.table, op);
        let mut register = self.take(row);
        register.observe(author, (&op, adds), self.saw(stamp));
        self.keep(row, register);
        if let Some(mut without) = self.without.as_mut().and_then(|rows| rows.remove(&row)) {
            self.bring_up_to_date(&mut without, row.table);
            without.observe(author, (&op, adds), self.saw(stamp));
            self.keep_without(row, &without);
        }
    }

    /// The next transaction of the applier is going to be decided. The one before can no longer be rolled back.
    pub(crate) fn begin(&mut self) {
        self.without.get_or_insert_default().clear();
    }

    /// Keeps a copy of a row's register from before the first write of the transaction that is being decided.
    fn keep_without(&mut self, row: RowId, register: &Register) {
        if let Some(rows) = &mut self.without {
            rows.entry(row).or_insert_with(|| register.clone());
            if rows.len() > WITHOUT_MAX {
                self.without = None;
            }
        }
    }

    /// The transaction that was being decided is rolled back, and its writes are removed from the registers. Parts of
    /// it may be decided again by themselves, and must not meet its later writes.
    pub(crate) fn give_up(&mut self) {
        let mut without: Vec<(RowId, Register)> =
            self.without.replace(RowMap::default()).into_iter().flatten().collect();
        without.sort_unstable_by_key(|(row, _)| *row);
        for (row, register) in without {
            self.keep(row, register);
        }
    }

    fn txn(&self, author: Author) -> TxnId {
        TxnId {
            origin: self.origin(author.origin),
            lsn: author.lsn,
        }
    }

    fn saw<'a>(&'a self, stamp: &'a Stamp) -> impl Fn(Author) -> bool + 'a {
        |author| stamp.saw(self.txn(author))
    }

    /// Merges in the truncates and new columns that the table got since the register was last used.
    fn bring_up_to_date(&self, register: &mut Register, table: TableId) {
        merge_truncates(register, self.truncates.get(&table), &self.origins);
        register.widen(self.widths.get(&table).copied().unwrap_or_default());
    }

    /// Takes the row's register out of memory, or reads it back from the overflow, and brings it up to date. Its place
    /// in memory, if it has one, stays for [`Self::keep`].
    fn take(&mut self, row: RowId) -> Register {
        let (mut register, of_overflow) = match self.rows.get_mut(&row) {
            Some(register) => (std::mem::take(register), false),
            None if self.overflowed.is_empty() => (Register::default(), false),
            None => {
                let kept = self.overflow.get(row).filter(|_| !mutant!(OverflowForgotten));
                (kept.unwrap_or_default(), true)
            }
        };
        self.bring_up_to_date(&mut register, row.table);
        if let (Some(Dropped::OfOverflow(dropped)), true) = (&self.dropped, of_overflow) {
            drop_from(&mut register, dropped, &self.policies.book(row.table, &self.origins));
        }
        register
    }

    /// Looks at a row's register once it is up to date.
    fn read<T>(&mut self, row: RowId, look: impl FnOnce(&Self, &Register) -> T) -> T {
        let register = self.take(row);
        let seen = look(self, &register);
        self.keep(row, register);
        seen
    }

    fn keep(&mut self, row: RowId, register: Register) {
        if let Some(place) = self.rows.get_mut(&row) {
            *place = register;
            return;
        }
        if register.is_empty() && self.overflowed.is_empty() {
            return;
        }
        self.rows.insert(row, register);
        self.order.push_back(row);
        if self.rows.len() > self.limit {
            self.evict();
        }
    }

    /// Moves the older half of the registers to the overflow, or only about `EVICTED_MAX` of them if that is fewer.
    fn evict(&mut self) {
        let stay = (self.limit / 2).max(self.limit.saturating_sub(EVICTED_MAX));
        let mut evicted = Vec::with_capacity(self.rows.len().saturating_sub(stay));
        while self.rows.len() > stay {
            let row = self.order.pop_front().expect("every row in memory stands in the order");
            let register = self.rows.remove(&row).expect("every row of the order is in memory");
            for Author { origin, lsn, .. } in register.authors() {
                let high = self.overflowed.entry(origin).or_default();
                *high = lsn.max(*high);
            }
            register.lowest_authors(&mut self.overflowed_from);
            evicted.push((row, register));
        }
        self.overflow.put(evicted);
    }
}
