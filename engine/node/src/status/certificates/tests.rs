use synapse_engine_transport::cert::{Lifetime, ValidFor};

use super::*;

const NOW: Duration = Duration::from_secs(1_797_000_000);

fn expiry(node_days: i64, authority_days: i64) -> Expiry {
    let at = |days: i64| {
        let seconds = NOW.as_secs().cast_signed() + days * DAY.cast_signed();
        Lifetime {
            expires: SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.unsigned_abs()),
            validity: ValidFor::NODE.duration(),
        }
    };
    Expiry {
        node: at(node_days),
        authority: at(authority_days),
    }
}

#[test]
fn a_certificate_is_named_before_and_after_it_expires() {
    let now = SystemTime::UNIX_EPOCH + NOW;
    assert_eq!(trouble(expiry(31, 3_000), now), (None, None));
    let (problem, warning) = trouble(expiry(29, 3_000), now);
    assert_eq!(problem, None);
    assert!(
        warning
            .unwrap()
            .starts_with("the certificate of this node expires in 29 days, on 2027-01-0")
    );
    let (problem, warning) = trouble(expiry(-1, 20), now);
    assert!(
        problem
            .unwrap()
            .starts_with("the certificate of this node expired on 2026-12-1")
    );
    assert!(
        warning
            .unwrap()
            .starts_with("the certificate of the cluster's authority expires in 20 days")
    );
    let certificates = Certificates::of(expiry(-1, 20), now);
    assert_eq!(
        certificates.seconds_left,
        [("node", -86_400), ("authority", 20 * 86_400)]
    );
}

#[test]
fn a_short_certificate_is_named_only_when_its_renewal_is_overdue() {
    let now = SystemTime::UNIX_EPOCH + NOW;
    for (days_left, is_named) in [(30, false), (10, false), (7, true)] {
        let mut short = expiry(days_left, 3_000);
        short.node.validity = Duration::from_secs(30 * DAY);
        assert_eq!(trouble(short, now).1.is_some(), is_named, "{days_left}");
    }
}
