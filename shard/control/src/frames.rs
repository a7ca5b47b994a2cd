//! A length and a message in postcard.

use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// A catalogue of several hundred thousand functions fits.
const FRAME_BYTES_MAX: u32 = 16 << 20;

/// One of the last fields of a message, which version 0.1.0 does not have. That version ignores it, and its own messages get the default.
#[derive(Clone, Debug, Default, Hash, Serialize)]
pub struct Appended<T>(pub T);

impl<'de, T: Deserialize<'de> + Default> Deserialize<'de> for Appended<T> {
    fn deserialize<D: Deserializer<'de>>(rest: D) -> Result<Self, D::Error> {
        Ok(Appended(T::deserialize(rest).unwrap_or_default()))
    }
}

/// Sends a message.
///
/// # Errors
/// When the connection has ended.
pub async fn send<T: Serialize>(to: &mut (impl AsyncWrite + Unpin), message: &T) -> io::Result<()> {
    let mut frame = vec![0; 4];
    postcard::to_extend(message, &mut frame).map_err(io::Error::other)?;
    let length = u32::try_from(frame.len() - 4).map_err(io::Error::other)?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    to.write_all(&frame).await?;
    to.flush().await
}

/// Reads a message, and not a byte more. It is not cancel-safe.
///
/// # Errors
/// When the connection has ended, or has brought something else.
pub async fn receive<T: DeserializeOwned>(from: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let length = from.read_u32().await?;
    if length > FRAME_BYTES_MAX {
        return Err(io::Error::other(format!("a message of {length} bytes is too long")));
    }
    let mut frame = vec![0; length as usize];
    from.read_exact(&mut frame).await?;
    postcard::from_bytes(&frame).map_err(io::Error::other)
}

#[cfg(test)]
mod tests;
