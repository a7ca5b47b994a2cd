//! What goes to the client. Answers are held back while that is harmless: what the client has not seen may differ in a repeat.

use synapse_shard_buffers::{append, remove};

use crate::script::Filter;
use crate::wire::{Field, FromServer, Problem, Response, put};

/// More than this is not held back.
pub(crate) const HELD_BYTES_MAX: usize = 32 << 10;
/// A transaction that has sent or been shown more than this cannot be repeated.
pub(crate) const RECORD_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Output {
    bytes: Vec<u8>,
    /// The bytes before this may be sent.
    released: usize,
    /// The answers that the client has got in this transaction.
    shown: Vec<u8>,
    /// How much of `shown` the present attempt has given.
    matched: usize,
    /// Why the record of this transaction has been given up.
    pub(crate) unrecorded: Option<&'static str>,
    /// Whether the present attempt has given another answer than the client has seen.
    pub(crate) diverged: bool,
    /// While a statement of a script runs.
    pub(crate) filter: Option<Filter>,
}

/// Notices, settings and notifications are no answers.
fn is_answer(message: &Response<'_>) -> bool {
    !matches!(
        message.tag,
        FromServer::Notice | FromServer::ParameterStatus | FromServer::Notification
    )
}

fn is_same(one: Response<'_>, other: Response<'_>) -> bool {
    match (one.tag, other.tag) {
        (FromServer::RowDescription, FromServer::RowDescription)
        | (FromServer::ParameterDescription, FromServer::ParameterDescription) => one.shape() == other.shape(),
        (FromServer::Error, FromServer::Error) => one.field(Field::Code) == other.field(Field::Code),
        _ => one == other,
    }
}

impl Output {
    pub(crate) fn push(&mut self, tag: FromServer, body: &[u8]) {
        match self.filter.take() {
            None => self.add(tag, body),
            Some(filter) => self.filter = filter.pass(Response { tag, body }, |tag, body| self.add(tag, body)),
        }
    }

    fn add(&mut self, tag: FromServer, body: &[u8]) {
        let message = Response { tag, body };
        match Response::first(&self.shown[self.matched..]) {
            None => put(&mut self.bytes, tag, &[body]),
            Some(_) if !is_answer(&message) => {}
            Some(shown) if !self.diverged && is_same(shown, message) => self.matched += shown.size(),
            Some(_) => self.diverged = true,
        }
    }

    pub(crate) fn error(&mut self, problem: &Problem) {
        self.push(FromServer::Error, &problem.body("ERROR"));
    }

    /// Takes whole rows, outside of a repeat.
    pub(crate) fn push_rows(&mut self, rows: &[u8]) {
        append(&mut self.bytes, rows);
    }

    /// Passes on a part of a large message.
    pub(crate) fn stream(&mut self, bytes: &[u8]) {
        self.diverged |= self.is_repeating();
        if !self.diverged {
            self.give_up("It has returned a row above 64 kB.");
            self.bytes.extend_from_slice(bytes);
            self.release();
        }
    }

    /// The transaction can no longer be repeated.
    pub(crate) fn give_up(&mut self, why: &'static str) {
        self.unrecorded.get_or_insert(why);
    }

    pub(crate) fn held(&self) -> usize {
        self.bytes.len() - self.released
    }

    /// Lets the client see everything, while its transaction goes on.
    pub(crate) fn release(&mut self) {
        if self.shown.len() > RECORD_BYTES_MAX {
            self.give_up("It has returned more than 1 MB.");
        }
        if self.unrecorded.is_none() {
            let mut rest = &self.bytes[self.released..];
            while let Some(first) = Response::first(rest) {
                let answers: usize = Response::all(rest).take_while(is_answer).map(Response::size).sum();
                self.shown.extend_from_slice(&rest[..answers]);
                self.matched += answers;
                rest = &rest[answers.max(first.size())..];
            }
        }
        self.released = self.bytes.len();
    }

    /// Lets the client see everything, and begins a new record.
    pub(crate) fn finish(&mut self) {
        (self.released, self.matched, self.unrecorded, self.diverged) = (self.bytes.len(), 0, None, false);
        self.shown = Vec::new();
    }

    /// Drops what the client has not seen. The rest has to come again.
    pub(crate) fn rewind(&mut self) {
        self.bytes.truncate(self.released);
        (self.matched, self.filter) = (0, None);
    }

    pub(crate) fn is_repeating(&self) -> bool {
        self.matched < self.shown.len()
    }

    pub(crate) fn has_shown(&self) -> bool {
        self.unrecorded.is_some() || !self.shown.is_empty()
    }

    pub(crate) fn ready(&self) -> &[u8] {
        &self.bytes[..self.released]
    }

    pub(crate) fn sent(&mut self, count: usize) {
        self.released -= count;
        // In the middle of a long answer the buffer is needed again at once.
        if self.has_shown() {
            self.bytes.drain(..count);
        } else {
            remove(&mut self.bytes, count);
        }
    }
}
