//! Keeps `currval` and `lastval` a client's own, on connections that clients share.

use synapse_shard_classify::Effect;

use crate::backend::{Answer, InternalQuery};
use crate::state::Status;
use crate::{Binding, Sent, Stalled};

/// The last draw on a connection whose values belong to several clients.
pub(crate) const NO_CLIENT: (u64, u64) = (0, 0);

/// What a client's `currval` and `lastval` need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LastValues {
    /// The client has not asked for them.
    #[default]
    Unread,
    /// The client has not asked for them, and another client's values may have replaced its earlier ones.
    Mixed,
    /// They were mixed, and have been discarded together with what its transaction had drawn.
    Discarded,
    /// The client draws only on a connection without other clients' values.
    Own,
}

pub(crate) fn draws(binding: &mut Binding<'_>) {
    let Binding { relay, backend } = binding;
    let is_mixed = backend.last_draw.is_some_and(|last| last != (relay.id, relay.draws));
    relay.draws += 1;
    backend.last_draw = Some(match relay.last_values {
        LastValues::Own if is_mixed => NO_CLIENT,
        LastValues::Own | LastValues::Mixed | LastValues::Discarded | LastValues::Unread => (relay.id, relay.draws),
    });
    if is_mixed && relay.last_values != LastValues::Own {
        relay.last_values = LastValues::Mixed;
    }
}

/// A utility statement may draw in an event trigger, or for a new column. Mostly it does not, so the client keeps its values.
pub(crate) fn may_draw(binding: &mut Binding<'_>) {
    let own = (binding.relay.id, binding.relay.draws);
    let is_mixed = binding.backend.last_draw.is_some_and(|last| last != own);
    binding.backend.last_draw = Some(if is_mixed { NO_CLIENT } else { own });
}

/// A transaction that has written may ask for a value that it has just drawn. It draws again, among its own values.
pub(crate) fn reads_last_values(binding: &mut Binding<'_>) -> Sent {
    if matches!(binding.relay.last_values, LastValues::Mixed | LastValues::Discarded) {
        let starts_over = binding.relay.transaction.wrote && binding.can_start_over();
        if starts_over {
            binding.drain()?;
        }
        (binding.backend.last_draw, binding.relay.last_values) = (Some(NO_CLIENT), LastValues::Own);
        if starts_over {
            return binding.start_over();
        }
    }
    binding.relay.last_values = LastValues::Own;
    Ok(())
}

/// Code that no catalogue shows finds no other client's values. Later draws keep their cached numbers.
pub(crate) fn may_read_last_values(binding: &mut Binding<'_>, effect: Effect) -> Sent {
    if binding.relay.last_values == LastValues::Mixed {
        binding.backend.last_draw = Some(NO_CLIENT);
        binding.relay.last_values = if binding.relay.transaction.wrote {
            LastValues::Discarded
        } else {
            LastValues::Unread
        };
    }
    make_own(binding, effect)
}

/// Makes sure that `currval` and `lastval` have only this client's latest values. An error is better than another number.
pub(crate) fn make_own(binding: &mut Binding<'_>, effect: Effect) -> Sent {
    let (own, exchange) = ((binding.relay.id, binding.relay.draws), &binding.relay.exchange);
    if binding.backend.last_draw.is_none_or(|last| last == own) || exchange.block == Status::Failed {
        return Ok(());
    }
    if binding.relay.exchange.must_come_first(effect) {
        binding.drain()?;
        binding
            .backend
            .internal_query(InternalQuery::Restore, "DISCARD SEQUENCES");
        binding.backend.last_draw = None;
        return Err(Stalled);
    }
    binding.insert("DISCARD SEQUENCES", Answer::Discarded);
    binding.backend.last_draw = None;
    Ok(())
}

/// Whether the client's last draw was on this connection, and nobody has drawn there since.
#[must_use]
pub fn has_last_draw(binding: &Binding<'_>) -> bool {
    binding.backend.last_draw == Some((binding.relay.id, binding.relay.draws))
}

/// The connection's `currval` and `lastval` are not those that one server would have. The client gets an error for them.
pub fn disown(binding: &mut Binding<'_>) {
    binding.backend.last_draw = Some(NO_CLIENT);
}
