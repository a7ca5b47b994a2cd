//! The header by which a load balancer names the client: the PROXY protocol of HAProxy, versions 1 and 2.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::io::{AsyncRead, AsyncReadExt};

const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// The longest line of version 1.
const LINE_BYTES_MAX: usize = 107;

/// Reads the header, and not a byte more. `None` for a connection of the balancer itself, like a health check.
pub(crate) async fn client_of(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    let wrong = || {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "it has sent no header of the PROXY protocol",
        )
    };
    // A request for TLS has eight bytes, and waits for its answer.
    let mut header = vec![0; 6];
    socket.read_exact(&mut header).await?;
    if header == b"PROXY " {
        while !header.ends_with(b"\r\n") && header.len() < LINE_BYTES_MAX {
            header.push(socket.read_u8().await?);
        }
        return of_line(&header).ok_or_else(wrong);
    } else if header != SIGNATURE[..6] {
        return Err(wrong());
    }
    let mut rest = [0; 10];
    socket.read_exact(&mut rest).await?;
    let [signature @ .., command, family, high, low] = rest;
    let mut body = vec![0; usize::from(u16::from_be_bytes([high, low]))];
    socket.read_exact(&mut body).await?;
    let client = match (signature == SIGNATURE[6..], command, family) {
        (true, 0x20, _) | (true, 0x21, 0x00) => return Ok(None),
        (true, 0x21, 0x11) => of_body::<4>(&body),
        (true, 0x21, 0x21) => of_body::<16>(&body),
        _ => None,
    };
    client.map(Some).ok_or_else(wrong)
}

fn of_line(line: &[u8]) -> Option<Option<SocketAddr>> {
    let words = Vec::from_iter(str::from_utf8(line).ok()?.strip_suffix("\r\n")?.split(' '));
    match words[..] {
        [_, "UNKNOWN", ..] => Some(None),
        [_, "TCP4" | "TCP6", address, _, port, _] => {
            Some(Some(SocketAddr::new(address.parse().ok()?, port.parse().ok()?)))
        }
        _ => None,
    }
}

/// The body has both addresses, and then both ports.
fn of_body<const BYTES: usize>(body: &[u8]) -> Option<SocketAddr>
where
    IpAddr: From<[u8; BYTES]>,
{
    let port = u16::from_be_bytes(*body.get(2 * BYTES..)?.first_chunk()?);
    Some(SocketAddr::new(IpAddr::from(*body.first_chunk::<BYTES>()?), port))
}

#[cfg(test)]
mod tests;
