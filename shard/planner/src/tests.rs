//! What servers make of these texts is shown in `bin/tests/endpoint/cells/queries.txt` and by `make queries`.

mod database;
mod plans;

use std::sync::LazyLock;

use proptest::prelude::*;
use synapse_shard_sql::tree::nodes;

use crate::text::{Lexed, inner, parse};
use crate::{Depth, FragmentColumn, Gathered, Plan, Reading, Refusal, Spreads, Strays};
use database::{Database, RELATIONS};

static DATABASE: LazyLock<Database> = LazyLock::new(|| Database::new(&RELATIONS));

fn plan(sql: &str, depth: Depth, reading: Reading) -> Result<Plan, Refusal> {
    Plan::of(
        sql,
        &DATABASE.facts(sql)?,
        &DATABASE.tables,
        depth,
        Spreads::Queries,
        reading,
    )
}

/// How often a text names a relation of the database.
fn tables_in(sql: &str) -> usize {
    let tree = parse(sql).unwrap_or_else(|_| panic!("{sql}"));
    let is_table = |node: &_| matches!(node, pg_raw_parse::Node::RangeVar(relation) if relation.relname().is_some_and(|name| DATABASE.has(name)));
    nodes(inner(tree.stmts().next().unwrap()), |_| true)
        .filter(is_table)
        .count()
}

/// Material for the laws below.
const STATEMENTS: [&str; 34] = [
    "SELECT * FROM a",
    "SELECT random() FROM a JOIN e USING (k) LEFT JOIN r ON g = n LIMIT 5",
    "SELECT k, count(*), sum(count(*)) OVER (PARTITION BY k) FROM e GROUP BY k",
    "SELECT (SELECT m FROM e WHERE e.k = a.k ORDER BY id LIMIT 1) FROM a",
    "SELECT FROM a WHERE k IN (SELECT k FROM e) AND n IN (SELECT g FROM r)",
    "SELECT k FROM a UNION SELECT k FROM e",
    "WITH x AS (SELECT * FROM a) SELECT * FROM x JOIN e USING (k)",
    "SELECT n FROM a UNION SELECT k FROM e",
    "SELECT k FROM a ORDER BY n LIMIT 3 OFFSET 2",
    "SELECT DISTINCT n FROM a",
    "SELECT n + 1, avg(t), count(DISTINCT t) FROM a GROUP BY ROLLUP (a.n + 1)",
    "SELECT e.k, count(*) FROM a LEFT JOIN e ON a.k = e.k GROUP BY e.k",
    "SELECT k FROM a WHERE n > (SELECT avg(m) FROM e)",
    "SELECT k FROM a WHERE k NOT IN (SELECT k FROM e)",
    "SELECT k FROM a WHERE n = (SELECT g FROM r LIMIT 1)",
    "SELECT (SELECT count(*) FROM a), (SELECT count(*) FROM a)",
    "SELECT nextval('s') FROM a",
    "SELECT string_agg(t, ',') FROM a JOIN e USING (k) JOIN r ON g = m",
    "SELECT rank() OVER (ORDER BY n) FROM a",
    "SELECT * FROM r LEFT JOIN a ON k = g",
    "SELECT * FROM a FULL JOIN e USING (k)",
    "SELECT * FROM a LEFT JOIN e ON e.k = a.k AND a.k = n RIGHT JOIN r ON true",
    "SELECT * FROM a, e WHERE a.k = m",
    "SELECT * FROM a JOIN u ON owner = n WHERE mail = 5",
    "SELECT (SELECT count(*) FROM e WHERE m = n) FROM a",
    "SELECT (SELECT count(*) FROM e WHERE m = n) FROM a WHERE t = 1",
    "SELECT * FROM a, (SELECT * FROM r LIMIT 1) x",
    "UPDATE a SET n = m, t = nextval('s') FROM e, r WHERE e.k = a.k AND g = m",
    "DELETE FROM e WHERE id IN (SELECT id FROM e ORDER BY random() LIMIT 5)",
    "UPDATE a SET n = y FROM u WHERE owner = k",
    "INSERT INTO e SELECT n, k, t FROM a",
    "INSERT INTO e SELECT k, n, t FROM a",
    "MERGE INTO e USING a ON a.k = e.k WHEN MATCHED THEN DELETE",
    "MERGE INTO e USING a ON n = e.k WHEN NOT MATCHED THEN INSERT VALUES (1, n, 1)",
];

#[test]
fn a_statement_that_nests_too_deeply_is_refused() {
    let deep = format!("SELECT 1{} FROM a", " + 1".repeat(100_000));
    let refusal = plan(&deep, Depth::Best, Reading::Isolated).unwrap_err();
    assert!(refusal.what.contains("nests deeper"), "{refusal:?}");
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
        let (tree, text) = (parse(&sql).unwrap(), Lexed::new(&sql).unwrap());
        let select: &pg_raw_parse::nodes::SelectStmt = tree.stmts().next().unwrap().try_into().unwrap();
        let span = text.expression(select.target_list().get(1).unwrap().val());
        assert_eq!(span.map(|span| &sql[span]), Ok(expression));
    }
}

#[test]
fn the_arrays_of_the_cells_become_one() {
    let (mut gathered, column) = (Gathered::default(), FragmentColumn { fragment: 0, at: 0 });
    gathered.add(column, None);
    assert_eq!(gathered.get(column), b"{}");
    for array in [Some(&b"{1,NULL}"[..]), None, Some(b"{\"}\"}"), Some(b"{3}")] {
        gathered.add(column, array);
    }
    assert_eq!(gathered.get(column), b"{1,NULL,\"}\",3}");
}

/// The law **one moment**.
#[test]
fn a_write_with_fragments_reads_only_the_rows_of_its_target_that_a_fragment_has_found() {
    let more = [
        "DELETE FROM e",
        "DELETE FROM ONLY e x USING a JOIN r ON g = n WHERE x.k = a.k AND random() < m RETURNING (SELECT max(g) FROM r)",
        "UPDATE a SET n = (SELECT m FROM e WHERE e.k = a.k) RETURNING k",
        "WITH x AS (SELECT id FROM e LIMIT 2) UPDATE u SET y = 1 FROM x WHERE id = owner",
        "DELETE FROM u WHERE owner IN (SELECT k FROM a ORDER BY random() LIMIT 1)",
    ];
    let all = STATEMENTS.into_iter().chain(more);
    for sql in all.filter(|sql| plan(sql, Depth::Best, Reading::Isolated).unwrap().is_write) {
        let plan = plan(sql, Depth::Best, Reading::Gathered);
        let plan = plan.unwrap_or_else(|why| panic!("{sql}: {why:?}"));
        let texts = [&plan.final_query, &plan.fragments.last().unwrap().sql].map(crate::sql::Sql::outline);
        for text in &texts[..if sql.starts_with("INSERT") { 1 } else { 2 }] {
            assert_eq!(tables_in(text), 1, "{text}");
        }
        assert!(!texts[1].contains("random"), "{}", texts[1]);
    }
}

#[test]
fn a_write_without_fragments_notes_its_snapshot_and_still_hides_strays() {
    for sql in [
        "DELETE FROM e",
        "DELETE FROM e WHERE m = 1 OR m = 2 RETURNING id",
        "UPDATE a SET n = (SELECT m FROM e WHERE e.k = a.k) RETURNING k -- all",
        "INSERT INTO e SELECT n, k, '1' FROM a ON CONFLICT DO NOTHING",
        "INSERT INTO e (SELECT n, k, n FROM a UNION ALL SELECT id, k, m FROM e)",
        "MERGE INTO e USING a ON a.k = e.k WHEN MATCHED THEN DELETE",
    ] {
        let plan = plan(sql, Depth::Best, Reading::InCells).unwrap();
        for strays in [Strays::None, Strays::Some] {
            let (plain, noting) = (plan.final_query(0, strays).sql, plan.noting_final_query(0, strays).sql);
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
    fn the_final_query_of_a_read_is_a_statement_without_tables(
        [one, other] in [0..STATEMENTS.len(), 0..STATEMENTS.len()],
        [cut, from, count] in [0..24_usize, 0..24_usize, 0..8_usize],
        depth in prop_oneof![Just(Depth::Best), Just(Depth::Tables)],
    ) {
        let [one, other] = [one, other].map(|at| Vec::from_iter(STATEMENTS[at].split(' ')));
        let (before, after) = one.split_at(cut % (one.len() + 1));
        let piece = other.iter().skip(from % other.len()).take(count);
        let sql = Vec::from_iter(before.iter().chain(piece).chain(after.iter().skip(count % 3)).copied()).join(" ");
        if let Ok(plan) = plan(&sql, depth, Reading::Isolated) && !plan.is_write && !plan.fragments.is_empty() && !sql.contains("INTO") {
            let final_query = plan.final_query.outline();
            prop_assert_eq!(tables_in(&final_query), 0, "{}: {}", sql, final_query);
        }
    }
}
