use super::Shape;

fn shape(sql: &str) -> Shape {
    Shape::of(pg_raw_parse::parse(sql).unwrap().stmts().next().unwrap())
}

/// If this fails, check that `Shape` still finds each location, each column's name and each quote. Then change the file.
#[test]
fn the_binding_prints_a_tree_as_it_did() {
    let tree = pg_raw_parse::parse(r#"SELECT t.a IN (1, '"\'), ARRAY[$1] FROM t"#).unwrap();
    let debug = format!("{:?}", tree.stmts().next().unwrap());
    assert!(debug == include_str!("debug.txt").trim_end(), "\n{debug}");
}

#[test]
fn a_shape_has_no_location_and_all_else() {
    let sql = "SELECT a IN (1), ARRAY[2], f(b::int) FROM t WHERE EXISTS (SELECT) ORDER BY 1";
    assert_eq!(shape(sql).text, shape(&sql.replace(' ', " /* */ ")).text);
    for (word, other) in [
        ("1)", "3)"),
        ("2", "'2'"),
        ("f(", "g("),
        ("int", "text"),
        ("BY 1", "BY 1 DESC"),
    ] {
        assert_ne!(shape(sql).text, shape(&sql.replace(word, other)).text, "{other}");
    }
    assert_eq!(shape("SELECT a FROM t").locations, [7, 7, 14]);
}

#[test]
fn a_literal_that_looks_like_a_location_counts() {
    let text = |sql| shape(sql).text;
    assert_eq!(text("SELECT 'location: 1,'"), text("SELECT   'location: 1,'"));
    assert_ne!(text("SELECT '\" location: 1,'"), text("SELECT '\" location: 2,'"));
}

#[test]
fn names_with_one_meaning_have_one_shape() {
    let text = |sql, meaning: &str| {
        let tree = pg_raw_parse::parse(sql).unwrap();
        Shape::with_meanings(tree.stmts().next().unwrap(), |_| Some(meaning.to_owned())).text
    };
    assert_eq!(text("SELECT a + 1", "first"), text("SELECT t.a + 1", "first"));
    assert_ne!(text("SELECT a + 1", "first"), text("SELECT a + 1", "second"));
}
