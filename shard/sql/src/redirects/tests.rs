use super::{Moments, Redirects, TimedTable, TimedTables, hidden_widths};

fn rewritten(value: &str) -> String {
    let text = Redirects::CLOCK
        .apply(format!("VALUES ({value})").as_bytes(), &Vec::new())
        .sql;
    String::from_utf8(text).unwrap()["VALUES (".len()..]
        .trim_start()
        .to_owned()
}

#[test]
fn each_spelling_of_the_transactions_time_reads_the_first_cells_clock() {
    for (value, wanted) in [
        ("NOW()", "synapse.now()"),
        ("pg_catalog . \"now\" ()", "synapse.now ()"),
        ("transaction_timestamp()", "synapse.transaction_timestamp()"),
        ("1, Current_Date", "1, synapse.current_date()"),
        (
            "LOCALTIMESTAMP(6)",
            "CAST(synapse.localtimestamp() AS pg_catalog.timestamp(6))",
        ),
        (
            "CASE WHEN a THEN localtime END",
            "CASE WHEN a THEN synapse.localtime() END",
        ),
        (
            "extract(day FROM current_date)",
            "extract(day FROM synapse.current_date())",
        ),
    ] {
        assert_eq!(rewritten(value), format!("{wanted})"));
    }
}

#[test]
fn names_and_texts_that_look_alike_stay() {
    for value in [
        "now",
        "app.now()",
        "now(1)",
        "'now()'",
        "t.localtime",
        "1 AS localtime",
        "a[1] localtime",
        "\"localtime\"",
    ] {
        assert_eq!(rewritten(value), format!("{value})"));
    }
}

/// The question and the fixed text, if each parameter that is asked for turns out to be a time.
fn moments(values: &str, parameter: &str) -> Option<[String; 3]> {
    let sql = format!("VALUES ({values})");
    let moments = Moments::of(sql.as_bytes(), &[25], &[Some(parameter.as_bytes())])?;
    let [question, types] = moments.question();
    let all = [question, types, moments.fixed(b"T", b"S", b"0111")];
    Some(all.map(|text| String::from_utf8(text).unwrap().replace("VALUES ", "")))
}

#[test]
fn a_server_is_asked_for_the_type_of_each_now_that_has_none() {
    let statement = "((SELECT 'S'::pg_catalog.timestamptz AS statement_timestamp))";
    for (values, wanted) in [
        (
            "'now', E' NOW '::date",
            ["( $2 ,  $3 ::date)", "{25,0,0}", "('T', E'T'::date)"],
        ),
        ("$$[now,)$$", ["( $2 )", "{25,0}", "($$[T,)$$)"]),
        (
            "$1, $1::date",
            ["( $2 ,  $3 ::date)", "{25,25,0}", "( 'T' ,  'T' ::date)"],
        ),
        ("time(3) 'now'", ["(time(3) 'now')", "{25}", "(time(3) 'T')"]),
        (
            "time with time zone 'now'",
            ["(time with time zone 'now')", "{25}", "(time with time zone 'T')"],
        ),
        (
            "pg_catalog.statement_timestamp()",
            ["(pg_catalog.statement_timestamp())", "{25}", statement],
        ),
    ] {
        assert_eq!(moments(values, "now").unwrap(), wanted);
    }
}

#[test]
fn a_statement_without_a_moment_needs_no_question() {
    for values in [
        "now()",
        "'not now'",
        "'now''s'",
        "'it''now'",
        "text 'now'",
        "\"now\"",
        "$1",
        "$2",
    ] {
        assert_eq!(moments(values, "now or never"), None, "{values}");
    }
}

#[test]
fn only_the_wanted_calls_change_and_positions_stay_those_of_the_client() {
    let sql = "SELECT 'é', pg_catalog.nextval('s'), now(), setval('s', 1), app.nextval(1), missing; SELECT 2";
    let redirected = Redirects::DRAWS
        .with(Redirects::SETS, true)
        .apply(sql.as_bytes(), &Vec::new());
    let text = str::from_utf8(&redirected.sql).unwrap();
    assert_eq!(
        text,
        "SELECT 'é',  synapse.nextval('s'), now(),  synapse.setval('s', 1), app.nextval(1), missing; SELECT 2"
    );
    let position = |text: &str, word| text[..text.find(word).unwrap()].chars().count() + 1;
    for (new, old) in [
        ("'é'", "'é'"),
        ("synapse.n", "pg_catalog"),
        ("now", "now"),
        ("missing", "missing"),
    ] {
        assert_eq!(
            redirected.position_for_client(position(text, new)),
            position(sql, old),
            "{old}"
        );
    }
    assert_eq!(&text[redirected.offset(sql.rfind("SELECT").unwrap())..], "SELECT 2");
}

fn timed_table(width: Option<usize>) -> TimedTables {
    let columns = [("k", None), ("At", Some("CURRENT_DATE".to_owned())), ("n", None)];
    let columns = Vec::from(columns.map(|(name, default)| (name.to_owned(), default))).into();
    let name = [None, Some("t".to_owned())];
    vec![TimedTable { name, columns, width }]
}

/// `[…]` is added, and `?` stands for the default.
fn assert_spelled(wanted: &str, tables: &TimedTables) {
    let sent = String::from_iter(wanted.split(['[', ']']).step_by(2)).replace('?', "DEFAULT");
    let wanted = wanted.replace(['[', ']'], "").replace('?', "(synapse.current_date())");
    let got = Redirects::DEFAULTS.apply(sent.as_bytes(), tables).sql;
    assert_eq!(String::from_utf8(got).unwrap(), wanted);
}

#[test]
fn a_write_spells_out_each_default_that_reads_the_clock() {
    let tables = timed_table(None);
    for wanted in [
        "INSERT INTO t (k[, \"At\"]) VALUES (1[, ?]), (2[, ?]) ON CONFLICT (k) DO UPDATE SET n = DEFAULT RETURNING *",
        "insert into T as u [(\"k\", \"At\") ]OVERRIDING SYSTEM VALUE values (1[, ?]); SELECT 1",
        "INSERT INTO t VALUES (1, ?), (2, '2020-01-01'), (3, ((?))); UPDATE t SET n = DEFAULT, \"At\" = ?",
        "UPDATE t SET (n, \"At\") = (DEFAULT, ?); UPDATE t SET (\"At\") = ROW(?) WHERE (k, n) = (1, 2)",
        "WITH a AS (INSERT INTO t (k[, \"At\"]) SELECT 1[, ?]) INSERT INTO t (k[, \"At\"]) WITH b AS (SELECT 2) SELECT *[, ?] FROM b",
        "INSERT INTO t (k[, \"At\"]) SELECT DISTINCT ON (a) a IS DISTINCT FROM b AS from[, ?] FROM c JOIN conflict ON conflict.a",
        "INSERT INTO t [(\"k\", \"At\") ]SELECT mode() WITHIN GROUP (ORDER BY u.order)[, ?] FROM u FOR UPDATE",
        "INSERT INTO t [(\"k\", \"At\") ]((SELECT '1'[, ?])) RETURNING k; INSERT INTO t [(\"k\", \"At\") ](VALUES (1[, ?]))",
        "MERGE INTO t USING u ON true WHEN MATCHED THEN UPDATE SET \"At\" = ? WHEN NOT MATCHED THEN INSERT (k[, \"At\"]) VALUES (1[, ?])",
        "INSERT INTO U&\"\\0074\" (k[, \"At\"]) VALUES (1[, ?]); INSERT INTO \"t\" (u&\"\\+000041t\") VALUES (?); INSERT INTO \"t\"\"\" VALUES (1)",
        "INSERT INTO s.t (k) VALUES (1); INSERT INTO u VALUES (1, DEFAULT); INSERT INTO t (k, \"At\") TABLE u",
    ] {
        assert_spelled(wanted, &tables);
    }
    let got = Redirects::DEFAULTS.apply(b"INSERT INTO t DEFAULT VALUES", &tables).sql;
    assert_eq!(got, b"INSERT INTO t (\"At\") VALUES ((synapse.current_date()))");
}

#[test]
fn a_source_that_takes_no_further_output_becomes_a_subquery() {
    for wanted in [
        "INSERT INTO t (k[, \"At\"]) [ SELECT *, ? FROM (]TABLE u[) AS source ] ON CONFLICT DO NOTHING",
        "INSERT INTO t (k[, \"At\"]) [ SELECT *, ? FROM (]SELECT DISTINCT a FROM u[) AS source ] RETURNING k",
        "INSERT INTO t [(\"k\", \"At\") ][ SELECT *, ? FROM (](SELECT 1) UNION VALUES (2) ORDER BY 1[) AS source ];",
        "INSERT INTO t [(\"At\") ][ SELECT *, ? FROM (]SELECT FROM u[) AS source ]",
    ] {
        assert_spelled(wanted, &timed_table(None));
    }
}

#[test]
fn a_server_says_how_many_columns_a_star_fills() {
    let (sql, tables) = (
        b"INSERT INTO t SELECT 1; WITH u AS (SELECT $1) INSERT INTO t SELECT u.* FROM u; INSERT INTO t (k) TABLE u",
        timed_table(None),
    );
    let sides: [&[u8]; 2] = [b" WITH u AS (SELECT $1) INSERT INTO t ", b"SELECT u.* FROM u"];
    assert_eq!(hidden_widths(sql, &tables), [(0, sides)]);
    for (width, wanted) in [
        (Some(1), "INSERT INTO t [(\"k\", \"At\") ]SELECT *[, ?] FROM u"),
        (Some(2), "INSERT INTO t SELECT * FROM u"),
        (None, "INSERT INTO t [(\"k\", \"At\", \"n\") ]SELECT * FROM u"),
    ] {
        assert_spelled(wanted, &timed_table(width));
    }
}
