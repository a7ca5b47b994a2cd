mod routes;

use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::Effect::*;
use crate::{
    Cache, Catalog, Code, CustomNames, Freshness, Function, Leaves, Lexing, Reach, SessionEffect, Use, Verdict,
};

fn judge(text: &str, catalog: &Catalog) -> Verdict {
    crate::judge::judge(text, catalog, Freshness::Current)
}

fn catalog() -> Catalog {
    let functions = [
        ("lower", Function::Stable),
        ("nextval", Function::BuiltIn),
        ("random", Function::BuiltIn),
    ];
    let mut catalog = Catalog::default();
    catalog.functions = functions.map(|(name, kind)| (name.to_owned(), kind)).into();
    catalog.relations = [("audited".to_owned(), Write)].into();
    catalog
}

#[test]
fn only_what_surely_reads_is_a_read() {
    for (text, effect) in [
        ("SELECT lower(a), random() FROM t JOIN u USING (b)", Read),
        ("TABLE t; VALUES (1)", Read),
        ("SELECT FROM pg_class", Local),
        ("SELECT t.ctid FROM t", Local),
        ("SELECT FROM t WHERE xmin = '7'", Local),
        ("SELECT FROM audited", Write),
        ("SELECT FROM t ORDER BY (SELECT mine())", Write),
        ("SELECT nextval('s')", Write),
        ("SELECT synapse.new_key('eu'), synapse.new_uuid('eu')", Read),
        ("SELECT new_key('eu')", Write),
        ("SELECT FROM (SELECT FROM t FOR SHARE) s", Write),
        ("WITH d AS (DELETE FROM t RETURNING WITH (OLD AS o) o.a) TABLE d", Write),
        (
            "EXPLAIN ANALYZE INSERT INTO t VALUES (1) ON CONFLICT (a) DO NOTHING",
            Write,
        ),
        ("SELECT 1 INTO t", Utility),
        ("SELECT 1; DELETE FROM t", Utility),
        ("COPY t FROM STDIN", Utility),
        ("COPY t TO STDOUT", Local),
        ("COPY (TABLE t) TO STDOUT", Local),
        ("COPY t TO PROGRAM 'mail'", Utility),
        ("COPY t TO ''", Utility),
        ("COPY (SELECT mine()) TO STDOUT", Utility),
        ("COPY (DELETE FROM t RETURNING a) TO STDOUT", Utility),
        ("CALL p()", Utility),
        ("BEGIN; SET LOCAL ROLE a", Begin),
        ("END", Commit),
        ("ABORT", Rollback),
        ("COMMIT AND CHAIN", Unknown),
        ("SELECT 1; COMMIT", Unknown),
        ("SELEKT", Unknown),
    ] {
        assert_eq!(judge(text, &catalog()).effect, effect, "{text}");
    }
}

#[test]
fn a_setting_whose_name_is_not_known_may_be_any() {
    for (text, reset, session_effect) in [
        (
            "SELECT set_config($2::text, $1, $3)",
            SessionEffect::ResetsIfNull(0, None),
            SessionEffect::SetByParameter(1),
        ),
        (
            "SELECT set_config(a, b, false) FROM t",
            SessionEffect::MayReset(None),
            SessionEffect::PinsForGood,
        ),
    ] {
        assert_eq!(
            judge(text, &catalog()).session_effects,
            [reset, session_effect, SessionEffect::Reinterprets]
        );
    }
}

#[test]
fn what_outlives_the_transaction_leaves_a_trace() {
    for (text, session_effect) in [
        ("SET Work_Mem = 64", Some(SessionEffect::Set("work_mem".to_owned()))),
        ("SET LOCAL TIME ZONE 'UTC'", Some(SessionEffect::Reinterprets)),
        (
            "SELECT pg_catalog.set_config('App.T', '', false)",
            Some(SessionEffect::Set("app.t".to_owned())),
        ),
        (
            "SELECT set_config('a.b', b, true) FROM t",
            Some(SessionEffect::MayReset(Some("a.b".to_owned()))),
        ),
        ("SELECT pg_advisory_xact_lock(1)", Some(SessionEffect::LocksUntilCommit)),
        (
            "SET LOCAL a.b = 1; SET TRANSACTION READ ONLY; DECLARE c CURSOR FOR SELECT",
            None,
        ),
        ("SET TRANSACTION SNAPSHOT 'a'", Some(SessionEffect::SharesSnapshot)),
        ("GRANT CONNECT ON DATABASE d TO r", Some(SessionEffect::ChangesRoles)),
        ("SELECT 1 INTO TEMP t", Some(SessionEffect::Pins)),
        ("DECLARE c CURSOR WITH HOLD FOR SELECT", Some(SessionEffect::Pins)),
        ("COPY (SELECT mine()) TO STDOUT", Some(SessionEffect::Taint)),
    ] {
        assert_eq!(
            judge(text, &catalog()).session_effects,
            Vec::from_iter(session_effect),
            "{text}"
        );
    }
    assert_eq!(
        judge("SELECT pg_try_advisory_lock(1)", &catalog()).session_effects,
        [SessionEffect::Pins, SessionEffect::Locks]
    );
    assert_eq!(
        judge("CREATE TABLE pg_temp.t AS SELECT", &catalog()).session_effects[0],
        SessionEffect::Pins
    );
}

#[test]
fn a_look_at_types_is_known_with_the_parameters_that_name_one() {
    for (text, parameters) in [
        ("SELECT $1::regtype::oid, format_type($2, $3)", &[1, 0][..]),
        ("SELECT oid, typarray FROM pg_type t WHERE t.oid = to_regtype($1)", &[]),
        (
            "SELECT typname FROM pg_catalog.pg_type WHERE $2 = oid AND typlen = $1",
            &[1],
        ),
        ("SELECT FROM (TABLE pg_type) ti WHERE ti.oid = ANY ($1::oid[])", &[0]),
        ("SELECT enumlabel FROM pg_enum WHERE enumtypid IN (1, $1)", &[0]),
        ("SELECT atttypid FROM pg_attribute WHERE attrelid = $1", &[]),
        (
            "SELECT FROM pg_class c, pg_type WHERE c.oid = $1 AND pg_type.oid = $2",
            &[1],
        ),
    ] {
        let wanted = parameters.iter().map(|at| SessionEffect::TypeByParameter(*at));
        let verdict = judge(text, &catalog());
        let session_effects = verdict
            .session_effects
            .into_iter()
            .filter(|session_effect| *session_effect != SessionEffect::Taint);
        assert!(
            session_effects.eq([SessionEffect::LooksUpTypes].into_iter().chain(wanted)),
            "{text}"
        );
        assert!(verdict.effect >= Local, "{text}");
    }
    assert_eq!(
        judge("SELECT oid FROM pg_class WHERE oid = $1", &catalog()).session_effects,
        []
    );
}

/// `t` has a trigger that sets `app.t` two calls deep, `stamped` one that sets nothing, and `plain` a serial column.
fn with_code() -> Catalog {
    let source = |name, text| (Use::Call, name, Code::scan(text).with(Leaves::USER_CODE));
    let all = [
        source(
            "inner",
            "PERFORM pg_catalog.set_config('App.T', f(x), false), \"An Outer\"()",
        ),
        source("An Outer", "SELECT s.inner()"),
        source(
            "stamp",
            "UPDATE u SET role = 1; SET LOCAL a.b = 1; SELECT set_config('a.b', f(x), true) -- set it",
        ),
        (Use::Write, "t", Code::using(Use::Call, "An Outer")),
        (Use::Write, "view", Code::using(Use::Write, "t")),
        (Use::Write, "stamped", Code::using(Use::Call, "stamp")),
        (Use::Write, "plain", Code::using(Use::Call, "nextval")),
        (Use::Read, "domain", Code::using(Use::Call, "inner")),
        (Use::Call, "lower", Code::default()),
    ];
    let tables = ["t", "view", "stamped", "plain"].map(|name| (Use::Read, name, Code::default()));
    let all = all
        .into_iter()
        .chain(tables)
        .map(|(how, name, code)| (how, name.to_owned(), code));
    let mut catalog = catalog();
    catalog.set_reach(Reach::of(&Vec::from_iter(all)));
    catalog
}

#[test]
fn only_known_names_without_code_leave_a_connection_clean() {
    let (catalog, may_reset) = (with_code(), |name: &str| SessionEffect::MayReset(Some(name.to_owned())));
    for (text, session_effects) in [
        ("SELECT lower(a) FROM t x FOR UPDATE OF x", &[][..]),
        ("WITH w AS (TABLE view) UPDATE plain SET a = $1 FROM w", &[]),
        (
            "INSERT INTO plain TABLE t",
            &[SessionEffect::Draws, SessionEffect::DrawsOwn],
        ),
        (
            "DELETE FROM stamped",
            &[SessionEffect::Taint, may_reset("a.b"), may_reset("app.t")],
        ),
    ] {
        assert_eq!(judge(text, &catalog).session_effects, session_effects, "{text}");
        let outdated = crate::judge::judge(text, &catalog, Freshness::Outdated);
        assert!(outdated.session_effects.contains(&SessionEffect::NewCode), "{text}");
    }
    for text in [
        "SELECT \"An Outer\"()",
        "SELECT t.inner FROM t",
        "SELECT 1::domain",
        "DELETE FROM view",
        "COPY t FROM STDIN",
        "TRUNCATE plain CASCADE",
        "EXECUTE p(s.inner())",
        "DO 'BEGIN DELETE FROM t; END'",
        "TABLE unknown",
        "SELECT unknown()",
        "ALTER TABLE plain ADD b int",
        "SELEKT",
    ] {
        let session_effects = judge(text, &catalog).session_effects;
        let asks = |session_effect: &SessionEffect| matches!(session_effect, SessionEffect::Inspect(_, names) if names.contains("app.t"));
        assert!(
            session_effects.contains(&SessionEffect::Taint) && session_effects.iter().any(asks),
            "{text}"
        );
    }
}

#[test]
fn a_source_shows_its_state_behind_comments_and_in_dynamic_sql() {
    for (source, sets, pins) in [
        ("-- update the role\nSET ROLE a", true, false),
        ("x := $$--$$; SET SCHEMA 'a'", true, false),
        ("/* /* */ it's */ x := '--'; SET ROLE a", true, false),
        ("IF tg_op = 'UPDATE' THEN RESET ALL; END IF", true, false),
        ("/* set a */ UPDATE t SET a = '--'", false, false),
        ("EXECUTE format('SET app.%I = %L', k, v)", true, true),
        ("EXECUTE 'SET ' || k || ' = 1'", true, true),
        ("EXECUTE 'SELECT set_config(''a.b'', $1, false)'", true, false),
        ("q := 'UPDATE t'; EXECUTE q || ' SET ' || k", true, false),
        ("EXECUTE q; RAISE 'cannot set %', k", true, false),
    ] {
        let code = Code::scan(source);
        assert_eq!((code.own.has(Leaves::SETS), code.pins()), (sets, pins), "{source}");
    }
    let skimmed = Code::skim(b"\x95\x5c we set out. SET SESSION a.b = 1; SELECT Set_Config('c.d', '', false)");
    assert_eq!(Vec::from_iter(&skimmed.settings), ["a.b", "c.d"]);
    assert!(!skimmed.pins() && Code::skim(b"SELECT set_config(a, b, false)").pins());
}

#[test]
fn a_source_that_targets_share_is_walked_once() {
    let nest = |inner, _| format!("WITH w AS (UPDATE t SET (a, b) = ({inner})) SELECT 1, 1");
    let verdict = judge(&(0..200).fold("SELECT 1, mine()".to_owned(), nest), &catalog());
    assert_eq!(
        (verdict.effect, verdict.session_effects),
        (Write, vec![SessionEffect::Taint])
    );
}

#[test]
fn a_setting_that_a_statement_hides_pins() {
    let catalog = catalog();
    for text in [
        "UPDATE pg_settings SET setting = 1",
        "PREPARE p AS SELECT set_config('a.b', $1, false)",
    ] {
        assert_eq!(
            judge(text, &catalog).session_effects[0],
            SessionEffect::PinsForGood,
            "{text}"
        );
    }
}

#[test]
fn a_computed_name_of_a_setting_pins_also_in_a_source() {
    for (call, pins) in [
        ("set_config('app.' || k, v, false)", true),
        ("set_config(format('app.%s', k), v, false)", true),
        ("set_config('app.' || k, v, true)", false),
        ("set_config(k, v, 'true')", false),
        ("set_config('app.k', a || b, false)", false),
        ("1 /* no set_config here */", false),
    ] {
        let verdict = judge(&format!("DO $$ BEGIN PERFORM {call}; END $$"), &catalog());
        assert_eq!(
            verdict.session_effects.contains(&SessionEffect::PinsForGood),
            pins,
            "{call}"
        );
    }
}

#[test]
fn a_deep_expression_needs_no_deep_stack() {
    assert_eq!(
        judge(&format!("SELECT mine(){}", "+1".repeat(200_000)), &catalog()).effect,
        Write
    );
}

#[test]
fn texts_that_differ_in_literals_are_parsed_once_and_others_cannot_flood_the_cache() {
    let mut cache = Cache::default();
    for n in 0..100 {
        let text = format!("SELECT 'a{n}' /* {n} */ FROM t1 WHERE a IN (1{})", ", 2".repeat(n));
        cache.verdict(text.as_bytes(), Lexing::default());
    }
    assert_eq!(cache.take_parsed(), 1);
    for n in 0..40_000 {
        cache.verdict(format!("TABLE t{n}").as_bytes(), Lexing::default());
    }
    assert!(cache.entries() < 21_000);
}

#[test]
fn names_are_told_from_literals_wherever_a_block_ends() {
    for indent in 0..40 {
        let parsed = |pattern: &str| {
            let mut cache = Cache::default();
            for digit in ["1", "2"] {
                let (blanks, varied) = (" ".repeat(indent), pattern.replace('@', digit));
                let text = format!(r#"SELECT {blanks}"some_table"."a_column", {varied} FROM "some_other_table""#);
                cache.verdict(text.as_bytes(), Lexing::default());
            }
            cache.take_parsed()
        };
        for literal in ["@", "a+@", "'@'", "a /* @ */", r#""it's", @"#, r#""a""b", @"#] {
            assert_eq!(parsed(literal), 1, "{literal} after {indent}");
        }
        for name in [
            "a@",
            "A@",
            "_@",
            "é@",
            "a$@",
            "$@",
            r#""a @""#,
            r#""a long name, with '@'""#,
        ] {
            assert_eq!(parsed(name), 2, "{name} after {indent}");
        }
    }
}

#[test]
fn a_text_that_the_server_scans_otherwise_is_not_parsed() {
    let mut cache = Cache::default();
    let text = br"SELECT '\' --', mine()";
    assert_eq!(cache.verdict(text, Lexing::default()).effect, Read);
    assert_eq!(
        cache
            .verdict(
                text,
                Lexing {
                    backslash_escapes: true,
                    ..Lexing::default()
                }
            )
            .effect,
        Unknown
    );
    let japanese = Lexing {
        ascii_within_characters: true,
        ..Lexing::default()
    };
    assert_eq!(cache.verdict(b"SELECT '\x95\x5c'", japanese).effect, Unknown);
}

#[test]
fn a_prepared_statement_follows_the_catalogue() {
    let mut cache = Cache::default();
    let mut statement = cache.statement(b"TABLE audited\0\0\0", Lexing::default());
    assert_eq!(statement.verdict.effect, Read);
    cache.follow(1, || (Arc::new(catalog()), Freshness::Current));
    cache.refresh(&mut statement, Lexing::default());
    assert_eq!(statement.verdict.effect, Write);
}

/// The last one moves the others through the blocks of `fold`.
const PIECES: [&str; 17] = [
    "'",
    "E'",
    "\\",
    "\"",
    "$$",
    "$a$",
    "/*",
    "*/",
    "--",
    "\n",
    "1",
    ",",
    " a",
    "é",
    "@",
    "@",
    " a_long_name_1",
];

#[test]
fn variables_that_another_language_shares_pin_the_session() {
    let sources = ["GD['tenant'] = t", "$_SHARED{tenant} = shift", "return GDP"];
    assert_eq!(
        sources.map(|source| Code::scan_other_language(source).pins()),
        [true, true, false]
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 20_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_noise_before_a_statement_hides_its_setting_from_a_skim(noise in "(set|_config|session| |\\.|'|--|/\\*|\\(|é|%){0,8}") {
        let text = format!("{noise}; SET a.b = 1");
        prop_assert!(Code::skim(text.as_bytes()).settings.contains("a.b"));
        prop_assert!(Code::scan(&text).settings.contains("a.b") || noise.contains(['-', '/']));
    }

    /// `@` becomes harmless code, then code that is not. The cache may take both for one only within a literal or a comment.
    #[test]
    fn the_cache_agrees_with_the_grammar(pieces in prop::collection::vec(prop::sample::select(&PIECES[..]), 0..9)) {
        let mut cache = Cache::default();
        for code in [",1", ",mine()", ",set_config('a','',false)", ",set_config('b','',false)"] {
            let text = format!("SELECT {}", pieces.concat().replace('@', code));
            let (cached, parsed) = (cache.verdict(text.as_bytes(), Lexing::default()), judge(&text, &Catalog::default()));
            prop_assert!(parsed.effect == Unknown || *cached == parsed, "{text}");
        }
    }
}

#[test]
fn only_nullif_with_an_empty_text_hides_whether_a_setting_exists() {
    let (named, any, none) = (CustomNames::of(["a.b"]), CustomNames::Any, CustomNames::None);
    for (source, reads) in [
        ("coalesce(current_setting('A.b', true), user)", &named),
        ("nullif(current_setting('a.b'), '')", &named),
        ("nullif(current_setting('a.b', true), 'none')", &named),
        ("SHOW a.b", &named),
        ("current_setting(name, true)", &any),
        ("current_setting('a.' || name)", &any),
        ("NULLIF(pg_catalog.current_setting('a.b'::text, true), ''::text)", &none),
        ("EXECUTE 'SELECT nullif(current_setting(''a.b'', true), '''')'", &none),
        ("current_setting('work_mem') || current_setting('synapse.port')", &none),
    ] {
        assert_eq!(&Code::scan(source).reads, reads, "{source}");
    }
}
