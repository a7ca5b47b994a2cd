use synapse_engine_cluster::Founding;
use synapse_engine_identity::Incarnation;

use super::*;

fn life(name: &str, incarnation: u32) -> Origin {
    Origin {
        node: name.parse().unwrap(),
        incarnation: Incarnation(incarnation),
    }
}

fn profile() -> Profile {
    Profile {
        address: "10.0.0.1:7401".to_owned(),
        commands: 1,
    }
}

fn two() -> State {
    let mut state = State::default();
    state.apply(&Command::Found(Founding {
        members: vec![(life("n1", 5), 0, profile()), (life("n2", 5), 1, profile())],
        places: 4,
    }));
    state
}

#[test]
fn a_node_that_begins_again_takes_the_place_of_its_earlier_life_and_may_ask_twice() {
    let mut state = two();
    let steps = entry(&state, &[life("n1", 5)], (life("n2", 6), CellName::MAIN), profile()).unwrap();
    assert_eq!(steps[0], Command::Member(MemberChange::Remove(life("n2", 5))));
    for _ in 0..2 {
        steps.iter().for_each(|step| drop(state.apply(step)));
        let members = state.members(CellName::MAIN);
        assert!(members.contains(life("n2", 6)) && members.was_removed(life("n2", 5)));
    }
}

#[test]
fn a_second_node_of_the_same_name_does_not_push_out_the_first() {
    let refused = |node, linked: &[Origin]| entry(&two(), linked, (node, CellName::MAIN), profile()).unwrap_err();
    let running = [life("n1", 5), life("n2", 5)];
    assert!(
        refused(life("n2", 6), &running)
            .to_string()
            .starts_with("another node n2 is linked")
    );
    assert!(
        refused(life("n2", 4), &[])
            .to_string()
            .starts_with("the clock of n2 was behind")
    );
}

#[test]
fn no_command_is_proposed_that_a_member_cannot_read_and_no_member_is_replaced_from_another_cell() {
    let refused = |node| entry(&two(), &[], (node, "b".parse().unwrap()), profile()).unwrap_err();
    assert!(
        refused(life("n3", 6))
            .to_string()
            .starts_with("not all members know cells")
    );
    assert!(
        refused(life("n2", 6))
            .to_string()
            .starts_with("n2 is a member of cell main")
    );
}
