//! Tests TLS and other settings from the environment.

use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use rustls::ServerConfig;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use synapse_backup_testing::ENVIRONMENT;

use super::server::{GOOD, Server, Setting};
use crate::{Created, Error, ErrorClass, Failure, Options, Store};

const CLIENT: &str = "SYNAPSE_TEST_STORE_CLIENT";

async fn use_store(url: &str) -> Result<(), Error> {
    let store = Store::open(&url.parse()?, Options::default()).await?;
    let bytes = Bytes::from_static(b"over TLS");
    assert_eq!(store.create("a", bytes.clone()).await?, Created::New);
    assert_eq!(store.get("a").await?, bytes);
    Ok(())
}

#[tokio::test]
async fn a_certificate_is_believed_if_its_authority_is() {
    if let Ok(url) = std::env::var(CLIENT) {
        return use_store(&url).await.unwrap();
    }
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()));
    #[expect(deprecated, reason = "as the store")]
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    let tls = Some(Arc::new(config).into());
    let server = Server::start(Setting { tls, ..GOOD }).await;

    // This process does not trust the certificate authority. That error lasts, and so is reported without retries.
    let error = use_store_here(&server).await.unwrap_err();
    assert!(
        matches!(
            &error,
            Error::Request {
                failure: Failure::Connection { lasts: true, .. },
                ..
            }
        ),
        "{error}"
    );
    assert_eq!(error.class(), ErrorClass::Definite);
    assert!(error.to_string().contains("certificate"), "{error}");

    let authorities = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(authorities.path(), made.cert.pem()).unwrap();
    let mut client = Command::new(std::env::current_exe().unwrap());
    client
        .args(["--exact", "tests::https::a_certificate_is_believed_if_its_authority_is"])
        .env(CLIENT, server.url("https"))
        .env("SSL_CERT_FILE", authorities.path())
        .envs(ENVIRONMENT);
    let output = tokio::task::spawn_blocking(move || client.output())
        .await
        .unwrap()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

async fn use_store_here(server: &Server) -> Result<(), Error> {
    let environment = ENVIRONMENT.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let store = Store::open_in(&server.url("https").parse()?, Options::default(), &environment).await?;
    store.get("a").await.map(drop)
}
