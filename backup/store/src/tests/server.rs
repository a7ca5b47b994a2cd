//! A server in this process that speaks S3, or Google's dialect of it. It can inject faults, which a seed determines.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{HttpError, StdError};
use synapse_backup_testing::{Conditions, Disk, ENVIRONMENT, carry_out, service};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::AbortHandle;
use tokio_rustls::TlsAcceptor;

use super::google;
use crate::{Options, Store};

const BUCKET: &str = "archive";

/// The settings of a test server.
#[derive(Clone)]
pub(super) struct Setting {
    pub(super) dialect: Dialect,
    pub(super) conditions: Conditions,
    pub(super) faults: Option<Faults>,
    pub(super) tls: Option<TlsAcceptor>,
}

/// The protocol that the server speaks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Amazon,
    Google,
}

/// A server without faults.
pub(super) const GOOD: Setting = Setting {
    dialect: Dialect::Amazon,
    conditions: Conditions::Kept,
    faults: None,
    tls: None,
};

/// The running server. It is stopped when this value is dropped.
pub(super) struct Server {
    dialect: Dialect,
    address: SocketAddr,
    accepting: AbortHandle,
    _root: TempDir,
}

/// The fault that a request meets.
#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    /// The request is refused with a transient error, and is not carried out.
    Refused,
    /// The request is carried out, but the server answers with an error.
    Denied,
    /// The request is carried out, but the answer has a status of success and an error in its body.
    Regretted,
    /// The request is carried out, but the connection breaks before the answer.
    Lost,
    /// The answer is cut off.
    Torn,
    /// The server never answers.
    Stuck,
}

/// One in `one_in` requests meets a fault. The seed determines which requests and which faults.
#[derive(Clone, Copy)]
pub(super) struct Faults {
    pub(super) seed: u64,
    pub(super) one_in: u32,
    /// Selects the requests that may meet a fault.
    pub(super) among: fn(&Request<s3s::Body>) -> bool,
}

impl Faults {
    fn of(self, request: &Request<s3s::Body>, number: u64) -> Fault {
        let mut random = SmallRng::seed_from_u64(self.seed ^ number.rotate_left(32));
        if !(self.among)(request) || !random.random_ratio(1, self.one_in) {
            return Fault::None;
        }
        match random.random_range(0..9) {
            0..=1 => Fault::Refused,
            2 => Fault::Denied,
            // Clients look for errors only in the bodies of answers to POST.
            3 if request.method() == http::Method::POST => Fault::Regretted,
            3 => Fault::Denied,
            4..=5 => Fault::Lost,
            6..=7 => Fault::Torn,
            _ => Fault::Stuck,
        }
    }
}

impl Server {
    pub(super) async fn start(setting: Setting) -> Server {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join(BUCKET)).unwrap();
        let disk = Disk::new(root.path(), setting.conditions);
        let dialect = setting.dialect;
        let service = match dialect {
            Dialect::Amazon => service(disk),
            Dialect::Google => S3ServiceBuilder::new(disk).build(),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let accepting = tokio::spawn(accept(listener, service, setting)).abort_handle();
        Server {
            dialect,
            address,
            accepting,
            _root: root,
        }
    }

    /// The URL of a store on this server.
    pub(super) fn url(&self, scheme: &str) -> String {
        let port = self.address.port();
        format!("s3://{BUCKET}/some/prefix?endpoint={scheme}://localhost:{port}")
    }

    pub(super) async fn open(&self, options: Options) -> Store {
        let (url, environment) = match self.dialect {
            Dialect::Amazon => (self.url("http"), ENVIRONMENT.to_vec()),
            Dialect::Google => (
                self.url("http").replacen("s3:", "gs:", 1),
                vec![("GOOGLE_BEARER_TOKEN", google::TOKEN)],
            ),
        };
        let environment = environment.into_iter();
        let environment: Vec<_> = environment
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        Store::open_in(&url.parse().unwrap(), options, &environment)
            .await
            .unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(listener: TcpListener, service: S3Service, setting: Setting) {
    let requests = Arc::new(AtomicU64::new(0));
    loop {
        let (socket, _) = listener.accept().await.unwrap();
        socket.set_nodelay(true).unwrap();
        let (service, requests) = (service.clone(), Arc::clone(&requests));
        let answer = service_fn(move |request: Request<Incoming>| {
            let (number, mut request) = (requests.fetch_add(1, Ordering::Relaxed), request.map(s3s::Body::from));
            let fault = setting.faults.map_or(Fault::None, |faults| faults.of(&request, number));
            let (service, is_google) = (service.clone(), setting.dialect == Dialect::Google);
            async move {
                if is_google {
                    request = google::understood(request);
                }
                let answer = answer(service, request, fault).await;
                answer.map(|answer| if is_google { google::answered(answer) } else { answer })
            }
        });
        let (http, tls) = (http1::Builder::new(), setting.tls.clone());
        // The connection ends with an error when a fault or the client breaks it. The error is ignored.
        tokio::spawn(async move {
            match tls {
                None => http.serve_connection(TokioIo::new(socket), answer).await.ok(),
                Some(tls) => {
                    let socket = TokioIo::new(tls.accept(socket).await.ok()?);
                    http.serve_connection(socket, answer).await.ok()
                }
            }
        });
    }
}

async fn answer(
    service: S3Service,
    request: Request<s3s::Body>,
    fault: Fault,
) -> Result<Response<s3s::Body>, HttpError> {
    let says = |status: StatusCode| {
        let mut response = Response::new(s3s::Body::empty());
        *response.status_mut() = status;
        Ok(response)
    };
    let broken = || Err(HttpError::from_std_error(StdError::from("broken on purpose")));
    match fault {
        Fault::None => carry_out(service, request).await,
        Fault::Refused => says(StatusCode::SERVICE_UNAVAILABLE),
        Fault::Denied => {
            carry_out(service, request).await?;
            says(StatusCode::INTERNAL_SERVER_ERROR)
        }
        Fault::Regretted => {
            carry_out(service, request).await?;
            let body = "<?xml version=\"1.0\"?>\n<Error><Code>InternalError</Code></Error>";
            Ok(Response::new(s3s::Body::from(body.to_owned())))
        }
        Fault::Lost => {
            carry_out(service, request).await?;
            broken()
        }
        Fault::Torn => Ok(carry_out(service, request).await?.map(|body| {
            let frames_left = 1;
            s3s::Body::http_body_unsync(Torn { body, frames_left })
        })),
        Fault::Stuck => {
            tokio::time::sleep(Duration::from_secs(3600)).await;
            broken()
        }
    }
}

/// A body that breaks off after its beginning.
struct Torn {
    body: s3s::Body,
    frames_left: usize,
}

impl Body for Torn {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        if self.frames_left == 0 {
            return Poll::Ready(Some(Err("torn on purpose".into())));
        }
        self.frames_left -= 1;
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
