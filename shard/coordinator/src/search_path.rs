//! Which tenant a session's search path leads to.
//!
//! The server is asked after each statement that may have changed a setting. Its answer only chooses the cell: the check there
//! resolves each name again.

use synapse_shard_map::{Needs, Shard};
use synapse_shard_relay::wire::{FromServer, Response};
use synapse_shard_relay::{Sent, Stalled};
use synapse_shard_sql::Route;

use crate::dispatcher::Turn;
use crate::one_cell;

const ASK: &str = "SELECT synapse.shard_of_path(pg_catalog.current_schemas(false))";

/// What is known of the search path.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SearchPath {
    tenant: Tenant,
    /// Whether the end of the transaction may change it back.
    is_changed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Tenant {
    #[default]
    Unknown,
    None,
    In(Shard),
}

impl SearchPath {
    pub(crate) fn may_change(&mut self) {
        (self.tenant, self.is_changed) = (Tenant::Unknown, true);
    }

    /// The transaction has ended, or begins again.
    pub(crate) fn settle(&mut self) {
        if self.is_changed {
            *self = SearchPath::default();
        }
    }

    /// Takes a message of the server's answer.
    pub(crate) fn hear(&mut self, message: Response<'_>) {
        if message.tag == FromServer::DataRow {
            let shard = message.values().next().flatten().and_then(|shard| shard.parse().ok());
            self.tenant = shard.map_or(Tenant::None, |shard| Tenant::In(Shard(shard)));
        }
    }

    /// What a statement needs for its names without a schema, as far as that is known.
    pub(crate) fn needs(self, route: &Route) -> Needs {
        match self.tenant {
            Tenant::None | Tenant::In(_) if !route.tenants.follows_path => Needs::default(),
            Tenant::Unknown => Needs::default(),
            Tenant::None => Needs {
                main: true,
                ..Needs::default()
            },
            Tenant::In(shard) => Needs {
                main: false,
                shards: [shard].into_iter().collect(),
            },
        }
    }
}

/// Holds a statement back until its search path is known.
pub(crate) fn know(turn: &mut Turn<'_>, route: &Route) -> Sent {
    if !route.tenants.follows_path || turn.state.path.tenant != Tenant::Unknown {
        return Ok(());
    }
    turn.binding.drain()?;
    // This branch may lack the latest settings.
    one_cell::go_to(turn, turn.cell())?;
    // A failed transaction reads no table before it is rolled back, and the check comes after that.
    if turn.has_failed() {
        return Ok(());
    }
    turn.binding.ask(ASK);
    turn.binding.end_own_transaction();
    Err(Stalled)
}
