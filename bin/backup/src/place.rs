//! The options that name an archive.

use std::num::NonZeroU64;
use std::path::PathBuf;

use clap::Args;
use synapse_backup_archive::{Archive, Error};
use synapse_backup_restore::command;
use synapse_backup_store::{KeyFile, Options, Store, StoreUrl};
use synapse_wal_types::Bytes;

use crate::folders::{Folder, name_one};

/// Where the archive is, and how it is read.
#[derive(Args, Clone, Debug)]
pub struct Place {
    /// The archive: /DIRECTORY, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX
    #[arg(long, env = "SYNAPSE_STORE", value_name = "URL")]
    pub store: StoreUrl,
    /// The file with the key that the archive is encrypted with
    #[arg(long, env = "SYNAPSE_KEY_FILE", value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Maximum bytes per second to and from the archive, like 20MB; at least 64kB
    #[arg(long, env = "SYNAPSE_LIMIT", value_name = "BYTES", value_parser = limit)]
    pub limit: Option<Bytes>,
}

fn limit(text: &str) -> Result<Bytes, String> {
    match text.parse()? {
        Bytes(few) if few < 64 << 10 => Err(format!(
            "{few} bytes a second are too few: expected at least 64kB, like 20MB"
        )),
        enough => Ok(enough),
    }
}

impl Place {
    /// Opens the archive's store.
    ///
    /// # Errors
    /// When the key cannot be read or the store cannot be opened.
    pub async fn open(&self) -> anyhow::Result<Store> {
        let options = Options {
            key: self.key_file.as_ref().map(|path| KeyFile::read(path)).transpose()?,
            bytes_per_second: self.limit.and_then(|limit| NonZeroU64::new(limit.0)),
            ..Options::default()
        };
        Ok(Store::open(&self.store, options).await?)
    }

    /// Opens the archive, which must exist.
    ///
    /// # Errors
    /// As [`Self::open`], and when the store holds no archive. The error lists those in its folders.
    pub async fn archive(&self) -> anyhow::Result<Archive> {
        let opened = Archive::open(self.open().await?).await;
        if let Err(Error::NoArchive { .. }) = opened
            && let folders @ [_, ..] = &self.folders().await?[..]
        {
            return Err(name_one(&self.store, folders));
        }
        Ok(opened?)
    }

    /// The archives of nodes, if this is the store of a cluster and no archive itself.
    ///
    /// # Errors
    /// As [`Self::open`] and [`Folder::all`].
    pub async fn folders(&self) -> anyhow::Result<Vec<Folder>> {
        let store = self.open().await?;
        match Archive::open(store.clone()).await {
            Err(Error::NoArchive { .. }) => Folder::all(&store).await,
            opened => Ok(opened.map(|_| Vec::new())?),
        }
    }

    /// The same options for another archive, with the same key.
    #[must_use]
    pub fn at(&self, store: &StoreUrl) -> Place {
        Place {
            store: store.clone(),
            ..self.clone()
        }
    }

    /// These options as arguments for another command. They stay valid if it runs in another directory.
    #[must_use]
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = vec!["--store".to_owned(), self.store.to_string()];
        if let Some(path) = &self.key_file {
            let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());
            arguments.extend(["--key-file".to_owned(), path.display().to_string()]);
        }
        if let Some(limit) = self.limit {
            arguments.extend(["--limit".to_owned(), limit.0.to_string()]);
        }
        arguments
    }

    /// The command line of a `wal-archive` command for this archive. It names the program by its path, because the
    /// server's PATH may differ from ours.
    ///
    /// # Errors
    /// When this program cannot find out its own path.
    pub fn words(&self, name: &str) -> std::io::Result<Vec<String>> {
        let beside = std::env::current_exe()?.with_file_name("wal-archive");
        let program = if beside.exists() {
            beside
        } else {
            PathBuf::from("wal-archive")
        };
        let words = [program.display().to_string(), name.to_owned()].into_iter();
        Ok(words.chain(self.arguments()).collect())
    }

    /// The `archive_command` for a server.
    ///
    /// # Errors
    /// As [`Self::words`].
    pub fn push_command(&self) -> std::io::Result<String> {
        Ok(command(self.words("push")?, "\"%p\""))
    }

    /// The `restore_command` for a server.
    ///
    /// # Errors
    /// As [`Self::words`].
    pub fn restore_command(&self) -> std::io::Result<String> {
        Ok(command(self.words("fetch")?, "%f \"%p\""))
    }
}
