//! Which fault comes when. The plan follows from the seed alone.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::cluster::What;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    Kill,
    /// An orderly shutdown.
    Stop,
    /// SIGSTOP.
    Freeze,
    /// All nodes, or one, run for a quarter of the time.
    Starve,
    /// All processes of a node die at once, and what its journal had not synced is lost.
    PowerLoss,
    /// The same for all nodes, or one, on file systems that lose all that was not synced.
    Blackout,
    /// A node is cut off from all others, or its whole cell from the other cells. Clients still reach it.
    Cut,
    /// What one node sends to another is lost.
    OneWay,
    FullDisk,
    Clock,
    /// Another node becomes the writer.
    Move,
    Drain,
    /// A member is removed, and joins again as a copy of another one.
    Leave,
    /// With cells: a writer is killed at a step of a commit, a move or a schema change.
    Step,
    /// With cells: `main` decides no commit, so parts stay prepared while shards move.
    Stall,
    /// With regions: the next one is cut off, until the others write again and a little longer.
    Region,
}

/// The faults, by their names in `FAULTS`.
pub(crate) const FAULTS: [(&str, Fault); 16] = [
    ("kill", Fault::Kill),
    ("stop", Fault::Stop),
    ("freeze", Fault::Freeze),
    ("starve", Fault::Starve),
    ("power-loss", Fault::PowerLoss),
    ("blackout", Fault::Blackout),
    ("cut", Fault::Cut),
    ("one-way", Fault::OneWay),
    ("full-disk", Fault::FullDisk),
    ("clock", Fault::Clock),
    ("move", Fault::Move),
    ("drain", Fault::Drain),
    ("leave", Fault::Leave),
    ("step", Fault::Step),
    ("stall", Fault::Stall),
    ("region", Fault::Region),
];

impl Fault {
    pub(crate) fn name(self) -> &'static str {
        FAULTS.iter().find(|(_, fault)| *fault == self).unwrap().0
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Strike {
    /// From the strike before it.
    pub(super) after: Duration,
    pub(super) lasts: Duration,
    pub(super) fault: Fault,
    /// Whether it hits the writer of that moment, if there is one, in place of `node`.
    pub(super) seeks_writer: bool,
    /// Among the nodes of all cells. It also chooses the cell whose writer is sought.
    pub(super) node: usize,
    /// How many places further the second node is, for a fault that needs one.
    pub(super) peer: usize,
    pub(super) what: What,
    /// For a choice between two forms of a fault.
    pub(super) heads: bool,
    /// How far a clock jumps. Peers hold a node's transactions back for as long as its clock was ahead.
    pub(super) seconds: i32,
}

/// Strikes without end, in bursts that overlap. Every fault comes before any comes again, but kills and stalls come three
/// times, and kills at a step six times.
pub(super) fn plan(seed: u64, faults: &[Fault], nodes: usize, cells: usize) -> impl Iterator<Item = Strike> + use<> {
    let mut random = StdRng::seed_from_u64(seed);
    let more = |fault: Fault, times: usize| std::iter::repeat_n(fault, if faults.contains(&fault) { times } else { 0 });
    let mut all = Vec::from_iter(
        faults
            .iter()
            .copied()
            .chain(more(Fault::Kill, 2))
            .chain(more(Fault::Stall, 2))
            .chain(more(Fault::Step, 5)),
    );
    all.retain(|fault| ![Fault::Step, Fault::Stall].contains(fault) || cells > 1);
    let mut deck = Vec::new();
    std::iter::from_fn(move || {
        if deck.is_empty() {
            deck.clone_from(&all);
            deck.shuffle(&mut random);
        }
        // A move needs all nodes of two cells, and is to reach its late steps too.
        let calm = if cells == 1 { 3_000..7_000 } else { 3_000..20_000 };
        let after = if random.random() { 0..1_500 } else { calm };
        Some(Strike {
            fault: deck.pop()?,
            after: Duration::from_millis(random.random_range(after)),
            lasts: Duration::from_millis(random.random_range(500..5_000)),
            seeks_writer: random.random_ratio(3, 5),
            node: random.random_range(0..nodes * cells),
            peer: random.random_range(1..nodes),
            what: *[What::Engine, What::Postgres, What::Both].choose(&mut random)?,
            heads: random.random(),
            seconds: random.random_range(1..12),
        })
    })
}
