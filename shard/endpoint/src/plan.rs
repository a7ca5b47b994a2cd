//! Where a transaction has to run. It follows from the port and from the classifier's verdicts, before any node is chosen.

use synapse_shard_relay::Pooling;

use crate::node_pools::Access;
use crate::session::Session;

/// The kind of node and of connection for a session's next transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// On the writer.
    Write,
    /// On any node that is current.
    Read,
    /// It only reads, but what the writer alone has.
    ReadOnWriter,
}

impl Plan {
    pub(crate) fn access(self) -> Access {
        match self {
            Plan::Write => Access::Write,
            Plan::Read | Plan::ReadOnWriter => Access::Read,
        }
    }
}

impl Session {
    pub(crate) fn plan(&mut self) -> Plan {
        let may_split =
            self.endpoint.config().split && self.pooling != Pooling::Session && !self.relay.reads_on_writer();
        match self.client.who.port {
            Access::Write if may_split && self.endpoint.with_cache(|cache| self.relay.split(cache)) => Plan::Read,
            Access::Write => Plan::Write,
            // A dump needs the positions of the sequences.
            Access::Read if self.relay.reads_on_writer() || &*self.client.who.application == "pg_dump" => {
                Plan::ReadOnWriter
            }
            Access::Read => Plan::Read,
        }
    }
}
