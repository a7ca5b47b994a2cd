//! Reads whole messages of PostgreSQL's protocol.

use std::io;

use bytes::{Bytes, BytesMut};
use synapse_shard_relay::wire::{HEADER, header};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Reads ahead, so a read that is cancelled loses nothing.
#[derive(Debug)]
pub(crate) struct Frames<R> {
    from: R,
    read: BytesMut,
    bytes_max: usize,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    pub(crate) fn new(from: R, bytes_max: usize) -> Self {
        let read = BytesMut::new();
        Frames { from, read, bytes_max }
    }

    /// Whether the next message is there already.
    pub(crate) fn has_next(&self) -> bool {
        header::<u8>(&self.read).is_some_and(|(_, size)| size <= self.read.len())
    }

    /// The kind of the next message, and all its bytes.
    pub(crate) async fn next<K: From<u8>>(&mut self) -> io::Result<(K, Bytes)> {
        loop {
            match header(&self.read) {
                Some((_, size)) if !(HEADER..=self.bytes_max).contains(&size) => {
                    return Err(io::Error::other("invalid message length"));
                }
                Some((kind, size)) if size <= self.read.len() => return Ok((kind, self.read.split_to(size).freeze())),
                Some(_) | None => self.read.reserve(16 << 10),
            }
            if self.from.read_buf(&mut self.read).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
