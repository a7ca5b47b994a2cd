use synapse_engine_identity::{Incarnation, Origin};

use super::*;

/// The nodes join in their order, and then some fail. A node's cell is the first letter of its name. Its region follows a `_`.
fn voters_after(nodes: &str, failed: &str) -> String {
    let cell_of = |voter: Voter| voter.0.node.as_str()[..1].parse::<CellName>().unwrap();
    let regions = Vec::from_iter(nodes.split(' ').filter_map(|it| {
        let region = it.split_once('_')?.1.replace('_', "/");
        Some((it, region.parse::<Region>().unwrap()))
    }));
    let place_of = |voter: Voter| {
        let region = regions.iter().find(|it| it.0 == voter.0.node.as_str());
        (region.map(|it| &it.1), cell_of(voter))
    };
    let mut nodes = nodes.split(' ').map(|name| {
        let (node, incarnation) = (name.parse().unwrap(), Incarnation(1));
        Voter(Origin { node, incarnation })
    });
    let leader = nodes.next().unwrap();
    let (mut all, mut voters) = (BTreeSet::from([leader]), BTreeSet::from([leader]));
    for (node, away) in nodes.map(|node| (node, "")).chain([(leader, failed)]) {
        all.insert(node);
        let (seats, mut steps) = (seats(all.iter().copied().map(cell_of)), 0);
        let is_away = |voter: Voter| away.contains(voter.0.node.as_str());
        while let Some(change) = spread(voters.clone(), &all - &voters, (leader, seats), place_of, is_away) {
            if let ChangeMembers::AddVoterIds(new) = &change {
                voters = &voters | new;
            } else if let ChangeMembers::RemoveVoters(old) = &change {
                voters = &voters - old;
            }
            steps += 1;
            assert!(steps <= 2 * seats && voters.contains(&leader), "{change:?}");
        }
    }
    Vec::from_iter(voters.iter().map(|voter| voter.0.node.as_str())).join(" ")
}

#[test]
fn the_voters_are_spread_over_the_cells() {
    for (nodes, voters) in [
        ("a1 a2 a3 a4 a5 a6 a7 a8 a9", "a1 a2 a3 a4 a5 a6 a7"),
        ("a1 a2 a3 b1 b2 b3", "a1 a2 a3 b1 b2 b3"),
        ("a1 a2 a3 b1 b2 b3 c1 c2 c3", "a1 a3 b1 b2 b3 c1 c2"),
        ("a1 a2 a3 a4 a5 a6 a7 b1 b2 b3 b4", "a1 a5 a6 a7 b1 b2 b3"),
        ("a1 b1 c1 d1 e1 f1 g1 h1 a2", "a1 a2 b1 c1 d1 e1 f1 g1 h1"),
    ] {
        assert_eq!(voters_after(nodes, ""), voters, "{nodes}");
    }
}

#[test]
fn no_region_has_half_of_the_votes_if_that_can_be() {
    for nodes in [
        "a1_eu a2_eu a3_eu a4_eu a5_eu a6_us a7_us a8_ap a9_ap",
        "a1_eu a2_eu a3_eu b1_eu b2_eu b3_eu c1_us c2_us c3_us d1_ap d2_ap d3_ap",
        "a1_eu_a a2_eu_b a3_eu_c b1_eu_d b2_eu_e b3_eu_f c1_us c2_us c3_ap c4_ap",
    ] {
        let voters = voters_after(nodes, "");
        for region in ["_eu", "_us", "_ap"] {
            assert!(
                2 * voters.matches(region).count() < voters.split(' ').count(),
                "{voters}"
            );
        }
    }
}

/// Whichever node of each cell the site has.
#[test]
fn no_site_and_no_cell_has_half_of_the_votes() {
    for last in 'c'..='j' {
        let nodes = Vec::from_iter(('a'..=last).map(|cell| format!("{cell}1 {cell}2 {cell}3")));
        let voters = voters_after(&nodes.join(" "), "");
        let of_site = ('a'..=last).filter(|cell| voters.contains(*cell)).count();
        assert!(2 * of_site.max(3) < voters.split(' ').count(), "{voters}");
    }
}

#[test]
fn a_voter_that_is_away_is_replaced_by_a_member_that_answers() {
    let nine = "a1 a2 a3 a4 a5 a6 a7 a8 a9";
    assert_eq!(voters_after(nine, "a2 a8"), "a1 a3 a4 a5 a6 a7 a9");
    assert_eq!(voters_after(nine, "a2 a3 a4"), "a1 a4 a5 a6 a7 a8 a9");
    assert_eq!(voters_after("a1 a2 a3", "a3"), "a1 a2 a3");
    let three_cells = "a1 a2 a3 b1 b2 b3 c1 c2 c3";
    assert_eq!(voters_after(three_cells, "b1 c1"), "a1 a2 a3 b2 b3 c2 c3");
}
