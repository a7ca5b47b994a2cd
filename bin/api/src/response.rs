//! What a daemon answers.

use std::io::{BufRead, BufReader, Read};

use ureq::Body;
use ureq::http::{self, StatusCode};

use crate::Error;

/// An answer whose body is still to be read.
#[derive(Debug)]
pub struct Response {
    pub(crate) response: http::Response<Body>,
    pub(crate) body_bytes_max: Option<u64>,
}

/// A whole answer, with any status.
#[derive(Debug)]
pub struct Reply {
    /// For example 200 or 503.
    pub status: u16,
    /// The body as text.
    pub body: String,
}

impl Response {
    /// For example 200 or 503.
    #[must_use]
    pub fn status(&self) -> u16 {
        self.response.status().as_u16()
    }

    /// Reads the whole body.
    ///
    /// # Errors
    ///
    /// The body breaks off, or exceeds the request's timeout or its limit of bytes.
    pub fn read(mut self) -> Result<Reply, Error> {
        let (status, body) = (self.status(), self.response.body_mut());
        let body = match self.body_bytes_max {
            Some(bytes) => body.with_config().limit(bytes).read_to_string()?,
            None => body.read_to_string()?,
        };
        Ok(Reply { status, body })
    }

    /// The lines of the body as they come, each with its line break. The body may have any length, and a line that
    /// exceeds `line_bytes_max` comes in pieces.
    pub fn lines(self, line_bytes_max: u64) -> impl Iterator<Item = Result<String, Error>> {
        let mut reader = BufReader::new(self.response.into_body().into_reader());
        std::iter::from_fn(move || {
            let mut line = String::new();
            match reader.by_ref().take(line_bytes_max).read_line(&mut line) {
                Ok(0) => None,
                Ok(_) => Some(Ok(line)),
                Err(error) => Some(Err(Error::Line(error))),
            }
        })
    }
}

impl Reply {
    /// Whether the status is 200 to 299.
    #[must_use]
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The status with its name, like `401 Unauthorized`.
    #[must_use]
    pub fn status_text(&self) -> String {
        StatusCode::from_u16(self.status).map_or_else(|_| self.status.to_string(), |status| status.to_string())
    }

    /// The reply, for a caller that does not read refusals.
    ///
    /// # Errors
    ///
    /// The status is 400 to 599.
    pub fn error_for_status(self) -> Result<Reply, Error> {
        match self.status {
            400..600 => Err(Error::Status(self.status)),
            _ => Ok(self),
        }
    }
}
