//! Requests to a daemon's HTTP API.

use std::time::Duration;

use crate::error::{Error, Result};

/// The time limit for one answer. The daemon is on the same machine.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// The same for a change that needs other nodes.
const CHANGE_MAX: Duration = Duration::from_secs(60);

/// An HTTP answer of any status.
pub(crate) struct Answer {
    /// For example 200 or 503.
    pub(crate) status: u16,
    /// The body as text.
    pub(crate) body: String,
}

/// GETs `url`. Fails only if no answer comes; a status such as 503 is an answer.
pub(crate) async fn get(url: String) -> Result<Answer> {
    ask(url, None).await
}

/// The same for a POST of JSON, with the API's token.
pub(crate) async fn post(url: String, token: String, body: String) -> Result<Answer> {
    ask(url, Some((token, body))).await
}

async fn ask(url: String, change: Option<(String, String)>) -> Result<Answer> {
    let asked = url.clone();
    let answer = tokio::task::spawn_blocking(move || ask_blocking(&asked, change)).await;
    let lost = |problem: String| Error::Unreachable {
        what: format!("{url}: {problem}"),
        source: None,
    };
    match answer {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(lost(error.to_string())),
        Err(error) => Err(lost(error.to_string())),
    }
}

fn ask_blocking(url: &str, change: Option<(String, String)>) -> std::result::Result<Answer, ureq::Error> {
    let config = ureq::Agent::config_builder()
        .timeout_global(Some(if change.is_some() { CHANGE_MAX } else { ANSWER_MAX }))
        .http_status_as_error(false)
        .build();
    let agent = ureq::Agent::from(config);
    let mut response = match change {
        Some((token, body)) => {
            let request = agent.post(url).header("authorization", format!("Bearer {token}"));
            request.content_type("application/json").send(body)?
        }
        None => agent.get(url).call()?,
    };
    let body = response.body_mut().read_to_string()?;
    Ok(Answer {
        status: response.status().as_u16(),
        body,
    })
}
