use synapse_engine_identity::Incarnation;

use super::*;

fn origin(name: &str) -> Origin {
    Origin {
        node: name.parse().unwrap(),
        incarnation: Incarnation(1),
    }
}

/// Three nodes that know each other. Only n2 names its own address.
fn three() -> Vec<Standing> {
    let names = ["n1", "n2", "n3"];
    let standing = |(place, name): (u16, &str)| Standing {
        origin: origin(name),
        founded: false,
        begun: false,
        joined: true,
        place: (place, 16),
        address: (name == "n2").then(|| "db2.example:7400".to_owned()),
        peers: names
            .iter()
            .filter(|peer| **peer != name)
            .map(|peer| (origin(peer), Some(format!("10.0.0.1:{peer}"))))
            .collect(),
        commands: 1,
        removed: None,
    };
    (0..).zip(names).map(standing).collect()
}

#[test]
fn nodes_that_know_each_other_found_the_log_with_the_places_that_they_have() {
    let founding = founding(&three()).unwrap();
    let members = founding.members.iter();
    let members: Vec<_> = members
        .map(|(origin, place, profile)| (origin.to_string(), *place, profile.address.as_str()))
        .collect();
    assert_eq!(
        members,
        [
            ("n1:1".to_owned(), 0, "10.0.0.1:n1"),
            ("n2:1".to_owned(), 1, "db2.example:7400"),
            ("n3:1".to_owned(), 2, "10.0.0.1:n3"),
        ]
    );
    assert_eq!(founding.places, 16);
}

#[test]
fn the_log_begins_only_when_all_agree_on_who_they_are() {
    let refused = |change: fn(&mut Vec<Standing>)| {
        let mut nodes = three();
        change(&mut nodes);
        founding(&nodes).unwrap_err().to_string()
    };
    assert_eq!(
        refused(|nodes| nodes[1].founded = true),
        "n2 has a metadata log already"
    );
    assert_eq!(refused(|nodes| nodes[2].joined = false), "n3 has not joined yet");
    assert_eq!(refused(|nodes| drop(nodes[2].peers.pop())), "n3 knows other members");
    assert_eq!(refused(|nodes| drop(nodes.pop())), "n1 knows other members");
    assert_eq!(
        refused(|nodes| nodes[2].place = (1, 16)),
        "n3 has no place of its own among the nodes yet"
    );
    assert_eq!(
        refused(|nodes| nodes[2].place = (2, 8)),
        "[replication] max-nodes of n3 is not that of n1"
    );
    assert_eq!(
        refused(|nodes| nodes
            .iter_mut()
            .for_each(|node| node.peers.iter_mut().for_each(|peer| peer.1 = None))),
        "no member has reached n1 yet"
    );
}

#[test]
fn a_node_stops_if_one_other_says_that_it_was_removed() {
    let removed = Some(Removal {
        given_up: false,
        cut: None,
        by: "n1".parse().unwrap(),
    });
    let mut others = three();
    others.iter_mut().for_each(|other| other.founded = true);
    assert_eq!(removal(&others), None);
    others[0].removed = removed;
    assert_eq!(removal(&others), removed);
}
