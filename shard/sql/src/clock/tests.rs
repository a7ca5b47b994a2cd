use super::with_one_clock;

fn rewritten(value: &str) -> String {
    let text = with_one_clock(format!("VALUES ({value})").into_bytes());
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
