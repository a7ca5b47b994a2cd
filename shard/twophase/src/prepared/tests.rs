use proptest::prelude::*;

use super::{CommitKind, Id, PreparedBranch};

proptest! {
    #[test]
    fn a_part_is_found_by_its_name(id: i64, kind in 0..3_usize, cell in "main|[a-z][a-z0-9]{0,8}") {
        let kind = [CommitKind::Rows, CommitKind::Carried, CommitKind::Final][kind];
        let part = PreparedBranch { id: Id(id), deciding_cell: cell.parse().unwrap(), kind };
        prop_assert_eq!(PreparedBranch::named(&part.to_string()), Some(part));
    }

    /// The daemon puts the name into a statement.
    #[test]
    fn no_other_spelling_names_a_part(name in "synapse part [-+0-9' ]{0,3} for [a-zB' ]{0,3}") {
        let is_plain = |part: PreparedBranch| part.to_string() == name && !name.contains('\'');
        prop_assert!(PreparedBranch::named(&name).is_none_or(is_plain));
    }
}
