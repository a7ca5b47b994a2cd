//! The law **cells are apart**. The simulated nodes are a second cell, and share the metadata log with `main`.

use std::rc::Rc;
use std::sync::Arc;

use synapse_engine_cluster::reconfiguration::may_give_up;
use synapse_engine_cluster::succession::Witness;
use synapse_engine_cluster::{Command, LeaseName, Reply as Agreed, State};
use synapse_engine_failover::{Answer, Candidate, Reply, Request, Sealed};
use synapse_engine_identity::{CellName, Incarnation, Origin, TxnId, VersionVector};
use synapse_engine_replication::{MemberChange, Monotonic};
use synapse_wal_types::Lsn;

use super::world::{Node, World, founded};
use super::{Law, Mutant};

/// A cluster whose second cell has these members.
pub(super) fn beside_main(origins: impl Iterator<Item = Origin>) -> (CellName, State) {
    let of_main = ["m0", "m1"].map(|name| Origin {
        node: name.parse().expect("it is a name"),
        incarnation: Incarnation(1),
    });
    let (cell, mut state) = ("b".parse().expect("it is a name"), founded(of_main.into_iter()));
    for joiner in origins {
        assert_eq!(state.apply(&Command::join(joiner, cell)), Agreed::Changed);
        for by in Vec::from_iter(state.members(cell).uncounted_by(joiner.node)) {
            let count = Command::Member(MemberChange::Count { joiner, by });
            assert_eq!(state.apply(&count), Agreed::Changed);
        }
    }
    (cell, state)
}

/// The writer of `main` changes again and again, so its epochs and terms pass those of the other cell.
pub(super) async fn change_writers(world: Rc<World>) {
    let (state, lease) = (world.agreed(), LeaseName::writer(CellName::MAIN));
    let writers = Vec::from_iter(state.members(CellName::MAIN).origins());
    for (epoch, by) in (1..).zip(writers.into_iter().cycle()) {
        world.tasks.sleep(world.up_to_ms(3_000)).await;
        let take = Command::TakeLease {
            lease: lease.clone(),
            by,
            seen: (epoch > 1).then_some((epoch - 1, 0)),
            valid_ms: 1_000,
        };
        let begin = Command::BeginTerm {
            lease: lease.clone(),
            epoch,
            inherited: Lsn::ZERO,
        };
        assert_eq!(
            [world.decide(&take), world.decide(&begin)],
            [Agreed::Changed, Agreed::Changed]
        );
    }
}

/// If a node may give up those that it does not reach, the others must have every commit that was acknowledged.
pub(super) fn try_giving_up(world: &World) {
    let (state, acknowledged) = (world.agreed(), world.history.borrow().acknowledged.clone());
    let members = match world.has(Mutant::GivenUpByStrangers) {
        true => state.origins().collect(),
        false => state.members(world.cell).clone(),
    };
    for at in (0..world.nodes.len()).filter(|at| world.daemon(*at).is_some()) {
        let reached = world.peers(at).into_iter().map(|it| it.at).chain([at]);
        let reached = Vec::from_iter(reached.map(|at| &world.nodes[at]));
        let answers = |node| state.cell_of(node) != Some(world.cell) || reached.iter().any(|it| it.origin.node == node);
        let is_kept = |(origin, lsn)| {
            let has = |it: &&Node| it.origin == origin || it.disk.borrow().holds.covers(TxnId { origin, lsn });
            reached.iter().any(has)
        };
        let holds = !may_give_up(&members, answers) || acknowledged.iter().all(is_kept);
        world.history.borrow_mut().require(Law::NothingIsMissing, holds);
    }
}

/// What a node of `main` would answer if it took itself for a member. It has none of the cell's commits.
pub(super) fn agree_to(request: &Request) -> Answer {
    let reply = match request {
        Request::Candidate => Reply::Candidate(Candidate {
            writes: false,
            unfit: Some("it is of another cell".to_owned()),
            misses_writer: true,
            priority: 1,
        }),
        Request::Seal(_) => Reply::Sealed(Sealed {
            seal: Witness::new(0, Monotonic(0)).seal(VersionVector::new(), Monotonic(0)),
            own_term: None,
            reservation: Arc::default(),
        }),
        Request::Hold(until) => Reply::Held(*until),
        Request::Renew { .. } | Request::Resign | Request::Keep(_) | Request::Reserve(_) | Request::CatchUp(_) => {
            Reply::Done
        }
    };
    Answer { epoch: 0, reply }
}
