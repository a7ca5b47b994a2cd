//! Finds rows of this node that refer to rows deleted by a batch, before it commits. Another attempt then keeps the
//! deleted rows' content.

use synapse_engine_plan::Referring;
use synapse_engine_replication::MarkerKind;

use super::Node;
use super::job::{Job, Piece, Stage};
use crate::catalog::row_id;
use crate::mutation;
use crate::postgres::{Durability, Row, Statement, Table, orphan};
use crate::world::World;

impl World {
    /// Keeps the rows that an earlier attempt found to be referred to, before anything is written.
    pub(super) fn keep(&self, node: usize, job: &mut Job) {
        let kept = self.nodes[node]
            .daemon
            .as_ref()
            .and_then(|daemon| daemon.kept.get(&job.origin));
        let keep = |key: &u64| Piece::plain(Statement::Keep { key: *key });
        job.script.extend(kept.into_iter().flatten().map(keep));
    }

    /// Runs after all writes. Commits, unless rows may have lost the row they refer to.
    pub(super) fn look_for_orphans(&mut self, node: usize) {
        let Some(job) = self.daemon(node).and_then(|daemon| daemon.job.as_mut()) else {
            return;
        };
        let blind = matches!(job.kind, MarkerKind::Recheck { .. }) && mutation::blind_rechecks();
        if (job.gone.is_empty() && job.came.is_empty() && !job.emptied) || blind {
            return self.commit(node);
        }
        job.stage = Stage::LookingForOrphans;
        let references = (!job.emptied).then(|| job.gone.iter().copied().collect());
        let rows = job.came.iter().copied().collect();
        job.script
            .push_back(Piece::plain(Statement::Orphaned { references, rows }));
        self.next_piece(node);
    }

    /// Handles references to missing rows, and the rows that have them.
    pub(super) fn found_orphans(&mut self, node: usize, found: &[Row]) {
        let Some(daemon) = self.daemon(node) else { return };
        let Some(job) = daemon.job.as_ref() else { return };
        let origin = job.origin;
        let number = |row: &Row, at: usize| row[at].expect("an answer has no NULL");
        let mine = found.iter().filter(|row| {
            let child = number(row, 1);
            let referring = Referring {
                written_here: number(row, 2) == 1 || daemon.kernel.wrote(row_id(Table::Tree, child)),
                written_now: number(row, 3) == 1,
                made_here: job.came.contains(&child),
                // The servers of this world never forget who wrote a row.
                forgotten: false,
            };
            referring.is_mended_here(node == 0)
        });
        let mine: Vec<u64> = mine.map(|row| number(row, 0)).collect();
        let kept = daemon.kept.entry(origin).or_default();
        let before = kept.len();
        kept.extend(&mine);
        let more = kept.len() - before;
        if kept.is_empty() {
            daemon.kept.remove(&origin);
        }
        self.report.add("orphans found", more);
        self.report.add("orphans left to others", found.len() - mine.len());
        if more > 0 {
            self.roll_back(node);
        } else {
            self.commit(node);
        }
    }

    fn commit(&mut self, node: usize) {
        let durability = if self.rng.percent(70) {
            Durability::Asynchronous
        } else {
            Durability::Flushed
        };
        let is_in_doubt = self.nodes[node].is_in_doubt();
        let Some(daemon) = self.daemon(node) else { return };
        let session = daemon.apply;
        // The batch may have waited for the row locks of a void commit.
        if is_in_doubt && daemon.job.as_ref().is_some_and(|job| job.kind == MarkerKind::Batch) {
            return self.roll_back(node);
        }
        if let Some(job) = daemon.job.as_mut() {
            job.stage = Stage::Committing;
            self.submit(node, session, Statement::Commit(durability));
        }
    }
}

impl Node {
    /// Whether there are entries that were neither mended nor reported yet.
    pub(crate) fn has_orphans_to_mend(&self) -> bool {
        let waits = |row: &Row| row[orphan::REF].is_some() && row[orphan::STATE] == Some(orphan::WAITING);
        self.server.rows(Table::Orphans).iter().any(waits)
    }
}
