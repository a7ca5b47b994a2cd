use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use synapse_backup_archive::Archive;
use synapse_backup_catalog::target::{Moment, Stop};
use synapse_backup_catalog::{self as catalog, Coverage, Manifest};
use synapse_wal_types::{Lsn, PgTimestamp};
use synapse_wal_xlog::{Record, TimelineHistory};

use crate::choose::{Choice, choose_whole, settled};
use crate::directory::{Claim, running, system};
use crate::disk::Disks;
use crate::fill::Work;
use crate::late::{Late, late};
use crate::owner::Owner;
use crate::plan::{Contents, Moved, Plan, Wal};
use crate::route::Route;
use crate::tree::{Tree, check_paths};
use crate::{Durability, Error, Existing, Options, Result, conf, databases};

/// The most space that WAL takes in `pg_wal` while it is replayed: the default of `max_wal_size`.
const REPLAY_BYTES_MAX: u64 = 1 << 30;
/// Files that one thread syncs before it reports progress.
const SYNC_FILES: usize = 64;

/// A restore whose target can be reached.
#[derive(Debug)]
pub struct Restore {
    archive: Archive,
    options: Options,
    manifest: Arc<Manifest>,
    work: Arc<Work>,
    /// Tablespaces that are created by the WAL that is replayed.
    late: Vec<Late>,
    stop: Stop,
    coverage: Coverage,
    history: TimelineHistory,
    /// When the last recovered transaction ended.
    last: Option<PgTimestamp>,
    plan: Plan,
}

/// How far a restore has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The contents of files are read from the archive and written.
    Reading {
        /// Compressed bytes that have been read.
        done: u64,
        /// All compressed bytes that are to be read.
        total: u64,
    },
    /// Files are synced to disk.
    Syncing {
        /// Files that have been synced.
        done: usize,
        /// All files that are to be synced.
        total: usize,
    },
}

impl Restore {
    /// Chooses the backup and the record at which recovery stops, and examines the
    /// data directory. Nothing is written.
    ///
    /// # Errors
    /// When the target cannot be reached; the error names the nearest one that can. Obstacles on *this
    /// machine* are no errors yet: they are listed in [`Plan::obstacles`], so that a plan can be made
    /// while the old server still runs.
    pub async fn prepare(archive: &Archive, mut options: Options) -> Result<Restore> {
        options.directory = std::path::absolute(&options.directory).map_err(Error::io("find", &options.directory))?;
        settled(async || Restore::plan_for(archive, options.clone()).await).await
    }

    async fn plan_for(archive: &Archive, options: Options) -> Result<Restore> {
        let (choice, cut) = choose_whole(archive, &options).await?;
        let Choice {
            mut manifest,
            history,
            stop,
            transaction,
            left_out: missed,
            gap,
            coverage,
            ..
        } = choice;
        check_paths(&manifest)?;
        let left_out = databases::choose(archive, &mut manifest, &options.databases).await?;
        let manifest = Arc::new(manifest);
        let work = Arc::new(Work::of(Arc::clone(&manifest)));
        let wal = Wal::between(&coverage, &history, manifest.start, stop.end);
        let tablespaces = tablespaces(&manifest, &options)?;
        let late = late(Route::new(archive, &coverage, &history), &manifest, stop.end).await?;
        let site = Site {
            manifest: &manifest,
            options: &options,
            tablespaces: &tablespaces,
            late: &late,
            wal_bytes: wal.bytes,
        };
        let timeline = Some(history.timeline()).filter(|timeline| *timeline != manifest.timeline);
        let plan = Plan {
            backup: manifest.id,
            backup_time: Moment(manifest.stopped).to_string(),
            reads: manifest.needs().collect(),
            last_record: stop.last.to_string(),
            end: stop.end.to_string(),
            landmark: stop.landmark.to_string(),
            last_transaction: transaction.map(|transaction| transaction.to_string()),
            timeline: history.timeline().0,
            files: manifest.files.len(),
            read_bytes: work.read_bytes(),
            write_bytes: work.write_bytes(),
            disks: site.disks()?,
            contents: Contents::of(&options.directory)?,
            settings: conf::settings(&options, archive.store().url(), &stop, timeline),
            left_out,
            lacks_configuration: conf::lacking(&manifest),
            damaged: cut.iter().map(ToString::to_string).collect(),
            gap: gap.map(|gap| format!("{} to {}", gap.start, gap.end)),
            missed: missed.map(|ended| ended.to_string()),
            obstacles: site.obstacles(archive)?.iter().map(Error::to_string).collect(),
            directory: options.directory.clone(),
            tablespaces: tablespaces.clone(),
            wal,
        };
        Ok(Restore {
            archive: archive.clone(),
            options,
            manifest,
            work,
            late,
            stop,
            coverage,
            history,
            last: transaction.map(|ended| ended.time),
            plan,
        })
    }

    /// What the restore is going to do.
    #[must_use]
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    /// The directories of tablespaces that the replayed WAL creates. They are the same as on the old server.
    pub fn late_tablespaces(&self) -> impl Iterator<Item = &Path> {
        self.late.iter().map(|late| late.location.as_path())
    }

    /// When the last recovered transaction ended; `None` if none has ended since the backup began.
    #[must_use]
    pub fn last(&self) -> Option<PgTimestamp> {
        self.last
    }

    /// Where recovery is going to stop.
    #[must_use]
    pub fn stop(&self) -> &Stop {
        &self.stop
    }

    /// Shows `read` each record from the one at `from` to the last that is recovered.
    ///
    /// # Errors
    /// When the archive lacks that WAL, or `read` finds it damaged.
    pub async fn read_wal(
        &self,
        from: Lsn,
        mut read: impl FnMut(&Record<'_>) -> Result<(), catalog::Error>,
    ) -> Result<()> {
        let (route, last) = (Route::new(&self.archive, &self.coverage, &self.history), self.stop.last);
        let until_last = |record: &Record<'_>| read(record).map(|()| (record.lsn >= last).then_some(()));
        route.records(from, |_| from <= last, until_last).await.map(drop)
    }

    /// Writes the data directory, and returns how many bytes were written. If it is interrupted, PostgreSQL does not
    /// start in the directory, and the next call continues with it.
    ///
    /// # Errors
    /// The first obstacle, before anything is written; [`Error::Frame`], [`Error::Io`].
    pub async fn carry_out(&self, told: &(dyn Fn(Progress) + Send + Sync)) -> Result<u64> {
        let site = Site {
            manifest: &self.manifest,
            options: &self.options,
            tablespaces: &self.plan.tablespaces,
            late: &self.late,
            wal_bytes: self.plan.wal.bytes,
        };
        if let Some(obstacle) = site.obstacles(&self.archive)?.into_iter().next() {
            return Err(obstacle);
        }
        let tree = self.begin().await?;
        let (mut done, total) = (0, self.work.read_bytes());
        let store = self.archive.store();
        let filled = self.work.run(store, &tree, self.options.jobs, |bytes| {
            done += bytes;
            told(Progress::Reading { done, total });
        });
        filled.await?;
        self.configure(&tree)?;
        if self.options.durability == Durability::Durable {
            self.sync(&tree, told).await?;
        }
        tree.finish()?;
        Ok(tree.written())
    }

    /// Locks the data directory, and creates its files without their contents.
    async fn begin(&self) -> Result<Arc<Tree>> {
        let (directory, manifest) = (self.options.directory.clone(), Arc::clone(&self.manifest));
        let (tablespaces, late) = (self.plan.tablespaces.clone(), self.late.clone());
        let begun = tokio::task::spawn_blocking(move || {
            let owner = Owner::of(&directory)?;
            if !directory.exists() {
                let made = DirBuilder::new().mode(0o700).create(&directory);
                made.map_err(Error::io("create", &directory))?;
                owner.give(&directory)?;
            }
            let claim = Claim::take(&directory, owner)?;
            claim.sync()?;
            for late in &late {
                late.prepare(&directory, owner, manifest.version / 10_000)?;
            }
            Tree::prepare(claim, &directory, owner, &manifest, &tablespaces).map(Arc::new)
        });
        begun.await.expect("making files does not panic, and nobody aborts it")
    }

    /// Writes the server's settings for recovery, `backup_label`, and the signal file.
    fn configure(&self, tree: &Tree) -> Result<()> {
        let path = self.options.directory.join("postgresql.auto.conf");
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(Error::io("read", path)(error)),
        };
        let mut lasting = conf::lasting(&self.options);
        lasting.extend(conf::point(&self.options.target, &self.stop));
        tree.put(
            "postgresql.auto.conf",
            &conf::edit(&text, &lasting, &self.plan.settings),
        )?;
        for (name, text) in conf::minimal(&self.options.directory)? {
            if !self.options.directory.join(name).exists() {
                tree.put(name, &text)?;
            }
        }
        tree.put("backup_label", &self.manifest.backup_label)?;
        let signal = match self.options.primary {
            Some(_) => "standby.signal",
            None => "recovery.signal",
        };
        tree.put(signal, "")
    }

    async fn sync(&self, tree: &Arc<Tree>, told: &(dyn Fn(Progress) + Send + Sync)) -> Result<()> {
        let total = tree.len();
        let parts = stream::iter((0..total).step_by(SYNC_FILES)).map(|first| {
            let tree = Arc::clone(tree);
            let synced = tokio::task::spawn_blocking(move || tree.sync(first..(first + SYNC_FILES).min(tree.len())));
            async { synced.await.expect("syncing does not panic, and nobody aborts it") }
        });
        let mut parts = parts.buffer_unordered(self.options.jobs.max(1));
        let mut done = 0;
        while parts.try_next().await?.is_some() {
            done = (done + SYNC_FILES).min(total);
            told(Progress::Syncing { done, total });
        }
        tree.sync_directories()
    }
}

/// The directories that the restore writes to, and what it needs there.
struct Site<'a> {
    manifest: &'a Manifest,
    options: &'a Options,
    tablespaces: &'a [Moved],
    late: &'a [Late],
    wal_bytes: u64,
}

impl Site<'_> {
    /// The obstacles to the restore, the most important first.
    fn obstacles(&self, archive: &Archive) -> Result<Vec<Error>> {
        let path = self.options.directory.clone();
        let mut found = Vec::new();
        if let Some(pid) = running(&path) {
            found.push(Error::Running {
                path: path.clone(),
                pid,
            });
        }
        let contents = Contents::of(&path)?;
        let is_taken_over = match (contents, self.options.existing) {
            (Contents::Absent | Contents::Empty, _) => false,
            (Contents::Unfinished, _) | (Contents::Cluster, Existing::Reuse) => true,
            (Contents::Cluster | Contents::Foreign, _) => {
                found.push(Error::NotEmpty {
                    path: path.clone(),
                    is_cluster: contents == Contents::Cluster,
                });
                false
            }
        };
        let ours = archive.identity().system;
        if let Some(theirs) = system(&path).filter(|theirs| is_taken_over && *theirs != ours) {
            found.push(Error::OtherCluster {
                path: path.clone(),
                theirs,
                ours,
            });
        }
        for moved in self.tablespaces {
            let link = path.join("pg_tblspc").join(moved.oid.to_string());
            let is_ours = is_taken_over && fs::read_link(link).is_ok_and(|there| there == moved.new);
            let is_free = matches!(Contents::of(&moved.new)?, Contents::Absent | Contents::Empty);
            if !is_ours && !is_free {
                found.push(Error::NotEmpty {
                    path: moved.new.clone(),
                    is_cluster: false,
                });
            }
        }
        let late = self.late.iter().map(|late| late.check(&path, is_taken_over));
        found.extend(late.filter_map(Result::err));
        found.extend(Owner::of(&path).err());
        let full = self
            .disks()?
            .into_iter()
            .filter(|disk| disk.needed_bytes > disk.free_bytes);
        found.extend(full.map(|disk| Error::Space {
            path: disk.path,
            free: disk.free_bytes,
            needed: disk.needed_bytes,
        }));
        Ok(found)
    }

    /// The space that is needed on each file system.
    fn disks(&self) -> Result<Vec<crate::Disk>> {
        let bytes = |prefix: &str| -> u64 {
            let files = self.manifest.files.iter().filter(|file| file.path.starts_with(prefix));
            files
                .flat_map(|file| &file.extents)
                .map(|extent| u64::from(extent.bytes))
                .sum()
        };
        let mut disks = Disks::default();
        let mut rest = bytes("") + self.wal_bytes.min(REPLAY_BYTES_MAX);
        for moved in self.tablespaces {
            let here = bytes(&format!("pg_tblspc/{}/", moved.oid));
            rest -= here;
            disks.add(&moved.new, here)?;
        }
        disks.add(&self.options.directory, rest)?;
        disks.sum()
    }
}

/// The directory of each tablespace on the restored server.
fn tablespaces(manifest: &Manifest, options: &Options) -> Result<Vec<Moved>> {
    let has = |path: &Path| manifest.tablespaces.iter().any(|one| Path::new(&one.location) == path);
    if let Some(unknown) = options.relocations.iter().find(|relocation| !has(&relocation.old)) {
        let known: Vec<&str> = manifest.tablespaces.iter().map(|one| one.location.as_str()).collect();
        return Err(Error::NoTablespace {
            path: unknown.old.clone(),
            known: if known.is_empty() {
                "none".to_owned()
            } else {
                known.join(", ")
            },
        });
    }
    let moved = manifest.tablespaces.iter().map(|tablespace| {
        let old = PathBuf::from(&tablespace.location);
        let relocation = options.relocations.iter().find(|relocation| relocation.old == old);
        let below = options
            .tablespaces
            .as_ref()
            .map(|place| place.join(tablespace.oid.0.to_string()));
        Moved {
            oid: tablespace.oid.0,
            new: relocation
                .map(|relocation| relocation.new.clone())
                .or(below)
                .unwrap_or_else(|| old.clone()),
            old,
        }
    });
    Ok(moved.collect())
}
