use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::masked;

#[test]
fn names_stay_and_values_go() {
    for (sql, wanted) in [
        (
            "SELECT a1, \"it's\" FROM t WHERE b = 'x' AND c > 1.5 AND d = $1",
            "SELECT a1, \"it's\" FROM t WHERE b = ? AND c > ?.? AND d = $1",
        ),
        ("SELECT 'it''s', 0xff", "SELECT ??, ?"),
        ("SELECT $12, 12", "SELECT $12, ?"),
        (r"SELECT E'a\'secret'", "SELECT E..."),
        ("SELECT $a$secret$a$", "SELECT ..."),
        ("SELECT 1 -- secret", "SELECT ?"),
        ("-- it's a secret\nSELECT a", "SELECT a"),
        ("SELECT/* it's /* a */ secret */a, '*/secret'", "SELECT a, ?"),
        ("SELECT /* /* a */ secret", "SELECT ..."),
        ("SELECT 'secret", "SELECT ..."),
    ] {
        assert_eq!(masked(sql), wanted);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_string_shows(before in "[a-zä $1,(]{0,9}", noise in r#"['"\\$ä */-]{0,6}"#, style in 0..3_usize) {
        let value = format!("{noise}SECRET");
        let literals = [
            format!("'{}'", value.replace('\'', "''")),
            format!("E'{}'", value.replace('\\', r"\\").replace('\'', r"\'")),
            format!("$q${value}$q$"),
        ];
        let shown = masked(&format!("{before} {}", literals[style]));
        prop_assert!(!shown.contains("SECRET"), "{}", shown);
    }
}
