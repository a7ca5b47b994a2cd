//! The writer of `main` as `shard/feed` sees it, and a consumer.
//!
//! Each term is an origin, and a commit's place in the log is its position. The clocks of the cells are far apart, so they order
//! nothing.

use std::rc::Rc;

use synapse_engine_identity::{CellName, Hlc, Incarnation, Origin};
use synapse_shard_feed::{CellGone, Host, Id, Look, Round, Sequencer, Step, Summaries, Summary, Tie};
use synapse_shard_map::{Move, Stage};
use synapse_wal_types::Lsn;

use super::cell::Term;
use super::database::{Database, KEYS, OWN_PORTS, REFERENCE, Rows, Set, ids, shard_of};
use super::moves::Failure;
use super::world::World;
use super::writer::Writer;
use super::{Event, Law, Mutant};

/// The rounds that any writer has tried to store, each with the one before it, and what the consumer has made of them.
pub(super) struct Feed {
    rounds: Vec<(Round, usize)>,
    /// The round that the consumer has got last.
    received: usize,
    rows: Rows,
    transactions: Set,
}

impl Default for Feed {
    fn default() -> Self {
        Feed {
            rounds: vec![(Round::base(Lsn(1), Default::default()), 0)],
            received: 0,
            rows: [Some(0); KEYS + 1],
            transactions: 0,
        }
    }
}

impl From<CellGone> for Failure {
    fn from(gone: CellGone) -> Self {
        unreachable!("this world removes no cell: {gone}")
    }
}

/// One term of the writer of `main`.
pub(super) async fn keep(writer: Writer) {
    let Writer { world, term, .. } = &writer;
    let mut sequencer = None;
    while writer.goes_on() {
        world.pause(60).await;
        let (last, end) = (term.newest().round, term.end());
        if sequencer.is_none() && writer.is_soon_certain(end).await {
            send(world, last);
            sequencer = Some(Sequencer::after(world.feed.borrow().rounds[last].0.clone()));
        }
        if let Some(running) = sequencer.take() {
            sequencer = running.advance(&Rounds(&writer)).await.ok();
        }
    }
}

struct Rounds<'a>(&'a Writer);

fn origin_of(cell: CellName, term: &Term) -> Origin {
    Origin {
        node: cell.as_str().parse().expect("it is a name"),
        incarnation: Incarnation(u32::try_from(term.number).expect("there are few")),
    }
}

fn term_of(world: &World, cell: CellName, origin: Origin) -> Rc<Term> {
    Rc::clone(&world.cells[world.number(cell)].terms.borrow()[origin.incarnation.0 as usize])
}

fn place(lsn: Lsn) -> usize {
    usize::try_from(lsn.0).expect("there are few")
}

impl Host for Rounds<'_> {
    type Error = Failure;

    fn cells(&self) -> Vec<CellName> {
        self.0.world.cells.iter().map(|it| it.id).collect()
    }

    async fn look(&self, cell: CellName, _: bool) -> Result<Look, Failure> {
        let world = &self.0.world;
        world.pause(if world.strikes(10) { 500 } else { 5 }).await;
        let asked = Writer::asked(world, cell).ok_or(Failure)?;
        let (term, now) = (&asked.term, asked.term.newest());
        let open = (now.stored | term.node.prepared()) & !now.committed;
        let open = if world.has(Mutant::OpenBranchUnseen) { 0 } else { open };
        let is_careless = world.has(Mutant::UncertainCommitSent);
        let is_sure = (is_careless || asked.is_soon_certain(term.end()).await) && term.is_present();
        let end = |it: &Rc<Term>| match it.is_present() && !is_careless {
            true => it.certain.get(),
            false => it.end(),
        };
        let terms = asked.cell().terms.borrow();
        let look = Look {
            ends: terms
                .iter()
                .map(|it| (origin_of(cell, it), Lsn(end(it) as u64)))
                .collect(),
            open: ids(open).map(|id| Id(id.0)).collect(),
        };
        is_sure.then_some(look).ok_or(Failure)
    }

    async fn read(&self, cell: CellName, origin: Origin, after: Lsn, until: Lsn) -> Result<Summaries, Failure> {
        let world = &self.0.world;
        world.pause(5).await;
        let (number, term) = (world.number(cell), term_of(world, cell, origin));
        let before = term.number.checked_sub(1);
        let inherited = before.and_then(|it| world.cells[number].terms.borrow()[it].ended.get());
        let first = place(after).max(inherited.unwrap_or(0)) + 1;
        let last = place(until).min(if world.strikes(3) {
            first + world.choose(3)
        } else {
            usize::MAX
        });
        let summary = |at: usize| {
            let is_void = term.ended.get().is_some_and(|end| at > end) && !world.has(Mutant::VoidCommitSent);
            let changes = summarize(world, &term.at(if is_void { at } else { at - 1 }), &term.at(at));
            Summary {
                lsn: Lsn(at as u64),
                time: Hlc((((number + world.cells.len()) % 3) << 20 | at) as u64),
                ..changes
            }
        };
        Ok(Summaries {
            commits: (first..=last).map(summary).collect(),
            until: Lsn(last as u64),
        })
    }

    async fn store(&self, round: &Round) -> Result<(), Failure> {
        let Writer { world, term, .. } = self.0;
        world.pause(5).await;
        let (last, mut feed) = (term.newest().round, world.feed.take());
        let is_next = feed.rounds[last].0.end == round.first && !term.is_shut();
        feed.rounds.push((round.clone(), last));
        let number = feed.rounds.len() - 1;
        world.feed.replace(feed);
        let commit = is_next.then(|| term.commit(|it| it.round = number)).ok_or(Failure)?;
        let is_stored = world.has(Mutant::SentBeforeStored) || self.0.is_soon_certain(commit).await;
        is_stored.then(|| send(world, number)).ok_or(Failure)
    }
}

/// The rows that a commit has written. No journal has those of a schema change.
fn written(before: &Database, after: &Database) -> Vec<usize> {
    let plain = |row: Option<Set>| row.map(|it| it & !after.rewrites);
    let differs = |key: &usize| plain(before.rows[*key]) != plain(after.rows[*key]);
    (0..=KEYS).filter(differs).collect()
}

fn summarize(world: &World, before: &Database, after: &Database) -> Summary {
    let new = |was: Set, is: Set| ids(is & !was).map(|id| (Id(id.0), id));
    let stores = new(before.stored, after.stored).filter(|_| !world.has(Mutant::BranchOvertakes));
    let mut ties = Vec::from_iter(stores.map(|(id, _)| Tie::Stores(id)));
    for (number, cell) in world.cells.iter().enumerate() {
        ties.extend(new(before.decisions[number], after.decisions[number]).map(|(id, _)| Tie::Decides(id, cell.id)));
    }
    let decider = |id| world.with_attempt(id, |it| it.part.expect("it has a branch").deciding_cell);
    ties.extend(new(before.committed, after.committed).map(|(id, attempt)| Tie::Branch(id, decider(attempt))));
    let has_moved = before.placement.serves != after.placement.serves && !world.has(Mutant::TakenBeforeGiven);
    if let Some((Move { id, .. }, stage)) = before.placement.moving.filter(|_| has_moved) {
        let number = Id(-1 - (id.after.0 << 8 | world.number(id.source) as u64).cast_signed());
        ties.push(match stage == Stage::Closed {
            true => Tie::Gives(number),
            false => Tie::Takes(number, id.source),
        });
    }
    let rows = written(before, after);
    let is_move = after.moves != before.moves && !world.has(Mutant::MoveSent);
    Summary {
        changes: rows.len() as u64,
        is_wanted: (!rows.is_empty() || before.written != after.written) && !is_move,
        is_direct: rows
            .iter()
            .any(|key| (before.rows[*key].unwrap_or(0) ^ after.rows[*key].unwrap_or(0)) & OWN_PORTS != 0),
        is_redone: before.stored & !after.stored != 0 && !world.has(Mutant::RedoOvertakes),
        ties,
        ..Summary::default()
    }
}

/// The consumer reads up to this round. A former writer may have fewer than it has got.
fn send(world: &World, last: usize) {
    let feed = &mut *world.feed.borrow_mut();
    let chain = |from: usize| std::iter::successors(Some(from), |it| (*it > 0).then(|| feed.rounds[*it].1));
    if chain(feed.received).any(|it| it == last) {
        return;
    }
    let missing = Vec::from_iter(chain(last).take_while(|it| *it != feed.received));
    world.require(Law::OneNumbering, missing.last() != Some(&0));
    for number in missing.into_iter().rev() {
        let round = feed.rounds[number].0.clone();
        for step in &round.steps {
            match step {
                Step::Joint { branches, .. } => receive(world, feed, &round, branches),
                Step::Run { log, first, last } => {
                    (first.0..=last.0).for_each(|at| receive(world, feed, &round, &[(*log, Lsn(at))]));
                }
            }
        }
        feed.received = number;
    }
}

fn receive(world: &World, feed: &mut Feed, round: &Round, branches: &[(usize, Lsn)]) {
    let mut transactions = 0;
    for (log, lsn) in branches {
        let (cell, origin) = round.logs[*log];
        let [before, after] = [1, 0].map(|back| term_of(world, cell, origin).at(place(*lsn) - back));
        let plain = |row: Option<Set>| row.map(|it| it & !rewrites(world));
        for key in written(&before, &after)
            .into_iter()
            .filter(|key| *key != REFERENCE || cell.is_main())
        {
            world.require(Law::FeedKeepsOrder, plain(feed.rows[key]) == plain(before.rows[key]));
            feed.rows[key] = after.rows[key];
        }
        world.trace(
            world.number(cell),
            format_args!("the feed has {lsn} of {origin}, with {:x?}", after.rows),
        );
        transactions |= after.written & !before.written;
        // Such a branch may have to come by itself.
        feed.transactions &= !(before.stored & !after.stored & after.written & !before.written);
    }
    world.require(Law::FeedIsWhole, feed.transactions & transactions == 0);
    feed.transactions |= transactions;
    world.count(Event::FedTogether, branches.len() > 1);
}

/// The attempts that change all rows by a schema change.
fn rewrites(world: &World) -> Set {
    let attempts = world.attempts.borrow();
    let rewrites = |it: &super::world::Attempt| {
        it.writes
            .iter()
            .any(|it| it.ddl == Some(super::database::Ddl::Rewrites))
    };
    (0..)
        .zip(attempts.iter())
        .fold(0, |all, (bit, it)| all | Set::from(rewrites(it)) << bit)
}

/// Whether the consumer has the rows and the transactions of the cells, and no others.
pub(super) fn has_all(world: &World) -> bool {
    let (feed, last) = (
        world.feed.borrow(),
        Vec::from_iter(world.cells.iter().map(|it| it.term().newest())),
    );
    let plain = |row: Option<Set>| row.map(|it| it & !rewrites(world));
    let has = |key: usize| {
        let serving = last
            .iter()
            .find(|it| key == REFERENCE || it.placement.serves.contains(shard_of(key)));
        plain(serving.and_then(|it| it.rows[key])) == plain(feed.rows[key])
    };
    (0..=KEYS).all(has) && feed.transactions == last.iter().fold(0, |all, it| all | it.written)
}
