//! What the writer lease needs of the metadata log and of the messages between nodes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_cluster::{Command, State};
use synapse_engine_identity::Origin;
use tokio::sync::watch;

use crate::Membership;
use crate::messages::{Question, Reply};

/// Answers the questions of [`Membership::ask_about_writer`].
pub trait WriterAnswers: Send + Sync {
    /// The answer, or why there is none.
    fn answer(self: Arc<Self>, from: Origin, question: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>>;
}

impl Membership {
    /// Registers, once, what answers about the writer.
    pub fn writer_answered_by(&self, answers: Weak<dyn WriterAnswers>) {
        self.writer.set(answers).expect("a daemon has one part for the writer");
    }

    pub(crate) async fn answer_about_writer(&self, from: Origin, question: Vec<u8>) -> Reply {
        match self.writer.get().and_then(Weak::upgrade) {
            Some(answers) => answers
                .answer(from, question)
                .await
                .map_or_else(Reply::NotNow, Reply::Log),
            None => Reply::Unknown,
        }
    }

    /// Asks another node.
    ///
    /// # Errors
    /// Why there is no answer.
    pub async fn ask_about_writer(&self, to: Origin, question: Vec<u8>, patience: Duration) -> Result<Vec<u8>, String> {
        match self.ask(to, &Question::Writer(question), patience).await? {
            Reply::Log(answer) => Ok(answer),
            Reply::NotNow(why) => Err(why),
            Reply::Standing(_) | Reply::Entered | Reply::Unknown => Err(format!("{} runs an older program", to.node)),
        }
    }

    /// The states of the log, as long as it is open.
    #[must_use]
    pub fn states(&self) -> Option<watch::Receiver<Arc<State>>> {
        Some(self.open_log()?.watch())
    }

    /// Proposes a command. A node that knows no other begins the log for it.
    ///
    /// # Errors
    /// Why the members have not agreed, as far as this node knows.
    pub fn agree(&self, command: Command) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            self.found_alone().await.map_err(|error| error.to_string())?;
            self.decide(command).await.map(drop).map_err(|error| error.to_string())
        })
    }

    /// Makes sure that this node knows no less after a crash than it does now.
    ///
    /// # Errors
    /// When the log cannot be written.
    pub fn remember(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            self.open_log()
                .ok_or("the metadata log is not open")?
                .remember()
                .await
                .map_err(|error| error.to_string())
        })
    }
}
