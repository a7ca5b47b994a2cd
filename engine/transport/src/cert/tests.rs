use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::*;

fn authority(cluster: &str) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    init_ca(directory.path(), &cluster.parse().unwrap(), ValidFor::AUTHORITY).unwrap();
    directory
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn a_certificate_speaks_for_the_authoritys_cluster_and_the_node() {
    let ca = authority("prod");
    let out = ca.path().join("n1");
    issue(
        ca.path(),
        &out,
        "n1".parse().unwrap(),
        &["db.example.org".to_owned(), "10.0.0.1".to_owned()],
        ValidFor::NODE,
    )
    .unwrap();
    let der = CertificateDer::from_pem_slice(&fs::read(out.join(NODE_CERTIFICATE)).unwrap()).unwrap();
    assert_eq!(
        PeerName::from_certificate(&der).unwrap().to_string(),
        "synapse://prod/n1"
    );
}

#[test]
fn keys_are_readable_by_their_owner_alone_and_no_temporary_file_stays() {
    let ca = authority("prod");
    let out = ca.path().join("n1");
    issue(ca.path(), &out, "n1".parse().unwrap(), &[], ValidFor::NODE).unwrap();
    assert_eq!(mode(&ca.path().join(CA_KEY)), 0o600);
    assert_eq!(mode(&out.join(NODE_KEY)), 0o600);
    let mut names: Vec<_> = fs::read_dir(&out).unwrap().map(|e| e.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, [NODE_CERTIFICATE, NODE_KEY]);
}

#[test]
fn nothing_is_ever_overwritten() {
    let ca = authority("prod");
    let before = fs::read(ca.path().join(CA_KEY)).unwrap();
    let error = init_ca(ca.path(), &"prod".parse().unwrap(), ValidFor::AUTHORITY).unwrap_err();
    assert!(
        matches!(&error, Error::Exists { .. }) && error.to_string().contains("hint:"),
        "{error}"
    );
    assert_eq!(fs::read(ca.path().join(CA_KEY)).unwrap(), before);
    let out = ca.path().join("n1");
    issue(ca.path(), &out, "n1".parse().unwrap(), &[], ValidFor::NODE).unwrap();
    fs::remove_file(out.join(NODE_CERTIFICATE)).unwrap();
    assert!(matches!(
        issue(ca.path(), &out, "n1".parse().unwrap(), &[], ValidFor::NODE),
        Err(Error::Exists { .. })
    ));
    let racing = files::write_new(ca.path(), CA_KEY, "other", Secrecy::Private);
    assert!(matches!(racing, Err(Error::Exists { .. })));
    assert_eq!(fs::read(ca.path().join(CA_KEY)).unwrap(), before);
}

#[test]
fn issuing_needs_an_authority_of_ours_and_valid_names() {
    let empty = tempfile::tempdir().unwrap();
    let out = empty.path().join("n1");
    let node: NodeId = "n1".parse().unwrap();
    assert!(matches!(
        issue(empty.path(), &out, node, &[], ValidFor::NODE),
        Err(Error::File { action: "read", .. })
    ));
    let ca = authority("prod");
    issue(ca.path(), &out, node, &[], ValidFor::NODE).unwrap();
    // A node's certificate in the place of the authority's names a node and not a cluster.
    fs::copy(out.join(NODE_CERTIFICATE), empty.path().join(CA_CERTIFICATE)).unwrap();
    fs::copy(out.join(NODE_KEY), empty.path().join(CA_KEY)).unwrap();
    assert!(matches!(
        issue(empty.path(), &empty.path().join("n2"), node, &[], ValidFor::NODE),
        Err(Error::Certificate { .. })
    ));
    assert!(matches!(
        issue(
            ca.path(),
            &ca.path().join("n3"),
            node,
            &["ü".to_owned()],
            ValidFor::NODE
        ),
        Err(Error::Certificate { .. })
    ));
}

#[test]
fn cluster_names_fit_into_a_uri() {
    for good in ["c", "prod-1", "a_b", &"x".repeat(63)] {
        assert_eq!(good.parse::<ClusterName>().unwrap().as_str(), good);
    }
    for bad in ["", "A", "a/b", "a b", "é", &"x".repeat(64)] {
        assert!(bad.parse::<ClusterName>().is_err(), "{bad:?}");
    }
}

#[test]
fn a_certificate_is_replaced_when_a_third_of_its_own_life_is_left() {
    let authority = Authority::new(&"c".parse().unwrap(), "5d".parse().unwrap()).unwrap();
    let hours = |count: u64| Duration::from_secs(count * 3600);
    assert_eq!(describe(&authority.certificate).unwrap().1.validity, hours(120));
    let name = PeerName {
        cluster: "c".parse().unwrap(),
        node: "n1".parse().unwrap(),
    };
    for (valid, renewal, warning) in [("730d", 5840, 720), ("90d", 720, 540), ("12h", 4, 3)] {
        let certificate = authority.certify(&name, &Request::new().unwrap().der, valid.parse().unwrap());
        let (_, lifetime) = describe(&certificate.unwrap()).unwrap();
        assert!(!lifetime.is_old(lifetime.expires - hours(renewal + 1)), "{valid}");
        assert!(lifetime.is_old(lifetime.expires - hours(renewal)), "{valid}");
        assert!(
            lifetime.is_old(lifetime.expires + hours(1)),
            "the cluster was switched off"
        );
        assert_eq!(lifetime.warning(), hours(warning), "{valid}");
    }
}

#[test]
fn a_validity_is_between_an_hour_and_a_century() {
    assert_eq!("100years".parse::<ValidFor>(), Ok(ValidFor::MAX));
    assert!("1h".parse::<ValidFor>().is_ok());
    for bad in ["", "long", "0s", "6m", "101years"] {
        assert!(bad.parse::<ValidFor>().is_err(), "{bad:?}");
    }
}
