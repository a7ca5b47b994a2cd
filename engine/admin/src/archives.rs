//! Chooses among the archives of a cluster's nodes.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::bail;
use synapse_backup_archive::Archive;
use synapse_backup_catalog::target::{Moment, Side, Target};
use synapse_backup_restore::{Options, Restore, Starting, command, programs_of, version_of};
use synapse_backup_store::{KeyFile, Store, StoreUrl};
use synapse_bin_console::Progress;
use synapse_engine_identity::CellName;
use synapse_engine_node::Nameplate;

use crate::draft::below;

/// Nodes commit at slightly different times. Beyond this many microseconds an archive has stood still.
const BEHIND_MAX: i64 = 60_000_000;

/// Where a cluster's archives are.
#[derive(Clone, Debug)]
pub struct Archives {
    /// The store in which each node has a folder, or one node's archive.
    pub store: StoreUrl,
    /// The file with the key of encrypted ones.
    pub key_file: Option<PathBuf>,
    /// The folders to use, each in place of that of its cell's writer.
    pub folders: Vec<String>,
    /// The cluster that is meant, if the store has the archives of several.
    pub cluster: Option<String>,
    /// The directory of PostgreSQL's programs, if it is not a usual one.
    pub programs: Option<PathBuf>,
}

/// An archive, and how it would be restored.
pub(crate) struct Chosen {
    pub(crate) nameplate: Option<Nameplate>,
    pub(crate) restore: Restore,
    pub(crate) url: StoreUrl,
    /// The major version, if its programs are missing. An archive that is only read needs none.
    programs: Result<PathBuf, u32>,
}

impl Archives {
    /// What the nodes of one cluster have left beside their archives. A rehearsal may have archived into the same store.
    pub(crate) async fn nameplates(&self) -> anyhow::Result<Vec<Nameplate>> {
        let all = Nameplate::all(&self.open(&self.store).await?).await;
        let mut all = all.map_err(anyhow::Error::msg)?;
        if let Some(folder) = self
            .folders
            .iter()
            .find(|it| all.iter().all(|plate| plate.folder != **it))
        {
            bail!("{} has no folder {folder}, but:{}", self.store, listed(&all));
        }
        let named = all
            .iter()
            .filter(|it| self.folders.is_empty() || self.folders.contains(&it.folder));
        let mut clusters = BTreeSet::from_iter(named.map(|it| it.outline.cluster.to_string()));
        if self.cluster.as_ref().is_some_and(|it| clusters.contains(it)) {
            clusters.retain(|it| Some(it) == self.cluster.as_ref());
        }
        anyhow::ensure!(
            clusters.len() <= 1,
            "{} has the archives of the clusters {}; hint: name one with --cluster, or its archives with --folder:{}",
            self.store,
            Vec::from_iter(clusters).join(", "),
            listed(&all)
        );
        all.retain(|it| clusters.contains(&it.outline.cluster.to_string()));
        Ok(all)
    }

    /// That of one cell, whatever the others have.
    pub(crate) async fn choose_in(&self, cell: CellName, at: Moment, options: Options) -> anyhow::Result<Chosen> {
        let mut all = self.nameplates().await?;
        all.retain(|it| it.cell == cell.as_str());
        anyhow::ensure!(!all.is_empty(), "{} has no archive of cell {cell}", self.store);
        self.choose_among(all, Some(at), options).await
    }

    /// That of `main`, or the one that was named. Without a restore point nothing is known of other cells.
    pub(crate) async fn choose(&self, at: Option<Moment>, options: Options) -> anyhow::Result<Chosen> {
        let mut all = self.nameplates().await?;
        if let Some(own) = all.iter().find(|it| it.cell != "main" && it.folder.is_empty()) {
            bail!(
                "this archive is of the cell {}, and the cluster has several; hint: name the store that has the folders of all nodes, or follow \"Archives in several stores\" in the manual",
                own.cell
            );
        }
        all.retain(|it| it.cell == "main" || self.folders.contains(&it.folder));
        self.choose_among(all, at, options).await
    }

    /// That of the node which was the writer at that time has every commit up to its end. Without writers, the one that ends last.
    pub(crate) async fn choose_among(
        &self,
        mut all: Vec<Nameplate>,
        at: Option<Moment>,
        options: Options,
    ) -> anyhow::Result<Chosen> {
        let target = at.map_or(Target::Latest, |it| Target::Time(it.0, Side::Inclusive));
        let (options, listed) = (Options { target, ..options }, listed(&all));
        let named = all.iter().find(|it| self.folders.contains(&it.folder));
        if named.is_some() || all.is_empty() {
            return self.prepare(named.cloned(), options).await;
        }
        let until = at.map_or(i64::MAX, |it| it.0.unix_micros());
        let term = |it: &Nameplate| it.terms.iter().copied().filter(|term| *term <= until).max();
        all.sort_by_key(|it| (term(it), it.began <= until, it.began));
        let first = all.pop().expect("there are some");
        let (was_writer, folder) = (term(&first).is_some(), first.folder.clone());
        let other = format!(
            "hint: this command chooses by --target-time, and another archive by --folder, which may lack commits:{listed}"
        );
        let mut chosen = self.prepare(Some(first), options.clone()).await;
        // An archive that reaches a time is whole up to there.
        if at.is_some() && chosen.is_ok() {
            return chosen;
        }
        for nameplate in all {
            // A node may have been lost before its first backup.
            let Ok(next) = self.prepare(Some(nameplate), options.clone()).await else {
                continue;
            };
            let last = |it: &Chosen| it.restore.last().map(|time| time.unix_micros());
            let ahead = chosen
                .as_ref()
                .ok()
                .and_then(last)
                .zip(last(&next))
                .map(|(ours, theirs)| theirs - ours);
            if !was_writer && (chosen.is_err() || ahead > Some(0)) {
                chosen = Ok(next);
            } else if ahead > Some(BEHIND_MAX) {
                bail!(
                    "{folder} is of the last writer, but {} has later commits; hint: compare their plans, and choose with --folder:{listed}",
                    next.url
                );
            }
        }
        chosen.map_err(|error| anyhow::anyhow!("cannot use the archive {folder}: {error:#}; {other}"))
    }

    /// A node's archive, and its address.
    pub(crate) async fn archive(&self, nameplate: Option<&Nameplate>) -> anyhow::Result<(Archive, StoreUrl)> {
        let url = match nameplate.filter(|it| !it.folder.is_empty()) {
            Some(it) => below(&self.store.to_string(), &it.folder).parse()?,
            None => self.store.clone(),
        };
        Ok((Archive::open(self.open(&url).await?).await?, url))
    }

    pub(crate) async fn open(&self, url: &StoreUrl) -> anyhow::Result<Store> {
        let options = synapse_backup_store::Options {
            key: self.key_file.as_ref().map(|path| KeyFile::read(path)).transpose()?,
            ..Default::default()
        };
        Ok(Store::open(url, options).await?)
    }

    pub(crate) async fn prepare(&self, nameplate: Option<Nameplate>, options: Options) -> anyhow::Result<Chosen> {
        let (archive, url) = self.archive(nameplate.as_ref()).await?;
        let major = archive.identity().major;
        // Cells may have different versions.
        let fits = |it: &PathBuf| version_of(&it.join("postgres")).is_none_or(|version| version == major);
        let programs = self
            .programs
            .clone()
            .filter(fits)
            .or_else(|| programs_of(major, "postgres"));
        // The server's PATH may differ from ours.
        let fetch = std::env::current_exe()?.with_file_name("wal-archive");
        anyhow::ensure!(fetch.exists(), "{} is missing; hint: install it", fetch.display());
        let mut words = vec![
            fetch.display().to_string(),
            "fetch".to_owned(),
            "--store".to_owned(),
            url.to_string(),
        ];
        if let Some(path) = &self.key_file {
            words.extend([
                "--key-file".to_owned(),
                std::path::absolute(path)?.display().to_string(),
            ]);
        }
        let restore_command = Some(command(words, "%f \"%p\""));
        Ok(Chosen {
            restore: Restore::prepare(
                &archive,
                Options {
                    restore_command,
                    ..options
                },
            )
            .await?,
            programs: programs.ok_or(major),
            nameplate,
            url,
        })
    }
}

fn listed(all: &[Nameplate]) -> String {
    all.iter().fold(String::new(), |mut text, it| {
        write!(text, " {}", it.folder).expect("a string takes all");
        text
    })
}

impl Chosen {
    pub(crate) fn programs(&self) -> anyhow::Result<&Path> {
        self.programs.as_deref().map_err(|major| {
            anyhow::anyhow!("PostgreSQL {major} is not installed; hint: --pg-bin names the directory of its pg_ctl")
        })
    }

    pub(crate) async fn write(&self) -> anyhow::Result<()> {
        self.programs()?;
        let progress = Progress::new("restoring");
        let told = |now| match now {
            synapse_backup_restore::Progress::Reading { done, total } => progress.bytes("files", done, Some(total)),
            synapse_backup_restore::Progress::Syncing { .. } => progress.bytes("syncing", 0, None),
        };
        let done = self.restore.carry_out(&told).await;
        progress.end();
        done.map(drop).map_err(Into::into)
    }

    /// Returns when recovery has reached its target.
    pub(crate) async fn start(&self, directory: &Path, options: String, user: &str) -> anyhow::Result<()> {
        let psql = self.programs()?.join("psql");
        let starting = Starting {
            psql: if psql.exists() { psql } else { "psql".into() },
            bin: self.programs()?.to_owned(),
            log: directory.join("pitr-restore.log"),
            user: Some(user.to_owned()),
            options,
        };
        let (progress, wal) = (Progress::new("replay"), self.restore.plan().wal.bytes);
        let told = |now: synapse_backup_restore::Replay| {
            progress.bytes("replay", wal.saturating_sub(now.end.bytes_since(now.at)), Some(wal))
        };
        let reached = self.restore.start(&starting, &told).await;
        progress.end();
        reached.map(drop).map_err(Into::into)
    }
}
