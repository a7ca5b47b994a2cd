//! The HTTP client under `object_store`: TLS, timeouts, retries, and the interpretation of the server's answers.

use std::error::Error as StdError;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use http::header::{AUTHORIZATION, HeaderValue, IF_NONE_MATCH};
use http::{Method, StatusCode};
use object_store::ClientOptions;
use object_store::azure::{AzureAuthorizer, AzureCredential, AzureCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use rustls_platform_verifier::BuilderVerifierExt;

use crate::location::Cloud;
use crate::retry::retry;
use crate::{Failure, Options};

/// The time limit for a connection. A server that is reachable accepts one sooner.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The slowest network on which an archive is useful. The time limit of a request is extended by the time
/// that its bytes take at this rate.
const BYTES_PER_SECOND_MIN: u64 = 64 * 1024;
/// The addresses at which clouds give credentials to their virtual machines. These servers are close, so that the
/// time limit for connections is short.
const METADATA_ADDRESSES: &str = "169.254.";
const METADATA_NAME: &str = "metadata.google.internal";
const METADATA_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The HTTP client for all requests of a store, including those for credentials.
#[derive(Clone, Debug)]
pub(super) struct Wire {
    cloud: Cloud,
    /// Signs requests to Azure again after a header was added, because Azure's signatures cover the headers.
    signer: Arc<OnceLock<Signer>>,
    client: reqwest::Client,
    /// The client for the cloud's metadata addresses, which cannot be reached through a proxy.
    direct: reqwest::Client,
    /// `AWS_METADATA_ENDPOINT`, if credentials come from another address than the usual one.
    metadata: Option<http::Uri>,
    silence: Duration,
}

/// The credentials and the account with which requests to Azure are signed.
#[derive(Debug)]
pub(super) struct Signer {
    pub(super) credentials: AzureCredentialProvider,
    pub(super) account: String,
}

impl Signer {
    /// Signs a request again that was changed after it had been signed.
    async fn sign(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        let credential = self.credentials.get_credential().await?;
        // Requests that carry a token are not signed, and need no change.
        if let AzureCredential::AccessKey(_) = &*credential {
            request.headers_mut().remove(AUTHORIZATION);
            AzureAuthorizer::new(&credential, &self.account).try_authorize(request)?;
        }
        Ok(())
    }
}

impl Wire {
    pub(super) fn new(cloud: Cloud, options: &Options, environment: &[(String, String)]) -> Result<Self, Failure> {
        #[expect(
            deprecated,
            reason = "ring lacks post-quantum key exchange, but aws-lc-rs costs four times its build"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| Ok(builder.with_platform_verifier()?.with_no_client_auth()))
            .map_err(|error| lasting(&error))?;
        let builder = || {
            reqwest::Client::builder()
                .tls_backend_preconfigured(tls.clone())
                .redirect(reqwest::redirect::Policy::none())
                .connect_timeout(CONNECT_TIMEOUT)
                // With this, a dead connection is noticed long before the time limit of a large request.
                .tcp_user_timeout(options.silence)
                .http1_only()
        };
        Ok(Wire {
            cloud,
            signer: Arc::default(),
            client: builder().build().map_err(|error| lasting(&error))?,
            direct: builder()
                .no_proxy()
                .connect_timeout(METADATA_CONNECT_TIMEOUT)
                .build()
                .map_err(|error| lasting(&error))?,
            metadata: super::variable(environment, "AWS_METADATA_ENDPOINT").and_then(|uri| uri.parse().ok()),
            silence: options.silence,
        })
    }

    /// Sets the credentials for signing. They are known only after the `object_store` client
    /// was built, which needs this value.
    pub(super) fn sign_with(&self, signer: Signer) {
        let _ = self.signer.set(signer);
    }

    fn is_for_credentials(&self, uri: &http::Uri) -> bool {
        uri.host()
            .is_some_and(|host| host.starts_with(METADATA_ADDRESSES) || host == METADATA_NAME)
            || self
                .metadata
                .as_ref()
                .is_some_and(|metadata| metadata.authority() == uri.authority())
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        let is_for_credentials = self.is_for_credentials(request.uri());
        let client = if is_for_credentials { &self.direct } else { &self.client };
        // `object_store` itself looks for errors in Azure's answers to batch deletions.
        let is_judged = request.method() == Method::POST && self.cloud != Cloud::Azure;
        let deadline = deadline(self.silence, request.body().content_length() as u64);
        let silent = |_| Failure::Silence { after: deadline };
        let response = match tokio::time::timeout(deadline, client.call(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(_)) | Err(_) if is_for_credentials => {
                let hint = credentials(self.cloud);
                return Err(Failure::NoCredentials { hint });
            }
            Ok(Err(error)) => return Err(of_connection(&error)),
            Err(elapsed) => return Err(silent(elapsed)),
        };
        if response.status().is_success() && !is_judged {
            return Ok(response);
        }
        let (parts, body) = response.into_parts();
        let body = tokio::time::timeout(deadline, body.bytes())
            .await
            .map_err(silent)?
            .map_err(|error| of_connection(&error))?;
        match refusal(parts.status, &String::from_utf8_lossy(&body)) {
            Some(refusal) => Err(refusal),
            None => Ok(HttpResponse::from_parts(parts, body.into())),
        }
    }
}

#[async_trait]
impl HttpService for Wire {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if is_completion(self.cloud, &request) {
            // Large objects, too, must not overwrite others, and `object_store` has no option for this. The header is
            // added after the request was signed. S3 allows unsigned headers; requests to Azure are signed again.
            let headers = request.headers_mut();
            headers.insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
            if let Some(signer) = self.signer.get() {
                let signed = signer.sign(&mut request).await;
                signed.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
            }
        }
        retry(Failure::class, || self.send(request.clone()))
            .await
            .map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

impl HttpConnector for Wire {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

/// The time limit of a request that sends `bytes` bytes.
pub(super) fn deadline(silence: Duration, bytes: u64) -> Duration {
    silence + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

/// Whether this is the request that joins an object's parts, and whether it can be conditional.
fn is_completion(cloud: Cloud, request: &HttpRequest) -> bool {
    let (method, start) = match cloud {
        Cloud::Amazon => (Method::POST, "uploadId="),
        Cloud::Azure => (Method::PUT, "comp=blocklist"),
        Cloud::Google => return false,
    };
    request.method() == method && request.uri().query().is_some_and(|query| query.starts_with(start))
}

/// The hint for users without credentials.
fn credentials(cloud: Cloud) -> &'static str {
    match cloud {
        Cloud::Amazon => "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or have them in ~/.aws",
        Cloud::Google => "set GOOGLE_APPLICATION_CREDENTIALS to the file of a service account",
        Cloud::Azure => "set AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN",
    }
}

/// The failure that an answer reports, if it does. The answer to a batch deletion, or to the last step of a multipart
/// upload, may have status 200 and still have errors in its body.
fn refusal(status: StatusCode, body: &str) -> Option<Failure> {
    let error = body.split_once("<Error>").map(|(_, error)| error);
    if status.is_success() && error.is_none() {
        return None;
    }
    let error = error.unwrap_or_default();
    Some(Failure::Answer {
        status: status.as_u16(),
        code: element(error, "Code").to_owned(),
        message: element(error, "Message").to_owned(),
    })
}

/// The text of the first XML element of that name, or an empty string.
fn element<'a>(xml: &'a str, name: &str) -> &'a str {
    let after = xml.split_once(&format!("<{name}>")).map_or("", |(_, after)| after);
    after.split_once("</").map_or("", |(text, _)| text)
}

/// Finds the underlying failure in an error of `object_store`.
pub(super) fn of_error(error: &(dyn StdError + 'static)) -> Failure {
    let chain = || std::iter::successors(Some(error), |&error| error.source());
    if let Some(failure) = chain().find_map(|error| error.downcast_ref::<Failure>()) {
        failure.clone()
    } else if chain().any(|error| error.is::<HttpError>()) {
        of_connection(error)
    } else {
        Failure::Unclear {
            reason: error.to_string(),
        }
    }
}

fn of_connection(error: &(dyn StdError + 'static)) -> Failure {
    let chain = || std::iter::successors(Some(error), |&error| inner(error));
    Failure::Connection {
        cause: chain().last().map(ToString::to_string).unwrap_or_default(),
        lasts: chain().any(|error| error.is::<rustls::Error>()),
    }
}

/// The next error in the chain. `io::Error::source` skips the error that it wraps, so that one is taken here.
fn inner<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a (dyn StdError + 'static)> {
    let wrapped = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    wrapped.map(|error| error as _).or_else(|| error.source())
}

fn lasting(error: &dyn StdError) -> Failure {
    Failure::Connection {
        cause: error.to_string(),
        lasts: true,
    }
}
