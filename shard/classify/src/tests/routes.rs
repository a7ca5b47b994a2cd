//! Tests of routes, as the cache gives them.

use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use synapse_shard_sql::{
    Argument, Broadcast, By, Distribution, Events, ForeignKey, KeyType, Locator, Relation, Sharded, Tables, Value,
};

use crate::{Cache, Catalog, Code, Freshness, Input, Leaves, Lexing, Routine, Sources, Use, literals};

/// `a`, `e` and `f` are sharded by `k`, and `f.a` refers to `a.id`. `s` has a text as its key. `u` is not sharded, and `r` is a reference table.
fn cache(freshness: Freshness) -> Cache {
    let (mut tables, sources) = schema();
    sources.note_footprints(&mut tables);
    cache_of(tables, freshness)
}

fn schema() -> (Tables, Sources) {
    let sharded = |key_type, refers: bool| {
        let to_a = ForeignKey {
            table: ("public".to_owned(), "a".to_owned()),
            columns: vec![("a".to_owned(), "id".to_owned())],
        };
        Distribution::Sharded(Sharded {
            key: "k".to_owned(),
            key_type,
            position: 1,
            foreign_keys: Vec::from_iter(refers.then_some(to_a)),
            keys_of_cells: Vec::new(),
        })
    };
    let (mut tables, mut sources) = (Tables::default(), Sources::default());
    let (long, wordy) = ("l".repeat(63), "w".repeat(60) + " cu");
    for (schema, name, distribution) in [
        ("public", "a", sharded(KeyType::Integer, false)),
        ("public", "e", sharded(KeyType::Integer, false)),
        ("public", "f", sharded(KeyType::Integer, true)),
        ("public", "s", sharded(KeyType::Text, false)),
        ("public", "twin", sharded(KeyType::Integer, false)),
        ("other", "twin", Distribution::Main),
        ("public", &long, sharded(KeyType::Integer, false)),
        ("public", &wordy, sharded(KeyType::Integer, false)),
        ("public", "r", Distribution::Reference),
        ("public", "u", Distribution::Main),
        ("public", "v", Distribution::View),
    ] {
        let (schema, of_name) = (schema.to_owned(), tables.relations.entry(name.to_owned()));
        of_name.or_default().push(Relation { schema, distribution });
    }
    for (how, name, source) in [
        (Use::Read, "v", "a"),
        (Use::Call, "counts", "SELECT count(*) FROM a"),
        (Use::Call, "quoted", "SELECT count(*) FROM\"public\".\"a\"x"),
        (Use::Call, "escaped", "TABLE U&\"\\0061\""),
        (Use::Call, "long", &format!("TABLE {long}more")),
        (Use::Call, "wordy", &format!("TABLE \"{wordy}t off\"")),
        (Use::Call, "mistyped", "SELECT keyed(1, p), (TABLE s)"),
        (Use::Call, "outer", "SELECT counts()"),
        (Use::Call, "dynamic", "EXECUTE x"),
        (Use::Call, "tells", "PERFORM pg_notify('x', '')"),
        (Use::Call, "own", "UPDATE e SET n = counts()"),
        (Use::Call, "keyed", "DELETE FROM a"),
        (Use::Call, "calls_keyed", "SELECT keyed(1, 2)"),
        (Use::Call, "looks_up", "TABLE r"),
        (Use::Call, "notes", "INSERT INTO r VALUES (1)"),
        (Use::Call, "alters", "ALTER TABLE u ADD x int"),
        (Use::Write, "e", "own()"),
        (Use::Write, "s", "INSERT INTO u"),
    ] {
        sources.code.push((how, name.to_owned(), Code::scan(source)));
    }
    sources
        .cascades
        .push(["f", "s"].map(|name| (name.to_owned(), Events::ALL)));
    sources.declared.insert("own".to_owned());
    let argument = Argument {
        name: "p".to_owned(),
        position: 1,
        key_type: KeyType::Integer,
    };
    tables.arguments = ["keyed", "mistyped"]
        .map(|name| (name.to_owned(), argument.clone()))
        .into();
    tables.row_functions.insert("counts".to_owned());
    (tables, sources)
}

fn cache_of(tables: Tables, freshness: Freshness) -> Cache {
    let (mut catalog, mut cache) = (Catalog::default(), Cache::default());
    catalog.tables = Some(tables);
    cache.follow(1, || (Arc::new(catalog), freshness));
    cache
}

/// The obstacle's kind, or else `main`, what it does in all cells, and the keys.
fn route(cache: &mut Cache, sql: &str) -> String {
    let route = cache.verdict(sql.as_bytes(), Lexing::default()).route.clone().unwrap();
    if let Some(obstacle) = &route.obstacle {
        return format!("{obstacle:?}").split('(').next().unwrap().to_owned();
    }
    let keys = route.keys.iter().map(|key| match &key.value {
        Value::Parameter(at) => format!("${}", at + 1),
        Value::Literal(at) => sql[literals(sql.as_bytes()).unwrap()[*at].clone()].replace('\'', ""),
        Value::Constant(value) => value.clone(),
    });
    let all = [
        route.main.as_ref().map(|_| "main".to_owned()),
        (route.broadcast > Broadcast::None).then(|| format!("{:?}", route.broadcast)),
        route.forwarded.as_ref().map(|_| "forwards".to_owned()),
        route.each_cell.then(|| "each".to_owned()),
        route.body.clone().map(|range| format!("[{}]", sql[range].trim())),
    ];
    Vec::from_iter(all.into_iter().flatten().chain(keys)).join(" ")
}

#[test]
fn a_statement_has_the_keys_that_its_conditions_prove() {
    let (mut cache, mut wrong) = (cache(Freshness::Current), Vec::new());
    for line in include_str!("routes.txt")
        .lines()
        .filter(|line| line.contains("=>") && !line.starts_with('#'))
    {
        let (sql, wanted) = line.rsplit_once("=>").unwrap();
        let got = route(&mut cache, &sql.replace("\\n", "\n"));
        wrong.extend((got != wanted.trim()).then(|| format!("{line}, not {got}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The route of a statement that runs this source: as the function `f`, or else as a trigger of the table `f`.
fn route_with(name: &str, source: &str) -> String {
    let ((mut tables, mut sources), of_f) = (schema(), ("public".to_owned(), "f".to_owned()));
    let input = |name: &str| Input {
        name: name.to_owned(),
        key_type: Some(KeyType::Integer),
        is_column: name == "k",
    };
    let mut routine = Routine {
        name: name.to_owned(),
        source: source.to_owned(),
        ..Routine::default()
    };
    sources.cascades.clear();
    let code = Code::scan(source).with(Leaves::USER_CODE).parsed(source);
    sources.code.push((Use::Call, name.to_owned(), code));
    for (table, by) in [
        ("a", By::UniqueKey("id".to_owned(), KeyType::Integer)),
        ("f", By::ForeignKey("a".to_owned(), KeyType::Integer)),
    ] {
        let (schema, query) = (of_f.0.clone(), "a.id".to_owned());
        tables.locators.insert(
            table.to_owned(),
            vec![Locator {
                schema,
                by,
                query,
                is_deferrable: false,
            }],
        );
    }
    sources
        .declared
        .extend(source.contains("one shard").then(|| name.to_owned()));
    let by_p = Argument {
        name: "p".to_owned(),
        position: 0,
        key_type: KeyType::Integer,
    };
    tables
        .arguments
        .extend(source.contains("by p").then(|| (name.to_owned(), by_p)));
    let sql = if name == "f" {
        routine.inputs = ["p", "k"].map(input).into();
        "SELECT f(1, 2)"
    } else {
        routine.tables.push(of_f);
        sources.code.push((
            Use::Write,
            "f".to_owned(),
            Code::using(Use::Call, name).on(Events::INSERT),
        ));
        sources.forwardable.extend((name != "t").then(|| crate::Forwardable {
            table: "f".to_owned(),
            function: name.to_owned(),
            label: name.to_owned(),
            is_of_rows: name == "after_row",
        }));
        "INSERT INTO f VALUES (1, 7)"
    };
    sources.note_proven_footprints(&[routine], &mut tables);
    route(&mut cache_of(tables, Freshness::Current), sql)
}

#[test]
fn a_function_needs_what_the_statements_of_its_body_need() {
    let mut wrong = Vec::new();
    for line in include_str!("bodies.txt")
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (case, wanted) = line.rsplit_once("=>").unwrap();
        let (name, source) = case.split_once(": ").unwrap();
        let got = route_with(name, source);
        wrong.extend((got != wanted.trim()).then(|| format!("{line}, not {got}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

proptest::proptest! {
    /// No server would take most of these sources. The table of their first statement counts all the same.
    #[test]
    fn no_shuffled_source_hides_a_table(picks in proptest::collection::vec(proptest::num::usize::ANY, 0..24)) {
        let words = Vec::from_iter(include_str!("bodies.txt").split_whitespace());
        let source = Vec::from_iter(picks.iter().map(|at| words[at % words.len()])).join(" ");
        let route = route_with("f", &format!("BEGIN PERFORM FROM a; {source}"));
        proptest::prop_assert!(source.contains("by p") || ["Body", "Code", "main Code"].contains(&&*route), "{route}");
    }
}

#[test]
fn texts_that_differ_in_their_keys_are_parsed_once() {
    let mut cache = cache(Freshness::Current);
    for key in 0..100 {
        let sql = format!(
            "UPDATE a SET n = {} WHERE note IN ('x', 'y') AND k = {key} /* {key} */",
            key + 1
        );
        assert_eq!(route(&mut cache, &sql), key.to_string());
    }
    assert_eq!(cache.take_parsed(), 1);
}

#[test]
fn each_transaction_of_a_text_is_checked_before_its_first_query() {
    let mut cache = cache(Freshness::Current);
    for comment in [" ", "/* longer */"] {
        let sql = format!("BEGIN;{comment}TABLE a; TABLE e; ROLLBACK TO x; LOCK a; TABLE f");
        let route = cache.verdict(sql.as_bytes(), Lexing::default()).route.clone().unwrap();
        let rests = route
            .checks
            .iter()
            .map(|at| sql[*at..].trim_start_matches(comment).trim_start());
        assert!(rests.map(|rest| &rest[..7]).eq(["TABLE a", "TABLE f"]), "{route:?}");
    }
}

#[test]
fn an_outdated_catalogue_proves_nothing() {
    let mut cache = cache(Freshness::Outdated);
    for (sql, is_outdated) in [
        ("TABLE u", true),
        ("SELECT new()", true),
        ("SELECT 1", false),
        ("COMMIT", false),
    ] {
        let route = cache.verdict(sql.as_bytes(), Lexing::default()).route.clone().unwrap();
        assert_eq!(
            (route.is_outdated, route.obstacle.is_some()),
            (is_outdated, is_outdated),
            "{sql}"
        );
    }
}

#[test]
fn a_new_key_is_checked_also_while_the_catalogue_is_outdated() {
    for sql in ["CREATE UNIQUE INDEX ON a (n)", "ALTER TABLE a ADD UNIQUE (n)"] {
        let verdict = cache(Freshness::Outdated).verdict(sql.as_bytes(), Lexing::default());
        assert_eq!(
            verdict.route.as_ref().unwrap().claims,
            synapse_shard_sql::Claims::All,
            "{sql}"
        );
    }
}

#[test]
fn a_table_is_dropped_in_all_cells_also_while_the_catalogue_is_outdated() {
    let verdict = cache(Freshness::Outdated).verdict(b"DROP TABLE a", Lexing::default());
    let route = verdict.route.as_ref().unwrap();
    assert_eq!(route.broadcast, synapse_shard_sql::Broadcast::Schema);
    assert_eq!(route.checks, [0]);
}

#[test]
fn what_is_too_deep_or_too_wide_needs_all_shards() {
    let nest = |inner: String, _| format!("SELECT ({inner})");
    let deep = (0..80).fold("SELECT FROM a WHERE k = 1".to_owned(), nest);
    let tables = String::from_iter((1..400).map(|at| format!(", a a{at}")));
    let chain = String::from_iter((1..400).map(|at| format!("a{at}.k = a{}.k AND ", at + 1)));
    for sql in [deep, format!("SELECT FROM a a400{tables} WHERE {chain} a400.k = 1")] {
        assert_eq!(route(&mut cache(Freshness::Current), &sql), "Unrestricted");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_shared_route_has_the_keys_of_the_grammar(values in prop::collection::vec("(0|5|05|''|'5'|'a'|_|x|\\.|e|-|\n| |--\n){1,4}", 2..12)) {
        let mut shared = cache(Freshness::Current);
        for sql in values.iter().flat_map(|value| ["a", "s"].map(|table| format!("SELECT FROM {table} WHERE k = {value}"))) {
            let [got, wanted] = [&mut shared, &mut cache(Freshness::Current)].map(|cache| route(cache, &sql));
            let is_no_key = |route: &str| matches!(route, "Unrestricted" | "Unparsed");
            let is_equal = got == wanted || got.parse::<i64>().is_ok() && got.parse::<i64>() == wanted.parse();
            // The server refuses a number for a text, and so does the relay.
            prop_assert!(is_equal || is_no_key(&got) || is_no_key(&wanted) && !sql.contains('\''), "{sql:?}: {got}, not {wanted}");
        }
    }
}

const ITEMS: [&str; 10] = [
    "DEFAULT",
    "'),('''",
    r"E'\\\'),('",
    "e'a'\n'\\'),('",
    "$$),($$",
    "$a$ $$),( $a$",
    "$1",
    "(ARRAY[1, 2])[1]",
    "\"f),(\"(1, 2)",
    "1 - -1 /* , */ + 'ä'",
];
const GAPS: [&str; 4] = ["", " ", "/* ),( /* ' */ */", "-- ),('\n"];

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_rows_of_an_insert_are_cut_where_the_grammar_sees_them(
        rows in prop::collection::vec((0..ITEMS.len(), 0..GAPS.len(), 0..GAPS.len()), 1..6),
        end in prop::sample::select(&["", ";", " ON CONFLICT (k) DO NOTHING", " RETURNING (k), 1 -- )"][..]),
    ) {
        let row = |(item, before, after): &(usize, usize, usize)| format!("{}({}{}, 1)", GAPS[*before], ITEMS[*item], GAPS[*after]);
        let sql = format!("INSERT INTO a AS values_ (id, k) VALUES {}{end}", Vec::from_iter(rows.iter().map(row)).join(","));
        let verdict = cache(Freshness::Current).verdict(sql.as_bytes(), Lexing::default());
        let split = verdict.route.as_ref().unwrap().split.as_ref().unwrap();
        for (at, (item, ..)) in rows.iter().enumerate() {
            let only = split.rows(sql.as_bytes()).unwrap().only(&[(at, Some(b"7"))], &[]);
            let wanted = format!("INSERT INTO a AS values_ (id, k) VALUES ({},7){end}", ITEMS[*item]);
            prop_assert_eq!(String::from_utf8(only).unwrap(), wanted);
        }
        // No other text makes it panic.
        for length in 0..sql.len() {
            split.rows(&sql.as_bytes()[..length]).inspect(|rows| drop(rows.only(&[(0, None)], &[])));
        }
    }
}
