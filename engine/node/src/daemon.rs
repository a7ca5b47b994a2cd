//! The parts of a running node, each with its own state.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use synapse_engine_apply::applying::Applying;
use synapse_engine_capture::Heard;
use synapse_engine_local::messages::Answers;
use synapse_engine_local::shared::Shared;
use synapse_engine_membership::Membership;
use synapse_engine_policies::sequences::Sequences;
use synapse_engine_transport::Keys;
use tokio::sync::watch;

use crate::answer::OpenCopy;
use crate::backups::Backups;
use crate::status::SlotWatch;

/// A node from its start until it stops, or begins anew as another incarnation.
#[derive(Debug)]
pub(crate) struct Daemon {
    pub(crate) shared: Arc<Shared>,
    pub(crate) heard: Arc<Heard>,
    pub(crate) applying: Arc<Applying>,
    pub(crate) sequences: Arc<Sequences>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) schema: Arc<synapse_engine_schema::Changes>,
    /// The certificates and the key for the links.
    pub(crate) keys: Arc<Keys>,
    /// How far the server's WAL is archived, if it is.
    pub(crate) archived: watch::Sender<synapse_backup_archive::Progress>,
    pub(crate) backups: Backups,
    pub(crate) slot: SlotWatch,
    /// Copies of this node that joining peers are taking.
    pub(crate) copies: Mutex<BTreeMap<u64, Arc<OpenCopy>>>,
}

impl Daemon {
    /// Makes the parts of a node. From then on requests to this node are answered.
    pub(crate) fn new(shared: Arc<Shared>, keys: Arc<Keys>) -> Arc<Daemon> {
        let heard = Arc::new(Heard::default());
        let membership = Membership::new(Arc::clone(&shared), Arc::clone(&keys));
        let daemon = Arc::new(Daemon {
            applying: Arc::new(Applying::new(Arc::clone(&shared))),
            sequences: Arc::new(Sequences::new(Arc::clone(&shared), Arc::clone(&heard))),
            schema: Arc::new(synapse_engine_schema::Changes::new(
                Arc::clone(&shared),
                Arc::clone(&membership),
            )),
            membership,
            archived: watch::Sender::default(),
            backups: Backups::default(),
            slot: SlotWatch::default(),
            keys,
            copies: Mutex::default(),
            heard,
            shared,
        });
        let answers: Arc<dyn Answers> = Arc::clone(&daemon) as _;
        daemon.shared.answered_by(Arc::downgrade(&answers));
        daemon
    }
}
