//! Nodes that have no certificate yet.

use super::*;
use crate::Trust;
use crate::cert::{Authority, Request};

const LIMIT: Duration = Duration::from_secs(10);

async fn applicant(acceptor: &mut Acceptor) -> Applicant {
    match acceptor.accept().await.unwrap() {
        Some(Accepted::Applicant(applicant)) => *applicant,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_node_without_a_certificate_gets_one_and_links_with_it() {
    let (world, shutdown) = (World::new("c"), CancellationToken::new());
    let endpoint = world.endpoint("n1", Options::default(), &shutdown);
    let mut acceptor = Acceptor::bind(ANYWHERE, endpoint).await.unwrap();
    let address = acceptor.address().unwrap();
    let authority = Authority::read(world.ca()).unwrap();
    let (pin, cluster) = authority.identify().unwrap();

    let request = Request::new().unwrap();
    let asking = apply(address, cluster, vec![pin], request.der.clone().into(), LIMIT);
    let answering = async {
        let applicant = applicant(&mut acceptor).await;
        assert!(applicant.holder.is_none());
        let name = PeerName {
            cluster: "c".parse().unwrap(),
            node: "n9".parse().unwrap(),
        };
        let certificate = authority
            .certify(&name, &applicant.application, ValidFor::NODE)
            .unwrap();
        applicant.answer(certificate.into()).await;
    };
    let (answer, ()) = tokio::join!(asking, answering);

    let issued = Issued::at(world.ca().join("issued"));
    let certificate = std::str::from_utf8(&answer.unwrap()).unwrap().to_owned();
    issued.store(&request, &certificate).unwrap();
    let trust = Trust {
        authorities: vec![authority.certificate],
        ..Trust::default()
    };
    issued.trust(&trust).unwrap();
    let keys = Arc::new(Keys::load(None, issued).unwrap());
    let dialer = Endpoint::new(world.hello("n9"), keys, Options::default(), shutdown).unwrap();
    let (link, accepted) = tokio::join!(dialer.dial(address), accepted(&mut acceptor));
    assert_eq!(link.unwrap().peer.node.as_str(), "n1");
    assert_eq!(accepted.unwrap().peer.node.as_str(), "n9");
}

#[tokio::test]
async fn an_applicant_tells_its_secret_to_no_stranger() {
    let (world, other) = (World::new("c"), World::new("c"));
    let endpoint = other.endpoint("n1", Options::default(), &CancellationToken::new());
    let mut acceptor = Acceptor::bind(ANYWHERE, endpoint).await.unwrap();
    let address = acceptor.address().unwrap();
    let pin = |world: &World| Authority::read(world.ca()).unwrap().identify().unwrap().0;
    // The second time the authority is the right one, but the cluster is another.
    for (cluster, pin) in [("c", pin(&world)), ("d", pin(&other))] {
        let asking = apply(
            address,
            cluster.parse().unwrap(),
            vec![pin],
            Bytes::from_static(b"secret"),
            LIMIT,
        );
        let (asked, heard) = tokio::join!(asking, acceptor.accept());
        assert!(matches!(asked, Err(Error::Tls(_))), "{asked:?}");
        assert!(matches!(heard, Ok(Some(Accepted::Refused { .. }))), "{heard:?}");
    }
}

#[tokio::test]
async fn an_endpoint_applies_under_its_certificate_until_that_is_revoked() {
    let world = World::new("c");
    let (own, held) = (keys(world.files("n1")), world.material("e1"));
    let shutdown = CancellationToken::new();
    let endpoint = Endpoint::new(world.hello("n1"), Arc::clone(&own), Options::default(), shutdown);
    let mut acceptor = Acceptor::bind(ANYWHERE, endpoint.unwrap()).await.unwrap();
    let address = acceptor.address().unwrap().to_string();
    let answering = async {
        let applicant = applicant(&mut acceptor).await;
        let holder = applicant.holder.clone().unwrap();
        applicant.answer(bytes(3)).await;
        holder
    };
    let (answer, holder) = tokio::join!(apply_again(&address, &held, bytes(9), LIMIT), answering);
    assert_eq!(answer.unwrap().len(), 3);
    assert_eq!((&holder.name, holder.shown), (held.name(), held.shown()));

    let trust = Trust {
        revoked: [held.shown().certificate].into(),
        ..Trust::default()
    };
    own.follow(trust).unwrap();
    let (asked, heard) = tokio::join!(apply_again(&address, &held, bytes(9), LIMIT), acceptor.accept());
    assert!(asked.is_err());
    assert!(matches!(heard, Ok(Some(Accepted::Refused { .. }))), "{heard:?}");
}

#[tokio::test]
async fn an_application_is_small() {
    let world = World::new("c");
    let asking = apply(
        ANYWHERE,
        world.cluster.parse().unwrap(),
        Vec::new(),
        bytes(17 << 10),
        LIMIT,
    );
    assert!(matches!(asking.await, Err(Error::TooLarge { .. })));
}
