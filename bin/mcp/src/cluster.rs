//! The tools that ask a daemon's HTTP API.

use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use synapse_bin_api::Request;

use crate::Error;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// A daemon, and a token of the scope `read`.
#[derive(Clone, Debug)]
pub struct Api {
    /// Like `http://127.0.0.1:7402`.
    pub url: String,
    /// It is read at each call.
    pub token_file: PathBuf,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Nothing {}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Report {
    /// As the daemon's HTTP API gives it
    report: Map<String, Value>,
}

impl Api {
    /// Refuses a token that could change something.
    pub(crate) async fn check(&self) -> Result<(), Error> {
        match self.get("/v1/token").await?.get("scope").and_then(Value::as_str) {
            Some("read") => Ok(()),
            _ => Err(Error::Refused(
                "the API's token can change the cluster; hint: make one with `synapsectl token create NAME --scope read`".to_owned(),
            )),
        }
    }

    /// These fields of a route's answer, or all of them.
    pub(crate) async fn report(&self, path: &str, fields: &[&str]) -> Result<Report, Error> {
        self.check().await?;
        let mut report = self.get(path).await?;
        report.retain(|name, _| fields.is_empty() || fields.contains(&name.as_str()));
        Ok(Report { report })
    }

    async fn get(&self, path: &str) -> Result<Map<String, Value>, Error> {
        let token = tokio::fs::read_to_string(&self.token_file).await;
        let token =
            token.map_err(|error| Error::Refused(format!("cannot read {}: {error}", self.token_file.display())))?;
        let request = Request::get(format!("{}{path}", self.url)).token(&token);
        let lost = |error| Error::Unreachable(format!("{}: {error}; hint: is synapsed running there?", self.url));
        let reply = request.send(ANSWER_TIMEOUT).await.map_err(lost)?;
        match serde_json::from_str(&reply.body) {
            Ok(Value::Object(document)) if reply.is_success() => Ok(document),
            // A list gets the name of its route.
            Ok(list) if reply.is_success() => Ok(Map::from_iter([(path.trim_start_matches("/v1/").to_owned(), list)])),
            Ok(_) | Err(_) => {
                let (status, body) = (reply.status_text(), reply.body);
                Err(Error::Refused(format!("the daemon has answered {status}: {body}")))
            }
        }
    }
}
