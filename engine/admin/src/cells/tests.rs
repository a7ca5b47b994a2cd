use super::*;

#[test]
fn a_search_path_is_set_as_a_list_and_any_other_value_as_one_text() {
    let cases = [
        ("datestyle", "ISO, MDY", "'ISO, MDY'"),
        ("search_path", r#""$user", public"#, "'$user', 'public'"),
        (
            "search_path",
            r#"Shop,"a, ""B""","it's""#,
            r#"'shop', 'a, "B"', 'it''s'"#,
        ),
        ("search_path", "", "''"),
    ];
    for (name, value, expected) in cases {
        assert_eq!(statement(name, value), format!("ALTER SYSTEM SET {name} = {expected};"));
    }
}
