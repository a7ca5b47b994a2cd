//! Certificates and authorities that are not accepted any more.

use synapse_engine_identity::Fingerprint;

use super::*;
use crate::Trust;
use crate::cert::Authority;

/// n2 has dialled n1.
struct Linked {
    world: World,
    acceptor: Acceptor,
    dialer: Endpoint,
    /// Those of n1 and n2.
    keys: (Arc<Keys>, Arc<Keys>),
    out: OutgoingLink,
    incoming: IncomingLink,
}

async fn linked() -> Linked {
    let (world, shutdown) = (World::new("c"), CancellationToken::new());
    let endpoint = |node: &str| {
        let issued = Issued::at(world.ca().join("issued").join(node));
        let keys = Arc::new(Keys::load(Some(world.files(node)), issued).unwrap());
        let endpoint = Endpoint::new(
            world.hello(node),
            Arc::clone(&keys),
            Options::default(),
            shutdown.clone(),
        );
        (keys, endpoint.unwrap())
    };
    let ((first, listener), (second, dialer)) = (endpoint("n1"), endpoint("n2"));
    let mut acceptor = Acceptor::bind(ANYWHERE, listener).await.unwrap();
    let address = acceptor.address().unwrap();
    let (out, incoming) = tokio::join!(dialer.dial(address), accepted(&mut acceptor));
    Linked {
        world,
        acceptor,
        dialer,
        keys: (first, second),
        out: out.unwrap(),
        incoming: incoming.unwrap(),
    }
}

#[tokio::test]
async fn a_revoked_certificate_ends_its_links_until_the_node_has_another() {
    let Linked {
        world,
        mut acceptor,
        dialer,
        keys,
        mut out,
        incoming,
    } = linked().await;
    let revoked = keys.1.current().shown().certificate;
    let trust = Trust {
        revoked: [revoked].into(),
        ..Trust::default()
    };
    keys.0.follow(trust).unwrap();
    assert!(matches!(
        closed(&incoming.sender.handle).await.root(),
        Error::Refused(_)
    ));
    let error = out.events.recv().await.unwrap_err();
    assert!(matches!(error.root(), Error::RefusedByPeer { .. }), "{error}");

    let address = acceptor.address().unwrap();
    let (refused, _) = tokio::join!(dialer.dial(address), accepted(&mut acceptor));
    assert!(refused.is_err());
    assert_eq!(
        *keys.1.called_revoked().borrow(),
        Some(revoked),
        "it knows that it needs another"
    );

    let name = keys.1.current().name().clone();
    let authority = Authority::read(world.ca()).unwrap();
    keys.1.issued().renew(&name, &authority, ValidFor::NODE).unwrap();
    keys.1.reload().unwrap();
    let (again, accepted) = tokio::join!(dialer.dial(address), accepted(&mut acceptor));
    assert!(again.is_ok() && accepted.is_ok());
}

#[tokio::test]
async fn links_of_known_nodes_outlive_their_authority() {
    for is_known in [true, false] {
        let Linked {
            keys,
            mut out,
            incoming,
            world,
            ..
        } = linked().await;
        let shown = keys.1.current().shown();
        let next = Authority::new(&"c".parse().unwrap(), ValidFor::AUTHORITY).unwrap();
        let trust = Trust {
            authorities: vec![next.certificate.clone()],
            retired: shown.authority.into_iter().collect(),
            known: [shown.certificate].into_iter().filter(|_| is_known).collect(),
            ..Trust::default()
        };
        keys.0.follow(trust).unwrap();
        if is_known {
            incoming.sender.send_block(bytes(9)).await.unwrap();
            assert_eq!(next_block(&mut out).await.len(), 9);
        } else {
            assert!(matches!(
                closed(&incoming.sender.handle).await.root(),
                Error::Refused(_)
            ));
        }
        let trusted: Vec<_> = keys.0.current().authorities().collect();
        assert_eq!(trusted, [next.identify().unwrap().0], "{:?}", world.ca());
    }
}

#[tokio::test]
async fn a_connection_shares_the_fate_of_the_certificates_that_have_replaced_its_own() {
    let world = World::new("c");
    let (own, shown) = (keys(world.files("n1")), world.material("n2").shown());
    let (second, third) = (Fingerprint([2; 32]), Fingerprint([3; 32]));
    let mut rejected = std::pin::pin!(own.until_rejected(shown));
    for (old, new, is_revoked) in [
        (shown.certificate, second, false),
        (second, third, false),
        (second, third, true),
    ] {
        let trust = Trust {
            renewed: [(old, new)].into(),
            revoked: [new].into_iter().filter(|_| is_revoked).collect(),
            ..Trust::default()
        };
        own.follow(trust).unwrap();
        let ended = tokio::time::timeout(Duration::ZERO, rejected.as_mut()).await;
        assert_eq!(ended.is_ok(), is_revoked);
    }
}

#[test]
fn an_authority_with_the_key_of_another_is_refused() {
    let [one, other] =
        ["c", "c"].map(|cluster| Authority::new(&cluster.parse().unwrap(), ValidFor::AUTHORITY).unwrap());
    let mixed = Authority {
        key: other.key,
        ..one.clone()
    };
    assert!(one.identify().is_ok());
    assert!(
        mixed
            .identify()
            .unwrap_err()
            .to_string()
            .contains("belongs to another certificate")
    );
}
