//! Resends values that a key change left behind, in transactions of this node. The daemon's own [`Resends`] decides which.

use synapse_engine_identity::{RowId, VersionVector};
use synapse_engine_plan::{Found, Resends, Round, Sent, Unsent};
use synapse_engine_replication::{Kernel, MemoryOverflow};

use crate::catalog::{datum, table_of};
use crate::failover::Mutant;
use crate::postgres::{Answer, Durability, SqlState, Statement, Tag, Target};
use crate::schedule::Micros;
use crate::world::World;

/// Without a pause of several round trips, the attempts of many nodes would keep meeting each other.
const ROUND_INTERVAL_MAX: Micros = 400_000;

/// The rows that wait, and the round that sends them.
#[derive(Debug, Default)]
pub(crate) struct Again {
    pub(crate) resends: Resends,
    round: Option<Sending>,
    /// When the next round may begin.
    next_at: Micros,
}

#[derive(Debug)]
struct Sending {
    round: Round,
    /// The last one is being sent.
    due: Vec<Unsent>,
    sent: Vec<(RowId, Sent)>,
    doing: Option<Doing>,
}

/// The statement in progress.
#[derive(Clone, Copy, Debug)]
enum Doing {
    Beginning,
    Tagging,
    Updating,
    Committing(Sent),
    RollingBack,
}

impl Again {
    pub(crate) fn is_sending(&self) -> bool {
        self.round.as_ref().is_some_and(|round| round.doing.is_some())
    }
}

impl World {
    /// The rows that wait after a start.
    pub(super) fn found_again(&mut self, node: usize, kernel: &mut Kernel<MemoryOverflow>, found: Found) -> Again {
        let resends = std::mem::take(&mut self.nodes[node].process.resends);
        let mut again = Again {
            resends,
            ..Again::default()
        };
        if !self.has(Mutant::ResentAsWrite) {
            again.resends.restart(kernel, found);
            return again;
        }
        for block in self.journalled(node, &VersionVector::new(), &kernel.known()) {
            self.visit(node, &block, |journalled| {
                let is_met = |unsent: &Unsent| kernel.registers_mut().met(journalled.stamp, unsent.row).is_some();
                let met = Unsent::by(journalled).filter(is_met);
                again.resends.add(kernel, met);
            });
        }
        again
    }

    /// Takes the next step of a round. Returns whether the mender's session is busy with it.
    pub(super) fn send_again(&mut self, node: usize) -> bool {
        let Some(daemon) = self.daemon(node) else { return false };
        let Some(mut sending) = daemon.again.round.take().or_else(|| self.begin_round(node)) else {
            return false;
        };
        let n = &mut self.nodes[node];
        let Some(daemon) = n.daemon.as_mut() else { return false };
        let (session, is_due) = (daemon.mender, !sending.due.is_empty());
        let captured = daemon.kernel.stamper().state().captured;
        if is_due
            || n.server
                .wal
                .after(captured)
                .any(|commit| commit.tag == Some(Tag::Resends))
        {
            sending.doing = is_due.then_some(Doing::Beginning);
            daemon.again.round = Some(sending);
        } else {
            daemon
                .again
                .resends
                .end(&mut daemon.kernel, sending.round, &sending.sent);
        }
        if is_due {
            self.submit(node, session, Statement::Begin);
        }
        is_due
    }

    fn begin_round(&mut self, node: usize) -> Option<Sending> {
        let now = self.now();
        let daemon = self.nodes[node]
            .daemon
            .as_mut()
            .filter(|daemon| !daemon.again.resends.is_empty() && daemon.again.next_at <= now)?;
        daemon.again.next_at = now + self.rng.below(ROUND_INTERVAL_MAX);
        let mut resends = std::mem::take(&mut daemon.again.resends);
        let round = resends.begin(&daemon.kernel);
        for block in self.journalled(node, &round.after, &round.known) {
            self.visit(node, &block, |journalled| resends.follow(&round, journalled));
        }
        let due = resends.due(&round, self.nodes[node].disk.end(self.nodes[node].origin));
        self.daemon(node)?.again.resends = resends;
        Some(Sending {
            round,
            due,
            sent: Vec::new(),
            doing: None,
        })
    }

    /// Handles the end of a statement. After an error the row stays due.
    pub(super) fn sent_again(&mut self, node: usize, result: &Result<Answer, SqlState>) {
        let is_in_doubt = self.nodes[node].is_in_doubt();
        let tag = if self.has(Mutant::ResentAsWrite) {
            Tag::ResendsAsWrite
        } else {
            Tag::Resends
        };
        let Some(daemon) = self.nodes[node].daemon.as_mut() else {
            return;
        };
        let Some(sending) = daemon.again.round.as_mut() else {
            return;
        };
        let (Some(doing), Some(unsent)) = (sending.doing.take(), sending.due.last()) else {
            return;
        };
        let (next, statement) = match (result, doing) {
            (_, Doing::RollingBack) => return drop(sending.due.pop()),
            (Ok(_), Doing::Committing(sent)) => {
                sending.sent.extend(sending.due.pop().map(|unsent| (unsent.row, sent)));
                return self.report.add("values sent again", usize::from(sent == Sent::Values));
            }
            (Err(_), _) => (Doing::RollingBack, Statement::Rollback),
            (Ok(_), Doing::Beginning) => (Doing::Tagging, Statement::Tag(tag)),
            (Ok(_), Doing::Tagging) => (Doing::Updating, again(unsent)),
            (Ok(_), Doing::Updating) if is_in_doubt => (Doing::RollingBack, Statement::Rollback),
            (Ok(answer), Doing::Updating) => {
                let sent = if answer.count > 0 { Sent::Values } else { Sent::Nothing };
                (Doing::Committing(sent), Statement::Commit(Durability::Flushed))
            }
        };
        sending.doing = Some(next);
        let session = daemon.mender;
        self.submit(node, session, statement);
    }
}

/// `SET big = (big::text || '')::text`: a newly computed value is sent.
fn again(unsent: &Unsent) -> Statement {
    let key = datum(unsent.key.row()[0]).flatten().expect("a key is not null");
    let target = Target {
        again: unsent.columns.iter().map(|id| usize::from(id.0)).collect(),
        ..Target::new(key, Vec::new())
    };
    Statement::Update {
        table: table_of(unsent.row.table),
        targets: vec![target],
        guard: None,
    }
}
