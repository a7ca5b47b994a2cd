use super::*;

fn id(n: u8) -> Fingerprint {
    Fingerprint([n; 32])
}

/// The first certificate of `e1`, by authority 1.
fn first() -> EndpointCertificate {
    EndpointCertificate {
        endpoint: "e1".parse().unwrap(),
        certificate: id(11),
        authority: id(1),
        expires_at: 100,
        replaces: None,
        is_shown: true,
    }
}

#[test]
fn a_new_authority_waits_until_the_endpoint_has_shown_its_next_certificate() {
    let mut state = State::default();
    let mut second = EndpointCertificate {
        certificate: id(12),
        authority: id(2),
        expires_at: 200,
        replaces: Some(id(11)),
        is_shown: false,
        ..first()
    };
    state.apply(&first().record());
    state.apply(&second.record());
    assert_eq!(state.endpoints().in_use(), [first()]);
    assert_eq!(state.endpoints().lacking(id(2), 99), BTreeSet::from([first().endpoint]));
    assert!(state.endpoints().lacking(id(2), 100).is_empty(), "it has expired");
    assert!(state.endpoints().obsolete(100).is_empty(), "it can still be revoked");

    second.is_shown = true;
    state.apply(&second.record());
    assert_eq!(state.endpoints().in_use(), [second]);
    assert_eq!(state.endpoints().renewed(), [(id(11), id(12))]);
    assert!(state.endpoints().lacking(id(2), 99).is_empty());
    assert!(state.endpoints().obsolete(99).is_empty());
    assert_eq!(state.endpoints().obsolete(100), [first()]);
    state.apply(&first().forget());
    assert_eq!(state.endpoints().all, [second]);
}

#[test]
fn nobody_waits_for_a_revoked_endpoint() {
    let mut state = State::default();
    state.apply(&first().record());
    state.apply(&Command::Revoke {
        certificate: id(11),
        expires_at: 100,
    });
    assert!(state.endpoints().lacking(id(2), 0).is_empty());
}

/// Clusters have stored this text.
#[test]
fn a_record_is_a_setting_that_members_of_all_versions_keep() {
    let (certificate, authority) = ("0b".repeat(32), "01".repeat(32));
    let golden = Command::Set {
        name: format!("endpoint-certificate/{certificate}"),
        value: Some(format!(
            r#"{{"endpoint":"e1","certificate":"{certificate}","authority":"{authority}","expires_at":100,"replaces":null,"is_shown":true}}"#
        )),
    };
    assert_eq!(first().record(), golden);
}
