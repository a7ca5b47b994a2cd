//! The rows in the records of tables (`access/heapam_xlog.h`). A record has them whole only with `wal_level = logical`.

use crate::cursor::Cursor;
use crate::{Error, Fault, Record, RelFileLocator, Rmgr};

/// Bits of the operation. The highest one says that the page is initialized.
const OPERATION: u8 = 0x70;
/// The bytes of a row's header that no record has (`SizeofHeapTupleHeader`).
const HEADER_BYTES: usize = 23;
/// `XLH_DELETE_CONTAINS_OLD`
const HAS_OLD: u8 = 0x06;
/// `XLH_UPDATE_PREFIX_FROM_OLD` and `XLH_UPDATE_SUFFIX_FROM_OLD`
const IS_PARTIAL: u8 = 0x60;

/// What a record does to a row.
#[derive(Debug)]
pub enum RowChange<'a> {
    /// It inserts this row, or makes it the new version of another.
    Written(Columns<'a>),
    /// It deletes the row with this replica identity. Other columns are null.
    Deleted(Columns<'a>),
}

/// The columns of a row that are not null, to be read in their order. The caller knows their types.
#[derive(Debug)]
pub struct Columns<'a>(Cursor<'a>);

/// A value of variable length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Varlena<'a> {
    /// Its bytes.
    Plain(&'a [u8]),
    /// It is compressed or stored elsewhere, and has so many bytes.
    Toasted(usize),
}

/// The table whose rows a record may change.
#[must_use]
pub fn table(record: &Record<'_>) -> Option<RelFileLocator> {
    let is_heap = [Rmgr::HEAP, Rmgr::HEAP2].contains(&record.rmgr());
    is_heap.then(|| record.block_refs().next())?.map(|block| block.relation)
}

/// The rows that a record changes.
///
/// # Errors
/// If it is malformed, or has only a part of a row.
pub fn rows<'a>(record: &Record<'a>) -> Result<Vec<RowChange<'a>>, Error> {
    decode(record).map_err(|fault| record.error(fault))
}

fn decode<'a>(record: &Record<'a>) -> Result<Vec<RowChange<'a>>, Fault> {
    let mut main = Cursor::new("heap record", record.main_data());
    let mut data = Cursor::new("row", record.block_refs().next().map_or(&[], |block| block.data));
    match (record.rmgr(), record.kind().operation() & OPERATION) {
        (Rmgr::HEAP, 0x00) => Ok(vec![RowChange::Written(Columns::of(&mut data, None)?)]),
        (Rmgr::HEAP, 0x10) => {
            main.skip(7)?;
            let old = (main.u8()? & HAS_OLD != 0).then(|| Columns::of(&mut main, None));
            Ok(Vec::from_iter(old.transpose()?.map(RowChange::Deleted)))
        }
        (Rmgr::HEAP, 0x20 | 0x40) => {
            main.skip(7)?;
            match main.u8()? {
                flags if flags & IS_PARTIAL != 0 => Err(main.field(1, "the flags of a whole row", flags)),
                _ => Ok(vec![RowChange::Written(Columns::of(&mut data, None)?)]),
            }
        }
        (Rmgr::HEAP2, 0x50) => {
            main.skip(2)?;
            let row = |_| {
                data.skip(data.offset() % 2)?;
                let bytes = data.u16()?;
                Columns::of(&mut data, Some(bytes.into())).map(RowChange::Written)
            };
            (0..main.u16()?).map(row).collect()
        }
        _ => Ok(Vec::new()),
    }
}

impl<'a> Columns<'a> {
    /// Reads an `xl_heap_header`, and so many bytes behind it, or all.
    fn of(cursor: &mut Cursor<'a>, bytes: Option<usize>) -> Result<Self, Fault> {
        cursor.skip(4)?;
        let offset = cursor.u8()?;
        let before = usize::from(offset).checked_sub(HEADER_BYTES);
        let before = before.ok_or_else(|| cursor.field(1, "the offset of a row's columns", offset))?;
        let mut row = Cursor::new("row", cursor.take(bytes.unwrap_or(cursor.left()))?);
        row.skip(before)?;
        Ok(Columns(Cursor::new("columns", row.take(row.left())?)))
    }

    fn align(&mut self, to: usize) -> Result<(), Fault> {
        self.0.skip(self.0.offset().next_multiple_of(to) - self.0.offset())
    }

    /// A `bigint`.
    ///
    /// # Errors
    /// If the row ends before, as for all columns.
    pub fn int8(&mut self) -> Result<i64, Fault> {
        self.align(8).and_then(|()| self.0.i64())
    }

    /// An `integer`.
    ///
    /// # Errors
    /// See [`Self::int8`].
    pub fn int4(&mut self) -> Result<i32, Fault> {
        self.align(4).and_then(|()| self.0.i32())
    }

    /// A `boolean`.
    ///
    /// # Errors
    /// See [`Self::int8`].
    pub fn boolean(&mut self) -> Result<bool, Fault> {
        self.0.flag()
    }

    /// A `uuid`.
    ///
    /// # Errors
    /// See [`Self::int8`].
    pub fn uuid(&mut self) -> Result<&'a [u8], Fault> {
        self.0.take(16)
    }

    /// A `text`, `bytea` or `bit`. `varatt.h` has the four forms of its header.
    ///
    /// # Errors
    /// See [`Self::int8`].
    pub fn varlena(&mut self) -> Result<Varlena<'a>, Fault> {
        // Padding is zero, and a header of one byte is odd.
        let first = self.0.clone().u8()?;
        if first == 1 {
            let mut pointer = Cursor::new("TOAST pointer", self.0.take(18)?);
            pointer.skip(2)?;
            return Ok(Varlena::Toasted((pointer.u32()? as usize).saturating_sub(4)));
        } else if first & 1 == 1 {
            self.0.skip(1)?;
            return self.0.take(usize::from(first >> 1) - 1).map(Varlena::Plain);
        }
        self.align(4)?;
        let header = self.0.u32()?;
        let bytes = self.0.take((header as usize >> 2).saturating_sub(4))?;
        if header & 2 == 0 {
            return Ok(Varlena::Plain(bytes));
        }
        let size = Cursor::new("compressed value", bytes).u32()? & 0x3FFF_FFFF;
        Ok(Varlena::Toasted(size as usize))
    }
}

impl Varlena<'_> {
    /// How long it is.
    #[must_use]
    pub const fn bytes(self) -> usize {
        match self {
            Varlena::Plain(bytes) => bytes.len(),
            Varlena::Toasted(bytes) => bytes,
        }
    }
}
