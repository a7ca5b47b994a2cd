//! The check of `Host`. By DNS rebinding a foreign page can make a browser on this machine read from loopback, but only
//! under a name whose records that page's owner controls.

use axum::extract::Request;
use axum::http::header::HOST;
use axum::middleware::Next;
use axum::response::Response;

use super::failure::Failure;

/// What `/etc/hosts` of the usual distributions calls loopback.
const LOOPBACK: [&str; 8] = [
    "localhost",
    "localhost.localdomain",
    "localhost4",
    "localhost4.localdomain4",
    "localhost6",
    "localhost6.localdomain6",
    "ip6-localhost",
    "ip6-loopback",
];

/// Refuses a request for a foreign name. One without `Host` passes, because no browser sends such a request.
pub(super) async fn require(request: Request, next: Next) -> Result<Response, Failure> {
    let host = request.headers().get(HOST);
    let host = host.map(|host| String::from_utf8_lossy(host.as_bytes()).into_owned());
    if let Some(host) = host.filter(|host| !is_accepted(host)) {
        let refusal = Failure::forbidden(format!("the API does not answer under the name {host:?}"));
        return Err(refusal
            .hint("use localhost or an IP address in the URL; [api] metrics-listen serves monitoring under any name"));
    }
    Ok(next.run(request).await)
}

/// Any port and any address will do, because a tunnel may begin anywhere, and an address is never looked up.
fn is_accepted(host: &str) -> bool {
    let name = host.split_once(':').map_or(host, |(name, _)| name);
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let is_address = name.starts_with('[') || name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    // RFC 6761, section 6.3, reserves all names below `localhost` for loopback.
    is_address || LOOPBACK.contains(&name.as_str()) || name.ends_with(".localhost")
}

#[cfg(test)]
mod tests;
