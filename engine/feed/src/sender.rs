//! Turns rounds into one consumer's bytes.

use std::convert::Infallible;

use synapse_engine_context::clock;
use synapse_shard_feed::{Encoder, Round, Span, Weave, begins_truncate, message_of};
use synapse_wal_types::Lsn;
use tokio::sync::{mpsc, watch};

use crate::error::Error;
use crate::publications::{Publications, check, sent};
use crate::source::{Branch, Source, Txn};
use crate::store::Store;

/// The bytes go to the socket in pieces of about this size.
const PIECE_BYTES: usize = 64 << 10;

/// Whole messages, and the position up to which the consumer has all after them.
pub(crate) type Piece = (Vec<u8>, Lsn);

pub(crate) struct Sender {
    pub(crate) store: Store,
    pub(crate) publications: Publications,
    pub(crate) messages: bool,
    /// Transactions that commit before it are left out. It follows what is sent.
    pub(crate) position: Lsn,
    pub(crate) pieces: mpsc::Sender<Piece>,
    pub(crate) encoder: Encoder,
}

impl Sender {
    /// Follows the end of the rounds.
    pub(crate) async fn run(
        &mut self,
        mut source: Source,
        mut head: watch::Receiver<Lsn>,
    ) -> Result<Infallible, Error> {
        loop {
            let end = head.wait_for(|head| *head > self.position).await.map(|head| *head);
            let rounds = self
                .store
                .rounds(self.position, end.expect("the registry has the sender"))
                .await?;
            for round in rounds.first().map(|_| &rounds).ok_or(Error::Misfit(self.position))? {
                self.round(&mut source, round).await?;
            }
            self.encoder.keepalive(self.position, false);
            self.flush().await;
        }
    }

    async fn round(&mut self, source: &mut Source, round: &Round) -> Result<(), Error> {
        if round.first > self.position {
            return Err(Error::Misfit(round.first));
        }
        self.encoder.now = clock::now();
        self.publications.review();
        let (mut end, mut version, mut walk) = (round.first, round.published, source.walk(round));
        while let Some(txn) = walk.next().await? {
            let (span, before) = (Span::after(end, txn.changes), version);
            (end, version) = (span.end, version.max(txn.published.unwrap_or(0)));
            if span.commit < self.position {
                continue;
            }
            self.publications.begin(before, version);
            self.transaction(walk.source, txn, span).await?;
            self.position = span.end;
        }
        if !round.steps.is_empty() && end != round.end {
            return Err(Error::Misfit(round.first));
        }
        self.position = round.end;
        Ok(())
    }

    async fn transaction(&mut self, source: &Source, txn: Txn, span: Span) -> Result<(), Error> {
        let Txn { mut branches, .. } = txn;
        let mut weave = match branches.len() {
            1 => None,
            _ => Some(self.weave(source, branches.clone()).await?),
        };
        let deciding = branches.last().expect("a transaction has a commit");
        self.encoder.begin(span, deciding.committed);
        let count = branches.len();
        for branch in &mut branches {
            self.prepare(source, branch).await?;
        }
        for _ in 0..txn.changes {
            let heads = branches.iter().enumerate().filter_map(|(at, branch)| {
                let head = branch.head()?;
                Some((at, sent(branch, &head).map(|_| head)))
            });
            let at = weave.as_ref().map_or(Some(0), |weave| weave.choose(heads));
            let next = at.and_then(|at| Some((at, branches[at].head()?)));
            let (at, change) = next.ok_or(Error::Misfit(span.begin))?;
            check(&branches[at], &change, count)?;
            match (
                sent(&branches[at], &change),
                message_of(&change),
                begins_truncate(&change),
            ) {
                (Some(table), ..) if weave.as_mut().is_none_or(|it| it.pass(at, &change)) => {
                    self.encoder.change(table, &change);
                }
                (_, Some((prefix, content)), _) if self.messages => self.encoder.message(prefix, content),
                (.., Some(cascades)) if at + 1 == count => {
                    weave.iter_mut().for_each(Weave::begin_truncate);
                    self.encoder.begin_truncate(cascades);
                }
                _ => self.encoder.skip(),
            }
            branches[at].pass();
            self.prepare(source, &mut branches[at]).await?;
            if self.encoder.out.len() > PIECE_BYTES {
                self.flush().await;
            }
        }
        self.encoder.commit();
        Ok(())
    }

    /// Reads the branches once ahead.
    async fn weave(&mut self, source: &Source, mut branches: Vec<Branch>) -> Result<Weave, Error> {
        let mut weave = Weave::new(branches.len());
        for (at, branch) in branches.iter_mut().enumerate() {
            loop {
                self.prepare(source, branch).await?;
                let Some(change) = branch.head() else { break };
                if sent(branch, &change).is_some() {
                    weave.note(at, &change);
                }
                branch.pass();
            }
        }
        Ok(weave)
    }

    /// Makes the next change of a branch known.
    async fn prepare(&mut self, source: &Source, branch: &mut Branch) -> Result<(), Error> {
        source.refill(branch).await?;
        branch.table = self.publications.table(&self.store.0, branch).await?;
        Ok(())
    }

    async fn flush(&mut self) {
        let piece = (std::mem::take(&mut self.encoder.out), self.position);
        // The receiver goes only together with this future.
        drop(self.pieces.send(piece).await);
    }
}
