use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::{Args, Parser};
use synapse_backup_archive::{Archive, Compression};
use synapse_backup_catalog::target::{Moment, Side, Target};
use synapse_backup_catalog::{BackupId, LEVEL_DEFAULT};
use synapse_backup_restore::{Action, Duties, Existing, Options, Relocation, Starting, Timeline, command, unarchived};
use synapse_backup_store::StoreUrl;
use synapse_bin_backup::{Folder, Place, server_programs, starting};
use synapse_bin_console::{Output, narrate};
use synapse_wal_types::{Lsn, Xid};

/// Restores a PostgreSQL server to a point in time: files from a base backup, then WAL up to the target. An unreachable
/// target is refused before anything is written, and the error names the nearest reachable one.
#[derive(Parser)]
#[command(
    name = "pitr-restore",
    version,
    after_help = "Exit codes: 0 success, 1 the plan has obstacles or a damaged file, 2 usage error, 3 failed, or the target cannot be reached"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) place: Place,
    /// The data directory to write; it must be new or empty, unless --delta is given
    #[arg(long, env = "PGDATA", value_name = "DIR")]
    pub(crate) pgdata: PathBuf,
    #[command(flatten)]
    target: Targets,
    /// Stop just before the target time, position or transaction, instead of just after it
    #[arg(long, conflicts_with_all = ["target_name", "target_point", "immediate", "latest"])]
    exclusive: bool,
    /// Create a standby that replays the archive and then follows the primary with this connection string
    #[arg(
        long,
        value_name = "DSN",
        conflicts_with_all = ["target_time", "target_lsn", "target_xid", "target_name", "target_point", "immediate", "exclusive", "timeline", "action"]
    )]
    primary: Option<String>,
    /// Keep the old server's archiving, synchronous standbys, subscriptions and jobs. Use it when the restored server
    /// replaces the old one
    #[arg(long)]
    keep_duties: bool,
    /// A separate archive for the restored server's WAL; a later restore continues there on a new timeline
    #[arg(long, value_name = "URL", conflicts_with_all = ["keep_duties", "primary", "restore_command"])]
    archive_to: Option<StoreUrl>,
    /// latest, current (the backup's own), or a number
    #[arg(long, default_value = "latest")]
    timeline: Timeline,
    /// Start from this backup instead of the newest suitable one
    #[arg(long, value_name = "ID")]
    backup: Option<BackupId>,
    /// The action at the recovery target: pause, promote or shutdown
    #[arg(long, default_value = "pause")]
    action: Action,
    /// Number of frames to restore in parallel
    #[arg(long, default_value_t = 4)]
    jobs: usize,
    /// Restore over the existing directory: only blocks that differ are written, and other files are removed
    #[arg(long)]
    delta: bool,
    /// Discard WAL in the directory that the archive lacks, instead of archiving it first
    #[arg(long, requires = "delta")]
    discard_wal: bool,
    /// Restore only this database and the system databases; may be repeated
    #[arg(long = "database", value_name = "NAME")]
    databases: Vec<String>,
    /// Restore a tablespace to another directory
    #[arg(long = "tablespace", value_name = "OLD=NEW")]
    relocations: Vec<Relocation>,
    /// The server's restore_command; `wal-archive fetch` by default
    #[arg(long)]
    restore_command: Option<String>,
    /// Print the plan, and change nothing
    #[arg(long)]
    pub(crate) plan: bool,
    /// Start the server, wait until recovery reaches the target, and print where it ended
    #[arg(long, conflicts_with = "plan")]
    pub(crate) start: bool,
    /// The directory of postgres and pg_ctl; by default Debian's for the backup's version
    #[arg(long, env = "PG_BIN", value_name = "DIR")]
    pg_bin: Option<PathBuf>,
    /// Further options for the server, like "-p 5433"
    #[arg(long, default_value = "", allow_hyphen_values = true, value_name = "OPTIONS")]
    server_options: String,
    /// The output format
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
}

/// Where to stop.
#[derive(Args)]
#[group(multiple = false)]
struct Targets {
    /// Stop at this time, with its offset from UTC, like "2026-12-17 15:18:00+01"
    #[arg(long, value_name = "TIME")]
    target_time: Option<Moment>,
    /// Stop at this WAL position
    #[arg(long, value_name = "LSN")]
    target_lsn: Option<Lsn>,
    /// Stop at the end of this transaction
    #[arg(long, value_name = "XID")]
    target_xid: Option<u32>,
    /// Stop at this restore point of pg_create_restore_point
    #[arg(long, value_name = "NAME")]
    target_name: Option<String>,
    /// Stop at a restore point of all cells: the one with this name, the last one up to this time, or `latest`
    #[arg(long, value_name = "NAME|TIME")]
    target_point: Option<String>,
    /// Stop as soon as the backup is consistent
    #[arg(long)]
    immediate: bool,
    /// Stop at the last record of the archive; this is the default
    #[arg(long)]
    latest: bool,
}

impl Targets {
    fn target(&self, side: Side) -> Target {
        let time = self.target_time.map(|moment| Target::Time(moment.0, side));
        let lsn = self.target_lsn.map(|lsn| Target::Lsn(lsn, side));
        let xid = self.target_xid.map(|xid| Target::Xid(Xid(xid), side));
        let name = self
            .target_name
            .as_ref()
            .map(|name| Target::Name(name.clone().into_bytes()));
        let immediate = self.immediate.then_some(Target::Immediate);
        time.or(lsn).or(xid).or(name).or(immediate).unwrap_or(Target::Latest)
    }
}

impl Arguments {
    /// Turns the store of a cluster into the archive of one of its nodes, if it is certain which.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub(crate) async fn find_folder(&mut self) -> anyhow::Result<()> {
        let all = self.place.folders().await?;
        if let Some(folder) = Folder::to_restore(&all, self.target.target_time) {
            self.place.store = folder.url(&self.place.store);
            narrate(&format!(
                "using the archive {}, of {}",
                self.place.store,
                folder.owner()
            ));
        }
        Ok(())
    }

    /// Turns `--target-point` into that point's name in the WAL.
    ///
    /// # Errors
    /// When the archive has no such point.
    pub(crate) async fn find_point(&mut self, archive: &Archive) -> anyhow::Result<()> {
        let Some(wanted) = &self.target.target_point else {
            return Ok(());
        };
        if wanted.starts_with(|it: char| it.is_ascii_digit()) {
            wanted.parse::<Moment>()?;
        }
        let Some(point) = archive.point(wanted).await? else {
            bail!("the archive has no restore point for {wanted:?}; hint: `wal-archive points` lists them");
        };
        let (time, nodes) = (Moment(point.time), point.nodes.join(", "));
        narrate(&format!("the restore point of {time} is in the archives of {nodes}"));
        self.target.target_name = Some(point.target);
        Ok(())
    }

    /// How to start the server that is restored from an archive of PostgreSQL `major`.
    ///
    /// # Errors
    /// When the server's programs are not on this machine.
    pub(crate) fn starting(&self, major: u32) -> anyhow::Result<Starting> {
        let bin = server_programs(self.pg_bin.as_deref(), major)?;
        // The server is started from another directory.
        let pgdata = std::path::absolute(&self.pgdata)?;
        Ok(starting(bin, &pgdata, self.server_options.clone()))
    }

    /// Checks the archive into which the restored server is to write its own WAL.
    ///
    /// # Errors
    /// When it cannot be opened, or is the archive that is restored from.
    pub(crate) async fn check_own_archive(&self) -> anyhow::Result<()> {
        let Some(own) = &self.archive_to else { return Ok(()) };
        self.place.at(own).open().await?;
        let real = |url: &StoreUrl| url.directory().and_then(|directory| directory.canonicalize().ok());
        if *own == self.place.store || real(own).is_some() && real(own) == real(&self.place.store) {
            bail!("--archive-to names the archive that is restored from; hint: give the copy one of its own");
        }
        Ok(())
    }

    /// Archives commits that exist only in the data directory, before that directory is overwritten.
    ///
    /// # Errors
    /// When they cannot be archived.
    pub(crate) async fn save_wal(&self, archive: &Archive) -> anyhow::Result<()> {
        if !self.delta || self.discard_wal {
            return Ok(());
        }
        let Some(rest) = unarchived(archive, &std::path::absolute(&self.pgdata)?).await? else {
            return Ok(());
        };
        let wal = format!(
            "the WAL in {} from {} on, which the archive does not have",
            self.pgdata.display(),
            rest.from
        );
        if self.plan {
            narrate(&format!("before anything else it archives {wal}"));
            return Ok(());
        }
        let compression = Compression {
            level: LEVEL_DEFAULT,
            jobs: self.jobs.max(1),
        };
        let archived = rest.archive(compression).await;
        archived
            .with_context(|| format!("cannot archive {wal}; hint: pass --discard-wal to continue and lose that WAL"))?;
        narrate(&format!("archived {wal}"));
        Ok(())
    }

    /// The duties that the restored server does not take over, as a text for people who expect it to replace the old
    /// one.
    pub(crate) fn duties_left(&self) -> Option<String> {
        match &self.archive_to {
            _ if self.keeps_duties() => None,
            Some(own) => Some(format!(
                "it will archive into {own}, and not wait for synchronous standbys, or run subscriptions and jobs"
            )),
            None => Some(
                "it will not archive, wait for synchronous standbys, or run subscriptions and jobs, because the old server may still run; \
                 if it takes that one's place, restore with --keep-duties, or remove the lines from postgresql.auto.conf and restart it"
                    .to_owned(),
            ),
        }
    }

    /// Whether the duties need not be switched off. A standby takes them over when it is promoted, and has none until
    /// then.
    fn keeps_duties(&self) -> bool {
        self.keep_duties || self.primary.is_some()
    }

    pub(crate) fn options(&self) -> anyhow::Result<Options> {
        let side = if self.exclusive {
            Side::Exclusive
        } else {
            Side::Inclusive
        };
        let target = self.target.target(side);
        if self.exclusive && target == Target::Latest {
            bail!("--exclusive needs --target-time, --target-lsn or --target-xid");
        }
        let restore_command = match (&self.restore_command, &self.archive_to) {
            (Some(command), _) => command.clone(),
            (None, None) => self.place.restore_command()?,
            (None, Some(own)) => {
                let taken = ["--taken".to_owned(), own.to_string()];
                command(self.place.words("fetch")?.into_iter().chain(taken), "%f \"%p\"")
            }
        };
        Ok(Options {
            databases: self.databases.clone(),
            archive_command: self
                .archive_to
                .as_ref()
                .map(|own| self.place.at(own).push_command())
                .transpose()?,
            primary: self.primary.clone(),
            duties: match self.keeps_duties() {
                true => Duties::Keep,
                false => Duties::Leave,
            },
            timeline: self.timeline,
            backup: self.backup,
            existing: if self.delta { Existing::Reuse } else { Existing::Refuse },
            relocations: self.relocations.clone(),
            action: self.action,
            restore_command: Some(restore_command),
            jobs: self.jobs.max(1),
            ..Options::new(target, std::path::absolute(&self.pgdata)?)
        })
    }
}
