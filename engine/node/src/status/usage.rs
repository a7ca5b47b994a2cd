//! The size and load of each cell. Measuring takes a moment, so it is done seldom, and only while somebody looks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::CellName;
use synapse_shard_cells::{Moves, Usage};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The cells are measured at most once in this time. Their servers list all their files for it.
const FRESH: Duration = Duration::from_secs(15);
/// How long a status waits. A cell that does not answer holds the measurement up, and a later status shows it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

type ByCell = BTreeMap<CellName, Usage>;

/// The last measurement, and when it began.
#[derive(Debug, Default)]
pub(crate) struct Usages {
    began: Mutex<Option<Instant>>,
    last: watch::Sender<ByCell>,
}

impl Usages {
    pub(crate) async fn fresh(&self, moves: &Arc<Moves>) -> ByCell {
        if moves.has_cells() && self.is_due() {
            let (moves, last) = (Arc::clone(moves), self.last.clone());
            let measuring = tokio::spawn(async move {
                let cells = moves.cells_with_usage().await.into_iter();
                last.send_replace(cells.filter_map(|it| Some((it.name, it.usage?))).collect());
            });
            // Without a new measurement, the last one is shown.
            drop(timeout(ANSWER_TIMEOUT, measuring).await);
        }
        self.last.borrow().clone()
    }

    fn is_due(&self) -> bool {
        let mut began = self.began.lock().expect(UNPOISONED);
        let is_due = began.is_none_or(|at| at.elapsed() >= FRESH);
        if is_due {
            *began = Some(Instant::now());
        }
        is_due
    }
}
