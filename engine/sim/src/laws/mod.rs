//! The laws, one file each. They see everything: all logs of all nodes, from the first record to the last.

mod causal_order;
mod convergence;
mod exactly_once;
mod kept_whole;
mod keyless;
mod no_conflict;
mod no_echo;
mod no_local_value_vanishes;
mod no_orphan_is_silent;
mod no_unread_value_is_replaced;
mod one_holder;
mod one_owner;
mod pruned;
mod removed;
mod rows_fit;
mod stamps;
mod truth;
mod what_is_told_stays;

pub(crate) use no_orphan_is_silent::a_row_is_to_return;
pub(crate) use one_holder::Holders;
pub(crate) use one_owner::check as a_share_has_one_owner;
pub(crate) use pruned::check as nothing_needed_is_pruned;
pub(crate) use removed::Kept;
pub(crate) use rows_fit::check as rows_fit;
pub(crate) use truth::Truth;
pub(crate) use what_is_told_stays::check as what_is_told_stays;

use crate::violation::Law;
use crate::world::World;

/// The check of one law. The error says what is wrong.
type Check = fn(&World, &Truth) -> Result<(), String>;

/// The laws in the order in which they are checked: the more basic ones first.
const LAWS: [(Law, Check); 11] = [
    (Law::ARemovedNodeIsCutOnce, removed::check),
    (Law::NoEcho, no_echo::check),
    (Law::AStampNeverChanges, stamps::check),
    (Law::ExactlyOnce, exactly_once::check),
    (Law::CausalOrder, causal_order::check),
    (Law::NoLocalValueVanishes, no_local_value_vanishes::check),
    (Law::AKeylessChangeTakesOneRow, keyless::check),
    (Law::Convergence, convergence::check),
    (Law::WhatIsKeptIsKeptWhole, kept_whole::check),
    (Law::NoOrphanIsSilent, no_orphan_is_silent::check),
    (Law::AnUpdateThatSawTheOtherIsNoConflict, no_conflict::check),
];

/// Checks the laws that hold once all is quiet.
pub(crate) fn check(world: &mut World) {
    let truth = match Truth::new(world) {
        Ok(truth) => truth,
        Err(what) => return world.violate(Law::AStampNeverChanges, what),
    };
    for (law, check) in LAWS {
        if let Err(what) = check(world, &truth) {
            return world.violate(law, what);
        }
    }
}

/// Checks the laws that hold while a server runs.
pub(crate) fn check_server(world: &mut World, node: usize) {
    if let Err(what) = no_unread_value_is_replaced::check(world, node) {
        world.violate(Law::NoUnreadValueIsReplaced, what);
    }
}

/// Runs after the engine of a node has committed a transaction that deleted these rows, or that removed their entries.
/// An application may write a row that refers to them between the commit and its answer, and then nothing is wrong. So
/// the check runs only in the search for mutants, which compares the result with a run without a mutant.
pub(crate) fn check_gone(world: &mut World, node: usize, gone: &std::collections::BTreeSet<u64>) {
    if !cfg!(feature = "mutants") {
        return;
    }
    if let Err(what) = no_orphan_is_silent::check_gone(&world.nodes[node], gone) {
        world.violate(Law::NoOrphanIsSilent, what);
    }
}

/// The end of a node's last local transaction that the cluster still has.
pub(crate) fn last_kept(world: &World, node: usize, kept: &Kept) -> synapse_wal_types::Lsn {
    let n = &world.nodes[node];
    if !n.gone {
        return last_local(world, node);
    }
    let stamped = world
        .stamps
        .keys()
        .filter(|txn| txn.origin == n.origin && kept.has(**txn));
    stamped.map(|txn| txn.lsn).max().unwrap_or_default()
}

/// The end of a node's last local transaction.
pub(crate) fn last_local(world: &World, node: usize) -> synapse_wal_types::Lsn {
    let mut commits = world.nodes[node].server.wal.commits().iter();
    let local = |commit: &&crate::postgres::Commit| commit.first_message().is_none() && commit.publishes();
    commits
        .rfind(local)
        .map_or(synapse_wal_types::Lsn::ZERO, |commit| commit.end)
}
