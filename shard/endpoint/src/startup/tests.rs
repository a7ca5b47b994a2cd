use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

#[test]
fn options_become_settings() {
    let startup = Startup::parse(
        0x3_0002,
        b"user\0a\0TimeZone\0UTC\0options\0-c a=1\\ 2  --work-mem=3 -ctimezone=x -c synapse.pool=session\0\0",
    )
    .unwrap();
    assert_eq!(
        Vec::from_iter(startup.settings.iter()),
        [("a", &b"1 2"[..]), ("timezone", b"UTC"), ("work_mem", b"3")]
    );
    assert_eq!(
        (startup.database.as_str(), startup.pooling, startup.negotiation[0]),
        ("a", Some(Pooling::Session), b'v')
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// In session pooling the settings go into a startup message again.
    #[test]
    fn no_setting_can_end_a_startup_message_or_ask_for_replication(body in "(options\0|-c|--|=|\\\\| |\0|é|Replication|_pq_\\.){0,12}") {
        let startup = Startup::parse(0x3_0000, body.as_bytes()).unwrap_or_default();
        for (name, value) in startup.settings.iter().chain(startup.at_start.iter()) {
            prop_assert!(!name.is_empty() && name != "replication" && !name.contains('\0') && !value.contains(&0));
        }
    }
}
