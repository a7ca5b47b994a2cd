//! How long certificates are valid, and when they are replaced.

use std::str::FromStr;
use std::time::{Duration, SystemTime};

use rustls_pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{CLOCK_SLACK, Flaw};

const DAY: u64 = 24 * 3600;
/// The earliest warning before a certificate expires. Two people on holiday do not miss it.
const WARNING_MAX: Duration = Duration::from_secs(30 * DAY);

/// For how long new certificates are valid: from one hour to 100 years.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValidFor(Duration);

impl ValidFor {
    /// The default for a node: two years.
    pub const NODE: ValidFor = ValidFor(Duration::from_secs(730 * DAY));
    /// The default for an authority: ten years.
    pub const AUTHORITY: ValidFor = ValidFor(Duration::from_secs(3650 * DAY));
    /// The longest time: 100 years.
    pub const MAX: ValidFor = ValidFor(Duration::from_secs(36_525 * DAY));
    /// A renewal has a third of this time, in which a node can restart.
    const MIN: ValidFor = ValidFor(Duration::from_secs(3600));

    /// The time itself.
    #[must_use]
    pub const fn duration(self) -> Duration {
        self.0
    }
}

/// The text is not a time for which a certificate can be valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid validity {0:?}: expected a time from \"1h\" to \"100years\", like \"90d\"")]
pub struct InvalidValidity(String);

impl FromStr for ValidFor {
    type Err = InvalidValidity;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let valid = humantime::parse_duration(text).ok().map(ValidFor);
        valid
            .filter(|valid| (ValidFor::MIN..=ValidFor::MAX).contains(valid))
            .ok_or_else(|| InvalidValidity(text.to_owned()))
    }
}

/// What a certificate says of its own time. Renewals and warnings follow from that, so nodes with different settings
/// agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetime {
    /// When it expires.
    pub expires: SystemTime,
    /// For how long it was issued.
    pub validity: Duration,
}

impl Lifetime {
    pub(crate) fn of(der: &CertificateDer<'_>) -> Result<Self, Flaw> {
        let (_, certificate) = X509Certificate::from_der(der)?;
        let period = certificate.validity();
        let [from, to] = [period.not_before.timestamp(), period.not_after.timestamp()]
            .map(|seconds| Duration::from_secs(u64::try_from(seconds).unwrap_or(0)));
        Ok(Lifetime {
            expires: SystemTime::UNIX_EPOCH + to,
            validity: to.saturating_sub(from + CLOCK_SLACK),
        })
    }

    /// Whether it is time to replace the certificate: a third of its life is left.
    #[must_use]
    pub fn is_old(self, now: SystemTime) -> bool {
        now + self.validity / 3 >= self.expires
    }

    /// How long before its end operators are warned. By then it should have been replaced.
    #[must_use]
    pub fn warning(self) -> Duration {
        WARNING_MAX.min(self.validity / 4)
    }
}
