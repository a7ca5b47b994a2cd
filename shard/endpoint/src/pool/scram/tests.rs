use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
use postgres_protocol::password::scram_sha_256;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn signs_in(password: &[u8], mechanism: &str, binding: ChannelBinding) -> Option<()> {
    let (mut client, secret) = (
        ScramSha256::new(password, binding),
        Secret::parse(&scram_sha_256(b"right"))?,
    );
    let server = Verifying::new(secret, mechanism, str::from_utf8(client.message()).ok()?, Some(b"ours"))?;
    client.update(server.challenge.as_bytes()).unwrap();
    client
        .finish(server.verify(str::from_utf8(client.message()).ok()?)?.1.as_bytes())
        .unwrap();
    Some(())
}

#[test]
fn only_the_right_password_on_the_right_channel_signs_in() {
    let bound = |to: &[u8]| ChannelBinding::tls_server_end_point(to.to_vec());
    assert!(signs_in(b"right", MECHANISM, ChannelBinding::unsupported()).is_some());
    assert!(signs_in(b"right", BOUND, bound(b"ours")).is_some());
    assert!(signs_in(b"wrong", BOUND, bound(b"ours")).is_none());
    assert!(signs_in(b"right", BOUND, bound(b"another")).is_none());
    assert!(signs_in(b"right", MECHANISM, ChannelBinding::unrequested()).is_none());
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_made_up_proof_signs_in(first in "[ny],,n=.?,r=.{0,4}", proof in prop::collection::vec(any::<u8>(), 0..40)) {
        if let Some(server) = Verifying::new(Secret::mock(b"", "a"), MECHANISM, &first, None) {
            let last = format!("{},p={}", server.last, BASE64.encode(proof));
            prop_assert!(server.verify(&last).is_none());
        }
    }
}
