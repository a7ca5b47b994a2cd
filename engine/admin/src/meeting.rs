//! The commands that restore all cells find each other in the store (decision 47).
//!
//! Each keeps one object there up to date. It counts only once it names the present digest of the reader, so what an earlier
//! restore has left is passed over. No object has a secret.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use synapse_backup_store::{Error as StoreError, Store};
use synapse_bin_console::columns::listed;
use synapse_bin_console::narrate;
use synapse_engine_identity::CellName;
use synapse_engine_node::JoinToken;
use synapse_engine_setup::Saved;

use crate::survey::require_fit;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The object `restores/NAME/CELL.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// That of the secret with which its node joins.
    pub(crate) digest: String,
    /// The digests of the others, as it has read them.
    seen: BTreeMap<CellName, String>,
    /// Where it has found that each cell stops.
    stops: Vec<String>,
    pub(crate) saved: Saved,
    /// From `main`: a token that leads to it, without a valid secret.
    welcome: Option<String>,
}

/// One command's side.
pub(crate) struct Meeting {
    store: Store,
    folder: String,
    cell: CellName,
    pub(crate) own: Report,
    /// The other cells, once they have answered.
    pub(crate) others: BTreeMap<CellName, Report>,
}

impl Meeting {
    /// `purpose` is the same for all commands of one restore.
    pub(crate) fn new(
        store: Store,
        purpose: &str,
        cell: CellName,
        (digest, stops, saved): (String, Vec<String>, Saved),
    ) -> Self {
        let name = blake3::hash(purpose.as_bytes()).to_hex();
        Meeting {
            folder: format!("restores/{}", &name[..16]),
            own: Report {
                digest,
                seen: BTreeMap::new(),
                stops,
                saved,
                welcome: None,
            },
            others: BTreeMap::new(),
            store,
            cell,
        }
    }

    /// Returns when all these cells are restored, and fit together.
    pub(crate) async fn gather(&mut self, cells: &[CellName]) -> anyhow::Result<()> {
        let (mut written, mut said) = (None, Vec::new());
        loop {
            let mut missing = Vec::new();
            for &cell in cells.iter().filter(|it| **it != self.cell) {
                let report = self.read(cell).await?;
                self.own.seen.extend(report.iter().map(|it| (cell, it.digest.clone())));
                match report.filter(|it| self.is_present(it)) {
                    Some(report) => drop(self.others.insert(cell, report)),
                    None => missing.push(cell),
                }
            }
            if written.as_ref() != Some(&self.own) {
                self.write().await?;
                written = Some(self.own.clone());
            }
            if missing.is_empty() {
                break;
            } else if missing != said {
                narrate(&format!(
                    "waits until these cells are restored too: {}; run this command on another machine for each, with --cell. If one waits already, its target or its --cluster differs",
                    listed(&missing)
                ));
                said = missing;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        ensure!(
            self.others.values().all(|it| it.stops == self.own.stops),
            "the cells were restored to different moments, because the archives still grow, or --folder differs; hint: stop the \
             old cluster or give --target-time, and restore all cells into empty directories"
        );
        require_fit(self.all().map(|it| [&*it.cell, &it.serves, &it.digests]))
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Saved> {
        self.others.values().chain([&self.own]).map(|it| &it.saved)
    }

    /// For `main`.
    pub(crate) async fn welcome(&mut self, token: &JoinToken) -> anyhow::Result<()> {
        self.own.welcome = Some(token.to_string());
        self.write().await
    }

    /// For the others.
    pub(crate) async fn until_welcome(&self) -> anyhow::Result<JoinToken> {
        narrate("waits for the node of main");
        loop {
            let report = self.read(CellName::MAIN).await?.filter(|it| self.is_present(it));
            if let Some(token) = report.and_then(|it| it.welcome) {
                return Ok(token.parse()?);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn is_present(&self, report: &Report) -> bool {
        report.seen.get(&self.cell) == Some(&self.own.digest)
    }

    fn path(&self, cell: CellName) -> String {
        format!("{}/{cell}.json", self.folder)
    }

    async fn read(&self, cell: CellName) -> anyhow::Result<Option<Report>> {
        let path = self.path(cell);
        match self.store.get(&path).await {
            Ok(text) => serde_json::from_slice(&text).with_context(|| format!("cannot read {path} in the store")),
            Err(StoreError::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn write(&self) -> anyhow::Result<()> {
        let text = serde_json::to_vec(&self.own)?;
        let written = self.store.replace(&self.path(self.cell), text.into()).await;
        written.context("the commands for the cells find each other in the store, so they have to write there")
    }
}
