use proptest::prelude::*;
use synapse_engine_identity::{Fingerprint, Incarnation};
use synapse_engine_replication::MemberChange;
use synapse_wal_types::Lsn;

use super::*;
use crate::{Authority, Certified, Founding, Secret};

mod cells;

fn life(node: &str, incarnation: u32) -> Origin {
    let (node, incarnation) = (node.parse().unwrap(), Incarnation(incarnation));
    Origin { node, incarnation }
}

fn profile(port: u16) -> Profile {
    Profile {
        address: format!("10.0.0.1:{port}"),
        commands: 1,
    }
}

fn founding(nodes: u16) -> Founding {
    let member = |n| (life(&format!("n{n}"), 1), n - 1, profile(n));
    Founding {
        members: (1..=nodes).map(member).collect(),
        places: 4,
    }
}

fn founded(nodes: u16) -> State {
    let mut state = State::default();
    assert_eq!(state.apply(&Command::Found(founding(nodes))), Reply::Changed);
    state
}

fn join(node: &str, incarnation: u32) -> Command {
    Command::Member(MemberChange::Join(life(node, incarnation)))
}

fn remove(node: &str, incarnation: u32) -> Command {
    Command::Member(MemberChange::Remove(life(node, incarnation)))
}

#[test]
fn a_cluster_is_founded_once_with_the_places_that_its_members_have() {
    let mut state = founded(3);
    let n2 = state.members(CellName::MAIN).get("n2".parse().unwrap()).unwrap();
    assert_eq!((n2.ordinal, n2.address.as_deref()), (Some(1), Some("10.0.0.1:2")));
    assert_eq!(state.apply(&Command::Found(founding(3))), Reply::Unchanged);
    assert_eq!(
        state.apply(&Command::Found(founding(2))),
        Reply::Refused(Refusal::Founded)
    );
}

#[test]
fn members_that_would_share_a_name_or_a_place_found_no_cluster() {
    let same = |change: fn(&mut Founding)| {
        let mut list = founding(3);
        change(&mut list);
        let mut state = State::default();
        let reply = state.apply(&Command::Found(list));
        assert_eq!(state, State::default());
        reply
    };
    for change in [
        (|list| list.members.clear()) as fn(&mut Founding),
        |list| list.members[1].0 = list.members[0].0,
        |list| list.members[1].1 = list.members[0].1,
        |list| list.places = 2,
    ] {
        assert!(matches!(same(change), Reply::Refused(Refusal::BadFounding(_))));
    }
}

#[test]
fn a_node_that_joins_gets_a_place_that_nobody_has_or_had() {
    let mut state = founded(3);
    assert_eq!(state.apply(&remove("n1", 1)), Reply::Changed);
    assert_eq!(state.apply(&join("n4", 1)), Reply::Changed);
    assert_eq!(
        state
            .members(CellName::MAIN)
            .get("n4".parse().unwrap())
            .unwrap()
            .ordinal,
        Some(3)
    );
    // What n1 wrote may still arrive, with numbers of its place.
    assert_eq!(state.apply(&join("n5", 1)), Reply::Refused(Refusal::NoPlace(4)));
}

#[test]
fn a_removed_node_comes_back_as_another_incarnation_only() {
    let mut state = founded(2);
    state.apply(&remove("n2", 1));
    assert_eq!(state.apply(&remove("n2", 1)), Reply::Unchanged);
    assert_eq!(
        state.apply(&join("n2", 1)),
        Reply::Refused(Refusal::Removed(life("n2", 1)))
    );
    assert_eq!(state.apply(&join("n2", 2)), Reply::Changed);
    assert_eq!(
        state.apply(&join("n2", 3)),
        Reply::Refused(Refusal::NameTaken("n2".parse().unwrap()))
    );
    state.apply(&remove("n2", 2));
    let n1 = "n1".parse().unwrap();
    assert_eq!(state.apply(&remove("n1", 1)), Reply::Refused(Refusal::LastMember(n1)));
}

#[test]
fn a_token_lets_one_node_in() {
    let mut state = founded(2);
    let digest = TokenDigest("d".repeat(64));
    let enroll = |node, at| Command::Enroll {
        digest: TokenDigest("d".repeat(64)),
        node,
        at,
    };
    assert_eq!(state.apply(&enroll(life("n3", 1), 5)), Reply::Refused(Refusal::NoToken));
    let token = Token {
        node: None,
        expires_at: 10,
        used_by: None,
    };
    state.apply(&Command::AddToken {
        digest: digest.clone(),
        token,
    });
    assert_eq!(
        state.apply(&enroll(life("n3", 1), 10)),
        Reply::Refused(Refusal::TokenExpired)
    );
    assert_eq!(
        state.apply(&enroll(life("n2", 9), 5)),
        Reply::Refused(Refusal::NameTaken("n2".parse().unwrap()))
    );
    assert_eq!(state.apply(&enroll(life("n3", 1), 5)), Reply::Changed);
    assert_eq!(
        state.apply(&enroll(life("n3", 1), 6)),
        Reply::Unchanged,
        "it was interrupted"
    );
    assert_eq!(
        state.apply(&enroll(life("n4", 1), 6)),
        Reply::Refused(Refusal::TokenUsed(life("n3", 1)))
    );
    assert_eq!(state.apply(&Command::DropToken { digest }), Reply::Changed);
    assert_eq!(state.tokens().next(), None);
}

#[test]
fn of_two_nodes_that_saw_the_same_lease_run_out_one_gets_it() {
    let mut state = founded(3);
    let name: LeaseName = "writer".parse().unwrap();
    let take = |by, seen| Command::TakeLease {
        lease: "writer".parse().unwrap(),
        by,
        seen,
        valid_ms: 3_000,
    };
    assert_eq!(state.apply(&take(life("n1", 1), None)), Reply::Changed);
    let renewal = |epoch, renewal| Command::RenewLease {
        lease: "writer".parse().unwrap(),
        epoch,
        renewal,
    };
    assert_eq!(state.apply(&renewal(1, 1)), Reply::Changed);
    let held_by = |holder| {
        Reply::Refused(Refusal::LeaseHeld {
            lease: "writer".parse().unwrap(),
            holder: Some(holder),
        })
    };
    assert_eq!(
        state.apply(&take(life("n2", 1), Some((1, 0)))),
        held_by(life("n1", 1)),
        "it was renewed meanwhile"
    );
    assert_eq!(state.apply(&take(life("n2", 1), Some((1, 1)))), Reply::Changed);
    assert_eq!(state.apply(&take(life("n3", 1), Some((1, 1)))), held_by(life("n2", 1)));
    assert_eq!(state.apply(&renewal(1, 2)), held_by(life("n2", 1)), "the old holder");
    let release = Command::ReleaseLease {
        lease: name.clone(),
        epoch: 2,
    };
    assert_eq!(state.apply(&release), Reply::Changed);
    assert_eq!(state.lease(&name).unwrap().holder, None);
    let stranger = Reply::Refused(Refusal::NotMember("n9".parse().unwrap()));
    assert_eq!(state.apply(&take(life("n9", 1), Some((2, 0)))), stranger);
}

#[test]
fn all_members_know_the_commands_that_the_oldest_program_knows() {
    let mut state = founded(2);
    let newer = |commands| Command::Describe {
        node: "n1".parse().unwrap(),
        profile: Profile { commands, ..profile(1) },
    };
    state.apply(&newer(2));
    assert_eq!(state.commands(), 1);
}

/// The commands of a file lead to the state in another. Both are what this version of the commands writes.
fn golden(commands: &str, wanted: &str) {
    let list: Vec<Command> = serde_json::from_str(commands).unwrap();
    assert_eq!(serde_json::to_string_pretty(&list).unwrap(), commands.trim_end());
    let mut state = State::default();
    for command in &list {
        assert_eq!(state.apply(command), Reply::Changed, "{command:?}");
    }
    assert_eq!(serde_json::to_string_pretty(&state).unwrap(), wanted.trim_end());
    assert_eq!(serde_json::from_str::<State>(wanted).unwrap(), state);
}

#[test]
fn what_version_1_wrote_is_read_and_written_the_same() {
    golden(
        include_str!("golden-v1.commands.json"),
        include_str!("golden-v1.state.json"),
    );
}

#[test]
fn what_version_2_wrote_is_read_and_written_the_same() {
    golden(
        include_str!("golden-v2.commands.json"),
        include_str!("golden-v2.state.json"),
    );
}

#[test]
fn what_version_3_wrote_is_read_and_written_the_same() {
    golden(
        include_str!("golden-v3.commands.json"),
        include_str!("golden-v3.state.json"),
    );
}

#[test]
fn what_version_4_wrote_is_read_and_written_the_same() {
    golden(
        include_str!("golden-v4.commands.json"),
        include_str!("golden-v4.state.json"),
    );
}

#[test]
fn what_version_5_wrote_is_read_and_written_the_same() {
    golden(
        include_str!("golden-v5.commands.json"),
        include_str!("golden-v5.state.json"),
    );
}

#[test]
fn what_version_6_wrote_is_read_and_written_the_same() {
    golden(
        include_str!("golden-v6.commands.json"),
        include_str!("golden-v6.state.json"),
    );
}

#[test]
fn only_the_present_holder_of_the_lease_begins_a_term() {
    let list: Vec<Command> = serde_json::from_str(include_str!("golden-v3.commands.json")).unwrap();
    let mut state = State::default();
    let replies = [0, 1, 3, 2, 4, 4].map(|at| state.apply(&list[at]));
    assert!(
        matches!(replies, [.., Reply::Refused(_), Reply::Changed, Reply::Unchanged]),
        "{replies:?}"
    );
}

#[test]
fn what_a_later_program_wrote_is_not_misread() {
    assert!(serde_json::from_str::<Command>(r#"{"member":{"forget":"n1"}}"#).is_err());
    assert!(serde_json::from_str::<Command>(r#"{"drain":{"node":"n1","drained":true,"until":5}}"#).is_err());
    let mut state = serde_json::to_value(founded(2)).unwrap();
    state["shards"] = 5.into();
    assert!(serde_json::from_value::<State>(state).is_err());
}

fn commands() -> impl Strategy<Value = Command> {
    let node = || (1..=6u32, 1..=3u32).prop_map(|(node, incarnation)| life(&format!("n{node}"), incarnation));
    let lease = || prop_oneof![Just("writer"), Just("schema")].prop_map(|name| name.parse::<LeaseName>().unwrap());
    let digest = || (0..3u8).prop_map(|n| TokenDigest(n.to_string()));
    let seen = prop::option::of((1..4u64, 0..3u64));
    prop_oneof![
        node().prop_map(|node| Command::Member(MemberChange::Join(node))),
        node().prop_map(|origin| Command::Member(MemberChange::Remove(origin))),
        (node(), node()).prop_map(|(joiner, by)| Command::Member(MemberChange::Count { joiner, by: by.node })),
        (node(), node(), 0..9u64, 0..9u64).prop_map(|(removed, by, asked, up_to)| {
            Command::Member(MemberChange::Hold {
                removed,
                asked,
                by: by.node,
                up_to: Lsn(up_to),
            })
        }),
        (node(), 1..9u16).prop_map(|(origin, port)| Command::Describe {
            node: origin.node,
            profile: profile(port)
        }),
        (node(), any::<bool>()).prop_map(|(origin, drained)| Command::Drain {
            node: origin.node,
            drained
        }),
        digest().prop_map(|digest| Command::AddToken {
            digest,
            token: Token {
                node: None,
                expires_at: 10,
                used_by: None
            }
        }),
        (digest(), node(), 0..20u64).prop_map(|(digest, node, at)| Command::Enroll { digest, node, at }),
        (lease(), node(), seen).prop_map(|(lease, by, seen)| Command::TakeLease {
            lease,
            by,
            seen,
            valid_ms: 9
        }),
        (lease(), 1..4u64, 1..4u64).prop_map(|(lease, epoch, renewal)| Command::RenewLease { lease, epoch, renewal }),
        (lease(), 1..4u64).prop_map(|(lease, epoch)| Command::ReleaseLease { lease, epoch }),
        (0..3u8, prop::option::of(0..3u8)).prop_map(|(name, value)| Command::Set {
            name: name.to_string(),
            value: value.map(|value| value.to_string())
        }),
        trust_commands(),
    ]
}

fn trust_commands() -> impl Strategy<Value = Command> {
    let node = || (1..=4u32).prop_map(|node| format!("n{node}").parse::<NodeId>().unwrap());
    let id = || (0..4u8).prop_map(|n| Fingerprint([n; 32]));
    let authority = (id(), prop::collection::btree_set(id(), 0..3)).prop_map(|(id, mut replaces)| {
        replaces.remove(&id);
        Authority {
            id,
            certificate: "c".to_owned(),
            key: Secret("k".to_owned()),
            replaces,
        }
    });
    let certified =
        (id(), id(), 5..9u64, prop::option::of(id())).prop_map(|(certificate, authority, expires_at, trusts)| {
            Certified {
                certificate,
                authority,
                expires_at,
                trusts,
            }
        });
    prop_oneof![
        (authority, prop::option::of(id())).prop_map(|(authority, after)| Command::AddAuthority { authority, after }),
        (node(), certified, 0..9u64).prop_map(|(node, now, at)| Command::Certify { node, now, at }),
        node().prop_map(|node| Command::Renew { node }),
        (id(), 5..9u64).prop_map(|(certificate, expires_at)| Command::Revoke {
            certificate,
            expires_at
        }),
    ]
}

proptest! {
    #[test]
    fn the_laws_hold_after_any_commands(list in prop::collection::vec(commands(), 0..60)) {
        let mut state = founded(3);
        let mut holders: BTreeMap<(LeaseName, u64), Origin> = BTreeMap::new();
        for command in list {
            let before = state.clone();
            let reply = state.apply(&command);
            prop_assert_eq!(reply == Reply::Changed, state != before, "{:?}: {:?}", &command, &reply);
            // A proposer that does not learn the result repeats the command.
            let once = state.clone();
            prop_assert_ne!(state.apply(&command), Reply::Changed, "{:?}", &command);
            prop_assert_eq!(&state, &once);
            // Two nodes never have the same place.
            let places: Vec<u16> = state.cells().flat_map(|(_, members)| members.iter()).map(|(_, member)| member.ordinal.unwrap()).collect();
            let distinct: BTreeSet<u16> = places.iter().copied().collect();
            prop_assert_eq!(distinct.len(), places.len());
            // An epoch of a lease has one holder.
            for (name, lease) in &state.leases {
                if let Some(holder) = lease.holder {
                    let first = *holders.entry((name.clone(), lease.epoch)).or_insert(holder);
                    prop_assert_eq!(first, holder);
                }
            }
            // No authority certifies after its time has ended.
            let trust = state.trust();
            prop_assert!(trust.authorities().iter().all(|authority| !trust.retired().contains(&authority.id)));
            let text = serde_json::to_string(&state).unwrap();
            prop_assert_eq!(serde_json::from_str::<State>(&text).unwrap(), state.clone());
        }
    }
}
