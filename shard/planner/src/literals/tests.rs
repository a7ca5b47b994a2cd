use proptest::prelude::*;

use super::{Parameterised, may_name_time};

/// The condition with each parameter's type and value in brackets.
fn taken(condition: &str) -> String {
    let sql = format!("SELECT WHERE {condition}");
    let new = Parameterised::of(&sql);
    let mut text = new.sql["SELECT WHERE ".len()..].to_owned();
    for (at, (of_type, value)) in new.types.iter().zip(new.values).enumerate() {
        let shown = format!("[{of_type} {}]", str::from_utf8(value).unwrap());
        text = text.replace(&format!(" ${} ", at + 1), &shown);
    }
    text
}

#[test]
fn the_values_of_comparisons_become_parameters() {
    for (condition, wanted) in [
        ("a=1 AND b <> 'x' LIMIT 3", "a=[23 1] AND b <> [0 x] LIMIT 3"),
        ("a >= 2147483648", "a >= [20 2147483648]"),
        (
            "a IN (1, '2', 3) ORDER BY 1, 2",
            "a IN ([23 1], [0 2], [23 3]) ORDER BY 1, 2",
        ),
        ("a BETWEEN 1 AND 2 AND 3", "a BETWEEN [23 1] AND [23 2] AND 3"),
        ("a ->> 'k' ILIKE 'x%'", "a ->> 'k' ILIKE [0 x%]"),
        ("a = '2020-01-01'::date", "a = [0 2020-01-01]::date"),
    ] {
        assert_eq!(taken(condition), wanted);
    }
}

#[test]
fn what_a_parameter_would_read_otherwise_stays() {
    for condition in [
        "a = 1.5",
        "a = 1e5",
        "a = -1",
        "a = 0x10",
        "a = 9223372036854775808",
        "a = 'it''s'",
        "a = 'one'\n'two'",
        "a = E'x'",
        "a = U&'x'",
        "a = B'1'",
        "a = '1'::interval hour",
        "a = date '2020-01-01'",
        "a IN (SELECT b, 1 FROM c GROUP BY 1, 2)",
        "a IN (f(b, 1), 2)",
    ] {
        assert_eq!(taken(condition), condition);
    }
}

#[test]
fn a_word_for_the_present_is_found_in_any_string() {
    for sql in ["'Today'", "'[now,)'", "$$tomorrow 12:00$$", "E'yesterday'"] {
        assert!(may_name_time(sql), "{sql}");
    }
    assert!(!may_name_time("SELECT today, 'known' /* now */"));
}

proptest! {
    #[test]
    fn any_text_is_whole_again_with_its_values(sql in "(a|ü|IN|between|and|[=<,().: ]|'|[0-9]{1,20}|/\\*|\\*/){0,24}") {
        let new = Parameterised::of(&sql);
        let mut text = new.sql;
        for (at, (of_type, value)) in new.types.iter().zip(new.values).enumerate() {
            let quote = if *of_type == 0 { "'" } else { "" };
            text = text.replacen(&format!(" ${} ", at + 1), &format!("{quote}{}{quote}", str::from_utf8(value).unwrap()), 1);
        }
        prop_assert_eq!(text, sql);
    }
}
