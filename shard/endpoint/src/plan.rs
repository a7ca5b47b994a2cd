//! Where a transaction has to run. It follows from the port and from the classifier's verdicts, before any node is chosen.

use synapse_shard_relay::{Pooling, Relay};

use crate::Endpoint;
use crate::clients::Client;
use crate::node_pools::Access;

/// The kind of node and of connection for a session's next transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// On the writer.
    Write,
    /// On any node that is current.
    Read,
    /// The transaction only reads, but what the writer alone has.
    ReadOnWriter,
}

impl Plan {
    pub(crate) fn access(self) -> Access {
        match self {
            Plan::Write => Access::Write,
            Plan::Read | Plan::ReadOnWriter => Access::Read,
        }
    }

    /// The plan for the next transaction of a client.
    pub(crate) fn of(endpoint: &Endpoint, client: &Client, relay: &mut Relay) -> Self {
        let needs_writer = relay.transaction.reads_on_writer;
        let may_use_replica = endpoint.config().split && relay.pooling != Pooling::Session && !needs_writer;
        match client.who.port {
            Access::Write if may_use_replica && endpoint.with_cache(|cache| relay.choose_replica(cache)) => Plan::Read,
            Access::Write => Plan::Write,
            // A dump needs the positions of the sequences.
            Access::Read if needs_writer || &*client.who.application == "pg_dump" => Plan::ReadOnWriter,
            Access::Read => Plan::Read,
        }
    }
}
