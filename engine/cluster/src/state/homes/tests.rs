use super::*;
use crate::Profile;
use crate::state::regions::tests::cluster;

fn set(state: &mut State, change: Option<Change>) {
    let (name, value) = change.unwrap();
    state.apply(&Command::Set { name, value });
}

/// Shard 1 has its home in `eu`, 2 in `eu/fra`, and 3 none.
fn with_homes(nodes: &str, held: &[(&str, &[u8])]) -> State {
    let mut state = cluster(nodes);
    let homes = [(1, "eu"), (2, "eu/fra")].map(|(shard, home)| (shard, home.parse().unwrap()));
    let change = state.residency().change_to_homes(&homes.into());
    set(&mut state, change);
    for (cell, shards) in held {
        let change = state
            .residency()
            .change_to_held(cell.parse().unwrap(), &shards.iter().copied().collect());
        set(&mut state, change);
    }
    state
}

#[test]
fn a_shard_is_at_home_when_all_nodes_that_may_have_its_rows_are_there() {
    let in_b: &[(&str, &[u8])] = &[("b", &[1, 2, 3])];
    for (nodes, held, expected) in [
        ("n1:us b1:eu/fra b2:eu/fra/a", in_b, &[1, 2][..]),
        ("n1:us b1:eu/fra b2:eu/ams", in_b, &[1]),
        ("n1:us b1:eu", in_b, &[1]),
        ("n1:us b1:europe", in_b, &[]),
        ("n1:us b1:eu/fra b2:us", in_b, &[]),
        ("n1:us b1:eu/fra b2", in_b, &[]),
        ("n1:us b1:eu/fra", &[("main", &[1]), ("b", &[1, 2])], &[2]),
        ("n1:eu/fra b1:eu/fra", &[("main", &[1])], &[1]),
        ("n1:eu/fra", in_b, &[]),
    ] {
        let at_home = with_homes(nodes, held).residency().at_home();
        assert_eq!(Vec::from_iter(at_home.into_keys()), expected, "{nodes}");
    }
}

#[test]
fn a_new_node_breaks_only_a_home_that_its_cell_keeps() {
    for (nodes, held, region, expected) in [
        ("b1:eu/fra", &[1, 2][..], Some("eu/fra/a"), None),
        ("b1:eu/fra", &[1, 2], Some("eu/ams"), Some("eu/fra")),
        ("b1:eu/fra", &[1, 2], Some("us"), Some("eu/fra")),
        ("b1:eu/fra", &[1], Some("eu/ams"), None),
        ("b1:eu/fra", &[1], None, Some("eu")),
        ("b1:eu/fra", &[3], Some("us"), None),
        ("b1:us", &[1], Some("us"), None),
    ] {
        let (state, region) = (with_homes(nodes, &[("b", held)]), region.map(|it| it.parse().unwrap()));
        let broken = state.residency().home_broken_by("b".parse().unwrap(), region.as_ref());
        assert_eq!(broken, expected.map(|it| it.parse().unwrap()), "{nodes} {region:?}");
    }
}

#[test]
fn a_member_of_the_last_release_is_named() {
    let (mut state, node) = (cluster("n1"), "n1".parse().unwrap());
    assert_eq!(state.residency().member_without_homes(), None);
    let (address, commands) = (String::new(), Command::CELLS);
    let profile = Profile { address, commands };
    state.apply(&Command::Describe { node, profile });
    assert_eq!(state.residency().member_without_homes(), Some(node));
}

#[test]
fn the_settings_keep_their_texts_and_none_is_made_without_homes() {
    let state = with_homes("n1", &[("main", &[1, 3])]);
    assert_eq!(state.setting("homes"), Some(r#"{"1":"eu","2":"eu/fra"}"#));
    assert_eq!(state.setting("holds/main"), Some("[1,3]"));
    assert_eq!(state.residency().change_to_homes(&state.residency().homes()), None);
    assert_eq!(
        state.residency().change_to_homes(&Homes::new()),
        Some(("homes".to_owned(), None))
    );
    assert_eq!(cluster("n1").residency().change_to_homes(&Homes::new()), None);
    assert_eq!(
        cluster("n1")
            .residency()
            .change_to_held(CellName::MAIN, &BTreeSet::new()),
        None
    );
}
