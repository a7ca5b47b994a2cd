use std::str::FromStr;
use std::time::Duration;

use super::modes::ClientCertificate;
use super::values::Values;
use super::{ChannelBinding, Endpoint, Password, RootCertificates, SslMode, SslNegotiation, TargetSession, endpoint};
use crate::error::Error;

const SSL_MODES: &str = "disable, allow, prefer, require, verify-ca or verify-full";
const TARGETS: &str = "any, read-write, read-only, primary or standby (prefer-standby is not supported)";
const CERTIFICATE_MODES: &str = "disable or allow (require is not supported; clientcert in pg_hba.conf demands one)";

/// The values of the keywords, parsed.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) password: Option<Password>,
    pub(super) target: TargetSession,
    pub(super) connect_timeout: Option<Duration>,
    pub(super) keepalive: Option<Keepalive>,
    pub(super) tcp_user_timeout: Option<Duration>,
    pub(super) ssl_mode: SslMode,
    pub(super) ssl_negotiation: SslNegotiation,
    pub(super) ssl_root_certificates: Option<RootCertificates>,
    pub(super) ssl_client_certificate: ClientCertificate,
    pub(super) ssl_versions: SslVersions,
    pub(super) channel_binding: ChannelBinding,
}

/// When the operating system checks whether the other end of an idle connection is still there. Where a value is
/// absent, the system's own applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keepalive {
    /// How long the connection is idle before the first probe.
    pub idle: Option<Duration>,
    /// How long the system waits for an answer before the next probe.
    pub interval: Option<Duration>,
    /// How many probes without an answer mean that the other end is gone.
    pub count: Option<u32>,
}

/// The versions of TLS that `ssl_min_protocol_version` and `ssl_max_protocol_version` allow, of those that this client
/// supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SslVersions {
    Both,
    Only12,
    Only13,
}

impl Settings {
    /// Parses the values, and checks that they fit together.
    pub(super) fn of(values: &Values) -> Result<Self, Error> {
        let roots = values.get("sslrootcert").map(|text| match text {
            "system" => RootCertificates::System,
            _ => RootCertificates::File(text.into()),
        });
        let mode = match (values.get("sslmode"), &roots) {
            // As libpq: the system's authorities sign for anybody, so the name must be checked.
            (None, Some(RootCertificates::System)) => SslMode::VerifyFull,
            _ => word(values, "sslmode", SSL_MODES)?,
        };
        let settings = Settings {
            endpoints: endpoint::of(values)?,
            password: values.get("password").map(|text| Password::new(text.to_owned())),
            target: word(values, "target_session_attrs", TARGETS)?,
            // 0 and less mean no limit in libpq.
            connect_timeout: positive(values, "connect_timeout")?.map(|s| Duration::from_secs(s.into())),
            keepalive: keepalive(values)?,
            tcp_user_timeout: positive(values, "tcp_user_timeout")?.map(|ms| Duration::from_millis(ms.into())),
            ssl_mode: mode,
            ssl_negotiation: word(values, "sslnegotiation", "postgres or direct")?,
            ssl_root_certificates: roots,
            ssl_client_certificate: word(values, "sslcertmode", CERTIFICATE_MODES)?,
            ssl_versions: ssl_versions(values)?,
            channel_binding: word(values, "channel_binding", "disable, prefer or require")?,
        };
        settings.check()?;
        refuse_what_is_not_spoken(values)?;
        Ok(settings)
    }

    fn check(&self) -> Result<(), Error> {
        let wrong = |keyword, expected| Err(Error::DsnValue { keyword, expected });
        if self.ssl_root_certificates == Some(RootCertificates::System) && self.ssl_mode != SslMode::VerifyFull {
            return wrong("sslrootcert", "sslmode=verify-full beside system");
        }
        let is_weak = matches!(self.ssl_mode, SslMode::Disable | SslMode::Allow | SslMode::Prefer);
        if self.ssl_negotiation == SslNegotiation::Direct && is_weak {
            return wrong(
                "sslnegotiation",
                "sslmode=require, verify-ca or verify-full beside direct",
            );
        }
        Ok(())
    }
}

/// Refuses values that this client does not support, of keywords that have other values which it does support.
fn refuse_what_is_not_spoken(values: &Values) -> Result<(), Error> {
    let refused = |keyword, instead| Err(Error::DsnUnsupported { keyword, instead });
    let wrong = |keyword, expected| Err(Error::DsnValue { keyword, expected });
    match values.get("gssencmode") {
        None | Some("disable" | "prefer") => {}
        Some("require") => return refused("gssencmode=require", "encrypt with sslmode=verify-full"),
        Some(_) => return wrong("gssencmode", "disable or prefer"),
    }
    match values.get("load_balance_hosts") {
        None | Some("disable") => {}
        Some("random") => return refused("load_balance_hosts=random", "name the hosts in the order to try them"),
        Some(_) => return wrong("load_balance_hosts", "disable"),
    }
    match values.get("min_protocol_version") {
        None | Some("3.0") => {}
        Some(_) => {
            return refused(
                "min_protocol_version",
                "version 3.0 is spoken, which every server understands",
            );
        }
    }
    match values.get("max_protocol_version") {
        None | Some("3.0" | "3.2" | "latest") => Ok(()),
        Some(_) => wrong("max_protocol_version", "3.0, 3.2 or latest"),
    }
}

fn keepalive(values: &Values) -> Result<Option<Keepalive>, Error> {
    let keepalive = Keepalive {
        idle: positive(values, "keepalives_idle")?.map(|s| Duration::from_secs(s.into())),
        interval: positive(values, "keepalives_interval")?.map(|s| Duration::from_secs(s.into())),
        count: positive(values, "keepalives_count")?,
    };
    let is_on = integer(values, "keepalives")? != Some(0);
    Ok(is_on.then_some(keepalive))
}

/// Reads one of a few words, which `expected` lists. An absent or empty value is the default.
fn word<T: FromStr + Default>(values: &Values, keyword: &'static str, expected: &'static str) -> Result<T, Error> {
    let word = values.get(keyword).map_or(Ok(T::default()), str::parse);
    word.map_err(|_| Error::DsnValue { keyword, expected })
}

/// A number above zero; `None` for others, since in libpq zero and less mean the default.
fn positive(values: &Values, keyword: &'static str) -> Result<Option<u32>, Error> {
    let number = integer(values, keyword)?;
    Ok(number
        .and_then(|number| u32::try_from(number).ok())
        .filter(|number| *number != 0))
}

/// Reads a whole number. Spaces around it are allowed, as in libpq.
fn integer(values: &Values, keyword: &'static str) -> Result<Option<i32>, Error> {
    let parse = |text: &str| text.trim().parse();
    values.get(keyword).map(parse).transpose().map_err(|_| Error::DsnValue {
        keyword,
        expected: "a whole number",
    })
}

/// The versions of TLS within the bounds, of those that this client supports.
fn ssl_versions(values: &Values) -> Result<SslVersions, Error> {
    const NAMES: [&str; 4] = ["tlsv1", "tlsv1.1", "tlsv1.2", "tlsv1.3"];
    let bound = |keyword, default| {
        let Some(text) = values.get(keyword) else {
            return Ok(default);
        };
        let found = NAMES.iter().position(|name| name.eq_ignore_ascii_case(text));
        found.ok_or(Error::DsnValue {
            keyword,
            expected: "TLSv1, TLSv1.1, TLSv1.2 or TLSv1.3",
        })
    };
    match (
        bound("ssl_min_protocol_version", 2)?,
        bound("ssl_max_protocol_version", 3)?,
    ) {
        (..=2, 3) => Ok(SslVersions::Both),
        (..=2, 2) => Ok(SslVersions::Only12),
        (3, 3) => Ok(SslVersions::Only13),
        _ => Err(Error::DsnValue {
            keyword: "ssl_max_protocol_version",
            expected: "TLSv1.2 or TLSv1.3, and no less than ssl_min_protocol_version",
        }),
    }
}
