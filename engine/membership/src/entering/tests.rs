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

#[test]
fn a_node_that_would_break_a_home_is_refused_unless_it_restores_its_cell() {
    let enter = |state: &State, commands, region: Option<&str>| {
        let (who, profile) = ((life("n3", 1), CellName::MAIN), Profile { commands, ..profile() });
        let steps = entry(&two(), &[], who, profile).unwrap();
        let steps = keeping_homes(state, steps, who, region.map(|it| it.parse().unwrap()));
        let mut after = state.clone();
        let steps = steps.map_err(|error| error.to_string())?;
        steps.iter().for_each(|step| drop(after.apply(step)));
        Ok::<_, String>(after.residency().at_home().len())
    };
    let set = |state: &mut State, name: &str, value: &str| {
        let (name, value) = (name.to_owned(), Some(value.to_owned()));
        state.apply(&Command::Set { name, value });
    };
    let mut state = two();
    set(&mut state, "region/n1", r#"{"region":"eu/fra"}"#);
    set(&mut state, "region/n2", r#"{"region":"eu/fra"}"#);
    assert_eq!(enter(&state, Command::CELLS, None), Ok(0));
    set(&mut state, "homes", r#"{"7":"eu"}"#);
    set(&mut state, "holds/main", "[7]");
    assert_eq!(enter(&state, Command::VERSION, Some("eu/ams")), Ok(1));
    for (commands, region, why) in [
        (Command::VERSION, Some("us"), "whose home is eu"),
        (Command::VERSION, None, "whose home is eu"),
        (Command::CELLS, None, "upgrade it"),
    ] {
        assert!(enter(&state, commands, region).unwrap_err().contains(why), "{why}");
    }
    set(&mut state, "restore/main", "digest");
    assert_eq!(enter(&state, Command::VERSION, Some("us")), Ok(0));
}

#[test]
fn an_entrant_is_read_with_and_without_its_region() {
    use crate::messages::{decode, encode};

    let (released, region) = ((Some("a:1".to_owned()), 4_u16), "eu".parse().ok());
    let entrant: Entrant = decode(&encode(&released)).unwrap();
    assert_eq!((entrant.commands, &entrant.region), (4, &None));
    let entrant = Entrant { region, ..entrant };
    assert_eq!(decode(&encode(&entrant)), Some(released));
    assert_eq!(decode(&encode(&entrant)), Some(entrant));
}
