//! The transactions of rounds, from the journals of all cells.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range as Changes;
use std::sync::Arc;

use bytes::Bytes;
use synapse_engine_change::{Block, Change, Part};
use synapse_engine_identity::{CellName, Origin, VersionVector};
use synapse_engine_journal::EncodedBlock;
use synapse_shard_feed::{Marks, Round, Step};
use synapse_wal_retry::{Failures, retry};
use synapse_wal_types::{Lsn, PgTimestamp};

use crate::error::Error;
use crate::member::{Blocks, Question, Range};
use crate::node::{ANSWER_MAX, Node};
use crate::publications::Sent;
use crate::unmerged;

/// A sender waits through the failover of another cell.
const RETRY_DELAY: std::time::Duration = std::time::Duration::from_millis(200);
/// So many bytes of rows stay behind the newest block of a log. A branch that was read ahead is close to the others.
const BEHIND_BYTES: usize = 2 << 20;

/// Keeps a few blocks of each log.
#[derive(Debug)]
pub(crate) struct Source {
    node: Arc<Node>,
    windows: BTreeMap<Origin, Window>,
}

/// Consecutive blocks, which have all that follows `after` up to their end.
#[derive(Debug, Default)]
struct Window {
    after: Lsn,
    decoded: VecDeque<Arc<Block>>,
    bytes: usize,
    /// Compressed, they take a small part of the memory.
    encoded: VecDeque<EncodedBlock>,
}

/// The transactions of one round.
pub(crate) struct Walk<'a> {
    pub(crate) source: &'a mut Source,
    round: &'a Round,
    needs: VersionVector,
    steps: std::slice::Iter<'a, Step>,
    /// What is left of a run: its log, the commit before the next, and its last.
    run: (usize, Lsn, Lsn),
}

/// A transaction of the feed.
pub(crate) struct Txn {
    /// The deciding one is last.
    pub(crate) branches: Vec<Branch>,
    pub(crate) changes: u64,
    pub(crate) published: Option<u64>,
}

/// A commit, and how far its changes have been read.
#[derive(Clone)]
pub(crate) struct Branch {
    pub(crate) cell: CellName,
    pub(crate) origin: Origin,
    pub(crate) lsn: Lsn,
    pub(crate) committed: PgTimestamp,
    pub(crate) block: Arc<Block>,
    pub(crate) marks: Marks,
    /// What the consumer gets of the table of its next change.
    pub(crate) table: Option<Arc<Sent>>,
    left: Changes<usize>,
    part: Part,
}

fn last_of(block: &Block) -> Lsn {
    block.transactions.last().map_or(Lsn::ZERO, |txn| txn.lsn)
}

impl Branch {
    fn of(cell: CellName, block: Arc<Block>, at: usize) -> Self {
        let txn = &block.transactions[at];
        Branch {
            cell,
            origin: block.origin,
            lsn: txn.lsn,
            committed: txn.commit_ts,
            marks: Marks::default(),
            table: None,
            left: txn.changes.clone(),
            part: txn.part,
            block,
        }
    }

    /// The next change, after [`Source::refill`].
    pub(crate) fn head(&self) -> Option<Change<'_>> {
        self.left.clone().next().map(|at| self.block.changes.get(at))
    }

    pub(crate) fn pass(&mut self) {
        self.marks.pass(&self.block.changes.get(self.left.start));
        self.left.start += 1;
    }
}

impl Source {
    pub(crate) fn new(node: &Arc<Node>) -> Self {
        Source {
            node: Arc::clone(node),
            windows: BTreeMap::new(),
        }
    }

    pub(crate) fn walk<'a>(&'a mut self, round: &'a Round) -> Walk<'a> {
        self.windows
            .retain(|origin, _| round.logs.iter().any(|it| it.1 == *origin));
        Walk {
            source: self,
            round,
            needs: round.needs(),
            steps: round.steps.iter(),
            run: (0, Lsn::ZERO, Lsn::ZERO),
        }
    }

    /// Reads the next part of a large transaction, when the present one is used up.
    pub(crate) async fn refill(&self, branch: &mut Branch) -> Result<(), Error> {
        while let (true, Part::Middle(number)) = (branch.left.is_empty(), branch.part) {
            let (origin, after, until) = (branch.origin, Lsn(branch.lsn.0 - 1), branch.lsn);
            let blocks = fetch(&self.node, branch.cell, Range { origin, after, until }, number + 1).await?;
            *branch = Branch {
                marks: std::mem::take(&mut branch.marks),
                ..Branch::of(branch.cell, Arc::new(unmerged::decode(&blocks[0])?), 0)
            };
        }
        Ok(())
    }

    /// The first commit of the range.
    async fn first(&mut self, cell: CellName, range: Range) -> Result<Branch, Error> {
        let window = self.windows.entry(range.origin).or_default();
        if range.after < window.after {
            *window = Window::default();
        }
        loop {
            let at = window.decoded.partition_point(|it| last_of(it) <= range.after);
            if let Some(block) = window.decoded.get(at) {
                let at = block.transactions.partition_point(|txn| txn.lsn <= range.after);
                return Ok(Branch::of(cell, Arc::clone(block), at));
            }
            let Some(block) = window.encoded.pop_front() else {
                let end = window.decoded.back().map(|it| last_of(it));
                if end != Some(range.after) {
                    (window.after, window.decoded, window.bytes) = (range.after, VecDeque::new(), 0);
                }
                window.encoded = fetch(&self.node, cell, range, 0).await?.into();
                continue;
            };
            while window.bytes > BEHIND_BYTES
                && let Some(oldest) = window.decoded.pop_front()
            {
                (window.after, window.bytes) = (last_of(&oldest), window.bytes - oldest.changes.bytes());
            }
            let block = Arc::new(unmerged::decode(&block)?);
            window.bytes += block.changes.bytes();
            window.decoded.push_back(block);
        }
    }
}

/// At least one block.
async fn fetch(node: &Node, cell: CellName, range: Range, skipped: u32) -> Result<Vec<EncodedBlock>, Error> {
    let read = || async {
        let Blocks { mut blocks, mut rest } = node.read(cell, range, |it| Question::Blocks(it, skipped)).await?;
        let lags = || synapse_engine_context::error::Error::TryAgain(format!("a member of {cell} lacks the blocks"));
        let mut slices = Vec::from_iter(rest.and_then(|_| blocks.pop()));
        while let Some((member, number)) = rest {
            let more = node
                .ask::<Option<Blocks>>(member, Question::Rest(number), ANSWER_MAX)
                .await?
                .ok_or_else(lags)?;
            slices.extend(more.blocks);
            rest = more.rest;
        }
        blocks.extend((!slices.is_empty()).then(|| Bytes::from(slices.concat())));
        blocks.first().ok_or_else(lags)?;
        Ok(blocks
            .into_iter()
            .map(EncodedBlock::from_bytes)
            .collect::<Result<_, _>>()?)
    };
    let failures = Failures::to("read a journal for a feed").if_lasting();
    retry(failures, RETRY_DELAY, |error: &Error| !error.is_loss(), read).await
}

impl Walk<'_> {
    pub(crate) async fn next(&mut self) -> Result<Option<Txn>, Error> {
        if self.run.1 >= self.run.2 {
            match self.steps.next() {
                None => return Ok(None),
                Some(Step::Run { log, first, last }) => self.run = (*log, Lsn(first.0 - 1), *last),
                Some(Step::Joint {
                    branches: commits,
                    changes,
                    published,
                }) => {
                    let (mut branches, changes, published) = (Vec::new(), *changes, *published);
                    for (log, lsn) in commits {
                        branches.push(self.first(*log, Lsn(lsn.0 - 1), *lsn).await?);
                    }
                    return Ok(Some(Txn {
                        branches,
                        changes,
                        published,
                    }));
                }
            }
        }
        let branch = self.first(self.run.0, self.run.1, self.run.2).await?;
        self.run.1 = branch.lsn;
        Ok(Some(Txn {
            changes: branch.left.len() as u64,
            branches: vec![branch],
            published: None,
        }))
    }

    /// The first commit after `after`. It is `last` or an earlier one.
    async fn first(&mut self, log: usize, after: Lsn, last: Lsn) -> Result<Branch, Error> {
        let (cell, origin) = self.round.logs[log];
        let until = self.needs.get(origin);
        let branch = self.source.first(cell, Range { origin, after, until }).await?;
        (branch.lsn <= last)
            .then_some(branch)
            .ok_or(Error::Misfit(self.round.first))
    }
}
