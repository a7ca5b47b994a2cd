//! Hands each question of another node to what answers it. Higher parts of the daemon send requests to their like that way.

use std::fmt::Display;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use synapse_engine_identity::{CellName, NodeId, Origin};
use synapse_engine_links::post::Addressee;
use synapse_engine_transport::Holder;

use crate::messages::{Question, Reply, decode, encode};
use crate::{Membership, Vacancies, oids};

/// The part of the daemon that a request is for.
#[derive(Clone, Copy, Debug)]
pub enum Subject {
    /// The writer of the asker's cell.
    Writer,
    /// Shards and distributed transactions, in any cell.
    Shards,
    /// The audit log, in any cell.
    Audit,
    /// The roles and the schema of `main`, for a new cell.
    Schema,
    /// The status and the API of a node, in any cell.
    Api,
    /// The change feeds, in any cell.
    Feed,
}

/// All requests about one subject. Each variant names the type of its response.
pub trait Request: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Who answers, and thereby the format on the wire.
    const SUBJECT: Subject;
}

/// Answers the requests about one subject.
pub trait Respondent: Send + Sync + 'static {
    /// What it is asked.
    type Request: Request;
    /// The asker gets its text.
    type Error: Display;

    /// A request of a later version may be [`Malformed`] here.
    fn answer(
        self: Arc<Self>,
        from: Origin,
        request: Result<Self::Request, Malformed>,
    ) -> BoxFuture<'static, Result<Response<Self::Request>, Self::Error>>;
}

/// The response to an `R`, in the format of its subject. A node that asks itself reads it in the same way.
#[derive(Debug)]
pub struct Response<R>(Vec<u8>, PhantomData<R>);

/// A request or a response is not of the expected type.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct Malformed(Box<dyn std::error::Error + Send + Sync>);

/// Why a request has got no response.
#[derive(Debug, thiserror::Error)]
pub enum Unanswered {
    /// There is no link, or it has failed.
    #[error(transparent)]
    Unreachable(#[from] synapse_engine_links::post::Unreachable),
    /// The node is silent.
    #[error("{0} has not answered")]
    Silent(Origin),
    /// Its answer is of a later version.
    #[error("the answer of {0} cannot be read")]
    Unreadable(Origin),
    /// The text of the respondent's error.
    #[error("{0}")]
    Failed(String),
    /// The node does not know the subject.
    #[error("{0} runs an older program")]
    Unknown(NodeId),
}

impl Addressee for Membership {
    fn answer(self: Arc<Self>, from: Origin, question: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
        Box::pin(async move {
            let reply = match decode(&question) {
                Some(Question::Log(message)) => match self.open_log() {
                    Some(log) if self.has_left(&log, from) => {
                        Reply::NotNow(format!("{from} was removed from the cluster"))
                    }
                    Some(log) => Reply::Log(log.answer(&message).await),
                    None => Reply::NotNow("its metadata log is not open yet".to_owned()),
                },
                Some(Question::Standing) => Reply::Standing(self.standing(from)),
                Some(Question::Enter(entrant)) => self.admit(from, CellName::MAIN, entrant).await,
                Some(Question::EnterCell(cell, entrant)) => self.admit(from, cell, entrant).await,
                Some(Question::Writer(question)) => self.respondents.respond(Subject::Writer, from, question).await,
                Some(Question::Shards(question)) => {
                    self.respondents.respond(Subject::Shards, from, question.into()).await
                }
                Some(Question::Audit(question)) => self.respondents.respond(Subject::Audit, from, question).await,
                Some(Question::Schema(question)) => self.respondents.respond(Subject::Schema, from, question).await,
                Some(Question::Api(question)) => self.respondents.respond(Subject::Api, from, question).await,
                Some(Question::Feed(question)) => self.respondents.respond(Subject::Feed, from, question).await,
                Some(Question::Computing(reading)) => self.answer_computing(reading).await,
                Some(Question::Past(cell)) => self.answer_past(cell),
                Some(Question::TypeOids(digest)) => oids::answer(&self, digest).await,
                None => Reply::Unknown,
            };
            encode(&reply)
        })
    }

    fn answer_applicant(self: Arc<Self>, holder: Option<Holder>, application: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
        Box::pin(async move {
            match holder {
                Some(holder) => self.answer_endpoint(&holder, &application).await,
                None => self.admit_applicant(&application).await,
            }
        })
    }

    fn hear(&self, from: Origin, notice: &[u8]) {
        self.presence().take(from.node, notice);
        self.send_notices();
    }
}

impl Membership {
    /// Registers, once, what answers about a subject. It does so for as long as the caller keeps it.
    pub fn answered_by<T: Respondent>(&self, respondent: &Arc<T>) {
        let slot = self.respondents.of(T::Request::SUBJECT);
        let registered = slot.set(Arc::downgrade(respondent) as _);
        registered.expect("a daemon has one part for each subject");
    }

    /// Registers, once, what describes a lost cell to the node that restores it.
    pub fn described_by(&self, vacancies: Weak<dyn Vacancies>) {
        self.respondents.vacancies.get_or_init(|| vacancies);
    }

    /// Asks another node.
    ///
    /// # Errors
    /// Why there is no response.
    pub async fn request<R: Request>(
        &self,
        to: Origin,
        request: &R,
        patience: Duration,
    ) -> Result<Response<R>, Unanswered> {
        let bytes = R::SUBJECT.encode(request);
        let question = match R::SUBJECT {
            Subject::Writer => Question::Writer(bytes),
            Subject::Shards => Question::Shards(bytes.into()),
            Subject::Audit => Question::Audit(bytes),
            Subject::Schema => Question::Schema(bytes),
            Subject::Api => Question::Api(bytes),
            Subject::Feed => Question::Feed(bytes),
        };
        match self.ask(to, &question, patience).await? {
            Reply::Log(response) => Ok(Response(response, PhantomData)),
            Reply::NotNow(why) => Err(Unanswered::Failed(why)),
            Reply::Standing(_) | Reply::Entered | Reply::Unknown => Err(Unanswered::Unknown(to.node)),
        }
    }
}

impl<R: Request> Response<R> {
    /// `value` has the type that the request names.
    pub fn of(value: &impl Serialize) -> Self {
        Response(R::SUBJECT.encode(value), PhantomData)
    }

    /// Decodes the response.
    ///
    /// # Errors
    /// When it has another type.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, Malformed> {
        R::SUBJECT.decode(&self.0)
    }
}

impl Subject {
    fn encode(self, value: &impl Serialize) -> Vec<u8> {
        match self {
            Subject::Writer | Subject::Shards | Subject::Schema | Subject::Feed => {
                postcard::to_vec(value).expect("plain data always encodes")
            }
            Subject::Audit | Subject::Api => serde_json::to_vec(value).expect("plain data always encodes"),
        }
    }

    fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, Malformed> {
        match self {
            Subject::Writer | Subject::Shards | Subject::Schema | Subject::Feed => {
                postcard::from_bytes(bytes).map_err(|error| Malformed(error.into()))
            }
            Subject::Audit | Subject::Api => serde_json::from_slice(bytes).map_err(|error| Malformed(error.into())),
        }
    }
}

/// The respondent of each subject.
#[derive(Default)]
pub(crate) struct Respondents {
    writer: Slot,
    shards: Slot,
    audit: Slot,
    schema: Slot,
    api: Slot,
    feed: Slot,
    pub(crate) vacancies: OnceLock<Weak<dyn Vacancies>>,
}

type Slot = OnceLock<Weak<dyn Untyped>>;

impl Respondents {
    pub(crate) async fn respond(&self, subject: Subject, from: Origin, request: Vec<u8>) -> Reply {
        let Some(respondent) = self.of(subject).get().and_then(Weak::upgrade) else {
            return Reply::Unknown;
        };
        respondent.respond(from, request).await
    }

    fn of(&self, subject: Subject) -> &Slot {
        match subject {
            Subject::Writer => &self.writer,
            Subject::Shards => &self.shards,
            Subject::Audit => &self.audit,
            Subject::Schema => &self.schema,
            Subject::Api => &self.api,
            Subject::Feed => &self.feed,
        }
    }
}

/// A [`Respondent`] without its types.
trait Untyped: Send + Sync {
    fn respond(self: Arc<Self>, from: Origin, request: Vec<u8>) -> BoxFuture<'static, Reply>;
}

impl<T: Respondent> Untyped for T {
    fn respond(self: Arc<Self>, from: Origin, request: Vec<u8>) -> BoxFuture<'static, Reply> {
        let answer = self.answer(from, T::Request::SUBJECT.decode(&request));
        Box::pin(async move {
            match answer.await {
                Ok(Response(response, _)) => Reply::Log(response),
                Err(error) => Reply::NotNow(error.to_string()),
            }
        })
    }
}
