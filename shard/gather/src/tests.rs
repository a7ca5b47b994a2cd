//! What servers make of these texts is shown in `bin/tests/endpoint/cells/queries.txt` and by `make queries`.

use proptest::prelude::*;
use serde_json::{Value, json};
use synapse_shard_cut::Tables;

use crate::text::{Text, inner, nodes, parse, shape};
use crate::{Depth, Facts, Gathered, PartColumn, Plan, Reading, Refusal, Spreads, Strays, Wanted, Way};

/// `a` and `e` are sharded by `k`, `r` is a reference table, and `u` is unsharded. The first column is the primary key.
fn relation(name: &str) -> Value {
    let (mut kind, columns) = match name {
        "a" => (
            json!({"kind": "sharded", "key": "k", "key_type": "Integer"}),
            ["k", "n", "t"],
        ),
        "e" => (
            json!({"kind": "sharded", "key": "k", "key_type": "Integer"}),
            ["id", "k", "m"],
        ),
        "r" => (json!({"kind": "reference"}), ["g", "label", "x"]),
        "u" => (json!({"kind": "main"}), ["owner", "mail", "y"]),
        _ => return Value::Null,
    };
    let column =
        |it| json!({"name": it, "of_type": "integer", "is_in_primary_key": it == columns[0], "is_generated": false});
    (kind["schema"], kind["name"], kind["is_partitioned"]) = ("public".into(), name.into(), false.into());
    kind["columns"] = columns.map(column).into_iter().collect();
    kind
}

fn facts(sql: &str) -> Result<Facts, Refusal> {
    let wanted = Wanted::of(sql)?;
    let query = wanted.query();
    let names = query
        .split("to_regclass('\"")
        .skip(1)
        .filter_map(|it| it.split('"').next());
    let function = |aggregates, is_volatile| json!({"aggregates": aggregates, "is_volatile": is_volatile, "returns_set": false, "is_scalar": true, "is_standard": true});
    let mut functions =
        json!({"random": function("none", true), "nextval": function("none", true), "now": function("none", false)});
    for name in ["count", "sum", "avg", "max", "string_agg"] {
        functions[name] = function("all", false);
    }
    let relations = Value::from_iter(names.map(relation));
    wanted.hear(
        json!({"relations": relations, "functions": functions, "array_nulls": true})
            .to_string()
            .as_bytes(),
    )
}

fn plan(sql: &str, depth: Depth) -> Result<Plan, Refusal> {
    let (tables, reading) = (Tables::default(), Reading::Isolated);
    Plan::of(sql, &facts(sql)?, &tables, depth, Spreads::Queries, reading)
}

/// With the route, the number of parts, and the number of stages.
const ROUTES: [(&str, Way, usize, usize); 34] = [
    ("SELECT * FROM a", Way::Spread, 0, 0),
    (
        "SELECT random() FROM a JOIN e USING (k) LEFT JOIN r ON g = n LIMIT 5",
        Way::Spread,
        0,
        0,
    ),
    (
        "SELECT k, count(*), sum(count(*)) OVER (PARTITION BY k) FROM e GROUP BY k",
        Way::Spread,
        0,
        0,
    ),
    (
        "SELECT (SELECT m FROM e WHERE e.k = a.k ORDER BY id LIMIT 1) FROM a",
        Way::Spread,
        0,
        0,
    ),
    (
        "SELECT FROM a WHERE k IN (SELECT k FROM e) AND n IN (SELECT g FROM r)",
        Way::Spread,
        0,
        0,
    ),
    ("SELECT k FROM a UNION SELECT k FROM e", Way::Spread, 0, 0),
    (
        "WITH x AS (SELECT * FROM a) SELECT * FROM x JOIN e USING (k)",
        Way::Spread,
        0,
        0,
    ),
    ("SELECT n FROM a UNION SELECT k FROM e", Way::Pushed, 2, 1),
    ("SELECT k FROM a ORDER BY n LIMIT 3 OFFSET 2", Way::Pushed, 1, 1),
    ("SELECT DISTINCT n FROM a", Way::Pushed, 1, 1),
    (
        "SELECT n + 1, avg(t), count(DISTINCT t) FROM a GROUP BY ROLLUP (a.n + 1)",
        Way::Pushed,
        1,
        1,
    ),
    (
        "SELECT e.k, count(*) FROM a LEFT JOIN e ON a.k = e.k GROUP BY e.k",
        Way::Pushed,
        1,
        1,
    ),
    ("SELECT k FROM a WHERE n > (SELECT avg(m) FROM e)", Way::Pushed, 3, 3),
    ("SELECT k FROM a WHERE k NOT IN (SELECT k FROM e)", Way::Pushed, 2, 2),
    ("SELECT k FROM a WHERE n = (SELECT g FROM r LIMIT 1)", Way::Pushed, 2, 2),
    (
        "SELECT (SELECT count(*) FROM a), (SELECT count(*) FROM a)",
        Way::Pushed,
        1,
        1,
    ),
    ("SELECT nextval('s') FROM a", Way::Gathered, 1, 1),
    (
        "SELECT string_agg(t, ',') FROM a JOIN e USING (k) JOIN r ON g = m",
        Way::Gathered,
        1,
        1,
    ),
    ("SELECT rank() OVER (ORDER BY n) FROM a", Way::Gathered, 1, 1),
    ("SELECT * FROM r LEFT JOIN a ON k = g", Way::Gathered, 2, 1),
    ("SELECT * FROM a FULL JOIN e USING (k)", Way::Gathered, 2, 1),
    (
        "SELECT * FROM a LEFT JOIN e ON e.k = a.k AND a.k = n RIGHT JOIN r ON true",
        Way::Gathered,
        3,
        1,
    ),
    ("SELECT * FROM a, e WHERE a.k = m", Way::Gathered, 2, 1),
    (
        "SELECT * FROM a JOIN u ON owner = n WHERE mail = 5",
        Way::Gathered,
        2,
        2,
    ),
    (
        "SELECT (SELECT count(*) FROM e WHERE m = n) FROM a",
        Way::Gathered,
        2,
        1,
    ),
    (
        "SELECT (SELECT count(*) FROM e WHERE m = n) FROM a WHERE t = 1",
        Way::Gathered,
        2,
        2,
    ),
    ("SELECT * FROM a, (SELECT * FROM r LIMIT 1) x", Way::Gathered, 2, 1),
    (
        "UPDATE a SET n = m, t = nextval('s') FROM e, r WHERE e.k = a.k AND g = m",
        Way::Spread,
        0,
        0,
    ),
    (
        "DELETE FROM e WHERE id IN (SELECT id FROM e ORDER BY random() LIMIT 5)",
        Way::Gathered,
        2,
        2,
    ),
    ("UPDATE a SET n = y FROM u WHERE owner = k", Way::Gathered, 1, 1),
    ("INSERT INTO e SELECT n, k, t FROM a", Way::Spread, 0, 0),
    ("INSERT INTO e SELECT k, n, t FROM a", Way::Pushed, 1, 1),
    (
        "MERGE INTO e USING a ON a.k = e.k WHEN MATCHED THEN DELETE",
        Way::Spread,
        0,
        0,
    ),
    (
        "MERGE INTO e USING a ON n = e.k WHEN NOT MATCHED THEN INSERT VALUES (1, n, 1)",
        Way::Gathered,
        1,
        1,
    ),
];

#[test]
fn each_statement_takes_the_best_route_that_is_proven() {
    let got = |sql| {
        let plan = plan(sql, Depth::Best).unwrap_or_else(|why| panic!("{sql}: {why:?}"));
        let stages = plan.parts.iter().map(|it| it.stage + 1).max().unwrap_or(0);
        (sql, plan.way().unwrap(), plan.parts.len(), stages)
    };
    assert_eq!(
        Vec::from_iter(ROUTES.into_iter().filter(|it| got(it.0) != *it).map(|it| got(it.0))),
        []
    );
}

#[test]
fn what_no_cut_can_answer_is_refused_with_its_reason() {
    let deep = format!("SELECT 1{} FROM a", " + 1".repeat(100_000));
    for (sql, wanted) in [
        ("DELETE FROM a WHERE ctid = '(0,1)'", "same ctid"),
        ("SELECT xmin FROM a, u", "system column of a"),
        (
            "SELECT * FROM (SELECT * FROM a FOR UPDATE) x",
            "locks rows in a subquery",
        ),
        ("SELECT * FROM a, u FOR UPDATE", "locks rows of several cells"),
        (
            "SELECT query_to_xml('TABLE a', true, true, '') FROM a",
            "the code behind query_to_xml",
        ),
        (
            "MERGE INTO e USING u ON y = m WHEN NOT MATCHED THEN INSERT VALUES (1, y, 1)",
            "does not compare the shard key",
        ),
        ("SELECT * INTO kept FROM a", "a new table"),
        (&deep, "nests deeper"),
    ] {
        let what = plan(sql, Depth::Best).err().unwrap_or_else(|| panic!("{sql}")).what;
        assert!(what.contains(wanted), "{what}");
    }
}

/// The grammar's own deparser changes the meaning of the first six.
#[test]
fn a_piece_is_the_clients_own_text() {
    for expression in [
        "(a OR b) IS NULL",
        "(NOT a) IS NULL",
        "(a OR b) = ANY (c)",
        "(a AND b) IN (true)",
        "a AT TIME ZONE (b || c)",
        "(COALESCE(a, b))[1]",
        "((a + b) * c)::timestamp(3) without time zone",
        "CASE WHEN a THEN 'location: 5, '' ) --' /* ) */ END",
        "count(*) FILTER (WHERE a) OVER (ROWS BETWEEN UNBOUNDED PRECEDING AND CURRENT ROW)",
        "- 1.5e-3 IS NOT DISTINCT FROM interval '1' day",
        "a NOT IN ((SELECT 1) UNION (SELECT 2) ORDER BY 1)",
    ] {
        let sql = format!("SELECT 'ä', ({expression}) AS \"from\" FROM t");
        let (tree, text) = (parse(&sql).unwrap(), Text::new(&sql).unwrap());
        let select: &pg_raw_parse::nodes::SelectStmt = tree.stmts().next().unwrap().try_into().unwrap();
        let span = text.expression(select.target_list().get(1).unwrap().val());
        assert_eq!(span.map(|it| &sql[it]), Ok(expression));
    }
}

#[test]
fn a_literal_that_looks_like_a_location_counts() {
    let of = |sql| shape(parse(sql).unwrap().stmts().next().unwrap(), |_| None).0;
    assert_eq!(of("SELECT 'location: 1,'"), of("SELECT   'location: 1,'"));
    assert_ne!(of("SELECT '\" location: 1,'"), of("SELECT '\" location: 2,'"));
}

#[test]
fn the_arrays_of_the_cells_become_one() {
    let (mut gathered, column) = (Gathered::default(), PartColumn { part: 0, at: 0 });
    gathered.add(column, None);
    assert_eq!(gathered.get(column), b"{}");
    for array in [Some(&b"{1,NULL}"[..]), None, Some(b"{\"}\"}"), Some(b"{3}")] {
        gathered.add(column, array);
    }
    assert_eq!(gathered.get(column), b"{1,NULL,\"}\",3}");
}

/// The law **one moment**.
#[test]
fn a_write_with_parts_reads_only_the_rows_of_its_target_that_a_part_has_found() {
    let more = [
        "DELETE FROM e",
        "DELETE FROM ONLY e x USING a JOIN r ON g = n WHERE x.k = a.k AND random() < m RETURNING (SELECT max(g) FROM r)",
        "UPDATE a SET n = (SELECT m FROM e WHERE e.k = a.k) RETURNING k",
        "WITH x AS (SELECT id FROM e LIMIT 2) UPDATE u SET y = 1 FROM x WHERE id = owner",
        "DELETE FROM u WHERE owner IN (SELECT k FROM a ORDER BY random() LIMIT 1)",
    ];
    let all = ROUTES.iter().map(|it| it.0).chain(more);
    for sql in all.filter(|it| plan(it, Depth::Best).unwrap().is_write) {
        let (facts, tables) = (facts(sql).unwrap(), Tables::default());
        let plan = Plan::of(sql, &facts, &tables, Depth::Best, Spreads::Queries, Reading::Gathered);
        let plan = plan.unwrap_or_else(|why| panic!("{sql}: {why:?}"));
        let texts = [&plan.rest, &plan.parts.last().unwrap().sql].map(crate::sql::Sql::outline);
        for text in &texts[..if sql.starts_with("INSERT") { 1 } else { 2 }] {
            let tree = parse(text).unwrap_or_else(|_| panic!("{text}"));
            let is_table = |it: &_| matches!(it, pg_raw_parse::Node::RangeVar(it) if it.relname().map(relation).is_some_and(|it| it.is_object()));
            let all = nodes(inner(tree.stmts().next().unwrap()), |_| true);
            assert_eq!(all.filter(is_table).count(), 1, "{text}");
        }
        assert!(!texts[1].contains("random"), "{}", texts[1]);
    }
}

#[test]
fn a_write_without_parts_notes_its_snapshot_and_still_hides_strays() {
    for sql in [
        "DELETE FROM e",
        "DELETE FROM e WHERE m = 1 OR m = 2 RETURNING id",
        "UPDATE a SET n = (SELECT m FROM e WHERE e.k = a.k) RETURNING k -- all",
        "INSERT INTO e SELECT n, k, '1' FROM a ON CONFLICT DO NOTHING",
        "INSERT INTO e (SELECT n, k, n FROM a UNION ALL SELECT id, k, m FROM e)",
        "MERGE INTO e USING a ON a.k = e.k WHEN MATCHED THEN DELETE",
    ] {
        let (facts, tables) = (facts(sql).unwrap(), Tables::default());
        let plan = Plan::of(sql, &facts, &tables, Depth::Best, Spreads::Queries, Reading::InCells).unwrap();
        for strays in [Strays::None, Strays::Some] {
            let (plain, noting) = (plan.rest(0, strays).sql, plan.noting_rest(0, strays).sql);
            parse(&noting).unwrap_or_else(|_| panic!("{noting}"));
            assert_eq!(noting.matches("note_snapshot").count(), 1, "{noting}");
            assert_eq!(
                noting.matches("served").count(),
                plain.matches("served").count(),
                "{noting}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3_000, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// The law **one snapshot for each cell**. Most of these texts are nonsense, and none may cause a panic.
    #[test]
    fn the_rest_of_a_read_is_a_statement_without_tables(
        [one, other] in [0..ROUTES.len(), 0..ROUTES.len()],
        [cut, from, count] in [0..24_usize, 0..24_usize, 0..8_usize],
        depth in prop_oneof![Just(Depth::Best), Just(Depth::Tables)],
    ) {
        let [one, other] = [one, other].map(|at| Vec::from_iter(ROUTES[at].0.split(' ')));
        let (before, after) = one.split_at(cut % (one.len() + 1));
        let piece = other.iter().skip(from % other.len()).take(count);
        let sql = Vec::from_iter(before.iter().chain(piece).chain(after.iter().skip(count % 3)).copied()).join(" ");
        if let Ok(plan) = plan(&sql, depth) && !plan.is_write && !plan.parts.is_empty() && !sql.contains("INTO") {
            let (rest, is_table) = (plan.rest.outline(), |name| relation(name).is_object());
            let tree = parse(&rest).unwrap_or_else(|_| panic!("{sql}: {rest}"));
            let mut all = nodes(inner(tree.stmts().next().unwrap()), |_| true);
            let has_table = all.any(|it| matches!(it, pg_raw_parse::Node::RangeVar(it) if it.relname().is_some_and(is_table)));
            prop_assert!(!has_table, "{sql}: {rest}");
        }
    }
}
