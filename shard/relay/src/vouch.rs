//! Tells a server whose schema change it is about to run, for the audit log. It sees only the daemon's address.

use std::net::SocketAddr;

use synapse_shard_classify::{Effect, SessionEffect, Suspicion, Verdict};

use crate::Binding;
use crate::backend::{Answer, InternalQuery, Taint};
use crate::requests::{Sent, Stalled};
use crate::settings::literal;
use crate::state::Status;

/// Proves a client's address to the node of one server connection.
pub trait Vouch: std::fmt::Debug + Send + Sync {
    /// The value of `synapse.client`, in ASCII without quotes.
    fn stamp(&self, client: SocketAddr) -> String;
}

impl Binding<'_> {
    /// Comes before each statement. Those that it concerns are inspected afterwards anyway.
    pub(crate) fn vouch_for(&mut self, verdict: &Verdict) -> Sent {
        let changes = |it: &SessionEffect| match it {
            SessionEffect::Inspect(Suspicion::Unproven | Suspicion::Opaque, _) => verdict.effect >= Effect::Utility,
            other => *other == SessionEffect::ChangesRoles,
        };
        let is_due = verdict.session_effects.iter().any(changes) && !self.backend.is_vouched;
        let vouch = self.backend.vouch.as_ref();
        let vouch = vouch.filter(|_| is_due && self.relay.exchange.block != Status::Failed);
        let Some(stamp) = vouch.zip(self.relay.address).map(|(it, address)| it.stamp(address)) else {
            return Ok(());
        };
        let (sql, goes_alone) = (
            format!("SET synapse.client = {}", literal(stamp.as_bytes())),
            self.must_come_first(verdict.effect),
        );
        if goes_alone {
            self.drain()?;
        }
        // The next client must not find it.
        (self.backend.is_vouched, self.backend.taint) = (true, self.backend.taint.max(Taint::State));
        if goes_alone {
            self.backend.internal_query(InternalQuery::Restore, &sql);
            return Err(Stalled);
        }
        self.insert(&sql, Answer::Hidden);
        Ok(())
    }
}
