//! The daemons' HTTP API.

use std::time::Duration;

use serde_json::{Value, json};
use synapse_bin_api::{Reply, Request};

use super::Cluster;

/// The timeout for answers. No answer that a test asks for takes this long.
const ANSWER_MAX: Duration = Duration::from_secs(150);
/// The largest answer that is read.
const BODY_BYTES_MAX: u64 = 64 << 20;

/// An answer of any HTTP status.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) text: String,
}

impl Answer {
    /// The body as JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

impl Cluster {
    /// GETs a path of a node's API, with the token; `Err` when nobody answers.
    pub(crate) async fn get(&self, node: &str, path: &str) -> Result<Answer, String> {
        let record = self.node(node);
        let token = std::fs::read_to_string(&record.token_file).map_err(|error| error.to_string())?;
        ask(Request::get(format!("{}{path}", record.api)).token(&token)).await
    }

    /// The same without a token.
    pub(crate) async fn get_as_stranger(&self, node: &str, path: &str) -> Result<Answer, String> {
        ask(Request::get(format!("{}{path}", self.node(node).api))).await
    }

    /// POSTs JSON, with the token.
    pub(crate) async fn post(&self, node: &str, path: &str, body: Value) -> Answer {
        let record = self.node(node);
        let url = format!("{}{path}", record.api);
        let token = std::fs::read_to_string(&record.token_file).unwrap();
        ask(Request::post(url, body.to_string()).token(&token))
            .await
            .unwrap_or_else(|error| panic!("{node} does not answer: {error}"))
    }

    /// A node's own status.
    pub(crate) async fn status(&self, node: &str) -> Value {
        let answer = self.get(node, "/v1/status").await;
        answer
            .unwrap_or_else(|error| panic!("{node} does not answer: {error}"))
            .json()
    }

    /// What a node's status says about one of its peers. `Null` if it does not know the peer.
    pub(crate) async fn peer(&self, node: &str, peer: &str) -> Value {
        let status = self.status(node).await;
        let peers = status["peers"].as_array().expect("a status has peers");
        peers
            .iter()
            .find(|entry| entry["node"] == peer)
            .cloned()
            .unwrap_or_default()
    }

    /// The sum of a metric's samples.
    pub(crate) async fn metric(&self, node: &str, name: &str, label: &str) -> f64 {
        let answer = self.get(node, "/metrics").await.unwrap();
        let of_name = |line: &&str| line.split(['{', ' ']).next() == Some(name) && line.contains(label);
        let samples = answer.text.lines().filter(of_name);
        samples
            .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum()
    }

    /// Pauses shipping from `from` to `to`. Returns when `to` knows of it.
    pub(crate) async fn hold(&self, from: &str, to: &str) {
        self.steer("hold", from, to).await;
        self.until_held(from, to).await;
    }

    /// Resumes shipping from `from` to `to`. Returns when `to` knows of it.
    pub(crate) async fn resume(&self, from: &str, to: &str) {
        self.steer("resume", from, to).await;
        self.until_resumed(from, to).await;
    }

    /// Pauses shipping on every link. What different nodes write from here on is concurrent.
    pub(crate) async fn hold_all(&self) {
        // A peer learns of it with the next heartbeat. So all links are steered first, and one heartbeat is waited for.
        for (from, to) in self.links() {
            self.steer("hold", &from, &to).await;
        }
        for (from, to) in self.links() {
            self.until_held(&from, &to).await;
        }
    }

    /// Resumes every link: first those from n1, then those from n2, and so on.
    pub(crate) async fn resume_all(&self) {
        for of_node in self.links().chunk_by(|a, b| a.0 == b.0) {
            for (from, to) in of_node {
                self.steer("resume", from, to).await;
            }
            for (from, to) in of_node {
                self.until_resumed(from, to).await;
            }
        }
    }

    async fn until_held(&self, from: &str, to: &str) {
        self.until_peer(to, from, "held", |peer| peer["state"] == "held").await;
    }

    async fn until_resumed(&self, from: &str, to: &str) {
        self.until_peer(to, from, "no longer held", |peer| peer["state"] != "held")
            .await;
    }

    async fn steer(&self, what: &str, from: &str, to: &str) {
        let answer = self.post(from, &format!("/v1/link/{what}"), json!({ "to": to })).await;
        assert_eq!(answer.status, 200, "{what} {from} -> {to}: {}", answer.text);
    }

    fn links(&self) -> Vec<(String, String)> {
        let names = self.names();
        let all = names
            .iter()
            .flat_map(|from| names.iter().map(move |to| (from.clone(), to.clone())));
        all.filter(|(from, to)| from != to).collect()
    }
}

async fn ask(request: Request) -> Result<Answer, String> {
    match request.body_bytes_max(BODY_BYTES_MAX).send(ANSWER_MAX).await {
        Ok(Reply { status, body }) => Ok(Answer { status, text: body }),
        Err(error) => Err(error.to_string()),
    }
}
