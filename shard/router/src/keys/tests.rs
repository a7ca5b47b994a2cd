use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use synapse_shard_map::ShardSet;

use super::*;

const TEXT: u8 = 0;
const BINARY: u8 = 1;

fn read(key_type: KeyType, origin: Origin, (of_type, format): (u32, u8), value: &[u8]) -> Option<ShardSet> {
    let route = Route {
        keys: vec![Key {
            key_type,
            value: Value::Parameter(0),
            origin,
            counts_null: false,
        }],
        ..Route::default()
    };
    let parameter = Parameter {
        value: Some(value),
        is_binary: format == BINARY,
        of_type,
    };
    let values = Values {
        parameters: vec![parameter],
        ..Values::default()
    };
    values.shards(&route).map(ShardSet::from_iter)
}

#[test]
fn only_plain_values_are_hashed() {
    use KeyType::{Integer, Text, Uuid};
    use Origin::{Array, Compared, Inserted};
    let (five, array) = (
        Hashed::Integer(5),
        b"\0\0\0\x01\0\0\0\x01\0\0\0\x15\0\0\0\x02\0\0\0\x01\xff\xff\xff\xff\0\0\0\x02\0\x05",
    );
    let uuid = Hashed::Uuid([0xab; 16]);
    let cases: [(_, _, _, &[u8], &[Hashed<'_>]); 15] = [
        (Integer, Compared, (0, TEXT), b" +05 ", &[five]),
        (Integer, Compared, (NUMERIC, TEXT), b"5", &[five]),
        (Integer, Compared, (21, BINARY), &[0xff, 0xff], &[Hashed::Integer(-1)]),
        (Integer, Inserted, (20_000, BINARY), &[0, 0, 0, 5], &[five]),
        (
            Integer,
            Array,
            (0, TEXT),
            b"{5, NULL,\"6\"}",
            &[five, Hashed::Integer(6)],
        ),
        (Integer, Array, (1005, BINARY), array, &[five]),
        (
            Text,
            Array,
            (0, TEXT),
            b"{ a b ,\" c,\"}",
            &[Hashed::Text(b"a b"), Hashed::Text(b" c,")],
        ),
        (
            Uuid,
            Compared,
            (0, TEXT),
            b"{ABABABAB-abab-abab-abab-abababababab}",
            &[uuid],
        ),
        (Integer, Compared, (0, TEXT), b"0x5", &[]),
        (Integer, Compared, (NUMERIC, TEXT), b"5.0", &[]),
        (Integer, Compared, (701, BINARY), &5_f64.to_be_bytes(), &[]),
        (Integer, Array, (0, TEXT), b"{{5}}", &[]),
        (Text, Array, (0, TEXT), br#"{"a\b"}"#, &[]),
        (Text, Compared, (1042, TEXT), b"a ", &[]),
        (Text, Compared, (25, TEXT), b"\xe4", &[]),
    ];
    for (key_type, origin, form, value, keys) in cases {
        let wanted = (!keys.is_empty()).then(|| keys.iter().map(|it| it.shard()).collect());
        assert_eq!(read(key_type, origin, form, value), wanted, "{}", value.escape_ascii());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_array_has_more_keys_than_bytes(value in "\\{?[\0-\x02\x17\",\\\\ 1{}]{0,40}\\}?", format in TEXT..=BINARY) {
        for key_type in [KeyType::Integer, KeyType::Text, KeyType::Uuid] {
            let shards = read(key_type, Origin::Array, (0, format), value.as_bytes());
            prop_assert!(shards.is_none_or(|it| it.count() < value.len()));
        }
    }
}
