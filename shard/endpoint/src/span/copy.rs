//! Gives the parked branches their `COPY`.

use futures_util::future::join_all;

use super::Span;
use super::ask::{Asker, Failure, Until};
use crate::session::{Checkout, Session};

impl Session {
    pub(super) async fn begin_copies(&mut self, span: &mut Span, active: &mut Checkout) -> Result<(), Failure> {
        for (cell, sql) in self.relay.take_copies() {
            span.branch(active, cell).ok_or(Failure::Lost)?.server.backend.ask(&sql);
        }
        match self.drive_copies(span, Until::Copying).await {
            Err(Failure::Refused(problem)) => self.binding(active).cannot_switch(problem),
            done => return done,
        }
        Ok(())
    }

    pub(super) async fn copy(&mut self, span: &mut Span, active: &mut Checkout) -> Result<(), Failure> {
        let (messages, are_last) = self.relay.take_copied();
        span.copying().for_each(|it| it.server.backend.copy(&messages));
        match self
            .drive_copies(span, if are_last { Until::Answered } else { Until::Sent })
            .await
        {
            Err(Failure::Refused(problem)) => self.binding(active).copy_fails(problem),
            done => return done,
        }
        Ok(())
    }

    /// Their errors are expected: the statement has failed already.
    pub(super) async fn fail_copies(&mut self, span: &mut Span) -> Result<(), Failure> {
        span.copying().for_each(|it| it.server.backend.fail_copy());
        match self.drive_copies(span, Until::Answered).await {
            Err(Failure::Refused(_)) => Ok(()),
            done => done,
        }
    }

    async fn drive_copies(&mut self, span: &mut Span, until: Until) -> Result<(), Failure> {
        let asker = Asker::new(&self.client, &span.watch);
        let mut steps = Vec::new();
        for branch in span.parked.iter_mut().filter(|it| it.server.backend.is_busy()) {
            steps.push(asker.copy(branch, until));
        }
        let mut outcomes = join_all(steps).await;
        asker.finish(&mut self.relay);
        outcomes.sort_by_key(|it| !matches!(it, Err(Failure::Lost)));
        outcomes
            .into_iter()
            .try_for_each(|rows| rows.map(|rows| self.relay.note_copied(rows)))
    }
}

impl Span {
    /// Nothing else keeps a parked branch busy.
    pub(super) fn copying(&mut self) -> impl Iterator<Item = &mut Checkout> {
        self.parked.iter_mut().filter(|it| it.server.backend.is_busy())
    }
}
