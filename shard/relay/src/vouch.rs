//! Tells a server whose schema change it is about to run, for the audit log. It sees only the daemon's address.

use std::net::SocketAddr;

use synapse_shard_classify::{Effect, SessionEffect, Suspicion, Verdict};

use crate::backend::{InternalQuery, Taint};
use crate::settings::literal;
use crate::state::Status;
use crate::{Binding, Sent, Stalled};

/// Proves a client's address to the node of one server connection.
pub trait Vouch: std::fmt::Debug + Send + Sync {
    /// The value of `synapse.client`, in ASCII without quotes.
    fn stamp(&self, client: SocketAddr) -> String;
}

/// Comes before each statement. Those that it concerns are inspected afterwards anyway.
pub(crate) fn before(binding: &mut Binding<'_>, verdict: &Verdict) -> Sent {
    let changes = |effect: &SessionEffect| match effect {
        SessionEffect::Inspect(Suspicion::Unproven | Suspicion::Opaque, _) => verdict.effect >= Effect::Utility,
        other => *other == SessionEffect::ChangesRoles,
    };
    let is_due = verdict.session_effects.iter().any(changes) && !binding.backend.is_vouched;
    let vouch = binding.backend.vouch.as_ref();
    let vouch = vouch.filter(|_| is_due && binding.relay.exchange.block != Status::Failed);
    let Some(stamp) = vouch
        .zip(binding.relay.address)
        .map(|(vouch, address)| vouch.stamp(address))
    else {
        return Ok(());
    };
    let (sql, goes_alone) = (
        format!("SET synapse.client = {}", literal(stamp.as_bytes())),
        binding.relay.exchange.must_come_first(verdict.effect),
    );
    if goes_alone {
        binding.drain()?;
    }
    // The next client must not find it.
    (binding.backend.is_vouched, binding.backend.taint) = (true, binding.backend.taint.max(Taint::State));
    if goes_alone {
        binding.backend.internal_query(InternalQuery::Restore, &sql);
        return Err(Stalled);
    }
    binding.run(&sql);
    Ok(())
}
