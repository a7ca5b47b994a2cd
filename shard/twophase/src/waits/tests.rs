use std::collections::BTreeMap;

use proptest::prelude::*;

use super::{Graph, Name, Process, ServerProcess, Wait};

/// Transactions below this number have several cells, and a greater one is younger.
const NAMED: u32 = 5;

fn name(number: u32) -> Name {
    let (began, number) = (number.into(), 0);
    Name { began, number }
}

fn wait(cell: u8, waiter: u32, blocker: u32) -> Wait {
    let process = |pid| Process {
        backend: ServerProcess { pid, began: 0 },
        of: (pid < NAMED).then(|| name(pid)),
    };
    Wait {
        cell: format!("c{cell}").parse().unwrap(),
        waiter: process(waiter),
        since: 0,
        blocker: process(blocker),
    }
}

fn victims(graph: &Graph) -> Vec<u32> {
    let is_victim = |number: &u32| graph.cycle_of_victim(name(*number)).is_some();
    (0..NAMED).filter(is_victim).collect()
}

#[test]
fn only_the_youngest_of_a_cycle_through_several_cells_is_a_victim() {
    for (waits, wanted) in [
        (vec![wait(0, 1, 2), wait(1, 2, 1), wait(0, 4, 2)], vec![2]),
        (vec![wait(0, 1, 7), wait(0, 7, 3), wait(1, 3, 1)], vec![3]),
        (vec![wait(0, 1, 2), wait(0, 2, 1)], vec![]),
        (vec![wait(0, 1, 2), wait(1, 2, 3)], vec![]),
        // Two servers give the same process id.
        (vec![wait(0, 1, 7), wait(1, 7, 1)], vec![]),
    ] {
        assert_eq!(victims(&Graph::from_iter(waits.clone())), wanted, "{waits:?}");
    }
}

#[test]
fn a_statement_that_yields_is_the_only_victim_also_within_one_cell() {
    for cell in [0, 1] {
        let (mut waits, yielding) = ([wait(0, 1, 2), wait(cell, 2, 1)], name(1).yielding());
        (waits[0].waiter.of, waits[1].blocker.of) = (Some(yielding), Some(yielding));
        let graph = Graph::from_iter(waits);
        assert_eq!(graph.cycle_of_victim(yielding), Some(waits.to_vec()));
        assert_eq!(victims(&graph), [0; 0]);
    }
}

#[test]
fn a_wait_that_has_begun_again_closes_no_cycle() {
    let waits = [wait(0, 1, 2), wait(1, 2, 1)];
    let (first, later) = (Graph::from_iter(waits), Wait { since: 1, ..waits[1] });
    assert_eq!(victims(&Graph::from_iter(waits).lasting_since(&first)), [2]);
    assert_eq!(
        victims(&Graph::from_iter([waits[0], later]).lasting_since(&first)),
        [0; 0]
    );
}

proptest! {
    /// Each transaction waits for one other, so its cycle is found by walking.
    #[test]
    fn victims_are_those_of_a_plain_walk(next in prop::collection::btree_map(0..NAMED, (0..3_u8, 0..NAMED), 0..=5)) {
        let next: BTreeMap<u32, (u8, u32)> = next;
        let is_victim = |start: &u32| {
            let walk = std::iter::successors(next.get(start), |(_, at)| next.get(at).filter(|_| at != start));
            let walk = Vec::from_iter(walk.take(NAMED as usize));
            walk.last().is_some_and(|(_, at)| at == start)
                && walk.iter().all(|(_, at)| at <= start)
                && walk.iter().any(|(cell, _)| *cell != walk[0].0)
        };
        let graph = Graph::from_iter(next.iter().map(|(waiter, (cell, blocker))| wait(*cell, *waiter, *blocker)));
        prop_assert_eq!(victims(&graph), Vec::from_iter((0..NAMED).filter(is_victim)));
    }
}
