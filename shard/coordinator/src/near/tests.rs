use super::names_nothing;

#[test]
fn only_settings_and_constants_name_nothing() {
    let alike = [
        "",
        "-- ping",
        "SELECT 1",
        "select 1 AS one, 'a;b' AS \"two\";",
        "BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL app.org = 7",
        "SELECT pg_catalog.set_config('app.org', $1::text, true)",
        "SELECT synapse.new_key('eu'), synapse.new_uuid($1)",
    ];
    let others = [
        "TABLE r",
        "SHOW port",
        "SELECT now()",
        "SELECT new_key('eu')",
        "SELECT current_timestamp",
        "SELECT 1 AS a FROM r",
        "SELECT 1 AS a INTO u",
        "SELECT 't'::regclass",
        "SELECT 1 + 1",
        "SELECT set_config('a.b', (SELECT max(k) FROM r), true)",
        "SET a.b = 1; SELECT pg_backend_pid()",
        "SET a.b = '\\''; SELECT now(); --'",
    ];
    alike
        .iter()
        .for_each(|sql| assert!(names_nothing(sql.as_bytes()), "{sql}"));
    others
        .iter()
        .for_each(|sql| assert!(!names_nothing(sql.as_bytes()), "{sql}"));
}
