use std::path::Path;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use synapse_backup_archive::Archive;
use synapse_backup_catalog::{BackupId, Manifest};
use synapse_wal_client::Dsn;
use tokio::sync::mpsc;

use crate::batches::Batches;
use crate::beside::Beside;
use crate::configuration::{self, Outside};
use crate::frame::Judging;
use crate::listing::Listing;
use crate::packing::{Packing, Totals};
use crate::plan::{Planned, plan};
use crate::reading::{Done, Job, Reader};
use crate::session::{Began, Cluster, Session};
use crate::sources::Sources;
use crate::{Error, Kind, Options, Progress, Report, claim, control, rival};

/// Batches that each session has in progress: while one is compressed, the next is read.
const BATCHES_PER_SESSION: usize = 2;

/// Takes a base backup of the server into the archive.
///
/// The backup can be restored once the archive holds the WAL from [`Report::start`] to [`Report::stop`]. This function
/// does not wait for that. If it is dropped or killed before its end, what is stored stays, and the next backup goes on
/// with it.
///
/// # Errors
/// [`Error::Privilege`] and [`Error::Minimal`] with what to do, [`Error::NotIncremental`], and whatever the server or
/// the store fail with.
pub async fn take(
    archive: &Archive,
    dsn: &Dsn,
    options: &Options,
    progress: &(dyn Fn(Progress) + Send + Sync),
) -> Result<Report, Error> {
    let session = Session::connect(dsn).await?;
    let cluster = session.cluster(dsn).await?;
    let (theirs, ours) = (archive.identity().system, cluster.system);
    if theirs != ours {
        return Err(Error::OtherCluster { theirs, ours });
    }
    if let (Some(store), Some(data)) = (archive.store().url().directory(), session.data_directory().await?) {
        refuse_inside(store, Path::new(&data))?;
    }
    rival::check(archive, &session).await?;
    progress(Progress::Checkpoint);
    let began = session.begin(&cluster, options.checkpoint).await?;
    progress(Progress::Changes);
    let Sources {
        sources,
        frames,
        parent,
        resumed,
        full,
    } = Sources::choose(archive, dsn, &cluster, &began, options.kind).await?;
    if let (Kind::Incremental, Some(why)) = (options.kind, &full) {
        return Err(Error::NotIncremental { why: why.clone() });
    }
    let outside = configuration::read(&session, options.configuration).await?;
    let listing = Listing::read(&session, &cluster).await?.without(&outside);
    let mut files = plan(listing.files, &sources, cluster.segment_blocks, &frames);
    drop(sources);
    files.extend(
        outside
            .iter()
            .map(|it| Planned::plain(&it.path, it.contents.len() as u64)),
    );
    files.push(control::planned());

    let draft = Manifest {
        directories: listing.directories,
        packs: frames.packs().to_vec(),
        parent,
        ..draft(&cluster, &began)
    };
    let draft = claim::claim(archive, draft).await?;
    let packing = Packing::new(
        archive,
        &session,
        progress,
        options.pack_bytes,
        draft,
        frames,
        &mut files,
    );
    let job = job(&session, &cluster, &began, options, files).await?;
    let (manifest, totals) = copy(dsn, options.jobs.max(1), job, &outside, packing).await?;
    let ended = session.end(&cluster, &began).await?;
    let manifest = Manifest {
        stop: ended.stop,
        stopped: ended.at,
        backup_label: ended.label,
        ..manifest
    };
    complete(archive, &session, &manifest).await?;
    Ok(Report {
        resumed,
        full,
        read: totals.read,
        stored: totals.stored,
        ..Report::of(manifest)
    })
}

/// What the readers share.
async fn job(
    session: &Session,
    cluster: &Cluster,
    began: &Began,
    options: &Options,
    files: Vec<Planned>,
) -> Result<Job, Error> {
    let judging = Judging {
        start: began.start,
        segment_blocks: cluster.segment_blocks,
    };
    Ok(Job {
        files,
        beside: match options.over_sql {
            true => None,
            false => Beside::find(session).await?,
        },
        judging: cluster.checksums.then_some(judging),
        level: options.level,
    })
}

/// Completes a backup, and stores the names of its databases.
async fn complete(archive: &Archive, session: &Session, manifest: &Manifest) -> Result<(), Error> {
    let databases = session.databases().await?;
    archive.name_databases(manifest.id, &databases).await?;
    claim::complete(archive, manifest).await?;
    claim::tidy(archive, manifest.id).await
}

/// Refuses an archive in the data directory: it would be part of each backup.
fn refuse_inside(store: &Path, data: &Path) -> Result<(), Error> {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    match real(store).starts_with(real(data)) {
        true => Err(Error::Inside { path: store.to_owned() }),
        false => Ok(()),
    }
}

/// The manifest of a backup that has no files yet.
fn draft(cluster: &Cluster, began: &Began) -> Manifest {
    Manifest {
        id: BackupId::at(began.at),
        parent: None,
        system: cluster.system,
        version: cluster.version,
        timeline: began.timeline,
        start: began.start,
        stop: began.start,
        started: began.at,
        stopped: began.at,
        of_standby: cluster.of_standby,
        checksums: cluster.checksums,
        damaged: Vec::new(),
        backup_label: String::new(),
        tablespaces: cluster.tablespaces.clone(),
        directories: Vec::new(),
        files: Vec::new(),
        packs: Vec::new(),
        frames: Vec::new(),
    }
}

/// Reads all files in several sessions, and packs what they return. The last files are those of `outside`, and then
/// `pg_control`, which is read after all others.
async fn copy(
    dsn: &Dsn,
    jobs: usize,
    job: Job,
    outside: &[Outside],
    mut packing: Packing<'_>,
) -> Result<(Manifest, Totals), Error> {
    let mut readers = Vec::with_capacity(jobs);
    for _ in 0..jobs {
        readers.push(Arc::new(Reader::connect(dsn).await?));
    }
    let listed = job.files.len() - outside.len() - 1;
    let job = Arc::new(job);
    // Closing a pack waits for the disk. Through this channel the readers go on meanwhile.
    let (to, mut from) = mpsc::channel::<Result<Done, Error>>(jobs * BATCHES_PER_SESSION);
    let read = async {
        let batches = Batches::of(job.files.get(..listed).unwrap_or_default());
        let tasks = batches.enumerate().map(|(index, batch)| {
            let (reader, job) = (Arc::clone(&readers[index % jobs]), Arc::clone(&job));
            async move { reader.take(&job, batch).await }
        });
        let mut done = stream::iter(tasks).buffer_unordered(jobs * BATCHES_PER_SESSION);
        while let Some(done) = done.next().await {
            if to.send(done).await.is_err() {
                break;
            }
        }
        drop(to);
    };
    let pack = async {
        while let Some(done) = from.recv().await {
            packing.add(done?).await?;
        }
        // This block owns the channel's end, and closes it also after an error. Else readers would wait for room for
        // ever.
        drop(from);
        Ok::<_, Error>(packing)
    };
    let ((), packing) = tokio::join!(read, pack);
    let mut packing = packing?;
    let mut index = u32::try_from(listed).expect("fewer than four billion files");
    for file in outside {
        packing.add(Done::of(index, &file.contents, job.level)).await?;
        index += 1;
    }
    packing.add(control::read(&readers[0], index, job.level).await?).await?;
    packing.finish().await
}
