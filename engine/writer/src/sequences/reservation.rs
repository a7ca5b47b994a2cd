//! The latest reservation of sequence numbers that this node has: `sequences.json`.
//!
//! It is not in the database, because a node answers a successor also while its server is down.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_failover::Error;
use synapse_engine_failover::sequences::Reservation;
use synapse_engine_identity::Incarnation;

#[derive(Serialize, Deserialize)]
struct Stored<R> {
    /// An earlier incarnation may have been in another cluster, with other epochs.
    incarnation: Incarnation,
    reservation: R,
}

#[derive(Debug)]
pub(crate) struct ReservationFile {
    path: PathBuf,
    incarnation: Incarnation,
    /// What the file has, once it was read.
    known: Mutex<Option<Arc<Reservation>>>,
}

impl ReservationFile {
    pub(crate) fn new(data_dir: &Path, incarnation: Incarnation) -> Arc<Self> {
        Arc::new(ReservationFile {
            path: data_dir.join("sequences.json"),
            incarnation,
            known: Mutex::default(),
        })
    }

    pub(crate) async fn stored(self: &Arc<Self>) -> Result<Arc<Reservation>, Error> {
        self.latest(Arc::default()).await
    }

    /// Stores `offered` if it is the later one, and returns the later one.
    pub(crate) async fn latest(self: &Arc<Self>, offered: Arc<Reservation>) -> Result<Arc<Reservation>, Error> {
        let file = Arc::clone(self);
        let latest = tokio::task::spawn_blocking(move || file.update(offered)).await;
        let latest = latest.unwrap_or_else(|error| Err(error.into()));
        latest.map_err(|error| Error::Host(format!("cannot use {}: {error}", self.path.display())))
    }

    fn update(&self, offered: Arc<Reservation>) -> io::Result<Arc<Reservation>> {
        let mut known = self.known.lock().expect(UNPOISONED);
        let latest = match known.clone().map_or_else(|| self.read(), Ok) {
            Ok(stored) if stored.version >= offered.version => stored,
            Err(error) if !offered.exists() => return Err(error),
            // A reservation is complete, so it also repairs a damaged file.
            Ok(_) | Err(_) => self.write(&offered).map(|()| offered)?,
        };
        Ok(Arc::clone(known.insert(latest)))
    }

    fn read(&self) -> io::Result<Arc<Reservation>> {
        let stored: Stored<Reservation> = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Arc::default()),
            bytes => serde_json::from_slice(&bytes?)?,
        };
        let own = (stored.incarnation == self.incarnation).then_some(stored.reservation);
        Ok(Arc::new(own.unwrap_or_default()))
    }

    fn write(&self, reservation: &Reservation) -> io::Result<()> {
        let (temporary, incarnation) = (self.path.with_extension("tmp"), self.incarnation);
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)?;
        file.write_all(&serde_json::to_vec(&Stored {
            incarnation,
            reservation,
        })?)?;
        file.sync_all()?;
        fs::rename(&temporary, &self.path)?;
        File::open(self.path.with_file_name("."))?.sync_all()
    }
}

#[cfg(test)]
mod tests;
