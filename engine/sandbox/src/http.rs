//! Requests to a daemon's HTTP API.

use std::time::Duration;

use synapse_bin_api::{Reply, Request};

use crate::error::{Error, Result};

/// The time limit for one answer. The daemon is on the same machine.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// The time limit for a change that needs other nodes.
const CHANGE_MAX: Duration = Duration::from_secs(60);

/// GETs `url`. Fails only if no answer comes; a status such as 503 is an answer.
pub(crate) async fn get(url: String) -> Result<Reply> {
    send(Request::get(url), ANSWER_MAX).await
}

/// POSTs JSON with the API's token. Fails only if no answer comes.
pub(crate) async fn post(url: String, token: &str, json: String) -> Result<Reply> {
    send(Request::post(url, json).token(token), CHANGE_MAX).await
}

async fn send(request: Request, timeout: Duration) -> Result<Reply> {
    let url = request.url().to_owned();
    request.send(timeout).await.map_err(|error| Error::Unreachable {
        what: format!("{url}: {error}"),
        source: None,
    })
}
