//! One statement by the extended protocol, with results as text and within limits.

use std::io;

use bytes::{Bytes, BytesMut};
use postgres_protocol::IsNull;
use postgres_protocol::message::frontend;

use super::results::{ResultSet, columns, row};
use super::{Connection, Turn, note};
use crate::error::Error;
use crate::server_error::ServerError;
use crate::wire::Frame;

const RUN: &str = "run a statement";
/// An error or a notice may quote a value that is longer than the rows may be.
const NOTICE_BYTES_MAX: usize = 16 << 20;

/// The value of `$1` or a later one. The server infers its type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parameter {
    /// SQL's NULL.
    Null,
    /// In the type's text form.
    Text(String),
    /// In its binary form.
    Binary(Bytes),
}

/// A column of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// Its type.
    pub type_oid: u32,
}

/// How much of a result is read.
#[derive(Clone, Copy, Debug)]
pub struct RowsMax {
    /// Rows.
    pub rows: usize,
    /// Bytes of all rows, as the server sends them.
    pub bytes: usize,
}

/// Which limit a result has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// [`RowsMax::rows`].
    Rows,
    /// [`RowsMax::bytes`]. The rest is not read, so the connection takes no further command.
    Bytes,
}

/// A result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rows {
    /// Whole rows only. `None` is SQL's NULL.
    pub rows: Vec<Vec<Option<String>>>,
    /// Why there are no more.
    pub cut: Option<Cut>,
    /// Like `INSERT 0 2`. It may be empty if the result was cut.
    pub tag: String,
}

impl Connection {
    /// The columns that a statement would return. It is not run, and the server refuses a text with several.
    ///
    /// # Errors
    /// As [`Connection::query`].
    pub async fn describe(&mut self, sql: &str) -> Result<Vec<Column>, Error> {
        self.send_parsed(sql, |out| frontend::describe(b'S', "", out)).await?;
        let mut found = Vec::new();
        while let Some(frame) = self.next_of_result().await? {
            if frame.tag == b'T' {
                found = columns(&mut frame.cursor())?;
            }
        }
        Ok(found)
    }

    /// Runs one statement.
    ///
    /// # Errors
    /// As [`Connection::rows`].
    pub async fn execute(&mut self, sql: &str, parameters: &[Parameter], max: RowsMax) -> Result<Rows, Error> {
        let wanted = i32::try_from(max.rows.saturating_add(1)).unwrap_or(i32::MAX);
        self.send_parsed(sql, |out| {
            bind(parameters, out).and_then(|()| frontend::execute("", wanted, out))
        })
        .await?;
        self.frames.limit(max.bytes.max(NOTICE_BYTES_MAX));
        let found = self.read_rows(max).await;
        self.frames.login_done();
        found
    }

    async fn read_rows(&mut self, max: RowsMax) -> Result<Rows, Error> {
        let (mut found, mut set, mut bytes) = (Rows::default(), ResultSet::default(), 0);
        while found.cut != Some(Cut::Bytes) {
            match self.next_of_result().await {
                Ok(None) => break,
                Ok(Some(Frame { tag: b'D', .. })) if set.rows.len() == max.rows => found.cut = Some(Cut::Rows),
                Ok(Some(frame @ Frame { tag: b'D', .. })) if bytes + frame.body.len() <= max.bytes => {
                    bytes += frame.body.len();
                    set.rows.push(row(&frame)?);
                }
                Ok(Some(Frame { tag: b'D', .. })) | Err(Error::TooLong { tag: 'D', .. }) => {
                    found.cut = Some(Cut::Bytes)
                }
                Ok(Some(frame @ Frame { tag: b'C', .. })) => {
                    found.tag = String::from_utf8_lossy(frame.cursor().cstr("a command's tag")?).into_owned();
                }
                Ok(Some(_)) => {}
                Err(error) => return Err(error),
            }
        }
        found.rows = set.into_text()?;
        Ok(found)
    }

    async fn send_parsed(
        &mut self,
        sql: &str,
        then: impl FnOnce(&mut BytesMut) -> io::Result<()>,
    ) -> Result<(), Error> {
        if self.turn == Turn::Servers {
            return Err(Error::Interrupted);
        }
        self.outbox.push(|out| {
            frontend::parse("", sql, [], out)?;
            then(out)?;
            frontend::sync(out);
            Ok(())
        })?;
        self.turn = Turn::Servers;
        self.outbox.flush(RUN).await
    }

    /// The next description, row or tag. `None` when the server is ready again.
    async fn next_of_result(&mut self) -> Result<Option<Frame>, Error> {
        loop {
            let frame = self.frames.next(RUN).await?;
            match frame.tag {
                b'T' | b'D' | b'C' => return Ok(Some(frame)),
                // Parsed, bound, the parameters' types, no columns, suspended, empty, and a changed setting.
                b'1' | b'2' | b't' | b'n' | b's' | b'I' | b'S' => {}
                b'N' => note(&frame)?,
                b'E' => {
                    let error = ServerError::read(&mut frame.cursor())?;
                    if !error.is_fatal() {
                        self.ready().await?;
                    }
                    return Err(Error::Server(Box::new(error)));
                }
                b'Z' => {
                    self.turn = Turn::Ours;
                    return Ok(None);
                }
                _ => return Err(frame.unexpected(RUN)),
            }
        }
    }
}

fn bind(parameters: &[Parameter], out: &mut BytesMut) -> io::Result<()> {
    let formats = parameters
        .iter()
        .map(|it| i16::from(matches!(it, Parameter::Binary(_))));
    let write = |parameter: &Parameter, out: &mut BytesMut| {
        out.extend_from_slice(match parameter {
            Parameter::Null => return Ok(IsNull::Yes),
            Parameter::Text(text) => text.as_bytes(),
            Parameter::Binary(bytes) => bytes,
        });
        Ok(IsNull::No)
    };
    frontend::bind("", "", formats, parameters, write, [], out).map_err(|_| io::Error::other("too many parameters"))
}
