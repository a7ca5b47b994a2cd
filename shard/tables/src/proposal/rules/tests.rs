use super::{ForeignKey, Schema, Table, Tenants};

/// A table with `*` has the column `org`, and one with `?` has NULLs in it. `a.b>c` is a foreign key, and `a.b?c` one that may be NULL.
fn proposed(tables: &str, foreign_keys: &str) -> Vec<String> {
    let table = |word: &str| {
        let tenants = match word.chars().last() {
            Some('*') => Tenants::AllRows,
            Some('?') => Tenants::SomeRows,
            _ => Tenants::Unnamed,
        };
        (
            word.trim_end_matches(['*', '?']).replace('/', "."),
            Table { tenants, kind: None },
        )
    };
    let foreign_key = |word: &str| {
        let [from, column, to] = Vec::from_iter(word.split(['.', '>', '?']).map(|it| it.replace('/', ".")))
            .try_into()
            .unwrap();
        ForeignKey {
            from,
            to,
            columns: vec![(column, "id".to_owned())],
            is_required: word.contains('>'),
            cascades: false,
            can_be_key: true,
        }
    };
    let schema = Schema {
        tables: tables.split(' ').map(table).collect(),
        foreign_keys: foreign_keys.split(' ').map(foreign_key).collect(),
    };
    let proposal = schema.propose("org");
    assert_eq!(proposal.reasons.len(), schema.tables.len());
    Vec::from_iter(proposal.tables.iter().map(|it| format!("{} {it}", it.table)))
}

#[test]
fn children_follow_their_required_parents_and_what_tenants_share_is_in_every_cell() {
    let kinds = proposed(
        "orgs task* remark vote users settings plan team",
        "task.org>orgs task.owner>users remark.draft?vote remark.task>task remark.author>users vote.remark>remark \
         users.plan?plan team.owner>orgs",
    );
    let expected = [
        "orgs sharded by id",
        "plan reference",
        "remark child by task",
        "task sharded by org",
        "team sharded by owner",
        "users reference",
        "vote child by remark",
    ];
    assert_eq!(kinds, expected);
}

#[test]
fn a_table_with_rows_for_all_tenants_takes_what_it_refers_to_into_every_cell() {
    let kinds = proposed(
        "orgs role? member* session?",
        "role.org?orgs member.org>orgs member.role>role session.org?orgs",
    );
    let expected = [
        "member sharded by org",
        "orgs reference",
        "role reference",
        "session sharded by org",
    ];
    assert_eq!(kinds, expected);
}

#[test]
fn a_child_that_its_parent_refers_to_stays_a_child() {
    let kinds = proposed("invoice* payment", "invoice.last?payment payment.invoice>invoice");
    assert_eq!(kinds, ["invoice sharded by org", "payment child by invoice"]);
}

#[test]
fn each_schema_has_its_own_table_of_tenants() {
    let kinds = proposed("a/orgs a/task* b/firms b/card*", "a/task.org>a/orgs b/card.org>b/firms");
    assert_eq!(kinds[0], "a.orgs sharded by id");
    assert_eq!(kinds[3], "b.firms sharded by id");
}

#[test]
fn a_row_that_may_lack_its_tenant_follows_a_parent_that_has_one() {
    let kinds = proposed("event* edge?", "edge.event>event");
    assert_eq!(kinds, ["edge child by event", "event sharded by org"]);
}
