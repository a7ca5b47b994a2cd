//! Lets commits gather that have come one by one for the sake of a quorum. Their origin could not
//! (`docs/internals/decisions/0007-pace.md`).

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_change::Part;
use synapse_engine_context::config::endpoint::Quorum;
use synapse_engine_context::peer::SPARE_REST;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::lock;
use synapse_engine_journal::{BlockHeader, Log};
use synapse_wal_types::Lsn;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// A stream that brings nothing for so long has paused. Its clients may be waiting for `remote_apply`.
const QUIET: Duration = SPARE_REST.saturating_add(Duration::from_millis(2));
/// The longest gathering, in times of [`QUIET`].
const STEPS_MAX: usize = 4;
/// A gathering of fewer blocks was not worth its time.
const BLOCKS_MIN: usize = 8;
/// The next attempt after two such in a row.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The pace of one origin's feed.
pub(super) struct Gathering<'a> {
    shared: &'a Shared,
    log: Arc<Log>,
    awaited: watch::Receiver<()>,
    previous: Lsn,
    /// The end of the log after the last gathering, the time of that, and the blocks read up to there.
    until: Lsn,
    ended: Instant,
    blocks: usize,
    /// The blocks of the gathering before it.
    earlier: usize,
}

impl<'a> Gathering<'a> {
    pub(super) fn new(shared: &'a Shared, log: Arc<Log>) -> Self {
        Gathering {
            shared,
            log,
            awaited: shared.applier_awaited.subscribe(),
            previous: Lsn::ZERO,
            until: Lsn::ZERO,
            ended: Instant::now(),
            blocks: 0,
            earlier: 0,
        }
    }

    /// Returns when this block is to go to the applier.
    pub(super) async fn before(&mut self, block: &BlockHeader) {
        let previous = std::mem::replace(&mut self.previous, block.last);
        if block.last <= self.until {
            self.blocks += 1;
        } else if block.part == Part::Whole && self.is_worth_it(block, previous) {
            let mut end = self.log.end();
            for _ in 0..STEPS_MAX {
                tokio::select! {
                    () = sleep(QUIET) => {}
                    _ = self.awaited.changed() => break,
                }
                if std::mem::replace(&mut end, self.log.end()) == end {
                    break;
                }
            }
            (self.until, self.ended) = (self.log.end(), Instant::now());
            self.earlier = std::mem::replace(&mut self.blocks, 1);
        }
    }

    /// It begins when the newest block finds the one before it unapplied, and goes on for as long as it gathers enough.
    fn is_worth_it(&self, block: &BlockHeader, previous: Lsn) -> bool {
        let (endpoint, pause) = (self.shared.config.endpoint.as_ref(), self.ended.elapsed());
        let is_behind = || {
            let kernel = self.shared.stream.kernel();
            kernel.is_some_and(|kernel| lock(&kernel).frontier().get(block.origin) < previous)
        };
        let may_begin = self.blocks.max(self.earlier) >= BLOCKS_MIN || pause > RETRY_DELAY;
        endpoint.is_some_and(|endpoint| endpoint.quorum == Quorum::Durable)
            && (self.blocks >= BLOCKS_MIN && pause < QUIET || may_begin && block.last >= self.log.end() && is_behind())
    }
}
