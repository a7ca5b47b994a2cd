//! The parts of a running node, each with its own state.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use synapse_engine_apply::applying::Applying;
use synapse_engine_audit::Audit;
use synapse_engine_capture::Heard;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::Answers;
use synapse_engine_context::shared::Shared;
use synapse_engine_feed::Feeds;
use synapse_engine_membership::Membership;
use synapse_engine_policies::sequences::Sequences;
use synapse_engine_transport::Keys;
use synapse_engine_writer::Writer;
use synapse_shard_cells::Moves;
use synapse_shard_endpoint::{Cluster, Endpoint};
use tokio::sync::watch;

use crate::answer::{KeptKeys, NewCells, OpenCopy};
use crate::audit::Auditor;
use crate::backups::Backups;
use crate::checks::Checks;
use crate::status::{Glances, Reports, SlotWatch, Usages};

/// A node from its start until it stops, or begins anew as another incarnation.
#[derive(Debug)]
pub(crate) struct Daemon {
    pub(crate) shared: Arc<Shared>,
    pub(crate) heard: Arc<Heard>,
    pub(crate) applying: Arc<Applying>,
    pub(crate) sequences: Arc<Sequences>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) schema: Arc<synapse_engine_schema::Changes>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) moves: Arc<Moves>,
    pub(crate) feeds: Arc<Feeds>,
    pub(crate) auditor: Arc<Auditor>,
    /// It answers for as long as it is kept.
    _new_cells: Arc<NewCells>,
    /// The address for applications, if this node has one.
    pub(crate) endpoint: Option<Arc<Endpoint>>,
    /// The certificates and the key for the links.
    pub(crate) keys: Arc<Keys>,
    /// How far the server's WAL is archived, if it is.
    pub(crate) archived: watch::Sender<synapse_backup_archive::Progress>,
    pub(crate) backups: Backups,
    pub(crate) checks: Checks,
    pub(crate) glances: Glances,
    /// The size and load of the cells.
    pub(crate) usages: Usages,
    pub(crate) slot: SlotWatch,
    pub(crate) reports: Reports,
    /// A status decodes blocks of journals. One is built at a time, however many ask over HTTP.
    pub(crate) building: Arc<tokio::sync::Mutex<()>>,
    /// Copies of this node that joining peers are taking.
    pub(crate) copies: Mutex<BTreeMap<u64, Arc<OpenCopy>>>,
    pub(crate) kept_keys: KeptKeys,
    /// Held while a resync of this node begins. It is no source meanwhile, so two nodes cannot replace each other's rows.
    pub(crate) resync: tokio::sync::Mutex<()>,
    restarts: AtomicBool,
}

impl Daemon {
    /// Makes the parts of a node. From then on requests to this node are answered.
    pub(crate) fn new(shared: Arc<Shared>, keys: Arc<Keys>, audit: Audit) -> Arc<Daemon> {
        let heard = Arc::new(Heard::default());
        let membership = Membership::new(Arc::clone(&shared), Arc::clone(&keys));
        let writer = Writer::new(Arc::clone(&shared), Arc::clone(&membership));
        let cluster = Cluster {
            keys: Arc::clone(&keys),
            addresses: shared.config.cluster.join.clone(),
            advertised: synapse_engine_membership::own_address(&shared.config),
            own: Some(Arc::clone(&writer.endpoints) as _),
            file: shared.config.file.clone(),
            audit: audit.clone(),
            region: shared.config.node.region.clone(),
        };
        let listens = shared
            .config
            .endpoint
            .clone()
            .filter(|it| it.listen.or(it.read_listen).is_some());
        let applying = Arc::new(Applying::new(Arc::clone(&shared)));
        let daemon = Arc::new(Daemon {
            feeds: Feeds::new(Arc::clone(&applying), Arc::clone(&membership), Arc::clone(&writer)),
            endpoint: listens.map(|config| Endpoint::new(config, cluster)),
            moves: Moves::new(Arc::clone(&shared), Arc::clone(&membership), Arc::clone(&writer)),
            auditor: Auditor::new(audit, Arc::clone(&shared), Arc::clone(&membership)),
            _new_cells: NewCells::new(Arc::clone(&shared), Arc::clone(&membership)),
            writer,
            applying,
            sequences: Arc::new(Sequences::new(Arc::clone(&shared), Arc::clone(&heard))),
            schema: Arc::new(synapse_engine_schema::Changes::new(
                Arc::clone(&shared),
                Arc::clone(&membership),
            )),
            membership,
            archived: watch::Sender::default(),
            backups: Backups::default(),
            checks: Checks::default(),
            glances: Glances::default(),
            usages: Usages::default(),
            slot: SlotWatch::default(),
            reports: Reports::default(),
            building: Arc::default(),
            keys,
            copies: Mutex::default(),
            kept_keys: KeptKeys::default(),
            resync: tokio::sync::Mutex::default(),
            restarts: AtomicBool::new(false),
            heard,
            shared,
        });
        let answers: Arc<dyn Answers> = Arc::clone(&daemon) as _;
        daemon.shared.answered_by(Arc::downgrade(&answers));
        daemon.membership.answered_by(&daemon);
        daemon.moves.archived_by(Arc::downgrade(&daemon) as _);
        daemon
    }

    /// Stops all parts, and has them started again.
    pub(crate) fn restart(&self) {
        self.restarts.store(true, Ordering::SeqCst);
        self.shared.shutdown.cancel();
    }

    pub(crate) fn restarts(&self) -> bool {
        self.restarts.load(Ordering::SeqCst)
    }

    /// Sends the clients of endpoints elsewhere, and then refuses all other writes.
    pub(crate) async fn refuse_writes(&self) -> Result<(), Error> {
        self.writer.empty().await;
        synapse_engine_join::refuse_writes(&self.shared).await
    }

    pub(crate) async fn allow_writes(&self) -> Result<(), Error> {
        synapse_engine_join::allow_writes(&self.shared).await?;
        self.writer.admit();
        Ok(())
    }
}
