//! Lets those who ask the server the same question at once share one answer.
//!
//! All short questions wait in one session. The slower a server is, the more often endpoints look for deadlocks. With a reading
//! for each of them, that queue would grow until no endpoint got the catalogue in time.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use synapse_engine_context::shared::UNPOISONED;

/// The law **no answer is older than its question**. Each question has at most one reading that somebody waits for.
#[derive(Debug, Default)]
pub(crate) struct Readings<T> {
    questions: std::sync::Mutex<HashMap<&'static str, Arc<Question<T>>>>,
}

#[derive(Debug, Default)]
struct Question<T> {
    /// How many of its readings have begun.
    begun: AtomicU64,
    /// The number of the last that has ended well, and its answer. It is locked during a reading.
    last: tokio::sync::Mutex<(u64, T)>,
}

impl<T: Clone + Default> Readings<T> {
    /// The answer of a reading that has begun after this call. That is `reading`, unless another caller's comes first.
    pub(crate) async fn read<E>(&self, sql: &'static str, reading: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let question = Arc::clone(self.questions.lock().expect(UNPOISONED).entry(sql).or_default());
        let earlier = question.begun.load(Ordering::SeqCst);
        let mut last = question.last.lock().await;
        if last.0 <= earlier {
            let number = question.begun.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (number, reading.await?);
        }
        Ok(last.1.clone())
    }
}

#[cfg(test)]
mod tests;
