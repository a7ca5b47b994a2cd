//! Certificates as PostgreSQL's manual makes them, and certificates that must be refused.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use rustls::client::danger::ServerCertVerifier;
use rustls::{CertificateError, Error};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tempfile::TempDir;

use crate::tls::verify::{ServerCheck, Trust};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn made() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/certificates.sh");
    let status = Command::new("sh").arg(script).current_dir(directory.path()).status();
    assert!(status.unwrap().success(), "openssl is installed");
    directory
}

/// The certificates that a server sends, and the authorities that the client trusts.
struct Case<'a> {
    directory: &'a Path,
    shown: &'a str,
    authorities: &'a [&'a str],
}

impl Case<'_> {
    fn read(&self, file: &str) -> Vec<CertificateDer<'static>> {
        let pem = std::fs::read(self.directory.join(file)).unwrap();
        CertificateDer::pem_slice_iter(&pem).collect::<Result<_, _>>().unwrap()
    }

    fn check_shown(&self, shown: &[CertificateDer<'_>], host: Option<&str>, days: u32) -> Result<(), CertificateError> {
        let authorities = self.authorities.iter().flat_map(|file| self.read(file)).collect();
        let trust = match host {
            Some(_) => Trust::ChainAndName(authorities),
            None => Trust::Chain(authorities),
        };
        let check = ServerCheck::new(trust, crate::tls::provider().signature_verification_algorithms);
        let name = ServerName::try_from(host.unwrap_or("elsewhere")).unwrap();
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        let now = UnixTime::since_unix_epoch(since + days * DAY);
        match check.verify_server_cert(&shown[0], &shown[1..], &name, &[], now) {
            Ok(_) => Ok(()),
            Err(Error::InvalidCertificate(error)) => Err(error),
            Err(error) => panic!("{}: {error}", self.shown),
        }
    }

    /// Checks as `verify-full` does, or without a host as `verify-ca` does, in this many days from now.
    fn check(&self, host: Option<&str>, days: u32) -> Result<(), CertificateError> {
        self.check_shown(&self.read(self.shown), host, days)
    }
}

#[test]
fn certificates_of_the_manual_prove_who_the_server_is() {
    let directory = made();
    let case = |shown, authorities| Case {
        directory: directory.path(),
        shown,
        authorities,
    };
    for case in [
        case("self.crt", &["self.crt"]),
        case("server.crt", &["root.crt"]),
        case("server.crt", &["stranger.crt", "root.crt"]),
        case("chain.crt", &["root.crt"]),
        case("plain.crt", &["root.crt"]),
        case("ca-leaf.crt", &["root.crt"]),
        case("server.crt", &["old-root.crt"]),
        case("plain.crt", &["old-root.crt"]),
    ] {
        let shown = case.shown;
        assert_eq!(case.check(None, 0), Ok(()), "{shown}");
        assert_eq!(case.check(Some("localhost"), 0), Ok(()), "{shown}");
        assert_eq!(case.check(Some("LocalHost"), 0), Ok(()), "{shown}");
        let elsewhere = case.check(Some("elsewhere"), 0);
        let is_named = matches!(&elsewhere, Err(CertificateError::NotValidForNameContext { presented, .. }) if presented == &["localhost"]);
        assert!(is_named, "{shown}: {elsewhere:?}");
        let expired = case.check(None, 366);
        let is_expired = matches!(
            expired,
            Err(CertificateError::Expired | CertificateError::ExpiredContext { .. })
        );
        assert!(is_expired, "{shown}: {expired:?}");
        // One letter of the signed part is changed.
        let mut tampered = case.read(shown);
        let mut bytes = tampered[0].to_vec();
        let at = bytes.windows(9).rposition(|name| name == b"localhost").unwrap();
        bytes[at + 8] = b's';
        tampered[0] = bytes.into();
        let answer = case.check_shown(&tampered, None, 0);
        let is_refused = matches!(
            answer,
            Err(CertificateError::BadSignature | CertificateError::UnknownIssuer)
        );
        assert!(is_refused, "{shown}: {answer:?}");
    }
}

#[test]
fn nobody_vouches_for_what_the_authority_did_not_sign() {
    let directory = made();
    let case = |shown, authorities| Case {
        directory: directory.path(),
        shown,
        authorities,
    };
    for (case, expected) in [
        (case("server.crt", &["self.crt"]), CertificateError::UnknownIssuer),
        // The authority has the same name, and another key.
        (case("server.crt", &["stranger.crt"]), CertificateError::BadSignature),
        (case("chain.crt", &["stranger.crt"]), CertificateError::BadSignature),
        (case("leaf.crt", &["root.crt"]), CertificateError::UnknownIssuer),
        // A server's certificate is no authority, even if the client trusts it.
        (case("by-server.crt", &["server.crt"]), CertificateError::InvalidPurpose),
        (
            case("server.crt", &["bound.crt"]),
            CertificateError::UnhandledCriticalExtension,
        ),
    ] {
        assert_eq!(case.check(None, 0), Err(expected), "{}", case.shown);
    }
    let by_server = case("by-server.crt", &["root.crt"]);
    let shown = [by_server.read("by-server.crt"), by_server.read("server.crt")].concat();
    assert_eq!(
        by_server.check_shown(&shown, None, 0),
        Err(CertificateError::UnknownIssuer)
    );
}

#[test]
fn the_common_name_counts_only_without_an_alternative_name_of_that_kind() {
    let directory = made();
    let case = |shown, authorities| Case {
        directory: directory.path(),
        shown,
        authorities,
    };
    let names = case("names.crt", &["root.crt"]);
    for host in ["db.example.org", "a.wild.org", "10.0.0.1"] {
        assert_eq!(names.check(Some(host), 0), Ok(()), "{host}");
    }
    for host in [
        "localhost",
        "wild.org",
        "a.b.wild.org",
        "10.0.0.2",
        "::1",
        "example.org",
    ] {
        assert!(names.check(Some(host), 0).is_err(), "{host}");
    }
    // This authority has name constraints. They would apply to alternative names, but not to the common name: it is
    // ignored.
    let bound = case("plain.crt", &["bound.crt"]);
    assert_eq!(bound.check(None, 0), Ok(()));
    assert!(bound.check(Some("localhost"), 0).is_err());
}
