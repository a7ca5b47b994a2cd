//! The PostgreSQL server beside the daemon.

use std::sync::Mutex;

use synapse_wal_types::SlotName;
use tokio::sync::watch;

use crate::lock_order::UNPOISONED;

/// The daemon's knowledge of its server.
#[derive(Debug)]
pub struct Server {
    /// The slot that capture reads from.
    pub slot: SlotName,
    /// The server's version.
    pub version: Mutex<String>,
    phase: Mutex<Phase>,
    /// Why this server's WAL is not the one that peers know. Nothing can be captured or applied any more.
    pub went_back: watch::Sender<Option<String>>,
    /// The error that ended the last connection to the server. It is cleared when all is well again.
    pub trouble: Mutex<Option<String>>,
}

impl Server {
    pub(crate) fn new(slot: SlotName) -> Self {
        Server {
            slot,
            version: Mutex::default(),
            phase: Mutex::new(Phase::Starting),
            went_back: watch::Sender::new(None),
            trouble: Mutex::default(),
        }
    }

    /// How far the daemon has come.
    pub fn phase(&self) -> Phase {
        self.phase.lock().expect(UNPOISONED).clone()
    }

    /// Enters a phase, and returns the one before. One task at a time does so: that which joins, then that which runs a
    /// generation, and the applier while it runs.
    pub fn enter(&self, phase: Phase) -> Phase {
        std::mem::replace(&mut *self.phase.lock().expect(UNPOISONED), phase)
    }
}

/// How far the daemon has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The daemon connects, reads its journal back and catches up with its own stream.
    Starting,
    /// It copies tables from a peer.
    Copying,
    /// It captures and applies.
    Streaming,
    /// Something is blocked that an operator must see.
    Stopped(String),
}
