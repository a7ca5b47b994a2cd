//! What a node, a cell and several cells spend on each kind of work.
//!
//! A *case* is what `--cases` names. It runs in one or more *setups*. A setup has two *systems*, ours and its peer,
//! which take turns. Only the systems of one setup run at a time.

mod case;
mod layout;

mod system;
mod tables;

mod clients;
mod comparison;
mod scripts;
mod turn;

mod across;
mod by_key;
mod deadlocks;
mod idle;
mod load;
mod moves;
mod one_cell;
mod transfers;

use std::time::Instant;

use anyhow::Context;

use crate::measure::{Outcome, Side};
use crate::run::{Session, say};
pub use case::Case;
use case::Setup;
use system::System;

const PEERS: &str = "The peer is one node without shards, through its endpoint, unless the case names another. Cells have one node each. All share the cores and one disk.";

/// The running systems of a setup. They have the same tables.
struct Bench<'a> {
    session: &'a Session<'a>,
    setup: Setup,
    ours: System<'a>,
    peer: System<'a>,
}

pub(super) async fn measure(session: &Session<'_>) -> anyhow::Result<Outcome> {
    let mut outcome = Outcome::default();
    outcome.note(PEERS);
    for (setup, cases) in case::plan(&session.options.cases) {
        let began = Instant::now();
        say(&format!("  starting {}", setup.name()));
        match Bench::up(session, setup).await {
            Ok(bench) => {
                say(&format!("  {} is ready after {:.0?}", setup.name(), began.elapsed()));
                for case in cases {
                    if let Err(error) = bench.run(case, &mut outcome).await {
                        fail(&mut outcome, format!("{case} in {}: {error:#}", setup.name()));
                    }
                }
            }
            Err(error) => fail(&mut outcome, format!("all in {}: {error:#}", setup.name())),
        }
        session.clear("shards").await?;
    }
    Ok(outcome)
}

fn fail(outcome: &mut Outcome, failure: String) {
    say(&format!("  FAILED: {failure}"));
    outcome.failures.push(failure);
}

impl<'a> Bench<'a> {
    async fn up(session: &'a Session<'a>, setup: Setup) -> anyhow::Result<Bench<'a>> {
        let [ours, peer] = setup.layouts(session.options);
        let label = |side: Side| format!("{}-{}", setup.name(), side.name());
        let ours = System::start(session, label(Side::Ours), ours).await?;
        let peer = System::start(session, label(Side::Peer), peer).await?;
        for system in [&ours, &peer] {
            let filled = tables::fill(system, setup.tables()).await;
            filled.with_context(|| format!("cannot fill {}", system.label))?;
        }
        Ok(Bench {
            session,
            setup,
            ours,
            peer,
        })
    }

    async fn run(&self, case: Case, outcome: &mut Outcome) -> anyhow::Result<()> {
        match case {
            Case::Node | Case::Replicated => one_cell::write(self, outcome).await,
            Case::Rates => one_cell::rates(self, outcome).await,
            Case::Read => by_key::read(self, outcome).await,
            Case::Write => by_key::write(self, outcome).await,
            Case::Busiest => by_key::busiest(self, outcome).await,
            Case::Cells => by_key::with_eight_cells(self, outcome).await,
            Case::Tables => by_key::with_many_tables(self, outcome).await,
            Case::Lookup => across::lookup(self, outcome).await,
            Case::Count => across::count(self, outcome).await,
            Case::First => across::first_ten(self, outcome).await,
            Case::Transfer => transfers::alone(self, outcome).await,
            Case::Beside => transfers::beside_reads(self, outcome).await,
            Case::Deadlock => deadlocks::measure(self, outcome).await,
            Case::Unique => load::unique_keys(self, outcome).await,
            Case::Drawn => load::drawn_keys(self, outcome).await,
            Case::Copy => load::copy(self, outcome).await,
            Case::Bytes => load::bytes(self, outcome).await,
            Case::Move => moves::measure(self, outcome).await,
            Case::Idle => idle::measure(self, outcome).await,
        }
    }

    /// Both systems, in the order of their turns.
    fn sides(&self) -> [(Side, &System<'a>); 2] {
        [(Side::Ours, &self.ours), (Side::Peer, &self.peer)]
    }

    /// How many turns each side has in a comparison.
    fn turns(&self) -> u32 {
        3 * self.session.options.rounds()
    }

    /// Waits until no server of either side decodes its WAL twice.
    async fn until_quiet(&self) -> anyhow::Result<()> {
        self.ours.until_quiet().await?;
        self.peer.until_quiet().await
    }
}
