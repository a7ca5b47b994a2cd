use std::sync::Arc;
use std::time::Duration;

use synapse_backup_archive::Buffer;
use synapse_backup_catalog::{CutFile, DamagedPage};
use synapse_wal_client::Dsn;
use tokio::task::spawn_blocking;
use tokio_postgres::{Row, Statement};

use crate::Error;
use crate::batches::Read;
use crate::beside::Beside;
use crate::frame::{Contents, Judging, Packed, Suspect, page_number};
use crate::page::{PAGE_BYTES, Verdict};
use crate::plan::{Planned, WHOLE_BYTES_MAX};
use crate::session::Session;

/// How often pages with a wrong checksum are read again: the server may have been writing them.
const REREADS_MAX: u32 = 5;
/// The pause before a page is read again: longer than any write of a page takes.
const REREAD_DELAY: Duration = Duration::from_millis(20);

const READ: &str = "
SELECT pg_read_binary_file(path, at, bytes, true)
FROM unnest($1::text[], $2::int8[], $3::int8[]) AS wanted (path, at, bytes)";

/// A session that reads files.
#[derive(Debug)]
pub(crate) struct Reader {
    session: Session,
    read: Statement,
}

/// What all readers of a backup share.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) files: Vec<Planned>,
    /// `None` when pages have no checksums.
    pub(crate) judging: Option<Judging>,
    pub(crate) level: i32,
    /// The data directory on this machine; `None` if all files are read over SQL.
    pub(crate) beside: Option<Beside>,
}

/// A batch that was read.
#[derive(Debug)]
pub(crate) struct Done {
    pub(crate) reads: Vec<Read>,
    /// The files that were read whole, with their lengths.
    pub(crate) lengths: Vec<(u32, u64)>,
    /// Files that do not exist any more.
    pub(crate) gone: Vec<u32>,
    pub(crate) damaged: Vec<DamagedPage>,
    pub(crate) packed: Option<Packed>,
}

/// A batch before it is compressed.
struct Filled {
    contents: Contents,
    lengths: Vec<(u32, u64)>,
    gone: Vec<u32>,
    suspects: Vec<Suspect>,
    /// Files that are not whole by their contents, which are not added yet. The server may have been writing them.
    cut: Vec<(Read, Vec<u8>)>,
}

impl Done {
    /// A file that is known in full, and was planned with this length.
    pub(crate) fn of(file: u32, bytes: &[u8], level: i32) -> Done {
        let read = Read {
            file,
            at: 0,
            bytes: u32::try_from(bytes.len()).expect("a value of the server has less than a gigabyte"),
        };
        let mut contents = Contents::new();
        contents.add(read, bytes, |_, _| false);
        Done {
            reads: vec![read],
            lengths: Vec::new(),
            gone: Vec::new(),
            damaged: Vec::new(),
            packed: contents.pack(level),
        }
    }
}

impl Reader {
    pub(crate) async fn connect(dsn: &Dsn) -> Result<Reader, Error> {
        let session = Session::connect(dsn).await?;
        let read = session.client.prepare(READ).await;
        let read = read.map_err(Error::server("read files"))?;
        Ok(Reader { session, read })
    }

    /// Reads a batch and compresses it. Pages with a wrong checksum are read again.
    pub(crate) async fn take(&self, job: &Arc<Job>, reads: Vec<Read>) -> Result<Done, Error> {
        let (reads, (mut filled, left)) = with(job, reads, |job, reads| match &job.beside {
            Some(beside) => Filled::beside(job, beside, reads),
            None => (Filled::new(), reads.to_vec()),
        })
        .await;
        if !left.is_empty() {
            let rows = self.rows(left.iter().map(|read| job.wanted(read))).await?;
            (_, filled) = with(job, left, move |job, left| filled.with_rows(job, left, &rows)).await;
        }
        let (filled, mut damaged) = self.read_again(job, filled).await?;
        let Filled {
            mut contents,
            lengths,
            gone,
            suspects,
            ..
        } = filled;
        damaged.extend(self.look_again(job, suspects, &mut contents).await?);
        let level = job.level;
        let packed = blocking(move || contents.pack(level)).await;
        Ok(Done {
            reads,
            lengths,
            gone,
            damaged,
            packed,
        })
    }

    /// Reads ranges of files over SQL. The value is NULL for a file that does not exist, and shorter for a file that
    /// ends before.
    pub(crate) async fn rows(&self, wanted: impl Iterator<Item = (&str, u64, u64)>) -> Result<Vec<Row>, Error> {
        let (mut paths, mut places, mut lengths) = (Vec::new(), Vec::new(), Vec::new());
        for (path, at, bytes) in wanted {
            paths.push(path);
            places.push(at.cast_signed());
            lengths.push(bytes.cast_signed());
        }
        let rows = self
            .session
            .client
            .query(&self.read, &[&paths, &places, &lengths])
            .await;
        rows.map_err(Error::server("read files"))
    }

    /// Reads files again until they are whole or gone. Those that stay cut are kept as they are, and are damaged.
    async fn read_again(&self, job: &Job, mut filled: Filled) -> Result<(Filled, Vec<DamagedPage>), Error> {
        for _ in 0..REREADS_MAX {
            if filled.cut.is_empty() {
                break;
            }
            tokio::time::sleep(REREAD_DELAY).await;
            let reads = Vec::from_iter(filled.cut.drain(..).map(|(read, _)| read));
            let rows = self.rows(reads.iter().map(|read| job.wanted(read))).await?;
            filled = filled.with_rows(job, &reads, &rows);
        }
        let mut damaged = Vec::new();
        for (read, bytes) in std::mem::take(&mut filled.cut) {
            let path = job.path(read.file).to_owned();
            tracing::error!(
                file = path,
                "a file is not whole, and the server would not start with it"
            );
            filled.keep(job, read, &bytes);
            damaged.push(DamagedPage { path, page: 0 });
        }
        Ok((filled, damaged))
    }

    /// Reads pages again until their checksum is right or they are gone. Those that stay wrong are damaged.
    async fn look_again(
        &self,
        job: &Job,
        mut suspects: Vec<Suspect>,
        contents: &mut Contents,
    ) -> Result<Vec<DamagedPage>, Error> {
        for _ in 0..REREADS_MAX {
            if suspects.is_empty() {
                break;
            }
            tokio::time::sleep(REREAD_DELAY).await;
            let wanted = suspects
                .iter()
                .map(|suspect| (job.path(suspect.file), suspect.at, PAGE_BYTES as u64));
            let rows = self.rows(wanted).await?;
            let mut rows = rows.iter();
            suspects.retain(|suspect| {
                let page = rows.next().and_then(|row| row.get::<_, Option<&[u8]>>(0));
                // If the page was cut off or its file deleted, replay of the WAL takes care of it.
                page.filter(|page| page.len() == PAGE_BYTES).is_some_and(|page| {
                    contents.mend(suspect, page);
                    job.is_wrong(&job.files[suspect.file as usize], suspect.at, page)
                })
            });
        }
        let damaged = suspects.iter().map(|suspect| DamagedPage {
            path: job.path(suspect.file).to_owned(),
            page: page_number(suspect.at),
        });
        Ok(damaged
            .inspect(|page| tracing::error!(file = page.path, page = page.page, "a page has a wrong checksum"))
            .collect())
    }
}

impl Job {
    fn path(&self, file: u32) -> &str {
        &self.files[file as usize].path
    }

    /// The path, the offset, and the most bytes that are read.
    fn wanted(&self, read: &Read) -> (&str, u64, u64) {
        let file = &self.files[read.file as usize];
        match file.is_read_whole() {
            true => (&file.path, 0, WHOLE_BYTES_MAX),
            false => (&file.path, read.at, u64::from(read.bytes)),
        }
    }

    fn is_wrong(&self, file: &Planned, at: u64, page: &[u8]) -> bool {
        let verdict = self.judging.map(|judging| judging.judge(file, at, page));
        verdict == Some(Verdict::Wrong)
    }
}

impl Filled {
    fn new() -> Filled {
        Filled {
            contents: Contents::new(),
            lengths: Vec::new(),
            gone: Vec::new(),
            suspects: Vec::new(),
            cut: Vec::new(),
        }
    }

    /// Reads what it can from the data directory. Returns the reads that are left to the server.
    fn beside(job: &Job, beside: &Beside, reads: &[Read]) -> (Filled, Vec<Read>) {
        let mut filled = Filled::new();
        let room = |read: &Read| usize::try_from(job.wanted(read).2).expect("at most WHOLE_BYTES_MAX");
        let mut buffer = Buffer::new(reads.iter().map(room).max().unwrap_or(0));
        let left = reads.iter().filter(|read| {
            let bytes = beside.read(job.path(read.file), read.at, &mut buffer[..room(read)]);
            bytes.map(|bytes| filled.add(job, **read, bytes)).is_err()
        });
        let left = left.copied().collect();
        (filled, left)
    }

    /// Adds what the server read.
    fn with_rows(mut self, job: &Job, reads: &[Read], rows: &[Row]) -> Filled {
        for (read, row) in reads.iter().zip(rows) {
            match row.get::<_, Option<&[u8]>>(0) {
                Some(bytes) => self.add(job, *read, bytes),
                None => self.gone.push(read.file),
            }
        }
        self
    }

    fn add(&mut self, job: &Job, read: Read, bytes: &[u8]) {
        let file = &job.files[read.file as usize];
        match file.is_read_whole() && CutFile::find(&file.path, bytes).is_some() {
            true => self.cut.push((read, bytes.to_vec())),
            false => self.keep(job, read, bytes),
        }
    }

    fn keep(&mut self, job: &Job, read: Read, bytes: &[u8]) {
        let file = &job.files[read.file as usize];
        if file.is_read_whole() {
            self.lengths.push((read.file, bytes.len() as u64));
        }
        let is_wrong = |at: u64, page: &[u8]| job.is_wrong(file, at, page);
        self.suspects.extend(self.contents.add(read, bytes, is_wrong));
    }
}

/// Runs work that takes processor time on a thread of its own, with the job and the reads. Returns the reads too.
async fn with<T: Send + 'static>(
    job: &Arc<Job>,
    reads: Vec<Read>,
    work: impl FnOnce(&Job, &[Read]) -> T + Send + 'static,
) -> (Vec<Read>, T) {
    let job = Arc::clone(job);
    blocking(move || {
        let done = work(&job, &reads);
        (reads, done)
    })
    .await
}

/// Runs work that takes processor time outside of the async runtime. The number of batches in progress limits how many
/// run at once.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    spawn_blocking(work)
        .await
        .expect("the work does not panic, and nobody cancels it")
}
