//! Each version of PostgreSQL puts a key into the shard that this crate computes.
#![cfg(test)]

use synapse_shard_map::Key;
use synapse_wal_testing::Server;
use synapse_wal_xlog::Version;

/// Texts have each length up to several blocks of the hash, and bytes above 127 at each place.
const KEYS: &str = r"WITH random AS (SELECT n, md5(n::text) AS hex, ('x' || md5(n::text))::bit(64)::int8 >> n % 64 AS i FROM generate_series(0, 999) n)
    SELECT concat_ws(' ', kind, hash & 255, key || '.') FROM random, LATERAL (SELECT left(translate(hex || hex, 'ab', 'é語'), n % 60)) t (t),
    LATERAL (VALUES ('integer', i::text, hashint8extended(i, 1)), ('integer', (i >> 32)::text, hashint4extended((i >> 32)::int4, 1)),
                    ('integer', (i >> 48)::text, hashint2extended((i >> 48)::int2, 1)),
                    ('text', t, hashtextextended(t, 1)), ('uuid', hex, uuid_hash_extended(hex::uuid, 1))) v (kind, key, hash)";

#[test]
fn a_key_has_the_shard_that_each_server_gives_it() {
    for version in Version::ALL {
        let lines = Server::start(version, 16).psql(KEYS);
        assert_eq!(lines.len(), 5000);
        for line in lines {
            let [kind, shard, text] = Vec::from_iter(line.trim_end_matches('.').split(' '))
                .try_into()
                .unwrap();
            let key = match kind {
                "integer" => Key::Integer(text.parse().unwrap()),
                "uuid" => Key::Uuid(u128::from_str_radix(text, 16).unwrap().to_be_bytes()),
                _ => Key::Text(text.as_bytes()),
            };
            assert_eq!(key.shard().to_string(), shard, "{version:?}: {line}");
        }
    }
}
