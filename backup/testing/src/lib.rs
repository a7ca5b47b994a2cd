//! An S3 server for tests: `s3s-fs` on a directory, with what it lacks of S3.
//!
//! *What it is.* [`Disk`] answers S3 requests. [`serve`] accepts them from a socket: tests run it as a process of its
//! own, which they kill (`bin/backup/examples/s3_directory.rs`).
//!
//! *The laws.* An object whose write was confirmed is in a file of the directory.
//!
//! *What it is not.* This is no part of the product: only tests depend on it. It panics where it cannot go on, and
//! nothing is synced.
//!
//! *Where to start.* [`Disk`].

mod disk;

use std::path::Path;

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use s3s::auth::SimpleAuth;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, HttpError};
use tokio::net::TcpListener;

pub use disk::{Conditions, Disk};

/// The environment variables that a client needs for access.
pub const ENVIRONMENT: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "somebody"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];

/// The S3 service. It accepts requests that are signed with the keys of [`ENVIRONMENT`].
#[must_use]
pub fn service(disk: Disk) -> S3Service {
    let mut builder = S3ServiceBuilder::new(disk);
    let [(_, key), (_, secret)] = ENVIRONMENT;
    builder.set_auth(SimpleAuth::from_single(key, secret));
    builder.build()
}

/// Carries a request out, also when the client does not wait for the answer, as S3 does. `s3s-fs` alone would stop in
/// the middle, where an upload that is being completed has neither its parts nor its object.
///
/// # Errors
/// When `s3s` cannot answer.
pub async fn carry_out(service: S3Service, request: Request<Body>) -> Result<Response<Body>, HttpError> {
    let answered = tokio::spawn(async move { service.call(request).await }).await;
    answered.unwrap_or_else(|stopped| Err(HttpError::from_std_error(stopped.into())))
}

/// Serves a directory until the process ends.
///
/// # Panics
/// When connections cannot be accepted.
pub async fn serve(root: &Path, listener: TcpListener) {
    let service = service(Disk::new(root, Conditions::Kept));
    loop {
        let (socket, _) = listener.accept().await.expect("a test's machine has sockets left");
        let service = service.clone();
        let answer = service_fn(move |request: Request<Incoming>| carry_out(service.clone(), request.map(Body::from)));
        // The connection ends with an error when the client breaks it off.
        tokio::spawn(async move {
            http1::Builder::new()
                .serve_connection(TokioIo::new(socket), answer)
                .await
                .ok()
        });
    }
}
