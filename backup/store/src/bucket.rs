//! A store in a bucket of Amazon S3, an S3-compatible server, Google Cloud Storage or Azure Blob Storage.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, GetOptions, GetRange, GetResult, ObjectMeta, ObjectStore, PutMode, PutOptions,
};

use crate::location::{self, Cloud};
use crate::object::{Part, Span};
use crate::{Created, Entry, Error, Failure, Options};

mod clients;
mod profile;
#[cfg(test)]
mod tests;
mod upload;
mod wire;

pub(crate) use upload::Upload;

/// The size of the largest object that a cloud allows, and so the longest tail that is requested.
const OBJECT_BYTES_MAX: u64 = 50 << 40;
/// The most memory that is reserved in advance for the size that the server announces. The
/// buffer grows further as bytes arrive.
const BUFFER_BYTES_MAX: u64 = 64 << 20;
/// The metadata in which an object carries the mark of the call that made it.
const MARK: &str = "synapse-mark";
/// The same for Azure, which allows only names that are valid identifiers in C#.
const MARK_AZURE: &str = "synapse_mark";

/// A part of a bucket.
#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    cloud: Cloud,
    objects: Arc<dyn ObjectStore>,
    /// `s3://bucket/prefix/`, for people.
    name: String,
    /// Empty, or ends at a `/`.
    prefix: String,
    silence: Duration,
}

impl Bucket {
    /// Opens the bucket without a request to the server.
    pub(crate) fn open(
        location: &location::Bucket,
        options: &Options,
        environment: &[(String, String)],
    ) -> Result<Self, Error> {
        let objects = clients::open(location, options, environment)
            .map_err(|failure| Error::request("open", &location.to_string(), failure))?;
        let prefix = match &*location.prefix {
            "" => String::new(),
            prefix => format!("{prefix}/"),
        };
        let whole = location::Bucket {
            prefix: String::new(),
            region: None,
            account: None,
            endpoint: None,
            path_style: None,
            ..location.clone()
        };
        Ok(Bucket {
            cloud: location.cloud,
            objects,
            name: format!("{whole}/{prefix}"),
            prefix,
            silence: options.silence,
        })
    }

    pub(crate) async fn read(&self, path: &str, span: Span) -> Result<Part, Error> {
        match span {
            // Azure does not support ranges that count from the end.
            Span::Last(bytes) if bytes > 0 && self.cloud == Cloud::Azure => loop {
                let size = self.head(path).await?.meta.size;
                let part = self.read_span(path, Span::Range(size - bytes.min(size)..size)).await?;
                // If the size differs, the object was replaced between the two requests.
                if part.size == size {
                    return Ok(part);
                }
            },
            Span::Whole | Span::Range(_) | Span::Last(_) => self.read_span(path, span).await,
        }
    }

    async fn read_span(&self, path: &str, span: Span) -> Result<Part, Error> {
        let range = match span {
            Span::Whole => None,
            Span::Range(ref range) if range.start < range.end => Some(GetRange::Bounded(range.clone())),
            Span::Last(bytes) if bytes > 0 => Some(GetRange::Suffix(bytes.min(OBJECT_BYTES_MAX))),
            // An HTTP range cannot be empty.
            Span::Range(_) | Span::Last(_) => return self.read_nothing(path, &span).await,
        };
        let options = GetOptions {
            range,
            ..GetOptions::default()
        };
        let result = match self.objects.get_opts(&self.key(path), options).await {
            Ok(result) => result,
            Err(error) => {
                let failure = wire::of_error(&error);
                let is_behind = matches!(failure, Failure::Answer { status: 416, .. });
                // For an empty object Azurite answers with the range `0--1`.
                let is_odd = matches!(failure, Failure::Unclear { .. }) && self.cloud == Cloud::Azure;
                return match is_behind || is_odd {
                    true => self.read_nothing(path, &span).await,
                    false => Err(self.failed("read", path)(error)),
                };
            }
        };
        let (size, range) = (result.meta.size, result.range.clone());
        let wanted = span.within(size);
        let bytes = self.collect(path, result).await?;
        if wanted != range || bytes.len() as u64 != range.end - range.start {
            return Err(unclear(path, "it has another length than announced"));
        }
        Ok(Part { bytes, size })
    }

    /// Reads a span without bytes: only the object's size is requested.
    async fn read_nothing(&self, path: &str, span: &Span) -> Result<Part, Error> {
        let size = self.head(path).await?.meta.size;
        let range = span.within(size);
        if range.is_empty() {
            let bytes = Bytes::new();
            Ok(Part { bytes, size })
        } else {
            Err(unclear(path, "the server has the range and does not return it"))
        }
    }

    async fn collect(&self, path: &str, result: GetResult) -> Result<Bytes, Error> {
        let length = (result.range.end - result.range.start).min(BUFFER_BYTES_MAX);
        let mut bytes = BytesMut::with_capacity(usize::try_from(length).unwrap_or_default());
        let mut pieces = result.into_stream();
        loop {
            match tokio::time::timeout(self.silence, pieces.next()).await {
                Ok(Some(piece)) => bytes.extend_from_slice(&piece.map_err(self.failed("read", path))?),
                Ok(None) => return Ok(bytes.freeze()),
                Err(_) => return Err(Error::request("read", path, Failure::Silence { after: self.silence })),
            }
        }
    }

    pub(crate) async fn create(&self, path: &str, bytes: Bytes, mark: &str) -> Result<Created, Error> {
        let options = PutOptions {
            mode: PutMode::Create,
            attributes: self.marked(mark),
            ..PutOptions::default()
        };
        match self.objects.put_opts(&self.key(path), bytes.into(), options).await {
            Ok(_) => Ok(Created::New),
            Err(error) => {
                self.created_after_all(path, mark, self.failed("create", path)(error))
                    .await
            }
        }
    }

    /// Decides whether a failed request has created the object after all. If the first reply was lost, the repeated
    /// request finds the object that the first one made. The object's mark shows which call made it.
    async fn created_after_all(&self, path: &str, mark: &str, error: Error) -> Result<Created, Error> {
        let Error::Request {
            failure: Failure::Answer { status, code, .. },
            ..
        } = &error
        else {
            return Err(error);
        };
        match self.head(path).await {
            Ok(found) if self.is_marked(&found, mark) => Ok(Created::New),
            Ok(_) if *status == 412 || code == "BlobAlreadyExists" => Ok(Created::Existed),
            // The object was deleted in between. The next attempt may create it.
            Err(Error::NotFound { .. }) if *status == 412 => Err(Error::Request {
                action: "create",
                path: path.to_owned(),
                failure: Failure::Answer {
                    status: 409,
                    code: "ConditionalRequestConflict".to_owned(),
                    message: "deleted while it was looked at".to_owned(),
                },
            }),
            Ok(_) | Err(Error::NotFound { .. }) => Err(error),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn replace(&self, path: &str, bytes: Bytes) -> Result<(), Error> {
        self.objects
            .put_opts(&self.key(path), bytes.into(), PutOptions::default())
            .await
            .map_err(self.failed("replace", path))?;
        Ok(())
    }

    pub(crate) fn upload(&self, path: &str, mark: &str) -> Upload {
        Upload::new(self.clone(), path.to_owned(), mark.to_owned())
    }

    pub(crate) async fn delete(&self, paths: &[String]) -> Result<(), Error> {
        let keys: Vec<_> = paths.iter().map(|path| Ok(self.key(path))).collect();
        let mut deleted = self.objects.delete_stream(stream::iter(keys).boxed());
        while let Some(outcome) = deleted.next().await {
            let Err(error) = outcome else { continue };
            let was_gone = matches!(error, object_store::Error::NotFound { .. });
            let error = self.failed("delete objects in", &self.name)(error);
            if !was_gone && !matches!(error, Error::NotFound { .. }) {
                return Err(error);
            }
        }
        Ok(())
    }

    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<Entry>, Error> {
        let under = self.key(prefix.trim_end_matches('/'));
        let objects: Vec<ObjectMeta> = self
            .objects
            .list(Some(&under))
            .try_collect()
            .await
            .map_err(self.failed("list", &format!("{}{prefix}", self.name)))?;
        let entry = |object: ObjectMeta| {
            let path = object.location.as_ref().strip_prefix(&self.prefix)?;
            // Objects of other programs are ignored, and so are the empty objects by
            // which web consoles mark directories.
            (path.starts_with(prefix) && crate::path::fault(path).is_none()).then(|| Entry {
                path: path.to_owned(),
                bytes: object.size,
                modified: object.last_modified.into(),
            })
        };
        let mut entries: Vec<Entry> = objects.into_iter().filter_map(entry).collect();
        entries.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(entries)
    }

    async fn head(&self, path: &str) -> Result<GetResult, Error> {
        let options = GetOptions {
            head: true,
            ..GetOptions::default()
        };
        self.objects
            .get_opts(&self.key(path), options)
            .await
            .map_err(self.failed("look at", path))
    }

    fn marked(&self, mark: &str) -> Attributes {
        Attributes::from_iter([(self.mark(), mark.to_owned())])
    }

    fn is_marked(&self, object: &GetResult, mark: &str) -> bool {
        let found = object.attributes.get(&self.mark());
        found.is_some_and(|found| found.as_ref() == mark)
    }

    fn mark(&self) -> Attribute {
        Attribute::Metadata(if self.cloud == Cloud::Azure { MARK_AZURE } else { MARK }.into())
    }

    fn key(&self, path: &str) -> Path {
        Path::from(format!("{}{path}", self.prefix))
    }

    /// For `map_err`: adds the operation and the object's path to an error.
    fn failed(&self, action: &'static str, path: &str) -> impl Fn(object_store::Error) -> Error {
        let path = path.to_owned();
        move |error| {
            let (path, failure) = (path.clone(), wire::of_error(&error));
            // The answer to a HEAD request has no error code.
            if matches!(&failure, Failure::Answer { status: 404, code, .. } if ["", "NoSuchKey", "BlobNotFound"].contains(&&**code))
            {
                Error::NotFound { path }
            } else {
                Error::Request { action, path, failure }
            }
        }
    }
}

/// The error for an answer to a read that does not fit the protocol.
fn unclear(path: &str, reason: &str) -> Error {
    let reason = reason.to_owned();
    Error::request("read", path, Failure::Unclear { reason })
}

/// The value of a variable of the environment.
fn variable<'a>(environment: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let found = environment.iter().find(|(known, _)| known == name);
    found.map(|(_, value)| value.as_str())
}
