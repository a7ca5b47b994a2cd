use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::{Cell, Form, Format, Renumbering, Translator, Type, Types, Way};

const FIRST: u32 = 20_000;

/// An enum, its array, a row type and its array, with these numbers.
fn types(numbers: [u32; 4]) -> Types {
    let forms = [Form::Plain, Form::Array, Form::Row, Form::Array];
    let all = (0..).zip(forms).map(|(name, form)| Type { name, form });
    Types(numbers.into_iter().zip(all).collect())
}

/// The client knows the four from 20,000 on. The node has them from 20,002 on.
fn translator() -> Translator {
    let (from, to) = ([0, 1, 2, 3], [2, 3, 4, 5]);
    let [from, to] = [from, to].map(|numbers| types(numbers.map(|n| FIRST + n)));
    Translator {
        renumbering: Arc::new(Renumbering::default().after_move(&from, &to)),
        types: Arc::new(to),
    }
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}

fn translated(cell: Cell, value: &[u8], way: Way) -> Vec<u8> {
    let mut out = Vec::new();
    translator().value(cell, value, way, &mut out);
    out
}

#[test]
fn an_array_of_rows_is_translated_at_each_depth_and_its_data_is_not() {
    let value = |mood: u32| {
        let moods = [mood + 1, 28, 1, 0, mood, 1, 1, 4, FIRST + 2];
        let row = [&[4, mood, u32::MAX, 23, 4, FIRST + 2][..], &moods, &[17, 4, FIRST]].concat();
        words(&[&[1, 1, mood + 2, 2, 1, u32::MAX, 72][..], &row].concat())
    };
    let (cell, of_client, of_node) = (
        translator().cell(FIRST + 5, Format::Binary),
        value(FIRST),
        value(FIRST + 2),
    );
    assert_eq!(translated(cell, &of_node, Way::ToClient), of_client);
    assert_eq!(translated(cell, &of_client, Way::ToNode), of_node);
    assert!(translator().may_change(&of_client) && !translator().may_change(b"a text"));
    assert_eq!(translator().cell(FIRST + 5, Format::Text), Cell::Plain);
}

#[test]
fn the_catalogue_shows_the_clients_numbers_for_types_only() {
    let (way, cell) = (Way::ToClient, |number, format| {
        translator().catalog_cell(number, format)
    });
    // On the node 20,000 is no type.
    let shown = translated(cell(1_028, Format::Text), b"{20002,NULL,23,20000}", way);
    assert_eq!(shown, b"{20000,NULL,23,20000}");
    let shown = translated(cell(26, Format::Binary), &words(&[FIRST + 5]), way);
    assert_eq!(shown, words(&[FIRST + 3]));
    assert_eq!(cell(23, Format::Binary), Cell::Plain);
    let array = |number| words(&[1, 0, 20, 1, 1, 8, 0, number]);
    let asked = translated(Translator::type_cell(1_016, Format::Binary), &array(FIRST), Way::ToNode);
    assert_eq!(asked, array(FIRST + 2));
}

#[test]
fn a_value_that_nests_without_end_leaves_the_stack_alone() {
    let levels = 1_000_000;
    let value: Vec<u32> = (0..levels).rev().flat_map(|below| [1, 2_249, 12 * below]).collect();
    assert_eq!(
        translated(Cell::Nested(Form::Row), &words(&value), Way::ToNode),
        words(&value)
    );
}

/// Some of twelve types, with numbers that overlap those of other nodes.
fn node() -> impl Strategy<Value = Types> {
    let numbers = Just(Vec::from_iter(FIRST..FIRST + 16)).prop_shuffle();
    (numbers, prop::collection::btree_set(0..12_i64, 0..12)).prop_map(|(numbers, names)| {
        let form = Form::Plain;
        Types(
            numbers
                .into_iter()
                .zip(names.into_iter().map(|name| Type { name, form }))
                .collect(),
        )
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn numbers_are_kept_and_stay_one_to_one_over_any_moves(nodes in prop::collection::vec(node(), 2..6)) {
        let mut before = Renumbering::default();
        for [from, to] in nodes.array_windows() {
            let after = before.after_move(from, to);
            for (old, one) in &from.0 {
                for (new, _) in to.0.iter().filter(|(_, other)| other.name == one.name) {
                    prop_assert_eq!(after.get(*new, Way::ToClient), before.get(*old, Way::ToClient));
                }
            }
            let all = BTreeSet::from_iter(FIRST..FIRST + 16);
            prop_assert_eq!(&all.iter().map(|it| after.get(*it, Way::ToClient)).collect::<BTreeSet<_>>(), &all);
            prop_assert!(all.iter().all(|it| after.get(after.get(*it, Way::ToClient), Way::ToNode) == *it));
            before = after;
        }
    }

    #[test]
    fn the_way_back_needs_no_translation(from in node(), to in node()) {
        let away = Renumbering::default().after_move(&from, &to);
        prop_assert!(away.after_move(&to, &from).is_empty());
    }

    #[test]
    fn any_bytes_come_back_as_they_were(
        value in prop::collection::vec(prop_oneof![0..3_u32, (0..8_u32).prop_map(|n| 4 * n), FIRST..FIRST + 6, Just(u32::MAX), any::<u32>()], 0..40),
        cut in 0..4_usize,
        form in prop::sample::select(vec![Form::Array, Form::Row]),
    ) {
        let value = words(&value);
        let value = &value[..value.len().saturating_sub(cut)];
        let there = translated(Cell::Nested(form), value, Way::ToNode);
        prop_assert_eq!(translated(Cell::Nested(form), &there, Way::ToClient), value);
        for cell in [Cell::Number, Cell::Numbers] {
            prop_assert_eq!(translated(cell, value, Way::ToNode).len(), value.len());
        }
        translated(Cell::Digits, value, Way::ToNode);
    }
}
