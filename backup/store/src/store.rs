use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::backend::Backend;
use crate::object::{Part, Span};
use crate::pace::Pace;
use crate::retry::retry;
use crate::seal::{self, Seal};
use crate::{Created, Entry, Error, Fault, KeyFile, StoreUrl, Writer, path};

/// The default of [`Options::silence`]. Clouds answer within seconds even when they are busy.
const SILENCE: Duration = Duration::from_secs(20);

/// Options for opening a store.
#[derive(Clone, Debug)]
pub struct Options {
    /// The key with which all objects are encrypted before they are sent. A store has one key, or
    /// none, from its first object on.
    pub key: Option<KeyFile>,
    /// How long a server may stay silent before the request is repeated. A request that
    /// sends many bytes has more time.
    pub silence: Duration,
    /// The limit on transfers to and from the store together, in stored bytes per second.
    pub bytes_per_second: Option<NonZeroU64>,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            key: None,
            silence: SILENCE,
            bytes_per_second: None,
        }
    }
}

/// A store of objects. Clones are cheap and share everything.
///
/// Paths are relative and consist of names separated by `/`. Names consist of `[A-Za-z0-9._-]` and do not begin with
/// a dot. Any other path is [`Error::Path`]. A call whose future is dropped may still take effect.
#[derive(Clone, derive_more::Debug)]
#[debug("Store({})", shared.url)]
pub struct Store {
    shared: Arc<Shared>,
}

struct Shared {
    url: StoreUrl,
    backend: Backend,
    seal: Option<Seal>,
    pace: Option<Arc<Pace>>,
}

impl Store {
    /// Opens a store.
    ///
    /// For a bucket this makes no request yet. Its credentials come from the environment, from the files of its own
    /// tools, or from the machine's role.
    ///
    /// A directory must exist. It is not created, because an empty directory in place of a file system that is not
    /// mounted would look like an archive without backups. Unfinished files of killed writers are removed from it if
    /// they are older than an hour.
    pub async fn open(url: &StoreUrl, options: Options) -> Result<Store, Error> {
        let environment: Vec<_> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        Store::open_in(url, options, &environment).await
    }

    /// Opens a store with the given variables in place of the environment's.
    pub(crate) async fn open_in(
        url: &StoreUrl,
        options: Options,
        environment: &[(String, String)],
    ) -> Result<Store, Error> {
        let backend = Backend::open(url.place(), &options, environment).await?;
        let shared = Shared {
            url: url.clone(),
            seal: options.key.map(Seal::new),
            pace: options.bytes_per_second.map(|limit| Arc::new(Pace::new(limit))),
            backend,
        };
        Ok(Store {
            shared: Arc::new(shared),
        })
    }

    /// The store's URL.
    #[must_use]
    pub fn url(&self) -> &StoreUrl {
        &self.shared.url
    }

    /// Reads a whole object into memory. Read large objects in ranges.
    pub async fn get(&self, path: &str) -> Result<Bytes, Error> {
        Ok(self.read(path, Span::Whole).await?.bytes)
    }

    /// Reads exactly the bytes of `range`. If the object ends before that, the error is [`Error::TooShort`].
    pub async fn get_range(&self, path: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let Part { bytes, size } = self.read(path, Span::Range(range.clone())).await?;
        if range.end > size {
            let path = path.to_owned();
            return Err(Error::TooShort { path, range, size });
        }
        Ok(bytes)
    }

    /// Reads the last `bytes` bytes, or the whole object if it has fewer, together with the object's size.
    pub async fn get_tail(&self, path: &str, bytes: u64) -> Result<Part, Error> {
        self.read(path, Span::Last(bytes)).await
    }

    async fn read(&self, path: &str, span: Span) -> Result<Part, Error> {
        path::check(path)?;
        let Some(seal) = &self.shared.seal else {
            let part = self.read_stored(path, &span).await?;
            return match span {
                Span::Whole if seal::is_sealed(&part.bytes) => Err(Error::Sealed {
                    path: path.to_owned(),
                    offset: 0,
                    fault: Fault::KeyMissing,
                }),
                Span::Whole | Span::Range(_) | Span::Last(_) => Ok(part),
            };
        };
        let stored = seal::stored(&span);
        let part = self.read_stored(path, &stored).await?;
        seal.open(path, &span, part)
    }

    async fn read_stored(&self, path: &str, span: &Span) -> Result<Part, Error> {
        let part = retry(Error::class, || self.shared.backend.read(path, span.clone())).await?;
        self.pass(part.bytes.len()).await;
        Ok(part)
    }

    async fn pass(&self, bytes: usize) {
        if let Some(pace) = &self.shared.pace {
            pace.pass(bytes).await;
        }
    }

    /// Creates an object, unless one exists at this path: then that one stays as it is.
    /// The object is durable on return.
    pub async fn create(&self, path: &str, bytes: Bytes) -> Result<Created, Error> {
        path::check(path)?;
        let (mark, bytes) = (mark(), self.sealed(path, bytes));
        self.pass(bytes.len()).await;
        retry(Error::class, || self.shared.backend.create(path, bytes.clone(), &mark)).await
    }

    /// Creates an object, or replaces the one at this path. It is durable on return. Readers see either the old or
    /// the new object. This is meant for small objects.
    pub async fn replace(&self, path: &str, bytes: Bytes) -> Result<(), Error> {
        path::check(path)?;
        let bytes = self.sealed(path, bytes);
        self.pass(bytes.len()).await;
        retry(Error::class, || self.shared.backend.replace(path, bytes.clone())).await
    }

    /// Begins an object that need not fit into memory, and is written piece by piece.
    pub async fn writer(&self, path: &str) -> Result<Writer, Error> {
        path::check(path)?;
        let mark = mark();
        let upload = retry(Error::class, || self.shared.backend.upload(path, &mark)).await?;
        let sealer = self.shared.seal.as_ref().map(|seal| seal.sealer(path));
        Ok(Writer::new(upload, sealer, self.shared.pace.clone()))
    }

    /// Deletes an object, durably. It is no error if there is none.
    pub async fn delete(&self, path: &str) -> Result<(), Error> {
        self.delete_all(vec![path.to_owned()]).await
    }

    /// Deletes many objects, in any order. After an error some may be gone; the call can be made again.
    pub async fn delete_all(&self, paths: Vec<String>) -> Result<(), Error> {
        paths.iter().try_for_each(|path| path::check(path))?;
        let paths: Arc<[String]> = paths.into();
        retry(Error::class, || self.shared.backend.delete(&paths)).await
    }

    /// Lists all objects whose path begins with `prefix`, sorted by the bytes of their paths. `prefix` is empty or
    /// ends with a `/`. Unfinished objects are not listed, nor is anything whose name is not valid for an object.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Entry>, Error> {
        path::check_prefix(prefix)?;
        let mut entries = retry(Error::class, || self.shared.backend.list(prefix)).await?;
        if self.shared.seal.is_some() {
            for entry in &mut entries {
                entry.bytes = seal::plain_size(entry.bytes);
            }
        }
        Ok(entries)
    }

    /// Tests what an archive relies on: objects can be created, read and deleted here, and a second object
    /// does not overwrite the first. Some S3-compatible servers ignore conditional writes. Two writers would
    /// destroy each other's objects there.
    pub async fn check(&self) -> Result<(), Error> {
        let path = format!("check-{}", mark());
        let outcome = self.is_kept(&path).await;
        let deleted = self.delete(&path).await;
        let is_kept = outcome?;
        deleted?;
        if is_kept {
            Ok(())
        } else {
            Err(Error::Overwrites {
                url: Box::new(self.shared.url.clone()),
            })
        }
    }

    /// Creates an object, and then tries to create others at the same path, once in each way that the store has.
    /// Returns whether the first one was kept.
    async fn is_kept(&self, path: &str) -> Result<bool, Error> {
        let [first, second, third] = [&b"first"[..], b"second", b"third"].map(Bytes::from_static);
        // The name is unique to this call, so that the object is new.
        let _ = self.create(path, first.clone()).await?;
        let second = self.create(path, second).await?;
        let mut upload = self.shared.backend.upload(path, &mark()).await?;
        upload.write(third).await?;
        upload.send().await?;
        let third = upload.finish().await?;
        Ok([second, third] == [Created::Existed; 2] && self.get(path).await? == first)
    }

    /// The bytes that are stored for an object: encrypted, if the store has a key.
    fn sealed(&self, path: &str, bytes: Bytes) -> Bytes {
        match &self.shared.seal {
            Some(seal) => seal.seal(path, &bytes),
            None => bytes,
        }
    }
}

/// A random mark, by which an object made by one call can be told from all others.
fn mark() -> String {
    format!("{:032x}", rand::random::<u128>())
}
