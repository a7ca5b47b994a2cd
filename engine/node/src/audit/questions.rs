//! Reads the logs of all nodes. Each node reads its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synapse_engine_audit::{Filter, Head, Verdict};
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_membership::{Malformed, Request, Respondent, Response, Subject};
use synapse_wal_retry::{Schedule, poll};
use tokio::time::timeout;

use super::{AuditError, Auditor, heads, reading, schema};

/// A node reads 256 MB in that time.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// The log is read also while the server does not answer.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);
/// It is read also without the metadata log. Other nodes have linked by then.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// It travels as JSON, like its answer.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Question {
    /// For entries.
    List(Filter),
    /// For a verdict. The asker adds the head that it knows.
    Verify(Option<Head>),
}

impl Request for Question {
    const SUBJECT: Subject = Subject::Audit;
}

impl Auditor {
    /// The answer of each member of each cell, or why there is none.
    pub(crate) async fn ask_all<T: DeserializeOwned>(
        &self,
        question: Question,
    ) -> BTreeMap<NodeId, Result<T, AuditError>> {
        // A daemon that has just started would take itself for the only member.
        let is_open = || async { self.membership.states().is_some() };
        poll(
            "the metadata log",
            Schedule::every(POLL_INTERVAL).within(OPEN_TIMEOUT),
            is_open,
        )
        .await;
        let (me, state) = (self.shared.me, self.membership.state());
        let mut nodes = state.map_or_else(
            || Vec::from_iter(self.shared.members().origins()),
            |it| it.origins().collect(),
        );
        nodes.retain(|it| it.node != me.node);
        let asked = nodes
            .into_iter()
            .chain([me])
            .map(async |node| (node.node, self.ask(node, question.clone()).await));
        join_all(asked).await.into_iter().collect()
    }

    async fn ask<T: DeserializeOwned>(&self, node: Origin, mut question: Question) -> Result<T, AuditError> {
        if let Question::Verify(head) = &mut question {
            *head = heads::of(self, node);
        }
        let answer = if node == self.shared.me {
            self.read(question).await?
        } else {
            self.membership.request(node, &question, ANSWER_TIMEOUT).await?
        };
        Ok(answer.read()?)
    }

    async fn read(&self, question: Question) -> Result<Response<Question>, AuditError> {
        if !matches!(timeout(SERVER_TIMEOUT, schema::take(self)).await, Ok(Ok(()))) {
            tracing::warn!("the latest schema changes may not be in the audit log yet");
        }
        if let Err(error) = self.log.flush().await {
            tracing::warn!(%error, "the audit log is read without its latest entries");
        }
        let own = self.log.head();
        let answer = reading(&self.log, move |directory| {
            Ok(match question {
                Question::List(filter) => Response::of(&filter.list(directory)?),
                Question::Verify(head) => {
                    Response::of(&Verdict::of(directory, &Vec::from_iter(head.into_iter().chain([own])))?)
                }
            })
        });
        answer.await
    }
}

impl Respondent for Auditor {
    type Request = Question;
    type Error = AuditError;

    fn answer(
        self: Arc<Self>,
        _: Origin,
        question: Result<Question, Malformed>,
    ) -> BoxFuture<'static, Result<Response<Question>, AuditError>> {
        Box::pin(async move { self.read(question.map_err(|_| AuditError::UnknownQuestion)?).await })
    }
}
