use std::path::PathBuf;

use strum::EnumString;

/// `sslmode`: what to do about TLS on TCP connections. Unix sockets never use it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, EnumString)]
#[strum(serialize_all = "kebab-case")]
pub enum SslMode {
    /// Never.
    Disable,
    /// Only if the server refuses a session without it; the certificate is not checked.
    Allow,
    /// If the server has it and lets the session in; the certificate is not checked. libpq's default, and ours.
    #[default]
    Prefer,
    /// Always. The certificate is not checked, unless there is a root certificate: then as [`SslMode::VerifyCa`] (as
    /// libpq).
    Require,
    /// Always, and the certificate must descend from an authority of `sslrootcert`.
    VerifyCa,
    /// As `VerifyCa`, and the certificate must name the host.
    VerifyFull,
}

/// `sslrootcert`: which authorities to trust.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RootCertificates {
    /// The authorities in this PEM file.
    File(PathBuf),
    /// `system`: the operating system's bundle (`SSL_CERT_FILE`, or where distributions keep it).
    System,
}

/// `channel_binding`: whether SCRAM must be bound to the TLS channel, which rules out a man in the middle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, EnumString)]
#[strum(serialize_all = "kebab-case")]
pub enum ChannelBinding {
    /// Never.
    Disable,
    /// When TLS and the server allow it.
    #[default]
    Prefer,
    /// Always: without it the login fails.
    Require,
}

/// `sslnegotiation`: how TLS begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, EnumString)]
#[strum(serialize_all = "kebab-case")]
pub enum SslNegotiation {
    /// The client first asks the server whether it has TLS.
    #[default]
    Postgres,
    /// TLS begins at once, without that question; PostgreSQL 17 and later.
    Direct,
}

/// `target_session_attrs`: which of several servers is acceptable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, EnumString)]
#[strum(serialize_all = "kebab-case")]
pub enum TargetSession {
    /// The first that accepts the session.
    #[default]
    Any,
    /// One whose transactions may write.
    ReadWrite,
    /// One whose transactions may not.
    ReadOnly,
    /// One that is no standby.
    Primary,
    /// One that is a standby.
    Standby,
}

/// `sslcertmode`: whether to send a client certificate to a server that asks for one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, EnumString)]
pub(crate) enum ClientCertificate {
    /// Never, even if there is one.
    #[strum(serialize = "disable")]
    Withheld,
    /// If there is one.
    #[default]
    #[strum(serialize = "allow")]
    Shown,
}
