//! What is sent to a daemon.

use std::time::Duration;

use ureq::http::StatusCode;
use ureq::{Agent, RequestBuilder};

use crate::{Error, Reply, Response};

/// A request that is not sent yet. Its `Debug` leaves out the token and the body, which may hold secrets.
#[derive(derive_more::Debug)]
#[debug("Request {{ url: {url:?}, .. }}")]
pub struct Request {
    url: String,
    /// The body of a POST. A GET has none.
    json: Option<String>,
    token: Option<Token>,
    body_bytes_max: Option<u64>,
}

/// A bearer token, and when it is sent.
enum Token {
    AtOnce(String),
    OnDemand(String),
    IfAccepted(String),
}

impl Request {
    /// A GET of a whole URL, like `http://127.0.0.1:7402/v1/status`.
    #[must_use]
    pub fn get(url: String) -> Request {
        Request {
            url,
            json: None,
            token: None,
            body_bytes_max: None,
        }
    }

    /// A POST of JSON.
    #[must_use]
    pub fn post(url: String, json: String) -> Request {
        Request {
            json: Some(json),
            ..Request::get(url)
        }
    }

    /// Sends this token with the request. White space around it, like the end of its file's line, is left out.
    #[must_use]
    pub fn token(mut self, token: &str) -> Request {
        self.token = Some(Token::AtOnce(token.trim().to_owned()));
        self
    }

    /// Sends this token only in a second request, if the first gets the status 401. So a daemon that needs no token
    /// answers also if this one is revoked, or of another node.
    #[must_use]
    pub fn token_on_demand(mut self, token: &str) -> Request {
        self.token = Some(Token::OnDemand(token.trim().to_owned()));
        self
    }

    /// Sends this token, and repeats the request without it if that gets the status 401. It is for an answer that has
    /// more with a token than without.
    #[must_use]
    pub fn token_if_accepted(mut self, token: &str) -> Request {
        self.token = Some(Token::IfAccepted(token.trim().to_owned()));
        self
    }

    /// Reads a body of up to so many bytes, which must be UTF-8. By default the limit is 10 MiB, and what is not UTF-8
    /// in a text is replaced.
    #[must_use]
    pub fn body_bytes_max(mut self, bytes: u64) -> Request {
        self.body_bytes_max = Some(bytes);
        self
    }

    /// Where the request goes.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Sends the request and reads the whole answer, on a thread of the runtime that may block.
    ///
    /// # Errors
    ///
    /// No whole answer has come within `timeout`.
    pub async fn send(self, timeout: Duration) -> Result<Reply, Error> {
        tokio::task::spawn_blocking(move || self.send_blocking(timeout)).await?
    }

    /// Sends the request and reads the whole answer, on this thread.
    ///
    /// # Errors
    ///
    /// No whole answer has come within `timeout`.
    pub fn send_blocking(&self, timeout: Duration) -> Result<Reply, Error> {
        self.open(timeout)?.read()
    }

    /// Sends the request, and blocks until the answer begins. `timeout` includes the reading of its body.
    ///
    /// # Errors
    ///
    /// No answer has begun within `timeout`.
    pub fn open(&self, timeout: Duration) -> Result<Response, Error> {
        let config = Agent::config_builder()
            .timeout_global(Some(timeout))
            .http_status_as_error(false);
        let agent = Agent::from(config.build());
        let call = |token: Option<&str>| match &self.json {
            None => authorized(agent.get(&self.url), token).call(),
            Some(json) => authorized(agent.post(&self.url), token)
                .content_type("application/json")
                .send(json),
        };
        let response = match &self.token {
            None => call(None)?,
            Some(Token::AtOnce(token)) => call(Some(token))?,
            Some(Token::OnDemand(token)) => match call(None)? {
                refusal if refusal.status() == StatusCode::UNAUTHORIZED => call(Some(token))?,
                response => response,
            },
            Some(Token::IfAccepted(token)) => match call(Some(token))? {
                refusal if refusal.status() == StatusCode::UNAUTHORIZED => call(None)?,
                response => response,
            },
        };
        Ok(Response {
            response,
            body_bytes_max: self.body_bytes_max,
        })
    }
}

fn authorized<B>(request: RequestBuilder<B>, token: Option<&str>) -> RequestBuilder<B> {
    match token {
        Some(token) => request.header("authorization", format!("Bearer {token}")),
        None => request,
    }
}
