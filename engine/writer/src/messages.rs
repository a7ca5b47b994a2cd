//! What nodes ask each other about the writer. Later versions only append.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::terms::Certain;
use synapse_engine_identity::{NodeId, Origin, TxnId, VersionVector};
use synapse_engine_local::messages::{decode, encode};
use synapse_wal_types::Lsn;
use tokio::time::timeout;

use crate::{Move, Writer};

/// Each names the type of its answer. An answer begins with the latest epoch that its sender knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// [`Standing`].
    Standing,
    /// `()`. The asker holds the lease, and needs it for longer.
    Renew { epoch: u64, valid: Duration },
    /// `()`. The asker has shut its gate.
    Resign,
    /// `Seal`.
    Seal { epoch: u64 },
    /// `Lsn`: how far the asker's stream is durable, once that is `until`. All of that was read in this run of the server or before.
    Hold { server_run: u64, until: Lsn },
    /// `Lsn`: how far the asker's stream is applied, once that is this far.
    Applied(Lsn, Certain),
    /// [`Certain`]: the latest word of this writer.
    Certain(Origin),
    /// `()`, once this transaction is durable. The asker has it.
    Keep(TxnId),
    /// `()`, once these transactions are applied. The asker has them.
    CatchUp(VersionVector),
    /// `NodeId`: the new writer.
    Move(Move),
    /// `Option<Passwords>` of the writer, unless they have this digest.
    Passwords(u64),
    /// `(Passwords, Changed)`, for a successor.
    DatedPasswords,
    /// `Option<Profile>`, unless it has this digest.
    Profile(u64),
}

/// What a node says of itself.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Standing {
    /// Whether it is the writer, and takes transactions.
    pub writes: bool,
    /// Why it cannot become the writer; null if it can.
    pub unfit: Option<String>,
    /// Whether it has heard nothing of the writer for too long.
    pub misses_writer: bool,
    /// Connections of all endpoints to its server.
    pub connections: usize,
    /// The version of its daemon.
    pub version: String,
    /// The version of its server.
    pub pg_version: String,
}

impl Writer {
    /// Asks a node, perhaps this one. A newer epoch in the answer has shut the gate by the time that this returns.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        to: Origin,
        question: &Question,
        patience: Duration,
    ) -> Result<T, String> {
        let answer = if to == self.shared.me {
            timeout(patience, self.witness(to, question.clone()))
                .await
                .map_err(|_| format!("{} has not answered", to.node))??
        } else {
            self.membership
                .ask_about_writer(to, encode(question).into(), patience)
                .await?
        };
        let (epoch, answer) =
            decode(&answer).map_err(|error| format!("cannot read the answer of {}: {error}", to.node))?;
        self.learn(epoch);
        Ok(answer)
    }

    /// Asks all members at once, until the answers are enough.
    pub(crate) async fn gather<T: DeserializeOwned>(
        &self,
        question: &Question,
        patience: Duration,
        enough: impl Fn(&BTreeMap<NodeId, T>) -> bool,
    ) -> BTreeMap<NodeId, T> {
        let ask = |to: Origin| async move { (to.node, self.ask(to, question, patience).await) };
        let mut asked: FuturesUnordered<_> = self.shared.members().origins().map(ask).collect();
        let mut answers = BTreeMap::new();
        while !enough(&answers)
            && let Some((node, answer)) = asked.next().await
        {
            match answer {
                Ok(answer) => drop(answers.insert(node, answer)),
                Err(why) => tracing::debug!(%node, why, "no answer about the writer"),
            }
        }
        answers
    }
}
