//! Which tenant a session's search path leads to.
//!
//! Its server is asked after each statement that may have changed a setting. The answer only chooses the cell: the check there
//! resolves each name again.

use synapse_shard_cut::Route;
use synapse_shard_map::{Needs, Shard};

use crate::Binding;
use crate::backend::Answer;
use crate::requests::{Sent, Stalled};
use crate::settings::literal;
use crate::state::{SimpleQuery, Status};
use crate::wire::Response;

const ASK: &str = "SELECT synapse.shard_of_path(pg_catalog.current_schemas(false))";

/// What is known of the search path.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Path {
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

impl Path {
    pub(crate) fn may_change(&mut self) {
        (self.tenant, self.is_changed) = (Tenant::Unknown, true);
    }

    /// The transaction has ended, or begins again.
    pub(crate) fn settle(&mut self) {
        if self.is_changed {
            *self = Path::default();
        }
    }

    pub(crate) fn hear(&mut self, row: Response<'_>) {
        let shard = row.values().next().flatten().and_then(|it| it.parse().ok());
        self.tenant = shard.map_or(Tenant::None, |it| Tenant::In(Shard(it)));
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

impl Binding<'_> {
    /// Holds a statement back until its search path is known.
    pub(crate) fn know_path(&mut self, route: &Route) -> Sent {
        if !route.tenants.follows_path || self.relay.path.tenant != Tenant::Unknown {
            return Ok(());
        }
        self.drain()?;
        // This branch may lack the latest settings.
        self.go_to(self.backend.cell)?;
        let exchange = &self.relay.exchange;
        // A failed transaction reads no table before it is rolled back, and the check comes after that.
        if exchange.block == Status::Failed {
            return Ok(());
        }
        // A simple query must begin its own transaction: it may choose the isolation level, and PostgreSQL 18 would not end ours.
        let is_apart =
            exchange.query == SimpleQuery::Begun && exchange.block == Status::Idle && exchange.last.is_none();
        self.insert(ASK, Answer::Path);
        for sql in ["BEGIN", "ROLLBACK"].into_iter().filter(|_| is_apart) {
            self.insert(sql, Answer::Hidden);
        }
        Err(Stalled)
    }
}

/// The call by which a cell checks the tenants' tables of a statement.
pub(crate) fn check(route: &Route) -> Option<String> {
    let names = &route.tenants.names;
    let resolved = names
        .iter()
        .map(|it| format!("pg_catalog.to_regclass({})", literal(it.as_bytes())));
    let resolved = Vec::from_iter(resolved).join(", ");
    (!names.is_empty()).then(|| format!("synapse.enter_tenants(ARRAY[{resolved}], {})", route.locks_rows))
}
