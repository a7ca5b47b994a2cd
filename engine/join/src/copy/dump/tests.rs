use super::steps;

const DUMP: &str = r#"--
-- PostgreSQL database dump
--

\restrict k3y

SET transaction_timeout = 0;
SELECT pg_catalog.set_config('search_path', '', false);
-- Name: f; Type: FUNCTION
CREATE FUNCTION "f"() RETURNS void LANGUAGE sql AS $$ SELECT 'ä';
SET a = b;
\restrict other
$$;
SET default_tablespace = "fa""st";
CREATE TABLE "t" ();
SET default_tablespace = '';
SET SESSION AUTHORIZATION "ann";
GRANT SELECT ON "t" TO "bob";
RESET SESSION AUTHORIZATION;
COMMENT ON TABLE "t" IS 'x';

\unrestrict k3y
"#;

#[test]
fn a_step_carries_what_the_session_of_its_dump_had_set() {
    let steps = steps(DUMP).unwrap();
    let seen = steps.iter().map(|it| {
        (
            it.role.as_deref(),
            it.settings.get("default_tablespace").map(String::as_str),
            &it.statement[..8],
        )
    });
    let wanted = [
        (None, None, "CREATE F"),
        (None, Some("fa\"st"), "CREATE T"),
        (Some("ann"), Some(""), "GRANT SE"),
        (None, Some(""), "COMMENT "),
    ];
    assert_eq!(Vec::from_iter(seen), wanted);
    assert!(steps[0].statement.ends_with("SET a = b;\n\\restrict other\n$$"));
}

#[test]
fn a_dump_that_is_cut_off_is_an_error_or_has_fewer_steps() {
    for (end, _) in DUMP.char_indices() {
        assert!(steps(&DUMP[..end]).map_or(true, |it| it.len() <= 4));
    }
}
