use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use synapse_backup_catalog::{BackupId, Coverage, Footer, Heard, Held, Identity, Manifest, Notes, Object};
use synapse_backup_store::{self as store, Created, Store};
use synapse_wal_types::{Lsn, PgTimestamp, TimelineId};
use synapse_wal_xlog::{SegmentName, SegmentSize, TimelineHistory};

use crate::{Error, Result};

/// The number of bytes that are read first from the end of an object. The notes of nearly every segment fit into them.
const TAIL_BYTES: u64 = 64 << 10;

/// A store that holds the WAL and the backups of one cluster. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Archive {
    store: Store,
    identity: Identity,
    size: SegmentSize,
}

impl Archive {
    /// Opens an existing archive.
    ///
    /// # Errors
    /// [`Error::NoArchive`] when there is none.
    pub async fn open(store: Store) -> Result<Archive> {
        let text = match store.get(&Object::Identity.to_string()).await {
            Ok(text) => text,
            Err(store::Error::NotFound { .. }) => {
                return Err(Error::NoArchive {
                    url: store.url().to_string(),
                });
            }
            Err(error) => return Err(error.into()),
        };
        let damaged = |reason: String| Error::text(Object::Identity, reason);
        let identity: Identity = serde_json::from_slice(&text).map_err(|error| damaged(error.to_string()))?;
        if identity.format != Identity::FORMAT {
            return Err(damaged(format!(
                "it has format {}, and this program knows {}",
                identity.format,
                Identity::FORMAT
            )));
        }
        let size = SegmentSize::new(identity.segment_bytes).map_err(|error| damaged(error.to_string()))?;
        Ok(Archive { store, identity, size })
    }

    /// Opens the archive of the cluster `ours`, and makes it if the store holds none.
    ///
    /// # Errors
    /// [`Error::OtherCluster`], [`Error::OtherVersion`].
    pub async fn of(store: Store, ours: &Identity) -> Result<Archive> {
        let text = serde_json::to_vec_pretty(ours).expect("plain data");
        // Opening comes first: the archive exists in most calls, and reading is cheaper than trying to write.
        let archive = match Archive::open(store.clone()).await {
            Err(Error::NoArchive { .. }) => {
                // This fails for a store where a second writer can replace an existing object: an archive would not be
                // safe there.
                store.check().await?;
                let _: Created = store.create(&Object::Identity.to_string(), text.into()).await?;
                Archive::open(store).await?
            }
            opened => opened?,
        };
        let theirs = &archive.identity;
        let url = || archive.store.url().to_string();
        if theirs.system != ours.system {
            return Err(Error::OtherCluster {
                url: url(),
                theirs: theirs.system,
                ours: ours.system,
            });
        }
        if (theirs.major, theirs.segment_bytes) != (ours.major, ours.segment_bytes) {
            return Err(Error::OtherVersion {
                url: url(),
                theirs: theirs.major,
                theirs_bytes: theirs.segment_bytes,
                ours: ours.major,
                ours_bytes: ours.segment_bytes,
            });
        }
        Ok(archive)
    }

    /// The cluster that the archive belongs to.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The cluster's segment size.
    #[must_use]
    pub fn segment_size(&self) -> SegmentSize {
        self.size
    }

    /// The store that holds the archive's objects.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The objects under a folder with their sizes in bytes. Objects that are not part of an archive are left out.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub async fn objects(&self, folder: &str) -> Result<Vec<(Object, u64)>> {
        let entries = self.store.list(folder).await?;
        let known = entries
            .iter()
            .filter_map(|entry| Some((Object::parse(&entry.path, self.size)?, entry.bytes)));
        Ok(known.collect())
    }

    /// As [`Archive::objects`], without the sizes.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub async fn names(&self, folder: &str) -> Result<Vec<Object>> {
        let objects = self.objects(folder).await?;
        Ok(objects.into_iter().map(|(object, _)| object).collect())
    }

    /// Which WAL the archive holds.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub async fn coverage(&self) -> Result<Coverage> {
        Ok(Coverage::new(self.size, self.names(Object::WAL_FOLDER).await?))
    }

    /// The history of a timeline. A timeline without a history file has no ancestors.
    ///
    /// # Errors
    /// [`Error::Text`] when its file is damaged, [`Error::Store`].
    pub async fn history(&self, timeline: TimelineId) -> Result<TimelineHistory> {
        let object = Object::History(timeline);
        let Some(text) = self.get(object).await? else {
            return Ok(TimelineHistory::first(timeline));
        };
        let text = std::str::from_utf8(&text).map_err(|error| Error::text(object, error))?;
        TimelineHistory::parse(timeline, text).map_err(|error| Error::text(object, error))
    }

    /// The timelines that branched off from this one, each with the position of the branch.
    pub(crate) async fn branches(&self, timeline: TimelineId) -> Result<Vec<(TimelineId, Lsn)>> {
        let mut branches = Vec::new();
        for object in self.names(Object::HISTORY_FOLDER).await? {
            if let Object::History(other) = object
                && let Some(left) = self.history(other).await?.left_at(timeline)
            {
                branches.push((other, left));
            }
        }
        Ok(branches)
    }

    /// Reads a small object; `None` when there is none.
    pub(crate) async fn get(&self, object: Object) -> Result<Option<Bytes>> {
        match self.store.get(&object.to_string()).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads a small object in JSON; `None` when there is none.
    pub(crate) async fn json<T: DeserializeOwned>(&self, object: Object) -> Result<Option<T>> {
        let text = self.get(object).await?;
        let read = text.map(|text| serde_json::from_slice(&text)).transpose();
        read.map_err(|error| Error::text(object, error))
    }

    /// Writes a small object in JSON, in place of the one that may exist.
    pub(crate) async fn replace_json(&self, object: Object, value: &impl Serialize) -> Result<()> {
        let text = serde_json::to_vec(value).expect("plain data");
        Ok(self.store.replace(&object.to_string(), text.into()).await?)
    }

    /// Reads the notes of a segment or a piece, without its WAL.
    ///
    /// # Errors
    /// [`Error::Object`], [`Error::Store`].
    pub async fn notes(&self, object: Object) -> Result<Notes> {
        let mut bytes = TAIL_BYTES;
        loop {
            let tail = self.store.get_tail(&object.to_string(), bytes).await?;
            match Footer::read(&tail.bytes).map_err(|source| Error::Object { object, source })? {
                Footer::Notes(notes) => return self.own(object, notes),
                Footer::Needs(needs) if needs > bytes && needs <= tail.size => bytes = needs,
                Footer::Needs(_) => {
                    let reason = format!("its notes are longer than its {} bytes", tail.size);
                    return Err(Error::text(object, reason));
                }
            }
        }
    }

    /// The notes of a whole segment; `None` when the archive does not have it.
    pub(crate) async fn segment_notes(&self, segment: SegmentName) -> Result<Option<Notes>> {
        match self.notes(Object::Segment(segment)).await {
            Err(error) if error.is_not_found() => Ok(None),
            notes => notes.map(Some),
        }
    }

    /// Returns the notes if they describe the WAL that the object's name stands for, and an error otherwise. The object
    /// may have been copied to another name, or from another archive.
    fn own(&self, object: Object, notes: Notes) -> Result<Notes> {
        let expected = Held::of(object).map(|held| (held.timeline, held.start, held.end));
        let found = (notes.timeline, notes.start, notes.end);
        if notes.system == self.identity.system && expected.is_none_or(|expected| expected == found) {
            return Ok(notes);
        }
        Err(Error::Text {
            object,
            reason: format!(
                "it holds different WAL: of system {}, timeline {}, from {} to {}",
                notes.system, notes.timeline, notes.start, notes.end
            ),
        })
    }

    /// The complete base backups, oldest first.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub async fn backups(&self) -> Result<Vec<BackupId>> {
        let mut backups = Vec::new();
        for object in self.names(Object::BASE_FOLDER).await? {
            if let Object::Manifest(backup) = object {
                backups.push(backup);
            }
        }
        backups.sort_unstable();
        Ok(backups)
    }

    /// Why a backup is kept for good; `None` when it is not.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub async fn kept(&self, backup: BackupId) -> Result<Option<String>> {
        let note = self.get(Object::Kept(backup)).await?;
        Ok(note.map(|note| String::from_utf8_lossy(&note).into_owned()))
    }

    /// Notes that the server of a timeline is gone for good, and where its archived WAL ends.
    ///
    /// # Errors
    /// [`Error::NoTimeline`] when the archive has no WAL of the timeline, [`Error::Store`].
    pub async fn retire(&self, timeline: TimelineId) -> Result<()> {
        let end = self.coverage().await?.end(timeline);
        let end = end.ok_or(Error::NoTimeline { timeline })?;
        self.note(Object::Retired(timeline), end).await
    }

    /// Notes that a server was refused because `segment` is archived with different contents. `wal-archive info`
    /// reports it. A notice that cannot be written is logged: the refusal itself is the error to report.
    pub(crate) async fn note_refused(&self, segment: SegmentName) {
        if let Err(error) = self.note(Object::Refused(segment.timeline), segment.end()).await {
            tracing::warn!(%segment, error = error.with_causes(), "cannot record in the archive that this server was refused");
        }
    }

    async fn note(&self, object: Object, end: Lsn) -> Result<()> {
        self.replace_json(object, &Heard { end, time: now() }).await
    }

    /// What is known of a timeline's server apart from its WAL: [`Object::Heard`], [`Object::Retired`],
    /// [`Object::Refused`].
    ///
    /// # Errors
    /// [`Error::Text`], [`Error::Store`].
    pub async fn heard(&self, object: Object) -> Result<Option<Heard>> {
        self.json(object).await
    }

    /// Stores the OID and name of each database of a backup, so that a restore can select some of them.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub async fn name_databases(&self, backup: BackupId, databases: &BTreeMap<u32, String>) -> Result<()> {
        self.replace_json(Object::Databases(backup), databases).await
    }

    /// The OID and name of each database of a backup. `None` for a backup without this list, such as those that version
    /// 0.1.0 (f56b5d0) took.
    ///
    /// # Errors
    /// [`Error::Text`] when the list is damaged, [`Error::Store`].
    pub async fn databases(&self, backup: BackupId) -> Result<Option<BTreeMap<u32, String>>> {
        self.json(Object::Databases(backup)).await
    }

    /// Reads the manifest of a base backup and checks it; `None` when there is none. [`Object::Unfinished`] gives the
    /// manifest of a backup that was interrupted, with the files that were complete.
    ///
    /// # Errors
    /// [`Error::Object`] when it is damaged, [`Error::Store`].
    pub async fn manifest(&self, object: Object) -> Result<Option<Manifest>> {
        let Some(bytes) = self.get(object).await? else {
            return Ok(None);
        };
        let manifest = Manifest::decode(&bytes).map_err(|source| Error::Object { object, source })?;
        Ok(Some(manifest))
    }
}

/// The time by this machine's clock.
pub(crate) fn now() -> PgTimestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    PgTimestamp::from_unix_micros(i64::try_from(since.as_micros()).unwrap_or(i64::MAX))
}
