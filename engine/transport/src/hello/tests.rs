use super::*;

fn hello(cluster: &str, node: &str) -> Hello {
    Hello {
        software: "0.1.0".to_owned(),
        protocols: PROTOCOLS,
        cluster: cluster.parse().unwrap(),
        cell: CellName::MAIN,
        node: node.parse().unwrap(),
        incarnation: Incarnation(7),
        pg_major: 15,
    }
}

fn certificate(cluster: &str, node: &str) -> PeerName {
    PeerName {
        cluster: cluster.parse().unwrap(),
        node: node.parse().unwrap(),
    }
}

#[test]
fn hello_survives_the_wire() {
    let sent = hello("prod-1", "n1");
    assert_eq!(Hello::decode(&sent.encode()).unwrap(), sent);
}

#[test]
fn a_cell_follows_what_nodes_of_main_send() {
    let of_main = hello("c", "n1");
    let sent = Hello {
        cell: "b".parse().unwrap(),
        ..of_main.clone()
    };
    let with = |rest: &[u8]| [&of_main.encode()[..], rest].concat();
    assert_eq!(sent.encode(), with(b"\x01b"));
    assert_eq!(Hello::decode(&sent.encode()), Ok(sent));
    for rest in [&b"\x04main"[..], b"\x01b\0", b"\x02b", b"\x01B"] {
        assert!(matches!(Hello::decode(&with(rest)), Err(Refusal::Malformed(_))));
    }
}

#[test]
fn another_version_is_told_apart_before_anything_else_is_read() {
    let mut bytes = hello("c", "n1").encode().to_vec();
    bytes[8..10].copy_from_slice(&9u16.to_le_bytes());
    bytes.truncate(10);
    assert_eq!(Hello::decode(&bytes), Err(Refusal::Version { ours: 2, theirs: 9 }));
}

/// What a node of the first release sends, byte for byte, and what it accepts from us.
#[test]
fn a_node_of_the_first_release_links_in_its_own_version() {
    let body = b"\x050.1.0\x01c\x02n1\x07\x0f";
    let released = [&b"SYNAPSE\0\x01\0"[..], body].concat();
    let old = Hello::decode(&released).unwrap();
    let expected = Hello {
        protocols: "1-1".parse().unwrap(),
        ..hello("c", "n1")
    };
    assert_eq!((old.protocols.common(PROTOCOLS), old), (Some(1), expected));
    // It reads the version, and of the rest only that it is complete.
    let ours = hello("c", "n1").encode();
    assert_eq!(ours[..10], released[..10]);
    assert_eq!(ours[10..], *b"\x130.1.0+protocols.1-2\x01c\x02n1\x07\x0f".as_slice());
}

#[test]
fn a_link_speaks_the_highest_version_that_both_know() {
    let common = |theirs: &str| PROTOCOLS.common(theirs.parse().unwrap());
    assert_eq!(
        ["1-1", "1-2", "2-5", "3-5"].map(common),
        [Some(1), Some(2), Some(2), None]
    );
    for wrong in ["", "2", "2-1", "a-b", "1-99999"] {
        assert!(wrong.parse::<Protocols>().is_err(), "{wrong}");
    }
}

#[test]
fn malformed_hellos_are_refused_as_bugs() {
    let good = hello("c", "n1").encode().to_vec();
    let mut wrong_magic = good.clone();
    wrong_magic[0] = b'X';
    let trailing = [good.as_slice(), b"x"].concat();
    for bytes in [&b""[..], &good[..9], &good[..good.len() - 1], &wrong_magic, &trailing] {
        assert_eq!(Hello::decode(bytes).unwrap_err().class(), ErrorClass::Bug, "{bytes:?}");
    }
}

#[test]
fn only_another_node_of_the_cluster_under_its_own_certificate_is_admitted() {
    let ours = hello("c", "n1");
    let admit = |cluster, node, cert| ours.admit(&hello(cluster, node), &cert);
    assert_eq!(admit("c", "n2", certificate("c", "n2")), Ok(()));
    assert_eq!(
        admit("c", "n1", certificate("c", "n1")),
        Err(Refusal::SameNode("n1".parse().unwrap()))
    );
    assert!(matches!(
        admit("d", "n2", certificate("c", "n2")),
        Err(Refusal::OtherCluster { .. })
    ));
    for cert in [certificate("c", "n3"), certificate("d", "n2")] {
        assert!(matches!(
            admit("c", "n2", cert),
            Err(Refusal::CertificateMismatch { .. })
        ));
    }
}

#[test]
fn a_refusal_reaches_the_peer_with_class_and_text() {
    let refusal = Refusal::SameNode("n1".parse().unwrap());
    let Error::RefusedByPeer { class, text } = refused_by_peer(&refusal.encode()) else {
        panic!("not a refusal")
    };
    assert_eq!((class, text), (ErrorClass::Definite, refusal.to_string()));
    assert!(matches!(refused_by_peer(b"\xff"), Error::Violation(_)));
}

#[test]
fn a_peers_text_is_one_printable_line_of_bounded_length() {
    assert_eq!(clip("a\nb\u{1b}[1m", 100), "a b [1m");
    assert_eq!(clip("aéé", 4), "aé");
}
