use bytes::{Bytes, BytesMut};
use object_store::{CopyMode, CopyOptions, MultipartUpload, PutMultipartOptions};
use tokio::task::JoinSet;

use super::Bucket;
use crate::location::Cloud;
use crate::{Created, Error};

/// The size of all parts but the last. S3 requires at least 5 MiB, and some servers require equal sizes.
const PART_BYTES: usize = 8 << 20;
/// The most parts that S3 allows. Together with the size of a part this limits an object to 78 GiB.
const PARTS_MAX: usize = 10_000;
/// How many parts are sent while the next one is filled: enough to hide the latency of the server. A writer needs
/// memory for one part more than this.
const PARTS_IN_FLIGHT: usize = 3;

/// Google ignores conditions when it joins the parts of an upload, and overwrites an existing object. So the parts are joined under this
/// prefix, and the result is copied to its path if no object exists there. A lifecycle rule of the bucket removes what a killed writer leaves.
const JOINED: &str = ".parts";

/// An object that is being written. A small one is sent in one request. A large one is sent in parts,
/// which the server joins at the end.
#[derive(derive_more::Debug)]
#[debug("Upload({path})")]
pub(crate) struct Upload {
    bucket: Bucket,
    path: String,
    mark: String,
    part: BytesMut,
    /// The parts that have been sent; `None` before the first one is.
    parts: Option<Parts>,
}

struct Parts {
    upload: Box<dyn MultipartUpload>,
    count: usize,
    sent: JoinSet<object_store::Result<()>>,
}

impl Upload {
    pub(super) fn new(bucket: Bucket, path: String, mark: String) -> Self {
        Upload {
            bucket,
            path,
            mark,
            part: BytesMut::new(),
            parts: None,
        }
    }

    pub(crate) async fn write(&mut self, mut bytes: Bytes) -> Result<(), Error> {
        while !bytes.is_empty() {
            if self.part.len() == PART_BYTES {
                self.send().await?;
            }
            let room = PART_BYTES - self.part.len();
            self.part.extend_from_slice(&bytes.split_to(room.min(bytes.len())));
        }
        Ok(())
    }

    pub(crate) async fn send(&mut self) -> Result<(), Error> {
        let failed = self.bucket.failed("write", &self.path);
        let part = self.part.split().freeze();
        let joined = self.joined();
        let parts = match &mut self.parts {
            Some(parts) => parts,
            none => none.insert(Parts {
                upload: begin(&self.bucket, &joined, &self.mark).await.map_err(&failed)?,
                count: 0,
                sent: JoinSet::new(),
            }),
        };
        if parts.count == PARTS_MAX {
            return Err(Error::TooLarge {
                path: self.path.clone(),
                bytes_max: (PARTS_MAX * PART_BYTES) as u64,
            });
        }
        while parts.sent.len() >= PARTS_IN_FLIGHT {
            parts.join_one().await.map_err(&failed)?;
        }
        parts.count += 1;
        parts.sent.spawn(parts.upload.put_part(part.into()));
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<Created, Error> {
        if self.parts.is_none() {
            return self
                .bucket
                .create(&self.path, self.part.split().freeze(), &self.mark)
                .await;
        }
        if !self.part.is_empty() {
            self.send().await?;
        }
        let joined = self.joined();
        if let Some(parts) = &mut self.parts
            && let Err(error) = parts.complete().await
        {
            let error = self.bucket.failed("write", &self.path)(error);
            let created = self.bucket.created_after_all(&joined, &self.mark, error).await?;
            if joined == self.path {
                return Ok(created);
            }
        }
        self.parts = None;
        if joined == self.path {
            return Ok(Created::New);
        }
        match place(&self.bucket, &joined, &self.path).await {
            Ok(()) => Ok(Created::New),
            Err(error) => {
                let error = self.bucket.failed("write", &self.path)(error);
                self.bucket.created_after_all(&self.path, &self.mark, error).await
            }
        }
    }

    /// The path at which the server joins the parts.
    fn joined(&self) -> String {
        match self.bucket.cloud {
            Cloud::Google => format!("{JOINED}/{}", self.mark),
            Cloud::Amazon | Cloud::Azure => self.path.clone(),
        }
    }
}

/// Copies the joined object to its path, unless an object exists there.
async fn place(bucket: &Bucket, joined: &str, path: &str) -> object_store::Result<()> {
    let (from, to) = (bucket.key(joined), bucket.key(path));
    let options = CopyOptions::default().with_mode(CopyMode::Create);
    let placed = bucket.objects.copy_opts(&from, &to, options).await;
    if let Err(error) = bucket.delete(&[joined.to_owned()]).await {
        tracing::debug!(%error, "cannot delete a temporary object; the bucket's lifecycle rule removes it");
    }
    placed
}

async fn begin(bucket: &Bucket, path: &str, mark: &str) -> object_store::Result<Box<dyn MultipartUpload>> {
    let options = PutMultipartOptions {
        attributes: bucket.marked(mark),
        ..PutMultipartOptions::default()
    };
    bucket.objects.put_multipart_opts(&bucket.key(path), options).await
}

impl Parts {
    async fn join_one(&mut self) -> object_store::Result<()> {
        match self.sent.join_next().await {
            Some(Ok(sent)) => sent,
            Some(Err(ended)) => Err(ended.into()),
            None => Ok(()),
        }
    }

    async fn complete(&mut self) -> object_store::Result<()> {
        while !self.sent.is_empty() {
            self.join_one().await?;
        }
        self.upload.complete().await?;
        Ok(())
    }
}

impl Drop for Upload {
    /// Deletes the parts of an object that was not completed. If no async runtime is running any more, a lifecycle
    /// rule of the bucket has to do it.
    fn drop(&mut self) {
        let (Some(mut parts), Ok(runtime)) = (self.parts.take(), tokio::runtime::Handle::try_current()) else {
            return;
        };
        let path = std::mem::take(&mut self.path);
        runtime.spawn(async move {
            parts.sent.shutdown().await;
            if let Err(error) = parts.upload.abort().await {
                tracing::debug!(%error, path, "cannot delete the parts of an abandoned upload; the bucket's lifecycle rule removes them");
            }
        });
    }
}
