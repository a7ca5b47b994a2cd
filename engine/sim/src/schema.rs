//! Schema changes with leases and fences (decision 21), in a world of its own.
//!
//! The lease is the metadata log's [`State`](synapse_engine_cluster::State), and the questions are the daemon's
//! [`Round`](synapse_engine_cluster::Round). A table is only the count of its changes, and a row the count that it was written
//! under. Daemons and servers crash, clocks leap, and messages are lost or come late. A turn may leave out any minority,
//! also one that is well.
//!
//! The laws: *one order* (all nodes make the same changes in the same order), *rows fit* (no row meets another definition than
//! its own), and *no fence stays* (once faults end, every table takes writes again).

mod daemon;
mod database;
mod world;

/// A rule that is left out, to show that a law needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omission {
    /// The lease alone gives the turn.
    Claim,
    /// A claim ends with its daemon.
    DurableClaim,
    /// A fence ends with its daemon, as a session's lock would.
    DurableFence,
    /// Nobody waits for what is on its way.
    CatchUp,
    /// A fence is lowered when the transaction has ended, before it is applied.
    AwaitOutcome,
    /// A late request may take over the fences of another turn.
    OneTurnsFences,
    /// Only a replay lowers fences.
    LowerAfterRollback,
    /// Nobody is asked about the turns of a node that is left out.
    Vouch,
    /// A turn that leaves a node out changes the form of rows.
    OnlyAdds,
}

/// Runs one seed. Returns how many schema changes have committed.
///
/// # Errors
/// The law that is broken.
pub fn run(seed: u64, omission: Option<Omission>) -> Result<u64, &'static str> {
    world::World::new(seed, omission).live()
}

#[cfg(test)]
mod tests;
