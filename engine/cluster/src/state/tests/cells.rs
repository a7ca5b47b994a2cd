//! The law **cells are apart**.

use super::*;
use crate::reconfiguration::may_give_up;
use crate::succession::half;

fn cell(name: &str) -> CellName {
    name.parse().unwrap()
}

/// n1 and n2 are `main`, and know cells.
fn upgraded() -> State {
    let mut founding = founding(2);
    founding.places = 8;
    for (.., profile) in &mut founding.members {
        profile.commands = Command::CELLS;
    }
    let mut state = State::default();
    assert_eq!(state.apply(&Command::Found(founding)), Reply::Changed);
    state
}

fn refusal(state: &mut State, command: &Command) -> Refusal {
    let (before, reply) = (state.clone(), state.apply(command));
    assert_eq!(*state, before);
    let Reply::Refused(refusal) = reply else {
        panic!("{command:?}: {reply:?}")
    };
    refusal
}

#[test]
fn a_second_cell_waits_until_every_member_knows_cells() {
    let join = Command::join(life("n3", 1), cell("b"));
    assert_eq!(refusal(&mut founded(2), &join), Refusal::CellsUnknown);
    assert_eq!(upgraded().apply(&join), Reply::Changed);
}

#[test]
fn a_name_is_in_one_cell_and_a_cell_that_has_ended_stays_so() {
    let (mut state, n3) = (upgraded(), life("n3", 1));
    assert_eq!(state.apply(&Command::join(n3, cell("b"))), Reply::Changed);
    assert!(state.members(cell("b")).is_counted(n3.node));
    for other in ["main", "c"] {
        let taken = refusal(&mut state, &Command::join(n3, cell(other)));
        assert_eq!(taken, Refusal::NameTaken(n3.node));
    }
    assert_eq!(state.apply(&remove("n3", 1)), Reply::Changed);
    assert_eq!(refusal(&mut state, &join("n3", 1)), Refusal::Removed(n3));
    let again = Command::join(life("n4", 1), cell("b"));
    assert_eq!(refusal(&mut state, &again), Refusal::CellEnded(cell("b")));
    assert_eq!(state.apply(&join("n3", 2)), Reply::Changed);
    assert_eq!(state.members(CellName::MAIN).get(n3.node).unwrap().ordinal, Some(2));
}

#[test]
fn a_cell_begins_again_with_one_node_and_none_of_the_lost_returns() {
    let mut state = upgraded();
    assert_eq!(state.apply(&Command::join(life("n3", 1), cell("b"))), Reply::Changed);
    assert_eq!(state.apply(&remove("n3", 1)), Reply::Changed);
    let again = |node, of| Command::BeginAgain { node, cell: cell(of) };
    let (n1, n3) = (life("n1", 2), life("n3", 2));
    assert_eq!(refusal(&mut state, &again(n1, "b")), Refusal::NameTaken(n1.node));
    for (node, of) in [(n3, "b"), (n1, "main")] {
        assert_eq!(state.apply(&again(node, of)), Reply::Changed);
        assert_eq!(Vec::from_iter(state.members(cell(of)).origins()), [node]);
        assert!(state.members(cell(of)).is_counted(node.node));
    }
    assert_eq!(refusal(&mut state, &join("n2", 1)), Refusal::Removed(life("n2", 1)));
}

#[test]
fn max_nodes_bounds_one_cell_and_not_several() {
    let beyond = |name: &str, of: &str| Command::JoinWithoutRange {
        node: life(name, 1),
        cell: cell(of),
    };
    assert_eq!(refusal(&mut founded(4), &beyond("n5", "main")), Refusal::NoPlace(4));
    let mut state = upgraded();
    for (of, node) in (1..32).flat_map(|of| [1, 2, 3].map(|node| (of, node))) {
        assert_eq!(
            state.apply(&beyond(&format!("c{of}_{node}"), &format!("c{of}"))),
            Reply::Changed
        );
    }
    assert_eq!(state.apply(&beyond("n3", "main")), Reply::Changed);
    assert_eq!((state.cells().count(), state.origins().count()), (32, 96));
    assert_eq!(
        ["c1", "c2", "c3"].map(|of| state.writers_place(cell(of))),
        [6, 5, 11].map(Some)
    );
    assert_eq!(state.apply(&remove("c1_1", 1)), Reply::Changed);
    assert_eq!(refusal(&mut state, &beyond("c1_4", "c1")), Refusal::NoPlace(8));
}

#[test]
fn a_lease_has_one_text() {
    for (text, name) in [
        ("writer", Some(LeaseName::writer(CellName::MAIN))),
        ("schema@b_2", Some(LeaseName::schema(cell("b_2")))),
        ("writer@main", None),
        ("writer@", None),
        ("@b", None),
        ("writer@b@c", None),
    ] {
        assert_eq!(text.parse().ok(), name, "{text}");
        assert!(name.is_none_or(|name| name.to_string() == text), "{text}");
    }
}

/// Half of the members is the fewest that keep the end of a term.
#[test]
fn those_who_give_up_a_member_meet_every_quorum_of_their_cell() {
    for count in 1..=7u32 {
        let members: Members = (0..count).map(|n| life(&format!("n{n}"), 1)).collect();
        let is_in = |set: u32, node: NodeId| set >> node.as_str()[1..].parse::<u32>().unwrap() & 1 == 1;
        for answering in 0..1u32 << count {
            let mut quorums = (0..1u32 << count).filter(|it| it.count_ones() as usize >= half(members.count()));
            let meets_all = quorums.all(|quorum| quorum & answering != 0);
            assert_eq!(may_give_up(&members, |node| is_in(answering, node)), meets_all);
        }
    }
}

/// A command, and a node that it names. It may change that node's cell only.
fn of_cells() -> impl Strategy<Value = (Command, Origin)> {
    let node = || (1..=6u32, 1..=2u32).prop_map(|(node, incarnation)| life(&format!("n{node}"), incarnation));
    let any_cell = || prop_oneof![Just("main"), Just("b"), Just("c")].prop_map(cell);
    let member = |change, by| (Command::Member(change), by);
    prop_oneof![
        3 => (node(), any_cell()).prop_map(|(node, cell)| (Command::join(node, cell), node)),
        1 => node().prop_map(move |node| member(MemberChange::Remove(node), node)),
        3 => (node(), any_cell()).prop_map(|(node, cell)| (Command::JoinWithoutRange { node, cell }, node)),
        1 => (node(), any_cell()).prop_map(|(node, cell)| (Command::BeginAgain { node, cell }, node)),
        1 => node().prop_map(|node| (Command::GiveUp(node), node)),
        2 => (node(), node()).prop_map(move |(joiner, by)| member(MemberChange::Count { joiner, by: by.node }, by)),
        2 => (node(), node(), 0..9u64).prop_map(move |(removed, by, asked)| {
            let up_to = Lsn(1);
            member(MemberChange::Hold { removed, asked, by: by.node, up_to }, by)
        }),
        3 => (node(), any_cell(), prop::option::of((1..3u64, Just(0)))).prop_map(|(by, cell, seen)| {
            let lease = LeaseName::writer(cell);
            (Command::TakeLease { lease, by, seen, valid_ms: 9 }, by)
        }),
    ]
}

proptest! {
    #[test]
    fn a_command_changes_one_cell(list in prop::collection::vec(of_cells(), 0..80)) {
        let mut state = upgraded();
        for (command, named) in list {
            let before = state.clone();
            let reply = state.apply(&command);
            prop_assert_eq!(reply == Reply::Changed, state != before, "{:?}: {:?}", &command, &reply);
            prop_assert_ne!(state.clone().apply(&command), Reply::Changed, "{:?}", &command);
            if let (Command::TakeLease { lease, .. }, Reply::Changed) = (&command, reply) {
                let (lease, epoch) = (lease.clone(), state.leases[lease].epoch);
                prop_assert_eq!(state.apply(&Command::BeginTerm { lease, epoch, inherited: Lsn(1) }), Reply::Changed);
            }
            let own = before.cell_of(named.node).or(state.cell_of(named.node));
            for other in ["main", "b", "c"].map(cell).into_iter().filter(|it| Some(*it) != own) {
                let writer = LeaseName::writer(other);
                prop_assert_eq!(state.members(other), before.members(other), "{:?}", &command);
                prop_assert_eq!(state.terms(other), before.terms(other), "{:?}", &command);
                prop_assert_eq!(state.lease(&writer), before.lease(&writer), "{:?}", &command);
            }
            // The law **ids never meet**.
            let mut places: Vec<u16> = state.cells().flat_map(|(_, members)| members.ordinals()).collect();
            // A single cell may give the last place to a member. Its writers then draw in their own.
            let has_own = |place: &u16| *place != state.places() - 1 || !state.members.ordinals().contains(place);
            places.extend(state.cells().filter_map(|(cell, _)| state.writers_place(cell)).filter(has_own));
            for (cell, _) in before.cells() {
                prop_assert_eq!(state.writers_place(cell), before.writers_place(cell));
            }
            prop_assert_eq!(BTreeSet::from_iter(&places).len(), places.len());
            prop_assert_eq!(state.names().len(), state.origins().count());
            let text = serde_json::to_string(&state).unwrap();
            prop_assert_eq!(serde_json::from_str::<State>(&text).unwrap(), state.clone());
        }
    }
}
