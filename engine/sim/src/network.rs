//! Links: ordered streams like TCP. They may break at any point or be held, and resume where the receiver says.

use std::rc::Rc;

use synapse_engine_change::{Block, Part};
use synapse_engine_identity::Origin;
use synapse_engine_replication::Heartbeat;
use synapse_wal_types::Lsn;

use crate::node::{Cursor, Question, Told};
use crate::options::Options;
use crate::rng::Rng;
use crate::schedule::Micros;

/// The messages between nodes.
#[derive(Clone, Debug)]
pub(crate) enum Message {
    /// The receiver holds the sender's own transactions up to here.
    Resume { after: Lsn },
    /// Consecutive transactions, in one block.
    Block(Vec<Rc<Block>>),
    /// A part of a transaction that does not fit into one block.
    Part { whole: Rc<Block>, part: Part },
    /// The state of the sender's stamper.
    Heartbeat(Rc<Heartbeat>),
    /// How far the sender durably holds the transactions of each origin.
    Have(Rc<[(Origin, Lsn)]>),
    /// The sender lacks the transactions of `origin` after this one.
    Fetch { origin: Origin, after: Lsn },
    /// The sender needs values of a row that is restored as a whole.
    Ask(Question),
    /// The row as the sender has it, if it exists there. Otherwise the requested columns, if the sender knows who wrote
    /// them.
    Told { id: u64, told: Told },
}

/// One direction of the connection between two nodes.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) up: bool,
    pub(crate) epoch: u32,
    pub(crate) held: bool,
    /// Nothing passes before this time.
    pub(crate) parted_until: Micros,
    /// How far the sender has sent its own transactions; `None` until the receiver has said where to go on.
    pub(crate) cursor: Option<Cursor>,
    last_arrival: Micros,
    typical_delay: Micros,
}

impl Link {
    /// A link that is down, with a delay that is usual in this world.
    pub(crate) const fn typical(options: &Options, rng: &mut Rng) -> Self {
        let typical_delay = rng.between(50, if options.joined { 2_000 } else { 8_000 });
        Link {
            up: false,
            epoch: 0,
            held: false,
            parted_until: 0,
            cursor: None,
            last_arrival: 0,
            typical_delay,
        }
    }

    /// The arrival time of a message sent now. Messages never overtake each other.
    pub(crate) fn arrival(&mut self, now: Micros, rng: &mut Rng) -> Micros {
        self.last_arrival = self.last_arrival.max(now + rng.latency(self.typical_delay));
        self.last_arrival
    }

    /// Cuts the link. Everything under way is lost.
    pub(crate) const fn cut(&mut self) {
        self.up = false;
        self.epoch += 1;
        self.cursor = None;
        self.last_arrival = 0;
    }
}
