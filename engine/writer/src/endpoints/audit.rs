//! The audit logs of endpoints without a server. Each is in contact with every node, so any node can ask them all.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::NodeId;
use synapse_shard_control::FromNode;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// Questions that wait to be sent to one endpoint.
const QUEUED_MAX: usize = 4;

/// Entries in JSON, or why there are none.
type Entries = Result<Vec<u8>, String>;

/// By the name of each endpoint, and the random number of its process. It may have two connections to one node.
type Logs = HashMap<(NodeId, u64), Vec<Weak<Log>>>;

/// The log behind one control connection.
#[derive(Debug)]
pub(crate) struct Log {
    questions: mpsc::Sender<FromNode>,
    asked: Mutex<(u64, HashMap<u64, oneshot::Sender<Entries>>)>,
}

impl Log {
    /// Returns the log, and what is to be sent on that connection.
    pub(crate) fn new() -> (Arc<Log>, mpsc::Receiver<FromNode>) {
        let (questions, queued) = mpsc::channel(QUEUED_MAX);
        let asked = Mutex::default();
        (Arc::new(Log { questions, asked }), queued)
    }

    pub(crate) fn hear(&self, number: u64, entries: Entries) {
        // The asker may have given up.
        drop(self.asked().1.remove(&number).map(|asker| asker.send(entries)));
    }

    fn asked(&self) -> MutexGuard<'_, (u64, HashMap<u64, oneshot::Sender<Entries>>)> {
        self.asked.lock().expect(UNPOISONED)
    }

    async fn list(&self, filter: &[u8]) -> Option<Entries> {
        let (asker, answer) = oneshot::channel();
        let number = {
            let (count, askers) = &mut *self.asked();
            *count += 1;
            askers.retain(|_, asker| !asker.is_closed());
            askers.insert(*count, asker);
            *count
        };
        self.questions
            .send(FromNode::List(number, filter.to_vec()))
            .await
            .ok()?;
        tokio::select! {
            entries = answer => entries.ok(),
            () = self.questions.closed() => None,
        }
    }
}

/// The logs of the endpoints that are connected to this node.
#[derive(Debug, Default)]
pub struct EndpointLogs(Mutex<Logs>);

impl EndpointLogs {
    pub(crate) fn note(&self, endpoint: (NodeId, u64), log: &Arc<Log>) {
        let mut logs = self.0.lock().expect(UNPOISONED);
        logs.retain(|_, ways| {
            ways.retain(|log| log.strong_count() > 0);
            !ways.is_empty()
        });
        logs.entry(endpoint).or_default().push(Arc::downgrade(log));
    }

    /// The entries of each endpoint without a server that is connected. They and the filter are JSON.
    pub fn list(&self, filter: Vec<u8>, patience: Duration) -> BoxFuture<'static, Vec<(NodeId, Entries)>> {
        let latest = |((name, _), ways): (&(NodeId, u64), &Vec<Weak<Log>>)| {
            Some((*name, ways.iter().rev().find_map(Weak::upgrade)?))
        };
        let logs = Vec::from_iter(self.0.lock().expect(UNPOISONED).iter().filter_map(latest));
        Box::pin(async move {
            let mut asked = Vec::new();
            for (name, log) in &logs {
                let entries = timeout(patience, log.list(&filter));
                let silent = || Err("it does not answer".to_owned());
                asked.push(async move { (*name, entries.await.ok().flatten().unwrap_or_else(silent)) });
            }
            join_all(asked).await
        })
    }
}
