use synapse_engine_cluster::succession::Witness;
use synapse_engine_cluster::terms::OwnTerm;
use synapse_engine_replication::Monotonic;

use super::*;

const INTACT: Option<OwnTerm> = None;

const fn own(epoch: u64, marks: bool) -> Option<OwnTerm> {
    Some(OwnTerm { epoch, marks })
}

/// The writer of the open term 2 is n2.
fn allows(members: usize, answers: &[(&str, Option<OwnTerm>)]) -> Result<(), Error> {
    let seal = Witness::new(3, Monotonic(0)).seal(VersionVector::new(), Monotonic(0));
    let sealed = |&(node, own_term): &(&str, _)| {
        let seal = seal.clone();
        (
            node.parse().unwrap(),
            Sealed {
                seal,
                own_term,
                reservation: std::sync::Arc::default(),
            },
        )
    };
    let open = Term {
        epoch: 2,
        writer: "n2:1".parse().unwrap(),
        end: None,
    };
    judge(&answers.iter().map(sealed).collect(), members, Some(open)).map(drop)
}

#[test]
fn a_term_ends_when_half_of_the_members_have_nothing_to_undo() {
    assert_eq!(allows(3, &[("n1", INTACT), ("n3", INTACT)]), Ok(()));
    assert_eq!(
        allows(4, &[("n1", INTACT), ("n3", INTACT), ("n4", own(1, false))]),
        Ok(())
    );
    assert_eq!(allows(3, &[("n3", INTACT)]), Err(Error::NotSealed));
}

#[test]
fn a_term_stays_open_while_its_end_could_leave_a_majority_without_old_rows() {
    let refused = Err(Error::TooFewIntact("n2".parse().unwrap()));
    assert_eq!(allows(3, &[("n1", own(1, false)), ("n3", INTACT)]), refused);
    assert_eq!(allows(3, &[("n2", own(2, true)), ("n3", INTACT)]), refused);
}

#[test]
fn a_term_whose_writer_has_told_all_its_commits_always_ends() {
    for of_writer in [own(2, false), own(1, true), INTACT] {
        assert_eq!(allows(3, &[("n1", own(1, false)), ("n2", of_writer)]), Ok(()));
    }
}
