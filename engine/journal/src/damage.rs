use std::os::unix::fs::FileExt;
use std::sync::Arc;

use synapse_engine_change::Part;
use synapse_engine_identity::Origin;
use synapse_wal_types::Lsn;

use crate::encode::EncodedBlock;
use crate::error::{Error, Result};
use crate::header::{BlockHeader, Kind};
use crate::repair::replacement;
use crate::segment::Segment;
use crate::tail::{Fit, Tail};
use crate::walk::{Step, Walk};

/// Consecutive blocks of a segment that cannot be read: everything between two readable ones. Peers have the same
/// transactions, usually in the same blocks.
#[derive(Debug)]
pub struct Damage {
    pub(crate) origin: Origin,
    pub(crate) segment: Arc<Segment>,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
    /// The end of the log before the damage.
    pub(crate) tail: Tail,
    pub(crate) next: Next,
    /// Undamaged progress items within the damaged range.
    pub(crate) kept: Vec<EncodedBlock>,
    /// Whether the damage is a single block whose header says that it holds no transaction.
    local: bool,
}

/// What follows the damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// A block of transactions.
    Block(BlockHeader),
    /// No transaction in this segment follows. The last one before this point was at most at this position.
    End(Lsn),
}

/// The range that a peer's log covers. A transaction in this range that the peer does not have exists nowhere.
/// Transactions before its beginning are stable, because only stable ones are pruned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// The peer can be read after this position.
    pub begin: Lsn,
    /// The last transaction in the peer's log.
    pub end: Lsn,
}

impl Damage {
    /// The first damage in `segment`; `sealed_at` is where the next segment begins, if there is one.
    pub(crate) fn find(origin: Origin, segment: Arc<Segment>, sealed_at: Option<Lsn>) -> Result<Option<Self>> {
        let mut walk = Walk::within(&segment, segment.visible())?;
        let mut tail = Tail::after(segment.after);
        loop {
            let offset = walk.offset();
            match walk.next_block()? {
                Step::Block(header) if tail.fit(&header) == Ok(Fit::Next) => tail.take(&header, offset),
                Step::Block(_) => return Err(segment.damaged(offset, tail.end, "its blocks are not in order")),
                Step::LostMark => {}
                Step::End => return Ok(None),
                Step::Bad(_) => break,
            }
        }
        let offset = walk.offset();
        let mut damage = Damage {
            origin,
            offset,
            bytes: walk.skip_damage()?,
            tail,
            next: Next::End(Lsn::ZERO),
            kept: Vec::new(),
            local: false,
            segment: Arc::clone(&segment),
        };
        let bounded = damage.bound(&mut walk, sealed_at)?;
        damage.local = damage.is_local()?;
        if bounded {
            Ok(Some(damage))
        } else {
            Err(damage.unfit("the end of the damage is not known before the next fsync"))
        }
    }

    /// Finds what follows the damage. It passes over marks, progress items and further damage until the next
    /// transaction, because nothing tells which of two damaged places held the transactions in between. Returns whether
    /// anything tells how far the damage goes.
    fn bound(&mut self, walk: &mut Walk<'_>, sealed_at: Option<Lsn>) -> Result<bool> {
        let (mut items, mut proof) = (Vec::new(), None);
        loop {
            let at = walk.offset();
            match walk.next_block()? {
                Step::Block(header) => match header.kind {
                    Kind::Transactions => {
                        self.next = Next::Block(header);
                        return Ok(true);
                    }
                    Kind::Progress => items.push(EncodedBlock::from_bytes(walk.bytes().to_vec().into())?),
                    // A mark describes what the file held when its fsync began.
                    Kind::Mark if header.last_hlc.0 >= self.offset + self.bytes => proof = proof.max(Some(header.last)),
                    Kind::Mark | Kind::Blank => {}
                },
                Step::LostMark => {}
                Step::Bad(_) => {
                    let more = walk.skip_damage()?;
                    if sealed_at.is_none() && at + more == walk.length() {
                        break;
                    }
                    self.bytes = at + more - self.offset;
                    self.kept.append(&mut items);
                    proof = None;
                }
                Step::End => break,
            }
        }
        let end = sealed_at.or(proof);
        self.next = Next::End(end.unwrap_or_default());
        Ok(end.is_some())
    }

    fn is_local(&self) -> Result<bool> {
        let mut header = [0; BlockHeader::LENGTH];
        if self.bytes < header.len() as u64 {
            return Ok(false);
        }
        let read = Error::io("read", &self.segment.path);
        self.segment
            .file
            .read_exact_at(&mut header, self.offset)
            .map_err(read)?;
        Ok(BlockHeader::parse(&header)
            .is_ok_and(|header| header.kind != Kind::Transactions && header.block_bytes() as u64 == self.bytes))
    }

    /// Where the damaged block begins, in bytes from the start of the file.
    #[must_use]
    pub const fn offset(&self) -> u64 {
        self.offset
    }

    /// The last transaction before the damage. The blocks that mend it come after this.
    #[must_use]
    pub const fn after(&self) -> Lsn {
        self.tail.end
    }

    /// Blocks that begin after this are not needed.
    #[must_use]
    pub const fn until(&self) -> Lsn {
        match self.next {
            Next::Block(header) => header.last,
            Next::End(end) => end,
        }
    }

    /// Whether no data from a peer is needed: the damaged block was a progress item, which a later one supersedes and
    /// no peer has.
    #[must_use]
    pub const fn needs_no_peer(&self) -> bool {
        self.local
    }

    /// Replaces the damaged range with those of `blocks`, in order, that belong there. `held` is the range of the log
    /// that all of them came from. The repair is durable on return, and a reader that stopped before the damage goes
    /// on. Returns how many blocks were restored.
    ///
    /// # Errors
    /// [`Error::Unfit`] when they do not fit between the neighbouring blocks; [`Error::Io`].
    pub fn repair(&self, blocks: &[EncodedBlock], held: Held) -> Result<u64> {
        let (bytes, back) = replacement(self, blocks, held)?;
        let path = &self.segment.path;
        self.segment
            .file
            .write_all_at(&bytes, self.offset)
            .map_err(Error::io("repair", path))?;
        rustix::fs::fdatasync(&self.segment.file).map_err(|errno| Error::io("sync", path)(errno.into()))?;
        Ok(back)
    }

    pub(crate) fn unfit(&self, what: &'static str) -> Error {
        Error::Unfit {
            path: self.segment.path.clone(),
            offset: self.offset,
            what,
        }
    }
}

impl Next {
    /// Whether the block lies wholly before this point.
    pub(crate) fn comes_after(&self, header: &BlockHeader) -> bool {
        match self {
            Next::End(end) => header.last <= *end,
            Next::Block(next) if next.begins() => header.last < next.first,
            Next::Block(next) => {
                header.last < next.first || header.last == next.last && number(header.part) < number(next.part)
            }
        }
    }

    /// Whether the transaction lies before this point.
    pub(crate) fn is_after(&self, lsn: Lsn) -> bool {
        match self {
            Next::End(end) => lsn <= *end,
            Next::Block(next) => lsn < next.first,
        }
    }
}

fn number(part: Part) -> u32 {
    match part {
        Part::Whole => 0,
        Part::Middle(number) | Part::Last(number) => number,
    }
}
