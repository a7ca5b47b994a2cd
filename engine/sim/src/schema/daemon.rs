//! What a daemon asks and answers. It must decide as `engine/schema` does.

use synapse_engine_cluster::{Command, LeaseName, LeaseWatch, Reply, Round, Stage};
use synapse_engine_identity::{TxnId, VersionVector};

use super::Omission;
use super::database::Turn;
use super::world::World;

/// What a crash takes away.
#[derive(Debug, Default)]
pub(super) struct Daemon {
    watch: LeaseWatch,
    lease: Option<(Turn, u64)>,
    /// With the number that its answers carry.
    round: Option<(u64, Turn, Round)>,
    /// The last transaction of a holder whose turn is over.
    over: Option<(Turn, TxnId)>,
}

#[derive(Debug)]
pub(super) enum Message {
    Ask {
        round: u64,
        stage: Stage,
        turn: Turn,
        table: Option<usize>,
        positions: VersionVector,
    },
    Done {
        round: u64,
        stage: Stage,
        last: TxnId,
    },
    Taken {
        round: u64,
    },
    /// With the count of the note that is to be settled.
    IsIdle(u64),
    Idle(u64, TxnId),
    IsOver(Turn),
    Over(Turn, TxnId),
}

impl World {
    /// One step for the local transaction that asks.
    pub(super) fn serve(&mut self, me: usize) {
        let names = self.metadata.names();
        let has_lease = self.keep_lease(me);
        let (database, daemon) = (&mut self.databases[me], &mut self.daemons[me]);
        daemon.round.take_if(|(_, turn, _)| !database.is_open(*turn));
        let Some(open) = &mut database.open else { return };
        if daemon.round.is_none() && open.after.is_none() && has_lease {
            database.claim = (self.omission != Some(Omission::Claim)).then_some(open.turn);
            let others = names.iter().copied().filter(|it| *it != database.origin.node);
            let absent = others.filter(|_| self.rng.one_in(6)).collect();
            let round = Round::opening_without(&names, &absent);
            open.absent = if round.is_some() { absent } else { Default::default() };
            daemon.round = Some((
                self.rng.next(),
                open.turn,
                round.unwrap_or_else(|| Round::opening(names)),
            ));
        } else if daemon.round.is_none() && open.wants.is_some() {
            daemon.round = Some((
                self.rng.next(),
                open.turn,
                Round::fencing(database.origin.node, &names - &open.absent),
            ));
        }
        let Some((id, turn, round)) = &daemon.round else { return };
        let Some((stage, nodes)) = round.awaited() else {
            open.after.get_or_insert(database.changes);
            // Otherwise the fenced table is only referred to, or gets a partition.
            let may_alter = open.absent.is_empty() || self.omission == Some(Omission::OnlyAdds);
            open.altered.extend(open.wants.take().filter(|_| may_alter));
            daemon.round = None;
            return;
        };
        let ask = Message::Ask {
            round: *id,
            stage,
            turn: *turn,
            table: open.wants,
            positions: round.positions().clone(),
        };
        let node = nodes[self.rng.index(nodes.len())];
        let to = self.databases.iter().position(|database| database.origin.node == node);
        self.send(me, to.expect("a round asks members"), ask);
    }

    /// Returns whether the daemon believes that it has the lease.
    fn keep_lease(&mut self, me: usize) -> bool {
        let (database, daemon) = (&self.databases[me], &mut self.daemons[me]);
        let lease: LeaseName = "schema".parse().expect("a word is the name of a lease");
        let now = self.metadata.lease(&lease).cloned();
        now.iter().for_each(|now| daemon.watch.observe(now, self.clocks[me]));
        if let Some((_, epoch)) = daemon.lease.take_if(|(turn, _)| !database.is_open(*turn)) {
            self.metadata.apply(&Command::ReleaseLease { lease, epoch });
        } else if let Some(((_, epoch), now)) = daemon.lease.zip(now) {
            self.metadata.apply(&Command::RenewLease {
                lease,
                epoch,
                renewal: now.renewals + 1,
            });
        } else if let Some(open) = database.open.as_ref().filter(|open| open.after.is_none())
            && let Some(seen) = daemon.watch.may_take(self.clocks[me])
            && self.metadata.apply(&Command::TakeLease {
                lease,
                by: database.origin,
                seen,
                valid_ms: 100,
            }) == Reply::Changed
        {
            daemon.lease = Some((open.turn, seen.map_or(1, |(epoch, _)| epoch + 1)));
        }
        daemon.lease.is_some()
    }

    /// One step towards lowering fences whose change may never come.
    pub(super) fn lower_fences(&mut self, me: usize) {
        let database = &mut self.databases[me];
        let Some((turn, _)) = database.fences else { return };
        match self.daemons[me].over.filter(|(over, _)| *over == turn) {
            _ if self.omission == Some(Omission::LowerAfterRollback) => {}
            Some((_, last)) if database.applied.covers(last) || self.omission == Some(Omission::AwaitOutcome) => {
                database.fences = None
            }
            Some(_) => {}
            None => self.send(me, turn.0, Message::IsOver(turn)),
        }
    }

    /// One step towards settling the note of a peer's turns.
    pub(super) fn settle(&mut self, me: usize, peer: usize) {
        let node = self.databases[peer].origin.node;
        let note = self.databases[me].notes.get(&node).copied().unwrap_or_default();
        if peer != me && note.last().is_none() {
            self.send(me, peer, Message::IsIdle(note.asked));
        }
    }

    /// Does what a stage asks. Returns the transaction that the answer names.
    fn does(
        &mut self,
        me: usize,
        stage: Stage,
        (turn, table): (Turn, Option<usize>),
        positions: &VersionVector,
    ) -> Option<TxnId> {
        let holder = self.databases[turn.0].origin.node;
        let database = &mut self.databases[me];
        let done = match stage {
            Stage::Idle => {
                database.notes.entry(holder).or_default().asked += 1;
                database
                    .claim
                    .is_none_or(|claim| claim == turn || !database.is_open(claim))
            }
            Stage::Vouch(_) if self.omission == Some(Omission::Vouch) => true,
            Stage::Vouch(absent) => return database.notes.get(&absent)?.last(),
            Stage::Fence => {
                let (owner, tables) = database.fences.get_or_insert((turn, Default::default()));
                if self.omission == Some(Omission::OneTurnsFences) {
                    *owner = turn;
                }
                tables.extend(table.filter(|_| *owner == turn));
                *owner == turn
            }
            Stage::CatchUp => database.applied.covers_all(positions) || self.omission == Some(Omission::CatchUp),
        };
        done.then(|| database.last())
    }

    pub(super) fn receive(&mut self, me: usize, from: usize, message: Message) -> Option<Message> {
        let sender = self.databases[from].origin.node;
        let (database, daemon) = (&mut self.databases[me], &mut self.daemons[me]);
        match message {
            Message::Ask {
                round,
                stage,
                turn,
                table,
                positions,
            } => {
                return match (self.does(me, stage, (turn, table), &positions), stage) {
                    (Some(last), _) => Some(Message::Done { round, stage, last }),
                    (None, Stage::Idle | Stage::Vouch(_)) => Some(Message::Taken { round }),
                    (None, Stage::Fence | Stage::CatchUp) => None,
                };
            }
            Message::Done { round, stage, last } => {
                let (.., round) = daemon.round.as_mut().filter(|(id, ..)| *id == round)?;
                round.answered(sender, stage, (stage != Stage::CatchUp).then_some(last));
            }
            Message::IsIdle(asked) => {
                let is_idle = database.claim.is_none_or(|claim| !database.is_open(claim));
                return is_idle.then(|| Message::Idle(asked, database.last()));
            }
            Message::Idle(asked, last) => {
                if database.applied.covers(last) {
                    database.notes.entry(sender).or_default().settled = Some((asked, last));
                }
            }
            Message::Taken { round } => {
                daemon.round.take_if(|(id, ..)| *id == round)?;
                database.claim = None;
            }
            Message::IsOver(turn) => return (!database.is_open(turn)).then(|| Message::Over(turn, database.last())),
            Message::Over(turn, last) => daemon.over = Some((turn, last)),
        }
        None
    }
}
