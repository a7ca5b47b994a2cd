//! Carries the questions that higher parts of the daemon ask each other.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use synapse_engine_identity::Origin;

use crate::Membership;
use crate::messages::{Question, Reply};

/// Answers the questions about one subject.
pub trait Respondent: Send + Sync {
    /// The answer, or why there is none.
    fn answer(self: Arc<Self>, from: Origin, question: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>>;
}

impl Membership {
    /// Registers, once, what answers about the writer.
    pub fn writer_answered_by(&self, answers: Weak<dyn Respondent>) {
        self.writer.set(answers).expect("a daemon has one part for the writer");
    }

    /// Registers, once, what answers about shards.
    pub fn shards_answered_by(&self, answers: Weak<dyn Respondent>) {
        self.shards.set(answers).expect("a daemon has one part for moves");
    }

    /// Registers, once, what answers about the audit log.
    pub fn audit_answered_by(&self, answers: Weak<dyn Respondent>) {
        self.audit.set(answers).expect("a daemon has one audit log");
    }

    /// Asks another node, of any cell.
    ///
    /// # Errors
    /// Why there is no answer.
    pub async fn ask_about_audit(&self, to: Origin, question: Vec<u8>, patience: Duration) -> Result<Vec<u8>, String> {
        answer(to, self.ask(to, &Question::Audit(question), patience).await?)
    }

    /// Asks another node.
    ///
    /// # Errors
    /// Why there is no answer.
    pub async fn ask_about_writer(&self, to: Origin, question: Vec<u8>, patience: Duration) -> Result<Vec<u8>, String> {
        answer(to, self.ask(to, &Question::Writer(question), patience).await?)
    }

    /// Asks another node, of any cell.
    ///
    /// # Errors
    /// Why there is no answer.
    pub async fn ask_about_shards(&self, to: Origin, question: Bytes, patience: Duration) -> Result<Vec<u8>, String> {
        answer(to, self.ask(to, &Question::Shards(question), patience).await?)
    }
}

pub(crate) async fn respond(respondent: &OnceLock<Weak<dyn Respondent>>, from: Origin, question: Vec<u8>) -> Reply {
    let Some(respondent) = respondent.get().and_then(Weak::upgrade) else {
        return Reply::Unknown;
    };
    let answer = respondent.answer(from, question).await;
    answer.map_or_else(Reply::NotNow, Reply::Log)
}

fn answer(from: Origin, reply: Reply) -> Result<Vec<u8>, String> {
    match reply {
        Reply::Log(answer) => Ok(answer),
        Reply::NotNow(why) => Err(why),
        Reply::Standing(_) | Reply::Entered | Reply::Unknown => Err(format!("{} runs an older program", from.node)),
    }
}
