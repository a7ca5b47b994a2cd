use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::backend::Upload;
use crate::pace::Pace;
use crate::seal::Sealer;
use crate::{Created, Error};

/// Writes a large object piece by piece; made by [`Store::writer`](crate::Store::writer). The object does not exist
/// before [`finish`](Writer::finish) is called. If the writer is dropped before that, no object is created.
///
/// After an error the writer cannot be used any more: drop it, and begin again.
#[derive(derive_more::Debug)]
#[debug("Writer({upload:?})")]
pub struct Writer {
    upload: Upload,
    /// Encrypts the object, if the store has a key.
    sealer: Option<Sealer>,
    pace: Option<Arc<Pace>>,
}

impl Writer {
    pub(crate) fn new(upload: Upload, sealer: Option<Sealer>, pace: Option<Arc<Pace>>) -> Self {
        Writer { upload, sealer, pace }
    }

    /// Appends `bytes`; returns when there is room for more, not when they are durable.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        let bytes = match &mut self.sealer {
            Some(sealer) => {
                let mut sealed = BytesMut::new();
                sealer.push(&bytes, &mut sealed);
                sealed.freeze()
            }
            None => bytes,
        };
        if let Some(pace) = &self.pace {
            pace.pass(bytes.len()).await;
        }
        self.upload.write(bytes).await
    }

    /// Creates the object, which is durable on return. If another object was created at this path first, that one
    /// stays, and what was written here is dropped.
    pub async fn finish(mut self) -> Result<Created, Error> {
        if let Some(sealer) = self.sealer {
            let mut sealed = BytesMut::new();
            sealer.finish(&mut sealed);
            self.upload.write(sealed.freeze()).await?;
        }
        self.upload.finish().await
    }
}
